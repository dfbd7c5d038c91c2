//! The kinds of resources that are not part of a [`RuleSet`], whose released type cannot gain fields.
//!
//! To add a kind, implement [`Extension`] for its plain value and list it in [`KINDS`]. The watchers and `isthmus check` then
//! validate it like any other, and [`accepted`] reads it from a snapshot. Its CRD is optional on Kubernetes.
use super::RuleSet;
use super::accept::UnusableField;
use super::bucket_class::Class;
use super::failover_group::DeclaredGroup;
use super::judge::{Finding, StoredDocument, check_schema, finding, report_cel};
use super::resource::{RULE_SET_KINDS, check_cel, crd};
use super::site_replication::SiteGroup;
use super::validate::check_namespace;
use super::watch_directory::{AcceptedSpec, Snapshot};
use isthmus_report::Kind;
use isthmus_support::document::Node;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// All extension kinds.
pub(super) const KINDS: &[Entry] = &[Entry::of::<SiteGroup>(), Entry::of::<DeclaredGroup>(), Entry::of::<Class>()];

/// The plain value of a kind of resource.
pub trait Extension: Sized + 'static {
    const KIND: Kind;
    /// The names of the resource and of its status in RBAC rules.
    const RESOURCES: [&'static str; 2];
    /// The custom resource. Its spec must have a `siteRef`.
    type Resource: crd::CustomResourceExt + Serialize + DeserializeOwned;

    /// Converts a resource that satisfies its schema and its CEL rules.
    fn accept(resource: Self::Resource, metadata: Metadata) -> Result<Self, UnusableField>;

    /// Describes the resource in a few words, for `isthmus check`.
    fn summary(&self) -> String;

    /// Returns the conflicts with the rule set, and with the resources of this kind whose names sort before this one's.
    /// They are only reported: [`accepted`] still returns the value, so that its other parts can stay active.
    fn objections(&self, _rules: &RuleSet, _earlier: &[Self]) -> Vec<Objection> {
        Vec::new()
    }
}

/// What identifies one version of a resource.
pub struct Metadata {
    pub name: String,
    /// Empty for a resource in a file.
    pub uid: String,
    pub generation: u64,
}

/// A conflict between a field and other resources.
pub struct Objection {
    pub field: String,
    pub reason: &'static str,
    pub message: String,
}

/// Returns the active resources of one kind that belong to the Site named `site`, ordered by name.
pub fn accepted<E: Extension>(snapshot: &Snapshot, site: &str) -> Vec<E> {
    let prefix = format!("{}/", E::KIND.word());
    let stored = snapshot.accepted.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
    let documents = stored.filter_map(|(_, stored)| Document::decode(stored));
    documents.filter(|document| document.site() == site).filter_map(|document| document.value().ok()).collect()
}

/// Returns every kind that declares lasting configuration: those of the rule set, and the extensions.
pub fn declared_kinds() -> impl Iterator<Item = &'static str> {
    RULE_SET_KINDS.into_iter().chain(KINDS.iter().map(|entry| entry.kind.word()))
}

/// Whether `kind` is one of [`declared_kinds`].
pub fn is_declared(kind: &str) -> bool {
    declared_kinds().any(|declared| declared == kind)
}

/// Validates a manifest by itself, for a command that is about to write it.
pub fn validate<E: Extension>(manifest: &Json) -> anyhow::Result<E> {
    let document =
        Entry::of::<E>().judge(&Node::from_json(manifest), String::new(), None, None).map_err(|findings| {
            anyhow::Error::msg(
                Vec::from_iter(findings.iter().map(|it| format!("{}: {}", it.field, it.message))).join("; "),
            )
        })?;
    Ok(document.value()?)
}

/// An [`Extension`] without its type.
pub(super) struct Entry {
    pub kind: Kind,
    pub resources: [&'static str; 2],
    pub definition: fn() -> (String, Json),
    with_defaults: fn(Json) -> serde_json::Result<Json>,
    pub summary: fn(&Document) -> Result<String, UnusableField>,
    objections: fn(&[(usize, &Document)], &RuleSet) -> Vec<(usize, Objection)>,
}

impl Entry {
    const fn of<E: Extension>() -> Entry {
        Entry {
            kind: E::KIND,
            resources: E::RESOURCES,
            definition: crd::definition::<E::Resource>,
            with_defaults: |json| serde_json::to_value(serde_json::from_value::<E::Resource>(json)?),
            summary: |document| document.value::<E>().map(|value| value.summary()),
            objections: objections::<E>,
        }
    }

    pub fn find(kind: &str) -> Option<&'static Entry> {
        KINDS.iter().find(|entry| entry.kind.word() == kind)
    }

    /// Validates a resource by itself, as [`super::judge::judge`] does for the other kinds.
    pub fn judge(
        &self,
        node: &Node,
        place: String,
        last: Option<&Document>,
        generation: Option<u64>,
    ) -> Result<Document, Vec<Finding>> {
        let kind = self.kind.word();
        let json = (self.with_defaults)(check_schema(node, kind, &[kind])?)
            .map_err(|error| finding(node, "spec", "InvalidSpec", error.to_string()))?;
        report_cel(node, check_cel(kind, &json, last.map(|last| &last.json)))?;
        let counted = last.map_or(1, |last| last.generation + u64::from(last.json["spec"] != json["spec"]));
        let document = Document { kind, place, generation: generation.unwrap_or(counted), json };
        (self.summary)(&document).map_err(|error| finding(node, error.field, "InvalidSpec", error.message))?;
        Ok(document)
    }
}

/// A resource of an extension kind that is valid by itself, with its defaults.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Document {
    pub kind: &'static str,
    pub place: String,
    pub generation: u64,
    pub json: Json,
}

impl Document {
    pub fn decode(stored: &AcceptedSpec) -> Option<Document> {
        let StoredDocument { place, kind, document, .. } = serde_json::from_str(&stored.spec).ok()?;
        Some(Document { kind: Entry::find(&kind)?.kind.word(), place, generation: stored.generation, json: document })
    }

    pub fn name(&self) -> &str {
        self.json["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub fn namespace(&self) -> Option<&str> {
        self.json["metadata"]["namespace"].as_str()
    }

    fn site(&self) -> &str {
        self.json["spec"]["siteRef"]["name"].as_str().unwrap_or_default()
    }

    pub fn value<E: Extension>(&self) -> Result<E, UnusableField> {
        let resource = serde_json::from_value(self.json.clone())
            .map_err(|error| UnusableField { field: "spec", message: error.to_string() })?;
        let uid = self.json["metadata"]["uid"].as_str().unwrap_or_default().into();
        E::accept(resource, Metadata { name: self.name().into(), uid, generation: self.generation })
    }
}

/// Checks resources against each other and the rule set. Each objection comes with the position of its resource.
pub(super) fn check_together(documents: &[&Document], namespace: &str, rules: &RuleSet) -> Vec<(usize, Objection)> {
    let mut found = Vec::new();
    let mut by_name: BTreeMap<(&str, &str), (usize, &Document)> = BTreeMap::new();
    for (position, &document) in documents.iter().enumerate() {
        let id = (document.kind, document.name());
        let (field, reason, message) = if let Some(message) = check_namespace(document.namespace(), namespace) {
            ("metadata.namespace", "InvalidSpec", message)
        } else if let Some((_, first)) = by_name.get(&id) {
            let message = format!("duplicate name: already defined in {}; rename this resource", first.place);
            ("metadata.name", "DuplicateName", message)
        } else {
            by_name.insert(id, (position, document));
            if rules.sites.contains_key(document.site()) {
                continue;
            }
            ("spec.siteRef", "SiteNotFound", format!("Site {} does not exist or is invalid", document.site()))
        };
        found.push((position, Objection { field: field.into(), reason, message }));
    }
    let sorted = Vec::from_iter(by_name.into_values());
    found.extend(KINDS.iter().flat_map(|entry| (entry.objections)(&sorted, rules)));
    found
}

fn objections<E: Extension>(documents: &[(usize, &Document)], rules: &RuleSet) -> Vec<(usize, Objection)> {
    let mut earlier: Vec<E> = Vec::new();
    let mut found = Vec::new();
    for (position, document) in documents.iter().filter(|(_, document)| document.kind == E::KIND.word()) {
        let Ok(value) = document.value::<E>() else { continue };
        found.extend(value.objections(rules, &earlier).into_iter().map(|objection| (*position, objection)));
        earlier.push(value);
    }
    found
}
