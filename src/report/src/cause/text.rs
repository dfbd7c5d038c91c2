//! Writes causes into the messages of journal rows, frames and reports, and reads them back.
//!
//! The code that detects a [`DestinationCause`] writes it as a fixed beginning of the message, which is part of those formats.
//! The other phrases classify the errors of external S3 servers, which have no code for them.
use super::{DestinationCause, PeerCause};
use isthmus_link::{Reason, Why};

impl PeerCause {
    /// Classifies the error of a connection to an S3 server. Names in the text can mislead it.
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

impl DestinationCause {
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
