//! What the directory watcher and the Kubernetes watcher share: the form in which they remember a valid resource, and the
//! building and publishing of snapshots.
use super::doc::Doc;
use super::judge::{Finding, Input, StoredDocument, ValidDocument, judge};
use super::refs::{Refs, is_missing};
use super::requested::Requested;
use super::validate::{Draft, NAMESPACE, common_namespace, namespace_error, namespaces, validate};
use super::{AcceptedSpec, Objection, Problem, Resources};
use isthmus_report::Kind;
use isthmus_support::document::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch::Sender;

/// The last version of a resource that was valid by itself.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Active {
    /// The resource as `kind/namespace/name`.
    name: String,
    draft: Draft,
    /// The resource as the journal stores it. Its line number is not updated when the resource moves within its file.
    stored: AcceptedSpec,
    pub input: Option<Input>,
}

impl Active {
    /// Validates a resource by itself. The arguments are those of [`judge`], with the resource's file and text.
    pub fn judge(
        file: &Path,
        node: &Node,
        place: String,
        last: Option<&Active>,
        generation: Option<u64>,
        input: Option<Input>,
    ) -> Result<Active, Vec<Finding>> {
        let last = last.and_then(|last| StoredDocument::decode(last.stored.generation, &last.stored.spec));
        let document = judge(node, place, last.map(|(_, last, _)| (last.generation, last.json)), generation)?;
        let spec = StoredDocument::encode(file.into(), &document, input.clone());
        Ok(Active::new(document, spec, input))
    }

    fn new(document: ValidDocument, mut spec: String, input: Option<Input>) -> Active {
        spec.shrink_to_fit();
        let stored = AcceptedSpec { generation: document.generation, spec };
        let draft = document.into_draft();
        let ((kind, name), namespace) = (draft.value.id(), draft.namespace.as_deref().unwrap_or(NAMESPACE));
        Active { name: format!("{kind}/{namespace}/{name}"), draft, stored, input }
    }

    /// Reads a row of the journal, and returns the resource with its file, or `None` if this release cannot read it.
    pub fn of_row((generation, spec): (u64, String)) -> Option<(PathBuf, Active)> {
        let (file, document, input) = StoredDocument::decode(generation, &spec)?;
        Some((file, Active::new(document, spec, input)))
    }

    /// Returns the same resource as a part of another file.
    pub fn moved_to(&self, file: &Path) -> Option<Active> {
        let stored = StoredDocument { file: file.into(), ..serde_json::from_str(&self.stored.spec).ok()? };
        Active::of_row((self.stored.generation, serde_json::to_string(&stored).ok()?)).map(|(_, active)| active)
    }

    /// Whether an API server gave the resource this UID.
    pub fn has_uid(&self, uid: &str) -> bool {
        serde_json::from_str::<StoredDocument>(&self.stored.spec).is_ok_and(|it| it.document["metadata"]["uid"] == uid)
    }

    /// The kind and name of the resource.
    pub fn id(&self) -> (&'static str, &str) {
        self.draft.value.id()
    }

    /// Updates the resource's location, and clones the resource only if the location has changed.
    pub fn set_place(this: &mut Arc<Active>, new: String) {
        if this.draft.place != new {
            Arc::make_mut(this).draft.place = new;
        }
    }
}

/// Checks the resources against each other. `problems` are those of single resources and files, and `requested` is
/// what the invalid ones among them ask for.
pub(super) fn snapshot(
    documents: &[&Active],
    mut problems: Vec<Problem>,
    mut requested: Vec<Requested>,
    previous: &Resources,
) -> Resources {
    let drafts: Vec<&Draft> = documents.iter().map(|document| &document.draft).collect();
    let namespace = common_namespace(namespaces(&drafts));
    let mut resources = validate(&drafts, Some(previous));
    problems.append(&mut resources.problems);
    problems.extend(suspend_rules_with_ineffective_options(&mut resources, namespace));

    requested.extend(drafts.iter().filter_map(|draft| match &draft.value {
        Doc::Rule(rule) => Requested::of_rule(rule),
        _ => None,
    }));
    let unmet = requested.into_iter().filter_map(|it| it.unmet_in(&resources)).collect();

    let accepted = accepted_specs(documents, namespace, &resources, previous).into();
    Resources { problems, unmet, accepted, ..resources }
}

/// Suspends the rules that would replicate without an option that they ask for, and returns their problems.
fn suspend_rules_with_ineffective_options(resources: &mut Resources, namespace: &str) -> Vec<Problem> {
    let objections =
        resources.rules.values().filter_map(|rule| Some((rule.name.clone(), rule.ineffective_option(resources)?)));

    let mut problems = Vec::new();
    for (name, Objection { field, cause, message }) in Vec::from_iter(objections) {
        let document = format!("{}/{namespace}/{name}", Kind::Rule.word());
        let message = message + "; the rule is suspended until then";
        problems.push(Problem { document, place: field, cause, message });
        resources.rules.entry(name).and_modify(|rule| rule.suspend = true);
    }
    problems
}

/// Returns the versions of the resources that the journal must save, so that a restart finds the same ones active.
fn accepted_specs(
    documents: &[&Active],
    namespace: &str,
    resources: &Resources,
    previous: &Resources,
) -> BTreeMap<String, AcceptedSpec> {
    let mut accepted = BTreeMap::new();
    let mut names = BTreeSet::new();
    for document in documents {
        // Of two resources with the same name the first one counts, as in `rule/validate.rs`.
        let (kind, name) = document.id();
        let counts = namespace_error(&document.draft, namespace).is_none() && names.insert((kind, name));
        if !counts && document.draft.value.group_site().is_some() {
            continue;
        }

        // If the edit of a rule conflicts with other resources, its earlier version stays active, also after a restart.
        let earlier = (resources.rules.get(name))
            .filter(|rule| kind == Kind::Rule.word() && rule.generation != document.stored.generation)
            .and_then(|rule| previous.accepted.get(&document.name).filter(|it| it.generation == rule.generation));
        accepted.entry(document.name.clone()).or_insert_with(|| earlier.unwrap_or(&document.stored).clone());
    }
    accepted
}

/// Adds the references that are missing, and sends the snapshot if it differs from the last one.
pub(super) fn publish(sender: &Sender<Resources>, mut snapshot: Resources, refs: Option<&Refs>) {
    snapshot.problems.retain(|problem| !is_missing(problem));
    if let Some(refs) = refs {
        snapshot.problems.extend(refs.missing(&snapshot));
    }

    // Comparing and freeing snapshots under the write lock would hold up every incoming version.
    let has_changed = *sender.borrow() != snapshot;
    if has_changed {
        sender.send_replace(snapshot);
    }
}

/// Looks again for missing references, and updates the published snapshot if the result differs.
pub(super) fn update_missing(sender: &Sender<Resources>, refs: &Refs) {
    let missing = refs.missing(&sender.borrow());
    let has_changed = sender.borrow().problems.iter().filter(|problem| is_missing(problem)).ne(&missing);
    if has_changed {
        sender.send_modify(|snapshot| {
            snapshot.problems.retain(|problem| !is_missing(problem));
            snapshot.problems.extend(missing);
        });
    }
}
