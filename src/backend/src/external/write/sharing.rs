//! Site replication for an external store. `storage_core::shared_buckets` decides, as it does for the bundled store.
//!
//! No event reports buckets or their settings, so one task polls for them and makes the changes. `entry` follows one bucket
//! name, `settings` translates its settings, and `settling` recognises stale reads of them. The exchanges with the peers are in
//! memory, so only the `leader` runs them.
pub(crate) mod entry;
mod settings;
mod settling;
mod transitions;

use crate::external::{ENTRIES_CATALOG, ExternalStore, leader};
use crate::{Error, ProvisionRequest, Provisioning};
use entry::{Entry, View};
use futures::{FutureExt, future::join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::shared_buckets::stream::{Exchange, PAGE_NOTICES};
use storage_core::shared_buckets::{Binding, PeerStatus, Request, Response, Scope, Status, standing};
use storage_object::bucket::name::{DRILL_PREFIX, check};
use tokio::time::{sleep, timeout};

/// How often the buckets are listed.
const INTERVAL: Duration = Duration::from_secs(5);
/// The most buckets that are handled at once, and the most whose settings are polled after one listing.
const AT_ONCE: usize = 16;
/// How long a request waits for a round of the background loop.
const ROUND_MAX: Duration = Duration::from_secs(50);

#[derive(Default)]
pub(crate) struct State {
    peers: BTreeMap<String, Peer>,
    revision: u64,
    listed: BTreeSet<String>,
    /// When the last listing began, or `None` if the next round must look at all names.
    pub listed_millis: Option<u64>,
    /// When each bucket is polled next, in Unix milliseconds.
    poll_millis: BTreeMap<String, u64>,
    due: BTreeSet<String>,
    is_working: bool,
    error: Option<String>,
}

#[derive(Default)]
struct Peer {
    scopes: Vec<Scope>,
    exchange: Exchange,
    status: PeerStatus,
}

impl State {
    fn is_idle(&self) -> bool {
        self.listed_millis.is_some() && self.due.is_empty() && !self.is_working
    }

    fn configure(&mut self, peers: BTreeMap<String, Vec<Scope>>) {
        self.peers.retain(|name, _| peers.contains_key(name));
        for (name, scopes) in peers {
            let exchange = Exchange::new(storage_drive::entropy::id().to_string());
            self.peers.entry(name).or_insert(Peer { exchange, ..Peer::default() }).scopes = scopes;
        }
        self.listed_millis = None;
    }

    fn views(&self, name: &str) -> Vec<View> {
        let selects = |scope: &&Scope| scope.selects(name) && check(name).is_ok() && !name.starts_with(DRILL_PREFIX);
        let views = self.peers.iter().map(|(peer, known)| {
            let consent = known.scopes.iter().find(selects).map(Scope::consent).unwrap_or_default();
            View { peer: peer.clone(), consent, theirs: known.exchange.theirs(name).cloned(), obstacle: None }
        });
        views.collect()
    }

    /// Returns a bucket's name and its binding with `peer` if both sites are ready to replicate its objects in the given
    /// direction.
    fn ready_binding(&self, peer: &str, name: &str, is_sending: bool) -> Option<(String, Binding)> {
        let exchange = &self.peers.get(peer)?.exchange;
        let (ours, theirs) = exchange.ours(name).zip(exchange.theirs(name))?;
        let is_confirmed = exchange.has_confirmed(exchange.number_of(name));
        let is_ready = if is_sending { is_confirmed && theirs.is_ready_for(ours) } else { ours.is_ready_for(theirs) };
        standing::binding(ours, theirs).filter(|_| is_ready).map(|binding| (name.to_owned(), binding))
    }
}

fn modify_state<T: Default>(store: &ExternalStore, edit: impl FnOnce(&mut State) -> T) -> T {
    let mut result = T::default();
    store.sharing.send_modify(|state| result = edit(state));
    result
}

async fn wait_for_state(store: &ExternalStore, limit: Duration, holds: impl Fn(&State) -> bool) -> bool {
    timeout(limit, store.sharing.subscribe().wait_for(holds)).await.is_ok()
}

/// Waits until every received change is applied, because the next message to a peer acknowledges those changes.
async fn wait_until_applied(store: &ExternalStore) -> Result<(), Error> {
    let is_over = wait_for_state(store, ROUND_MAX, |state| state.is_idle() || state.error.is_some()).await;
    let error = if is_over { store.sharing.borrow().error.clone() } else { Some("it is reading its buckets".into()) };
    error.map_or(Ok(()), |why| Err(Error::unavailable(why)))
}

/// Sends a site replication request to the leader. Each replicator also keeps the configuration itself, in case it becomes the
/// leader.
pub(super) async fn ask(store: &ExternalStore, request: Request) -> Result<Option<Response>, Error> {
    if let Request::Configure { peers } = request {
        store.sharing.send_modify(|state| state.configure(peers));
        return Ok(Some(Response::Done));
    } else if matches!(request, Request::UnboundedHistory) {
        return Ok(None);
    }
    let response: Option<Response> = leader::ask(store, leader::Call::Buckets(request)).await?;
    if store.db.is_shared() && matches!(response, Some(Response::Status(_))) {
        store.catalog(ENTRIES_CATALOG).await?.reload_notes().await?;
    }
    Ok(response)
}

/// Discards the state that a previous leader may have outdated, and starts with revision numbers that no previous leader has
/// used.
pub(crate) async fn restart(store: &ExternalStore) -> Result<(), Error> {
    store.sharing.send_modify(|state| {
        let earlier = std::mem::replace(state, State { revision: store.clock.now_millis() << 10, ..State::default() });
        state.configure(earlier.peers.into_iter().map(|(name, peer)| (name, peer.scopes)).collect());
    });
    store.catalog(ENTRIES_CATALOG).await?.reload_notes().await
}

/// Answers a request, or returns `None` if only the bundled store can.
pub(crate) async fn answer(store: &ExternalStore, request: Request) -> Result<Option<Response>, Error> {
    let wants_message = matches!(request, Request::Next { .. } | Request::Answer { .. });
    let peer = match request {
        Request::Clear { peer, buckets, is_sending, wait_millis } => {
            let cleared = |state: &State| buckets.iter().find_map(|name| state.ready_binding(&peer, name, is_sending));
            wait_for_state(store, Duration::from_millis(wait_millis), |state| cleared(state).is_some()).await;
            return Ok(Some(Response::Cleared(BTreeMap::from_iter(cleared(&store.sharing.borrow())))));
        }
        Request::Status { after, wait_millis } => {
            wait_for_state(store, Duration::from_millis(wait_millis), |state| Some(state.revision) != after).await;
            wait_until_applied(store).await?;
            let State { peers, revision, .. } = &*store.sharing.borrow();
            let peers = || peers.iter().map(|(name, peer)| (name.clone(), peer.status.clone())).collect();
            let status = (Some(*revision) != after).then(|| Status { revision: *revision, peers: peers() });
            return Ok(Some(status.map_or(Response::Done, Response::Status)));
        }
        Request::Next { peer, wait_millis } => {
            let has_news = |state: &State| state.peers.get(&peer).is_none_or(|it| it.exchange.has_news());
            wait_for_state(store, Duration::from_millis(wait_millis), has_news).await;
            peer
        }
        Request::Answer { peer, message } | Request::Take { peer, message } => {
            storage_s3::shared_settings::check_message(&message)?;
            store.sharing.send_modify(|state| {
                let Some(Peer { exchange, status, .. }) = state.peers.get_mut(&peer) else { return };
                state.due.extend(exchange.receive(message));
                state.revision += u64::from(status.is_known != exchange.is_known());
                status.is_known = exchange.is_known();
            });
            peer
        }
        _ => return Ok(None),
    };
    wait_until_applied(store).await?;
    Ok(modify_state(store, |state| match state.peers.get_mut(&peer) {
        Some(known) if wants_message => Some(Response::Message(known.exchange.message(PAGE_NOTICES))),
        Some(_) => Some(Response::Done),
        None => Some(Response::Unconfigured),
    }))
}

/// Runs rounds while the site has members. It never returns.
pub(crate) async fn run(store: &ExternalStore) {
    loop {
        _ = store.sharing.subscribe().wait_for(|state| !state.peers.is_empty()).await;
        let error = run_round(store).await.err().map(|error| error.to_string());
        store.sharing.send_modify(|state| (state.is_working, state.error) = (false, error.clone()));
        if error.is_some() {
            store.sharing.send_modify(|state| state.listed_millis = None);
            sleep(INTERVAL).await;
        }
        wait_for_state(store, INTERVAL / 5, |state| !state.is_idle()).await;
    }
}

async fn run_round(store: &ExternalStore) -> Result<(), Error> {
    let entries = store.catalog(ENTRIES_CATALOG).await?;
    let now = store.clock.now_millis();
    let is_due = store.sharing.borrow().listed_millis.is_none_or(|at| now.abs_diff(at) >= INTERVAL.as_millis() as u64);
    let list = if is_due { store.provision(ProvisionRequest::List).await? } else { None };
    if let Some(list) = &list
        && list.buckets.iter().all(|name| !store.sharing.borrow().listed.contains(name))
    {
        entry::note_loss(store, &list.buckets).await?;
    }
    let mut polled: BTreeSet<String> = BTreeSet::new();
    let due: Vec<String> = modify_state(store, |state| {
        if let Some(list) = list {
            let earlier = std::mem::replace(&mut state.listed, list.buckets.into_iter().collect());
            state.due.extend(&earlier ^ &state.listed);
            if state.listed_millis.replace(now).is_none() {
                state.due.extend(entries.notes().0.keys().chain(&earlier).chain(state.poll_millis.keys()).cloned());
                state.revision += 1;
            }
            let by_time = BTreeSet::from_iter(state.poll_millis.iter().map(|(name, at)| (*at, name)));
            polled.extend(by_time.into_iter().take(AT_ONCE).filter(|it| it.0 <= now).map(|it| it.1.clone()));
        }
        state.due.iter().for_each(|name| _ = state.poll_millis.entry(name.clone()).or_insert(now));
        state.is_working = true;
        std::mem::take(&mut state.due).union(&polled).cloned().collect()
    });
    for names in due.chunks(AT_ONCE) {
        let work = Vec::from_iter(names.iter().map(|name| follow(store, name, polled.contains(name)).boxed()));
        join_all(work).await.into_iter().collect::<Result<(), Error>>()?;
    }
    Ok(())
}

/// Brings the entry of one bucket name up to date, saves it, and then notifies the peers. It fails only if the journal does.
async fn follow(store: &ExternalStore, name: &str, is_polled: bool) -> Result<(), Error> {
    let mut views = store.sharing.borrow().views(name);
    let before = Entry::load(store, name).await?;
    let mut entry = before.clone();
    let pause = entry.follow((store, name), &mut views, is_polled).await;
    let now = store.clock.now_millis();
    let found = Vec::from_iter(views.iter().map(|view| entry.judge(name, store.origin.as_str(), view, now)));
    let poll_at = pause.map_or(u64::MAX, |pause| now + pause.as_millis() as u64);
    if entry != before {
        store.catalog(ENTRIES_CATALOG).await?.set_named(name, Some(entry.clone())).await?;
        store.forget_settings(name);
    }
    store.sharing.send_modify(|state| {
        state.poll_millis.entry(name.into()).and_modify(|at| *at = if is_polled { poll_at } else { poll_at.min(*at) });
        for (view, mut status) in views.iter().zip(found) {
            let Some(peer) = state.peers.get_mut(&view.peer) else { continue };
            peer.exchange.publish(name, entry.notice_for(view), entry.bindings.contains_key(&view.peer));
            let earlier = peer.status.buckets.remove(name);
            if let Some((new, old)) = status.as_mut().zip(earlier.as_ref()).filter(|it| it.0.state == it.1.state) {
                new.since_millis = old.since_millis;
            }
            state.revision += u64::from(status != earlier);
            peer.status.buckets.extend(status.map(|status| (name.to_owned(), status)));
        }
    });
    Ok(())
}
