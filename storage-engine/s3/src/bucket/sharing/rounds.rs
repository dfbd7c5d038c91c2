//! Works through the bucket names that have changed here or at a peer. One round runs at a time, and reads nothing else.
use super::bindings::{self, page_of};
use super::follow::{Case, PeerCase};
use super::local::{self, Local};
use super::selection::{self, Selection};
use super::state::{Peer, State};
use super::{classes, values};
use crate::handler::S3Handler;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::stream::{Exchange, PAGE_NOTICES};
use storage_core::shared_buckets::{Flows, Message, Response, Scope, Windows};
use storage_core::team_buckets::Classes;
use storage_drive::entropy;
use storage_object::Error;
use storage_object::bucket::name;
use storage_services::account::Roster;
use tokio::sync::watch;
use tokio::time::Instant;

/// The number of bucket names that are read or changed concurrently, so that their writes share the drives' syncs.
pub const AT_ONCE: usize = 64;
/// The delay after which a changed bucket is read again, because a failed or cancelled write can still take effect.
const READ_AGAIN: Duration = Duration::from_secs(30);

/// The event that a round processes first.
pub enum Input {
    Nothing,
    Scopes(BTreeMap<String, Vec<Scope>>, Windows, Option<Flows>),
    Message { peer: String, message: Message, answers: bool },
    Resolve { bucket: String, merge_with: Option<String> },
    Restore { bucket: String, peer: String, origin: String },
}

pub struct Rounds {
    pub handler: S3Handler,
    audit_bucket: Option<String>,
    /// The lock that is held during a round, so that only one runs at a time. Take it before `state`.
    pub turn: tokio::sync::Mutex<()>,
    pub state: Mutex<State>,
    /// Notified when a round has published something.
    pub finished: watch::Sender<()>,
}

impl Rounds {
    pub fn new(handler: S3Handler, audit_bucket: Option<String>) -> Rounds {
        let (turn, state, finished) = Default::default();
        Rounds { handler, audit_bucket, turn, state, finished }
    }

    /// Returns the names that have changed since they were read, or `None` if any may have.
    fn changed(&self, state: &State) -> Option<BTreeSet<String>> {
        let changes = self.handler.objects.sets.activity.settings_after(state.cursor?)?;
        Some(
            changes
                .iter()
                .filter(|(number, name)| state.has_missed(*number, name))
                .map(|it| it.1.to_string())
                .collect(),
        )
    }

    /// Whether a notice of these buckets may lack an acknowledged change.
    pub fn is_outdated(&self, buckets: &[String]) -> bool {
        self.changed(&self.state.lock()).is_none_or(|changed| buckets.iter().any(|name| changed.contains(name)))
    }

    /// Whether a round would do anything.
    pub fn has_work(&self) -> bool {
        let (roster, now) = (self.handler.accounts.now(), Instant::now());
        let state = self.state.lock();
        let activity = &self.handler.objects.sets.activity;
        state.cursor.and_then(|cursor| activity.settings_after(cursor)).is_none_or(|changes| !changes.is_empty())
            || !state.due.is_empty()
            || state.read_at.values().any(|at| *at <= now)
            || state.roster.as_ref().is_none_or(|seen| !Arc::ptr_eq(seen, &roster))
    }

    pub fn run(&self, input: Input) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            let _turn = self.turn.lock().await;
            let (mut answer_to, mut response) = (None, Response::Done);
            match input {
                Input::Nothing => {}
                Input::Scopes(scopes, windows, flows) => self.configure(scopes, windows, flows).await?,
                Input::Message { peer, message, answers } => {
                    if !self.receive(&peer, message)? {
                        return Ok(Response::Unconfigured);
                    }
                    answer_to = answers.then_some(peer);
                }
                Input::Restore { bucket, peer, origin } => {
                    name::check(&bucket)?;
                    let case = self.case(Local::read(&self.handler, &bucket).await?);
                    let is_copied = case.copy_from_archive(&self.handler, &peer, &origin).await?;
                    response = Response::Buckets(Vec::from_iter(is_copied.then_some(bucket)));
                }
                Input::Resolve { bucket, merge_with } => {
                    name::check(&bucket)?;
                    let case = self.case(Local::read(&self.handler, &bucket).await?);
                    case.resolve(&self.handler, merge_with.as_deref()).await?;
                }
            }
            self.settle().await?;
            self.finished.send_replace(());
            self.save().await;
            let mut state = self.state.lock();
            let answer = answer_to.and_then(|peer| Some(state.peers.get_mut(&peer)?.exchange.message(PAGE_NOTICES)));
            Ok(answer.map_or(response, Response::Message))
        })
    }

    /// Saves the terms of classes, and applies them even if no peer causes a round.
    pub async fn set_classes(&self, current: Classes) -> Result<(), Error> {
        let turn = self.turn.lock().await;
        self.merge_classes(current).await?;
        drop(turn);
        let is_configured = self.state.lock().is_configured;
        if is_configured && self.has_work() { self.run(Input::Nothing).await.map(drop) } else { Ok(()) }
    }

    async fn merge_classes(&self, current: Classes) -> Result<(), Error> {
        let known = self.state.lock().classes.clone();
        let before = match known {
            Some(known) => known,
            None => Arc::new(Box::pin(classes::load(&self.handler.objects)).await?),
        };
        let mut all = Classes::clone(&before);
        all.extend(current);
        if all != *before {
            Box::pin(classes::save(&self.handler.objects, &all)).await?;
            self.state.lock().cursor = None;
        }
        self.state.lock().classes = Some(Arc::new(all));
        Ok(())
    }

    async fn configure(
        &self,
        scopes: BTreeMap<String, Vec<Scope>>,
        windows: Windows,
        flows: Option<Flows>,
    ) -> Result<(), Error> {
        let of_scopes = scopes.values().flatten().filter_map(|scope| scope.history_days);
        let of_buckets = windows.named.values().filter_map(|own| own.recovery.as_ref()?.days);
        if of_scopes.chain(of_buckets).chain(windows.general.iter().map(|it| it.days)).any(|days| days == 0) {
            return Err(Error::Invalid("the history window must be at least one day".into()));
        }
        self.merge_classes(Classes::new()).await?;
        let is_first = !self.state.lock().is_configured;
        let saved = if is_first { bindings::load(&self.handler.objects).await? } else { BTreeMap::new() };
        let state = &mut *self.state.lock();
        if is_first {
            // A revision of an earlier process must not look current.
            (state.is_configured, state.revision) = (true, u64::from_le_bytes(entropy::secret()) >> 16);
        }
        state.set_flows(flows);
        let sending = scopes.values().flatten().filter(|scope| scope.sends && scope.class.is_none());
        state.unsaved_selection = Some(sending.cloned().collect());
        let new_peer = || Peer { exchange: Exchange::new(entropy::id().to_string()), ..Peer::default() };
        let mut earlier = std::mem::take(&mut state.peers);
        if earlier.is_empty() && !scopes.is_empty() || *state.windows != windows {
            state.cursor = None;
        }
        state.windows = windows.into();
        earlier.extend(saved.into_iter().map(|(name, bindings)| (name, Peer { bindings, ..new_peer() })));
        let mut has_changed = false;
        for (name, scopes) in scopes {
            let peer = earlier.remove(&name).unwrap_or_else(new_peer);
            let scopes: Vec<_> = scopes.into_iter().map(Arc::new).collect();
            has_changed |= peer.scopes != scopes;
            state.peers.insert(name, Peer { scopes, ..peer });
        }
        for (name, removed) in &earlier {
            state.unsaved.extend(removed.bindings.keys().map(|bucket| (name.clone(), page_of(bucket))));
        }
        if has_changed || !earlier.is_empty() {
            state
                .due
                .extend(state.locals.keys().chain(state.peers.values().flat_map(|it| it.bindings.keys())).cloned());
            state.revision += 1;
        }
        Ok(())
    }

    /// Takes a peer's message, and returns whether that peer is configured.
    fn receive(&self, peer: &str, message: Message) -> Result<bool, Error> {
        values::check_message(&message)?;
        let state = &mut *self.state.lock();
        let Some(known) = state.peers.get_mut(peer) else { return Ok(false) };
        state.due.extend(known.exchange.receive(message));
        if known.exchange.is_full() {
            return Err(Error::Invalid(format!("the bucket settings of {peer} are too large; select fewer buckets")));
        }
        Ok(true)
    }

    async fn settle(&self) -> Result<(), Error> {
        let handler = &self.handler;
        let is_unused = self.state.lock().is_unused();
        if !is_unused {
            Box::pin(handler.accounts.load()).await?;
        }
        let (last, roster) = (handler.objects.sets.activity.last(), handler.accounts.now());
        let changed = self.changed(&self.state.lock());
        let to_read = match changed {
            Some(_) if is_unused => BTreeSet::new(),
            Some(changed) => {
                let again = Instant::now() + READ_AGAIN;
                self.state.lock().read_at.extend(changed.iter().map(|name| (name.clone(), again)));
                changed
            }
            None => {
                let mut all = Box::pin(handler.objects.buckets.names_to_share(is_unused)).await?;
                all.extend(self.state.lock().locals.keys().cloned());
                all
            }
        };
        let to_read = self.with_due_reads(to_read, &roster);
        let mut fresh = BTreeMap::new();
        for names in to_read.chunks(AT_ONCE) {
            let reads: Vec<_> = names.iter().map(|name| Local::read(handler, name)).collect();
            let reads = join_all(reads).await;
            let mut state = self.state.lock();
            for (name, read) in names.iter().zip(reads) {
                state.due.remove(name);
                match read {
                    Ok(local) => drop(fresh.insert(name.clone(), local)),
                    Err(error) => state.fail(name, &error, handler.objects.now_millis()),
                }
            }
        }
        let due = self.with_due_names(fresh);
        for locals in due.chunks(AT_ONCE) {
            let work: Vec<_> = locals.iter().map(|local| self.follow(local.clone())).collect();
            join_all(work).await;
        }
        let state = &mut *self.state.lock();
        (state.cursor, state.roster) = (Some(last), Some(roster));
        state.due.clear();
        for peer in state.peers.values_mut().filter(|peer| peer.status.is_known != peer.exchange.is_known()) {
            peer.status.is_known = peer.exchange.is_known();
            state.revision += 1;
        }
        Ok(())
    }

    /// Adds the names that are unknown, due for another read, or name a user who has changed.
    fn with_due_reads(&self, mut names: BTreeSet<String>, roster: &Arc<Roster>) -> Vec<String> {
        let now = Instant::now();
        let state = &mut *self.state.lock();
        names.extend(state.read_at.iter().filter(|(_, at)| **at <= now).map(|(name, _)| name.clone()));
        state.read_at.retain(|_, at| *at > now);
        if let Some(earlier) = state.roster.as_ref().filter(|earlier| !Arc::ptr_eq(earlier, roster)) {
            let has_reused_names = earlier.recreated != roster.recreated;
            let mut marks = BTreeMap::new();
            for (name, known) in &state.locals {
                for (user, mark) in &known.notice.users {
                    if has_reused_names
                        || *marks.entry(user).or_insert_with(|| local::mark(&self.handler, user)) != *mark
                    {
                        names.insert(name.clone());
                    }
                }
            }
        }
        names.extend(
            state.due.iter().filter(|it| !state.locals.contains_key(*it) || state.failed.contains(*it)).cloned(),
        );
        Vec::from_iter(names)
    }

    /// Adds the names that need no read, but a new decision.
    fn with_due_names(&self, mut fresh: BTreeMap<String, Arc<Local>>) -> Vec<Arc<Local>> {
        let state = &mut *self.state.lock();
        let earlier = |name: &str| state.locals.get(name).map(|it| it.reports_to.clone()).unwrap_or_default();
        if fresh.values().any(|local| local.reports_to != earlier(&local.name)) {
            let all = state.locals.values().filter(|local| !fresh.contains_key(&local.name)).chain(fresh.values());
            let buckets: BTreeSet<String> = all.flat_map(|local| local.reports_to.clone()).collect();
            state.due.extend(buckets.symmetric_difference(&state.report_buckets).cloned());
            state.report_buckets = buckets;
        }
        for local in state.due.difference(&state.failed).filter_map(|name| state.locals.get(name)) {
            fresh.entry(local.name.clone()).or_insert_with(|| local.clone());
        }
        // The names stay due until the round ends, so that a request for the status waits for it.
        state.due.extend(fresh.keys().cloned());
        fresh.into_values().collect()
    }

    pub fn case(&self, local: Arc<Local>) -> Case {
        let state = self.state.lock();
        let bucket = local.name.clone();
        let of_peer = |(name, peer): (&String, &Peer)| PeerCase {
            name: name.clone(),
            scopes: peer.scopes.clone(),
            theirs: peer.exchange.theirs(&bucket).cloned(),
            is_source: peer.bindings.get(&bucket).is_some_and(|it| it.receives && it.local_id == local.notice.local_id),
            window_start: peer.exchange.their_window_start(&bucket),
            ..PeerCase::default()
        };
        let peers = state.peers.iter().map(of_peer).collect();
        let published = state.peers.values().filter_map(|peer| peer.exchange.ours(&bucket));
        let published_sample =
            published.filter(|it| it.local_id == local.notice.local_id).find_map(|it| it.sample.clone());
        let mut case = Case {
            local,
            peers,
            sample: None,
            published_sample,
            windows: state.windows.clone(),
            flows: state.flows.clone(),
            classes: state.classes.clone().unwrap_or_default(),
            purpose: self.purpose(&bucket),
            receives_reports: state.report_buckets.contains(&bucket),
            bound_ids: state.peers.values().filter_map(|it| Some(it.bindings.get(&bucket)?.local_id.clone())).collect(),
        };
        case.select_scopes();
        case
    }

    /// Describes the store's own use of a bucket, which is the audit log or a drill. Returns `None` for an ordinary bucket.
    pub fn purpose(&self, bucket: &str) -> Option<&'static str> {
        let for_audit = (self.audit_bucket.as_deref() == Some(bucket)).then_some("it holds the site's audit log");
        for_audit.or(bucket.starts_with(name::DRILL_PREFIX).then_some("it belongs to a drill"))
    }

    async fn follow(&self, local: Arc<Local>) {
        let mut case = self.case(local);
        let followed = case.follow(&self.handler).await;
        let now_millis = self.handler.objects.now_millis();
        match followed {
            Ok(()) => self.state.lock().publish(&case, self.handler.objects.origin().as_str(), now_millis),
            Err(error) => self.state.lock().fail(&case.local.name, &error, now_millis),
        }
    }

    /// Writes the selection and the bindings that have changed. A store that takes no writes must still send, so a failure
    /// waits for the next round.
    async fn save(&self) {
        let scopes = self.state.lock().unsaved_selection.clone();
        if let Some(scopes) = scopes {
            let windows = Windows::clone(&self.state.lock().windows);
            let has_defaults = !scopes.is_empty() && self.state.lock().flows.is_some();
            match Box::pin(selection::save(&self.handler.objects, Selection { scopes, windows, has_defaults })).await {
                Ok(()) => self.state.lock().unsaved_selection = None,
                Err(error) => tracing::warn!(%error, "Cannot save which new buckets need versioning; will retry."),
            }
        }
        let mut writes = Vec::new();
        {
            let state = self.state.lock();
            for (peer, page) in &state.unsaved {
                let all = state.peers.get(peer).into_iter().flat_map(|peer| &peer.bindings);
                let some = all.filter(|(name, _)| page_of(name) == *page).map(|(name, it)| (name.clone(), it.clone()));
                writes.push(bindings::save(&self.handler.objects, peer.clone(), *page, some.collect()));
            }
        }
        match join_all(writes).await.into_iter().collect::<Result<(), Error>>() {
            Ok(()) => self.state.lock().unsaved.clear(),
            Err(error) => tracing::warn!(%error, "Cannot save which buckets are shared with peers; will retry."),
        }
    }
}
