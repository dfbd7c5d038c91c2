//! Runs the `sh` blocks of README.md and the getting-started pages, in order, against the built binary.
//!
//! The commands run as written, with three exceptions. A site listens on free loopback ports, which replace the page's
//! ports in later commands. The last token that was printed replaces `isthmus1-...`. No cluster is contacted, so a
//! `kubectl` command is only checked, and `helm install` only renders the chart.
use super::{read, root, split};
use crate::manifests::tool;
use crate::process::{self, Process};
use anyhow::Context;
use isthmus::joining::token::Token;
use regex::Regex;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Command;

/// The longest that one command may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The AWS CLI that `.ci/run` installs.
const AWS: &str = "target/everyday/bin/aws";
const TOKEN_PLACEHOLDER: &str = "isthmus1-...";
const APPLY: &str = "| kubectl apply --server-side -f -";

/// The state of a reader who follows the pages.
struct Reader {
    directory: TempDir,
    /// The running sites, which are killed on drop.
    sites: Vec<Process>,
    /// The real S3 endpoint of each site, by the one in the page.
    endpoints: BTreeMap<String, String>,
    /// The `export` commands so far.
    exports: String,
    token: String,
    /// The `--set` values of the last Helm command.
    chart_values: Vec<String>,
    /// Everything that the commands printed.
    output: String,
}

impl Reader {
    fn new() -> Reader {
        Reader {
            directory: tempfile::tempdir().expect("create a directory"),
            sites: Vec::new(),
            endpoints: BTreeMap::new(),
            exports: String::new(),
            token: String::new(),
            chart_values: Vec::new(),
            output: String::new(),
        }
    }

    async fn follow(&mut self, page: &str) {
        for block in split(&read(page)).1.iter().filter(|block| block.language == "sh") {
            for line in block.text.replace("\\\n", " ").replace("|\n", "| ").lines() {
                let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
                let command = command.split_whitespace().collect::<Vec<_>>().join(" ");
                println!("{page}: {command}");
                self.run(&command.replace(TOKEN_PLACEHOLDER, &self.token), comment).await;
            }
        }
    }

    async fn run(&mut self, command: &str, comment: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        match words[..] {
            // CI itself runs cargo.
            ["cargo", ..] => {}
            ["export", ..] => self.exports += &format!("{command}\n"),
            ["kubectl", ..] => self.check_kubectl(&words[1..]),
            ["helm", "install", ref args @ ..] => self.render_chart(args),
            ["helm", "upgrade", ref args @ .., "--reset-then-reuse-values", "--set", value, "--wait"] => {
                let earlier = self.chart_values.join(",");
                self.render_chart(&[args, &["--set", &earlier, "--set", value]].concat());
            }
            ["isthmus", "serve", ..] => self.start_site(&words[1..]).await,
            ["isthmus", "install", ..] => {
                let install = command.strip_suffix(APPLY).expect("the output is applied");
                let manifests = self.shell(install, 0).await;
                for kind in ["Namespace", "Secret"] {
                    assert!(manifests.contains(&format!("\nkind: {kind}\n")), "{command} prints no {kind}");
                }
            }
            ["aws", "--endpoint-url", endpoint, ..] => {
                let real = self.endpoints.get(endpoint).expect("a site was started at this endpoint");
                let arguments = words[3..].join(" ");
                let aws = root().join(AWS);
                self.shell(&format!("'{}' --endpoint-url {real} {arguments}", aws.display()), 0).await;
            }
            ["isthmus" | "echo", ..] => {
                let code = if comment.starts_with("REFUSED") { isthmus::exit::USAGE } else { 0 };
                let output = self.shell(command, code).await;
                if let Some(token) = output.split_whitespace().find(|word| word.starts_with("isthmus1-")) {
                    self.token = token.into();
                }
            }
            _ => panic!("this test cannot run `{command}`"),
        }
    }

    /// Renders the manifests that Helm would apply with these arguments.
    fn render_chart(&mut self, args: &[&str]) {
        let args: Vec<&str> = args.iter().map(|arg| arg.trim_matches('\'')).collect();
        self.chart_values = args.windows(2).filter(|pair| pair[0] == "--set").map(|pair| pair[1].into()).collect();
        let output = tool("helm").arg("template").args(&args).current_dir(root()).output().expect("run helm");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        self.output += &String::from_utf8_lossy(&output.stdout);
    }

    /// Runs a command in bash, checks its exit code, and returns its standard output.
    async fn shell(&mut self, command: &str, code: u8) -> String {
        let binaries = Path::new(process::ISTHMUS).parent().expect("a directory");
        let running = Command::new("bash")
            .args(["-ec", &format!("{}{command}", self.exports)])
            .current_dir(self.directory.path())
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", binaries.display()))
            .env("HOME", self.directory.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(TIMEOUT, running).await.expect("the command ends").expect("run bash");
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
        // One section of two-sites.md assumes that the bucket `logs` exists at both sites.
        args.extend(["--listen", "127.0.0.1:0", "--bucket", "logs"]);
        let site = Process::new(self.directory.path(), &args).with_deadline(TIMEOUT);
        let skipped = site.log().len();
        site.spawn();
        let endpoint = Regex::new(r"--endpoint-url[ =](http://127\.0\.0\.1:\d+)\s").expect("a valid pattern");
        let printed =
            async || endpoint.captures(&site.log()[skipped..]).map(|it| it[1].to_owned()).context("no endpoint");
        self.endpoints.insert(format!("http://127.0.0.1{port}"), site.eventually(printed).await);
        self.sites.push(site);
    }

    /// Checks that the command, directory or resource type that a `kubectl` command names exists.
    fn check_kubectl(&mut self, args: &[&str]) {
        match *args {
            [ref rest @ .., "--context", _] => self.check_kubectl(rest),
            ["isthmus", command, ref rest @ ..] => {
                let socket = self.directory.path().join("admin.sock");
                let line = [args, &["--socket", socket.to_str().expect("UTF-8")]].concat();
                if let Err(error) = isthmus::cli::command().try_get_matches_from(line) {
                    panic!("kubectl {args:?}: {error}");
                }
                if let ("peer", ["invite", site, ..]) = (command, rest) {
                    let (from, to, endpoint) = ("fra".into(), (*site).into(), "127.0.0.1:8443".into());
                    self.token = Token { from, to, endpoint, until_millis: u64::MAX, secret: [0; 16] }.text();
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
    fn assert_printed(&self, start_of_line: &str) {
        assert!(self.output.contains(&format!("\n{start_of_line}")), "no {start_of_line:?} in:\n{}", self.output);
    }
}

#[tokio::test]
async fn the_readme_sets_up_replication() {
    let mut reader = Reader::new();
    reader.follow("README.md").await;
    reader.assert_printed("REPLICATED");
}

#[tokio::test]
#[ignore = "needs the AWS CLI"]
async fn an_object_written_at_one_site_is_read_at_the_second() {
    let mut reader = Reader::new();
    reader.follow("docs/getting-started/one-site.md").await;
    reader.follow("docs/getting-started/two-sites.md").await;
    reader.assert_printed("REPLICATED");
    reader.assert_printed("hello\n");
}

#[tokio::test]
async fn the_kubernetes_page_renders_both_clusters() {
    let mut reader = Reader::new();
    reader.follow("docs/getting-started/kubernetes.md").await;
    assert!(reader.output.contains("name: isthmus-join"), "the second cluster gets the join token");
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn the_helm_page_renders_both_clusters() {
    Reader::new().follow("docs/getting-started/helm.md").await;
}
