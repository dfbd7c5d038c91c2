//! The reports account for the space on the drives, and the administrator can free it.
use crate::harness::Site;
use crate::harness::mesh::Sites;
use crate::site_replication::membership::assert_says;
use crate::wait;
use anyhow::ensure;
use futures::future::join_all;
use serde_json::{Value as Json, json};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const MIB: usize = 1 << 20;

fn allocated_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

async fn put(site: &Site, key: &str, bytes: usize) -> Option<String> {
    site.s3.put_object().bucket("data").key(key).body(vec![7; bytes].into()).send().await.expect(key).version_id
}

/// Waits for these counts of current objects, old versions, recoverable versions and uploads. Returns their total size.
async fn until_counts(site: &Site, counts: [u64; 4]) -> u64 {
    wait::eventually(async || {
        let listed: Json = serde_json::from_str(&site.run("bucket list --output json", 0).await)?;
        let parts = ["current", "old", "recoverable", "uploads"].map(|part| &listed[0]["space"][part]);
        ensure!(parts.map(|part| part["count"].as_u64()) == counts.map(Some), "{} lists {listed}", site.name);
        Ok(parts.iter().filter_map(|part| part["bytes"].as_u64()).sum())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reported_space_is_within_five_percent_of_the_drives_and_can_be_freed() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"recoveryWindow": "30d"}));
    ams.share(&["fra"], json!({"recoveryWindow": "30d"}));
    join_all([fra, ams].map(Site::until_in_sync)).await;
    fra.create_bucket("data").await;
    ams.until_bucket("data", true).await;

    for key in ["overwritten", "overwritten", "overwritten", "deleted"] {
        put(fra, key, 10 * MIB).await;
    }
    fra.s3.delete_object().bucket("data").key("deleted").send().await.unwrap();
    let id = put(fra, "purged", 10 * MIB).await;
    ams.until_has("data", "purged").await;
    fra.s3.delete_object().bucket("data").key("purged").set_version_id(id).send().await.unwrap();
    let id = fra.s3.create_multipart_upload().bucket("data").key("open").send().await.unwrap().upload_id;
    let part = fra.s3.upload_part().bucket("data").key("open").set_upload_id(id).part_number(1);
    part.body(vec![7; 10 * MIB].into()).send().await.unwrap();

    // A site with one drive has no parity. The peer gets the open upload's part in chunks.
    for site in [fra, ams] {
        wait::eventually(async || {
            let reported = until_counts(site, [1, 3, 1, 1]).await;
            let used = allocated_bytes(&site.dir.join("drives"));
            let is_close = reported == 60 * MIB as u64 && used.abs_diff(reported) * 20 <= used;
            ensure!(is_close, "{} reports {reported} of {used} bytes", site.name);
            Ok(())
        })
        .await;
    }
    let line = "10.0MiB in 1 current object, 30.0MiB in 3 old versions, 10.0MiB in 1 recoverable version, 10.0MiB in 1 open upload";
    fra.until_prints("status", &[line]).await;

    fra.until_prints("bucket free data", &["PLANNED  4 versions (40.0MiB)"]).await;
    assert_says(&fra.run("bucket free data --older-than 1d --yes", 0).await, &["FREED  0 versions"]);
    assert_says(&fra.run("bucket free data --yes", 0).await, &["FREED  4 versions (40.0MiB)"]);
    assert_says(&fra.run("bucket expire data --uploads 7d", 0).await, &["isthmus-expire-uploads"]);
    let rules = fra.s3.get_bucket_lifecycle_configuration().bucket("data").send().await.unwrap();
    assert_eq!(rules.rules()[0].abort_incomplete_multipart_upload().unwrap().days_after_initiation(), Some(7));

    until_counts(fra, [1, 0, 0, 1]).await;
    fra.put("data", "later").await;
    until_counts(ams, [2, 3, 1, 1]).await;
    fra.until_succeeds("rule verify site:data:ams").await;
}
