//! The access settings of a bucket: policy, owner, object ownership, ACL and public access block. Every request needs them for
//! authorization, so they are cached.
use crate::bucket::named;
use crate::server::drill_client;
use crate::text::from_xml;
use parking_lot::Mutex;
use s3s::dto::PublicAccessBlockConfiguration;
use s3s::{S3Result, s3_error};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::access::{AccessSettings, Acl, ForeignPolicy, Lists, Owner, Ownership, Policy, User, acl};
use storage_core::restrictions::{Kind, Restriction};
use storage_core::team_buckets::Team;
use storage_model::record::BucketId;
use storage_object::bucket::CACHED_BUCKETS_MAX;
use storage_object::bucket::document::EditText;
use storage_object::migration::Upstream;
use storage_object::{DocumentKind, Error, Objects};
use storage_services::account::{Accounts, RecreatedUsers};
use tokio::sync::watch;

/// The access settings of a bucket: policy, owner, object ownership, ACL and public access block.
pub struct BucketRules {
    name: String,
    pub policy: HeldPolicy,
    /// The `Deny` statements that other sites have set.
    foreign: Vec<ForeignPolicy>,
    /// The user who created the bucket, if recorded.
    pub owner: Option<String>,
    /// The team to which the bucket belongs.
    pub team: Option<Team>,
    pub ownership: Ownership,
    /// The bucket's ACL, if one was ever set.
    pub acl: Option<Acl>,
    /// The public access block, together with those of other sites.
    pub block: PublicAccessBlockConfiguration,
    /// The key prefix of each request metrics filter, by filter ID.
    pub counted: BTreeMap<String, String>,
    /// The reused user names that were known when the owner, policy and ACL were read.
    pub recreated: Arc<RecreatedUsers>,
    /// Decides whom the names in object ACLs mean.
    pub(crate) accounts: Arc<Accounts>,
    /// The old store, while the bucket is being migrated.
    pub(crate) upstream: Option<Upstream>,
}

/// The policy of a bucket.
pub enum HeldPolicy {
    None,
    Policy(Policy),
    /// The stored policy is invalid, for the given reason. It was set by a release that did not enforce policies.
    Unusable(String),
}

impl BucketRules {
    /// Whether ACLs are enabled for the bucket.
    pub fn has_lists(&self) -> bool {
        self.ownership != Ownership::Enforced
    }

    /// Whether the bucket policy or the bucket ACL makes the bucket public.
    pub fn is_public(&self) -> bool {
        let by_list = self.has_lists() && self.acl.as_ref().is_some_and(Acl::is_public);
        by_list || matches!(&self.policy, HeldPolicy::Policy(policy) if policy.is_public())
    }

    /// Returns the policy, owner and ACLs that authorize a request by `user`. `object` is the object's ACL, if it has been
    /// read.
    ///
    /// # Errors
    /// 403 for everyone but administrators while the stored policy is invalid, because it may contain a Deny. Also 403 if
    /// the user's BucketAccess means another bucket of this name.
    pub fn terms<'a>(&'a self, user: Option<&User>, object: Option<&'a Acl>) -> S3Result<AccessSettings<'a>> {
        if let Some(user) = user.filter(|user| !user.is_unrestricted) {
            let mut scopes = user.policies.iter().filter_map(|named| named.policy.team_scope.as_ref());
            if scopes.any(|scope| scope.means_another(&self.name, self.team.as_ref())) {
                return Err(s3_error!(
                    AccessDenied,
                    "Access denied: at this site, the bucket does not belong to your team."
                ));
            }
        }
        let is_restricted = self.block.restrict_public_buckets == Some(true);
        let policy = match &self.policy {
            // The ACLs must not count either: without the policy's Deny statements they could grant more than with them.
            HeldPolicy::Policy(policy) if user.is_none() && is_restricted && policy.is_public() => {
                return Ok(AccessSettings::default());
            }
            // A policy is written for the real clients, whose addresses and headers a drill does not have.
            HeldPolicy::Policy(_) if user.is_some_and(|user| std::ptr::eq(user, Arc::as_ptr(&drill_client::USER))) => {
                None
            }
            HeldPolicy::Policy(policy) => Some(policy),
            HeldPolicy::Unusable(why) if user.is_none_or(|user| !user.is_unrestricted) => {
                return Err(s3_error!(AccessDenied, "The stored bucket policy is invalid and must be replaced. {why}"));
            }
            HeldPolicy::None | HeldPolicy::Unusable(_) => None,
        };
        let lists = Lists {
            of_bucket: self.acl.as_ref().unwrap_or(&acl::PRIVATE),
            of_object: object,
            ignore_public: self.block.ignore_public_acls == Some(true),
        };
        let lists = self.has_lists().then_some(lists);
        Ok(AccessSettings { policy, foreign: &self.foreign, owner: self.owner.as_deref(), lists })
    }
}

/// A cache of each bucket's access settings. It is correct only while every change goes through this cache in this process.
pub struct KnownRules(Mutex<Known>, Arc<Accounts>);

struct Known {
    /// Signals that a restore has written configurations, which do not go through this cache.
    revivals: watch::Receiver<()>,
    /// Counts changes, so that a slow read cannot put outdated settings back into the cache.
    generation: u64,
    rules: BTreeMap<BucketId, Arc<BucketRules>>,
    /// Buckets with a change that failed. It may still take effect, so nothing is kept until the next one succeeds.
    doubtful: BTreeSet<BucketId>,
    /// The policy warnings that were logged last, so that reading the same policy again does not repeat them.
    warned: BTreeMap<BucketId, Vec<String>>,
}

impl KnownRules {
    pub fn new(objects: &Objects, accounts: Arc<Accounts>) -> KnownRules {
        let (generation, rules, doubtful, warned) = Default::default();
        KnownRules(
            Mutex::new(Known { revivals: objects.buckets.watch_revivals(), generation, rules, doubtful, warned }),
            accounts,
        )
    }

    /// Returns the access settings for the history of a deleted bucket. Only user policies give access to that.
    pub fn of_deleted(&self, name: &str) -> BucketRules {
        BucketRules {
            name: name.to_owned(),
            policy: HeldPolicy::None,
            foreign: Vec::new(),
            owner: None,
            team: None,
            ownership: Ownership::Enforced,
            acl: None,
            block: Default::default(),
            counted: BTreeMap::new(),
            recreated: self.1.now().recreated.clone(),
            accounts: self.1.clone(),
            upstream: None,
        }
    }

    /// Returns the access settings of a bucket, from the cache if possible.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn of(&self, objects: &Objects, name: &str) -> Result<Arc<BucketRules>, Error> {
        let bucket = objects.buckets.bucket_to_read(name).await?;
        let roster = self.1.now();
        let generation = {
            let mut known = self.0.lock();
            known.forget_all_after_revival();
            if let Some(rules) =
                known.rules.get(&bucket.id).filter(|rules| Arc::ptr_eq(&rules.recreated, &roster.recreated))
                && Upstream::is_current(rules.upstream.as_ref(), &bucket)
            {
                return Ok(rules.clone());
            }
            known.generation
        };
        // Site replication can change the owner, so it must be read after the generation too.
        let owner = roster.recreated.owner(&Box::pin(objects.buckets.bucket_to_read(name)).await?);
        let text = |kind| Box::pin(roster.recreated.read(objects, name, kind));
        let mut block: PublicAccessBlockConfiguration =
            text(DocumentKind::PublicAccess).await?.and_then(|text| from_xml(&text).ok()).unwrap_or_default();
        let mut foreign = Vec::new();
        for entry in Box::pin(objects.buckets.restrictions_in_force(name)).await? {
            match entry.restriction.kind {
                Kind::Deny => foreign.extend(ForeignPolicy::parse(&entry.restriction)),
                Kind::PublicAccessBlock => add_block(&mut block, &entry.restriction),
                Kind::Expiry | Kind::Unknown => {}
            }
        }
        let policy = match text(DocumentKind::Policy).await?.map(|text| read_policy(&text, name)) {
            None => HeldPolicy::None,
            Some(Ok(policy)) => HeldPolicy::Policy(policy),
            Some(Err(why)) => {
                tracing::warn!(
                    bucket = name,
                    why = why.to_string(),
                    "The stored bucket policy is invalid. Replace it."
                );
                HeldPolicy::Unusable(why.to_string())
            }
        };
        self.log_warnings(bucket.id, name, &policy);
        let rules = Arc::new(BucketRules {
            name: name.to_owned(),
            policy,
            foreign,
            owner,
            team: Box::pin(objects.buckets.team_of(name)).await?,
            recreated: roster.recreated.clone(),
            accounts: self.1.clone(),
            upstream: objects.migrations.upstream(&bucket),
            ownership: text(DocumentKind::Ownership).await?.map_or(Ownership::Enforced, |name| {
                // Removed controls leave an empty text.
                Ownership::named(&name).unwrap_or(Ownership::Unsaid)
            }),
            acl: text(DocumentKind::Acl).await?.map(|text| Acl::of_text(&text)),
            block,
            counted: named::read(text(DocumentKind::RequestMetrics).await?.as_deref()),
        });
        let mut known = self.0.lock();
        if known.generation == generation && !known.doubtful.contains(&bucket.id) {
            if known.rules.len() >= CACHED_BUCKETS_MAX {
                known.rules.pop_first();
            }
            known.rules.insert(bucket.id, rules.clone());
        }
        Ok(rules)
    }

    /// Sets or removes one of a bucket's access settings, and invalidates the cached copy.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`]; [`Error::Invalid`] if the text is too large. After [`Error::Unavailable`] or [`Error::Full`]
    /// the change may still take effect.
    pub async fn change(
        &self,
        objects: &Objects,
        name: &str,
        kind: DocumentKind,
        edit: EditText<'_>,
    ) -> Result<(), Error> {
        let id = objects.buckets.bucket_to_read(name).await?.id;
        self.changing(id, objects.buckets.edit_bucket_document(name, kind, edit)).await
    }

    /// Runs a write to a bucket's access settings, and invalidates the cached copy.
    ///
    /// # Errors
    /// Those of `write`.
    pub async fn changing(&self, id: BucketId, write: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
        self.0.lock().forget(id, true);
        write.await?;
        self.0.lock().forget(id, false);
        Ok(())
    }

    /// Logs the warnings of a bucket's policy, unless they are the ones that were logged last.
    fn log_warnings(&self, id: BucketId, bucket: &str, policy: &HeldPolicy) {
        let warnings = match policy {
            HeldPolicy::Policy(policy) => policy.warnings(),
            HeldPolicy::None | HeldPolicy::Unusable(_) => Vec::new(),
        };
        let mut known = self.0.lock();
        let before = known.warned.remove(&id);
        if !warnings.is_empty() {
            if known.warned.len() >= CACHED_BUCKETS_MAX {
                known.warned.pop_first();
            }
            known.warned.insert(id, warnings.clone());
        }
        drop(known);
        if before.as_ref() != Some(&warnings) {
            for warning in warnings {
                tracing::warn!(bucket, warning, "A bucket policy may not work as intended.");
            }
        }
    }
}

impl Known {
    fn forget_all_after_revival(&mut self) {
        if self.revivals.has_changed().unwrap_or(false) {
            self.revivals.mark_unchanged();
            self.generation += 1;
            self.rules.clear();
        }
    }

    fn forget(&mut self, bucket: BucketId, is_doubtful: bool) {
        self.generation += 1;
        self.rules.remove(&bucket);
        if is_doubtful {
            self.doubtful.insert(bucket);
        } else {
            self.doubtful.remove(&bucket);
        }
    }
}

/// Turns on the flags that are on in the public access block of another site.
fn add_block(block: &mut PublicAccessBlockConfiguration, restriction: &Restriction) {
    let theirs: PublicAccessBlockConfiguration =
        restriction.text.as_deref().and_then(|text| from_xml(text).ok()).unwrap_or_default();
    block.block_public_acls = block.block_public_acls.max(theirs.block_public_acls);
    block.block_public_policy = block.block_public_policy.max(theirs.block_public_policy);
    block.ignore_public_acls = block.ignore_public_acls.max(theirs.ignore_public_acls);
    block.restrict_public_buckets = block.restrict_public_buckets.max(theirs.restrict_public_buckets);
}

/// Parses and validates a bucket policy.
///
/// # Errors
/// A message that says which part is invalid or unsupported.
pub fn read_policy(text: &str, bucket: &str) -> anyhow::Result<Policy> {
    let document: Value = serde_json::from_str(text).map_err(|_| anyhow::anyhow!("Policies must be valid JSON."))?;
    Policy::parse(&document, Owner::Bucket(bucket)).map_err(anyhow::Error::msg)
}
