//! `isthmus bucket trace`: prints the S3 requests of a site as they are answered.
use crate::RequestArgs;
use crate::object::split;
use crate::shared::client::{TIMEOUT, api};
use crate::shared::output::{self, Format};
use crate::shared::remote::Remote;
use crate::shared::socket::{Error, with_query};
use anyhow::{Context, anyhow};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use isthmus_admin::operations::TraceEvent;
use std::time::Duration;
use storage_s3::admin::watch::{KEEP_ALIVE, WatchedRequest};
use tokio::time::{sleep, timeout};

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// The maximum length of a line of the trace. Even a DeleteObjects with 1,000 keys is shorter.
const LINE_BYTES_MAX: usize = 64 << 20;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "`-o wide` adds the query and the headers, and `-o json` prints one document for each request. \
                        Signatures, tokens and encryption keys are never shown."
)]
pub(crate) struct Args {
    /// Show only the requests for this bucket, and for the keys with this beginning. Default: all requests.
    #[arg(value_name = "BUCKET[/PREFIX]")]
    path: Option<String>,
    /// Show only the requests that have failed.
    #[arg(long)]
    errors: bool,
    /// Show only the requests of this user or access key.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    request: RequestArgs,
}

/// Prints requests until the process is interrupted, or the site refuses to continue.
pub(super) async fn run(Args { path, errors, user, request }: Args) -> Result<u8, Error> {
    let (bucket, prefix) = path.as_deref().map(split).transpose()?.unwrap_or_default();
    let filters = [("bucket", bucket), ("prefix", prefix), ("user", user.as_deref().unwrap_or_default())];
    let mut query = Vec::from_iter(filters.into_iter().filter(|(_, value)| !value.is_empty()));
    query.extend(errors.then_some(("errors", "true")));
    let (remote, path) = (Remote::of_site(&request.socket)?, with_query(api::TRACE_REQUESTS.path, &query));
    let open = async || {
        let late = |_| Error::Unknown(anyhow!("no response within {}s", TIMEOUT.as_secs()));
        timeout(TIMEOUT, remote.stream(&path)).await.map_err(late)?
    };

    let mut lines = open().await?;
    eprintln!("Watching the S3 requests at {}. Press Ctrl-C to stop.", remote.profile.endpoint);
    loop {
        // The stream also ends when the site restarts, or another node becomes its primary.
        let why = follow(lines, request.output).await.err().map_or("the site ended it".into(), |it| format!("{it:#}"));
        eprintln!("WARNING  the connection was lost: {why}. Reconnecting.");
        lines = loop {
            sleep(RECONNECT_PAUSE).await;
            match open().await {
                Err(Error::Unknown(_)) => {}
                opened => break opened?,
            }
        };
        print(&TraceEvent::Missed { requests: None }, request.output);
    }
}

async fn follow(mut body: Incoming, format: Format) -> anyhow::Result<()> {
    let mut pending = Vec::new();
    while let Some(frame) = timeout(KEEP_ALIVE * 3, body.frame()).await.context("the site has fallen silent")? {
        let Ok(data) = frame?.into_data() else { continue };
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            pending.extend_from_slice(piece);
            anyhow::ensure!(pending.len() <= LINE_BYTES_MAX, "the site sent a line that is too long");
            if !piece.ends_with(b"\n") {
                continue;
            }
            if !pending.trim_ascii().is_empty() {
                print(&serde_json::from_slice(&pending).context("cannot parse the response")?, format);
            }
            pending.clear();
        }
    }
    Ok(())
}

fn print(event: &TraceEvent, format: Format) {
    match event {
        TraceEvent::Started | TraceEvent::Other => {}
        _ if format.is_data() => output::data(format, event),
        TraceEvent::Missed { requests: None } => say!("MISSED  any requests while the connection was lost"),
        TraceEvent::Missed { requests: Some(count) } => {
            say!("MISSED  {}, because the output was read too slowly", output::count(count, "request"));
        }
        TraceEvent::Request(request) => {
            say!("{}", line(request));
            if format == Format::Wide {
                let parts = [("?", &request.query), (">", &request.request_headers), ("<", &request.response_headers)];
                for (mark, all) in parts.into_iter().chain([("!", &request.failed_keys)]) {
                    all.iter().for_each(|(name, value)| say!("  {mark} {name}: {value}"));
                }
            }
        }
    }
}

/// Describes a request, such as `09:14:02.311Z  200  PutObject  ann  10.0.0.1  12.4ms  6B  photos/cat.jpg`.
fn line(request: &WatchedRequest) -> String {
    let WatchedRequest { time_millis, status, client, .. } = request;
    let date = output::utc(*time_millis);
    let time =
        format!("{}.{:03}Z", date.rsplit(' ').next().unwrap_or_default().trim_end_matches('Z'), time_millis % 1000);
    let operation = if request.operation == "none" { &request.method } else { &request.operation };
    let who = request
        .user
        .clone()
        .or(request.access_key.as_ref().map(|key| format!("({key})")))
        .unwrap_or("anonymous".into());
    let duration = format!("{:.1}ms", request.duration_micros as f64 / 1000.0);
    let size = output::bytes(request.received_bytes.max(request.sent_bytes));

    let mut target = request.bucket.clone().unwrap_or("/".into());
    if let Some(key) = request.key.as_ref().or(request.keys.first()).or(request.query.get("prefix")) {
        target += &format!("/{key}");
    }
    if request.keys.len() > 1 {
        target += &format!(" and {} more", request.keys.len() - 1);
    }
    let failure = match (&request.error, request.failed_keys.values().next()) {
        (Some(code), _) => format!("  {code}"),
        (None, Some(code)) => format!("  {code} for {}", output::count(request.failed_keys.len(), "key")),
        (None, None) => String::new(),
    };
    format!("{time}  {status}  {operation:13}  {who:9}  {client}  {duration:>7}  {size:>8}  {target}{failure}")
}
