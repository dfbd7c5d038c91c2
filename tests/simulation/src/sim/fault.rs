//! The faults that a simulation injects. Each is counted, so that tests can check that it really occurred.
use std::collections::BTreeMap;
use std::fmt;

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Nothing passes between two sites.
    Partition,
    /// Nothing passes from one site to the other, but back it does.
    OneWayPartition,
    /// Messages are delayed and arrive in another order.
    Clogged,
    /// A message overtook an earlier one.
    Reordered,
    /// A message was duplicated.
    Doubled,
    /// A message was lost on its way there.
    LostMessage,
    /// The version was applied, but its ack was lost.
    LostAck,
    /// Answers take seconds.
    SlowPeer,
    /// A bandwidth limit delayed something.
    Throttled,
    /// Everything is answered "try again".
    Storm,
    /// kill -9 of a site.
    Crash,
    /// A write was under way at a crash and is lost.
    UnsyncedLost,
    /// A site is paused and continues later.
    Pause,
    /// The journal does not store a record, or stores it and reports an error.
    JournalFailed,
    /// A site's clock jumps forward.
    ClockForward,
    /// A site's clock jumps back.
    ClockBack,
    /// A version was stamped too far ahead of its receiver's clock.
    ClockAhead,
    /// A rule is suspended and resumed.
    Suspended,
    /// The receiver suspends the sender.
    PeerSuspended,
    /// A rule covers less for a while.
    Narrowed,
    /// A grant covers less while versions are in flight.
    GrantNarrowed,
    /// A site's store is restored from an old backup.
    Restored,
    /// A site was away for more than 30 days.
    LongAway,
    /// Other sites purged versions that it held meanwhile.
    PurgedMeanwhile,
    /// A bucket is deleted and made again.
    Recreated,
    /// A peer sends another site's version as its own.
    ForgedOrigin,
    /// A peer sends a key outside its grant.
    OutsideGrant,
    /// A frame under an old epoch.
    StaleEpoch,
    /// A link's cursor has expired in its store.
    CursorExpired,
    /// Another process took the link over, and the old one continues for a while.
    Deposed,
    /// The journal is restored from an old copy.
    JournalRestored,
    /// The journal refused a record from a former owner.
    RecordFenced,
    /// A version was parked for a person.
    Parked,
    /// A pass read existing versions.
    Existing,
    /// A pass compared with the peer.
    Compared,
    /// A purge was void.
    PurgeVoid,
    /// A client met a null version that another one had displaced.
    NullDisplaced,
}

impl Fault {
    /// All of them, in order.
    pub const ALL: [Fault; 37] = [
        Fault::Partition,
        Fault::OneWayPartition,
        Fault::Clogged,
        Fault::Reordered,
        Fault::Doubled,
        Fault::LostMessage,
        Fault::LostAck,
        Fault::SlowPeer,
        Fault::Throttled,
        Fault::Storm,
        Fault::Crash,
        Fault::UnsyncedLost,
        Fault::Pause,
        Fault::JournalFailed,
        Fault::ClockForward,
        Fault::ClockBack,
        Fault::ClockAhead,
        Fault::Suspended,
        Fault::PeerSuspended,
        Fault::Narrowed,
        Fault::GrantNarrowed,
        Fault::Restored,
        Fault::LongAway,
        Fault::PurgedMeanwhile,
        Fault::Recreated,
        Fault::ForgedOrigin,
        Fault::OutsideGrant,
        Fault::StaleEpoch,
        Fault::CursorExpired,
        Fault::Deposed,
        Fault::JournalRestored,
        Fault::RecordFenced,
        Fault::Parked,
        Fault::Existing,
        Fault::Compared,
        Fault::PurgeVoid,
        Fault::NullDisplaced,
    ];
}

/// How often each fault happened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults(BTreeMap<Fault, u64>);

impl Faults {
    /// Counts a fault.
    pub fn fire(&mut self, fault: Fault) {
        *self.0.entry(fault).or_default() += 1;
    }
    /// How often a fault happened.
    pub fn count(&self, fault: Fault) -> u64 {
        self.0.get(&fault).copied().unwrap_or(0)
    }
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Faults) {
        other.0.iter().for_each(|(fault, times)| *self.0.entry(*fault).or_default() += times);
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Fault::ALL.iter().try_for_each(|fault| writeln!(f, "{:>9}  {fault:?}", self.count(*fault)))
    }
}
