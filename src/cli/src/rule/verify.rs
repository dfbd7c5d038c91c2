//! `isthmus rule verify RULE [--repair [--existing]]`: starts a comparison in a running process
//! (`replicator/outbound/compare/verify.rs`), shows its progress, and prints the verdict.
use crate::shared::client::{api, call};
use crate::shared::resource::{OneRule, for_rule};
use crate::shared::{output, socket};
use isthmus_report::verification::{DifferenceKind, Outcome};
use isthmus_report::{LinkVerify, VerifyReport};
use isthmus_support::exit;
use std::path::Path;
use std::time::Duration;

/// How often the state of a running comparison is asked for.
const POLL: Duration = Duration::from_millis(500);

/// Arguments of `isthmus rule verify`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    comparison: Comparison,
    /// Also fail if an archive keeps objects that have expired here, or if the objects could not be compared.
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    rule: OneRule,
}

/// How to compare.
#[derive(clap::Args, Debug)]
struct Comparison {
    /// Resend the versions that are missing or different at a peer, and fetch those that this site has lost.
    #[arg(long)]
    repair: bool,
    /// Also compare and send objects the rule skips: those older than the rule, and those found in a recreated bucket. This
    /// includes the permanent deletes from before an upgrade.
    #[arg(long, requires = "repair")]
    existing: bool,
    /// Also read every object at both ends, and compare its data.
    #[arg(long)]
    content: bool,
}

/// Runs the comparison and prints the result. Exit code: 0 if equal, repaired or archived, 1 if different or behind, 2 if
/// unknown.
pub async fn run(args: &Args) -> u8 {
    let site = &args.rule.request.socket;
    let report =
        or_report!(for_rule(site, &args.rule.name, async |rule| compare(site, rule, &args.comparison).await).await);
    output::data_or(args.rule.request.output, &report, || {
        say_all!(crate::shared::target::hinted(&text(&output::escaped(&report))))
    });
    code(&report).max(if args.strict { strict_code(&report) } else { exit::OK })
}

/// Returns the exit code for the results that only `--strict` treats as failures.
fn strict_code(report: &VerifyReport) -> u8 {
    let of_link = |link: &LinkVerify| match link.outcome() {
        Outcome::Archived => exit::DEGRADED,
        Outcome::Equal | Outcome::Repaired if link.sample_reasons(DifferenceKind::Unchecked).next().is_some() => {
            exit::UNKNOWN
        }
        _ => exit::OK,
    };
    report.links.iter().map(of_link).max().unwrap_or(exit::OK)
}

/// Compares a rule's buckets, including their data, and repairs what it can.
pub(crate) async fn compare_contents(socket: &Path, rule: String) -> Result<VerifyReport, socket::Error> {
    compare(socket, &rule, &Comparison { repair: true, existing: false, content: true }).await
}

/// Starts a comparison and waits for its end.
async fn compare(socket: &Path, rule: &str, args: &Comparison) -> Result<VerifyReport, socket::Error> {
    let (repair, existing) = (args.repair.to_string(), args.existing.to_string());
    let mut query = vec![("rule", rule), ("repair", &repair), ("existing", &existing)];
    query.extend(args.content.then_some(("content", "true")));
    let mut report = call(socket, api::START_VERIFICATION).query(&query).send().await?;
    if (report.repair, report.existing) != (args.repair, args.existing) {
        let how = match (report.repair, report.existing) {
            (false, _) => "without --repair",
            (true, false) => "with --repair but without --existing",
            (true, true) => "with --repair --existing",
        };
        let why = format!("a verification of rule {rule} is already running {how}; wait for it to finish");
        return Err(socket::Error::Refused(why));
    }
    let mut progress = output::Progress::start();
    while report.is_running() {
        let running = report.links.iter().filter(|link| link.outcome() == Outcome::Running);
        let parts = running.map(|link| {
            format!("{}: {} versions compared, {} differences so far", link.peer, link.versions, link.differences())
        });
        progress.show(&Vec::from_iter(parts).join("; "), "");
        tokio::time::sleep(POLL).await;
        report = call(socket, api::GET_VERIFICATION).query(&[("rule", rule)]).send().await?;
    }
    Ok(report)
}

/// Returns the exit code for a finished comparison.
pub fn code(report: &VerifyReport) -> u8 {
    let has = |outcome| report.links.iter().any(|link| link.outcome() == outcome);
    if has(Outcome::Unknown) {
        exit::UNKNOWN
    } else if has(Outcome::Different) || has(Outcome::Behind) {
        exit::DEGRADED
    } else {
        exit::OK
    }
}

/// Formats the report as text, with each link's verdict first.
pub fn text(report: &VerifyReport) -> String {
    report.links.iter().map(|link| format_link(report, link)).collect()
}

fn format_link(report: &VerifyReport, link: &LinkVerify) -> String {
    let place = format!("{} {} {}", link.bucket, if link.is_import { "from" } else { "to" }, link.peer);
    let (versions, time) = (output::count(link.versions, "version"), output::seconds(link.seconds));
    let cost = if link.is_import {
        format!("Compared {versions} in {time}.")
    } else {
        // The count leaves out what the peer wrote, which only the comparison of the current objects covers.
        let sent = if link.versions == 0 {
            "This site had no version of its own to send.".into()
        } else {
            format!("The rule covers {versions} of this site.")
        };
        let (requests, size) = (output::count(link.questions, "request"), output::bytes(link.wire_bytes));
        format!("{sent} Comparing took {requests} and {time}, and transferred {size}.")
    };
    let has_compared_objects = !link.is_import && link.sample_reasons(DifferenceKind::Unchecked).next().is_none();
    let equal = if has_compared_objects {
        "clients read the same objects at both sites, whoever wrote them"
    } else {
        "the destination has every version that the rule sends"
    };
    let verdict = link.verdict.to_uppercase();
    let versions = |number: u64| output::count(number, "version");
    let mut out = match (&link.error, link.outcome()) {
        (Some(error), _) => format!("{verdict}  {place}: {error}\n{cost}\n"),
        (None, Outcome::Equal) => format!("{verdict}  {place}: {equal}\n{cost}\n"),
        (None, Outcome::Archived) => {
            let reasons = Vec::from_iter(link.sample_reasons(DifferenceKind::Archived)).join("; ");
            format!("{verdict}  {place}: the destination has every object of this site; {reasons}\n{cost}\n")
        }
        (None, Outcome::Different) if link.differences() == 0 && !link.samples.is_empty() => {
            let reasons = Vec::from_iter(link.sample_reasons(DifferenceKind::Withheld)).join("; ");
            format!("{verdict}  {place}: {reasons}\n{cost}\n")
        }
        (None, Outcome::Behind) => format!("{verdict}  {place}: {} replicating.\n{cost}\n", versions(link.pending)),
        (None, Outcome::Repaired) => format!("{verdict}  {place}: {} resent.\n{cost}\n", versions(link.repaired)),
        (None, _) => {
            let next = format!(" Next: isthmus rule verify {} --repair", report.rule);
            // A difference with a reason is not one that a repair would send.
            let is_explained = !link.samples.is_empty() && link.samples.iter().all(|sample| sample.reason.is_some());
            let next = if report.repair || link.held.is_some() || is_explained { "" } else { next.as_str() };
            format!("{verdict}  {place}: {}.{next}\n{cost}\n", versions(link.differences()))
        }
    };
    let headline = out.clone();
    if link.contents > 0 {
        let objects = output::count(link.contents, "object");
        out += &format!("The data of {objects} ({}) was read and compared.\n", output::bytes(link.content_bytes));
    }
    match link.excluded {
        Some(0) => {}
        Some(count) => {
            let versions = if count == 1 { "version differs" } else { "versions differ" };
            out += &format!(
                "{count} {versions} because of filter or replicate in rule {}, or because of permanent deletes from \
                 before it began to send them.\n",
                report.rule
            );
        }
        None if link.error.is_none() => out += "Versions that the rule excludes were not counted.\n",
        None => {}
    }
    if link.deleted_at_peer > 0 {
        let versions = output::count(link.deleted_at_peer, "version");
        out += &format!("Permanently deleted at {} but not at this site: {versions}.\n", link.peer);
    }
    if let Some(held) = &link.held {
        out += &format!("replication on this link is paused: {held}\n");
    }
    if link.differences() + link.repaired + link.covered + link.pending > 0 {
        out += &format!(
            "missing at peer {}  mismatched {}  missing here {}  pending {}  repaired {}  already at peer {}\n",
            link.missing_there, link.unlike, link.missing_here, link.pending, link.repaired, link.covered
        );
    }
    for sample in &link.samples {
        let untold = sample.reason.as_deref().filter(|reason| !headline.contains(*reason));
        let reason = untold.map_or(String::new(), |reason| format!("  {reason}"));
        let kind = match DifferenceKind::parse(&sample.kind) {
            Some(DifferenceKind::MissingAtPeer) => "missing at peer",
            Some(DifferenceKind::MissingHere) => "missing here",
            Some(DifferenceKind::Mismatched) => "mismatched",
            Some(DifferenceKind::Unchecked) => {
                out += &format!("UNCHECKED{reason}\n");
                continue;
            }
            Some(DifferenceKind::Pending | DifferenceKind::Withheld | DifferenceKind::Archived) | None => &sample.kind,
        };
        out += &format!("{kind}  {}  {}{reason}\n", sample.key, sample.version_id);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(verdicts: &[&str]) -> VerifyReport {
        let link = |verdict: &&str| LinkVerify { verdict: verdict.to_string(), ..LinkVerify::default() };
        VerifyReport { rule: "r".into(), repair: false, existing: false, links: verdicts.iter().map(link).collect() }
    }

    #[test]
    fn the_worst_link_makes_the_exit_code() {
        assert_eq!(code(&report(&["equal", "repaired"])), exit::OK);
        assert_eq!(code(&report(&["equal", "behind"])), exit::DEGRADED);
        assert_eq!(code(&report(&["different", "equal"])), exit::DEGRADED);
        assert_eq!(code(&report(&["different", "unknown"])), exit::UNKNOWN);
    }

    #[test]
    fn the_verdict_comes_first_and_says_what_to_do() {
        assert!(text(&report(&["different"])).starts_with("DIFFERENT  "));
        assert!(text(&report(&["different"])).contains("isthmus rule verify r --repair"));
    }

    #[test]
    fn an_earlier_delete_has_its_remedy_once() {
        let (kind, reason) = (DifferenceKind::Withheld.into(), Some("run: the remedy".into()));
        let mut found = report(&["different"]);
        found.links[0].samples.push(isthmus_report::Sample { kind, reason, ..Default::default() });
        found.links[0].excluded = Some(1);

        let said = text(&found);
        assert_eq!(said.matches("the remedy").count(), 1, "{said}");
        assert!(said.contains("permanent deletes from before"), "{said}");
    }
}
