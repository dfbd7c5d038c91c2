//! Finds out who deleted something, and watches requests, across sites, processes and nodes.
use crate::harness;
use crate::harness::following::Following;
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::harness::{Layout, Site};
use aws_sdk_s3::types::{Delete, ObjectIdentifier};
use futures::future::join_all;
use serde_json::{Value as Json, json};
use storage_core::clock::{Clock, SystemClock};

/// Creates the user ann, and returns her access key and her client at `site`.
async fn ann(site: &Site) -> (String, aws_sdk_s3::Client) {
    let said = site.run("user add ann --policy readwrite -o json", 0).await;
    let field =
        |name: &str| said.split(&format!("\"{name}\":\"")).nth(1).and_then(|it| it.split('"').next()).expect(&said);
    (field("access_key").into(), site.client(field("access_key"), field("secret_key")))
}

/// Returns the site, the effect and the author of each listed delete.
async fn deletes(site: &Site, subject: &str) -> Json {
    let said = site.run(&format!("object who-deleted {subject} -o json"), 0).await;
    let history: Json = serde_json::from_str(&said).expect(&said);
    let row = |it: &Json| json!([it["site"], it["effect"], it["by"].get("user").unwrap_or(&it["by"]["kind"])]);
    history["deletes"].as_array().unwrap().iter().map(row).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_site_names_the_author_of_a_delete_or_says_why_it_cannot() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::SeparateRoles]).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"recoveryWindow": "30d"}));
    ams.share(&["fra"], json!({"recoveryWindow": "30d"}));
    join_all([fra, ams].map(Site::until_in_sync)).await;
    let (access_key, ann) = ann(ams).await;
    for bucket in ["photos", "scratch"] {
        ann.create_bucket().bucket(bucket).send().await.unwrap();
        fra.until_bucket(bucket, true).await;
    }
    fra.until_succeeds("object list photos --at 0s").await;
    let version = fra.put("photos", "2027/dog").await.unwrap();
    fra.put("photos", "2027/cat").await;
    ams.until_has("photos", "2027/cat").await;

    ann.delete_object().bucket("photos").key("2027/cat").send().await.unwrap();
    let dog = ObjectIdentifier::builder().key("2027/dog").version_id(&version).build().unwrap();
    let delete = Delete::builder().objects(dog).build().unwrap();
    ann.delete_objects().bucket("photos").delete(delete).send().await.unwrap();
    ann.delete_bucket().bucket("scratch").send().await.unwrap();
    fra.until_bucket("scratch", false).await;
    // A kill could lose the records of the last moment.
    assert!(ams.stop().await.success());
    ams.start().await;
    join_all([fra, ams].map(Site::until_in_sync)).await;

    for site in [fra, ams] {
        let said = site.run("object who-deleted photos/2027/cat", 0).await;
        assert_contains(
            &said,
            &["FOUND  photos/2027/cat was deleted by ann from 127.0.0.1 at site ams on", &access_key],
        );
        let of_version = deletes(site, &format!("photos/2027/dog --version-id {version}")).await;
        assert_eq!(of_version, json!([["ams", "version_deleted", "ann"]]));
        assert_contains(&site.run("object who-deleted photos/2027", 0).await, &["2 recorded deletes in photos/2027/"]);
        assert_contains(&site.run("bucket who-deleted scratch", 0).await, &["the bucket scratch was deleted by ann"]);
        assert_contains(&site.run("object who-deleted photos/typo", 2).await, &["UNKNOWN  no delete of photos/typo"]);
    }

    // Commands delete in the background, and the log also has who ran them.
    let then = jiff::Timestamp::from_millisecond(SystemClock.now_millis().cast_signed()).unwrap();
    fra.run("object list photos", 0).await;
    for key in ["unwanted", "private"] {
        fra.put("photos", key).await;
        ams.until_has("photos", key).await;
    }
    fra.run("object erase photos/private --yes", 0).await;
    let erased = deletes(ams, "photos/private").await;
    assert_eq!(
        (&erased[0][2], erased.as_array().unwrap().last()),
        (&json!("erase"), Some(&json!(["fra", "erase_started", "socket"])))
    );
    fra.run(&format!("bucket restore photos --to {then} --force --yes"), 0).await;
    let restored = json!([["fra", "marker_added", "restore"], ["fra", "restore_started", "socket"]]);
    assert_eq!(deletes(ams, "photos/unwanted").await, restored);

    // The delete marker still says where and when.
    ams.kill().await;
    let alone = fra.run("object who-deleted photos/2027/cat", 2).await;
    assert_contains(
        &alone,
        &["was deleted at site ams on", "no record says by whom", "deletes at ams were not searched"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_gets_no_accounts_learns_no_user() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"accounts": "Disabled"}));
    ams.share(&["fra"], json!({"accounts": "Disabled"}));
    let (_, ann) = ann(ams).await;
    ams.create_bucket("photos").await;
    ams.put("photos", "cat").await;
    fra.until_has("photos", "cat").await;
    ann.delete_object().bucket("photos").key("cat").send().await.unwrap();

    let said = fra.until_exits("object who-deleted photos/cat", 2, "was deleted at site ams").await;
    assert!(said.contains("run the command there") && !said.contains("ann"), "{said}");
    assert_eq!(deletes(ams, "photos/cat").await, json!([["ams", "marker_added", "ann"]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_versioning_a_delete_of_nothing_does_not_hide_the_real_one() {
    let sites = Sites::start(1).await;
    let [fra] = sites.first();
    let (_, ann) = ann(fra).await;
    fra.s3.create_bucket().bucket("logs").send().await.unwrap();
    fra.put("logs", "b").await;
    for client in [&ann, &fra.s3] {
        client.delete_object().bucket("logs").key("b").send().await.unwrap();
    }

    assert!(fra.stop().await.success());
    fra.start().await;
    assert_eq!(deletes(fra, "logs/b").await, json!([["fra", "version_deleted", "ann"]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn on_several_nodes_the_trace_and_the_delete_log_follow_the_primary() {
    let sites = Sites::start_as(&[Layout::FourNodes]).await;
    let [fra] = sites.first();
    fra.create_bucket("photos").await;
    let mut command = harness::async_command();
    command.args(["bucket", "trace", "photos", "--site", fra.endpoint.as_str()]);
    command.env("ISTHMUS_ACCESS_KEY", &fra.access_key).env("ISTHMUS_SECRET_KEY", &fra.secret_key);
    let mut watcher = Following::start(command);

    // The endpoint is that of one node, which forwards in at least one of these terms.
    for node in ["node2", "node3"] {
        fra.until_succeeds(&format!("storage move-primary {node}")).await;
        watcher
            .until_probed(&format!("probe-{node}"), async || _ = fra.has("photos", &format!("probe-{node}")).await)
            .await;
        fra.put("photos", node).await;
        fra.s3.delete_object().bucket("photos").key(node).send().await.unwrap();
        assert_contains(&watcher.until("DeleteObject").await, &["PutObject", "127.0.0.1"]);
    }
    fra.until_exits("object who-deleted photos", 0, "2 recorded deletes").await;
}
