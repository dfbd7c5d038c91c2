//! Tests a site on an external store with real processes, paired both ways with a site on the bundled store.
mod capabilities;
mod database;
mod failover;
mod faults;
pub mod pair;
mod replicas;
mod settings;
mod sharing;
mod subscriptions;

use crate::harness::Site;
use crate::harness::endpoint::Key;
use crate::harness::servers::{Endpoint, Minio, ceph, delete, get, purge, put, put_parts, read, tag};
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::ObjectLockLegalHold;
use pair::Pair;
use std::cell::Cell;
use std::fs;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use test_support::postgres;

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_site_on_minio_replicates_both_ways_and_passes_drills() {
    let minio = Minio::start().await.expect("MinIO is installed");
    replicates_and_passes_drills(&minio.endpoint, "").await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn a_site_on_ceph_replicates_both_ways_as_a_plain_user() {
    let gateway = ceph("other");
    replicates_and_passes_drills(&gateway, "--ceph-events").await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn a_site_on_ceph_replicates_both_ways_as_a_system_user() {
    let gateway = ceph("system");
    replicates_and_passes_drills(&gateway, "--ceph-events").await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn the_first_event_of_ceph_after_a_pause_arrives() {
    let gateway = ceph("other");
    let pair = Pair::start(&gateway, "--ceph-events").await;
    let bucket = &pair.replicate(false).await;
    for key in ["first", "second"] {
        // The admin listener closes idle connections sooner than this.
        tokio::time::sleep(Duration::from_secs(15)).await;
        put(&pair.fra.s3, bucket, key, "text").await;
        pair.ams.until_reads(bucket, key, Some("text")).await;
    }
}

#[tokio::test]
#[ignore = "release: many kills, and needs MinIO"]
async fn a_site_on_minio_survives_kills_and_the_loss_of_its_journal() {
    let minio = Minio::start().await.expect("MinIO is installed");
    survives_kills(&minio.endpoint, "").await;
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn a_site_on_ceph_survives_kills_and_the_loss_of_its_journal() {
    for user in ["other", "system"] {
        let gateway = ceph(user);
        survives_kills(&gateway, "--ceph-events").await;
    }
}

async fn replicates_and_passes_drills(store: &Endpoint, options: &str) {
    let pair = Pair::start(store, options).await;
    let bucket = &pair.replicate(true).await;
    history_arrives(&pair, bucket).await;
    locks_arrive(&pair, bucket).await;
    concurrent_writes_converge(&pair, bucket).await;

    let status = pair.fra.until_succeeds("status").await;
    assert!(status.contains("STORE  external") && status.contains("SCANS"), "{status}");
    pair.fra.until_succeeds("rule lag").await;
    pair.fra.until_succeeds("status --workers").await;
    for (command, code) in [("storage status", 2), ("bucket list", 2), ("storage lost", 2), ("user list", 64)] {
        assert!(pair.fra.run(command, code).await.contains("tools"), "{command}");
    }
    assert!(pair.fra.page("/").await.contains("External buckets"));

    let drill = "failover drill run --duration 1s --writes-per-second 4 --delete-percent 40 --type site-loss";
    let live = format!("{drill} ams --scope live --rule {bucket}-to-ams --confirm {bucket}-to-ams");
    assert!(pair.fra.run(&live, 1).await.contains("cannot be blocked"));
    pair.fra.run(&format!("{drill} ams"), 0).await;
    pair.ams.run(&format!("{drill} fra"), 0).await;
    // A switch cannot throttle the writes to an external store, so the link must keep up with them on a busy machine.
    let switchover = "failover drill run --type switchover --duration 1s --writes-per-second 2";
    for (site, peer) in [(&pair.fra, "ams"), (&pair.ams, "fra")] {
        let text = site.run(&format!("{switchover} {peer}"), 0).await;
        assert!(text.contains("PASS"), "{text}");
    }
}

/// The next scan is minutes away, so only events can bring the writes at `fra`.
async fn history_arrives(pair: &Pair, bucket: &str) {
    for (from, to) in [(&pair.fra, &pair.ams), (&pair.ams, &pair.fra)] {
        let key = &format!("{}/ü+ %", from.name);
        let first = put(&from.s3, bucket, key, "first").await;
        let second = put(&from.s3, bucket, key, "second").await;
        to.until_reads(bucket, key, Some("second")).await;
        delete(&from.s3, bucket, key).await;
        to.until_reads(bucket, key, None).await;
        tag(&from.s3, bucket, key, &second, "done").await;
        purge(&from.s3, bucket, key, &first).await;
        put_parts(&from.s3, bucket, &format!("{}/large", from.name), &[5 << 20, 12 << 20, 100]).await;
    }

    // The store keeps what its peer has deleted, until its own operator frees it.
    pair.verify(bucket).await;
    let listed = pair.fra.s3.list_object_versions().bucket(bucket).prefix("ams/ü").send().await.unwrap();
    let hidden = listed.versions().iter().find(|version| version.size() == Some(5)).expect("`first` is still there");
    purge(&pair.fra.s3, bucket, "ams/ü+ %", hidden.version_id().unwrap()).await;
    pair.assert_same(bucket).await;
    let all = read(&pair.fra.s3, bucket).await;
    assert!(all.len() == 5 && all.values().all(|key| key.objects.len() == 1), "no version came back: {all:?}");
    assert_eq!(all["ams/ü+ %"].objects[0].tags.len(), 1);
}

/// Retention travels with a version, and a legal hold that is set on the replica travels back.
async fn locks_arrive(pair: &Pair, bucket: &str) {
    let until = DateTime::from_secs((SystemClock.now_millis() / 1000 + 3600).cast_signed());
    for (from, to) in [(&pair.fra, &pair.ams), (&pair.ams, &pair.fra)] {
        let write = from.s3.put_object().bucket(bucket).key(format!("locked-{}", from.name));
        write.object_lock_mode("GOVERNANCE".into()).object_lock_retain_until_date(until).send().await.unwrap();
        to.until_reads(bucket, &format!("locked-{}", from.name), Some("")).await;
        let hold = to.s3.put_object_legal_hold().bucket(bucket).key(format!("locked-{}", from.name));
        hold.legal_hold(ObjectLockLegalHold::builder().status("ON".into()).build()).send().await.unwrap();
    }
    pair.assert_same(bucket).await;
    for site in [&pair.fra, &pair.ams] {
        for key in ["locked-fra", "locked-ams"] {
            let head = site.s3.head_object().bucket(bucket).key(key).send().await.unwrap();
            let lock = (head.object_lock_retain_until_date, head.object_lock_legal_hold_status);
            assert_eq!(lock, (Some(until), Some("ON".into())), "{key} at {}", site.name);
        }
    }
}

async fn concurrent_writes_converge(pair: &Pair, bucket: &str) {
    pair.ams.run("peer suspend fra", 0).await;
    put(&pair.ams.s3, bucket, "contested", "older").await;
    // Some stores list times in whole seconds.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    put(&pair.fra.s3, bucket, "contested", "newer").await;
    pair.ams.run("peer resume fra", 0).await;
    pair.verify(bucket).await;
    pair.fra.until_reads(bucket, "contested", Some("newer")).await;
    assert_eq!(get(&pair.ams.s3, bucket, "contested").await.as_deref(), Some("newer"));
    assert_eq!(read(&pair.ams.s3, bucket).await["contested"].objects.len(), 2);
}

/// Kills the replicator `ISTHMUS_KILLS` times while clients write at both sites.
async fn survives_kills(store: &Endpoint, options: &str) {
    let kills: u64 = std::env::var("ISTHMUS_KILLS").map_or(2, |n| n.parse().expect("ISTHMUS_KILLS is a number"));
    let pair = Pair::start(store, options).await;
    let bucket = &pair.replicate(false).await;
    let clients = [pair.fra.s3.clone(), pair.ams.s3.clone()];
    let written = Cell::new(0);
    let write_some = async || {
        for _ in 0..4 {
            for (site, client) in clients.iter().enumerate() {
                let number = written.replace(written.get() + 1);
                let key = format!("{site}/{}", number % 3);
                put(client, bucket, &key, &number.to_string()).await;
                if matches!(number % 5, 0) {
                    delete(client, bucket, &key).await;
                }
            }
        }
    };
    for round in 0..kills {
        write_some().await;
        let restart = async {
            tokio::time::sleep(Duration::from_millis(round * 37 % 200)).await;
            pair.fra.kill().await;
            pair.fra.start_with("serve fra").await;
        };
        tokio::join!(write_some(), restart);
    }
    pair.assert_same(bucket).await;
    let before = read(&pair.ams.s3, bucket).await;
    assert_eq!(before.values().map(|key| key.objects.len()).sum::<usize>(), written.get() + 1);
    assert_eq!(before.values().map(|key| key.markers).sum::<usize>(), written.get().div_ceil(5));

    // The bundled site gets everything back from the external one, including what it wrote itself.
    pair.ams.kill().await;
    fs::remove_dir_all(pair.ams.dir.join("drive")).unwrap();
    pair.ams.edit("site.yaml", "buckets: []", &format!("buckets: [{{name: {bucket}, versioning: true}}]"));
    pair.ams.start_with("serve ams --new-store").await;
    pair.verify(bucket).await;
    let lists = async || pair.ams.s3.list_object_versions().bucket(bucket).send().await.is_ok();
    pair.ams.until("the resync has ended", lists).await;
    pair.assert_same(bucket).await;
    assert_eq!(read(&pair.ams.s3, bucket).await, before);

    pair.fra.lose_journal().await;
    pair.fra.start_with("serve fra").await;
    pair.fra.until_exits("status", 1, "CatalogRebuilt").await;
    pair.verify(bucket).await;
    pair.fra.until_succeeds("status").await;
    let after = read(&pair.ams.s3, bucket).await;
    // Where replicas get new version IDs, nothing in the store shows that a delete marker came from a peer.
    let keeps_ids = store.access_key != "other";
    for (name, key) in &before {
        let markers = if keeps_ids { key.markers } else { after[name].markers };
        assert_eq!(after[name], Key { markers, ..key.clone() }, "{name}");
    }
}

#[tokio::test]
#[ignore = "release: waits for leases, and needs MinIO and PostgreSQL"]
async fn two_replicators_on_postgres_share_the_links_of_an_external_store() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let database = postgres::Server::start(&["fsync=off"]).await.expect("start PostgreSQL");
    let pair = Pair::start(&minio.endpoint, "").await;
    let journal = format!("journal: {{postgres: {{url_file: {:?}, tls: \"off\"}}}}", database.url_file());
    pair.fra.kill().await;
    pair.fra.edit("replicator.yaml", "journal: journal.sqlite", &journal);
    pair.fra.start_with("serve fra").await;
    let buckets = [pair.replicate(false).await, pair.replicate(false).await];

    let second = Site::on_store("fra", &minio.endpoint).await;
    let shared = format!("rules_dir: {:?}\nrefs_dir: {:?}", pair.fra.dir.join("rules"), pair.fra.dir.join("refs"));
    let ports = "peer_listen: \"127.0.0.1:0\"\nadmin_listen: \"127.0.0.1:0\"";
    second.write("replicator.yaml", &format!("{journal}\n{shared}\n{ports}\n"));
    second.start_with("serve --only replicator --config fra/replicator.yaml").await;
    for process in [&second, &pair.fra] {
        process
            .until_status("one link", |site| site.links.iter().filter(|link| link.state == "live").count() == 1)
            .await;
    }
    for text in ["shared", "taken over"] {
        for bucket in &buckets {
            for (from, to) in [(&pair.fra, &pair.ams), (&pair.ams, &pair.fra)] {
                put(&from.s3, bucket, from.name, text).await;
                to.until_reads(bucket, from.name, Some(text)).await;
            }
        }
        second.kill().await;
    }
    for bucket in &buckets {
        pair.assert_same(bucket).await;
    }
}
