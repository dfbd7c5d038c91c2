//! Bucket configurations that are addressed by an ID: inventories and request metrics. All configurations of one type
//! are stored together as JSON.
use crate::error::custom;
use crate::handler::S3Handler;
use hyper::StatusCode;
use s3s::{S3Result, s3_error};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use storage_object::DocumentKind;

/// The maximum number of configurations of one type in a bucket. They all fit into one page of a listing.
const COUNT_MAX: usize = 100;
const ID_BYTES_MAX: usize = 64;

/// Parses a stored set of configurations, keyed by their IDs.
pub fn read<T: DeserializeOwned>(text: Option<&str>) -> BTreeMap<String, T> {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

pub async fn all<T: DeserializeOwned>(
    handler: &S3Handler,
    bucket: &str,
    kind: DocumentKind,
) -> S3Result<BTreeMap<String, T>> {
    Ok(read(handler.document(bucket, kind).await?.as_deref()))
}

pub async fn one<T: DeserializeOwned>(handler: &S3Handler, bucket: &str, kind: DocumentKind, id: &str) -> S3Result<T> {
    let absent = || custom("NoSuchConfiguration", StatusCode::NOT_FOUND, "The specified configuration does not exist.");
    all(handler, bucket, kind).await?.remove(id).ok_or_else(absent)
}

/// Validates a configuration ID, and checks that the query string and the request body agree on it.
pub fn check_id(id: &str, in_document: &str) -> S3Result<()> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_plain || !(1..=ID_BYTES_MAX).contains(&id.len()) {
        return Err(s3_error!(
            InvalidArgument,
            "The configuration ID must be 1 to {ID_BYTES_MAX} letters, digits, dots, hyphens or underscores."
        ));
    }
    if id == in_document {
        Ok(())
    } else {
        Err(s3_error!(InvalidArgument, "The Id in the request body does not match the id parameter, {id}."))
    }
}

pub async fn set(
    handler: &S3Handler,
    bucket: &str,
    kind: DocumentKind,
    id: &str,
    value: impl Serialize,
) -> S3Result<()> {
    if all::<Value>(handler, bucket, kind).await?.keys().filter(|other| *other != id).count() >= COUNT_MAX {
        let why = format!("A bucket can have at most {COUNT_MAX} configurations of this type. Delete one first.");
        return Err(custom("TooManyConfigurations", StatusCode::BAD_REQUEST, why));
    }
    let value = json!(value);
    change(handler, bucket, kind, id, Some(value)).await
}

pub async fn remove(handler: &S3Handler, bucket: &str, kind: DocumentKind, id: &str) -> S3Result<()> {
    one::<Value>(handler, bucket, kind, id).await?;
    change(handler, bucket, kind, id, None).await
}

async fn change(handler: &S3Handler, bucket: &str, kind: DocumentKind, id: &str, value: Option<Value>) -> S3Result<()> {
    let edit = |text: Option<&str>| {
        let mut all = read::<Value>(text);
        all.remove(id);
        all.extend(value.clone().map(|value| (id.to_owned(), value)));
        Some(json!(all).to_string())
    };
    handler.book.change(&handler.objects, bucket, kind, &edit).await.map_err(|e| handler.fail(e))
}
