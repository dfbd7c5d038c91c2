//! What a replicator knows about the site's migrations, and the rules and reports that follow from it. Pure.
use super::inventory::Inventory;
use super::losses::Losses;
use isthmus_report::ReasonCode;
use isthmus_report::migration::{AccountsReport, BucketMigration, MigrationReport, Phase, Problem};
use isthmus_rule::Resources;
use isthmus_rule::migration::MigrationDoc;
use std::collections::{BTreeMap, BTreeSet};
use storage_object::migration::{MigrationPhase, MigrationStatus};

/// The prefix of the journal entries that hold reports.
const SUBJECT_PREFIX: &str = "migration/";

/// Identifies one bucket of one Migration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BucketId {
    pub migration: String,
    pub bucket: String,
    /// The old store. A resource can be recreated with another one.
    pub url: String,
}

impl BucketId {
    pub fn all_of(doc: &MigrationDoc) -> Vec<BucketId> {
        let id = |bucket| BucketId { migration: doc.name.clone(), bucket, url: doc.from.endpoint.clone() };
        doc.buckets.keys().cloned().map(id).collect()
    }

    pub fn is_in(&self, doc: &MigrationDoc) -> bool {
        doc.from.endpoint == self.url && doc.buckets.contains_key(&self.bucket)
    }

    /// Returns the name of the journal entry with the bucket's report.
    pub fn subject(&self) -> String {
        format!("{SUBJECT_PREFIX}{}/{}/{}", self.migration, self.bucket, self.url)
    }
}

/// Extracts the reports from the journal's entries.
pub(super) fn saved_reports(entries: Vec<(String, String)>) -> BTreeMap<BucketId, BucketMigration> {
    let parse = |(subject, json): (String, String)| {
        let mut parts = subject.strip_prefix(SUBJECT_PREFIX)?.splitn(3, '/').map(String::from);
        let id = BucketId { migration: parts.next()?, bucket: parts.next()?, url: parts.next()? };
        Some((id, serde_json::from_str(&json).ok()?))
    };
    entries.into_iter().filter_map(parse).collect()
}

#[derive(Default)]
pub(super) struct State {
    /// The store's records, as last read.
    pub records: Vec<MigrationStatus>,
    /// The reports in the journal, as last read.
    pub saved: BTreeMap<BucketId, BucketMigration>,
    /// The reports of this process's tasks.
    pub current: BTreeMap<BucketId, BucketMigration>,
    /// The buckets whose import rule is active.
    pub copying: BTreeSet<BucketId>,
    /// The last import of accounts, by the URL of the old store.
    pub accounts: BTreeMap<String, AccountsReport>,
    /// The inventories in the journal, by the URL of the old store.
    pub inventories: BTreeMap<String, Inventory>,
    pub losses: Losses,
}

impl State {
    /// Forgets the buckets that have no task.
    pub fn retain(&mut self, has_task: impl Fn(&BucketId) -> bool) {
        self.current.retain(|id, _| has_task(id));
        self.copying.retain(has_task);
    }

    pub fn lay_over(&self, set: &mut Resources) {
        for id in &self.copying {
            let Some(doc) = set.migrations.get(&id.migration).filter(|doc| id.is_in(doc)) else { continue };
            let rule = doc.rule(&id.bucket);
            set.foreign.insert(doc.from.name.clone(), doc.from.clone());
            set.rules.insert(rule.name.clone(), rule);
        }
    }

    pub fn reports<'a>(&self, docs: impl Iterator<Item = &'a MigrationDoc>) -> Vec<MigrationReport> {
        let mut by_url: BTreeMap<&str, _> = docs.map(|doc| (doc.from.endpoint.as_str(), self.report(doc))).collect();
        for record in self.records.iter().filter(|record| record.phase != MigrationPhase::Completed) {
            let report = by_url.entry(&record.old.url).or_insert_with(|| MigrationReport {
                name: record.name.clone(),
                from: record.old.url.clone(),
                ..MigrationReport::default()
            });
            if !report.buckets.iter().any(|it| it.bucket == record.bucket) {
                report.buckets.push(without_resource(record));
            }
        }
        by_url.into_values().collect()
    }

    /// Returns the buckets that the old store still serves, whether or not the migration includes them.
    pub fn at_old_store(&self, doc: &MigrationDoc) -> Vec<String> {
        let url = &doc.from.endpoint;
        let listed = self.inventories.get(url).and_then(|it| it.listed.clone());
        let mut left = listed.unwrap_or_else(|| doc.buckets.keys().cloned().collect());
        for record in self.records.iter().filter(|record| record.old.url == *url && !record.is_abandoned) {
            if record.phase == MigrationPhase::Completed {
                left.remove(&record.bucket);
            } else {
                left.insert(record.bucket.clone());
            }
        }
        // A bucket that was deleted after its cutover has no record.
        for (id, _) in self.current.iter().filter(|(id, report)| id.url == *url && report.phase == Phase::Completed) {
            left.remove(&id.bucket);
        }
        left.into_iter().collect()
    }

    fn report(&self, doc: &MigrationDoc) -> MigrationReport {
        let of_bucket = |id: BucketId| {
            let desired = doc.buckets[&id.bucket];
            let current = self.current.get(&id).filter(|report| desired.is_answered_by(report));
            current.cloned().unwrap_or_else(|| desired.unanswered(&id.bucket))
        };
        let was_whole = self.inventories.get(&doc.from.endpoint).is_some_and(|inventory| inventory.was_whole);
        let mut new = if was_whole { self.at_old_store(doc) } else { Vec::new() };
        new.retain(|bucket| {
            !doc.buckets.contains_key(bucket) && self.records.iter().all(|record| record.bucket != *bucket)
        });
        let named = BucketId::all_of(doc).into_iter().map(of_bucket);
        let buckets = named.chain(new.into_iter().map(not_migrated)).collect();
        let accounts = self.accounts.get(&doc.from.endpoint).filter(|_| doc.imports_accounts).cloned();
        MigrationReport { name: doc.name.clone(), from: doc.from.endpoint.clone(), buckets, accounts }
    }
}

/// Reports on a bucket that has appeared at the old store.
fn not_migrated(bucket: String) -> BucketMigration {
    let message = format!(
        "it is new at the old store; add it with `isthmus migrate start`, or leave it there with: isthmus migrate rollback \
         --bucket {bucket}"
    );
    let problem = Some(Problem::new(ReasonCode::NotMigrated, message));
    BucketMigration { bucket, phase: Phase::Pending, problem, ..Default::default() }
}

/// Reports on a bucket that the store still forwards, although no Migration names it.
fn without_resource(record: &MigrationStatus) -> BucketMigration {
    let bucket = record.bucket.clone();
    let message = format!(
        "no Migration names the bucket, so its requests are still forwarded, but its objects, settings and users are not \
         updated; restore the resource, or run: isthmus migrate start --from {} --bucket {bucket}",
        record.old.url
    );
    let phase = if record.phase == MigrationPhase::RolledBack { Phase::RolledBack } else { Phase::Pending };
    BucketMigration {
        bucket,
        phase,
        problem: Some(Problem::new(ReasonCode::ResourceMissing, message)),
        ..Default::default()
    }
}
