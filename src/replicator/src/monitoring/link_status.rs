//! Builds the status of a site's links as users see it: each link's own report, plus its rule's recovery point objective
//! and the reason why it is suspended.
use super::{consistency, scans};
use crate::outbound::links::Links;
use crate::outbound::resources::SiteResources;
use crate::sharing::members::Members;
use crate::state::observations::Observations;
use crate::state::suspensions::SuspensionStore;
use isthmus_backend::Store;
use isthmus_drill::is_canary;
use isthmus_report::LinkReport;
use isthmus_report::consistency::{Consistency, ReplicaState};
use isthmus_report::labels::LinkLabels;
use isthmus_rule::Resources;
use isthmus_rule::plan::LinkName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::worker::Worker;
use tokio::sync::watch;

/// How often a replicator checks whether it has new observations for the site's other replicators.
const SHARE_EVERY: Duration = Duration::from_secs(1);
/// The time between two checks for new observations grows with the number of links, at this rate per link, because a
/// check reads every link.
const SHARE_PER_LINK: Duration = Duration::from_millis(1);
const SHARE_MAX: Duration = Duration::from_secs(10);

/// The source of link reports for the site's status, admin commands and the checks before a drill.
#[derive(Clone)]
pub(crate) struct LinkStatus {
    /// The name of the Site resource.
    pub site: String,
    pub rules: watch::Receiver<Resources>,
    pub store: Arc<dyn Store>,
    pub links: Arc<Links>,
    pub suspensions: Arc<SuspensionStore>,
    pub observations: Arc<Observations>,
    pub members: Arc<Members>,
    pub clock: Arc<dyn Clock>,
}

impl LinkStatus {
    /// Returns the report of each link, ordered by rule and peer. The lag is unknown for a link that has not
    /// started, and for one whose last measurement is too old or was made before its rule changed.
    pub fn reports(&self) -> Vec<LinkReport> {
        scans::qualify(&*self.store, &self.links, self.measured())
    }

    /// Returns the state of the replica that each outgoing link writes, in the order of `links`.
    pub fn consistency(&self, links: &[LinkReport]) -> Vec<Consistency> {
        let (set, now) = (self.links.applied(), self.clock.now_millis());
        let of_link = |link: &LinkReport| {
            let LinkLabels { rule, bucket, peer } = link.labels();
            let mut replica = Consistency { rule, bucket, peer, ..Consistency::default() };
            replica.date(link);
            let Some(rule) = set.rules.get(&link.rule) else { return replica };
            replica.window = self.members.peer_window(rule, &link.peer);
            if self.store.external().is_some() {
                replica.state = ReplicaState::ExternalSource;
            } else if let Some((state, is_serial, blocker)) = self.observations.replica_at_owner(link, now) {
                replica = Consistency { state, is_serial, blocker, ..replica };
            } else if let Some(watch) = self.links.watch(&LinkName { rule: rule.uid.clone(), peer: link.peer.clone() })
            {
                consistency::judge(&mut replica, link, rule, &watch);
            }
            replica
        };
        let outgoing = Vec::from_iter(links.iter().filter(|link| !link.is_import && !is_canary(&link.bucket)));
        let mut replicas = Vec::from_iter(outgoing.iter().copied().map(of_link));
        consistency::doubt_relayed(&mut replicas, &outgoing, |it| {
            set.peers.contains_key(&it.peer) && set.rules.get(&it.rule).is_some_and(|rule| rule.forward_all)
        });
        replicas
    }

    /// Shares this process's observations while the site has other replicators, until the future is dropped.
    pub async fn share(&self, shared: &SiteResources) {
        let mut worker = None;
        loop {
            if shared.claims.has_other_holders() {
                let worker = worker.get_or_insert_with(|| Worker::start("health/sharing"));
                let links = Vec::from_iter(self.measured().into_iter().filter(LinkReport::is_pushed_here));
                let (replicas, now) = (self.consistency(&links), self.clock.now_millis());
                let save = self.observations.save(&*shared.journal, shared.claims.holder(), &links, replicas, now);
                worker.try_pass("Cannot save the state of the links for the other replicators.", save).await;
            }
            tokio::time::sleep(self.links.activity.spread(SHARE_PER_LINK).clamp(SHARE_EVERY, SHARE_MAX)).await;
        }
    }

    fn measured(&self) -> Vec<LinkReport> {
        let now = self.clock.now_millis();
        let started = self.links.reports().into_iter().map(|report| report.aged_to(now));
        let mut reports: BTreeMap<_, _> = started.map(|l| ((l.rule.clone(), l.peer.clone()), l)).collect();
        let suspensions = self.suspensions.current();
        let set = &self.rules.borrow();
        for (rule, destination) in set.links_of(&self.site) {
            let name = (rule.name.clone(), destination.peer.clone());
            let report = reports.remove(&name).unwrap_or_else(|| {
                let (rule, bucket, peer) = (rule.name.clone(), rule.bucket.clone(), destination.peer.clone());
                LinkReport::starting(LinkLabels { rule, bucket, peer })
            });
            let suspended = suspensions.why(set, rule, destination);
            let rpo_seconds = rule.rpo_millis.map(|ms| ms as f64 / 1000.0);
            let runs_at_owner = self.observations.runs_at_owner(&report, now);
            reports.insert(
                name,
                LinkReport { suspended, rpo_seconds, runs_at_owner, ..report.for_generation(rule.generation) },
            );
        }
        reports.into_values().collect()
    }
}
