//! `isthmus replicate --all`: records this site's consent, and reads back from both directions whether replication works.
use super::{BLOCKED_MAX, INTERVAL, NOT_AWAITED, State, TIMEOUT, confirm};
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output::say_files;
use crate::shared::socket::Error;
use crate::shared::{output, target};
use isthmus_admin::setup::site_replication::{SiteOutcome, SiteRequest, WindowNote};
use isthmus_report::Code;
use isthmus_report::site_replication::{MemberReport, MemberState};
use isthmus_report::sites::{Flow, FlowState, SitesReport};
use isthmus_report::verdict::awaits_operator;
use isthmus_rule::resource::site_replication::SitePeer;
use isthmus_support::exit;
use isthmus_support::words::some_of;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long to wait for a consent that the peer may have given just now.
const CONSENT_MAX: Duration = Duration::from_secs(1);

/// The longest time between two read-backs, each of which makes both sites report on every bucket.
const INTERVAL_MAX: Duration = Duration::from_secs(5);

/// How far the replication with one peer has come.
#[derive(Serialize)]
struct PeerVerdict {
    peer: String,
    verdict: State,
    message: String,
    run_at_peer: Option<String>,
}

/// What the command prints as JSON or YAML.
#[derive(Serialize)]
struct Printed<'a> {
    #[serde(flatten)]
    outcome: &'a SiteOutcome,
    peers: &'a [PeerVerdict],
}

/// Sends a request that changes the site's SiteReplication resources.
pub(crate) async fn submit(args: &RequestArgs, request: &SiteRequest) -> Result<SiteOutcome, Error> {
    call(&args.socket, api::SET_UP_SITE_REPLICATION).json(request).within(TIMEOUT).send().await
}

/// Returns the options with which a peer agrees to the same as this site.
pub(crate) fn options_for<'a>(outcome: &'a SiteOutcome, peer: &str) -> &'a str {
    outcome.resources.iter().find_map(|resource| resource.options.get(peer)).map_or("", String::as_str)
}

/// Prints what this site has agreed to.
pub(crate) fn print_resource_notes(args: &RequestArgs, outcome: &SiteOutcome) {
    for note in outcome.resources.iter().flat_map(|resource| &resource.notes) {
        say!("{}", target::addressed(note, &args.socket));
    }
    print_window_notes(args, &outcome.notes(), false);
}

/// Prints what windows change in each bucket. If the output is data, the notes go to the standard error.
pub(super) fn print_window_notes(args: &RequestArgs, notes: &[WindowNote], is_data: bool) {
    for note in notes {
        let line = target::addressed(&note.to_string(), &args.socket);
        if is_data { eprintln!("{line}") } else { say!("{line}") }
    }
}

/// Sets up the replication. Exit code: 0 if it works with every peer or `waits` is false, and otherwise 1.
pub(crate) async fn run(args: &RequestArgs, request: &SiteRequest, waits: bool, is_strict: bool) -> Result<u8, Error> {
    let outcome = submit(args, request).await?;
    let peers = if request.dry_run { Vec::new() } else { follow(args, &request.peers, &outcome, waits).await? };
    if args.output.is_data() {
        output::data(args.output, &Printed { outcome: &outcome, peers: &peers });
    } else if request.dry_run {
        say_all!(Vec::from_iter(outcome.resources.iter().map(|resource| resource.yaml.as_str())).join("---\n"));
        print_window_notes(args, &outcome.notes(), true);
    } else {
        for PeerVerdict { peer, verdict, message, run_at_peer } in &peers {
            say!("{}  {peer}: {}", verdict.word(), target::hinted(message));
            if let Some(command) = run_at_peer {
                say!("Unless it has been done, run this at {peer}:\n\n{command}{}\n", target::option_for_peer(peer));
            }
        }
        if request.peers.is_empty() && request.spec.contains_key("buckets") {
            say!("DONE  the excluded buckets are saved");
        }
        say_files("written here", &outcome.files);
        print_resource_notes(args, &outcome);
    }
    Ok(peers.iter().filter(|_| waits).map(|peer| peer.verdict.code(is_strict)).max().unwrap_or(exit::OK))
}

/// Reads the state back until it is final for every peer.
async fn follow(
    args: &RequestArgs,
    peers: &[SitePeer],
    outcome: &SiteOutcome,
    waits: bool,
) -> Result<Vec<PeerVerdict>, Error> {
    let verdict_of = |peer: &SitePeer, (verdict, message): (State, String), has_agreed: bool| {
        let (direction, options) = (peer.direction.mirrored().preposition(), options_for(outcome, &peer.name));
        let run_at_peer =
            (!has_agreed).then(|| format!("isthmus replicate --all --{direction} {}{options}", outcome.site));
        PeerVerdict { peer: peer.name.clone(), verdict, message, run_at_peer }
    };
    if !waits {
        return Ok(peers.iter().map(|peer| verdict_of(peer, (State::Started, NOT_AWAITED.into()), false)).collect());
    }
    let began = Instant::now();
    let mut progress = (0, began);
    loop {
        let waited = began.elapsed();
        let report =
            call(&args.socket, api::GET_SITE_REPLICATION).query(&[("fresh", "true")]).within(TIMEOUT).send().await?;
        let view = call(&args.socket, api::GET_SITES).within(TIMEOUT).send().await?;
        let flows = &view.flows;
        let mut verdicts = Vec::from_iter(peers.iter().map(|peer| {
            let member = report.member(&peer.name).cloned().unwrap_or_default();
            verdict_of(peer, member_state(&outcome.site, &member, flows, waited), has_agreed(&member))
        }));
        let mut hopeless = BTreeSet::new();
        for it in verdicts.iter_mut().filter(|it| it.verdict == State::Held && it.run_at_peer.is_none()) {
            if let Some(obstacle) = lasting_obstacle(args, &view, &it.peer).await {
                it.message = obstacle;
                hopeless.insert(it.peer.clone());
            }
        }
        let shared = report.members.iter().map(|it| it.shared.len());
        let buckets: usize = shared.chain(flows.iter().map(|it| it.buckets.len())).sum();
        let copying = verdicts.iter().find(|it| it.verdict == State::Started);
        if buckets > progress.0 || copying.is_some() {
            progress = (buckets, Instant::now());
        }
        let is_final = |it: &PeerVerdict| match it.verdict {
            State::Replicated | State::Partial => true,
            State::Held if hopeless.contains(&it.peer) => true,
            State::Waiting => progress.1.elapsed() >= CONSENT_MAX,
            _ => progress.1.elapsed() >= BLOCKED_MAX,
        };
        output::progress(
            &copying.map(|it| format!("{} (Ctrl-C does not stop replication)", it.message)).unwrap_or_default(),
        );
        if verdicts.iter().all(is_final) {
            for it in verdicts.iter_mut().filter(|it| it.verdict == State::Replicated) {
                if let Some(objection) = confirm::objection(&args.socket, &it.peer, None, began).await {
                    (it.verdict, it.message) = objection;
                }
            }
            return Ok(verdicts);
        }
        tokio::time::sleep((waited / 10).clamp(INTERVAL, INTERVAL_MAX)).await;
    }
}

/// Says why the replication with a peer cannot become current until an operator acts, if that is so.
async fn lasting_obstacle(args: &RequestArgs, view: &SitesReport, peer: &str) -> Option<String> {
    let is_stalled = |flow: &Flow| flow.state == FlowState::Stalled;
    if !view.flows.iter().any(is_stalled) {
        return None;
    }
    let links = call(&args.socket, api::GET_STATUS).read().await.ok()?.links;
    if let Some(obstacle) = links.iter().filter(|link| link.peer == peer).find_map(awaits_operator) {
        return Some(obstacle);
    }

    let reasons = &view.peer(peer).filter(|_| view.incoming(peer).is_some_and(is_stalled))?.reasons;
    let mut codes = [Code::Suspended, Code::VersionsParked].into_iter();
    let code = codes.find(|code| reasons.iter().any(|reason| reason == code.word()))?;
    Some(format!("{peer} has {}; for the remedy, run at {peer}: isthmus status", code.what()))
}

/// Whether the peer allows each direction that this site wants.
fn has_agreed(member: &MemberReport) -> bool {
    let agreed = member.agreed();
    member.there.is_some() && (agreed.sends, agreed.receives) == (member.here.sends, member.here.receives)
}

/// Decides the state of one member. `own` is this site's ID.
fn member_state(own: &str, member: &MemberReport, flows: &[Flow], waited: Duration) -> (State, String) {
    let is_ready = member.state == MemberState::Ready;
    if member.state == MemberState::AwaitingConsent || is_ready && !has_agreed(member) {
        return (State::Waiting, "this site has agreed, but the peer has not".into());
    }
    if let Some(message) = member.missing_window().filter(|_| is_ready) {
        return (State::Waiting, message);
    }
    if !member.is_in_sync() {
        let mut reasons = Vec::from_iter(member.conditions().into_iter().map(|condition| condition.message));
        if reasons.is_empty() {
            reasons.push("buckets, settings or accounts still differ; see: isthmus status".into());
        }
        let state = match member.state {
            MemberState::Ready if !member.conflicts.is_empty() && member.pending.is_empty() => State::Partial,
            MemberState::Unsupported | MemberState::Suspended => State::Waiting,
            _ => State::Held,
        };
        return (state, reasons.join("; "));
    }
    let directions = [(member.here.sends, own, &*member.site), (member.here.receives, &*member.site, own)];
    for (_, from, to) in directions.into_iter().filter(|(is_wanted, ..)| *is_wanted && !member.shared.is_empty()) {
        let has_links =
            |flow: &&Flow| BTreeSet::from_iter(&flow.buckets).is_superset(&BTreeSet::from_iter(&member.shared));
        match flows.iter().find(|flow| flow.from == from && flow.to == to).filter(has_links) {
            Some(Flow { state: FlowState::Current, backlog_versions: Some(0), .. }) => {}
            // A busy link always has a backlog. It is enough that nothing in it is older than the command.
            Some(Flow { state: FlowState::Current, lag_seconds: Some(lag), .. })
                if *lag > 0.0 && *lag < waited.as_secs_f64() => {}
            Some(flow) if flow.awaits_scan() => {
                let has_scanned_since = flow.lag_seconds.is_some_and(|lag| lag < waited.as_secs_f64());
                if !has_scanned_since {
                    return (State::Started, format!("waiting until {from} scans its buckets that have no events"));
                }
            }
            Some(Flow { state: FlowState::Current | FlowState::Behind, backlog_versions: Some(versions), .. }) => {
                return (State::Started, format!("{} left from {from} to {to}", output::count(versions, "version")));
            }
            _ => {
                let message = format!("not every link from {from} to {to} is current; run `isthmus status` at {from}");
                return (State::Held, message);
            }
        }
    }
    let agreed = member.agreed();
    let mut parts = vec![output::count(member.shared.len(), "bucket")];
    parts.extend(agreed.settings.then(|| "settings".to_owned()));
    parts.extend(agreed.accounts.then(|| "accounts".to_owned()));
    let skipped = Vec::from_iter(member.skipped.iter().map(|note| format!("{} ({})", note.bucket, note.message)));
    let skipped = if skipped.is_empty() { String::new() } else { format!("; left out: {}", some_of(&skipped, ", ")) };
    (State::Replicated, format!("in sync ({}), and new buckets follow{skipped}", parts.join(", ")))
}

/// Returns the site's members, or none if it cannot tell.
pub(crate) async fn members(args: &RequestArgs) -> Vec<MemberReport> {
    call(&args.socket, api::GET_SITE_REPLICATION).send().await.map(|report| report.members).unwrap_or_default()
}

/// Returns the two-way members that stay in the resource of `peer` without the `removed` ones.
pub(crate) fn remaining(peer: &str, removed: &[String], members: &[MemberReport]) -> String {
    let resources = members.iter().find(|it| it.peer == peer).map(|it| &it.resources);
    let others = members.iter().filter(|it| Some(&it.resources) == resources && it.here.sends && it.here.receives);
    Vec::from_iter(others.filter(|it| !removed.contains(&it.peer)).map(|it| it.peer.as_str())).join(", ")
}

/// Stops the replication with these peers, or with all. Exit code: 1 if a peer still lists this site.
pub(super) async fn stop(args: &RequestArgs, peers: &[SitePeer]) -> Result<u8, Error> {
    let members = members(args).await;
    let names = Vec::from_iter(peers.iter().map(|peer| peer.name.as_str())).join(",");
    let query = Vec::from_iter((!peers.is_empty()).then_some(("peers", names.as_str())));
    let request = call(&args.socket, api::STOP_SITE_REPLICATION).query(&query).within(TIMEOUT);
    let stopped = request.send().await?;
    output::data_or(args.output, &stopped, || {
        say!(
            "STOPPED  site replication. Buckets and objects stay at every site, and ReplicationRule and BucketClass resources still apply."
        );
        say_files("former members", &stopped.peers);
        say_files("changed here", &stopped.files);
        for peer in &stopped.peers {
            let others = remaining(peer, &stopped.peers, &members);
            if !others.is_empty() {
                say!(
                    "WARNING  Other members may still relay between {peer} and this site: {others}. To exclude it, run \
                     at one of them: isthmus peer remove {peer}"
                );
            }
        }
        for (peer, why) in &stopped.not_notified {
            say!(
                "{peer} may still list this site: {why}. Run this at {peer}: isthmus replicate --all --stop --with {}",
                stopped.site
            );
        }
    });
    Ok(if stopped.not_notified.is_empty() { exit::OK } else { exit::DEGRADED })
}
