//! The demo in directories that have little or nothing to upload, and its progress on a terminal and in a pipe.
use super::screen::{COLUMNS, Screen};
use super::{isthmus, stderr};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// Runs a demo that must succeed, with its output in pipes. Returns its verdict and its standard error.
fn converged(dir: &Path, options: &[&str]) -> (Value, String) {
    let output = isthmus(dir, &[&["demo", "-o", "json"], options].concat());
    let log = stderr(&output);
    assert_eq!(output.status.code(), Some(0), "{log}");
    assert!(!log.contains(['\r', '\x1b']), "a pipe gets plain lines: {log:?}");

    let verdict: Value = serde_json::from_slice(&output.stdout).expect("a JSON verdict");
    assert_eq!(verdict["verdict"], "converged", "{verdict}");
    (verdict, log)
}

/// Checks that the steps are numbered from 1 to `count`, and that each begins a line.
#[track_caller]
fn assert_steps(text: &str, count: usize) {
    let numbers = Vec::from_iter(text.lines().filter_map(|line| Some(line.strip_prefix('[')?.split_once("] ")?.0)));
    assert_eq!(numbers, Vec::from_iter((1..=count).map(|step| format!("{step}/{count}"))), "{text}");
}

#[test]
#[ignore = "slow"]
fn in_an_empty_directory_the_demo_generates_files_and_erases_its_progress() {
    let dir = tempfile::tempdir().expect("create a directory");
    let screen = Screen::of(dir.path(), "xterm", "demo");
    let text = screen.text();
    assert_eq!(screen.exit_code, Some(0), "{text}");
    for part in ["108 generated files", "\nCONVERGED  ", "restored at every site"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_steps(&text, 8);
    assert_eq!(dir.path().read_dir().expect("list the directory").count(), 0);

    for part in [" uploads", "versions read", "lag: "] {
        assert!(screen.erased.iter().any(|row| row.contains(part)), "{part} was not shown: {:#?}", screen.erased);
        assert!(!text.contains(part), "{part} was not erased: {text}");
    }
    assert!(screen.erased.iter().all(|row| row.len() < COLUMNS - 1), "a row was cut: {:#?}", screen.erased);
}

#[test]
#[ignore = "slow"]
fn the_demo_uploads_empty_files() {
    let dir = tempfile::tempdir().expect("create a directory");
    for name in ["a", "b"] {
        fs::write(dir.path().join(name), "").expect("write a file");
    }
    let (verdict, log) = converged(dir.path(), &[]);
    assert!(log.contains("2 input files"), "{log}");
    assert!(verdict["restored_objects"].as_u64() > Some(2), "{verdict}");
    assert_steps(&log, 8);
}

#[test]
#[ignore = "slow"]
fn the_demo_on_nodes_generates_files_if_it_finds_only_directories() {
    let dir = tempfile::tempdir().expect("create a directory");
    for name in ["a/b", "target"] {
        fs::create_dir_all(dir.path().join(name)).expect("create a directory");
    }
    fs::write(dir.path().join("target/skipped"), "build output").expect("write a file");
    let (verdict, log) = converged(dir.path(), &["--nodes", "4"]);
    assert!(log.contains("108 generated files"), "{log}");
    assert!(verdict["versions"].as_u64() >= Some(108) && verdict["lost_versions"] == 0, "{verdict}");
    assert_steps(&log, 6);
}

#[test]
fn the_demo_refuses_a_named_directory_without_files() {
    let dir = tempfile::tempdir().expect("create a directory");
    fs::create_dir_all(dir.path().join("nested/empty")).expect("create a directory");
    for (options, reason) in [
        ("--from nested/empty", "nested/empty contains no files"),
        ("--from nested", "nested contains no files"),
        ("--from . --nodes 4", ". contains no files"),
        ("--from missing", "cannot read missing"),
    ] {
        let output = isthmus(dir.path(), &Vec::from_iter(["demo"].into_iter().chain(options.split(' '))));
        assert_eq!(output.status.code(), Some(70), "{options}: {}", stderr(&output));
        assert!(stderr(&output).contains(reason), "{options}: {}", stderr(&output));
    }
}
