//! The result of comparing a rule's bucket with its peers, link by link. Used by `isthmus rule verify` and by
//! ReplicationJobs.
use isthmus_link::reconcile::Difference;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of differences that a report names. All of them are counted.
const SAMPLES_MAX: usize = 20;

/// The progress or result of comparing a rule's bucket with its peers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VerifyReport {
    pub rule: String,
    pub repair: bool,
    /// Whether the comparison includes the existing versions that the rule skips.
    #[serde(default)]
    pub existing: bool,
    /// One entry per peer.
    pub links: Vec<LinkVerify>,
}

/// The progress or result of comparing a bucket with one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinkVerify {
    pub peer: String,
    pub bucket: String,
    /// Whether the peer is the rule's source. `missing_here` then counts the versions that have not been imported, and
    /// `missing_there` those that only this site has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_import: bool,
    /// One of `running`, `equal`, `repaired`, `behind` (every difference is still being replicated), `archived` (the
    /// destination has every object, and also some that have expired at its source), `different` and `unknown`.
    pub verdict: String,
    /// Versions of this site that were compared.
    pub versions: u64,
    /// Versions that are missing at the peer.
    pub missing_there: u64,
    /// Versions that exist at both sites but differ.
    pub unlike: u64,
    /// Versions that the peer has and this site lacks.
    pub missing_here: u64,
    /// Versions that the link is still replicating.
    pub pending: u64,
    /// Versions that differ at the peer because the rule does not replicate them, or does not replicate a later change such
    /// as their permanent delete. Only current objects affect the verdict. Absent if they were not counted.
    #[serde(default)]
    pub excluded: Option<u64>,
    /// Versions that exist at this site but were permanently deleted at the peer. The peer would not accept them again,
    /// and only current objects affect the verdict.
    #[serde(default)]
    pub deleted_at_peer: u64,
    /// Versions whose bytes were read and compared at both ends.
    #[serde(default)]
    pub contents: u64,
    /// Bytes read at each site to compare content.
    #[serde(default)]
    pub content_bytes: u64,
    /// Versions that were resent and accepted by the peer.
    pub repaired: u64,
    /// Versions that were resent but that the peer already had.
    pub covered: u64,
    /// The first few of the remaining differences.
    pub samples: Vec<Sample>,
    /// Bytes of comparison requests and responses, excluding resent versions.
    pub wire_bytes: u64,
    /// Number of comparison requests.
    pub questions: u64,
    pub seconds: f64,
    /// Why the link is paused, if it is. No repairs are sent while it is paused.
    #[serde(default)]
    pub held: Option<String>,
    /// The error that prevented a verdict.
    pub error: Option<String>,
}

word_enum! {
    /// The verdict of a comparison.
    pub enum Outcome {
        Running = "running",
        Equal = "equal",
        Repaired = "repaired",
        /// Every difference is still being replicated.
        Behind = "behind",
        /// The destination of a one-way rule has every object of its source, and also some that have expired there.
        Archived = "archived",
        Different = "different",
        /// An error prevented a verdict.
        Unknown = "unknown",
    }
}

impl Outcome {
    /// Parses a verdict. A word from a later version becomes [`Outcome::Unknown`].
    pub fn of(word: &str) -> Outcome {
        // Release 0.4.0 had this verdict for the objects that differ because of deletes.
        if word == DifferenceKind::Withheld.word() {
            return Outcome::Different;
        }
        Outcome::parse(word).unwrap_or(Outcome::Unknown)
    }
}

word_enum! {
    /// How a version differs between two sites.
    pub enum DifferenceKind {
        MissingAtPeer = "missing_there",
        Mismatched = "unlike",
        MissingHere = "missing_here",
        Pending = "pending",
        /// One site serves an object that the other has deleted or expired, and no link will change that.
        Withheld = "withheld",
        Archived = "archived",
        /// The peer cannot compare its current objects. The sample has no key.
        Unchecked = "unchecked",
    }
}

/// One of the remaining differences.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Sample {
    /// One of `missing_there`, `unlike` (mismatched), `missing_here`, `pending`, `withheld`, `archived` and `unchecked`.
    pub kind: String,
    pub key: String,
    pub version_id: String,
    /// The cause and the remedy, or why the difference could not be repaired.
    pub reason: Option<String>,
}

impl VerifyReport {
    /// Whether some link has no verdict yet.
    pub fn is_running(&self) -> bool {
        self.links.iter().any(|link| link.outcome() == Outcome::Running)
    }
}

impl LinkVerify {
    /// The report of a link whose comparison has just begun.
    pub fn begun(peer: &str, bucket: &str) -> Self {
        let verdict = Outcome::Running.into();
        LinkVerify { peer: peer.into(), bucket: bucket.into(), verdict, ..LinkVerify::default() }
    }

    /// Number of remaining differences.
    pub fn differences(&self) -> u64 {
        self.missing_there + self.unlike + self.missing_here
    }

    /// Sets the verdict from the counts; with an `error` it is `unknown`.
    pub fn conclude(&mut self, error: Option<String>) {
        self.error = error;
        let has = |kind| self.sample_reasons(kind).next().is_some();
        let verdict = match (&self.error, self.differences(), self.pending, self.repaired) {
            (Some(_), ..) => Outcome::Unknown,
            (None, 1.., ..) => Outcome::Different,
            _ if has(DifferenceKind::Withheld) => Outcome::Different,
            (None, 0, 1.., _) => Outcome::Behind,
            _ if has(DifferenceKind::Archived) => Outcome::Archived,
            (None, 0, 0, 1..) => Outcome::Repaired,
            (None, 0, 0, 0) => Outcome::Equal,
        };
        self.verdict = verdict.into();
    }

    /// Counts a remaining difference, and keeps the first few as samples.
    pub fn note(&mut self, difference: &Difference, reason: Option<String>) {
        let (kind, count) = match difference {
            Difference::OnlyHere { .. } => (DifferenceKind::MissingAtPeer, &mut self.missing_there),
            Difference::Unlike { .. } => (DifferenceKind::Mismatched, &mut self.unlike),
            Difference::OnlyThere { .. } => (DifferenceKind::MissingHere, &mut self.missing_here),
        };
        *count += 1;
        if self.samples.len() < SAMPLES_MAX {
            let (key, id) = difference.place();
            self.samples.push(Sample { kind: kind.into(), key: key.into(), version_id: id.to_string(), reason });
        }
    }

    /// The verdict as a type.
    pub fn outcome(&self) -> Outcome {
        Outcome::of(&self.verdict)
    }

    /// Lists the explanations of the samples of one kind.
    pub fn sample_reasons(&self, kind: DifferenceKind) -> impl Iterator<Item = &str> {
        self.samples.iter().filter(move |it| it.kind == kind.word()).filter_map(|it| it.reason.as_deref())
    }
}

/// Records that the peer's release cannot compare the current objects.
pub fn note_unchecked(link: &mut LinkVerify) {
    let reason = Some(format!("{} runs an older version, so only what the rule sends was compared", link.peer));
    link.samples.push(Sample { kind: DifferenceKind::Unchecked.into(), reason, ..Sample::default() });
}
