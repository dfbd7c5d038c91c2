//! The released traits, and the released functions that take them. The product uses the traits of the same names in the
//! crate's root, which can grow.
mod bridge;
mod hidden;
mod methods;
mod traits;

use crate::migration::accounts::{self, Summary};
use crate::migration::settings::{self, Settings};
use crate::migration::{Error, Finding};
use crate::s3::rest::Rest;
use crate::source::{self, Source};
pub use bridge::Adopted;
use std::sync::Arc;
pub use traits::{Administration, Provisioning, Store};

/// Converts a store that a program has passed to the product.
pub fn adopt(store: Arc<dyn Store>) -> Arc<dyn crate::Store> {
    store.clone().into_product().unwrap_or_else(|| Arc::new(Adopted(store)))
}

/// Converts the accounts that a program has passed to the product.
pub fn adopt_administration(store: Arc<dyn Administration>) -> Arc<dyn crate::Administration> {
    store.clone().into_product().unwrap_or_else(|| Arc::new(Adopted(store)))
}

/// Converts the buckets that a program has passed to the product.
pub fn adopt_provisioning(store: Arc<dyn Provisioning>) -> Arc<dyn crate::Provisioning> {
    store.clone().into_product().unwrap_or_else(|| Arc::new(Adopted(store)))
}

/// Converts a store for a released field or result. [`adopt`] returns the same store again.
pub fn expose(store: Arc<dyn crate::Store>) -> Arc<dyn Store> {
    Arc::new(bridge::Exposed { inner: store })
}

/// Returns the read side of a site's store.
pub fn source_of(store: Arc<dyn Store>) -> Arc<dyn Source> {
    source::of(adopt(store))
}

/// Makes the imported accounts equal to those in `export`, or to MinIO's current ones. Other accounts are not changed.
///
/// # Errors
/// The accounts could not be read completely, or the store refused them. A refused import still applies revocations.
pub async fn import_accounts(rest: &Rest, export: Option<&[u8]>, store: &dyn Administration) -> Result<Summary, Error> {
    accounts::import(rest, export, &Adopted(store)).await
}

/// Turns the accounts that were imported from `url` into accounts of this store, which the CLI can change.
///
/// # Errors
/// The store is unavailable.
pub async fn release_accounts(url: &str, store: &dyn Administration) -> Result<(), Error> {
    accounts::release(url, &Adopted(store)).await
}

/// Returns what [`apply_settings`] would, and changes nothing.
///
/// # Errors
/// As [`apply_settings`].
pub async fn check_settings(settings: &Settings, store: &dyn Provisioning) -> Result<Vec<Finding>, Error> {
    settings::check(settings, &Adopted(store)).await
}

/// Gives the local bucket exactly these settings, and creates it if necessary. Returns what was left out.
///
/// # Errors
/// The store is unavailable, or lacks a master key or a user that the settings need. The local bucket may also have
/// versioning or Object Lock while the old one does not.
pub async fn apply_settings(settings: &Settings, store: &dyn Provisioning) -> Result<Vec<Finding>, Error> {
    settings::apply(settings, &Adopted(store)).await
}
