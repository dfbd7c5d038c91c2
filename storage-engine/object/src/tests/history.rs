//! Tests of version listings for keys with many versions.
use crate::fixture::{Set, write};
use crate::set::ballot::NewId;
use crate::{Bucket, Conditions, ListMarker, ListQuery, Objects, Versioning};
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::BTreeMap;
use storage_model::record::Record;
use storage_model::version::{Hlc, Origin, Stamp, Version, VersionId, VersionKind};

const KEYS: [&str; 3] = ["j", "k", "l"];

#[derive(Clone, Debug)]
enum Change {
    Write(NewId, VersionKind),
    Purge(Index),
    Tag(Index),
    /// The drive in this slot misses what follows.
    Away(usize),
}

fn change() -> impl Strategy<Value = (&'static str, Change)> {
    let change = prop_oneof![
        6 => Just(Change::Write(NewId::Fresh, VersionKind::Object)),
        1 => Just(Change::Write(NewId::Fresh, VersionKind::DeleteMarker)),
        2 => Just(Change::Write(NewId::Null, VersionKind::Object)),
        3 => any::<Index>().prop_map(Change::Purge),
        1 => any::<Index>().prop_map(Change::Tag),
        1 => (0..4usize).prop_map(Change::Away),
    ];
    // Most changes are of one key.
    (prop_oneof![8 => Just("k"), 1 => Just("j"), 1 => Just("l")], change)
}

async fn apply(objects: &Objects, bucket: &Bucket, key: &str, change: &Change, written: &mut Vec<(String, VersionId)>) {
    match change {
        Change::Write(id, kind) => written.push((key.into(), write(objects, bucket, key, *id, *kind).await.id())),
        Change::Purge(nth) if !written.is_empty() => {
            let (key, id) = nth.get(written);
            objects
                .operations
                .delete("bucket", key, Some(*id), Conditions::default(), false)
                .await
                .expect("a write quorum");
        }
        Change::Tag(nth) if !written.is_empty() => {
            let (key, id) = nth.get(written);
            let tags = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
            // What is purged takes no tags.
            drop(objects.operations.set_tags("bucket", key, Some(*id), tags, None).await);
        }
        _ => {}
    }
}

/// What a page has to show, from all records of all keys.
fn expected(keys: &[(&str, Vec<Record>)], after: &(String, VersionId)) -> Vec<(String, VersionId, bool)> {
    let mut shown = Vec::new();
    for (key, records) in keys.iter().filter(|(key, _)| *key >= &after.0[..]) {
        let is_marker = |r: &Record| *key == after.0 && r.id() == after.1;
        let skipped = records.iter().position(is_marker).map_or(0, |at| at + 1);
        let latest = records.iter().position(|r| r.version.is_live());
        let live = records.iter().enumerate().skip(skipped).filter(|(_, r)| r.version.is_live());
        shown.extend(live.map(|(at, r)| (key.to_string(), r.id(), Some(at) == latest)));
    }
    shown
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
    #[test]
    fn a_page_from_any_marker_shows_what_the_whole_history_says(
        changes in prop::collection::vec(change(), 8..40), limit in 1..7usize,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let set = Set::new();
            let (mut objects, mut written) = (set.start(), Vec::new());
            let bucket = objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("four drives");
            for (key, change) in &changes {
                if let Change::Away(slot) = change {
                    objects = set.start_without(&[*slot]);
                }
                apply(&objects, &bucket, key, change, &mut written).await;
            }
            let objects = set.start();
            let mut keys = Vec::new();
            for key in KEYS {
                keys.push((key, objects.sets.read_key(bucket.id, key).await.expect("four drives")));
            }
            for marker in std::iter::once(&(String::new(), VersionId::NULL)).chain(&written) {
                let all = expected(&keys, marker);
                let after = (!marker.0.is_empty()).then(|| ListMarker { key: marker.0.clone(), version: Some(marker.1) });
                let query = ListQuery { after, limit, versions: true, ..ListQuery::default() };
                let page = objects.reader.list("bucket", query).await.expect("four drives");
                let shown: Vec<_> = page.entries.iter().map(|e| (e.version.key.clone(), e.version.id, e.is_latest)).collect();
                assert_eq!(shown[..], all[..limit.min(all.len())], "after {marker:?}");
                let next = (all.len() > limit).then(|| &all[limit - 1]);
                assert_eq!(page.next, next.map(|(key, id, _)| ListMarker { key: key.clone(), version: Some(*id) }));
            }
        });
    }
}

/// A purge that reached one drive is decided by the first list that meets it, whatever drives that asks.
#[tokio::test]
async fn a_purge_on_one_drive_is_decided_before_it_hides_a_version() {
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let set = Set::new();
        let bucket = set.start().buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        let mut ids = Vec::new();
        for _ in 0..6 {
            ids.push(write(&set.start_without(&[3]), &bucket, key, NewId::Fresh, VersionKind::Object).await.id());
        }
        let mut purge = Version::blank(key, ids[2]);
        purge.purges = Stamp::new(Hlc::from_millis(u64::MAX >> 20), Origin::new("here")).into();
        let joined = set.start_without(&[1, 2, 3]).sets.first().join_components(bucket.id, purge, |_| 0).await;
        assert!(joined.is_err(), "one drive is no write quorum");
        let list = async |objects: Objects| {
            let query = ListQuery { limit: 9, versions: true, ..ListQuery::default() };
            let page = objects.reader.list("bucket", query).await.expect("a read quorum");
            page.entries.iter().map(|entry| entry.version.id).collect::<Vec<_>>()
        };
        let mut is_hidden = !list(set.start()).await.contains(&ids[2]);
        for away in [3, 2, 1, 0] {
            let is_shown = list(set.start_without(&[away])).await.contains(&ids[2]);
            assert!(!(is_hidden && is_shown), "{key} without drive {away}: it was hidden before");
            is_hidden |= !is_shown;
        }
    }
}

#[tokio::test]
async fn the_versions_since_a_time_cost_by_their_number() {
    let set = Set::new();
    let objects = set.start();
    let bucket = objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
    for _ in 0..40 {
        write(&objects, &bucket, "k", NewId::Fresh, VersionKind::Object).await;
    }
    objects.sets.settle().await;
    let all = objects.reader.versions("bucket", "k").await.unwrap();
    for (newer, version) in all.iter().enumerate() {
        let found = objects.reader.versions_since("bucket", "k", Some(version.max_hlc())).await.unwrap();
        assert!(
            all.starts_with(&found) && (newer + 1..2 * newer + 8).contains(&found.len()),
            "{newer}: {}",
            found.len()
        );
    }
}
