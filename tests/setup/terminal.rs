//! Tests what an operator reads and pastes, with two sites in the README's directories.
use super::{Site, said, until};
use crate::cli::screen::{COLUMNS, Screen};
use crate::harness::pair::{assert_contains, last_command};
use crate::harness::{self, isthmus};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

/// Far below the 20 s to 5 minutes for which these commands wait for a peer that may still catch up.
const PROMPT: Duration = Duration::from_secs(15);

async fn start(root: &Path, name: &str) -> Site {
    fs::create_dir_all(root.join(name)).unwrap();
    Site::serve(&root.join(name), &["site", "--name", name, "--listen", "127.0.0.1:0"]).await
}

/// Joins two sites by pasting the printed command, and waits until both have `photos/cat` and `scratch/cat`.
async fn two_sites(root: &Path) -> (Site, Site) {
    let sites = tokio::join!(start(root, "fra"), start(root, "ams"));
    let invitation = said(root, "peer invite ams --all --site fra", 0);
    said(root, last_command(&invitation), 0);
    fs::write(root.join("cat"), "meow").unwrap();
    for bucket in ["photos", "scratch"] {
        said(root, &format!("bucket add {bucket} --site fra"), 0);
        until_prints(root, &format!("bucket restore {bucket} --site fra"), "can be restored").await;
        said(root, &format!("object upload cat {bucket}/cat --site fra"), 0);
        until_prints(root, &format!("object list {bucket} --site ams"), "cat").await;
    }
    sites
}

fn output(root: &Path, line: &str) -> String {
    harness::text(&isthmus(root, &Vec::from_iter(line.split(' '))))
}

async fn until_prints(root: &Path, line: &str, part: &str) {
    until(&format!("{line} prints {part}"), async || output(root, line).contains(part)).await;
}

#[track_caller]
fn promptly(root: &Path, line: &str, code: i32) -> String {
    let began = Instant::now();
    let text = said(root, line, code);
    assert!(began.elapsed() < PROMPT, "{line} took {:?}: {text}", began.elapsed());
    text
}

/// Returns the command that begins with `words` in an output, without the program's name.
#[track_caller]
fn suggested<'a>(text: &'a str, words: &str) -> &'a str {
    let start = text.find(&format!("isthmus {words}")).unwrap_or_else(|| panic!("no {words} in {text}"));
    text[start..].trim_start_matches("isthmus ").split(['\n', ';', '`']).next().unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_peer_is_named_once_with_the_next_step() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (_fra, ams) = two_sites(root).await;
    assert_contains(&said(root, "rule verify site:photos:fra --site ams", 0), &["clients read the same objects"]);

    ams.kill().await;
    said(root, "bucket add later --site fra", 0);
    until_prints(root, "status -o json --site fra", "BucketsPending").await;
    let screen = Screen::of(root, "xterm", "status --site fra");
    let text = screen.text();
    assert_eq!(screen.exit_code, Some(1));
    assert_eq!(text.lines().next(), Some("DEGRADED  site fra: ams is unreachable"), "{text}");
    assert!(text.matches("unreachable").count() == 1 && text.lines().count() <= 14, "{text}");
    // The terminal would continue a line that is too long in its first column.
    let is_aligned = |row: &str| row.is_empty() || row.contains("  ");
    assert!(text.lines().all(is_aligned), "{text}");
    assert_eq!(suggested(&text, "peer explain"), "peer explain ams --site fra");
    for line in ["peer explain ams", "peer list", "rule lag", "status --all"] {
        assert_contains(&output(root, &format!("{line} --site fra")), &["unreachable"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_deleted_bucket_is_named_with_the_way_back() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (fra, _ams) = two_sites(root).await;
    fra.purge("scratch").await;
    fra.s3.delete_bucket().bucket("scratch").send().await.unwrap();
    until_prints(root, "status --site fra", "bucket scratch was deleted").await;

    let text = Screen::of(root, "xterm", "status --site fra").text();
    assert!(text.contains("DELETED  bucket scratch") && !text.contains("CONSUMERS"), "{text}");
    let full = output(root, "status --site fra");
    assert_contains(&said(root, suggested(&full, "bucket restore scratch"), 0), &["HISTORY"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn no_command_waits_for_a_suspended_rule_and_each_prints_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let _sites = two_sites(root).await;
    said(root, "failover allow --site ams", 0);
    let good = jiff::Timestamp::now();
    said(root, "rule suspend photos --site fra", 0);
    said(root, "object remove photos/cat --site fra", 0);

    let screen = Screen::of(root, "xterm", "failover switch ams --timeout 10m --site fra");
    assert!(screen.exit_code == Some(1) && screen.text().contains("UNDONE"), "{}", screen.text());
    assert!(!screen.erased.is_empty() && screen.erased.iter().all(|row| row.len() <= COLUMNS), "{:?}", screen.erased);
    assert!(!screen.text().contains("switching to"), "{}", screen.text());

    let from_peer = promptly(root, "replicate --all --with fra --site ams", 1);
    assert_contains(&from_peer, &["fra has suspended links", "isthmus status --site fra"]);
    let outputs = [
        promptly(root, "failover switch ams --site ams", 1),
        promptly(root, "replicate --all --with ams --site fra", 1),
        promptly(root, &format!("bucket restore photos --to {good} --yes --site fra"), 1),
        said(root, "status --site fra", 1),
    ];
    for text in &outputs {
        assert_eq!(suggested(text, "rule resume"), "rule resume site:photos:ams --site fra", "{text}");
    }
    said(root, suggested(&outputs[0], "rule resume"), 0);
    until_prints(root, "bucket restore photos --site fra", "RESTORED").await;
    said(root, "failover switch ams --site fra", 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn neither_a_restore_nor_a_switch_waits_for_a_bucket_in_conflict() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let _sites = tokio::join!(start(root, "fra"), start(root, "ams"));
    fs::write(root.join("cat"), "meow").unwrap();
    for site in ["fra", "ams"] {
        said(root, &format!("bucket add photos --site {site}"), 0);
        said(root, &format!("bucket set photos --tags at={site} --site {site}"), 0);
    }
    let invitation = said(root, "peer invite ams --all --site fra", 0);
    said(root, last_command(&invitation), 1);
    until_prints(root, "status --site fra", "in conflict with ams").await;
    until_prints(root, "bucket restore photos --site fra", "can be restored").await;

    said(root, "object upload cat photos/cat --site fra", 0);
    assert_contains(&said(root, "status --site fra", 1), &["NEXT      exclude or remove one of them"]);
    let good = jiff::Timestamp::now();
    said(root, "object remove photos/cat --site fra", 0);
    let waiting = promptly(root, &format!("bucket restore photos --to {good} --yes --site fra"), 1);
    assert_contains(&waiting, &["WAITING", "1 undeleted", "photos is in conflict with ams", "isthmus bucket resolve"]);

    said(root, "failover allow --site ams", 0);
    let undone = promptly(root, "failover switch ams --site fra", 1);
    assert_contains(&undone, &["UNDONE", "see `isthmus status --site ams` at ams", "add --skip photos"]);
    assert_contains(&said(root, "status --site ams", 1), &["in conflict with fra"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn one_command_excludes_a_bucket_which_keeps_its_window_and_delays_no_switch() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (fra, _ams) = two_sites(root).await;
    for site in ["fra", "ams"] {
        said(root, &format!("failover allow --site {site}"), 0);
    }
    said(root, "replicate --all --recovery-window 30d --site fra", 0);
    said(root, "replicate scratch --exclude scratch --site fra", 64);
    let excluded = said(root, "replicate --all --exclude scratch --site fra", 0);
    assert_contains(&excluded, &["excludes scratch", "keeps its recovery window of 30d"]);
    assert_contains(&said(root, "replicate --all --exclude tmp-* --site fra", 0), &["excludes scratch, tmp-*"]);

    // What is permanently deleted afterwards stays at the peer, and can be undone here.
    for site in ["fra", "ams"] {
        until_prints(root, &format!("status --site {site}"), "EXCLUDED  site replication leaves out scratch").await;
    }
    said(root, "object upload cat scratch/local --site fra", 0);
    said(root, "status --site fra", 0);
    let good = jiff::Timestamp::now();
    fra.purge("scratch").await;
    let restored = promptly(root, &format!("bucket restore scratch --to {good} --yes --site fra"), 0);
    assert_contains(&restored, &["RESTORED", "2 undeleted"]);
    let at_peer = said(root, "object list scratch --site ams", 0);
    assert!(at_peer.contains("cat") && !at_peer.contains("local"), "{at_peer}");

    for (from, to) in [("fra", "ams"), ("ams", "fra")] {
        let plan = said(root, &format!("failover plan {to} --site {from}"), 0);
        assert!(plan.contains("EXCLUDED  bucket scratch") && plan.matches("scratch").count() == 1, "{plan}");
        assert_contains(&promptly(root, &format!("failover switch {to} --site {from}"), 0), &["SWITCHED"]);
    }

    said(root, "replicate --all --exclude= --site fra", 0);
    until_prints(root, "object list scratch --site ams", "local").await;
    assert!(!root.join("fra/site/rules").read_dir().unwrap().any(|it| format!("{it:?}").contains("excluded")));

    // With a peer, the option replaces the resource's list, and the window follows that.
    said(root, "failover active-active --site fra", 0);
    let replaced = output(root, "replicate --all --with ams --exclude scratch --no-wait --site fra");
    assert_contains(&replaced, &["WARNING  The recovery window ends for scratch"]);
    said(root, suggested(&replaced, "replicate scratch"), 0);
    until_prints(root, "bucket restore scratch --site fra", "can be restored").await;
}
