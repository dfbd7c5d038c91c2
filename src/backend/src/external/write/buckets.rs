//! Describes and creates the buckets of an external store, for `isthmus replicate` and drills.
use super::failed;
use crate::external::{ExternalStore, bucket_list};
use crate::s3::headers::Headers;
use crate::s3::rest::Request;
use crate::s3::xml::Element;
use crate::{Error, ProvisionAnswer, ProvisionRequest, Provisioning, s3};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use quick_xml::escape::escape;
use storage_core::{shared_buckets, team_buckets};
use storage_s3::provision::endpoint::EndpointSettings;
use storage_s3::provision::settings::{BucketChange, BucketSettings, EncryptionSetting, RetentionSetting};
use storage_s3::remote_upload;

/// The header with which AWS says from which size on the transitions of a bucket apply.
const TRANSITION_MINIMUM: &str = "x-amz-transition-default-minimum-object-size";

#[async_trait]
impl Provisioning for ExternalStore {
    async fn provision(&self, request: ProvisionRequest) -> Result<Option<ProvisionAnswer>, Error> {
        let mut answer = ProvisionAnswer::default();
        match request {
            ProvisionRequest::Describe { bucket } => answer.settings = describe(self, &bucket).await?,
            ProvisionRequest::List => {
                let listed = bucket_list::read(&self.remote_bucket("")).await.map_err(|error| failed("", error))?;
                answer.buckets = listed.into_keys().collect();
            }
            ProvisionRequest::Change(wanted) => {
                apply_bucket_change(self, &wanted).await?;
                if !wanted.is_dry_run {
                    answer.settings = describe(self, &wanted.bucket).await?;
                }
            }
            _ => {
                return Err(Error::Invalid(
                    "isthmus cannot read or change the users and settings of an external store; use the store's own tools".into(),
                ));
            }
        }
        Ok(Some(answer))
    }

    async fn endpoint_settings(&self) -> Result<Option<EndpointSettings>, Error> {
        Ok(None)
    }

    async fn team_buckets(&self, _request: team_buckets::Request) -> Result<Option<team_buckets::Response>, Error> {
        Ok(None)
    }

    async fn share_buckets(&self, request: shared_buckets::Request) -> Result<Option<shared_buckets::Response>, Error> {
        super::sharing::ask(self, request).await
    }

    async fn serve_upload(&self, _request: remote_upload::Request) -> Result<Option<remote_upload::Reply>, Error> {
        Ok(None)
    }
}

/// Returns the settings that protect a bucket's objects. It names no owner, which tells the caller that the rest is unknown.
pub(super) async fn describe(store: &ExternalStore, bucket: &str) -> Result<Option<BucketSettings>, Error> {
    let info = match store.bucket(bucket).await {
        Err(Error::NoSuchBucket(_)) => return Ok(None),
        info => info?,
    };
    let lock = setting(store, bucket, "object-lock").await?;
    let number = |name| lock.texts(name).pop().and_then(|text| text.parse::<u32>().ok()).filter(|count| *count > 0);
    let retention = lock.texts("Mode").pop().zip(number("Years").or(number("Days")));
    let is_in_years = number("Years").is_some();
    let methods = setting(store, bucket, "encryption").await?.texts("SSEAlgorithm");
    let is_chosen =
        methods.iter().any(|method| method != s3::encryption::SSE_S3 || store.rest().is_encryption_optional());
    Ok(Some(BucketSettings {
        id: info.id,
        versioned: info.versioned,
        object_lock: info.object_lock,
        default_retention: retention.map(|(mode, period)| RetentionSetting { mode, period, is_in_years }),
        // The name of a KMS key means nothing to another store, which encrypts with its own key.
        default_encryption: is_chosen.then(EncryptionSetting::default),
        ..BucketSettings::default()
    }))
}

async fn apply_bucket_change(store: &ExternalStore, change: &BucketChange) -> Result<(), Error> {
    let BucketChange { bucket, existing_id, source, is_dry_run } = change;
    if let Some(kind) = source.texts.keys().next() {
        return Err(Error::Invalid(format!(
            "cannot copy the {} of bucket {bucket} to an external store; set it with the store's own tools",
            kind.name()
        )));
    }
    if let Some(id) = existing_id {
        if store.bucket(bucket).await?.id != *id {
            return Err(Error::Conflict(format!("bucket {bucket} was deleted and created again; try again")));
        }
        return if *is_dry_run { Ok(()) } else { enable_versioning(store, bucket).await };
    }
    if let Some(key) = source.default_encryption.as_ref().and_then(|encryption| encryption.key.as_ref()) {
        return Err(Error::Invalid(format!(
            "an external store cannot use the master key {key}; create bucket {bucket} there with default encryption first"
        )));
    }
    if *is_dry_run {
        return Ok(());
    }
    create(store, bucket, source.object_lock).await?;
    let protected = set_retention_and_encryption(store, bucket, source).await;
    if protected.is_err() {
        // A second attempt would accept the unprotected bucket as it is. S3 only deletes an empty bucket.
        _ = remove(store, bucket).await;
    }
    protected
}

/// Sets the default retention and encryption of a new bucket.
pub(super) async fn set_retention_and_encryption(
    store: &ExternalStore,
    bucket: &str,
    source: &BucketSettings,
) -> Result<(), Error> {
    if let Some(RetentionSetting { mode, period, is_in_years }) = &source.default_retention {
        let unit = if *is_in_years { "Years" } else { "Days" };
        let rule = format!(
            "<ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>{}</Mode>\
             <{unit}>{period}</{unit}></DefaultRetention></Rule>",
            escape(mode)
        );
        set(store, bucket, "object-lock", "ObjectLockConfiguration", &rule).await?;
    }
    if source.default_encryption.is_some() {
        let rule = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                    </ApplyServerSideEncryptionByDefault></Rule>";
        set(store, bucket, "encryption", "ServerSideEncryptionConfiguration", rule).await?;
    }
    Ok(())
}

/// Creates a versioned bucket, or fails with [`Error::BucketExists`].
pub(super) async fn create(store: &ExternalStore, bucket: &str, object_lock: bool) -> Result<(), Error> {
    // Ceph, and AWS in us-east-1, report success when the owner creates a bucket again.
    match setting(store, bucket, "versioning").await {
        Err(Error::NoSuchBucket(_)) => {}
        found => return found.and(Err(Error::BucketExists)),
    }
    let rest = store.rest();
    let s3::Endpoint { url, region, .. } = rest.endpoint();
    let request = |names_region: bool| {
        let mut request = rest.object(Method::PUT, bucket, "");
        if object_lock {
            request = request.header("x-amz-bucket-object-lock-enabled", "true");
        }
        if !names_region {
            return request.bytes(bytes::Bytes::new());
        }
        let location = format!("<LocationConstraint>{}</LocationConstraint>", escape(region));
        with_document(request, "CreateBucketConfiguration", &location)
    };

    // AWS needs the region, and other stores may refuse it. Behind a proxy, only its refusal reveals AWS.
    let names_region = url.contains(".amazonaws.com") && region != "us-east-1";
    let created = match send(store, || request(names_region)).await {
        Err(s3::Error::Refused(said)) if said.contains("IllegalLocationConstraint") => {
            send(store, || request(true)).await
        }
        created => created,
    };
    created.map_err(|error| failed(bucket, error))?;
    enable_versioning(store, bucket).await?;
    Box::pin(store.events.subscribe_new(bucket)).await;
    Ok(())
}

pub(super) async fn enable_versioning(store: &ExternalStore, bucket: &str) -> Result<(), Error> {
    // Setting it again would remove the prefixes that MinIO excludes from versioning.
    if setting(store, bucket, "versioning").await?.texts("Status") != ["Enabled"] {
        set(store, bucket, "versioning", "VersioningConfiguration", "<Status>Enabled</Status>").await?;
    }
    store.writer.targets.forget(bucket);
    store.forget_settings(bucket);
    Ok(())
}

/// Reads a bucket configuration. The element is empty if the bucket has none, or the store lacks the feature.
pub(super) async fn setting(store: &ExternalStore, bucket: &str, name: &str) -> Result<Element, Error> {
    Ok(fetch(store, bucket, name).await?.0)
}

/// Reads the lifecycle rules, and the minimum size for their transitions if the store has one.
pub(super) async fn lifecycle(store: &ExternalStore, bucket: &str) -> Result<(Element, Option<String>), Error> {
    let (rules, headers) = fetch(store, bucket, "lifecycle").await?;
    Ok((rules, headers.get(TRANSITION_MINIMUM).map(str::to_owned)))
}

async fn fetch(store: &ExternalStore, bucket: &str, name: &str) -> Result<(Element, Headers), Error> {
    let found = match send(store, || store.rest().object(Method::GET, bucket, "").query(name, "")).await {
        Err(error) if error == s3::Error::NotFound || error.is_refused_with(501) => return Ok(Default::default()),
        found => found,
    };
    let parsed = found.and_then(|(headers, body)| {
        headers.refuse_html()?;
        Ok((Element::parse_any(&body)?, headers))
    });
    parsed.map_err(|error| failed(bucket, error))
}

/// Sends a request, and repeats it while the store throttles. One failure would block the bucket until its next poll.
pub(super) async fn send(
    store: &ExternalStore,
    request: impl Fn() -> Request,
) -> Result<(Headers, bytes::Bytes), s3::Error> {
    let remote = store.remote_bucket("");
    Box::pin(remote.fetch(request)).await
}

async fn set(store: &ExternalStore, bucket: &str, name: &str, root: &str, content: &str) -> Result<(), Error> {
    let request = || with_document(store.rest().object(Method::PUT, bucket, "").query(name, ""), root, content);
    send(store, request).await.map(drop).map_err(|error| failed(bucket, error))
}

/// Writes a whole bucket configuration, or deletes it.
pub(super) async fn replace(store: &ExternalStore, bucket: &str, name: &str, xml: Option<String>) -> Result<(), Error> {
    send(store, || replacement_request(store, bucket, name, xml.clone()))
        .await
        .map(drop)
        .map_err(|error| failed(bucket, error))
}

/// Writes the lifecycle rules with the `minimum` that [`lifecycle`] has returned, or deletes them.
pub(super) async fn replace_lifecycle(
    store: &ExternalStore,
    bucket: &str,
    xml: Option<String>,
    minimum: Option<String>,
) -> Result<(), Error> {
    let request = || {
        let request = replacement_request(store, bucket, "lifecycle", xml.clone());
        match &minimum {
            Some(minimum) if xml.is_some() => request.header(TRANSITION_MINIMUM, minimum.clone()),
            _ => request,
        }
    };
    send(store, request).await.map(drop).map_err(|error| failed(bucket, error))
}

/// Builds the request that writes a whole bucket configuration, or deletes it.
pub(super) fn replacement_request(store: &ExternalStore, bucket: &str, name: &str, xml: Option<String>) -> Request {
    let request = store.rest().object(if xml.is_some() { Method::PUT } else { Method::DELETE }, bucket, "");
    let request = with_body(request.query(name, ""), xml.unwrap_or_default().into());
    let kind = if name == "policy" { "application/json" } else { "application/xml" };
    request.header("content-type", kind)
}

pub(super) async fn remove(store: &ExternalStore, bucket: &str) -> Result<(), Error> {
    let request = || store.rest().object(Method::DELETE, bucket, "");
    send(store, request).await.map(drop).map_err(|error| failed(bucket, error))
}

/// Sets an XML body.
pub(super) fn with_document(request: Request, root: &str, content: &str) -> Request {
    let body = format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}</{root}>");
    with_body(request, body.into()).header("content-type", "application/xml")
}

/// Sets a body and its Content-MD5 header, which S3 requires for configurations and with Object Lock.
pub(super) fn with_body(request: Request, body: bytes::Bytes) -> Request {
    request.header("content-md5", STANDARD.encode(fast_md5::digest(&body))).bytes(body)
}
