//! Tests the first conditional writes of a shared bucket.
use crate::harness::Site;
use crate::harness::mesh::Sites;
use serde_json::json;

const BUCKET: &str = "locks";

async fn takes_lock(site: &Site, bucket: &str) -> bool {
    site.s3.put_object().bucket(bucket).key("lock").if_none_match("*").send().await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_both_sites_have_just_created_grants_a_lock_once() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    for round in 0..5 {
        let bucket = format!("{BUCKET}-{round}");
        let create_and_lock = async |site: &Site| {
            // The other site's bucket may have arrived already.
            _ = site.s3.create_bucket().bucket(&bucket).send().await;
            takes_lock(site, &bucket).await
        };
        let holders = tokio::join!(create_and_lock(fra), create_and_lock(ams));
        assert!(holders.0 != holders.1, "{bucket}: {holders:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_conditional_write_does_not_need_a_one_way_archive() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer, direction) in [(fra, ams, "Send"), (ams, fra, "Receive")] {
        let peers = json!([{"name": peer.name, "direction": direction}]);
        site.share(&[], json!({"peers": peers, "settings": "Disabled", "accounts": "Disabled"}));
    }
    fra.create_bucket(BUCKET).await;
    ams.until_bucket(BUCKET, true).await;
    fra.put(BUCKET, "plain").await;
    ams.until_has(BUCKET, "plain").await;

    ams.kill().await;
    assert_eq!([takes_lock(fra, BUCKET).await, takes_lock(fra, BUCKET).await], [true, false]);
}
