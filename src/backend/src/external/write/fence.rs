//! Keeps clients from writing to a standby's bucket, with one statement (the fence) in its bucket policy.
//!
//! Clients often have the same keys as the replicator, so the statement tells them apart by User-Agent.
//! This prevents mistakes, but does not control access. The journal records a bucket before it gets the statement, and until a
//! test write shows that the statement is gone, so no restart or change of the resources leaves one behind.
mod policy;

use super::{buckets, failed};
use crate::external::ExternalStore;
use crate::external::locks::Lock;
use crate::external::problem::journal_failed;
use crate::s3::http::{AGENT, CLIENT_AGENT};
use crate::s3::probe::CANARY;
use crate::s3::vendor::Vendor;
use crate::s3::xml::Element;
use crate::{Error, s3};
use futures::FutureExt;
use futures::future::join_all;
use hyper::Method;
use parking_lot::Mutex;
use policy::{Policy, Statement};
use std::collections::BTreeSet;
use std::time::Duration;
use storage_object::bucket::name::DRILL_PREFIX;
use storage_object::site_roles::Patterns;
use tokio::time::{Instant, sleep};

/// The prefix of the journal subjects that record which buckets may have the fence statement.
const RECORD: &str = "failover-fence/";
/// How many test writes must agree where the store's servers may learn of a policy at different times.
const LAGGING_TESTS: usize = 8;
/// How long a trial waits for its statement to take effect, and how often it looks. AWS applies a policy with a delay.
const TRIAL_WAIT: Duration = Duration::from_secs(8);
const TRIAL_PAUSE: Duration = Duration::from_millis(500);
/// How long an edit of a policy waits for another one, which may be a trial.
const LOCK_WAIT: Duration = Duration::from_secs(15);

/// Why bucket policies cannot keep clients away from a store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unenforceable {
    #[error("MinIO applies bucket policies only to anonymous clients")]
    AnonymousOnly,
    #[error(
        "a policy for bucket {0} did not refuse a test write with the site's keys; Ceph applies none to a system or admin user"
    )]
    Exempt(String),
    #[error(
        "the site's keys cannot test a policy for bucket {bucket}, which needs s3:GetBucketPolicy, s3:PutBucketPolicy, \
         s3:DeleteBucketPolicy and s3:PutObject: {error}"
    )]
    Refused { bucket: String, error: String },
}

/// Whether the fence works.
pub type Verdict = Result<(), Unenforceable>;

/// What a process knows about the fences of its store.
#[derive(Default)]
pub(super) struct State {
    /// The buckets that may have the fence statement, or `None` until the journal has been read.
    recorded: Mutex<Option<BTreeSet<String>>>,
    /// The outcome of the last trial of the fence. It is valid only for the endpoint and credentials that were tested.
    tried: Mutex<Option<(s3::Endpoint, Verdict)>>,
}

/// The bucket policies of an external store, as a fence.
#[derive(Clone, Copy)]
pub struct PolicyFence<'a>(pub &'a ExternalStore);

impl<'a> PolicyFence<'a> {
    fn state(self) -> &'a State {
        &self.0.writer.fence
    }

    /// Reads the record of fenced buckets at the first call, and again if other replicators can change it. It must not run
    /// at the same time as [`Self::set`] or [`Self::remove`].
    pub async fn load(self) -> Result<(), Error> {
        let is_loaded = self.state().recorded.lock().is_some();
        if is_loaded && !self.0.db.is_shared() {
            return Ok(());
        }
        let states = self.0.role_storage.journal.verb_states().await.map_err(journal_failed)?;
        let names = states.iter().filter_map(|(subject, _)| subject.strip_prefix(RECORD)).map(String::from).collect();
        *self.state().recorded.lock() = Some(names);
        Ok(())
    }

    /// Lists the buckets that may have the fence statement.
    pub fn buckets(self) -> BTreeSet<String> {
        self.state().recorded.lock().clone().unwrap_or_default()
    }

    /// Whether one of the selected buckets may refuse clients. Any bucket may until the record of fenced buckets has been read.
    pub fn may_deny(self, selects: impl Fn(&str) -> bool) -> bool {
        self.state().recorded.lock().as_ref().is_none_or(|names| names.iter().any(|name| selects(name)))
    }

    /// Adds the fence statement to a bucket's policy, and keeps all other statements. It fails until a test write shows the
    /// effect.
    pub async fn set(self, bucket: &str) -> Result<(), Error> {
        let _lock = self.lock(bucket).await?;
        let policy = self.read(bucket).await.map_err(|error| failed(bucket, error))?;
        self.record(bucket).await?;

        // A statement that a lagging store still shows may just have been removed.
        if !policy.has(Statement::Fence) || self.may_lag() {
            let fenced = policy.with(Statement::Fence, bucket, &self.0.rest().endpoint().region);
            self.write(bucket, &fenced).await.map_err(|error| failed(bucket, error))?;
        }
        self.confirm(bucket, |access| access == Access::OnlyReplicator).await
    }

    /// Removes the fence statement, even if the journal has no record of it. It fails until a test write shows the effect.
    pub async fn remove(self, bucket: &str) -> Result<(), Error> {
        match self.lift(bucket).await {
            Ok(()) | Err(Error::NoSuchBucket(_)) => self.forget(bucket).await,
            Err(error) => Err(error),
        }
    }

    async fn lift(self, bucket: &str) -> Result<(), Error> {
        let is_recorded = self.is_recorded(bucket);
        if !is_recorded && self.is_minio() {
            return Ok(());
        }
        let _lock = self.lock(bucket).await?;
        let policy = match self.read(bucket).await {
            // A site that relies on its balancer needs no access to policies.
            Err(s3::Error::Denied(_) | s3::Error::Refused(_) | s3::Error::Unfit { .. }) if !is_recorded => {
                return Ok(());
            }
            policy => policy.map_err(|error| failed(bucket, error))?,
        };

        if policy.has(Statement::Fence) {
            self.record(bucket).await?;
            self.write(bucket, &policy.restored()).await.map_err(|error| failed(bucket, error))?;
        } else if !is_recorded {
            return Ok(());
        } else if self.may_lag() {
            // AWS may still show the policy from before the statement. Keys that may not write policies have never set it.
            match self.write(bucket, &policy.restored()).await {
                Err(error) if !is_refusal(&error) => return Err(failed(bucket, error)),
                _ => {}
            }
        }

        // The user's own statements may refuse both test writes, which says nothing about the fence.
        self.confirm(bucket, |access| access != Access::OnlyReplicator).await
    }

    /// Fails unless every test write shows the wanted effect.
    async fn confirm(self, bucket: &str, is_wanted: fn(Access) -> bool) -> Result<(), Error> {
        let count = if self.may_lag() { LAGGING_TESTS } else { 1 };
        let tests = Vec::from_iter((0..count).map(|_| self.access(bucket, Statement::Fence).boxed()));
        let found =
            join_all(tests).await.into_iter().collect::<Result<Vec<_>, _>>().map_err(|error| failed(bucket, error))?;
        if found.into_iter().all(is_wanted) {
            return Ok(());
        }
        Err(Error::Unavailable("a test write does not show that the change of its policy has taken effect".into()))
    }

    /// Returns whether the fence works with the current credentials, or `None` if no trial has shown that.
    pub fn verdict(self) -> Option<Verdict> {
        if self.is_minio() {
            return Some(Err(Unenforceable::AnonymousOnly));
        }
        let (endpoint, verdict) = self.state().tried.lock().clone()?;
        (endpoint == *self.0.rest().endpoint()).then_some(verdict)
    }

    /// Returns the bucket on which to try out the fence of a group, or `None` if none of its buckets has been scanned.
    pub fn trial_bucket(self, buckets: &Patterns) -> Option<String> {
        let mut states = self.0.states();
        states.retain(|it| it.scanned_millis.is_some() && !it.bucket.starts_with(DRILL_PREFIX));
        let selected = states.into_iter().filter(|it| buckets.contains(&it.bucket));
        selected.min_by_key(|it| it.error.is_some()).map(|it| it.bucket)
    }

    /// Finds out whether the fence works, with a statement that covers only one reserved key of a bucket.
    ///
    /// # Errors
    /// The store or the journal is unavailable, so the answer is unknown.
    pub async fn try_out(self, bucket: &str) -> Result<Verdict, Error> {
        let endpoint = self.0.rest().endpoint().clone();
        let _lock = self.lock(bucket).await?;
        let verdict = match self.trial(bucket).await {
            Ok(verdict) => verdict,
            Err(error) if is_refusal(&error) => {
                Err(Unenforceable::Refused { bucket: bucket.into(), error: error.to_string() })
            }
            Err(error) => return Err(failed(bucket, error)),
        };
        *self.state().tried.lock() = Some((endpoint, verdict.clone()));
        Ok(verdict)
    }

    async fn trial(self, bucket: &str) -> Result<Verdict, s3::Error> {
        let policy = self.read(bucket).await?;
        if self.is_minio() {
            return Ok(Err(Unenforceable::AnonymousOnly));
        }
        // The fence itself covers the trial's key too.
        if policy.has(Statement::Fence) || self.is_recorded(bucket) {
            return self.await_refusal(bucket).await;
        }

        self.write(bucket, &policy.with(Statement::Trial, bucket, &self.0.rest().endpoint().region)).await?;
        let verdict = self.await_refusal(bucket).await;

        // A policy that shows the statement is current, and has the edits that others have made meanwhile.
        let current = self.read(bucket).await.ok().filter(|current| current.has(Statement::Trial));
        self.write(bucket, &current.unwrap_or(policy).restored()).await?;
        verdict
    }

    async fn await_refusal(self, bucket: &str) -> Result<Verdict, s3::Error> {
        let began = Instant::now();
        loop {
            match self.access(bucket, Statement::Trial).await? {
                Access::OnlyReplicator => return Ok(Ok(())),
                Access::Nobody => return Err(s3::Error::Denied("the replicator's own test write was refused".into())),
                Access::Clients if began.elapsed() >= TRIAL_WAIT => {
                    return Ok(Err(Unenforceable::Exempt(bucket.into())));
                }
                Access::Clients => sleep(TRIAL_PAUSE).await,
            }
        }
    }

    /// Whether the store may show and apply an earlier policy for a while, as AWS does.
    fn may_lag(self) -> bool {
        self.0.rest().vendor().is_none()
    }

    fn is_minio(self) -> bool {
        self.0.rest().vendor() == Some(Vendor::Minio)
    }

    fn is_recorded(self, bucket: &str) -> bool {
        self.state().recorded.lock().as_ref().is_some_and(|names| names.contains(bucket))
    }

    async fn record(self, bucket: &str) -> Result<(), Error> {
        if let Some(names) = self.state().recorded.lock().as_mut() {
            names.insert(bucket.into());
        }
        let subject = format!("{RECORD}{bucket}");
        self.0.role_storage.journal.set_verb_state(&subject, Some("{}")).await.map_err(journal_failed)
    }

    async fn forget(self, bucket: &str) -> Result<(), Error> {
        if self.is_recorded(bucket) {
            let subject = format!("{RECORD}{bucket}");
            self.0.role_storage.journal.set_verb_state(&subject, None).await.map_err(journal_failed)?;
        }
        if let Some(names) = self.state().recorded.lock().as_mut() {
            names.remove(bucket);
        }
        Ok(())
    }

    /// Lets one task of all replicators edit a bucket's policy, because S3 cannot write a policy conditionally.
    async fn lock(self, bucket: &str) -> Result<Lock, Error> {
        self.0.catalog(bucket).await?.lock(&format!("{CANARY}policy"), LOCK_WAIT).await
    }

    async fn read(self, bucket: &str) -> Result<Policy, s3::Error> {
        let request = || self.0.rest().object(Method::GET, bucket, "").query("policy", "");
        let text = match buckets::send(self.0, request).await {
            Err(s3::Error::NotFound) => return Ok(Policy::default()),
            response => response?.1,
        };
        Policy::parse(&text).ok_or_else(|| s3::Error::Refused("the bucket's policy is not valid JSON".into()))
    }

    async fn write(self, bucket: &str, policy: &Policy) -> Result<(), s3::Error> {
        match buckets::send(self.0, || buckets::replacement_request(self.0, bucket, "policy", policy.text())).await {
            Err(s3::Error::NotFound) if policy.text().is_none() => Ok(()),
            response => response.map(drop),
        }
    }

    /// Finds out who may write the key that tests a statement.
    async fn access(self, bucket: &str, statement: Statement) -> Result<Access, s3::Error> {
        let key = statement.test_key();
        if self.can_begin_upload(bucket, &key, CLIENT_AGENT).await? {
            return Ok(Access::Clients);
        }
        Ok(if self.can_begin_upload(bucket, &key, AGENT).await? { Access::OnlyReplicator } else { Access::Nobody })
    }

    /// Whether the store lets a multipart upload begin. That needs `s3:PutObject`, and leaves no version behind.
    async fn can_begin_upload(self, bucket: &str, key: &str, agent: &str) -> Result<bool, s3::Error> {
        let request = |method: Method| self.0.rest().object(method, bucket, key);
        let begin = || request(Method::POST).query("uploads", "").header("user-agent", agent).bytes(Default::default());
        let answer = match buckets::send(self.0, begin).await {
            Err(s3::Error::Denied(_)) => return Ok(false),
            response => response?.1,
        };
        let upload = Element::parse_any(&answer)?.texts("UploadId").concat();
        _ = buckets::send(self.0, || request(Method::DELETE).query("uploadId", &upload)).await;
        Ok(true)
    }
}

/// Who may write a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Clients,
    OnlyReplicator,
    Nobody,
}

/// Whether the store has answered, and would answer the same again.
fn is_refusal(error: &s3::Error) -> bool {
    matches!(error, s3::Error::Denied(_) | s3::Error::Refused(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_has_its_golden_subject() {
        assert_eq!(format!("{RECORD}photos"), "failover-fence/photos");
    }
}
