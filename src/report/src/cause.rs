//! The causes of the errors that a report shows as messages.
//!
//! The code that detects a failure names its cause, and other code decides on that cause. `text.rs` has the
//! codecs for the journal rows and messages that hold a cause as text.
mod text;

use crate::finding::{Code, Condition};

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

impl Failure<JournalCause> {
    /// Returns the failure as a condition of the Site named `site`, so that every reader of the report sees it.
    pub fn condition(&self, site: &str) -> Condition {
        Condition::new(&format!("Site/{site}"), Code::JournalUnavailable, self.message.clone())
    }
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
