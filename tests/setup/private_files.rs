//! File permissions of a real site that is started with the usual umask.
use super::{files, harness, isthmus};
use crate::harness::Process;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Runs `isthmus serve fra` with umask 022 until it listens. Returns the process and its log.
async fn start(dir: &Path) -> (Process, String) {
    let script = "umask 022; exec \"$0\" site fra --listen 127.0.0.1:0";
    let site = Process::new(dir, &["-c", script, harness::ISTHMUS]).with_program("sh");
    site.clear_log();
    site.spawn();
    site.until_announced().await;
    let log = site.log();
    (site, log)
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

/// Gives a tree these modes, as an earlier release or a kubelet would have.
fn set_modes(path: &Path, directory_mode: u32, file_mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(if path.is_dir() { directory_mode } else { file_mode })).unwrap();
    for entry in fs::read_dir(path).into_iter().flatten() {
        set_modes(&entry.unwrap().path(), directory_mode, file_mode);
    }
}

/// The files below `site` that a class of users can read. `shift` is 3 for the group and 0 for others.
fn readable(site: &Path, shift: u32) -> Vec<PathBuf> {
    let has = |path: &Path, bit: u32| mode(path) & (bit << shift) != 0;
    let is_reachable =
        |file: &Path| file.ancestors().skip(1).take_while(|dir| dir.starts_with(site)).all(|dir| has(dir, 1));
    let found = files(site).into_iter().filter(|file| has(file, 4) && is_reachable(file));
    found.map(|file| file.strip_prefix(site).unwrap().to_owned()).collect()
}

fn is_data(file: &Path) -> bool {
    ["drives", "audit", "journal", "admin.sock", "invitations"]
        .iter()
        .any(|name| file.to_string_lossy().starts_with(name))
}

#[tokio::test]
async fn files_are_private_and_those_of_an_earlier_release_are_restricted() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, site) = (dir.path(), dir.path().join("fra"));
    let (child, log) = start(dir).await;
    assert!(isthmus(dir, &["user", "add", "ann"]).status.success());
    assert!(isthmus(dir, &["peer", "invite", "ams"]).status.success());
    drop(child);
    assert_eq!(mode(&site), 0o700);
    for file in files(&site) {
        assert_eq!((mode(&file) | mode(file.parent().unwrap())) & 0o077, 0, "{}", file.display());
    }
    assert!(!log.contains("other users") && !log.contains("secret file"), "{log}");

    harness::rewrite(&site.join("site.yaml"), "store:\n", "ports_file: ports\nstore:\n  audit_dir: audit\n");
    fs::create_dir(site.join("audit")).unwrap();
    fs::write(site.join("audit/audit-20200101T000000.jsonl"), "{}\n").unwrap();
    set_modes(dir, 0o755, 0o644);
    let (child, log) = start(dir).await;
    drop(child);
    for shift in [0, 3] {
        let readable = readable(&site, shift);
        assert!(!readable.iter().any(|file| is_data(file)), "{readable:?}");
    }
    assert_eq!(mode(&site.join("ports")), 0o644, "other programs read it");
    assert_eq!(mode(&site.join("secret-key")), 0o644, "an administrator's file is reported, not changed");
    let is_open = dir.canonicalize().unwrap().ancestors().all(|dir| mode(dir) & 1 != 0);
    assert_eq!(log.lines().any(|line| line.contains("secret file") && line.contains("secret-key")), is_open, "{log}");

    // A volume with fsGroup. If its root lost the group's bits, the kubelet would change every file at each start.
    set_modes(&site, 0o2775, 0o664);
    let (child, _) = start(dir).await;
    drop(child);
    assert_eq!(mode(&site.join("drives/0")), 0o2770);
    assert!(!readable(&site, 0).iter().any(|file| is_data(file)), "{:?}", readable(&site, 0));
    let of_group = readable(&site, 3);
    let newest_audit_file = files(&site.join("audit")).into_iter().find(|file| mode(file) == 0o640);
    assert!(newest_audit_file.is_some() && of_group.contains(&"journal.sqlite".into()), "{of_group:?}");
}
