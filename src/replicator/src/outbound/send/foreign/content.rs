//! Reads the data of a replica at an external target, and removes a replica that is wrong.
use super::compare::Error;
use super::known::Known;
use super::{End, Failed};
use crate::outbound::send::push::Route;
use backon::{ExponentialBuilder, Retryable};
use futures::TryStreamExt;
use isthmus_backend::s3::{self, content};
use sha2::{Digest, Sha256};
use storage_model::version::Version;

/// What a target holds of a version.
pub(crate) enum Replica {
    /// The target has no such replica, or no longer. A mirror has only those of current objects.
    Absent,
    Read {
        sha256: [u8; 32],
        /// The name of a content header or metadata entry that is not as it was sent.
        edited: Option<String>,
    },
    /// The text says why the target refuses to return it.
    Unreadable(String),
}

/// Returns the ID of a version's replica at the target, if it has one.
pub(crate) async fn locate(end: &End, route: &Route, version: &Version) -> Result<Option<String>, Error> {
    let known = Known::load(end, route, &version.key).await?;
    Ok(known.of(version.id).map(|row| row.remote_id.clone()))
}

/// Downloads a replica and hashes it. Fails if the whole target cannot be read.
pub(crate) async fn read(end: &End, version: &Version, remote_id: &str) -> Result<Replica, Error> {
    let is_transient = |error: &s3::Error| matches!(error, s3::Error::Busy(_) | s3::Error::Unreachable(_));
    let attempt = || download(end, version, remote_id);
    match attempt.retry(ExponentialBuilder::default().with_jitter()).when(is_transient).await {
        Ok(replica) => Ok(replica),
        Err(error @ (s3::Error::Refused(_) | s3::Error::Denied(_))) => {
            Ok(Replica::Unreadable(content::rehydration_advice(&error).map_or_else(|| error.to_string(), String::from)))
        }
        Err(error) => Err(Failed::from(error).into()),
    }
}

async fn download(end: &End, version: &Version, remote_id: &str) -> Result<Replica, s3::Error> {
    let Some(content::Opened { mut body, edited }) = content::open(&end.target, version, remote_id).await? else {
        return Ok(Replica::Absent);
    };
    let mut hash = Sha256::new();
    while let Some(chunk) = body.try_next().await.map_err(|error| s3::Error::Unreachable(error.to_string()))? {
        hash.update(&chunk);
        tokio::task::yield_now().await;
    }
    Ok(Replica::Read { sha256: hash.finalize().into(), edited })
}

/// Deletes a replica, so that its version can be sent again. Does nothing if the link has replaced it meanwhile.
pub(crate) async fn discard(end: &End, route: &Route, version: &Version, remote_id: &str) -> Result<(), Error> {
    let _key = end.keys.lock(&version.key).await;
    let mut known = Known::load(end, route, &version.key).await?;
    if known.of(version.id).is_some_and(|row| row.remote_id == remote_id) {
        known.check_lease()?;
        end.target.purge(version, remote_id).await.map_err(Failed::from)?;
        known.remove(version.id).await?;
    }
    Ok(())
}
