//! Status reports on a site, a link, a verification or a job. Commands, the status page and metrics all read the same
//! snapshot, so they cannot disagree. The types are plain data that any module may use.
pub mod answer;
pub mod cause;
pub mod consumer;
pub(crate) mod contents;
pub(crate) mod coverage;
pub(crate) mod failover;
pub mod forecast;
pub mod guarantee;
pub mod health;
pub mod job;
pub mod labels;
pub mod lateness;
pub mod link;
pub(crate) mod locations;
pub mod lock;
pub mod lost;
pub mod migration;
pub mod pools;
pub(crate) mod protection;
pub mod received;
pub mod redundancy;
pub(crate) mod requests;
pub mod resources;
pub mod scan;
pub mod site;
pub mod site_replication;
pub(crate) mod sites;
pub(crate) mod software;
pub(crate) mod summary;
pub(crate) mod teams;
pub mod traffic;
pub(crate) mod transport;
pub mod verdict;
pub mod verification;
pub mod workers;

pub(crate) use crate::link::LinkState;
pub use consumer::{ConsumerReport, DroppedConsumer};
pub use link::{BlockedIncoming, ConditionReport, LinkReport, ProofReport};
pub use redundancy::RedundancyReport;
pub(crate) use resources::Kind;
pub use scan::ScanReport;
pub use site::{
    BucketReport, DeadReport, DriveReport, HealingReport, JournalReport, LastDrill, Leadership, OtherCertificate,
    OtherCertificates, PeerReport, ProblemReport, RefillReport, SiteReport, StoreReport, Validity,
};
pub use storage_engine::api::{DrainReport, PoolReport, SetReport};
pub use verification::{LinkVerify, Sample, VerifyReport};
pub use workers::WorkersReport;
