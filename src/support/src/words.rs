//! Formats numbers, times and names, the same way on terminals, on the status page, in reports and in the status of
//! resources. Performs no I/O itself.
#[macro_use]
pub mod terminal;

use std::time::Duration;

/// Formats a duration, such as `0.4s` or `4m12s`.
pub fn seconds(value: f64) -> String {
    if value < 60.0 {
        return format!("{value:.1}s");
    }
    let whole = value as u64;
    let (hours, minutes) = (whole / 3600, whole % 3600 / 60);
    if hours == 0 { format!("{minutes}m{:02}s", whole % 60) } else { format!("{hours}h{minutes:02}m") }
}

/// Formats a size in binary units, such as `64.0MiB`.
pub fn bytes(value: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut size = value as f64;
    let mut unit = 0;
    while size >= 1024.0 && unit + 1 < UNITS.len() {
        size /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{value}B") } else { format!("{size:.1}{}", UNITS[unit]) }
}

/// Formats Unix milliseconds as UTC, such as `2026-11-21 09:14:02Z`. A time after the year 9999 is shown as its end.
pub fn utc(millis: u64) -> String {
    // A `Timestamp` ends before 9999-12-31, the date on which clients let a permanent retention end.
    let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
    epoch.saturating_add(Duration::from_millis(millis)).strftime("%F %TZ").to_string()
}

/// Formats `bucket/key`, with control characters in the key escaped.
pub fn object(bucket: &str, key: &str) -> String {
    format!("{bucket}/{}", printable(key))
}

/// Escapes text from a user or a peer, so that it stays on one line and cannot control a terminal.
pub fn printable(text: &str) -> String {
    terminal::escape(text).into_owned()
}

/// Formats a count with its noun, whose plural must end in `s`: `1 link`, `2 links`.
pub fn count(number: impl std::fmt::Display, noun: &str) -> String {
    let number = number.to_string();
    let plural = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Quotes a word for a POSIX shell, if it needs quoting.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=@%+,".contains(c);
    let is_safe = !word.is_empty() && word.chars().all(is_plain);
    if is_safe { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Joins the first few items, and counts the others: `a, b, c, d, e, and 9995 more`.
pub fn some_of(items: &[impl AsRef<str>], separator: &str) -> String {
    const SHOWN: usize = 5;
    // A slightly longer list is more useful in full.
    let shown = if items.len() > 2 * SHOWN { SHOWN } else { items.len() };
    let first = items[..shown].iter().map(AsRef::as_ref).collect::<Vec<&str>>().join(separator);
    if shown == items.len() { first } else { format!("{first}{separator}and {} more", items.len() - shown) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_as_people_write_them() {
        assert_eq!(seconds(0.44), "0.4s");
        assert_eq!(seconds(252.0), "4m12s");
        assert_eq!(seconds(7260.0), "2h01m");
        assert_eq!(bytes(1023), "1023B");
        assert_eq!(bytes(64 << 20), "64.0MiB");
        assert_eq!(object("b", "a\u{1b}[2J/ü"), "b/a\\u{1b}[2J/ü");
    }

    #[test]
    fn times_are_dates_of_the_calendar() {
        for (millis, date) in [
            (0, "1970-01-01 00:00:00Z"),
            (951_782_400_000, "2000-02-29 00:00:00Z"),
            (1_735_689_599_999, "2024-12-31 23:59:59Z"),
            (4_107_542_400_000, "2100-03-01 00:00:00Z"),
            (253_402_214_400_000, "9999-12-31 00:00:00Z"),
            (u64::MAX, "9999-12-31 23:59:59Z"),
        ] {
            assert_eq!(utc(millis), date);
        }
    }
}
