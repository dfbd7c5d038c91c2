//! The custom resources of `replication.isthmus.dev/v1alpha1`. The files in `rules_dir` have the same format.
//!
//! The CRDs in `crds/` and `docs/reference/resources.md` are generated from these types. Every kind is namespaced, and
//! a reference is a name in the same namespace. When you change a type:
//! - Give every field a doc comment, which `kubectl explain` shows. End it with "Default: VALUE." if the field is
//!   optional.
//! - Give every string and list under a CEL rule a maximum size, because the API server estimates the rule's cost from
//!   it.
//! - Keep status values as strings, not enums, so that an older binary can read what a newer one wrote.
//!
//! `rule/judge.rs` validates resources against these schemas and CEL rules.
#![allow(
    clippy::duplicated_attributes,
    reason = "every printcolumn has the same keys, and the lint takes them for duplicates"
)]
pub mod bucket;
pub mod bucket_access;
pub mod bucket_class;
pub mod changes;
pub mod crd;
pub mod drill;
pub mod failover_group;
pub mod job;
pub mod migration;
pub mod peer;
pub mod replication_rule;
pub mod shared;
pub mod site;
pub mod site_replication;
pub mod store_user;

pub use drill::FailoverDrill;
pub use job::ReplicationJob;
pub use migration::Migration;
pub use peer::Peer;
pub use replication_rule::ReplicationRule;
pub use site::Site;
pub use store_user::StoreUser;

use isthmus_report::Kind;
use kube::core::cel::{CompiledSchema, ValidationErrors, Validator, compile_schema};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// Group and version of every kind.
pub const API_VERSION: &str = "replication.isthmus.dev/v1alpha1";

/// The kinds that teams write.
pub(crate) const CLAIM_KINDS: [&str; 2] = ["Bucket", "BucketAccess"];
/// The resource kinds that request a one-time operation, as opposed to declaring lasting configuration.
pub const REQUEST_KINDS: [&str; 2] = ["ReplicationJob", "FailoverDrill"];

/// A resource that requests a one-time operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    Job(Box<ReplicationJob>),
    Drill(Box<FailoverDrill>),
}

/// Returns the schema of a kind's `spec`, as in its CRD, or `None` for an unknown kind.
pub fn spec_schema(kind: &str) -> Option<&'static Json> {
    static SCHEMAS: OnceLock<BTreeMap<&'static str, Json>> = OnceLock::new();
    let spec_of = |(kind, mut schema): (Kind, Json)| (kind.word(), schema["properties"]["spec"].take());
    SCHEMAS.get_or_init(|| schemas().map(spec_of).collect()).get(kind)
}

/// Returns the complete schema of each kind.
fn schemas() -> impl Iterator<Item = (Kind, Json)> {
    crd::crds().into_iter().filter_map(|(_, mut crd)| {
        let kind = Kind::parse(crd["spec"]["names"]["kind"].as_str()?)?;
        Some((kind, crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take()))
    })
}

/// Returns the CEL rules of a kind. They are compiled once, because a site can have a thousand resources.
fn cel_rules(kind: &str) -> Option<&'static CompiledSchema> {
    static RULES: OnceLock<BTreeMap<&'static str, CompiledSchema>> = OnceLock::new();
    RULES.get_or_init(|| schemas().map(|(kind, schema)| (kind.word(), compile_schema(&schema))).collect()).get(kind)
}

thread_local! {
    /// A new validator registers every CEL function, which is too slow to repeat for each resource.
    static VALIDATOR: Validator = Validator::new();
}

/// Returns the CEL rules that a resource violates, as (field, message). Its defaults must already be applied.
pub(super) fn check_cel(kind: &str, document: &Json, old: Option<&Json>) -> Vec<(String, String)> {
    let rules = cel_rules(kind).expect("it is one of the kinds");
    let pairs = |e: ValidationErrors| e.into_vec().into_iter().map(|e| (e.field_path, e.message)).collect();
    VALIDATOR.with(|validator| validator.validate_compiled(rules, document, old)).err().map(pairs).unwrap_or_default()
}

impl Request {
    /// Deserializes a job or drill whose `spec` has been validated against [`spec_schema`].
    ///
    /// # Errors
    /// The kind is not one of [`REQUEST_KINDS`], or deserialization found an error that the schema missed.
    pub fn from_json(kind: &str, document: Json) -> Result<Self, String> {
        let message = |e: serde_json::Error| e.to_string();
        match Kind::parse(kind) {
            Some(Kind::Job) => Ok(Request::Job(Box::new(serde_json::from_value(document).map_err(message)?))),
            Some(Kind::Drill) => Ok(Request::Drill(Box::new(serde_json::from_value(document).map_err(message)?))),
            _ => Err(format!("unexpected kind {kind}: expected ReplicationJob or FailoverDrill")),
        }
    }

    /// Returns the CEL rules that the job or drill violates, as (field, message).
    pub fn check_cel(&self) -> Vec<(String, String)> {
        let (kind, json) = match self {
            Request::Job(job) => ("ReplicationJob", serde_json::to_value(job)),
            Request::Drill(drill) => ("FailoverDrill", serde_json::to_value(drill)),
        };
        check_cel(kind, &json.expect("a document that was read has string keys"), None)
    }
}
