//! The demo's mistake: a client permanently deletes every version, and one command brings the objects back at all sites.
use super::sites::Sites;
use super::{BUCKET, CONVERGE, compare};
use anyhow::ensure;
use futures::{StreamExt, TryStreamExt, stream};
use isthmus_report::history::exact_time;
use storage_core::clock::{Clock, SystemClock};

const DELETES_AT_ONCE: usize = 32;

/// Returns the number of objects that came back.
pub(super) async fn and_restore(sites: &Sites) -> anyhow::Result<usize> {
    let (site, before) = (&sites.all()[0], exact_time(SystemClock.now_millis()));
    let objects = compare::current(&site.client).await?;
    eprintln!("Permanently deleting every version at {}, as a stolen key could.", site.name);
    let deletes = stream::iter(compare::list(&site.client).await?)
        .map(|(key, id, _)| site.client.delete_object().bucket(BUCKET).key(key).version_id(id).send());
    deletes.buffer_unordered(DELETES_AT_ONCE).try_for_each(async |_| Ok(())).await?;
    sites.until_drained(CONVERGE).await?;
    for site in sites.all() {
        ensure!(compare::list(&site.client).await?.is_empty(), "the deletes did not reach {}", site.name);
    }
    eprintln!("All sites are empty. Running `isthmus bucket restore {BUCKET} --to {before} --yes`.");
    site.run("bucket", &["restore", BUCKET, "--to", &before, "--yes"]).await?;
    for site in sites.all() {
        ensure!(compare::current(&site.client).await? == objects, "{} has other objects than before", site.name);
    }
    Ok(objects.len())
}
