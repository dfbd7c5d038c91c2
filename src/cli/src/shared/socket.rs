//! Finds the admin socket of a running process, and says why a request has failed. `client.rs` sends the requests.
use isthmus_config::setup::node::REPLICATOR;
use isthmus_support::exit;
use std::path::{Path, PathBuf};
use storage_core::percent;

/// Why a request to the admin socket failed.
#[derive(Debug)]
pub enum Error {
    /// The process rejected the request, for example because of an unknown name or an invalid value.
    Refused(String),
    /// The process is unreachable, or could not determine the result.
    Unknown(anyhow::Error),
}

impl Error {
    /// Converts an error in the arguments, with its causes.
    pub(crate) fn refused(why: impl std::fmt::Display) -> Error {
        Error::Refused(format!("{why:#}"))
    }

    /// Returns the reason without the verdict.
    pub(crate) fn reason(&self) -> String {
        match self {
            Error::Refused(why) => why.clone(),
            Error::Unknown(error) => format!("{error:#}"),
        }
    }

    /// Drops the verdict, for a caller that treats all failures alike.
    pub(crate) fn into_cause(self) -> anyhow::Error {
        match self {
            Error::Refused(why) => anyhow::Error::msg(why),
            Error::Unknown(error) => error,
        }
    }

    /// Prints the error to standard error and returns the exit code.
    pub fn report(&self) -> u8 {
        match self {
            Error::Refused(why) => {
                eprintln!("REFUSED  {}", super::target::hinted(why));
                exit::USAGE
            }
            Error::Unknown(e) => {
                eprintln!("UNKNOWN  {}", super::target::hinted(&format!("{e:#}")));
                exit::UNKNOWN
            }
        }
    }
}

/// File name of the admin socket in a site directory.
pub const SOCKET: &str = "admin.sock";

/// Converts a local path to the path of an admin socket. If the value is a directory, returns the socket of
/// the site that runs in it, or else that of the only site that runs in one of its direct subdirectories. A configuration
/// file stands for the socket of its site or node.
///
/// # Errors
/// Fails if several sites are running there, and lists them.
pub fn find(typed: &str) -> Result<PathBuf, String> {
    let dir = Path::new(typed);
    if dir.is_file() && isthmus_rule::watch_directory::is_manifest(dir) {
        let site = isthmus_config::site(dir).map(|site| site.replicator);
        let replicator = site.or_else(|_| isthmus_config::replicator(Some(&dir.with_file_name(REPLICATOR)), None));
        return Ok(replicator.map_or_else(|_| dir.with_file_name(SOCKET), |replicator| replicator.admin_socket));
    }
    let own = if dir == Path::new(".") { SOCKET.into() } else { dir.join(SOCKET) };
    if !dir.is_dir() {
        return Ok(dir.into());
    }
    let runs = |socket: &PathBuf| std::os::unix::net::UnixStream::connect(socket).is_ok();
    if runs(&own) {
        return Ok(own);
    }
    let below = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let sockets = below.map(|entry| match dir == Path::new(".") {
        true => Path::new(&entry.file_name()).join(SOCKET),
        false => entry.path().join(SOCKET),
    });
    let mut running: Vec<PathBuf> = sockets.filter(runs).collect();
    running.sort();
    if running.len() > 1 {
        let directories = running.iter().filter_map(|socket| socket.parent());
        let all: Vec<String> = directories.map(|dir| format_escaped!("--site {}", dir.display())).collect();
        return Err(format!("several sites are running here; choose one with {}", all.join(" or ")));
    }
    Ok(running.pop().unwrap_or(own))
}

/// Returns the path with a percent-encoded query string.
pub(crate) fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    let pairs =
        Vec::from_iter(query.iter().map(|(name, value)| format!("{name}={}", percent::encode_component(value))));
    if pairs.is_empty() { path.into() } else { format!("{path}?{}", pairs.join("&")) }
}
