//! Shortens the lists of a large site to their worst entries. `--output wide`, JSON and YAML always show everything.
use super::output::{self, Format};
use isthmus_report::view::Note;
use isthmus_report::view::links::CauseRow;
use isthmus_report::{LinkReport, summary};
use std::cmp::Ordering;

/// A list of up to this many entries is shown in full, in its own order.
const FULL_MAX: usize = 50;
/// The number of entries that are shown of a longer list.
const SHOWN: usize = 20;

/// Whether a list of `length` entries is shortened.
pub(crate) fn is_cut(format: Format, length: usize) -> bool {
    format == Format::Table && length > FULL_MAX
}

fn omitted_entries_line(length: usize) -> String {
    format!("... and {} more; --output wide lists all", length - SHOWN)
}

/// Formats a table. A long one is sorted by `worst_first`.
pub(crate) fn table<T>(
    format: Format,
    head: &[&str],
    items: &[T],
    worst_first: impl Fn(&T, &T) -> Ordering,
    row: impl Fn(&T) -> Vec<String>,
) -> String {
    let mut sorted: Vec<&T> = items.iter().collect();
    if items.len() > FULL_MAX {
        sorted.sort_by(|a, b| worst_first(a, b));
    }
    if !is_cut(format, items.len()) {
        return output::table(head, sorted.into_iter().map(row).collect());
    }
    format!(
        "{}\n{}",
        output::table(head, sorted.into_iter().take(SHOWN).map(row).collect()),
        omitted_entries_line(items.len())
    )
}

/// Keeps the first of many lines, and adds one that counts the others.
pub(crate) fn lines(format: Format, mut lines: Vec<String>) -> Vec<String> {
    let length = lines.len();
    if is_cut(format, length) {
        lines.truncate(SHOWN);
        lines.push(omitted_entries_line(length));
    }
    lines
}

/// Formats each entry as an escaped line that begins with `heading`.
pub(crate) fn headed(format: Format, heading: &str, entries: Vec<String>) -> String {
    lines(format, entries).iter().map(|line| format_escaped!("{heading}  {line}\n")).collect()
}

/// Formats each note as escaped lines that begin with its heading.
pub(crate) fn notes(format: Format, notes: impl IntoIterator<Item = Note>) -> String {
    notes.into_iter().map(|note| headed(format, note.heading, note.lines)).collect()
}

/// Formats a table of links. A long one follows the totals and the causes that its links share.
pub(crate) fn links(
    format: Format,
    head: &[&str],
    links: &[LinkReport],
    row: impl Fn(&LinkReport) -> Vec<String>,
) -> String {
    let mut out = String::new();
    if links.len() > FULL_MAX {
        out += &format_escaped!("LINKS  {}\n\n", summary::totals(links));
        let cells = |row: CauseRow<'_>| {
            vec![row.reason.into(), row.peer.into(), row.links.to_string(), row.worst_rule.into(), row.why]
        };
        let causes = Vec::from_iter(CauseRow::all(links).into_iter().map(cells));
        if !causes.is_empty() {
            out += &(output::table(&["CAUSE", "PEER", "LINKS", "WORST RULE", "WHY"], causes) + "\n\n");
        }
    }
    out + &table(format, head, links, summary::worst_first, row)
}
