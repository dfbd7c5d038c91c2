// Two sites that share everything: site replication, grants, public prefixes, events and teams, all without JSON.
import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { run, Site, until, Visitor } from "./harness.mjs";

const bucket = "photos";
/** A folder whose name must stay text in HTML and XML. */
const prefix = "<b>&/";
let fra, ams, ann;
let events = "";
const webhook = http.createServer((request, response) => request.on("data", (text) => (events += text)).on("end", () => response.end()));
await once(webhook.listen(0, "127.0.0.1"), "listening");

const entries = (visitor) => visitor.page.locator(".entry").allTextContents();
const html = async (visitor, route, query) => (await visitor.send("GET", route, query)).text();
const post = async (visitor, route, form) => (await visitor.send("POST", route, null, { form })).status();
/** Saves a screenshot, if those are wanted, of a page whose kind another script inspects. */
const show = (visitor, name) => process.env.SCREENSHOTS && visitor.inspect(name);

await run({
  async "joining replicates the whole site"() {
    const event_receivers = [{ name: "hook", webhook: { url: `http://127.0.0.1:${webhook.address().port}/` } }];
    fra = await (await Visitor.of(await (await new Site("fra").start()).restart({ event_receivers }))).logIn();
    ams = await (await Visitor.of(await new Site("ams").start())).logIn();
    const options = { "Replicate the whole site": true };
    await fra.go("/sites");
    await fra.click("Invite a site");
    await fra.fill({ Name: "ams", ...options });
    await show(fra, "invite");
    await fra.click("Create token");
    await ams.go("/sites");
    await ams.click("Join a site");
    await ams.fill({ "Join token": await fra.copied("Join token"), ...options });
    await ams.follow("Join");
    assert.equal(await post(fra, "/buckets/create", { bucket, versioning: "true" }), 204);
    for (const [name, text] of Object.entries({ a: "22", b: "1", c: "333" })) await fra.put(bucket, prefix + name, text);
    await until("the replica", async () => (await ams.read(bucket, `${prefix}c`)) === "333");
    await until("the rule", async () => (await html(fra, "/rules")).includes("to and from"));
    await fra.go("/rules");
    assert.doesNotMatch(await fra.page.locator("main").innerText(), /One-way|YAML|New rule/);
    await show(fra, "rules-derived");
  },

  async "the history offers a purged object, and a key for its time"() {
    await fra.put(bucket, "past/gone", "good");
    await fra.go("/object", { bucket, key: "past/gone" });
    const at = new Date().toISOString();
    await fra.confirm("Delete version");
    await fra.go("/history", { bucket, prefix: "past/", at });
    const row = fra.page.locator("tbody tr", { hasText: "Deleted since" });
    const link = await row.locator(".entry").getAttribute("href");
    assert.equal(await (await fra.context.request.get(new URL(link, fra.page.url()).href)).text(), "good");
    await fra.click("Create a read-only key");
    await fra.click("Create the key");
    await fra.sees("The key of photos-history is ready");
    await fra.inspect("view-key");
  },

  async "the card changes only the edited options"() {
    await fra.go("/sites");
    await fra.sees(/^Current$/);
    await fra.click("Edit");
    await fra.fill({ Except: "tmp-*, scratch", "Days to keep": "40" });
    await show(fra, "site-edit");
    assert.equal(await post(fra, "/sites/replicate", { peer: "ams", "template.bandwidthLimit": "50Mi" }), 204);
    await fra.click("Save");
    await fra.sees("photos: Versioning was asked for");
    await fra.follow("Done");
    for (const text of ["except tmp-*, scratch", "50Mi", "The default: 30 days"]) await fra.sees(text);
    await fra.inspect("site-card");
    // The history window applies only where nobody has asked for versioning.
    assert.equal(await post(fra, "/buckets/create", { bucket: "plain" }), 204);
    await until("the history", async () => (await html(fra, "/settings", { bucket: "plain" })).includes("kept for 40 days"));
  },

  async "a prefix is published, and its events are sent"() {
    const status = async (key) => (await fetch(`${fra.site.s3}/${bucket}/${encodeURIComponent(key)}`)).status;
    await fra.go("/settings", { bucket });
    await fra.click("Publish a prefix");
    await fra.fill({ "Key prefix": prefix });
    await fra.confirm("Publish");
    await fra.sees(`${bucket}/${prefix}`);
    await fra.click("Add a subscription");
    await fra.fill({ "Key prefix": prefix });
    await show(fra, "subscribe");
    await fra.follow("Subscribe");
    await fra.sees(`Writes; prefix ${prefix}`);
    await show(fra, "settings-public");
    const second = { bucket, setting: "events", target: "arn:minio:sqs::hook:webhook", event: "s3:ObjectCreated:*", key_prefix: "private" };
    assert.equal(await post(fra, "/settings", second), 204);
    await fra.confirm("Unsubscribe");
    assert.equal(await fra.control("Unsubscribe").count(), 1);
    await fra.put(bucket, "private", "secret");
    await until("the event", () => events.includes("photos/private"));
    assert.deepEqual([await status(`${prefix}a`), await status("private"), await status("")], [200, 403, 403]);
    await fra.confirm("Unpublish");
    assert.equal(await status(`${prefix}a`), 403);
  },

  async "a user gets one folder, sorts it and undeletes it"() {
    await fra.go("/users#new-user");
    await fra.fill({ Name: "ann", Grant: ["read_write"], Bucket: bucket, "Key prefix": prefix });
    await show(fra, "grant");
    await fra.click("Create user");
    ann = await (await Visitor.of(fra.site)).logIn("ann", await fra.copied("Secret key"));
    assert.equal((await ann.send("GET", "/download", { bucket, key: "private" })).status(), 403);
    assert.doesNotMatch(await html(ann, "/browse", { bucket }), /All versions use/);
    await ann.go("/browse", { bucket, prefix });
    for (const order of ["bac", "cab"]) {
      await ann.follow("Size");
      assert.deepEqual(await entries(ann), [...order]);
    }
    await ann.confirm("Delete folder");
    await ann.follow("Show deleted");
    await ann.fill({ "Select b": true });
    await show(ann, "undelete");
    await ann.confirm("Restore selected");
    assert.deepEqual(await entries(ann), ["b"]);
    assert.equal(await post(ann, "/browse/delete", { bucket, undelete: "true", folder: encodeURIComponent(prefix) }), 204);
    await ann.go("/object", { bucket, key: `${prefix}a` });
    await ann.sees("Restored 2 objects.");
    assert.equal(await ann.read(bucket, `${prefix}a`), "22");
    assert.equal(await ann.control("Save retention").count(), 0);
  },

  async "a new bucket is offered only if a policy allows a free name"() {
    for (const [name, isOffered] of [[bucket, false], ["unused", true], ["ann-*", true]]) {
      const document = JSON.stringify({ Statement: { Effect: "Allow", Action: "s3:*", Resource: [`arn:aws:s3:::${name}`, `arn:aws:s3:::${name}/*`] } });
      assert.equal(await post(fra, "/accounts", { change: "add-policy", name: "own", replace: "true", document }), 204);
      assert.equal(await post(fra, "/accounts", { change: "attach-user", name: "ann", policy: "own" }), 204);
      assert.equal((await html(ann, "/buckets")).includes("New bucket"), isOffered, name);
    }
  },

  async "a team has a page, and its key sees the size and the quota"() {
    const write = (file, kind, name, spec) =>
      fs.writeFileSync(fra.site.file(`rules/${file}.yaml`), JSON.stringify({ apiVersion: "replication.isthmus.dev/v1alpha1", kind, metadata: { name }, spec }));
    fs.mkdirSync(fra.site.file("rules/teams/lab"), { recursive: true });
    write("class", "BucketClass", "small", { siteRef: { name: "fra" }, namespaces: ["lab"], quota: { perNamespace: "4Mi", perBucketDefault: "1Mi" } });
    write("teams/lab/bucket", "Bucket", "data", { className: "small" });
    write("teams/lab/access", "BucketAccess", "app", { buckets: [{ name: "data", access: "ReadWrite" }], secretName: "app" });
    const file = fra.site.file("refs/teams/lab/app.env");
    const variables = await until("the key", () => fs.existsSync(file) && fs.readFileSync(file, "utf8"));
    await ann.logIn(...["ACCESS_KEY_ID", "SECRET_ACCESS_KEY"].map((name) => variables.match(`AWS_${name}='?([^'\\s]+)`)[1]));
    await until("the access", async () => (await ann.send("PUT", "/upload", { bucket: "lab-data", key: "half" }, { data: Buffer.alloc(1 << 19) })).ok());
    await ann.go("/browse", { bucket: "lab-data" });
    await ann.sees(/use 51\d\S*\sKiB of 1\S*\sMiB/);
    await show(ann, "team-key");
    await fra.go("/teams");
    await show(fra, "teams");
    await fra.follow("lab");
    await fra.row(/lab-data[^]*of 1\S*\sMiB/).waitFor();
    await fra.inspect("team");
  },

  async "site replication is stopped and set up again"() {
    await fra.go("/sites");
    await fra.confirm("Stop", fra.page.locator("#site-replication"));
    assert.equal(await post(fra, "/sites/replicate", { peer: "ams", edit: "true" }), 400);
    await fra.put(bucket, "later", "later");
    for (const visitor of [fra, ams]) {
      await visitor.go("/sites");
      await visitor.click("Set up");
    }
    // Only fra has a history window, so only it has notes on what that expires.
    await fra.click("Replicate");
    await fra.follow("Done");
    await ams.follow("Replicate");
    await until("the replica", async () => (await ams.read(bucket, "later")) === "later");
  },

  async "a lost peer has one name"() {
    await fra.go("/");
    // A bucket that is still pending would be a second reason.
    await until("both links", async () => {
      const text = await fra.page.locator("#live").innerText();
      return text.includes("is healthy") && text.match(/Current/g)?.length === 2 && !text.includes("Lag of");
    });
    await show(fra, "overview-healthy");
    await ams.site.stop();
    await until("one reason and one state", async () => {
      const texts = await fra.page.locator("#live :is(.outage h2, .note.bad li), #peers .badge").allTextContents();
      return texts.join("|") === "ams is unreachable.|Unreachable";
    });
    await show(fra, "overview-lost");
  },
});
