//! Server-side encryption in the S3 API: the request and response headers of SSE-S3, SSE-KMS and SSE-C, and the default encryption of
//! a bucket.
//!
//! Source: Amazon S3 User Guide, "Protecting data with server-side encryption"; API Reference, PutBucketEncryption.
use crate::error::custom;
use crate::handler::S3Handler;
use crate::security::access::Connection;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, StatusCode};
use s3s::dto::{
    DeleteBucketEncryptionInput, GetBucketEncryptionInput, GetBucketEncryptionOutput, PutBucketEncryptionInput,
    ServerSideEncryption, ServerSideEncryptionByDefault, ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use storage_core::seal::CustomerKey;
use storage_core::seal::block::KEY_BYTES;
use storage_model::version::{Encryption, EncryptionMethod};
use storage_object::OpenedVersion;
use storage_object::bucket::state::DefaultEncryption;

/// The header by which a client asks for encryption.
const HEADER: &str = "x-amz-server-side-encryption";
/// The header with which a client names the master key for SSE-KMS.
pub const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// The prefix of the SSE-C headers for the object itself, as opposed to the source of a copy.
pub const OBJECT_KEY_HEADERS: &str = "x-amz-server-side-encryption-customer-";
pub const SOURCE_KEY_HEADERS: &str = "x-amz-copy-source-server-side-encryption-customer-";

/// An SSE-C key, and its MD5, which the response repeats.
pub struct GivenKey {
    pub key: CustomerKey,
    pub md5: String,
}

/// Sets the SSE-C algorithm and the key's MD5 in a response, if the request had a key.
macro_rules! show_key {
    ($output:expr, $given:expr) => {
        if let Some(given) = &$given {
            $output.sse_customer_algorithm = Some("AES256".into());
            $output.sse_customer_key_md5 = Some(given.md5.clone());
        }
    };
}
pub(super) use show_key;

/// Reads and checks the SSE-C key in the headers with this prefix, if there is one. Errors never contain the key.
///
/// # Errors
/// 400 with S3's message if the headers are invalid, or if the key was sent over plain HTTP and the settings forbid that.
pub fn given_key(
    handler: &S3Handler,
    extensions: &Extensions,
    headers: &HeaderMap,
    prefix: &str,
) -> S3Result<Option<GivenKey>> {
    let [algorithm, key, md5] = ["algorithm", "key", "key-md5"]
        .map(|name| headers.get(format!("{prefix}{name}")).map(|v| v.to_str().unwrap_or("")));
    if algorithm.is_none() && key.is_none() && md5.is_none() {
        return Ok(None);
    }
    let needs = |what: &str| {
        let why = "Requests specifying Server Side Encryption with Customer provided keys must";
        S3Error::with_message(S3ErrorCode::InvalidArgument, format!("{why} {what}."))
    };
    let is_encrypted = extensions.get::<Connection>().is_some_and(|connection| connection.is_encrypted);
    if !is_encrypted && !handler.takes_keys_over_http {
        return Err(s3_error!(
            InvalidRequest,
            "Requests specifying Server Side Encryption with Customer provided keys must be made over a secure connection."
        ));
    }
    if algorithm != Some("AES256") {
        return Err(needs("provide a valid encryption algorithm"));
    }
    let key = key.ok_or_else(|| needs("provide an appropriate secret key"))?;
    let md5 = md5.ok_or_else(|| needs("provide the client calculated MD5 of the secret key"))?;
    let bytes: Option<[u8; KEY_BYTES]> = BASE64.decode(key).ok().and_then(|bytes| bytes.try_into().ok());
    let bytes =
        bytes.ok_or_else(|| s3_error!(InvalidArgument, "The secret key was invalid for the specified algorithm."))?;
    if BASE64.encode(fast_md5::digest(&bytes)) != md5 {
        let why = "The calculated MD5 hash of the key did not match the hash that was provided.";
        return Err(s3_error!(InvalidArgument, "{why}"));
    }
    Ok(Some(GivenKey { key: CustomerKey::new(bytes), md5: md5.to_owned() }))
}

/// Gives an opened version its SSE-C key, if it needs one.
///
/// # Errors
/// 400 for a key that is missing, or not needed; 403 for a wrong one.
pub fn unlock(opened: &mut OpenedVersion, given: Option<&GivenKey>) -> S3Result<()> {
    let key = given.map(|given| &given.key);
    match (opened.customer_check(), key) {
        (None, None) => return Ok(()),
        (Some(check), Some(key)) if key.is_of(check) => {}
        (Some(_), Some(_)) => {
            return Err(s3_error!(AccessDenied, "Access Denied: the object was encrypted with another customer key."));
        }
        (Some(_), None) => {
            return Err(s3_error!(
                InvalidRequest,
                "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to \
                 retrieve the object."
            ));
        }
        (None, Some(_)) => {
            return Err(s3_error!(InvalidRequest, "The encryption parameters are not applicable to this object."));
        }
    }
    opened.customer_key = key.cloned();
    Ok(())
}

/// Refuses encryption headers on requests that write nothing.
///
/// # Errors
/// 400 `InvalidArgument`, as in S3.
pub fn check_header(method: &Method, headers: &HeaderMap) -> S3Result<()> {
    if matches!(*method, Method::GET | Method::HEAD | Method::DELETE)
        && (headers.contains_key(HEADER) || headers.contains_key(KEY_ID))
    {
        return Err(s3_error!(InvalidArgument, "{HEADER} header is not supported for this operation."));
    }
    Ok(())
}

/// Returns the encryption that a request asks for, or `None` for the bucket's default. `aws:kms` without a key ID selects the
/// newest master key.
///
/// # Errors
/// 400 `InvalidArgument` for values that S3 does not define; 501 if the store has no master keys.
pub fn asked(
    handler: &S3Handler,
    headers: &HeaderMap,
    algorithm: Option<&ServerSideEncryption>,
    key: Option<&GivenKey>,
) -> S3Result<Option<Encryption>> {
    if key.is_some() && algorithm.is_some() {
        let why =
            "Server Side Encryption with Customer provided key is incompatible with the encryption method specified";
        return Err(s3_error!(InvalidArgument, "{why}"));
    }
    let name = headers.get(KEY_ID).map(|name| name.to_str().unwrap_or_default());
    match (algorithm, name) {
        (Some(algorithm), name) => by_algorithm(handler, algorithm, name),
        (None, None) => Ok(None),
        (None, Some(_)) => Err(not_applicable()),
    }
}

fn by_algorithm(
    handler: &S3Handler,
    algorithm: &ServerSideEncryption,
    name: Option<&str>,
) -> S3Result<Option<Encryption>> {
    match (algorithm.as_str(), name) {
        (ServerSideEncryption::AES256, None) => Ok(Some(Encryption::by_store())),
        (ServerSideEncryption::AES256, Some(_)) => Err(not_applicable()),
        (ServerSideEncryption::AWS_KMS, Some(name)) if !name.is_empty() => Ok(Some(Encryption::by_key(key_name(name)))),
        (ServerSideEncryption::AWS_KMS, _) => {
            let newest = handler.objects.keys().newest().map_err(|e| handler.fail(e.into()))?;
            Ok(Some(Encryption::by_key(&newest)))
        }
        (ServerSideEncryption::AWS_KMS_DSSE, _) => {
            Err(s3_error!(NotImplemented, "Dual-layer encryption (aws:kms:dsse) is not supported; use aws:kms."))
        }
        _ => Err(s3_error!(InvalidArgument, "The encryption method specified is not supported")),
    }
}

/// Returns the master key that an SSE-KMS key ID names. MinIO's clients may write it as `arn:aws:kms:NAME`.
pub fn key_name(id: &str) -> &str {
    id.strip_prefix("arn:aws:kms:").filter(|name| !name.is_empty() && !name.contains(':')).unwrap_or(id)
}

fn not_applicable() -> S3Error {
    let why =
        "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : aws:kms";
    s3_error!(InvalidArgument, "{why}")
}

/// Returns the value of the `x-amz-server-side-encryption` response header.
pub fn shown(encryption: Option<&Encryption>) -> Option<ServerSideEncryption> {
    match &encryption?.method {
        EncryptionMethod::Store => Some(ServerSideEncryption::from_static(ServerSideEncryption::AES256)),
        EncryptionMethod::Named(_) => Some(ServerSideEncryption::from_static(ServerSideEncryption::AWS_KMS)),
        EncryptionMethod::Customer(_) | EncryptionMethod::Later(_) => None,
    }
}

/// Returns the name of the master key to report as the SSE-KMS key ID, whether the client or the store chose it.
pub fn shown_key(encryption: Option<&Encryption>) -> Option<String> {
    match &encryption?.method {
        EncryptionMethod::Named(name) => Some(name.clone()),
        _ => None,
    }
}

pub async fn get(handler: &S3Handler, input: GetBucketEncryptionInput) -> S3Result<GetBucketEncryptionOutput> {
    let bucket = handler.objects.buckets.bucket_to_read(&input.bucket).await.map_err(|e| handler.unread(e))?;
    let held = bucket.encryption.ok_or_else(|| {
        let (code, why) = (
            "ServerSideEncryptionConfigurationNotFoundError",
            "The server side encryption configuration was not found",
        );
        custom(code, StatusCode::NOT_FOUND, why)
    })?;
    let algorithm = shown(Some(&held.encryption)).ok_or_else(|| {
        s3_error!(NotImplemented, "The default encryption of this bucket was set by a newer version of isthmus.")
    })?;
    let rule = ServerSideEncryptionRule {
        blocked_encryption_types: None,
        apply_server_side_encryption_by_default: Some(ServerSideEncryptionByDefault {
            kms_master_key_id: shown_key(Some(&held.encryption)),
            sse_algorithm: algorithm,
        }),
        bucket_key_enabled: Some(held.uses_bucket_key),
    };
    let configuration = ServerSideEncryptionConfiguration { rules: vec![rule] };
    Ok(GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) })
}

pub async fn set(handler: &S3Handler, input: PutBucketEncryptionInput) -> S3Result<()> {
    let malformed = || s3_error!(MalformedXML, "The configuration must have exactly one rule, with an SSEAlgorithm.");
    let [rule] = &input.server_side_encryption_configuration.rules[..] else { return Err(malformed()) };
    let wanted = rule.apply_server_side_encryption_by_default.as_ref().ok_or_else(malformed)?;
    let name = wanted.kms_master_key_id.as_deref();
    let encryption = by_algorithm(handler, &wanted.sse_algorithm, name)?.ok_or_else(malformed)?;
    let default = DefaultEncryption { encryption, uses_bucket_key: rule.bucket_key_enabled.unwrap_or(false) };
    handler.objects.bucket_admin.set_encryption(&input.bucket, Some(default)).await.map_err(|e| handler.fail(e))
}

pub async fn clear(handler: &S3Handler, input: DeleteBucketEncryptionInput) -> S3Result<()> {
    handler.objects.bucket_admin.set_encryption(&input.bucket, None).await.map_err(|e| handler.fail(e))
}
