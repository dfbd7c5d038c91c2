//! Writes and removes the FailoverGroup resource, with which a site consents to switches.
use crate::operations::RouteGroup;
use crate::setup::LocalSite;
use crate::setup::error::Error;
use crate::setup::resources::stored::{StoredResource, manifest};
use axum::extract::{Query, State};
use axum::response::Response;
use isthmus_backend::external::PolicyFence;
use isthmus_report::Kind;
use isthmus_report::failover::DEFAULT_GROUP;
use isthmus_rule::doc::Doc;
use isthmus_rule::judge::judge_manifest;
use isthmus_rule::resource::failover_group::{Fence, peer_names};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_object::site_roles::{Group, Patterns, Request};

const KIND: &str = Kind::FailoverGroup.word();

/// The parameters of a request. Lists are separated by commas, and an empty one keeps what the resource has. If all are
/// empty, the peers that have come to replicate in both directions are added.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::setup) struct GroupQuery {
    group: Option<String>,
    peers: String,
    include: String,
    exclude: String,
    confirm_start: Option<bool>,
    fence: Option<String>,
}

pub(in crate::setup) async fn allow(State(local): State<Arc<LocalSite>>, Query(query): Query<GroupQuery>) -> Response {
    RouteGroup::Joining.respond(write(&local, &query).await)
}

pub(in crate::setup) async fn remove(State(local): State<Arc<LocalSite>>, Query(query): Query<GroupQuery>) -> Response {
    RouteGroup::Joining.respond(delete(&local, query.group.as_deref().unwrap_or(DEFAULT_GROUP)).await)
}

/// Returns the spec of a group, if it exists and isthmus may change it.
async fn stored(local: &LocalSite, name: &str) -> Result<Option<Json>, Error> {
    match local.documents.resources_of(KIND).await.map_err(Error::resources)?.find(KIND, name) {
        Some(StoredResource { managed_by: Some(manager), place, .. }) => {
            Err(Error::Conflict(format!("{KIND} {name} ({place}) is managed by {manager}; change it there")))
        }
        found => Ok(found.map(|resource| resource.spec.clone()).filter(Json::is_object)),
    }
}

/// Returns the peers that this site both sends to and receives from.
fn two_way_peers(local: &LocalSite) -> BTreeSet<String> {
    let snapshot = local.rules.borrow();
    let sent_to = snapshot.links_of(&local.site).filter_map(|(_, to)| snapshot.peers.get(&to.peer));
    let members = isthmus_rule::site_replication::members(&snapshot, &local.site).into_iter();
    let members = members.filter(|member| member.sends && member.receives).map(|member| member.peer);
    sent_to.filter(|peer| !peer.inbound.is_empty()).map(|peer| peer.name.clone()).chain(members).collect()
}

async fn write(local: &LocalSite, query: &GroupQuery) -> Result<String, Error> {
    let _turn = local.turn.lock().await;
    let name = query.group.as_deref().unwrap_or(DEFAULT_GROUP);
    let list = |text: &str| Json::from_iter(text.split(',').map(str::trim).filter(|item| !item.is_empty()));
    let groups = local.store.failover(Request::List).await?.unwrap_or_default();
    let agreed = groups.get(name).map(|(group, _)| group).filter(|group| group.has_roles()).map(Group::buckets);
    let new = || {
        let mut spec = json!({"siteRef": {"name": local.site}, "peers": two_way_peers(local)});
        if let Some(buckets) = agreed {
            spec["buckets"] = json!(buckets);
        }
        spec
    };
    let mut spec = stored(local, name).await?.unwrap_or_else(new);
    let sets_buckets = !query.include.is_empty() || !query.exclude.is_empty();
    if !query.peers.is_empty() {
        spec["peers"] = list(&query.peers);
    } else if !sets_buckets {
        let listed = peer_names(&spec["peers"]).unwrap_or_default().into_iter();
        let listed = listed.filter(|peer| local.peer(peer).is_ok() || !local.site_replication().has_removed(peer));
        let peers = BTreeSet::from_iter(listed.chain(two_way_peers(local)));
        spec["peers"] = json!(peers);
    }
    if let Some(is_on) = query.confirm_start {
        spec["confirmStart"] = json!(if is_on { "Enabled" } else { "Disabled" });
    }
    if let Some(fence) = &query.fence {
        spec["fence"] = json!(fence);
    }
    if sets_buckets {
        let include = if query.include.is_empty() { "*" } else { query.include.as_str() };
        spec["buckets"] = json!({"include": list(include), "exclude": list(&query.exclude)});
    }
    if spec["peers"] == json!([]) {
        return Err(Error::NotFound(
            "no peer replicates with this site in both directions; see `isthmus replicate`".into(),
        ));
    }
    let value = judge_manifest(&manifest(KIND, name, &spec)).map_err(|error| Error::Invalid(format!("{error:#}")))?;
    let Doc::FailoverGroup(group) = value else { unreachable!("it is a {KIND}") };
    group.spec.peers.iter().try_for_each(|peer| local.peer(peer).map(drop))?;
    let objection = group.objections(&local.rules.borrow()).pop();
    if let Some(objection) = objection {
        return Err(Error::Unsupported(objection.message));
    }
    let asked = group.consent(&local.rules.borrow()).buckets;
    if sets_buckets && agreed.is_some_and(|agreed| *agreed != asked) {
        return Err(Error::Conflict(format!(
            "the buckets of group {name} can change only while all sites are active; to switch without waiting for a bucket, \
             add --skip and its name to the switch"
        )));
    }
    if group.spec.fence == Some(Fence::BucketPolicy) {
        Box::pin(check_policies(local, &asked)).await?;
    }
    let place = local.documents.put_resource(KIND, name, &spec).await.map_err(Error::resources)?;
    local.wait_until_active(|now| now.failover_groups(&local.site).contains(&group)).await?;
    Ok(place)
}

/// Refuses bucket policies as a fence if a trial shows that they do not work. Without a bucket, the replicator tries them later.
async fn check_policies(local: &LocalSite, buckets: &Patterns) -> Result<(), Error> {
    let Some(fence) = local.store.external().map(PolicyFence) else { return Ok(()) };
    let verdict = match fence.trial_bucket(buckets) {
        Some(bucket) => fence.try_out(&bucket).await?,
        None => fence.verdict().unwrap_or(Ok(())),
    };
    verdict.map_err(|why| Error::Unsupported(format!("{why}; use --fence LoadBalancer")))
}

async fn delete(local: &LocalSite, name: &str) -> Result<String, Error> {
    let _turn = local.turn.lock().await;
    stored(local, name).await?.ok_or_else(|| Error::NotFound(format!("{KIND} {name:?} not found")))?;
    let groups = local.store.failover(Request::List).await?.unwrap_or_default();
    if groups.get(name).is_some_and(|(group, _)| group.has_roles()) {
        return Err(Error::Conflict(format!("group {name} has standbys; run `isthmus failover active-active` first")));
    }
    let place = local.documents.remove_resource(KIND, name).await.map_err(Error::resources)?;
    local.wait_until_active(|now| now.failover_groups(&local.site).iter().all(|it| it.name != name)).await?;
    Ok(place)
}
