//! The error of a migration step: a reason code, and a message with the remedy.
use crate::{self as store, s3};
use isthmus_report::ReasonCode;
use isthmus_support::words::printable;

/// Why accounts or settings could not be read or applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub reason: ReasonCode,
    pub message: String,
}

impl Error {
    /// Describes a failure to read `subject` from the old store. `permission` is the action that the request needs.
    pub(super) fn reading(subject: &str, permission: &str, error: s3::Error) -> Error {
        let (reason, detail) = match &error {
            s3::Error::Denied(said) => {
                let permission = if said.contains("kms:") { "kms:Decrypt" } else { permission };
                (
                    ReasonCode::AccessDenied,
                    format!("access is denied; allow {permission} for the migration's access key"),
                )
            }
            s3::Error::Unreachable(_) | s3::Error::Silent(_) => {
                (ReasonCode::SourceUnreachable, format!("{error}; check the URL, the CA and the network"))
            }
            s3::Error::Busy(_) => (ReasonCode::SourceBusy, format!("{error}; try again later")),
            _ if error.is_unfit_for(ReasonCode::TargetBucketNotFound) => return Error::no_bucket(subject),
            s3::Error::Unfit { reason, message } => {
                // The original advice refers to a Peer resource.
                let advice = match reason {
                    ReasonCode::CredentialsInvalid => {
                        "the access key or secret key was rejected; correct the migration's credentials"
                    }
                    ReasonCode::CredentialsMissing => {
                        let cause = message.split_once(": ").map_or("", |(_, cause)| cause);
                        &format!(
                            "no credentials were found ({cause}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
                        )
                    }
                    ReasonCode::WrongRegion => "it is in another region; correct the migration's region",
                    _ => message.as_str(),
                };
                (reason.clone(), advice.to_owned())
            }
            _ => return Error::invalid(subject, &error.to_string()),
        };
        Error::unread(reason, subject, &detail)
    }

    pub(super) fn no_bucket(subject: &str) -> Error {
        Error::unread(ReasonCode::SourceBucketNotFound, subject, "the bucket does not exist; check its name")
    }

    /// Describes a response that is not what an S3 server would send.
    pub(super) fn invalid(subject: &str, why: &str) -> Error {
        let detail = format!("{why}; check that the URL is that of the S3 API, not of a web console");
        Error::unread(ReasonCode::SourceInvalid, subject, &detail)
    }

    fn unread(reason: ReasonCode, subject: &str, detail: &str) -> Error {
        Error { reason, message: format!("cannot read {subject} from the old store: {}", printable(detail)) }
    }
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Error {
        let reason = if matches!(error, store::Error::Unavailable(_)) {
            ReasonCode::StoreUnavailable
        } else {
            ReasonCode::StoreRefused
        };
        Error { reason, message: error.to_string() }
    }
}
