//! `isthmus bucket free`: frees the space of overwritten and deleted versions.

use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::shared::removal::{ONLY_PLANNED, all_steps, amount};
use crate::shared::socket::Error;
use isthmus_report::history::{exact_time, read_time};
use isthmus_report::recoverable::RemovalStep;
use isthmus_rule::days::parse_days;
use isthmus_support::exit;
use serde_json::json;

#[derive(clap::Args, Debug)]
pub(crate) struct FreeArgs {
    /// Name of the bucket, which may have been deleted.
    bucket: String,
    /// Keep what was overwritten or deleted within this many days, such as 7d.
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

pub(crate) async fn free(args: &FreeArgs) -> Result<u8, Error> {
    let (days, dry_run) = (args.older_than.unwrap_or(0).to_string(), (!args.yes).to_string());
    let mut query = vec![("bucket", &*args.bucket), ("older_than_days", &days), ("dry_run", &dry_run)];

    // An age must mean the same moment in every step.
    let time = args.written_after.as_deref().map(fixed_time).transpose()?;
    query.extend(time.as_deref().map(|time| ("written_after", time)));
    let sum = all_steps(&args.request, || api::FREE_BUCKET, &query).await?;

    if sum.locked > 0 && !args.request.output.is_data() {
        say!("LOCKED  Object Lock protects {}.", output::count(sum.locked, "version"));
    }
    if sum.waiting > 0 && !args.request.output.is_data() {
        let versions = output::count(sum.waiting, "old version");
        say!(
            "WAITING  {versions} cannot be freed until every peer and notification target has got them, and late writes to their keys are decided."
        );
    }
    if sum.unsent > 0 && !args.request.output.is_data() {
        let effect = "A peer never gets a freed version, and its replica is not consistent until it has caught up";
        say!("UNSENT  {} not replicated yet. {effect}.", output::count(sum.unsent, "version"));
    }
    if args.request.output.is_data() {
        let RemovalStep { versions, bytes, unsent, waiting, locked, .. } = sum;
        let report = json!({
            "versions": versions, "bytes": bytes, "unsent": unsent, "waiting": waiting, "locked": locked, "dry_run": !args.yes,
        });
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
        let what = format!("{} of bucket {}, overwritten or deleted,", amount(&sum), args.bucket);
        say!(
            "PLANNED  {what} can be freed at this site; --older-than keeps the recent ones, and --written-after the originals from before an attack.\n{ONLY_PLANNED}"
        );
    }

    let is_unfiltered = args.older_than.is_none() && args.written_after.is_none();
    if is_unfiltered && sum.versions + sum.locked + sum.waiting == 0 && !args.request.output.is_data() {
        let place = match other_active_site(&args.request, &args.bucket).await {
            Some(active) => format!(" at {active}, because this site is a standby"),
            None => String::new(),
        };
        say!("NOTE  current objects cannot be freed. To give them up, first delete them{place}.");
    }
    Ok(exit::OK)
}

/// Returns the site that accepts the writes to a bucket, if this one is a standby.
async fn other_active_site(request: &RequestArgs, bucket: &str) -> Option<String> {
    let groups = call(&request.socket, api::LIST_FAILOVER_GROUPS).send().await.ok()?;
    let mut of_bucket = groups.into_iter().filter(|group| group.has_bucket(bucket));
    of_bucket.find_map(|group| group.active_site.filter(|active| *active != group.site))
}

fn fixed_time(text: &str) -> Result<String, Error> {
    let now_millis = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    let time = read_time(text, now_millis).map_err(|why| Error::refused(format!("invalid time {text:?}: {why}")))?;
    Ok(exact_time(time))
}
