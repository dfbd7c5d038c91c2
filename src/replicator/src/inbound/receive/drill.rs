//! Checks that a peer may run failover drills with this site, and passes its steps on to `replicator/drill/answer.rs`.
use super::SiteReceiver;
use isthmus_peer::frame::drill::{Act, DrillAsk, DrillState};
use isthmus_peer::frame::reconcile::Answer;
use isthmus_rule::allow::Refusal;
use isthmus_telemetry::metrics::RefusedLabels;

/// Performs one drill step requested by the authenticated `peer`.
pub(super) async fn answer(receive: &SiteReceiver, peer: &str, ask: DrillAsk) -> Answer {
    let refused = |why: String| {
        let labels = RefusedLabels { peer: peer.into(), reason: "drill".into() };
        receive.metrics.frames_refused.get_or_create(&labels).inc();
        tracing::warn!(peer, drill = ask.id, why, "Rejected a drill step requested by a peer.");
        Answer::Refused(why)
    };

    let doc = receive.rules.borrow().peers.get(peer).map(|doc| doc.without_grants());
    let mut doc = match doc {
        Some(doc) if doc.suspend => return Answer::Unavailable(Refusal::Suspended.to_string()),
        Some(doc) if doc.drills => doc,
        Some(_) => {
            return refused(format!(
                "drills are not allowed; at the remote site, run: isthmus peer allow {peer} drills"
            ));
        }
        None => return refused(format!("Peer {peer} no longer exists at the remote site")),
    };

    // The handler checks the links of a drill against these grants.
    if let Act::Stage { links, .. } = &ask.act {
        for link in links {
            match receive.peer_for(peer, &link.to).await {
                Ok(granted) => doc.inbound.extend(granted.into_iter().flat_map(|granted| granted.inbound)),
                Err(error) => return Answer::Unavailable(error.to_string()),
            }
        }
    }

    let Some(handler) = receive.drills.handler() else {
        return refused("drills are not enabled in the remote replicator process".into());
    };
    match handler.perform(&doc, &ask).await {
        Ok(state) => Answer::Drill(Box::new(DrillState { now_millis: receive.clock.now_millis(), ..state })),
        Err(why) => refused(why.to_string()),
    }
}
