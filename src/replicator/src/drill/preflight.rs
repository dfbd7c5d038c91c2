//! Read-only checks before a drill. A drill is refused, with a reason, if its results would be meaningless or if it
//! would make an existing problem worse.
use super::live;
use super::participant::Participant;
use super::site::DrillSite;
use anyhow::{Context, bail, ensure};
use isthmus_drill::endpoint::Extent;
use isthmus_drill::{Plan, Type};
use isthmus_peer::frame::drill::Act;
use isthmus_report::failover::DEFAULT_GROUP;
use isthmus_rule::FarDoc;
use std::time::Duration;

/// Largest clock difference between the two sites, in milliseconds. A larger one is an alert that calls a person, who
/// must correct the clocks first.
const CLOCK_MILLIS_MAX: u64 = 5_000;
/// The certificates must be valid for at least this much longer than the drill may last, so that nothing else fails
/// meanwhile.
const CERTIFICATE_SPARE_MILLIS: u64 = 3_600_000;
/// How long the peer may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs all checks.
///
/// # Errors
/// Returns the reason for the drill's report.
pub(super) async fn check(participant: &Participant, plan: &Plan, extent: Extent) -> anyhow::Result<()> {
    let site = &*participant.site;
    let peer = &plan.peer;
    let destination = site.links.applied().far(peer);
    match destination {
        Some(FarDoc::Site(_)) => {}
        Some(FarDoc::S3(_)) => bail!("{peer} is an external S3 target; a drill needs an isthmus site as its peer"),
        None => bail!("Peer {peer} is not active yet"),
    }
    if destination.is_some_and(|destination| destination.is_suspended()) {
        bail!("Peer {peer} is suspended");
    }
    if plan.is_live() && plan.kind != Type::Partition && site.shared.store.external().is_some() {
        bail!("the clients of an external store cannot be blocked; run a canary drill, or a live partition");
    }
    if extent != Extent::Plan {
        let group = site.failover.reports().into_iter().find(|report| report.group == DEFAULT_GROUP);
        let group = group.context("this site is in no failover group; run isthmus failover allow PEER at each site")?;
        ensure!(group.active_site.is_none_or(|active| active == site.site_id), "run the drill at the active site");
    }
    let here = participant.check()?;
    check_lags(site, peer)?;
    check_certificate(here.certificate_millis, plan, "this site")?;
    if plan.is_live() {
        live::named_links(site, plan)?;
    }
    let asked_at = site.shared.clock.now_millis();
    let there = site.ask_peer(plan, Act::Check, PEER_TIMEOUT).await?;
    let answered_at = site.shared.clock.now_millis();
    // The peer read its clock at some moment between the two.
    let apart = (asked_at.saturating_sub(there.now_millis)).max(there.now_millis.saturating_sub(answered_at));
    if apart > CLOCK_MILLIS_MAX {
        let apart = apart as f64 / 1000.0;
        bail!("the clocks of the two sites are {apart:.1}s apart; fix time synchronization (NTP) first");
    }
    check_certificate(there.certificate_millis, plan, &format!("peer {peer}"))
}

/// Checks that no rule to the peer is behind its objective already.
fn check_lags(site: &DrillSite, peer: &str) -> anyhow::Result<()> {
    let connection = site.connections.get(peer).map(|handle| handle.report(site.shared.clock.now_millis()));
    if let Some(down) = connection.filter(|report| !report.is_up) {
        let why = down.last_error.as_deref().unwrap_or("it has not responded yet");
        bail!("peer {peer} is down: {why}");
    }
    for link in site.status.reports().iter().filter(|l| l.peer == peer && !l.is_standby()) {
        let (Some(rpo), rule) = (link.rpo_seconds, &link.rule) else { continue };
        let lag = link.lag_seconds.with_context(|| format!("the lag of rule {rule} is currently unknown"))?;
        if lag > rpo {
            bail!("rule {rule} already lags by {lag:.1}s, more than its objective of {rpo:.0}s");
        }
    }
    Ok(())
}

fn check_certificate(left_millis: Option<u64>, plan: &Plan, whose: &str) -> anyhow::Result<()> {
    if let Some(left) = left_millis.filter(|left| *left < plan.deadline_millis + CERTIFICATE_SPARE_MILLIS) {
        bail!("the certificate of {whose} expires in {} minutes; renew it first", left / 60_000);
    }
    Ok(())
}
