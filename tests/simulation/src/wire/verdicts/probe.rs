//! Asks a site's replicator for its verdicts at random moments, and states what each positive verdict claims.
use super::faults::OBJECTIVE_MS;
use super::oracle::{Oracle, is_delivered};
use crate::wire::rng::Rng;
use crate::wire::site::{KEYS, Site};
use crate::wire::store::BUCKET;
use isthmus_cli::rule::{lag, verify};
use isthmus_controller::status::{View, rule};
use isthmus_replicator::Replicator;
use isthmus_report::link::MEASUREMENT_VALID_MS;
use isthmus_rule::watch_kube::Object;
use isthmus_support::exit;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_model::version::Version;
use tokio::time::{sleep, timeout};

/// The longest pause between two requests for the same verdict.
const PAUSE_MAX_MS: u64 = 1_000;
/// The most versions that a client keeps tagging during a comparison. More would only make a run slower.
const TAGGED_MAX: usize = 6;

/// Probes the site's current process until the future is dropped.
pub async fn run(oracle: &Oracle, seed: u64) {
    let started_ms = turmoil::sim_elapsed().unwrap_or_default().as_millis() as u64;
    let mut rng = Rng::new(seed ^ started_ms);
    tokio::join!(
        repeat(oracle, rng.bits(), probe_lag),
        repeat(oracle, rng.bits(), probe_explain),
        repeat(oracle, rng.bits(), probe_verify),
        repeat(oracle, rng.bits(), probe_ready),
    );
}

async fn repeat(oracle: &Oracle, seed: u64, probe: impl AsyncFn(&Oracle, &Replicator, &mut Rng)) {
    let mut rng = Rng::new(seed);
    loop {
        sleep(Duration::from_millis(rng.range(1, PAUSE_MAX_MS))).await;
        if let Some(replicator) = oracle.site.replicator() {
            probe(oracle, &replicator, &mut rng).await;
        }
    }
}

/// A lag of L claims the changes acknowledged more than L before the command started, and `CURRENT` those acknowledged
/// more than the objective before. An empty backlog, on which `rule backlog`, `failover plan` and `peer explain` rely, claims
/// all changes acknowledged before the command started.
async fn probe_lag(oracle: &Oracle, replicator: &Replicator, _: &mut Rng) {
    let (rule, asked_at) = (oracle.rule(), replicator.now_millis());
    let report = replicator.measured_report().await;
    let is_current = lag::verdict(&report.links).1 == exit::OK;
    oracle.count(if is_current { "lag positive" } else { "lag negative" });
    for peer in &oracle.peers {
        if is_current {
            oracle.check_delivered("lag CURRENT", &rule, peer, asked_at - OBJECTIVE_MS);
        }
        let links: Vec<_> = report.links.iter().filter(|link| link.peer == peer.name).cloned().collect();
        for link in &links {
            if let Some(seconds) = link.lag_seconds {
                oracle.check_delivered("lag in seconds", &rule, peer, asked_at - (seconds * 1000.0).round() as u64);
                if link.state == "standby" {
                    oracle.count("lag of a standby link");
                }
            }
            if link.parked_versions > 0 {
                oracle.count("lag with parked versions");
            }
            if link.backlog_versions == Some(0) {
                oracle.count("empty backlog");
                oracle.check_delivered("lag with an empty backlog", &rule, peer, asked_at);
            }
        }
        let connection = report.peers.iter().find(|connection| connection.peer == peer.name);
        if connection
            .is_some_and(|connection| isthmus_cli::object::locate::peer_verdict(connection, &links).1 == exit::OK)
        {
            oracle.check_delivered("lag in explain --peer", &rule, peer, asked_at);
        }
    }
}

/// The state `there` claims that the peer holds what this site wrote of the version, and had not deleted it when the
/// command started. `THERE` claims the same of every peer, for each version that was created here and that the rule selects.
async fn probe_explain(oracle: &Oracle, replicator: &Replicator, rng: &mut Rng) {
    let (rule, key) = (oracle.rule(), format!("k{:02}", rng.range(0, KEYS)));
    let versions: Vec<Version> = oracle.site.store.inspect(|store| store.list(&key).into_iter().cloned().collect());
    let deleted_at = |peer: &Site| -> Vec<_> {
        peer.store.inspect(|store| store.versions_of(&key).filter(|v| v.purged().is_some()).map(|v| v.id).collect())
    };
    let deleted: Vec<_> = oracle.peers.iter().map(|peer| deleted_at(peer)).collect();
    let Ok(explained) = replicator.explainer.explain(BUCKET, &key, None).await else { return };
    let is_positive = isthmus_cli::object::locate::verdict(&explained).1 == exit::OK;
    for (version, shown) in versions.iter().zip(&explained.versions) {
        assert_eq!(version.id.to_string(), shown.version_id, "the store did not change before it was read");
        let own = Version {
            birth: version.birth.clone().filter(|birth| birth.order.origin.as_str() == oracle.site.name),
            tags: version.tags.clone().filter(|tags| tags.stamp.origin.as_str() == oracle.site.name),
            ..Version::blank(&key, version.id)
        };
        for (peer, deleted) in oracle.peers.iter().zip(&deleted) {
            let state = shown.places.iter().find(|place| place.peer == peer.name).map(|place| place.state.as_str());
            match state {
                Some("there") => oracle.count("explain positive"),
                Some("deleted_at_peer") => oracle.count("explain deleted at the peer"),
                Some("not_in_scope") => {}
                _ => oracle.count("explain negative"),
            }
            let is_selected = own.birth.is_some() && key.starts_with(&rule.filter.prefix);
            let is_claimed = state == Some("there") || is_positive && is_selected;
            if is_claimed && (deleted.contains(&version.id) || !is_delivered(peer, &own)) {
                oracle.contradict("explain", &format!("{} lacks a version in the state {state:?}: {own:?}", peer.name));
            }
        }
    }
}

/// `EQUAL` and `ARCHIVED` claim the changes acknowledged before the comparison started.
async fn probe_verify(oracle: &Oracle, replicator: &Replicator, rng: &mut Rng) {
    let (rule, asked_at) = (oracle.rule(), replicator.now_millis());
    let Some(mut report) = replicator.verify(BUCKET, false) else { return };
    let is_tagging = rng.chance(500);
    let mut running: Vec<_> = oracle.peers.iter().collect();
    while report.is_running() {
        sleep(Duration::from_millis(50)).await;
        report = replicator.verified(BUCKET).expect("the comparison was started");
        // The peers are compared one after another, and each verdict is checked as soon as it is given.
        let verdict = |peer: &Site| report.links.iter().find(|link| link.peer == peer.name).map(|link| &*link.verdict);
        for peer in running.extract_if(.., |peer| !matches!(verdict(peer), None | Some("running"))) {
            if matches!(verdict(peer), Some("equal" | "archived")) {
                oracle.count("verify positive");
                oracle.check_delivered("verify EQUAL", &rule, peer, asked_at);
            } else {
                oracle.count("verify negative");
            }
        }
        if is_tagging {
            tag_undelivered(oracle, rng);
        }
    }
    if verify::code(&report) == exit::OK {
        oracle.peers.iter().for_each(|peer| oracle.check_delivered("verify with exit code 0", &rule, peer, asked_at));
    }
}

/// Tags the versions that have not arrived, so that they differ in another way when they are compared again.
fn tag_undelivered(oracle: &Oracle, rng: &mut Rng) {
    let prefix = oracle.rule().filter.prefix;
    let changes = oracle.peers.iter().flat_map(|peer| oracle.undelivered(peer)).map(|(_, change)| change);
    let versions: BTreeSet<_> =
        changes.filter(|c| c.key.starts_with(&prefix) && c.purged().is_none()).map(|c| (c.key, c.id)).collect();
    if versions.len() > TAGGED_MAX {
        return;
    }
    let tags = BTreeMap::from([("n".to_string(), rng.bits().to_string())]);
    for (key, id) in versions {
        oracle.site.acknowledge(oracle.site.store.write(|store, now| store.tag(now, &key, id, tags.clone())));
    }
}

/// `Ready` claims the changes acknowledged before both `oldestPendingTime` and `measuredTime` of the same status, and that
/// the measurement is recent.
async fn probe_ready(oracle: &Oracle, replicator: &Replicator, _: &mut Rng) {
    let Ok(others) = timeout(Duration::from_millis(1), replicator.others()).await else { return };
    let (snapshot, now) = (oracle.site.rules.borrow().clone(), replicator.now_millis());
    let mut report = replicator.report();
    for link in &mut report.links {
        link.complete_from(&others);
    }
    let site = oracle.site.name;
    let view = View { site, resources: &snapshot, report: &report, leader: site, leader_epoch: 1, now };
    let status = rule::status(&view, &Object { kind: "ReplicationRule", name: BUCKET.into(), ..Object::default() });
    if !status.conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True") {
        return oracle.count("Ready negative");
    }
    oracle.count("Ready positive");
    let [measured, oldest] =
        [status.measured_time, status.oldest_pending_time].map(|time| time.map(|time| time.0.as_millisecond() as u64));
    let measured = measured.unwrap_or(now).max(now - MEASUREMENT_VALID_MS);
    for peer in &oracle.peers {
        oracle.check_delivered("Ready", &snapshot.rules[BUCKET], peer, measured.min(oldest.unwrap_or(measured)));
    }
}
