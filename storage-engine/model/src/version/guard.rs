//! Object Lock as a CRDT: retention and legal hold (*guards*), and the permanent deletes (*purges*) that they block.
//!
//! Guards are merged per site, so sites can set and remove them concurrently and still converge. A purge records the
//! guards that its author had seen, and only takes effect if those include every guard that is now known. This module
//! has no clock: it uses the purge's timestamp. Each drive validates a purge against its own record and does not trust
//! the coordinator.
//!
//! Source: Amazon S3 User Guide, "Locking objects with Object Lock"; the per-site sets are
//! last-writer-wins registers (Shapiro et al., "A comprehensive study of CRDTs", 2011).
use super::{Hlc, Origin, Stamp};
use crate::wire::{self, Fields};
use std::collections::BTreeMap;

/// The Object Lock retention mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RetentionMode {
    /// A privileged user may shorten or remove the retention.
    Governance,
    /// Nobody may shorten or remove the retention.
    Compliance,
}

impl RetentionMode {
    /// Returns the mode's name in the S3 API.
    pub fn name(self) -> &'static str {
        match self {
            RetentionMode::Governance => "GOVERNANCE",
            RetentionMode::Compliance => "COMPLIANCE",
        }
    }
    /// Looks up a retention mode by its name in the S3 API.
    pub fn named(name: &str) -> Option<RetentionMode> {
        [RetentionMode::Governance, RetentionMode::Compliance].into_iter().find(|mode| mode.name() == name)
    }
}

/// An Object Lock retention as S3 reports it: a mode and an end date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub mode: RetentionMode,
    /// The time until which the version cannot be permanently deleted, in Unix milliseconds.
    pub until_millis: u64,
}

/// The governance retention that one site has set on a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Governance {
    /// When the site last set the retention, or zero if it never did.
    pub on: Hlc,
    /// The retain-until date, in Unix milliseconds.
    pub until_millis: u64,
    /// The timestamp of the newest retention that this site set and that was later removed. Any site can remove it,
    /// with a governance bypass.
    pub cancelled: Hlc,
}

/// The legal hold that one site has set on a version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LegalHold {
    /// When the site last set the legal hold, or zero if it never did.
    pub on: Hlc,
    /// The timestamp of the newest legal hold that this site set and that was later removed.
    pub cancelled: Hlc,
}

/// The compliance retention of a version. When two are merged, the later retain-until date wins, whichever site set it.
/// If the dates are equal, the one that was set last wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Compliance {
    /// The retain-until date in Unix milliseconds, or zero if there is none.
    pub until_millis: u64,
    /// When the retain-until date was set, or zero if this was not recorded.
    pub on: Hlc,
}

/// The Object Lock state of a version: its retention and legal holds from all sites. See [`Guards::join`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guards {
    compliance: Compliance,
    governance: BTreeMap<Origin, Governance>,
    holds: BTreeMap<Origin, LegalHold>,
    /// Unknown fields from a newer release, which are preserved.
    unknown: Fields,
}

/// Why Object Lock refuses a permanent delete or a change of retention. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GuardRefusal {
    /// Compliance retention can never be shortened, lowered to governance or removed.
    #[error("the version is under compliance retention until {until_millis} (Unix ms), which cannot be shortened")]
    Compliance { until_millis: u64 },
    /// Governance retention can only be shortened or removed with a bypass.
    #[error(
        "the version is under governance retention until {until_millis} (Unix ms); overriding it requires \
         x-amz-bypass-governance-retention and the permission to use it"
    )]
    Governance { until_millis: u64 },
    /// A legal hold applies until it is removed.
    #[error("the version is under legal hold; remove the hold first")]
    Hold,
}

impl Guards {
    /// Creates the Object Lock state of a version that is created at `stamp`.
    pub fn at_birth(retention: Option<Retention>, is_held: bool, stamp: &Stamp) -> Guards {
        let none = Guards::default();
        let mut guards = none.retain(retention, false, stamp).expect("there is no existing retention to weaken");
        if is_held {
            guards.join(&none.hold(true, stamp));
        }
        guards
    }

    /// Whether no retention or legal hold was ever set.
    pub fn is_empty(&self) -> bool {
        *self == Guards::default()
    }

    /// Whether a legal hold from any site is active.
    pub fn is_held(&self) -> bool {
        self.holds.values().any(|h| h.on > h.cancelled)
    }

    /// Whether a legal hold was ever set, even if it has been removed.
    pub fn was_held(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Returns the retention that S3 clients see, even if it has expired: compliance retention if there is any, or else
    /// the longest governance retention that has not been removed.
    pub fn retention(&self) -> Option<Retention> {
        if self.compliance.until_millis > 0 {
            return Some(Retention { mode: RetentionMode::Compliance, until_millis: self.compliance.until_millis });
        }
        let until_millis = self.latest_governance_until()?;
        Some(Retention { mode: RetentionMode::Governance, until_millis })
    }

    /// Checks whether the version may be permanently deleted at `at_millis`.
    ///
    /// # Errors
    /// [`GuardRefusal`] names the strictest lock that forbids it.
    pub fn permit_purge(&self, at_millis: u64) -> Result<(), GuardRefusal> {
        if self.is_held() {
            return Err(GuardRefusal::Hold);
        }
        match self.retention_at(at_millis).map(|retention| (retention.mode, retention.until_millis)) {
            Some((RetentionMode::Compliance, until_millis)) => Err(GuardRefusal::Compliance { until_millis }),
            Some((RetentionMode::Governance, until_millis)) => Err(GuardRefusal::Governance { until_millis }),
            None => Ok(()),
        }
    }

    /// Returns the strictest retention that is still active at `at_millis`.
    pub fn retention_at(&self, at_millis: u64) -> Option<Retention> {
        let stands = |mode, until_millis| (until_millis > at_millis).then_some(Retention { mode, until_millis });
        let compliance = stands(RetentionMode::Compliance, self.compliance.until_millis);
        compliance.or_else(|| stands(RetentionMode::Governance, self.latest_governance_until()?))
    }

    /// Returns the Object Lock change that sets this retention at `stamp`, or that removes the retention for `None`.
    /// The caller merges the change into the version.
    ///
    /// `bypass` allows shortening or removing governance retention. Only retention that `self` knows is removed, so a
    /// concurrent extension at another site survives.
    ///
    /// # Errors
    /// [`GuardRefusal`] if the change would weaken the current retention and that is not allowed.
    pub fn retain(&self, retention: Option<Retention>, bypass: bool, stamp: &Stamp) -> Result<Guards, GuardRefusal> {
        let now = stamp.hlc.millis();
        let mut change = Guards::default();
        let asked = retention.map_or(0, |r| r.until_millis);
        let is_compliance = retention.is_some_and(|r| r.mode == RetentionMode::Compliance);
        if self.compliance.until_millis > now && !(is_compliance && asked >= self.compliance.until_millis) {
            return Err(GuardRefusal::Compliance { until_millis: self.compliance.until_millis });
        }
        let standing = self.latest_governance_until().filter(|until| *until > now);
        // Compliance retention can never be removed, so a change from governance to compliance does not count as an
        // extension.
        if let Some(until_millis) = standing.filter(|_| is_compliance && !bypass && self.compliance.until_millis <= now)
        {
            return Err(GuardRefusal::Governance { until_millis });
        }
        if let Some(until_millis) = self.latest_governance_until().filter(|until| *until > asked) {
            if until_millis > now && !bypass {
                return Err(GuardRefusal::Governance { until_millis });
            }
            change = self.lift_governance();
        }
        match retention {
            Some(Retention { mode: RetentionMode::Compliance, until_millis }) => {
                change.compliance = Compliance { until_millis, on: stamp.hlc };
            }
            Some(Retention { mode: RetentionMode::Governance, until_millis }) => {
                let mine = change.governance.entry(stamp.origin.clone()).or_default();
                (mine.on, mine.until_millis) = (stamp.hlc, until_millis);
            }
            None => {}
        }
        Ok(change)
    }

    /// Returns the change that removes all known governance retention, for a permanent delete with a bypass.
    pub fn lift_governance(&self) -> Guards {
        let lift = |(origin, set): (&Origin, &Governance)| {
            (origin.clone(), Governance { cancelled: set.on, ..Governance::default() })
        };
        Guards { governance: self.governance.iter().map(lift).collect(), ..Guards::default() }
    }

    /// Returns the Object Lock change that sets a legal hold if `on` is `true`. Otherwise the change removes every
    /// legal hold in `self`.
    pub fn hold(&self, on: bool, stamp: &Stamp) -> Guards {
        let holds = if on {
            [(stamp.origin.clone(), LegalHold { on: stamp.hlc, cancelled: Hlc::ZERO })].into()
        } else {
            let lift = |(origin, hold): (&Origin, &LegalHold)| {
                (origin.clone(), LegalHold { on: Hlc::ZERO, cancelled: hold.on })
            };
            self.holds.iter().map(lift).collect()
        };
        Guards { holds, ..Guards::default() }
    }

    /// Merges `other` into `self`. It keeps the later compliance date and, for each site, the newest setting and the
    /// newest removal. The merge is commutative, associative and idempotent.
    pub fn join(&mut self, other: &Guards) {
        self.compliance = self.compliance.max(other.compliance);
        for (origin, theirs) in &other.governance {
            let ours = self.governance.entry(origin.clone()).or_default();
            (ours.on, ours.until_millis) = (ours.on, ours.until_millis).max((theirs.on, theirs.until_millis));
            ours.cancelled = ours.cancelled.max(theirs.cancelled);
        }
        for (origin, theirs) in &other.holds {
            let ours = self.holds.entry(origin.clone()).or_default();
            ours.on = ours.on.max(theirs.on);
            ours.cancelled = ours.cancelled.max(theirs.cancelled);
        }
        self.unknown.join(&other.unknown);
    }

    /// Whether merging `other` would change nothing.
    pub fn contains_all(&self, other: &Guards) -> bool {
        let mut both = self.clone();
        both.join(other);
        both == *self
    }

    /// Returns this Object Lock state without the locks that `site` set. Removals of locks are kept, because any site
    /// may have made them. The compliance date is also kept, because it belongs to no site.
    pub fn without_settings_of(&self, site: &Origin) -> Guards {
        let mut part = self.clone();
        if let Some(set) = part.governance.remove(site).filter(|set| set.cancelled > Hlc::ZERO) {
            part.governance.insert(site.clone(), Governance { cancelled: set.cancelled, ..Governance::default() });
        }
        if let Some(hold) = part.holds.remove(site).filter(|hold| hold.cancelled > Hlc::ZERO) {
            part.holds.insert(site.clone(), LegalHold { on: Hlc::ZERO, cancelled: hold.cancelled });
        }
        part
    }

    /// Whether `self` includes every retention and legal hold that was ever set in `now`, even those that were later
    /// removed. A delete whose author had not seen a hold therefore stays invalid after the hold is removed.
    pub fn cover(&self, now: &Guards) -> bool {
        let governed = now
            .governance
            .iter()
            .all(|(origin, theirs)| self.governance.get(origin).map_or(Hlc::ZERO, |ours| ours.on) >= theirs.on);
        let held = now
            .holds
            .iter()
            .all(|(origin, theirs)| self.holds.get(origin).map_or(Hlc::ZERO, |ours| ours.on) >= theirs.on);
        self.compliance.until_millis >= now.compliance.until_millis && governed && held
    }

    /// Returns the newest HLC timestamp in the Object Lock state.
    pub fn max_hlc(&self) -> Hlc {
        let governance = self.governance.values().map(|g| g.on.max(g.cancelled));
        let holds = self.holds.values().map(|h| h.on.max(h.cancelled));
        governance.chain(holds).max().unwrap_or(Hlc::ZERO).max(self.compliance.on)
    }

    fn latest_governance_until(&self) -> Option<u64> {
        self.governance.values().filter(|g| g.on > g.cancelled).map(|g| g.until_millis).max()
    }

    /// Encodes the Object Lock state as tagged fields.
    pub fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        if self.compliance.until_millis > 0 {
            f.put(1, &self.compliance.until_millis);
        }
        if self.compliance.on > Hlc::ZERO {
            f.put(4, &self.compliance.on.bits());
        }
        for (number, rows) in [(2, self.governance_rows()), (3, self.hold_rows())] {
            if !rows.is_empty() {
                f.put(number, &rows);
            }
        }
        f
    }

    /// Decodes the Object Lock state from tagged fields.
    ///
    /// # Errors
    /// [`wire::Error`] when a field is of another type.
    pub fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        let compliance = Compliance {
            until_millis: f.take(1)?.unwrap_or_default(),
            on: Hlc::from_bits(f.take(4)?.unwrap_or_default()),
        };
        let mut guards = Guards { compliance, ..Guards::default() };
        for (origin, on, until_millis, cancelled) in f.take::<Vec<GuardRow>>(2)?.unwrap_or_default() {
            let set = Governance { on: Hlc::from_bits(on), until_millis, cancelled: Hlc::from_bits(cancelled) };
            guards.governance.insert(Origin::new(&origin), set);
        }
        for (origin, on, _, cancelled) in f.take::<Vec<GuardRow>>(3)?.unwrap_or_default() {
            let hold = LegalHold { on: Hlc::from_bits(on), cancelled: Hlc::from_bits(cancelled) };
            guards.holds.insert(Origin::new(&origin), hold);
        }
        guards.unknown = f;
        Ok(guards)
    }

    fn governance_rows(&self) -> Vec<GuardRow> {
        let row = |(o, g): (&Origin, &Governance)| (o.to_string(), g.on.bits(), g.until_millis, g.cancelled.bits());
        self.governance.iter().map(row).collect()
    }

    fn hold_rows(&self) -> Vec<GuardRow> {
        let row = |(o, h): (&Origin, &LegalHold)| (o.to_string(), h.on.bits(), 0, h.cancelled.bits());
        self.holds.iter().map(row).collect()
    }
}

/// One site's encoded retention or legal hold: the origin, when it was set (HLC bits), when it ends (Unix ms, or 0 for
/// a hold), and the newest setting that was removed (HLC bits).
type GuardRow = (String, u64, u64, u64);

/// An encoded permanent delete: the Object Lock state that its author had seen, and its stamp.
pub(super) type PurgeRow = (minicbor::bytes::ByteVec, minicbor::bytes::ByteVec);

/// The permanent deletes of a version. Each is stored with the Object Lock state that its author had seen, and only the
/// earliest delete is kept for each such state.
///
/// Deletes that saw different states are not merged, because two deletes that each saw one lock are not equivalent to
/// one delete that saw both.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Purges(BTreeMap<Guards, Stamp>);

impl From<Stamp> for Purges {
    /// A purge whose author had seen no guards.
    fn from(stamp: Stamp) -> Self {
        Purges::one(Guards::default(), stamp)
    }
}

impl Purges {
    /// Creates a set with one permanent delete, whose author had seen the Object Lock state `seen`.
    pub fn one(seen: Guards, stamp: Stamp) -> Self {
        Purges([(seen, stamp)].into())
    }

    /// Whether the version has no permanent deletes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the earliest permanent delete that is valid under the Object Lock state `now`, or `None` if the version
    /// is not deleted. A delete is valid if its author had seen every lock in `now`, and no lock was active at the time
    /// of the delete.
    pub fn effective(&self, now: &Guards) -> Option<&Stamp> {
        let counts =
            |(seen, stamp): &(&Guards, &Stamp)| seen.cover(now) && seen.permit_purge(stamp.hlc.millis()).is_ok();
        self.0.iter().filter(counts).map(|(_, stamp)| stamp).min()
    }

    /// Merges `other` into `self`. The merge is commutative, associative and idempotent.
    pub fn join(&mut self, other: &Purges) {
        for (seen, theirs) in &other.0 {
            match self.0.get_mut(seen) {
                Some(ours) => *ours = ours.clone().earlier(theirs.clone()),
                None => _ = self.0.insert(seen.clone(), theirs.clone()),
            }
        }
    }

    /// Whether merging `other` would change nothing.
    pub fn contains_all(&self, other: &Purges) -> bool {
        let mut both = self.clone();
        both.join(other);
        both == *self
    }

    /// Splits the permanent deletes for encoding: the one that had seen no locks, and the others as (locks seen, stamp)
    /// rows.
    pub(super) fn to_parts(&self) -> (Option<&Stamp>, Vec<PurgeRow>) {
        let row = |(seen, stamp): (&Guards, &Stamp)| {
            (seen.to_fields().to_bytes().into(), stamp.to_fields().to_bytes().into())
        };
        let plain = self.0.get(&Guards::default());
        (plain, self.0.iter().filter(|(seen, _)| !seen.is_empty()).map(row).collect())
    }

    /// Rebuilds the permanent deletes from the output of [`Purges::to_parts`].
    ///
    /// # Errors
    /// [`wire::Error`] if a row is malformed.
    pub(super) fn from_parts(plain: Option<Stamp>, rows: Vec<PurgeRow>) -> Result<Self, wire::Error> {
        let mut purges = plain.map(|stamp| Purges::one(Guards::default(), stamp)).unwrap_or_default();
        for (seen, stamp) in rows {
            let seen = Guards::from_fields(Fields::parse(&seen)?)?;
            purges.join(&Purges::one(seen, Stamp::from_fields(Fields::parse(&stamp)?)?));
        }
        Ok(purges)
    }

    /// Iterates over the permanent deletes, each with the Object Lock state that its author had seen.
    pub fn iter(&self) -> impl Iterator<Item = (&Guards, &Stamp)> {
        self.0.iter()
    }

    /// Keeps only the permanent deletes whose stamp satisfies `keep`.
    pub fn retain(&mut self, mut keep: impl FnMut(&Stamp) -> bool) {
        self.0.retain(|_, stamp| keep(stamp));
    }
}

#[cfg(test)]
pub(super) mod tests;
