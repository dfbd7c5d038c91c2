//! [`Directory`]: runs the file operations of the spools on one drive, on a few blocking threads.
//!
//! The threads take their jobs from a queue. With a semaphore, each job would first have to wait for its task to be scheduled
//! again, which takes long among a thousand busy connections.
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// The most threads that one hung disk can block.
const THREADS_MAX: usize = 4;
/// A directory has failed if one job runs for this long, or if its queue does not move for this long.
const HUNG_AFTER: Duration = Duration::from_secs(15);
/// How long a directory gets no new files after an error.
const AVOIDED_FOR: Duration = Duration::from_mins(1);

type Job = Box<dyn FnOnce() + Send>;

pub(super) struct Directory {
    pub(super) path: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The jobs of uploads that hold memory, and the other jobs. A spool has one job at a time.
    urgent: VecDeque<Job>,
    others: VecDeque<Job>,
    started_jobs: u64,
    threads: usize,
    failed_at: Option<Instant>,
}

impl Directory {
    pub(super) fn new(path: PathBuf) -> Arc<Directory> {
        Arc::new(Directory { path, state: Mutex::default() })
    }

    pub(super) fn is_avoided(&self) -> bool {
        self.state.lock().failed_at.is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    pub(super) fn submit(self: &Arc<Self>, is_urgent: bool, job: Job) {
        let Ok(runtime) = Handle::try_current() else { return job() };
        let mut state = self.state.lock();
        let queue = if is_urgent { &mut state.urgent } else { &mut state.others };
        queue.push_back(job);
        if state.threads < THREADS_MAX {
            state.threads += 1;
            drop(state);
            let directory = self.clone();
            runtime.spawn_blocking(move || {
                while let Some(job) = directory.next_job() {
                    job();
                }
            });
        }
    }

    /// Returns `None` if the calling thread must end.
    fn next_job(&self) -> Option<Job> {
        let mut state = self.state.lock();
        let job = if state.urgent.is_empty() { state.others.pop_front() } else { state.urgent.pop_front() };
        if job.is_some() {
            state.started_jobs += 1;
        } else {
            state.threads -= 1;
        }
        job
    }

    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        is_urgent: bool,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (start, mut started) = oneshot::channel::<()>();
        let (finish, mut finished) = oneshot::channel::<io::Result<T>>();
        let job = move || {
            if start.send(()).is_ok() {
                drop(finish.send(work()));
            }
        };
        self.submit(is_urgent, Box::new(job));
        let result = loop {
            let was_running = started.try_recv().is_ok();
            let started_jobs = self.state.lock().started_jobs;
            if let Ok(result) = timeout(HUNG_AFTER, &mut finished).await {
                break result.unwrap_or_else(|error| Err(io::Error::other(error)));
            }
            if was_running || self.state.lock().started_jobs == started_jobs {
                break Err(io::Error::from(io::ErrorKind::TimedOut));
            }
        };
        if let Err(error) = &result
            && !self.is_avoided()
        {
            tracing::warn!(drive = %self.path.display(), %error, "Cannot spool slow uploads on a drive; avoiding it for a minute.");
            self.state.lock().failed_at = Some(Instant::now());
        }
        result
    }
}
