//! Translates the result of an admin operation to an HTTP response.
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use isthmus_replicator::error::AdminError;
use serde::Serialize;

/// A group of admin routes that report errors alike. The groups differ in the HTTP status for a cause, and
/// clients rely on those: the CLI prints `REFUSED` for 4xx and `UNKNOWN` for 5xx, with different exit codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteGroup {
    /// The commands for links, consumers, lifecycle and drills.
    Commands,
    /// `/versions` and `/verify`. Their messages end with a newline.
    Comparison,
    /// `/accounts` and `/locks`.
    Store,
    /// The routes for joining, leaving and replication setup.
    Joining,
}

impl RouteGroup {
    /// Returns the value as JSON, or the error as plain text. The admin API reads the cause from the response's extensions.
    pub fn respond<T: Serialize>(self, result: Result<T, impl Into<AdminError>>) -> Response {
        match result {
            Ok(value) => Json(value).into_response(),
            Err(error) => {
                let error = error.into();
                let (status, text) = self.status_and_text(&error);
                (status, Extension(error), text).into_response()
            }
        }
    }

    fn status_and_text(self, error: &AdminError) -> (StatusCode, String) {
        let status = match (self, error) {
            (RouteGroup::Joining, _) => StatusCode::BAD_REQUEST,
            (_, AdminError::Unavailable(_)) => StatusCode::SERVICE_UNAVAILABLE,
            (RouteGroup::Commands, _) | (RouteGroup::Comparison, AdminError::NotFound(_)) => StatusCode::NOT_FOUND,
            (RouteGroup::Comparison, _) => StatusCode::BAD_REQUEST,
            (RouteGroup::Store, _) => StatusCode::CONFLICT,
        };
        (status, if self == RouteGroup::Comparison { format!("{error}\n") } else { error.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_group_keeps_its_statuses_and_text() {
        use AdminError::*;
        let errors = [Invalid, NotFound, Conflict, Denied, Unavailable].map(|cause| cause("why".into()));
        for (group, statuses, text) in [
            (RouteGroup::Commands, [404, 404, 404, 404, 503], "why"),
            (RouteGroup::Comparison, [400, 404, 400, 400, 503], "why\n"),
            (RouteGroup::Store, [409, 409, 409, 409, 503], "why"),
            (RouteGroup::Joining, [400; 5], "why"),
        ] {
            for (error, expected) in errors.iter().zip(statuses) {
                let (status, body) = group.status_and_text(error);
                assert_eq!((status.as_u16(), body.as_str()), (expected, text), "{group:?} {error:?}");
            }
        }
    }
}
