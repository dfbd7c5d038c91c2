//! `mc quota`, and the usage that `mc stat` shows for a bucket.
use super::error::MinioError;
use super::request::{Answer, Request, empty, plain};
use crate::api::quota;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use storage_object::{BucketUsage, Quota};

/// A quota, where 0 means no limit. Older clients set `quota`, and newer ones `size`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Limits {
    quota: u64,
    size: u64,
    rate: u64,
    requests: u64,
    quotatype: String,
}

pub async fn get_quota(request: &Request) -> Answer {
    let bytes = quota::get(&request.call, request.target("bucket")?).await?.bytes;
    plain(json!({"quota": bytes.unwrap_or(0), "size": bytes.unwrap_or(0), "quotatype": bytes.map(|_| "hard")}))
}

/// Sets or clears the limit on bytes. The limit on objects stays, because the clients do not know it.
pub async fn set_quota(request: &Request) -> Answer {
    let bucket = request.target("bucket")?;
    let limits: Limits = request.json()?;
    if limits.rate > 0 || limits.requests > 0 || !matches!(&*limits.quotatype, "" | "hard") {
        return Err(MinioError::unsupported(
            "only a hard quota on the size is supported; limit clients with store.limits",
        ));
    }
    let bytes = [limits.size, limits.quota].into_iter().find(|bytes| *bytes > 0);
    quota::update(&request.call, bucket, |held| Quota { bytes, ..held }).await?;
    empty(StatusCode::OK)
}

pub async fn usage(request: &Request) -> Answer {
    let buckets = request.call.objects.quotas.usage().await?;
    let describe = |usage: &BucketUsage| json!({"size": usage.bytes, "objectsCount": usage.objects, "versionsCount": usage.objects});
    plain(json!({
        "lastUpdate": request.now(),
        "bucketsCount": buckets.len(),
        "objectsCount": buckets.iter().map(|usage| usage.objects).sum::<u64>(),
        "objectsTotalSize": buckets.iter().map(|usage| usage.bytes).sum::<u64>(),
        "bucketsUsageInfo": buckets.iter().map(|usage| (usage.bucket.clone(), describe(usage))).collect::<Value>(),
    }))
}
