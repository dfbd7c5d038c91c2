//! What an erasure set does because other sets may hold versions of the same key (commit protocol rules 47 and 53).
use super::ErasureSet;
use super::ballot::{Prepared, RecordDraft};
use super::hedge::ask_one;
use super::resolve::{Extent, KeyQuery, view_of};
use super::union::{hides_latest, order, union, unmatched_stubs};
use crate::Error;
use futures::future::try_join_all;
use std::sync::Arc;
use storage_drive::interface::Drive;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::absence::absence_mark;
use storage_model::quorum::participant::KeyView;
use storage_model::quorum::reader::ReadScope;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, Order, VersionId};

/// The other sets that may hold the key of a write.
#[derive(Default)]
pub(crate) struct Elsewhere {
    pub(super) sets: Vec<Arc<ErasureSet>>,
    /// The order of the newest version, and the highest ballot, that were seen in the other sets.
    base: Option<(Order, Ballot)>,
}

/// Raises `base` to the newest version and the highest ballot of a view.
fn merge_view_into_base(base: Option<(Order, Ballot)>, view: &KeyView) -> Option<(Order, Ballot)> {
    let (known, ballot) = base.unzip();
    let newest = view.records.iter().filter_map(|record| order(record)).max().cloned().max(known)?;
    Some((newest, view.highest().max(ballot.unwrap_or_default())))
}

impl Elsewhere {
    pub(crate) fn new<'v>(
        sets: impl Iterator<Item = Arc<ErasureSet>>,
        views: impl IntoIterator<Item = &'v KeyView>,
    ) -> Elsewhere {
        Elsewhere { sets: sets.collect(), base: views.into_iter().fold(None, merge_view_into_base) }
    }

    /// Returns the newest version and the highest ballot in all sets, given a view of the one that is written.
    pub(super) fn base_with(&self, view: &KeyView) -> Option<(Order, Ballot)> {
        merge_view_into_base(self.base.clone(), view)
    }
}

impl ErasureSet {
    /// Returns the newest versions of a key that one drive knows, without a quorum. If the drive is behind, a write can
    /// report a false conflict or need a second attempt, but no version is ever hidden.
    pub(crate) async fn glance(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error> {
        ask_one(self.drives_from(key), |drive| view_of(drive, bucket, key, Extent::Newest(Vec::new()))).await
    }

    /// Returns how many drives must lack an attempt so that no primary will adopt it (rule 38). Adoption only looks for rivals
    /// in the attempt's own set.
    fn wide_quorum(&self) -> usize {
        if self.spans_nodes() { self.quorum.wide_read() } else { self.quorum.read() }
    }

    /// Reads a version from so many drives that no earlier attempt of it can appear later.
    pub(crate) async fn read_widely(
        &self,
        bucket: BucketId,
        key: &str,
        id: VersionId,
    ) -> Result<Option<Record>, Error> {
        let views = self.views(bucket, key, self.wide_quorum(), &Extent::Newest(vec![id])).await?;
        let records = self.decide_views_for(KeyQuery::exact(ReadScope::Version(id)), bucket, key, views).await?;
        Ok(records.into_iter().find(|record| record.id() == id))
    }

    /// Collects promises for a ballot, so that no primary will adopt an earlier attempt that they do not show.
    async fn promise_excluding_adoption(
        &self,
        draft: &RecordDraft<'_>,
        (version, ballot): (VersionId, Ballot),
        epoch: u64,
    ) -> Result<Prepared, Error> {
        let needs_mark = || {
            let is_usable =
                |drive: &&Arc<dyn Drive>| drive.takes_writes() && drive.incarnation().is_some() && !drive.is_avoided();
            self.quorum.is_on_three_nodes() && self.drives.iter().filter(is_usable).count() < self.wide_quorum()
        };
        if !needs_mark() {
            return match self.promise(draft, (version, ballot), epoch, self.wide_quorum()).await {
                // A node has failed meanwhile.
                Err(Error::Unavailable(_)) if needs_mark() => Ok(Prepared::Stale { max: ballot }),
                prepared => prepared,
            };
        }

        let adoptions_before = self.adopter().without_adoptions().await?.as_deref().copied();
        let prepared = self.promise(draft, (version, ballot), epoch, self.quorum.read()).await?;
        let Prepared::Promised { records, .. } = &prepared else { return Ok(prepared) };

        // An adoption in between may have committed an attempt that the promises do not show.
        let adoptions = self.adopter().without_adoptions().await?;
        if adoptions.as_deref().copied() != adoptions_before {
            return Ok(Prepared::Stale { max: ballot });
        }
        if !planted::has(Planted::PromisesWithoutMark) {
            self.abort_on_read_quorum(draft.bucket, draft.key, absence_mark(records), ballot.before()).await?;
        }
        Ok(prepared)
    }

    /// Collects promises for one ballot from this set and the others, and merges what they hold.
    pub(super) async fn promise_everywhere(
        &self,
        draft: &RecordDraft<'_>,
        (version, ballot): (VersionId, Ballot),
        epoch: u64,
        elsewhere: &Elsewhere,
    ) -> Result<Prepared, Error> {
        let others = elsewhere.sets.iter().filter(|_| !planted::has(Planted::PromisesOfOneSet));
        let sets: Vec<_> = [(self, epoch)].into_iter().chain(others.map(|set| (&**set, set.epoch()))).collect();
        let promises = sets.iter().map(|(set, epoch)| set.promise_excluding_adoption(draft, (version, ballot), *epoch));
        let mut parts = Vec::new();
        for prepared in try_join_all(promises.collect::<Vec<_>>()).await? {
            match prepared {
                Prepared::Promised { records, .. } => parts.push(records),
                stale @ Prepared::Stale { .. } => return Ok(stale),
            }
        }
        let mut records = union(&parts);
        // A read that began before a move with a higher ballot can have repaired itself with the stub.
        let stubs = unmatched_stubs(&parts, &records, ReadScope::All);
        if let Some(max) = stubs.into_iter().max().filter(|max| *max > ballot) {
            return Ok(Prepared::Stale { max });
        }
        if hides_latest(&parts, &records) {
            let reads: Vec<_> = sets.iter().map(|(set, _)| set.read_key(draft.bucket, draft.key)).collect();
            parts = try_join_all(reads).await?;
            if let Some(max) = parts.iter().flatten().map(|record| record.ballot).max().filter(|max| *max > ballot) {
                return Ok(Prepared::Stale { max });
            }
            records = union(&parts);
        }
        Ok(Prepared::Promised { ballot, records })
    }
}
