//! Describes why a version has not reached the peer: a reason code that is safe to use as a metric label, and a
//! human-readable message.
use std::fmt;

/// The reason code for a replication failure. The codes are stored in journals and sent to peers, so their meanings
/// must never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// The peer does not allow the write: it has no Peer resource for this site, or no `inbound` entry there permits the write.
    Grant,
    /// The bucket does not exist at the peer.
    Bucket,
    /// The destination rejects this version permanently.
    Rejected,
    /// The destination is temporarily unable to accept the version, because of its drives, journal, free space or a
    /// timeout.
    Unavailable,
    /// The object data failed its checksum on arrival.
    Digest,
    /// The local store cannot return the version.
    OwnStore,
    /// The version's timestamp is too far ahead of the peer's clock.
    ClockAhead,
    /// An older version of the same key must be sent first.
    Order,
    /// A failover drill has disconnected the link.
    Drill,
    /// The reason is unknown, for example because an older release did not record it.
    #[default]
    Other,
}

impl Reason {
    /// All reason codes.
    pub const ALL: [Reason; 10] = [
        Reason::Grant,
        Reason::Bucket,
        Reason::Rejected,
        Reason::Unavailable,
        Reason::Digest,
        Reason::OwnStore,
        Reason::ClockAhead,
        Reason::Order,
        Reason::Drill,
        Reason::Other,
    ];
    /// The reasons for which a version can be parked. The others resolve without manual action.
    pub const PARK: [Reason; 5] = [Reason::Grant, Reason::Bucket, Reason::Rejected, Reason::OwnStore, Reason::Other];

    /// The reason code as written in journals, frames and metrics.
    pub fn word(self) -> &'static str {
        match self {
            Reason::Grant => "grant",
            Reason::Bucket => "bucket",
            Reason::Rejected => "rejected",
            Reason::Unavailable => "unavailable",
            Reason::Digest => "digest",
            Reason::OwnStore => "own_store",
            Reason::ClockAhead => "clock_ahead",
            Reason::Order => "order",
            Reason::Drill => "drill",
            Reason::Other => "other",
        }
    }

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
