//! Validates the options for a new node, and only then has its directory written.
use super::{commands, invalid, read_yaml, sharing_marker};
use crate::serve::site::lines::Typed;
use crate::serve::site::{self, ACCESS_KEY_VARIABLE, Args, PORTS_TRIED, SECRET_KEY_VARIABLE, again};
use anyhow::{Context, anyhow, bail, ensure};
use isthmus_config as config;
use isthmus_config::setup::node::token::NodeToken;
use isthmus_config::setup::node::{NewNode, NewReplicator, NodeOptions, STORE, members};
use isthmus_config::setup::{self, CONFIGURATION, KEYS_FILE};
use isthmus_rule::watch_directory;
use isthmus_support::certificate;
use serde_json::json;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use storage_cluster::Member;
use storage_drive::{folder, mounts};

/// The first port that is tried for a node's probes and metrics. The one below it is for the replicator.
const PROBES_PORT: u16 = 9091;

/// Creates the first node of a new site. Returns its bound listeners, and the instructions for the other nodes.
pub(super) fn first(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<(Vec<TcpListener>, Vec<String>)> {
    let members = members_from_here(args)?;
    let drives_per_node = site::expand_drives(&args.drives)?.len().max(1);
    members::check(&members, drives_per_node, None).context("--drives")?;
    members::check(&members, drives_per_node, args.cluster.parity).context("--parity")?;
    let (access_key, secret_key) = site::credentials()?;
    let users = json!([{ "access_key": access_key, "secret_key_file": "secret-key", "bypass_governance": true }]);
    let buckets = args.bucket.iter().map(|name| json!({ "name": name, "versioning": true })).collect();
    let token = NodeToken {
        ca_key: certificate::new_key()?.serialize_der(),
        site: site::name(args, &std::path::absolute(dir)?, typed)?,
        members,
        drives_per_node,
        settings: [("users".to_owned(), users), ("buckets".to_owned(), buckets), ("console".to_owned(), json!({}))]
            .into_iter()
            .chain(args.cluster.parity.map(|parity| ("parity".to_owned(), parity.into())))
            .chain(args.tls.then(|| ("s3_tls_dir".to_owned(), "s3-tls".into())))
            .chain(args.encryption.then(|| ("encryption_keys_file".to_owned(), KEYS_FILE.into())))
            .collect(),
        files: [("secret-key".to_owned(), secret_key), sharing_marker()]
            .into_iter()
            .chain(args.encryption.then(|| (KEYS_FILE.to_owned(), setup::new_master_key())))
            .collect(),
        ..NodeToken::default()
    };
    let (node, reserved) = create(args, dir, &token, 0, typed)?;
    Ok((reserved, commands::for_others(args, &node, &[])?))
}

pub(super) fn join(args: &Args, dir: &Path, token: &NodeToken, typed: &Typed) -> anyhow::Result<Vec<TcpListener>> {
    let lists = |list: &str, field: &str, value: &str| {
        let items = token.settings.get(list).and_then(|items| items.as_array());
        items.into_iter().flatten().any(|item| item[field] == value)
    };
    let has_secret = |secret: &str| token.files.values().any(|text| text.trim() == secret.trim());
    for (option, differs) in [
        ("--name", args.name.as_ref().is_some_and(|name| *name != token.site)),
        ("--encryption", args.encryption && !token.settings.contains_key("encryption_keys_file")),
        ("--tls", args.tls && !token.settings.contains_key("s3_tls_dir")),
        ("--bucket", args.bucket.iter().any(|bucket| !lists("buckets", "name", bucket))),
        (ACCESS_KEY_VARIABLE, std::env::var(ACCESS_KEY_VARIABLE).is_ok_and(|key| !lists("users", "access_key", &key))),
        (SECRET_KEY_VARIABLE, std::env::var(SECRET_KEY_VARIABLE).is_ok_and(|secret| !has_secret(&secret))),
    ] {
        ensure!(!differs, "{option} differs from the settings in the node token; omit it");
    }
    for path in token.named_files().iter().map(Path::new).filter(|path| path.is_absolute()) {
        ensure!(path.is_file(), "the site needs the file {}; copy it from another node", path.display());
    }
    let position = members::position(&token.all_members(), args.cluster.node.as_deref())?;
    Ok(create(args, dir, token, position, typed)?.1)
}

/// Converts a site on one machine into a first node. Returns its bound listeners, and the instructions for the other nodes.
pub(super) fn convert(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<(Vec<TcpListener>, Vec<String>)> {
    let file = dir.join(CONFIGURATION);
    let settings = config::site(&file).map_err(invalid)?;
    again::check(args, dir, &file, typed)?;
    let members = members_from_here(args)?;
    let all = &settings.store.drives;
    let is_one_set = settings.store.pools.is_empty() && all.len() <= storage_drive::DRIVES_MAX;
    let remedy = "replicate it to a new site";
    ensure!(is_one_set, "cannot convert a site that has store.pools or several erasure sets; {remedy}");
    let (drives, nodes) = (all.len(), members.len());
    ensure!(drives.is_multiple_of(nodes), "the site's {drives} drives cannot be divided equally among {nodes} nodes");
    let drives_per_node = drives / nodes;
    let block = folder::inspect(&all[0]).context("the site's first drive must stay on this machine")?;
    members::check(&members, drives_per_node, Some(block.parity)).context("cannot convert the site")?;
    let resources = watch_directory::read(&settings.replicator.rules_dir, None);
    let own = resources.snapshot.own_site(settings.replicator.site_name.as_deref());
    let site = own.map_err(|why| anyhow!("{}: {why}", settings.replicator.rules_dir.display()))?.site_id.clone();

    let is_shareable = matches!(settings.replicator.journal, isthmus_journal::Settings::Sqlite(_));
    let mut replicator = read_yaml(&file)?;
    let store = replicator.as_object_mut().and_then(|keys| keys.remove("store")).unwrap_or_default();
    let token = NodeToken {
        ca_key: certificate::new_key()?.serialize_der(),
        site,
        members,
        drives_per_node,
        store: Some(block.store.to_string()),
        converts: true,
        files: is_shareable.then(sharing_marker).into_iter().collect(),
        ..NodeToken::default()
    };
    let mut token = token.with_settings(dir, &store)?;
    token.settings.insert("parity".into(), block.parity.into());
    let mut drives: Vec<String> = serde_json::from_value(store["drives"].clone())?;
    drives.truncate(drives_per_node);
    let _node_port = bind_node_port(&token.members[0])?;
    let probes = bind_probes(args, settings.replicator.admin_listen, &token.members)?;
    let node = NewNode {
        dir,
        token: &token,
        position: 0,
        drives,
        s3_listen: settings.store.s3_listen,
        console_listen: settings.store.console.as_ref().map(|console| console.listen),
        admin_listen: probes.local_addr()?,
        host: members::host(&token.members[0]).into(),
    };
    validate(&node, None)?;
    node.convert(&replicator)?;
    Ok((vec![probes], commands::for_others(args, &node, all)?))
}

/// Parses `--nodes`, and checks that this machine is the first of them.
fn members_from_here(args: &Args) -> anyhow::Result<Vec<Member>> {
    let all = members::parse(&args.cluster.nodes).context("--nodes")?;
    let name = args.cluster.node.as_deref().or_else(|| members::is_here(&all[0]).then_some(all[0].name.as_str()));
    let is_first = members::position(&all, name)? == 0;
    ensure!(is_first, "use --nodes only on the first node, {}; it prints the command for this machine", all[0].address);
    Ok(all)
}

fn create<'a>(
    args: &Args,
    dir: &'a Path,
    token: &'a NodeToken,
    position: usize,
    typed: &Typed,
) -> anyhow::Result<(NewNode<'a>, Vec<TcpListener>)> {
    let full = site::absolute_dir(dir)?;
    let drives = drives(args, &full, token, position)?;
    let all = token.all_members();
    let member = &all[position];
    let host = match &args.address {
        Some(host) => site::checked_host(host, typed)?,
        None => members::host(member).into(),
    };
    let _node_port = bind_node_port(member)?;
    let [s3, peer, admin, console] = site::ports(args, typed)?;
    let replicator = NewReplicator { peer_listen: peer.local_addr()?, admin_listen: admin.local_addr()? };
    let probes = bind_probes(args, replicator.admin_listen, &all)?;
    let (s3_listen, admin_listen) = (s3.local_addr()?, probes.local_addr()?);
    let console = token.settings.get("console").is_some_and(|section| section.is_object()).then_some(console);
    let console_listen = console.as_ref().map(TcpListener::local_addr).transpose()?;
    let node = NewNode { dir, token, position, drives, s3_listen, console_listen, admin_listen, host };
    let zone = args.cluster.zone.as_deref();
    validate(&node, zone)?;
    // A site that an earlier release runs has its replicator on the first node alone.
    let is_shared = token.files.contains_key(&sharing_marker().0);
    let creates_site = if is_shared { !args.cluster.nodes.is_empty() } else { token.members.first() == Some(member) };
    let replicator = (is_shared || creates_site).then_some(replicator);
    let mut reserved = if replicator.is_some() { vec![s3, probes, peer, admin] } else { vec![s3, probes] };
    node.write(NodeOptions { replicator, creates_site, zone })?;
    reserved.extend(console);
    Ok((node, reserved))
}

fn validate(node: &NewNode<'_>, zone: Option<&str>) -> anyhow::Result<()> {
    let Err(problems) = config::store_text(&node.dir.join(STORE), &node.configuration(zone)?) else {
        return Ok(());
    };
    bail!("{}", problems.iter().map(site::describe_with_option_name).collect::<Vec<_>>().join("; "))
}

/// Returns the drives of a new node. Each must be empty, or be the store's drive for that slot.
fn drives(args: &Args, dir: &Path, token: &NodeToken, position: usize) -> anyhow::Result<Vec<String>> {
    const REMEDY: &str = "use the token that `isthmus serve DIR --print-token` prints on a running node";
    let mut paths = site::expand_drives(&args.drives)?;
    if paths.is_empty() {
        paths.push(dir.join(format!("drives/{position}")));
    }
    let topology = token.topology()?;
    let own = &token.all_members()[position];
    let (node, _) = topology.members().find(|(_, member)| *member == own).context("the node is in no pool")?;
    let (given, each) = (paths.len(), topology.drives_of(node).count());
    let nodes = if token.pools.is_empty() { "all nodes" } else { "all nodes of a pool" };
    let pools = topology.pools_on(node).map(|pool| format!("{} in pool {}", pool.layout.drives_per_node, pool.id));
    let pools: Vec<String> = pools.collect();
    ensure!(
        given == each || pools.len() == 1,
        "--drives: this node has {each} drives, but {given} were given; list them in this order: {}",
        pools.join(", ")
    );
    ensure!(
        given == each,
        "--drives: {nodes} need the same number of drives, which is {each}, but this one has {given}"
    );
    for (path, (set, slot)) in paths.iter().zip(topology.drives_of(node)) {
        let slot = set.drive_number(slot);
        let drive = path.display();
        match folder::inspect(path) {
            Ok(block) if token.store == Some(set.id.store_id(block.store).to_string()) => {
                let found = set.drive_number(block.slot.into());
                ensure!(
                    found == slot,
                    "--drives: {drive} is drive {found} of the store, but drive {slot} belongs here"
                );
            }
            Ok(_) if token.store.is_none() && args.cluster.nodes.is_empty() => {
                bail!("--drives: {drive} is not empty; choose an empty directory. If it is this node's drive, {REMEDY}")
            }
            Err(error) if token.converts => bail!(
                "--drives: expected drive {slot} of the converted site: {}. To start with empty drives, {REMEDY}",
                error.reason()
            ),
            _ => {
                site::check_empty_drive(path, dir)?;
                mounts::check(path).context("--drives")?;
            }
        }
    }
    Ok(paths.iter().map(|path| path.strip_prefix(dir).unwrap_or(path).display().to_string()).collect())
}

fn bind_node_port(member: &Member) -> anyhow::Result<TcpListener> {
    let address = members::listen_address(member);
    TcpListener::bind(address).with_context(|| format!("cannot listen on {address} as {}", member.name))
}

/// Binds the listener for a node's probes and metrics, beside the replicator's `admin` address.
fn bind_probes(args: &Args, admin: SocketAddr, all: &[Member]) -> anyhow::Result<TcpListener> {
    let is_spare =
        |port: &u16| *port != admin.port() && all.iter().all(|it| members::listen_address(it).port() != *port);
    let ports = if commands::picks_free_ports(args) { 0..1 } else { PROBES_PORT..PROBES_PORT + PORTS_TRIED };
    let bound =
        ports.filter(|port| *port == 0 || is_spare(port)).find_map(|port| setup::ports::bind(admin.ip(), port).ok());
    bound.with_context(|| format!("no free port at or just above {PROBES_PORT} on {}", admin.ip()))
}
