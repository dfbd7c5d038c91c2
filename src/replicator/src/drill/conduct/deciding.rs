//! Rehearses the options of a live drill's rules: moves the role of the deciding site to the peer and back, and notes what a
//! real failure would need from an operator.
//!
//! A switchover hands a named role over, and an automatic one follows the clients. A site loss leaves it, because a forced
//! takeover could lose real writes.
use super::Conductor;
use anyhow::{anyhow, bail};
use isthmus_drill::Type;
use isthmus_drill::machine::RoleRehearsal;
use isthmus_report::guarantee::RoleMove;
use isthmus_rule::Rule;
use std::future::ready;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two attempts to move a role. The reports on the last attempt are up to date by then.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a role may take to move in either direction.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

impl Conductor {
    fn drilled_rules(&self) -> Vec<Rule> {
        let snapshot = self.site.rules.borrow();
        let named = self.plan.rules.iter().filter(|_| self.plan.is_live());
        named.filter_map(|name| snapshot.rules.get(name).cloned()).collect()
    }

    /// Notes which roles the drill will move, and what the options of its rules mean for the drill.
    pub(super) fn plan_for_options(&mut self) {
        let (rules, peer) = (self.drilled_rules(), &self.plan.peer);
        let figures = &mut self.machine.figures;
        figures.is_synchronous = !rules.is_empty() && rules.iter().all(Rule::holds_every_acknowledged_write);
        for rule in rules.iter().filter(|_| self.plan.kind != Type::Partition) {
            let name = &rule.name;
            if self.site.coordination.deciding_now(name).as_ref() != Some(&self.site.site_id) {
                continue;
            }
            if self.plan.kind == Type::SiteLoss {
                figures.manual_actions.push(format!(
                    "conditional writes of rule {name} need `isthmus failover take-over --force` at {peer}; the drill did \
                     not run it, because {peer} may lack acknowledged writes"
                ));
            } else if rule.deciding_site.is_some() {
                figures.roles.push(RoleRehearsal { rule: name.clone(), ..RoleRehearsal::default() });
            }
        }
    }

    /// Moves the roles to the peer, and waits until it decides.
    pub(super) async fn move_roles_away(&mut self) -> anyhow::Result<()> {
        let (began, roles) = (Instant::now(), self.machine.figures.roles.clone());
        let peer_site = self.peer_site();
        for role in &roles {
            retry(|| self.move_role(&role.rule, RoleMove::HandOver, &peer_site)).await?;
        }
        self.machine.figures.roles.iter_mut().for_each(|role| role.away_seconds = Some(began.elapsed().as_secs_f64()));
        Ok(())
    }

    /// Checks that this site has given up the roles that the peer got, and takes them back. The links must be up.
    pub(super) async fn move_roles_back(&mut self) -> anyhow::Result<()> {
        let (began, peer_site) = (Instant::now(), self.peer_site());
        for (place, role) in self.machine.figures.roles.clone().into_iter().enumerate() {
            if role.back_seconds.is_some() {
                continue;
            }
            if role.away_seconds.is_some() {
                retry(|| ready(self.check_decides(&role.rule, &peer_site))).await?;
            }
            retry(|| self.move_role(&role.rule, RoleMove::TakeOver, &self.site.site_id)).await?;
            self.machine.figures.roles[place].back_seconds = Some(began.elapsed().as_secs_f64());
        }
        Ok(())
    }

    pub(super) fn peer_site(&self) -> String {
        self.site.connections.get(&self.plan.peer).map(|peer| peer.doc.site_id.clone()).unwrap_or_default()
    }

    async fn move_role(&self, rule: &str, how: RoleMove, to: &str) -> anyhow::Result<()> {
        let moved = self.site.coordination.move_roles(&self.plan.peer, Some(rule), how).await;
        match moved?.pop() {
            Some(role) if role.refusal.is_some() => bail!(role.refusal.unwrap_or_default()),
            Some(role) if role.from.as_deref() == Some(to) => self.check_decides(rule, to),
            _ => Err(anyhow!("the role of rule {rule} is moving to site {to}")),
        }
    }

    fn check_decides(&self, rule: &str, site: &str) -> anyhow::Result<()> {
        let decides = self.site.coordination.deciding_now(rule).is_some_and(|now| now == site);
        if decides { Ok(()) } else { Err(anyhow!("site {site} does not decide the conditional writes of rule {rule}")) }
    }
}

/// Repeats an attempt until it succeeds, and returns its last error after [`MOVE_TIMEOUT`].
async fn retry<F: Future<Output = anyhow::Result<()>>>(attempt: impl Fn() -> F) -> anyhow::Result<()> {
    let mut last = anyhow!("the attempt timed out");
    let repeat = async {
        while let Err(why) = attempt().await {
            last = why;
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(MOVE_TIMEOUT, repeat).await.map_err(|_| anyhow!("cannot move the deciding site: {last}"))
}
