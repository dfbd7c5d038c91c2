//! `isthmus demo`: starts three sites on this machine, uploads files, kills one site halfway, switches the active
//! site under a client, compares all sites version by version over S3, and finally wipes the bucket and restores it.
//!
//! It runs real processes and uses only public interfaces: configuration files, resources, S3 and the status report.
pub mod compare;
mod failover;
mod files;
pub mod load;
mod nodes;
mod ports;
pub mod sites;
mod steps;
pub mod verdict;
mod wipe;

use crate::shared::output::{self, Format};
use anyhow::Context;
use files::Files;
use isthmus_support::exit;
use load::Load;
use sites::{Site, Sites};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use steps::Steps;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use verdict::{Lag, Verdict};

/// Bucket that the demo writes to.
pub const BUCKET: &str = "demo";
/// How long the sites may take to agree after the last write.
const CONVERGE: Duration = Duration::from_mins(2);
/// How often the lag of every link is sampled.
const SAMPLE: Duration = Duration::from_millis(200);
/// The number of steps that the demo of three sites prints.
const STEPS: usize = 8;

/// Arguments of `isthmus demo`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Upload the files in this directory, up to 1,500 files and 200 MiB, skipping `.git` and build output. By default,
    /// the demo takes a smaller sample of the current directory, or generates files if it finds none.
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Run one store on this many nodes (3 to 8) instead of three sites, and kill its primary.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = node_count)]
    nodes: usize,
    /// Leave the sites running and print how to reach them.
    #[arg(long)]
    keep: bool,
    /// Choose the output format; `json` prints one object on the last line.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// Parses `--nodes`. Each node gets two drives.
fn node_count(text: &str) -> anyhow::Result<usize> {
    let count: usize = text.parse()?;
    if count != 1 {
        storage_cluster::Layout::new(count, 2, None)?;
    }
    Ok(count)
}

/// Runs the demo. Exit code 0 only if all sites are identical.
///
/// # Errors
/// When the sites cannot be started or reached.
pub async fn run(args: Args) -> anyhow::Result<u8> {
    let started = Instant::now();
    let files = Files::choose(args.from.as_deref())?;
    if args.nodes > 1 {
        return Box::pin(nodes::run(&args, &files, started)).await;
    }

    let (steps, display) = Steps::display(STEPS, started);
    steps.begin(format_args!("Starting three sites in a full mesh, with {}.", files.summary()));
    let mut sites = Sites::start().await.context("cannot start the three sites")?;
    let played = run_scenario(&mut sites, &files, &steps, started).await;
    drop(display);

    let played = played.inspect(|verdict| verdict.print(args.output));
    let is_clean = played.as_ref().is_ok_and(|verdict| verdict.has_converged);
    if args.keep && played.is_ok() {
        sites.keep(is_clean).await?
    } else {
        sites.stop(is_clean).await?
    }
    played.map(|_| if is_clean { exit::OK } else { exit::DEGRADED })
}

/// Waits for Ctrl-C, SIGTERM or a closed terminal. Each would otherwise end the demo, and leave its servers running.
async fn until_ended() -> anyhow::Result<()> {
    let listen = |kind| signal(kind).context("cannot wait for Ctrl-C");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    Ok(())
}

async fn run_scenario(sites: &mut Sites, files: &Files, steps: &Steps, started: Instant) -> anyhow::Result<Verdict> {
    let watched = CancellationToken::new();
    let watch = watch_lag(sites, steps.clone(), watched.clone());
    let load = Load::with_steps(files.inputs.clone(), steps.clone());

    steps.begin(format_args!("Writing to all three sites concurrently."));
    load.first_half(sites).await.context("cannot upload the first half of the files")?;

    steps.begin(format_args!("Killing site {} with SIGKILL; writes continue at the other sites.", sites.last().name));
    sites.kill_last().await?;
    load.second_half(&sites.all()[..2]).await.context("cannot upload the second half of the files")?;

    steps.begin(format_args!("Restarting site {}, and waiting until it has caught up.", sites.last().name));
    sites.restart_last().await.context("cannot restart the killed site")?;
    let back = Instant::now();
    sites.until_drained(CONVERGE).await?;
    let catch_up = back.elapsed();
    // Versions written on the returned site must be replicated too.
    load.after_return(sites.last()).await.context("cannot write to the restarted site")?;

    let client = Box::pin(failover::switch(sites.all(), steps)).await.context("cannot fail over")?;
    sites.until_drained(CONVERGE).await?;
    watched.cancel();
    let lag = watch.await.unwrap_or_default();

    steps.begin(format_args!("Comparing all sites version by version."));
    let (comparison, objects) =
        compare::all_with_contents(sites.all(), steps).await.context("cannot compare the sites")?;

    // Sites that differ are left as they are, for debugging.
    let mut restored_objects = None;
    if comparison.is_equal() {
        Box::pin(wipe::and_restore(sites, &objects, steps)).await.context("cannot restore the wiped bucket")?;
        restored_objects = Some(objects.len());
    }

    let mut verdict = Verdict::new(&comparison, lag, catch_up, started.elapsed()).with_failover(client);
    verdict.restored_objects = restored_objects;
    Ok(verdict)
}

/// Starts a task that samples the lag of every link and shows it, until `stop` is cancelled.
fn watch_lag(sites: &Sites, steps: Steps, stop: CancellationToken) -> tokio::task::JoinHandle<Lag> {
    let away = sites.away();
    let sites: Vec<Site> = sites.all().to_vec();
    tokio::spawn(async move {
        let mut lag = Lag::default();
        let mut tick = tokio::time::interval(SAMPLE);
        while stop.run_until_cancelled(tick.tick()).await.is_some() {
            let mut links = Vec::new();
            for site in &sites {
                let Ok(report) = site.status().await else { continue };
                let away = away.lock().expect("no panic while held").clone();
                for link in report.links {
                    // The lag of links from or to a killed site is shown, but is not part of the verdict's figures.
                    let has_killed_end = away.as_ref().is_some_and(|name| *name == site.name || *name == link.peer);
                    if !has_killed_end {
                        lag.samples.extend(link.lag_seconds);
                    }
                    links.push((link.peer, link.lag_seconds));
                }
            }
            steps.show_lag(lag_by_destination(&links));
        }
        steps.show_lag(String::new());
        lag
    })
}

/// Describes how far each site is behind, given the destination and the lag of every link. All six links would not fit
/// into 80 columns.
fn lag_by_destination(links: &[(String, Option<f64>)]) -> String {
    let mut longest: BTreeMap<&str, Option<f64>> = BTreeMap::new();
    for (peer, seconds) in links {
        // If the lag of one link is unknown, so is the longest.
        let so_far = longest.entry(peer).or_insert(*seconds);
        *so_far = so_far.zip(*seconds).map(|(a, b)| a.max(b));
    }
    if longest.is_empty() {
        return String::new();
    }

    let sites = longest.iter().map(|(name, seconds)| format!("{name} {}", seconds.map_or("?".into(), output::seconds)));
    format!("lag: {}", Vec::from_iter(sites).join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_as_far_behind_as_its_slowest_link() {
        let links = [("waw", Some(3.0)), ("ams", Some(0.1)), ("waw", Some(0.5)), ("ams", None), ("fra", Some(0.0))];
        let links = links.map(|(peer, seconds)| (peer.to_owned(), seconds));
        assert_eq!(lag_by_destination(&links), "lag: ams ?, fra 0.0s, waw 3.0s");
        assert_eq!(lag_by_destination(&[]), "");
    }
}
