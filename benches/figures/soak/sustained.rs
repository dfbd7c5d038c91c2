//! The sustained rate (`just bench --only sustained`): the soak test's mix at full load and with a recovery window, minute
//! by minute.
use super::{CONNECTIONS, Report, Soak};
use crate::load;
use crate::process::Watch;
use futures::future::try_join_all;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const PERIOD: Duration = Duration::from_mins(1);

/// The load on both sites in one period.
#[derive(Serialize)]
pub struct Period {
    end_seconds: u64,
    operations_per_second: f64,
    /// The rate divided by that of the first minute.
    share_of_start: f64,
    cpu_ms_per_operation: f64,
}

impl Soak<'_> {
    /// Applies full load for `span`, and records the rate of each period.
    pub(super) async fn sustain(&self, span: Duration, report: &mut Report) -> anyhow::Result<()> {
        let loads = self.workloads.iter().map(|work| load::closed(&work.server, CONNECTIONS, span, work.clone()));
        tokio::try_join!(try_join_all(loads), self.record_periods(span, &mut report.periods))?;
        self.until_replicated().await?;
        report.objects_checked = self.compare().await?;
        Ok(())
    }

    async fn record_periods(&self, span: Duration, periods: &mut Vec<Period>) -> anyhow::Result<()> {
        let operations = || self.count(|counts| counts.operations.get());
        let pids: Vec<_> = self.sites.iter().map(|site| site.server.pids[0]).collect();
        let begun = Instant::now();
        let ends = (1..).map(|number| PERIOD * number);
        for end in ends.take_while(|end| *end < span).chain([span]) {
            let (watch, before) = (Watch::start(&pids)?, operations());
            sleep_until(begun + end).await;
            let (used, completed) = (watch.stop()?, (operations() - before) as f64);
            let operations_per_second = completed / used.seconds;
            let cpu_ms_per_operation = used.cpu_seconds * 1000.0 / completed;
            let share_of_start =
                periods.first().map_or(1.0, |first| operations_per_second / first.operations_per_second);
            let sample = self.sample(begun).await?;
            eprintln!("{operations_per_second:6.0}/s {cpu_ms_per_operation:5.2} ms {sample}");
            periods.push(Period {
                end_seconds: end.as_secs(),
                operations_per_second,
                share_of_start,
                cpu_ms_per_operation,
            });
            self.check_disk(&sample)?;
        }
        Ok(())
    }
}

impl std::fmt::Display for Period {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Period { end_seconds, operations_per_second, share_of_start, cpu_ms_per_operation } = self;
        write!(
            f,
            "Until {end_seconds:5} s: {operations_per_second:6.0}/s, {share_of_start:.2} of the first minute, {cpu_ms_per_operation:.2} ms of CPU each"
        )
    }
}
