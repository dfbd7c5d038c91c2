//! Enforces the limits that links share: bandwidth per rule, per peer and per site, and the site's number of versions
//! in flight. A body is charged in small chunks as it is read, so a large object does not block other transfers for
//! long, and what compression saves is refunded, so that the limits count the bytes on the wire. `outbound/links.rs` sets
//! the limits from the resources.
use super::copy_order::CopyOrder;
use super::delta::Deltas;
use super::early::Early;
use super::fullness::Fullness;
use super::open_reads::OpenReads;
use super::order::LinkOrder;
use crate::outbound::namesakes::NamesakeCheck;
use crate::outbound::offers::Courier;
use crate::sharing::members::clearance::Clearance;
use futures::StreamExt;
use isthmus_link::token_bucket::{Class, TokenBucket};
use isthmus_peer::client::meter::Waiting;
use isthmus_peer::{Accounting, OnSent};
use isthmus_report::transport::TransportLimit;
use isthmus_rule::Resources;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use storage_object::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The most bytes that are charged at once: few enough that an interactive version soon gets its turn on a slow connection.
const SLICE_BYTES: u64 = 64 << 10;

/// One shared bandwidth limit.
struct Limit {
    bucket: Mutex<TokenBucket>,
    /// In each class one caller waits for the token bucket, and the others queue behind it in order.
    lanes: [tokio::sync::Mutex<()>; 2],
    /// Number of interactive callers that wait.
    interactive: AtomicUsize,
    began: Instant,
    /// When a caller last had to wait.
    reached_at: Mutex<Option<Instant>>,
}

impl Default for Limit {
    fn default() -> Self {
        let (bucket, lanes, interactive, reached_at) = Default::default();
        Limit { bucket, lanes, interactive, reached_at, began: Instant::now() }
    }
}

impl Limit {
    fn is_reached(&self) -> bool {
        self.reached_at.lock().is_some_and(|at| at.elapsed() < 2 * RECHECK_AFTER)
    }

    fn now_micros(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Waits until this many bytes may be sent. If the future is dropped while waiting, nothing was charged.
    async fn take(&self, bytes: u64, class: Class) {
        // On a busy runtime, a queue forms at the lane even if nobody sleeps in it.
        if !self.bucket.lock().is_limited() {
            return;
        }
        let _waits = (class == Class::Interactive).then(|| Waiting::new(&self.interactive));
        let _turn = self.lanes[usize::from(class == Class::Bulk)].lock().await;
        loop {
            let now = self.now_micros();
            let is_wanted = self.interactive.load(Ordering::Relaxed) > 0;
            let Err(at) = self.bucket.lock().take(now, bytes, class, is_wanted) else { return };
            *self.reached_at.lock() = Some(Instant::now());
            // Wakes at least every second, so that a limit that was lifted is noticed.
            let pause = Duration::from_micros(at.saturating_sub(now)).clamp(Duration::from_millis(1), RECHECK_AFTER);
            tokio::time::sleep(pause).await;
        }
    }
}

/// Waits until this many bytes may be sent under all of these limits, slice by slice. Returns the time waited at each
/// of them.
async fn charge<const N: usize>(limits: [&Limit; N], bytes: u64, class: impl Fn() -> Class) -> [Duration; N] {
    let (mut left, mut waited) = (bytes, [Duration::ZERO; N]);
    while left > 0 {
        let slice = left.min(SLICE_BYTES);
        for (limit, waited) in limits.iter().zip(&mut waited) {
            let began = Instant::now();
            limit.take(slice, class()).await;
            *waited += began.elapsed();
        }
        left -= slice;
    }
    waited
}

/// Longest wait before a limit is checked again, since it may have changed.
const RECHECK_AFTER: Duration = Duration::from_secs(1);

/// The number of versions a site has in flight to all peers together.
struct Flights {
    permits: Mutex<(usize, Arc<Semaphore>)>,
    /// As in [`Limit`]: one caller of each class waits at a time, so that a queue of bulk versions never delays all
    /// the others.
    lanes: [tokio::sync::Mutex<()>; 2],
}

impl Default for Flights {
    fn default() -> Self {
        Flights {
            permits: Mutex::new((Semaphore::MAX_PERMITS, Arc::new(Semaphore::new(Semaphore::MAX_PERMITS)))),
            lanes: Default::default(),
        }
    }
}

/// What the links of one rule share: its bandwidth and its class.
#[derive(Default)]
struct RuleLimits {
    limit: Arc<Limit>,
    is_bulk: AtomicBool,
}

/// All bandwidth and concurrency limits of a site.
#[derive(Default)]
pub struct SiteLimits {
    rules: Mutex<BTreeMap<String, Arc<RuleLimits>>>,
    peers: Mutex<BTreeMap<String, Arc<Limit>>>,
    site: Arc<Limit>,
    flights: Arc<Flights>,
    deltas: Deltas,
}

/// Index of the limit on versions in flight among [`LIMITS`].
const TRANSFERS: usize = 3;

/// The bandwidth and concurrency limits that apply to one link.
#[derive(Clone)]
pub struct LinkLimits {
    rule: Arc<RuleLimits>,
    peer: Arc<Limit>,
    site: Arc<Limit>,
    flights: Arc<Flights>,
    /// Microseconds that versions of the link have waited, per limit in the order of [`LIMITS`].
    waited: Arc<[AtomicU64; 4]>,
    pub(super) open_reads: Arc<OpenReads>,
    pub(crate) copies: Arc<CopyOrder>,
    pub(crate) order: Arc<LinkOrder>,
    pub(crate) fullness: Arc<Fullness>,
    pub deltas: Deltas,
    pub early: Early,
    /// The bytes of object data that the link has sent since its last measurement, after compression and deltas.
    pub wire_bytes: Arc<AtomicU64>,
    /// Settles the frames of the link's versions.
    pub(super) account: Arc<Account>,
    /// Whether the data is bulk, whatever the class of its rule.
    yields: bool,
    /// Holds versions back until the peer has the settings of their bucket.
    pub(crate) clearance: Option<Arc<Clearance>>,
    /// Holds versions back until the peer enforces the restrictions of their bucket.
    pub(crate) courier: Option<Arc<Courier>>,
    /// Holds versions back while they would merge two unrelated buckets.
    pub(crate) namesakes: Option<Arc<NamesakeCheck>>,
    /// Bodies that are charged in advance take turns. Otherwise all would finish waiting together, and be sent as one burst.
    advance_turn: Arc<tokio::sync::Mutex<()>>,
    /// One version of the link waits for a transfer slot at a time, so that its backlog does not delay other links.
    transfer_turn: Arc<tokio::sync::Mutex<()>>,
}

/// Settles a link's frames with its bandwidth limits.
pub(super) struct Account {
    limits: [Arc<Limit>; 3],
    wire_bytes: Arc<AtomicU64>,
    /// Takes the refunds for the destination's own limit. The link's state machine charges that limit, and only for versions.
    copies: Option<Arc<CopyOrder>>,
    /// Whether there is such a limit. It delays the next version instead of this one, so it always counts as reached.
    has_destination_limit: AtomicBool,
    sent_bytes: AtomicU64,
}

impl Account {
    /// Returns the wire bytes that this account has settled since the last call.
    pub fn take_sent_bytes(&self) -> u64 {
        self.sent_bytes.swap(0, Ordering::Relaxed)
    }

    /// Returns a new account with the same limits, for an early chunk.
    pub fn for_early_chunk(&self) -> Arc<Account> {
        let (limits, wire_bytes) = (self.limits.clone(), self.wire_bytes.clone());
        let has_destination_limit = AtomicBool::new(self.has_destination_limit.load(Ordering::Relaxed));
        Arc::new(Account { limits, wire_bytes, copies: None, has_destination_limit, sent_bytes: AtomicU64::new(0) })
    }
}

impl Accounting for Account {
    fn sent(&self, plain_bytes: u64, wire_bytes: u64) {
        self.wire_bytes.fetch_add(wire_bytes, Ordering::Relaxed);
        self.sent_bytes.fetch_add(wire_bytes, Ordering::Relaxed);
        if wire_bytes == plain_bytes {
            return;
        }

        for limit in &self.limits {
            limit.bucket.lock().settle(limit.now_micros(), plain_bytes, wire_bytes);
        }
        if let Some(copies) = &self.copies {
            copies.saved_bytes.fetch_add(plain_bytes.saturating_sub(wire_bytes), Ordering::Relaxed);
        }
    }

    fn is_limited(&self) -> bool {
        self.has_destination_limit.load(Ordering::Relaxed) || self.limits.iter().any(|limit| limit.is_reached())
    }
}

impl SiteLimits {
    /// Updates the limits from the resources, and removes those of deleted rules and peers.
    pub fn set(&self, set: &Resources, site: &str) {
        let mut rules = self.rules.lock();
        let uids: HashSet<_> = set.rules.values().map(|rule| &rule.uid).collect();
        rules.retain(|uid, _| uids.contains(uid));
        for rule in set.rules.values() {
            let limits = rules.entry(rule.uid.clone()).or_default();
            limits.limit.bucket.lock().set(rule.bandwidth);
            limits.is_bulk.store(rule.is_bulk, Ordering::Relaxed);
        }
        let mut peers = self.peers.lock();
        peers.retain(|name, _| set.far(name).is_some());
        let sites = set.peers.iter().map(|(name, peer)| (name, peer.bandwidth));
        for (name, bandwidth) in sites.chain(set.foreign.iter().map(|(name, target)| (name, target.bandwidth))) {
            peers.entry(name.clone()).or_default().bucket.lock().set(bandwidth);
        }
        let Some(own) = set.sites.get(site) else { return };
        self.site.bucket.lock().set(own.bandwidth);
        let most = own.transfers_max.unwrap_or(Semaphore::MAX_PERMITS).clamp(1, Semaphore::MAX_PERMITS);
        let mut permits = self.flights.permits.lock();
        if permits.0 != most {
            // Transfers that started under the previous limit finish beside the new ones, so the new limit can be
            // exceeded briefly.
            *permits = (most, Arc::new(Semaphore::new(most)));
        }
    }

    /// The limits that apply to the link of a rule to a peer.
    pub fn of(&self, rule: &str, peer: &str) -> LinkLimits {
        let rule = self.rules.lock().entry(rule.into()).or_default().clone();
        self.of_link(rule, peer)
    }

    /// The limits that apply to bulk data for a peer that belongs to no rule.
    pub(crate) fn of_peer(&self, peer: &str) -> LinkLimits {
        let rule = Arc::new(RuleLimits { limit: Arc::default(), is_bulk: true.into() });
        self.of_link(rule, peer)
    }

    fn of_link(&self, rule: Arc<RuleLimits>, peer: &str) -> LinkLimits {
        let peer = self.peers.lock().entry(peer.into()).or_default().clone();
        let copies = Arc::<CopyOrder>::default();
        let wire_bytes = Arc::<AtomicU64>::default();
        let account = Account {
            limits: [&rule.limit, &peer, &self.site].map(Arc::clone),
            wire_bytes: wire_bytes.clone(),
            copies: Some(copies.clone()),
            has_destination_limit: AtomicBool::new(false),
            sent_bytes: AtomicU64::new(0),
        };

        LinkLimits {
            rule,
            peer,
            site: self.site.clone(),
            flights: self.flights.clone(),
            waited: Arc::default(),
            open_reads: Arc::default(),
            copies,
            order: Arc::default(),
            fullness: Arc::default(),
            deltas: self.deltas.for_link(),
            early: Early::default(),
            wire_bytes,
            account: Arc::new(account),
            yields: false,
            clearance: None,
            courier: None,
            namesakes: None,
            advance_turn: Arc::default(),
            transfer_turn: Arc::default(),
        }
    }
}

/// The bandwidth limit of one ReplicationJob. It applies in addition to the limits of the links that the job uses.
#[derive(Default)]
pub struct JobLimit(Limit);

impl JobLimit {
    /// Sets the job's bandwidth limit in bytes per second, or removes it with `None`.
    pub fn set(&self, bytes_per_second: Option<u64>) {
        self.0.bucket.lock().set(bytes_per_second);
    }

    /// Whether the job currently has a bandwidth limit.
    pub fn is_limited(&self) -> bool {
        self.0.bucket.lock().is_limited()
    }

    /// Waits until the job's bandwidth limit allows a version of this size. Call it before reading the version, so that no
    /// data is held in memory while waiting.
    pub async fn pass(&self, bytes: u64) {
        charge([&self.0], bytes, || Class::Interactive).await;
    }
}

impl LinkLimits {
    fn class(&self) -> Class {
        if self.yields || self.rule.is_bulk.load(Ordering::Relaxed) { Class::Bulk } else { Class::Interactive }
    }

    /// Returns the same limits for data that no client has been told is stored, and that must let versions go first.
    pub(super) fn yielding(&self) -> LinkLimits {
        LinkLimits { yields: true, advance_turn: Arc::default(), ..self.clone() }
    }

    /// The total seconds that versions have waited for each of [`LIMITS`] since the last call.
    pub fn waited_seconds(&self) -> [f64; 4] {
        self.waited.each_ref().map(|at| Duration::from_micros(at.swap(0, Ordering::Relaxed)).as_secs_f64())
    }

    /// Returns the limit that currently delays versions, if there is one.
    pub(crate) fn reached(&self) -> Option<TransportLimit> {
        let free_transfers = self.flights.permits.lock().1.available_permits();
        let limits = [
            (self.site.is_reached(), TransportLimit::SiteBandwidth),
            (self.peer.is_reached(), TransportLimit::PeerBandwidth),
            (self.rule.limit.is_reached(), TransportLimit::RuleBandwidth),
            (free_transfers == 0, TransportLimit::Transfers),
        ];
        limits.into_iter().find_map(|(is_reached, limit)| is_reached.then_some(limit))
    }

    /// Whether a bandwidth limit delays the link now.
    pub fn is_bandwidth_limited(&self) -> bool {
        self.account.is_limited()
    }

    /// Records the limit that the link's state machine enforces, under which saving bytes always pays.
    pub(crate) fn note_destination_limit(&self, bytes_per_second: Option<u64>) {
        self.account.has_destination_limit.store(bytes_per_second.is_some(), Ordering::Relaxed);
    }

    /// Returns the value for [`Outgoing::on_sent`](isthmus_peer::Outgoing::on_sent). It refunds what compression saves, so the body
    /// must be charged with [`LinkLimits::pace`] or [`LinkLimits::pass`].
    pub fn on_sent(&self) -> Option<OnSent> {
        Some(self.account.clone() as OnSent)
    }

    fn add_waited(&self, limit: usize, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.waited[limit].fetch_add(micros, Ordering::Relaxed);
    }

    /// Waits for a transfer slot. The version counts as in flight while the permit is held.
    pub async fn take_off(&self) -> OwnedSemaphorePermit {
        let permits = || self.flights.permits.lock().clone();
        if let (Semaphore::MAX_PERMITS, unlimited) = permits()
            && let Ok(permit) = unlimited.try_acquire_owned()
        {
            return permit;
        }
        let began = Instant::now();
        let _own_turn = self.transfer_turn.lock().await;
        let _turn = self.flights.lanes[usize::from(self.class() == Class::Bulk)].lock().await;
        let permit = permits().1.acquire_owned().await.expect("the semaphore is never closed");
        self.add_waited(TRANSFERS, began.elapsed());
        permit
    }

    /// Waits until the link's bandwidth limits allow sending this many bytes.
    pub async fn pass(&self, bytes: u64) {
        let takes_turn = bytes > SLICE_BYTES && self.piece_bytes() != usize::MAX;
        let _turn = if takes_turn { Some(self.advance_turn.lock().await) } else { None };
        let times = charge([&self.rule.limit, &self.peer, &self.site], bytes, || self.class()).await;
        for (limit, time) in times.into_iter().enumerate() {
            self.add_waited(limit, time);
        }
    }

    /// Wraps a body so that each chunk is charged against the bandwidth limits. Chunks are small enough for every body
    /// to make progress every few seconds, because servers close idle connections.
    pub fn pace(&self, body: Body) -> Body {
        let paced =
            futures::stream::unfold((self.clone(), body, bytes::Bytes::new()), async |(limits, mut body, mut rest)| {
                if rest.is_empty() {
                    match body.next().await? {
                        Ok(chunk) => rest = chunk,
                        Err(e) => return Some((Err(e), (limits, body, rest))),
                    }
                }
                let chunk = rest.split_to(limits.piece_bytes().min(rest.len()));
                limits.pass(chunk.len() as u64).await;
                Some((Ok(chunk), (limits, body, rest)))
            });
        paced.boxed()
    }

    /// Most bytes to pass on at once.
    fn piece_bytes(&self) -> usize {
        let limits = [&self.rule.limit, &self.peer, &self.site];
        let least = limits.iter().filter_map(|limit| limit.bucket.lock().slice_bytes()).min();
        least.map_or(usize::MAX, |bytes| usize::try_from(bytes.min(SLICE_BYTES)).unwrap_or(usize::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Links of two rules, the second one bulk, to one peer with a limit of 4 MiB per second.
    fn two_rules() -> (LinkLimits, LinkLimits) {
        let all = SiteLimits::default();
        let (first, second) = (all.of("first", "ams"), all.of("second", "ams"));
        first.peer.bucket.lock().set(Some(4 << 20));
        second.rule.is_bulk.store(true, Ordering::Relaxed);
        (first, second)
    }

    #[tokio::test(start_paused = true)]
    async fn two_rules_to_one_peer_share_its_limit() {
        let (first, second) = two_rules();
        let began = Instant::now();
        tokio::join!(first.pass(1 << 20), second.pass(1 << 20));
        let took = began.elapsed();
        // 0.5 s less the burst; each link by itself would take half of that.
        assert!(took >= Duration::from_millis(380), "2 MiB at 4 MiB/s took {took:?}");
        let [[rule, peer, site, transfers], second] = [first.waited_seconds(), second.waited_seconds()];
        assert!(peer + second[1] >= 0.38, "{peer} and {second:?} s were counted");
        assert!(rule + site + transfers < 0.1, "of what has no limit: {rule}, {site}, {transfers} s");
        assert_eq!(first.waited_seconds(), [0.0; 4], "counted once");
    }

    #[tokio::test(start_paused = true)]
    async fn bodies_that_wait_together_are_released_one_by_one() {
        let (limits, began) = (two_rules().0, Instant::now());
        let released_after = async |_| {
            limits.pass(1 << 20).await;
            began.elapsed()
        };
        let times = futures::future::join_all((0..8).map(released_after)).await;
        assert!(times.windows(2).all(|pair| pair[1] >= pair[0] + Duration::from_millis(200)), "{times:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_counts_the_bytes_on_the_wire() {
        for (rate, body_bytes) in [(64 << 10, 1 << 20), (2 << 20, 1 << 20), (2 << 20, 8 << 10)] {
            let (limits, began) = (two_rules().0, Instant::now());
            limits.peer.bucket.lock().set(Some(rate));
            let account = limits.on_sent().unwrap();
            let wire_bytes = || limits.wire_bytes.load(Ordering::Relaxed);
            while began.elapsed() < Duration::from_mins(2) {
                limits.pass(body_bytes).await;
                account.sent(body_bytes, body_bytes / 8);
                // The bucket rounds each charge down to a microsecond.
                let allowed_bytes = began.elapsed().as_secs_f64() * rate as f64 * 1.001 + SLICE_BYTES as f64;
                assert!(wire_bytes() as f64 <= allowed_bytes, "{} bytes in {:?}", wire_bytes(), began.elapsed());
            }
            assert!(wire_bytes() > rate * 100, "{} bytes in two minutes at {rate} B/s", wire_bytes());
            assert!(account.is_limited() && limits.is_bandwidth_limited());
        }
    }

    #[tokio::test]
    async fn only_the_savings_of_versions_are_refunded_to_the_destinations_limit() {
        let limits = two_rules().0;
        let of_chunk = limits.account.for_early_chunk();
        limits.on_sent().unwrap().sent(1_000, 100);
        of_chunk.sent(5_000, 20);

        assert_eq!(limits.copies.take_saved_bytes(), 900);
        assert_eq!([limits.account.take_sent_bytes(), of_chunk.take_sent_bytes()], [100, 20]);
        assert_eq!(limits.wire_bytes.load(Ordering::Relaxed), 120);
    }

    #[tokio::test(start_paused = true)]
    async fn a_version_goes_before_the_early_chunks_of_its_own_link() {
        let (limits, began) = (two_rules().0, Instant::now());
        let early_chunk = async |_| limits.yielding().pass(8 << 20).await;
        let version = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            limits.pass(4 << 20).await;
            began.elapsed()
        };
        let (_, ended) = tokio::join!(futures::future::join_all((0..3).map(early_chunk)), version);
        assert!(ended < Duration::from_secs(3), "4 MiB at 4 MiB/s ended after {ended:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_allowance_holds_until_it_is_lifted() {
        let (limit, began) = (JobLimit::default(), Instant::now());
        limit.pass(1 << 30).await;
        assert_eq!(began.elapsed(), Duration::ZERO, "without a limit");
        limit.set(Some(1 << 20));
        limit.pass(2 << 20).await;
        assert!(began.elapsed() >= Duration::from_millis(1_700), "2 MiB took {:?}", began.elapsed());
        let lift = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            limit.set(None);
        };
        tokio::join!(limit.pass(1 << 30), lift);
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    }

    #[tokio::test]
    async fn small_interactive_versions_go_before_bulk_and_bulk_still_ends() {
        let (interactive, bulk) = two_rules();
        let load = tokio::spawn(async move { futures::future::join_all((0..16).map(|_| bulk.pass(1 << 20))).await });
        let is_limited = async {
            while interactive.peer.bucket.lock().take(0, 0, Class::Interactive, false).is_ok() {
                tokio::task::yield_now().await;
            }
        };
        is_limited.await;
        for _ in 0..20 {
            interactive.pass(4 << 10).await;
        }
        assert!(!load.is_finished(), "16 MiB of bulk take 4 s, and twenty small versions went before their end");
        load.await.unwrap();
    }

    #[tokio::test]
    async fn versions_in_flight_are_the_sites_and_bulk_does_not_stand_before_all_others() {
        let (interactive, bulk) = two_rules();
        *bulk.flights.permits.lock() = (2, Arc::new(Semaphore::new(2)));
        let in_flight = (bulk.take_off().await, bulk.take_off().await);
        let mut waiting = tokio::task::JoinSet::new();
        for _ in 0..50 {
            let bulk = bulk.clone();
            waiting.spawn(async move {
                let _flight = bulk.take_off().await;
                std::future::pending::<()>().await;
            });
        }
        tokio::task::yield_now().await;
        let taking = interactive.take_off();
        tokio::pin!(taking);
        assert!(futures::poll!(taking.as_mut()).is_pending(), "two fly already");
        drop(in_flight);
        let second = tokio::time::timeout(Duration::from_mins(1), taking).await;
        assert!(second.is_ok(), "one of fifty bulk versions goes before it, not all");
    }

    #[tokio::test]
    async fn without_limits_no_version_queues_behind_another() {
        let limits = SiteLimits::default().of("rule", "ams");
        let _lanes = (limits.flights.lanes[0].lock().await, limits.peer.lanes[0].lock().await);
        let sending = std::pin::pin!(async { (limits.take_off().await, limits.pass(4 << 10).await) });
        assert!(futures::poll!(sending).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn links_take_turns_at_the_transfer_limit() {
        let all = SiteLimits::default();
        *all.flights.permits.lock() = (1, Arc::new(Semaphore::new(1)));
        let (busy, quiet, began) = (all.of("busy", "ams"), all.of("quiet", "ams"), Instant::now());
        let transfer = async |limits: &LinkLimits| {
            let _flight = limits.take_off().await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            began.elapsed().as_secs()
        };
        let ended = futures::future::join_all(std::iter::repeat_n(&busy, 20).chain([&quiet]).map(transfer)).await;
        assert_eq!(ended[20], 3);
    }

    #[tokio::test(start_paused = true)]
    async fn at_any_limit_each_of_many_bodies_keeps_moving() {
        for rate in [1 << 10, 10 << 10, 100 << 10, 1 << 20, 100 << 20] {
            let limits = two_rules().0;
            limits.peer.bucket.lock().set(Some(rate));
            let body = |_| {
                let limits = limits.clone();
                async move {
                    let chunks = futures::stream::iter([Ok(bytes::Bytes::from(vec![0; 1 << 20]))]);
                    let (mut paced, mut moved, mut longest) =
                        (limits.pace(chunks.boxed()), Instant::now(), Duration::ZERO);
                    // As many as fit into a minute and a half at this limit.
                    while moved < limits.peer.began + Duration::from_secs(90) && paced.next().await.is_some() {
                        longest = longest.max(moved.elapsed());
                        moved = Instant::now();
                    }
                    longest
                }
            };
            let longest = futures::future::join_all((0..64).map(body)).await.into_iter().max().unwrap();
            assert!(longest < Duration::from_secs(15), "at {rate} B/s one stood still for {longest:?}");
        }
    }
}
