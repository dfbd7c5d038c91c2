//! Performs a drill's switchover with the service behind `isthmus failover switch`, for the canary bucket or the whole site.
//!
//! A live drill of single rules keeps to a temporary fence, because it must end by itself if this site dies.
use super::{CHECK_EVERY, Conductor};
use anyhow::{Context, anyhow};
use isthmus_drill::canary;
use isthmus_drill::endpoint::Extent;
use isthmus_report::failover::{DEFAULT_GROUP, SwitchRequest};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the client may take to finish its last call and to list its writes.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the cleanup waits for a switch in progress, and for the one that undoes it.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(70);

/// The failover group that a drill has begun to move.
pub(super) struct Switching {
    group: String,
    /// The active site before the drill, or `None` if all sites were active.
    before: Option<String>,
    /// The ID of the last switch.
    id: u64,
}

impl Conductor {
    /// Starts to make the peer active.
    pub(super) async fn switch_away(&mut self) -> anyhow::Result<()> {
        if self.plan.is_live() {
            return Ok(());
        }
        let group = if self.extent == Extent::Plan { canary(&self.plan.id) } else { DEFAULT_GROUP.into() };
        let before = self.active_site(&group);
        match self.runner.failover.switch(SwitchRequest::new(&group, Some(&self.plan.peer))).await {
            Ok(id) => self.switching = Some(Switching { group, before, id }),
            Err(why) if self.extent == Extent::Plan => {
                let note = format!("the drill used a temporary fence, because a real switch is refused: {why}");
                self.machine.figures.manual_actions.push(note);
            }
            Err(why) => return Err(why.into()),
        }
        Ok(())
    }

    /// Waits for the end of the last switch, if there was one.
    pub(super) async fn switched(&self) -> anyhow::Result<()> {
        if let Some(Switching { group, id, .. }) = &self.switching {
            self.runner.failover.finished(group, *id).await?;
        }
        Ok(())
    }

    /// Makes one site active, or with `None` all of them.
    pub(super) async fn switch_to(&mut self, site: Option<String>) -> anyhow::Result<()> {
        if let Some(Switching { group, id, .. }) = &mut self.switching {
            *id = self.runner.failover.switch(SwitchRequest::new(group, site.as_deref())).await?;
        }
        self.switched().await
    }

    /// Gives the sites the roles that they had before the drill. The group of a canary ends with its bucket.
    pub(super) async fn restore_roles(&mut self) -> anyhow::Result<()> {
        let Some(switching) = self.switching.as_ref().filter(|_| self.extent != Extent::Plan) else { return Ok(()) };
        let before = switching.before.clone();
        let restore = async {
            // A switch that has failed has undone itself.
            _ = self.switched().await;
            if self.active_site(DEFAULT_GROUP) == before { Ok(()) } else { self.switch_to(before).await }
        };
        let restored = timeout(RESTORE_TIMEOUT, restore).await.unwrap_or_else(|_| Err(anyhow!("it took too long")));
        restored.map_err(|why| anyhow!("cannot restore the roles of the sites: {why}; see isthmus failover status"))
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

    fn active_site(&self, group: &str) -> Option<String> {
        self.runner.failover.reports().into_iter().find(|report| report.group == group)?.active_site
    }
}
