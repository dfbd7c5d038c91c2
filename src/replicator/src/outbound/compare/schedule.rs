//! Decides when the links to one peer check their buckets (`buckets.rs`).
//!
//! A few links simply poll. Of many links, one at a time asks the peer which buckets have changed and then makes its own check,
//! which carries the positions that reveal data loss. The others wait for news from either site.
use crate::outbound::activity::{Activity, Mode};
use crate::state::signals::{Lanes, Signal, Subscribers, Subscription, Turn, Updates};
use isthmus_peer::client::Connection;
use isthmus_peer::frame::bucket::ChangedBuckets;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How often the peer is asked. A changed configuration, or a corrected bucket, is noticed no later.
const EVERY: Duration = Duration::from_secs(2);
/// Links that must poll do so less often if they are many, but before the peer takes them to be gone.
const POLL_PER_LINK: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_secs(10);
/// How long a peer may take to answer.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bucket checks in flight to one peer, and the most urgent ones beside them. A peer closes a connection that
/// has more than 64 open requests.
const TURNS: usize = 24;
const URGENT_TURNS: usize = 8;

/// What the bucket checks of the links to one peer share.
pub(crate) struct PeerSchedule {
    /// The links to notify of a change, by the name of their destination bucket.
    links: Arc<Subscribers<Signal>>,
    lanes: Lanes,
    /// The token from the peer's last list of changed buckets, and when to request the next. The link that will ask
    /// holds the lock.
    asking: tokio::sync::Mutex<(String, Instant)>,
    /// Whether the peer last said that it is resyncing.
    is_resyncing: Mutex<bool>,
}

impl Default for PeerSchedule {
    fn default() -> Self {
        let (links, is_resyncing) = Default::default();
        let asking = tokio::sync::Mutex::new((String::new(), Instant::now()));
        PeerSchedule { links, lanes: Lanes::new(TURNS, URGENT_TURNS), asking, is_resyncing }
    }
}

/// When one link checks its buckets.
pub(crate) struct Schedule {
    activity: Arc<Activity>,
    peer: Arc<PeerSchedule>,
    signal: Arc<Signal>,
    _subscriptions: [Subscription<Signal>; 2],
}

impl Schedule {
    pub fn new(activity: Arc<Activity>, peer: Arc<PeerSchedule>, bucket: &str, peer_bucket: &str) -> Self {
        let signal = Arc::default();
        let _subscriptions = [activity.others.add(bucket, &signal), peer.links.add(peer_bucket, &signal)];
        Schedule { activity, peer, signal, _subscriptions }
    }

    /// Whether the link waits for change notifications instead of polling.
    pub fn follows_updates(&self) -> bool {
        self.activity.has_many_links() && self.activity.mode() == Mode::Following
    }

    /// Waits for a turn to check the buckets. A link whose bucket is in use goes first.
    pub async fn turn(&self) -> Turn {
        let turn = self.peer.lanes.turn(self.signal.wait(|news| news.objects || news.settings)).await;
        self.signal.take();
        turn
    }

    /// Makes all links check again when the peer's resync begins or ends.
    pub fn note_resync(&self, is_resyncing: bool) {
        if std::mem::replace(&mut *self.peer.is_resyncing.lock(), is_resyncing) != is_resyncing {
            self.peer.links.visit_all(|link| link.raise(Updates::ANYTHING));
        }
    }

    /// Waits until the next bucket check is due. `settled` is the connection of the last check, if only a change at one
    /// of the sites can alter its result.
    pub async fn wait(&self, settled: Option<Arc<Connection>>) {
        if !self.follows_updates() {
            return sleep(self.poll_interval()).await;
        }
        let otherwise = async {
            let Some(connection) = settled else { return sleep(self.poll_interval()).await };
            let mut asking = self.peer.asking.lock().await;
            Box::pin(self.ask_peer(&connection, &mut asking)).await;
        };
        tokio::select! {
            () = self.signal.wait(|news| news.settings || news.anything) => {}
            () = otherwise => {}
        }
    }

    async fn ask_peer(&self, connection: &Connection, (token, next_at): &mut (String, Instant)) {
        sleep_until(*next_at).await;
        let answer = timeout(PEER_TIMEOUT, connection.ask_bucket(ChangedBuckets::request(token))).await;
        // A peer on an external store with PostgreSQL cannot tell.
        let changed = answer.ok().and_then(Result::ok).and_then(ChangedBuckets::from_answer);
        *next_at = Instant::now() + if changed.is_some() { EVERY } else { self.poll_interval() };
        let changed = changed.unwrap_or_default();
        *token = changed.token;
        match changed.buckets {
            Some(all) => all.iter().for_each(|it| _ = self.peer.links.visit(it, |link| link.raise(Updates::SETTINGS))),
            None => self.peer.links.visit_all(|link| link.raise(Updates::ANYTHING)),
        }
    }

    fn poll_interval(&self) -> Duration {
        self.activity.spread(POLL_PER_LINK).clamp(EVERY, POLL_MAX)
    }
}
