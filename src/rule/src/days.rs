//! The lengths of recovery and history windows, which are whole days.

/// Parses a number of days such as `30d`.
pub fn parse_days(text: &str) -> Result<u32, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse().ok());
    days.filter(|days| (1..=99_999).contains(days)).ok_or("expected a number of days such as 30d")
}

/// Parses the field of a window.
pub fn window_days(window: &Option<String>) -> Option<u32> {
    parse_days(window.as_ref()?).ok()
}
