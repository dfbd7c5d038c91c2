//! Carries the messages by which the stores of a SiteReplication share their accounts, and reports how current they are.
//!
//! Each site pulls from each member with a long poll, so a change arrives after half a round trip and no member waits for
//! another. The stores decide what to send and how to merge it.
use super::members::{Members, Passes};
use anyhow::{Context, Result, bail};
use isthmus_backend::Administration;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Resources;
use isthmus_rule::site_replication::Member;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::poll_interval;
use storage_core::worker::{self, Worker};
use storage_services::account::members::{MemberStatus, Poll, Request, Response, Update};
use storage_services::account::sharing;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const TOPIC: &str = "accounts";
/// The time limit for one poll, including the member's wait for a change.
const CALL_LIMIT: Duration = Duration::from_secs(25);
/// The most polls for one state of a member, which is enough for a full store.
const ROUNDS_MAX: u32 = 256;
/// How often the store publishes changes of its configuration file, and how often the report is renewed.
const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a comparison waits for the member to confirm the latest changes, and how often it looks.
const CONFIRMATION_LIMIT: Duration = Duration::from_secs(2);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(25);
const UNEXPECTED: &str = "the local store gave an unexpected response";

/// The service that exchanges accounts with all members.
pub struct SharedAccounts {
    store: Option<Arc<dyn Administration>>,
    members: Arc<Members>,
    channel: Arc<SiteChannel>,
}

/// The directions in which accounts flow between this site and a member, as far as its consent is known.
struct Flow {
    site: String,
    sends: bool,
    receives: bool,
}

impl SharedAccounts {
    /// Creates the service, and begins to answer the members' polls.
    pub fn serving(
        store: Option<Arc<dyn Administration>>,
        members: Arc<Members>,
        channel: Arc<SiteChannel>,
    ) -> Arc<Self> {
        let service = Arc::new(SharedAccounts { store, members, channel });
        let serving = service.clone();
        service.channel.serve(TOPIC, move |caller: Caller, poll: Poll| serving.clone().answer_poll(caller, poll));
        service
    }

    /// Keeps the store informed of the members, and one task for each. `rules` changes after the members do. Cancel-safe.
    pub async fn run(self: Arc<Self>, mut rules: watch::Receiver<Resources>) {
        let mut tasks: BTreeMap<String, (Arc<Passes>, AbortOnDropHandle<()>)> = BTreeMap::new();
        let mut may_configure = false;
        let mut is_idle = false;
        loop {
            let is_complete = rules.borrow_and_update().is_complete();
            let members = self.members.select(|member, known| Some((member.clone(), known.account_checks.clone())));
            // A resource that has been unreadable since the start may be a SiteReplication, whose sessions must not end.
            may_configure |= is_complete || !members.is_empty();
            let sites = |flows: fn(&Member) -> bool| -> BTreeSet<String> {
                members.iter().filter(|(it, _)| it.accounts && flows(it)).map(|(it, _)| it.site_id.clone()).collect()
            };
            let sources = sites(|member| member.receives);
            let targets = sites(|member| member.sends);
            let shares_nothing = sources.is_empty() && targets.is_empty();
            is_idle &= shares_nothing;
            let mut pause = poll_interval(INTERVAL);
            if may_configure && !is_idle {
                match self.share(Request::Configure { sources, targets }).await {
                    Ok(_) => is_idle = shares_nothing,
                    Err(_) if shares_nothing => {}
                    Err(error) => {
                        worker::fail("Cannot tell the store which sites share its accounts; retrying.", error);
                        pause = pause.min(RETRY_PAUSE_MAX);
                    }
                }
            }
            let mut former = std::mem::take(&mut tasks);
            for (member, checks) in members {
                if !member.accounts {
                    checks.end(checks.begin());
                    continue;
                }
                let running = former.remove(&member.peer).filter(|(known, _)| Arc::ptr_eq(known, &checks));
                let task = running.unwrap_or_else(|| {
                    let work = self.clone().exchange(member.peer.clone(), checks.clone());
                    (checks, AbortOnDropHandle::new(tokio::spawn(worker::inherit(work))))
                });
                tasks.insert(member.peer.clone(), task);
            }
            drop(former);
            tokio::select! {
                changed = rules.changed() => if changed.is_err() { return },
                () = sleep(pause), if !is_idle => {}
            }
        }
    }

    /// Sends the store a request about shared accounts. Returns `None` if the store is external.
    async fn share(&self, request: Request) -> Result<Option<Response>> {
        let Some(store) = &self.store else { return Ok(None) };
        match store.share(sharing::Request::Members(request)).await? {
            Some(sharing::Response::Members(response)) => Ok(Some(response)),
            _ => Ok(None),
        }
    }

    async fn ask(&self, request: Request) -> Result<Response> {
        self.share(request).await?.context("the store cannot share its accounts")
    }

    /// Answers a member's poll. The consent is checked again after the store has waited for a change.
    async fn answer_poll(self: Arc<Self>, caller: Caller, poll: Poll) -> Result<Update, CallError> {
        self.check_consent(&caller)?;
        let response = self.ask(Request::Give { member: caller.site.clone(), poll }).await;
        self.check_consent(&caller)?;
        match response {
            Ok(Response::Update(update)) => Ok(update),
            Ok(_) => Err(CallError::Unavailable(UNEXPECTED.into())),
            Err(error) => Err(CallError::Unavailable(error.to_string())),
        }
    }

    fn check_consent(&self, caller: &Caller) -> Result<(), CallError> {
        let allows = self.members.with(&caller.peer, |it, _| it.accounts && it.sends && !it.is_suspended);
        if allows == Some(true) {
            return Ok(());
        }
        Err(CallError::Refused(format!("no active SiteReplication with `accounts: Enabled` sends to {}", caller.site)))
    }

    fn flow(&self, peer: &str) -> Option<Flow> {
        self.members.with(peer, |member, known| {
            let there = known.contact.there;
            let is_shared = member.accounts && !member.is_suspended && there.is_none_or(|there| there.accounts);
            is_shared.then(|| Flow {
                site: member.site_id.clone(),
                sends: member.sends && there.is_none_or(|there| there.receives),
                receives: member.receives && there.is_none_or(|there| there.sends),
            })
        })?
    }

    /// Follows one member and reports on it. `checks` are the comparisons that others ask for.
    async fn exchange(self: Arc<Self>, peer: String, checks: Arc<Passes>) {
        let last_error: Mutex<Option<String>> = Mutex::default();
        let pulled = Notify::new();
        let follow = async {
            let worker = Worker::start_temporary(format!("shared-accounts/{peer}"));
            let mut pause = RETRY_PAUSE_MIN;
            let mut is_current = false;
            loop {
                let result = self.pull(&peer, is_current).await;
                is_current = matches!(result, Ok(true));
                let error = result.err().map(|error| error.to_string());
                worker.sync_pass(|| error.iter().for_each(worker::postpone));
                *last_error.lock() = error;
                pulled.notify_one();
                if is_current {
                    pause = RETRY_PAUSE_MIN;
                } else if self.channel.is_connected(&peer) {
                    sleep(pause).await;
                    pause = RETRY_PAUSE_MAX.min(2 * pause);
                } else {
                    self.channel.connected(&peer).await;
                }
            }
        };
        let report = async {
            loop {
                let is_asked = tokio::select! {
                    biased;
                    () = checks.wanted() => true,
                    _ = timeout(poll_interval(INTERVAL), pulled.notified()) => false,
                };
                let begun = checks.begin();
                let error = if is_asked {
                    self.pull(&peer, false).await.err().map(|error| error.to_string())
                } else {
                    last_error.lock().clone()
                };
                match self.status(&peer, error.is_none()).await {
                    Ok(status) => {
                        let conflicts = (!status.problems.is_empty()).then(|| status.problems.join("; "));
                        let error = error.or(status.error).or(conflicts).map(anyhow::Error::msg);
                        self.members.note_accounts(&peer, error.map_or(Ok(status.lag_millis), Err));
                    }
                    Err(error) => self.members.note_accounts(&peer, Err(error)),
                }
                if is_asked {
                    checks.end(begun);
                }
            }
        };
        tokio::select! {
            () = follow => {}
            () = report => {}
        }
    }

    /// Merges the member's current accounts into the local store. Returns false if they do not flow in this direction.
    async fn pull(&self, peer: &str, waits: bool) -> Result<bool> {
        let source = || self.flow(peer).filter(|flow| flow.receives).map(|flow| flow.site);
        for round in 0..ROUNDS_MAX {
            let Some(member) = source() else { return Ok(false) };
            let Response::Poll(poll) = self.ask(Request::Begin { member, round, waits }).await? else {
                bail!(UNEXPECTED)
            };
            let update: Update = self.channel.call(peer, TOPIC, &poll, CALL_LIMIT).await?;
            let Some(member) = source() else { return Ok(false) };
            let session = self.members.store.session();
            if matches!(self.ask(Request::Take { member, update }).await?, Response::Done) {
                self.members.with(peer, |_, known| known.accounts_heard_in = session);
                return Ok(true);
            }
        }
        bail!("{peer} did not send all of its accounts in {ROUNDS_MAX} responses")
    }

    /// Returns the store's view of a member. If it `waits`, changes that are under way get a moment to be confirmed.
    async fn status(&self, peer: &str, waits: bool) -> Result<MemberStatus> {
        let began = Instant::now();
        loop {
            let Flow { site, sends, receives } = self.flow(peer).context("they are not being exchanged")?;
            let waited = began.elapsed();
            let request = Request::Status { member: site, sends, receives };
            let Response::Status(mut status) = self.ask(request).await? else { bail!(UNEXPECTED) };
            // A change that is younger than this comparison is not part of it.
            status.lag_millis.take_if(|lag| Duration::from_millis(*lag + 1) < waited);
            let is_under_way = status.lag_millis.is_some_and(|lag| Duration::from_millis(lag) < CONFIRMATION_LIMIT);
            if !waits || !is_under_way {
                return Ok(status);
            }
            sleep(CONFIRMATION_PAUSE).await;
        }
    }
}
