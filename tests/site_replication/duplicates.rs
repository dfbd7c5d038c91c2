//! Tests a copy of a site's directory that is started while the site runs.
use crate::failover::traffic::until_health;
use crate::harness::Site;
use crate::harness::mesh::{ACCESS_KEY, SECRET_KEY, Sites};
use crate::harness::pair::assert_contains;
use crate::harness::{Process, free_ports, local, rewrite};

const BUCKET: &str = "orders";

/// Copies a stopped site, and gives the copy other ports.
fn copy_of(site: &Site) -> Site {
    let dir = site.dir.with_file_name("copy");
    assert!(std::process::Command::new("cp").arg("-a").arg(&site.dir).arg(&dir).status().unwrap().success());
    let ports: [u16; 3] = free_ports();
    for (old, new) in [site.s3_port, site.peer_port, site.admin_port].into_iter().zip(ports) {
        rewrite(&dir.join("site.yaml"), &local(old).to_string(), &local(new).to_string());
    }
    let process = Process::new(&dir, &["serve", "--config", "site.yaml"]).with_short_polls();
    Site::new(site.name, vec![process], ports, [ACCESS_KEY, SECRET_KEY])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_started_copy_is_reported_and_changes_nothing_at_the_peer() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], serde_json::json!({"recoveryWindow": "30d"}));
    ams.share(&["fra"], serde_json::json!({"recoveryWindow": "30d"}));
    fra.create_bucket(BUCKET).await;
    fra.put(BUCKET, "backed-up").await;
    ams.until_has(BUCKET, "backed-up").await;
    fra.stop().await;
    let copy = copy_of(fra);
    fra.start().await;
    fra.put(BUCKET, "after-the-backup").await;
    ams.until_has(BUCKET, "after-the-backup").await;

    copy.start().await;
    ams.until_exits("status", 1, "two processes connect with the identity of site fra").await;
    fra.until_exits("status", 1, "a second process connects to ams with the identity of this site").await;
    let status = copy.until_exits("status", 1, "this process is a second instance").await;
    assert!(!status.contains("take-over"), "{status}");
    for check in ["read", "write"] {
        until_health(&copy, check, "CatchingUp").await;
    }
    assert_contains(&copy.run_failing("failover take-over ams --force").await, &["a second instance"]);
    copy.put(BUCKET, "trial").await;
    copy.s3.delete_object().bucket(BUCKET).key("backed-up").send().await.unwrap();
    fra.put(BUCKET, "meanwhile").await;
    ams.until_has(BUCKET, "meanwhile").await;
    fra.restart().await;
    fra.put(BUCKET, "after-a-restart").await;
    ams.until_has(BUCKET, "after-a-restart").await;
    assert_contains(&copy.run_failing("failover force --lost ams").await, &["a second instance"]);
    copy.stop().await;

    fra.put(BUCKET, "later").await;
    ams.until_has(BUCKET, "later").await;
    for site in [fra, ams] {
        assert!(site.has(BUCKET, "backed-up").await && !site.has(BUCKET, "trial").await);
        site.until_succeeds("status").await;
    }
}
