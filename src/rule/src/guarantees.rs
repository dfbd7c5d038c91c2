//! Validates the options of a rule that make writes wait for other sites: `conditionalWrites` and `synchronous`.
use super::cause::ProblemCause;
use super::{Objection, Resources, Rule, objection};

const CONDITIONAL: &str = "spec.conditionalWrites";

impl Rule {
    /// Whether writes to the rule's bucket can wait for its peers.
    pub fn has_guarantees(&self) -> bool {
        self.deciding_site.is_some() || self.synchronous.is_some()
    }

    /// Whether the destinations get every write under the rule's prefix, which a deciding site needs.
    pub fn sends_every_write(&self) -> bool {
        missing_write(self).is_none()
    }

    /// Whether each destination has every write that a client was told had succeeded.
    pub fn holds_every_acknowledged_write(&self) -> bool {
        self.synchronous.is_some_and(|it| !it.continues && (it.needs_all || self.destinations.len() == 1))
    }
}

/// Returns the field, the cause and the message if the options cannot work with the rest of `rule` or with the `related`
/// rules of `set`.
pub(super) fn check(rule: &Rule, set: &Resources, related: &[&Rule]) -> Result<(), Objection> {
    let field = if rule.deciding_site.is_some() { CONDITIONAL } else { "spec.synchronous" };
    let Some(site) = set.sites.get(&rule.site) else { return Ok(()) };
    if rule.has_guarantees() && (site.external.is_some() || rule.is_import()) {
        let message = if site.external.is_some() {
            "this site runs on an external store, and only writes to the bundled store can wait for peers"
        } else {
            "only writes to the bundled store can wait for peers, and only under a rule with destinations"
        };
        return Err(objection(field, ProblemCause::InvalidSpec, format!("{message}; remove the field")));
    }
    if let Some(named) = &rule.deciding_site {
        if let Some(needed) = missing_setting(rule) {
            let message = format!("the deciding site must see every write, so conditionalWrites requires {needed}");
            return Err(objection(CONDITIONAL, ProblemCause::InvalidSpec, message));
        }
        // A missing Peer is reported by itself, and the rule stays active for its other destinations.
        let has_all_peers = rule.destinations.iter().all(|it| set.peers.contains_key(&it.peer));
        let peers: Vec<&str> = set.peers.values().map(|peer| peer.site_id.as_str()).collect();
        if has_all_peers && *named != site.site_id && !peers.contains(&named.as_str()) {
            let (own, peers) = (&site.site_id, peers.join(", "));
            let message = format!("{named} is not the siteID of this site ({own}) or of a Peer ({peers})");
            return Err(objection("spec.conditionalWrites.decidingSite", ProblemCause::DecidingSiteNotFound, message));
        }
    }
    let contradicts = |other: &&&Rule| other.name != rule.name && have_conflicting_deciding_sites(rule, other);
    let Some(other) = related.iter().find(contradicts) else { return Ok(()) };
    let message = format!(
        "overlaps rule {}; where a deciding site applies, each peer needs exactly one rule, and all rules with \
         conditionalWrites need the same prefix and decidingSite",
        other.name
    );
    Err(objection(
        if rule.deciding_site.is_some() { CONDITIONAL } else { "spec.filter" },
        ProblemCause::OverlapsRule,
        message,
    ))
}

/// Returns a setting that a deciding site needs and the rule lacks.
fn missing_setting(rule: &Rule) -> Option<&'static str> {
    if rule.active_active { missing_write(rule) } else { Some("mode: ActiveActive") }
}

/// Returns a setting without which a rule leaves out some writes.
fn missing_write(rule: &Rule) -> Option<&'static str> {
    let needs = [
        (rule.filter.tags.is_empty(), "a filter without tags"),
        (rule.replicate.delete_markers, "replicate.deleteMarkers: Enabled"),
        (rule.replicate.existing_objects, "replicate.existingObjects: Enabled"),
        (rule.replicate.tags, "replicate.tags: Enabled"),
        (rule.replicate.object_lock, "replicate.objectLock: Enabled"),
    ];
    needs.into_iter().find(|(is_met, _)| !is_met).map(|(_, needed)| needed)
}

/// Whether two rules would give a key two deciding sites, or send part of a deciding site's keys over another link.
fn have_conflicting_deciding_sites(a: &Rule, b: &Rule) -> bool {
    let (of_a, of_b) = (&a.filter.prefix, &b.filter.prefix);
    if (&a.site, &a.bucket) != (&b.site, &b.bucket) || !(of_a.starts_with(of_b) || of_b.starts_with(of_a)) {
        return false;
    }
    let share_peer = a.destinations.iter().any(|it| b.destinations.iter().any(|other| other.peer == it.peer));
    match (&a.deciding_site, &b.deciding_site) {
        (None, None) => false,
        (Some(_), Some(_)) => share_peer || of_a != of_b || a.deciding_site != b.deciding_site,
        // A rule with a lower priority leaves the keys to the other one.
        (Some(_), None) => share_peer && b.priority > a.priority,
        (None, Some(_)) => share_peer && a.priority > b.priority,
    }
}
