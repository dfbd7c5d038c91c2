//! Paginated quorum reads of the versions of one key, newest first. The cost of a listing depends on its page size, not
//! on the length of the key's history.
//!
//! Each drive of a read quorum returns the versions created in a time range. If one drive omits a version that another
//! returns, because it missed the write or has a tombstone, the version is fetched by ID. Each version is thus resolved
//! from everything that the quorum stores about it.
use super::ErasureSet;
use super::resolve::{Extent, KeyQuery, ask_some};
use crate::Error;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_drive::OlderVersions;
use storage_drive::interface::Drive;
use storage_model::quorum::doubt::InDoubt;
use storage_model::quorum::participant::KeyView;
use storage_model::quorum::reader::ReadScope;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, VersionId};

/// One page of the versions of a key.
pub(crate) struct VersionsPage {
    /// The committed records, newest first. Some may be tombstones.
    pub(crate) records: Vec<Record>,
    /// Where the next page begins, or `None` if this is the last.
    pub(crate) next: Option<Hlc>,
}

impl ErasureSet {
    /// Returns about `limit` versions of a key that were created at or before `from`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when fewer than a read quorum of drives answer, or one of the versions is in doubt.
    pub(crate) async fn older_versions_with_doubt_policy(
        &self,
        bucket: BucketId,
        key: &str,
        from: Option<Hlc>,
        limit: usize,
        in_doubt: InDoubt,
    ) -> Result<VersionsPage, Error> {
        let wanted = self.quorum.read();
        let older = async |drive: Arc<dyn Drive>| (drive.slot(), drive.read_older(bucket, key, from, limit).await);
        let pages: Vec<(usize, OlderVersions)> = ask_some(self.drives_from(key), wanted, older).await?;
        // A drive's page does not cover the versions that are older than its last one.
        let through = pages.iter().filter_map(|(_, page)| page.through).max();
        let is_covered = |at: Hlc| through.is_none_or(|through| at >= through) && from.is_none_or(|from| at <= from);
        let born = |view: &KeyView| {
            let born = view.records.iter().filter_map(|r| Some((r.id(), r.version.birth.as_ref()?.order.hlc)));
            born.filter(|(_, at)| is_covered(*at)).map(|(id, _)| id).collect::<Vec<_>>()
        };
        let ids: BTreeSet<VersionId> = pages.iter().flat_map(|(_, page)| born(&page.view)).collect();
        let has_all = |view: &KeyView| view.rest.is_none() || view.versions().is_superset(&ids);
        let mut views: Vec<_> = pages.into_iter().map(|(slot, page)| (slot, page.view)).collect();
        if !views.iter().all(|(_, view)| has_all(view)) {
            views = self.views(bucket, key, wanted, &Extent::Newest(ids.iter().copied().collect())).await?;
        }
        for (_, view) in &mut views {
            view.records.retain(|r| ids.contains(&r.id()));
            view.aborts.retain(|(id, _)| ids.contains(id));
        }
        let mut records =
            self.decide_views_for(KeyQuery { scope: ReadScope::All, in_doubt }, bucket, key, views).await?;
        // If a null version was overwritten meanwhile, its new timestamp counts.
        let is_here = |at: Hlc| through.is_none_or(|through| at >= through);
        records.retain(|r| ids.contains(&r.id()) && r.version.birth.as_ref().is_some_and(|b| is_here(b.order.hlc)));
        Ok(VersionsPage { records, next: through.map(Hlc::before) })
    }
}
