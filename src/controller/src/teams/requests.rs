//! Bounds the duration and the rate of the requests about teams' resources.
use isthmus_rule::watch_kube::cluster::chain;
use std::time::Duration;

/// How long a request to the API server may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest interval at which a Secret is checked, or the size and lag of a Bucket are written.
const REFRESH_MIN: Duration = Duration::from_secs(10);
/// The growth of the refresh interval per resource, which limits each kind of request to ten per second.
const REFRESH_PER_RESOURCE: Duration = Duration::from_millis(100);

/// A request that failed.
#[derive(Debug)]
pub(super) struct Failure {
    /// The HTTP status, if the API server answered.
    pub code: Option<u16>,
    pub message: String,
}

pub(super) async fn send<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(kube::Error::Api(status))) => Err(Failure { code: Some(status.code), message: status.message }),
        Ok(Err(error)) => Err(Failure { code: None, message: chain(&error) }),
        Err(_) => Err(Failure { code: None, message: "the API server did not respond in time".into() }),
    }
}

/// The interval between the periodic requests about each of `count` resources.
pub(super) fn refresh_interval(count: usize) -> Duration {
    REFRESH_MIN.max(REFRESH_PER_RESOURCE * u32::try_from(count).unwrap_or(u32::MAX))
}
