//! Derives the reason code of a Kubernetes condition from the error messages and values in a report.
//!
//! These functions match on words in error messages, so check them when you reword a connection or journal error.
use crate::report::PeerReport;
use crate::report::health::CLOCK_OFF_MAX_MS;

fn has(text: &str, words: &[&str]) -> bool {
    let lower = text.to_lowercase();
    words.iter().any(|word| lower.contains(&word.to_lowercase()))
}

/// Returns the reason code for a failed connection to the local store. A store that rejects the client certificate
/// closes the connection without a reason, which appears only in the store's log.
pub fn of_store(why: &str) -> &'static str {
    if has(why, &["tls: ", "certificate", "handshake"]) { "TLSFailed" } else { "Unreachable" }
}

/// Returns the reason code for a journal error, or `None` if the error did not come from the journal.
pub fn of_journal(error: &str) -> Option<&'static str> {
    if error.starts_with("journal cannot be used") {
        return Some("Corrupt");
    }
    let is_full = has(error, &["is full", "no space left"]);
    error.starts_with("journal is unavailable").then_some(if is_full { "Full" } else { "Unreachable" })
}

/// Returns the reason code if a peer's certificate or revocation list is unusable.
pub fn of_files(peer: &PeerReport) -> Option<&'static str> {
    let why = peer.last_error.as_ref().filter(|_| !peer.is_up)?;
    match why {
        why if why.starts_with("InvalidCRL: ") => Some("InvalidCRL"),
        why if why.starts_with("InvalidCertificate: ") => Some("InvalidCertificate"),
        // The list was read but is out of date, or the CA that signed it is missing.
        why if has(why, &["revocation list", "revocation status unknown"]) => Some("InvalidCRL"),
        _ => None,
    }
}

/// Returns the reason code for an unreachable peer, or `None` if it responds but is incompatible ([`of_fit`]).
pub fn of_line(why: &str, is_s3: bool) -> Option<&'static str> {
    Some(match () {
        () if is_s3 && has(why, &["AccessDenied", "Credentials"]) => "AccessDenied",
        () if is_s3 && (is_unversioned(why) || is_skewed(why)) => return None,
        () if has(why, &["reports site ID", "announces", "another site"]) => "SiteIDMismatch",
        () if has(why, &["identit", "was issued for", "spiffe", "one uri"]) => "IdentityMismatch",
        () if has(why, &["certificate", "tls", "handshake", "pem"]) => "TLSFailed",
        () if is_s3 => "ProbeFailed",
        () => "DialFailed",
    })
}

fn is_unversioned(why: &str) -> bool {
    why.starts_with("TargetNotVersioned")
}
fn is_skewed(why: &str) -> bool {
    why.starts_with("ClockSkewed")
}

/// Returns the reason code and message if a responding peer is incompatible with this site.
pub fn of_fit(peer: &PeerReport) -> Option<(&'static str, String)> {
    if let (false, Some(why)) = (peer.is_up, &peer.last_error) {
        let reason = match () {
            () if is_unversioned(why) => "VersioningUnsupported",
            () if is_skewed(why) => "ClockSkewTooLarge",
            () if has(why, &["protocol version"]) => "ProtocolTooOld",
            () => return None,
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
    let lacks = peer.lacks.join(", ");
    (!lacks.is_empty())
        .then(|| ("FeatureMissing", format!("the peer's isthmus version does not support: {lacks}; upgrade the peer")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::s3::Error;

    #[test]
    fn every_reason_has_words_that_lead_to_it() {
        assert_eq!(of_store("TLS: invalid peer certificate: UnknownIssuer"), "TLSFailed");
        assert_eq!(of_store("the store's certificate was issued for spiffe://x, expected spiffe://y"), "TLSFailed");
        assert_eq!(of_store("Connection refused (os error 111)"), "Unreachable");
        let unavailable = |why: &str| of_journal(&crate::journal::Error::Unavailable(why.into()).to_string());
        assert_eq!(unavailable("(code: 13) database or disk is full"), Some("Full"));
        assert_eq!(unavailable("pool timed out"), Some("Unreachable"));
        assert_eq!(of_journal(&crate::journal::Error::Unusable("malformed".into()).to_string()), Some("Corrupt"));
        assert_eq!(of_journal("cannot read the local store: no"), None);
        let refused = Error::Unfit { reason: "CredentialsInvalid", message: "put them right".into() }.to_string();
        assert_eq!(of_line(&refused, true), Some("AccessDenied"));
        assert_eq!(of_line(&Error::Silent("a probe".into()).to_string(), true), Some("ProbeFailed"));
        assert_eq!(of_line("cannot reach ams:8443: Connection refused", false), Some("DialFailed"));
        assert_eq!(of_line("its certificate was issued for urn:x", false), Some("IdentityMismatch"));
        assert_eq!(of_line("it reports site ID lon, which is not the siteID", false), Some("SiteIDMismatch"));
    }

    #[test]
    fn what_does_not_fit_is_told_apart_from_what_cannot_be_reached() {
        let down = |why: &str| PeerReport { last_error: Some(why.into()), ..PeerReport::default() };
        let up = PeerReport { is_up: true, ..PeerReport::default() };
        let fit = |peer: &PeerReport| of_fit(peer).map(|(reason, _)| reason);
        for (reason, word) in [("TargetNotVersioned", "VersioningUnsupported"), ("ClockSkewed", "ClockSkewTooLarge")] {
            let why = Error::Unfit { reason, message: "mend it".into() }.to_string();
            assert_eq!((fit(&down(&why)), of_line(&why, true)), (Some(word), None));
        }
        let old = "cannot reach ams:8443: the peer closed the connection: this end speaks protocol version 2 only";
        assert_eq!(fit(&down(old)), Some("ProtocolTooOld"));
        assert_eq!(fit(&up), None);
        assert_eq!(fit(&PeerReport { clock_offset_ms: Some(-60_000), ..up.clone() }), None);
        let (reason, why) = of_fit(&PeerReport { clock_offset_ms: Some(-61_000), ..up.clone() }).unwrap();
        assert!(reason == "ClockSkewTooLarge" && why.contains("61s behind"), "{why}");
        let (reason, why) = of_fit(&PeerReport { lacks: vec!["comparisons".into()], ..up }).unwrap();
        assert!(reason == "FeatureMissing" && why.contains("comparisons"), "{why}");
        assert_eq!(of_files(&down("InvalidCRL: read certs/ca.crl: not there")), Some("InvalidCRL"));
        assert_eq!(of_files(&down("certificate revocation list expired: now 1")), Some("InvalidCRL"));
        assert_eq!(of_files(&down("Connection refused")), None);
    }
}
