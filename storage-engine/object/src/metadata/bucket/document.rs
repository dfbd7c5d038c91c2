//! Stores bucket configurations, such as tags, CORS, lifecycle, policy and notifications, as opaque text. The `s3`
//! module interprets them.
//!
//! Each configuration is a last-writer-wins register across sites, and deleting it counts as a write. A recreated
//! bucket starts without configurations.
use super::Buckets;
use super::configured::PREFIX;
use crate::metadata::system::document::{DocumentContent, RACES_MAX, SystemDocument, is_race};
use crate::{Bucket, Error};
use std::collections::BTreeMap;
use storage_core::restrictions::{Entry, Received};
use storage_core::shared_buckets::entry::Register;
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Order, Origin, Stamp};
pub use storage_protocol::bucket_document::{AppliedLifecycle, BucketDocument, DocumentKind, TEXT_BYTES_MAX};

/// Computes the new text of a bucket configuration from the old text. `None` means that it is not set.
pub type EditText<'a> = &'a (dyn Fn(Option<&str>) -> Option<String> + Sync);

/// A bucket configuration as it was read from its system object.
pub struct StoredDocument {
    pub document: BucketDocument,
    /// The value as a peer sent it, if it names users. A local write removes it.
    pub as_sent: Option<Register>,
    /// Whether its restrictions apply at the bucket's other sites. Those of an earlier release and of a one-time copy do not.
    pub is_for_peers: bool,
    /// Whether it is a one-time copy of another site's, although it has this site's stamp.
    is_copy: bool,
    /// Identifies this state of the system object, for compare-and-set.
    pub order: Order,
}

impl StoredDocument {
    pub(super) fn read(kind: DocumentKind, held: SystemDocument) -> Result<StoredDocument, Error> {
        let as_sent = held.content.fields.get(AS_SENT).map(|json| serde_json::from_str::<Register>(json)).transpose();
        let as_sent = as_sent.map_err(|_| Error::Corrupt(format!("cannot decode system object {}", held.key)))?;
        let is_for_peers = held.content.fields.contains_key(FOR_PEERS);
        let is_copy = held.content.fields.contains_key(COPY);
        Ok(StoredDocument { document: read(kind, &held)?, as_sent, is_for_peers, is_copy, order: held.order })
    }
}

/// The names of the fields in a configuration's system object.
const AS_SENT: &str = "as_sent";
const COPY: &str = "copy";
const FOR_PEERS: &str = "for_peers";
const TEXT: &str = "text";
const HLC: &str = "hlc";
const ORIGIN: &str = "origin";

pub(super) fn key(bucket: BucketId, kind: DocumentKind) -> String {
    format!("{PREFIX}{}/{}", bucket.0.as_simple(), kind.name())
}

impl Buckets {
    /// Returns the text of a bucket configuration, or `None` if it is not set.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn bucket_document(&self, bucket: &str, kind: DocumentKind) -> Result<Option<String>, Error> {
        Ok(self.stamped_document(bucket, kind).await?.and_then(|document| document.text))
    }

    /// Returns a bucket configuration with the time and origin of its last write, or `None` if it was never set.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn stamped_document(&self, bucket: &str, kind: DocumentKind) -> Result<Option<BucketDocument>, Error> {
        self.bucket_document_of(&self.bucket_to_read(bucket).await?, kind).await
    }

    /// Whether a configuration was written at this site, and is no copy of another site's.
    pub(crate) async fn is_own_document(&self, bucket: &Bucket, kind: DocumentKind) -> Result<bool, Error> {
        let held = self.system.document(&key(bucket.id, kind)).await?;
        let stored = held.map(|held| StoredDocument::read(kind, held)).transpose()?;
        Ok(stored.is_some_and(|it| !it.is_copy && it.document.stamp.origin == self.system.origin))
    }

    /// Returns the restrictions of other sites that are in force in a bucket.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn restrictions_in_force(&self, bucket: &str) -> Result<Vec<Entry>, Error> {
        let received = Received::parse(self.bucket_document(bucket, DocumentKind::Restrictions).await?.as_deref());
        let mut in_force = Vec::new();
        if received.entries().is_empty() {
            return Ok(in_force);
        }
        for (kind, own_kind) in DocumentKind::RESTRICTING {
            let written = self.stamped_document(bucket, own_kind).await?.map(|own| own.stamp.hlc.bits());
            let entries = received.entries().iter().filter(|it| it.restriction.kind == kind && it.is_in_force(written));
            in_force.extend(entries.cloned());
        }
        Ok(in_force)
    }

    /// Returns the configurations of a bucket that the replicator reads, including deleted ones.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn bucket_documents(&self, bucket: &str) -> Result<Vec<BucketDocument>, Error> {
        let bucket = self.bucket_by_name(bucket).await?;
        let mut all = Vec::new();
        if self.unconfigured.contains(bucket.id) {
            return Ok(all);
        }
        for kind in DocumentKind::ALL.into_iter().filter(|kind| kind.is_for_replicator()) {
            all.extend(self.bucket_document_of(&bucket, kind).await?);
        }
        self.unconfigured.set(bucket.id, all.is_empty());
        Ok(all)
    }

    /// Sets a bucket configuration, or deletes it if the text is `None`.
    ///
    /// # Errors
    /// - [`Error::NoSuchBucket`].
    /// - [`Error::Invalid`]: the text exceeds [`TEXT_BYTES_MAX`](crate::bucket::document::TEXT_BYTES_MAX).
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The change may still take effect.
    pub async fn set_bucket_document(
        &self,
        bucket: &str,
        kind: DocumentKind,
        text: Option<String>,
    ) -> Result<(), Error> {
        self.edit_bucket_document(bucket, kind, &|_| text.clone()).await
    }

    /// Updates a bucket configuration with `edit`, using compare-and-set so that no concurrent edit is lost.
    ///
    /// # Errors
    /// As [`Self::set_bucket_document`].
    pub async fn edit_bucket_document(
        &self,
        bucket: &str,
        kind: DocumentKind,
        edit: EditText<'_>,
    ) -> Result<(), Error> {
        self.edit_document(bucket, kind, edit, FOR_PEERS).await
    }

    /// Sets a one-time copy of another site's configuration. It restricts no other site, or it would outlast the original there.
    ///
    /// # Errors
    /// As [`Self::set_bucket_document`].
    pub async fn copy_bucket_document(
        &self,
        bucket: &str,
        kind: DocumentKind,
        text: Option<String>,
    ) -> Result<(), Error> {
        self.edit_document(bucket, kind, &|_| text.clone(), COPY).await
    }

    async fn edit_document(
        &self,
        bucket: &str,
        kind: DocumentKind,
        edit: EditText<'_>,
        mark: &str,
    ) -> Result<(), Error> {
        let write = |held: Option<&BucketDocument>| {
            let above = held.map_or(Hlc::ZERO, |held| held.stamp.hlc);
            let stamp = Stamp::new(self.system.sets.clock.stamp(above), self.system.origin.clone());
            Some(BucketDocument { kind, stamp, text: edit(held.and_then(|held| held.text.as_deref())) })
        };
        self.change_document(bucket, kind, &write, mark).await.map(|_| ())
    }

    /// Merges a bucket configuration from another site with the local one: the last writer wins. Returns whether the
    /// other site's configuration is now in effect.
    ///
    /// # Errors
    /// As [`Self::set_bucket_document`].
    pub async fn join_bucket_document(&self, bucket: &str, document: BucketDocument) -> Result<bool, Error> {
        if self.stored_bucket(bucket).await?.check_undeclared_document(document.kind).is_err() {
            return Ok(false);
        }
        let write =
            |held: Option<&BucketDocument>| held.is_none_or(|held| document.wins_over(held)).then(|| document.clone());
        self.change_document(bucket, document.kind, &write, FOR_PEERS).await
    }

    /// Replaces a bucket configuration with the result of `change`, unless that is `None`. Returns whether it was
    /// written.
    async fn change_document(
        &self,
        name: &str,
        kind: DocumentKind,
        change: &(dyn Fn(Option<&BucketDocument>) -> Option<BucketDocument> + Sync),
        mark: &str,
    ) -> Result<bool, Error> {
        let bucket = self.bucket_by_name(name).await?;
        for _ in 0..RACES_MAX {
            let held = self.stored_document(&bucket, kind).await?;
            let Some(document) = change(held.as_ref().map(|(document, _)| document)) else { return Ok(false) };
            if document.text.as_ref() != held.as_ref().and_then(|(held, _)| held.text.as_ref()) {
                self.stored_bucket(name).await?.check_undeclared_document(kind)?;
            }
            if document.text.as_ref().is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
                let why = format!("the bucket's {} exceeds the limit of {TEXT_BYTES_MAX} bytes", kind.name());
                return Err(Error::Invalid(why));
            }
            let seen = held.map(|(_, order)| order);
            match self.swap_configuration(&bucket, &document, None, Some(mark), seen.as_ref()).await {
                Err(err) if is_race(&err) => {}
                Err(err) => return Err(err),
                Ok(()) => return self.confirm_bucket(&bucket).await.map(|()| true),
            }
        }
        Err(Error::unavailable(format!(
            "the {} of bucket {name} is being modified concurrently; retry the request",
            kind.name()
        )))
    }

    /// Returns the last written value of a bucket configuration, or `None` if it was never set.
    pub(crate) async fn bucket_document_of(
        &self,
        bucket: &Bucket,
        kind: DocumentKind,
    ) -> Result<Option<BucketDocument>, Error> {
        Ok(self.stored_document(bucket, kind).await?.map(|(document, _)| document))
    }

    /// Reads all configurations of a bucket in one scan.
    pub async fn stored_documents(&self, bucket: BucketId) -> Result<BTreeMap<DocumentKind, StoredDocument>, Error> {
        let prefix = format!("{PREFIX}{}/", bucket.0.as_simple());
        let mut all = BTreeMap::new();
        for held in self.system.documents(&prefix).await? {
            let Some(kind) = DocumentKind::named(&held.key[prefix.len()..]) else { continue };
            all.insert(kind, StoredDocument::read(kind, held)?);
        }
        Ok(all)
    }

    /// Writes a configuration, if the stored one is still in the state `seen`. The bucket need not exist yet.
    pub async fn swap_bucket_document(
        &self,
        bucket: &Bucket,
        document: &BucketDocument,
        as_sent: Option<&Register>,
        seen: Option<&Order>,
    ) -> Result<(), Error> {
        self.swap_configuration(bucket, document, as_sent, Some(FOR_PEERS), seen).await
    }

    /// Gives a bucket that is created again a configuration exactly as it was.
    pub(crate) async fn revive_document(&self, bucket: &Bucket, stored: &StoredDocument) -> Result<(), Error> {
        let mark = if stored.is_copy { Some(COPY) } else { stored.is_for_peers.then_some(FOR_PEERS) };
        self.swap_configuration(bucket, &stored.document, stored.as_sent.as_ref(), mark, None).await
    }

    /// `mark` is the field `FOR_PEERS` or `COPY`. A configuration of an earlier release has neither.
    async fn swap_configuration(
        &self,
        bucket: &Bucket,
        document: &BucketDocument,
        as_sent: Option<&Register>,
        mark: Option<&str>,
        seen: Option<&Order>,
    ) -> Result<(), Error> {
        if document.kind.is_for_replicator() {
            self.unconfigured.set(bucket.id, false);
        }
        Box::pin(self.keep_document(bucket, document.kind, document.stamp.hlc)).await?;

        let mut content = write(document);
        content.fields.extend(as_sent.map(|value| (AS_SENT.to_owned(), serde_json::json!(value).to_string())));
        content.fields.extend(mark.map(|mark| (mark.to_owned(), String::new())));
        let _changing = self.system.sets.activity.changing(&bucket.name);
        let swapped = self.system.swap_document(&key(bucket.id, document.kind), seen, Some(&content)).await;
        if matches!(document.kind, DocumentKind::Lifecycle | DocumentKind::Restrictions) {
            self.lifecycles.forget(bucket.id);
        }
        swapped.map(drop)
    }

    async fn stored_document(
        &self,
        bucket: &Bucket,
        kind: DocumentKind,
    ) -> Result<Option<(BucketDocument, Order)>, Error> {
        let held = self.system.document(&key(bucket.id, kind)).await?;
        held.map(|held| read(kind, &held).map(|document| (document, held.order))).transpose()
    }
}

fn write(document: &BucketDocument) -> DocumentContent {
    let stamp = &document.stamp;
    let mut fields = BTreeMap::from([
        (HLC.to_owned(), stamp.hlc.bits().to_string()),
        (ORIGIN.to_owned(), stamp.origin.as_str().to_owned()),
    ]);
    fields.extend(document.text.clone().map(|text| (TEXT.to_owned(), text)));
    DocumentContent { fields, ..DocumentContent::default() }
}

fn read(kind: DocumentKind, held: &SystemDocument) -> Result<BucketDocument, Error> {
    let fields = &held.content.fields;
    let broken = |what: &str| Error::Corrupt(format!("cannot decode system object {} ({what})", held.key));
    let hlc = fields.get(HLC).and_then(|bits| bits.parse().ok()).ok_or_else(|| broken(HLC))?;
    let origin = fields.get(ORIGIN).ok_or_else(|| broken(ORIGIN))?;
    let stamp = Stamp::new(Hlc::from_bits(hlc), Origin::new(origin));
    Ok(BucketDocument { kind, stamp, text: fields.get(TEXT).cloned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Versioning;
    use crate::fixture::Set;
    use std::assert_matches;

    fn written(at: u64, origin: &str, text: Option<&str>) -> BucketDocument {
        let stamp = Stamp::new(Hlc::from_millis(at), Origin::new(origin));
        BucketDocument { kind: DocumentKind::Cors, stamp, text: text.map(str::to_owned) }
    }

    #[tokio::test]
    async fn the_last_writer_wins_wherever_it_wrote_and_removing_is_writing() {
        let set = Set::new();
        let objects = set.start();
        objects.buckets.create_bucket("abc", Versioning::Enabled).await.unwrap();
        let text = async || objects.buckets.bucket_document("abc", DocumentKind::Cors).await.unwrap();
        let join = async |document| objects.buckets.join_bucket_document("abc", document).await.unwrap();
        assert_eq!(text().await, None);
        assert_eq!(objects.buckets.bucket_documents("abc").await.unwrap(), []);
        assert!(join(written(10, "b", Some("b10"))).await);
        assert!(!join(written(10, "b", Some("b10"))).await, "the same once more");
        assert!(!join(written(9, "c", Some("c9"))).await, "an older one");
        assert!(!join(written(10, "a", Some("a10"))).await, "as old, of a lesser site");
        assert_eq!(text().await.as_deref(), Some("b10"));
        assert!(join(written(11, "a", None)).await);
        assert_eq!(text().await, None);
        assert!(!join(written(10, "b", Some("b10"))).await, "what was removed stays removed");
        objects.buckets.set_bucket_document("abc", DocumentKind::Cors, Some("here".into())).await.unwrap();
        assert!(!join(written(11, "z", Some("z11"))).await, "a local writing stands above what it has seen");
        assert_eq!(
            set.start().buckets.bucket_document("abc", DocumentKind::Cors).await.unwrap().as_deref(),
            Some("here")
        );
        assert_eq!(objects.buckets.bucket_documents("abc").await.unwrap().len(), 1);
        let huge = Some("x".repeat(TEXT_BYTES_MAX + 1));
        assert_matches!(
            objects.buckets.set_bucket_document("abc", DocumentKind::Tags, huge).await,
            Err(Error::Invalid(_))
        );
    }

    #[tokio::test]
    async fn neither_a_copy_nor_a_configuration_of_an_earlier_release_is_for_peers_until_it_is_set_again() {
        let objects = Set::new().start();
        let bucket = objects.buckets.create_bucket("abc", Versioning::Enabled).await.unwrap();
        let is_for_peers =
            async || objects.buckets.stored_documents(bucket.id).await.unwrap()[&DocumentKind::Cors].is_for_peers;

        let earlier = write(&written(10, "a", Some("a10")));
        objects.system.put_document(&key(bucket.id, DocumentKind::Cors), &earlier).await.unwrap();
        assert!(!is_for_peers().await);
        objects.buckets.set_bucket_document("abc", DocumentKind::Cors, Some("a10".into())).await.unwrap();
        assert!(is_for_peers().await);
        objects.buckets.copy_bucket_document("abc", DocumentKind::Cors, Some("copy".into())).await.unwrap();
        assert!(!is_for_peers().await);
    }

    #[tokio::test]
    async fn a_copy_is_not_the_sites_own_configuration_until_it_is_set_again() {
        let objects = Set::new().start();
        let bucket = objects.buckets.create_bucket("abc", Versioning::Enabled).await.unwrap();
        objects.buckets.copy_bucket_document("abc", DocumentKind::Cors, Some("copy".into())).await.unwrap();
        assert!(!objects.buckets.is_own_document(&bucket, DocumentKind::Cors).await.unwrap());
        objects.buckets.set_bucket_document("abc", DocumentKind::Cors, Some("copy".into())).await.unwrap();
        assert!(objects.buckets.is_own_document(&bucket, DocumentKind::Cors).await.unwrap());
    }

    #[tokio::test]
    async fn a_bucket_made_again_has_none_of_the_documents_of_the_first() {
        let objects = Set::new().start();
        objects.buckets.create_bucket("abc", Versioning::Enabled).await.unwrap();
        objects.buckets.set_bucket_document("abc", DocumentKind::Policy, Some("{}".into())).await.unwrap();
        objects.bucket_admin.delete_bucket("abc").await.unwrap();
        let gone = objects.buckets.set_bucket_document("abc", DocumentKind::Policy, None).await;
        assert_matches!(gone, Err(Error::NoSuchBucket(_)));
        objects.buckets.create_bucket("abc", Versioning::Enabled).await.unwrap();
        assert_eq!(objects.buckets.bucket_document("abc", DocumentKind::Policy).await.unwrap(), None);
    }
}
