//! Bandwidth limits in a direct transfer: the node that has the client's connection asks the primary before it moves bytes.
//!
//! The primary charges them to the same meters as its own transfers, so a limit holds for the whole store. A request for an
//! allowance stands alone, so a transfer continues under the next primary.
use super::Throttle;
use crate::server::budget::Account;
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_object::Error;

/// The most that a transfer asks for in advance. It is lost if the client disconnects.
const ADVANCE_BYTES_MAX: u64 = 1 << 20;

/// Asks for the permission to transfer bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AllowanceRequest {
    /// The user and the bucket of the request.
    pub(super) subjects: [Option<String>; 2],
    pub(super) needed_bytes: u64,
    /// How much the transfer takes if that needs no waiting.
    pub(super) wanted_bytes: u64,
}

/// The permission to transfer `bytes` after `wait`. They are at least those that were needed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Allowance {
    pub(super) bytes: u64,
    pub(super) wait: Duration,
}

/// A client for the node that counts the bytes of all bandwidth-limited transfers.
#[async_trait]
pub trait AllowanceSource: Send + Sync + 'static {
    /// Returns that node's answer.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no node answers. The transfer then fails.
    async fn ask(&self, request: AllowanceRequest) -> Result<Allowance, Error>;
}

/// Makes the current request's transfer of `size_bytes` keep to the limits of `subjects`, which are its user and its bucket.
pub fn keep_to_limits(subjects: [Option<String>; 2], size_bytes: u64, source: Box<dyn AllowanceSource>) {
    if let Some(account) = Account::current() {
        account.set_throttle(Arc::new(Throttle::Ordered(Credit::new(subjects, size_bytes, source))));
    }
}

/// The bytes that one transfer has been granted and has not used yet. Only the task of that transfer uses it.
pub(crate) struct Credit {
    source: Box<dyn AllowanceSource>,
    subjects: [Option<String>; 2],
    size_bytes: u64,
    granted_bytes: AtomicU64,
    used_bytes: AtomicU64,
}

impl Credit {
    fn new(subjects: [Option<String>; 2], size_bytes: u64, source: Box<dyn AllowanceSource>) -> Credit {
        Credit { source, subjects, size_bytes, granted_bytes: 0.into(), used_bytes: 0.into() }
    }

    /// Uses up bytes, asks for more if too few are left, and returns how long they must wait.
    pub(super) async fn take(&self, bytes: u64) -> Result<Duration, Error> {
        let used_bytes = self.used_bytes.fetch_add(bytes, Relaxed) + bytes;
        let granted_bytes = self.granted_bytes.load(Relaxed);
        if used_bytes <= granted_bytes {
            return Ok(Duration::ZERO);
        }

        let request = AllowanceRequest {
            subjects: self.subjects.clone(),
            needed_bytes: used_bytes - granted_bytes,
            wanted_bytes: self.size_bytes.saturating_sub(granted_bytes).min(ADVANCE_BYTES_MAX),
        };
        let allowance = self.source.ask(request).await?;
        self.granted_bytes.fetch_add(allowance.bytes, Relaxed);
        Ok(allowance.wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::rates::RateLimiter;
    use futures::future::join_all;
    use std::num::NonZeroU64;
    use storage_services::config::{RateLimit, RateLimits};
    use tokio::time::Instant;

    const MIB: u64 = 1 << 20;
    const WINDOW_BYTES: u64 = 64 << 10;

    /// A primary, and how often it was asked.
    #[derive(Clone)]
    struct Primary(Arc<RateLimiter>, Arc<AtomicU64>);

    #[async_trait]
    impl AllowanceSource for Primary {
        async fn ask(&self, request: AllowanceRequest) -> Result<Allowance, Error> {
            self.1.fetch_add(1, Relaxed);
            Ok(self.0.grant(&request))
        }
    }

    fn primary_with(bytes_per_second: u64) -> Primary {
        let limit = RateLimit { bytes_per_second: NonZeroU64::new(bytes_per_second), ..Default::default() };
        let limits = RateLimits { users: [("ann".to_owned(), limit)].into(), ..Default::default() };
        let limiter = RateLimiter::new(Arc::default());
        limiter.meters.lock().configure(limits, Duration::ZERO);
        Primary(limiter, Arc::default())
    }

    fn subjects() -> [Option<String>; 2] {
        [Some("ann".into()), None]
    }

    fn ordered(primary: &Primary, size_bytes: u64) -> Throttle {
        Throttle::Ordered(Credit::new(subjects(), size_bytes, Box::new(primary.clone())))
    }

    async fn transfer(throttle: Throttle, size_bytes: u64) {
        for _ in 0..size_bytes / WINDOW_BYTES {
            throttle.pass(WINDOW_BYTES).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_at_all_nodes_share_one_limit_and_pay_for_each_byte_once() {
        let (primary, begun) = (primary_with(MIB), Instant::now());
        let here = Throttle::Here { limiter: primary.0.clone(), subjects: subjects() };
        let throttles = [ordered(&primary, 3 * MIB), ordered(&primary, 3 * MIB), here];
        join_all(throttles.map(|throttle| transfer(throttle, 3 * MIB))).await;
        // The allowance of the first second is there from the start.
        assert!((7_990..8_010).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_below_its_limit_asks_once_for_each_mebibyte() {
        let (primary, begun) = (primary_with(100 * MIB), Instant::now());
        transfer(ordered(&primary, 8 * MIB), 8 * MIB).await;
        assert_eq!((primary.1.load(Relaxed), begun.elapsed()), (8, Duration::ZERO));
    }
}
