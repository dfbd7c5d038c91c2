//! Routes a client's conditional write to the deciding site, and makes its result readable here before the client gets it.
use super::Coordinator;
use super::decide::{Candidate, change_of, restamped, takeovers};
use super::planted::{self, Planted};
use super::policy::{Policy, Scope, Target};
use super::synchronous::Expected;
use crate::metadata::condition::HEADERS;
use crate::request::replica::apply::BytesSource;
use crate::set::blob::BlobSet;
use crate::{Body, Bucket, Conditions, Error, Versioning};
use std::sync::Arc;
use std::time::Duration;
use storage_drive::entropy;
use storage_model::record::Record;
use storage_model::version::{Ballot, Hlc, Order, Version, VersionId};
use storage_protocol::coordination::{Outcome, Proposal, WritePreconditions};
use tokio::time::Instant;

/// How long a write waits for a site to start deciding. A handover between healthy sites takes about a second.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a write is routed again.
const HANDOVER_PAUSE_MILLIS: u64 = 25;
/// How long the deciding site may take, besides the transfer and its synchronous rules.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The slowest transfer to the deciding site that a write waits for.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// How much earlier than its commit a version can be dated.
const DATED_EARLY_MILLIS: u64 = 60_000;

impl Coordinator {
    /// Returns the timestamp and ID for a version that is about to be proposed.
    pub(crate) fn new_timestamp_and_id(&self) -> (Hlc, VersionId) {
        (self.sets.clock.present(), VersionId::from_uuid(entropy::id_at(self.sets.clock.now_millis())))
    }

    /// Has the deciding site of `scope` decide a conditional write, whose data is on this store's drives. On success, returns
    /// the version as it was created, and this store has it. Repeating a call with the same version ID creates one version.
    ///
    /// # Errors
    /// - [`Error::PreconditionFailed`], [`Error::NoSuchKey`]: nothing was written, and this store has the version that the
    ///   conditions were evaluated on.
    /// - [`Error::Replication`]: no site decided the write in time. It may still take effect.
    pub(crate) async fn write_conditionally(
        self: &Arc<Self>,
        bucket: &Bucket,
        (policy, scope): (&Policy, &Scope),
        (mut version, data): (Version, BlobSet),
        conditions: &Conditions,
        traceparent: Option<String>,
    ) -> Result<Version, Error> {
        if bucket.versioning != Versioning::Enabled {
            return Err(Error::Replication("the bucket has a deciding site, but versioning is not enabled".into()));
        }

        // The deciding site becomes the version's origin, so a time by this site's clock would be corrected by the wrong offset.
        if let Some(birth) = &mut version.birth {
            birth.clear_visible_at();
        }
        let candidate = Candidate { version, data, traceparent };
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        loop {
            match self.route(bucket, (policy, scope), &candidate, conditions).await? {
                Outcome::Committed { order: Some(order), base, .. } => {
                    return Ok(restamped(&candidate.version, order, base));
                }
                Outcome::Committed { order: None, .. } => return Err(undecided_error("its answer is incomplete")),
                Outcome::Refused { condition, latest } => {
                    return Err(self.refusal(bucket, &candidate.version.key, condition, latest).await?);
                }
                Outcome::NotDeciding(_) if Instant::now() < deadline => {
                    self.sets.clock.sleep(HANDOVER_PAUSE_MILLIS).await
                }
                Outcome::NotDeciding(why) | Outcome::Failed(why) => return Err(undecided_error(&why)),
            }
        }
    }

    /// Whether this site will decide a write under an automatic role, so that it can test the conditions in advance. It
    /// claims the role like the write itself, and waits until it has started.
    ///
    /// # Errors
    /// [`Error::Replication`]: this site has the role, but has not started in time.
    pub(crate) async fn will_decide(&self, scope: &Scope) -> Result<bool, Error> {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        let own = self.system.origin.as_str();
        while scope.is_automatic() && self.deciding_site(scope).await?.as_deref() == Some(own) {
            if self.is_deciding(scope).await? {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Err(undecided_error("this site still waits for the others; see `isthmus status`"));
            }
            self.sets.clock.sleep(HANDOVER_PAUSE_MILLIS).await;
        }
        Ok(false)
    }

    /// Sends a write to the site of the current term.
    async fn route(
        self: &Arc<Self>,
        bucket: &Bucket,
        (policy, scope): (&Policy, &Scope),
        candidate: &Candidate,
        conditions: &Conditions,
    ) -> Result<Outcome, Error> {
        let Some(site) = self.deciding_site(scope).await? else {
            return Ok(Outcome::NotDeciding("the sites have not agreed on a deciding site yet".into()));
        };
        let terms = WritePreconditions { conditions: conditions.clone(), after: None };
        if site == self.system.origin.as_str() || planted::has(Planted::DecidesLocally) {
            return self.decide(bucket, (policy, scope), candidate.clone(), &terms, None).await;
        }
        match scope.peers.get(&site) {
            Some(link) => self.forward(bucket, (policy, scope), link, candidate, terms).await,
            None if scope.is_automatic() => {
                Ok(Outcome::NotDeciding(format!("site {site} has the role, but this site has no link to it")))
            }
            None => Ok(Outcome::Failed(format!("site {site} decides, but is not a destination of the rule"))),
        }
    }

    /// Sends a write to another site and, if it is committed there, stores it here.
    async fn forward(
        self: &Arc<Self>,
        bucket: &Bucket,
        (policy, scope): (&Policy, &Scope),
        link: &Target,
        candidate: &Candidate,
        terms: WritePreconditions,
    ) -> Result<Outcome, Error> {
        let Candidate { version, data, traceparent } = candidate;
        let admitted = self.admit_under(policy, version, change_of(version), Some(&link.site)).await?;
        let proposal = Proposal {
            number: 0,
            bucket: bucket.name.clone(),
            rule: link.rule.clone(),
            site: link.site.clone(),
            version: Box::new(version.clone()),
            terms: WritePreconditions { after: self.undelivered(bucket, &version.key, link).await?, ..terms },
            traceparent: traceparent.clone(),
        };
        let size_bytes = version.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
        let waits = policy.all_requirements().iter().map(|it| it.settings.timeout_millis).max().unwrap_or(0);
        let limit =
            ANSWER_TIMEOUT + Duration::from_millis(waits) + Duration::from_secs(size_bytes / BYTES_PER_SECOND_MIN);
        let body = self.read_uncommitted(bucket, version, data, size_bytes);
        let outcome = self.queue.submit(proposal, body, limit).await;
        let Outcome::Committed { order: Some(order), base, takeovers: decided_after, holders } = &outcome else {
            return Ok(outcome);
        };
        let role = self.hold_role(scope).await?;
        if takeovers(&role) > *decided_after {
            return Ok(Outcome::Failed("another site took over by force during the write".into()));
        }
        let decided = restamped(version, order.clone(), base.clone());
        self.replicas.apply_from(&bucket.name, decided, BytesSource::Stored(data.clone()), traceparent.clone()).await?;
        drop(role);
        if let Some(mut admitted) = admitted {
            admitted.add_holders(holders.iter().cloned());
            admitted.wait(&Expected::Birth(order.version_id), order.origin == self.system.origin).await?;
        }
        Ok(outcome)
    }

    /// Returns the order of the key's latest version, if this site wrote it and `link` may not have delivered it yet.
    async fn undelivered(&self, bucket: &Bucket, key: &str, link: &Target) -> Result<Option<Order>, Error> {
        let passed_millis = self.links.passed(&link.id).map_or(0, |barrier| barrier.millis);
        let latest = self.sets.read_latest(bucket.id, key).await?;
        let order = latest.and_then(|record| Some(record.version.birth.as_ref()?.order.clone()));
        Ok(order.filter(|it| it.origin == self.system.origin && it.hlc.millis() + DATED_EARLY_MILLIS > passed_millis))
    }

    /// Streams the data of a version that has no record yet, in the form in which it is replicated.
    fn read_uncommitted(&self, bucket: &Bucket, version: &Version, data: &BlobSet, size_bytes: u64) -> Body {
        let mut record = Record::new(bucket.id, version.clone(), Ballot::ZERO);
        (record.blobs, record.missing) = (data.blobs.clone(), data.missing);
        match data.inline_bytes() {
            Some(stored) => self.replicas.encryptor.read_in_memory(&record, stored, 0..size_bytes),
            None => self.replicas.reader.read_record(&record, None, 0..size_bytes),
        }
    }

    /// Waits for the version that made a write fail, so that its client can read it, and returns the client's error.
    async fn refusal(
        &self,
        bucket: &Bucket,
        key: &str,
        condition: Option<String>,
        latest: Option<Order>,
    ) -> Result<Error, Error> {
        if let Some(latest) = latest.filter(|_| !planted::has(Planted::LoserDoesNotWait))
            && !self.has_arrived(bucket, key, &latest).await?
        {
            return Ok(undecided_error(
                "the precondition failed there, but the key's latest version has not arrived here yet",
            ));
        }
        let known = |name: String| HEADERS.into_iter().find(|header| *header == name).unwrap_or("a precondition");
        Ok(condition.map_or(Error::NoSuchKey, |name| Error::PreconditionFailed(known(name))))
    }
}

fn undecided_error(why: &str) -> Error {
    Error::Replication(format!("a conditional write to this key needs the deciding site: {why}"))
}
