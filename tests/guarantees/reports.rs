//! Tests what operators see: live drills on rules with the options, and conflicts between conditional writes without them.
use super::s3::{BUCKET, content};
use super::sites::{ROUND_TRIP, Sites};
use super::{both_options, decided_by, within_site};
use crate::harness::Site;
use crate::harness::socket;
use isthmus_drill::report::{Report, Verdict};
use isthmus_report::answer::ConflictReport;
use test_support::latency::LineState;

/// Runs an `isthmus` command, and returns its standard output.
async fn output(site: &Site, line: &str) -> String {
    String::from_utf8(site.cli(&Vec::from_iter(line.split(' '))).await.stdout).expect("UTF-8")
}

/// Waits until a site exports this value for a series of the metric whose labels contain `label`.
pub async fn until_metric(site: &Site, name: &str, label: &str, value: u64) {
    let (start, end) = (format!("isthmus_{name}{{"), format!("}} {value}"));
    let is_exported = async || {
        let text = site.page("/metrics").await;
        text.lines().any(|line| line.starts_with(&start) && line.contains(label) && line.ends_with(&end))
    };
    site.until(&format!("{name} is {value}"), is_exported).await;
}

/// Runs a live drill at `site` as soon as its preflight checks pass.
async fn drill(site: &Site, kind: &str) -> Report {
    let line = format!(
        "failover drill run ams --type {kind} --scope live --rule {BUCKET} --confirm {BUCKET} --duration 20s -o json"
    );
    let mut report = None;
    site.until("the drill is accepted", async || {
        report = serde_json::from_str::<Report>(&output(site, &line).await).ok();
        report.as_ref().is_some_and(|report| report.verdict != Verdict::Refused)
    })
    .await;
    let report = report.expect("the drill was accepted");
    assert_eq!(report.verdict, Verdict::Pass, "{}", report.text());
    println!("{}", report.text());
    report
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: a long drill"]
async fn a_synchronous_rule_is_drilled_only_in_ways_that_leave_a_site_writable() {
    let sites = Sites::start(both_options()).await;
    let [fra, ams] = sites.pair();
    for kind in ["site-loss", "partition"] {
        let line = format!("failover drill run ams --type {kind} --scope live --rule {BUCKET} --confirm {BUCKET}");
        fra.until_exits(&line, 1, "is synchronous, so no site would accept writes").await;
    }
    let report = drill(fra, "switchover").await;
    let at_risk = report.figures.at_risk.as_ref().unwrap();
    assert!(at_risk.versions == 0 && at_risk.acked > 0, "{at_risk:?}");
    ams.until_decided_by("fra").await;
    until_metric(fra, "rule_deciding", "", 1).await;
    until_metric(ams, "rule_deciding", "", 0).await;
    until_metric(ams, "rule_conditional_writes_available", "", 1).await;
    until_metric(ams, "rule_synchronous_available", "", 1).await;
    until_metric(ams, "rule_synchronous_degraded", "", 0).await;
    ams.orders().create("after", &content("after", 10)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: a long drill"]
async fn a_switchover_drill_hands_the_role_over_and_takes_it_back() {
    let sites = Sites::start(decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    let report = drill(fra, "switchover").await;
    let [role] = &report.figures.roles[..] else { panic!("{report:?}") };
    assert!(!role.is_forced && role.away_seconds.is_some() && role.back_seconds.is_some(), "{role:?}");
    ams.until_decided_by("fra").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: a long drill"]
async fn a_site_loss_drill_does_not_force_the_role_of_an_asynchronous_rule() {
    let sites = Sites::start(decided_by("fra")).await;
    let report = drill(sites.pair()[0], "site-loss").await;
    assert!(report.figures.roles.is_empty() && report.text().contains("take-over --force"), "{}", report.text());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn without_a_deciding_site_two_conditional_winners_are_a_conflict_of_their_own_kind() {
    let sites = Sites::start(within_site()).await;
    sites.set_network(LineState::Reset);
    for site in sites.pair() {
        site.orders().create("lock", &content(site.name, 10)).await.unwrap();
        site.orders().put("plain", &content(site.name, 10)).send().await.unwrap();
    }
    sites.set_network(LineState::Up(ROUND_TRIP));
    let fra = sites.pair()[0];
    let mut conflicts: Vec<ConflictReport> = Vec::new();
    fra.until("both conflicts are listed", async || {
        conflicts = socket::get(&fra.dir.join("admin.sock"), "/conflicts").await.unwrap_or_default();
        conflicts.len() == 2
    })
    .await;
    assert!(conflicts.iter().all(|it| it.is_conditional() == (it.key == "lock")), "{conflicts:?}");
    until_metric(fra, "conflicts_total", "conditional_write", 1).await;
    until_metric(fra, "conflicts_total", "concurrent_put", 1).await;
    let text = output(fra, "rule conflicts").await;
    assert!(text.contains("In 1 of them") && text.contains("conditionalWrites"), "{text}");
}
