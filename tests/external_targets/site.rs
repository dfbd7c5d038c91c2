//! Sets up a [`Site`] whose peers are S3 endpoints, and observes its links.
use crate::harness::endpoint::Endpoint;
use crate::harness::files::{self, API};
use crate::harness::{self, Process, Site};
use crate::wait;
use anyhow::Context;
use isthmus_cli::status;
use isthmus_report::LinkReport;
use isthmus_support::certificate;
use std::fs;
use std::path::Path;
use std::time::Duration;

const ACCESS_KEY: &str = "writer";
const SECRET_KEY: &str = "a-secret-key-of-the-tests";
const TRUST_DOMAIN: &str = "foreign.isthmus.dev";
/// What everything here may take on a busy machine.
pub const TIMEOUT: Duration = Duration::from_mins(2);

/// How a rule differs from the plain one.
#[derive(Clone, Copy, Default)]
pub struct Rule<'a> {
    pub name: &'a str,
    pub bucket: &'a str,
    pub peer: &'a str,
    pub target: &'a str,
    /// More lines of `spec`, two spaces in front of each.
    pub more: &'a str,
}

impl Site {
    /// Writes everything and starts nothing. `buckets`: the store's, as its configuration names them.
    pub fn with_buckets(root: &Path, name: &'static str, buckets: &str) -> Site {
        let dir = root.join(name);
        let loopback: &[&str] = &["127.0.0.1", "localhost"];
        certificate::make(&root.join("certs"), TRUST_DOMAIN, &[(name, loopback)]).expect("make certificates");
        files::write_site(&dir, name, TRUST_DOMAIN, &root.join("certs").join(name), [1, 1]);
        fs::write(dir.join("secret-key"), SECRET_KEY).expect("write a file");
        // It stays the same over restarts.
        let [port] = harness::free_ports();
        let configuration = format!(
            "store:\n  drives: [drives/0]\n  s3_listen: \"127.0.0.1:{port}\"\n  users:\n    - {{access_key: {ACCESS_KEY}, secret_key_file: secret-key}}\n  buckets: [{buckets}]\nrules_dir: rules\nrefs_dir: refs\njournal: journal.sqlite\npeer_listen: \"127.0.0.1:0\"\nadmin_listen: \"127.0.0.1:0\"\nports_file: ports.json\n"
        );
        fs::write(dir.join("site.yaml"), configuration).expect("write a file");
        let process = Process::new(&dir, &["serve", "--config", "site.yaml"]).with_deadline(TIMEOUT);
        Site::new(name, vec![process], [port, 0, 0], [ACCESS_KEY, SECRET_KEY])
    }

    /// The same with a certificate at its S3 listener.
    pub fn over_tls(mut self) -> Site {
        let folder = self.dir.join("../certs").join(self.name).join("s3");
        self.edit("site.yaml", "store:\n", &format!("store:\n  s3_tls_dir: {}\n", folder.display()));
        self.ca = Some(folder.join("ca.crt"));
        self.endpoint = self.endpoint.replace("http:", "https:");
        self
    }

    /// Writes a document; it takes effect live.
    pub fn document(&self, file: &str, text: &str) {
        let whole = self.dir.join(format!("rules/.{file}"));
        fs::write(&whole, format!("{API}\n{text}")).expect("write a file");
        fs::rename(whole, self.dir.join(format!("rules/{file}.yaml"))).expect("rename a file");
    }

    /// An S3 Peer with these credentials.
    pub fn peer(&self, name: &str, endpoint: &Endpoint, dialect: &str) {
        files::write_credentials(&self.dir, &format!("{name}-keys"), &endpoint.access_key, &endpoint.secret_key);
        let mut believes = String::new();
        if let Some(ca) = &endpoint.ca {
            let folder = self.dir.join("refs/configmaps").join(format!("{name}-ca"));
            fs::create_dir_all(&folder).expect("make a folder");
            fs::copy(ca, folder.join("ca.crt")).expect("copy a CA");
            believes = format!("    caRef: {{kind: ConfigMap, name: {name}-ca}}\n");
        }
        self.document(&format!("peer-{name}"), &format!(
            "kind: Peer\nmetadata: {{name: {name}}}\nspec:\n  type: S3\n  s3:\n    endpoint: \"{}\"\n    dialect: {dialect}\n{believes}    credentialsSecretRef: {{name: {name}-keys}}\n    probe: {{interval: 1s, timeout: 900ms, failureThreshold: 2}}\n",
            endpoint.url
        ));
    }

    /// A one-way rule to a bucket of a Peer.
    pub fn rule(&self, rule: Rule<'_>) {
        let Rule { name, bucket, peer, target, more } = rule;
        let replicate = if more.contains("replicate:") { "" } else { "  replicate: {versionDeletes: Enabled}\n" };
        self.document(&format!("rule-{name}"), &format!(
            "kind: ReplicationRule\nmetadata: {{name: {name}}}\nspec:\n  siteRef: {{name: {}}}\n  bucket: {bucket}\n  destinations: [{{peer: {peer}, bucket: {target}}}]\n{replicate}{more}",
            self.name
        ));
    }

    /// Waits until the link of a rule shows this.
    pub async fn shows(&self, rule: &str, what: &str, is_so: impl Fn(&LinkReport) -> bool) -> LinkReport {
        wait::within(TIMEOUT, async || {
            let report = self.status().await.unwrap_or_default();
            let link = report.links.iter().find(|link| link.rule == rule && is_so(link));
            link.cloned().with_context(|| format!("{rule}: {what}:\n{}", status::text(&report)))
        })
        .await
    }

    /// Waits until a rule's link has nothing left to send, by a measurement that began after the call.
    pub async fn drained(&self, rule: &str) {
        use storage_core::clock::{Clock, SystemClock};
        let since = SystemClock.now_millis() + 600;
        self.shows(rule, "it does not drain", |l| {
            l.measured_at > since && l.backlog_versions == Some(0) && l.retry_versions == 0 && l.parked_versions == 0
        })
        .await;
    }

    /// Waits until a rule's link cannot send, for this reason.
    pub async fn stopped_by(&self, rule: &str, reason: &str) -> LinkReport {
        // The error can appear before the link's first report, and before its state has changed.
        let is_stopped = |l: &LinkReport| match l.state.as_str() {
            "blocked" => l.conditions.iter().any(|c| c.reason.word() == reason),
            "peer_down" => l.last_error.as_ref().is_some_and(|e| e.starts_with(reason)),
            _ => false,
        };
        self.shows(rule, reason, is_stopped).await
    }
}
