//! Removes from a drive's files what is left of erased keys: first from the commit log, and then from the index.
//!
//! The store has deleted the versions and freed their shards before. Each step is short, and returns the position of
//! the next.
use super::Error;
use super::commit::{CommitBatch, Committer, KeyCache};
use super::compaction::RestatedVersion;
use super::index::Index;
use super::index::key::records_as_received;
use super::local::LocalDrive;
use super::log::recover::ReplayedRecord;
use super::log::segment::LogEntry;
use super::reclaim::ReclaimMessage;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_model::quorum::participant::{Effect, KeyView, VersionState};
use storage_model::record::BucketId;
use storage_model::record::description::ErasedKeys;
use storage_model::version::{Ballot, VersionId};

/// The first number that encodes [`Place::Index`]. Lower numbers are those of log segments.
const INDEX: u64 = 1 << 62;
/// The number that encodes [`Place::Files`].
const FILES: u64 = 2 << 62;
/// How long a step waits for the rewrite of the index.
const INDEX_POLL: Duration = Duration::from_millis(100);

/// Where a drive's erasure continues, in the order of the steps. The store carries it from step to step as one number.
#[derive(Clone, Copy)]
enum Place {
    /// Reads the first segment of the commit log from this number on.
    Segment(u64),
    /// Begins to rewrite the index or, with the `ticket` of that rewrite, waits for it.
    Index { ticket: Option<u64> },
    /// Completes the search for shard files that no record names.
    Files,
}

impl Place {
    fn from_number(number: u64) -> Place {
        match number {
            ..INDEX => Place::Segment(number),
            INDEX => Place::Index { ticket: None },
            FILES.. => Place::Files,
            _ => Place::Index { ticket: Some(number - INDEX) },
        }
    }

    fn number(self) -> u64 {
        match self {
            Place::Segment(segment) => segment,
            Place::Index { ticket } => INDEX + ticket.unwrap_or(0),
            Place::Files => FILES,
        }
    }
}

/// The write attempts whose log entries have a description, by their version.
type Described = BTreeMap<(BucketId, String, VersionId), BTreeSet<Ballot>>;

/// Removes the description from a version's records that are deleted. Returns whether any had one.
fn erase_deleted(state: &mut VersionState) -> bool {
    let view = KeyView { records: state.records.iter().map(|(it, _)| it.clone()).collect(), ..KeyView::default() };
    let is_tombstone = view.tombstoned(state.id);

    let mut is_changed = false;
    for (record, _) in &mut state.records {
        // Each attempt of the null version is a version of its own, and is deleted on its own.
        let is_deleted = is_tombstone || record.version.purged().is_some();
        if is_deleted && record.has_description() {
            *record = record.without_description().into();
            is_changed = true;
        }
    }
    is_changed
}

impl LocalDrive {
    /// Implements [`erase_traces`](super::interface::DriveMaintenance::erase_traces).
    pub(super) async fn erase_step(&self, keys: &ErasedKeys, place: u64) -> Result<Option<u64>, Error> {
        self.state().check_online()?;

        // The log comes first, because removing a description from it replaces a row of the index.
        let next = match Place::from_number(place) {
            Place::Segment(from) => {
                self.erase_segment(keys, from).await?.map_or(Place::Index { ticket: None }, Place::Segment)
            }
            Place::Index { ticket } => self.rewrite_index(ticket).await?,
            Place::Files if self.hurry_orphan_search().await? => return Ok(None),
            Place::Files => Place::Files,
        };
        Ok(Some(next.number()))
    }

    /// Begins to drop the replaced rows from the index's files or, with a `ticket`, waits briefly for that.
    async fn rewrite_index(&self, ticket: Option<u64>) -> Result<Place, Error> {
        if ticket.is_some() {
            tokio::time::sleep(INDEX_POLL).await;
        }

        let index = self.index().clone();
        let pending = self.files().blocking(move |_| index.table.drop_replaced_rows(ticket)).await;
        let ticket = pending.map_err(|e| self.corrupt(&e))?;
        Ok(if ticket.is_some() { Place::Index { ticket } } else { Place::Files })
    }

    /// Removes the descriptions of the erased versions that these entries of a log segment refer to. Returns whether
    /// the entries themselves contain something that must be erased.
    pub(super) async fn erase_entries(
        &self,
        segment: u64,
        keys: &ErasedKeys,
        found: Vec<ReplayedRecord>,
    ) -> Result<bool, Error> {
        let mut described = Described::default();
        let mut blobs = Vec::new();
        for ReplayedRecord { entry: LogEntry { bucket, key, effect }, .. } in found {
            // Parts and transfer chunks are system objects, whose keys do not tell which object they became.
            if bucket == BucketId::SYSTEM || keys.covers(&key) {
                blobs.extend(effect.shards().iter().map(|(blob, _)| *blob));
            }

            let joined = if let Effect::Join { record } = &effect { Some(record) } else { None };
            for record in records_as_received(&effect).chain(joined).filter(|record| keys.are_described_by(record)) {
                described.entry((bucket, key.clone(), record.id())).or_default().insert(record.ballot);
            }
        }

        let index = self.index().clone();
        let judged = self.files().blocking(move |_| {
            // An inline shard that was freed stays in its segment until that is compacted.
            let live = index.shards_in(segment, &blobs)?;
            let mut has_traces = blobs.iter().any(|blob| !live.contains(blob));

            let mut erased = Vec::new();
            for (version, ballots) in described {
                let mut state = index.version(version.0, &version.1, version.2)?;
                if erase_deleted(&mut state) {
                    erased.push(RestatedVersion::without_description(version));
                }

                // An attempt that was replaced, aborted or forgotten is only in the log.
                let stays =
                    |ballot: &Ballot| state.records.iter().any(|(it, _)| it.ballot == *ballot && it.has_description());
                has_traces |= !ballots.iter().all(stays);
            }
            Ok::<_, super::index::Error>((has_traces, erased))
        });

        let (has_traces, erased) = judged.await.map_err(|e| self.corrupt(&e))?;
        if !erased.is_empty() {
            self.reclaim(|answer| ReclaimMessage::Restate(segment, erased, answer)).await?;
        }
        Ok(has_traces)
    }
}

impl Committer {
    /// Logs deleted versions again without their descriptions. Unlike a compaction, that changes the index.
    pub(super) fn erase_descriptions(&mut self, versions: Vec<RestatedVersion>) -> Result<(), Error> {
        let logged = self.log_without_descriptions(versions);
        if logged.is_err() {
            // The cache may contain changes that were not written; the index never does.
            self.cache = KeyCache::default();
        }
        logged
    }

    fn log_without_descriptions(&mut self, versions: Vec<RestatedVersion>) -> Result<(), Error> {
        let slot = self.state.slot;
        let count = versions.len();
        let corrupt = |e: super::index::Error| Error::Corrupt { slot, what: e.to_string() };

        let mut batch = CommitBatch::default();
        batch.needs_sync = true;
        for RestatedVersion { bucket, key, id, .. } in versions {
            let mut state = self.index.version(bucket, &key, id).map_err(corrupt)?;
            if !erase_deleted(&mut state) {
                continue;
            }

            let key = (bucket, key);
            let held = self.cache.load(&self.index, &key, id).map_err(corrupt)?;
            let entry = LogEntry { bucket, key: key.1, effect: Effect::Restate { state, shards: Vec::new() } };
            self.index.add_next(&entry, held).map_err(corrupt)?;
            let staged = Index::stage(held, self.log.next() + batch.len() as u64, &entry, &mut batch.rows);
            self.encode(&mut batch, entry, staged);
        }

        self.write(&mut batch)?;
        self.cache.trim(count);
        Ok(())
    }
}
