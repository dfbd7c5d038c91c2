//! How many requests a replicator sends to an external endpoint.
use isthmus_support::words::{printable, seconds};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The length of a month in estimates of cost.
pub const MONTH_SECONDS: u64 = 30 * 86_400;
/// The shortest measurement that counts as typical. A shorter one shows mostly the requests at startup.
const TYPICAL_SECONDS_MIN: u64 = 600;

/// The recent requests of one process to an S3 or SQS endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RequestRate {
    pub endpoint: String,
    pub requests: u64,
    /// The time in which they were sent, which is about an hour at most.
    pub seconds: u64,
}

impl RequestRate {
    /// Extrapolates the requests to 30 days.
    pub fn per_month(&self) -> u64 {
        self.requests.saturating_mul(MONTH_SECONDS) / self.seconds.max(1)
    }
}

impl fmt::Display for RequestRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {} in the last {}", self.requests, printable(&self.endpoint), seconds(self.seconds as f64))?;
        if self.seconds < TYPICAL_SECONDS_MIN {
            return Ok(());
        }
        write!(f, "; at that rate, {} a month", self.per_month())
    }
}
