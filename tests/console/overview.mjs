// The overview's answers to the first questions, and the menu.
import assert from "node:assert/strict";
import fs from "node:fs";
import { run, scratch, Site, until, Visitor } from "./harness.mjs";

const bucket = "photos";
let fra;

const tile = (label) => fra.page.locator(".tile", { has: fra.page.getByText(label, { exact: true }) });
const figure = async (label) => Number.parseInt(await tile(label).locator("strong").innerText());

await run({
  async "a new site shows its space, and no requests"() {
    fra = await (await Visitor.of(await new Site("fra").start())).logIn();
    const { bavail, blocks } = fs.statfsSync(scratch);
    await tile("Space used").locator("progress").waitFor();
    assert.ok(Math.abs((await figure("Space used")) - 100 * (1 - bavail / blocks)) < 10);
    assert.match(await tile("Time until full").innerText(), /Unknown\s+there is too little history/);
    // The overview's own requests are not those of clients.
    await fra.go("/");
    assert.deepEqual([await figure("Requests"), await figure("Failed requests")], [0, 0]);
  },

  async "requests, their bytes and their failures are counted"() {
    assert.equal((await fra.send("POST", "/buckets/create", null, { form: { bucket } })).status(), 204);
    await fra.go("/");
    const before = await figure("Requests");
    await fra.put(bucket, "cat", Buffer.alloc(3 << 20));
    for (let n = 0; n < 2; n++) assert.equal((await fra.read(bucket, "cat")).length, 3 << 20);
    for (let n = 0; n < 4; n++) assert.equal((await fetch(`${fra.site.s3}/${bucket}/cat`)).status, 403);
    assert.equal((await fra.send("GET", "/download", { bucket, key: "missing" })).status(), 404);
    await until("the requests", async () => (await figure("Requests")) === before + 8);
    assert.match(await tile("Failed requests").innerText(), /4\s+no server errors/);
    await fra.row(/403\s+AccessDenied\D*4\s*\d{4}-.* GMT\+9/).waitFor();
    for (const text of [/Received 3\.0\sMiB/, /Sent 6\.0\sMiB/]) await fra.sees(text);
    await fra.inspect("overview-traffic");
  },

  async "the pages on replication are tabs of two entries, at their old addresses"() {
    const menu = await fra.page.locator("#pages a").allTextContents();
    assert.deepEqual(menu.slice(0, 5), ["Overview", "Buckets", "Replication", "Failover", "My keys"]);
    for (const [route, entry, tab] of [
      ["/replication", "Replication", "Status"],
      ["/sites", "Replication", "Sites"],
      ["/rules", "Replication", "Rules"],
      ["/attention", "Replication", "Needs attention"],
      ["/failover", "Failover", "Active site"],
      ["/late-writes", "Failover", "Late writes"],
      ["/drills", "Failover", "Drills"],
    ]) {
      assert.equal((await fra.go(route)).status(), 200, route);
      assert.deepEqual(await fra.page.locator("[aria-current]").allTextContents(), [entry, tab]);
    }
  },

  async "full redundancy is shown as good"() {
    await fra.open("Storage");
    await fra.page.locator(".note.good", { hasText: "the data survives the loss of 2 drives" }).waitFor();
  },
});
