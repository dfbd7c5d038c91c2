//! Reads a bucket's settings, and creates a bucket from the settings of another store's bucket, on behalf of the
//! replicator.
//!
//! It is part of the `s3` module because it validates settings as the S3 API does, and because a policy change must go
//! through the cache that authorizes requests.
pub(super) mod digest;
#[doc(hidden)]
pub mod endpoint;
mod mirror;
pub mod settings;

use super::form::check_document;
use super::sharing::BucketSharing;
use super::{inventory, lifecycle, policy};
use crate::handler::S3Handler;
use crate::request::text::from_xml;
use s3s::S3Error;
use serde_json::json;
use settings::{
    BucketChange, BucketOwner, BucketSettings, Copyable, EncryptionSetting, Fingerprint, ProvisionAnswer,
    ProvisionRequest, RetentionSetting,
};
use std::collections::BTreeMap;
use storage_core::lifecycle::TransitionMinimum;
use storage_core::shared_buckets;
use storage_core::team_buckets;
use storage_model::version::guard::RetentionMode;
use storage_model::version::{Encryption, EncryptionMethod};
use storage_object::bucket::lock::{DefaultRetention, Period};
use storage_object::bucket::state::DefaultEncryption;
use storage_object::{Bucket, BucketLock, DocumentKind, Error, Quota, Versioning};
use storage_services::account::AccountRequest;

/// The number of buckets whose inventory configurations are read concurrently.
const READS_AT_ONCE: usize = 32;

/// Answers [`ProvisionRequest`]s.
pub struct Provisioner {
    pub(crate) handler: S3Handler,
    /// The configured bucket of the audit log.
    pub(crate) audit_bucket: Option<String>,
    pub(crate) domains: Vec<String>,
    pub(crate) listen: std::net::SocketAddr,
    /// The directory of the S3 listener's certificate.
    pub(crate) tls_directory: Option<std::path::PathBuf>,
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
                answer.buckets = self.handler.objects.buckets().await?.into_iter().map(|bucket| bucket.name).collect();
                answer.reserved = self.reserved(&answer.buckets).await?;
            }
            ProvisionRequest::Change(change) => {
                self.change(&change).await?;
                if !change.is_dry_run {
                    answer.settings = self.describe(&change.bucket).await?;
                }
            }
            ProvisionRequest::Mirror(wanted) => answer.skipped = Box::pin(mirror::apply(self, &wanted)).await?,
            ProvisionRequest::Fingerprints { salt } => answer.fingerprints = self.fingerprints(&salt).await?,
        }
        Ok(answer)
    }

    /// Answers a request about the buckets that this store shares with other sites.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a malformed message, [`Error::Conflict`] for a resolution that does not apply, and
    /// [`Error::Unavailable`].
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn team_buckets(
        &self,
        request: team_buckets::Request,
    ) -> futures::future::BoxFuture<'_, Result<team_buckets::Response, Error>> {
        Box::pin(self.sharing.answer_teams(request))
    }

    async fn describe(&self, name: &str) -> Result<Option<BucketSettings>, Error> {
        let objects = &self.handler.objects;
        let bucket = match objects.bucket(name).await {
            Err(Error::NoSuchBucket(_)) => return Ok(None),
            bucket => bucket?,
        };
        let mut settings = BucketSettings {
            id: id_of(&bucket),
            versioned: bucket.versioning == Versioning::Enabled,
            object_lock: bucket.lock.is_some(),
            owner: Some(self.owner(&bucket)),
            default_retention: bucket.lock.and_then(|lock| lock.default_retention).map(retention_setting),
            default_encryption: bucket.encryption.as_ref().map(encryption_setting).transpose()?,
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
        for kind in objects.stored_kinds(&bucket).await? {
            let Some(text) = recreated.read(objects, name, kind).await? else { continue };
            settings.digests.extend(digest::of_configuration(kind, &text).map(|(name, digest)| (name.into(), digest)));
            if kind == DocumentKind::Lifecycle {
                let minimum = TransitionMinimum::read(&text).ok();
                settings.transition_minimum = minimum.map(|minimum| minimum.map_or("", TransitionMinimum::name).into());
            }
            if let Some(copyable) = Copyable::ALL.into_iter().find(|copyable| kind_of(*copyable) == kind) {
                settings.texts.insert(copyable, text);
            }
        }
        Ok(Some(settings))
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
                reads.push(self.handler.objects.bucket_document(bucket, DocumentKind::Inventories));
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
        reserved.extend(self.audit_bucket.clone().map(|name| (name, settings::AUDIT_PURPOSE.to_owned())));
        Ok(reserved)
    }

    /// Validates the whole change before it writes anything.
    async fn change(&self, change: &BucketChange) -> Result<(), Error> {
        let BucketChange { bucket: name, source, .. } = change;
        let objects = &self.handler.objects;
        for (kind, text) in &source.texts {
            let checked = self.check_text(change, *kind, text).await?;
            checked.map_err(|why| Error::Invalid(format!("cannot set the {} of bucket {name}: {why}", kind.name())))?;
        }
        match &change.existing_id {
            None => {
                let (lock, encryption) = (lock_of(source)?, self.encryption_of(name, source)?);
                if !change.is_dry_run {
                    objects.make_bucket(name, Versioning::Enabled, lock, self.new_owner(source), encryption).await?;
                }
            }
            Some(id) => {
                let bucket = objects.bucket(name).await?;
                if id_of(&bucket) != *id {
                    return Err(Error::Conflict(format!("bucket {name} was deleted and created again; try again")));
                }
                if !change.is_dry_run && bucket.versioning != Versioning::Enabled {
                    objects.set_versioning(name, Versioning::Enabled).await?;
                }
            }
        }
        for (kind, text) in source.texts.iter().filter(|_| !change.is_dry_run) {
            self.handler.book.change(objects, name, kind_of(*kind), &|_| Some(text.clone())).await?;
        }
        Ok(())
    }

    /// The inner error says why the S3 API would refuse the text.
    async fn check_text(&self, change: &BucketChange, kind: Copyable, text: &str) -> Result<Result<(), String>, Error> {
        let message = |error: S3Error| error.message().unwrap_or(error.code().as_str()).to_owned();
        Ok(match kind {
            Copyable::Cors | Copyable::Tags => check_document(kind_of(kind), text),
            Copyable::Lifecycle => check_document(DocumentKind::Lifecycle, text).and_then(|()| {
                let parsed = from_xml(text);
                parsed.and_then(|parsed| lifecycle::check_new(&self.handler, &parsed)).map_err(message)
            }),
            Copyable::Policy => match policy::check(text, &change.bucket, &self.handler.accounts.now().users) {
                Ok(true) => self.check_public_policy(change).await?.map_err(str::to_owned),
                checked => checked.map(drop).map_err(message),
            },
        })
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

    fn encryption_of(&self, bucket: &str, source: &BucketSettings) -> Result<Option<DefaultEncryption>, Error> {
        let Some(EncryptionSetting { key, uses_bucket_key }) = &source.default_encryption else { return Ok(None) };
        let keys = self.handler.objects.keys();
        let checked = keys.check().and_then(|()| key.as_deref().map_or(Ok(()), |key| keys.check_name(key)));
        checked
            .map_err(|why| Error::Invalid(format!("cannot set the default encryption of bucket {bucket}: {why}")))?;
        let encryption = key.as_deref().map_or_else(Encryption::by_store, Encryption::by_key);
        Ok(Some(DefaultEncryption { encryption, uses_bucket_key: *uses_bucket_key }))
    }

    async fn fingerprints(&self, salt: &str) -> Result<Vec<Fingerprint>, Error> {
        let S3Handler { objects, accounts, .. } = &self.handler;
        let list = accounts.carry_out(AccountRequest::List).await?.accounts.unwrap_or_default();
        let master_keys: Vec<String> = objects.keys().held().keys.iter().map(|key| key.name.clone()).collect();
        Ok(digest::fingerprints(salt, (&list, &accounts.now()), &master_keys, objects.now_millis()))
    }
}

fn id_of(bucket: &Bucket) -> String {
    bucket.id.0.as_simple().to_string()
}

fn kind_of(copyable: Copyable) -> DocumentKind {
    match copyable {
        Copyable::Policy => DocumentKind::Policy,
        Copyable::Lifecycle => DocumentKind::Lifecycle,
        Copyable::Cors => DocumentKind::Cors,
        Copyable::Tags => DocumentKind::Tags,
    }
}

fn retention_setting(DefaultRetention { mode, period }: DefaultRetention) -> RetentionSetting {
    let (Period::Days(count) | Period::Years(count)) = period;
    RetentionSetting { mode: mode.name().into(), period: count, is_in_years: matches!(period, Period::Years(_)) }
}

fn lock_of(source: &BucketSettings) -> Result<Option<BucketLock>, Error> {
    let parse = |setting: &RetentionSetting| {
        let period = if setting.is_in_years { Period::Years(setting.period) } else { Period::Days(setting.period) };
        let mode = RetentionMode::named(&setting.mode).filter(|_| period.is_valid());
        let mode = mode.ok_or_else(|| Error::Invalid(format!("invalid default retention: {setting:?}")))?;
        Ok::<_, Error>(DefaultRetention { mode, period })
    };
    let default_retention = source.default_retention.as_ref().map(parse).transpose()?;
    Ok(source.object_lock.then_some(BucketLock { default_retention }))
}

fn encryption_setting(default: &DefaultEncryption) -> Result<EncryptionSetting, Error> {
    let key = match &default.encryption.method {
        EncryptionMethod::Store => None,
        EncryptionMethod::Named(name) => Some(name.clone()),
        EncryptionMethod::Customer(_) | EncryptionMethod::Later(_) => {
            return Err(Error::Invalid(
                "the bucket's default encryption was set by a newer release; upgrade this store".into(),
            ));
        }
    };
    Ok(EncryptionSetting { key, uses_bucket_key: default.uses_bucket_key })
}
