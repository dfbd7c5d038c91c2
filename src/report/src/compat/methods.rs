//! Hidden methods that were released. The product uses the functions that they call.
use crate::answer::{Suspended, suspension_remedy};
use crate::guarantee::{OptionState, not_in_effect};
use crate::labels::LinkLabels;
use crate::link::{
    aged_to, complete_all, for_generation, is_standby, measured_since, starting_report, with_unknown_lag,
};
use crate::received::{Received, bucket_lines};
use crate::redundancy::{Safety, site_safety};
use crate::resources::{LagHistory, worst_lags};
use crate::scan::{ScanReport, qualify_link};
use crate::site::{DriveReport, HealingReport, StoreReport, healing_of, is_rebuilding, is_slow, slow_drives};
use crate::site_replication::{
    Allowed, BucketNote, MemberReport, SiteReplicationReport, all_conflicts, member_conditions, missing_window,
    replication_conditions, with_classes,
};
use crate::verification::{DifferenceKind, LinkVerify, Outcome, link_outcome, note_unchecked, sample_reasons};
use crate::{Condition, LinkReport, SiteReport};

#[deprecated(note = "internal to isthmus")]
impl Suspended {
    pub fn remedy(&self) -> String {
        suspension_remedy(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl OptionState {
    pub fn not_in_effect(effect: &str) -> Self {
        not_in_effect(effect)
    }
}

#[deprecated(note = "internal to isthmus")]
impl LinkReport {
    pub fn is_standby(&self) -> bool {
        is_standby(self)
    }

    pub fn with_unknown_lag(self) -> Self {
        with_unknown_lag(self)
    }

    pub fn measured_since(self, time: u64) -> Self {
        measured_since(self, time)
    }

    pub fn aged_to(self, now: u64) -> Self {
        aged_to(self, now)
    }

    pub fn for_generation(self, generation: u64) -> Self {
        for_generation(self, generation)
    }

    pub fn complete_all(links: &mut [LinkReport], others: &[LinkReport]) {
        complete_all(links, others);
    }

    pub fn starting(labels: LinkLabels) -> Self {
        starting_report(labels)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Received {
    pub fn bucket_lines(&self, now: u64) -> Vec<String> {
        bucket_lines(self, now)
    }
}

#[deprecated(note = "internal to isthmus")]
impl SiteReport {
    pub fn safety(&self) -> Option<Safety<'_>> {
        site_safety(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl LagHistory {
    pub fn worst(step_seconds: u64, histories: impl IntoIterator<Item = LagHistory>) -> LagHistory {
        worst_lags(step_seconds, histories)
    }
}

#[deprecated(note = "internal to isthmus")]
impl ScanReport {
    pub fn qualify(&self, link: LinkReport) -> LinkReport {
        qualify_link(self, link)
    }
}

#[deprecated(note = "internal to isthmus")]
impl DriveReport {
    pub fn is_rebuilding(&self) -> bool {
        is_rebuilding(self)
    }

    pub fn is_slow(&self) -> bool {
        is_slow(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl StoreReport {
    pub fn healing_of<'a>(&self, drive: &'a DriveReport) -> Option<&'a HealingReport> {
        healing_of(self, drive)
    }

    pub fn slow_drives(&self) -> Option<String> {
        slow_drives(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Allowed {
    pub fn with_classes(self) -> Allowed {
        with_classes(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl SiteReplicationReport {
    pub fn conditions(&self) -> Vec<Condition> {
        replication_conditions(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl MemberReport {
    pub fn all_conflicts(&self) -> impl Iterator<Item = &BucketNote> {
        all_conflicts(self)
    }

    pub fn conditions(&self) -> Vec<Condition> {
        member_conditions(self)
    }

    pub fn missing_window(&self) -> Option<String> {
        missing_window(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl LinkVerify {
    pub fn outcome(&self) -> Outcome {
        link_outcome(self)
    }

    pub fn reasons(&self, kind: DifferenceKind) -> impl Iterator<Item = &str> {
        sample_reasons(self, kind)
    }

    pub fn note_unchecked(&mut self) {
        note_unchecked(self);
    }
}
