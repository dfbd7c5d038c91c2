//! Recognizes the keys of a *series*, such as daily dumps: they are equal once numbers and hexadecimal IDs are masked.

/// Stands for a masked part of a key.
const MASK: char = '\0';
/// A shorter word of the letters `a` to `f`, such as `db`, is not an ID. The shortest group of a UUID has this length.
const ID_CHARS_MIN: usize = 4;

/// Returns what all keys of a series have in common.
pub(super) fn pattern(key: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let mut pattern = String::with_capacity(key.len());
    for part in key.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let is_id = word.len() >= ID_CHARS_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        for c in part.chars() {
            let is_masked = c.is_ascii_digit() || (is_id && c.is_ascii_hexdigit());
            if !is_masked {
                pattern.push(c);
            } else if !pattern.ends_with(MASK) {
                pattern.push(MASK);
            }
        }
    }
    pattern
}

/// Returns the prefixes of a key under which others of its series can be, from the widest to the narrowest.
pub(super) fn prefixes<'a>(key: &'a str, rule_prefix: &str) -> Vec<&'a str> {
    let Some(first_masked) = pattern(key).find(MASK) else { return Vec::new() };
    (first_masked.max(rule_prefix.len())..key.len()).filter_map(|end| key.get(..end)).collect()
}
