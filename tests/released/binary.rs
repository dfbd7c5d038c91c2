//! Checks what the linker has put into the binary.
//!
//! Test doubles and the dashboards' generator are supported Rust paths, so every build compiles them. They stay out of the
//! binary only as long as `main` cannot reach them.
// Optimised builds are stripped of their symbols.
#![cfg(debug_assertions)]
use crate::harness::ISTHMUS;
use std::process::Command;

/// The modules that only tests and other programs may use.
const LEFT_OUT: [&str; 4] =
    ["test_journal::", "test_doubles::", "isthmus_telemetry::dashboard::", "storage_test_support::"];

#[test]
#[ignore = "slow"]
fn the_binary_has_no_test_double_and_no_generator_of_dashboards() {
    let output = Command::new("nm").args(["--demangle", "--no-sort", ISTHMUS]).output().expect("run nm, from binutils");
    let symbols = String::from_utf8_lossy(&output.stdout);
    assert!(
        symbols.contains("isthmus_journal::sqlite::"),
        "nm shows no names: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    let left_out = regex::Regex::new(&LEFT_OUT.join("|")).expect("the names are a valid pattern");
    let found = Vec::from_iter(symbols.lines().filter(|symbol| left_out.is_match(symbol)).take(10));
    assert!(found.is_empty(), "the product uses {found:#?}");
}
