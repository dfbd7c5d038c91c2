//! `isthmus peer invite`, `isthmus peer join` and `isthmus peer remove`: connect two sites as peers, or disconnect them. The running
//! sites do the work (`setup/joining.rs`).
use crate::RequestArgs;
use crate::replicate::all;
use crate::replicate::options::SiteOptions;
use crate::shared::client::{api, call};
use crate::shared::output::{self, say_files};
use crate::shared::resource::CHANGE_TIMEOUT;
use crate::shared::socket;
use isthmus_admin::setup::joining::token::TokenContents;
use isthmus_admin::setup::requests::{Invited, Joined, LeaveReport};
use isthmus_admin::setup::site_replication::SiteRequest;
use isthmus_rule::resource::site_replication::{PeerDirection, SitePeer};
use isthmus_support::exit;
use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};
use storage_services::account::{AccountRequest, grants};

/// How long to wait for the connection between two new peers.
const CONNECT_MAX: Duration = Duration::from_secs(15);

/// Arguments of `isthmus peer invite`.
#[derive(clap::Args, Debug)]
pub struct InviteArgs {
    #[command(flatten)]
    request: RequestArgs,
    /// Name of the site to invite, as shown by `isthmus status` there.
    #[arg(value_name = "SITE")]
    site: String,
    /// Tell the invited site to connect to this address [default: advertisedEndpoint in the Site resource].
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    options: SiteOptions,
}

/// Arguments of `isthmus peer join`.
#[derive(clap::Args, Debug)]
pub struct JoinArgs {
    #[command(flatten)]
    request: RequestArgs,
    /// Join token printed by `isthmus peer invite` at the other site.
    #[arg(value_name = "TOKEN")]
    token: String,
    /// Tell the inviting site to connect to this address [default: advertisedEndpoint in the Site resource].
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    options: SiteOptions,
}

/// Arguments of `isthmus peer remove`.
#[derive(clap::Args, Debug)]
pub struct LeaveArgs {
    #[command(flatten)]
    request: RequestArgs,
    /// Name of the peer to remove.
    #[arg(value_name = "PEER")]
    peer: String,
}

/// Returns the request that `--all` makes for the other site, once the running site has checked it. `invited_days` is
/// the recovery window in that site's token.
async fn consent(
    args: &RequestArgs,
    options: &SiteOptions,
    site: &str,
    invited_days: Option<u32>,
) -> Result<Option<SiteRequest>, socket::Error> {
    if let Some(why) = options.objection() {
        return Err(socket::Error::refused(why));
    }
    if !options.all {
        return if options.are_given() { Err(socket::Error::refused("these options need --all")) } else { Ok(None) };
    }
    let mut request = options.request(vec![SitePeer { name: site.into(), direction: PeerDirection::Both }]);
    request.invited_recovery_days = invited_days.filter(|_| options.recovery_window.is_none());
    all::submit(args, &SiteRequest { dry_run: true, on_join: true, ..request.clone() }).await?;
    Ok(Some(request))
}

/// Prints a join token. Exit code: 0 on success, 2 if the site is unreachable, 64 if the request was refused.
pub async fn invite(args: &InviteArgs) -> u8 {
    let consent = or_report!(consent(&args.request, &args.options, &args.site, None).await);
    let address = args.address.as_deref().map(|address| ("address", address));
    let query: Vec<_> = [("site", args.site.as_str())].into_iter().chain(address).collect();
    let mut invited = or_report!(call(&args.request.socket, api::INVITE_SITE).query(&query).send().await);
    let outcome = match consent {
        Some(request) => Some(or_report!(all::submit(&args.request, &SiteRequest { on_join: true, ..request }).await)),
        None => None,
    };
    let recovery_days = outcome.as_ref().and_then(|outcome| outcome.recovery_days);
    invited.token =
        or_report!(TokenContents::with_window(&invited.token, recovery_days).map_err(socket::Error::refused));
    let Invited { site, token, until_millis, endpoint } = &invited;
    if endpoint.contains(".svc:") || endpoint.contains(".svc.cluster.local:") {
        eprintln!(
            "WARNING  {endpoint} resolves only in this Kubernetes cluster. If {site} runs elsewhere, set the chart's \
             peers.host or `isthmus install --address`, and invite it again."
        );
    }
    let head = format!(
        "{site}, which will connect to {endpoint}. The token is valid once, until {}.",
        output::utc(*until_millis)
    );
    if args.request.output.is_data() {
        output::data(args.request.output, &invited);
    } else if let Some(outcome) = outcome {
        say!("INVITED  {head}");
        all::print_resource_notes(&args.request, &outcome);
        say!("Run this at {site}:\n\nisthmus peer join {token} --all{}", all::options_for(&outcome, site));
    } else {
        say!("INVITED  {head} Run this at {site}:\n\nisthmus peer join {token}");
    }
    exit::OK
}

/// Joins another site. Exit code: 0 if joined and connected, 1 if joined but not connected yet, 2 if the local site is
/// not running, 64 if the request was refused.
pub async fn join(args: &JoinArgs) -> u8 {
    let TokenContents { token, recovery_days } =
        or_report!(TokenContents::read(&args.token).map_err(socket::Error::refused));
    let (socket, to) = (&args.request.socket, &token.to);
    let is_remote = crate::shared::target::is_remote(socket);
    if !is_remote && UnixStream::connect(socket).is_err() {
        let (from, at) = (&token.from, socket.display());
        eprintln!(
            "UNKNOWN  no site is running at {at}. Start it with `isthmus serve {to}`, then join {from} from another \
             terminal."
        );
        return exit::UNKNOWN;
    }
    let consent = or_report!(consent(&args.request, &args.options, &token.from, recovery_days).await);
    let mut fields = BTreeMap::from([("token", args.token.as_str())]);
    fields.extend(args.address.as_deref().map(|address| ("address", address)));
    let join = call(socket, api::JOIN_SITE).within(CHANGE_TIMEOUT);
    // Proxies log URLs, so the token crosses the network in the body.
    let join = if is_remote { join.json(&fields) } else { join.query(&Vec::from_iter(fields)) };
    let joined: Joined = or_report!(join.send().await);
    if let Some(address) = &args.address {
        warn_of_unused_address(address, &joined, to);
    }
    let is_up = connected(args, &joined.peer).await;
    if args.request.output.is_data() {
        output::data(args.request.output, &joined);
    } else {
        let Joined { peer, files, there, reached_at } = joined;
        let window = recovery_days.map(|days| format!(" --recovery-window {days}d")).unwrap_or_default();
        let next = format!("isthmus replicate --all --with {peer}{window}, or a BUCKET instead of --all");
        let state = if is_up && consent.is_some() {
            format!("JOINED  {peer}.")
        } else if is_up {
            format!("JOINED  {peer}. Next: {next}")
        } else {
            format!("JOINED  {peer}, but it is not connected yet. Next: isthmus peer explain {peer}")
        };
        say!("{}", crate::shared::target::hinted(&state));
        if is_up && consent.is_none() {
            say!(
                "Instead of --with, use --to if {peer} is this site's archive, and --from if this site is the archive."
            );
        }
        say_all!("\n");
        say_files("written here", &files);
        say_files(&format!("written at {peer}"), &there);
        say!("{peer} connects to this site at {reached_at}");
    }
    if let Some(request) = consent {
        return all::run(&args.request, &request, true, false).await.unwrap_or_else(|error| error.report());
    }
    if is_up { exit::OK } else { exit::DEGRADED }
}

/// Warns if the inviting site has used another address than `--address`. That site falls back to the address from which it was
/// called.
fn warn_of_unused_address(typed: &str, Joined { peer, reached_at, .. }: &Joined, site: &str) {
    let address = typed.split("://").last().unwrap_or_default().trim_end_matches('/');
    let (host, port) = reached_at.rsplit_once(':').unwrap_or_default();
    if reached_at == address || host == address {
        return;
    }
    let wanted = if isthmus_admin::setup::is_endpoint(address) { address.into() } else { format!("{address}:{port}") };
    eprintln!(
        "WARNING  {peer} did not reach this site at {wanted}, and uses {reached_at}. To change that, run at {peer}: isthmus \
         peer set {site} --address {wanted}"
    );
}

/// Waits until the new peer is connected.
async fn connected(args: &JoinArgs, peer: &str) -> bool {
    let since = Instant::now();
    while since.elapsed() < CONNECT_MAX {
        let report = call(&args.request.socket, api::GET_STATUS).read().await;
        if report.is_ok_and(|report| report.peers.iter().any(|line| line.peer == peer && line.is_up)) {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    false
}

/// Removes a peer. Exit code: 0 if removed at both sites, 1 if the command must also be run at the peer, 2 if the local
/// site is unreachable, 64 if the request was refused.
pub async fn leave(args: &LeaveArgs) -> u8 {
    let members = all::members(&args.request).await;
    let left = or_report!(
        call(&args.request.socket, api::LEAVE_PEER).query(&[("peer", &args.peer)]).within(CHANGE_TIMEOUT).send().await
    );
    let code = if left.trouble.is_some() { exit::DEGRADED } else { exit::OK };
    if args.request.output.is_data() {
        output::data(args.request.output, &left);
        return code;
    }
    let LeaveReport { peer, own, files, there, trouble } = left;
    say!("LEFT  {peer}. No objects were deleted.\n");
    say_files("removed here", &files);
    let others = all::remaining(&args.peer, std::slice::from_ref(&args.peer), &members);
    if !others.is_empty() {
        say!(
            "The other members remove {peer} too, at once or when they return: {others}. Repeat this command at any that \
             shares neither accounts nor introductions. Then rotate the keys that {peer} knew."
        );
    }
    warn_of_team_keys(args).await;
    match trouble {
        None => say_files(&format!("removed at {peer}"), &there),
        Some(why) => {
            // On its own, the second command would remove this site from the group.
            let stop = if others.is_empty() {
                String::new()
            } else {
                format!("isthmus replicate --all --stop --with {own}; ")
            };
            say!(
                "{peer} may still have {own} as a peer: {why}. Unless {peer} is lost or has a new configuration, run this at \
                 {peer}: {stop}isthmus peer remove {own}"
            );
            if members.iter().any(|it| it.peer == args.peer && it.here.sends && it.here.receives) {
                say!(
                    "To replace a lost {peer}, create the new site with --new-store, which keeps load balancers away until \
                     it has the data. Then run: isthmus peer invite {peer} --all{}",
                    crate::shared::target::option_for(&args.request.socket)
                );
            }
        }
    }
    code
}

/// Says that a removed peer still knows valid keys, which the applications of a lost site depend on.
async fn warn_of_team_keys(args: &LeaveArgs) {
    let answer = call(&args.request.socket, api::CHANGE_ACCOUNTS).json(&AccountRequest::List).read().await.ok();
    let accounts = answer.and_then(|answer| answer.accounts);
    let peer = &args.peer;
    // A caller who cannot list the accounts needs the warning too.
    if accounts.is_none_or(|accounts| accounts.users.iter().any(|user| grants::is_source(&user.declared_in))) {
        say!(
            "If a BucketClass lists {peer}, the teams' keys that {peer} knows stay valid here. To end them, remove {peer} \
             from the class, and rotate this site's keys of that class."
        );
    }
}
