//! Applies the options of `isthmus serve DIR` that change an existing site. The container image has no shell, so its users cannot
//! easily edit the site's files instead.
use super::lines::{Typed, quoted};
use super::{ACCESS_KEY_VARIABLE, Args, checked_host, credentials};
use anyhow::{Context, anyhow};
use isthmus_admin::setup::Folder;
use isthmus_config as config;
use isthmus_config::setup::{self, KEYS_FILE, documents};
use isthmus_rule::watch_directory;
use isthmus_support::certificate;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::path::Path;
use storage_core::text_file;
use storage_services::config::Settings;

/// Changes a site on one machine. An invalid configuration is reported later, at startup.
pub(super) fn apply(args: &Args, dir: &Path, file: &Path, typed: &Typed) -> anyhow::Result<()> {
    let Ok(settings) = config::site(file) else { return Ok(()) };
    advertise(args, &settings.replicator, typed)?;
    if args.replace_secret_key {
        replace_secret_key(&settings.store).context("--replace-secret-key")?;
    }
    if args.encryption && settings.store.encryption_keys_file.is_none() {
        add_master_key(file).with_context(|| format!("cannot turn on encryption in {}", file.display()))?;
    }

    // The CA's key is not kept, and a new CA would lock out all clients.
    let generated = args.tls.then(|| dir.join("s3-tls"));
    if let Some((host, tls)) = args.address.as_ref().zip(settings.store.s3_tls_dir.or(generated))
        && !is_valid_for(&tls, host)
    {
        eprintln!(
            "NOTE  the certificate in {} is not valid for {host}. Peers do not need that, but S3 clients do",
            tls.display()
        );
    }
    Ok(())
}

/// Saves `--address` in the Site resource, and says how to tell the peers. The port stays.
pub(super) fn advertise(args: &Args, settings: &config::Replicator, typed: &Typed) -> anyhow::Result<()> {
    let Some(host) = &args.address else { return Ok(()) };
    let host = checked_host(host, typed)?;
    let snapshot = watch_directory::read(&settings.rules_dir, None).snapshot;
    let Ok(site) = snapshot.own_site(settings.site_name.as_deref()) else { return Ok(()) };
    let old = &site.advertised_endpoint;
    let port = old.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(settings.peer_listen.port());
    let url = documents::endpoint(&host, port);
    let new = url.trim_start_matches("https://");
    if new == old {
        return Ok(());
    }

    let folder =
        Folder { rules: settings.rules_dir.clone(), refs: settings.refs_dir.clone(), written: Default::default() };
    isthmus_admin::setup::advertise(&folder, &site.name, &url).context("--address")?;
    say!("This site now advertises {new} instead of {old}.");
    for peer in snapshot.peers.keys() {
        say!("Run at {peer}: isthmus peer set {} --address {}", site.site_id, quoted(new));
    }
    Ok(())
}

/// Writes the secret key from the environment to the file of the user whom the environment names, or else of the first one.
fn replace_secret_key(store: &Settings) -> anyhow::Result<()> {
    let (_, secret_key) = credentials()?;
    let named = std::env::var(ACCESS_KEY_VARIABLE).ok();
    let key = store.keys().find(|key| named.as_ref().is_none_or(|name| *name == key.access_key));
    let key = key.context("the site's configuration has no user")?;
    let file = &key.secret_key_file;
    if text_file::read(file).is_ok_and(|saved| saved.trim() == secret_key) {
        return Ok(());
    }

    let sharers = store.keys().filter(|other| other.secret_key_file == *file).count();
    anyhow::ensure!(sharers == 1, "{} holds the secret key of several access keys", file.display());
    certificate::write(file, &secret_key, 0o600)?;
    say!("The access key {} has a new secret key.", key.access_key);
    Ok(())
}

/// Sets `store.encryption_keys_file`. A file of master keys that exists is kept, because data may depend on it.
fn add_master_key(file: &Path) -> anyhow::Result<()> {
    let keys = file.with_file_name(KEYS_FILE);
    if !keys.try_exists()? {
        certificate::write(&keys, &setup::new_master_key(), 0o600)?;
    }
    set_store_key(file, "encryption_keys_file", KEYS_FILE)
}

/// Sets `store.s3_tls_dir` in a site's configuration, unless it is set.
pub(super) fn ensure_tls(file: &Path) -> anyhow::Result<()> {
    let text = text_file::read(file)?;
    let settings = config::site_text(file, &text).map_err(|problems| anyhow!(config::listed(&problems)))?;
    if settings.store.s3_tls_dir.is_some() {
        return Ok(());
    }
    anyhow::ensure!(file.with_file_name("s3-tls").join("tls.key").exists(), "s3-tls/ needs tls.crt and tls.key");
    set_store_key(file, "s3_tls_dir", "s3-tls")
}

fn set_store_key(file: &Path, key: &str, value: &str) -> anyhow::Result<()> {
    let text = text_file::read(file)?;
    let edited = config::edit::with_key(&text, "store", key, value.into());
    config::edit::replace(file, &text, &edited.context("it is not written with one key per line")?)
}

/// Whether the certificate in a directory is valid for a host name or an IP address.
pub(super) fn is_valid_for(dir: &Path, host: &str) -> bool {
    let pem = text_file::read(dir.join("tls.crt")).unwrap_or_default();
    let Ok(certificate) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return false };
    let (Ok(parsed), Ok(name)) = (ParsedCertificate::try_from(&certificate), ServerName::try_from(host)) else {
        return false;
    };
    rustls::client::verify_server_name(&parsed, &name).is_ok()
}
