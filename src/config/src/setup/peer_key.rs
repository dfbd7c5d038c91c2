//! Replaces the generated key, certificate and CA with which a site authenticates to its peers.
//!
//! The three files cannot change atomically, so they are first written to the directory `NAME.next`. A start after a crash
//! completes the copy. Earlier keys stay in `NAME.1`, `NAME.2` and so on, for the peers that know no later one.
use super::{address, documents};
use anyhow::{Context, Result};
use isthmus_support::certificate;
use std::path::{Path, PathBuf};
use storage_core::durable;
use storage_core::text_file;

/// The file name of the private key. It is written last and removed first, so a directory that has it is complete.
const KEY: &str = "tls.key";
/// The most keys that are tried with a peer that has missed replacements.
const FORMER_MAX: usize = 8;

/// Generates a new CA and key in `directory`. `host` is the address that the site advertises.
pub fn replace(directory: &Path, site: &str, host: &str) -> Result<()> {
    finish(directory)?;
    let domain = documents::trust_domain(site);
    let own_name = address::hostname();
    let hosts = super::certificate_names(&domain, host, own_name.as_deref());
    copy(directory, &directory.with_added_extension((all_former(directory).len() + 1).to_string()))?;
    generate(&directory.with_added_extension("next"), site, &hosts)?;
    finish(directory)
}

/// Writes a new key and its certificate into `directory`, and returns their new CA.
pub(super) fn generate(directory: &Path, site: &str, hosts: &[&str]) -> Result<certificate::Authority> {
    let ca = certificate::authority(&format!("isthmus {site}"))?;
    let id = certificate::spiffe_id(&documents::trust_domain(site), site);
    certificate::write_holder(&ca, directory, site, hosts, Some(&id)).map(|()| ca)
}

/// Completes a replacement, if one has begun.
pub fn finish(directory: &Path) -> Result<()> {
    let next = directory.with_added_extension("next");
    if !directory.ends_with(super::OWN_TLS) || !next.join(KEY).exists() {
        return Ok(());
    }
    copy(&next, directory)?;
    let removed = durable::remove_file(&next.join(KEY)).and_then(|()| durable::remove_dir_all(&next));
    removed.with_context(|| format!("cannot remove {}", next.display()))
}

/// Returns the directories of the latest former keys, the oldest first.
pub fn former(directory: &Path) -> Vec<PathBuf> {
    let mut all = all_former(directory);
    all.split_off(all.len().saturating_sub(FORMER_MAX))
}

fn all_former(directory: &Path) -> Vec<PathBuf> {
    let numbered = (1..u32::MAX).map(|number| directory.with_added_extension(number.to_string()));
    numbered.take_while(|former| former.join(KEY).exists()).collect()
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    for (name, mode) in [("ca.crt", 0o644), ("tls.crt", 0o644), (KEY, 0o600)] {
        let file = from.join(name);
        let text = text_file::load(&file)?;
        certificate::write(&to.join(name), &text, mode)?;
    }
    Ok(())
}
