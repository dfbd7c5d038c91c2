//! Compares the old store's buckets with those of a migration: which are left out, and which have lost their data.
use super::{problem, store_problem};
use isthmus_backend::external::remote::Remote;
use isthmus_backend::s3::rest::Rest;
use isthmus_backend::{self as store, Store, migration};
use isthmus_report::ReasonCode;
use isthmus_report::migration::Problem;
use isthmus_rule::migration::MigrationDoc;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_object::migration::MigrationPhase;

/// The prefix of the journal entries that hold inventories. The old store's URL follows.
pub(super) const SUBJECT_PREFIX: &str = "old-store/";
/// How many copied keys must be missing before a bucket with a new creation time counts as another bucket.
const SAMPLE_KEYS: usize = 32;
const PAGE_KEYS: usize = 1_000;

/// What is known about the buckets of one old store. It is saved in the journal, and can be rebuilt from both stores except
/// for the last two fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Inventory {
    /// The old store's buckets, or `None` if the keys may not list them.
    pub listed: Option<BTreeSet<String>>,
    buckets: BTreeMap<String, Examined>,
    /// Whether the migration has had all of the old store's buckets, so that a missing one is not left out on purpose.
    pub was_whole: bool,
    /// The buckets that the site had when the migration began.
    pub local_before: BTreeSet<String>,
}

/// The verdict on an old bucket with a certain creation time.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Examined {
    created_millis: u64,
    identity: Identity,
}

/// Whether an old bucket is the one that was copied.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Identity {
    Same,
    /// The old bucket has a new creation time, and the copy has no older keys with which to check its identity.
    Unproven,
    /// The old bucket has a new creation time, and lacks what was copied before.
    Replaced,
}

impl Inventory {
    /// Lists the old store's buckets again, and examines those with a new creation time.
    pub async fn update(&mut self, doc: &MigrationDoc, rest: &Rest, local: &dyn Store) -> Result<(), Problem> {
        let Some(listed) = migration::creation_times(rest).await.map_err(problem)? else {
            self.listed = None;
            return Ok(());
        };
        let records = local.migrations().await.map_err(store_problem)?;
        let phases: BTreeMap<&String, _> = records.iter().map(|record| (&record.bucket, record.phase)).collect();
        self.buckets.retain(|bucket, _| phases.get(bucket).is_some_and(|phase| *phase != MigrationPhase::Completed));
        for (bucket, &created_millis) in listed.iter().filter(|(bucket, _)| doc.buckets.contains_key(*bucket)) {
            let identity = match (phases.get(bucket), self.buckets.get(bucket)) {
                (Some(MigrationPhase::Completed), _) => continue,
                (None, _) => Identity::Same,
                (_, Some(known)) if known.created_millis == created_millis => known.identity,
                (_, known) => match has_older(rest, local, bucket, created_millis).await? {
                    Some(false) => Identity::Replaced,
                    None if known.is_some() => Identity::Unproven,
                    _ => Identity::Same,
                },
            };
            self.buckets.insert(bucket.clone(), Examined { created_millis, identity });
        }
        self.was_whole |= !listed.is_empty() && listed.keys().all(|bucket| doc.buckets.contains_key(bucket));
        self.listed = Some(listed.into_keys().collect());
        Ok(())
    }

    /// Fails if the old store has lost a bucket's data.
    pub fn check(&self, bucket: &str) -> Result<(), Problem> {
        if self.buckets.get(bucket).is_none_or(|examined| examined.identity != Identity::Replaced) {
            return Ok(());
        }
        let message = "the old bucket was created again and lacks the objects that were copied, so this site has the only \
            copy, and keeps it with its settings; restore the old store, or serve the copy with: isthmus migrate abandon";
        Err(Problem::new(ReasonCode::SourceLost, message))
    }

    /// Whether none of the buckets that are being migrated is still there. The old store's accounts are then not the old ones.
    pub fn is_store_replaced<'a>(&self, forwarded: impl Iterator<Item = &'a String>) -> bool {
        let Some(listed) = &self.listed else { return false };
        let is_same =
            |bucket| listed.contains(bucket) && self.buckets.get(bucket).is_none_or(|it| it.identity == Identity::Same);
        forwarded.map(is_same).max() == Some(false)
    }
}

/// Whether the old bucket has some of the copied keys from before a time, or `None` if there are none. A new creation time
/// alone proves nothing, because AWS also changes it when the bucket's policy is edited.
async fn has_older(rest: &Rest, local: &dyn Store, bucket: &str, before_millis: u64) -> Result<Option<bool>, Problem> {
    let remote = Remote { rest: rest.clone(), bucket: bucket.into(), server: Default::default() };
    let unreadable = |error: store::Error| Problem::new(ReasonCode::SourceUnreachable, error);
    let mut sampled = BTreeSet::new();
    let mut after: Option<String> = None;
    loop {
        let page = local.stretch(bucket, "", after.as_deref(), PAGE_KEYS).await.map_err(store_problem)?;
        for version in page.versions {
            let is_older = version.birth.as_ref().is_some_and(|birth| birth.order.hlc.millis() < before_millis);
            if is_older && version.is_live() && sampled.insert(version.key.clone()) {
                let entries = remote.versions_of(&version.key).await.map_err(unreadable)?;
                let is_found = entries.iter().any(|entry| entry.modified_millis < before_millis);
                if is_found || sampled.len() == SAMPLE_KEYS {
                    return Ok(Some(is_found));
                }
            }
        }
        after = page.through;
        if after.is_none() {
            return Ok((!sampled.is_empty()).then_some(false));
        }
    }
}
