//! Runs the lifecycle transitions to storage tiers that are due for a batch of keys.
use super::{Expirer, LifecyclePass};
use crate::{Bucket, Error};
use futures::future::join_all;
use storage_core::lifecycle::Transition;
use storage_core::worker;
use storage_model::record::Record;
use tokio::time::Instant;

/// Versions moved at the same time. Each holds one chunk in memory.
const AT_ONCE: usize = 4;

impl Expirer {
    /// Moves these versions to their storage tiers. Returns `false` if the bucket's time slice ends before all are
    /// handled. Postponed versions are then not counted in `pass`, because the next time slice reads the same keys
    /// again.
    pub(super) async fn move_all(
        &self,
        bucket: &Bucket,
        moves: &[(Record, Transition)],
        turn_ends: Instant,
        pass: &mut LifecyclePass,
    ) -> Result<bool, Error> {
        let (mut lacking, mut postponed, moved_before) = (Vec::new(), 0, pass.moved);
        for group in moves.chunks(AT_ONCE) {
            if pass.moved > moved_before && Instant::now() >= turn_ends {
                return Ok(false);
            }
            let (floors, mut moving) = (self.feed.floors(bucket.id).await?, Vec::new());
            for (record, Transition { class, .. }) in group {
                // A link would have to fetch the bytes back from the tier.
                match self.feed.lacking(&floors, bucket.id, &record.version).await? {
                    Some(consumer) => lacking.push(consumer),
                    None if self.tiers.troubles.has(class) => {
                        worker::fail_quietly(format_args!("bucket {}: tier {class} is failing", bucket.name));
                        postponed += 1;
                    }
                    None => moving.push(self.tiers.transition(bucket, record, class)),
                }
            }
            for moved in join_all(moving).await {
                match moved {
                    Ok(()) => {
                        self.sets.metrics.removed_by_lifecycle("moved");
                        pass.moved += 1;
                    }
                    Err(err) => {
                        worker::fail(
                            "Transition of a version to a storage tier failed and will be retried.",
                            format_args!("bucket {}: {err}", bucket.name),
                        );
                        postponed += 1;
                    }
                }
            }
        }
        lacking.iter().for_each(|consumer| pass.count_lacking(consumer));
        pass.postponed += postponed;
        Ok(true)
    }
}
