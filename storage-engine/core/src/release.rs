//! The name of the running release: its version and the commit that it was built from. Also the oldest release that it
//! works with.
//!
//! The binary supplies the commit at startup. Compiling it into a library would rebuild that library after every commit.
use std::fmt;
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

/// The oldest release that may be a peer, another node, or the other process of a site.
const OLDEST: [u32; 3] = [0, 4, 0];

/// The other end of a connection runs a release that is too old for this one. The message says what to do about that end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub struct OldRelease {
    version: Option<[u32; 3]>,
}

impl OldRelease {
    /// A release that is known to be too old, but does not name its version.
    pub const UNNAMED: OldRelease = OldRelease { version: None };
}

impl fmt::Display for OldRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dotted = |[major, minor, patch]: [u32; 3]| format!("{major}.{minor}.{patch}");
        let oldest = dotted(OLDEST);
        let its = self
            .version
            .map_or_else(|| format!("a release before {oldest}"), |version| format!("release {}", dotted(version)));
        write!(f, "it runs {its}, which is no longer supported; upgrade it to {oldest} first")
    }
}

/// Checks the [`name`] of another process's release. A name of an unknown form passes, because only a later release has one.
///
/// # Errors
/// [`OldRelease`]: this release does not work with that one.
pub fn check(name: &str) -> Result<(), OldRelease> {
    let mut numbers = name.split(['.', '+', '-']).map(str::parse::<u32>);
    match [numbers.next(), numbers.next(), numbers.next()] {
        [Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))] if [major, minor, patch] < OLDEST => {
            Err(OldRelease { version: Some([major, minor, patch]) })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_oldest_one_are_refused() {
        for supported in [name(), "0.4.0", "0.4.0+f4218507", "0.10.0", "1.0.0-rc.1", "2031", ""] {
            assert_eq!(check(supported), Ok(()), "{supported}");
        }
        for old in ["0.1.0", "0.2.0+unknown", "0.3.12"] {
            assert!(check(old).is_err(), "{old}");
        }

        let message = check("0.3.0+a5ebdd65").unwrap_err().to_string();
        assert_eq!(message, "it runs release 0.3.0, which is no longer supported; upgrade it to 0.4.0 first");
    }
}
