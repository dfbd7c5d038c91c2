//! The versions whose data the local drives have lost. Their records still equal the old store's, so no comparison finds them.
//! Also describes the versions that the old store has lost.
use super::{EXAMPLES_MAX, refuse};
use isthmus_backend::{self as store, Store};
use isthmus_report::ReasonCode;
use isthmus_report::migration::Problem;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Losses {
    /// Some of the affected keys, by bucket.
    keys: BTreeMap<String, Vec<String>>,
    /// Why the list of affected keys may be incomplete, if it may be.
    pub incomplete: Option<String>,
}

impl Losses {
    pub async fn read(store: &dyn Store) -> Result<Losses, store::Error> {
        let mut losses = Losses::default();
        let mut after: Option<String> = None;
        loop {
            let page = store.lost_versions(after.as_deref()).await?.unwrap_or_default();
            for lost in page.versions {
                let keys = losses.keys.entry(lost.bucket).or_default();
                keys.extend((keys.len() < EXAMPLES_MAX).then_some(lost.key));
            }
            after = page.next;
            if after.is_none() {
                return Ok(Losses { incomplete: page.incomplete, ..losses });
            }
        }
    }

    /// Fails if a bucket has lost versions.
    pub fn check(&self, bucket: &str) -> Result<(), Problem> {
        let message = "the local drives have lost some of the copied data, which is being copied again; see: isthmus storage lost";
        self.keys.get(bucket).map_or(Ok(()), |keys| {
            Err(Problem { examples: keys.clone(), ..Problem::new(ReasonCode::DataLost, message) })
        })
    }
}

/// Fails if versions of these keys have vanished from the old bucket.
pub(super) fn check_vanished(bucket: &str, keys: BTreeSet<String>) -> Result<(), Problem> {
    let message = format!(
        "versions have vanished from the old store without a known delete, and are kept in the copy; restore them there, or \
         serve the copy with `isthmus migrate abandon --bucket {bucket} --accept-data-loss`; if they were deleted on \
         purpose, run: isthmus rule release migration:{bucket}"
    );
    refuse(ReasonCode::VersionsVanished, message, keys.into_iter())
}
