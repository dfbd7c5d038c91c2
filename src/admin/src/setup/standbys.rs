//! Refuses the commands that would leave a standby which receives nothing, and names the command to run first.
use crate::setup::LocalSite;
use crate::setup::error::Error;
use isthmus_backend as store;
use isthmus_drill::is_canary;
use isthmus_report::failover::DEFAULT_GROUP;
use isthmus_rule::PeerDoc;
use isthmus_rule::site_replication::members;
use storage_object::site_roles::{Group, Patterns, Request};

/// A failover group that has a single active site.
struct Roles {
    name: String,
    active: String,
    own: Group,
}

impl Roles {
    fn command(&self, arguments: &str) -> String {
        let group = if self.name == DEFAULT_GROUP { String::new() } else { format!(" --group {}", self.name) };
        format!("isthmus failover {arguments}{group}")
    }

    fn has_member(&self, site: &str) -> bool {
        self.own.consent.peers.contains(site)
    }

    /// Returns the refusal to end the replication with a member.
    fn refusal(&self, site: &str, is_up: bool) -> Error {
        let Roles { name, active, own } = self;
        let standby = if active == site { own.site.as_str() } else { site };
        let remedy = if is_up {
            format!("First let all sites accept writes: {}", self.command("active-active"))
        } else if active == site {
            format!("If {site} is lost, first run: {}", self.command(&format!("force --lost {site}")))
        } else {
            format!("If {site} is lost, first run: {}", self.command(&format!("active-active --lost {site}")))
        };
        Error::Conflict(format!(
            "{standby} is a standby of {active} in failover group {name}, so it would refuse writes and no longer receive \
             them. {remedy}"
        ))
    }
}

async fn groups_with_roles(local: &LocalSite) -> Result<Vec<Roles>, Error> {
    let is_declared = !local.rules.borrow().failover_groups(&local.site).is_empty();
    let groups = match local.store.failover(Request::List).await {
        Ok(groups) => groups.unwrap_or_default(),
        Err(error) if is_declared => return Err(error.into()),
        // A site without failovers must be able to remove a peer while its store is down.
        Err(_) => return Ok(Vec::new()),
    };
    let real = groups.into_iter().filter(|(name, _)| !is_canary(name));
    Ok(real.filter_map(|(name, (own, _))| Some(Roles { name, active: own.term.active.clone()?, own })).collect())
}

fn is_up(local: &LocalSite, site: &str) -> bool {
    (local.report)().peers.iter().any(|peer| peer.site == site && peer.is_up)
}

/// Checks that site replication can stop with some peers, or with all if none is named.
pub(super) async fn check_stop(local: &LocalSite, peers: &[String]) -> Result<(), Error> {
    let groups = groups_with_roles(local).await?;
    let mut leaving = members(&local.rules.borrow(), &local.site);
    leaving.retain(|member| peers.is_empty() || peers.contains(&member.peer));

    for member in leaving {
        let site = &member.site_id;
        let shared = Patterns {
            include: member.buckets.include.iter().cloned().collect(),
            exclude: member.buckets.exclude.iter().cloned().collect(),
        };
        for roles in groups.iter().filter(|it| it.has_member(site) && shared.overlaps(it.own.buckets())) {
            let feeds_standby = roles.active == *site || roles.active == roles.own.site;
            if feeds_standby {
                return Err(roles.refusal(site, is_up(local, site)));
            }
        }
    }
    Ok(())
}

/// Checks that a Peer can be removed. The other members follow, so it would lose the active site even if this is another one.
pub(super) async fn check_peer_removal(local: &LocalSite, peer: &PeerDoc) -> Result<(), Error> {
    let site = &peer.site_id;
    for roles in groups_with_roles(local).await?.iter().filter(|it| it.has_member(site)) {
        // Removing a standby is the way to give it up once it is lost.
        let is_up = is_up(local, site);
        if is_up || roles.active == *site {
            return Err(roles.refusal(site, is_up));
        }
    }
    Ok(())
}

/// Checks that every standby of this site still gets the buckets of some rules without them.
pub(super) async fn check_rule_removal(local: &LocalSite, names: &[String]) -> Result<(), Error> {
    let ending = ending_links(local, names);
    if ending.is_empty() {
        return Ok(());
    }
    let groups = groups_with_roles(local).await?;
    for (bucket, site) in &ending {
        let needs_link =
            |it: &&Roles| it.active == it.own.site && it.has_member(site) && it.own.buckets().contains(bucket);
        let Some(roles) = groups.iter().find(needs_link) else { continue };
        let is_deleted = matches!(local.store.bucket(bucket).await, Err(store::Error::NoSuchBucket(_)));
        if !is_deleted {
            return Err(roles.refusal(site, is_up(local, site)));
        }
    }
    Ok(())
}

/// Lists each bucket and site ID between which only the named rules replicate.
fn ending_links(local: &LocalSite, names: &[String]) -> Vec<(String, String)> {
    let snapshot = local.rules.borrow();
    let sharing = members(&snapshot, &local.site);
    let links = || snapshot.links_of(&local.site).filter(|(rule, _)| !rule.is_import());

    let mut ending = Vec::new();
    for (rule, to) in links().filter(|(rule, _)| names.contains(&rule.name)) {
        let has_other_rule = links()
            .any(|(other, its)| !names.contains(&other.name) && other.bucket == rule.bucket && its.peer == to.peer);
        let is_shared = sharing.iter().any(|it| it.peer == to.peer && it.sends && it.buckets.contains(&rule.bucket));
        if !has_other_rule && !is_shared {
            ending.extend(snapshot.peers.get(&to.peer).map(|peer| (rule.bucket.clone(), peer.site_id.clone())));
        }
    }
    ending
}
