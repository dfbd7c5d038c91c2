//! The released form of the joining service. Programs can construct it, so it cannot grow. Each call converts it.
use super::joining::Invitations;
use super::joining::token::Secret;
use super::replication::Consents;
use super::users::UserState;
use super::{Documents, LocalSite, requests};
use async_trait::async_trait;
use isthmus_backend::{Administration, Provisioning, Store};
use isthmus_peer::visit::{Reception, Visitor};
use isthmus_report::SiteReport;
use isthmus_rule::{compat::snapshot::Snapshot, refs::Refs};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use storage_core::{clock::Clock, identity::Identity};

/// The service that handles joining, leaving and replication setup at this site, for both local commands and peers.
pub struct Joining {
    /// The name of the Site resource.
    pub site: String,
    pub documents: Arc<dyn Documents>,
    /// The directory of pending invitations.
    pub invitations: PathBuf,
    pub rules: tokio::sync::watch::Receiver<Snapshot>,
    pub refs: Refs,
    /// The certificate of the peer listener.
    pub identity: Arc<Identity>,
    pub store: Arc<dyn Store>,
    pub accounts: Option<Arc<dyn Administration>>,
    pub provisioning: Option<Arc<dyn Provisioning>>,
    pub report: Box<dyn Fn() -> SiteReport + Send + Sync>,
    pub clock: Arc<dyn Clock>,
    /// This and the following locks are the service's own state. Begin with their default values.
    pub comparing: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    pub expected: Mutex<Option<Secret>>,
    pub turn: tokio::sync::Mutex<()>,
}

/// A lock of the service. One that was converted uses the field of the released [`Joining`], which all its calls share.
pub enum Lock<'a, T> {
    Own(T),
    Released(Box<dyn Deref<Target = Joining> + Send + Sync + 'a>, fn(&Joining) -> &T),
}

impl<T: Default> Default for Lock<'_, T> {
    fn default() -> Self {
        Lock::Own(T::default())
    }
}

impl<T> Deref for Lock<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        match self {
            Lock::Own(lock) => lock,
            Lock::Released(joining, field) => field(joining),
        }
    }
}

fn convert<'a>(it: impl Deref<Target = Joining> + Clone + Send + Sync + 'a) -> LocalSite<'a> {
    let expected = Lock::Released(Box::new(it.clone()), |it| &it.expected);
    let comparing = Lock::Released(Box::new(it.clone()), |it| &it.comparing);
    LocalSite {
        site: it.site.clone(),
        documents: it.documents.clone(),
        invitations: Invitations::with_lock(it.invitations.clone(), expected),
        consents: Consents::in_directory(&it.invitations),
        rules: it.rules.clone().into(),
        refs: it.refs.clone(),
        identity: it.identity.clone(),
        store: it.store.clone(),
        user_state: UserState::with_lock(it.accounts.clone(), comparing),
        provisioning: it.provisioning.clone(),
        clock: it.clock.clone(),
        turn: Lock::Released(Box::new(it.clone()), |it| &it.turn),
        report: Box::new(move || (it.report)()),
    }
}

impl Joining {
    /// Polls the peers' users forever. A slow peer does not delay the others. The future is cancel-safe.
    pub async fn follow_users(&self) {
        convert(self).users().follow_users().await;
    }

    /// Joins the site whose token is in the file. Retries until that site is a peer or the token has expired.
    pub async fn join_by_file(&self, file: &Path) {
        convert(self).joining().join_by_file(file).await;
    }
}

#[async_trait]
impl Reception for Joining {
    async fn answer(&self, visitor: Visitor, request: Vec<u8>) -> Vec<u8> {
        convert(self).peer_requests().respond(visitor, request).await
    }
}

/// Returns the admin socket's routes for joining, leaving and setting up replication.
pub fn routes(joining: Arc<Joining>) -> axum::Router {
    requests::routes(Arc::new(convert(joining)))
}
