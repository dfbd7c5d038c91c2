//! Embeds the Git commit in the binary.
//!
//! With a build script, here or in the root package, Cargo would rebuild the root library and its tests after every commit. A
//! macro makes only the crate that expands it depend on Git's files.
use proc_macro::TokenStream;
use std::path::{Path, PathBuf};
use std::process::Command;

const OVERRIDE: &str = "ISTHMUS_COMMIT";
const COMMIT_DIGITS: usize = 8;

pub fn expand() -> TokenStream {
    let given = std::env::var(OVERRIDE).ok().filter(|commit| !commit.is_empty());
    let (commit, inputs) = given.map(|commit| (commit, Vec::new())).or_else(from_git).unwrap_or_default();
    let code = if commit.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '-') {
        // Cargo watches what these unused constants read. They do not reach the binary.
        let watched = inputs.iter().map(|file| format!("const _: &[u8] = include_bytes!({file:?});"));
        let watched = watched.collect::<Vec<_>>().concat();
        format!("{{ const _: Option<&str> = option_env!({OVERRIDE:?}); {watched} {commit:?} }}")
    } else {
        format!("compile_error!(\"{OVERRIDE} may contain only letters, digits, dots and hyphens\")")
    };
    code.parse().expect("the generated code is valid")
}

/// Returns the commit, and the files of which at least one changes with it.
fn from_git() -> Option<(String, Vec<PathBuf>)> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").ok()?);
    // A source archive may have been unpacked inside another repository.
    if !root.join(".git").exists() {
        return None;
    }
    let mut commit = git(&root, &["rev-parse", "HEAD"])?;
    commit.truncate(COMMIT_DIGITS);
    if !git(&root, &["status", "--porcelain", "--untracked-files=no"])?.is_empty() {
        commit.push_str(".dirty");
    }
    let branch = git(&root, &["symbolic-ref", "--quiet", "HEAD"]);
    let names = ["HEAD", "logs/HEAD", "reftable/tables.list"].into_iter().chain(branch.as_deref());
    let files = names.filter_map(|name| git(&root, &["rev-parse", "--git-path", name])).map(|path| root.join(path));
    Some((commit, files.filter(|file| file.is_file()).collect()))
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(root).arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
