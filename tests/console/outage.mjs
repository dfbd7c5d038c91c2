// The active site dies with writes that it has not sent. An operator fails over, fails back and reviews them, only in the console.
import assert from "node:assert/strict";
import fs from "node:fs";
import { run, Site, until, Visitor } from "./harness.mjs";

const bucket = "photos";
/** A key that must stay text, and whose time must not be converted. */
const odd = "<b>a&b 2027-01-04T05:40:50Z";
let fra, ams;

const post = async (visitor, route, form) => (await visitor.send("POST", route, null, { form })).status();
const status = async (visitor, key) => (await visitor.send("GET", "/download", { bucket, key })).status();
const takesWrites = async ({ site }) => (await fetch(`${site.s3}/_isthmus/health/write`)).ok;
const card = (visitor, text) => visitor.page.locator(".outage", { hasText: text });
const row = (visitor, key) => visitor.page.locator("#keys tbody tr", { has: visitor.page.getByText(key, { exact: true }) });

/** Fails if the page shows a time in UTC. The browser is in Tokyo. */
async function assertOneZone({ page }) {
  assert.doesNotMatch(await page.locator("main").innerText(), /\d:\d\d(\.\d+)?Z/, page.url());
}

await run({
  async "two sites share everything, and fra is the active one"() {
    [fra, ams] = await Promise.all(["fra", "ams"].map(async (name) => (await Visitor.of(await new Site(name).start())).logIn()));
    const options = { all: "true" };
    const invitation = await fra.send("POST", "/sites/invite", null, { form: { site: "ams", ...options } });
    await ams.send("POST", "/sites/join", null, { form: { token: (await invitation.text()).match(/isthmus1-[^<\s]+/)[0], ...options } });
    assert.equal(await post(fra, "/buckets/create", { bucket, versioning: "true" }), 204);
    await fra.put(bucket, "old", "old");
    await until("the replica", async () => (await ams.read(bucket, "old")) === "old");
    for (const visitor of [ams, fra]) assert.equal(await post(visitor, "/failover/allow", {}), 204);
    await fra.open("Failover");
    await fra.confirm("Switch to fra");
    await fra.sees("Only fra accepts writes.");
  },

  async "a standby offers no change, and names the active site"() {
    const refusal = "ams is a standby, and accepts no changes. Upload and delete at fra, the active site.";
    await until("the standby", async () => (await (await ams.go("/buckets")).text()).includes(refusal));
    const offered = () => ams.page.locator("main :is(button, .button)").filter({ hasText: /Upload|Delete|New |Restore|Save|Publish/ }).allTextContents();
    for (const [route, query] of [["/buckets"], ["/object", { bucket, key: "old" }], ["/browse", { bucket }]]) {
      await ams.go(route, query);
      await ams.sees(refusal);
      assert.deepEqual(await offered(), [], route);
    }
    await ams.inspect("standby");
    await ams.page.evaluate(() => {
      const dataTransfer = new DataTransfer();
      dataTransfer.items.add(new File(["x"], "dropped"));
      document.dispatchEvent(new DragEvent("drop", { dataTransfer }));
    });
    await ams.sees(`dropped: ${refusal}`);
    // A page from before the switch still has its buttons.
    for (const [method, route] of [["PUT", "/upload"], ["POST", "/object/delete"]]) {
      const response = await ams.send(method, route, { bucket, key: "old" });
      assert.deepEqual([response.status(), (await response.text()).includes(refusal)], [409, true]);
    }
    assert.equal(await ams.read(bucket, "old"), "old");
  },

  async "one card says what is lost, and its button forces the failover"() {
    await fra.open("Replication");
    await fra.confirm("Suspend", fra.row(bucket));
    await fra.sees(/^Suspended$/);
    for (const key of [odd, "report", "report-2", "draft", "unwanted"]) await fra.put(bucket, key, `late ${key}`);
    assert.equal(await post(fra, "/object/delete", { bucket, key: "old" }), 204);
    await fra.site.stop();

    await ams.go("/");
    await ams.control("Force a failover").waitFor();
    await until("one card", async () => (await ams.page.locator(".outage, .note li").count()) === 1);
    assert.match(await card(ams, "fra").innerText(), /Since\s+20.* GMT\+9[^]*May be missing\s+What fra wrote since 20.* GMT\+9/);
    await assertOneZone(ams);
    await ams.inspect("outage-overview");
    await ams.open("Replication");
    await ams.sees(/photos from fra: .* GMT\+9/);
    await assertOneZone(ams);
    await ams.inspect("outage-replication");
    await ams.open("Failover");
    assert.deepEqual(await ams.page.locator("td .badge").allTextContents(), ["Standby", "Unreachable"]);
    assert.deepEqual(await ams.page.locator("main button:visible").allTextContents(), ["Force a failover"]);
    await ams.inspect("outage-failover");

    await ams.confirm("Force a failover");
    await until("ams takes writes", () => takesWrites(ams));
    await ams.put(bucket, "draft", "newer");
    await ams.go("/");
    await card(ams, "fra is lost, and a failover was forced.").getByText("They can write at ams").waitFor();
    assert.equal(await ams.page.locator(".outage, .note li").count(), 1);
    await assertOneZone(ams);
    await ams.inspect("outage-forced");
    await ams.follow("Late writes");
    await ams.sees("fra has not delivered its writes yet");
  },

  async "the late writes are listed, and are no conflicts"() {
    await fra.site.restart();
    await fra.logIn();
    await fra.open("Replication");
    await fra.follow("Resume");
    await ams.go("/");
    await card(ams, "6 late writes of fra wait").waitFor();
    await card(ams, "delivers its writes").waitFor({ state: "detached" });
    await ams.inspect("outage-returned");
    await ams.follow("Review late writes");
    assert.match(await row(ams, "draft").innerText(), /Written at fra[^]*GMT\+9\s+Changed by a client\s+Download\s+Overwrite\s+Dismiss/);
    assert.match(await row(ams, "old").innerText(), /Deleted at fra[^]*Unchanged\s+Accept\s+Dismiss/);
    await ams.inspect("late-writes");
    const [download] = await Promise.all([ams.page.waitForEvent("download"), ams.click("Download", row(ams, odd))]);
    assert.equal(fs.readFileSync(await download.path(), "utf8"), `late ${odd}`);
    assert.equal(await status(ams, odd), 404);
    await ams.go("/attention");
    await ams.sees("This site has seen no key that was written at two sites at once.");
  },

  async "exactly one key is accepted or dismissed"() {
    await ams.open("Failover", "Late writes");
    await ams.confirm("Accept", row(ams, "report"));
    await ams.sees("Accepted 1 late write.");
    await ams.confirm("Dismiss", row(ams, "unwanted"));
    await ams.sees("Dismissed 1 late write.");
    assert.deepEqual([await ams.read(bucket, "report"), await status(ams, "report-2"), await status(ams, "unwanted")], ["late report", 404, 404]);
  },

  async "a switch back names the rest, which the active site then accepts"() {
    await ams.open("Failover");
    await ams.click("Switch to fra");
    await ams.sees("Late writes have not been reviewed yet.");
    await Promise.all([ams.page.waitForEvent("load"), ams.agree()]);
    await ams.sees("Only fra accepts writes.");
    await ams.open("Failover", "Late writes");
    await ams.sees("Accept or dismiss them at fra.");
    assert.equal(await ams.control("Accept").count(), 0);
    await ams.inspect("late-writes-standby");

    await until("the count at fra", async () => (await (await fra.go("/late-writes")).text()).includes("Accept all unchanged"));
    await fra.confirm("Accept all unchanged");
    await fra.sees("Accepted 3 late writes. The keys that a client has changed since were left alone.");
    assert.deepEqual([await fra.read(bucket, odd), await fra.read(bucket, "draft"), await status(fra, "old")], [`late ${odd}`, "newer", 404]);
    await fra.confirm("Overwrite", row(fra, "draft"));
    await until("the late version", async () => (await ams.read(bucket, "draft")) === "late draft");
    for (const visitor of [fra, ams]) {
      await until("an empty list", async () => (await (await visitor.go("/late-writes")).text()).includes("No late writes"));
      await visitor.go("/");
      await visitor.sees("is healthy");
      assert.equal(await visitor.page.locator(".outage").count(), 0);
    }
    assert.equal(await status(fra, "unwanted"), 404);
  },
});
