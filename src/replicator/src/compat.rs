//! The released entry points, which take released snapshots and stores, and convert them.
pub mod compare;
mod methods;
mod question;
pub mod receiver;
pub mod stores;

use crate::Replicator;
use crate::inbound::receive::stale_pieces;
use crate::state::store_users;
use isthmus_backend::compat::{Administration, Store, adopt, adopt_administration, expose};
use isthmus_rule::{Resources, SiteDoc, refs::Refs};
use std::sync::Arc;
use storage_core::{clock::Clock, identity::Identity};
use stores::SiteResources;
use tokio::sync::watch;
use tokio::sync::watch::{Receiver, Sender};
use tokio_util::sync::CancellationToken;

impl Replicator {
    /// Creates a replicator without starting any task.
    pub fn new(
        doc: &SiteDoc,
        shared: SiteResources,
        refs: Refs,
        listener: Arc<Identity>,
        rules: Receiver<Resources>,
    ) -> Self {
        Replicator::following(doc, shared, refs, listener, rules)
    }

    /// Like [`Replicator::new`], for either kind of snapshots.
    pub fn following(
        doc: &SiteDoc,
        shared: SiteResources,
        refs: Refs,
        listener: Arc<Identity>,
        rules: watch::Receiver<Resources>,
    ) -> Self {
        crate::create(doc, shared.into_product(), refs, listener, rules, None)
    }

    /// This site's local store.
    pub fn store(&self) -> &Arc<dyn Store> {
        self.released_store.get_or_init(|| expose(self.local_store().clone()))
    }
}

/// Periodically removes stale chunks from every bucket that a peer or an import writes to, until the future is dropped.
pub async fn forget(store: Arc<dyn Store>, rules: Receiver<Resources>, clock: Arc<dyn Clock>) {
    stale_pieces::run(adopt(store), rules, clock).await;
}

/// Syncs the StoreUser resources to the store after every change, until `stop`. Cancel-safe.
pub async fn bring(rules: Receiver<Resources>, refs: Refs, store: Arc<dyn Administration>, stop: CancellationToken) {
    store_users::sync(rules, refs, adopt_administration(store), Sender::default(), stop).await;
}
