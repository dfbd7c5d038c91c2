//! The durable role of this site, active or standby, for each failover group.
//!
//! The store decides and saves, and its replicators carry messages. `machine` is the pure protocol over the types of `state`,
//! and `fence` applies the roles to the writes of clients. Each group is one system object, which also has its `local` state.
pub(crate) mod fence;
mod forced;
mod local;
mod machine;
mod state;
mod storage;

pub use local::{Amendment, Local, Locals};
pub use machine::{Event, NEEDS_ACTION, Plan, Refusal};
pub use state::{Consent, EndedSwitch, Group, Outage, Patterns, Role, Switch, Term};
pub use storage::{Fields, RoleStorage};

use super::bucket::Buckets;
use super::bucket::name::DRILL_PREFIX;
use super::feed::Feed;
use super::system::SystemObjects;
use crate::pool::Sets;
use crate::{Error, Fences};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::Instant;

const LOG_TARGET: &str = "storage_engine::object::site_roles";

/// The name of the operation in the private API.
pub const OPERATION: &str = "FailoverRoles";
/// The name of the operation that carries an [`Amendment`].
pub const AMEND_OPERATION: &str = "AmendRoles";
/// The fields of the system object that hold the state, as JSON.
const FIELD: &str = "group";
const LOCAL_FIELD: &str = "local";
/// The most groups in use. Every write is compared with each of them.
const GROUPS_MAX: usize = 64;
/// The largest state of one group. It bounds what a peer can make this site save.
const STATE_BYTES_MAX: usize = 48 << 10;
/// How long a store that has just started waits to hear whether it was replaced by force. It then trusts its saved role,
/// because it may be the only survivor, unless [`Local::confirms_start`] is set.
const START_GRACE: Duration = Duration::from_secs(4);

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

/// A group whose state is on the drives.
#[derive(Default)]
struct Saved {
    group: Group,
    local: Local,
    /// The last state that made this site a standby. It applies before it is saved, because the drives may take no writes.
    deposed: Option<Group>,
    /// When the state was read from the drives, unless it has been confirmed since.
    unconfirmed_since: Option<Instant>,
    /// The sites that have answered since then.
    heard: BTreeSet<String>,
    /// When a switch last asked to delay each write, and by how much.
    throttle: Option<(Instant, Duration)>,
    /// The buckets that have lagged during a switch, each with the deadline of that switch.
    lagging: BTreeMap<String, u64>,
}

impl Saved {
    fn in_force(&self) -> &Group {
        self.deposed.as_ref().filter(|deposed| deposed.term > self.group.term).unwrap_or(&self.group)
    }

    fn is_unconfirmed(&self) -> bool {
        self.unconfirmed_since.is_some_and(|since| self.local.confirms_start || since.elapsed() < START_GRACE)
    }

    fn may_lack(&self, is_resyncing: bool) -> bool {
        is_resyncing && self.local.accepted_loss != Some(self.group.loss)
            || !self.local.awaited(&self.group).is_empty()
            || self.in_force().is_reconciling()
            || self.local.confirms_start && self.is_unconfirmed() && self.role(0) == Role::Unconfirmed
    }

    /// Whether the site is reconciling, or has started and may have been replaced meanwhile.
    fn may_show_late_writes(&self) -> bool {
        self.in_force().is_reconciling()
            || self.is_unconfirmed() && self.group.has_roles() && self.role(0) == Role::Unconfirmed
    }

    fn role(&self, now: u64) -> Role {
        match self.in_force().role(now) {
            Role::Active if self.is_unconfirmed() && !self.group.consent.peers.is_empty() => Role::Unconfirmed,
            Role::Active if self.group.is_reconciling() => Role::Unconfirmed,
            role => role,
        }
    }
}

/// The roles of a store.
pub struct FailoverRoles {
    storage: Box<dyn RoleStorage>,
    fences: Arc<Fences>,
    /// `None` for an external store.
    buckets: Option<Arc<Buckets>>,
    /// `None` until the groups have been read.
    saved: watch::Sender<Option<BTreeMap<String, Saved>>>,
    /// Held during a change. A state whose write failed may be on the drives, so it stays here and is written before any other.
    unsaved: Mutex<Option<(String, Group)>>,
    /// Whether the groups have been read, and none of them refuses reads.
    serves_reads: AtomicBool,
}

impl FailoverRoles {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, feed: Arc<Feed>, buckets: Arc<Buckets>) -> Self {
        let (fences, buckets) = (buckets.fences.clone(), Some(buckets));
        FailoverRoles { fences, buckets, ..Self::over(Box::new(storage::OnDrives { sets, system, feed })) }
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
        }
    }

    /// Executes a replicator's request.
    pub async fn execute(&self, request: Request) -> Result<Groups, Error> {
        if let Request::Step { group, event } = &request
            && let Some(next) = self.group(group).and_then(|own| local::deposed(&own, event, self.storage.now_millis()))
        {
            self.publish(|all| all.entry(group.clone()).or_default().deposed = Some(next));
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

    /// Changes the local states, and returns them. The change applies even if it cannot be saved.
    pub async fn amend(&self, amendment: Amendment) -> Result<Locals, Error> {
        self.refresh().await?;
        let mut locals = Locals::new();
        let mut changed = Vec::new();
        self.publish(|all| {
            for (name, saved) in all {
                // A site that already serves does not stop because its next start needs a confirmation.
                if !saved.is_unconfirmed() || matches!(&amendment, Amendment::Confirm { group } if group == name) {
                    saved.unconfirmed_since = None;
                }
                match (&amendment, &saved.group.switch) {
                    (Amendment::Throttle { group, delay }, _) if group == name => {
                        saved.throttle = Some((Instant::now(), *delay));
                    }
                    (Amendment::Hold { group, buckets }, Some(switch)) if group == name => {
                        saved.lagging.retain(|_, deadline| *deadline == switch.deadline);
                        saved.lagging.extend(buckets.iter().map(|bucket| (bucket.clone(), switch.deadline)));
                    }
                    _ => {}
                }
                let before = saved.local.clone();
                saved.local.amend(&amendment, name, &saved.group);
                changed.extend((saved.local != before).then(|| name.clone()));
                locals.insert(name.clone(), saved.local.clone());
            }
        });
        for name in changed {
            let mut unsaved = Box::pin(self.lock()).await?;
            *unsaved = self.group(&name).map(|group| (name, group));
            Box::pin(self.save(&mut unsaved)).await?;
        }
        Ok(locals)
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

    /// Whether a bucket is in a group of which this site knows that it lacks writes.
    pub fn may_lack(&self, bucket: &str, is_resyncing: impl Fn() -> bool) -> bool {
        let saved = self.saved.borrow();
        let mut groups = saved.iter().flat_map(BTreeMap::values).filter(|it| it.group.is_in_use());
        groups.any(|it| it.group.buckets().contains(bucket) && it.may_lack(is_resyncing()))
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

    /// Returns the role for a bucket, and when its term began. A group that is named after a drill's bucket overrides all others.
    fn known_role(&self, bucket: &str) -> (Role, u64) {
        let now = self.storage.now_millis();
        let saved = self.saved.borrow();
        let groups = saved.iter().flat_map(BTreeMap::values).filter(|it| it.group.buckets().contains(bucket));
        let of_drill = saved.as_ref().and_then(|all| all.get(bucket)).filter(|_| bucket.starts_with(DRILL_PREFIX));
        let role = |saved: &Saved| (saved.role(now), saved.group.term.at);
        of_drill.map(role).or_else(|| groups.map(role).max()).unwrap_or_default()
    }

    /// Returns the sites for which the synchronous rules of a bucket do not fail.
    pub(crate) fn excused(&self, bucket: &str) -> BTreeSet<String> {
        let saved = self.saved.borrow();
        let groups = saved.iter().flat_map(BTreeMap::values).map(|it| &it.group);
        groups.filter(|it| it.buckets().contains(bucket)).flat_map(|it| it.term.excused.clone()).collect()
    }

    fn group(&self, name: &str) -> Option<Group> {
        self.saved.borrow().as_ref()?.get(name).map(|saved| saved.group.clone())
    }

    fn local(&self, name: &str) -> Local {
        self.saved.borrow().as_ref().and_then(|all| Some(all.get(name)?.local.clone())).unwrap_or_default()
    }

    fn names_where(&self, wanted: impl Fn(&Group) -> bool) -> Vec<String> {
        self.saved.borrow().iter().flatten().filter(|(_, it)| wanted(&it.group)).map(|(name, _)| name.clone()).collect()
    }

    /// Reads the groups once, and undoes the switches whose deadline has passed. That needs no replicator.
    async fn refresh(&self) -> Result<(), Error> {
        let is_loaded = self.saved.borrow().is_some();
        if !is_loaded {
            drop(Box::pin(self.lock()).await?);
        }
        let now = self.storage.now_millis();
        for name in self.names_where(|group| group.own_switch().is_some_and(|switch| now >= switch.deadline)) {
            Box::pin(self.step(&name, Event::Tick)).await?;
        }
        Ok(())
    }

    /// Takes the lock for a change, and makes the memory and the drives agree.
    async fn lock(&self) -> Result<MutexGuard<'_, Option<(String, Group)>>, Error> {
        let mut unsaved = self.unsaved.lock().await;
        let is_loaded = self.saved.borrow().is_some();
        if !is_loaded {
            let mut found = BTreeMap::new();
            for (name, fields) in self.storage.load().await? {
                let group = serde_json::from_str(fields.get(FIELD).map_or("", String::as_str));
                let local = serde_json::from_str(fields.get(LOCAL_FIELD).map_or("{}", String::as_str));
                let corrupt = |error: serde_json::Error| Error::Corrupt(format!("failover group {name}: {error}"));
                let (group, local) = (group.map_err(corrupt)?, local.map_err(corrupt)?);
                let saved = Saved { group, local, unconfirmed_since: Some(Instant::now()), ..Saved::default() };
                found.insert(name, saved);
            }
            self.publish(|all| *all = found);
        }
        self.save(&mut unsaved).await?;
        Ok(unsaved)
    }

    async fn step(&self, name: &str, mut event: Event) -> Result<(), Error> {
        let mut unsaved = self.lock().await?;
        let before = match self.group(name) {
            Some(group) => group,
            None if !matches!(event, Event::Configure { .. }) => {
                return Err(Error::Unavailable(format!("the store has not applied failover group {name} yet")));
            }
            None if self.names_where(Group::is_in_use).len() >= GROUPS_MAX => {
                return Err(Error::Conflict(format!("a site can have at most {GROUPS_MAX} failover groups")));
            }
            None => Group { site: self.storage.site().into(), ..Group::default() },
        };
        if let Event::Force { feed_end, .. } = &mut event {
            *feed_end = self.storage.feed_end();
        }
        let is_command = matches!(event, Event::Start(_) | Event::Force { .. });
        let rivals = self.names_where(|other| other.has_roles() && other.buckets().overlaps(before.buckets()));
        let rival = rivals.iter().find(|other| !other.starts_with(DRILL_PREFIX) && !name.starts_with(DRILL_PREFIX));
        if let Some(other) = rival.filter(|_| is_command && !before.has_roles()) {
            let advice = "exclude them from one group, or return that group to active-active";
            return Err(Error::Conflict(format!("group {other} already has roles for some of the buckets; {advice}")));
        }
        let mut next = before.clone();
        next.step(event.clone(), self.storage.now_millis()).map_err(|refusal| Error::Conflict(refusal.to_string()))?;
        let is_appointed = matches!(event, Event::Force { .. })
            || next.term > before.term && next.term.active.as_ref() == Some(&next.site);
        let witness = local::witness(event, &next);
        if before.is_reconciling() && !next.is_reconciling() {
            next.note_collected(&self.storage.feed_end().unwrap_or_default());
        }
        // These debts end at once, or listings would fail until the replicator has noticed.
        for site in next.consent.peers.iter().filter(|site| local::has_delivered(site, &before, &next)) {
            self.publish(|all| _ = all.get_mut(name).map(|saved| saved.local.owing.remove(site)));
        }
        if next != before {
            if encode(&next).len() > STATE_BYTES_MAX {
                return Err(Error::Invalid(format!(
                    "the state of failover group {name} exceeds {STATE_BYTES_MAX} bytes"
                )));
            }
            *unsaved = Some((name.to_owned(), next));
            self.save(&mut unsaved).await?;
        }
        if is_appointed || witness.is_some() {
            self.publish(|all| {
                let Some(saved) = all.get_mut(name) else { return };
                saved.heard.extend(witness);
                if is_appointed || saved.local.is_confirmed_by(&saved.heard, &saved.group) {
                    saved.unconfirmed_since = None;
                }
            });
        }
        Ok(())
    }

    async fn save(&self, unsaved: &mut Option<(String, Group)>) -> Result<(), Error> {
        let Some((name, group)) = unsaved.clone() else { return Ok(()) };
        let fields = [(FIELD.to_owned(), encode(&group)), (LOCAL_FIELD.to_owned(), encode(&self.local(&name)))];
        self.storage.save(&name, Some(fields.into())).await?;
        *unsaved = None;
        let now = self.storage.now_millis();
        let (role, term) = (group.role(now), group.term.number);
        if self.group(&name).is_none_or(|old| (old.role(now), old.term.number) != (role, term)) {
            tracing::info!(target: LOG_TARGET, group = name, role = role.name(), term, "The site's role has changed.");
        }
        self.publish(|all| all.entry(name).or_default().group = group);
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), Error> {
        let _lock = self.lock().await?;
        self.storage.save(name, None).await?;
        self.publish(|all| drop(all.remove(name)));
        Ok(())
    }

    fn publish(&self, change: impl FnOnce(&mut BTreeMap<String, Saved>)) {
        self.saved.send_modify(|all| {
            let all = all.get_or_insert_default();
            change(all);
            self.serves_reads.store(!all.values().any(Saved::may_show_late_writes), Ordering::SeqCst);
            self.fences.skip_roles(!all.values().any(|saved| saved.group.is_in_use()));
        });
    }
}

fn encode(state: &impl Serialize) -> String {
    serde_json::to_string(state).expect("all map keys are strings")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nowhere;

    #[async_trait::async_trait]
    impl RoleStorage for Nowhere {
        async fn load(&self) -> Result<Vec<(String, Fields)>, Error> {
            Ok(Vec::new())
        }

        async fn save(&self, _: &str, _: Option<Fields>) -> Result<(), Error> {
            Ok(())
        }

        fn site(&self) -> &'static str {
            "ams"
        }

        fn now_millis(&self) -> u64 {
            1
        }
    }

    #[tokio::test]
    async fn the_return_of_a_lost_site_does_not_stop_the_listings_of_the_survivor() {
        for is_shared in [false, true] {
            let roles = FailoverRoles::over(Box::new(Nowhere));
            let step = async |event| roles.execute(Request::Step { group: "site".into(), event }).await.unwrap();
            let owe = async || roles.amend(Amendment::Owing([("fra".into(), true)].into())).await.unwrap();
            let may_lack = || roles.may_lack("orders", || false);
            let buckets = Patterns { include: ["*".into()].into(), ..Patterns::default() };
            step(Event::Configure {
                consent: Consent { peers: ["fra".into()].into(), buckets },
                is_new: true,
                loss: 0,
            })
            .await;
            owe().await;
            assert!(may_lack());
            step(Event::Force { lost: [("fra".into(), None)].into(), is_shared, feed_end: None }).await;
            assert!(!may_lack());
            step(Event::Returned { site: "fra".into(), at: 2 }).await;
            assert!(!may_lack());
            owe().await;
            assert_eq!(may_lack(), is_shared, "only a site that takes writes can have a new backlog");
        }
    }

    #[tokio::test]
    async fn a_site_lists_as_soon_as_a_switch_has_made_it_active() {
        let roles = FailoverRoles::over(Box::new(Nowhere));
        let step = async |event| roles.execute(Request::Step { group: "site".into(), event }).await.unwrap();
        let buckets = Patterns { include: ["*".into()].into(), ..Patterns::default() };
        let consent = Consent { peers: ["fra".into()].into(), buckets };
        step(Event::Configure { consent, is_new: true, loss: 0 }).await;
        roles.amend(Amendment::Owing([("fra".into(), true)].into())).await.unwrap();
        step(Event::Start(Plan { to: Some("ams".into()), timeout_millis: 1000, ..Plan::default() })).await;
        for _ in 0..2 {
            assert!(roles.may_lack("orders", || false));
            let switch = roles.group("site").unwrap().switch.unwrap();
            let ready = switch.voters.iter().map(|site| (site.clone(), switch.clone())).collect();
            step(Event::Votes { ready, waits_for: None }).await;
        }
        assert!(!roles.may_lack("orders", || false));
    }
}
