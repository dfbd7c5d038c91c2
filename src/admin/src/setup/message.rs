//! The requests and responses that two sites exchange to join, set up replication and leave, and the validation of the
//! values in them.
use super::replication::side::Side;
use super::replication::terms::ReplicationTerms;
use super::replication::verdict::Difference;
use isthmus_config::setup::documents;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use storage_s3::provision::settings::{BucketSettings, Fingerprint};

/// The details that a site sends about itself, from which the other site writes a Peer resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The site ID.
    pub site: String,
    /// The `host:port` of the site's peer listener.
    pub endpoint: String,
    /// A DNS name or IP address in the site's certificate.
    pub server_name: String,
    /// The URI SAN in the site's certificate.
    pub identity: String,
    /// The CA of the site's certificate, as PEM.
    pub ca: String,
}

/// The options of a peer's `isthmus replicate` command, with the settings of the peer's bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proposal {
    /// The requested replication, from the requesting site's point of view.
    pub terms: ReplicationTerms,
    pub settings: BucketSettings,
}

/// A request from one site to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// An invited site asks to join with its token.
    Join { proof: Vec<u8>, me: Introduction, clock_millis: u64 },
    /// The inviting site connects back to check that the joining site is reachable.
    Ring { proof: Vec<u8> },
    /// A peer wants to send a bucket here, and asks this site to create the bucket and give it write access.
    Offer {
        bucket: String,
        /// Repeats a setting of the proposal, because a site on 0.4.0 requires the field.
        object_lock: bool,
        proposal: Proposal,
    },
    /// A peer asks this site to replicate the bucket to it, and has already granted this site write access.
    SendBack { bucket: String, proposal: Proposal },
    /// A peer asks for the state of a bucket's replication at this site.
    Describe {
        bucket: String,
        /// False only from a site on 0.4.0, which compares `version_deletes` in the answer with that of its own grant.
        #[serde(default)]
        ignores_version_deletes: bool,
    },
    /// A peer asks whether its `terms` would change a resource here that Git, Helm or another manager owns.
    Manager { bucket: String, terms: ReplicationTerms },
    /// A peer wants to know which of its users, groups, policies and keys differ here.
    Compare { salt: String, fingerprints: Vec<Fingerprint> },
    /// A peer is leaving.
    Leave,
}

/// The response to a [`Question`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The response to `Join`: the inviting site's details, and the files or objects that it wrote.
    Welcome { proof: Vec<u8>, me: Introduction, you_at: String, files: Vec<String> },
    /// The response to `Ring`, which proves that the joining site knows the token's secret.
    Here { proof: Vec<u8> },
    /// The response to `Describe`. It is `None` if the bucket does not exist or is not shared with the peer.
    Described(Option<Box<Side>>),
    /// The response to `Manager`. `known_as` is the name of the Peer resource for the requesting site.
    Manager { managed_by: Option<String>, known_as: String },
    /// The response to `Compare`: the position in the request of each account that differs here, and how it differs.
    Compared(Vec<(usize, Difference)>),
    /// The request needs the matching `isthmus replicate` command at the responding site. `known_as` is the name of its
    /// Peer resource for the requesting site.
    NeedsConsent { known_as: String },
    /// The request succeeded, and these files or objects were changed.
    Done { files: Vec<String> },
    /// The request was refused. The message says why, and what to do.
    Refused(String),
}

/// Whether a text is a valid site ID.
pub fn is_site(name: &str) -> bool {
    let is_letter = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    (1..=32).contains(&name.len())
        && name.bytes().all(|b| is_letter(b) || b == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// Whether a text can be the name of a Peer resource.
pub fn is_resource_name(name: &str) -> bool {
    is_host(name) && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !name.contains([':', '[', ']', '_'])
}

/// Whether a text is `host:port`, with a host name or an IP address.
pub fn is_endpoint(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| port.parse::<u16>().is_ok_and(|port| port > 0) && is_host(host))
}

/// Whether a text is an IP address or a host name. Docker gives containers names with underscores.
fn is_host(host: &str) -> bool {
    let ip = host.trim_start_matches('[').trim_end_matches(']');
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    ip.parse::<std::net::IpAddr>().is_ok() || (host.len() <= 253 && host.split('.').all(is_label))
}

impl Introduction {
    /// Returns the manifest of a Peer for this site, whose CA is in `secret`.
    pub(super) fn manifest(&self, secret: &str) -> String {
        let Introduction { site, endpoint, server_name, identity, .. } = self;
        documents::peer(&documents::Peer { site, endpoint, server_name, identity, secret })
    }

    /// Parses the site's CA certificates.
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(self.ca.as_bytes()).filter_map(Result::ok).collect()
    }

    /// Validates the fields, which come from another site and end up in a manifest and in file names.
    ///
    /// # Errors
    /// A field is invalid.
    pub fn check(&self) -> Result<(), String> {
        let is_plain = |text: &str| text.len() <= 2048 && text.bytes().all(|b| b.is_ascii_graphic() && b != b'"');
        let wrong = match () {
            () if !is_site(&self.site) => "siteID",
            () if !is_endpoint(&self.endpoint) => "endpoint",
            () if !is_host(&self.server_name) => "server name",
            () if !self.identity.starts_with("spiffe://") || !is_plain(&self.identity) => "identity",
            () if self.authorities().is_empty() => "CA",
            () => return Ok(()),
        };
        Err(format!("the other site sent an invalid {wrong}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn nothing_from_outside_gets_into_a_document_unchecked() {
        let ca = isthmus_support::certificate::authority("fra").unwrap().pem();
        let good = Introduction {
            site: "fra".into(),
            endpoint: "10.0.0.4:8443".into(),
            server_name: "fra.isthmus.internal".into(),
            identity: "spiffe://fra.isthmus.internal/site/fra/replicator".into(),
            ca,
        };
        assert_eq!(good.check(), Ok(()));
        assert_eq!(Introduction { endpoint: "[::1]:8443".into(), ..good.clone() }.check(), Ok(()));
        for bad in [
            Introduction { site: "../fra".into(), ..good.clone() },
            Introduction { site: "Fra".into(), ..good.clone() },
            Introduction { endpoint: "fra:0".into(), ..good.clone() },
            Introduction { endpoint: "fra\n:8443".into(), ..good.clone() },
            Introduction { server_name: "a b".into(), ..good.clone() },
            Introduction { identity: "spiffe://fra\"\nx: y".into(), ..good.clone() },
            Introduction { ca: "x".into(), ..good.clone() },
        ] {
            assert!(bad.check().is_err(), "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_question_or_none(bytes in any::<Vec<u8>>()) {
            let _ = serde_json::from_slice::<Question>(&bytes);
            let _ = serde_json::from_slice::<Answer>(&bytes);
        }
    }
}
