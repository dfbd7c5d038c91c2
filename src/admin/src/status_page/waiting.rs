//! The status page's lists of parked versions and conflicts, each row with a command to run next. If this process
//! cannot obtain a list, the page says so. Object keys are untrusted, so they are escaped, truncated, and quoted inside
//! commands.
use super::markup::{ROWS_MAX, Table, code, cut, escaped};
use super::reader::Reader;
use isthmus_journal::{CONFLICTS_MAX, Conflict};
use isthmus_replicator::Replicator;
use isthmus_report::SiteReport;
use isthmus_report::answer::{ConflictReport, RowReport};
use isthmus_support::words;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

/// How long the page waits for the links and the journal. Both answer at once unless something is wrong.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a conflict between conditional writes needs attention. Its alert fires for as long.
const RECENT_MILLIS: u64 = 3_600_000;
/// The most conflicts whose versions are read from the store for one page.
const INSPECTED_MAX: usize = 100;
/// Most bytes of either list.
const BYTES_MAX: usize = 12_000;
/// The maximum number of characters of an object key or error message shown on the status page.
pub(super) const CHARS_MAX: usize = 120;

/// The parked versions and conflicts shown on the status page. A list is `None` if the query for it timed out.
#[derive(Default)]
pub(super) struct Waiting {
    /// The newest parked versions on the links that this process owns.
    pub(super) parked: Option<Vec<RowReport>>,
    /// All recorded conflicts, the newest first.
    pub(super) conflicts: Option<Vec<Conflict>>,
    /// The newest of the recent conflicts, with the state of their versions.
    pub(super) inspected: Vec<ConflictReport>,
}

fn count_recent(conflicts: &[Conflict], now: u64) -> usize {
    conflicts.iter().filter(|pair| now.saturating_sub(pair.seen_millis) < RECENT_MILLIS).count()
}

impl Waiting {
    /// Fetches the parked versions from the links and the conflicts from the journal.
    pub(super) async fn look(replicator: &Replicator, report: &SiteReport) -> Self {
        let is_any = report.links.iter().any(|l| l.parked_versions > 0);
        let parked = async { if is_any { replicator.commands.parked(ROWS_MAX).await } else { Vec::new() } };
        let conflicts = replicator.commands.conflict_pairs(CONFLICTS_MAX);
        let (parked, conflicts) = tokio::join!(timeout(ANSWER_MAX, parked), timeout(ANSWER_MAX, conflicts));
        let conflicts = conflicts.ok().and_then(Result::ok);
        let inspected = match count_recent(conflicts.as_deref().unwrap_or_default(), replicator.now_millis()) {
            0 => None,
            recent => timeout(ANSWER_MAX, replicator.commands.conflicts(recent.min(INSPECTED_MAX))).await.ok(),
        };
        Waiting { parked: parked.ok(), conflicts, inspected: inspected.and_then(Result::ok).unwrap_or_default() }
    }

    /// Renders list items for the recent conflicts that are not known to be harmless.
    pub(super) fn conflict_tasks(&self, now: u64) -> Vec<String> {
        let command = code("isthmus rule conflicts --limit 1000");
        let Some(pairs) = &self.conflicts else { return vec![format!("<li>conflicts: unknown ({command})</li>")] };
        let conditional = self.inspected.iter().filter(|pair| pair.is_conditional()).count();
        let ordinary = self.inspected.iter().filter(|pair| pair.is_ordinary()).count();
        let unknown = count_recent(pairs, now).saturating_sub(conditional + ordinary);
        let kinds = [("between conditional writes", conditional), ("of unknown kind", unknown)];
        let seen = kinds.into_iter().filter(|(_, count)| *count > 0);
        seen.map(|(kind, count)| format!("<li>conflicts {kind} in the last hour: {count} ({command})</li>")).collect()
    }

    /// Renders the HTML table of parked versions.
    pub(super) fn parked(&self, report: &SiteReport, reader: Reader) -> String {
        let all: u64 = report.links.iter().map(|l| l.parked_versions).sum();
        let list = match &self.parked {
            None => "<p>Unknown: the links did not respond within 1 s.</p>".into(),
            Some(rows) if rows.is_empty() && all == 0 => "<p>None.</p>".into(),
            Some(rows) => {
                let reason: &[&str] = if reader == Reader::Trusted { &["Reason"] } else { &[] };
                let head = [&["Rule", "Peer", object_head(reader), "Version", "Since"], reason, &["Command"]].concat();
                let command = "isthmus rule backlog --parked";
                let table =
                    Table { caption: "Parked versions, newest first", head: &head, bytes_max: BYTES_MAX, all, command };
                table.with(rows.iter().map(|row| parked_row(row, reader))) + hidden_note(reader)
            }
        };
        list + &elsewhere(report)
    }

    /// Renders the HTML table of write conflicts.
    pub(super) fn conflicts(&self, report: &SiteReport, reader: Reader) -> String {
        let Some(pairs) = &self.conflicts else {
            return "<p>Unknown: the journal did not respond within 1 s.</p>".into();
        };
        if pairs.is_empty() {
            return "<p>No conflicts seen.</p>".into();
        }
        let head = [object_head(reader), "Newer version", "Older version", "Seen", "Command"];
        let table =
            Table::new("Conflicts, newest first", &head, BYTES_MAX, pairs.len(), "isthmus rule conflicts --limit 1000");
        let list = table.with(pairs.iter().map(|pair| conflict_row(pair, reader)));
        let since = report.conflicts;
        format!(
            "<p>Both versions are kept. <code>isthmus rule conflicts</code> shows whether both writes were conditional, which \
             needs action. Conflicts since the process started: {since}.</p>{list}{}",
            hidden_note(reader)
        )
    }
}

fn object_head(reader: Reader) -> &'static str {
    if reader == Reader::Trusted { "Object" } else { "Bucket" }
}

fn object(bucket: &str, key: &str, reader: Reader) -> String {
    match reader {
        Reader::Trusted => cut(&words::object(bucket, key), CHARS_MAX),
        Reader::Anybody => escaped(bucket),
    }
}

fn hidden_note(reader: Reader) -> &'static str {
    match reader {
        Reader::Trusted => "",
        Reader::Anybody => {
            "<p>Object keys and error messages are hidden without authentication. Set <code>page_token_file</code>, \
             or run the command shown.</p>"
        }
    }
}

fn parked_row(row: &RowReport, reader: Reader) -> Vec<String> {
    let command = format!("isthmus rule retry {} --version {}", row.rule, row.version_id);
    let names = [escaped(&row.rule), escaped(&row.peer), object(&row.bucket, &row.key, reader)];
    let reason = (reader == Reader::Trusted).then(|| cut(&row.reason, CHARS_MAX));
    let facts = [escaped(&row.version_id), words::utc(row.pending_since)].into_iter().chain(reason);
    names.into_iter().chain(facts).chain([code(&command)]).collect()
}

fn conflict_row(pair: &Conflict, reader: Reader) -> Vec<String> {
    let object_name = format!("{}/{}", pair.bucket, pair.key);
    // A key that is cut, or that no shell command can contain, must not be copied from here.
    let is_whole = object_name.chars().count() <= CHARS_MAX && !object_name.chars().any(words::terminal::needs_escape);
    let command = match reader == Reader::Trusted && is_whole {
        true => format!("isthmus object locate {}", words::shell_word(&object_name)),
        false => "isthmus rule conflicts".into(),
    };
    let object = object(&pair.bucket, &pair.key, reader);
    vec![object, escaped(&pair.later), escaped(&pair.earlier), words::utc(pair.seen_millis), code(&command)]
}

/// Names the links whose parked versions only another process knows.
fn elsewhere(report: &SiteReport) -> String {
    let standby = || report.links.iter().filter(|l| l.is_standby());
    let owners: BTreeSet<&str> = standby().filter_map(|l| l.owner.as_deref()).collect();
    let owners: Vec<_> = owners.into_iter().take(ROWS_MAX / 10).map(|owner| cut(owner, CHARS_MAX)).collect();
    let who = if owners.is_empty() { String::new() } else { format!(" ({})", owners.join(", ")) };
    match standby().count() {
        0 => String::new(),
        links => format!(
            "<p>Not shown: parked versions of {links} links that another replicator owns{who}. See that \
             replicator's status page.</p>"
        ),
    }
}
