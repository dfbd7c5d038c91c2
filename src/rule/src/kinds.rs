//! The kinds of resources that declare lasting configuration.
//!
//! To add a kind, give it a variant of [`Doc`] and a row in `KINDS`, and list it in `resource/crd.rs` and among the optional
//! kinds of `watch_kube/cluster.rs`. The watchers and `isthmus check` then validate it like any other. Services get it
//! from a field of `Resources`, which `validate.rs` fills.
use super::accept::{self, UnusableField};
use super::bucket_class::Class;
use super::doc::Doc;
use super::failover_group::DeclaredGroup;
use super::resource::bucket_class::BucketClass;
use super::resource::failover_group::FailoverGroup;
use super::resource::site_replication::SiteReplication;
use super::resource::{Migration, Peer, ReplicationRule, Site, StoreUser};
use super::site_replication::SiteGroup;
use super::{FarDoc, Rule};
use isthmus_report::Kind;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// Fills in the defaults of a resource that satisfies its schema.
type Complete = fn(&Json) -> Result<Json, UnusableField>;
/// Converts a resource that also satisfies its CEL rules, given its generation.
type Accept = fn(&Json, u64) -> Result<Doc, UnusableField>;

const KINDS: &[(Kind, Complete, Accept)] = &[
    (Kind::Site, complete::<Site>, |it, _| accept::accept_site(&parse(it)?).map(Doc::Site)),
    (Kind::Peer, complete::<Peer>, accept_peer),
    (Kind::Rule, complete_rule, accept_rule),
    (Kind::User, complete::<StoreUser>, |it, _| accept::accept_user(&parse(it)?).map(Doc::User)),
    (Kind::Migration, complete::<Migration>, |it, _| accept::migration::accept(&parse(it)?).map(Doc::Migration)),
    (Kind::SiteReplication, complete::<SiteReplication>, |it, generation| {
        SiteGroup::accept(parse(it)?, generation).map(|it| Doc::SiteGroup(it.into()))
    }),
    (Kind::FailoverGroup, complete::<FailoverGroup>, |it, _| DeclaredGroup::accept(parse(it)?).map(Doc::FailoverGroup)),
    (Kind::BucketClass, complete::<BucketClass>, |it, generation| {
        Class::accept(parse(it)?, generation).map(Doc::Class)
    }),
];

pub fn declared_kinds() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|(kind, ..)| kind.word())
}

pub fn is_declared(kind: &str) -> bool {
    find(kind).is_some()
}

pub(super) fn find(kind: &str) -> Option<(Complete, Accept)> {
    KINDS.iter().find(|row| row.0.word() == kind).map(|&(_, complete, accept)| (complete, accept))
}

fn parse<R: DeserializeOwned>(json: &Json) -> Result<R, UnusableField> {
    R::deserialize(json).map_err(|error| UnusableField { field: "spec", message: error.to_string() })
}

fn complete<R: Serialize + DeserializeOwned>(json: &Json) -> Result<Json, UnusableField> {
    Ok(serde_json::json!(parse::<R>(json)?))
}

fn accept_peer(json: &Json, _generation: u64) -> Result<Doc, UnusableField> {
    Ok(match accept::accept_peer(&parse(json)?)? {
        FarDoc::Site(peer) => Doc::Peer(peer),
        FarDoc::S3(target) => Doc::Foreign(target),
    })
}

fn complete_rule(json: &Json) -> Result<Json, UnusableField> {
    let mut rule: ReplicationRule = parse(json)?;
    // Existing journals have such a rule with a map of annotations, and any difference would count as a new generation.
    if rule.spec.kms_key.is_some() {
        rule.metadata.annotations.get_or_insert_default();
    }
    let mut completed = serde_json::json!(rule);
    if omits_forward(json) {
        completed["spec"].as_object_mut().expect("a spec is a map").remove("forward");
    }
    Ok(completed)
}

fn accept_rule(json: &Json, generation: u64) -> Result<Doc, UnusableField> {
    let rule = accept::accept_rule(&parse(json)?, generation)?;
    Ok(Doc::Rule(Rule { awaits_default_forward: omits_forward(json), ..rule }))
}

fn omits_forward(json: &Json) -> bool {
    json["spec"].get("forward").is_none()
}
