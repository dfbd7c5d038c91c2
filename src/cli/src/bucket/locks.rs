//! `isthmus bucket locks`: lists the Object Lock retention and legal hold of every version in a bucket, for audits. Rows
//! are streamed, so the bucket can have any size.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use isthmus_report::lock::LockReport;
use isthmus_support::exit;

/// Arguments of `isthmus bucket locks`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// Name of the bucket.
    #[arg(value_name = "BUCKET")]
    bucket: String,
    /// List only keys with this prefix.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
}

/// Lists the versions. Exit code: 0 if every version is under retention or legal hold, 1 if some are not, 2 if unknown,
/// 64 if the bucket does not exist.
pub async fn run(args: &Args) -> u8 {
    let (mut after, mut all, mut open) = (None::<String>, 0u64, 0u64);
    let is_table = matches!(args.request.output, Format::Table | Format::Wide);
    loop {
        let mut query = vec![("bucket", &args.bucket[..]), ("prefix", args.prefix.as_deref().unwrap_or_default())];
        query.extend(after.as_deref().map(|after| ("after", after)));
        let page = or_report!(call(&args.request.socket, api::LIST_LOCKS).query(&query).send().await);
        if is_table && after.is_none() {
            line(["RETENTION", "UNTIL", "HOLD", "WRITTEN", "VERSION", "KEY"]);
        }
        for version in &page.versions {
            print(args.request.output, version);
            all += 1;
            open += u64::from(version.retention.is_none() && !version.legal_hold);
        }
        let Some(next) = page.next else { break };
        after = Some(next);
    }
    if is_table {
        let word = if open == 0 { "LOCKED" } else { "OPEN" };
        say!("\n{word}  {} of {all} versions are under retention or legal hold", all - open);
    }
    if open == 0 { exit::OK } else { exit::DEGRADED }
}

fn print(format: Format, version: &LockReport) {
    match format {
        Format::Json => output::data(format, &serde_json::json!(version)),
        // Each version is printed as a YAML list of one item, and these lists concatenate to a single list.
        Format::Yaml => output::data(format, &[version]),
        Format::Table | Format::Wide => line([
            version.retention.as_deref().unwrap_or("-"),
            &version.until.map_or("-".into(), output::utc),
            if version.legal_hold { "on" } else { "-" },
            &output::utc(version.written),
            &version.version_id,
            &version.key,
        ]),
    }
}

fn line([retention, until, hold, written, version, key]: [&str; 6]) {
    say!("{retention:10}  {until:20}  {hold:4}  {written:20}  {version:32}  {key}");
}
