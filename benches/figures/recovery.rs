//! Measures recovery time: restarting a killed site, and resyncing a site from its peer after losing all drives.
use crate::Args;
use crate::client::Connection;
use crate::load::Content;
use crate::metrics::scrape;
use crate::process;
use crate::replication::until_equal;
use crate::sites::{self, Site};
use crate::store::{fill, key};
use crate::table::Row;
use anyhow::{Context, ensure};
use std::path::Path;
use std::time::{Duration, Instant};

const BYTES: usize = 1 << 10;
const SAMPLE: Duration = Duration::from_millis(100);
/// Longest time for a site to get everything back.
const TIMEOUT: Duration = Duration::from_hours(1);

/// Kills a site with so many objects, and measures the time from its start to the first object read.
pub async fn restart(args: &Args, dir: &Path) -> anyhow::Result<Row> {
    let site = sites::start_with_window(args, dir, &["solo"]).await?.remove(0);
    eprintln!("Measuring a start after kill -9: writing {} objects.", args.objects);
    fill(&site.server, BYTES, 0..args.objects).await?;
    let (site, row) = after_kill(args, dir, site, (BYTES, args.objects)).await?;
    sites::stop(vec![site]).await?;
    Ok(row)
}

/// The same for a site that has so many objects of this size already. Returns it running.
pub async fn after_kill(
    args: &Args,
    dir: &Path,
    site: Site,
    (bytes, objects): (usize, u64),
) -> anyhow::Result<(Site, Row)> {
    sites::kill(&site).await?;
    let started = Instant::now();
    let site = sites::again(&args.program, dir, site, &[]).await?;
    while let Err(e) = read(&site, bytes, objects / 2).await {
        ensure!(started.elapsed() < TIMEOUT, "nothing can be read: {e:#}");
        tokio::time::sleep(SAMPLE / 10).await;
    }
    let took = started.elapsed().as_secs_f64();
    let memory = process::memory(&site.server.pids)?;
    let name = format!("first GET after kill -9, {objects} objects");
    Ok((site, Row::new(&name, "< 5 s, 256 MiB", format!("{took:.2} s"), took).memory(memory)))
}

async fn read(site: &Site, bytes: usize, number: u64) -> anyhow::Result<()> {
    Connection::open(&site.server).await?.get(&key(bytes, number), &Content::new(bytes).of(number, bytes)).await
}

/// Empties the drives of site A after B has everything, and measures how long A takes to have it again.
pub async fn refill(args: &Args, dir: &Path) -> anyhow::Result<Row> {
    let mut sites = sites::start_with_window(args, dir, &["a", "b"]).await?;
    eprintln!("Measuring a site on new drives: writing {} versions.", args.objects);
    fill(&sites[0].server, BYTES, 0..args.objects).await?;
    until_equal(&sites[0]).await?;
    sites::kill(&sites[0]).await?;
    std::fs::remove_dir_all(dir.join("a/drives")).context("empty the drives")?;
    let started = Instant::now();
    let a = sites::again(&args.program, dir, sites.remove(0), &["--new-store"]).await?;
    while lacks_versions(&a).await? {
        ensure!(started.elapsed() < TIMEOUT, "A does not have everything back");
        tokio::time::sleep(SAMPLE).await;
    }
    let took = started.elapsed().as_secs_f64();
    for number in (0..args.objects).step_by(97) {
        read(&a, BYTES, number).await.context("an object did not come back")?;
    }
    let memory = process::memory(&a.server.pids)?;
    sites.push(a);
    sites::stop(sites).await?;
    let name = format!("a site on new drives has {} versions back", args.objects);
    Ok(Row::new(&name, "< 180 s", format!("{took:.0} s"), took).memory(memory))
}

/// Whether the site is resyncing, or has yet to notice that it must.
async fn lacks_versions(site: &Site) -> anyhow::Result<bool> {
    let metrics = scrape(site).await?;
    Ok(["Starting", "DataLost"].iter().any(|reason| metrics.sum("isthmus_site_degraded", reason).is_some()))
}
