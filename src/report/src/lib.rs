//! Status reports on a site, a link, a verification or a job. Commands, the status page and metrics all read the same
//! report, so they cannot disagree. The types are plain data that any module may use. `view` derives what people see of them.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

pub mod answer;
pub mod capability;
pub mod cause;
pub mod consistency;
pub mod consumer;
pub mod contents;
pub mod coverage;
pub mod deletes;
pub mod diagnosis;
pub mod endpoints;
pub mod erasure;
pub mod failover;
pub mod finding;
pub mod forecast;
pub mod guarantee;
pub mod health;
pub mod history;
pub mod job;
pub mod labels;
pub mod lateness;
pub mod link;
pub mod locations;
pub mod lock;
pub mod lost;
pub mod migration;
pub mod pools;
pub mod problems;
pub mod protection;
pub mod reason_code;
pub mod received;
pub mod recoverable;
pub mod redundancy;
pub mod requests;
pub mod resources;
pub mod restore;
pub mod scan;
pub mod site;
pub mod site_replication;
pub mod sites;
pub mod software;
pub mod space;
pub mod state;
pub mod summary;
pub mod teams;
pub mod traffic;
pub mod transport;
pub mod verdict;
pub mod verification;
pub mod view;
pub mod workers;

#[cfg(any(test, feature = "fixtures"))]
mod tests {
    pub mod fixture;
}
#[cfg(any(test, feature = "fixtures"))]
pub use tests::fixture;

pub use consumer::{ConsumerReport, DroppedConsumer};
pub use finding::{Code, Condition};
pub use isthmus_link::LinkState;
pub use link::{BlockedIncoming, ConditionReport, LinkReport, ProofReport};
pub use problems::{ProblemReport, Problems};
pub use reason_code::ReasonCode;
pub use redundancy::RedundancyReport;
pub use resources::Kind;
pub use scan::ScanReport;
pub use site::{
    BucketReport, DeadReport, DriveReport, HealingReport, JournalReport, LastDrill, Leadership, OtherCertificate,
    OtherCertificates, PeerReport, RefillReport, SiteReport, StoreReport, Validity,
};
pub use storage_protocol::pools::{DrainReport, PoolReport, SetReport};
pub use verification::{LinkVerify, Sample, VerifyReport};
pub use workers::WorkersReport;
