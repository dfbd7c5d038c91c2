//! Replication in the S3 API: the replication status of a version, and the replication configuration of a bucket.
//!
//! Source: Amazon S3 API Reference, `GetBucketReplication`.
mod change;
pub mod wanted;

pub use change::{clear, set};

use crate::handler::S3Handler;
use crate::text::printable_document;
use hyper::header::USER_AGENT;
use s3s::{S3Request, S3Result, dto, s3_error};
use storage_object::{Destination, ObjectFilter, OpenedVersion};

/// The value of `x-amz-replication-status`.
pub async fn status(handler: &S3Handler, bucket: &str, opened: &OpenedVersion) -> Option<dto::ReplicationStatus> {
    let status = handler.objects.reader.replication_status(bucket, opened).await?;
    Some(dto::ReplicationStatus::from_static(status.name()))
}

pub async fn get(
    handler: &S3Handler,
    request: S3Request<dto::GetBucketReplicationInput>,
) -> S3Result<dto::GetBucketReplicationOutput> {
    let bucket = handler.objects.buckets.bucket_to_read(&request.input.bucket).await.map_err(|e| handler.unread(e))?;
    let Some(destinations) = handler.objects.feed.destinations(&bucket.name).await.map_err(|e| handler.unread(e))?
    else {
        return Err(s3_error!(ReplicationConfigurationNotFoundError, "The replication configuration was not found."));
    };
    let user_agent = request.headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
    let is_minio_client = user_agent.is_some_and(|agent| agent.contains("minio-go/"));
    // The element `Role` is required, but no IAM role is involved.
    let mut configuration = dto::ReplicationConfiguration { role: String::new(), rules: Vec::new() };
    let mut others: Vec<&Destination> = destinations.iter().collect();
    // `mc` finds a rule's target by an ARN of MinIO's form.
    if !is_minio_client && let Some((saved, names)) = change::saved(handler, &bucket.name).await? {
        for (rule, name) in saved.rules.into_iter().zip(names) {
            let is_same = |to: &&Destination| to.name == name && wanted::describes(&rule, to);
            let destination = others.iter().position(is_same).map(|index| others.remove(index));
            if destination.is_some() || name == wanted::IGNORED {
                configuration.role.clone_from(&saved.role);
                configuration.rules.push(rule);
            }
        }
    }
    configuration.rules.extend(others.into_iter().map(|destination| to_s3_rule(destination, is_minio_client)));
    Ok(dto::GetBucketReplicationOutput { replication_configuration: Some(printable_document(configuration)?) })
}

/// Returns the ARN by which MinIO's clients match a rule with its target. Unlike S3's, it tells peers apart.
pub fn minio_arn(destination: &Destination) -> String {
    format!("arn:minio:replication::{}:{}", destination.name, destination.bucket)
}

fn to_s3_rule(destination: &Destination, is_minio_client: bool) -> dto::ReplicationRule {
    let arn = if is_minio_client { minio_arn(destination) } else { format!("arn:aws:s3:::{}", destination.bucket) };
    let switch = |is_on: bool| if is_on { "Enabled" } else { "Disabled" }.to_owned();
    dto::ReplicationRule {
        id: Some(destination.name.clone()),
        status: switch(!destination.is_suspended).into(),
        priority: Some(i32::try_from(destination.priority).unwrap_or(i32::MAX)),
        filter: Some(to_s3_filter(&destination.selection.filter)),
        delete_marker_replication: Some(dto::DeleteMarkerReplication {
            status: Some(switch(destination.sends_delete_markers).into()),
        }),
        existing_object_replication: Some(dto::ExistingObjectReplication {
            status: switch(destination.sends_existing).into(),
        }),
        destination: dto::Destination { bucket: arn, ..Default::default() },
        prefix: None,
        source_selection_criteria: None,
    }
}

/// A filter has exactly one child element: several conditions are wrapped in `And`.
fn to_s3_filter(filter: &ObjectFilter) -> dto::ReplicationRuleFilter {
    let tag = |(key, value): (&String, &String)| dto::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    let mut tags: Vec<dto::Tag> = filter.tags.iter().map(tag).collect();
    let prefix = Some(filter.prefix.clone());
    match (tags.len(), filter.prefix.is_empty()) {
        (0, _) => dto::ReplicationRuleFilter { prefix, ..Default::default() },
        (1, true) => dto::ReplicationRuleFilter { tag: tags.pop(), ..Default::default() },
        (_, is_empty) => {
            let and = dto::ReplicationRuleAndOperator { prefix: prefix.filter(|_| !is_empty), tags: Some(tags) };
            dto::ReplicationRuleFilter { and: Some(and), ..Default::default() }
        }
    }
}
