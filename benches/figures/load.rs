//! A load generator that runs either closed-loop or at a fixed rate, generates object data and measures latencies.
use crate::client::{Connection, Server};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::LocalSet;

/// Latencies of requests, in microseconds.
#[derive(Debug, Default)]
pub struct Latencies(Vec<u32>);

impl Latencies {
    pub fn add(&mut self, took: Duration) {
        self.0.push(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
    }
    pub fn append(&mut self, more: Latencies) {
        self.0.extend(more.0);
    }
    pub fn count(&self) -> usize {
        self.0.len()
    }
    /// The latency that a `share` of all requests did not exceed, in milliseconds; `None`: there were no requests.
    pub fn quantile(&mut self, share: f64) -> Option<f64> {
        self.0.sort_unstable();
        let last = self.0.len().checked_sub(1)?;
        Some(f64::from(self.0[(last as f64 * share).round() as usize]) / 1000.0)
    }
}

/// Returns random bytes that depend only on `seed`. They do not compress and do not resemble those of another seed, so
/// replication has to send all of them.
pub fn noise(seed: impl Hash, bytes: usize) -> Bytes {
    // The generator is xorshift64*, whose state must not be zero.
    let mut state = BuildHasherDefault::<DefaultHasher>::default().hash_one(seed) | 1;
    let words = bytes.div_ceil(8);
    let mut block = Vec::with_capacity(words * 8);
    for _ in 0..words {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        block.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    block.truncate(bytes);
    block.into()
}

/// Bytes of objects. Each object is a part of one random block, so a read can be checked without keeping the objects.
/// Parts of 64 KiB or more would replicate between sites as deltas, so use [`noise`] for such objects.
#[derive(Clone)]
pub struct Content(Bytes);

impl Content {
    /// Number of distinct parts of the block.
    const WINDOWS: usize = 4096;
    /// Bytes between the starts of two parts.
    const STEP: usize = 64;

    /// Content for objects of up to `bytes_max`.
    pub fn new(bytes_max: usize) -> Content {
        Content(noise("block", bytes_max + Self::WINDOWS * Self::STEP))
    }
    /// The bytes of object `number`.
    pub fn of(&self, number: u64, bytes: usize) -> Bytes {
        let window = number.wrapping_mul(7919) as usize % Self::WINDOWS * Self::STEP;
        self.0.slice(window..window + bytes)
    }
}

/// A request made again and again; `number` counts up over all connections.
pub trait Work {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()>;
}

/// Closed loop: each connection sends its next request after the answer, until `span` has passed. The first error ends
/// it.
pub async fn closed(
    server: &Server,
    connections: usize,
    span: Duration,
    work: Rc<impl Work + 'static>,
) -> anyhow::Result<(Latencies, Duration)> {
    let (latencies, next) = (Rc::new(RefCell::new(Latencies::default())), Rc::new(Cell::new(0)));
    let mut open = Vec::new();
    for _ in 0..connections {
        open.push(Connection::open(server).await?);
    }
    let (local, started) = (LocalSet::new(), Instant::now());
    let workers: Vec<_> = open
        .into_iter()
        .map(|mut connection| {
            let (work, latencies, next) = (work.clone(), latencies.clone(), next.clone());
            local.spawn_local(async move {
                while started.elapsed() < span {
                    let at = Instant::now();
                    work.work(&mut connection, next.replace(next.get() + 1)).await?;
                    latencies.borrow_mut().add(at.elapsed());
                }
                anyhow::Ok(())
            })
        })
        .collect();
    local.run_until(join(workers)).await?;
    Ok((latencies.take(), started.elapsed()))
}

/// Closed loop: makes `count` requests over these connections. The first error ends it.
pub async fn counted(
    server: &Server,
    connections: usize,
    count: u64,
    work: Rc<impl Work + 'static>,
) -> anyhow::Result<()> {
    let (next, local) = (Rc::new(Cell::new(0)), LocalSet::new());
    let mut workers = Vec::new();
    for _ in 0..connections {
        let (mut connection, work, next) = (Connection::open(server).await?, work.clone(), next.clone());
        workers.push(local.spawn_local(async move {
            while next.get() < count {
                work.work(&mut connection, next.replace(next.get() + 1)).await?;
            }
            anyhow::Ok(())
        }));
    }
    local.run_until(join(workers)).await
}

/// Open loop: sends `rate` requests a second over `connections` until `span` has passed. Latencies count from the time
/// when a request was due, so a request that has to wait for a slow answer counts as slow too.
pub async fn open(
    server: &Server,
    connections: usize,
    rate: f64,
    span: Duration,
    work: Rc<impl Work + 'static>,
) -> anyhow::Result<(Latencies, Duration)> {
    let (latencies, next) = (Rc::new(RefCell::new(Latencies::default())), Rc::new(Cell::new(0u64)));
    let mut lines = Vec::new();
    for _ in 0..connections {
        lines.push(Connection::open(server).await?);
    }
    let (local, started) = (LocalSet::new(), tokio::time::Instant::now());
    let workers: Vec<_> = lines
        .into_iter()
        .map(|mut connection| {
            let (work, latencies, next) = (work.clone(), latencies.clone(), next.clone());
            local.spawn_local(async move {
                loop {
                    let number = next.replace(next.get() + 1);
                    let due = started + Duration::from_secs_f64(number as f64 / rate);
                    if due.max(tokio::time::Instant::now()) > started + span {
                        return anyhow::Ok(());
                    }
                    tokio::time::sleep_until(due).await;
                    work.work(&mut connection, number).await?;
                    latencies.borrow_mut().add(due.elapsed());
                }
            })
        })
        .collect();
    local.run_until(join(workers)).await?;
    Ok((latencies.take(), started.elapsed()))
}

async fn join(workers: Vec<tokio::task::JoinHandle<anyhow::Result<()>>>) -> anyhow::Result<()> {
    for worker in workers {
        worker.await??;
    }
    Ok(())
}
