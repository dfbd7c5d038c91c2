//! `isthmus failover hand-over|take-over`: moves the role of the deciding site, and waits until the new site decides.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::{output, socket};
use isthmus_report::SiteReport;
use isthmus_report::guarantee::{GuaranteeReport, MovedRole, RoleMove};
use isthmus_report::verdict::awaits_operator;
use isthmus_support::exit;
use isthmus_support::words::printable;
use serde::Serialize;
use std::collections::{HashMap, HashSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long to wait for the new site to decide. It first receives the backlog of every other site.
const TIMEOUT: Duration = Duration::from_mins(1);
/// How long a link may need an operator before the command stops waiting for it.
const OBSTACLE_MAX: Duration = Duration::from_secs(2);
/// The pause between two looks at the status. The status is renewed more often, so each look sees the command's effect.
const PAUSE: Duration = Duration::from_millis(500);

/// What became of the role of one rule.
#[derive(Debug, Serialize)]
struct Outcome {
    #[serde(flatten)]
    role: MovedRole,
    /// Whether the site `to` decides now.
    is_deciding: bool,
    /// The state of the rule's conditional writes.
    message: String,
    /// What a forced takeover risks, and what remains to do.
    warnings: Vec<String>,
}

pub(super) async fn run(request: &RequestArgs, peer: &str, rule: Option<&str>, how: RoleMove) -> u8 {
    let outcomes = or_report!(move_roles(request, peer, rule, how).await);
    output::data_or(request.output, &outcomes, || {
        if outcomes.is_empty() {
            say!("OK  conditional writes do not wait for {} until it returns", printable(peer));
        }
        outcomes.iter().flat_map(lines).for_each(|line| say!("{}", crate::shared::target::hinted(&printable(&line))))
    });
    match () {
        () if outcomes.iter().any(|it| it.role.refusal.is_some()) => exit::DEGRADED,
        () if outcomes.iter().all(|it| it.is_deciding) => exit::OK,
        () => exit::UNKNOWN,
    }
}

async fn move_roles(
    request: &RequestArgs,
    peer: &str,
    rule: Option<&str>,
    how: RoleMove,
) -> Result<Vec<Outcome>, socket::Error> {
    let mut query = vec![("peer", peer), ("how", how.name())];
    query.extend(rule.map(|rule| ("rule", rule)));
    let roles = call(&request.socket, api::MOVE_DECIDING_SITE).query(&query).send().await?;
    let (began, mut progress) = (Instant::now(), output::Progress::start());
    loop {
        sleep(PAUSE).await;
        let report = call(&request.socket, api::GET_STATUS).send().await?;
        let rules: HashMap<_, _> = report.guarantees.iter().map(|it| (&it.rule, it)).collect();
        let of = |role: &MovedRole| outcome(role, rules.get(&role.rule).copied());
        let mut outcomes: Vec<Outcome> = roles.iter().map(of).collect();

        // The peer starts to decide only once it has this site's earlier writes.
        let hands_over = how == RoleMove::HandOver && began.elapsed() >= OBSTACLE_MAX;
        let mut awaited = None;
        for it in outcomes.iter_mut().filter(|it| !it.is_deciding && it.role.refusal.is_none()) {
            let mut links = report.links.iter().filter(|link| link.rule == it.role.rule && link.peer == peer);
            match links.find_map(awaits_operator).filter(|_| hands_over) {
                Some(obstacle) => it.warnings.insert(0, obstacle),
                None => awaited = Some(format!("rule {}: {}", it.role.rule, it.message)),
            }
        }
        match awaited.filter(|_| began.elapsed() < TIMEOUT) {
            Some(line) => progress.show(&line, ""),
            None => return Ok(outcomes),
        }
    }
}

fn outcome(role: &MovedRole, report: Option<&GuaranteeReport>) -> Outcome {
    let report = report.cloned().unwrap_or_default();
    let state = report.conditional_writes.unwrap_or_default();
    let (rule, to, excused) = (&role.rule, &role.to, role.excused.join(", "));
    let mut warnings = Vec::new();
    if !excused.is_empty() {
        warnings.push(format!(
            "conditional writes that {excused} acknowledged but did not replicate are unknown here, so the same commit or \
             lock can be granted again. If {excused} is still running, it decides until it reaches this site; stop its \
             clients. When it returns, check `isthmus rule conflicts`"
        ));
    }
    if let Some(state) = report.synchronous.filter(|state| state.works == Some(false)) {
        warnings.push(format!("rule {rule} is synchronous: {}; see its onTimeout", state.message));
    }
    if role.refusal.is_none() && report.configured_site.as_ref().is_some_and(|named| named != to) {
        warnings.push(format!("to keep {to}, set conditionalWrites.decidingSite: {to} in the rules of all sites"));
    }
    let is_deciding = state.works == Some(true) && report.deciding_site.as_ref() == Some(to);
    if !is_deciding && role.refusal.is_none() {
        warnings.push("if a site that it waits for is lost, only `take-over --force` can complete the move".into());
    }
    Outcome { role: role.clone(), is_deciding, message: state.message, warnings }
}

fn lines(outcome: &Outcome) -> Vec<String> {
    let MovedRole { rule, from, to, refusal, .. } = &outcome.role;
    let verdict = match (refusal, from) {
        (Some(why), _) => format!("REFUSED  rule {rule}: {why}"),
        _ if !outcome.is_deciding => format!("PENDING  rule {rule}: {to} does not decide yet; {}", outcome.message),
        (None, Some(from)) if from != to => {
            format!("MOVED  rule {rule}: {to} decides conditional writes in place of {from}")
        }
        (None, _) => format!("OK  rule {rule}: {to} decides conditional writes"),
    };
    [verdict].into_iter().chain(outcome.warnings.iter().map(|warning| format!("WARNING  {warning}"))).collect()
}

/// Returns the steps of a failover to `peer` that the options of this site's rules add.
pub(super) fn steps(report: &SiteReport, peer: &str) -> Vec<String> {
    let linked: HashSet<_> = report.links.iter().filter(|link| link.peer == peer).map(|link| &link.rule).collect();
    let has_link = |it: &&GuaranteeReport| linked.contains(&it.rule);
    let rules = || report.guarantees.iter().filter(has_link);
    let (site, mut steps) = (&report.site, Vec::new());
    if rules().any(|it| it.deciding_site.as_ref() == Some(site)) {
        steps.push(format!(
            "move the deciding site: isthmus failover hand-over {peer}; if this site is already lost, run isthmus failover take-over \
             {site} --force at {peer}"
        ));
    }
    if rules().any(|it| it.synchronous.is_some()) {
        steps.push(format!(
            "if this site goes down and a rule at {peer} is synchronous, set its onTimeout: Continue, or writes may get 503"
        ));
    }
    steps
}
