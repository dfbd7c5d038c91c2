//! The replicator's part of the admin API: runs the commands that the store has authorized through the admin socket's routes.
use super::{ApiError, ErrorCode};
use axum::Router;
use axum::body::{Body, to_bytes};
use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, StatusCode};
use isthmus_backend::commands::CommandQueue;
use isthmus_replicator::error::AdminError;
use std::sync::Arc;
use std::time::Duration;
use storage_s3::admin::relay::{Command, REPLY_BYTES_MAX, Reply};
use tokio::task::JoinSet;
use tower::ServiceExt;

/// The pause after a failed poll. It is short because a new primary refuses commands until it has been polled.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The most commands that run at once. The store's limit does not count those whose clients have disconnected.
const RUNNING_MAX: usize = 256;

/// Runs commands concurrently until the future is dropped. `started_millis` is the current time.
pub async fn run(queue: Arc<dyn CommandQueue>, routes: Router, started_millis: u64) {
    // The store chooses the lowest name. That is the oldest replicator, also after the store has restarted.
    let name = format!("{started_millis:020}-{}", storage_drive::entropy::id());
    let mut running = JoinSet::new();
    loop {
        while running.try_join_next().is_some() {}
        if running.len() >= RUNNING_MAX {
            running.join_next().await;
        }
        match queue.next_command(&name).await {
            Ok(Some(command)) => _ = running.spawn(answer(queue.clone(), routes.clone(), command)),
            Ok(None) => {}
            // The connection to the store logs and reports its own failures.
            Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

async fn answer(queue: Arc<dyn CommandQueue>, routes: Router, command: Command) {
    let id = command.id.clone();
    let reply = match execute(routes, command).await {
        Ok(body) => Reply { status: StatusCode::OK.as_u16(), body },
        Err(error) => Reply { status: error.code.status().as_u16(), body: error.to_json() },
    };
    if let Err(error) = queue.send_reply(&id, reply).await {
        tracing::warn!(%error, "Cannot pass the result of an admin command to the store.");
    }
}

async fn execute(routes: Router, command: Command) -> Result<Bytes, ApiError> {
    let request = Request::builder().method(command.method.as_str()).uri(command.path_and_query);
    let request = request.header(CONTENT_TYPE, "application/json").body(Body::from(command.body));
    let Ok(response) = routes.oneshot(request.map_err(ApiError::invalid)?).await;
    let (mut head, body) = response.into_parts();
    if let Some(cause) = head.extensions.remove::<AdminError>() {
        return Err(cause.into());
    }
    let too_large = |_| ApiError::new(ErrorCode::InternalError, "the response is too large; request a lower limit");
    let body = to_bytes(body, REPLY_BYTES_MAX).await.map_err(too_large)?;
    match head.status {
        StatusCode::OK => Ok(body),
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Err(ApiError::new(
            ErrorCode::NotImplemented,
            "the replicator runs an older release without this command; upgrade it",
        )),
        status if status.is_client_error() => Err(ApiError::invalid(String::from_utf8_lossy(&body))),
        _ => Err(ApiError::new(ErrorCode::InternalError, String::from_utf8_lossy(&body))),
    }
}
