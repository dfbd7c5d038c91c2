//! Decides to which plan a restore is held, whether it stays within that plan, and which waiting restores it replaces. Pure.
//!
//! A plan saves only a digest of the objects that it deletes or reverts. The history can tell them again later, and the
//! digest proves that it has told the same ones.
use super::key_history::{KeyHistory, object, reads_alike};
use super::plan::Scope;
use crate::error::AdminError;
use isthmus_report::restore::{ApprovedPlan, RestoreReport, RestoreRequest};
use sha2::{Digest, Sha256};

/// The suffix of the ID of a restore that a Bucket declares. Its report is kept for as long as the Bucket declares it.
pub(crate) const DECLARED: &str = "-declared";
/// For how long a plan applies to a request that does not name it.
const PLAN_AGE_MAX_MILLIS: u64 = 3_600_000;

/// An object that clients could read when a restore began, and that the restore deletes or reverts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Loss {
    key: String,
    version_id: String,
    /// The object's timestamp, which tells the null versions of a key apart.
    hlc: u64,
    is_deleted: bool,
}

impl Loss {
    /// Returns the loss at a key, if it has one. What was written after the restore began does not change the result.
    pub fn of(key: &str, source: &KeyHistory, target: &KeyHistory, scope: Scope) -> Option<Loss> {
        let before = object(&target.at_start)?;
        let wanted = object(if scope == Scope::Deleted { &source.last_object } else { &source.then });

        let was_deleted = object(&source.at_start).is_none() && wanted.is_some();
        let is_concerned = scope != Scope::Deleted || was_deleted;
        let lacks_data = wanted.is_some_and(|it| !it.has_data);
        if !is_concerned || lacks_data || reads_alike(wanted, Some(before)) {
            return None;
        }

        let hlc = before.order().map_or(0, |order| order.hlc.bits());
        Some(Loss { key: key.into(), version_id: before.version.id.to_string(), hlc, is_deleted: wanted.is_none() })
    }

    /// Whether approving `shown` approves this too. An age such as `2h` moves on, so a delete can have become a revert.
    pub fn is_within(&self, shown: &Loss) -> bool {
        let is_same_object = (&self.key, &self.version_id, self.hlc) == (&shown.key, &shown.version_id, shown.hlc);
        is_same_object && (shown.is_deleted || !self.is_deleted)
    }
}

/// The digest of a plan's losses, in the order of their keys.
#[derive(Default)]
pub(super) struct Losses(Sha256);

impl Losses {
    pub fn add(&mut self, Loss { key, version_id, hlc, is_deleted }: &Loss) {
        self.0.update(format!("{} {key} {version_id} {hlc} {is_deleted}\n", key.len()));
    }

    pub fn digest(&self) -> String {
        hex::encode(self.0.clone().finalize())
    }
}

/// Finds the plan that a new restore carries out. `all` has the site's reports, the oldest first.
pub(super) fn find_plan(new: &RestoreReport, all: &[RestoreReport]) -> Result<Option<ApprovedPlan>, AdminError> {
    let request = &new.request;
    let Some(id) = &request.plan else {
        return Ok(if request.apply { last_plan(new, all).map(ApprovedPlan::from) } else { None });
    };

    let Some(plan) = all.iter().find(|it| it.id == *id) else {
        return Err(AdminError::NotFound(format!("this site does not have the plan {id}; make a new plan")));
    };
    let is_same = plan.state.is_plan() && plan.to == new.to && plan.request.selects_like(request);
    if !is_same || !request.apply {
        return Err(AdminError::Invalid(format!("{id} is not a plan of this restore; make a new plan")));
    }
    Ok(Some(plan.into()))
}

/// Returns the last report of the same request, if that is a recent plan.
fn last_plan<'a>(new: &RestoreReport, all: &'a [RestoreReport]) -> Option<&'a RestoreReport> {
    let is_declared = new.id.ends_with(DECLARED);
    let is_related = |it: &&RestoreReport| {
        // An age such as `2h` means a slightly later time in each request.
        let has_same_time = it.to == new.to || it.request.to == new.request.to;
        let is_recent = if is_declared {
            it.began_at == new.began_at
        } else {
            it.began_at.abs_diff(new.began_at) <= PLAN_AGE_MAX_MILLIS
        };
        let has_same_author = it.id.ends_with(DECLARED) == is_declared;
        let was_shown_or_used = it.state.is_plan() || it.request.apply;
        has_same_time && is_recent && has_same_author && was_shown_or_used && it.request.selects_like(&new.request)
    };
    let last = all.iter().rfind(is_related)?;

    // Under steady writes every plan is outdated at once, so `force` overrides such a refusal once it has been shown.
    // Another owner's objects are deleted only as a plan has shown.
    let is_overridden = last.exceeds_approved && new.request.force && !last.has_other_owner;
    (last.state.is_plan() && last.digest.is_some() && !is_overridden).then_some(last)
}

/// Whether a restore stays within a plan, or `None` if only their keys can tell.
pub(super) fn is_within(report: &RestoreReport, plan: &ApprovedPlan) -> Option<bool> {
    // `force` approves only the objections that the plan showed. Without it, a new one refuses the restore anyway.
    let has_new_objection =
        report.objections.len() as u64 > plan.objections || report.has_other_owner && !plan.has_other_owner;
    let (reverted, deleted) = (report.plan.reverted, report.plan.deleted);
    let has_more_losses = deleted > plan.deleted || reverted + deleted > plan.reverted + plan.deleted;
    if has_new_objection && report.request.force || has_more_losses {
        return Some(false);
    }

    let has_same_keys = report.digest == plan.digest;
    (has_same_keys || reverted + deleted == 0).then_some(true)
}

/// Whether the restore was forced after a plan or a refusal had named another owner. `force` alone may have another reason.
pub(super) fn accepts_other_owner(report: &RestoreReport) -> bool {
    report.request.force && report.approved.as_ref().is_some_and(|plan| plan.has_other_owner)
}

/// Whether a restore has objections that `force` has not overridden.
pub(super) fn is_opposed(report: &RestoreReport) -> bool {
    let is_overridden = if report.has_other_owner { accepts_other_owner(report) } else { report.request.force };
    !report.objections.is_empty() && !is_overridden
}

/// Whether two requests may write the same key. A plan writes none.
pub(super) fn write_same_keys(one: &RestoreRequest, other: &RestoreRequest) -> bool {
    let both_write = one.apply && other.apply;
    let prefixes_overlap = one.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&one.prefix);
    both_write && one.target() == other.target() && prefixes_overlap
}

/// Whether a restore takes over everything that another one still waits to do. That one must then end, because it would
/// apply its own time to the late writes of peers.
pub(super) fn replaces(new: &RestoreReport, old: &RestoreReport) -> bool {
    let (request, other) = (&new.request, &old.request);
    let is_waiting = old.id != new.id && old.state.is_running() && old.written_at.is_some();
    let has_all_keys = request.target() == other.target() && other.prefix.starts_with(&request.prefix);
    if !is_waiting || !has_all_keys || new.began_at < old.began_at {
        return false;
    }

    let brings_back_less = other.versions && !request.versions || other.from.is_some() && other.from != request.from;
    if request.undelete {
        return other.undelete && new.to <= old.to && request.bucket == other.bucket && !brings_back_less;
    }

    // A restore to another time, such as an undo, is a new decision on every key.
    new.to != old.to || !brings_back_less
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::restore::{RestoreCounts, RestoreState};

    /// Returns the report of a restore to the time 50 with these options.
    fn report(id: &str, state: RestoreState, options: &str) -> RestoreReport {
        let has = |option: &str| options.split(' ').any(|it| it == option);
        let request = RestoreRequest {
            bucket: "docs".into(),
            to: if has("earlier") { "3h" } else { "2h" }.into(),
            prefix: if has("prefix") { "a/" } else { "" }.into(),
            undelete: has("undelete"),
            versions: has("versions"),
            force: has("force"),
            apply: state != RestoreState::Planned,
            ..RestoreRequest::default()
        };
        RestoreReport {
            id: id.into(),
            request,
            state,
            to: if has("earlier") { 40 } else { 50 },
            began_at: 100,
            written_at: (state == RestoreState::Waiting).then_some(110),
            digest: Some("digest".into()),
            exceeds_approved: has("exceeds"),
            ..RestoreReport::default()
        }
    }

    fn new(options: &str) -> RestoreReport {
        report("new", RestoreState::Planning, options)
    }

    #[test]
    fn a_restore_is_held_to_the_last_unused_plan_of_its_request() {
        let held_to = |new: &RestoreReport, all: &[RestoreReport]| find_plan(new, all).unwrap().map(|it| it.id);
        let all = [
            report("plan", RestoreState::Planned, ""),
            report("stopped", RestoreState::Refused, "exceeds"),
            report("done", RestoreState::Restored, ""),
        ];

        assert_eq!(held_to(&new("force"), &all[..1]).as_deref(), Some("plan"));
        assert_eq!(held_to(&RestoreReport { to: 55, ..new("") }, &all[..1]).as_deref(), Some("plan"));
        assert_eq!(held_to(&new(""), &all[..2]).as_deref(), Some("stopped"));
        assert_eq!(held_to(&new("force"), &all[..2]), None);
        assert_eq!(held_to(&new(""), &all), None);

        let late = RestoreReport { began_at: 101 + PLAN_AGE_MAX_MILLIS, ..new("") };
        for other in [new("prefix"), new("undelete"), new("earlier"), late] {
            assert_eq!(held_to(&other, &all[..1]), None, "{other:?}");
        }
    }

    #[test]
    fn a_named_plan_must_exist_and_be_of_the_same_request() {
        let all = [report("plan", RestoreState::Planned, ""), report("done", RestoreState::Restored, "")];
        let find = |id: &str, options: &str| {
            let mut new = new(options);
            new.request.plan = Some(id.into());
            find_plan(&new, &all)
        };

        assert_eq!(find("plan", "force"), Ok(Some((&all[0]).into())));
        assert!(matches!(find("gone", ""), Err(AdminError::NotFound(_))));
        for (id, options) in [("plan", "prefix"), ("plan", "earlier"), ("done", "")] {
            assert!(matches!(find(id, options), Err(AdminError::Invalid(_))), "{id} {options}");
        }
    }

    #[test]
    fn equal_counts_do_not_prove_a_plan() {
        let plan = ApprovedPlan { digest: Some("digest".into()), deleted: 2, ..ApprovedPlan::default() };
        let check = |deleted, digest: &str| {
            let counts = RestoreCounts { deleted, ..RestoreCounts::default() };
            is_within(&RestoreReport { plan: counts, digest: Some(digest.into()), ..new("") }, &plan)
        };

        assert_eq!([check(2, "digest"), check(0, "other"), check(3, "other")], [Some(true), Some(true), Some(false)]);
        assert_eq!([check(2, "other"), check(1, "other")], [None, None]);
        assert_eq!(is_within(&RestoreReport { has_other_owner: true, ..new("force") }, &plan), Some(false));
    }

    #[test]
    fn a_planned_delete_approves_a_revert_of_the_same_object_but_not_the_reverse() {
        let loss = |hlc, is_deleted| Loss { key: "a".into(), version_id: "null".into(), hlc, is_deleted };
        assert!(loss(1, false).is_within(&loss(1, true)));
        assert!(!loss(1, true).is_within(&loss(1, false)) && !loss(2, true).is_within(&loss(1, true)));

        let counts = RestoreCounts { reverted: 1, ..RestoreCounts::default() };
        let plan = ApprovedPlan { deleted: 1, ..ApprovedPlan::default() };
        assert_eq!(is_within(&RestoreReport { plan: counts, ..new("") }, &plan), None);
    }

    #[test]
    fn force_overrides_another_owner_only_after_a_plan_that_named_it() {
        let objected = |has_other_owner, it| RestoreReport { has_other_owner, objections: vec!["why".into()], ..it };
        let after = |all: &[RestoreReport], options: &str| {
            let mut restore = objected(true, new(options));
            restore.approved = find_plan(&restore, all).unwrap();
            is_opposed(&restore)
        };
        let refusal = |of_owner, options: &str| [objected(of_owner, report("plan", RestoreState::Refused, options))];

        assert!(after(&[], "force") && after(&refusal(false, ""), "force") && after(&refusal(true, ""), ""));
        assert!(after(&refusal(false, "exceeds"), "force"));
        assert!(!after(&refusal(true, ""), "force") && !after(&refusal(true, "exceeds"), "force"));
        assert!(!is_opposed(&objected(false, new("force"))));
    }

    #[test]
    fn only_a_restore_that_does_as_much_replaces_a_waiting_one() {
        for (options, waiting, expected) in [
            ("", "", true),
            ("", "prefix undelete", true),
            ("prefix", "", false),
            ("undelete earlier", "", false),
            ("undelete earlier", "undelete", true),
            ("undelete", "undelete earlier", false),
            ("", "versions", false),
            ("earlier", "versions", true),
        ] {
            let old = report("old", RestoreState::Waiting, waiting);
            assert_eq!(replaces(&new(options), &old), expected, "{options:?} after {waiting:?}");
        }
        assert!(!replaces(&new(""), &report("old", RestoreState::Restored, "")));
    }
}
