//! The tables of peers, links and external buckets in `isthmus status`.
use crate::shared::long_list;
use crate::shared::output::{self, Format, or_dash};
use isthmus_report::view::links::LinkRow;
use isthmus_report::view::peers::PeerRow;
use isthmus_report::view::scans::{ScanRow, worst_first};
use isthmus_report::{LinkReport, PeerReport, ScanReport};

/// Additional columns for peers with `--output wide`: the difference of its clock to this site's, when its certificate
/// expires, and when it was last connected.
const WIDE_PEER_COLUMNS: [&str; 3] = ["CLOCK", "CERT", "SEEN"];

/// Additional columns for links with `--output wide`.
pub(super) const WIDE_LINK_COLUMNS: [&str; 6] = ["OBJECTIVE", "OLDEST", "EXISTING", "AHEAD", "VERIFIED", "OWNER"];

/// Joins the parts of a table's head or row. Only `--output wide` gets the `wide` part.
fn columns<T>(
    format: Format,
    first: impl IntoIterator<Item = T>,
    wide: impl IntoIterator<Item = T>,
    last: impl IntoIterator<Item = T>,
) -> Vec<T> {
    let mut all = Vec::from_iter(first);
    if format == Format::Wide {
        all.extend(wide);
    }
    all.extend(last);
    all
}

pub(super) fn peers(peers: &[PeerReport], format: Format) -> String {
    let head = columns(format, ["PEER", "SITE", "STATE", "RTT"], WIDE_PEER_COLUMNS, ["ENDPOINT", "ERROR"]);
    let cells = |peer: &PeerReport| {
        let row = PeerRow::of(peer, None);
        let state = match &peer.dialect {
            Some(dialect) if peer.is_up => format!("{} ({dialect})", row.state.word),
            _ => row.state.word.into(),
        };
        let first = [peer.peer.clone(), peer.site.clone(), state, row.round_trip];
        let wide = [row.clock_offset, row.certificate_until, row.last_seen];
        columns(format, first, wide, [peer.endpoint.clone(), row.error])
    };
    output::table(&head, peers.iter().map(cells).collect())
}

pub(super) fn links(links: &[LinkReport], format: Format) -> String {
    let first = ["RULE", "BUCKET", "PEER", "STATE", "LAG", "BACKLOG", "RETRY", "PARKED"];
    let head = columns(format, first, WIDE_LINK_COLUMNS, ["WHY"]);
    let cells = |link: &LinkReport| {
        let row = LinkRow::of(link);
        let [retrying, parked, ahead] =
            [link.retry_versions, link.parked_versions, link.clock_ahead_versions].map(|versions| versions.to_string());
        let state = row.state.word.into();
        let first = [link.rule.clone(), link.bucket.clone(), row.peer, state, row.lag, row.backlog, retrying, parked];
        let wide = [row.objective, row.oldest_pending, row.existing, ahead, row.verified_at, row.owner];
        columns(format, first, wide, [row.why])
    };
    long_list::links(format, &head, links, cells)
}

pub(super) fn scans(scans: &[ScanReport], format: Format) -> String {
    let head = ["SCANS", "LAST", "TOOK", "EVERY", "VERSIONS", "EVENTS", "ERROR"];
    let cells = |scan: &ScanReport| {
        let row = ScanRow::of(scan);
        let error = or_dash(row.problem.map(|problem| format!("{}: {}", problem.reason, problem.message)));
        vec![row.name, row.scanned_at, row.duration, row.interval, row.versions.to_string(), row.events, error]
    };
    long_list::table(format, &head, scans, worst_first, cells)
}
