//! The primary loses power while it applies a batch of replicas, whose sender never returns.
use crate::client::VERSIONED;
use crate::cluster::Cluster;
use crate::{DEADLINE, Verdict, simulate, within};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use storage_object::{Error, NewObject, Versioning};
use storage_test_support::memory::Loss;

/// The changes of one key are applied one after another, which leaves the time to interrupt them.
const CHANGES: usize = 30;

#[test]
fn the_next_primary_finishes_a_batch_and_no_node_shows_a_part_of_it() -> Verdict {
    simulate(async {
        let (mut cluster, primary) = Cluster::new(1).await;
        let objects = &primary.objects;
        objects.buckets.create_bucket("source", Versioning::Enabled).await.unwrap();
        for number in 0..CHANGES {
            let body = || stream::iter([Ok::<_, std::io::Error>(Bytes::from(vec![number as u8]))]).boxed();
            let written = objects.operations.put("source", "key", NewObject::default(), body()).await.unwrap();
            let is_last = number + 1 == CHANGES;
            let slot = serde_json::json!({"run": 1, "number": number, "batch_start": 0, "ends_batch": is_last, "published": 0});
            let stage = serde_json::json!({
                "ticket": {"link": "link", "epoch": 1, "slot": slot},
                "bucket": VERSIONED,
                "version": STANDARD.encode(written.version.to_bytes()),
            });
            objects.publisher.stage(serde_json::from_value(stage).unwrap(), Some(body())).await.unwrap();
        }
        let has_begun = async {
            while !objects.reader.versions(VERSIONED, "key").await.is_ok_and(|it| !it.is_empty()) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(DEADLINE, has_begun).await.unwrap();
        cluster.power_cut(0, Loss::None);

        let (reader, next) = (cluster.serve(2, 2, None).await.unwrap(), cluster.take_over(1).await);
        assert!(matches!(reader.objects.reader.open(VERSIONED, "key", None).await, Err(Error::Unavailable(_))));
        assert!(within(DEADLINE, async || next.objects.publisher.maintain().await.is_ok()).await);
        assert_eq!(next.objects.reader.versions(VERSIONED, "key").await.unwrap().len(), CHANGES);
        let latest = next.objects.reader.open(VERSIONED, "key", None).await.unwrap();
        assert_eq!(latest.read(0..1).try_collect::<Vec<_>>().await.unwrap().concat(), [CHANGES as u8 - 1]);
        assert!(within(DEADLINE, async || reader.objects.reader.open(VERSIONED, "key", None).await.is_ok()).await);
        Ok(())
    })
}
