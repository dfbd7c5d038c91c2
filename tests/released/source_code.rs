//! Extracts environment variable names from the source code, and candidate route paths for `admin.rs`.
use super::Facts;
use crate::source_dirs;
use regex::Regex;
use std::fs;
use std::path::{Path, PathBuf};

/// Adds the environment variables. Their names are string literals in the code outside of its tests. Those that only
/// tests use are left out.
pub fn add_variables(facts: &mut Facts) {
    let name = Regex::new(r#""((?:ISTHMUS|OTEL)_[A-Z_]+)"|env::var(?:_os)?\("([A-Z_]+)"\)"#).expect("it is one");
    for (path, text) in read_sources() {
        if path.components().any(|part| part.as_os_str().to_string_lossy().starts_with("tests")) {
            continue;
        }
        let code = text.split("#[cfg(test)]").next().unwrap_or_default();
        let found = name.captures_iter(code).filter_map(|found| found.get(1).or(found.get(2)));
        let offered =
            found.map(|name| name.as_str()).filter(|name| *name != "PATH" && !name.starts_with("ISTHMUS_TEST_"));
        facts.extend(offered.map(|name| format!("variable {name}")));
    }
}

/// The source files of the product: path and text.
pub fn read_sources() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut found, mut folders) = (Vec::new(), source_dirs());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("read a folder") {
            let path = entry.expect("read an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                let text = fs::read_to_string(&path).expect("read a file");
                found.push((path.strip_prefix(root).expect("below the root").to_path_buf(), text));
            }
        }
    }
    found
}
