//! Benchmarks a single store: writing, reading and listing small and large objects.
use crate::Figure;
use crate::client::{Connection, Server};
use crate::load::{self, Content, Latencies, Work};
use crate::process::{self, Memory, Used, Watch};
use crate::table::Row;
use anyhow::Context;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// What is measured for one figure.
#[derive(Clone, Copy)]
pub struct Workload {
    pub name: &'static str,
    pub goal: &'static str,
    pub verb: Verb,
    pub bytes: usize,
    pub connections: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Put,
    Get,
    /// Reads each object once, however long that takes. A store that writes past the kernel's cache reads from the disk then.
    GetEach,
    /// A page of 1,000 keys; keys are counted, not pages.
    List,
    /// HEAD of the bucket: connection, signature and access check, but no drive. No read can be faster.
    Nothing,
}

pub const SMALL: usize = 4 << 10;
pub const LARGE: usize = 64 << 20;
pub const CONNECTIONS: usize = 16;
/// A prime step reaches all objects, in an order that no cache can predict.
pub const STEP: u64 = 2_654_435_761;

pub const PUT: Workload =
    Workload {
        name: "PUT 4 KiB", goal: "≥ 5,000/s, 0.30 ms", verb: Verb::Put, bytes: SMALL, connections: CONNECTIONS
    };
pub const GET: Workload = Workload { name: "GET 4 KiB", goal: "≥ 15,000/s, 0.10 ms", verb: Verb::Get, ..PUT };
pub const LIST: Workload = Workload { name: "LIST, keys", goal: "≥ 400,000/s", verb: Verb::List, ..PUT };
const PUT_LARGE: Workload =
    Workload { name: "PUT 64 MiB, 4 connections", goal: "≥ 500 MB/s", bytes: LARGE, connections: 4, ..PUT };

pub const WORKLOADS: [(Figure, Workload); 8] = [
    (Figure::Put4k, PUT),
    (Figure::Get4k, GET),
    (Figure::Floor, Workload { name: "HEAD of a bucket, asks no drive", goal: "", verb: Verb::Nothing, ..GET }),
    (Figure::GetOne, Workload { name: "GET 4 KiB, 1 connection", goal: "median < 1 ms", connections: 1, ..GET }),
    (Figure::List, LIST),
    (Figure::Put64m, PUT_LARGE),
    (Figure::Get64m, Workload { name: "GET 64 MiB, first time", goal: "", verb: Verb::GetEach, ..PUT_LARGE }),
    (Figure::Get64m, Workload { name: "GET 64 MiB, again", goal: "≥ 2,500 MB/s", verb: Verb::Get, ..PUT_LARGE }),
];

/// How many objects of each size are in the store; they are numbered from 0.
pub type Objects = BTreeMap<usize, u64>;

/// Name of object `number` among those of a size.
pub fn key(bytes: usize, number: u64) -> String {
    format!("{bytes}/{number:08}")
}

struct Run {
    verb: Verb,
    bytes: usize,
    content: Content,
    /// Number of objects in the store before the run.
    known: u64,
    /// Requests of earlier turns; reads go on where those ended.
    earlier: u64,
    /// Objects that were written, read or listed.
    done: Cell<usize>,
}

impl Run {
    fn new(verb: Verb, bytes: usize, known: u64, earlier: u64) -> Rc<Run> {
        Rc::new(Run { verb, bytes, content: Content::new(bytes), known, earlier, done: Cell::new(0) })
    }
}

impl Work for Run {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        let number =
            if self.verb == Verb::Put { self.known + number } else { (self.earlier + number) * STEP % self.known };
        let (key, content) = (key(self.bytes, number), self.content.of(number, self.bytes));
        let done = match self.verb {
            Verb::Put => connection.put(&key, content).await.map(|()| 1)?,
            Verb::Get | Verb::GetEach => connection.get(&key, &content).await.map(|()| 1)?,
            Verb::List => connection.list(&key).await?,
            Verb::Nothing => connection.has("").await?.into(),
        };
        self.done.set(self.done.get() + done);
        Ok(())
    }
}

/// Writes the objects of a size with these numbers.
pub async fn fill(server: &Server, bytes: usize, numbers: Range<u64>) -> anyhow::Result<()> {
    let count = numbers.end.saturating_sub(numbers.start);
    // Long fills only prepare a measurement, and more connections share more syncs.
    let connections = if count >= 100_000 { 128 } else { CONNECTIONS };
    load::counted(server, connections, count, Run::new(Verb::Put, bytes, numbers.start, 0)).await
}

/// A server and the objects that it holds.
pub type Measured = (Server, Objects);

/// Measures one workload on each server, and compares the others with the first. The servers take `turns` turns of length
/// `turn` each, so that all meet the same load of the host.
pub async fn measure_in_turns(
    workload: Workload,
    servers: impl IntoIterator<Item = &mut Measured>,
    turns: u32,
    turn: Duration,
) -> anyhow::Result<Vec<Row>> {
    eprintln!("Measuring {}.", workload.name);
    let mut totals: Vec<_> = servers.into_iter().map(|measured| (measured, Total::default())).collect();
    for _ in 0..turns {
        for ((server, objects), total) in &mut totals {
            total.add_turn(workload, server, objects, turn).await?;
        }
    }
    let mut rows = totals.into_iter().map(|((server, _), total)| (server, total.row(workload)));
    let (_, first) = rows.next().context("at least one server is measured")?;
    let others = rows.map(|(server, row)| row.beside(&server.name, &first));
    Ok([first.clone()].into_iter().chain(others).collect())
}

/// Measures one workload for `span`.
pub async fn measure(
    workload: Workload,
    server: &Server,
    objects: &mut Objects,
    span: Duration,
) -> anyhow::Result<Row> {
    eprintln!("Measuring {} of {}.", workload.name, server.name);
    let mut total = Total::default();
    total.add_turn(workload, server, objects, span).await?;
    Ok(total.row(workload))
}

/// All turns of one server together.
#[derive(Default)]
struct Total {
    latencies: Latencies,
    took: Duration,
    used: Used,
    done: usize,
    memory: Memory,
}

impl Total {
    async fn add_turn(
        &mut self,
        Workload { verb, bytes, connections, .. }: Workload,
        server: &Server,
        objects: &mut Objects,
        span: Duration,
    ) -> anyhow::Result<()> {
        let known = objects.entry(bytes).or_default();
        let needed = if bytes > SMALL { 4 } else { 5_000 };
        if verb != Verb::Put && *known < needed {
            fill(server, bytes, *known..needed).await?;
            *known = needed;
        }
        let run = Run::new(verb, bytes, *known, self.latencies.count() as u64);
        let watch = Watch::start(&server.pids)?;
        let (latencies, took) = match verb {
            Verb::GetEach => {
                load::counted(server, connections, *known, run.clone()).await?;
                (Latencies::default(), Duration::from_secs_f64(watch.stop()?.seconds))
            }
            _ => load::closed(server, connections, span, run.clone()).await?,
        };
        self.used = self.used.and(watch.stop()?);
        if verb == Verb::Put {
            *known += run.done.get() as u64;
        }
        let memory = process::memory(&server.pids)?;
        self.memory = Memory { peak: memory.peak.max(self.memory.peak), ..memory };
        self.latencies.append(latencies);
        self.took += took;
        self.done += run.done.get();
        Ok(())
    }

    fn row(mut self, Workload { name, goal, bytes, .. }: Workload) -> Row {
        let row = Row::rate(name, goal, self.done as f64 / self.took.as_secs_f64(), bytes);
        row.latencies(&mut self.latencies).used(self.used, self.done).memory(self.memory)
    }
}
