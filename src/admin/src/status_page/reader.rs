//! Access control for the status page. Anonymous clients on the admin port see no more than `/metrics` shows. Object
//! keys, and error messages that may contain one, require the token in `page_token_file` or the local admin socket.
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use std::sync::Arc;
use storage_core::text_file;

/// How a listener authenticates readers of the status page.
#[derive(Clone, Debug)]
pub enum Door {
    /// No authentication; object keys and error messages are hidden.
    Open,
    /// Requires the token in this file. The file is read for each request, so a new token takes effect at once.
    Token(Arc<PathBuf>),
    /// No authentication and nothing hidden, because access to the local admin socket is already restricted.
    Local,
}

/// The access level of a reader of the status page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    /// An unauthenticated reader, who sees neither object keys nor error messages.
    Anybody,
    /// An authenticated or local reader, who sees everything, including object keys and error messages.
    Trusted,
}

impl Door {
    /// Chooses how the admin port authenticates readers of the status page: with the token in the file `token`, or not at all
    /// if it is `None`.
    pub fn of(token: Option<PathBuf>) -> Self {
        token.map_or(Door::Open, |file| Door::Token(Arc::new(file)))
    }

    /// Authenticates a request. The error is the response to send to a rejected client.
    pub(super) async fn admit(&self, headers: &HeaderMap) -> Result<Reader, Response> {
        let file = match self {
            Door::Open => return Ok(Reader::Anybody),
            Door::Local => return Ok(Reader::Trusted),
            Door::Token(file) => file,
        };
        let expected = text_file::read_async(file).await.map_err(|e| {
            tracing::warn!(file = %file.display(), error = %e, "Cannot read the status page token file.");
            (StatusCode::SERVICE_UNAVAILABLE, "cannot read page_token_file; see the log for details\n").into_response()
        })?;
        let expected = expected.trim();
        // An empty file lets nobody in.
        if !expected.is_empty() && token_of(headers).is_some_and(|token| is_same(&token, expected)) {
            return Ok(Reader::Trusted);
        }
        let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"isthmus\", charset=\"UTF-8\""), (CACHE_CONTROL, "no-store")];
        let how = "authentication required: send the token from page_token_file as a bearer token, or as the password \
             with any user name\n";
        Err((StatusCode::UNAUTHORIZED, challenge, how).into_response())
    }
}

/// The token in a request: a bearer token, or the password typed into a browser.
fn token_of(headers: &HeaderMap) -> Option<String> {
    let (scheme, value) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(value.trim().to_owned()),
        "basic" => {
            let pair = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
            Some(pair.split_once(':')?.1.to_owned())
        }
        _ => None,
    }
}

/// Compares hashes, so that the time it takes reveals nothing about the token.
fn is_same(a: &str, b: &str) -> bool {
    Sha256::digest(a) == Sha256::digest(b)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn admitted(door: &Door, authorization: Option<&str>) -> Result<Reader, StatusCode> {
        let mut headers = HeaderMap::new();
        if let Some(value) = authorization {
            headers.insert(AUTHORIZATION, value.parse().expect("a header"));
        }
        door.admit(&headers).await.map_err(|answer| answer.status())
    }

    #[tokio::test]
    async fn keys_are_for_who_holds_the_token_or_asks_the_socket() {
        let dir = tempfile::TempDir::new().expect("a folder");
        let file = dir.path().join("token");
        let door = Door::of(Some(file.clone()));
        let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
        assert_eq!(admitted(&Door::of(None), Some("Bearer x")).await, Ok(Reader::Anybody));
        assert_eq!(admitted(&Door::Local, None).await, Ok(Reader::Trusted));
        assert_eq!(admitted(&door, Some("Bearer x")).await, Err(StatusCode::SERVICE_UNAVAILABLE));
        std::fs::write(&file, "\n").expect("write");
        for empty in ["Bearer ", &basic("me:")] {
            assert_eq!(admitted(&door, Some(empty)).await, Err(StatusCode::UNAUTHORIZED));
        }
        std::fs::write(&file, "a-token-of-the-tests\n").expect("write");
        for right in ["Bearer a-token-of-the-tests", &basic("me:a-token-of-the-tests")] {
            assert_eq!(admitted(&door, Some(right)).await, Ok(Reader::Trusted));
        }
        let wrong = ["Bearer a-token", "a-token-of-the-tests", "Basic ?", "Digest a-token-of-the-tests"];
        for wrong in wrong.map(Some).into_iter().chain([None, Some(basic("a-token-of-the-tests:").as_str())]) {
            assert_eq!(admitted(&door, wrong).await, Err(StatusCode::UNAUTHORIZED), "{wrong:?}");
        }
        std::fs::write(&file, "another-token-by-now").expect("write");
        assert_eq!(admitted(&door, Some("Bearer a-token-of-the-tests")).await, Err(StatusCode::UNAUTHORIZED));
    }
}
