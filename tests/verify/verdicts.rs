//! Tests the verdicts on versions that were delivered but are no longer at the peer.
use super::{BUCKET, Pace, Setup, World, body_of, pair};
use crate::wait;
use isthmus_cli::rule::lag;
use isthmus_report::ReasonCode;
use isthmus_support::exit;
use std::time::Duration;
use storage_object::{Conditions, NewObject, Versioning};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_deleted_at_the_peer_is_reported_and_not_counted_as_replicated() {
    let pace = Pace { pause: Duration::from_millis(50), rest: 0, ..Pace::default() };
    let world = World::with(Setup { pace, ..Setup::default() }).await;
    let oldest = world.put("key").await;
    // More versions than `explain` lists by default.
    for _ in 0..100 {
        world.put("key").await;
    }
    let is_drained = async || world.replicator.measured_report().await.links[0].backlog_versions == Some(0);
    wait::until("the link drains", async || is_drained().await).await;
    let verdict = async || loop {
        let (headline, code) = isthmus_cli::object::locate::verdict(
            &world.replicator.explainer.explain(BUCKET, "key", None).await.unwrap(),
        );
        // A stalled machine makes the request to the peer time out.
        if code != exit::UNKNOWN {
            break headline;
        }
    };
    let verdict = async || tokio::time::timeout(Duration::from_mins(1), verdict()).await.expect("the peer responds");
    assert!(verdict().await.starts_with("THERE"));

    world.ams.operations.delete(BUCKET, "key", Some(oldest.id), Conditions::default(), false).await.unwrap();
    assert!(verdict().await.starts_with("DELETED"));
    let compared = world.verify(true).await;
    assert_eq!((compared.verdict.as_str(), compared.deleted_at_peer, compared.repaired), ("equal", 1, 0));
    let counted = |n| move |link: &super::LinkReport| link.proof.as_ref().is_some_and(|p| p.deleted_at_peer == Some(n));
    world.shows("background verification counts the version", counted(1)).await;

    world.fra.operations.delete(BUCKET, "key", Some(oldest.id), Conditions::default(), false).await.unwrap();
    world.shows("a version deleted at both sites is not counted", counted(0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_is_unknown_without_the_peers_bucket_and_a_new_bucket_is_resynced() {
    let world = World::with(Setup::default()).await;
    let version = world.put("key").await;
    world.arrives(&version).await;
    // The link notices the deletion only after a bucket check has seen the bucket.
    world.ams.bucket_admin.set_versioning(BUCKET, Versioning::Suspended).await.unwrap();
    world.shows("the bucket was checked", |link| !link.conditions.is_empty()).await;
    world.ams.operations.delete(BUCKET, "key", Some(version.id), Conditions::default(), false).await.unwrap();
    world.ams.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    world.shows("the bucket is missing", |link| link.blocked_reason == Some(ReasonCode::BucketNotFound)).await;
    assert_eq!(lag::verdict(&world.replicator.measured_report().await.links).1, exit::UNKNOWN);

    // Background verification does not run in this setup, so only the link's resync can send the version.
    world.ams.buckets.create_bucket(BUCKET, Versioning::Enabled).await.unwrap();
    world.arrives(&version).await;
    world.shows("the lag is known again", |link| link.backlog_versions == Some(0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_only_the_peer_has_is_a_difference_whoever_wrote_it() {
    let world = World::with(Setup { relays: true, ..Setup::default() }).await;
    world.arrives(&world.put("key").await).await;
    for origin in ["waw", "fra"] {
        let elsewhere = pair::objects(origin);
        elsewhere.buckets.create_bucket(BUCKET, Versioning::Enabled).await.unwrap();
        let version =
            elsewhere.operations.put(BUCKET, origin, NewObject::default(), body_of(origin)).await.unwrap().version;
        world.ams.replicas.apply(BUCKET, version, Some(body_of(origin)), None).await.unwrap();
        let found = world.verify_settled().await;
        assert_eq!((found.verdict.as_str(), found.missing_here), ("different", 1), "{found:?}");
        assert_eq!(found.samples[0].key, origin);
    }
}
