//! Saves the last valid version of each resource in the journal, so that it stays active after a restart even if its
//! file has become invalid.
//!
//! The saved resources are restored before the rules directory is first read. `rule/watch_directory.rs` validates them.
use futures::future::join_all;
use isthmus_journal::{Error, Journal};
use isthmus_rule::AcceptedSpec;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The number of concurrent writes, which the journal can commit together.
const WRITES_AT_ONCE: usize = 64;

/// Loads the generation and spec of each resource that was active before the restart.
///
/// # Errors
/// Returns the journal's errors.
pub async fn load(journal: &dyn Journal) -> Result<Vec<(u64, String)>, Error> {
    let stored = journal.accepted_specs().await?;
    Ok(stored.into_iter().map(|(_, generation, spec)| (generation, spec)).collect())
}

/// The accepted resources that this process last saved in the journal.
#[derive(Debug, Default)]
pub struct AcceptedDocuments {
    /// The hash of each saved resource, by name.
    saved: BTreeMap<String, u64>,
}

fn hash(generation: u64, spec: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (generation, spec).hash(&mut hasher);
    hasher.finish()
}

impl AcceptedDocuments {
    /// Saves the `accepted` resources in the journal and removes those that are no longer accepted. Journal entries that this
    /// process has never seen belong to another process and are left unchanged.
    ///
    /// # Errors
    /// Returns the journal's errors; the next call writes what is missing.
    pub async fn keep(
        &mut self,
        journal: &dyn Journal,
        accepted: &BTreeMap<String, AcceptedSpec>,
    ) -> Result<(), Error> {
        if self.saved.is_empty() {
            for (name, generation, spec) in journal.accepted_specs().await? {
                if accepted.contains_key(&name) {
                    self.saved.insert(name, hash(generation, &spec));
                }
            }
        }
        let changed =
            accepted.iter().filter(|(name, it)| self.saved.get(*name) != Some(&hash(it.generation, &it.spec)));
        let gone = self.saved.keys().filter(|name| !accepted.contains_key(*name));
        let names: Vec<String> = changed.map(|(name, _)| name).chain(gone).cloned().collect();
        for batch in names.chunks(WRITES_AT_ONCE) {
            let mut writes = Vec::new();
            for name in batch {
                writes.push(match accepted.get(name) {
                    Some(document) => journal.accept_spec(name, document.generation, &document.spec),
                    None => journal.forget_spec(name),
                });
                // A failed write may have taken effect, so the saved version is unknown until it succeeds.
                self.saved.insert(name.clone(), 0);
            }
            let results = join_all(writes).await;
            for (name, result) in batch.iter().zip(results) {
                result?;
                match accepted.get(name) {
                    Some(document) => self.saved.insert(name.clone(), hash(document.generation, &document.spec)),
                    None => self.saved.remove(name),
                };
            }
        }
        Ok(())
    }
}
