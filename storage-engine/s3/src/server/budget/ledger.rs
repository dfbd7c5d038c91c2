//! The bookkeeping of the memory pool: who holds how much, and which waiting request is served next. Pure.
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The size class of a memory reservation. Each class has its own queue. Brief and bulk reservations leave each other an
/// eighth of the memory that they share, so that neither can starve the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Listings and bodies up to 1 MiB, which are released soon.
    Brief,
    /// Larger transfers, which may take hours.
    Bulk,
    /// The small buffer that a transfer keeps between its turns.
    Lasting,
    /// The turns of slow uploads. They use the share of bulk transfers, but at most a third of the memory, so that a fast
    /// client never waits behind hundreds of them.
    Spooled,
}

/// A memory reservation, granted or requested. `T` is data that the caller attaches to it.
pub(super) struct Claim<T> {
    /// A hash of the user's name.
    pub(super) user: u64,
    pub(super) client: IpAddr,
    /// Whether the holder gives the memory back by itself when its client is slow.
    pub(super) is_turn: bool,
    pub(super) class: Class,
    pub(super) bytes: u64,
    pub(super) owner: T,
}

/// The granted and waiting memory reservations. Both are keyed by the ID of the connection's memory account.
pub(super) struct Ledger<T> {
    capacity_bytes: u64,
    lasting_bytes_max: u64,
    used_by_class: [u64; 4],
    used_by_turns: u64,
    used_by_user: BTreeMap<u64, u64>,
    used_by_client: BTreeMap<IpAddr, u64>,
    held: BTreeMap<u64, Claim<T>>,
    /// In order of arrival. The bytes are the total that the account wants to hold.
    waiting: Vec<(u64, Claim<T>)>,
}

impl<T> Ledger<T> {
    /// Creates a ledger whose lasting reservations always leave room for a turn of `turn_bytes_max`.
    pub(super) fn new(capacity_bytes: u64, turn_bytes_max: u64) -> Self {
        let (used_by_class, used_by_turns, used_by_user, used_by_client, held, waiting) = Default::default();
        let lasting_bytes_max =
            capacity_bytes.saturating_sub(turn_bytes_max).clamp(capacity_bytes / 8, capacity_bytes / 8 * 5);
        Ledger {
            capacity_bytes,
            lasting_bytes_max,
            used_by_class,
            used_by_turns,
            used_by_user,
            used_by_client,
            held,
            waiting,
        }
    }

    /// Whether `claim` fits in the pool, overtakes no waiting request of its class, and leaves half of the pool for turns.
    pub(super) fn can_spare(&self, id: u64, claim: &Claim<T>) -> bool {
        self.waiting.iter().all(|(_, waiting)| waiting.class != claim.class)
            && self.used_bytes() - self.used_by_turns + claim.bytes <= self.capacity_bytes / 2
            && self.fits(id, claim)
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.used_by_class.iter().sum()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether a request waits, other than a slow upload that waits only for other slow uploads.
    pub(super) fn is_exhausted(&self) -> bool {
        let left = (self.shared_bytes() / 3).saturating_sub(self.used_by_class[Class::Spooled as usize]);
        self.waiting.iter().any(|(_, claim)| claim.class != Class::Spooled || claim.bytes <= left)
    }

    pub(super) fn queue(&self) -> impl Iterator<Item = (u64, &Claim<T>)> {
        self.waiting.iter().map(|(id, claim)| (*id, claim))
    }

    /// Chooses the holders to close so that the `wanted` claims fit: the longest stalled first, and no more than needed.
    /// `stalled_for` returns `None` for a holder that must stay open. The memory of one that `is_closing` counts as free.
    pub(super) fn holders_to_close<'a>(
        &'a self,
        wanted: impl Iterator<Item = (u64, &'a Claim<T>)>,
        is_closing: impl Fn(&T) -> bool,
        stalled_for: impl Fn(&T) -> Option<Duration>,
    ) -> Vec<&'a T> {
        let mut claims: BTreeMap<u64, &Claim<T>> = self.held.iter().map(|(id, claim)| (*id, claim)).collect();
        claims.extend(wanted);
        claims.retain(|_, claim| !is_closing(&claim.owner));
        let mut demand = [0; 4];
        for claim in claims.values() {
            demand[claim.class as usize] += claim.bytes;
        }
        let holders = claims.iter().filter(|(id, _)| self.held.contains_key(id));
        let mut stalled: Vec<_> = holders.filter_map(|(_, claim)| Some((stalled_for(&claim.owner)?, *claim))).collect();
        stalled.sort_by_key(|(duration, _)| Reverse(*duration));
        let mut chosen = Vec::new();
        let mut others = Vec::new();
        // A class that is above its limit needs its own holders closed, which may also be enough for the total.
        for (_, claim) in stalled {
            if demand[claim.class as usize] > self.bytes_max(claim.class) {
                demand[claim.class as usize] -= claim.bytes;
                chosen.push(&claim.owner);
            } else if claim.class != Class::Lasting {
                others.push(claim);
            }
        }
        let mut total: u64 = demand.iter().sum();
        for claim in others {
            if total > self.capacity_bytes {
                total -= claim.bytes;
                chosen.push(&claim.owner);
            }
        }
        chosen
    }

    fn claim_bytes_max(&self) -> u64 {
        self.capacity_bytes - self.capacity_bytes / 8
    }

    /// The memory that brief and bulk reservations share.
    fn shared_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.used_by_class[Class::Lasting as usize])
    }

    fn bytes_max(&self, class: Class) -> u64 {
        let share = self.shared_bytes() - self.shared_bytes() / 8;
        let beside = |other: Class| share.saturating_sub(self.used_by_class[other as usize]);
        match class {
            Class::Brief => share,
            Class::Bulk => beside(Class::Spooled),
            Class::Lasting => self.lasting_bytes_max,
            Class::Spooled => beside(Class::Bulk).min(self.shared_bytes() / 3),
        }
    }

    /// Whether the pool has enough free memory for `claim` to replace the account's current reservation.
    pub(super) fn fits(&self, id: u64, claim: &Claim<T>) -> bool {
        let mut used = self.used_by_class;
        if let Some(held) = self.held.get(&id) {
            if claim.bytes <= held.bytes {
                return true;
            }
            used[held.class as usize] -= held.bytes;
        }
        used[claim.class as usize] += claim.bytes;
        let bytes_max = self.bytes_max(claim.class).max(claim.bytes.min(self.claim_bytes_max()));
        used[claim.class as usize] <= bytes_max && used.iter().sum::<u64>() <= self.capacity_bytes
    }

    /// Replaces the account's reservation, even if that overdraws the pool.
    pub(super) fn set(&mut self, id: u64, claim: Claim<T>) {
        self.release(id);
        self.used_by_class[claim.class as usize] += claim.bytes;
        self.used_by_turns += if claim.is_turn { claim.bytes } else { 0 };
        // A user with many slow transfers must still get the turns that end them.
        if claim.class != Class::Lasting {
            *self.used_by_user.entry(claim.user).or_default() += claim.bytes;
            *self.used_by_client.entry(claim.client).or_default() += claim.bytes;
        }
        self.held.insert(id, claim);
    }

    pub(super) fn release(&mut self, id: u64) {
        let Some(claim) = self.held.remove(&id) else { return };
        self.used_by_class[claim.class as usize] -= claim.bytes;
        self.used_by_turns -= if claim.is_turn { claim.bytes } else { 0 };
        if claim.class != Class::Lasting {
            subtract(&mut self.used_by_user, &claim.user, claim.bytes);
            subtract(&mut self.used_by_client, &claim.client, claim.bytes);
        }
    }

    /// Queues a request for memory. A request above the limit of its size class is reduced to that limit, so that it can run
    /// alone.
    pub(super) fn enqueue(&mut self, id: u64, claim: Claim<T>) {
        self.waiting.push((id, Claim { bytes: claim.bytes.min(self.claim_bytes_max()), ..claim }));
    }

    /// Removes the waiting memory request of account `id` from the queue. Returns whether there was one.
    pub(super) fn cancel(&mut self, id: u64) -> bool {
        let at = self.waiting.iter().position(|(waiting, _)| *waiting == id);
        at.map(|at| self.waiting.remove(at)).is_some()
    }

    /// Grants the next waiting memory request of a size class if it fits, and returns the data attached to it.
    ///
    /// A connection that already holds memory goes first, because it releases none until it is served. Next comes the user
    /// who holds the least memory, and then the address. Among those requests the oldest goes first, or the newest if
    /// `newest_first` is set. A request that needs lasting reservations to end is skipped, because they need turns to do so.
    pub(super) fn grant_next(&mut self, class: Class, newest_first: bool) -> Option<&mut T> {
        let waiting = self.waiting.iter().enumerate();
        let queue = waiting.filter(|(_, (_, claim))| claim.class == class && claim.bytes <= self.shared_bytes());
        let (at, (id, claim)) = queue.min_by_key(|(at, (id, claim))| {
            let used = self.used_by_client.get(&claim.client).copied().unwrap_or(0);
            let of_user = self.used_by_user.get(&claim.user).copied().unwrap_or(0);
            (!self.held.contains_key(id), of_user, used, if newest_first { usize::MAX - at } else { *at })
        })?;
        if !self.fits(*id, claim) {
            return None;
        }
        let (id, claim) = self.waiting.remove(at);
        self.set(id, claim);
        self.held.get_mut(&id).map(|claim| &mut claim.owner)
    }
}

fn subtract<K: Ord>(used_by: &mut BTreeMap<K, u64>, key: &K, bytes: u64) {
    if let Some(used) = used_by.get_mut(key) {
        *used -= bytes;
        if *used == 0 {
            used_by.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hundreds of `id` are the user.
    fn ask(ledger: &mut Ledger<u64>, id: u64, client: u8, class: Class, bytes: u64) {
        ledger.enqueue(
            id,
            Claim { user: id / 100, is_turn: false, client: [10, 0, 0, client].into(), class, bytes, owner: id },
        );
    }

    fn granted(ledger: &mut Ledger<u64>, class: Class, newest_first: bool) -> Vec<u64> {
        std::iter::from_fn(|| ledger.grant_next(class, newest_first).copied()).collect()
    }

    #[test]
    fn slow_uploads_leave_room_for_fast_transfers_and_brief_requests() {
        let mut ledger = Ledger::new(80, 10);
        for (first, class, expected) in [(0, Class::Spooled, 2), (10, Class::Bulk, 5), (20, Class::Brief, 1)] {
            (first..first + 10).for_each(|id| ask(&mut ledger, id, 1, class, 10));
            assert_eq!(granted(&mut ledger, class, false).len(), expected, "{class:?}");
        }
    }

    #[test]
    fn a_user_gains_nothing_from_more_requests_or_addresses() {
        let mut ledger = Ledger::new(80, 10);
        (0..50).for_each(|client| ask(&mut ledger, client.into(), client, Class::Bulk, 10));
        (100..110).for_each(|id| ask(&mut ledger, id, 0, Class::Bulk, 10));
        assert_eq!(granted(&mut ledger, Class::Bulk, false), [0, 100, 1, 101, 2, 102, 3]);
    }

    #[test]
    fn the_largest_turn_is_granted_beside_all_lasting_reservations_and_closes_none() {
        let mut ledger = Ledger::new(80, 40);
        (0..80).for_each(|id| ask(&mut ledger, id, 1, Class::Lasting, 1));
        assert_eq!(granted(&mut ledger, Class::Lasting, false).len(), 40);
        ask(&mut ledger, 90, 1, Class::Bulk, 70);
        ask(&mut ledger, 91, 1, Class::Bulk, 40);
        let bulk = ledger.queue().filter(|(id, _)| *id >= 90);
        assert!(ledger.holders_to_close(bulk, |_| false, |_| Some(Duration::MAX)).is_empty());
        assert_eq!(granted(&mut ledger, Class::Bulk, false), [91]);
    }

    #[test]
    fn bulk_transfers_leave_room_for_brief_requests() {
        let mut ledger = Ledger::new(80, 10);
        (0..9).for_each(|id| ask(&mut ledger, id, 1, Class::Bulk, 10));
        assert_eq!(granted(&mut ledger, Class::Bulk, false), [0, 1, 2, 3, 4, 5, 6]);
        (10..13).for_each(|id| ask(&mut ledger, id, 1, Class::Brief, 5));
        assert_eq!(granted(&mut ledger, Class::Brief, false), [10, 11]);
        assert_eq!((ledger.used_bytes(), ledger.waiting()), (80, 3));
    }

    #[test]
    fn the_client_that_holds_least_goes_first_and_then_the_order_of_arrival_decides() {
        let mut ledger = Ledger::new(80, 10);
        (0..10).for_each(|id| ask(&mut ledger, id, 1, Class::Bulk, 10));
        granted(&mut ledger, Class::Bulk, false);
        ask(&mut ledger, 20, 2, Class::Bulk, 10);
        for (released, newest_first, next) in [(0, false, 20), (1, true, 9), (2, false, 7)] {
            ledger.release(released);
            assert_eq!(granted(&mut ledger, Class::Bulk, newest_first), [next]);
        }
    }

    #[test]
    fn a_claim_larger_than_the_pool_runs_alone_and_everything_is_returned() {
        let mut ledger = Ledger::new(80, 10);
        ask(&mut ledger, 1, 1, Class::Bulk, 10);
        granted(&mut ledger, Class::Bulk, false);
        ask(&mut ledger, 2, 2, Class::Bulk, 10);
        ask(&mut ledger, 1, 1, Class::Bulk, 999);
        assert_eq!((granted(&mut ledger, Class::Bulk, false), ledger.used_bytes()), (vec![1], 70));
        assert!(ledger.cancel(2) && !ledger.cancel(1));
        ledger.release(1);
        assert!(ledger.used_bytes() == 0 && ledger.used_by_client.is_empty());
    }

    #[test]
    fn only_the_longest_stalled_holders_whose_memory_is_needed_are_closed() {
        let mut ledger = Ledger::new(80, 10);
        (0..7).for_each(|id| ask(&mut ledger, id, 1, Class::Bulk, 10));
        granted(&mut ledger, Class::Bulk, false);
        ask(&mut ledger, 9, 1, Class::Brief, 5);
        granted(&mut ledger, Class::Brief, false);
        ask(&mut ledger, 20, 1, Class::Bulk, 15);
        // A higher ID has stalled for longer, but 6 is working. Closing 9 would not help a bulk transfer.
        let stalled_for = |id: &u64| (*id != 6).then_some(Duration::from_secs(*id));
        assert_eq!(ledger.holders_to_close(ledger.queue(), |_| false, stalled_for), [&5, &4]);
        assert_eq!(ledger.holders_to_close(ledger.queue(), |id| *id == 0, stalled_for), [&5]);
        assert!(ledger.holders_to_close(std::iter::empty(), |_| false, stalled_for).is_empty());
    }
}
