//! The report on how current this site is: until when it has each peer's writes, and whether it asks for clients.
use super::consistency::ReplicaState;
use isthmus_support::words::{count, seconds, some_of, utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most lines for the buckets of one peer.
const BUCKET_LINES_MAX: usize = 10;

/// What this site has received from one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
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
    /// Whether the peer sends all of its buckets here, without filters.
    pub is_everything: bool,
    /// The buckets that the peer sends here.
    pub buckets: Vec<ReceivedBucket>,
}

/// What one bucket has received from one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReceivedBucket {
    /// The bucket's name at this site.
    pub bucket: String,
    /// The bucket has every change that the peer committed before this time and that its rules send here. It is in Unix
    /// milliseconds by the peer's clock, and absent if unknown.
    pub until: Option<u64>,
    /// Whether the peer's writes to the bucket are consistent here, as the peer last reported.
    pub state: ReplicaState,
    /// What the peer's rules select; absent if that is the whole bucket.
    pub only: Option<String>,
    /// What holds `until` back, or why it is unknown.
    pub limited_by: Option<String>,
}

fn time(until: u64, now: u64) -> String {
    format!("{} ({} ago)", utc(until), seconds(now.saturating_sub(until) as f64 / 1000.0))
}

impl Received {
    /// Describes until when this site has the peer's writes, in a phrase whose subject is this site.
    pub fn line(&self, now: u64) -> String {
        let peer = &self.peer;
        let figure = match self.until {
            Some(until) if self.is_everything => format!("has everything that {peer} wrote until {}", time(until, now)),
            Some(until) => format!("has what {peer} replicates here until {}", time(until, now)),
            None if self.buckets.iter().any(|it| it.until.is_some()) => {
                format!("can tell only for some buckets which writes of {peer} it has")
            }
            None => format!("cannot tell which writes of {peer} it has"),
        };
        [figure].into_iter().chain(self.limited_by.clone()).collect::<Vec<_>>().join("; ")
    }

    /// Describes the buckets, with one line for those that are alike. Those that are furthest behind come first.
    pub fn bucket_lines(&self, now: u64) -> Vec<String> {
        let mut groups = BTreeMap::<_, Vec<&String>>::new();
        for it in &self.buckets {
            groups.entry((it.until, it.state, &it.only, &it.limited_by)).or_default().push(&it.bucket);
        }
        let mut lines = Vec::new();
        for (&(until, state, only, limited_by), names) in groups.iter().take(BUCKET_LINES_MAX) {
            let doubt = (state != ReplicaState::Consistent).then(|| state.phrase().to_owned());
            let lead = if doubt.is_none() { "consistent as of" } else { "until" };
            let until = until.map_or("unknown".into(), |until| format!("{lead} {}", time(until, now)));
            let parts = [Some(until), only.as_ref().map(|only| format!("only {only}")), limited_by.clone(), doubt];
            let text = Vec::from_iter(parts.into_iter().flatten()).join("; ");
            lines.push(format!("{} from {}: {text}", some_of(names, ", "), self.peer));
        }
        let more: usize = groups.values().skip(BUCKET_LINES_MAX).map(Vec::len).sum();
        lines.extend((more > 0).then(|| format!("... and {}; --output json lists all", count(more, "more bucket"))));
        lines
    }
}

/// How current this site is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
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
        let of_peer =
            |peer: &Received| [vec![format!("this site {}", peer.line(now))], peer.bucket_lines(now)].concat();
        self.peers.iter().flat_map(of_peer).map(|line| format!("RECEIVED  {line}")).chain(refused).collect()
    }
}
