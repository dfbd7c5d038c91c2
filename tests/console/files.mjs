// A team member with a home folder: finding it, uploads, archives, shared links and deleting folders.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { run, scratch, Site, until, Visitor } from "./harness.mjs";

const bucket = "home";
const home = { bucket, prefix: "ann/" };
/** More names than one batch of a deletion or an archive has. */
const many = Array.from({ length: 260 }, (_, number) => `logs/${100 + number}`);
let admin, ann;

/** Returns a function that sends requests with a visitor's login. It is faster than the browser, and can read slowly. */
async function clientOf(visitor) {
  const cookie = (await visitor.context.cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
  const headers = { cookie, "x-csrf-token": await visitor.page.locator("meta[name=csrf]").getAttribute("content") };
  return (method, route, query, body) => fetch(visitor.address(route, { bucket, ...query }), { method, headers, body });
}

/** Stores objects in the home folder, each with its name as its content. */
async function store(names) {
  const send = await clientOf(admin);
  const queue = names.values();
  const work = async () => {
    for (const name of queue) assert.match(await (await send("PUT", "/upload", { key: `ann/${name}` }, name)).text(), /^"/);
  };
  await Promise.all(Array.from({ length: 8 }, work));
}

/** Downloads an archive, and returns its files as Python reads them. */
async function archive(button) {
  const [download] = await Promise.all([ann.page.waitForEvent("download"), ann.click(button)]);
  const script = "import json,sys,zipfile; z=zipfile.ZipFile(sys.argv[1]); print(json.dumps({n: z.read(n).decode() for n in z.namelist()}))";
  return JSON.parse(execFileSync("python3", ["-c", script, await download.path()]));
}

const entries = (visitor) => visitor.page.locator(".entry").allTextContents();

await run({
  async "the first page offers the folders that the policies allow"() {
    admin = await (await Visitor.of(await new Site("fra").start())).logIn();
    await admin.createBucket(bucket);
    const arns = (...paths) => paths.map((path) => `arn:aws:s3:::${path}`);
    const own = "${aws:username}/*";
    const Statement = [
      { Effect: "Allow", Action: "s3:ListBucket", Resource: arns("home"), Condition: { StringLike: { "s3:prefix": [own, "index/*"] } } },
      { Effect: "Allow", Action: ["s3:*Object", "s3:AbortMultipartUpload"], Resource: arns(`home/${own}`, "home/closed/*", "missing/a/*") },
      { Effect: "Deny", Action: "s3:*Object", Resource: arns("home/closed/*", "home/ann/mixed/secret") },
    ];
    await admin.go("/policies");
    await admin.click("New policy");
    await admin.fill({ Name: "homes", Policy: JSON.stringify({ Version: "2012-10-17", Statement }) });
    await admin.follow("Create policy");
    await admin.go("/users");
    await admin.click("New user");
    await admin.fill({ Name: "ann", homes: true });
    await admin.click("Create user");
    ann = await (await Visitor.of(admin.site)).logIn(await admin.copied("Access key"), await admin.copied("Secret key"));
    assert.deepEqual(await ann.page.locator(".folders strong").allTextContents(), ["home/ann/", "home/index/"]);
    await ann.inspect("home");
    await ann.go("/browse", { bucket });
    await ann.follow("home/ann/ Browse, download, upload");
    await ann.sees("Nothing here yet");
  },

  async "an upload shows its rate, survives a link, and leaves no parts behind"() {
    const files = ["model.bin", "weights.bin"].map((name) => `${scratch}/${name}`);
    for (const file of files) fs.writeFileSync(file, Buffer.alloc(17 << 20));
    const devtools = await ann.context.newCDPSession(ann.page);
    const limit = (uploadThroughput) =>
      devtools.send("Network.emulateNetworkConditions", { offline: false, latency: 0, downloadThroughput: -1, uploadThroughput });
    await devtools.send("Network.enable");
    await limit(128 << 10);
    await ann.page.locator("#pick-files").setInputFiles(files);
    await ann.page.locator(".running li", { hasText: /of 17.0\sMiB · [\d.]+\sKiB\/s · .* left/ }).nth(1).waitFor();
    await ann.inspect("uploading");
    assert.equal(await ann.control("Settings").count(), 0);
    const [tab] = await Promise.all([ann.context.waitForEvent("page"), ann.click("Buckets")]);
    await tab.close();
    await admin.send("POST", "/upload/begin", { bucket, key: "ann/left over" });
    await admin.go("/browse", home);
    await admin.page.getByText("3 unfinished uploads").click();
    await admin.confirm("Discard", admin.row("left over"));
    await admin.sees("2 unfinished uploads");
    ann.page.once("dialog", (dialog) => dialog.accept());
    await ann.go("/buckets");
    await limit(-1);
    await until("the aborts", async () => !(await (await admin.send("GET", "/browse", home)).text()).includes("unfinished"));
  },

  async "a cancelled upload says so if its parts cannot be discarded"() {
    const part = /\/upload\?.*part=/;
    await ann.page.route(part, () => {});
    await ann.page.route(/\/upload\/abort/, (route) => route.fulfill({ status: 403 }));
    await ann.go("/browse", home);
    await Promise.all([ann.page.waitForRequest(part), ann.page.locator("#pick-files").setInputFiles(`${scratch}/model.bin`)]);
    await ann.click("Cancel");
    await ann.sees("The upload was cancelled. The uploaded parts still take space: you may not abort uploads");
    await ann.page.unrouteAll({ behavior: "ignoreErrors" });
    await admin.go("/browse", home);
    await admin.page.getByText("1 unfinished upload").click();
    await admin.confirm("Discard", admin.row("model.bin"));
  },

  async "an archive has every selected object, under a name that is safe to extract"() {
    await store([...many, "logs.txt", "logs2/a", "odd/../../up", "odd//é +%", "odd/a\\b\n", "odd/data/", "mixed/a", "mixed/secret"]);
    await admin.put(bucket, "ann/odd/empty/", "");
    await ann.go("/browse", home);
    await ann.fill({ "Select logs/": true, "Select logs.txt": true });
    assert.deepEqual(await archive("Download selected"), Object.fromEntries([...many, "logs.txt"].map((name) => [`ann/${name}`, name])));
    await ann.follow("odd/");
    assert.deepEqual(await archive("Download folder"), {
      "odd/%2E%2E/%2E%2E/up": "odd/../../up",
      "odd/%2F/é +%": "odd//é +%",
      "odd/a%5Cb%0A": "odd/a\\b\n",
      "odd/data/%2F": "odd/data/",
      "odd/empty/": "",
    });
  },

  async "an archive is refused or fails if an object cannot be read"() {
    const send = await clientOf(ann);
    assert.equal((await send("GET", "/archive")).status, 403);
    assert.match(await (await send("GET", "/archive", { prefix: "ann/mixed/" })).text(), /Nothing was downloaded.*secret cannot be read/);
    // The first object is larger than the buffers, so the second is not opened until the client reads.
    await send("PUT", "/upload", { key: "ann/large/a" }, Buffer.alloc(48 << 20));
    await store(["large/b"]);
    const response = await send("GET", "/archive", { prefix: "ann/large/" });
    assert.equal(response.status, 200);
    await send("POST", "/object/delete", { key: "ann/large/b" });
    await assert.rejects(response.arrayBuffer());
  },

  async "a folder is deleted in batches, and a refusal is reported"() {
    await ann.go("/browse", home);
    await ann.fill({ "Select logs/": true, "Select odd/": true });
    await ann.click("Delete selected");
    await ann.sees("Delete logs/, odd/?");
    await ann.inspect("delete-folders");
    await ann.agree();
    await ann.sees("Deleted 265 objects.");
    assert.deepEqual(await entries(ann), ["large/", "logs2/", "mixed/", "logs.txt"]);
    await ann.follow("mixed/");
    await ann.click("Delete folder");
    await ann.agree();
    await ann.sees("Deleted 1 object, and stopped at ann/mixed/secret.");
    for (const folder of ["", "ann"]) assert.equal((await admin.send("POST", "/browse/delete", { bucket, folder })).status(), 400);
  },

  async "deleted objects are listed in full pages, forwards and backwards"() {
    await admin.go("/browse", { bucket, prefix: "ann/logs/", deleted: "true" });
    for (const [button, start] of [["Next page", 100], ["Next page", 200], ["Previous page", 100], ["Previous page", 0]]) {
      await admin.follow(button);
      assert.deepEqual((await entries(admin)).map((name) => `logs/${name}`), many.slice(start, start + 100));
    }
  },

  async "a shared page is downloaded, and an object's page promises only what the user may do"() {
    const object = { bucket, key: "ann/page.html" };
    await ann.put(bucket, object.key, "<h1>Hello</h1>", "text/html");
    await ann.context.addCookies([{ name: "isthmus-fra-Session", value: "other", domain: new URL(ann.site.url).hostname, path: "/object" }]);
    await ann.go("/object", object);
    const time = ann.page.locator("dd time");
    assert.equal(Date.parse(await time.textContent()), Date.parse(await time.getAttribute("datetime")));
    assert.match(await time.textContent(), /GMT\+9$/);
    await ann.click("Delete");
    for (const text of ["Delete page.html?", "do not allow you to restore"]) await ann.sees(text);
    await ann.click("Cancel");
    await ann.click("Share");
    await ann.click("Create link");
    assert.equal((await fetch(await ann.copied("Link"))).headers.get("content-disposition"), "attachment");
    assert.equal(await ann.scope.locator(".warn").count(), 0);
    const proxied = await ann.send("POST", "/object/share", { ...object, seconds: 60 }, { headers: { "x-forwarded-for": "192.0.2.7" } });
    assert.match(await proxied.text(), /not encrypted.*s3_url/);
  },
});
