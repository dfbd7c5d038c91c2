//! Performs the steps of a drill that a peer drives. A step affects only the drill's canary bucket or the links that the
//! drill named. `inbound/receive/drill.rs` has already checked that the peer may run drills.
use super::live::LiveLinks;
use super::observer::Observer;
use super::participant::Participant;
use crate::operations::coordination::Coordination;
use crate::outbound::drill_registry::{Busy, DrillPrefix, Drills, LivePart, StepHandler};
use crate::state::tasks::Tasks;
use anyhow::{Context, anyhow, ensure};
use async_trait::async_trait;
use isthmus_drill::{Fence, is_id, place};
use isthmus_peer::frame::drill::{Act, DrillAsk, DrillState, LiveLink};
use isthmus_report::guarantee::RoleMove;
use isthmus_rule::PeerDoc;
use std::sync::Arc;
use std::time::Duration;

/// Performs the drill steps that peers request.
pub(super) struct Responder {
    pub drills: Arc<Drills>,
    pub participant: Arc<Participant>,
    pub observer: Arc<Observer>,
    pub live: Arc<LiveLinks>,
    pub coordination: Arc<Coordination>,
    pub tasks: Tasks,
}

#[async_trait]
#[isthmus_macros::outline]
impl StepHandler for Responder {
    async fn perform(&self, peer: &PeerDoc, ask: &DrillAsk) -> anyhow::Result<DrillState> {
        ensure!(is_id(&ask.id), "invalid drill ID {:?}", ask.id);
        let is_of_peer = self.drills.with_part(&ask.id, |part| part.peer == peer.name && !part.is_driven_here);
        match (is_of_peer, &ask.act) {
            (_, Act::Check) => self.participant.check(),
            (None, Act::Prepare { ttl_millis }) => {
                let made =
                    self.participant.make_canary(&ask.id, &peer.name, Duration::from_millis(*ttl_millis), false).await;
                Ok(made.map(|()| DrillState::default())?)
            }
            (None | Some(true), Act::Stage { ttl_millis, links }) => {
                let joined = self.join_live(&ask.id, peer, Duration::from_millis(*ttl_millis), links).await;
                joined.map(|links| DrillState { links, ..DrillState::default() })
            }
            (None, Act::End) => Ok(DrillState { is_gone: true, ..DrillState::default() }),
            (Some(true), act) => self.step(&ask.id, act).await,
            (None | Some(false), _) => {
                Err(anyhow!("the remote site has no running drill {} started by {}", ask.id, peer.name))
            }
        }
    }
}

impl Responder {
    /// Performs a step for the peer that drives the drill.
    async fn step(&self, id: &str, act: &Act) -> anyhow::Result<DrillState> {
        match act {
            Act::Fault { cut, is_fenced, ttl_millis } => {
                let ttl = Duration::from_millis(*ttl_millis);
                let fence = if *is_fenced { Fence::Writes } else { Fence::None };
                self.participant.inject(id, *cut, fence, ttl).await.map(|()| DrillState::default())
            }
            Act::Probe { key } => self.participant.probe(id, key).await.map(|()| DrillState::default()),
            Act::TakeOver { bucket, prefix } => {
                self.take_over(id, bucket, prefix).await.map(|()| DrillState::default())
            }
            Act::Look => Ok(self.observer.state(id).await),
            Act::Verify => {
                self.observer.compare(id)?;
                Ok(DrillState::default())
            }
            Act::End => {
                let (participant, id) = (self.participant.clone(), id.to_string());
                self.drills.with_part(&id, |part| part.is_ending = true);
                self.tasks.spawn(async move { participant.remove_or_log(&id).await });
                Ok(DrillState::default())
            }
            Act::Prepare { .. } | Act::Stage { .. } => Err(anyhow!(Busy(id.into()))),
            Act::Check | Act::Unknown(_) => {
                Err(anyhow!("the remote site does not support this drill step; upgrade it"))
            }
        }
    }

    /// Takes the role of the deciding site for a prefix of one of the drill's links by force.
    async fn take_over(&self, id: &str, bucket: &str, prefix: &str) -> anyhow::Result<()> {
        let (reports, links) = (self.coordination.reports(), self.drills.drilled_links(id));
        let of_scope = reports.iter().filter(|it| it.bucket == bucket && it.prefix == prefix);
        let found =
            of_scope.filter_map(|report| Some((report, links.iter().find(|it| it.rule == report.rule)?))).next();
        let (report, link) =
            found.with_context(|| format!("the remote site has no deciding site for bucket {bucket}"))?;
        if report.deciding_site.as_ref() != Some(&self.live.site_id) {
            let moved = self.coordination.move_roles(&link.name.peer, Some(&link.rule), RoleMove::Force).await;
            moved?.into_iter().find_map(|role| role.refusal).map_or(Ok(()), |why| Err(anyhow!(why)))?;
        }
        match self.coordination.deciding_now(&link.rule) {
            Some(site) if site == self.live.site_id => Ok(()),
            _ => Err(anyhow!("the remote site does not decide for bucket {bucket} yet")),
        }
    }

    /// Joins a live drill that another site initiated.
    ///
    /// # Errors
    /// Returns a message that says why this site cannot join. Nothing was started.
    async fn join_live(
        &self,
        id: &str,
        peer: &PeerDoc,
        ttl: Duration,
        peer_links: &[LiveLink],
    ) -> anyhow::Result<Vec<LiveLink>> {
        for link in peer_links {
            self.live.accepts(peer, id, link).await?;
        }
        let back = self.live.links_back(&peer.name, peer_links)?;
        let places =
            peer_links.iter().map(|l| DrillPrefix { bucket: l.to.clone(), prefix: place(&l.prefix, id) }).collect();
        let incoming = peer_links.iter().map(|link| link.link.clone()).collect();
        let (links, back) = back.into_iter().map(|own| (own.drilled, own.live_link)).unzip();
        let live = LivePart { links, incoming, places };
        self.participant.stage(id, &peer.name, ttl, false, live).await?;
        Ok(back)
    }
}
