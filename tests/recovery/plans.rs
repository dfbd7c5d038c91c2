//! Tests that a restore does what its plan showed, and nothing to another restore or another owner.
use super::restore::{BUCKET, delete, moment, put, start};
use crate::harness::pair::assert_contains;
use crate::harness::{Layout, Site, socket};
use crate::wait;
use isthmus_report::restore::{RestoreReport, RestoreState};
use serde_json::{Value as Json, json};

async fn restore(site: &Site, options: &str, code: i32) -> String {
    site.run(&format!("bucket restore data --to {options}"), code).await
}

/// Runs the command in the last line of the output that has one.
async fn paste_last(site: &Site, output: &str, code: i32) -> String {
    let command = output.lines().rev().find_map(|line| line.split_once("run: isthmus ")).expect(output).1;
    site.run(command, code).await
}

async fn read(site: &Site, bucket: &str, key: &str) -> String {
    let body = site.s3.get_object().bucket(bucket).key(key).send().await.expect(key).body;
    String::from_utf8(body.collect().await.unwrap().to_vec()).unwrap()
}

/// Returns the states of the restores that were asked to write, the oldest first.
async fn states(site: &Site) -> Vec<RestoreState> {
    let all: Vec<RestoreReport> = socket::get(&site.socket(), "/restores?bucket=data").await.unwrap();
    all.iter().filter(|it| it.request.apply).map(|it| it.state).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_plan_lists_its_keys_and_no_other_key_is_deleted_or_reverted() {
    let sites = start(&[Layout::OneProcess], json!({})).await;
    let [fra] = sites.first();
    tokio::join!(put(fra, "edited", "good"), put(fra, "lost", "good"));
    let good = moment().await;
    tokio::join!(put(fra, "edited", "bad"), put(fra, "junk", "bad"), put(fra, "two\nlines", "bad"));
    delete(fra, "lost", None).await;

    let plan = restore(fra, &format!("{good} --keys"), 0).await;
    assert_contains(&plan, &["REVERT    edited", "DELETE    junk", "UNDELETE  lost", "DELETE    two", "--plan="]);
    assert_contains(&plan, &["1 to revert, 1 to undelete, 2 to delete", "1 gets a new version ID"]);
    assert!(!plan.contains("two\nlines"), "{plan}");

    // The counts stay the same, but one key is another.
    delete(fra, "junk", None).await;
    put(fra, "new", "wanted").await;
    let stopped = paste_last(fra, &plan, 1).await;
    assert_contains(&stopped, &["REFUSED", "2 to delete", "has changed since the plan"]);

    // A plain --yes is held to the last plan, which did not show this version.
    put(fra, "edited", "wanted").await;
    let stopped = restore(fra, &format!("{good} --yes"), 1).await;
    assert_contains(&stopped, &["REFUSED", "has changed since the plan"]);
    assert_eq!(fra.keys(BUCKET).await, ["edited", "new", "two\nlines"]);
    assert_eq!(read(fra, BUCKET, "edited").await, "wanted");

    // Less than the plan showed is within it.
    delete(fra, "new", None).await;
    let restored = paste_last(fra, &stopped, 0).await;
    assert_contains(&restored, &["RESTORED", "1 reverted, 1 undeleted, 1 deleted", "1 gets a new version ID"]);
    assert_eq!(fra.keys(BUCKET).await, ["edited", "lost"]);
    assert_eq!(read(fra, BUCKET, "edited").await, "good");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_plan_beyond_the_quota_names_both_limits_and_works_once_they_are_raised() {
    let sites = start(&[Layout::OneProcess], json!({})).await;
    let [fra] = sites.first();
    put(fra, "a", "good").await;
    let good = moment().await;
    put(fra, "a", "bad").await;
    fra.run("bucket quota data --size 8 --objects 2", 0).await;

    let plan = restore(fra, &good, 0).await;
    assert_contains(&plan, &["PLANNED", "11B of 8B, and 3 of 2 versions", "quota data --size 11 --objects 3"]);
    assert_contains(&restore(fra, &format!("{good} --yes --force"), 1).await, &["REFUSED", "a larger quota"]);

    let warning = plan.lines().find(|line| line.contains("a larger quota")).expect(&plan);
    paste_last(fra, warning, 0).await;
    paste_last(fra, &plan, 0).await;
    assert_eq!(read(fra, BUCKET, "a").await, "good");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_a_restore_that_writes_as_much_replaces_a_waiting_one() {
    use RestoreState::{Cancelled, Refused, Restored, Waiting};

    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    put(fra, "a", "good").await;
    ams.until_has(BUCKET, "a").await;
    let good = moment().await;
    sites.partition(fra, ams);
    put(ams, "a", "bad").await;

    let now = "--yes --timeout 0s";
    assert_contains(&restore(fra, &format!("{good} {now}"), 1).await, &["WAITING"]);
    assert_contains(&restore(fra, &format!("40d {now}"), 1).await, &["REFUSED"]);
    assert_contains(&restore(fra, &format!("{good} --undelete {now}"), 1).await, &["WAITING"]);
    assert_eq!(states(fra).await, [Waiting, Refused, Waiting]);

    assert_contains(&restore(fra, &format!("{good} {now}"), 1).await, &["WAITING", "This has replaced the restore"]);
    assert_contains(&fra.run("bucket restore data", 0).await, &["CANCELLED", "has replaced this one"]);
    sites.heal();
    wait::until("the last restore ends", async || states(fra).await == [Cancelled, Refused, Cancelled, Restored]).await;
    assert_eq!([read(fra, BUCKET, "a").await, read(ams, BUCKET, "a").await], ["good", "good"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_bucket_that_was_created_again_names_its_lost_settings_and_a_strangers_is_left_alone() {
    let sites = start(&[Layout::OneProcess], json!({})).await;
    let [fra] = sites.first();
    fra.run("bucket set data --tags team=web", 0).await;
    put(fra, "salaries", "private").await;
    let good = moment().await;
    fra.purge(BUCKET).await;
    fra.run("bucket remove data", 0).await;

    fra.create_bucket(BUCKET).await;
    fra.until_prints("bucket restore data", &["can be restored to any time since"]).await;
    let plan = restore(fra, &good, 0).await;
    assert_contains(&plan, &["its tags setting of that time does not come back", "To restore, run"]);
    fra.run("bucket remove data", 0).await;

    let output = fra.run("user add bob --policy readwrite -o json", 0).await;
    let key: Json = serde_json::from_str(output.lines().find(|line| line.starts_with('{')).expect(&output)).unwrap();
    let [access_key, secret_key] = ["access_key", "secret_key"].map(|name| key[name].as_str().unwrap());
    let bob = fra.client(access_key, secret_key);
    bob.create_bucket().bucket(BUCKET).send().await.unwrap();
    bob.put_object().bucket(BUCKET).key("index.html").body(vec![b'x'].into()).send().await.unwrap();

    // No plan of this prefix has named the other owner.
    let forced = restore(fra, &format!("{good} --prefix sal --yes --force"), 1).await;
    assert_contains(&forced, &["REFUSED", "a restore in place could reveal"]);

    let refusal = restore(fra, &format!("{good} --yes"), 1).await;
    assert_contains(&refusal, &["REFUSED", "has had another owner", "--into=data-restored-"]);
    assert_contains(&paste_last(fra, &refusal, 0).await, &["RESTORED", "1 copied"]);
    let copy = refusal.split_whitespace().find_map(|word| word.strip_prefix("--into=")).expect(&refusal);
    assert_eq!(read(fra, copy, "salaries").await, "private");
    assert_eq!(fra.keys(BUCKET).await, ["index.html"]);
}
