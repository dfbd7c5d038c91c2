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
    judge(fetching::follow(site, peer, bucket, false).await, peer, waited)
}

fn judge(compared: Result<ContentsReport, Error>, peer: &str, waited: Duration) -> Option<(State, String)> {
    let delivered = |state: State, but: String| (state, format!("the links have delivered everything, but {but}"));
    let report = match compared {
        Ok(report) => report,
        Err(Error::Refused(why)) => {
            return Some(delivered(State::Unknown, format!("the objects were not compared: {why}")));
        }
        Err(Error::Unknown(error)) => return Some((State::Unknown, format!("cannot confirm the result: {error:#}"))),
    };
    if report.is_unsupported {
        return Some(delivered(State::Unknown, format!("{peer} does not list its objects, so they were not compared")));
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
            .map(|but| delivered(State::Sent, but)),
    ];
    verdicts.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_that_were_not_compared_make_the_result_unknown() {
        let state = |compared| judge(compared, "ams", Duration::ZERO).map(|(state, _)| state);
        let equal = ContentsReport::default;
        assert_eq!(state(Ok(equal())), None);
        assert_eq!(state(Ok(ContentsReport { surplus_buckets: vec!["logs".into()], ..equal() })), Some(State::Sent));

        assert_eq!(state(Err(Error::Refused("access denied".into()))), Some(State::Unknown));
        assert_eq!(state(Ok(ContentsReport { is_unsupported: true, ..equal() })), Some(State::Unknown));
        assert_eq!(state(Ok(ContentsReport { errors: vec!["refused".into()], ..equal() })), Some(State::Unknown));
    }
}
