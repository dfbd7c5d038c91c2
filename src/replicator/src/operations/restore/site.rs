//! What a restore needs to know about this site and its peers: who receives a bucket, who is behind, and where space is short.
use super::history::{History, OWN_SETTINGS_TOPIC, PEER_TIMEOUT};
use super::key_history::Times;
use crate::error::AdminError;
use crate::monitoring::elsewhere::Elsewhere;
use crate::monitoring::link_status::LinkStatus;
use crate::monitoring::received::Receipts;
use crate::outbound::compare::Comparer;
use crate::outbound::connections::Connections;
use crate::sharing::members::Members;
use isthmus_backend::StoreHealth;
use isthmus_peer::channel::{CallError, SiteChannel};
use isthmus_report::LinkReport;
use isthmus_report::link::complete_all;
use isthmus_report::received::Received;
use isthmus_report::restore::{QuotaNeed, QuotaUse, RestoreReport, RestoreRequest};
use isthmus_report::site_replication::MemberState;
use isthmus_report::verdict::awaits_operator;
use isthmus_support::words::bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_core::shared_buckets::BucketState;
use storage_core::team_buckets::Request;

/// The services that a restore uses.
pub(crate) struct Site {
    pub status: LinkStatus,
    pub elsewhere: Arc<Elsewhere>,
    pub received: Arc<Receipts>,
    pub members: Arc<Members>,
    pub connections: Arc<Connections>,
    pub channel: Arc<SiteChannel>,
    pub comparer: Comparer,
}

/// Whether a link is known to have delivered this site's writes up to a time.
fn has_sent(link: &LinkReport, time: u64) -> bool {
    link.lag_seconds.is_some() && link.oldest_pending.unwrap_or(link.measured_at) > time
}

impl Site {
    /// Returns the history of a local bucket, or that of its copy at a peer.
    pub fn history(&self, bucket: &str, peer: Option<&str>) -> History {
        let set = self.status.links.applied();
        let link = set.links_of(&self.status.site).find(|(rule, to)| rule.bucket == bucket && Some(&*to.peer) == peer);
        let bucket = link.map_or(bucket, |(_, to)| &to.bucket).into();
        let peer = peer.map(String::from);
        History { store: self.status.store.clone(), channel: self.channel.clone(), peer, bucket }
    }

    /// Removes from `peers` those that the bucket's strict BucketClass excludes. If the store does not answer, all of them stay.
    pub async fn confine(&self, bucket: &str, peers: &mut BTreeSet<String>) {
        let mut strict_classes = self.status.rules.borrow().classes(&self.status.site);
        strict_classes.retain(|class| class.spec.strict);
        if strict_classes.is_empty() {
            return;
        }

        let Some(store) = &self.members.provisioning else { return };
        let Ok(Some(listed)) = store.team_buckets(Request::List).await else { return };
        let Some(held) = listed.buckets.iter().find(|it| it.bucket == bucket) else { return };
        if let Some(class) = strict_classes.iter().find(|class| class.name == held.team.class) {
            peers.retain(|peer| class.peers.contains(peer));
        }
    }

    /// Lists the peers to which a bucket is replicated, or will be once its links have started.
    pub(super) async fn receivers(&self, bucket: &str) -> Vec<String> {
        let mut peers = BTreeSet::from_iter(self.members.select(|member, known| {
            let status = known.buckets.as_ref().and_then(|all| all.buckets.get(bucket));
            let is_apart = status.is_some_and(|it| matches!(it.state, BucketState::Declined | BucketState::Skipped));
            let is_selected = member.sends && member.buckets.contains(bucket);
            let may_be_of_shared_class = status.is_some() && !member.classes.is_empty();
            ((is_selected || may_be_of_shared_class) && !is_apart).then(|| member.peer.clone())
        }));
        self.confine(bucket, &mut peers).await;

        let set = self.status.links.applied();
        let links = set.links_of(&self.status.site).filter(|(rule, _)| rule.bucket == bucket);
        peers.extend(links.map(|(_, to)| to.peer.clone()));
        Vec::from_iter(peers)
    }

    /// Lists the peers that may have made writes which matter to a restore, and which have not arrived.
    pub(super) async fn unheard(&self, RestoreReport { request, to, began_at, .. }: &RestoreReport) -> Vec<String> {
        let bucket = request.bucket.as_str();

        // A restore in place must undo every change up to its start, and an undelete must know every delete up to then.
        // A copy into another bucket needs only the restored time.
        let needed_until = if request.target() == bucket || request.undelete { *began_at } else { *to };
        let has_arrived = |peer: &str| {
            let until = self.received.until(peer, |name| name == bucket).or(self.received.sent_nothing_at(peer));
            until.is_some_and(|until| until > needed_until)
        };
        self.senders(bucket).await.into_iter().filter(|peer| !has_arrived(peer)).collect()
    }

    /// Lists the peers that may send writes to a bucket.
    async fn senders(&self, bucket: &str) -> BTreeSet<String> {
        // A peer may have begun to send the bucket after its last report, so the settings count too.
        let mut peers =
            BTreeSet::from_iter(self.members.select(|it, _| it.grant(bucket, None).map(|_| it.peer.clone())));
        self.confine(bucket, &mut peers).await;

        let set = self.status.links.applied();
        let two_way = set.links_of(&self.status.site).filter(|(it, _)| it.bucket == bucket && it.active_active);
        peers.extend(two_way.map(|(_, to)| to.peer.clone()).filter(|peer| set.peers.contains_key(peer)));

        let reported = self.received.all().into_iter().filter(|it| it.buckets.iter().any(|it| it.bucket == bucket));
        peers.extend(reported.map(|it| it.peer));
        peers
    }

    /// Whether a peer had a newer version of some key at the restored time than this site knows.
    pub(super) async fn lacks_versions_of(&self, peer: &str, report: &RestoreReport) -> Result<bool, AdminError> {
        let RestoreRequest { bucket, prefix, .. } = &report.request;
        let times = Times { to: report.to, began_at: report.began_at };
        let mut own = self.history(bucket, None).keys(prefix, None);
        let mut other = self.history(bucket, Some(peer)).keys(prefix, None);

        while let Some(key) = other.peek().await?.map(String::from) {
            // The keys that only this site has do not matter.
            while let Some(earlier) = own.peek().await?.filter(|it| *it < key.as_str()).map(String::from) {
                own.take(&earlier, times).await?;
            }
            if own.take(&key, times).await?.is_behind(&other.take(&key, times).await?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Asks the members that get a revived bucket to give their copies their own settings of the restored time. Returns those
    /// that have not done so.
    pub(super) async fn revive_own_settings(&self, report: &RestoreReport) -> Vec<(String, CallError)> {
        let request = (report.request.target(), report.to);
        let mut failures = Vec::new();
        for peer in self.members.select(|it, _| report.peers.contains(&it.peer).then(|| it.peer.clone())) {
            let done: Result<(), _> = self.channel.call(&peer, OWN_SETTINGS_TOPIC, &request, PEER_TIMEOUT).await;
            failures.extend(done.err().map(|error| (peer, error)));
        }
        failures
    }

    /// Describes the peers that are not known to have this site's writes to a bucket up to a time.
    pub(super) async fn behind(&self, bucket: &str, time: u64) -> Vec<String> {
        let receivers = self.receivers(bucket).await;

        // Only the replicator that runs a link knows how far it is.
        let mut links = self.status.reports();
        links.retain(|link| link.bucket == bucket && !link.is_import);
        if links.iter().any(LinkReport::is_standby) {
            complete_all(&mut links, &self.elsewhere.reports().await);
        }

        let mut reasons = Vec::new();
        for peer in receivers {
            // A peer whose link has not started yet has confirmed nothing.
            let to_peer = Vec::from_iter(links.iter().filter(|link| link.peer == peer));
            let is_confirmed = !to_peer.is_empty() && to_peer.iter().all(|link| has_sent(link, time));
            if is_confirmed {
                continue;
            }
            reasons.push(format!("{peer} has not confirmed the new versions yet; to see why, run: isthmus status"));
        }
        reasons
    }

    /// Describes what keeps a restore from being confirmed until an operator acts. `report` names the peers that are unheard.
    pub(super) async fn lasting_obstacles(&self, report: &RestoreReport) -> Vec<String> {
        let bucket = report.request.target();
        let written_at = report.written_at.unwrap_or(u64::MAX);
        let receivers = self.receivers(bucket).await;

        // A conflict or a suspension comes first, because it also blocks the links.
        let mut found = Vec::new();
        for member in self.members.report().members {
            let peer = &member.peer;
            if !receivers.contains(peer) && !report.unheard.contains(peer) {
                continue;
            }
            if let Some(conflict) = member.all_conflicts().find(|note| note.bucket == bucket) {
                found.push(format!("{bucket} is in conflict with {peer}: {}", conflict.message));
            } else if member.state == MemberState::Suspended {
                found.push(format!("replication with {peer} is suspended; to see why, run: isthmus status"));
            }
        }
        if !found.is_empty() {
            return found;
        }

        let links = self.status.reports();
        let lacking = links.iter().filter(|it| it.bucket == bucket && !it.is_import && !has_sent(it, written_at));
        found.extend(lacking.filter_map(awaits_operator));

        // The peers' links of a bucket that was just created again are blocked for a moment.
        if report.creates_bucket {
            return found;
        }

        let unheard = self.received.all().into_iter().filter(|it| report.unheard.contains(&it.peer));
        for Received { peer, buckets, .. } in unheard {
            let held = buckets.iter().filter(|it| it.bucket == bucket).find_map(Receipts::lasting_limit);
            found.extend(held.map(|why| {
                format!(
                    "earlier writes of {peer} cannot arrive, because {why}; to see why, run at {peer}: isthmus status"
                )
            }));
        }
        found
    }

    /// Lists the peers at which the keys that a restore deletes would stay.
    pub(super) fn without_deletes(&self, bucket: &str) -> Vec<String> {
        let set = self.status.links.applied();
        let links =
            set.links_of(&self.status.site).filter(|(it, _)| it.bucket == bucket && !it.replicate.delete_markers);
        links.map(|(_, to)| to.peer.clone()).collect()
    }

    /// Names the sites that lack the space for copies of the planned versions. `health` is that of this site's store.
    pub(super) async fn shortages(&self, report: &RestoreReport, health: &StoreHealth) -> Vec<String> {
        let mut free_bytes = vec![("this site", health.forecast.as_ref().map(|it| it.free_bytes))];
        for peer in &report.peers {
            // A peer that cannot answer keeps the restore waiting if it turns out to be full.
            let overview = self.history(report.request.target(), Some(peer)).overview().await;
            free_bytes.push((peer, overview.ok().and_then(|it| it.free_bytes)));
        }

        let needed = report.plan.bytes;
        let mut shortages = Vec::new();
        for (site, free) in free_bytes {
            if let Some(free) = free
                && free < needed
            {
                shortages.push(format!("the copies need {}, but {site} has {} free", bytes(needed), bytes(free)));
            }
        }
        shortages
    }
}

/// Works out how much of the bucket's quota the planned versions need, if it limits them.
pub(super) fn quota_need(report: &RestoreReport, health: &StoreHealth, is_of_team: bool) -> Option<QuotaNeed> {
    let usage = health.buckets.iter().find(|it| it.bucket == report.request.target())?;

    // The store refuses only what adds to a limit.
    let need = |limit: Option<u64>, used: u64, added: u64| {
        let limit = limit?;
        (added > 0).then_some(QuotaUse { limit, needed: used + added })
    };
    let size = need(usage.quota.bytes, usage.bytes, report.plan.bytes);
    let objects = need(usage.quota.objects, usage.objects, report.plan.new_ids);
    (size.is_some() || objects.is_some()).then_some(QuotaNeed { bytes: size, objects, is_of_team })
}
