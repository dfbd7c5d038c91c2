//! Ties the policy of a BucketAccess to its team's buckets, whose names can mean other buckets later or at another site.
use crate::team_buckets::Team;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a policy of a BucketAccess says beyond its document. It is stored, so no name may change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TeamScope {
    /// The team that must have each bucket.
    pub buckets: BTreeMap<String, Team>,
    /// The web identity that has the policy, as `ISSUER:SUBJECT`.
    pub web_user: Option<String>,
}

impl TeamScope {
    /// Whether the policy names this bucket, but means that of another team.
    pub fn means_another(&self, bucket: &str, team: Option<&Team>) -> bool {
        self.buckets.get(bucket).is_some_and(|meant| team.is_none_or(|team| !team.is_same(meant)))
    }
}
