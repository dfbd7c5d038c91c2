//! The Hello frame, with which two replicators negotiate a protocol version and exchange supported features, link
//! epochs and flow-control window sizes.
use super::{AtMost, Error};
use std::collections::BTreeMap;
use storage_model::wire::Fields;

/// The maximum number of links whose epochs one Hello frame may request.
pub const LINKS_MAX: usize = 4096;
/// The maximum number of features in one Hello frame.
pub const FEATURES_MAX: usize = 64;
/// The protocol version this release speaks.
pub const PROTOCOL_VERSION: u32 = 1;
/// Feature flag in Hello: the receiver's store supports chunked transfer of large versions.
pub(crate) const PIECES: &str = "pieces";
/// Feature flag in Hello: the receiver stores chunks of segments, and assembles versions from them.
pub(crate) const SEGMENTS: &str = "segments";
/// Feature flag in Hello: the receiver expands patches.
pub(crate) const DELTAS: &str = "deltas";
/// The features that every receiver announces. This release takes them for granted, but a sender on 0.4.0 uses none that is
/// missing from the list.
pub(crate) const FEATURES: &[&str] = &[
    "reconcile",
    "buckets",
    "read",
    "return",
    "drills",
    "one-way-drills",
    "live-drills",
    "contents",
    "encrypts",
    "undeletes",
    "protects",
    "decides",
    "pools",
];
/// The prefix of the entry among the features that makes a connection part of a pool.
const POOL: &str = "pool=";
/// The prefix of the entry among the features that names the receiver's release. Nothing else in the
/// handshake tells 0.3.0 from 0.4.0.
const RELEASE: &str = "release=";
/// The prefix of the entry among the features that declares the capabilities of the receiver's store.
pub(crate) const STORE: &str = "store=";
/// The longest name of a release that is accepted from a peer.
const RELEASE_BYTES_MAX: usize = 128;

/// Returns the entry of the feature list that names this program's release.
pub(crate) fn release_feature() -> String {
    format!("{RELEASE}{}", storage_core::release::name())
}

/// Returns the release that a peer's feature list names. Version 0.1.0 names none.
pub(crate) fn release_among(features: &[String]) -> Option<String> {
    let name = features.iter().find_map(|feature| feature.strip_prefix(RELEASE))?;
    (name.len() <= RELEASE_BYTES_MAX).then(|| name.to_owned())
}

/// The part that a connection takes in a connection pool. The receiver agrees to either by answering with the pool's ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PoolRole {
    /// The connection is the first member of a new pool.
    New,
    /// The connection joins the pool with this ID.
    Member(String),
}

impl PoolRole {
    pub fn to_feature(&self) -> String {
        match self {
            PoolRole::New => POOL.into(),
            PoolRole::Member(id) => format!("{POOL}{id}"),
        }
    }

    pub fn among(features: &[String]) -> Option<PoolRole> {
        let id = features.iter().find_map(|feature| feature.strip_prefix(POOL))?;
        Some(if id.is_empty() { PoolRole::New } else { PoolRole::Member(id.into()) })
    }
}

/// The first frame that each side sends, on stream 0. Later Hello frames, each on its own stream, request the epochs
/// (fencing tokens) of links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hello {
    /// The lowest and highest supported protocol version. In a response, both are the chosen version.
    pub versions: (u32, u32),
    /// The sender's siteID; the receiver compares it with the certificate.
    pub site: String,
    /// The names of the optional features that the sender supports.
    pub features: Vec<String>,
    /// In a request, the links for which the receiver should report the highest epoch (fencing token) that it has seen.
    pub links: Vec<String>,
    /// In a response, the highest epoch (fencing token) seen for each requested link.
    pub epochs: BTreeMap<String, u64>,
    /// In a response, the receiver's flow-control window sizes.
    pub windows: Option<Windows>,
    /// Unknown fields from a newer release.
    pub unknown: Fields,
}

/// The flow-control limits that a receiver sets for one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Windows {
    /// The window size in bytes for all streams together.
    pub connection_bytes: u32,
    /// The window size in bytes for one streamed body.
    pub stream_bytes: u32,
    /// The maximum number of unacknowledged versions.
    pub streams: u32,
}

impl Hello {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.versions.0);
        f.put(2, &self.versions.1);
        f.put(3, &self.site);
        f.put(4, &self.features);
        f.put(5, &self.links);
        f.put(6, &self.epochs);
        if let Some(windows) = &self.windows {
            f.put(7, &windows.connection_bytes);
            f.put(8, &windows.stream_bytes);
            f.put(9, &windows.streams);
        }
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let AtMost(features) = f.take::<AtMost<FEATURES_MAX, String>>(4)?.unwrap_or_default();
        let AtMost(links) = f.take::<AtMost<LINKS_MAX, String>>(5)?.unwrap_or_default();
        let windows = match (f.take(7)?, f.take(8)?, f.take(9)?) {
            (Some(connection_bytes), Some(stream_bytes), Some(streams)) => {
                Some(Windows { connection_bytes, stream_bytes, streams })
            }
            _ => None,
        };
        let epochs = f.take(6)?.unwrap_or_default();
        Ok(Hello { versions: (f.need(1)?, f.need(2)?), site: f.need(3)?, features, links, epochs, windows, unknown: f })
    }
}
