//! Checks that every relative link and anchor in the manual resolves, and that the book has every page.
use super::{anchor, pages, read, root, split};
use regex::Regex;
use std::collections::BTreeSet;
use std::sync::LazyLock;

const CONTENTS: &str = "docs/SUMMARY.md";

/// The pages outside docs/ that the manual links to.
const OTHER_PAGES: [&str; 6] = [
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "manifests/README.md",
    "storage-engine/README.md",
];

/// The relative links of a page, each as a path from the root of the repository and an optional anchor.
fn links(page: &str) -> Vec<(String, Option<String>)> {
    static CODE: LazyLock<Regex> = LazyLock::new(|| Regex::new("`[^`]*`").expect("a valid pattern"));
    static LINK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\]\(([^)\s]+)\)").expect("a valid pattern"));
    let prose = split(&read(page)).0.join("\n");
    let prose = CODE.replace_all(&prose, "");
    let targets = LINK.captures_iter(&prose).map(|found| found[1].to_owned()).filter(|target| !target.contains(':'));
    let link = |target: String| match target.split_once('#') {
        Some((path, anchor)) => (resolve(page, path), Some(anchor.to_owned())),
        None => (resolve(page, &target), None),
    };
    targets.map(link).collect()
}

/// Resolves a path that is relative to a page.
fn resolve(page: &str, path: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    if !path.is_empty() {
        parts.pop();
    }
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        if part != ".." || parts.pop().is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// The anchors of a page's headings. GitHub numbers repeated ones.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for line in split(&read(page)).0.into_iter().filter(|line| line.starts_with('#')) {
        let first = anchor(line.trim_start_matches('#'));
        let mut candidate = first.clone();
        let mut number = 0;
        while !all.insert(candidate) {
            number += 1;
            candidate = format!("{first}-{number}");
        }
    }
    all
}

#[test]
fn every_relative_link_and_anchor_resolves() {
    let mut broken = Vec::new();
    let mut count = 0;
    for page in pages().into_iter().chain(OTHER_PAGES.map(String::from)) {
        for (path, anchor) in links(&page) {
            count += 1;
            if !root().join(&path).exists() {
                broken.push(format!("{page}: {path} does not exist"));
            } else if let Some(anchor) = anchor.filter(|anchor| !anchors(&path).contains(anchor)) {
                broken.push(format!("{page}: {path} has no heading #{anchor}"));
            }
        }
    }
    assert!(count > 100, "only {count} links were found");
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn the_table_of_contents_lists_every_page() {
    let mut missing = Vec::new();
    for page in pages().into_iter().filter(|page| page != CONTENTS) {
        let is_for_contributors = page.starts_with("docs/design/") || page.starts_with("docs/decisions/");
        let index = if is_for_contributors { "CONTRIBUTING.md" } else { CONTENTS };
        if !links(index).iter().any(|(path, _)| *path == page) {
            missing.push(format!("add {page} to {index}"));
        }
    }
    assert!(missing.is_empty(), "\n{}", missing.join("\n"));
}
