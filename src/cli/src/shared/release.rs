//! Refuses to change a site that runs a release before the oldest supported one.
//!
//! An admin socket ignores the options that it does not know, so such a site could do something else than the user has asked for.
//! The admin API refuses them in every release. There the check only gives a better message, and is skipped if it cannot be made.
//! In particular, it tells its release only to a caller with `admin:ServerInfo`.
use super::client::{api, fetch};
use super::remote::Remote;
use super::socket::Error;
use super::target;
use anyhow::{Context, anyhow};
use bytes::Bytes;
use hyper::{Method, StatusCode};
use isthmus_admin::api::PERMISSIONS;
use isthmus_report::software::SoftwareReport;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use storage_core::release::{self, OldRelease};

/// Longest wait for the release over the admin API. A replicator that hangs must not prevent what the store does alone.
const API_TIMEOUT: Duration = Duration::from_secs(3);

/// The sites that have passed, so that a command with many requests asks only once.
static PASSED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Asks a site for its release, and refuses one that is too old or whose answer does not say. `uses_api` says whether the change
/// will go through the admin API even if the site is local.
pub(super) async fn check(site: &Path, uses_api: bool) -> Result<(), Error> {
    let passed = || PASSED.lock().unwrap_or_else(PoisonError::into_inner);
    if passed().contains(site) {
        return Ok(());
    }

    let ask_socket = || fetch(site, Method::GET, api::GET_SOFTWARE.path, None);
    let remote = target::remote(site).map_err(Error::Unknown)?;
    let uses_socket = remote.is_none() && !uses_api;
    let answer = match remote {
        Some(remote) => tokio::time::timeout(API_TIMEOUT, ask_api(&remote)).await.ok().flatten(),
        None if uses_api => tokio::time::timeout(API_TIMEOUT, ask_socket()).await.ok().and_then(Result::ok),
        None => Some(ask_socket().await.map_err(Error::Unknown)?),
    };
    let verdict = match answer {
        // Only 0.1.0 lacks the route.
        Some((StatusCode::NOT_FOUND, _)) => Err(OldRelease::UNNAMED),
        Some((StatusCode::OK, body)) => {
            let report = serde_json::from_slice::<SoftwareReport>(&body)
                .with_context(|| format!("cannot tell which release the site at {} runs", site.display()))
                .map_err(Error::Unknown)?;
            release::check(&report.release)
        }
        Some((status, body)) if uses_socket => {
            let why = String::from_utf8_lossy(&body);
            return Err(Error::Unknown(anyhow!("{} ({}: {status})", why.trim(), site.display())));
        }
        // For example, no replicator is running. The change then fails with its own message, or does not need one.
        _ => return Ok(()),
    };
    verdict.map_err(|old| Error::refused(format!("cannot use the site at {}: {old}", site.display())))?;
    passed().insert(site.into());
    Ok(())
}

/// Asks over the admin API, but only if the caller is allowed to. A denial would appear in the site's audit log.
async fn ask_api(remote: &Remote) -> Option<(StatusCode, Bytes)> {
    let (_, body) = remote.send(Method::GET, PERMISSIONS, &[], Bytes::new()).await.ok()?;
    let permissions: Value = serde_json::from_slice(&body).ok()?;
    if !permissions["actions"].as_array()?.contains(&Value::from("admin:ServerInfo")) {
        return None;
    }
    remote.fetch(Method::GET, api::GET_SOFTWARE.path, Vec::new()).await.ok()
}
