//! Lets the automatic roles go on without a peer that is down, if it is known to take no part or an operator has given it up.
//! Both are saved in the journal, so they also cover the buckets that get their first conditional write later.
use super::{Coordination, OptionLink};
use crate::error::AdminError;
use isthmus_peer::channel::Peers;
use isthmus_report::capability::Capability;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_object::coordination::{Request, RoleStatus};
use tokio::time::{Instant, sleep, timeout};

/// The start of the journal's subject for each site that was given up. The site's ID follows.
const ROOT: &str = "given-up/";
/// The pause between two looks at whether such a site has returned.
const INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two reads of the journal, in which another replicator of the site may have given up a peer.
const READ_EVERY: Duration = Duration::from_secs(2);

fn subject(site: &str) -> String {
    format!("{ROOT}{site}")
}

/// Returns the sites that are given up: those in the journal's `states`, and those that this process has added since it knew
/// only `before` and began to read them.
fn given_up_in(states: &[(String, String)], before: &BTreeSet<String>, now: &BTreeSet<String>) -> BTreeSet<String> {
    let saved = states.iter().filter_map(|(subject, _)| subject.strip_prefix(ROOT)).map(String::from);
    saved.chain(now.difference(before).cloned()).collect()
}

impl Coordination {
    fn is_connected(&self, site: &str) -> bool {
        let set = self.links.applied();
        let peers = set.peers.values().filter(|peer| peer.site_id == site);
        peers.filter_map(|peer| self.connections.get(&peer.name)).any(|handle| handle.connection().is_some())
    }

    /// Stops waiting for a peer until it connects again, and returns `false` if it is connected or unknown. `peer` is its name
    /// or its site ID.
    pub async fn give_up(&self, peer: &str) -> Result<bool, AdminError> {
        let set = self.links.applied();
        let found = set.peers.get(peer).or_else(|| set.peers.values().find(|it| it.site_id == peer));
        let Some(site) = found.map(|it| it.site_id.clone()).filter(|site| !self.is_connected(site)) else {
            return Ok(false);
        };

        self.journal.set_verb_state(&subject(&site), Some("{}")).await?;
        self.given_up.send_modify(|all| all.extend([site]));
        Ok(true)
    }

    /// Gives up the sites that a failover was forced without. If that fails, the status prints the command that repeats it.
    pub async fn give_up_all(&self, sites: &BTreeSet<String>) {
        for site in sites {
            if let Err(error) = self.give_up(site).await {
                tracing::warn!(%error, %site, "Cannot save that conditional writes need not wait for a lost site.");
            }
        }
    }

    /// Reads which sites were given up, and forgets each one when it returns. The site's status reports a journal that fails.
    pub(super) async fn follow_returns(&self) {
        while !self.read_given_up().await {
            sleep(INTERVAL).await;
        }

        let (mut changes, mut read_at) = (self.given_up.subscribe(), Instant::now());
        loop {
            _ = timeout(READ_EVERY, changes.wait_for(|all| !all.is_empty())).await;
            if read_at.elapsed() >= READ_EVERY && self.has_absent_peer() {
                self.read_given_up().await;
                read_at = Instant::now();
            }

            let sites = self.given_up.borrow().clone();
            for site in sites {
                if self.is_connected(&site) && self.journal.set_verb_state(&subject(&site), None).await.is_ok() {
                    self.given_up.send_if_modified(|all| all.remove(&site));
                }
            }
            sleep(INTERVAL).await;
        }
    }

    fn has_absent_peer(&self) -> bool {
        self.links.applied().peers.values().any(|peer| !self.is_connected(&peer.site_id))
    }

    /// Reads which sites were given up at any replicator of this site, and returns whether the journal has answered.
    async fn read_given_up(&self) -> bool {
        let before = self.given_up.borrow().clone();
        let Ok(states) = self.journal.verb_states().await else { return false };
        self.given_up.send_if_modified(|all| {
            let read = given_up_in(&states, &before, all);
            std::mem::replace(all, read) != *all
        });
        true
    }

    /// Frees the automatic roles that wait for an absent peer. The next heartbeat repeats what the store refuses.
    pub(super) async fn pass_over_absent(&self, links: &[OptionLink]) {
        let is_waiting = |role: &RoleStatus| role.named.is_empty() && !role.is_available && !role.silent.is_empty();
        let roles = Vec::from_iter(self.roles().into_iter().filter(is_waiting));
        if roles.is_empty() || self.refill.refuses_clients() {
            return;
        }

        for link in links.iter().filter(|link| link.carries_claim) {
            let rule = &link.view.rule;
            let role = roles.iter().find(|it| it.bucket == rule.bucket && it.prefix == rule.filter.prefix);
            let Some(request) = role.and_then(|role| self.request_without(link, role)) else { continue };
            if let Err(error) = self.store.coordinate(request, None).await {
                tracing::debug!(%error, "Cannot decide conditional writes without an absent peer yet.");
            }
        }
    }

    /// Returns the request that lets a role go on without the peer of a link, if it may.
    fn request_without(&self, link: &OptionLink, role: &RoleStatus) -> Option<Request> {
        let (own, site) = (&link.view.site.site_id, link.view.peer.site_id());
        let (bucket, prefix) = (role.bucket.clone(), role.prefix.clone());
        let decider = &role.term.as_ref()?.site;
        let is_given_up = |site: &String| {
            let is_listed = self.given_up.borrow().contains(site);
            is_listed && !self.is_connected(site)
        };
        if !role.silent.contains(&site) {
            return None;
        }

        // Force goes on without every silent site, so each of them must have been given up.
        if *decider == site {
            let can_force = role.silent.iter().all(is_given_up);
            return can_force.then(|| Request::Move { bucket, prefix, to: own.clone(), is_forced: true });
        }

        let takes_no_part = self.connections.store_lacks(&link.name.peer).contains(&Capability::Deciding);
        let is_awaited = decider == own && role.waits_for.contains(&site);
        let can_pass = is_awaited && (takes_no_part || is_given_up(&site));
        can_pass.then_some(Request::Hear { bucket, prefix, site, view: None, is_complete: true })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_decides_who_is_given_up_except_for_a_command_during_the_read() {
        let sites = |names: &[&str]| BTreeSet::from_iter(names.iter().map(|name| (*name).to_owned()));
        let states = [subject("ams"), "capabilities/lon".into()].map(|subject| (subject, "{}".to_owned()));
        assert_eq!(given_up_in(&states, &sites(&["returned"]), &sites(&["returned", "new"])), sites(&["ams", "new"]));
    }

    #[test]
    fn the_golden_subject_of_a_site_that_was_given_up_is_written() {
        assert_eq!(subject("fra"), "given-up/fra");
    }
}
