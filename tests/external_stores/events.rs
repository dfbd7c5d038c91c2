//! The event feeds of MinIO, SQS and Ceph, from a client's request to the hint.
use crate::harness::rng::Rng;
use crate::harness::servers::*;
use hyper::Method;
use isthmus_backend::external::events::{EventSettings, Events, Hint, HintKind, Hints, router};
use isthmus_backend::s3::rest::Rest;
use serde_json::{Value, json};
use std::assert_matches;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// A key that changes if it is decoded once too often or too rarely.
const KEY: &str = "dir/a +%41ü";

/// A followed bucket, and the hints that it has received.
#[derive(Default)]
struct Feed {
    events: Arc<Events>,
    bucket: String,
    hints: Mutex<Vec<Hint>>,
    rescans: AtomicUsize,
}

impl Hints for Feed {
    fn hint(&self, hint: Hint) {
        self.hints.lock().unwrap().push(hint);
    }
    fn rescan(&self) {
        self.rescans.fetch_add(1, Ordering::SeqCst);
    }
}

impl Feed {
    fn follow(events: &Arc<Events>, bucket: &str) -> Arc<Feed> {
        let feed = Arc::new(Feed { events: events.clone(), bucket: bucket.into(), ..Feed::default() });
        let own = feed.clone();
        tokio::spawn(async move { own.events.follow(&own.bucket, own.clone()).await });
        feed
    }

    async fn connects(&self, times: usize) {
        until("the feed asks for a scan", async || self.rescans.load(Ordering::SeqCst) >= times).await;
    }

    async fn receives(&self, key: &str, kind: HintKind) -> Option<String> {
        let find = || self.hints.lock().unwrap().iter().find(|hint| hint.key == key && hint.kind == kind).cloned();
        until(&format!("{key} is reported as {kind:?}"), async || find().is_some()).await;
        find().unwrap().store_id
    }

    async fn advises(&self, remedy: &str) {
        until(remedy, async || self.events.status(&self.bucket).error.is_some_and(|error| error.contains(remedy)))
            .await;
    }
}

async fn rest(endpoint: &Endpoint) -> Rest {
    Rest::new(&endpoint.settings()).await.unwrap()
}

/// Serves the webhook of `events`, both as the site's store and as the Peer `old`.
async fn serve(events: &Arc<Events>) -> Endpoint {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let events = events.clone();
    let routes = router(move |peer| matches!(peer, None | Some("old")).then(|| events.clone()));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    Endpoint { url, access_key: "unused".into(), secret_key: "unused".into(), ca: None }
}

fn message(bucket: &str, key: &str, token: &str) -> String {
    let subject = json!({"bucket": {"name": bucket}, "object": {"key": key}});
    json!({"Records": [{"eventName": "ObjectCreated:Put", "s3": subject, "opaqueData": token}]}).to_string()
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn minio_reports_every_kind_of_change_and_a_reconnect_asks_for_a_scan() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let client = minio.endpoint.client().await;
    create_versioned(&client, "photos").await;
    let proxy = Proxy::start(&minio.endpoint).await;
    let events = Arc::<Events>::default();
    events.configure(rest(&proxy.endpoint).await, EventSettings::default());
    let feed = Feed::follow(&events, "photos");
    feed.connects(1).await;
    let id = put(&client, "photos", KEY, "data").await;
    tag(&client, "photos", KEY, &id, "new").await;
    let marker = delete(&client, "photos", KEY).await;
    purge(&client, "photos", KEY, &id).await;
    for kind in [HintKind::Created, HintKind::Attributes, HintKind::Removed] {
        assert_eq!(feed.receives(KEY, kind).await.as_ref(), Some(&id));
    }
    assert_eq!(feed.receives(KEY, HintKind::MarkerCreated).await, Some(marker));

    proxy.set(|_: &Seen| Some(Fault::Error(403, "AccessDenied")));
    proxy.cut();
    feed.advises("s3:ListenBucketNotification").await;
    proxy.set(|_: &Seen| Some(Fault::Html(200)));
    feed.advises("expected a stream of events").await;
    proxy.heal();
    feed.connects(2).await;
    assert_eq!(events.status("photos").error, None);
    events.configure(rest(&proxy.endpoint).await, EventSettings::Off);
    until("the feed is off", async || events.status("photos").source.is_none()).await;
}

#[tokio::test]
#[ignore = "needs moto"]
async fn one_sqs_queue_serves_several_buckets_in_every_envelope() {
    let (_moto, endpoint) = moto().await;
    let rest = rest(&endpoint).await;
    let sqs = async |action: &str, body: Value| -> Value {
        let request = rest.path(Method::POST, "/").service("sqs").header("x-amz-target", format!("AmazonSQS.{action}"));
        let request = request.header("content-type", "application/x-amz-json-1.0").bytes(body.to_string().into());
        serde_json::from_slice(&request.send().await.unwrap().bytes(1 << 20).await.unwrap()).unwrap()
    };
    let url = format!("{}/123456789012/changes", endpoint.url);
    let events = Arc::<Events>::default();
    events.configure(rest.clone(), EventSettings::Sqs { queue_url: url.clone() });
    let [photos, videos] = ["photos", "videos"].map(|bucket| Feed::follow(&events, bucket));
    videos.advises("changes.sqs.queueURL").await;
    sqs("CreateQueue", json!({"QueueName": "changes"})).await;
    videos.connects(1).await;

    let client = endpoint.client().await;
    create_versioned(&client, "photos").await;
    let notification = "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:us-east-1:123456789012:changes\
                        </Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    rest.object(Method::PUT, "photos", "").query("notification", "").bytes(notification.into()).send().await.unwrap();
    put(&client, "photos", KEY, "data").await;
    photos.receives(KEY, HintKind::Created).await;

    let detail = json!({"bucket": {"name": "videos"}, "object": {"key": "bridge", "version-id": "7"}});
    for body in [
        json!({"Type": "Notification", "Message": message("videos", "through+sns", "")}),
        json!({"detail-type": "Object Tags Deleted", "detail": detail}),
        json!({"order": 17}),
    ] {
        sqs("SendMessage", json!({"QueueUrl": url, "MessageBody": body.to_string()})).await;
    }
    videos.receives("through sns", HintKind::Created).await;
    assert_eq!(videos.receives("bridge", HintKind::Attributes).await.as_deref(), Some("7"));
    videos.advises("dedicated queue").await;
    let queue = sqs("GetQueueAttributes", json!({"QueueUrl": url, "AttributeNames": ["All"]})).await;
    assert_eq!(queue["Attributes"]["ApproximateNumberOfMessagesNotVisible"], "1", "only events are deleted");
    assert_eq!(events.status("photos").received, 1);
}

#[tokio::test]
#[ignore = "release: needs Ceph"]
async fn ceph_pushes_to_a_new_notification_and_keeps_the_existing_one() {
    let endpoint = ceph("other");
    let client = endpoint.client().await;
    let bucket = unique("events");
    create_versioned(&client, &bucket).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "s3cr+t=&\n").unwrap();
    let mut feeds = Vec::new();
    for path in ["events", "events/old"] {
        let events = Arc::<Events>::default();
        let url = Some(format!("{}/{path}", serve(&events).await.url));
        events.configure(rest(&endpoint).await, EventSettings::Webhook { token_file: token.path().into(), url });
        let feed = Feed::follow(&events, &bucket);
        feed.connects(1).await;
        feeds.push(feed);
    }
    let id = put(&client, &bucket, KEY, "data").await;
    let marker = delete(&client, &bucket, KEY).await;
    for feed in feeds {
        assert_eq!(feed.receives(KEY, HintKind::Created).await.as_ref(), Some(&id));
        assert_eq!(feed.receives(KEY, HintKind::MarkerCreated).await.as_ref(), Some(&marker));
    }
}

#[tokio::test]
async fn the_webhook_reports_a_wrong_token_and_survives_fuzzed_messages() {
    let events = Arc::<Events>::default();
    let webhook = rest(&serve(&events).await).await;
    let post = async |path: &str, body: Vec<u8>| {
        webhook.path(Method::POST, path).bytes(body.into()).send_unchecked().await.unwrap().status.as_u16()
    };
    let with_token = |token| message("photos", KEY, token).into_bytes();
    assert_eq!(post("/events", with_token("secret")).await, 404);
    let token = tempfile::NamedTempFile::new().unwrap();
    events.configure(webhook.clone(), EventSettings::Webhook { token_file: token.path().into(), url: None });
    let feed = Feed::follow(&events, "photos");
    feed.advises("tokenSecretRef").await;
    assert_eq!(post("/events", with_token("")).await, 503);
    std::fs::write(&token, "secret").unwrap();
    assert_eq!(post("/events/unknown", with_token("secret")).await, 404);
    assert_eq!(post("/events", with_token("guess")).await, 403);
    feed.advises("OpaqueData").await;

    let (mut rng, _replay) = Rng::of("survives_fuzzed_messages", 1);
    for _ in 0..300 {
        let mut body = with_token("guess");
        let at = rng.index(body.len());
        let end = body.len().min(at + rng.index(12));
        let noise = ["", "\"", "[", "null", "\\u0000", "%", "{}", "1e999"];
        body.splice(at..end, noise[rng.index(noise.len())].bytes());
        assert_matches!(post("/events", body).await, 400 | 403);
    }
    assert_eq!(events.status("photos").received, 0);
    assert_eq!(post("/events/old", with_token("secret")).await, 200);
    feed.receives(KEY, HintKind::Created).await;
    assert_eq!(events.status("photos").error, None);
}
