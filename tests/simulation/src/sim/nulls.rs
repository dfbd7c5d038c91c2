//! Simulates clients that write, overwrite, tag, lock and delete null versions at several sites, and checks that
//! replication destroys no content.
//!
//! The main oracle identifies versions by ID, which changes when a null version is displaced. The oracle here
//! identifies each write by its time and site instead.
use super::fault::Fault;
use super::options::PREFIXES;
use super::oracle::covers;
use super::rng::Rng;
use super::site::Site;
use super::world::World;
use std::collections::BTreeMap;
use storage_model::version::{Hlc, Origin, Version, VersionId, VersionKind};
use test_doubles::MemoryStore;

const NAME: &str = "null-";
/// Few keys, so that the sites write the same ones.
const KEYS: u64 = 3;

/// One write: its key, and when and where it was made.
type Write = (String, Hlc, Origin);

/// What clients know about one write.
#[derive(Clone, Debug)]
struct Content {
    site: usize,
    at: u64,
    /// A client has deleted or overwritten it.
    is_removed: bool,
    /// A client has locked it, which can make a delete at another site void.
    was_locked: bool,
    /// The disks of its site were lost.
    is_lost: bool,
}

/// Every acknowledged write to the keys with null versions.
#[derive(Clone, Debug, Default)]
pub struct NullOracle {
    contents: BTreeMap<Write, Content>,
    changes: u64,
}

/// Whether clients write null versions under this key.
pub fn is_null_key(key: &str) -> bool {
    key.contains(NAME)
}

fn write_of(version: &Version) -> Option<Write> {
    version.birth.as_ref().map(|birth| (version.key.clone(), birth.order.hlc, birth.order.origin.clone()))
}

/// Whether a part that a link sends of such a key has reached a store. A null version may have been replaced there since.
pub fn has_arrived(there: &MemoryStore, part: &Version) -> bool {
    let null = there.get(&part.key, VersionId::NULL);
    match (part.id.is_null(), &part.birth) {
        (true, _) => null.and_then(write_of) >= write_of(part),
        // It may have joined a null version, which a client can overwrite together with it.
        (false, None) if part.purges.is_empty() => true,
        (false, _) => covers(there.get(&part.key, part.id), part),
    }
}

impl NullOracle {
    /// The disks of `site` lost what was acknowledged there since `since`.
    pub fn lost(&mut self, site: usize, since: u64) {
        self.contents.values_mut().for_each(|content| content.is_lost |= content.site == site && content.at >= since);
    }

    /// How many changes clients made.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    fn note(&mut self, version: Option<&Version>, change: impl Fn(&mut Content)) {
        if let Some(content) = version.and_then(write_of).and_then(|write| self.contents.get_mut(&write)) {
            change(content);
        }
    }

    /// Checks what the sites hold after everything has settled. `is_whole`: all of them must hold the same.
    pub fn judge(&self, sites: &[Site], is_whole: bool) -> Result<(), String> {
        for (write, content) in &self.contents {
            let holds =
                |site: &&Site| site.store.list(&write.0).into_iter().any(|v| write_of(v).as_ref() == Some(write));
            let copies = sites.iter().filter(holds).count();
            let is_wrong = match (content.is_removed, is_whole) {
                (false, false) => copies == 0 && !content.is_lost,
                (false, true) => copies < sites.len(),
                (true, true) => copies > 0 && !content.was_locked,
                (true, false) => false,
            };
            if is_wrong {
                let held: Vec<Vec<_>> = sites.iter().map(|site| site.store.versions_of(&write.0).collect()).collect();
                return Err(format!("{copies} of {} sites can read {write:?}: {content:?}: {held:?}", sites.len()));
            }
        }
        let mut keys: Vec<&String> = self.contents.keys().map(|(key, ..)| key).filter(|_| is_whole).collect();
        keys.dedup();
        keys.into_iter().try_for_each(|key| judge_alike(key, sites))
    }
}

/// All sites list the same versions of a key, and list a conflict if more than one of them wrote a null version that is left.
fn judge_alike(key: &str, sites: &[Site]) -> Result<(), String> {
    let first = sites[0].store.list(key);
    for (number, site) in sites.iter().enumerate() {
        let listed = site.store.list(key);
        if listed != first {
            return Err(format!("site {number} lists {listed:#?}, site 0 lists {first:#?}"));
        }
    }
    let were_null = first.iter().filter(|v| v.id.is_null() || v.is_displaced()).filter_map(|v| write_of(v));
    let origins: Vec<Origin> = were_null.map(|(.., origin)| origin).collect();
    let is_listed = sites.iter().any(|site| site.conflicts.iter().any(|(of, ..)| of == key));
    if origins.iter().any(|origin| *origin != origins[0]) && !is_listed {
        return Err(format!("no site lists a conflict of {key}: {first:#?}"));
    }
    Ok(())
}

impl World {
    /// A client changes a key with null versions, as it can while versioning is off or suspended.
    pub fn write_null(&mut self, site: usize, mut rng: Rng) {
        if !self.sites[site].is_up {
            return;
        }
        let (now, at) = (self.local(site), self.now);
        let key = format!("{}{NAME}{}", PREFIXES[usize::from(rng.chance(300))], rng.range(0, KEYS));
        let (store, oracle) = (&mut self.sites[site].store, &mut self.nulls);
        let listed: Vec<Version> = store.list(&key).into_iter().cloned().collect();
        let any = listed.get(rng.bits() as usize % listed.len().max(1));
        if listed.iter().any(Version::is_displaced) {
            self.faults.fire(Fault::NullDisplaced);
        }
        match (rng.range(0, 100), any) {
            (0..15, Some(any)) => drop(store.tag(now, &key, any.id, [("at".to_string(), now.to_string())].into())),
            (15..22, Some(any)) => {
                store.hold(now, &key, any.id, rng.chance(500));
                oracle.note(Some(any), |content| content.was_locked = true);
            }
            (22..40, Some(any)) => {
                let purged = store.purge(now, &key, any.id);
                oracle.note(purged.and(Some(any)), |content| content.is_removed = true);
            }
            (kind, _) => {
                let id = if kind >= 92 { rng.version_id() } else { VersionId::NULL };
                let replaced = listed.iter().find(|version| version.id == id);
                if replaced.is_some_and(|version| version.guards().permit_purge(now).is_err()) {
                    return;
                }
                let kind = if rng.chance(150) { VersionKind::DeleteMarker } else { VersionKind::Object };
                let written = store.put(now, &key, id, kind, rng.range(0, 20_000));
                oracle.note(replaced, |content| content.is_removed = true);
                let content = Content { site, at, is_removed: false, was_locked: false, is_lost: false };
                oracle.contents.extend(write_of(&written).map(|write| (write, content)));
            }
        }
        oracle.changes += 1;
        self.note(site, site, "write null", now);
        self.grew(site);
    }
}
