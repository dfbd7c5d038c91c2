//! Moves the active role. A switch is never repeated, because a test would then pass even if most switches were undone.
use super::Site;
use super::mesh::Sites;
use crate::harness::socket;
use anyhow::ensure;
use isthmus_report::failover::GroupReport;

impl Site {
    /// Waits until this site reaches its peers, has finished the last change of roles, and knows of no member that would
    /// refuse clients. Unlike the peers that see it, a site that has restarted has no outdated knowledge of the others.
    pub async fn until_ready_to_switch(&self) {
        self.until_status("its peers are up", |report| report.peers.iter().all(|peer| peer.is_up)).await;
        self.retry(async || {
            for group in socket::get::<Vec<GroupReport>>(&self.socket(), "/failover").await? {
                let is_at_rest = group.is_settled && group.switch.is_none();
                let can_all_serve = group.members.iter().all(|it| it.line.answers() && it.obstacle.is_none());
                ensure!(is_at_rest && can_all_serve, "not ready for a switch: {group:#?}");
            }
            Ok(())
        })
        .await;
    }
}

impl Sites {
    pub async fn until_ready_to_switch(&self) {
        for site in &self.all {
            site.until_ready_to_switch().await;
        }
    }

    /// Runs `isthmus failover switch` at one site once all are ready, and returns its output. It must succeed.
    pub async fn switch(&self, at: &Site, arguments: &str) -> String {
        self.until_ready_to_switch().await;
        at.run(&format!("failover switch {arguments}"), 0).await
    }
}
