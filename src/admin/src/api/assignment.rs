//! Gives a bucket to a team, or takes it away. The routes authorize the caller.
use super::{ApiError, ErrorCode, relayed};
use crate::operations::{BucketTeam, GET_TEAMS};
use bytes::Bytes;
use isthmus_report::teams::TeamsReport;
use storage_core::team_buckets::Request;
use storage_s3::admin::AdminCall;

/// Stores the assignment of a bucket to a team. It checks the class first, because the bucket's current team loses it at once.
pub async fn apply(call: &AdminCall, wanted: &BucketTeam) -> Result<(), ApiError> {
    let bucket = wanted.bucket.clone();
    let request = match wanted.class.clone().zip(wanted.namespace.clone()) {
        Some((class, namespace)) => {
            if let Some(problem) = teams(call).await?.class_problem(&class, &namespace) {
                return Err(ApiError::invalid(problem));
            }
            Request::Assign { bucket, class, namespace }
        }
        None => Request::Unassign { bucket },
    };
    call.provisioner.team_buckets(request).await?;
    Ok(())
}

/// Returns the report on teams from the replicator, because the store does not know the classes.
async fn teams(call: &AdminCall) -> Result<TeamsReport, ApiError> {
    let body = relayed(call, GET_TEAMS.method, GET_TEAMS.path, Bytes::new()).await?;
    serde_json::from_slice(&body).map_err(|error| ApiError::new(ErrorCode::InternalError, error))
}
