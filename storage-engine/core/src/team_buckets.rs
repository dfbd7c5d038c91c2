//! Decides which team a bucket belongs to, and whether a team's claim may bind it. Pure.
//!
//! A bucket's [`Team`] is stored with the bucket, outlives the claim and travels to its copies. `admission` compares claims with
//! the stored buckets, and `s3/src/bucket/sharing/claims.rs` does the I/O.
//!
//! See `docs/design/team-buckets.md`.
pub mod admission;
mod request;

pub use request::{
    Claim, ClaimId, ClassTerms, Classes, Declared, Limits, OPERATION, Outcome, Reason, Refusal, Request, Response,
    Retention, TeamBucket,
};
use serde::{Deserialize, Serialize};

/// A namespace of one site, as the user of one class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Team {
    pub class: String,
    pub namespace: String,
    /// The origin of the site's store.
    pub site: String,
    /// Whether that site counts equal namespaces at other sites as the same team.
    pub is_shared: bool,
}

impl Team {
    /// Whether this and `other` are the same team. Equal namespaces at different sites are only if both sites allow that.
    pub fn is_same(&self, other: &Team) -> bool {
        (&self.class, &self.namespace) == (&other.class, &other.namespace)
            && (self.site == other.site || self.is_shared && other.is_shared)
    }

    /// Whether the class and the namespace are valid names of Kubernetes objects.
    pub fn is_valid(&self) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-".contains(&byte);
        let is_name = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        is_name(&self.class) && is_name(&self.namespace) && self.site.len() <= NAME_BYTES_MAX
    }
}

/// The longest name in Kubernetes.
const NAME_BYTES_MAX: usize = 253;
