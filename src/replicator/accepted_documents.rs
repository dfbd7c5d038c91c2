//! Saves the last valid version of each resource in the journal, so that it stays active after a restart even if its
//! file has become invalid.
//!
//! The saved resources are restored before the rules directory is first read. `rule/watch_folder.rs` validates them.
use crate::journal::{Error, Journal};
use crate::rule::watch_folder::AcceptedSpec;
use std::collections::BTreeMap;

/// The documents that were in force before the process started, as generation and spec, for the watcher to restore.
///
/// # Errors
/// Those of the journal.
pub async fn restore(journal: &dyn Journal) -> Result<Vec<(u64, String)>, Error> {
    let stored = journal.accepted_specs().await?;
    Ok(stored.into_iter().map(|(_, generation, spec)| (generation, spec)).collect())
}

/// The documents as this process last wrote them.
#[derive(Debug, Default)]
pub struct AcceptedDocuments(BTreeMap<String, AcceptedSpec>);

impl AcceptedDocuments {
    /// Brings the journal to `accepted`: writes what differs and removes what is gone. Documents that this process
    /// never had belong to another one and are left alone.
    ///
    /// # Errors
    /// Those of the journal; the next call writes what is missing.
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
