//! The supported items of `isthmus_report`.
pub use isthmus_report::{
    BlockedIncoming, BucketReport, ConditionReport, ConsumerReport, DeadReport, DrainReport, DriveReport,
    DroppedConsumer, HealingReport, JournalReport, LastDrill, Leadership, LinkReport, LinkVerify, OtherCertificate,
    OtherCertificates, PeerReport, PoolReport, ProblemReport, ProofReport, RedundancyReport, RefillReport, Sample,
    ScanReport, SetReport, SiteReport, StoreReport, Validity, VerifyReport, WorkersReport,
};
pub mod answer {
    pub use isthmus_report::answer::{
        ConflictReport, DeleteReport, Explained, Place, ReleaseReport, RetryReport, RowReport, Suspended, VersionMark,
        VersionPlaces, VersionRow,
    };
}
pub mod cause {
    pub use isthmus_report::cause::PeerCause;
}
pub mod consumer {
    pub use isthmus_report::consumer::{ConsumerReport, DroppedConsumer};
}
pub mod forecast {
    pub use isthmus_report::forecast::{is_urgent, outlook};
}
pub mod guarantee {
    pub use isthmus_report::guarantee::{
        ASYNCHRONOUS, AVAILABLE, GuaranteeReport, MovedRole, OptionState, PEER_TOO_OLD, RoleMove,
    };
}
pub mod health {
    pub use isthmus_report::compat::{HealthReason, node_reasons};
    pub use isthmus_report::health::CLOCK_OFF_MAX_MS;
}
pub mod job {
    pub use isthmus_report::job::JobRequest;
}
pub mod labels {
    pub use isthmus_report::labels::{LIMITS, LinkLabels};
}
pub mod lateness {
    pub use isthmus_report::lateness::{IN_TIME_MS, Judged, Lateness};
}
pub mod link {
    pub use isthmus_report::link::{
        BUCKET_RECREATED, BlockedIncoming, ConditionReport, LinkReport, MEASUREMENT_VALID_MS, PEER_LOST_DATA,
        ProofReport,
    };
}
pub mod lock {
    pub use isthmus_report::lock::{LockPage, LockReport};
}
pub mod lost {
    pub use isthmus_report::lost::{LostReport, LostVersionReport};
}
pub mod migration {
    pub use isthmus_report::migration::{
        AccountsReport, BucketMigration, CutoverReport, MigrationReport, Phase, Problem, Progress,
    };
}
pub mod pools {
    pub use isthmus_report::pools::{drain_progress, layout};
}
pub mod received {
    pub use isthmus_report::consistency::ReplicaState;
    pub use isthmus_report::received::{Received, ReceivedBucket, ReceivedReport};
}
pub mod redundancy {
    pub use isthmus_report::redundancy::RedundancyReport;
}
pub mod resources {
    pub use isthmus_report::resources::{LagHistory, ResourceReport, RuleOutcome, RuleRequest};
}
pub mod scan {
    pub use isthmus_report::scan::ScanReport;
}
pub mod site {
    pub use isthmus_report::site::{
        BucketReport, DeadReport, DriveReport, HealingReport, JournalReport, LastDrill, Leadership, OtherCertificate,
        OtherCertificates, PeerReport, ProblemReport, RefillReport, SiteReport, StoreReport, Validity,
    };
}
pub mod site_replication {
    pub use isthmus_report::site_replication::{Allowed, BucketNote, MemberReport, MemberState, SiteReplicationReport};
}
pub mod traffic {
    pub use isthmus_report::traffic::{Level, Traffic};
}
pub mod verdict {
    pub use isthmus_report::compat::verdict;
    pub use isthmus_report::verdict::{backlog, lag, why};
}
pub mod verification {
    pub use isthmus_report::verification::{LinkVerify, Sample, VerifyReport};
}
pub mod workers {
    pub use isthmus_report::workers::WorkersReport;
}
