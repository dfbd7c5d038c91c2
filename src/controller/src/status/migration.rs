//! Computes the status of a Migration resource, without I/O.
use super::replication::{View, conditions, first_failing, verdict};
use isthmus_report::ReasonCode;
use isthmus_report::migration::{BucketMigration, MigrationReport, Phase};
use isthmus_rule::resource::migration::{MigratedBucketStatus, MigrationStatus};
use isthmus_rule::watch_kube::Object;

/// The most warnings in a status, which the API server limits in size.
const WARNINGS_MAX: usize = 20;

/// Returns the status of a Migration. It is Ready once every bucket has reached its desired phase without a problem.
pub(crate) fn status(view: &View<'_>, object: &Object) -> MigrationStatus {
    let unknown = MigrationReport::default();
    let doc = view.rules.migrations.get(&object.name);
    let report = view.report.migrations.iter().find(|report| report.name == object.name).unwrap_or(&unknown);
    let phase = report.phase();
    let mut all = view.documents(object);
    // Only the controller knows whether the Secrets are still needed.
    if let Some(problem) = report.problems().find(|problem| problem.reason == ReasonCode::SecretNotFound) {
        all.retain(|condition| condition.kind != "ResolvedRefs");
        all.push(verdict("ResolvedRefs", "False", problem.reason.word(), problem.message));
    }
    all.push(match report.problems().find(|problem| problem.reason != ReasonCode::StateUnknown) {
        Some(problem) => verdict("Healthy", "False", problem.reason.word(), problem.message),
        None if phase == Phase::Unknown => verdict("Healthy", "Unknown", "StateUnknown", "no recent report"),
        None => verdict("Healthy", "True", "Healthy", ""),
    });
    let is_reached = |bucket: &BucketMigration| {
        doc.and_then(|doc| doc.buckets.get(&bucket.bucket)).is_none_or(|desired| desired.is_reached(bucket))
    };
    let of_phase = |kind, holds| verdict(kind, if holds { "True" } else { "False" }, &phase.to_string(), "");
    match first_failing(&all) {
        Some(failing) => all.push(failing),
        None if report.buckets.iter().all(is_reached) => all.push(of_phase("Ready", true)),
        None => all.extend([of_phase("Ready", false), of_phase("Reconciling", true)]),
    }
    all.push(of_phase("Complete", phase == Phase::Completed));
    let buckets: Vec<_> = report.buckets.iter().map(bucket_status).collect();
    let pending: Option<i64> = buckets.iter().map(|bucket| bucket.pending_versions).sum();
    MigrationStatus {
        observed_generation: i64::try_from(object.generation).ok(),
        conditions: conditions(all, object, view.now),
        phase: Some(phase.to_string()),
        pending_versions: pending.filter(|_| phase != Phase::Unknown),
        buckets,
        warnings: report.warnings().take(WARNINGS_MAX).cloned().collect(),
    }
}

fn bucket_status(bucket: &BucketMigration) -> MigratedBucketStatus {
    let listed = bucket.progress.filter(|progress| progress.is_listed);
    let pending = listed.and_then(|progress| i64::try_from(progress.pending_versions).ok());
    let pending_versions = if bucket.phase == Phase::Completed { Some(0) } else { pending };
    let message = bucket.problem.as_ref().map(ToString::to_string);
    MigratedBucketStatus { name: bucket.bucket.clone(), phase: bucket.phase.to_string(), pending_versions, message }
}
