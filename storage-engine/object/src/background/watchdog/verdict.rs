//! Decides which drives are slow or hung, and which to probe. It uses no clock and no I/O: time is counted in ticks.
//!
//! A stalled request only starts probes, on all drives at once. A drive is then judged by its probe, against the probes
//! of the drives on other file systems. `docs/decisions/deadlines.md` explains the limits.
use std::time::Duration;
use storage_drive::deadline::{Activity, Responsiveness};
use storage_drive::interface::Probe;
use storage_model::quorum::SetQuorum;

/// The pause between two probes of a drive.
const PROBE_PAUSE_TICKS: u32 = 10;
/// How many times longer than the typical probe a drive's probe must take for the drive to be blamed.
const PEER_FACTOR: u32 = 8;
/// A probe that takes this long is slow.
const SLOW_TICKS: u32 = 3;
/// A drive starts or stops being slow after this many probes in a row that say so.
const SLOW_PROBES: u32 = 4;
/// A single probe that takes this long is enough to avoid the drive.
const AVOID_TICKS: u32 = 5;
/// The deadline for a probe or any write, if the other drives respond and form a quorum.
const HUNG_TICKS: u32 = 20;
/// The deadline for a probe or any write in all other cases.
const SILENT_TICKS: u32 = 150;
/// The deadline for a probe of a drive that still completes writes.
const PROBE_TICKS: u32 = 600;
/// A hung drive is taken back after this many successful probes in a row. The number doubles with each relapse.
const RETURN_PROBES: u32 = 3;
const DOUBLINGS_MAX: u32 = 5;
/// A drive's earlier hangs are forgotten once it has been online for this long.
const FORGIVE_TICKS: u32 = 6_000;

/// What happened to one slot during a tick.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// Whether the slot has a drive that has neither failed nor been closed.
    pub is_running: bool,
    pub is_closing: bool,
    pub votes: bool,
    pub device: Option<u64>,
    pub activity: Activity,
    /// Whether the drive's probe succeeded, if it ended in this tick.
    pub probed: Option<bool>,
}

/// What is known about one drive.
#[derive(Clone, Debug, Default)]
pub(super) struct DriveRecord {
    /// The age of the running probe, and its kind.
    probe: Option<(u32, Probe)>,
    /// How long the last probe took.
    last_probe_ticks: u32,
    /// How long to wait before the next probe.
    pause_ticks: u32,
    /// The time since the last successful write.
    silent_ticks: u32,
    /// If the drive is offline, how long it had not responded by then.
    hung_after_ticks: Option<u32>,
    /// If the drive is slow, how long its last slow probe took.
    slow_ticks: Option<u32>,
    is_avoided: bool,
    /// The number of probes in a row that contradict the drive's state.
    streak: u32,
    hangs: u32,
    online_ticks: u32,
}

/// How the other drives are doing, from the point of view of one drive.
#[derive(Clone, Copy)]
struct OtherDrives {
    /// The median latency of the online drives on other file systems, or `None` if there are none.
    typical_ticks: Option<u32>,
    /// Whether the other online drives form a write quorum and a read quorum.
    have_quorum: bool,
}

impl OtherDrives {
    /// Whether a latency is at least `least_ticks`, and far above that of the others.
    fn blame(self, ticks: u32, least_ticks: u32) -> bool {
        self.typical_ticks.is_some_and(|typical| ticks >= least_ticks.max(typical.saturating_mul(PEER_FACTOR)))
    }
}

/// Advances all records by one tick, and returns the probe to start on each drive.
pub(super) fn step(records: &mut [DriveRecord], samples: &[Sample], quorum: SetQuorum) -> Vec<Option<Probe>> {
    let ended: Vec<_> = records.iter_mut().zip(samples).map(|(record, sample)| record.count(sample)).collect();
    // One at a time, because each drive that goes offline changes what the quorum can spare.
    for (slot, sample) in samples.iter().enumerate().filter(|(_, sample)| sample.is_running) {
        if !records[slot].is_unremarkable() || sample.probed.is_some() || sample.activity.has_expired {
            let others = others_of(slot, records, samples, quorum);
            records[slot].update_state(sample, ended[slot], others);
        }
    }
    let online = |(record, sample): &(&DriveRecord, &Sample)| record.is_online(sample);
    let mut sampled = records.iter().zip(samples).filter(online);
    let needs_probes = sampled.any(|(record, sample)| sample.activity.has_stalled || !record.is_unremarkable());
    let mut spare = records.iter().zip(samples).filter(online).count().saturating_sub(quorum.write());
    let next = |(record, sample): (&mut DriveRecord, &Sample)| {
        if record.is_online(sample) && record.is_avoided {
            // A write quorum is always waited for.
            record.is_avoided = spare > 0;
            spare = spare.saturating_sub(1);
        }
        if sample.is_running { record.start_probe(needs_probes) } else { None }
    };
    records.iter_mut().zip(samples).map(next).collect()
}

fn others_of(slot: usize, records: &[DriveRecord], samples: &[Sample], quorum: SetQuorum) -> OtherDrives {
    let own = &samples[slot];
    let others = || records.iter().zip(samples).enumerate().filter(|(other, _)| *other != slot).map(|(_, peer)| peer);
    let is_apart = |sample: &Sample| own.device.is_none() || sample.device != own.device;
    if own.is_closing && others().any(|(_, sample)| is_apart(sample) && sample.is_closing && !sample.is_running) {
        // The store is stopping and needs no quorum, and another disk has already finished.
        return OtherDrives { typical_ticks: Some(0), have_quorum: true };
    }
    let online = || others().filter(|(record, sample)| record.is_online(sample));
    let mut latencies: Vec<u32> =
        online().filter(|(_, sample)| is_apart(sample)).map(|(record, _)| record.latency_ticks()).collect();
    latencies.sort_unstable();
    let voters = online().filter(|(_, sample)| sample.votes).count();
    OtherDrives {
        typical_ticks: latencies.get(latencies.len().saturating_sub(1) / 2).copied(),
        have_quorum: online().count() >= quorum.write() && voters >= quorum.read(),
    }
}

impl DriveRecord {
    /// Returns the drive's state, with its reasons in seconds.
    pub(super) fn responsiveness(&self, tick: Duration) -> Responsiveness {
        let seconds = |ticks: u32| (tick * ticks).as_secs_f64();
        let hung = |ticks| format!("it did not respond for {:.1} s, and is used again once it does", seconds(ticks));
        let slow =
            |ticks| format!("a test write and read took {:.1} s, far longer than on the other drives", seconds(ticks));
        let hung = self.hung_after_ticks.map(hung);
        Responsiveness { hung, slow: self.slow_ticks.map(slow), is_avoided: self.is_avoided }
    }

    fn is_online(&self, sample: &Sample) -> bool {
        sample.is_running && self.hung_after_ticks.is_none()
    }

    /// Whether nothing about the drive calls for a decision or for more probes.
    fn is_unremarkable(&self) -> bool {
        let is_well = self.hung_after_ticks.is_none() && self.slow_ticks.is_none() && !self.is_avoided;
        is_well && self.streak == 0 && self.probe_ticks() < SLOW_TICKS
    }

    fn probe_ticks(&self) -> u32 {
        self.probe.map_or(0, |(ticks, _)| ticks)
    }

    fn latency_ticks(&self) -> u32 {
        self.last_probe_ticks.max(self.probe_ticks())
    }

    /// Counts one tick. Returns the kind of the probe that has ended in it.
    fn count(&mut self, sample: &Sample) -> Option<Probe> {
        self.silent_ticks = if sample.activity.has_written { 0 } else { self.silent_ticks.saturating_add(1) };
        self.pause_ticks = self.pause_ticks.saturating_sub(1);
        self.online_ticks = if self.hung_after_ticks.is_some() { 0 } else { self.online_ticks.saturating_add(1) };
        if self.online_ticks >= FORGIVE_TICKS {
            self.hangs = 0;
        }
        let (ticks, kind) = self.probe.take()?;
        if sample.probed.is_none() {
            self.probe = Some((ticks.saturating_add(1), kind));
            return None;
        }
        (self.last_probe_ticks, self.pause_ticks) = (ticks, PROBE_PAUSE_TICKS);
        Some(kind)
    }

    fn update_state(&mut self, sample: &Sample, ended: Option<Probe>, others: OtherDrives) {
        if self.hung_after_ticks.is_some() {
            if ended == Some(Probe::Drain) {
                self.count_recovery_probe(sample.probed == Some(true), others);
            }
        } else if let Some(ticks) = self.missed_deadline(sample, others) {
            (self.hung_after_ticks, self.streak) = (Some(ticks), 0);
            self.hangs += 1;
        } else if ended.is_some() {
            self.update_slow_state(others);
        }
        let is_late = others.blame(self.latency_ticks(), AVOID_TICKS);
        self.is_avoided = self.hung_after_ticks.is_some() || self.slow_ticks.is_some() || is_late;
    }

    /// Returns for how long the drive has not responded, if it has missed a deadline.
    fn missed_deadline(&self, sample: &Sample, others: OtherDrives) -> Option<u32> {
        let unanswered = self.probe_ticks().min(self.silent_ticks);
        // A drive that is known to be slow delays nobody, and would go offline and return again and again.
        let has_short_deadline = others.have_quorum && (self.slow_ticks.is_none() || sample.is_closing);
        if unanswered >= SILENT_TICKS || (has_short_deadline && others.blame(unanswered, HUNG_TICKS)) {
            return Some(unanswered);
        }
        // Only a part of the drive is stuck: its write queue, or its reads.
        let is_stuck =
            (sample.activity.has_expired && self.silent_ticks >= SILENT_TICKS) || self.probe_ticks() >= PROBE_TICKS;
        (is_stuck && others.have_quorum).then_some(PROBE_TICKS)
    }

    fn update_slow_state(&mut self, others: OtherDrives) {
        let is_slow = others.blame(self.last_probe_ticks, SLOW_TICKS);
        self.streak = if is_slow == self.slow_ticks.is_some() { 0 } else { self.streak + 1 };
        if self.streak == 0 || self.streak >= SLOW_PROBES {
            (self.slow_ticks, self.streak) = (is_slow.then_some(self.last_probe_ticks), 0);
        }
    }

    fn count_recovery_probe(&mut self, has_succeeded: bool, others: OtherDrives) {
        let ticks = self.last_probe_ticks;
        self.streak = if has_succeeded && ticks < SILENT_TICKS { self.streak + 1 } else { 0 };
        let doublings = self.hangs.saturating_sub(1).min(DOUBLINGS_MAX);
        let needed = if others.have_quorum { RETURN_PROBES << doublings } else { 1 };
        if self.streak >= needed {
            (self.hung_after_ticks, self.streak) = (None, 0);
            self.slow_ticks = others.blame(ticks, SLOW_TICKS).then_some(ticks);
        }
    }

    /// Starts a probe if one is due. A hung drive is always probed, and the others if `is_wanted`.
    fn start_probe(&mut self, is_wanted: bool) -> Option<Probe> {
        let is_hung = self.hung_after_ticks.is_some();
        if self.probe.is_some() || self.pause_ticks > 0 || !(is_hung || is_wanted) {
            return None;
        }
        let kind = if is_hung { Probe::Drain } else { Probe::Disk };
        self.probe = Some((0, kind));
        Some(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::quorum::Quorum;

    const NEVER: u32 = u32::MAX;

    /// Eight drives with parity 4, under constant load. Each has a latency in ticks.
    struct Set {
        records: Vec<DriveRecord>,
        latencies: [u32; 8],
        device: Option<u64>,
        /// Whether writes succeed however long the probes take.
        is_writing: bool,
        probes: usize,
    }

    impl Set {
        fn new(latencies: [u32; 8]) -> Set {
            Set { records: vec![DriveRecord::default(); 8], latencies, device: None, is_writing: false, probes: 0 }
        }

        fn run(&mut self, ticks: u32) -> &mut Set {
            for _ in 0..ticks {
                let sample = |(record, latency): (&DriveRecord, u32)| Sample {
                    is_running: true,
                    is_closing: false,
                    votes: true,
                    device: self.device,
                    activity: Activity {
                        has_written: self.is_writing || latency == 0,
                        has_stalled: latency >= 3,
                        has_expired: false,
                    },
                    probed: record.probe.filter(|(age, _)| *age >= latency).map(|_| true),
                };
                let samples: Vec<_> = self.records.iter().zip(self.latencies).map(sample).collect();
                self.probes += step(&mut self.records, &samples, Quorum { n: 8, k: 4 }.into()).iter().flatten().count();
            }
            self
        }

        /// Returns a letter for each drive: hung, slow, only avoided, or well.
        fn states(&self) -> String {
            let letter = |record: &DriveRecord| match record {
                DriveRecord { hung_after_ticks: Some(_), .. } => 'H',
                DriveRecord { slow_ticks: Some(_), .. } => 'S',
                DriveRecord { is_avoided: true, .. } => 'a',
                _ => '.',
            };
            self.records.iter().map(letter).collect()
        }

        /// Makes drive 0 hang and respond again, and returns how long it then stays offline.
        fn relapse(&mut self) -> usize {
            self.latencies[0] = NEVER;
            assert_eq!(self.run(40).states(), "H.......");
            self.latencies[0] = 0;
            (0..2_000).take_while(|_| self.run(1).states() != "........").count()
        }
    }

    #[test]
    fn healthy_drives_are_not_probed() {
        assert_eq!(Set::new([0; 8]).run(1_000).probes, 0);
    }

    #[test]
    fn a_hung_drive_is_first_avoided_and_then_offline() {
        let mut set = Set::new([0, 0, NEVER, 0, 0, 0, 0, 0]);
        assert_eq!(set.run(1 + AVOID_TICKS).states(), "..a.....");
        assert_eq!(set.run(HUNG_TICKS - AVOID_TICKS).states(), "..H.....");
    }

    #[test]
    fn each_relapse_doubles_the_time_offline_until_it_is_forgiven() {
        let mut set = Set::new([0; 8]);
        let times = [set.relapse(), set.relapse(), set.relapse()];
        assert!(times[0] >= 30 && times[1] >= 60 && times[2] >= 120, "{times:?}");
        assert_eq!(set.run(FORGIVE_TICKS).relapse(), times[0]);
    }

    #[test]
    fn drives_that_are_equally_overloaded_stay_online() {
        let mut set = Set::new([40, 90, 60, 140, 30, 50, 70, 45]);
        assert!((0..2_000).all(|_| set.run(1).states() == "........"));
    }

    #[test]
    fn drives_on_one_file_system_are_not_compared() {
        let mut set = Set { device: Some(1), ..Set::new([100, 0, 0, 0, 0, 0, 0, 0]) };
        assert!((0..2_000).all(|_| set.run(1).states() == "........"));
    }

    #[test]
    fn a_drive_with_a_long_queue_is_slow_but_online_while_it_writes() {
        let mut set = Set { is_writing: true, ..Set::new([200, 0, 0, 0, 0, 0, 0, 0]) };
        assert!((0..2_000).all(|_| !set.run(1).states().contains('H')));
        assert_eq!(set.states(), "S.......");
        set.latencies[0] = 0;
        assert_eq!(set.run(100).states(), "........");
    }

    #[test]
    fn a_very_slow_drive_returns_as_slow_and_does_not_flap() {
        let mut set = Set::new([50, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(set.run(30).states(), "H.......");
        set.run(300);
        assert!((0..5_000).all(|_| set.run(1).states() == "S......."));
    }

    #[test]
    fn slowness_never_costs_the_write_quorum() {
        let mut set = Set::new([100, 100, 100, 100, 0, 0, 0, 0]);
        for _ in 0..5_000 {
            assert!(set.run(1).records.iter().filter(|record| record.is_avoided).count() <= 3, "{}", set.states());
        }
    }

    #[test]
    fn a_hung_majority_goes_offline_and_returns_with_its_first_reply() {
        let mut set = Set::new([NEVER, NEVER, NEVER, NEVER, NEVER, NEVER, 0, 0]);
        assert_eq!(set.run(SILENT_TICKS + 1).states(), "HHHHHH..");
        set.latencies = [0; 8];
        assert!(set.run(PROBE_PAUSE_TICKS + 3).states().matches('H').count() <= 3, "{}", set.states());
    }
}
