//! The state of a rule's `conditionalWrites` and `synchronous` options, derived from what the store reports.
use crate::failover::{GroupReport, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_protocol::coordination::{RoleStatus, SynchronousStatus};

/// Reason code for an option that works.
pub const AVAILABLE: &str = "Available";
/// Reason code for a synchronous rule that has acknowledged writes which its peers do not have.
pub const ASYNCHRONOUS: &str = "ContinuingAsynchronously";

/// The state of the options of one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GuaranteeReport {
    pub rule: String,
    pub bucket: String,
    pub prefix: String,
    /// The deciding site that the rule names; absent if the sites choose it automatically.
    pub configured_site: Option<String>,
    /// The site that has the role, which a handover or takeover can make another one; absent until the sites have agreed.
    pub deciding_site: Option<String>,
    /// Whether conditional writes can be decided; absent until a rule names a deciding site or a client has sent one.
    pub conditional_writes: Option<OptionState>,
    /// Whether writes are replicated before they are acknowledged; absent without `synchronous`.
    pub synchronous: Option<OptionState>,
    /// Whether acknowledged writes are missing at the peers; absent without `synchronous`, or if that is not known.
    pub is_degraded: Option<bool>,
}

/// Whether an option works, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OptionState {
    /// Absent if that is not known.
    pub works: Option<bool>,
    /// The reason code, in CamelCase.
    pub reason: String,
    /// A message that describes the state and, for a problem, what to do.
    pub message: String,
}

impl GuaranteeReport {
    /// Reports conditional writes as failing while the site's role for the bucket is not confirmed, because it refuses all writes.
    pub fn apply_roles(&mut self, groups: &[GroupReport]) {
        let unconfirmed = groups.iter().find(|it| it.role == Role::Unconfirmed && it.has_bucket(&self.bucket));
        if let Some(GroupReport { group, .. }) = unconfirmed
            && let Some(state) = &mut self.conditional_writes
            && state.works == Some(true)
        {
            let message = format!(
                "conditional writes get 503: this site's role in failover group {group} is not confirmed; see \
                 `isthmus failover status`"
            );
            *state = OptionState::new(false, "WaitingForSites", message);
        }
    }

    /// The rule's options with their states. Each is named by its Kubernetes condition type.
    pub fn options(&self) -> impl Iterator<Item = (&'static str, &OptionState)> {
        let all = [("ConditionalWrites", &self.conditional_writes), ("Synchronous", &self.synchronous)];
        all.into_iter().filter_map(|(name, state)| Some((name, state.as_ref()?)))
    }
}

fn join_site_names(sites: &BTreeSet<String>) -> String {
    sites.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// Returns the command with which a site decides conditional writes without the site `lost`.
fn takeover_from(lost: &str) -> String {
    format!("isthmus failover take-over {lost} --force")
}

/// Says what happens to the writes of a synchronous rule that has too few peers.
pub fn without_peers(continues: bool) -> &'static str {
    if continues { "writes continue asynchronously" } else { "writes get 503" }
}

impl OptionState {
    fn new(works: bool, reason: &str, message: String) -> Self {
        OptionState { works: Some(works), reason: reason.into(), message }
    }

    /// The state of an option that the store has not reported on.
    pub fn unknown(why: &str) -> Self {
        OptionState { works: None, reason: "StoreUnavailable".into(), message: why.into() }
    }

    /// The state of conditional writes while the link to the deciding site is suspended.
    pub fn suspended() -> Self {
        Self::new(false, "Suspended", "conditional writes get 503: the link to the deciding site is suspended".into())
    }

    /// The state of conditional writes in a process that the peers refuse as a second instance of its site.
    pub fn duplicate() -> Self {
        let message =
            "conditional writes cannot be decided by a second instance of the site; send them to the original";
        Self::new(false, "DuplicateSite", message.into())
    }

    /// The state of conditional writes while the deciding site `site` cannot be reached.
    pub fn unreachable(site: &str) -> Self {
        let remedy = takeover_from(site);
        let message = format!("conditional writes get 503: site {site} does not answer; if it is lost, run: {remedy}");
        Self::new(false, "DecidingSiteUnreachable", message)
    }

    /// The state of conditional writes in a shared bucket about which `peer` has not answered. A peer that is connected cannot
    /// be given up.
    pub fn unanswered(peer: &str, is_connected: bool) -> Self {
        let remedy = if is_connected {
            format!("resume or repair site replication with {peer}, or stop sharing the bucket with it")
        } else {
            format!("if it is lost, run: {}", takeover_from(peer))
        };
        let message = format!("conditional writes get 503: site {peer} has not answered about the bucket; {remedy}");
        Self::new(false, "WaitingForSites", message)
    }

    /// Describes the deciding site of a prefix.
    pub fn of_role(role: &RoleStatus) -> Self {
        let failing = |reason, why: String| Self::new(false, reason, format!("conditional writes get 503: {why}"));
        let site = role.term.as_ref().map(|term| &term.site);
        let disagreement = role.disagreeing.iter().next().map(|(other, named)| {
            format!("site {other} names {named} as decidingSite, and this site names {}", role.named)
        });
        if !role.without_option.is_empty() {
            let sites = join_site_names(&role.without_option);
            let why =
                format!("{sites} needs a rule with conditionalWrites and the same prefix, and a grant for this site");
            return failing("PeerLacksOption", why);
        }
        let mut silent_awaited = role.waits_for.intersection(&role.silent).filter(|it| Some(*it) != site);
        match (site, disagreement) {
            (Some(site), _) if role.is_available && role.is_unserved => failing(
                "DecidingSiteCannotSend",
                format!("the link from site {site} to this site is down or suspended; see `isthmus status` there"),
            ),
            (Some(site), Some(disagreement)) if role.is_available => {
                Self::new(true, "SitesDisagree", format!("site {site} decides until all sites agree; {disagreement}"))
            }
            (Some(_), None) if role.is_available && !role.independent.is_empty() => {
                let message = format!(
                    "conditional writes work, but do not exclude those at {}; a lost site takes part once it returns, and \
                     every site needs a bundled store of a release after 0.4.0, a link to the deciding site, and a two-way rule \
                     with the same prefix and conditionalWrites that sends all writes",
                    join_site_names(&role.independent)
                );
                Self::new(true, "NotExclusive", message)
            }
            (Some(site), None) if role.is_available && !role.named.is_empty() && *site != role.named => {
                let message =
                    format!("site {site} decides, but the rule names {}; set decidingSite: {site}", role.named);
                Self::new(true, "DecidedElsewhere", message)
            }
            (Some(site), None) if role.is_available => Self::new(true, AVAILABLE, format!("site {site} decides")),
            (Some(site), _) if role.silent.contains(site) => Self::unreachable(site),
            (Some(site), _) if role.waits_for.is_empty() => {
                failing("WaitingForSites", format!("site {site} has not started deciding yet"))
            }
            (Some(site), _) => {
                let awaited = join_site_names(&role.waits_for);
                let mut why =
                    format!("site {site} starts deciding once it has heard from {awaited} and has their writes");
                if let Some(lost) = silent_awaited.next() {
                    why += &format!("; if {lost} is lost, run at {site}: {}", takeover_from(lost));
                }
                failing("WaitingForSites", why)
            }
            (None, Some(disagreement)) => failing("SitesDisagree", format!("{disagreement}; name the same site")),
            (None, None) if role.silent.is_empty() => {
                failing("WaitingForSites", format!("site {} has not heard from all sites yet", role.named))
            }
            (None, None) => failing(
                "WaitingForSites",
                format!("all sites must agree first, and {} does not answer", join_site_names(&role.silent)),
            ),
        }
    }

    /// Describes a synchronous rule. `continues` is its behaviour after a timeout.
    pub fn of_synchronous(status: &SynchronousStatus, continues: bool) -> Self {
        let effect = without_peers(continues);
        if status.is_degraded {
            let message = "writes were acknowledged before enough peers had them, and are lost if this site fails now";
            Self::new(false, ASYNCHRONOUS, message.into())
        } else if status.has_enough_links && status.has_timed_out {
            let message = "a write got 503 within the last minute, because the peers did not confirm it in time; check the \
                           lag, and that the timeout covers the largest object";
            Self::new(false, "WritesTimedOut", message.into())
        } else if status.has_enough_links && status.has_unconfirmed_past {
            let message = "the peers have not confirmed the writes from before the store's restart yet; see `isthmus rule backlog`";
            OptionState { works: None, reason: "EarlierWritesUnconfirmed".into(), message: message.into() }
        } else if status.has_enough_links {
            Self::new(true, AVAILABLE, "writes are acknowledged once enough peers have them".into())
        } else {
            Self::new(false, "TooFewPeers", format!("{effect}, because too few of the rule's links can send"))
        }
    }

    /// The state of an option whose rule is invalid or lacks a Peer. `effect` says what clients see.
    pub fn not_in_effect(effect: &str) -> OptionState {
        let message =
            format!("{effect}, because the rule is invalid or lacks a Peer; correct it, or remove the option");
        OptionState::new(false, "RuleNotInEffect", message)
    }
}

word_enum! {
    /// How an operator moves the role of the deciding site.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "kebab-case")]
    pub enum RoleMove {
        /// From this site to the peer. All sites must be reachable.
        HandOver = "hand-over",
        /// From the peer to this site. All sites must be reachable.
        TakeOver = "take-over",
        /// To this site, without the sites that are unreachable.
        Force = "force",
    }
    /// The name in requests.
    pub fn name;
}

/// The result of a command that moves the role of one rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MovedRole {
    pub rule: String,
    /// The site that had the role, if one had.
    pub from: Option<String>,
    pub to: String,
    /// The unreachable sites that a forced takeover does not wait for.
    pub excused: Vec<String>,
    /// Why the role stays where it is.
    pub refusal: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditional_writes_are_not_available_while_the_role_for_their_bucket_is_unconfirmed() {
        let works = |role, include: &str| {
            let conditional_writes = Some(OptionState::new(true, AVAILABLE, String::new()));
            let mut report =
                GuaranteeReport { bucket: "logs".into(), conditional_writes, ..GuaranteeReport::default() };
            report.apply_roles(&[GroupReport { role, include: vec![include.into()], ..GroupReport::default() }]);
            report.conditional_writes.unwrap().works
        };
        assert_eq!(works(Role::Unconfirmed, "*"), Some(false));
        assert_eq!([works(Role::Unconfirmed, "orders"), works(Role::Active, "*")], [Some(true); 2]);
    }

    #[test]
    fn a_synchronous_rule_with_enough_links_is_available_only_if_nothing_is_in_doubt() {
        let check = |status: SynchronousStatus, works, reason: &str| {
            let state = OptionState::of_synchronous(&status, true);
            assert_eq!((state.works, state.reason.as_str()), (works, reason));
        };
        let up = || SynchronousStatus { has_enough_links: true, ..SynchronousStatus::default() };
        let restarted = || SynchronousStatus { has_unconfirmed_past: true, ..up() };
        check(up(), Some(true), AVAILABLE);
        check(SynchronousStatus { has_timed_out: true, ..up() }, Some(false), "WritesTimedOut");
        check(restarted(), None, "EarlierWritesUnconfirmed");
        check(SynchronousStatus { is_degraded: true, ..restarted() }, Some(false), ASYNCHRONOUS);
        check(SynchronousStatus { has_enough_links: false, ..restarted() }, Some(false), "TooFewPeers");
    }
}
