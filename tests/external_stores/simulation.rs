//! A seeded simulation of two sites on external stores. The catalog and the write side are real, and the stores are fakes.
//!
//! Clients write at both sites while changes are delivered in any order, responses and hints are lost, replicators are killed
//! and catalogs are lost. `ISTHMUS_SEEDS` sets the number of runs, and `SEED` repeats one.
mod fake;

use crate::harness::rng::Rng;
use anyhow::{Result, bail, ensure};
use fake::{BUCKET, Fake, Fault, Kind, Stored};
use isthmus_backend::Store;
use isthmus_backend::external::events::EventSettings;
use isthmus_backend::external::{Depth, ExternalStore, Purpose, Settings};
use isthmus_backend::s3::rest::Rest;
use isthmus_backend::{Applied, Cursor};
use isthmus_link::to_send;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage_core::clock::{Clock, ManualClock};
use storage_model::version::{Origin, VersionId};
use test_journal::MemoryJournal;

const KINDS: [Kind; 4] = [Kind::Aws, Kind::CephPlain, Kind::CephSystem, Kind::Minio];
const KEYS: [&str; 2] = ["a", "b"];
const STEPS: usize = 50;
/// Replication that is still busy after this many rounds without client writes is in a loop.
const ROUNDS_MAX: usize = 8;

struct Site {
    fake: Arc<Mutex<Fake>>,
    journal: Arc<MemoryJournal>,
    store: Arc<ExternalStore>,
    cursor: Option<Cursor>,
    /// The changes that were read from the feed and have not reached the other site.
    pending: Vec<(String, VersionId)>,
}

impl Site {
    async fn start(number: u64, kind: Kind, clock: Arc<ManualClock>) -> Site {
        let (fake, endpoint) = Fake::serve(kind, clock.clone(), number * 10_000).await;
        let rest = Rest::new(&endpoint.settings()).await.unwrap();
        let settings = Settings {
            rest,
            dialect: Some(kind.dialect()),
            scan_interval: Duration::from_mins(1),
            events: EventSettings::Off,
        };
        let journal = Arc::new(MemoryJournal::default());
        let origin = Origin::new(&format!("site{number}"));
        fake.lock().unwrap().write(origin.as_str(), Some("an existing object".into()));
        let store = ExternalStore::new("site", Purpose::Site, origin, settings, journal.clone(), clock);
        store.watch([BUCKET.to_owned()].into());
        store.scan(BUCKET, Depth::Listing).await.unwrap();
        Site { fake, journal, store, cursor: None, pending: Vec::new() }
    }

    fn restart(&mut self) {
        let old = &self.store;
        self.store = ExternalStore::new(
            "site",
            Purpose::Site,
            old.origin().clone(),
            old.settings(),
            self.journal.clone(),
            old.clock().clone(),
        );
        self.store.watch([BUCKET.to_owned()].into());
    }

    fn fake(&self) -> MutexGuard<'_, Fake> {
        self.fake.lock().unwrap()
    }

    async fn read_feed(&mut self) -> Result<()> {
        let head = Some(self.store.head(BUCKET).await?);
        if head != self.cursor {
            let batch = self.store.changes(BUCKET, self.cursor.as_ref(), 1000).await?;
            self.pending.extend(batch.events.into_iter().map(|event| (event.version.key, event.version.id)));
        }
        self.cursor = head;
        Ok(())
    }

    /// Sends this site's part of a version, as a link does.
    async fn send(&self, to: &Site, key: &str, id: VersionId) -> Result<()> {
        let Some(version) = self.store.stat(BUCKET, key, id).await? else { bail!("{id} left the catalog") };
        let version = Store::prepare(&*self.store, BUCKET, &version).await?.unwrap_or(version);
        let link = link_settings(self.store.origin(), to.store.origin());
        let Some(part) = to_send(&link, &version) else { return Ok(()) };
        let has_data = part.is_live() && !part.is_delete_marker();
        let body = if has_data { Some(self.store.read_version(BUCKET, key, id).await?) } else { None };
        ensure!(to.store.apply_version(BUCKET, part, body, None).await? != Applied::NeedsBody);
        Ok(())
    }
}

fn link_settings(from: &Origin, to: &Origin) -> isthmus_link::Settings {
    isthmus_link::Settings {
        prefix: String::new(),
        tags: Default::default(),
        own_origin: from.clone(),
        forward_all: false,
        peer_origin: to.clone(),
        delete_markers: true,
        version_deletes: true,
        deletes_since: None,
        destroys_deleted: false,
        object_tags: true,
        object_lock: true,
        yields_to: Vec::new(),
        existing_objects: true,
        commit_order: false,
        by_arrival: false,
        bandwidth: None,
        window_versions: 1,
        window_bytes: 1,
        suspend: false,
    }
}

/// A version that a client wrote, and what clients did to it.
struct Written {
    site: usize,
    key: String,
    stored: Stored,
    is_purged: bool,
    /// The site that had the version when the other one permanently deleted it, and must keep its data.
    hidden_at: Option<usize>,
    was_held: bool,
    /// The site whose clients change its tag and hold. With only one, the final values are known.
    changed_at: Option<usize>,
}

struct World {
    rng: Rng,
    clock: Arc<ManualClock>,
    sites: [Site; 2],
    /// Oldest first.
    written: Vec<Written>,
    log: Vec<String>,
}

impl World {
    async fn step(&mut self, step: usize) -> Result<()> {
        self.clock.set(self.clock.now_millis() + 10);
        let at = self.rng.index(2);
        let key = KEYS[self.rng.index(KEYS.len())];
        let exists = self.sites[at].fake().versions(key).first().is_some_and(|top| top.data.is_some());
        match self.rng.index(100) {
            0..32 => {
                let data = (!exists || self.rng.chance(50)).then(|| format!("data{step}"));
                let stored = self.sites[at].fake().write(key, data);
                self.note(at, key.into(), stored);
            }
            32..50 => self.change(at, step),
            50..55 => {
                self.log.push(format!("{at} scans"));
                return Ok(self.sites[at].store.scan(BUCKET, Depth::Listing).await?);
            }
            55 => return self.lose_catalog(at).await,
            _ => return self.deliver(at, step).await,
        }
        if self.rng.chance(70) {
            self.log.push(format!("{at} gets a hint for {key}"));
            self.sites[at].store.refresh(BUCKET, &[key.to_owned()]).await?;
        }
        Ok(())
    }

    fn note(&mut self, site: usize, key: String, stored: Stored) {
        self.log.push(format!("{site} writes {key} {:?} as {}", stored.data, stored.id));
        self.written.push(Written {
            site,
            key,
            stored,
            is_purged: false,
            hidden_at: None,
            was_held: false,
            changed_at: None,
        });
    }

    /// Tags, holds, releases or permanently deletes a version that the site has.
    fn change(&mut self, at: usize, step: usize) {
        let index = self.rng.index(self.written.len() + 1);
        let Some(written) = self.written.get_mut(index).filter(|written| !written.is_purged) else { return };
        let mut fake = self.sites[at].fake();
        let versions = fake.versions(&written.key);
        let is_copy = |it: &Stored| it.id == written.stored.id || it.data.is_some() && it.data == written.stored.data;
        let Some(top) = versions.iter().position(is_copy) else { return };
        let may_purge = !written.was_held || written.changed_at == Some(at) && !written.stored.is_held;
        if written.stored.data.is_none() || may_purge && self.rng.chance(35) {
            versions.remove(top);
            let is_elsewhere = self.sites[1 - at].fake().versions(&written.key).iter().any(is_copy);
            written.is_purged = true;
            written.hidden_at = is_elsewhere.then_some(1 - at);
            return self.log.push(format!("{at} purges {}", written.stored.id));
        }
        if *written.changed_at.get_or_insert(at) != at {
            return;
        }
        let copy = &mut versions[top];
        if self.rng.chance(50) {
            copy.tag = Some(format!("tag{step}"));
        } else {
            copy.is_held = !copy.is_held;
            written.was_held = true;
        }
        (written.stored.tag, written.stored.is_held) = (copy.tag.clone(), copy.is_held);
        self.log.push(format!("{at} sets {:?} and hold {} on {:?}", copy.tag, copy.is_held, copy.data));
    }

    /// Sends any pending change to the other site, often with a fault.
    async fn deliver(&mut self, from: usize, step: usize) -> Result<()> {
        let to = 1 - from;
        self.sites[from].read_feed().await?;
        if self.sites[from].pending.is_empty() {
            return Ok(());
        }
        let index = self.rng.index(self.sites[from].pending.len());
        let (key, id) = self.sites[from].pending[index].clone();
        let fault = match self.rng.index(10) {
            0..2 => Some(Fault::Race(format!("race{step}"))),
            2..6 => Some(Fault::Fail { takes_effect: self.rng.chance(70), stays_down: self.rng.chance(40) }),
            _ => None,
        };
        let fault = fault.map(|fault| (self.rng.range(0, 5).saturating_sub(2), fault));
        self.sites[to].fake().fault = fault.clone();
        let sent = self.sites[from].send(&self.sites[to], &key, id).await.map_err(|error| error.to_string());
        self.log.push(format!("{from} sends {key} {id} with {fault:?}: {sent:?}"));
        self.sites[to].fake().fault = None;
        let raced = self.sites[to].fake().raced.take();
        if let Some((key, stored)) = raced {
            let current = self.sites[to].fake().versions(&key)[0].data.clone();
            ensure!(current == stored.data, "hidden: {current:?} covers the newer {:?}", stored.data);
            self.note(to, key, stored);
        }
        // Sometimes the acknowledgement is lost.
        if sent.is_ok() && self.rng.chance(85) {
            self.sites[from].pending.remove(index);
        }
        if std::mem::take(&mut self.sites[to].fake().is_down) {
            self.clock.set(self.clock.now_millis() + 120_000);
            self.sites[to].restart();
        }
        if sent.is_err() {
            self.sites[to].store.scan(BUCKET, Depth::Listing).await?;
        }
        Ok(())
    }

    /// Replaces a site's journal. Deletes that were not sent yet would be lost with it, so the sites catch up first.
    async fn lose_catalog(&mut self, at: usize) -> Result<()> {
        self.converge().await?;
        self.log.push(format!("{at} loses its catalog"));
        self.clock.set(self.clock.now_millis() + 60_000);
        self.sites[at].journal = Arc::default();
        self.sites[at].restart();
        self.sites.iter_mut().for_each(|site| site.cursor = None);
        self.sites[at].store.scan(BUCKET, Depth::Listing).await?;
        if self.rng.chance(50) {
            self.sites[at].read_feed().await?;
            for (key, id) in self.sites[at].pending.clone() {
                self.sites[at].send(&self.sites[1 - at], &key, id).await?;
            }
        }
        // A site that has lost data also fetches its own changes from its peers.
        for version in self.sites[1 - at].store.stretch(BUCKET, "", None, 100).await?.versions {
            let version = self.sites[1 - at].store.prepare(BUCKET, &version).await?;
            self.sites[at].store.apply_version(BUCKET, version, None, None).await?;
        }
        self.converge().await
    }

    /// Replicates without faults until nothing happens any more, and checks the stores.
    async fn converge(&mut self) -> Result<()> {
        for _ in 0..ROUNDS_MAX {
            let writes = self.sites.each_ref().map(|site| site.fake().writes);
            for site in &mut self.sites {
                site.store.scan(BUCKET, Depth::Attributes).await?;
                site.read_feed().await?;
            }
            if self
                .sites
                .iter()
                .zip(writes)
                .all(|(site, writes)| site.pending.is_empty() && site.fake().writes == writes)
            {
                return KEYS.iter().try_for_each(|key| self.check(0, key).and(self.check(1, key)));
            }
            for from in 0..2 {
                for (key, id) in std::mem::take(&mut self.sites[from].pending) {
                    self.sites[from].send(&self.sites[1 - from], &key, id).await?;
                }
            }
        }
        bail!("loop: replication does not come to rest")
    }

    fn check(&self, at: usize, key: &str) -> Result<()> {
        let versions = self.sites[at].fake().versions(key).clone();
        let all: Vec<&Written> = self.written.iter().filter(|written| written.key == key).collect();
        let purged_objects = all.iter().filter(|it| it.is_purged && it.stored.data.is_some()).count();
        for Written { site, stored, is_purged, hidden_at, was_held, .. } in
            all.iter().filter(|it| it.stored.data.is_some())
        {
            let data = &stored.data;
            let copies: Vec<&Stored> = versions.iter().filter(|copy| copy.data == *data).collect();
            if *is_purged {
                ensure!(*hidden_at != Some(at) || !copies.is_empty(), "destroyed: {data:?} at {at}");
                continue;
            }
            ensure!(!copies.is_empty(), "lost: {data:?} at {at}");
            ensure!(*site != at || copies.iter().any(|copy| copy.id == stored.id), "lost: the ID of {data:?}");
            // Below a cover, MinIO keeps a replica under its own ID too.
            let keeps_original = *site == at || purged_objects > 0 && self.sites[at].fake().kind == Kind::Minio;
            ensure!(*was_held || copies.len() <= 1 + usize::from(keeps_original), "duplicate: {data:?} at {at}");
            let is_current = |copy: &&Stored| copy.tag == stored.tag && copy.is_held == stored.is_held;
            ensure!(copies.iter().all(is_current), "diverged: the tag or hold of {data:?} at {at}");
        }
        let live = || all.iter().filter(|written| !written.is_purged).map(|written| &written.stored);
        let markers = versions.iter().filter(|stored| stored.data.is_none()).count();
        let deletes = live().filter(|stored| stored.data.is_none()).count();
        ensure!(
            markers <= deletes + purged_objects,
            "duplicate: {markers} markers for {deletes} deletes of {key} at {at}"
        );
        let current = versions.first().and_then(|stored| stored.data.as_ref());
        let newest = live().next_back().and_then(|stored| stored.data.as_ref());
        ensure!(current == newest, "hidden: {key} is {current:?} instead of {newest:?} at {at}");
        Ok(())
    }
}

/// Runs one simulation. The error holds the violation, the steps that led to it and the contents of the stores.
fn run(seed: u64) -> Result<(), String> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(Box::pin(async {
        let kinds = [seed % 4, (seed + seed / 4) % 4].map(|index| KINDS[index as usize]);
        let clock = Arc::new(ManualClock::at(1_800_000_000_000));
        let sites = [Site::start(0, kinds[0], clock.clone()).await, Site::start(1, kinds[1], clock.clone()).await];
        let mut world =
            World { rng: Rng::of("simulation", seed).0, clock, sites, written: Vec::new(), log: Vec::new() };
        let steps = async {
            for step in 0..STEPS {
                world.step(step).await?;
            }
            world.converge().await
        };
        let result = tokio::time::timeout(Duration::from_mins(2), steps).await.unwrap_or_else(|late| Err(late.into()));
        result.map_err(|error| {
            for (at, site) in world.sites.iter().enumerate() {
                for key in KEYS {
                    let show =
                        |it: &Stored| format!("{at} has {key} {} {:?} {:?} {}", it.id, it.data, it.tag, it.is_held);
                    world.log.extend(site.fake().versions(key).iter().map(show));
                }
            }
            format!("SEED={seed:#x} {kinds:?}: {error}\n  {}", world.log.join("\n  "))
        })
    }))
}

#[test]
#[ignore = "slow"]
fn two_sites_converge_without_loops_duplicates_or_losses() {
    let count = std::env::var("ISTHMUS_SEEDS").map_or(4, |count| count.parse().expect("ISTHMUS_SEEDS is a number"));
    let only = std::env::var("SEED").map(|seed| u64::from_str_radix(seed.trim_start_matches("0x"), 16).unwrap());
    let failures: Vec<String> =
        only.map_or(0..count, |seed| seed..seed + 1).filter_map(|seed| run(seed).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "slow"]
fn the_simulation_finds_injected_bugs() {
    use isthmus_link::planted::{Planted, plant};
    for bug in [Planted::IntentNotSaved, Planted::LateVersionStaysCurrent, Planted::RacingWriteUnseen] {
        plant(Some(bug));
        let seed = (0..64).map(|run| run * 4).find(|seed| run(*seed).is_err());
        plant(None);
        assert_eq!(seed.map(run), Some(Ok(())), "a run must fail only because of {bug:?}");
    }
}
