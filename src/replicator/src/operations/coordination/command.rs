//! Moves the role of the deciding site between this site and a peer on an operator's command.
use super::{Coordination, OptionLink};
use crate::error::AdminError;
use isthmus_backend::Error;
use isthmus_report::guarantee::{MovedRole, RoleMove};
use std::time::Duration;
use storage_object::coordination::{Reply, Request, RoleView};
use storage_object::site_roles::FailoverTerm;
use tokio::time::{Instant, sleep};

/// How long a forced move of an automatic role waits for the store to find a disconnected peer silent. The status prints the
/// command as soon as the connection is lost.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(6);
/// The pause between two attempts meanwhile.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The states of this site and of its link to the peer that can make a move unsafe.
#[derive(Clone, Copy, Default)]
struct Hazards {
    has_lost_data: bool,
    is_disconnected: bool,
    /// Whether some writes of this site cannot reach the peer until an operator acts.
    cannot_send: bool,
    /// Whether the deciding site says that its link to this site cannot send.
    cannot_receive: bool,
}

impl Hazards {
    /// Returns why a move would leave no site deciding, or this site deciding without its data.
    fn obstacle(self, how: RoleMove) -> Option<&'static str> {
        match how {
            _ if self.has_lost_data => Some(
                "this site has lost data; wait until it has resynced, or accept the loss with \
                 `isthmus failover confirm --accept-incomplete`",
            ),
            RoleMove::HandOver if self.cannot_send => Some(
                "the peer needs all writes first, but the link is suspended or blocked, or has parked versions or held deletes",
            ),
            RoleMove::HandOver | RoleMove::TakeOver if self.is_disconnected => {
                Some("the peer is unreachable, and a handover needs all sites")
            }
            RoleMove::TakeOver if self.cannot_receive => {
                Some("this site needs all writes first, but the peer's link to it is down or suspended")
            }
            _ => None,
        }
    }
}

impl Coordination {
    /// Returns the site that decides the conditional writes of a rule, if one does now.
    pub fn deciding_now(&self, rule: &str) -> Option<String> {
        let report = self.reports().into_iter().find(|report| report.rule == rule)?;
        report.deciding_site.filter(|_| report.conditional_writes.is_some_and(|state| state.works == Some(true)))
    }

    /// Refuses a command that would let a started copy of the site act in place of the original.
    pub fn check_not_duplicate(&self) -> Result<(), AdminError> {
        let instance = &self.connections.instance;
        let why = if instance.is_duplicate() {
            "this process is a second instance of the site, so its peers refuse it; stop it, and run the command at the \
             original. If the original is lost, restart this process first"
        } else if instance.is_refused() {
            "this process may be a second instance of the site, because a peer is still connected to another one; try again \
             in 15 s"
        } else {
            return Ok(());
        };
        Err(AdminError::Conflict(why.into()))
    }

    /// Starts to move the role for each rule that replicates to `peer`, or only for `rule`. The move completes in the
    /// background, and the rules' reports show when the new site decides.
    ///
    /// # Errors
    /// [`AdminError::NotFound`] if no such rule has a deciding site, unless the peer is given up by force. A refusal for one
    /// rule is part of the result.
    pub async fn move_roles(
        &self,
        peer: &str,
        rule: Option<&str>,
        how: RoleMove,
    ) -> Result<Vec<MovedRole>, AdminError> {
        self.check_not_duplicate()?;
        let links = self.option_links.borrow().clone();
        let is_meant = |link: &&OptionLink| {
            // The status names a site by its ID, which can differ from the name of its Peer.
            let is_peer = link.name.peer == peer || link.view.peer.site_id() == peer;
            link.has_deciding_site() && is_peer && rule.is_none_or(|rule| link.view.rule.name == rule)
        };
        let (mut moved, deadline) = (Vec::new(), Instant::now() + SILENCE_TIMEOUT);
        for link in links.iter().filter(is_meant) {
            if link.is_claimed && rule.is_none() && self.is_decided_by_third(link, &links).await? {
                continue;
            }
            let (own, other) = (link.view.site.site_id.clone(), link.view.peer.site_id());
            let to = if how == RoleMove::HandOver { other } else { own };
            let mut role = MovedRole { rule: link.view.rule.name.clone(), to, ..MovedRole::default() };
            let awaits_silence = how == RoleMove::Force && link.is_claimed && self.connection(link).is_none();
            let mut result = self.move_role(link, how, &mut role).await;
            while awaits_silence && matches!(result, Err(Error::Conflict(_))) && Instant::now() < deadline {
                sleep(RETRY_PAUSE).await;
                result = self.move_role(link, how, &mut role).await;
            }
            match result {
                Ok(()) => {}
                Err(Error::Conflict(why)) => role.refusal = Some(why),
                Err(error) => return Err(error.into()),
            }
            moved.push(role);
        }

        // The buckets that have had no conditional write yet have no role to move.
        let is_site_lost = how == RoleMove::Force && rule.is_none() && moved.iter().all(|it| it.refusal.is_none());
        let is_given_up = is_site_lost && self.give_up(peer).await?;
        if moved.is_empty() && !is_given_up {
            let rules = rule.map_or("no rule".into(), |rule| format!("no rule named {rule}"));
            return Err(AdminError::NotFound(format!("{rules} with a deciding site replicates to peer {peer}")));
        }
        Ok(moved)
    }

    /// Whether another connected peer has the role of a link's keys, which a command about this link's peer leaves there.
    async fn is_decided_by_third(&self, link: &OptionLink, links: &[OptionLink]) -> Result<bool, Error> {
        let Some(term) = self.view(link).await?.term else { return Ok(false) };
        let mut others =
            links.iter().filter(|it| it.view.rule.bucket == link.view.rule.bucket && it.name.peer != link.name.peer);
        Ok(others.any(|it| it.view.peer.site_id() == term.site && self.connection(it).is_some()))
    }

    /// Moves the named roles for the buckets of a failover group to this site, by force if a site that the failover has excused is
    /// gone. Returns whether it decides for all of them. It can be repeated. With `is_resuming`, it takes no role from another site.
    pub async fn take_roles(&self, failover: &FailoverTerm, is_resuming: bool) -> Result<bool, AdminError> {
        let links = self.option_links.borrow().clone();
        let mut result = Ok(true);
        for link in links.iter() {
            let rule = &link.view.rule;
            if !link.has_named_site() || !failover.buckets.contains(&rule.bucket) {
                continue;
            }
            let view = self.view(link).await?;
            if view.is_deciding {
                continue;
            }
            result = result.map(|_| false);
            let other = link.view.peer.site_id();
            let is_there = view.term.as_ref().is_none_or(|term| term.site == other);
            // Force goes on without every silent site, so each of them must be excused.
            let role = self.roles().into_iter().find(|it| it.bucket == rule.bucket && it.prefix == rule.filter.prefix);
            let silent = role.map(|role| role.silent).filter(|all| all.iter().all(|it| failover.excused.contains(it)));
            let is_gone = |it: &OptionLink| {
                let site = it.view.peer.site_id();
                let is_lost = !is_resuming && failover.lost.contains_key(&site) && self.connection(it).is_none();
                is_lost || silent.as_ref().is_some_and(|silent| silent.contains(&site))
            };
            let how = match (is_there, view.waits_for.contains(&other)) {
                (true, _) if is_resuming => continue,
                (true, _) if links.iter().any(|it| it.view.rule.bucket == rule.bucket && is_gone(it)) => {
                    RoleMove::Force
                }
                (true, _) => RoleMove::TakeOver,
                (false, true) if is_gone(link) => RoleMove::Force,
                (false, _) => continue,
            };
            let mut role = MovedRole { to: link.view.site.site_id.clone(), ..MovedRole::default() };
            if let Err(why) = self.move_role(link, how, &mut role).await {
                result = Err(AdminError::Conflict(format!(
                    "the deciding site of rule {} has not moved yet: {why}",
                    rule.name
                )));
            }
        }
        result
    }

    async fn view(&self, link: &OptionLink) -> Result<RoleView, Error> {
        let request =
            Request::View { bucket: link.view.rule.bucket.clone(), prefix: link.view.rule.filter.prefix.clone() };
        Ok(match self.store.coordinate(request, None).await?.0 {
            Reply::View(view) => view.unwrap_or_default(),
            _ => RoleView::default(),
        })
    }

    fn hazards(&self, link: &OptionLink) -> Hazards {
        let rule = &link.view.rule;
        let role = self.roles().into_iter().find(|it| it.bucket == rule.bucket && it.prefix == rule.filter.prefix);
        let is_stuck = self.links.report(&link.name).is_some_and(|it| it.parked_versions > 0);
        let is_blocked = self.links.watch(&link.name).is_some_and(|it| it.conditions.borrow().iter().any(|c| c.holds));
        Hazards {
            has_lost_data: self.refill.refuses_clients(),
            is_disconnected: self.connection(link).is_none(),
            cannot_send: is_stuck || is_blocked || link.view.settings().suspend,
            cannot_receive: role.is_some_and(|role| role.is_unserved),
        }
    }

    async fn move_role(&self, link: &OptionLink, how: RoleMove, role: &mut MovedRole) -> Result<(), Error> {
        let (bucket, prefix) = (link.view.rule.bucket.clone(), link.view.rule.filter.prefix.clone());
        let view = self.view(link).await?;
        role.from = view.term.map(|term| term.site);
        let is_forced = how == RoleMove::Force;
        // A forced command also frees a site that has the role but waits for a lost one.
        if role.from.as_ref() == Some(&role.to) && (view.is_deciding || !is_forced) {
            return Ok(());
        }
        let ends = [link.view.site.site_id.clone(), link.view.peer.site_id()];
        if let Some(third) = role.from.as_ref().filter(|from| link.has_named_site() && !ends.contains(from)) {
            return Err(Error::Conflict(format!("site {third} decides, which is neither this site nor the peer")));
        }
        if let Some(why) = self.hazards(link).obstacle(how) {
            return Err(Error::Conflict(why.into()));
        }
        let request = Request::Move { bucket, prefix, to: role.to.clone(), is_forced };
        if let Reply::Moved(term) = self.store.coordinate(request, None).await?.0 {
            role.excused = term.excused.into_iter().collect();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hazard_refuses_only_the_moves_that_it_endangers() {
        let moves = [RoleMove::HandOver, RoleMove::TakeOver, RoleMove::Force];
        let refused = |hazards: Hazards| moves.map(|how| hazards.obstacle(how).is_some());
        let none = Hazards::default();
        assert_eq!(refused(none), [false; 3]);
        assert_eq!(refused(Hazards { has_lost_data: true, ..none }), [true; 3]);
        assert_eq!(refused(Hazards { is_disconnected: true, ..none }), [true, true, false]);
        assert_eq!(refused(Hazards { cannot_send: true, ..none }), [true, false, false]);
        assert_eq!(refused(Hazards { cannot_receive: true, ..none }), [false, true, false]);
    }
}
