//! Routes and authorizes the URLs below `/minio/`.
//!
//! MinIO forbids a bucket named `minio`, but this store never has. A request that may be meant for such a bucket is left to
//! the S3 API.
use super::health::{HealthProbe, is_unsigned_read};
use super::{metrics, response};
use crate::security::access::Connection;
use crate::security::access::minio::may_scrape;
use crate::security::failures::{Failures, PENALTY};
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, USER_AGENT};
use hyper::http::request::Parts;
use s3s::HttpResponse;
use serde_json::json;
use std::sync::Arc;
use storage_object::{Error, Objects};
use storage_services::account::Accounts;
use tokio::time::{Instant, sleep};

/// The start of every path that [`MinioEndpoints`] may answer.
pub const MINIO_PREFIX: &str = "/minio/";
const CLUSTER_METRICS: &str = "/minio/v2/metrics/cluster";
const BUCKET_METRICS: &str = "/minio/v2/metrics/bucket";
const OTHER_METRICS: [&str; 3] = ["/minio/v2/metrics/", "/minio/metrics/v3", "/minio/prometheus/metrics"];
const ADMIN: [&str; 2] = ["/minio/admin/", "/minio/kms/"];

const NO_SUCH_METRICS: &str = "Of MinIO's metrics, only /minio/v2/metrics/cluster and /minio/v2/metrics/bucket are \
    supported. The admin port has more at /metrics.";
const NO_TOKEN: &str = "The bearer token is missing, invalid or expired. Create one with `mc admin prometheus generate`, \
    or set store.minio_public_metrics.";
const NO_PERMISSION: &str = "The token's user needs admin:Prometheus, for example from the policy diagnostics.";

/// Serves MinIO's health and metrics URLs, and recognizes the requests for its admin API.
pub struct MinioEndpoints {
    pub objects: Objects,
    pub accounts: Arc<Accounts>,
    pub has_public_metrics: bool,
}

impl MinioEndpoints {
    /// Answers a request, or returns `None` if it is for the S3 API, which would look for it in `bucket`.
    pub async fn answer(
        &self,
        parts: &Parts,
        bucket: &str,
        from: Connection,
        failures: &Failures,
    ) -> Option<HttpResponse> {
        if let Some(probe) = HealthProbe::of(&parts.method, &parts.uri, &parts.headers) {
            return Some(probe.answer(&self.objects));
        }
        let path = parts.uri.path();
        if !is_unsigned_read(&parts.method, &parts.uri, &parts.headers) {
            return None;
        }
        if matches!(path, CLUSTER_METRICS | BUCKET_METRICS) {
            return Some(self.scrape(parts, from, failures).await);
        }
        let is_unsupported = self.is_below(&OTHER_METRICS, parts, bucket).await;
        is_unsupported.then(|| error(StatusCode::NOT_IMPLEMENTED, "NotImplemented", NO_SUCH_METRICS))
    }

    /// Whether a request is for MinIO's admin API.
    pub async fn is_admin(&self, parts: &Parts, bucket: &str) -> bool {
        self.is_below(&ADMIN, parts, bucket).await
    }

    /// Whether a request has one of these path prefixes, and is not meant for `bucket`.
    async fn is_below(&self, prefixes: &[&str], parts: &Parts, bucket: &str) -> bool {
        let user_agent = parts.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
        prefixes.iter().any(|prefix| parts.uri.path().starts_with(prefix))
            && (user_agent.contains("madmin-go")
                || matches!(self.objects.buckets.bucket_to_read(bucket).await, Err(Error::NoSuchBucket(_))))
    }

    async fn scrape(&self, parts: &Parts, from: Connection, failures: &Failures) -> HttpResponse {
        if let Err(why) = self.authorize(parts, from, failures).await {
            return error(StatusCode::FORBIDDEN, "AccessDenied", why);
        }
        let text = if parts.uri.path() == CLUSTER_METRICS {
            metrics::cluster(&self.objects).await
        } else {
            metrics::buckets(&self.objects).await
        };
        response(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text)
    }

    async fn authorize(&self, parts: &Parts, from: Connection, failures: &Failures) -> Result<(), &'static str> {
        if self.has_public_metrics {
            return Ok(());
        }
        let token = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let token = token.ok_or(NO_TOKEN)?;
        let now_millis = self.objects.now_millis();
        if let Some(user) = self.accounts.now().bearer(token, now_millis) {
            return may_scrape(&user, parts, from, now_millis).then_some(()).ok_or(NO_PERMISSION);
        }
        // A token tests a secret key as a signature does, so wrong ones are throttled too.
        self.objects.metrics().login_failed("signature");
        let is_throttled = failures.wait(from.client, "", Instant::now()).is_some();
        failures.failed(from.client, "", Instant::now());
        if is_throttled {
            sleep(PENALTY).await;
        }
        Err(NO_TOKEN)
    }
}

/// Builds an error in the JSON format of MinIO's admin API.
fn error(status: StatusCode, code: &str, message: &str) -> HttpResponse {
    response(status, "application/json", format!("{}\n", json!({ "Code": code, "Message": message })))
}
