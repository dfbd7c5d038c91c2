//! Decides whether a peer's writes have stopped arriving. It does no I/O.
//!
//! An archive has no links of its own, so nothing else there would show that it falls behind.
use super::progress::Progress;
use super::table::Cause;
use isthmus_support::words::some_of;
use std::time::Duration;

/// How long a state may last that also occurs while a site or a link starts.
const GRACE: Duration = Duration::from_secs(15);

/// Why a peer's writes do not arrive.
#[derive(Clone, Debug)]
pub(super) struct Stall {
    pub why: String,
    /// How long it must last to degrade the site.
    pub grace: Duration,
}

impl Stall {
    /// Returns a stall that may end by itself.
    pub fn passing(why: &str) -> Stall {
        Stall { why: why.into(), grace: GRACE }
    }

    /// Judges the answer of a peer that replicates to this site.
    pub fn of(Progress { until, limited_by, flow, table, .. }: &Progress) -> Option<Stall> {
        if table.listed_at.is_none() {
            // The flow leaves out the changes that wait for an operator.
            return limited_by.as_deref().filter(|_| until.is_none() || *until < flow.until).map(Stall::passing);
        }
        if table.buckets.is_empty() {
            return (!table.has_all_buckets).then(|| Stall::passing("it sends no bucket"));
        }
        let behind = table.buckets.iter().filter_map(|(name, entry)| Some((name, entry.behind?.1)));
        let stalled = Vec::from_iter(behind.filter(|(_, cause)| !cause.is_ordinary()));
        let grace_of = |cause: Cause| match cause {
            Cause::Stopped | Cause::Parked | Cause::Conflict => Duration::ZERO,
            _ => GRACE,
        };
        let grace = stalled.iter().map(|(_, cause)| grace_of(*cause)).min()?;
        let phrases = Vec::from_iter(stalled.iter().map(|(name, cause)| format!("bucket {name} {}", cause.phrase())));
        Some(Stall { why: some_of(&phrases, ", "), grace })
    }
}
