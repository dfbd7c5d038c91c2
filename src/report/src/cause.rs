//! The causes of the errors that a report shows as messages.
//!
//! The code that detects a failure names its cause, and reason codes are derived from the cause. Where a released type
//! holds only text, `compat/causes.rs` converts.
use std::collections::{BTreeMap, BTreeSet};

/// An error message together with its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure<C> {
    pub cause: C,
    pub message: String,
}

impl<C> Failure<C> {
    pub fn new(cause: C, message: impl ToString) -> Self {
        Failure { cause, message: message.to_string() }
    }
}

impl<C> From<Failure<C>> for String {
    fn from(failure: Failure<C>) -> String {
        failure.message
    }
}

/// The causes of the errors in a [`SiteReport`]. Only the process that made the report knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Causes {
    /// Whether the connection to the local store failed in the TLS handshake or the certificate check.
    pub store_tls_failed: bool,
    /// The journal error that stops one of the links, if any.
    pub journal: Option<Failure<JournalCause>>,
    /// Why each disconnected peer is down, by the name of its Peer resource.
    pub peers: BTreeMap<String, PeerCause>,
    /// The links, as rule and peer names, that are blocked because the bucket does not exist at the peer.
    pub missing_peer_buckets: BTreeSet<(String, String)>,
}

/// Why nothing can be sent to a peer or an external S3 target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerCause {
    /// The connection or the health check failed, for none of the more specific causes.
    #[default]
    Unreachable,
    /// A local certificate, key or CA file cannot be loaded.
    CertificateFile,
    /// The certificate revocation list cannot be loaded, is invalid or has expired.
    RevocationList,
    /// The TLS handshake failed.
    Tls,
    /// The server's certificate was issued for another name or identity.
    Identity,
    /// The server reports another site ID than the Peer resource.
    SiteId,
    /// The two sites have no protocol version in common.
    Protocol,
    /// The peer runs a release that this site no longer supports.
    OldRelease,
    /// The S3 target rejects the credentials or denies access, or there are no credentials.
    AccessDenied,
    /// The S3 target's bucket is not versioned.
    Unversioned,
    /// The S3 target rejects requests because the clocks differ too much.
    ClockSkewed,
}

word_enum! {
    /// Why the journal cannot be written. The words are the reason codes of the condition JournalReady.
    pub enum JournalCause {
        Unreachable = "Unreachable",
        Full = "Full",
        Corrupt = "Corrupt",
    }
}

word_enum! {
    /// Why a destination cannot accept versions until an operator acts. The words are the codes in Ack frames.
    pub enum DestinationCause {
        Full = "full",
        CannotEncrypt = "cannot_encrypt",
    }
}

word_enum! {
    /// Why a link needs manual action. The words are the reason codes of a [`ConditionReport`](crate::ConditionReport), which
    /// can also have those of an external store.
    pub enum ConditionCause {
        /// The bucket does not exist at this site or at the peer.
        BucketNotFound = "BucketNotFound",
        /// The bucket does not exist at an external S3 target.
        TargetBucketNotFound = "TargetBucketNotFound",
        /// The bucket does not exist at the source of an import.
        SourceBucketNotFound = "SourceBucketNotFound",
        /// The bucket was deleted and created again.
        BucketRecreated = "BucketRecreated",
        VersioningDisabled = "VersioningDisabled",
        ObjectLockMismatch = "ObjectLockMismatch",
        RefusedByPeer = "RefusedByPeer",
        /// The peer refuses the bucket's configurations.
        DocumentsRefused = "DocumentsRefused",
        /// The peer has lost data, and is being resynced.
        PeerLostData = "PeerLostData",
        NotRelayed = "NotRelayed",
        AccessDenied = "AccessDenied",
        EndpointBusy = "EndpointBusy",
        InvalidResponse = "InvalidResponse",
    }
}

word_enum! {
    /// The problems of a migration on which a caller acts. The words are reason codes of a
    /// [`Problem`](crate::migration::Problem).
    pub enum MigrationCause {
        /// The old store denies a request.
        AccessDenied = "AccessDenied",
        /// The old store cannot export its accounts.
        ExportUnsupported = "ExportUnsupported",
        SourceBucketNotFound = "SourceBucketNotFound",
        SecretNotFound = "SecretNotFound",
        /// No replicator has reported on the migration recently.
        StateUnknown = "StateUnknown",
        /// A bucket of the old store is no part of the migration.
        NotMigrated = "NotMigrated",
        /// The old store's buckets cannot be listed.
        BucketsUnknown = "BucketsUnknown",
        /// The contents of the objects have not been compared.
        ContentsUnchecked = "Contents",
    }
}
