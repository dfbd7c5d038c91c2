//! Confirms that clients read the same at both sites, once the links have delivered everything.
use super::State;
use crate::shared::fetching;
use crate::shared::socket::Error;
use isthmus_report::contents::{ContentsReport, Outlook};
use isthmus_support::words::some_of;
use std::path::Path;
use std::time::{Duration, Instant};

/// Returns the verdict that replaces REPLICATED, if any. `began` is when the command began to wait.
pub(super) async fn objection(
    site: &Path,
    peer: &str,
    bucket: Option<&str>,
    began: Instant,
) -> Option<(State, String)> {
    let waited = began.elapsed();
    match fetching::follow(site, peer, bucket, false).await {
        Ok(report) => judge(&report, peer, waited),
        Err(Error::Refused(why)) => {
            let message = format!("the links have delivered everything, but the objects were not compared: {why}");
            Some((State::Sent, message))
        }
        Err(Error::Unknown(error)) => Some((State::Unknown, format!("cannot confirm the result: {error:#}"))),
    }
}

fn judge(report: &ContentsReport, peer: &str, waited: Duration) -> Option<(State, String)> {
    let sent = |but: String| (State::Sent, format!("the links have delivered everything, but {but}"));
    if report.is_unsupported {
        return Some(sent(format!("{peer} does not list its objects, so they were not compared")));
    }
    // A busy link always has a backlog. It is enough that nothing in it is older than the command.
    let began_at = report.began_at.saturating_sub(waited.as_millis() as u64);
    let lasting = report
        .describe(|it| it.outlook == Outlook::Lasting || it.outlook == Outlook::Pending && it.oldest_at < began_at);
    let buckets = some_of(&report.missing_buckets, ", ");
    let missing = (!buckets.is_empty())
        .then(|| format!("only {peer} has {buckets}; to restore, run: isthmus peer restore {peer}"));
    let kept = some_of(&report.surplus_buckets, ", ");
    let surplus = (!kept.is_empty()).then(|| format!("this site also has {kept}, which {peer} does not send"));
    let verdicts = [
        report.unchecked().map(|why| (State::Unknown, format!("cannot confirm the result: {why}"))),
        lasting.map(|why| (State::Partial, why)),
        report.describe(|it| it.outlook == Outlook::Withheld).map(|why| (State::Partial, why)),
        missing
            .or(surplus)
            .or(report.describe(|it| matches!(it.outlook, Outlook::Extra | Outlook::Archived)))
            .map(sent),
    ];
    verdicts.into_iter().flatten().next()
}
