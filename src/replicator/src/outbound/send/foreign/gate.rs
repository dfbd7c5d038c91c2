//! A health check that decides whether a link may send to an external S3 target. It checks the bucket, detects the S3
//! dialect and probes periodically. If the bucket is missing or incompatible, it pauses the link and reports a
//! condition. Each link has its own cancel-safe task, so one bad bucket does not affect other links.
use super::End;
use crate::outbound::send::endpoint::{dialect, endpoint};
use crate::outbound::send::far_end::FarEnd;
use isthmus_backend::s3::probe::{self, CANARY_MILLIS, Canary};
use isthmus_backend::s3::{Endpoint, Error};
use isthmus_backend::{self as store, Store};
use isthmus_journal::{Journal, LinkId};
use isthmus_report::cause::{Failure, PeerCause};
use isthmus_report::{ConditionReport, ReasonCode};
use isthmus_rule::plan::LinkView;
use isthmus_rule::refs::Refs;
use isthmus_rule::{FarDoc, ForeignDoc};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_model::version::VersionId;
use tokio::sync::watch;
use tokio::time::Instant;

/// Pause before an endpoint that could not be reached is tried again: short, so that it is used within seconds of its
/// return.
const PAUSE: Duration = Duration::from_secs(3);
/// Pause before refused credentials are tried again, unless their files change. Many servers lock an access key after
/// wrong signatures, which would hit its other users too.
const REFUSED_PAUSE: Duration = Duration::from_mins(1);
/// The pause before a check that was denied is retried. New permissions take a while to apply.
const DENIED_PAUSE: Duration = Duration::from_secs(10);
/// While the target denies versions, how often a test write (canary) checks whether it denies the whole link.
const DENIED_EVERY: Duration = Duration::from_secs(10);
/// Number of requests that checking a bucket takes; its time limit is that of a probe times this.
const REQUESTS: u32 = 12;

/// The task that health-checks a link's target bucket and allows or pauses sending.
pub struct Gate {
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub refs: Refs,
    /// The link's current configuration.
    pub view: watch::Receiver<LinkView>,
    pub far: watch::Sender<Option<FarEnd>>,
    pub trouble: watch::Sender<Option<Failure<PeerCause>>>,
    /// Conditions that an operator must fix.
    pub unfit: watch::Sender<Vec<ConditionReport>>,
}

/// The settings a gate was opened with. If one of them changes, it is opened again.
#[derive(Clone, PartialEq)]
struct GateSettings {
    doc: ForeignDoc,
    endpoint: Endpoint,
    bucket: String,
    prefix: String,
    kms_key: Option<String>,
    link: LinkId,
}

/// The condition for a target that is unsuitable; `None` if it is merely unreachable.
pub(crate) fn condition_of(last_error: &Error) -> Option<ConditionReport> {
    let Error::Unfit { reason, message } = last_error else { return None };
    Some(reason.clone().condition(message.clone(), true))
}

/// The cause to report for a failed health check.
pub fn cause_of(error: &Error) -> PeerCause {
    match (error.unfit_reason(), error) {
        (Some(ReasonCode::AccessDenied), _) | (_, Error::Denied(_)) => PeerCause::AccessDenied,
        _ if error.is_about_credentials() => PeerCause::AccessDenied,
        (Some(ReasonCode::TargetNotVersioned), _) => PeerCause::Unversioned,
        (Some(ReasonCode::ClockSkewed), _) => PeerCause::ClockSkewed,
        // The server or the AWS SDK worded these, so only their text has the cause.
        (Some(ReasonCode::EndpointInvalid), Error::Unfit { message, .. })
        | (_, Error::Unreachable(message) | Error::Refused(message)) => PeerCause::of_message(message),
        _ => PeerCause::Unreachable,
    }
}

impl Gate {
    /// Runs the health checks until the future is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            let last_error = match self.open().await {
                Ok((settings, end)) => {
                    let rule = self.view.borrow().rule.name.clone();
                    tracing::info!(
                        rule,
                        peer = settings.doc.name,
                        bucket = settings.bucket,
                        dialect = end.target.kind(),
                        "The S3 target passed its checks and is ready for replication."
                    );
                    self.trouble.send_replace(None);
                    self.unfit.send_replace(Vec::new());
                    self.far.send_replace(Some(FarEnd::S3(end.clone())));
                    let closed = self.probe(&settings, &end).await;
                    self.far.send_replace(None);
                    match closed {
                        Some(last_error) => last_error,
                        // The settings have changed.
                        None => continue,
                    }
                }
                Err(last_error) => last_error,
            };
            let text = last_error.to_string();
            let failure = Some(Failure::new(cause_of(&last_error), &text));
            if *self.trouble.borrow() != failure {
                let view = self.view.borrow();
                tracing::warn!(rule = %view.rule.name, peer = view.peer.name(), bucket = %view.destination.bucket, error = text, "Cannot replicate to the S3 target; changes are queued in the change feed.");
            }
            self.trouble.send_replace(failure);
            self.unfit.send_replace(condition_of(&last_error).into_iter().collect());
            if !self.wait(&last_error).await {
                return;
            }
        }
    }

    /// Waits until a failed health check may be retried. Returns `false` if the link is gone.
    async fn wait(&mut self, last_error: &Error) -> bool {
        let pause = match last_error {
            _ if last_error.is_about_credentials() => REFUSED_PAUSE,
            // Each try writes and deletes a canary.
            _ if last_error.is_unfit_for(ReasonCode::AccessDenied) => DENIED_PAUSE,
            _ => PAUSE,
        };
        let tried = self.settings().await.ok();
        let again = Instant::now() + pause;
        loop {
            tokio::select! {
                () = tokio::time::sleep(PAUSE) => {}
                changed = self.view.changed() => return changed.is_ok(),
            }
            if Instant::now() >= again || self.settings().await.ok() != tried {
                return true;
            }
        }
    }

    /// Returns the settings with which the target would be opened now.
    async fn settings(&self) -> Result<GateSettings, Error> {
        let view = self.view.borrow().clone();
        let FarDoc::S3(doc) = view.peer.clone() else {
            return Err(Error::Unreachable("the Peer is not of type S3".into()));
        };
        let bucket = match self.store.bucket(&view.rule.bucket).await {
            Ok(bucket) => bucket,
            Err(store::Error::NoSuchBucket(name)) => {
                let message = format!("bucket {name} does not exist at this site");
                return Err(Error::unfit(ReasonCode::BucketNotFound, message));
            }
            Err(e) => return Err(Error::Body(e.to_string())),
        };
        let missing = |message: String| Error::unfit(ReasonCode::CredentialsMissing, message);
        Ok(GateSettings {
            kms_key: view.rule.kms_key.clone(),
            endpoint: endpoint(&self.refs, &doc).await.map_err(missing)?,
            bucket: view.destination.bucket.clone(),
            prefix: view.rule.filter.prefix.clone(),
            link: LinkId { rule: view.rule.uid.clone(), bucket: bucket.id, peer: view.far_end() },
            doc,
        })
    }

    async fn open(&mut self) -> Result<(GateSettings, Arc<End>), Error> {
        self.view.mark_unchanged();
        let settings = self.settings().await?;
        let want = dialect(&settings.doc);
        let canary = self.canary(&settings);
        let time_limit = Duration::from_millis(settings.doc.probe_timeout_millis) * REQUESTS;
        let open = probe::open_with_key(&settings.endpoint, &settings.bucket, want, &canary, settings.kms_key.clone());
        let opened = tokio::time::timeout(time_limit, open).await;
        let target =
            opened.map_err(|_| Error::Unreachable(format!("no response within {}s", time_limit.as_secs())))??;
        self.check_object_lock(target.has_lock()).await?;
        target.sweep(&settings.prefix, canary.now_millis).await;
        let end = End::new(target, settings.link.clone(), self.journal.clone(), self.clock.clone());
        Ok((settings, Arc::new(end)))
    }

    fn canary(&self, settings: &GateSettings) -> Canary {
        let id = VersionId::from_uuid(storage_drive::entropy::id());
        Canary { prefix: settings.prefix.clone(), id, now_millis: self.clock.now_millis() }
    }

    /// Fails if the rule replicates retention and legal holds, and the local bucket has Object Lock but the target does not.
    async fn check_object_lock(&self, has_lock_there: bool) -> Result<(), Error> {
        let rule = self.view.borrow().rule.clone();
        if !rule.replicate.object_lock || has_lock_there {
            return Ok(());
        }
        let here = self.store.bucket(&rule.bucket).await.map_err(|e| Error::Body(e.to_string()))?;
        if !here.object_lock {
            return Ok(());
        }
        let message = "the local bucket has Object Lock but the target bucket does not, so retention and legal holds would \
                       be lost; use an S3 bucket with Object Lock, or set replicate.objectLock: Disabled";
        Err(Error::unfit(ReasonCode::ObjectLockMismatch, message))
    }

    /// Probes the target until it becomes unsuitable (`Some`) or must be opened again (`None`).
    async fn probe(&mut self, opened: &GateSettings, end: &End) -> Option<Error> {
        let interval = Duration::from_millis(opened.doc.probe_interval_millis);
        let time_limit = Duration::from_millis(opened.doc.probe_timeout_millis);
        let (mut failures, mut tried_at) = (0, Instant::now());
        // Where the bucket has object lock the canary may have to stay until then.
        let mut sweeps_at = Some(Instant::now() + 2 * Duration::from_millis(CANARY_MILLIS));
        loop {
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = end.suspect.notified() => {}
                changed = self.view.changed() => if changed.is_err() { return None },
            }
            if sweeps_at.take_if(|at| *at <= Instant::now()).is_some() {
                end.target.sweep(&opened.prefix, self.clock.now_millis()).await;
            }
            match end.take_target_error() {
                Some(Error::Denied(_)) if tried_at.elapsed() >= DENIED_EVERY => {
                    tried_at = Instant::now();
                    if let Err(unfit @ Error::Unfit { .. }) = end.target.try_again(&self.canary(opened)).await {
                        return Some(unfit);
                    }
                }
                Some(error @ (Error::Unfit { .. } | Error::Refused(_))) => return Some(error),
                _ => {}
            }
            match self.settings().await {
                Ok(settings) if settings == *opened => {}
                Ok(_) => return None,
                // Errors of the own store do not concern the target. Missing files are reported as `Unfit`.
                Err(e @ Error::Unfit { .. }) => return Some(e),
                Err(_) => continue,
            }
            let checked = tokio::time::timeout(time_limit, end.target.check()).await;
            let checked = checked.unwrap_or_else(|_| Err(Error::Unreachable("the health check timed out".into())));
            match checked {
                Ok(has_lock) if has_lock == end.target.has_lock() => {
                    if let Err(e @ Error::Unfit { .. }) = self.check_object_lock(has_lock).await {
                        return Some(e);
                    }
                    failures = 0;
                }
                Ok(_) => return None,
                Err(e @ Error::Unfit { .. }) => return Some(e),
                Err(e) => {
                    failures += 1;
                    if failures >= opened.doc.probe_failures {
                        return Some(e);
                    }
                    // A failed probe is repeated soon, so that an outage is known within seconds.
                    end.suspect.notify_one();
                    tokio::time::sleep(time_limit / 3).await;
                }
            }
        }
    }
}
