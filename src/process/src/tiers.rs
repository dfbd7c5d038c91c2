//! Creates the S3 clients for the configured tiers.
use anyhow::Context;
use isthmus_backend::s3::tier::S3Tier;
use isthmus_backend::s3::{Endpoint, Keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::redact::{redact_url, split_user};
use storage_core::text_file;
use storage_node::StoreNode;
use storage_object::Tier;
use storage_services::config::{Settings, TierSettings};

/// Creates an S3 client for each configured tier and passes it to the store.
///
/// # Errors
/// A tier's credentials or CA file is unusable. An unreachable tier does not prevent the store from starting.
pub async fn attach(node: &StoreNode, settings: &Settings) -> anyhow::Result<()> {
    let mut tiers = BTreeMap::new();
    for tier in &settings.tiers {
        tiers.insert(tier.class.clone(), connect(tier).await.with_context(|| format!("store.tiers: {}", tier.class))?);
    }
    node.objects().tiers.set_tiers(tiers);
    Ok(())
}

async fn connect(tier: &TierSettings) -> anyhow::Result<Arc<dyn Tier>> {
    let secret = tier.secret_key_file.as_deref().map(text_file::load).transpose()?;
    let secret = secret.map(|text| text.trim_end().to_owned());
    let keys = |(access_key_id, secret_access_key)| Keys { access_key_id, secret_access_key, session_token: None };
    // S3 requests are signed, so the user information has no use. The SDK quotes an unusable endpoint in its errors.
    let (mut url, user) = split_user(&tier.endpoint);
    if url.contains(['?', '#']) || url.parse::<hyper::Uri>().is_err() || has_invalid_port(&url) {
        url = format!("(invalid URL) {}", redact_url(&url));
    }
    if user.is_some() {
        tracing::warn!(
            tier = tier.class,
            "Ignoring the user and password in the endpoint; use access_key and secret_key_file."
        );
    }
    let keys = tier.access_key.clone().zip(secret).map(keys);
    let ca = tier.ca_file.as_ref().map(std::fs::read).transpose().context("read ca_file")?;
    let endpoint = Endpoint { url, region: tier.region.clone(), path_style: tier.path_style, keys, ca };
    Ok(Arc::new(S3Tier::new(&endpoint, tier).await.map_err(anyhow::Error::msg)?))
}

/// Whether the port is not a number, as in a URL whose password contains an unescaped `/`.
fn has_invalid_port(url: &str) -> bool {
    let authority = url.split('/').nth(2).unwrap_or_default();
    let port = authority.rsplit(']').next().and_then(|host| host.split_once(':'));
    port.is_some_and(|(_, port)| !port.is_empty() && port.parse::<u16>().is_err())
}
