//! A rule that takes over keys from another one takes over their backlog.
use super::mass_deletes::{engage_old_brake, until_suspended};
use super::{LOGS, World};
use crate::wait::until;
use isthmus_journal::Journal;
use test_support::pair::document;

/// The name and prefix of each rule, in ascending priority.
type Rules = &'static [(&'static str, &'static str)];

const ALL: Rules = &[("all", "")];
const NESTED: Rules = &[("all", ""), ("tax", "tax/")];
const NEW_ONLY: &str = "replicate: {existingObjects: Disabled}";

fn write(world: &World, rules: Rules, options: &[&str]) {
    let options = options.join("\n  ");
    let rule = |(priority, (name, prefix)): (usize, &(&str, &str))| {
        let spec = format!(
            "  siteRef: {{name: fra}}\n  bucket: {LOGS}\n  destinations: [{{peer: ams}}]\n  priority: {priority}\n  \
             filter: {{prefix: '{prefix}'}}\n  {options}"
        );
        document("ReplicationRule", name, &spec)
    };
    world.write_rule_file(&rules.iter().enumerate().map(rule).collect::<Vec<_>>().join("\n---\n"));
}

async fn have_started(world: &World, rules: Rules) {
    until("the links have checkpoints", async || world.journal.links(None).await.unwrap().len() == rules.len()).await;
}

async fn delivers_the_backlog(before: Rules, after: Rules, restarts: bool) {
    let world = World::new().await;
    world.put("tax/old").await;
    write(&world, before, &[NEW_ONLY, "suspend: true"]);
    let mut life = world.start().await;
    have_started(&world, before).await;
    world.put("app/1").await;
    world.put("tax/1").await;
    write(&world, after, &[NEW_ONLY]);
    if restarts {
        life.end().await;
        life = world.start().await;
    } else {
        world.read_again(&mut life);
    }
    world.arrive(LOGS, &["app/1", "tax/1"]).await;
    until("nothing is pending", async || world.retained().await == 0).await;
    life.end().await;
    assert_eq!(world.arrived(LOGS).await, ["app/1", "tax/1"], "from {before:?} to {after:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_rule_sends_the_backlog_of_its_keys_and_no_older_object() {
    let changes: [Rules; 3] = [NESTED, &[("all", "app/"), ("tax", "tax/")], &[("renamed", "")]];
    for after in changes {
        for restarts in [false, true] {
            Box::pin(delivers_the_backlog(ALL, after, restarts)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_rule_goes_back_for_the_backlog_of_a_removed_one() {
    let world = World::new().await;
    world.put("tax/old").await;
    write(&world, NESTED, &[NEW_ONLY]);
    let text = std::fs::read_to_string(world.folder.of("fra").join("rule.yaml")).unwrap();
    world.write_rule_file(&text.replace("priority: 1", "priority: 1\n  suspend: true"));
    let mut life = world.start().await;
    have_started(&world, NESTED).await;
    world.put("tax/1").await;
    world.put("app/1").await;
    world.arrive(LOGS, &["app/1"]).await;
    until("only the suspended link is behind", async || world.retained().await == 2).await;
    write(&world, ALL, &[NEW_ONLY]);
    world.read_again(&mut life);
    world.arrive(LOGS, &["app/1", "tax/1"]).await;
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_objects_that_were_still_to_be_sent_are_part_of_the_backlog() {
    let world = World::new().await;
    world.put("tax/old").await;
    write(&world, ALL, &["suspend: true"]);
    let mut life = world.start().await;
    have_started(&world, ALL).await;
    write(&world, &[("tax", "tax/")], &[NEW_ONLY]);
    world.read_again(&mut life);
    world.arrive(LOGS, &["tax/old"]).await;
    life.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn held_deletes_stay_held_under_the_new_rule() {
    for existing in [NEW_ONLY, ""] {
        let world = World::new().await;
        write(&world, ALL, &[existing]);
        engage_old_brake(&world).await;
        write(&world, &[("renamed", "")], &[existing]);
        let mut life = world.start().await;
        until_suspended(&life, "renamed").await;

        write(&world, &[("renamed", ""), ("tax", "tax/")], &[existing]);
        world.read_again(&mut life);
        until_suspended(&life, "tax").await;
        life.end().await;
        assert_eq!(world.arrived(LOGS).await, ["tax/1"]);
    }
}

#[tokio::test]
async fn no_rule_is_displaced_while_priorities_change_one_at_a_time() {
    let world = World::new().await;
    write(&world, &[("a", ""), ("b", "x"), ("c", "xy")], &[]);
    let dir = world.folder.of("fra");
    let mut text = std::fs::read_to_string(dir.join("rule.yaml")).unwrap();
    let mut loaded = isthmus_rule::watch_directory::read(&dir, None);
    for (priority, prefix, active) in [(0, "", [0, 1, 2]), (1, "x", [0, 1, 2]), (2, "xy", [1, 2, 3])] {
        let lines = |priority: u32| format!("priority: {priority}\n  filter: {{prefix: '{prefix}'}}");
        text = text.replace(&lines(priority), &lines(priority + 1));
        world.write_rule_file(&text);
        loaded = isthmus_rule::watch_directory::read(&dir, Some(&loaded));
        assert_eq!(loaded.snapshot.rules.values().map(|rule| rule.priority).collect::<Vec<_>>(), active);
    }
}
