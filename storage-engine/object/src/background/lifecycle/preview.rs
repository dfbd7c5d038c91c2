//! Counts what a history window would do with a bucket's noncurrent versions, before it is set.
use super::{Lifecycles, SetRules};
use crate::Error;
use crate::metadata::bucket::state::StoredBucket;
use storage_core::lifecycle::{Amount, midnight_after};
use storage_core::shared_buckets::preview::OldVersions;
use tokio::time::Instant;

impl Lifecycles {
    /// Counts until `deadline`, with the windows that `proposed` has. Returns `None` if the bucket's own rules expire all of
    /// its noncurrent versions.
    pub async fn old_versions(&self, proposed: &StoredBucket, deadline: Instant) -> Result<Option<OldVersions>, Error> {
        let bucket = &proposed.bucket;
        let set = SetRules::with_window(&self.buckets, &self.tiers, bucket, proposed.history_limit()).await?;
        let Some(SetRules { rules, .. }) = set else { return Ok(None) };
        let Some(window_rule) = rules.window_rule else { return Ok(None) };

        let midnight = midnight_after(self.sets.clock.now_millis(), 0);
        let mut old = OldVersions::default();
        let (mut place, mut is_cut) = (None, false);
        while Instant::now() < deadline {
            let page = self.due_page(bucket.id, &rules, None, place.as_ref(), u64::MAX, &mut |_| {}).await?;
            for due in page.due.iter().filter(|due| due.rule == Some(window_rule)) {
                let amount = if due.at.millis() <= midnight { &mut old.due } else { &mut old.later };
                *amount += Amount::of(&due.version);
            }
            old.spared += page.spared;

            is_cut |= page.is_cut;
            place = page.next;
            if place.is_none() {
                old.is_complete = !is_cut;
                break;
            }
        }
        Ok(Some(old))
    }
}
