//! What members tell each other about their group, and what follows from it. Pure.
use super::ledger::Dates;
use crate::setup::message::{Introduction, is_site};
use isthmus_rule::resource::site_replication::{PEERS_MAX, REMOVED_MAX};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The largest CA bundle that a member may introduce. A full group must fit into one ConfigMap.
pub(super) const CA_BYTES_MAX: usize = 16 << 10;

/// What a site tells one member about its group.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Roster {
    pub introductions: bool,
    pub removed_sites: Vec<String>,
    /// The other members that this one should connect to.
    pub others: Vec<Introduction>,
    /// All other members, by site ID. It is absent if the sender takes no part.
    pub members: Option<BTreeMap<String, Listed>>,
    /// The removals and admissions, by site ID.
    pub changes: BTreeMap<String, Dates>,
}

/// A member of the site that sends a member list.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Listed {
    /// Whether this member has removed the site that receives the member list.
    pub refuses: bool,
    /// The digests of its CAs, which distinguish it from an earlier site of the same name.
    pub authorities: BTreeSet<String>,
    /// Whether it is down, and would otherwise be introduced to the site that receives the member list.
    pub is_awaited: bool,
}

impl Roster {
    pub fn welcomes(&self, site: &String) -> bool {
        self.introductions && !self.removed_sites.contains(site)
    }

    pub fn member(&self, site: &str) -> Option<&Listed> {
        self.members.as_ref()?.get(site)
    }

    pub fn is_valid(&self) -> bool {
        let is_valid = |other: &Introduction| other.ca.len() <= CA_BYTES_MAX && other.check().is_ok();
        let members = || self.members.iter().flat_map(BTreeMap::keys);
        self.others.len() <= PEERS_MAX
            && self.removed_sites.len().max(self.changes.len()).max(members().count()) <= REMOVED_MAX
            && self.others.iter().all(is_valid)
            && members().chain(self.changes.keys()).all(|site| is_site(site))
    }
}

pub(super) fn authority_digests(site: Option<&Introduction>) -> BTreeSet<String> {
    site.into_iter().flat_map(Introduction::authorities).map(|ca| hex::encode(Sha256::digest(ca))).collect()
}
