//! [`TermMembers`]: which drive belongs in each slot during a term, and how far its log has been synced.
//!
//! Heartbeats take this list to all superblocks. The next primary can then recognise a drive that was restored from a copy.
use super::message::MemberList;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use storage_drive::Lsn;
use storage_drive::membership::merge_members;
use tokio::sync::watch;
use uuid::Uuid;

#[derive(Default)]
pub(super) struct TermMembers(Mutex<State>);

#[derive(Default)]
struct State {
    /// The lists that the nodes have sent, until the term's own is settled.
    received: BTreeMap<usize, MemberList>,
    settled: Option<MemberList>,
    admitted: BTreeMap<usize, Admitted>,
}

struct Admitted {
    handle: u64,
    head: watch::Receiver<Lsn>,
}

impl TermMembers {
    /// Adds the member list of a node. Once the term's list is settled, a late one can only advance its log positions.
    pub fn receive(&self, node: usize, list: MemberList) {
        let mut state = self.0.lock();
        match &mut state.settled {
            Some(own) => own.places = merge_members(vec![(1, &own.places), (0, &list.places)]),
            None => drop(state.received.insert(node, list)),
        }
    }

    /// Returns the number of nodes that have sent a list with any drive in it.
    pub fn informed_nodes(&self) -> usize {
        self.0.lock().received.values().filter(|list| !list.places.is_empty()).count()
    }

    /// Combines the received lists into that of the term.
    pub fn settle(&self, epoch: u64, drives: usize) {
        let mut state = self.0.lock();
        let mut places = merge_members(state.received.values().map(|list| (list.epoch, &list.places)).collect());
        places.resize(drives, (Uuid::nil(), 0));
        state.settled = Some(MemberList { epoch, places });
    }

    /// Returns the list with the current positions, once it is settled.
    pub fn list(&self) -> Option<MemberList> {
        let State { settled, admitted, .. } = &mut *self.0.lock();
        let list = settled.as_mut()?;
        for (slot, drive) in admitted {
            list.places[*slot].1 = list.places[*slot].1.max(*drive.head.borrow());
        }
        Some(list.clone())
    }

    /// Follows the log of a drive that has passed the check against the list. Returns `false` if another drive has been
    /// announced for the slot since.
    pub fn admit(&self, slot: usize, incarnation: Uuid, handle: u64, head: watch::Receiver<Lsn>) -> bool {
        let mut state = self.0.lock();
        let expected = state.settled.as_mut().map(|list| &mut list.places[slot].0);
        let Some(expected) = expected.filter(|id| id.is_nil() || **id == incarnation) else { return false };
        *expected = incarnation;
        state.admitted.insert(slot, Admitted { handle, head });
        true
    }

    /// Expects a new drive in the slot, from the next epoch on (commit protocol rule 27).
    pub fn announce(&self, slot: usize, incarnation: Uuid) {
        let mut state = self.0.lock();
        state.admitted.remove(&slot);
        if let Some(list) = &mut state.settled {
            list.places[slot] = (incarnation, 0);
            list.epoch += 1;
        }
    }

    /// Returns the handle of the drive that was last admitted to the slot.
    pub fn handle(&self, slot: usize) -> Option<u64> {
        self.0.lock().admitted.get(&slot).map(|drive| drive.handle)
    }
}
