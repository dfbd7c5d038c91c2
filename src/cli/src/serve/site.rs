//! `isthmus serve`: runs a site from a configuration file or from a site directory, which is created if needed.
//!
//! Options are validated before anything is written, and errors suggest a corrected command. `setup.rs` writes the
//! directory, `isthmus_process::site` runs the site, and `site/lines.rs` prints how to connect to it. `site/node.rs` handles
//! a site on several nodes, and `site/external.rs` one on an external store.
mod again;
mod change;
mod external;
pub mod lines;
pub(crate) mod node;

use anyhow::{anyhow, bail};
use isthmus_config::setup::{self, CONFIGURATION, DRIVES, Found, NewSite, address, drives};
use isthmus_config::{self as config, Problem};
use isthmus_support::{exit, words::some_of};
use lines::Typed;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

/// Port of S3 where none is given; those of peers and of the status page are the defaults of the configuration.
const S3_PORT: u16 = 9000;
const PEER_PORT: u16 = 8443;
const ADMIN_PORT: u16 = 9090;
const CONSOLE_PORT: u16 = 9080;
/// How many ports are tried, from the one that was asked for.
const PORTS_TRIED: u16 = 100;
/// The first user, where the environment names none.
const ACCESS_KEY: &str = "admin";
const ACCESS_KEY_VARIABLE: &str = "ISTHMUS_ACCESS_KEY";
const SECRET_KEY_VARIABLE: &str = "ISTHMUS_SECRET_KEY";
/// Words that are more likely a guessed subcommand than the directory of a new site.
const VERBS: &[&str] =
    &["add", "create", "delete", "help", "info", "list", "ls", "remove", "rm", "show", "start", "status", "stop"];
/// Longest path of a Unix socket, on any system.
const SOCKET_CHARS_MAX: usize = 103;

/// Arguments of `isthmus serve`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "The first user of a new site is admin, with a random secret key. Set ISTHMUS_ACCESS_KEY and ISTHMUS_SECRET_KEY \
     to choose the credentials."
)]
pub struct Args {
    /// Directory of the site. If it is empty or missing, a new site is created there; otherwise the existing site is
    /// started.
    #[arg(value_name = "DIR", required_unless_present = "config", conflicts_with = "config")]
    dir: Option<PathBuf>,
    /// Run the site with this YAML configuration file instead of a directory.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Initialize a new store on empty drives, even though this site had a store before. Peers resync the data that
    /// they have, and the health URLs fail until then. Use it also for a new site that replaces a lost one.
    #[arg(long)]
    pub new_store: bool,
    /// Set the new site's name, which must be unique and cannot be changed [default: DIR if it is a plain name,
    /// otherwise HOSTNAME-DIR].
    #[arg(long, conflicts_with = "config")]
    name: Option<String>,
    /// Use these directories as the new site's drives, such as /mnt/disk{0...7} [default: four directories in DIR,
    /// or one on each of several nodes].
    #[arg(long, value_name = "PATH", num_args = 1.., conflicts_with = "config")]
    drives: Vec<String>,
    /// Serve S3 on this port or address; port 0 picks free ports [default: 0.0.0.0:9000]. With --store, listen for
    /// peers there instead [default: 0.0.0.0:8443].
    #[arg(long, value_name = "ADDRESS", conflicts_with = "config")]
    listen: Option<String>,
    /// Advertise this host name or IP address to other sites from now on [default: this machine's address].
    #[arg(long, value_name = "HOST", conflicts_with = "config")]
    address: Option<String>,
    /// Create these buckets in the new site, with versioning enabled.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "config")]
    bucket: Vec<String>,
    /// Create a master key unless the site has one, so that its buckets and objects can be encrypted at rest.
    #[arg(long, conflicts_with_all = ["config", "convert", "store"])]
    encryption: bool,
    /// Serve S3 and the console over TLS from now on, with the certificate in DIR/s3-tls, which a new site generates.
    #[arg(long, conflicts_with_all = ["config", "convert", "store"])]
    tls: bool,
    /// Give the existing site's first user the secret key in ISTHMUS_SECRET_KEY. Without this option, another key is refused.
    #[arg(long, conflicts_with_all = ["config", "convert", "store", "nodes", "token", "token_file"])]
    replace_secret_key: bool,
    /// Give all buckets a recovery window of this many days, such as 7d. By default, only replicated buckets have one.
    #[arg(long, value_name = "DAYS", value_parser = isthmus_rule::days::parse_days)]
    #[arg(conflicts_with_all = ["config", "store", "token", "token_file"])]
    recovery_window: Option<u32>,
    #[command(flatten)]
    cluster: node::NodeArgs,
    #[command(flatten)]
    external: external::ExternalArgs,
}

/// The configuration file and reserved ports of a site that is ready to start.
pub struct Prepared {
    /// The site's configuration file.
    pub config: PathBuf,
    /// The listening sockets of a new site. They stay bound after their ports are chosen, so that no other process can
    /// take the ports.
    pub reserved: Vec<TcpListener>,
    /// The site directory, if the site was started from one.
    dir: Option<PathBuf>,
    /// Whether `config` is that of one node of several.
    pub is_node: bool,
    /// The lines that say how to start the other nodes of a new site.
    next_steps: Vec<String>,
    /// Whether this start has generated the first user's secret key.
    has_new_secret: bool,
}

impl Prepared {
    /// Whether the site uses an external store, so that `config` is that of a replicator.
    pub fn is_external(&self) -> bool {
        self.dir.as_deref().is_some_and(setup::external::exists)
    }

    /// Prints the endpoint and credentials of a site that was started from a directory. Call it once the site is
    /// listening.
    pub fn say_how_to_reach(&self, addresses: &serde_json::Value) {
        match &self.dir {
            Some(dir) if self.is_external() => external::say(dir, addresses),
            Some(dir) => {
                lines::print_access(dir, &self.config, addresses, lines::Secret::of_start(self.has_new_secret))
            }
            None => lines::print_console_url(addresses),
        }
        self.next_steps.iter().for_each(|line| say!("{line}"));
    }
}

/// Finds the site's configuration, and creates the site directory if needed.
///
/// # Errors
/// Returns the exit code if there is nothing to run, after printing the problem or the requested token.
pub fn prepare(args: &Args) -> Result<Prepared, u8> {
    let typed = Typed::now();
    let refuse = |why: anyhow::Error| {
        eprintln!("isthmus serve: {why:#}");
        exit::USAGE
    };
    if let Some(dir) = args.dir.as_ref().filter(|_| args.cluster.print_token) {
        let token = node::current_token(dir).map_err(refuse)?;
        say!("{token}");
        return Err(exit::OK);
    }
    let is_site = |dir: &PathBuf| dir.join(CONFIGURATION).exists() || setup::node::exists(dir);
    let is_new = !args.dir.as_ref().is_some_and(is_site) && !args.cluster.has_token();
    let mut site = find_or_create_site(args, &typed).map_err(refuse)?;
    site.has_new_secret = is_new && std::env::var(SECRET_KEY_VARIABLE).is_err();
    if let Some((dir, days)) = args.dir.as_ref().zip(args.recovery_window) {
        again::ensure_window(dir, days, &typed).map_err(refuse)?;
    }
    Ok(site)
}

fn find_or_create_site(args: &Args, typed: &Typed) -> anyhow::Result<Prepared> {
    let Some(dir) = &args.dir else {
        let config = args.config.clone().expect("clap asks for one of them");
        if config.is_dir() {
            bail!("{0} is a directory; run: isthmus serve {0}", config.display());
        }
        let is_node = node::is_configured_by(&config);
        return Ok(Prepared {
            config,
            reserved: Vec::new(),
            dir: None,
            is_node,
            next_steps: Vec::new(),
            has_new_secret: false,
        });
    };
    if !dir.exists() && VERBS.iter().any(|verb| dir.as_os_str() == *verb) && args.name.is_none() {
        let name = dir.display().to_string();
        bail!(
            "this would create a site named {name}. To see existing sites, run `isthmus status`, `isthmus peer list` or \
             `isthmus profile list`. To create it, run: {}",
            typed.with("--name", &name)
        );
    }
    if dir.is_file() {
        bail!("{0} is a file; run: isthmus serve --config {0}", dir.display());
    }
    if args.replace_secret_key {
        let is_on_one_machine = !args.external.apply_to(dir) && !args.cluster.apply_to(dir);
        anyhow::ensure!(is_on_one_machine, "--replace-secret-key needs a bundled store on one machine; omit it");
        let has_secret = std::env::var(SECRET_KEY_VARIABLE).is_ok();
        anyhow::ensure!(has_secret, "--replace-secret-key needs the new key in {SECRET_KEY_VARIABLE}");
    }
    if args.external.apply_to(dir) {
        return external::prepare(args, dir, typed);
    }
    if args.cluster.apply_to(dir) {
        return node::prepare(args, dir, typed);
    }
    let config = dir.join(CONFIGURATION);
    let mut reserved = Vec::new();
    match setup::look(dir).map_err(|e| anyhow!("cannot read {}: {e}", dir.display()))? {
        Found::Site => {
            again::check(args, dir, &config, typed)?;
            change::apply(args, dir, &config, typed)?;
        }
        Found::Other(files) => {
            let new = dir.join("site");
            let shown = some_of(&files, ", ");
            let line = typed.with_dir(dir, &new);
            let remedy = format!("To create a site in a new directory, run: {line}");
            bail!("{} is not a site directory and is not empty: it contains {shown}. {remedy}", dir.display());
        }
        Found::Nothing => reserved = create_site_directory(args, dir, &config, typed)?,
    }
    if args.tls {
        change::ensure_tls(&config).map_err(|why| anyhow!("cannot turn on TLS in {}: {why:#}", config.display()))?;
    }
    Ok(Prepared {
        config,
        reserved,
        dir: Some(dir.clone()),
        is_node: false,
        next_steps: Vec::new(),
        has_new_secret: false,
    })
}

/// Validates the options, then creates the directory of a new site. Returns its bound listeners.
fn create_site_directory(args: &Args, dir: &Path, config: &Path, typed: &Typed) -> anyhow::Result<Vec<TcpListener>> {
    let full = absolute_dir(dir)?;
    let name = name(args, &full, typed)?;
    let drives = new_drives(args, &full)?;
    let listeners = ports(args, typed)?;
    let bound = |index: usize| listeners[index].local_addr();
    let (s3_listen, peer_listen, admin_listen) = (bound(0)?, bound(1)?, bound(2)?);
    let console = Some(bound(3)?);
    let host = advertised_host(args, s3_listen, typed)?;
    let (access_key, secret_key) = credentials()?;
    let buckets = args.bucket.clone();
    let dir = dir.to_path_buf();
    let new =
        NewSite { dir, name, drives, s3_listen, peer_listen, admin_listen, host, access_key, secret_key, buckets };
    let problems = config::site_text(config, &new.configuration(console)).err().unwrap_or_default();
    if !problems.is_empty() {
        bail!(problems.iter().map(describe_with_option_name).collect::<Vec<_>>().join("; "));
    }
    new.write(console, args.encryption)?;
    Ok(listeners.into())
}

/// Returns the host name or IP address at which other sites reach a new site that listens on `listen`.
fn advertised_host(args: &Args, listen: SocketAddr, typed: &Typed) -> anyhow::Result<String> {
    match &args.address {
        Some(host) => checked_host(host, typed),
        None if !listen.ip().is_unspecified() => Ok(listen.ip().to_string()),
        None => Ok(address::own().unwrap_or(IpAddr::from([127, 0, 0, 1])).to_string()),
    }
}

/// Returns the absolute path of a new site's directory, which must be short enough for the admin socket.
fn absolute_dir(dir: &Path) -> anyhow::Result<PathBuf> {
    let full = std::path::absolute(dir).map_err(|e| anyhow!("{}: {e}", dir.display()))?;
    if full.join("admin.sock").as_os_str().len() > SOCKET_CHARS_MAX && dir.is_absolute() {
        bail!("the path {} is too long for a Unix socket; choose a shorter directory path", dir.display());
    }
    Ok(full)
}

/// Returns the first user's access key and secret key.
fn credentials() -> anyhow::Result<(String, String)> {
    let access_key = std::env::var(ACCESS_KEY_VARIABLE).unwrap_or_else(|_| ACCESS_KEY.into());
    let secret_key = match std::env::var(SECRET_KEY_VARIABLE) {
        Ok(secret) if secret.trim().len() < storage_services::config::SECRET_BYTES_MIN => {
            let least = storage_services::config::SECRET_BYTES_MIN;
            bail!("{SECRET_KEY_VARIABLE} is too short; use at least {least} characters, or unset it");
        }
        Ok(secret) => secret.trim().into(),
        Err(_) => storage_drive::entropy::id().as_simple().to_string(),
    };
    Ok((access_key, secret_key))
}

/// Formats a configuration problem with the name of the command-line option that caused it.
fn describe_with_option_name(problem: &Problem) -> String {
    const OPTIONS: [(&str, &str); 5] = [
        ("cluster.zone", "--zone"),
        ("store.buckets", "--bucket"),
        ("store.drives", "--drives"),
        ("store.users", ACCESS_KEY_VARIABLE),
        ("store.s3_listen", "--listen"),
    ];
    let option = OPTIONS.iter().find(|(key, _)| problem.key.starts_with(key));
    option.map_or_else(|| problem.to_string(), |(_, option)| format!("{option}: {}", problem.message))
}

/// Returns the site ID: `--name`, or DIR if it is a plain name, or else HOSTNAME-DIR, so that two machines that both
/// use /data get different IDs.
fn name(args: &Args, dir: &Path, typed: &Typed) -> anyhow::Result<String> {
    const CHARS_MAX: usize = 32;
    let plain = |text: &str| {
        let letters =
            text.to_lowercase().chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect::<String>();
        let words: Vec<&str> = letters.split('-').filter(|word| !word.is_empty()).collect();
        words.join("-").chars().take(CHARS_MAX).collect::<String>().trim_matches('-').to_string()
    };
    let folder = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    match &args.name {
        Some(name) if *name == plain(name) && !name.is_empty() => Ok(name.clone()),
        Some(name) => {
            let better = Some(plain(name)).filter(|name| !name.is_empty()).unwrap_or_else(|| "fra".into());
            let line = typed.with("--name", &better);
            Err(anyhow!(
                "invalid --name {name:?}: use at most {CHARS_MAX} lower-case letters, digits and hyphens; run: {line}"
            ))
        }
        // With a plain directory name, as in `isthmus serve fra`, the user means to name the site.
        None if plain(&folder) == folder && args.dir.as_deref() == Some(Path::new(&folder)) => Ok(folder),
        None => {
            let machine = address::hostname().unwrap_or_default();
            let name = plain(&format!("{}-{folder}", machine.split('.').next().unwrap_or_default()));
            Ok(if name.is_empty() { "site".into() } else { name })
        }
    }
}

/// Returns the drives of a new site: those from `--drives`, which must be empty, or the defaults in the site directory.
fn new_drives(args: &Args, dir: &Path) -> anyhow::Result<Vec<String>> {
    if args.drives.is_empty() {
        return Ok((0..DRIVES).map(|n| format!("drives/{n}")).collect());
    }
    let mut all = Vec::new();
    for path in expand_drives(&args.drives)? {
        check_empty_drive(&path, dir)?;
        let inside = path.strip_prefix(dir).unwrap_or(&path);
        all.push(inside.to_str().expect("it was text before").to_string());
    }
    Ok(all)
}

/// Checks that `path` can become a drive of the site in `dir`.
pub(crate) fn check_empty_drive(path: &Path, dir: &Path) -> anyhow::Result<()> {
    let drive = path.display();
    let parent = path.parent().unwrap_or(path);
    if !parent.is_dir() && !parent.starts_with(dir) {
        bail!("--drives: directory {} does not exist; mount the disk there, or choose another path", parent.display());
    }
    match setup::look(path).map_err(|e| anyhow!("--drives: cannot use {drive}: {e}"))? {
        Found::Nothing => {}
        Found::Other(files) if files.iter().any(|file| file.starts_with("superblock")) => {
            bail!("--drives: {drive} is a drive of another site or pool; choose an empty directory");
        }
        Found::Other(files) => {
            let shown = some_of(&files, ", ");
            bail!("--drives: {drive} contains {shown}; choose an empty directory, such as {drive}/isthmus");
        }
        Found::Site => bail!("--drives: {drive} is a site directory; choose an empty directory"),
    }
    Ok(())
}

/// Expands the ranges in drive paths, and makes the paths absolute.
pub(crate) fn expand_drives(patterns: &[String]) -> anyhow::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for pattern in patterns {
        for path in drives::expand(pattern).map_err(|e| anyhow!("--drives: {e}"))? {
            all.push(std::path::absolute(&path).map_err(|e| anyhow!("--drives: {path:?}: {e}"))?);
        }
    }
    Ok(all)
}

/// Binds a new site's S3, peer, admin and console listeners. The S3 port must be free, because clients are configured with it.
/// The other listeners take the next free port.
fn ports(args: &Args, typed: &Typed) -> anyhow::Result<[TcpListener; 4]> {
    let s3 = match &args.listen {
        Some(text) => config::address::listen(text, S3_PORT).map_err(|e| anyhow!("--listen: {e}"))?,
        None => SocketAddr::from(([0, 0, 0, 0], S3_PORT)),
    };
    let free = |ip: IpAddr, from: u16| bind_free(ip, from, PORTS_TRIED);
    let held = setup::ports::bind(s3.ip(), s3.port()).map_err(|e| match (e.kind(), free(s3.ip(), s3.port())) {
        (std::io::ErrorKind::AddrInUse, Ok((_, other))) => {
            let port = other.port();
            let ip = if s3.ip().is_unspecified() { String::new() } else { s3.ip().to_string() };
            anyhow!("port {} is already in use; run: {}", s3.port(), typed.with("--listen", &format!("{ip}:{port}")))
        }
        _ => anyhow!("cannot listen on {s3}: {e}"),
    })?;
    // The status page listens on the address at which this machine reaches S3. It shows no object keys, but is not meant to be
    // public.
    let local = lines::near(s3).ip();
    let other = |ip: IpAddr, port: u16| free(ip, if s3.port() == 0 { 0 } else { port }).map(|(listener, _)| listener);
    Ok([held, other(s3.ip(), PEER_PORT)?, other(local, ADMIN_PORT)?, other(s3.ip(), CONSOLE_PORT)?])
}

/// Binds the first free port among `count` ports, starting at `port`.
fn bind_free(ip: IpAddr, port: u16, count: u16) -> anyhow::Result<(TcpListener, SocketAddr)> {
    let addresses: Vec<_> = (0..count).map(|offset| SocketAddr::new(ip, port.saturating_add(offset))).collect();
    let bound = if port == 0 { setup::ports::bind(ip, 0) } else { TcpListener::bind(&addresses[..]) };
    let bound = bound.and_then(|listener| listener.local_addr().map(|at| (listener, at)));
    bound.map_err(|e| anyhow!("cannot listen on {ip}, port {port}: {e}; choose another address with --listen"))
}

/// Validates a host name or IP address, and returns it without the port and scheme that users may add. Docker gives containers
/// names with underscores.
fn checked_host(host: &str, typed: &Typed) -> anyhow::Result<String> {
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
    let is_name = |text: &str| text.len() <= 253 && text.split('.').all(is_label);
    if host.parse::<IpAddr>().is_ok() || is_name(host) {
        return Ok(host.into());
    }
    let bare = host.split("://").last().unwrap_or_default().split(['/', ':']).next().unwrap_or_default();
    let better = if is_name(bare) { bare } else { "fra.example.org" };
    bail!("invalid --address {host:?}: expected a host name or IP address; run: {}", typed.with("--address", better))
}
