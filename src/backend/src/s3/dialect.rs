//! The vendor-specific headers and query parameters that make an S3 target preserve version IDs and timestamps, which plain
//! S3 cannot set. This module performs no I/O; `store/s3.rs` and its submodules add them to requests.
//!
//! Plain S3 (`Aws`) assigns its own ids and times. MinIO and RustFS accept a version's id and time from a client that
//! may replicate; Ceph's gateway accepts the id from a system user. Only this file knows these headers.
//!
//! # Source
//! The headers that minio-go, MinIO and RustFS read and write, and `get_system_versioning_params` of Ceph's gateway.
use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
use isthmus_link::cover;
use storage_model::version::{Hlc, Version, VersionId};

storage_core::word_enum! {
    /// The kind of S3 server that a target is.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Dialect {
        Aws = "AWS",
        MinIO = "MinIO",
        RustFs = "RustFS",
        Ceph = "Ceph",
    }
    /// Returns the dialect's display name.
    pub fn name;
}

/// The vendor-specific headers and query parameters to add to a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extra {
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(String, String)>,
}

/// The kind of request to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// A PutObject request, which uploads an object in one piece.
    Put,
    /// A CreateMultipartUpload request, which starts a multipart upload.
    Initiate,
    Part,
    Complete,
    /// A DeleteObject request that creates a delete marker.
    Marker,
    /// A permanent delete of one version.
    Purge,
    /// A HeadObject request.
    Head,
}

impl Dialect {
    /// Whether the target preserves the source's version IDs instead of assigning its own.
    pub fn keeps_ids(self) -> bool {
        self != Dialect::Aws
    }

    /// Whether the target orders the versions of a key by the times it is given. Others order them by arrival.
    pub fn orders_by_time(self) -> bool {
        matches!(self, Dialect::MinIO | Dialect::RustFs)
    }

    /// Whether the target gives a replica only the retention that comes with it, and not the bucket's default.
    pub(super) fn skips_default_retention(self) -> bool {
        matches!(self, Dialect::MinIO | Dialect::RustFs)
    }

    /// Whether the target stores keys as file system directories, so that one key can hide others from its listings.
    pub fn has_folders(self) -> bool {
        matches!(self, Dialect::MinIO | Dialect::RustFs)
    }

    /// Converts a version ID at the target to the local version ID. Returns `None` if it is not a valid local ID, or if the
    /// target assigns its own IDs.
    pub fn own_id(self, remote_id: &str) -> Option<VersionId> {
        let id = self.keeps_ids().then(|| remote_id.replace('-', "").parse().ok())??;
        (self.remote_id(id) == remote_id).then_some(id)
    }

    /// Converts a local version ID to its form at a target that preserves version IDs.
    pub fn remote_id(self, id: VersionId) -> String {
        if self.keeps_ids() { uuid(id) } else { id.to_string() }
    }

    /// Returns the vendor-specific headers and query parameters for this kind of request and version.
    pub fn extra(self, ask: Ask, version: &Version) -> Extra {
        let mut extra = Extra::default();
        match self {
            Dialect::Aws => {}
            Dialect::Ceph => {
                // Ceph reads the ID of a multipart upload when it is completed. It also accepts an epoch for the order, but 31
                // bits are too few for versions of the same second.
                if matches!(ask, Ask::Put | Ask::Complete | Ask::Marker) {
                    extra.query.push(("rgwx-version-id", uuid(version.id)));
                }
            }
            Dialect::MinIO => minio(ask, version, &["x-minio"], &mut extra),
            Dialect::RustFs => minio(ask, version, &["x-minio", "x-rustfs"], &mut extra),
        }
        extra
    }
}

/// Adds MinIO's private headers, once for each prefix: RustFS wants both.
fn minio(ask: Ask, version: &Version, prefixes: &[&str], extra: &mut Extra) {
    let mut add_private = |name: &str, value: &str| {
        extra.headers.extend(prefixes.iter().map(|prefix| (format!("{prefix}-{name}"), value.to_string())));
    };
    if ask == Ask::Head {
        // Otherwise the target may answer for a missing object from its own replication source, and everything seems
        // to exist.
        add_private("source-proxy-request", "false");
        return;
    }
    add_private("source-replication-request", "true");
    // A cover that names its original in the metadata has its own date only in its ID.
    let order = version.birth.as_ref().map(|birth| &birth.order);
    let born = order.map(|order| cover::date(version.id, &version.key, order.version_id).unwrap_or(order.hlc));
    // If the start of an upload carries a time, MinIO cleans the upload up early.
    if let Some(born) = born.filter(|_| matches!(ask, Ask::Put | Ask::Complete | Ask::Marker | Ask::Purge)) {
        add_private("source-mtime", &time(born));
    }
    if let Some(birth) = version.birth.as_ref().filter(|_| matches!(ask, Ask::Put | Ask::Initiate | Ask::Complete)) {
        add_private("source-etag", &birth.etag);
    }
    if let Some(tags) = version.tags.as_ref().filter(|_| matches!(ask, Ask::Put | Ask::Initiate)) {
        add_private("source-replication-tagging-timestamp", &time(tags.stamp.hlc));
    }
    let guards = version.guards();
    if !guards.is_empty() && matches!(ask, Ask::Put | Ask::Initiate) {
        add_private("source-replication-retention-timestamp", &time(guards.max_hlc()));
        add_private("source-replication-legalhold-timestamp", &time(guards.max_hlc()));
    }
    if ask == Ask::Complete {
        let size = version.birth.as_ref().map_or(0, |b| b.size_bytes);
        add_private("replication-actual-object-size", &size.to_string());
    }
    if ask == Ask::Marker {
        add_private("source-deletemarker", "true");
    }
    if matches!(ask, Ask::Put | Ask::Initiate | Ask::Marker | Ask::Purge) {
        extra.headers.push(("x-amz-replication-status".into(), "REPLICA".into()));
    }
    if matches!(ask, Ask::Put | Ask::Initiate | Ask::Marker) {
        extra.query.push(("versionId", uuid(version.id)));
    }
}

/// Formats a version ID as a UUID, the form that MinIO and RustFS use.
pub(super) fn uuid(id: VersionId) -> String {
    let text = id.to_string();
    if id.is_null() {
        return text;
    }
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

/// Formats a timestamp as RFC 3339. The nanoseconds contain the clock's counter, because MinIO orders the versions of a key by
/// this time.
fn time(hlc: Hlc) -> String {
    let (millis, counter) = (hlc.millis(), hlc.bits() & 0xffff);
    let seconds = DateTime::from_secs(i64::try_from(millis / 1_000).unwrap_or(i64::MAX));
    // A time after the year 9999 has no such text, and none occurs.
    let text = seconds.fmt(DateTimeFormat::DateTime).unwrap_or_default();
    format!("{}.{:09}Z", text.trim_end_matches('Z'), millis % 1_000 * 1_000_000 + counter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Birth, Order, Origin, VersionKind};

    fn version() -> Version {
        let id = "01a200000abc7b2681bff33bd4ef61f0".parse().unwrap();
        let hlc = Hlc::from_millis(1_700_000_000_123).next().next();
        let birth = Birth {
            size_bytes: 5,
            etag: "abc".into(),
            ..Birth::blank(Order { hlc, origin: Origin::new("fra"), version_id: id }, VersionKind::Object)
        };
        Version { birth: Some(birth), ..Version::blank("k", id) }
    }

    fn header<'a>(extra: &'a Extra, name: &str) -> Option<&'a str> {
        extra.headers.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    #[test]
    fn plain_s3_is_asked_nothing_special() {
        for ask in [Ask::Put, Ask::Initiate, Ask::Part, Ask::Complete, Ask::Marker, Ask::Purge, Ask::Head] {
            assert_eq!(Dialect::Aws.extra(ask, &version()), Extra::default());
        }
    }

    #[test]
    fn minio_is_given_id_time_and_etag() {
        let put = Dialect::MinIO.extra(Ask::Put, &version());
        assert_eq!(put.query, [("versionId", "01a20000-0abc-7b26-81bf-f33bd4ef61f0".to_string())]);
        assert_eq!(header(&put, "x-minio-source-mtime"), Some("2023-11-14T22:13:20.123000002Z"));
        assert_eq!(header(&put, "x-minio-source-etag"), Some("abc"));
        assert_eq!(header(&put, "x-minio-source-replication-request"), Some("true"));
        assert_eq!(header(&put, "x-amz-replication-status"), Some("REPLICA"));
        assert!(put.headers.iter().all(|(name, _)| !name.starts_with("x-rustfs")));
        let initiate = Dialect::MinIO.extra(Ask::Initiate, &version());
        assert_eq!(header(&initiate, "x-minio-source-mtime"), None, "it would be cleaned up early");
        let part = Dialect::MinIO.extra(Ask::Part, &version());
        assert_eq!((part.query.len(), part.headers.len()), (0, 1));
        let complete = Dialect::MinIO.extra(Ask::Complete, &version());
        assert_eq!(header(&complete, "x-minio-replication-actual-object-size"), Some("5"));
        let marker = Dialect::MinIO.extra(Ask::Marker, &version());
        assert_eq!((header(&marker, "x-minio-source-deletemarker"), marker.query.len()), (Some("true"), 1));
        let purge = Dialect::MinIO.extra(Ask::Purge, &version());
        assert_eq!((header(&purge, "x-minio-source-deletemarker"), purge.query.len()), (None, 0));
    }

    #[test]
    fn rustfs_is_told_under_both_names_and_ceph_only_the_id() {
        let put = Dialect::RustFs.extra(Ask::Put, &version());
        for prefix in ["x-minio", "x-rustfs"] {
            assert_eq!(header(&put, &format!("{prefix}-source-replication-request")), Some("true"));
        }
        for ask in [Ask::Put, Ask::Complete, Ask::Marker] {
            let extra = Dialect::Ceph.extra(ask, &version());
            assert_eq!(extra.query, [("rgwx-version-id", "01a20000-0abc-7b26-81bf-f33bd4ef61f0".to_string())]);
            assert!(extra.headers.is_empty());
        }
        assert_eq!(Dialect::Ceph.extra(Ask::Initiate, &version()), Extra::default());
    }

    #[test]
    fn ids_are_known_again_where_they_are_kept() {
        let id = version().id;
        for dialect in [Dialect::MinIO, Dialect::RustFs, Dialect::Ceph] {
            assert_eq!(dialect.own_id(&dialect.remote_id(id)), Some(id));
            assert_eq!(dialect.own_id("3HL4kqtJvjVBH40Nrjfkd"), None);
        }
        assert_eq!(Dialect::Aws.own_id(&id.to_string()), None);
    }
}
