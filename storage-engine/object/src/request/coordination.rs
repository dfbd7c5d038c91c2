//! Writes whose result depends on other sites: conditional writes that one site decides, and synchronous replication.
//!
//! Both follow from a bucket's replication destinations. A plain write to a bucket without options never gets past
//! [`Coordinator::policy`]. The store does not connect to other sites. Its replicators call [`Self::coordinate`] to report on
//! their links, to carry messages, and to fetch the conditional writes that another site must decide.
//!
//! - `policy` derives the options of a key from the destinations, and `links` keeps what the replicators report.
//! - `synchronous` holds back a response until enough destinations have the write.
//! - `role` is the pure protocol that chooses the deciding site, `roles` saves its state, and `claims` lists the saved roles.
//! - `forward` routes a conditional write to that site through `queue`, and `decide` commits it there.
//! - `new_buckets` refuses a conditional write until the peers have answered about its shared bucket.
//!
//! docs/design/conditional-writes.md explains why the protocol is safe.
mod claims;
mod decide;
mod forward;
mod links;
mod new_buckets;
pub mod planted;
mod policy;
mod queue;
mod role;
mod roles;
mod synchronous;

pub(crate) use policy::{Change, Policy};
pub use storage_protocol::coordination::{
    AwaitedPeer, AwaitedPeers, Barrier, LinkState, Outcome, Proposal, Receipt, Reply, Request, RoleStatus, RoleTerm,
    RoleView, Status, SynchronousStatus, WritePreconditions,
};
pub(crate) use synchronous::{Admitted, Expected};

use self::policy::Scope;
use super::replica::Replicas;
use crate::metadata::bucket::Buckets;
use crate::metadata::feed::Feed;
use crate::metadata::site_roles::FailoverRoles;
use crate::metadata::system::SystemObjects;
use crate::pool::Sets;
use crate::{Body, Bucket, Error, Versioning};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::feed::delivery::Destinations;

/// The longest wait of a replicator for a forwarded write. It then asks again.
const POLL_MAX: Duration = Duration::from_secs(30);

tokio::task_local! {
    /// Set while writes wait for no other site.
    static IS_EXEMPT: ();
}

/// Runs writes without their bucket's deciding site and synchronous replication. A drill uses it to clean up while it
/// has cut the links.
pub async fn exempt<T>(writes: impl Future<Output = T>) -> T {
    IS_EXEMPT.scope((), writes).await
}

/// The state that a store keeps in memory to coordinate writes with other sites.
pub struct Coordinator {
    sets: Arc<Sets>,
    system: Arc<SystemObjects>,
    buckets: Arc<Buckets>,
    feed: Arc<Feed>,
    replicas: Arc<Replicas>,
    links: links::Links,
    waiters: synchronous::Waiters,
    roles: roles::Roles,
    claims: claims::Claims,
    queue: queue::Queue,
    new_buckets: new_buckets::NewBuckets,
    pub site_roles: FailoverRoles,
}

impl Coordinator {
    pub(crate) fn new(replicas: Arc<Replicas>, feed: Arc<Feed>) -> Self {
        let Replicas { sets, system, buckets, .. } = &*replicas;
        let (sets, system, buckets) = (sets.clone(), system.clone(), buckets.clone());
        let (links, waiters, roles, claims, queue, new_buckets) = Default::default();
        let site_roles = FailoverRoles::new(sets.clone(), system.clone(), feed.clone(), buckets.clone());
        Coordinator {
            site_roles,
            sets,
            system,
            buckets,
            feed,
            replicas,
            links,
            waiters,
            roles,
            claims,
            queue,
            new_buckets,
        }
    }

    /// Executes a replicator's request. `body` is the data of [`Request::Decide`], and the returned body is that of
    /// [`Reply::Proposal`].
    ///
    /// # Errors
    /// [`Error::Conflict`] refuses a [`Request::Move`] and says why. After [`Error::Unavailable`], a request may still take
    /// effect.
    pub async fn coordinate(
        self: &Arc<Self>,
        request: Request,
        body: Option<Body>,
    ) -> Result<(Reply, Option<Body>), Error> {
        let Coordinator { links, waiters, queue, .. } = &**self;
        let reply = match request {
            Request::Report { links: states } => {
                links.report(states);
                Reply::Status(self.coordination_status().await?)
            }
            Request::Receipt(receipt) => {
                waiters.deliver(&receipt);
                Reply::Done
            }
            Request::Claims { known, wait_millis } => {
                Reply::Claims(self.await_claims(known, Duration::from_millis(wait_millis).min(POLL_MAX)).await?)
            }
            Request::AwaitPeers { peers } => {
                Box::pin(self.await_peers(peers)).await?;
                Reply::Done
            }
            Request::WaitingBuckets => Reply::WaitingBuckets(Box::pin(self.waiting_buckets()).await?),
            Request::View { bucket, prefix } => Reply::View(self.role_view(&bucket, &prefix).await?),
            Request::Hear { bucket, prefix, site, view, is_complete } => {
                Reply::View(self.hear(&bucket, &prefix, &site, view, is_complete).await?)
            }
            Request::Move { bucket, prefix, to, is_forced } => {
                Reply::Moved(self.move_role(&bucket, &prefix, &to, is_forced).await?)
            }
            Request::IsDeposed { bucket, key, site } => Reply::IsDeposed(self.is_deposed(&bucket, &key, &site).await?),
            Request::Unacknowledged => Reply::Unacknowledged(waiters.unacknowledged()),
            Request::NextProposal { wait_millis } => {
                let Some((proposal, data)) = queue.next(Duration::from_millis(wait_millis).min(POLL_MAX)).await else {
                    return Ok((Reply::Done, None));
                };
                return Ok((Reply::Proposal(Box::new(proposal)), Some(data)));
            }
            Request::Resolve { number, outcome } => {
                queue.resolve(number, outcome);
                Reply::Done
            }
            Request::Decide { bucket, site, version, terms, traceparent } => {
                Reply::Outcome(self.decide_for(&site, &bucket, (*version, body), terms, traceparent).await?)
            }
        };
        Ok((reply, None))
    }

    /// Returns a bucket's deciding sites and synchronous rules, or `None` if its destinations have neither.
    pub(crate) async fn policy(&self, bucket: &str) -> Result<Option<Policy>, Error> {
        let destinations = self.feed.destinations_and_placeholders(bucket).await?;
        let policy = destinations.and_then(|destinations| Policy::of(bucket, destinations));
        Ok(policy.filter(|_| IS_EXEMPT.try_with(|()| ()).is_err()).map(|policy| self.with_excused_sites(policy)))
    }

    /// Like [`Self::policy`], but also for a bucket whose rules have no option, because it may have an automatic role.
    async fn conditional_policy(&self, bucket: &str) -> Result<Option<Policy>, Error> {
        let destinations = self.feed.destinations_and_placeholders(bucket).await?;
        let destinations = destinations.filter(|_| IS_EXEMPT.try_with(|()| ()).is_err());
        Ok(destinations.map(|destinations| self.with_excused_sites(Policy::new(bucket, destinations))))
    }

    /// Returns what a conditional write of `key` needs to find its deciding site, or `None` if no other site writes the key.
    pub(crate) async fn conditional_scope(&self, bucket: &Bucket, key: &str) -> Result<Option<(Policy, Scope)>, Error> {
        let Some(policy) = self.settled_policy(bucket).await? else { return Ok(None) };

        // A null version cannot be forwarded. That is an error only where a rule has asked for a deciding site.
        let is_versioned = bucket.versioning == Versioning::Enabled;
        let scope = policy.any_scope_of(key).filter(|scope| is_versioned || !scope.is_automatic());
        Ok(scope.map(|scope| (policy, scope)))
    }

    /// Lets the synchronous rules continue without the sites that a failover has excused.
    fn with_excused_sites(&self, mut policy: Policy) -> Policy {
        policy.excused = self.site_roles.excused(&policy.bucket);
        policy
    }

    /// Acts on the reported state of the links, and describes the options of all buckets.
    async fn coordination_status(&self) -> Result<Status, Error> {
        let (mut roles, mut synchronous) = (Vec::new(), Vec::new());
        let mut buckets = BTreeSet::from_iter(self.feed.buckets_with_guarantees().await?);
        buckets.extend(self.claimed().await?.into_iter().map(|(bucket, _)| bucket));
        for bucket in buckets {
            let Some(policy) = self.conditional_policy(&bucket).await? else { continue };
            for scope in policy.all_scopes() {
                if !scope.is_automatic() || self.is_claimed(&scope).await? {
                    roles.push(self.advance_role(&scope).await?);
                }
            }
            synchronous.extend(self.synchronous_status(&policy));
        }
        Ok(Status { barrier: self.links.issue(self.sets.clock.now_millis()), roles, synchronous })
    }

    /// Replaces the replication destinations of all buckets. Only the lists that have changed are written.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: the change applies, but may be lost at a restart; call again.
    pub async fn set_destinations(&self, mut all: Destinations) -> Result<(), Error> {
        all.retain(|_, list| !list.is_empty());
        let prepare = async {
            self.prepare_roles(&all).await?;
            self.prepare_synchronous(&all).await
        };
        self.feed.save_destinations(&all, prepare).await
    }
}
