//! Keeps the values that a bucket's settings had, for as long as its recovery window, and finds those of an earlier time.
//!
//! Before a setting changes, its system object is copied to `earlier-setting/NAME/BUCKET-ID/SETTING/UNTIL`, where `UNTIL` is the
//! date of the change. A copy also has the date of its own value, so a change that was not recorded shows as a gap.
use super::document::{self, StoredDocument};
use super::state::StoredBucket;
use super::{Buckets, document_key, from_document};
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use crate::{Bucket, BucketLock, DocumentKind, Error};
use serde::{Deserialize, Serialize};
use storage_core::shared_buckets::entry::Setting;
use storage_model::version::Hlc;

pub(crate) const PREFIX: &str = "earlier-setting/";
/// The setting name that stands for all settings in the bucket's own system object.
const OWN: &str = "bucket";
/// The field of a copy with the time at which this store made it.
const KEPT: &str = "kept_millis";
/// The field of a copy with the length of the window at that time, or the default length if that had no time limit.
const WINDOW: &str = "window_millis";
/// The field that marks the copy of a configuration which had never been set.
const UNSET: &str = "unset";
/// The most copies of one setting. The oldest stay, so that a flood of changes cannot push out the value from before it.
const COPIES_MAX: usize = 100;

/// The configurations with which a mistake or an intruder would expose or delete the restored objects too.
pub(crate) const RISKY: [DocumentKind; 5] =
    [DocumentKind::Policy, DocumentKind::Acl, DocumentKind::Lifecycle, DocumentKind::Cors, DocumentKind::Restrictions];

/// A setting that has changed since an earlier time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingChange {
    pub name: String,
    /// What a bucket gets that is created again as of that time.
    pub revival: Revival,
    /// Whether the present value locks new versions.
    pub locks: bool,
}

/// The value that a changed setting gets when its bucket is created again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Revival {
    /// The value of that time.
    Earlier,
    /// The setting is not set, because it was not set at that time.
    Unset,
    /// The setting is left out, because its earlier value is unknown and the last one may do harm.
    LeftOut,
    /// The last value, because the earlier one is unknown.
    Last,
}

/// A bucket's settings at an earlier time.
pub(crate) struct PastSettings {
    pub(crate) bucket: Bucket,
    pub(crate) documents: Vec<StoredDocument>,
    pub(crate) changes: Vec<SettingChange>,
}

fn prefix(bucket: &Bucket, setting: &str) -> String {
    format!("{PREFIX}{}/{}/{setting}/", bucket.name, bucket.id.0.as_simple())
}

fn number_field(copy: &SystemDocument, field: &str) -> u64 {
    copy.content.fields.get(field).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Whether a copy is within its own window, or within a present one of `window_millis`.
fn must_stay(copy: &SystemDocument, window_millis: u64, now_millis: u64) -> bool {
    number_field(copy, KEPT) + number_field(copy, WINDOW).max(window_millis) > now_millis
}

/// Returns when a setting in the bucket's own system object last changed.
pub(crate) fn changed_at(held: &StoredBucket, setting: Setting) -> u64 {
    let stamp = held.sharing.as_ref().and_then(|sharing| sharing.stamps.get(&setting));
    stamp.map_or(0, |(hlc, _)| Hlc::from_bits(*hlc).millis())
}

fn has_same_settings(one: &Bucket, other: &Bucket) -> bool {
    (one.lock, &one.encryption, one.quota) == (other.lock, &other.encryption, other.quota)
}

impl Buckets {
    /// Keeps the settings in a bucket's system object, if `changed` has others and the bucket has a window.
    pub(super) async fn keep_own_settings(&self, changed: &StoredBucket) -> Result<(), Error> {
        let Some(held) = self.current(&changed.bucket.name).await? else { return Ok(()) };
        if held.bucket.id != changed.bucket.id || has_same_settings(&held.bucket, &changed.bucket) {
            return Ok(());
        }

        // A peer's change counts from its own date. Enabling Object Lock has none.
        let new_dates = [Setting::Retention, Setting::Encryption, Setting::Quota]
            .into_iter()
            .filter(|setting| changed_at(changed, *setting) != changed_at(&held, *setting))
            .map(|setting| changed_at(changed, setting));
        let until = new_dates.max().unwrap_or_else(|| self.system.sets.clock.now_millis());
        self.keep_setting(&held, OWN, held.content(false), until).await
    }

    /// Keeps a configuration that is about to be replaced by one with the date `until`, if the bucket has a window.
    pub(super) async fn keep_document(&self, bucket: &Bucket, kind: DocumentKind, until: Hlc) -> Result<(), Error> {
        let held = self.current(&bucket.name).await?;
        let Some(held) = held.filter(|it| it.bucket.id == bucket.id && it.recovery_window().is_some()) else {
            return Ok(());
        };

        let unset = || DocumentContent { fields: [(UNSET.into(), String::new())].into(), ..DocumentContent::default() };
        let content = self.system.document(&document::key(bucket.id, kind)).await?.map_or_else(unset, |it| it.content);
        self.keep_setting(&held, kind.name(), content, until.millis()).await
    }

    async fn keep_setting(
        &self,
        held: &StoredBucket,
        setting: &str,
        mut content: DocumentContent,
        until_millis: u64,
    ) -> Result<(), Error> {
        let Some(window) = held.recovery_window() else { return Ok(()) };
        let prefix = prefix(&held.bucket, setting);
        let key = format!("{prefix}{until_millis:020}");

        // Of two changes in one millisecond, the first has the value from before it.
        let copies = self.system.documents(&prefix).await?;
        if copies.iter().any(|copy| copy.key == key) {
            return Ok(());
        }

        // No copy ever leaves a window without a time limit, so the oldest makes room once it has had its own time.
        let now = self.system.sets.clock.now_millis();
        if copies.len() >= COPIES_MAX {
            let oldest = copies.iter().min_by_key(|copy| number_field(copy, KEPT));
            let may_go = |copy: &&SystemDocument| window.is_unlimited() && !must_stay(copy, 0, now);
            let Some(oldest) = oldest.filter(may_go) else { return Ok(()) };
            self.system.delete_document(oldest).await?;
        }

        // The passes over the shadow buckets free the copies.
        self.note_shadow(&held.bucket.name, 0).await?;
        content.fields.insert(KEPT.into(), now.to_string());
        content.fields.insert(WINDOW.into(), window.limited_millis_at(now).to_string());
        self.system.put_document(&key, &content).await.map(drop)
    }

    /// Returns the copy that the first change after a time has left of a setting.
    async fn first_copy_after(
        &self,
        bucket: &Bucket,
        setting: &str,
        time: u64,
    ) -> Result<Option<SystemDocument>, Error> {
        let prefix = prefix(bucket, setting);
        let last_before = format!("{prefix}{time:020}");
        Ok(self.system.documents(&prefix).await?.into_iter().find(|copy| copy.key > last_before))
    }

    /// Returns the settings that a live or deleted bucket had at a time, and those that have changed since.
    pub(crate) async fn settings_at(&self, last: &StoredBucket, time: u64) -> Result<PastSettings, Error> {
        let copy = self.first_copy_after(&last.bucket, OWN, time).await?;
        let key = document_key(&last.bucket.name);
        let earlier = copy.map(|copy| from_document(&SystemDocument { key, ..copy })).transpose()?;
        let mut past = own_settings_at(last, earlier.as_ref(), time);

        for (kind, stored) in self.stored_documents(last.bucket.id).await? {
            if stored.document.stamp.hlc.millis() <= time {
                past.documents.push(stored);
                continue;
            }

            let copy = self.first_copy_after(&last.bucket, kind.name(), time).await?;
            let was_unset = copy.as_ref().is_some_and(|copy| copy.content.fields.contains_key(UNSET));
            let earlier = copy.filter(|_| !was_unset).map(|copy| StoredDocument::read(kind, copy)).transpose()?;
            let earlier = earlier.filter(|it| it.document.stamp.hlc.millis() <= time);

            let is_known = was_unset || earlier.is_some();
            let earlier_text = earlier.as_ref().and_then(|it| it.document.text.as_ref());
            let is_same = is_known && earlier_text == stored.document.text.as_ref();
            let (revival, value) = match earlier_text {
                Some(_) => (Revival::Earlier, earlier),
                None if is_known => (Revival::Unset, None),
                None if RISKY.contains(&kind) => (Revival::LeftOut, None),
                None => (Revival::Last, Some(stored)),
            };
            past.documents.extend(value);
            if !is_same {
                past.changes.push(SettingChange { name: kind.name().into(), revival, locks: false });
            }
        }
        Ok(past)
    }

    /// Lists the settings in which a later bucket of the same name differs from the past of a deleted one.
    pub(crate) async fn changes_in_successor(
        &self,
        past: &PastSettings,
        successor: &Bucket,
    ) -> Result<Vec<SettingChange>, Error> {
        let documents = self.stored_documents(successor.id).await?;
        let (then, now) = (&past.bucket, successor);
        let retention = |bucket: &Bucket| bucket.lock.and_then(|lock| lock.default_retention);

        // Each setting has its name, whether it differs, and whether it was set at that time.
        let mut settings = vec![
            (Setting::Lock.name(), then.lock.is_some() != now.lock.is_some(), then.lock.is_some()),
            (Setting::Retention.name(), retention(then) != retention(now), retention(then).is_some()),
            (Setting::Encryption.name(), then.encryption != now.encryption, then.encryption.is_some()),
            (Setting::Quota.name(), then.quota != now.quota, then.quota != Default::default()),
        ];
        for kind in DocumentKind::ALL.into_iter().filter(|kind| *kind != DocumentKind::Restrictions) {
            let earlier = past.documents.iter().find(|it| it.document.kind == kind);
            let [earlier, present] = [earlier, documents.get(&kind)].map(|it| it?.document.text.as_ref());
            let is_unknown = past.changes.iter().any(|it| it.name == kind.name() && it.revival == Revival::LeftOut);
            settings.push((kind.name(), is_unknown || earlier != present, is_unknown || earlier.is_some()));
        }

        let changed = settings.into_iter().filter(|(_, differs, _)| *differs);
        let changes = changed.map(|(name, _, was_set)| SettingChange {
            name: name.into(),
            revival: if was_set { Revival::Earlier } else { Revival::Unset },
            locks: name == Setting::Retention.name() && retention(now).is_some(),
        });
        Ok(changes.collect())
    }

    /// Frees the copies of a name that have left its window, which now lasts `window_millis`. Returns whether any stay.
    pub(crate) async fn free_earlier_settings(&self, name: &str, window_millis: u64) -> Result<bool, Error> {
        let now = self.system.sets.clock.now_millis();
        let mut has_some = false;
        for copy in self.system.documents(&format!("{PREFIX}{name}/")).await? {
            if must_stay(&copy, window_millis, now) {
                has_some = true;
            } else {
                self.system.delete_document(&copy).await?;
            }
        }
        Ok(has_some)
    }
}

/// Returns the settings of a bucket's own system object at a time. `earlier` is its state before the first change since. Pure.
fn own_settings_at(last: &StoredBucket, earlier: Option<&StoredBucket>, time: u64) -> PastSettings {
    let mut bucket = last.bucket.clone();
    let mut changes = Vec::new();
    let known = |setting| earlier.filter(|it| changed_at(it, setting) <= time).map(|it| &it.bucket);
    let mut note = |setting: Setting, revival, locks| {
        changes.push(SettingChange { name: setting.name().into(), revival, locks });
    };
    let by_value = |is_set: bool| if is_set { Revival::Earlier } else { Revival::Unset };

    if earlier.is_some_and(|it| it.bucket.lock.is_none()) && bucket.lock.take().is_some() {
        note(Setting::Lock, Revival::Unset, false);
    }

    // An unknown retention is left out, because nobody could remove it from the restored objects.
    let retention = |bucket: &Bucket| bucket.lock.and_then(|lock| lock.default_retention);
    let then = known(Setting::Retention).map(retention);
    if changed_at(last, Setting::Retention) > time && then != Some(retention(&last.bucket)) {
        bucket.lock = bucket.lock.map(|_| BucketLock { default_retention: then.flatten() });
        let revival = then.map_or(Revival::LeftOut, |then| by_value(then.is_some()));
        note(Setting::Retention, revival, retention(&last.bucket).is_some());
    }

    if changed_at(last, Setting::Encryption) > time {
        match known(Setting::Encryption) {
            Some(then) if then.encryption == bucket.encryption => {}
            Some(then) => {
                bucket.encryption.clone_from(&then.encryption);
                note(Setting::Encryption, by_value(then.encryption.is_some()), false);
            }
            None => note(Setting::Encryption, Revival::Last, false),
        }
    }

    if changed_at(last, Setting::Quota) > time {
        match known(Setting::Quota) {
            Some(then) if then.quota == bucket.quota => {}
            Some(then) => {
                bucket.quota = then.quota;
                bucket.is_quota_managed = then.is_quota_managed;
                note(Setting::Quota, by_value(then.quota != Default::default()), false);
            }
            None => note(Setting::Quota, Revival::Last, false),
        }
    }
    PastSettings { bucket, documents: Vec::new(), changes }
}
