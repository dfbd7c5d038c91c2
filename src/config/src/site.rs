//! The configuration of a site, which runs a store and a replicator in one process. It combines the `store` section of
//! `config/store.rs` with the keys of `config/replicator.rs`.
use super::store::{self, StoreFile};
use super::{Problems, replicator};
use schemars::{JsonSchema, Schema};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// Settings of a site. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Settings {
    pub store: storage_services::config::Settings,
    /// Whether to accept requests as MinIO does, or `None` to decide for each bucket.
    pub minio_compatibility: Option<bool>,
    /// The directory for the drives' indexes, or `None` if each drive holds its own.
    pub index_dir: Option<PathBuf>,
    pub replicator: replicator::Settings,
}

/// The configuration file as deserialized. The doc comments of its fields become the configuration reference.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = without_journal_in_store)]
pub struct File {
    /// The object store: drives, S3 endpoint, users and buckets.
    store: StoreFile,
    #[serde(flatten)]
    replicator: replicator::File,
}

/// Removes `journal_in_store` from a site's schema, because only a separate replicator has this key. A file is checked against
/// the schema before it is deserialized.
fn without_journal_in_store(schema: &mut Schema) {
    if let Some(serde_json::Value::Object(keys)) = schema.ensure_object().get_mut("properties") {
        keys.remove("journal_in_store");
    }
}

impl super::File for File {
    type Settings = Settings;

    fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Settings {
        let minio_compatibility = self.store.minio_compatibility;
        let index_dir = self.store.index_dir.as_ref().map(|dir| base.join(dir));
        let store = self.store.resolve(base, problems);
        let replicator = self.replicator.settings(base, problems);
        let mut listeners = vec![
            ("store.s3_listen", store.s3_listen),
            ("peer_listen", replicator.peer_listen),
            ("admin_listen", replicator.admin_listen),
        ];
        listeners.extend(store.console.as_ref().map(|console| ("store.console.listen", console.listen)));
        problems.distinct(&listeners);
        Settings { store, minio_compatibility, index_dir, replicator }
    }

    fn missing(settings: &Settings) -> Vec<(&'static str, String)> {
        let mut missing = replicator::missing(&settings.replicator);
        missing.extend(store::missing_files(&settings.store));
        missing.extend(store::missing_index_dir(settings.index_dir.as_deref()));
        missing
    }
}
