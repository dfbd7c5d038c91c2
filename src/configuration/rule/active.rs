//! What the directory watcher and the Kubernetes watcher share: the form in which they remember a valid resource, and the
//! building and publishing of snapshots.
use super::Problem;
use super::judge::{Input, StoredDocument, ValidDocument};
use super::refs::{MISSING_REASONS, Refs};
use super::validate::{Draft, validate_borrowed};
use super::watch_directory::{AcceptedSpec, Snapshot};
use crate::report::Kind;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::sync::watch::Sender;

/// The last version of a resource that was valid by itself.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Active {
    /// The resource as `kind/namespace/name`.
    name: String,
    pub draft: Draft,
    /// The resource as the journal stores it. Its line number is not updated when the resource moves within its file.
    stored: AcceptedSpec,
    pub input: Option<Input>,
}

impl Active {
    pub fn new(file: &Path, document: &ValidDocument, input: Option<Input>) -> Active {
        let mut spec = StoredDocument::encode_with(file.into(), document, input.clone());
        spec.shrink_to_fit();
        let stored = AcceptedSpec { generation: document.generation, spec };
        Active { name: document.name(), draft: document.draft(), stored, input }
    }

    /// Reads a row of the journal, and returns the resource with its file, or `None` if this release cannot read it.
    pub fn restore((generation, spec): (u64, String)) -> Option<(PathBuf, Active)> {
        let (file, document, input) = StoredDocument::decode_with(generation, &spec)?;
        let stored = AcceptedSpec { generation, spec };
        Some((file, Active { name: document.name(), draft: document.draft(), stored, input }))
    }

    /// Decodes the whole resource, which is needed only to validate a change.
    pub fn document(&self) -> Option<ValidDocument> {
        StoredDocument::decode(self.stored.generation, &self.stored.spec).map(|(_, document)| document)
    }
}

/// Checks the resources against each other. `problems` are those of single resources and files.
pub(super) fn snapshot(documents: &[&Active], mut problems: Vec<Problem>, previous: &Snapshot) -> Snapshot {
    let drafts: Vec<&Draft> = documents.iter().map(|document| &document.draft).collect();
    let (mut rules, mismatches) = validate_borrowed(&drafts, Some(&previous.rules));
    problems.extend(mismatches);
    let mut accepted = BTreeMap::new();
    for document in documents {
        // If the edit of a rule conflicts with other resources, its earlier version stays active, also after a restart.
        let (kind, name) = document.draft.value.id();
        let earlier = (rules.rules.get(name))
            .filter(|rule| kind == Kind::Rule.word() && rule.generation != document.stored.generation)
            .and_then(|rule| previous.accepted.get(&document.name).filter(|it| it.generation == rule.generation));
        // Of two resources with the same name the first one counts, as in `rule/validate.rs`.
        accepted.entry(document.name.clone()).or_insert_with(|| earlier.unwrap_or(&document.stored).clone());
    }
    problems.extend(super::kms_key::suspend_unsupported(&mut rules, &accepted));
    Snapshot { rules, problems, accepted }
}

/// Adds the references that are missing, and sends the snapshot if it differs from the last one.
pub(super) fn publish(sender: &Sender<Snapshot>, mut snapshot: Snapshot, refs: Option<&Refs>) {
    snapshot.problems.retain(|problem| !is_missing(problem));
    snapshot.problems.extend(refs.iter().flat_map(|refs| refs.missing(&snapshot.rules)));
    // Comparing and freeing snapshots under the write lock would hold up every incoming version.
    let has_changed = *sender.borrow() != snapshot;
    if has_changed {
        sender.send_replace(snapshot);
    }
}

/// Looks again for missing references, and updates the published snapshot if the result differs.
pub(super) fn update_missing(sender: &Sender<Snapshot>, refs: &Refs) {
    let missing = refs.missing(&sender.borrow().rules);
    let has_changed = sender.borrow().problems.iter().filter(|problem| is_missing(problem)).ne(&missing);
    if has_changed {
        sender.send_modify(|snapshot| {
            snapshot.problems.retain(|problem| !is_missing(problem));
            snapshot.problems.extend(missing);
        });
    }
}

fn is_missing(problem: &Problem) -> bool {
    MISSING_REASONS.contains(&problem.reason)
}
