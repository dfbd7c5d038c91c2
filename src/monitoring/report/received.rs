//! The report on how current this site is: until when it has each peer's writes, and whether it asks for clients.
use crate::words::{seconds, utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What this site has received from one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Received {
    /// The name of the Peer resource.
    pub peer: String,
    /// The peer's site ID.
    pub site: String,
    /// This site has every change that the peer committed before this time and that its rules send here. It is in Unix
    /// milliseconds by the peer's clock, and absent if unknown.
    pub until: Option<u64>,
    /// When the peer last answered, in Unix milliseconds by this site's clock.
    pub heard_at: Option<u64>,
    /// What holds `until` back, or why it is unknown.
    pub limited_by: Option<String>,
}

impl Received {
    /// Describes the figure in a phrase whose subject is this site.
    pub fn line(&self, now: u64) -> String {
        let peer = &self.peer;
        let figure = match self.until {
            Some(until) => {
                let age = seconds(now.saturating_sub(until) as f64 / 1000.0);
                format!("has everything that {peer} wrote until {} ({age} ago)", utc(until))
            }
            None => format!("cannot tell which writes of {peer} it has"),
        };
        [figure].into_iter().chain(self.limited_by.clone()).collect::<Vec<_>>().join("; ")
    }
}

/// How current this site is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ReceivedReport {
    /// One entry for each peer that replicates to this site.
    pub peers: Vec<Received>,
    /// Why `/_isthmus/health/read` fails; absent if it passes, or the store has no such URL.
    pub reads_refused: Option<String>,
    /// Why `/_isthmus/health/write` fails; absent if it passes, or the store has no such URL.
    pub writes_refused: Option<String>,
}

impl ReceivedReport {
    /// Returns the lines that `isthmus status` prints. A site that receives nothing has none.
    pub fn lines(&self, now: u64) -> Vec<String> {
        let refused = match (&self.reads_refused, &self.writes_refused) {
            _ if self.peers.is_empty() => None,
            (Some(why), _) => Some(format!("CLIENTS  the health URLs fail: {why}")),
            (None, Some(why)) => Some(format!("CLIENTS  the health URL for writes fails: {why}")),
            (None, None) => None,
        };
        self.peers.iter().map(|peer| format!("RECEIVED  this site {}", peer.line(now))).chain(refused).collect()
    }
}
