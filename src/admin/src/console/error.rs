//! The error of a console request, which is shown to the user.
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

pub type Result<T> = std::result::Result<T, Error>;

/// An error of the console, the S3 API or the admin API.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Error {
    pub status: u16,
    /// The store's error code. It is empty for the console's own errors.
    #[serde(alias = "Code")]
    pub code: String,
    #[serde(alias = "Message")]
    pub message: String,
}

impl Error {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Error {
        Error { status: status.as_u16(), code: String::new(), message: message.into() }
    }

    pub fn invalid(message: impl Into<String>) -> Error {
        Error::new(StatusCode::BAD_REQUEST, message)
    }

    /// Returns the error for a store or an identity provider that gave no usable answer.
    pub fn upstream(cause: impl std::fmt::Display) -> Error {
        Error::new(StatusCode::BAD_GATEWAY, format!("The request failed: {cause:#}"))
    }

    pub fn logged_out() -> Error {
        Error::new(StatusCode::UNAUTHORIZED, "Your login has expired. Log in again.")
    }

    /// Reads an error response in JSON or XML. That to a HEAD request has no body.
    pub fn of_response(status: StatusCode, body: &[u8]) -> Error {
        let parsed = serde_json::from_slice::<Error>(body).ok().or_else(|| {
            // STS wraps the element in another.
            let text = std::str::from_utf8(body).ok()?;
            quick_xml::de::from_str(&text[text.find("<Error>")?..]).ok()
        });
        match parsed.filter(|error| !error.message.is_empty()) {
            Some(error) => Error { status: status.as_u16(), ..error },
            None => Error::new(status, format!("The store answered {status}.")),
        }
    }

    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::BAD_GATEWAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_s3_sts_and_the_admin_api_are_read_alike() {
        let xml = "<Error><Code>Denied</Code><Message>a &lt; b</Message><RequestId>1</RequestId></Error>";
        for body in [xml, &format!("<ErrorResponse>{xml}</ErrorResponse>"), r#"{"code":"Denied","message":"a < b"}"#] {
            let error = Error::of_response(StatusCode::FORBIDDEN, body.as_bytes());
            assert_eq!((error.status, &*error.code, &*error.message), (403, "Denied", "a < b"));
        }
        assert_eq!(Error::of_response(StatusCode::NOT_FOUND, b"").message, "The store answered 404 Not Found.");
    }
}
