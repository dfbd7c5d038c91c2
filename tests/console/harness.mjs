// Starts sites and a browser for the console's tests. With SCREENSHOTS set, every inspected page is saved in that directory.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const { ISTHMUS, CHROMIUM, PACKAGES, SCREENSHOTS } = process.env;
const DEADLINE_MILLIS = Number(process.env.DEADLINE_MILLIS ?? 120_000);
export const SECRET = "a-secret-for-the-console";
export const require = createRequire(path.join(PACKAGES, "harness.cjs"));
export const scratch = fs.mkdtempSync(path.join(os.tmpdir(), "console-"));

const sites = [];
const faults = [];
const browser = await require("playwright-core").chromium.launch({
  executablePath: CHROMIUM,
  args: ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"],
});

/** Waits until `check` returns something true, and returns that. */
export async function until(what, check) {
  for (const deadline = Date.now() + DEADLINE_MILLIS; Date.now() < deadline; await sleep(300)) {
    const result = await check();
    if (result) return result;
  }
  throw new Error(`timed out: ${what}`);
}

export class Site {
  log = "";

  constructor(name) {
    this.name = name;
    sites.push(this);
  }

  file(name) {
    return path.join(scratch, this.name, name);
  }

  edit(name, change) {
    fs.writeFileSync(this.file(".edit"), change(fs.readFileSync(this.file(name), "utf8")), { mode: 0o600 });
    fs.renameSync(this.file(".edit"), this.file(name));
  }

  async start() {
    const options = this.process ? [] : ["--listen", "127.0.0.1:0"];
    const env = { ...process.env, ISTHMUS_SECRET_KEY: SECRET };
    this.process = spawn(ISTHMUS, ["serve", this.name, ...options], { cwd: scratch, env });
    this.exit = once(this.process, "exit");
    let printed = "";
    this.process.stdout.on("data", (text) => (printed += text));
    this.process.stderr.on("data", (text) => (this.log += text));
    [, this.url] = await until("the console's URL", () => {
      assert.equal(this.process.exitCode, null);
      return printed.match(/^console +(http\S+)\/$/m);
    });
    [, this.s3] = printed.match(/S3 +(\S+)/);
    return this;
  }

  async stop() {
    this.process.kill("SIGKILL");
    await this.exit;
  }

  /** Restarts the site with more keys in its `store` section, and with these console settings. */
  async restart(store = {}, settings = {}) {
    await this.stop();
    const all = { ...store, console: { listen: `127.0.0.1:${new URL(this.url).port}`, ...settings } };
    const lines = Object.entries(all).map(([key, value]) => `  ${key}: ${JSON.stringify(value)}`);
    this.edit("site.yaml", (text) => text.replace(/^ {2}console:.*$/m, () => lines.join("\n")));
    return this.start();
  }

  /** Restarts the site with a master key. */
  async enableEncryption() {
    fs.writeFileSync(this.file("keys"), `first:${Buffer.alloc(32, this.name).toString("base64")}\n`, { mode: 0o600 });
    return this.restart({ encryption_keys_file: "keys" });
  }
}

/** One person's browser window. */
export class Visitor {
  static async of(site) {
    const context = await browser.newContext({ ignoreHTTPSErrors: true, timezoneId: "Asia/Tokyo", viewport: { width: 1280, height: 800 } });
    context.setDefaultTimeout(DEADLINE_MILLIS);
    const page = await context.newPage();
    page.on("pageerror", (error) => faults.push(`${page.url()}: ${error}`));
    page.on("console", (message) => /Content.Security.Policy/i.test(message.text()) && faults.push(message.text()));
    page.on("request", (request) => request.url().includes(SECRET) && faults.push(`a secret in ${request.url()}`));
    return Object.assign(new Visitor(), { site, context, page });
  }

  async logIn(accessKey = "admin", secretKey = SECRET) {
    await this.go("/login");
    await this.fill({ "Access key": accessKey, "Secret key": secretKey });
    await this.follow("Log in");
    return this;
  }

  address(route, query) {
    return this.site.url + route + (query ? `?${new URLSearchParams(query)}` : "");
  }

  go(route, query) {
    return this.page.goto(this.address(route, query));
  }

  /** The open dialog, or else the whole page. */
  get scope() {
    return this.page.locator("body, dialog[open]").last();
  }

  control(name, scope = this.scope) {
    return scope.getByRole("button", { name, exact: true }).or(scope.getByRole("link", { name, exact: true }));
  }

  row(text) {
    return this.page.locator("tbody tr", { hasText: text });
  }

  click(name, scope) {
    return this.control(name, scope).first().click();
  }

  /** Clicks, and waits for the next page. */
  async follow(name, scope) {
    await Promise.all([this.page.waitForEvent("load"), this.click(name, scope)]);
  }

  /** Opens an entry of the menu, and then one of its tabs. */
  async open(entry, tab) {
    await this.follow(entry, this.page.locator("#pages"));
    if (tab) await this.follow(tab, this.page.locator(".tabs"));
  }

  async confirm(name, scope) {
    await this.click(name, scope);
    await Promise.all([this.page.waitForEvent("load"), this.agree()]);
  }

  /** Answers the open question with yes. */
  agree() {
    return this.page.locator("#confirm [value=yes]").click();
  }

  async fill(fields) {
    for (const [label, value] of Object.entries(fields)) {
      const field = this.scope.getByLabel(new RegExp(`^${label}`)).filter({ visible: true }).first();
      if (typeof value === "boolean") await field.setChecked(value);
      else await (Array.isArray(value) ? field.selectOption(value) : field.fill(value));
    }
  }

  sees(text) {
    return this.page.getByText(text).filter({ visible: true }).first().waitFor();
  }

  /** Returns a text that the page offers to copy. */
  copied(label) {
    return this.scope.locator(".copy", { hasText: label }).locator("pre").textContent();
  }

  /** Sends a request as the page's script would, whether or not the page offers it. */
  async send(method, route, query, options = {}) {
    const csrf = await this.page.locator("meta[name=csrf]").getAttribute("content");
    const headers = { "x-csrf-token": csrf, connection: "close", ...options.headers };
    return this.context.request.fetch(this.address(route, query), { method, maxRedirects: 0, ...options, headers });
  }

  async put(bucket, key, data, type = "text/plain") {
    const response = await this.send("PUT", "/upload", { bucket, key }, { data, headers: { "content-type": type } });
    assert.equal(response.status(), 200, await response.text());
  }

  async read(bucket, key) {
    return (await this.send("GET", "/download", { bucket, key })).text();
  }

  async createBucket(name, options = {}) {
    await this.go("/buckets");
    await this.click("New bucket");
    await this.fill({ Name: name, ...options });
    await this.follow("Create bucket");
  }

  /** Checks the page with axe and for horizontal overflow: dark at 375 px, and light at 1280 px. */
  async inspect(name) {
    const { page } = this;
    await page.evaluate(fs.readFileSync(require.resolve("axe-core/axe.min.js"), "utf8"));
    // A refresh must not replace elements while axe examines them.
    await page.evaluate(() => (Element.prototype.isEqualNode = () => true));
    for (const [colorScheme, width] of [["dark", 375], ["light", 1280]]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 800 });
      const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"], preload: false }));
      for (const { id, impact, nodes } of violations) faults.push(`${name}, ${colorScheme}: ${impact} ${id}: ${nodes[0].html}`);
      if ((await page.evaluate(() => document.documentElement.scrollWidth)) > width) faults.push(`${name} is wider than ${width} px`);
      if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}-${colorScheme}.png`, fullPage: true, caret: "initial" });
    }
    await page.evaluate(() => delete Element.prototype.isEqualNode);
  }
}

/** Runs the steps in order, reports what the pages and the sites said if one fails, and ends the process. */
export async function run(steps) {
  try {
    for (const [name, step] of Object.entries(steps)) {
      console.log(name);
      await step();
    }
    for (const site of sites) assert.ok(!site.log.includes(SECRET) && !site.log.includes("Cannot render"));
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(error, faults);
    for (const page of browser.contexts().flatMap((context) => context.pages())) {
      const text = await page.locator("body").innerText().catch(String);
      console.error(page.url(), text.replace(/\s+/g, " ").slice(0, 2000));
    }
    for (const site of sites) console.error(site.name, site.log.split("\n").filter((line) => !line.includes("INFO")).slice(-6));
    process.exitCode = 1;
  }
  await Promise.all([browser.close(), ...sites.map((site) => site.stop())]);
  fs.rmSync(scratch, { recursive: true, force: true });
  process.exit();
}
