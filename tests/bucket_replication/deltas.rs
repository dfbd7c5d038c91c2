//! Tests that data which the peer already has is not sent again, by counting the bytes between two sites.
use crate::harness::Site;
use crate::harness::fleet::proxy::Fault;
use crate::harness::fleet::s3::sha256;
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::mesh::Sites;
use aws_sdk_s3::types::{BucketVersioningStatus, ServerSideEncryption, VersioningConfiguration};
use bytes::Bytes;
use std::time::Duration;
use test_support::data::noise;

const MIB: usize = 1 << 20;

/// Starts two distant sites that have replicated a first object in each of the buckets.
async fn start(buckets: &[&str]) -> Sites {
    let sites = Sites::start(2).await;
    sites.delay(Duration::from_millis(40));
    sites.replicate_all().await;
    let [fra, ams] = sites.first();
    for bucket in buckets {
        fra.create_bucket(bucket).await;
        let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
        fra.s3.put_bucket_versioning().bucket(*bucket).versioning_configuration(enabled).send().await.expect(bucket);
        fra.put(bucket, "first").await;
        ams.until_has(bucket, "first").await;
    }
    sites
}

async fn read(site: &Site, bucket: &str, key: &str) -> Bytes {
    let object = site.s3.get_object().bucket(bucket).key(key).send().await.expect(key);
    object.body.collect().await.expect(key).into_bytes()
}

/// Writes an object at `fra`, checks its content at `ams`, and returns the bytes on the network per byte written.
async fn cost_in(
    sites: &Sites,
    bucket: &str,
    key: &str,
    data: &Bytes,
    encryption: Option<ServerSideEncryption>,
) -> f64 {
    let [fra, ams] = sites.first();
    let before = sites.carried();
    let put = fra.s3.put_object().bucket(bucket).key(key).body(data.clone().into());
    let id = put.set_server_side_encryption(encryption).send().await.expect(key).version_id;

    // A listing is never answered by the other site.
    let is_listed = async || {
        let listed = ams.s3.list_object_versions().bucket(bucket).prefix(key).send().await.expect(key);
        listed.versions().iter().any(|version| version.version_id == id)
    };
    ams.until("the version has arrived", is_listed).await;
    let sent = sites.carried() - before;

    assert!(read(ams, bucket, key).await == *data, "{key} has other bytes");
    sent as f64 / data.len() as f64
}

async fn cost(sites: &Sites, key: &str, data: &Bytes) -> f64 {
    cost_in(sites, BUCKET, key, data, None).await
}

#[track_caller]
fn assert_below(cost: f64, limit: f64) {
    assert!(cost < limit, "{cost:.3} bytes were sent per byte, and fewer than {limit} were expected");
}

/// Returns the rows of a table, which compress to about half.
fn rows(count: usize) -> Vec<String> {
    let random = noise(32 * count);
    random.chunks(32).enumerate().map(|(number, value)| format!("{number}\t{}\n", hex::encode(value))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_same_content_is_sent_once_per_bucket_also_across_a_restart() {
    let sites = start(&[BUCKET, "other"]).await;
    let [fra, _] = sites.first();
    let (small, large) = (noise(4 * MIB), noise(20 * MIB));
    assert!(cost(&sites, "runs/small", &small).await > 1.0);
    assert!(cost(&sites, "runs/large", &large).await > 1.0);

    assert_below(cost(&sites, "staging/large", &large).await, 0.02);
    assert!(cost_in(&sites, "other", "runs/small", &small, None).await > 1.0, "a base is in the same bucket");

    fra.restart().await;
    cost(&sites, "reconnected", &noise(100)).await;
    assert_below(cost(&sites, "production/small", &small).await, 0.05);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_appended_file_sends_only_its_new_bytes_with_and_without_encryption() {
    let sites = start(&[BUCKET]).await;
    for (key, encryption) in [("plain", None), ("encrypted", Some(ServerSideEncryption::Aes256))] {
        let data = noise(4 * MIB);
        cost_in(&sites, BUCKET, key, &data.slice(..3 * MIB), encryption.clone()).await;
        for appends in 1..=3 {
            let longer = data.slice(..3 * MIB + appends * 100_000);
            assert_below(cost_in(&sites, BUCKET, key, &longer, encryption.clone()).await, 0.1);
        }

        let stored = sites.all[1].s3.head_object().bucket(BUCKET).key(key).send().await.expect(key);
        assert_eq!(stored.server_side_encryption, encryption);
    }

    let secret = read(&sites.all[0], BUCKET, "encrypted").await;
    assert!(cost(&sites, "decrypted", &secret).await > 1.0, "an encrypted object is no base for a plain one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_dated_dump_is_sent_as_its_difference_from_the_last_one_also_across_a_restart() {
    let sites = start(&[BUCKET]).await;
    let [fra, _] = sites.first();
    let mut table = rows(250_000);
    assert!(cost(&sites, "db_20270130_020000.sql", &table.concat().into()).await > 0.4);

    for (day, restarts) in [("20270131", false), ("20270201", true)] {
        if restarts {
            fra.restart().await;
            cost(&sites, "reconnected", &noise(100)).await;
        }
        for (old, new) in table.iter_mut().step_by(50).zip(rows(5000)) {
            *old = new;
        }
        table.splice(0..0, rows(2000));
        assert_below(cost(&sites, &format!("db_{day}_020000.sql"), &table.concat().into()).await, 0.06);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_deleted_base_serves_until_it_is_erased_and_the_result_outlives_it() {
    let sites = start(&[BUCKET]).await;
    let [fra, ams] = sites.first();
    let data = noise(4 * MIB);
    cost(&sites, "base", &data).await;
    let id = fra.s3.head_object().bucket(BUCKET).key("base").send().await.unwrap().version_id;
    fra.s3.delete_object().bucket(BUCKET).key("base").set_version_id(id).send().await.unwrap();
    ams.until("the delete has arrived", async || ams.keys(BUCKET).await == ["first"]).await;
    assert_below(cost(&sites, "result", &data).await, 0.05);

    fra.run(&format!("object erase {BUCKET}/base --yes"), 0).await;
    ams.restart().await;
    assert!(read(ams, BUCKET, "result").await == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_lacks_the_base_gets_all_of_the_data() {
    let one_way = Shape { ways: vec![Way { from: 0, to: 1, prefix: "" }], relays: false };
    let fleet = Fleet::start_as(&["fra", "ams"], 1, one_way).await;
    fleet.proxies[0].set(Fault::Delay(Duration::from_millis(20)));
    let [fra, ams] = [&fleet.sites[0], &fleet.sites[1]];
    let data = noise(2 * MIB);
    let replicate = async |key: &str| {
        let before = fleet.proxies[0].carried();
        let id = fra.s3().put(key, data.clone()).await.unwrap();
        ams.until("the version has arrived", async || ams.s3().is_listed(key, &id).await).await;
        assert_eq!(ams.s3().read(key, &id).await.unwrap(), sha256(&data));
        (id, (fleet.proxies[0].carried() - before) as usize / MIB)
    };

    let (first, first_mib) = replicate("one").await;
    let (second, second_mib) = replicate("other").await;
    assert_eq!([first_mib, second_mib], [2, 0]);

    ams.s3().purge("one", &first).await.unwrap();
    ams.s3().purge("other", &second).await.unwrap();
    ams.run(&format!("bucket free {BUCKET} --yes"), 0).await;
    assert_eq!(replicate("third").await.1, 2);
}
