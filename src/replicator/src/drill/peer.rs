//! Sends the steps of a drill to its peer, and retries while the peer is disconnected.
use super::site::DrillSite;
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

impl DrillSite {
    /// Asks the drill's peer to perform one step, over whichever connection is open. Retries for up to `timeout` while
    /// it is disconnected. Every step is idempotent.
    pub(super) async fn ask_peer(&self, plan: &Plan, act: Act, timeout: Duration) -> anyhow::Result<DrillState> {
        let by = Instant::now() + timeout;
        loop {
            let ask = DrillAsk { id: plan.id.clone(), act: act.clone(), unknown: Default::default() };
            let asked = async { timeout_at(by, self.peer_connection(plan)?.ask_drill(ask)).await.ok() };
            let failed = match asked.await {
                Some(Ok(Answer::Drill(state))) => return Ok(*state),
                Some(Ok(Answer::Refused(why))) => bail!("the peer rejected the request: {why}"),
                Some(Ok(Answer::Unavailable(why))) => why,
                Some(Ok(_)) => bail!("the peer sent an unexpected response"),
                Some(Err(error)) if error.is_peer_gone() => error.to_string(),
                Some(Err(error)) => bail!(error),
                None => "the peer is down".into(),
            };
            if Instant::now() + RETRY_PAUSE >= by {
                bail!(failed);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// The connection to the peer, while it is open.
    fn peer_connection(&self, plan: &Plan) -> Option<Arc<client::Connection>> {
        self.connections.get(&plan.peer)?.connection()
    }
}
