//! Validates bucket names against the S3 naming rules.
//!
//! Source: Amazon S3 User Guide, "General purpose bucket naming rules".
use crate::Error;
pub use storage_protocol::drill::PREFIX as DRILL_PREFIX;

/// Prefixes and suffixes that S3 reserves.
const PREFIXES: [&str; 3] = ["xn--", "sthree-", "amzn-s3-demo-"];
const SUFFIXES: [&str; 5] = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];

/// Validates a bucket name.
///
/// # Errors
/// [`Error::InvalidBucketName`] says which rule it breaks.
pub fn check(name: &str) -> Result<(), Error> {
    let is_edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let broken = if !(3..=63).contains(&name.len()) {
        "must have 3 to 63 characters"
    } else if !name.chars().all(|c| is_edge(c) || c == '-' || c == '.') {
        "must contain only lower-case letters, digits, dots and hyphens"
    } else if !name.starts_with(is_edge) || !name.ends_with(is_edge) {
        "must begin and end with a letter or a digit"
    } else if name.contains("..") {
        "must not contain two adjacent dots"
    } else if name.parse::<std::net::Ipv4Addr>().is_ok() {
        "must not be an IP address"
    } else if PREFIXES.iter().any(|p| name.starts_with(p)) || SUFFIXES.iter().any(|s| name.ends_with(s)) {
        "must not use a prefix or suffix that S3 reserves"
    } else {
        return Ok(());
    };
    Err(Error::InvalidBucketName { name: name.to_owned(), rule: broken })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn names_follow_the_rules_of_s3() {
        for good in ["abc", "a.b-c", "0ab", "my-bucket.example.com", &"a".repeat(63), "1.2.3.4.5"] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "ab",
            &"a".repeat(64),
            "Abc",
            "a_b",
            "-ab",
            "ab-",
            ".ab",
            "ab.",
            "a..b",
            "1.2.3.4",
            "a/b",
            "a\0b",
            "äbc",
            "xn--abc",
            "abc--x-s3",
        ] {
            assert_matches!(check(bad), Err(Error::InvalidBucketName { .. }), "{bad:?}");
        }
    }
}
