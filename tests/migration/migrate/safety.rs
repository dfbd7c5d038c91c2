//! A cutover is refused, or repairs the copy, while switching the old store off would lose something.
use super::whole_path::add_user;
use super::{Stores, contents, create, has_problem, remove, write};
use crate::harness::Site;
use crate::harness::servers::{self, Endpoint, Fault, Proxy, get};
use hyper::Method;
use isthmus_backend::s3::rest::Rest;
use std::fs;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn clients_that_share_a_key_delete_or_upload_at_the_old_store_prevent_the_cutover() {
    let stores = Stores::start().await;
    let Stores { old, new, .. } = &stores;
    servers::create_versioned(old, "deletes").await;
    create(old, "shared").await;
    create(old, "uploads").await;
    let rule = "<Rule><Status>Enabled</Status><Filter><Prefix>tmp/</Prefix></Filter><Expiration><Days>1</Days></Expiration></Rule>";
    servers::configure(
        &stores.from,
        "deletes",
        "lifecycle",
        &format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>"),
    )
    .await;
    for number in 0..300 {
        write(old, "deletes", &format!("data/{number}"), "first").await;
    }
    stores.migrate("start", 0, "SYNCED").await;
    old.create_multipart_upload().bucket("uploads").key("large").send().await.unwrap();
    let clients = async {
        for number in 0..u64::MAX {
            write(old, "shared", "state", &format!("direct {number}")).await;
            remove(old, "deletes", &format!("data/{number}")).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
            write(new, "shared", "state", &format!("forwarded {number}")).await;
        }
    };
    tokio::select! {
        () = clients => {}
        _ = stores.migrate("cutover", 1, "large (upload ID") => {}
    }
    stores
        .until("refusals", |it| has_problem(it, if it.bucket == "uploads" { "OpenUploads" } else { "DirectWrites" }))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_comparison_of_contents_finds_lost_data_which_is_then_copied_again() {
    let mut stores = Stores::start().await;
    let proxy = Proxy::start(&stores.from).await;
    stores.from = proxy.endpoint.clone();
    let data = "0123456789".repeat(400_000);
    create(&stores.old, "plain").await;
    write(&stores.old, "plain", "large.bin", &data).await;
    stores.migrate("start", 0, "SYNCED").await;
    assert!(stores.run("rule verify migration:plain --content").await.1.contains("The data of 1 object"));
    proxy.set(|it| (it.method == "GET" && it.path.ends_with("large.bin")).then_some(Fault::Error(403, "AccessDenied")));
    for directory in fs::read_dir(stores.site.dir.join("drives/0/data")).unwrap() {
        fs::read_dir(directory.unwrap().path())
            .unwrap()
            .for_each(|shard| fs::remove_file(shard.unwrap().path()).unwrap());
    }
    stores.migrate("cutover --compare-contents", 1, "unreadable at this site").await;
    stores.until("the loss is known", |bucket| has_problem(bucket, "DataLost")).await;
    proxy.heal();
    stores.until("the data is back", |bucket| bucket.problem.is_none()).await;
    stores.migrate("cutover --compare-contents", 0, "COMPLETED").await;
    stores.minio.kill().await;
    assert!(get(&stores.new, "plain", "large.bin").await == Some(data));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn a_minio_that_comes_back_empty_takes_neither_objects_nor_accounts_away() {
    let mut stores = Stores::start().await;
    let app = Endpoint { url: stores.site.access().url, ..add_user(&stores.from).await }.client().await;
    create(&stores.old, "plain").await;
    write(&stores.old, "plain", "key", "the only copy").await;
    stores.migrate("start", 0, "SYNCED").await;
    stores.site.kill().await;
    stores.minio.restart_empty().await;
    create(&stores.old, "plain").await;
    stores.site.start().await;
    stores.until("the loss is noticed", |bucket| has_problem(bucket, "SourceLost")).await;
    stores.migrate("cutover", 64, "SourceLost").await;
    stores.migrate("rollback", 1, "SourceLost").await;
    stores.migrate("abandon --accept-data-loss", 0, "ABANDONED").await;
    assert_eq!(get(&app, "plain", "key").await.as_deref(), Some("the only copy"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn the_null_delete_marker_of_a_hidden_key_is_no_direct_write() {
    let stores = Stores::start().await;
    create(&stores.old, "suspended").await;
    servers::set_versioning(&stores.old, "suspended", false).await;
    write(&stores.old, "suspended", "a", "hides").await;
    stores.migrate("start", 0, "SYNCED").await;
    write(&stores.new, "suspended", "a/b", "hidden").await;
    remove(&stores.new, "suspended", "a/b").await;
    stores.migrate("cutover", 0, "COMPLETED").await;
    assert_eq!(get(&stores.new, "suspended", "a/b").await, None);
}

#[tokio::test]
async fn minio_compatibility_decides_about_regions_and_leading_slashes() {
    for is_on in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let site = Site::with_buckets(dir.path(), "fra", "{name: plain}");
        site.edit("site.yaml", "store:\n", &format!("store:\n  minio_compatibility: {is_on}\n"));
        site.start().await;
        let client = site.access().client().await;
        write(&client, "plain", "/key", "data").await;
        assert_eq!(get(&client, "plain", "key").await.is_some(), is_on);
        let mut elsewhere = site.access().settings();
        elsewhere.region = "auto".into();
        let read = Rest::new(&elsewhere).await.unwrap().object(Method::GET, "plain", "/key").send().await;
        assert_eq!(read.is_ok(), is_on);
        let region = aws_sdk_s3::types::CreateBucketConfiguration::builder().location_constraint("eu-west-1".into());
        let again = client.create_bucket().bucket("plain").create_bucket_configuration(region.build()).send().await;
        let code = if is_on { "BucketAlreadyOwnedByYou" } else { "IllegalLocationConstraintException" };
        assert_eq!(again.unwrap_err().into_service_error().meta().code(), Some(code));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn objects_that_minio_loses_stay_in_the_copy_and_deleted_ones_go() {
    let mut stores = Stores::start().await;
    let (old, new) = (&stores.old.clone(), &stores.new.clone());
    create(old, "plain").await;
    servers::create_versioned(old, "restored").await;
    for key in ["direct", "forwarded", "kept", "lost"] {
        write(old, "plain", key, key).await;
        write(old, "restored", key, key).await;
    }
    stores.migrate("start", 0, "SYNCED").await;
    for (client, key) in [(old, "direct"), (new, "forwarded")] {
        remove(client, "plain", key).await;
        let id = client.head_object().bucket("restored").key(key).send().await.unwrap().version_id;
        client.delete_object().bucket("restored").key(key).set_version_id(id).send().await.unwrap();
    }
    let backup = stores.site.dir.join("backup");
    fs::remove_dir_all(stores.minio.directory_of("plain/lost")).unwrap();
    fs::rename(stores.minio.directory_of("restored/lost"), &backup).unwrap();
    let compared = stores.migrate("cutover --bucket plain --compare-contents", 1, "NOT CUT OVER").await;
    assert!(compared.contains(" lost ") && !compared.contains("\\n"));
    stores.migrate("cutover", 1, "VersionsVanished").await;
    stores.until("only the loss is named", |bucket| bucket.problem.iter().any(|it| it.examples == ["lost"])).await;

    stores.run("migrate start --no-wait").await;
    stores.site.kill().await;
    stores.site.start().await;
    stores.until("the loss is found again", |it| !it.is_refused && has_problem(it, "VersionsVanished")).await;
    fs::rename(backup, stores.minio.directory_of("restored/lost")).unwrap();
    stores.migrate("cutover --bucket restored", 0, "restored").await;
    assert_eq!(stores.run("migrate abandon --bucket plain --accept-data-loss").await.0, 0);
    stores.minio.kill().await;
    for bucket in ["plain", "restored"] {
        assert_eq!(Vec::from_iter(contents(new, bucket).await.values()), ["kept", "lost"]);
    }
}
