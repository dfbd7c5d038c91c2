//! Decides which of the sites in one cluster serves a team's resource, without I/O. All sites see the same classes and
//! resources, so they agree without talking to each other.
//!
//! A Bucket goes to the site with the oldest class of its `className` that allows its namespace, and then stays with the
//! site that its status names. A class that no site has accepted does not count.
//! A BucketAccess follows the first of its Buckets that has a site.
use super::listing::{Resource, ResourceList};
use isthmus_rule::ClaimId;
use isthmus_rule::claims::Claim;
use isthmus_rule::resource::bucket::BucketSpec;
use isthmus_rule::resource::bucket_access::BucketAccessSpec;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::bucket_pattern::any_matches;

pub(super) type Bucket = Arc<Resource<Claim<BucketSpec>>>;
pub(super) type Access = Arc<Resource<Claim<BucketAccessSpec>>>;

/// What a site does for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    Serve,
    /// No site can serve the resource, and this one reports why.
    Explain,
}

/// The part of any site's BucketClass that decides assignments. Older classes sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Offer {
    created: String,
    /// The namespace and the name of the Site, separated by a slash.
    site: String,
    class: String,
    namespaces: Vec<String>,
}

impl Offer {
    pub fn of(class: &Json) -> Offer {
        let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        let (metadata, spec) = (&class["metadata"], &class["spec"]);
        Offer {
            created: text(&metadata["creationTimestamp"]),
            site: format!("{}/{}", text(&metadata["namespace"]), text(&spec["siteRef"]["name"])),
            class: text(&metadata["name"]),
            namespaces: spec["namespaces"].as_array().into_iter().flatten().map(text).collect(),
        }
    }
}

/// Whether the status of a class shows that its Site exists. One in the wrong namespace has no status.
fn has_site(status: &Json) -> bool {
    status["conditions"].as_array().is_some_and(|all| all.iter().all(|it| it["reason"] != "SiteNotFound"))
}

/// The resources of one site.
#[derive(Default)]
pub(super) struct Assigned {
    pub buckets: Vec<(Duty, Bucket)>,
    pub accesses: Vec<(Duty, Access)>,
}

impl Assigned {
    pub fn to(site: &str, classes: &ResourceList<Offer>, buckets: Vec<Bucket>, accesses: Vec<Access>) -> Assigned {
        let mut offers =
            Vec::from_iter(classes.iter().filter(|it| has_site(&it.object.status.json())).map(|it| &it.value));
        offers.sort();
        let duty = |server: Option<&String>, nearest: Option<&Offer>| match server {
            Some(server) => (server == site).then_some(Duty::Serve),
            None => nearest.or(offers.first().copied()).is_none_or(|it| it.site == site).then_some(Duty::Explain),
        };
        let mut assigned = Assigned::default();
        let mut servers = BTreeMap::new();
        for bucket in &buckets {
            let mut named = offers.iter().copied().filter(|offer| bucket.object.spec["className"] == offer.class);
            let allowing = named.clone().find(|offer| any_matches(&offer.namespaces, &bucket.id.namespace));
            let server = bucket.site.as_ref().or(allowing.map(|offer| &offer.site));
            servers.extend(server.map(|server| (&bucket.id, server)));
            assigned.buckets.extend(duty(server, named.next()).map(|duty| (duty, bucket.clone())));
        }
        for access in &accesses {
            let server = access.object.spec["buckets"].as_array().into_iter().flatten().find_map(|entry| {
                let id = ClaimId { namespace: access.id.namespace.clone(), name: entry["name"].as_str()?.into() };
                servers.get(&id).copied()
            });
            assigned.accesses.extend(duty(server.or(access.site.as_ref()), None).map(|duty| (duty, access.clone())));
        }
        assigned
    }
}
