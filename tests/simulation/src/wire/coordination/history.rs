//! The record of a run: every conditional write with its result, the terms of the role, and what clients found wrong.
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Order, VersionId};
use storage_object::coordination::RoleTerm;

/// A position in the sequence of all requests and responses. The hosts run on one thread, so this is real-time order.
pub type Moment = u64;

/// The condition of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// `If-None-Match: *`.
    Absent,
    /// `If-Match` with this ETag.
    Matches(String),
}

impl Condition {
    /// Whether the condition holds for an object with this ETag, or with `None` for a missing or deleted key.
    pub fn holds(&self, etag: Option<&str>) -> bool {
        match self {
            Condition::Absent => etag.is_none(),
            Condition::Matches(wanted) => etag == Some(wanted),
        }
    }
}

/// What a client knows about its write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The write failed with 503, its client disconnected, or its site crashed. It may take effect at any later time.
    Unknown,
    /// The write created the version with this order.
    Won { at: Moment, order: Order },
    /// The condition did not hold. `then_read` is what the client read next at its site, unless the site crashed first.
    Refused { at: Moment, then_read: Option<Latest> },
}

/// The ID of a key's latest version, or `None` if the key has no version.
pub type Latest = Option<VersionId>;

/// One conditional write.
#[derive(Clone, Debug)]
pub struct Write {
    /// Identifies the write in the log, and in the metadata of the object that it creates.
    pub began: Moment,
    pub site: &'static str,
    pub key: &'static str,
    pub is_delete: bool,
    pub condition: Condition,
    pub outcome: Outcome,
}

impl Write {
    /// When the client got a definite answer. A write with an unknown outcome never ends.
    pub fn ended(&self) -> Moment {
        match self.outcome {
            Outcome::Unknown => Moment::MAX,
            Outcome::Won { at, .. } | Outcome::Refused { at, .. } => at,
        }
    }

    /// The order of the version that the write is known to have created.
    pub fn won(&self) -> Option<&Order> {
        match &self.outcome {
            Outcome::Won { order, .. } => Some(order),
            Outcome::Unknown | Outcome::Refused { .. } => None,
        }
    }
}

/// Everything that the clients and the operator observed.
#[derive(Default)]
pub struct History {
    moment: Moment,
    pub writes: Vec<Write>,
    /// The terms in which a site was seen to decide.
    pub started: BTreeSet<RoleTerm>,
    /// The terms that commands created, and when.
    pub commanded: BTreeMap<RoleTerm, Moment>,
    /// The checks that failed right after a response.
    pub violations: Vec<String>,
    pub counts: BTreeMap<&'static str, u64>,
}

impl History {
    /// Returns a moment after all earlier ones.
    pub fn now(&mut self) -> Moment {
        self.moment += 1;
        self.moment
    }

    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub fn note_command(&mut self, term: RoleTerm) {
        let now = self.now();
        self.commanded.insert(term, now);
    }

    /// Counts how often the role moved to another site, by cause.
    pub fn count_moves(&mut self) {
        let terms: Vec<_> = self.started.iter().cloned().collect();
        for pair in terms.windows(2).filter(|pair| pair[0].site != pair[1].site) {
            self.count(if pair[1].takeovers > pair[0].takeovers {
                "forced takeover"
            } else if self.commanded.contains_key(&pair[1]) {
                "handover by command"
            } else {
                "handover by resources"
            });
        }
    }
}
