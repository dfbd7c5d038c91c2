//! [`Links`]: keeps a session with every node for one term, sends the heartbeats, and gives up on silent nodes.
//!
//! Silence is counted in ticks, so a primary that is paused or starved does not blame the other nodes.
use super::connection::{Connection, UntilReply};
use super::members::TermMembers;
use super::message::{Fence, Greeting, Reply, Request};
use super::mirror::RemoteMirror;
use super::session::Session;
use super::speed::SpeedTest;
use super::takeover::Placement;
use async_trait::async_trait;
use futures::FutureExt;
use parking_lot::Mutex;
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use storage_core::listen::Stream;
use storage_drive::DriveSlot;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The interval of heartbeats and of attempts to connect.
const TICK: Duration = Duration::from_millis(200);
/// How long a node may be silent if it is also known to be down, and how long otherwise.
const DOWN_TICKS: u32 = 5;
const SILENT_TICKS: u32 = 75;
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// The network through which a node reaches the drives of the other nodes.
#[async_trait]
pub trait DriveNetwork: Send + Sync + 'static {
    /// Opens an authenticated connection whose other end is passed to that node's [`DriveHost::serve`](super::DriveHost::serve).
    async fn connect(&self, node: usize) -> io::Result<Box<dyn Stream>>;
    /// Whether the node has shown signs of life recently. This is only a hint.
    fn is_up(&self, node: usize) -> bool;
    fn name(&self, node: usize) -> String;
    /// Records the result of a speed test of the link to a node.
    fn note_speed(&self, _node: usize, _is_slow: bool) {}
}

/// How requests reach a node.
pub(super) enum Route {
    Local(Session),
    /// Shard files have their own connection, so that they do not delay records.
    Remote {
        records: Connection,
        shards: Connection,
    },
}

/// The primary's end of one session.
pub(super) struct Link {
    pub node: usize,
    pub name: String,
    pub route: Route,
    pub takes_writes: bool,
    pub speed: SpeedTest,
    network: Arc<dyn DriveNetwork>,
    /// Why the session has ended.
    ended: OnceLock<String>,
    /// The mirrors that heartbeats update.
    pub mirrors: Mutex<Vec<Weak<RemoteMirror>>>,
    /// The term's member list, or `None` if the session only reads.
    pub members: Option<Arc<TermMembers>>,
}

impl Link {
    /// Returns why the session has ended, if it has.
    pub fn ended(&self) -> Option<&str> {
        let is_closed = || self.connections().any(Connection::is_closed);
        self.ended.get().map(String::as_str).or_else(|| is_closed().then_some("the connection has closed"))
    }

    fn connections(&self) -> impl Iterator<Item = &Connection> {
        let both = match &self.route {
            Route::Local(_) => None,
            Route::Remote { records, shards } => Some([records, shards]),
        };
        both.into_iter().flatten()
    }

    pub async fn ask(&self, request: Request) -> Reply {
        match &self.route {
            Route::Local(session) => session.execute(request).await,
            Route::Remote { records, .. } => records.send(&request, UntilReply::default()).reply().await,
        }
    }

    /// Returns the connection for orders, unless the node is this one.
    pub fn for_orders(&self) -> Option<&Connection> {
        match &self.route {
            Route::Remote { shards, .. } => Some(shards),
            _ => None,
        }
    }

    /// Tests the bandwidth to another node.
    pub async fn test_speed(&self) {
        if let Route::Remote { shards, .. } = &self.route
            && let Some(is_slow) = self.speed.run(shards).await
        {
            self.network.note_speed(self.node, is_slow);
        }
    }

    fn heartbeat(&self) -> Request {
        Request::Heartbeat(self.members.as_ref().and_then(|members| members.list()))
    }

    /// Sends the member list. The node has it before any request that is sent later.
    pub fn send_members(&self) {
        drop(self.ask(self.heartbeat()).now_or_never());
    }

    /// Ends the session, and fails its requests.
    pub fn close(&self, why: &str) {
        self.ended.get_or_init(|| why.to_owned());
        self.connections().for_each(Connection::close);
        if let Route::Local(session) = &self.route {
            session.state.end();
        }
    }
}

/// The sessions of one term.
pub(super) struct Links {
    pub placement: Placement,
    /// `None` on a node that only reads.
    pub fence: Option<Fence>,
    /// Whether the drives are used for direct transfers, which read and write nothing but shards.
    pub is_for_shards: bool,
    pub members: Arc<TermMembers>,
    /// By node, the current session, or why there is none.
    pub current: watch::Sender<Vec<Result<Arc<Link>, Arc<io::Error>>>>,
    /// The fence of a later primary, once a node has reported one.
    pub deposed_by: watch::Sender<Option<Fence>>,
    pub slots: OnceLock<Vec<Weak<DriveSlot>>>,
}

impl Links {
    pub fn new(placement: Placement, fence: Option<Fence>) -> Links {
        let unconnected = Arc::new(io::Error::other("it is not connected"));
        let current = watch::Sender::new(vec![Err(unconnected); placement.layout.nodes]);
        let (members, deposed_by, slots) = Default::default();
        Links { placement, fence, is_for_shards: false, members, current, deposed_by, slots }
    }

    pub fn nodes_up(&self) -> usize {
        let Placement { layout, network, .. } = &self.placement;
        (0..layout.nodes).filter(|node| self.placement.host_of(*node).is_some() || network.is_up(*node)).count()
    }

    /// Returns the sessions that exist now.
    pub fn all(&self) -> Vec<Arc<Link>> {
        self.current.borrow().iter().flatten().cloned().collect()
    }

    /// Keeps a session with `node` until a later primary takes over.
    pub async fn keep(self: Arc<Self>, node: usize) {
        while self.deposed_by.borrow().is_none() {
            let why = match timeout(CONNECT_MAX, self.begin(node)).await {
                Ok(Ok(link)) => {
                    self.current.send_modify(|links| links[node] = Ok(link.clone()));
                    let why = tokio::select! {
                        why = self.send_heartbeats(&link) => why,
                        why = self.wait_for_silence(&link) => why,
                    };
                    link.ended.get_or_init(|| why.clone());
                    // After a takeover, the connections stay open for the downloads that are in progress.
                    if self.deposed_by.borrow().is_none() {
                        link.close(&why);
                        self.check_slots(node);
                    }
                    io::Error::other(why)
                }
                Ok(Err(error)) => error,
                Err(_) => io::Error::other("it does not answer"),
            };
            self.current.send_modify(|links| links[node] = Err(why.into()));
            sleep(TICK).await;
        }
    }

    async fn begin(&self, node: usize) -> io::Result<Arc<Link>> {
        let network = &self.placement.network;

        // The member list is settled once the takeover has its sessions, so any later session renews one of this term.
        let resumes = self.members.list().is_some();
        let greeting = self.fence.map_or(Greeting::Read, |fence| Greeting::Lead { fence, resumes });
        let begun = |reply| match reply {
            Reply::Begun { session, members } => {
                self.members.receive(node, members);
                Ok(session)
            }
            refusal => Err(io::Error::other(self.note_refusal(refusal))),
        };

        let route = if let Some(host) = self.placement.host_of(node) {
            let (reply, session) = host.greet(greeting).await;
            begun(reply)?;
            Route::Local(session.ok_or(io::ErrorKind::ConnectionRefused)?)
        } else if network.is_up(node) {
            let (records, shards) = tokio::try_join!(network.connect(node), network.connect(node))?;
            let (records, shards) = (Connection::new(records), Connection::new(shards));
            let session = begun(records.send(&greeting, UntilReply::default()).reply().await)?;
            let second = if self.fence.is_some() { Greeting::Join { session } } else { Greeting::Read };
            begun(shards.send(&second, UntilReply::default()).reply().await)?;
            Route::Remote { records, shards }
        } else {
            return Err(io::Error::other("it is down"));
        };

        let (ended, mirrors, speed) = Default::default();
        let (name, network) = (network.name(node), network.clone());
        let members = self.fence.map(|_| self.members.clone());
        let takes_writes = self.fence.is_some() || self.is_for_shards;
        Ok(Arc::new(Link { takes_writes, node, name, network, speed, route, ended, mirrors, members }))
    }

    fn note_refusal(&self, reply: Reply) -> String {
        if let Reply::Fenced(fence) = reply {
            self.deposed_by.send_modify(|highest| *highest = Some(fence).max(*highest));
        }
        reply.into_reason()
    }

    /// Sends heartbeats until one fails, and returns why.
    async fn send_heartbeats(&self, link: &Link) -> String {
        let mut known_drives = None;
        loop {
            link.mirrors.lock().retain(|mirror| mirror.strong_count() > 0);
            let mirrors = link.mirrors.lock().clone();
            let reports = match link.ask(link.heartbeat()).await {
                Reply::Reports(reports) => reports,
                refusal => return self.note_refusal(refusal),
            };
            mirrors.iter().filter_map(Weak::upgrade).for_each(|mirror| mirror.note_heartbeat(&reports));
            let drives = Some(reports.iter().map(|report| report.handle).collect::<Vec<_>>());
            if drives != known_drives {
                known_drives = drives;
                self.check_slots(link.node);
            }
            sleep(TICK).await;
        }
    }

    async fn wait_for_silence(&self, link: &Link) -> String {
        let mut silent_ticks = [0; 2];
        loop {
            sleep(TICK).await;
            if let Some(why) = link.ended() {
                return why.to_owned();
            }
            let limit = if self.placement.network.is_up(link.node) { SILENT_TICKS } else { DOWN_TICKS };
            for (connection, ticks) in link.connections().zip(&mut silent_ticks) {
                *ticks = if connection.take_heard() { 0 } else { *ticks + 1 };
                if *ticks >= limit {
                    return "it does not answer".to_owned();
                }
                // The connection for shard files may simply be idle.
                if *ticks == 2 {
                    drop(connection.send(&Request::Heartbeat(None), UntilReply::default()));
                }
            }
        }
    }

    fn check_slots(&self, node: usize) {
        let slots = self.slots.get().into_iter().flat_map(|slots| &slots[self.placement.layout.slots_of(node)]);
        slots.filter_map(Weak::upgrade).for_each(|slot| slot.request_check());
    }
}

impl Reply {
    /// Describes a reply that is not the expected one.
    pub(super) fn into_reason(self) -> String {
        match self {
            Reply::Failed(error) => error.to_string(),
            Reply::Fenced(_) => "another node has become the primary".to_owned(),
            Reply::Gone(why) => why,
            Reply::Vacant(vacancy) => vacancy.why,
            _ => "it sent an unexpected reply".to_owned(),
        }
    }
}
