//! The S3 Block Public Access operations. These settings decide whether a bucket accepts new public policies and ACLs, and
//! whether existing ones apply.
//!
//! Source: Amazon S3 User Guide, "Blocking public access to your Amazon S3 storage".
use crate::error::custom;
use crate::handler::S3Handler;
use crate::request::text::{from_xml, to_xml};
use hyper::StatusCode;
use s3s::dto::{
    DeletePublicAccessBlockInput, DeletePublicAccessBlockOutput, GetPublicAccessBlockInput, GetPublicAccessBlockOutput,
    PublicAccessBlockConfiguration, PutPublicAccessBlockInput, PutPublicAccessBlockOutput,
};
use s3s::{S3Request, S3Response, S3Result};
use storage_object::DocumentKind;

pub async fn get(
    handler: &S3Handler,
    request: S3Request<GetPublicAccessBlockInput>,
) -> S3Result<S3Response<GetPublicAccessBlockOutput>> {
    let text = handler.objects.bucket_document(&request.input.bucket, DocumentKind::PublicAccess).await;
    let held = text.map_err(|e| handler.unread(e))?.and_then(|text| from_xml(&text).ok());
    let none = || {
        let why = "The public access block configuration was not found";
        custom("NoSuchPublicAccessBlockConfiguration", StatusCode::NOT_FOUND, why)
    };
    Ok(S3Response::new(GetPublicAccessBlockOutput { public_access_block_configuration: Some(held.ok_or_else(none)?) }))
}

pub async fn set(
    handler: &S3Handler,
    request: S3Request<PutPublicAccessBlockInput>,
) -> S3Result<S3Response<PutPublicAccessBlockOutput>> {
    let asked = request.input.public_access_block_configuration;
    let setting = |setting: Option<bool>| Some(setting.unwrap_or(false));
    let whole = PublicAccessBlockConfiguration {
        block_public_acls: setting(asked.block_public_acls),
        block_public_policy: setting(asked.block_public_policy),
        ignore_public_acls: setting(asked.ignore_public_acls),
        restrict_public_buckets: setting(asked.restrict_public_buckets),
    };
    let text = Some(to_xml(&whole)?);
    handler.set_rule(&request.input.bucket, DocumentKind::PublicAccess, text).await?;
    Ok(S3Response::new(PutPublicAccessBlockOutput::default()))
}

pub async fn clear(
    handler: &S3Handler,
    request: S3Request<DeletePublicAccessBlockInput>,
) -> S3Result<S3Response<DeletePublicAccessBlockOutput>> {
    handler.set_rule(&request.input.bucket, DocumentKind::PublicAccess, None).await?;
    Ok(S3Response::new(DeletePublicAccessBlockOutput::default()))
}
