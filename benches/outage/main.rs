//! Measures an outage between two replicators without drives: the time to detect it, the memory that a large backlog takes,
//! and the recovery. It asserts only that every version arrives.
//!
//! `cargo bench --bench outage [-- --queued N] [--dir DIR]`
//!
//! A TCP proxy cuts the connection. It hides congestion control, so `just wan` measures the rates over a distance.
mod pair;
mod synthetic;

use anyhow::{Context, ensure};
use isthmus_backend::fixture::complete;
use pair::{Pair, until};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use synthetic::{Sink, SyntheticStore};
use test_support::latency::LineState;

const FAR: Duration = Duration::from_millis(200);
/// How long each rate is measured.
const SPAN: Duration = Duration::from_secs(10);
/// How often memory is measured.
const SAMPLE: Duration = Duration::from_millis(100);

fn option<T: std::str::FromStr>(name: &str) -> Option<T> {
    let mut args = std::env::args().skip_while(|a| a != name);
    args.nth(1)?.parse().ok()
}

fn main() -> anyhow::Result<()> {
    let parent: PathBuf = option("--dir").unwrap_or_else(|| PathBuf::from(env!("CARGO_TARGET_TMPDIR")));
    let dir = tempfile::Builder::new().prefix("outage-").tempdir_in(&parent).context("make a directory")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        println!(
            "{cores} cores shared by both sites, their clients and the line; load {}; round trip by a delay proxy; \
             mutual TLS, journal on SQLite; {}",
            load.trim(),
            parent.display()
        );
        queue(dir.path(), option("--queued").unwrap_or(1_000_000)).await
    })
}

fn print(figure: &str, goal: &str, measured: &str) {
    println!("{figure:<52} {measured:<34} {goal}");
}

/// Starts two sites without drives.
async fn start(dir: &Path, state: LineState) -> anyhow::Result<(Pair, Arc<SyntheticStore>, Arc<Sink>)> {
    std::fs::create_dir_all(dir)?;
    let source = Arc::new(SyntheticStore::new());
    let destination = Arc::new(SyntheticStore::new());
    let sink = destination.sink.clone();
    let pair = Pair::start(dir, complete(source.clone()), complete(destination), state).await?;
    Ok((pair, source, sink))
}

/// Versions a second that the sink takes while more are always waiting.
async fn steady(sink: &Sink) -> f64 {
    // First let the windows fill.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let (began, before) = (Instant::now(), sink.taken.load(Ordering::Relaxed));
    tokio::time::sleep(SPAN).await;
    (sink.taken.load(Ordering::Relaxed) - before) as f64 / began.elapsed().as_secs_f64()
}

async fn queue(dir: &Path, queued: u64) -> anyhow::Result<()> {
    let (pair, source, sink) = start(dir, LineState::Up(FAR)).await?;
    let taken = || sink.taken.load(Ordering::Relaxed);
    source.commit(400_000);
    until("the first version", || taken() > 0).await?;
    let steady = steady(&sink).await;
    until("the rest", || taken() == 400_000).await?;
    until("an idle link", || pair.fra.report().is_drained()).await?;
    let base = resident_mib()?;

    // The cable is pulled while versions flow.
    source.commit(10_000);
    until("a few versions", || taken() > 400_000).await?;
    pair.wire.set(LineState::Silent);
    let noticed = until("the end of the line", || !pair.is_up()).await?;
    print("cable pulled: peer counts as down after", "≤ 5 s", &format!("{:.1} s", noticed.as_secs_f64()));
    let left = queued.saturating_sub(10_000);
    let mut peak = resident_mib()?;
    for _ in 0..100 {
        source.commit(left / 100);
        tokio::time::sleep(SAMPLE).await;
        peak = peak.max(resident_mib()?);
    }
    let all = 410_000 + left / 100 * 100;
    let behind = pair.fra.report().links.iter().filter_map(|l| l.backlog_versions).sum::<u64>();
    print("backlog shown behind the dead peer", "", &format!("{behind} versions"));
    print("memory of both sites while it grows", "< 64 MiB", &format!("{:+.0} MiB ({base:.0} before)", peak - base));

    let before = taken();
    pair.wire.set(LineState::Up(FAR));
    let resumed = until("the first version", || taken() > before).await?;
    print("cable back: first version after", "≤ 10 s", &format!("{:.1} s", resumed.as_secs_f64()));
    let (began, before, mut peak) = (Instant::now(), taken(), resident_mib()?);
    while taken() < all {
        tokio::time::sleep(SAMPLE).await;
        peak = peak.max(resident_mib()?);
    }
    let took = sink.last().map_or(Duration::ZERO, |at| at.duration_since(began));
    let drained = (all - before) as f64 / took.as_secs_f64();
    let measured = format!("{drained:.0}/s of {steady:.0}/s, {:.0} %", 100.0 * drained / steady);
    print(&format!("{queued} changes drained, 200 ms"), "≥ 80 % of steady", &measured);
    print("memory of both sites while it drains", "< 64 MiB", &format!("{:+.0} MiB", peak - base));

    // The peer's process ends and comes back.
    until("an idle link", || pair.fra.report().is_drained()).await?;
    pair.wire.set(LineState::Reset);
    let noticed = until("the end of the line", || !pair.is_up()).await?;
    tokio::time::sleep(Duration::from_secs(15)).await;
    source.commit(1);
    pair.wire.set(LineState::Up(FAR));
    let resumed = until("the version", || taken() > all).await?;
    let measured = format!("{:.1} s, {:.1} s", noticed.as_secs_f64(), resumed.as_secs_f64());
    print("peer ends, returns after 15 s: noticed, resumed", "≤ 5 s, ≤ 10 s", &measured);
    ensure!(taken() == all + 1, "{} versions arrived of {}", taken(), all + 1);
    pair.stop().await
}

/// Resident memory of this process.
fn resident_mib() -> anyhow::Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status").context("read the own status")?;
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:")).context("find VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
}
