//! Checks the imports inside `src/replicator`: its submodules form layers, and its files form no cycle, except a parent
//! module with its own descendants.
use crate::imports::{Module, imports, in_forbidden_cycle, paths, sources};
use crate::sources::root;
use std::collections::BTreeSet;

const DIRECTORY: &str = "src/replicator";

#[test]
fn each_submodule_uses_only_those_that_architecture_md_lists_before_it() {
    let page = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("read ARCHITECTURE.md");
    let section = page.split("### Directories of the replicator").nth(1).expect("the section exists");
    let rows = section.lines().take_while(|line| !line.starts_with('#')).filter(|line| line.starts_with("| `"));
    let names = rows.flat_map(|row| row.split('|').nth(1).unwrap_or_default().split('`').skip(1).step_by(2));
    let listed: Vec<&str> = names.map(|name| name.trim_end_matches(".rs").trim_end_matches('/')).collect();
    let imports = imports("replicator", &sources(DIRECTORY));
    let existing: BTreeSet<&str> = imports.keys().map(|file| file[0].as_str()).collect();
    assert_eq!(listed.iter().copied().collect::<BTreeSet<_>>(), existing, "the table lists every submodule");
    let layer = |file: &Module| listed.iter().position(|name| *name == file[0]);
    let mut upward = Vec::new();
    for (from, named) in &imports {
        let later = named.iter().filter(|to| layer(to) > layer(from));
        upward.extend(later.map(|to| format!("{} uses {}", from.join("/"), to.join("/"))));
    }
    assert!(upward.is_empty(), "{upward:#?}");
}

#[test]
fn files_form_no_cycle_except_a_parent_with_its_descendants() {
    assert_eq!(in_forbidden_cycle(&imports("replicator", &sources(DIRECTORY))), Vec::<String>::new());
}

#[test]
fn only_the_admin_handlers_know_the_replicator() {
    let handlers = [
        "admin/contents",
        "admin/drills",
        "admin/failover",
        "admin/history",
        "admin/locks",
        "admin/page",
        "admin/pools",
        "admin/requests",
        "admin/sites",
    ];
    let is_handler = |file: &String| file == "admin" || handlers.iter().any(|handler| file.starts_with(handler));
    let names_it =
        |code: &String| paths(code).iter().any(|path| path.len() > 1 && path.iter().any(|name| name == "Replicator"));
    let mut sources = sources(DIRECTORY);
    let methods = sources.remove(&vec!["admin".to_owned(), "methods".to_owned()]).unwrap();
    let mut bodies = methods.split(" fn ").skip(1).map(|method| method.split_once(" {\n").unwrap().1);
    assert_eq!(bodies.find(|body| body.lines().nth(1) != Some("}")), None, "it must only forward to a service");
    let knowing = sources.iter().filter(|(_, code)| names_it(code)).map(|(file, _)| file.join("/"));
    assert_eq!(knowing.filter(|file| !is_handler(file)).collect::<Vec<_>>(), Vec::<String>::new());
    assert!(sources.values().all(|code| !code.contains("impl Replicator")), "its methods belong in replicator.rs");
}
