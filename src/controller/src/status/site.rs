//! Computes the status of the Site that this process serves, without I/O.
use super::condition::{ConditionDraft, ready, time, verdict};
use super::kstatus::conditions;
use super::reason;
use super::site_health::{buckets_scanned, drives_online, healthy, redundancy};
use super::view::View;
use isthmus_report::Validity;
use isthmus_rule::SiteDoc;
use isthmus_rule::resource::site::SiteStatus;
use isthmus_rule::watch_kube::Object;
use isthmus_support::certificate::spiffe_id;
use isthmus_support::words::utc;

/// Returns the status of a Site. It is Ready while it has a usable certificate, its store and its journal.
pub(crate) fn status(view: &View<'_>, object: &Object) -> SiteStatus {
    let report = view.report;
    let site = view.resources.sites.get(&object.name);

    let [accepted, mut resolved_refs] = view.validity(object);
    if let Some((reason, why)) = site.and_then(|site| unusable_certificate(view, site)) {
        resolved_refs.fail(reason, why);
    }
    let store = match &report.store_error {
        None => verdict("StoreReachable", "True", "Reachable", ""),
        Some(why) => verdict("StoreReachable", "False", reason::of_store(report.has_store_tls_failed), why),
    };
    let journal = match &report.journal_failure {
        None => verdict("JournalReady", "True", "Ready", ""),
        Some(failure) => verdict("JournalReady", "False", failure.cause.word(), &failure.message),
    };
    let mut all = vec![accepted, resolved_refs, store, journal];
    all.push(ready(&all, site.is_some_and(|site| site.suspend), "Ready"));

    // A degraded site still serves and replicates, so Ready does not depend on these conditions.
    let (redundant, tolerated_drive_failures) = redundancy(report.safety());
    let findings = report.findings();
    all.extend([certificates(view), redundant, drives_online(report, &findings), healthy(&findings)]);
    all.extend(buckets_scanned(report));

    let features: &[&str] = match report.external_store {
        Some(_) => &["External"],
        None => &["Changefeed", "Versioning", "ObjectLock"],
    };
    SiteStatus {
        observed_generation: i64::try_from(object.generation).ok(),
        conditions: conditions(all, object, view.now),
        leader: Some(view.leader.into()),
        leader_epoch: Some(view.leader_epoch),
        software_version: Some(storage_core::release::name().into()),
        identity: site.map(|site| spiffe_id(&site.trust_domain, &site.site_id)),
        certificate_not_after: report.certificate.map(|validity| time(validity.expires_at)),
        store_features: features.iter().map(|feature| (*feature).into()).collect(),
        tolerated_drive_failures,
    }
}

/// Returns the reason code and the message if peers refuse the certificate of the peer listener.
fn unusable_certificate(view: &View<'_>, site: &SiteDoc) -> Option<(&'static str, String)> {
    let subject = format!("spec.listener.tlsSecretRef: tls.crt of Secret {}", site.tls_secret);

    let own = spiffe_id(&site.trust_domain, &site.site_id);
    if let Some(uri) = view.report.certificate_uri.as_ref().filter(|uri| **uri != own) {
        let why = format!("{subject} was issued for {uri}, but this site is {own}; reissue it with this site's URI");
        return Some(("InvalidCertificate", why));
    }

    let expired = view.report.certificate.filter(|validity| validity.expires_at <= view.now)?;
    Some(("CertificateExpired", format!("{subject} expired at {}; renew it", utc(expired.expires_at))))
}

/// The condition CertificateValid, for all certificates this process shows. It names every certificate that is
/// about to expire, the first to expire first.
fn certificates(view: &View<'_>) -> ConditionDraft {
    let kind = "CertificateValid";
    let own = view.report.certificate.map(|holds| ("the peer listener's", holds));
    let others = view.report.other_certificates.iter().map(|other| (&*other.whose, other.holds));
    let mut late: Vec<_> = own.into_iter().chain(others).filter(|(_, c)| c.is_late(view.now)).collect();
    late.sort_by_key(|(_, c)| c.expires_at);

    let Some((_, first)) = late.first() else {
        return match own {
            Some(_) => verdict(kind, "True", "Valid", ""),
            None => verdict(kind, "Unknown", "NotRead", "the peer listener's tls.crt contains no site identity"),
        };
    };

    let reason = if first.expires_at <= view.now { "Expired" } else { "Expiring" };
    let message = |(whose, c): &(&str, Validity)| {
        let holds = if c.expires_at <= view.now { "expired" } else { "expires" };
        let end = utc(c.expires_at);
        format!("{whose} certificate {holds} at {end} and has less than a quarter of its lifetime left; renew it")
    };
    verdict(kind, "False", reason, late.iter().map(message).collect::<Vec<_>>().join("; "))
}
