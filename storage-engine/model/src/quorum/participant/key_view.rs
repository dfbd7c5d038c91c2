//! What one drive's state of a key says about its versions, and how an [`Effect`] changes that state.
use super::{Effect, KeyView, NO_BIRTH, RestOfKey, has_no_components, later_components};
use crate::record::{EncodedRecord, Record};
use crate::version::{Ballot, Guards, Order, Purges, Version, VersionId, merge};
use std::cmp::Ordering;
use std::collections::BTreeSet;

impl KeyView {
    /// Returns the highest ballot of any write attempt of the key.
    pub fn highest(&self) -> Ballot {
        let ballots = self.records.iter().map(|r| r.ballot).chain(self.aborts.iter().map(|(_, ballot)| *ballot));
        ballots.chain(self.rest.as_ref().map(|rest| rest.highest)).max().unwrap_or(Ballot::ZERO)
    }
    /// Returns the newest version that is not permanently deleted.
    pub fn newest(&self) -> Option<(&Order, VersionId)> {
        let is_object = |r: &&EncodedRecord| !r.id().is_null() || r.version.is_live();
        let records = self.records.iter().filter(is_object);
        let mut born: Vec<(&Order, VersionId)> =
            records.filter_map(|r| Some((&r.version.birth.as_ref()?.order, r.id()))).collect();
        born.sort_by(|a, b| b.cmp(a));
        born.into_iter().find(|(_, id)| !self.tombstoned(*id))
    }
    /// Returns a partial view with only the newest version that is not permanently deleted, the null version and
    /// `also`.
    pub fn narrowed(&self, also: VersionId) -> KeyView {
        let newest = self.newest();
        let is_kept = |id: VersionId| id.is_null() || id == also || newest.is_some_and(|(_, newest)| id == newest);
        KeyView {
            records: self.records.iter().filter(|r| is_kept(r.id())).cloned().collect(),
            aborts: self.aborts.iter().filter(|(id, _)| is_kept(*id)).copied().collect(),
            gc_floor: self.gc_floor,
            rest: Some(RestOfKey { highest: self.highest(), below: newest.map(|(order, _)| order.clone()) }),
        }
    }
    /// Returns the IDs of all versions in the view.
    pub fn versions(&self) -> BTreeSet<VersionId> {
        self.records.iter().map(|r| r.id()).chain(self.aborts.iter().map(|(id, _)| *id)).collect()
    }
    /// Whether the view is sufficient to determine the latest version, which is so if no omitted version can be newer
    /// than `newest`.
    pub fn covers(&self, newest: Option<&Order>) -> bool {
        let below = self.rest.as_ref().and_then(|rest| rest.below.as_ref());
        below.is_none_or(|below| newest.is_some_and(|newest| newest >= below))
    }
    /// Returns the record of a write attempt, if it is stored.
    pub fn held(&self, id: VersionId, ballot: Ballot) -> Option<&Record> {
        self.records.iter().map(|r| &**r).find(|r| r.ballot == ballot && r.id() == id)
    }
    /// Returns when the oldest unreplicated change of a version was committed, according to the version's records.
    pub fn pending_since(&self, id: VersionId) -> Option<u64> {
        self.records.iter().filter(|r| r.id() == id).map(|r| r.pending_since).min()
    }
    /// Returns the record that has the newest change of a version.
    pub(super) fn last_changed(&self, id: VersionId) -> Option<&EncodedRecord> {
        let of = self.records.iter().filter(|r| r.id() == id);
        of.max_by_key(|r| (r.pending_since, r.ballot))
    }
    /// Whether the given write attempt was aborted.
    pub fn aborted(&self, id: VersionId, ballot: Ballot) -> bool {
        self.aborts.contains(&(id, ballot))
    }
    /// Whether the version is permanently deleted, given all Object Lock state on this drive. A delete that a lock
    /// forbids is stored but has no effect. Deletes of the null version are separate records (rule 16) and are not
    /// considered.
    pub fn tombstoned(&self, id: VersionId) -> bool {
        self.tombstoned_with(id, &Guards::default())
    }

    /// Whether the version is permanently deleted, also considering the Object Lock state `more` that has just arrived.
    pub(super) fn tombstoned_with(&self, id: VersionId, more: &Guards) -> bool {
        let held = || self.records.iter().filter(|r| r.id() == id);
        if id.is_null() || held().all(|r| r.version.purges.is_empty()) {
            return false;
        }
        let (mut guards, mut purges) = (more.clone(), Purges::default());
        for record in held() {
            guards.join(&record.version.guards());
            purges.join(&record.version.purges);
        }
        purges.effective(&guards).is_some()
    }

    /// Whether a committed record on the drive has replaced `record`, so that no reader will ask for it. That is a
    /// newer null version (rule 17), or a later move of the version between pools.
    pub(super) fn has_superseded(&self, record: &Record) -> bool {
        let order = |r: &Record| r.version.birth.as_ref().map(|b| b.order.clone());
        let is_above =
            |r: &&EncodedRecord| r.id().is_null() && r.acked && r.ballot > record.ballot && order(r) > order(record);
        self.records.iter().any(|r| record.id().is_null() && is_above(&r) || r.acked && r.replaces_by_move(record))
    }

    /// Whether storing `record` would drop the Object Lock state of a committed version. Another record with the same
    /// ID must include that state. A newer null version may only replace a locked one that has a displaced copy.
    pub(super) fn would_drop_guards(&self, record: &Record) -> bool {
        let order = |r: &Record| r.version.birth.as_ref().map(|b| b.order.clone());
        let binding =
            |held: &&EncodedRecord| held.id() == record.id() && held.acked && !held.version.guards().is_empty();
        self.records.iter().filter(binding).any(|held| {
            // Locks that a later write of the same version has set or removed count too, because that write may still
            // be acked.
            let mut guards = Guards::default();
            let same = |r: &&EncodedRecord| r.id() == held.id() && order(r) == order(held);
            self.records.iter().filter(same).for_each(|r| guards.join(&r.version.guards()));
            match order(record).cmp(&order(held)) {
                Ordering::Less => false,
                Ordering::Greater if record.id().is_null() => {
                    let at_millis = record.version.birth.as_ref().map_or(0, |b| b.order.hlc.millis());
                    let is_protected = held.version.is_live() && guards.permit_purge(at_millis).is_err();
                    is_protected && !self.has_displaced_copy(&held.version, &guards)
                }
                Ordering::Equal | Ordering::Greater => {
                    let mut both = record.version.guards();
                    both.join(&guards);
                    both != record.version.guards()
                }
            }
        })
    }

    /// Whether the drive has the displaced copy of a null version with all of these `guards`, or a delete of the copy
    /// that is valid in spite of them.
    fn has_displaced_copy(&self, null: &Version, guards: &Guards) -> bool {
        let is_copy = |copy: &Version| copy.birth.is_some() && copy.guards().contains_all(guards);
        null.displaced_id().is_some_and(|id| {
            self.records.iter().any(|r| r.id() == id && is_copy(&r.version)) || self.tombstoned_with(id, guards)
        })
    }

    /// Returns an ID for each of the key's null versions that has ever had a retention or legal hold. It is the derived
    /// version ID under which that version is kept if another null version replaces it. A drive needs the versions with
    /// these IDs to evaluate a write of another null version.
    pub fn guarded_null_copies(&self) -> Vec<VersionId> {
        let guarded = self.records.iter().filter(|r| r.id().is_null() && !r.version.guards().is_empty());
        guarded.filter_map(|r| r.version.displaced_id()).collect()
    }

    /// Applies a change idempotently. Drives use this for new requests and for replay, so their state is a function of
    /// the log.
    pub fn apply(&mut self, effect: &Effect) {
        match effect {
            Effect::Put { record, .. } => {
                let (id, ballot) = (record.id(), record.ballot);
                // The new record contains the components of the one without a birth.
                self.records.retain(|r| r.id() != id || !(r.ballot == ballot || r.ballot == NO_BIRTH));
                self.records.push(record.clone());
                if record.acked {
                    self.drop_superseded(id, ballot);
                }
            }
            Effect::Abort { version, ballot } => self.apply_abort(*version, *ballot),
            Effect::Ack { version, ballot } => {
                if let Some(held) = self.records.iter_mut().find(|r| r.ballot == *ballot && r.id() == *version) {
                    *held = held.flagged();
                    self.drop_superseded(*version, *ballot);
                }
            }
            Effect::Join { record } => {
                let mut held = false;
                for own in self.records.iter_mut().filter(|r| r.id() == record.id()) {
                    held = true;
                    let own = own.to_mut();
                    if record.settled {
                        own.settled = true;
                    } else if merge::join(&mut own.version, &record.version).changed {
                        (own.pending_since, own.settled) = (record.pending_since, false);
                        own.copy_last_change(record);
                    }
                }
                if !held {
                    self.records.push(record.clone());
                }
            }
            Effect::Restate { state, .. } => {
                self.records.retain(|r| r.id() != state.id);
                self.aborts.retain(|(id, _)| *id != state.id);
                let flag =
                    |(record, acked): &(EncodedRecord, bool)| if *acked { record.flagged() } else { record.clone() };
                self.records.extend(state.records.iter().map(flag));
                self.aborts.extend(state.aborts.iter().map(|ballot| (state.id, *ballot)));
            }
        }
    }

    /// Removes an attempt, but keeps the components that joined it: a purge outlives the attempt.
    fn apply_abort(&mut self, id: VersionId, ballot: Ballot) {
        if !self.aborted(id, ballot) {
            self.aborts.push((id, ballot));
        }
        let Some(at) = self.records.iter().position(|r| r.ballot == ballot && r.id() == id) else { return };
        let dropped = self.records.remove(at);
        let rest = later_components(&dropped.version);
        if !id.is_null() && !has_no_components(&rest) && !self.records.iter().any(|r| r.id() == id) {
            let mut without_birth = Record::new(dropped.bucket, rest, NO_BIRTH);
            (without_birth.pending_since, without_birth.settled) = (dropped.pending_since, dropped.settled);
            without_birth.copy_last_change(&dropped);
            self.records.push(without_birth.into());
        }
    }

    pub(super) fn has_acked_null_above(&self, ballot: Ballot) -> bool {
        self.records.iter().any(|r| r.id().is_null() && r.acked && r.ballot > ballot)
    }

    /// Rule 17: removes null versions below an acked one, and their aborts (the ballot that is held refuses those
    /// attempts as well). This keeps a null key that is often overwritten at a few records.
    fn drop_superseded(&mut self, id: VersionId, ballot: Ballot) {
        if !id.is_null() {
            if let Some(top) = self.records.iter().find(|r| r.ballot == ballot && r.id() == id).cloned() {
                self.records.retain(|r| !top.replaces_by_move(r));
            }
            return;
        }
        let order = |r: &Record| r.version.birth.as_ref().map(|b| b.order.clone());
        let Some(top) = self.held(id, ballot).map(order) else { return };
        self.records.retain(|r| !r.id().is_null() || r.ballot >= ballot || order(r) > top);
        self.aborts.retain(|(v, b)| !v.is_null() || *b >= ballot);
    }
}
