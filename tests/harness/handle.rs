//! [`Process`]: the builder and handle of one server.
use super::{http, tail};
use crate::harness::socket;
use crate::wait;
use anyhow::{Result, ensure};
use isthmus_cli::status;
use isthmus_report::SiteReport;
use std::fs;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

/// A server that can be started any number of times. Dropping it kills it, and prints its log if the test has failed.
/// It also fails the test if the server has panicked.
pub struct Process {
    /// The directory with its files and its admin socket.
    pub dir: PathBuf,
    pub program: PathBuf,
    args: Vec<String>,
    working_dir: PathBuf,
    log: PathBuf,
    pub(super) deadline: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    environment: Vec<(String, String)>,
    child: Option<Child>,
    /// The log, from where it has not been searched for panics. It stays readable after its directory is removed.
    unread_log: Option<fs::File>,
}

/// Building.
impl Process {
    /// Describes `isthmus ARGS`, which runs in `dir` and appends its output to the file `log` there. Nothing is started.
    pub fn new(dir: &Path, args: &[&str]) -> Process {
        Process {
            dir: dir.into(),
            program: super::ISTHMUS.into(),
            args: args.iter().map(|arg| arg.to_string()).collect(),
            working_dir: dir.into(),
            log: dir.join("log"),
            deadline: wait::DEADLINE,
            state: Mutex::default(),
        }
    }

    /// Describes a role, which may be followed by flags, with its own log beside its configuration. It runs in another
    /// directory, so paths must be resolved against that of the configuration.
    pub fn of_config(role: &str, config: &Path) -> Process {
        let args = super::serving(role, config.to_str().expect("a UTF-8 path"));
        let process = Process::new(config.parent().expect("a directory"), &args);
        process.working_in(Path::new(".")).logging_to(config.with_extension("log"))
    }

    /// Like [`Process::of_config`], and spawns it.
    pub fn start(role: &str, config: PathBuf) -> Process {
        Process::of_config(role, &config).spawned()
    }

    pub fn with_program(mut self, program: impl Into<PathBuf>) -> Process {
        self.program = program.into();
        self
    }

    pub fn working_in(mut self, dir: &Path) -> Process {
        self.working_dir = dir.into();
        self
    }

    pub fn logging_to(mut self, log: PathBuf) -> Process {
        self.log = log;
        self
    }

    /// Sets how long the methods of this handle wait.
    pub fn with_deadline(mut self, deadline: Duration) -> Process {
        self.deadline = deadline;
        self
    }

    /// Makes it poll its configuration, its store's health and its peers' users every second, instead of every five or ten.
    pub fn with_short_polls(self) -> Process {
        self.set("ISTHMUS_TEST_POLL_MILLIS", "1000");
        self
    }

    pub fn spawned(self) -> Process {
        self.spawn();
        self
    }

    /// Sets an environment variable for every later start.
    pub fn set(&self, name: &str, value: &str) {
        self.state().environment.push((name.into(), value.into()));
    }
}

/// Starting and stopping.
impl Process {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the process, and does not wait for it.
    pub fn spawn(&self) {
        self.spawn_with(&[]);
    }

    /// Like [`Process::spawn`], with additional arguments for this start.
    pub fn spawn_with(&self, more: &[&str]) {
        let mut command = super::isolated(&self.program);
        command.args(&self.args).args(more).current_dir(&self.working_dir).envs(self.state().environment.clone());
        self.spawn_as(command);
    }

    /// Starts a prepared command instead of the described one.
    pub fn spawn_as(&self, command: std::process::Command) {
        let mut command = Command::from(super::with_log(command, &self.log));
        self.assert_no_panic();
        self.follow_log();
        let child = command.kill_on_drop(true).spawn();
        self.state().child = Some(child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}")));
    }

    /// Ends the process with SIGKILL, if it runs.
    pub async fn kill(&self) {
        let child = self.state().child.take();
        if let Some(mut child) = child {
            child.kill().await.expect("kill the process");
        }
    }

    /// Sends SIGTERM, and waits for the end.
    pub async fn stop(&self) -> ExitStatus {
        self.signal("-TERM").await;
        self.ended().await
    }

    /// Waits until the process ends by itself.
    pub async fn ended(&self) -> ExitStatus {
        let mut child = self.state().child.take().expect("the process was started");
        tokio::time::timeout(self.deadline, child.wait()).await.expect("the process ends in time").expect("wait for it")
    }

    /// Sends a signal, such as `-STOP` to pause the process and `-CONT` to resume it.
    pub async fn signal(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.id().to_string()]).status().await.expect("run kill");
        assert!(sent.success(), "kill {signal}");
    }
}

/// Observing.
impl Process {
    pub fn id(&self) -> u32 {
        self.state().child.as_ref().and_then(Child::id).expect("the process runs")
    }

    pub fn is_running(&self) -> bool {
        self.state().child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Returns a field of `/proc/PID/status`: `VmRSS` for the resident memory, or `VmHWM` for its peak.
    pub fn memory_mib(&self, field: &str) -> u64 {
        super::memory_bytes(self.id(), field) >> 20
    }

    /// Returns the argument of `--config`.
    pub fn config(&self) -> PathBuf {
        self.working_dir.join(self.args.iter().skip_while(|arg| *arg != "--config").nth(1).expect("a configuration"))
    }

    /// Returns the whole log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    pub fn clear_log(&self) {
        self.assert_no_panic();
        fs::write(&self.log, "").expect("empty the log");
        self.follow_log();
    }

    fn follow_log(&self) {
        let mut log = fs::File::open(&self.log).expect("open the log");
        log.seek(SeekFrom::End(0)).expect("skip the earlier output");
        self.state().unread_log = Some(log);
    }

    /// Returns a panic that was logged since the last call. That panic no longer fails the test.
    pub fn take_panic(&self) -> Option<String> {
        let mut output = Vec::new();
        self.state().unread_log.as_mut()?.read_to_end(&mut output).expect("read the log");
        super::panic_in(&output)
    }

    fn assert_no_panic(&self) {
        if let Some(panic) = self.take_panic() {
            panic!("{:?} in {} {panic}", self.args, self.dir.display());
        }
    }

    /// Replaces text in one of its files, which must contain it.
    #[track_caller]
    pub fn edit(&self, file: &str, from: &str, to: &str) {
        super::rewrite(&self.dir.join(file), from, to);
    }

    pub fn socket(&self) -> PathBuf {
        self.dir.join("admin.sock")
    }

    /// Prepares a CLI command for its admin socket.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::from(super::isolated(&self.program));
        command.args(args).env("ISTHMUS_SITE", self.socket());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Runs a CLI command against its admin socket.
    pub async fn cli(&self, args: &[&str]) -> Output {
        super::without_panic(self.command(args).output().await.expect("run isthmus"))
    }

    pub async fn status(&self) -> Result<SiteReport> {
        socket::get(&self.socket(), "/status").await
    }

    /// Returns the whole response to a GET on its admin socket, such as for `/metrics`.
    pub async fn page(&self, path: &str) -> String {
        let stream = UnixStream::connect(self.socket()).await.expect("connect to the admin socket");
        http::exchange(stream, "isthmus", &format!("GET {path}"), "").await.expect(path).text()
    }

    /// Repeats `attempt` until it succeeds, and fails at once if the process ends.
    pub async fn eventually<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
        wait::within(self.deadline, async || {
            let result = attempt().await;
            assert!(result.is_ok() || self.is_running(), "{:?} is not running:\n{}", self.args, tail(&self.log));
            result
        })
        .await
    }

    /// Waits until its status report satisfies a condition.
    pub async fn until_status(&self, what: &str, holds: impl Fn(&SiteReport) -> bool) -> SiteReport {
        self.eventually(async || {
            let report = self.status().await?;
            ensure!(holds(&report), "{what}:\n{}", status::text(&report));
            Ok(report)
        })
        .await
    }

    /// Waits until `isthmus serve DIR` has printed how to connect, with or without the secret key.
    pub async fn until_announced(&self) {
        let is_complete = |log: String| log.contains("python3 -c") || log.contains("isthmus endpoints --site");
        wait::until_within("the site says how to connect", self.deadline, async || is_complete(self.log())).await;
    }

    pub async fn until_logged(&self, text: &str) {
        wait::until_within(&format!("{text:?} is logged"), self.deadline, async || self.log().contains(text)).await;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = &mut self.state().child {
            _ = child.start_kill();
        }
        // Its files and ports must be free before the test removes or reuses them.
        while self.is_running() {
            #[allow(clippy::disallowed_methods)] // This polls for the exit, and a destructor cannot await.
            std::thread::sleep(Duration::from_millis(1));
        }
        if std::thread::panicking() {
            eprintln!("{}:\n{}\n{}", self.log.display(), tail(&self.log), self.take_panic().unwrap_or_default());
        } else {
            self.assert_no_panic();
        }
    }
}
