//! Changes single settings of a Peer or a rule that isthmus wrote. A change is validated before it is written.
use crate::setup::error::Error;
use crate::setup::resources::stored::{RULE, StoredResource, manifest, merge};
use crate::setup::{LocalSite, is_endpoint, standbys};
use isthmus_report::Kind;
use isthmus_report::capability::Capability;
use isthmus_rule::Resources;
use isthmus_rule::check::{Checked, Source, Text, check};
use isthmus_rule::site_replication::{class_peers_of, members};
use serde::Deserialize;
use serde_json::{Value as Json, json};

/// The managers of resources that have no source from which a change would be undone.
const HAND_MANAGERS: [&str; 2] = ["hand", "kubectl"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change<'a> {
    Settings,
    /// Removes the grant for this bucket.
    Revoke(&'a str),
    /// Sets only a rule's `forward`. Rules to S3 targets are always written by hand, so this edits those too.
    Forward,
}

/// The changes to a Peer resource.
#[derive(Deserialize)]
pub(in crate::setup) struct PeerSettings {
    name: String,
    address: Option<String>,
    /// An empty text removes the limit.
    bandwidth_limit: Option<String>,
    drills: Option<bool>,
    offers: Option<bool>,
    give_users: Option<bool>,
    take_users: Option<bool>,
    /// The bucket or pattern whose grant is removed.
    revoke: Option<String>,
}

/// The changes to a rule. An empty text removes a setting.
#[derive(Deserialize)]
pub(in crate::setup) struct RuleSettings {
    name: String,
    rpo: Option<String>,
    bandwidth_limit: Option<String>,
    prefix: Option<String>,
    delete_markers: Option<bool>,
    ordering: Option<String>,
    forward: Option<String>,
}

impl PeerSettings {
    /// Returns the changed file or object, once the change is active.
    pub async fn apply(self, local: &LocalSite) -> Result<String, Error> {
        if self.address.as_deref().is_some_and(|address| !is_endpoint(address)) {
            return Err(Error::Invalid("invalid address: expected HOST:PORT, such as ams.example.org:8443".into()));
        }
        if [self.give_users, self.take_users].contains(&Some(true)) {
            local.require(Capability::Accounts, |peer| *peer == self.name)?;
        }
        let mut replicator = given([
            ("endpoint", self.address.map(|address| format!("https://{address}").into())),
            ("drills", self.drills.map(switch)),
            ("offers", self.offers.map(switch)),
            ("giveUsers", self.give_users.map(switch)),
            ("takeUsers", self.take_users.map(switch)),
        ]);
        // Only the limit applies to an S3 target too.
        let is_of_site = replicator != json!({}) || self.revoke.is_some() || self.bandwidth_limit.is_none();
        if is_of_site {
            local.peer(&self.name)?;
        }
        if let Some(bucket) = &self.revoke {
            let peer = local.peer(&self.name)?;
            Box::pin(standbys::check_revocation(local, &peer, bucket)).await?;
        }
        let patch = |spec: &Json| {
            if let Some(bucket) = &self.revoke {
                replicator["inbound"] = grants_without(local, &self.name, bucket, spec)?;
                // A pending consent would let the peer bring the grant back.
                local.replication().consents().remove(&self.name, Some(bucket), local.clock.now_millis())?;
            }
            Ok(given([
                ("replicator", is_of_site.then_some(replicator)),
                ("bandwidthLimit", self.bandwidth_limit.map(text)),
            ]))
        };
        let find = |set: &Resources| Some((set.peers.get(&self.name).cloned(), set.foreign.get(&self.name).cloned()));
        let change = self.revoke.as_deref().map_or(Change::Settings, Change::Revoke);
        apply(local, Kind::Peer, &self.name, change, patch, find).await
    }
}

impl RuleSettings {
    /// Returns the changed file or object, once the change is active.
    pub async fn apply(self, local: &LocalSite) -> Result<String, Error> {
        local.rule_editor().check_not_derived(&self.name)?;
        if self.forward.as_deref() == Some("All") {
            local.replication().prepare_relay(&self.name).await?;
        }
        // In a rule, `None` means unset. `orderWithWindow` is the earlier field for the same choice, and must not contradict it.
        let ordering = self.ordering.map(|it| if it == "None" { "PerKey".into() } else { text(it) });
        let patch = given([
            ("orderWithWindow", ordering.is_some().then_some(Json::Null)),
            ("recoveryPointObjective", self.rpo.map(text)),
            ("bandwidthLimit", self.bandwidth_limit.map(text)),
            ("ordering", ordering),
            ("forward", self.forward.map(text)),
            ("filter", self.prefix.map(|prefix| json!({ "prefix": text(prefix) }))),
            ("replicate", self.delete_markers.map(|is_on| json!({ "deleteMarkers": switch(is_on) }))),
        ]);
        let is_only_forward = patch.get("forward").is_some_and(|it| patch == json!({ "forward": it }));
        let change = if is_only_forward { Change::Forward } else { Change::Settings };
        apply(local, Kind::Rule, &self.name, change, |_| Ok(patch), |set| set.rules.get(&self.name).cloned()).await
    }
}

/// Returns the `inbound` list of a Peer's spec without a bucket. Fails if the peer could still write to the bucket.
fn grants_without(local: &LocalSite, name: &str, bucket: &str, spec: &Json) -> Result<Json, Error> {
    let members = members(&local.rules.borrow(), &local.site);
    if members.iter().any(|member| member.peer == name && member.grant(bucket, None).is_some()) {
        return Err(Error::Conflict(format!(
            "a SiteReplication lets {name} write to bucket {bucket}; add the bucket to its spec.buckets.exclude"
        )));
    }
    if class_peers_of(&local.rules.borrow(), &local.site, bucket).iter().any(|peer| peer == name) {
        return Err(Error::Conflict(format!(
            "a BucketClass lets {name} write to bucket {bucket}; change its spec.peers"
        )));
    }
    let mut peer = local.peer(name)?;
    peer.inbound.retain(|grant| grant.bucket != bucket);
    if let Some(wider) = peer.grant(bucket) {
        let pattern = &wider.bucket;
        return Err(Error::Conflict(format!("the grant for {pattern} lets {name} write to {bucket}; revoke it first")));
    }
    let mut inbound = spec["replicator"]["inbound"].as_array().cloned().unwrap_or_default();
    if inbound.extract_if(.., |entry| entry["bucket"] == bucket).count() == 0 {
        return Err(Error::NotFound(format!("{name} has no grant for {bucket}; `isthmus peer list` shows its grants")));
    }
    Ok(inbound.into())
}

fn text(text: String) -> Json {
    if text.is_empty() { Json::Null } else { text.into() }
}

fn switch(is_on: bool) -> Json {
    if is_on { "Enabled" } else { "Disabled" }.into()
}

fn given<const N: usize>(fields: [(&str, Option<Json>); N]) -> Json {
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Applies the merge patch that `patch` makes for a resource's spec. `find` returns the resource's accepted form.
async fn apply<T: PartialEq>(
    local: &LocalSite,
    kind: Kind,
    name: &str,
    change: Change<'_>,
    patch: impl FnOnce(&Json) -> Result<Json, Error>,
    find: impl Fn(&Resources) -> Option<T>,
) -> Result<String, Error> {
    let _turn = local.turn.lock().await;
    let kind = kind.word();
    let mut others = local.rule_editor().inventory().await?.resources;
    let index = others.iter().position(|resource| resource.kind == kind && resource.name == name);
    let mut resource = others.remove(index.ok_or_else(|| Error::NotFound(format!("{kind} {name:?} not found")))?);
    if let StoredResource { managed_by: Some(manager), place, .. } = &resource
        && !(change == Change::Forward && HAND_MANAGERS.contains(&manager.as_str()))
    {
        return Err(Error::Conflict(format!("{kind} {name} ({place}) is managed by {manager}; change it there")));
    }
    // Only rules of the same bucket can overlap.
    others.retain(|other| other.kind != RULE || other.spec["bucket"] == resource.spec["bucket"]);
    let before = validate(&others, &resource);
    let patch = patch(&resource.spec)?;
    merge(&mut resource.spec, &patch);
    let after = validate(&others, &resource);
    if let Some(problem) = after.problems.iter().find(|problem| !before.problems.contains(problem)) {
        return Err(Error::Invalid(format!("{} {}: {}", problem.object, problem.field, problem.message)));
    }
    let active = find(&local.rules.borrow());
    let written = match change {
        Change::Revoke(bucket) => local.documents.remove_grant(name, bucket, &patch).await,
        Change::Settings | Change::Forward => local.documents.patch_spec(kind, name, &patch).await,
    };
    let place = written.map_err(Error::resources)?;
    if find(&before.resources) != find(&after.resources) {
        local.wait_until_active(|now| find(now) != active).await?;
    }
    Ok(place)
}

fn validate(others: &[StoredResource], resource: &StoredResource) -> Checked {
    let text = |StoredResource { kind, name, place, spec, .. }: &StoredResource| Text {
        file: place.clone(),
        text: manifest(kind, name, spec).to_string(),
    };
    check(&Vec::from_iter(others.iter().chain([resource]).map(text)), &Source::Folder)
}
