//! What an S3 client saw through the clients' endpoint during a drill.
use serde::Deserialize;

/// The results of a client that wrote and read without a break.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct ClientView {
    pub calls: u64,
    /// The calls that failed in spite of the SDK's retries, or returned the wrong content.
    pub failed: u64,
    /// The acknowledged writes that the final listing did not show.
    pub lost: u64,
    /// The longest time without a successful write.
    pub longest_pause_millis: u64,
}

impl ClientView {
    pub fn longest_pause_seconds(&self) -> f64 {
        self.longest_pause_millis as f64 / 1000.0
    }
}

/// What a drill does beyond its [`super::Plan`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extent {
    #[default]
    Plan,
    /// The switchover moves the whole site, with its real clients.
    Site,
    /// It also waits for a [`ClientView`].
    SiteWithClient,
}
