//! Removes secrets from URLs before they appear in a message.

/// The placeholder that replaces a secret in messages.
pub const REDACTED: &str = "***";

/// Returns `url` without its user information, query and fragment, for messages.
///
/// The text need not be a valid URL: a password with an unescaped `/`, `?` or `@` is removed too.
pub fn redact_url(url: &str) -> String {
    let is_scheme = |scheme: &str| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'+');
    let start = url.find("://").filter(|at| is_scheme(&url[..*at])).map_or(0, |at| at + "://".len());
    let (scheme, rest) = url.split_at(start);
    let (address, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    if query.contains('@') {
        // Either the password contains a `?` or the query contains an `@`, so any part may be secret.
        return format!("{scheme}{REDACTED}");
    }
    let address = address.rsplit_once('@').map_or_else(|| address.to_owned(), |(_, host)| format!("{REDACTED}@{host}"));
    let query = query.get(..1).map(|separator| format!("{separator}{REDACTED}")).unwrap_or_default();
    format!("{scheme}{address}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_from_valid_and_invalid_urls() {
        for (url, expected) in [
            ("https://vault:8200/v1/transit", "https://vault:8200/v1/transit"),
            ("https://ann:secret@host/a?token=secret", "https://***@host/a?***"),
            ("https://secret@[::1]:1#secret", "https://***@[::1]:1#***"),
            ("ann:secret@host:4222", "***@host:4222"),
            ("ann:secret://secret@host", "***@host"),
            ("htps://ann:se/cr@et@host/", "htps://***@host/"),
            ("http://ann:se?cret@host/", "http://***"),
            ("http://host/?mail=a@b&token=secret", "http://***"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }
}
