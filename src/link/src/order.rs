//! What a link in commit order says about its replica, and about the place of each change that it sends.
//!
//! Such a link promises that if X was acknowledged before Y began, a client that sees Y at the peer also sees X. It numbers its
//! changes and sends them in parallel. The peer *stages* them, and *publishes* the longest gapless prefix that ends a batch.
use storage_model::version::VersionId;
use storage_protocol::publication::{PollProblem, Progress, Slot};

/// How a peer applies the changes of a link in commit order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// The peer applies each change at once, so it gets one change per round trip.
    #[default]
    Serial,
    /// The peer stages changes where clients cannot see them, and its answer to a poll says which it has published.
    Staged,
}

/// What a peer has said about the publication of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PollAnswer {
    /// All changes with a lower number are visible and durable.
    pub published: u64,
    /// Whether staged changes are gone, so that all unpublished ones must be sent again.
    pub is_lost: bool,
    pub problem: Option<PollProblem>,
}

impl PollAnswer {
    /// The answer to a poll that has failed.
    pub fn failed(message: String) -> Self {
        PollAnswer { problem: Some(PollProblem::Stalled(message)), ..PollAnswer::default() }
    }
}

impl From<Progress> for PollAnswer {
    fn from(Progress { published, is_lost, error, .. }: Progress) -> Self {
        PollAnswer { published, is_lost, problem: error }
    }
}

/// Whether a link in commit order currently keeps its replica consistent, and which change it waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderState {
    /// The destination cannot stage changes, so it gets one per round trip.
    pub is_serial: bool,
    /// Why the replica may be inconsistent, or `None` while it is consistent.
    pub disorder: Option<Disorder>,
    pub blocker: Option<Blocker>,
}

/// Why a replica may be in a state that its source never had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disorder {
    /// Versions that predate the rule are being sent.
    Backfill,
    /// Every key is being compared with the peer.
    Resync,
    /// A version that later ones have overtaken has not arrived.
    Skipped,
    /// Changes were sent out of order, and the link has not yet caught up with the last of them.
    Settling,
    /// The local store has refused to record the link's order, for example because the bucket is gone.
    Unrecorded,
}

/// The oldest change that keeps later ones from being published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    pub key: String,
    pub version_id: VersionId,
    pub bytes: u64,
    pub cause: Wait,
}

/// What a [`Blocker`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    Transfer,
    Retry,
    Parked,
}

/// The failure of the change that all others wait for.
#[derive(Clone, Copy, Debug)]
pub struct Obstacle<'a> {
    pub is_parked: bool,
    pub error: &'a str,
}

/// Where the peer is to stage a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub slot: Slot,
    /// For the removal of a delete marker, the slot of the substitute that may have to precede it.
    pub spare: Option<Slot>,
    /// Whether an earlier change of the same key is unpublished, so that the peer cannot say what it will have.
    pub follows_key: bool,
}
