//! What two sites say to each other to become peers, to offer a bucket, and to part; and the checks of what came from
//! outside. Pure.
use super::side::Side;
use super::terms::Terms;
use super::verdict::Difference;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use storage_engine::account::Made;
use storage_engine::s3::provision::settings::{BucketSettings, Fingerprint};

/// A site introduces itself: all that a Peer document needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// Its siteID.
    pub site: String,
    /// `host:port` of its peer listener.
    pub endpoint: String,
    /// A DNS name or IP address in its certificate.
    pub server_name: String,
    /// The URI in its certificate.
    pub identity: String,
    /// PEM: the CA of its certificate.
    pub ca: String,
}

/// The command that a peer runs, and its bucket. Earlier versions neither send nor read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proposal {
    /// From the asking site's point of view.
    pub terms: Terms,
    pub settings: BucketSettings,
}

/// What is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// A site wants to join by a token.
    Join { proof: Vec<u8>, me: Introduction, clock_millis: u64 },
    /// The inviting site calls back, to find out whether it can.
    Ring { proof: Vec<u8> },
    /// A peer wants to send a bucket here: to be made, with a grant to write.
    Offer {
        bucket: String,
        object_lock: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proposal: Option<Proposal>,
    },
    /// A peer that has written its grant wants the bucket sent to it.
    SendBack {
        bucket: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proposal: Option<Proposal>,
    },
    /// A peer wants this site's side of a bucket's replication.
    Describe { bucket: String },
    /// A peer wants to know which of its users, groups, policies and keys differ here.
    Compare { salt: String, fingerprints: Vec<Fingerprint> },
    /// A peer wants the users that verbs made here, with their secrets.
    Users,
    /// A peer is leaving.
    Leave,
}

/// What is answered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// To `Join`: the site that invited, and what it wrote.
    Welcome { proof: Vec<u8>, me: Introduction, you_at: String, files: Vec<String> },
    /// To `Ring`.
    Here { proof: Vec<u8> },
    /// To `Users`.
    Users(Made),
    /// To `Describe`; `None`: the bucket is not shared with the peer, or does not exist.
    Described(Option<Box<Side>>),
    /// To `Compare`: the position of each fingerprint that differs.
    Compared(Vec<(usize, Difference)>),
    /// To a proposal: the mirrored command must run at the answering site, whose Peer for the asking site has this name.
    NeedsConsent { known_as: String },
    /// To everything else: what was written or made there.
    Done { files: Vec<String> },
    /// Why not, and what to do.
    Refused(String),
}

/// A siteID, as documents have it.
pub fn is_site(name: &str) -> bool {
    let is_letter = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    (1..=32).contains(&name.len())
        && name.bytes().all(|b| is_letter(b) || b == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// Whether a text can be the name of a Peer resource.
pub fn is_resource_name(name: &str) -> bool {
    is_host(name) && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !name.contains([':', '[', ']'])
}

/// `host:port` with a host name or an IP address.
pub fn is_endpoint(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| port.parse::<u16>().is_ok_and(|port| port > 0) && is_host(host))
}

fn is_host(host: &str) -> bool {
    let ip = host.trim_start_matches('[').trim_end_matches(']');
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    ip.parse::<std::net::IpAddr>().is_ok() || (host.len() <= 253 && host.split('.').all(is_label))
}

impl Introduction {
    /// The certificates of its CA.
    pub fn authorities(&self) -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(self.ca.as_bytes()).filter_map(Result::ok).collect()
    }

    /// Checks what is going to stand in a document and in file names.
    ///
    /// # Errors
    /// What cannot be.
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
        Err(format!("the other site introduces itself with a {wrong} that cannot be"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn nothing_from_outside_gets_into_a_document_unchecked() {
        let ca = crate::certificate::authority("fra").unwrap().pem();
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
