//! Tests that bucket events reach a webhook with the right names and in order, despite rejected deliveries and
//! `kill -9`.
use crate::harness::Site;
use crate::harness::fleet::{BUCKET, Fleet, SECRET_KEY};
use crate::wait;
use aws_sdk_s3::types::{
    Event, FilterRule, FilterRuleName, NotificationConfiguration, NotificationConfigurationFilter, QueueConfiguration,
    S3KeyFilter,
};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use bytes::Bytes;
use isthmus_report::Code;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

/// A webhook that takes events, or refuses them for a while.
#[derive(Clone, Default)]
pub struct Webhook {
    /// Each event with its time of arrival.
    pub taken: Arc<Mutex<Vec<(Instant, Json)>>>,
    refuses: Arc<AtomicBool>,
}

impl Webhook {
    pub async fn start(&self) -> String {
        let hook = self.clone();
        let take = async move |headers: HeaderMap, body: axum::Json<Json>| {
            assert_eq!(headers["authorization"], format!("Bearer {SECRET_KEY}"));
            if hook.refuses.load(Ordering::Relaxed) {
                return StatusCode::INTERNAL_SERVER_ERROR;
            }
            hook.taken.lock().unwrap().push((Instant::now(), body.0));
            StatusCode::OK
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a webhook");
        let address = format!("http://{}/events", listener.local_addr().expect("it is bound"));
        tokio::spawn(axum::serve(listener, axum::Router::new().route("/events", post(take))).into_future());
        address
    }

    /// The names of the events of each key, in the order in which they came, without repetitions.
    fn names(&self) -> BTreeMap<String, Vec<String>> {
        let (mut names, mut last): (BTreeMap<String, Vec<String>>, BTreeMap<String, String>) = Default::default();
        for (_, event) in &*self.taken.lock().unwrap() {
            let record = &event["Records"][0];
            let object = &record["s3"]["object"];
            let text = |value: &Json| value.as_str().expect("a text").to_owned();
            let (key, sequencer) = (text(&object["key"]), text(&object["sequencer"]));
            if last.get(&key).is_none_or(|last| *last < sequencer) {
                names.entry(key.clone()).or_default().push(text(&record["eventName"]));
                last.insert(key, sequencer);
            }
        }
        names
    }
}

pub async fn until(what: &str, site: &Site, holds: impl AsyncFn() -> bool) {
    wait::until(&format!("{}: {what}", site.name), holds).await;
}

pub fn configuration(arn: &str, events: &[&str]) -> NotificationConfiguration {
    let suffix = FilterRule::builder().name(FilterRuleName::Suffix).value(".csv").build();
    let filter = NotificationConfigurationFilter::builder().key(S3KeyFilter::builder().filter_rules(suffix).build());
    let events = events.iter().map(|event| Event::from(*event)).collect();
    let queue = QueueConfiguration::builder().queue_arn(arn).set_events(Some(events)).filter(filter.build());
    NotificationConfiguration::builder().queue_configurations(queue.build().expect("a whole rule")).build()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_is_told_of_every_change_although_it_and_the_store_fail() {
    let (fleet, webhook) = (Fleet::write(&["fra"], 4).await, Webhook::default());
    let (site, address) = (&fleet.sites[0], webhook.start().await);
    let file = site.dir.join("site.yaml");
    let receiver = format!(
        "store:\n  event_receivers:\n    - {{name: pipeline, webhook: {{url: \"{address}\", token_file: secret-key}}}}"
    );
    let text = fs::read_to_string(&file).unwrap().replacen("store:", &receiver, 1);
    fs::write(&file, text).unwrap();
    site.start().await;
    let client = site.s3().client;
    let set = async |configuration: NotificationConfiguration| {
        let request = client.put_bucket_notification_configuration().bucket(BUCKET);
        request.notification_configuration(configuration).send().await
    };
    let arn = "arn:minio:sqs::pipeline:webhook";
    for (arn, events, why) in [
        ("arn:minio:sqs::other:webhook", &["s3:ObjectCreated:*"][..], "arn:isthmus:sqs::pipeline:webhook"),
        (arn, &["s3:ObjectAccessed:*"], "is not supported"),
    ] {
        let refused = set(configuration(arn, events)).await.expect_err(why);
        let refused = aws_sdk_s3::error::DisplayErrorContext(refused).to_string();
        assert!(refused.contains("InvalidArgument") && refused.contains(why), "{refused}");
    }
    set(configuration(arn, &["s3:ObjectCreated:*", "s3:ObjectRemoved:*"])).await.expect("a receiver that is there");
    let held = client.get_bucket_notification_configuration().bucket(BUCKET).send().await.expect("it is there");
    let held = &held.queue_configurations()[0];
    assert_eq!((held.queue_arn(), held.events().len(), held.id().is_some()), (arn, 2, true));

    let put = async |key: &str| site.s3().put(key, Bytes::from_static(b"a,b\n")).await.expect("it is written");
    let mut waits = Vec::new();
    for n in 0..20 {
        let key = format!("{n}.csv");
        put(&key).await;
        let acked = Instant::now();
        until("an event of each", site, async || webhook.names().contains_key(&key)).await;
        let came = webhook.taken.lock().unwrap().last().expect("it came").0;
        waits.push(came.saturating_duration_since(acked));
    }
    waits.sort();
    println!("an event comes {:?} after the answer to its PUT (median of 20), {:?} at most", waits[10], waits[19]);
    put("not-asked-for.txt").await;
    let copy = client.copy_object().bucket(BUCKET).key("copy.csv").copy_source(format!("{BUCKET}/0.csv"));
    copy.send().await.expect("a copy");
    let upload = site.s3().upload("parts.csv", &[Bytes::from_static(b"c,d\n")]).await.expect("a part");
    site.s3().complete("parts.csv", &upload).await.expect("an object");

    webhook.refuses.store(true, Ordering::Relaxed);
    let gone = put("0.csv").await;
    site.s3().delete("0.csv").await.expect("a marker");
    site.s3().purge("0.csv", &gone).await.expect("gone for good");
    let refused =
        async || site.status().await.is_ok_and(|s| s.findings().iter().any(|f| f.code == Code::EventsRefused));
    until("the status says who refuses", site, refused).await;
    site.kill().await;
    site.start().await;
    let site_again = site.s3();
    site_again.put("last.csv", Bytes::from_static(b"e")).await.expect("it is written");
    webhook.refuses.store(false, Ordering::Relaxed);
    until("what waited comes", site, async || webhook.names().contains_key("last.csv")).await;
    until("all of it", site, async || webhook.names()["0.csv"].len() >= 4).await;
    let names = webhook.names();
    let of = |key: &str| names[key].iter().map(String::as_str).collect::<Vec<_>>();
    // The version was deleted for good after the marker was set.
    let removed = ["ObjectRemoved:DeleteMarkerCreated", "ObjectRemoved:Delete"];
    assert_eq!(of("0.csv"), [&["ObjectCreated:Put", "ObjectCreated:Put"][..], &removed].concat());
    assert_eq!(of("copy.csv"), ["ObjectCreated:Copy"]);
    assert_eq!(of("parts.csv"), ["ObjectCreated:CompleteMultipartUpload"]);
    assert!(!names.contains_key("not-asked-for.txt") && names.len() == 23, "{names:?}");
    let healthy =
        async || site.status().await.is_ok_and(|s| s.findings().iter().all(|f| f.code != Code::EventsRefused));
    until("the status is well again", site, healthy).await;
    let metrics = site.metrics().await;
    for series in [
        "isthmus_store_events_total{site=\"fra\",receiver=\"pipeline\",result=\"taken\"} ",
        "isthmus_store_event_receiver_refuses{site=\"fra\",receiver=\"pipeline\"} 0",
    ] {
        assert!(metrics.contains(series), "{series} is not in\n{metrics}");
    }

    let client = site.s3().client;
    let none = client.put_bucket_notification_configuration().bucket(BUCKET);
    none.notification_configuration(NotificationConfiguration::builder().build()).send().await.expect("nobody is told");
    let consumers = async || {
        let all: Vec<isthmus_report::ConsumerReport> =
            crate::harness::socket::get(&site.socket(), "/consumers").await.expect("a list");
        all.is_empty()
    };
    until("nothing is kept for it", site, consumers).await;
    fleet.no_alarm();
}
