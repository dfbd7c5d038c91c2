//! The claim that binds a team's bucket at this site, and the protection of the settings that claims declare.
use super::Buckets;
use super::quota::Quota;
use super::state::StoredBucket;
use crate::{DocumentKind, Error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_core::shared_buckets::entry::Setting;
use storage_core::team_buckets::Team;

/// A strict class allows one entry for this much of a quota, which is the most that the headers of a request can hold.
const ENTRY_BYTES: u64 = 16 << 10;
/// The number of entries that even the smallest quota allows.
const ENTRIES_MIN: u64 = 100;

/// What a bucket's system object records of the claim that binds it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredClaim {
    /// The claim's name within the team's namespace.
    pub name: String,
    pub declared: BTreeSet<Setting>,
    pub versioning: Option<bool>,
    pub history_days: Option<u32>,
    /// Whether the bucket is deleted with the claim, provided that it is empty.
    pub deletes: bool,
}

impl StoredBucket {
    pub fn team(&self) -> Option<&Team> {
        self.sharing.as_ref()?.team.as_ref()
    }

    pub fn claim(&self) -> Option<&StoredClaim> {
        self.sharing.as_ref()?.claim.as_ref()
    }

    /// Whether the bucket's class keeps it at this site, and so outside all failover groups.
    pub fn stays_here(&self) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| sharing.stays_here && sharing.team.is_some())
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| sharing.is_strict && sharing.team.is_some())
    }

    /// Returns how many versions a strict class allows, and how many other entries. This bounds the bucket's metadata.
    pub(crate) fn entries_max(&self) -> Option<u64> {
        self.bucket.quota.bytes.filter(|_| self.is_strict()).map(|bytes| (bytes / ENTRY_BYTES).max(ENTRIES_MIN))
    }

    /// Returns the quota, whose limit on objects defaults to the limit on entries.
    pub(crate) fn quota(&self) -> Quota {
        Quota { objects: self.bucket.quota.objects.or(self.entries_max()), ..self.bucket.quota }
    }

    /// Names the resource that binds the bucket at this site.
    fn resource(&self) -> Option<String> {
        Some(format!("the Bucket resource {}/{}", self.team()?.namespace, self.claim()?.name))
    }

    /// Names the resource, here or at a peer, that declares a setting.
    pub fn declared_in(&self, setting: Setting) -> Option<String> {
        if self.claim().is_some_and(|claim| claim.declared.contains(&setting)) {
            return self.resource();
        }
        let (peer, _) = self.sharing.as_ref()?.declared_at.iter().find(|(_, settings)| settings.contains(&setting))?;
        Some(format!("a Bucket resource at {peer}"))
    }

    /// Refuses a change to a setting that a claim declares.
    pub(crate) fn check_undeclared(&self, setting: Setting) -> Result<(), Error> {
        self.refuse_change(setting.name(), self.declared_in(setting))
    }

    /// Refuses a change to a bucket configuration that a claim declares.
    pub(super) fn check_undeclared_document(&self, kind: DocumentKind) -> Result<(), Error> {
        match kind {
            DocumentKind::Lifecycle => self.refuse_change("lifecycle rules", self.declared_in(Setting::Expiry)),
            DocumentKind::Cors => self.check_undeclared(Setting::Cors),
            DocumentKind::Policy => self.check_undeclared(Setting::Policy),
            _ => Ok(()),
        }
    }

    /// Refuses any versioning state other than the declared one.
    pub fn check_versioning(&self, is_enabled: bool) -> Result<(), Error> {
        let differs = self.claim().is_some_and(|claim| claim.versioning == Some(!is_enabled));
        self.refuse_change("versioning", self.resource().filter(|_| differs))
    }

    /// Refuses to delete a bucket that its claim would create again.
    pub(crate) fn check_unclaimed(&self) -> Result<(), Error> {
        let Some(resource) = self.resource() else { return Ok(()) };
        Err(Error::Invalid(format!("bucket {} is bound by {resource}; delete that first", self.bucket.name)))
    }

    fn refuse_change(&self, what: &str, declared_in: Option<String>) -> Result<(), Error> {
        let Some(place) = declared_in else { return Ok(()) };
        Err(Error::Invalid(format!(
            "{place} declares the {what} of bucket {}; make the change there",
            self.bucket.name
        )))
    }
}

impl Buckets {
    /// Returns the team to which a bucket belongs.
    pub async fn team_of(&self, name: &str) -> Result<Option<Team>, Error> {
        Ok(self.stored_to_read(name).await?.team().cloned())
    }

    /// Names the resource that declares a bucket's quota, if any does.
    pub async fn quota_resource(&self, name: &str) -> Result<Option<String>, Error> {
        Ok(self.stored_to_read(name).await?.declared_in(Setting::Quota))
    }
}
