//! The samples of a soak test, the tolerance of each resource, and the verdicts.
use super::SITES;
use super::usage::{MIB, Usage};
use serde::Serialize;
use std::fmt;
use test_support::trend::{self, Point, Tolerance};

/// The space that a permanent delete in a replicated bucket takes on each drive forever. A packed tombstone has 33
/// bytes (docs/decisions/tombstones.md), and is stored in a log segment of which up to half is garbage.
const TOMBSTONE_BYTES: f64 = 2.0 * 33.0;
/// Only full log segments are compacted, so the drives cannot level off before they have filled a few.
const WARM_UP_SEGMENTS: u64 = 4;

/// The state of the test at one moment. The counts include the preparation.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    pub seconds: f64,
    pub operations: u64,
    pub failed: u64,
    pub deletes: u64,
    /// Versions that have not reached the other site yet. `None`: a site did not report it.
    pub backlog: Option<f64>,
    pub sites: Vec<Usage>,
}

struct Resource {
    name: &'static str,
    value: fn(&Usage) -> f64,
    tolerance: Tolerance,
    is_on_drives: bool,
}

const fn resource(name: &'static str, value: fn(&Usage) -> f64, absolute: f64) -> Resource {
    Resource { name, value, tolerance: Tolerance { share: 0.05, absolute }, is_on_drives: false }
}

const RESOURCES: [Resource; 5] = [
    resource("memory_mib", |usage| usage.memory_mib, 4.0),
    resource("threads", |usage| usage.threads as f64, 4.0),
    resource("descriptors", |usage| usage.descriptors as f64, 8.0),
    Resource { is_on_drives: true, ..resource("drives_mib", Usage::drives_mib, 16.0) },
    resource("journal_mib", |usage| usage.journal_mib, 0.25),
];

/// A verdict, in order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    /// The sites kept up with the load, and their resources were not judged.
    Sustained,
    Level,
    Unknown,
    Growing,
    Slow,
    Failed,
}

/// The verdict on one resource of one site.
#[derive(Debug, Serialize)]
pub struct Finding {
    site: &'static str,
    resource: &'static str,
    pub verdict: Verdict,
    peak: f64,
    /// The means of the two windows, the rise that tombstones explain, and the further rise that counts as chance.
    earlier: Option<f64>,
    later: Option<f64>,
    by_design: Option<f64>,
    tolerated: Option<f64>,
    /// Why the verdict is unknown.
    reason: Option<String>,
}

/// Evaluates every resource of every site.
pub fn findings(samples: &[Sample], run_seconds: f64, drives: usize) -> Vec<Finding> {
    let of_site = |site| RESOURCES.iter().map(move |resource| finding(samples, run_seconds, drives, site, resource));
    (0..SITES.len()).flat_map(of_site).collect()
}

fn finding(samples: &[Sample], run_seconds: f64, drives: usize, site: usize, resource: &Resource) -> Finding {
    let per_delete = if resource.is_on_drives { drives as f64 * TOMBSTONE_BYTES / MIB } else { 0.0 };
    let point = |sample: &Sample| Point {
        seconds: sample.seconds,
        value: (resource.value)(&sample.sites[site]),
        by_design: sample.deletes as f64 * per_delete,
    };
    let points: Vec<Point> = samples.iter().map(point).collect();
    let comparison = trend::compare(&points, run_seconds, resource.tolerance);
    let is_warm = |(first, _): (f64, f64)| {
        samples.iter().any(|sample| sample.seconds <= first && sample.sites[site].segments_begun >= WARM_UP_SEGMENTS)
    };
    let (verdict, reason) = match (trend::windows(run_seconds), comparison) {
        (None, _) => (Verdict::Unknown, Some(format!("a verdict needs --seconds {}", trend::SHORTEST_RUN_SECONDS))),
        (_, None) => (Verdict::Unknown, Some("too few samples".into())),
        (Some(windows), _) if resource.is_on_drives && !is_warm(windows) => {
            (Verdict::Unknown, Some("the warm-up filled too few log segments; raise the rate".into()))
        }
        (_, Some(comparison)) if comparison.is_level() => (Verdict::Level, None),
        (_, Some(_)) => (Verdict::Growing, None),
    };
    Finding {
        site: SITES[site],
        resource: resource.name,
        verdict,
        peak: points.iter().map(|point| point.value).fold(0.0, f64::max),
        earlier: comparison.map(|comparison| comparison.earlier),
        later: comparison.map(|comparison| comparison.later),
        by_design: comparison.map(|comparison| comparison.by_design),
        tolerated: comparison.map(|comparison| comparison.tolerated),
        reason,
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_uppercase())
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sample { seconds, operations, failed, .. } = self;
        let backlog = self.backlog.map_or("unknown".into(), |versions| versions.to_string());
        write!(f, "{seconds:4.0} s {operations:8} operations, {failed} failed, backlog {backlog:>3}")?;
        SITES.iter().zip(&self.sites).try_for_each(|(name, usage)| write!(f, " | {name}: {usage}"))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:8} site {} {:12} peak {:.1}", self.verdict, self.site, self.resource, self.peak)?;
        if let (Some(earlier), Some(later), Some(tolerated)) = (self.earlier, self.later, self.tolerated) {
            write!(f, ", mean {earlier:.1} then {later:.1}, may rise by {tolerated:.1}")?;
        }
        if let Some(by_design) = self.by_design.filter(|by_design| *by_design > 0.0) {
            write!(f, " and by {by_design:.1} for tombstones")?;
        }
        self.reason.iter().try_for_each(|reason| write!(f, " ({reason})"))
    }
}
