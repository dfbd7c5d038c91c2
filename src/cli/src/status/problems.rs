//! The beginning of a degraded site's status: one short line, and then each cause with what to do next.
use isthmus_report::diagnosis::first_line;
use isthmus_report::finding::Finding;
use isthmus_report::verdict::why;
use isthmus_report::view::scans;
use isthmus_report::{Code, SiteReport};
use isthmus_support::words::printable;

/// The most lines that explain one cause.
const DETAILS_MAX: usize = 3;
/// The parts of the full status to which remedies refer.
const SECTIONS: [&str; 3] = ["WHY column", "STORE section", "SCANS section"];

/// Whether the full status follows the problems, with its tables of peers, links and drives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tables {
    Follow,
    AreLeftOut,
}

/// Formats the causes as escaped lines. `remarks` are facts that do not degrade the site.
pub(super) fn text(report: &SiteReport, causes: &[Finding], remarks: &[String], tables: Tables) -> String {
    let first = first_line(Some(&report.site), causes);
    let mut text = printable(&first) + "\n";
    for cause in causes {
        let (problem, remedy) = cause.problem_and_remedy();
        if causes.len() > 1 || !first.ends_with(&problem) {
            text += "\n";
            text += &line("PROBLEM", &problem);
        }
        if tables == Tables::AreLeftOut {
            text.extend(details(report, cause.code).iter().take(DETAILS_MAX).map(|detail| line("WHY", detail)));
        }
        text += &line("NEXT", &next_step(cause.code, remedy, tables));
    }
    if !remarks.is_empty() {
        text += "\n";
        text += &line("NOTE", &remarks.join("; "));
    }
    text
}

fn line(heading: &str, text: &str) -> String {
    format!("{heading:8}  {}\n", printable(text))
}

fn next_step(code: Code, remedy: Option<&str>, tables: Tables) -> String {
    let is_left_out = |remedy: &str| tables == Tables::AreLeftOut && SECTIONS.iter().any(|part| remedy.contains(part));
    match remedy {
        Some(remedy) if !is_left_out(remedy) => remedy.into(),
        _ if code.command() != "isthmus status" => code.command().into(),
        _ => format!("look up {} under Troubleshooting in the manual", code.word()),
    }
}

/// Returns what the tables of the full status say about a cause.
fn details(report: &SiteReport, code: Code) -> Vec<String> {
    match code {
        Code::PeerDown => {
            let unreachable = report.peers.iter().filter(|peer| !peer.is_up);
            unreachable.filter_map(|it| Some(format!("{}: {}", it.peer, it.last_error.as_ref()?))).collect()
        }
        Code::DriveOffline => {
            let drives = report.store.iter().flat_map(|store| &store.drives).filter(|drive| !drive.is_rebuilding());
            drives.filter_map(|it| Some(format!("drive {}: {}", it.drive, it.offline.as_ref()?))).collect()
        }
        Code::ScanFailing | Code::ScanOverdue | Code::EventsFailing | Code::CatalogRebuilt => {
            scans::problems(&report.scans).collect()
        }
        Code::DocumentRejected => {
            report.problems.rejected.iter().map(|it| format!("{} {}: {}", it.document, it.place, it.message)).collect()
        }
        // The remedy names the command or the field that has suspended the links.
        Code::Suspended => Vec::new(),
        _ => {
            let affected = report.links.iter().filter(|link| code.affects(link)).map(|link| (link, why(link)));
            let explained = affected.filter(|(_, why)| why != "-").take(DETAILS_MAX);
            explained.map(|(link, why)| format!("{} to {}: {why}", link.bucket, link.peer)).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::{ConditionReport, LinkReport, PeerReport};

    fn shown(report: SiteReport, tables: Tables) -> String {
        let report = SiteReport { site: "fra".into(), ..report };
        text(&report, &report.causes(), &[], tables)
    }

    #[test]
    fn a_cause_that_fits_the_first_line_is_not_repeated() {
        let peers = vec![PeerReport { peer: "ams".into(), ..PeerReport::default() }];
        let expected = "DEGRADED  site fra: ams is unreachable\nNEXT      isthmus peer explain ams\n";
        assert_eq!(shown(SiteReport { peers, ..SiteReport::default() }, Tables::Follow), expected);
    }

    #[test]
    fn the_short_status_has_the_reason_instead_of_a_reference_to_its_table() {
        let missing = ConditionReport { reason: "BucketNotFound".into(), message: "create it".into(), holds: true };
        let link = LinkReport { bucket: "logs".into(), peer: "ams".into(), ..LinkReport::default() };
        let links = vec![LinkReport { conditions: vec![missing], ..link }];
        let report = SiteReport { links, ..SiteReport::default() };
        assert!(shown(report.clone(), Tables::Follow).ends_with("NEXT      see the WHY column\n"));

        let short = shown(report, Tables::AreLeftOut);
        assert!(short.contains("logs to ams: BucketNotFound: create it\n") && !short.contains("column"), "{short}");
    }
}
