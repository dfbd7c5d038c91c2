//! Stores what a bucket needs to be shared with other sites: its identity, the stamps of its settings, and tombstones.
//!
//! The identity is a field of the bucket's own system object, so neither exists without the other. A tombstone is written
//! before the deletion, and counts only once that bucket is gone.
use super::document::StoredDocument;
use super::state::{HistoryLimit, Sharing, StoredBucket};
use super::{Buckets, name, to_content};
use crate::metadata::system::document::{DocumentContent, RACES_MAX, is_race};
use crate::{Bucket, DocumentKind, Error};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::shared_buckets::KeepSetting;
use storage_core::shared_buckets::entry::{Generations, Setting, tombstones_for, trim, union};
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Order};

const PREFIX: &str = "deleted-bucket/";
const FIELD: &str = "tombstones";

/// The tombstones of one bucket name.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Deletions {
    confirmed: Generations,
    /// The tombstones of the last deletion that began here, which may have failed, and the local ID of that bucket.
    last: Generations,
    last_id: String,
}

impl Deletions {
    fn tombstones(&self, present: Option<BucketId>) -> Generations {
        let has_survived = present.is_some_and(|id| id.0.to_string() == self.last_id);
        if has_survived { self.confirmed.clone() } else { union(&self.confirmed, &self.last) }
    }
}

/// Everything that is stored under one bucket name.
#[derive(Default)]
pub struct StoredName {
    pub held: Option<StoredBucket>,
    pub documents: BTreeMap<DocumentKind, StoredDocument>,
    pub tombstones: Generations,
}

/// The bucket into which a replica is written. Requests spell it `NAME` or `NAME@ID`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaBucket<'a> {
    pub(crate) name: &'a str,
    /// If set, a bucket that was recreated with the same name does not match.
    pub(crate) id: Option<BucketId>,
}

impl ReplicaBucket<'_> {
    /// Parses the spelling of requests. No bucket has a malformed ID, so that is [`Error::NoSuchBucket`].
    fn parse(text: &str) -> Result<ReplicaBucket<'_>, Error> {
        let Some((name, id)) = text.split_once('@') else { return Ok(ReplicaBucket { name: text, id: None }) };
        let id = uuid::Uuid::try_parse(id).map_err(|_| Error::NoSuchBucket(name.to_owned()))?;
        Ok(ReplicaBucket { name, id: Some(BucketId(id)) })
    }
}

impl Buckets {
    /// Lists the names that have a bucket or a tombstone. With `only_selected`, lists the buckets that were selected last.
    pub async fn names_to_share(&self, only_selected: bool) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        for bucket in self.list().await? {
            if !only_selected || self.is_selected(&bucket.name).await? {
                names.insert(bucket.name);
            }
        }
        if !only_selected {
            names.extend(self.system.documents(PREFIX).await?.iter().map(|it| it.key[PREFIX.len()..].to_owned()));
        }
        Ok(names)
    }

    /// Reads a bucket with its configurations, and the tombstones of its name.
    pub async fn stored_name(&self, name: &str) -> Result<StoredName, Error> {
        let held = self.current(name).await?;
        let id = held.as_ref().map(|held| held.bucket.id);
        let documents = match id {
            Some(id) => self.stored_documents(id).await?,
            None => BTreeMap::new(),
        };
        Ok(StoredName { held, documents, tombstones: self.deletions(name).await?.0.tombstones(id) })
    }

    /// Writes a shared bucket's system object, if its state is still `seen`.
    pub async fn swap_shared_bucket(
        &self,
        bucket: &Bucket,
        sharing: &Sharing,
        seen: Option<&Order>,
    ) -> Result<(), Error> {
        name::check(&bucket.name)?;
        if let Some(order) = seen.cloned() {
            let sharing = Some(Arc::new(sharing.clone()));
            Box::pin(self.keep_own_settings(&StoredBucket {
                bucket: bucket.clone(),
                order,
                is_marked: false,
                sharing,
            }))
            .await?;
        }
        let swapped = self.swap_bucket(&bucket.name, seen, Some(&to_content(bucket, Some(sharing), false))).await;
        self.lifecycles.forget(bucket.id);
        swapped.map(drop)
    }

    /// Merges what a peer's copy of a bucket keeps, where that keeps more. `source` is the peer's site if it is a one-way source.
    pub async fn merge_keep_setting(
        &self,
        name: &str,
        theirs: &KeepSetting,
        source: Option<&str>,
    ) -> Result<(), Error> {
        let merge = |bucket: &mut Bucket, sharing: &mut Sharing| {
            sharing.merge_keep_setting(bucket, theirs, false);
            sharing.versioning_sources.extend(source.filter(|_| theirs.is_versioning_requested).map(String::from));
        };
        self.change_sharing(name, &merge).await
    }

    /// Ends the lengths of a bucket's window that no resource of this site sets. The window follows with the next round.
    pub async fn clear_lengths(&self, name: &str) -> Result<(), Error> {
        let clear = |_: &mut Bucket, sharing: &mut Sharing| {
            sharing.lengths.clear(sharing.declared_days.is_some().then_some(self.system.origin.as_str()));
        };
        match self.change_sharing(name, &clear).await {
            // A resource may name a bucket that does not exist.
            Err(Error::NoSuchBucket(_)) => Ok(()),
            cleared => cleared,
        }
    }

    async fn change_sharing(
        &self,
        name: &str,
        change: &(dyn Fn(&mut Bucket, &mut Sharing) + Sync),
    ) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let held = self.stored_bucket(name).await?;
            let before = held.sharing.as_deref().cloned().unwrap_or_else(|| Sharing::alone(&held.bucket));
            let (mut bucket, mut sharing) = (held.bucket.clone(), before.clone());
            change(&mut bucket, &mut sharing);
            if bucket == held.bucket && sharing == before {
                return Ok(());
            }
            match Box::pin(self.swap_shared_bucket(&bucket, &sharing, Some(&held.order))).await {
                Err(error) if is_race(&error) => {}
                swapped => return swapped,
            }
        }
        Err(Error::unavailable(format!("bucket {name} is being modified concurrently; retry the request")))
    }

    /// Whether site replication or an explicit recovery window keeps the bucket's versioning enabled.
    pub(crate) async fn enforces_versioning(&self, name: &str) -> Result<bool, Error> {
        let sharing = self.current(name).await?.and_then(|held| held.sharing);
        Ok(sharing.is_some_and(|sharing| sharing.is_selected || sharing.has_explicit_window()))
    }

    /// Whether site replication or a recovery window selects the bucket.
    async fn is_selected(&self, name: &str) -> Result<bool, Error> {
        let sharing = self.current(name).await?.and_then(|held| held.sharing);
        Ok(sharing.is_some_and(|sharing| sharing.is_selected || sharing.recovery.is_some()))
    }

    pub(crate) async fn history_window(&self, bucket: &Bucket) -> Result<Option<HistoryLimit>, Error> {
        let held = self.current(&bucket.name).await?.filter(|held| held.bucket.id == bucket.id);
        Ok(held.and_then(|held| held.history_limit()))
    }

    /// Looks up the bucket of a replica. `NAME@ID` means only the bucket with that ID, and not a recreated one.
    pub(crate) async fn bucket_of_replica(&self, name: &str) -> Result<Bucket, Error> {
        self.find_replica_bucket(ReplicaBucket::parse(name)?).await
    }

    /// Looks up a bucket by name, and checks its ID if one is given.
    pub(crate) async fn find_replica_bucket(&self, wanted: ReplicaBucket<'_>) -> Result<Bucket, Error> {
        let bucket = self.stored_bucket(wanted.name).await?.bucket;
        let was_recreated = wanted.id.is_some_and(|id| id != bucket.id);
        if was_recreated {
            return Err(Error::NoSuchBucket(bucket.name));
        }
        Ok(bucket)
    }

    /// Stamps the shared settings in which a bucket differs from its state `before`, unless a claim declares one.
    pub(super) fn stamp_changes(&self, before: &Bucket, held: &mut StoredBucket) -> Result<(), Error> {
        let retention = |bucket: &Bucket| bucket.lock.and_then(|lock| lock.default_retention);
        for (setting, has_changed) in [
            (Setting::Retention, retention(before) != retention(&held.bucket)),
            (Setting::Encryption, before.encryption != held.bucket.encryption),
            (Setting::Quota, before.quota != held.bucket.quota),
        ] {
            // A quota in the configuration wins, or the store could not start. `manage_quota` checks for itself.
            if has_changed && setting != Setting::Quota {
                held.check_undeclared(setting)?;
            }
            if has_changed && let Some(sharing) = &mut held.sharing {
                let (hlc, origin) = Arc::make_mut(sharing).stamps.entry(setting).or_default();
                *hlc = self.system.sets.clock.stamp(Hlc::from_bits(*hlc)).bits();
                *origin = self.system.origin.as_str().to_owned();
            }
        }
        Ok(())
    }

    /// Writes the tombstones of a shared bucket that is about to be deleted.
    pub(crate) async fn note_deletion(&self, held: &StoredBucket) -> Result<(), Error> {
        let Some(sharing) = &held.sharing else { return Ok(()) };
        let change = |deletions: &mut Deletions| {
            deletions.confirmed = trim(deletions.tombstones(Some(held.bucket.id)), None);

            // The client has never seen the objects of the peer's bucket, so it cannot mean that one. An attempt that lost
            // the race with the merge may have left tombstones, which would now cover the peer's bucket too.
            deletions.last = if sharing.awaits_objects {
                Generations::default()
            } else {
                tombstones_for(&sharing.ids, &deletions.confirmed, self.system.sets.clock.now_millis())
            };
            deletions.last_id = held.bucket.id.0.to_string();
        };
        self.change_deletions(&held.bucket.name, &change).await
    }

    /// Replaces the tombstones of a name with a list that includes those of a peer.
    pub async fn set_tombstones(&self, name: &str, tombstones: &Generations) -> Result<(), Error> {
        self.change_deletions(name, &|deletions| deletions.confirmed = tombstones.clone()).await
    }

    async fn deletions(&self, name: &str) -> Result<(Deletions, Option<Order>), Error> {
        let Some(held) = self.system.document(&format!("{PREFIX}{name}")).await? else { return Ok(Default::default()) };
        let deletions = held.content.fields.get(FIELD).and_then(|json| serde_json::from_str(json).ok());
        let deletions = deletions.ok_or_else(|| Error::Corrupt(format!("cannot decode system object {}", held.key)))?;
        Ok((deletions, Some(held.order)))
    }

    async fn change_deletions(&self, name: &str, change: &(dyn Fn(&mut Deletions) + Sync)) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let (mut deletions, seen) = self.deletions(name).await?;
            change(&mut deletions);
            let fields = BTreeMap::from([(FIELD.to_owned(), serde_json::json!(deletions).to_string())]);
            let content = DocumentContent { fields, ..DocumentContent::default() };
            match self.system.swap_document(&format!("{PREFIX}{name}"), seen.as_ref(), Some(&content)).await {
                Err(error) if is_race(&error) => {}
                swapped => return swapped.map(drop),
            }
        }
        Err(Error::unavailable(format!("bucket {name} is being modified concurrently; retry the request")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn the_bucket_of_a_replica_may_name_an_id() {
        let id = uuid::Uuid::from_u128(7);
        assert_eq!(ReplicaBucket::parse("logs").unwrap(), ReplicaBucket { name: "logs", id: None });
        for text in [format!("logs@{id}"), format!("logs@{}", id.as_simple())] {
            assert_eq!(ReplicaBucket::parse(&text).unwrap(), ReplicaBucket { name: "logs", id: Some(BucketId(id)) });
        }
        assert_matches!(ReplicaBucket::parse("logs@7"), Err(Error::NoSuchBucket(name)) if name == "logs");
    }
}
