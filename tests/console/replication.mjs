// From two fresh sites to a replicated file, and then each kind of replication problem with its remedy.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import fs from "node:fs";
import { run, Site, until, Visitor } from "./harness.mjs";

const bucket = "photos";
let fra, ams;

/** Returns the file of a site's resource that matches a pattern. */
function resource({ site }, pattern) {
  const names = fs.readdirSync(site.file("rules")).map((name) => `rules/${name}`);
  return names.find((name) => name.endsWith(".yaml") && pattern.test(fs.readFileSync(site.file(name), "utf8")));
}

await run({
  async "a fresh site explains the first steps"() {
    fra = await (await Visitor.of(await (await new Site("fra").start()).enableEncryption())).logIn();
    ams = await (await Visitor.of(await new Site("ams").start())).logIn();
    await fra.inspect("overview-fresh");
    await fra.follow("Create a bucket");
    await fra.fill({ Name: bucket });
    await fra.follow("Create bucket");
    await fra.page.locator("#pick-files").setInputFiles({ name: "cat.txt", mimeType: "text/plain", buffer: Buffer.from("one") });
    await fra.sees("Uploaded 1 of 1 file.");
  },

  async "two sites join, and a rule brings the file to the peer"() {
    await fra.open("Replication", "Sites");
    await fra.click("Invite a site");
    await fra.fill({ Name: "ams" });
    await fra.click("Create token");
    const token = await fra.copied("Join token");
    await ams.open("Replication", "Sites");
    await ams.click("Join a site");
    await ams.fill({ "Join token": token });
    await ams.follow("Join");
    await fra.follow("Done");
    await fra.sees(/^Reachable$/);
    await fra.inspect("sites");
    await fra.follow("New rule");
    await fra.click("Show YAML");
    assert.match(await fra.copied("YAML"), /kind: ReplicationRule[^]*ActiveActive/);
    assert.doesNotMatch(await fra.copied("YAML"), /recoveryWindow|ordering|versionDeletes/);
    assert.equal(resource(fra, /kind: ReplicationRule/), undefined);
    await fra.inspect("rule-form");
    await fra.click("Create rule");
    await fra.sees("This site sends photos to ams, and receives its writes.");
    await fra.follow("Open the bucket");
    await fra.follow("cat.txt");
    await fra.sees("ams: replicated");
    assert.equal(await ams.read(bucket, "cat.txt"), "one");
  },

  async "the settings show the restrictions of the other site"() {
    const Statement = { Effect: "Deny", Principal: "*", Action: "s3:GetObject", Resource: `arn:aws:s3:::${bucket}/secret/*` };
    await fra.go("/settings", { bucket });
    await fra.sees("replicate it in both directions");
    await fra.fill({ "Policy in JSON": JSON.stringify({ Version: "2012-10-17", Statement: [Statement] }) });
    await fra.follow("Save policy");
    const page = async () => (await ams.send("GET", "/settings", { bucket })).text();
    await until("the restriction", async () => (await page()).includes("Also in force here: Deny statements from fra"));
  },

  async "a version that is deleted at one site disappears at the other"() {
    const key = "plan.txt";
    for (const text of ["good", "mistake", "worse"]) await fra.put(bucket, key, text);
    for (const [visitor, badge] of [[fra, "ams: replicated"], [ams, "fra: wrote it"]]) {
      await visitor.go("/object", { bucket, key });
      await visitor.page.getByText(badge).nth(2).waitFor();
    }
    assert.doesNotMatch(await ams.page.locator("#live").innerText(), /not sent/);
    await ams.confirm("Delete version");
    await until("the permanent delete", async () => (await fra.read(bucket, key)) === "mistake");
    await fra.go("/object", { bucket, key });
    await fra.inspect("object-kept");
    await fra.click("Delete version");
    await fra.sees("Only a recovery window can undo that. The delete also reaches ams");
    await fra.follow("Restore previous");
    await until("the restored version", async () => (await ams.read(bucket, key)) === "good");
  },

  async "a drill is refused until the peer allows it, and then has a report"() {
    await fra.open("Failover", "Drills");
    await fra.click("Run a drill");
    await fra.fill({ Duration: "1" });
    await fra.click("Start");
    await fra.sees(/The drill was refused.*choose Allow drills/);
    await ams.open("Replication", "Sites");
    await ams.confirm("Allow drills");
    await ams.sees("Forbid drills");
    const form = { peer: "ams", type: "site-loss", seconds: "1" };
    await fra.go(await until("a drill", async () => (await fra.send("POST", "/drills/run", null, { form })).headers().location));
    // Whether the objectives are met depends on the machine's load.
    assert.match(await fra.copied("Report"), /^(PASS|FAIL) .*fra -> ams/);
    await fra.inspect("drill");
    await fra.open("Failover", "Drills");
    await fra.sees("site-loss");
    await fra.inspect("drills");
  },

  async "the active site is switched once both sites allow it"() {
    for (const visitor of [ams, fra]) {
      await visitor.follow("Failover");
      await visitor.confirm("Allow failovers");
    }
    await fra.confirm("Switch to ams");
    await fra.sees(/^Standby$/);
    await fra.inspect("failover");
    await fra.confirm("Make all sites active");
    await fra.sees("All sites accept writes.");
    const forced = await fra.send("POST", "/failover/force", { group: "site", lost: "ams" });
    assert.match(await forced.text(), /ams still answers/);
  },

  async "a site that restarts alone takes writes once it is confirmed"() {
    await ams.site.stop();
    await fra.site.restart();
    await fra.logIn();
    await fra.go("/failover");
    await fra.sees("This site has restarted, and takes no clients until all members answer.");
    await fra.inspect("outage-unconfirmed");
    const takesWrites = async ({ site }) => (await fetch(`${site.s3}/_isthmus/health/write`)).ok;
    assert.equal(await takesWrites(fra), false);
    await fra.confirm("Confirm this site");
    await until("fra takes writes", () => takesWrites(fra));
    await ams.site.restart();
    await ams.logIn();
    await until("ams takes writes", () => takesWrites(ams));
  },

  async "a site that has withdrawn its consent is not made a standby"() {
    await ams.go("/failover");
    await ams.confirm("Withdraw consent");
    await ams.sees("This site has withdrawn its consent.");
    const refused = await fra.send("POST", "/failover/switch", { group: "site", to: "fra" });
    assert.match(await refused.text(), /isthmus failover allow/);
    await ams.go("/failover");
    await ams.confirm("Allow failovers");
    await until("ams takes writes", async () => (await fetch(`${ams.site.s3}/_isthmus/health/write`)).ok);
  },

  async "a conflict is resolved by restoring the older version"() {
    for (const visitor of [fra, ams]) {
      await visitor.open("Replication");
      await visitor.confirm("Suspend", visitor.row(bucket));
      await visitor.sees(/^Suspended$/);
    }
    await fra.put(bucket, "cat.txt", "from fra");
    await ams.put(bucket, "cat.txt", "from ams");
    await fra.go("/object", { bucket, key: "cat.txt" });
    await fra.sees("ams: suspended");
    await fra.inspect("object-versions");
    for (const visitor of [fra, ams]) {
      await visitor.open("Replication");
      await visitor.follow("Resume");
    }
    await fra.open("Replication", "Needs attention");
    await fra.follow("Review older version");
    await fra.confirm("Restore this version");
    await until("the restored version", async () => (await ams.read(bucket, "cat.txt")) === "from fra");
  },

  async "editing a rule keeps what the form does not show, and another person's change"() {
    const file = resource(fra, /kind: ReplicationRule/);
    await fra.open("Replication", "Rules");
    await fra.click("Edit");
    await fra.fill({ "Replicate delete markers": false });
    await fra.follow("Save rule");
    fra.site.edit(file, (text) => `${text}  priority: 7\n`);
    await until("the edited rule", async () => (await (await fra.go("/rules")).text()).includes("priority: 7"));
    const yaml = async () => fra.page.locator("#yaml-1 pre").textContent();
    const before = await yaml();
    await fra.click("Edit");
    await fra.fill({ "Lag objective": "soon" });
    await fra.click("Save rule");
    await fra.sees("The lag objective is");
    const form = { name: await fra.page.locator("td strong").textContent(), bandwidth_limit: "50Mi", old_delete_markers: "false" };
    assert.equal((await fra.send("POST", "/rules/edit", null, { form })).status(), 204);
    await fra.fill({ "Lag objective": "7m", "Key prefix": "a b&c/" });
    await fra.follow("Save rule");
    for (const line of [...before.split("\n"), "7m", "50Mi", "a b&c/", "deleteMarkers: Disabled"]) assert.ok((await yaml()).includes(line), line);
    await fra.click("Edit");
    await fra.fill({ "Lag objective": "", "Key prefix": "", Bandwidth: "", "Replicate delete markers": true });
    await fra.follow("Save rule");
    assert.doesNotMatch(await yaml(), /7m|50Mi|prefix|deleteMarkers: Disabled/);
  },

  async "a rule in Git is shown as such and is not changed"() {
    const file = resource(fra, /kind: ReplicationRule/);
    for (const command of [["init", "-q"], ["add", "rules"]]) execFileSync("git", command, { cwd: fra.site.file(".") });
    await until("the rule's manager", async () => (await (await fra.go("/rules")).text()).includes("Managed by Git"));
    await fra.sees("Active-active");
    await fra.sees("Accepted deletes");
    await fra.inspect("rules");
    assert.equal(await fra.control("Delete").or(fra.control("Edit")).count(), 0);
    const name = await fra.page.locator("td strong").textContent();
    assert.equal((await fra.send("POST", "/rules/delete", { name })).status(), 409);
    assert.ok(fs.existsSync(fra.site.file(file)));
  },

  async "failed versions are retried and skipped"() {
    const untilStatus = (visitor, text) => until(text, async () => (await (await visitor.go("/replication")).text()).includes(text));
    fra.site.edit(resource(fra, /kind: ReplicationRule/), (text) => `${text}  ordering: PerKey\n`);
    await untilStatus(fra, "unordered");
    await fra.go("/settings", { bucket });
    await fra.fill({ Method: ["AES256"] });
    await fra.follow("Save encryption");
    await fra.put(bucket, "secret.txt", "ams has no master key");
    await fra.open("Replication", "Needs attention");
    await fra.sees("secret.txt");
    await fra.inspect("attention");
    await fra.follow("Retry", fra.row("secret.txt"));
    await fra.sees(/Retrying \d+ version/);
    fra.site.edit(resource(fra, /kind: ReplicationRule/), (text) => text.replace("  ordering: PerKey\n", ""));
    await untilStatus(fra, "The replica is not consistent");
    await fra.put(bucket, "blocker.txt", "ams still has no master key");
    await untilStatus(fra, "later changes wait for blocker.txt");
    await fra.confirm("Skip");
    await fra.sees("Skipped 1 version");
    await ams.site.enableEncryption();
    await ams.logIn();
    await until("the version", async () => {
      await fra.send("POST", "/links/retry");
      return (await (await ams.send("GET", "/browse", { bucket })).text()).includes("secret.txt");
    });
    await untilStatus(ams, "photos from fra: consistent as of");
  },

  async "the overview follows a peer that fails, and a page that cannot refresh says so"() {
    await fra.createBucket("scratch");
    await fra.follow("Overview");
    await fra.page.locator("#peers td:last-child", { hasText: "Current" }).waitFor();
    await fra.sees("No rule replicates scratch (empty).");
    await fra.inspect("overview-sites");
    await ams.site.stop();
    await fra.sees("Unreachable");
    await fra.sees("is degraded");
    await fra.page.locator("#peers td:last-child", { hasText: /Its writes until .* GMT\+9/ }).waitFor();
    assert.doesNotMatch(await fra.page.locator("main").innerText(), /isthmus peer|os error/);
    await fra.inspect("overview");
    for (const tab of ["Status", "Needs attention"]) {
      await fra.open("Replication", tab);
      assert.equal(await fra.page.getByText("ams is unreachable.").count(), 1);
    }
    await fra.follow("Buckets");
    for (const text of ["to and from ams: unreachable", "Not replicated", /^degraded$/]) await fra.sees(text);
    await fra.inspect("buckets-degraded");
    await fra.go("/object", { bucket, key: "cat.txt" });
    await fra.sees("ams is unreachable.");
    assert.doesNotMatch(await fra.page.locator("main").innerText(), /os error|isthmus /);
    await ams.sees("cannot be refreshed");
  },

  async "many links are grouped by cause, and have pages and a search"() {
    const original = fs.readFileSync(fra.site.file(resource(fra, /kind: Peer/)), "utf8");
    const [, apiVersion] = original.match(/apiVersion: (\S+)/);
    const rule = (_, number) => {
      const spec = { siteRef: { name: "fra" }, bucket: `team-${number}`, destinations: [{ peer: "ams" }] };
      return JSON.stringify({ apiVersion, kind: "ReplicationRule", metadata: { name: spec.bucket }, spec });
    };
    fs.writeFileSync(fra.site.file("rules/teams.yaml"), Array.from({ length: 60 }, rule).join("\n---\n"));
    await fra.go("/replication");
    await fra.row(/BucketNotFound\s*ams\s*60/).waitFor();
    await fra.inspect("links-many");
    await fra.follow("Next links");
    await fra.sees(/^26 to 50 of 6\d links$/);
    await fra.fill({ "Bucket, rule or peer": "team-59" });
    await fra.follow("Find");
    await fra.sees("1 to 1 of 1 link");
    await fra.go("/attention");
    await fra.sees("Problems by cause");
    await fra.go("/rules");
    await fra.follow("Next rules");
    await fra.sees(/^51 to 6\d of 6\d rules$/);
    await fra.inspect("rules-many");
  },
});
