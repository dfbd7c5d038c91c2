//! The `isthmus failover` commands that show and move the active role.
use super::late_writes::LateArgs;
use super::surprises;
use crate::RequestArgs;
use crate::failover::drill::millis;
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::shared::resource::OnePeer;
use crate::shared::socket::Error;
use isthmus_report::failover::{DEFAULT_GROUP, GroupReport, Role};
use isthmus_support::exit;
use isthmus_support::words::count;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long the site may take to ask its peers, or to write a resource.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait, beyond a switch's timeout, for the new active site to confirm its role.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(clap::Subcommand, Debug)]
pub(crate) enum RoleCommand {
    /// Show which site is active, and the progress of a switch.
    Status {
        /// Show only the failover group with this name.
        #[arg(long, value_name = "NAME")]
        group: Option<String>,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Let peers make this site the active site or a standby.
    Allow {
        /// All other members of the group. Default: the peers that replicate in both directions.
        peers: Vec<String>,
        /// Include only these buckets, or patterns that end in `*`.
        #[arg(long, value_name = "PATTERN")]
        include: Vec<String>,
        /// Leave out these buckets or patterns.
        #[arg(long, value_name = "PATTERN")]
        exclude: Vec<String>,
        /// Take clients after a start only once all members answer, or `failover confirm` is run. This is the default.
        #[arg(long)]
        confirm_start: bool,
        /// While all sites are active, take clients 4 s after a start even if no member answers. A site that was replaced by
        /// force can then be a second active site. This has no effect while one site is active.
        #[arg(long, conflicts_with = "confirm_start")]
        no_confirm_start: bool,
        /// Keep clients away from a standby on an external store only by a load balancer, or also by editing bucket policies.
        #[arg(long, value_name = "HOW", value_parser = ["LoadBalancer", "BucketPolicy"])]
        fence: Option<String>,
        #[command(flatten)]
        at: GroupAtSite,
    },
    /// Let this site serve clients with the role that it has, without waiting for its peers.
    Confirm {
        /// Also stop waiting for data that the site has lost or not received yet. Listings then lack those objects, and a client
        /// that mirrors the site deletes its copies.
        #[arg(long)]
        accept_incomplete: bool,
        #[command(flatten)]
        at: GroupAtSite,
    },
    /// Withdraw this site's consent to switches.
    Deny(GroupAtSite),
    /// Make a peer, or this site, the only active site without losing a write.
    Switch {
        #[command(flatten)]
        peer: OnePeer,
        /// Undo the switch if it takes longer than this.
        #[arg(long, value_parser = millis, default_value = "30s")]
        timeout: u64,
        /// Let synchronous rules continue without the old active site until the next switch, so that it can be stopped.
        #[arg(long)]
        maintenance: bool,
        /// Do not wait for this standby, because it is down.
        #[arg(long, value_name = "SITE")]
        without: Vec<String>,
        /// Do not wait for these buckets, or patterns that end in `*`. What they have not replicated is missing afterwards.
        #[arg(long, value_name = "BUCKET", value_delimiter = ',')]
        skip: Vec<String>,
        /// Refuse the switch if deleted objects would reappear, or the new site lacks a setting such as a notification.
        #[arg(long)]
        strict: bool,
        #[command(flatten)]
        group: GroupName,
    },
    /// Make this site active after another one was lost. Writes that it had not sent are missing.
    Force {
        /// Go on without this site. Name every member that is unreachable.
        #[arg(long, value_name = "SITE", required = true)]
        lost: Vec<String>,
        #[command(flatten)]
        at: GroupAtSite,
    },
    /// Let every site accept writes again.
    ActiveActive {
        /// Do not wait for these buckets, or patterns that end in `*`. What they have not replicated is missing afterwards.
        #[arg(long, value_name = "BUCKET", value_delimiter = ',', conflicts_with = "lost")]
        skip: Vec<String>,
        /// Go on without this unreachable site, as `force` does.
        #[arg(long, value_name = "SITE")]
        lost: Vec<String>,
        #[command(flatten)]
        at: GroupAtSite,
    },
    /// List, accept or dismiss the writes that a lost site delivered only after a forced failover.
    LateWrites {
        #[command(flatten)]
        args: LateArgs,
        #[command(flatten)]
        at: GroupAtSite,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct GroupName {
    /// Use the failover group with this name.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_GROUP)]
    group: String,
}

#[derive(clap::Args, Debug)]
pub(crate) struct GroupAtSite {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    request: RequestArgs,
}

impl RoleCommand {
    pub async fn run(self) -> Result<u8, Error> {
        match self {
            Self::Status { group, request } => status(&request, group.as_deref()).await,
            Self::Allow { peers, include, exclude, confirm_start, no_confirm_start, fence, at } => {
                let GroupAtSite { group: GroupName { group }, request } = at;
                let [peers, include, exclude] = [peers, include, exclude].map(|list| list.join(","));
                let mut query =
                    vec![("group", &*group), ("peers", &*peers), ("include", &*include), ("exclude", &*exclude)];
                query.extend(
                    (confirm_start || no_confirm_start).then_some(("confirm_start", bool_parameter(confirm_start))),
                );
                query.extend(fence.as_deref().map(|fence| ("fence", fence)));
                let place =
                    call(&request.socket, api::ALLOW_FAILOVER).query(&query).within(START_TIMEOUT).send().await?;
                if no_confirm_start {
                    eprintln!("NOTE  --no-confirm-start applies only while all sites are active");
                }
                let peers = find(&request, &group).await?.unwrap_or_default().peers.join(", ");
                Ok(output::done(request.output, &format!("{peers} may switch the roles of group {group} ({place})")))
            }
            Self::Confirm { accept_incomplete, at: GroupAtSite { group: GroupName { group }, request } } => {
                let mut query = vec![("group", &*group)];
                query.extend(accept_incomplete.then_some(("accept_incomplete", "true")));
                let confirm = call(&request.socket, api::CONFIRM_ROLE).query(&query);
                let report: GroupReport = confirm.within(START_TIMEOUT).send().await?;
                if report.group.is_empty() {
                    output::data_or(request.output, &report, || {
                        say!("CONFIRMED  site {} answers clients with the data that it has", report.site);
                    });
                    return Ok(exit::OK);
                }
                let (verdict, code) = if report.role == Role::Unconfirmed {
                    ("UNCONFIRMED", exit::DEGRADED)
                } else {
                    ("CONFIRMED", exit::OK)
                };
                show(&request, verdict, &report);
                Ok(code)
            }
            Self::Deny(GroupAtSite { group: GroupName { group }, request }) => {
                let pending = find(&request, &group).await?.map_or(0, |report| report.late_writes.pending);
                let remove = call(&request.socket, api::DENY_FAILOVER).query(&[("group", &*group)]);
                let place = remove.within(START_TIMEOUT).send().await?;
                if pending > 0 {
                    let number = count(pending, "late write");
                    eprintln!("WARNING  without the group, this site no longer lists {number}, and lets them expire");
                }
                // Listing the groups applies the removal to the store, from which peers learn of it.
                _ = find(&request, &group).await;
                Ok(output::done(request.output, &format!("removed {place}")))
            }
            Self::Switch { peer, timeout, maintenance, without, skip, strict, group: GroupName { group } } => {
                consent(&peer.request, &group).await?;
                let objects_differ = surprises::check(&peer.request, &group, &peer.name, strict).await?;
                surprises::warn_of_options(&skip, maintenance);
                let [without, skip] = [without, skip].map(|list| list.join(","));
                let mut query =
                    vec![("to", &*peer.name), ("without", &*without), ("maintenance", bool_parameter(maintenance))];
                query.extend(skipped_buckets_parameter(&skip));
                let code = switch(&peer.request, &group, query, timeout).await?;
                Ok(if objects_differ { code.max(exit::DEGRADED) } else { code })
            }
            Self::ActiveActive { skip, lost, at: GroupAtSite { group, request } } if lost.is_empty() => {
                consent(&request, &group.group).await?;
                surprises::warn_of_options(&skip, false);
                let skip = skip.join(",");
                let mut query = vec![("to", "*")];
                query.extend(skipped_buckets_parameter(&skip));
                switch(&request, &group.group, query, isthmus_report::failover::DEFAULT_TIMEOUT_MILLIS).await
            }
            Self::ActiveActive { lost, at, .. } => force(&at.request, &at.group.group, &lost.join(","), true).await,
            Self::Force { lost, at } => force(&at.request, &at.group.group, &lost.join(","), false).await,
            Self::LateWrites { args, at } => {
                // The default group has the late deletes even if it is not declared, but is listed only while some are pending.
                let group = &at.group.group;
                let report = if group == DEFAULT_GROUP {
                    let found = find(&at.request, group).await?;
                    found.unwrap_or_else(|| GroupReport { group: group.clone(), ..GroupReport::default() })
                } else {
                    require_group(&at.request, group).await?
                };
                args.run(&at.request, &report).await
            }
        }
    }
}

fn bool_parameter(is_on: bool) -> &'static str {
    if is_on { "true" } else { "false" }
}

/// Returns the parameter for skipped buckets, if there are any.
fn skipped_buckets_parameter(buckets: &str) -> Option<(&str, &str)> {
    (!buckets.is_empty()).then_some(("skip", buckets))
}

async fn find(request: &RequestArgs, group: &str) -> Result<Option<GroupReport>, Error> {
    Ok(call(&request.socket, api::LIST_FAILOVER_GROUPS).send().await?.into_iter().find(|report| report.group == group))
}

async fn require_group(request: &RequestArgs, group: &str) -> Result<GroupReport, Error> {
    find(request, group).await?.ok_or_else(|| Error::refused(format!("failover group {group:?} not found")))
}

/// Returns the steps that a plan needs first because of this site's roles. A standby sees only what it has to send itself.
pub(super) async fn first_steps(request: &RequestArgs) -> Vec<String> {
    let mut steps = Vec::new();
    for report in call(&request.socket, api::LIST_FAILOVER_GROUPS).send().await.unwrap_or_default() {
        let GroupReport { group, site, .. } = &report;
        if let Some(active) = report.active_site.as_ref().filter(|active| *active != site && group == DEFAULT_GROUP) {
            steps.push(format!(
                "this site is a standby: run this command at {active} to see what the loss of the active site would cost"
            ));
        }
        if !report.confirms_start {
            steps.push(format!(
                "if this site is replaced by force and restarts while it is cut off, both sites are active; to prevent that: \
                 isthmus failover allow {} --confirm-start --group {group}",
                report.peers.join(" ")
            ));
        }
    }
    let teams = call(&request.socket, api::GET_TEAMS).send().await.unwrap_or_default();
    if teams.buckets.iter().any(|bucket| bucket.follows_failover) {
        steps.push("check that each BucketClass's endpoint.url can reach the peer; this plan does not".into());
    }
    steps
}

/// Creates the default group if it is missing. Whoever starts a failover consents to it.
async fn consent(request: &RequestArgs, group: &str) -> Result<(), Error> {
    // A group without members is listed only for its late deletes.
    let is_implicit = |report: GroupReport| report.members.is_empty() && report.problems.is_empty();
    if group == DEFAULT_GROUP && find(request, group).await?.is_none_or(is_implicit) {
        let place = call(&request.socket, api::ALLOW_FAILOVER).within(START_TIMEOUT).send().await?;
        eprintln!("Created failover group {group} for all buckets ({place}).");
    }
    Ok(())
}

fn show(request: &RequestArgs, verdict: &str, report: &GroupReport) {
    output::data_or(request.output, report, || {
        say!("{verdict}  {}", report.summary());
        report.switch.iter().for_each(|step| say!("RUNNING  {step}"));
        report.problems.iter().for_each(|problem| say!("WARNING  {}", crate::shared::target::hinted(problem)));
        report.notes.iter().for_each(|note| say!("NOTE  {}", crate::shared::target::hinted(note)));
    });
}

async fn status(request: &RequestArgs, group: Option<&str>) -> Result<u8, Error> {
    let reports = match group {
        Some(group) => vec![require_group(request, group).await?],
        None => call(&request.socket, api::LIST_FAILOVER_GROUPS).send().await?,
    };
    if request.output.is_data() {
        output::data(request.output, &reports);
    } else if reports.is_empty() {
        say!("ACTIVE  this site is in no failover group, and accepts all writes");
    } else {
        reports.iter().for_each(|report| show(request, &report.role.name().to_uppercase(), report));
    }
    let is_fine = |report: &GroupReport| report.problems.is_empty() && report.role != Role::Unconfirmed;
    Ok(if reports.iter().all(is_fine) { exit::OK } else { exit::DEGRADED })
}

/// Prints a group once `verdict` has one for it, or the time is up. The site may restart meanwhile. `is_shared` says
/// that all sites are to become active, which ends a group that has no resource.
async fn follow(
    request: &RequestArgs,
    group: &str,
    limit: Duration,
    is_shared: bool,
    verdict: impl Fn(&GroupReport) -> Option<(&'static str, u8)>,
) -> Result<u8, Error> {
    let deadline = Instant::now() + limit;
    loop {
        let is_late = Instant::now() >= deadline;
        let found = find(request, group).await;
        output::progress("");
        match found {
            Ok(Some(report)) => {
                if let Some((word, code)) = verdict(&report).or(is_late.then_some(("PENDING", exit::UNKNOWN))) {
                    show(request, word, &report);
                    return Ok(code);
                }
                output::progress(report.switch.as_deref().unwrap_or("waiting for the active site to confirm its role"));
            }
            Ok(None) if !is_shared => return Err(Error::refused(format!("group {group} was removed meanwhile"))),
            Ok(None) => {
                return Ok(output::done(request.output, &format!("group {group} no longer exists at this site")));
            }
            Err(error) if is_late => return Err(error),
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}

async fn switch(
    request: &RequestArgs,
    group: &str,
    options: Vec<(&str, &str)>,
    timeout_millis: u64,
) -> Result<u8, Error> {
    let is_shared = options.contains(&("to", "*"));
    let timeout = timeout_millis.to_string();
    let query = [vec![("group", group), ("timeout_millis", &*timeout)], options].concat();
    let id = call(&request.socket, api::START_SWITCH).query(&query).within(START_TIMEOUT).send().await?;
    let verdict = |report: &GroupReport| switch_verdict(report, id);
    follow(request, group, Duration::from_millis(timeout_millis) + SETTLE_TIMEOUT, is_shared, verdict).await
}

/// Returns the keyword and exit code of a switch, once it has ended.
fn switch_verdict(report: &GroupReport, id: u64) -> Option<(&'static str, u8)> {
    let ended = report.outcome(id)?;
    Some(match ended.undone {
        Some(_) => ("UNDONE", exit::DEGRADED),
        // Another operator has moved the role again.
        None if ended.to != report.active_site => ("SUPERSEDED", exit::DEGRADED),
        None if report.switch.is_some() => return None,
        None => ("SWITCHED", exit::OK),
    })
}

async fn force(request: &RequestArgs, group: &str, lost: &str, is_shared: bool) -> Result<u8, Error> {
    consent(request, group).await?;
    let query = [("group", group), ("lost", lost), ("active_active", bool_parameter(is_shared))];
    let forced = call(&request.socket, api::FORCE_FAILOVER).query(&query).within(START_TIMEOUT).send().await?;
    let verdict = |report: &GroupReport| match report.role {
        Role::Standby => Some(("SUPERSEDED", exit::DEGRADED)),
        Role::Active if report.active_site.is_none() != is_shared => Some(("SUPERSEDED", exit::DEGRADED)),
        Role::Active if report.is_settled => Some(("FORCED", exit::OK)),
        _ => None,
    };
    let code = follow(request, group, SETTLE_TIMEOUT, is_shared, verdict).await?;
    if !forced.restores.is_empty() {
        eprintln!(
            "WARNING  these buckets were not replicated in order, so a backup or table in them may refer to missing files.\n\
             For such a bucket, hide what {lost} wrote after its last complete time. Those writes become late writes, and what\n\
             clients write here stays. Without --yes, the command shows its plan:"
        );
        for line in &forced.restores {
            // Release 0.3 may add a comment.
            let (command, comment) = line.split_at(line.find("  #").unwrap_or(line.len()));
            eprintln!("  {command}{}{comment}", crate::shared::target::option_for(&request.socket));
        }
    }
    Ok(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_succeeds_only_while_its_target_is_the_active_site() {
        let verdict = |active: &str, switch: Option<&str>| {
            let ended = serde_json::json!([{"id": 7, "to": "ams"}]);
            let report =
                serde_json::json!({"active_site": active, "is_settled": true, "switch": switch, "ended": ended});
            switch_verdict(&serde_json::from_value(report).unwrap(), 7)
        };
        assert_eq!(verdict("ams", None), Some(("SWITCHED", exit::OK)));
        assert_eq!(verdict("ams", Some("switching to fra")), None);
        assert_eq!(verdict("fra", None), Some(("SUPERSEDED", exit::DEGRADED)));
    }
}
