//! Compares a mixed workload and listings on many objects with MinIO and SeaweedFS.
//!
//! Buckets are unversioned, and keys are in directories of 1,000, because both suit those stores best.
use crate::Args;
use crate::client::{Connection, Server};
use crate::load::{self, Content, Latencies, Work};
use crate::others::{Others, is_installed, patiently, run};
use crate::process::{self, Used, Watch};
use crate::sites;
use crate::store::{CONNECTIONS, STEP};
use crate::table::Row;
use anyhow::ensure;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::process::Command;

const BYTES: usize = 1 << 10;
const BUCKET: &str = "mixed";
const MINIO: &str = "MinIO, one drive";
const PER_DIRECTORY: u64 = 1_000;
const TURNS: u32 = 5;

#[derive(Clone, Copy)]
enum Phase {
    Fill,
    /// 45 % GET, 30 % HEAD, 15 % PUT and 10 % DELETE, which are the defaults of MinIO's `warp mixed`.
    Mixed,
    /// Pages of 1,000 keys that start at random keys.
    List,
}

struct Client {
    server: Server,
    objects: u64,
    content: Content,
    phase: Cell<Phase>,
    sent: Cell<u64>,
    /// The requests that were answered, or the keys that were listed.
    done: Cell<usize>,
    /// The keys that the mixed workload has written, and may delete.
    added: RefCell<VecDeque<String>>,
}

fn directory(object: u64) -> String {
    format!("{:05}", object / PER_DIRECTORY)
}

impl Work for Client {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        BUCKET.clone_into(&mut connection.bucket);
        let (phase, sent) = (self.phase.get(), self.sent.replace(self.sent.get() + 1));
        let object = if matches!(phase, Phase::Fill) { number } else { sent * STEP % self.objects };
        let key = format!("{}/{:03}", directory(object), object % PER_DIRECTORY);
        let (content, mut done) = (self.content.of(object % PER_DIRECTORY, BYTES), 1);
        match (phase, sent * 7 % 20) {
            // SeaweedFS fails writes while it creates the volumes of a bucket.
            (Phase::Fill, _) => patiently(async || connection.put(&key, content.clone()).await).await?,
            (Phase::List, _) => done = connection.list(&key).await?,
            (Phase::Mixed, 0..9) => connection.get(&key, &content).await?,
            (Phase::Mixed, 9..15) => ensure!(connection.has(&key).await?, "{key} is missing"),
            (Phase::Mixed, kind) => {
                let old = (kind >= 18).then(|| self.added.borrow_mut().pop_front()).flatten();
                if let Some(old) = old {
                    connection.delete(&old).await?;
                } else {
                    let new = format!("{key}-{sent}");
                    connection.put(&new, content).await?;
                    self.added.borrow_mut().push_back(new);
                }
            }
        }
        self.done.set(self.done.get() + done);
        Ok(())
    }
}

/// Creates the bucket, and writes the first `count` of its `objects`.
async fn fill(server: Server, count: u64, objects: u64) -> anyhow::Result<Rc<Client>> {
    eprintln!("Writing {count} objects to {}.", server.name);
    let mut connection = Connection::open(&server).await?;
    connection.bucket = BUCKET.into();
    connection.make_bucket().await?;
    let (sent, done, added) = Default::default();
    let (content, phase) = (Content::new(BYTES), Cell::new(Phase::Fill));
    let client = Rc::new(Client { server, objects, content, phase, sent, done, added });
    load::counted(&client.server, 128, count, client.clone()).await?;
    Ok(client)
}

/// Writes one directory through S3, and copies it on the drive, which is much faster. MinIO has no index, and its files do not
/// contain their key.
async fn fill_minio(server: Server, drive: &Path, objects: u64) -> anyhow::Result<Rc<Client>> {
    let client = fill(server, PER_DIRECTORY, objects).await?;
    for first in (PER_DIRECTORY..objects).step_by(PER_DIRECTORY as usize) {
        run(Command::new("cp").args(["-r", &directory(0), &directory(first)]).current_dir(drive.join(BUCKET))).await?;
    }
    Ok(client)
}

/// Measures every store with one drive, and isthmus also with as many drives as were asked for.
pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let (mut sites, mut others, mut clients) = (Vec::new(), Others::default(), Vec::new());
    for drives in std::collections::BTreeSet::from([1, args.drives]) {
        let site = sites::start(&Args { drives, ..args.clone() }, &dir.join(drives.to_string()), &["solo"]).await?;
        let server = Server { name: format!("isthmus, drives: {drives}"), ..site[0].server.clone() };
        clients.push(fill(server, args.objects, args.objects).await?);
        sites.extend(site);
    }
    if is_installed("weed") {
        others.seaweedfs(dir).await?;
        clients.push(fill(others.servers.remove(0), args.objects, args.objects).await?);
    }
    if is_installed("minio") {
        others.minio_on(dir, MINIO, "minio").await?;
        clients.push(fill_minio(others.servers.remove(0), &dir.join("minio"), args.objects).await?);
    }
    run(Command::new("sync").arg("-f").arg(dir)).await?;
    let mut rows = Vec::new();
    for (name, phase) in [("mixed requests", Phase::Mixed), ("LIST, keys", Phase::List)] {
        let name = format!("{name}, {} objects, one drive", args.objects);
        rows.extend(in_turns(&name, phase, &clients, args.span(10) / TURNS).await?);
    }
    sites::stop(sites).await?;
    Ok(rows)
}

async fn in_turns(name: &str, phase: Phase, clients: &[Rc<Client>], turn: Duration) -> anyhow::Result<Vec<Row>> {
    eprintln!("Measuring {name}.");
    let mut totals: Vec<(Latencies, Used, usize)> = clients.iter().map(|_| Default::default()).collect();
    for _ in 0..TURNS {
        for (client, (latencies, used, done)) in clients.iter().zip(&mut totals) {
            client.phase.set(phase);
            client.done.set(0);
            // MinIO goes on listing in the background, which would slow the next store down.
            let idle = clients.iter().filter(|other| other.server.name == MINIO && client.server.name != MINIO);
            let idle: Vec<_> = idle.flat_map(|other| &other.server.pids).map(u32::to_string).collect();
            signal("-STOP", &idle).await?;
            let watch = Watch::start(&client.server.pids)?;
            latencies.append(load::closed(&client.server, CONNECTIONS, turn, client.clone()).await?.0);
            (*used, *done) = (used.and(watch.stop()?), *done + client.done.get());
            signal("-CONT", &idle).await?;
        }
    }
    let mut rows: Vec<Row> = Vec::new();
    for (client, (mut latencies, used, done)) in clients.iter().zip(totals) {
        let row = Row::rate(name, "", done as f64 / used.seconds, BYTES).latencies(&mut latencies).used(used, done);
        let row = row.memory(process::memory(&client.server.pids)?);
        rows.push(if let Some(first) = rows.first() { row.beside(&client.server.name, first) } else { row });
    }
    Ok(rows)
}

async fn signal(name: &str, pids: &[String]) -> anyhow::Result<()> {
    if pids.is_empty() { Ok(()) } else { run(Command::new("kill").arg(name).args(pids)).await.map(drop) }
}
