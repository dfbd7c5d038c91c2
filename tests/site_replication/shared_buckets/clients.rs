//! What S3 clients and operators see of shared buckets at real sites.
use super::stores::{BUCKET, policy};
use crate::harness::files;
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site};
use crate::wait;
use aws_sdk_s3::types as s3;
use serde_json::json;
use std::time::Duration;

const SECRET: &str = "the-secret-key-of-ann";

async fn until_conflict(site: &Site, peer: &Site, bucket: &str) {
    site.until_member(peer.name, |member| member.conflicts.iter().any(|it| it.bucket == bucket)).await;
}

async fn add_ann(site: &Site, secret: &str) {
    let file = site.dir.join("ann");
    files::write(&file, secret);
    site.run(&format!("user add ann --access-key ann --secret-key-file {}", file.display()), 0).await;
}

async fn ann_reads(site: &Site, secret: &str, key: &str) -> bool {
    site.client("ann", secret).get_object().bucket(BUCKET).key(key).send().await.is_ok()
}

async fn set_policy(site: &Site, effect: &str) {
    site.s3.put_bucket_policy().bucket(BUCKET).policy(policy(effect, "arn:aws:iam:::user/ann")).send().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_object_is_never_served_without_the_settings_before_it_or_to_a_namesake() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"accounts": "Disabled", "buckets": {"exclude": ["scratch-*"]}}));
    let checked = crate::harness::text(&crate::harness::isthmus(&fra.dir, &["check", "rules"]));
    assert!(checked.contains("buckets * except scratch-* with ams"), "{checked}");
    ams.share(&["fra"], json!({"accounts": "Disabled"}));
    add_ann(fra, SECRET).await;
    add_ann(ams, "the-secret-of-another-ann").await;
    fra.until_in_sync().await;
    sites.delay(Duration::from_millis(100));

    fra.run("bucket add media", 0).await;
    set_policy(fra, "Allow").await;
    fra.run("bucket set media --retention governance:1d --encryption sse-s3", 0).await;
    fra.put(BUCKET, "first").await;
    ams.until_has(BUCKET, "first").await;
    let lock = ams.s3.get_object_lock_configuration().bucket(BUCKET).send().await.unwrap();
    assert!(lock.object_lock_configuration.is_some_and(|it| it.rule.is_some()));
    ams.s3.get_bucket_encryption().bucket(BUCKET).send().await.unwrap();
    assert!(!ann_reads(ams, "the-secret-of-another-ann", "first").await);
    ams.run("user remove ann", 0).await;
    add_ann(ams, SECRET).await;

    for (from, to) in [(fra, ams), (ams, fra)] {
        wait::until("ann may read", async || ann_reads(to, SECRET, "first").await).await;
        sites.partition(fra, ams);
        set_policy(from, "Deny").await;
        from.put(BUCKET, from.name).await;
        sites.heal();
        wait::until("the object arrives", async || {
            let has_arrived = to.has(BUCKET, from.name).await;
            assert!(!ann_reads(to, SECRET, from.name).await);
            has_arrived
        })
        .await;
        set_policy(to, "Allow").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn conflicts_keep_all_objects_and_the_printed_commands_resolve_them() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    for bucket in ["empty", "forced", "written"] {
        fra.run(&format!("bucket add {bucket}"), 0).await;
    }
    fra.put("forced", "old").await;
    ams.until_has("forced", "old").await;
    sites.until_in_sync().await;
    // This is what `mc rb --force` does.
    fra.purge("forced").await;
    fra.run("bucket remove forced", 0).await;

    sites.partition(fra, ams);
    fra.run("bucket remove empty", 0).await;
    fra.run("bucket remove written", 0).await;
    ams.put("written", "new").await;
    for site in [fra, ams] {
        site.create_bucket("twice").await;
        site.run(&format!("bucket set twice --tags team={}", site.name), 0).await;
        site.put("twice", site.name).await;
    }
    sites.heal();
    for bucket in ["written", "twice"] {
        until_conflict(fra, ams, bucket).await;
        until_conflict(ams, fra, bucket).await;
    }
    // A rule would mix the two buckets, or bring the deleted one back.
    for (site, line) in [(fra, "twice --with ams"), (ams, "twice --with fra"), (ams, "written --to fra")] {
        let refusal = site.run(&format!("replicate {line}"), 64).await;
        assert!(refusal.contains("is in conflict with") && refusal.contains("bucket resolve"), "{refusal}");
    }
    fra.until_prints("status", &["a conflict stops the replication of twice"]).await;
    fra.create_bucket("shared").await;
    fra.until_prints("failover plan ams", &[") is in conflict with ams; see CONFLICT"]).await;
    for bucket in ["empty", "forced"] {
        ams.until_bucket(bucket, false).await;
    }
    assert!(!fra.has_bucket("forced").await && !fra.has_bucket("written").await);
    assert_eq!([ams.keys("written").await, ams.keys("twice").await], [["new"], ["ams"]]);

    let commands = ["bucket resolve written --keep", "bucket resolve twice --merge-with fra"];
    ams.until_prints("status", &commands).await;
    for command in commands {
        ams.run(command, 0).await;
    }
    fra.until_has("written", "new").await;
    fra.until_has("twice", "ams").await;
    ams.until_has("twice", "fra").await;
    ams.until_prints("bucket show twice", &[r#""team":"fra""#]).await;
    sites.until_in_sync().await;
}

async fn send_inventory(site: &Site, destination: &str) -> anyhow::Result<()> {
    let bucket = s3::InventoryS3BucketDestination::builder().bucket(format!("arn:aws:s3:::{destination}"));
    let bucket = bucket.format(s3::InventoryFormat::Csv).build()?;
    let inventory = s3::InventoryConfiguration::builder()
        .id(destination)
        .is_enabled(true)
        .included_object_versions(s3::InventoryIncludedObjectVersions::Current)
        .schedule(s3::InventorySchedule::builder().frequency(s3::InventoryFrequency::Daily).build()?)
        .destination(s3::InventoryDestination::builder().s3_bucket_destination(bucket).build())
        .build()?;
    let request = site.s3.put_bucket_inventory_configuration().bucket(BUCKET).id(destination);
    request.inventory_configuration(inventory).send().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn neither_quick_recreation_nor_an_inventory_ends_the_replication_of_a_bucket() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    fra.create_bucket("reports").await;
    send_inventory(fra, "reports").await.unwrap();
    sites.replicate_all().await;
    for round in 0..20 {
        fra.create_bucket("scratch").await;
        if round == 10 {
            ams.restart().await;
        }
        fra.s3.delete_bucket().bucket("scratch").send().await.unwrap();
    }
    fra.create_bucket("scratch").await;
    fra.put("scratch", "first").await;
    ams.until_has("scratch", "first").await;
    send_inventory(fra, "scratch").await.unwrap();
    fra.put("scratch", "second").await;
    ams.until_has("scratch", "second").await;
    fra.until_member("ams", |member| member.skipped.iter().map(|it| it.bucket.as_str()).eq(["reports"])).await;
    assert!(!ams.has_bucket("reports").await);
}
