//! Names the states in which a site is not healthy. Every verdict, metric and page takes its names from this table.

/// Declares [`Code`] from rows with a name, what the finding counts, and the command that shows the details.
macro_rules! codes {
    ($($name:ident: $what:literal, $command:literal;)+) => {
        /// The reason code of a finding. Worse ones sort first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code { $($name,)+ }

        const TABLE: &[(Code, &str, &str, &str)] = &[$((Code::$name, stringify!($name), $what, $command),)+];
    };
}

codes! {
    DuplicateSite: "sites with two running instances", "isthmus status";
    JournalUnavailable: "journals that cannot be used", "isthmus status";
    StoreUnreachable: "unreachable stores", "isthmus status";
    DataLost: "stores resyncing after data loss", "isthmus status";
    NodeDown: "nodes down", "isthmus storage nodes";
    NoPrimary: "stores without a primary", "isthmus storage nodes";
    NodeProblem: "problems with the store's nodes", "isthmus storage nodes";
    PoolMissing: "stores that lack a pool", "isthmus status";
    WritesRefused: "drives short of write quorum", "isthmus status";
    VersionsLost: "lost versions", "isthmus storage lost";
    RedundancyReduced: "drives short of full redundancy", "isthmus storage status";
    RedundancyUnknown: "stores with unknown redundancy", "isthmus storage status";
    DriveOffline: "drives offline", "isthmus storage status";
    DriveHealing: "drives rebuilding or catching up", "isthmus storage status";
    DriveFull: "drives full", "isthmus status";
    AccountsBroken: "invalid user, group or policy configurations", "isthmus status";
    PoolMisconfigured: "invalid pool configurations", "isthmus storage pool list";
    KeyMissing: "missing or unusable master keys", "isthmus status";
    ScanFailing: "buckets that cannot be scanned", "isthmus status";
    ScanOverdue: "buckets whose scan is overdue", "isthmus status";
    EventsFailing: "buckets whose events do not arrive", "isthmus status";
    CatalogRebuilt: "buckets with a rebuilt catalog", "isthmus status";
    EventsRefused: "notification targets rejecting events", "isthmus status";
    TierFails: "failing storage tiers", "isthmus status";
    InventoryFails: "failing inventory reports", "isthmus status";
    PeerDown: "unreachable peers", "isthmus status";
    ClockDoubted: "implausible clocks at this site", "isthmus status";
    ClockOff: "peers whose clock differs from this site's", "isthmus status -o wide";
    Crashed: "processes that have crashed within the last hour", "isthmus status";
    FailoverProblem: "problems of failover groups", "isthmus failover status";
    NotRelayed: "buckets of which a peer will never get a third site's versions", "isthmus status";
    MayBeIncomplete: "sources whose data this site may lack", "isthmus status";
    NotRecovered: "recoveries from a peer that are not complete", "isthmus status";
    MemberNotReady: "peers with which site replication is not ready", "isthmus status";
    IntroductionPending: "sites of the group that are not members here", "isthmus status";
    NotReceiving: "peers whose writes do not reach this archive", "isthmus status";
    MembersDiffer: "sites that only some members have removed", "isthmus status";
    BucketConflict: "peers with conflicting buckets", "isthmus status";
    BucketsPending: "peers with pending buckets or settings", "isthmus status";
    AccountsLate: "peers whose accounts may differ", "isthmus status";
    ResourceDegraded: "resources with a failing condition", "isthmus status";
    VersionsParked: "parked versions", "isthmus rule backlog --parked";
    NotConsistent: "replicas that lack a skipped version", "isthmus rule backlog --failed";
    Suspended: "suspended links", "isthmus status";
    PeerLostData: "links resyncing a peer", "isthmus status";
    ConditionFailed: "links that need manual action", "isthmus status";
    IncomingBlocked: "blocked incoming links", "isthmus status";
    TargetFull: "peers without free space", "isthmus rule backlog --failed";
    PeerCannotEncrypt: "peers that cannot encrypt", "isthmus rule backlog --failed";
    ClockAhead: "versions with timestamps ahead of a peer's clock", "isthmus status";
    Late: "links that exceed their lag objective", "isthmus rule lag";
    LagUnknown: "links with unknown lag", "isthmus status";
    NoDecidingSite: "rules whose conditional writes cannot be decided", "isthmus status";
    NotSynchronous: "rules that cannot replicate synchronously", "isthmus status";
    ErasureUnfinished: "reasons for unfinished erasures", "isthmus status";
    ExpiryWaits: "peers for which lifecycle rules wait", "isthmus status";
    PassOverdue: "background passes that cannot keep up", "isthmus status --workers";
    MigrationProblem: "migrations with a problem", "isthmus migrate status";
    DocumentRejected: "rejected resources", "isthmus status";
    Starting: "sites that are still starting", "isthmus status";
}

impl Code {
    pub fn all() -> impl Iterator<Item = Code> {
        TABLE.iter().map(|row| row.0)
    }

    /// The code as written in reports, metrics and conditions.
    pub const fn word(self) -> &'static str {
        TABLE[self as usize].1
    }

    /// A plural noun phrase for the items that a finding counts.
    pub fn what(self) -> &'static str {
        TABLE[self as usize].2
    }

    /// The command that shows the details.
    pub fn command(self) -> &'static str {
        TABLE[self as usize].3
    }
}

/// One reason why a site is not healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub code: Code,
    /// The number of affected items.
    pub count: u64,
    /// The full message, including the next step.
    pub message: String,
}

/// A state of a valid resource that degrades the site. All conditions with the same code make one [`Finding`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The kind and name, such as `Peer/ams`.
    pub resource: String,
    /// The code as a word, so that one of a later release is passed on unchanged.
    pub(crate) word: String,
    pub message: String,
}

impl Condition {
    pub fn new(resource: &str, code: Code, message: String) -> Self {
        Condition { resource: resource.into(), word: code.word().into(), message }
    }

    /// Returns the code, or [`Code::ResourceDegraded`] for one that this release does not know.
    pub fn code(&self) -> Code {
        Code::all().find(|code| code.word() == self.word).unwrap_or(Code::ResourceDegraded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_a_next_step_for_every_code() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/troubleshooting.md");
        let page = std::fs::read_to_string(path).unwrap();
        for (_, word, ..) in TABLE {
            assert!(page.contains(&format!("`{word}`")), "{word}");
        }
    }
}
