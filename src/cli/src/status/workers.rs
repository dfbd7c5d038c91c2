//! `isthmus status --workers`: lists the background workers of a replicator and its store, with their state and last error.
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format, or_dash};
use isthmus_report::WorkersReport;
use isthmus_support::exit;
use std::path::Path;
use storage_core::worker::{WorkerState, WorkerStatus};

/// Prints the workers. Exit code: 0 if all are working, 1 if one is failing or stopped, 2 if the list is incomplete or a
/// pass is stalled.
pub(crate) async fn show(site: &Path, format: Format) -> u8 {
    let report = match call(site, api::LIST_WORKERS).send().await {
        Ok(report) => report,
        Err(e) => return e.report(),
    };
    let (code, headline) = verdict(&report);
    output::data_or(format, &report, || {
        let columns = if format == Format::Wide { HEAD.len() } else { NARROW_COLUMNS };
        let (shown, omitted) = shown(&report, format);
        let rows = shown.iter().map(|(part, worker)| row(part, worker)[..columns].to_vec());
        say!("{headline}\n\n{}", output::table(&HEAD[..columns], rows.collect()));
        if omitted > 0 {
            say!("... and {omitted} more; --output wide lists all");
        }
        let errors: Vec<_> = shown.iter().filter_map(|(_, worker)| error_row(worker)).collect();
        if !errors.is_empty() {
            say!("\n{}", output::table(&["WORKER", "FAILED AT", "LAST ERROR"], errors));
        }
    });
    code
}

const HEAD: [&str; 9] =
    ["WORKER", "PART", "STATE", "BUSY FOR", "LAST SUCCESS", "FAILURES", "PROGRESS", "PASSES", "LAST PASS"];
/// The number of columns that are shown without `--output wide`.
const NARROW_COLUMNS: usize = 7;

/// Returns every known worker, with the part of the site that runs it.
fn all(report: &WorkersReport) -> impl Iterator<Item = (&'static str, &WorkerStatus)> {
    let store = report.store.iter().flatten().map(|worker| ("store", worker));
    store.chain(report.replicator.iter().map(|worker| ("replicator", worker)))
}

/// Returns the workers to list, and the number of others. Each link has workers, so a large site lists only the worst.
fn shown(report: &WorkersReport, format: Format) -> (Vec<(&'static str, &WorkerStatus)>, usize) {
    const FULL_MAX: usize = 200;
    const SHOWN: usize = 50;
    let mut workers: Vec<_> = all(report).collect();
    if format == Format::Wide || workers.len() <= FULL_MAX {
        return (workers, 0);
    }
    let bad = [WorkerState::Failing, WorkerState::Stopped, WorkerState::Stalled, WorkerState::Unknown];
    workers.sort_by_key(|(_, worker)| !bad.contains(&worker.state));
    let omitted = workers.split_off(SHOWN).len();
    (workers, omitted)
}

/// Returns the exit code and the first line of the output.
fn verdict(report: &WorkersReport) -> (u8, String) {
    let count = |state| all(report).filter(|(_, worker)| worker.state == state).count();
    let (failing, stopped) = (count(WorkerState::Failing), count(WorkerState::Stopped));
    let summary = format!("{}, {failing} failing, {stopped} stopped", output::count(all(report).count(), "worker"));
    if report.store.is_none() {
        let why = report.store_error.as_deref().unwrap_or("the store has not reported them");
        (exit::UNKNOWN, format!("UNKNOWN  cannot list the store's workers: {why}"))
    } else if failing + stopped > 0 {
        (exit::DEGRADED, format!("DEGRADED  {summary}"))
    } else if count(WorkerState::Stalled) > 0 {
        let stalled = all(report).filter(|(_, worker)| worker.state == WorkerState::Stalled);
        let names =
            isthmus_support::words::some_of(&stalled.map(|(_, worker)| worker.name.as_str()).collect::<Vec<_>>(), ", ");
        (exit::UNKNOWN, format!("UNKNOWN  these workers have stopped reporting progress and may hang: {names}"))
    } else if count(WorkerState::Unknown) > 0 {
        (exit::UNKNOWN, "UNKNOWN  a worker is in a state that this release does not know; upgrade it".into())
    } else {
        (exit::OK, format!("OK  {summary}"))
    }
}

fn row(part: &str, worker: &WorkerStatus) -> [String; HEAD.len()] {
    [
        worker.name.clone(),
        part.into(),
        worker.state.name().into(),
        or_dash(worker.busy_millis.map(|millis| output::seconds(millis as f64 / 1000.0))),
        worker.last_success_at.map_or("never".into(), output::utc),
        worker.consecutive_failures.to_string(),
        or_dash(worker.progress.clone()),
        worker.passes.to_string(),
        or_dash(worker.last_pass_at.map(output::utc)),
    ]
}

fn error_row(worker: &WorkerStatus) -> Option<Vec<String>> {
    let error = worker.last_error.as_ref()?;
    Some(vec![worker.name.clone(), output::utc(error.at), error.message.clone()])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worker(state: WorkerState) -> WorkerStatus {
        WorkerStatus {
            name: "heal".into(),
            state,
            progress: None,
            busy_millis: None,
            passes: 0,
            last_pass_at: None,
            last_success_at: None,
            consecutive_failures: 0,
            last_error: None,
        }
    }

    #[test]
    fn a_failing_or_stopped_worker_is_degraded_and_an_incomplete_list_is_unknown() {
        use WorkerState::{Busy, Done, Failing, Idle, Stalled, Stopped, Unknown, Waiting};
        let of = |store: Option<WorkerState>, replicator| {
            let store = store.map(|state| vec![worker(state)]);
            verdict(&WorkersReport { store, store_error: None, replicator: vec![worker(replicator)] })
        };
        assert_eq!(of(Some(Idle), Busy), (exit::OK, "OK  2 workers, 0 failing, 0 stopped".into()));
        assert_eq!(of(Some(Waiting), Done).0, exit::OK);
        assert_eq!(of(Some(Failing), Idle), (exit::DEGRADED, "DEGRADED  2 workers, 1 failing, 0 stopped".into()));
        assert_eq!(of(Some(Idle), Stopped).0, exit::DEGRADED);
        assert_eq!(of(Some(Unknown), Idle).0, exit::UNKNOWN);
        assert_eq!(of(None, Idle).0, exit::UNKNOWN);
        let (code, headline) = of(Some(Stalled), Idle);
        assert!(code == exit::UNKNOWN && headline.ends_with("may hang: heal"), "{headline}");
    }

    #[test]
    fn a_first_pass_that_hangs_shows_its_duration_and_no_success() {
        let hanging = WorkerStatus { busy_millis: Some(90_000), ..worker(WorkerState::Busy) };
        assert_eq!(row("store", &hanging)[2..5], ["busy", "1m30s", "never"]);
    }
}
