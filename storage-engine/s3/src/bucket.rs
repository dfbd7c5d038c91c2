//! S3 bucket operations: create, delete, head, list and versioning. Each bucket configuration has a submodule.
pub(super) mod cors;
pub(super) mod form;
pub(super) mod inventory;
pub(super) mod lifecycle;
pub(super) mod listen;
pub(super) mod named;
pub(super) mod notification;
pub(super) mod policy;
pub mod provision;
pub(super) mod public;
pub(super) mod replication;
pub(super) mod request_metrics;
mod restrictions;
mod setting;
pub(super) mod sharing;

use super::handler::{S3Handler, owner, timestamp};
use super::minio::compatibility::{self, LikeMinio};
use super::minio::unsupported::{DELETE_VERSIONS, FORCE_CREATE, FORCE_DELETE, is_set};
use super::object::acl::NewBucketAccess;
use super::security::access::sender;
use super::security::audit::delete_author;
use super::text;
use crate::object::tag;
use s3s::dto::{
    Bucket, BucketLocationConstraint, BucketVersioningStatus, CreateBucketInput, CreateBucketOutput, DeleteBucketInput,
    GetBucketLocationInput, GetBucketLocationOutput, GetBucketVersioningInput, GetBucketVersioningOutput,
    HeadBucketInput, HeadBucketOutput, ListBucketsInput, ListBucketsOutput, PutBucketVersioningInput, Tagging,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use storage_core::access::Ownership;
use storage_object::{BucketLock, DocumentKind, Error, Versioning};

/// The region for which S3 returns no location.
const REGION_WITHOUT_NAME: &str = "us-east-1";
/// The region that the AWS CLI asks for if none is configured.
const NO_REGION: &str = "aws-global";
/// The request header with which GetBucketVersioning also reports versioning that nobody has asked for. It lacks the prefix
/// `x-isthmus-`, which every release refuses.
pub const ACTUAL_VERSIONING: &str = "x-actual-versioning";

pub async fn create(handler: &S3Handler, request: S3Request<CreateBucketInput>) -> S3Result<CreateBucketOutput> {
    let S3Request { input, mut headers, extensions, .. } = request;
    let tag_set = input.create_bucket_configuration.as_ref().and_then(|given| given.tags.clone()).unwrap_or_default();
    let wanted = input.create_bucket_configuration.and_then(|c| c.location_constraint);
    let is_elsewhere = wanted.is_some_and(|it| !["", NO_REGION, &handler.region].contains(&it.as_str()));
    if is_elsewhere && !compatibility::is_on(&handler.objects).await? {
        let why = format!("The location constraint must be this store's region, {}", handler.region);
        return Err(s3_error!(IllegalLocationConstraintException, "{why}, unless store.minio_compatibility is set."));
    }
    if extensions.get::<LikeMinio>().is_some()
        && input.object_ownership.is_none()
        && handler.ownership == Ownership::Enforced
    {
        headers.remove("x-amz-acl");
    }
    let access = NewBucketAccess::of(handler, input.object_ownership, &headers)?;
    let sender = sender(&extensions)?;
    let owner = sender.name().unwrap_or(&handler.first_user);
    let is_locked = input.object_lock_enabled_for_bucket == Some(true);
    let tags = tag::from_document(Tagging { tag_set }, tag::BUCKET_TAGS_MAX)?;
    if !tags.is_empty() {
        sender.may_with_new_bucket("s3:PutBucketTagging", &input.bucket)?;
    }
    let lock = is_locked.then(BucketLock::default);
    match Box::pin(sharing::selection::create(&handler.objects, &input.bucket, lock, owner)).await {
        Ok(()) => {
            access.set(handler, &input.bucket).await?;
            if !tags.is_empty() {
                let tags = Some(text::query(&tags));
                handler.set_document(&input.bucket, DocumentKind::Tags, tags).await?;
            }
        }
        Err(Error::BucketExists) if !sender.may_use(&*handler.rules(&input.bucket).await?, &input.bucket) => {
            let why = "The requested bucket name is not available: another user owns it. Select a different name.";
            return Err(s3_error!(BucketAlreadyExists, "{why}"));
        }
        Err(Error::BucketExists) if is_set(&headers, FORCE_CREATE) => {
            if is_locked {
                let advice = "use PutObjectLockConfiguration";
                return Err(s3_error!(NotImplemented, "{FORCE_CREATE} cannot enable Object Lock; {advice}."));
            }
        }
        // As in S3's us-east-1, creating an existing bucket succeeds, so that tools need not check for it first.
        Err(Error::BucketExists) if &*handler.region == REGION_WITHOUT_NAME && !is_elsewhere => {}
        Err(error) => return Err(handler.fail(error)),
    }
    let location = Some(format!("/{}", input.bucket));
    Ok(CreateBucketOutput { location, bucket_arn: None })
}

pub async fn delete(handler: &S3Handler, request: S3Request<DeleteBucketInput>) -> S3Result<()> {
    handler.objects.reader.require_complete(&request.input.bucket).await.map_err(|error| handler.fail(error))?;
    handler.objects.bucket_admin.delete_bucket(&request.input.bucket).await.map_err(|error| match error {
        Error::BucketNotEmpty if is_set(&request.headers, FORCE_DELETE) => {
            s3_error!(BucketNotEmpty, "{FORCE_DELETE} is supported only for empty buckets; {DELETE_VERSIONS}.")
        }
        error => handler.fail(error),
    })?;
    handler.note_deleted_bucket(&request.input.bucket, delete_author(&request.extensions));
    Ok(())
}

pub async fn head(handler: &S3Handler, request: S3Request<HeadBucketInput>) -> S3Result<HeadBucketOutput> {
    handler.bucket_seen(&request.extensions, &request.input.bucket).await?;
    let bucket_region = Some(handler.region.to_string());
    Ok(HeadBucketOutput { bucket_region, ..Default::default() })
}

pub async fn list(
    handler: &S3Handler,
    request: S3Request<ListBucketsInput>,
) -> S3Result<S3Response<ListBucketsOutput>> {
    if listen::is_asked(&request.uri) {
        return Box::pin(listen::begin(handler, &request, None)).await;
    }
    crate::serving::check_listing(&handler.objects, "*").await?;
    let S3Request { input, extensions, .. } = request;
    let sender = sender(&extensions)?;
    let prefix = input.prefix.clone().unwrap_or_default();
    let after = input.continuation_token.unwrap_or_default();
    let limit = usize::try_from(input.max_buckets.unwrap_or(10_000)).ok().filter(|n| (1..=10_000).contains(n));
    let limit = limit.ok_or_else(|| s3_error!(InvalidArgument, "max-buckets must be between 1 and 10000."))?;
    let mut all = match &sender.view {
        Some(view) => vec![view.past.bucket.clone()],
        None => handler.objects.buckets.listed_buckets().await.map_err(|e| handler.unread(e))?,
    };
    let recreated = handler.accounts.now().recreated.clone();
    all.iter_mut().for_each(|b| b.owner = recreated.owner(b));
    let compatibility = handler.objects.migrations.minio_compatibility().await.map_err(|e| handler.unread(e))?;
    all.retain(|b| b.name.starts_with(&prefix) && b.name > after);
    all.retain(|b| sender.view.is_some() || sender.sees(b, compatibility.covers(b)));
    all.sort_by(|a, b| a.name.cmp(&b.name));
    let continuation_token = if all.len() > limit { Some(all[limit - 1].name.clone()) } else { None };
    let shown = all.into_iter().take(limit).map(|b| Bucket {
        bucket_arn: None,
        bucket_region: Some(handler.region.to_string()),
        creation_date: Some(timestamp(b.created_millis)),
        name: Some(b.name),
    });
    let buckets = Some(shown.collect());
    let owner = Some(owner(sender.name().unwrap_or(&handler.first_user)));
    let prefix = input.prefix.as_deref().map(text::printable);
    Ok(S3Response::new(ListBucketsOutput { buckets, continuation_token, owner, prefix }))
}

pub async fn location(
    handler: &S3Handler,
    request: S3Request<GetBucketLocationInput>,
) -> S3Result<GetBucketLocationOutput> {
    handler.bucket_seen(&request.extensions, &request.input.bucket).await?;
    let named =
        (&*handler.region != REGION_WITHOUT_NAME).then(|| BucketLocationConstraint::from(handler.region.to_string()));
    Ok(GetBucketLocationOutput { location_constraint: named })
}

pub async fn versioning(
    handler: &S3Handler,
    request: S3Request<GetBucketVersioningInput>,
) -> S3Result<GetBucketVersioningOutput> {
    let bucket = handler.bucket_seen(&request.extensions, &request.input.bucket).await?;
    let is_hidden = bucket.is_versioning_hidden() && !request.headers.contains_key(ACTUAL_VERSIONING);
    let status = match bucket.versioning {
        Versioning::Unversioned => None,
        Versioning::Enabled if is_hidden => None,
        Versioning::Enabled => Some(BucketVersioningStatus::from_static(BucketVersioningStatus::ENABLED)),
        Versioning::Suspended => Some(BucketVersioningStatus::from_static(BucketVersioningStatus::SUSPENDED)),
    };
    Ok(GetBucketVersioningOutput { mfa_delete: None, status })
}

pub async fn set_versioning(handler: &S3Handler, input: PutBucketVersioningInput) -> S3Result<()> {
    let wanted = input.versioning_configuration;
    if wanted.mfa_delete.is_some_and(|mfa| mfa.as_str() != "Disabled") {
        return Err(s3_error!(NotImplemented, "MFA delete is not supported."));
    }
    let state = match wanted.status.as_ref().map(|s| s.as_str()) {
        Some(BucketVersioningStatus::ENABLED) => Versioning::Enabled,
        Some(BucketVersioningStatus::SUSPENDED) => Versioning::Suspended,
        _ => {
            let why = "The versioning status must be Enabled or Suspended.";
            return Err(s3_error!(IllegalVersioningConfigurationException, "{why}"));
        }
    };
    let held = handler.objects.buckets.stored_bucket(&input.bucket).await;
    held.and_then(|held| held.check_versioning(state == Versioning::Enabled)).map_err(|e| handler.fail(e))?;
    let done = handler.objects.bucket_admin.set_versioning(&input.bucket, state).await;
    done.map_err(|error| match error {
        Error::Conflict(why) => s3_error!(InvalidBucketState, "{why}"),
        other => handler.fail(other),
    })?;
    Ok(())
}
