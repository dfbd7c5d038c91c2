//! Reports what must be known before the old store, or after a rollback this site, is switched off.
use super::Migrations;
use super::bucket::{link_name, other_writer};
use super::old_store::OldStore;
use isthmus_backend as store;
use isthmus_report::ReasonCode;
use isthmus_report::coverage::Coverage;
use isthmus_report::migration::Problem;
use isthmus_rule::migration::MigrationDoc;
use isthmus_support::words::count;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_object::migration::MigrationPhase;
use tokio::time::timeout;

/// How long the report waits for the old store's list of buckets.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Lists the old store's buckets, unless all are cut over, and returns the report.
pub(super) async fn of(migrations: &Migrations, old: &OldStore, doc: &MigrationDoc) -> Result<Coverage, store::Error> {
    let records = migrations.shared.store.migrations().await?;
    migrations.state().records = records;
    let mut unchecked = Vec::new();
    if !migrations.state().at_old_store(doc).is_empty() {
        let update = async { old.inventory(migrations, doc, &old.client(doc).await?).await };
        let late = Problem::new(ReasonCode::SourceUnreachable, "the old store did not answer in time");
        if let Err(Problem { reason, message, .. }) = timeout(LIST_TIMEOUT, update).await.unwrap_or(Err(late)) {
            unchecked.push(Problem::new(reason, format!("new buckets at the old store: {message}")));
        }
    }
    let local = old.local_buckets().await?;
    for bucket in doc.buckets.keys() {
        let suspects =
            migrations.links.import(&link_name(doc, bucket)).map(|import| import.suspects()).unwrap_or_default();
        if suspects.count > 0 {
            let message = format!(
                "hidden keys in bucket {bucket}: MinIO lists nothing below an existing key, and {} may be used as a directory; \
                 search its drives as the migration guide describes",
                count(suspects.count, "key")
            );
            unchecked.push(Problem { examples: suspects.examples(), ..Problem::new(ReasonCode::HiddenKeys, message) });
        }
    }
    let state = migrations.state();
    let inventory = state.inventories.get(&doc.from.endpoint).cloned().unwrap_or_default();
    let mut add =
        |applies: bool, reason, message: &str| unchecked.extend(applies.then(|| Problem::new(reason, message)));
    add(
        inventory.listed.is_none(),
        ReasonCode::BucketsUnknown,
        "other buckets at the old store: allow s3:ListAllMyBuckets",
    );
    add(!doc.imports_accounts, ReasonCode::NoAccounts, "accounts: this migration imports none, so create them here");
    add(doc.iam_export.is_some(), ReasonCode::AccountsFromFile, "accounts that have changed since the IAM export");
    let incomplete = state.losses.incomplete.as_deref().unwrap_or_default();
    add(!incomplete.is_empty(), ReasonCode::DrivesUnchecked, &format!("damage on the local drives: {incomplete}"));
    let rare = "clients that use the old store rarely, or only for keys that expire or also change through this site; check \
                its access log or `mc admin trace`";
    add(true, ReasonCode::RareClients, rare);
    let contents = "data that was damaged after it was copied; `cutover --compare-contents` reads it at both stores";
    add(true, ReasonCode::Contents, contents);
    let forwarded = state.records.iter().filter(|record| record.phase != MigrationPhase::Completed);
    let forwarded: BTreeSet<&String> = forwarded.map(|record| &record.bucket).collect();
    // The migration of a replicated bucket never starts, so the bucket stays what it was before.
    let snapshot = migrations.rules.borrow().clone();
    let has_started = |bucket: &String| state.records.iter().any(|record| record.bucket == *bucket);
    let is_refused = |bucket: &String| !has_started(bucket) && other_writer(&snapshot, bucket).is_some();
    let is_migrated = |bucket: &String| doc.buckets.contains_key(bucket) && !is_refused(bucket);
    let is_new = |bucket: &String| is_migrated(bucket) || !inventory.local_before.contains(bucket);
    let at_old_store = state.at_old_store(doc);
    let from = doc.from.endpoint.clone();
    let not_migrated = at_old_store.iter().filter(|bucket| !doc.buckets.contains_key(*bucket)).cloned().collect();
    let at_this_site = local.into_iter().filter(|bucket| is_new(bucket) && !forwarded.contains(bucket)).collect();
    Ok(Coverage { from, not_migrated, at_old_store, was_whole: inventory.was_whole, at_this_site, unchecked })
}
