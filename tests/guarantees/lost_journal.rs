//! Losing the journal does not end a suspension.
use super::s3::content;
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
