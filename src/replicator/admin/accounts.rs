//! The admin socket route behind `isthmus store user`, `group`, `policy` and `key`. It passes a JSON request to the
//! store and returns the response.
use crate::store::{AccountRequest, Administration, Error};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use std::sync::Arc;

/// The admin route for the user, group, policy and key commands.
pub fn routes(store: Arc<dyn Administration>) -> Router {
    Router::new().route("/accounts", post(change)).with_state(store)
}

async fn change(State(store): State<Arc<dyn Administration>>, Json(request): Json<AccountRequest>) -> Response {
    match store.administer(request).await {
        Ok(answer) => Json(answer).into_response(),
        Err(error @ (Error::Unavailable(_) | Error::Full | Error::Corrupt(_))) => {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response()
        }
        Err(error) => (StatusCode::CONFLICT, error.to_string()).into_response(),
    }
}
