//! Connection limits of a listener: in total, and for each client address.
//!
//! At either limit, a new connection replaces the one that has stalled the longest (see `activity.rs`). If none has stalled,
//! a client over the per-address limit is refused. A client over the total limit waits or is refused, depending on the
//! listener.
use super::Activity;
use futures::future::{AbortHandle, AbortRegistration, Abortable};
use ipnet::IpNet;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How often a full listener looks for a stalled connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct SlotLimits {
    pub connections_max: usize,
    pub per_address_max: usize,
    /// How long a connection must have stalled before a new one may replace it.
    pub stall: Duration,
    /// Whether a client waits at the total limit; otherwise it is refused.
    pub waits_when_full: bool,
}

/// The open connections of a listener.
pub struct ConnectionSlots {
    limits: SlotLimits,
    table: Mutex<Table>,
    freed: Notify,
}

#[derive(Default)]
struct Table {
    /// The networks to which the limit per address does not apply.
    exempt: Vec<IpNet>,
    next_id: u64,
    open: BTreeMap<u64, (IpAddr, Arc<Activity>)>,
    per_address: BTreeMap<IpAddr, usize>,
}

/// A permit for one open connection, counted against the listener's limits.
pub struct ConnectionSlot {
    entry: Entry,
    activity: Arc<Activity>,
    closed: AbortRegistration,
}

/// Frees a slot when dropped.
struct Entry {
    id: u64,
    address: IpAddr,
    slots: Arc<ConnectionSlots>,
}

enum Admission {
    Admitted(ConnectionSlot),
    Wait,
    Refused,
}

impl ConnectionSlots {
    pub fn new(limits: SlotLimits) -> Arc<ConnectionSlots> {
        Arc::new(ConnectionSlots { limits, table: Mutex::default(), freed: Notify::new() })
    }

    pub(super) fn exempt(&self, networks: &[IpNet]) {
        self.table.lock().exempt = networks.to_vec();
    }

    /// Returns a slot for a connection from `address`, or `None` if the connection is refused.
    pub async fn take(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionSlot> {
        loop {
            match self.try_take(address) {
                Admission::Admitted(slot) => return Some(slot),
                Admission::Refused => return None,
                Admission::Wait => {}
            }
            // Nothing signals that a connection has become stalled, so the timeout is the normal way to try again.
            let _ = timeout(CHECK_INTERVAL, self.freed.notified()).await;
        }
    }

    fn try_take(self: &Arc<Self>, address: IpAddr) -> Admission {
        let mut table = self.table.lock();
        let is_exempt = table.exempt.iter().any(|network| network.contains(&address.to_canonical()));
        let address = client_network(address);
        let is_address_full =
            !is_exempt && table.per_address.get(&address).is_some_and(|open| *open >= self.limits.per_address_max);
        if is_address_full || table.open.len() >= self.limits.connections_max {
            let candidates = table.open.values().filter(|(from, _)| !is_address_full || *from == address);
            let is_freeing = close_longest_stalled(candidates.map(|(_, activity)| &**activity), self.limits.stall);
            let waits = is_freeing || (self.limits.waits_when_full && !is_address_full);
            return if waits { Admission::Wait } else { Admission::Refused };
        }
        let (task, closed) = AbortHandle::new_pair();
        let activity = Arc::new(Activity::new(task));
        let id = table.next_id;
        table.next_id += 1;
        table.open.insert(id, (address, activity.clone()));
        *table.per_address.entry(address).or_default() += 1;
        Admission::Admitted(ConnectionSlot { entry: Entry { id, address, slots: self.clone() }, activity, closed })
    }
}

/// Closes the connection that has stalled the longest, unless one is closing already. Returns whether one is closing now.
fn close_longest_stalled<'a>(candidates: impl Iterator<Item = &'a Activity> + Clone, stall: Duration) -> bool {
    if candidates.clone().any(Activity::is_closing) {
        return true;
    }
    let now = Instant::now();
    let longest = candidates.max_by_key(|activity| activity.stalled_for(now));
    longest.filter(|activity| activity.stalled_for(now) >= stall).inspect(|activity| activity.close()).is_some()
}

impl ConnectionSlot {
    pub fn activity(&self) -> Arc<Activity> {
        self.activity.clone()
    }

    /// Returns the client address that this connection is counted under.
    pub fn client(&self) -> IpAddr {
        self.entry.address
    }

    /// Serves the connection and then frees the slot. Returns `None` if it was closed because it stalled.
    pub async fn run<T>(self, connection: impl Future<Output = T>) -> Option<T> {
        let ConnectionSlot { entry, closed, .. } = self;
        let ended = Abortable::new(connection, closed).await.ok();
        drop(entry);
        ended
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut table = self.slots.table.lock();
        table.open.remove(&self.id);
        if let Some(open) = table.per_address.get_mut(&self.address) {
            *open -= 1;
            if *open == 0 {
                table.per_address.remove(&self.address);
            }
        }
        self.slots.freed.notify_one();
    }
}

/// Returns the address under which a client's connections are counted: its IPv4 address, or its IPv6 /64 prefix.
fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from(u128::from(v6) >> 64 << 64)),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    const STALL: Duration = Duration::from_secs(2);

    fn slots(connections_max: usize, per_address_max: usize) -> Arc<ConnectionSlots> {
        ConnectionSlots::new(SlotLimits { connections_max, per_address_max, stall: STALL, waits_when_full: true })
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_cannot_take_all_slots_and_gives_them_back() {
        let slots = slots(10, 2);
        let take = async |address: &str| slots.take(address.parse().unwrap()).await;
        let (one, two) = (take("10.0.0.1").await, take("::ffff:10.0.0.1").await);
        assert!(one.is_some() && two.is_some());
        assert!(take("10.0.0.1").await.is_none());
        assert!(take("10.0.0.2").await.is_some());
        assert_eq!(slots.table.lock().open.len(), 2, "a refused client holds nothing");
        drop(one);
        assert!(take("10.0.0.1").await.is_some());
        drop(two);
        assert!(slots.table.lock().per_address.is_empty(), "no address is remembered");
        let six = (take("2001:db8::1").await, take("2001:db8::2").await, take("2001:db8::3").await);
        assert!(six.0.is_some() && six.1.is_some() && six.2.is_none(), "a prefix is one client");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_replaces_a_stalled_one_and_never_a_working_one() {
        let slots = slots(2, 9);
        let address = "10.0.0.1".parse().unwrap();
        let working = slots.take(address).await.unwrap();
        working.activity().begin_request();
        let stalled = tokio::spawn(slots.take(address).await.unwrap().run(pending::<()>()));
        let begun = Instant::now();
        let new = slots.take(address).await.unwrap();
        assert_eq!((stalled.await.unwrap(), begun.elapsed().as_secs()), (None, STALL.as_secs()));
        new.activity().begin_request();
        assert!(timeout(STALL * 10, slots.take(address)).await.is_err());
        assert!(!working.activity().is_closing());
    }
}
