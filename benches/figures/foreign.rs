//! Compares replication to an external S3 target with rclone and mc. The target is a single-drive isthmus site, which
//! leaves most of the CPU to the sender and counts the requests.
use crate::Args;
use crate::metrics::scrape;
use crate::process::Watch;
use crate::replication::{quiet_lag, until_equal, write_burst};
use crate::sites::{self, ACCESS_KEY, API, SECRET_KEY, Site};
use crate::store::{SMALL, fill};
use crate::table::Row;
use crate::tools::{Tool, rclone};
use anyhow::ensure;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

/// The size and number of the objects.
const BUCKETS: [(usize, u64); 2] = [(SMALL, 12_000), (1 << 20, 800)];
pub const GOAL: &str = "as fast as the best tool";
const SAMPLE: Duration = Duration::from_millis(50);
/// Longest time until the first object arrives.
const TIMEOUT: Duration = Duration::from_mins(1);

pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    let tools = Tool::installed();
    for (bytes, count) in BUCKETS {
        let name = format!("to S3, {} KiB", bytes >> 10);
        eprintln!("Measuring a copy {name}.");
        let source = sites::start(args, dir, &["source"]).await?.remove(0);
        fill(&source.server, bytes, 0..count).await?;
        let copy = Copy { name: &name, bytes, count, span: args.span(5) };
        let mut beside = Vec::new();
        for tool in &tools {
            let target = target(args, &dir.join(format!("tool{}", beside.len()))).await?;
            let child = tool.copy(dir, source.server.s3, target.server.s3).spawn()?;
            let pids: Vec<u32> = child.id().into_iter().chain(source.server.pids.clone()).collect();
            beside.push((tool.name(), copy.watch(&pids, &target).await?));
            drop(child);
            sites::kill(&target).await?;
        }
        let target = target(args, &dir.join("rule")).await?;
        write_peer(&dir.join("source"), target.server.s3, "AWS")?;
        sites::write_rule(&dir.join("source"), "source", "external")?;
        let ours = copy.watch(&source.server.pids, &target).await?;
        rows.push(ours.clone());
        rows.extend(beside.into_iter().map(|(program, row)| row.beside(&program, &ours)));
        if bytes == SMALL {
            until_equal(&source).await?;
            rows.push(quiet_lag(&source.server, &target, ("  lag at 20 PUT/s", "p99 < 0.5 s"), args.span(10)).await?);
        }
        sites::kill(&source).await?;
        sites::kill(&target).await?;
        fs::remove_dir_all(dir)?;
    }
    Ok(rows)
}

/// What [`crate::replication::burst`] measures, with `rclone sync` run again and again instead of a rule.
pub async fn burst(args: &Args, dir: &Path, (bytes, count): (usize, u64)) -> anyhow::Result<Row> {
    let a = sites::start(args, &dir.join("a"), &["a"]).await?.remove(0);
    let b = sites::start(args, &dir.join("b"), &["b"]).await?.remove(0);
    let started = Instant::now();
    let copying = async {
        while requests(&b).await?.0 < count as f64 {
            let ended = rclone(a.server.s3, b.server.s3).args(["--transfers", "16", "--size-only"]).status().await?;
            ensure!(ended.success() && started.elapsed() < 10 * TIMEOUT, "rclone does not copy everything");
        }
        Ok(())
    };
    tokio::try_join!(write_burst(&a.server, bytes, count), copying)?;
    let row = Row::rate("", "", count as f64 / started.elapsed().as_secs_f64(), bytes);
    sites::stop(vec![a, b]).await?;
    fs::remove_dir_all(dir)?;
    Ok(row)
}

struct Copy<'a> {
    name: &'a str,
    bytes: usize,
    count: u64,
    span: Duration,
}

impl Copy<'_> {
    /// Measures these processes from the first objects at the target on, until it has all or the time is over.
    async fn watch(&self, pids: &[u32], target: &Site) -> anyhow::Result<Row> {
        let until = async |objects: f64, at_most: Duration| {
            let started = Instant::now();
            loop {
                let counted = requests(target).await?;
                if counted.0 >= objects || started.elapsed() > at_most {
                    return anyhow::Ok(counted);
                }
                tokio::time::sleep(SAMPLE).await;
            }
        };
        // The canaries of a link come first.
        let (first, watch) = (until(8.0, TIMEOUT).await?, Watch::start(pids)?);
        let (last, used) = (until(self.count as f64, self.span).await?, watch.stop()?);
        let objects = last.0 - first.0;
        ensure!(objects > 0.0, "nothing arrives at the endpoint");
        let mut row = Row::rate(self.name, GOAL, objects / used.seconds, self.bytes);
        row.measured += &format!(", {:.1} requests each", (last.1 - first.1) / objects);
        Ok(row.used(used, objects as usize))
    }
}

/// The PUTs that a site has answered, and all requests.
async fn requests(site: &Site) -> anyhow::Result<(f64, f64)> {
    let scraped = scrape(site).await?;
    Ok(["\"PutObject\"", ""].map(|label| scraped.sum("isthmus_store_requests_total", label).unwrap_or(0.0)).into())
}

/// Starts an empty endpoint.
async fn target(args: &Args, dir: &Path) -> anyhow::Result<Site> {
    Ok(sites::start(&Args { drives: 1, ..args.clone() }, dir, &["target"]).await?.remove(0))
}

/// Gives the site in `dir` a Peer named `external` for the endpoint.
pub fn write_peer(dir: &Path, at: SocketAddr, dialect: &str) -> std::io::Result<()> {
    let keys = dir.join("refs/secrets/keys");
    fs::create_dir_all(&keys)?;
    fs::write(keys.join("accessKeyId"), ACCESS_KEY)?;
    fs::write(keys.join("secretAccessKey"), SECRET_KEY)?;
    let s3 = format!("{{endpoint: \"http://{at}\", dialect: {dialect}, credentialsSecretRef: {{name: keys}}}}");
    let peer = format!("{API}\nkind: Peer\nmetadata: {{name: external}}\nspec: {{type: S3, s3: {s3}}}\n");
    fs::write(dir.join("rules/peer.yaml"), peer)
}
