//! [`AnyNode`]: reaches a peer through its other nodes if the configured endpoint does not answer.
//!
//! The peer announces their endpoints, and the journal keeps them for restarts. Each must pass the usual authentication.
use super::far_end::{Far, FarEnd};
use async_trait::async_trait;
use isthmus_journal::Journal;
use isthmus_peer::client::{Connection, Dial, DialError, Target};
use isthmus_peer::endpoints;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use storage_core::identity::Identity;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

/// How often a peer on several nodes is asked for their endpoints.
const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct AnyNode {
    inner: Arc<dyn Dial>,
    announced: Mutex<Vec<String>>,
}

impl AnyNode {
    pub fn new(inner: Arc<dyn Dial>) -> AnyNode {
        AnyNode { inner, announced: Mutex::default() }
    }

    /// Keeps the endpoints current. They are tied to the configured one, so that changing it starts afresh.
    pub async fn follow(self: Arc<Self>, target: Target, mut far: Far, journal: Arc<dyn Journal>) {
        let subject = format!("endpoints/{}", target.peer_site);
        let state = journal.verb_states().await.unwrap_or_default().into_iter().find(|(name, _)| *name == subject);
        let state = state.and_then(|(_, state)| serde_json::from_str::<(String, Vec<String>)>(&state).ok());
        let (_, mut saved) = state.filter(|(configured, _)| *configured == target.endpoint).unwrap_or_default();
        self.announced.lock().clone_from(&saved);
        loop {
            let end = far.borrow_and_update().clone();
            if let Some(FarEnd::Site(connection)) = end
                && let Ok(announced) = connection.node_endpoints().await
            {
                self.announced.lock().clone_from(&announced);
                let state =
                    (!announced.is_empty()).then(|| serde_json::json!([target.endpoint, announced]).to_string());
                if announced != saved && journal.set_verb_state(&subject, state.as_deref()).await.is_ok() {
                    saved = announced;
                }
            }
            if let Ok(Err(_)) = timeout(INTERVAL, far.changed()).await {
                return;
            }
        }
    }
}

#[async_trait]
impl Dial for AnyNode {
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, DialError> {
        let dial =
            |endpoint| async move { self.inner.dial(&Target { endpoint, ..target.clone() }, identity, tasks).await };
        // They are read late, because the first attempt may begin before the journal has answered.
        let others =
            (1..).map_while(|at| endpoints::in_order(&target.endpoint, self.announced.lock().clone()).get(at).cloned());
        endpoints::first_success(dial(target.endpoint.clone()), others.map(dial)).await
    }
}
