//! Finds the Site resource that a process serves, and loads its certificate.
use anyhow::anyhow;
use isthmus_config as config;
use isthmus_rule::Resources;
use isthmus_rule::SiteDoc;
use isthmus_rule::refs::Refs;
use std::sync::Arc;
use storage_core::identity::Identity;

pub(super) fn own_site(first: &Resources, settings: &config::Replicator) -> anyhow::Result<SiteDoc> {
    let problems: Vec<_> = first.problems.iter().map(ToString::to_string).collect();
    let site = first.own_site(settings.site_name.as_deref());
    site.cloned().map_err(|why| {
        let found = if problems.is_empty() { String::new() } else { format!("; {}", problems.join("; ")) };
        match &settings.kubernetes {
            Some(_) => anyhow!("{why}{found}"),
            None => anyhow!("{}: {why}{found}", isthmus_rule::paths::shown(&settings.rules_dir)),
        }
    })
}

/// Loads the peer listener's certificate. The replicator adds the peers' CAs later, because they change with the Peer
/// resources.
pub(super) async fn identity(site: &SiteDoc, refs: &Refs) -> anyhow::Result<Arc<Identity>> {
    isthmus_config::setup::peer_key::finish(&refs.folder(true, &site.tls_secret)?)?;
    Ok(Arc::new(Identity::load(refs.identity(&site.tls_secret)?).await?))
}
