//! Sets up, extends and ends the replication of whole sites and of single buckets with the CLI.
use crate::harness::mesh::{LineState, Sites};
use crate::harness::{Layout, Site};
use crate::wait;
use isthmus_report::site_replication::{MemberReport, MemberState};
use serde_json::{Value as Json, json};

const GROUP_FILE: &str = "rules/sitereplication-sites.yaml";

pub fn text_of(site: &Site, file: &str) -> String {
    std::fs::read_to_string(site.dir.join(file)).unwrap_or_default()
}

fn spec_of(site: &Site) -> Json {
    serde_saphyr::from_str::<Json>(&text_of(site, GROUP_FILE)).expect("the site has a SiteReplication")["spec"].take()
}

#[track_caller]
pub fn assert_says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
}

/// Returns the first command that is printed on a line of its own, as a shell would pass it on.
pub fn command_in(text: &str) -> String {
    text.lines().find_map(|line| line.strip_prefix("isthmus ")).expect(text).replace('\'', "")
}

pub async fn join(host: &Site, guest: &Site, options: &str) -> String {
    let invited = host.run(format!("peer invite {} {options}", guest.name).trim_end(), 0).await;
    guest.run(&command_in(&invited), 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_command_at_each_site_completes_a_mesh_and_leaving_ends_it() {
    let sites = Sites::apart(&[Layout::OneProcess; 3]).await;
    let [fra, ams, waw] = sites.first();
    tokio::join!(join(fra, ams, ""), join(fra, waw, ""));
    for bucket in ["team-a", "team-scratch", "private"] {
        ams.create_bucket(bucket).await;
        ams.put(bucket, "old").await;
    }
    let command = "replicate --all --with ams --with waw --include team-* --exclude team-scratch";
    assert_says(&fra.run(&format!("{command} --dry-run"), 0).await, &["kind: SiteReplication", "team-scratch"]);
    for refused in [
        "--all --with nyc",
        "--all --with ams --to ams",
        "--all --with ams --include a*b",
        "abc --to ams --no-accounts",
    ] {
        fra.run(&format!("replicate {refused}"), 64).await;
    }
    assert_eq!(text_of(fra, GROUP_FILE), "");

    let waiting = fra.run(command, 1).await;
    assert_says(
        &waiting,
        &["WAITING  ams", "WAITING  waw", "undo overwrites and deletes", "Users and keys are shared"],
    );
    assert!(!fra.has_bucket("team-a").await, "ams has not agreed");
    for site in [ams, waw] {
        assert_says(&site.run(&command_in(&waiting), 0).await, &["REPLICATED  fra"]);
    }
    assert!(fra.has("team-a", "old").await, "REPLICATED includes the existing objects");
    waw.until_has("team-a", "old").await;
    assert!(!fra.has_bucket("team-scratch").await && !fra.has_bucket("private").await);

    // The two others were introduced, so they do not need the first site.
    ams.until_member("waw", MemberReport::is_in_sync).await;
    fra.kill().await;
    ams.put("team-a", "new").await;
    waw.until_has("team-a", "new").await;

    assert_says(&waw.run("replicate --all --stop", 1).await, &["STOPPED", "Run this at fra"]);
    assert_eq!(spec_of(ams)["removedSites"], json!(["waw"]));
    waw.s3.delete_object().bucket("team-a").key("old").send().await.unwrap();
    fra.start().await;
    fra.s3.delete_object().bucket("team-a").key("new").send().await.unwrap();
    fra.put("team-a", "later").await;
    ams.until_has("team-a", "later").await;
    fra.until_member("waw", |member| member.state == MemberState::AwaitingConsent).await;
    assert_eq!(waw.keys("team-a").await, ["new"]);
    assert!(fra.has("team-a", "old").await && ams.has("team-a", "old").await);
    fra.run("replicate --all --stop --with waw", 0).await;
    fra.until_in_sync().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: each failure is waited out for 20 seconds"]
async fn success_is_reported_only_after_both_directions_were_read_back() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    for site in [fra, ams] {
        site.create_bucket(site.name).await;
        site.put(site.name, "old").await;
    }
    ams.kill().await;
    assert_says(&fra.run("replicate --all --with ams", 1).await, &["HELD  ams", "isthmus replicate --all --with fra"]);
    fra.kill().await;
    ams.start().await;
    assert_says(&ams.run("replicate --all --with fra --no-wait", 0).await, &["STARTED  fra"]);
    ams.restart().await;

    sites.set_line(ams, fra, LineState::Reset);
    fra.start().await;
    tokio::join!(fra.run("replicate --all --with ams", 1), ams.run("replicate --all --with fra", 1));
    sites.heal();
    fra.until_succeeds("replicate --all --with ams").await;
    assert!(fra.has("ams", "old").await && ams.has("fra", "old").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_survivor_removes_a_dead_site_and_adds_another() {
    let sites = Sites::apart(&[Layout::OneProcess; 3]).await;
    let [fra, ams, waw] = sites.first();
    fra.create_bucket("media").await;
    fra.put("media", "from-fra").await;
    fra.run("user add app --policy readwrite", 0).await;
    assert_says(&join(fra, ams, "--all --history-window 30d").await, &["REPLICATED  fra", "after 30d"]);
    fra.wipe().await;

    assert_says(&ams.run("peer remove fra", 1).await, &["LEFT  fra"]);
    let rotated: Json = serde_json::from_str(&ams.run("key rotate app --output json", 0).await).unwrap();
    join(ams, waw, "--all").await;
    assert_eq!((&spec_of(ams)["removedSites"], &spec_of(waw)["historyWindow"]), (&json!(["fra"]), &json!("30d")));
    let [id, secret] =
        ["access_key", "secret_key"].map(|field| rotated[field].as_str().unwrap_or_else(|| panic!("{rotated}")));
    waw.client(id, secret)
        .head_object()
        .bucket("media")
        .key("from-fra")
        .send()
        .await
        .expect("the dead site's user and object");
    ams.until_succeeds("status").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: it runs four sites, one of them on four nodes"]
async fn a_newcomer_reaches_members_that_were_down_and_never_edits_managed_resources() {
    let sites = Sites::apart(&[Layout::OneProcess, Layout::FourNodes, Layout::OneProcess, Layout::OneProcess]).await;
    let [fra, ams, waw, nyc] = sites.first();
    join(fra, ams, "--all").await;
    ams.kill().await;
    join(fra, waw, "--all").await;
    ams.start().await;
    waw.until_member("ams", MemberReport::is_in_sync).await;

    waw.edit(GROUP_FILE, "# Managed by isthmus.", "# Ours.");
    let by_hand = text_of(waw, GROUP_FILE);
    join(fra, nyc, "--all").await;
    waw.until_prints("status", &["managed by hand", "add {name: nyc} to spec.peers"]).await;
    assert_says(&waw.run("replicate --all --with fra --history-window 1d", 64).await, &["managed by hand"]);
    assert_eq!((text_of(waw, GROUP_FILE), text_of(waw, "rules/peer-nyc.yaml")), (by_hand, String::new()));

    // ams still has both sites, and must not bring them together again.
    nyc.until_member("ams", MemberReport::is_in_sync).await;
    assert_says(&fra.run("replicate --all --stop --with nyc", 0).await, &["ams, waw"]);
    fra.run("peer remove nyc", 0).await;
    fra.restart().await;
    nyc.create_bucket("late").await;
    nyc.put("late", "relayed").await;
    tokio::join!(fra.until_has("late", "relayed"), waw.until_has("late", "relayed"));
    assert_eq!(text_of(fra, "rules/peer-nyc.yaml"), "");

    ams.processes[0].kill().await;
    waw.put("late", "without-node1").await;
    nyc.until_has("late", "without-node1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_archive_gets_only_what_both_sites_enable() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("media").await;
    fra.put("media", "kept").await;
    fra.run("user add someone", 0).await;
    let policy = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::media/*"}]});
    fra.s3.put_bucket_policy().bucket("media").policy(policy.to_string()).send().await.unwrap();
    ams.create_bucket("local").await;
    ams.run(&command_in(&fra.run("replicate --all --to ams --no-wait", 0).await), 0).await;
    assert!(ams.has("media", "kept").await && !fra.has_bucket("local").await);
    let shared = async || {
        [
            ams.s3.get_bucket_policy().bucket("media").send().await.is_ok(),
            ams.run("user list", 0).await.contains("someone"),
        ]
    };
    let has_window = async || fra.run("bucket lifecycle media", 0).await.contains("isthmus-history-window");
    assert_eq!(shared().await, [false, false]);
    assert_says(&fra.run("bucket show media", 0).await, &["history days     30"]);
    assert_says(&fra.run("replicate --all --with ams", 64).await, &["another direction"]);

    let wider = "replicate --all --to ams --settings --accounts --history-window 7d --no-wait";
    let started = fra.run(wider, 0).await;
    ams.run(&command_in(&started), 0).await;
    assert_eq!(shared().await, [true, true]);
    fra.until_prints("bucket show media", &["history days     7\n"]).await;
    let access: Json = crate::harness::socket::get(&fra.socket(), "/peer-access").await.unwrap();
    assert!(access[0]["reads_users"] == true && access[0]["provides_users"] == false, "{access}");
    wait::until("the history is bounded", async || has_window().await).await;
    fra.purge("media").await;
    wait::until("the permanent delete arrives", async || !ams.has("media", "kept").await).await;

    fra.edit("rules/sitereplication-to-ams.yaml", "spec:\n", "spec:\n  suspend: true\n");
    fra.until_member("ams", |member| member.state == MemberState::Suspended).await;
    fra.until_status("the link pauses", |report| report.links.iter().any(|link| link.suspended.is_some())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_is_relayed_between_peers_that_are_not_connected() {
    let sites = Sites::apart(&[Layout::OneProcess; 3]).await;
    let [fra, ams, waw] = sites.first();
    tokio::join!(sites.connect(fra, ams), sites.connect(fra, waw));
    for bucket in ["once", "twice", "archived", "agreed", "edited"] {
        fra.create_bucket(bucket).await;
    }
    let with_one_command = async {
        let text = fra.run("replicate once --with ams --with waw --history-window 30d", 0).await;
        assert_says(&text, &["relays to ams", "relays to waw", "30d, here and at waw"]);
        for site in [fra, ams, waw] {
            let rules = site.s3.get_bucket_lifecycle_configuration().bucket("once").send().await.expect(site.name);
            assert_eq!(rules.rules()[0].noncurrent_version_expiration().and_then(|it| it.noncurrent_days()), Some(30));
        }
        waw.put("once", "from-waw").await;
        ams.until_has("once", "from-waw").await;
    };
    let first_step = async |bucket: &str| {
        fra.run(&format!("replicate {bucket} --with ams"), 0).await;
        ams.put(bucket, "from-ams").await;
    };
    let with_two_commands = async |bucket: &str, option: &str| {
        first_step(bucket).await;
        fra.run(&format!("replicate {bucket} {option} waw"), 0).await;
        waw.until_has(bucket, "from-ams").await;
    };
    let finished_by_the_third_site = async {
        first_step("agreed").await;
        waw.create_bucket("agreed").await;
        waw.run(&command_in(&fra.run("replicate agreed --with waw", 64).await), 0).await;
        waw.until_has("agreed", "from-ams").await;
        fra.run("replicate agreed --with waw --history-window 1d", 0).await;
        assert!(waw.s3.get_bucket_lifecycle_configuration().bucket("agreed").send().await.is_err(), "waw decides");
    };
    let with_an_edited_rule = async {
        first_step("edited").await;
        fra.edit("rules/edited-to-ams.yaml", "spec:", "# Ours.\nspec:");
        assert_says(&fra.run("replicate edited --with waw", 1).await, &["PARTIAL", "written at waw may not reach ams"]);
    };
    tokio::join!(
        Box::pin(with_one_command),
        Box::pin(with_two_commands("twice", "--with")),
        Box::pin(with_two_commands("archived", "--to")),
        Box::pin(finished_by_the_third_site),
        Box::pin(with_an_edited_rule),
    );
    assert_says(&text_of(waw, "rules/peer-fra.yaml"), &[r#"{bucket: archived, origins: ["ams","fra"]}"#]);
}
