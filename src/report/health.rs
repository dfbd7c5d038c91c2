//! Determines why a site is not healthy. A site with no reasons is healthy.
//!
//! The verdict and exit code of `isthmus status`, the status page and the metric `site_degraded` all use this list, so
//! they cannot disagree.
use super::guarantee::{GuaranteeReport, OptionState};
use super::link::PEER_LOST_DATA;
use super::redundancy::Safety;
use super::{DriveReport, HealingReport, LinkReport, PeerReport, ScanReport, SiteReport};
use isthmus_support::words::{some_of, utc};
use std::collections::BTreeSet;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_object::cluster::{ClusterReport, NodeReport, NodeRole};

/// The largest harmless clock offset between two sites, in milliseconds. Up to it, the slower site's hybrid logical
/// clock follows the faster one.
pub const CLOCK_OFF_MAX_MS: i64 = SKEW_MAX_MILLIS.cast_signed();

/// The command that shows the state of each drive.
const HEAL_STATUS: &str = "isthmus storage status";

/// The reason codes of the conditions among a report's problems, and what each counts.
const CONDITIONS: &[(&str, &str)] = &[
    ("Crashed", "processes that have crashed within the last hour"),
    ("FailoverProblem", "problems of failover groups"),
    (super::protection::NOT_RELAYED, "buckets of which a peer will never get a third site's versions"),
    (super::contents::NOT_RECOVERED, "recoveries from a peer that are not complete"),
    ("MemberNotReady", "peers with which site replication is not ready"),
    ("IntroductionPending", "sites of the group that are not members here"),
    (super::received::NOT_RECEIVING, "peers whose writes do not reach this archive"),
    ("MembersDiffer", "sites that only some members have removed"),
    ("BucketConflict", "peers with conflicting buckets"),
    ("BucketsPending", "peers with pending buckets or settings"),
    ("AccountsLate", "peers whose accounts may differ"),
];

/// One reason why a site is not healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReason {
    /// The reason code, in CamelCase.
    pub word: &'static str,
    pub count: u64,
    /// A plural noun phrase for the items that `count` counts, such as "failing storage tiers".
    pub what: &'static str,
    /// The CLI command that shows the details.
    pub command: &'static str,
    /// The full message, including the next step.
    pub message: String,
}

/// The reasons found so far.
#[derive(Default)]
struct Reasons(Vec<HealthReason>);

impl Reasons {
    /// Adds a reason that counts something. A count of zero is no reason.
    fn add(&mut self, word: &'static str, count: usize, what: &'static str, command: &'static str, message: String) {
        if count > 0 {
            self.0.push(HealthReason { word, count: count as u64, what, command, message });
        }
    }
}

/// Says why a store on several nodes has no replicator, beginning with the likely cause.
pub fn why_paused(cluster: &ClusterReport) -> String {
    let mut reasons: Vec<String> = node_reasons(cluster).into_iter().map(|reason| reason.message).collect();
    match reasons.first_mut().filter(|_| cluster.nodes.iter().any(|node| node.role == NodeRole::Down)) {
        Some(down) => down.push_str(", and replication is paused"),
        None => reasons.insert(0, "replication is paused".into()),
    }
    if reasons.len() == 1 {
        reasons.push("no replicator is connected to the store".into());
    }
    reasons.join("; ")
}

/// Returns the reasons why the nodes of a store are not healthy. Nodes that are down come first, because they cause the rest.
pub fn node_reasons(cluster: &ClusterReport) -> Vec<HealthReason> {
    let mut all = Reasons::default();
    let command = "isthmus storage nodes";
    let mut problems = cluster.problems.clone();
    if cluster.primary.is_none() {
        let message = if problems.is_empty() { "the store has no primary".into() } else { problems.join("; ") };
        all.add("NoPrimary", 1, "stores without a primary", command, message);
        problems.clear();
    }
    let mut down = Vec::new();
    let nodes = || cluster.nodes.iter().filter(|node| node.role != NodeRole::Removed);
    for NodeReport { name, role, problems: own, .. } in nodes() {
        // Without a primary, no node can be expected to follow one.
        let has_expected_role = cluster.primary.is_none() || matches!(role, NodeRole::Primary | NodeRole::Follower);
        if *role == NodeRole::Down {
            down.push(name.as_str());
        } else if !own.is_empty() {
            problems.push(format!("node {name}: {}", own.join("; ")));
        } else if !has_expected_role {
            problems.push(format!("node {name} is {}", role.name()));
        }
    }
    let verb = if down.len() == 1 { "is" } else { "are" };
    let message = format!("{} {verb} down ({} of {} nodes)", down.join(", "), down.len(), nodes().count());
    all.add("NodeDown", down.len(), "nodes down", command, message);
    all.0.reverse();
    all.add("NodeProblem", problems.len(), "problems with the store's nodes", command, problems.join("; "));
    all.0
}

impl SiteReport {
    /// All reasons why the site is not healthy, the worst first.
    pub fn reasons(&self) -> Vec<HealthReason> {
        let mut all = Reasons::default();
        let status = "isthmus status";
        if let Some(error) = &self.store_error {
            all.add("StoreUnreachable", 1, "unreachable stores", status, error.clone());
        }
        if let Some(refill) = &self.refill {
            let waits_for = some_of(&refill.waits_for, "; ");
            let waits_for = if waits_for.is_empty() { waits_for } else { format!("; waiting for: {waits_for}") };
            let (since, versions) = (utc(refill.since), refill.versions);
            let message = format!(
                "this site lost data and has been resyncing from its peers since {since} ({versions} of its own \
                 versions restored{waits_for})"
            );
            all.add("DataLost", 1, "stores resyncing after data loss", status, message);
        }
        all.0.extend(self.store.iter().flat_map(|store| &store.cluster).flat_map(node_reasons));
        self.add_write_quorum(&mut all);
        self.add_redundancy(&mut all);
        self.add_drives(&mut all);
        self.add_keys(&mut all);
        self.add_scans(&mut all);
        let errors = self.store.as_ref().map(|store| &store.event_troubles[..]).unwrap_or_default();
        all.add("EventsRefused", errors.len(), "notification targets rejecting events", status, some_of(errors, "; "));
        let errors = self.store.as_ref().map(|store| &store.tier_troubles[..]).unwrap_or_default();
        all.add("TierFails", errors.len(), "failing storage tiers", status, some_of(errors, "; "));
        let errors = self.store.as_ref().map(|store| &store.inventory_troubles[..]).unwrap_or_default();
        all.add("InventoryFails", errors.len(), "failing inventory reports", status, some_of(errors, "; "));
        let down: Vec<&str> = self.peers.iter().filter(|p| !p.is_up).map(|p| p.peer.as_str()).collect();
        if let [first, ..] = down[..] {
            let (count, of, names) = (down.len(), self.peers.len(), down.join(", "));
            let message = format!("{count} of {of} peers down ({names}): isthmus peer explain {first}");
            all.add("PeerDown", count, "peers down", status, message);
        }
        self.add_clocks(&mut all);
        self.add_conditions(&mut all);
        self.add_links(&mut all);
        self.add_guarantees(&mut all);
        let problems: Vec<_> = self.migrations.iter().filter_map(|migration| migration.problems().next()).collect();
        let message = some_of(&problems.iter().map(ToString::to_string).collect::<Vec<_>>(), "; ");
        all.add("MigrationProblem", problems.len(), "migrations with a problem", "isthmus migrate status", message);
        let rejected = self.rejected_documents();
        let message = format!("{} rejected", isthmus_support::words::count(rejected, "resource"));
        all.add("DocumentRejected", rejected, "rejected resources", status, message);
        all.0
    }

    fn add_conditions(&self, all: &mut Reasons) {
        // A later release may report other conditions.
        let other = ("ResourceDegraded", "resources with a failing condition");
        let kind_of = |reason: &str| CONDITIONS.iter().copied().find(|(word, _)| *word == reason).unwrap_or(other);
        for (word, what) in CONDITIONS.iter().copied().chain([other]) {
            let found = self.problems.iter().filter(|it| it.is_condition() && kind_of(&it.reason).0 == word);
            let messages = Vec::from_iter(found.map(|it| it.message.as_str()));
            all.add(word, messages.len(), what, "isthmus status", some_of(&messages, "; "));
        }
    }

    fn add_guarantees(&self, all: &mut Reasons) {
        let mut add = |word, what, option: fn(&GuaranteeReport) -> &Option<OptionState>| {
            let failing = self.guarantees.iter().filter_map(|rule| {
                let state = option(rule).as_ref().filter(|state| state.works != Some(true))?;
                Some(format!("rule {}: {}", rule.rule, state.message))
            });
            let failing: Vec<String> = failing.collect();
            all.add(word, failing.len(), what, "isthmus status", failing.first().cloned().unwrap_or_default());
        };
        add("NoDecidingSite", "rules whose conditional writes cannot be decided", |rule| &rule.conditional_writes);
        add("NotSynchronous", "rules that cannot replicate synchronously", |rule| &rule.synchronous);
    }

    fn add_write_quorum(&self, all: &mut Reasons) {
        let Some(store) = &self.store else { return };
        if let Some(problem) = &store.pools_problem {
            let message = format!("the store is unavailable: {problem}");
            all.add("PoolMissing", 1, "stores that lack a pool", "isthmus status", message);
        }
        let (missing, messages): (Vec<usize>, Vec<String>) = store.shortages().into_iter().unzip();
        let (missing, message) = (missing.iter().sum(), messages.join("; "));
        all.add("WritesRefused", missing, "drives short of write quorum", "isthmus status", message);
    }

    fn add_redundancy(&self, all: &mut Reasons) {
        // An unreachable store already has a reason.
        let Some(safety) = self.safety().filter(|_| self.store_error.is_none()) else { return };
        let message = safety.to_string();
        match safety {
            Safety::Full { .. } | Safety::NotReported | Safety::External => {}
            Safety::Lost { versions } => {
                let command = "isthmus storage lost";
                all.add("VersionsLost", versions as usize, "lost versions", command, format!("{message}: {command}"));
            }
            Safety::Reduced { tolerated, parity } => {
                let missing = (parity - tolerated) as usize;
                all.add("RedundancyReduced", missing, "drives short of full redundancy", HEAL_STATUS, message);
            }
            Safety::Unknown { .. } => {
                all.add("RedundancyUnknown", 1, "stores with unknown redundancy", HEAL_STATUS, message);
            }
        }
    }

    fn add_drives(&self, all: &mut Reasons) {
        let Some(store) = &self.store else { return };
        let (status, of) = ("isthmus status", store.drives.len());
        let count = |is: &dyn Fn(&DriveReport) -> bool| store.drives.iter().filter(|d| is(d)).count();
        let offline = count(&|d| d.offline.is_some() && !d.is_rebuilding());
        let message = format!("{offline} of {of} drives offline: see the STORE section");
        all.add("DriveOffline", offline, "drives offline", status, message);
        let healing = count(&|d| store.healing_of(d).is_some_and(HealingReport::lacks_data));
        let message = format!("{healing} of {of} drives are rebuilding or catching up: {HEAL_STATUS}");
        all.add("DriveHealing", healing, "drives rebuilding or catching up", HEAL_STATUS, message);
        let full = store.full_drives();
        let message =
            format!("{full} of {of} drives are full or nearly full: delete objects, enlarge the disks or add a pool");
        all.add("DriveFull", full, "drives full", status, message);
        if let Some(last_error) = &store.accounts_trouble {
            let message = format!("users, groups or policies are invalid or out of date: {last_error}");
            all.add("AccountsBroken", 1, "invalid user, group or policy configurations", status, message);
        }
        // A file that cannot be read causes the same error for accounts and pools.
        let is_reported =
            |error: &str| store.accounts_trouble.as_ref().is_some_and(|last_error| last_error.contains(error));
        if let Some(error) = store.pool_configuration_error.as_ref().filter(|error| !is_reported(error)) {
            let message = format!("cannot apply the configured pools: {error}");
            all.add("PoolMisconfigured", 1, "invalid pool configurations", "isthmus storage pool list", message);
        }
    }

    fn add_keys(&self, all: &mut Reasons) {
        let errors = self.store.as_ref().map(|store| &store.key_troubles[..]).unwrap_or_default();
        all.add("KeyMissing", errors.len(), "missing or unusable master keys", "isthmus status", some_of(errors, "; "));
    }

    /// The messages omit the store's errors, which may contain object keys.
    fn add_scans(&self, all: &mut Reasons) {
        let mut add = |word, what, applies: fn(&ScanReport) -> bool| {
            let names: Vec<_> = self.scans.iter().filter(|scan| applies(scan)).map(ScanReport::name).collect();
            let message = format!("{what} ({}): see the SCANS section", some_of(&names, ", "));
            all.add(word, names.len(), what, "isthmus status", message);
        };
        add("ScanFailing", "buckets that cannot be scanned", |scan| scan.error.is_some());
        add("ScanOverdue", "buckets whose scan is overdue", |scan| scan.error.is_none() && scan.is_overdue);
        add("EventsFailing", "buckets whose events do not arrive", |scan| scan.events_error.is_some());
        add("CatalogRebuilt", "buckets with a rebuilt catalog", |scan| scan.recreated_at.or(scan.rebuilt_at).is_some());
    }

    fn add_clocks(&self, all: &mut Reasons) {
        if let Some(doubt) = self.store.as_ref().and_then(|store| store.clock_doubt.as_ref()) {
            let message = format!("{doubt}; correct the clock, for example with `chronyc makestep`");
            all.add("ClockDoubted", 1, "implausible clocks at this site", "isthmus status", message);
        }
        let offset = |p: &PeerReport| Some((p.peer.clone(), p.clock_offset_ms?));
        let off = self.peers.iter().filter_map(offset).filter(|(_, ms)| ms.abs() > CLOCK_OFF_MAX_MS);
        let off: Vec<String> = off.map(|(peer, ms)| format!("{peer} {:+}s", ms / 1000)).collect();
        let message = format!(
            "the clocks of {} of {} peers differ from this site's ({}): check time synchronization (NTP) at these \
             sites",
            off.len(),
            self.peers.len(),
            off.join(", ")
        );
        all.add("ClockOff", off.len(), "peers whose clock differs from this site's", "isthmus status -o wide", message);
    }

    fn add_links(&self, all: &mut Reasons) {
        let of = self.links.len();
        let sum = |of: fn(&LinkReport) -> u64| self.links.iter().map(of).sum::<u64>() as usize;
        let count = |is: fn(&LinkReport) -> bool| self.links.iter().filter(|l| is(l)).count();

        let parked = sum(|l| l.parked_versions);
        let message = format!(
            "{parked} versions parked: see isthmus rule backlog --parked, fix the cause, then run isthmus rule retry --all"
        );
        all.add("VersionsParked", parked, "parked versions", "isthmus rule backlog --parked", message);

        let braked = count(|l| l.braked_since.is_some());
        let message = format!(
            "the mass-delete brake is holding deletes on {braked} links: restore the objects, or run isthmus rule \
             release RULE"
        );
        all.add(
            "MassDelete",
            braked,
            "links with deletes held by the mass-delete brake",
            "isthmus rule backlog --deletes",
            message,
        );

        let suspended = count(|l| l.suspended.is_some());
        let message = format!("{suspended} of {of} links suspended: isthmus rule resume RULE");
        all.add("Suspended", suspended, "suspended links", "isthmus status", message);

        let resyncing = count(LinkReport::refills_peer);
        let message = format!("{resyncing} of {of} links are resyncing a peer that lost data: see the WHY column");
        all.add("PeerLostData", resyncing, "links resyncing a peer", "isthmus status", message);

        let unfit = count(|l| l.conditions.iter().any(|c| c.reason != PEER_LOST_DATA));
        let message = format!("{unfit} of {of} links need manual action: see the WHY column");
        all.add("ConditionFailed", unfit, "links that need manual action", "isthmus status", message);

        let blocked = self.blocked_incoming.iter();
        let blocked: Vec<_> = blocked
            .map(|l| format!("{} cannot replicate to local bucket {}: {}", l.peer, l.bucket, l.message))
            .collect();
        all.add("IncomingBlocked", blocked.len(), "blocked incoming links", "isthmus status", some_of(&blocked, "; "));

        let crowded: BTreeSet<_> = self.links.iter().filter(|l| l.waits_for_room()).map(|l| l.peer.as_str()).collect();
        let names = crowded.iter().copied().collect::<Vec<_>>().join(", ");
        let message =
            format!("replication is waiting for free space at {names}: delete objects or enlarge the disks there");
        all.add("TargetFull", crowded.len(), "peers without free space", "isthmus rule backlog --failed", message);

        let keyless = self.links.iter().filter(|l| l.waits_for_encryption());
        let keyless: BTreeSet<_> = keyless.map(|l| l.peer.as_str()).collect();
        let names = keyless.iter().copied().collect::<Vec<_>>().join(", ");
        let message = format!(
            "versions that require encryption are waiting because {names} cannot encrypt them: see isthmus rule \
                 backlog --failed"
        );
        all.add(
            "PeerCannotEncrypt",
            keyless.len(),
            "peers that cannot encrypt",
            "isthmus rule backlog --failed",
            message,
        );

        let ahead = sum(|l| l.clock_ahead_versions);
        let message = format!(
            "{ahead} versions are waiting because their timestamps are ahead of a peer's clock: check time \
             synchronization (NTP) at both sites"
        );
        all.add("ClockAhead", ahead, "versions with timestamps ahead of a peer's clock", "isthmus status", message);

        let late = count(LinkReport::is_late);
        let message = format!("{late} of {of} links exceed their lag objective: isthmus rule lag");
        all.add("Late", late, "links that exceed their lag objective", "isthmus rule lag", message);

        // Links that are held back or whose peer is down already have a reason above.
        let unknown = count(|l| (l.is_expected_to_run() && l.lag_seconds.is_none()) || l.is_unknown_elsewhere());
        let message = format!(
            "the lag of {unknown} of {of} links is unknown: see the WHY column, and try again in a few seconds"
        );
        all.add("LagUnknown", unknown, "links with unknown lag", "isthmus status", message);
    }

    /// Returns the number of rejected resources. A resource with several problems counts once.
    pub fn rejected_documents(&self) -> usize {
        let rejected = self.problems.iter().filter(|problem| !problem.is_condition());
        rejected.map(|problem| problem.document.as_str()).collect::<BTreeSet<_>>().len()
    }

    /// Whether the site is healthy, which means that [`reasons`](Self::reasons) is empty.
    pub fn is_healthy(&self) -> bool {
        self.reasons().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::Suspended;
    use crate::fixture as redundancy;
    use crate::verdict::verdict;
    use crate::{ConditionReport, ProblemReport, RefillReport, StoreReport};

    fn link(change: impl FnOnce(&mut LinkReport)) -> SiteReport {
        let mut link = LinkReport { state: "live".into(), lag_seconds: Some(0.1), ..LinkReport::default() };
        change(&mut link);
        SiteReport { links: vec![link], ..SiteReport::default() }
    }

    fn store(drives: &[(Option<&str>, u64)]) -> SiteReport {
        let drive = |(slot, (offline, free)): (usize, &(Option<&str>, u64))| DriveReport {
            drive: slot as u32,
            offline: offline.map(String::from),
            healing: offline
                .filter(|why| *why == "filled")
                .map(|stage| HealingReport { stage: stage.into(), ..HealingReport::default() }),
            slow: None,
            free_bytes: *free,
            total_bytes: 1 << 40,
        };
        let drives = drives.iter().enumerate().map(drive).collect();
        // 2 data and 2 parity shards.
        let store = StoreReport { drives, write_quorum: 3, ..StoreReport::default() };
        SiteReport { store: Some(store), ..SiteReport::default() }
    }

    fn nodes(change: impl FnOnce(&mut ClusterReport)) -> SiteReport {
        let nodes = [NodeRole::Primary, NodeRole::Follower].map(|role| NodeReport { role, ..NodeReport::default() });
        let mut cluster = ClusterReport { primary: Some("a".into()), nodes: nodes.into(), ..ClusterReport::default() };
        change(&mut cluster);
        let store = StoreReport { cluster: Some(cluster), ..StoreReport::default() };
        SiteReport { store: Some(store), ..SiteReport::default() }
    }

    /// Each situation in which a site is not healthy, with the words expected for it.
    fn situations() -> Vec<(&'static str, SiteReport)> {
        let (good, gone, full) = ((None, 1 << 30), (Some("gone"), 0), (None, 51 << 20));
        let doubt = StoreReport { clock_doubt: Some("its clock was never set".into()), ..StoreReport::default() };
        let keyless = StoreReport { key_troubles: vec!["key a is not there".into()], ..StoreReport::default() };
        let pools = StoreReport { pool_configuration_error: Some("site.yaml:3: x".into()), ..StoreReport::default() };
        let accounts = StoreReport { accounts_trouble: Some("site.yaml:3: x".into()), ..pools.clone() };
        let missing = StoreReport { pools_problem: Some("pool 2 is gone".into()), ..StoreReport::default() };
        let clock = |ms| PeerReport { is_up: true, clock_offset_ms: Some(ms), ..PeerReport::default() };
        let tier = StoreReport { tier_troubles: vec!["COLD fails".into()], ..StoreReport::default() };
        let inventory = StoreReport { inventory_troubles: vec!["no bucket".into()], ..StoreReport::default() };
        let refuses = StoreReport { event_troubles: vec!["pipeline refuses".into()], ..StoreReport::default() };
        let condition = ConditionReport { reason: "BucketNotFound".into(), message: "x".into(), holds: true };
        let resyncs = ConditionReport { reason: PEER_LOST_DATA.into(), message: "x".into(), holds: false };
        let scanned = |scan| SiteReport { scans: vec![scan], ..SiteReport::default() };
        let option = |rule| SiteReport { guarantees: vec![rule], ..SiteReport::default() };
        let (unknown, broken) = (Some(OptionState::unknown("no answer")), Some(OptionState::store_too_old()));
        vec![
            ("NoDecidingSite", option(GuaranteeReport { conditional_writes: unknown, ..GuaranteeReport::default() })),
            ("NotSynchronous", option(GuaranteeReport { synchronous: broken, ..GuaranteeReport::default() })),
            ("ScanFailing", scanned(ScanReport { error: Some("denied".into()), ..ScanReport::default() })),
            ("CatalogRebuilt", scanned(ScanReport { rebuilt_at: Some(1), ..ScanReport::default() })),
            ("ScanOverdue", scanned(ScanReport { is_overdue: true, ..ScanReport::default() })),
            ("EventsFailing", scanned(ScanReport { events_error: Some("denied".into()), ..ScanReport::default() })),
            ("StoreUnreachable", SiteReport { store_error: Some("the store is down".into()), ..SiteReport::default() }),
            ("DataLost", SiteReport { refill: Some(RefillReport::default()), ..SiteReport::default() }),
            ("NoPrimary", nodes(|c| c.primary = None)),
            ("NodeDown", nodes(|c| c.nodes[1].role = NodeRole::Down)),
            ("NodeProblem", nodes(|c| c.nodes[1].role = NodeRole::Refused)),
            ("NodeProblem", nodes(|c| c.nodes[1].role = NodeRole::Unknown)),
            ("NodeProblem", nodes(|c| c.nodes[0].problems.push("its clock is ahead".into()))),
            ("NodeProblem", nodes(|c| c.problems.push("the conversion has not ended".into()))),
            ("PoolMissing RedundancyUnknown", redundancy::site(missing)),
            ("IncomingBlocked", SiteReport { blocked_incoming: vec![Default::default()], ..SiteReport::default() }),
            ("VersionsLost", redundancy::site(redundancy::with_lost_versions("....", 1))),
            ("RedundancyReduced", redundancy::site(redundancy::store("....", Some(1)))),
            ("RedundancyUnknown", redundancy::site(redundancy::store("....", None))),
            ("DriveOffline", store(&[good, gone, good, good])),
            ("DriveHealing", store(&[good, (Some("filled"), 1 << 30), good, good])),
            ("DriveFull", store(&[good, good, good, full])),
            ("WritesRefused DriveOffline", store(&[good, gone, gone, good])),
            ("WritesRefused DriveFull", store(&[full, full, full, full])),
            ("WritesRefused DriveOffline DriveFull", store(&[good, good, gone, full])),
            ("AccountsBroken", SiteReport { store: Some(accounts), ..SiteReport::default() }),
            ("PoolMisconfigured", SiteReport { store: Some(pools), ..SiteReport::default() }),
            ("PeerDown", SiteReport { peers: vec![PeerReport::default()], ..SiteReport::default() }),
            ("ClockDoubted", SiteReport { store: Some(doubt), ..SiteReport::default() }),
            ("KeyMissing", SiteReport { store: Some(keyless), ..SiteReport::default() }),
            ("EventsRefused", SiteReport { store: Some(refuses), ..SiteReport::default() }),
            ("TierFails", SiteReport { store: Some(tier), ..SiteReport::default() }),
            ("InventoryFails", SiteReport { store: Some(inventory), ..SiteReport::default() }),
            ("ClockOff", SiteReport { peers: vec![clock(60_000), clock(-600_000)], ..SiteReport::default() }),
            ("VersionsParked", link(|l| l.parked_versions = 1)),
            ("MassDelete", link(|l| l.braked_since = Some(1))),
            ("Suspended", link(|l| l.suspended = Some(Suspended::default()))),
            (
                "LagUnknown",
                link(|l| {
                    (l.state, l.backlog_versions, l.last_error) = ("standby".into(), None, Some("timeout".into()));
                }),
            ),
            // A document suspends it, and another process pushes it.
            ("Suspended", link(|l| (l.suspended, l.state) = (Some(Suspended::default()), "standby".into()))),
            ("PeerLostData", link(|l| l.conditions = vec![resyncs])),
            ("ConditionFailed", link(|l| l.conditions = vec![condition])),
            ("ClockAhead", link(|l| l.clock_ahead_versions = 253)),
            ("TargetFull", link(|l| (l.retry_versions, l.last_error) = (180, Some("the drives are full".into())))),
            (
                "PeerCannotEncrypt",
                link(|l| (l.retry_versions, l.last_error) = (1, Some("the peer cannot encrypt: x".into()))),
            ),
            ("Late", link(|l| l.lag_seconds = Some(61.0))),
            ("LagUnknown", link(|l| l.lag_seconds = None)),
            ("DocumentRejected", SiteReport { problems: vec![ProblemReport::default()], ..SiteReport::default() }),
        ]
    }

    #[test]
    fn each_situation_has_its_reason_and_word_and_exit_code_agree() {
        for (expected, report) in situations() {
            let words: Vec<_> = report.reasons().iter().map(|reason| reason.word).collect();
            assert_eq!(words.join(" "), expected, "{report:?}");
            let said = verdict(&report);
            assert!(said.starts_with("DEGRADED") && said.contains(&report.reasons()[0].message), "{expected}: {said}");
            assert!(!report.is_healthy(), "{expected}");
        }
    }

    #[test]
    fn the_manual_has_a_next_step_for_every_reason() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/troubleshooting.md"))
                .unwrap();
        for word in situations().iter().flat_map(|(words, _)| words.split(' ')) {
            assert!(page.contains(&format!("`{word}`")), "{word}");
        }
    }

    #[test]
    fn a_document_with_three_mistakes_is_one_that_is_not_in_force() {
        let problem = |document: &str| ProblemReport { document: document.into(), ..ProblemReport::default() };
        let problems = vec![problem("Peer/ams"), problem("Peer/ams"), problem("Peer/ams"), problem("Peer/osl")];
        let report = SiteReport { problems, ..SiteReport::default() };
        assert!(verdict(&report).contains("2 resources rejected"), "{}", verdict(&report));
    }

    #[test]
    fn a_site_without_a_reason_is_healthy() {
        let standby = |l: &mut LinkReport| (l.state, l.lag_seconds) = ("standby".into(), None);
        for report in [SiteReport::default(), link(|_| ()), link(standby), nodes(|_| ()), store(&[(None, 1 << 30); 4])]
        {
            assert!(report.is_healthy() && verdict(&report).starts_with("HEALTHY"), "{:?}", report.reasons());
        }
    }
}
