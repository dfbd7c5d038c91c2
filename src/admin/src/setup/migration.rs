//! Turns the `isthmus migrate` commands into changes of a Migration resource. `replicator/migration` does the work.
mod edit;

use super::LocalSite;
use super::error::Error;
use super::resources::documents::free_name;
use super::resources::stored::manifest;
use isthmus_rule::doc::Doc;
use isthmus_rule::judge::judge_manifest;
use isthmus_rule::migration::{Desired, DesiredPhase, MigrationDoc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The key of the old store's CA bundle in [`Setup::secret`].
pub const CA: &str = "ca.crt";

/// A request to move buckets to another phase.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MigrationChange")]
pub struct Change {
    /// The URL of the old store, which may be omitted if there is only one migration.
    pub from: Option<String>,
    /// Empty selects all buckets of the migration.
    pub buckets: Vec<String>,
    pub phase: DesiredPhase,
    /// Creates the migration, or replaces its keys.
    pub setup: Option<Setup>,
}

/// The options of `isthmus migrate start`. They replace those of an earlier call.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Setup {
    pub region: String,
    /// The contents of the migration's Secret: the keys, and optionally a CA bundle and an IAM export.
    pub secret: BTreeMap<String, Vec<u8>>,
    /// Whether to import accounts, or `None` to keep the earlier choice.
    pub imports_accounts: Option<bool>,
    pub bandwidth_limit: Option<String>,
}

/// The response to a [`Change`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Changed {
    /// The name of the Migration resource.
    pub name: String,
    /// What the resource now asks of each selected bucket.
    pub buckets: BTreeMap<String, Desired>,
}

/// The service that edits the site's Migration resources.
#[derive(Clone, Copy)]
pub(super) struct Migrations<'a> {
    pub(super) local: &'a LocalSite,
}

impl Migrations<'_> {
    /// Writes the change, and waits until the resource is active.
    pub(super) async fn migrate(self, change: &Change) -> Result<Changed, Error> {
        let _turn = self.local.turn.lock().await;
        let mut report = edit::select((self.local.report)().migrations, change)?;
        if change.setup.is_some() {
            // A finished bucket that was deleted since can be migrated again.
            let records = self.local.store.migrations().await?;
            report.buckets.retain(|it| records.iter().any(|record| record.bucket == it.bucket));
        }
        let known = self.local.rules.borrow().migrations.clone();
        let is_other = |doc: &MigrationDoc| doc.site != self.local.site || doc.from.endpoint != report.from;
        report.name = free_name(&report.name, |name| known.get(name).is_some_and(is_other));
        let name = report.name.clone();
        let old = self.local.documents.migration(&name).await.map_err(Error::Resources)?;
        let (spec, selected) = edit::apply(old, &self.local.site, &report, change)?;
        let resource = manifest("Migration", &name, &json!(spec));
        let value = judge_manifest(&resource).map_err(|error| Error::Invalid(error.to_string()))?;
        let Doc::Migration(MigrationDoc { mut buckets, .. }) = value else { unreachable!("it is a Migration") };
        if let Some(setup) = &change.setup {
            self.local
                .documents
                .put_secret(&edit::secret_name(&name), &setup.secret)
                .await
                .map_err(Error::Resources)?;
        }
        self.local.documents.put_migration(&name, resource).await.map_err(Error::Resources)?;
        self.local.wait_until_active(|now| now.migrations.get(&name).is_some_and(|doc| doc.buckets == buckets)).await?;
        buckets.retain(|bucket, _| selected.contains(bucket));
        Ok(Changed { name, buckets })
    }
}
