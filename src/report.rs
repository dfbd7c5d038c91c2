//! What is shown of a site, a link, a comparison or a job. People and metrics get it from the same snapshot, so that
//! they cannot disagree. These are plain values that every module may use; they depend only on the pure modules.
pub mod answer;
pub mod consumer;
pub mod health;
pub mod job;
pub mod labels;
pub mod lateness;
pub mod link;
pub mod lock;
pub mod site;
pub mod verdict;
pub mod verification;

pub use consumer::{ConsumerReport, DroppedConsumer};
pub use link::{ConditionReport, LinkReport, ProofReport};
pub use site::{
    BucketReport, DeadReport, DriveReport, HealingReport, JournalReport, LastDrill, Leadership, OtherCertificate,
    OtherCertificates, PeerReport, ProblemReport, RefillReport, SiteReport, StoreReport, Validity,
};
pub use verification::{LinkVerify, Sample, VerifyReport};
