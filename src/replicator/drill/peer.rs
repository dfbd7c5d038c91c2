//! Sends the steps of a drill to its peer, and retries while the peer is disconnected.
use crate::outbound::connections::Connections;
use anyhow::bail;
use isthmus_drill::Plan;
use isthmus_peer::client;
use isthmus_peer::frame::drill::{Act, DrillAsk, DrillState};
use isthmus_peer::frame::reconcile::Answer;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// How long the peer may take to answer one step.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before a step is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Why one attempt to have the peer perform a step failed.
enum AttemptError {
    /// The peer is disconnected or temporarily unavailable, so the step is sent again.
    Temporary(String),
    /// Sending the step again would not help.
    Permanent(String),
}

/// The peer of a drill, reached over whichever connection is open.
pub(super) struct DrillPeer<'a> {
    connections: &'a Connections,
    plan: &'a Plan,
}

impl<'a> DrillPeer<'a> {
    pub(super) fn new(connections: &'a Connections, plan: &'a Plan) -> Self {
        DrillPeer { connections, plan }
    }

    /// Asks the peer to perform one drill step, retrying for up to `timeout` while it is disconnected. Every step is
    /// idempotent.
    pub(super) async fn ask(&self, act: Act, timeout: Duration) -> anyhow::Result<DrillState> {
        let by = Instant::now() + timeout;
        loop {
            let failed = match self.ask_once(act.clone(), by).await {
                Ok(state) => return Ok(state),
                Err(AttemptError::Permanent(why)) => bail!(why),
                Err(AttemptError::Temporary(why)) => why,
            };
            if Instant::now() + RETRY_PAUSE >= by {
                bail!(failed);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The connection to the peer, while it is open.
    pub(super) fn connection(&self) -> Option<Arc<client::Connection>> {
        self.connections.get(&self.plan.peer)?.connection()
    }

    async fn ask_once(&self, act: Act, by: Instant) -> Result<DrillState, AttemptError> {
        let down = || AttemptError::Temporary("the peer is down".into());
        let connection = self.connection().ok_or_else(down)?;
        let ask = DrillAsk { id: self.plan.id.clone(), act, unknown: Default::default() };
        match timeout_at(by, connection.ask_drill(ask)).await.map_err(|_| down())? {
            Ok(Answer::Drill(state)) => Ok(*state),
            Ok(Answer::Refused(why)) => Err(AttemptError::Permanent(format!("the peer rejected the request: {why}"))),
            Ok(Answer::Unavailable(why)) => Err(AttemptError::Temporary(why)),
            Ok(_) => Err(AttemptError::Permanent("the peer sent an unexpected response".into())),
            Err(e) if e.is_peer_gone() => Err(AttemptError::Temporary(e.to_string())),
            Err(e) => Err(AttemptError::Permanent(e.to_string())),
        }
    }
}
