//! A Migration resource as a plain value, and the import rules that are derived from it.
pub use super::resource::migration::DesiredPhase;
use super::uid::derive_uid;
use super::{FileRef, ForeignDoc, Rule};
use isthmus_report::migration::{BucketMigration, Phase};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of the Secret that holds the output of `mc admin cluster iam export`.
pub const IAM_EXPORT: &str = "iam.zip";

/// A Migration: buckets that move from an old store into the local one.
#[derive(Clone, Debug, PartialEq)]
pub struct MigrationDoc {
    pub name: String,
    /// The name of the Site that receives the buckets.
    pub site: String,
    /// The old store, as the Peer that the derived rules import from.
    pub from: ForeignDoc,
    pub buckets: BTreeMap<String, Desired>,
    pub imports_accounts: bool,
    /// The exported accounts, or `None` to read them from the old store.
    pub iam_export: Option<FileRef>,
}

impl MigrationDoc {
    /// Returns the rule that copies one bucket. It may run only while the store forwards the bucket's requests.
    pub fn rule(&self, bucket: &str) -> Rule {
        let uid = derive_uid(&self.site, "Migration", &self.name, bucket);
        Rule::mirror(uid, format!("migration:{bucket}"), &self.site, bucket, &self.from.name)
    }
}

/// What a Migration asks of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Desired {
    pub phase: DesiredPhase,
    /// A number that distinguishes repeated requests for the same phase.
    pub attempt: i64,
}

impl Desired {
    /// Returns the phase as it is written in the resource.
    pub fn name(&self) -> String {
        format!("{:?}", self.phase)
    }

    /// Returns the report of a bucket for which nothing is known about this request yet.
    pub fn unanswered(&self, bucket: &str) -> BucketMigration {
        BucketMigration { bucket: bucket.into(), desired: self.name(), attempt: self.attempt, ..Default::default() }
    }

    /// Whether a report was made for this request, and not for an earlier one.
    pub fn is_answered_by(&self, report: &BucketMigration) -> bool {
        report.desired == self.name() && report.attempt == self.attempt
    }

    /// Whether the bucket has reached the requested state, so that there is nothing left to wait for.
    pub fn is_reached(&self, report: &BucketMigration) -> bool {
        let phases = (self.phase, report.phase);
        report.phase.is_final()
            || matches!(phases, (DesiredPhase::Copy, Phase::Synced) | (DesiredPhase::Rollback, Phase::RolledBack))
    }
}
