//! `isthmus rule verify` for a rule with a source: lists the external bucket again and compares it with the local one. A repair
//! changes only the local bucket.
use super::{Comparison, Fate, REPAIRS_AT_ONCE, Update};
use crate::outbound::send::import::{Difference, Error, Importer, Kind};
use crate::outbound::walk::{Records, Walk};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_backend::source::Source;
use isthmus_backend::{self as store, Body};
use isthmus_link::{reconcile, weight_of};
use isthmus_report::Sample;
use isthmus_report::verification::DifferenceKind;
use isthmus_support::words::count;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use storage_model::version::Version;

impl Comparison {
    pub(super) async fn compare_import(&self, importer: &Arc<Importer>, update: &Update<'_>) -> Result<(), Error> {
        for unreadable in importer.list_again(None).await?.iter().filter(|it| it.key.starts_with(&self.settings.prefix))
        {
            update(&mut |report| report.note(&to_reported_difference(unreadable), Some(unreadable.what.clone())));
        }

        let mut has_caught_up = true;
        let mut pages = importer.walk(&self.settings).paused_by(self.pause.clone()).pages();
        while let Some(page) = pages.try_next().await? {
            // A link that did not catch up in time is not waited for again on every page.
            has_caught_up = has_caught_up && (page.count == 0 || self.wait_until_caught_up().await);
            let is_behind = !has_caught_up && self.has_untried_versions();
            // A receipt goes only after its delete was applied, so the receipts are read before the keys are checked again.
            let awaited = importer.awaiting_receipts(&page.differences).await?;
            let judge = |difference: Difference| {
                let is_pending = is_behind || awaited.contains(&difference.key);
                self.evaluate_import(importer, difference, is_pending).boxed()
            };
            let judging: Vec<_> = page.differences.into_iter().map(judge).collect();
            let fates: Vec<Fate> = stream::iter(judging).buffered(REPAIRS_AT_ONCE).try_collect().await?;
            update(&mut |report| {
                report.versions += page.versions;
                *report.excluded.get_or_insert(0) += page.excluded;
                for fate in &fates {
                    match fate {
                        Fate::Stands(difference, why) => report.note(difference, why.clone()),
                        Fate::Pending(_) => report.pending += 1,
                        Fate::Repaired(_) => report.repaired += 1,
                        Fate::Covered | Fate::DeletedThere(..) => {}
                    }
                }
            });
        }

        if self.content { self.compare_imported_data(importer, update).await } else { Ok(()) }
    }

    /// Adds the current objects that differ although the local bucket has every change that the rule imports.
    pub(super) async fn compare_imported_objects(&self, importer: &Importer, update: &Update<'_>) -> Result<(), Error> {
        // Only an excluded version can cause that, so most imports need no second pass.
        let mut has_excluded = true;
        update(&mut |report| has_excluded = report.excluded != Some(0));
        if !has_excluded {
            return Ok(());
        }

        let (mut first, mut objects) = (None, 0);
        let mut pages = importer.walk(&self.settings).paused_by(self.pause.clone()).pages();
        while let Some(page) = pages.try_next().await? {
            objects += page.unlike_objects.len() as u64;
            first = first.or(page.unlike_objects.into_iter().next());
        }
        let Some((key, id)) = first else { return Ok(()) };

        let cause = if self.settings.delete_markers {
            "of a write, an expiry or a lock at this site, or of a delete that the rule does not import"
        } else {
            "the rule does not import deletes, or of a change at this site"
        };
        let reason = Some(format!("clients read something else under {} because {cause}", count(objects, "key")));
        let sample = Sample { kind: DifferenceKind::Withheld.into(), key, version_id: id.to_string(), reason };
        update(&mut |report| report.samples.push(sample.clone()));
        Ok(())
    }

    /// Reads every object from both stores.
    async fn compare_imported_data(&self, importer: &Importer, update: &Update<'_>) -> Result<(), Error> {
        let records = Records { store: &*self.store, bucket: &self.bucket, prefix: &self.settings.prefix };
        let mut pages = Walk::new(records).pages();
        while let Some(versions) = pages.try_next().await.map_err(Error::Local)? {
            let objects = versions.iter().filter(|version| version.is_live() && !version.is_delete_marker());
            let comparing: Vec<_> =
                objects.map(|version| self.compare_data(importer, version, update).boxed()).collect();
            stream::iter(comparing).buffer_unordered(REPAIRS_AT_ONCE).try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn compare_data(&self, importer: &Importer, version: &Version, update: &Update<'_>) -> Result<(), Error> {
        let Version { key, id, birth, .. } = version;
        let size_bytes = birth.as_ref().map_or(0, |birth| birth.size_bytes);
        self.wait_while_paused().await;
        let route = self.watch.route.borrow().clone().ok_or(Error::NotOwned)?;
        match self.limit.as_ref().filter(|limit| limit.is_limited()) {
            Some(limit) => limit.pass(size_bytes).await,
            None => route.limits.pass(size_bytes).await,
        }
        let here = async { hash(self.store.read_version(&self.bucket, key, *id).await?).await };
        let there = async { hash(importer.read_version(&self.bucket, key, *id).await?).await };
        let why = match tokio::join!(here, there) {
            (Ok(here), Ok(there)) if here == there => None,
            // The comparison of the records has dealt with it.
            (_, Err(store::Error::NoSuchVersion)) => return Ok(()),
            (Err(error), _) => {
                Some(format!("the object data is unreadable at this site; see `isthmus storage lost`: {error}"))
            }
            (_, Err(error)) => Some(format!("the object data is unreadable at the source: {error}")),
            _ => {
                Some("the object data differs although the metadata matches; upload the correct data again".to_owned())
            }
        };
        if why.is_some() {
            let is_behind =
                importer.compare_key(&self.settings, key).await?.differences.iter().any(|it| it.version_id == *id);
            let current = self.store.stat(&self.bucket, key, *id).await.map_err(Error::Local)?;
            if is_behind || current.is_none_or(|current| !current.is_live() || current.birth != *birth) {
                return Ok(());
            }
        }
        update(&mut |report| {
            report.contents += 1;
            report.content_bytes += size_bytes;
            if why.is_some() {
                report
                    .note(&reconcile::Difference::Unlike { key: key.clone(), version_id: *id, state: 0 }, why.clone());
            }
        });
        Ok(())
    }

    fn has_untried_versions(&self) -> bool {
        let report = self.watch.report.borrow();
        report.backlog_versions.is_none_or(|backlog| backlog > report.retry_versions + report.parked_versions)
    }

    async fn evaluate_import(
        &self,
        importer: &Arc<Importer>,
        difference: Difference,
        is_pending: bool,
    ) -> Result<Fate, Error> {
        let shown = to_reported_difference(&difference);
        // A new catalog lacks the keys that MinIO hides.
        if difference.kind == Kind::OnlyLocal && difference.wanted.is_none() {
            importer.look_up(&difference.key, Vec::new()).await.map_err(Error::Source)?;
        }
        let Some(current) = self.recheck(importer, &difference).await? else { return Ok(Fate::Covered) };
        if is_pending || current != difference {
            return Ok(Fate::Pending(shown));
        }
        if !self.repair {
            return Ok(Fate::Stands(shown, Some(difference.what)));
        }
        self.wait_while_paused().await;
        if let (Some(limit), Some(wanted)) = (&self.limit, &difference.wanted) {
            limit.pass(weight_of(wanted)).await;
        }
        let route = self.watch.route.borrow().clone().ok_or(Error::NotOwned)?;
        if let Err(error) = importer.repair(&route, &self.settings, &difference).await {
            return Ok(Fate::Stands(shown, Some(error.to_string())));
        }
        Ok(match self.recheck(importer, &difference).await? {
            Some(remaining) => Fate::Stands(shown, Some(remaining.what)),
            None => Fate::Repaired(shown),
        })
    }

    /// Returns how the same version differs now, if it does.
    async fn recheck(&self, importer: &Importer, difference: &Difference) -> Result<Option<Difference>, Error> {
        let found = importer.compare_key(&self.settings, &difference.key).await?;
        Ok(found.differences.into_iter().find(|now| now.version_id == difference.version_id))
    }
}

async fn hash(mut body: Body) -> Result<[u8; 32], store::Error> {
    let mut hash = Sha256::new();
    while let Some(chunk) = body.try_next().await.map_err(store::Error::Body)? {
        hash.update(chunk);
    }
    Ok(hash.finalize().into())
}

/// Converts a difference for the report, in which "here" is the local bucket. An import compares no state hashes.
fn to_reported_difference(difference: &Difference) -> reconcile::Difference {
    let (key, version_id) = (difference.key.clone(), difference.version_id);
    match difference.kind {
        Kind::OnlyAtSource => reconcile::Difference::OnlyThere { key, version_id, is_gone: false },
        Kind::OnlyLocal => reconcile::Difference::OnlyHere { key, version_id, state: 0 },
        Kind::Both => reconcile::Difference::Unlike { key, version_id, state: 0 },
    }
}
