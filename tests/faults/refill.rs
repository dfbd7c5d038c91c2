//! Tests that a site with wiped or rolled-back drives resyncs all data from its peer, including its own writes, and
//! that versions deleted in the meantime stay deleted.
use crate::harness::fleet::oracle::Oracle;
use crate::harness::fleet::proxy::Fault;
use crate::harness::fleet::s3::{Miss, miss};
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::view::{Seen, View, nothing};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::{Site, rewrite};
use crate::wait::until_within;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_mins(2);
/// Both sites remember within this time how far a store has come.
const REMEMBERED: Duration = Duration::from_secs(9);
/// More than one answer of a peer holds.
const LARGE: usize = 3 << 20;

/// The reasons why a site is not healthy, in its own words.
async fn reasons(site: &Site) -> BTreeMap<&'static str, String> {
    match site.status().await {
        Ok(report) => report.findings().into_iter().map(|finding| (finding.code.word(), finding.message)).collect(),
        Err(_) => BTreeMap::from([("Starting", String::new())]),
    }
}

/// Writes versions, a delete marker, tags and a tombstone; returns the id of a version that stays.
async fn write(site: &Site, round: &str) -> String {
    let s3 = site.s3();
    let key = |what: &str| format!("{}/{round}/{what}", site.name);
    let put = async |what: &str, text: &str| s3.put(&key(what), Bytes::from(text.to_owned())).await.expect("acked");
    for n in 0..30 {
        put(&format!("{n}"), &format!("object {n} of {round}")).await;
    }
    let first = put("twice", "first").await;
    put("twice", "second").await;
    s3.tag(&key("twice"), &first, &BTreeMap::from([("a".into(), round.into())])).await.expect("acked");
    put("deleted", "hidden").await;
    s3.delete(&key("deleted")).await.expect("acked");
    put("again", "deleted").await;
    s3.delete(&key("again")).await.expect("acked");
    put("again", "newer than the marker").await;
    let purged = put("purged", "gone").await;
    s3.purge(&key("purged"), &purged).await.expect("acked");
    s3.put(&key("large"), vec![round.len() as u8; LARGE].into()).await.expect("acked");
    first
}

/// Runs a command, and returns its exit code.
async fn exit_code(args: &[&str]) -> Option<i32> {
    let output = crate::harness::async_command().args(args).output().await.expect("run isthmus");
    println!("isthmus {}\n{}", args.join(" "), String::from_utf8_lossy(&output.stdout));
    output.status.code()
}

async fn verify(site: &Site) -> Option<i32> {
    exit_code(&["rule", "verify", BUCKET, "--site", &site.socket().to_string_lossy()]).await
}

/// Reads every key that has an object: it may be late, but it is not called missing.
async fn never_missing(site: &Site, expected: &View) {
    let is_object = |seen: &Seen| seen.is_latest && seen.body.is_some();
    for (key, _) in expected.keys.iter().filter(|(_, versions)| versions.values().any(is_object)) {
        let read = site.s3().client.get_object().bucket(BUCKET).key(key).send().await;
        if let Err(Miss::Refused(status, why)) = read.map_err(miss) {
            panic!("{key} is held by the peer, and the site says {status} {why}");
        }
    }
}

/// Both sites say that data was lost, then get healthy by themselves and hold what the peer held.
async fn refilled(fleet: &Fleet, expected: &View) {
    let (fra, ams) = (&fleet.sites[0], &fleet.sites[1]);
    until_within("the site says that it lost data", TIMEOUT, async || reasons(fra).await.contains_key("DataLost"))
        .await;
    until_within("its peer says so too", TIMEOUT, async || reasons(ams).await.contains_key("PeerLostData")).await;
    assert_eq!(verify(ams).await, Some(2), "no verdict while the peer is being filled");
    until_within("everything came back, and nothing was called missing", TIMEOUT, async || {
        never_missing(fra, expected).await;
        reasons(fra).await.is_empty()
    })
    .await;
    for site in [fra, ams] {
        until_within(&format!("{} is healthy again", site.name), TIMEOUT, async || reasons(site).await.is_empty())
            .await;
    }
    let nobody = Oracle::default();
    for site in [fra, ams] {
        let view = View::read(&site.s3(), &nobody, "").await;
        nothing(&format!("{} against what there was", site.name), &expected.differences(&view));
        assert_eq!(verify(site).await, Some(0), "{}", site.name);
    }
    let sockets = [fra, ams].map(|site| site.socket().to_string_lossy().into_owned());
    assert_eq!(exit_code(&["bucket", "diff", BUCKET, &sockets[0], &sockets[1]]).await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several resyncs"]
async fn a_site_on_empty_drives_gets_everything_back_with_and_without_its_journal() {
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let (fra, ams) = (&fleet.sites[0], &fleet.sites[1]);
    for round in ["journal", "neither"] {
        let first = write(fra, round).await;
        write(ams, round).await;
        fleet.drained(TIMEOUT).await;
        fra.stop().await;
        // Deletes of what the other site wrote, made while that is away.
        ams.s3().delete(&format!("fra/{round}/0")).await.expect("acked");
        ams.s3().purge(&format!("fra/{round}/twice"), &first).await.expect("acked");
        let expected = View::read(&ams.s3(), &Oracle::default(), "").await;
        assert!(expected.versions() > 60, "{} versions", expected.versions());

        fs::remove_dir_all(fra.dir.join("drives")).expect("empty the drives");
        fleet.proxies.iter().for_each(|proxy| proxy.set(Fault::Cut));
        if round == "neither" {
            for file in ["journal.sqlite", "journal.sqlite-wal", "journal.sqlite-shm"] {
                let _ = fs::remove_file(fra.dir.join(file));
            }
        } else {
            fra.spawn();
            let ended = fra.ended().await;
            assert!(!ended.success(), "empty drives are refused where there was a store");
        }
        fra.start_with("--new-store").await;
        let read = async || fra.s3().client.get_object().bucket(BUCKET).key(format!("fra/{round}/1")).send().await;
        if round == "journal" {
            let is_unknown = async || matches!(read().await.map_err(miss), Err(Miss::Unknown(_)));
            until_within("what may exist is not called missing", TIMEOUT, is_unknown).await;
        }
        fleet.heal();
        refilled(&fleet, &expected).await;
        read().await.expect("it came back");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several resyncs"]
async fn a_site_set_back_to_an_older_copy_of_its_drives_gets_the_rest_back() {
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let (fra, ams) = (&fleet.sites[0], &fleet.sites[1]);
    let first = write(fra, "before").await;
    write(ams, "before").await;
    fleet.drained(TIMEOUT).await;
    fra.stop().await;
    let (drives, copy) = (fra.dir.join("drives"), fra.dir.join("copy"));
    let copied = Command::new("cp").arg("-r").args([&drives, &copy]).status().await.expect("run cp");
    assert!(copied.success());

    fra.start().await;
    write(fra, "after").await;
    write(ams, "after").await;
    // What the copy still shows is deleted since, by both sites.
    fra.s3().purge("fra/before/twice", &first).await.expect("acked");
    fra.s3().delete("fra/before/0").await.expect("acked");
    fleet.drained(TIMEOUT).await;
    tokio::time::sleep(REMEMBERED).await;
    fra.stop().await;
    ams.s3().delete("fra/before/1").await.expect("acked");
    let expected = View::read(&ams.s3(), &Oracle::default(), "").await;
    fs::remove_dir_all(&drives).expect("remove the drives");
    fs::rename(&copy, &drives).expect("put the copy in place");
    fra.start().await;
    refilled(&fleet, &expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_may_write_nothing_brings_nothing_back_until_it_may() {
    let shape = Shape { ways: vec![Way { from: 0, to: 1, prefix: "" }], relays: false };
    let fleet = Fleet::write_as(&["fra", "ams"], 4, shape).await;
    let (fra, ams) = (&fleet.sites[0], &fleet.sites[1]);
    let peer = fra.dir.join("rules/peer-ams.yaml");
    let (granted, nothing_granted) = (format!("{{bucket: {BUCKET}, "), "{bucket: other, ");
    rewrite(&peer, &granted, nothing_granted);
    fra.start().await;
    ams.start().await;
    write(fra, "one-way").await;
    fleet.drained(TIMEOUT).await;
    fra.stop().await;
    let expected = View::read(&ams.s3(), &Oracle::default(), "").await;
    fs::remove_dir_all(fra.dir.join("drives")).expect("empty the drives");
    fra.start_with("--new-store").await;
    let is_told = async || {
        reasons(fra).await.get("DataLost").is_some_and(|why| why.contains("add the bucket to that Peer's inbound"))
    };
    until_within("the site says what to do", TIMEOUT, is_told).await;
    let listing = fra.s3().client.list_object_versions().bucket(BUCKET).send().await;
    assert_eq!(listing.expect_err("the listing would be empty").raw_response().unwrap().status().as_u16(), 503);

    rewrite(&peer, nothing_granted, &granted);
    until_within("the site is healthy again", TIMEOUT, async || reasons(fra).await.is_empty()).await;
    let view = View::read(&fra.s3(), &Oracle::default(), "").await;
    nothing("the site against its peer", &expected.differences(&view));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_wiped_site_gets_back_the_objects_of_many_idle_buckets() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let (fra, ams) = (&fleet.sites[0], &fleet.sites[1]);
    let buckets: Vec<_> = (0..40).map(|n| format!("team-{n}")).collect();
    for (site, peer) in [(fra, ams), (ams, fra)] {
        let rules = site.dir.join("rules");
        let rule = fs::read_to_string(rules.join("rule.yaml")).expect("read the rule");
        rewrite(
            &rules.join(format!("peer-{}.yaml", peer.name)),
            "inbound:\n",
            "inbound:\n      - {bucket: \"team-*\"}\n",
        );
        for bucket in &buckets {
            let listed = format!("  buckets:\n    - {{name: {bucket}, versioning: true}}\n");
            rewrite(&site.dir.join("site.yaml"), "  buckets:\n", &listed);
            fs::write(rules.join(format!("{bucket}.yaml")), rule.replace(BUCKET, bucket)).expect("write a rule");
        }
        site.start().await;
    }
    let counts = async || {
        let s3 = fra.s3();
        let listings = futures::future::join_all(buckets.iter().map(|bucket| s3.ids(bucket, ""))).await;
        listings.iter().map(|ids| ids.len()).collect::<Vec<_>>()
    };
    for site in [fra, ams] {
        for bucket in &buckets {
            site.s3().client.put_object().bucket(bucket).key(site.name).send().await.expect("acked");
        }
    }
    let is_sent = async || fra.status().await.is_ok_and(|report| report.is_drained()) && counts().await == [2; 40];
    until_within("both sites have all objects", TIMEOUT, is_sent).await;

    fra.stop().await;
    fs::remove_dir_all(fra.dir.join("drives")).expect("empty the drives");
    fra.start_with("--new-store").await;
    until_within("the loss is noticed", TIMEOUT, async || reasons(fra).await.contains_key("DataLost")).await;
    until_within("the resync ends", TIMEOUT, async || fra.status().await.is_ok_and(|it| it.refill.is_none())).await;
    assert_eq!(counts().await, [2; 40]);
    let is_clear = async || ams.status().await.is_ok_and(|it| it.links.iter().all(|link| link.conditions.is_empty()));
    until_within("the peer's links hear of the end", Duration::from_secs(20), is_clear).await;
}
