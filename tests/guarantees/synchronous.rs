//! Synchronous replication: what the peers have when a write is acknowledged, and what happens without them.
use super::reports::until_metric;
use super::s3::{BUCKET, Failure, MIB, content, download, settled, status};
use super::sites::{ROUND_TRIP, Sites};
use super::synchronous;
use crate::harness::{Layout, Site};
use aws_sdk_s3::types::{Delete, ObjectIdentifier, ObjectLockLegalHold, ObjectLockLegalHoldStatus, Tag, Tagging};
use isthmus_report::guarantee::{ASYNCHRONOUS, AVAILABLE};
use std::time::Duration;
use test_support::latency::LineState;
use tokio::time::Instant;

/// A round trip so long that a read at the peer would overtake asynchronous replication.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(200);

/// Makes every kind of change at `here`, and checks that `peer` has each as soon as it is acknowledged.
pub async fn change_and_check_the_peer(sites: &Sites, here: &Site, peer: &Site) {
    sites.set_network(LineState::Up(SLOW_ROUND_TRIP));
    let key = &format!("synchronous/{}", here.name);
    let body = content("put", 4096);
    let first = here.orders().write_object(key, &body).await;
    peer.orders().assert_has(key, &first, &body).await;

    let parts = [content("one", 5 * MIB), content("two", 1000)];
    let complete = here.orders().upload(key, &parts).await;
    let second = settled(async || complete.clone().send().await).await.unwrap().version_id.unwrap();
    peer.orders().assert_has(key, &second, &parts.concat()).await;

    let tags = Tagging::builder().tag_set(Tag::builder().key("team").value("data").build().unwrap()).build().unwrap();
    let tag = here.s3.put_object_tagging().bucket(BUCKET).key(key).tagging(tags);
    settled(async || tag.clone().send().await).await.unwrap();
    assert_eq!(peer.orders().tags(key).await, "team=data");
    settled(async || here.s3.delete_object_tagging().bucket(BUCKET).key(key).send().await).await.unwrap();
    assert_eq!(peer.orders().tags(key).await, "");

    for state in [ObjectLockLegalHoldStatus::On, ObjectLockLegalHoldStatus::Off] {
        let hold = ObjectLockLegalHold::builder().status(state).build();
        let put = here.s3.put_object_legal_hold().bucket(BUCKET).key(key).legal_hold(hold.clone());
        settled(async || put.clone().send().await).await.unwrap();
        let there = settled(async || peer.s3.get_object_legal_hold().bucket(BUCKET).key(key).send().await).await;
        assert_eq!(there.unwrap().legal_hold, Some(hold));
    }

    let marker = here.orders().delete(key).await;
    assert_eq!(status(download(peer.orders().get(key)).await), 404);
    for id in [&first, &marker] {
        settled(async || here.s3.delete_object().bucket(BUCKET).key(key).version_id(id).send().await).await.unwrap();
        assert!(!peer.orders().versions(key).await.contains(id), "{} still has the deleted version {id}", peer.name);
    }
    sites.set_network(LineState::Up(ROUND_TRIP));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_peer_has_every_kind_of_change_when_it_is_acknowledged() {
    let sites = Sites::start(synchronous("One", "60s", "Fail")).await;
    let [fra, ams] = sites.pair();
    Box::pin(change_and_check_the_peer(&sites, fra, ams)).await;
    sites.verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn fail_answers_503_after_the_timeout_and_writes_nothing_while_the_peer_is_down() {
    let sites = Sites::start(synchronous("One", "2s", "Fail")).await;
    let [fra, ams] = sites.pair();
    let body = content("body", 100);
    let id = fra.orders().write_object("before", &body).await;
    let complete = fra.orders().upload("multipart", std::slice::from_ref(&body)).await;
    ams.kill().await;
    fra.until_reason(|it| it.synchronous, "TooFewPeers").await;

    let began = Instant::now();
    let failure = Failure::from(fra.orders().put("during", &body).send().await.unwrap_err());
    assert!(failure.status == 503 && failure.message.contains("nothing was written"), "{failure:?}");
    assert!(began.elapsed() >= Duration::from_secs(2), "the write did not wait for the peer");
    let delete = fra.s3.delete_object().bucket(BUCKET).key("before");
    let keys = (0..100).map(|number| ObjectIdentifier::builder().key(format!("batch/{number}")).build().unwrap());
    let keys = Delete::builder().set_objects(Some(keys.collect())).build().unwrap();
    let batch = Box::pin(fra.s3.delete_objects().bucket(BUCKET).delete(keys).send());
    let (marker, purge, upload, batch) =
        tokio::join!(delete.clone().send(), delete.version_id(&id).send(), complete.clone().send(), batch);
    let errors = batch.unwrap().errors.unwrap();
    assert_eq!(errors.iter().filter(|error| error.code() == Some("ServiceUnavailable")).count(), 100);
    assert!(errors[99].message().unwrap().contains("an earlier key"), "the last key waited too: {:?}", errors[99]);
    assert_eq!([status(marker), status(purge), status(upload)], [503; 3]);
    fra.orders().assert_has("before", &id, &body).await;
    assert_eq!(fra.orders().keys("").await, ["before"]);

    ams.spawn_all();
    sites.until_ready().await;
    let completed = settled(async || complete.clone().send().await).await.unwrap();
    ams.orders().assert_has("multipart", &completed.version_id.unwrap(), &body).await;
    sites.verify().await;
    assert_eq!(ams.orders().keys("").await, ["before", "multipart"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn continue_acknowledges_writes_without_the_peer_reports_it_and_recovers() {
    // The rule recovers only when the link lags by less than half of this timeout.
    let sites = Sites::start(synchronous("One", "5s", "Continue")).await;
    let [fra, ams] = sites.pair();
    let body = content("body", 100);
    ams.kill().await;
    let during = fra.orders().put("during", &body).send().await.unwrap().version_id.unwrap();
    fra.until_reason(|it| it.synchronous, ASYNCHRONOUS).await;

    ams.spawn_all();
    fra.until_reason(|it| it.synchronous, AVAILABLE).await;
    ams.orders().assert_has("during", &during, &body).await;
    until_metric(fra, "rule_synchronous_degraded", "", 0).await;

    sites.set_network(LineState::Up(SLOW_ROUND_TRIP));
    let began = Instant::now();
    let after = fra.orders().write_object("after", &body).await;
    assert!(began.elapsed() >= SLOW_ROUND_TRIP, "the write did not wait for the peer");
    // On a stalled machine, the write can time out again.
    if began.elapsed() < Duration::from_secs(5) {
        ams.orders().assert_has("after", &after, &body).await;
    }
    sites.verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_needs_every_peer_and_one_needs_any() {
    let sites = Sites::start_as(&[Layout::OneProcess; 3], synchronous("All", "2s", "Fail")).await;
    let ([fra, ams], nyc) = (sites.pair(), &sites.all[2]);
    let body = content("body", 100);
    let id = fra.orders().write_object("all", &body).await;
    tokio::join!(ams.orders().assert_has("all", &id, &body), nyc.orders().assert_has("all", &id, &body));

    nyc.kill().await;
    fra.until_reason(|it| it.synchronous, "TooFewPeers").await;
    assert_eq!(status(fra.orders().put("one", &body).send().await), 503);

    sites.set_options(fra, &synchronous("One", "60s", "Fail"));
    fra.until_reason(|it| it.synchronous, AVAILABLE).await;
    let id = fra.orders().write_object("one", &body).await;
    ams.orders().assert_has("one", &id, &body).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restarted_site_does_not_claim_that_the_peer_has_its_acknowledged_writes() {
    let sites = Sites::write(&[Layout::OneProcess; 2], synchronous("One", "100ms", "Continue")).await;
    let [fra, ams] = sites.pair();
    fra.spawn_all();
    // A new site lists nothing before it has heard its peer, unless an operator says so.
    fra.until_succeeds("failover confirm --accept-incomplete").await;
    fra.until_serving().await;
    fra.until_reason(|it| it.synchronous, "TooFewPeers").await;
    until_metric(fra, "rule_synchronous_degraded", "", 0).await;
    let body = content("body", 100);
    let id = fra.orders().write_object("alone", &body).await;
    until_metric(fra, "rule_synchronous_degraded", "", 1).await;

    fra.kill().await;
    fra.spawn_all();
    fra.until_reason(|it| it.synchronous, ASYNCHRONOUS).await;
    until_metric(fra, "rule_synchronous_degraded", "", 1).await;

    ams.spawn_all();
    until_metric(fra, "rule_synchronous_degraded", "", 0).await;
    ams.orders().assert_has("alone", &id, &body).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_write_that_is_confirmed_too_late_gets_503_is_reported_and_still_replicates() {
    let sites = Sites::start(synchronous("One", "100ms", "Fail")).await;
    let [fra, ams] = sites.pair();
    sites.set_network(LineState::Up(SLOW_ROUND_TRIP));
    fra.until("a stored write times out", async || {
        let written = fra.orders().put("late", &content("late", 10)).send().await.map_err(Failure::from);
        written.is_err_and(|failure| failure.status == 503 && failure.message.contains("it is stored here"))
    })
    .await;
    fra.until_reason(|it| it.synchronous, "WritesTimedOut").await;
    ams.until("the write arrives", async || ams.orders().keys("").await == ["late"]).await;
}
