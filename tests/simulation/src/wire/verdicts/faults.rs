//! Plans and injects the events under which a verdict is likely to be wrong: stores that hang, fail or refuse versions,
//! journals that reject writes, quick restarts, and rules that are widened.
use crate::wire::rng::Rng;
use crate::wire::site::Site;
use crate::wire::store::{BUCKET, StoreFault};
use isthmus_rule::Rule;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use turmoil::Sim;

/// The recovery point objective of every rule: short, so that faults exceed it.
pub const OBJECTIVE_MS: u64 = 3_000;
/// The prefix of a rule until it is widened. It selects 10 of the 24 keys.
pub const NARROW_PREFIX: &str = "k0";

#[derive(Clone, Copy, Debug)]
enum Event {
    Store(Option<StoreFault>),
    JournalFull(bool),
    WidenRule,
    /// The process is killed and started again at once, so its links are on standby until their leases expire.
    Restart,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Event::Store(Some(StoreFault::FeedHangs)) => "feed hangs",
            Event::Store(Some(StoreFault::FeedFails)) => "feed fails",
            Event::Store(Some(StoreFault::RefusesVersions)) => "store refuses versions",
            Event::Store(None) => "store recovers",
            Event::JournalFull(true) => "journal full",
            Event::JournalFull(false) => "journal recovers",
            Event::WidenRule => "rule widened",
            Event::Restart => "restart",
        }
    }
}

/// The planned events of a run.
pub struct Faults {
    /// The simulated millisecond, the site's index and the event; the next one is last.
    planned: Vec<(u64, usize, Event)>,
    /// How often each event happened.
    pub happened: BTreeMap<&'static str, u64>,
}

impl Faults {
    /// Sets the initial rule of each site, and plans one widening and a series of faults for it.
    pub fn plan(mut rng: Rng, sites: &[Arc<Site>], lasts_ms: u64) -> Faults {
        let mut planned = Vec::new();
        for (index, site) in sites.iter().enumerate() {
            change_rule(site, |rule| {
                rule.filter.prefix = NARROW_PREFIX.into();
                rule.rpo_millis = Some(OBJECTIVE_MS);
                // Without this, a version that is deleted here stays at the site that wrote it.
                rule.replicate.version_deletes = rng.chance(500);
            });
            planned.push((rng.range(3_000, lasts_ms * 2 / 3), index, Event::WidenRule));
            let mut at = rng.range(2_000, 20_000);
            while at < lasts_ms {
                let store = |fault| (Event::Store(Some(fault)), Event::Store(None));
                let ((begins, ends), length) = match rng.range(0, 4) {
                    0 => (store(StoreFault::FeedHangs), rng.range(11_000, 18_000)),
                    1 => (store(StoreFault::FeedFails), rng.range(500, 12_000)),
                    2 => (store(StoreFault::RefusesVersions), rng.range(500, 12_000)),
                    _ => ((Event::JournalFull(true), Event::JournalFull(false)), rng.range(500, 12_000)),
                };
                planned.extend([(at, index, begins), (at + length, index, ends)]);
                at += length + rng.range(5_000, 20_000);
            }
        }
        planned.push((rng.range(lasts_ms * 3 / 4, lasts_ms * 7 / 8), 0, Event::Restart));
        planned.sort_by_key(|(at, ..)| std::cmp::Reverse(*at));
        Faults { planned, happened: BTreeMap::new() }
    }

    /// The simulated millisecond by which the rule of a site has been widened. Call it before the run starts.
    pub fn widened_at(&self, site: usize) -> u64 {
        let widening =
            self.planned.iter().find(|(_, index, event)| *index == site && matches!(event, Event::WidenRule));
        widening.expect("every rule is widened").0 + crate::wire::TICK.as_millis() as u64
    }

    /// Performs the events that are due.
    pub fn pass(&mut self, sim: &mut Sim<'_>, sites: &[Arc<Site>]) {
        let now = sim.elapsed();
        while let Some((_, index, event)) = self.planned.pop_if(|(at, ..)| Duration::from_millis(*at) <= now) {
            let site = &sites[index];
            tracing::info!(at = ?now, site = site.name, ?event, "Injecting a fault.");
            *self.happened.entry(event.name()).or_default() += 1;
            match event {
                Event::Store(fault) => site.store.set_fault(fault),
                Event::JournalFull(is_full) => site.launcher.journal.set_full(is_full),
                Event::WidenRule => change_rule(site, |rule| rule.filter.prefix.clear()),
                Event::Restart => sim.bounce(site.name),
            }
        }
    }
}

fn change_rule(site: &Site, change: impl FnOnce(&mut Rule)) {
    site.rules.send_modify(|snapshot| {
        let rule = snapshot.rules.get_mut(BUCKET).expect("the rule is named after the bucket");
        rule.generation += 1;
        change(rule);
    });
}
