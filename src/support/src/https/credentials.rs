//! Builds `Authorization` headers from the user information of a URL and from token files. Pure.
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::header::{HeaderValue, InvalidHeaderValue};
use percent_encoding::percent_decode_str;

/// The header for Basic authentication (RFC 7617) with the percent-encoded `user:password` of a URL.
pub fn basic(user: &str) -> HeaderValue {
    let mut pair: Vec<u8> = percent_decode_str(user).collect();
    if !user.contains(':') {
        pair.push(b':');
    }
    sensitive(&format!("Basic {}", BASE64_STANDARD.encode(pair))).expect("base64 is a valid header value")
}

/// Builds the `Authorization` header for a token. As in MinIO, a token of two words already names its scheme and is
/// sent unchanged.
///
/// # Errors
/// The token contains a line break or another control character.
pub fn of_token(token: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    if token.split_whitespace().count() == 2 { sensitive(token) } else { sensitive(&format!("Bearer {token}")) }
}

fn sensitive(value: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    let mut value = HeaderValue::from_bytes(value.as_bytes())?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_without_a_password_has_an_empty_one() {
        assert_eq!(basic("ann"), "Basic YW5uOg==");
    }
}
