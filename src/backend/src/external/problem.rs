//! Converts the errors of an external store and of its catalog into a reason code with a remedy.
use crate::s3::UnfitCause;
use crate::{Error, s3};
use isthmus_journal as journal;
use isthmus_report::cause::ConditionCause;
use serde::{Deserialize, Serialize};

/// Why an external bucket cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}: {message}")]
pub struct Problem {
    /// A reason code such as `AccessDenied`.
    pub reason: String,
    /// What failed, and what to do about it.
    pub message: String,
}

impl Problem {
    /// Describes an error of an external store. [`Error::Unavailable`] has only a text, which starts with the reason code.
    pub fn of(error: &Error) -> Problem {
        let (reason, message) = match error {
            Error::NoSuchBucket(_) => (
                ConditionCause::BucketNotFound.word(),
                format!("{error} at the S3 endpoint; create it or correct the bucket name"),
            ),
            Error::Unavailable(text) => match text.split_once(": ") {
                Some((reason, message)) if !reason.contains(' ') => (reason, message.to_owned()),
                _ => ("StoreUnavailable", text.clone()),
            },
            _ => ("StoreUnavailable", error.to_string()),
        };
        Problem { reason: reason.into(), message }
    }
}

/// Defines [`Cause`], whose variants are named like their reason codes.
macro_rules! causes {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Why an external store is unavailable for a request.
        ///
        /// [`Error`] and [`Problem`] are released and hold only text, and catalogs store a `Problem`. A cause crosses them as its
        /// reason code, which only this type writes and reads.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Cause {
            $($(#[$doc])* $name,)*
        }

        impl Cause {
            fn code(self) -> &'static str {
                match self {
                    $(Cause::$name => stringify!($name),)*
                }
            }

            /// Returns the cause of a problem, or `None` for a reason code on which no caller acts.
            pub fn of_problem(problem: &Problem) -> Option<Cause> {
                [$(Cause::$name),*].into_iter().find(|cause| cause.code() == problem.reason)
            }
        }
    };
}

causes! {
    /// The store refuses the request for lack of a permission.
    AccessDenied,
    /// The bucket was removed and created again.
    BucketRecreated,
    /// A row of the catalog cannot be decoded.
    CatalogCorrupt,
    /// The catalog was removed, and is being built again.
    CatalogReset,
    /// The store throttles requests, or fails for the moment.
    EndpointBusy,
    /// No response came, or its body broke off.
    EndpointUnreachable,
    /// The response is not one of an S3 API.
    InvalidResponse,
    /// The journal, which holds the catalog, has failed.
    JournalUnavailable,
    /// Another task or replicator is changing the key.
    KeyBusy,
    /// An interrupted write to the key could not be completed.
    RepairFailed,
    /// The store has rejected the request as invalid.
    RequestRefused,
    /// The first scan of the bucket has not finished.
    Scanning,
    /// The object changed while it was read.
    SourceChanged,
    /// A key has more versions than can be listed at once.
    TooManyVersions,
}

impl Cause {
    /// Returns the cause of an error, or `None` for one on which no caller acts.
    pub fn of(error: &Error) -> Option<Cause> {
        Cause::of_problem(&Problem::of(error))
    }

    /// Whether other keys can probably still be read.
    pub fn affects_one_key(self) -> bool {
        match self {
            Cause::AccessDenied
            | Cause::EndpointBusy
            | Cause::KeyBusy
            | Cause::RepairFailed
            | Cause::RequestRefused
            | Cause::TooManyVersions => true,
            Cause::BucketRecreated
            | Cause::CatalogCorrupt
            | Cause::CatalogReset
            | Cause::EndpointUnreachable
            | Cause::InvalidResponse
            | Cause::JournalUnavailable
            | Cause::Scanning
            | Cause::SourceChanged => false,
        }
    }
}

/// Whether other keys can probably still be read after this error.
pub fn affects_one_key(error: &Error) -> bool {
    Cause::of(error).is_some_and(Cause::affects_one_key)
}

/// Returns the error for a failure that may be temporary.
pub(super) fn unavailable(cause: Cause, message: impl std::fmt::Display) -> Error {
    with_code(cause.code(), message)
}

fn with_code(code: &str, message: impl std::fmt::Display) -> Error {
    Error::Unavailable(format!("{code}: {message}"))
}

pub(super) fn busy() -> Error {
    unavailable(Cause::KeyBusy, "another transfer or replicator is changing the key; it will be tried again")
}

pub(super) fn is_busy(error: &Error) -> bool {
    Cause::of(error) == Some(Cause::KeyBusy)
}

/// Converts the error of a request to `bucket` that needs `permission`.
pub fn failed(error: s3::Error, bucket: &str, permission: &str) -> Error {
    let (cause, remedy) = match &error {
        _ if UnfitCause::TargetBucketNotFound.is_cause_of(&error) => return Error::NoSuchBucket(bucket.into()),
        s3::Error::Unfit { reason, message } => return with_code(reason, message),
        s3::Error::Denied(said) => {
            let permission = if said.contains("kms:") { "kms:Decrypt" } else { permission };
            return unavailable(Cause::AccessDenied, format!("{error}; allow {permission} on bucket {bucket}"));
        }
        s3::Error::Unreachable(_) | s3::Error::Silent(_) | s3::Error::Body(_) => {
            (Cause::EndpointUnreachable, "check the endpoint's URL, its CA and the network")
        }
        s3::Error::Busy(_) => (Cause::EndpointBusy, "if this lasts, check the store's health and its request limits"),
        s3::Error::Unreadable(_) | s3::Error::NotFound => (
            Cause::InvalidResponse,
            "check that the URL is that of the S3 API, and not of a console or a proxy's error page",
        ),
        s3::Error::Refused(_) => (Cause::RequestRefused, "check the endpoint's URL and the store's log"),
    };
    unavailable(cause, format!("{error}; {remedy}"))
}

pub(super) fn journal_failed(error: journal::Error) -> Error {
    unavailable(Cause::JournalUnavailable, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_survives_an_error_and_a_stored_problem() {
        let denied = failed(s3::Error::Denied("HTTP 403".into()), "logs", "s3:GetObject");
        assert_eq!(Cause::of(&denied), Some(Cause::AccessDenied));
        assert!(affects_one_key(&denied));

        let stored = r#"{"reason": "JournalUnavailable", "message": "the disk is full"}"#;
        assert_eq!(Cause::of_problem(&serde_json::from_str(stored).unwrap()), Some(Cause::JournalUnavailable));
    }

    #[test]
    fn an_error_without_a_known_code_stops_a_whole_scan() {
        for error in [Error::Unavailable("no quorum: AccessDenied".into()), Error::Invalid("KeyBusy: no".into())] {
            assert_eq!(Cause::of(&error), None);
            assert!(!affects_one_key(&error));
        }
    }
}
