//! Tracks the failover drills that involve this site, their injected faults and their deadlines. A canary drill uses a
//! temporary bucket, with an in-memory rule and write permission for one peer. A live drill uses existing buckets and links,
//! and changes no resource (`live.rs`).
//!
//! Faults are held in memory with a deadline, so a restart also removes them. Whatever needs cleanup (the canary
//! bucket, or test objects in user buckets) is recorded in the journal, and any of the site's processes removes it
//! after the deadline (`canary.rs`). A fault affects only the links that the drill names.
mod answer;
mod canary;
mod client;
mod conduct;
mod live;
mod measure;
mod preflight;
mod report_directory;

use super::Replicator;
use super::health::LastSeen;
use super::send::far_end::{Far, FarEnd};
use crate::drill::cost::Wait;
use crate::drill::report::Report;
use crate::drill::{Cut, Fence, PREFIX, canary, is_canary};
use crate::report::{LastDrill, LinkReport};
use crate::rule::plan::LinkName;
use crate::rule::{Brake, Destination, Filter, Grant, PeerDoc, Replicate, Rule, RuleSet};
pub(super) use answer::answer;
use live::LivePart;
use report_directory::ReportDirectory;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The fault that a drill injects at this site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fault {
    /// The directions that are cut. Outbound: the links send nothing. Inbound: what the peer sends here is refused.
    cut: Cut,
    /// The writes of the drill's client are refused here.
    is_fenced: bool,
    /// When the fault ends by itself; `None` if there is none.
    until: Option<Instant>,
}

/// What this site does in one drill.
struct Part {
    /// Name of the Peer it drills with.
    peer: String,
    /// Whether this process drives the drill.
    is_driven_here: bool,
    /// Whether this process set the part up and runs its links. Other processes of the site only accept what arrives
    /// for a canary, and remove what is left.
    is_made_here: bool,
    until: Instant,
    fault: Fault,
    /// Whether a fence was set in the store, which refuses its clients.
    is_door_fenced: bool,
    /// The part is being removed: its rule, grant and fault no longer apply.
    is_ending: bool,
    /// The links and keys of a live drill; `None` for a canary.
    live: Option<LivePart>,
    /// How long the versions of its outgoing links wait.
    wait: Wait,
}

/// Where a drill writes at this site: keys of one bucket that begin with `prefix`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DrillPrefix {
    bucket: String,
    prefix: String,
}

/// A link that takes part in a drill.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DrilledLink {
    name: LinkName,
    /// Name of its rule.
    rule: String,
}

/// The drill that this process drives, or the last one it drove.
struct DrivenDrill {
    shown: watch::Receiver<Report>,
    abort: CancellationToken,
}

/// Tracks all failover drills in which this site takes part.
#[derive(Default)]
pub struct Drills {
    parts: Mutex<BTreeMap<String, Part>>,
    /// Notified when a fault begins or ends.
    turned: watch::Sender<()>,
    driven: Mutex<Option<DrivenDrill>>,
    /// The last completed drill that this site initiated, including one from before a restart.
    pub(super) last: LastSeen<LastDrill>,
    /// Allows one removal at a time.
    removal: tokio::sync::Mutex<()>,
    /// The replicator that carries drills out and the folder of reports, set by [`Replicator::open_drills`].
    host: OnceLock<(Weak<Replicator>, ReportDirectory)>,
}

impl Drills {
    /// Adds to `set` the temporary rule of each canary drill, which replicates the drill's temporary bucket.
    pub(super) fn lay_over(&self, set: &mut RuleSet, site: &str) {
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
    pub(super) fn granting(&self, mut peer: PeerDoc, bucket: &str) -> PeerDoc {
        let granted = id_of(bucket)
            .is_some_and(|id| self.parts().get(id).is_some_and(|part| part.peer == peer.name && !part.is_ending));
        if granted {
            let origins = Vec::new();
            let (prefix, bucket) = (String::new(), bucket.to_string());
            peer.inbound.push(Grant {
                bucket,
                prefix,
                origins,
                deletes: true,
                version_deletes: false,
                documents: false,
            });
        }
        peer
    }

    /// Whether a drill's injected fault makes this site reject the versions that a peer's link sends to `bucket`.
    pub(super) fn is_refused(&self, peer: &str, link: &str, bucket: &str) -> bool {
        self.parts().iter().any(|(id, part)| {
            part.fault.cut.inbound
                && part.peer == peer
                && match &part.live {
                    Some(live) => live.incoming.iter().any(|name| name == link),
                    None => id_of(bucket) == Some(id.as_str()),
                }
        })
    }

    /// Whether a drill has this link of the site send nothing.
    fn is_cut_off(&self, name: &LinkName) -> bool {
        let names_link = |(id, part): (&String, &Part)| match &part.live {
            Some(live) => live.acts_on(name),
            None => id_of(&name.rule) == Some(id.as_str()),
        };
        self.parts().iter().any(|entry| entry.1.fault.cut.outbound && names_link(entry))
    }

    /// Returns the ID of the drill that has disconnected this link in either direction, if any. Only live drills, which act
    /// on real buckets, are considered. Proxied reads over such a link are blocked too.
    pub(super) fn cut_by(&self, name: &LinkName) -> Option<String> {
        let names_link = |part: &Part| part.live.as_ref().is_some_and(|live| live.acts_on(name));
        let parts = self.parts();
        parts.iter().find(|(_, part)| part.fault.cut.is_some() && names_link(part)).map(|(id, _)| id.clone())
    }

    /// Returns the link's report, with an error that names the drill if one has disconnected the link.
    pub(super) fn with_cut(&self, name: &LinkName, report: LinkReport) -> LinkReport {
        match self.cut_by(name) {
            Some(id) => LinkReport {
                last_error: Some(format!("disconnected by failover drill {id} until the drill ends")),
                ..report
            },
            None => report,
        }
    }

    /// The present fault of a drill.
    fn fault(&self, id: &str) -> Option<Fault> {
        self.parts().get(id).map(|part| part.fault)
    }

    /// Where a drill writes at this site.
    fn places(&self, id: &str) -> Vec<DrillPrefix> {
        match self.parts().get(id).map(|part| part.live.as_ref().map(|live| live.places.clone())) {
            None => Vec::new(),
            Some(None) => vec![DrillPrefix { bucket: canary(id), prefix: String::new() }],
            Some(Some(places)) => places,
        }
    }

    /// The outgoing links that take part in a drill.
    fn drilled_links(&self, id: &str) -> Vec<DrilledLink> {
        match self.parts().get(id) {
            None => Vec::new(),
            Some(Part { live: Some(live), .. }) => live.links.clone(),
            Some(Part { peer, .. }) => {
                vec![DrilledLink { name: LinkName { rule: canary(id), peer: peer.clone() }, rule: canary(id) }]
            }
        }
    }

    /// Sets the fault of a drill. It ends by itself after `ttl`, and never later than the drill.
    fn set_fault(&self, id: &str, cut: Cut, fence: Fence, ttl: Duration) -> bool {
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
    pub(super) fn line_with_cuts(self: &Arc<Self>, name: &LinkName, mut line: Far, tasks: &TaskTracker) -> Far {
        let turned = self.turned.subscribe();
        let is_cut = self.is_cut_off(name);
        let far_end = line.borrow_and_update().clone().filter(|_| !is_cut);
        let (show, shown) = watch::channel::<Option<FarEnd>>(far_end);
        tasks.spawn(pass_on(self.clone(), name.clone(), line, is_cut, turned, show));
        shown
    }

    fn parts(&self) -> MutexGuard<'_, BTreeMap<String, Part>> {
        self.parts.lock().expect("the lock is not poisoned")
    }

    fn driven(&self) -> MutexGuard<'_, Option<DrivenDrill>> {
        self.driven.lock().expect("the lock is not poisoned")
    }

    /// The replicator that carries drills out; `None` until [`Replicator::open_drills`].
    fn host(&self) -> Option<Arc<Replicator>> {
        self.host.get()?.0.upgrade()
    }
}

/// Passes the state of a line on, as broken while a drill cuts the link, for as long as anybody watches. A stopped
/// link still drains over it.
async fn pass_on(
    drills: Arc<Drills>,
    name: LinkName,
    mut line: Far,
    mut was_cut: bool,
    mut turned: watch::Receiver<()>,
    show: watch::Sender<Option<FarEnd>>,
) {
    let mut is_current = true;
    loop {
        turned.mark_unchanged();
        let is_cut = drills.is_cut_off(&name);
        if !is_current || is_cut != was_cut {
            let far_end = line.borrow_and_update().clone();
            show.send_replace(far_end.filter(|_| !is_cut));
        }
        (is_current, was_cut) = (true, is_cut);
        tokio::select! {
            changed = line.changed() => match changed {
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

/// The rule of a canary: everything in its bucket to one peer, deletes included, without a brake.
fn rule(id: &str, site: &str, peer: &str) -> Rule {
    let name = canary(id);
    let destination = Destination { peer: peer.into(), bucket: name.clone(), bandwidth: None, suspend: false };
    Rule {
        uid: name.clone(),
        name: name.clone(),
        site: site.into(),
        bucket: name,
        active_active: true,
        priority: 0,
        filter: Filter::default(),
        destinations: vec![destination],
        replicate: Replicate {
            delete_markers: true,
            version_deletes: false,
            tags: true,
            object_lock: false,
            existing_objects: true,
            bucket_documents: false,
        },
        forward_all: false,
        read_from_peers: false,
        is_bulk: false,
        commit_order: false,
        brake: Brake { percent: 100, window_millis: 1_000, versions_min: u64::MAX },
        brake_release: 0,
        bandwidth: None,
        rpo_millis: None,
        suspend: false,
        generation: 1,
    }
}

#[cfg(test)]
mod tests;
