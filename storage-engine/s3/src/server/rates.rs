//! [`RateLimiter`]: enforces the request and bandwidth limits of users and buckets.
//!
//! Only authorized requests count, so nobody can use up the allowance of a user or bucket without access to it. On several
//! nodes, the primary authorizes every request, and the other nodes ask it for an `allowance`, so its counts are complete.
pub(crate) mod allowance;
mod meters;

use super::budget::Account;
use crate::error;
use allowance::{Allowance, AllowanceRequest, Credit};
use futures::{StreamExt, TryStreamExt};
use meters::{Exceeded, Meters};
use parking_lot::Mutex;
use s3s::{S3Error, S3Result, s3_error};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::metrics::Metrics;
use storage_core::worker;
use storage_object::{self as object, Body};
use storage_services::config::{RateLimits, ReadRateLimits};
use tokio::time::{Instant, sleep};

/// How long a refusal is held back, so that a client which retries at once takes little CPU from the others.
pub(crate) const REFUSAL_DELAY: Duration = Duration::from_millis(100);

pub struct RateLimiter {
    read: OnceLock<ReadRateLimits>,
    /// Without limits, requests take no lock.
    has_limits: AtomicBool,
    meters: Mutex<Meters>,
    /// The configured rate of drive rebuilds, or 0. The healers follow it.
    pub rebuild: Arc<AtomicU64>,
    started: Instant,
    metrics: Arc<Metrics>,
}

impl RateLimiter {
    pub fn new(metrics: Arc<Metrics>) -> Arc<RateLimiter> {
        let (read, has_limits, meters, rebuild) = Default::default();
        Arc::new(RateLimiter { read, has_limits, meters, rebuild, started: Instant::now(), metrics })
    }

    /// Sets where [`reload`](Self::reload) finds the limits. Only the first call has an effect.
    pub fn read_from(&self, read: ReadRateLimits) {
        _ = self.read.set(read);
    }

    pub async fn reload(&self) {
        let Some(read) = self.read.get().cloned() else { return };
        match tokio::task::spawn_blocking(move || read()).await {
            Ok(Ok(mut limits)) => {
                self.rebuild.store(limits.rebuild_bytes_per_second.take().map_or(0, u64::from), Relaxed);
                self.has_limits.store(limits != RateLimits::default(), Relaxed);
                let (users, buckets) = (limits.users.len(), limits.buckets.len());
                if self.meters.lock().configure(limits, self.started.elapsed()) {
                    tracing::info!(users, buckets, "Applied the rate limits.");
                }
            }
            // The task that reloads the accounts logs the errors in the file.
            Ok(Err(error)) => worker::fail_quietly(error),
            Err(error) => worker::fail_quietly(error),
        }
    }

    /// Counts the current request, and makes its object data keep to the bandwidth limits.
    ///
    /// # Errors
    /// 503 `SlowDown`, naming the limit.
    pub(crate) fn admit(self: &Arc<Self>, user: Option<&str>, bucket: Option<&str>, operation: &str) -> S3Result<()> {
        if !self.has_limits.load(Relaxed) {
            return Ok(());
        }
        let subjects = [user, bucket];
        let is_transfer = matches!(operation, "GetObject" | "PutObject" | "UploadPart");
        let admitted = self.meters.lock().admit(subjects, is_transfer, self.started.elapsed());
        let is_paced = admitted.map_err(|limit| self.refuse(&limit, subjects[limit.subject].unwrap_or_default()))?;
        if is_paced && let Some(account) = Account::current() {
            object::direct::note_limits(user, bucket);
            let subjects = subjects.map(|name| name.map(str::to_owned));
            account.set_throttle(Arc::new(Throttle::Here { limiter: self.clone(), subjects }));
        }
        Ok(())
    }

    /// Counts bytes that another node is about to transfer.
    pub fn grant(&self, request: &AllowanceRequest) -> Allowance {
        let subjects = request.subjects.each_ref().map(Option::as_deref);
        let (mut meters, now) = (self.meters.lock(), self.started.elapsed());

        // Larger grants save round trips. Half of what is spare stays for other transfers.
        let bytes = (meters.spare_bytes(subjects, now) / 2).min(request.wanted_bytes).max(request.needed_bytes);
        Allowance { bytes, wait: meters.transfer(subjects, bytes, now) }
    }

    fn refuse(&self, limit: &Exceeded, name: &str) -> S3Error {
        let (unit, labels) = if limit.is_bandwidth {
            ("bytes", ["user_bytes", "bucket_bytes"])
        } else {
            ("requests", ["user_requests", "bucket_requests"])
        };
        self.metrics.note_rate_limited(labels[limit.subject]);
        let kind = ["user", "bucket"][limit.subject];
        let rate = limit.per_second;
        let error = s3_error!(SlowDown, "The {kind} {name} is limited to {rate} {unit} per second. Retry later.");
        error::with_headers(error, [(error::header("retry-after"), "1".to_owned())])
    }
}

/// The bandwidth limits of one request.
pub(crate) enum Throttle {
    /// This node has authorized the request of this user to this bucket.
    Here { limiter: Arc<RateLimiter>, subjects: [Option<String>; 2] },
    /// This node performs a direct transfer for the primary, which grants the bandwidth.
    Ordered(Credit),
}

impl Throttle {
    /// Waits until the limits allow these bytes. Fails if the node that counts them cannot be asked.
    pub(crate) async fn pass(&self, bytes: u64) -> io::Result<()> {
        let wait = match self {
            Throttle::Here { limiter, subjects } => {
                let subjects = subjects.each_ref().map(Option::as_deref);
                limiter.meters.lock().transfer(subjects, bytes, limiter.started.elapsed())
            }
            Throttle::Ordered(credit) => credit.take(bytes).await.map_err(io::Error::other)?,
        };
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Ok(())
    }
}

/// Slows object data down to the bandwidth limits of the current request.
pub(crate) fn throttled(body: Body) -> Body {
    let Some(throttle) = Account::current().and_then(|account| account.throttle()) else { return body };
    let pass = move |bytes: bytes::Bytes| {
        let throttle = throttle.clone();
        async move { throttle.pass(bytes.len() as u64).await.map(|()| bytes) }
    };
    body.and_then(pass).boxed()
}
