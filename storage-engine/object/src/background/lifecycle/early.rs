//! Frees the noncurrent versions that only a recovery window holds, by expiring them now.
//!
//! Like any expiry, that stays at this site. It spares the versions that were asked for, the history from before the window, what
//! the bucket's own rules or a longer history window keep, and what a peer has yet to get.
use super::removal::{Removed, Remover};
use super::{AT_ONCE, Lifecycles, Place, SetRules};
use crate::background::recovery_window::{FreeOld, FreedOld};
use crate::metadata::bucket::state::DAY_MILLIS;
use crate::metadata::feed::floors::Floors;
use crate::request::writer::{Keeping, VersionWriter};
use crate::{Bucket, Error};
use futures::future::try_join_all;
use storage_core::lifecycle::{Amount, Due, Fate, Lifecycle};

/// The versions after which a step ends.
const STEP_VERSIONS: usize = 2_000;

impl Lifecycles {
    /// Frees one page of old versions.
    pub(crate) async fn free_old(&self, writer: &VersionWriter, request: FreeOld) -> Result<FreedOld, Error> {
        let FreeOld { bucket: name, before_millis, dry_run, place } = request;
        let mut freed = FreedOld::default();
        let Some(held) = self.buckets.current(&name).await? else { return Ok(freed) };
        let Some(window) = held.recovery_window() else { return Ok(freed) };
        let Some(limit) = held.history_limit().filter(|limit| limit.days <= window.days) else { return Ok(freed) };
        let bucket = &held.bucket;
        let Some(SetRules { rules, .. }) =
            SetRules::with_window(&self.buckets, &self.tiers, bucket, Some(limit)).await?
        else {
            return Ok(freed);
        };
        let Some(window_rule) = rules.window_rule else { return Ok(freed) };

        let until_millis = before_millis.saturating_add(u64::from(limit.days) * DAY_MILLIS);
        let mut page = self.due_page(bucket.id, &rules, None, place.as_ref(), until_millis, &mut |_| {}).await?;
        page.due.retain(|due| due.fate == Fate::Purge && due.rule == Some(window_rule));
        let late = self.held_keys(bucket, &page.due).await?;
        let awaiting_decision = page.due.extract_if(.., |due| late.outcome(due).is_some());
        freed.waiting = awaiting_decision.map(|due| Amount::of(&due.version).versions).sum();

        let now = self.sets.clock.present();
        // The oldest go first, because a version from before the window expires only while its successor is known.
        let due = Vec::from_iter(page.due.into_iter().rev().map(|due| Due { at: now, ..due }));
        if !dry_run && !due.is_empty() {
            // This comes first, so that the history never counts as complete when it is not.
            self.buckets.note_shadow(&name, before_millis.min(now.millis())).await?;
        }

        let (remover, floors) = (Remover { sets: &self.sets, writer }, writer.feed.floors(bucket.id).await?);
        let (mut removed, mut is_cut) = (0, page.is_cut);
        for some in due.chunks(AT_ONCE) {
            if !dry_run && removed >= STEP_VERSIONS {
                is_cut = true;
                break;
            }
            let work = Vec::from_iter(some.iter().map(|due| remover.free(bucket, &rules.all, &floors, due, dry_run)));
            for (due, outcome) in some.iter().zip(try_join_all(work).await?) {
                let amount = Amount::of(&due.version);
                removed += usize::from(outcome == Removed::Purged);
                match outcome {
                    Removed::Purged => freed.amount += amount,
                    Removed::Guarded => freed.locked += amount.versions,
                    Removed::Lacking(_) => freed.waiting += amount.versions,
                    _ => {}
                }
            }
        }

        if !dry_run {
            self.sets.settle_bucket(bucket.id).await;
        }
        if is_cut && removed > 0 && !dry_run {
            // The page is read again, and what stays is counted then.
            let next = Some(place.unwrap_or(Place { prefix: String::new(), after: None }));
            return Ok(FreedOld { amount: freed.amount, next, ..FreedOld::default() });
        }
        Ok(FreedOld { next: page.next, ..freed })
    }
}

impl Remover<'_> {
    /// Removes a noncurrent version without keeping it, or in a dry run only returns the outcome.
    async fn free(
        &self,
        bucket: &Bucket,
        rules: &Lifecycle,
        floors: &Floors,
        due: &Due,
        dry_run: bool,
    ) -> Result<Removed, Error> {
        if due.version.guards().permit_purge(due.at.millis()).is_err() {
            return Ok(Removed::Guarded);
        }
        if dry_run {
            let lacking = self.writer.feed.lacking(floors, bucket.id, &due.version).await?;
            return Ok(lacking.map_or(Removed::Purged, Removed::Lacking));
        }
        Box::pin(self.try_to_remove(bucket, rules, floors, due, Keeping::Never)).await.or_else(Removed::after)
    }
}
