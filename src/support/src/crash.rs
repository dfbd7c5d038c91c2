//! Ends a server process when any of its tasks or threads panics, and reports the crash after the restart.
//!
//! A task that has panicked may leave shared state half changed, whereas a restart from the drives and the journal is the
//! tested way to recover (crash-only design). A small file carries the fact to the next process.
use crate::exit;
use crate::words::utc;
use rustix::fs::Access;
use sha2::{Digest, Sha256};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use std::{fmt, fs, io, panic};
use storage_core::clock::{Clock, SystemClock};

/// The name of the worker through which a separate store reports its crash to the replicator.
pub const WORKER: &str = "last-crash";
/// How long a crash is reported. It outlasts the delays of scrapes and alerts.
const REPORTED_MILLIS: u64 = 3_600_000;
/// The time between two checks of whether a crash is still reported.
const POLL: Duration = Duration::from_secs(1);

/// The crash that an earlier process has recorded.
static EARLIER: OnceLock<Crash> = OnceLock::new();

/// The record of a panic. It lacks the message, which may contain an object key.
pub struct Crash {
    /// When the panic happened, in Unix milliseconds.
    at: u64,
    /// The location of the panic in the source code.
    location: String,
    file: PathBuf,
}

impl Crash {
    fn read(file: &Path) -> Option<Crash> {
        // Other users can create files in the temporary directory.
        let user = rustix::process::geteuid().as_raw();
        fs::symlink_metadata(file).ok().filter(|found| found.is_file() && found.uid() == user)?;
        let text = fs::read_to_string(file).ok()?;
        let (at, location) = text.trim_end().split_once(' ')?;
        Some(Crash { at: at.parse().ok()?, location: location.into(), file: file.into() })
    }

    fn write(&self) -> io::Result<()> {
        storage_core::durable::write(&self.file, format!("{} {}\n", self.at, self.location), 0o600)
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Crash { at, location, file } = self;
        write!(to, "crashed at {} in {location}; save its log, then delete {}", utc(*at), file.display())
    }
}

/// Returns the record's path: beside the configuration or, if that is read-only as in a pod, in the temporary directory.
fn record_of(config: Option<&Path>) -> PathBuf {
    let config = config.and_then(|config| std::path::absolute(config).ok()).unwrap_or_default();
    if config.parent().is_some_and(|directory| rustix::fs::access(directory, Access::WRITE_OK).is_ok()) {
        return config.with_added_extension("crashed");
    }
    let digest = Sha256::digest(config.as_os_str().as_encoded_bytes());
    std::env::temp_dir().join(format!("isthmus-{}.crashed", hex::encode(&digest[..8])))
}

/// Runs the server whose configuration is in `config`. Meanwhile, a panic ends the process with [`exit::INTERNAL`].
pub async fn exit_on_panic<T>(config: Option<&Path>, server: impl Future<Output = T>) -> T {
    let file = record_of(config);
    if let Some(crash) = Crash::read(&file) {
        _ = EARLIER.set(crash);
    }
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print(info);
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        if let Err(error) = (Crash { at: SystemClock.now_millis(), location, file: file.clone() }).write() {
            eprintln!("isthmus: cannot record the crash in {}: {error}", file.display());
        }
        std::process::exit(exit::INTERNAL.into());
    }));
    let output = server.await;
    drop(panic::take_hook());
    output
}

/// Returns the crash before this process started, unless it is old or an operator has deleted its record.
pub fn recent() -> Option<&'static Crash> {
    EARLIER.get().filter(|crash| SystemClock.now_millis().abs_diff(crash.at) < REPORTED_MILLIS && crash.file.exists())
}

/// Waits until there is no [`recent`] crash.
pub async fn forgotten() {
    while recent().is_some() {
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_record_of_a_crash_is_read() {
        let config = std::env::temp_dir().join(format!("isthmus-golden-{}.yaml", std::process::id()));
        let file = config.with_extension("yaml.crashed");
        fs::write(&file, "1772326800000 src/process/src/site.rs:12:5\n").unwrap();
        let crash = Crash::read(&record_of(Some(&config)));
        fs::remove_file(file).unwrap();
        assert_eq!(
            crash.map(|it| (it.at, it.location)),
            Some((1_772_326_800_000, "src/process/src/site.rs:12:5".into()))
        );
    }
}
