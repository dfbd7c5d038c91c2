//! Shows how far the demo is. Each step prints one numbered line to standard error. Below it, a terminal has a progress
//! line that is redrawn, and a pipe gets that line from time to time.
use crate::shared::output::{self, Progress};
use std::fmt::Arguments;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tokio_util::task::AbortOnDropHandle;

/// How often the progress line is redrawn.
const REDRAW: Duration = Duration::from_millis(200);

/// The demo's position. Clones share it, and the default value is not displayed.
#[derive(Clone, Default)]
pub(super) struct Steps(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The number of the current step, from 1, and the number of all steps.
    step: usize,
    steps: usize,
    count: Option<Count>,
    lag: String,
    /// The progress line, or `None` unless the steps are displayed.
    progress: Option<Progress>,
}

/// The work of the current step, such as "20 of 150 uploads".
struct Count {
    done: usize,
    total: usize,
    what: &'static str,
}

/// Redraws the progress line. Dropping the value erases the line.
pub(super) struct Display {
    steps: Steps,
    _redrawing: AbortOnDropHandle<()>,
}

impl Steps {
    /// Starts to display a demo of `count` steps.
    pub fn display(count: usize, started: Instant) -> (Steps, Display) {
        let state = State { steps: count, progress: Some(Progress::start()), ..State::default() };
        let steps = Steps(Arc::new(Mutex::new(state)));

        let shared = steps.clone();
        let redrawing = tokio::spawn(async move {
            loop {
                tokio::time::sleep(REDRAW).await;
                shared.state().redraw(started.elapsed());
            }
        });
        (steps.clone(), Display { steps, _redrawing: AbortOnDropHandle::new(redrawing) })
    }

    /// Prints the line of the next step.
    pub fn begin(&self, text: Arguments<'_>) {
        let mut state = self.state();
        state.step += 1;
        state.count = None;
        if state.progress.is_some() {
            // A pipe gets the progress line only if this step takes long.
            state.progress = Some(Progress::start());
            output::error(format_args!("[{}/{}] {text}", state.step, state.steps));
        }
    }

    /// Starts to count the work of the current step. `what` follows the numbers, such as "versions read".
    pub fn expect(&self, total: usize, what: &'static str) {
        self.state().count = Some(Count { done: 0, total, what });
    }

    /// Counts one unit of the expected work as done.
    pub fn advance(&self) {
        if let Some(count) = &mut self.state().count {
            count.done = count.total.min(count.done + 1);
        }
    }

    /// Replaces the text about the replication lag, which ends the progress line.
    pub fn show_lag(&self, lag: String) {
        self.state().lag = lag;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while held")
    }
}

impl State {
    fn redraw(&mut self, elapsed: Duration) {
        let mut line = format!("      {}", output::seconds(elapsed.as_secs_f64()));
        if let Some(Count { done, total, what }) = &self.count {
            line += &format!("  {done} of {total} {what}");
        }
        if !self.lag.is_empty() {
            line += &format!("  {}", self.lag);
        }
        if let Some(progress) = &mut self.progress {
            progress.show(&line, "");
        }
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        // The task may be in the middle of a redraw on another thread, so aborting it is not enough.
        self.steps.state().progress = None;
    }
}
