//! Tells the store until when the site has the changes of each bucket whose lifecycle scan or view waits, and reports the
//! peers that hold a scan up.
//!
//! A bucket's *sources* are the peers that may write to it and send it here, apart from those that a forced failover went without.
use super::Receipts;
use super::contact::{Answer, Heard};
use super::table::{Cause, Table};
use crate::outbound::offers::Offers;
use crate::state::grants::Grants;
use futures::{FutureExt, StreamExt, stream};
use isthmus_backend::Error;
use isthmus_report::failover::GroupState;
use isthmus_report::site_replication::MemberState;
use isthmus_report::{Code, Condition};
use isthmus_rule::PeerDoc;
use isthmus_support::words::{shell_word, some_of};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::lifecycle::sources::{self, Receipt, Waits};
use storage_core::worker::{self, Worker};
use storage_object::site_roles::Group;
use tokio::time::{sleep, timeout};

/// The pause between two requests. It grows with the number of scans that wait, because each request names them all.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_SCAN: Duration = Duration::from_micros(300);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How long a scan waits for a peer before that is reported: briefly if it is silent, and a whole day if it is only behind.
const SILENT_GRACE_MILLIS: u64 = 15_000;
const BEHIND_GRACE_MILLIS: u64 = 86_400_000;
/// How many offers are exchanged at a time, and for how long between two requests to the store.
const OFFERS_AT_ONCE: usize = 16;
const OFFERS_MAX: Duration = Duration::from_secs(10);

/// Releases the store's lifecycle scans.
pub(crate) struct LifecycleSources {
    received: Arc<Receipts>,
    grants: Arc<Grants>,
    offers: Arc<Offers>,
    conditions: Mutex<Vec<Condition>>,
}

/// A peer that has a grant for a bucket.
struct Writer {
    peer: String,
    site: String,
    /// Whether this site sends the bucket to the peer too.
    is_two_way: bool,
}

/// A peer whose changes a bucket's scan waits for.
struct Source {
    writer: Writer,
    is_silent: bool,
    /// The site has the peer's changes from before this time, in Unix milliseconds.
    until: u64,
}

/// The name of a peer and that of a local bucket.
type Exchange = (String, String);

/// The buckets whose scans one peer holds up.
#[derive(Default)]
struct Holdup {
    buckets: Vec<String>,
    is_silent: bool,
    /// The peer's site ID, if it is in a failover group with one of the buckets.
    member: Option<String>,
    /// The local resource whose `spec.suspend` keeps the peer's changes out.
    suspended_by: Option<String>,
}

impl LifecycleSources {
    pub fn new(received: Arc<Receipts>, grants: Arc<Grants>, offers: Arc<Offers>) -> Self {
        LifecycleSources { received, grants, offers, conditions: Mutex::default() }
    }

    /// Returns a condition for each peer that holds up a scan.
    pub fn conditions(&self) -> Vec<Condition> {
        self.conditions.lock().clone()
    }

    /// Runs until the future is dropped. `has_rules` says whether all rules and grants are known.
    pub async fn run(&self, has_rules: impl Fn() -> bool) {
        let store = &self.received.store;
        if store.external().is_some() {
            return;
        }
        let worker = Worker::start("lifecycle-sources");
        let mut waits = Waits::new();
        loop {
            let pause = worker.pass(async {
                let receipts = if has_rules() { self.receipts(&waits).await } else { sources::Receipts::new() };
                match store.lifecycle_sources(receipts).await {
                    Ok(found) => waits = found.unwrap_or_default(),
                    // The store is of an earlier release, whose scans do not wait.
                    Err(error @ Error::Invalid(_)) => {
                        worker::postpone(error);
                        waits.clear();
                        return INTERVAL_MAX;
                    }
                    Err(error) => {
                        worker::fail("Cannot tell the store which lifecycle scans may begin; will retry.", error)
                    }
                }
                INTERVAL_PER_SCAN.saturating_mul(waits.len() as u32).clamp(INTERVAL, INTERVAL_MAX)
            });
            sleep(pause.await).await;
        }
    }

    /// Finds out what the site has received of the buckets that wait, and renews the conditions.
    async fn receipts(&self, waits: &Waits) -> sources::Receipts {
        let (mut all, mut due) = (Vec::new(), HashSet::new());
        let mut receipts = sources::Receipts::from([(sources::OF_VIEW.to_owned(), self.horizon_of_site())]);
        for (bucket, wait) in waits {
            if let Some(viewed) = bucket.strip_suffix(sources::OF_VIEW) {
                let lowest = self.writers(viewed).iter().filter_map(|writer| self.horizon(writer, viewed)).min();
                receipts.insert(bucket.clone(), lowest.map_or(Receipt::NoSources, Receipt::Until));
                continue;
            }
            let found = self.sources_of(bucket);
            due.extend(due_exchanges(bucket, &found, wait.until_millis));
            all.push((bucket.clone(), *wait, found));
        }
        let missing = self.exchange_offers(due).await;

        let sender = &self.received.sender;
        let now = sender.status.clock.now_millis();
        let is_full = matches!(self.received.write_obstacle(), Some(GroupState::Full));
        let mut holdups: BTreeMap<String, Holdup> = BTreeMap::new();
        for (bucket, wait, found) in all {
            let mut lowest: Option<u64> = None;
            for Source { writer, is_silent, until } in found {
                let lacks_offer = missing.contains(&(writer.peer.clone(), bucket.clone()));
                let until = if lacks_offer { 0 } else { until };
                lowest = Some(lowest.map_or(until, |lowest| lowest.min(until)));

                let is_overdue = now.saturating_sub(wait.since_millis) >= grace_millis(is_silent, is_full);
                if until < wait.until_millis && is_overdue {
                    let group = sender.refill.outages.find(&bucket, |own| own.consent.peers.contains(&writer.site));
                    let holdup = holdups.entry(writer.peer).or_default();
                    holdup.buckets.push(bucket.clone());
                    holdup.is_silent = is_silent;
                    if group.is_some() {
                        holdup.member = Some(writer.site);
                    }
                }
            }
            receipts.insert(bucket, lowest.map_or(Receipt::NoSources, Receipt::Until));
        }
        for (peer, holdup) in &mut holdups {
            holdup.suspended_by = self.suspending_resource(peer);
        }
        *self.conditions.lock() = holdups.iter().map(|(peer, holdup)| holdup.condition(peer, is_full)).collect();
        receipts
    }

    /// Names the local resource that suspends the exchange with a peer. `isthmus peer suspend` only stops this site's links.
    fn suspending_resource(&self, peer: &str) -> Option<String> {
        let sender = &self.received.sender;
        let is_member_suspended = sender.members.with(peer, |member, _| member.is_suspended) == Some(true);
        let site = &sender.status.site;
        let set = sender.status.rules.borrow();
        if set.is_peer_suspended(peer) {
            Some(format!("Peer {peer}"))
        } else if set.sites.get(site).is_some_and(|own| own.suspend) {
            Some(format!("Site {site}"))
        } else {
            is_member_suspended.then(|| "the SiteReplication".to_owned())
        }
    }

    /// Exchanges offers for a limited time, and returns the exchanges that have not succeeded. Their order is random, so that
    /// those which hang do not keep the others out for long.
    async fn exchange_offers(&self, mut missing: HashSet<Exchange>) -> HashSet<Exchange> {
        let mut calls = Vec::new();
        for (peer, bucket) in missing.clone() {
            let offers = self.offers.clone();
            let call = async move {
                let result = offers.refresh(&peer, &bucket).await;
                result.is_ok().then_some((peer, bucket))
            };
            calls.push(call.boxed());
        }

        let mut results = stream::iter(calls).buffer_unordered(OFFERS_AT_ONCE).boxed();
        let collect = async {
            while let Some(result) = results.next().await {
                if let Some(done) = result {
                    missing.remove(&done);
                }
            }
        };
        _ = timeout(OFFERS_MAX, collect).await;
        missing
    }

    fn sources_of(&self, bucket: &str) -> Vec<Source> {
        let source = |writer: Writer| {
            let heard = self.received.heard(&writer.site);
            let until = self.received_until(&writer, &heard, bucket)?;
            Some(Source { writer, is_silent: matches!(heard.answer, Answer::Silent), until })
        };
        self.writers(bucket).into_iter().filter_map(source).collect()
    }

    fn writers(&self, bucket: &str) -> Vec<Writer> {
        self.grants.read(&self.received.sender.status.rules, |set, index| {
            let writer = |doc: &PeerDoc| {
                let is_two_way = index.sends(set, bucket, &doc.name);
                Writer { peer: doc.name.clone(), site: doc.site_id.clone(), is_two_way }
            };
            set.peers.values().filter(|doc| index.grant(doc, bucket).is_some()).map(writer).collect()
        })
    }

    /// Returns until when this site has a peer's changes to the objects of a bucket, or `None` if the peer does not send it.
    fn objects_received_until(&self, writer: &Writer, heard: &Heard, bucket: &str) -> Option<u64> {
        let (sender, peer) = (&self.received.sender, writer.peer.as_str());
        let is_lost = sender.refill.outages.find(bucket, |own| own.awaits(&writer.site)).is_some();
        // A peer that merely does not support the request has no stall.
        let never_reports = matches!(heard, Heard { answer: Answer::Silent, stall: None, .. });
        if is_lost || never_reports {
            return None;
        }

        let figure = self.received.figures.get(&writer.site);
        let is_bound = sender.members.binding(peer, bucket).is_some_and(|binding| binding.receives);
        objects_until(figure.as_ref().map(|it| &it.table), bucket, is_bound, writer.is_two_way)
    }

    /// Returns a local time before which no peer can change the past of any bucket.
    fn horizon_of_site(&self) -> Receipt {
        let sites: Vec<String> = {
            let set = self.received.sender.status.rules.borrow();
            set.peers.values().map(|doc| doc.site_id.clone()).collect()
        };
        let horizon = |site: &String| {
            let figure = self.received.figures.get(site);
            let until = all_objects_until(figure.as_ref().map(|it| &it.table))?;
            Some(self.local_time(site, until))
        };
        sites.iter().filter_map(horizon).min().map_or(Receipt::NoSources, Receipt::Until)
    }

    /// Converts a time by a peer's clock. An unknown one, which is 0, stays unknown.
    fn local_time(&self, site: &str, millis: u64) -> u64 {
        let ahead_millis = if millis == 0 { 0 } else { self.received.ahead_millis(site) };
        millis.saturating_add_signed(ahead_millis.saturating_neg())
    }

    /// Returns the local time before which a peer can no longer change the past of a bucket, or `None` if it cannot at all.
    fn horizon(&self, writer: &Writer, bucket: &str) -> Option<u64> {
        let site = &writer.site;
        let for_scans = self.objects_received_until(writer, &self.received.heard(site), bucket)?;

        // Unlike a scan, a view needs no rules, so the time of a disconnected link counts too.
        let reported = self.received.figures.get(site).and_then(|it| it.table.time_of(it.table.buckets.get(bucket)?));
        let until = for_scans.max(reported.unwrap_or(0));

        // A standby has written nothing since its term began. Either site's clock may have dated the term, so both must agree.
        let local_until = self.local_time(site, until);
        let is_idle_standby = |own: &Group| {
            let is_standby = own.consent.peers.contains(site) && own.term.active.as_ref().is_some_and(|it| it != site);
            is_standby && until.min(local_until) >= own.term.at
        };
        if self.received.sender.refill.outages.find(bucket, is_idle_standby).is_some() {
            return None;
        }
        Some(local_until)
    }

    /// Returns until when this site has a peer's changes to a bucket and its rules, or `None` if the peer does not send it.
    fn received_until(&self, writer: &Writer, heard: &Heard, bucket: &str) -> Option<u64> {
        let (sender, peer) = (&self.received.sender, writer.peer.as_str());
        let objects = self.objects_received_until(writer, heard, bucket)?;

        // Only an exchange of settings has a time. Offers are exchanged at the end of each round.
        if !sender.members.shares_expiry(peer, bucket) {
            return Some(objects);
        }

        let compared_at = sender.members.with(peer, |_, known| {
            // Idle members would take some seconds to compare their settings again.
            if known.contact.state == MemberState::Ready {
                known.exchanges.wake();
            }
            // A written rule can outlast the membership, and no exchange follows then.
            let has_ended = matches!(known.contact.state, MemberState::AwaitingConsent | MemberState::Unsupported);
            (!has_ended).then(|| known.contact.compared_at.unwrap_or(0))
        });
        Some(compared_at.flatten().map_or(objects, |at| objects.min(at)))
    }
}

/// Lists the offers that a round needs before it ends. They are exchanged last, so that a peer which is down causes no calls.
fn due_exchanges(bucket: &str, found: &[Source], round_until: u64) -> Vec<Exchange> {
    if found.iter().any(|source| source.until < round_until) {
        return Vec::new();
    }
    let two_way = found.iter().filter(|source| source.writer.is_two_way);
    two_way.map(|source| (source.writer.peer.clone(), bucket.to_owned())).collect()
}

/// Returns how long a wait goes unreported. A full site can neither take the changes nor free space, so it does not recover.
fn grace_millis(is_silent: bool, is_full: bool) -> u64 {
    if is_silent || is_full { SILENT_GRACE_MILLIS } else { BEHIND_GRACE_MILLIS }
}

/// Returns until when this site has a peer's changes to the objects of a bucket, which is 0 if that is unknown. Returns `None`
/// if the peer does not send the bucket. `table` is the peer's last report, and `is_bound` says whether site replication
/// receives the bucket from it.
fn objects_until(table: Option<&Table>, bucket: &str, is_bound: bool, is_two_way: bool) -> Option<u64> {
    // A site that only receives may be unable to connect to its peer, and then never gets a report.
    let Some(table) = table else { return is_two_way.then_some(0) };

    // The bucket may have been shared after the report.
    let Some(entry) = table.buckets.get(bucket) else { return if is_bound { table.listed_at } else { None } };

    match entry.behind {
        // The peer has another bucket of that name.
        Some((_, Cause::Conflict)) => None,
        // Even without a backlog, such a link may have changed rules to send.
        Some((_, Cause::Disconnected)) => Some(0),
        _ => Some(table.time_of(entry).unwrap_or(0)),
    }
}

/// Like [`objects_until`], but for all buckets at once.
fn all_objects_until(table: Option<&Table>) -> Option<u64> {
    let Some(table) = table else { return Some(0) };
    let sends_nothing = table.buckets.is_empty() && table.listed_at.is_none();
    (!sends_nothing).then(|| table.until(|_| true).unwrap_or(0))
}

impl Holdup {
    fn condition(&self, peer: &str, is_full: bool) -> Condition {
        let remove = format!("isthmus peer remove {}", shell_word(peer));
        let remedy = match (&self.suspended_by, &self.member) {
            (Some(resource), _) => format!("it is suspended here, so change spec.suspend of {resource}"),
            _ if !self.is_silent && is_full => "this site is too full to take them, so add or free space".to_owned(),
            _ if !self.is_silent => format!("run isthmus status at {peer}"),
            (None, Some(site)) => format!("if it is lost, run: isthmus failover force --lost {site}, or {remove}"),
            (None, None) => format!("if it is lost, run: {remove}"),
        };
        let buckets = some_of(&self.buckets, ", ");
        let message = format!("expiry waits for {peer}: its changes may cancel what is due in {buckets}; {remedy}");
        Condition::new(&format!("Peer/{peer}"), Code::ExpiryWaits, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::received::table::Entry;

    fn table(behind: Option<(Option<u64>, Cause)>) -> Table {
        let buckets = [("logs".to_owned(), Entry { behind, ..Entry::default() })].into();
        Table { usual: Some(30), listed_at: Some(20), has_all_buckets: false, buckets }
    }

    #[test]
    fn a_bucket_has_the_time_of_its_oldest_change_that_may_be_missing() {
        let until = |behind| objects_until(Some(&table(behind)), "logs", false, false);
        assert_eq!(until(None), Some(30));
        assert_eq!(until(Some((Some(10), Cause::Parked))), Some(10));
        assert_eq!(until(Some((None, Cause::Pending))), Some(0));
        assert_eq!(until(Some((Some(30), Cause::Disconnected))), Some(0));
        assert_eq!(until(Some((None, Cause::Conflict))), None);
    }

    #[test]
    fn the_time_of_all_buckets_is_that_of_the_slowest() {
        let until = |behind| all_objects_until(Some(&table(behind)));
        assert_eq!(until(None), Some(20), "a bucket may have been shared since the list was made");
        assert_eq!(until(Some((Some(10), Cause::Parked))), Some(10));
        assert_eq!(until(Some((None, Cause::Backfill))), Some(0));
        assert_eq!([all_objects_until(None), all_objects_until(Some(&Table::default()))], [Some(0), None]);
    }

    #[test]
    fn a_round_needs_the_offers_of_two_way_peers_once_all_objects_have_arrived() {
        let source = |peer: &str, is_two_way: bool, until: u64| Source {
            writer: Writer { peer: peer.into(), site: peer.into(), is_two_way },
            is_silent: false,
            until,
        };
        let found = [source("fra", true, 30), source("ams", false, 20)];
        assert_eq!(due_exchanges("logs", &found, 20), [("fra".to_owned(), "logs".to_owned())]);
        assert!(due_exchanges("logs", &found, 21).is_empty());
    }

    #[test]
    fn a_full_site_reports_its_wait_as_soon_as_one_for_a_silent_peer() {
        assert_eq!(grace_millis(false, true), grace_millis(true, false));
        assert!(grace_millis(false, true) < grace_millis(false, false));
    }

    #[test]
    fn a_peer_that_is_suspended_here_is_not_taken_for_lost() {
        let silent = Holdup { buckets: vec!["logs".into()], is_silent: true, ..Holdup::default() };
        assert!(silent.condition("fra", false).message.ends_with("isthmus peer remove fra"));

        let suspended = Holdup { suspended_by: Some("Peer fra".into()), ..silent };
        assert!(suspended.condition("fra", false).message.ends_with("change spec.suspend of Peer fra"));
    }

    #[test]
    fn a_grant_alone_makes_no_source() {
        let (reported, sends_nothing) = (table(None), Table::default());
        assert_eq!(objects_until(Some(&reported), "other", false, true), None, "an archive has a grant for a failback");
        assert_eq!(objects_until(Some(&reported), "other", true, true), Some(20));
        assert_eq!(objects_until(Some(&sends_nothing), "logs", true, true), None);
        assert_eq!([false, true].map(|is_two_way| objects_until(None, "logs", true, is_two_way)), [None, Some(0)]);
    }
}
