//! Losing the journal neither ends a suspension nor releases the deletes that a brake holds.
use super::s3::{BUCKET, content};
use super::sites::Sites;
use crate::harness::{Layout, Site};
use serde_json::json;

async fn restart_without_journal(site: &Site) {
    site.kill().await;
    std::fs::remove_file(site.dir.join("journal.sqlite")).unwrap();
    for suffix in ["wal", "shm"] {
        _ = std::fs::remove_file(site.dir.join(format!("journal.sqlite-{suffix}")));
    }
    site.spawn_all();
    site.until_ready_to_send().await;
}

impl Site {
    async fn until_ready_to_send(&self) {
        self.until_serving().await;
        self.until_status("the link runs, and its peer is up", |report| {
            report.peers.iter().any(|peer| peer.is_up) && report.links.iter().any(|link| link.is_pushed_here())
        })
        .await;
    }

    /// Writes a key, and waits until the store knows that it and all earlier changes are replicated.
    async fn until_progress_is_stored(&self, key: &str) {
        self.orders().write_object(key, &content("body", 10)).await;
        self.until("the store has the link's progress", async || {
            let head = self.s3.head_object().bucket(BUCKET).key(key).send().await;
            head.is_ok_and(|head| head.replication_status.is_some_and(|status| status.as_str() == "COMPLETED"))
        })
        .await;
    }

    async fn until_listed(&self, prefix: &str, count: usize) {
        self.until(&format!("{count} keys under {prefix}"), async || self.orders().keys(prefix).await.len() == count)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_suspension_lasts_until_it_is_resumed() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.pair();
    fra.run("peer suspend ams", 0).await;
    fra.until_status("the link is suspended", |report| report.links[0].state == "suspended").await;
    fra.orders().write_object("held", &content("body", 10)).await;
    restart_without_journal(fra).await;
    assert_eq!(fra.status().await.unwrap().links[0].state, "suspended");
    assert!(ams.orders().keys("").await.is_empty());

    fra.run("peer resume ams", 0).await;
    restart_without_journal(fra).await;
    fra.orders().write_object("later", &content("body", 10)).await;
    ams.until_listed("", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn held_deletes_wait_until_they_are_released() {
    let brake = json!({"brake": {"percent": 10, "window": "1h", "minVersions": 4}});
    let sites = Sites::write(&[Layout::OneProcess; 2], brake).await;
    let [fra, ams] = sites.pair();
    let body = content("body", 10);
    sites.all.iter().for_each(Site::spawn_all);
    fra.until_ready_to_send().await;
    for number in 0..5 {
        fra.orders().write_object(&format!("data/{number}"), &body).await;
    }
    // The two deletes that are held would be too few to engage the brake again. The third may still await its acknowledgement
    // when the brake engages, and must not be held.
    for number in 0..5 {
        ams.until_listed("data/", 5 - number.min(3)).await;
        fra.orders().delete(&format!("data/{number}")).await;
    }
    fra.until_status("the brake holds both", |report| report.links[0].braked_versions == 2).await;
    fra.stop().await;
    restart_without_journal(fra).await;
    fra.orders().write_object("other", &body).await;
    ams.until_listed("other", 1).await;
    assert!(fra.status().await.unwrap().links[0].braked_since.is_some());
    assert_eq!(ams.orders().keys("data/").await, ["data/3", "data/4"]);

    fra.run(&format!("rule release {BUCKET}"), 0).await;
    ams.until_listed("data/", 0).await;
    // The store learns of the release with the link's progress. Until then, losing the journal holds the deletes again.
    fra.until_progress_is_stored("last").await;
    fra.stop().await;
    restart_without_journal(fra).await;
    assert_eq!(fra.status().await.unwrap().links[0].braked_since, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn released_deletes_that_are_still_unsent_are_not_held_again() {
    let brake = json!({"brake": {"percent": 10, "window": "1h", "minVersions": 1}});
    let sites = Sites::write(&[Layout::OneProcess; 2], brake).await;
    let [fra, ams] = sites.pair();
    sites.all.iter().for_each(Site::spawn_all);
    fra.until_ready_to_send().await;
    fra.until_progress_is_stored("data").await;
    fra.orders().delete("data").await;
    fra.until_status("the brake holds it", |report| report.links[0].braked_versions == 1).await;
    ams.kill().await;
    fra.run(&format!("rule release {BUCKET}"), 0).await;
    fra.stop().await;
    ams.spawn_all();
    restart_without_journal(fra).await;
    ams.until_serving().await;
    ams.until_listed("data", 0).await;
}
