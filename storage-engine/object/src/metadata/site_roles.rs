//! The durable role of this site, active or standby, for each failover group.
//!
//! The store decides and saves, and its replicators carry messages. [`storage_protocol::site_roles`] is the pure protocol,
//! and `fence` applies the roles to the writes of clients. Each group is one system object, which also has its `local` state.
//! `saved` decides whether the site can trust that state after a start, or after a `pause`.
pub(crate) mod fence;
mod pause;
mod saved;
mod standing;
mod storage;

pub use pause::SILENCE_MIN;
pub use standing::PastOutage;
pub(crate) use standing::Standing;
pub use storage::{Fields, RoleStorage};
pub use storage_protocol::site_roles::*;

use super::bucket::Buckets;
use super::bucket::name::DRILL_PREFIX;
use super::feed::Feed;
use super::system::SystemObjects;
use crate::pool::Sets;
use crate::{Error, Fences};
use saved::Saved;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::Instant;

/// The name of the operation in the private API.
pub const OPERATION: &str = "FailoverRoles";
/// The name of the operation that carries an [`Amendment`].
pub const AMEND_OPERATION: &str = "AmendRoles";
/// The name under which a lifecycle scan counts the versions that stay because of late writes.
pub const LATE_WRITES: &str = "late writes";
/// The fields of the system object that hold the state, as JSON.
const FIELD: &str = "group";
const LOCAL_FIELD: &str = "local";
/// The most groups in use. Every write is compared with each of them.
const GROUPS_MAX: usize = 64;
/// The largest state of one group. It bounds what a peer can make this site save.
const STATE_BYTES_MAX: usize = 48 << 10;

/// A replicator's request. Each is answered with [`Groups`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    List,
    Step {
        group: String,
        event: Event,
    },
    /// Waits briefly for the writes that a group's fence can no longer stop, and fails with [`Error::Conflict`] if any remain.
    Drain {
        group: String,
    },
    /// Ends the waits for changed buckets, which renews the measurements of idle links.
    Wake,
    Remove {
        group: String,
    },
}

/// The state of each group that a request concerns, with the role that the store enforces.
pub type Groups = BTreeMap<String, (Group, Role)>;

/// The roles of a store.
pub struct FailoverRoles {
    storage: Box<dyn RoleStorage>,
    fences: Arc<Fences>,
    /// The store's buckets, or `None` for an external store.
    buckets: Option<Arc<Buckets>>,
    /// The state of each failover group, or `None` until the groups have been read.
    saved: watch::Sender<Option<BTreeMap<String, Saved>>>,
    /// Held during a change. A state whose write failed may be on the drives, so it stays here and is written before any other.
    unsaved: Mutex<Option<(String, Group)>>,
    /// Whether the groups have been read, and none of them refuses or holds reads.
    serves_reads: AtomicBool,
    /// When the process last ran, or `None` while nothing watches for pauses. It is locked before `saved`.
    last_beat: parking_lot::Mutex<Option<pause::Beat>>,
}

impl FailoverRoles {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, feed: Arc<Feed>, buckets: Arc<Buckets>) -> Self {
        let storage = Box::new(storage::OnDrives { sets, system, feed });
        FailoverRoles { fences: buckets.fences.clone(), buckets: Some(buckets), ..Self::over(storage) }
    }

    /// Creates roles that hold back no write by themselves.
    pub fn over(storage: Box<dyn RoleStorage>) -> Self {
        FailoverRoles {
            storage,
            fences: Arc::default(),
            buckets: None,
            saved: watch::Sender::default(),
            unsaved: Mutex::default(),
            serves_reads: false.into(),
            last_beat: Default::default(),
        }
    }

    /// Executes a replicator's request.
    pub async fn execute(&self, request: Request) -> Result<Groups, Error> {
        if let Request::Step { group, event } = &request {
            self.step_down_at_once(group, event);
        }
        self.refresh().await?;

        let only = match request {
            Request::List => None,
            Request::Step { group, event } => self.step(&group, event).await.map(|()| Some(group))?,
            Request::Drain { group } => self.drain(&group).await.map(|()| Some(group))?,
            Request::Remove { group } => self.remove(&group).await.map(|()| Some(group))?,
            Request::Wake => {
                self.storage.wake();
                return Ok(Groups::new());
            }
        };

        let now = self.storage.now_millis();
        let saved = self.saved.borrow();
        let asked = saved.iter().flatten().filter(|(name, _)| only.as_ref().is_none_or(|only| only == *name));
        Ok(asked.map(|(name, saved)| (name.clone(), (saved.in_force().clone(), saved.role(now)))).collect())
    }

    /// Applies an event in memory if it makes this site a standby. Refusing writes is always safe, so it waits for no drive.
    fn step_down_at_once(&self, name: &str, event: &Event) {
        let Some(own) = self.group(name) else { return };
        let Some(next) = local::deposed(&own, event, self.storage.now_millis()) else { return };
        self.change(name, |saved| {
            saved.local.limit_to_consent(&own, &next);
            saved.deposed = Some(next);
        });
    }

    /// Changes the local states, and returns them. The change applies even if it cannot be saved, and each later call then
    /// tries to save it again.
    pub async fn amend(&self, amendment: Amendment) -> Result<Locals, Error> {
        self.refresh().await?;
        self.publish(|all| all.iter_mut().for_each(|(name, saved)| amend_group(saved, name, &amendment)));
        Box::pin(self.save_locals()).await?;

        let all = self.saved.borrow();
        Ok(all.iter().flatten().map(|(name, saved)| (name.clone(), saved.shown_local())).collect())
    }

    /// Passes the confirmation of the roles on to the next primary, if that starts within moments.
    pub async fn hand_over(&self) -> Result<(), Error> {
        self.refresh().await?;
        let now = self.storage.now_millis();
        self.publish(|all| {
            for saved in all.values_mut().filter(|saved| saved.has_confirmation()) {
                saved.local.handed_over_at = Some(now);
            }
        });
        Box::pin(self.save_locals()).await
    }

    /// Saves each local state that differs from the one on the drives.
    async fn save_locals(&self) -> Result<(), Error> {
        for name in self.names_where(|saved| saved.local != saved.local_on_drives) {
            let mut unsaved = self.lock().await?;
            *unsaved = self.group(&name).map(|group| (name, group));
            self.save(&mut unsaved).await?;
        }
        Ok(())
    }

    /// Returns the members of all groups, each with whether it owes this site a backlog.
    pub fn owing(&self) -> BTreeMap<String, bool> {
        let mut all = BTreeMap::<String, bool>::new();
        for saved in self.saved.borrow().iter().flat_map(BTreeMap::values) {
            for site in &saved.group.consent.peers {
                *all.entry(site.clone()).or_default() |= saved.local.owing.contains(site);
            }
        }
        all
    }

    /// Whether a bucket is in a group whose latest writes or roles this site may not have. Lost data is a gap instead.
    pub fn is_behind(&self, bucket: &str) -> bool {
        self.has_group_where(bucket, |it| it.is_behind() || it.awaits_last_writes(self.storage.now_millis()))
    }

    /// Whether a bucket is in a group that is in use.
    pub fn has_group(&self, bucket: &str) -> bool {
        self.has_group_where(bucket, |_| true)
    }

    fn has_group_where(&self, bucket: &str, holds: impl Fn(&Saved) -> bool) -> bool {
        let saved = self.saved.borrow();
        saved.iter().flat_map(BTreeMap::values).any(|it| it.group.is_in_use() && it.covers(bucket) && holds(it))
    }

    /// Returns the role for a bucket or, with `None`, that of the group which includes `*`.
    pub async fn role(&self, bucket: Option<&str>) -> Result<Role, Error> {
        self.refresh().await?;
        let role = self.known_role(bucket.unwrap_or("*")).0;
        Ok(if role != Role::Active && Box::pin(self.is_exempt(bucket)).await { Role::Active } else { role })
    }

    /// Whether a bucket is known to be outside all groups, because its class keeps it at this site.
    async fn is_exempt(&self, bucket: Option<&str>) -> bool {
        let Some((buckets, name)) = self.buckets.as_ref().zip(bucket) else { return false };
        buckets.stored_bucket(name).await.is_ok_and(|held| held.stays_here())
    }

    /// Returns the role for a bucket, and when its term began.
    fn known_role(&self, bucket: &str) -> (Role, u64) {
        let now = self.storage.now_millis();
        self.strictest(bucket, |saved| (saved.role(now), saved.group.term.at)).unwrap_or_default()
    }

    /// Returns the greatest verdict of a bucket's groups. A group that is named after a drill's bucket overrides all others.
    fn strictest<T: Ord>(&self, bucket: &str, verdict: impl Fn(&Saved) -> T) -> Option<T> {
        let saved = self.saved.borrow();
        let all = saved.as_ref()?;
        if bucket.starts_with(DRILL_PREFIX)
            && let Some(of_drill) = all.get(bucket)
        {
            return Some(verdict(of_drill));
        }
        all.values().filter(|saved| saved.covers(bucket)).map(verdict).max()
    }

    /// Returns the incidents of each group that has a bucket, including those that no replicator has saved yet.
    pub(crate) async fn incidents(&self, bucket: &str) -> Result<Vec<Incidents>, Error> {
        self.refresh().await?;
        let mut all = Vec::new();
        for name in self.names_where(|it| it.group.is_in_use() && it.group.buckets().contains(bucket)) {
            let mut incidents = self.local(&name).incidents;
            incidents.observe(&self.group(&name).unwrap_or_default());
            all.push(incidents);
        }
        Ok(all)
    }

    /// Returns the sites for which the synchronous rules of a bucket do not fail.
    pub(crate) fn excused(&self, bucket: &str) -> BTreeSet<String> {
        let saved = self.saved.borrow();
        let groups = saved.iter().flat_map(BTreeMap::values).map(|it| &it.group);
        groups.filter(|it| it.buckets().contains(bucket)).flat_map(|it| it.term.excused.clone()).collect()
    }

    /// Whether a group lets only this site accept writes to a bucket.
    pub(crate) fn is_only_active(&self, bucket: &str) -> bool {
        let saved = self.saved.borrow();
        let mut groups = saved.iter().flat_map(BTreeMap::values).map(Saved::in_force).filter(|it| it.is_in_use());
        groups.any(|it| it.term.active.as_ref() == Some(&it.site) && it.term.buckets.contains(bucket))
    }

    fn group(&self, name: &str) -> Option<Group> {
        self.saved.borrow().as_ref()?.get(name).map(|saved| saved.group.clone())
    }

    fn local(&self, name: &str) -> Local {
        self.saved.borrow().as_ref().and_then(|all| Some(all.get(name)?.local.clone())).unwrap_or_default()
    }

    fn names_where(&self, wanted: impl Fn(&Saved) -> bool) -> Vec<String> {
        self.saved.borrow().iter().flatten().filter(|(_, saved)| wanted(saved)).map(|(name, _)| name.clone()).collect()
    }

    /// Reads the groups once, notices a pause, and undoes the switches whose deadline has passed. That needs no replicator.
    async fn refresh(&self) -> Result<(), Error> {
        let is_loaded = self.saved.borrow().is_some();
        if !is_loaded {
            drop(Box::pin(self.lock()).await?);
        }
        self.notice_pause();

        let now = self.storage.now_millis();
        for name in self.names_where(|saved| saved.group.own_switch().is_some_and(|switch| now >= switch.deadline)) {
            Box::pin(self.step(&name, Event::Tick)).await?;
        }
        Ok(())
    }

    /// Takes the lock for a change, and makes the memory and the drives agree.
    async fn lock(&self) -> Result<MutexGuard<'_, Option<(String, Group)>>, Error> {
        let mut unsaved = self.unsaved.lock().await;
        let is_loaded = self.saved.borrow().is_some();
        if !is_loaded {
            self.load().await?;
        }

        // A state whose write failed may be on the drives, so it must take effect before any other.
        self.save(&mut unsaved).await?;
        debug_assert!(unsaved.is_none(), "a change begins with a state that is on the drives");
        Ok(unsaved)
    }

    /// Reads all groups into memory. The caller holds the lock.
    async fn load(&self) -> Result<(), Error> {
        let mut found = BTreeMap::new();
        for (name, fields) in self.storage.load().await? {
            let corrupt = |error: serde_json::Error| Error::Corrupt(format!("failover group {name}: {error}"));
            let group = serde_json::from_str(fields.get(FIELD).map_or("", String::as_str)).map_err(corrupt)?;
            let local = serde_json::from_str(fields.get(LOCAL_FIELD).map_or("{}", String::as_str)).map_err(corrupt)?;
            found.insert(name, Saved::loaded(group, local, self.storage.now_millis()));
        }

        self.publish(|all| *all = found);
        Ok(())
    }

    /// Applies an event to a group. The new state is saved before it takes effect.
    async fn step(&self, name: &str, mut event: Event) -> Result<(), Error> {
        let mut unsaved = self.lock().await?;
        let before = self.group_for(name, &event)?;
        if matches!(event, Event::Start(_) | Event::Force { .. }) {
            self.check_rivals(name, &before)?;
        }
        if let Event::Force { feed_end, .. } = &mut event {
            *feed_end = self.storage.feed_end();
        }

        let mut next = before.clone();
        next.step(event.clone(), self.storage.now_millis()).map_err(|refusal| Error::Conflict(refusal.to_string()))?;
        if before.is_reconciling() && !next.is_reconciling() {
            next.note_collected(&self.storage.feed_end().unwrap_or_default());
        }

        let is_forced_here = matches!(event, Event::Force { .. });
        let is_appointed = next.term > before.term && next.term.active.as_ref() == Some(&next.site);
        let witness = local::witness(event, &next);

        if next != before {
            if encode(&next).len() > STATE_BYTES_MAX {
                let why = format!("the state of failover group {name} exceeds {STATE_BYTES_MAX} bytes");
                return Err(Error::Invalid(why));
            }
            self.change(name, |saved| {
                // These backlogs count as delivered at once, or listings would fail until the replicator has noticed.
                saved.local.owing.retain(|site| !local::has_delivered(site, &before, &next));
                saved.local.limit_to_consent(&before, &next);
                saved.local.note_term(&before, &next);
            });
            *unsaved = Some((name.to_owned(), next));
            self.save(&mut unsaved).await?;
        }

        // Only a state that is on the drives can confirm the role.
        if is_forced_here {
            self.change(name, Saved::confirm);
        } else if is_appointed {
            self.change(name, Saved::appoint);
        } else if let Some(site) = witness {
            self.change(name, |saved| saved.hear(site));
        }
        Ok(())
    }

    /// Returns the state to which an event applies. Only a resource can create a group.
    fn group_for(&self, name: &str, event: &Event) -> Result<Group, Error> {
        if let Some(group) = self.group(name) {
            return Ok(group);
        }
        if !matches!(event, Event::Configure { .. }) {
            return Err(Error::unavailable(format!("the store has not applied failover group {name} yet")));
        }
        if self.names_where(|saved| saved.group.is_in_use()).len() >= GROUPS_MAX {
            return Err(Error::Conflict(format!("a site can have at most {GROUPS_MAX} failover groups")));
        }
        Ok(Group { site: self.storage.site().into(), ..Group::default() })
    }

    /// Refuses to give a group roles if another one has roles for some of its buckets. The groups of drills may overlap any.
    fn check_rivals(&self, name: &str, own: &Group) -> Result<(), Error> {
        if own.has_roles() || name.starts_with(DRILL_PREFIX) {
            return Ok(());
        }
        let rivals = self.names_where(|other| other.group.has_roles() && other.group.buckets().overlaps(own.buckets()));
        let Some(rival) = rivals.iter().find(|other| !other.starts_with(DRILL_PREFIX)) else { return Ok(()) };

        let advice = "exclude them from one group, or return that group to active-active";
        Err(Error::Conflict(format!("group {rival} already has roles for some of the buckets; {advice}")))
    }

    async fn save(&self, unsaved: &mut Option<(String, Group)>) -> Result<(), Error> {
        let Some((name, group)) = unsaved.clone() else { return Ok(()) };
        let local = self.local(&name);
        let fields = [(FIELD.to_owned(), encode(&group)), (LOCAL_FIELD.to_owned(), encode(&local))];
        self.storage.save(&name, Some(fields.into())).await?;
        *unsaved = None;

        let now = self.storage.now_millis();
        let role = group.role(now);
        let term = group.term.number;
        if self.group(&name).is_none_or(|old| (old.role(now), old.term.number) != (role, term)) {
            tracing::info!(group = name, role = role.name(), term, "The site's role has changed.");
        }

        self.publish(|all| {
            let saved = all.entry(name).or_default();
            saved.group = group;
            saved.local_on_drives = local;
        });
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), Error> {
        let _lock = self.lock().await?;
        self.storage.save(name, None).await?;
        self.publish(|all| drop(all.remove(name)));
        Ok(())
    }

    /// Changes a group in memory, if it exists.
    fn change(&self, name: &str, change: impl FnOnce(&mut Saved)) {
        self.publish(|all| {
            if let Some(saved) = all.get_mut(name) {
                change(saved);
            }
        });
    }

    fn publish(&self, change: impl FnOnce(&mut BTreeMap<String, Saved>)) {
        self.saved.send_modify(|all| {
            let all = all.get_or_insert_default();
            change(all);
            let stops_reads = |saved: &Saved| saved.may_show_late_writes() || saved.awaits_last_writes(0);
            self.serves_reads.store(!all.values().any(stops_reads), Ordering::SeqCst);
            self.fences.skip_roles(!all.values().any(|saved| saved.group.is_in_use()));
        });
    }
}

/// Applies the part of an amendment that concerns the group `name`.
fn amend_group(saved: &mut Saved, name: &str, amendment: &Amendment) {
    saved.forget_expired_doubt();
    saved.local.amend(amendment, name, &saved.group);

    // The other effects are only in memory.
    match amendment {
        Amendment::Confirm { group } if group == name => saved.confirm(),
        Amendment::Answered { group, site, pause } if group == name => saved.hear_after_pause(site, *pause),
        Amendment::Throttle { group, delay } if group == name => saved.throttle = Some((Instant::now(), *delay)),
        Amendment::Hold { group, buckets } if group == name => {
            let Some(deadline) = saved.group.switch.as_ref().map(|switch| switch.deadline) else { return };
            saved.lagging.retain(|_, of_switch| *of_switch == deadline);
            saved.lagging.extend(buckets.iter().map(|bucket| (bucket.clone(), deadline)));
        }
        _ => {}
    }
}

fn encode(state: &impl Serialize) -> String {
    serde_json::to_string(state).expect("all map keys are strings")
}

#[cfg(test)]
mod tests;
