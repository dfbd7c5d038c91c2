//! The name of the running release: its version and the commit that it was built from.
//!
//! The binary supplies the commit at startup. Compiling it into a library would rebuild that library after every commit.
use std::sync::OnceLock;

const VERSION: &str = env!("CARGO_PKG_VERSION");

static NAME: OnceLock<String> = OnceLock::new();

/// Records the commit of this program. Only the first call has an effect.
pub fn set_commit(commit: &str) {
    NAME.get_or_init(|| format!("{VERSION}+{commit}"));
}

/// Returns the version with the commit as build metadata, such as `1.2.3+0a1b2c3d`, or only the version if the commit is unknown.
pub fn name() -> &'static str {
    NAME.get().map_or(VERSION, String::as_str)
}
