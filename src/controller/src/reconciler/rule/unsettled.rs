//! Selects the rules whose status must be computed, so that an idle rule costs the controller only a hash of its inputs.
//! This module uses no I/O.
use crate::status::View;
use isthmus_report::consistency::{Consistency, summary, worst_window};
use isthmus_report::{Kind, LinkReport};
use isthmus_rule::watch_kube::{Object, ObjectId, Objects};
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The maximum number of rule statuses that one pass computes. An API server takes about a second to store as many.
const BATCH: usize = 512;

/// Remembers what the status of each rule was last computed from.
#[derive(Default)]
pub(super) struct Unsettled {
    /// The last computation for each rule, by the rule's UID.
    computed: HashMap<String, Computed>,
    pass: u64,
    /// Whether the last pass left out rules because its batch was full.
    pub has_more: bool,
}

struct Computed {
    inputs: u64,
    generation: u64,
    pass: u64,
}

/// The parts of the site's report that concern one rule.
#[derive(Default)]
struct Inputs<'a> {
    links: Vec<&'a LinkReport>,
    replicas: Vec<&'a Consistency>,
    hasher: DefaultHasher,
}

impl Unsettled {
    /// Returns the rules, each with its links and their replicas, whose inputs have changed or whose last status has not been
    /// written according to `is_written`. New and edited rules come first, and the others take turns.
    pub fn select<'a>(
        &mut self,
        view: &View<'a>,
        objects: &'a Objects,
        is_written: impl Fn(&ObjectId) -> bool,
    ) -> Vec<(&'a Object, Vec<&'a LinkReport>, Vec<&'a Consistency>)> {
        self.pass += 1;
        let mut by_rule = inputs_by_rule(view);
        view.report.consistency.iter().for_each(|it| by_rule.entry(it.rule.as_str()).or_default().replicas.push(it));

        // The records of rules that are gone stay behind in `before`.
        let mut due = Vec::new();
        let mut before = std::mem::take(&mut self.computed);
        self.computed.reserve(before.len());
        let is_own_rule =
            |object: &Object| object.kind == Kind::Rule.word() && !object.is_deleting && view.is_ours(object);
        for (id, object) in objects.iter().filter(|(_, object)| is_own_rule(object)) {
            let Inputs { links, replicas, mut hasher } = by_rule.remove(object.name.as_str()).unwrap_or_default();
            (summary(replicas.iter().copied()), worst_window(replicas.iter().copied())).hash(&mut hasher);
            let active = view.resources.rules.get(&object.name).map(|rule| (rule.generation, rule.destinations.len()));
            (active, &view.report.store_error, view.report.journal_failure.as_ref().map(|it| &it.message))
                .hash(&mut hasher);
            let now = Computed { inputs: hasher.finish(), generation: object.generation, pass: self.pass };

            // An edited rule counts as a new one, so that it does not wait for its turn.
            let last = before.remove_entry(&object.uid).filter(|(_, last)| last.generation == now.generation);
            let has_new_inputs = last.as_ref().is_none_or(|(_, last)| last.inputs != now.inputs);
            if has_new_inputs || !is_written(id) {
                due.push((last.as_ref().map(|(_, last)| last.pass), now, &**object, links, replicas));
            }
            self.computed.extend(last);
        }

        // Only the selected rules are recorded, so those that the batch leaves out are due again in the next pass.
        self.has_more = due.len() > BATCH;
        due.sort_by_key(|(last_pass, ..)| *last_pass);
        let mut selected = Vec::new();
        for (_, now, object, links, replicas) in due.into_iter().take(BATCH) {
            self.computed.insert(object.uid.clone(), now);
            selected.push((object, links, replicas));
        }
        selected
    }
}

fn inputs_by_rule<'a>(view: &View<'a>) -> HashMap<&'a str, Inputs<'a>> {
    let report = view.report;
    let mut by_rule: HashMap<&str, Inputs<'_>> = HashMap::with_capacity(view.resources.rules.len());
    for link in &report.links {
        let inputs = by_rule.entry(link.rule.as_str()).or_default();
        inputs.links.push(link);
        hash_link(link, &mut inputs.hasher);
        let peer = report.peers.iter().find(|peer| peer.peer == link.peer);
        peer.map(|peer| (peer.is_up, peer.last_error.is_some())).hash(&mut inputs.hasher);
    }

    for problem in &view.resources.problems {
        let inputs = by_rule.entry(problem.document.rsplit('/').next().unwrap_or_default()).or_default();
        (&problem.document, &problem.place, problem.cause, &problem.message).hash(&mut inputs.hasher);
    }

    for guarantee in &report.guarantees {
        let inputs = by_rule.entry(guarantee.rule.as_str()).or_default();
        for (kind, state) in guarantee.options() {
            (kind, state.works, &state.reason, &state.message).hash(&mut inputs.hasher);
        }
    }
    by_rule
}

/// Hashes every field that the status of a rule depends on, apart from the time of the measurement.
fn hash_link(link: &LinkReport, hasher: &mut DefaultHasher) {
    (&link.peer, &link.state, &link.last_error, &link.blocked_reason, link.suspended.is_some()).hash(hasher);
    (link.oldest_pending, link.lag_seconds.map(f64::to_bits), link.rpo_seconds.map(f64::to_bits)).hash(hasher);
    (link.backlog_versions, link.backlog_bytes, link.existing_versions, link.existing_unread).hash(hasher);
    (link.retry_versions, link.parked_versions, link.clock_ahead_versions).hash(hasher);
    (link.compares, link.feed_stalls, link.is_held(), link.is_of_remade_bucket(), link.refills_peer()).hash(hasher);
    link.is_bucket_missing_at_peer.hash(hasher);
    for condition in &link.conditions {
        (&condition.reason, &condition.message).hash(hasher);
    }
}
