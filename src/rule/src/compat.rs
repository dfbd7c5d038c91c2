//! The released forms of a single resource, and the functions that take or return them. Programs can construct and match
//! these types, so they cannot grow. The watchers and `isthmus check` use the crate's own types, which are converted here.
mod methods;
pub mod snapshot;

use crate::accept::{Doc as Own, UnusableField};
use crate::judge::{Finding, StoredDocument, finding};
use crate::migration::MigrationDoc;
use crate::resource::{Migration, ObjectMeta, Peer, RULE_SET_KINDS, ReplicationRule, Site, StoreUser, check_cel};
use crate::validate::position;
use crate::{ForeignDoc, Objection, PeerDoc, Problem, Rule, RuleSet, SiteDoc, StoreUserDoc};
use isthmus_report::Kind;
use isthmus_support::document::Node;
use serde_json::Value as Json;
use std::path::PathBuf;

/// The annotation in which a [`Resource`] keeps `spec.kmsKey`.
const KMS_KEY: &str = "replication.isthmus.dev/kms-key";

/// A resource that declares part of a site's desired state.
#[derive(Clone, Debug, PartialEq)]
pub enum Resource {
    Site(Box<Site>),
    Peer(Box<Peer>),
    Rule(Box<ReplicationRule>),
    User(Box<StoreUser>),
    Migration(Box<Migration>),
}

impl Resource {
    /// Deserializes a resource whose `spec` has been validated against its schema.
    ///
    /// # Errors
    /// The kind is not one of [`RULE_SET_KINDS`], or deserialization found an error that the schema missed.
    pub fn from_json(kind: &str, document: Json) -> Result<Self, String> {
        let resource = match Kind::parse(kind) {
            Some(Kind::Site) => serde_json::from_value(document).map(Resource::Site),
            Some(Kind::Peer) => serde_json::from_value(document).map(Resource::Peer),
            Some(Kind::Rule) => serde_json::from_value(into_annotation(document)).map(Resource::Rule),
            Some(Kind::User) => serde_json::from_value(document).map(Resource::User),
            Some(Kind::Migration) => serde_json::from_value(document).map(Resource::Migration),
            _ => return Err(format!("unexpected kind {kind}: expected one of {}", RULE_SET_KINDS.join(", "))),
        };
        resource.map_err(|error| error.to_string())
    }

    /// Serializes the resource to the JSON that [`Resource::from_json`] reads.
    pub fn to_json(&self) -> Json {
        let json = match self {
            Resource::Site(site) => serde_json::to_value(site),
            Resource::Peer(peer) => serde_json::to_value(peer),
            Resource::Rule(rule) => serde_json::to_value(rule).map(into_spec),
            Resource::User(user) => serde_json::to_value(user),
            Resource::Migration(migration) => serde_json::to_value(migration),
        };
        json.expect("a document that was read has string keys")
    }

    /// Returns the CEL rules that the resource violates, as (field, message). `old` is its previously accepted version,
    /// for transition rules.
    pub fn check_cel(&self, old: Option<&Resource>) -> Vec<(String, String)> {
        let old = old.filter(|old| old.kind() == self.kind()).map(Resource::to_json);
        check_cel(self.kind(), &self.to_json(), old.as_ref())
    }

    /// The resource's kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Resource::Site(_) => "Site",
            Resource::Peer(_) => "Peer",
            Resource::Rule(_) => "ReplicationRule",
            Resource::User(_) => "StoreUser",
            Resource::Migration(_) => "Migration",
        }
    }

    /// The resource's `metadata.name`, or an empty string if it has none.
    pub fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }

    /// The resource's `metadata.uid`, if an API server assigned one.
    pub fn uid(&self) -> Option<&String> {
        self.metadata().uid.as_ref()
    }

    /// The resource's `metadata.namespace`, if it is set.
    pub fn namespace(&self) -> Option<&str> {
        self.metadata().namespace.as_deref()
    }

    fn metadata(&self) -> &ObjectMeta {
        match self {
            Resource::Site(r) => &r.metadata,
            Resource::Peer(r) => &r.metadata,
            Resource::Rule(r) => &r.metadata,
            Resource::User(r) => &r.metadata,
            Resource::Migration(r) => &r.metadata,
        }
    }
}

fn take(document: &mut Json, pointer: &str, name: &str) -> Option<Json> {
    document.pointer_mut(pointer)?.as_object_mut()?.remove(name)
}

fn into_annotation(mut rule: Json) -> Json {
    take(&mut rule, "/metadata/annotations", KMS_KEY);
    if let Some(key) = take(&mut rule, "/spec", "kmsKey") {
        rule["metadata"]["annotations"][KMS_KEY] = key;
    }
    rule
}

fn into_spec(mut rule: Json) -> Json {
    if let Some(key) = take(&mut rule, "/metadata/annotations", KMS_KEY) {
        rule["spec"]["kmsKey"] = key;
    }
    rule
}

/// An individually valid resource, converted to a plain value.
#[derive(Clone, Debug, PartialEq)]
pub enum Doc {
    Site(SiteDoc),
    Peer(PeerDoc),
    Foreign(ForeignDoc),
    /// A ReplicationRule. Its `uid` is empty if the resource has none, and `rule/validate.rs` then derives one.
    Rule(Rule),
    User(StoreUserDoc),
    Migration(MigrationDoc),
}

impl Doc {
    /// `(kind, name)` of the resource.
    pub fn id(&self) -> (&'static str, &str) {
        match self {
            Doc::Site(site) => ("Site", &site.name),
            Doc::Peer(peer) => ("Peer", &peer.name),
            Doc::Foreign(target) => ("Peer", &target.name),
            Doc::Rule(rule) => ("ReplicationRule", &rule.name),
            Doc::User(user) => ("StoreUser", &user.name),
            Doc::Migration(migration) => ("Migration", &migration.name),
        }
    }

    fn of(own: Own) -> Doc {
        match own {
            Own::Site(it) => Doc::Site(it),
            Own::Peer(it, _) => Doc::Peer(it),
            Own::Foreign(it) => Doc::Foreign(it),
            Own::User(it) => Doc::User(it),
            Own::Migration(it) => Doc::Migration(it),
            Own::Rule(it, _) => Doc::Rule(it),
            _ => unreachable!("a `Resource` has no other kind"),
        }
    }
}

/// Converts a resource; `generation` counts the changes of its spec.
///
/// # Errors
/// [`UnusableField`]: a mistake that neither the schema nor a CEL rule can find, such as a quantity above 2^64.
pub fn accept(resource: &Resource, generation: u64) -> Result<Doc, UnusableField> {
    let (_, accept) = crate::kinds::find(resource.kind()).expect("every released kind is declared");
    accept(&resource.to_json(), generation).map(Doc::of)
}

/// A resource that passed individual validation.
#[derive(Clone, Debug, PartialEq)]
pub struct ValidDocument {
    /// The location as `file:line`, or empty for a Kubernetes object.
    pub place: String,
    pub resource: Resource,
    /// The generation, which increases with each change of the spec.
    pub generation: u64,
    /// The resource converted to the plain value that the replicator uses.
    pub value: Doc,
}

impl ValidDocument {
    /// The parts that `rule/validate.rs` needs to check resources against each other.
    pub fn draft(&self) -> Draft {
        let namespace = self.resource.namespace().map(str::to_string);
        Draft { place: self.place.clone(), namespace, value: self.value.clone() }
    }

    /// Formats the resource's name as `kind/namespace/name`.
    pub fn name(&self) -> String {
        let namespace = self.resource.namespace().unwrap_or(super::validate::NAMESPACE);
        format!("{}/{namespace}/{}", self.resource.kind(), self.resource.name())
    }
}

impl StoredDocument {
    /// Writes a resource that came from `file` as JSON.
    pub fn encode(file: PathBuf, document: &ValidDocument) -> String {
        let (place, kind) = (document.place.clone(), document.resource.kind().into());
        let stored = StoredDocument { file, place, kind, document: document.resource.to_json(), input: None };
        serde_json::to_string(&stored).expect("the value serializes to JSON")
    }

    /// Parses the JSON written by [`StoredDocument::encode`]. Returns `None` if this release cannot read it.
    pub fn decode(generation: u64, json: &str) -> Option<(PathBuf, ValidDocument)> {
        let (file, own, _) = Self::decode_with(generation, json)?;
        let resource = Resource::from_json(own.value.id().0, own.json).ok()?;
        Some((file, ValidDocument { place: own.place, resource, generation, value: Doc::of(own.value) }))
    }
}

/// Validates a Site, Peer, ReplicationRule or StoreUser. `last` is the resource's currently active version. If no API server
/// supplied a `generation`, that of `last` is used, and is incremented if the resource has changed.
///
/// # Errors
/// Returns all schema violations or, if there are none, all failed CEL rules, or else the first unusable value.
pub fn judge(
    node: &Node,
    place: String,
    last: Option<&ValidDocument>,
    generation: Option<u64>,
) -> Result<ValidDocument, Vec<Finding>> {
    let own = crate::judge::judge(node, place, last.map(|it| (it.generation, it.resource.to_json())), generation)?;
    let resource =
        Resource::from_json(own.value.id().0, own.json).map_err(|e| finding(node, "spec", "InvalidSpec", e))?;
    Ok(ValidDocument { place: own.place, resource, generation: own.generation, value: Doc::of(own.value) })
}

/// A resource that is valid by itself and still has to be checked against the others.
#[derive(Clone, Debug, PartialEq)]
pub struct Draft {
    /// The location as `file:line`, or empty for a Kubernetes object.
    pub place: String,
    /// metadata.namespace, if the resource names one.
    pub namespace: Option<String>,
    pub value: Doc,
}

/// A conflict between one resource and the others.
#[derive(Clone, Debug, PartialEq)]
pub struct Mismatch<'a> {
    pub draft: &'a Draft,
    /// The field path, such as `spec.destinations[1].peer`.
    pub field: String,
    pub reason: &'static str,
    pub message: String,
}

fn own_draft(Draft { place, namespace, value }: Draft) -> crate::validate::Draft {
    let value = match value {
        Doc::Site(it) => Own::Site(it),
        Doc::Peer(it) => Own::Peer(it, None),
        Doc::Foreign(it) => Own::Foreign(it),
        Doc::User(it) => Own::User(it),
        Doc::Migration(it) => Own::Migration(it),
        Doc::Rule(it) => Own::Rule(it, Default::default()),
    };
    crate::validate::Draft { place, namespace, value }
}

/// Returns the rule set of mutually consistent resources, and the problems of the rest. `previous` is the active set.
pub fn validate(drafts: &[Draft], previous: Option<&RuleSet>) -> (RuleSet, Vec<Problem>) {
    let own = Vec::from_iter(drafts.iter().cloned().map(own_draft));
    crate::validate::validate(&Vec::from_iter(&own), previous)
}

/// Checks the resources of `namespace` like [`validate`], and returns each conflict with the resource that caused it.
pub fn validate_in<'a>(
    drafts: &'a [Draft],
    namespace: &str,
    previous: Option<&RuleSet>,
) -> (RuleSet, Vec<Mismatch<'a>>) {
    let own = Vec::from_iter(drafts.iter().cloned().map(own_draft));
    let (set, found) = crate::validate::validate_in(&Vec::from_iter(&own), namespace, previous);
    let convert = |(draft, Objection { field, reason, message })| Mismatch {
        draft: &drafts[position(&own, draft)],
        field,
        reason,
        message,
    };
    (set, found.into_iter().map(convert).collect())
}
