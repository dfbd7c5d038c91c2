//! Checks the list of crates in ARCHITECTURE.md, the cycles between a crate's modules, and the pure modules.
use crate::imports::{grouped, imports, in_forbidden_cycle, sources};
use crate::sources::{code_lines, crate_dirs, is_within, packages, read, read_product_sources};
use std::collections::{BTreeMap, BTreeSet};

/// The crates and modules that have no I/O, clock or randomness.
const PURE: &[&str] = &[
    "src/drill",
    "src/link",
    "src/peer/src/frame",
    "src/replicator/src/operations/restore/plan",
    "src/report",
    "src/rule/src/allow",
    "src/rule/src/plan",
    "src/rule/src/validate",
    "src/support/src/exit",
    "src/support/src/rfc2047",
    "src/support/src/words",
    "src/telemetry/src/dashboard",
    "storage-engine/cluster/src/layout",
    "storage-engine/cluster/src/report",
    "storage-engine/core/src/access",
    "storage-engine/core/src/bucket_pattern",
    "storage-engine/core/src/lifecycle",
    "storage-engine/core/src/percent",
    "storage-engine/core/src/shared_buckets",
    "storage-engine/core/src/team_buckets",
    "storage-engine/model/src",
];

/// The top-level modules that are still in a cycle, by crate. Do not add to these.
const CYCLES: &[(&str, &str)] = &[
    ("storage-engine/drive/src", "commit compaction floor local reclaim"),
    (
        "storage-engine/s3/src",
        "admin bucket forward handler minio object remote_upload request security server serving",
    ),
];

/// The names in the first column of the table below a heading of ARCHITECTURE.md.
pub fn first_column(heading: &str) -> Vec<String> {
    let page = read("ARCHITECTURE.md");
    let section = page.split(heading).nth(1).unwrap_or_else(|| panic!("ARCHITECTURE.md has no `{heading}`"));
    let lines = section.lines().take_while(|line| !line.starts_with('#'));
    let cells = lines.filter_map(|line| line.strip_prefix('|')?.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(String::from).collect()
}

#[test]
fn architecture_md_lists_every_package() {
    let packages: BTreeSet<_> = packages().into_iter().filter(|package| !package.is_empty()).collect();
    assert_eq!(BTreeSet::from_iter(first_column("## Crates")), packages);
}

#[test]
fn the_modules_of_a_crate_form_no_new_cycle() {
    let cycle = |dir: &str| in_forbidden_cycle(&grouped(&imports(&sources(dir)), |_| 1)).join(" ");
    let all: Vec<_> = crate_dirs().into_iter().map(|dir| (cycle(&dir), dir)).collect();
    let found = all.iter().filter(|(modules, _)| !modules.is_empty());
    assert_eq!(found.map(|(modules, dir)| (dir.as_str(), modules.as_str())).collect::<Vec<_>>(), CYCLES);
}

#[test]
fn pure_modules_have_no_runtime_clock_or_dice() {
    let banned = ["tokio::", "sqlx::", "kube::", "std::time::Instant", "SystemTime", "HashMap", "HashSet", "entropy::"];
    let mut broken = Vec::new();
    for (path, text) in read_product_sources() {
        if !is_within(&path, PURE) || path.contains("tests") {
            continue;
        }
        let body = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let used = banned.iter().filter(|word| code_lines(body).any(|line| line.contains(**word)));
        broken.extend(used.map(|word| format!("{path} names {word}")));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// The most files that may have `impl` blocks of one type. A type that needs more should be split into services.
const IMPL_FILES_MAX: usize = 14;

/// Returns the name of the type if the line begins an `impl` block at the top level of a file.
fn implemented_type(line: &str) -> Option<&str> {
    let header = match line.strip_prefix("impl<") {
        Some(rest) => rest.split_once("> ")?.1,
        None => line.strip_prefix("impl ")?,
    };
    let path = header.rsplit(" for ").next()?.split(['<', ' ']).next()?;
    path.rsplit("::").next()
}

#[test]
fn no_type_spreads_over_too_many_files() {
    assert_eq!(implemented_type("impl<'a> From<&'a str> for super::Name<'a> {"), Some("Name"));

    let mut counts = BTreeMap::<String, usize>::new();
    for (path, text) in read_product_sources() {
        let package = path.split("/src/").next().unwrap();
        for name in BTreeSet::from_iter(text.lines().filter_map(implemented_type)) {
            *counts.entry(format!("{name} in {package}")).or_default() += 1;
        }
    }

    let mut widest = Vec::from_iter(counts);
    widest.sort_by_key(|(_, files)| std::cmp::Reverse(*files));
    widest.truncate(5);
    println!("The widest types: {widest:#?}");
    assert!(widest[0].1 <= IMPL_FILES_MAX, "a type has methods in more than {IMPL_FILES_MAX} files");
}

#[test]
fn the_crates_beside_the_store_do_not_depend_on_the_object_layer() {
    let beside = ["drill", "journal", "link", "peer", "report", "rule", "support"];
    let below = ["core", "drive", "model", "protocol"];
    for name in beside {
        let manifest = read(&format!("src/{name}/Cargo.toml"));
        let table = manifest.split("\n[").find(|table| table.starts_with("dependencies]")).expect("it has some");
        for dependency in table.lines().filter_map(|line| line.split(['.', ' ']).next()) {
            let is_above = match dependency.split_once('-') {
                Some(("storage", part)) => !below.contains(&part),
                Some(("isthmus", part)) => part != "macros" && !beside.contains(&part),
                _ => false,
            };
            assert!(!is_above, "src/{name} depends on {dependency}");
        }
    }
}
