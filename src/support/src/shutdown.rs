//! Signal handling and the time limits for graceful shutdown.
//!
//! Each role (`role.rs`) shuts down in this order: report not ready, stop reading the change feed, drain links, write
//! the last checkpoint, close listeners, stop the store. Anything still running at the deadline is logged and aborted.
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The time limit for graceful shutdown, after which the process exits anyway.
pub const DEADLINE: Duration = Duration::from_secs(30);
/// The part of the shutdown time in which links may finish and record their in-flight transfers. The rest is for the
/// store.
pub const DRAIN: Duration = Duration::from_secs(15);

/// A token that is cancelled by SIGTERM or SIGINT. SIGHUP, which certificate and log hooks send, is ignored from now on,
/// because the process notices changed files by itself.
///
/// # Errors
/// When the process may not install signal handlers.
pub fn on_signal() -> std::io::Result<CancellationToken> {
    let token = CancellationToken::new();
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    // Tokio keeps the handler after its stream is dropped.
    drop(signal(SignalKind::hangup())?);
    let stop = token.clone();
    tokio::spawn(async move {
        let name = tokio::select! {
            _ = term.recv() => "SIGTERM",
            _ = int.recv() => "SIGINT",
        };
        tracing::info!(signal = name, "Stopping.");
        stop.cancel();
    });
    Ok(token)
}
