//! Measures replication throughput and lag from site A to site B.
//!
//! Throughput is counted from B's acknowledgements while clients write to A at full speed. Lag is then measured at half
//! that rate in three ways: by reading new keys from B, from A's lag gauge, and from A's commit-to-acknowledgement
//! histogram.
use crate::client::{Connection, Server};
use crate::load::{self, Content, Latencies, Work};
use crate::metrics::{Scrape, quantile, scrape};
use crate::process::{self, Used, Watch};
use crate::sites::Site;
use crate::store::{self, key};
use crate::table::Row;
use anyhow::ensure;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use storage_core::clock::{Clock, SystemClock};
use tokio::sync::mpsc;
use tokio::task::LocalSet;

const BYTES: usize = 4 << 10;
const CONNECTIONS: usize = 32;
/// How often A's gauges are read.
const SAMPLE: Duration = Duration::from_millis(200);
/// How often the prober asks B for a key, which is also the error of its figure.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
/// Keys that may wait for the prober; further ones are not probed.
const PROBES_MAX: usize = 64;
/// Every tenth written key is probed on B.
const PROBE_EVERY: u64 = 10;
/// Longest time for B to catch up between the two measurements.
const CATCH_UP: Duration = Duration::from_mins(5);

struct Writes {
    content: Content,
    folder: usize,
    /// Sends acked keys to the prober, one in so many.
    probes: Option<(mpsc::Sender<(String, Instant)>, u64)>,
}

impl Work for Writes {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        let key = key(self.folder, number);
        connection.put(&key, self.content.of(number, BYTES)).await?;
        if let Some((probes, _)) = self.probes.as_ref().filter(|(_, every)| number.is_multiple_of(*every)) {
            // If the queue is full, the prober has enough keys already.
            let _ = probes.try_send((key, Instant::now()));
        }
        Ok(())
    }
}

/// Writes objects that resemble no others, so that none of them replicates as a delta.
struct Burst {
    bytes: usize,
}

impl Work for Burst {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        let key = key(self.bytes, number);
        connection.put(&key, load::noise(&key, self.bytes)).await
    }
}

/// Writes so many objects of one size as fast as the server takes them.
pub async fn write_burst(server: &Server, bytes: usize, count: u64) -> anyhow::Result<()> {
    load::counted(server, store::CONNECTIONS, count, Rc::new(Burst { bytes })).await
}

/// Measures both: `span` of writing at full speed, then `span` at half of it.
pub async fn measure(a: &Site, b: &Site, span: Duration) -> anyhow::Result<Vec<Row>> {
    until_equal(a).await?;
    eprintln!("Measuring replication: A writes as fast as it can.");
    let (mut rows, rate) = full_speed(a, b, span).await?;
    let waited = until_equal(a).await?;
    let catch_up = format!("{:.1} s", waited.as_secs_f64());
    rows.push(Row::new("B has the rest after", "", catch_up, waited.as_secs_f64()));
    eprintln!("Measuring lag: A writes {:.0}/s.", rate / 2.0);
    rows.extend(half_speed(a, b, rate / 2.0, span).await?);
    Ok(rows)
}

/// Writes so many objects to A as fast as it takes them, and measures until B has them all.
pub async fn burst(a: &Site, b: &Site, (bytes, count): (usize, u64), goal: &str) -> anyhow::Result<Row> {
    until_equal(a).await?;
    let (pids, before) = ([a, b].map(|site| site.server.pids[0]), scrape(a).await?.applied());
    let watch = Watch::start(&pids)?;
    write_burst(&a.server, bytes, count).await?;
    while scrape(a).await?.applied() < before + count as f64 {
        ensure!(watch.stop()?.seconds < CATCH_UP.as_secs_f64(), "B does not get everything");
        tokio::time::sleep(SAMPLE / 4).await;
    }
    let (used, name) = (watch.stop()?, format!("two sites: burst of {} KiB, all at the other", bytes >> 10));
    let row = Row::rate(&name, goal, count as f64 / used.seconds, bytes);
    Ok(row.used(used, count as usize).memory(process::memory(&pids)?))
}

/// The lag from A to B while A takes 20 PUTs a second.
pub async fn quiet_lag(a: &Server, b: &Site, (name, goal): (&str, &str), span: Duration) -> anyhow::Result<Row> {
    let (probes, keys) = mpsc::channel(PROBES_MAX);
    let writes = Writes { content: Content::new(BYTES), folder: 3, probes: Some((probes, 1)) };
    let writing = load::open(a, CONNECTIONS, 20.0, span, Rc::new(writes));
    let (_, mut probed) = tokio::try_join!(writing, probe(b.clone(), keys))?;
    Ok(lag(name, goal, &mut probed))
}

async fn full_speed(a: &Site, b: &Site, span: Duration) -> anyhow::Result<(Vec<Row>, f64)> {
    let (on_a, on_b) = (Watch::start(&a.server.pids)?, Watch::start(&b.server.pids)?);
    let before = scrape(a).await?.applied();
    let writes = Writes { content: Content::new(BYTES), folder: 1, probes: None };
    let (mut latencies, took) = load::closed(&a.server, CONNECTIONS, span, Rc::new(writes)).await?;
    let applied = scrape(a).await?.applied() - before;
    let (used_a, used_b) = without_each_other(on_a.stop()?, on_b.stop()?);
    let acked = latencies.count();
    let (rate_a, rate_b) = (acked as f64 / took.as_secs_f64(), applied / took.as_secs_f64());
    let share = 100.0 * applied / acked.max(1) as f64;
    let memory = |site: &Site| process::memory(&site.server.pids);
    Ok((
        vec![
            Row::new("A acks PUT 4 KiB, 32 connections", "", format!("{rate_a:.0}/s"), rate_a)
                .latencies(&mut latencies)
                .used(used_a, acked)
                .memory(memory(a)?),
            Row::new("B applied in the same time", "", format!("{rate_b:.0}/s"), rate_b)
                .used(used_b, applied as usize)
                .memory(memory(b)?),
            Row::new("B applied of what A acked", "≥ 80 %", format!("{share:.0} %"), share),
        ],
        rate_a,
    ))
}

/// Takes each site out of the other one's `others_cores`, because both belong to the measurement.
fn without_each_other(a: Used, b: Used) -> (Used, Used) {
    let seconds = |used: Used, other: Used| Used {
        others_cores: (used.others_cores - other.cpu_seconds / used.seconds).max(0.0),
        ..used
    };
    (seconds(a, b), seconds(b, a))
}

async fn half_speed(a: &Site, b: &Site, rate: f64, span: Duration) -> anyhow::Result<Vec<Row>> {
    let before = scrape(a).await?.commit_to_ack();
    let (on_a, on_b) = (Watch::start(&a.server.pids)?, Watch::start(&b.server.pids)?);
    let (probes, keys) = mpsc::channel(PROBES_MAX);
    let writes = Writes { content: Content::new(BYTES), folder: 2, probes: Some((probes, PROBE_EVERY)) };
    let gauge = Rc::new(RefCell::new(Latencies::default()));
    let local = LocalSet::new();
    let sampler = local.spawn_local(sample(a.clone(), gauge.clone()));
    let prober = local.spawn_local(probe(b.clone(), keys));
    let (mut latencies, _) = local.run_until(load::open(&a.server, CONNECTIONS, rate, span, Rc::new(writes))).await?;
    let (used_a, used_b) = without_each_other(on_a.stop()?, on_b.stop()?);
    sampler.abort();
    let mut probed = local.run_until(prober).await??;
    let after = scrape(a).await?;
    let written = latencies.count();
    let mut gauge = gauge.take();
    let name = format!("A writes {rate:.0}/s");
    Ok(vec![
        Row::new(&name, "", format!("{:.0}/s", written as f64 / span.as_secs_f64()), rate)
            .latencies(&mut latencies)
            .used(used_a, written)
            .memory(process::memory(&a.server.pids)?),
        Row::new("B meanwhile", "", String::new(), f64::NAN)
            .used(used_b, written)
            .memory(process::memory(&b.server.pids)?),
        lag("lag: acked on A to readable on B", "p99 < 1 s", &mut probed),
        lag("lag: A's gauge", "p99 < 1 s", &mut gauge),
        histogram(&before, &after),
    ])
}

fn lag(name: &str, goal: &str, lags: &mut Latencies) -> Row {
    let max = lags.quantile(1.0).unwrap_or(f64::NAN);
    let p99 = lags.quantile(0.99).unwrap_or(f64::NAN) / 1000.0;
    Row::new(name, goal, format!("p99 {p99:.2} s, max {:.2} s", max / 1000.0), p99).latencies(lags)
}

fn histogram(before: &[(f64, f64)], after: &Scrape) -> Row {
    let after = after.commit_to_ack();
    let bound = |share| quantile(before, &after, share).unwrap_or(f64::NAN);
    let measured = format!("p50 ≤ {} s, p99 ≤ {} s", bound(0.5), bound(0.99));
    Row::new("lag: commit on A to ack of B, A's histogram", "p99 < 1 s", measured, bound(0.99))
}

/// Samples A's lag until the task is aborted.
async fn sample(a: Site, into: Rc<RefCell<Latencies>>) -> anyhow::Result<()> {
    let mut tick = tokio::time::interval(SAMPLE);
    loop {
        tick.tick().await;
        let lag = scrape(&a).await?.lag(SystemClock.now_millis());
        if let Some(seconds) = lag {
            into.borrow_mut().add(Duration::from_secs_f64(seconds));
        }
    }
}

/// Waits until each key is readable on B; measures the time since its ack on A.
async fn probe(b: Site, mut keys: mpsc::Receiver<(String, Instant)>) -> anyhow::Result<Latencies> {
    let mut connection = Connection::open(&b.server).await?;
    let mut lags = Latencies::default();
    let mut waiting: Vec<(String, Instant)> = Vec::new();
    loop {
        while let Ok(key) = keys.try_recv() {
            waiting.push(key);
        }
        let mut missing = Vec::new();
        for (key, acked) in waiting {
            match connection.has(&key).await? {
                true => lags.add(acked.elapsed()),
                false => missing.push((key, acked)),
            }
        }
        waiting = missing;
        ensure!(waiting.iter().all(|(_, at)| at.elapsed() < CATCH_UP), "B never showed {waiting:?}");
        if waiting.is_empty() {
            match keys.recv().await {
                Some(key) => waiting.push(key),
                None => return Ok(lags),
            }
        } else {
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

/// Waits until A has nothing left to send.
pub async fn until_equal(a: &Site) -> anyhow::Result<Duration> {
    let started = Instant::now();
    loop {
        let backlog = scrape(a).await?.backlog();
        if backlog == Some(0.0) {
            return Ok(started.elapsed());
        }
        ensure!(started.elapsed() < CATCH_UP, "A still has {backlog:?} versions to send");
        tokio::time::sleep(SAMPLE).await;
    }
}
