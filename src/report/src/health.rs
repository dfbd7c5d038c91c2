//! Derives the findings of a site's report. A site without findings is healthy.
//!
//! The verdict and exit code of `isthmus status`, the console, the status page, the view of all sites, the condition
//! Healthy and the metric `site_degraded` all use this list, so they cannot disagree.
use super::answer::Suspended;
use super::finding::{Code, Condition, Finding};
use super::guarantee::{GuaranteeReport, OptionState};
use super::redundancy::Safety;
use super::{HealingReport, LinkReport, LinkState, ReasonCode, ScanReport, SiteReport, StoreReport};
use isthmus_support::words::{count, some_of, utc};
use std::collections::BTreeSet;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_protocol::cluster::{ClusterReport, NodeReport, NodeRole};

/// The largest harmless clock offset between two sites, in milliseconds. Up to it, the slower site's hybrid logical
/// clock follows the faster one.
pub const CLOCK_OFF_MAX_MS: i64 = SKEW_MAX_MILLIS.cast_signed();

/// The findings so far.
#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    /// Adds a finding, unless it counts nothing.
    fn add(&mut self, code: Code, count: usize, message: String) {
        if count > 0 {
            self.0.push(Finding { code, count: count as u64, message });
        }
    }

    /// Adds a finding that has one message for each item.
    fn list(&mut self, code: Code, messages: impl IntoIterator<Item: AsRef<str>>) {
        let messages = Vec::from_iter(messages);
        self.add(code, messages.len(), some_of(&messages, "; "));
    }

    fn worst_first(mut self) -> Vec<Finding> {
        self.0.sort_by_key(|finding| finding.code);
        self.0
    }
}

/// Says why a store on several nodes has no replicator, beginning with the likely cause.
pub fn why_paused(cluster: &ClusterReport) -> String {
    let mut reasons: Vec<String> = node_findings(cluster).into_iter().map(|reason| reason.message).collect();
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
pub fn node_findings(cluster: &ClusterReport) -> Vec<Finding> {
    let mut all = Findings::default();
    let mut problems = cluster.problems.clone();
    if cluster.primary.is_none() {
        let message = if problems.is_empty() { "the store has no primary".into() } else { problems.join("; ") };
        all.add(Code::NoPrimary, 1, message);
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
    all.add(Code::NodeDown, down.len(), message);
    all.add(Code::NodeProblem, problems.len(), problems.join("; "));
    all.worst_first()
}

impl SiteReport {
    /// Returns all reasons why the site is not healthy, the worst first.
    pub fn findings(&self) -> Vec<Finding> {
        let mut all = Findings::default();
        self.store.iter().for_each(|store| add_store(&mut all, store));
        for add in [add_safety, add_scans, add_peers, add_links, add_guarantees] {
            add(&mut all, self);
        }

        let conditions = &self.problems.conditions;
        for code in BTreeSet::from_iter(conditions.iter().map(Condition::code)) {
            all.list(code, conditions.iter().filter(|it| it.code() == code).map(|it| &it.message));
        }
        let problems = self.migrations.iter().filter_map(|migration| migration.problems().next());
        all.list(Code::MigrationProblem, problems.map(|problem| problem.to_string()));
        let rejected = self.problems.rejected_resources();
        all.add(Code::DocumentRejected, rejected, format!("{} rejected", count(rejected, "resource")));
        all.worst_first()
    }

    /// Whether the site has no findings.
    pub fn is_healthy(&self) -> bool {
        self.findings().is_empty()
    }
}

fn add_guarantees(all: &mut Findings, report: &SiteReport) {
    let mut add = |code, option: fn(&GuaranteeReport) -> &Option<OptionState>| {
        let failing = Vec::from_iter(report.guarantees.iter().filter_map(|rule| {
            let state = option(rule).as_ref().filter(|state| state.works != Some(true))?;
            Some(format!("rule {}: {}", rule.rule, state.message))
        }));
        all.add(code, failing.len(), failing.first().cloned().unwrap_or_default());
    };
    add(Code::NoDecidingSite, |rule| &rule.conditional_writes);
    add(Code::NotSynchronous, |rule| &rule.synchronous);
}

fn add_safety(all: &mut Findings, report: &SiteReport) {
    if let Some(refill) = &report.refill {
        let waits_for = some_of(&refill.waits_for, "; ");
        let waits_for = if waits_for.is_empty() { waits_for } else { format!("; waiting for: {waits_for}") };
        let (since, versions) = (utc(refill.since), refill.versions);
        let message = format!(
            "this site lost data and has been resyncing from its peers since {since} ({versions} of its own \
             versions restored{waits_for})"
        );
        all.add(Code::DataLost, 1, message);
    }
    all.list(Code::StoreUnreachable, &report.store_error);
    let Some(safety) = report.safety().filter(|_| report.store_error.is_none()) else { return };
    let text = safety.to_string();
    match safety {
        Safety::Full { .. } | Safety::External => {}
        Safety::Lost { versions } => all.add(Code::VersionsLost, versions as usize, text + ": isthmus storage lost"),
        Safety::Reduced { tolerated, parity } => all.add(Code::RedundancyReduced, (parity - tolerated) as usize, text),
        Safety::Unknown { .. } => all.add(Code::RedundancyUnknown, 1, text),
    }
}

fn add_store(all: &mut Findings, store: &StoreReport) {
    all.0.extend(store.cluster.iter().flat_map(node_findings));
    all.list(Code::PoolMissing, store.pools_problem.iter().map(|why| format!("the store is unavailable: {why}")));
    let (missing, messages): (Vec<usize>, Vec<String>) = store.shortages().into_iter().unzip();
    all.add(Code::WritesRefused, missing.iter().sum(), messages.join("; "));

    let mut drives =
        |code, count, text| all.add(code, count, format!("{count} of {} drives {text}", store.drives.len()));
    let offline = store.drives.iter().filter(|drive| drive.offline.is_some() && !drive.is_rebuilding());
    drives(Code::DriveOffline, offline.count(), "offline: see the STORE section");
    let healing = store.drives.iter().filter(|drive| store.healing_of(drive).is_some_and(HealingReport::lacks_data));
    drives(Code::DriveHealing, healing.count(), "are rebuilding or catching up: isthmus storage status");
    // A drive's reserve keeps some bytes free, but one without inodes reports none.
    let may_lack_inodes = store.drives.iter().any(|drive| drive.free_bytes == 0 && drive.total_bytes > 0);
    let text = if may_lack_inodes {
        "have no free bytes or no free inodes: delete objects or other files, enlarge the disks or add a pool"
    } else {
        "are full or nearly full: delete objects, enlarge the disks or add a pool"
    };
    drives(Code::DriveFull, store.full_drives(), text);

    let accounts = store.accounts_trouble.as_ref();
    let message = accounts.map(|why| format!("users, groups or policies are invalid or out of date: {why}"));
    all.list(Code::AccountsBroken, message);
    // A file that cannot be read causes the same error for accounts and pools.
    let pools = store.pool_configuration_error.as_deref().filter(|why| accounts.is_none_or(|it| !it.contains(why)));
    all.list(Code::PoolMisconfigured, pools.map(|why| format!("cannot apply the configured pools: {why}")));
    all.list(Code::KeyMissing, &store.key_troubles);
    all.list(Code::EventsRefused, &store.event_troubles);
    all.list(Code::TierFails, &store.tier_troubles);
    all.list(Code::InventoryFails, &store.inventory_troubles);
    let remedy = "correct the clock, for example with `chronyc makestep`";
    all.list(Code::ClockDoubted, store.clock_doubt.iter().map(|doubt| format!("{doubt}; {remedy}")));
}

/// Adds the findings of scans. The messages omit the store's errors, which may contain object keys.
fn add_scans(all: &mut Findings, report: &SiteReport) {
    let mut add = |code: Code, applies: fn(&ScanReport) -> bool| {
        let names: Vec<_> = report.scans.iter().filter(|scan| applies(scan)).map(ScanReport::name).collect();
        all.add(code, names.len(), format!("{} ({}): see the SCANS section", code.what(), some_of(&names, ", ")));
    };
    add(Code::ScanFailing, |scan| scan.error.is_some());
    add(Code::ScanOverdue, |scan| scan.error.is_none() && scan.is_overdue);
    add(Code::EventsFailing, |scan| scan.events_error.is_some());
    add(Code::CatalogRebuilt, |scan| scan.recreated_at.or(scan.rebuilt_at).is_some());
}

/// Returns the finding for the peers with these names, if there are any.
pub(crate) fn unreachable_peers(names: &[&str]) -> Option<Finding> {
    let (first, verb) = (names.first()?, if names.len() == 1 { "is" } else { "are" });
    let message = format!("{} {verb} unreachable: isthmus peer explain {first}", some_of(names, ", "));
    Some(Finding { code: Code::PeerDown, count: names.len() as u64, message })
}

fn add_peers(all: &mut Findings, report: &SiteReport) {
    let of = report.peers.len();
    let down: Vec<&str> = report.peers.iter().filter(|p| !p.is_up).map(|p| p.peer.as_str()).collect();
    all.0.extend(unreachable_peers(&down));
    let offsets = report.peers.iter().filter_map(|p| Some((&p.peer, p.clock_offset_ms?)));
    let off = offsets.filter(|(_, ms)| ms.abs() > CLOCK_OFF_MAX_MS);
    let off: Vec<String> = off.map(|(peer, ms)| format!("{peer} {:+}s", ms / 1000)).collect();
    let message = format!("the clocks of {} of {of} peers differ from this site's ({})", off.len(), off.join(", "));
    all.add(Code::ClockOff, off.len(), message + ": check time synchronization (NTP) at these sites");
    let blocked = report.blocked_incoming.iter();
    let blocked = blocked.map(|l| format!("{} cannot replicate to local bucket {}: {}", l.peer, l.bucket, l.message));
    all.list(Code::IncomingBlocked, blocked);
}

impl Code {
    /// Whether a link is in this state. Verdicts on links ask here, so that each state has one definition.
    pub fn affects(self, link: &LinkReport) -> bool {
        match self {
            Code::PeerDown => link.state() == LinkState::PeerDown,
            Code::VersionsParked => link.parked_versions > 0,
            Code::Suspended => link.suspended.is_some(),
            Code::PeerLostData => link.refills_peer(),
            Code::ConditionFailed => {
                link.conditions.iter().any(|it| !matches!(it.reason, ReasonCode::PeerLostData | ReasonCode::NotRelayed))
            }
            Code::TargetFull => link.waits_for_room(),
            Code::PeerCannotEncrypt => link.waits_for_encryption(),
            Code::ClockAhead => link.clock_ahead_versions > 0,
            Code::Late => link.is_late(),
            // Another process owns the link, and an attempt to measure it from the journal has failed.
            Code::LagUnknown if link.is_standby() => {
                !link.is_held() && link.backlog_versions.is_none() && link.last_error.is_some()
            }
            // Links that are held back or whose peer is down already have a finding.
            Code::LagUnknown => link.is_expected_to_run() && link.lag_seconds.is_none(),
            _ => false,
        }
    }
}

fn add_links(all: &mut Findings, report: &SiteReport) {
    let (links, of) = (&report.links, report.links.len());
    let select = |code: Code| links.iter().filter(move |link| code.affects(link));
    let mut add = |code: Code, before: &str, after: &str| {
        let count = select(code).count();
        all.add(code, count, format!("{before}{count} of {of} links {after}"));
    };
    // Resuming a link after a mass delete is a decision, so the operator must hear of that reason first.
    let first = links.iter().filter_map(|link| link.suspended.as_ref()).min_by_key(|it| !it.is_mass_delete);
    let why = match first {
        Some(suspended) if suspended.is_mass_delete => suspended.cause(),
        other => format!("suspended: {}", other.map(Suspended::remedy).unwrap_or_default()),
    };
    add(Code::Suspended, "", &why);
    add(Code::PeerLostData, "", "are resyncing a peer that lost data: see the WHY column");
    add(Code::ConditionFailed, "", "need manual action: see the WHY column");
    add(Code::Late, "", "exceed their lag objective: isthmus rule lag");
    add(Code::LagUnknown, "the lag of ", "is unknown: see the WHY column, and try again in a few seconds");

    let parked: usize = links.iter().map(|l| l.parked_versions as usize).sum();
    let remedy = "see isthmus rule backlog --parked, fix the cause, then run isthmus rule retry --all";
    all.add(Code::VersionsParked, parked, format!("{} parked: {remedy}", count(parked, "version")));

    let ahead = links.iter().map(|l| l.clock_ahead_versions as usize).sum();
    let message = format!("{ahead} versions are waiting because their timestamps are ahead of a peer's clock");
    all.add(Code::ClockAhead, ahead, message + ": check time synchronization (NTP) at both sites");

    let mut add = |code: Code, before: &str, after: &str| {
        let peers = Vec::from_iter(BTreeSet::from_iter(select(code).map(|l| l.peer.as_str())));
        all.add(code, peers.len(), format!("{before} {}{after}", peers.join(", ")));
    };
    add(Code::TargetFull, "replication is waiting for free space at", ": delete objects or enlarge the disks there");
    let waiting = "versions that require encryption are waiting because";
    add(Code::PeerCannotEncrypt, waiting, " cannot encrypt them: see isthmus rule backlog --failed");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture as redundancy;
    use crate::problems::Problems;
    use crate::verdict::headline;
    use crate::{ConditionReport, DriveReport, PeerReport, ProblemReport, RefillReport};

    fn link(change: impl FnOnce(&mut LinkReport)) -> SiteReport {
        let mut link = LinkReport { state: "live".into(), lag_seconds: Some(0.1), ..LinkReport::default() };
        change(&mut link);
        SiteReport { links: vec![link], ..SiteReport::default() }
    }

    /// A healthy store with 2 data and 2 parity shards.
    fn whole() -> StoreReport {
        redundancy::store("....", Some(2))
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
        let store = StoreReport { drives, ..whole() };
        SiteReport { store: Some(store), ..SiteReport::default() }
    }

    fn rejecting(rejected: Vec<ProblemReport>) -> SiteReport {
        SiteReport { problems: Problems { rejected, conditions: Vec::new() }, ..SiteReport::default() }
    }

    fn nodes(change: impl FnOnce(&mut ClusterReport)) -> SiteReport {
        let nodes = [NodeRole::Primary, NodeRole::Follower].map(|role| NodeReport { role, ..NodeReport::default() });
        let mut cluster = ClusterReport { primary: Some("a".into()), nodes: nodes.into(), ..ClusterReport::default() };
        change(&mut cluster);
        let store = StoreReport { cluster: Some(cluster), ..whole() };
        SiteReport { store: Some(store), ..SiteReport::default() }
    }

    /// Each situation in which a site is not healthy, with the words expected for it.
    fn situations() -> Vec<(&'static str, SiteReport)> {
        let (good, gone, full) = ((None, 1 << 30), (Some("gone"), 0), (None, 51 << 20));
        let doubt = StoreReport { clock_doubt: Some("its clock was never set".into()), ..whole() };
        let keyless = StoreReport { key_troubles: vec!["key a is not there".into()], ..whole() };
        let pools = StoreReport { pool_configuration_error: Some("site.yaml:3: x".into()), ..whole() };
        let accounts = StoreReport { accounts_trouble: Some("site.yaml:3: x".into()), ..pools.clone() };
        let missing = StoreReport { pools_problem: Some("pool 2 is gone".into()), ..whole() };
        let clock = |ms| PeerReport { is_up: true, clock_offset_ms: Some(ms), ..PeerReport::default() };
        let tier = StoreReport { tier_troubles: vec!["COLD fails".into()], ..whole() };
        let inventory = StoreReport { inventory_troubles: vec!["no bucket".into()], ..whole() };
        let refuses = StoreReport { event_troubles: vec!["pipeline refuses".into()], ..whole() };
        let condition = ConditionReport { reason: "BucketNotFound".into(), message: "x".into(), holds: true };
        let resyncs = ConditionReport { reason: ReasonCode::PeerLostData, message: "x".into(), holds: false };
        let scanned = |scan| SiteReport { scans: vec![scan], ..SiteReport::default() };
        let option = |rule| SiteReport { guarantees: vec![rule], ..SiteReport::default() };
        let (unknown, broken) = (Some(OptionState::unknown("no answer")), Some(OptionState::suspended()));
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
            ("DocumentRejected", rejecting(vec![ProblemReport::default()])),
        ]
    }

    #[test]
    fn each_situation_has_its_reason_and_word_and_exit_code_agree() {
        for (expected, report) in situations() {
            let words: Vec<_> = report.findings().iter().map(|finding| finding.code.word()).collect();
            assert_eq!(words.join(" "), expected, "{report:?}");
            let said = headline(&report);
            assert!(said.starts_with("DEGRADED") && said.contains(&report.findings()[0].message), "{expected}: {said}");
            assert!(!report.is_healthy(), "{expected}");
        }
    }

    #[test]
    fn a_failing_journal_degrades_the_site_for_every_reader() {
        use crate::cause::{Failure, JournalCause};
        let mut report = SiteReport::default();
        report.problems.conditions.push(Failure::new(JournalCause::Full, "no room").condition("fra"));
        let expected = [Finding { code: Code::JournalUnavailable, count: 1, message: "no room".into() }];
        assert_eq!(report.findings(), expected);

        let read: SiteReport = serde_json::from_value(serde_json::json!(report)).unwrap();
        assert_eq!(read.findings(), expected);
    }

    #[test]
    fn the_remedy_for_a_suspension_undoes_what_caused_it() {
        for (by, since, remedy) in [
            (concat!("isthmus", " suspend --peer ams"), Some(1), "isthmus peer resume ams"),
            (concat!("isthmus", " suspend --rule suspend"), Some(1), "isthmus rule resume suspend"),
            (concat!("isthmus", " suspend --rule logs --peer ams"), Some(1), "isthmus rule resume logs --peer ams"),
            ("spec.suspend of Peer ams", None, "change spec.suspend of Peer ams"),
        ] {
            let report = link(|l| l.suspended = Some(Suspended { by: by.into(), since, is_mass_delete: false }));
            assert_eq!(report.findings()[0].message, format!("1 of 1 links suspended: {remedy}"));
        }
    }

    #[test]
    fn a_link_that_has_suspended_itself_says_why() {
        let by = concat!("isthmus", " suspend --rule logs --peer ams");
        let report = link(|l| l.suspended = Some(Suspended { by: by.into(), since: Some(1), is_mass_delete: true }));
        let why = "suspended after a mass delete; to send the remaining deletes: isthmus rule resume logs --peer ams";
        assert_eq!(report.findings()[0].message, format!("1 of 1 links {why}"));
        assert_eq!(crate::verdict::why(&report.links[0]), why);
    }

    #[test]
    fn a_document_with_three_mistakes_is_one_that_is_not_in_force() {
        let problem = |document: &str| ProblemReport { document: document.into(), ..ProblemReport::default() };
        let problems = vec![problem("Peer/ams"), problem("Peer/ams"), problem("Peer/ams"), problem("Peer/osl")];
        let report = rejecting(problems);
        assert!(headline(&report).contains("2 resources rejected"), "{}", headline(&report));
    }

    #[test]
    fn a_site_without_a_reason_is_healthy() {
        let standby = |l: &mut LinkReport| (l.state, l.lag_seconds) = ("standby".into(), None);
        for report in [SiteReport::default(), link(|_| ()), link(standby), nodes(|_| ()), store(&[(None, 1 << 30); 4])]
        {
            assert!(report.is_healthy() && headline(&report).starts_with("HEALTHY"), "{:?}", report.findings());
        }
    }
}
