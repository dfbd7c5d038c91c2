//! `isthmus suspend` and `isthmus resume`: pause and resume replication for a rule, for a peer, or on one link.
use super::RequestArgs;
use super::long_list;
use super::output::{self, Format};
use super::socket::{self, Method};
use crate::exit;
use crate::report::LinkReport;

/// Arguments of `isthmus suspend` and `isthmus resume`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// Select the links of this ReplicationRule.
    #[arg(long, value_name = "RULE", required_unless_present = "peer")]
    rule: Option<String>,
    /// Select the links to this Peer; with --rule, only that rule's link.
    #[arg(long, value_name = "PEER")]
    peer: Option<String>,
}

/// Pauses replication; changes stay in the change feed. Exit code: 0 on success, 2 on failure, 64 if the rule or peer
/// does not exist.
pub async fn suspend(args: &Args) -> u8 {
    let links = match ask(args, "/suspend").await {
        Ok(links) => links,
        Err(e) => return e.report(),
    };
    let named = [("--rule", &args.rule), ("--peer", &args.peer)];
    let named: String =
        named.into_iter().filter_map(|(flag, name)| Some(format!(" {flag} {}", name.as_ref()?))).collect();
    let headline = format!(
        "SUSPENDED  {}; this persists across restarts. Next: isthmus resume{named}",
        output::count(links.len(), "link")
    );
    print(args.request.output, &headline, &links);
    exit::OK
}

/// Resumes replication. Exit code: 0 on success, 1 if a link remains suspended for another reason, 2 on failure, 64 if
/// the rule or peer does not exist.
pub async fn resume(args: &Args) -> u8 {
    let links = match ask(args, "/resume").await {
        Ok(links) => links,
        Err(e) => return e.report(),
    };
    let suspended = links.iter().filter(|l| l.suspended.is_some()).count();
    let headline = match suspended {
        0 => format!("RESUMED  {}", output::count(links.len(), "link")),
        _ => format!(
            "HELD  {suspended} of {} still suspended; the BY column shows the command or setting to undo",
            output::count(links.len(), "link")
        ),
    };
    print(args.request.output, &headline, &links);
    if suspended == 0 { exit::OK } else { exit::DEGRADED }
}

async fn ask(args: &Args, path: &str) -> Result<Vec<LinkReport>, socket::Error> {
    let names = [("rule", &args.rule), ("peer", &args.peer)];
    let query: Vec<(&str, &str)> = names.iter().filter_map(|(n, v)| Some((*n, v.as_deref()?))).collect();
    socket::ask(&args.request.socket, Method::POST, &socket::with_query(path, &query)).await
}

fn print(format: Format, headline: &str, links: &[LinkReport]) {
    if format.is_data() {
        return output::data(format, &links);
    }
    let row = |l: &LinkReport| {
        let (by, since) = match &l.suspended {
            Some(suspended) => (suspended.by.clone(), suspended.since.map_or("-".into(), output::utc)),
            None => ("-".into(), "-".into()),
        };
        vec![l.rule.clone(), l.bucket.clone(), l.peer.clone(), output::lag(l), output::backlog(l), by, since]
    };
    let head = ["RULE", "BUCKET", "PEER", "LAG", "BACKLOG", "BY", "SINCE"];
    say!("{headline}\n");
    say_all!(
        long_list::table(format, &head, links, |a, b| a.suspended.is_none().cmp(&b.suspended.is_none()), row) + "\n"
    );
}
