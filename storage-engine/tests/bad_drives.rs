//! Tests with drives that are damaged at startup or fail at run time.
//!
//! Acknowledged objects stay readable while enough drives are healthy, and never return 404. A drive that lost data is
//! rebuilt, and a directory with unrelated data is left untouched.

use crate::client;
use crate::client::{Call, Store, settings};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::SystemClock;
use storage_core::feed::Cursor;
use storage_drive::open_slots;
use storage_model::quorum::participant::KeyView;
use storage_model::record::EncodedRecord;
use storage_model::version::Origin;
use storage_model::wire::Fields;
use storage_node::StoreNode;
use storage_object::Objects;
use storage_services::config::{BucketSettings, Settings};
use tempfile::TempDir;

/// 4+4: five write, four read.
const DRIVES: usize = 8;
/// Longest time to wait for something that must happen.
const DEADLINE: Duration = Duration::from_mins(1);
const UNAVAILABLE: &str = "ServiceUnavailable";

fn folder(root: &Path, slot: usize) -> PathBuf {
    root.join(format!("drive{slot}"))
}

/// A store on real directories, and what it has acked.
struct Site {
    store: Store,
    objects: Objects,
    acked: BTreeMap<String, Vec<u8>>,
}

impl Site {
    async fn start(dir: TempDir, acked: BTreeMap<String, Vec<u8>>) -> Site {
        let drives = (0..DRIVES).map(|slot| folder(dir.path(), slot)).collect();
        let buckets = vec![BucketSettings { name: "box".into(), versioning: true, ..BucketSettings::default() }];
        let settings = Settings { drives, buckets, ..settings(&dir) };
        let node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("here")).await.unwrap();
        let objects = node.objects();
        Site { store: Store::serve(dir, node).await, objects, acked }
    }
    /// A new store with objects in the log, in files and overwritten, held and flagged by every drive.
    async fn with_objects() -> Site {
        let mut site = Site::start(tempfile::tempdir().unwrap(), BTreeMap::new()).await;
        site.put("changed", b"old bytes").await;
        for (key, len) in [("small", 10), ("medium", 100_000), ("large", 5 << 20), ("changed", 20)] {
            site.put(key, &vec![len as u8 + 1; len]).await;
        }
        site.until_whole(0..DRIVES).await;
        site
    }
    /// Stops cleanly, changes the directories and starts again.
    async fn restart(self, change: impl FnOnce(&Path)) -> Site {
        let dir = self.store.stop().await;
        change(dir.path());
        Site::start(dir, self.acked).await
    }
    async fn put(&mut self, key: &str, body: &[u8]) {
        self.store.put(&format!("/box/{key}"), body).await;
        self.acked.insert(key.into(), body.into());
    }
    /// Why each drive is offline, by slot.
    fn offline(&self) -> BTreeMap<usize, String> {
        let drives = self.objects.store_health().drives.into_iter();
        drives.filter_map(|d| Some((d.slot as usize, d.offline?))).collect()
    }
    /// Waits until each of these drives holds every acked object, its flag and its shard.
    async fn until_whole(&self, slots: impl IntoIterator<Item = usize>) {
        let bucket = self.objects.buckets.bucket_to_read("box").await.unwrap().id;
        for slot in slots {
            let drive = &self.objects.sets.drives()[slot];
            let holds = |view: &KeyView| {
                let is_whole = |r: &EncodedRecord| r.acked && r.missing & (1 << slot) == 0;
                !view.records.is_empty() && view.records.iter().all(is_whole)
            };
            let waits_for = RefCell::new("");
            let whole = async {
                for key in self.acked.keys() {
                    waits_for.replace(key);
                    while !drive.read_key(bucket, key).await.is_ok_and(|view| holds(&view)) {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                }
            };
            let done = tokio::time::timeout(DEADLINE, whole).await;
            let key = waits_for.into_inner();
            let held = drive.read_key(bucket, key).await;
            assert!(done.is_ok(), "drive {slot} does not have {key}: {held:?} {:?}", self.offline());
        }
    }
    /// Everything can be read from these drives alone, which are just enough.
    async fn only_on(self, slots: [usize; 4], case: &str) -> Site {
        self.until_whole(slots).await;
        let others: Vec<usize> = (0..DRIVES).filter(|slot| !slots.contains(slot)).collect();
        let site = self.restart(|root| hide(root, &others)).await;
        assert!(site.offline().keys().eq(&others), "{case}: {:?}", site.offline());
        site.all_is_there(case).await;
        site.restart(|root| hide(root, &[])).await
    }
    async fn list(&self) -> client::Answer {
        self.store.call(Call::new("GET", "/box").query("list-type", "2")).await
    }
    /// Everything acked is read and listed with its newest bytes, and nothing else is.
    async fn all_is_there(&self, when: &str) {
        for (key, body) in &self.acked {
            let got = self.store.get(&format!("/box/{key}")).await;
            assert!(got.status == 200 && got.body == *body, "{key} {when}: {} {:?}", got.status, self.offline());
        }
        assert!(self.list().await.expect(200).all("Key").iter().eq(self.acked.keys()), "{when}");
    }
    /// Reads the feed from `cursor` until the keys were seen; returns all that were seen.
    async fn follow(&self, cursor: &mut Option<Cursor>, keys: &[&str]) -> BTreeSet<String> {
        let mut seen = BTreeSet::new();
        let reading = async {
            while !keys.iter().all(|key| seen.contains(*key)) {
                let batch = self.objects.feed.changes("box", cursor.as_ref(), 3).await.unwrap();
                seen.extend(batch.events.into_iter().map(|e| e.version.key));
                *cursor = Some(batch.cursor);
            }
        };
        tokio::time::timeout(DEADLINE, reading).await.expect("the feed shows every change");
        seen
    }
}

/// All files in a directory with their bytes, without the index, which is derived.
fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let Ok(entries) = fs::read_dir(dir) else { return fs::read(dir).map(|b| (dir.into(), b)).into_iter().collect() };
    let paths = entries.map(|e| e.unwrap().path()).filter(|p| !p.ends_with("index"));
    paths.flat_map(|p| if p.is_dir() { content(&p) } else { [(p.clone(), fs::read(p).unwrap())].into() }).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.path().is_dir() { copy(&entry.path(), &to) } else { fs::copy(entry.path(), to).map(|_| ()).unwrap() }
    }
}

/// Removes everything in a directory but not the directory, as on a drive that somebody formatted.
fn wipe(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::create_dir(dir).unwrap();
}

fn change_file(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).unwrap();
    change(&mut bytes);
    fs::write(file, bytes).unwrap();
}

/// Makes a superblock one of a later format.
fn to_later_format(block: &mut [u8]) {
    let len = u32::from_le_bytes(block[8..12].try_into().unwrap()) as usize;
    let mut fields = Fields::parse(&block[16..16 + len]).unwrap();
    fields.put(7, &9u32);
    let fields = fields.to_bytes();
    assert_eq!(fields.len(), len);
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &fields) as u32;
    block[12..16].copy_from_slice(&crc.to_le_bytes());
    block[16..16 + len].copy_from_slice(&fields);
}

fn both_superblocks(dir: &Path, change: fn(&mut Vec<u8>)) {
    ["superblock.a", "superblock.b"].iter().for_each(|name| change_file(&dir.join(name), change));
}

/// What is done to the directory of drive 3. The other directories are beside it, and `other` holds another store.
type Spoil = fn(&Path);

const LOG: &str = "log/00000001.seg";

/// What has to be left as it is, and the reason that is shown.
const LEFT_ALONE: [(&str, Spoil, &str); 6] = [
    ("missing", |dir| fs::remove_dir_all(dir).unwrap(), "does not exist"),
    ("a file", to_file, "cannot be used"),
    ("photos", |dir| (wipe(dir), fs::write(dir.join("photo.jpg"), b"mine").unwrap()).1, "not an isthmus drive"),
    ("of another store", |dir| replace(dir, &folder(&dir.with_file_name("other"), 3)), "belongs to store"),
    (
        "in the wrong slot",
        |dir| replace(dir, &folder(dir.parent().unwrap(), 5)),
        "is drive 5 of its store but is configured as drive 3",
    ),
    ("of a newer format", |dir| both_superblocks(dir, |block| to_later_format(block)), "has format version 9"),
];

/// What is filled from the other drives.
const FILLED: [(&str, Spoil); 6] = [
    ("empty", wipe),
    ("no superblock that reads", |dir| both_superblocks(dir, |b| b[20] ^= 1)),
    ("a flipped byte in its log", |dir| change_file(&dir.join(LOG), |b| b[600] ^= 1)),
    ("half of its log", |dir| change_file(&dir.join(LOG), |b| b.truncate(20_000))),
    ("an empty log", |dir| change_file(&dir.join(LOG), |b| b.truncate(512))),
    ("no log", |dir| fs::remove_dir_all(dir.join("log")).unwrap()),
];

fn to_file(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
    fs::write(dir, b"a file").unwrap();
}

fn replace(dir: &Path, with: &Path) {
    wipe(dir);
    copy(with, dir);
}

/// A store that was stopped, and another one in its directory `other`.
async fn stopped_store() -> (TempDir, BTreeMap<String, Vec<u8>>) {
    let other = Site::with_objects().await.store.stop().await;
    let site = Site::with_objects().await;
    let (acked, dir) = (site.acked.clone(), site.store.stop().await);
    copy(other.path(), &dir.path().join("other"));
    (dir, acked)
}

/// Starts a copy of a store after drive 3 was spoiled.
async fn start_spoiled(whole: &TempDir, acked: &BTreeMap<String, Vec<u8>>, spoil: Spoil) -> Site {
    let dir = tempfile::tempdir().unwrap();
    copy(whole.path(), dir.path());
    let bad = folder(dir.path(), 3);
    spoil(&bad);
    // Without it the log is read from its beginning.
    drop(fs::remove_dir_all(bad.join("index")));
    Site::start(dir, acked.clone()).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_folder_that_holds_something_else_is_named_and_left_as_it_is() {
    let (whole, acked) = stopped_store().await;
    let cases = LEFT_ALONE.map(async |(case, spoil, reason)| {
        let mut site = start_spoiled(&whole, &acked, spoil).await;
        let bad = folder(site.store.dir.path(), 3);
        let before = content(&bad);
        for _ in 0..2 {
            let offline = site.offline();
            assert!(offline.keys().eq([&3]) && offline[&3].contains(reason), "{case}: {offline:?}");
            assert!(offline[&3].contains(bad.to_str().unwrap()), "{case}: {offline:?}");
            site.all_is_there(case).await;
            site.put("written/without/it", case.as_bytes()).await;
            site.all_is_there(case).await;
            site.follow(&mut None, &["small", "medium", "large", "changed", "written/without/it"]).await;
            // The directory is looked at again meanwhile.
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        let _dir = site.store.stop().await;
        assert!(content(&bad) == before, "{case}: the folder was written to");
    });
    futures::future::join_all(cases).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_drive_that_lost_something_is_filled_from_the_others() {
    let (whole, acked) = stopped_store().await;
    let cases = FILLED.map(async |(case, spoil)| {
        let mut site = start_spoiled(&whole, &acked, spoil).await;
        site.all_is_there(case).await;
        site.put("written/meanwhile", case.as_bytes()).await;
        site.all_is_there(case).await;
        site = site.only_on([0, 3, 5, 6], case).await;
        let mut begun = None;
        site.follow(&mut begun, &["small", "medium", "large", "changed", "written/meanwhile"]).await;
        let aside = folder(site.store.dir.path(), 3).join("replaced");
        assert!(!aside.exists(), "{case}: files of the damaged drive stay");
    });
    futures::future::join_all(cases).await;
}

/// Takes the directories of these drives away and brings back all others.
fn hide(root: &Path, away: &[usize]) {
    for slot in 0..DRIVES {
        let (here, hidden) = (folder(root, slot), root.join(format!("hidden{slot}")));
        if hidden.exists() {
            fs::rename(&hidden, &here).unwrap();
        }
        if away.contains(&slot) {
            fs::rename(&here, hidden).unwrap();
        }
    }
}

#[tokio::test]
async fn drives_that_were_away_for_a_run_come_back_and_miss_nothing() {
    let mut site = Site::with_objects().await;
    let mut cursor = None;
    site.follow(&mut cursor, &["small", "medium", "large", "changed"]).await;
    site.put("unread", b"written before the drives went").await;
    site.until_whole(0..DRIVES).await;

    // Exactly a write quorum. What is written, overwritten and deleted here is unknown to three drives.
    site = site.restart(|root| hide(root, &[0, 1, 2])).await;
    assert!(site.offline().keys().eq([&0, &1, &2]));
    site.all_is_there("with a write quorum").await;
    site.put("changed", b"newer bytes").await;
    site.put("new", b"new").await;
    site.store.call(Call::new("DELETE", "/box/small")).await.expect(204);
    site.acked.remove("small");
    site.all_is_there("after writes with a write quorum").await;
    let seen = site.follow(&mut cursor, &["unread", "changed", "new", "small"]).await;
    assert!(!seen.contains("large"), "the cursor went back: {seen:?}");
    site.until_whole(3..DRIVES).await;

    // Exactly a read quorum: three drives missed the last run, one was in it. It knows what was written then, but the
    // other shards are away: an error, neither old bytes nor a 404.
    site = site.restart(|root| hide(root, &[4, 5, 6, 7])).await;
    assert!(site.offline().keys().eq([&4, &5, &6, &7]));
    for key in ["changed", "new"] {
        site.store.get(&format!("/box/{key}")).await.error(503, UNAVAILABLE);
    }
    for key in ["medium", "large", "unread"] {
        assert!(site.store.get(&format!("/box/{key}")).await.expect(200).body == site.acked[key], "{key}");
    }
    site.store.get("/box/small").await.error(404, "NoSuchKey");
    assert!(site.list().await.expect(200).all("Key").iter().eq(site.acked.keys()));
    site.store.call(Call::new("PUT", "/box/refused").body(b"x")).await.error(503, UNAVAILABLE);
    site.store.get("/box/absent").await.error(404, "NoSuchKey");
    let mut begun = None;
    site.follow(&mut begun, &["unread", "changed", "new", "small", "large"]).await;

    // One drive fewer says nothing about any key.
    site = site.restart(|root| hide(root, &[3, 4, 5, 6, 7])).await;
    for key in ["large", "new", "small", "absent"] {
        site.store.get(&format!("/box/{key}")).await.error(503, UNAVAILABLE);
    }
    site.list().await.error(503, UNAVAILABLE);

    site = site.restart(|root| hide(root, &[])).await;
    assert!(site.offline().is_empty());
    let refused = site.store.get("/box/refused").await;
    if refused.status == 200 {
        site.acked.insert("refused".into(), refused.body); // its outcome was unknown
    }
    site.all_is_there("when all are back").await;
    site.put("last", b"written to all").await;
    for cursor in [&mut cursor, &mut begun] {
        site.follow(cursor, &["last"]).await;
    }
    site.only_on([0, 1, 2, 3], "from those that missed the most").await;
}

#[tokio::test]
async fn folders_wiped_under_a_running_store_get_new_drives() {
    let wiped = [1, 2, 4, 7];
    for is_noticed_first in [true, false] {
        let mut site = Site::with_objects().await;
        let root = site.store.dir.path().to_owned();
        wiped.iter().for_each(|slot| wipe(&folder(&root, *slot)));
        if is_noticed_first {
            let noticed = async {
                while !site.offline().keys().eq(&wiped) {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(DEADLINE, noticed).await.expect("an idle store notices it");
            site.all_is_there("after half of the drives were wiped").await;
        } else {
            site = site
                .restart(|root| {
                    for slot in wiped {
                        let left = content(&folder(root, slot));
                        assert!(left.is_empty(), "drive {slot} was written to: {:?}", left.keys());
                    }
                })
                .await;
            site.all_is_there("at the next start").await;
        }
        // Four drives are too few for a write, until the new ones are there.
        let written = async {
            while site.store.call(Call::new("PUT", "/box/new").body(b"while they are filled")).await.status == 503 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(DEADLINE, written).await.expect("new drives take writes");
        site.acked.insert("new".into(), b"while they are filled".into());
        site.only_on(wiped, "from the new drives alone").await;
    }
}

#[tokio::test]
async fn drives_put_back_from_an_older_copy_are_not_believed() {
    let old = [0, 2, 5, 6];
    let mut site = Site::with_objects().await;
    let purged = site.store.put("/box/purged", b"deleted for good later").await.header("x-amz-version-id").to_owned();
    let copies = tempfile::tempdir().unwrap();
    site = site
        .restart(|root| old.iter().for_each(|slot| copy(&folder(root, *slot), &folder(copies.path(), *slot))))
        .await;
    site.put("changed", b"newer bytes").await;
    site.put("new", b"new").await;
    site.store.call(Call::new("DELETE", "/box/purged").query("versionId", &purged)).await.expect(204);
    site = site
        .restart(|root| old.iter().for_each(|slot| replace(&folder(root, *slot), &folder(copies.path(), *slot))))
        .await;
    site.all_is_there("after the copies were put in place").await;
    site.store.get("/box/purged").await.error(404, "NoSuchKey");
    site = site.only_on(old, "from the copies, brought up to date").await;
    let gone = site.store.call(Call::new("GET", "/box/purged").query("versionId", &purged)).await;
    gone.error(404, "NoSuchVersion");
}

#[tokio::test]
async fn a_drive_that_was_replaced_and_comes_back_is_filled_anew() {
    let mut site = Site::with_objects().await;
    let away = tempfile::tempdir().unwrap();
    site = site
        .restart(|root| {
            copy(&folder(root, 3), away.path());
            wipe(&folder(root, 3));
        })
        .await;
    site.put("changed", b"newer bytes").await;
    site.until_whole([3]).await;
    site = site.restart(|root| replace(&folder(root, 3), away.path())).await;
    site.all_is_there("with the first drive back").await;
    site.only_on([1, 2, 3, 4], "with the first drive filled anew").await;
}

#[tokio::test]
async fn a_store_of_which_no_drive_is_whole_is_refused() {
    let dir = Site::with_objects().await.store.stop().await;
    let dirs: Vec<PathBuf> = (0..DRIVES).map(|slot| folder(dir.path(), slot)).collect();
    dirs[1..].iter().for_each(|dir| wipe(dir));
    both_superblocks(&dirs[0], |b| b[20] ^= 1);
    let refused = open_slots(&dirs, None, false).map(drop).unwrap_err().to_string();
    assert!(refused.contains("both superblocks"), "{refused}");
    assert!(dirs[1..].iter().all(|dir| content(dir).is_empty()), "no new store was made");
}
