//! Plans `isthmus replicate --all --exclude` without a peer, which leaves buckets out for all peers. Pure.
//!
//! A resource's windows apply to the buckets that it selects. A second resource without peers therefore keeps them for the
//! excluded buckets, so that excluding a bucket does not end the protection from mistakes as well.
use super::{KIND, SiteRequest, window};
use crate::setup::error::Error;
use crate::setup::resources::stored::{Inventory, StoredResource, merge};
use isthmus_rule::resource::site_replication::{Buckets, SiteReplicationSpec};
use isthmus_rule::site_replication::SiteGroup;
use isthmus_support::words::some_of;
use serde_json::{Value as Json, json};
use storage_core::bucket_pattern::{any_matches, matches, selects};
use storage_core::shared_buckets::Windows;

/// The beginning of the name of the resource that keeps the windows.
const KEEPER_PREFIX: &str = "excluded-from-";

/// Returns the patterns that a request adds to the exclusions, if it does nothing else. An empty one clears the earlier ones.
pub(super) fn patterns(request: &SiteRequest) -> Option<Vec<String>> {
    let buckets = request.spec.get("buckets")?.as_object()?;
    let is_alone =
        request.peers.is_empty() && request.bucket.is_none() && request.spec.len() == 1 && buckets.len() == 1;
    if !is_alone {
        return None;
    }
    serde_json::from_value(buckets.get("exclude")?.clone()).ok()
}

/// Returns the changed resources among the site's `own`, in an order that leaves no bucket without its window.
pub(super) fn plan(
    stored: &Inventory,
    own: &[&StoredResource],
    patterns: &[String],
) -> Result<Vec<StoredResource>, Error> {
    let mut planned = Vec::new();
    for resource in own {
        let Some(spec) = parse(resource).filter(|spec| !spec.peers.is_empty()) else { continue };
        let clears = patterns.iter().any(String::is_empty);
        let mut exclude = if clears { Vec::new() } else { spec.buckets.exclude.clone() };
        for pattern in patterns.iter().filter(|pattern| !pattern.is_empty()) {
            exclude.extend((!exclude.contains(pattern)).then(|| pattern.clone()));
        }
        let mut changed = (*resource).clone();
        merge(&mut changed.spec, &json!({"buckets": {"exclude": exclude}}));

        let name = format!("{KEEPER_PREFIX}{}", resource.name);
        let earlier = own.iter().find(|it| it.name == name).copied();
        let mut kept = earlier.and_then(parse).map(|spec| spec.buckets.include).unwrap_or_default();
        let leaving =
            if spec.recovery_window.is_some() { newly_excluded_patterns(&spec.buckets, &exclude) } else { Vec::new() };
        let keeper = |include: Vec<String>, windows: &Json| {
            let mut spec = json!({"siteRef": resource.spec["siteRef"]});
            if !include.is_empty() {
                spec["buckets"] = json!({"include": include});
                for field in [window::FIELD, window::HISTORY_FIELD] {
                    merge(&mut spec, &json!({ field: windows[field] }));
                }
            }
            let kind = KIND.into();
            let name = name.clone();
            let managed_by = stored.managed_by.clone();
            let new = StoredResource { kind, name, managed_by, ..StoredResource::default() };
            StoredResource { spec, ..earlier.cloned().unwrap_or(new) }
        };

        if leaving.is_empty() {
            kept.retain(|pattern| any_matches(&exclude, pattern));
            planned.push(changed);
            planned.extend(earlier.map(|earlier| keeper(kept, &earlier.spec)));
        } else {
            kept.retain(|pattern| !leaving.contains(pattern));
            planned.extend([keeper([kept, leaving].concat(), &resource.spec), changed]);
        }
    }
    if planned.is_empty() {
        return Err(Error::NotFound(format!("no {KIND} of this site has a peer, so there is nothing to exclude from")));
    }
    Ok(planned)
}

fn parse(resource: &StoredResource) -> Option<SiteReplicationSpec> {
    serde_json::from_value(resource.spec.clone()).ok()
}

/// Returns the patterns of the buckets that are selected now, and that `exclude` leaves out.
fn newly_excluded_patterns(selected: &Buckets, exclude: &[String]) -> Vec<String> {
    // Two patterns have either no name in common, or all names of the narrower one.
    let common = |one: &String, other: &String| {
        [(one, other), (other, one)].into_iter().find(|(wide, narrow)| matches(wide, narrow)).map(|it| it.1.clone())
    };
    let mut found = Vec::new();
    for pattern in exclude {
        found.extend(selected.include.iter().filter_map(|included| common(included, pattern)));
    }
    found.retain(|pattern| selects(&selected.include, &selected.exclude, pattern));
    found.sort();
    found.dedup();
    found
}

/// Says what a resource with peers leaves out afterwards, and what becomes of the windows of the added `patterns`.
pub(super) fn describe(group: &SiteGroup, patterns: &[String], windows: &Windows) -> Vec<String> {
    let peers = some_of(&Vec::from_iter(group.spec.peers.iter().map(|peer| &peer.name)), ", ");
    let exclude = &group.spec.buckets.exclude;
    if peers.is_empty() {
        return Vec::new();
    } else if exclude.is_empty() {
        return vec![format!("Site replication with {peers} excludes no bucket.")];
    }

    let mut notes = vec![
        format!("Site replication with {peers} excludes {}, in both directions.", exclude.join(", ")),
        "Copies at other sites stay. Planned switches do not wait for excluded buckets.".into(),
    ];
    for pattern in patterns.iter().filter(|pattern| !pattern.is_empty()) {
        let bucket = if pattern.ends_with('*') { "BUCKET" } else { pattern };
        notes.push(match windows.recovery_days(pattern, None) {
            Some(days) => format!(
                "{pattern} keeps its recovery window of {days}d at this site. To end it, run: isthmus replicate {bucket} \
                 --recovery-window none"
            ),
            None => format!("{pattern} keeps the default recovery window at this site, if it was replicated."),
        });
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(own: &[StoredResource], patterns: &[&str]) -> Vec<StoredResource> {
        let patterns = Vec::from_iter(patterns.iter().map(|it| it.to_string()));
        plan(&Inventory::default(), &Vec::from_iter(own), &patterns).unwrap()
    }

    fn sites(buckets: Json) -> StoredResource {
        let peers = json!([{"name": "ams"}]);
        let spec = json!({"siteRef": {"name": "fra"}, "peers": peers, "recoveryWindow": "30d", "buckets": buckets});
        StoredResource { kind: KIND.into(), name: "sites".into(), spec, ..StoredResource::default() }
    }

    #[test]
    fn exclusions_add_up_and_only_the_buckets_that_had_the_window_keep_it() {
        let first = apply(&[sites(json!({"exclude": ["logs"]}))], &["scratch"]);
        let second = apply(&first, &["tmp-*", "logs"]);
        assert_eq!(second[1].spec["buckets"]["exclude"], json!(["logs", "scratch", "tmp-*"]));
        let kept = json!({"include": ["scratch", "tmp-*"]});
        assert_eq!(second[0].spec, json!({"siteRef": {"name": "fra"}, "recoveryWindow": "30d", "buckets": kept}));

        let narrow = apply(&[sites(json!({"include": ["team-a", "media"]}))], &["team-*"]);
        assert_eq!(narrow[0].spec["buckets"]["include"], json!(["team-a"]));
    }

    #[test]
    fn a_bucket_that_is_included_again_returns_to_the_window_of_its_peers() {
        let excluded = apply(&[sites(json!({}))], &["one", "two"]);
        let fewer = apply(&excluded, &["", "two"]);
        assert_eq!([&fewer[0].spec["buckets"]["exclude"], &fewer[1].spec["buckets"]["include"]], [&json!(["two"]); 2]);
        assert_eq!(apply(&fewer, &[""])[1].spec, json!({"siteRef": {"name": "fra"}}));
    }
}
