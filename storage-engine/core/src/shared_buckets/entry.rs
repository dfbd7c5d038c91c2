//! The shared state of one bucket name: the bucket's identity and settings, and the tombstones of earlier buckets.
use crate::team_buckets::Team;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The tombstones that are kept for one name. A name that has this many is never merged automatically.
pub const TOMBSTONES_MAX: usize = 256;

/// Bucket IDs, each with a generation. A tombstone deletes every generation up to its own, so a higher one undoes it.
pub type Generations = BTreeMap<String, u64>;

crate::word_enum! {
    /// A setting that sites can share.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Setting {
        Owner = "owner",
        /// The [`Team`] to which the bucket belongs, as JSON.
        Team = "team",
        /// Whether Object Lock is enabled. It is never removed.
        Lock = "Object Lock",
        Retention = "default retention",
        Encryption = "default encryption",
        Quota = "quota",
        Policy = "policy",
        PublicAccess = "public access block",
        Ownership = "ownership controls",
        Acl = "ACL",
        /// The lifecycle rules without their transitions.
        Expiry = "expiry rules",
        Tags = "tags",
        Cors = "CORS",
        /// A setting of a later release, which is ignored.
        #[serde(other)]
        Unknown = "unknown setting",
    }
    /// Returns the setting's name in messages.
    pub fn name;
}

impl Setting {
    /// Whether a new copy of a bucket gets this setting even between sites that do not share settings.
    pub fn is_initial(self) -> bool {
        matches!(self, Setting::Owner | Setting::Team | Setting::Lock | Setting::Retention | Setting::Encryption)
    }
}

/// The last write to a setting: a last-writer-wins register. Removing the setting is a write too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Register {
    /// The hybrid logical clock of the site that made the write. No other site changes it.
    pub hlc: u64,
    pub origin: String,
    /// A digest that equivalent values have in common, or `None` for the default.
    pub digest: Option<String>,
    /// The setting's value. It is withheld from a peer with which the setting is not shared.
    pub text: Option<String>,
    /// The users whom the value grants something, but who are absent or somebody else at this site.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unmatched: BTreeSet<String>,
    /// The users whom the value grants something, but whose names have since passed to new users.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub former: BTreeSet<String>,
}

impl Register {
    /// Returns the position of this write among all writes to the setting.
    pub fn rank(&self) -> (u64, &str, Option<&str>) {
        (self.hlc, &self.origin, self.digest.as_deref())
    }

    /// Whether this site's user of that name must gain nothing from the value.
    pub fn excludes(&self, user: &str) -> bool {
        self.unmatched.contains(user) || self.former.contains(user)
    }
}

/// A bucket that exists at a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedBucket {
    /// The bucket's identity: the ID under which it was first created, and those of the buckets that were merged with it.
    pub ids: Generations,
    pub settings: BTreeMap<Setting, Register>,
}

impl SharedBucket {
    /// Whether this bucket and `other` are copies of the same bucket.
    pub fn is_same(&self, other: &SharedBucket) -> bool {
        self.ids.keys().any(|id| other.ids.contains_key(id))
    }

    /// Whether one of these tombstones is for this bucket.
    pub fn is_deleted(&self, tombstones: &Generations) -> bool {
        is_deleted(&self.ids, tombstones)
    }

    /// Returns the digest of a setting, or `None` if it has its default.
    pub fn digest(&self, setting: Setting) -> Option<&str> {
        self.settings.get(&setting)?.digest.as_deref()
    }

    /// Returns the team to which the bucket belongs.
    pub fn team(&self) -> Option<Team> {
        serde_json::from_str(self.settings.get(&Setting::Team)?.text.as_ref()?).ok()
    }

    /// Returns the settings whose values differ between this bucket and `other`.
    pub fn differences(&self, other: &SharedBucket) -> BTreeSet<Setting> {
        let all = self.settings.keys().chain(other.settings.keys()).copied();
        all.filter(|setting| self.digest(*setting) != other.digest(*setting)).collect()
    }

    /// Undoes the deletions that these tombstones record.
    pub fn revive(&mut self, tombstones: &Generations) {
        for (id, generation) in &mut self.ids {
            *generation = tombstones.get(id).map_or(0, |deleted| deleted.saturating_add(1)).max(*generation);
        }
    }
}

/// Whether a tombstone covers the bucket with this identity.
pub fn is_deleted(ids: &Generations, tombstones: &Generations) -> bool {
    ids.iter().any(|(id, generation)| tombstones.get(id) >= Some(generation))
}

/// Returns the tombstones for a bucket that is being deleted. Following another site's deletion adds none, because the
/// bucket's other IDs may live on elsewhere.
pub fn tombstones_for(ids: &Generations, known: &Generations, now_millis: u64) -> Generations {
    if is_deleted(ids, known) {
        return Generations::new();
    }
    ids.iter().map(|(id, generation)| (id.clone(), now_millis.max(*generation))).collect()
}

/// Returns every bucket ID that is in `left` or `right`, with the higher of its generations.
pub fn union(left: &Generations, right: &Generations) -> Generations {
    let mut all = left.clone();
    all.extend(right.iter().filter(|(id, it)| left.get(*id) < Some(*it)).map(|(id, it)| (id.clone(), *it)));
    all
}

/// Whether `part` would add nothing to `all`.
pub fn includes(all: &Generations, part: &Generations) -> bool {
    part.iter().all(|(id, generation)| all.get(id) >= Some(generation))
}

/// Keeps the newest tombstones, and those of the `present` bucket.
pub fn trim(tombstones: Generations, present: Option<&SharedBucket>) -> Generations {
    let mut all = Vec::from_iter(tombstones);
    all.sort_by_key(|(id, generation)| Reverse((present.is_some_and(|it| it.ids.contains_key(id)), *generation)));
    all.into_iter().take(TOMBSTONES_MAX).collect()
}
