//! Derives the deciding site and the synchronous requirements of a write from a bucket's destinations. It does no I/O.
use crate::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::feed::delivery::{Destination, Guarantees, Synchronous};
use storage_model::version::Version;

/// The replication destinations of a bucket whose writes can depend on another site.
#[derive(Clone)]
pub(crate) struct Policy {
    pub(super) bucket: String,
    destinations: Arc<[Destination]>,
    /// The sites that a failover has excused.
    pub(super) excused: BTreeSet<String>,
}

/// The kind of a client's write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Object,
    DeleteMarker,
    /// The permanent delete of a version.
    Purge,
    Tags,
    Access,
    /// A change of retention or legal hold.
    Lock,
}

/// A replication destination that has a deciding site or is synchronous.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// The ID of the destination.
    pub(super) id: String,
    pub(super) rule: String,
    pub(super) site: String,
    /// Whether its link also sends the versions of other sites.
    pub(super) relays: bool,
}

/// The keys that have one deciding site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    pub(super) bucket: String,
    pub(super) prefix: String,
    /// The deciding site that the resources name. It is empty if the site is chosen automatically.
    pub(super) named: String,
    /// The other sites that write these keys, by site ID.
    pub(super) peers: BTreeMap<String, Target>,
    /// The two-way links that send only some of these keys or writes.
    pub(super) partial_links: Vec<Target>,
}

/// The destinations that one rule requires a write to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Requirement {
    pub(super) rule: String,
    pub(super) targets: Vec<Target>,
    pub(super) settings: Synchronous,
    /// Whether the rule needs an excused site. It then continues at once while too few links are up.
    pub(super) is_excused: bool,
}

/// Returns the error for a write under a rule that asks for `option`, but is not in effect.
fn not_in_effect_error(rule: &str, option: &str) -> Error {
    let why = "is invalid or lacks a Peer; nothing was written; see `isthmus status`";
    Error::Replication(format!("rule {rule} requires {option}, but {why}"))
}

impl Requirement {
    /// Refuses a write that could only time out, because the rule needs a placeholder to confirm it.
    pub(super) fn check_in_effect(&self) -> Result<(), Error> {
        let can_succeed = self.settings.continues || self.is_met(|target| !target.site.is_empty());
        if can_succeed { Ok(()) } else { Err(not_in_effect_error(&self.rule, "synchronous replication")) }
    }

    /// Whether enough of the destinations fulfil `holds`.
    pub(super) fn is_met(&self, holds: impl Fn(&Target) -> bool) -> bool {
        if self.settings.needs_all { self.targets.iter().all(holds) } else { self.targets.iter().any(holds) }
    }
}

impl Policy {
    pub(super) fn of(bucket: &str, destinations: Arc<[Destination]>) -> Option<Policy> {
        destinations.iter().any(|it| it.guarantees.is_some()).then(|| Policy::new(bucket, destinations))
    }

    /// Returns the policy of a bucket even if no rule has an option, which only matters to conditional writes.
    pub(super) fn new(bucket: &str, destinations: Arc<[Destination]>) -> Policy {
        Policy { bucket: bucket.into(), destinations, excused: BTreeSet::new() }
    }

    /// Whether a rule sends the bucket to the Peer with this name. A destination is named `RULE/PEER`.
    pub(super) fn has_rule_to(&self, peer: &str) -> bool {
        self.destinations.iter().any(|it| it.name.strip_suffix(peer).is_some_and(|rule| rule.ends_with('/')))
    }

    fn with_options(&self) -> impl Iterator<Item = (&Destination, &Guarantees)> {
        self.destinations.iter().filter_map(|it| Some((it, it.guarantees.as_ref()?)))
    }

    /// Lists the prefixes for which a rule names a deciding site. None of them contains another.
    pub(super) fn scopes(&self) -> Vec<Scope> {
        let mut scopes: BTreeMap<&str, Scope> = BTreeMap::new();
        for (destination, guarantees) in self.with_options().filter(|(it, _)| !it.is_placeholder()) {
            let Some(named) = &guarantees.deciding_site else { continue };
            let prefix = &destination.selection.filter.prefix;
            let scope = scopes.entry(prefix).or_insert_with(|| Scope {
                bucket: self.bucket.clone(),
                prefix: prefix.clone(),
                named: named.clone(),
                peers: BTreeMap::new(),
                partial_links: Vec::new(),
            });
            scope.peers.insert(guarantees.site.clone(), target(destination, guarantees));
        }
        scopes.into_values().collect()
    }

    /// Lists the prefixes with a named deciding site, and then the outermost other prefixes that are replicated in both
    /// directions. A key belongs to the first scope that contains it.
    pub(super) fn all_scopes(&self) -> Vec<Scope> {
        let with_writer = self.destinations.iter().filter_map(|it| Some((it, it.writer.as_ref()?)));
        let mut links: Vec<_> = with_writer.map(|(it, writer)| (&it.selection.filter.prefix, &it.id, writer)).collect();
        links.sort_by_key(|(prefix, ..)| *prefix);

        let mut scopes = self.scopes();
        for (prefix, id, writer) in links {
            let position = scopes.iter().position(|scope| prefix.starts_with(&scope.prefix)).unwrap_or(scopes.len());
            if position == scopes.len() {
                let (named, peers, partial_links) = Default::default();
                scopes.push(Scope { bucket: self.bucket.clone(), prefix: prefix.clone(), named, peers, partial_links });
            }
            let scope = &mut scopes[position];
            if !scope.is_automatic() {
                continue;
            }

            // Only synchronous replication asks whether a link relays, and it has its own targets.
            let link = Target { id: id.clone(), rule: writer.rule.clone(), site: writer.site.clone(), relays: false };
            if writer.gets_every_write && *prefix == scope.prefix {
                scope.peers.insert(link.site.clone(), link);
            } else {
                scope.partial_links.push(link);
            }
        }
        scopes
    }

    /// Returns the scope that contains a key, whether its deciding site is named or automatic.
    pub(super) fn any_scope_of(&self, key: &str) -> Option<Scope> {
        self.all_scopes().into_iter().find(|scope| key.starts_with(&scope.prefix))
    }

    /// Returns the scope that contains a key, if a rule names its deciding site.
    pub(crate) fn scope_of(&self, key: &str) -> Option<Scope> {
        self.scopes().into_iter().find(|scope| key.starts_with(&scope.prefix))
    }

    /// Refuses a conditional write of `key` if a rule asks for a deciding site there, but is not in effect.
    pub(crate) fn check_conditional(&self, key: &str) -> Result<(), Error> {
        let unmet = self.with_options().find(|(it, guarantees)| {
            it.is_placeholder() && guarantees.deciding_site.is_some() && key.starts_with(&it.selection.filter.prefix)
        });
        unmet.map_or(Ok(()), |(_, guarantees)| Err(not_in_effect_error(&guarantees.rule, "a deciding site")))
    }

    /// Lists the requirements of all synchronous rules.
    pub(super) fn all_requirements(&self) -> Vec<Requirement> {
        self.requirements_where(|_, _| true)
    }

    /// Lists the requirements of the synchronous rules that replicate this change of `version`.
    pub(super) fn requirements(&self, version: &Version, change: Change) -> Vec<Requirement> {
        self.requirements_where(|destination, guarantees| {
            let is_sent = match change {
                Change::Object | Change::Access => true,
                Change::DeleteMarker => destination.sends_delete_markers,
                Change::Purge => {
                    guarantees.sends_version_deletes || destination.sends_delete_markers && version.is_delete_marker()
                }
                Change::Tags => guarantees.sends_tags,
                Change::Lock => guarantees.sends_object_lock,
            };
            let is_excluded = |name| version.birth.as_ref().is_some_and(|birth| birth.metadata.contains_key(name));
            is_sent && destination.selection.contains(version) && !destination.excluded_metadata.iter().any(is_excluded)
        })
    }

    fn requirements_where(&self, applies: impl Fn(&Destination, &Guarantees) -> bool) -> Vec<Requirement> {
        let mut by_rule: BTreeMap<&str, Requirement> = BTreeMap::new();
        for (destination, guarantees) in self.with_options() {
            let Some(settings) = guarantees.synchronous.filter(|_| applies(destination, guarantees)) else { continue };
            let new =
                || Requirement { rule: guarantees.rule.clone(), targets: Vec::new(), settings, is_excused: false };
            by_rule.entry(&guarantees.rule).or_insert_with(new).targets.push(target(destination, guarantees));
        }
        for requirement in by_rule.values_mut() {
            requirement.is_excused = !requirement.is_met(|target| !self.excused.contains(&target.site));
            requirement.settings.continues |= requirement.is_excused;
        }
        by_rule.into_values().collect()
    }
}

impl Scope {
    /// Whether no rule names the deciding site, so that the role follows the clients.
    pub(super) fn is_automatic(&self) -> bool {
        self.named.is_empty()
    }

    /// Returns every link that sends keys of this scope to a peer.
    pub(super) fn links_to(&self, site: &str) -> Vec<&Target> {
        let Some(main) = self.peers.get(site) else { return Vec::new() };
        self.partial_links.iter().filter(|link| link.site == site).chain([main]).collect()
    }

    pub(super) fn peer_sites(&self) -> BTreeSet<String> {
        self.peers.keys().cloned().collect()
    }
}

fn target(destination: &Destination, guarantees: &Guarantees) -> Target {
    let Guarantees { rule, site, relays, .. } = guarantees.clone();
    Target { id: destination.id.clone(), rule, site, relays }
}
