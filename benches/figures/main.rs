//! Runs the benchmarks in `docs/reference/benchmarks.md` against real processes, including other object stores:
//! `just bench`, or `cargo bench --bench figures`.
//!
//! It starts `isthmus serve` (8 drives, 4+4, in one directory, fsync on) and sends it S3 requests from a lightweight
//! client, which shares the cores with the server. It prints results, targets and conditions, and asserts only that the
//! data read equals the data written.
mod bare;
mod client;
mod conditions;
mod encryption;
mod events;
mod foreign;
mod growth;
mod load;
mod metrics;
mod migration;
mod mixed;
mod others;
mod overwrite;
mod pools;
mod process;
mod recovery;
mod replication;
mod restore;
mod sites;
mod soak;
mod store;
mod table;
mod tools;

use anyhow::Context;
use clap::{Parser, ValueEnum};
use client::Server;
use conditions::Conditions;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use store::Verb;
use table::Row;

/// Which figures can be asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Figure {
    Put4k,
    Get4k,
    Floor,
    GetOne,
    List,
    Put64m,
    Get64m,
    Burst,
    Replication,
    Foreign,
    Migration,
    Events,
    Encryption,
    Restart,
    Refill,
    Restore,
    Growth,
    Crowd,
    Pools,
    Drain,
    Mixed,
    /// Only when asked for: it fills the file system of --dir.
    Overwrite,
    /// The soak test, which runs only when asked for, and alone.
    Soak,
    /// The soak test's mix at full load for 20 minutes. It runs only when asked for, and alone.
    Sustained,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Table,
    Json,
}

/// Measures what the README promises; prints, asserts nothing.
#[derive(Parser, Clone, Debug)]
#[command(name = "figures")]
struct Args {
    /// Only these figures; may stand several times. All of them otherwise.
    #[arg(long, value_enum, value_name = "NAME")]
    only: Vec<Figure>,
    /// Seconds of each measurement; otherwise 5 or 10, 60 for replication, 900 for overwrites and 3,600 for the soak test.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=604_800))]
    seconds: Option<u64>,
    /// Objects that a site holds when it is killed, is restored or loses its drives, and has grown.
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    objects: u64,
    /// Drives of a site.
    #[arg(long, value_name = "N", default_value_t = 8)]
    drives: usize,
    /// Measure Ceph's gateway too, in a Debian that the first run makes below this folder (root, debootstrap, 1.5 GB).
    #[arg(long, value_name = "FOLDER")]
    ceph: Option<PathBuf>,
    /// Where the drives stand, in a directory of its own that is removed again; must be on a disk. The
    /// build's target directory otherwise.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Another program to measure than the one built with this.
    #[arg(long, value_name = "FILE", default_value = env!("CARGO_BIN_EXE_isthmus"), hide_default_value = true)]
    program: PathBuf,
    /// Another build to measure beside it, as one store and in bursts; may stand several times.
    #[arg(long, value_name = "FILE")]
    beside: Vec<PathBuf>,
    /// How to print the result.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    /// Be the bare server at this address; the benchmark starts itself so.
    #[arg(long, hide = true)]
    bare: Option<SocketAddr>,
    /// What `cargo bench` passes.
    #[arg(long, hide = true)]
    bench: bool,
    #[command(flatten)]
    soak: soak::Options,
}

impl Args {
    fn wants(&self, figure: Figure) -> bool {
        self.only.is_empty() && figure != Figure::Overwrite || self.only.contains(&figure)
    }
    fn span(&self, default: u64) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(default))
    }
    /// The other builds by name, each with the same arguments.
    fn other_builds(&self) -> impl Iterator<Item = (String, Args)> {
        self.beside.iter().map(|file| (file.display().to_string(), Args { program: file.clone(), ..self.clone() }))
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    if let Some(address) = args.bare {
        bare::serve(address)?;
        return Ok(ExitCode::SUCCESS);
    }
    // One thread, so that the client takes little from the cores it shares with the servers.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the client")?;
    runtime.block_on(run(&args))
}

async fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let parent = args.dir.clone().unwrap_or_else(|| PathBuf::from(env!("CARGO_TARGET_TMPDIR")));
    let dir = tempfile::Builder::new()
        .prefix("figures-")
        .tempdir_in(&parent)
        .with_context(|| format!("make a directory in {}", parent.display()))?;
    if args.only.contains(&Figure::Soak) {
        anyhow::ensure!(args.only.len() == 1, "the soak test runs alone; remove the other --only options");
        return soak::run(args, dir.path()).await;
    }
    if args.only.contains(&Figure::Sustained) {
        anyhow::ensure!(args.only.len() == 1, "the sustained load runs alone; remove the other --only options");
        return soak::run_sustained(args, dir.path()).await;
    }
    let conditions = Conditions::measure(dir.path(), args.drives).context("look at the machine")?;
    if args.output == Format::Table {
        println!("{conditions}");
    }
    let mut rows = stores(args, &dir.path().join("one")).await?;
    if args.wants(Figure::Burst) {
        rows.extend(bursts(args, &dir.path().join("burst")).await?);
    }
    if args.wants(Figure::Replication) {
        let sites = sites::start_with_window(args, &dir.path().join("two"), &["a", "b"]).await?;
        rows.extend(replication::measure(&sites[0], &sites[1], args.span(60)).await?);
        sites::stop(sites).await?;
    }
    if args.wants(Figure::Restart) {
        rows.push(recovery::restart(args, &dir.path().join("killed")).await?);
    }
    if args.wants(Figure::Refill) {
        rows.push(recovery::refill(args, &dir.path().join("emptied")).await?);
    }
    if args.wants(Figure::Restore) {
        rows.extend(restore::measure(args, &dir.path().join("restored")).await?);
    }
    if args.wants(Figure::Foreign) {
        rows.extend(foreign::measure(args, &dir.path().join("foreign")).await?);
    }
    if args.wants(Figure::Migration) {
        rows.extend(migration::measure(args, &dir.path().join("migration")).await?);
    }
    if args.wants(Figure::Events) {
        rows.extend(events::measure(args, &dir.path().join("events")).await?);
    }
    if args.wants(Figure::Encryption) {
        rows.extend(encryption::measure(args, &dir.path().join("encryption")).await?);
    }
    if args.wants(Figure::Growth) {
        rows.extend(growth::objects(args, &dir.path().join("grown")).await?);
    }
    if args.wants(Figure::Crowd) {
        rows.extend(growth::crowd(args, &dir.path().join("crowded")).await?);
    }
    if args.wants(Figure::Pools) {
        rows.extend(pools::requests(args, &dir.path().join("pools")).await?);
    }
    if args.wants(Figure::Drain) {
        rows.extend(pools::drain(args, &dir.path().join("drain")).await?);
    }
    if args.wants(Figure::Mixed) {
        rows.extend(mixed::measure(args, &dir.path().join("mixed")).await?);
    }
    if args.wants(Figure::Overwrite) {
        anyhow::ensure!(args.dir.is_some(), "overwrites fill a file system: name a small one with --dir");
        rows.extend(overwrite::measure(args, &dir.path().join("full")).await?);
    }
    match args.output {
        Format::Table => println!("{}", table::text(&rows)),
        Format::Json => println!("{}", serde_json::json!({"conditions": conditions, "figures": rows})),
    }
    Ok(ExitCode::SUCCESS)
}

/// Each figure of one store: ours, and the others beside it.
async fn stores(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let wanted: Vec<_> = store::WORKLOADS.into_iter().filter(|(figure, _)| args.wants(*figure)).collect();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let mut sites = sites::start_with_window(args, &dir.join("ours"), &["solo"]).await?;
    let mut servers = vec![sites[0].server.clone()];
    for (number, (name, args)) in args.other_builds().enumerate() {
        sites.extend(sites::start_with_window(&args, &dir.join(number.to_string()), &["solo"]).await?);
        servers.push(Server { name, ..sites[1 + number].server.clone() });
    }
    let others = others::Others::start(&dir.join("others"), args.ceph.as_deref()).await?;
    servers.extend(others.servers.iter().cloned());
    let mut stores: Vec<_> = servers.into_iter().map(|server| (server, store::Objects::new())).collect();
    let mut bare = others.bare.clone().map(|server| (server, store::Objects::new()));
    let mut rows = Vec::new();
    for (_, workload) in wanted {
        // The bare server only writes and reads objects.
        let bare = bare.as_mut().filter(|_| !matches!(workload.verb, Verb::List | Verb::Nothing));
        let span = args.span(10);
        let turn_seconds = match (workload.bytes, workload.verb) {
            (store::SMALL, _) => 1,
            (_, Verb::Put) => 2,
            _ => span.as_secs(),
        };
        let turns = (span.as_secs() / turn_seconds).max(1) as u32;
        rows.extend(store::measure_in_turns(workload, stores.iter_mut().chain(bare), turns, span / turns).await?);
    }
    drop(others);
    sites::stop(sites).await?;
    std::fs::remove_dir_all(dir)?;
    Ok(rows)
}

/// Bursts from one site to another, by a rule, by other builds and by rclone; and the lag between quiet sites.
async fn bursts(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let (sites, mut rows) = (sites::start_with_window(args, dir, &["a", "b"]).await?, Vec::new());
    let mut of_builds = Vec::new();
    for (number, (name, args)) in args.other_builds().enumerate() {
        of_builds.push((name, sites::start_with_window(&args, &dir.join(number.to_string()), &["a", "b"]).await?));
    }
    for (objects, goal) in [((store::SMALL, 20_000), "≥ 2,000/s, 0.8 ms"), ((1 << 20, 1_000), "≥ 200 MB/s, 300 MB")]
    {
        let ours = replication::burst(&sites[0], &sites[1], objects, goal).await?;
        rows.push(ours.clone());
        for (name, sites) in &of_builds {
            rows.push(replication::burst(&sites[0], &sites[1], objects, goal).await?.beside(name, &ours));
        }
        if others::is_installed("rclone") {
            rows.push(foreign::burst(args, &dir.join("rclone"), objects).await?.beside("a loop of rclone sync", &ours));
        }
    }
    sites::stop(of_builds.into_iter().flat_map(|(_, sites)| sites).collect()).await?;
    let lag = ("two sites: lag at 20 PUT/s", "p99 17 ms");
    rows.push(replication::quiet_lag(&sites[0].server, &sites[1], lag, args.span(10)).await?);
    sites::stop(sites).await?;
    Ok(rows)
}
