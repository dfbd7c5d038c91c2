//! The web console in a real browser. The scripts beside this file start their own sites, and drive Chromium with Playwright.
//!
//! These tests are a binary of their own, so that the browsers do not slow down the tests that measure time.
use std::path::Path;
use std::process::Command;

const PACKAGES: &str = "target/console/node_modules";

fn run(script: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let chromium = std::env::split_paths(&path).map(|dir| dir.join("chromium")).find(|file| file.is_file());
    let chromium = chromium.expect("chromium is on the PATH");
    assert!(root.join(PACKAGES).is_dir(), "{PACKAGES} is missing; run `just tools`");
    let mut node = Command::new("node");
    node.arg(root.join("tests/console").join(script)).env("CHROMIUM", chromium).env("PACKAGES", root.join(PACKAGES));
    let output = node.env("ISTHMUS", env!("CARGO_BIN_EXE_isthmus")).output().expect("run node");
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs Chromium"]
fn an_administrator_sets_up_replication_and_resolves_its_problems() {
    run("replication.mjs");
}

#[test]
#[ignore = "needs Chromium"]
fn objects_and_accounts_are_managed_within_each_users_policies() {
    run("objects.mjs");
}

#[test]
#[ignore = "needs Chromium"]
fn a_team_member_uploads_downloads_and_deletes_folders() {
    run("files.mjs");
}

#[test]
#[ignore = "needs Chromium"]
fn logins_follow_their_settings_and_other_origins_change_nothing() {
    run("login.mjs");
}

#[test]
#[ignore = "needs Chromium"]
fn whole_sites_grants_and_events_are_set_up_without_json() {
    run("sites.mjs");
}

#[test]
#[ignore = "needs Chromium"]
fn the_overview_shows_space_traffic_and_errors() {
    run("overview.mjs");
}

#[test]
#[ignore = "needs Chromium"]
fn an_operator_is_led_through_an_outage_and_its_late_writes() {
    run("outage.mjs");
}
