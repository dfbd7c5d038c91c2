//! Carries causes through the released types that hold only a message, such as `Why`, a journal row and `LinkReport`.
//!
//! The code that detects a [`DestinationCause`] writes it as a fixed beginning of the message, which is part of those formats.
//! The other phrases serve only released functions that take a report, and the errors of external S3 servers.
use crate::cause::{Causes, ConditionCause, DestinationCause, Failure, JournalCause, MigrationCause, PeerCause};
use crate::migration::Problem;
use crate::{ConditionReport, LinkReport, SiteReport};
use isthmus_link::{Reason, Why};

impl Causes {
    /// Estimates the causes from the messages of a report, for a report that another process serialized. Names that
    /// appear in a message can mislead it, so a process never uses it for its own report.
    pub fn of_messages(report: &SiteReport) -> Causes {
        let link_errors = || report.links.iter().filter_map(|link| Some((link, link.last_error.as_deref()?)));
        let journal = link_errors().find_map(|(_, error)| {
            if error.starts_with("journal cannot be used") {
                return Some(Failure::new(JournalCause::Corrupt, error));
            }
            let is_full = mentions(error, &["is full", "no space left"]);
            let cause = if is_full { JournalCause::Full } else { JournalCause::Unreachable };
            error.starts_with("journal is unavailable").then(|| Failure::new(cause, error))
        });
        let peers = report.peers.iter().filter_map(|peer| {
            let cause = PeerCause::of_message(peer.last_error.as_ref()?);
            Some((peer.peer.clone(), cause))
        });
        let missing = link_errors().filter(|(link, error)| error.contains(&format!("does not exist at {}", link.peer)));
        let is_tls = |error: &String| mentions(error, &["tls: ", "certificate", "handshake"]);
        let store_tls_failed = report.store_error.as_ref().is_some_and(is_tls);
        let missing_peer_buckets = missing.map(|(link, _)| (link.rule.clone(), link.peer.clone())).collect();
        Causes { store_tls_failed, journal, peers: peers.collect(), missing_peer_buckets }
    }
}

impl PeerCause {
    /// Classifies a peer's error in a serialized report, or the error of an S3 server. Names in the text can mislead it.
    pub fn of_message(message: &str) -> PeerCause {
        match message {
            _ if message.starts_with("InvalidCRL: ") => PeerCause::RevocationList,
            _ if message.starts_with("InvalidCertificate: ") => PeerCause::CertificateFile,
            _ if message.starts_with("TargetNotVersioned") => PeerCause::Unversioned,
            _ if message.starts_with("ClockSkewed") => PeerCause::ClockSkewed,
            _ if mentions(message, &["revocation list", "revocation status unknown"]) => PeerCause::RevocationList,
            _ if message.starts_with("refused the peer at ") => PeerCause::OldRelease,
            _ if mentions(message, &["protocol version"]) => PeerCause::Protocol,
            _ if mentions(message, &["accessdenied", "credentials"]) => PeerCause::AccessDenied,
            _ if mentions(message, &["reports site id", "announces", "another site"]) => PeerCause::SiteId,
            _ if mentions(message, &["identit", "was issued for", "spiffe", "one uri"]) => PeerCause::Identity,
            _ if mentions(message, &["certificate", "tls", "handshake", "pem"]) => PeerCause::Tls,
            _ => PeerCause::Unreachable,
        }
    }
}

impl ConditionCause {
    /// Reads a condition's reason code. Returns `None` for one on which no caller acts.
    pub fn of(condition: &ConditionReport) -> Option<ConditionCause> {
        Self::parse(&condition.reason)
    }

    /// Returns the first of these conditions that has this cause.
    pub fn find(self, conditions: &[ConditionReport]) -> Option<&ConditionReport> {
        conditions.iter().find(|condition| Self::of(condition) == Some(self))
    }

    /// Whether one of these conditions has this cause.
    pub fn is_among(self, conditions: &[ConditionReport]) -> bool {
        self.find(conditions).is_some()
    }

    /// Returns a condition with this cause. `holds` says whether it blocks the link.
    pub fn condition(self, message: String, holds: bool) -> ConditionReport {
        ConditionReport { reason: self.into(), message, holds }
    }
}

impl MigrationCause {
    /// Reads a problem's reason code. Returns `None` for one on which no caller acts.
    pub fn of(problem: &Problem) -> Option<MigrationCause> {
        Self::parse(&problem.reason)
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

    /// The beginnings that mark a message with this cause. Releases have written all of them, so none may change.
    fn marks(self) -> &'static [&'static str] {
        match self {
            Self::Full => &["the drives are full", "local store: the drives are full"],
            Self::CannotEncrypt => {
                &["the peer cannot encrypt", "the version must be encrypted,", "it must be encrypted,"]
            }
        }
    }

    /// Returns a failure from which [`DestinationCause::of_message`] reads this cause, however `message` is worded.
    pub fn why(self, message: impl ToString) -> Why {
        let message = message.to_string();
        let is_marked = Self::of_message(&message) == Some(self);
        Why::new(Reason::Unavailable, if is_marked { message } else { format!("{}: {message}", self.marks()[0]) })
    }

    /// Reads the mark at the beginning of a message, or else the status and error code of an S3 server.
    pub fn of_message(message: &str) -> Option<DestinationCause> {
        const FULL_CODES: [&str; 3] = ["quotaexceeded", "storagefull", "insufficientstorage"];
        // An S3 error is worded as `HTTP <status> <code>: <message>`.
        let mut s3_error = message.split_once("HTTP ").map_or("", |(_, rest)| rest).split([' ', ':']);
        let is_full = s3_error.next() == Some("507") || s3_error.next().is_some_and(|code| mentions(code, &FULL_CODES));
        let is_marked = |it: &Self| message == it.summary() || it.marks().iter().any(|mark| message.starts_with(mark));
        [Self::Full, Self::CannotEncrypt].into_iter().find(is_marked).or(is_full.then_some(Self::Full))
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
    fn a_condition_has_the_reason_code_of_its_finding() {
        for (cause, code) in [
            (ConditionCause::PeerLostData, crate::Code::PeerLostData),
            (ConditionCause::NotRelayed, crate::Code::NotRelayed),
        ] {
            let condition = cause.condition(String::new(), false);
            assert_eq!((condition.reason.as_str(), ConditionCause::of(&condition)), (code.word(), Some(cause)));
        }
    }

    #[test]
    fn a_full_destination_is_recognized_but_not_by_the_name_of_a_bucket() {
        let (full, keyless) = (Some(DestinationCause::Full), Some(DestinationCause::CannotEncrypt));
        for (message, cause) in [
            (storage_protocol::Error::Full.to_string().as_str(), full),
            ("the S3 endpoint is busy or failing: HTTP 507", full),
            ("the S3 endpoint is busy or failing: HTTP 403 QuotaExceeded", full),
            ("the S3 endpoint is busy or failing: HTTP 400 XMinioAdminBucketQuotaExceeded: Bucket quota", full),
            ("the S3 endpoint is busy or failing: HTTP 503 XMinioStorageFull: no space", full),
            ("the version must be encrypted, but the peer cannot encrypt: no master key", keyless),
            ("it must be encrypted, and the peer's version of isthmus cannot encrypt; upgrade the peer", keyless),
            (format!("local store: {}", storage_protocol::Error::Full).as_str(), full),
            ("journal is unavailable: the drives are full", None),
            ("no grant covers notes/why we cannot encrypt.txt", None),
            ("bucket storagefull-alerts does not exist at the peer; create it there", None),
            ("the S3 endpoint rejected the request: HTTP 400 InvalidArgument: bad key logs/QuotaExceeded", None),
        ] {
            assert_eq!(DestinationCause::of_message(message), cause, "{message}");
        }
    }
}
