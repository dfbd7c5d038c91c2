//! What the directory watcher and the Kubernetes watcher share: the form in which they remember a valid resource, and the
//! building and publishing of snapshots.
use super::accept::Doc;
use super::judge::{Finding, Input, StoredDocument, ValidDocument, judge};
use super::refs::{Refs, is_missing};
use super::requested::Requested;
use super::site_replication::members;
use super::snapshot::{AcceptedSpec, Snapshot};
use super::validate::{Draft, NAMESPACE, common_namespace, namespace_error, namespaces, validate};
use super::{Objection, Problem, forwarding};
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
        let last = last.and_then(|last| StoredDocument::decode_with(last.stored.generation, &last.stored.spec));
        let document = judge(node, place, last.map(|(_, last, _)| (last.generation, last.json)), generation)?;
        let spec = StoredDocument::encode_with(file.into(), &document, input.clone());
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
        let (file, document, input) = StoredDocument::decode_with(generation, &spec)?;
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

/// Checks the resources against each other. `problems` are those of single resources and files, and `options` is
/// what the invalid ones among them ask for.
pub(super) fn snapshot(
    documents: &[&Active],
    mut problems: Vec<Problem>,
    mut options: Vec<Requested>,
    previous: &Snapshot,
) -> Snapshot {
    let drafts: Vec<&Draft> = documents.iter().map(|document| &document.draft).collect();
    let (mut rules, mismatches) = validate(&drafts, Some(&previous.rules));
    problems.extend(mismatches);
    let namespace = common_namespace(namespaces(&drafts));
    let (mut snapshot, mut accepted, mut names) = (Snapshot::default(), BTreeMap::new(), BTreeSet::new());
    let mut omitting_forward = BTreeSet::new();
    for document in documents {
        let (draft, (kind, name)) = (&document.draft, document.id());
        // Of two resources with the same name the first one counts, as in `rule/validate.rs`.
        let counts = namespace_error(draft, namespace).is_none() && names.insert((kind, name));
        if !counts && draft.value.group_site().is_some() {
            continue;
        }
        // If the edit of a rule conflicts with other resources, its earlier version stays active, also after a restart.
        let earlier = (rules.rules.get(name))
            .filter(|rule| kind == Kind::Rule.word() && rule.generation != document.stored.generation)
            .and_then(|rule| previous.accepted.get(&document.name).filter(|it| it.generation == rule.generation));
        accepted.entry(document.name.clone()).or_insert_with(|| earlier.unwrap_or(&document.stored).clone());
        if counts && earlier.is_some() {
            snapshot.rule_options.extend(previous.rule_options.get(name).map(|it| (name.to_owned(), it.clone())));
            snapshot.rule_windows.extend(previous.rule_windows.get(name).map(|it| (name.to_owned(), it.clone())));
        } else if counts {
            snapshot.add(&draft.value);
            if matches!(&draft.value, Doc::Rule(_, options) if options.omits_forward) {
                omitting_forward.insert(name.to_owned());
            }
        }
    }
    problems.extend(snapshot.rule_options.iter().filter_map(|(name, options)| {
        let Objection { field, reason, message } = options.objection(rules.rules.get(name)?, &rules)?;
        rules.rules.get_mut(name)?.suspend = true;
        let message = message + "; the rule is suspended until then";
        Some(Problem { document: format!("{}/{namespace}/{name}", Kind::Rule.word()), place: field, reason, message })
    }));
    options.extend(drafts.iter().filter_map(|draft| match &draft.value {
        Doc::Rule(rule, _) => Requested::of_rule(rule),
        _ => None,
    }));
    let unmet = options.into_iter().filter_map(|it| it.unmet_in(&rules)).collect();
    let mut snapshot = Snapshot { rules, problems, accepted: accepted.into(), unmet, ..snapshot };
    apply_default_forward(&mut snapshot, &omitting_forward);
    snapshot
}

/// Decides what the named rules forward, which depends on who else writes to their buckets.
pub(super) fn apply_default_forward(snapshot: &mut Snapshot, rules: &BTreeSet<String>) {
    let members = BTreeMap::from_iter(snapshot.rules.sites.keys().map(|site| (site.clone(), members(snapshot, site))));
    forwarding::apply_default(&mut snapshot.rules, rules, |rule| {
        let sharing = members.get(&rule.site).into_iter().flatten().filter(|it| it.grant(&rule.bucket, None).is_some());
        sharing.map(|member| member.peer.clone()).collect()
    });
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
