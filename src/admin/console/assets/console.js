// Dialogs, forms and live updates. The server renders and escapes all HTML, and this file only moves it into the page.
const REFRESH_MILLIS = 3000;
const REFRESH_TIMEOUT_MILLIS = 15000;
const HEALTH_MILLIS = 15000;

export const csrf = document.querySelector("meta[name=csrf]")?.getAttribute("content") ?? "";
const headers = { "x-csrf-token": csrf };

/** @param {string} html */
export function parse(html) {
  return new DOMParser().parseFromString(html, "text/html").body;
}

/** Gives each cell the name of its column, which narrow screens show beside it. @param {ParentNode} root */
function labelCells(root) {
  for (const table of root.querySelectorAll("table")) {
    for (const cell of table.querySelectorAll("td")) cell.dataset.label = table.rows[0].cells[cell.cellIndex].textContent ?? "";
  }
}

/** @param {Element} root @returns {HTMLElement[]} */
function controls(root) {
  return [...root.querySelectorAll("a, button, input, pre")].filter((control) => control instanceof HTMLElement);
}

/** Identifies a control across refreshes, during which rows can move. @param {Element} control */
function identity(control) {
  return control.closest("form")?.getAttribute("action") + control.outerHTML;
}

/** Replaces the live part of the page with its current state. If that fails, the page says that it is out of date. */
export async function refresh() {
  const fresh = await fetch(location.href, { headers, signal: AbortSignal.timeout(REFRESH_TIMEOUT_MILLIS) })
    .then(async (response) => parse(await response.text()).querySelector("#live"))
    .catch(() => null);
  document.getElementById("stale")?.toggleAttribute("hidden", fresh !== null);
  const live = document.getElementById("live");
  if (!fresh || !live) return;
  labelCells(fresh);
  // Replacing a button while it is pressed would lose the click.
  if (fresh.isEqualNode(live) || live.matches(":active")) return;
  // The search field keeps what is being typed.
  const field = live.querySelector("input[type=search]:focus");
  if (field) fresh.querySelector("input[type=search]")?.replaceWith(field);
  const focused = controls(live).find((control) => control === document.activeElement);
  live.replaceWith(fresh);
  if (field instanceof HTMLElement) field.focus({ preventScroll: true });
  if (focused) controls(fresh).find((control) => identity(control) === identity(focused))?.focus({ preventScroll: true });
}

/** Returns the pause between two refreshes. A site with many links asks for a longer one. */
function refreshMillis() {
  return 1000 * Number(document.getElementById("live")?.dataset.refreshSeconds) || REFRESH_MILLIS;
}

async function keepFresh() {
  if (!document.querySelector("#live:not([data-final])")) return;
  if (!document.hidden && !document.querySelector("dialog[open], [aria-busy]")) await refresh();
  setTimeout(keepFresh, refreshMillis());
}

/** Marks the menu's link to the overview while the site is not known to be healthy. */
async function showHealth() {
  const badge = document.getElementById("health");
  if (!badge) return;
  if (!document.hidden) {
    const health = await fetch("/site-health", { headers, signal: AbortSignal.timeout(REFRESH_TIMEOUT_MILLIS) })
      .then((response) => (response.ok ? response.text() : "unknown"))
      .catch(() => "unknown");
    badge.textContent = health;
    badge.className = health === "degraded" ? "badge bad" : "badge warn";
    badge.hidden = health === "healthy";
  }
  setTimeout(showHealth, HEALTH_MILLIS);
}

/** @param {Element | null} dialog */
function open(dialog) {
  if (dialog instanceof HTMLDialogElement) dialog.showModal();
}

/** @param {string} question @returns {Promise<boolean>} */
function confirmed(question) {
  const dialog = /** @type {HTMLDialogElement} */ (document.getElementById("confirm"));
  dialog.querySelector("p")?.replaceChildren(question);
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }));
}

/**
 * Sends a form without leaving the page, so that an error loses nothing that was typed.
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} button
 */
async function submit(form, button) {
  const body = new URLSearchParams([...new FormData(form, button)].map(([name, value]) => [name, String(value)]));
  if (form.ariaBusy || (form.dataset.confirm && !(await confirmed(form.dataset.confirm)))) return;
  const result = /** @type {HTMLElement} */ (form.querySelector(".result") ?? document.getElementById("messages"));
  form.ariaBusy = "true";
  result.replaceChildren();
  try {
    const response = await fetch(form.action, { method: "POST", headers, body });
    const next = response.headers.get("location");
    if (next) return location.assign(next);
    result.replaceChildren(...parse(await response.text()).childNodes);
  } catch {
    const textContent = "The server did not answer. The change may or may not have been made.";
    result.replaceChildren(Object.assign(document.createElement("div"), { className: "note bad", textContent }));
  }
  form.ariaBusy = null;
  if (result.querySelector("[data-done]")) {
    form.querySelector("fieldset")?.setAttribute("hidden", "");
    const dialog = form.closest("dialog");
    // A secret is shown only once, so the dialog opens again if it was closed while the request ran.
    open(dialog);
    dialog?.addEventListener("close", () => location.reload());
  }
  result.focus();
}

/** @param {HTMLElement} button */
function copy(button) {
  const text = button.closest(".copy")?.querySelector("pre");
  if (!text) return;
  getSelection()?.selectAllChildren(text);
  // The newer clipboard API is missing on pages that are served over plain HTTP.
  if (document.execCommand("copy")) button.textContent = "Copied";
}

function switchTheme() {
  const root = document.documentElement.dataset;
  const isDark = root.theme ? root.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", root.theme);
}

document.addEventListener("submit", (event) => {
  const form = /** @type {HTMLFormElement} */ (event.target);
  if (form.method !== "post" || "native" in form.dataset) return;
  event.preventDefault();
  submit(form, event.submitter);
});

document.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLInputElement && target.id === "select-all") {
    for (const box of target.form?.querySelectorAll("input") ?? []) box.checked = target.checked;
  }
  const button = target instanceof Element && target.closest("button");
  if (!button) return;
  if (button.dataset.open) open(document.getElementById(button.dataset.open));
  if (button.dataset.pick) document.getElementById(button.dataset.pick)?.click();
  if ("close" in button.dataset) button.closest("dialog")?.close();
  if ("copy" in button.dataset) copy(button);
  if (button.id === "theme") switchTheme();
  if (button.id === "menu") button.ariaExpanded = String(button.ariaExpanded !== "true");
});

if (location.hash.startsWith("#new-")) {
  open(document.getElementById(location.hash.slice(1)));
  history.replaceState(null, "", location.pathname + location.search);
}
open(document.querySelector("dialog[data-opened]"));
labelCells(document);
setTimeout(keepFresh, refreshMillis());
showHealth();
