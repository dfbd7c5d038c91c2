//! Tests how the CLI chooses a site, and its commands for buckets, peers and rules.
use super::*;
use crate::harness::pair::{Pair, assert_contains, put, until_has};

/// Runs a command beside the site's directory, with its keys and a profile file of its own. Checks the exit code.
#[track_caller]
fn run(site: &Site, line: &str, code: i32) -> String {
    let mut command = harness::command();
    command.current_dir(site.root()).envs(keys_of(site)).env("ISTHMUS_PROFILES_FILE", "profiles.yaml");
    let output = command.args(line.split(' ')).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

#[tokio::test]
async fn one_option_selects_a_profile_a_directory_or_an_endpoint() {
    let site = Site::with_photos("").await;
    site.until_relaying().await;
    let url = site.endpoint.as_str();
    run(&site, &format!("profile add prod --endpoint {url}"), 0);
    for selected in ["fra", "fra/site.yaml", "prod", url] {
        assert_contains(&run(&site, &format!("-s {selected} user ls --json"), 0), &["\"admin\""]);
    }
    until("the site is healthy", async || at_endpoint(&site, "status").0 == 0).await;
    for line in ["status fra", "--site fra status", "status --site fra/site.yaml", "policy show readonly"] {
        run(&site, line, 0);
    }

    // Every request through this profile fails, which shows when it is used.
    run(&site, &format!("profile add fra --endpoint {}", url.replace("http", "https")), 0);
    assert_contains(&run(&site, "user list --site fra", 64), &["profile:fra or ./fra"]);
    run(&site, "profile use none", 64);
    run(&site, "profile use fra", 0);
    assert_contains(&run(&site, "user list", 2), &["does not use TLS"]);
    assert_contains(&run(&site, "storage recover", 64), &["on a node"]);
    let mut inside = harness::command();
    inside.args(["user", "list"]).current_dir(site.root().join("fra")).env("ISTHMUS_PROFILES_FILE", "../profiles.yaml");
    assert_contains(&harness::ended(&inside.output().unwrap(), 64), &["--site ."]);
    run(&site, "user list --site ./fra", 0);
    run(&site, "profile rm fra", 0);
    run(&site, "user list", 0);
    assert_eq!(isthmus("user list", &[("ISTHMUS_SITE", site.root().to_str().unwrap())]).0, 0);
}

#[tokio::test]
async fn an_object_is_uploaded_restored_shared_locked_and_removed() {
    let site = Site::with_photos("").await;
    let json = |line: &str| serde_json::from_str::<Json>(&run(&site, &format!("{line} -o json"), 0)).unwrap();
    let object = "records/a/ü+%";
    run(&site, "bucket add records --object-lock", 0);
    for (index, data) in ["first".to_owned(), "0123456789".repeat(900_000)].into_iter().enumerate() {
        fs::write(site.root().join("ü+%"), &data).unwrap();
        run(&site, "object upload ü+% records/a/ --content-type text/csv", 0);
        assert_eq!(json(&format!("object show {object}"))["content_type"], "text/csv");
        run(&site, &format!("object download {object} copy-{index}"), 0);
        assert!(fs::read_to_string(site.root().join(format!("copy-{index}"))).unwrap() == data);
    }
    run(&site, &format!("object download {object} copy-0"), 64);
    assert_contains(&run(&site, "object ls records", 0), &["a/", "folder"]);
    run(&site, &format!("object rm {object}"), 0);
    assert_contains(&run(&site, &format!("object rm {object}"), 64), &["not found"]);

    let versions = json("object list records/a/ --versions");
    assert!(versions[0]["key"] == "a/ü+%" && versions[0]["size_bytes"].is_null(), "{versions}");
    let first = format!("{object} --version-id {}", versions[2]["version_id"].as_str().unwrap());
    run(&site, &format!("object restore {first}"), 0);
    let link: hyper::Uri = run(&site, &format!("object share {object} --expires 5m"), 0).trim().parse().unwrap();
    assert_contains(link.query().unwrap(), &["X-Amz-Expires=300&"]);
    let client =
        hyper_util::client::legacy::Client::builder(hyper_util::rt::TokioExecutor::new()).build_http::<String>();
    assert_eq!(client.get(link).await.unwrap().headers()["content-length"], "5");

    for option in ["--tags team=web", "--legal-hold on", "--retention governance:2099-01-31"] {
        run(&site, &format!("object set {first} {option}"), 0);
    }
    assert_contains(&run(&site, &format!("object show {first}"), 0), &["web", " ON", "GOVERNANCE", "2099-01-31"]);
    run(&site, &format!("object remove {first}"), 64);
}

#[tokio::test]
async fn a_bucket_is_created_configured_and_removed() {
    let site = Site::with_photos("").await;
    let json = |line: &str| serde_json::from_str::<Json>(&run(&site, &format!("{line} -o json"), 0)).unwrap();
    run(&site, "bucket add logs", 0);
    assert_contains(&run(&site, "bucket create logs", 64), &["already exists"]);
    let public =
        json!([{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::logs/*"}]);
    fs::write(site.root().join("policy.json"), policy(public).to_string()).unwrap();
    run(&site, "bucket set logs --tags team=web,tier=gold --policy policy.json --retention none", 0);
    let shown = json("bucket show logs");
    assert_eq!(shown["tags"], json!({"team": "web", "tier": "gold"}));
    assert!(
        shown["versioning"] == "Enabled" && shown["object_lock"].is_null() && shown["policy"].is_object(),
        "{shown}"
    );
    run(&site, "bucket set logs --policy none --versioning off", 0);
    assert_contains(&run(&site, "bucket show logs", 0), &["Suspended", "policy           none"]);

    run(&site, "bucket quota logs --size 1KiB --objects 5", 0);
    assert_eq!(json("bucket quota logs --objects none"), json!({"bytes": 1024, "objects": null, "declared_in": null}));
    assert_eq!(json("bucket show logs")["quota"]["bytes"], 1024);
    assert_contains(&run(&site, "bucket show logs", 0), &["quota            size 1", "objects unlimited"]);
    run(&site, "bucket remove logs", 0);
    run(&site, "bucket show logs", 64);

    run(&site, "bucket add records --object-lock", 0);
    run(&site, "bucket set records --retention governance:30d", 0);
    assert_eq!(json("bucket show records")["retention"], "governance:30d");
    put(&site.s3, "photos", "cat.jpg").await;
    run(&site, "bucket remove photos", 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_and_rules_are_changed_without_editing_files() {
    let pair = Pair::start().await;
    let fra = |line: &str, code| pair.run("fra", line, code);
    fra("peer allow ams drills give-users", 0);
    fra("peer deny ams new-buckets,give-users", 0);
    fra("peer deny ams take-users", 0);
    let peers = fra("peer list", 0);
    assert!(peers.contains("may run drills") && !peers.contains("may create") && !peers.contains("secret"), "{peers}");
    assert_contains(&fra("peer set ams --address nowhere", 64), &["HOST:PORT"]);

    fra("bucket add photos", 0);
    assert_contains(&fra("key add --bucket photos", 0), &["ams has not agreed to share accounts"]);
    assert_contains(&fra("replicate photos --to ams --dry-run", 0), &["kind: ReplicationRule"]);
    assert_contains(&fra("rule list", 0), &["NONE"]);
    fra("rule add photos --to ams", 0);
    fra("rule set photos --rpo 5m --bandwidth-limit 10Mi", 0);
    fra("rule set photos --bandwidth-limit=", 0);
    let before = pair.manifests();
    assert_contains(&fra("rule set photos --rpo soon", 64), &["recoveryPointObjective"]);
    assert_eq!(pair.manifests(), before);
    let rule = fra("rule show photos", 0);
    assert!(rule.contains("managed by isthmus") && rule.contains("5m") && !rule.contains("10Mi"), "{rule}");

    assert_contains(&fra("rule suspend photos", 0), &["isthmus rule resume photos"]);
    put(&pair.fra.s3, "photos", "cat.jpg").await;
    fra("rule resume photos", 0);
    until_has(&pair.ams.s3, "photos", "cat.jpg", true).await;
    until("the rule is verified", async || pair.output("fra", "rule verify photos").starts_with("EQUAL")).await;
    assert_contains(&fra("rule list", 0), &["photos-to-ams", "to ams"]);
    assert_contains(&fra("replicate photos --with ams", 64), &["--with fra"]);
    assert_contains(&fra("peer list", 0), &["CONSENT"]);
    fra("rule remove photos", 0);
    assert!(!fra("peer list", 0).contains("CONSENT"));
    pair.run("ams", "replicate photos --with fra", 64);
    assert!(!pair.path("fra", "rules/photos-to-ams.yaml").exists());

    harness::rewrite(&pair.path("fra", "rules/peer-ams.yaml"), "# what ams may write here", "");
    assert_contains(&fra("peer deny ams drills", 64), &["managed by hand"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_is_revoked_and_the_others_stay() {
    let pair = Pair::start().await;
    let ams = |line: &str, code| pair.run("ams", line, code);
    let replicate = |bucket: &str| {
        pair.run("fra", &format!("bucket add {bucket}"), 0);
        pair.run("fra", &format!("replicate {bucket} --to ams"), 0);
    };
    let file = pair.path("ams", "rules/peer-fra.yaml");
    let original = fs::read_to_string(&file).unwrap();
    replicate("logs");
    let with_logs = fs::read_to_string(&file).unwrap();
    replicate("photos");

    ams("peer revoke fra photos", 0);
    assert_eq!(fs::read_to_string(&file).unwrap(), with_logs);
    assert_contains(&ams("peer list", 0), &["may write logs (deletes);"]);
    assert_contains(&ams("peer revoke fra photos", 64), &["has no grant"]);
    pair.run("fra", "replicate photos --to ams", 64);

    harness::rewrite(&file, "- {bucket: logs}", "- {bucket: logs}\n      - bucket: lo*\n        prefix: eu/");
    until("the pattern is active", async || ams("peer list", 0).contains("lo*")).await;
    assert_contains(&ams("peer revoke fra logs", 64), &["the grant for lo*"]);
    ams("peer revoke fra lo*", 0);
    ams("peer revoke fra logs", 0);
    assert_eq!(fs::read_to_string(&file).unwrap(), original);
}
