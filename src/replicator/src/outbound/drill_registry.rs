//! Tracks the failover drills that involve this site, their injected faults and their deadlines. Links, the receiver and
//! proxied reads consult this registry; `drill/` changes it.
//!
//! Faults are held in memory with a deadline, so a restart also removes them. A fault affects only the links that the
//! drill names.
use super::send::far_end::{Far, FarEnd};
use async_trait::async_trait;
use isthmus_drill::cost::Wait;
use isthmus_drill::{Cut, Fence, PREFIX, canary, is_canary};
use isthmus_peer::frame::drill::{DrillAsk, DrillState};
use isthmus_report::LinkReport;
use isthmus_rule::plan::LinkName;
use isthmus_rule::{Direction, Grant, PeerDoc, Replicate, Resources, Rule};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// The time between the deadline of an abandoned live drill and its removal. The fault ends at the deadline, so the
/// versions that it held back can be sent first.
const CLEANUP_DELAY: Duration = Duration::from_secs(5);

/// The fault that a drill injects at this site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The directions that are cut. Outbound: the links send nothing. Inbound: what the peer sends here is refused.
    pub cut: Cut,
    /// The writes of the drill's client are refused here.
    pub is_fenced: bool,
    /// When the fault ends by itself; `None` if there is none.
    pub until: Option<Instant>,
}

/// This site's participation in one drill.
pub(crate) struct Part {
    /// The name of the Peer with which the drill runs.
    pub peer: String,
    /// Whether this process drives the drill.
    pub is_driven_here: bool,
    /// Whether this process set the drill up at this site, and runs its links. The site's other processes only accept
    /// versions for a canary bucket, and clean up afterwards.
    pub is_made_here: bool,
    pub until: Instant,
    pub fault: Fault,
    /// Whether a fence was set in the store, which refuses its clients.
    pub is_s3_fenced: bool,
    /// The session with the store in which this process set the fence.
    pub fence_session: Option<u64>,
    /// The part is being removed: its rule, grant and fault no longer apply.
    pub is_ending: bool,
    /// The links and keys of a live drill; `None` for a canary.
    pub live: Option<LivePart>,
    /// How long the versions of its outgoing links wait.
    pub wait: Wait,
}

impl Part {
    /// Creates a participation that has no fault and ends after `ttl`. It starts as one that another process has set up.
    pub fn new(peer: String, ttl: Duration, live: Option<LivePart>) -> Part {
        let (is_driven_here, is_made_here, fault, is_s3_fenced, fence_session, is_ending, wait) = Default::default();
        let until = Instant::now() + ttl;
        Part { peer, is_driven_here, is_made_here, until, fault, is_s3_fenced, fence_session, is_ending, live, wait }
    }
}

/// Where a drill writes at this site: keys of one bucket that begin with `prefix`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DrillPrefix {
    pub bucket: String,
    pub prefix: String,
}

/// A link that takes part in a drill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DrilledLink {
    pub name: LinkName,
    /// The name of the link's rule.
    pub rule: String,
}

/// The links and key prefixes that a live drill affects at this site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LivePart {
    /// The drill's outgoing links, from this site to the peer.
    pub links: Vec<DrilledLink>,
    /// The names of the peer's links to this site, as used in the peer protocol.
    pub incoming: Vec<String>,
    /// The buckets and key prefixes in which the drill writes test objects at this site.
    pub places: Vec<DrillPrefix>,
}

impl LivePart {
    /// Whether the drill affects this link.
    fn acts_on(&self, name: &LinkName) -> bool {
        self.links.iter().any(|drilled| drilled.name == *name)
    }
}

/// The site already takes part in the drill with this ID.
#[derive(Debug, thiserror::Error)]
#[error(
    "drill {0} is still running or has not been cleaned up yet; to end it, run `isthmus failover drill abort` at that site"
)]
pub(crate) struct Busy(pub String);

/// Performs the drill steps that peers request. The receiver reaches it through [`Drills`], because the implementation
/// uses the links, which in turn consult [`Drills`].
#[async_trait]
pub(crate) trait StepHandler: Send + Sync {
    /// Performs one step for a peer that is allowed to run drills.
    ///
    /// # Errors
    /// Returns a message for the peer that says why the step was rejected.
    async fn perform(&self, peer: &PeerDoc, ask: &DrillAsk) -> anyhow::Result<DrillState>;
}

/// Tracks all failover drills in which this site takes part.
#[derive(Default)]
pub(crate) struct Drills {
    /// This site's participation in each drill, by drill ID. No other lock is taken while this one is held.
    parts: Mutex<BTreeMap<String, Part>>,
    /// Notified when a fault begins or ends.
    turned: watch::Sender<()>,
    /// Unset until drills are enabled in this process.
    handler: OnceLock<Weak<dyn StepHandler>>,
}

impl Drills {
    /// Adds to `set` the temporary rule of each canary drill, which replicates the drill's temporary bucket.
    pub(crate) fn lay_over(&self, set: &mut Resources, site: &str) {
        let is_run = |part: &Part| part.live.is_none() && part.is_made_here && !part.is_ending;
        for (id, part) in self.parts().iter().filter(|(_, part)| is_run(part)) {
            if set.peers.contains_key(&part.peer) {
                let rule = rule(id, site, &part.peer);
                set.rules.insert(rule.name.clone(), rule);
            }
        }
    }

    /// Returns `peer` with permission to write to `bucket` added, if that is the temporary (canary) bucket of a drill with
    /// this peer. Otherwise returns `peer` unchanged.
    pub(crate) fn granting(&self, mut peer: PeerDoc, bucket: &str) -> PeerDoc {
        let granted = id_of(bucket)
            .is_some_and(|id| self.parts().get(id).is_some_and(|part| part.peer == peer.name && !part.is_ending));
        if granted {
            let origins = Vec::new();
            let (prefix, bucket) = (String::new(), bucket.to_string());
            let grant = Grant { bucket, prefix, origins, deletes: true, version_deletes: false, documents: false };
            peer.inbound.push(grant);
        }
        peer
    }

    /// Whether a drill's injected fault makes this site reject the versions that a peer's link sends to `bucket`.
    pub(crate) fn is_refused(&self, peer: &str, link: &str, bucket: &str) -> bool {
        self.parts().iter().any(|(id, part)| {
            part.fault.cut.inbound
                && part.peer == peer
                && match &part.live {
                    Some(live) => live.incoming.iter().any(|name| name == link),
                    None => id_of(bucket) == Some(id.as_str()),
                }
        })
    }

    /// Whether a drill's injected fault stops this outgoing link from sending.
    fn is_cut_off(&self, name: &LinkName) -> bool {
        let names_link = |(id, part): (&String, &Part)| match &part.live {
            Some(live) => live.acts_on(name),
            None => id_of(&name.rule) == Some(id.as_str()),
        };
        self.parts().iter().any(|entry| entry.1.fault.cut.outbound && names_link(entry))
    }

    /// Returns the ID of the drill that has disconnected this link in either direction, if any. Only live drills, which act
    /// on real buckets, are considered. Proxied reads over such a link are blocked too.
    pub(crate) fn cut_by(&self, name: &LinkName) -> Option<String> {
        let names_link = |part: &Part| part.live.as_ref().is_some_and(|live| live.acts_on(name));
        let parts = self.parts();
        parts.iter().find(|(_, part)| part.fault.cut.is_some() && names_link(part)).map(|(id, _)| id.clone())
    }

    /// Returns the link's report, with an error that names the drill if one has disconnected the link.
    pub(crate) fn with_cut(&self, name: &LinkName, report: LinkReport) -> LinkReport {
        match self.cut_by(name) {
            Some(id) => LinkReport {
                last_error: Some(format!("disconnected by failover drill {id} until the drill ends")),
                ..report
            },
            None => report,
        }
    }

    /// Whether a drill has disconnected the sites of this canary bucket, so that its failover group must be silent too.
    pub(crate) fn isolates(&self, bucket: &str) -> bool {
        id_of(bucket).and_then(|id| self.fault(id)).is_some_and(|fault| fault.cut == Cut::BOTH)
    }

    /// The present fault of a drill.
    pub(crate) fn fault(&self, id: &str) -> Option<Fault> {
        self.parts().get(id).map(|part| part.fault)
    }

    /// Where a drill writes at this site.
    pub(crate) fn places(&self, id: &str) -> Vec<DrillPrefix> {
        match self.parts().get(id).map(|part| part.live.as_ref().map(|live| live.places.clone())) {
            None => Vec::new(),
            Some(None) => vec![DrillPrefix { bucket: canary(id), prefix: String::new() }],
            Some(Some(places)) => places,
        }
    }

    /// The outgoing links that take part in a drill.
    pub(crate) fn drilled_links(&self, id: &str) -> Vec<DrilledLink> {
        match self.parts().get(id) {
            None => Vec::new(),
            Some(Part { live: Some(live), .. }) => live.links.clone(),
            Some(Part { peer, .. }) => {
                vec![DrilledLink { name: LinkName { rule: canary(id), peer: peer.clone() }, rule: canary(id) }]
            }
        }
    }

    /// Sets the fault of a drill. It ends by itself after `ttl`, and never later than the drill.
    pub(crate) fn set_fault(&self, id: &str, cut: Cut, fence: Fence, ttl: Duration) -> bool {
        let is_fenced = fence != Fence::None;
        {
            let mut parts = self.parts();
            let Some(part) = parts.get_mut(id).filter(|part| !part.is_ending) else { return false };
            let until = (cut.is_some() || is_fenced).then(|| (Instant::now() + ttl).min(part.until));
            part.fault = Fault { cut, is_fenced, until };
        }
        self.turned.send_replace(());
        tracing::info!(
            drill = id,
            cut.outbound,
            cut.inbound,
            ?fence,
            "Updated the fault injected by a failover drill."
        );
        true
    }

    /// Wraps a link's connection channel so that the peer appears unreachable while a drill disconnects the link.
    pub(crate) fn connection_with_cuts(
        self: &Arc<Self>,
        name: &LinkName,
        mut connection: Far,
        tasks: &TaskTracker,
    ) -> Far {
        let turned = self.turned.subscribe();
        let is_cut = self.is_cut_off(name);
        let destination = connection.borrow_and_update().clone().filter(|_| !is_cut);
        let (show, shown) = watch::channel::<Option<FarEnd>>(destination);
        tasks.spawn(forward_connection_state(self.clone(), name.clone(), connection, is_cut, turned, show));
        shown
    }

    /// Reads or changes this site's participation in a drill. Returns `None` if there is no such drill.
    pub(crate) fn with_part<T>(&self, id: &str, access: impl FnOnce(&mut Part) -> T) -> Option<T> {
        self.parts().get_mut(id).map(access)
    }

    /// Returns the IDs of all drills, in order.
    pub(crate) fn ids(&self) -> Vec<String> {
        self.parts().keys().cloned().collect()
    }

    /// Returns the ID and the peer of a drill in which this site takes part, if there is one.
    pub(crate) fn any(&self) -> Option<(String, String)> {
        self.parts().iter().next().map(|(id, part)| (id.clone(), part.peer.clone()))
    }

    /// Registers a drill.
    ///
    /// # Errors
    /// Fails if the site already takes part in a drill.
    pub(crate) fn insert(&self, id: &str, part: Part) -> Result<(), Busy> {
        let mut parts = self.parts();
        if let Some(running) = parts.keys().next() {
            return Err(Busy(running.clone()));
        }
        parts.insert(id.into(), part);
        Ok(())
    }

    /// Registers the drills in `recorded` that are not known yet, and drops the drills of other processes that it no
    /// longer lists. Returns the ID and the peer of each new drill.
    pub(crate) fn adopt(&self, mut recorded: BTreeMap<String, Part>) -> Vec<(String, String)> {
        let mut parts = self.parts();
        parts.retain(|id, part| part.is_made_here || recorded.contains_key(id));
        recorded.retain(|id, _| !parts.contains_key(id));
        let new = recorded.iter().map(|(id, part)| (id.clone(), part.peer.clone())).collect();
        parts.append(&mut recorded);
        new
    }

    /// Ends the rule, grant and fault of a drill. Returns its peer and, for a live drill, where it wrote.
    pub(crate) fn begin_removal(&self, id: &str) -> Option<(String, Option<Vec<DrillPrefix>>)> {
        let left = self.with_part(id, |part| {
            (part.is_ending, part.fault) = (true, Fault::default());
            (part.peer.clone(), part.live.as_ref().map(|live| live.places.clone()))
        })?;
        self.turned.send_replace(());
        Some(left)
    }

    /// Forgets a drill that left nothing behind.
    pub(crate) fn remove(&self, id: &str) {
        self.parts().remove(id);
    }

    /// Moves the deadline of a drill and of its fault to the present, unless it has passed.
    pub(crate) fn expire(&self, id: &str) {
        let now = Instant::now();
        self.with_part(id, |part| {
            part.until = part.until.min(now);
            part.fault.until = part.fault.until.map(|until| until.min(now));
        });
    }

    /// Ends the faults whose time is over.
    pub(crate) fn lift_overdue(&self) {
        let mut is_lifted = false;
        for (id, part) in self.parts().iter_mut() {
            if part.fault.until.is_some_and(|until| until <= Instant::now()) {
                (part.fault, is_lifted) = (Fault::default(), true);
                tracing::warn!(drill = id, "Removed a drill's injected fault because its deadline passed.");
            }
        }
        if is_lifted {
            self.turned.send_replace(());
        }
    }

    /// Drills whose time is over or whose removal was not finished.
    pub(crate) fn overdue(&self) -> Vec<String> {
        let is_over = |part: &Part| {
            let grace = if part.live.is_some() { CLEANUP_DELAY } else { Duration::ZERO };
            part.is_ending || part.until + grace <= Instant::now()
        };
        self.parts().iter().filter(|(_, part)| is_over(part)).map(|(id, _)| id.clone()).collect()
    }

    /// Lets peers request drill steps for as long as `handler` exists. Only the first call has an effect.
    pub(crate) fn set_handler(&self, handler: Weak<dyn StepHandler>) {
        self.handler.get_or_init(|| handler);
    }

    /// Returns the handler of the peers' requests, or `None` if drills are not enabled in this process.
    pub(crate) fn handler(&self) -> Option<Arc<dyn StepHandler>> {
        self.handler.get()?.upgrade()
    }

    fn parts(&self) -> MutexGuard<'_, BTreeMap<String, Part>> {
        self.parts.lock()
    }
}

/// Forwards the state of a connection to a link, and shows it as broken while a drill cuts the link. Runs for as long
/// as anybody watches, because a stopped link still drains over the connection.
async fn forward_connection_state(
    drills: Arc<Drills>,
    name: LinkName,
    mut connection: Far,
    mut was_cut: bool,
    mut turned: watch::Receiver<()>,
    show: watch::Sender<Option<FarEnd>>,
) {
    let mut is_current = true;
    loop {
        turned.mark_unchanged();
        let is_cut = drills.is_cut_off(&name);
        if !is_current || is_cut != was_cut {
            let destination = connection.borrow_and_update().clone();
            show.send_replace(destination.filter(|_| !is_cut));
        }
        (is_current, was_cut) = (true, is_cut);
        tokio::select! {
            changed = connection.changed() => match changed {
                Ok(()) => is_current = false,
                Err(_) => return,
            },
            changed = turned.changed() => if changed.is_err() { return },
            () = show.closed() => return,
        }
    }
}

fn id_of(name: &str) -> Option<&str> {
    name.strip_prefix(PREFIX).filter(|_| is_canary(name))
}

/// The rule of a canary: everything in its bucket to one peer, deletes included.
fn rule(id: &str, site: &str, peer: &str) -> Rule {
    let name = canary(id);
    let mirror = Rule::mirror(name.clone(), name.clone(), site, &name, peer);
    let replicate = Replicate { version_deletes: false, object_lock: false, ..mirror.replicate };
    Rule { active_active: true, direction: Direction::Send, replicate, ..mirror }
}

#[cfg(test)]
mod tests;
