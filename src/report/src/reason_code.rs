//! The reason codes of a link's conditions, of an external store's errors and of a migration's problems.
//!
//! They are one set, because a code passes through all of these: an S3 endpoint's `AccessDenied` becomes the error of a scan,
//! then a condition of the link, and then the problem of its migration. Reports, catalogs and journal rows hold the word.
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;

/// Declares [`ReasonCode`]. The name of a variant is its word, so renaming one changes stored data and reports.
macro_rules! reason_codes {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// Why a link, an external store or a migration needs attention.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        pub enum ReasonCode {
            $($(#[$doc])* $name,)+
            /// A word that another release has written, which is passed on unchanged. Only the decoder creates it.
            Unknown(String),
        }

        impl ReasonCode {
            /// The code as written in reports, conditions and journal rows.
            pub fn word(&self) -> &str {
                match self {
                    $(ReasonCode::$name => stringify!($name),)+
                    ReasonCode::Unknown(word) => word,
                }
            }
        }

        impl From<&str> for ReasonCode {
            fn from(word: &str) -> Self {
                match word {
                    $(stringify!($name) => ReasonCode::$name,)+
                    _ => ReasonCode::Unknown(word.into()),
                }
            }
        }
    };
}

reason_codes! {
    // The buckets of a link, and its peer.
    /// The bucket does not exist at this site or at the peer.
    BucketNotFound,
    /// The bucket was deleted and created again.
    BucketRecreated,
    BucketsUnrelated,
    /// The peer refuses the bucket's configurations.
    DocumentsRefused,
    /// The peer will never get the versions of a third site.
    NotRelayed,
    ObjectLockMismatch,
    /// The peer has lost data, and is being resynced.
    PeerLostData,
    RefusedByPeer,
    VersioningDisabled,

    // The requests to an S3 endpoint.
    /// The endpoint refuses the request for lack of a permission.
    AccessDenied,
    ClockSkewed,
    CredentialsExpired,
    CredentialsInvalid,
    CredentialsMissing,
    /// The endpoint throttles requests, or fails for the moment.
    EndpointBusy,
    EndpointInvalid,
    /// No response came, or its body broke off.
    EndpointUnreachable,
    /// The response is not one of an S3 API.
    InvalidResponse,
    /// The endpoint has rejected the request as invalid.
    RequestRefused,
    /// The bucket does not exist at the source of an import or a migration.
    SourceBucketNotFound,
    /// The bucket does not exist at an external S3 target.
    TargetBucketNotFound,
    TargetChangesVersionIds,
    TargetDropsMetadata,
    TargetNotVersioned,
    WrongRegion,

    // The catalog of an external bucket, and its scans.
    /// A row of the catalog cannot be decoded.
    CatalogCorrupt,
    CatalogRebuilt,
    /// The catalog was removed, and is being built again.
    CatalogReset,
    EventsFailing,
    /// The journal, which holds the catalog and the state of migrations, has failed.
    JournalUnavailable,
    /// Another task or replicator is changing the key.
    KeyBusy,
    /// An interrupted write to the key could not be completed.
    RepairFailed,
    ScanFailing,
    /// The first scan of the bucket has not finished.
    Scanning,
    ScanOverdue,
    /// The object changed while it was read.
    SourceChanged,
    /// A key has more versions than can be listed at once.
    TooManyVersions,

    // The problems of a migration.
    BucketInUse,
    CopyFails,
    DataLost,
    Differences,
    DirectWrites,
    ExportInvalid,
    /// The old store cannot export its accounts.
    ExportUnsupported,
    ForwardingFails,
    Interrupted,
    InvalidSpec,
    /// A bucket of the old store is no part of the migration.
    NotMigrated,
    NotStarted,
    OpenUploads,
    ResourceMissing,
    SecretNotFound,
    SettingUnsupported,
    SourceBusy,
    SourceInvalid,
    SourceLost,
    SourceUnreachable,
    /// No replicator has reported on the migration recently.
    StateUnknown,
    StoreRefused,
    StoreUnavailable,
    Suspended,
    VersionsParked,
    VersionsVanished,

    // What a migration has not checked.
    AccountsFromFile,
    /// The old store's buckets cannot be listed.
    BucketsUnknown,
    /// The contents of the objects have not been compared.
    Contents,
    DrivesUnchecked,
    HiddenKeys,
    NoAccounts,
    RareClients,
}

impl Default for ReasonCode {
    fn default() -> Self {
        ReasonCode::Unknown(String::new())
    }
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

impl Serialize for ReasonCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.word())
    }
}

impl<'de> Deserialize<'de> for ReasonCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|word| word.as_str().into())
    }
}

/// The schema is that of any string, because later releases add codes.
impl JsonSchema for ReasonCode {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;
    use serde_json::json;

    #[test]
    fn a_code_is_its_word_in_json_even_if_it_is_unknown() {
        for (word, code) in [("KeyBusy", ReasonCode::KeyBusy), ("Overheated", ReasonCode::Unknown("Overheated".into()))]
        {
            assert_eq!(serde_json::from_value::<ReasonCode>(json!(word)).unwrap(), code);
            assert_eq!(json!(code), json!(word));
        }
    }

    #[test]
    fn a_condition_has_the_reason_code_of_its_finding() {
        for (reason, code) in [
            (ReasonCode::PeerLostData, Code::PeerLostData),
            (ReasonCode::NotRelayed, Code::NotRelayed),
            (ReasonCode::EventsFailing, Code::EventsFailing),
            (ReasonCode::CatalogRebuilt, Code::CatalogRebuilt),
        ] {
            assert_eq!(reason.word(), code.word());
        }
    }
}
