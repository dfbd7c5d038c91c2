//! Makes an external store follow the site's roles, which it does not know.
//!
//! The health URLs fail as soon as the site stops being active. Once a balancer has had time to notice, each bucket gets its
//! policy statement, if the group allows that, and is scanned, because events can be late. Only then may a switch commit.
//! The health URLs pass again only when no bucket can have the statement.
use futures::FutureExt;
use futures::future::join_all;
use isthmus_backend::external::{Depth, ExternalStore, PolicyFence};
use isthmus_backend::{Cursor, Error};
use isthmus_rule::resource::failover_group::Fence;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_model::version::VersionKind;
use storage_object::site_roles::{FailoverTerm, Group, Role};
use tokio::time::{Instant, sleep, timeout};

/// The time that is allowed for all replicators to fail their health URLs, for a balancer to notice, and for requests to end.
const GRACE: Duration = Duration::from_secs(3);
/// The buckets that are handled at once, and the changes that are read at once.
const AT_ONCE: usize = 16;
const BATCH: usize = 256;
/// How long a client's write to a standby degrades the site.
const STRAY_REPORTED: Duration = Duration::from_hours(1);

/// The site's groups, each with the fence that its resource has chosen.
pub(super) type Roles = Vec<(Group, Option<Fence>)>;

/// The fencing state that the site's failover roles require for one bucket.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Goal {
    /// The term and the switch for which clients must stay away, if they must.
    closed: Option<(FailoverTerm, Option<u64>)>,
    fence: Option<Fence>,
    /// Whether the bucket is replicated. One that no longer is keeps its statement until the site is active again.
    is_watched: bool,
}

/// What must happen to the fencing statement in a bucket's policy.
#[derive(PartialEq)]
enum Edit {
    Set,
    Remove,
    Keep,
}

impl Goal {
    fn edit(&self) -> Edit {
        match (&self.closed, self.fence) {
            (Some(_), Some(Fence::BucketPolicy)) => Edit::Set,
            // The role outlasts its resource, which may also just not have been loaded yet.
            (Some(_), None) => Edit::Keep,
            (Some(_), Some(Fence::LoadBalancer)) | (None, _) => Edit::Remove,
        }
    }
}

fn is_standby(own: &Group) -> bool {
    own.term.active.as_ref().is_some_and(|site| *site != own.site)
}

fn goal(roles: &Roles, bucket: &str, is_watched: bool) -> Option<Goal> {
    let (own, fence) = roles.iter().filter(|it| it.0.buckets().contains(bucket)).max_by_key(|it| it.0.role(0))?;
    let switch = own.switch.as_ref().filter(|_| !is_standby(own)).map(|switch| switch.id);
    let closed = (own.role(0) != Role::Active).then(|| (own.term.clone(), switch));
    Some(Goal { closed, fence: *fence, is_watched })
}

#[derive(Default)]
struct Progress {
    reached: Option<Goal>,
    error: Option<String>,
    /// How far a standby's changes have been searched for writes of clients, and when one was last found.
    cursor: Option<Cursor>,
    stray_at: Option<Instant>,
}

/// The progress of each bucket. It is only in memory, so a start checks every bucket again.
#[derive(Default)]
pub(super) struct Fencing(Mutex<BTreeMap<String, Progress>>);

impl Fencing {
    fn with<T>(&self, bucket: &str, visit: impl FnOnce(&mut Progress) -> T) -> T {
        visit(self.0.lock().entry(bucket.into()).or_default())
    }

    /// Lists the buckets that have not reached their goal.
    pub fn pending(&self, store: &ExternalStore, roles: &Roles) -> Vec<(String, Goal)> {
        let (watched, fenced) = (store.watched_names(), PolicyFence(store).buckets());
        let mut all = self.0.lock();
        all.retain(|name, _| watched.contains(name) || fenced.contains(name));

        let pending = watched.union(&fenced).filter_map(|name| {
            // A bucket that no group has any more must be open.
            let is_fenced = fenced.contains(name);
            let goal = goal(roles, name, watched.contains(name)).or_else(|| is_fenced.then(Goal::default))?;

            // Another replicator may have set the statement since this one reached its goal.
            let was_reached = all.get(name).is_some_and(|it| it.reached.as_ref() == Some(&goal));
            let is_left_over = is_fenced && goal.edit() == Edit::Remove;
            (!was_reached || is_left_over).then(|| (name.clone(), goal))
        });
        pending.collect()
    }

    /// Whether every bucket of a group has reached its goal.
    pub fn is_applied(&self, store: &ExternalStore, roles: &Roles, own: &Group) -> bool {
        !self.pending(store, roles).iter().any(|(name, _)| own.buckets().contains(name))
    }

    /// Returns the first failure among a group's buckets.
    pub fn error(&self, own: &Group) -> Option<String> {
        self.0.lock().iter().filter(|(name, _)| own.buckets().contains(name)).find_map(|(_, it)| it.error.clone())
    }

    /// Reports that clients have recently written to this standby, if they have.
    pub fn strays(&self, own: &Group) -> Option<String> {
        let all = self.0.lock();
        let is_recent = |it: &Progress| is_standby(own) && it.stray_at.is_some_and(|at| at.elapsed() < STRAY_REPORTED);
        let (name, _) = all.iter().find(|(name, it)| is_recent(it) && own.buckets().contains(name))?;
        Some(format!(
            "a client has written to bucket {name} at this standby within the last hour; point it at the balancer"
        ))
    }

    /// Tries once to bring each bucket to its goal. Cancel-safe.
    pub async fn apply(&self, store: &ExternalStore, roles: &Roles) {
        // The health URLs fail until this succeeds, and the site reports the journal's failure itself.
        if PolicyFence(store).load().await.is_err() {
            return;
        }
        let pending = self.pending(store, roles);
        if pending.iter().any(|(_, goal)| goal.closed.is_some()) {
            sleep(GRACE).await;
        }
        for some in pending.chunks(AT_ONCE) {
            let work = Vec::from_iter(some.iter().map(|(name, goal)| self.apply_goal(store, name, goal).boxed()));
            let results = join_all(work).await;
            for ((name, goal), result) in some.iter().zip(results) {
                self.note_outcome(name, goal, result.err().filter(|error| !matches!(error, Error::NoSuchBucket(_))));
            }
        }
    }

    fn note_outcome(&self, bucket: &str, goal: &Goal, error: Option<Error>) {
        self.with(bucket, |it| {
            // No group reports on a bucket that has left them all.
            if let (Some(error), None) = (&error, &it.error) {
                tracing::warn!(bucket, %error, "Cannot apply the site's role to a bucket; will retry.");
            }
            it.reached = error.is_none().then(|| goal.clone());
            it.error = error.map(|error| format!("cannot apply the role to bucket {bucket}: {error}"));
        });
    }

    async fn apply_goal(&self, store: &ExternalStore, bucket: &str, goal: &Goal) -> Result<(), Error> {
        self.with(bucket, |it| it.reached = None);
        match goal.edit() {
            Edit::Set => PolicyFence(store).set(bucket).boxed().await?,
            Edit::Remove => PolicyFence(store).remove(bucket).boxed().await?,
            Edit::Keep => {}
        }

        if goal.closed.is_some() && goal.is_watched {
            let head = store.head(bucket).await?;
            self.with(bucket, |it| _ = it.cursor.get_or_insert(head));
            store.scan(bucket, Depth::Listing).await?;
        } else {
            self.with(bucket, |it| (it.cursor, it.stray_at) = (None, None));
        }
        Ok(())
    }

    /// Searches the new changes of a standby's buckets for objects that its own clients have written. Cancel-safe.
    pub async fn find_strays(&self, store: &ExternalStore, roles: &Roles) {
        for name in store.watched_names() {
            let group = roles.iter().find(|(own, _)| is_standby(own) && own.buckets().contains(&name));
            if let Some((own, _)) = group
                && let Ok(Err(Error::Expired)) = timeout(GRACE, self.search(store, &name, own.term.at).boxed()).await
            {
                self.with(&name, |it| it.cursor = None);
            }
        }
    }

    async fn search(&self, store: &ExternalStore, bucket: &str, since_millis: u64) -> Result<(), Error> {
        loop {
            let head = store.head(bucket).await?;
            let cursor = self.with(bucket, |it| it.cursor.get_or_insert(head.clone()).clone());
            if cursor == head {
                return Ok(());
            }
            let batch = store.changes(bucket, Some(&cursor), BATCH).await?;
            // A delete marker, even one that is gone by now, may come from a lifecycle rule, or be a replica that a rebuilt
            // catalog has not recognised.
            let births = batch.events.iter().flat_map(|event| &event.version.birth);
            let mut orders = births.filter(|birth| birth.kind != VersionKind::DeleteMarker).map(|birth| &birth.order);
            let found =
                orders.any(|it| it.origin == *store.origin() && it.hlc.millis() > since_millis).then(Instant::now);
            self.with(bucket, |it| (it.cursor, it.stray_at) = (Some(batch.cursor.clone()), found.or(it.stray_at)));
        }
    }
}
