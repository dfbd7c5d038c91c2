//! Imports MinIO's users, groups, policies and service accounts, so that applications keep their keys.
//!
//! `export` reads the archive of `mc admin cluster iam export`, and `convert` turns it into accounts of this store. They
//! are marked with the old store's URL, and each import replaces those with that mark in one write.
mod administrators;
mod convert;
pub(super) mod export;
mod names;

use super::error::Error;
use super::finding::Finding;
use super::old_store::{ADMIN_UNSUPPORTED, body, is_minio, retry};
use crate::s3::rest::Rest;
use crate::{AccountRequest, Administration, s3};
pub(super) use convert::convert;
use export::Root;
pub use export::{EXPORT_BYTES_MAX, Export};
use hyper::Method;
use isthmus_report::ReasonCode;
use serde::{Deserialize, Serialize};
use storage_services::account::{ACCOUNTS_CAPACITY_BYTES, AccountList, MIGRATION_SOURCE};

/// The subject of findings about the accounts as a whole.
pub(super) const SUBJECT: &str = "accounts";
const EXPORT: &str = "the users and policies";

/// The number of imported accounts, and what could not be imported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub users: usize,
    pub groups: usize,
    pub policies: usize,
    pub service_accounts: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
}

/// Makes the imported accounts equal to those in `export`, or to MinIO's current ones. Other accounts are not changed.
///
/// # Errors
/// The accounts could not be read completely, or the store refused them. A refused import still applies revocations.
pub async fn import(rest: &Rest, export: Option<&[u8]>, store: &dyn Administration) -> Result<Summary, Error> {
    apply(read(rest, export).await?.as_ref(), &rest.endpoint().url, store).await
}

/// Imports what [`read`] has returned for the old store at `url`.
pub async fn apply(export: Option<&Export>, url: &str, store: &dyn Administration) -> Result<Summary, Error> {
    let Some(export) = export else { return Ok(not_minio_summary()) };
    let from = source_name(url);
    let local = store.administer(AccountRequest::List).await?.accounts.unwrap_or_default();
    let (accounts, summary) = convert(export, &local, &from);
    store.administer(AccountRequest::Replace { from, accounts, kept: None }).await?;
    Ok(summary)
}

/// Turns the accounts that were imported from `url` into accounts of this store, which the CLI can change.
///
/// # Errors
/// The store is unavailable.
pub async fn release(url: &str, store: &dyn Administration) -> Result<(), Error> {
    store.administer(AccountRequest::Adopt { from: source_name(url) }).await?;
    Ok(())
}

/// Returns the result of an import into a store without accounts.
pub(super) async fn preview(rest: &Rest, export: Option<&[u8]>) -> Result<Summary, Error> {
    let Some(export) = read(rest, export).await? else { return Ok(not_minio_summary()) };
    let (accounts, mut summary) = convert(&export, &AccountList::default(), &source_name(&rest.endpoint().url));
    let size_bytes = accounts.size_bytes();
    if size_bytes > ACCOUNTS_CAPACITY_BYTES {
        let message = format!(
            "they take {} KiB, and a store holds {} KiB; remove unused users, service accounts and policies at MinIO",
            size_bytes >> 10,
            ACCOUNTS_CAPACITY_BYTES >> 10
        );
        summary.findings.push(Finding::blocker("TooManyAccounts", SUBJECT, message));
    }
    Ok(summary)
}

fn source_name(url: &str) -> String {
    format!("{MIGRATION_SOURCE}{}", url.trim_end_matches('/'))
}

fn not_minio_summary() -> Summary {
    let message = "users can be imported only from MinIO; create them with `isthmus user add --access-key`";
    Summary { findings: vec![Finding::warning("NotMinio", SUBJECT, message)], ..Summary::default() }
}

/// Reads the accounts from `file` or from MinIO. Returns `None` without a file if the old store is not MinIO.
pub async fn read(rest: &Rest, file: Option<&[u8]>) -> Result<Option<Export>, Error> {
    let Some(file) = file else { return fetch(rest).await };
    let export = Export::parse(file).map_err(|why| Error {
        reason: ReasonCode::ExportInvalid,
        message: format!("invalid IAM export: {why:#}; use the zip file that `mc admin cluster iam export` writes"),
    })?;
    // A key that the file lacks may just be newer than the file, so only MinIO can say who the root user is.
    let root = match fetch(rest).await {
        Err(error) if matches!(error.reason, ReasonCode::AccessDenied | ReasonCode::ExportUnsupported) => None,
        current => current?.and_then(|current| current.root),
    };
    Ok(Some(Export { root, ..export }))
}

async fn fetch(rest: &Rest) -> Result<Option<Export>, Error> {
    if !is_minio(rest).await? {
        return Ok(None);
    }
    let keys = rest.credentials().await.map_err(export_error)?;
    let bytes = retry(|| body(rest.path(Method::GET, "/minio/admin/v3/export-iam"), EXPORT_BYTES_MAX))
        .await
        .map_err(export_error)?;
    let mut export = Export::parse(&bytes).map_err(|why| Error::invalid(EXPORT, &format!("{why:#}")))?;
    if keys.session_token().is_none() {
        export.root = Root::of_exporter(&export, keys.access_key_id(), keys.secret_access_key());
    }
    Ok(Some(export))
}

fn export_error(error: s3::Error) -> Error {
    let advice = match &error {
        _ if error.is_refused_with(ADMIN_UNSUPPORTED) => "upgrade it",
        // Some releases accept such a policy, and then cannot read it back.
        s3::Error::Busy(why) if why.contains("empty actions not allowed") => {
            "replace NotAction with Action in its policies"
        }
        _ => return Error::reading(EXPORT, "admin:ExportIAM", error),
    };
    let message = format!("MinIO cannot export its accounts; {advice}, or migrate with --no-accounts");
    Error { reason: ReasonCode::ExportUnsupported, message }
}
