//! [`Site`]: the fixture for every test that runs a site. A suite only writes the files of its scenario.
use super::files::{self, Scratch};
use super::{Process, http, local};
use crate::harness::endpoint::Endpoint;
use crate::wait;
use anyhow::{Result, ensure};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use isthmus_cli::status;
use isthmus_report::Code;
use serde_json::Value as Json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The processes of a site.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    OneProcess,
    /// A replicator and a store.
    SeparateRoles,
    /// A store on four nodes.
    FourNodes,
}

/// The processes of one site, with its CLI, its S3 clients and its metrics. It dereferences to the first [`Process`], which
/// has the directory, the log and the status report. Dropping it kills the processes, and fails the test if one has panicked.
///
/// The ports stay the same across restarts. A port is 0 if the test has left its choice to the process.
pub struct Site {
    pub name: &'static str,
    /// The URL of the S3 endpoint. On several nodes, it and the ports are those of one node.
    pub endpoint: String,
    pub access_key: String,
    pub secret_key: String,
    /// The CA of the S3 endpoint, if that uses TLS. Only [`Site::access`] trusts it.
    pub ca: Option<PathBuf>,
    /// A client of the first user. It has the SDK's default retries, unless the suite replaces it.
    pub s3: Client,
    pub s3_port: u16,
    pub admin_port: u16,
    pub peer_port: u16,
    /// The first one has the admin socket.
    pub processes: Vec<Process>,
    serving: watch::Sender<Option<Client>>,
    /// This is the last field, so that the processes end before their files are removed.
    root: Option<Scratch>,
}

impl std::ops::Deref for Site {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.processes[0]
    }
}

/// Building.
impl Site {
    /// How long a request with the client from [`Site::serving`] may take.
    pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

    /// Describes a site whose files the caller writes. Nothing is started.
    pub fn new(
        name: &'static str,
        processes: Vec<Process>,
        [s3_port, peer_port, admin_port]: [u16; 3],
        [access_key, secret_key]: [&str; 2],
    ) -> Site {
        let endpoint = format!("http://{}", local(s3_port));
        Site {
            name,
            s3: http::s3_client(&endpoint, access_key, secret_key, None),
            endpoint,
            access_key: access_key.into(),
            secret_key: secret_key.into(),
            ca: None,
            s3_port,
            admin_port,
            peer_port,
            processes,
            serving: watch::Sender::new(None),
            root: None,
        }
    }

    /// Runs `isthmus serve ARGS` in `dir`, and takes the endpoint from what it prints. The first argument is the
    /// site's directory, which also serves as its name in the test's messages.
    pub async fn serve(dir: &Path, args: &[&str]) -> Site {
        Site::serve_with(dir, args, &[]).await
    }

    /// Like [`Site::serve`], with environment variables that also apply to every restart.
    pub async fn serve_with(dir: &Path, args: &[&str], environment: &[(&str, &str)]) -> Site {
        let process = Process::new(&dir.join(args[0]), &[&["serve"], args].concat()).with_short_polls();
        let process = process.working_in(dir).logging_to(dir.join("log"));
        environment.iter().for_each(|(name, value)| process.set(name, value));
        process.clear_log();
        process.spawn();
        process.until_announced().await;
        let log = process.log();
        let [endpoint, access_key] = ["S3", "access key"].map(|label| {
            let value = log.lines().find_map(|line| line.strip_prefix(&format!("  {label}   ")));
            value.unwrap_or_else(|| panic!("no {label} in {log}")).trim()
        });
        let saved = fs::read_to_string(process.dir.join("secret-key")).expect("read the first user's secret key");
        let secret_key = saved.trim();
        let port = endpoint.rsplit(':').next().and_then(|port| port.parse().ok()).expect(endpoint);
        let site = Site::new(args[0].to_owned().leak(), vec![process], [port, 0, 0], [access_key, secret_key]);
        Site { endpoint: endpoint.into(), s3: http::s3_client(endpoint, access_key, secret_key, None), ..site }
    }

    /// Makes the site the owner of the directory above its own. Its commands then run there as in a user's shell: without
    /// ISTHMUS_SITE, and with its keys in the AWS variables.
    pub fn alone_in(self, root: Scratch) -> Site {
        Site { root: Some(root), ..self }
    }

    /// Returns the directory from [`Site::alone_in`].
    pub fn root(&self) -> &Path {
        self.root.as_ref().expect("the site has a directory to itself").path()
    }

    /// Returns what another program needs to reach the S3 endpoint as the first user.
    pub fn access(&self) -> Endpoint {
        Endpoint {
            url: self.endpoint.clone(),
            access_key: self.access_key.clone(),
            secret_key: self.secret_key.clone(),
            ca: self.ca.clone(),
        }
    }
}

/// Starting and stopping.
impl Site {
    /// Starts the processes that do not run, and does not wait for them.
    pub fn spawn_all(&self) {
        self.processes.iter().filter(|process| !process.is_running()).for_each(Process::spawn);
    }

    /// Waits until the admin socket and the S3 endpoint answer, and the site has started.
    pub async fn ready(&self) {
        self.eventually(async || {
            let findings = self.status().await?.findings();
            ensure!(findings.iter().all(|finding| finding.code != Code::Starting), "the site is starting");
            // A single process binds all its listeners before it reports its status.
            if self.processes.len() > 1 {
                http::send(local(self.admin_port), "GET /livez", "").await?;
                let status = http::send(local(self.s3_port), "GET /minio/health/live", "").await?.status;
                ensure!(status == 200, "the S3 endpoint answers {status}");
            }
            Ok(())
        })
        .await;
        let client = self.client(&self.access_key, &self.secret_key);
        let timeouts = TimeoutConfig::builder().operation_timeout(Site::REQUEST_TIMEOUT);
        self.serving.send_replace(Some(http::without_retries(&client, timeouts)));
    }

    /// Waits until a new site has heard its peers and has their data, so that it can answer without them.
    pub async fn until_lacks_nothing(&self) {
        self.until_status("the site has no gap", |report| {
            report.findings().iter().all(|finding| !matches!(finding.code, Code::Starting | Code::MayBeIncomplete))
        })
        .await;
    }

    /// Starts the processes that do not run, and waits until the site is [ready](Site::ready).
    pub async fn start(&self) {
        self.spawn_all();
        self.ready().await;
    }

    /// Like [`Site::start`] for a site of one process, with additional arguments that are separated by spaces.
    pub async fn start_with(&self, more: &str) {
        self.spawn_with(&Vec::from_iter(more.split_whitespace()));
        self.ready().await;
    }

    /// Watches a client that exists from [`Site::ready`] until the site is stopped or killed. It does not retry, so each
    /// start has a new one, without connections to the previous process.
    pub fn serving(&self) -> watch::Receiver<Option<Client>> {
        self.serving.subscribe()
    }

    /// Sends SIGTERM to each process in turn, and waits for its end. Returns the first status that is a failure, if any.
    pub async fn stop(&self) -> ExitStatus {
        let mut statuses = Vec::new();
        for process in &self.processes {
            statuses.push(process.stop().await);
        }
        self.serving.send_replace(None);
        statuses.into_iter().min_by_key(ExitStatus::success).expect("a site has a process")
    }

    /// Ends all processes with `kill -9`.
    pub async fn kill(&self) {
        self.serving.send_replace(None);
        futures::future::join_all(self.processes.iter().map(Process::kill)).await;
    }

    pub async fn restart(&self) {
        self.kill().await;
        self.start().await;
    }

    /// Kills the site, and erases its drives, its journal and its record of an earlier start.
    pub async fn wipe(&self) {
        self.kill().await;
        let entries = |dir: &Path| Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
        for process in &self.processes {
            for drive in entries(&process.dir.join("drives")) {
                fs::remove_dir_all(&drive).and_then(|()| fs::create_dir(&drive)).expect("erase a drive");
            }
            for file in entries(&process.dir)
                .iter()
                .filter(|it| ["journal.sqlite", ".started"].iter().any(|part| it.to_string_lossy().contains(part)))
            {
                fs::remove_file(file).expect("erase the journal");
            }
        }
    }
}

/// Commands and metrics.
impl Site {
    /// Returns the status report as text, for the message of a failure.
    async fn describe(&self) -> String {
        match tokio::time::timeout(Duration::from_secs(2), self.status()).await {
            Ok(Ok(report)) => status::text(&report),
            _ => "The site reports no status.".into(),
        }
    }

    /// Repeats `attempt` until it succeeds, whether or not the site runs. A timeout shows the site's status.
    pub async fn retry<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
        let began = Instant::now();
        wait::within(self.deadline, async || {
            let error = match Box::pin(attempt()).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            // Only the last failure is shown, so early attempts save the request.
            let status = if began.elapsed() > self.deadline / 2 { self.describe().await } else { String::new() };
            anyhow::bail!("at {}: {error:#}\n{status}", self.name)
        })
        .await
    }

    /// Waits until `fact` is true.
    pub async fn until(&self, what: &str, mut fact: impl AsyncFnMut() -> bool) {
        self.retry(async || {
            ensure!(Box::pin(fact()).await, "{what}");
            Ok(())
        })
        .await;
    }

    /// Runs a command whose arguments are separated by spaces, and returns its exit code and output.
    pub async fn try_run(&self, line: &str) -> (i32, String) {
        let args = Vec::from_iter(line.split(' '));
        if let Some(root) = &self.root {
            return super::isthmus_with_keys(root.path(), &self.access(), &args).await;
        }
        let output = self.cli(&args).await;
        (output.status.code().unwrap_or(-1), super::text(&output))
    }

    /// Runs a command that must end with this exit code, and returns its output.
    pub async fn run(&self, line: &str, code: i32) -> String {
        let (ended, text) = self.try_run(line).await;
        if ended != code {
            let status = Box::pin(self.describe()).await;
            panic!("at {}: isthmus {line}: exit code {ended} instead of {code}\n{text}\n{status}", self.name);
        }
        text
    }

    /// Runs a command that must fail, and returns its output.
    pub async fn run_failing(&self, line: &str) -> String {
        let (code, text) = self.try_run(line).await;
        assert_ne!(code, 0, "at {}: isthmus {line}\n{text}", self.name);
        text
    }

    /// Repeats a command until it ends with this exit code and prints `part`.
    pub async fn until_exits(&self, line: &str, code: i32, part: &str) -> String {
        self.retry(async || {
            let (ended, text) = self.try_run(line).await;
            let is_expected = ended == code && text.contains(part);
            ensure!(is_expected, "isthmus {line}: expected exit code {code} and {part:?}, got {ended}\n{text}");
            Ok(text)
        })
        .await
    }

    pub async fn until_succeeds(&self, line: &str) -> String {
        self.until_exits(line, 0, "").await
    }

    /// Waits until `isthmus status` exits with 1, and names this cause.
    pub async fn until_degraded(&self, cause: &str) {
        self.until_exits("status", 1, cause).await;
    }

    /// Repeats a command until its output has all these parts.
    pub async fn until_prints(&self, line: &str, parts: &[&str]) -> String {
        self.retry(async || {
            let (_, text) = self.try_run(line).await;
            ensure!(parts.iter().all(|part| text.contains(part)), "isthmus {line} does not print {parts:?}\n{text}");
            Ok(text)
        })
        .await
    }

    /// Returns the whole response to a scrape of the admin port.
    pub async fn metrics(&self) -> String {
        http::send(local(self.admin_port), "GET /metrics", "").await.expect("get the metrics").text()
    }

    /// Waits until the metrics at the admin port have all these parts.
    pub async fn until_metrics(&self, parts: &[&str]) {
        self.retry(async || {
            let text = http::send(local(self.admin_port), "GET /metrics", "").await?.text();
            ensure!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in\n{text}");
            Ok(())
        })
        .await;
    }
}

/// Files and resources.
impl Site {
    /// Writes a file in the site's directory, and creates its parent directories.
    pub fn write(&self, file: &str, text: &str) {
        files::write(&self.dir.join(file), text);
    }

    /// Kills the first process, which runs the replicator, and deletes its SQLite journal.
    pub async fn lose_journal(&self) {
        self.serving.send_replace(None);
        self.processes[0].kill().await;
        for file in ["journal.sqlite", "journal.sqlite-wal", "journal.sqlite-shm"] {
            _ = fs::remove_file(self.dir.join(file));
        }
    }

    fn resource_file(&self, kind: &str, name: &str) -> PathBuf {
        self.dir.join(format!("rules/{kind}-{name}.yaml"))
    }

    /// Creates or replaces a resource atomically.
    pub fn write_resource(&self, kind: &str, name: &str, spec: Json) {
        let draft = self.dir.join("draft");
        files::write(&draft, format!("{}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n", files::API));
        fs::rename(draft, self.resource_file(kind, name)).expect("rename a resource");
    }

    pub fn remove_resource(&self, kind: &str, name: &str) {
        fs::remove_file(self.resource_file(kind, name)).expect("remove a resource");
    }
}
