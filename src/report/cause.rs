//! The causes of the errors that a report shows as messages.
//!
//! The code that detects a failure names its cause, and reason codes are derived from the cause. The functions named
//! `of_message` are the exception: they classify text that arrives without a type, because another process, a
//! third-party server or a library worded it.
//!
//! Between sites, a cause travels as an optional code in the Ack or Goodbye frame. The public types that carry the error
//! from there to the journal and the reports hold only a message. The decoder therefore adds this release's own phrase
//! for the code if the message lacks it, so that a peer's wording matters only if the peer sends no code.
use super::SiteReport;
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

impl Causes {
    /// Estimates the causes from the messages of a report, for a report that another process serialized. Names that
    /// appear in a message can mislead it, so a process never uses it for its own report.
    pub fn of_messages(report: &SiteReport) -> Causes {
        let link_errors = || report.links.iter().filter_map(|link| Some((link, link.last_error.as_deref()?)));
        let journal = link_errors().find_map(|(_, error)| {
            if error.starts_with("journal cannot be used") {
                return Some(Failure::new(JournalCause::Corrupt, error));
            }
            error.starts_with("journal is unavailable").then(|| Failure::new(JournalCause::of_message(error), error))
        });
        let peers = report.peers.iter().filter_map(|peer| {
            let cause = PeerCause::of_message(peer.last_error.as_ref()?);
            Some((peer.peer.clone(), cause))
        });
        let missing = link_errors().filter(|(link, error)| error.contains(&format!("does not exist at {}", link.peer)));
        let is_tls = |error: &String| mentions(error, &["tls: ", "certificate", "handshake"]);
        Causes {
            store_tls_failed: report.store_error.as_ref().is_some_and(is_tls),
            journal,
            peers: peers.collect(),
            missing_peer_buckets: missing.map(|(link, _)| (link.rule.clone(), link.peer.clone())).collect(),
        }
    }
}

/// Why nothing can be sent to a peer or an external S3 target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
    /// The S3 target rejects the credentials or denies access, or there are no credentials.
    AccessDenied,
    /// The S3 target's bucket is not versioned.
    Unversioned,
    /// The S3 target rejects requests because the clocks differ too much.
    ClockSkewed,
}

impl PeerCause {
    /// Classifies text from the remote side or its transport: the reason in a peer's Goodbye frame, a TLS alert, or the
    /// error of an S3 server. Pass that text alone, without the endpoint or other names chosen by users.
    #[doc(hidden)]
    pub fn of_message(message: &str) -> PeerCause {
        match message {
            _ if message.starts_with("InvalidCRL: ") => PeerCause::RevocationList,
            _ if message.starts_with("InvalidCertificate: ") => PeerCause::CertificateFile,
            _ if message.starts_with("TargetNotVersioned") => PeerCause::Unversioned,
            _ if message.starts_with("ClockSkewed") => PeerCause::ClockSkewed,
            _ if mentions(message, &["revocation list", "revocation status unknown"]) => PeerCause::RevocationList,
            _ if mentions(message, &["protocol version"]) => PeerCause::Protocol,
            _ if mentions(message, &["accessdenied", "credentials"]) => PeerCause::AccessDenied,
            _ if mentions(message, &["reports site id", "announces", "another site"]) => PeerCause::SiteId,
            _ if mentions(message, &["identit", "was issued for", "spiffe", "one uri"]) => PeerCause::Identity,
            _ if mentions(message, &["certificate", "tls", "handshake", "pem"]) => PeerCause::Tls,
            _ => PeerCause::Unreachable,
        }
    }
}

/// Why the journal cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalCause {
    Unreachable,
    Full,
    Corrupt,
}

impl JournalCause {
    /// Classifies a temporary error by the message of SQLite or of the PostgreSQL server.
    pub fn of_message(message: &str) -> JournalCause {
        if mentions(message, &["is full", "no space left"]) { JournalCause::Full } else { JournalCause::Unreachable }
    }
}

word_enum! {
    /// Why a destination cannot accept versions until an operator acts. The words are the codes in Ack frames.
    pub enum DestinationCause {
        Full = "full",
        CannotEncrypt = "cannot_encrypt",
    }
}

impl DestinationCause {
    /// Returns `message` in a form that [`DestinationCause::of_message`] classifies as this cause.
    pub fn mark(self, message: String) -> String {
        match self {
            _ if Self::of_message(&message) == Some(self) => message,
            Self::Full => format!("the drives are full: {message}"),
            Self::CannotEncrypt => format!("the peer cannot encrypt: {message}"),
        }
    }

    /// Classifies the message with which a peer or an S3 target rejected a version. Whole phrases are matched, so that
    /// the name of a bucket or key in another message is not mistaken for one.
    pub fn of_message(message: &str) -> Option<DestinationCause> {
        const FULL_CODES: [&str; 3] = ["quotaexceeded", "storagefull", "insufficientstorage"];
        // An S3 error is worded as `HTTP <status> <code>: <message>`.
        let mut s3_error = message.split_once("HTTP ").map_or("", |(_, rest)| rest).split([' ', ':']);
        let (status, code) = (s3_error.next(), s3_error.next().unwrap_or_default());
        if status == Some("507") || mentions(code, &FULL_CODES) || mentions(message, &["drives are full"]) {
            return Some(DestinationCause::Full);
        }
        message.contains("cannot encrypt").then_some(DestinationCause::CannotEncrypt)
    }
}

/// Whether the text contains one of the lowercase phrases, in any case.
fn mentions(text: &str, phrases: &[&str]) -> bool {
    let lower = text.to_lowercase();
    phrases.iter().any(|phrase| lower.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_from_the_remote_side_are_classified() {
        for (message, cause) in [
            ("this site supports only protocol version 2", PeerCause::Protocol),
            ("this end speaks protocol version 2 only", PeerCause::Protocol),
            ("connection error: received fatal alert: CertificateRevoked", PeerCause::Tls),
            ("invalid peer certificate: UnknownIssuer", PeerCause::Tls),
            ("invalid peer certificate: certificate revocation list expired: now 1", PeerCause::RevocationList),
            ("its certificate was issued for urn:x", PeerCause::Identity),
            ("it reports site ID lon, which is not the siteID", PeerCause::SiteId),
            ("HTTP 403 AccessDenied: Access Denied.", PeerCause::AccessDenied),
            ("TargetNotVersioned: enable versioning", PeerCause::Unversioned),
            ("ClockSkewed: check NTP", PeerCause::ClockSkewed),
            ("Connection refused (os error 111)", PeerCause::Unreachable),
        ] {
            assert_eq!(PeerCause::of_message(message), cause, "{message}");
        }
    }

    #[test]
    fn a_full_destination_is_recognized_but_not_by_the_name_of_a_bucket() {
        let (full, keyless) = (Some(DestinationCause::Full), Some(DestinationCause::CannotEncrypt));
        for (message, cause) in [
            (storage_object::Error::Full.to_string().as_str(), full),
            ("the S3 endpoint is busy or failing: HTTP 507", full),
            ("the S3 endpoint is busy or failing: HTTP 403 QuotaExceeded", full),
            ("the S3 endpoint is busy or failing: HTTP 400 XMinioAdminBucketQuotaExceeded: Bucket quota", full),
            ("the S3 endpoint is busy or failing: HTTP 503 XMinioStorageFull: no space", full),
            ("the version must be encrypted, but the peer cannot encrypt: no master key", keyless),
            ("it must be encrypted, and the peer's version of isthmus cannot encrypt; upgrade the peer", keyless),
            ("bucket storagefull-alerts does not exist at the peer; create it there", None),
            ("the S3 endpoint rejected the request: HTTP 400 InvalidArgument: bad key logs/QuotaExceeded", None),
        ] {
            assert_eq!(DestinationCause::of_message(message), cause, "{message}");
        }
    }
}
