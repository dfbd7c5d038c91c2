//! What the rules of a bucket would take, and how far they are carried out. A person who has seen that may set them.
use super::LifecyclePass;
use super::walk::Place;
use crate::lifecycle::{Due, Fate, Lifecycle, midnight_after};
use crate::object::{DocumentKind, Error, Objects};
use serde::{Deserialize, Serialize};

/// Keys that are named as examples of what a rule takes.
const EXAMPLES: usize = 3;

/// What a rule takes until the next midnight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForecastRow {
    pub id: String,
    pub prefix: String,
    /// Objects that expire.
    pub expires: u64,
    /// Versions below the latest one, and markers with nothing below them, that are deleted for good.
    pub purges: u64,
    /// Uploads that are aborted.
    pub uploads: u64,
    /// Bytes of those versions.
    pub bytes: u64,
    /// Of all those, what waits because of a retention or a legal hold.
    pub guarded: u64,
    /// Versions whose bytes go to a tier.
    #[serde(skip_serializing_if = "super::pass::is_zero")]
    pub moves: u64,
    /// Objects under its prefix.
    pub objects: u64,
    /// Some of the keys.
    pub examples: Vec<String>,
}

/// A part of the forecast for a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Forecast {
    /// Unix milliseconds: it counts what is due by then.
    pub until_millis: u64,
    /// The enabled rules in order.
    pub rules: Vec<ForecastRow>,
    /// Where the next part begins; `None`: there is none.
    pub next: Option<Place>,
}

/// How far the lifecycle of a bucket is carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleState {
    /// The present or the last pass.
    pub pass: LifecyclePass,
    /// When the next one begins, in Unix milliseconds; `None`: this one is under way, or there are no rules.
    pub next_millis: Option<u64>,
}

/// What a person asks about the lifecycle of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleQuestion {
    pub bucket: String,
    /// Rules that are not set yet, as the XML that S3 takes; absent: those of the bucket.
    #[serde(default)]
    pub rules: Option<String>,
    /// Where the forecast goes on; absent: at the first key.
    #[serde(default)]
    pub place: Option<Place>,
    /// These rules replace those of the bucket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sets: bool,
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleAnswer {
    pub state: LifecycleState,
    pub forecast: Forecast,
    /// The rules were set. An earlier version of the store ignores that wish.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_set: bool,
}

impl Objects {
    /// Says how far the lifecycle of a bucket is carried out, and a part of what it takes next.
    ///
    /// # Errors
    /// As [`Objects::lifecycle_state`]; [`Error::Invalid`]: the rules asked about cannot be read.
    pub async fn lifecycle(&self, question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error> {
        let rules = question.rules.as_deref().map(Lifecycle::parse_new).transpose().map_err(Error::Invalid)?;
        rules.iter().try_for_each(|rules| self.check_tiers(rules))?;
        let is_set = question.sets && rules.is_some();
        if is_set {
            self.set_bucket_document(&question.bucket, DocumentKind::Lifecycle, question.rules.clone()).await?;
        }
        let state = self.lifecycle_state(&question.bucket).await?;
        Ok(LifecycleAnswer {
            state,
            is_set,
            forecast: self.forecast(&question.bucket, rules, question.place.as_ref()).await?,
        })
    }

    /// How far the lifecycle of a bucket is carried out, at most some seconds ago.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`]; [`Error::Corrupt`]: its rules cannot be read.
    pub async fn lifecycle_state(&self, bucket: &str) -> Result<LifecycleState, Error> {
        let bucket = self.bucket(bucket).await?;
        let pass = self.0.read_pass(bucket.id).await?;
        let set = self.0.lifecycle_of(&bucket).await?;
        let next_millis = set.and_then(|set| {
            let mut next = pass.clone();
            // The store may not have looked at these rules yet.
            next.notes(bucket.id, &set.stamp, self.now_millis());
            next.begins_at()
        });
        Ok(LifecycleState { next_millis, pass })
    }

    /// Counts what `rules` (`None`: those of the bucket) would take until the next midnight, among some keys from `place` on.
    /// The first part counts uploads as well.
    ///
    /// # Errors
    /// As [`Objects::lifecycle_state`].
    pub async fn forecast(
        &self,
        bucket: &str,
        rules: Option<Lifecycle>,
        place: Option<&Place>,
    ) -> Result<Forecast, Error> {
        let bucket = self.bucket(bucket).await?;
        let rules = match rules {
            Some(rules) => rules,
            None => self.0.lifecycle_of(&bucket).await?.map(|set| set.rules).unwrap_or_default(),
        };
        let until_millis = midnight_after(self.now_millis(), 0);
        let new = |rule: &crate::lifecycle::LifecycleRule| ForecastRow {
            id: rule.id.clone(),
            prefix: rule.covers.prefix.clone(),
            ..ForecastRow::default()
        };
        let mut found: Vec<ForecastRow> = rules.rules.iter().map(new).collect();
        if place.is_none() {
            for upload in self.uploads(&bucket.name, "").await? {
                let end = rules.upload_end(&upload.key, upload.initiated_millis);
                if let Some((_, rule)) = end.filter(|(at, _)| at.millis() <= until_millis) {
                    found[rule].uploads += 1;
                }
            }
        }
        let mut sees = |key: &str| {
            found.iter_mut().filter(|rule| key.starts_with(&rule.prefix)).for_each(|rule| rule.objects += 1);
        };
        let page = self.0.due_page(bucket.id, &rules, place, until_millis, &mut sees).await?;
        page.moves.iter().for_each(|(_, transition)| found[transition.rule].moves += 1);
        for due in &page.due {
            if let Some(rule) = due.rule {
                found[rule].count(due);
            }
        }
        Ok(Forecast { until_millis, rules: found, next: page.next })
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
