//! `isthmus serve` for a site on several nodes: decides whether to create, join, convert or restart, and prints the token.
//!
//! `node/create.rs` validates the options for a new node, and `node/commands.rs` builds the commands for the other nodes.
mod commands;
mod create;

use super::lines::Typed;
use super::{Args, Prepared, again, change, expand_drives};
use anyhow::{Context, Error, anyhow, bail, ensure};
use isthmus_admin::site_files::copies::record_in;
use isthmus_config::setup::node::token::{NodeToken, PREFIX};
use isthmus_config::setup::node::{self, STORE, members};
use isthmus_config::setup::{self, Found};
use isthmus_config::{self as config, Problem};
use isthmus_support::{document, words::some_of};
use serde_json::Value as Json;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use storage_cluster::ClusterSettings;
use storage_core::text_file;
use storage_drive::folder;

pub(crate) const TOKEN_VARIABLE: &str = "ISTHMUS_NODE_TOKEN";

/// The options of `isthmus serve` for a site on several nodes.
#[derive(clap::Args, Debug)]
pub(super) struct NodeArgs {
    /// Create a site on these nodes, at least three, starting with this machine. The default port is 9002.
    #[arg(long, value_name = "HOST[:PORT]", num_args = 1.., value_delimiter = ',', conflicts_with = "config")]
    nodes: Vec<String>,
    /// Use this many drives of each erasure set for parity. On four nodes, the number of drives per node leaves 75% usable
    /// [default: as `isthmus storage plan` shows].
    #[arg(long, value_name = "DRIVES", requires = "nodes", conflicts_with_all = ["config", "convert"])]
    parity: Option<u8>,
    /// Convert the stopped site in DIR into the first of --nodes.
    #[arg(long, requires = "nodes", conflicts_with_all = ["config", "drives", "address"])]
    convert: bool,
    /// Become a node of the site that printed this token. Other users can see arguments, so prefer ISTHMUS_NODE_TOKEN or
    /// --token-file.
    #[arg(long, conflicts_with_all = ["config", "token_file"])]
    token: Option<String>,
    /// Read the node token from this file.
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    token_file: Option<PathBuf>,
    /// Become this member, such as node2 [default: the member with this machine's host name or IP address].
    #[arg(long, value_name = "NAME", conflicts_with = "config")]
    node: Option<String>,
    /// Name this node's zone or rack, so that `isthmus status` can say whether the store survives the loss of one.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["config", "convert"])]
    zone: Option<String>,
    /// Print a node token with the current settings and secrets of the node in DIR, and exit.
    #[arg(long, conflicts_with = "config")]
    pub(super) print_token: bool,
}

impl NodeArgs {
    /// Whether the command is about a node, and not about a site on one machine.
    pub(super) fn apply_to(&self, dir: &Path) -> bool {
        self.has_token() || !self.nodes.is_empty() || self.node.is_some() || self.zone.is_some() || node::exists(dir)
    }

    pub(super) fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some() || std::env::var_os(TOKEN_VARIABLE).is_some()
    }

    fn read_token(&self) -> anyhow::Result<Option<NodeToken>> {
        let (source, text) = match (&self.token, &self.token_file, std::env::var_os(TOKEN_VARIABLE)) {
            (Some(text), _, _) => ("--token", text.clone()),
            (None, Some(file), _) if file.to_string_lossy().starts_with(PREFIX) && !file.exists() => {
                bail!("--token-file expects the name of a file; pass the token itself in {TOKEN_VARIABLE}")
            }
            (None, Some(file), _) => ("--token-file", text_file::load(file)?),
            (None, None, Some(text)) => (TOKEN_VARIABLE, text.to_string_lossy().into_owned()),
            (None, None, None) => return Ok(None),
        };
        NodeToken::read(&text).context(source).map(Some)
    }
}

/// Whether `file` is the configuration in a node's directory.
pub(super) fn is_configured_by(file: &Path) -> bool {
    file.ends_with(STORE) && read_yaml(file).is_ok_and(|settings| settings.get("cluster").is_some())
}

/// Finds the node's configuration, and creates its directory if needed.
pub(super) fn prepare(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<Prepared> {
    let (options, shown) = (&args.cluster, dir.display());
    let token = options.read_token()?;
    let prepared = |reserved, next_steps| Prepared {
        has_new_secret: false,
        config: dir.join(STORE),
        reserved,
        dir: Some(dir.to_owned()),
        is_node: true,
        next_steps,
    };
    if node::exists(dir) {
        check_restart(args, dir, token.as_ref(), typed)?;
        return Ok(prepared(Vec::new(), Vec::new()));
    }
    match (token.is_some(), options.nodes.is_empty()) {
        (true, false) => {
            bail!("--nodes creates a site, but a node token joins one; omit one, or unset {TOKEN_VARIABLE}")
        }
        (false, true) => {
            bail!("--node or --zone needs a node token in {TOKEN_VARIABLE}, --token-file or --token, or else --nodes")
        }
        _ => {}
    }
    let (reserved, next_steps) = match (setup::look(dir).with_context(|| format!("cannot read {shown}"))?, token) {
        (Found::Site, Some(_)) => {
            bail!("{shown} contains a site on one machine; use the node token in a new directory")
        }
        (Found::Site, None) if options.convert => create::convert(args, dir, typed)?,
        (Found::Site, None) => {
            bail!("{shown} contains a site on one machine; to convert it, back it up and add --convert")
        }
        _ if options.convert => bail!("{shown} contains no site to convert"),
        // The drives of a converted site may have been moved here already.
        (Found::Other(files), _) if files != ["drives"] => {
            let files = some_of(&files, ", ");
            bail!("{shown} is not a node's directory and is not empty: it contains {files}; choose another")
        }
        (_, Some(token)) => (create::join(args, dir, &token, typed)?, Vec::new()),
        (_, None) => create::first(args, dir, typed)?,
    };
    Ok(prepared(reserved, next_steps))
}

/// Refuses options that contradict an existing node.
fn check_restart(args: &Args, dir: &Path, token: Option<&NodeToken>, typed: &Typed) -> anyhow::Result<()> {
    let (settings, cluster) = load(dir)?;
    let found = format!("{} contains {} of site {}", dir.display(), cluster.node, settings.origin);
    if let Some(token) = token {
        ensure!(
            token.ca_key == node::ca_key(dir)?,
            "{found}, but the token belongs to another store; omit the token, or choose a new directory"
        );
    }
    let (nodes, has_first_pool) = (&args.cluster.nodes, !settings.store.drives.is_empty());
    for (option, differs) in [
        ("--name", args.name.as_ref().is_some_and(|name| *name != settings.origin)),
        ("--node", args.cluster.node.as_ref().is_some_and(|name| *name != cluster.node)),
        ("--zone", args.cluster.zone.is_some() && args.cluster.zone != settings.zone),
        ("--tls", args.tls && settings.store.s3_tls_dir.is_none()),
        ("--parity", has_first_pool && args.cluster.parity.is_some_and(|parity| Some(parity) != settings.store.parity)),
        ("--nodes", !nodes.is_empty() && members::parse(nodes).context("--nodes")? != cluster.members),
    ] {
        ensure!(!differs, "{found}, and {option} differs from its {STORE}; omit {option} to start it unchanged");
    }
    // A node records its address only in its certificates, and the Site resource belongs to all nodes.
    let certificates = [dir.join("s3-tls"), dir.join("refs/secrets").join(setup::OWN_TLS)];
    if let Some(host) = &args.address
        && !certificates.iter().any(|certificate| change::is_valid_for(certificate, host))
    {
        bail!(
            "{found}, which was created with another --address. Peers can use a new one after `isthmus peer set`. To start \
             the node unchanged, run: {}",
            typed.without("--address")
        );
    }
    if args.encryption && settings.store.encryption_keys_file.is_none() {
        bail!(
            "{found}, which was created without --encryption; set encryption_keys_file at every node, or omit the option"
        );
    }
    // A node that has replaced another was created with the drives of all its pools, which may have been removed since.
    let mut drives = expand_drives(&args.drives)?;
    if cluster.drives_per_node.is_some() && has_first_pool {
        let (listed, further) =
            (settings.store.all_drives(), drives.split_off(drives.len().min(settings.store.drives.len())));
        let is_listed = |path: &PathBuf| listed.iter().any(|it| std::path::absolute(it).is_ok_and(|it| it == *path));
        for unused in further.iter().filter(|path| !is_listed(path)) {
            eprintln!("WARNING  --drives: {} is in none of this node's pools, and is not used", unused.display());
        }
    }
    again::check_drives(&drives, &settings.store, &dir.join(STORE), typed)?;
    again::check_store(args, &settings.store, &dir.join(STORE), typed)?;
    if TcpListener::bind(cluster.listen).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
        bail!("{found}, which is already running, or another program uses {}", cluster.listen);
    }
    Ok(())
}

/// Returns a token with the current configuration of the node in `dir`.
pub(crate) fn current_token(dir: &Path) -> anyhow::Result<String> {
    ensure!(node::exists(dir), "{} is not the directory of a node; create the first node with --nodes", dir.display());
    let (settings, cluster) = load(dir)?;
    let drives = &settings.store.drives;
    let (topology, own) = cluster.check(drives.len(), settings.store.parity)?;
    let all_drives = topology.directories(own, &settings.store)?.into_values().flatten();
    let mut places = all_drives.zip(topology.drives_of(own));
    let store = places.find_map(|(drive, (set, _))| Some(set.id.store_id(folder::inspect(&drive).ok()?.store)));
    let token = NodeToken {
        ca_key: node::ca_key(dir)?,
        site: settings.origin,
        members: cluster.members,
        drives_per_node: cluster.drives_per_node.unwrap_or(drives.len()),
        pools: cluster.pools,
        store: store.map(|store| store.to_string()),
        files: shares_files(dir).then(sharing_marker).into_iter().collect(),
        ..NodeToken::default()
    };
    token.with_settings(dir, &read_yaml(&dir.join(STORE))?["store"])?.text()
}

/// Returns the file by which a token tells a new node that the site's resources are in the store.
fn sharing_marker() -> (String, String) {
    (record_in(Path::new("")).display().to_string(), "{}".into())
}

fn shares_files(dir: &Path) -> bool {
    let socket = config::replicator(Some(&dir.join(node::REPLICATOR)), None).ok().map(|settings| settings.admin_socket);
    record_in(socket.as_deref().and_then(Path::parent).unwrap_or(dir)).exists()
}

fn load(dir: &Path) -> anyhow::Result<(config::Store, ClusterSettings)> {
    let file = dir.join(STORE);
    let mut settings = config::store(&file).map_err(invalid)?;
    let cluster = settings.cluster.take().with_context(|| format!("{} has no `cluster` section", file.display()))?;
    Ok((settings, cluster))
}

fn invalid(problems: Vec<Problem>) -> Error {
    Error::msg(config::listed(&problems))
}

pub(crate) fn read_yaml(file: &Path) -> anyhow::Result<Json> {
    let nodes =
        document::parse(&text_file::load(file)?).map_err(|error| anyhow!("{}: {}", file.display(), error.message))?;
    Ok(nodes.first().map(document::Node::to_json).unwrap_or_default())
}
