//! Records the conditions of a benchmark run: cores, disk, fsync latency and the machine's load beforehand.
use crate::process;
use anyhow::{Context, ensure};
use serde::Serialize;
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};
use storage_drive::disk::{Directory, Disk};

/// Number of syncs that are timed.
const SYNCS: usize = 40;
/// How much is written to measure the bandwidth of the disk.
const WRITE_MIB: u64 = 1024;
/// How many threads read scattered pages, and for how long.
const READERS: u64 = 16;
const READING: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize)]
pub struct Conditions {
    pub drives: usize,
    pub cores: usize,
    pub disk: String,
    /// Median and 99th percentile of write 4 KiB + fdatasync, milliseconds.
    pub sync_p50_ms: f64,
    pub sync_p99_ms: f64,
    /// What the disk takes in one file, with its sync.
    pub write_mb_per_second: f64,
    /// Scattered pages of 4 KiB that can be read in a second if the kernel has none of them in memory.
    pub cold_reads_per_second: f64,
    /// Load average of the minute before the run.
    pub load_average: f64,
    pub client: &'static str,
}

impl Conditions {
    /// Reads them from the machine, and times a few syncs in `dir`.
    pub fn measure(dir: &Path, drives: usize) -> anyhow::Result<Conditions> {
        let disk = process::mount(dir)?;
        ensure!(!disk.starts_with("tmpfs"), "{} is in memory ({disk}): name a directory on a disk", dir.display());
        let file = File::create_new(dir.join("sync")).context("make a file")?;
        let mut latencies = crate::load::Latencies::default();
        for i in 0..SYNCS {
            let at = Instant::now();
            file.write_all_at(&[i as u8; 4096], i as u64 * 4096)?;
            file.sync_data()?;
            latencies.add(at.elapsed());
        }
        let (block, begun) = (crate::load::Content::new(1 << 20).of(0, 1 << 20), Instant::now());
        (0..WRITE_MIB).try_for_each(|at| file.write_all_at(&block, at << 20))?;
        file.sync_data()?;
        let write_mb_per_second = (WRITE_MIB << 20) as f64 / 1e6 / begun.elapsed().as_secs_f64();
        Directory::new(dir).uncache("sync", 0..WRITE_MIB << 20);
        let cold_reads_per_second = cold_reads(&file)? as f64 / READING.as_secs_f64();
        file.set_len(0)?;
        Ok(Conditions {
            write_mb_per_second,
            cold_reads_per_second,
            drives,
            cores: std::thread::available_parallelism()?.get(),
            disk,
            sync_p50_ms: latencies.quantile(0.5).unwrap_or(f64::NAN),
            sync_p99_ms: latencies.quantile(0.99).unwrap_or(f64::NAN),
            load_average: process::load_average()?,
            client: "on the same cores, one thread",
        })
    }
}

/// Counts how many scattered pages of the file are read during [`READING`].
fn cold_reads(file: &File) -> std::io::Result<u64> {
    let begun = Instant::now();
    let read = |reader: u64| -> std::io::Result<u64> {
        let mut count = 0;
        while begun.elapsed() < READING {
            let page = (count * READERS + reader) * crate::store::STEP % (WRITE_MIB << 8);
            file.read_exact_at(&mut [0; 4096], page << 12)?;
            count += 1;
        }
        Ok(count)
    };
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS).map(|reader| scope.spawn(move || read(reader))).collect();
        readers.into_iter().map(|reader| reader.join().expect("a reader does not panic")).sum()
    })
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Conditions {
            drives, cores, disk, write_mb_per_second, sync_p50_ms, sync_p99_ms, load_average, client, ..
        } = self;
        writeln!(f, "{drives} drives in one directory, half of them parity, fsync on; versioned bucket")?;
        writeln!(f, "{cores} cores, client {client}; load average at start {load_average:.2}")?;
        writeln!(
            f,
            "{disk}; {write_mb_per_second:.0} MB/s; write 4 KiB + fdatasync p50 {sync_p50_ms:.2} ms p99 {sync_p99_ms:.2} ms"
        )?;
        write!(f, "{:.0} scattered reads of 4 KiB a second from the disk", self.cold_reads_per_second)
    }
}
