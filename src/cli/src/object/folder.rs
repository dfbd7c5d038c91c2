//! Transfers or removes the files of a folder, several at a time, and reports on all of them. Memory does not grow with their number.
mod download;
mod keys;
mod listing;
mod remove;
mod upload;

pub(super) use download::{download, exists};
pub(super) use keys::file_name;
pub(super) use remove::remove;
pub(super) use upload::upload;

use super::transfer::{Fault, Transfers};
use crate::shared::output::{self, Format, Progress};
use crate::shared::socket::Error;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use futures::{FutureExt, Stream, StreamExt};
use isthmus_support::exit;
use serde::Serialize;
use std::time::Duration;

const FILES_AT_ONCE: usize = 16;
/// The number of consecutive failed requests after which the cause is probably the site and not the files.
const SITE_FAULTS_MAX: u32 = 32;
/// The most failed and skipped files that the JSON report names. Standard error gets all of them.
const NAMED_MAX: usize = 1_000;
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// What has become of an entry that did not fail.
enum Outcome {
    File {
        bytes: u64,
    },
    /// An empty object whose key ends in a slash, which stands for a folder.
    Folder,
    Unchanged,
    Skipped(&'static str),
}

/// A file or key by its name, with its outcome.
type Finished = (String, Result<Outcome, Fault>);

/// The result of a whole transfer.
#[derive(Default, Serialize)]
struct Summary {
    files: u64,
    bytes: u64,
    folder_markers: u64,
    /// The files that had the object's content already.
    unchanged: u64,
    skipped: u64,
    failed: u64,
    /// Why the transfer has ended before it tried all files.
    stopped: Option<String>,
    problems: Vec<Problem>,
}

#[derive(Serialize)]
struct Problem {
    name: String,
    is_skipped: bool,
    why: String,
}

/// Prepares the transfers of a folder. One of many requests is likely to fail by chance, so they are retried.
pub(super) fn transfers(s3: &Client, bucket: &str) -> Transfers {
    let config = s3.config().to_builder().retry_config(RetryConfig::standard());
    Transfers::new(Client::from_conf(config.build()), bucket)
}

/// Returns the prefix of a folder's keys.
fn prefix_of(folder: &str) -> String {
    if folder.is_empty() || folder.ends_with('/') { folder.into() } else { format!("{folder}/") }
}

/// Runs the transfers until all have ended. An error in place of one means that no more can be listed.
async fn run<F: Future<Output = Result<Finished, Error>>>(
    transfers: &Transfers,
    all: impl Stream<Item = F>,
) -> Summary {
    let mut running = Box::pin(all.take_until(transfers.stop.cancelled()).buffer_unordered(FILES_AT_ONCE));
    let mut interrupt = Box::pin(tokio::signal::ctrl_c().fuse());
    let (mut summary, mut site_faults) = (Summary::default(), 0);
    let (mut progress, mut ticks) = (Progress::start(), tokio::time::interval(PROGRESS_EVERY));
    loop {
        tokio::select! {
            Ok(()) = &mut interrupt => {
                summary.stopped = Some("it was interrupted".into());
                transfers.stop.cancel();
            }
            _ = ticks.tick() => {
                let (files, bytes) = (summary.files + summary.unchanged, transfers.moved_bytes.get());
                progress.show(&format!("{} done, {} transferred", output::count(files, "file"), output::bytes(bytes)), "");
            }
            next = running.next() => match next {
                None => return summary,
                Some(Err(error)) => summary.stopped = Some(format!("the listing failed: {}", error.reason())),
                Some(Ok((name, result))) => {
                    match &result {
                        Err(Fault::Site(_)) => site_faults += 1,
                        Ok(Outcome::File { .. }) => site_faults = 0,
                        _ => {}
                    }
                    summary.add(name, result);
                    if site_faults == SITE_FAULTS_MAX {
                        summary.stopped = Some(format!("{SITE_FAULTS_MAX} requests in a row have failed"));
                        transfers.stop.cancel();
                    }
                }
            },
        }
    }
}

impl Summary {
    fn add(&mut self, name: String, result: Result<Outcome, Fault>) {
        match result {
            Ok(Outcome::File { bytes }) => {
                self.files += 1;
                self.bytes += bytes;
            }
            Ok(Outcome::Folder) => self.folder_markers += 1,
            Ok(Outcome::Unchanged) => self.unchanged += 1,
            Ok(Outcome::Skipped(why)) => self.note(Problem { name, is_skipped: true, why: why.into() }),
            Err(Fault::Local(why)) => self.note(Problem { name, is_skipped: false, why }),
            Err(Fault::Site(error)) => self.note(Problem { name, is_skipped: false, why: error.reason() }),
            Err(Fault::Stopped) => {}
        }
    }

    fn note(&mut self, problem: Problem) {
        let (verdict, count) =
            if problem.is_skipped { ("SKIPPED", &mut self.skipped) } else { ("FAILED", &mut self.failed) };
        *count += 1;
        output::error(format_args!("{verdict}  {}: {}", problem.name, problem.why));
        if self.problems.len() < NAMED_MAX {
            self.problems.push(problem);
        }
    }

    /// Prints the verdict, and returns the exit code. `what` is a phrase such as `uploaded to photos/`.
    fn report(&self, format: Format, what: &str) -> u8 {
        let (verdict, code) = match (&self.stopped, self.failed + self.skipped) {
            (Some(_), _) => ("INCOMPLETE", exit::UNKNOWN),
            (None, 1..) => ("INCOMPLETE", exit::DEGRADED),
            (None, 0) => ("DONE", exit::OK),
        };

        let mut parts = vec![format!("{} ({}) {what}", output::count(self.files, "file"), output::bytes(self.bytes))];
        parts.extend((self.folder_markers > 0).then(|| output::count(self.folder_markers, "folder marker")));
        let others = [(self.unchanged, "already there"), (self.skipped, "skipped"), (self.failed, "failed")];
        parts.extend(others.iter().filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}")));
        let end = self.stopped.as_ref().map(|why| format!("; stopped early because {why}")).unwrap_or_default();

        output::data_or(format, self, || say!("{verdict}  {}{end}", parts.join(", ")));
        code
    }
}
