//! Moves the active role of the canary bucket or the whole site, with the services behind `isthmus failover switch` and `force`.
use super::{CHECK_EVERY, Conductor, PEER_TIMEOUT};
use anyhow::{Context, anyhow};
use isthmus_drill::endpoint::Extent;
use isthmus_drill::{Type, canary};
use isthmus_peer::frame::drill::Act;
use isthmus_report::failover::{DEFAULT_GROUP, SwitchRequest};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the client may take to finish its last call and to list its writes.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the cleanup waits for a switch in progress, and for the one that undoes it.
const RETURN_TIMEOUT: Duration = Duration::from_secs(70);

/// Why a drill that has been prepared injects no fault.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("a real switch is not possible; it needs this release and failover roles at both sites: {0}")]
    Switch(String),
    #[error("{0}")]
    Outage(String),
}

/// The failover group that a drill moves.
pub(super) struct Switching {
    group: String,
    /// The active site before the drill, or `None` if all sites were active.
    before: Option<String>,
    /// The ID of the last switch.
    id: Option<u64>,
}

impl Conductor {
    /// Chooses the group that the drill moves. A canary gets roles if the real event would need a role to move.
    pub(super) async fn prepare_roles(&mut self) -> anyhow::Result<()> {
        if self.extent != Extent::Plan {
            self.switching = Some(Switching { group: DEFAULT_GROUP.into(), before: self.active_site(), id: None });
            return Ok(());
        }
        let group = canary(&self.plan.id);
        let peer = self.peer_site();
        let has_roles =
            self.site.failover.reports().iter().any(|it| it.active_site.is_some() && it.peers.contains(&peer));
        if self.plan.kind == Type::Partition || (self.plan.kind == Type::SiteLoss && !has_roles) {
            return Ok(self.site.failover.separate_canary(&group).await?);
        }
        self.switching = Some(Switching { group, before: None, id: None });
        // Before the fault, this only shows whether the peer can force a canary.
        self.force().await.map_err(|why| Refusal::Switch(why.to_string()))?;
        self.start_switch(Some(self.site.site_id.clone())).await.map_err(|why| Refusal::Switch(why.to_string()))?;
        self.switched().await
    }

    /// Starts to make one site active, or with `None` all of them.
    pub(super) async fn start_switch(&mut self, site: Option<String>) -> anyhow::Result<()> {
        if let Some(Switching { group, id, .. }) = &mut self.switching {
            *id = Some(self.site.failover.switch(SwitchRequest::new(group, site.as_deref())).await?);
        }
        Ok(())
    }

    /// Waits for the end of the last switch, if there was one.
    pub(super) async fn switched(&self) -> anyhow::Result<()> {
        if let Some(Switching { group, id: Some(id), .. }) = &self.switching {
            self.site.failover.finished(group, *id).await?;
        }
        Ok(())
    }

    /// After a site loss, has the peer force a failover if it is the canary's standby.
    pub(super) async fn force(&mut self) -> anyhow::Result<()> {
        if let (Type::SiteLoss, Some(Switching { group, .. })) = (self.plan.kind, &self.switching) {
            let (peer, site) = (&self.plan.peer, &self.site.site_id);
            let act = Act::TakeOver { bucket: group.clone(), prefix: String::new() };
            self.ask_peer(act, PEER_TIMEOUT).await?;
            let command = format!("`isthmus failover force --lost {site}` at {peer}");
            self.machine.figures.manual_actions = vec![format!("the RTO excludes the time to run {command}")];
        }
        Ok(())
    }

    /// Gives the sites the roles that they had before the drill. The group of a canary ends with its bucket.
    pub(super) async fn return_roles(&mut self) -> anyhow::Result<()> {
        let Some(switching) = self.switching.as_ref().filter(|_| self.extent != Extent::Plan) else { return Ok(()) };
        // A drill that has not begun to switch must not undo an operator's switch.
        if switching.id.is_none() {
            return Ok(());
        }
        let before = switching.before.clone();
        let returning = async {
            // A switch that has failed has undone itself.
            _ = self.switched().await;
            if self.active_site() == before {
                return Ok(());
            }
            self.start_switch(before).await?;
            self.switched().await
        };
        let returned = timeout(RETURN_TIMEOUT, returning).await.unwrap_or_else(|_| Err(anyhow!("it took too long")));
        returned.map_err(|why| anyhow!("cannot restore the roles of the sites: {why}; see isthmus failover status"))
    }

    /// Says how to restore the present roles by hand, if the drill moves those of the whole site.
    pub(super) fn remedy_for_roles(&self) -> Option<String> {
        if self.extent == Extent::Plan {
            return None;
        }
        let command = self.active_site().map_or_else(|| "active-active".into(), |site| format!("switch {site}"));
        Some(format!("the roles may have moved; to restore them, run `isthmus failover {command}`"))
    }

    /// Waits for the results of the client at the endpoint, which stops when it sees the step that calls this.
    pub(super) async fn await_client(&self) -> anyhow::Result<()> {
        let reported = async {
            while self.extent == Extent::SiteWithClient && self.runner.client_view().is_none() {
                sleep(CHECK_EVERY).await;
            }
        };
        timeout(CLIENT_TIMEOUT, reported)
            .await
            .context("the command that started the drill has not reported on its client")
    }

    fn active_site(&self) -> Option<String> {
        self.site.failover.reports().into_iter().find(|report| report.group == DEFAULT_GROUP)?.active_site
    }
}
