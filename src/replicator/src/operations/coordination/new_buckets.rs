//! Tells the store which peers must answer about a shared bucket before it takes conditional writes, and learns
//! which buckets refuse them meanwhile.
use super::Coordination;
use crate::error::is_unknown_request;
use crate::sharing::members::Known;
use isthmus_report::capability::Capability;
use isthmus_report::guarantee::{GuaranteeReport, OptionState};
use isthmus_report::site_replication::{Allowed, MemberState};
use isthmus_rule::site_replication::{Member, Selection, rule_name};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::shared_buckets::{BucketState, BucketStatus};
use storage_object::coordination::{AwaitedPeer, AwaitedPeers, Reply, Request};
use tokio::time::sleep;

/// The longest pause between two looks at the members. An answer of a member or a forced takeover ends it.
const INTERVAL: Duration = Duration::from_secs(1);

/// Whether the peer's answer gives a bucket no rule to that peer.
fn is_declined(status: &BucketStatus) -> bool {
    status.binding.as_ref().map_or(status.state != BucketState::Pending, |binding| !binding.sends)
}

/// Describes a member from what it has answered to this process.
fn describe(member: &Member, known: &Known) -> AwaitedPeer {
    let has_refused = known.contact.state == MemberState::AwaitingConsent;
    let agrees = |there: Option<Allowed>| {
        if has_refused { Some(false) } else { there.map(|it| it.sends && it.receives && !it.is_external) }
    };

    // The buckets of a class travel in both directions, whatever the SiteReplication says.
    let Selection { include, exclude } =
        if member.sends && member.receives { member.buckets.clone() } else { Selection::default() };
    let buckets = known.buckets.iter().flat_map(|all| &all.buckets);
    AwaitedPeer {
        include,
        exclude,
        is_two_way: agrees(known.contact.there),
        classes: member.classes.iter().map(|class| class.name.clone()).collect(),
        takes_classes: agrees(known.contact.there.map(Allowed::with_classes)),
        declined: buckets.filter(|(_, status)| is_declined(status)).map(|(name, _)| name.clone()).collect(),
        has_listed: known.buckets.as_ref().is_some_and(|all| all.is_known),
    }
}

impl Coordination {
    fn awaited_peers(&self) -> AwaitedPeers {
        let two_way = self.members.select(|member, known| {
            let is_two_way = member.sends && member.receives || !member.classes.is_empty();
            let is_exclusive = is_two_way && !member.decides_locally();
            is_exclusive.then(|| (member.peer.clone(), member.site_id.clone(), describe(member, known)))
        });

        let mut peers = AwaitedPeers::new();
        for (name, site, peer) in two_way {
            let is_given_up = self.given_up.borrow().contains(&site);
            if !is_given_up && !self.members.channel.lacks(&name, Capability::Deciding) {
                peers.insert(name, peer);
            }
        }
        peers
    }

    /// Keeps the store's list of awaited peers current. The links report a store that does not answer.
    pub(super) async fn follow_members(&self) {
        if self.store.external().is_some() {
            return;
        }

        let (mut progress, mut given_up) = (self.members.progress.subscribe(), self.given_up.subscribe());
        let mut sent: Option<(Option<u64>, AwaitedPeers)> = None;
        loop {
            // The store keeps its saved list until the members are known.
            let is_known = !self.members.is_loading() && !self.members.is_doubtful.load(Ordering::SeqCst);
            let wanted = (self.store.session(), self.awaited_peers());
            if is_known && sent.as_ref() != Some(&wanted) {
                let answer = self.store.coordinate(Request::AwaitPeers { peers: wanted.1.clone() }, None).await;
                // A store of release 0.4.0 does not know the request.
                let must_repeat = answer.is_err_and(|error| !is_unknown_request(&error, "AwaitPeers"));
                sent = (!must_repeat).then_some(wanted);
            }

            let waiting = self.read_waiting_buckets().await;
            *self.waiting_buckets.lock() = waiting;
            tokio::select! {
                biased;
                _ = given_up.changed() => sent = None,
                _ = progress.changed() => {}
                () = sleep(INTERVAL) => {}
            }
        }
    }

    /// Asks the store which buckets refuse conditional writes, unless every bucket has its answers.
    async fn read_waiting_buckets(&self) -> BTreeSet<(String, String)> {
        let is_unanswered = |status: &BucketStatus| status.binding.is_none() && status.state == BucketState::Pending;
        let listed = self.members.select(|_, known| known.buckets.clone());
        if !listed.iter().any(|all| all.buckets.values().any(is_unanswered)) {
            return BTreeSet::new();
        }

        let mut waiting = match self.store.coordinate(Request::WaitingBuckets, None).await {
            Ok((Reply::WaitingBuckets(waiting), _)) => waiting,
            // A failure of the store ends no wait, so its last answer stays.
            _ => self.waiting_buckets.lock().clone(),
        };

        // A bucket may have been deleted since it refused a write.
        waiting.retain(|(bucket, _)| listed.iter().any(|all| all.buckets.get(bucket).is_some_and(is_unanswered)));
        waiting
    }

    /// Reports on each bucket that refuses conditional writes, under the name of the rule that it lacks.
    pub(super) fn waiting_reports(&self) -> Vec<GuaranteeReport> {
        let waiting = self.waiting_buckets.lock().clone();
        let report = |(bucket, peer): (String, String)| {
            let is_connected = self.connections.get(&peer).is_some_and(|handle| handle.connection().is_some());
            GuaranteeReport {
                rule: rule_name(&bucket, &peer),
                bucket,
                conditional_writes: Some(OptionState::unanswered(&peer, is_connected)),
                ..GuaranteeReport::default()
            }
        };
        waiting.into_iter().map(report).collect()
    }
}
