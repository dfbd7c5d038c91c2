//! How messages name a site's files.
use std::path::Path;

/// The directory in which a primary node has the site's active files.
pub const ACTIVE_DIR: &str = ".active";

/// Formats a path for messages. An active file is shown by the name that it has in the directory of every node.
pub fn shown(path: &Path) -> String {
    let active = path.ancestors().find(|directory| directory.ends_with(ACTIVE_DIR));
    active.and_then(|active| path.strip_prefix(active).ok()).unwrap_or(path).display().to_string()
}
