//! Checks that a link's source and destination buckets are compatible, reports mismatches as
//! conditions, and replicates bucket configuration if the rule enables that. A blocking condition pauses the link. The
//! same exchange carries the change feed positions used to detect data loss (`outbound/refill.rs`). Each check ends with
//! an exchange of the stores' offers, if one is due (`outbound/offers.rs`).
//!
//! One cancel-safe task runs per link, and `schedule.rs` says when it checks.
//! `inbound/receive/bucket.rs` is the peer's side.
use super::schedule::{PEER_TIMEOUT, Schedule};
use super::verify::Comparison;
use crate::outbound::namesakes::NamesakeCheck;
use crate::outbound::offers::Courier;
use crate::outbound::refill::{Losses, Refill};
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::push::{Route, consumer_name, link_name};
use anyhow::{anyhow, bail};
use isthmus_backend::BucketInfo;
use isthmus_drill::is_canary;
use isthmus_peer::client::Connection;
use isthmus_peer::frame::bucket::{BucketAsk, BucketState};
use isthmus_peer::frame::reconcile::Answer;
use isthmus_peer::frame::store::StoreNews;
use isthmus_report::{ConditionReport, ReasonCode};
use isthmus_rule::derived::is_derived;
use isthmus_support::words::utc;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::BucketDocument;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// The pause before refused bucket configurations are sent again, in case the peer has extended its grant.
const RESEND_REFUSED_AFTER: Duration = Duration::from_secs(30);

/// The task that checks the source and destination buckets of one link.
pub struct BucketWatcher {
    pub show: watch::Sender<Vec<ConditionReport>>,
    /// The site's data loss and resync state.
    pub refill: Arc<Refill>,
    pub(crate) courier: Arc<Courier>,
    pub(crate) namesakes: Option<Arc<NamesakeCheck>>,
}

/// The bucket configurations last sent over a connection, and why the peer refused any of them.
struct SentConfigurations {
    connection: Arc<Connection>,
    documents: Vec<BucketDocument>,
    refused: Option<String>,
    at: Instant,
}

/// What earlier checks have found of the destination bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Destination {
    NeverSeen,
    Exists,
    Deleted,
}

/// What a link remembers between its checks.
struct Checked {
    brought: Option<SentConfigurations>,
    destination: Destination,
    /// The connection of the last check, if only a change at one of the sites can alter its result.
    settled: Option<Arc<Connection>>,
}

impl BucketWatcher {
    /// Runs the checks on a schedule that the link shares with others.
    pub(crate) async fn run(self, mut links: watch::Receiver<Arc<Comparison>>, schedule: Schedule) {
        let name = {
            let link = links.borrow();
            format!("bucket-check/{}/{}", link.bucket, link.peer)
        };
        let worker = Worker::start_temporary(name);
        let mut checked = Checked { brought: None, destination: Destination::NeverSeen, settled: None };
        loop {
            let turn = Box::pin(schedule.turn()).await;
            let link = links.borrow_and_update().clone();
            let mut connection = link.watch.far_end.clone();
            let mut route = link.watch.route.clone();
            let is_up = connection.borrow_and_update().is_some();
            let is_owned = route.borrow_and_update().is_some();

            let warning = "Cannot check the link's source and destination buckets.";
            // Without a result, the last known conditions stay.
            let check = worker.try_pass(warning, self.compare(&link, &mut checked, &schedule));
            if let Some(Some(conditions)) = check.await {
                self.show.send_if_modified(|current| {
                    let has_changed = *current != conditions;
                    if has_changed {
                        *current = conditions;
                    }
                    has_changed
                });
            }
            if !Box::pin(self.exchange_offers(&link)).await {
                checked.settled = None;
            }
            drop(turn);

            let follows_updates = schedule.follows_updates();
            tokio::select! {
                () = schedule.wait(checked.settled.take()), if is_up && is_owned || !follows_updates => {}
                Some(()) = route_changed(&mut route, follows_updates) => {}
                Ok(()) = connection.changed() => {}
                changed = links.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Exchanges the stores' offers if this process pushes the link. Returns `false` if that must be repeated.
    async fn exchange_offers(&self, link: &Comparison) -> bool {
        let is_owned = link.watch.route.borrow().is_some();
        let far_end = link.watch.far_end.borrow().clone();
        match far_end {
            Some(FarEnd::Site(connection)) if is_owned => {
                self.courier.exchange(&connection, &link.bucket, &link.peer_bucket).await
            }
            _ => true,
        }
    }

    /// Compares the buckets once. `None` if the peer is unavailable or this process does not push the link.
    async fn compare(
        &self,
        link: &Comparison,
        Checked { brought, destination, settled }: &mut Checked,
        schedule: &Schedule,
    ) -> anyhow::Result<Option<Vec<ConditionReport>>> {
        let route = link.watch.route.borrow().clone();
        let far_end = link.watch.far_end.borrow().clone();
        if let (Some(namesakes), Some(route)) = (&self.namesakes, &route) {
            // The next check repeats it after a failure.
            _ = Box::pin(namesakes.note_start(route.to_check())).await;
        }
        let (Some(route), Some(far_end)) = (route, far_end) else {
            worker::postpone("until this process owns the link and the peer is connected");
            return Ok(None);
        };
        let FarEnd::Site(connection) = far_end else {
            // The bucket is looked at by the link's gate (`outbound/send/foreign/gate.rs`).
            self.refill.follow(&route, 0).await?;
            return Ok(None);
        };

        // The configuration is sent once for each connection and change, and again later if the peer has refused it.
        let own = link.store.bucket(&link.bucket).await?;
        let documents = if link.documents { to_send(link, &own) } else { Vec::new() };
        let is_already_sent = brought.as_ref().is_some_and(|last| {
            let is_recent = last.refused.is_none() || last.at.elapsed() < RESEND_REFUSED_AFTER;
            is_recent && Arc::ptr_eq(&last.connection, &connection) && last.documents == documents
        });

        let stores = self.high_water_marks(link, &route).await;
        let reported = stores.compared_after;
        let ask = BucketAsk {
            link: link_name(&route.id),
            epoch: route.claim.epoch,
            bucket: link.peer_bucket.clone(),
            documents: if is_already_sent { Vec::new() } else { documents.clone() },
            relayed: link.settings.forward_all,
            stores,
            unknown: Default::default(),
        };
        if !route.claim.is_held() {
            worker::postpone("until this process owns the link");
            return Ok(None);
        }

        let answer = timeout(PEER_TIMEOUT, connection.ask_bucket(ask))
            .await
            .map_err(|_| anyhow!("the peer did not respond in time"))?;
        let there = match answer? {
            Answer::Bucket(there) => there,
            Answer::Refused(why) => {
                worker::fail_quietly(format_args!("the peer refused the request: {why}"));
                return Ok(Some(vec![ReasonCode::RefusedByPeer.condition(why, false)]));
            }
            // Also the answer of a peer that has suspended this site on purpose.
            Answer::Unavailable(why) => {
                // A restored journal has an earlier epoch than the peer has seen, and an idle link sends nothing that would show it.
                let highest = timeout(PEER_TIMEOUT, connection.highest_epoch(&link_name(&route.id))).await;
                if matches!(highest, Ok(Ok(highest)) if highest > route.claim.epoch) {
                    route.claim.revoke();
                }
                worker::postpone(format_args!("until the peer is available: {why}"));
                return Ok(None);
            }
            _ => bail!("the peer sent an unexpected response"),
        };

        // A bucket that was deleted and created again at the peer is empty, and the change feed would not fill it.
        if there.is_some() && *destination == Destination::Deleted && !is_canary(&link.bucket) {
            self.refill.compare_again(&route, link.settings.peer_origin.as_str()).await?;
        }
        *destination = match (&there, *destination) {
            (Some(_), _) => Destination::Exists,
            (None, Destination::NeverSeen) => Destination::NeverSeen,
            (None, _) => Destination::Deleted,
        };

        if !is_already_sent && let Some(there) = &there {
            let connection = connection.clone();
            *brought =
                Some(SentConfigurations { connection, documents, refused: there.refused.clone(), at: Instant::now() });
        }
        let refused = brought.as_ref().filter(|_| there.is_some()).and_then(|brought| brought.refused.clone());
        let carries_lock = link.settings.object_lock;
        let is_shared = is_derived(&route.id.rule);
        let mut conditions =
            find_incompatibilities(&own, there.as_deref(), carries_lock, is_shared, &link.peer, &link.peer_bucket);
        conditions.extend(refused.map(|why| ReasonCode::DocumentsRefused.condition(why, false)));
        let Some(there) = there else { return Ok(Some(conditions)) };
        if let Some(namesakes) = &self.namesakes {
            conditions.extend(Box::pin(namesakes.condition(route.to_check(), &connection)).await);
        }

        let are_compatible = conditions.is_empty();
        conditions.extend(self.follow_losses(link, &route, &there.stores).await);
        if is_canary(&link.bucket) {
            return Ok(Some(conditions));
        }

        // The peer's resync ends only after each link has said that it has compared all keys, so the checks go on until then.
        schedule.note_resync(there.stores.is_refilled);
        let compared = self.refill.compared(&consumer_name(&route.id));
        let losses = Losses { here: route.losses.last_here(), there: self.last_loss_of_peer(link, &there.stores) };
        let is_resync_reported = compared.includes(losses) && reported == Some(compared.there);
        *settled = (are_compatible && is_resync_reported).then_some(connection);
        Ok(Some(conditions))
    }

    /// Returns the change feed positions that this site sends with a bucket check to detect data loss. A drill's
    /// temporary bucket sends none.
    async fn high_water_marks(&self, link: &Comparison, route: &Route) -> StoreNews {
        if is_canary(&link.bucket) {
            return StoreNews::default();
        }
        let compared_after = Some(self.refill.compared(&consumer_name(&route.id)).there);
        StoreNews { compared_after, ..self.refill.updates_for(link.settings.peer_origin.as_str(), &link.bucket).await }
    }

    /// Returns the time of the peer's last data loss. A copy of its site may have reported one that the peer does not know, and
    /// the link waits for a comparison after that too.
    fn last_loss_of_peer(&self, link: &Comparison, news: &StoreNews) -> u64 {
        let remembered = self.refill.losses(link.settings.peer_origin.as_str()).there;
        news.own.as_ref().map_or(0, |own| own.loss).max(remembered)
    }

    /// Checks the change feed positions that the peer sent for data loss at either site. Returns the condition to show
    /// while the peer is resyncing.
    async fn follow_losses(&self, link: &Comparison, route: &Route, news: &StoreNews) -> Option<ConditionReport> {
        if is_canary(&link.bucket) {
            return None;
        }
        self.refill.hear(link.settings.peer_origin.as_str(), &link.bucket, news).await;
        let there = self.last_loss_of_peer(link, news);
        // A member that lost its buckets gets new links, and its resync must not end before they have sent everything.
        if news.is_refilled && is_derived(&route.id.rule) {
            route.losses.take_is_new();
        }
        if let Err(e) = self.refill.follow(route, there).await {
            tracing::debug!(bucket = link.bucket, error = %e, "Cannot start the link's resync after data loss; will retry.");
        }
        let has_compared = self.refill.compared(&consumer_name(&route.id)).there >= there;
        (!has_compared || news.is_refilled).then(|| {
            let (peer, at) = (&link.peer, utc(there));
            let message =
                format!("{peer} lost data (detected {at}); comparing all keys and resending the missing versions");
            ReasonCode::PeerLostData.condition(message, false)
        })
    }
}

/// Waits until the link starts or stops. Of the links that poll, only a derived one is then checked at once.
async fn route_changed(route: &mut watch::Receiver<Option<Arc<Route>>>, follows_updates: bool) -> Option<()> {
    route.changed().await.ok()?;
    (follows_updates || route.borrow().as_ref().is_some_and(|route| is_derived(&route.id.rule))).then_some(())
}

/// Returns the bucket configurations that this link sends: those written at this site or, for a relay, all but the peer's own.
fn to_send(link: &Comparison, own: &BucketInfo) -> Vec<BucketDocument> {
    let settings = &link.settings;
    let is_ours = |d: &&BucketDocument| match settings.forward_all {
        true => d.stamp.origin != settings.peer_origin,
        false => d.stamp.origin == settings.own_origin,
    };
    own.documents.iter().filter(|d| d.kind.is_replicated()).filter(is_ours).cloned().collect()
}

/// Returns a condition for each incompatibility between the two buckets. A destination may be stricter than its source.
/// `is_shared` says whether the rule is derived, and so cannot be edited. This function does no I/O.
fn find_incompatibilities(
    own: &BucketInfo,
    there: Option<&BucketState>,
    carries_lock: bool,
    is_shared: bool,
    peer: &str,
    bucket: &str,
) -> Vec<ConditionReport> {
    let Some(there) = there else {
        let feature = if carries_lock && own.object_lock { "Object Lock" } else { "versioning" };
        let message = format!("bucket {bucket} does not exist at {peer}; create it there with {feature} enabled");
        return vec![ReasonCode::BucketNotFound.condition(message, true)];
    };
    let mut conditions = Vec::new();
    if !there.versioned {
        let message = format!("bucket {bucket} at {peer} is not versioned; enable versioning there");
        conditions.push(ReasonCode::VersioningDisabled.condition(message, true));
    }
    if carries_lock && own.object_lock && !there.object_lock {
        let remedy = if is_shared {
            format!("{peer} enables it within seconds")
        } else {
            format!("run `isthmus bucket set {bucket} --object-lock` there, or set replicate.objectLock: Disabled")
        };
        let message =
            format!("local bucket {} has Object Lock, but bucket {bucket} at {peer} lacks it; {remedy}", own.name);
        conditions.push(ReasonCode::ObjectLockMismatch.condition(message, true));
    }
    conditions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(own_lock: bool, there: Option<(bool, bool)>, carries_lock: bool) -> Vec<(String, bool)> {
        let own = BucketInfo { name: "logs".into(), versioned: true, object_lock: own_lock, ..BucketInfo::default() };
        let there =
            there.map(|(versioned, object_lock)| BucketState { versioned, object_lock, ..BucketState::default() });
        let conditions = find_incompatibilities(&own, there.as_ref(), carries_lock, false, "ams", "logs-there");
        assert!(
            conditions.iter().all(|c| c.message.contains("ams") && c.message.contains("logs-there")),
            "{conditions:?}"
        );
        conditions.into_iter().map(|c| (c.reason.to_string(), c.holds)).collect()
    }

    #[test]
    fn a_missing_bucket_is_to_be_created_like_the_local_one() {
        let own = BucketInfo { object_lock: true, ..BucketInfo::default() };
        assert!(
            find_incompatibilities(&own, None, true, false, "ams", "logs")[0]
                .message
                .ends_with("with Object Lock enabled")
        );
        assert!(
            find_incompatibilities(&own, None, false, false, "ams", "logs")[0]
                .message
                .ends_with("with versioning enabled")
        );
    }

    #[test]
    fn every_misfit_has_its_reason_and_holds_the_link() {
        let holding = |reason: &str| vec![(reason.to_string(), true)];
        assert_eq!(reasons(false, Some((true, false)), true), []);
        assert_eq!(reasons(true, Some((true, true)), true), []);
        assert_eq!(reasons(true, None, true), holding("BucketNotFound"));
        assert_eq!(reasons(false, Some((false, false)), true), holding("VersioningDisabled"));
        assert_eq!(reasons(true, Some((true, false)), true), holding("ObjectLockMismatch"));
        assert_eq!(reasons(false, Some((true, true)), true), [], "the destination is stricter");
        assert_eq!(reasons(true, Some((true, false)), false), [], "the rule carries no lock");
    }
}
