//! Checks whether a peer's S3 endpoint accepts this site's clients: their region, domains, host names and identity providers.
//!
//! The asking site sends its own settings, and the peer answers only with those that it does not match.
use super::ReadinessCheck;
use super::readiness::{Gap, GapKind};
use crate::setup::error::Error;
use crate::setup::replication::verdict::Difference;
use crate::setup::{bytes, unexpected};
use isthmus_rule::PeerDoc;
use serde::{Deserialize, Serialize};
use storage_s3::provision::endpoint::EndpointSettings;

/// Every store accepts signatures for this region.
const DEFAULT_REGION: &str = "us-east-1";
/// The most differences that are accepted from a peer.
const GAPS_MAX: usize = 1_000;

#[derive(Serialize, Deserialize)]
pub(in crate::setup) struct Request {
    pub(in crate::setup) compare_endpoint: EndpointSettings,
}

impl ReadinessCheck<'_> {
    /// Returns the settings of this site's endpoint that the peer does not match.
    pub(in crate::setup) async fn endpoint_gaps(self, peer: &PeerDoc) -> Result<Vec<Gap>, Error> {
        let request = Request { compare_endpoint: self.endpoint_settings().await? };
        let answer = self.local.exchange(peer, bytes(&request)).await?;
        let gaps = serde_json::from_slice::<Vec<Gap>>(&answer).ok().filter(|gaps| gaps.len() <= GAPS_MAX);
        gaps.ok_or_else(|| unexpected(&answer, &peer.name))
    }

    pub(in crate::setup) async fn compare_endpoint(
        self,
        peer: &str,
        wanted: &EndpointSettings,
    ) -> Result<Vec<Gap>, Error> {
        self.may_compare(peer)?;
        let offered = self.endpoint_settings().await?;
        Ok(gaps((&self.local.peer(peer)?.site_id, wanted), (&self.local.own()?.site_id, &offered)))
    }

    async fn endpoint_settings(self) -> Result<EndpointSettings, Error> {
        let settings = match &self.local.provisioning {
            Some(store) => store.endpoint_settings().await?,
            None => None,
        };
        let site = self.local.own()?.site_id;
        settings.ok_or_else(|| Error::Unsupported(format!("the store of {site} is external")))
    }
}

/// Returns what the clients of the site `from` would miss at the site `to`. Pure.
fn gaps((from, wanted): (&str, &EndpointSettings), (to, offered): (&str, &EndpointSettings)) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let mut add = |kind: GapKind, name: &str, state: Difference| {
        gaps.push(Gap { kind: kind.into(), name: name.into(), bucket: None, state });
    };
    if !offered.accepts_any_region && wanted.region != offered.region && wanted.region != DEFAULT_REGION {
        add(GapKind::Region, &wanted.region, Difference::Different);
    }
    if !offered.accepts_any_region && wanted.accepts_any_region {
        add(GapKind::StoreSetting, "minio_compatibility", Difference::Missing);
    }
    // The counterpart of s3.fra.example.org is s3.ams.example.org.
    let serves = |names: &[String], name: &str| covers(names, name) || covers(names, &name.replace(from, to));
    for domain in wanted.domains.iter().filter(|domain| !serves(&offered.domains, domain)) {
        add(GapKind::Domain, domain, Difference::Missing);
    }
    match (&wanted.certificate_names, &offered.certificate_names) {
        (None, None) => {}
        (Some(_), None) => add(GapKind::StoreSetting, "s3_tls_dir", Difference::Missing),
        (None, Some(_)) => add(GapKind::StoreSetting, "s3_tls_dir", Difference::OnlyAtPeer),
        (Some(names), Some(served)) => {
            // No bundle can cover both sites if only one names its CA.
            match (&wanted.ca_bundle, &offered.ca_bundle) {
                (Some(_), None) => add(GapKind::Authority, "ca.crt", Difference::Missing),
                (None, Some(_)) => add(GapKind::Authority, "ca.crt", Difference::OnlyAtPeer),
                _ => {}
            }
            for name in names.iter().filter(|name| !is_internal(name) && !serves(served, name)) {
                add(GapKind::CertificateName, name, Difference::Missing);
            }
        }
    }
    for (issuer, digest) in &wanted.issuers {
        match offered.issuers.get(issuer) {
            None => add(GapKind::IdentityProvider, issuer, Difference::Missing),
            Some(other) if other != digest => add(GapKind::IdentityProvider, issuer, Difference::Different),
            Some(_) => {}
        }
    }
    gaps
}

/// Whether one of `names` is `name`, or a wildcard for its first label.
fn covers(names: &[String], name: &str) -> bool {
    let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
    names.iter().any(|other| other == name || Some(other) == wildcard.as_ref())
}

/// Whether a name resolves only on one machine or in one cluster, so that it cannot move to another site.
fn is_internal(name: &str) -> bool {
    !name.contains('.') || name.ends_with(".svc") || name.ends_with(".cluster.local")
}
