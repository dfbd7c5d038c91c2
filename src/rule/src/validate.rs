//! Checks resources against each other, after `rule/judge.rs` has validated each one alone. Consistent resources
//! become active, and the others are reported and excluded.
//!
//! If a change makes a rule invalid, its last accepted version stays active as long as that version is still
//! consistent. If a destination's Peer is removed, the rule loses only that destination.
use super::cause::ProblemCause;
use super::doc::Doc;
use super::uid::derive_uid;
use super::{Objection, Problem, RULES_MAX, Resources, Rule, forwarding, guarantees, import, objection};
use std::collections::{BTreeMap, BTreeSet};

/// A resource that is valid by itself and still has to be checked against the others.
#[derive(Clone, Debug, PartialEq)]
pub struct Draft {
    /// The location as `file:line`, or empty for a Kubernetes object.
    pub place: String,
    /// metadata.namespace, if the resource names one.
    pub namespace: Option<String>,
    pub value: Doc,
}

/// The default namespace of resources.
pub const NAMESPACE: &str = "default";

/// A conflict between one resource and the others.
type Mismatch<'a> = (&'a Draft, Objection);

/// Returns the index of `draft`, which must be an element of `drafts`.
pub(super) fn position(drafts: &[Draft], draft: &Draft) -> usize {
    drafts.partition_point(|other| std::ptr::from_ref(other) < std::ptr::from_ref(draft))
}

/// Returns the mutually consistent resources, with the problems of the rest. `previous` has the currently active ones.
pub fn validate(drafts: &[&Draft], previous: Option<&Resources>) -> Resources {
    let namespace = common_namespace(namespaces(drafts));
    let (set, mut mismatches) = validate_in(drafts, namespace, previous);
    // Groups come last, because their problems often follow from those of a Site or Peer.
    mismatches.sort_by_key(|&(draft, _)| (draft.value.group_site().is_some(), draft.value.id()));
    let problem = |(draft, Objection { field, cause, message }): Mismatch<'_>| {
        let (kind, name) = draft.value.id();
        let place = match draft.place.as_str() {
            "" => field,
            place => format!("{place} {field}"),
        };
        Problem { document: format!("{kind}/{namespace}/{name}"), place, cause, message }
    };
    let mut problems: Vec<Problem> = mismatches.into_iter().map(problem).collect();
    // A rule that falls back to its last form is checked twice, so the same problem may be there twice. Those of one
    // document stay in the order in which they were found, because its condition shows the first.
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert(problem.clone()));
    Resources { problems, ..set }
}

/// Checks the resources of `namespace` against each other, like [`validate`]. Returns the consistent rule set, and each
/// conflict with a reference to the resource that caused it.
pub fn validate_in<'a>(
    drafts: &[&'a Draft],
    namespace: &str,
    previous: Option<&Resources>,
) -> (Resources, Vec<Mismatch<'a>>) {
    let mut checker =
        Checker { namespace, set: Resources::default(), by_bucket: BTreeMap::new(), mismatches: Vec::new() };
    let candidates = checker.select_candidates(drafts);
    for draft in &candidates {
        match &draft.value {
            Doc::Site(site) => _ = checker.set.sites.insert(site.name.clone(), site.clone()),
            Doc::Foreign(target) => _ = checker.set.foreign.insert(target.name.clone(), target.clone()),
            Doc::User(user) => _ = checker.set.users.insert(user.name.clone(), user.clone()),
            Doc::SiteGroup(group) => _ = checker.set.site_groups.insert(group.name.clone(), (**group).clone()),
            Doc::FailoverGroup(group) => _ = checker.set.failover_groups.insert(group.name.clone(), group.clone()),
            Doc::Class(class) => _ = checker.set.classes.insert(class.name.clone(), class.clone()),
            // These depend on other resources, so they are added below.
            Doc::Peer(_) | Doc::Rule(_) | Doc::Migration(_) => {}
        }
    }

    checker.refuse_users_of_external_store(&candidates);
    checker.add_peers(&candidates);
    checker.add_rules(&candidates, previous);
    checker.add_migrations(&candidates, previous);
    checker.check_groups(candidates);

    forwarding::apply_default(&mut checker.set);
    (checker.set, checker.mismatches)
}

/// Returns the namespaces that decide which one the site uses. A group in the wrong one must not displace the rules.
pub(super) fn namespaces<'a>(drafts: &[&'a Draft]) -> impl Iterator<Item = Option<&'a str>> {
    drafts.iter().filter(|draft| draft.value.group_site().is_none()).map(|draft| draft.namespace.as_deref())
}

/// The namespace that all resources name, or [`NAMESPACE`] if they differ or name none.
pub fn common_namespace<'a>(named: impl IntoIterator<Item = Option<&'a str>>) -> &'a str {
    let named: BTreeSet<Option<&str>> = named.into_iter().collect();
    match (named.len(), named.first()) {
        (1, Some(Some(only))) => only,
        _ => NAMESPACE,
    }
}

/// Returns an error message if a resource's namespace `named` differs from `namespace`.
pub fn check_namespace(named: Option<&str>, namespace: &str) -> Option<String> {
    let named = named.unwrap_or(NAMESPACE);
    (named != namespace).then(|| {
        format!("namespace {named} differs from namespace {namespace} of the other resources; use the same namespace in all of them, or omit it")
    })
}

/// Like [`check_namespace`], but a class may name any namespace, so that its manifest for Kubernetes also works as a file.
pub(super) fn namespace_error(draft: &Draft, namespace: &str) -> Option<String> {
    check_namespace(draft.namespace.as_deref(), namespace).filter(|_| !matches!(draft.value, Doc::Class(_)))
}

/// Returns the end of an error message that lists the existing names.
fn list_names<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.map(String::as_str).collect();
    if names.is_empty() { "none is configured".into() } else { format!("available: {}", names.join(", ")) }
}

/// Builds a rule set by checking each resource against those that were already accepted.
struct Checker<'a, 'n> {
    namespace: &'n str,
    set: Resources,
    /// The names of the rules in `set`, by each bucket that they use.
    by_bucket: BTreeMap<(Usage, String), Vec<String>>,
    mismatches: Vec<Mismatch<'a>>,
}

/// How a rule uses a bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Local,
    ExternalSource,
    ExternalTarget,
}

impl Rule {
    /// Returns the option that would have no effect at the rule's site, or at one of its destinations.
    pub(super) fn ineffective_option(&self, set: &Resources) -> Option<Objection> {
        let is_external = set.sites.get(&self.site).is_some_and(|site| site.external.is_some());
        if is_external && crate::days::window_days(&self.recovery_window).is_some() {
            let message = "recoveryWindow needs the bundled store; set it at a peer, and remove the field here";
            return Some(objection("spec.recoveryWindow", ProblemCause::InvalidSpec, message.into()));
        }

        let peer =
            &self.destinations.iter().find(|to| self.kms_key.is_some() && set.peers.contains_key(&to.peer))?.peer;
        let message = format!(
            "Peer {peer} is an isthmus site, which chooses its own key; set the default encryption of its bucket instead"
        );
        Some(objection("spec.kmsKey", ProblemCause::InvalidSpec, message))
    }
}

impl<'a> Checker<'a, '_> {
    fn report(&mut self, draft: &'a Draft, why: Objection) {
        self.mismatches.push((draft, why));
    }

    fn unknown_site(&self, name: &str) -> Objection {
        let message = format!("Site {name} does not exist or is invalid; {}", list_names(self.set.sites.keys()));
        objection("spec.siteRef", ProblemCause::SiteNotFound, message)
    }

    /// Leaves out documents of another namespace, and all but the first of those with the same name.
    fn select_candidates(&mut self, drafts: &[&'a Draft]) -> Vec<&'a Draft> {
        let mut first: BTreeMap<(&str, &str), &Draft> = BTreeMap::new();
        let mut candidates = Vec::new();
        for &draft in drafts {
            if let Some(message) = namespace_error(draft, self.namespace) {
                self.report(draft, objection("metadata.namespace", ProblemCause::InvalidSpec, message));
                continue;
            }
            if let Some(other) = first.get(&draft.value.id()) {
                let message = format!(
                    "duplicate name: already defined in {}, which takes precedence; rename this resource",
                    other.place
                );
                self.report(draft, objection("metadata.name", ProblemCause::DuplicateName, message));
                continue;
            }
            first.insert(draft.value.id(), draft);
            candidates.push(draft);
        }
        candidates
    }

    fn refuse_users_of_external_store(&mut self, candidates: &[&'a Draft]) {
        if self.set.sites.is_empty() || self.set.sites.values().any(|site| site.external.is_none()) {
            return;
        }
        self.set.users.clear();
        for draft in candidates.iter().filter(|draft| matches!(draft.value, Doc::User(_))) {
            let message = "an external store manages its own users; create the user there, and remove this resource";
            self.report(draft, objection("spec", ProblemCause::InvalidSpec, message.into()));
        }
    }

    /// Adds the Peers that are sites, except those whose siteID is taken.
    fn add_peers(&mut self, candidates: &[&'a Draft]) {
        let mut taken: BTreeMap<String, String> = BTreeMap::new();
        for site in self.set.sites.values() {
            taken.insert(site.site_id.clone(), format!("Site {}", site.name));
        }
        for draft in candidates {
            let Doc::Peer(peer) = &draft.value else { continue };
            // In a namespace with several Sites these may be each other's peers. A single Site cannot be its own peer.
            let is_other_site = self.set.sites.len() > 1 && self.set.sites.values().any(|s| s.site_id == peer.site_id);
            if let Some(holder) = taken.get(&peer.site_id).filter(|_| !is_other_site) {
                let message =
                    format!("siteID {} is already used by {holder}; every site needs a unique ID", peer.site_id);
                self.report(draft, objection("spec.replicator.siteID", ProblemCause::SiteIdInUse, message));
                continue;
            }
            taken.insert(peer.site_id.clone(), format!("Peer {}", peer.name));
            self.set.peers.insert(peer.name.clone(), peer.clone());
        }
    }

    fn add_rules(&mut self, candidates: &[&'a Draft], previous: Option<&Resources>) {
        let rule_of = |it: &'a Draft| if let Doc::Rule(rule) = &it.value { Some((rule, it)) } else { None };
        let mut drafts: Vec<(&Rule, &'a Draft)> = candidates.iter().copied().filter_map(rule_of).collect();
        // If two rules exclude each other, the one in force wins, then the first by name. The order of files does not
        // matter.
        let is_new = |rule: &Rule| previous.is_none_or(|set| !set.rules.contains_key(&rule.name));
        let moves_in = |rule: &'a Rule| {
            let last = previous?.rules.get(&rule.name)?;
            ((last.priority, &last.filter) != (rule.priority, &rule.filter)).then_some(&rule.bucket)
        };
        drafts.sort_by_cached_key(|&(rule, _)| (is_new(rule), moves_in(rule), rule.name.clone()));
        for index in 0..drafts.len() {
            // Resources change one at a time, and a displaced rule would lose its backlog. A rule that cannot get its new
            // priority or filter yet therefore keeps the former ones before another rule can take them.
            if let Some(bucket) = moves_in(drafts[index].0) {
                let mut moving = drafts[index..].iter().take_while(|it| moves_in(it.0) == Some(bucket));
                let blocked = moving.position(|(rule, _)| self.check_overlaps(rule).is_err()).unwrap_or(0);
                drafts[index..=index + blocked].rotate_right(1);
            }
            let (rule, draft) = drafts[index];
            if self.set.rules.len() >= RULES_MAX {
                let message = format!(
                    "the limit of {RULES_MAX} rules is reached; remove a rule, or merge the rules of a bucket into one with several destinations"
                );
                self.report(draft, objection("metadata.name", ProblemCause::TooManyRules, message));
                self.set.inactive_rules.insert(rule.name.clone(), rule.clone());
                continue;
            }
            let resolved = match self.resolve(rule, draft) {
                Ok(rule) => Some(rule),
                Err(why) => {
                    self.report(draft, why);
                    let last = previous.and_then(|set| set.rules.get(&rule.name));
                    last.and_then(|last| self.resolve(last, draft).ok())
                }
            };
            if let Some(rule) = resolved {
                let usage = if rule.is_import() { Usage::ExternalSource } else { Usage::ExternalTarget };
                for bucket in self.buckets_of(&rule, usage) {
                    self.by_bucket.entry(bucket).or_default().push(rule.name.clone());
                }
                self.set.rules.insert(rule.name.clone(), rule);
            } else {
                self.set.inactive_rules.insert(rule.name.clone(), rule.clone());
            }
        }
    }

    /// Returns a rule's local bucket, and its buckets at external stores with the given usage.
    fn buckets_of(&self, rule: &Rule, usage: Usage) -> Vec<(Usage, String)> {
        let external = rule.destinations.iter().filter(|end| self.set.foreign.contains_key(&end.peer));
        external.map(|end| (usage, end.bucket.clone())).chain([(Usage::Local, rule.bucket.clone())]).collect()
    }

    /// Returns the rules that can conflict with `rule`, ordered by name: those of the same local bucket, and those that use
    /// one of its external buckets in the opposite direction.
    fn related(&self, rule: &Rule) -> Vec<&Rule> {
        let opposite = if rule.is_import() { Usage::ExternalTarget } else { Usage::ExternalSource };
        let buckets = self.buckets_of(rule, opposite);
        let names: BTreeSet<&String> =
            buckets.iter().filter_map(|bucket| self.by_bucket.get(bucket)).flatten().collect();
        names.into_iter().filter_map(|name| self.set.rules.get(name)).collect()
    }

    /// Adds the Migrations. Accounts are imported per old store, so of two with the same one, only the active one is kept.
    fn add_migrations(&mut self, candidates: &[&'a Draft], previous: Option<&Resources>) {
        let mut drafts = candidates.to_vec();
        drafts.retain(|draft| matches!(draft.value, Doc::Migration(_)));
        drafts.sort_by_key(|draft| previous.is_none_or(|set| !set.migrations.contains_key(draft.value.id().1)));
        for draft in drafts {
            let Doc::Migration(migration) = &draft.value else { continue };
            let mut of_site = self.set.migrations.values().filter(|other| other.site == migration.site);
            if let Some(other) = of_site.find(|other| other.from.endpoint == migration.from.endpoint) {
                let message = format!("Migration {} has the same endpoint; add the buckets there", other.name);
                self.report(draft, objection("spec.from.endpoint", ProblemCause::EndpointInUse, message));
            } else if self.set.sites.contains_key(&migration.site) {
                self.set.migrations.insert(migration.name.clone(), migration.clone());
            } else {
                self.report(draft, self.unknown_site(&migration.site));
            }
        }
    }

    /// Reports the conflicts of groups. Their other parts stay active.
    fn check_groups(&mut self, mut drafts: Vec<&'a Draft>) {
        drafts.retain(|draft| draft.value.group_site().is_some());
        drafts.sort_by_key(|draft| draft.value.id());
        let mut removed = Vec::new();
        for draft in &drafts {
            if let Doc::SiteGroup(group) = &draft.value {
                removed.extend_from_slice(&group.spec.removed_sites);
            }
        }

        let mut earlier = Vec::new();
        for draft in drafts {
            if let Some(site) = draft.value.group_site().filter(|site| !self.set.sites.contains_key(*site)) {
                let message = format!("Site {site} does not exist or is invalid");
                self.report(draft, objection("spec.siteRef", ProblemCause::SiteNotFound, message));
            }
            let objections = match &draft.value {
                Doc::SiteGroup(group) => {
                    let objections = group.objections(&self.set, &earlier);
                    earlier.push((**group).clone());
                    objections
                }
                Doc::FailoverGroup(group) => group.objections_except(&self.set, &removed),
                Doc::Class(class) => class.objections(&self.set),
                _ => continue,
            };
            objections.into_iter().for_each(|why| self.report(draft, why));
        }
    }

    /// Returns the rule with its uid and with those destinations that can be used. Reports the others.
    fn resolve(&mut self, rule: &Rule, draft: &'a Draft) -> Result<Rule, Objection> {
        let site = self.set.sites.get(&rule.site).ok_or_else(|| self.unknown_site(&rule.site))?;
        let mut resolved = rule.clone();
        if resolved.uid.is_empty() {
            resolved.uid = derive_uid(&site.site_id, "ReplicationRule", self.namespace, &rule.name);
        }
        let related = self.related(&resolved);
        import::check(&resolved, &self.set, &related)?;
        self.check_contradictions(&resolved)?;
        guarantees::check(&resolved, &self.set, &related)?;
        if resolved.is_import() {
            return Ok(resolved);
        }
        resolved.destinations.clear();
        let own_id = site.site_id.clone();
        for (place, destination) in rule.destinations.iter().enumerate() {
            match self.check_peer(&destination.peer, &own_id) {
                Ok(()) => resolved.destinations.push(destination.clone()),
                Err((cause, message)) => {
                    self.report(draft, objection(&format!("spec.destinations[{place}].peer"), cause, message));
                }
            }
        }
        self.check_overlaps(&resolved)?;
        if resolved.destinations.is_empty() {
            return Err(objection(
                "spec.destinations",
                ProblemCause::ResolvedNothing,
                "the rule has no valid destination".into(),
            ));
        }
        Ok(resolved)
    }

    /// Refuses a rule with mutually exclusive fields.
    fn check_contradictions(&self, rule: &Rule) -> Result<(), Objection> {
        let foreign = rule.destinations.iter().find(|d| self.set.foreign.contains_key(&d.peer));
        if let Some(d) = foreign.filter(|_| rule.active_active) {
            let message =
                format!("Peer {} is an external S3 target, which cannot replicate back; use mode OneWay", d.peer);
            return Err(objection("spec.mode", ProblemCause::ModeUnsupportedByPeer, message));
        }
        let is_external = self.set.sites.get(&rule.site).is_some_and(|site| site.external.is_some());
        let for_bundled = [
            ("spec.readFromPeers", rule.read_from_peers),
            ("spec.replicate.bucketDocuments", rule.replicate.bucket_documents),
            ("spec.source", rule.source().is_some()),
        ];
        if let Some((field, _)) = for_bundled.into_iter().find(|(_, is_set)| is_external && *is_set) {
            return Err(objection(
                field,
                ProblemCause::InvalidSpec,
                "not supported on an external store; remove the field".into(),
            ));
        }
        if !rule.filter.tags.is_empty() && rule.replicate.delete_markers {
            let message =
                "delete markers have no tags, so a rule with filter.tags must set replicate.deleteMarkers: Disabled";
            return Err(objection("spec.filter.tags", ProblemCause::InvalidSpec, message.into()));
        }
        if rule.replicate.version_deletes && !rule.replicate.delete_markers {
            let message = "versionDeletes requires replicate.deleteMarkers: Enabled";
            return Err(objection("spec.replicate.versionDeletes", ProblemCause::InvalidSpec, message.into()));
        }
        Ok(())
    }

    /// Checks that a link to this Peer is possible. The error is a cause and a message.
    fn check_peer(&self, peer: &str, own_id: &str) -> Result<(), (ProblemCause, String)> {
        if self.set.foreign.contains_key(peer) {
            return Ok(());
        }
        match self.set.peers.get(peer) {
            None => {
                let known = list_names(self.set.peer_names());
                Err((ProblemCause::PeerNotFound, format!("Peer {peer} does not exist or is invalid; {known}")))
            }
            Some(found) if found.site_id == own_id => Err((
                ProblemCause::TargetIsSource,
                format!("Peer {peer} has this site's own ID, {own_id}; choose another destination"),
            )),
            Some(_) => Ok(()),
        }
    }

    /// Checks that two rules which match the same object for the same peer have different priorities.
    fn check_overlaps(&self, rule: &Rule) -> Result<(), Objection> {
        let common = |other: &Rule| {
            rule.destinations.iter().find(|d| other.destinations.iter().any(|o| o.peer == d.peer)).cloned()
        };
        for other in self.related(rule).into_iter().filter(|o| o.name != rule.name && !o.is_import()) {
            let same = (&other.site, &other.bucket, other.priority) == (&rule.site, &rule.bucket, rule.priority);
            let Some(d) = common(other).filter(|_| same && rule.filter.meets(&other.filter)) else { continue };
            let message = format!(
                "overlaps rule {}, which has the same priority {} for Peer {} and takes precedence; give this rule a \
                 different priority",
                other.name, rule.priority, d.peer
            );
            return Err(objection("spec.priority", ProblemCause::OverlapsRule, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
