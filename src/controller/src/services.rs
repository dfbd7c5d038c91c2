//! What the controller uses of the replicator.
use super::status::team::Watches;
use isthmus_replicator::Replicator;
use isthmus_replicator::state::store_users::UserStates;
use std::sync::Arc;
use tokio::sync::watch;

/// The services that reconcilers act on.
pub struct Services {
    pub(super) site: Arc<Replicator>,
    pub(super) team_watches: watch::Sender<Watches>,
    pub(super) users: Option<watch::Receiver<UserStates>>,
}

impl Services {
    /// Selects the services of a replicator. Without `users`, StoreUser resources get no status.
    pub fn new(replicator: Arc<Replicator>, users: Option<watch::Receiver<UserStates>>) -> Self {
        Services { site: replicator, team_watches: watch::Sender::new(Watches::Starting), users }
    }
}
