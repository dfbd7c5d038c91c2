//! Decides which Migration a command means, and computes its new spec. Pure.
use super::{CA, Change, Setup};
use crate::setup::error::Error;
use isthmus_report::ReasonCode;
use isthmus_report::migration::{MigrationReport, Phase};
use isthmus_rule::migration::{DesiredPhase, IAM_EXPORT};
use isthmus_rule::resource::migration::{MigratedBucket, MigrationSpec};
use isthmus_rule::resource::shared::{Bytes, CaKind, CaRef, NameRef, Switch};
use serde_json::{Value as Json, json};

/// The longest name that is derived from a URL.
const NAME_CHARS_MAX: usize = 50;

/// Returns the name of the Secret in which `isthmus migrate start` saves the keys.
pub(super) fn secret_name(migration: &str) -> String {
    format!("migration-{migration}")
}

/// Returns the migration that a command means, or an empty one if the command starts it.
pub(super) fn select(mut all: Vec<MigrationReport>, change: &Change) -> Result<MigrationReport, Error> {
    let known = all.iter().map(|report| report.from.as_str()).collect::<Vec<_>>().join(", ");
    all.retain(|report| change.from.as_ref().is_none_or(|from| *from == report.from));
    match (all.pop(), &change.from) {
        (Some(only), _) if all.is_empty() => Ok(only),
        (None, Some(from)) if change.setup.is_some() => {
            let words = from.split(|c: char| !c.is_ascii_alphanumeric()).skip(1).filter(|word| !word.is_empty());
            let name: String = words.collect::<Vec<_>>().join("-").chars().take(NAME_CHARS_MAX).collect();
            let name = name.trim_end_matches('-').to_lowercase();
            Ok(MigrationReport { name, from: from.clone(), ..MigrationReport::default() })
        }
        _ if known.is_empty() => {
            Err(Error::NotFound("this site has no migration; run: isthmus migrate start --from URL".into()))
        }
        _ => Err(Error::NotFound(format!("set --from to one of the old stores of this site: {known}"))),
    }
}

/// Applies a command to the spec `old`. Returns the new spec and the selected buckets.
pub(super) fn apply(
    old: Option<Json>,
    site: &str,
    report: &MigrationReport,
    change: &Change,
) -> Result<(MigrationSpec, Vec<String>), Error> {
    let MigrationReport { name, from, .. } = report;
    if old.is_none() && change.setup.is_none() && change.phase != DesiredPhase::Abandon {
        return Err(Error::NotFound(format!("Migration {name} was deleted; run: isthmus migrate start --from {from}")));
    }
    let old = old.unwrap_or_else(|| json!({"siteRef": {"name": site}, "from": {"endpoint": from}, "buckets": []}));
    let mut spec: MigrationSpec = serde_json::from_value(old)
        .map_err(|error| Error::Conflict(format!("Migration {name} is invalid; fix it first: {error}")))?;
    if let Some(setup) = &change.setup {
        set_up(&mut spec, name, setup);
    }
    let selected = select_buckets(report, change)?;
    for name in &selected {
        let index = spec.buckets.iter().position(|entry| entry.name == *name).unwrap_or_else(|| {
            spec.buckets.push(MigratedBucket { name: name.clone(), ..MigratedBucket::default() });
            spec.buckets.len() - 1
        });
        // With Copy, a finished bucket would be migrated again after somebody has deleted it.
        let phase = match phase_of(report, name) {
            Some(Phase::Completed) => DesiredPhase::Cutover,
            Some(Phase::Abandoned) => DesiredPhase::Abandon,
            _ => change.phase,
        };
        let entry = &mut spec.buckets[index];
        entry.phase = Some(phase);
        entry.attempt = entry.attempt.saturating_add(1);
        entry.accept_data_loss = phase == DesiredPhase::Abandon;
    }
    Ok((spec, selected))
}

fn phase_of(report: &MigrationReport, bucket: &str) -> Option<Phase> {
    report.buckets.iter().find(|it| it.bucket == bucket).map(|it| it.phase)
}

/// Returns the buckets that the command names, or else all that can take its step.
fn select_buckets(report: &MigrationReport, change: &Change) -> Result<Vec<String>, Error> {
    let obstacle = |bucket: &String| {
        let why = match (change.phase, phase_of(report, bucket)) {
            (DesiredPhase::Copy, _) => return None,
            (_, None) => "is not part of this migration; see: isthmus migrate status",
            (DesiredPhase::Cutover, Some(Phase::RolledBack)) => "was rolled back; first run: isthmus migrate start",
            (DesiredPhase::Rollback | DesiredPhase::Abandon, Some(Phase::Completed)) => {
                "was cut over, which is permanent because the old store lacks the writes since then"
            }
            (DesiredPhase::Cutover | DesiredPhase::Rollback, Some(Phase::Abandoned)) => {
                "was abandoned, which is permanent"
            }
            _ => return None,
        };
        Some(Error::Conflict(format!("bucket {bucket} {why}")))
    };
    let mut selected = change.buckets.clone();
    if selected.is_empty() {
        // A new bucket at the old store is left there only by name.
        let takes_new = matches!(change.phase, DesiredPhase::Copy | DesiredPhase::Cutover);
        let all = report.buckets.iter();
        let meant =
            all.filter(|it| takes_new || it.problem.iter().all(|problem| problem.reason != ReasonCode::NotMigrated));
        selected.extend(meant.map(|it| it.bucket.clone()));
        if selected.iter().any(|bucket| obstacle(bucket).is_none()) {
            selected.retain(|bucket| obstacle(bucket).is_none());
        }
    }
    let mut pending = report.buckets.iter().filter(|it| it.phase == Phase::Pending && selected.contains(&it.bucket));
    if change.phase == DesiredPhase::Cutover
        && let Some((bucket, problem)) = pending.find_map(|it| Some((&it.bucket, it.problem.as_ref()?)))
    {
        return Err(Error::Conflict(format!("bucket {bucket} is not being copied: {problem}")));
    }
    selected.iter().find_map(obstacle).map_or(Ok(selected), Err)
}

fn set_up(spec: &mut MigrationSpec, migration: &str, setup: &Setup) {
    let name = secret_name(migration);
    let secret_with = |key| setup.secret.contains_key(key).then(|| name.clone());
    spec.from.region.clone_from(&setup.region);
    spec.from.ca_ref = secret_with(CA).map(|name| CaRef { kind: CaKind::Secret, name, key: CA.into() });
    spec.iam_export_secret_ref = secret_with(IAM_EXPORT).map(|name| NameRef { name });
    spec.from.credentials_secret_ref = Some(NameRef { name });
    spec.bandwidth_limit = setup.bandwidth_limit.clone().map(Bytes);
    if let Some(imports) = setup.imports_accounts {
        spec.accounts = if imports { Switch::Enabled } else { Switch::Disabled };
    }
}
