//! A mass delete raises an alert, and a brake that an earlier release left engaged becomes a suspension.
use super::{LOGS, Life, World};
use crate::harness::cores;
use crate::wait::until;
use futures::{StreamExt, stream};
use isthmus_journal::{Claim, ClaimRequest, Journal};
use isthmus_link::{Checkpoint, DeleteHold, MassDeletePolicy, Record};
use isthmus_replicator::commands::sites;
use serde_json::json;
use std::time::Duration;

const RULE: &str = "  destinations: [{peer: ams}]";
const KEY: &str = "tax/1";

/// Replicates one object under the rule that is written. Then deletes it, and leaves the journal as release 0.4.0 did after its
/// brake had held that delete at a `brakeRelease` of 1.
pub(super) async fn engage_old_brake(world: &World) {
    let life = world.start().await;
    life.is_live().await;
    world.put(KEY).await;
    world.arrive(LOGS, &[KEY]).await;
    life.end().await;
    world.delete(KEY).await;

    let (link, checkpoint) = world.journal.links(None).await.unwrap().remove(0);
    let request = ClaimRequest { at_least: 0, lease: Duration::from_mins(1), patience: Duration::ZERO };
    let Ok(Claim::Owned { epoch }) = world.journal.claim(&link, "old", request).await else {
        panic!("the stopped replicator still owns its link")
    };
    let brake: DeleteHold = serde_json::from_str(r#"{"engaged_at":8,"released_through":7,"release":1}"#).unwrap();
    let checkpoint = Checkpoint { delete_hold: Some(brake), ..checkpoint };
    world.journal.record(&link, epoch, &Record { checkpoint, ..Record::default() }).await.unwrap();
    world.journal.free(&link, epoch).await.unwrap();
}

pub(super) async fn until_suspended(life: &Life, rule: &str) {
    let is_suspended = async || {
        let link = life.replicator.report().links.into_iter().find(|link| link.rule == rule);
        link.is_some_and(|link| link.state == "suspended" && link.suspended.is_some_and(|it| it.is_mass_delete))
    };
    until("the link is suspended for its deletes", is_suspended).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engaged_brake_suspends_its_link_until_that_is_resumed_once() {
    let world = World::new().await;
    world.write_rule(&format!("{RULE}\n  brakeRelease: 1"));
    engage_old_brake(&world).await;

    let life = world.start().await;
    until_suspended(&life, LOGS).await;
    let findings = life.replicator.report().findings();
    let remedy = "after a mass delete; to send the remaining deletes: isthmus rule resume logs --peer ams";
    assert!(findings.iter().any(|finding| finding.message.contains(remedy)), "{findings:?}");
    life.end().await;

    // From now on, the field has no effect.
    world.write_rule(&format!("{RULE}\n  brakeRelease: 2"));
    let life = world.start().await;
    until_suspended(&life, LOGS).await;
    assert!(world.ams.reader.open(LOGS, KEY, None).await.is_ok());
    life.replicator.commands.resume(Some(LOGS), None).await.unwrap();
    life.end().await;

    world.write_rule(RULE);
    let life = world.start().await;
    world.arrive(LOGS, &[KEY, KEY]).await;
    life.end().await;

    let life = world.start().await;
    life.is_live().await;
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_brake_that_was_released_in_the_rule_suspends_nothing() {
    let world = World::new().await;
    world.write_rule(RULE);
    engage_old_brake(&world).await;

    world.write_rule(&format!("{RULE}\n  brakeRelease: 2"));
    let life = world.start().await;
    world.arrive(LOGS, &[KEY, KEY]).await;
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_mass_delete_is_replicated_and_reported() {
    let _core = cores::reserve().await;
    let world = World::new().await;
    let keys = Vec::from_iter((0..MassDeletePolicy::DEFAULT.deletes_min + 10).map(|number| format!("k{number}")));
    stream::iter(&keys).for_each_concurrent(16, |key| world.put(key)).await;

    // Only the deletes are sent, which saves time.
    world.write_rule(&format!("{RULE}\n  replicate: {{existingObjects: Disabled}}"));
    let life = world.start().await;
    life.is_live().await;
    stream::iter(&keys).for_each_concurrent(16, |key| world.delete(key)).await;

    let is_reported = async || {
        let query = serde_json::from_value(json!({"local": true})).unwrap();
        Box::pin(sites::view(&life.replicator, query)).await.protection.mass_deletes == [LOGS]
    };
    until("the mass delete is reported", is_reported).await;
    until("every delete has been sent", async || world.behind().await == Some(0)).await;
    life.end().await;
}
