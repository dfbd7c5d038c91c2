//! Bucket request metrics: a client configures a key prefix, and the store counts the requests and bytes under it. The
//! counts are exported with the store's other metrics, where AWS would send them to CloudWatch.
//!
//! Source: Amazon S3 API Reference, `PutBucketMetricsConfiguration`.
use super::named;
use crate::handler::S3Handler;
use crate::security::rules::BucketRules;
use crate::text::printable_document;
use hyper::body::Body as _;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use s3s::{HttpResponse, S3Result, dto, s3_error};
use std::sync::atomic::Ordering::Relaxed;
use storage_core::metrics::Metrics;
use storage_object::DocumentKind;

const KIND: DocumentKind = DocumentKind::RequestMetrics;

/// A request that matches at least one of its bucket's request metrics filters.
pub struct CountedRequest {
    bucket: String,
    filters: Vec<String>,
    operation: String,
    body_bytes: u64,
}

impl CountedRequest {
    /// Matches a request against the filters, and returns `None` if none applies. A request without a key only matches
    /// filters for the whole bucket.
    pub fn of(
        rules: &BucketRules,
        operation: &str,
        bucket: &str,
        key: Option<&str>,
        headers: &HeaderMap,
    ) -> Option<Self> {
        let covering = rules.counted.iter().filter(|(_, prefix)| key.unwrap_or_default().starts_with(*prefix));
        let filters: Vec<String> = covering.map(|(id, _)| id.clone()).collect();
        // These operations delete the bucket's counters, and counting them would recreate those at once.
        let forgets = matches!(operation, "DeleteBucket" | "DeleteBucketMetricsConfiguration");
        (!filters.is_empty() && !forgets).then(|| CountedRequest {
            bucket: bucket.to_owned(),
            filters,
            operation: operation.to_owned(),
            body_bytes: content_length(headers).unwrap_or(0),
        })
    }

    /// Adds the request to the metrics. Bytes are taken from the declared lengths, and only counted on success.
    pub fn count(&self, metrics: &Metrics, response: &HttpResponse) {
        let answered = || response.body().size_hint().exact().or(content_length(response.headers())).unwrap_or(0);
        let bytes = if response.status().is_success() { (self.body_bytes, answered()) } else { (0, 0) };
        for filter in &self.filters {
            metrics.filters.count(&self.bucket, filter, &self.operation, response.status().as_u16(), bytes);
        }
    }
}

/// The details of a request that the store-wide traffic counters need.
pub struct Traffic {
    body_bytes: u64,
    is_head: bool,
}

impl Traffic {
    pub fn of(request: &Parts) -> Traffic {
        Traffic { body_bytes: content_length(&request.headers).unwrap_or(0), is_head: request.method == Method::HEAD }
    }

    /// Counts the declared lengths of a successful request and its response, and returns them.
    pub fn count(&self, metrics: &Metrics, response: &HttpResponse) -> (u64, u64) {
        if !response.status().is_success() || self.is_head {
            return (0, 0);
        }
        let sent = content_length(response.headers()).or(response.body().size_hint().exact()).unwrap_or(0);
        metrics.received_bytes.fetch_add(self.body_bytes, Relaxed);
        metrics.sent_bytes.fetch_add(sent, Relaxed);
        (self.body_bytes, sent)
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get("x-amz-decoded-content-length").or(headers.get("content-length"))?.to_str().ok()?.parse().ok()
}

pub async fn get(
    handler: &S3Handler,
    input: dto::GetBucketMetricsConfigurationInput,
) -> S3Result<dto::GetBucketMetricsConfigurationOutput> {
    let held = named::one(handler, &input.bucket, KIND, &input.id).await?;
    Ok(dto::GetBucketMetricsConfigurationOutput {
        metrics_configuration: Some(printable_document(to_s3_configuration(input.id, held))?),
    })
}

pub async fn list(
    handler: &S3Handler,
    input: dto::ListBucketMetricsConfigurationsInput,
) -> S3Result<dto::ListBucketMetricsConfigurationsOutput> {
    let all = named::all(handler, &input.bucket, KIND).await?;
    printable_document(dto::ListBucketMetricsConfigurationsOutput {
        metrics_configuration_list: Some(all.into_iter().map(|(id, held)| to_s3_configuration(id, held)).collect()),
        is_truncated: Some(false),
        ..Default::default()
    })
}

pub async fn set(handler: &S3Handler, input: dto::PutBucketMetricsConfigurationInput) -> S3Result<()> {
    let dto::PutBucketMetricsConfigurationInput { bucket, id, metrics_configuration: asked, .. } = input;
    named::check_id(&id, &asked.id)?;
    let prefix = match asked.filter {
        None => String::new(),
        Some(dto::MetricsFilter::Prefix(prefix)) => prefix,
        Some(_) => return Err(s3_error!(NotImplemented, "Request metrics support only a prefix filter.")),
    };
    named::set(handler, &bucket, KIND, &id, prefix).await
}

pub async fn clear(handler: &S3Handler, input: dto::DeleteBucketMetricsConfigurationInput) -> S3Result<()> {
    named::remove(handler, &input.bucket, KIND, &input.id).await?;
    handler.metrics.filters.forget(&input.bucket, Some(&input.id));
    Ok(())
}

fn to_s3_configuration(id: String, prefix: String) -> dto::MetricsConfiguration {
    dto::MetricsConfiguration { id, filter: (!prefix.is_empty()).then_some(dto::MetricsFilter::Prefix(prefix)) }
}
