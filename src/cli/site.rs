//! `isthmus site`: runs a site by its configuration file, or by its folder, which is made where there is none.
//!
//! Refuses before anything is written, with the line to type instead. `setup.rs` writes the folder, `role/site.rs` runs the
//! site, and `site/lines.rs` says how to reach it.
mod again;
pub mod lines;

use crate::config::{self, Problem};
use crate::exit;
use crate::setup::{self, CONFIGURATION, DRIVES, Found, NewSite, address, drives};
use lines::Typed;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

/// Port of S3 where none is given; those of peers and of the status page are the defaults of the configuration.
const S3_PORT: u16 = 9000;
const PEER_PORT: u16 = 8443;
const ADMIN_PORT: u16 = 9090;
/// How many ports are tried, from the one that was asked for.
const PORTS_TRIED: u16 = 100;
/// The first user, where the environment names none.
const ACCESS_KEY: &str = "admin";
const ACCESS_KEY_VARIABLE: &str = "ISTHMUS_ACCESS_KEY";
const SECRET_KEY_VARIABLE: &str = "ISTHMUS_SECRET_KEY";
/// Longest path of a Unix socket, on any system.
const SOCKET_CHARS_MAX: usize = 103;

/// Which site, and what a new one shall be.
#[derive(clap::Args, Debug)]
#[command(after_help = "\
The first user of a new site is admin with a random secret key, or ISTHMUS_ACCESS_KEY and ISTHMUS_SECRET_KEY from the environment.")]
pub struct Args {
    /// Folder of the site. Where it is empty or missing, it is made with drives, certificates, documents and configuration;
    /// the same line the next day goes on with the same site.
    #[arg(value_name = "DIR", required_unless_present = "config", conflicts_with = "config")]
    dir: Option<PathBuf>,
    /// Configuration file (YAML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The drives are empty on purpose, although this site had a store: begin a new one. The peers bring back what
    /// they hold.
    #[arg(long)]
    pub new_store: bool,
    /// The new site's name among all sites, for ever [default: DIR if it is one word, else the names of
    /// this machine and of the folder].
    #[arg(long, conflicts_with = "config")]
    name: Option<String>,
    /// The new site's drives, a folder each, such as /mnt/disk{0...7} [default: four below DIR].
    #[arg(long, value_name = "PATH", num_args = 1.., conflicts_with = "config")]
    drives: Vec<String>,
    /// Where the new site serves S3: a port, or an address with one [default: 0.0.0.0:9000]. Port 0 takes free ones.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "config")]
    listen: Option<String>,
    /// Name or IP address by which other sites reach this machine [default: its own address].
    #[arg(long, value_name = "HOST", conflicts_with = "config")]
    address: Option<String>,
    /// Buckets that the new site begins with, versioned.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "config")]
    bucket: Vec<String>,
}

/// A site that can be started.
pub struct Prepared {
    /// Its configuration file.
    pub config: PathBuf,
    /// The listeners of a new site, bound since their ports were chosen.
    pub reserved: Vec<TcpListener>,
    /// Its folder, if it was named by that.
    dir: Option<PathBuf>,
}

impl Prepared {
    /// Says how to reach the site, once it listens.
    pub fn say_how_to_reach(&self, addresses: &serde_json::Value) {
        if let Some(dir) = &self.dir {
            lines::say(dir, &self.config, addresses);
        }
    }
}

/// Finds the configuration; makes the folder if there is none.
///
/// # Errors
/// An exit code, after saying what is wrong.
pub fn prepare(args: &Args) -> Result<Prepared, u8> {
    let typed = Typed::now();
    find_or_make(args, &typed).map_err(|why| {
        eprintln!("isthmus site: {why}");
        exit::USAGE
    })
}

fn find_or_make(args: &Args, typed: &Typed) -> Result<Prepared, String> {
    let Some(dir) = &args.dir else {
        let config = args.config.clone().expect("clap asks for one of them");
        if config.is_dir() {
            return Err(format!("{0} is a folder; type: isthmus site {0}", config.display()));
        }
        return Ok(Prepared { config, reserved: Vec::new(), dir: None });
    };
    if dir.is_file() {
        return Err(format!("{0} is a file; type: isthmus site --config {0}", dir.display()));
    }
    let config = dir.join(CONFIGURATION);
    let mut reserved = Vec::new();
    match setup::look(dir).map_err(|e| format!("{} cannot be read: {e}", dir.display()))? {
        Found::Site => again::check(args, dir, &config, typed)?,
        Found::Other(files) => {
            let new = dir.join("site");
            let shown = some(&files);
            let line = typed.with_dir(dir, &new);
            return Err(format!(
                "{} holds no site, but {shown}. For a site in a new folder type: {line}",
                dir.display()
            ));
        }
        Found::Nothing => reserved = make(args, dir, &config, typed)?,
    }
    Ok(Prepared { config, reserved, dir: Some(dir.clone()) })
}

/// The first of many names.
fn some(names: &[String]) -> String {
    const SHOWN: usize = 3;
    let more = if names.len() > SHOWN { format!(" and {} more", names.len() - SHOWN) } else { String::new() };
    format!("{}{more}", names[..names.len().min(SHOWN)].join(", "))
}

/// Makes the folder of a new site, after everything that may be wrong was looked at. Returns its listeners.
fn make(args: &Args, dir: &Path, config: &Path, typed: &Typed) -> Result<Vec<TcpListener>, String> {
    let full = std::path::absolute(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    if full.join("admin.sock").as_os_str().len() > SOCKET_CHARS_MAX && dir.is_absolute() {
        return Err(format!("the path {} is too long for a socket; name a folder nearer to the root", dir.display()));
    }
    let name = name(args, &full, typed)?;
    let drives = new_drives(args, &full)?;
    let listeners = ports(args, typed)?;
    let bound = |index: usize| listeners[index].local_addr().map_err(|e| e.to_string());
    let (s3_listen, peer_listen, admin_listen) = (bound(0)?, bound(1)?, bound(2)?);
    let host = match &args.address {
        Some(host) => checked_host(host, typed)?,
        None if !s3_listen.ip().is_unspecified() => s3_listen.ip().to_string(),
        None => address::own().unwrap_or(IpAddr::from([127, 0, 0, 1])).to_string(),
    };
    let access_key = std::env::var(ACCESS_KEY_VARIABLE).unwrap_or_else(|_| ACCESS_KEY.into());
    let secret_key = match std::env::var(SECRET_KEY_VARIABLE) {
        Ok(secret) if secret.trim().len() < storage_engine::config::SECRET_BYTES_MIN => {
            let least = storage_engine::config::SECRET_BYTES_MIN;
            return Err(format!("{SECRET_KEY_VARIABLE} is too short; give it {least} characters or more, or unset it"));
        }
        Ok(secret) => secret.trim().into(),
        Err(_) => storage_engine::entropy::id().as_simple().to_string(),
    };
    let buckets = args.bucket.clone();
    let dir = dir.to_path_buf();
    let new =
        NewSite { dir, name, drives, s3_listen, peer_listen, admin_listen, host, access_key, secret_key, buckets };
    let problems = config::site_text(config, &new.configuration()).err().unwrap_or_default();
    if !problems.is_empty() {
        return Err(problems.iter().map(in_words_of_options).collect::<Vec<_>>().join("; "));
    }
    new.write().map_err(|e| format!("{e:#}"))?;
    Ok(listeners.into())
}

/// A problem of the configuration under the name of the option that it comes from.
fn in_words_of_options(problem: &Problem) -> String {
    const OPTIONS: [(&str, &str); 4] = [
        ("store.buckets", "--bucket"),
        ("store.drives", "--drives"),
        ("store.users", ACCESS_KEY_VARIABLE),
        ("store.s3_listen", "--listen"),
    ];
    let option = OPTIONS.iter().find(|(key, _)| problem.key.starts_with(key));
    option.map_or_else(|| problem.to_string(), |(_, option)| format!("{option}: {}", problem.message))
}

/// The siteID: as given, or the folder if that is one word, or else the names of machine and folder: so two machines with
/// /data differ.
fn name(args: &Args, dir: &Path, typed: &Typed) -> Result<String, String> {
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
            Err(format!("--name {name:?}: write lower-case letters, digits and hyphens, {CHARS_MAX} at most: {line}"))
        }
        // Somebody who types `isthmus site fra` names it.
        None if plain(&folder) == folder && args.dir.as_deref() == Some(Path::new(&folder)) => Ok(folder),
        None => {
            let machine = address::hostname().unwrap_or_default();
            let name = plain(&format!("{}-{folder}", machine.split('.').next().unwrap_or_default()));
            Ok(if name.is_empty() { "site".into() } else { name })
        }
    }
}

/// The drives: those below the folder, or the given ones, which must be empty.
fn new_drives(args: &Args, dir: &Path) -> Result<Vec<String>, String> {
    if args.drives.is_empty() {
        return Ok((0..DRIVES).map(|n| format!("drives/{n}")).collect());
    }
    let mut all = Vec::new();
    for path in given_drives(args)? {
        let drive = path.display();
        let parent = path.parent().unwrap_or(&path);
        if !parent.is_dir() && !parent.starts_with(dir) {
            return Err(format!(
                "--drives: there is no folder {}; mount the disk there, or name another one",
                parent.display()
            ));
        }
        match setup::look(&path).map_err(|e| format!("--drives: {drive} cannot be used: {e}"))? {
            Found::Nothing => {}
            Found::Other(files) if files.iter().any(|file| file.starts_with("superblock")) => {
                return Err(format!("--drives: {drive} is a drive of another site; name an empty folder"));
            }
            Found::Other(files) => {
                return Err(format!(
                    "--drives: {drive} holds {}; name an empty folder, such as {drive}/isthmus",
                    some(&files)
                ));
            }
            Found::Site => return Err(format!("--drives: {drive} is the folder of a site; name an empty one")),
        }
        let inside = path.strip_prefix(dir).unwrap_or(&path);
        all.push(inside.to_str().expect("it was text before").to_string());
    }
    Ok(all)
}

/// The paths that `--drives` stands for, absolute.
fn given_drives(args: &Args) -> Result<Vec<PathBuf>, String> {
    let mut all = Vec::new();
    for pattern in &args.drives {
        for path in drives::expand(pattern).map_err(|e| format!("--drives: {e}"))? {
            all.push(std::path::absolute(&path).map_err(|e| format!("--drives: {path:?}: {e}"))?);
        }
    }
    Ok(all)
}

/// Where a new site listens: for S3, for peers, and for people. That of S3 must be free, because clients are told it; the
/// others take the next free port.
fn ports(args: &Args, typed: &Typed) -> Result<[TcpListener; 3], String> {
    let s3 = match &args.listen {
        Some(text) => config::address::listen(text, S3_PORT).map_err(|e| format!("--listen: {e}"))?,
        None => SocketAddr::from(([0, 0, 0, 0], S3_PORT)),
    };
    let bind = |ip: IpAddr, port: u16| TcpListener::bind((ip, port));
    let free = |ip: IpAddr, from: u16| match from {
        0 => bind(ip, 0).ok(),
        from => (from..from.saturating_add(PORTS_TRIED)).find_map(|port| bind(ip, port).ok()),
    };
    let held = bind(s3.ip(), s3.port()).map_err(|e| match (e.kind(), free(s3.ip(), s3.port())) {
        (std::io::ErrorKind::AddrInUse, Some(other)) => {
            let port = other.local_addr().map_or(0, |address| address.port());
            let ip = if s3.ip().is_unspecified() { String::new() } else { s3.ip().to_string() };
            format!(
                "port {} is taken by another program; type: {}",
                s3.port(),
                typed.with("--listen", &format!("{ip}:{port}"))
            )
        }
        _ => format!("nothing can listen on {s3}: {e}"),
    })?;
    // The status page is for this machine; it shows no keys, but neither is it anybody's business.
    let local = if s3.is_ipv6() { IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1]) } else { IpAddr::from([127, 0, 0, 1]) };
    let local = if s3.ip().is_unspecified() { local } else { s3.ip() };
    let other = |ip: IpAddr, port: u16| {
        let port = if s3.port() == 0 { 0 } else { port };
        free(ip, port).ok_or_else(|| format!("no port from {port} is free on {ip}; end a program that listens there"))
    };
    Ok([held, other(s3.ip(), PEER_PORT)?, other(local, ADMIN_PORT)?])
}

/// A host name or IP address, without the port and scheme that people may add.
fn checked_host(host: &str, typed: &Typed) -> Result<String, String> {
    let is_name = |text: &str| {
        !text.is_empty()
            && text.len() <= 253
            && text
                .split('.')
                .all(|label| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-'))
    };
    if host.parse::<IpAddr>().is_ok() || is_name(host) {
        return Ok(host.into());
    }
    let bare = host.split("://").last().unwrap_or_default().split(['/', ':']).next().unwrap_or_default();
    let better = if is_name(bare) { bare } else { "fra.example.org" };
    Err(format!("--address {host:?} is no host name or IP address; type: {}", typed.with("--address", better)))
}
