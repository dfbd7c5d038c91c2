//! `isthmus serve DIR --store URL`: creates or restarts a site on an external S3 store.
use super::lines::{Typed, near, quoted};
use super::{
    ADMIN_PORT, Args, PEER_PORT, PORTS_TRIED, Prepared, absolute_dir, advertised_host, again, bind_free, change, name,
};
use anyhow::{anyhow, bail};
use isthmus_config as config;
use isthmus_config::setup::external::{self, KEYS_DIR, NewExternalSite};
use isthmus_config::setup::node::REPLICATOR;
use isthmus_config::setup::{self, Found};
use isthmus_rule::changes::EventsDoc;
use isthmus_rule::check::{Source, Text, check};
use serde_json::Value as Json;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use storage_core::text_file;

/// The options of `isthmus serve` for a site on an external store.
#[derive(clap::Args, Debug)]
pub(super) struct ExternalArgs {
    /// Run only a replicator, in front of this Ceph, MinIO or AWS S3 endpoint. A new site saves AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_CA_BUNDLE; without permanent keys it uses the AWS credential chain.
    #[arg(long, value_name = "URL", conflicts_with = "config")]
    store: Option<String>,
    /// Let Ceph push bucket notifications to the admin port, which then listens on the same address as the peer port.
    #[arg(long, requires = "store", conflicts_with_all = ["config", "sqs_queue"])]
    ceph_events: bool,
    /// Read the events of AWS S3 from this SQS queue.
    #[arg(long, value_name = "URL", requires = "store", conflicts_with = "config")]
    sqs_queue: Option<String>,
}

impl ExternalArgs {
    /// Whether the command is about a site on an external store.
    pub(super) fn apply_to(&self, dir: &Path) -> bool {
        self.store.is_some() || external::exists(dir)
    }
}

/// Creates the site's directory, or checks the options against the existing one.
pub(super) fn prepare(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<Prepared> {
    let for_bundled =
        [("--drives", !args.drives.is_empty()), ("--bucket", !args.bucket.is_empty()), ("--new-store", args.new_store)];
    if let Some((option, _)) = for_bundled.iter().find(|(_, is_set)| *is_set) {
        bail!("{option} does not apply to an external store; run: {}", typed.without(option));
    }
    anyhow::ensure!(!args.tls, "--tls does not apply to an external store; omit it");
    anyhow::ensure!(!args.encryption, "--encryption does not apply to an external store; omit it");
    if args.cluster.apply_to(dir) {
        bail!("a site on an external store has no nodes; use a new directory, without the node options");
    }
    let reserved = if external::exists(dir) {
        check_existing(args, dir, typed).map(|()| Vec::new())
    } else {
        create(args, dir, typed)
    }?;
    let config = dir.join(REPLICATOR);
    Ok(Prepared {
        config,
        reserved,
        dir: Some(dir.into()),
        is_node: false,
        next_steps: Vec::new(),
        has_new_secret: false,
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the keys in the environment, unless they are temporary. Those would expire in the site's directory.
fn permanent_keys() -> Option<(String, String)> {
    variable("AWS_ACCESS_KEY_ID")
        .zip(variable("AWS_SECRET_ACCESS_KEY"))
        .filter(|_| variable("AWS_SESSION_TOKEN").is_none())
}

fn listen_address(args: &Args) -> anyhow::Result<Option<SocketAddr>> {
    let parse = |text: &String| config::address::listen(text, PEER_PORT).map_err(|e| anyhow!("--listen: {e}"));
    args.listen.as_ref().map(parse).transpose()
}

fn create(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<Vec<TcpListener>> {
    if setup::look(dir).map_err(|e| anyhow!("cannot read {}: {e}", dir.display()))? != Found::Nothing {
        bail!("{} is not empty; a site on an external store needs a new directory", dir.display());
    }
    let ExternalArgs { store, ceph_events, sqs_queue } = &args.external;
    let listen = listen_address(args)?;
    let (peers, peer_listen) = match listen {
        Some(address) => bind_free(address.ip(), address.port(), 1)?,
        None => bind_free([0, 0, 0, 0].into(), PEER_PORT, PORTS_TRIED)?,
    };
    let admin_ip = if *ceph_events { peer_listen.ip() } else { near(peer_listen).ip() };
    let admin_port = if listen.is_some_and(|address| address.port() == 0) { 0 } else { ADMIN_PORT };
    let (admin, admin_listen) = bind_free(admin_ip, admin_port, PORTS_TRIED)?;
    let endpoint = store.clone().unwrap_or_default();
    let read_ca = |file: String| text_file::read(&file).map_err(|e| anyhow!("AWS_CA_BUNDLE: {file}: {e}"));
    let new = NewExternalSite {
        dir: dir.into(),
        name: name(args, &absolute_dir(dir)?, typed)?,
        peer_listen,
        admin_listen,
        host: advertised_host(args, peer_listen, typed)?,
        region: variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")).unwrap_or("us-east-1".into()),
        keys: permanent_keys(),
        ca: variable("AWS_CA_BUNDLE").filter(|_| endpoint.starts_with("https:")).map(read_ca).transpose()?,
        endpoint,
        has_webhook: *ceph_events,
        sqs_queue: sqs_queue.clone(),
    };
    let checked = check(&[Text { file: "site.yaml".into(), text: new.site() }], &Source::Folder);
    if let Some(problem) = checked.problems.first() {
        let option = if problem.field.ends_with("queueURL") { "--sqs-queue" } else { "--store" };
        bail!("{option}: {}", problem.message);
    }
    new.write()?;
    Ok(vec![peers, admin])
}

/// Applies `--address`, and refuses other options that differ from the existing site. An invalid configuration is reported later, at startup.
fn check_existing(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<()> {
    let Ok(settings) = config::replicator(Some(&dir.join(REPLICATOR)), None) else { return Ok(()) };
    let Some(store) = again::check_replicator(args, dir, &settings, typed)?.and_then(|site| site.external) else {
        return Ok(());
    };
    let ExternalArgs { store: url, ceph_events, sqs_queue } = &args.external;
    let events = &store.changes.events;
    let known = settings.peer_listen;
    let is_other_address = |asked: SocketAddr| asked.ip() != known.ip() || ![0, known.port()].contains(&asked.port());
    let saved_key = text_file::read(dir.join(KEYS_DIR).join("secretAccessKey")).ok();
    let is_other_key = permanent_keys().zip(saved_key).is_some_and(|((_, given), saved)| given != saved.trim());
    let site = "rules/site.yaml";
    let differences = [
        ("--store", site, url.as_ref().is_some_and(|url| url.trim_end_matches('/') != store.endpoint)),
        ("--ceph-events", site, *ceph_events && !matches!(events, EventsDoc::Webhook { .. })),
        ("--sqs-queue", site, sqs_queue.clone().is_some_and(|queue_url| *events != EventsDoc::Sqs { queue_url })),
        ("--listen", REPLICATOR, listen_address(args)?.is_some_and(is_other_address)),
        ("AWS_SECRET_ACCESS_KEY", KEYS_DIR, url.is_some() && is_other_key),
    ];
    let Some((option, file, _)) = differences.iter().find(|(.., differs)| *differs) else {
        return change::advertise(args, &settings, typed);
    };
    let remedy = format!("To start the site unchanged, run: isthmus serve {}", quoted(&dir.display().to_string()));
    Err(anyhow!("{option} differs from {}; change it there. {remedy}", dir.join(file).display()))
}

/// Prints how to use a site that listens at `addresses`.
pub(super) fn say(dir: &Path, addresses: &Json) {
    let text = |name: &str| addresses[name].as_str().unwrap_or_default();
    let dir = quoted(&dir.display().to_string());
    say!("\nSite {} is up. Press Ctrl-C to stop it; `isthmus serve {dir}` starts it again.\n", text("site"));
    say!("  store        {}   applications keep using it directly", text("store"));
    if let Ok(admin) = text("admin").parse() {
        say!("  status page  http://{}/", near(admin));
    }
    say!("  files        {dir}: replicator.yaml, rules/, refs/");
    say!("\nTo check the connection to the store, run: isthmus status --site {dir}\n");
}
