//! Describes why a version has not reached the peer: a reason code that is safe to use as a metric label, and a
//! human-readable message.
use std::fmt;

/// The kind of reason. The words are kept in journals and travel in frames: never reuse one for another meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// The peer's `inbound` does not allow it, or the peer has no Peer document for this site.
    Grant,
    /// The bucket does not exist at the peer.
    Bucket,
    /// The far end never accepts this version, however often it is sent.
    Rejected,
    /// The far end cannot take it now: drives, journal, space or time.
    Unavailable,
    /// Its bytes arrived damaged.
    Digest,
    /// This site's store does not return it.
    OwnStore,
    /// It is stamped too far ahead of the peer's clock.
    ClockAhead,
    /// An older version of its key must be sent first.
    Order,
    /// A drill cuts the link.
    Drill,
    /// Unknown: an older build recorded no reason.
    #[default]
    Other,
}

impl Reason {
    /// All of them.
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
    /// The reasons for which a version may be parked; the others pass by themselves.
    pub const PARK: [Reason; 5] = [Reason::Grant, Reason::Bucket, Reason::Rejected, Reason::OwnStore, Reason::Other];

    /// The word in journals, frames and metrics.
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

    /// The reason with this word; an unknown word, from a newer build, is [`Reason::Other`].
    pub fn of(word: &str) -> Self {
        Reason::ALL.into_iter().find(|reason| reason.word() == word).unwrap_or_default()
    }
}

/// A reason, and the sentence for a person.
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
