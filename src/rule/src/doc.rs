//! A resource of any declared kind, as a plain value.
use super::bucket_class::Class;
use super::failover_group::DeclaredGroup;
use super::migration::MigrationDoc;
use super::site_replication::SiteGroup;
use super::{ForeignDoc, PeerDoc, Rule, SiteDoc, StoreUserDoc};

/// An individually valid resource, converted to a plain value.
#[derive(Clone, Debug, PartialEq)]
pub enum Doc {
    Site(SiteDoc),
    /// A Peer of type Replicator.
    Peer(PeerDoc),
    Foreign(ForeignDoc),
    /// A ReplicationRule. Its `uid` is empty if the resource has none, and `rule/validate.rs` then derives one.
    Rule(Rule),
    User(StoreUserDoc),
    Migration(MigrationDoc),
    SiteGroup(Box<SiteGroup>),
    FailoverGroup(DeclaredGroup),
    Class(Class),
}

impl Doc {
    /// `(kind, name)` of the resource.
    pub fn id(&self) -> (&'static str, &str) {
        match self {
            Doc::Site(site) => ("Site", &site.name),
            Doc::Peer(peer) => ("Peer", &peer.name),
            Doc::Foreign(target) => ("Peer", &target.name),
            Doc::Rule(rule) => ("ReplicationRule", &rule.name),
            Doc::User(user) => ("StoreUser", &user.name),
            Doc::Migration(migration) => ("Migration", &migration.name),
            Doc::SiteGroup(group) => ("SiteReplication", &group.name),
            Doc::FailoverGroup(group) => ("FailoverGroup", &group.name),
            Doc::Class(class) => ("BucketClass", &class.name),
        }
    }

    /// Returns the name of the Site if this is a group: a resource that selects buckets and Peers.
    pub(super) fn group_site(&self) -> Option<&str> {
        match self {
            Doc::SiteGroup(group) => Some(&group.spec.site_ref.name),
            Doc::FailoverGroup(group) => Some(&group.spec.site_ref.name),
            Doc::Class(class) => Some(&class.spec.site_ref.name),
            _ => None,
        }
    }
}
