//! Notices that the dates of a link's backlog do not tell its age, because a clock was ahead. It does no I/O.
//!
//! The doubt lasts until that backlog is sent. Otherwise a later write, or the passing of time, would hide the wrong dates.
use isthmus_report::LinkReport;
use isthmus_report::link::STEP_MILLIS_MAX;
use storage_core::clock::SKEW_MAX_MILLIS;

/// What a link has seen of its clock and of the dates of its changes, in Unix milliseconds.
#[derive(Default)]
pub(super) struct Dates {
    checked_at: u64,
    /// The latest date of a pending change that was seen since then.
    latest: u64,
    /// The dates are in doubt until the link has finished this many versions.
    doubted_until_done: Option<u64>,
}

impl Dates {
    /// Takes in the dates of some pending changes.
    pub fn note(&mut self, dates: impl IntoIterator<Item = u64>) {
        self.latest = dates.into_iter().fold(self.latest, u64::max);
    }

    /// Withdraws the lag of a new report if it rests on doubtful dates. `done` counts the versions that the link has finished.
    pub fn check(&mut self, report: &mut LinkReport, done: u64, now: u64) {
        // The lag is unknown anyway, and the evidence is kept for the next report.
        let Some(pending) = report.backlog_versions else { return };
        let was_set_back = std::mem::replace(&mut self.checked_at, now) > now + STEP_MILLIS_MAX;
        if std::mem::take(&mut self.latest) > now + SKEW_MAX_MILLIS || was_set_back {
            self.doubted_until_done = Some(done + pending);
        }
        let is_in_order = report.retry_versions + report.parked_versions == 0;
        self.doubted_until_done.take_if(|until| pending == 0 || is_in_order && done >= *until);
        if self.doubted_until_done.is_some() {
            report.lag_seconds = None;
            let why = "the backlog was written while a clock was ahead, so the lag is unknown until it is sent";
            report.last_error.get_or_insert_with(|| why.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_back_makes_the_lag_unknown_until_the_backlog_of_that_time_is_sent() {
        let mut dates = Dates::default();
        let mut is_known = |now, done| {
            let mut report = LinkReport { backlog_versions: Some(3), lag_seconds: Some(0.0), ..LinkReport::default() };
            dates.check(&mut report, done, now);
            report.lag_seconds.is_some()
        };
        assert!(is_known(50_000, 0));
        assert!(!is_known(20_000, 0) && !is_known(90_000, 2));
        assert!(is_known(91_000, 3));
    }
}
