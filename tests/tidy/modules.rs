//! Checks the dependencies between modules against the tables of ARCHITECTURE.md.
//!
//! "Module" here means a top-level module of a crate, including its submodules. The store's three crates share one set
//! of names, as `storage_engine` exports them: the drive crate is the module `drive`, apart from its `entropy`.
use crate::sources::{CLUSTER, CONSENSUS, STORE, code_lines, is_within, packages, read, read_sources};
use std::collections::{BTreeMap, BTreeSet};

const DRIVE: &str = "storage-engine/drive/src";
/// The directories of the root package that group its modules.
const GROUPS: [&str; 6] = ["admin", "configuration", "monitoring", "replication", "stores", "support"];
/// Each source directory, and the heading of its table.
const TABLES: [(&str, &str); 6] = [
    ("src", "### Modules of the root package"),
    ("storage-engine/src", "### Modules of the store"),
    (DRIVE, "### Modules of the drive crate"),
    ("storage-engine/model/src", "### Modules of the data model"),
    (CLUSTER, "### Modules of the cluster crate"),
    (CONSENSUS, "### Modules of the consensus crate"),
];

/// The name under which the tables list an item of the drive crate.
fn drive_module(item: &str) -> &str {
    if item == "entropy" { item } else { "drive" }
}

/// The module of a file below `src`, unless the file is a test or only declares modules.
fn module_of(src: &str, path: &str) -> Option<String> {
    let inside = path.strip_prefix(src)?.strip_prefix('/')?;
    let first = inside.split(['/', '.']).find(|name| src != "src" || !GROUPS.contains(name))?;
    let module = if src == DRIVE { drive_module(first) } else { first };
    (!["lib", "main"].contains(&module) && !inside.contains("tests")).then(|| module.to_owned())
}

/// The first segment of each path that follows `prefix` in a line of code.
fn names_after<'a>(line: &'a str, prefix: &str) -> Vec<&'a str> {
    let name = |text: &'a str| text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
    let names = line.split(prefix).skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split(',').map(|item| name(item.trim_start())).collect(),
        None => vec![name(rest)],
    });
    names.filter(|name| !name.is_empty()).collect()
}

/// The modules below `dirs`, each with the modules that its code uses, and for each of those one file that uses it.
fn modules_in_code(dirs: &[&str]) -> BTreeMap<String, BTreeMap<String, String>> {
    let mut modules: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for src in dirs {
        for (path, text) in read_sources(&[src]) {
            let Some(module) = module_of(src, &path) else { continue };
            let uses = modules.entry(module.clone()).or_default();
            for line in code_lines(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default()) {
                let own = names_after(line, "crate::").into_iter();
                let own = own.map(|name| if *src == DRIVE { drive_module(name) } else { name });
                let drive = names_after(line, "storage_drive::").into_iter().map(drive_module);
                for other in own.chain(drive).chain(names_after(line, "storage_model::")) {
                    uses.entry(other.to_owned()).or_insert_with(|| path.clone());
                }
            }
        }
    }
    let all: BTreeSet<String> = modules.keys().cloned().collect();
    for (module, uses) in &mut modules {
        uses.retain(|other, _| other != module && all.contains(other));
    }
    modules
}

/// A row of a table of modules.
struct Row {
    is_pure: bool,
    may_use: BTreeSet<String>,
}

/// The table below a heading of ARCHITECTURE.md: the first column has modules, the last one the modules that these may use.
fn table(heading: &str) -> BTreeMap<String, Row> {
    let page = read("ARCHITECTURE.md");
    let section = page.split(heading).nth(1).unwrap_or_else(|| panic!("ARCHITECTURE.md has no `{heading}`"));
    let section = section.split("\n#").next().unwrap_or_default();
    let names = |cell: &str| cell.split('`').skip(1).step_by(2).map(String::from).collect::<BTreeSet<_>>();
    let mut rows = BTreeMap::new();
    for line in section.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').collect();
        for module in names(cells[0]) {
            rows.insert(module, Row { is_pure: cells[0].contains('*'), may_use: names(cells[cells.len() - 1]) });
        }
    }
    rows
}

#[test]
fn each_module_uses_only_the_modules_that_architecture_md_lists() {
    let mut wrong = Vec::new();
    for (src, heading) in TABLES {
        let uses = if STORE.contains(&src) { modules_in_code(&STORE) } else { modules_in_code(&[src]) };
        let (modules, rows) = (modules_in_code(&[src]), table(heading));
        for module in modules.keys() {
            let Some(Row { may_use, .. }) = rows.get(module) else {
                wrong.push(format!("{src}/{module} has no row below `{heading}`"));
                continue;
            };
            for (other, file) in uses[module].iter().filter(|(other, _)| !may_use.contains(*other)) {
                wrong.push(format!("{file} uses `{other}`, which the row of `{module}` does not list"));
            }
            for other in may_use.iter().filter(|other| !uses[module].contains_key(*other)) {
                wrong.push(format!("the row of `{module}` lists `{other}`, which it does not use"));
            }
        }
        let absent = rows.keys().filter(|module| !modules.contains_key(*module));
        wrong.extend(absent.map(|module| format!("there is no {src}/{module}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn architecture_md_lists_every_package() {
    let listed = table("## Packages");
    let packages: Vec<String> = packages().into_iter().filter(|package| !package.is_empty()).collect();
    assert_eq!(listed.keys().collect::<BTreeSet<_>>(), packages.iter().collect());
    for package in packages.iter().filter(|p| p.starts_with("storage-engine/") && !p.ends_with("/test-support/")) {
        assert!(TABLES.iter().any(|(src, _)| *src == format!("{package}src")), "add {package}src to TABLES");
    }
}

#[test]
fn modules_have_no_dependency_cycle() {
    for dirs in [&["src"][..], &STORE[..], &[CLUSTER], &[CONSENSUS]] {
        let mut left = modules_in_code(dirs);
        // Removes modules that use none of the remaining ones. If some cannot be removed, they use each other in a
        // circle.
        while let Some(lowest) = left.iter().find(|(_, read)| read.keys().all(|r| !left.contains_key(r))) {
            let lowest = lowest.0.clone();
            left.remove(&lowest);
        }
        assert!(left.is_empty(), "modules of {dirs:?} that are in a dependency cycle or depend on one: {left:#?}");
    }
}

#[test]
fn pure_modules_have_no_runtime_clock_or_dice() {
    // The pure parts of other modules. The tables mark the modules that are pure as a whole.
    let mut pure =
        ["src/rule/validate", "src/rule/plan", "src/rule/allow", "src/peer/frame"].map(String::from).to_vec();
    for (src, heading) in TABLES {
        let rows = table(heading);
        let is_marked = |path: &String| module_of(src, path).is_some_and(|module| rows[&module].is_pure);
        pure.extend(read_sources(&[src]).into_iter().map(|(path, _)| path).filter(is_marked));
    }
    let banned = ["tokio::", "sqlx::", "kube::", "std::time::Instant", "SystemTime", "HashMap", "HashSet", "entropy::"];
    let mut broken = Vec::new();
    for (path, text) in read_sources(&TABLES.map(|(src, _)| src)) {
        if !is_within(&path, &pure) || path.contains("tests") {
            continue;
        }
        let body = text.split("#[cfg(test)]").next().unwrap_or_default();
        let used = banned.iter().filter(|word| code_lines(body).any(|line| line.contains(**word)));
        broken.extend(used.map(|word| format!("{path} names {word}")));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
