//! The commands that change a site's resources, and the requests with which sites do that for each other.
//!
//! Commands arrive on the admin socket (`requests`), and the requests of other sites at `reception`. Both call a service, which
//! writes ordinary resources to a directory or an API server (`resources`). The replicator loads them like any others.
//!
//! | Module | Job |
//! |---|---|
//! | `joining` | Invites, joins and removes peers |
//! | `replication` | Sets up the replication of one bucket |
//! | `site_replication` | Sets up the replication of the whole site |
//! | `rules` | Edits single rules and settings, for the admin API and PutBucketReplication |
//! | `failover` | Writes failover groups, and checks whether a peer can take over |
//! | `users` | Copies users from peers, and compares users and keys |
//! | `migration` | Edits migrations |
//! | `key_rotation` | Replaces the site's key, and the CAs of its peers |
//!
//! [`LocalSite`] has what all of them need, and returns each service, as in `local.joining().invite(..)`.
pub mod access;
mod audit;
mod error;
pub mod failover;
pub mod joining;
pub mod key_rotation;
pub mod message;
pub mod migration;
mod reception;
pub mod replication;
pub mod requests;
mod resources;
pub mod rules;
pub mod site_replication;
mod standbys;
pub mod users;

use error::Error;
use failover::ReadinessCheck;
use isthmus_backend::audit::PendingEntry;
use isthmus_backend::audit_bucket::AuditBucket;
use isthmus_backend::{ProvisionAnswer, ProvisionRequest, Provisioning, Store};
use isthmus_config::setup::documents::trust_domain;
use isthmus_peer::visit::{self, Host};
use isthmus_report::SiteReport;
use isthmus_report::capability::Capability;
use isthmus_rule::refs::Refs;
use isthmus_rule::{PeerDoc, Resources, SiteDoc};
use isthmus_support::words::printable;
use joining::{Invitations, Joining};
use key_rotation::PeerCas;
use message::{Answer, Introduction, Question};
pub use message::{is_endpoint, is_site};
use migration::Migrations;
use reception::PeerRequests;
use replication::{Consents, Replication};
pub use resources::cluster::Objects;
pub use resources::documents::{Documents, Mode, RuleChange};
pub(crate) use resources::folder::managers;
pub use resources::folder::{Folder, advertise};
pub use resources::stored::{Inventory, StoredResource};
use rules::RuleEditor;
use site_replication::SiteReplication;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::identity::{Identity, IdentityFiles};
use storage_core::text_file;
use storage_object::audit::AuditEntry;
use storage_object::cluster::{NodeReport, NodeRole};
use storage_s3::provision::settings::BucketSettings;
use tokio::sync::watch;
use users::{UserState, Users};

/// How long to wait for a written resource to become active. It usually takes a second, but longer on a slow drive.
const IN_FORCE_MAX: Duration = Duration::from_secs(10);

/// The error for a request that this version does not know. Other releases recognize it by this exact text.
const UNKNOWN_QUESTION: &str = "this site does not know that question; upgrade it";

/// This site as the services of this module see it: its resources, its store and its connections to peers.
pub struct LocalSite {
    /// The name of the Site resource.
    pub site: String,
    /// Where new and changed resources are written.
    pub documents: Arc<dyn Documents>,
    pub rules: watch::Receiver<Resources>,
    pub refs: Refs,
    /// The certificate of the peer listener.
    pub identity: Arc<Identity>,
    pub store: Arc<dyn Store>,
    /// Reads the settings of the local store's buckets and creates buckets.
    pub provisioning: Option<Arc<dyn Provisioning>>,
    /// Returns the current status of the site's peers and links.
    pub report: Box<dyn Fn() -> SiteReport + Send + Sync>,
    pub clock: Arc<dyn Clock>,
    /// A lock that serializes joining and changes to this site's rules, peer write permissions (grants) and pending
    /// `isthmus replicate` approvals (consents).
    pub turn: tokio::sync::Mutex<()>,

    // The state of the services. Its fields are private to each service's module.
    pub invitations: Invitations,
    pub consents: Consents,
    pub user_state: UserState,
}

/// The services. Each is only a reference to the site.
impl LocalSite {
    pub fn joining(&self) -> Joining<'_> {
        Joining { local: self }
    }

    fn replication(&self) -> Replication<'_> {
        Replication { local: self }
    }

    fn rule_editor(&self) -> RuleEditor<'_> {
        RuleEditor { local: self }
    }

    pub fn site_replication(&self) -> SiteReplication<'_> {
        SiteReplication { local: self }
    }

    fn readiness_check(&self) -> ReadinessCheck<'_> {
        ReadinessCheck { local: self }
    }

    pub fn users(&self) -> Users<'_> {
        Users { local: self }
    }

    fn migrations(&self) -> Migrations<'_> {
        Migrations { local: self }
    }

    fn peer_cas(&self) -> PeerCas<'_> {
        PeerCas { local: self }
    }

    fn peer_requests(&self) -> PeerRequests<'_> {
        PeerRequests { local: self }
    }
}

/// Returns the endpoint with the same port on the primary's machine, if `endpoint` is on the machine of a node that is gone.
fn on_running_node(endpoint: &str, nodes: &[NodeReport]) -> Option<String> {
    let (host, port) = endpoint.rsplit_once(':')?;
    let hosts = || nodes.iter().filter_map(|node| Some((node.address.rsplit_once(':')?.0, node.role)));
    hosts().find(|(own, role)| *own == host && matches!(role, NodeRole::Down | NodeRole::Removed))?;
    hosts().find(|(_, role)| *role == NodeRole::Primary).map(|(host, _)| format!("{host}:{port}"))
}

impl LocalSite {
    fn own(&self) -> Result<SiteDoc, Error> {
        let own = self.rules.borrow().sites.get(&self.site).cloned();
        own.ok_or_else(|| Error::NotFound("the Site resource no longer exists".into()))
    }

    fn peer(&self, name: &str) -> Result<PeerDoc, Error> {
        let snapshot = self.rules.borrow();
        let known = || snapshot.peer_names().cloned().collect::<Vec<_>>().join(", ");
        snapshot.peers.get(name).cloned().ok_or_else(|| match known() {
            all if all.is_empty() => Error::NotFound(format!(
                "peer {name} not found: this site has no peers; to add it, run: isthmus peer invite {name}"
            )),
            all => Error::NotFound(format!("peer {name} not found, or it is not an isthmus site; known peers: {all}")),
        })
    }

    /// Fails if the store of this site, or of a peer that `selects` accepts, is known to lack a capability.
    fn require(&self, capability: Capability, selects: impl Fn(&String) -> bool) -> Result<(), Error> {
        if !self.store.capabilities().contains(&capability) {
            return Err(Error::Unsupported(capability.refusal(&self.own()?.site_id)));
        }
        let lacking = (self.report)().peers.into_iter().find(|it| selects(&it.peer) && capability.is_missing_at(it));
        lacking.map_or(Ok(()), |it| Err(Error::Unsupported(capability.refusal(&it.peer))))
    }

    /// Returns the details that another site needs for a Peer resource of this one.
    async fn own_introduction(&self) -> Result<Introduction, Error> {
        let own = self.own()?;
        let ca = self.refs.tls(&own.tls_secret).map_err(Error::unavailable)?.ca;
        let ca = text_file::read_async(&ca)
            .await
            .map_err(|e| Error::Unavailable(format!("cannot read {}: {e}", ca.display())))?;
        // A certificate from `isthmus serve` is valid for the trust domain, whatever the site's address is.
        let has_own_name = own.trust_domain == trust_domain(&own.site_id);
        let server_name = if has_own_name { own.trust_domain } else { host_of(&own.advertised_endpoint) };
        let identity =
            self.identity.uri().ok_or_else(|| Error::Unavailable("this site's certificate has no URI SAN".into()))?;
        let nodes = (self.report)().store.and_then(|store| store.cluster).map(|it| it.nodes).unwrap_or_default();
        let endpoint = on_running_node(&own.advertised_endpoint, &nodes).unwrap_or(own.advertised_endpoint);
        Ok(Introduction { site: own.site_id, endpoint, server_name, identity, ca })
    }

    /// Returns how this site reaches and recognizes a peer.
    async fn introduction_of(&self, name: &str) -> Option<Introduction> {
        let peer = self.rules.borrow().peers.get(name)?.without_grants();
        let bundle = text_file::read_async(&self.refs.file(&peer.ca).ok()?).await.ok()?;
        Some(Introduction {
            site: peer.site_id,
            endpoint: peer.endpoint,
            server_name: peer.server_name,
            identity: peer.identities.first()?.clone(),
            ca: isthmus_report::endpoints::bundle([&*bundle]),
        })
    }

    /// Returns who manages a Peer, or `None` if isthmus may change it.
    async fn manager_of_peer(&self, name: &str) -> Result<Option<String>, Error> {
        let peers = self.documents.resources_of("Peer").await.map_err(Error::resources)?;
        let peer = peers.find("Peer", name).ok_or_else(|| Error::NotFound(format!("cannot read Peer {name}")))?;
        Ok(peer.managed_by.clone())
    }

    /// Begins the audit entry for a change that a peer causes, and that concerns `site`.
    fn audit_for(&self, peer: &str, operation: &'static str, site: &str) -> PendingEntry {
        let entry = AuditEntry::new(&format!("peer {peer}"), operation, self.clock.now_millis());
        PendingEntry::begin(self.store.clone(), entry, &format!("site={site}"))
    }

    /// Sends a request to the local store. Returns `None` if the store's version does not support it.
    async fn provision(&self, request: ProvisionRequest) -> Result<Option<ProvisionAnswer>, Error> {
        let Some(store) = &self.provisioning else { return Ok(None) };
        Ok(store.provision(request).await?)
    }

    async fn audit_bucket(&self) -> Result<AuditBucket, Error> {
        Ok(AuditBucket::of(&*self.store, self.provisioning.as_deref()).await?)
    }

    /// Returns the settings of a local bucket, or `None` if the bucket does not exist.
    async fn settings(&self, bucket: &str) -> Result<Option<BucketSettings>, Error> {
        if let Some(answer) = self.provision(ProvisionRequest::Describe { bucket: bucket.into() }).await? {
            return Ok(answer.settings);
        }
        match self.store.bucket(bucket).await {
            Ok(info) => Ok(Some(BucketSettings {
                id: info.id,
                versioned: info.versioned,
                object_lock: info.object_lock,
                ..BucketSettings::default()
            })),
            Err(isthmus_backend::Error::NoSuchBucket(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a request to a peer over mutual TLS.
    async fn ask(&self, peer: &PeerDoc, question: &Question) -> Result<Answer, Error> {
        let answer = self.exchange(peer, bytes(question)).await?;
        read(&answer, &peer.name)
    }

    /// Sends an encoded request to a peer, and returns the encoded response.
    async fn exchange(&self, peer: &PeerDoc, question: Vec<u8>) -> Result<Vec<u8>, Error> {
        let site = self.own()?;
        let files = self.refs.towards(&site, peer).map_err(Error::unavailable)?;
        self.exchange_as(files, peer, question).await
    }

    /// Sends an encoded request with the certificate in these files.
    async fn exchange_as(&self, files: IdentityFiles, peer: &PeerDoc, question: Vec<u8>) -> Result<Vec<u8>, Error> {
        let identity = Identity::load(files).await.map_err(Error::unavailable)?;
        let mut settings = (*identity.configs().client).clone();
        settings.alpn_protocols = vec![visit::ASK.into()];
        self.visit(peer, settings, question).await
    }

    /// Sends an encoded request with these TLS settings, and checks the identity of the server.
    async fn visit(&self, peer: &PeerDoc, settings: rustls::ClientConfig, question: Vec<u8>) -> Result<Vec<u8>, Error> {
        // The replicator may be connected to another node of the peer.
        let connected =
            || (self.report)().peers.into_iter().find(|it| it.peer == peer.name && it.endpoint != peer.endpoint);
        let others = std::iter::once_with(connected).filter_map(|report| Some(report?.endpoint));
        let answer = visit::ask_any(&peer.endpoint, others, &peer.server_name, settings, |_| question).await;
        let (answer, host) = answer
            .map_err(|e| Error::Unreachable(format!("cannot reach peer {} at {}: {e}", peer.name, peer.endpoint)))?;
        let named =
            storage_core::identity::subject_of(Some(&host.certificates)).map_err(|e| Error::Denied(e.to_string()))?;
        if !peer.identities.contains(&named.uri) {
            return Err(Error::Denied(format!(
                "the server at {} has the identity {}, which does not match peer {}; check the Peer's endpoint",
                peer.endpoint, named.uri, peer.name
            )));
        }
        Ok(answer)
    }

    /// Waits until the active resources satisfy `is_so`.
    ///
    /// # Errors
    /// The wait timed out, usually because a written resource was rejected.
    async fn wait_until_active(&self, is_so: impl Fn(&Resources) -> bool) -> Result<(), Error> {
        let mut rules = self.rules.clone();
        let deadline = tokio::time::Instant::now() + IN_FORCE_MAX;
        while !is_so(&rules.borrow_and_update()) {
            if !matches!(tokio::time::timeout_at(deadline, rules.changed()).await, Ok(Ok(()))) {
                let message = "the resources were written but did not become active; run `isthmus status` to see why";
                return Err(Error::Conflict(message.into()));
            }
        }
        Ok(())
    }
}

fn unknown_request() -> Error {
    Error::Unsupported(UNKNOWN_QUESTION.into())
}

/// Parses another site's response. A refusal becomes an error.
fn read(answer: &[u8], from: &str) -> Result<Answer, Error> {
    match serde_json::from_slice(answer) {
        Ok(Answer::Refused(why)) => Err(Error::RefusedByPeer { site: from.into(), message: printable(&why) }),
        Ok(Answer::Done { files }) => Ok(Answer::Done { files: files.iter().map(|file| printable(file)).collect() }),
        Ok(answer) => Ok(answer),
        Err(_) => Err(Error::Unsupported(format!(
            "{from} sent a response that this version cannot parse; upgrade the older site"
        ))),
    }
}

fn host_of(endpoint: &str) -> String {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']').into()
}

/// Verifies a server's certificate against the details that its site sent, as replication connections later will.
fn check_host(host: &Host, introduced: &Introduction, now_millis: u64) -> Result<(), Error> {
    let wrong = |why: String| Error::Denied(format!("cannot verify the certificate of {}: {why}", introduced.site));
    visit::check(&host.certificates, introduced.authorities(), &introduced.server_name, now_millis).map_err(wrong)?;
    let subject = storage_core::identity::subject_of(Some(&host.certificates)).map_err(|e| wrong(e.to_string()))?;
    if subject.uri != introduced.identity {
        return Err(wrong(format!("it has the unexpected identity {}", subject.uri)));
    }
    Ok(())
}

/// Serializes a request.
fn bytes(question: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(question).expect("a message has plain fields")
}

/// Returns the error for an answer that is not of the expected type, which may be a refusal.
fn unexpected(answer: &[u8], from: &str) -> Error {
    read(answer, from).err().unwrap_or_else(|| Error::unexpected_response(from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn a_refusal_becomes_an_error_that_names_the_peer() {
        let refusal = br#"{"refused":"fra is suspended at ams"}"#;
        let error = read(refusal, "ams").unwrap_err();
        assert_matches!(error, Error::RefusedByPeer { .. });
        assert_eq!(error.to_string(), "ams says: fra is suspended at ams");
    }
}
