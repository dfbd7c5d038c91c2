//! Finds what stands in the way of a switch or a forced failover. Pure.
mod message;

pub(super) use message::Obstacle;

use crate::sharing::members::Sharing;
use isthmus_backend::external::Unenforceable;
use isthmus_drill::is_canary;
use isthmus_report::failover::{DEFAULT_GROUP, GroupMember, GroupState, Line};
use isthmus_report::site_replication::{BucketNote, MemberReport, MemberState};
use isthmus_report::verdict::awaits_operator;
use isthmus_report::{Code, LinkReport};
use isthmus_rule::site_replication::is_generated;
use isthmus_rule::{Destination, Resources, Rule};
use isthmus_support::words::some_of;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use storage_object::site_roles::{Amendment, Group, Local, Patterns, Role, SILENCE_MIN};

/// Writes are held only once every link is within this lag, which keeps the pause short.
const LAG_MAX_SECONDS: f64 = 2.0;
/// A switch throttles clients only up to this lag. A longer backlog would outlast it anyway.
const THROTTLED_LAG_MAX_SECONDS: f64 = 60.0;
/// The longest delay of a throttled write, which stays well below the timeouts of clients.
const DELAY_MAX_SECONDS: f64 = 4.0;
/// The most buckets that a remedy names.
const SKIPS_MAX: usize = 10;

/// Returns why a peer's consent does not match this site's, and the command that fixes it. `needs_fence` says that the
/// peer is on an external store.
pub(super) fn disagreement(
    name: &str,
    own: &Group,
    site: &str,
    theirs: Option<&Group>,
    needs_fence: bool,
) -> Option<String> {
    let mut others = own.consent.peers.clone();
    others.insert(own.site.clone());
    others.remove(site);
    let what = match theirs {
        None => "has not allowed failovers",
        Some(theirs) if theirs.buckets() != own.buckets() => "has other buckets in the group",
        Some(theirs) if theirs.consent.peers != others => "has other members in the group",
        Some(_) => return None,
    };
    let list = |items: &BTreeSet<String>, separator: &str| Vec::from_iter(items.iter().cloned()).join(separator);
    let Patterns { include, exclude } = own.buckets();
    let mut command = format!("isthmus failover allow {} --include '{}'", list(&others, " "), list(include, ","));
    if !exclude.is_empty() {
        command += &format!(" --exclude '{}'", list(exclude, ","));
    }
    // A site that has the group keeps the fence that it has chosen.
    if needs_fence && theirs.is_none() {
        command += " --fence LoadBalancer";
    }
    Some(format!("{site} {what}; to match {}, run there: {}", own.site, for_group(&command, name)))
}

/// Makes a command select a group.
pub(super) fn for_group(command: &str, name: &str) -> String {
    if name == DEFAULT_GROUP { command.into() } else { format!("{command} --group {name}") }
}

/// Whether two members have different terms, and neither adopts the other's because their buckets differ.
pub(super) fn disagree_on_roles(own: &Group, theirs: &Group) -> bool {
    let later = if own.term > theirs.term { own } else { theirs };
    own.term != theirs.term && later.term.active.is_some() && own.buckets() != theirs.buckets()
}

/// Returns the warning that a forced failover covered other buckets than this site has in the group.
pub(super) fn limited(name: &str, own: &Group) -> String {
    let list = |items: &BTreeSet<String>| Vec::from_iter(items.iter().cloned()).join(",");
    let Patterns { include, exclude } = own.buckets();
    let mut command = format!("isthmus failover allow --include '{}'", list(include));
    if !exclude.is_empty() {
        command += &format!(" --exclude '{}'", list(exclude));
    }
    format!(
        "a failover was forced for other buckets than this site has in the group, so the roles apply only to those in both \
         lists; to match them, run `{}`",
        for_group(&command, name)
    )
}

/// Names the members that do not confirm their starts although another one does.
pub(super) fn unconfirming(name: &str, members: &[GroupMember]) -> Vec<String> {
    let Some(model) = members.iter().find(|member| member.confirms_start == Some(true)) else { return Vec::new() };
    let command = for_group("isthmus failover allow --confirm-start", name);
    let describe = |GroupMember { site, .. }: &GroupMember| {
        format!("{site} does not confirm its starts, unlike {}; run at {site}: `{command}`", model.site)
    };
    members.iter().filter(|member| member.confirms_start == Some(false)).map(describe).collect()
}

/// Says that a group's resource asks for bucket policies which cannot work, and how to do without them.
pub(super) fn useless_fence(name: &str, why: &Unenforceable) -> String {
    // `isthmus failover allow` refuses such a fence, and does not edit the resources that others have written.
    format!("the fence BucketPolicy cannot work, because {why}; set spec.fence of FailoverGroup {name} to LoadBalancer")
}

/// Lists the members that a site must hear from, because it has lost its state or the outcome of a switch.
pub(super) fn awaited(group: &Group) -> Vec<String> {
    let fence = group.switch.iter().filter(|switch| switch.is_fenced && switch.coordinator != group.site);
    let sites = BTreeSet::from_iter(group.unheard.iter().chain(fence.map(|switch| &switch.coordinator)));
    sites.into_iter().cloned().collect()
}

/// Returns why this site would turn clients away even as the active site. `of_store` is what its health URL says apart from
/// the role.
pub(super) fn obstacle_to_serving(
    own: &Group,
    role: Role,
    local: Option<&Local>,
    of_store: Option<GroupState>,
) -> Option<GroupState> {
    // No confirmation helps a store that cannot write.
    if of_store == Some(GroupState::ReadOnly) {
        return of_store;
    }
    let is_unconfirmed = role == Role::Unconfirmed;
    if is_unconfirmed && !awaited(own).is_empty() {
        return Some(GroupState::Unconfirmed);
    }
    if own.is_reconciling() {
        return Some(GroupState::Reconciling);
    }
    if is_unconfirmed {
        return Some(match local {
            Some(Local { pause: Some(_), .. }) => GroupState::Paused,
            Some(Local { confirms_start: true, .. }) => GroupState::Unconfirmed,
            _ => GroupState::Starting,
        });
    }

    // The health URL is about the whole site, and a smaller group may not have the bucket of the synchronous rule.
    of_store.filter(|state| *state != GroupState::NoSynchronousPeer || own.buckets().contains("*"))
}

/// If this site is waiting for missing writes, returns a message that says so and names the command to serve without them.
pub(super) fn confirmable(name: &str, own: &Group, local: &Local, is_resyncing: bool) -> Option<String> {
    let awaited = local.awaited(own).join(", ");
    let (what, command) = if !awaited.is_empty() {
        let what = format!(
            "lacks writes of {awaited}, so listings and reads of missing keys get 503; to serve without those writes"
        );
        (what, "isthmus failover confirm")
    } else if is_resyncing {
        let what = "is resyncing, so listings get 503; wait for that to end, or to allow incomplete ones";
        (what.to_owned(), "isthmus failover confirm --accept-incomplete")
    } else {
        return None;
    };
    Some(format!("this site {what}, run `{}`", for_group(command, name)))
}

/// Returns advice on how a switch to `to` can continue although `site` is unreachable.
pub(super) fn advice_for_unreachable(own: &Group, to: Option<&str>, site: &str) -> String {
    match (to, own.term.active.as_deref()) {
        (None, _) => format!("If {site} is lost, add --lost {site}"),
        (Some(to), _) if to == site => format!("Start or reconnect {site} first"),
        (Some(_), Some(active)) if active != site => format!("To leave out this standby, add --without {site}"),
        (Some(to), _) => format!("If {site} is lost, run at {to}: isthmus failover force --lost {site}"),
    }
}

/// Returns why a failover without the `lost` sites must not be forced.
pub(super) fn obstacle_to_forcing(
    name: &str,
    own: &Group,
    lost: &BTreeSet<String>,
    answering: &[GroupMember],
) -> Option<String> {
    let answers = |site: &String| answering.iter().any(|member| member.site == *site);
    let coordinator = own.switch.as_ref().map(|switch| &switch.coordinator);
    let mut members = BTreeSet::from_iter(own.consent.peers.iter().chain(&own.term.active).chain(coordinator).cloned());
    members.remove(&own.site);

    if lost.is_empty() {
        Some("name the lost sites with --lost".into())
    } else if let Some(site) = lost.difference(&members).next() {
        Some(format!("{site} is not another member of the group"))
    } else if let Some(member) = answering.iter().find(|member| lost.contains(&member.site)) {
        Some(still_running(name, own, member))
    } else if let Some(site) = members.difference(lost).find(|site| !answers(site)) {
        Some(format!("{site} is unreachable too; if it is lost too, add --lost {site}"))
    } else {
        let active = own.term.active.as_ref().filter(|site| answers(site))?;
        Some(format!("the active site {active} still answers; run the command there"))
    }
}

/// Returns why a member that may accept writes, and does not answer, cannot be taken for lost yet.
///
/// A site doubts its role after a pause of [`SILENCE_MIN`]. Waiting for that long ensures that no failover fits into a pause
/// which the site would ignore.
pub(super) fn obstacle_to_declaring_lost(
    name: &str,
    own: &Group,
    member: &GroupMember,
    silence: Duration,
) -> Option<String> {
    let site = &member.site;
    let cannot_write = matches!(member.obstacle, Some(GroupState::Full | GroupState::ReadOnly));
    match member.line {
        _ if cannot_write => None,
        Line::Lost if silence >= SILENCE_MIN => None,
        Line::Lost => Some(format!("{site} has been silent for less than {} s; try again", SILENCE_MIN.as_secs())),
        Line::Relayed => {
            Some(format!("another member still hears from {site}; repair the connection, or stop {site} first"))
        }
        Line::Incoming | Line::Connected | Line::Outgoing => Some(still_running(name, own, member)),
    }
}

/// Returns advice on what to do instead of forcing a failover without a member that is still running.
fn still_running(name: &str, own: &Group, GroupMember { site, line, .. }: &GroupMember) -> String {
    let command = for_group(&format!("isthmus failover switch {}", own.site), name);
    let switch = &*format!("use `{command}`, which loses nothing");
    let (sign, remedy) = match line {
        Line::Incoming => ("still connects to this site", switch),
        Line::Outgoing => ("still answers, but cannot connect to this site", "repair that connection"),
        _ => ("still answers", switch),
    };
    format!("{site} {sign}; {remedy}, or stop {site} first")
}

/// Says why the site turns clients away after a forced failover, if it does. `delay` is what has failed last.
pub(super) fn reconciling(name: &str, own: &Group, delay: Option<&str>) -> Option<String> {
    let active = own.term.active.as_ref().unwrap_or(&own.site);
    let lost = Vec::from_iter(own.term.lost.keys().cloned()).join(",");
    let what = match delay {
        _ if !own.is_collecting() => format!("{active} has covered its late writes; see `isthmus status` at both"),
        None => format!("it has what the other survivors hold of {lost}"),
        Some(why) => format!(
            "it has what the other survivors hold of {lost}: {why}; to go on without one, stop it, and add it to this \
             command at {active}: isthmus failover force --group {name} --lost {lost}"
        ),
    };
    own.is_reconciling().then(|| format!("this site takes no clients until {what}"))
}

/// Names the buckets of which the Site's rules do not send every write to the bucket of the same name at `peer`.
/// A bucket without any rule is no obstacle if site replication leaves it out, and only a temporary one if that will add a rule.
pub(super) fn unreplicated(
    set: &Resources,
    site: &str,
    peer: &str,
    buckets: &[&String],
    sharing: impl Fn(&str) -> Sharing,
) -> Option<Obstacle> {
    let mut rules: HashMap<&str, Vec<(&Rule, &Destination)>> = HashMap::new();
    for (rule, to) in set.links_of(site).filter(|(rule, to)| to.peer == peer && !rule.is_import()) {
        rules.entry(&rule.bucket).or_default().push((rule, to));
    }
    let is_whole = |bucket: &str| {
        let of_bucket = || rules.get(bucket).into_iter().flatten();
        let unfiltered = of_bucket().filter(|(rule, _)| rule.filter.prefix.is_empty() && rule.filter.tags.is_empty());
        let Some(lowest) = unfiltered.map(|(rule, _)| rule.priority).max() else { return false };
        of_bucket().filter(|(rule, _)| rule.priority >= lowest).all(|(rule, to)| {
            let sent = rule.replicate;
            to.bucket == bucket && sent.delete_markers && sent.existing_objects && sent.tags && sent.object_lock
        })
    };
    let without_rule = |bucket: &str| (!rules.contains_key(bucket)).then(|| sharing(bucket));
    let is_lacking = |bucket: &&str| !is_whole(bucket) && without_rule(bucket) != Some(Sharing::Excluded);
    let lacking = Vec::from_iter(buckets.iter().map(|bucket| bucket.as_str()).filter(is_lacking));
    if lacking.is_empty() {
        return None;
    }
    if let Some(bucket) = lacking.iter().find(|bucket| without_rule(bucket) == Some(Sharing::InConflict)) {
        let conflict = Obstacle::new(format!("{bucket} is in conflict with {peer}")).see("isthmus status");
        return Some(conflict.or_skip(bucket).lasting());
    }

    let (names, skipped) = (some_of(&lacking, ", "), lacking[..lacking.len().min(SKIPS_MAX)].join(","));
    let obstacle =
        Obstacle::new(format!("these buckets are not replicated to {peer} in full: {names}; replicate them"));
    let will_get_rules = lacking.iter().all(|bucket| without_rule(bucket) == Some(Sharing::Selected));
    Some(obstacle.or_skip(&skipped).lasting_if(!will_get_rules))
}

/// Returns why the links to `peer` are not nearly caught up or, with `must_be_empty`, have not delivered everything.
pub(super) fn backlog(links: &[LinkReport], buckets: &Patterns, peer: &str, must_be_empty: bool) -> Option<Obstacle> {
    // A link that a drill has cut must not hold up the switch of other buckets.
    let matters =
        |link: &&LinkReport| !is_canary(&link.bucket) || link.is_running() || buckets.include.contains(&link.bucket);
    let selected = links.iter().filter(|link| link.peer == peer && !link.is_import && buckets.contains(&link.bucket));
    selected.filter(matters).find_map(|link| {
        let what = if let Some(why) = awaits_operator(link) {
            return Some(Obstacle::new(why).or_skip(&link.bucket).lasting());
        } else if let Some(condition) = link.conditions.first() {
            let why = format!("the link of rule {} to {peer} is not ready: {}", link.rule, condition.message);
            // Site replication creates the bucket and the grant that a new link of its own lacks.
            let lasts = condition.holds && !is_generated(&link.rule);
            return Some(Obstacle::new(why).or_skip(&link.bucket).lasting_if(lasts));
        } else if link.lag_seconds.is_none() || link.compares {
            "has an unknown backlog"
        } else if must_be_empty && link.backlog_versions != Some(0) || link.lag_seconds > Some(LAG_MAX_SECONDS) {
            "has a backlog"
        } else {
            return None;
        };
        let obstacle = Obstacle::new(format!("the link of rule {} to {peer} {what}", link.rule));
        Some(obstacle.see("isthmus rule backlog").or_skip(&link.bucket))
    })
}

/// Returns what slows clients down, if they write faster than the links to `peers` send. Those would never catch up otherwise.
pub(super) fn throttle(group: &str, links: &[LinkReport], buckets: &Patterns, peers: &[String]) -> Vec<Amendment> {
    let selected = links.iter().filter(|it| peers.contains(&it.peer) && !it.is_import && buckets.contains(&it.bucket));
    let moving = selected.filter(|it| it.is_running() && !Code::VersionsParked.affects(it));
    let lagging = moving.filter(|link| link.lag_seconds >= Some(LAG_MAX_SECONDS));
    let Some(lag) = lagging.clone().filter_map(|link| link.lag_seconds).reduce(f64::max) else { return Vec::new() };
    let hold = Amendment::Hold { group: group.into(), buckets: lagging.map(|link| link.bucket.clone()).collect() };
    let delay = Amendment::Throttle { group: group.into(), delay: Duration::from_secs_f64(lag.min(DELAY_MAX_SECONDS)) };
    if lag < THROTTLED_LAG_MAX_SECONDS { vec![hold, delay] } else { vec![hold] }
}

/// Returns why a member of a SiteReplication may lack this site's buckets, settings or accounts.
pub(super) fn settings(member: &MemberReport, buckets: &Patterns) -> Option<Obstacle> {
    let peer = &member.peer;
    if member.state != MemberState::Ready {
        let obstacle = Obstacle::new(format!("site replication with {peer} is not ready")).see("isthmus status");
        let lasts = matches!(member.state, MemberState::Suspended | MemberState::Unsupported);
        return Some(obstacle.lasting_if(lasts));
    }
    let is_selected = |note: &&BucketNote| buckets.contains(&note.bucket);
    let differs = |BucketNote { bucket, message, .. }: &BucketNote| {
        Obstacle::new(format!("bucket {bucket} differs at {peer}: {message}")).or_skip(bucket)
    };
    if let Some(conflict) = member.all_conflicts().find(is_selected) {
        return Some(differs(conflict).lasting());
    }
    if let Some(pending) = member.pending.iter().find(is_selected) {
        return Some(differs(pending));
    }
    let is_late = member.accounts_lag_seconds.is_none_or(|lag| lag > LAG_MAX_SECONDS);
    (member.agreed().accounts && is_late)
        .then(|| Obstacle::new(format!("the accounts may differ at {peer}")).see("isthmus status"))
}
