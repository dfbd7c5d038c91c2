//! Writes and removes the rules of PutBucketReplication and DeleteBucketReplication, which the store has authorized.
//!
//! These calls replace a bucket's whole configuration, and cannot express most options of a rule. They therefore manage only
//! the rules that they wrote, named `BUCKET-to-PEER-s3`, and refuse a bucket that is replicated in any other way.
use super::manager_at_peer;
use crate::operations::RouteGroup;
use crate::setup::LocalSite;
use crate::setup::error::Error;
use crate::setup::message::{Answer, Proposal, Question};
use crate::setup::replication::half::Half;
use crate::setup::replication::terms::ReplicationTerms;
use crate::setup::resources::documents::{RuleChange, free_name};
use crate::setup::resources::stored::{RULE, StoredResource, merge};
use crate::setup::standbys;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use axum::{Json, Router};
use isthmus_rule::{Filter, RULES_MAX, Rule, site_replication};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_s3::provision::settings::BucketSettings;
use storage_s3::wanted_replication::{IGNORED, PATH, WantedRule, WantedRules};
use tokio::time::{Instant, sleep};

const START_PAUSE: Duration = Duration::from_millis(100);

/// Returns the route for the local store's requests.
pub fn routes(local: Arc<LocalSite>) -> Router {
    Router::new().route(PATH, post(answer)).with_state(local)
}

async fn answer(State(local): State<Arc<LocalSite>>, Json(wanted): Json<WantedRules>) -> Response {
    RouteGroup::Joining.respond(replace(&local, wanted).await)
}

/// A wanted rule whose peer is known.
struct Planned {
    peer: String,
    filter: Filter,
    rule: WantedRule,
}

impl Planned {
    fn spec(&self, site: &str, bucket: &str) -> Value {
        let Planned { peer, filter, rule } = self;
        let switch = |is_on: bool| if is_on { "Enabled" } else { "Disabled" };
        let mut spec = json!({
            "siteRef": {"name": site},
            "bucket": bucket,
            "priority": rule.priority,
            "filter": {"prefix": filter.prefix, "tags": filter.tags},
            "destinations": [{"peer": peer, "bucket": rule.bucket}],
            "replicate": {"deleteMarkers": switch(rule.sends_delete_markers), "existingObjects": switch(rule.sends_existing)},
            "suspend": rule.is_suspended,
        });
        if let Some(minutes) = rule.objective_minutes {
            spec["recoveryPointObjective"] = format!("{minutes}m").into();
        }
        spec
    }

    fn has_destination_of(&self, old: &StoredResource) -> bool {
        let to = &old.spec["destinations"][0];
        to["peer"] == self.peer.as_str() && to["bucket"] == self.rule.bucket.as_str()
    }

    fn overlaps(&self, other: &Planned) -> bool {
        self.peer == other.peer && self.filter.meets(&other.filter)
    }

    /// Whether this rule is disabled, and as a suspended rule would keep the enabled rule `other` from sending.
    fn obstructs(&self, other: &Planned) -> bool {
        let own = &self.rule;
        let others = &other.rule;
        own.is_suspended
            && !others.is_suspended
            && self.overlaps(other)
            && (own.priority >= others.priority || own.bucket != others.bucket)
    }

    fn is_active_as(&self, rule: &Rule) -> bool {
        let objective_millis = self.rule.objective_minutes.map(|minutes| u64::from(minutes) * 60_000);
        (&rule.filter, rule.priority, rule.rpo_millis) == (&self.filter, self.rule.priority, objective_millis)
    }
}

fn filter_of(rule: &StoredResource) -> Filter {
    let filter = &rule.spec["filter"];
    let tags = serde_json::from_value(filter["tags"].clone()).unwrap_or_default();
    Filter { prefix: filter["prefix"].as_str().unwrap_or_default().into(), tags }
}

/// Returns the name of each rule's link, or [`IGNORED`]. Nothing is written here until every check has passed and every peer
/// has agreed.
async fn replace(local: &LocalSite, wanted: WantedRules) -> Result<Vec<String>, Error> {
    let WantedRules { bucket, rules, .. } = wanted;
    let (old, taken) = own_rules(local, &bucket).await?;
    let all = plan(local, &bucket, rules)?;
    let ignored: Vec<bool> = all.iter().map(|rule| all.iter().any(|other| rule.obstructs(other))).collect();
    let planned: Vec<Planned> =
        all.into_iter().zip(&ignored).filter(|(_, is_ignored)| !**is_ignored).map(|(rule, _)| rule).collect();
    check_overlaps(&planned)?;
    let ending = old.iter().filter(|old| !planned.iter().any(|new| new.has_destination_of(old)));
    let ending = Vec::from_iter(ending.map(|old| old.name.clone()));
    Box::pin(standbys::check_rule_removal(local, &ending)).await?;
    if taken.len() + planned.len() > RULES_MAX + old.len() {
        return Err(Error::Conflict(format!("the limit of {RULES_MAX} rules is reached; remove a rule first")));
    }
    local.documents.check().await.map_err(Error::Resources)?;
    let mut offered = BTreeSet::new();
    for new in &planned {
        if !old.iter().any(|old| new.has_destination_of(old)) && offered.insert((&new.peer, &new.rule.bucket)) {
            offer(&local.replication().half(&new.peer, &bucket)?, &new.rule.bucket).await?;
        }
    }
    let turn = local.turn.lock().await;
    let (old, taken) = own_rules(local, &bucket).await?;
    let names = names(&bucket, &planned, &old, taken);
    // Each write may take effect alone. Rules give up keys last, so that another rule is there to take over the backlog.
    let mut writes: Vec<(&String, &Planned)> = names.iter().zip(&planned).collect();
    writes.sort_by_cached_key(|(name, new)| {
        let former = old.iter().find(|old| old.name == **name).map(filter_of);
        former.is_some_and(|former| former != new.filter && new.filter.is_within(&former))
    });
    for (name, new) in writes {
        // What the S3 API cannot express, such as a bandwidth limit, stays as an operator has set it.
        let mut spec = old.iter().find(|old| old.name == *name).map(|old| old.spec.clone()).unwrap_or_default();
        merge(&mut spec, &json!({"filter": null, "recoveryPointObjective": null}));
        merge(&mut spec, &new.spec(&local.site, &bucket));
        // As in S3, replicas are not replicated again. The grant that was offered admits only this site's versions.
        if spec.get("forward").is_none() {
            spec["forward"] = "Own".into();
        }
        local.documents.put_resource(RULE, name, &spec).await.map_err(Error::resources)?;
    }
    for rule in &old {
        if !names.contains(&rule.name) {
            local.documents.remove_rule(&rule.name).await.map_err(Error::Resources)?;
        }
    }
    local
        .wait_until_active(|now| {
            let rules = &now.rules;
            names.iter().zip(&planned).all(|(name, new)| rules.get(name).is_some_and(|rule| new.is_active_as(rule)))
        })
        .await?;
    drop(turn);
    wait_for_links(local, &names, &planned).await?;
    let mut links = names.iter().zip(&planned).map(|(name, new)| format!("{name}/{}", new.peer));
    let link_of = |is_ignored: bool| if is_ignored { Some(String::from(IGNORED)) } else { links.next() };
    Ok(ignored.into_iter().filter_map(link_of).collect())
}

/// Waits until the links have their starting positions. An object written before that would count as an existing one.
async fn wait_for_links(local: &LocalSite, names: &[String], planned: &[Planned]) -> Result<(), Error> {
    let have_started = || {
        let links = (local.report)().links;
        names.iter().zip(planned).all(|(name, Planned { rule, .. })| {
            rule.sends_existing
                || rule.is_suspended
                || links.iter().any(|link| link.rule == *name && link.backlog_versions.is_some())
        })
    };
    let deadline = Instant::now() + crate::setup::IN_FORCE_MAX;
    while !have_started() {
        if Instant::now() >= deadline {
            return Err(Error::Unavailable(
                "the rules were written, but have not started; run `isthmus status` to see why".into(),
            ));
        }
        sleep(START_PAUSE).await;
    }
    Ok(())
}

/// Returns the rules that the S3 API has written for a bucket, and the names of all rules.
async fn own_rules(local: &LocalSite, bucket: &str) -> Result<(Vec<StoredResource>, BTreeSet<String>), Error> {
    let members = site_replication::members(&local.rules.borrow(), &local.site);
    if let Some(member) = members.iter().find(|member| member.rule(bucket, None).is_some()) {
        let resource = &member.resource;
        return Err(Error::Conflict(format!(
            "SiteReplication {resource} replicates bucket {bucket}; change that resource, or exclude the bucket there"
        )));
    }
    if !site_replication::class_peers_of(&local.rules.borrow(), &local.site, bucket).is_empty() {
        return Err(Error::Conflict(format!("a BucketClass replicates bucket {bucket}; change its spec.peers")));
    }
    let inventory = local.rule_editor().inventory().await?;
    if let Some(manager) = inventory.managed_by {
        return Err(Error::Conflict(format!(
            "the rules are managed by {manager}; use a ReplicationRule resource there"
        )));
    }
    let mut rules = inventory.resources;
    rules.retain(|rule| rule.kind == RULE);
    let taken = rules.iter().map(|rule| rule.name.clone()).collect();
    rules.retain(|StoredResource { spec, .. }| {
        spec["bucket"] == bucket && spec["siteRef"]["name"] == local.site.as_str() && spec["source"].is_null()
    });
    for StoredResource { name, place, managed_by, spec, .. } in &rules {
        if let Some(manager) = managed_by {
            return Err(Error::Conflict(format!(
                "the ReplicationRule resource {name} ({place}) is managed by {manager}; change it at its source"
            )));
        }
        if !name.starts_with(&stem(bucket, spec["destinations"][0]["peer"].as_str().unwrap_or_default())) {
            return Err(Error::Conflict(format!(
                "the ReplicationRule resource {name} was not created through the S3 API; change or remove it with `isthmus rule`"
            )));
        }
    }
    Ok((rules, taken))
}

fn stem(bucket: &str, peer: &str) -> String {
    let rule = RuleChange { existing: None, site: "", bucket, peer, active_active: false };
    rule.free_name(|_| false) + "-s3"
}

/// Finds each rule's peer, and refuses an option that could not be honoured.
fn plan(local: &LocalSite, bucket: &str, rules: Vec<WantedRule>) -> Result<Vec<Planned>, Error> {
    let peers: Vec<String> = local.rules.borrow().peers.keys().cloned().collect();
    let receives = local.rules.borrow().peers.values().any(|peer| peer.grant(bucket).is_some());
    if receives && rules.iter().any(|rule| rule.skips_replica_changes) {
        return Err(Error::Unsupported(format!(
            "bucket {bucket} receives replicas, and changes to them are always replicated; enable ReplicaModifications"
        )));
    }
    let mut planned: Vec<Planned> = Vec::new();
    for rule in rules {
        let peer = match (&rule.peer, &peers[..]) {
            (Some(peer), _) | (None, [peer]) => local.replication().half(peer, &rule.bucket)?.peer.name,
            (None, []) => {
                return Err(Error::NotFound("this site has no peers; add one with `isthmus peer invite`".into()));
            }
            (None, [first, ..]) => {
                let all = peers.join(", ");
                let bucket = &rule.bucket;
                return Err(Error::Invalid(format!(
                    "name one of the peers {all} in the destination, as in arn:aws:s3:::{first}/{bucket}"
                )));
            }
        };
        let filter = Filter { prefix: rule.filter.prefix.clone(), tags: rule.filter.tags.clone() };
        planned.push(Planned { peer, filter, rule });
    }
    Ok(planned)
}

/// Refuses rules that would keep each other from working.
fn check_overlaps(planned: &[Planned]) -> Result<(), Error> {
    for (index, one) in planned.iter().enumerate() {
        for Planned { peer, rule, .. } in planned[..index].iter().filter(|other| other.overlaps(one)) {
            let faults = [
                (rule.priority == one.rule.priority, "different priorities"),
                (rule.bucket != one.rule.bucket, "the same destination bucket"),
            ];
            if let Some((_, need)) = faults.into_iter().find(|(applies, _)| *applies) {
                return Err(Error::Invalid(format!(
                    "two rules that match the same objects for peer {peer} must have {need}"
                )));
            }
        }
    }
    Ok(())
}

/// Names the rules. An existing rule with the same destination is reused, so that its link keeps its backlog.
fn names(bucket: &str, planned: &[Planned], old: &[StoredResource], mut taken: BTreeSet<String>) -> Vec<String> {
    let mut unused: Vec<&StoredResource> = old.iter().collect();
    let mut names: Vec<Option<String>> = vec![None; planned.len()];
    // A rule that both gives up keys to others and gains keys could be written neither first nor last.
    let may_become = |old: &StoredResource, new: &Planned| {
        let former = filter_of(old);
        let gives_keys = planned
            .iter()
            .any(|other| other.filter != new.filter && other.has_destination_of(old) && other.filter.meets(&former));
        !gives_keys || former.is_within(&new.filter) || new.filter.is_within(&former)
    };
    for needs_filter in [true, false] {
        for (name, new) in names.iter_mut().zip(planned).filter(|(name, _)| name.is_none()) {
            let found = unused.iter().position(|old| {
                new.has_destination_of(old)
                    && if needs_filter { filter_of(old) == new.filter } else { may_become(old, new) }
            });
            *name = found.map(|index| unused.remove(index).name.clone());
        }
    }
    let complete = |(name, new): (Option<String>, &Planned)| {
        let name = name.unwrap_or_else(|| free_name(&stem(bucket, &new.peer), |name| taken.contains(name)));
        taken.insert(name.clone());
        name
    };
    names.into_iter().zip(planned).map(complete).collect()
}

/// Asks the peer for a bucket and a grant, on the same terms as `isthmus replicate --to`.
async fn offer(source: &Half<'_>, destination: &str) -> Result<(), Error> {
    let Half { local, peer, bucket } = source;
    source.check_active()?;
    source.check_not_reserved().await?;
    let mut settings =
        local.settings(bucket).await?.ok_or_else(|| Error::NotFound(format!("bucket {bucket} not found")))?;
    settings.texts.clear();
    let there = local.replication().half(&peer.name, destination)?;
    let terms = ReplicationTerms { send: true, ..ReplicationTerms::default() };
    if let Some((manager, _)) = manager_at_peer(&there, &terms).await? {
        return Err(Error::Denied(format!(
            "the grants of {} are managed by {manager}; its administrator must add one for bucket {destination}",
            peer.name
        )));
    }
    there.check_namesakes(false, Some(&settings), &BucketSettings::default()).await?;
    let has_acls = settings.digests.contains_key(crate::setup::replication::replicate::ACLS_ENABLED);
    let command = terms.mirrored().command(destination, &local.own()?.site_id);
    let object_lock = settings.object_lock;
    let proposal = Proposal { terms, settings };
    let offer = Question::Offer { bucket: destination.into(), object_lock, proposal };
    match local.ask(peer, &offer).await? {
        Answer::Done { .. } if has_acls => there.separate_namesakes().await.map(drop),
        Answer::Done { .. } => Ok(()),
        Answer::NeedsConsent { .. } => Err(Error::Denied(format!(
            "{} has not allowed this site to write to its bucket {destination}; create the bucket there if it is missing, run `{command}` there, and try again",
            peer.name
        ))),
        _ => Err(Error::unexpected_response(&peer.name)),
    }
}
