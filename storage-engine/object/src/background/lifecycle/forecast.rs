//! A dry run of lifecycle rules, so that an operator can see what they would remove before applying them. It also
//! reports the progress of the active rules.
use super::sources::WaitingScans;
use super::walk::{BucketRules, Place};
use super::{LifecyclePass, SetRules};
use crate::metadata::bucket::Buckets;
use crate::metadata::packed::Packs;
use crate::metadata::system::SystemObjects;
use crate::metadata::tier::Tiers;
use crate::pool::Sets;
use crate::request::operation::Operations;
use crate::{DocumentKind, Error, Versioning};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use storage_core::lifecycle::{Due, Fate, Lifecycle, midnight_after};
use storage_core::restrictions::Received;
use storage_core::xml;
use storage_model::version::Version;

/// How many of the keys that a rule affects are listed as examples.
const EXAMPLES: usize = 3;

/// What one lifecycle rule would remove or move by the next midnight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ForecastRow {
    pub id: String,
    pub prefix: String,
    /// The number of objects that would expire.
    pub expires: u64,
    /// The number of noncurrent versions and expired delete markers that would be permanently deleted.
    pub purges: u64,
    /// The number of incomplete multipart uploads that would be aborted.
    pub uploads: u64,
    /// The total size of the affected versions.
    pub bytes: u64,
    /// How many of the affected versions are blocked by a retention period or legal hold.
    pub guarded: u64,
    /// The number of versions that would move to a storage tier.
    #[serde(skip_serializing_if = "super::pass::is_zero")]
    pub moves: u64,
    /// The number of objects under the rule's prefix.
    pub objects: u64,
    /// A sample of the affected keys.
    pub examples: Vec<String>,
}

/// One page of a lifecycle dry run for a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Forecast {
    /// The dry run counts everything that is due by this time, in Unix milliseconds.
    pub until_millis: u64,
    /// The results for the enabled rules, in order.
    pub rules: Vec<ForecastRow>,
    /// Where the next page begins, or `None` if this is the last.
    pub next: Option<Place>,
}

/// The progress of a bucket's lifecycle processing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LifecycleState {
    /// The current scan, or the last one if none is running.
    pub pass: LifecyclePass,
    /// When the next scan starts, in Unix milliseconds. `None` if a scan is running or the bucket has no rules.
    pub next_millis: Option<u64>,
}

/// A request for a bucket's lifecycle progress and a dry run, which can also set new rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LifecycleQuestion {
    pub bucket: String,
    /// Proposed rules as S3 lifecycle XML, or `None` to use the bucket's current rules.
    #[serde(default)]
    pub rules: Option<String>,
    /// Where to resume the dry run, or `None` to start at the first key.
    #[serde(default)]
    pub place: Option<Place>,
    /// Whether the proposed rules should replace the bucket's rules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sets: bool,
}

/// The response to a [`LifecycleQuestion`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LifecycleAnswer {
    pub state: LifecycleState,
    pub forecast: Forecast,
    /// Whether the proposed rules were set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_set: bool,
}

/// Predicts what the lifecycle rules of a bucket will do.
pub struct Lifecycles {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) packs: Arc<Packs>,
    pub(crate) operations: Arc<Operations>,
    pub(crate) waiting: WaitingScans,
}

impl Lifecycles {
    /// Returns the progress of a bucket's lifecycle processing, and one page of a dry run.
    ///
    /// # Errors
    /// As [`Self::lifecycle_state`], and [`Error::Invalid`] if the proposed rules cannot be parsed.
    pub async fn lifecycle(&self, question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error> {
        let rules = question.rules.as_deref().map(Lifecycle::parse_new).transpose().map_err(Error::Invalid)?;
        rules.iter().try_for_each(|rules| self.tiers.check_tiers(rules))?;
        let is_set = question.sets && rules.is_some();
        if is_set {
            // Sites on earlier releases receive this text too, and would skip the sections.
            let text = question.rules.as_deref().map(|text| xml::without_cdata(text).into_owned());
            self.buckets.set_bucket_document(&question.bucket, DocumentKind::Lifecycle, text).await?;
        }
        let state = match self.lifecycle_state(&question.bucket).await {
            // Invalid rules are replaced after a preview of the new ones.
            Err(Error::Corrupt(_)) if rules.is_some() && !is_set => LifecycleState::default(),
            state => state?,
        };
        Ok(LifecycleAnswer {
            state,
            is_set,
            forecast: self.forecast(&question.bucket, rules, question.place.as_ref()).await?,
        })
    }

    /// Returns the progress of a bucket's lifecycle processing. It may be a few seconds out of date.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]; [`Error::Corrupt`]: its rules cannot be read.
    pub async fn lifecycle_state(&self, bucket: &str) -> Result<LifecycleState, Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?;
        let pass = LifecyclePass::read(&self.system, bucket.id).await?;
        let set = SetRules::read(&self.buckets, &self.tiers, &bucket).await?;
        let next_millis = set.and_then(|set| {
            let mut next = pass.clone();
            // The store may not have looked at these rules yet.
            next.record_rules(bucket.id, &set.stamp, self.sets.clock.now_millis());
            next.begins_at()
        });
        Ok(LifecycleState { next_millis, pass })
    }

    /// Counts what `rules`, or the bucket's own rules for `None`, would remove by the next midnight, together with the
    /// history window and the expiry rules of other sites. It covers one page of keys from `place` on. The first page also
    /// counts incomplete uploads.
    ///
    /// # Errors
    /// As [`Self::lifecycle_state`].
    pub async fn forecast(
        &self,
        bucket: &str,
        rules: Option<Lifecycle>,
        place: Option<&Place>,
    ) -> Result<Forecast, Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?;
        let rules = match rules {
            Some(mut rules) => {
                let received = self.buckets.bucket_document_of(&bucket, DocumentKind::Restrictions).await?;
                let received = Received::parse(received.and_then(|it| it.text).as_deref());
                rules.rules.extend(received.lifecycle_rules());
                BucketRules::new(rules, self.buckets.history_window(&bucket).await?)
            }
            None => SetRules::read(&self.buckets, &self.tiers, &bucket).await?.map(|set| set.rules).unwrap_or_default(),
        };
        let until_millis = midnight_after(self.sets.clock.now_millis(), 0);
        let new = |rule: &storage_core::lifecycle::LifecycleRule| ForecastRow {
            id: rule.id.clone(),
            prefix: rule.covers.prefix.clone(),
            ..ForecastRow::default()
        };
        let mut found: Vec<ForecastRow> = rules.all.rules.iter().map(new).collect();
        if place.is_none() {
            for upload in self.operations.uploads(&bucket.name, "").await? {
                let end = rules.all.upload_end(&upload.key, upload.initiated_millis);
                if let Some((_, rule)) = end.filter(|(at, _)| at.millis() <= until_millis) {
                    found[rule].uploads += 1;
                }
            }
        }
        let mut sees = |key: &str| {
            found.iter_mut().filter(|rule| key.starts_with(&rule.prefix)).for_each(|rule| rule.objects += 1);
        };
        let page = self.due_page(bucket.id, &rules, None, place, until_millis, &mut sees).await?;
        page.moves.iter().for_each(|(_, transition)| found[transition.rule].moves += 1);
        for due in &page.due {
            if let Some(rule) = due.rule {
                found[rule].count(due);
            }
        }
        Ok(Forecast { until_millis, rules: found, next: page.next })
    }

    /// Returns when the latest version of a key expires, in Unix milliseconds, and the ID of the rule. Returns `None`
    /// if it never expires or the rules are unavailable.
    pub async fn expiry(&self, bucket: &str, version: &Version) -> Option<(u64, String)> {
        let rules = self.known_lifecycle(bucket).await.ok()?;
        let (at, rule) = rules.expiry(version)?;
        Some((at.millis(), rules.rules[rule].id.clone()))
    }

    /// Lists the versioned buckets in which some noncurrent versions never expire.
    pub async fn unbounded_histories(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        for bucket in self.buckets.list().await? {
            if bucket.versioning == Versioning::Enabled {
                match self.known_lifecycle(&bucket.name).await {
                    Err(Error::NoSuchBucket(_)) => {}
                    rules => names.extend((!rules?.bounds_history()).then_some(bucket.name)),
                }
            }
        }
        Ok(names)
    }

    async fn known_lifecycle(&self, bucket: &str) -> Result<Arc<Lifecycle>, Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?;
        let generation = match self.buckets.lifecycles.get(bucket.id) {
            Ok(rules) => return Ok(rules),
            Err(generation) => generation,
        };
        let set = Box::pin(SetRules::read(&self.buckets, &self.tiers, &bucket)).await;
        // Rules that cannot be parsed expire nothing.
        let rules = match set {
            Ok(set) => set.map(|set| set.rules.all).unwrap_or_default(),
            Err(Error::Corrupt(_)) => Lifecycle::default(),
            Err(err) => return Err(err),
        };
        Ok(self.buckets.lifecycles.learn(generation, bucket.id, rules))
    }
}

impl ForecastRow {
    fn count(&mut self, due: &Due) {
        match due.fate {
            Fate::Expire => self.expires += 1,
            _ => self.purges += 1,
        }
        self.guarded += u64::from(due.is_held);
        self.bytes += due.version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
        if self.examples.len() < EXAMPLES && self.examples.last() != Some(&due.version.key) {
            self.examples.push(due.version.key.clone());
        }
    }
}
