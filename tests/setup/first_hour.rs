//! Tests TLS from the first start, the printed login, backups and the short status, with the commands that a user types.
use super::{Site, said, until};
use crate::harness::pair::{assert_contains, last_command};
use crate::harness::{self, ISTHMUS, isthmus};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(super) async fn start(root: &Path, name: &str, options: &str) -> Site {
    fs::create_dir_all(root.join(name)).unwrap();
    let line = format!("site --name {name} --listen 127.0.0.1:0 {options}");
    Site::serve(&root.join(name), &Vec::from_iter(line.split_whitespace())).await
}

/// Joins `fra` and `ams` as the README does, and waits until both have the object `photos/cat`.
pub(super) async fn join(root: &Path) {
    let invitation = said(root, "peer invite ams --all -s fra", 0);
    said(root, last_command(&invitation), 0);
    fs::write(root.join("cat"), "meow").unwrap();
    said(root, "bucket add photos -s fra", 0);
    said(root, "object upload cat photos/cat -s fra", 0);
    for site in ["ams", "fra"] {
        until_prints(root, &format!("object list photos -s {site}"), "cat").await;
    }
}

async fn until_prints(root: &Path, line: &str, part: &str) {
    let words = Vec::from_iter(line.split(' '));
    until(line, async || String::from_utf8_lossy(&isthmus(root, &words).stdout).contains(part)).await;
}

/// Runs a command with the keys of a site's first user.
async fn as_client(root: &Path, site: &Site, line: &str) -> (i32, String) {
    harness::isthmus_with_keys(root, &site.access(), &Vec::from_iter(line.split(' '))).await
}

#[tokio::test]
async fn one_bundle_serves_both_sites_until_one_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (fra, plain) = tokio::join!(start(root, "fra", "--tls"), start(root, "ams", ""));
    plain.kill().await;
    let ams = start(root, "ams", "--tls").await;
    join(root).await;

    // The command leaves out a peer that has never answered in time.
    until_prints(root, "endpoints -s fra", &ams.endpoint).await;
    let bundle = said(root, "endpoints --ca -s fra", 0);
    fs::write(root.join("bundle"), &bundle).unwrap();
    for (site, ca, code) in [(&fra, "bundle", 0), (&ams, "bundle", 0), (&ams, "fra/site/s3-tls/ca.crt", 2)] {
        let (found, text) = as_client(root, site, &format!("endpoints -s {} --endpoint-ca {ca}", site.endpoint)).await;
        assert!(found == code && !text.contains(&site.secret_key), "{text}");
    }
    let login = said(root, "endpoints -s fra", 0);
    assert_contains(&login, &[&fra.endpoint, &ams.endpoint, &fra.secret_key, "mkdir -p ~/.mc/certs/CAs"]);
    for command in ["status", "object list photos"] {
        let line = format!("{command} -s {}", fra.endpoint.replace("https", "http"));
        assert_contains(&as_client(root, &fra, &line).await.1, &["write https:// instead"]);
    }
    until_prints(root, "failover plan ams -s fra", "ams has another CA").await;
    let (own, moved) = (root.join("fra/site/s3-tls/ca.crt"), root.join("moved"));
    fs::rename(&own, &moved).unwrap();
    until_prints(root, "failover plan fra -s ams", "GAP  CA file ca.crt is missing at fra").await;
    fs::rename(&moved, &own).unwrap();

    ams.kill().await;
    fra.restart().await;
    assert_eq!(said(root, "endpoints --ca -s fra", 0), bundle);
    said(root, "peer remove ams -s fra", 1);
    let own = fs::read_to_string(own).unwrap();
    until("the bundle forgets ams", async || said(root, "endpoints --ca -s fra", 0) == own).await;
}

#[tokio::test]
async fn a_destroyed_site_comes_back_from_a_backup_that_was_taken_while_it_ran() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (fra, _ams) = tokio::join!(start(root, "fra", "--tls --encryption"), start(root, "ams", ""));
    join(root).await;
    said(root, "backup saved -s fra", 0);
    assert_contains(&said(root, "backup saved -s fra", 64), &["exists"]);
    assert_contains(&said(root, "backup fra/site/rules/saved -s fra", 64), &["that the site reads"]);
    assert_eq!(fs::metadata(root.join("saved")).unwrap().permissions().mode() & 0o077, 0);
    let master_key = fs::read(root.join("fra/site/encryption-keys")).unwrap();

    fra.kill().await;
    fs::remove_dir_all(root.join("fra/site")).unwrap();
    fs::rename(root.join("saved"), root.join("fra/site")).unwrap();
    assert_contains(&said(root, "serve fra/site", 64), &["mount its disks", "--new-store"]);
    let restored = start(root, "fra", "--new-store").await;
    assert_eq!((&restored.endpoint, &restored.secret_key), (&fra.endpoint, &fra.secret_key));
    until_prints(root, "object list photos -s fra", "cat").await;
    said(root, "object download photos/cat again -s fra", 0);
    assert_eq!(fs::read_to_string(root.join("again")).unwrap(), "meow");

    restored.kill().await;
    harness::rewrite(&root.join("fra/site/site.yaml"), ": encryption-keys", ": ../keys");
    assert_contains(&said(root, "backup second -s fra/site", 64), &["cannot read"]);
    fs::rename(root.join("fra/site/encryption-keys"), root.join("fra/keys")).unwrap();
    assert_contains(&said(root, "backup second -s fra/site", 0), &["Also copy"]);
    let outside = root.join(format!("second/outside{}/fra/keys", root.canonicalize().unwrap().display()));
    assert_eq!(fs::read(outside).unwrap(), master_key);
}

#[tokio::test]
async fn a_shared_link_has_the_advertised_address() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    start(root, "fra", "--address localhost --bucket photos").await.kill().await;
    harness::rewrite(&root.join("fra/site/site.yaml"), "s3_listen: \"127.0.0.1", "s3_listen: \"0.0.0.0");
    let _site = harness::spawn(&root.join("fra"), &["serve", "site"]);
    until_prints(root, "status -s fra", "HEALTHY").await;
    said(root, "object upload fra/site/site.yaml photos/cat -s fra", 0);
    assert_contains(&said(root, "object share photos/cat -s fra", 0), &["http://localhost:"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_status_is_short_only_on_a_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (fra, ams) = tokio::join!(start(root, "fra", ""), start(root, "ams", ""));
    join(root).await;
    let on_terminal = |options: &str| {
        let mut script = std::process::Command::new("script");
        script.args(["-qc", &format!("'{ISTHMUS}' status -s ./fra {options}"), "/dev/null"]).current_dir(root);
        harness::text(&script.output().expect("run script, from util-linux"))
    };
    let parts =
        ["HEALTHY", "the loss of 2 drives", "ams: 1 bucket, current", "30 days back", &fra.endpoint, "console http"];
    crate::wait::eventually(async || {
        let text = on_terminal("");
        anyhow::ensure!(text.lines().count() <= 10 && parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(())
    })
    .await;
    assert_contains(&on_terminal("--details"), &["RELEASE"]);
    assert_contains(&harness::text(&isthmus(root, &["status", "-s", "fra"])), &["RELEASE"]);
    ams.kill().await;
    fra.until_degraded("ams").await;
    assert_contains(&on_terminal("--details"), &["DEGRADED", "RELEASE"]);
    assert!(!on_terminal("").contains("RELEASE"));
}
