//! The gauges and counters of a link, which `link_records.rs` keeps and `link_series.rs` encodes.
use isthmus_link::{Op, Outcome, Reason};
use isthmus_report::labels::LIMITS;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::exemplar::HistogramWithExemplars;

pub(super) const OUTCOMES: [Outcome; 3] = [Outcome::Applied, Outcome::AlreadyPresent, Outcome::Superseded];

/// Bounds of commit-to-ack in seconds. They include 1, 3, 60 and 900, because objectives use these.
const SECONDS: [f64; 14] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 3.0, 10.0, 60.0, 300.0, 900.0, 3600.0];

/// Outcomes of a version: acknowledged within the replication SLO, or not.
pub(super) const IN_TIME: &str = "in_time";
pub(super) const LATE: &str = "late";

/// How two concurrent versions of a key conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictKind {
    /// Both versions have content.
    ConcurrentPut,
    /// At least one version is a delete marker.
    ConcurrentDelete,
    /// Both versions are conditional writes, of which only one should have succeeded.
    ConditionalWrite,
}

impl ConflictKind {
    /// All kinds, in the order of their discriminants.
    pub(super) const ALL: [Self; 3] = [Self::ConcurrentPut, Self::ConcurrentDelete, Self::ConditionalWrite];

    /// The value of the label `kind`.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::ConcurrentPut => "concurrent_put",
            Self::ConcurrentDelete => "concurrent_delete",
            Self::ConditionalWrite => "conditional_write",
        }
    }
}

/// Labels of all transfers of a bucket to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct TransferLabels {
    pub bucket: String,
    pub peer: String,
}

/// The label of an exemplar, which links a latency sample to its trace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct TraceLabels {
    pub trace_id: String,
}

/// The last known backlog of a link. Times are in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    pub measured_at: u64,
    pub oldest_pending: Option<u64>,
    pub versions: u64,
    pub bytes: u64,
    pub clock_ahead: u64,
}

impl Backlog {
    /// Returns the time, in Unix milliseconds, before which every committed change has reached the peer.
    pub fn complete_until(self) -> u64 {
        self.oldest_pending.unwrap_or(self.measured_at)
    }
}

/// The tombstones that the last full verification found.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tombstones {
    pub count: u64,
    pub unacked: u64,
    pub oldest_at: Option<u64>,
}

/// The gauges of a link. One that is unknown is `None`, and has no series.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gauges {
    /// The epoch of this process's ownership, if it owns the link.
    pub epoch: Option<u64>,
    pub backlog: Option<Backlog>,
    pub parked: Option<[u64; Reason::PARK.len()]>,
    pub verified_at: Option<u64>,
    pub tombstones: Option<Tombstones>,
}

/// The counters with the labels of a link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counters {
    pub bytes: u64,
    pub wire_bytes: u64,
    pub differences: u64,
    pub throttled_seconds: [f64; LIMITS.len()],
}

/// The counters that all links of one bucket to one peer share. The arrays are indexed by their enums' discriminants.
#[derive(Clone, Debug, Default)]
pub(super) struct Transfers {
    pub versions: [[u64; OUTCOMES.len()]; Op::ALL.len()],
    pub failed: [u64; Reason::ALL.len()],
    pub in_time: u64,
    pub late: u64,
    pub commit_to_ack: Option<HistogramWithExemplars<TraceLabels>>,
}

pub(super) fn empty_histogram() -> HistogramWithExemplars<TraceLabels> {
    HistogramWithExemplars::new(SECONDS.into_iter())
}
