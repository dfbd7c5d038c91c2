//! Reads a bucket's settings, and creates a bucket from the settings of another store's bucket, on behalf of the
//! replicator.
//!
//! It is part of the `s3` module because it validates settings as the S3 API does, and because a policy change must go
//! through the cache that authorizes requests.
pub(super) mod digest;
pub mod endpoint;
mod mirror;
pub mod settings;

use super::form::{self, Source};
use super::sharing::BucketSharing;
use super::{inventory, restrictions, setting};
use crate::handler::S3Handler;
use crate::security::rules::read_policy;
use serde_json::json;
use settings::{
    BucketChange, BucketOwner, BucketSettings, Fingerprint, ProvisionAnswer, ProvisionRequest, Restrictions,
};
use std::collections::BTreeMap;
use storage_core::lifecycle::TransitionMinimum;
use storage_core::{shared_buckets, team_buckets};
use storage_object::bucket::document::StoredDocument;
use storage_object::{Bucket, DocumentKind, Error, Quota, Versioning};
use storage_services::account::AccountRequest;

/// The number of buckets whose inventory configurations are read concurrently.
const READS_AT_ONCE: usize = 32;
/// The purpose of a reserved bucket that its class keeps at this site.
pub const LOCAL_CLASS_PURPOSE: &str = "a BucketClass without peers";

/// Answers [`ProvisionRequest`]s.
pub struct Provisioner {
    pub(crate) handler: S3Handler,
    /// The configured bucket of the audit log.
    pub(crate) audit_bucket: Option<String>,
    pub(crate) domains: Vec<String>,
    pub(crate) listen: std::net::SocketAddr,
    /// The directory of the S3 listener's certificate.
    pub(crate) tls_directory: Option<std::path::PathBuf>,
    pub(crate) console: Option<storage_services::config::ConsoleSettings>,
    pub(crate) sharing: BucketSharing,
}

impl Provisioner {
    /// Answers one request.
    ///
    /// # Errors
    /// [`Error::Invalid`] names a setting that this store cannot apply, and nothing was changed. [`Error::BucketExists`] if the
    /// bucket to create exists. After [`Error::Unavailable`] a change may have been applied in part.
    pub async fn answer(&self, request: ProvisionRequest) -> Result<ProvisionAnswer, Error> {
        let mut answer = ProvisionAnswer::default();
        match request {
            ProvisionRequest::Describe { bucket } => {
                answer.settings = self.describe(&bucket).await?;
                answer.reserved = self.reserved(&[]).await?;
                answer.buckets = vec![bucket];
            }
            ProvisionRequest::List => {
                answer.buckets =
                    self.handler.objects.buckets.list().await?.into_iter().map(|bucket| bucket.name).collect();
                answer.reserved = self.reserved(&answer.buckets).await?;
            }
            ProvisionRequest::Change(change) => {
                self.change(&change).await?;
                if !change.is_dry_run {
                    answer.settings = self.describe(&change.bucket).await?;
                }
            }
            ProvisionRequest::Mirror(wanted) => {
                answer.skipped = Box::pin(mirror::apply(&self.handler, &wanted)).await?
            }
            ProvisionRequest::Fingerprints { salt } => answer.fingerprints = self.fingerprints(&salt).await?,
        }
        Ok(answer)
    }

    async fn describe(&self, name: &str) -> Result<Option<BucketSettings>, Error> {
        let objects = &self.handler.objects;
        let bucket = match objects.buckets.bucket_to_read(name).await {
            Err(Error::NoSuchBucket(_)) => return Ok(None),
            bucket => bucket?,
        };
        let mut settings = BucketSettings {
            id: id_of(&bucket),
            versioned: bucket.versioning == Versioning::Enabled,
            is_versioning_automatic: !bucket.keeps_versions(),
            object_lock: bucket.lock.is_some(),
            owner: Some(self.owner(&bucket)),
            default_retention: setting::retention_of(&bucket),
            default_encryption: setting::encryption_of(&bucket).transpose()?,
            restricts_public_policy: self.handler.book.of(objects, name).await?.block.restrict_public_buckets
                == Some(true),
            ..BucketSettings::default()
        };
        let quota = (bucket.quota != Quota::default()).then_some((bucket.quota.bytes, bucket.quota.objects));
        let values = [
            ("default retention", json!(settings.default_retention)),
            ("default encryption", json!(settings.default_encryption)),
            ("quota", json!(quota)),
        ];
        let values = values.iter().filter(|(_, value)| !value.is_null());
        settings.digests = values.map(|(name, value)| ((*name).to_owned(), digest::of(value))).collect();
        let recreated = self.handler.accounts.now().recreated.clone();
        let documents = objects.buckets.stored_documents(bucket.id).await?;
        settings.restrictions = Some(self.restrictions(name, &documents).await?);
        for (kind, stored) in documents {
            let Some(text) = recreated.text_of(stored.document) else { continue };
            settings.digests.extend(digest::of_configuration(kind, &text).map(|(name, digest)| (name.into(), digest)));
            if kind == DocumentKind::Lifecycle {
                let minimum = TransitionMinimum::read(&text).ok();
                settings.transition_minimum = minimum.map(|minimum| minimum.map_or("", TransitionMinimum::name).into());
            }
            settings.texts.extend(setting::copyable().find(|it| it.1 == kind).map(|(copyable, _)| (copyable, text)));
        }
        Ok(Some(settings))
    }

    /// Summarizes the restrictions that are in force in a bucket with these configurations.
    async fn restrictions(
        &self,
        name: &str,
        documents: &BTreeMap<DocumentKind, StoredDocument>,
    ) -> Result<BTreeMap<String, Restrictions>, Error> {
        let mut all = BTreeMap::<String, Restrictions>::new();
        for (kind, document_kind) in DocumentKind::RESTRICTING {
            let Some(text) = documents.get(&document_kind).and_then(|it| it.document.text.as_deref()) else { continue };
            let summary = all.entry(kind.setting().into()).or_default();
            summary.own.extend(restrictions::items(kind, name, text).iter().map(digest::of));
            summary.has_local_parts = restrictions::has_local_parts(kind, text);
            if document_kind == DocumentKind::Policy {
                // A statement grants nothing to a user who has been deleted since.
                let current = self.handler.accounts.now().recreated.text_of(documents[&document_kind].document.clone());
                summary.allowed = current.map(|text| digest::of(&restrictions::allowed(name, &text)));
            }
        }
        if !documents.contains_key(&DocumentKind::Restrictions) {
            return Ok(all);
        }

        for entry in Box::pin(self.handler.objects.buckets.restrictions_in_force(name)).await? {
            let it = entry.restriction;
            let items = restrictions::items(it.kind, &it.bucket, it.text.as_deref().unwrap_or_default());
            all.entry(it.kind.setting().into()).or_default().received.extend(items.iter().map(digest::of));
        }
        Ok(all)
    }

    fn owner(&self, bucket: &Bucket) -> BucketOwner {
        let recorded = self.handler.accounts.now().recreated.owner(bucket);
        let name = recorded.as_deref().unwrap_or(&self.handler.first_user);
        BucketOwner {
            name: name.to_owned(),
            is_recorded: bucket.owner.is_some(),
            is_first_user: name == &*self.handler.first_user,
            is_user: self.is_user(name),
        }
    }

    fn is_user(&self, name: &str) -> bool {
        self.handler.accounts.now().users.by_name(name).is_some()
    }

    async fn reserved(&self, buckets: &[String]) -> Result<BTreeMap<String, String>, Error> {
        let mut reserved = BTreeMap::new();
        for batch in buckets.chunks(READS_AT_ONCE) {
            let mut reads = Vec::new();
            for bucket in batch {
                reads.push(self.handler.objects.buckets.bucket_document(bucket, DocumentKind::Inventories));
            }
            for text in futures::future::join_all(reads).await {
                let text = match text {
                    Err(Error::NoSuchBucket(_)) => continue,
                    text => text?,
                };
                let destinations = inventory::destinations(text.as_deref());
                reserved.extend(destinations.into_iter().map(|name| (name, "inventory reports".to_owned())));
            }
        }
        for name in buckets {
            if self.handler.objects.buckets.stored_bucket(name).await.is_ok_and(|held| held.stays_here()) {
                reserved.insert(name.clone(), LOCAL_CLASS_PURPOSE.to_owned());
            }
        }
        reserved.extend(self.audit_bucket.clone().map(|name| (name, settings::AUDIT_PURPOSE.to_owned())));
        Ok(reserved)
    }

    /// Validates the whole change before it writes anything.
    async fn change(&self, change: &BucketChange) -> Result<(), Error> {
        let BucketChange { bucket: name, source, .. } = change;
        let handler = &self.handler;
        let mut documents = Vec::new();
        for (copyable, kind) in setting::copyable() {
            let Some(text) = source.texts.get(&copyable) else { continue };
            let what = copyable.name();
            let invalid = |why: &str| Error::Invalid(format!("cannot set the {what} of bucket {name}: {why}"));
            form::check(kind, text, Source::Operator(handler, name)).map_err(|why| invalid(&why.to_string()))?;
            if kind == DocumentKind::Policy && read_policy(text, name).is_ok_and(|policy| policy.is_public()) {
                self.check_public_policy(change).await?.map_err(invalid)?;
            }
            documents.push((kind, Some(text.clone())));
        }
        let (held, wanted) = match &change.existing_id {
            None => (None, Bucket { owner: self.new_owner(source), ..setting::new_bucket(handler, name, source)? }),
            Some(id) => {
                let held = handler.objects.buckets.bucket_to_read(name).await?;
                if id_of(&held) != *id {
                    return Err(Error::Conflict(format!("bucket {name} was deleted and created again; try again")));
                }
                let is_requested_at_source = source.versioned && !source.is_versioning_automatic;
                let is_versioning_requested = held.is_versioning_requested || is_requested_at_source;
                (Some(held.clone()), Bucket { versioning: Versioning::Enabled, is_versioning_requested, ..held })
            }
        };
        if change.is_dry_run { Ok(()) } else { Box::pin(setting::write(handler, held, wanted, documents, true)).await }
    }

    /// A copied policy must not admit anonymous clients that either bucket keeps out.
    async fn check_public_policy(&self, change: &BucketChange) -> Result<Result<(), &'static str>, Error> {
        let block = match change.existing_id {
            Some(_) => self.handler.book.of(&self.handler.objects, &change.bucket).await?.block.clone(),
            None => Default::default(),
        };
        Ok(if block.block_public_policy == Some(true) {
            Err("the policy is public, and the bucket has BlockPublicPolicy enabled")
        } else if change.source.restricts_public_policy && block.restrict_public_buckets != Some(true) {
            Err("the policy is public, and only the source bucket has RestrictPublicBuckets; enable that setting \
                 on this bucket first")
        } else {
            Ok(())
        })
    }

    /// The source's first user becomes this store's first user, unless a user of the same name exists here.
    fn new_owner(&self, source: &BucketSettings) -> Option<String> {
        let owner = source.owner.as_ref().filter(|owner| owner.is_recorded)?;
        let is_renamed = owner.is_first_user && !self.is_user(&owner.name);
        Some(if is_renamed { self.handler.first_user.to_string() } else { owner.name.clone() })
    }

    async fn fingerprints(&self, salt: &str) -> Result<Vec<Fingerprint>, Error> {
        let S3Handler { objects, accounts, .. } = &self.handler;
        let list = accounts.carry_out(AccountRequest::List).await?.accounts.unwrap_or_default();
        let master_keys: Vec<String> = objects.keys().held().keys.iter().map(|key| key.name.clone()).collect();
        Ok(digest::fingerprints(salt, (&list, &accounts.now()), &master_keys, objects.now_millis()))
    }

    /// Answers a request about the buckets that this store shares with other sites.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed message, [`Error::Conflict`] for a resolution that does not apply, and
    /// [`Error::Unavailable`].
    pub fn share_buckets(
        &self,
        request: shared_buckets::Request,
    ) -> futures::future::BoxFuture<'_, Result<shared_buckets::Response, Error>> {
        Box::pin(self.sharing.answer(request))
    }

    /// Answers a request about the buckets of teams.
    ///
    /// # Errors
    /// [`Error::Unavailable`]. An assignment can also fail with [`Error::NoSuchBucket`], [`Error::Invalid`] or
    /// [`Error::Conflict`].
    pub fn team_buckets(
        &self,
        request: team_buckets::Request,
    ) -> futures::future::BoxFuture<'_, Result<team_buckets::Response, Error>> {
        Box::pin(self.sharing.answer_teams(request))
    }
}

fn id_of(bucket: &Bucket) -> String {
    bucket.id.0.as_simple().to_string()
}
