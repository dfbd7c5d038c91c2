//! [`Notice`]: the state of one bucket name that a store sends to a peer, and what the notices of two stores allow.
use super::entry::{Generations, Setting, SharedBucket, includes};
use super::sample::Sample;
use super::scope::Rejection;
use crate::recovery_window::keep::KeepSetting;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The directions in which a site, or a pair of sites, allows a bucket to be replicated, and whether settings are included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consent {
    pub sends: bool,
    pub receives: bool,
    pub settings: bool,
}

impl Consent {
    /// Whether the bucket may be replicated in at least one direction.
    pub fn is_given(self) -> bool {
        self.sends || self.receives
    }
}

/// Why a store has not followed its peer's notice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The bucket was deleted elsewhere, but is not empty here.
    HoldsData,
    /// The peer's bucket is another bucket, with these differences. Without any, their objects or their past keep them apart.
    Unrelated(BTreeSet<Setting>),
    /// The store refuses a setting, for this reason.
    CannotApply(String),
    /// The bucket has taken a default encryption for which the store has no master key, for this reason.
    LacksKey(String),
}

/// The state of one bucket name at one store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    pub consent: Consent,
    pub bucket: Option<SharedBucket>,
    /// The bucket's ID in this store alone.
    pub local_id: String,
    pub tombstones: Generations,
    /// The settings that this site's configuration or claim owns. They are sent, but never taken.
    pub declared: BTreeSet<Setting>,
    /// For each user whom the settings name, a mark by which the peer can tell whether its user of that name is the same.
    pub users: BTreeMap<String, serde_json::Value>,
    /// The reason why the store does not share the bucket although it is selected.
    pub skipped: Option<String>,
    pub obstacle: Option<Obstacle>,
    /// The class through which the site shares the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// If a claim binds the bucket at this site, the settings that it declares.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed: Option<BTreeSet<Setting>>,
    /// For a team's bucket, the origin with which this store stamps its writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Why the site gives no consent to the peer's bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Rejection>,
    /// What the bucket keeps. A difference is merged, and is never a conflict. External stores and earlier releases send none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<KeepSetting>,
    /// What the bucket holds, while only its objects keep it apart from some peer's bucket of the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sample: Option<Sample>,
}

impl Notice {
    /// Returns what both sites allow for the bucket, with the directions as seen from this site.
    pub fn agreed(&self, theirs: &Notice) -> Consent {
        let is_shared = self.skipped.is_none() && theirs.skipped.is_none();
        Consent {
            sends: is_shared && self.consent.sends && theirs.consent.receives,
            receives: is_shared && self.consent.receives && theirs.consent.sends,
            settings: self.consent.settings && theirs.consent.settings,
        }
    }

    /// Whether a setting should be equal at both sites. Expiry rules may differ under one-way replication, so that no site can
    /// shorten the history of its archive.
    pub fn compares(&self, theirs: &Notice, setting: Setting) -> bool {
        let agreed = self.agreed(theirs);
        setting != Setting::Unknown && (setting != Setting::Expiry || agreed.sends && agreed.receives)
    }

    /// Whether this site follows the peer's changes to a setting.
    pub fn takes(&self, theirs: &Notice, setting: Setting) -> bool {
        let agreed = self.agreed(theirs);
        agreed.receives && agreed.settings && self.compares(theirs, setting) && !self.declared.contains(&setting)
    }

    /// Whether the bucket exists and has Object Lock.
    pub(super) fn has_lock(&self) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| bucket.digest(Setting::Lock).is_some())
    }

    /// Returns the bucket, unless either site knows that it was deleted.
    pub fn living(&self, theirs: &Notice) -> Option<&SharedBucket> {
        self.bucket.as_ref().filter(|it| !it.is_deleted(&self.tombstones) && !it.is_deleted(&theirs.tombstones))
    }

    /// Whether this site may receive objects from `source`: it has the same bucket, and has applied every shared setting.
    pub fn is_ready_for(&self, source: &Notice) -> bool {
        let Some((here, there)) = self.living(source).zip(source.living(self)) else { return false };
        let mut taken = there.settings.iter().filter(|(setting, _)| self.takes(source, **setting));
        self.agreed(source).receives
            && !matches!(self.obstacle, Some(Obstacle::LacksKey(_)))
            && includes(&here.ids, &there.ids)
            && taken.all(|(setting, sent)| here.settings.get(setting).is_some_and(|held| held.rank() >= sent.rank()))
    }

    /// Returns the notice without the values that the peer does not need. Digests stay, so that the peer can
    /// still compare them.
    pub fn redacted(mut self) -> Notice {
        // An archive tells the settings too, so that its source can restore the bucket.
        let settings = self.consent.settings;
        if !self.consent.is_given() {
            return Notice { rejection: self.rejection, ..Notice::default() };
        }
        if self.skipped.is_some() {
            return Notice { consent: self.consent, skipped: self.skipped, ..Notice::default() };
        }
        let registers = self.bucket.iter_mut().flat_map(|bucket| &mut bucket.settings);
        for (_, register) in registers.filter(|(setting, _)| !(settings || setting.is_initial())) {
            register.text = None;
        }
        let owner = self.bucket.as_ref().and_then(|bucket| bucket.settings.get(&Setting::Owner)?.text.as_ref());
        self.users.retain(|name, _| settings || Some(name) == owner);
        self
    }
}
