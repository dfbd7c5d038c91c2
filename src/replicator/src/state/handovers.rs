//! Passes the backlog of keys from one rule to the rule that takes them over, its *successor*, for the same destination.
//!
//! A link skips the keys that it has lost, and a removed link forgets its position. Every process therefore saves the
//! backlogs in the journal before it applies a rule set. The successor's link adds them to its checkpoint when it next starts
//! (`link/handover.rs`), in whichever process that is. Adding a backlog twice only repeats work.
use isthmus_journal::{Error, Journal, LinkId};
use isthmus_link::handover::Unfinished;
use isthmus_link::{Checkpoint, Scope};
use isthmus_rule::Resources;
use isthmus_rule::plan::{self, LinkName, LinkView};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause after [`save`] has failed.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// The prefix of the journal's entries.
const SUBJECT: &str = "handover/";

/// A backlog, and the [`LinkId`] of the link that has to send it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Handover {
    rule: String,
    pub bucket: String,
    destination: String,
    pub backlog: Unfinished,
}

impl Handover {
    fn at((id, checkpoint): (LinkId, Checkpoint)) -> Option<Handover> {
        Some(Handover { rule: id.rule, bucket: id.bucket, destination: id.peer, backlog: Unfinished::at(&checkpoint)? })
    }

    /// Whether this link has to send the backlog.
    pub fn is_for(&self, view: &LinkView) -> bool {
        self.rule == view.rule.uid && self.destination == view.far_end() && self.backlog.scope.meets(&scope(view))
    }
}

fn scope(view: &LinkView) -> Scope {
    view.settings().scope()
}

/// Lists the backlogs that their successors have not added yet, by their subjects in the journal.
pub(crate) async fn pending(journal: &dyn Journal) -> Result<BTreeMap<String, Handover>, Error> {
    let states = journal.verb_states().await?.into_iter().filter(|(subject, _)| subject.starts_with(SUBJECT));
    Ok(states.filter_map(|(subject, state)| Some((subject, serde_json::from_str(&state).ok()?))).collect())
}

/// Saves the backlogs of the keys that change their rule, and returns the links that have backlogs to add. `old` is `None`
/// after a restart, when only the checkpoints tell which rules there were.
///
/// # Errors
/// Returns the journal's errors. The new rule set must not be applied then.
pub(crate) async fn save(
    journal: &dyn Journal,
    old: Option<&Resources>,
    new: &Resources,
    site: &str,
) -> Result<BTreeSet<LinkName>, Error> {
    let [before, mut successors] = plan::affected(old.unwrap_or(&Resources::default()), new, site);
    let ended = before.iter().filter(|(name, _)| !successors.contains_key(name));
    let removed: BTreeSet<(String, String)> = ended.map(|(name, view)| (name.rule.clone(), view.far_end())).collect();
    let before = by_destination(before.into_values(), LinkView::far_end);
    successors.retain(|name, view| {
        let had_keys = |other: &LinkView| {
            other.rule.uid != name.rule && other.rule.bucket == view.rule.bucket && scope(other).meets(&scope(view))
        };
        let gains_keys = || before.get(&view.far_end()).is_some_and(|others| others.iter().any(had_keys));
        !view.rule.is_import() && (old.is_none() || gains_keys())
    });
    if successors.is_empty() {
        return Ok(BTreeSet::new());
    }
    // A link deletes a pending backlog only after it has saved its checkpoint, so this order misses none.
    let waiting = pending(journal).await?;
    let saved = match journal.links(None).await {
        // One damaged checkpoint must not keep all links from starting.
        Err(error @ Error::Unusable(_)) if old.is_none() => {
            tracing::warn!(%error, "Cannot check whether rules have taken over keys while no replicator was running.");
            Vec::new()
        }
        saved => saved?,
    };
    let saved = by_destination(saved.into_iter().filter_map(Handover::at), |it| it.destination.clone());
    for view in successors.values() {
        for handover in taken_over(view, saved.get(&view.far_end()).map_or(&[][..], Vec::as_slice), &waiting) {
            let state = serde_json::to_string(&handover).expect("the value serializes to JSON");
            let subject = format!("{SUBJECT}{}", hex::encode(&Sha256::digest(&state)[..16]));
            journal.set_verb_state(&subject, Some(&state)).await?;
        }
    }
    for (subject, handover) in waiting {
        if removed.contains(&(handover.rule, handover.destination)) {
            journal.set_verb_state(&subject, None).await?;
        }
    }
    // Another process may have saved a backlog, and changed its link, before the checkpoints were read.
    let waiting = pending(journal).await?;
    successors.retain(|_, view| waiting.values().any(|handover| handover.is_for(view)));
    Ok(successors.into_keys().collect())
}

/// Returns the backlogs that a link takes over, given those in the checkpoints for its destination and the pending ones.
fn taken_over(view: &LinkView, saved: &[Handover], waiting: &BTreeMap<String, Handover>) -> Vec<Handover> {
    let (rule, scope) = (&view.rule.uid, scope(view));
    let has_its_keys = |bucket: &str| {
        saved.iter().any(|own| own.rule == *rule && own.bucket == bucket && scope.is_within(&own.backlog.scope))
    };
    let others =
        saved.iter().chain(waiting.values()).filter(|other| other.rule != *rule && !has_its_keys(&other.bucket));
    others.map(|other| Handover { rule: rule.clone(), ..other.clone() }).filter(|it| it.is_for(view)).collect()
}

fn by_destination<T>(all: impl Iterator<Item = T>, destination: impl Fn(&T) -> String) -> BTreeMap<String, Vec<T>> {
    let mut groups: BTreeMap<String, Vec<T>> = BTreeMap::new();
    all.for_each(|item| groups.entry(destination(&item)).or_insert_with(|| Vec::with_capacity(1)).push(item));
    groups
}
