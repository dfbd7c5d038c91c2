//! The requests of the private API about recoverable data and the ordered change feed, and their responses.
//! Times are Unix milliseconds.
use super::{Entry, HistoryPage, HistoryQuery, Position, RemoteClock, SettingChange};
use crate::metadata::audit::deletes::{DeleteQuery, DeleteRecord};
use crate::metadata::feed::ordered::{OrderedBatch, Setting};
use crate::metadata::lifecycle_place::Place;
use crate::metadata::site_roles::PastOutage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_core::feed::Cursor;
use storage_core::lifecycle::Amount;
use storage_core::team_buckets::Team;

/// The name of a [`Request`] in the private API.
pub const OPERATION: &str = "recovery";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    History(HistoryQuery),
    Entry { bucket: String, key: String, id: [u8; 16] },
    Incarnations { bucket: String },
    SettingChanges { bucket: String, incarnation: String, since_millis: u64 },
    Usage,
    Revive { bucket: String, incarnation: String, as_of_millis: u64 },
    ReviveOwnSettings { bucket: String, as_of_millis: u64 },
    Space,
    Free(Free),
    FreeOld(FreeOld),
    FreeWritten(FreeWritten),
    Removal { bucket: String, key: String, id: [u8; 16] },
    Deletes(DeleteQuery),
    Erase(Erase),
    PeerClock { site: String },
    NotePeerClock { site: String, since_millis: u64, ahead_millis: i64 },
    SetOrder { bucket: String, consumer: String, setting: Setting },
    Changes { bucket: String, consumer: String, cursor: Option<Cursor>, limit: usize },
}

/// The response to the [`Request`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    History(HistoryPage),
    Entry(Option<Entry>),
    Incarnations(Vec<Incarnation>),
    SettingChanges(Vec<SettingChange>),
    Usage(Vec<Recoverable>),
    Revive(()),
    ReviveOwnSettings(()),
    Space(Vec<BucketSpace>),
    Free(Freed),
    FreeOld(FreedOld),
    FreeWritten(Freed),
    Removal(Option<Removal>),
    Deletes(Vec<DeleteRecord>),
    Erase(Erased),
    PeerClock(RemoteClock),
    NotePeerClock(()),
    /// The bits of [`OrderedBatch::ordered_from`].
    SetOrder(u64),
    Changes(OrderedBatch),
}

/// What is kept for a bucket name. Delete markers are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recoverable {
    pub bucket: String,
    pub is_deleted: bool,
    /// The recovery window, which may be `UNLIMITED_DAYS`, or `None` if it was removed.
    pub days: Option<u32>,
    pub versions: u64,
    pub bytes: u64,
    pub limit_bytes: Option<u64>,
    pub limit_versions: Option<u64>,
    /// Whether writes are refused because of a limit.
    pub is_at_limit: bool,
    /// The earliest time whose state is fully kept, not counting earlier buckets of this name.
    pub complete_since_millis: Option<u64>,
}

/// One of the buckets that have had a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    pub id: String,
    pub created_millis: u64,
    pub deleted_millis: Option<u64>,
    /// The earliest time whose state is fully kept, or `None` without a recovery window.
    pub complete_since_millis: Option<u64>,
    pub object_lock: bool,
    /// The settings that can expose or delete objects, each with the time of its last change. Only release 0.3 reads this.
    pub settings_millis: Vec<(String, u64)>,
    /// Its last owner. Release 0.4.0 does not report one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Ownership>,
    /// Whether the history may lack the outcome of a forced failover for now. Release 0.4.0 does not report that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reconciling: bool,
    /// The outages of its failover groups. Release 0.4.0 reports none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<PastOutage>,
}

/// To whom a bucket belongs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ownership {
    /// The user who created it. Without one, it belongs to the site's first user.
    pub user: Option<String>,
    pub team: Option<Team>,
    /// When it was last assigned to a team, or taken from one. The team with which it was created has a time in 1970.
    pub assigned_millis: u64,
}

/// Asks to free what this store removed up to a time. Repeat it with each [`Freed::next`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Free {
    pub bucket: String,
    pub before_millis: u64,
    pub dry_run: bool,
    pub after: Option<Position>,
}

/// Asks to free the versions that only the window holds, and that were noncurrent by a time. Repeat it with each
/// [`FreedOld::next`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FreeOld {
    pub bucket: String,
    pub before_millis: u64,
    pub dry_run: bool,
    pub place: Option<Place>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FreedOld {
    pub amount: Amount,
    /// The versions that stay, because Object Lock protects them.
    pub locked: u64,
    /// The versions that stay, because a peer or a notification target has yet to get them, or their keys have late writes.
    pub waiting: u64,
    pub next: Option<Place>,
}

/// What a bucket holds besides its recoverable data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BucketSpace {
    pub bucket: String,
    /// `None` until the first count has ended.
    pub counted: Option<Counted>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counted {
    pub current: Amount,
    pub noncurrent: Amount,
    /// The open multipart uploads, and the size of their parts.
    pub uploads: Amount,
    /// When the count began.
    pub at_millis: u64,
}

/// Asks to free the noncurrent and kept versions that were written after a time. Repeat it with each [`Freed::next`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FreeWritten {
    pub bucket: String,
    pub after_millis: u64,
    pub dry_run: bool,
    pub after: Option<Position>,
}

/// The permanent delete of a version, as its tombstone records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The date of the delete. A lifecycle rule dates it with the day on which it was due.
    pub millis: u64,
    pub is_by_lifecycle: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Freed {
    pub versions: u64,
    pub bytes: u64,
    /// How many of the versions an ordered link has yet to send.
    #[serde(default)]
    pub unsent: u64,
    /// The selected versions that stay, because Object Lock protects them.
    #[serde(default)]
    pub locked: u64,
    pub next: Option<Position>,
}

/// Asks to erase the live and kept versions of keys or prefixes. Repeat it with each [`Erased::next`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Erase {
    pub bucket: String,
    pub key: String,
    /// Further keys or prefixes to erase. Release 0.3 ignores them.
    #[serde(default)]
    pub more_keys: Vec<String>,
    pub is_prefix: bool,
    /// When the erasure began. What was written later stays.
    pub through_millis: u64,
    /// Whether a version that is dated in the future stays too, because clients may have written it since. Release 0.4.0 ignores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spares_future: bool,
    pub dry_run: bool,
    pub step: Option<EraseStep>,
}

/// The result of one step. The data has left the drives if no step reports anything as `locked` or `remaining`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Erased {
    /// The store's time. Release 0.3 sends none, and leaves metadata, tags and refused uploads on its drives.
    pub now_millis: Option<u64>,
    pub versions: u64,
    pub bytes: u64,
    /// The unfinished multipart uploads.
    pub uploads: u64,
    /// The versions and uploads that were deleted before, and whose metadata or tags were left.
    pub remnants: u64,
    /// The versions that stay, because they were written after the erasure began.
    pub later: u64,
    /// The keys or prefixes of the request under which something was found.
    pub matched: BTreeSet<String>,
    /// The versions that Object Lock protects.
    pub locked: u64,
    /// Sentences that say where data may be left.
    pub remaining: Vec<String>,
    pub next: Option<EraseStep>,
}

/// Where an erasure continues.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EraseStep(pub(crate) Stage);

/// The stages of an erasure in their order, each with the last key that is finished.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    Uploads(Option<String>),
    /// Deletes the versions. The number is the position among the request's keys.
    Versions(usize, Option<String>),
    /// The position among the searches for each key in each bucket, and where that search continues.
    Packs(usize, Option<String>),
    Tiers(Option<String>),
    Shards,
    /// Erases the traces on the drives. It has the number of each unfinished drive, and the position of its next step.
    Drives(Vec<(usize, u64)>),
}
