//! Reduces the findings of a site to their root causes, and summarizes them. The verdict still comes from `health.rs`.
use super::finding::{Code, Condition, Finding};
use super::health::unreachable_peers;
use super::site_replication::{not_ready, pending_for};
use super::{LinkReport, PeerReport, SiteReport};
use isthmus_support::words::count;
use storage_protocol::cluster::NodeRole;

/// Up to this many conditions with one code are listed one by one, so that each has its own remedy.
const SEPARATE_MAX: usize = 3;
/// The first line of a status, and the short status, fit a terminal of this width.
pub const COLUMNS: usize = 80;
/// What separates the clauses of a message.
const SEPARATORS: [&str; 3] = [": ", "; ", ". "];
/// The words with which the remedy in a message begins.
const REMEDY_WORDS: [&str; 20] = [
    "isthmus",
    "run",
    "see",
    "check",
    "correct",
    "change",
    "delete",
    "restore",
    "replicate",
    "upgrade",
    "make",
    "add",
    "set",
    "undo",
    "exclude",
    "empty",
    "to",
    "To",
    "if",
    "If",
];

impl SiteReport {
    /// Returns the findings without those that only follow from another, the worst first. It is empty only at a healthy site.
    pub fn causes(&self) -> Vec<Finding> {
        let findings = self.findings();
        let has = |codes: &[Code]| findings.iter().any(|finding| codes.contains(&finding.code));
        let lacks_store = has(&[Code::StoreUnreachable, Code::NoPrimary, Code::PoolMissing]);
        let lacks_drives = has(&[Code::NodeDown, Code::DriveOffline, Code::DriveHealing]);
        let unreachable = Vec::from_iter(self.peers.iter().filter(|peer| !peer.is_up));

        let mut causes = Vec::new();
        for finding in &findings {
            let conditions = Vec::from_iter(self.problems.conditions.iter().filter(|it| it.code() == finding.code));
            match finding.code {
                Code::RedundancyReduced | Code::RedundancyUnknown if lacks_store || lacks_drives => {}
                Code::DriveOffline if self.are_offline_drives_on_lost_nodes() => {}
                Code::LagUnknown | Code::MemberNotReady if lacks_store => {}
                Code::Late if lacks_store || self.links.iter().filter(|it| it.is_late()).all(has_cause) => {}
                Code::Starting if lacks_store || has(&[Code::JournalUnavailable]) => {}
                Code::PeerDown => {
                    // The problem of a failover group names its lost active site, and has the more urgent remedy.
                    let others = unreachable.iter().filter(|peer| !self.is_lost_active_site(peer));
                    causes.extend(unreachable_peers(&Vec::from_iter(others.map(|peer| peer.peer.as_str()))));
                }
                code if !conditions.is_empty() => {
                    let own = Vec::from_iter(conditions.into_iter().filter(|it| !self.follows_from_peer(it)));
                    if own.len() > SEPARATE_MAX {
                        causes.push(finding.clone());
                    } else {
                        causes.extend(own.iter().map(|it| Finding { code, count: 1, message: it.message.clone() }));
                    }
                }
                _ => causes.push(finding.clone()),
            }
        }
        if causes.is_empty() { findings } else { causes }
    }

    fn are_offline_drives_on_lost_nodes(&self) -> bool {
        let Some(store) = &self.store else { return false };
        let lost = || store.cluster.iter().flat_map(|it| &it.nodes).filter(|node| node.role == NodeRole::Down);
        let mut offline = store.drives.iter().filter(|drive| drive.offline.is_some() && !drive.is_rebuilding());
        offline.all(|drive| lost().any(|node| node.slots.contains(&drive.drive)))
    }

    fn is_lost_active_site(&self, peer: &PeerReport) -> bool {
        let lost = format!("the active site {} ", peer.site);
        let of_groups = self.problems.conditions.iter().filter(|it| it.code() == Code::FailoverProblem);
        of_groups.map(|it| without_group(&it.message)).any(|message| message.starts_with(&lost))
    }

    /// Whether a condition only says that site replication waits for a peer that is unreachable or suspended.
    fn follows_from_peer(&self, condition: &Condition) -> bool {
        self.peers.iter().any(|PeerReport { peer, is_up, .. }| {
            let is_about_peer = match condition.code() {
                Code::MemberNotReady => condition.message.starts_with(&not_ready(peer)),
                Code::BucketsPending => condition.message.contains(&pending_for(peer)),
                _ => false,
            };
            let links = || self.links.iter().filter(|link| link.peer == *peer);
            let is_suspended = || links().next().is_some() && links().all(is_suspended_as_a_whole);
            is_about_peer && (!is_up || is_suspended())
        })
    }
}

/// Whether the link's peer, or site replication itself, is suspended rather than one rule.
fn is_suspended_as_a_whole(link: &LinkReport) -> bool {
    link.suspended.as_ref().is_some_and(|it| !it.by.contains("--rule") && !it.by.contains("ReplicationRule"))
}

/// Whether another finding says why a link is behind.
fn has_cause(link: &LinkReport) -> bool {
    let codes = [Code::PeerDown, Code::VersionsParked, Code::TargetFull, Code::PeerCannotEncrypt, Code::ClockAhead];
    link.is_held() || codes.iter().any(|code| code.affects(link))
}

fn without_group(message: &str) -> &str {
    message.strip_prefix("failover group ").and_then(|rest| rest.split_once(": ")).map_or(message, |(_, rest)| rest)
}

impl Finding {
    /// Returns the problem in a few words.
    fn brief(&self) -> &str {
        // These messages begin with the error of another part, which does not say what has failed.
        match self.code {
            Code::JournalUnavailable => return "the journal cannot be used",
            Code::StoreUnreachable => return "the store is unreachable",
            Code::DataLost => return "this site lost data, and is resyncing",
            Code::WritesRefused => return "the store refuses writes",
            Code::NoPrimary => return "the store has no primary",
            Code::NodeProblem => return "a node has a problem",
            Code::KeyMissing => return "a master key is missing or unusable",
            Code::EventsRefused => return "a notification target rejects events",
            Code::TierFails => return "a storage tier is failing",
            Code::InventoryFails => return "an inventory report is failing",
            Code::ClockDoubted => return "this site's clock is implausible",
            _ => {}
        }
        let ends = SEPARATORS.into_iter().chain([" ("]);
        ends.fold(without_group(&self.message), |text, end| text.split(end).next().unwrap_or(text))
    }

    /// Splits the message into the problem and its remedy, if it has one.
    pub fn problem_and_remedy(&self) -> (String, Option<&str>) {
        let message = self.message.as_str();
        let remedy_at = |at: usize| {
            let rest = SEPARATORS.iter().find_map(|separator| message[at..].strip_prefix(separator))?;
            REMEDY_WORDS.contains(&rest.split([' ', ':']).next()?).then_some((at, rest))
        };
        let Some((at, remedy)) = message.char_indices().find_map(|(at, _)| remedy_at(at)) else {
            return (message.into(), None);
        };

        let problem = &message[..at];
        let is_in_parentheses = problem.matches('(').count() > problem.matches(')').count();
        match remedy.strip_suffix(')') {
            _ if !is_in_parentheses => (problem.into(), Some(remedy)),
            Some(remedy) => (format!("{problem})"), Some(remedy)),
            None => (message.into(), None),
        }
    }
}

/// Returns the first line of a degraded site's status, which names the worst of its `causes` and counts the others.
/// The `site` is unknown while no replicator answers.
pub fn first_line(site: Option<&str>, causes: &[Finding]) -> String {
    let site = site.map(|site| format!("site {site}: ")).unwrap_or_default();
    let more = match causes.len() {
        0 | 1 => String::new(),
        all => format!(", and {}", count(all - 1, "more problem")),
    };
    let wordings = causes.first().map(|it| [it.brief().to_owned(), format!("{}: {}", it.code.what(), it.count)]);
    let mut lines = wordings.into_iter().flatten().map(|worst| format!("DEGRADED  {site}{worst}{more}"));
    let counted = || format!("DEGRADED  {site}{}", count(causes.len(), "problem"));
    lines.find(|line| line.chars().count() <= COLUMNS).unwrap_or_else(counted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Problems;
    use crate::failover::{GroupMember, GroupReport, Line, Role};
    use crate::site_replication::{BucketNote, MemberReport, MemberState};

    /// The site ams, some minutes after it has lost its peer fra.
    fn without_fra() -> SiteReport {
        let peers = vec![PeerReport { peer: "fra".into(), site: "fra".into(), ..PeerReport::default() }];
        let link = LinkReport { state: "peer_down".into(), lag_seconds: Some(300.0), ..LinkReport::default() };
        let (state, pending) = (MemberState::Unreachable, vec![BucketNote::default()]);
        let member = MemberReport { peer: "fra".into(), state, pending, ..MemberReport::default() };
        let problems = Problems { rejected: Vec::new(), conditions: member.conditions() };
        SiteReport { site: "ams".into(), peers, links: vec![link], problems, ..SiteReport::default() }
    }

    #[test]
    fn a_lost_peer_is_one_cause_of_four_findings() {
        let site = without_fra();
        let causes = site.causes();
        assert_eq!((site.findings().len(), causes.len()), (4, 1));
        assert_eq!(first_line(Some("ams"), &causes), "DEGRADED  site ams: fra is unreachable");
        assert_eq!(causes[0].problem_and_remedy(), ("fra is unreachable".into(), Some("isthmus peer explain fra")));
    }

    #[test]
    fn the_loss_of_the_active_site_leads_to_the_forced_failover() {
        let member = |site: &str, line| GroupMember { site: site.into(), line, ..GroupMember::default() };
        let mut group = GroupReport {
            group: "site".into(),
            site: "ams".into(),
            role: Role::Standby,
            active_site: Some("fra".into()),
            members: vec![member("ams", Line::Connected), member("fra", Line::Lost)],
            ..GroupReport::default()
        };
        group.advise();
        let mut site = without_fra();
        site.problems.conditions.extend(group.conditions());

        let causes = site.causes();
        assert_eq!(causes.len(), 1, "{causes:?}");
        assert!(first_line(Some("ams"), &causes).starts_with("DEGRADED  site ams: the active site fra "));
        assert!(causes[0].problem_and_remedy().1.unwrap().contains("isthmus failover force --lost fra"));
    }

    #[test]
    fn a_link_that_is_late_for_another_reason_is_a_second_cause() {
        let mut site = without_fra();
        site.links.push(LinkReport { state: "live".into(), lag_seconds: Some(90.0), ..LinkReport::default() });
        assert_eq!(
            first_line(Some("ams"), &site.causes()),
            "DEGRADED  site ams: fra is unreachable, and 1 more problem"
        );
    }

    #[test]
    fn the_first_line_fits_whatever_the_message_is() {
        for code in Code::all() {
            let causes = vec![Finding { code, count: 10_000, message: "long ".repeat(100) }; 12];
            for site in ["fra".to_owned(), "s".repeat(32)] {
                assert!(first_line(Some(&site), &causes).len() <= COLUMNS, "{code:?}");
            }
        }
    }

    #[test]
    fn a_remedy_keeps_its_condition_and_its_site() {
        for (message, problem, remedy) in [
            (
                "it failed: no route; if it is old, run at b: x",
                "it failed: no route",
                Some("if it is old, run at b: x"),
            ),
            ("1 in conflict (logs: they differ; run `x`)", "1 in conflict (logs: they differ)", Some("run `x`")),
            ("it failed: no route", "it failed: no route", None),
        ] {
            let finding = Finding { code: Code::ResourceDegraded, count: 1, message: message.into() };
            assert_eq!(finding.problem_and_remedy(), (problem.into(), remedy));
        }
    }
}
