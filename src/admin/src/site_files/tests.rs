//! Tests how edits, deletions and conflicts travel between the directories of two nodes and the active files.
use super::active::ActiveFiles;
use super::copies::{Copies, record_in};
use isthmus_journal::stored::StoredJournal;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_drive::open_slots;
use storage_model::version::Origin;
use storage_object::Objects;

const RULE: &str = "rules/photos.yaml";

struct Site {
    dir: tempfile::TempDir,
    active: ActiveFiles,
}

fn copies(dir: PathBuf) -> Copies {
    Copies::new(dir.file_name().unwrap().to_string_lossy().into(), dir.join("rules"), dir.join("refs"), dir)
}

fn write(path: PathBuf, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

impl Site {
    /// Shares the files of the node `a`, and copies them to `b`.
    async fn new() -> Site {
        let dir = tempfile::tempdir().unwrap();
        for name in ["rules/site.yaml", RULE, "refs/secrets/own-tls/tls.key"] {
            write(dir.path().join("a").join(name), "1");
        }
        let opened = open_slots(&[dir.path().join("drive")], None, false).unwrap();
        let store = Arc::new(Objects::new(opened.drives(), opened.parity, Arc::new(SystemClock), Origin::new("fra")));
        let stored = StoredJournal { store, owner: "a".into(), path: dir.path().join("journal") };
        assert!(stored.take_over().await.unwrap().is_none());
        let journal = Arc::new(stored.adopt().await.unwrap());
        ActiveFiles::seed(&journal, &copies(dir.path().join("a")).seed().unwrap()).await.unwrap();
        let site = Site { active: ActiveFiles::open(dir.path().join("active"), journal).await.unwrap(), dir };
        assert_eq!(site.sync(&["a", "b"]).await, "");
        site
    }

    fn rule(&self, node: &str) -> PathBuf {
        self.dir.path().join(node).join(RULE)
    }

    /// Restarts each node in turn, and returns their problems.
    async fn sync(&self, nodes: &[&str]) -> String {
        let mut problems = String::new();
        for node in nodes {
            let mut copies = copies(self.dir.path().join(node));
            copies.read().unwrap();
            problems += &loop {
                match copies.compare(&self.active.newer_than("").await.unwrap().1) {
                    Ok(outcome) if outcome.changes.is_empty() => break outcome.problem.unwrap_or_default(),
                    Ok(outcome) => self.active.save(outcome.changes).await.unwrap(),
                    Err(error) => break error.to_string(),
                }
            };
        }
        problems
    }

    /// Returns the active version of the rule, and those of `a` and `b`.
    fn versions(&self) -> String {
        ["active", "a", "b"].map(|node| fs::read_to_string(self.rule(node)).unwrap_or("-".into())).concat()
    }
}

#[tokio::test]
async fn changes_by_any_node_or_command_reach_all() {
    let site = Site::new().await;
    write(site.rule("b"), "2");
    assert_eq!(site.sync(&["a", "b", "a"]).await + &site.versions(), "222");
    write(site.rule("active"), "3");
    site.active.save(Vec::new()).await.unwrap();
    assert_eq!(site.sync(&["a", "b"]).await + &site.versions(), "333");
    fs::remove_file(site.rule("a")).unwrap();
    assert_eq!(site.sync(&["a", "b"]).await + &site.versions(), "---");
    write(site.rule("replacement"), "1");
    assert!(site.sync(&["replacement", "replacement"]).await.contains(RULE));
    assert_eq!(site.versions(), "---", "an old backup brings nothing back");
}

#[tokio::test]
async fn concurrent_edits_are_reported_until_one_is_discarded_or_repeated() {
    for (resolution, expected) in [(None, "222"), (Some("4"), "444")] {
        let site = Site::new().await;
        write(site.rule("a"), "2");
        write(site.rule("b"), "3");
        site.sync(&["a", "b"]).await;
        assert!(site.sync(&["a", "b"]).await.contains(RULE));
        assert_eq!(site.versions(), "223");
        fs::remove_file(site.rule("b")).unwrap();
        resolution.into_iter().for_each(|text| write(site.rule("b"), text));
        assert_eq!(site.sync(&["b", "a"]).await + &site.versions(), expected);
    }
}

#[tokio::test]
async fn a_missing_directory_or_an_unreadable_file_deletes_nothing() {
    let site = Site::new().await;
    fs::remove_file(site.rule("b")).unwrap();
    std::os::unix::fs::symlink("unmounted", site.rule("b")).unwrap();
    assert!(site.sync(&["b"]).await.contains("cannot read"));
    fs::remove_dir_all(site.dir.path().join("b/rules")).unwrap();
    assert!(site.sync(&["b", "a"]).await.contains("missing or empty"));
    assert_eq!(site.versions(), "11-");
    fs::remove_file(record_in(&site.dir.path().join("b"))).unwrap();
    assert_eq!(site.sync(&["b"]).await + &site.versions(), "111");
    fs::remove_dir_all(&site.active.dir).unwrap();
    write(site.rule("b").with_file_name("new.yaml"), "1");
    assert_eq!(site.sync(&["b", "a"]).await + &site.versions(), "111");
    assert!(site.dir.path().join("a/refs/secrets/own-tls/tls.key").exists());
}

#[tokio::test]
async fn a_checkout_that_is_behind_is_reported_and_left_to_git() {
    let site = Site::new().await;
    for node in ["a", "b"] {
        // With an unreadable index, every file counts as tracked.
        write(site.dir.path().join(node).join(".git/index"), "");
    }
    write(site.rule("a"), "2");
    assert!(site.sync(&["a", "b"]).await.contains(RULE));
    assert_eq!(site.versions(), "221");
    assert!(
        fs::read_to_string(site.active.dir.join("rules/.managed-on-a")).unwrap().contains(r#""photos.yaml":"Git""#)
    );
    write(site.rule("b"), "2");
    assert_eq!(site.sync(&["b", "a"]).await + &site.versions(), "222");
}
