//! Checks the imports inside `src/replicator`: its subsystems form layers, and its files form no cycle, except a parent
//! module with its own descendants.
use crate::imports::{assert_layers, grouped, imports, in_forbidden_cycle, paths, sources};
use crate::modules::first_column;

const DIRECTORY: &str = "src/replicator/src";

#[test]
fn each_subsystem_uses_only_those_that_architecture_md_lists_before_it() {
    let listed = first_column("### Subsystems of the replicator");
    assert_layers(&imports(&sources(DIRECTORY)), &listed.iter().map(String::as_str).collect::<Vec<_>>());
}

#[test]
fn the_services_of_a_subsystem_form_no_cycle() {
    assert_eq!(in_forbidden_cycle(&grouped(&imports(&sources(DIRECTORY)), |_| 2)), Vec::<String>::new());
}

#[test]
fn files_form_no_cycle_except_a_parent_with_its_descendants() {
    assert_eq!(in_forbidden_cycle(&imports(&sources(DIRECTORY))), Vec::<String>::new());
}

#[test]
fn only_the_commands_know_the_replicator() {
    let commands =
        ["confirm", "contents", "deletes", "history", "recoverable", "restores", "roles", "sites", "status", "verify"];
    let is_command = |file: &String| commands.iter().any(|command| file.starts_with(&format!("commands/{command}")));
    let names_it =
        |code: &String| paths(code).iter().any(|path| path.len() > 1 && path.iter().any(|name| name == "Replicator"));
    let mut sources = sources(DIRECTORY);
    sources.retain(|file, _| file[0] != "lib");
    let knowing = sources.iter().filter(|(_, code)| names_it(code)).map(|(file, _)| file.join("/"));
    assert_eq!(knowing.filter(|file| !is_command(file)).collect::<Vec<_>>(), Vec::<String>::new());
    assert!(sources.values().all(|code| !code.contains("impl Replicator")), "its methods belong in lib.rs");
}
