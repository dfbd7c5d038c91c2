//! Tests that the options and fields of a site on an external store take effect, or are refused.
use super::pair::Pair;
use crate::harness::Site;
use crate::harness::servers::{Endpoint, Fault, Proxy, Seen, put, until};
use isthmus_config::setup::documents;
use std::fs;

/// The external store is another site's S3 API, which behaves as plain S3.
#[tokio::test]
#[ignore = "slow"]
async fn the_fields_of_an_external_store_decide_how_it_is_reached() {
    let dir = tempfile::tempdir().unwrap();
    let store = Site::with_buckets(dir.path(), "store", "").over_tls();
    store.start().await;
    let endpoint = store.access();
    let pair = Pair::start(&endpoint, "").await;
    pair.fra.until_status("an unknown CA", |site| site.store_error.is_some()).await;
    pair.fra.write("refs/configmaps/trust/root.pem", &fs::read_to_string(endpoint.ca.as_ref().unwrap()).unwrap());
    let trust = "caRef: {kind: ConfigMap, name: trust, key: root.pem}";
    pair.fra.edit("rules/site.yaml", "changes:", &format!("{trust}\n      dialect: MinIO\n      changes:"));
    pair.fra.until_succeeds("status").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    put(&ams.s3, bucket, "a", "text").await;
    ams.until_status("the wrong dialect", |site| site.links[0].last_error.is_some()).await;
    fra.edit("rules/site.yaml", "dialect: MinIO", "dialect: AWS");
    fra.until_reads(bucket, "a", Some("text")).await;

    let recorder = Proxy::start(&Endpoint { url: endpoint.url.replace("https", "http"), ..endpoint.clone() }).await;
    recorder.set(|_| Some(Fault::Error(503, "SlowDown")));
    let queue = format!("sqs: {{queueURL: \"{}/1/changes\"}}", recorder.endpoint.url);
    fra.edit("rules/site.yaml", "events: Enabled", &queue);
    fra.edit("rules/site.yaml", "region: ", "region: eu-north-1 # ");
    let is_for_queue = |request: &Seen| format!("{:?}", request.headers).contains("/eu-north-1/sqs/");
    until("the queue is read in its region", async || recorder.seen().iter().any(is_for_queue)).await;

    // The recorder acts as an HTTP proxy, so these host names are never resolved.
    fra.kill().await;
    for (name, value) in [("HTTP_PROXY", recorder.endpoint.url.as_str()), ("NO_PROXY", "")] {
        fra.set(name, value);
        fra.set(&name.to_lowercase(), value);
    }
    fra.edit("rules/site.yaml", trust, "pathStyle: false");
    fra.edit("rules/site.yaml", &endpoint.url, "http://store.test");
    fra.start_with("serve fra").await;
    let names_bucket = |request: &Seen| request.headers["host"] == format!("{bucket}.store.test");
    until("the bucket is in the host name", async || recorder.seen().iter().any(names_bucket)).await;
}

#[tokio::test]
async fn what_an_external_store_cannot_do_is_refused() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let keys = Endpoint { url: url.clone(), access_key: "key".into(), secret_key: "secret".into(), ca: None };
    let fra = Site::on_store("fra", &keys).await;
    let options = format!("--listen 127.0.0.1:0 --store {url}");
    for (more, expected) in
        [("/photos", "without a path"), (" --bucket photos", "does not apply"), (" --sqs-queue q", "--sqs-queue:")]
    {
        let text = fra.run(&format!("serve fra {options}{more}"), 64).await;
        assert!(text.contains(expected) && !fra.dir.exists(), "{text}");
    }
    fra.start_with(&format!("serve fra {options}")).await;
    fra.kill().await;
    assert!(
        fra.run(&format!("serve fra {options} --ceph-events"), 64).await.contains("differs from fra/rules/site.yaml")
    );
    assert!(!fra.run("check --config fra/replicator.yaml", 0).await.contains("warning"));

    fra.write("bundled.yaml", "store: {drives: [drive]}\n");
    assert!(fra.run("check --config fra/bundled.yaml", 1).await.contains("selects an external store"));
    fra.write("rules/rule.yaml", &(documents::rule("r", "fra", "photos", "ams", false) + "  readFromPeers: Enabled\n"));
    let user =
        "kind: StoreUser\nmetadata: {name: app}\nspec: {keys: [{secretRef: {name: store-keys}}], policies: [readonly]}";
    fra.write("rules/user.yaml", &format!("apiVersion: {}\n{user}", isthmus_rule::resource::API_VERSION));
    fs::remove_file(fra.dir.join("refs/secrets/store-keys/accessKeyId")).unwrap();
    let text = fra.run("check --config fra/replicator.yaml", 1).await;
    for expected in ["not supported on an external store", "manages its own users", "accessKeyId does not exist"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}

#[tokio::test]
async fn a_site_with_both_endpoints_keeps_the_bundled_store() {
    let dir = tempfile::tempdir().unwrap();
    let site = Site::with_buckets(dir.path(), "fra", "");
    let both =
        format!("store: {{s3: {{endpoint: \"{}/path\", credentialsSecretRef: {{name: absent}}}}, ", site.access().url);
    crate::harness::rewrite(&site.dir.join("rules/site.yaml"), "store: {", &both);
    site.start().await;
    let report = site.status().await.unwrap();
    assert!(report.external_store.is_none() && report.problems.is_empty(), "{report:?}");
}
