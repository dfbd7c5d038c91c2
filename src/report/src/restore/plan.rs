//! The parts of a restore's plan that an operator checks: its keys, the quota that it needs, and how to carry it out.
use super::{RestoreReport, RestoreRequest};
use crate::history::exact_time;
use isthmus_support::words::{bytes, count};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest part of a bucket's name that leaves room for the suffix of its copy.
const NAME_STEM_MAX: usize = 47;
/// How many characters of a plan's ID make the name of a copy unique.
const NAME_SUFFIX_LENGTH: usize = 6;

/// What an earlier plan showed. A restore keeps its own copy, because the site forgets old plans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApprovedPlan {
    pub id: String,
    /// The time that it restores, in Unix milliseconds.
    pub to: u64,
    /// When it was made, in Unix milliseconds.
    pub began_at: u64,
    /// The digest of the objects that it deletes or reverts.
    pub digest: Option<String>,
    pub reverted: u64,
    pub deleted: u64,
    /// The number of its objections.
    pub objections: u64,
    pub has_other_owner: bool,
}

impl From<&RestoreReport> for ApprovedPlan {
    fn from(report: &RestoreReport) -> Self {
        ApprovedPlan {
            id: report.id.clone(),
            to: report.to,
            began_at: report.began_at,
            digest: report.digest.clone(),
            reverted: report.plan.reverted,
            deleted: report.plan.deleted,
            objections: report.objections.len() as u64,
            has_other_owner: report.has_other_owner,
        }
    }
}

/// One limit of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuotaUse {
    pub limit: u64,
    /// What the bucket uses once the plan is carried out.
    pub needed: u64,
}

impl QuotaUse {
    pub fn is_short(&self) -> bool {
        self.needed > self.limit
    }
}

/// The limits of a bucket's quota towards which a plan's new versions count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotaNeed {
    /// The size of all versions.
    pub bytes: Option<QuotaUse>,
    /// The number of versions.
    pub objects: Option<QuotaUse>,
    /// Whether the bucket belongs to a team, whose Bucket declares the size.
    pub is_of_team: bool,
}

impl QuotaNeed {
    pub(super) fn describe(&self) -> String {
        let size = self.bytes.map(|it| format!("{} of {}", bytes(it.needed), bytes(it.limit)));
        let objects = self.objects.map(|it| format!("{} of {}", it.needed, count(it.limit, "version")));
        let both = Vec::from_iter(size.into_iter().chain(objects)).join(", and ");
        format!("With them, the bucket needs this much of its quota: {both}.")
    }

    /// Says how to raise the limits that are too low, if any is.
    fn remedy(&self, bucket: &str) -> Option<String> {
        let [size, objects] = [self.bytes, self.objects].map(|it| Some(it.filter(QuotaUse::is_short)?.needed));
        match (size, objects) {
            (None, None) => None,
            (Some(size), None) if self.is_of_team => Some(format!("raise spec.quota of its Bucket to at least {size}")),
            _ => {
                let mut command = format!("run: isthmus bucket quota {bucket}");
                command.extend(size.map(|size| format!(" --size {size}")));
                command.extend(objects.map(|objects| format!(" --objects {objects}")));
                Some(command)
            }
        }
    }
}

/// What a restore does to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlannedChange {
    /// The object returns to an earlier version.
    Revert,
    /// The deleted object comes back.
    Undelete,
    /// The object is copied to another bucket.
    Copy,
    /// The object did not exist at that time.
    Delete,
    /// The key reads as before, and only gets earlier versions back.
    Versions,
    /// The key is left as it is.
    Skip,
}

/// A key that a plan changes or skips.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlannedKey {
    pub key: String,
    pub change: PlannedChange,
    /// Why it is skipped, or how many earlier versions come back.
    pub note: Option<String>,
}

/// One page of the keys of a plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PlannedKeys {
    /// Sorted by key. A page can be empty although it is not the last.
    pub keys: Vec<PlannedKey>,
    /// The key after which the next page begins; absent on the last page.
    pub next: Option<String>,
}

impl RestoreReport {
    /// Whether the bucket's quota is too small for the plan. `force` does not help, because the store would refuse the writes.
    pub fn lacks_quota(&self) -> bool {
        self.quota.iter().flat_map(|it| [it.bytes, it.objects]).flatten().any(|it| it.is_short())
    }

    /// Describes what stops the restore even with `force`.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.exceeds_approved
            && let Some(ApprovedPlan { began_at, reverted, deleted, .. }) = &self.approved
        {
            lines.push(format!(
                "the bucket has changed since the plan of {}, which showed {reverted} to revert and {deleted} to \
                 delete; stop the clients that write to these keys, and check this new plan",
                exact_time(*began_at)
            ));
        }

        let remedy = self.quota.as_ref().and_then(|it| it.remedy(self.request.target()));
        lines.extend(remedy.map(|remedy| format!("the restore needs a larger quota; {remedy}")));
        lines
    }

    /// Returns the request that carries out this plan. If the bucket has had another owner, it writes to a new bucket instead.
    pub fn next_request(&self) -> RestoreRequest {
        let request = RestoreRequest { to: exact_time(self.to), apply: true, ..self.request.clone() };
        if self.has_other_owner {
            let into = Some(self.name_for_copy());
            return RestoreRequest { into, versions: false, force: false, plan: None, ..request };
        }

        // Release 0.4.0 makes no digest, and cannot be given a plan.
        let plan = self.digest.is_some().then(|| self.id.clone());
        RestoreRequest { force: !self.objections.is_empty(), plan, ..request }
    }

    /// Returns a bucket name that nobody else is likely to have taken, because the plan's ID is random.
    fn name_for_copy(&self) -> String {
        let stem = String::from_iter(self.request.bucket.chars().take(NAME_STEM_MAX));
        let random = self.id.split('-').nth(1).unwrap_or("0");
        let suffix = String::from_iter(random.chars().rev().take(NAME_SUFFIX_LENGTH));
        format!("{}-restored-{suffix}", stem.trim_end_matches(['.', '-']))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(bucket: &str) -> RestoreReport {
        let request = RestoreRequest { bucket: bucket.into(), versions: true, ..RestoreRequest::default() };
        RestoreReport { id: "100-0123abcd".into(), request, digest: Some("d".into()), ..RestoreReport::default() }
    }

    #[test]
    fn one_command_raises_every_limit_that_is_too_low() {
        let warnings = |size, objects, is_of_team| {
            let [bytes, objects] = [size, objects].map(|needed| Some(QuotaUse { limit: 10, needed }));
            let report = RestoreReport { quota: Some(QuotaNeed { bytes, objects, is_of_team }), ..plan("docs") };
            assert_eq!(report.lacks_quota(), !report.warnings().is_empty());
            report.warnings().concat()
        };

        assert_eq!(warnings(10, 10, false), "");
        assert!(warnings(11, 10, false).ends_with("run: isthmus bucket quota docs --size 11"));
        assert!(warnings(11, 12, false).ends_with("run: isthmus bucket quota docs --size 11 --objects 12"));
        assert!(warnings(11, 10, true).ends_with("spec.quota of its Bucket to at least 11"));
    }

    #[test]
    fn only_a_new_version_can_have_another_date() {
        let text = |new_ids, loses_dates| {
            let mut report = RestoreReport { peers: vec!["ams".into()], loses_dates, ..plan("docs") };
            (report.done.undeleted, report.done.new_ids) = (1, new_ids);
            report.consequences().concat()
        };

        assert!(text(0, false).ends_with("All keep their version IDs."));
        assert!(
            text(1, false).contains("keep their Last-Modified") && text(1, false).ends_with("compare those dates.")
        );
        assert!(text(1, true).contains("get a new Last-Modified"));
    }

    #[test]
    fn a_plan_leads_to_itself_or_for_another_owner_to_a_copy() {
        assert_eq!(plan("docs").next_request().plan.as_deref(), Some("100-0123abcd"));
        assert_eq!(RestoreReport { digest: None, ..plan("docs") }.next_request().plan, None);

        let copy = |bucket: &str| {
            RestoreReport { has_other_owner: true, objections: vec!["owner".into()], ..plan(bucket) }.next_request()
        };
        let RestoreRequest { into, versions, force, .. } = copy("docs");
        assert_eq!((into.as_deref(), versions, force), (Some("docs-restored-dcba32"), false, false));
        assert_eq!(copy(&"a".repeat(63)).target().len(), 63);
    }

    #[test]
    fn the_golden_report_keeps_every_field_of_its_plan() {
        let approved = serde_json::json!({
            "id": "first", "to": 50, "began_at": 90, "digest": "ab", "reverted": 1, "deleted": 2, "objections": 3,
            "has_other_owner": true,
        });
        let quota = serde_json::json!({
            "bytes": {"limit": 10, "needed": 11}, "objects": {"limit": 4, "needed": 3}, "is_of_team": true,
        });
        let golden = serde_json::json!({
            "request": {"plan": "first"}, "plan": {"new_ids": 6}, "digest": "cd", "approved": approved, "quota": quota,
            "exceeds_approved": true, "has_other_owner": true, "loses_dates": true, "replaces": {"waiting": 40},
        });
        let report: RestoreReport = serde_json::from_value(golden.clone()).unwrap();
        assert_eq!((report.request.plan.as_deref(), report.plan.new_ids), (Some("first"), 6));
        assert!(report.exceeds_approved && report.has_other_owner && report.loses_dates && report.lacks_quota());

        let written = serde_json::to_value(&report).unwrap();
        for field in ["digest", "approved", "quota", "exceeds_approved", "has_other_owner", "loses_dates", "replaces"] {
            assert_eq!(written[field], golden[field], "{field}");
        }
        assert_eq!(written["request"]["plan"], golden["request"]["plan"]);
        assert_eq!(written["plan"]["new_ids"], golden["plan"]["new_ids"]);
    }
}
