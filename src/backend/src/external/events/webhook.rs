//! The HTTP route to which Ceph pushes bucket notifications.
//!
//! The token is in each record's `opaqueData`. Ceph cannot add a header, and a token in the URL would appear in access logs.
use super::topic::read_token;
use super::{EventSettings, Events, record};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Path};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use axum::routing::post;
use bytes::Bytes;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The size limit of a notification, which holds one record with the object's metadata and tags.
const BODY_BYTES_MAX: usize = 128 << 10;

/// Serves `POST /events` for the site's own store and `POST /events/{peer}` for a Peer. `find` returns that store's feeds.
pub fn router(find: impl Fn(Option<&str>) -> Option<Arc<Events>> + Clone + Send + Sync + 'static) -> Router {
    let find_own = find.clone();
    Router::new()
        .route("/events", post(move |body: Bytes| receive(find_own(None), body)))
        .route("/events/{peer}", post(move |Path(peer): Path<String>, body: Bytes| receive(find(Some(&peer)), body)))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .route_layer(axum::middleware::map_response(close_connection))
}

/// Ceph drops a notification if the listener has closed the idle connection that it would use, so none is kept open.
async fn close_connection(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

async fn receive(events: Option<Arc<Events>>, body: Bytes) -> (StatusCode, &'static str) {
    let source = events.as_ref().and_then(|events| events.source.borrow().clone());
    let (Some(events), Some((_, EventSettings::Webhook { token_file, .. }))) = (events, source) else {
        return (StatusCode::NOT_FOUND, "changes.webhook is not configured for this store\n");
    };
    let Some(records) = record::parse(&body).filter(|records| !records.is_empty()) else {
        return (StatusCode::BAD_REQUEST, "expected S3 event records as JSON\n");
    };
    let Ok(token) = read_token(&token_file).await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "cannot read the token of changes.webhook.tokenSecretRef\n");
    };
    // Digests are compared, so that the time taken reveals nothing about the token.
    let expected = Some(Sha256::digest(&token));
    for record in records {
        let followers = events.followers.of(&record.bucket);
        if record.token.as_ref().map(Sha256::digest) != expected {
            followers.iter().for_each(|follower| follower.note_wrong_token());
            return (StatusCode::FORBIDDEN, "wrong token; set it as the topic's OpaqueData attribute\n");
        }
        followers.iter().for_each(|follower| follower.deliver(record.hint.clone()));
    }
    (StatusCode::OK, "")
}
