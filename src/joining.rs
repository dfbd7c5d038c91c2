//! How two sites become peers with a line at each, how one offers a bucket to the other, and takes its users.
//!
//! It writes the documents that a person would have written, to a folder or an API server (`joining/documents.rs`); the
//! replicator reads them as any others. The other end is asked with `peer/visit.rs`. Started by `role/replication.rs`; the verbs reach it at the local
//! socket (`joining/requests.rs`).
pub mod access;
mod by_file;
mod cluster;
mod consent;
mod decide;
mod documents;
mod folder;
mod half;
mod invite;
mod leave;
pub mod message;
mod offer;
pub mod readiness;
mod replicate;
pub mod requests;
pub mod side;
pub mod terms;
pub mod token;
mod users;
pub mod verdict;

use crate::peer::visit::{self, Channel, Host, Reception, Visitor};
use crate::report::SiteReport;
use crate::rule::refs::Refs;
use crate::rule::watch_folder::Snapshot;
use crate::rule::{PeerDoc, SiteDoc};
use crate::setup::documents::trust_domain;
use crate::store::{Administration, Provisioning, Store};
use crate::words::printable;
use async_trait::async_trait;
pub use cluster::Objects;
pub use documents::{Documents, Mode, RuleChange};
pub use folder::Folder;
use message::{Answer, Introduction, Question};
pub use message::{is_endpoint, is_site};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_engine::clock::Clock;
use storage_engine::identity::Identity;
use token::Secret;
use tokio::sync::watch;

/// A document is in force about a second after it was written; a slow drive may need more.
const IN_FORCE_MAX: Duration = Duration::from_secs(10);

/// The refusal of a question that this version does not know. Later versions recognize an older peer by this exact text.
const UNKNOWN_QUESTION: &str = "this site does not know that question; upgrade it";

/// One site's side of it.
pub struct Joining {
    /// Name of the Site document.
    pub site: String,
    /// Where documents are written.
    pub documents: Arc<dyn Documents>,
    /// Folder of the invitations that may still be used.
    pub invitations: PathBuf,
    pub rules: watch::Receiver<Snapshot>,
    pub refs: Refs,
    /// The certificate of the peer listener.
    pub identity: Arc<Identity>,
    pub store: Arc<dyn Store>,
    /// The users of the store.
    pub accounts: Option<Arc<dyn Administration>>,
    /// Describes and creates the store's buckets.
    pub provisioning: Option<Arc<dyn Provisioning>>,
    /// The present state of the site's peers and links.
    pub report: Box<dyn Fn() -> SiteReport + Send + Sync>,
    /// When the next comparison of accounts may be answered; `None`: at once.
    pub comparing: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    pub clock: Arc<dyn Clock>,
    /// Secret of the token by which this site joins right now: who knows it may call back.
    pub expected: Mutex<Option<Secret>>,
    /// Held while this site joins, or changes its grants, rules or consents, so that such changes do not interleave.
    pub turn: tokio::sync::Mutex<()>,
}

impl Joining {
    fn own(&self) -> Result<SiteDoc, String> {
        self.rules.borrow().rules.sites.get(&self.site).cloned().ok_or_else(|| "the Site document is gone".into())
    }

    fn peer(&self, name: &str) -> Result<PeerDoc, String> {
        let snapshot = self.rules.borrow();
        let known = || snapshot.rules.peer_names().cloned().collect::<Vec<_>>().join(", ");
        snapshot.rules.peers.get(name).cloned().ok_or_else(|| match known() {
            all if all.is_empty() => {
                format!("there is no peer {name}, nor any other; one joins by: isthmus invite {name}")
            }
            all => format!("no site is a peer {name} here; there are: {all}"),
        })
    }

    /// How this site introduces itself.
    async fn me(&self) -> Result<Introduction, String> {
        let own = self.own()?;
        let ca = self.refs.tls(&own.tls_secret).map_err(|e| e.to_string())?.ca;
        let ca = tokio::fs::read_to_string(&ca).await.map_err(|e| format!("read {}: {e}", ca.display()))?;
        // A certificate that `isthmus site` made holds for this name, whatever address the site has.
        let has_own_name = own.trust_domain == trust_domain(&own.site_id);
        let server_name = if has_own_name { own.trust_domain } else { host_of(&own.advertised_endpoint) };
        let identity = self.identity.uri().ok_or("the certificate of this site names nobody")?;
        Ok(Introduction { site: own.site_id, endpoint: own.advertised_endpoint, server_name, identity, ca })
    }

    /// Asks a peer a question that every version knows.
    async fn ask(&self, peer: &PeerDoc, question: &Question) -> Result<Answer, String> {
        self.ask_if_known(peer, question).await?.ok_or_else(|| format!("{} says: {UNKNOWN_QUESTION}", peer.name))
    }

    /// Asks a peer, as this site; `None`: it runs a version that does not know the question.
    async fn ask_if_known(&self, peer: &PeerDoc, question: &Question) -> Result<Option<Answer>, String> {
        let site = self.own()?;
        let files = self.refs.towards(&site, peer).map_err(|e| e.to_string())?;
        let identity = Identity::load(files).await.map_err(|e| e.to_string())?;
        let mut settings = (*identity.configs().client).clone();
        settings.alpn_protocols = vec![visit::ASK.into()];
        let answer = visit::ask(&peer.endpoint, &peer.server_name, settings, |_| bytes(question)).await;
        let (answer, host) = answer.map_err(|e| format!("{} does not answer at {}: {e}", peer.name, peer.endpoint))?;
        let named = storage_engine::identity::subject_of(Some(&host.certificates)).map_err(|e| e.to_string())?;
        if !peer.identities.contains(&named.uri) {
            return Err(format!("who answers at {} is {}, not {}", peer.endpoint, named.uri, peer.name));
        }
        match serde_json::from_slice(&answer) {
            Ok(Answer::Refused(why)) if why == UNKNOWN_QUESTION => Ok(None),
            _ => read(&answer, &peer.name).map(Some),
        }
    }

    /// Waits until the documents say so.
    ///
    /// # Errors
    /// They do not: a document that was written is not accepted.
    async fn in_force(&self, is_so: impl Fn(&Snapshot) -> bool) -> Result<(), String> {
        let mut rules = self.rules.clone();
        let waiting = rules.wait_for(|snapshot| is_so(snapshot));
        match tokio::time::timeout(IN_FORCE_MAX, waiting).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err("the documents were written, but are not in force; `isthmus status` says why".into()),
        }
    }
}

#[async_trait]
impl Reception for Joining {
    async fn answer(&self, visitor: Visitor, question: Vec<u8>) -> Vec<u8> {
        let answer = match (serde_json::from_slice(&question), &visitor.peer) {
            (Ok(Question::Join { proof, me, clock_millis }), None) => {
                self.welcome(&visitor, &proof, me, clock_millis).await
            }
            (Ok(Question::Ring { proof }), None) => self.here(&visitor.channel, &proof),
            (Ok(Question::Offer { bucket, object_lock, proposal }), Some(peer)) => {
                self.take(&peer.peer, &bucket, object_lock, proposal).await
            }
            (Ok(Question::SendBack { bucket, proposal }), Some(peer)) => {
                self.send_back(&peer.peer, &bucket, proposal).await
            }
            (Ok(Question::Describe { bucket }), Some(peer)) => self.describe(&peer.peer, &bucket).await,
            (Ok(Question::Compare { salt, fingerprints }), Some(peer)) => {
                self.compare(&peer.peer, &salt, &fingerprints).await
            }
            (Ok(Question::Users), Some(peer)) => self.give_users(&peer.peer).await,
            (Ok(Question::Leave), Some(peer)) => self.let_go(&peer.peer).await,
            _ => Err(UNKNOWN_QUESTION.into()),
        };
        let answer = answer.unwrap_or_else(|why| {
            tracing::info!(from = %visitor.from, why, "A site that asked was refused.");
            Answer::Refused(why)
        });
        serde_json::to_vec(&answer).expect("an answer has plain fields")
    }
}

/// Reads an answer; a refusal is an error.
fn read(answer: &[u8], from: &str) -> Result<Answer, String> {
    match serde_json::from_slice(answer) {
        Ok(Answer::Refused(why)) => Err(format!("{from} says: {}", printable(&why))),
        Ok(Answer::Done { files }) => Ok(Answer::Done { files: files.iter().map(|file| printable(file)).collect() }),
        Ok(answer) => Ok(answer),
        Err(_) => Err(format!("{from} answers something that this version does not know; upgrade the older site")),
    }
}

/// The host of `host:port`.
fn host_of(endpoint: &str) -> String {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']').into()
}

/// Checks that a site that was called is the one that introduced itself: as the lines to it will do.
fn check_host(host: &Host, introduced: &Introduction, now_millis: u64) -> Result<(), String> {
    let wrong = |why: String| format!("the certificate of {} does not hold: {why}", introduced.site);
    visit::check(&host.certificates, introduced.authorities(), &introduced.server_name, now_millis).map_err(wrong)?;
    let subject = storage_engine::identity::subject_of(Some(&host.certificates)).map_err(|e| wrong(e.to_string()))?;
    if subject.uri != introduced.identity {
        return Err(wrong(format!("it names {}", subject.uri)));
    }
    Ok(())
}

/// A question as bytes.
fn bytes(question: &Question) -> Vec<u8> {
    serde_json::to_vec(question).expect("a question has plain fields")
}

/// Proves the secret to the other end; see [`token::prove`].
fn proof(secret: &Secret, role: &str, channel: &Channel) -> Vec<u8> {
    token::prove(secret, role, channel)
}
