//! Request and bandwidth limits for users and buckets.
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

/// The rate limits of a store. The name `*` applies separately to each user or bucket that has no entry of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    pub users: BTreeMap<String, RateLimit>,
    pub buckets: BTreeMap<String, RateLimit>,
    /// The rate at which a new drive is rebuilt. Without one, the rebuild adapts to the clients.
    pub rebuild_bytes_per_second: Option<NonZeroU64>,
}

/// The limits of one user or bucket. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimit {
    pub requests_per_second: Option<NonZeroU64>,
    /// The object data of uploads and downloads together.
    pub bytes_per_second: Option<NonZeroU64>,
}

/// Reads the current rate limits. It may block. After an error, the previous limits stay.
pub type ReadRateLimits = Arc<dyn Fn() -> std::io::Result<RateLimits> + Send + Sync>;
