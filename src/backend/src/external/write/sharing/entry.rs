//! The identity, settings and tombstones of one bucket name. S3 cannot hold them, so they are saved in the journal.
use super::super::buckets;
use super::settling::{LAG_MAX_MILLIS, Read, Reading, Settling};
use super::{INTERVAL, settings};
use crate::Error;
use crate::external::{ENTRIES_CATALOG, ExternalStore, feed, schedule::probe_interval};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use storage_core::shared_buckets::entry::{Register, Setting, SharedBucket, tombstones_for, trim, union};
use storage_core::shared_buckets::merge::{Step, Usage, next_step};
use storage_core::shared_buckets::notice::{Consent, Notice, Obstacle};
use storage_core::shared_buckets::{Binding, BucketState, BucketStatus, standing};
use storage_model::version::Hlc;
use storage_s3::shared_settings::{check_register, digest_of};

/// The delay before a bucket that could not be updated is retried.
const RETRY: Duration = Duration::from_secs(20);
/// The maximum number of steps that one peer can cause for a bucket name: tombstones, a deletion and a creation.
const STEPS_MAX: usize = 3;

/// The state of a bucket name at one peer, as known in the current round.
pub(super) struct View {
    pub peer: String,
    pub consent: Consent,
    pub theirs: Option<Arc<Notice>>,
    pub obstacle: Option<Obstacle>,
}

/// A bucket name in a store.
pub(super) type At<'a> = (&'a ExternalStore, &'a str);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub notice: Notice,
    pub bindings: BTreeMap<String, Binding>,
    /// The settings as the store last showed them. The store normalizes the values that it is given, so the registers cannot
    /// reveal a change.
    seen: settings::Values,
    /// The settings that have changed so recently that the store may still show earlier values.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    settling: BTreeMap<Setting, Settling>,
    /// The timestamps of the peers' writes that the store has rejected, and that do not block the replication of objects.
    rejected: BTreeMap<Setting, u64>,
    changed_millis: u64,
}

impl Entry {
    pub async fn load(store: &ExternalStore, name: &str) -> Result<Entry, Error> {
        let saved = store.catalog(ENTRIES_CATALOG).await?.notes().0.get(name).cloned();
        Ok(saved.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default())
    }

    pub(super) fn notice_for(&self, view: &View) -> Notice {
        let mut notice = Notice { consent: view.consent, obstacle: view.obstacle.clone(), ..self.notice.clone() };
        let both = self.notice.bucket.as_ref().zip(view.theirs.as_ref().and_then(|it| it.bucket.as_ref()));
        // Until the two are one bucket, an owner or a policy at the peer must keep them from being merged.
        for (setting, sent) in both.iter().filter(|(own, other)| own.is_same(other)).flat_map(|it| &it.1.settings) {
            let is_local = !settings::is_shared(*setting) || self.rejected.get(setting) >= Some(&sent.hlc);
            notice.declared.extend(is_local.then_some(*setting));
        }
        notice
    }

    /// Applies the changes of the store's clients and of the peers. Returns the time until the next poll, if one is needed.
    pub(super) async fn follow(&mut self, (store, name): At<'_>, views: &mut [View], polls: bool) -> Option<Duration> {
        let mut must_read = polls || store.sharing.borrow().listed.contains(name) != self.notice.bucket.is_some();
        let is_wanted = |it: &View| it.consent.sends || it.consent.receives && it.theirs.is_some();
        let selected = Vec::from_iter(views.iter_mut().filter(|it| is_wanted(it)));
        for view in selected {
            let followed = self.follow_peer((store, name), view, &mut must_read).await;
            view.obstacle = followed.unwrap_or_else(|why| Some(Obstacle::CannotApply(format!("the bucket: {why}"))));
        }
        let is_selected = self.notice.bucket.is_some() && views.iter().any(is_wanted);
        let idle = Duration::from_millis(store.clock.now_millis().saturating_sub(self.changed_millis));
        let has_obstacle = views.iter().any(|view| view.obstacle.is_some());
        if has_obstacle { Some(RETRY) } else { is_selected.then(|| probe_interval(INTERVAL, idle)) }
    }

    async fn follow_peer(&mut self, at: At<'_>, view: &View, must_read: &mut bool) -> Result<Option<Obstacle>, Error> {
        let (store, name) = at;
        let theirs = view.theirs.clone().unwrap_or_default();
        // Only a site on the bundled store, which says what it keeps, can end a conflict with `isthmus bucket resolve`.
        let has_unrelated_objects = theirs.keep.is_some() && !self.bindings.contains_key(&view.peer);
        let usage = Usage { is_empty: false, is_bound: !self.bindings.is_empty(), has_unrelated_objects };
        // Reading before a change keeps the peer from overwriting a setting that has not been noticed yet.
        if *must_read || next_step(&self.notice_for(view), &theirs, usage).is_some() {
            self.read(at).await?;
            *must_read = false;
        }
        for _ in 0..STEPS_MAX {
            let ours = self.notice_for(view);
            let is_empty = matches!(next_step(&ours, &theirs, usage), Some(Step::Refuse(_)))
                && store.remote_bucket(name).page("", &Default::default(), 1).await?.entries.is_empty();
            let has_unrelated_objects = has_unrelated_objects && (!is_empty || usage.is_bound);
            match next_step(&ours, &theirs, Usage { is_empty, has_unrelated_objects, ..usage }) {
                None => break,
                Some(Step::Refuse(obstacle)) => return Ok(Some(obstacle)),
                Some(Step::Remember(all)) => self.notice.tombstones = all,
                Some(Step::Delete) => buckets::remove(store, name).await.map(|()| self.notice.bucket = None)?,
                Some(Step::Write(wanted)) if ours.bucket.is_some() => self.write(at, wanted).await?,
                Some(Step::Write(wanted)) => self.create(at, wanted).await?,
            }
        }
        if standing::binding(&self.notice_for(view), &theirs).is_some() && !store.bucket(name).await?.versioned {
            buckets::enable_versioning(store, name).await?;
        }
        Ok(None)
    }

    /// Records what the store's clients have changed, as writes of this site at the present time.
    async fn read(&mut self, (store, name): At<'_>) -> Result<(), Error> {
        let Notice { bucket, tombstones, local_id, .. } = &mut self.notice;
        // A bucket that has never been listed belongs to another account, even if that lets anybody in.
        let is_listed = store.sharing.borrow().listed.contains(name);
        let found = if is_listed || bucket.is_some() { settings::read(store, name).await? } else { None };
        let now = store.clock.now_millis();
        let Some(values) = found else {
            // Only the next listing can tell a deletion from the loss of the whole store.
            let ids = bucket.take_if(|_| !is_listed).unwrap_or_default().ids;
            *tombstones = trim(union(tombstones, &tombstones_for(&ids, tombstones, now)), None);
            return Ok(());
        };
        if bucket.is_none() {
            // The first bucket of a name keeps the ID under which written rules have saved their positions.
            *local_id = if local_id.is_empty() { feed::bucket_id(&store.name, name) } else { new_id() };
            (self.seen, self.settling, self.changed_millis) = (BTreeMap::new(), BTreeMap::new(), now);
        }
        bucket.get_or_insert_with(|| SharedBucket { ids: [(new_id(), 0)].into(), ..Default::default() });
        for setting in settings::SHARED {
            self.record_read_value(store, setting, values.get(&setting).cloned(), now);
        }
        Ok(())
    }

    /// Records the value that the store has shown for one setting, unless that may be outdated.
    fn record_read_value(&mut self, store: &ExternalStore, setting: Setting, text: Option<String>, now: u64) {
        let Some(own) = &mut self.notice.bucket else { return };
        let digest = digest_of(setting, text.as_deref());
        let is_new = text.as_ref() != self.seen.get(&setting);
        let is_shared = settings::has_effect_of(setting, text.as_deref(), own.settings.get(&setting));
        let settling = self.settling.get(&setting).cloned().unwrap_or_default();
        let reading = settling.judge(&Read { shown: &digest, is_new, is_shared }, now);
        if reading == Reading::Stale {
            return;
        }

        if settling.is_over(now) {
            self.settling.remove(&setting);
        }
        let before = self.seen.remove(&setting);
        self.seen.extend(text.clone().map(|text| (setting, text)));
        if reading == Reading::Shared {
            return;
        }

        // An edit of unknown age must not win over one that a peer has made since.
        let after_last = own.settings.get(&setting).map_or(0, |last| last.hlc + 1);
        let hlc = if reading == Reading::Edit { after_last.max(Hlc::from_millis(now).bits()) } else { after_last };
        let origin = store.origin.as_str().to_owned();
        own.settings.insert(setting, Register { hlc, origin, digest, text, ..Register::default() });
        self.changed_millis = now;

        if may_lag(store) {
            let before = digest_of(setting, before.as_deref());
            self.settling.entry(setting).or_default().note_edit(before, now + LAG_MAX_MILLIS);
        }
    }

    async fn create(&mut self, (store, name): At<'_>, wanted: SharedBucket) -> Result<(), Error> {
        let advice = "if another account has taken the name, add it to spec.buckets.exclude of the SiteReplication";
        let created = buckets::create(store, name, wanted.digest(Setting::Lock).is_some()).await;
        created.map_err(|error| Error::Conflict(format!("it cannot be created ({advice}): {error}")))?;
        let mut new = Entry { notice: Notice { local_id: new_id(), ..self.notice.clone() }, ..Entry::default() };
        if let Err(error) = new.write((store, name), wanted).await {
            // Clients must not find the bucket without its retention or encryption.
            return buckets::remove(store, name).await.and(Err(error));
        }
        *self = new;
        store.forget(name).await
    }

    async fn write(&mut self, (store, name): At<'_>, wanted: SharedBucket) -> Result<(), Error> {
        let own = self.notice.bucket.get_or_insert_default();
        for (setting, value) in wanted.settings {
            check_register(setting, &value, store.clock.now_millis()).map_err(settings::invalid)?;
            if settings::is_shared(setting) && own.digest(setting) != value.digest.as_deref() {
                let was_just_removed = own.digest(setting).is_none() && self.settling.contains_key(&setting);
                let written = settings::write((store, name), setting, &value, was_just_removed).await;
                if matches!(written, Err(Error::Invalid(_))) && !setting.is_initial() {
                    self.rejected.insert(setting, value.hlc);
                    continue;
                }
                written?;

                // The store rewrites what it is given, so later reads are compared with its own form of the value.
                let shown = settings::read(store, name).await?.unwrap_or_default().remove(&setting);
                let is_current = !may_lag(store) || {
                    let before = digest_of(setting, self.seen.get(&setting).map(String::as_str));
                    let is_shown = settings::has_effect_of(setting, shown.as_deref(), Some(&value));
                    let until_millis = store.clock.now_millis() + LAG_MAX_MILLIS;
                    self.settling.entry(setting).or_default().note_write(before, is_shown, until_millis)
                };
                if is_current {
                    self.seen.remove(&setting);
                    self.seen.extend(shown.map(|text| (setting, text)));
                }
            }
            // The owner and the team have no effect here, but a site that gets the bucket from this one needs them.
            own.settings.extend((settings::is_shared(setting) || setting.is_initial()).then_some((setting, value)));
        }
        (own.ids, self.changed_millis) = (wanted.ids, store.clock.now_millis());
        Ok(())
    }

    /// Updates the bucket's binding with a peer, and returns the bucket's status for that peer.
    pub(super) fn judge(&mut self, name: &str, site: &str, view: &View, since_millis: u64) -> Option<BucketStatus> {
        let (ours, theirs, earlier) = (self.notice_for(view), view.theirs.as_deref(), self.bindings.remove(&view.peer));
        let (state, mut detail) = match &view.obstacle {
            Some(Obstacle::CannotApply(why)) => (BucketState::Blocked, format!("cannot read or change {why}")),
            _ => standing::state(name, site, &view.peer, &ours, theirs, None)?,
        };
        detail.extend((state == BucketState::Conflict).then_some(" (only a bundled site can run that command)"));
        let kept = earlier.and_then(|earlier| standing::kept_binding(&earlier, &ours, state));
        let binding = theirs.and_then(|theirs| standing::binding(&ours, theirs)).or(kept);
        self.bindings.extend(binding.clone().map(|binding| (view.peer.clone(), binding)));
        Some(BucketStatus { state, since_millis, detail, binding, is_of_class: false })
    }
}

/// Forgets the shared buckets without tombstones if none is `listed`, unless there was only one and it had been emptied. The
/// store has then probably lost its disks, so the peers must create them again instead of deleting theirs.
pub(super) async fn note_loss(store: &ExternalStore, listed: &[String]) -> Result<(), Error> {
    let catalog = store.catalog(ENTRIES_CATALOG).await?;
    let saved = catalog.notes().0.clone();
    let parse = |(name, json): (String, String)| Some((name, serde_json::from_str::<Entry>(&json).ok()?));
    let mut known = BTreeMap::from_iter(saved.into_iter().filter_map(parse));
    known.retain(|_, entry| entry.notice.bucket.is_some());
    let has_none = !listed.iter().any(|name| known.contains_key(name));
    let Some(first) = known.keys().next().filter(|_| has_none) else { return Ok(()) };
    if known.len() > 1 || !feed::list(&*store.catalog(first).await?, None, 1).await?.is_empty() {
        for (name, mut entry) in known {
            entry.notice.bucket = None;
            catalog.set_named(&name, Some(entry)).await?;
        }
    }
    Ok(())
}

/// Whether a store may show an earlier value of a setting. MinIO, RustFS and Ceph do not.
pub(super) fn may_lag(store: &ExternalStore) -> bool {
    store.rest().vendor().is_none()
}

fn new_id() -> String {
    storage_drive::entropy::id().as_simple().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_entry_is_read() {
        let golden = r#"{"seen":{"tags":"shown"},"rejected":{"cors":8},"changed_millis":9,
            "settling":{"tags":{"until_millis":20,"replaced":[null,"cd"],"has_unseen_write":false}},
            "notice":{"local_id":"here","tombstones":{"old":1},
            "bucket":{"ids":{"new":0},"settings":{"tags":{"hlc":7,"origin":"fra","digest":"ab","text":"sent"}}}},
            "bindings":{"ams":{"local_id":"here","peer_id":"there","sends":true,"receives":true,"shares_settings":true,
            "object_lock":false,"has_predecessor":true}}}"#;
        let entry: Entry = serde_json::from_str(golden).unwrap();
        assert_eq!(
            (entry.seen[&Setting::Tags].as_str(), entry.rejected[&Setting::Cors], entry.changed_millis),
            ("shown", 8, 9)
        );
        assert_eq!((entry.notice.local_id.as_str(), entry.notice.tombstones["old"]), ("here", 1));
        let replaced = Read { shown: &Some("cd".into()), is_new: true, is_shared: false };
        let readings = [19, 20].map(|now| entry.settling[&Setting::Tags].judge(&replaced, now));
        assert_eq!(readings, [Reading::Stale, Reading::Edit]);
        assert_eq!(entry.bindings["ams"].peer_id, "there");
        assert_eq!(entry.notice.bucket.unwrap().digest(Setting::Tags), Some("ab"));
        assert_eq!(ENTRIES_CATALOG, "*");
    }
}
