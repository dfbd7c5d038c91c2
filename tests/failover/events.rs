//! The last event of a key agrees with what clients read, at the active site and at one that returns with late writes.
use super::{BUCKET, until_group};
use crate::harness::mesh::{SECRET_KEY, Sites};
use crate::harness::{Site, files};
use crate::integrations::events::{Webhook, configuration};
use crate::wait;
use serde_json::json;

const KEY: &str = "kept.csv";

async fn subscribe(site: &Site, is_replicated: bool) -> Webhook {
    let webhook = Webhook::default();
    files::write(&site.dir.join("webhook-token"), SECRET_KEY);
    let connection = json!({"url": webhook.start().await, "token_file": "webhook-token"});
    let receivers = json!([{"name": "index", "webhook": connection, "replicated": is_replicated}]);
    site.edit("site.yaml", "\nstore:\n", &format!("\nstore:\n  event_receivers: {receivers}\n"));
    site.restart().await;

    let rules = configuration("arn:isthmus:sqs::index:webhook", &["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]);
    let request = site.s3.put_bucket_notification_configuration().bucket(BUCKET);
    request.notification_configuration(rules).send().await.unwrap();
    webhook
}

fn events_of(webhook: &Webhook, key: &str) -> Vec<String> {
    let taken = webhook.taken.lock().unwrap();
    let records = taken.iter().map(|(_, event)| &event["Records"][0]);
    let of_key = records.filter(|record| record["s3"]["object"]["key"] == key);
    of_key.map(|record| record["eventName"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_late_delete_has_no_event_until_it_is_accepted_and_its_own_site_takes_it_back() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.share(&[peer], json!({"recoveryWindow": "30d"}));
    }
    sites.until_in_sync().await;
    fra.create_bucket(BUCKET).await;
    ams.until_bucket(BUCKET, true).await;
    let at_fra = subscribe(fra, false).await;
    let at_ams = subscribe(ams, true).await;
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        site.run(&format!("failover allow {peer}"), 0).await;
    }
    sites.switch(fra, "fra").await;
    fra.put(BUCKET, KEY).await;
    wait::until("ams reports the object", async || !events_of(&at_ams, KEY).is_empty()).await;

    sites.partition(fra, ams);
    ams.until_status("a partition", |report| report.peers.iter().all(|it| !it.is_up)).await;
    fra.s3.delete_object().bucket(BUCKET).key(KEY).send().await.unwrap();
    ams.run("failover force --lost fra", 0).await;
    sites.heal();
    until_group(ams, |group| !group["outages"][0]["returned_at"].is_null()).await;

    let corrected = ["ObjectCreated:Put", "ObjectRemoved:DeleteMarkerCreated", "ObjectCreated:Copy"];
    wait::until("fra reports the cover", async || events_of(&at_fra, KEY) == corrected).await;
    ams.put(BUCKET, "later.csv").await;
    wait::until("ams has reported all before", async || !events_of(&at_ams, "later.csv").is_empty()).await;
    assert_eq!(events_of(&at_ams, KEY), corrected[..1]);

    ams.run("failover late-writes --accept orders", 0).await;
    wait::until("ams reports the delete", async || events_of(&at_ams, KEY) == corrected[..2]).await;
}
