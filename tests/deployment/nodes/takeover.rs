//! Tests replication, users, notifications, the audit log and drills while the primary changes.
use super::cluster::{CUSTOMER_KEY, Cluster, answered, download, write};
use super::sites::Sites;
use crate::deployment::{BUCKET, DEADLINE, SECRET, until};
use crate::harness::http;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::Credentials;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::types::{
    CompletedMultipartUpload, CompletedPart, NotificationConfiguration, ObjectLockLegalHoldStatus, QueueConfiguration,
    ServerSideEncryption,
};
use axum::http::StatusCode;
use serde_json::{Value as Json, json};
use std::fs;
use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, TcpSocket};

/// The events that a webhook has accepted. It refuses them while this is `None`.
type Events = Arc<Mutex<Option<String>>>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn features_continue_through_handovers_and_the_death_of_the_primary() {
    features_continue::<4>().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: the same on three nodes"]
async fn features_continue_on_three_nodes() {
    features_continue::<3>().await;
}

async fn features_continue<const NODES: usize>() {
    let sites = Sites::start(true).await;
    let events = Events::default();
    let url = webhook(events.clone()).await;
    let cluster = Cluster::<NODES>::start_on(&sites.a.dir, sites.api, |node, settings| {
        let store = &mut settings["store"];
        store["buckets"][0]["object_lock"] = json!(true);
        store["encryption_keys_file"] = json!("keys");
        store["audit_dir"] = json!(format!("audit{node}"));
        store["event_receivers"] = json!([{ "name": "hook", "webhook": { "url": url } }]);
    });
    let replicator = sites.start_replicator();
    cluster.until_healthy().await;
    cluster.move_primary(0).await;
    let at_a = cluster.client(2).await;
    let bob = add_user(&sites, &at_a).await;
    a_drill_fails_if_a_handover_lifts_its_fence(&sites, &cluster).await;

    // The first primary has seen the user, and returns after another one has disabled it.
    cluster.move_primary(1).await;
    assert!(may_list(&bob).await);
    sites.a.until_exits("user disable bob", 0, "").await;
    subscribe(&at_a).await;
    let upload = begin_upload(&at_a).await;
    let mut acked = write_each_kind(&at_a, "a1").await;
    acked.extend(write_each_kind(&sites.b.s3, "b1").await);
    cluster.move_primary(0).await;
    assert!(!may_list(&bob).await);
    a_forwarded_request_is_audited_once_with_its_client(&sites, &cluster).await;

    acked.extend(write_each_kind(&at_a, "a2").await);
    acked.push(write_as_named(&sites.b.s3, "sse/b/large").await);
    acked.push(write_as_named(&at_a, "ssec/a/large").await);
    cluster.nodes[0].kill().await;
    *events.lock().unwrap() = Some(String::new());
    acked.extend(write_each_kind(&sites.b.s3, "b2").await);
    cluster.move_primary(1).await;
    acked.push(complete_upload(&at_a, upload).await);
    assert!(!may_list(&bob).await);

    sites.until_equal(&at_a, &replicator, &acked).await;
    assert_eq!(sites.counted("isthmus_link_differences_total"), 0, "only a comparison found a change");
    for client in [&at_a, &sites.b.s3] {
        holds(client, &acked).await;
    }
    until("every write at a has its event", &cluster.nodes.each_ref(), async || {
        let events = events.lock().unwrap().clone().unwrap();
        acked.iter().filter(|(key, _)| key.contains("/a")).all(|(_, id)| events.contains(id))
    })
    .await;
    sites.a.until_exits("status", 1, &format!("n0 is down (1 of {NODES} nodes)")).await;
    sites.a.until_exits("storage status", 1, "node n0").await;
    sites.a.until_exits("bucket consumers", 0, "events/hook").await;
}

async fn webhook(events: Events) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let accept = axum::routing::post(async move |body: String| {
        let mut events = events.lock().unwrap();
        let Some(events) = events.as_mut() else { return StatusCode::SERVICE_UNAVAILABLE };
        events.push_str(&body);
        StatusCode::OK
    });
    tokio::spawn(axum::serve(listener, axum::Router::new().route("/", accept)).into_future());
    url
}

async fn subscribe(client: &Client) {
    let queue = QueueConfiguration::builder().queue_arn("arn:isthmus:sqs::hook:webhook");
    let queue = queue.events("s3:ObjectCreated:*".into()).build().unwrap();
    let rules = NotificationConfiguration::builder().queue_configurations(queue).build();
    let request = client.put_bucket_notification_configuration().bucket(BUCKET).notification_configuration(rules);
    answered(async || request.clone().send().await).await.unwrap();
}

/// Creates the user `bob` at the replicator, and returns a client with its key.
async fn add_user(sites: &Sites, admin: &Client) -> Client {
    let key = Credentials::new("key-of-bob", SECRET, None, None, "test");
    let bob = Client::from_conf(admin.config().to_builder().credentials_provider(key).build());
    until("the user exists", &[], async || {
        let add = "user add bob --policy readwrite --access-key key-of-bob --secret-key-file secret-key";
        println!("{:?}", sites.command(add).output().await.unwrap());
        may_list(&bob).await
    })
    .await;
    bob
}

async fn may_list(client: &Client) -> bool {
    answered(async || client.list_objects_v2().bucket(BUCKET).send().await).await.is_ok()
}

/// A large object bypasses the primary, and is replicated in chunks.
fn content(key: &str) -> Vec<u8> {
    key.as_bytes().repeat(if key.ends_with("large") { (9 << 20) / key.len() } else { 1 })
}

/// Writes an object that is encrypted or locked, as the first part of its key says.
async fn write_as_named(client: &Client, key: &str) -> (String, String) {
    let [secret, md5] = CUSTOMER_KEY;
    let put = async || {
        let put = client.put_object().bucket(BUCKET).key(key).body(content(key).into());
        let put = match key.split('/').next() {
            Some("sse") => put.server_side_encryption(ServerSideEncryption::Aes256),
            Some("ssec") => put.sse_customer_algorithm("AES256").sse_customer_key(secret).sse_customer_key_md5(md5),
            _ => put.object_lock_legal_hold_status(ObjectLockLegalHoldStatus::On),
        };
        put.send().await
    };
    (key.to_owned(), answered(put).await.unwrap().version_id.unwrap())
}

/// Writes encrypted and locked versions, which it returns, and also makes a delete marker and a permanent delete.
async fn write_each_kind(client: &Client, name: &str) -> Vec<(String, String)> {
    let (key, id) = write(client, &format!("deleted/{name}")).await;
    let mut acked = Vec::new();
    for kind in ["sse", "ssec", "locked"] {
        acked.push(write_as_named(client, &format!("{kind}/{name}")).await);
    }
    for id in [None, Some(id)] {
        let delete = client.delete_object().bucket(BUCKET).key(&key).set_version_id(id);
        answered(async || delete.clone().send().await).await.unwrap();
    }
    acked
}

/// Checks the content of each version, and that the locked ones cannot be deleted.
async fn holds(client: &Client, acked: &[(String, String)]) {
    for (key, id) in acked {
        if key.starts_with("locked/") {
            let delete = async || client.delete_object().bucket(BUCKET).key(key).version_id(id).send().await;
            assert_eq!(answered(delete).await.unwrap_err(), "AccessDenied");
        }
        assert!(download(client.get_object().bucket(BUCKET).key(key).version_id(id)).await == content(key), "{key}");
    }
}

const UPLOAD_KEY: &str = "multipart/a";

/// Returns the ID of a new multipart upload, and its only part.
async fn begin_upload(client: &Client) -> (String, CompletedPart) {
    let create = async || client.create_multipart_upload().bucket(BUCKET).key(UPLOAD_KEY).send().await;
    let id = answered(create).await.unwrap().upload_id.unwrap();
    let part = || client.upload_part().bucket(BUCKET).key(UPLOAD_KEY).upload_id(&id).part_number(1);
    let uploaded = answered(async || part().body(content(UPLOAD_KEY).into()).send().await).await.unwrap();
    (id, CompletedPart::builder().part_number(1).set_e_tag(uploaded.e_tag).build())
}

async fn complete_upload(client: &Client, (id, part): (String, CompletedPart)) -> (String, String) {
    let request = client.complete_multipart_upload().bucket(BUCKET).key(UPLOAD_KEY).upload_id(id);
    let request = request.multipart_upload(CompletedMultipartUpload::builder().parts(part).build());
    (UPLOAD_KEY.to_owned(), answered(async || request.clone().send().await).await.unwrap().version_id.unwrap())
}

async fn a_forwarded_request_is_audited_once_with_its_client<const NODES: usize>(
    sites: &Sites,
    cluster: &Cluster<NODES>,
) {
    let mut key = "audited".to_owned();
    until("an anonymous request is denied", &[], async || {
        key.push('x');
        // The nodes connect to each other from 127.0.0.1.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        let stream = socket.connect(([127, 0, 0, 1], cluster.s3_port(2)).into()).await.unwrap();
        let response = http::exchange(stream, "127.0.0.1", &format!("DELETE /{BUCKET}/{key}"), "").await;
        response.is_ok_and(|response| response.status == 403)
    })
    .await;
    let files = (0..NODES).flat_map(|node| fs::read_dir(sites.a.dir.join(format!("audit{node}"))).unwrap());
    let text: String = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let entries = text.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let clients: Vec<_> = entries.filter(|entry| entry["key"] == key).map(|entry| entry["client"].clone()).collect();
    assert_eq!(clients, ["127.0.0.2"]);
}

/// The drill is repeated if an election has made it fail for another reason.
async fn a_drill_fails_if_a_handover_lifts_its_fence<const NODES: usize>(sites: &Sites, cluster: &Cluster<NODES>) {
    const ATTEMPTS: usize = 5;
    let client = cluster.client(2).await;
    let is_fenced = async || {
        let read = client.get_object().bucket(BUCKET).key("absent").send().await;
        read.is_err_and(|error| error.message().is_some_and(|message| message.contains("drill")))
    };
    for _ in 0..ATTEMPTS {
        sites.a.until_exits("status", 0, "HEALTHY").await;
        sites.b.until_status("the link back is live", |site| site.links.iter().all(|link| link.state == "live")).await;
        let line = "failover drill run b --type site-loss --duration 2m --scope live --rule orders --confirm orders";
        let mut drill = sites.command(line).spawn().unwrap();
        until("the bucket is fenced", &[], async || drill.try_wait().unwrap().is_some() || is_fenced().await).await;
        cluster.move_primary(1).await;
        if is_fenced().await {
            // That node was the primary already.
            cluster.move_primary(0).await;
        }
        let ended = tokio::time::timeout(DEADLINE, drill.wait_with_output()).await;
        let output = ended.expect("the drill continues without its fence").unwrap();
        assert!(!output.status.success(), "{output:?}");
        if String::from_utf8_lossy(&output.stdout).contains("the write fence may not have held") {
            return;
        }
        println!("{output:?}");
    }
    panic!("no drill reported that its fence was lost");
}
