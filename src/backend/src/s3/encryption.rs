//! Chooses how a target encrypts a replica. A header in the request overrides the bucket's default, so a replica must not
//! ask for less than that.
use super::{Error, Target};
use crate::s3::xml::Element;
use hyper::Method;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_model::version::Birth;
use tokio::time::Instant;

pub(crate) const METHOD: &str = "x-amz-server-side-encryption";
pub(crate) const KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
pub(crate) const SSE_S3: &str = "AES256";
/// How long the bucket's default is cached. Only writes read it.
const CACHED_FOR: Duration = Duration::from_secs(10);
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

type Headers = Vec<(String, String)>;

/// The settings and observations that decide how a target's replicas are encrypted.
#[derive(Default)]
pub(super) struct Encryption {
    /// The KMS key that the rule names.
    pub kms_key: Option<String>,
    /// Whether the target has encrypted an object without being asked to.
    pub is_automatic: AtomicBool,
    default: tokio::sync::Mutex<Option<(Instant, BucketDefault)>>,
}

#[derive(Clone)]
enum BucketDefault {
    /// The bucket has no default encryption, or uses SSE-S3.
    WithoutKey,
    /// The bucket uses SSE-KMS. Its headers are still sent, because a bucket policy can require them.
    Kms(Headers),
    /// The credentials may not read the bucket's default encryption.
    Unknown,
}

fn headers(method: &str, key: Option<&str>) -> Headers {
    let key = key.filter(|key| !key.is_empty()).map(|key| (KEY.into(), key.into()));
    [(METHOD.into(), method.into())].into_iter().chain(key).collect()
}

impl Target {
    pub(super) async fn encryption_headers(&self, birth: &Birth) -> Result<Headers, Error> {
        // An object that is written again brings the headers of its earlier copy. Azure and Google always encrypt.
        if birth.headers.contains_key(METHOD) || self.is_mirror() {
            return Ok(Vec::new());
        }
        if let Some(key) = &self.encryption.kms_key {
            return Ok(headers("aws:kms", Some(key)));
        }
        Ok(match Box::pin(self.default_encryption()).await? {
            BucketDefault::Kms(headers) => headers,
            BucketDefault::Unknown if self.encryption.is_automatic.load(Ordering::Relaxed) => Vec::new(),
            // A target that cannot encrypt refuses the object.
            _ if birth.encryption.is_some() => headers(SSE_S3, None),
            _ => Vec::new(),
        })
    }

    async fn default_encryption(&self) -> Result<BucketDefault, Error> {
        let mut cached = self.encryption.default.lock().await;
        if let Some((_, default)) = cached.as_ref().filter(|(at, _)| at.elapsed() < CACHED_FOR) {
            return Ok(default.clone());
        }
        self.requests_sent.fetch_add(1, Ordering::Relaxed);
        let read = async {
            let response = self.rest.object(Method::GET, &self.bucket, "").query("encryption", "").send().await?;
            Element::parse(&response.bytes(DOCUMENT_BYTES_MAX).await?, &["ServerSideEncryptionConfiguration"])
        };
        let default = match read.await {
            Ok(root) => {
                let rule = root.children.iter().find_map(|rule| rule.child("ApplyServerSideEncryptionByDefault"));
                match rule.and_then(|rule| Some((rule.get("SSEAlgorithm")?, rule.get("KMSMasterKeyID")))) {
                    Some((method, key)) if method != SSE_S3 => BucketDefault::Kms(headers(method, key)),
                    _ => BucketDefault::WithoutKey,
                }
            }
            Err(Error::NotFound) => BucketDefault::WithoutKey,
            Err(Error::Denied(_) | Error::Refused(_) | Error::Unreadable(_)) => BucketDefault::Unknown,
            Err(error) => return Err(error),
        };
        Ok(cached.insert((Instant::now(), default)).1.clone())
    }
}
