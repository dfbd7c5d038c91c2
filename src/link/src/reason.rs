//! Describes why a version has not reached the peer: a reason code that is safe to use as a metric label, and a
//! human-readable message.
use std::fmt;

word_enum! {
    /// The reason code for a replication failure. The codes are stored in journals and sent to peers, so their meanings
    /// must never change.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Reason {
        /// The peer does not allow the write: it has no Peer resource for this site, or no `inbound` entry there permits the write.
        Grant = "grant",
        /// The bucket does not exist at the peer.
        Bucket = "bucket",
        /// The destination rejects this version permanently.
        Rejected = "rejected",
        /// The destination is temporarily unable to accept the version, because of its drives, journal, free space or a
        /// timeout.
        Unavailable = "unavailable",
        /// The object data failed its checksum on arrival.
        Digest = "digest",
        /// The local store cannot return the version.
        OwnStore = "own_store",
        /// The version's timestamp is too far ahead of the peer's clock.
        ClockAhead = "clock_ahead",
        /// An older version of the same key must be sent first.
        Order = "order",
        /// A failover drill has disconnected the link.
        Drill = "drill",
        /// The reason is unknown, for example because an older release did not record it.
        #[default]
        Other = "other",
    }
    /// The reason code as written in journals, frames and metrics.
    pub fn word;
    /// All reason codes.
    pub const ALL;
}

impl Reason {
    /// The reasons for which a version can be parked. The others resolve without manual action.
    pub const PARK: [Reason; 5] = [Reason::Grant, Reason::Bucket, Reason::Rejected, Reason::OwnStore, Reason::Other];

    /// Parses a reason code. An unknown code from a newer release becomes [`Reason::Other`].
    pub fn of(word: &str) -> Self {
        Reason::ALL.into_iter().find(|reason| reason.word() == word).unwrap_or_default()
    }
}

/// A reason code with a human-readable message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Why {
    pub reason: Reason,
    pub message: String,
}

impl Why {
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Why { reason, message: message.into() }
    }

    /// Whether the peer's grant covers the key, but refuses deletes. Peers of release 0.4.0 say that only in the message.
    pub fn is_refused_delete(&self) -> bool {
        const PHRASES: [&str; 3] =
            ["does not allow deletes", "takes no permanent deletes", "does not allow versionDeletes"];
        self.reason == Reason::Grant && PHRASES.iter().any(|phrase| self.message.contains(phrase))
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_leads_back_to_its_reason() {
        for reason in Reason::ALL {
            assert_eq!(Reason::of(reason.word()), reason);
        }
        assert_eq!(Reason::of("quota"), Reason::Other);
    }
}
