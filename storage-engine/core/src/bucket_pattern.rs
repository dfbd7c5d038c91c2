//! Matches bucket names against patterns. A pattern is a name, or a prefix followed by `*`. Pure.

/// Whether `pattern` matches a name. If `name` is a pattern too, whether it matches every name that this one matches.
pub fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

/// Whether one of the patterns matches a name.
pub fn any_matches<'a>(patterns: impl IntoIterator<Item = &'a String>, name: &str) -> bool {
    patterns.into_iter().any(|pattern| matches(pattern, name))
}

/// Whether a name is included and not excluded.
pub fn selects<'a, P: IntoIterator<Item = &'a String>>(include: P, exclude: P, name: &str) -> bool {
    any_matches(include, name) && !any_matches(exclude, name)
}

/// Returns all patterns that end in `*` and match a name, the longest first.
pub fn wildcards_of(name: &str) -> impl Iterator<Item = String> {
    (0..=name.len()).rev().filter_map(move |length| Some([name.get(..length)?, "*"].concat()))
}
