//! `isthmus object who-deleted` and `isthmus bucket who-deleted`.
use super::transfer::split;
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::shared::socket::Error;
use isthmus_report::deletes::{DeleteHistory, SiteDelete};
use isthmus_support::exit;
use std::time::Duration;
use storage_core::lifecycle::HISTORY_RULE;
use storage_object::audit::deletes::{DeleteAuthor, DeleteEffect, KEPT_DAYS, RECORDS_MAX};

/// The timeout of a search, which is longer than the site waits for its peers.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Object that was deleted, or a bucket or a folder such as photos/2027/ for the latest deletes in it.
    #[arg(value_name = "BUCKET[/KEY]")]
    path: String,
    /// Show only the deletes of this version.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    version_id: Option<String>,
    /// Show at most this many deletes.
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=RECORDS_MAX as u64))]
    limit: u64,
    #[command(flatten)]
    request: RequestArgs,
}

/// What a search is about.
#[derive(Clone, Copy)]
enum Subject<'a> {
    Bucket,
    Key(&'a str),
    Folder(&'a str),
}

pub(super) async fn of_objects(Args { path, version_id, limit, request }: Args) -> Result<u8, Error> {
    let (bucket, key) = split(&path)?;
    let search = async |subject: Subject<'_>| search(&request, bucket, subject, version_id.as_deref(), limit).await;
    if key.is_empty() || key.ends_with('/') {
        return Ok(report(&request, bucket, Subject::Folder(key), &search(Subject::Folder(key)).await?));
    }

    let history = search(Subject::Key(key)).await?;
    if history.deletes.is_empty() {
        let prefix = format!("{key}/");
        let of_folder = search(Subject::Folder(&prefix)).await?;
        if !of_folder.deletes.is_empty() {
            return Ok(report(&request, bucket, Subject::Folder(&prefix), &of_folder));
        }
    }
    Ok(report(&request, bucket, Subject::Key(key), &history))
}

pub(crate) async fn of_bucket(request: &RequestArgs, bucket: &str) -> Result<u8, Error> {
    let history = search(request, bucket, Subject::Bucket, None, 100).await?;
    Ok(report(request, bucket, Subject::Bucket, &history))
}

async fn search(
    request: &RequestArgs,
    bucket: &str,
    subject: Subject<'_>,
    version_id: Option<&str>,
    limit: u64,
) -> Result<DeleteHistory, Error> {
    let (prefix, exact) = match subject {
        Subject::Bucket => ("", "true"),
        Subject::Key(key) => (key, "true"),
        Subject::Folder(prefix) => (prefix, "false"),
    };
    let limit = limit.to_string();
    let mut query = vec![("bucket", bucket), ("prefix", prefix), ("exact", exact), ("limit", limit.as_str())];
    query.extend(version_id.map(|id| ("version_id", id)));
    call(&request.socket, api::LIST_DELETES).query(&query).within(TIMEOUT).send().await
}

fn report(request: &RequestArgs, bucket: &str, subject: Subject<'_>, history: &DeleteHistory) -> u8 {
    let (headline, code) = verdict(bucket, subject, history);
    output::data_or(request.output, history, || {
        say!("{headline}");
        if !history.deletes.is_empty() {
            let head = ["TIME", "SITE", "BY", "ACCESS KEY", "FROM", "ACTION", "KEY", "VERSION"];
            say!("\n{}", output::table(&head, history.deletes.iter().map(row).collect()));
        }
        for it in &history.unsearched {
            eprintln!("WARNING  the deletes at {} were not searched: {}", it.site, it.why);
        }
        if history.is_truncated {
            eprintln!("NOTE  there may be older deletes; raise --limit, or name a longer prefix");
        }
        let has_unknown = history.deletes.iter().any(|it| it.record.by == DeleteAuthor::Unknown);
        if has_unknown || history.deletes.is_empty() {
            eprintln!(
                "NOTE  a site keeps its own deletes for {KEPT_DAYS} days, and up to 150,000 for each bucket. It has none \
                 from earlier releases, and a crash can lose the last moment."
            );
        }
    });
    code
}

/// Returns the first line and the exit code.
fn verdict(bucket: &str, subject: Subject<'_>, history: &DeleteHistory) -> (String, u8) {
    let name = match subject {
        Subject::Bucket => format!("the bucket {bucket}"),
        Subject::Key(key) | Subject::Folder(key) => format!("{bucket}/{key}"),
    };
    let deletes = Vec::from_iter(history.deletes.iter().filter(|it| !it.record.effect.is_command()));
    let is_folder = matches!(subject, Subject::Folder(_));
    let Some(newest) = deletes.first() else {
        return (
            format!("UNKNOWN  no delete {} {name} is recorded", if is_folder { "in" } else { "of" }),
            exit::UNKNOWN,
        );
    };
    if is_folder {
        let found = format!("{} in {name}", output::count(deletes.len(), "recorded delete"));
        if history.unsearched.is_empty() {
            return (format!("FOUND  {found}"), exit::OK);
        }
        return (format!("INCOMPLETE  {found}, but not every site was searched"), exit::UNKNOWN);
    }

    // A lifecycle rule that later removes the hidden versions, or the marker, has not made the object disappear.
    let is_cleanup = |it: &SiteDelete| {
        let is_permanent =
            it.record.effect != DeleteEffect::MarkerAdded && it.record.version_id.as_deref() != Some("null");
        it.record.effect == DeleteEffect::MarkerDeleted
            || (is_permanent && matches!(it.record.by, DeleteAuthor::Lifecycle { .. }))
    };
    let SiteDelete { site, record } = deletes.iter().find(|it| !is_cleanup(it)).unwrap_or(newest);
    let name = match record.version_id.as_deref() {
        Some(id) if record.effect != DeleteEffect::MarkerAdded && id != "null" => format!("version {id} of {name}"),
        _ => name,
    };
    let site = site.as_ref().map(|site| format!(" at site {site}")).unwrap_or_default();
    let when = format!("{site} on {}", output::utc(record.time_millis));
    match &record.by {
        DeleteAuthor::Unknown => {
            (format!("UNKNOWN  {name} was deleted{when}, but no record says by whom"), exit::UNKNOWN)
        }
        DeleteAuthor::Client { address, .. } => {
            (format!("FOUND  {name} was deleted by {} from {address}{when}", author(&record.by)), exit::OK)
        }
        by => (format!("FOUND  {name} was deleted by {}{when}", author(by)), exit::OK),
    }
}

fn author(by: &DeleteAuthor) -> String {
    match by {
        DeleteAuthor::Client { user: Some(user), .. } => user.clone(),
        DeleteAuthor::Client { user: None, .. } => "an anonymous client".into(),
        DeleteAuthor::Socket { uid: Some(uid) } => format!("Unix user {uid}"),
        DeleteAuthor::Socket { uid: None } => "a Unix user".into(),
        DeleteAuthor::Lifecycle { rule: Some(rule) } if rule == HISTORY_RULE => "the history or recovery window".into(),
        DeleteAuthor::Lifecycle { rule: Some(rule) } => format!("lifecycle rule {rule}"),
        DeleteAuthor::Lifecycle { rule: None } => "a lifecycle rule".into(),
        DeleteAuthor::Restore => "a restore".into(),
        DeleteAuthor::Failover => "a forced failover".into(),
        DeleteAuthor::Erase => "`object erase`".into(),
        DeleteAuthor::Free => "`bucket free`".into(),
        DeleteAuthor::Peer { name } => format!("replication from {name}"),
        DeleteAuthor::Resource { name } => format!("the removal of the Bucket resource {name}"),
        DeleteAuthor::Unknown => "unknown".into(),
    }
}

fn row(SiteDelete { site, record }: &SiteDelete) -> Vec<String> {
    let (access_key, from) = match &record.by {
        DeleteAuthor::Client { access_key, address, .. } => (access_key.clone(), Some(address.clone())),
        DeleteAuthor::Socket { .. } => (None, Some("admin socket".into())),
        _ => (None, None),
    };
    let action = match record.effect {
        DeleteEffect::MarkerAdded => "added a delete marker",
        DeleteEffect::MarkerDeleted => "removed a delete marker",
        DeleteEffect::VersionDeleted => "deleted permanently",
        DeleteEffect::BucketDeleted => "deleted the bucket",
        DeleteEffect::RestoreStarted => "started a restore",
        DeleteEffect::EraseStarted => "ran `object erase`",
        DeleteEffect::FreeStarted => "ran `bucket free`",
        DeleteEffect::Other => "deleted",
    };
    let (time, key) = (Some(output::utc(record.time_millis)), (!record.key.is_empty()).then(|| record.key.clone()));
    let (by, action) = (Some(author(&record.by)), Some(action.into()));
    [time, site.clone(), by, access_key, from, action, key, record.version_id.clone()].map(output::or_dash).into()
}
