//! Executes a simulation's planned operations: client requests, administrative changes, faults and malicious requests.
use super::fault::Fault;
use super::network::{Frame, NO_PUSH};
use super::nulls::is_null_key;
use super::operation::Op;
use super::options::PREFIXES;
use super::rng::Rng;
use super::site::Backup;
use super::world::{Altered, Scheduled, World};
use isthmus_link::{Event, is_delete};
use std::sync::Arc;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Hlc, Order, Origin, Version, VersionId, VersionKind};

impl World {
    /// Starts an operation.
    pub fn operate(&mut self, op: Op) -> Result<(), String> {
        match op {
            Op::Write { site, rng } => return self.write(site, Rng::new(rng)),
            Op::WriteNull { site, rng } => self.write_null(site, Rng::new(rng)),
            Op::MassDelete { site, rng } => return self.delete_many(site, Rng::new(rng)),
            Op::Part { from, to, both, ms } if from != to => {
                self.faults.fire(if both { Fault::Partition } else { Fault::OneWayPartition });
                for direction in [(from, to), (to, from)].into_iter().take(1 + usize::from(both)) {
                    *self.parted.entry(direction).or_default() += 1;
                    self.at(self.now + ms, Scheduled::Mend { direction });
                }
                self.check_peers_of(from);
            }
            Op::Part { .. } => {}
            Op::Clog { from, to, ms } => drop(self.clogged.insert((from, to), self.now + ms)),
            Op::Slow { site, ms } => self.sites[site].slow_until = self.now + ms,
            Op::Storm { site, ms } => self.sites[site].storm_until = self.now + ms,
            Op::Crash { site, ms } => {
                self.crash(site)?;
                self.at(self.now + ms, Scheduled::Restart { site });
            }
            Op::Pause { site, ms } => {
                self.faults.fire(Fault::Pause);
                self.sites[site].paused_until = self.now + ms;
                self.check_peers_of(site);
                self.at(self.now + ms, Scheduled::Sight { site });
            }
            Op::Clock { site, by_ms } => return self.set_clock(site, self.sites[site].skew_at_rest + by_ms),
            Op::Suspend { edge, ms } => return self.alter_for(edge, ms, Fault::Suspended, |a| &mut a.suspended),
            Op::SuspendPeer { edge, ms } => return self.alter_for(edge, ms, Fault::PeerSuspended, |a| &mut a.refused),
            Op::Narrow { edge, ms } => return self.alter_for(edge, ms, Fault::Narrowed, |a| &mut a.narrowed),
            Op::NarrowGrant { edge, ms } => {
                return self.alter_for(edge, ms, Fault::GrantNarrowed, |a| &mut a.granted_less);
            }
            Op::Forge { edge, rng } => self.forge(edge, Rng::new(rng)),
            Op::Expire { site } => {
                self.store_generations += 1;
                self.sites[site].store.expire_cursors(self.store_generations);
                self.sites[site].has_lost_feed = true;
                self.grew(site);
            }
            Op::Backup { site } => {
                let here = &self.sites[site];
                let (store, journal, seen) = (here.store.clone(), here.journal.clone(), here.seen.clone());
                self.sites[site].backup = Some(Backup { at: self.now, store, journal, seen });
            }
            Op::Restore { site } => return self.restore(site),
            Op::RestoreJournal { site } => return self.restore_journal(site),
            Op::Recreate { site } => return self.recreate(site),
            Op::Depose { site } => self.depose(site),
        }
        Ok(())
    }

    /// Sets a clock. Links then check again what is due, because a wake-up may now be overdue.
    pub fn set_clock(&mut self, site: usize, skew: i64) -> Result<(), String> {
        let earlier = std::mem::replace(&mut self.sites[site].skew, skew);
        if earlier == skew {
            return Ok(());
        }
        self.note(site, site, "clock", skew.unsigned_abs());
        self.faults.fire(if skew > earlier { Fault::ClockForward } else { Fault::ClockBack });
        let runs: Vec<_> = self.runs.keys().filter(|r| r.site == site).copied().collect();
        runs.into_iter().try_for_each(|run| self.step(run, Event::Tick))
    }

    /// Changes a rule or a grant for a while.
    fn alter_for(
        &mut self,
        edge: usize,
        ms: u64,
        fault: Fault,
        what: fn(&mut Altered) -> &mut u32,
    ) -> Result<(), String> {
        let (from, to) = (self.options.edges[edge].from, self.options.edges[edge].to);
        self.faults.fire(fault);
        *what(self.altered.entry((from, to)).or_default()) += 1;
        self.at(self.now + ms, Scheduled::AlterBack { from, to, what });
        self.alter(from, to)
    }

    /// A client changes something at one site. It is acked, so the oracle learns of it.
    pub fn write(&mut self, site: usize, mut rng: Rng) -> Result<(), String> {
        if !self.sites[site].is_up {
            return Ok(());
        }
        let now = self.local(site);
        let prefix = PREFIXES[usize::from(rng.chance(300))];
        let key = format!("{prefix}{}", rng.range(0, self.options.keys));
        let kind = rng.range(0, 100);
        let known: Vec<VersionId> = self.sites[site].store.list(&key).iter().map(|v| v.id).collect();
        let any = rng.bits() as usize;
        let (fresh, size) = (rng.version_id(), rng.range(0, 20_000));
        let store = &mut self.sites[site].store;
        let until_millis = now + if any.is_multiple_of(3) { 1_000 } else { 100 * 24 * 3_600_000 };
        let mode = if any.is_multiple_of(2) { RetentionMode::Compliance } else { RetentionMode::Governance };
        let change = match (kind, known.get(any % known.len().max(1))) {
            (0..20, Some(id)) => store.tag(now, &key, *id, [("n".to_string(), size.to_string())].into()),
            (20..35, Some(id)) => store.purge(now, &key, *id),
            (35..43, Some(id)) => store.hold(now, &key, *id, any.is_multiple_of(2)),
            (43..47, Some(id)) => store.retain(now, &key, *id, Retention { mode, until_millis }),
            (47..55, _) => Some(store.put(now, &key, fresh, VersionKind::DeleteMarker, 0)),
            _ => Some(store.put(now, &key, fresh, VersionKind::Object, size)),
        };
        // `None`: a guard forbids the purge, or there is no hold to lift.
        let Some(change) = change else { return Ok(()) };
        self.acked(site, &change)
    }

    fn delete_many(&mut self, site: usize, mut rng: Rng) -> Result<(), String> {
        if !self.sites[site].is_up {
            return Ok(());
        }
        let now = self.local(site);
        let keys: Vec<String> = self.sites[site].store.keys().filter(|key| !is_null_key(key)).cloned().collect();
        for key in keys {
            if rng.chance(300) {
                continue;
            }
            let change = self.sites[site].store.put(now, &key, rng.version_id(), VersionKind::DeleteMarker, 0);
            self.acked(site, &change)?;
        }
        Ok(())
    }

    pub fn acked(&mut self, site: usize, change: &Version) -> Result<(), String> {
        self.oracle.acked(site, self.now, change);
        let hlc = change.max_hlc();
        self.note(site, site, "write", hlc.bits());
        // Lifting a hold reuses the timestamp of the hold.
        let is_stamped = change.later_guards.is_empty();
        let newest = &mut self.sites[site].newest;
        if is_stamped && hlc <= *newest {
            return Err(format!(
                "site {site}: the clock of versions went back: {} after {}",
                hlc.bits(),
                newest.bits()
            ));
        }
        *newest = hlc.max(*newest);
        self.grew(site);
        Ok(())
    }

    /// Sends a frame that no honest peer would send.
    fn forge(&mut self, edge: usize, mut rng: Rng) {
        let (site, peer) = (self.options.edges[edge].from, self.options.edges[edge].to);
        let Some(run) = self.run_of(site, peer) else { return };
        let running = &self.runs[&run];
        let (mut epoch, relayed) = (running.epoch, running.settings.forward_all);
        let third = (0..self.options.sites).find(|s| *s != site && *s != peer);
        let mut origin = self.sites[site].origin.clone();
        let mut key = format!("{}forged-{}", PREFIXES[0], rng.bits());
        let is_known = self.sites[peer].seen.get(&site).is_some_and(|seen| *seen > 1);
        match (rng.range(0, 3), third) {
            (0, Some(third)) if !relayed => {
                self.faults.fire(Fault::ForgedOrigin);
                origin = self.sites[third].origin.clone();
            }
            (1, _) if !self.options.edges[edge].prefix.is_empty() => {
                self.faults.fire(Fault::OutsideGrant);
                key = format!("forged-{}", rng.bits());
            }
            _ if is_known => {
                self.faults.fire(Fault::StaleEpoch);
                epoch = 1;
            }
            _ => return,
        }
        let version = Arc::new(forged(&key, rng.version_id(), origin, self.now));
        self.deliver_later(
            site,
            peer,
            Scheduled::Arrive { run, push: NO_PUSH, frame: Frame { epoch, relayed, version } },
        );
    }

    /// Restores the site's drives from its backup.
    fn restore(&mut self, site: usize) -> Result<(), String> {
        let Some(backup) = self.sites[site].backup.take() else { return Ok(()) };
        self.faults.fire(Fault::Restored);
        self.crash(site)?;
        self.lose_store(site, backup.at);
        let generation = self.store_generations;
        let here = &mut self.sites[site];
        here.store = backup.store;
        here.store.expire_cursors(generation);
        self.at(self.now + 1_000, Scheduled::Restart { site });
        Ok(())
    }

    /// Deletes the bucket and makes it again, with new links and an empty journal.
    fn recreate(&mut self, site: usize) -> Result<(), String> {
        self.faults.fire(Fault::Recreated);
        self.crash(site)?;
        self.lose_store(site, 0);
        let generation = self.store_generations;
        let here = &mut self.sites[site];
        here.store = test_doubles::MemoryStore::new(here.origin.clone());
        here.store.expire_cursors(generation);
        here.journal.clear();
        self.at(self.now + 1_000, Scheduled::Restart { site });
        Ok(())
    }

    /// What was acked here since then may be lost; its peers must send again what came from elsewhere.
    fn lose_store(&mut self, site: usize, since: u64) {
        self.store_generations += 1;
        self.oracle.lost(site, since);
        self.nulls.lost(site, since);
        let here = &mut self.sites[site];
        (here.is_damaged, here.has_lost_feed, here.newest) = (true, true, Hlc::ZERO);
    }

    fn restore_journal(&mut self, site: usize) -> Result<(), String> {
        let Some(backup) = self.sites[site].backup.take() else { return Ok(()) };
        self.faults.fire(Fault::JournalRestored);
        self.crash(site)?;
        let here = &mut self.sites[site];
        (here.journal, here.seen, here.has_lost_journal) = (backup.journal, backup.seen, true);
        self.at(self.now + 1_000, Scheduled::Restart { site });
        Ok(())
    }
}

/// A delete marker that no client wrote.
fn forged(key: &str, id: VersionId, origin: Origin, now: u64) -> Version {
    let mut store = test_doubles::MemoryStore::new(origin.clone());
    let mut version = store.put(now, key, id, VersionKind::DeleteMarker, 0);
    debug_assert!(is_delete(&version), "a marker is small and quickly refused");
    if let Some(birth) = &mut version.birth {
        birth.order = Order { hlc: Hlc::from_millis(now), origin, version_id: id };
    }
    version
}
