//! The requests with which a link stages its changes, and learns which of them are published.
use crate::Error;
use crate::early::Segment;
use crate::encoded;
use serde::{Deserialize, Serialize};
use storage_model::version::Version;

/// The operation of the private API that takes a [`Stage`], followed by the version's data.
pub const STAGE_OPERATION: &str = "StageReplica";
/// The operation of the private API that takes a [`Poll`].
pub const POLL_OPERATION: &str = "PollPublication";
/// How far a change may be ahead of publication, unless it belongs to the first unpublished batch.
pub const STAGED_CHANGES_MAX: u64 = 16_384;
/// The end of the error for a change that must wait until earlier ones are published. It is part of the peer protocol.
const STAGING_FULL: &str = "no more changes can be staged until earlier ones are published";
/// The end of the error for a request whose run a later one has replaced. It is part of the peer protocol.
const RUN_REPLACED: &str = "the link has started again since this request was sent";
/// The text of [`PollProblem::BatchTorn`]. It is part of the peer protocol.
const BATCH_TORN: &str = "a batch was applied only in part, because its data was lost";

/// Why a store does not take a request of an ordered link, where the link must react. The messages carry it as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The change must wait until earlier ones are published.
    StagingFull,
    /// A later run has replaced the request's.
    RunReplaced,
}

impl Refusal {
    pub fn message(self) -> &'static str {
        match self {
            Refusal::StagingFull => STAGING_FULL,
            Refusal::RunReplaced => RUN_REPLACED,
        }
    }

    /// Finds the refusal in a peer's error, to which each layer on its way may have added a beginning.
    pub fn of_message(message: &str) -> Option<Refusal> {
        [Refusal::StagingFull, Refusal::RunReplaced].into_iter().find(|refusal| message.ends_with(refusal.message()))
    }

    pub fn error(self) -> Error {
        Error::Unavailable(self.message().into())
    }
}

/// The position of a change in its link's order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// Identifies the numbering. A higher epoch or run discards what a lower one has staged.
    pub run: u64,
    pub number: u64,
    /// The number of the first change of the batch.
    pub batch_start: u64,
    pub ends_batch: bool,
    /// The sender knows that all lower numbers are published, so a store that has restarted can continue from here.
    pub published: u64,
}

/// A slot with the link that it belongs to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ticket {
    /// The name of the link, which includes its site.
    pub link: String,
    pub epoch: u64,
    pub slot: Slot,
}

/// A request to store a replica, which stays invisible until its batch is published.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stage {
    pub ticket: Ticket,
    pub bucket: String,
    #[serde(with = "encoded::version")]
    pub version: Box<Version>,
    /// Set if the data is in transfer chunks of this size.
    pub piece_bytes: Option<u64>,
    /// Not empty if the data is in the chunks of these segments. `piece_bytes` is then ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segments: Vec<Segment>,
    /// The sender whose segments they are.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sender: String,
    pub traceparent: Option<String>,
}

impl Stage {
    /// Creates a request for a version whose data, if any, follows it.
    pub fn new(ticket: Ticket, bucket: String, version: Box<Version>) -> Stage {
        let (segments, sender) = Default::default();
        Stage { ticket, bucket, version, piece_bytes: None, segments, sender, traceparent: None }
    }
}

/// A long poll for the publication of more than `published` changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    pub link: String,
    pub epoch: u64,
    pub bucket: String,
    pub run: u64,
    pub published: u64,
    /// All lower numbers were acknowledged as staged, or skipped.
    pub staged: u64,
    /// The slots for which no change will come.
    pub skipped: Vec<Slot>,
    /// Whether the changes that are about to be published leave the replica inconsistent.
    #[serde(default)]
    pub is_out_of_order: bool,
}

/// The answer to a [`Poll`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// All changes with a lower number are visible and durable.
    pub published: u64,
    /// Whether staged changes are gone, so that the sender must repeat all that are not published.
    pub is_lost: bool,
    pub staged_bytes: u64,
    pub error: Option<PollProblem>,
}

/// What has gone wrong with a publication. The messages carry it as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum PollProblem {
    /// The replica shows only a part of a batch, because the data of the rest was lost. A link is told once.
    BatchTorn,
    /// The peer cannot publish a complete batch, or cannot be asked. The message is for operators.
    Stalled(String),
}

impl From<String> for PollProblem {
    fn from(text: String) -> Self {
        if text == BATCH_TORN { PollProblem::BatchTorn } else { PollProblem::Stalled(text) }
    }
}

impl From<PollProblem> for String {
    fn from(problem: PollProblem) -> Self {
        match problem {
            PollProblem::BatchTorn => BATCH_TORN.to_owned(),
            PollProblem::Stalled(message) => message,
        }
    }
}

/// A published version that conflicts with another version of its key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conflicting(#[serde(with = "encoded::version")] pub Box<Version>);

/// What the store answers to a [`Poll`]. Each conflict is reported once.
pub type Polled = (Progress, Vec<Conflicting>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_problem_of_a_poll_has_its_released_text() {
        for (problem, json) in [
            (PollProblem::BatchTorn, r#""a batch was applied only in part, because its data was lost""#),
            (PollProblem::Stalled("the drives are full".into()), r#""the drives are full""#),
        ] {
            assert_eq!(serde_json::to_string(&problem).unwrap(), json);
            assert_eq!(serde_json::from_str::<PollProblem>(json).unwrap(), problem);
        }
    }

    #[test]
    fn the_refusals_of_released_peers_are_recognized() {
        let full = "store: no more changes can be staged until earlier ones are published";
        let replaced = "the link has started again since this request was sent";

        assert_eq!(Refusal::of_message(full), Some(Refusal::StagingFull));
        assert_eq!(Refusal::of_message(replaced), Some(Refusal::RunReplaced));
        assert_eq!(Refusal::of_message(&Refusal::RunReplaced.error().to_string()), Some(Refusal::RunReplaced));
        assert_eq!(Refusal::of_message("too few drives"), None);
    }
}
