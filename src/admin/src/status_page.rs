//! The status page: one HTML document and a style sheet, rendered from the same view as `isthmus status`. It is
//! read-only, has no scripts and loads no external content. `reader` decides who may see object keys. The listeners of
//! `isthmus_process::replication` serve it.
mod markup;
mod picture;
mod reader;
mod waiting;

pub use reader::Door;

use axum::Router;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use isthmus_drill::report::{Report, trend};
use isthmus_replicator::Replicator;
use isthmus_replicator::commands::history::History;
use isthmus_report::view::EMPTY;
use isthmus_report::view::links::{CauseRow, LinkRow};
use isthmus_report::view::peers::{CertificateRow, PeerRow};
use isthmus_report::view::scans::{ScanRow, worst_first};
use isthmus_report::view::store::DriveRow;
use isthmus_report::{Code, DriveReport, LinkReport, PeerReport, ScanReport, SiteReport, summary, verdict};
use isthmus_support::words;
use markup::{Table, code, coloured, cut, escaped, section};
use reader::Reader;
use std::sync::Arc;
use waiting::{CHARS_MAX, Waiting};

const STYLE: &str = include_str!("status_page/status.css");
/// The browser loads only the style sheet, submits nothing, and shows the page in no frame.
const POLICY: &str =
    "default-src 'none'; style-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// Most bytes of the table of links, whose hour of lag takes up to 1 kB each.
const LINKS_BYTES_MAX: usize = 44_000;
/// A table with more links than this is preceded by their totals and causes.
const LINKS_WITHOUT_TOTALS_MAX: usize = 20;
/// Most bytes of the table of peers.
const PEERS_BYTES_MAX: usize = 6_000;
/// The most unreachable peers that are named under "Needs attention".
const DOWN_MAX: usize = 10;
/// Maximum number of rejected resources that are listed.
const PROBLEMS_MAX: usize = 20;
/// The number of drills that the status page shows.
const DRILLS: usize = 5;

/// What the page is made from.
#[derive(Clone)]
struct PageSources {
    replicator: Arc<Replicator>,
    history: Arc<History>,
    door: Door,
}

/// Returns the routes of the status page (`/`) and its style sheet. The local socket also gets `/lag-history`.
pub fn routes(replicator: Arc<Replicator>, history: Arc<History>, door: Door) -> Router {
    let local =
        matches!(door, Door::Local).then(|| crate::handlers::lag_history::routes(replicator.clone(), history.clone()));
    Router::new()
        .route("/", get(page))
        .route("/status.css", get(|| async { ([(CONTENT_TYPE, "text/css; charset=utf-8")], STYLE) }))
        .with_state(PageSources { replicator, history, door })
        .merge(local.unwrap_or_default())
}

async fn page(State(sources): State<PageSources>, headers: HeaderMap) -> Response {
    let reader = match sources.door.admit(&headers).await {
        Ok(reader) => reader,
        Err(answer) => return answer,
    };
    let report = sources.replicator.report();
    let (drills, waiting) =
        tokio::join!(sources.replicator.drill_runner.reports(), Waiting::look(&sources.replicator, &report));
    let text = html(&report, &waiting, reader, &drills, &sources.history, sources.replicator.now_millis());
    let head = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-store"),
        (REFERRER_POLICY, "no-referrer"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (head, text).into_response()
}

/// The page as of `now`, Unix milliseconds.
fn html(
    report: &SiteReport,
    waiting: &Waiting,
    reader: Reader,
    drills: &[Report],
    history: &History,
    now: u64,
) -> String {
    let (word, why) = verdict::word_and_summary(report);
    let (site, class) = (escaped(&report.site), if report.is_healthy() { "ok" } else { "bad" });
    let mut out = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"><meta http-equiv=\"refresh\" content=\"10\">\
         <title>{word}: {site}, isthmus</title><link rel=\"stylesheet\" href=\"/status.css\"></head>\n\
         <body><header><h1>Site {site}</h1><p class=\"verdict {class}\"><strong>{word}</strong> {}</p>\
         <p class=\"when\">As of <time>{}</time>; refreshes every 10 s.</p></header>\n<main>\n",
        escaped(&why),
        words::utc(now)
    );
    section(&mut out, "Needs attention", &needs_attention(report, waiting, now));
    section(&mut out, "Mesh", &picture::mesh(report));
    section(&mut out, "Links", &links(report, reader, history));
    section(&mut out, "Parked", &waiting.parked(report, reader));
    section(&mut out, "Peers", &peers(report, reader));
    section(&mut out, "Certificates", &certificates(report, now));
    section(&mut out, "Store", &store(report));
    if !report.scans.is_empty() {
        section(&mut out, "Scans", &scans(&report.scans, reader));
    }
    section(&mut out, "Drills", &drills_table(drills));
    section(&mut out, "Conflicts", &waiting.conflicts(report, reader));
    out + "</main>\n</body></html>\n"
}

fn links(report: &SiteReport, reader: Reader, history: &History) -> String {
    let mut links: Vec<&LinkReport> = report.links.iter().collect();
    links.sort_by(|a, b| summary::worst_first(a, b));
    let cells = |link: &&LinkReport| {
        let row = LinkRow::of(link);
        let why = if reader == Reader::Trusted { cut(&row.why, CHARS_MAX) } else { escaped(&row.public_why()) };
        vec![
            escaped(&link.rule),
            escaped(&link.bucket),
            escaped(&row.peer),
            coloured(row.state.tone, row.state.word),
            row.lag,
            row.objective,
            picture::sparkline(&history.of(link)),
            row.backlog,
            eta(link, history),
            link.parked_versions.to_string(),
            why,
        ]
    };

    let head = ["Rule", "Bucket", "Peer", "State", "Lag", "Objective", "Last hour", "Backlog", "ETA", "Parked", "Why"];
    let table = Table::new("Links, worst first", &head, LINKS_BYTES_MAX, links.len(), "isthmus status -o wide");
    let overview = if links.len() > LINKS_WITHOUT_TOTALS_MAX { totals_and_causes(report) } else { String::new() };
    overview + &table.with(links.iter().map(cells))
}

fn totals_and_causes(report: &SiteReport) -> String {
    let totals = format!("<p>{}.</p>", escaped(&summary::totals(&report.links)));
    let causes = CauseRow::all(&report.links);
    if causes.is_empty() {
        return totals;
    }

    let cells = |row: &CauseRow<'_>| {
        vec![escaped(row.reason), escaped(row.peer), row.links.to_string(), escaped(row.worst_rule)]
    };
    let head = ["Cause", "Peer", "Links", "Worst rule"];
    let table = Table::new("Causes that links share", &head, PEERS_BYTES_MAX / 2, causes.len(), "isthmus status");
    totals + &table.with(causes.iter().map(cells))
}

/// Time until the backlog is drained, at the speed of the last minute.
fn eta(link: &LinkReport, history: &History) -> String {
    match link.backlog_versions {
        Some(0) => "-".into(),
        _ => history.eta_seconds(link).map_or("unknown".into(), words::seconds),
    }
}

fn peers(report: &SiteReport, reader: Reader) -> String {
    let cells = |peer: &PeerReport| {
        let row = PeerRow::of(peer, None);
        let state = coloured(row.state.tone, row.state.word);
        let mut cells =
            vec![escaped(&peer.peer), escaped(&peer.site), state, row.round_trip, row.clock_offset, row.last_seen];
        if reader == Reader::Trusted {
            cells.push(cut(&row.error, CHARS_MAX));
        }
        cells
    };

    let why: &[&str] = if reader == Reader::Trusted { &["Why"] } else { &[] };
    let head = [&["Peer", "Site", "State", "Round trip", "Clock offset", "Last connected"], why].concat();
    let table = Table::new("Peers", &head, PEERS_BYTES_MAX, report.peers.len(), "isthmus status");
    table.with(report.peers.iter().map(cells))
}

/// Renders how long each certificate is valid, the first to expire first.
fn certificates(report: &SiteReport, now: u64) -> String {
    let rows = CertificateRow::all(report, now);
    if rows.is_empty() {
        return "<p>No certificates found.</p>".into();
    }

    let cells = |row: &CertificateRow| {
        vec![escaped(&row.whose), words::utc(row.expires_at), coloured(row.tone, &row.time_left)]
    };
    let head = ["Certificate", "Expires", "Time left"];
    let table = Table::new(
        "Certificates, earliest expiry first",
        &head,
        PEERS_BYTES_MAX / 2,
        rows.len(),
        "isthmus tools certs",
    );
    table.with(rows.iter().map(cells))
}

/// Renders the scans and events of external buckets.
fn scans(scans: &[ScanReport], reader: Reader) -> String {
    let mut sorted = Vec::from_iter(scans);
    sorted.sort_by(|a, b| worst_first(a, b));

    let cells = |row: ScanRow| {
        let why = row.problem.map(|it| if reader == Reader::Trusted { it.message } else { it.reason.to_string() });
        vec![escaped(&row.name), row.scanned_at, escaped(&row.events), cut(why.as_deref().unwrap_or(EMPTY), CHARS_MAX)]
    };
    let head = ["Bucket", "Last scan", "Events", "Why"];
    let table = Table::new("External buckets", &head, PEERS_BYTES_MAX, scans.len(), "isthmus status -o wide");
    table.with(sorted.into_iter().map(ScanRow::of).map(cells))
}

/// Renders the drives of the local store.
fn store(report: &SiteReport) -> String {
    if let Some((url, safety)) = report.external_store.as_ref().zip(report.safety()) {
        return format!("<p>External, at {}.</p><p>Data safety: {safety}.</p>", code(url));
    }
    let Some(store) = &report.store else { return "<p>The store's state is unknown.</p>".into() };

    let cells = |drive: &DriveReport| {
        let row = DriveRow::of(store, drive);
        let progress = row.missing_data().map(|healing| format!(", {:.0} %", healing.percent));
        let state = coloured(row.state.tone, &format!("{}{}", row.state.word, progress.unwrap_or_default()));
        vec![drive.drive.to_string(), state, words::bytes(drive.free_bytes), words::bytes(drive.total_bytes)]
    };
    let head = ["Drive", "State", "Free", "Total"];
    let table = Table::new("Drives", &head, PEERS_BYTES_MAX, store.drives.len(), "isthmus status");
    let below = match store.below_target {
        0 => String::new(),
        n => format!(
            "<p>Writes acknowledged before every drive had stored them, since the store started: {n}. The remaining \
             drives catch up automatically.</p>"
        ),
    };
    let redundancy = report.safety().map(|safety| format!("<p>Data safety: {}.</p>", escaped(&safety.to_string())));
    redundancy.unwrap_or_default() + &table.with(store.drives.iter().map(cells)) + &below
}

/// Lists the problems that need manual action, each with the command that shows more.
fn needs_attention(report: &SiteReport, waiting: &Waiting, now: u64) -> String {
    let down = report.peers.iter().filter(|p| !p.is_up).take(DOWN_MAX).map(|p| {
        let since =
            p.last_seen.map_or("since before this process started".into(), |at| format!("since {}", words::utc(at)));
        let command = code(&format!("isthmus peer explain {}", p.peer));
        format!("<li>peer {} has been unreachable {since} ({command})</li>", escaped(&p.peer))
    });
    // Each unreachable peer already has its own item, with the time since when it is down.
    let others = report.findings().into_iter().filter(|finding| finding.code != Code::PeerDown);
    let tasks = others.map(|r| format!("<li>{}: {} (<code>{}</code>)</li>", r.code.what(), r.count, r.code.command()));
    let items: String = down.chain(tasks).chain(waiting.conflict_tasks(now)).collect();
    let rejected = report.problems.rejected.iter().map(|it| (&it.document, it.reason.as_str()));
    let all = rejected.chain(report.problems.conditions.iter().map(|it| (&it.resource, it.code().word())));
    let documents = all.take(PROBLEMS_MAX).map(|(name, why)| format!("<li>{}: {}</li>", escaped(name), escaped(why)));
    match items.is_empty() {
        true => "<p>Nothing.</p>".into(),
        false => format!("<ul>{items}{}</ul>", documents.collect::<String>()),
    }
}

fn drills_table(drills: &[Report]) -> String {
    if drills.is_empty() {
        return "<p>No drills have been run from this site. To start one: <code>isthmus failover drill run PEER</code></p>".into();
    }
    let seconds = |s: Option<f64>| s.map_or("-".into(), |s| format!("{s:.3}s"));
    let row = |r: &Report| {
        vec![
            words::utc(r.began_at),
            r.plan.kind.name().into(),
            escaped(&r.plan.peer),
            r.verdict.word().into(),
            seconds(r.figures.at_risk.as_ref().map(|risk| risk.seconds)),
            seconds(r.figures.rto_seconds),
            code(&format!("isthmus failover drill report {}", r.plan.id)),
        ]
    };
    let head = ["Started", "Type", "Peer", "Verdict", "RPO", "RTO", "Command"];
    let table = Table::new("Drills, newest first", &head, PEERS_BYTES_MAX, drills.len(), "isthmus failover drill list");
    let (passed, of) = trend::passed(drills);
    let passed = if of > 0 { format!("<p>{passed} of the last {of} passed.</p>") } else { String::new() };
    passed + &table.with(drills.iter().take(DRILLS).map(row))
}

#[cfg(test)]
mod tests;
