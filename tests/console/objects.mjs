// Objects, bucket settings and accounts, as an administrator and as a restricted user.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import fs from "node:fs";
import { run, scratch, Site, Visitor } from "./harness.mjs";

const bucket = "media";
const large = randomBytes(17 << 20);
let admin, alice, aliceKeys;

await run({
  async "an invalid form keeps its input, and the keyboard is enough to create a bucket"() {
    const site = await new Site("fra").start();
    admin = await (await Visitor.of(await site.enableEncryption())).logIn();
    await admin.go("/buckets");
    const { keyboard } = admin.page;
    for (const key of ["Tab", "Enter", "Tab", "Tab", "Enter"]) await keyboard.press(key);
    await keyboard.type("media!\n");
    await admin.sees("A bucket name has 3 to 63");
    await admin.inspect("bucket-form");
    for (const key of ["Shift+Tab", "Shift+Tab", "Space", "Shift+Tab", "Shift+Tab", "End", "Backspace"]) await keyboard.press(key);
    await Promise.all([admin.page.waitForEvent("load"), keyboard.press("Enter")]);
    await admin.sees("Bucket media was created.");
  },

  async "a dropped folder is uploaded, listed in pages, and downloads unchanged"() {
    fs.mkdirSync(`${scratch}/run/many`, { recursive: true });
    fs.writeFileSync(`${scratch}/run/model.bin`, large);
    fs.writeFileSync(`${scratch}/run/empty`, "");
    for (let n = 100; n < 203; n++) fs.writeFileSync(`${scratch}/run/many/${n}.txt`, `file ${n}`);
    const devtools = await admin.context.newCDPSession(admin.page);
    const data = { items: [], files: [`${scratch}/run`], dragOperationsMask: 1 };
    for (const type of ["dragEnter", "dragOver", "drop"]) await devtools.send("Input.dispatchDragEvent", { type, x: 700, y: 300, data });
    await admin.sees("Uploaded 105 of 105 files.");
    await admin.follow("run/");
    await admin.inspect("browse");
    await admin.follow("many/");
    assert.equal(await admin.row(".txt").count(), 100);
    await admin.follow("Next page");
    assert.deepEqual(await admin.page.locator(".entry").allTextContents(), ["200.txt", "201.txt", "202.txt"]);
    await admin.follow("Previous page");
    await admin.sees("100.txt");
    await admin.fill({ "Name starts": "15" });
    await admin.follow("Find");
    assert.equal(await admin.row(".txt").count(), 10);
    await admin.go("/object", { bucket, key: "run/model.bin" });
    const [download] = await Promise.all([admin.page.waitForEvent("download"), admin.click("Download")]);
    assert.equal(download.suggestedFilename(), "model.bin");
    assert.ok(fs.readFileSync(await download.path()).equals(large));
  },

  async "keys stay text, and uploaded pages do not run"() {
    const script = "<script>localStorage.setItem('ran', 'yes')</script>";
    const names = ["<img src=x id=injected>\"'&amp;", " a+b %41?#é ", "line\nbreak", ".."];
    for (const name of names) await admin.put(bucket, `odd/${name}`, script + name, "text/html");
    const shown = [];
    for (const index of names.keys()) {
      await admin.go("/browse", { bucket, prefix: "odd/" });
      assert.equal(await admin.page.locator("#injected").count(), 0);
      await admin.page.locator(".entry").nth(index).click();
      shown.push(await admin.page.locator(".preview pre").textContent());
      assert.equal(await admin.page.locator("#injected").count(), 0);
    }
    assert.deepEqual(shown, names.toSorted().map((name) => script + name));
    const image = `<svg xmlns="http://www.w3.org/2000/svg" width="320" height="200">${script}<circle cx="160" cy="100" r="90" fill="teal"/></svg>`;
    await admin.put(bucket, "logo.svg", image, "image/svg+xml");
    await admin.go("/object", { bucket, key: "logo.svg" });
    assert.equal(await admin.page.locator(".preview img").evaluate((element) => element.naturalWidth), 320);
    for (const key of ["logo.svg", "odd/.."]) {
      await assert.rejects(admin.go("/download", { bucket, key, preview: "true" }), /Download is starting|ERR_ABORTED/);
      const headers = (await admin.send("GET", "/download", { bucket, key, preview: "true" })).headers();
      assert.match(headers["content-security-policy"], /^sandbox;/);
      assert.notEqual(headers["content-type"], "text/html");
    }
    assert.equal(await admin.page.evaluate(() => localStorage.getItem("ran")), null);
    await admin.go("/browse", { bucket, prefix: "odd/" });
    await admin.fill({ "Select all": true });
    await admin.confirm("Delete selected");
    await admin.sees("Nothing here yet");
  },

  async "a deleted folder is browsed as it was, and restored"() {
    await admin.put(bucket, "past/a <b>.txt", "good");
    await admin.go("/browse", { bucket, prefix: "past/" });
    await admin.confirm("Delete folder");
    await admin.go("/browse", { bucket, prefix: "past/" });
    await admin.follow("History");
    await admin.inspect("history");
    await admin.page.getByLabel("Pick a date and time").fill("2027-01-04T06:37:17");
    assert.equal(await admin.page.getByLabel("Age or time").inputValue(), "2027-01-04T06:37:17+09:00");
    await admin.follow("Browse before", admin.page.locator("tbody tr").first());
    await admin.sees("a <b>.txt");
    await admin.sees("Deleted since");
    await admin.inspect("past-folder");
    await admin.click("Restore to this time");
    await admin.follow("Show the plan");
    await admin.sees("Nothing has been changed yet.");
    await admin.follow("List the files");
    await admin.sees("a <b>.txt");
    await admin.inspect("restore-plan");

    // A file that the plan did not show stops the restore, which becomes a new plan.
    const firstPlan = admin.page.url();
    await admin.put(bucket, "past/new.txt", "new");
    await admin.confirm("Restore");
    await admin.sees("has changed since the plan");
    assert.equal(await admin.read(bucket, "past/new.txt"), "new");
    await admin.confirm("Restore");
    await admin.sees("1 undeleted, 1 deleted");
    assert.equal(await admin.read(bucket, "past/a <b>.txt"), "good");

    await admin.page.goto(firstPlan);
    await admin.sees("It has been used.");
    assert.equal(await admin.page.getByRole("button", { name: "Restore", exact: true }).count(), 0);
  },

  async "an object is shared, tagged and retained"() {
    await admin.go("/object", { bucket, key: "logo.svg" });
    await admin.click("Share");
    await admin.click("Create link");
    const link = await admin.copied("Link");
    assert.ok(link.startsWith(admin.site.s3));
    assert.match(await (await fetch(link)).text(), /^<svg/);
    await admin.click("Close");
    await admin.fill({ "Key of tag 1": "team", "Value of tag 1": "a = b " });
    await admin.follow("Save tags");
    assert.equal(await admin.page.getByLabel("Value of tag 1").inputValue(), "a = b ");
    await admin.fill({ Mode: ["GOVERNANCE"], Until: "2099-01-31T12:00" });
    await admin.confirm("Save retention");
    assert.equal(await admin.page.getByLabel("Until").inputValue(), "2099-01-31T12:00");
    assert.match(await (await admin.page.reload()).text(), /name="until" value="2099-01-31T03:00:00/);
    await admin.click("Delete version");
    await admin.agree();
    await admin.page.locator("#messages .bad").waitFor();
    await admin.follow("Place legal hold");
    await admin.sees("Under legal hold");
    await admin.inspect("object");
    await admin.follow("Remove legal hold");
    await admin.fill({ Mode: [""], Bypass: true });
    await admin.confirm("Save retention");
    await admin.confirm("Delete version");
    await admin.sees("This key has no versions.");
  },

  async "a deleted object is restored with its encryption"() {
    await admin.go("/settings", { bucket });
    await admin.fill({ Method: ["AES256"] });
    await admin.follow("Save encryption");
    await admin.put(bucket, "a b+c.txt", "first");
    await admin.fill({ Method: [""] });
    await admin.follow("Save encryption");
    await admin.go("/object", { bucket, key: "a b+c.txt" });
    await admin.confirm("Delete");
    await admin.follow("Show deleted");
    await admin.follow("a b+c.txt");
    await admin.confirm("Restore");
    await admin.sees("AES256");
    assert.equal(await admin.read(bucket, "a b+c.txt"), "first");
  },

  async "bucket settings take effect"() {
    await admin.go("/settings", { bucket });
    await admin.fill({ Mode: ["GOVERNANCE"], Period: "2" });
    await admin.confirm("Save default retention");
    await admin.put(bucket, "kept", "kept");
    await admin.go("/object", { bucket, key: "kept" });
    assert.equal(await admin.page.getByLabel("Mode").inputValue(), "GOVERNANCE");
    await admin.createBucket("plain", { Versioning: false });
    await admin.put("plain", "one", "1");
    await admin.follow("Settings");
    await admin.fill({ Size: "1", Unit: [{ label: "MiB" }] });
    await admin.follow("Save quota");
    const Statement = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::plain/*" };
    await admin.fill({ Policy: JSON.stringify({ Statement }) });
    await admin.follow("Save policy");
    await admin.click("Add a rule");
    await admin.fill({ Name: "monthly", "Days until objects": "30" });
    await admin.confirm("Add rule");
    await admin.sees("Objects expire after 30 days.");
    await admin.inspect("settings");
    const expiration = async () => (await fetch(`${admin.site.s3}/plain/one`)).headers.get("x-amz-expiration");
    assert.match(await expiration(), /monthly/);
    await admin.sees("The quota applies only at");
    await admin.click("Edit rule");
    await admin.fill({ Name: "weekly", "Days until objects": "7" });
    await admin.inspect("lifecycle-edit");
    await admin.confirm("Save rule");
    await admin.sees("Objects expire after 7 days.");
    assert.match(await expiration(), /weekly/);
    await admin.confirm("Remove rule");
    assert.equal(await expiration(), null);
    await admin.follow("plain");
    await admin.page.locator("#pick-files").setInputFiles(`${scratch}/run/model.bin`);
    await admin.sees("Uploaded 0 of 1 file.");
    await admin.sees(/model.bin: .*quota/i);
    await admin.follow("one");
    await admin.sees("Not versioned");
    await admin.confirm("Delete");
    await admin.follow("Storage");
    await admin.sees("4 of 4");
    await admin.inspect("storage");
    await admin.follow("Buckets");
    await admin.inspect("buckets");
    await admin.go("/settings", { bucket: "plain" });
    await admin.confirm("Delete bucket");
    assert.equal(await admin.row("plain").count(), 0);
  },

  async "a policy, a group and a user are created and checked"() {
    const Condition = { IpAddress: { "aws:SourceIp": "127.0.0.1/32" } };
    const Statement = [
      { Effect: "Allow", Action: ["s3:ListBucket", "s3:GetObject"], Resource: ["arn:aws:s3:::media", "arn:aws:s3:::media/run/*"] },
      { Sid: "Inbox", Effect: "Allow", Action: "s3:PutObject", Resource: "arn:aws:s3:::media/inbox/*", Condition },
    ];
    await admin.follow("Policies");
    await admin.click("New policy");
    await admin.fill({ Name: "media-inbox", Policy: JSON.stringify({ Version: "2012-10-17", Statement }) });
    await admin.follow("Create policy");
    await admin.click("New policy");
    const misplaced = { Effect: "Allow", Action: "admin:*", Resource: "arn:aws:s3:::media" };
    await admin.fill({ Name: "lead", Policy: JSON.stringify({ Statement: misplaced }) });
    await admin.follow("Create policy");
    await admin.sees("may not work as intended");
    await admin.sees("is allowed for the whole site");
    await admin.inspect("policies");
    await admin.follow("Groups");
    await admin.click("New group");
    await admin.fill({ Name: "editors", "media-inbox": true });
    await admin.follow("Create group");
    await admin.inspect("groups");
    await admin.follow("Users");
    await admin.click("New user");
    await admin.fill({ Name: "alice", editors: true });
    await admin.inspect("user-form");
    await admin.click("Create user");
    aliceKeys = [await admin.copied("Access key"), await admin.copied("Secret key")];
    assert.equal(aliceKeys[0], "alice");
    await admin.follow("Done");
    await admin.inspect("users");
    await admin.follow("alice");
    assert.ok(!(await admin.page.content()).includes(aliceKeys[1]));
    await admin.inspect("user");
    await admin.follow("Check access");
    await admin.fill({ Action: "s3:PutObject", Resource: "media/inbox/x" });
    await admin.click("Check access");
    await admin.sees(/^Denied$/);
    await admin.fill({ Conditions: "aws:SourceIp = 127.0.0.1" });
    await admin.click("Check access");
    await admin.sees("allowed by Inbox of media-inbox");
    await admin.inspect("access");
  },

  async "a restricted user sees and does only what the policies allow"() {
    await admin.createBucket("private");
    alice = await (await Visitor.of(admin.site)).logIn(...aliceKeys);
    assert.deepEqual(await alice.page.locator("#pages a, .entry").allTextContents(), ["Buckets", "My keys", "media"]);
    assert.equal(await alice.control("New bucket").count(), 0);
    await alice.follow("media");
    assert.equal(await alice.control("Upload files").count(), 0);
    await alice.go("/browse", { bucket, prefix: "inbox/" });
    await alice.page.locator("#pick-files").setInputFiles(`${scratch}/run/many/100.txt`);
    await alice.follow("100.txt");
    await alice.sees("Your policies do not allow");
    await alice.go("/object", { bucket, key: "run/many/100.txt" });
    await alice.sees("file 100");
    assert.deepEqual(await alice.page.locator("main :is(button, .button):visible").allTextContents(), ["Share", "Download"]);
    await alice.go("/browse", { bucket: "private" });
    await alice.sees("You may not list this folder");
    await alice.go("/settings", { bucket });
    await alice.sees("You may not see the settings of this bucket");
    assert.equal(await alice.page.locator("main form").count(), 0);
    for (const route of ["/replication", "/late-writes", "/attention", "/rules", "/sites", "/failover", "/drills", "/teams", "/users", "/groups", "/policies", "/access", "/storage"]) {
      assert.equal((await alice.go(route)).status(), 403, route);
    }
    await alice.inspect("denied");
    const form = { bucket, key: "kept", seconds: "60", rule: "r", site: "ams", change: "attach-user", name: "alice", policy: "consoleAdmin" };
    for (const route of ["/accounts", "/object/delete", "/object/share", "/buckets/delete", "/links/suspend", "/sites/invite"]) {
      assert.equal((await alice.send("POST", route, null, { form })).status(), 403, route);
    }
    assert.equal((await alice.send("GET", "/download", { bucket, key: "kept" })).status(), 403);
    assert.equal((await alice.send("PUT", "/upload", { bucket, key: "kept" }, { data: "x" })).status(), 403);
  },

  async "a user manages their own keys and secret"() {
    const only = (Action) => JSON.stringify({ Statement: { Effect: "Allow", Action, Resource: "*" } });
    await alice.follow("My keys");
    await alice.click("New key");
    await alice.fill({ Name: "backup", Days: "30", Policy: only("s3:ListBucket") });
    await alice.click("Create key");
    const app = await (await Visitor.of(admin.site)).logIn(await alice.copied("Access key"), await alice.copied("Secret key"));
    const reads = async () => (await app.send("GET", "/download", { bucket, key: "run/many/100.txt" })).status();
    await app.follow("My keys");
    await app.sees("A key with its own policy cannot manage keys.");
    assert.equal(await reads(), 403);
    await alice.follow("Done");
    await alice.inspect("keys");
    await alice.click("Edit");
    await alice.fill({ Policy: only("s3:GetObject") });
    await alice.follow("Save key");
    await alice.click("Edit");
    await alice.fill({ Name: "nightly" });
    await alice.follow("Save key");
    assert.match(await alice.row("nightly").innerText(), /Limited by its policy[^]*20\d\d/);
    assert.equal(await reads(), 200);
    await alice.follow("Disable");
    assert.notEqual(await reads(), 200);
    await alice.confirm("Delete");
    assert.equal(await alice.row("nightly").count(), 0);
    await alice.click("Change my secret key");
    await alice.fill({ Current: aliceKeys[1], "New secret": "a secret of her own", Repeat: "a secret of her own" });
    await alice.follow("Change secret key");
    await alice.sees("Your secret key was changed.");
    await alice.logIn("alice", "a secret of her own");
    await alice.sees("My keys");
  },

  async "disabling a user ends the login"() {
    await admin.go("/user", { name: "alice" });
    await admin.confirm("Disable user");
    await alice.go("/buckets");
    await alice.sees("Log in to fra");
    assert.ok(!admin.site.log.includes(aliceKeys[1]));
  },

  async "the storage page shows the capacity and a second pool"() {
    fs.mkdirSync(admin.site.file("more"));
    await admin.site.restart({ pools: [{ id: 2, drives: ["more"] }] });
    await admin.logIn();
    await admin.go("/storage");
    await admin.sees("Too little history to say when the store will be full");
    await admin.row(/Drive 3.*drives\/3/).waitFor();
    await admin.row(/Drive 2000.*fra\/more/).waitFor();
    await admin.sees("2 active");
    await admin.inspect("pools");
  },
});
