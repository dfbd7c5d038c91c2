//! [`Reader`]: runs the commands of a page against the built binary.
//!
//! The commands run as written, with these exceptions. A site listens on free loopback ports, or on the S3 port of the site
//! that it replaces, and `/mnt` is a temporary directory. Tokens and times that a reader would copy from earlier output are
//! replaced with the real ones. No cluster is contacted, so a `kubectl` command is only checked, and `helm install` only
//! renders the chart.
use super::transcript::{self, Step};
use super::{Block, read, root, split};
use crate::harness::{self, Process};
use crate::manifests::tool;
use crate::wait;
use anyhow::{Context, Result};
use isthmus_admin::setup::joining::token::Token;
use regex::Regex;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Command;

/// The longest that one command may take on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Where `.ci/run` installs the AWS CLI and `mc`.
const CLIENTS: &str = "target/everyday/bin";
const TOKEN_PLACEHOLDER: &str = "isthmus1-...";
/// The chart of a release. It differs from `manifests/chart` only in its default image.
const PUBLISHED_CHART: &str = "oci://ghcr.io/OWNER/REPO/charts/isthmus";
const APPLY: &str = "| kubectl apply --server-side -f -";

/// The state of a reader who follows the pages.
pub struct Reader {
    /// The running sites by their directories. They are killed on drop, before their files are removed.
    sites: BTreeMap<PathBuf, Process>,
    /// The S3 addresses of all sites so far, by their directories.
    addresses: BTreeMap<PathBuf, String>,
    directory: TempDir,
    /// The working directory, which stands for the machine on which the commands run.
    pub machine: PathBuf,
    /// The blocks of the open section that have not run yet.
    blocks: VecDeque<Block>,
    /// The real endpoints, tokens and times, by the words that the page has in their place.
    real_values: BTreeMap<String, String>,
    /// The `export` commands so far.
    exports: String,
    /// The `--set` values of the last Helm command.
    chart_values: Vec<String>,
    /// Everything that the commands printed, except those that were repeated.
    pub output: String,
}

/// Setting up a scenario, and checking its outcome.
impl Reader {
    pub fn new() -> Reader {
        let directory = tempfile::tempdir().expect("create a directory");
        Reader {
            sites: BTreeMap::new(),
            addresses: BTreeMap::new(),
            machine: directory.path().into(),
            directory,
            blocks: VecDeque::new(),
            real_values: BTreeMap::new(),
            exports: String::new(),
            chart_values: Vec::new(),
            output: String::new(),
        }
    }

    /// Starts `fra` and `ams` with the README's commands, and waits until both have `photos/cat.jpg`.
    pub async fn with_two_sites() -> Reader {
        let mut reader = Reader::new();
        reader.open("README.md", "Try it");
        reader.finish_after(2).await;
        reader.until_recoverable(&["fra", "ams"]).await;
        reader.upload("fra", "photos/cat.jpg").await;
        reader.until("isthmus object list photos --site ams", "cat.jpg").await;
        reader
    }

    /// Runs the following commands on this machine.
    pub fn move_to(&mut self, machine: &str) {
        self.machine = self.directory.path().join(machine);
        fs::create_dir_all(&self.machine).expect("create a directory");
    }

    /// Uses a real value wherever a command of the page has this placeholder.
    pub fn fill_in(&mut self, placeholder: &str, value: &str) {
        self.real_values.insert(placeholder.into(), value.into());
    }

    pub fn kill(&mut self, site: &str) {
        drop(self.sites.remove(&self.machine.join(site)).expect("the site runs"));
    }

    /// The host and port of a site's S3 endpoint.
    pub fn address(&self, site: &str) -> String {
        self.addresses[&self.machine.join(site)].clone()
    }

    /// Stores the line `hello` as an object.
    pub async fn upload(&mut self, site: &str, object: &str) {
        self.shell(&format!("echo hello > upload; isthmus object upload upload {object} --site {site}"), 0).await;
    }

    pub async fn download(&mut self, site: &str, object: &str) -> String {
        self.shell(&format!("rm -f download; isthmus object download {object} download --site {site}"), 0).await;
        fs::read_to_string(self.machine.join("download")).expect("read the download")
    }

    /// Waits until the recovery window of `photos` has begun at these sites.
    pub async fn until_recoverable(&mut self, sites: &[&str]) {
        for site in sites {
            let history = format!("isthmus bucket restore photos --site {site}");
            self.until(&history, "HISTORY  bucket photos can be restored").await;
        }
    }

    /// Repeats a command until it prints these lines.
    pub async fn until(&mut self, command: &str, shown: &str) {
        let attempt = async || self.compare(shown, &harness::text(&self.bash(command).await));
        let values = wait::within(TIMEOUT, attempt).await;
        self.real_values.extend(values);
    }
}

/// Running a page.
impl Reader {
    /// Runs all `sh` blocks of a page.
    pub async fn follow(&mut self, page: &str) {
        self.blocks.extend(split(&read(page)).1.into_iter().filter(|block| block.language == "sh"));
        self.finish().await;
    }

    /// Queues the `sh` and `console` blocks of the section with this heading, or of the whole page if it is the title.
    pub fn open(&mut self, page: &str, heading: &str) {
        let page = read(page);
        let section = page.strip_prefix(&format!("# {heading}\n"));
        let section = section.or_else(|| page.split("\n## ").find_map(|it| it.strip_prefix(&format!("{heading}\n"))));
        let blocks = split(section.expect("the page has the heading")).1;
        self.blocks.extend(blocks.into_iter().filter(|block| ["sh", "console"].contains(&block.language.as_str())));
    }

    pub async fn run_blocks(&mut self, count: usize) {
        for _ in 0..count {
            let block = self.blocks.pop_front().expect("the section has another block");
            for step in transcript::steps(&block) {
                Box::pin(self.run_step(step)).await;
            }
        }
    }

    /// Leaves out the next blocks, because the page offers them as an alternative or they have run in another way.
    pub fn skip_blocks(&mut self, count: usize) {
        self.blocks.drain(..count);
    }

    /// Runs the remaining blocks.
    pub async fn finish(&mut self) {
        self.run_blocks(self.blocks.len()).await;
    }

    /// Runs so many blocks, and skips the others.
    pub async fn finish_after(&mut self, count: usize) {
        self.blocks.truncate(count);
        self.finish().await;
    }

    /// Runs a command that the page assumes, as if it were on the page.
    pub async fn run(&mut self, command: &str) {
        Box::pin(self.run_step(Step::new(command))).await;
    }

    async fn run_step(&mut self, step: Step) {
        println!("$ {}", step.command);
        let mut command = step.command.trim_start_matches("target/debug/").to_owned();
        for (shown, real) in &self.real_values {
            command = command.replace(shown, real);
        }
        let command = command.replace(" /mnt/", &format!(" {}/mnt/", self.machine.display()));
        if step.is_repeated() {
            return self.until(&command, &step.shown).await;
        }
        let earlier = self.output.len();
        self.execute(&command, step.exit_code).await;
        let values = self.compare(&step.shown, &self.output[earlier..]).expect("the page shows the real output");
        self.real_values.extend(values);
    }

    fn compare(&self, shown: &str, printed: &str) -> Result<Vec<(String, String)>> {
        transcript::compare(shown, &printed.replace(&self.machine.display().to_string(), ""))
    }

    async fn execute(&mut self, command: &str, exit_code: u8) {
        let words: Vec<&str> = command.split(' ').collect();
        match words[..] {
            ["export", ..] => self.exports += &format!("{command}\n"),
            ["kubectl", ..] => self.check_kubectl(&words[1..]),
            ["helm", "install", ref args @ ..] => self.render_chart(args),
            ["helm", "upgrade", ref args @ .., "--reset-then-reuse-values", "--set", value, "--wait"] => {
                let earlier = self.chart_values.join(",");
                self.render_chart(&[args, &["--set", &earlier, "--set", value]].concat());
            }
            ["isthmus", "serve", _, "--store", ..] => self.start_on_external_store(&words[1..]).await,
            ["isthmus", "serve", ..] => self.start_site(&words[1..]).await,
            ["isthmus", "install", ..] => {
                let install = command.strip_suffix(APPLY).expect("the output is applied");
                let manifests = self.shell(install, 0).await;
                for kind in ["Namespace", "Secret"] {
                    assert!(manifests.contains(&format!("\nkind: {kind}\n")), "{command} prints no {kind}");
                }
            }
            ["aws", "--endpoint-url", endpoint, ref args @ ..] => self.aws(endpoint, args).await,
            ["aws", ref args @ ..] => {
                let endpoint = format!("http://{}", self.address("fra"));
                self.aws(&endpoint, args).await;
            }
            ["mc", ..] => {
                let alias = format!("MC_HOST_fra=http://admin:$(cat fra/secret-key)@{}", self.address("fra"));
                self.shell(&format!("{alias} '{}'/{command}", root().join(CLIENTS).display()), 0).await;
            }
            ["isthmus" | "echo" | "(umask", ..] => {
                let output = self.shell(command, exit_code).await;
                if let Some(token) = output.split_whitespace().find(|word| word.starts_with("isthmus1-")) {
                    self.real_values.insert(TOKEN_PLACEHOLDER.into(), token.into());
                }
            }
            _ => panic!("this test cannot run `{command}`"),
        }
    }

    /// Renders the manifests that Helm would apply with these arguments.
    fn render_chart(&mut self, args: &[&str]) {
        let mut args: Vec<&str> = args.iter().map(|arg| arg.trim_matches('\'')).collect();
        if let Some(at) = args.iter().position(|arg| *arg == PUBLISHED_CHART) {
            args[at] = "manifests/chart";
            args.extend(["--set", "image.repository=isthmus"]);
        }
        self.chart_values = args.windows(2).filter(|pair| pair[0] == "--set").map(|pair| pair[1].into()).collect();
        let output = tool("helm").arg("template").args(&args).current_dir(root()).output().expect("run helm");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        self.output += &String::from_utf8_lossy(&output.stdout);
    }

    async fn aws(&mut self, endpoint: &str, args: &[&str]) {
        assert!(self.real_values.values().any(|real| real == endpoint), "no site was started at {endpoint}");
        let clients = root().join(CLIENTS);
        self.shell(&format!("'{}'/aws --endpoint-url {endpoint} {}", clients.display(), args.join(" ")), 0).await;
    }

    async fn bash(&self, command: &str) -> Output {
        let binaries = Path::new(harness::ISTHMUS).parent().expect("a directory");
        let running = Command::new("bash")
            .args(["-ec", &format!("{}{command}", self.exports)])
            .current_dir(&self.machine)
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", binaries.display()))
            .env("HOME", self.directory.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .kill_on_drop(true)
            .output();
        tokio::time::timeout(TIMEOUT, running).await.expect("the command ends").expect("run bash")
    }

    /// Runs a command in bash, checks its exit code, and returns its standard output.
    pub async fn shell(&mut self, command: &str, code: u8) -> String {
        let output = self.bash(command).await;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code.into()), "{command}\n{stdout}{stderr}");
        self.output += &format!("\n{stdout}{stderr}");
        stdout
    }

    /// Starts a site in the background and waits until it has printed its S3 endpoint.
    async fn start_site(&mut self, args: &[&str]) {
        let mut args = args.to_vec();
        let listen = args.iter().position(|arg| *arg == "--listen");
        let port = listen.and_then(|at| args.drain(at..at + 2).next_back()).unwrap_or(":9000");
        let directory = self.machine.join(args[1]);
        let former_address = self.addresses.get(&directory).cloned();
        if !directory.exists() {
            args.extend(["--listen", former_address.as_deref().unwrap_or("127.0.0.1:0")]);
        }
        let site =
            Process::new(&self.machine, &args).logging_to(directory.with_extension("log")).with_deadline(TIMEOUT);
        site.clear_log();
        site.spawn();
        let address = site.eventually(async || printed_address(&site)).await;
        self.real_values.insert(format!("http://127.0.0.1{port}"), format!("http://{address}"));
        self.addresses.insert(directory.clone(), address);
        self.sites.insert(directory, site);
    }

    /// Starts a replicator in the background, with the keys that the page has exported, and waits until it is up.
    async fn start_on_external_store(&mut self, args: &[&str]) {
        let directory = self.machine.join(args[1]);
        let args = [args, &["--listen", "127.0.0.1:0"]].concat();
        let site =
            Process::new(&self.machine, &args).logging_to(directory.with_extension("log")).with_deadline(TIMEOUT);
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            site.set(name, self.shell(&format!("printenv {name}"), 0).await.trim());
        }

        site.spawn();
        wait::until_within("the site is up", TIMEOUT, async || site.log().contains(" is up. ")).await;
        self.sites.insert(directory, site);
    }

    /// Checks that the command, directory or resource type that a `kubectl` command names exists.
    fn check_kubectl(&mut self, args: &[&str]) {
        match *args {
            [ref rest @ .., "--context", _] => self.check_kubectl(rest),
            ["isthmus", command, ref rest @ ..] => {
                let socket = self.directory.path().join("admin.sock");
                let line = [args, &["--site", socket.to_str().expect("UTF-8")]].concat();
                if let Err(error) = isthmus_cli::command().try_get_matches_from(line) {
                    panic!("kubectl {args:?}: {error}");
                }
                if let ("peer", ["invite", site, ..]) = (command, rest) {
                    let (from, to, endpoint) = ("fra".into(), (*site).into(), "127.0.0.1:8443".into());
                    let token = Token { from, to, endpoint, until_millis: u64::MAX, secret: [0; 16] };
                    self.real_values.insert(TOKEN_PLACEHOLDER.into(), token.text());
                }
            }
            ["apply", "--server-side", "-k", overlay] => {
                assert!(self.directory.path().join(overlay).join("kustomization.yaml").is_file(), "{overlay}");
            }
            ["-n", "isthmus", "get", "secret" | "configmap", name, ..] => {
                assert!(read("manifests/chart/templates/create-secrets.yaml").contains(name), "nothing creates {name}");
            }
            ["-n", "isthmus", "port-forward", service, port] => {
                let name = format!("name: {:?}\n", service.trim_start_matches("svc/"));
                let wanted = ["\nkind: Service\n", &name, &format!("port: {port}")];
                let exists = self.output.split("\n---").any(|object| wanted.iter().all(|text| object.contains(text)));
                assert!(exists, "the chart has no {service} with port {port}");
            }
            ["label", "namespace", _, label] => assert!(read("manifests/chart/values.yaml").contains(label), "{label}"),
            _ => panic!("this test cannot check kubectl {args:?}"),
        }
    }

    #[track_caller]
    pub fn assert_printed(&self, start_of_line: &str) {
        assert!(self.output.contains(&format!("\n{start_of_line}")), "no {start_of_line:?} in:\n{}", self.output);
    }
}

fn printed_address(site: &Process) -> Result<String> {
    let endpoint = Regex::new(r"\n +S3 +http://(127\.0\.0\.1:\d+)\s").expect("a valid pattern");
    endpoint.captures(&site.log()).map(|it| it[1].to_owned()).context("no endpoint")
}
