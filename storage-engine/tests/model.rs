//! Model-based tests: random requests must get the same responses from the store and from a simple model of buckets,
//! versions and listings, while at most one of four drives is offline. With two offline, writes must be refused and have
//! no effect.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_drive::Drive;
use storage_model::version::{Origin, VersionId};
use storage_object::{Conditions, Error, ListPage, ListQuery, NewObject, Objects, Versioning};
use storage_test_support::memory::MemoryDrive;

const BUCKETS: [&str; 2] = ["first", "second"];
const KEYS: [&str; 13] =
    ["a", "a/", "a/b", "a/b/c", "a/\0", "a/\u{10ffff}z", "a0", "ab", "b", "../a", " ", "é", "\u{10ffff}"];
const PREFIXES: [&str; 7] = ["", "a", "a/", "a/b", "b", "é", "nothing"];
const DELIMITERS: [Option<&str>; 4] = [None, Some("/"), Some("b"), Some("a/")];

#[derive(Clone, Debug)]
enum Op {
    Put(&'static str),
    Delete(&'static str),
    DeleteVersion(&'static str, Index),
    Open(&'static str),
    List {
        prefix: &'static str,
        delimiter: Option<&'static str>,
        limit: usize,
        versions: bool,
    },
    SetVersioning(Versioning),
    /// Deletes the bucket if it is empty; creates it if it does not exist.
    DeleteBucket,
    CreateBucket(Versioning),
    /// Takes one drive offline and the others online.
    Away(Option<usize>),
    /// Writes a key while two drives are offline. If `is_noticed` is false, the store only learns that from the write.
    Refused {
        key: &'static str,
        first: usize,
        is_noticed: bool,
    },
}

fn op() -> impl Strategy<Value = (&'static str, Op)> {
    let key = || select(&KEYS[..]);
    let list = (select(&PREFIXES[..]), select(&DELIMITERS[..]), prop_oneof![1..4usize, Just(1_000)], any::<bool>());
    let op = prop_oneof![
        8 => key().prop_map(Op::Put),
        4 => key().prop_map(Op::Delete),
        4 => (key(), any::<Index>()).prop_map(|(key, nth)| Op::DeleteVersion(key, nth)),
        3 => key().prop_map(Op::Open),
        6 => list.prop_map(|(prefix, delimiter, limit, versions)| Op::List { prefix, delimiter, limit, versions }),
        1 => select(vec![Versioning::Enabled, Versioning::Suspended]).prop_map(Op::SetVersioning),
        1 => Just(Op::DeleteBucket),
        1 => select(vec![Versioning::Enabled, Versioning::Unversioned]).prop_map(Op::CreateBucket),
        1 => proptest::option::of(0..4usize).prop_map(Op::Away),
        2 => (key(), 0..4usize, any::<bool>()).prop_map(|(key, first, is_noticed)| Op::Refused { key, first, is_noticed }),
    ];
    (select(&BUCKETS[..]), op)
}

#[derive(Clone, Debug, PartialEq)]
struct ModelVersion {
    id: VersionId,
    is_marker: bool,
    body: Bytes,
}

#[derive(Debug)]
struct ModelBucket {
    versioning: Versioning,
    /// Versions, newest first. Every key has at least one.
    keys: BTreeMap<String, Vec<ModelVersion>>,
}

impl ModelBucket {
    fn add(&mut self, key: &str, version: ModelVersion) {
        self.remove(key, VersionId::NULL, version.id);
        self.keys.entry(key.to_owned()).or_default().insert(0, version);
    }
    /// Removes the version `id` if `because` is the same id. So a new version replaces an old one only if both are
    /// null versions.
    fn remove(&mut self, key: &str, id: VersionId, because: VersionId) {
        if id != because {
            return;
        }
        if let Some(versions) = self.keys.get_mut(key) {
            versions.retain(|v| v.id != id);
        }
        self.keys.retain(|_, versions| !versions.is_empty());
    }
    /// The entries of a list (key, id, is latest, is marker) and its common prefixes, both in order.
    fn list(
        &self,
        prefix: &str,
        delimiter: Option<&str>,
        all: bool,
    ) -> (Vec<(String, VersionId, bool, bool)>, Vec<String>) {
        let (mut entries, mut prefixes) = (Vec::new(), Vec::new());
        for (key, versions) in self.keys.iter().filter(|(key, _)| key.starts_with(prefix)) {
            let shown: Vec<_> = if all {
                versions.iter().enumerate().map(|(at, v)| (key.clone(), v.id, at == 0, v.is_marker)).collect()
            } else {
                versions.iter().take(1).filter(|v| !v.is_marker).map(|v| (key.clone(), v.id, true, false)).collect()
            };
            let at = delimiter.and_then(|d| key[prefix.len()..].find(d).map(|at| prefix.len() + at + d.len()));
            match at {
                Some(at) if !shown.is_empty() => {
                    if prefixes.last() != Some(&key[..at].to_owned()) {
                        prefixes.push(key[..at].to_owned());
                    }
                }
                Some(_) => {}
                None => entries.extend(shown),
            }
        }
        (entries, prefixes)
    }
}

struct World {
    drives: Vec<Arc<MemoryDrive>>,
    objects: Objects,
    model: BTreeMap<&'static str, ModelBucket>,
    /// Makes every body different.
    count: u64,
    /// The drive that is offline.
    away: Option<usize>,
}

impl World {
    fn new() -> Self {
        let drives: Vec<Arc<MemoryDrive>> = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        let as_drives = drives.iter().map(|d| d.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(as_drives, 2, Arc::new(SystemClock), Origin::new("here"));
        World { drives, objects, model: BTreeMap::new(), count: 0, away: None }
    }

    async fn step(&mut self, bucket: &'static str, op: &Op) {
        match op {
            Op::Away(slot) => {
                self.away = *slot;
                self.set_offline(slot.as_slice());
            }
            Op::CreateBucket(versioning) => {
                let made = self.objects.buckets.create_bucket(bucket, *versioning).await;
                if self.model.contains_key(bucket) {
                    assert_matches!(made, Err(Error::BucketExists));
                } else {
                    made.expect("created");
                    self.model.insert(bucket, ModelBucket { versioning: *versioning, keys: BTreeMap::new() });
                }
            }
            _ if !self.model.contains_key(bucket) => {
                let list = self.objects.reader.list(bucket, ListQuery { limit: 1, ..ListQuery::default() }).await;
                assert_matches!(list, Err(Error::NoSuchBucket(_)));
            }
            Op::DeleteBucket => {
                let deleted = self.objects.bucket_admin.delete_bucket(bucket).await;
                if self.model[bucket].keys.is_empty() {
                    deleted.expect("an empty bucket is deleted");
                    self.model.remove(bucket);
                } else {
                    assert_matches!(deleted, Err(Error::BucketNotEmpty));
                }
            }
            Op::SetVersioning(versioning) => {
                self.objects.bucket_admin.set_versioning(bucket, *versioning).await.expect("set");
                self.model.get_mut(bucket).expect("it is there").versioning = *versioning;
            }
            Op::List { prefix, delimiter, limit, versions } => {
                self.list(bucket, prefix, *delimiter, *limit, *versions).await
            }
            Op::Put(key) => self.put(bucket, key).await,
            Op::Delete(key) => self.delete(bucket, key).await,
            Op::DeleteVersion(key, nth) => self.delete_version(bucket, key, nth).await,
            Op::Open(key) => self.open(bucket, key).await,
            Op::Refused { key, first, is_noticed } => self.refused(bucket, key, *first, *is_noticed).await,
        }
    }

    fn set_offline(&self, slots: &[usize]) {
        for (slot, drive) in self.drives.iter().enumerate() {
            drive.set_offline(slots.contains(&slot));
        }
    }

    async fn refused(&self, bucket: &'static str, key: &str, first: usize, is_noticed: bool) {
        self.objects.sets.settle().await;
        let lost = [first, (first + 1) % 4];
        self.set_offline(if is_noticed { &lost } else { &[] });
        lost.iter().for_each(|slot| self.drives[*slot].set_mute(true));
        let bytes = futures::stream::iter([Ok(Bytes::from("refused"))]).boxed();
        let put = self.objects.operations.put(bucket, key, NewObject::default(), bytes).await;
        assert_matches!(put, Err(Error::Unavailable(_)));
        self.objects.sets.settle().await;
        self.set_offline(&lost);
        for versions in [false, true] {
            self.list(bucket, "", None, 3, versions).await;
        }
        lost.iter().for_each(|slot| self.drives[*slot].set_mute(false));
        self.set_offline(self.away.as_slice());
    }

    async fn put(&mut self, bucket: &'static str, key: &str) {
        self.count += 1;
        let body = Bytes::from(format!("{key} {}", self.count));
        let bytes = futures::stream::iter([Ok(body.clone())]).boxed();
        let written =
            self.objects.operations.put(bucket, key, NewObject::default(), bytes).await.expect("a write quorum");
        let model = self.model.get_mut(bucket).expect("it is there");
        assert_eq!(written.version.id.is_null(), model.versioning != Versioning::Enabled);
        model.add(key, ModelVersion { id: written.version.id, is_marker: false, body });
    }

    async fn delete(&mut self, bucket: &'static str, key: &str) {
        let deleted = self
            .objects
            .operations
            .delete(bucket, key, None, Conditions::default(), false)
            .await
            .expect("a write quorum");
        let model = self.model.get_mut(bucket).expect("it is there");
        if model.versioning == Versioning::Unversioned {
            model.remove(key, VersionId::NULL, VersionId::NULL);
            return;
        }
        assert!(deleted.delete_marker);
        let id = deleted.version_id.expect("a marker has an id");
        assert_eq!(id.is_null(), model.versioning == Versioning::Suspended);
        model.add(key, ModelVersion { id, is_marker: true, body: Bytes::new() });
    }

    async fn delete_version(&mut self, bucket: &'static str, key: &str, nth: &Index) {
        let model = self.model.get_mut(bucket).expect("it is there");
        let Some(versions) = model.keys.get(key) else { return };
        let id = nth.get(versions).id;
        model.remove(key, id, id);
        self.objects
            .operations
            .delete(bucket, key, Some(id), Conditions::default(), false)
            .await
            .expect("a write quorum");
    }

    async fn open(&self, bucket: &'static str, key: &str) {
        let opened = self.objects.reader.open(bucket, key, None).await;
        match self.model[bucket].keys.get(key).map(|versions| &versions[0]) {
            None => assert_matches!(opened.err(), Some(Error::NoSuchKey)),
            Some(latest) if latest.is_marker => {
                let err = opened.err();
                assert_matches!(&err, Some(Error::DeleteMarker { version_id, is_latest: true }) if *version_id == latest.id);
            }
            Some(latest) => {
                let opened = opened.expect("an object");
                assert_eq!((opened.version().id, opened.is_latest), (latest.id, true));
                let size_bytes = opened.version().birth.as_ref().expect("born").size_bytes;
                let read: Vec<Bytes> = opened.read(0..size_bytes).try_collect().await.expect("k shards");
                assert_eq!(read.concat(), latest.body);
            }
        }
    }

    /// Reads all pages and compares them with the model.
    async fn list(&self, bucket: &'static str, prefix: &str, delimiter: Option<&str>, limit: usize, versions: bool) {
        let (mut entries, mut prefixes, mut after) = (Vec::new(), Vec::new(), None);
        loop {
            let list =
                ListQuery { prefix: prefix.into(), delimiter: delimiter.map(Into::into), after, limit, versions };
            let ListPage { entries: found, common_prefixes, next } =
                self.objects.reader.list(bucket, list).await.expect("a read quorum");
            let count = found.len() + common_prefixes.len();
            assert!(if next.is_some() { count == limit } else { count <= limit }, "{count} of {limit}, next {next:?}");
            entries.extend(found.into_iter().map(|l| {
                let is_marker = l.version.is_delete_marker();
                (l.version.key, l.version.id, l.is_latest, is_marker)
            }));
            prefixes.extend(common_prefixes);
            after = next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!((entries, prefixes), self.model[bucket].list(prefix, delimiter, versions));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn the_store_answers_as_its_model(ops in proptest::collection::vec(op(), 1..80)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let mut world = World::new();
            for bucket in BUCKETS {
                world.step(bucket, &Op::CreateBucket(Versioning::Enabled)).await;
            }
            for (bucket, op) in &ops {
                world.step(bucket, op).await;
            }
            for bucket in BUCKETS.iter().filter(|b| world.model.contains_key(*b)) {
                for delimiter in DELIMITERS {
                    world.list(bucket, "", delimiter, 3, true).await;
                }
            }
        });
    }
}
