//! Remembers when the site was upgraded from a release that sent permanent deletes only on request, so that no link begins to
//! send those from before.
//!
//! The journal has the whole record. The store has a copy of the time, which outlives the journal. A site that has lost its
//! journal therefore sends fewer of the earlier deletes, and never more.
use isthmus_backend::Store;
use isthmus_journal::{Error, Journal, LinkId};
use isthmus_link::{Checkpoint, Reach};
use isthmus_rule::Resources;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::holds::Request;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// The name of the record in the journal, and of its copy in the store.
const NAME: &str = "deletes-since";
/// The pause after a failure. It is short, because links wait for the first success.
const RETRY: Duration = Duration::from_millis(500);

/// Which permanent deletes the site's links send.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The time of the upgrade in Unix milliseconds, or 0 at a site that has never run an earlier release.
    at: u64,
    /// The UIDs of the rules that already sent permanent deletes then. They go on sending the earlier ones too.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    exempt_rules: BTreeSet<String>,
}

/// What this process knows about the site's upgrade.
pub(crate) struct Upgrade {
    journal: Arc<dyn Journal>,
    store: Arc<dyn Store>,
    /// The record and whether the journal has it, or `None` before [`Upgrade::load`].
    known: Mutex<Option<(Arc<Record>, bool)>>,
}

impl Upgrade {
    pub fn new(journal: Arc<dyn Journal>, store: Arc<dyn Store>) -> Upgrade {
        Upgrade { journal, store, known: Mutex::default() }
    }

    /// Returns the time before which permanent deletes may have stayed at their site, in Unix milliseconds.
    pub fn at(&self) -> u64 {
        self.known.lock().as_ref().map_or(u64::MAX, |(record, _)| record.at)
    }

    /// Limits the permanent deletes of a set's rules. Returns whether that is final, without which no link may start.
    pub fn lay_over(&self, set: &mut Resources) -> bool {
        let Some((record, is_saved)) = self.known.lock().clone() else { return false };
        for rule in set.rules.values_mut().filter(|rule| !record.exempt_rules.contains(&rule.uid)) {
            rule.deletes_since = record.at;
        }
        is_saved
    }

    /// Reads the record, or drafts one from what an earlier release has left in the journal. Call it before this process saves
    /// any resource or checkpoint there.
    pub async fn load(&self, rules: &watch::Receiver<Resources>, now: u64) -> Result<(), Error> {
        if self.read_saved().await? {
            return Ok(());
        }
        let links = match self.journal.links(None).await {
            // One damaged checkpoint must not keep all links from starting.
            Err(Error::Unusable(_)) => Vec::new(),
            links => links?,
        };
        let has_run = !links.is_empty() || !self.journal.accepted_specs().await?.is_empty();

        let record = Record { at: if has_run { now } else { 0 }, exempt_rules: exempt_rules(&links, &rules.borrow()) };
        *self.known.lock() = Some((Arc::new(record), false));
        Ok(())
    }

    /// Adopts the journal's record, and returns whether there is one.
    async fn read_saved(&self) -> Result<bool, Error> {
        let states = self.journal.verb_states().await?;
        let text = states.iter().find(|(name, _)| name == NAME).map(|(_, text)| text);
        let Some(record) = text.and_then(|text| serde_json::from_str::<Record>(text).ok()) else { return Ok(false) };
        *self.known.lock() = Some((Arc::new(record), true));
        Ok(true)
    }

    /// Saves a drafted record, has the links planned again, and copies the time to the store. It returns when all that is done.
    pub async fn save(&self, mut rules: watch::Receiver<Resources>, now: u64, replan: &Notify) {
        let draft = self.known.lock().clone().filter(|(_, is_saved)| !is_saved);
        if let Some((draft, _)) = draft {
            let worker = Worker::start_temporary("upgrade");
            let warning = "Cannot record which permanent deletes the links send; they will start once that succeeds.";
            while worker.try_pass(warning, self.save_draft(&draft, now)).await.is_none() {
                sleep(RETRY).await;
            }
            replan.notify_one();
        }

        // A new store stays untouched until there is something to replicate.
        if self.at() == 0 && rules.wait_for(|set| !set.rules.is_empty()).await.is_err() {
            return;
        }
        while let Err(error) = self.copy_to_store().await {
            tracing::debug!(%error, "Cannot copy the time of the upgrade to the store; will retry.");
            sleep(10 * RETRY).await;
        }
    }

    async fn save_draft(&self, draft: &Record, now: u64) -> anyhow::Result<()> {
        let at = match self.read_copy().await? {
            Some(at) => at,
            // The links of an earlier release are still registered if only its journal was lost.
            None if draft.at == 0 && self.has_links_in_store().await? => now,
            None => draft.at,
        };

        // Another replicator of the site may have been faster, and what it has written since is not from an earlier release.
        if self.read_saved().await? {
            return Ok(());
        }
        let record = if at == 0 { Record::default() } else { Record { at, ..draft.clone() } };
        self.journal.set_verb_state(NAME, Some(&serde_json::to_string(&record)?)).await?;
        *self.known.lock() = Some((Arc::new(record), true));
        Ok(())
    }

    /// An external store keeps its consumers in the journal, and need not be reachable.
    async fn has_links_in_store(&self) -> Result<bool, isthmus_backend::Error> {
        Ok(self.store.external().is_none() && self.store.consumers().await?.iter().any(|it| it.name.contains('@')))
    }

    async fn read_copy(&self) -> Result<Option<u64>, isthmus_backend::Error> {
        let found = self.store.holds(Request::Get { name: NAME.into() }).await?;
        Ok(found.and_then(|found| found.into_values().next()?.parse().ok()))
    }

    async fn copy_to_store(&self) -> Result<(), isthmus_backend::Error> {
        let at = self.at();
        if self.read_copy().await? != Some(at) {
            self.store.holds(Request::Set { name: NAME.into(), text: Some(at.to_string()) }).await?;
        }
        Ok(())
    }
}

/// Returns the UIDs of the rules that sent permanent deletes under an earlier release, which has saved these checkpoints.
fn exempt_rules(links: &[(LinkId, Checkpoint)], set: &Resources) -> BTreeSet<String> {
    let sending = links.iter().filter(|(_, checkpoint)| checkpoint.reach.as_ref().is_some_and(has_sent_deletes));
    let asking = set.rules.values().filter(|rule| rule.replicate.version_deletes && !rule.is_derived());
    sending.map(|(id, _)| id.rule.clone()).chain(asking.map(|rule| rule.uid.clone())).collect()
}

/// Until its peer had answered, a link under a window assumed that it would send permanent deletes. Their backfill is then
/// unfinished, so it does not count.
fn has_sent_deletes(reach: &Reach) -> bool {
    let before_backfill = reach.existing.as_ref().and_then(|pass| pass.except.as_ref());
    reach.scope().is_some_and(|it| it.version_deletes) && before_backfill.is_none_or(|it| it.version_deletes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_backend::Cursor;
    use isthmus_link::{ExistingPass, Scope};

    #[test]
    fn only_a_link_that_has_sent_permanent_deletes_goes_on_sending_earlier_ones() {
        let scope = |version_deletes| Some(Scope { delete_markers: true, version_deletes, ..Scope::default() });
        let link = |rule: &str, covered, before_backfill: Option<Scope>| {
            let until = Cursor(Default::default());
            let existing =
                before_backfill.map(|it| ExistingPass { cursor: None, until, except: Some(it), compares: false });
            let id = LinkId { rule: rule.into(), bucket: "bucket".into(), peer: "ams@ams/logs".into() };
            (id, Checkpoint { reach: Some(Reach { covered, since: None, existing }), ..Checkpoint::default() })
        };
        let links = [
            link("plain", scope(false), None),
            link("purging", scope(true), None),
            link("assuming", scope(true), scope(false)),
            link("widened", scope(true), scope(true)),
        ];
        assert_eq!(Vec::from_iter(exempt_rules(&links, &Resources::default())), ["purging", "widened"]);
    }

    #[test]
    fn the_golden_record_is_read() {
        let read: Record = serde_json::from_str(r#"{"at":7,"exempt_rules":["site.1"]}"#).unwrap();
        assert_eq!(read, Record { at: 7, exempt_rules: ["site.1".to_owned()].into() });
    }
}
