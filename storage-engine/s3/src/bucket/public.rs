//! The S3 Block Public Access operations. These settings decide whether a bucket accepts new public policies and ACLs, and
//! whether existing ones apply.
//!
//! Source: Amazon S3 User Guide, "Blocking public access to your Amazon S3 storage".
use crate::error::custom;
use crate::handler::S3Handler;
use crate::text::{from_xml, to_xml};
use hyper::StatusCode;
use s3s::S3Result;
use s3s::dto::{
    DeletePublicAccessBlockInput, GetPublicAccessBlockInput, GetPublicAccessBlockOutput,
    PublicAccessBlockConfiguration, PutPublicAccessBlockInput,
};
use storage_object::DocumentKind;

pub async fn get(handler: &S3Handler, input: GetPublicAccessBlockInput) -> S3Result<GetPublicAccessBlockOutput> {
    let held = handler.document(&input.bucket, DocumentKind::PublicAccess).await?.and_then(|text| from_xml(&text).ok());
    let none = || {
        let why = "The public access block configuration was not found";
        custom("NoSuchPublicAccessBlockConfiguration", StatusCode::NOT_FOUND, why)
    };
    Ok(GetPublicAccessBlockOutput { public_access_block_configuration: Some(held.ok_or_else(none)?) })
}

pub async fn set(handler: &S3Handler, input: PutPublicAccessBlockInput) -> S3Result<()> {
    let asked = input.public_access_block_configuration;
    let setting = |setting: Option<bool>| Some(setting.unwrap_or(false));
    let whole = PublicAccessBlockConfiguration {
        block_public_acls: setting(asked.block_public_acls),
        block_public_policy: setting(asked.block_public_policy),
        ignore_public_acls: setting(asked.ignore_public_acls),
        restrict_public_buckets: setting(asked.restrict_public_buckets),
    };
    let text = Some(to_xml(&whole)?);
    handler.set_rule(&input.bucket, DocumentKind::PublicAccess, text).await
}

pub async fn clear(handler: &S3Handler, input: DeletePublicAccessBlockInput) -> S3Result<()> {
    handler.set_rule(&input.bucket, DocumentKind::PublicAccess, None).await
}
