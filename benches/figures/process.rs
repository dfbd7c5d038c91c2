//! CPU, disk reads and memory of a process and of the machine, read from /proc. Linux only.
use anyhow::Context;
use std::path::Path;
use std::time::{Duration, Instant};

/// Unit of CPU times in /proc: USER_HZ, which is 100 on all common Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;

/// Measures the CPU time of a process and of the machine from [`Watch::start`] to [`Watch::stop`].
pub struct Watch {
    pids: Vec<u32>,
    at: Instant,
    /// CPU seconds at the start: of the process, of this client, and of the whole machine.
    process: f64,
    own: f64,
    machine: f64,
    /// What the process had read from the disk at the start.
    read_bytes: f64,
}

/// CPU time used while a [`Watch`] ran.
#[derive(Clone, Copy, Debug, Default)]
pub struct Used {
    /// CPU seconds of the process.
    pub cpu_seconds: f64,
    /// CPU used by all other processes (neither this one nor the client), in cores.
    pub others_cores: f64,
    /// What the process read from the disk, because the kernel did not have it in memory.
    pub read_bytes: f64,
    /// How long the [`Watch`] ran.
    pub seconds: f64,
}

impl Used {
    /// Both together.
    pub fn and(self, more: Used) -> Used {
        let seconds = self.seconds + more.seconds;
        Used {
            cpu_seconds: self.cpu_seconds + more.cpu_seconds,
            others_cores: (self.others_cores * self.seconds + more.others_cores * more.seconds) / seconds,
            read_bytes: self.read_bytes + more.read_bytes,
            seconds,
        }
    }
}

impl Watch {
    /// Starts to measure, and resets the peak of the process's memory.
    pub fn start(pids: &[u32]) -> anyhow::Result<Watch> {
        // If the reset is not allowed, the peak since the start of the process is shown, which is at least as high.
        pids.iter().for_each(|pid| drop(std::fs::write(format!("/proc/{pid}/clear_refs"), "5")));
        let (process, own) = (cpu_of_all(pids)?, cpu(std::process::id())?);
        Ok(Watch {
            pids: pids.into(),
            at: Instant::now(),
            process,
            own,
            machine: machine()?,
            read_bytes: read_bytes(pids),
        })
    }
    pub fn stop(&self) -> anyhow::Result<Used> {
        let cpu_seconds = cpu_of_all(&self.pids)? - self.process;
        let others = machine()? - self.machine - cpu_seconds - (cpu(std::process::id())? - self.own);
        let seconds = self.at.elapsed().max(Duration::from_millis(1)).as_secs_f64();
        let read_bytes = read_bytes(&self.pids) - self.read_bytes;
        Ok(Used { cpu_seconds, others_cores: (others / seconds).max(0.0), read_bytes, seconds })
    }
}

/// Not a number if the kernel does not tell.
fn read_bytes(pids: &[u32]) -> f64 {
    let of = |pid: &u32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        text.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse::<f64>().ok())
    };
    pids.iter().map(|pid| of(pid).unwrap_or(f64::NAN)).sum()
}

fn cpu_of_all(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| cpu(*pid)).sum()
}

/// CPU seconds a process used, user and system.
fn cpu(pid: u32) -> anyhow::Result<f64> {
    let path = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    // Fields 14 and 15. They are counted from the end of the name, which may contain blanks.
    let rest = text.rsplit_once(')').context("a process has a name")?.1;
    let ticks: f64 = rest.split_whitespace().skip(11).take(2).filter_map(|t| t.parse::<f64>().ok()).sum();
    Ok(ticks / TICKS_PER_SECOND)
}

/// CPU seconds the machine was busy: user, nice, system, irq, softirq; not idle, iowait and steal.
fn machine() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/stat").context("read /proc/stat")?;
    let first = text.lines().next().unwrap_or_default();
    let ticks: Vec<f64> = first.split_whitespace().skip(1).filter_map(|t| t.parse().ok()).collect();
    Ok([0, 1, 2, 5, 6].iter().filter_map(|i| ticks.get(*i)).sum::<f64>() / TICKS_PER_SECOND)
}

/// Resident memory of a process in MiB.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memory {
    pub peak: f64,
    pub now: f64,
}

/// The memory of these processes together.
pub fn memory(pids: &[u32]) -> anyhow::Result<Memory> {
    let each = pids.iter().map(|pid| memory_of(*pid)).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(Memory { peak: each.iter().map(|one| one.peak).sum(), now: each.iter().map(|one| one.now).sum() })
}

fn memory_of(pid: u32) -> anyhow::Result<Memory> {
    let path = format!("/proc/{pid}/status");
    let text = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let kib = |name: &str| {
        let line = text.lines().find(|l| l.starts_with(name));
        line.and_then(|l| l.split_whitespace().nth(1)).and_then(|n| n.parse::<f64>().ok()).unwrap_or(f64::NAN)
    };
    Ok(Memory { peak: kib("VmHWM:") / 1024.0, now: kib("VmRSS:") / 1024.0 })
}

/// The machine's load average of the last minute.
pub fn load_average() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/loadavg").context("read /proc/loadavg")?;
    text.split_whitespace().next().and_then(|n| n.parse().ok()).context("a load average")
}

/// File system type and device of a directory.
pub fn mount(dir: &Path) -> anyhow::Result<String> {
    let dir = dir.canonicalize()?;
    let text = std::fs::read_to_string("/proc/mounts").context("read /proc/mounts")?;
    let mounts = text.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        Some((fields.next()?, fields.next()?, fields.next()?))
    });
    let best = mounts.filter(|(_, at, _)| dir.starts_with(at)).max_by_key(|(_, at, _)| at.len());
    Ok(best.map_or("unknown".into(), |(device, _, kind)| format!("{kind} on {device}")))
}
