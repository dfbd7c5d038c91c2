//! Tests that restored objects keep their dates, their order and their IDs, also if the restore is interrupted.
use super::{BUCKET, delete, moment, put, read, restore, start, until_report};
use crate::harness::pair::assert_contains;
use crate::harness::{Layout, Site, cores};
use crate::wait;
use aws_sdk_s3::primitives::DateTime;
use futures::{StreamExt, stream};
use isthmus_report::restore::RestoreState;
use serde_json::json;
use std::time::Duration;

/// Returns each object's key, its date in the listing, and its date in the answer to HEAD.
async fn dates(site: &Site, bucket: &str) -> Vec<(String, Option<DateTime>, Option<DateTime>)> {
    let mut all = Vec::new();
    for object in site.s3.list_objects_v2().bucket(bucket).send().await.unwrap().contents() {
        let key = object.key.clone().unwrap();
        let head = site.s3.head_object().bucket(bucket).key(&key).send().await.unwrap();
        all.push((key, object.last_modified, head.last_modified));
    }
    all
}

/// Returns the key, the ETag and the date of each version, in the order of the listing.
async fn versions(site: &Site) -> Vec<(Option<String>, Option<String>, Option<DateTime>)> {
    let page = site.s3.list_object_versions().bucket(BUCKET).send().await.unwrap();
    page.versions().iter().map(|it| (it.key.clone(), it.e_tag.clone(), it.last_modified)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn restored_objects_keep_their_dates_at_both_sites_and_a_hidden_one_its_id() {
    let sites = start(&[Layout::OneProcess, Layout::SeparateRoles], json!({})).await;
    let [fra, ams] = sites.first();
    let hidden = put(ams, "hidden", "good").await;
    let purged = put(fra, "purged", "good").await;
    put(fra, "replaced", "good").await;
    wait::until("the keys arrive", async || fra.keys(BUCKET).await.len() == 3).await;
    let (good, before) = (moment().await, dates(fra, BUCKET).await);

    // The dates in headers have whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    delete(fra, "hidden", None).await;
    delete(fra, "hidden", None).await;
    delete(fra, "purged", purged).await;
    put(fra, "replaced", "bad").await;
    let date_of_bad = dates(fra, BUCKET).await[0].2;
    tokio::time::sleep(Duration::from_secs(1)).await;

    restore(fra, &format!("{good} --into copy --yes"), 0).await;
    assert_contains(&restore(fra, &format!("{good} --yes"), 0).await, &["RESTORED", "1 reverted, 2 undeleted"]);
    assert_contains(&restore(ams, &format!("{good} --yes"), 0).await, &["of 0 planned changes"]);
    assert_eq!(dates(fra, "copy").await, before);
    for site in [fra, ams] {
        assert_eq!(dates(site, BUCKET).await, before, "at {}", site.name);
        let head = |key: &str| site.s3.head_object().bucket(BUCKET).key(key);
        assert_eq!(head("hidden").send().await.unwrap().version_id, hidden);

        // A cache that has the replaced content must fetch the restored one.
        head("replaced").set_if_modified_since(date_of_bad).send().await.unwrap();
        head("replaced").set_if_unmodified_since(before[2].2).send().await.unwrap();
    }

    fra.s3.copy_object().bucket(BUCKET).key("second").copy_source("data/replaced").send().await.unwrap();
    let [.., (_, restored, _), (_, copied, _)] = &dates(fra, BUCKET).await[..] else { panic!("objects are missing") };
    assert!(copied > restored, "a client's copy gets a new date");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_killed_restore_of_earlier_versions_serves_none_of_them_and_ends_with_all_in_their_order() {
    const VERSIONS: usize = 60;
    let _core = cores::reserve().await;
    let sites = start(&[Layout::SeparateRoles], json!({})).await;
    let [fra] = sites.first();
    let keys = Vec::from_iter((0..8).map(|number| format!("state{number}")));
    let last = (VERSIONS - 1).to_string();
    stream::iter(&keys)
        .for_each_concurrent(None, async |key| {
            for number in 0..VERSIONS {
                put(fra, key, &number.to_string()).await;
            }
        })
        .await;
    let (good, before) = (moment().await, versions(fra).await);

    // The first key loses its current version too.
    let page = fra.s3.list_object_versions().bucket(BUCKET).send().await.unwrap();
    let lost = page.versions().iter().filter(|it| it.is_latest != Some(true) || it.key() == Some("state0"));
    let lost = Vec::from_iter(lost.map(|it| (it.key.clone().unwrap(), it.version_id.clone())));
    stream::iter(lost).for_each_concurrent(16, async |(key, id)| drop(delete(fra, &key, id).await)).await;

    let interrupt = async {
        wait::until("some versions return", async || versions(fra).await.len() > 2 * keys.len()).await;
        fra.processes[0].kill().await;
        for key in fra.keys(BUCKET).await {
            assert_eq!(read(fra, BUCKET, &key).await, last, "{key}");
        }
        fra.restart().await;
    };
    let command = format!("bucket restore data --to {good} --versions --yes --timeout 60s");
    tokio::join!(fra.try_run(&command), interrupt);

    let report = until_report(fra, |it| !it.state.is_running()).await;
    assert_eq!(report.state, RestoreState::Restored, "{report:#?}");
    assert!(versions(fra).await == before);
}
