//! Active and standby roles at real sites: the helpers, and the tests of the fence.
mod absences;
mod emergencies;
mod events;
mod forced;
mod late;
mod members;
mod planned;
mod simulation;
mod situations;
pub mod traffic;
pub mod uploads;

use crate::harness::mesh::Sites;
use crate::harness::{self, http, socket};
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::{Context, Result, ensure};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::timeout::TimeoutConfig;
use aws_sdk_s3::types::{BucketVersioningStatus, VersioningConfiguration};
use serde_json::{Value as Json, json};
use std::time::Duration;

const BUCKET: &str = "orders";

/// Returns the report of a site's first group.
async fn group(site: &Site) -> Result<Json> {
    socket::get::<Vec<Json>>(&site.socket(), "/failover").await?.into_iter().next().context("there is no group")
}

async fn until_group(site: &Site, holds: impl Fn(&Json) -> bool) -> Json {
    wait::eventually(async || {
        let group = group(site).await?;
        ensure!(holds(&group), "at {}: {group:#}", site.name);
        Ok(group)
    })
    .await
}

async fn until_role(site: &Site, role: &str) -> Json {
    until_group(site, |group| group["role"] == role && group["switch"].is_null()).await
}

/// Returns a client that does not retry.
fn once(site: &Site) -> Client {
    http::without_retries(&site.s3, TimeoutConfig::builder().operation_timeout(Duration::from_secs(30)))
}

async fn try_put(client: &Client, key: &str) -> bool {
    client.put_object().bucket(BUCKET).key(key).body(key.as_bytes().to_vec().into()).send().await.is_ok()
}

/// Starts two sites that replicate [`BUCKET`] both ways, by ordinary rules with these further fields. Anybody may write to it.
async fn pair(layouts: [Layout; 2], fields: Json) -> Sites {
    let sites = Sites::start_as(&layouts).await;
    let [fra, ams] = sites.first();
    for (site, peer) in [(fra, ams), (ams, fra)] {
        site.create_bucket(BUCKET).await;
        let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
        site.s3.put_bucket_versioning().bucket(BUCKET).versioning_configuration(enabled).send().await.unwrap();
        site.allow_anybody(BUCKET).await;
        let grant = format!("inbound: [{{bucket: {BUCKET}, deletes: Enabled}}]");
        harness::rewrite(&site.dir.join(format!("rules/peer-{}.yaml", peer.name)), "inbound: []", &grant);
    }
    for (site, peer) in [(fra, ams), (ams, fra)] {
        let mut spec = json!({"siteRef": {"name": site.name}, "bucket": BUCKET, "mode": "ActiveActive"});
        spec["destinations"] = json!([{"peer": peer.name}]);
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        site.write_resource("ReplicationRule", BUCKET, spec);
    }
    for site in [fra, ams] {
        site.until_status("a live link", |report| report.links.iter().any(|link| link.state == "live")).await;
    }
    sites
}

/// Checks that a standby refuses every kind of write, and serves the object `kept`.
async fn assert_fenced(endpoint: &str, upload: &str) {
    let form = "--x\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nnew\r\n--x\r\n\
                Content-Disposition: form-data; name=\"file\"; filename=\"new\"\r\n\r\ndata\r\n--x--\r\n";
    let complete = format!("POST /orders/parts?uploadId={upload}");
    let writes = [
        ("PUT /orders/new", "data"),
        ("PUT /%6frders/new", "data"),
        ("POST /orders\nContent-Type: multipart/form-data; boundary=x", form),
        ("PUT /orders/new\nx-amz-copy-source: orders/kept", ""),
        ("PUT /orders/kept?tagging", "<Tagging><TagSet/></Tagging>"),
        ("PUT /orders/kept?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>"),
        ("POST /orders/new?uploads", ""),
        (complete.as_str(), "<CompleteMultipartUpload/>"),
        ("DELETE /orders/kept", ""),
        ("POST /orders?delete", "<Delete><Object><Key>kept</Key></Object></Delete>"),
        ("DELETE /orders?policy", ""),
        ("PUT /new-bucket", ""),
    ];
    let refusals = writes.map(|(head, body)| async move {
        wait::eventually(async || {
            let response = http::send(endpoint, head, body).await?;
            assert_eq!(response.status, 503, "{head}: {}", response.text());
            ensure!(response.text().contains("is a standby"), "{head}: {}", response.text());
            Ok(())
        })
        .await;
    });
    futures::future::join_all(refusals).await;
    let resendable = http::send(endpoint, "DELETE /orders/kept\nX-Standby-Status: 425", "").await.unwrap();
    assert_eq!(resendable.status, 425, "{}", resendable.text());
    assert_eq!(http::send(endpoint, "GET /orders/kept", "").await.unwrap().status, 200);
    assert_eq!(http::send(endpoint, "GET /orders/new", "").await.unwrap().status, 403, "a missing key");
}

/// Makes `fra` a standby, and returns the ID of an upload that began there.
async fn make_standby(fra: &Site, ams: &Site) -> String {
    fra.put(BUCKET, "kept").await;
    let upload = fra.s3.create_multipart_upload().bucket(BUCKET).key("parts").send().await.unwrap();
    let refusal = fra.run("failover switch ams", 64).await;
    assert!(refusal.contains("run there: isthmus failover allow fra"), "{refusal}");
    ams.run("failover allow fra", 0).await;
    fra.run("failover switch ams", 0).await;
    assert!(ams.has(BUCKET, "kept").await);
    upload.upload_id.unwrap()
}

/// Wipes the standby `fra` while `ams` is down.
async fn assert_wiped_site_waits(fra: &Site, ams: &Site) {
    ams.kill().await;
    fra.wipe().await;
    fra.start().await;
    assert!(once(fra).create_bucket().bucket("new-bucket").send().await.is_err());
    fra.until_prints("failover status", &["UNCONFIRMED", "--lost ams"]).await;
    ams.start().await;
    until_role(fra, "standby").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_standby_replicates_and_stays_fenced_after_a_restart_and_a_wipe() {
    let sites = pair([Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    let upload = make_standby(fra, ams).await;
    fra.restart().await;
    assert_fenced(&fra.endpoint, &upload).await;

    ams.put(BUCKET, "later").await;
    fra.until_has(BUCKET, "later").await;
    assert_eq!(http::get(fra.admin_port, "/readyz").unwrap().0, 200);
    assert_eq!(http::get(fra.s3_port, "/minio/health/ready").unwrap().0, 200);
    fra.until_metrics(&[r#"group="site",role="standby"} 1"#]).await;
    fra.run("user add blue", 0).await;
    assert!(fra.run("failover deny", 64).await.contains("has standbys"));
    assert_wiped_site_waits(fra, ams).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_command_that_a_peer_is_told_to_run_has_this_sites_buckets() {
    let sites = pair([Layout::OneProcess; 2], json!({})).await;
    let [fra, _] = sites.first();
    fra.run("failover allow ams --exclude scratch", 0).await;
    let command = "run there: isthmus failover allow fra --include '*' --exclude 'scratch'";
    for asking in ["failover status", "failover switch ams"] {
        fra.until_prints(asking, &[command]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: four nodes and their elections"]
async fn a_standby_on_four_nodes_stays_fenced_under_each_primary() {
    let sites = pair([Layout::FourNodes, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.first();
    let upload = make_standby(fra, ams).await;
    for node in ["node1", "node2"] {
        fra.until_succeeds(&format!("storage move-primary {node}")).await;
        assert_fenced(&fra.endpoint, &upload).await;
    }
    fra.processes[1].kill().await;
    assert_fenced(&fra.endpoint, &upload).await;
    sites.switch(ams, "fra").await;
    fra.put(BUCKET, "back").await;
    sites.switch(ams, "ams").await;
    assert!(ams.has(BUCKET, "back").await);
    assert_wiped_site_waits(fra, ams).await;
}
