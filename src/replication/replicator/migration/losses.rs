//! The versions whose data the local drives have lost. Their records still equal the old store's, so no comparison finds them.
use crate::report::migration::Problem;
use crate::store::{self, Store};
use std::collections::BTreeMap;

/// The most keys that a problem names.
const EXAMPLES_MAX: usize = 20;

#[derive(Default)]
pub(super) struct Losses {
    /// Some of the affected keys, by bucket.
    keys: BTreeMap<String, Vec<String>>,
    /// Why there may be more.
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
        self.keys
            .get(bucket)
            .map_or(Ok(()), |keys| Err(Problem { examples: keys.clone(), ..Problem::new("DataLost", message) }))
    }
}
