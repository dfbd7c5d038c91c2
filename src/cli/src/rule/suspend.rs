//! `isthmus rule suspend` and `isthmus rule resume`: pause and resume replication for a rule, for a peer, or on one link.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use crate::shared::resource::for_rule;
use crate::shared::{long_list, socket};
use isthmus_admin::setup::site_replication::Detour;
use isthmus_report::LinkReport;
use isthmus_support::exit;
use isthmus_support::words::printable;

/// The links of a rule, those to a peer, or with both names the rule's link to the peer.
pub(crate) struct Selection {
    pub request: RequestArgs,
    pub rule: Option<String>,
    pub peer: Option<String>,
}

/// Pauses replication; changes stay in the change feed. Exit code: 0 on success, 2 on failure, 64 if the rule or peer
/// does not exist.
pub(crate) async fn suspend(selection: &Selection) -> u8 {
    let links = or_report!(ask(selection, api::SUSPEND_REPLICATION).await);
    let resume = match (selection.rule.as_deref(), selection.peer.as_deref()) {
        (Some(rule), Some(peer)) => format!("isthmus rule resume {rule} --peer {peer}"),
        (Some(rule), None) => format!("isthmus rule resume {rule}"),
        (None, peer) => format!("isthmus peer resume {}", peer.unwrap_or_default()),
    };
    let site = crate::shared::target::option_for(&selection.request.socket);
    let count = output::count(links.len(), "link");
    let headline =
        format!("SUSPENDED  {count}, also after a restart; peers still send to this site. Next: {resume}{site}");
    print(selection.request.output, &headline, &links);
    warn_of_detours(&selection.request).await;
    exit::OK
}

/// Says which peers relay the objects that a suspension or a filter withholds.
pub(crate) async fn warn_of_detours(request: &RequestArgs) {
    if !request.output.is_data() {
        let detours = call(&request.socket, api::LIST_DETOURS).read().await.unwrap_or_default();
        say_all!(detour_lines(&detours, request.output));
    }
}

pub(crate) fn detour_lines(detours: &[Detour], format: Format) -> String {
    let lines = detours.iter().map(|detour| format!("WARNING  {}", detour.message)).collect();
    long_list::lines(format, lines).iter().map(|line| printable(line) + "\n").collect()
}

/// Resumes replication. Exit code: 0 on success, 1 if a link remains suspended for another reason, 2 on failure, 64 if
/// the rule or peer does not exist.
pub(crate) async fn resume(selection: &Selection) -> u8 {
    let links = or_report!(ask(selection, api::RESUME_REPLICATION).await);
    let suspended = links.iter().filter(|l| l.suspended.is_some()).count();
    let headline = match suspended {
        0 => format!("RESUMED  {}", output::count(links.len(), "link")),
        _ => format!(
            "HELD  {suspended} of {} still suspended; the BY column shows the command or setting to undo",
            output::count(links.len(), "link")
        ),
    };
    print(selection.request.output, &headline, &links);
    if suspended == 0 { exit::OK } else { exit::DEGRADED }
}

async fn ask(
    selection: &Selection,
    operation: api::Operation<Vec<LinkReport>>,
) -> Result<Vec<LinkReport>, socket::Error> {
    let site = &selection.request.socket;
    let send = async |rule: Option<(&str, &str)>| {
        let query = Vec::from_iter(rule.into_iter().chain(selection.peer.as_deref().map(|peer| ("peer", peer))));
        call(site, operation.clone()).query(&query).send().await
    };
    match selection.rule.as_deref() {
        Some(name) => for_rule(site, name, async |rule| send(Some(("rule", rule))).await).await,
        None => send(None).await,
    }
}

fn print(format: Format, headline: &str, links: &[LinkReport]) {
    if format.is_data() {
        return output::data(format, &links);
    }
    let row = |l: &LinkReport| {
        let (by, since) = match &l.suspended {
            Some(suspended) => (suspended.cause(), suspended.since.map_or("-".into(), output::utc)),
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
