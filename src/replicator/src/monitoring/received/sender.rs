//! The sending side: tells each peer how far the links to it have got, and whether this site can take its clients.
use super::catch_up::Offer;
use super::first_copy;
use super::progress::Progress;
use crate::monitoring::elsewhere::Elsewhere;
use crate::monitoring::link_status::LinkStatus;
use crate::outbound::refill::Refill;
use crate::sharing::members::Members;
use isthmus_backend::Cursor;
use isthmus_drill::is_canary;
use isthmus_peer::channel::Caller;
use isthmus_peer::frame::store::{StoreMark, StoreNews};
use isthmus_peer::instances::Instances;
use isthmus_report::link::complete_all;
use isthmus_report::site_replication::{MemberReport, MemberState};
use isthmus_rule::site_replication::Member;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::BucketState;
use tokio::time::{Instant, timeout};

/// How long a summary is reused, per link. Building one reads every link, so a site with many links reuses it for longer.
const KEPT_PER_LINK: Duration = Duration::from_millis(1);
/// How long a summary is reused per link on an external store, where building it also reads the state of each bucket's scans.
const KEPT_PER_EXTERNAL_LINK: Duration = Duration::from_millis(5);
const KEPT_MIN: Duration = Duration::from_millis(100);
const KEPT_MAX: Duration = Duration::from_secs(10);
/// How long the store and the journal may take for a part of a summary.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);

/// The progress towards each peer to which this site replicates, by Peer name.
pub(super) type Summary = Arc<BTreeMap<String, Progress>>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Request {
    pub wants_mark: bool,
    pub wants_uncopied: bool,
    /// When this site first answered the caller as a member, by this site's clock. The first copy ends at that time.
    pub joined_at: Option<u64>,
    /// The digest of the buckets that the caller already has.
    pub digest: Option<u64>,
    /// The loss, time and end of a new high-water mark of the caller's store. Such a request asks for nothing.
    pub mark: Option<(u64, u64, Vec<u8>)>,
    /// Identifies the run of the caller's site. All its replicators name the same one.
    pub instance: Option<u64>,
    /// The number with which the calling replicator has introduced itself in Hello.
    pub process: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Response {
    /// `None` if the site replicates nothing to the caller.
    pub progress: Option<Progress>,
    pub offer: Offer,
    /// What the site remembers of the caller's store.
    pub mark: Option<String>,
    /// Whether the site remembers a store of the caller, even if it does not send the mark.
    pub remembers: bool,
    /// The buckets of which the caller has no first copy yet, or `*`. It is `None` unless the caller is a member and has asked.
    pub uncopied: Option<BTreeSet<String>>,
    /// Whether two instances of the caller's site are calling.
    pub sees_duplicate: bool,
    /// The site's wall clock in Unix milliseconds. Release 0.4.0 does not send it.
    pub now_millis: Option<u64>,
}

pub(crate) struct Sender {
    pub(super) status: LinkStatus,
    pub(super) refill: Arc<Refill>,
    pub(super) members: Arc<Members>,
    pub(super) offer: Mutex<Offer>,
    elsewhere: Arc<Elsewhere>,
    pub(crate) instances: Arc<Instances>,
    last: tokio::sync::Mutex<Option<(Instant, Summary)>>,
}

impl Sender {
    pub fn new(status: LinkStatus, elsewhere: Arc<Elsewhere>, refill: Arc<Refill>, members: Arc<Members>) -> Self {
        let offer = Mutex::new(Offer::CatchesUp(None));
        Sender { status, refill, members, offer, elsewhere, instances: Arc::default(), last: Default::default() }
    }

    pub(super) async fn answer(&self, caller: Caller, request: Request) -> Response {
        if let Some((process, run)) = request.process.zip(request.instance) {
            self.instances.note_run(&caller.peer, process, run);
        }
        let sees_duplicate = self.instances.duplicated_peers().contains(&caller.peer);

        // The marks have been read from the journal by then.
        self.refill.wait_for_startup_check().await;
        if let Some((loss, at, end)) = request.mark {
            let own = Some(StoreMark { loss, at, end: Cursor(end.into()) });
            if self.summary().await.contains_key(&caller.peer) {
                self.refill.hear(&caller.site, "", &StoreNews { own, ..StoreNews::default() }).await;
            }
            return Response::default();
        }
        let mut progress = self.summary().await.get(&caller.peer).cloned();
        if let Some(known) = progress.as_mut().filter(|it| Some(it.digest) == request.digest) {
            known.table.buckets.clear();
        }
        // An archive sends nothing, but a source without buckets has no link that would tell it of its loss.
        let has_copies = progress.is_some() || self.members.with(&caller.peer, |it, _| it.receives) == Some(true);
        let remembered = self.refill.remembered_mark(&caller.site);
        let remembers = remembered.is_some();
        let mark = remembered.filter(|_| request.wants_mark && has_copies);
        let uncopied = if request.wants_uncopied {
            let store = &*self.status.store;
            Box::pin(first_copy::uncopied(store, &self.members, &caller.peer, progress.as_ref(), request.joined_at))
                .await
        } else {
            None
        };
        let now_millis = Some(self.status.clock.now_millis());
        Response { progress, offer: *self.offer.lock(), mark, remembers, uncopied, sees_duplicate, now_millis }
    }

    pub(super) async fn summary(&self) -> Summary {
        let mut last = self.last.lock().await;
        let per_link = self.status.store.external().map_or(KEPT_PER_LINK, |_| KEPT_PER_EXTERNAL_LINK);
        let kept = self.status.links.activity.spread(per_link).clamp(KEPT_MIN, KEPT_MAX);
        if let Some((_, summary)) = last.as_ref().filter(|(at, _)| at.elapsed() < kept) {
            return summary.clone();
        }
        let summary = Arc::new(Box::pin(self.summarize()).await);
        *last = Some((Instant::now(), summary.clone()));
        summary
    }

    async fn summarize(&self) -> BTreeMap<String, Progress> {
        let now = self.status.clock.now_millis();
        let listed_at = self.status.store.external().map_or(Some(now), |store| store.buckets_listed_at());
        let listed = timeout(MEASURE_TIMEOUT, self.members.listed()).await.ok().flatten();
        let is_listed = listed.is_some() && !self.members.is_loading();
        let members = listed.unwrap_or_else(|| self.members.report()).members;
        let others = timeout(MEASURE_TIMEOUT, self.elsewhere.reports()).await.unwrap_or_default();
        let mut links = self.status.reports();
        complete_all(&mut links, &others);
        links.retain(|link| !link.is_import && !is_canary(&link.bucket));
        let mut all = BTreeMap::new();
        let replicas = self.status.consistency(&links);
        let snapshot = self.status.rules.borrow();
        for (link, replica) in links.iter().zip(replicas) {
            let progress = all.entry(link.peer.clone()).or_insert_with(|| Progress::complete(now));
            // The rule may have changed since the link reported.
            let rule = snapshot.rules.get(&link.rule).filter(|rule| link.rule_generation == Some(rule.generation));
            let destination = rule.and_then(|rule| rule.destinations.iter().find(|to| to.peer == link.peer));
            let reported = self.status.store.external().map_or(Some(now), |store| store.reported_until(&link.bucket));
            match rule.zip(destination) {
                Some((rule, to)) => progress.add_link(link, rule, &to.bucket, reported, &replica),
                None => progress.add_pending(&link.bucket),
            }
        }
        drop(snapshot);
        for member in members.iter().filter(|member| may_send(member)) {
            let selects_all = self.members.with(&member.peer, |member, _| sends_any_name(member)) == Some(true);
            let progress = all.entry(member.peer.clone()).or_insert_with(|| Progress::complete(now));
            let has_external = member.here.is_external || member.there.is_some_and(|there| there.is_external);
            let status = self.members.with(&member.peer, |_, known| known.buckets.clone()).flatten();
            let all = status.iter().filter(|_| has_external).flat_map(|status| &status.buckets);
            let blocked = Vec::from_iter(all.filter(|it| it.1.state == BucketState::Blocked).map(|it| it.0.clone()));
            progress.add_member(member, listed_at.filter(|_| is_listed), selects_all, &blocked);
        }
        if self.refill.open_loss().is_some() {
            all.values_mut().for_each(|progress| progress.withdraw("that site has lost data"));
        }
        all.values_mut().for_each(Progress::finish);
        all
    }
}

fn sends_any_name(member: &Member) -> bool {
    member.sends && member.buckets.include.iter().any(|pattern| pattern == "*") && member.buckets.exclude.is_empty()
}

fn may_send(member: &MemberReport) -> bool {
    let is_declined = matches!(member.state, MemberState::AwaitingConsent | MemberState::Unsupported);
    member.here.with_classes().sends && member.there.is_none_or(|there| there.with_classes().receives) && !is_declined
}
