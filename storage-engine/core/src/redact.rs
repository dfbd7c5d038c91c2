//! Removes secrets from URLs, before they appear in a message or are sent to a server.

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

/// Splits the credentials off a URL. Returns the URL without `user:password@`, and the credentials if there were any.
pub fn split_user(url: &str) -> (String, Option<&str>) {
    let Some((scheme, rest)) = url.split_once("://") else { return (url.into(), None) };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match authority.rfind('@') {
        Some(at) => (format!("{scheme}://{}", &rest[at + 1..]), Some(&rest[..at]).filter(|user| !user.is_empty())),
        None => (url.into(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_authority_holds_user_information() {
        assert_eq!(split_user("http://ann:p@w@host/a@b"), ("http://host/a@b".into(), Some("ann:p@w")));
        assert_eq!(split_user("http://host?a@b"), ("http://host?a@b".into(), None));
        assert_eq!(split_user("http://@host"), ("http://host".into(), None));
    }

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
