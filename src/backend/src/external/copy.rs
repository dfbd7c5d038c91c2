//! Opens a rule's target as the source of a restore.
//!
//! It differs from the source of an import in two ways. It may be in Azure or Google Cloud Storage, and each replica in it is
//! shown as its original: with that version's ID, order, ETag and metadata. The rule therefore recognizes every restored version.
use super::problem::failed;
use super::remote::{Remote, Server};
use super::{ExternalStore, Purpose, Settings};
use crate::Error;
use crate::s3::cloud::Cloud;
use crate::s3::rest::Rest;
use crate::s3::{self, Dialect, Endpoint};
use isthmus_journal::Journal;
use isthmus_report::ReasonCode;
use std::sync::Arc;
use storage_core::clock::Clock;
use storage_model::version::Origin;

/// Returns the cloud that an endpoint belongs to. As for a target, an endpoint with a dialect is not a cloud, whatever its name.
fn cloud_of(endpoint: &Endpoint, dialect: Option<Dialect>) -> Option<Cloud> {
    Cloud::of(endpoint).filter(|_| dialect.is_none())
}

fn server(settings: &Settings) -> Server {
    Server::of_copies(cloud_of(settings.rest.endpoint(), settings.dialect))
}

/// Builds the client for [`open`]. It does not connect yet.
///
/// # Errors
/// [`s3::Error::Unfit`] names the invalid setting.
pub async fn client(endpoint: &Endpoint, dialect: Option<Dialect>) -> Result<Rest, s3::Error> {
    match cloud_of(endpoint, dialect) {
        Some(cloud) => cloud.client(endpoint).await,
        None => Rest::new(endpoint).await.map_err(|message| s3::Error::unfit(ReasonCode::EndpointInvalid, message)),
    }
}

/// Creates the store without contacting it. All its versions get `origin`.
pub fn open(
    name: &str,
    origin: Origin,
    settings: Settings,
    journal: Arc<dyn Journal>,
    clock: Arc<dyn Clock>,
) -> Arc<ExternalStore> {
    ExternalStore::at(server(&settings), name, Purpose::Import, origin, settings, journal, clock)
}

/// Checks that a copy exists and can be listed, and returns whether it has Object Lock.
///
/// # Errors
/// The message says what to correct.
pub async fn check(settings: &Settings, bucket: &str, prefix: &str) -> Result<bool, Error> {
    let remote = Remote { rest: settings.rest.clone(), bucket: bucket.into(), server: Arc::new(server(settings)) };
    remote.page(prefix, &Default::default(), 1).await?;
    remote.versioning().await.map_err(|error| failed(error, bucket, "s3:GetBucketVersioning"))?;
    remote.has_lock().await
}
