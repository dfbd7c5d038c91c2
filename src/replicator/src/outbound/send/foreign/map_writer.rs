//! Writes a link's version ID mappings to the journal with group commit: concurrent writes share one transaction and
//! one sync.
use isthmus_journal::{Error, Journal, LinkId, Mapped};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Batches one link's version ID mappings into journal transactions.
#[derive(Default)]
pub struct MapWriter {
    waiting: Mutex<Vec<WaitingRow>>,
    turn: tokio::sync::Mutex<()>,
}

struct WaitingRow {
    epoch: u64,
    row: Mapped,
    /// Notified once the row is durable. If this sender is dropped, the caller writes the row itself and so gets its own error.
    written: oneshot::Sender<()>,
}

impl MapWriter {
    /// Records in the journal which ID a local version has at the external S3 target. `epoch` is the number of this process's
    /// lease on the link. The record is durable on return.
    ///
    /// # Errors
    /// Returns the errors of [`Journal::remap`].
    pub async fn write(&self, journal: &dyn Journal, link: &LinkId, epoch: u64, row: &Mapped) -> Result<(), Error> {
        let waiting = || self.waiting.lock();
        let (written, mut was_written) = oneshot::channel();
        waiting().push(WaitingRow { epoch, row: row.clone(), written });
        let _turn = self.turn.lock().await;
        if was_written.try_recv().is_ok() {
            return Ok(());
        }
        drop(was_written);
        let others = std::mem::take(&mut *waiting()).into_iter();
        let others = others.filter(|other| other.epoch == epoch && !other.written.is_closed());
        let (mut rows, callers): (Vec<_>, Vec<_>) = others.map(|other| (other.row, other.written)).unzip();
        rows.push(row.clone());
        journal.remap(link, epoch, &rows, &[]).await?;
        callers.into_iter().for_each(|caller| _ = caller.send(()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use isthmus_journal::{Claim, ClaimRequest};
    use std::time::Duration;
    use storage_model::version::VersionId;
    use test_journal::MemoryJournal;

    #[tokio::test]
    async fn of_rows_that_wait_together_each_gets_its_own_answer() {
        let (journal, writer) = (MemoryJournal::default(), MapWriter::default());
        let link = LinkId { rule: "r".into(), bucket: "b".into(), peer: "p".into() };
        let terms = ClaimRequest { at_least: 2, lease: Duration::from_mins(10), patience: Duration::ZERO };
        let Ok(Claim::Owned { epoch }) = journal.claim(&link, "one", terms).await else { panic!("nobody else has it") };
        let write = async |(key, epoch): (&str, u64)| {
            let row =
                Mapped { key: key.into(), version_id: VersionId::NULL, remote_id: "id".into(), born: 1, state: 0 };
            writer.write(&journal, &link, epoch, &row).await.is_ok()
        };
        for (is_full, answers, keys) in [(true, [false; 3], &[][..]), (false, [true, false, true], &["a", "c"])] {
            journal.set_full(is_full);
            let turn = writer.turn.lock().await;
            let mut all = join_all([("a", epoch), ("fenced", epoch - 1), ("c", epoch)].map(&write));
            assert!(futures::poll!(&mut all).is_pending());
            drop(turn);
            assert_eq!(all.await, answers);
            let rows = journal.mapped(&link, None, None, 9).await.unwrap();
            assert_eq!(rows.iter().map(|row| &row.key).collect::<Vec<_>>(), keys);
        }
    }
}
