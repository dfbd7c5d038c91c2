// Logins by key and through a real OpenID Connect provider, their end, and requests from other origins.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import { require, run, SECRET, Site, until, Visitor } from "./harness.mjs";

let site, admin, settings;

/** Whether the console accepts these cookies. They are sent even after a browser would have dropped them. */
async function accepts(cookies) {
  const headers = { cookie: cookies.map(({ name, value }) => `${name}=${value}`).join("; "), connection: "close" };
  return (await fetch(`${site.url}/buckets`, { headers, redirect: "manual" })).status === 200;
}

/** Starts a provider at which anybody can log in. Only `carol` is in a group that names a policy. */
async function startProvider(client, consoleUrl) {
  const [cert, key] = ["tls.crt", "tls.key"].map((name) => fs.readFileSync(site.file(`s3-tls/${name}`)));
  const server = https.createServer({ cert, key }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const issuer = `https://127.0.0.1:${server.address().port}`;
  const { default: Provider } = await import(require.resolve("oidc-provider"));
  const claims = (sub) => ({ sub, email: `${sub}@example.org`, groups: sub === "carol" ? ["consoleAdmin"] : [] });
  const provider = new Provider(issuer, {
    clients: [{ ...client, redirect_uris: [`${consoleUrl}/login/callback`] }],
    claims: { email: ["email"], groups: ["groups"] },
    conformIdTokenClaims: false,
    findAccount: (_, accountId) => ({ accountId, claims: () => claims(accountId) }),
  });
  server.on("request", provider.callback());
  return issuer;
}

async function logInAtProvider(name) {
  const visitor = await Visitor.of(site);
  await visitor.go("/users");
  await visitor.follow("Continue with sso");
  await visitor.page.locator("[name=login]").fill(name);
  await visitor.page.locator("[name=password]").fill("any");
  await visitor.follow("Sign-in");
  await visitor.follow("Continue");
  return visitor;
}

await run({
  async "a wrong secret is refused, and the first pages are small and local"() {
    site = await new Site("fra").start();
    admin = await Visitor.of(site);
    let bytes = 0;
    for (const load of [() => admin.go("/"), () => admin.logIn()]) {
      await load();
      const entries = await admin.page.evaluate(() => performance.getEntries().map((entry) => entry.toJSON()));
      for (const { name, decodedBodySize } of entries.filter((entry) => "decodedBodySize" in entry)) {
        assert.ok(name.startsWith(site.url), name);
        bytes += decodedBodySize;
      }
    }
    console.log(`The login page and the overview, each with its files, have ${bytes} bytes.`);
    assert.ok(bytes > 10_000 && bytes < 200_000);
    const visitor = await (await Visitor.of(site)).logIn("admin", "not-the-secret");
    await visitor.sees("is wrong");
    await visitor.inspect("login");
    assert.equal(await accepts(await visitor.context.cookies()), false);
  },

  async "a change needs the token and the console's origin"() {
    await admin.createBucket("pages");
    const create = (headers) => admin.send("POST", "/buckets/create", { bucket: "forged" }, { headers });
    for (const headers of [{ "x-csrf-token": "" }, { "x-csrf-token": "other" }, { origin: site.s3 }, { "sec-fetch-site": "same-site" }]) {
      assert.equal((await create(headers)).status(), 403, JSON.stringify(headers));
    }
    assert.equal((await admin.send("GET", "/buckets/create", { bucket: "forged" })).status(), 404);
    assert.equal((await admin.send("POST", "/login", null, { form: { access_key: "admin", secret_key: SECRET } })).status(), 403);
    assert.equal((await create({})).status(), 204);
    assert.equal(await admin.page.evaluate(() => document.cookie), "");
  },

  async "a login ends with a logout, with its key, and with its time"() {
    const first = await admin.context.cookies();
    assert.equal(await accepts(first), true);
    fs.writeFileSync(site.file("session-key"), randomBytes(32).toString("base64"), { mode: 0o600 });
    await site.restart({}, { session_key_file: "session-key" });
    assert.equal(await accepts(first), false);
    const second = await (await admin.logIn()).context.cookies();
    await site.restart({}, { session_key_file: "session-key", session_seconds: 2 });
    assert.equal(await accepts(second), true);
    await admin.follow("Log out");
    assert.equal(await accepts(second), false);
    const brief = await until("a short login", async () => {
      const cookies = await (await admin.logIn()).context.cookies();
      return (await accepts(cookies)) && cookies;
    });
    await until("its expiry", async () => !(await accepts(brief)));
  },

  async "a provider's user logs in over TLS, with the policies of the token"() {
    const url = `https://localhost:${new URL(site.url).port}`;
    const client = { client_id: "console", client_secret: "a client's secret: +/=" };
    const issuer = await startProvider(client, url);
    fs.writeFileSync(site.file("client-secret"), `${client.client_secret}\r\n`, { mode: 0o600 });
    const ca_file = "s3-tls/ca.crt";
    const identity = { name: "sso", issuer, audiences: ["console"], keys: `${issuer}/jwks`, ca_file, policies_claim: "groups" };
    const oidc = { web_identity: "sso", client_id: "console", client_secret_file: "client-secret", ca_file, scopes: ["email", "groups"] };
    settings = { url, s3_url: site.s3.replace("http:", "https:"), oidc };
    await site.restart({ s3_tls_dir: "s3-tls", audit_dir: "audit", trusted_proxies: ["127.0.0.1"], web_identities: [identity] }, settings);
    assert.equal(site.url, url);
    const carol = await logInAtProvider("carol");
    assert.equal(carol.page.url(), `${url}/users`);
    await carol.sees("carol@example.org");
    assert.ok((await carol.context.cookies(url)).every((cookie) => cookie.secure && cookie.httpOnly));
    await carol.send("PUT", "/upload", { bucket: "pages", key: "note" }, { data: "hello", headers: { "x-forwarded-for": "192.0.2.7" } });
    const audit = fs.readdirSync(site.file("audit")).map((name) => fs.readFileSync(site.file(`audit/${name}`), "utf8"));
    assert.match(audit.join(""), /"client":"192.0.2.7","user":"sso:carol".*"operation":"PutObject"/);
    await carol.go("/object", { bucket: "pages", key: "note" });
    await carol.click("Share");
    await carol.fill({ "The link expires": ["604800"] });
    await carol.click("Create link");
    await carol.sees("when your login ends");
    const link = await carol.copied("Link");
    assert.ok(link.startsWith(settings.s3_url));
    assert.equal(await (await carol.context.request.get(link)).text(), "hello");
    await carol.click("Close");
    await carol.follow("My keys");
    await carol.sees("A key would outlast your single sign-on.");
    assert.equal((await carol.send("POST", "/keys/create")).status(), 404);
    const dave = await logInAtProvider("dave");
    await dave.sees("no policy is assigned");
    await dave.send("GET", "/login/oidc");
    await dave.go("/login/callback", { code: "any", state: "of-another-browser" });
    await dave.sees("began in another browser");
  },

  async "without the admin API, the console shows only buckets"() {
    await site.restart({ disable_admin_api: true }, settings);
    await admin.logIn();
    assert.deepEqual(await admin.page.locator("#pages a, .entry").allTextContents(), ["Buckets", "forged", "pages"]);
  },
});
