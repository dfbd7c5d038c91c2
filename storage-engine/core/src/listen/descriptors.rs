//! Divides the process's limit of open files among its listeners, so that one flooded listener cannot stop the others or
//! the drives.
use rustix::process::{Resource, getrlimit};

/// The peer listener takes two shares; the private API, the admin port and the admin socket take one each.
const SHARES_OF_LISTENERS: usize = 5;
/// The shares of the open file limit that are left for outgoing connections, the journal and briefly opened files.
const SHARES_SPARE: usize = 4;
/// The minimum number of shares for the S3 listener. With many drives and a low limit, they come from the spare shares.
const SHARES_OF_S3_MIN: usize = 4;
const SHARES: usize = 32;

/// The number of files that the process may have open.
#[derive(Clone, Copy, Debug)]
pub struct OpenFileLimit(pub usize);

impl OpenFileLimit {
    /// Returns the current soft limit.
    pub fn of_process() -> OpenFileLimit {
        let limit = getrlimit(Resource::Nofile).current;
        OpenFileLimit(limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX))
    }

    fn share(self) -> usize {
        (self.0 / SHARES).max(1)
    }

    /// Caps the connection limit of the private API, the admin port or the admin socket at its share of the open file limit.
    pub fn for_control(self, wanted: usize) -> usize {
        wanted.min(self.share())
    }

    /// Caps the connection limit of the replication listener at its share of the open file limit.
    pub fn for_replication(self, wanted: usize) -> usize {
        wanted.min(2 * self.share())
    }

    /// Caps the S3 listener's connection limit, so that the other listeners and the drives can still open their files.
    pub fn for_s3(self, wanted: usize, files_of_drives: usize) -> usize {
        let left = self.0.saturating_sub((SHARES_OF_LISTENERS + SHARES_SPARE) * self.share() + files_of_drives);
        wanted.min(left.max(SHARES_OF_S3_MIN * self.share()))
    }

    /// Returns how many spool files the S3 listener may open: what its connections leave, or else one of the spare shares.
    pub fn for_spools(self, connections: usize, files_of_drives: usize) -> usize {
        self.for_s3(usize::MAX, files_of_drives).saturating_sub(connections).max(self.share()).min(connections)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_listeners_and_the_drives_stay_below_the_limit() {
        for limit in [1024, 2000, 4096, 1 << 20] {
            let (files, drives) = (OpenFileLimit(limit), limit / 2);
            let all = usize::MAX;
            let used = files.for_s3(all, drives) + files.for_replication(all) + 3 * files.for_control(all) + drives;
            assert!(used <= limit - limit / 10, "{used} of {limit}");
        }
        assert_eq!(OpenFileLimit(4096).for_s3(1024, 1024), 1024);
        assert_eq!(OpenFileLimit(1024).for_s3(1024, 768), 128, "sixteen drives");
    }
}
