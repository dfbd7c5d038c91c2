//! The error of a migration step: a reason code, and a message with the remedy.
use crate::s3::UnfitCause;
use crate::{self as store, s3};
use isthmus_report::cause::MigrationCause;
use isthmus_support::words::printable;

/// Why accounts or settings could not be read or applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The reason code, such as `AccessDenied`.
    pub reason: &'static str,
    pub message: String,
}

impl Error {
    /// Describes a failure to read `subject` from the old store. `permission` is the action that the request needs.
    pub(super) fn reading(subject: &str, permission: &str, error: s3::Error) -> Error {
        let (reason, detail) = match &error {
            s3::Error::Denied(said) => {
                let permission = if said.contains("kms:") { "kms:Decrypt" } else { permission };
                (
                    MigrationCause::AccessDenied.word(),
                    format!("access is denied; allow {permission} for the migration's access key"),
                )
            }
            s3::Error::Unreachable(_) | s3::Error::Silent(_) => {
                ("SourceUnreachable", format!("{error}; check the URL, the CA and the network"))
            }
            s3::Error::Busy(_) => ("SourceBusy", format!("{error}; try again later")),
            _ if UnfitCause::TargetBucketNotFound.is_cause_of(&error) => return Error::no_bucket(subject),
            s3::Error::Unfit { reason, message } => {
                // The original advice refers to a Peer resource.
                let advice = match UnfitCause::of(&error) {
                    Some(UnfitCause::CredentialsInvalid) => {
                        "the access key or secret key was rejected; correct the migration's credentials"
                    }
                    Some(UnfitCause::CredentialsMissing) => {
                        let cause = message.split_once(": ").map_or("", |(_, cause)| cause);
                        &format!(
                            "no credentials were found ({cause}); set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
                        )
                    }
                    Some(UnfitCause::WrongRegion) => "it is in another region; correct the migration's region",
                    _ => message.as_str(),
                };
                (*reason, advice.to_owned())
            }
            _ => return Error::invalid(subject, &error.to_string()),
        };
        Error::unread(reason, subject, &detail)
    }

    pub(super) fn no_bucket(subject: &str) -> Error {
        Error::unread(MigrationCause::SourceBucketNotFound.word(), subject, "the bucket does not exist; check its name")
    }

    /// Describes a response that is not what an S3 server would send.
    pub(super) fn invalid(subject: &str, why: &str) -> Error {
        let detail = format!("{why}; check that the URL is that of the S3 API, not of a web console");
        Error::unread("SourceInvalid", subject, &detail)
    }

    fn unread(reason: &'static str, subject: &str, detail: &str) -> Error {
        Error { reason, message: format!("cannot read {subject} from the old store: {}", printable(detail)) }
    }
}

/// Reads an error's reason code. Returns `None` for one on which no caller acts.
pub fn cause_of(error: &Error) -> Option<MigrationCause> {
    MigrationCause::parse(error.reason)
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Error {
        let reason = if matches!(error, store::Error::Unavailable(_)) { "StoreUnavailable" } else { "StoreRefused" };
        Error { reason, message: error.to_string() }
    }
}
