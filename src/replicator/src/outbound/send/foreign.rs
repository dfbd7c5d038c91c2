//! Replicates to a bucket at an external S3 target. It sends missing versions oldest first, and records the mapping
//! from local to target version IDs (the "map") in the journal.
//!
//! Such a target orders a key's versions by arrival and usually assigns its own version IDs, so a resend would create a
//! duplicate. An unmapped version is therefore first looked up at the target, using the source version ID stored in
//! each object's metadata. This also resolves requests with an unknown outcome. Only one version per key is in flight
//! at a time (`link/window.rs`, `key_locks.rs`). A permanently deleted object stays at the target, and `hide` covers it.
pub mod align;
pub mod compare;
pub(crate) mod content;
pub(crate) mod current;
pub mod gate;
mod hide;
pub(crate) mod key_locks;
mod known;
mod map_writer;
pub(crate) mod mirror;
mod newest;
mod parts;
mod refusals;
mod send;
mod slices;
mod unused_keys;
mod window;

pub use send::give_up;

use super::push::{HEAD_BYTES, Pushed, Route};
use futures::FutureExt;
use isthmus_backend as store;
use isthmus_backend::s3::{self, Identity, Target};
use isthmus_journal::{self as journal, Journal, LinkId};
use isthmus_link::project::Projection;
use isthmus_link::{Failure, Outcome, Reason, Settings, Why, cover, includes, to_send};
use key_locks::KeyLocks;
use known::Known;
use map_writer::MapWriter;
use newest::NewestSent;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_core::clock::Clock;
use storage_model::version::Version;
use tokio::sync::Notify;

/// A bucket at an external S3 target that has passed a link's health checks and is ready to receive versions.
pub struct End {
    pub target: Target,
    pub link: LinkId,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    /// Triggers an immediate health check after a request fails in a way that suggests the target is down.
    pub suspect: Notify,
    /// The last error of a transfer that concerns the whole target, and that a health probe would not detect.
    found: Mutex<Option<s3::Error>>,
    /// Whether uploads left over from before the last start were checked.
    is_tidy: AtomicBool,
    map: MapWriter,
    newest: NewestSent,
    keys: KeyLocks,
    refusals: refusals::Refusals,
    unused: unused_keys::UnusedKeys,
    window: window::Window,
}

/// Why a version could not be sent.
#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error(transparent)]
    S3(#[from] s3::Error),
    #[error(transparent)]
    Journal(#[from] journal::Error),
    #[error("cannot read the local store: {0}")]
    Store(#[from] store::Error),
    /// The claim on the link has ended.
    #[error("this process no longer owns the link")]
    NotOwned,
}

impl End {
    pub fn new(target: Target, link: LinkId, journal: Arc<dyn Journal>, clock: Arc<dyn Clock>) -> Self {
        let (suspect, found, is_tidy, map, newest, keys, refusals, unused, window) = Default::default();
        End { target, link, journal, clock, suspect, found, is_tidy, map, newest, keys, refusals, unused, window }
    }

    /// Adapts the link's window to the network path, and says whether it has changed. Many uploads fit in memory only if
    /// the store can read ranges.
    pub(crate) fn resize_window(&self, route: &Route) -> bool {
        route.store.pieces().is_some() && self.window.resize(self.target.plan_uploads())
    }

    /// Replaces the default window in a link's settings with the current one.
    pub(crate) fn apply_window(&self, settings: &mut Settings) {
        self.window.apply(settings);
    }

    /// Triggers an immediate health check of the target, because a request has failed with `error`.
    fn request_health_check(&self, error: &s3::Error) {
        if matches!(error, s3::Error::Unfit { .. } | s3::Error::Denied(_) | s3::Error::Refused(_)) {
            *self.found.lock() = Some(error.clone());
        }
        self.suspect.notify_one();
    }

    /// Deletes a second copy of a version. One that the target protects stays, and must not hold up the key's other versions.
    async fn remove_duplicate(&self, version: &Version, remote_id: &str) -> Result<(), s3::Error> {
        match self.target.purge(version, remote_id).await {
            // Not every server names Object Lock as the reason.
            Err(s3::Error::Denied(_)) if self.target.has_lock() => Ok(()),
            Err(error) if s3::refusal::protection(&error).is_some() => Ok(()),
            purged => purged,
        }
    }

    /// Takes the last error concerning the whole target that a transfer has met since the previous call.
    fn take_target_error(&self) -> Option<s3::Error> {
        self.found.lock().take()
    }
}

/// Replicates the current state of a version to the external S3 target.
pub async fn push(end: &End, route: &Route, settings: &Settings, version: &Version) -> Pushed {
    let _key = end.keys.lock(&version.key).await;
    let _attempt = end.unused.attempt(&version.key);
    let _flight = route.limits.take_off().await;
    match Box::pin(send_or_update(end, route, settings, version)).await {
        Ok(outcome) => Pushed::Done(outcome),
        Err(Failed::S3(e)) if e.is_of_target() => {
            tracing::debug!(key = version.key, error = %e, "A request to the S3 target failed; checking whether the target is available.");
            end.request_health_check(&e);
            match e {
                // Perhaps only the answer for this version gets lost, every time. So it counts as an attempt.
                s3::Error::Silent(_) => Pushed::Failed(Failure::Retryable(why(Reason::Unavailable, &e))),
                _ => Pushed::Failed(Failure::PeerGone),
            }
        }
        Err(Failed::S3(e @ (s3::Error::Denied(_) | s3::Error::Refused(_)))) => {
            Pushed::Failed(end.refused(&e, &settings.prefix).boxed().await)
        }
        Err(Failed::Journal(journal::Error::Fenced { current, .. })) => Pushed::Fenced { highest: current },
        // Neither counts as an attempt: the link's loop ends with the claim, and it waits for the journal anyway.
        Err(Failed::NotOwned | Failed::Journal(_)) => Pushed::Failed(Failure::PeerGone),
        Err(e @ Failed::Store(_)) => Pushed::Failed(Failure::Retryable(why(Reason::OwnStore, &e))),
        Err(e) => Pushed::Failed(Failure::Retryable(why(Reason::Unavailable, &e))),
    }
}

fn why(reason: Reason, e: &impl std::error::Error) -> Why {
    Why::new(reason, e.to_string())
}

/// Whether another isthmus wrote this version here through S3. It is never sent to a foreign target: two sites that
/// see each other as foreign targets would send copies back and forth for ever.
fn is_copy(version: &Version) -> bool {
    Identity::of_version(version).is_some()
}

/// Whether the link sends the version itself (its object data or delete marker), and not only later changes to it.
fn sends_birth(settings: &Settings, version: &Version) -> bool {
    !is_copy(version) && includes_birth(settings, version)
}

fn includes_birth(settings: &Settings, version: &Version) -> bool {
    version.is_live()
        && includes(settings, version)
        && to_send(settings, version).is_some_and(|part| part.birth.is_some())
}

/// Returns the hash of the state that the target should hold for a version, as comparisons use it.
fn state(settings: &Settings, version: &Version) -> u128 {
    Projection::of(settings).item(version).and_then(|item| item.hash).unwrap_or(0)
}

/// Whether a restore has inserted the version below newer ones, and the target could only put it on top.
fn cannot_insert(end: &End, version: &Version) -> bool {
    let is_reinserted = version.birth.as_ref().is_some_and(|birth| birth.reinserted_at().is_some());
    is_reinserted && !end.target.is_mirror() && !end.target.dialect().orders_by_time()
}

/// Whether sending a restored noncurrent version would make it current at the target. It is then left out, and `hide` sends it
/// if it ever becomes current here. The target usually still has its original.
fn would_overtake(end: &End, known: &Known<'_>, version: &Version) -> bool {
    let born = version.birth.as_ref().map_or(0, |birth| birth.order.hlc.bits());
    cannot_insert(end, version) && known.rows().any(|row| row.born > born)
}

async fn send_or_update(end: &End, route: &Route, settings: &Settings, version: &Version) -> Result<Outcome, Failed> {
    if !end.is_tidy.swap(true, Ordering::Relaxed) {
        send::abort_stale_uploads(end, route).await?;
    }
    if is_copy(version) {
        return Ok(Outcome::Superseded);
    }
    if !end.target.can_store(&version.key, &settings.prefix, end.clock.now_millis()).await? {
        if sends_birth(settings, version) && !version.is_delete_marker() {
            return Err(s3::Error::Refused(s3::key::UNSUPPORTED.into()).into());
        }
        return Ok(Outcome::Superseded);
    }
    route.limits.pass(HEAD_BYTES).await;
    if end.target.is_mirror() {
        return mirror::push(end, route, settings, version).boxed().await;
    }
    let mut known = match end.newest.take_before(route.claim.epoch, version) {
        Some(before) => Known::after(end, route, before),
        None => Known::load(end, route, &version.key).await?,
    };
    // A purge is sent whoever made it, since nobody else tells the target.
    if version.purged().is_some_and(|purge| settings.sends_purge(purge)) {
        return hide::purge(end, route, settings, &mut known, version).boxed().await;
    }
    let Some(part) = to_send(settings, version) else { return Ok(Outcome::Superseded) };
    if !version.is_live() || known.of(version.id).is_none() && part.birth.is_none() {
        // Not born here yet, purged elsewhere, or born at another site whose versions are not sent.
        return Ok(Outcome::Superseded);
    }
    if known.of(version.id).is_none() {
        known.refresh_unless_unused(&settings.prefix).await?;
    }

    let is_unmapped = known.of(version.id).is_none();
    let is_new = is_unmapped && !would_overtake(end, &known, version);
    let mut outcome = Outcome::Applied;
    if is_new {
        send_in_order(end, route, settings, &mut known, version).await?;
    } else if is_unmapped {
        outcome = Outcome::Superseded;
    } else {
        outcome = update(end, settings, &mut known, version, &part).await?;
    }
    if hide::may_disturb(&known, version) {
        let history = route.history(&version.key).boxed().await?;
        if hide::settle(end, route, settings, &mut known, &history).boxed().await? {
            outcome = Outcome::Applied;
        }
    }

    if is_new && let Some(row) = known.settled_newest() {
        end.newest.keep(route.claim.epoch, row.clone());
    }
    Ok(outcome)
}

/// Sends a version after the older versions of its key. If the target already has newer ones, they are sent again, so
/// that this version ends up below them.
async fn send_in_order(
    end: &End,
    route: &Route,
    settings: &Settings,
    known: &mut Known<'_>,
    version: &Version,
) -> Result<(), Failed> {
    let birth = version.birth.as_ref().expect("a live version has a creation record");
    let follows = birth.base.as_ref().is_none_or(|base| known.of(base.version_id).is_some());
    // If the rule leaves existing objects where they are, they must not be sent as predecessors either.
    if follows && known.is_newest(birth.order.hlc.bits()) || !settings.existing_objects {
        return send::version(end, route, settings, known, version).await;
    }
    let order = |v: &Version| v.birth.as_ref().map(|b| b.order.clone());
    let mut all = route.store.versions_of(&route.bucket, &version.key).await?;
    all.retain(|v| sends_birth(settings, v));
    all.sort_by_key(order);
    for earlier in all.iter().filter(|v| order(v) < order(version)) {
        if known.of(earlier.id).is_none() && !would_overtake(end, known, earlier) {
            send::version(end, route, settings, known, earlier).await?;
        }
    }
    send::version(end, route, settings, known, version).await?;
    if end.target.dialect().orders_by_time() {
        return Ok(());
    }
    for later in all.iter().filter(|v| order(v) > order(version)) {
        if let Some(former) = known.of(later.id).cloned() {
            send::version(end, route, settings, known, later).await?;
            // Where ids are kept it took the place of the former one.
            if known.of(later.id).is_some_and(|row| row.remote_id != former.remote_id) {
                known.check_lease()?;
                end.remove_duplicate(later, &former.remote_id).await?;
            }
        }
    }
    Ok(())
}

/// Returns a version as the target gets it, which is as a cover if it is repeated at `cover_millis`.
fn as_sent(settings: &Settings, version: &Version, cover_millis: Option<u64>) -> Version {
    let mut sent = cover_millis.map_or_else(|| version.clone(), |millis| cover::of(version, millis));
    sent.tags.take_if(|_| !settings.object_tags);
    // A version that came from the target has an identity already.
    if let Some(birth) = sent.birth.as_mut().filter(|_| cover_millis.is_some() && is_copy(version)) {
        birth.metadata.retain(|name, _| !Identity::is_part(name));
    }
    sent
}

/// Updates the tags and locks of a replica, which may have changed since its version was sent.
async fn update(
    end: &End,
    settings: &Settings,
    known: &mut Known<'_>,
    version: &Version,
    part: &Version,
) -> Result<Outcome, Failed> {
    let row = known.of(version.id).cloned().expect("the caller checked that the version is mapped");
    let state = state(settings, version);
    let mut outcome = Outcome::AlreadyPresent;
    let sent = as_sent(settings, version, hide::plan::cover_date(&row, version));
    let sends_tags = part.tags.is_some() && settings.object_tags;
    if row.state != state
        && (sends_tags || sent.tags.is_none())
        && let tags = end.target.tags_to_send(&sent)?
        // A version without tags may still need the one with its identity.
        && (sends_tags || !tags.is_empty())
        && end.target.tags(&version.key, &row.remote_id).await? != tags
    {
        known.check_lease()?;
        end.target.set_tags(&version.key, &row.remote_id, &tags).await?;
        outcome = Outcome::Applied;
    }
    // A guard set by another site is not part of our state hash, but must be set at the target all the same.
    let guards = version.guards();
    if settings.object_lock && !guards.is_empty() && end.target.has_lock() {
        known.check_lease()?;
        end.target.guard(&version.key, &row.remote_id, &guards, end.clock.now_millis()).await?;
        outcome = Outcome::Applied;
    }
    if row.state != state {
        known.set(journal::Mapped { state, ..row }).await?;
    }
    Ok(outcome)
}
