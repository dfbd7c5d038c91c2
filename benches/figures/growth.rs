//! Measures how one store scales with the number of objects, connections and buckets.
use crate::Args;
use crate::client::{Connection, Server};
use crate::load::{self, Content, Work};
use crate::process::{self, Watch};
use crate::recovery::after_kill;
use crate::sites;
use crate::store::{self, CONNECTIONS, GET, LIST, Objects, PUT, Workload, fill};
use crate::table::Row;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use storage_drive::disk::space;

const BYTES: usize = 1 << 10;
const CACHED: &str = "GET 1 KiB, after all files were read";
const BUCKETS: u64 = 10_000;

/// Measures a store with as many objects as were asked for, in turns with one that has 10,000.
pub async fn objects(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let (mut rows, mut sites, mut stores) = (Vec::new(), Vec::new(), Vec::new());
    for (dir, count) in [(dir.join("large"), args.objects), (dir.join("small"), 10_000)] {
        let site = sites::start_with_window(args, &dir, &["solo"]).await?.remove(0);
        let room = space(&dir)?.0;
        eprintln!("Writing {count} objects.");
        fill(&site.server, BYTES, 0..count).await?;
        let (site, start) = after_kill(args, &dir, site, (BYTES, count)).await?;
        let each = room.saturating_sub(space(&dir)?.0) / count;
        rows.extend([start, Row::new("  disk space of an object", "3 KiB", format!("{each} bytes"), each as f64)]);
        stores.push((
            Server { name: format!("{count} objects"), ..site.server.clone() },
            Objects::from([(BYTES, count)]),
        ));
        sites.push(site);
    }
    for (name, workload) in [("GET 1 KiB", GET), (CACHED, GET), ("LIST, keys", LIST), ("PUT 1 KiB", PUT)] {
        if name == CACHED {
            read_files(dir);
        }
        let (workload, turns) = (Workload { name, goal: "", bytes: BYTES, ..workload }, args.span(10).as_secs() as u32);
        rows.extend(store::measure_in_turns(workload, &mut stores, turns, Duration::from_secs(1)).await?);
    }
    sites::stop(sites).await?;
    Ok(rows)
}

/// Brings the files into the page cache. Errors are ignored, because compaction deletes files meanwhile.
fn read_files(dir: &Path) {
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() { read_files(&path) } else { drop(std::fs::read(path)) }
    }
}

/// Measures with 1,000 connections, and over 10,000 buckets.
pub async fn crowd(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let sites = sites::start_with_window(args, dir, &["solo"]).await?;
    let (server, mut rows, mut objects) = (&sites[0].server, Vec::new(), Objects::new());
    for (name, workload) in [("PUT 4 KiB, 1,000 connections", PUT), ("GET 4 KiB, 1,000 connections", GET)] {
        let workload = Workload { name, goal: "", connections: 1_000, ..workload };
        rows.push(store::measure(workload, server, &mut objects, args.span(10)).await?);
    }
    for (name, step, rounds) in [("CreateBucket", Step::Make, 1), (PUT.name, Step::Put, 4), (GET.name, Step::Get, 4)] {
        let (work, count) = (Rc::new(InEachBucket(step, Content::new(PUT.bytes))), rounds * BUCKETS);
        let watch = Watch::start(&server.pids)?;
        load::counted(server, CONNECTIONS, count, work).await?;
        let used = watch.stop()?;
        let row = Row::rate(&format!("{name}, 10,000 buckets"), "", count as f64 / used.seconds, PUT.bytes);
        rows.push(row.used(used, count as usize).memory(process::memory(&server.pids)?));
    }
    sites::stop(sites).await?;
    Ok(rows)
}

enum Step {
    Make,
    Put,
    Get,
}

struct InEachBucket(Step, Content);

impl Work for InEachBucket {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        connection.bucket = format!("team-{}", number % BUCKETS);
        let (key, content) = (number.to_string(), self.1.of(number, PUT.bytes));
        match self.0 {
            Step::Make => connection.make_bucket().await,
            Step::Put => connection.put(&key, content).await,
            Step::Get => connection.get(&key, &content).await,
        }
    }
}
