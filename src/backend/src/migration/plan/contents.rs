//! Counts the versions of a bucket, and those that need attention. Only one page of the listing is in memory at a time.
use super::Size;
use super::sample::{ListedVersion, Sample};
use crate::external::hidden::Suspects;
use crate::external::remote::{KEY_VERSIONS_MAX, PAGE_ENTRIES, Remote};
use crate::migration::error::Error;
use crate::migration::finding::{Finding, quoted};
use crate::s3;
use crate::s3::listing::{Entry, Marker};
use crate::s3::rest::Rest;
use isthmus_support::words::count;
use std::collections::{BTreeMap, BTreeSet};

/// The most keys that a finding shows as examples.
const EXAMPLES_MAX: usize = 3;
/// The most master keys that are reported by name.
const KEY_NAMES_MAX: usize = 50;

/// A reason why a version needs attention.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    CustomerKey,
    Archived,
    Tiered,
    /// The name of the master key, or empty for any.
    Encrypted(String),
    LongHistory,
    MetadataUnknown,
}

/// What a listing of a bucket has shown.
#[derive(Default)]
pub struct Contents {
    pub size: Size,
    /// A version on which permissions can be tested.
    pub readable: Option<ListedVersion>,
    /// The number of versions with each concern, and a few of their keys.
    concerns: BTreeMap<Concern, (u64, BTreeSet<String>)>,
    suspects: Suspects,
    last_key: String,
    versions_of_key: usize,
}

/// Lists all versions of a bucket, and adds the readable ones to `sample`.
pub async fn list(rest: &Rest, bucket: &str, is_minio: bool, sample: &mut Sample) -> Result<Contents, Error> {
    let remote = Remote { rest: rest.clone(), bucket: bucket.into(), server: Default::default() };
    let mut contents = Contents::default();
    let mut next = Some(Marker::default());
    while let Some(marker) = next {
        let mut page = remote.try_page("", &marker, PAGE_ENTRIES, if is_minio { "true" } else { "" }).await;
        // MinIO may list metadata that XML cannot hold.
        let lacks_metadata = is_minio && matches!(page, Err(s3::Error::Refused(_) | s3::Error::Unreadable(_)));
        if lacks_metadata {
            page = remote.try_page("", &marker, PAGE_ENTRIES, "").await;
        }
        let page = page.map_err(|error| {
            Error::reading(&format!("the versions in bucket {bucket}"), "s3:ListBucketVersions", error)
        })?;
        for entry in page.entries {
            if lacks_metadata {
                contents.note(Concern::MetadataUnknown, &entry.key);
            }
            if contents.add(&entry, is_minio) {
                let version = ListedVersion {
                    bucket: bucket.into(),
                    key: entry.key,
                    id: entry.store_id,
                    size_bytes: entry.size_bytes,
                };
                contents.readable.get_or_insert_with(|| version.clone());
                sample.add(version);
            }
        }
        next = page.next;
    }
    Ok(contents)
}

impl Contents {
    /// Counts an entry, and returns whether it has data that can be read.
    fn add(&mut self, entry: &Entry, is_minio: bool) -> bool {
        if self.last_key != entry.key {
            self.last_key.clone_from(&entry.key);
            self.versions_of_key = 0;
        }
        self.versions_of_key += 1;
        if self.versions_of_key == KEY_VERSIONS_MAX + 1 {
            self.note(Concern::LongHistory, &entry.key);
        }
        if is_minio {
            self.suspects.add(entry);
        }
        if entry.is_marker {
            self.size.delete_markers += 1;
            return false;
        }
        self.size.versions += 1;
        self.size.bytes = self.size.bytes.saturating_add(entry.size_bytes);
        let class = entry.storage_class.as_str();
        let is_archived = !is_minio && matches!(class, "GLACIER" | "DEEP_ARCHIVE");
        let master_key =
            if self.concerns.len() < KEY_NAMES_MAX { entry.kms_key.trim_start_matches("arn:aws:kms:") } else { "" };
        let concerns = [
            entry.has_customer_key.then_some(Concern::CustomerKey),
            is_archived.then_some(Concern::Archived),
            (!is_archived && !matches!(class, "" | "STANDARD" | "REDUCED_REDUNDANCY")).then_some(Concern::Tiered),
            entry.is_encrypted.then(|| Concern::Encrypted(master_key.into())),
        ];
        concerns.into_iter().flatten().for_each(|concern| self.note(concern, &entry.key));
        !entry.has_customer_key && !is_archived
    }

    fn note(&mut self, concern: Concern, key: &str) {
        let (number, examples) = self.concerns.entry(concern).or_default();
        *number += 1;
        if examples.len() < EXAMPLES_MAX {
            examples.insert(key.to_owned());
        }
    }

    pub fn findings(&self, subject: &str) -> Vec<Finding> {
        let findings = self.concerns.iter().map(|(concern, (number, examples))| {
            let noun = if *concern == Concern::LongHistory { "key" } else { "version" };
            let which = format!("{} (such as {})", count(number, noun), quoted(examples).unwrap_or_default());
            concern.finding(subject, &which)
        });
        let hidden = quoted(self.suspects.examples()).map(|examples| {
            let message = format!(
                "{} (such as {examples}) may hide other keys; if your applications use them as directories too, see the \
                 migration guide on hidden keys",
                count(self.suspects.count, "key")
            );
            Finding::warning("HiddenKeys", subject, message)
        });
        findings.chain(hidden).collect()
    }
}

impl Concern {
    fn finding(&self, subject: &str, which: &str) -> Finding {
        match self {
            Concern::CustomerKey => Finding::blocker(
                "CustomerKeys",
                subject,
                format!("{which} cannot be read without the client's key (SSE-C); move them to another bucket"),
            ),
            Concern::Archived => Finding::blocker(
                "Archived",
                subject,
                format!("{which} must be restored from the archive first; ignore this if that is done"),
            ),
            Concern::Tiered => Finding::warning(
                "Tiered",
                subject,
                format!("{which} in another tier or storage class will be stored on the local drives"),
            ),
            Concern::Encrypted(name) => {
                let named = if name.is_empty() { String::new() } else { format!(" named {name:?}") };
                let message = format!("store.encryption_keys_file needs a master key{named} to encrypt {which}");
                Finding::warning("MasterKeyNeeded", subject, message)
            }
            Concern::LongHistory => Finding::blocker(
                "TooManyVersions",
                subject,
                format!("{which} with more than {KEY_VERSIONS_MAX} versions cannot be copied; delete older versions"),
            ),
            Concern::MetadataUnknown => Finding::warning(
                "EncryptionUnknown",
                subject,
                format!("{which} could not be checked for encryption, because MinIO did not list their metadata"),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_that_cannot_be_read_are_reported_and_never_sampled() {
        let entry =
            |class: &str, has_customer_key| Entry { storage_class: class.into(), has_customer_key, ..Entry::default() };
        for (entry, is_minio, code, is_readable) in [
            (entry("STANDARD", true), true, "CustomerKeys", false),
            (entry("GLACIER", false), false, "Archived", false),
            (entry("GLACIER", false), true, "Tiered", true),
        ] {
            let mut contents = Contents::default();
            assert_eq!(contents.add(&entry, is_minio), is_readable);
            assert_eq!(contents.findings("b").iter().map(|finding| &finding.code).collect::<Vec<_>>(), [code]);
        }
    }
}
