//! `isthmus failover plan PEER`: shows what would be lost if this site failed now, and the steps to fail over to
//! the peer.
//!
//! It reads the site's status, asks which data, settings and users the peer lacks (`failover/findings.rs`), and changes
//! nothing. `isthmus failover` also moves the deciding site (`failover/deciding.rs`).
mod deciding;
pub mod drill;
mod findings;
mod late_writes;
mod roles;
mod surprises;

use super::status;
use crate::shared::client::measured_status;
use crate::shared::output::{self, Format};
use crate::shared::resource::OnePeer;
use crate::shared::{gaps, long_list, socket};
use anyhow::bail;
use findings::Findings;
use isthmus_report::capability::Capability;
use isthmus_report::guarantee::RoleMove;
use isthmus_report::state::State;
use isthmus_report::{LinkReport, LinkState, ScanReport, SiteReport};
use isthmus_support::exit;
use isthmus_support::words::printable;
use serde::Serialize;
use std::collections::HashMap;

/// Arguments of `isthmus failover plan`.
#[derive(clap::Args, Debug)]
pub struct PlanArgs {
    #[command(flatten)]
    peer: OnePeer,
    /// Fail unless the peer is READY, which includes that clients read the same there.
    #[arg(long)]
    strict: bool,
}

#[derive(clap::Subcommand, Debug)]
pub(super) enum FailoverCommand {
    /// Show what a failover to a peer would lose, and the steps to perform it.
    Plan(PlanArgs),
    #[command(flatten)]
    Roles(roles::RoleCommand),
    /// Make a peer the deciding site. All sites must be reachable, and nothing is lost.
    HandOver(MoveArgs),
    /// Make this site the deciding site in place of a peer.
    TakeOver {
        #[command(flatten)]
        role: MoveArgs,
        /// Take over without the unreachable sites. Conditional writes that they have not replicated can be lost, and they may
        /// keep deciding until they reach this site again.
        #[arg(long)]
        force: bool,
    },
    /// Rehearse a failure with a peer, and measure RPO and RTO.
    Drill(drill::Args),
}

#[derive(clap::Args, Debug)]
pub(super) struct MoveArgs {
    #[command(flatten)]
    peer: OnePeer,
    /// Move the role only for this rule, instead of all rules that replicate to the peer.
    #[arg(long)]
    rule: Option<String>,
}

impl FailoverCommand {
    pub async fn run(self) -> u8 {
        let (MoveArgs { peer, rule }, how) = match self {
            Self::Plan(args) => return plan(&args).await,
            Self::Roles(command) => return Box::pin(command.run()).await.unwrap_or_else(|error| error.report()),
            Self::Drill(args) => return drill::run(&args).await,
            Self::HandOver(role) => (role, RoleMove::HandOver),
            Self::TakeOver { role, force } => (role, if force { RoleMove::Force } else { RoleMove::TakeOver }),
        };
        deciding::run(&peer.request, &peer.name, rule.as_deref(), how).await
    }
}

/// What a switch would cost now.
#[derive(Debug, Serialize)]
struct Cost {
    peer: String,
    is_peer_up: bool,
    /// Versions that the peer does not have, and that are lost if this site fails permanently; `None` if unknown.
    versions: Option<u64>,
    /// The size of these versions. Those that were deleted at the peer are not included.
    bytes: Option<u64>,
    /// The age of the oldest version that the peer does not have.
    rpo_seconds: Option<f64>,
    links: Vec<Link>,
    /// What to do, in order.
    steps: Vec<String>,
    /// The part of `versions` that no rule of this site sends to the peer.
    unsent_versions: u64,
    /// Whether everything was compared, nothing but the backlog is missing, and the reverse direction has caught up.
    is_ready: bool,
    #[serde(flatten)]
    findings: Findings,
    /// Whether the site's store is external, so that a write whose event was lost is not counted.
    is_store_external: bool,
    /// Whether the peer holds only current objects, and so is a copy to restore from and not a site to fail over to.
    #[serde(skip)]
    is_cloud_copy: bool,
    /// Why the site's external store may have writes that the links do not know.
    #[serde(skip)]
    unseen: Option<Unseen>,
}

/// Why the writes to a bucket of an external store cannot be counted. A later variant lasts longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unseen {
    UnreadEvents,
    NoEvents,
}

impl Unseen {
    fn of(scan: &ScanReport) -> Option<Unseen> {
        if scan.has_events() { scan.unread_since.map(|_| Unseen::UnreadEvents) } else { Some(Unseen::NoEvents) }
    }

    fn advice(self) -> &'static str {
        match self {
            Unseen::UnreadEvents => {
                "the site is still reading its store's latest changes; repeat the command, and see isthmus status if this lasts"
            }
            Unseen::NoEvents => {
                "without working events, the writes since the last scan cannot be counted. isthmus rule verify RULE scans \
                 and compares now, and a planned switch scans by itself"
            }
        }
    }
}

#[derive(Debug, PartialEq, Serialize)]
struct Link {
    rule: String,
    bucket: String,
    state: String,
    #[serde(skip)]
    shown_state: State,
    versions: Option<u64>,
    bytes: Option<u64>,
    lag_seconds: Option<f64>,
    /// Versions that need manual action, because they are parked.
    stuck: u64,
    /// Versions that were permanently deleted at the peer but not at this site, as counted by the last pass of background
    /// verification; `None` until a pass has finished.
    deleted_at_peer: Option<u64>,
    /// Whether the bucket was recreated and the link skips the objects that it found there.
    skips_objects: bool,
}

/// Prints the plan. Exit code: 0 if nothing would be lost, 1 if something would, 2 if unknown, 64 if no rule replicates
/// to the peer.
async fn plan(args: &PlanArgs) -> u8 {
    let OnePeer { name, request } = &args.peer;
    let peer = name.as_str();
    let report = or_report!(measured_status(&request.socket).send().await);
    let cost = or_report!(cost(&report, peer, request.output).map_err(socket::Error::refused));
    let query = [("peer", peer)];
    let (readiness, view) = tokio::join!(gaps::ask(request, peer), status::sites::ask(&request.socket, &query));
    let sent = cost.links.iter().map(|link| link.bucket.clone()).collect();
    let mut cost = cost.with(Findings::new(peer, sent, readiness, view));
    let trust = Vec::from_iter(super::endpoints::trust_step(&request.socket, peer).await);
    if !cost.is_cloud_copy {
        cost.steps = [roles::first_steps(request).await, trust, cost.steps].concat();
    }
    output::data_or(request.output, &cost, || say_all!(crate::shared::target::hinted(&text(&cost, request.output))));
    match cost.versions {
        Some(0) if cost.findings.wrong_at_peer().is_some() || args.strict && !cost.is_ready => exit::DEGRADED,
        Some(0) => exit::OK,
        Some(_) => exit::DEGRADED,
        None => exit::UNKNOWN,
    }
}

impl Cost {
    /// Adds the findings that the links' backlogs do not show.
    fn with(self, findings: Findings) -> Cost {
        let (unsent_versions, unsent_bytes) = findings.unsent();
        let versions =
            self.versions.map(|sent| sent + unsent_versions).filter(|all| *all > 0 || !findings.is_incomplete());
        let bytes = versions.and(self.bytes).map(|sent| sent + unsent_bytes);
        let is_sending = |link: &Link| {
            link.stuck == 0 && matches!(LinkState::parse(&link.state), Some(LinkState::Live | LinkState::CatchingUp))
        };
        let has_findings = !findings.text(&self.peer, Format::Table).is_empty();
        let is_ready = versions.is_some() && !has_findings && self.links.iter().all(is_sending);
        Cost { versions, bytes, unsent_versions, is_ready, findings, ..self }
    }
}

/// Computes the cost from the status of the site. Pure.
///
/// # Errors
/// Why the peer could not take over.
fn cost(report: &SiteReport, peer: &str, format: Format) -> anyhow::Result<Cost> {
    let Some(peer_report) = report.peers.iter().find(|p| p.peer == peer) else {
        let names: Vec<_> = report.peers.iter().map(|p| p.peer.as_str()).collect();
        bail!("peer {peer} not found; known peers: {}", names.join(", "));
    };
    // Nobody misses what a drill wrote to its canary bucket.
    let counts = |l: &&LinkReport| l.peer == peer && !l.is_import && !isthmus_drill::is_canary(&l.bucket);
    // The writes to an external store are counted only once an event or a scan has revealed them.
    let own_scans = report.scans.iter().filter(|scan| scan.peer.is_none());
    let scans: HashMap<&str, _> = own_scans.map(|scan| (scan.bucket.as_str(), scan)).collect();
    let unseen_in = |link: &Link| scans.get(link.bucket.as_str()).copied().and_then(Unseen::of);
    let counted =
        |link: Link| if unseen_in(&link).is_some() { Link { versions: None, bytes: None, ..link } } else { link };
    let links: Vec<Link> = report.links.iter().filter(counts).map(link).map(counted).collect();
    if links.is_empty() {
        bail!("no rule replicates from this site to {peer}, so it cannot take over");
    }
    let unseen = links.iter().filter_map(unseen_in).max();
    let sum = |of: fn(&Link) -> Option<u64>| links.iter().map(of).sum::<Option<u64>>();
    let lags = links.iter().map(|l| l.lag_seconds).collect::<Option<Vec<_>>>();
    let (versions, bytes) = (sum(|l| Some(l.versions? + l.deleted_at_peer.unwrap_or(0))), sum(|l| l.bytes));
    let rpo_seconds = lags.map(|lags| lags.into_iter().fold(0.0, f64::max));
    let mut steps = repairs(&links, peer, peer_report.is_up, format);
    // Only isthmus stores have roles.
    let has_roles = report.external_store.is_none()
        && peer_report.dialect.is_none()
        && !Capability::Fencing.is_missing_at(peer_report);
    let is_cloud_copy = matches!(peer_report.dialect.as_deref(), Some("Azure" | "GCS"));
    if is_cloud_copy {
        steps.extend(restore_steps(&links, peer, format));
    } else if has_roles {
        steps.extend(switch_steps(&report.site, peer));
    } else {
        steps.extend(manual_steps(&links, peer, deciding::steps(report, peer), format));
        if peer_report.dialect.is_none() {
            steps.push(format!("or, if both sites are in a failover group, only: isthmus failover switch {peer}"));
        }
    }
    Ok(Cost {
        peer: peer.into(),
        is_peer_up: peer_report.is_up,
        versions,
        bytes,
        rpo_seconds,
        links,
        steps,
        unsent_versions: 0,
        is_ready: false,
        findings: Findings::default(),
        is_store_external: report.external_store.is_some(),
        is_cloud_copy,
        unseen,
    })
}

fn link(l: &LinkReport) -> Link {
    // If another process pushes the link, or none does, this process does not know its backlog.
    // The objects that a link skips in a recreated bucket are not in its backlog.
    let is_known = l.is_pushed_here() && !l.is_of_remade_bucket();
    Link {
        rule: l.rule.clone(),
        bucket: l.bucket.clone(),
        state: l.state.clone(),
        shown_state: State::of_link(l),
        versions: l.backlog_versions.filter(|_| is_known),
        bytes: l.backlog_bytes.filter(|_| is_known),
        lag_seconds: l.lag_seconds.filter(|_| is_known),
        stuck: l.parked_versions,
        deleted_at_peer: l.proof.as_ref().and_then(|proof| proof.deleted_at_peer),
        skips_objects: l.is_of_remade_bucket(),
    }
}

/// Lists what to fix before a failover.
fn repairs(links: &[Link], peer: &str, is_up: bool, format: Format) -> Vec<String> {
    let mut all = Vec::new();
    if !is_up {
        all.push(format!(
            "restore the connection to {peer} first (isthmus peer explain {peer}); otherwise its backlog is lost"
        ));
    }
    for stuck in links.iter().filter(|l| l.stuck > 0) {
        let (rule, versions) = (&stuck.rule, stuck.stuck);
        all.push(format!(
            "rule {rule}: {versions} versions need manual action; see isthmus rule backlog, then run isthmus rule retry \
             {rule}"
        ));
    }
    for blocked in
        links.iter().filter(|l| matches!(LinkState::parse(&l.state), Some(LinkState::Suspended | LinkState::Blocked)))
    {
        all.push(format!(
            "rule {} is {}: fix that, or accept the loss of its backlog (isthmus peer explain {peer})",
            blocked.rule, blocked.state
        ));
    }
    for Link { rule, deleted_at_peer, skips_objects, .. } in links {
        if let Some(versions @ 1..) = deleted_at_peer {
            all.push(format!(
                "rule {rule}: {versions} versions were permanently deleted at {peer}; upload the objects again if you \
                 need them there"
            ));
        }
        if *skips_objects {
            all.push(format!(
                "rule {rule} skips the objects of a recreated bucket: isthmus rule verify {rule} --repair --existing"
            ));
        }
    }
    long_list::lines(format, all)
}

fn switch_steps(site: &str, peer: &str) -> [String; 4] {
    [
        "if there is no failover group yet, at each site: isthmus failover allow".into(),
        format!(
            "isthmus failover switch {peer}; if this site is already lost, at {peer}: isthmus failover force --lost {site}"
        ),
        format!("point clients at {peer}, unless a load balancer follows the health URLs"),
        format!("to fail back: isthmus failover switch {site}"),
    ]
}

/// The steps that bring a bucket back from Azure or Google.
fn restore_steps(links: &[Link], peer: &str, format: Format) -> Vec<String> {
    let verify = links.iter().map(|l| format!("check the copy now: isthmus rule verify {}", l.rule));
    let mut all = long_list::lines(format, verify.collect());
    all.push(format!("if this site is lost, create a new one with these rules, and run isthmus peer restore {peer} there: see \"Only the cloud copy is left\" in the disaster recovery handbook"));
    all.push("point clients at the new site".into());
    all
}

/// The steps of a failover from or to an external store.
fn manual_steps(links: &[Link], peer: &str, for_options: Vec<String>, format: Format) -> Vec<String> {
    let mut all = vec![
        "stop the clients that write to these buckets at this site".to_owned(),
        format!("wait until isthmus rule backlog shows nothing for {peer}"),
    ];
    if long_list::is_cut(format, links.len()) {
        all.push(format!("verify replication: isthmus rule verify RULE, for each of the {} rules", links.len()));
    } else {
        all.extend(links.iter().map(|l| format!("verify replication: isthmus rule verify {}", l.rule)));
    }
    all.extend(for_options);
    all.push(format!("point clients at {peer}, and test a write, a read, a listing and a delete"));
    let drain = "stop the writers at the peer, wait for its backlog to drain";
    all.push(format!("to fail back: {drain}, verify there, and point clients at this site"));
    all
}

/// Formats the plan as text, with the verdict first.
fn text(cost: &Cost, format: Format) -> String {
    let seconds = cost.rpo_seconds.map_or("unknown".into(), output::seconds);
    let bytes = cost.bytes.map_or("unknown".into(), output::bytes);
    let state = if cost.is_peer_up { "" } else { ", which is unreachable" };
    let deleted: Option<u64> = cost.links.iter().map(|l| l.deleted_at_peer).sum();
    let (noun, are, were, they, them) = match cost.versions {
        Some(1) => ("VERSION", "is", "was", "It", "it"),
        _ => ("VERSIONS", "are", "were", "They", "them"),
    };
    let has_sent_all = cost.unsent_versions == 0 && cost.links.iter().all(|l| l.versions == Some(0));
    let verdict = match cost.versions {
        Some(_) if has_sent_all && let Some(why) = cost.findings.wrong_at_peer() => format!("DIFFERENT  {why}"),
        Some(0) if deleted.is_none() => format!(
            "NOTHING  would be lost now: every write that the rules select was delivered to {}{state}; deletes made \
             there have not been checked yet",
            cost.peer
        ),
        Some(0) => format!("NOTHING  would be lost now: every write that the rules select is at {}{state}", cost.peer),
        Some(n) if cost.unsent_versions > 0 => format!(
            "{n} {noun}  ({bytes}) {are} not at {}{state}, and no rule of this site sends {}. Clients would miss {them} \
             even after a planned failover",
            cost.peer,
            if n == cost.unsent_versions { them.into() } else { format!("{} of them", cost.unsent_versions) }
        ),
        None if cost.links.iter().all(|l| l.versions.is_some()) => {
            format!("UNKNOWN  the rules have no backlog for {}{state}, but what they leave out is not known", cost.peer)
        }
        Some(n) if cost.links.iter().all(|l| l.versions == Some(0)) => {
            format!(
                "{n} {noun}  {were} permanently deleted at {}{state}. {they} {are} lost if this site fails",
                cost.peer
            )
        }
        Some(n) => format!(
            "{n} {noun}  ({bytes}) {are} not at {}{state}; the oldest has waited {seconds}. {they} {are} lost if this \
             site fails now; a planned failover replicates {them} first",
            cost.peer
        ),
        None if let Some(unseen) = cost.unseen => {
            format!("UNKNOWN  the backlog for {}{state} is not known: {}", cost.peer, unseen.advice())
        }
        None => {
            let remedy = "see isthmus status, or query the replicator that owns the links";
            format!("UNKNOWN  this process does not know the backlog for {}{state}; {remedy}", cost.peer)
        }
    };
    let known = |n: Option<u64>| n.map_or("unknown".into(), |n| n.to_string());
    let row = |l: &Link| {
        let lag = l.lag_seconds.map_or("unknown".into(), output::seconds);
        vec![l.rule.clone(), l.bucket.clone(), l.shown_state.to_string(), lag, known(l.versions), l.stuck.to_string()]
    };
    let head = ["RULE", "BUCKET", "STATE", "LAG", "BACKLOG", "STUCK"];
    let rank = |l: &Link| (l.stuck, l.versions.unwrap_or(u64::MAX), l.deleted_at_peer);
    let table = long_list::table(format, &head, &cost.links, |a, b| rank(b).cmp(&rank(a)), row);
    let steps: String = cost.steps.iter().zip(1..).map(|(step, n)| format_escaped!("{n}. {step}\n")).collect();
    let mut gaps = cost.findings.text(&cost.peer, format);
    let excluded = cost.findings.exclusions(&cost.peer, format);
    let other = if excluded.is_empty() { "" } else { "other " };
    gaps += &excluded;
    if cost.is_ready {
        gaps += &format_escaped!(
            "READY  {} has every {other}bucket, setting, user and key of this site, accepts its clients, and replicates back\n",
            cost.peer
        );
    }
    gaps += &cost.findings.dependent_copies(&cost.peer, format);
    gaps += &cost.findings.age();
    if cost.is_store_external {
        gaps +=
            "UNCHECKED  changes in the external store that no event has reported; isthmus rule verify scans for them\n";
    }
    let (verdict, peer) = (printable(&verdict), printable(&cost.peer));
    let heading = if cost.is_cloud_copy {
        format!("{peer} is a copy of the current objects, and cannot take over the S3 clients. To recover from it")
    } else {
        format!("To fail over to {peer}")
    };
    format!("{verdict}\n{gaps}\n{table}\n\n{heading}:\n{steps}Nothing was changed.\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::PeerReport;

    fn cost(report: &SiteReport, peer: &str) -> anyhow::Result<Cost> {
        super::cost(report, peer, Format::Table)
    }

    fn text(cost: &Cost) -> String {
        super::text(cost, Format::Table)
    }

    fn report(links: Vec<LinkReport>) -> SiteReport {
        let peer = PeerReport { peer: "ams".into(), is_up: true, ..PeerReport::default() };
        SiteReport { peers: vec![peer], links, ..SiteReport::default() }
    }

    fn live(rule: &str, backlog: Option<u64>, lag: Option<f64>) -> LinkReport {
        LinkReport {
            rule: rule.into(),
            bucket: rule.into(),
            peer: "ams".into(),
            state: "live".into(),
            measured_at: 1,
            backlog_versions: backlog,
            backlog_bytes: backlog.map(|n| n * 10),
            lag_seconds: lag,
            ..LinkReport::default()
        }
    }

    #[test]
    fn what_is_not_at_the_peer_is_added_up_and_the_worst_lag_counts() {
        let canary = live("isthmus-drill-0123456789ab", Some(99), Some(99.0));
        let cost = cost(&report(vec![live("a", Some(2), Some(0.5)), live("b", Some(0), Some(0.0)), canary]), "ams");
        let cost = cost.unwrap();
        assert_eq!((cost.versions, cost.bytes, cost.rpo_seconds), (Some(2), Some(20), Some(0.5)));
        assert!(
            text(&cost).starts_with("2 VERSIONS  (20B) are not at ams; the oldest has waited 0.5s"),
            "{}",
            text(&cost)
        );
        assert!(cost.steps.iter().any(|s| s.contains("isthmus failover switch ams")), "{:?}", cost.steps);
    }

    #[test]
    fn what_is_not_known_is_not_zero() {
        let standby = LinkReport { state: "standby".into(), ..live("b", Some(0), Some(0.0)) };
        let cost = cost(&report(vec![live("a", Some(0), Some(0.0)), standby]), "ams").unwrap();
        assert_eq!((cost.versions, cost.rpo_seconds), (None, None));
        assert!(text(&cost).starts_with("UNKNOWN"), "{}", text(&cost));
    }

    #[test]
    fn an_unknown_backlog_of_an_external_store_is_explained_by_its_events() {
        let plan = |events: Option<&str>, unread_since| {
            let events = events.map(String::from);
            let scan = ScanReport { bucket: "a".into(), events, unread_since, ..ScanReport::default() };
            let site = SiteReport { scans: vec![scan], ..report(vec![live("a", Some(0), Some(0.0))]) };
            text(&cost(&site, "ams").unwrap()).lines().next().unwrap().to_owned()
        };
        assert!(plan(None, None).starts_with("UNKNOWN") && plan(None, None).contains("without working events"));
        assert!(plan(Some("sqs"), Some(1)).contains("repeat the command"));
        assert!(plan(Some("sqs"), None).starts_with("NOTHING"));
    }

    #[test]
    fn versions_deleted_at_the_peer_or_skipped_in_a_recreated_bucket_are_not_delivered() {
        let drained = || live("a", Some(0), Some(0.0));
        let plan = |link| text(&cost(&report(vec![link]), "ams").unwrap());
        let checked = |n| LinkReport {
            proof: Some(isthmus_report::ProofReport { deleted_at_peer: Some(n), ..Default::default() }),
            ..drained()
        };
        assert!(plan(checked(2)).starts_with("2 VERSIONS  were permanently deleted at ams"));
        assert!(plan(checked(0)).starts_with("NOTHING") && !plan(checked(0)).contains("not been checked"));
        assert!(plan(drained()).contains("deletes made there have not been checked"));
        let recreated = isthmus_report::ConditionReport { reason: "BucketRecreated".into(), ..Default::default() };
        let skipping = plan(LinkReport { conditions: vec![recreated], ..drained() });
        assert!(skipping.starts_with("UNKNOWN") && skipping.contains("--repair --existing"), "{skipping}");
    }

    #[test]
    fn a_peer_nothing_is_sent_to_cannot_take_over() {
        assert!(cost(&report(vec![]), "nyc").unwrap_err().to_string().contains("known peers: ams"));
        assert!(cost(&report(vec![]), "ams").unwrap_err().to_string().contains("no rule"));
        let parked = LinkReport { parked_versions: 3, ..live("a", Some(3), Some(9.0)) };
        let steps = cost(&report(vec![parked]), "ams").unwrap().steps;
        assert!(steps[0].contains("3 versions need manual action"), "{steps:?}");
    }
}
