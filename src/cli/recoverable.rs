//! `isthmus bucket free` and `isthmus object erase`, and the line of `bucket show` about recoverable data.
use crate::client::{api, call};
use crate::site::lines::quoted;
use crate::socket::Error;
use crate::{RequestArgs, output};
use isthmus_report::history::{exact_time, read_time};
use isthmus_report::recoverable::RemovalStep;
use isthmus_rule::site_replication::recovery::parse_days;
use isthmus_support::exit;
use isthmus_support::words::printable;
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// A step that fails after this long has probably waited for a busy drive, and is repeated a few times.
const SLOW_STEP: Duration = Duration::from_secs(25);
const REPEATS_MAX: u32 = 10;
const ONLY_PLANNED: &str = "Nothing was changed. To go ahead, add --yes. This cannot be undone.";

#[derive(clap::Args, Debug)]
pub(super) struct FreeArgs {
    /// Name of the bucket, which may have been deleted.
    bucket: String,
    /// Keep what was deleted within this many days, such as 7d.
    #[arg(long, value_name = "DAYS", value_parser = parse_days)]
    older_than: Option<u32>,
    /// Instead, free what was written after this time and is no longer current, such as the versions of an attack.
    #[arg(long, value_name = "TIME", conflicts_with = "older_than")]
    written_after: Option<String>,
    /// Free the versions, instead of only counting them.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    request: RequestArgs,
}

#[derive(clap::Args, Debug)]
pub(super) struct EraseArgs {
    /// Bucket and key of the object. The bucket may have been deleted.
    #[arg(value_name = "BUCKET/KEY")]
    path: String,
    /// Erase all keys that begin with KEY, which may be empty.
    #[arg(long)]
    prefix: bool,
    /// Erase the versions, instead of only counting them.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    request: RequestArgs,
}

/// Repeats a request until its last step, and adds up the results.
async fn all_steps(
    request: &RequestArgs,
    operation: fn() -> api::Operation<RemovalStep>,
    query: &[(&str, &str)],
) -> Result<RemovalStep, Error> {
    let mut sum = RemovalStep::default();
    let mut repeats = 0;
    loop {
        let began = Instant::now();
        let query = [query, sum.next.as_deref().map(|next| ("step", next)).as_slice()].concat();
        let step = call(&request.socket, operation()).query(&query).within(STEP_TIMEOUT).send().await;
        output::progress("");
        if matches!(step, Err(Error::Unknown(_))) && began.elapsed() >= SLOW_STEP && repeats < REPEATS_MAX {
            repeats += 1;
            continue;
        }
        sum = add(sum, step?);
        if sum.next.is_none() {
            return Ok(sum);
        }
        output::progress(&format!("{} so far", amount(&sum)));
    }
}

fn add(sum: RemovalStep, mut step: RemovalStep) -> RemovalStep {
    step.versions = step.versions.saturating_add(sum.versions);
    step.bytes = step.bytes.saturating_add(sum.bytes);
    step.unsent = step.unsent.saturating_add(sum.unsent);
    step.locked = step.locked.saturating_add(sum.locked);
    step.needs_administrator |= sum.needs_administrator;
    step.remaining.extend(sum.remaining);
    step.remaining.sort();
    step.remaining.dedup();
    step
}

fn amount(sum: &RemovalStep) -> String {
    format!("{} ({})", output::count(sum.versions, "version"), output::bytes(sum.bytes))
}

pub(super) async fn free(args: &FreeArgs) -> Result<u8, Error> {
    // An earlier release ignores `written_after`, and would free the originals too. With this age it frees nothing.
    let days = if args.written_after.is_some() { u32::MAX } else { args.older_than.unwrap_or(0) };
    let (days, dry_run) = (days.to_string(), (!args.yes).to_string());
    let mut query = vec![("bucket", &*args.bucket), ("older_than_days", &days), ("dry_run", &dry_run)];

    // An age must mean the same moment in every step.
    let time = args.written_after.as_deref().map(fixed_time).transpose()?;
    query.extend(time.as_deref().map(|time| ("written_after", time)));
    let sum = all_steps(&args.request, || api::FREE_BUCKET, &query).await?;

    if sum.locked > 0 && !args.request.output.is_data() {
        say!("LOCKED  Object Lock protects {}.", output::count(sum.locked, "version"));
    }
    if sum.unsent > 0 && !args.request.output.is_data() {
        let effect = "A peer never gets a freed version, and its replica is not consistent until it has caught up";
        say!("UNSENT  {} not replicated yet. {effect}.", output::count(sum.unsent, "version"));
    }
    if args.request.output.is_data() {
        let RemovalStep { versions, bytes, unsent, locked, .. } = sum;
        let report =
            json!({"versions": versions, "bytes": bytes, "unsent": unsent, "locked": locked, "dry_run": !args.yes});
        output::data(args.request.output, &report);
    } else if let Some(time) = time {
        let what = format!("{} of bucket {}, written after {time}", amount(&sum), args.bucket);
        if args.yes {
            say!("FREED  {what}. Other sites keep their data until it is freed there.")
        } else {
            say!("PLANNED  {what}, can be freed at this site. Current versions stay.\n{ONLY_PLANNED}")
        }
    } else if args.yes {
        say!("FREED  {} of bucket {}. Other sites keep theirs.", amount(&sum), args.bucket);
    } else {
        let what = format!("{} of bucket {}", amount(&sum), args.bucket);
        say!(
            "PLANNED  {what} can be freed at this site; --older-than keeps the recent ones, and --written-after the originals from before an attack.\n{ONLY_PLANNED}"
        );
    }
    Ok(exit::OK)
}

fn fixed_time(text: &str) -> Result<String, Error> {
    let now_millis = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    let time = read_time(text, now_millis).map_err(|why| Error::refused(format!("invalid time {text:?}: {why}")))?;
    Ok(exact_time(time))
}

/// What has become of the versions at one site.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum Verdict {
    Planned,
    Erased,
    Absent,
    Remains,
    Unknown,
}

/// Judges one site's answer. `command` is what its own administrator would run.
fn judge(answer: &Result<RemovalStep, Error>, is_done: bool, command: &str) -> (Verdict, String) {
    match answer {
        Err(error) => (Verdict::Unknown, format!("it may still have the data: {}", error.reason())),
        Ok(sum) if sum.needs_administrator && sum.versions == 0 && sum.locked == 0 => {
            (Verdict::Absent, "it has no such version; only its own administrator can check its drives".into())
        }
        Ok(sum) if sum.locked > 0 && (!sum.needs_administrator || sum.versions == 0) => {
            let locked = output::count(sum.locked, "version");
            (Verdict::Remains, format!("Object Lock protects {locked}, but not the other {}", amount(sum)))
        }
        Ok(sum) if sum.needs_administrator => {
            (Verdict::Remains, format!("{}; its administrator must run: {command}", amount(sum)))
        }
        Ok(sum) if !sum.remaining.is_empty() => (Verdict::Remains, sum.remaining.join("; ")),
        Ok(sum) if is_done => (Verdict::Erased, format!("{}; the bytes have left the drives", amount(sum))),
        Ok(sum) => (Verdict::Planned, amount(sum)),
    }
}

/// Exit code: 0 for a plan or if no site has the data any more, and otherwise 1.
pub(super) async fn erase(args: EraseArgs) -> Result<u8, Error> {
    let parts = args.path.trim_start_matches("s3://").split_once('/').filter(|(_, key)| args.prefix || !key.is_empty());
    let (bucket, key) =
        parts.ok_or_else(|| Error::refused("expected a form such as photos/cat.jpg, or photos/ --prefix"))?;
    let at = async |peer: Option<&String>, erases: bool| {
        let (is_prefix, dry_run) = (args.prefix.to_string(), (!erases).to_string());
        let mut query = vec![("bucket", bucket), ("key", key), ("is_prefix", &is_prefix), ("dry_run", &dry_run)];
        query.extend(peer.map(|peer| ("peer", peer.as_str())));
        all_steps(&args.request, || api::ERASE_OBJECTS, &query).await
    };
    let here = at(None, args.yes).await?;
    let peers = here.peers.clone();
    let mut answers = BTreeMap::from([(here.site.clone(), Ok(here))]);
    for (site, peer) in &peers {
        answers.insert(site.clone(), at(Some(peer), args.yes).await);
    }
    // A version may have arrived at one site while the others were erasing.
    for (site, answer) in answers.iter_mut().filter(|_| args.yes) {
        let Some(first) = answer.as_ref().ok().filter(|it| !it.needs_administrator).cloned() else { continue };
        if !at(peers.get(site), false).await.is_ok_and(|left| left.versions == 0) {
            *answer = at(peers.get(site), true).await.map(|again| add(RemovalStep { locked: 0, ..first }, again));
        }
    }
    let command =
        format!("isthmus object erase {}{} --yes", quoted(&args.path), if args.prefix { " --prefix" } else { "" });
    for site in Vec::from_iter(answers.values().flatten().flat_map(|sum| sum.peers.keys().cloned())) {
        answers
            .entry(site)
            .or_insert_with(|| Err(Error::Refused(format!("it is not a direct peer; run there: {command}"))));
    }
    let verdicts = Vec::from_iter(answers.iter().map(|(site, answer)| (site, judge(answer, args.yes, &command))));
    if args.request.output.is_data() {
        let rows = verdicts
            .iter()
            .map(|(site, (verdict, message))| json!({"site": site, "verdict": verdict, "message": message}));
        output::data(args.request.output, &Json::from_iter(rows));
    } else {
        for (site, (verdict, message)) in &verdicts {
            say!("{}  {}", format!("{verdict:?}").to_uppercase(), printable(&format!("{site}: {message}")));
        }
        say!("Copies under other keys or in other buckets are separate objects, and stay.");
        if !args.yes {
            say!("{ONLY_PLANNED}");
        }
    }
    let is_gone = verdicts.iter().all(|(_, (verdict, _))| matches!(verdict, Verdict::Erased | Verdict::Absent));
    Ok(if is_gone || !args.yes { exit::OK } else { exit::DEGRADED })
}
