//! `isthmus backup`: copies a site's configuration and keys into a directory from which `isthmus serve` can start.
use crate::serve::site::node::read_yaml;
use crate::shared::target::{self, TargetArgs};
use anyhow::{Context, Result, ensure};
use isthmus_admin::site_files::copies::record_in;
use isthmus_config::setup::CONFIGURATION;
use isthmus_config::setup::node::{REPLICATOR, STORE, token::named_files};
use isthmus_support::words::shell_word;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};
use storage_core::durable;

/// The directory of a backup that has the files from outside the site's directory, under their absolute paths.
const OUTSIDE: &str = "outside";

/// The contents of files, by their paths in the backup.
type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(clap::Args, Debug)]
pub(super) struct Args {
    /// New directory for the backup. It will hold secret keys.
    #[arg(value_name = "DIR")]
    destination: PathBuf,
    #[command(flatten)]
    target: TargetArgs,
}

pub(super) fn run(Args { destination, target }: Args) -> Result<u8> {
    let socket = target.resolve()?;
    ensure!(!target::is_remote(&socket), "run this command on the site's machine, with --site DIR");
    let given = target.selection()?.map(PathBuf::from).filter(|file| file.is_file());
    let dir = std::path::absolute(given.as_ref().unwrap_or(&socket))?.with_file_name("").canonicalize()?;
    let names = [CONFIGURATION, STORE, REPLICATOR].map(std::ffi::OsStr::new).into_iter();
    let configs = names.chain(given.as_deref().and_then(Path::file_name)).map(|name| dir.join(name));
    let configs = Vec::from_iter(configs.filter(|file| file.is_file()));
    ensure!(!configs.is_empty(), "{} has no {CONFIGURATION}; name the configuration with --site", dir.display());
    let files = read_site(&dir, &configs)?;
    ensure!(files == read_site(&dir, &configs)?, "the site's files are changing; run the command again");

    let shown = shell_word(&destination.display().to_string());
    ensure!(!destination.exists(), "{shown} exists; choose a new directory");
    let absolute = std::path::absolute(&destination)?;
    let parent = absolute.ancestors().find_map(|it| it.canonicalize().ok()).unwrap_or_default();
    let is_in_use = files.keys().filter_map(|name| name.iter().next()).any(|top| parent.starts_with(dir.join(top)));
    ensure!(!is_in_use, "{shown} is in a directory that the site reads; choose another");
    // An interrupted backup must not look complete.
    let partial = destination.with_added_extension(format!("partial-{}", storage_drive::entropy::id()));
    for (name, contents) in &files {
        let path = partial.join(name);
        durable::create_private_dir_all(path.parent().unwrap_or(&partial))
            .and_then(|()| durable::write(&path, contents, durable::SECRET))
            .inspect_err(|_| _ = durable::remove_dir_all(&partial))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    durable::rename(&partial, &destination)?;
    say!("DONE  {shown} has {} files, with secret keys; keep it safe on another machine.", files.len());
    say!("It lacks the journal and what the drives hold: objects, and the buckets and users that commands created.");
    say!("To restore it, copy it to {}, and start the site; add --new-store if its drives are lost.", dir.display());
    for path in files.keys().filter_map(|name| name.strip_prefix(OUTSIDE).ok()) {
        say!("Also copy {OUTSIDE}/{} to /{}", path.display(), path.display());
    }
    Ok(isthmus_support::exit::OK)
}

/// Reads the configuration files in `dir`, and all that they refer to.
fn read_site(dir: &Path, configs: &[PathBuf]) -> Result<Files> {
    let mut required = configs.to_vec();
    let mut optional = vec![dir.join(".gitignore"), record_in(dir)];
    let mut files = Files::new();
    for file in configs {
        let config = read_yaml(file)?;
        ensure!(config["kubernetes"].is_null(), "on Kubernetes, back up the namespace's resources and Secrets instead");
        let named = ["store", "journal", "page_token_file"].into_iter().flat_map(|key| named_files(key, &config[key]));
        required.extend(named.map(|path| dir.join(path)));
        for tls in [&config["store"]["s3_tls_dir"], &config["api"]["tls_dir"]].map(|it| it.as_str()) {
            let tls = dir.join(tls.unwrap_or("s3-tls"));
            optional.extend(["tls.crt", "tls.key", "ca.crt", "ca.key", ".gitignore"].map(|name| tls.join(name)));
        }
        let refs = dir.join(config["refs_dir"].as_str().unwrap_or("refs"));
        optional.extend(["secrets", "configmaps", "teams"].map(|name| refs.join(name)));
        optional.push(dir.join(config["rules_dir"].as_str().unwrap_or("rules")));
        let marker = file.with_added_extension("started");
        // A whole site remembers its store in the journal, without which the copy would take unmounted disks for new ones.
        if config["store"].is_object() && config["origin"].is_null() {
            files.insert(marker.strip_prefix(dir)?.into(), b"This site had a store.\n".into());
        }
        optional.push(marker);
    }
    // A path that cannot be examined is not absent.
    required.extend(optional.into_iter().filter(|path| path.try_exists().unwrap_or(true)));
    while let Some(path) = required.pop() {
        let unreadable = || format!("cannot read {}", path.display());
        if path.is_dir() {
            for entry in fs::read_dir(&path).with_context(unreadable)? {
                required.push(entry?.path());
            }
            continue;
        }
        let contents = fs::read(&path).with_context(unreadable)?;
        let path = if path.components().any(|part| part == Component::ParentDir) { path.canonicalize()? } else { path };
        let outside = Path::new(OUTSIDE).join(path.strip_prefix("/")?);
        files.insert(path.strip_prefix(dir).map_or(outside, PathBuf::from), contents);
    }
    Ok(files)
}
