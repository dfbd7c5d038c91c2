//! Tests what a client reads at a site of the README's set-up that has lost its data, from the moment it starts again.
use super::first_hour::{join, start};
use super::{Site, said, until};
use crate::harness::http::without_retries;
use crate::harness::pair::last_command;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use std::fs;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const READ_WAIT_MAX: Duration = Duration::from_mins(2);

/// Returns the status of a GET, or `None` if the site does not answer.
async fn status_of_get(s3: &Client, bucket: &str, key: &str) -> Option<u16> {
    match without_retries(s3, TimeoutConfig::builder()).get_object().bucket(bucket).key(key).send().await {
        Ok(_) => Some(200),
        Err(error) => error.raw_response().map(|response| response.status().as_u16()),
    }
}

/// Reads the key `cat` without a pause, and returns the first status that a client would not retry.
pub(super) fn first_final_status(site: &Site, bucket: &'static str) -> JoinHandle<u16> {
    let s3 = site.s3.clone();
    let read = async move {
        loop {
            if let Some(status) = status_of_get(&s3, bucket, "cat").await.filter(|status| *status != 503) {
                return status;
            }
        }
    };
    tokio::spawn(async { timeout(READ_WAIT_MAX, read).await.expect("the site gives a final answer") })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_wiped_site_calls_no_key_of_a_shared_bucket_missing() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    // The site creates `logs` again by itself, whereas `photos` returns only from the peer.
    let (fra, ams) = tokio::join!(start(root, "fra", "--bucket logs"), start(root, "ams", ""));
    join(root).await;
    said(root, "object upload cat logs/cat -s fra", 0);
    until("the peer has the object", async || status_of_get(&ams.s3, "logs", "cat").await == Some(200)).await;

    ams.kill().await;
    fra.wipe().await;
    let readers = ["logs", "photos"].map(|bucket| first_final_status(&fra, bucket));
    fra.start_with("--new-store").await;
    fra.until_degraded("ams is down").await;
    for bucket in ["logs", "photos"] {
        assert_eq!(status_of_get(&fra.s3, bucket, "cat").await, Some(503), "{bucket}");
    }
    let once = without_retries(&fra.s3, TimeoutConfig::builder());
    let listing = once.list_objects_v2().bucket("logs").send().await.expect_err("the listing would be empty");
    let creation = once.put_object().bucket("logs").key("cat").if_none_match("*").send().await.expect_err("it exists");
    let deletion = once.delete_bucket().bucket("logs").send().await.expect_err("the bucket is not empty");
    let responses = [listing.raw_response(), creation.raw_response(), deletion.raw_response()];
    assert_eq!(responses.map(|it| it.unwrap().status().as_u16()), [503; 3]);
    let bucket = fra.s3.head_bucket().bucket("photos").send().await.expect_err("the bucket is lost");
    assert_eq!(bucket.raw_response().unwrap().status().as_u16(), 404, "a tool can still create a lost bucket");

    ams.start().await;
    for reader in readers {
        assert_eq!(reader.await.unwrap(), 200);
    }
    for bucket in ["logs", "unknown"] {
        until("an absent key is missing", async || status_of_get(&fra.s3, bucket, "dog").await == Some(404)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_replacement_of_a_destroyed_site_calls_no_key_missing_before_or_while_it_joins() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (lost, _ams) = tokio::join!(start(root, "fra", ""), start(root, "ams", ""));
    join(root).await;
    drop(lost);
    fs::remove_dir_all(root.join("fra")).unwrap();

    let fra = start(root, "fra", "--new-store --bucket photos").await;
    fra.ready().await;
    // A service manager repeats the same command.
    fra.restart().await;
    for bucket in ["photos", "unknown"] {
        assert_eq!(status_of_get(&fra.s3, bucket, "cat").await, Some(503), "{bucket}");
    }

    let reader = first_final_status(&fra, "photos");
    said(root, "peer remove fra -s ams", 1);
    let invitation = said(root, "peer invite fra --all -s ams", 0);
    said(root, last_command(&invitation), 0);
    assert_eq!(reader.await.unwrap(), 200);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_bucket_that_a_client_filled_at_a_replacement_is_incomplete_until_it_has_merged() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let (lost, _ams) = tokio::join!(start(root, "fra", ""), start(root, "ams", ""));
    join(root).await;
    drop(lost);
    fs::remove_dir_all(root.join("fra")).unwrap();

    let fra = start(root, "fra", "--new-store").await;
    fra.until_degraded("to get its data back, join a site").await;
    fra.s3.create_bucket().bucket("photos").send().await.unwrap();
    fra.s3.put_object().bucket("photos").key("early").body(vec![1].into()).send().await.unwrap();
    said(root, "peer remove fra -s ams", 1);
    let invitation = said(root, "peer invite fra --all -s ams", 0);
    said(root, last_command(&invitation), 1);
    fra.until_degraded("a conflict has kept bucket photos").await;
    fra.until_status("the resync has ended", |report| report.refill.is_none()).await;
    until("other buckets get answers", async || status_of_get(&fra.s3, "unknown", "cat").await == Some(404)).await;

    assert_eq!(status_of_get(&fra.s3, "photos", "cat").await, Some(503));
    let once = without_retries(&fra.s3, TimeoutConfig::builder());
    let listing = once.list_objects_v2().bucket("photos").send().await.expect_err("the listing would lack a key");
    let creation =
        once.put_object().bucket("photos").key("cat").if_none_match("*").send().await.expect_err("it exists");
    let deletion = once.delete_bucket().bucket("photos").send().await.expect_err("the bucket is not empty");
    let responses = [listing.raw_response(), creation.raw_response(), deletion.raw_response()];
    assert_eq!(responses.map(|it| it.unwrap().status().as_u16()), [503; 3]);

    let reader = first_final_status(&fra, "photos");
    said(root, "bucket resolve photos --merge-with ams -s fra", 0);
    assert_eq!(reader.await.unwrap(), 200);
    until("an absent key is missing", async || status_of_get(&fra.s3, "photos", "dog").await == Some(404)).await;
    assert_eq!(fra.keys("photos").await, ["cat", "early"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replacement_without_a_source_answers_once_an_operator_confirms_it() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let fra = start(root, "fra", "--new-store --bucket photos").await;
    fra.until_degraded("to get its data back, join a site").await;
    assert_eq!(status_of_get(&fra.s3, "photos", "cat").await, Some(503));

    assert!(said(root, "failover confirm -s fra", 64).contains("failover confirm --accept-incomplete"));
    assert_eq!(status_of_get(&fra.s3, "photos", "cat").await, Some(503));

    said(root, "failover confirm --accept-incomplete -s fra", 0);
    assert_eq!(first_final_status(&fra, "photos").await.unwrap(), 404);
    let probe = async || crate::harness::http::send(&fra.endpoint, "GET /_isthmus/health/write", "").await;
    until("the health URL passes", async || probe().await.is_ok_and(|response| response.status == 200)).await;
}
