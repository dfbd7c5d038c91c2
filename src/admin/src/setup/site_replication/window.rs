//! Chooses the SiteReplication resources for a window or an ordering that is set without naming a peer. Pure.
use super::{KIND, SiteRequest};
use crate::setup::error::Error;
use crate::setup::resources::documents::free_name;
use crate::setup::resources::folder::PATCHED;
use crate::setup::resources::stored::{Inventory, StoredResource, manifest, merge, to_yaml};
use isthmus_rule::days::parse_days;
use isthmus_rule::resource::site_replication::SiteReplicationSpec;
use serde_json::{Value as Json, json};
use storage_core::shared_buckets::Windows;

pub(super) const FIELD: &str = "recoveryWindow";
pub(super) const HISTORY_FIELD: &str = "historyWindow";
/// The history window of a bucket that keeps its versions.
pub const FOREVER: &str = "forever";
/// The recovery window of a bucket that must have none.
pub const NONE: &str = "none";
/// The name of the resource for a whole site, and the beginning of the name of that for one bucket.
const NAME: &str = "recovery";

/// Returns the file that gives all buckets of the Site named `site` a window.
pub fn file(site: &str, days: u32) -> String {
    let spec = json!({"siteRef": {"name": site}, FIELD: format!("{days}d")});
    format!("{PATCHED}{}", to_yaml(&manifest(KIND, NAME, &spec)))
}

/// Whether a resource has no purpose but its window and its ordering.
pub(super) fn is_alone(name: &str, spec: &SiteReplicationSpec) -> bool {
    let has_setting = spec.recovery_window.is_some() || spec.overrides.is_some() || spec.template.ordering.is_some();
    (name == NAME || has_setting) && spec.peers.is_empty() && !spec.introduces()
}

/// Whether a request has only the settings that need no peer.
pub(super) fn needs_no_peer(SiteRequest { spec, bucket, .. }: &SiteRequest) -> bool {
    let is_ordering = |template: &Json| template.as_object().is_some_and(|it| it.keys().eq(["ordering"]));
    let is_window = |name: &str| name == FIELD || name == HISTORY_FIELD && bucket.is_some();
    !spec.is_empty() && spec.iter().all(|(name, it)| is_window(name) || name == "template" && is_ordering(it))
}

/// Returns the bucket whose own recovery window a request ends.
pub(super) fn bucket_with_auto(request: &SiteRequest) -> Option<&str> {
    request.bucket.as_deref().filter(|_| request.spec.get(FIELD).is_some_and(Json::is_null))
}

/// Refuses an ordering for a bucket whose written rule has chosen the other one. `stored` has the rules.
pub(super) fn check_rules(request: &SiteRequest, stored: &Inventory) -> Result<(), Error> {
    let Some(ordering) = request.spec.get("template").and_then(|it| it["ordering"].as_str()) else { return Ok(()) };
    let wants_order = ordering == "CommitOrder";
    let contradicts = |StoredResource { spec, .. }: &&StoredResource| {
        let is_ordered = spec["ordering"] == "CommitOrder";
        let is_unordered = !is_ordered && (spec["ordering"] == "PerKey" || spec["orderWithWindow"] == false);
        spec["bucket"].as_str() == request.bucket.as_deref() && if wants_order { is_unordered } else { is_ordered }
    };
    let Some(StoredResource { name, .. }) = stored.resources.iter().find(contradicts) else { return Ok(()) };
    Err(Error::Conflict(format!(
        "rule {name} has its own ordering; first run: isthmus rule set {name} --ordering auto"
    )))
}

/// Refuses a window for a bucket that another resource would go on overriding. `after` are the windows after the request.
pub(super) fn check_effect(request: &SiteRequest, after: &Windows) -> Result<(), Error> {
    let (Some(bucket), Some(asked)) = (&request.bucket, request.spec.get(FIELD).and_then(Json::as_str)) else {
        return Ok(());
    };
    match after.named.get(bucket).and_then(|own| own.recovery.as_ref()) {
        Some(window) if !request.is_minimum && window.days != parse_days(asked).ok() => Err(Error::Conflict(format!(
            "{} gives bucket {bucket} a longer recovery window; change it there",
            window.resource
        ))),
        _ => Ok(()),
    }
}

/// Returns the days of the lifecycle rule that is a bucket's history window, or `Some(None)` if the request removes that rule.
pub(super) fn history_rule(request: &SiteRequest) -> Result<Option<Option<u32>>, Error> {
    let Some(asked) = request.spec.get(HISTORY_FIELD).filter(|_| request.bucket.is_some()) else { return Ok(None) };
    if asked.is_null() || asked == FOREVER {
        return Ok(Some(None));
    }
    let days = parse_days(asked.as_str().unwrap_or_default());
    days.map(|days| Some(Some(days)))
        .map_err(|why| Error::Invalid(format!("spec.{HISTORY_FIELD}: {why}, or {FOREVER}")))
}

/// Says what a request has chosen for the windows of its bucket.
pub(super) fn describe(request: &SiteRequest, bucket: &str) -> Vec<String> {
    let mut notes = Vec::new();
    match request.spec.get(FIELD).map(Json::as_str) {
        Some(Some(NONE)) => notes.push(format!(
            "Until {bucket} is replicated, it has no recovery window at this site, so mistakes in it cannot be undone. \
             What a window has kept expires as planned."
        )),
        Some(Some(days)) => notes.push(format!(
            "In bucket {bucket} this site can undo overwrites and deletes for {days}. So can the two-way peers that share \
             its settings, unless they have their own length for it."
        )),
        Some(None) => {
            notes.push(format!("{bucket} now has the recovery window of its rule, its class or the site, or the default."))
        }
        None => {}
    }
    match request.spec.get(HISTORY_FIELD).map(Json::as_str) {
        Some(Some(FOREVER)) => notes.push(format!(
            "No window expires the old versions of {bucket} any more, but its own lifecycle rules still do. To see them, \
             run: isthmus bucket lifecycle {bucket}"
        )),
        Some(None) => notes.push(format!(
            "The old versions of {bucket} now expire with its windows, unless versioning was asked for or its history \
             window has been {FOREVER}."
        )),
        Some(Some(_)) | None => {}
    }
    notes
}

/// Removes everything from a resource that concerns its peers.
pub(super) fn without_peer_settings(mut resource: StoredResource) -> StoredResource {
    if let Some(spec) = resource.spec.as_object_mut() {
        spec.retain(|field, _| ["siteRef", "buckets", "historyWindow", FIELD].contains(&field.as_str()));
    }
    resource
}

/// Returns the bucket for whose window alone a resource was written.
fn bucket_of(resource: &StoredResource) -> Option<&str> {
    let spec = &resource.spec;
    let is_for_bucket = spec["overrides"].is_object() || resource.name.starts_with(NAME) && spec["peers"].is_null();
    spec["buckets"]["include"][0].as_str().filter(|name| *name != "*" && is_for_bucket)
}

/// Returns the merge patch for a request's resources. The windows of a bucket go where they win over those of the site.
fn patch_for(request: &SiteRequest) -> Json {
    let mut patch = request.spec.clone();
    if request.bucket.is_none() || request.is_minimum {
        return patch.into();
    }

    let mut overrides = serde_json::Map::new();
    if let Some(window) = patch.get_mut(FIELD) {
        overrides.insert(FIELD.into(), window.take());
    }
    if let Some(window) = patch.remove(HISTORY_FIELD) {
        overrides.insert("keepVersions".into(), json!((window == FOREVER).then_some(true)));
    }
    patch.insert("overrides".into(), overrides.into());
    patch.into()
}

/// Whether a merge patch only removes fields.
fn only_removes(patch: &Json) -> bool {
    patch.as_object().map_or(patch.is_null(), |fields| fields.values().all(only_removes))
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
    let patch = patch_for(request);
    if planned.is_empty() && !only_removes(&patch) {
        let name = bucket.map_or(NAME.into(), |bucket| format!("{NAME}-{}", bucket.replace('.', "-")));
        let name = free_name(&name, |name| stored.find(KIND, name).is_some());
        let mut spec = json!({"siteRef": {"name": site}});
        merge(&mut spec, &json!({"buckets": bucket.map(|bucket| json!({"include": [bucket]}))}));
        let managed_by = stored.managed_by.clone();
        planned.push(StoredResource { kind: KIND.into(), name, managed_by, spec, ..StoredResource::default() });
    }
    for resource in &mut planned {
        merge(&mut resource.spec, &patch);
        if resource.spec["overrides"] == json!({}) {
            merge(&mut resource.spec, &json!({"overrides": null}));
        }
    }
    planned
}
