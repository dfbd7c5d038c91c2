//! Fences the former owners of an incoming link. Each new owner sends a higher epoch (fencing token), and the receiver refuses
//! every epoch below the highest that it has seen.
use super::retry;
use isthmus_journal::Journal;
use isthmus_link::{Reason, Why};
use isthmus_peer::Ack;
use isthmus_report::cause::DestinationCause;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;

/// How long a cached epoch is trusted before the journal is asked again, where another replicator of this site may have
/// recorded a higher one. This check is only a second safeguard: a sender that has lost its lease stops by itself.
const FRESH_MS: u64 = 2_000;

/// A link of another site. Its text, `SITE/NAME`, is the key of its epoch in the journal.
#[derive(Clone, Copy)]
pub(super) struct IncomingLink<'a> {
    /// The sender's site ID. It comes from the certificate, so no site can fence the links of another.
    pub site: &'a str,
    /// The name that the sender gives the link.
    pub name: &'a str,
}

impl fmt::Display for IncomingLink<'_> {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        write!(out, "{}/{}", self.site, self.name)
    }
}

/// A cache of the journal's highest epoch for each incoming link, so that most versions need no call to the journal.
#[derive(Default)]
pub(crate) struct Epochs(Mutex<BTreeMap<String, Seen>>);

#[derive(Clone, Copy)]
struct Seen {
    highest: u64,
    /// When the journal last confirmed the epoch, in Unix milliseconds.
    confirmed_at: u64,
}

impl Epochs {
    /// Checks that the sender of `epoch` still owns the link.
    ///
    /// # Errors
    /// [`Ack::Fenced`] if it does not, and [`Ack::Retry`] if the journal cannot tell.
    pub(super) async fn check(
        &self,
        journal: &dyn Journal,
        link: IncomingLink<'_>,
        epoch: u64,
        now: u64,
    ) -> Result<(), Ack> {
        let key = link.to_string();
        let cached = self.0.lock().get(&key).copied();
        let is_fresh = |seen: Seen| now.saturating_sub(seen.confirmed_at) < FRESH_MS;

        let highest = match cached {
            Some(seen) if epoch <= seen.highest && is_fresh(seen) => seen.highest,
            // A new epoch is made durable before anything is applied under it.
            _ => {
                let highest = journal.see_epoch(&key, epoch).await.map_err(ack_journal_error)?;
                self.0.lock().insert(key, Seen { highest, confirmed_at: now });
                highest
            }
        };
        debug_assert!(highest >= epoch, "the journal has recorded the sender's epoch, or a higher one");

        if epoch < highest { Err(Ack::Fenced { highest }) } else { Ok(()) }
    }
}

fn ack_journal_error(error: isthmus_journal::Error) -> Ack {
    match error {
        isthmus_journal::Error::Full(_) => retry(DestinationCause::Full.why(error)),
        _ => retry(Why::new(Reason::Unavailable, error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_journal::MemoryJournal;

    const LINK: IncomingLink = IncomingLink { site: "fra", name: "rule/bucket" };

    #[tokio::test]
    async fn a_new_epoch_is_saved_under_the_name_of_its_site_and_fences_only_that_link() {
        let journal = MemoryJournal::default();
        let epochs = Epochs::default();
        assert_eq!(epochs.check(&journal, LINK, 2, 0).await, Ok(()));
        assert_eq!(journal.see_epoch("fra/rule/bucket", 0).await.unwrap(), 2);

        assert_eq!(epochs.check(&journal, LINK, 1, 0).await, Err(Ack::Fenced { highest: 2 }));
        assert_eq!(epochs.check(&journal, IncomingLink { site: "waw", ..LINK }, 1, 0).await, Ok(()));
    }

    #[tokio::test]
    async fn an_epoch_that_another_replicator_has_seen_applies_once_the_cache_is_stale() {
        let journal = MemoryJournal::default();
        let epochs = Epochs::default();
        epochs.check(&journal, LINK, 1, 0).await.unwrap();
        Epochs::default().check(&journal, LINK, 2, 0).await.unwrap();

        assert_eq!(epochs.check(&journal, LINK, 1, FRESH_MS - 1).await, Ok(()));
        assert_eq!(epochs.check(&journal, LINK, 1, FRESH_MS).await, Err(Ack::Fenced { highest: 2 }));
    }
}
