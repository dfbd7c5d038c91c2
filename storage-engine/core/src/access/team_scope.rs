//! Ties the policy of a BucketAccess to its team's buckets, whose names can mean other buckets later or at another site.
use crate::team_buckets::Team;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The restrictions of a BucketAccess's policy that its document cannot express. It is stored, so no field may be renamed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TeamScope {
    /// The team that must have each bucket.
    pub buckets: BTreeMap<String, Team>,
    /// The web identity that has the policy, as `ISSUER:SUBJECT`.
    pub web_user: Option<String>,
}

impl TeamScope {
    /// Whether the policy names `bucket`, but was issued for a team other than `team`, to which the bucket belongs now.
    pub fn means_another(&self, bucket: &str, team: Option<&Team>) -> bool {
        self.buckets.get(bucket).is_some_and(|meant| team.is_none_or(|team| !team.is_same(meant)))
    }
}
