//! HTML helpers for the status page: sections, tables with row and byte limits, and escaping.
use isthmus_report::state::Tone;
use isthmus_support::words::terminal;
use quick_xml::escape::partial_escape;
use std::fmt::Write;

/// The maximum number of rows in a table on the status page.
pub(super) const ROWS_MAX: usize = 50;

/// An HTML table on the status page, with limits on its size.
pub(super) struct Table<'a> {
    /// Caption for screen readers.
    pub caption: &'a str,
    pub head: &'a [&'a str],
    /// The maximum total size of the table's rows, in bytes. The limits of all tables together keep the page below 100 kB.
    pub bytes_max: usize,
    /// The total number of entries, including those that the table does not show.
    pub all: u64,
    /// The CLI command that lists the entries omitted from the table.
    pub command: &'a str,
}

impl<'a> Table<'a> {
    pub(super) fn new(caption: &'a str, head: &'a [&'a str], bytes_max: usize, all: usize, command: &'a str) -> Self {
        Table { caption, head, bytes_max, all: all as u64, command }
    }

    /// Renders the table with as many of `rows` as its limits allow. The cells must already be HTML. A table that is too wide
    /// can be scrolled, also with the keyboard.
    pub(super) fn with(&self, rows: impl IntoIterator<Item = Vec<String>>) -> String {
        let head: String = self.head.iter().map(|cell| format!("<th scope=\"col\">{cell}</th>")).collect();
        let (mut body, mut shown) = (String::new(), 0);
        for cells in rows.into_iter().take(ROWS_MAX) {
            let row = cells.iter().map(|cell| format!("<td>{cell}</td>")).collect::<String>();
            if body.len() + row.len() > self.bytes_max {
                break;
            }
            let _ = writeln!(body, "<tr>{row}</tr>");
            shown += 1;
        }
        let more = match self.all.saturating_sub(shown) {
            0 => String::new(),
            more => format!("<p>{more} more: <code>{}</code></p>", self.command),
        };
        format!(
            "<div class=\"wide\" role=\"region\" aria-label=\"{}\" tabindex=\"0\"><table><thead><tr>{head}</tr></thead><tbody>\n{body}</tbody></table></div>{more}",
            self.caption
        )
    }
}

pub(super) fn section(out: &mut String, title: &str, body: &str) {
    let id = title.to_lowercase().replace(' ', "-");
    let _ = writeln!(out, "<section aria-labelledby=\"{id}\"><h2 id=\"{id}\">{title}</h2>{body}</section>");
}

/// Escapes text for HTML. Control and bidirectional formatting characters are shown as escapes, as in terminals.
pub(super) fn escaped(text: &str) -> String {
    partial_escape(terminal::escape(text)).replace('"', "&quot;")
}

/// Escapes text for HTML and cuts it after `chars_max` characters.
pub(super) fn cut(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", escaped(&text[..end])),
        None => escaped(text),
    }
}

/// Returns the style sheet's class for a tone.
pub(super) fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Idle | Tone::Info => "idle",
        Tone::Good => "ok",
        Tone::Warn => "warn",
        Tone::Bad => "bad",
    }
}

/// Escapes text for HTML, and gives it the colour of a tone.
pub(super) fn coloured(tone: Tone, text: &str) -> String {
    format!("<span class=\"{}\">{}</span>", class(tone), escaped(text))
}

/// Formats a CLI command as HTML for the reader to copy.
pub(super) fn code(command: &str) -> String {
    format!("<code>{}</code>", escaped(command))
}
