//! `isthmus object locate BUCKET/KEY`: shows which sites have each version of an object, and why the others do not.
//! `isthmus peer explain` shows why a peer is behind, or measures the link to it.
use crate::RequestArgs;
use crate::shared::client::{api, call, measured_status};
use crate::shared::unchecked::UncheckedSections;
use crate::shared::{long_list, output, socket};
use anyhow::anyhow;
use isthmus_report::answer::{Explained, VersionPlaces, VersionState};
use isthmus_report::state::State;
use isthmus_report::transport::{MEASURE_SECONDS_MAX, TransportReport, mbit};
use isthmus_report::verdict::why;
use isthmus_report::{LinkReport, PeerReport};
use isthmus_support::exit;
use std::time::Duration;

/// A peer in the JSON output.
#[derive(serde::Serialize)]
struct PeerWithTransport {
    #[serde(flatten)]
    peer: PeerReport,
    transport: Option<TransportReport>,
    #[serde(skip_serializing_if = "UncheckedSections::is_empty")]
    unchecked: UncheckedSections,
}

/// Arguments of `isthmus object locate`.
#[derive(clap::Args, Debug)]
pub(crate) struct OneObject {
    /// Object to explain. Append `?versionId=ID` to select one version, even a permanently deleted one.
    #[arg(value_name = "BUCKET/KEY")]
    pub object: String,
    #[command(flatten)]
    pub request: RequestArgs,
}

/// Prints the explanation. Exit code: 0 if every version is replicated, 1 if one is not, 2 if unknown, 64 if the object
/// does not exist at this site.
pub(crate) async fn object(request: &RequestArgs, named: &str) -> u8 {
    let (object, version) = named.rsplit_once("?versionId=").map_or((named, None), |(object, id)| (object, Some(id)));
    let Some((bucket, key)) = object.split_once('/') else {
        eprintln!("REFUSED  invalid object {object}: expected BUCKET/KEY");
        return exit::USAGE;
    };
    let mut query = vec![("bucket", bucket), ("key", key)];
    query.extend(version.map(|version| ("version", version)));
    let explained = or_report!(call(&request.socket, api::EXPLAIN_OBJECT).query(&query).send().await);
    let (headline, code) = verdict(&explained);
    output::data_or(request.output, &explained, || {
        let rows = explained.versions.iter().flat_map(|version| rows(&explained.site, version)).collect();
        say!("{headline}\n\n{}", output::table(&["VERSION", "ORIGIN", "CREATED", "SITE", "STATE", "WHY"], rows));
        for problem in &explained.not_in_force {
            say!("\nNOT APPLIED  {problem}");
        }
    });
    code
}

pub(crate) async fn peer(request: &RequestArgs, name: &str, seconds: Option<u64>) -> Result<u8, socket::Error> {
    if let Some(seconds) = seconds {
        return measure(request, name, seconds).await;
    }
    let mut report = measured_status(&request.socket).send().await?;
    let Some(peer) = report.peers.iter().find(|p| p.peer == name).cloned() else {
        let known: Vec<_> = report.peers.iter().map(|p| p.peer.as_str()).collect();
        return Err(socket::Error::Refused(format!("peer {name} not found; known peers: {}", known.join(", "))));
    };
    report.links.retain(|l| l.peer == name);
    let (headline, code) = peer_verdict(&peer, &report.links);
    let mut unchecked = UncheckedSections::default();
    let transports = unchecked.read("network and backlog", call(&request.socket, api::GET_TRANSPORT)).await;
    let transport = transports.into_iter().find(|transport| transport.peer == name);
    let found = PeerWithTransport { peer, transport, unchecked };
    output::data_or(request.output, &(&found, &report.links), || {
        let row = |l: &LinkReport| {
            let names = [l.rule.clone(), l.bucket.clone(), State::of_link(l).to_string()];
            [names.to_vec(), vec![output::lag(l), output::backlog(l), crate::shared::target::hinted(&why(l))]].concat()
        };
        let head = ["RULE", "BUCKET", "STATE", "LAG", "BACKLOG", "WHY"];
        say!("{headline}\n");
        say_all!(long_list::links(request.output, &head, &report.links, row) + "\n");
        if let Some(transport) = &found.transport {
            let facts = [transport.network_facts(), transport.backlog_facts()].concat();
            say!("\n{}", output::table(&FACTS_HEAD, fact_rows(facts)));
        }
        say_all!(found.unchecked);
    });
    Ok(code)
}

async fn measure(request: &RequestArgs, name: &str, seconds: u64) -> Result<u8, socket::Error> {
    let send = |seconds: u64| async move {
        let timeout = Duration::from_secs(seconds + 20);
        let measuring = call(&request.socket, api::MEASURE_TRANSPORT).within(timeout);
        measuring.query(&[("peer", name), ("seconds", &seconds.to_string())]).send().await
    };
    let answer = tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {
            // A site finishes a command whose client has gone, so it must be told to stop.
            send(0).await?;
            return Err(socket::Error::Unknown(anyhow::anyhow!("the measurement was interrupted")));
        }
        answer = send(seconds) => answer,
    };
    if matches!(answer, Err(socket::Error::Unknown(_)))
        && let Ok(site) = call(&request.socket, api::GET_STATUS).read().await
        && let Some(peer) = site.peers.iter().find(|peer| peer.peer == name && !peer.is_up)
    {
        let (headline, code) = peer_verdict(peer, &[]);
        eprintln!("{headline}");
        return Ok(code);
    }
    let report = answer?;
    output::data_or(request.output, &report, || {
        let rate = report.sent_bytes_per_second.map_or("an unknown rate".into(), mbit);
        say!("MEASURED  {rate} to {name}\n\n{}", output::table(&FACTS_HEAD, fact_rows(report.network_facts())));
    });
    Ok(exit::OK)
}

const FACTS_HEAD: [&str; 2] = ["NETWORK", "VALUE"];

fn fact_rows(facts: Vec<(&str, String)>) -> Vec<Vec<String>> {
    facts.into_iter().map(|(name, value)| vec![name.into(), value]).collect()
}

pub(crate) fn parse_seconds(text: &str) -> anyhow::Result<u64> {
    let seconds = text.strip_suffix('s').unwrap_or(text).parse().ok();
    let seconds = seconds.filter(|seconds| (2..=MEASURE_SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| anyhow!("expected 2 to {MEASURE_SECONDS_MAX} seconds"))
}

/// Returns the first line on a peer and the exit code. `CURRENT` means that the peer has acknowledged every change.
pub fn peer_verdict(peer: &PeerReport, links: &[LinkReport]) -> (String, u8) {
    let name = &peer.peer;
    if !peer.is_up {
        let why = peer.last_error.as_deref().unwrap_or("still connecting");
        let outlook = "Changes are queued and replicate when it reconnects";
        return (format!("UNREACHABLE  {name} at {}: {why}. {outlook}", peer.endpoint), exit::DEGRADED);
    }
    if links.iter().any(|l| l.backlog_versions.is_none()) {
        return (format!("UNKNOWN  cannot determine the backlog for {name}"), exit::UNKNOWN);
    }
    let waiting: u64 = links.iter().filter_map(|l| l.backlog_versions).sum();
    let versions = if waiting == 1 { "version is" } else { "versions are" };
    let all = output::count(links.len(), "link");
    match links.iter().filter(|l| l.is_held() || l.parked_versions > 0).count() {
        0 if waiting == 0 => (format!("CURRENT  {name} is up to date"), exit::OK),
        0 => (format!("BEHIND  {waiting} {versions} being replicated to {name}"), exit::DEGRADED),
        n => (format!("HELD  manual action is needed on {n} of {all} to {name}; {waiting} {versions} waiting"), 1),
    }
}

/// Returns the first line on an object and the exit code. `THERE` means that each peer has just confirmed that it holds
/// every version that a rule sends to it.
pub fn verdict(explained: &Explained) -> (String, u8) {
    let places = || explained.versions.iter().flat_map(|version| &version.places);
    let count = |states: &[VersionState]| places().filter(|place| states.contains(&place.state())).count();
    let (unknown, there, deleted) =
        (count(&[VersionState::Unknown]), count(&[VersionState::Replicated]), count(&[VersionState::DeletedAtPeer]));
    let object = output::object(&explained.bucket, &explained.key);
    let replicas = |number: usize| format!("{object}: {}", output::count(number, "replica"));
    match places().count() - there - count(&[VersionState::NotInScope]) - unknown - deleted {
        0 if deleted > 0 => (format!("DELETED  {} permanently deleted at a peer", replicas(deleted)), exit::DEGRADED),
        0 if unknown > 0 => (format!("UNKNOWN  {} in an unknown state", replicas(unknown)), exit::UNKNOWN),
        0 if there == 0 => (format!("THERE  {object} is at this site, and no rule sends it to a peer"), exit::OK),
        0 => (format!("THERE  {object} is replicated to every peer that its rules select"), exit::OK),
        n => (format!("PENDING  {} not up to date yet", replicas(n)), exit::DEGRADED),
    }
}

/// A row for the version at this site, and one for each peer.
fn rows(site: &str, version: &VersionPlaces) -> Vec<Vec<String>> {
    let kind = match (version.is_purged, version.is_delete_marker) {
        (true, _) => "permanently deleted",
        (_, true) => "delete marker",
        _ => "here",
    };
    let born = version.born_millis.map_or("-".into(), output::utc);
    let origin = version.origin.clone().unwrap_or("-".into());
    let here = vec![version.version_id.clone(), origin, born, site.into(), kind.into(), "-".into()];
    let place = |p: &isthmus_report::answer::Place| {
        let state = State::of_version(p.state()).word();
        let why = if p.why.is_empty() { "-".into() } else { crate::shared::target::hinted(&p.why) };
        vec![String::new(), String::new(), String::new(), p.peer.clone(), state.into(), why]
    };
    std::iter::once(here).chain(version.places.iter().map(place)).collect()
}
