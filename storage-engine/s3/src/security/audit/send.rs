//! Sends audit log lines to a webhook, in order and at least once.
use super::AuditLog;
use super::file::{FileName, files};
use async_trait::async_trait;
use bytes::Bytes;
use std::io::{self, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_core::durable;
use storage_core::worker::Worker;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, BufReader};
use tokio::sync::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// How often the audit log is checked for new lines to send.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The longest pause after a failed delivery.
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// The most bytes in a batch, unless its only line is longer, as one about a thousand long keys can be.
const BATCH_BYTES_MAX: u64 = 8 << 20;
/// The file in the audit directory that records how far lines have been delivered.
const POSITION: &str = "sent.position";

/// An external destination of audit lines. The program that runs the store implements it.
#[async_trait]
pub trait AuditReceiver: Send + Sync + 'static {
    /// Delivers complete lines. After an error the same lines are delivered again, possibly followed by more.
    async fn take(&self, lines: Bytes) -> Result<(), String>;
}

/// The background task that delivers audit lines to an [`AuditReceiver`].
pub struct AuditSender {
    log: Arc<AuditLog>,
    receiver: Arc<dyn AuditReceiver>,
    place: Mutex<Place>,
}

/// The position of the next audit line to send: a file and a byte offset.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    file: FileName,
    offset: u64,
}

impl AuditSender {
    /// Creates a sender that resumes after the last delivered audit line. Without a saved position, it starts with the
    /// current file.
    ///
    /// # Errors
    /// The position cannot be read or written.
    pub fn new(log: Arc<AuditLog>, receiver: Arc<dyn AuditReceiver>) -> io::Result<AuditSender> {
        let place = match std::fs::read_to_string(log.folder.join(POSITION)) {
            Ok(text) => Place::read(&text).ok_or_else(|| {
                io::Error::other(format!(
                    "{POSITION}: {text:?} is not a valid position; delete the file to send only new entries"
                ))
            })?,
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                // Save the position before the first line is written, so that a restart still sends the lines of this process.
                let place = Place { file: log.current_file(), offset: 0 };
                place.save(&log.folder)?;
                place
            }
            Err(err) => return Err(err),
        };
        log.retain_from(&place.file);
        Ok(AuditSender { log, receiver, place: Mutex::new(place) })
    }

    /// Sends until `stop` is cancelled. It may be dropped at any time; lines in flight are sent again.
    pub async fn run(&self, stop: &CancellationToken) {
        let worker = Worker::start("audit-webhook");
        let warning = "Sending the audit log to its webhook failed; entries stay in audit_dir and will be retried.";
        let mut pause = LOOK_EVERY;
        loop {
            pause = match worker.try_pass(warning, self.send_new()).await {
                Some(()) => LOOK_EVERY,
                None => (2 * pause).min(PAUSE_MAX),
            };
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(pause) => {}
            }
        }
    }

    /// Sends all audit lines that have not been delivered yet.
    async fn send_new(&self) -> anyhow::Result<()> {
        let said = |e: io::Error| anyhow::anyhow!("{}: {e}", self.log.folder.display());
        let mut place = self.place.lock().await;
        loop {
            // Looked up before the lines are read: a file that has a later one gets no more lines.
            let next = files(&self.log.folder).map_err(said)?.into_iter().find(|name| *name > place.file);
            let lines = read_complete_lines(&self.log.folder, &place).await.map_err(said)?;
            let reached = match (lines.len() as u64, next) {
                (0, None) => return Ok(()),
                (0, Some(file)) => Place { file, offset: 0 },
                (bytes, _) => {
                    self.receiver.take(lines).await.map_err(anyhow::Error::msg)?;
                    Place { file: place.file.clone(), offset: place.offset + bytes }
                }
            };
            let log = self.log.clone();
            let saved = tokio::task::spawn_blocking(move || reached.save(&log.folder).map(|()| reached)).await;
            let reached = saved.unwrap_or_else(|error| Err(error.into())).map_err(said)?;
            self.log.retain_from(&reached.file);
            *place = reached;
        }
    }
}

impl Place {
    fn read(text: &str) -> Option<Place> {
        let (name, offset) = text.trim_end().split_once(' ')?;
        Some(Place { file: FileName::read(name)?, offset: offset.parse().ok()? })
    }

    /// Saves the position. An empty file after a power failure would keep the store from starting.
    fn save(&self, folder: &Path) -> io::Result<()> {
        durable::write(&folder.join(POSITION), format!("{} {}\n", self.file, self.offset), durable::ORDINARY)
    }
}

/// Reads a batch of complete audit lines from `place` on. A file that no longer exists yields none.
async fn read_complete_lines(folder: &Path, place: &Place) -> io::Result<Bytes> {
    let mut file = match File::open(place.file.within(folder)).await {
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Bytes::new()),
        opened => opened?,
    };
    file.seek(SeekFrom::Start(place.offset)).await?;
    let mut lines = Vec::new();
    (&mut file).take(BATCH_BYTES_MAX).read_to_end(&mut lines).await?;
    if !lines.contains(&b'\n') {
        BufReader::new(file).read_until(b'\n', &mut lines).await?;
    }
    lines.truncate(lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
    Ok(lines.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_line_that_is_longer_than_a_batch_is_sent_alone() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::open(dir.path(), 0).unwrap();
        let long = usize::try_from(BATCH_BYTES_MAX).unwrap() + 1;
        log.append(vec![b'x'; long], 0).unwrap();
        log.append(b"next".to_vec(), 0).unwrap();
        let lines = read_complete_lines(dir.path(), &Place { file: log.current_file(), offset: 0 }).await.unwrap();
        assert_eq!(lines.len(), long + 1);
    }
    use parking_lot::Mutex;
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Takes lines unless it is told not to.
    #[derive(Default)]
    struct Receiver {
        lines: Mutex<String>,
        is_away: AtomicBool,
    }

    #[async_trait]
    impl AuditReceiver for Receiver {
        async fn take(&self, lines: Bytes) -> Result<(), String> {
            if self.is_away.load(Ordering::Relaxed) {
                return Err("away".into());
            }
            self.lines.lock().push_str(std::str::from_utf8(&lines).unwrap());
            Ok(())
        }
    }

    #[tokio::test]
    async fn lines_arrive_in_order_over_files_starts_and_a_receiver_that_was_away() {
        let (dir, receiver) = (tempfile::tempdir().unwrap(), Arc::new(Receiver::default()));
        std::fs::write(dir.path().join("audit-19690101T000000.jsonl"), "before there was a receiver\n").unwrap();
        let log = Arc::new(AuditLog::open(dir.path(), 0).unwrap());
        AuditSender::new(log.clone(), receiver.clone()).unwrap();
        log.append(b"of a start that sent nothing".to_vec(), 0).unwrap();
        let log = Arc::new(AuditLog::open(dir.path(), 0).unwrap());
        let sender = AuditSender::new(log.clone(), receiver.clone()).unwrap();
        log.append(b"1".to_vec(), 0).unwrap();
        sender.send_new().await.unwrap();
        log.append(b"2".to_vec(), 0).unwrap();
        receiver.is_away.store(true, Ordering::Relaxed);
        assert_eq!(sender.send_new().await.unwrap_err().to_string(), "away");
        let log = Arc::new(AuditLog::open(dir.path(), 9_000).unwrap());
        let sender = AuditSender::new(log.clone(), receiver.clone()).unwrap();
        log.append(b"3".to_vec(), 0).unwrap();
        let waits: Vec<_> = log.finished_files(9_000).unwrap();
        assert_eq!(waits.len(), 2, "only what nobody waits for may be moved: {waits:?}");
        receiver.is_away.store(false, Ordering::Relaxed);
        sender.send_new().await.unwrap();
        assert_eq!(*receiver.lines.lock(), "of a start that sent nothing\n1\n2\n3\n");
        assert_eq!(log.finished_files(9_000).unwrap().len(), 3);
    }
}
