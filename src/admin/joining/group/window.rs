//! Chooses the SiteReplication resources for a recovery window or an ordering that is set without naming a peer. Pure.
use super::{KIND, SiteRequest, edit};
use crate::joining::documents::free_name;
use crate::joining::error::Error;
use crate::joining::folder::PATCHED;
use crate::joining::stored::{Inventory, StoredResource, manifest, merge, to_yaml};
use isthmus_rule::RuleSet;
use isthmus_rule::resource::site_replication::SiteReplicationSpec;
use serde_json::{Value as Json, json};

pub(super) const FIELD: &str = "recoveryWindow";
/// The name of the resource for a whole site, and the beginning of the name of that for one bucket.
const NAME: &str = "recovery";

/// Returns the file that gives all buckets of the Site named `site` a window.
pub fn file(site: &str, days: u32) -> String {
    let spec = json!({"siteRef": {"name": site}, FIELD: format!("{days}d")});
    format!("{PATCHED}{}", to_yaml(&manifest(KIND, NAME, &spec)))
}

/// Whether a resource has no purpose but its window and its ordering.
pub(super) fn is_alone(name: &str, spec: &SiteReplicationSpec) -> bool {
    let has_setting = spec.recovery_window.is_some() || spec.template.ordering.is_some();
    (name == NAME || has_setting) && spec.peers.is_empty() && !edit::introduces(spec)
}

/// Whether a request has only the settings that need no peer.
pub(super) fn suits(SiteRequest { spec, .. }: &SiteRequest) -> bool {
    let is_ordering = |template: &Json| template.as_object().is_some_and(|it| it.keys().eq(["ordering"]));
    !spec.is_empty() && spec.iter().all(|(name, it)| name == FIELD || name == "template" && is_ordering(it))
}

/// Refuses an ordering for a bucket that a written rule would go on sending in the other way.
pub(super) fn check_rules(request: &SiteRequest, set: &RuleSet) -> Result<(), Error> {
    let Some(ordering) = request.spec.get("template").and_then(|it| it["ordering"].as_str()) else { return Ok(()) };
    let own = set.rules.values().filter(|it| request.bucket.as_ref() == Some(&it.bucket));
    let mut written = own.filter(|it| !it.is_derived() && !it.is_import());
    let Some(rule) = written.find(|it| it.commit_order == (ordering == "None")) else { return Ok(()) };
    let (name, option) = (&rule.name, if rule.commit_order { "none" } else { "commit-order" });
    Err(Error::Conflict(format!("rule {name} has its own ordering; run: isthmus rule set {name} --ordering {option}")))
}

/// Removes everything from a resource that concerns its peers.
pub(super) fn alone(mut resource: StoredResource) -> StoredResource {
    if let Some(spec) = resource.spec.as_object_mut() {
        spec.retain(|field, _| ["siteRef", "buckets", "historyWindow", FIELD].contains(&field.as_str()));
    }
    resource
}

/// Returns the bucket for whose window alone a resource was written.
fn bucket_of(resource: &StoredResource) -> Option<&str> {
    resource.spec["buckets"]["include"][0]
        .as_str()
        .filter(|name| *name != "*" && resource.name.starts_with(NAME) && resource.spec["peers"].is_null())
}

/// Returns those of the site's `own` resources that the request means, or a new one, with the requested window.
pub(super) fn plan(
    stored: &Inventory,
    own: &[&StoredResource],
    site: &str,
    request: &SiteRequest,
) -> Vec<StoredResource> {
    let bucket = request.bucket.as_deref();
    let mut planned = Vec::from_iter(own.iter().copied().filter(|it| bucket_of(it) == bucket).cloned());
    let patch = json!(request.spec);
    if planned.is_empty() && !(patch[FIELD].is_null() && patch["template"]["ordering"].is_null()) {
        let name = bucket.map_or(NAME.into(), |bucket| format!("{NAME}-{}", bucket.replace('.', "-")));
        let name = free_name(&name, |name| stored.find(KIND, name).is_some());
        let mut spec = json!({"siteRef": {"name": site}});
        merge(&mut spec, &json!({"buckets": bucket.map(|bucket| json!({"include": [bucket]}))}));
        let managed_by = stored.managed_by.clone();
        planned.push(StoredResource { kind: KIND.into(), name, managed_by, spec, ..StoredResource::default() });
    }
    planned.iter_mut().for_each(|resource| merge(&mut resource.spec, &patch));
    planned
}
