//! Gives a bucket to a team, or takes it away. The routes authorize the caller.
use super::{ApiError, ErrorCode, relayed};
use crate::admin_routes::{BucketTeam, GET_TEAMS};
use crate::report::teams::{ClassCheck, TeamsReport};
use bytes::Bytes;
use storage_engine::s3::admin::AdminCall;
use storage_engine::team_buckets::Request;

/// Stores the assignment, and returns it with the state of its class.
pub async fn apply(call: &AdminCall, wanted: BucketTeam) -> Result<BucketTeam, ApiError> {
    let bucket = wanted.bucket.clone();
    let Some((class, namespace)) = wanted.class.clone().zip(wanted.namespace.clone()) else {
        call.provisioner.team_buckets(Request::Unassign { bucket }).await?;
        return Ok(wanted);
    };
    call.provisioner.team_buckets(Request::Assign { bucket, class, namespace }).await?;
    let check = match fresh_report(call).await {
        Ok(report) => report.check_class(&wanted.bucket),
        Err(error) => ClassCheck::Unknown { message: error.message },
    };
    Ok(BucketTeam { class_check: Some(check), ..wanted })
}

/// Asks the replicator, because the store does not know the classes.
async fn fresh_report(call: &AdminCall) -> Result<TeamsReport, ApiError> {
    let body = relayed(call, GET_TEAMS.method, &format!("{}?fresh=true", GET_TEAMS.path), Bytes::new()).await?;
    serde_json::from_slice(&body).map_err(|error| ApiError::new(ErrorCode::InternalError, error))
}
