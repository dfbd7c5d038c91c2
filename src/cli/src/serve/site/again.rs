//! Checks the options of `isthmus serve DIR` against an existing site, so that a conflicting option is refused and not
//! silently ignored.
use super::lines::{Typed, quoted};
use super::{ACCESS_KEY_VARIABLE, Args, S3_PORT, SECRET_KEY_VARIABLE, expand_drives};
use anyhow::{anyhow, bail};
use isthmus_admin::setup::site_replication::window;
use isthmus_config as config;
use isthmus_rule::site_replication::recovery_window;
use isthmus_rule::{SiteDoc, watch_directory};
use std::path::{Path, PathBuf};
use storage_core::text_file;
use storage_services::config::Settings;

/// Compares the options with the site's configuration. An invalid configuration is reported later, at startup.
///
/// # Errors
/// Describes the conflict, where the setting is stored, and the command that starts the site unchanged.
pub fn check(args: &Args, dir: &Path, file: &Path, typed: &Typed) -> anyhow::Result<()> {
    let Ok(settings) = config::site(file) else { return Ok(()) };
    check_replicator(args, dir, &settings.replicator, typed)?;
    check_drives(&expand_drives(&args.drives)?, &settings.store, file, typed)?;
    check_store(args, &settings.store, file, typed)
}

/// Checks that the site is not running and has the requested name. Returns its Site resource if that is valid.
pub(super) fn check_replicator(
    args: &Args,
    dir: &Path,
    settings: &config::Replicator,
    typed: &Typed,
) -> anyhow::Result<Option<SiteDoc>> {
    let socket = &settings.admin_socket;
    if std::os::unix::net::UnixStream::connect(socket).is_ok() {
        let (dir, socket) = (dir.display(), quoted(&socket.display().to_string()));
        bail!("site {dir} is already running in another process; check it with: isthmus status --site {socket}");
    }

    let documents = watch_directory::read(&settings.rules_dir, None);
    let site = documents.snapshot.own_site(settings.site_name.as_deref()).ok();
    if let (Some(name), Some(site)) = (&args.name, site)
        && *name != site.site_id
    {
        let kept = &site.site_id;
        let (dir, line) = (dir.display(), restart_advice(typed, "--name"));
        bail!("{dir} contains site {kept}, and a site cannot be renamed. {line}");
    }
    Ok(site.cloned())
}

/// Gives the site a recovery window, unless it has that one. Another one is never changed by starting the site.
pub(super) fn ensure_window(dir: &Path, days: u32, typed: &Typed) -> anyhow::Result<()> {
    let (rules, line) = (dir.join("rules"), restart_advice(typed, "--recovery-window"));
    let snapshot = watch_directory::read(&rules, None).snapshot;
    let Some(site) = snapshot.own_site(None).ok().filter(|site| site.external.is_none()) else {
        bail!("--recovery-window needs a Site with the bundled store in {}. {line}", rules.display());
    };
    let file = rules.join("sitereplication-recovery.yaml");
    let windows = recovery_window::windows(&snapshot, &site.name);
    match windows.general.iter().filter(|it| it.include == ["*"]).map(|it| it.days).max() {
        Some(known) if known == days => Ok(()),
        None if !file.exists() => {
            isthmus_support::certificate::write(&file, &window::file(&site.name, days), 0o644)?;
            Ok(())
        }
        _ => bail!(
            "the site has another recovery window; change it with `isthmus replicate --all --recovery-window {days}d` \
             while it runs. {line}"
        ),
    }
}

fn restart_advice(typed: &Typed, option: &str) -> String {
    format!("To start the site unchanged, run: {}", typed.without(option))
}

/// Compares `--drives` with the drives of the first pool in a configuration.
pub(super) fn check_drives(given: &[PathBuf], store: &Settings, file: &Path, typed: &Typed) -> anyhow::Result<()> {
    let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
    let known: Vec<PathBuf> = store.drives.iter().map(absolute).collect();
    // The command that created the site must still start it after pool 1 has been removed.
    if !given.is_empty() && !known.is_empty() && given != known {
        let (at, line) = (file.display(), restart_advice(typed, "--drives"));
        let why = "the number of drives cannot be changed; `isthmus storage pool add` adds more";
        bail!("--drives differs from the {} drives in {at}, and {why}. {line}", known.len());
    }
    Ok(())
}

/// Compares the other options with the `store` section of a site's or a node's configuration.
pub(super) fn check_store(args: &Args, store: &Settings, file: &Path, typed: &Typed) -> anyhow::Result<()> {
    let at = file.display();
    if let Some(listen) = &args.listen {
        let asked = config::address::listen(listen, S3_PORT).map_err(|e| anyhow!("--listen: {e}"))?;
        let known = store.s3_listen;
        if asked.ip() != known.ip() || ![0, known.port()].contains(&asked.port()) {
            bail!("{at} sets s3_listen: {known}; change it there. {}", restart_advice(typed, "--listen"));
        }
    }
    let is_known = |name: &&String| store.buckets.iter().any(|bucket| bucket.name == **name);
    if let Some(bucket) = args.bucket.iter().find(|name| !is_known(name)) {
        let line = restart_advice(typed, "--bucket");
        bail!(
            "{at} does not list bucket {bucket}; create it with `isthmus bucket add {bucket}` while the site runs. {line}"
        );
    }
    if let Ok(access_key) = std::env::var(ACCESS_KEY_VARIABLE)
        && store.keys().all(|key| key.access_key != access_key)
    {
        bail!(
            "{ACCESS_KEY_VARIABLE} does not match any user in {at}; unset it, and add users with `isthmus user add` while the \
             site runs"
        );
    }
    let is_saved = |secret: &str| {
        store.keys().any(|key| text_file::read(&key.secret_key_file).is_ok_and(|saved| saved.trim() == secret))
    };
    if !args.replace_secret_key && std::env::var(SECRET_KEY_VARIABLE).is_ok_and(|secret| !is_saved(secret.trim())) {
        bail!(
            "{SECRET_KEY_VARIABLE} does not match any user in {at}; unset it, or on one machine add --replace-secret-key to \
             change the user's key"
        );
    }
    Ok(())
}
