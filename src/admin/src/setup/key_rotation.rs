//! Runs `isthmus peer rotate-key`: replaces the site's key and CA, and has the peers trust only the new CA.
//!
//! The site switches first, and then announces the CA with a former key, also to a peer that returns or is restored later.
//! That key may have leaked, so a peer accepts the CA only if the server at the site's known address already uses it.
use super::error::Error;
use super::message::{Answer, Question};
use super::{LocalSite, bytes, host_of, read};
use futures::future::join_all;
use isthmus_config::setup::{OWN_TLS, documents, peer_key};
use isthmus_peer::visit::settings_to_join;
use isthmus_rule::PeerDoc;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::poll_interval;
use storage_core::identity::IdentityFiles;
use storage_core::worker::{self, Worker};

/// The time between announcements to a peer that is down or has not accepted the CA.
const INTERVAL: Duration = Duration::from_secs(10);
/// The time limit for one peer, with all former keys.
const ANNOUNCEMENT_MAX: Duration = Duration::from_secs(15);

#[derive(Serialize, Deserialize)]
pub(super) struct Announcement {
    replace_ca: String,
}

/// The response to `isthmus peer rotate-key`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct KeyRotated {
    /// The new CA certificate, as PEM.
    pub ca: String,
    /// The peers that refuse the former key.
    pub confirmed: Vec<String>,
    /// The peers that may still accept it, each with the reason.
    pub pending: BTreeMap<String, String>,
}

/// The service that replaces the site's key.
pub struct Rotation {
    pub local: Arc<LocalSite>,
    /// Whether the site's Secrets are files that it may write.
    pub owns_secrets: bool,
    /// Whether the replicator presents a certificate to its store.
    pub has_separate_store: bool,
}

impl Rotation {
    /// Returns the directory of the site's key, if isthmus may replace it.
    fn directory(&self) -> Result<PathBuf, Error> {
        let own = self.local.own()?;
        let is_shared = |peer: &PeerDoc| peer.ca.is_secret && peer.ca.name == OWN_TLS || peer.client_secret.is_some();
        let why = if !self.owns_secrets {
            "the replicator may not write Secrets"
        } else if own.tls_secret != OWN_TLS || own.trust_domain != documents::trust_domain(&own.site_id) {
            "`isthmus serve` did not generate this site's certificate"
        } else if self.has_separate_store && own.api_secret == OWN_TLS {
            "the store relies on this site's CA too"
        } else if self.local.rules.borrow().peers.values().any(is_shared) {
            "a Peer uses this site's CA, or a client certificate of its own"
        } else {
            return self.local.refs.folder(true, OWN_TLS).map_err(Error::unavailable);
        };
        Err(Error::Unsupported(format!(
            "cannot replace the key, because {why}. Put a new certificate and key into Secret {}. At each peer, replace \
             the CA in tls.caRef, or revoke the old certificate with tls.crlRef",
            own.tls_secret
        )))
    }

    pub(super) async fn rotate(&self) -> Result<KeyRotated, Error> {
        let local = &self.local;
        let own = local.own()?;
        {
            let _turn = local.turn.lock().await;
            peer_key::replace(&self.directory()?, &own.site_id, &host_of(&own.advertised_endpoint))
                .map_err(|error| Error::Unavailable(format!("{error:#}")))?;
            local.identity.reload().await.map_err(Error::unavailable)?;
        }
        self.announce(&BTreeSet::new()).await
    }

    /// Repeats the announcement until the future is dropped. A peer that is down may have been restored with the former CA.
    pub async fn run(self: Arc<Self>) {
        let mut worker = None;
        let mut settled = BTreeSet::new();
        let mut known_keys = Vec::new();
        loop {
            tokio::time::sleep(poll_interval(INTERVAL)).await;
            let keys = self.directory().map(|directory| peer_key::former(&directory)).unwrap_or_default();
            if keys.is_empty() {
                continue;
            }
            let peers = (self.local.report)().peers;
            settled.retain(|peer| keys == known_keys && peers.iter().any(|it| it.peer == *peer && it.is_up));
            known_keys = keys;
            let pass = async {
                let outcome = self.announce(&settled).await.unwrap_or_default();
                outcome.pending.values().for_each(worker::postpone);
                outcome.confirmed
            };
            let confirmed = worker.get_or_insert_with(|| Worker::start("peer-key")).pass(pass).await;
            settled.extend(confirmed);
        }
    }

    async fn announce(&self, except: &BTreeSet<String>) -> Result<KeyRotated, Error> {
        let mut outcome = KeyRotated { ca: self.local.own_introduction().await?.ca, ..KeyRotated::default() };
        let mut peers = Vec::from_iter(self.local.rules.borrow().peers.values().map(PeerDoc::without_grants));
        peers.retain(|peer| !except.contains(&peer.name));
        let mut calls = Vec::new();
        for peer in &peers {
            calls.push(tokio::time::timeout(ANNOUNCEMENT_MAX, self.announce_to(peer, &outcome.ca)));
        }
        let answers = join_all(calls).await;
        for (peer, answer) in peers.into_iter().zip(answers) {
            match answer.unwrap_or_else(|_| Err(Error::Unreachable(format!("{} did not answer", peer.name)))) {
                Ok(()) => outcome.confirmed.push(peer.name),
                Err(error) => _ = outcome.pending.insert(peer.name, error.to_string()),
            }
        }
        Ok(outcome)
    }

    /// Tries the keys from the oldest to the present one, until the peer accepts the connection.
    async fn announce_to(&self, peer: &PeerDoc, ca: &str) -> Result<(), Error> {
        let local = &self.local;
        let question = bytes(&Announcement { replace_ca: ca.into() });
        let authorities = vec![local.refs.bundle(peer).map_err(Error::unavailable)?];
        for directory in peer_key::former(&self.directory()?) {
            let files = IdentityFiles { authorities: authorities.clone(), ..IdentityFiles::in_folder(&directory) };
            if let Ok(answer) = local.exchange_as(files, peer, question.clone()).await {
                return read(&answer, &peer.name).map(drop);
            }
        }
        let answer = local.exchange(peer, question).await?;
        read(&answer, &peer.name).map(drop)
    }
}

/// The service that replaces a peer's CA when the peer announces a new one.
#[derive(Clone, Copy)]
pub(super) struct PeerCas<'a> {
    pub(super) local: &'a LocalSite,
}

impl PeerCas<'_> {
    pub(super) async fn answer_announcement(self, peer: &str, announcement: &Announcement) -> Result<Answer, Error> {
        self.replace_ca(peer, &isthmus_report::endpoints::bundle([&*announcement.replace_ca])).await?;
        Ok(Answer::Done { files: Vec::new() })
    }

    async fn replace_ca(self, name: &str, ca: &str) -> Result<(), Error> {
        let _turn = self.local.turn.lock().await;
        let peer = self.local.peer(name)?;
        if self.local.introduction_of(name).await.is_none_or(|known| known.ca != ca) {
            self.check_new_ca(&peer, ca).await?;
            let mut line = self.local.audit_for(name, "ReplacePeerCA", &peer.site_id);
            line.changes.push(self.local.documents.put_file(&peer.ca, ca).await.map_err(Error::resources)?);
            line.finish(200, "");
            tracing::info!(peer = name, "A peer replaced its key and its CA.");
        }
        self.local.identity.reload().await.map(drop).map_err(Error::unavailable)
    }

    async fn check_new_ca(self, peer: &PeerDoc, ca: &str) -> Result<(), Error> {
        let name = &peer.name;
        if let Some(manager) = self.local.manager_of_peer(name).await? {
            return Err(Error::Conflict(format!("Peer {name} is managed by {manager}")));
        }
        let is_shared = self.local.rules.borrow().peers.values().any(|it| it.name != *name && it.ca == peer.ca);
        if is_shared || peer.crl.is_some() || peer.ca.name == self.local.own()?.tls_secret {
            return Err(Error::Conflict(format!("the CA of Peer {name} has a revocation list, or other users")));
        }
        // The connection below proves only one CA of a bundle.
        let mut roots = rustls::RootCertStore::empty();
        let parsed = roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
        if parsed != (1, 0) || ca.matches("-----BEGIN").count() != 1 {
            return Err(Error::Invalid("expected exactly one CA certificate".into()));
        }
        // Only the handshake matters. The peer refuses the request itself.
        let ring = bytes(&Question::Ring { proof: Vec::new() });
        self.local.visit(peer, settings_to_join(Some(roots)), ring).await.map(drop)
    }
}
