//! Refuses the commands that would leave a standby which receives nothing, and names the command to run first.
use crate::setup::LocalSite;
use crate::setup::error::Error;
use isthmus_backend as store;
use isthmus_drill::is_canary;
use isthmus_report::failover::DEFAULT_GROUP;
use isthmus_rule::PeerDoc;
use isthmus_rule::resource::site_replication::PeerDirection;
use isthmus_rule::site_replication::{SiteGroup, is_generated, members};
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

    /// Whether the active site is this one or `site`, and the other one its standby.
    fn is_fed_between(&self, site: &str) -> bool {
        self.has_member(site) && (self.active == site || self.active == self.own.site)
    }

    /// Whether these resources replicate some of the group's buckets with a Peer, from the active site to the standby.
    fn is_fed_by(&self, resources: &[SiteGroup], peer: &str) -> bool {
        let useless = if self.active == self.own.site { PeerDirection::Receive } else { PeerDirection::Send };
        resources.iter().any(|SiteGroup { spec, .. }| {
            let has_peer = spec.peers.iter().any(|it| it.name == peer && it.direction != useless);
            has_peer && self.overlaps(&spec.buckets.include, &spec.buckets.exclude)
        })
    }

    /// Returns the names and patterns in the group that `current` shares with a Peer, and `planned` does not.
    fn entries_left_out(&self, current: &[SiteGroup], planned: &[SiteGroup], peer: &str) -> Vec<String> {
        let selects =
            |resources: &[SiteGroup], entry: &str| resources.iter().any(|it| it.has(peer) && it.selects(entry));

        // Two entries match no common name, or one matches all that the other does. So an entry can stand for its names.
        let mut entries = Vec::from_iter(self.own.buckets().include.iter().cloned());
        entries.extend(current.iter().flat_map(|it| it.spec.buckets.include.iter().cloned()));
        entries.extend(planned.iter().flat_map(|it| it.spec.buckets.exclude.iter().cloned()));
        entries.retain(|it| self.own.buckets().contains(it) && selects(current, it) && !selects(planned, it));
        entries
    }

    fn overlaps(&self, include: &[String], exclude: &[String]) -> bool {
        let [include, exclude] = [include, exclude].map(|list| list.iter().cloned().collect());
        Patterns { include, exclude }.overlaps(self.own.buckets())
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
        let (site, shared) = (&member.site_id, &member.buckets);
        let needs_member = |it: &&Roles| it.is_fed_between(site) && it.overlaps(&shared.include, &shared.exclude);
        if let Some(roles) = groups.iter().find(needs_member) {
            return Err(roles.refusal(site, is_up(local, site)));
        }
    }
    Ok(())
}

/// Checks that every standby still gets its group's replicated buckets once the site has the `planned` resources.
pub(super) async fn check_selection(local: &LocalSite, planned: &[SiteGroup]) -> Result<(), Error> {
    let current = local.rules.borrow().site_groups(&local.site);
    let is_kept = |old: &SiteGroup| {
        planned.iter().any(|new| new.spec.buckets == old.spec.buckets && new.spec.peers == old.spec.peers)
    };
    if current.iter().all(is_kept) {
        return Ok(());
    }

    let groups = groups_with_roles(local).await?;
    let sharing = members(&local.rules.borrow(), &local.site);
    let links = (local.report)().links;
    for member in sharing {
        let (site, peer) = (&member.site_id, &member.peer);
        let is_cut_off =
            |it: &&Roles| it.is_fed_between(site) && it.is_fed_by(&current, peer) && !it.is_fed_by(planned, peer);
        if let Some(roles) = groups.iter().find(is_cut_off) {
            return Err(roles.refusal(site, is_up(local, site)));
        }

        // A bucket that is in conflict has no link, and a written rule outlasts the exclusion.
        for link in &links {
            let bucket = link.bucket.as_str();
            let is_shared = link.peer == *peer && is_generated(&link.rule);
            let selects = |resources: &[SiteGroup]| resources.iter().any(|it| it.has(peer) && it.selects(bucket));
            let is_left_out = is_shared && selects(&current) && !selects(planned);
            let fences = |it: &&Roles| it.is_fed_between(site) && it.own.buckets().contains(bucket);
            let Some(roles) = groups.iter().find(fences) else { continue };
            if is_left_out && !is_deleted(local, bucket).await {
                return Err(roles.refusal(site, is_up(local, site)));
            }
        }

        // A bucket that is created later would be fenced at the standby too.
        for roles in &groups {
            if !roles.is_fed_between(site) || !roles.is_fed_by(&current, peer) {
                continue;
            }
            for entry in roles.entries_left_out(&current, planned, peer) {
                let has_link = links.iter().any(|link| link.peer == *peer && link.bucket == entry);
                if entry.ends_with('*') || !has_link && is_deleted(local, &entry).await {
                    return Err(roles.refusal(site, is_up(local, site)));
                }
            }
        }
    }
    Ok(())
}

/// Checks that a standby does not need a Peer's grant for a bucket or pattern to receive from the active site.
pub(super) async fn check_revocation(local: &LocalSite, peer: &PeerDoc, bucket: &str) -> Result<(), Error> {
    if peer.inbound.iter().all(|grant| grant.bucket != bucket) {
        return Ok(());
    }
    let site = &peer.site_id;
    let groups = groups_with_roles(local).await?;
    let Some(roles) = groups.iter().find(|it| it.active == *site && it.overlaps(&[bucket.to_owned()], &[])) else {
        return Ok(());
    };
    if !bucket.ends_with('*') && is_deleted(local, bucket).await {
        return Ok(());
    }
    Err(roles.refusal(site, is_up(local, site)))
}

async fn is_deleted(local: &LocalSite, bucket: &str) -> bool {
    matches!(local.store.bucket(bucket).await, Err(store::Error::NoSuchBucket(_)))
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
        if !is_deleted(local, bucket).await {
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
