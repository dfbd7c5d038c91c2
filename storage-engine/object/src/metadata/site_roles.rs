//! The durable role of this site, active or standby, for each failover group.
//!
//! The store decides and saves, and its replicators carry messages. `machine` is the pure protocol over the types of `state`,
//! and `fence` applies the roles to the writes of clients. Each group is one system object, which also has its `local` state.
pub(crate) mod fence;
mod forced;
mod local;
mod machine;
mod state;

pub use local::{Amendment, Local, Locals};
pub use machine::{Event, Plan, Refusal};
pub use state::{Consent, EndedSwitch, Group, Outage, Patterns, Role, Switch, Term};

use super::bucket::name::DRILL_PREFIX;
use super::feed::Feed;
use super::system::SystemObjects;
use super::system::document::DocumentContent;
use crate::pool::Sets;
use crate::{Error, Fences};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_model::record::SITE_ROLES as PREFIX;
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
    /// When the state was read from the drives, unless a peer has answered since.
    unconfirmed_since: Option<Instant>,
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
            || self.in_force().is_withheld()
            || self.local.confirms_start && self.is_unconfirmed() && self.role(0) == Role::Unconfirmed
    }

    /// Whether the site is withheld, or has started and may have been replaced meanwhile.
    fn may_show_late_writes(&self) -> bool {
        self.in_force().is_withheld()
            || self.is_unconfirmed() && self.group.has_roles() && self.role(0) == Role::Unconfirmed
    }

    fn role(&self, now: u64) -> Role {
        match self.in_force().role(now) {
            Role::Active if self.is_unconfirmed() && !self.group.consent.peers.is_empty() => Role::Unconfirmed,
            Role::Active if self.group.is_withheld() => Role::Unconfirmed,
            role => role,
        }
    }
}

/// The roles of a store.
pub struct FailoverRoles {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    feed: Arc<Feed>,
    fences: Arc<Fences>,
    /// `None` until the groups have been read.
    saved: watch::Sender<Option<BTreeMap<String, Saved>>>,
    /// Held during a change. A state whose write failed may be on the drives, so it stays here and is written before any other.
    unsaved: Mutex<Option<(String, Group)>>,
    /// Whether the groups have been read, and none of them withholds this site.
    serves_reads: AtomicBool,
}

impl FailoverRoles {
    pub(crate) fn new(sets: Arc<Sets>, system: Arc<SystemObjects>, feed: Arc<Feed>, fences: Arc<Fences>) -> Self {
        FailoverRoles {
            sets,
            system,
            feed,
            fences,
            saved: watch::Sender::default(),
            unsaved: Mutex::default(),
            serves_reads: false.into(),
        }
    }

    /// Executes a replicator's request.
    pub(crate) async fn execute(&self, request: Request) -> Result<Groups, Error> {
        if let Request::Step { group, event } = &request
            && let Some(next) =
                self.group(group).and_then(|own| local::deposed(&own, event, self.sets.clock.now_millis()))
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
                self.sets.activity.wake();
                return Ok(Groups::new());
            }
        };
        let now = self.sets.clock.now_millis();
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
    pub(crate) async fn role(&self, bucket: Option<&str>) -> Result<Role, Error> {
        self.refresh().await?;
        Ok(self.known_role(bucket.unwrap_or("*")).0)
    }

    /// Returns the role for a bucket, and when its term began. A group that is named after a drill's bucket overrides all others.
    fn known_role(&self, bucket: &str) -> (Role, u64) {
        let now = self.sets.clock.now_millis();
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
        let now = self.sets.clock.now_millis();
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
            for document in self.system.documents(PREFIX).await? {
                let key = &document.key;
                let group = serde_json::from_str(document.content.fields.get(FIELD).map_or("", String::as_str));
                let local = serde_json::from_str(document.content.fields.get(LOCAL_FIELD).map_or("{}", String::as_str));
                let corrupt = |error: serde_json::Error| Error::Corrupt(format!("system object {key}: {error}"));
                let (group, local) = (group.map_err(corrupt)?, local.map_err(corrupt)?);
                let saved = Saved { group, local, deposed: None, unconfirmed_since: Some(Instant::now()) };
                found.insert(key[PREFIX.len()..].to_owned(), saved);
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
            None => Group { site: self.system.origin.as_str().into(), ..Group::default() },
        };
        if let Event::Force { feed_end, .. } = &mut event {
            *feed_end = Some(hex::encode(self.feed.end().0));
        }
        let is_command = matches!(event, Event::Start(_) | Event::Force { .. });
        let rivals = self.names_where(|other| other.has_roles() && other.buckets().overlaps(before.buckets()));
        let rival = rivals.iter().find(|other| !other.starts_with(DRILL_PREFIX) && !name.starts_with(DRILL_PREFIX));
        if let Some(other) = rival.filter(|_| is_command && !before.has_roles()) {
            let advice = "exclude them from one group, or return that group to active-active";
            return Err(Error::Conflict(format!("group {other} already has roles for some of the buckets; {advice}")));
        }
        let mut next = before.clone();
        next.step(event.clone(), self.sets.clock.now_millis())
            .map_err(|refusal| Error::Conflict(refusal.to_string()))?;
        let confirms = self.local(name).is_confirmed_by(&event, &next);
        if before.is_withheld() && !next.is_withheld() {
            next.note_collected(&hex::encode(self.feed.end().0));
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
        if confirms {
            self.publish(|all| all.get_mut(name).into_iter().for_each(|saved| saved.unconfirmed_since = None));
        }
        Ok(())
    }

    async fn save(&self, unsaved: &mut Option<(String, Group)>) -> Result<(), Error> {
        let Some((name, group)) = unsaved.clone() else { return Ok(()) };
        let fields = [(FIELD.to_owned(), encode(&group)), (LOCAL_FIELD.to_owned(), encode(&self.local(&name)))];
        let content = DocumentContent { fields: fields.into(), ..DocumentContent::default() };
        self.system.put_document(&format!("{PREFIX}{name}"), &content).await?;
        *unsaved = None;
        let now = self.sets.clock.now_millis();
        let (role, term) = (group.role(now), group.term.number);
        if self.group(&name).is_none_or(|old| (old.role(now), old.term.number) != (role, term)) {
            tracing::info!(target: LOG_TARGET, group = name, role = role.name(), term, "The site's role has changed.");
        }
        self.publish(|all| all.entry(name).or_default().group = group);
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), Error> {
        let _lock = self.lock().await?;
        self.system.delete_key(&format!("{PREFIX}{name}")).await?;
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
