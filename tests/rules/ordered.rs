//! A rule in commit order, from the source's feed to what clients read at the peer, while the peer does not take one key.
use super::{LOGS, Life, World};
use crate::wait::until;
use futures::TryStreamExt;
use isthmus_link::RetryRequest;
use isthmus_report::consistency::ReplicaState;
use std::sync::atomic::Ordering::SeqCst;
use storage_model::version::VersionId;
use storage_object::{ListQuery, NewObject};
use test_support::pair::body;

impl World {
    async fn ordered(stages: bool, options: &str) -> (World, Life) {
        let world = World::new().await;
        world.gate.stages.store(stages, SeqCst);
        world.write_ordered(options);
        let life = world.start().await;
        life.is(ReplicaState::Consistent).await;
        (world, life)
    }

    fn write_ordered(&self, options: &str) {
        self.write_rule(&format!("  destinations: [{{peer: ams}}]\n  ordering: CommitOrder\n  {options}"));
    }

    async fn block(&self, life: &Life, key: &'static str) {
        *self.gate.blocked.lock() = key;
        life.replicator.commands.retry(None, RetryRequest::default()).await.unwrap();
    }

    async fn put_bytes(&self, key: &str, bytes: usize) -> VersionId {
        self.fra.operations.put(LOGS, key, NewObject::default(), body(vec![7; bytes])).await.unwrap().version.id
    }

    async fn purge(&self, key: &str, id: VersionId) {
        self.fra.operations.delete(LOGS, key, Some(id), Default::default(), false).await.unwrap();
    }

    async fn shows(&self, keys: &[&str]) {
        until(&format!("the peer shows {keys:?}"), async || {
            let page = self.ams.reader.list(LOGS, ListQuery { limit: 1_000, ..ListQuery::default() }).await.unwrap();
            page.entries.iter().map(|entry| entry.version.key.as_str()).eq(keys.iter().copied())
        })
        .await;
    }
}

impl Life {
    async fn is(&self, state: ReplicaState) {
        until(state.phrase(), async || self.replicator.report().consistency.iter().any(|it| it.state == state)).await;
    }

    /// Waits until one version has failed, and `backlog` changes wait. The feed may repeat some.
    async fn is_stalled(&self, backlog: u64) {
        until("the link waits for one version", async || {
            self.replicator
                .report()
                .links
                .iter()
                .any(|link| link.retry_versions == 1 && link.backlog_versions >= Some(backlog))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_appears_with_its_data_although_that_was_tagged_and_purged_since() {
    for (stages, bytes) in [(true, 17 << 20), (true, 10), (false, 10)] {
        let options = "replicate: {versionDeletes: Enabled}";
        let (world, life) = World::ordered(stages, options).await;
        world.block(&life, "gap").await;
        life.end().await;
        let data = world.put_bytes("data", bytes).await;
        world.put("commit").await;
        world.put("gap").await;
        world.fra.operations.set_tags(LOGS, "data", None, [("old".into(), "yes".into())].into(), None).await.unwrap();
        world.delete("commit").await;
        world.purge("data", data).await;

        let life = world.start().await;
        life.is_stalled(4).await;
        world.shows(&["commit", "data"]).await;
        let read = world.ams.reader.version_range(LOGS, "data", data, 0..bytes as u64).await.unwrap();
        assert!(read.try_collect::<Vec<_>>().await.unwrap().concat() == vec![7; bytes]);
        let replica = life.replicator.report().consistency.remove(0);
        assert_eq!((replica.state, replica.is_serial), (ReplicaState::Consistent, !stages));
        world.block(&life, "").await;
        world.shows(&["gap"]).await;
        life.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_was_erased_in_a_backlog_stays_hidden() {
    let (world, life) = World::ordered(true, "").await;
    world.block(&life, "gap").await;
    world.put("gap").await;
    let data = world.put_bytes("erased", 10).await;
    let marker = world.fra.operations.delete(LOGS, "erased", None, Default::default(), false).await.unwrap();
    world.purge("erased", data).await;
    world.purge("erased", marker.version_id.unwrap()).await;
    world.put("last").await;
    until("the substitute is staged too", async || world.gate.heard.load(SeqCst) >= 5).await;
    world.block(&life, "").await;
    world.shows(&["gap", "last"]).await;
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_leaves_the_replica_inconsistent_until_the_link_has_passed_it() {
    let (world, mut life) = World::ordered(true, "filter: {prefix: a/}").await;
    world.put("b/old").await;
    world.put("a/old").await;
    until("the link has saved its position", async || world.behind().await == Some(0)).await;
    world.block(&life, "b/old").await;
    world.write_ordered("filter: {prefix: ''}");
    world.read_again(&mut life);
    life.is_stalled(1).await;
    life.is(ReplicaState::Backfill).await;
    life.end().await;

    world.put("a/gap").await;
    *world.gate.blocked.lock() = "a/gap";
    for _ in 0..2 {
        let life = world.start().await;
        world.shows(&["a/old", "b/old"]).await;
        life.is_stalled(1).await;
        life.is(ReplicaState::Settling).await;
        life.end().await;
    }
    *world.gate.blocked.lock() = "";
    let life = world.start().await;
    life.is(ReplicaState::Consistent).await;
    assert_eq!(world.arrived(LOGS).await, ["a/gap", "a/old", "b/old"]);
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn neither_a_repair_nor_a_synchronous_write_gets_past_a_gap() {
    let (world, mut life) = World::ordered(true, "").await;
    world.block(&life, "gap").await;
    world.put("gap").await;
    world.put("later").await;
    life.is_stalled(2).await;
    life.replicator.verify(LOGS, true).unwrap();
    until("both are left to the link", async || life.replicator.verified(LOGS).unwrap().links[0].pending == 2).await;

    world.write_ordered("synchronous: {peers: One, timeout: 1s, onTimeout: Fail}");
    world.read_again(&mut life);
    let write = async || world.fra.operations.put(LOGS, "waits", NewObject::default(), body("bytes")).await;
    until("a write that is only staged is not confirmed", async || {
        let staged = world.gate.heard.load(SeqCst);
        write().await.is_err() && world.gate.heard.load(SeqCst) > staged
    })
    .await;
    assert!(world.arrived(LOGS).await.is_empty());
    assert!(world.retained().await >= 3);
    world.block(&life, "").await;
    until("a published write is confirmed", async || write().await.is_ok()).await;
    assert_eq!(world.arrived(LOGS).await[..3], ["gap", "later", "waits"]);
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_write_that_continues_after_its_timeout_is_pending_until_it_is_published() {
    let (world, life) = World::ordered(true, "synchronous: {peers: All, timeout: 1s, onTimeout: Continue}").await;
    world.block(&life, "gap").await;
    world.put("gap").await;
    world.put("staged").await;
    life.is_stalled(2).await;
    until("the write is staged", async || world.gate.heard.load(SeqCst) > 0).await;
    let opened = world.fra.reader.open(LOGS, "staged", None).await.unwrap();
    let status = async || world.fra.reader.replication_status(LOGS, &opened).await.map(|it| it.name());
    until("it is pending", async || status().await == Some("PENDING")).await;
    assert!(world.arrived(LOGS).await.is_empty());
    world.block(&life, "").await;
    until("it is completed", async || status().await == Some("COMPLETED")).await;
    assert_eq!(world.arrived(LOGS).await, ["gap", "staged"]);
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_full_peer_gets_one_chunk_after_a_pause_and_the_rest_once_it_has_room() {
    let (world, life) = World::ordered(true, "").await;
    let refused = || world.gate.refused_as_full.load(SeqCst);
    world.gate.is_full.store(true, SeqCst);
    world.put_bytes("large", 17 << 20).await;
    until("the peer refuses a chunk", async || refused() > 0).await;

    // Without the pause, the link would make at least four more attempts in this time.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    let at_first = refused();
    assert!(at_first <= 3, "{at_first} chunks were sent for a version that has three");

    crate::wait::until_within("a probe", super::TIMEOUT * 5, async || refused() > at_first).await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert_eq!(refused(), at_first + 1);

    world.gate.is_full.store(false, SeqCst);
    life.replicator.commands.retry(None, RetryRequest::default()).await.unwrap();
    world.shows(&["large"]).await;
    life.end().await;
}

/// Both cases begin after 30 seconds, so they wait together.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn permanent_deletes_release_a_link_from_a_full_peer_and_from_a_long_transfer() {
    tokio::join!(Box::pin(delete_beyond_what_the_link_reads()), Box::pin(delete_during_a_long_transfer()));
}

async fn delete_beyond_what_the_link_reads() {
    let (world, mut life) = World::ordered(true, "replicate: {versionDeletes: Enabled}").await;
    let site = std::fs::read_to_string(world.folder.of("fra").join("site.yaml")).unwrap();
    world.folder.write("fra", "site.yaml", &site.replace("  siteID:", "  maxConcurrentTransfers: 1\n  siteID:"));
    world.read_again(&mut life);
    life.end().await;
    let life = world.start().await;
    let old = world.put_bytes("old", 10).await;
    world.shows(&["old"]).await;

    // The link reads four changes ahead, in batches of up to 256.
    world.gate.is_full.store(true, SeqCst);
    let keys = Vec::from_iter((100..400).map(|number| number.to_string()));
    for key in &keys {
        world.put(key).await;
    }
    world.purge("old", old).await;
    world.shows(&[]).await;
    life.is(ReplicaState::Settling).await;

    world.gate.is_full.store(false, SeqCst);
    world.shows(&Vec::from_iter(keys.iter().map(String::as_str))).await;
    life.is(ReplicaState::Consistent).await;
    life.end().await;
}

async fn delete_during_a_long_transfer() {
    let (world, life) = World::ordered(true, "replicate: {versionDeletes: Enabled}").await;
    world.gate.open.send_replace(false);
    let large = world.put_bytes("large", 17 << 20).await;
    until("the transfer has begun", async || world.gate.heard.load(SeqCst) > 0).await;
    world.put("later").await;
    world.purge("large", large).await;

    world.shows(&["later"]).await;
    world.gate.open.send_replace(true);
    until("the link has caught up", async || world.behind().await == Some(0)).await;
    life.is(ReplicaState::Consistent).await;
    assert_eq!(world.arrived(LOGS).await, ["later"]);
    life.end().await;
}
