//! `isthmus replicate`: sets up the replication of a bucket with a peer, and reads the result back from both sites.
//!
//! The running site does the work (`joining/replicate.rs`), and `joining/verdict.rs` decides what is reported.
use super::RequestArgs;
use super::client::{api, call};
use super::invite::say_files;
use super::output;
use super::socket;
use crate::exit;
use crate::joining::requests::Replicated;
use crate::joining::terms::{Copyable, Terms, copyable};
use crate::joining::verdict::{ReadBack, Verdict};
use crate::report::resources::RuleRequest;
use anyhow::anyhow;
use clap::ArgGroup;
use serde::Serialize;
use std::time::{Duration, Instant};

/// The peer creates the bucket, and both sites wait until their resources are active.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Time between two read-backs.
const INTERVAL: Duration = Duration::from_millis(250);
/// A link may be blocked for this long while it starts or reconnects.
const BLOCKED_MAX: Duration = Duration::from_secs(20);

/// Arguments of `isthmus replicate`.
#[derive(clap::Args, Debug)]
#[command(group = ArgGroup::new("direction").required(true), after_help = "The peer creates the bucket if it does not have it. If the bucket exists at both sites, run this command at \
     both; the first run prints the command for the second.")]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// Name of the bucket.
    #[arg(value_name = "BUCKET")]
    bucket: String,
    /// Send the bucket to this peer.
    #[arg(long, value_name = "PEER", group = "direction")]
    to: Option<String>,
    /// Receive the bucket from this peer.
    #[arg(long, value_name = "PEER", group = "direction")]
    from: Option<String>,
    /// Replicate the bucket in both directions: clients may write at both sites.
    #[arg(long, value_name = "PEER", group = "direction")]
    with: Option<String>,
    /// Also replicate permanent deletes of versions, including those made before this command.
    #[arg(long)]
    version_deletes: bool,
    /// Copy these bucket settings once: policy, lifecycle, cors, tags. Without a value, copy all four.
    #[arg(long, value_name = "SETTINGS", num_args = 0.., require_equals = true, value_delimiter = ',', value_parser = copyable)]
    copy_settings: Option<Vec<Copyable>>,
    /// Do not wait until the existing objects are replicated.
    #[arg(long)]
    no_wait: bool,
    /// Change nothing, and print this site's resources as YAML, for example to commit them to Git.
    #[arg(long, conflicts_with_all = ["from", "copy_settings", "no_wait"])]
    dry_run: bool,
}

impl Args {
    fn peer(&self) -> &str {
        self.to.as_ref().or(self.from.as_ref()).or(self.with.as_ref()).expect("clap asks for one of them")
    }

    fn terms(&self) -> Terms {
        let copy = match self.copy_settings.as_deref() {
            None => &[],
            Some([]) => &Copyable::ALL[..],
            Some(named) => named,
        };
        Terms {
            send: self.from.is_none(),
            receive: self.to.is_none(),
            version_deletes: self.version_deletes,
            copy: copy.iter().copied().collect(),
        }
    }
}

/// How far the replication has come. Its name in capitals begins the output.
#[derive(Clone, Copy, Debug)]
enum State {
    Replicated,
    Sent,
    Started,
    Waiting,
    Partial,
    Held,
    Unknown,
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
    if args.dry_run {
        return preview(args).await.unwrap_or_else(|error| error.report());
    }
    let (peer, terms) = (args.peer(), args.terms());
    let flag = |is_set: bool| if is_set { "true" } else { "false" };
    let query = [
        ("bucket", args.bucket.as_str()),
        // A process of an earlier version finds no `peer` and refuses, instead of sending the bucket.
        (if terms.send { "peer" } else { "from" }, peer),
        ("both", flag(args.with.is_some())),
        ("version_deletes", flag(terms.version_deletes)),
        ("copy_settings", &terms.copy_list()),
    ];
    let done = match call(&args.request.socket, api::SET_UP_REPLICATION).query(&query).within(TIMEOUT).send().await {
        Ok(done) => done,
        Err(socket::Error::Refused(why)) => return report_refusal(&why, &args.bucket),
        Err(e) => return e.report(),
    };
    let is_data = args.request.output.is_data();
    if !is_data {
        say_files("written here", &done.files);
        say_files(&format!("created at {peer}"), &done.there);
    }
    let ((state, code, message), notes) = match follow(args, &terms, !args.no_wait && done.run_at_peer.is_none()).await
    {
        Ok((verdict, state)) => (summary(args, &done, verdict), state.notes(&terms)),
        Err(why) => ((State::Unknown, exit::UNKNOWN, format!("cannot confirm the result: {why:#}")), Vec::new()),
    };
    let word = format!("{state:?}").to_uppercase();
    if is_data {
        output::data(args.request.output, &Outcome { done: &done, verdict: word, message, notes });
        return code;
    }
    match state {
        State::Held | State::Unknown => eprintln!("{word}  {message}"),
        _ => say!("{word}  {message}"),
    }
    if let Some(command) = &done.run_at_peer {
        say!("\n{command}\n");
    }
    for note in notes {
        say!("{note}");
    }
    code
}

async fn preview(args: &Args) -> Result<u8, socket::Error> {
    let rule = RuleRequest {
        bucket: args.bucket.clone(),
        peer: args.peer().into(),
        both: args.with.is_some(),
        version_deletes: args.version_deletes,
        dry_run: true,
    };
    let outcome = call(&args.request.socket, api::CREATE_RULE).json(&rule).within(TIMEOUT).send().await?;
    if args.request.output.is_data() {
        output::data(args.request.output, &outcome);
    } else {
        say_all!(outcome.yaml);
        outcome.peer_error.iter().for_each(|why| eprintln!("WARNING  {why}"));
    }
    Ok(exit::OK)
}

/// Prints a refusal and returns the exit code. A command to run at the peer stays on a line of its own.
fn report_refusal(why: &str, bucket: &str) -> u8 {
    match split_off_command(why, bucket) {
        Some((reason, command)) => eprintln!("REFUSED  {reason}\n\n{command}"),
        None => eprintln!("REFUSED  {why}"),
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
fn summary(args: &Args, done: &Replicated, verdict: Verdict) -> (State, u8, String) {
    let (bucket, peer) = (&args.bucket, args.peer());
    if done.run_at_peer.is_some() {
        let why = done.peer_error.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        let message = format!("this site accepts {bucket} from {peer}, but {peer} has not confirmed its side{why}");
        return (
            State::Waiting,
            if args.no_wait { exit::OK } else { exit::DEGRADED },
            format!("{message}. Run this at {peer}:"),
        );
    }
    match verdict {
        Verdict::Partial(limits) => {
            let limits = limits.join("; ");
            (
                State::Partial,
                exit::DEGRADED,
                format!(
                    "only part of bucket {bucket} is replicated: {limits}. Change that setting to replicate the whole bucket"
                ),
            )
        }
        Verdict::Copying { .. } | Verdict::Blocked(_) if args.no_wait => {
            (State::Started, exit::OK, "the command did not wait for the result; to follow it: isthmus status".into())
        }
        Verdict::Copying { versions, .. } => {
            (State::Held, exit::DEGRADED, format!("{versions} versions are still waiting to replicate"))
        }
        Verdict::Blocked(why) | Verdict::Parked(why) => {
            (State::Held, exit::DEGRADED, format!("{why}; replication resumes automatically once that is fixed"))
        }
        Verdict::Sent => {
            let unread = "runs an older version, so the result could not be verified there";
            (
                State::Sent,
                exit::OK,
                format!("{peer} has acknowledged every version of {bucket} from here, but it {unread}"),
            )
        }
        Verdict::Replicated => {
            let message = match (&args.to, &args.from) {
                (Some(_), _) => {
                    format!("{bucket} is replicated to {peer}, and new writes at this site replicate there")
                }
                (_, Some(_)) => {
                    format!("{bucket} is replicated from {peer} to this site, and new writes at {peer} replicate here")
                }
                _ => format!("{bucket} is in sync at both sites, and new writes at either site replicate to the other"),
            };
            (State::Replicated, exit::OK, message)
        }
    }
}

/// Reads the state back, and with `waits` repeats that until the verdict is final.
///
/// # Errors
/// The local site does not answer.
async fn follow(args: &Args, terms: &Terms, waits: bool) -> anyhow::Result<(Verdict, ReadBack)> {
    let (mut since_here, mut since_there) = (None, None);
    let mut unblocked_at = Instant::now();
    loop {
        let state = call(&args.request.socket, api::GET_REPLICATION_SETUP)
            .query(&[("bucket", &args.bucket), ("peer", args.peer())])
            .within(TIMEOUT)
            .send()
            .await;
        output::progress("");
        let state = state.map_err(|error| match error {
            socket::Error::Refused(why) if why.is_empty() => {
                anyhow!("the running site is an older version; restart it with this version of isthmus")
            }
            socket::Error::Refused(why) => anyhow!(why),
            socket::Error::Unknown(error) => error,
        })?;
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
