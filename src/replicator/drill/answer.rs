//! The peer's side of a drill: checks each requested step against the Peer resource and then performs it. A step
//! affects only the drill's canary bucket or the links that the drill named.
use super::{DrillPrefix, DrilledLink, Replicator};
use crate::drill::{Fence, is_id};
use crate::peer::frame::drill::{Act, DrillAsk, DrillState};
use crate::peer::frame::reconcile::Answer;
use crate::replicator::receive::SiteReceiver;
use crate::report::lateness::Judged;
use crate::rule::allow::Refusal;
use crate::telemetry::metrics::RefusedLabels;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long to wait for a fresh measurement of a link.
const MEASURED: Duration = Duration::from_secs(3);
/// Content of the object that a probe writes.
const PROBE: &[u8] = b"written, read back, listed and deleted by a drill";

/// Performs one drill step requested by the authenticated `peer`.
pub(in super::super) async fn answer(receive: &SiteReceiver, peer: &str, ask: DrillAsk) -> Answer {
    let refused = |why: String| {
        let labels = RefusedLabels { peer: peer.into(), reason: "drill".into() };
        receive.metrics.frames_refused.get_or_create(&labels).inc();
        tracing::warn!(peer, drill = ask.id, why, "Rejected a drill step requested by a peer.");
        Answer::Refused(why)
    };
    let doc = receive.rules.borrow().rules.peers.get(peer).cloned();
    let doc = match doc {
        Some(doc) if doc.suspend => return Answer::Unavailable(Refusal::Suspended.to_string()),
        Some(doc) if doc.drills => doc,
        Some(_) => {
            return refused(format!("drills are not allowed; set drills: Enabled in Peer {peer} at the remote site"));
        }
        None => return refused(format!("Peer {peer} no longer exists at the remote site")),
    };
    let Some(host) = receive.drills.host() else {
        return refused("drills are not enabled in the remote replicator process".into());
    };
    if !is_id(&ask.id) {
        return refused(format!("invalid drill ID {:?}", ask.id));
    }
    let is_of_peer = receive.drills.parts().get(&ask.id).map(|part| part.peer == doc.name && !part.is_driven_here);
    let result = match (is_of_peer, &ask.act) {
        (_, Act::Check) => host.drill_check(),
        (None, Act::Prepare { ttl_millis }) => {
            let made = host.make_canary(&ask.id, &doc.name, Duration::from_millis(*ttl_millis), false).await;
            made.map(|()| DrillState::default()).map_err(|e| e.to_string())
        }
        (None | Some(true), Act::Stage { ttl_millis, links }) => {
            let joined = host.join_live(&ask.id, &doc, Duration::from_millis(*ttl_millis), links).await;
            joined.map(|links| DrillState { links, ..DrillState::default() })
        }
        (None, Act::End) => Ok(DrillState { is_gone: true, ..DrillState::default() }),
        (Some(true), act) => host.drill_step(&ask.id, act).await,
        (None | Some(false), _) => Err(format!("the remote site has no running drill {} started by {peer}", ask.id)),
    };
    match result {
        Ok(state) => Answer::Drill(Box::new(DrillState { now_millis: receive.clock.now_millis(), ..state })),
        Err(why) => refused(why),
    }
}

impl Replicator {
    /// Checks whether this site can take part in a drill now.
    pub(super) fn drill_check(&self) -> Result<DrillState, String> {
        if let Some(id) = self.any_part() {
            return Err(super::canary::Error::Busy(id).to_string());
        }
        if let Some(why) = self.shared.store.trouble() {
            return Err(why);
        }
        if self.shared.store.client().is_none() {
            return Err(super::canary::Error::NoClient.to_string());
        }
        let valid = self.listener.valid_millis();
        let certificate_millis = valid.map(|(_, until)| until.saturating_sub(self.shared.clock.now_millis()));
        Ok(DrillState { certificate_millis, ..DrillState::default() })
    }

    /// Carries out a step for the peer that drives the drill.
    async fn drill_step(self: &Arc<Self>, id: &str, act: &Act) -> Result<DrillState, String> {
        match act {
            Act::Fault { cut, is_fenced, ttl_millis } => {
                let ttl = Duration::from_millis(*ttl_millis);
                let fence = if *is_fenced { Fence::Writes } else { Fence::None };
                self.inject(id, *cut, fence, ttl).await.map(|()| DrillState::default())
            }
            Act::Probe { key } => self.probe(id, key).await.map(|()| DrillState::default()),
            Act::Look => Ok(self.look(id).await),
            Act::Verify => {
                self.compare_drilled(id)?;
                Ok(DrillState::default())
            }
            Act::End => {
                let (host, id) = (self.clone(), id.to_string());
                if let Some(part) = self.drills.parts().get_mut(&id) {
                    part.is_ending = true;
                }
                let removing = async move { host.remove_or_say(&id).await };
                self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(removing));
                Ok(DrillState::default())
            }
            Act::Prepare { .. } | Act::Stage { .. } => Err(super::canary::Error::Busy(id.into()).to_string()),
            Act::Check | Act::Unknown(_) => Err("the remote site does not support this drill step; upgrade it".into()),
        }
    }

    /// Tests that this site can serve clients, by writing, reading, listing and deleting an object under each of the drill's
    /// prefixes.
    pub(super) async fn probe(&self, id: &str, key: &str) -> Result<(), String> {
        if self.drills.fault(id).is_none_or(|fault| fault.is_fenced) {
            return Err("cannot write the probe object: the drill blocks writes at that site, or has ended".into());
        }
        let store = &self.shared.store;
        let client = store.client().ok_or_else(|| super::canary::Error::NoClient.to_string())?;
        let failed_to =
            |what: &'static str| move |e: crate::store::Error| format!("cannot {what} the probe object: {e}");
        for DrillPrefix { bucket, prefix } in &self.drills.places(id) {
            let key = format!("{prefix}{key}");
            let written = client.put(bucket, &key, Bytes::from_static(PROBE)).await.map_err(failed_to("write"))?;
            if client.read(bucket, &key).await.map_err(failed_to("read"))? != PROBE {
                return Err("the probe object that was read back differs from what was written".into());
            }
            let listed = store.versions_of(bucket, &key).await.map_err(failed_to("list"))?;
            if !listed.iter().any(|version| version.id == written) {
                return Err("the probe object is missing from the version listing".into());
            }
            client.delete(bucket, &key).await.map(drop).map_err(failed_to("delete"))?;
        }
        Ok(())
    }

    /// Starts comparing the data replicated by the drill's outgoing links with the peer.
    pub(super) fn compare_drilled(&self, id: &str) -> Result<(), String> {
        for DrilledLink { name, rule } in self.drills.drilled_links(id) {
            self.verify_to(&rule, Some(&name.peer), false, false)
                .ok_or_else(|| format!("the link of rule {rule} is not running"))?;
        }
        Ok(())
    }

    /// Returns the state of the drill's outgoing links and of their comparison, using only measurements taken after the call
    /// starts.
    pub(super) async fn look(&self, id: &str) -> DrillState {
        let drilled = self.drills.drilled_links(id);
        let (backlog, lag) = self.measure_drilled(&drilled).await;
        self.note_waits();
        let mut state = DrillState {
            backlog_versions: backlog,
            lag_millis: lag,
            judged: self.judged(&drilled),
            longest_wait_millis: self.drills.parts().get(id).map(|part| part.wait.longest_millis()),
            ..DrillState::default()
        };
        let is_canary = self.drills.parts().get(id).is_some_and(|part| part.live.is_none());
        for DrilledLink { name, rule } in &drilled {
            let report = self.verified(rule).into_iter().flat_map(|report| report.links);
            let Some(link) = report.into_iter().find(|link| link.peer == name.peer) else { continue };
            // The clients of a live rule keep writing, so versions that are under way there are no differences.
            state.differences += link.differences() + if is_canary { link.pending } else { 0 };
            state.versions += link.versions;
            let worse =
                |verdict: &str| ["equal", "behind", "different"].iter().position(|v| *v == verdict).unwrap_or(3);
            if state.verdict.as_deref().is_none_or(|so_far| {
                link.verdict == "running" || so_far != "running" && worse(&link.verdict) > worse(so_far)
            }) {
                state.verdict = Some(link.verdict);
            }
        }
        if drilled.is_empty() {
            // No link leads to the peer, so nothing is under way and nothing differs.
            state.verdict = Some("equal".into());
        }
        state
    }

    /// How many versions of these links arrived in time, summed up. `None` if this process does not push one of them.
    /// The counts begin when the last of the links began to count.
    fn judged(&self, drilled: &[DrilledLink]) -> Option<Judged> {
        let state = self.state();
        let of = |drilled: &DrilledLink| state.links.get(&drilled.name)?.watch.report.borrow().judged;
        let add = |a: Judged, b: Judged| Judged {
            since: a.since.max(b.since),
            in_time: a.in_time + b.in_time,
            late: a.late + b.late,
        };
        drilled.iter().map(of).try_fold(Judged::default(), |sum, judged| Some(add(sum, judged?)))
    }

    /// Samples, for each drill, how long the oldest unreplicated change on its links has been waiting. A drill is skipped
    /// until the lag of all its links is known.
    pub(super) fn note_waits(&self) {
        let ids: Vec<_> = self.drills.parts().keys().cloned().collect();
        for id in ids {
            let drilled = self.drills.drilled_links(&id);
            let known = |drilled: &DrilledLink| {
                let shown = self.state().links.get(&drilled.name)?.watch.report.borrow().clone();
                shown.lag_seconds.map(|_| shown.oldest_pending)
            };
            let Some(oldest) = drilled.iter().map(known).collect::<Option<Vec<_>>>() else { continue };
            let (now, oldest) = (self.shared.clock.now_millis(), oldest.into_iter().flatten().min());
            if let Some(part) = self.drills.parts().get_mut(&id) {
                part.wait.measured(now, oldest);
            }
        }
    }

    /// What these links still have to send, and the age of its oldest version, from measurements made after this
    /// call; each `None` if not known.
    async fn measure_drilled(&self, drilled: &[DrilledLink]) -> (Option<u64>, Option<u64>) {
        let now = self.shared.clock.now_millis();
        let (mut backlog, mut lag_millis) = (Some(0), Some(0));
        for DrilledLink { name, .. } in drilled {
            let shown =
                self.state().links.get(name).map(|link| (link.watch.report.clone(), link.watch.route.borrow().clone()));
            let Some((mut shown, route)) = shown else { return (None, None) };
            if let Some(route) = route {
                route.measure.notify_one();
            }
            let Ok(Ok(report)) = timeout(MEASURED, shown.wait_for(|report| report.measured_at > now)).await else {
                return (None, None);
            };
            let is_known = report.state == "live" && report.retry_versions + report.parked_versions == 0;
            // Retry rows are part of the backlog, but a parked version is never sent without a person.
            let left = report.backlog_versions.filter(|left| *left > 0 || is_known);
            backlog = backlog.zip(left).map(|(sum, left)| sum + left);
            let age = report.lag_seconds.map(|seconds| (seconds * 1000.0) as u64);
            lag_millis = lag_millis.zip(age).map(|(most, age): (u64, u64)| most.max(age));
        }
        (backlog, lag_millis)
    }
}
