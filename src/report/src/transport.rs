//! The report on the network path to a peer site, and on what limits replication to it.
use isthmus_support::words;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest measurement of a link, which ends well before the admin API's timeout.
pub const MEASURE_SECONDS_MAX: u64 = 90;

/// The traffic on the connections that this replicator has opened to one peer, during the last few seconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TransportReport {
    pub peer: String,
    pub connections: usize,
    pub round_trip_ms: Option<f64>,
    /// The round trip when no packet waits in a queue.
    pub base_round_trip_ms: f64,
    /// The rate towards the peer, after compression; null just after connecting.
    pub sent_bytes_per_second: Option<f64>,
    /// The rate from the peer, which carries resyncs and proxied reads.
    pub received_bytes_per_second: Option<f64>,
    /// The share of sent packets that were retransmissions; null if unknown.
    pub retransmitted_ratio: Option<f64>,
    /// The size of the sent data before compression, divided by its size afterwards.
    pub compression_ratio: Option<f64>,
    /// How long the backlog takes at this rate if nothing more is written; null if it is unknown or is not being sent.
    pub backlog_seconds: Option<f64>,
    pub limit: TransportLimit,
}

/// What limits the rate of replication to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TransportLimit {
    None,
    Network,
    RoundTrip,
    RuleBandwidth,
    PeerBandwidth,
    SiteBandwidth,
    Transfers,
    LocalStore,
    PeerStore,
    Cpu,
    #[serde(other)]
    Unknown,
}

impl TransportLimit {
    /// Returns the limit's name, as in JSON, and its explanation.
    pub fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::None => ("none", "nothing: no backlog is waiting"),
            Self::Network => ("network", "the network"),
            Self::RoundTrip => ("round_trip", "the network's round trip: transfers wait only for acknowledgements"),
            Self::RuleBandwidth => ("rule_bandwidth", "the bandwidth limit of a rule or its destination"),
            Self::PeerBandwidth => ("peer_bandwidth", "the bandwidth limit of the Peer"),
            Self::SiteBandwidth => ("site_bandwidth", "the bandwidth limit of the Site"),
            Self::Transfers => ("transfers", "maxConcurrentTransfers of the Site"),
            Self::LocalStore => ("local_store", "this site's store"),
            Self::PeerStore => ("peer_store", "the peer's store"),
            Self::Cpu => ("cpu", "this site's CPU: the network may carry more"),
            Self::Unknown => {
                ("unknown", "unknown: this replicator sends little or nothing; check the state of the links")
            }
        }
    }
}

impl TransportReport {
    /// Returns the figures of the network with their names, for the CLI and the console.
    pub fn network_facts(&self) -> Vec<(&'static str, String)> {
        let rates = self.sent_bytes_per_second.zip(self.received_bytes_per_second);
        let round_trip = |ms| format!("{ms:.1} ms ({:.1} ms without load)", self.base_round_trip_ms);
        vec![
            ("Limited by", self.limit.describe().1.into()),
            (
                "Rate",
                or_unknown(rates.map(|(sent, received)| format!("{} sent, {} received", mbit(sent), mbit(received)))),
            ),
            ("Round trip", or_unknown(self.round_trip_ms.map(round_trip))),
            ("Retransmissions", or_unknown(self.retransmitted_ratio.map(|ratio| format!("{:.2}%", ratio * 100.0)))),
            ("Connections", self.connections.to_string()),
        ]
    }

    /// Returns the figures of the data that is being replicated.
    pub fn backlog_facts(&self) -> Vec<(&'static str, String)> {
        let compression = |ratio: f64| if ratio < 1.05 { "none".into() } else { format!("{ratio:.1} to 1") };
        vec![
            ("Compression", or_unknown(self.compression_ratio.map(compression))),
            ("Backlog sent in", or_unknown(self.backlog_seconds.map(words::seconds))),
        ]
    }
}

fn or_unknown(text: Option<String>) -> String {
    text.unwrap_or("unknown".into())
}

/// Formats a rate in the unit in which links are sold.
pub fn mbit(bytes_per_second: f64) -> String {
    format!("{:.1} Mbit/s", bytes_per_second * 8.0 / 1e6)
}
