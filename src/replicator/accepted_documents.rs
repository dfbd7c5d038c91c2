//! Saves the last valid version of each resource in the journal, so that it stays active after a restart even if its
//! file has become invalid.
//!
//! The saved resources are restored before the rules directory is first read. `rule/watch_directory.rs` validates them.
use crate::journal::{Error, Journal};
use crate::rule::watch_directory::AcceptedSpec;
use std::collections::BTreeMap;

/// Loads the generation and spec of each resource that was active before the restart.
///
/// # Errors
/// Returns the journal's errors.
pub async fn restore(journal: &dyn Journal) -> Result<Vec<(u64, String)>, Error> {
    let stored = journal.accepted_specs().await?;
    Ok(stored.into_iter().map(|(_, generation, spec)| (generation, spec)).collect())
}

/// The accepted resources that this process last saved in the journal.
#[derive(Debug, Default)]
pub struct AcceptedDocuments(BTreeMap<String, AcceptedSpec>);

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
        for (name, document) in accepted {
            if self.0.get(name) != Some(document) {
                journal.accept_spec(name, document.generation, &document.spec).await?;
                self.0.insert(name.clone(), document.clone());
            }
        }
        let gone: Vec<String> = self.0.keys().filter(|name| !accepted.contains_key(*name)).cloned().collect();
        for name in gone {
            journal.forget_spec(&name).await?;
            self.0.remove(&name);
        }
        Ok(())
    }
}
