//! `isthmus replicate`: sets up the replication of a bucket with peers, and reads the result back from both ends.
//!
//! The running site does the work (`setup/replication/replicate.rs`), and `setup/replication/verdict.rs` decides what is reported. `all` does the
//! same for a whole site.
pub(super) mod all;
pub(super) mod change;
mod confirm;
pub(super) mod options;
mod windows;

use super::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output::say_files;
use crate::shared::{output, socket, target};
use clap::ArgGroup;
use isthmus_admin::setup::replication::finish::{BucketReach, history_change, recovery_window_change};
use isthmus_admin::setup::replication::terms::{Copyable, ReplicationTerms, copyable};
use isthmus_admin::setup::replication::verdict::{ReadBack, Verdict};
use isthmus_admin::setup::requests::Replicated;
use isthmus_admin::setup::site_replication::SiteRequest;
use isthmus_report::resources::RuleRequest;
use isthmus_report::verdict::Remedy;
use isthmus_rule::resource::site_replication::{PeerDirection, SitePeer};
use isthmus_support::exit;
use options::{SiteOptions, Window, ordering_value};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The timeout of the request, during which the peer creates the bucket and both sites wait until their resources are active.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Time between two read-backs.
const INTERVAL: Duration = Duration::from_millis(250);
/// A link may be blocked for this long while it starts or reconnects.
const BLOCKED_MAX: Duration = Duration::from_secs(20);
const NOT_AWAITED: &str = "the command did not wait for the result; to follow it: isthmus status";

/// Arguments of `isthmus replicate`.
#[derive(clap::Args, Debug)]
#[command(group = ArgGroup::new("direction").args(["recovery_window", "history_window", "ordering", "exclude"]).required(true).multiple(true), after_help = "The peer creates the bucket if it does not have it. If the bucket exists at both sites, and with --all, run this command at \
     both; the first run prints the command for the second. Without a peer, the windows and --ordering change only this site, and --exclude applies to all its peers.")]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// Name of the bucket.
    #[arg(value_name = "BUCKET", required_unless_present = "all", conflicts_with = "all")]
    bucket: Option<String>,
    /// Send to this peer. Repeat an option for several peers.
    #[arg(long, value_name = "PEER", group = "direction")]
    to: Vec<String>,
    /// Receive from this peer.
    #[arg(long, value_name = "PEER", group = "direction")]
    from: Vec<String>,
    /// Replicate with this peer in both directions: clients may write at both sites.
    #[arg(long, value_name = "PEER", group = "direction")]
    with: Vec<String>,
    #[command(flatten)]
    options: SiteOptions,
    /// With --all, stop replicating with the named peers, or with every peer. No data is deleted.
    #[arg(long, group = "direction", conflicts_with_all = ["bucket", "dry_run", "no_wait"])]
    stop: bool,
    /// Copy these bucket settings once: policy, lifecycle, cors, tags. Without a value, copy all four.
    #[arg(long, value_name = "SETTINGS", num_args = 0.., require_equals = true, value_delimiter = ',', value_parser = copyable)]
    #[arg(conflicts_with = "all")]
    copy_settings: Option<Vec<Copyable>>,
    /// Do not wait until the existing objects are replicated.
    #[arg(long)]
    no_wait: bool,
    /// Fail unless the result is REPLICATED, which means that clients read the same at both sites.
    #[arg(long, conflicts_with_all = ["no_wait", "dry_run", "stop"])]
    strict: bool,
    /// Change nothing, and print this site's resources as YAML, for example to commit them to Git.
    #[arg(long, conflicts_with_all = ["copy_settings", "no_wait"])]
    dry_run: bool,
}

impl Args {
    fn bucket(&self) -> &str {
        self.bucket.as_deref().unwrap_or_default()
    }

    fn history_days(&self) -> Option<u32> {
        self.options.history_window?.days()
    }

    fn recovery_days(&self) -> Option<u32> {
        self.options.recovery_window?.days()
    }

    /// Returns the peers. Those that write come first, because one of them may have to create the bucket here.
    fn peers(&self) -> Vec<SitePeer> {
        let lists =
            [(&self.from, PeerDirection::Receive), (&self.with, PeerDirection::Both), (&self.to, PeerDirection::Send)];
        lists
            .into_iter()
            .flat_map(|(names, direction)| names.iter().map(move |name| SitePeer { name: name.clone(), direction }))
            .collect()
    }

    /// Returns why the options are incompatible, if they are.
    fn objection(&self, peers: &[SitePeer]) -> Option<&'static str> {
        let is_one_bucket = !self.options.all && !peers.is_empty();
        let has_one_rule = peers.len() == 1 && self.from.is_empty();
        let windows = [self.options.history_window, self.options.recovery_window];
        let has_word = windows.into_iter().flatten().any(|window| window.days().is_none());
        let checks = [
            (
                BTreeSet::from_iter(peers.iter().map(|peer| &peer.name)).len() < peers.len(),
                "name each peer only once; --with replicates in both directions",
            ),
            (peers.is_empty() && self.copy_settings.is_some(), "--copy-settings needs a peer"),
            (!self.options.all && self.options.excludes(), "--exclude needs --all instead of a bucket"),
            (self.stop && self.options.are_given(), "--stop takes only the names of peers"),
            (
                is_one_bucket && self.options.recovery_window == Some(Window::None),
                "a replicated bucket needs a recovery window: without one, a delete at one site would destroy the data at all of \
                 them. Omit --recovery-window, or give a number of days",
            ),
            (is_one_bucket && has_word, "set a bucket's window to none, auto or forever in a command without a peer"),
            (
                is_one_bucket && !self.options.suit_one_bucket(),
                "one of these options needs --all; see: isthmus replicate --help",
            ),
            (
                is_one_bucket && self.dry_run && (!has_one_rule || self.options.ordering.is_some()),
                "for a bucket, --dry-run takes one --to or --with, and no --ordering",
            ),
        ];
        self.options.objection().or(checks.into_iter().find_map(|(applies, why)| applies.then_some(why)))
    }

    /// Adds the windows and the ordering to the command for a peer.
    fn with_window(&self, command: &str) -> String {
        let windows = [("history", self.history_days()), ("recovery", self.recovery_days())];
        let options = windows.into_iter().filter_map(|(kind, days)| Some(format!(" --{kind}-window {}d", days?)));
        let ordering = self.options.ordering.iter().map(|ordering| format!(" --ordering {ordering}"));
        command.to_owned() + &String::from_iter(options.chain(ordering))
    }

    fn terms(&self, peer: &SitePeer) -> ReplicationTerms {
        let copy = match self.copy_settings.as_deref() {
            None => &[],
            Some([]) => &Copyable::ALL[..],
            Some(named) => named,
        };
        ReplicationTerms {
            send: peer.direction != PeerDirection::Receive,
            receive: peer.direction != PeerDirection::Send,
            copy: copy.iter().copied().collect(),
            ..ReplicationTerms::default()
        }
    }
}

/// How far the replication has come. Its name in capitals begins the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum State {
    Replicated,
    Sent,
    Started,
    Waiting,
    Partial,
    Held,
    Unknown,
}

impl State {
    /// Returns the exit code of a command that has waited for this result.
    fn code(self, is_strict: bool) -> u8 {
        match self {
            State::Replicated => exit::OK,
            State::Sent if !is_strict => exit::OK,
            State::Unknown => exit::UNKNOWN,
            _ => exit::DEGRADED,
        }
    }

    fn word(self) -> String {
        format!("{self:?}").to_uppercase()
    }
}

/// What the command prints as JSON or YAML.
#[derive(Serialize)]
struct Outcome<'a> {
    #[serde(flatten)]
    done: &'a Replicated,
    verdict: String,
    message: String,
    notes: Vec<String>,
}

/// Runs `isthmus replicate`. Exit code: 0 if the bucket is replicated; 1 if replication is partial, blocked or waiting
/// for the matching command at the peer; 2 if the local site is unreachable; 64 if the request was refused.
pub async fn run(args: &Args) -> u8 {
    let peers = args.peers();
    let result = if let Some(why) = args.objection(&peers) {
        Err(socket::Error::Refused(why.into()))
    } else if args.stop {
        all::stop(&args.request, &peers).await
    } else if args.options.all {
        let request = SiteRequest { dry_run: args.dry_run, ..args.options.request(peers) };
        all::run(&args.request, &request, !args.no_wait, args.strict).await
    } else if peers.is_empty() {
        change_bucket(args).await
    } else if args.dry_run {
        preview(args, &peers[0]).await
    } else {
        replicate_bucket(args, &peers).await
    };
    result.unwrap_or_else(|error| error.report())
}

/// Changes the windows or the ordering of one bucket at this site.
async fn change_bucket(args: &Args) -> Result<u8, socket::Error> {
    let request = SiteRequest { dry_run: args.dry_run, ..args.options.request_for_bucket(args.bucket()) };
    let code = all::run(&args.request, &request, !args.no_wait, args.strict).await?;

    // Without its own lifecycle rule, a bucket can fall back to a shorter window of the site.
    if matches!(args.options.history_window, Some(Window::Days(_) | Window::Auto)) {
        let note = windows::expiring_history(args).await;
        all::print_window_notes(&args.request, note.as_slice(), args.dry_run || args.request.output.is_data());
    }
    Ok(code)
}

/// Sets up all peers before it waits for any, and returns the highest of their exit codes.
async fn replicate_bucket(args: &Args, peers: &[SitePeer]) -> Result<u8, socket::Error> {
    let mut bucket_notes = windows::check_recovery_window(args).await?;

    let mut code = exit::OK;
    let mut started = Vec::new();
    for peer in peers {
        match set_up(args, peer).await {
            Ok(done) => started.push((peer, done)),
            Err(socket::Error::Refused(why)) => code = report_refusal(&why, args, &peer.name),
            Err(error) => code = code.max(error.report()),
        }
    }
    if started.is_empty() {
        return Ok(code);
    }
    if args.history_days().is_some() {
        bucket_notes.extend(windows::expiring_history(args).await);
    }
    // What expires must not wait for the copy, which can take hours.
    all::print_window_notes(&args.request, &bucket_notes, args.request.output.is_data());

    let finish = call(&args.request.socket, api::FINISH_REPLICATION_SETUP).query(&[("bucket", args.bucket())]);
    let reach = finish.within(TIMEOUT).send().await?;
    for (peer, done) in &started {
        code = code.max(report(args, peer, done, &reach).await);
    }
    Ok(code)
}

async fn set_up(args: &Args, peer: &SitePeer) -> Result<Replicated, socket::Error> {
    let terms = args.terms(peer);
    let flag = |is_set: bool| if is_set { "true" } else { "false" };
    let copied = terms.copy_list();
    let days = args.history_days().map(|days| days.to_string());
    let mut query = vec![
        ("bucket", args.bucket()),
        // A process of an earlier version finds no `peer` and refuses, instead of sending the bucket.
        (if terms.send { "peer" } else { "from" }, peer.name.as_str()),
        ("both", flag(terms.send && terms.receive)),
        ("copy_settings", copied.as_str()),
    ];
    query.extend(days.as_deref().map(|days| ("history_days", days)));
    let recovery_days = args.recovery_days().map(|days| days.to_string());
    query.extend(recovery_days.as_deref().map(|days| ("recovery_days", days)));
    let mut done = call(&args.request.socket, api::SET_UP_REPLICATION).query(&query).within(TIMEOUT).send().await?;
    if let Some(ordering) = args.options.ordering.as_deref().and_then(ordering_value).filter(|_| !done.rule.is_empty())
    {
        let query = [("name", done.rule.as_str()), ("ordering", ordering)];
        change::change_rule(&args.request, &query).await?;
    }
    done.run_at_peer = done.run_at_peer.map(|command| args.with_window(&command));
    Ok(done)
}

/// Returns the notes on relaying and on the bucket's history.
fn further_notes(args: &Args, target: &SitePeer, done: &Replicated, reach: &BucketReach) -> Vec<String> {
    let (bucket, peer) = (args.bucket(), &target.name);
    let mut notes = Vec::new();
    if reach.relayed_to.contains(peer) {
        notes.push(format!("This site relays to {peer} what other sites write to {bucket}."));
    }
    if let Some(days) = args.recovery_days() {
        notes.push(format!("This site can undo overwrites and deletes for {days}d."));
        if !done.there.contains(&recovery_window_change(bucket)) {
            let command = format!("isthmus replicate {bucket} --recovery-window {days}d");
            notes.push(format!("{peer} may keep another length. To give it the same, run there: {command}"));
        }
    }
    if args.options.ordering.is_some() && target.direction != PeerDirection::Send {
        let command = args.with_window(&args.terms(target).mirrored().command(bucket, &reach.site));
        notes.push(format!("Each site orders only what it sends. Unless it has been done, run at {peer}: {command}"));
    }
    match args.history_days() {
        Some(days) if done.there.contains(&history_change(bucket)) => {
            notes.push(format!("Overwritten and deleted versions expire after {days}d, here and at {peer}."))
        }
        Some(days) => {
            // This command names no peer, so it sends nobody back here.
            let command = format!("isthmus replicate {bucket} --history-window {days}d");
            notes.push(format!("Overwritten and deleted versions expire after {days}d here. Unless they do at {peer}, run there: {command}"));
        }
        None => {}
    }
    notes
}

/// Waits for one peer, prints its verdict, and returns its exit code.
async fn report(args: &Args, target: &SitePeer, done: &Replicated, reach: &BucketReach) -> u8 {
    let (peer, terms) = (target.name.as_str(), args.terms(target));
    let is_data = args.request.output.is_data();
    if !is_data {
        say_files("written here", &done.files);
        say_files(&format!("created at {peer}"), &done.there);
    }
    let began = Instant::now();
    let ((mut state, mut code, mut message), mut notes) =
        match follow(args, peer, &terms, !args.no_wait && done.run_at_peer.is_none()).await {
            Ok((Verdict::Replicated | Verdict::Copying { .. }, state)) if !reach.problems.is_empty() => {
                ((State::Partial, exit::DEGRADED, reach.problems.join("; ")), state.notes(&terms))
            }
            Ok((verdict, state)) => (summary(args, target, done, verdict), state.notes(&terms)),
            Err(why) => ((State::Unknown, exit::UNKNOWN, format!("cannot confirm the result: {why:#}")), Vec::new()),
        };
    if state == State::Replicated && args.no_wait {
        (state, message) = (State::Started, NOT_AWAITED.into());
    } else if state == State::Replicated {
        (state, message) = confirm::objection(&args.request.socket, peer, Some(args.bucket()), began)
            .await
            .unwrap_or((state, message));
    }
    if !args.no_wait {
        code = code.max(state.code(args.strict));
    }
    notes.extend(further_notes(args, target, done, reach));
    let word = state.word();
    if is_data {
        output::data(args.request.output, &Outcome { done, verdict: word, message, notes });
        return code;
    }
    let message = target::hinted(&message);
    match state {
        State::Held | State::Unknown => eprintln!("{word}  {message}"),
        _ => say!("{word}  {message}"),
    }
    if let Some(command) = &done.run_at_peer {
        say!("\n{command}{}\n", target::option_for_peer(peer));
    }
    for note in notes {
        say!("{}", target::hinted(&note));
    }
    code
}

async fn preview(args: &Args, peer: &SitePeer) -> Result<u8, socket::Error> {
    let rule = RuleRequest {
        bucket: args.bucket().into(),
        peer: peer.name.clone(),
        both: peer.direction == PeerDirection::Both,
        dry_run: true,
        ..RuleRequest::default()
    };
    let mut notes = windows::check_recovery_window(args).await?;
    let days = args.recovery_days().map(|days| days.to_string());
    let query = Vec::from_iter(days.as_deref().map(|days| ("recovery_days", days)));
    let outcome = call(&args.request.socket, api::CREATE_RULE).query(&query).json(&rule).within(TIMEOUT).send().await?;
    if args.history_days().is_some() {
        notes.extend(windows::expiring_history(args).await);
    }
    output::data_or(args.request.output, &outcome, || {
        say_all!(outcome.yaml);
        outcome.peer_error.iter().for_each(|why| eprintln!("WARNING  {why}"));
    });
    all::print_window_notes(&args.request, &notes, true);
    Ok(exit::OK)
}

/// Prints a refusal and returns the exit code. A command to run at the peer stays on a line of its own.
fn report_refusal(why: &str, args: &Args, peer: &str) -> u8 {
    match split_off_command(why, args.bucket()) {
        Some((reason, command)) => {
            eprintln!("REFUSED  {reason}\n\n{}{}", args.with_window(command), target::option_for_peer(peer));
        }
        None => eprintln!("REFUSED  {}", target::hinted(why)),
    }
    exit::USAGE
}

/// Splits a refusal that ends with the command to run at the peer. The admin socket sends errors only as text. A peer's
/// text cannot pass for that command, because the site escapes it on arrival.
fn split_off_command<'a>(why: &'a str, bucket: &str) -> Option<(&'a str, &'a str)> {
    let (reason, command) = why.split_at(why.find(&format!("\n\nisthmus replicate {bucket} "))?);
    Some((reason, command.trim_start()))
}

/// The first word, the exit code and the rest of the verdict's line.
fn summary(args: &Args, target: &SitePeer, done: &Replicated, verdict: Verdict) -> (State, u8, String) {
    let (bucket, peer) = (args.bucket(), &target.name);
    if done.run_at_peer.is_some() {
        let why = done.peer_error.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        let message = format!("this site accepts {bucket} from {peer}, but {peer} has not confirmed its side{why}");
        let code = if args.no_wait { exit::OK } else { exit::DEGRADED };
        return (State::Waiting, code, format!("{message}. Run this at {peer}:"));
    }
    let held = |why: String| {
        (State::Held, exit::DEGRADED, format!("{why}; replication resumes automatically once that is fixed"))
    };
    match verdict {
        Verdict::Partial(limits) => {
            let limits = limits.join("; ");
            let remedy = "Change that setting to replicate the whole bucket";
            (State::Partial, exit::DEGRADED, format!("only part of bucket {bucket} is replicated: {limits}. {remedy}"))
        }
        Verdict::Copying { .. } | Verdict::Blocked(_) | Verdict::NeedsAction(_) if args.no_wait => {
            (State::Started, exit::OK, NOT_AWAITED.into())
        }
        Verdict::Copying { versions, .. } => {
            (State::Held, exit::DEGRADED, format!("{versions} versions are still waiting to replicate"))
        }
        Verdict::Blocked(why) => held(why),
        Verdict::Parked(why) => (State::Held, exit::DEGRADED, why),
        Verdict::NeedsAction(why) => held(Remedy::ManualAction(why).into()),
        Verdict::Replicated => {
            let message = match target.direction {
                PeerDirection::Send => {
                    format!("{bucket} is replicated to {peer}, and new writes at this site replicate there")
                }
                PeerDirection::Receive => {
                    format!("{bucket} is replicated from {peer} to this site, and new writes at {peer} replicate here")
                }
                PeerDirection::Both if args.peers().len() > 1 => {
                    format!("{bucket} is in sync with {peer}, and new writes replicate in both directions")
                }
                PeerDirection::Both => {
                    format!("{bucket} is in sync at both sites, and new writes at either site replicate to the other")
                }
            };
            (State::Replicated, exit::OK, message)
        }
    }
}

/// Reads the state back, and with `waits` repeats that until the verdict is final.
///
/// # Errors
/// The local site does not answer.
async fn follow(args: &Args, peer: &str, terms: &ReplicationTerms, waits: bool) -> anyhow::Result<(Verdict, ReadBack)> {
    let (mut since_here, mut since_there) = (None, None);
    let mut unblocked_at = Instant::now();
    loop {
        let query = [("bucket", args.bucket()), ("peer", peer)];
        let state = call(&args.request.socket, api::GET_REPLICATION_SETUP).query(&query).within(TIMEOUT).send().await;
        output::progress("");
        let state = state.map_err(socket::Error::into_cause)?;
        let (here, there) = state.read_millis();
        since_there = since_there.or(there);
        match state.verdict(terms, (*since_here.get_or_insert(here), since_there)) {
            Verdict::Copying { versions, bytes } if waits => {
                unblocked_at = Instant::now();
                let size = output::bytes(bytes);
                output::progress(&format!("{versions} versions left, {size} (Ctrl-C does not stop replication)"));
            }
            Verdict::Blocked(_) if waits && unblocked_at.elapsed() < BLOCKED_MAX => {}
            verdict => return Ok((verdict, state)),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_command_for_this_bucket_is_split_off_a_refusal() {
        let refusal = "Run this at ams first:\n\nisthmus replicate photos --from fra";
        assert_eq!(
            split_off_command(refusal, "photos"),
            Some(("Run this at ams first:", "isthmus replicate photos --from fra"))
        );
        assert_eq!(split_off_command(refusal, "photo"), None);
    }
}
