//! Carries causes through the released types that hold only a message, such as `Why`, a journal row and `LinkReport`.
//!
//! The phrases here are part of those formats, because the clients and peers of every release match them. Between
//! sites, a cause also travels as a code in the Ack or Goodbye frame. The decoder adds the phrase for that code if the
//! message lacks it, so a peer's wording matters only if the peer sends no code.
use crate::cause::{Causes, DestinationCause, Failure, JournalCause, PeerCause};
use crate::{LinkReport, SiteReport};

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

impl JournalCause {
    /// Classifies a temporary error by the message of SQLite or of the PostgreSQL server.
    pub fn of_message(message: &str) -> JournalCause {
        if mentions(message, &["is full", "no space left"]) { JournalCause::Full } else { JournalCause::Unreachable }
    }
}

impl DestinationCause {
    /// Returns why the destination rejected the versions that wait on a link, if an operator must act there.
    pub fn of_link(link: &LinkReport) -> Option<DestinationCause> {
        Self::of_message(link.last_error.as_deref().filter(|_| link.retry_versions > 0 || link.parked_versions > 0)?)
    }

    /// The message for this cause when the details must be hidden.
    pub fn summary(self) -> &'static str {
        match self {
            Self::Full => "the destination's drives are full",
            Self::CannotEncrypt => "the destination cannot encrypt",
        }
    }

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
