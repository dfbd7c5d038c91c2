//! The optional protocol features that a peer announced in its Hello frame. Older releases support fewer of them.
use crate::peer::frame::{
    BUCKETS, CONTENTS, DRILLS, ENCRYPTS, LIVE_DRILLS, ONE_WAY_DRILLS, PIECES, PROTECTS, READS, RECONCILES, RETURNS,
    UNDELETES,
};

/// The optional kinds of drill that a peer supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drilling {
    pub any: bool,
    /// Whether the peer supports one-way partitions.
    pub one_way: bool,
    /// Whether the peer supports live drills.
    pub live: bool,
}

impl Drilling {
    /// The feature name used in the error for a peer that does not support one-way partitions.
    pub const ONE_WAY: &str = "drills with a one-way partition";
    pub const LIVE: &str = "live drills";
}

/// The abilities of one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Abilities {
    /// It answers questions about ranges of keys.
    pub(super) reconciles: bool,
    /// It answers questions about its buckets.
    pub(super) tells_of_buckets: bool,
    /// It accepts large versions in pieces.
    pub(super) takes_pieces: bool,
    /// It answers reads of versions that are not here yet.
    pub(super) lends: bool,
    /// The drills it takes part in.
    pub(super) drills: Drilling,
    /// It returns versions to the site that wrote them.
    pub(super) returns: bool,
    /// It returns hashes of the bytes it reads.
    pub(super) tells_of_contents: bool,
    /// It keeps no version plain that must be encrypted.
    pub(super) encrypts: bool,
    /// It accepts the removal of a delete marker wherever it accepts delete markers.
    pub(super) undeletes: bool,
    /// It keeps both of two null versions, and applies its bucket defaults to replicas.
    pub(super) protects: bool,
}

impl Abilities {
    /// The abilities of current builds that it lacks.
    pub(super) fn lacks(&self) -> Vec<&'static str> {
        let all = [
            (self.reconciles, "comparisons"),
            (self.tells_of_buckets, "bucket checks"),
            (self.takes_pieces, "chunked transfer of large versions"),
            (self.lends, "proxied reads"),
            (self.returns, "resync after data loss"),
            (self.tells_of_contents, "content comparisons"),
            (self.encrypts, "encrypted versions"),
            (self.undeletes, "removal of delete markers"),
            (self.protects, "keeping conflicting null versions, and bucket defaults for replicas"),
        ];
        all.into_iter().filter(|(has, _)| !has).map(|(_, what)| what).collect()
    }

    /// Takes the abilities named in a Hello; unknown ones are ignored.
    pub(super) fn of(features: &[String]) -> Self {
        let says = |ability: &str| features.iter().any(|f| f == ability);
        Abilities {
            reconciles: says(RECONCILES),
            tells_of_buckets: says(BUCKETS),
            takes_pieces: says(PIECES),
            lends: says(READS),
            returns: says(RETURNS),
            drills: Drilling { any: says(DRILLS), one_way: says(ONE_WAY_DRILLS), live: says(LIVE_DRILLS) },
            tells_of_contents: says(CONTENTS),
            encrypts: says(ENCRYPTS),
            undeletes: says(UNDELETES),
            protects: says(PROTECTS),
        }
    }
}
