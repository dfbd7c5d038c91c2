//! Makes the store forward a bucket, and keeps the bucket's settings, the accounts and the old store's keys current.
use super::old_store::{OldStore, Refreshed, warnings};
use super::{Migrations, problem, store_problem};
use isthmus_backend::forward::old_bucket;
use isthmus_backend::migration::settings::{self, Settings};
use isthmus_backend::s3::rest::Rest;
use isthmus_report::ReasonCode;
use isthmus_report::migration::Problem;
use isthmus_rule::migration::MigrationDoc;
use std::sync::Arc;
use std::time::Duration;
use storage_object::migration::{ForwardingRequest, MigrationPhase, MigrationRequest};
use tokio::time::Instant;

/// The pause after a temporary problem. Other problems wait for a refresh, because servers lock keys that keep failing.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Setup {
    migrations: Arc<Migrations>,
    old: Arc<OldStore>,
    bucket: String,
    /// When the last refresh ended, with its client and its result.
    last: Option<(Instant, Rest, Result<(), Problem>)>,
    /// The settings that were changed or not carried over.
    pub warnings: Vec<String>,
    /// The old bucket's settings, as they were last applied.
    pub settings: Option<Settings>,
}

impl Setup {
    pub fn new(migrations: Arc<Migrations>, old: Arc<OldStore>, bucket: String) -> Self {
        Setup { migrations, old, bucket, last: None, warnings: Vec::new(), settings: None }
    }

    /// Makes the next refresh due.
    pub fn expire(&mut self) {
        self.last = None;
    }

    /// Refreshes if that is due or the keys have changed, and otherwise repeats the last result. With `starts`, it also
    /// creates the bucket and makes the store forward it. Cancel-safe.
    pub async fn refresh(&mut self, doc: &MigrationDoc, starts: bool) -> Result<(), Problem> {
        let mut since = Instant::now();
        let rest = self.old.client(doc).await?;
        if let Some((at, _, result)) = self.last.as_ref().filter(|(_, last, _)| last.endpoint() == rest.endpoint()) {
            let interval = match result {
                Ok(()) if starts => Duration::ZERO,
                Err(problem) if problem.is_temporary() => RETRY_INTERVAL,
                _ => settings::REFRESH_INTERVAL,
            };
            if at.elapsed() < interval {
                return result.clone();
            }
            since = *at;
        }
        let result = self.copy(doc, &rest, starts, since).await;
        self.last = Some((Instant::now(), rest, result.clone()));
        result
    }

    async fn copy(&mut self, doc: &MigrationDoc, rest: &Rest, starts: bool, since: Instant) -> Result<(), Problem> {
        let Setup { migrations, bucket, .. } = &*self;
        let unsupported =
            || Problem::new(ReasonCode::StoreRefused, "only a site with the bundled store can receive a migration");
        let provisioning = self.old.services.provisioning.as_deref().ok_or_else(unsupported)?;
        let _permit = self.old.setups.acquire().await;
        let old = old_bucket(rest.endpoint(), bucket);
        // Forwarded requests get new keys even if the rest fails, but the rest describes wrong keys better.
        let renewed = if starts {
            None
        } else {
            Some(migrations.request(bucket, MigrationRequest::Renew { old: old.clone() }).await)
        };
        let settings = settings::read(rest, bucket).await;
        // New settings may be those of a bucket that was created again, which only a later inventory shows.
        let has_changed = self.settings.as_ref().zip(settings.as_ref().ok()).is_some_and(|(old, new)| old != new);
        let refreshed = self.old.refresh(migrations, doc, rest, if has_changed { Instant::now() } else { since }).await;
        if let Ok(Refreshed { accounts: Ok(Some(accounts)), .. }) = &refreshed {
            migrations.state().accounts.insert(doc.from.endpoint.clone(), accounts.clone());
        }
        let settings = settings.map_err(|mut error| {
            if error.reason == ReasonCode::SourceBucketNotFound && !starts {
                error.message =
                    "the old bucket is gone, so this site has the only copy; restore the old store, or serve \
                                 the copy with: isthmus migrate abandon"
                        .into();
            }
            problem(error)
        })?;
        let Refreshed { inventory, accounts } = refreshed?;
        inventory.check(bucket)?;
        let request = if starts {
            accounts.clone()?;
            settings::check(&settings, provisioning).await.map_err(problem)?;
            MigrationRequest::Start { name: doc.name.clone(), old, object_lock: settings.object_lock() }
        } else {
            MigrationRequest::Status
        };
        let mut is_unlike_minio = false;
        if settings.is_from_minio {
            let from_minio = ForwardingRequest::FromMinio { url: doc.from.endpoint.clone() };
            let answer = migrations.shared.store.forwarding(from_minio).await;
            is_unlike_minio = !answer.map_err(store_problem)?.is_some_and(|answer| answer.is_like_minio);
        }
        // Another replicator may have cut over while the old store was being read.
        if migrations.request(bucket, request).await?.phase == MigrationPhase::Completed {
            return Err(Problem::new(ReasonCode::Interrupted, "another replicator has just finished the migration"));
        }
        let findings = settings::apply(&settings, provisioning).await.map_err(problem)?;
        renewed.transpose()?;
        accounts?;
        self.warnings = warnings(findings);
        if is_unlike_minio {
            self.warnings.push(format!(
                "bucket {}: store.minio_compatibility is off or the store is older, so other signing regions, leading \
                 slashes, canned ACLs and UTF-8 in metadata do not work as at MinIO",
                self.bucket
            ));
        }
        self.settings = Some(settings);
        Ok(())
    }
}
