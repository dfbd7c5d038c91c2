//! Assembles the view of all sites from this site's reports and those of its peers, and answers the peers in turn.
//!
//! A peer gets reason codes but no messages, and hears only of the buckets that it shares and the sites that it names.
use crate::Replicator;
use crate::error::AdminError;
use crate::sharing::members::Sharing;
use futures::future::{OptionFuture, join_all};
use isthmus_drill::is_canary;
use isthmus_peer::channel::{CallError, Caller};
use isthmus_report::endpoints::EndpointsReport;
use isthmus_report::link::complete_all;
use isthmus_report::site_replication::{MemberState, SiteReplicationReport};
use isthmus_report::sites::{Flow, FlowState, Health, SiteView, SitesReport};
use isthmus_report::{LinkReport, PeerReport, SiteReport};
use isthmus_rule::Resources;
use isthmus_rule::site_replication::Selection;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const TOPIC: &str = "overview";
/// How long a page waits for a peer, and how long a command does.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const FRESH_PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the local store or journal.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a command waits for the comparison of the current objects.
const CONTENTS_TIMEOUT: Duration = Duration::from_secs(15);
/// The most reasons that are accepted from a peer.
const REASONS_MAX: usize = 64;

#[derive(Deserialize)]
pub struct SitesQuery {
    /// Leaves out the peers and the flows.
    #[serde(default)]
    local: bool,
    /// Measures the links and searches the buckets first.
    #[serde(default)]
    fresh: bool,
    /// Counts what each bucket holds.
    #[serde(default)]
    space: bool,
    /// Asks only this peer, and reports what this peer does not get.
    peer: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Question {
    /// The IDs of the caller's peers.
    sites: BTreeSet<String>,
    is_fresh: bool,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    site: SiteView,
    flows: Vec<Flow>,
}

/// Answers the peers from now on, and returns the work that keeps this site's report current and runs its erasures.
pub fn serve(replicator: Arc<Replicator>) -> impl Future<Output = ()> + Send {
    let site = replicator.clone();
    replicator.channel.serve(TOPIC, move |caller: Caller, question: Question| answer(site.clone(), caller, question));
    super::deletes::serve(&replicator);
    let erasures = super::recoverable::erase::serve(&replicator);
    Box::pin(async move { tokio::join!(replicator.protection.run(), erasures).0 })
}

pub async fn view(replicator: &Replicator, query: SitesQuery) -> SitesReport {
    let only = query.peer.as_deref();
    let protection = async {
        if !query.fresh {
            return replicator.protection.report(only, 0);
        }
        if !query.local {
            replicator.health.refresh_store(&**replicator.local_store()).await;
        }
        replicator.protection.fresh_report(only).await
    };
    let set = replicator.links.applied();
    let question = Question { sites: set.peers.values().map(|it| it.site_id.clone()).collect(), is_fresh: query.fresh };
    let mut asked = Vec::new();
    for peer in set.peers.keys().filter(|peer| !query.local && only.is_none_or(|only| only == peer.as_str())) {
        asked.push(ask(replicator, &set, peer, &question));
    }
    let compared = only.filter(|peer| query.fresh && set.peers.contains_key(*peer));
    let contents = OptionFuture::from(compared.map(|peer| replicator.pulls.compare(peer, CONTENTS_TIMEOUT)));
    let (protection, recoverable, received, answers, contents) = tokio::join!(
        Box::pin(protection),
        Box::pin(super::recoverable::report(replicator, query.space)),
        timeout(LOCAL_TIMEOUT, replicator.received.report()),
        join_all(asked),
        contents
    );
    let report =
        if query.local { replicator.report() } else { status(replicator, query.fresh && only.is_none()).await };
    let groups = replicator.failover.shown_reports();
    let sites = vec![SiteView::of(&report, &groups)];
    let mut view =
        SitesReport { sites, flows: Vec::new(), protection, recoverable, received: received.ok(), groups, contents };
    let members = replicator.members.report();
    view.protection.mark_conflicts(&members, only);
    let receivers = Vec::from_iter(members.members.iter().filter(|it| only.is_none_or(|only| only == it.peer)));
    for found in view.protection.unprotected.iter_mut().filter(|found| !found.is_in_conflict) {
        found.is_excluded =
            receivers.iter().any(|it| replicator.members.sharing(&it.peer, &found.bucket) == Sharing::Excluded);
    }
    if !query.local {
        view.flows = flows(&report, &set, &members);
        for answer in answers {
            view.sites.push(answer.site);
            view.flows.extend(answer.flows);
        }
        view.sites.extend(report.peers.iter().filter(|it| set.foreign.contains_key(&it.peer)).map(external));
        for site in view.sites.iter_mut().filter(|site| site.health == Health::Unknown) {
            site.is_unreachable = report.peers.iter().any(|it| site.peer.as_ref() == Some(&it.peer) && !it.is_up);
        }
    }
    view
}

pub async fn endpoints(replicator: &Replicator, query: SitesQuery) -> Result<EndpointsReport, AdminError> {
    replicator.endpoints.report(replicator.site_id.clone(), query.local).await
}

/// Returns the site's status, including the links that other replicators own.
async fn status(replicator: &Replicator, is_fresh: bool) -> SiteReport {
    if is_fresh {
        return Box::pin(replicator.measured_report()).await;
    }
    let others = timeout(LOCAL_TIMEOUT, Box::pin(replicator.others())).await.unwrap_or_default();
    let mut report = replicator.report();
    complete_all(&mut report.links, &others);
    report
}

/// Asks a peer about itself. If it does not answer, it and whatever it may send here are unknown.
async fn ask(replicator: &Replicator, set: &Resources, peer: &str, question: &Question) -> Answer {
    let (doc, own) = (&set.peers[peer], &replicator.site_id);
    let limit = if question.is_fresh { FRESH_PEER_TIMEOUT } else { PEER_TIMEOUT };
    let answer: Result<Answer, CallError> = replicator.channel.call(peer, TOPIC, question, limit).await;
    let mut answer = answer.unwrap_or_else(|error| {
        let why = match error {
            CallError::Unreachable(_) => "the site does not answer".into(),
            CallError::Unsupported => "the site does not support this request".into(),
            CallError::Refused(why) | CallError::Unavailable(why) => why,
        };
        let buckets = doc.inbound.iter().filter(|it| !it.is_pattern()).map(|it| it.bucket.clone()).collect();
        let agreed = replicator.members.report().member(peer).map(|member| member.here).unwrap_or_default();
        let (has_settings, has_accounts) = (agreed.receives && agreed.settings, agreed.receives && agreed.accounts);
        let flow =
            Flow { from: doc.site_id.clone(), to: own.clone(), buckets, has_settings, has_accounts, ..Flow::default() };
        let flows = Vec::from_iter((agreed.receives || !doc.inbound.is_empty()).then_some(flow));
        Answer { site: SiteView { reasons: vec![why], ..SiteView::default() }, flows }
    });
    // A peer speaks only for itself.
    (answer.site.site, answer.site.peer) = (doc.site_id.clone(), Some(peer.into()));
    answer.site.reasons.truncate(REASONS_MAX);
    answer.flows.retain(|flow| flow.from == doc.site_id && (flow.to == *own || question.sites.contains(&flow.to)));
    answer.flows.truncate(question.sites.len());
    answer
}

async fn answer(replicator: Arc<Replicator>, caller: Caller, question: Question) -> Result<Answer, CallError> {
    let (set, mut members) = (replicator.links.applied(), replicator.members.report());
    let is_member = members.member(&caller.peer).is_some_and(|member| !member.resources.is_empty());
    let is_sent_to =
        members.member(&caller.peer).is_some() || set.links_of(&replicator.site).any(|(_, to)| to.peer == caller.peer);
    let Some(doc) = set.peers.get(&caller.peer).filter(|doc| is_member || is_sent_to || !doc.inbound.is_empty()) else {
        return Err(CallError::Refused(format!("the site shares no bucket with {}", caller.site)));
    };
    let mut report = status(&replicator, question.is_fresh).await;
    let index = replicator.grants.index_of(&set);
    let sent = report.links.iter().filter(|link| link.peer == caller.peer);
    let sent = BTreeSet::from_iter(sent.map(|link| link.bucket.clone()));
    let is_shared = |bucket: &str| sent.contains(bucket) || index.grant(doc, bucket).is_some();
    let is_named =
        |peer: &str| peer == caller.peer || set.peers.get(peer).is_some_and(|it| question.sites.contains(&it.site_id));
    members.members.retain(|member| is_member && is_named(&member.peer));
    report.links.retain(|link| is_named(&link.peer) && is_shared(&link.bucket));
    report
        .peers
        .retain(|it| members.member(&it.peer).is_some() || report.links.iter().any(|link| link.peer == it.peer));
    report.blocked_incoming.retain(|it| is_shared(&it.bucket));
    report.scans.retain(|it| is_shared(&it.bucket));
    let is_shared_rule = |name: &str| set.rules.get(name).is_some_and(|rule| is_shared(&rule.bucket));
    report.guarantees.retain(|it| is_shared_rule(&it.rule));
    if !is_member {
        let is_visible = |resource: &str| resource.strip_prefix("ReplicationRule/").is_some_and(is_shared_rule);
        report.problems.rejected.retain(|it| is_visible(&it.document));
        report.problems.conditions.retain(|it| is_visible(&it.resource));
        report.migrations.clear();
    }
    for link in report.links.iter_mut().filter(|link| link.peer == caller.peer) {
        let destination =
            set.rules.get(&link.rule).and_then(|it| it.destinations.iter().find(|to| to.peer == link.peer));
        if let Some(destination) = destination {
            link.bucket = destination.bucket.clone();
        }
    }
    let mut groups = replicator.failover.reports();
    groups.retain(|group| {
        let selection = Selection { include: group.include.clone(), exclude: group.exclude.clone() };
        let mut shared = sent.iter().chain(doc.inbound.iter().map(|grant| &grant.bucket));
        group.peers.contains(&caller.site) || shared.any(|bucket| selection.contains(bucket.trim_end_matches('*')))
    });
    Ok(Answer { site: SiteView::of(&report, &groups), flows: flows(&report, &set, &members) })
}

/// Returns what a site sends to each of its peers, and what it imports.
fn flows(report: &SiteReport, set: &Resources, members: &SiteReplicationReport) -> Vec<Flow> {
    let mut flows = Vec::new();
    for peer in set.peer_names() {
        let site = set.peers.get(peer).map_or(peer, |doc| &doc.site_id);
        let links = report.links.iter().filter(|link| link.peer == *peer && !is_canary(&link.bucket));
        let (imported, sent): (Vec<&LinkReport>, Vec<&LinkReport>) = links.partition(|link| link.is_import);
        let mut flow = Flow::of(&report.site, site, &sent);
        let member = members.member(peer).filter(|member| member.here.with_classes().sends);
        if let Some(member) = member {
            let allowed = if member.there.is_some() { member.agreed() } else { member.here };
            (flow.has_settings, flow.settings_lag_seconds) = (allowed.settings, member.settings_lag_seconds);
            (flow.has_accounts, flow.accounts_lag_seconds) = (allowed.accounts, member.accounts_lag_seconds);
            // A bucket in conflict has no link that measures it.
            if !member.conflicts.is_empty() {
                (flow.lag_seconds, flow.backlog_versions, flow.backlog_bytes) = (None, None, None);
            }
            if member.state != MemberState::Ready || !member.conflicts.is_empty() {
                flow.state = FlowState::Stalled;
            } else if flow.state == FlowState::Current && !member.pending.is_empty() {
                flow.state = FlowState::Behind;
            }
        }
        flows.extend((member.is_some() || !sent.is_empty()).then_some(flow));
        flows.extend((!imported.is_empty()).then(|| Flow::of(site, &report.site, &imported)));
    }
    flows
}

fn external(peer: &PeerReport) -> SiteView {
    let (health, reasons) = if peer.is_up {
        (Health::External, Vec::new())
    } else {
        (Health::Unknown, vec!["the store does not answer".into()])
    };
    SiteView { site: peer.peer.clone(), peer: Some(peer.peer.clone()), health, reasons, ..SiteView::default() }
}
