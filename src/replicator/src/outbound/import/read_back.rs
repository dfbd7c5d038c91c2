//! Makes sure that a migration's copy has the writes that the store has acknowledged, even those that no listing shows.
use super::{Error, Import, KEYS_AT_ONCE};
use futures::FutureExt;
use futures::future::try_join_all;
use isthmus_backend::external::row::NULL;
use isthmus_backend::external::{problem, version_id_of};
use isthmus_backend::source::Source;
use std::collections::BTreeMap;
use storage_model::version::{Version, VersionId};
use storage_object::migration::Receipt;

fn store_id(receipt: &Receipt) -> &str {
    if receipt.version_id.is_empty() { NULL } else { &receipt.version_id }
}

pub(crate) fn local_id(receipt: &Receipt) -> VersionId {
    version_id_of(&receipt.key, store_id(receipt))
}

impl Import {
    /// Copies the versions that these receipts name, unless the source no longer has them. Returns the keys for which that
    /// has failed.
    pub(crate) async fn read_back(&self, receipts: &[Receipt]) -> Result<Vec<String>, Error> {
        let mut keys = BTreeMap::<&str, Vec<&Receipt>>::new();
        receipts.iter().for_each(|receipt| keys.entry(&receipt.key).or_default().push(receipt));
        let keys = Vec::from_iter(keys);
        let mut missing = Vec::new();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            let reads: Vec<_> = keys.iter().map(|(key, receipts)| self.read_key_back(key, receipts).boxed()).collect();
            let copied = try_join_all(reads).await?;
            missing.extend(
                keys.iter().zip(copied).filter(|(_, is_copied)| !is_copied).map(|((key, _), _)| key.to_string()),
            );
        }
        Ok(missing)
    }

    async fn read_key_back(&self, key: &str, receipts: &[&Receipt]) -> Result<bool, Error> {
        let external = self.importer.remote.open().await.map_err(Error::Source)?;
        let deletes = external.known_deletes(&self.importer.source_bucket);
        let mut is_known = true;
        for receipt in receipts {
            if let Some((deletes, millis)) = deletes.as_ref().zip(receipt.deleted_at) {
                deletes.note(key, local_id(receipt), millis);
                is_known = is_known && self.records(receipt).await?.iter().all(Option::is_none);
                continue;
            }
            let is_written =
                |version: &Version| !version.id.is_null() || version.birth.iter().any(|it| it.etag == receipt.etag);
            is_known =
                is_known && self.records(receipt).await?.iter().all(|side| side.as_ref().is_some_and(is_written));
        }
        if is_known {
            return Ok(true);
        }
        // The receipt for a change of tags does not say where its version belongs in the key's history.
        let created = receipts.iter().filter(|receipt| !receipt.is_update);
        match self.importer.look_up(key, created.map(|receipt| store_id(receipt).into()).collect()).await {
            Err(error) if problem::affects_one_key(&error) => return Ok(false),
            looked => looked.map_err(Error::Source)?,
        }
        self.repair(&[self.importer.compare_key(&self.settings, key).await?]).await?;
        for receipt in receipts {
            if let [Some(_), None] = self.records(receipt).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the catalog's record and the local record of a receipt's version, if they are live.
    async fn records(&self, receipt: &Receipt) -> Result<[Option<Version>; 2], Error> {
        let bucket = &self.view.rule.bucket;
        let listed = self.importer.stat(bucket, &receipt.key, local_id(receipt)).await.map_err(Error::Source)?;
        let local = self.shared.store.stat(bucket, &receipt.key, local_id(receipt)).await.map_err(Error::Local)?;
        Ok([listed, local].map(|record| record.filter(Version::is_live)))
    }
}
