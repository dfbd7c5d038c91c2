//! The optional protocol features that a peer announced in its Hello frame. Older releases support fewer of them.
use crate::frame::{
    BUCKETS, CONTENTS, DECIDES, DRILLS, ENCRYPTS, LIVE_DRILLS, ONE_WAY_DRILLS, PIECES, POOLS, PROTECTS, READS,
    RECONCILES, RETURNS, UNDELETES,
};

/// The optional kinds of drill that a peer supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drilling {
    pub any: bool,
    /// Whether the peer supports one-way partitions.
    pub one_way: bool,
    /// Whether the peer supports live drills, which run on real buckets.
    pub live: bool,
}

impl Drilling {
    /// The feature name used in the error for a peer that does not support one-way partitions.
    pub const ONE_WAY: &str = "drills with a one-way partition";
    pub const LIVE: &str = "live drills";
}

/// The optional protocol features that one peer supports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Abilities {
    /// Whether the peer supports key range comparisons.
    pub(super) reconciles: bool,
    /// Whether the peer reports the settings of its buckets.
    pub(super) tells_of_buckets: bool,
    /// Whether the peer supports chunked transfer of large versions.
    pub(super) takes_pieces: bool,
    /// Whether the peer serves proxied reads of versions that have not been replicated to this site yet.
    pub(super) lends: bool,
    /// The optional kinds of drill that the peer supports.
    pub(super) drills: Drilling,
    /// Whether the peer can send versions back to the site that wrote them, so that this site can resync after data loss.
    pub(super) returns: bool,
    /// Whether the peer returns hashes of object data, for content comparisons.
    pub(super) tells_of_contents: bool,
    /// Whether the peer encrypts or rejects versions that must be encrypted, instead of storing them as plaintext.
    pub(super) encrypts: bool,
    /// Whether a site that may write delete markers at the peer may also remove them there.
    pub(super) undeletes: bool,
    /// Whether the peer keeps both of two conflicting null versions, and applies its bucket defaults to replicas.
    pub(super) protects: bool,
    /// Whether the peer supports a deciding site for conditional writes.
    pub(super) decides: bool,
    /// Whether the peer accepts connection pools and compression.
    pub(super) pools: bool,
    /// Whether the peer stages versions, and publishes them in order.
    pub(super) publishes: bool,
}

impl Abilities {
    /// Lists the features of this release that the peer does not support.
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

    /// Parses the feature names from a peer's Hello frame. Unknown names are ignored.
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
            decides: says(DECIDES),
            pools: says(POOLS),
            publishes: says(crate::ordered::PUBLISHES),
        }
    }
}
