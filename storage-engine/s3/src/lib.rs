//! The S3 API.
//!
//! `server` accepts connections and passes each request to its gate, the entry point. The `s3s` library verifies the
//! signature, `request` brings the request into its standard form, and `security` authorizes it. `s3s` then calls the
//! operation, which is in `bucket` or `object`. `forward` takes its place while a bucket is being migrated, and `minio` has
//! MinIO's extensions. `admin` authenticates the requests of the admin API, and `remote_upload` continues multipart uploads
//! that began at another site.
//!
//! An operation translates between S3 and the object layer, and evaluates what concerns only the request: ranges, read
//! conditions and header limits. This module decides nothing about versions and never accesses a drive.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

mod bucket;
mod error;
mod forward;
mod handler;
mod minio;
mod object;
mod request;
mod security;
mod server;
mod text;

pub mod admin;
pub mod direct;

pub mod catalogue;
pub mod remote_upload;
pub mod serving;

pub use bucket::ACTUAL_VERSIONING;
pub use bucket::form::{check_document, unsupported_lifecycle_element};
pub use bucket::inventory::InventoryWriter;
pub use bucket::provision;
pub use bucket::replication::wanted as wanted_replication;
pub use bucket::sharing::values as shared_settings;
pub use error::STORAGE_FULL;
pub use minio::health::{HealthCheck, HealthProbe};
pub use security::access::Connection;
pub use security::audit::{
    ArchivedFile, AuditArchive, AuditKeeper, AuditLog, AuditReceiver, AuditSender, BucketArchive,
};
pub use server::budget::{BudgetShares, poll_client_ready};
pub use server::gate::RequestGate;
pub use server::listener::{LocalConnector, LocalReservation, RequestRouter, RoutedConnections, S3Listener};
pub use server::pace::forwarded_body;
pub use server::rates::RateLimiter;

use bucket::{cors, inventory, lifecycle, notification, policy, public, replication, request_metrics};
use futures::TryFutureExt;
use handler::S3Handler;
use minio::compatibility::{self, LikeMinio};
use object::{acl, encryption, html_form, list, lock, multipart, read, restore, tag, write};
use request::detour;
use s3s::dto::*; // s3s's types are named after the operations they belong to
use s3s::service::S3ServiceBuilder;
use s3s::{S3, S3Request, S3Response, S3Result};
use security::access::Authorizer;
use security::rules::KnownRules;
use security::{auth, failures, sts};
use server::host::Domains;
use server::{codec, proxy};
use std::sync::Arc;
use storage_object::Objects;
use storage_services::account::Accounts;
use storage_services::config::Settings;
use storage_services::event::EventRegistry;

/// Builds the S3 API for `objects` and `accounts`, with the region and limits of `settings`.
pub fn gate(
    objects: Objects,
    accounts: Arc<Accounts>,
    settings: &Settings,
    audit: Option<Arc<AuditLog>>,
    events: Arc<EventRegistry>,
) -> RequestGate {
    let rates = RateLimiter::new(objects.metrics().clone());
    limited_gate(objects, accounts, settings, audit, events, rates)
}

/// Builds the S3 API like [`gate`], with a rate limiter that may outlast it.
pub fn limited_gate(
    objects: Objects,
    accounts: Arc<Accounts>,
    settings: &Settings,
    audit: Option<Arc<AuditLog>>,
    events: Arc<EventRegistry>,
    rates: Arc<RateLimiter>,
) -> RequestGate {
    if let Some(log) = &audit {
        objects.audit.set_audit_log(log.clone());
    }
    let metrics = objects.metrics().clone();
    let region: Arc<str> = settings.region.as_str().into();
    let domains = Domains::new(&settings.s3_domains);
    let book = Arc::new(KnownRules::new(&objects, accounts.clone()));
    let first_user: Arc<str> = settings.users.first().map_or("isthmus", |user| &user.name).into();
    let relay = admin::relay::Relay::default();
    let remote_uploads = remote_upload::RemoteUploads::new(objects.clone(), relay.clone());
    let authorizer = Authorizer {
        remote_uploads: remote_uploads.clone(),
        accounts: accounts.clone(),
        book: book.clone(),
        objects: objects.clone(),
        first_user: first_user.clone(),
        rates: rates.clone(),
        is_second: false,
        is_audited: audit.is_some(),
    };
    let handler = S3Handler {
        objects: objects.clone(),
        region: region.clone(),
        metrics: metrics.clone(),
        requests: Arc::default(),
        accounts: accounts.clone(),
        book,
        events,
        first_user,
        ownership: settings.object_ownership,
        takes_keys_over_http: settings.customer_keys_over_http,
        relay,
        watchers: Arc::default(),
        admin_service: Arc::default(),
        transfers: Arc::default(),
        remote_uploads,
    };
    let audit_bucket = settings.audit_bucket.as_ref().map(|bucket| bucket.name.clone());
    let sharing = bucket::sharing::BucketSharing::new(handler.clone(), audit_bucket.clone());
    let provisioner = Arc::new(provision::Provisioner {
        domains: settings.s3_domains.clone(),
        listen: settings.s3_listen,
        console: settings.console.clone(),
        tls_directory: settings.s3_tls_dir.clone(),
        handler: handler.clone(),
        audit_bucket,
        sharing,
    });
    let admin = Arc::new(admin::AdminGate::new(authorizer.clone(), provisioner.clone()));
    let mut second = builder(handler.clone(), &domains);
    second.set_auth(auth::Secrets::new(None, objects.clone()));
    second.set_access(Authorizer { is_second: true, ..authorizer.clone() });
    let detour = detour::Detour { inner: second.build(), authorizer: authorizer.clone() };
    let mut builder = builder(handler, &domains);
    builder.set_auth(auth::Secrets::new(Some(accounts.clone()), objects.clone()));
    builder.set_access(authorizer);
    let secrets = auth::Secrets::new(Some(accounts.clone()), objects.clone());
    let forms = Arc::new(html_form::FormHandler { inner: detour.inner.clone(), secrets, objects: objects.clone() });
    let minio = Arc::new(minio::endpoints::MinioEndpoints {
        objects: objects.clone(),
        accounts: accounts.clone(),
        has_public_metrics: settings.minio_public_metrics,
    });
    builder.set_route(sts::StsRoute { accounts, objects: objects.clone(), detour });
    let failures = Arc::new(failures::Failures::new(settings.limits.failed_logins_per_minute_max));
    let proxies = proxy::TrustedProxies::new(&settings.trusted_proxies);
    RequestGate {
        codec: builder.build(),
        admin,
        local: LocalConnector::default(),
        forms,
        minio,
        cors_origins: settings.cors_allowed_origins.as_slice().into(),
        proxies,
        region,
        domains,
        failures,
        rates,
        drive_paths: settings.all_drives().into(),
        audit,
        metrics,
        objects,
        provisioner,
    }
}

/// An s3s service for the operations, without authentication and authorization.
fn builder(handler: S3Handler, domains: &Domains) -> S3ServiceBuilder {
    let mut builder = codec::builder(handler);
    builder.set_host(domains.clone());
    builder
}

type ResponseFuture<'a, Output> = futures::future::BoxFuture<'a, S3Result<S3Response<Output>>>;

/// Responds with an operation's output, without further headers.
fn plain<Output>(output: Output) -> S3Response<Output> {
    S3Response::new(output)
}

/// Responds to an operation that has no output.
fn empty<Output: Default>((): ()) -> S3Response<Output> {
    S3Response::new(Output::default())
}

/// Forwards each operation to its function, which also receives the handler.
///
/// The methods have the signatures that `async_trait` generates. Under their lifetime bounds rustc does not cache its proofs that
/// futures are `Send`, and would repeat them for every operation. The futures are therefore created in functions without bounds.
macro_rules! operations {
    ($($name:ident($input:ident) -> $output:ident
        = $file:ident::$function:ident(request $(.$part:ident)?) $(.map($respond:ident))?;)*) => {
        const HANDLED_INPUTS: &[&str] = &[$(stringify!($input)),*];

        impl S3 for S3Handler {
            $(fn $name<'handler, 'future>(&'handler self, request: S3Request<$input>) -> ResponseFuture<'future, $output>
            where
                'handler: 'future,
                Self: 'future,
            {
                fn run(handler: &S3Handler, mut request: S3Request<$input>) -> ResponseFuture<'_, $output> {
                    let operation = async move {
                        if request.extensions.get::<LikeMinio>().is_some() {
                            Box::pin(compatibility::adjust(&handler.objects, &request.headers, &mut request.input)).await?;
                        }
                        if let Some(call) = forward::Call::of(&mut request) {
                            let forwarded = forward::intercept(handler, call).await?;
                            if let Some(reply) = forwarded {
                                return Ok(forward::respond(reply));
                            }
                        }
                        $file::$function(handler, request $(.$part)?).await $(.map($respond))?
                    };
                    Box::pin(operation.map_err(codec::returned))
                }
                run(self, request)
            })*
        }
    };
}

operations! {
    create_bucket(CreateBucketInput) -> CreateBucketOutput = bucket::create(request).map(plain);
    delete_bucket(DeleteBucketInput) -> DeleteBucketOutput = bucket::delete(request).map(empty);
    head_bucket(HeadBucketInput) -> HeadBucketOutput = bucket::head(request).map(plain);
    list_buckets(ListBucketsInput) -> ListBucketsOutput = bucket::list(request);
    get_bucket_location(GetBucketLocationInput) -> GetBucketLocationOutput = bucket::location(request).map(plain);
    get_bucket_versioning(GetBucketVersioningInput) -> GetBucketVersioningOutput = bucket::versioning(request).map(plain);
    put_bucket_versioning(PutBucketVersioningInput) -> PutBucketVersioningOutput = bucket::set_versioning(request.input).map(empty);

    get_bucket_tagging(GetBucketTaggingInput) -> GetBucketTaggingOutput = tag::bucket(request.input).map(plain);
    put_bucket_tagging(PutBucketTaggingInput) -> PutBucketTaggingOutput = tag::set_bucket(request.input).map(empty);
    delete_bucket_tagging(DeleteBucketTaggingInput) -> DeleteBucketTaggingOutput = tag::clear_bucket(request.input).map(empty);
    get_bucket_cors(GetBucketCorsInput) -> GetBucketCorsOutput = cors::get(request.input).map(plain);
    put_bucket_cors(PutBucketCorsInput) -> PutBucketCorsOutput = cors::set(request.input).map(empty);
    delete_bucket_cors(DeleteBucketCorsInput) -> DeleteBucketCorsOutput = cors::clear(request.input).map(empty);
    get_bucket_lifecycle_configuration(GetBucketLifecycleConfigurationInput) -> GetBucketLifecycleConfigurationOutput = lifecycle::get(request);
    put_bucket_lifecycle_configuration(PutBucketLifecycleConfigurationInput) -> PutBucketLifecycleConfigurationOutput = lifecycle::set(request.input).map(plain);
    delete_bucket_lifecycle(DeleteBucketLifecycleInput) -> DeleteBucketLifecycleOutput = lifecycle::clear(request.input).map(empty);
    get_bucket_notification_configuration(GetBucketNotificationConfigurationInput) -> GetBucketNotificationConfigurationOutput = notification::get(request.input).map(plain);
    put_bucket_notification_configuration(PutBucketNotificationConfigurationInput) -> PutBucketNotificationConfigurationOutput = notification::set(request.input).map(empty);
    get_bucket_encryption(GetBucketEncryptionInput) -> GetBucketEncryptionOutput = encryption::get(request.input).map(plain);
    put_bucket_encryption(PutBucketEncryptionInput) -> PutBucketEncryptionOutput = encryption::set(request.input).map(empty);
    delete_bucket_encryption(DeleteBucketEncryptionInput) -> DeleteBucketEncryptionOutput = encryption::clear(request.input).map(empty);
    get_bucket_replication(GetBucketReplicationInput) -> GetBucketReplicationOutput = replication::get(request).map(plain);
    put_bucket_replication(PutBucketReplicationInput) -> PutBucketReplicationOutput = replication::set(request).map(empty);
    delete_bucket_replication(DeleteBucketReplicationInput) -> DeleteBucketReplicationOutput = replication::clear(request).map(empty);
    get_bucket_policy(GetBucketPolicyInput) -> GetBucketPolicyOutput = policy::get(request.input).map(plain);
    put_bucket_policy(PutBucketPolicyInput) -> PutBucketPolicyOutput = policy::set(request.input).map(empty);
    delete_bucket_policy(DeleteBucketPolicyInput) -> DeleteBucketPolicyOutput = policy::clear(request.input).map(empty);
    get_bucket_policy_status(GetBucketPolicyStatusInput) -> GetBucketPolicyStatusOutput = policy::status(request.input).map(plain);
    get_bucket_acl(GetBucketAclInput) -> GetBucketAclOutput = acl::bucket(request.input).map(plain);
    put_bucket_acl(PutBucketAclInput) -> PutBucketAclOutput = acl::set_bucket(request).map(empty);
    get_bucket_ownership_controls(GetBucketOwnershipControlsInput) -> GetBucketOwnershipControlsOutput = acl::ownership(request.input).map(plain);
    put_bucket_ownership_controls(PutBucketOwnershipControlsInput) -> PutBucketOwnershipControlsOutput = acl::set_ownership(request.input).map(empty);
    delete_bucket_ownership_controls(DeleteBucketOwnershipControlsInput) -> DeleteBucketOwnershipControlsOutput = acl::clear_ownership(request.input).map(empty);
    get_public_access_block(GetPublicAccessBlockInput) -> GetPublicAccessBlockOutput = public::get(request.input).map(plain);
    put_public_access_block(PutPublicAccessBlockInput) -> PutPublicAccessBlockOutput = public::set(request.input).map(empty);
    delete_public_access_block(DeletePublicAccessBlockInput) -> DeletePublicAccessBlockOutput = public::clear(request.input).map(empty);
    get_object_acl(GetObjectAclInput) -> GetObjectAclOutput = acl::object(request).map(plain);
    put_object_acl(PutObjectAclInput) -> PutObjectAclOutput = acl::set_object(request).map(empty);
    get_object_tagging(GetObjectTaggingInput) -> GetObjectTaggingOutput = tag::object(request).map(plain);
    put_object_tagging(PutObjectTaggingInput) -> PutObjectTaggingOutput = tag::set_object(request).map(plain);
    delete_object_tagging(DeleteObjectTaggingInput) -> DeleteObjectTaggingOutput = tag::clear_object(request).map(plain);

    get_object_lock_configuration(GetObjectLockConfigurationInput) -> GetObjectLockConfigurationOutput = lock::bucket(request.input).map(plain);
    put_object_lock_configuration(PutObjectLockConfigurationInput) -> PutObjectLockConfigurationOutput = lock::set_bucket(request.input).map(empty);
    get_object_retention(GetObjectRetentionInput) -> GetObjectRetentionOutput = lock::retention(request.input).map(plain);
    put_object_retention(PutObjectRetentionInput) -> PutObjectRetentionOutput = lock::set_retention(request).map(empty);
    get_object_legal_hold(GetObjectLegalHoldInput) -> GetObjectLegalHoldOutput = lock::hold(request.input).map(plain);
    put_object_legal_hold(PutObjectLegalHoldInput) -> PutObjectLegalHoldOutput = lock::set_hold(request).map(empty);

    get_object(GetObjectInput) -> GetObjectOutput = read::get(request);
    head_object(HeadObjectInput) -> HeadObjectOutput = read::head(request);
    get_object_attributes(GetObjectAttributesInput) -> GetObjectAttributesOutput = read::attributes(request).map(plain);

    put_object(PutObjectInput) -> PutObjectOutput = write::put(request);
    copy_object(CopyObjectInput) -> CopyObjectOutput = write::copy(request).map(plain);
    delete_object(DeleteObjectInput) -> DeleteObjectOutput = write::delete(request).map(plain);
    delete_objects(DeleteObjectsInput) -> DeleteObjectsOutput = write::delete_many(request).map(plain);

    list_objects(ListObjectsInput) -> ListObjectsOutput = list::objects(request);
    list_objects_v2(ListObjectsV2Input) -> ListObjectsV2Output = list::objects_v2(request);
    list_object_versions(ListObjectVersionsInput) -> ListObjectVersionsOutput = list::versions(request);

    create_multipart_upload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput = multipart::create(request).map(plain);
    upload_part(UploadPartInput) -> UploadPartOutput = multipart::upload_part(request).map(plain);
    upload_part_copy(UploadPartCopyInput) -> UploadPartCopyOutput = multipart::upload_part_copy(request).map(plain);
    complete_multipart_upload(CompleteMultipartUploadInput) -> CompleteMultipartUploadOutput = multipart::complete(request).map(plain);
    abort_multipart_upload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput = multipart::abort(request).map(empty);
    list_parts(ListPartsInput) -> ListPartsOutput = multipart::parts(request).map(plain);
    list_multipart_uploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput = multipart::uploads(request.input).map(plain);
    restore_object(RestoreObjectInput) -> RestoreObjectOutput = restore::begin(request.input);
    get_bucket_inventory_configuration(GetBucketInventoryConfigurationInput) -> GetBucketInventoryConfigurationOutput = inventory::get(request.input).map(plain);
    list_bucket_inventory_configurations(ListBucketInventoryConfigurationsInput) -> ListBucketInventoryConfigurationsOutput = inventory::list(request.input).map(plain);
    put_bucket_inventory_configuration(PutBucketInventoryConfigurationInput) -> PutBucketInventoryConfigurationOutput = inventory::set(request).map(empty);
    delete_bucket_inventory_configuration(DeleteBucketInventoryConfigurationInput) -> DeleteBucketInventoryConfigurationOutput = inventory::clear(request.input).map(empty);
    get_bucket_metrics_configuration(GetBucketMetricsConfigurationInput) -> GetBucketMetricsConfigurationOutput = request_metrics::get(request.input).map(plain);
    list_bucket_metrics_configurations(ListBucketMetricsConfigurationsInput) -> ListBucketMetricsConfigurationsOutput = request_metrics::list(request.input).map(plain);
    put_bucket_metrics_configuration(PutBucketMetricsConfigurationInput) -> PutBucketMetricsConfigurationOutput = request_metrics::set(request.input).map(empty);
    delete_bucket_metrics_configuration(DeleteBucketMetricsConfigurationInput) -> DeleteBucketMetricsConfigurationOutput = request_metrics::clear(request.input).map(empty);
}

/// The names of the operations that have a handler, such as `PutObject`.
pub fn operation_names() -> impl Iterator<Item = &'static str> {
    HANDLED_INPUTS.iter().map(|input| input.trim_end_matches("Input"))
}
