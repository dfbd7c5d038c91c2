//! `isthmus rule`: lists, changes, watches and controls replication rules.
pub mod backlog;
pub mod conflicts;
pub mod lag;
pub mod release;
pub mod retry;
pub mod suspend;
pub mod verify;

use super::replicate::options::ordering_value;
use super::{RequestArgs, replicate};
use crate::shared::client::{api, call, fresh_status};
use crate::shared::output;
use crate::shared::resource::{self, CHANGE_TIMEOUT, Listed, OneRule, Switch, for_rule};
use crate::shared::socket::Error;
use crate::shared::watch::WatchedArgs;
use isthmus_report::{Kind, LinkReport};
use isthmus_support::exit;
use std::collections::HashMap;

#[derive(clap::Subcommand, Debug)]
pub(super) enum RuleCommand {
    /// List the rules, with their buckets, peers and states.
    List(RequestArgs),
    /// Print a rule, and who manages it.
    Show(OneRule),
    /// Replicate a bucket, as `isthmus replicate` does.
    Add(replicate::Args),
    /// Change a rule's lag objective, bandwidth limit, ordering or scope at this site.
    Set {
        #[command(flatten)]
        rule: OneRule,
        #[command(flatten)]
        settings: Settings,
    },
    /// Remove a rule at this site. Objects and the peer's own rule are kept.
    Remove(OneRule),
    /// Pause a rule; changes are queued.
    #[command(alias = "pause")]
    Suspend(Links),
    /// Resume a suspended rule.
    Resume(Links),
    /// Show the replication lag of each link, worst first.
    #[command(after_help = "WRITTEN is the object data that the link has delivered, and SENT is what it sent after \
                            compression and deltas. Both start from zero whenever the link starts. SENT is not counted \
                            for imports and external S3 targets.")]
    Lag(WatchedArgs),
    /// Show what is waiting to replicate, including failed versions.
    Backlog(backlog::Args),
    /// List concurrent writes to the same key at different sites.
    Conflicts(conflicts::Args),
    /// Retry failed and parked versions now.
    Retry(retry::Args),
    /// Let an ordered rule go on without the version that it waits for. The replica is not consistent until that arrives.
    Skip {
        #[command(flatten)]
        links: Links,
        /// Skip the versions of this object key. Default: the oldest version that has not arrived, and all failed ones.
        #[arg(long)]
        key: Option<String>,
        /// Skip only this version.
        #[arg(long, value_name = "VERSION ID", requires = "key")]
        version: Option<String>,
    },
    /// Let a migration delete the versions that have vanished from its old store.
    Release(release::Args),
    /// Compare a rule's bucket with its peers, and list or repair the differences.
    Verify(verify::Args),
}

#[derive(clap::Args, Debug)]
#[group(required = true)]
pub(super) struct Settings {
    /// Set the highest acceptable lag, such as 5m. An empty value removes it.
    #[arg(long, value_name = "DURATION")]
    rpo: Option<String>,
    /// Send at most this many bytes per second, such as 10Mi. An empty value removes the limit.
    #[arg(long, value_name = "BYTES", value_parser = crate::shared::resource::rate)]
    bandwidth_limit: Option<String>,
    /// Replicate only the keys with this prefix. An empty value selects all keys.
    #[arg(long)]
    prefix: Option<String>,
    /// Choose whether delete markers are replicated.
    #[arg(long, value_enum, value_name = "STATE")]
    delete_markers: Option<Switch>,
    /// Give up commit order with `none`, so that a large object delays no other. With auto, the rule follows its site.
    #[arg(long, value_parser = ["commit-order", "none", "auto"])]
    ordering: Option<String>,
    /// Choose whether the versions of all sites are sent, including those missed so far, or only this site's own. Alone, this
    /// also edits a rule that was written by hand.
    #[arg(long, value_name = "VERSIONS", value_parser = ["all", "own"])]
    forward: Option<String>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Links {
    #[command(flatten)]
    rule: OneRule,
    /// Select only the link to this peer.
    #[arg(long)]
    peer: Option<String>,
}

impl RuleCommand {
    pub async fn run(self) -> Result<u8, Error> {
        let select = |Links { rule, peer }| suspend::Selection { request: rule.request, rule: Some(rule.name), peer };
        Ok(match self {
            Self::List(request) => list(&request).await?,
            Self::Show(rule) => {
                run_for_rule(&rule, async |request, name| resource::show(request, Kind::Rule, name).await).await?
            }
            Self::Add(args) => replicate::run(&args).await,
            Self::Set { rule, settings } => {
                run_for_rule(&rule, async |request, name| set(request, name, &settings).await).await?
            }
            Self::Remove(rule) => run_for_rule(&rule, remove).await?,
            Self::Suspend(links) => suspend::suspend(&select(links)).await,
            Self::Resume(links) => suspend::resume(&select(links)).await,
            Self::Lag(args) => args.watch.run(async || lag::run(&args.request).await).await,
            Self::Backlog(args) => args.watch.run(async || backlog::run(&args).await).await,
            Self::Conflicts(args) => conflicts::run(&args).await,
            Self::Retry(args) => retry::run(&args).await,
            Self::Skip { links: Links { rule, peer }, key, version } => {
                let given = [("peer", peer), ("key", key), ("version", version)];
                run_for_rule(&rule, async |request, name| skip(request, name, &given).await).await?
            }
            Self::Release(args) => release::run(&args).await,
            Self::Verify(args) => verify::run(&args).await,
        })
    }
}

async fn run_for_rule(
    rule: &OneRule,
    command: impl AsyncFn(&RequestArgs, &str) -> Result<u8, Error>,
) -> Result<u8, Error> {
    for_rule(&rule.request.socket, &rule.name, async |name| command(&rule.request, name).await).await
}

async fn set(request: &RequestArgs, name: &str, settings: &Settings) -> Result<u8, Error> {
    let Settings { rpo, bandwidth_limit, prefix, delete_markers, ordering, forward } = settings;
    let bandwidth_limit = &bandwidth_limit.as_ref().map(|limit| limit.replace("none", ""));
    let markers = &delete_markers.map(|switch| (switch == Switch::On).to_string());
    let given = [("rpo", rpo), ("bandwidth_limit", bandwidth_limit), ("prefix", prefix), ("delete_markers", markers)];
    let mut query = vec![("name", name)];
    query.extend(given.into_iter().filter_map(|(setting, value)| Some((setting, value.as_deref()?))));
    query.extend(ordering.as_deref().map(|option| ("ordering", ordering_value(option).unwrap_or_default())));
    query.extend(forward.as_ref().map(|it| ("forward", if it == "all" { "All" } else { "Own" })));
    let place = replicate::change::change_rule(request, &query).await?;
    let code = output::done(request.output, &format!("rule {name} changed in {place}"));
    suspend::warn_of_detours(request).await;
    Ok(code)
}

async fn skip(request: &RequestArgs, name: &str, given: &[(&str, Option<String>)]) -> Result<u8, Error> {
    let mut query = vec![("rule", name)];
    query.extend(given.iter().filter_map(|(option, value)| Some((*option, value.as_deref()?))));
    let report = call(&request.socket, api::SKIP_VERSIONS).query(&query).send().await?;
    let versions = output::count(report.versions, "version");
    output::data_or(request.output, &report, || match report.versions {
        0 => say!("NONE  the rule waits for no such version. Next: isthmus status"),
        _ => say!("SKIPPED  {versions} will be sent later. Until then, the replica is not consistent."),
    });
    Ok(if report.versions == 0 { exit::DEGRADED } else { exit::OK })
}

async fn remove(request: &RequestArgs, name: &str) -> Result<u8, Error> {
    call(&request.socket, api::DELETE_RULE).query(&[("name", name)]).within(CHANGE_TIMEOUT).send().await?;
    let peers = "Peers keep their access, and keep sending until you remove their rules too";
    Ok(output::done(request.output, &format!("rule {name} removed at this site; no objects were deleted. {peers}")))
}

async fn list(request: &RequestArgs) -> Result<u8, Error> {
    let resources = resource::list(&request.socket, Kind::Rule).await?;
    let mut links: HashMap<String, Vec<LinkReport>> = HashMap::new();
    for link in fresh_status(&request.socket).send().await?.links {
        links.entry(link.rule.clone()).or_default().push(link);
    }
    let rules =
        resources.iter().map(|resource| Listed { resource, status: links.remove(&resource.name).unwrap_or_default() });
    let row = |Listed { resource, status: links }: Listed<Vec<LinkReport>>| {
        let link = |link: &LinkReport| {
            format!("{} {} ({})", if link.is_import { "from" } else { "to" }, link.peer, link.state)
        };
        let peers = Vec::from_iter(links.iter().map(link)).join(", ");
        let (bucket, peers) =
            links.first().map_or(("-", "inactive; see isthmus status"), |link| (&link.bucket, &peers));
        [&resource.name, bucket, peers, resource::manager(resource)].map(String::from).to_vec()
    };
    if request.output.is_data() {
        output::data(request.output, &Vec::from_iter(rules));
    } else if resources.is_empty() {
        say!("NONE  this site has no rules. Next: isthmus replicate BUCKET --with PEER");
    } else {
        say!("{}", output::table(&["RULE", "BUCKET", "LINKS", "MANAGED BY"], rules.map(row).collect()));
    }
    Ok(exit::OK)
}
