//! Read-only requests to the old store, with retries. A failure is never mistaken for a missing setting.
use super::error::Error;
use crate::external::remote::Remote;
use crate::s3;
use crate::s3::rest::{Request, Rest};
use crate::s3::vendor::Vendor;
use crate::s3::xml::Element;
use bytes::Bytes;
use hyper::Method;
use isthmus_report::ReasonCode;
use std::collections::BTreeMap;
use std::time::Duration;

/// The largest bucket configuration or page of bucket names.
pub const DOCUMENT_BYTES_MAX: usize = 4 << 20;
/// The pauses between attempts while the old store is throttling or unreachable.
const RETRY_MILLIS: [u64; 3] = [100, 400, 1_600];
/// The page size for ListBuckets. Stores without pagination ignore it.
const BUCKETS_PER_PAGE: &str = "10000";
const BUCKET_PAGES_MAX: usize = 100;
/// The HTTP status for an admin operation that a MinIO release or mode does not have.
pub const ADMIN_UNSUPPORTED: u16 = 426;
pub const QUOTA_PATH: &str = "/minio/admin/v3/get-bucket-quota";

/// Repeats a request a few times while it fails for a temporary reason.
pub async fn retry<T, F: Future<Output = Result<T, s3::Error>>>(attempt: impl Fn() -> F) -> Result<T, s3::Error> {
    for millis in RETRY_MILLIS {
        match attempt().await {
            Err(s3::Error::Busy(_) | s3::Error::Unreachable(_)) => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }
    attempt().await
}

/// Returns the body of a successful response.
pub async fn body(request: Request, bytes_max: usize) -> Result<Bytes, s3::Error> {
    request.send().await?.bytes(bytes_max).await
}

/// Lists the names of the old store's buckets in ascending order.
///
/// # Errors
/// The list could not be read completely.
pub async fn list_buckets(rest: &Rest) -> Result<Vec<String>, Error> {
    Ok(buckets(rest).await?.into_keys().collect())
}

/// Returns when each bucket was created, in Unix milliseconds, or `None` if the keys may not list the buckets.
pub async fn creation_times(rest: &Rest) -> Result<Option<BTreeMap<String, u64>>, Error> {
    match buckets(rest).await {
        Err(error) if error.reason == ReasonCode::AccessDenied => Ok(None),
        buckets => buckets.map(Some),
    }
}

async fn buckets(rest: &Rest) -> Result<BTreeMap<String, u64>, Error> {
    const SUBJECT: &str = "the list of buckets";
    let mut buckets = BTreeMap::new();
    let mut token = String::new();
    for _ in 0..BUCKET_PAGES_MAX {
        let request = || {
            let request = rest.path(Method::GET, "/").query("max-buckets", BUCKETS_PER_PAGE);
            if token.is_empty() { request } else { request.query("continuation-token", &token) }
        };
        let bytes = retry(|| body(request(), DOCUMENT_BYTES_MAX)).await;
        let bytes = bytes.map_err(|error| Error::reading(SUBJECT, "s3:ListAllMyBuckets", error))?;
        let page = Element::parse(&bytes, &["ListAllMyBucketsResult"])
            .map_err(|why| Error::invalid(SUBJECT, &why.to_string()))?;
        let listed = page.all("Buckets").flat_map(|all| all.all("Bucket"));
        buckets.extend(listed.map(|bucket| (bucket.text("Name").to_owned(), bucket.millis("CreationDate"))));
        token = page.text("ContinuationToken").to_owned();
        if token.is_empty() {
            return Ok(buckets);
        }
    }
    Err(Error::invalid(SUBJECT, "the listing does not end"))
}

/// Checks that the versions of a bucket can be listed.
///
/// # Errors
/// The keys, a permission, the URL or the bucket's name is wrong, or the old store is unavailable.
pub async fn check_bucket(rest: &Rest, bucket: &str) -> Result<(), Error> {
    let subject = format!("bucket {bucket}");
    // MinIO reads a whole directory for even one key, so the prefix is a directory that does not exist.
    let remote = Remote { rest: rest.clone(), bucket: bucket.into(), server: Default::default() };
    let page = remote.try_page(".isthmus/absent/", &Default::default(), 1, "").await;
    page.map(drop).map_err(|error| Error::reading(&subject, "s3:ListBucketVersions", error))
}

/// Whether the old store is MinIO, whose policies have their own meaning.
pub async fn is_minio(rest: &Rest) -> Result<bool, Error> {
    retry(|| identify(rest)).await.map_err(|error| Error::reading("the server type", "admin:GetBucketQuota", error))
}

async fn identify(rest: &Rest) -> Result<bool, s3::Error> {
    let response = rest.path(Method::HEAD, "/").send_unchecked().await?;
    match response.header("server").unwrap_or_default() {
        "AmazonS3" => return Ok(false),
        "MinIO Console" => return Err(s3::Error::Unreadable("it comes from MinIO's web console".into())),
        _ if rest.vendor() == Some(Vendor::Minio) => return Ok(true),
        _ => {}
    }
    // A proxy may have replaced all of its headers. MinIO's admin API answers in JSON, even to refuse a request.
    let response = rest.path(Method::GET, QUOTA_PATH).query("bucket", "minio").send_unchecked().await?;
    match response.status.as_u16() {
        501 => return Ok(false),
        408 | 429 | 500.. => return Err(response.into_error().await),
        _ => {}
    }
    let bytes = response.bytes(DOCUMENT_BYTES_MAX).await?;
    if Element::parse(&bytes, &["Error"]).is_ok() {
        return Ok(false);
    }
    let parsed = serde_json::from_slice::<serde_json::Value>(&bytes);
    let error = parsed.map_err(|_| s3::Error::Unreadable(format!("{QUOTA_PATH} returned neither XML nor JSON")))?;
    // Another isthmus store answers in JSON too. It names itself, or uses the error format of its own admin API.
    Ok(error["Server"] != "isthmus" && error.get("code").is_none())
}
