//! [`ScrubPage`]: verifies the shards of a page of one drive's records, and returns only the records that need attention.
//!
//! Nothing is pinned meanwhile, so a shard that is freed looks damaged. The scrubber checks each finding again.
use super::shard::Shard;
use serde::{Deserialize, Serialize};
use storage_drive::interface::{Drive, RequestError};
use storage_drive::{self as drive, Logged, Lsn};
use storage_model::record::{BucketId, EncodedRecord, Record};
use uuid::Uuid;

/// The changes or keys of one page.
pub(crate) const PAGE: usize = 100;

/// A page of the records that a drive has of one bucket.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ScrubPage {
    pub(crate) bucket: Uuid,
    pub(crate) start: PageStart,
    /// Whether the shards of permanently deleted versions are verified too.
    pub(crate) keeps_purged: bool,
    /// The number of drives in the erasure set.
    pub(crate) drives: usize,
    /// Whether intact versions are returned too, because another pool may have a second record of them. Each drive returns
    /// its share of the keys.
    pub(crate) returns_share: bool,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PageStart {
    /// The changes in the drive's change feed after one LSN, and up to another.
    Log { after: Lsn, through: Lsn },
    /// The versions that the drive received by catching up, from the key after this one. Its change feed leaves those out, so
    /// they are found by a scan of its index.
    Late { after: Option<String> },
}

/// What a page contained.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PageReport {
    /// Where the next page starts, or `None` after the last one.
    pub(crate) next: Option<PageStart>,
    /// The number of live versions with data, and their size.
    pub(crate) versions: i64,
    pub(crate) bytes: i64,
    /// The records with a damaged or absent shard.
    #[serde(with = "hexadecimal")]
    pub(crate) damaged: Vec<EncodedRecord>,
    /// The drive's share of the live versions, if it was requested.
    #[serde(with = "hexadecimal")]
    pub(crate) share: Vec<EncodedRecord>,
}

impl ScrubPage {
    /// Reads the page and all its shards from the drive.
    pub(super) async fn verify(&self, drive: &dyn Drive) -> Result<PageReport, RequestError> {
        let (records, next) = match &self.start {
            PageStart::Log { after, through } => self.read_log(drive, *after, *through).await?,
            PageStart::Late { after } => self.read_late(drive, after.as_deref()).await?,
        };

        let mut report = PageReport { next, ..PageReport::default() };
        for record in records {
            if record.version.is_live() && !record.blobs.is_empty() {
                report.versions += 1;
                report.bytes += record.blobs.iter().map(|blob| blob.size_bytes.cast_signed()).sum::<i64>();
            }
            if self.returns_share && record.version.is_live() && self.responsible_slot(&record) == drive.slot() {
                report.share.push(record.clone());
            }
            if self.has_damage(drive, &record).await? {
                report.damaged.push(record);
            }
        }
        Ok(report)
    }

    async fn read_log(&self, drive: &dyn Drive, after: Lsn, through: Lsn) -> Result<Records, RequestError> {
        let mut page = drive.tail(BucketId(self.bucket), after, PAGE).await?;
        page.retain(|logged| logged.lsn <= through);
        let next = page.get(PAGE - 1).map(|last| PageStart::Log { after: last.lsn, through });
        Ok((page.into_iter().map(|Logged { record, .. }| record).collect(), next))
    }

    async fn read_late(&self, drive: &dyn Drive, after: Option<&str>) -> Result<Records, RequestError> {
        let bucket = BucketId(self.bucket);
        let page = drive.scan(bucket, "", after, PAGE).await?;
        let keys: Option<Vec<_>> = page.iter().map(|head| head.key().zip(head.view())).collect();
        let keys =
            keys.ok_or_else(|| drive::Error::Corrupt { slot: drive.slot(), what: "an entry of the index".into() })?;
        let next = keys.last().map(|(last, _)| PageStart::Late { after: Some(last.clone()) });

        let mut late = Vec::new();
        for (key, newest) in keys {
            let view = if newest.rest.is_some() { drive.read_key(bucket, &key).await? } else { newest };
            late.extend(view.records.into_iter().filter(|record| record.is_late));
        }
        Ok((late, next))
    }

    fn responsible_slot(&self, record: &Record) -> usize {
        let hash = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, record.key().as_bytes());
        hash as usize % self.drives.max(1)
    }

    async fn has_damage(&self, drive: &dyn Drive, record: &Record) -> Result<bool, RequestError> {
        let is_purged = record.version.purged().is_some();
        let was_given_shards = record.missing & (1 << drive.slot()) == 0;
        if !was_given_shards || (is_purged && !self.keeps_purged) {
            return Ok(false);
        }

        for blob in &record.blobs {
            let Some(shard) = Shard::of(blob, drive, self.drives) else { continue };
            let damage = shard.verify().await?;
            // The drive may have freed the shards of a version that is permanently deleted.
            let was_freed = damage.is_absent && is_purged;
            if damage.count() > 0 && !was_freed {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The records of a page, and the start of the next one.
type Records = (Vec<EncodedRecord>, Option<PageStart>);

/// Records as a list of hexadecimal strings.
mod hexadecimal {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use storage_model::record::EncodedRecord;

    pub(super) fn serialize<S: Serializer>(records: &[EncodedRecord], out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(records.iter().map(|record| hex::encode(record.bytes())))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<EncodedRecord>, D::Error> {
        let decode = |text: String| -> Result<EncodedRecord, D::Error> {
            EncodedRecord::from_bytes(&hex::decode(text).map_err(D::Error::custom)?).map_err(D::Error::custom)
        };
        Vec::<String>::deserialize(input)?.into_iter().map(decode).collect()
    }
}
