//! Connects the local store with other sites for conditional writes and synchronous replication. The store makes
//! all decisions (`storage_object::coordination`), and this module only carries messages.
//!
//! `heartbeat` tells the store how far the links are, `gossip` exchanges the sites' views on the deciding site, `forward`
//! carries conditional writes there, and `command` moves the role. They run only for the rules that have an option, and for
//! the prefixes in `claims`. `absent` knows which peers need not be waited for, and `new_buckets` which ones must answer about a
//! shared bucket first.
mod absent;
mod claims;
mod command;
mod forward;
mod gossip;
mod heartbeat;
mod new_buckets;

use crate::monitoring::elsewhere::Elsewhere;
use crate::monitoring::link_status::LinkStatus;
use crate::outbound::connections::Connections;
use crate::outbound::links::Links;
use crate::outbound::refill::Refill;
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::push::link_name;
use crate::sharing::members::Members;
use isthmus_backend::Store;
use isthmus_journal::Journal;
use isthmus_peer::client::Connection;
use isthmus_report::guarantee::{GuaranteeReport, OptionState, without_peers};
use isthmus_rule::plan::{LinkName, LinkView};
use isthmus_rule::requested::Requested;
use isthmus_rule::{Resources, Rule};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_object::coordination::{RoleStatus, Status};
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the store's last status is shown. It is renewed several times per second.
const STATUS_VALID: Duration = Duration::from_secs(5);

/// A link whose rule has one of the options, or whose keys have an automatic role.
struct OptionLink {
    name: LinkName,
    view: LinkView,
    /// The ID under which the store knows the link's destination.
    destination: String,
    /// Whether the link sends keys that have an automatic role.
    is_claimed: bool,
    /// Whether it sends every write of that role, so that its peer can take part.
    carries_claim: bool,
}

impl OptionLink {
    fn has_deciding_site(&self) -> bool {
        self.has_named_site() || self.carries_claim
    }

    fn has_named_site(&self) -> bool {
        self.view.rule.deciding_site.is_some()
    }
}

/// The store's answer to the last heartbeat.
#[derive(Default)]
enum Known {
    #[default]
    Nothing,
    Status(Instant, Status),
}

/// Carries the messages of one site's store.
pub(crate) struct Coordination {
    /// The name of the Site resource.
    site: String,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    links: Arc<Links>,
    members: Arc<Members>,
    refill: Arc<Refill>,
    elsewhere: Arc<Elsewhere>,
    connections: Arc<Connections>,
    journal: Arc<dyn Journal>,
    /// The IDs of the sites that an operator has declared lost, and that have not connected since.
    given_up: watch::Sender<BTreeSet<String>>,
    option_links: watch::Sender<Arc<[OptionLink]>>,
    claims: Mutex<claims::Claims>,
    /// Whether some rule could have an automatic role.
    may_have_claims: watch::Sender<bool>,
    /// The options that rules ask for, but that are not in effect.
    unmet: Mutex<Vec<Requested>>,
    /// The buckets that refuse conditional writes until a member has answered, each with the name of that Peer.
    waiting_buckets: Mutex<BTreeSet<(String, String)>>,
    known: Mutex<Known>,
    /// When the last exchange of views that each link's peer answered began. The peer has heard from this site since then.
    answered: Mutex<BTreeMap<LinkName, Instant>>,
}

impl Coordination {
    pub fn new(
        status: &LinkStatus,
        refill: Arc<Refill>,
        elsewhere: Arc<Elsewhere>,
        connections: Arc<Connections>,
        journal: Arc<dyn Journal>,
    ) -> Self {
        let LinkStatus { site, store, clock, links, members, .. } = status.clone();
        let (given_up, option_links, claims, may_have_claims, unmet, known, answered) = Default::default();
        Coordination {
            site,
            store,
            clock,
            links,
            members,
            refill,
            elsewhere,
            connections,
            journal,
            given_up,
            option_links,
            claims,
            may_have_claims,
            unmet,
            waiting_buckets: Mutex::default(),
            known,
            answered,
        }
    }

    /// Takes the links with options from a new rule set, and the options that it does not provide.
    pub fn apply(&self, set: &Resources, unmet: Vec<Requested>) {
        // An external store cannot refuse writes, so its rules are only reported as rejected.
        *self.unmet.lock() = if self.store.external().is_some() { Vec::new() } else { unmet };
        let may_receive = |rule: &Rule| {
            let mut peers = rule.destinations.iter().filter_map(|to| set.peers.get(&to.peer));
            rule.active_active || peers.any(|peer| !peer.inbound.is_empty())
        };
        let may_be_two_way = set.rules.values().any(may_receive);
        self.may_have_claims.send_replace(may_be_two_way && self.store.external().is_none());
        let claimed = self.claims.lock();
        self.option_links.send_replace(claims::option_links(set, &self.site, &claimed));
    }

    /// Runs until the future is dropped.
    pub async fn run(&self) {
        let carry_messages = async {
            self.links_where(|_| true).await;
            tokio::join!(self.send_heartbeats(), self.gossip(), self.forward_writes());
        };
        tokio::join!(self.follow_claims(), self.follow_returns(), self.follow_members(), carry_messages);
    }

    /// Returns the links with options, as soon as one of them is `wanted`.
    async fn links_where(&self, wanted: impl Fn(&OptionLink) -> bool) -> Arc<[OptionLink]> {
        let mut links = self.option_links.subscribe();
        let links = links.wait_for(|links| links.iter().any(&wanted)).await;
        links.expect("this value owns the sender").clone()
    }

    /// Returns the connection of a link to a site, unless it is down or cut by a drill.
    fn connection(&self, link: &OptionLink) -> Option<Arc<Connection>> {
        match self.links.destination(&link.name)?.0? {
            FarEnd::Site(connection) => Some(connection),
            FarEnd::S3(_) | FarEnd::Import(_) => None,
        }
    }

    /// Returns the name by which the peer knows a link, if this process owns the link.
    fn owned_name(&self, link: &OptionLink) -> Option<String> {
        let route = self.links.watch(&link.name)?.route.borrow().clone()?;
        Some(link_name(&route.id))
    }

    /// Returns the roles in the store's last status, or none if that is outdated.
    fn roles(&self) -> Vec<RoleStatus> {
        match &*self.known.lock() {
            Known::Status(at, status) if at.elapsed() < STATUS_VALID => status.roles.clone(),
            _ => Vec::new(),
        }
    }

    /// Reports on each rule that has an option or an automatic role.
    pub fn reports(&self) -> Vec<GuaranteeReport> {
        let links = self.option_links.borrow().clone();
        let mut by_rule: BTreeMap<&str, Vec<&OptionLink>> = BTreeMap::new();
        for link in links.iter() {
            by_rule.entry(&link.view.rule.name).or_default().push(link);
        }
        let mut reports: BTreeMap<String, GuaranteeReport> =
            by_rule.into_iter().map(|(name, links)| (name.into(), self.report(&links[0].view.rule, &links))).collect();
        for unmet in self.unmet.lock().iter() {
            let report = reports.entry(unmet.rule.clone()).or_insert_with(|| GuaranteeReport {
                rule: unmet.rule.clone(),
                bucket: unmet.bucket.clone(),
                prefix: unmet.filter.prefix.clone(),
                ..GuaranteeReport::default()
            });
            if unmet.is_conditional {
                report.conditional_writes = Some(OptionState::not_in_effect("conditional writes get 503"));
            }
            if let Some(settings) = unmet.synchronous {
                report.synchronous = Some(OptionState::not_in_effect(without_peers(settings.continues)));
            }
        }
        let with_options = reports.into_values().filter(|report| report.options().next().is_some());
        with_options.chain(self.waiting_reports()).collect()
    }

    /// Describes a role. The store learns of a lost connection only from seconds of silence, but writes fail at once.
    fn role_state(&self, role: &RoleStatus, links: &[&OptionLink]) -> OptionState {
        let to_decider =
            role.term.as_ref().and_then(|term| links.iter().find(|it| it.view.peer.site_id() == term.site));
        match to_decider {
            _ if self.connections.instance.is_duplicate() => OptionState::duplicate(),
            Some(link) if link.view.settings().suspend => OptionState::suspended(),
            Some(link) if self.connection(link).is_none() => OptionState::unreachable(&link.view.peer.site_id()),
            _ => OptionState::of_role(role),
        }
    }

    fn report(&self, rule: &Rule, links: &[&OptionLink]) -> GuaranteeReport {
        let known = self.known.lock();
        let (status, otherwise) = match &*known {
            Known::Status(at, status) if at.elapsed() < STATUS_VALID => {
                (Some(status), OptionState::unknown("the local store has not applied the option yet"))
            }
            _ => (None, OptionState::unknown("the local store does not answer")),
        };
        let (bucket, prefix) = (&rule.bucket, &rule.filter.prefix);
        let role = status.and_then(|it| it.roles.iter().find(|it| (&it.bucket, &it.prefix) == (bucket, prefix)));
        let is_automatic = links.iter().any(|link| link.is_claimed);
        let named = rule.deciding_site.as_deref().or(is_automatic.then_some(""));
        let role = role.filter(|role| Some(role.named.as_str()) == named);
        let synchronous = status.and_then(|it| it.synchronous.iter().find(|it| it.rule == rule.name));
        let synchronous = synchronous.filter(|_| rule.synchronous.is_some());
        GuaranteeReport {
            rule: rule.name.clone(),
            bucket: bucket.clone(),
            prefix: prefix.clone(),
            configured_site: rule.deciding_site.clone(),
            deciding_site: role.and_then(|role| Some(role.term.as_ref()?.site.clone())),
            conditional_writes: match role {
                Some(role) => Some(self.role_state(role, links)),
                None => rule.deciding_site.as_ref().map(|_| otherwise.clone()),
            },
            is_degraded: synchronous.filter(|it| it.is_degraded || !it.has_unconfirmed_past).map(|it| it.is_degraded),
            synchronous: rule.synchronous.map(|settings| match synchronous {
                Some(status) => OptionState::of_synchronous(status, settings.continues),
                None => otherwise.clone(),
            }),
        }
    }
}
