//! Converts the errors of an external store and of its catalog into a reason code with a remedy.
use crate::{Error, s3};
use isthmus_journal as journal;
use isthmus_report::ReasonCode;
use serde::{Deserialize, Serialize};

/// Why an external bucket cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}: {message}")]
pub struct Problem {
    pub reason: ReasonCode,
    /// What failed, and what to do about it.
    pub message: String,
}

impl Problem {
    /// Describes an error of an external store. [`Error::Unavailable`] has only a text, which starts with the reason code.
    pub fn of(error: &Error) -> Problem {
        let (reason, message) = match error {
            Error::NoSuchBucket(_) => (
                ReasonCode::BucketNotFound,
                format!("{error} at the S3 endpoint; create it or correct the bucket name"),
            ),
            Error::Unavailable(why) => match why.to_string().split_once(": ") {
                Some((word, message)) if !word.contains(' ') => (word.into(), message.to_owned()),
                _ => (ReasonCode::StoreUnavailable, why.to_string()),
            },
            _ => (ReasonCode::StoreUnavailable, error.to_string()),
        };
        Problem { reason, message }
    }

    /// Whether the store refuses the request for lack of a permission.
    pub fn is_denial(&self) -> bool {
        self.reason == ReasonCode::AccessDenied
    }

    /// Whether other keys can probably still be read.
    pub fn affects_one_key(&self) -> bool {
        matches!(
            self.reason,
            ReasonCode::AccessDenied
                | ReasonCode::EndpointBusy
                | ReasonCode::KeyBusy
                | ReasonCode::RepairFailed
                | ReasonCode::RequestRefused
                | ReasonCode::TooManyVersions
        )
    }
}

/// Whether other keys can probably still be read after this error.
pub fn affects_one_key(error: &Error) -> bool {
    Problem::of(error).affects_one_key()
}

/// Returns the error for a failure that may be temporary. [`Problem::of`] reads the reason code from it.
pub(super) fn unavailable(reason: ReasonCode, message: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("{reason}: {message}"))
}

pub(super) fn busy() -> Error {
    unavailable(ReasonCode::KeyBusy, "another transfer or replicator is changing the key; it will be tried again")
}

pub(super) fn is_busy(error: &Error) -> bool {
    Problem::of(error).reason == ReasonCode::KeyBusy
}

/// Converts the error of a request to `bucket` that needs `permission`.
pub fn failed(error: s3::Error, bucket: &str, permission: &str) -> Error {
    let (reason, remedy) = match &error {
        _ if error.is_unfit_for(ReasonCode::TargetBucketNotFound) => return Error::NoSuchBucket(bucket.into()),
        s3::Error::Unfit { reason, message } => return unavailable(reason.clone(), message),
        s3::Error::Denied(said) => {
            let permission = if said.contains("kms:") { "kms:Decrypt" } else { permission };
            return unavailable(ReasonCode::AccessDenied, format!("{error}; allow {permission} on bucket {bucket}"));
        }
        s3::Error::Unreachable(_) | s3::Error::Silent(_) | s3::Error::Body(_) => {
            (ReasonCode::EndpointUnreachable, "check the endpoint's URL, its CA and the network")
        }
        s3::Error::Busy(_) => {
            (ReasonCode::EndpointBusy, "if this lasts, check the store's health and its request limits")
        }
        s3::Error::Unreadable(_) | s3::Error::NotFound => (
            ReasonCode::InvalidResponse,
            "check that the URL is that of the S3 API, and not of a console or a proxy's error page",
        ),
        s3::Error::Refused(_) => (ReasonCode::RequestRefused, "check the endpoint's URL and the store's log"),
    };
    unavailable(reason, format!("{error}; {remedy}"))
}

pub(super) fn journal_failed(error: journal::Error) -> Error {
    unavailable(ReasonCode::JournalUnavailable, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_survives_an_error_and_a_stored_problem() {
        let denied = failed(s3::Error::Denied("HTTP 403".into()), "logs", "s3:GetObject");
        assert_eq!(Problem::of(&denied).reason, ReasonCode::AccessDenied);
        assert!(affects_one_key(&denied));

        let stored = r#"{"reason": "JournalUnavailable", "message": "the disk is full"}"#;
        assert_eq!(serde_json::from_str::<Problem>(stored).unwrap().reason, ReasonCode::JournalUnavailable);
    }

    #[test]
    fn an_error_without_a_known_code_stops_a_whole_scan() {
        for error in [Error::Unavailable("no quorum: AccessDenied".into()), Error::Invalid("KeyBusy: no".into())] {
            assert_eq!(Problem::of(&error).reason, ReasonCode::StoreUnavailable);
            assert!(!affects_one_key(&error));
        }
    }
}
