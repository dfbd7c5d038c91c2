//! Tests of the parsers, the merge and the digester. `tests/external_stores/catalog.rs` tests with real servers.
use super::digest::{Digester, layout};
use super::lost_commits::LostCommits;
use super::merge::{Context, merge};
use super::row::{Intent, Row, Rows, order_of};
use super::write::plan::doubtful_twin;
use crate::s3::Identity;
use crate::s3::headers::{Conventions, Destination, Details, Headers};
use crate::s3::listing::{self, Entry};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use storage_model::version::{Birth, Hlc, Origin};

const PAGE: &str = "<?xml version=\"1.0\"?>\n<ListVersionsResult><IsTruncated>true</IsTruncated>\
    <NextKeyMarker> a&amp;+ </NextKeyMarker><NextVersionIdMarker>1</NextVersionIdMarker><EncodingType>url</EncodingType>\
    <DeleteMarker><Key> a&amp;%2B </Key><VersionId>2</VersionId><LastModified>2026-01-01T00:00:00Z</LastModified></DeleteMarker>\
    <Version><Key>+a%26%2B+</Key><VersionId>1</VersionId><LastModified>2026-01-01T00:00:00.000Z</LastModified>\
    <ETag>&#34;e&quot;</ETag><Size>3</Size><UserTags>t=a%20b&amp;u=</UserTags>\
    <UserMetadata><X-Amz-Object-Lock-Legal-Hold>ON</X-Amz-Object-Lock-Legal-Hold></UserMetadata></Version></ListVersionsResult>";

fn site() -> Context {
    Context {
        origin: Origin::new("here"),
        now_millis: 9000,
        has_replicas: true,
        is_copy: false,
        keeps_ids: false,
        complete_since_millis: 0,
        lost_commits: None,
    }
}

fn object(id: &str, modified_millis: u64) -> Entry {
    Entry {
        key: "k".into(),
        store_id: id.into(),
        modified_millis,
        details: Some(Details::default()),
        ..Entry::default()
    }
}

fn merged(mut rows: Rows, entries: &[Entry], gone: &[&str], context: &Context) -> Rows {
    merge(&mut rows, entries, &gone.iter().map(|id| id.to_string()).collect(), context);
    for row in rows.values() {
        assert_eq!(Row::from_bytes(&row.to_bytes()).unwrap(), *row);
    }
    rows
}

/// Returns the store's IDs of the live versions, newest first.
fn live(rows: &Rows) -> Vec<String> {
    let mut live: Vec<_> = rows.values().filter(|row| row.version.is_live()).collect();
    live.sort_by_key(|row| order_of(&row.version));
    live.iter().rev().map(|row| row.copies[0].store_id.clone()).collect()
}

fn birth() -> Birth {
    merged(Rows::new(), &[object("a", 1)], &[], &site()).pop_first().unwrap().1.version.birth.unwrap()
}

#[test]
fn a_listing_keeps_order_and_whitespace_and_is_complete_or_an_error() {
    let page = listing::parse(PAGE.as_bytes()).unwrap();
    let seen: Vec<_> = page.entries.iter().map(|entry| (&*entry.key, entry.is_marker, &*entry.etag)).collect();
    assert_eq!(seen, [(" a&+ ", true, ""), (" a&+ ", false, "e")]);
    assert_eq!(page.next.unwrap().key, " a&+ ");
    let attributes = &page.entries[1].details.as_ref().unwrap().attributes;
    assert!(attributes.is_held && attributes.tags["t"] == "a b" && attributes.tags["u"].is_empty());
    let others =
        ["<html></html>", "<ListVersionsResult/>", &PAGE.replace("ListVersions", "ListBucket"), &PAGE.repeat(2)];
    for text in (0..PAGE.len()).map(|end| &PAGE[..end]).chain(others) {
        assert!(listing::parse(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn only_a_confirmed_absence_deletes_and_it_lifts_the_hold_that_the_copy_had() {
    let mut held = object("a", 1000);
    held.details.as_mut().unwrap().attributes.is_held = true;
    let rows = merged(Rows::new(), &[held], &[], &site());
    assert_eq!(merged(rows.clone(), &[], &[], &site()), rows);
    let version = merged(rows, &[], &["a"], &site()).pop_first().unwrap().1.version;
    assert!(version.purged().is_some() && version.birth.is_none(), "{version:?}");
}

#[test]
fn replica_metadata_is_believed_with_an_intent_or_in_a_rebuild_but_not_on_a_clients_copy() {
    let peer = Context { origin: Origin::new("peer"), ..site() };
    let (id, sent) = merged(Rows::new(), &[object("x", 1000)], &[], &peer).pop_first().unwrap();
    let details = Details { identity: sent.version.birth.as_ref().map(Identity::of), ..Details::default() };
    let replica = |id, millis| Entry { details: Some(details.clone()), ..object(id, millis) };
    let intent = Some(Intent { version: sent.version.clone(), upload_id: None, keeps_id: false, started_millis: 2000 });
    let expecting = Rows::from([(id, Row { intent, ..Row::new(super::Version::blank("k", id)) })]);
    let rows = merged(expecting, &[replica("a", 2000)], &[], &site());
    assert_eq!((rows.len(), &rows[&id].version, &rows[&id].intent), (1, &sent.version, &None));
    let rebuild = Context { complete_since_millis: u64::MAX, ..site() };
    assert_eq!(merged(Rows::new(), &[replica("a", 2000)], &[], &rebuild), rows);
    assert_eq!(live(&merged(rows, &[replica("b", 3000), replica("a", 2000)], &[], &site())), ["b", "a"]);
}

/// A site whose journal moved to another server at 8 s.
fn after_failover(may_lack_commits: bool) -> Context {
    let rewound_millis = if may_lack_commits { 8000 } else { 0 };
    Context {
        lost_commits: Some(LostCommits { restarted_millis: 8000, rewound_millis, destination: "k".into() }),
        ..site()
    }
}

/// The copy `store_id`, which arrived at 7 s, of the version that a peer wrote at `born_millis`.
fn replica(store_id: &str, born_millis: u64, destination: &str) -> Entry {
    let version_id = super::version_id_of("k", &born_millis.to_string());
    let born = Hlc::from_millis(born_millis).bits();
    let identity = Some(Identity { version_id, site: "peer".into(), born, etag: String::new() });
    let details = Details { identity, destination: Destination::Named(destination.into()), ..Details::default() };
    Entry { details: Some(details), ..object(store_id, 7000) }
}

fn origins(rows: &Rows) -> Vec<String> {
    let mut orders: Vec<_> = rows.values().filter_map(|row| order_of(&row.version)).collect();
    orders.sort();
    orders.iter().map(|order| order.origin.as_str().to_owned()).collect()
}

#[test]
fn after_a_failover_a_lost_replica_is_recognised_and_a_clients_copy_is_still_a_new_version() {
    let lost = [replica("b", 2000, "k"), replica("a", 1000, "k")];
    assert_eq!(origins(&merged(Rows::new(), &lost, &[], &site())), ["here", "here"]);

    for context in [after_failover(false), after_failover(true)] {
        let rows = merged(Rows::new(), &lost, &[], &context);
        assert_eq!(origins(&rows), ["peer", "peer"]);

        let revert = [&[replica("c", 1000, "k")], &lost[..]].concat();
        assert_eq!(live(&merged(rows, &revert, &[], &context)), ["c", "b", "a"]);
        assert_eq!(origins(&merged(Rows::new(), &[replica("a", 1000, "another key")], &[], &context)), ["here"]);
        let much_later = Entry { modified_millis: 3_600_000, ..replica("a", 1000, "k") };
        assert_eq!(origins(&merged(Rows::new(), &[much_later], &[], &context)), ["here"]);
    }
}

#[test]
fn a_lost_rewrite_of_the_current_version_neither_repeats_nor_deletes_it() {
    let rows = merged(Rows::new(), &[replica("b", 2000, "k")], &[], &after_failover(true));
    let rewritten = [replica("b again", 2000, "k"), replica("a", 1000, "k")];
    let rows = merged(rows, &rewritten, &["b"], &after_failover(true));
    assert_eq!(origins(&rows), ["peer", "peer"]);
    assert_eq!(live(&rows), ["b again", "a"]);
}

#[test]
fn a_marker_that_may_be_a_lost_replica_hides_no_version_that_arrives_later() {
    let marker = Entry { is_marker: true, is_latest: true, details: None, ..object("m", 7000) };
    let listed = [replica("b", 3000, "k"), marker, replica("a", 1000, "k")];
    for (may_lack_commits, expected) in [(true, ["b", "m", "a"]), (false, ["m", "b", "a"])] {
        let context = after_failover(may_lack_commits);
        let rows = merged(Rows::new(), &listed[1..], &[], &context);
        assert_eq!(live(&rows), ["m", "a"]);
        assert_eq!(live(&merged(rows, &listed, &[], &context)), expected);
    }
}

#[test]
fn a_doubtful_marker_is_recognised_by_the_id_that_it_has_in_the_store() {
    let id = super::version_id_of("k", "written at the peer");
    let marker = Entry { is_marker: true, is_latest: true, details: None, ..object(&id.to_string(), 7000) };
    let listed = [marker, replica("a", 1000, "k")];

    let rows = merged(Rows::new(), &listed, &[], &after_failover(true));
    assert!(doubtful_twin(&rows, id).is_some_and(|row| row.version.is_delete_marker() && row.version.id != id));
    assert!(doubtful_twin(&rows, super::version_id_of("k", "another delete")).is_none());
    assert!(doubtful_twin(&merged(Rows::new(), &listed, &[], &after_failover(false)), id).is_none());
}

#[test]
fn a_retention_until_the_last_day_of_9999_keeps_its_date() {
    assert_eq!(crate::s3::headers::millis("9999-12-31T23:59:59.999Z"), Some(253_402_300_799_999));
}

#[test]
fn data_is_checked_against_an_etag_that_is_an_md5() {
    let digest = |etag: &str, sizes: &[u64], data: &[u8]| {
        let birth = Birth { etag: etag.into(), size_bytes: 5, ..birth() };
        let mut digester = Digester::new(Birth { parts: layout(&birth, sizes.into()), ..birth });
        data.chunks(2).for_each(|chunk| digester.update(chunk));
        digester.finish().ok().map(|birth| birth.parts.len())
    };
    let single = hex::encode(fast_md5::digest(b"hello"));
    let parts = [&b"hel"[..], b"lo", b""].map(fast_md5::digest);
    let multipart = format!("{}-3", hex::encode(fast_md5::digest(parts.as_flattened())));
    assert_eq!(digest(&single, &[], b"hello"), Some(1));
    assert_eq!(digest(&multipart, &[3, 2, 0], b"hello"), Some(3));
    assert_eq!(digest(&multipart, &[5, 5, 5], b"hello"), Some(1));
    for wrong in [&b"jello"[..], b"hell", b"hello!"] {
        assert_eq!(digest(&single, &[], wrong).or(digest(&multipart, &[3, 2, 0], wrong)), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn versions_keep_the_listed_order_whatever_their_times(times in prop::collection::vec(1..4u64, 1..9), late in 0..9usize) {
        let entries: Vec<_> = times.iter().enumerate().map(|(id, time)| object(&id.to_string(), *time)).collect();
        let ids: Vec<_> = entries.iter().map(|entry| entry.store_id.clone()).collect();
        let import = Context { has_replicas: false, ..site() };
        let at_once = merged(Rows::new(), &entries, &[], &import);
        prop_assert_eq!(&live(&at_once), &ids);
        prop_assert!(at_once.values().all(|row| row.version.max_hlc() < Hlc::from_millis(4)));
        let stepwise = (0..entries.len()).rev().fold(Rows::new(), |rows, at| merged(rows, &entries[at..], &[], &import));
        prop_assert_eq!(stepwise, at_once);
        let mut early = entries.clone();
        early.remove(late % entries.len());
        prop_assert_eq!(live(&merged(merged(Rows::new(), &early, &[], &import), &entries, &[], &import)), ids);
    }

    #[test]
    fn fuzz_listings_rows_and_headers(at in 0..PAGE.len(), cut in 0..9usize, text in "[<>/&#;%=?_ 0-9a-fä]{0,8}") {
        let damage = |bytes: &[u8]| {
            let (start, rest) = bytes.split_at(at % bytes.len());
            [start, text.as_bytes(), &rest[cut.min(rest.len())..]].concat()
        };
        if let Ok(page) = listing::parse(&damage(PAGE.as_bytes())) {
            prop_assert_eq!(page.entries.len(), 2);
            for row in merged(Rows::new(), &page.entries, &[], &site()).values() {
                let _ = Row::from_bytes(&damage(&row.to_bytes()));
            }
        }
        let mut birth = birth();
        let value = String::from_utf8_lossy(&damage(b"=?UTF-8?Q?=C3=A4?= =?UTF-8?B?w6Q=?=")).into_owned();
        Headers([("x-amz-meta-a".into(), value)].into()).describe(&mut birth, Conventions { encodes_metadata: true, is_encryption_optional: true });
        prop_assert!(birth.metadata.contains_key("a"));
    }
}
