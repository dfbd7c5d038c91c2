//! What this replicator knows about the members of its SiteReplications. `site_sync.rs` keeps it current, and links, the
//! receiver and reports read it.
pub(crate) mod clearance;
mod describe;
mod mass_deletes;
pub(crate) mod rule_windows;

use isthmus_backend::{Error, Provisioning, Store};
use isthmus_peer::channel::SiteChannel;
use isthmus_report::Condition;
use isthmus_report::site_replication::{Allowed, MemberReport, MemberState, SiteReplicationReport};
use isthmus_rule::Resources;
use isthmus_rule::derived::{Acceptance, Derivation};
use isthmus_rule::link_terms::Windowless;
use isthmus_rule::site_replication::{Member, members_and_class_peers, recovery_window};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::shared_buckets::standing::DeclineCause;
use storage_core::shared_buckets::{
    Binding, BucketState, BucketStatus, Flows, PeerStatus, Request, Response, Scope, Windows,
};
use tokio::sync::{Notify, Semaphore, watch};

/// What the store shares with each member.
type Scopes = BTreeMap<String, Vec<Scope>>;

/// What a store is told: the scopes, the explicit windows and, unless it is external, the flows.
type Configuration = (Scopes, Arc<Windows>, Option<Arc<Flows>>);

/// What site replication does with one bucket and one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// Site replication sends the bucket to the peer, or may be about to.
    Selected,
    /// Site replication sends other buckets to the peer, but an administrator at one of the two sites has left this one out.
    Excluded,
    /// Site replication would send the bucket, but an administrator must first resolve a conflict.
    InConflict,
    /// Site replication does not send the bucket, for any other reason.
    Unrelated,
}

/// Lets callers request a new pass of a background loop, and wait for one that begins after their call.
#[derive(Default)]
pub(crate) struct Passes {
    asked: watch::Sender<u64>,
    done: watch::Sender<u64>,
}

impl Passes {
    /// Asks for a pass without waiting for it.
    pub fn wake(&self) {
        self.asked.send_modify(|asked| *asked += 1);
    }

    pub async fn next(&self) {
        self.wake();
        let asked = self.begin();
        _ = self.done.subscribe().wait_for(|done| *done >= asked).await;
    }

    /// Waits until a pass is asked for.
    pub async fn wanted(&self) {
        let done = *self.done.borrow();
        _ = self.asked.subscribe().wait_for(|asked| *asked > done).await;
    }

    /// Returns the value for [`Passes::end`].
    pub fn begin(&self) -> u64 {
        *self.asked.borrow()
    }

    pub fn end(&self, begun: u64) {
        self.done.send_modify(|done| *done = begun.max(*done));
    }
}

/// The outcome of the last exchange with a member.
#[derive(Clone, Default)]
pub(crate) struct Contact {
    pub state: MemberState,
    pub message: Option<String>,
    pub there: Option<Allowed>,
    /// When the last successful exchange began, in Unix milliseconds.
    pub compared_at: Option<u64>,
    /// The IDs of the sites from which the member receives objects directly.
    pub sources: Vec<String>,
}

/// What has been learned about one member.
#[derive(Default)]
pub(crate) struct Known {
    pub contact: Contact,
    pub exchanges: Arc<Passes>,
    /// The comparisons of the accounts.
    pub account_checks: Arc<Passes>,
    /// The store's last list of the buckets.
    pub buckets: Option<Arc<PeerStatus>>,
    pub derivation: Derivation,
    pub acceptance: Option<Acceptance>,
    /// The store session in which the local store had learned of all of the member's buckets.
    heard_in: Option<u64>,
    /// The buckets that may receive objects, each with the session in which the store said so.
    admitted: BTreeMap<String, (Option<u64>, Binding)>,
    /// The session of the store in which it has merged the member's accounts.
    pub accounts_heard_in: Option<u64>,
    /// When the accounts were last alike, in Unix milliseconds.
    accounts_alike_at: Option<u64>,
    accounts_error: Option<String>,
    /// Whether the member has yet to confirm a change of the accounts.
    are_accounts_behind: bool,
}

/// The members of a site, by the names of their Peer resources.
pub struct Members {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) provisioning: Option<Arc<dyn Provisioning>>,
    pub(crate) channel: Arc<SiteChannel>,
    /// No other lock is taken while this one is held, except to notify.
    all: Mutex<BTreeMap<String, (Arc<Member>, Known)>>,
    has_any: AtomicBool,
    /// The explicit recovery windows, which a site without members can have too.
    pub(crate) windows: Mutex<Arc<Windows>>,
    /// What the written rules and grants replicate, or `None` at a site on an external store.
    flows: Mutex<Option<Arc<Flows>>>,
    /// Whether the store gives replicated buckets a default window, or `None` until it has been configured.
    pub(crate) has_default_windows: Mutex<Option<bool>>,
    pub(crate) rule_windows: rule_windows::RuleWindows,
    /// Notified when a peer or the local store has said something new about permanent deletes or batches.
    pub(crate) acceptances: Notify,
    /// When a link last found a mass delete in each bucket, in Unix milliseconds.
    mass_deletes: Mutex<BTreeMap<String, u64>>,
    /// Whether the derived rules are still missing after the start.
    pub(crate) is_loading: AtomicBool,
    /// Whether the store is not configured yet, because a resource that cannot be read may be a SiteReplication, whose buckets
    /// it must not forget.
    pub(crate) is_doubtful: AtomicBool,
    /// Why the store has not listed the shared buckets.
    pub(crate) store_error: Mutex<Option<String>>,
    /// The reads of the store's list, each with the update of the derived rules.
    pub(crate) listings: Passes,
    /// Notified when a peer may have confirmed a setting, or has otherwise answered.
    pub(crate) progress: watch::Sender<()>,
    /// What keeps the group from being complete. `setup/site_replication/introductions.rs` publishes it.
    pub group_conditions: watch::Sender<Vec<Condition>>,
    /// The sites that the members list, each with whether it is down, or `None` without a list. It has the same publisher.
    pub listed_by_peers: watch::Sender<Option<BTreeMap<String, bool>>>,
    /// Limits the requests of waiting links that stay open at the store.
    open_waits: Semaphore,
    /// What the store was last told to share. It is locked during that request.
    configured: tokio::sync::Mutex<Option<Configuration>>,
}

/// Returns what this site allows with a member. `keeps_deleted` is the result of [`Members::keeps_all_deleted`].
pub(crate) fn allowed(member: &Member, keeps_deleted: bool) -> Allowed {
    let Member { sends, receives, settings, accounts, version_deletes, .. } = *member;
    let recovery_days = member.recovery_days();
    let version_deletes = version_deletes || recovery_days.is_some();
    let classes = !member.classes.is_empty();
    Allowed {
        sends,
        receives,
        settings,
        accounts,
        recovery_days,
        version_deletes,
        keeps_deleted,
        classes,
        is_external: member.is_external,
    }
}

impl Members {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        channel: Arc<SiteChannel>,
        provisioning: Option<Arc<dyn Provisioning>>,
    ) -> Self {
        let (all, has_any, is_loading, store_error, listings, progress, configured) = Default::default();
        Members {
            store,
            clock,
            channel,
            windows: Mutex::default(),
            flows: Mutex::default(),
            has_default_windows: Mutex::default(),
            rule_windows: Default::default(),
            acceptances: Notify::new(),
            is_doubtful: AtomicBool::new(false),
            mass_deletes: Mutex::default(),
            group_conditions: Default::default(),
            listed_by_peers: Default::default(),
            open_waits: Semaphore::new(clearance::OPEN_WAITS_MAX),
            provisioning,
            all,
            has_any,
            is_loading,
            store_error,
            listings,
            progress,
            configured,
        }
    }

    /// Reports on all members, without I/O.
    pub fn report(&self) -> SiteReplicationReport {
        let (now, error) = (self.clock.now_millis(), self.store_error.lock().clone());
        let keeps_deleted = self.keeps_all_deleted();
        let all = self.all.lock();
        let members =
            all.values().map(|(member, known)| describe::member(member, known, keeps_deleted, error.as_deref(), now));
        SiteReplicationReport { members: members.collect() }
    }

    /// Reports on a member after an exchange that begins after this call. The derived rules then match the report.
    pub async fn compare(&self, peer: &str) -> Option<MemberReport> {
        let exchanges = self.with(peer, |_, known| known.exchanges.clone())?;
        let checks = self.with(peer, |member, known| member.accounts.then(|| known.account_checks.clone()))?;
        let accounts = async {
            if let Some(checks) = checks {
                checks.next().await;
            }
        };
        tokio::join!(exchanges.next(), accounts);
        self.listings.next().await;
        self.report().members.into_iter().find(|member| member.peer == peer)
    }

    /// Reports on every bucket that the local store had before this call, or returns `None` if the store does not answer.
    pub async fn listed(&self) -> Option<SiteReplicationReport> {
        if !self.has_any.load(Ordering::Acquire) {
            return Some(SiteReplicationReport::default());
        }
        self.listings.next().await;
        let has_answered = self.store_error.lock().is_none();
        has_answered.then(|| self.report())
    }

    /// Compares the buckets with all members. One whose exchange takes longer than `limit` is not ready.
    pub async fn compare_all(&self, limit: Duration) -> SiteReplicationReport {
        // A site without members must have its recovery windows too when this returns.
        if !self.has_any.load(Ordering::Acquire) && self.needs_windows() {
            _ = tokio::time::timeout(limit, self.listings.next()).await;
        }
        let compare = |last: MemberReport| async move {
            let compared = tokio::time::timeout(limit, self.compare(&last.peer)).await;
            compared.unwrap_or_else(|_| Some(describe::unconfirmed(last)))
        };
        let members = futures::future::join_all(self.report().members.into_iter().map(compare)).await;
        SiteReplicationReport { members: members.into_iter().flatten().collect() }
    }

    /// Returns the members that may have buckets or accounts of which the local store has not learned since it started.
    pub fn unheard(&self) -> Vec<String> {
        let session = self.store.session();
        self.select(|member, known| {
            let has_declined = matches!(known.contact.state, MemberState::AwaitingConsent | MemberState::Unsupported);
            let sends_accounts =
                member.accounts && member.receives && known.contact.there.is_none_or(|it| it.accounts && it.sends);
            let has_accounts = !sends_accounts || known.accounts_heard_in == session;
            let is_heard = session.is_some() && known.heard_in == session && has_accounts;
            (member.receives_any() && !has_declined && !is_heard).then(|| member.peer.clone())
        })
    }

    /// Returns the siteIDs of the members that share a bucket, or may turn out to. A store that has lost its data has lost
    /// its list of the shared buckets too, and the derived rules follow the new list only after a delay.
    pub(crate) fn that_may_share(&self, bucket: &str) -> Vec<String> {
        let session = self.store.session();
        self.select(|member, known| {
            let status = known.buckets.as_ref().and_then(|all| all.buckets.get(bucket));
            let is_shared = status.is_some_and(|status| status.binding.is_some());
            let is_heard = session.is_some() && known.heard_in == session;
            let is_eligible = member.buckets.contains(bucket) || !member.classes.is_empty();
            (is_shared || is_eligible && !is_heard).then(|| member.site_id.clone())
        })
    }

    /// Records the result of an exchange of accounts. `Ok` has the milliseconds for which the member has lacked a change.
    pub fn note_accounts(&self, peer: &str, result: anyhow::Result<Option<u64>>) {
        let now = self.clock.now_millis();
        self.with(peer, |_, known| {
            if let Ok(lag_millis) = result {
                known.accounts_alike_at = Some(now.saturating_sub(lag_millis.map_or(0, |lag| lag.max(1))));
                known.are_accounts_behind = lag_millis.is_some();
            }
            known.accounts_error = result.err().map(|why| why.to_string());
        });
    }

    /// Whether the rule set may still lack the derived rules. Read it before the rule set.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::SeqCst)
    }

    /// Whether a resource of this site gives a bucket a recovery window. Peers of earlier releases must learn of no other.
    pub fn has_explicit_window(&self, bucket: &str, class: Option<&str>) -> bool {
        self.windows.lock().recovery_days(bucket, class).is_some()
    }

    /// Whether this site keeps or hides what is deleted in every replicated bucket, as far as is known.
    pub(crate) fn keeps_all_deleted(&self) -> bool {
        if self.store.external().is_some() {
            return Windowless::ExternalSite.hides_deleted();
        }
        *self.has_default_windows.lock() == Some(true)
    }

    /// Whether this site keeps or hides what is deleted in a versioned bucket. A promise to a peer must wait for
    /// [`Members::confirm_windows`], and does not hold for the audit log or a migrating bucket.
    pub fn keeps_deleted(&self, bucket: &str, class: Option<&str>) -> bool {
        if isthmus_drill::is_canary(bucket) {
            return false;
        }
        if self.store.external().is_some() {
            return self.keeps_all_deleted();
        }
        let has_flow = self.flows.lock().as_ref().is_some_and(|flows| flows.default_days(bucket, true, &[]).is_some());
        let bindings = self.select(|_, known| known.buckets.as_ref()?.buckets.get(bucket)?.binding.clone());
        let is_replicated = has_flow || !bindings.is_empty();
        is_replicated && self.keeps_all_deleted() || self.has_explicit_window(bucket, class)
    }

    /// Whether the store must apply windows to its buckets even if the site has no members.
    pub(crate) fn needs_windows(&self) -> bool {
        let has_flows = self.flows.lock().as_ref().is_some_and(|flows| !flows.is_empty());
        has_flows && self.provisioning.is_some() || !self.windows.lock().is_empty()
    }

    /// Reads or changes what is known about a peer, if it is a member.
    pub(crate) fn with<T>(&self, peer: &str, visit: impl FnOnce(&Arc<Member>, &mut Known) -> T) -> Option<T> {
        if !self.has_any.load(Ordering::Acquire) {
            return None;
        }
        self.all.lock().get_mut(peer).map(|(member, known)| visit(member, known))
    }

    /// Says whether site replication sends a bucket to a peer.
    pub(crate) fn sharing(&self, peer: &str, bucket: &str) -> Sharing {
        let decide = |member: &Member, known: &Known| {
            let status = known.buckets.as_ref().and_then(|all| all.buckets.get(bucket));
            let is_selected = member.buckets.contains(bucket);
            // A peer that receives nothing at all has not singled this bucket out.
            let is_excluded_there = known.contact.there.is_some_and(|there| there.receives)
                && status.is_some_and(|status| DeclineCause::of_detail(&status.detail) == DeclineCause::NotSelected);
            match status.map(|status| &status.state) {
                Some(BucketState::Declined) if member.sends && is_excluded_there => Sharing::Excluded,
                Some(BucketState::Declined | BucketState::Skipped) => Sharing::Unrelated,
                Some(BucketState::Conflict) => Sharing::InConflict,
                // A class can share a bucket that the SiteReplication does not select.
                state if !member.classes.is_empty() && (state.is_some() || !member.sends) => Sharing::Selected,
                _ if !member.sends => Sharing::Unrelated,
                _ if is_selected => Sharing::Selected,
                _ => Sharing::Excluded,
            }
        };
        self.with(peer, |member, known| decide(member, known)).unwrap_or(Sharing::Unrelated)
    }

    pub(crate) fn select<T>(&self, pick: impl Fn(&Arc<Member>, &Known) -> Option<T>) -> Vec<T> {
        self.all.lock().values().filter_map(|(member, known)| pick(member, known)).collect()
    }

    /// Replaces the members, the windows and the flows with those of a Site, and returns whether that changed anything.
    pub(crate) fn replace(&self, snapshot: &Resources, site: &str) -> bool {
        let members = members_and_class_peers(snapshot, site);
        let mut has_changed = self.replace_windows(recovery_window::windows(snapshot, site));
        has_changed |= self.replace_flows(recovery_window::flows(snapshot, site));
        let mut all = self.all.lock();
        let mut former = std::mem::take(&mut *all);
        for member in members {
            let (before, known) = former.remove(&member.peer).unzip();
            let mut known = known.unwrap_or_default();
            if before.is_none_or(|before| *before != member) {
                has_changed = true;
                known.contact = Contact::default();
                known.admitted.clear();
                known.exchanges.wake();
            }
            all.insert(member.peer.clone(), (Arc::new(member), known));
        }
        former.values().for_each(|(_, known)| known.exchanges.end(u64::MAX));
        former.values().for_each(|(_, known)| known.account_checks.end(u64::MAX));
        self.has_any.store(!all.is_empty(), Ordering::Release);
        has_changed || !former.is_empty()
    }

    /// Returns whether the windows have changed. Equal ones stay in their `Arc`, so that `configure` compares only its address.
    fn replace_windows(&self, windows: Windows) -> bool {
        let mut held = self.windows.lock();
        let has_changed = **held != windows;
        if has_changed {
            *held = Arc::new(windows);
        }
        has_changed
    }

    /// Like [`Self::replace_windows`], for the flows.
    fn replace_flows(&self, flows: Option<Flows>) -> bool {
        let mut held = self.flows.lock();
        let has_changed = held.as_deref() != flows.as_ref();
        if has_changed {
            *held = flows.map(Arc::new);
        }
        has_changed
    }

    /// Records the store's list of the buckets shared with a member, and returns whether the derived rules or grants change.
    pub(crate) fn take_buckets(&self, peer: &str, status: PeerStatus) -> bool {
        let session = self.store.session();
        // A setting that one team has chosen must not keep the whole site waiting.
        let is_unsettled =
            |it: &BucketStatus| it.state == BucketState::Pending || it.state == BucketState::Blocked && !it.is_of_class;
        let lacks_bucket = status.buckets.values().any(|it| is_unsettled(it) && it.binding.is_none());
        let has_changed = self.with(peer, |_, known| {
            if status.is_known && !lacks_bucket {
                known.heard_in = session;
            }
            let binding_of = |bucket: &String| status.buckets.get(bucket).and_then(|it| it.binding.as_ref());
            known.admitted.retain(|bucket, (_, binding)| binding_of(bucket) == Some(&*binding));
            let has_changed = known.buckets.as_ref().is_none_or(|before| bindings(before).ne(bindings(&status)));
            known.buckets = Some(Arc::new(status));
            has_changed
        });
        has_changed == Some(true)
    }

    /// Returns what the store must share with each member.
    fn scopes(&self) -> Scopes {
        BTreeMap::from_iter(self.select(|member, _| Some((member.peer.clone(), member.scopes()))))
    }
}

/// Lists the buckets that are the same bucket at a peer.
pub(crate) fn bindings(status: &PeerStatus) -> impl Iterator<Item = (&String, &Binding)> {
    status.buckets.iter().filter_map(|(bucket, it)| Some((bucket, it.binding.as_ref()?)))
}

/// Why the local store did not answer a request about shared buckets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("the store does not support site replication")]
    Unsupported,
    #[error("the store gave an unexpected response")]
    Unexpected,
    #[error(transparent)]
    Failed(#[from] Error),
}

/// Requests to the local store.
impl Members {
    /// Tells the store which buckets it shares with each member, and their recovery windows, unless that is unchanged.
    pub(crate) async fn configure(&self) -> Result<(), StoreError> {
        let mut configured = self.configured.lock().await;
        let windows = self.windows.lock().clone();
        let flows = self.flows.lock().clone();
        let wanted = (self.scopes(), windows, flows);
        if configured.as_ref() != Some(&wanted) {
            // A request that is cancelled or fails may take effect.
            *configured = None;
            let has_defaults = self.send_configuration(&wanted).await?;
            if self.has_default_windows.lock().replace(has_defaults) != Some(has_defaults) {
                self.acceptances.notify_one();
            }
            *configured = Some(wanted);
        }
        Ok(())
    }

    /// Makes sure that the store has the recovery windows of the current resources, or else that `keeps_deleted` promises none.
    pub(crate) async fn confirm_windows(&self) -> Result<(), StoreError> {
        let must_wait = self.is_doubtful.load(Ordering::SeqCst) && self.windows.lock().is_empty();
        if self.store.external().is_some() || must_wait {
            return Ok(());
        }
        match self.configure().await {
            Err(StoreError::Unsupported) => Ok(()),
            configured => configured,
        }
    }

    /// Whether this site could undo a permanent delete that it takes from a peer now.
    pub(crate) async fn can_undo_deletes(&self, peer: &str, bucket: &str) -> Result<bool, StoreError> {
        self.confirm_windows().await?;
        let class = self.binding(peer, bucket).and_then(|binding| binding.class);
        Ok(self.keeps_deleted(bucket, class.as_deref()))
    }

    /// Configures the store with the newest request that it understands, and returns whether that has default windows.
    async fn send_configuration(&self, (peers, windows, flows): &Configuration) -> Result<bool, StoreError> {
        if let Some(flows) = flows {
            let (windows, flows) = (Windows::clone(windows), Flows::clone(flows));
            match self.send(Request::ConfigureDefaults { peers: peers.clone(), windows, flows }).await {
                // An earlier release gets only the explicit windows, because it would expire old versions under any other.
                Err(StoreError::Unsupported | StoreError::Failed(Error::Invalid(_))) => {}
                answered => return answered.map(|_| true),
            }
        }

        // An external store understands only the request without windows.
        let (peers, windows) = (peers.clone(), Windows::clone(windows));
        let request = if windows.is_empty() {
            Request::Configure { peers }
        } else if windows.named.is_empty() {
            Request::ConfigureRecovery { peers, windows: windows.general }
        } else {
            Request::ConfigureWindows { peers, windows }
        };
        self.send(request).await.map(|_| false)
    }

    /// Sends a request, which the store answers under the current resources.
    pub(crate) async fn ask(&self, request: Request) -> Result<Response, StoreError> {
        self.configure().await?;
        let response = self.send(request.clone()).await?;
        if !matches!(response, Response::Unconfigured) {
            return Ok(response);
        }
        *self.configured.lock().await = None;
        self.configure().await?;
        self.send(request).await
    }

    /// Whether the store may know offers. An external one and one of an earlier release do not.
    pub(crate) fn has_offers(&self) -> bool {
        self.provisioning.is_some() && *self.has_default_windows.lock() != Some(false)
    }

    /// Sends a request about an offer, which must not configure the store before the resources are complete.
    pub(crate) async fn ask_about_offer(&self, request: Request) -> Result<Response, StoreError> {
        match self.send(request).await {
            Err(StoreError::Failed(Error::Invalid(_))) => Err(StoreError::Unsupported),
            answered => answered,
        }
    }

    async fn send(&self, request: Request) -> Result<Response, StoreError> {
        self.provisioning
            .as_ref()
            .ok_or(StoreError::Unsupported)?
            .share_buckets(request)
            .await?
            .ok_or(StoreError::Unsupported)
    }
}
