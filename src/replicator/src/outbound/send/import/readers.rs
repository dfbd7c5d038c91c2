//! Tracks which rules read the buckets of one external store, and keeps them away from a catalog that is being deleted.
//!
//! A removed import deletes its bucket's catalog. If the import is added again meanwhile, the deletion would also take the
//! rows and the consumer of the new one. So that one is neither scanned nor started until the deletion has ended.
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The bucket and the prefix that each rule reads, by the rule's UID.
pub(crate) type Selections = BTreeMap<String, (String, String)>;

#[derive(Default)]
pub(crate) struct Readers(watch::Sender<State>);

#[derive(Default)]
pub(crate) struct State {
    selections: Selections,
    /// The buckets whose catalogs are being deleted, once for each deletion.
    deleting: Vec<String>,
}

/// What a link that has ended must remove.
pub(crate) enum Leftover<'a> {
    /// Its rule still reads the bucket.
    Nothing,
    /// Other rules read the bucket, and need the catalog.
    Consumer,
    /// No rule reads the bucket.
    Catalog(Deletion<'a>),
}

/// Holds back the new readers of a bucket until it is dropped.
pub(crate) struct Deletion<'a> {
    readers: &'a Readers,
    bucket: &'a str,
}

impl Readers {
    pub fn replace(&self, selections: Selections) {
        self.0.send_modify(|state| state.selections = selections);
    }

    /// Returns a receiver that is woken when the buckets to scan may have changed.
    pub fn changes(&self) -> watch::Receiver<State> {
        self.0.subscribe()
    }

    /// Passes the buckets and prefixes to scan to `apply`. They cannot change until it returns.
    pub fn with_scanned<T>(&self, apply: impl FnOnce(Vec<(String, String)>) -> T) -> T {
        let state = self.0.borrow();
        let usable = state.selections.values().filter(|(bucket, _)| !state.deleting.contains(bucket));
        apply(usable.cloned().collect())
    }

    /// Waits until nobody deletes the bucket's catalog. No further deletion begins while a rule reads the bucket.
    pub async fn until_usable(&self, bucket: &str) {
        // The channel cannot close, because `self` has its sender.
        _ = self.0.subscribe().wait_for(|state| !state.deleting.iter().any(|it| it == bucket)).await;
    }

    /// Decides what the link of a rule leaves behind. The decision and the start of a deletion are one step.
    pub fn leftover<'a>(&'a self, rule_uid: &str, bucket: &'a str) -> Leftover<'a> {
        let mut leftover = Leftover::Nothing;
        self.0.send_modify(|state| {
            let reads_bucket = |(read, _): &(String, String)| read == bucket;
            if state.selections.get(rule_uid).is_some_and(reads_bucket) {
                return;
            }
            if state.selections.values().any(reads_bucket) {
                leftover = Leftover::Consumer;
                return;
            }
            state.deleting.push(bucket.to_owned());
            leftover = Leftover::Catalog(Deletion { readers: self, bucket });
        });
        leftover
    }
}

impl Drop for Deletion<'_> {
    fn drop(&mut self) {
        self.readers.0.send_modify(|state| {
            if let Some(position) = state.deleting.iter().position(|it| it == self.bucket) {
                state.deleting.swap_remove(position);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    fn reading(rules: &[(&str, &str)]) -> Selections {
        rules.iter().map(|(uid, bucket)| ((*uid).to_owned(), ((*bucket).to_owned(), String::new()))).collect()
    }

    fn scanned(readers: &Readers) -> Vec<String> {
        readers.with_scanned(|scanned| scanned.into_iter().map(|(bucket, _)| bucket).collect())
    }

    #[test]
    fn a_catalog_is_deleted_only_if_no_rule_reads_its_bucket() {
        let readers = Readers::default();
        readers.replace(reading(&[("kept", "logs"), ("changed", "photos")]));
        assert!(matches!(readers.leftover("kept", "logs"), Leftover::Nothing));
        assert!(matches!(readers.leftover("removed", "logs"), Leftover::Consumer));
        assert!(matches!(readers.leftover("changed", "videos"), Leftover::Catalog(_)));
    }

    #[tokio::test]
    async fn an_import_that_is_added_during_the_deletion_of_its_catalog_waits_for_the_end() {
        let readers = Readers::default();
        let deletion = readers.leftover("old", "logs");
        readers.replace(reading(&[("new", "logs"), ("other", "photos")]));
        assert_eq!(scanned(&readers), ["photos"]);
        assert!(readers.until_usable("logs").now_or_never().is_none());
        assert!(readers.until_usable("photos").now_or_never().is_some());

        let changes = readers.changes();
        drop(deletion);
        assert!(changes.has_changed().unwrap(), "the scans must learn of it");
        assert_eq!(scanned(&readers), ["logs", "photos"]);
        assert!(readers.until_usable("logs").now_or_never().is_some());
    }
}
