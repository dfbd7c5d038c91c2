//! Derives the reason code of a Kubernetes condition from the cause of an error and the values in a report.
use isthmus_report::PeerReport;
use isthmus_report::cause::PeerCause;
use isthmus_report::health::CLOCK_OFF_MAX_MS;

/// Returns the reason code for a failed connection to the local store. A store that rejects the client certificate
/// closes the connection without a reason, which appears only in the store's log.
pub fn of_store(tls_failed: bool) -> &'static str {
    if tls_failed { "TLSFailed" } else { "Unreachable" }
}

/// Returns the reason code if a peer's certificate or revocation list is unusable.
pub fn of_files(cause: PeerCause) -> Option<&'static str> {
    match cause {
        PeerCause::RevocationList => Some("InvalidCRL"),
        PeerCause::CertificateFile => Some("InvalidCertificate"),
        _ => None,
    }
}

/// Returns the reason code for an unreachable peer, or `None` if it responds but is incompatible
/// ([`of_incompatibility`]).
pub fn of_connection(cause: PeerCause, is_s3: bool) -> Option<&'static str> {
    Some(match cause {
        PeerCause::AccessDenied if is_s3 => "AccessDenied",
        PeerCause::Unversioned | PeerCause::ClockSkewed => return None,
        PeerCause::SiteId => "SiteIDMismatch",
        PeerCause::Identity => "IdentityMismatch",
        PeerCause::Tls | PeerCause::CertificateFile | PeerCause::RevocationList => "TLSFailed",
        _ if is_s3 => "ProbeFailed",
        _ => "DialFailed",
    })
}

/// Returns the reason code and message if a responding peer is incompatible with this site. `cause` is that of the
/// peer's last error.
pub fn of_incompatibility(peer: &PeerReport, cause: PeerCause) -> Option<(&'static str, String)> {
    if let (false, Some(why)) = (peer.is_up, &peer.last_error) {
        let reason = match cause {
            PeerCause::Unversioned => "VersioningUnsupported",
            PeerCause::ClockSkewed => "ClockSkewTooLarge",
            PeerCause::Protocol | PeerCause::OldRelease => "ProtocolTooOld",
            _ => return None,
        };
        return Some((reason, why.clone()));
    }
    if let Some(off) = peer.clock_offset_ms.filter(|off| off.abs() > CLOCK_OFF_MAX_MS) {
        let (seconds, whose) = (off.abs() / 1000, if off > 0 { "ahead of" } else { "behind" });
        let why = format!(
            "the peer's clock is {seconds}s {whose} this site's, so an older write to a key can win over a newer one; \
             check time synchronization (NTP) at both sites"
        );
        return Some(("ClockSkewTooLarge", why));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_backend::s3::Error;
    use isthmus_journal as journal;
    use isthmus_replicator::outbound::send::foreign::gate::cause_of;
    use isthmus_report::ReasonCode;

    #[test]
    fn every_cause_leads_to_its_reason() {
        assert_eq!([of_store(true), of_store(false)], ["TLSFailed", "Unreachable"]);
        let journal = |error: journal::Error| error.failure().map(|failure| failure.cause.word());
        assert_eq!(journal(journal::Error::Full("(code: 13) database or disk is full".into())), Some("Full"));
        assert_eq!(journal(journal::Error::Unavailable("pool timed out".into())), Some("Unreachable"));
        assert_eq!(journal(journal::Error::Unusable("malformed".into())), Some("Corrupt"));
        assert_eq!(journal(journal::Error::Fenced { ours: 1, current: 2 }), None);
        let target = |error: Error| of_connection(cause_of(&error), true);
        let unfit = |reason, message: &str| target(Error::Unfit { reason, message: message.into() });
        assert_eq!(unfit(ReasonCode::CredentialsInvalid, "correct them"), Some("AccessDenied"));
        assert_eq!(
            unfit(ReasonCode::TargetBucketNotFound, "bucket tls-identities does not exist"),
            Some("ProbeFailed")
        );
        assert_eq!(target(Error::Denied("HTTP 403".into())), Some("AccessDenied"));
        assert_eq!(target(Error::Busy("HTTP 503 SlowDown: bucket tls-logs".into())), Some("ProbeFailed"));
        assert_eq!(target(Error::Silent("a probe".into())), Some("ProbeFailed"));
        assert_eq!(target(Error::Unreachable("invalid peer certificate: UnknownIssuer".into())), Some("TLSFailed"));
        assert_eq!(of_connection(PeerCause::Unreachable, false), Some("DialFailed"));
        assert_eq!(of_connection(PeerCause::Identity, false), Some("IdentityMismatch"));
        assert_eq!(of_connection(PeerCause::SiteId, false), Some("SiteIDMismatch"));
        assert_eq!(of_files(PeerCause::RevocationList), Some("InvalidCRL"));
        assert_eq!(of_files(PeerCause::Unreachable), None);
    }

    #[test]
    fn an_incompatible_peer_is_distinguished_from_an_unreachable_one() {
        let down = PeerReport { last_error: Some("the message".into()), ..PeerReport::default() };
        let up = PeerReport { is_up: true, ..PeerReport::default() };
        let of_down = |cause| of_incompatibility(&down, cause).map(|(reason, _)| reason);
        for (reason, code) in
            [(ReasonCode::TargetNotVersioned, "VersioningUnsupported"), (ReasonCode::ClockSkewed, "ClockSkewTooLarge")]
        {
            let cause = cause_of(&Error::Unfit { reason, message: "fix it".into() });
            assert_eq!((of_down(cause), of_connection(cause, true)), (Some(code), None));
        }
        assert_eq!(of_down(PeerCause::Protocol), Some("ProtocolTooOld"));
        assert_eq!(of_down(PeerCause::OldRelease), Some("ProtocolTooOld"));
        let of_up = |peer: PeerReport| of_incompatibility(&peer, PeerCause::default());
        assert_eq!(of_up(up.clone()), None);
        assert_eq!(of_up(PeerReport { clock_offset_ms: Some(-60_000), ..up.clone() }), None);
        let (reason, why) = of_up(PeerReport { clock_offset_ms: Some(-61_000), ..up.clone() }).unwrap();
        assert!(reason == "ClockSkewTooLarge" && why.contains("61s behind"), "{why}");
        // The resources that need what an external store lacks report that themselves.
        assert_eq!(of_up(PeerReport { lacks: vec!["fencing".into()], ..up }), None);
    }
}
