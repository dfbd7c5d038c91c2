//! Reads the values that a released `RuleSet` has no field for from the accepted resources of a [`Snapshot`].
//!
//! The snapshot cannot be replaced by a larger type, because programs construct services that hold its channel in a public
//! field. Each function returns the active resources of the Site named `site`, ordered by name, unless it says otherwise.
use super::accept::Doc;
use super::bucket_class::Class;
use super::failover_group::DeclaredGroup;
use super::judge::StoredDocument;
use super::resource::peer_options::PeerResource;
use super::resource::rule_options::RuleOptions;
use super::site_replication::SiteGroup;
use super::watch_directory::{AcceptedSpec, Snapshot};
use isthmus_report::Kind;
use std::collections::BTreeMap;

/// The options of the rules that set any, by the rule's name.
pub type OptionsByRule = BTreeMap<String, RuleOptions>;

pub fn site_groups(snapshot: &Snapshot, site: &str) -> Vec<SiteGroup> {
    let all = of_site(snapshot, Kind::SiteReplication, site);
    all.filter_map(|value| if let Doc::SiteGroup(group) = value { Some(*group) } else { None }).collect()
}

pub fn failover_groups(snapshot: &Snapshot, site: &str) -> Vec<DeclaredGroup> {
    let all = of_site(snapshot, Kind::FailoverGroup, site);
    all.filter_map(|value| if let Doc::FailoverGroup(group) = value { Some(group) } else { None }).collect()
}

pub fn classes(snapshot: &Snapshot, site: &str) -> Vec<Class> {
    let all = of_site(snapshot, Kind::BucketClass, site);
    all.filter_map(|value| if let Doc::Class(class) = value { Some(class) } else { None }).collect()
}

/// Returns the options of the rules of all Sites. Of thousands of rules, it parses only those that name an option.
pub fn rule_options(accepted: &BTreeMap<String, AcceptedSpec>) -> OptionsByRule {
    let schema = schemars::schema_for!(RuleOptions).to_value();
    let fields = schema["properties"].as_object().expect("a struct has properties");
    let all = of_kind(accepted, Kind::Rule).filter(|it| fields.keys().any(|field| it.spec.contains(field)));
    let named = |value| if let Doc::Rule(rule, options) = value { Some((rule.name, options)) } else { None };
    all.filter_map(value).filter_map(named).collect()
}

/// Returns `maxConnections` of the Peers that set it, by their names.
pub fn connection_limits(accepted: &BTreeMap<String, AcceptedSpec>) -> BTreeMap<String, usize> {
    let limit = |stored: &AcceptedSpec| {
        let stored: StoredDocument = serde_json::from_str(&stored.spec).ok()?;
        let peer: PeerResource = serde_json::from_value(stored.document).ok()?;
        Some((peer.metadata.name?, usize::try_from(peer.spec.max_connections?).ok()?))
    };
    of_kind(accepted, Kind::Peer).filter_map(limit).collect()
}

fn of_site(snapshot: &Snapshot, kind: Kind, site: &str) -> impl Iterator<Item = Doc> {
    of_kind(&snapshot.accepted, kind).filter_map(value).filter(move |value| value.group_site() == Some(site))
}

fn of_kind(accepted: &BTreeMap<String, AcceptedSpec>, kind: Kind) -> impl Iterator<Item = &AcceptedSpec> {
    let prefix = format!("{}/", kind.word());
    accepted.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix)).map(|(_, stored)| stored)
}

fn value(stored: &AcceptedSpec) -> Option<Doc> {
    StoredDocument::decode_with(stored.generation, &stored.spec).map(|(_, document, _)| document.value)
}
