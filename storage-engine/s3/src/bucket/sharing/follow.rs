//! Brings one bucket name up to date with all peers, and resolves its conflicts for an operator.
use super::local::{self, Local};
use super::write::Change;
use super::{namesakes, relations, values};
use crate::bucket::setting;
use crate::handler::S3Handler;
use anyhow::{Context, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::lifecycle::history_bound;
use storage_core::restrictions::Received;
use storage_core::seal::KeyError;
use storage_core::shared_buckets::entry::{Register, Setting, SharedBucket};
use storage_core::shared_buckets::merge::{self, Step, Usage};
use storage_core::shared_buckets::notice::{Consent, Notice, Obstacle};
use storage_core::shared_buckets::sample::Sample;
use storage_core::shared_buckets::scope::{self, Rejection, Scope};
use storage_core::shared_buckets::{Effective, Flows, KeepSetting, Lengths, Source, Subject, Windows};
use storage_core::team_buckets::{ClassTerms, Classes};
use storage_model::version::Hlc;
use storage_object::audit::deletes::DeleteAuthor;
use storage_object::bucket::state::Sharing;
use storage_object::system::document::{RACES_MAX, is_race};
use storage_object::{AppliedLifecycle, Bucket, Error, ListQuery, Versioning};

/// The steps that one peer can cause: tombstones, a deletion and a creation.
const STEPS_PER_PEER: usize = 3;

/// The state of one bucket name during a round: the local bucket, and what each peer has reported about it.
pub struct Case {
    pub local: Arc<Local>,
    pub peers: Vec<PeerCase>,
    pub windows: Arc<Windows>,
    pub flows: Option<Arc<Flows>>,
    pub classes: Arc<Classes>,
    /// The store's own use of the bucket, such as the audit log, which keeps it from being shared.
    pub purpose: Option<&'static str>,
    pub receives_reports: bool,
    /// The local IDs in the name's bindings.
    pub bound_ids: Vec<String>,
    /// What the bucket holds, if that decides about a merge in this round.
    pub sample: Option<Sample>,
    /// The sample that an earlier round has given the peers.
    pub published_sample: Option<Sample>,
}

/// The state of one bucket name at one peer during a round.
#[derive(Default)]
pub struct PeerCase {
    pub name: String,
    pub scopes: Vec<Arc<Scope>>,
    /// The scope that selects the bucket.
    pub scope: Option<Arc<Scope>>,
    pub rejection: Option<Rejection>,
    pub theirs: Option<Arc<Notice>>,
    /// Whether the local bucket has a binding by which it receives objects from the peer.
    pub is_source: bool,
    /// When the recovery window of the peer's bucket began.
    pub window_start: Option<Hlc>,
    pub obstacle: Option<Obstacle>,
}

impl Case {
    /// Finds the scope that applies towards each peer. That depends on the bucket, so it must follow every read.
    pub fn select_scopes(&mut self) {
        for peer in &mut self.peers {
            let selected = scope::select(&peer.scopes, &self.local.name, &self.local.notice, peer.theirs.as_deref());
            peer.rejection = selected.as_ref().err().copied();
            let bucket = self.local.notice.bucket.as_ref().or(peer.theirs.as_ref().and_then(|it| it.bucket.as_ref()));
            let is_strict = bucket.and_then(|it| class_terms(&self.classes, it)).is_some_and(|class| class.is_strict);
            peer.scope = selected.unwrap_or_default().filter(|scope| scope.class.is_some() || !is_strict);
        }
    }

    /// Returns this store's notice for a peer.
    pub fn notice(&self, peer: &PeerCase) -> Notice {
        let Some(scope) = &peer.scope else { return Notice { rejection: peer.rejection, ..Notice::default() } };
        let skipped = self.skip_reason(scope).map(str::to_owned);
        let class = scope.class.as_ref().map(|class| class.name.clone());
        let obstacle = peer.obstacle.clone();
        let mut notice = Notice { consent: scope.consent(), skipped, class, obstacle, ..self.local.notice.clone() };
        notice.sample = self.sample.clone().filter(|_| scope.sends);
        // A peer's claim cannot make the bucket public against the local claim or class.
        let offered = peer.theirs.as_ref().and_then(|theirs| theirs.bucket.as_ref());
        let decides =
            notice.claimed.is_some() || notice.bucket.as_ref().or(offered).is_some_and(|it| self.forbids_public(it));
        if decides && offered.is_some_and(|offered| values::is_public_read(&self.local.name, offered)) {
            notice.declared.insert(Setting::Policy);
        }
        notice
    }

    fn forbids_public(&self, bucket: &SharedBucket) -> bool {
        let mut of_scopes = self.peers.iter().filter_map(|peer| peer.scope.as_ref()?.class.as_ref());
        of_scopes.any(|it| !it.allows_public) || class_terms(&self.classes, bucket).is_some_and(|it| !it.allows_public)
    }

    fn skip_reason(&self, scope: &Scope) -> Option<&'static str> {
        let Some(held) = &self.local.stored.held else { return self.purpose };
        // A bucket that is already shared stays shared. Otherwise a tenant could end its replication by
        // sending an inventory there.
        let is_new = !held.was_shared() || held.bucket.is_only_here && held.team().is_none();
        let is_for_reports = self.receives_reports && is_new && !scope.include.contains(&self.local.name);
        self.purpose
            .or(held.bucket.is_migrating().then_some("it is being migrated, and follows after its cutover"))
            .or(is_for_reports.then_some("it receives inventory reports; include it by name to replicate it"))
    }

    /// Returns the scopes that share the bucket, each with the name of its peer.
    fn scopes(&self) -> Vec<(&str, &Scope)> {
        let all = self.peers.iter().filter_map(|peer| Some((peer.name.as_str(), peer.scope.as_deref()?)));
        all.filter(|(_, scope)| self.skip_reason(scope).is_none()).collect()
    }

    /// Whether the bucket can have a recovery window. Those of the audit log, a drill or a migration cannot.
    fn may_have_window(&self) -> bool {
        let is_migrating = self.local.stored.held.as_ref().is_some_and(|held| held.bucket.is_migrating());
        self.purpose.is_none() && !is_migrating
    }

    /// Whether a written rule of this site sends the bucket, which needs versioning for that.
    fn is_sent_by_rule(&self) -> bool {
        self.flows.as_ref().is_some_and(|flows| flows.peers.values().any(|it| it.sent.contains(&self.local.name)))
    }

    /// Returns the windows of the bucket, whose settings are `shared`.
    fn effective(&self, bucket: &Bucket, sharing: &Sharing, shared: &SharedBucket) -> Effective {
        let class = shared.team().map(|team| team.class);
        let scopes = if sharing.is_selected { self.scopes() } else { Vec::new() };
        let history_days = |is_of_class: bool| {
            let meant = scopes.iter().filter(|(_, scope)| scope.class.is_some() == is_of_class);
            meant.filter_map(|(_, scope)| scope.history_days).max()
        };
        let subject = Subject {
            class: class.as_deref(),
            class_history_days: history_days(true),
            shared_history_days: history_days(false),
            ..sharing.subject(bucket)
        };
        if !self.may_have_window() {
            return Windows::default().effective(Subject { default_days: None, ..subject });
        }

        let consents = Vec::from_iter(scopes.iter().map(|(peer, scope)| (*peer, scope.consent())));
        let is_versioned = bucket.versioning == Versioning::Enabled;
        let of_flows = self
            .flows
            .as_ref()
            .and_then(|flows| flows.default_days_after(subject.default_days, &bucket.name, is_versioned, &consents));
        self.windows.effective(Subject {
            saved_class_window: class_terms(&self.classes, shared).and_then(|class| class.window.as_ref()),
            is_replicated: of_flows.is_some(),
            default_days: of_flows.or(subject.default_days),
            ..subject
        })
    }

    /// Returns the settings that apply to the bucket. A lifecycle rule for all of its old versions replaces the history window.
    pub fn settings(&self) -> Result<Effective, Error> {
        let local = &self.local;
        let found = local.notice.bucket.as_ref().zip(local.stored.held.as_ref());
        let (shared, held) = found.ok_or_else(|| Error::NoSuchBucket(local.name.clone()))?;
        let mut effective = self.effective(&held.bucket, &local.sharing().cloned().unwrap_or_default(), shared);

        let documents = Vec::from_iter(local.stored.documents.values().map(|it| it.document.clone()));
        // The lifecycle worker reports rules that cannot be parsed. They must not hide the recovery window.
        let rules = AppliedLifecycle::of(&documents).unwrap_or_default().rules.unwrap_or_default();
        if let Some((days, id)) = history_bound(&rules) {
            effective.history_days = Some(days);
            effective.history_source = Source::LifecycleRule(id.into());
        }
        Ok(effective)
    }

    /// Applies what this site and its peers want the bucket to keep.
    fn set_windows(&self, handler: &S3Handler, bucket: &mut Bucket, sharing: &mut Sharing, shared: &SharedBucket) {
        let now = handler.objects.clock.present();
        sharing.is_strict = class_terms(&self.classes, shared).is_some_and(|class| class.is_strict);

        // The local length comes first, so that it does not replace one of which its author knew nothing.
        sharing.declare_days(self.windows.own_days(&bucket.name), handler.objects.origin().as_str(), now);
        let earlier_days = sharing.recovery.map(|window| window.days);
        let days_before_merge = self.effective(bucket, sharing, shared).recovery_days;

        let is_new_copy = self.local.stored.held.is_none();
        for peer in &self.peers {
            let Some((theirs, may_shorten)) = self.kept_at(peer, shared) else { continue };
            if !theirs.is_in_doubt || theirs.is_versioning_requested {
                sharing.in_doubt_at.remove(&peer.name);
            } else if is_new_copy {
                sharing.in_doubt_at.insert(peer.name.clone());
            }
            bucket.has_earlier_versioning |= is_new_copy && theirs.has_earlier_versioning;
            sharing.merge_keep_setting(bucket, &theirs, may_shorten);
        }
        let effective = self.effective(bucket, sharing, shared);
        sharing.set_windows(bucket, &effective, now);

        // As far as a peer has shortened the window, the earlier length goes on protecting the data.
        if effective.recovery_days < earlier_days {
            let without_peers = Sharing { lengths: Lengths::default(), ..sharing.clone() };
            let days_chosen_here = self.effective(bucket, &without_peers, shared).recovery_days;
            if let Some(days) = earlier_days.min(days_before_merge.max(days_chosen_here)) {
                sharing.begin_grace(days, now);
            }
        }

        // Otherwise a new or rebuilt site would keep for ever what its peers are about to expire.
        if is_new_copy && let Some(start) = self.window_start_at_peers() {
            sharing.inherit_window_start(start);
        }
    }

    /// Returns what a peer's copy of the `shared` bucket keeps, if that counts here, and whether it may shorten the window.
    fn kept_at(&self, peer: &PeerCase, shared: &SharedBucket) -> Option<(KeepSetting, bool)> {
        let theirs = peer.theirs.as_deref()?;
        let copy = theirs.bucket.as_ref().filter(|copy| copy.is_same(shared))?;
        let agreed = self.notice(peer).agreed(theirs);

        // An archive has a say only when a bucket is restored from it.
        let is_joining = self.local.notice.bucket.as_ref().is_none_or(|own| !own.is_same(copy));
        let setting = match &theirs.keep {
            Some(setting) if agreed.receives || is_joining => setting.clone(),
            // Somebody may have asked for versioning there. A peer with a window may expire the old versions, but it can
            // only say so after its upgrade.
            None if is_joining => KeepSetting {
                is_versioning_requested: peer.window_start.is_none(),
                has_earlier_versioning: peer.window_start.is_some(),
                is_in_doubt: true,
                ..KeepSetting::default()
            },
            _ => return None,
        };
        Some((setting, agreed.sends && agreed.receives && agreed.settings))
    }

    /// Returns since when every peer that has the bucket has had a recovery window for it.
    fn window_start_at_peers(&self) -> Option<Hlc> {
        let has_bucket = |peer: &&PeerCase| peer.theirs.as_ref().is_some_and(|theirs| theirs.bucket.is_some());
        let starts: Option<Vec<Hlc>> = self.peers.iter().filter(has_bucket).map(|peer| peer.window_start).collect();
        starts?.into_iter().max()
    }

    fn change(&self, handler: &S3Handler, wanted: &SharedBucket) -> Change {
        let (objects, local) = (&handler.objects, &self.local);
        let held = local.stored.held.as_ref().map(|held| held.bucket.clone());
        let bucket = held.unwrap_or_else(|| objects.buckets.new_bucket(&local.name, Versioning::Unversioned));
        let mut bucket = Bucket { versioning: Versioning::Enabled, is_only_here: false, ..bucket };
        let declared_at =
            self.peers.iter().filter_map(|peer| Some((peer.name.clone(), self.declared_at(peer, wanted)?)));
        let mut sharing = Sharing {
            is_selected: true,
            was_selected: true,
            stays_here: false,
            declared_at: declared_at.collect(),
            ..local.sharing().cloned().unwrap_or_default()
        };
        self.set_windows(handler, &mut bucket, &mut sharing, wanted);
        Change::new(handler, local, bucket, sharing, wanted)
    }

    /// Returns the settings of the `wanted` bucket that follow a claim at a peer, as far as that peer last said.
    fn declared_at(&self, peer: &PeerCase, wanted: &SharedBucket) -> Option<BTreeSet<Setting>> {
        peer.scope.as_ref()?;
        let Some(theirs) = &peer.theirs else { return self.local.sharing()?.declared_at.get(&peer.name).cloned() };
        let mut claimed = theirs.claimed.clone()?;
        let ours = self.notice(peer);
        claimed.retain(|setting| ours.takes(theirs, *setting));
        (!claimed.is_empty() && theirs.bucket.as_ref()?.is_same(wanted)).then_some(claimed)
    }

    /// Returns the obstacle of a bucket whose default encryption needs a master key that the store was not given.
    fn missing_key_obstacle(&self, handler: &S3Handler) -> Option<Obstacle> {
        let why = setting::check_keys(handler, &self.local.stored.held.as_ref()?.bucket).err()?;
        (!matches!(why, KeyError::Missing(_))).then(|| Obstacle::LacksKey(why.to_string()))
    }

    /// Applies changes to the local bucket until the peers' notices require no further one.
    pub async fn follow(&mut self, handler: &S3Handler) -> Result<(), Error> {
        for _ in 0..RACES_MAX + STEPS_PER_PEER * self.peers.len() {
            match Box::pin(self.apply_next_change(handler)).await {
                Ok(false) => return Ok(()),
                Ok(true) | Err(Error::BucketNotEmpty | Error::NoSuchBucket(_)) => {}
                Err(error) if is_race(&error) => {}
                Err(error) => return Err(error),
            }
            self.local = Local::read(handler, &self.local.name).await?;
            self.select_scopes();
        }
        Err(Error::unavailable(format!("bucket {} is being modified concurrently", self.local.name)))
    }

    /// Applies the next change that the local bucket needs, and returns whether there was one.
    async fn apply_next_change(&mut self, handler: &S3Handler) -> Result<bool, Error> {
        let local = self.local.clone();
        self.sample = None;
        for index in 0..self.peers.len() {
            self.peers[index].obstacle = None;
            let peer = &self.peers[index];
            let Some(theirs) = &peer.theirs else { continue };
            let (ours, theirs) = (self.notice(peer), local::translated(handler, theirs));
            let is_bound = self.bound_ids.contains(&ours.local_id);
            let mut usage = Usage { is_empty: false, is_bound, has_unrelated_objects: true };
            let mut step = merge::next_step(&ours, &theirs, usage);
            let mut is_only_peer_filled = false;
            if matches!(&step, Some(Step::Refuse(Obstacle::Unrelated(differences))) if differences.is_empty()) {
                let sample = Box::pin(namesakes::sample_to_publish(handler, self)).await?;
                let relation = Box::pin(relations::load(&handler.objects, &local, &peer.name)).await?;
                usage.has_unrelated_objects = namesakes::has_unrelated_objects(self, peer, &sample, relation);
                step = merge::next_step(&ours, &theirs, usage);
                is_only_peer_filled = sample.is_empty() && theirs.sample.as_ref().is_some_and(|it| !it.is_empty());
                self.sample = Some(sample);
            }
            let is_empty = match step {
                // As at the deleting site, incomplete uploads go with the bucket.
                Some(Step::Refuse(Obstacle::HoldsData)) if local.is_recoverable() => {
                    !has_versions(handler, &local.name).await?
                }
                Some(Step::Refuse(_)) => is_empty(handler, &local.name).await?,
                _ => false,
            };
            if is_empty {
                step = merge::next_step(&ours, &theirs, Usage { is_empty: true, ..usage });
            }
            let obstacle = match step.or_else(|| merge::reasserted(&ours, &theirs).map(Step::Write)) {
                None => self.missing_key_obstacle(handler).filter(|_| ours.agreed(&theirs).receives),
                Some(Step::Write(wanted)) if ours.class.is_some() && wanted.team().map(|it| it.class) != ours.class => {
                    Some(Obstacle::CannotApply(
                        "a change of the class: run `isthmus bucket assign` or `unassign` at each site".into(),
                    ))
                }
                Some(Step::Refuse(obstacle)) => Some(obstacle),
                Some(Step::Remember(all)) => {
                    return handler.objects.buckets.set_tombstones(&local.name, &all).await.map(|()| true);
                }
                Some(Step::Delete) => {
                    let Some(held) = &local.stored.held else { continue };
                    Box::pin(handler.objects.bucket_admin.delete_stored_bucket(held)).await?;
                    handler.note_deleted_bucket(&local.name, DeleteAuthor::Peer { name: peer.name.clone() });
                    record(handler, &peer.name, format!("deleted the empty bucket {}", local.name));
                    return Ok(true);
                }
                Some(Step::Write(wanted)) => {
                    let mut change = self.change(handler, &wanted);
                    if is_only_peer_filled {
                        change.await_objects();
                    }
                    let was_deleted = ours.living(&theirs).is_none();
                    // One refused setting must not keep a revocation from a bucket that is already shared.
                    let is_shared = ours.bucket.zip(theirs.bucket).is_some_and(|(own, other)| own.is_same(&other));
                    if (is_shared || change.refused.is_none()) && !change.is_empty(&local) {
                        change.commit(handler, &local).await?;
                        if local.stored.held.is_none() {
                            record(handler, &peer.name, format!("created bucket {}", local.name));
                        } else if was_deleted {
                            record(handler, &peer.name, format!("undid the deletion of bucket {}", local.name));
                        } else if !is_shared {
                            record(handler, &peer.name, format!("merged bucket {} with the peer's", local.name));
                        } else if !change.changed.is_empty() {
                            let settings = change.changed.join(", ");
                            record(handler, &peer.name, format!("changed the {settings} of bucket {}", local.name));
                        }
                        return Ok(true);
                    }
                    change.refused.map(Obstacle::CannotApply)
                }
            };
            self.peers[index].obstacle = obstacle;
        }
        Ok(self.apply_scopes(handler).await? || self.end_routes(handler).await? || self.note_objects(handler).await?)
    }

    /// Records that a bucket which awaits a peer's objects now holds some, and returns whether that took a write.
    async fn note_objects(&self, handler: &S3Handler) -> Result<bool, Error> {
        let local = &self.local;
        let Some((held, before)) = local.stored.held.as_ref().zip(local.sharing()) else { return Ok(false) };
        if !before.awaits_objects || !has_versions(handler, &local.name).await? {
            return Ok(false);
        }
        let sharing = Sharing { awaits_objects: false, ..before.clone() };
        Box::pin(handler.objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order))).await?;
        Ok(true)
    }

    /// Whether this site both sends the bucket to a peer and receives it.
    fn is_two_way(&self, peer: &str) -> bool {
        let agreed = self.peers.iter().find(|it| it.name == peer).map_or(Consent::default(), |it| {
            let ours = self.notice(it);
            it.theirs.as_deref().map_or(ours.consent, |theirs| ours.agreed(theirs))
        });
        self.flows.as_ref().is_some_and(|flows| flows.directions(peer, &self.local.name, true, agreed) == (true, true))
    }

    /// Leaves behind the restrictions that have come through former peers, and returns whether there were any.
    async fn end_routes(&self, handler: &S3Handler) -> Result<bool, Error> {
        if !self.local.received().entries().iter().any(|entry| entry.route.is_some()) {
            return Ok(false);
        }
        let now = handler.objects.clock.present();
        let change = |received: &mut Received| received.keep_routes(|peer| self.is_two_way(peer), now);
        Box::pin(self.local.change_received(handler, &change)).await
    }

    /// Gives a selected bucket its identity, versioning and history window, and releases any other. A recovery window
    /// applies to both.
    async fn apply_scopes(&self, handler: &S3Handler) -> Result<bool, Error> {
        let local = &self.local;
        let Some((own, held)) = local.notice.bucket.as_ref().zip(local.stored.held.as_ref()) else { return Ok(false) };
        let was_shared = held.was_shared() && !held.bucket.is_only_here;
        let is_selected = self.scopes().iter().any(|(_, scope)| scope.sends || was_shared);
        if is_selected && !own.is_deleted(&local.notice.tombstones) {
            let mut wanted = own.clone();
            // No claim would close such a copy when its class stops allowing public access.
            if held.claim().is_none()
                && self.forbids_public(own)
                && values::is_public_read(&local.name, own)
                && let Some(policy) = wanted.settings.get_mut(&Setting::Policy)
            {
                let origin = handler.objects.origin().as_str().to_owned();
                *policy = Register { hlc: policy.hlc.saturating_add(1), origin, ..Register::default() };
            }
            let change = self.change(handler, &wanted);
            return change.commit(handler, local).await.map(|()| !change.is_empty(local));
        }
        let before = local.sharing().cloned().unwrap_or_else(|| Sharing { ids: own.ids.clone(), ..Sharing::default() });
        let stays_here =
            class_terms(&self.classes, own).is_some_and(|it| !it.has_peers && (it.is_strict || !was_shared));
        let mut sharing = Sharing { is_selected: false, stays_here, declared_at: BTreeMap::new(), ..before.clone() };
        let mut bucket = held.bucket.clone();
        // A suspension is a client's choice, so only a bucket that has never been versioned follows its rule.
        if bucket.versioning == Versioning::Unversioned && self.is_sent_by_rule() && self.may_have_window() {
            bucket.versioning = Versioning::Enabled;
        }
        self.set_windows(handler, &mut bucket, &mut sharing, own);
        if sharing == before && bucket == held.bucket {
            return Ok(false);
        }
        handler.objects.buckets.swap_shared_bucket(&bucket, &sharing, Some(&held.order)).await.map(|()| true)
    }

    /// Merges the bucket with a peer's, or without a peer undoes its deletion at other sites.
    pub async fn resolve(&self, handler: &S3Handler, merge_with: Option<&str>) -> Result<(), Error> {
        let name = &self.local.name;
        let own = self.local.notice.bucket.as_ref().ok_or_else(|| Error::NoSuchBucket(name.clone()))?;
        let refusal = |why: String| Error::Conflict(format!("cannot resolve bucket {name}: {why}"));
        let wanted = merge_with.map_or_else(|| self.revived_bucket(own), |peer| self.merged(handler, own, peer));
        let change = self.change(handler, &wanted.map_err(|why| refusal(why.to_string()))?);
        if let Some(why) = &change.refused {
            return Err(refusal(format!("this site cannot apply {why}")));
        }
        match change.commit(handler, &self.local).await {
            Err(error) if is_race(&error) => Err(refusal("it is being modified concurrently; try again".into())),
            committed => committed,
        }
    }

    /// Makes the bucket a copy of an archive's. Returns whether the archive has one for this site.
    pub async fn copy_from_archive(&self, handler: &S3Handler, archive: &str, origin: &str) -> Result<bool, Error> {
        let wanted = self.peers.iter().find(|peer| peer.name == archive).and_then(|peer| {
            merge::restored(&self.notice(peer), &local::translated(handler, peer.theirs.as_ref()?), origin)
        });
        let Some(wanted) = wanted else { return Ok(false) };
        let (name, change) = (&self.local.name, self.change(handler, &wanted));
        if let Some(why) = &change.refused {
            return Err(Error::Conflict(format!("cannot restore bucket {name}: this site cannot apply {why}")));
        }
        change.commit(handler, &self.local).await?;
        record(handler, archive, format!("restored bucket {name}"));
        Ok(true)
    }

    /// Returns a peer that would replicate a different bucket with the same name to this site.
    pub fn rival(&self) -> Option<&str> {
        let own = self.local.notice.bucket.as_ref()?;
        let is_rival = |peer: &&PeerCase| {
            let Some(theirs) = &peer.theirs else { return false };
            let has_another = theirs.living(&self.local.notice).is_some_and(|other| !other.is_same(own));
            has_another && self.notice(peer).agreed(theirs).receives
        };
        self.peers.iter().find(is_rival).map(|peer| peer.name.as_str())
    }

    fn revived_bucket(&self, own: &SharedBucket) -> anyhow::Result<SharedBucket> {
        if let Some(peer) = self.rival() {
            bail!("{peer} has another bucket of this name; use --merge-with {peer}");
        }
        let mut kept = own.clone();
        kept.revive(&self.local.notice.tombstones);
        for peer in self.peers.iter().filter(|peer| peer.scope.is_some()) {
            let Some(theirs) = &peer.theirs else { continue };
            kept.revive(&theirs.tombstones);
        }
        ensure!(kept != *own, "no site is known to have deleted it");
        Ok(kept)
    }

    fn merged(&self, handler: &S3Handler, own: &SharedBucket, name: &str) -> anyhow::Result<SharedBucket> {
        let peer = self.peers.iter().find(|peer| peer.name == name && peer.scope.is_some());
        let peer =
            peer.with_context(|| format!("no BucketClass or SiteReplication shares it with a peer named {name:?}"))?;
        let absent = || format!("{name} is not known to have a bucket of this name that was not deleted");
        let (ours, theirs) =
            (self.notice(peer), local::translated(handler, peer.theirs.as_ref().with_context(absent)?));
        ensure!(ours.agreed(&theirs).receives, "this site does not receive it from {name}; merge the buckets there");
        let is_merged = ours.living(&theirs).and(theirs.living(&ours)).is_some_and(|other| other.is_same(own));
        ensure!(!is_merged, "it is already the same bucket as at {name}");
        let objects = &handler.objects;
        merge::merged(&ours, &theirs, objects.clock.present().bits(), objects.origin().as_str()).with_context(absent)
    }
}

/// Returns the terms of a bucket's class, if this site has ever had that class.
fn class_terms<'a>(classes: &'a Classes, bucket: &SharedBucket) -> Option<&'a ClassTerms> {
    classes.get(&bucket.team()?.class)
}

/// Whether a bucket has neither versions nor open uploads.
pub async fn is_empty(handler: &S3Handler, name: &str) -> Result<bool, Error> {
    Ok(!has_versions(handler, name).await? && Box::pin(handler.objects.operations.uploads(name, "")).await?.is_empty())
}

async fn has_versions(handler: &S3Handler, name: &str) -> Result<bool, Error> {
    let any = ListQuery { limit: 1, versions: true, ..ListQuery::default() };
    Ok(!Box::pin(handler.objects.reader.list(name, any)).await?.entries.is_empty())
}

/// Logs and audits a peer's change.
pub fn record(handler: &S3Handler, peer: &str, change: String) {
    tracing::info!(peer, change, "Applied a peer's change to a bucket.");
    handler.objects.audit.audit_changes(&format!("peer {peer}"), vec![change]);
}
