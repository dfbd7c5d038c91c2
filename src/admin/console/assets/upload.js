// Uploads dropped or chosen files and folders. Large files go in parts, so that a failure repeats only one part.
import { csrf, parse, refresh } from "./console.js";

const PART_BYTES = 16 << 20;
const PARTS_MAX = 10000;
const PARALLEL_FILES = 4;
const ATTEMPTS = 4;

const panel = /** @type {HTMLElement} */ (document.getElementById("uploads"));
const bar = /** @type {HTMLProgressElement} */ (panel.querySelector("progress"));
const cancel = /** @type {HTMLButtonElement} */ (panel.querySelector("button"));
const folder = decodeURIComponent(panel.dataset.folder ?? "");

/** @typedef {{ path: string, file: File }} Item */
/** @type {Item[]} */
const queue = [];
const totals = { files: 0, stored: 0, bytes: 0, sentBytes: 0 };
let workers = 0;
let cancellation = new AbortController();

function show() {
  const { files, stored, bytes, sentBytes } = totals;
  const isComplete = stored === files;
  const text = `${workers ? "Uploading: stored" : "Uploaded"} ${stored} of ${files} ${files === 1 ? "file" : "files"}.`;
  const status = panel.querySelector("strong");
  if (status && status.textContent !== text) status.textContent = text;
  bar.value = workers ? sentBytes / Math.max(bytes, 1) : 1;
  bar.className = workers ? "info" : isComplete ? "good" : "bad";
  cancel.hidden = !workers;
  panel.hidden = false;
}

/** @param {string} path @param {unknown} error */
function showFailure(path, error) {
  const textContent = `${path}: ${error instanceof Error ? error.message : error}`;
  panel.querySelector("ul")?.append(Object.assign(document.createElement("li"), { textContent }));
}

/**
 * Sends one request. Unlike fetch, XMLHttpRequest reports the progress of its body.
 * @param {string} url
 * @param {Blob | URLSearchParams} body
 * @param {AbortSignal} [signal]
 * @returns {Promise<XMLHttpRequest>}
 */
function attempt(url, body, signal) {
  const request = new XMLHttpRequest();
  let counted = 0;
  /** @param {number} bytes */
  const count = (bytes) => {
    totals.sentBytes += bytes - counted;
    counted = bytes;
    show();
  };
  const abort = () => request.abort();
  signal?.addEventListener("abort", abort);
  request.open(body instanceof Blob ? "PUT" : "POST", url);
  request.setRequestHeader("x-csrf-token", csrf);
  if (body instanceof Blob) request.upload.onprogress = (event) => count(event.loaded);
  return new Promise((resolve) => {
    request.onloadend = () => {
      signal?.removeEventListener("abort", abort);
      if (request.status !== 200) count(0);
      resolve(request);
    };
    request.send(body);
  });
}

/**
 * Sends a request, repeats it after temporary failures, and returns the text of the response.
 * @param {string} url
 * @param {Blob | URLSearchParams} body
 * @param {AbortSignal} signal
 */
async function send(url, body, signal) {
  for (let number = 1; ; number++) {
    signal.throwIfAborted();
    const { status, responseText } = await attempt(url, body, signal);
    if (status === 200 || status === 204) return responseText;
    signal.throwIfAborted();
    if (![0, 502, 503, 504].includes(status) || number === ATTEMPTS) {
      throw new Error(parse(responseText).textContent?.trim() || "The connection failed.");
    }
    await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** number));
  }
}

/** @param {Item} item @param {AbortSignal} signal */
async function upload({ path, file }, signal) {
  const query = new URLSearchParams({ bucket: panel.dataset.bucket ?? "", key: folder + path });
  if (file.size <= PART_BYTES) return void (await send(`/upload?${query}`, file, signal));
  query.set("upload", await send(`/upload/begin?${query}`, new URLSearchParams({ type: file.type }), signal));
  const partBytes = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
  const parts = new URLSearchParams();
  try {
    for (let start = 0; start < file.size; start += partBytes) {
      parts.append("etag", await send(`/upload?${query}&part=${parts.size + 1}`, file.slice(start, start + partBytes), signal));
    }
    await send(`/upload/complete?${query}`, parts, signal);
  } catch (error) {
    await attempt(`/upload/abort?${query}`, new URLSearchParams());
    throw error;
  }
}

async function work() {
  workers++;
  for (let item = queue.pop(); item; item = queue.pop()) {
    show();
    try {
      await upload(item, cancellation.signal);
      totals.stored++;
    } catch (error) {
      showFailure(item.path, error);
    }
  }
  workers--;
  show();
  if (!workers) await refresh();
}

/** @param {Item[]} items @param {[string, unknown][]} unreadable */
function start(items, unreadable = []) {
  if (!workers) {
    Object.assign(totals, { files: 0, stored: 0, bytes: 0, sentBytes: 0 });
    panel.querySelector("ul")?.replaceChildren();
  }
  totals.files += items.length + unreadable.length;
  for (const [path, error] of unreadable) showFailure(path, error);
  for (const item of items.reverse()) {
    totals.bytes += item.file.size;
    queue.push(item);
  }
  while (queue.length && workers < PARALLEL_FILES) work();
  show();
}

/**
 * Collects the files in a dropped file or folder.
 * @param {FileSystemEntry} entry
 * @param {Item[]} items
 * @param {[string, unknown][]} unreadable
 */
async function collect(entry, items, unreadable) {
  const path = entry.fullPath.slice(1);
  try {
    if (entry.isFile) {
      const file = await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject));
      items.push({ path, file });
      return;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    // Each call returns only some of the entries.
    for (;;) {
      /** @type {FileSystemEntry[]} */
      const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      if (!batch.length) return;
      for (const child of batch) await collect(child, items, unreadable);
    }
  } catch (error) {
    unreadable.push([path, error]);
  }
}

document.addEventListener("dragover", (event) => {
  if (!event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault();
  document.body.classList.add("dragging");
});
document.addEventListener("dragleave", () => document.body.classList.remove("dragging"));

document.addEventListener("drop", async (event) => {
  if (!event.dataTransfer?.types.includes("Files")) return;
  event.preventDefault();
  document.body.classList.remove("dragging");
  /** @type {[Item[], [string, unknown][]]} */
  const [items, unreadable] = [[], []];
  // The items can be read only until the first await.
  const dropped = [...event.dataTransfer.items].map((item) => ({ entry: item.webkitGetAsEntry(), file: item.getAsFile() }));
  for (const { entry, file } of dropped) {
    if (entry) await collect(entry, items, unreadable);
    else if (file) items.push({ path: file.name, file });
  }
  start(items, unreadable);
});

document.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || !target.files?.length) return;
  start([...target.files].map((file) => ({ path: file.webkitRelativePath || file.name, file })));
  target.value = "";
});

cancel.addEventListener("click", () => {
  queue.length = 0;
  cancellation.abort(new Error("The upload was cancelled."));
  cancellation = new AbortController();
});

addEventListener("beforeunload", (event) => {
  if (workers) event.preventDefault();
});
