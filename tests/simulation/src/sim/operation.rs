//! Generates a run's operations in advance, as a list that `sim/shrink.rs` can minimize if the run fails.
use super::options::Options;
use super::rng::Rng;

/// One operation, and when it starts, in milliseconds since the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    pub at: u64,
    pub what: Op,
}

/// The operations. `ms`: how long it lasts. `rng`: the seed of its random choices, so that removing another
/// operation does not change this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Write {
        site: usize,
        rng: u64,
    },
    WriteNull {
        site: usize,
        rng: u64,
    },
    MassDelete {
        site: usize,
        rng: u64,
    },
    Part {
        from: usize,
        to: usize,
        both: bool,
        ms: u64,
    },
    Clog {
        from: usize,
        to: usize,
        ms: u64,
    },
    Slow {
        site: usize,
        ms: u64,
    },
    Storm {
        site: usize,
        ms: u64,
    },
    Crash {
        site: usize,
        ms: u64,
    },
    Pause {
        site: usize,
        ms: u64,
    },
    Clock {
        site: usize,
        by_ms: i64,
    },
    /// Suspend the rule of link number `edge`.
    Suspend {
        edge: usize,
        ms: u64,
    },
    /// The link's receiver suspends the sender.
    SuspendPeer {
        edge: usize,
        ms: u64,
    },
    Narrow {
        edge: usize,
        ms: u64,
    },
    NarrowGrant {
        edge: usize,
        ms: u64,
    },
    Forge {
        edge: usize,
        rng: u64,
    },
    Expire {
        site: usize,
    },
    Backup {
        site: usize,
    },
    Restore {
        site: usize,
    },
    RestoreJournal {
        site: usize,
    },
    Recreate {
        site: usize,
    },
    Depose {
        site: usize,
    },
}

/// All operations of a run, in order.
pub fn plan(options: &Options) -> Vec<Operation> {
    let mut d = Rng::new(options.seed ^ 0x0bad_cafe);
    let (end, n, edges) = (options.fault_ms, options.sites as u64, options.edges.len() as u64);
    let mut all = Vec::new();
    let mut add = |at: u64, what: Op| all.push(Operation { at, what });
    let senders: Vec<usize> = (0..options.sites).filter(|s| options.peers_of(*s).next().is_some()).collect();
    let (mut burst, mut busy) = (0, Vec::new());
    for _ in 0..options.writes {
        // Bursts make versions in flight collide; the pauses between them let the links settle.
        let at = if d.chance(700) { burst + d.range(0, 3_000) } else { d.range(0, end) };
        burst = if d.chance(80) { d.range(0, end) } else { burst };
        let any = d.range(0, n) as usize;
        let site = if d.chance(900) { senders[any % senders.len()] } else { any };
        busy.push(at);
        add(at.min(end), Op::Write { site, rng: d.bits() });
    }
    let mut add_some = |times: u64, mut of: Box<dyn FnMut(&mut Rng) -> Op>| {
        for _ in 0..times {
            // Half of the operations happen while something is in flight.
            let near = busy[d.range(0, busy.len() as u64) as usize] + d.range(0, 500);
            let at = if d.chance(500) { near.min(end) } else { d.range(0, end) };
            add(at, of(&mut d));
        }
    };
    let site = move |d: &mut Rng| d.range(0, n) as usize;
    let edge = move |d: &mut Rng| d.range(0, edges) as usize;
    // Most disturbances are short; some last long.
    let ms = |d: &mut Rng| if d.chance(800) { d.range(10, 30_000) } else { d.range(30_000, 900_000) };
    let o = options;
    let part = move |d: &mut Rng| Op::Part { from: site(d), to: site(d), both: d.chance(500), ms: ms(d) };
    add_some(o.partitions, Box::new(part));
    add_some(o.clogs, Box::new(move |d| Op::Clog { from: site(d), to: site(d), ms: d.range(10, 3_500) }));
    add_some(o.storms, Box::new(move |d| Op::Storm { site: site(d), ms: ms(d) }));
    add_some(o.storms, Box::new(move |d| Op::Slow { site: site(d), ms: ms(d) }));
    add_some(o.crashes, Box::new(move |d| Op::Crash { site: site(d), ms: d.range(10, 15_000) }));
    add_some(o.pauses, Box::new(move |d| Op::Pause { site: site(d), ms: d.range(1_000, 300_000) }));
    let jump = |d: &mut Rng| d.range(0, 7_200_000) as i64 - 3_600_000;
    add_some(o.clock_jumps, Box::new(move |d| Op::Clock { site: site(d), by_ms: jump(d) }));
    let alter = move |d: &mut Rng| match d.range(0, 4) {
        0 => Op::Suspend { edge: edge(d), ms: ms(d) },
        1 => Op::SuspendPeer { edge: edge(d), ms: ms(d) },
        2 => Op::Narrow { edge: edge(d), ms: ms(d) },
        _ => Op::NarrowGrant { edge: edge(d), ms: ms(d) },
    };
    add_some(o.alterations, Box::new(alter));
    add_some(o.forgeries, Box::new(move |d| Op::Forge { edge: edge(d), rng: d.bits() }));
    add_some(o.expiries, Box::new(move |d| Op::Expire { site: site(d) }));
    add_some(o.deposals, Box::new(move |d| Op::Depose { site: site(d) }));
    add_some(o.mass_deletes, Box::new(move |d| Op::MassDelete { site: site(d), rng: d.bits() }));
    for _ in 0..o.restores {
        let (backup, back) = (d.range(0, end), d.range(0, end));
        let site = site(&mut d);
        all.push(Operation { at: backup.min(back), what: Op::Backup { site } });
        let what = match d.range(0, 3) {
            0 => Op::Restore { site },
            1 => Op::RestoreJournal { site },
            _ => Op::Recreate { site },
        };
        all.push(Operation { at: backup.max(back), what });
    }
    for _ in 0..o.null_writes {
        // Half of them are in the buckets before the links begin, as when two existing buckets are joined.
        let at = if d.chance(500) { 0 } else { busy[d.range(0, busy.len() as u64) as usize].min(end) };
        all.push(Operation { at, what: Op::WriteNull { site: site(&mut d), rng: d.bits() } });
    }
    all.sort_by_key(|operation| operation.at);
    all
}
