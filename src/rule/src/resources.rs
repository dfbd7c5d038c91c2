//! The active resources at one moment. A watcher publishes them on a `watch` channel, and services follow that.
use crate::bucket_class::Class;
use crate::failover_group::DeclaredGroup;
use crate::migration::MigrationDoc;
use crate::requested::Requested;
use crate::site_replication::SiteGroup;
use crate::{Destination, FarDoc, ForeignDoc, PeerDoc, Problem, Rule, SiteDoc, StoreUserDoc, refs};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The valid resources of one namespace by name, and the problems of the others.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Resources {
    /// The Site resources: usually one, or several if replicators of different sites share a namespace.
    pub sites: BTreeMap<String, SiteDoc>,
    /// The Peer resources that are other isthmus sites.
    pub peers: BTreeMap<String, PeerDoc>,
    /// The Peer resources that are external S3 targets. A name is never in both this map and `peers`.
    pub foreign: BTreeMap<String, ForeignDoc>,
    /// The active rules, each with only those destinations that exist.
    pub rules: BTreeMap<String, Rule>,
    /// The rules that are valid by themselves but not active, for example because they lack their Peer. They have no links,
    /// but their recovery windows count.
    pub inactive_rules: BTreeMap<String, Rule>,
    /// The StoreUser resources, which add to the users in the store's configuration.
    pub users: BTreeMap<String, StoreUserDoc>,
    /// The Migration resources.
    pub migrations: BTreeMap<String, MigrationDoc>,
    /// The SiteReplication resources.
    pub site_groups: BTreeMap<String, SiteGroup>,
    /// The FailoverGroup resources.
    pub failover_groups: BTreeMap<String, DeclaredGroup>,
    /// The BucketClass resources.
    pub classes: BTreeMap<String, Class>,
    /// The write guarantees that rules ask for without getting them.
    pub unmet: Vec<Requested>,
    pub problems: Vec<Problem>,
    /// The active resources by `kind/namespace/name`, in the form in which the journal saves them for restarts.
    pub accepted: Arc<BTreeMap<String, AcceptedSpec>>,
}

/// The last valid version of a resource.
#[derive(Clone, Debug, PartialEq)]
pub struct AcceptedSpec {
    /// The generation, which increases with each change of the spec.
    pub generation: u64,
    /// The resource and its location as JSON (`StoredDocument` in `judge.rs`).
    pub spec: String,
}

impl Resources {
    /// Whether every resource could be read, so that one missing here is known not to exist.
    pub fn is_complete(&self) -> bool {
        self.problems.iter().all(refs::is_missing)
    }

    /// Returns the Site that this process serves: the named one, or the only one.
    ///
    /// # Errors
    /// Returns a message that lists the available Sites and says how to choose one.
    pub fn own_site(&self, name: Option<&str>) -> Result<&SiteDoc, String> {
        let names = || self.sites.keys().cloned().collect::<Vec<_>>().join(", ");
        match (name, self.sites.len()) {
            (Some(name), _) => self.sites.get(name).ok_or_else(|| match names() {
                known if known.is_empty() => format!("Site `{name}` not found: no Site resource exists"),
                known => format!("Site `{name}` not found; available: {known}"),
            }),
            (None, 1) => Ok(self.sites.values().next().expect("exactly one Site exists")),
            (None, 0) => Err("no Site resource found; create one that identifies this site".into()),
            (None, _) => {
                Err(format!("found several Sites ({}); set site_name to the one that this process serves", names()))
            }
        }
    }

    /// The Peer of this name, whether a site or an S3 endpoint.
    pub fn far(&self, name: &str) -> Option<FarDoc> {
        let site = || self.peers.get(name).cloned().map(FarDoc::Site);
        site().or_else(|| self.foreign.get(name).cloned().map(FarDoc::S3))
    }

    /// Names of all Peers.
    pub fn peer_names(&self) -> impl Iterator<Item = &String> {
        self.peers.keys().chain(self.foreign.keys())
    }

    /// The links of a Site: each rule with each of its destinations.
    pub fn links_of<'a>(&'a self, site: &'a str) -> impl Iterator<Item = (&'a Rule, &'a Destination)> {
        let rules = self.rules.values().filter(move |rule| rule.site == site);
        rules.flat_map(|rule| rule.destinations.iter().map(move |d| (rule, d)))
    }

    /// Whether the Peer of this name has `suspend` set. Unlike [`Resources::far`], it does not copy the Peer's grants.
    pub fn is_peer_suspended(&self, name: &str) -> bool {
        self.peers.get(name).is_some_and(|it| it.suspend) || self.foreign.get(name).is_some_and(|it| it.suspend)
    }

    /// Returns the rule of this name, even if it is not active.
    pub fn declared_rule(&self, name: &str) -> Option<&Rule> {
        self.rules.get(name).or_else(|| self.inactive_rules.get(name))
    }

    /// Returns the SiteReplication resources of a Site.
    pub fn site_groups(&self, site: &str) -> Vec<SiteGroup> {
        self.site_groups.values().filter(|it| it.spec.site_ref.name == site).cloned().collect()
    }

    /// Returns the FailoverGroup resources of a Site.
    pub fn failover_groups(&self, site: &str) -> Vec<DeclaredGroup> {
        self.failover_groups.values().filter(|it| it.spec.site_ref.name == site).cloned().collect()
    }

    /// Returns the BucketClass resources of a Site.
    pub fn classes(&self, site: &str) -> Vec<Class> {
        self.classes.values().filter(|it| it.spec.site_ref.name == site).cloned().collect()
    }

    /// Returns the options that rules ask for without getting them, except those that belong to another Site.
    pub fn unmet(&self, site: &str) -> Vec<Requested> {
        self.unmet.iter().filter(|it| it.site == site || !self.sites.contains_key(&it.site)).cloned().collect()
    }
}
