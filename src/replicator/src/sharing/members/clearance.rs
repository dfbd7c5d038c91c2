//! Decides when the objects of a shared bucket may be sent and accepted.
//!
//! A sender waits until the peer has every setting that was written before the object was read. A receiver accepts an
//! object only from the bucket that its own is bound to, and never into a later bucket of the same name.
use super::Members;
use super::rule_windows::RuleWindows;
use isthmus_journal::LinkId;
use isthmus_report::site_replication::MemberState;
use isthmus_rule::derived::is_derived;
use isthmus_rule::link_terms::Applied;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::shared_buckets::{Binding, Request, Response};
use tokio::time::{Instant, timeout_at};

/// How long a version waits for its bucket before it goes back to the link's queue.
pub const WAIT_MAX: Duration = Duration::from_secs(2);
/// The most links that wait for their bucket with an open request to the store, which later changes of a setting cannot prolong.
pub(super) const OPEN_WAITS_MAX: usize = 32;

/// Makes the versions of one link wait for the settings of their bucket. Concurrent versions share one request to the store.
pub struct Clearance {
    pub(crate) members: Arc<Members>,
    peer: String,
    /// The number of checks that have begun.
    begun: AtomicU64,
    /// The number and the result of the last check that has ended.
    last: tokio::sync::Mutex<(u64, bool)>,
}

impl Clearance {
    pub fn new(members: Arc<Members>, peer: &str) -> Self {
        Clearance { members, peer: peer.into(), begun: AtomicU64::new(0), last: Default::default() }
    }

    /// Whether the link carries a shared bucket. A written rule does not depend on a membership that has ended or is paused.
    pub fn applies(&self, link: &LinkId, bucket: &str) -> bool {
        use MemberState::{AwaitingConsent, Suspended, Unsupported};
        is_derived(&link.rule)
            || Some(true)
                == self.members.with(&self.peer, |_, known| {
                    known.derivation.overridden.contains(bucket)
                        && !matches!(known.contact.state, AwaitingConsent | Suspended | Unsupported)
                })
    }

    /// Whether the peer has, or soon gets, all settings that the bucket had at the time of this call.
    pub async fn wait(&self, link: &LinkId, bucket: &str) -> bool {
        let earlier = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.0 <= earlier {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            if self.members.channel.until_released(&self.peer).await.is_err() {
                *last = (number, false);
                return false;
            }
            let binding = self.members.wait_for_clearance(&self.peer, bucket, true).await;
            *last = (number, binding.is_some_and(|binding| binding.local_id == link.bucket));
        }
        last.1
    }

    /// Whether the link may send a permanent delete, now or soon. Unless its rule has `versionDeletes`, the destination must
    /// have said that it can undo the delete.
    pub async fn wait_to_delete(&self, link: &LinkId) -> bool {
        let is_allowed = |applied: &Applied| {
            RuleWindows::link(applied, &link.rule, &self.peer).is_none_or(|it| !it.withholds_deletes)
        };
        let mut applied = self.members.rule_windows.applied.subscribe();
        timeout_at(Instant::now() + WAIT_MAX, applied.wait_for(is_allowed)).await.is_ok()
    }

    /// Whether the peer last said that it receives objects directly from the site with this ID.
    pub fn peer_hears(&self, site: &str) -> bool {
        self.members.with(&self.peer, |_, known| known.contact.sources.iter().any(|it| it == site)) == Some(true)
    }

    pub(crate) fn shares_expiry(&self, bucket: &str) -> bool {
        self.members.shares_expiry(&self.peer, bucket)
    }

    pub fn now_millis(&self) -> u64 {
        self.members.clock.now_millis()
    }
}

impl Members {
    /// Waits until the store allows a shared bucket's objects to be sent or received, and returns its binding, or
    /// `None` after a timeout. Thousands of links may wait, so only a few keep a request open.
    async fn wait_for_clearance(&self, peer: &str, bucket: &str, is_sending: bool) -> Option<Binding> {
        let (mut progress, deadline) = (self.progress.subscribe(), Instant::now() + WAIT_MAX);
        let turn = self.open_waits.try_acquire();
        let wait_millis = if turn.is_ok() { WAIT_MAX.as_millis() as u64 } else { 0 };
        loop {
            let request = Request::Clear { peer: peer.into(), buckets: vec![bucket.into()], is_sending, wait_millis };
            if let Ok(Response::Cleared(mut cleared)) = self.send(request).await
                && let Some(binding) = cleared.remove(bucket)
            {
                return Some(binding);
            }
            if Instant::now() >= deadline {
                return None;
            }
            timeout_at(deadline, progress.changed()).await.ok()?.ok()?;
        }
    }

    /// Whether a peer gets a grant for a bucket once the two stores agree that it is shared.
    pub(crate) fn expects(&self, peer: &str, link: &str, bucket: &str) -> bool {
        let is_expected = self.with(peer, |member, known| {
            let status = known.buckets.as_ref().and_then(|status| status.buckets.get(bucket));
            // The name does not tell the class of a bucket that the store has yet to list.
            let is_of_class = status.map_or(is_derived(link), |status| status.is_of_class);
            member.receives && member.buckets.contains(bucket) || is_of_class && !member.classes.is_empty()
        });
        is_expected == Some(true)
    }

    /// Whether a bucket has the same lifecycle configuration here and at a member, through their exchange of settings. The expiry
    /// rules of any other two-way bucket travel with its link's offers, and are kept beside the bucket's own.
    pub(crate) fn shares_expiry(&self, peer: &str, bucket: &str) -> bool {
        self.binding(peer, bucket).is_some_and(|it| it.sends && it.receives && it.shares_settings)
    }

    /// Returns the IDs of the sites at which a bucket has the same settings as here.
    pub(crate) fn sites_with_same_settings(&self, bucket: &str) -> BTreeSet<String> {
        BTreeSet::from_iter(self.select(|member, known| {
            let binding = known.buckets.as_ref()?.buckets.get(bucket)?.binding.as_ref()?;
            (binding.sends && binding.receives && binding.shares_settings).then(|| member.site_id.clone())
        }))
    }

    pub(crate) fn binding(&self, peer: &str, bucket: &str) -> Option<Binding> {
        self.with(peer, |_, known| known.buckets.as_ref()?.buckets.get(bucket)?.binding.clone())?
    }

    /// Whether a peer may write to a bucket only because it is shared.
    pub(crate) fn has_granted(&self, peer: &str, bucket: &str) -> bool {
        self.with(peer, |_, known| known.derivation.granted.contains(bucket)) == Some(true)
    }

    /// Returns the bucket name to pass to the store for a version from a peer's link, or `None` if the link must wait.
    pub(crate) async fn admit(&self, peer: &str, link: &str, bucket: &str) -> Option<String> {
        self.admit_from(peer, link.rsplit_once('/')?.1, bucket).await
    }

    /// Returns the bucket name to pass to the store for a version from the peer's bucket with the ID `source`, or
    /// `None` if the version must wait.
    pub(crate) async fn admit_from(&self, peer: &str, source: &str, bucket: &str) -> Option<String> {
        let session = self.store.session();
        let name_for = |binding: &Binding| (binding.peer_id == source).then(|| binding.exact_name(bucket));
        let cached = self.with(peer, |member, known| {
            let current = known.admitted.get(bucket).filter(|(admitted_in, _)| *admitted_in == session);
            (member.receives_any() && !member.is_suspended).then(|| current.and_then(|(_, binding)| name_for(binding)))
        })??;
        if cached.is_some() {
            return cached;
        }
        // A new recovery window grants permanent deletes, so the store must have it first.
        self.configure().await.ok()?;
        let binding = self.wait_for_clearance(peer, bucket, false).await?;
        let name = name_for(&binding);
        self.with(peer, |_, known| known.admitted.insert(bucket.into(), (session, binding)));
        name
    }
}
