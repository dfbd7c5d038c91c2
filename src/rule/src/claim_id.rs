//! The name of a team's Bucket or BucketAccess.
use std::fmt;

/// The namespace and name of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimId {
    pub namespace: String,
    pub name: String,
}

impl ClaimId {
    pub fn new(namespace: &str, name: &str) -> ClaimId {
        ClaimId { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
