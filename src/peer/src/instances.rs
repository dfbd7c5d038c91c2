//! Admits one running instance of each site, so that a started copy of a site's directory changes nothing at its peers.
//!
//! A sender names its [`Instance`] in Hello. The receiver's [`Instances`] admit it unless another one that they knew earlier
//! still has a connection on which it is heard. After a restart, a takeover or a restore, the earlier one has none. The
//! replicators of one site count as one instance, because they name the same run of their store.
use super::arrivals::Arrivals;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A process that is silent for this long is gone, although its connection is open. It answers a ping every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A process that is silent for this long has missed a ping, so its successor waits for the verdict instead of connecting again.
const FADING_AFTER: Duration = Duration::from_millis(2250);
const FADING_POLL: Duration = Duration::from_millis(50);
/// How long the admitted process must be heard beside a refused one, before that counts as a duplicate. Until then it may be a
/// predecessor that is shutting down. The refused one changes nothing at the peer meanwhile.
const OVERLAP_MIN: Duration = Duration::from_secs(5);
/// How long a known duplicate waits for the original, which may only be restarting or reconnecting.
const DUPLICATE_WAIT: Duration = Duration::from_secs(30);
/// A refused process that has not tried again for this long has stopped.
const ATTEMPT_PAUSE_MAX: Duration = Duration::from_secs(15);
/// The most processes without a connection that are remembered of one site.
const PROCESSES_MAX: usize = 16;

/// The entries among the features in a sender's Hello. Version 0.4.0 sends none, and ignores them.
const PROCESS: &str = "process=";
const RUN: &str = "run=";
const KNOWN_DUPLICATE: &str = "duplicate";

/// The reasons with which a receiver closes the connection of a process that it does not admit.
pub(crate) const STILL_CONNECTED: &str = "another process of this site is still connected";
const DUPLICATE: &str = "the peer takes changes only from the process that it knew first with this site's identity; \
                         stop the one that was started from a copy or a backup";

/// This replicator, as it introduces itself to peers.
#[derive(Debug)]
pub struct Instance {
    /// A random number that no other replicator or restart has.
    pub process: u64,
    /// Identifies the present run of the site's store, once that is known.
    pub run: Mutex<Option<u64>>,
    /// Whether a peer has refused this process as a duplicate. The process says so itself, because a peer that restarts forgets it.
    is_duplicate: AtomicBool,
    /// When a peer last refused this process in favour of another one, unless a peer has admitted it since.
    refused_at: Mutex<Option<Instant>>,
}

impl PartialEq for Instance {
    fn eq(&self, other: &Self) -> bool {
        self.process == other.process
    }
}

impl Eq for Instance {}

impl Instance {
    pub fn new(process: u64) -> Self {
        Instance { process, run: Mutex::default(), is_duplicate: AtomicBool::new(false), refused_at: Mutex::default() }
    }

    /// Whether a peer has refused this process as a duplicate, and none has admitted it since.
    pub fn is_duplicate(&self) -> bool {
        self.is_duplicate.load(Ordering::Relaxed)
    }

    /// Whether a peer has just refused this process in favour of another one. That may also be a predecessor that is about to end.
    pub fn is_refused(&self) -> bool {
        self.refused_at.lock().is_some_and(|at| at.elapsed() < ATTEMPT_PAUSE_MAX)
    }

    pub(crate) fn to_features(&self) -> Vec<String> {
        let mut features = vec![format!("{PROCESS}{}", self.process)];
        features.extend(self.run.lock().map(|run| format!("{RUN}{run}")));
        features.extend(self.is_duplicate().then(|| KNOWN_DUPLICATE.to_owned()));
        features
    }

    pub(crate) fn note_admission(&self) {
        self.is_duplicate.store(false, Ordering::Relaxed);
        *self.refused_at.lock() = None;
    }

    /// Takes the reason with which a peer has answered Hello, and returns whether it is about another instance.
    pub(crate) fn note_refusal(&self, reason: &str) -> bool {
        self.is_duplicate.fetch_or(reason == DUPLICATE, Ordering::Relaxed);
        let is_about_another = reason == DUPLICATE || reason == STILL_CONNECTED;
        if is_about_another {
            *self.refused_at.lock() = Some(Instant::now());
        }
        is_about_another
    }
}

/// What a receiver remembers of one process of a peer.
#[derive(Default)]
struct Process {
    run: Option<u64>,
    /// The order of the first admissions. The replicators of one site share a rank.
    rank: Option<u64>,
    connections: usize,
    heard_at: Option<Instant>,
    /// The first and the last of its present series of refusals.
    refused: Option<(Instant, Instant)>,
    is_duplicate: bool,
}

impl Process {
    fn is_alive(&self) -> bool {
        self.connections > 0 && self.heard_at.is_some_and(|at| at.elapsed() < SILENCE_MAX)
    }

    fn precedes(&self, rank: Option<u64>) -> bool {
        self.rank.is_some_and(|own| rank.is_none_or(|other| own < other))
    }

    fn is_trying(&self) -> bool {
        self.refused.is_some_and(|(_, last)| last.elapsed() < ATTEMPT_PAUSE_MAX)
    }
}

/// The processes of one peer, by their numbers.
type Processes = BTreeMap<u64, Process>;

/// The processes that have connected to this replicator.
pub struct Instances {
    started_at: Instant,
    /// By Peer name. No other lock is taken while this one is held.
    peers: Mutex<BTreeMap<String, Processes>>,
    /// What has arrived from the admitted processes, by Peer name.
    arrivals: Mutex<BTreeMap<String, Arc<Arrivals>>>,
}

impl Default for Instances {
    fn default() -> Self {
        Instances { started_at: Instant::now(), peers: Mutex::default(), arrivals: Mutex::default() }
    }
}

impl Instances {
    /// Decides about a connection whose Hello has these features. A sender that names no process is always admitted.
    ///
    /// # Errors
    /// The reason to tell a sender that is refused.
    pub(crate) fn admit(self: &Arc<Self>, peer: &str, features: &[String]) -> Result<Option<Presence>, &'static str> {
        let number = |prefix: &str| features.iter().find_map(|it| it.strip_prefix(prefix)?.parse::<u64>().ok());
        let Some(process) = number(PROCESS) else { return Ok(None) };
        let is_known_duplicate = features.iter().any(|it| it == KNOWN_DUPLICATE);

        let mut peers = self.peers.lock();
        let all = peers.entry(peer.into()).or_default();
        let mut own = all.remove(&process).unwrap_or_default();
        own.run = number(RUN).or(own.run);
        let verdict = self.judge(&mut own, all, is_known_duplicate);
        forget_oldest(all);
        all.insert(process, own);
        verdict.map(|()| Some(Presence { instances: self.clone(), peer: peer.into(), process }))
    }

    /// Like [`Instances::admit`], but admits the successor of a frozen process as soon as that counts as gone, which is within 3 s.
    pub(crate) async fn admit_soon(
        self: &Arc<Self>,
        peer: &str,
        features: &[String],
    ) -> Result<Option<Presence>, &'static str> {
        loop {
            match self.admit(peer, features) {
                Err(STILL_CONNECTED) if !self.is_heard(peer) => tokio::time::sleep(FADING_POLL).await,
                verdict => return verdict,
            }
        }
    }

    fn is_heard(&self, peer: &str) -> bool {
        let is_heard = |it: &Process| it.connections > 0 && it.heard_at.is_some_and(|at| at.elapsed() < FADING_AFTER);
        self.peers.lock().get(peer).is_some_and(|all| all.values().any(is_heard))
    }

    /// Admits or refuses a process, and records that in it.
    fn judge(&self, own: &mut Process, others: &Processes, is_known_duplicate: bool) -> Result<(), &'static str> {
        let now = Instant::now();
        let siblings = others.values().filter(|other| own.run.is_some() && other.run == own.run);
        own.rank = siblings.filter_map(|other| other.rank).chain(own.rank).min();
        let rank = own.rank;
        let earlier = || others.values().filter(|other| other.precedes(rank));
        let heard_at = earlier().filter_map(|other| other.heard_at).max();

        // A replicator that has just started cannot know whether the original is about to connect.
        let may_be_known = heard_at.is_some() || rank.is_none();
        let awaits_original =
            is_known_duplicate && may_be_known && heard_at.unwrap_or(self.started_at).elapsed() < DUPLICATE_WAIT;
        if !awaits_original && !earlier().any(Process::is_alive) {
            let next_rank = others.values().filter_map(|other| other.rank).max().map_or(0, |last| last + 1);
            own.rank = Some(rank.unwrap_or(next_rank));
            own.connections += 1;
            (own.heard_at, own.refused, own.is_duplicate) = (Some(now), None, false);
            return Ok(());
        }

        // A process that cannot name its store's run yet may be another replicator of the same site.
        let since = own.refused.filter(|_| own.is_trying()).map_or(now, |(first, _)| first);
        let has_overlapped = own.run.is_some() && heard_at.is_some_and(|at| at >= since + OVERLAP_MIN);
        own.refused = Some((since, now));
        own.is_duplicate = is_known_duplicate || has_overlapped;
        Err(if own.is_duplicate { DUPLICATE } else { STILL_CONNECTED })
    }

    /// Records the run of its store that an admitted process names, which changes when only the store restarts.
    pub fn note_run(&self, peer: &str, process: u64, run: u64) {
        if let Some(known) = self.peers.lock().get_mut(peer).and_then(|all| all.get_mut(&process)) {
            known.run = Some(run);
        }
    }

    /// Returns the record of when bytes have arrived from a peer.
    pub fn arrivals(&self, peer: &str) -> Arc<Arrivals> {
        self.arrivals.lock().entry(peer.into()).or_default().clone()
    }

    /// Returns the names of the peers of which a second instance keeps connecting.
    pub fn duplicated_peers(&self) -> Vec<String> {
        let has_duplicate = |all: &Processes| all.values().any(|it| it.is_duplicate && it.is_trying());
        self.peers.lock().iter().filter(|(_, all)| has_duplicate(all)).map(|(peer, _)| peer.clone()).collect()
    }
}

fn forget_oldest(all: &mut Processes) {
    let mut gone = Vec::from_iter(all.iter().filter(|(_, it)| it.connections == 0).map(|(id, it)| (it.heard_at, *id)));
    gone.sort_unstable();
    for (_, id) in gone.iter().rev().skip(PROCESSES_MAX) {
        all.remove(id);
    }
}

/// One open connection of an admitted process.
pub(crate) struct Presence {
    instances: Arc<Instances>,
    peer: String,
    process: u64,
}

impl Presence {
    /// Records that the process is heard, and returns whether it may stay. It may not once an earlier one has returned.
    pub fn renew(&self) -> bool {
        let mut peers = self.instances.peers.lock();
        let Some(all) = peers.get_mut(&self.peer) else { return true };
        let Some(own) = all.get_mut(&self.process) else { return true };
        own.heard_at = Some(Instant::now());
        let rank = own.rank;
        !all.values().any(|other| other.precedes(rank) && other.is_alive())
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let mut peers = self.instances.peers.lock();
        if let Some(own) = peers.get_mut(&self.peer).and_then(|all| all.get_mut(&self.process)) {
            own.connections = own.connections.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    fn instance(process: u64, run: u64) -> Instance {
        let instance = Instance::new(process);
        *instance.run.lock() = Some(run);
        instance
    }

    fn connect(receiver: &Arc<Instances>, sender: &Instance) -> Option<Presence> {
        receiver.admit("fra", &sender.to_features()).unwrap_or_else(|reason| {
            assert!(sender.note_refusal(reason));
            None
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_replicator_a_restart_and_a_takeover_are_admitted() {
        let receiver = Arc::new(Instances::default());
        let replicators = [instance(1, 10), instance(2, 10)].map(|it| connect(&receiver, &it).unwrap());
        assert!(replicators.iter().all(Presence::renew));
        drop(replicators);

        let _restarted = connect(&receiver, &instance(3, 11)).unwrap();
        let successor = instance(4, 12);
        assert!(connect(&receiver, &successor).is_none());
        advance(SILENCE_MAX).await;
        assert!(connect(&receiver, &successor).is_some());
        assert!(receiver.duplicated_peers().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_knows_of_its_first_refusal_until_it_is_admitted_or_the_peer_is_gone() {
        let receiver = Arc::new(Instances::default());
        let _original = connect(&receiver, &instance(1, 10)).unwrap();
        let [admitted, abandoned] = [instance(2, 11), instance(3, 12)];
        for second in [&admitted, &abandoned] {
            assert!(connect(&receiver, second).is_none());
            assert!(second.is_refused() && !second.is_duplicate());
        }

        admitted.note_admission();
        assert!(!admitted.is_refused());
        advance(ATTEMPT_PAUSE_MAX).await;
        assert!(!abandoned.is_refused());
    }

    #[tokio::test(start_paused = true)]
    async fn the_successor_of_a_frozen_process_needs_no_second_attempt() {
        let receiver = Arc::new(Instances::default());
        let _frozen = connect(&receiver, &instance(1, 10)).unwrap();
        let features = instance(2, 11).to_features();
        assert!(receiver.admit_soon("fra", &features).await.is_err());

        advance(FADING_AFTER).await;
        assert!(receiver.admit_soon("fra", &features).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_refused_across_restarts_and_gives_way_when_the_original_returns() {
        let receiver = Arc::new(Instances::default());
        let original = connect(&receiver, &instance(1, 10)).unwrap();
        let copy = instance(2, 11);
        for _ in 0..4 {
            assert!(original.renew() && connect(&receiver, &copy).is_none());
            advance(Duration::from_secs(2)).await;
        }
        assert_eq!(receiver.duplicated_peers(), ["fra"]);

        drop(original);
        assert!(connect(&receiver, &copy).is_none(), "the original restarts");
        assert!(connect(&Arc::default(), &copy).is_none(), "the receiver restarts");
        let restarted = instance(3, 12);
        assert!(connect(&receiver, &restarted).is_some());

        advance(DUPLICATE_WAIT).await;
        let admitted = connect(&receiver, &copy).unwrap();
        let _returned = connect(&receiver, &restarted).unwrap();
        assert!(!admitted.renew());
    }
}
