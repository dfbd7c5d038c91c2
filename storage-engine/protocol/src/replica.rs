//! What a store answers when it receives versions of another site, or compares its own with them.
use storage_model::version::Version;

/// The outcome of applying a replica from another site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Applied {
    /// The replica contained new state, which was stored.
    Applied,
    /// This store already had all of the replica's state.
    AlreadyPresent,
    /// The version has been permanently deleted here, and stays deleted.
    Superseded,
    /// The version is new here but came without its data. The sender must send it again with the data.
    NeedsBody,
}

/// The full replicated state of a range of keys. It includes tombstones, and versions for which only tag or Object Lock
/// changes have arrived so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stretch {
    /// The versions, sorted by key. The order within a key is unspecified.
    pub versions: Vec<Version>,
    /// The last key that the result covers, or `None` if it reaches the end of the bucket.
    pub through: Option<String>,
}
