//! Decides a conditional write at the deciding site, for a local client or for another site.
//!
//! The version gets this site as its origin, so this site's links replicate it like any local write. Its ID comes from the
//! client's site, which makes a repeated proposal return the first result.
use super::Coordinator;
use super::planted::{self, Planted};
use super::policy::{Change, Policy, Scope};
use super::roles::Loaded;
use super::synchronous::Expected;
use crate::metadata::condition::conditions_hold;
use crate::request::replica::apply::BytesSource;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::{BlobSet, task_error};
use crate::set::resolve::newest;
use crate::{Body, Bucket, Conditions, Error, Versioning};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::clock::DATE_AHEAD_MAX_MILLIS;
use storage_model::record::Record;
use storage_model::version::{Guards, Hlc, Order, Stamp, Version, VersionId};
use storage_protocol::coordination::{Outcome, WritePreconditions};
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::Instant;

/// How long a write waits for a version that a link is expected to deliver.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest and the longest pause between two reads of a key while a version is expected.
const ARRIVAL_PAUSE_MILLIS: (u64, u64) = (2, 100);

/// A conditional write whose data is on this store's drives.
#[derive(Clone)]
pub(super) struct Candidate {
    pub(super) version: Version,
    pub(super) data: BlobSet,
    pub(super) traceparent: Option<String>,
}

/// The result of evaluating a write's conditions.
enum Verdict {
    /// The version has been created already, with this order and base.
    Made(Order, Option<Order>),
    /// This condition did not hold for the latest version.
    Refused(Option<&'static str>, Option<Order>),
}

/// Gives a proposed version the ID, origin and time of its decision. Both sites call it, and so store the same record.
pub(super) fn restamped(proposed: &Version, order: Order, base: Option<Order>) -> Version {
    let stamp = Stamp::new(order.hlc, order.origin.clone());
    let mut version = Version { id: order.version_id, later_guards: Guards::default(), ..proposed.clone() };
    version.tags.iter_mut().for_each(|tags| tags.stamp = stamp.clone());
    version.access.iter_mut().for_each(|access| access.stamp = stamp.clone());
    if let Some(birth) = &mut version.birth {
        birth.guards = Guards::at_birth(birth.guards.retention(), birth.guards.is_held(), &stamp);
        (birth.order, birth.base) = (order, base);
        birth.set_conditional();
    }
    version
}

/// Returns the version ID for a forwarded conditional write. After a forced takeover, the old site may have created a
/// version from the same proposal without this site's knowledge, and two versions must not share an ID.
fn id_after_takeovers(proposed: VersionId, takeovers: u32) -> VersionId {
    VersionId::from_bytes((u128::from_be_bytes(*proposed.as_bytes()) ^ u128::from(takeovers)).to_be_bytes())
}

/// Evaluates the conditions on a key's records. Returns `None` if the version `id` may be created.
fn evaluate_conditions(records: &[Record], id: VersionId, conditions: &Conditions) -> Option<Verdict> {
    if let Some(birth) = records.iter().find(|it| it.id() == id).and_then(|it| it.version.birth.as_ref()) {
        return Some(Verdict::Made(birth.order.clone(), birth.base.clone()));
    }
    let latest = newest(records).and_then(|it| it.version.birth.as_ref()).map(|birth| birth.order.clone());
    match conditions_hold(records, conditions).err()? {
        Error::PreconditionFailed(condition) => Some(Verdict::Refused(Some(condition), latest)),
        _ => Some(Verdict::Refused(None, latest)),
    }
}

/// The number of forced takeovers that a site knows of.
pub(super) fn takeovers(loaded: &Loaded) -> u32 {
    loaded.role.durable.term.as_ref().map_or(0, |term| term.takeovers)
}

pub(super) fn change_of(version: &Version) -> Change {
    if version.is_delete_marker() { Change::DeleteMarker } else { Change::Object }
}

impl Coordinator {
    /// Stores the data of a write that `site` has forwarded, and decides the write.
    pub(super) async fn decide_for(
        self: &Arc<Self>,
        site: &str,
        bucket: &str,
        (version, body): (Version, Option<Body>),
        terms: WritePreconditions,
        traceparent: Option<String>,
    ) -> Result<Outcome, Error> {
        let own = &self.system.origin;
        let policy = self.conditional_policy(bucket).await?;
        let scope = policy.as_ref().and_then(|policy| policy.any_scope_of(&version.key));
        let Some((policy, scope)) = policy.zip(scope.filter(|scope| scope.peers.contains_key(site))) else {
            return Ok(Outcome::Failed(format!("site {own} has no rule with a deciding site for this key and site")));
        };
        if let Err(error) = policy.check_conditional(&version.key) {
            return Ok(Outcome::Failed(format!("at site {own}: {error}")));
        }
        let loaded = self.hold_role(&scope).await?;
        if !loaded.role.is_deciding {
            return Ok(self.not_deciding());
        }
        loaded.note_demand(site);
        drop(loaded);

        // The client's site has checked only its own gaps. A key that is missing here may still exist.
        if self.replicas.reader.require_complete(bucket).await.is_err() {
            return Ok(Outcome::Failed(format!("site {own} may be incomplete; see `isthmus status` there")));
        }

        let bucket = self.buckets.bucket_by_name(bucket).await?;
        self.buckets.batches.pass(&bucket, &version.key).await?;
        let is_new = version.purges.is_empty() && !version.id.is_null() && bucket.versioning == Versioning::Enabled;
        let Some(birth) = version.birth.as_ref().filter(|_| is_new) else {
            return Err(Error::Invalid("a forwarded write must create a version in a versioned bucket".into()));
        };
        // The version must not sort below the writes that its client has seen at its own site.
        self.sets
            .clock
            .observe(birth.order.hlc.min(Hlc::from_millis(self.sets.clock.now_millis() + DATE_AHEAD_MAX_MILLIS)));
        let source = body.map_or(BytesSource::Nowhere, BytesSource::Stream);
        let data = self.replicas.take_bytes(&bucket, &version, birth, source).await?;
        let data = data.ok_or_else(|| Error::Invalid("the forwarded write has no data".into()))?;
        self.decide(&bucket, (&policy, &scope), Candidate { version, data, traceparent }, &terms, Some(site)).await
    }

    fn not_deciding(&self) -> Outcome {
        Outcome::NotDeciding(format!("site {} does not decide conditional writes at the moment", self.system.origin))
    }

    /// Decides a write, and waits for the synchronous rules of this site. `client_site` is the site that forwarded it.
    pub(super) async fn decide(
        self: &Arc<Self>,
        bucket: &Bucket,
        (policy, scope): (&Policy, &Scope),
        candidate: Candidate,
        terms: &WritePreconditions,
        client_site: Option<&str>,
    ) -> Result<Outcome, Error> {
        if let Some(after) = &terms.after
            && !self.has_arrived(bucket, &candidate.version.key, after).await?
        {
            return Ok(Outcome::Failed("an earlier write to the key has not reached the deciding site yet".into()));
        }
        // A forwarded write may have been delayed past a forced takeover, so it does not prove that its site is reachable.
        let admitted = self.admit_under(policy, &candidate.version, change_of(&candidate.version), None).await?;
        let role = self.hold_role(scope).await?;
        if !self.may_decide(scope, &role) && !planted::has(Planted::DecidesLocally) {
            return Ok(self.not_deciding());
        }
        let takeovers = takeovers(&role);
        // The commit runs on its own task, so that a client that disconnects cannot release the role while the write is
        // in doubt.
        let commit = self.clone().commit_decision(role, bucket.clone(), candidate, terms.conditions.clone());
        let (order, base) = match tokio::spawn(commit).await.map_err(task_error)?? {
            Verdict::Made(order, base) => (order, base),
            Verdict::Refused(condition, latest) => {
                return Ok(Outcome::Refused { condition: condition.map(str::to_owned), latest });
            }
        };
        let holders = match admitted {
            Some(mut admitted) => {
                admitted.add_holders(client_site.map(str::to_owned));
                admitted.wait(&Expected::Birth(order.version_id), order.origin == self.system.origin).await?
            }
            None => Default::default(),
        };
        if self::takeovers(&*self.hold_role(scope).await?) != takeovers {
            return Ok(Outcome::Failed("another site took over by force during the write".into()));
        }
        Ok(Outcome::Committed { order: Some(order), base, takeovers, holders })
    }

    /// Evaluates the conditions and commits the version in one conditional write, while the role cannot change.
    async fn commit_decision(
        self: Arc<Self>,
        role: OwnedRwLockReadGuard<Loaded>,
        bucket: Bucket,
        candidate: Candidate,
        conditions: Conditions,
    ) -> Result<Verdict, Error> {
        let verdict = self.commit_candidate(&bucket, candidate, &conditions, takeovers(&role)).await?;
        drop(role);
        self.buckets.confirm_bucket(&bucket).await?;
        Ok(verdict)
    }

    async fn commit_candidate(
        &self,
        bucket: &Bucket,
        Candidate { version, data, traceparent }: Candidate,
        conditions: &Conditions,
        takeovers: u32,
    ) -> Result<Verdict, Error> {
        bucket.check_not_migrating()?;
        let id = id_after_takeovers(version.id, takeovers);
        let make = |hlc, version_id, base| {
            let decided = restamped(&version, Order { hlc, origin: self.system.origin.clone(), version_id }, base);
            self.replicas.with_default_retention(bucket, decided.clone(), &decided)
        };
        let verdict = OnceLock::new();
        let test = |records: &[Record]| match evaluate_conditions(records, id, conditions) {
            Some(found) => {
                verdict.get_or_init(|| found);
                Err(Error::PreconditionFailed("the write was decided without a new version"))
            }
            None => Ok(()),
        };
        let key = &version.key;
        let id = NewId::Given(id);
        let draft = RecordDraft { bucket: bucket.id, key, id, make: &make, data, test: Some(&test), traceparent };
        match self.sets.write(draft).await {
            Ok(record) => {
                let birth = record.version.birth.expect("a proposed version has a creation record");
                Ok(Verdict::Made(birth.order, birth.base))
            }
            Err(error) => verdict.into_inner().ok_or(error),
        }
    }

    /// Waits until this store has the version at `order`, even if it has deleted it. Returns `false` after a timeout.
    pub(super) async fn has_arrived(&self, bucket: &Bucket, key: &str, order: &Order) -> Result<bool, Error> {
        let (deadline, (mut pause, pause_max)) = (Instant::now() + ARRIVAL_TIMEOUT, ARRIVAL_PAUSE_MILLIS);
        let id = order.version_id;
        loop {
            let version = self.sets.read_one(bucket.id, key, id).await?.map(|(record, _)| record.into_record().version);
            let is_here = |it: Version| it.birth.map_or(!it.purges.is_empty(), |birth| birth.order >= *order);
            if version.is_some_and(is_here)
                || self.replicas.packs.packed(bucket, key, id, Some(order.hlc)).await?.is_some_and(is_here)
            {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            self.sets.clock.sleep(pause).await;
            pause = (pause * 2).min(pause_max);
        }
    }
}
