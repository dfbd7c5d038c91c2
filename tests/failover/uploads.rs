//! One endpoint over several sites: multipart calls reach the site that began the upload, and proxied reads stay truthful.
use crate::harness::Layout::{FourNodes, OneProcess, SeparateRoles};
use crate::harness::mesh::{SECRET_KEY, Sites};
use crate::harness::{self, files};
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::ensure;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::http::HttpResponse;
use aws_sdk_s3::config::retry::RetryConfig;
use aws_sdk_s3::error::SdkError;
use aws_sdk_s3::operation::complete_multipart_upload::builders::CompleteMultipartUploadFluentBuilder;
use aws_sdk_s3::operation::upload_part::builders::UploadPartFluentBuilder;
use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{BucketVersioningStatus, CompletedMultipartUpload, CompletedPart, VersioningConfiguration};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

const BUCKET: &str = "media";

fn without_retries(site: &Site) -> Client {
    Client::from_conf(site.s3.config().to_builder().retry_config(RetryConfig::disabled()).build())
}

fn status<T, E>(result: Result<T, SdkError<E, HttpResponse>>) -> u16 {
    result.map_or_else(|error| error.raw_response().map_or(0, |response| response.status().as_u16()), |_| 200)
}

/// An upload with one part, which holds the key.
struct Upload {
    key: &'static str,
    id: String,
}

impl Upload {
    async fn begin(site: &Site, key: &'static str) -> Upload {
        let created = site.s3.create_multipart_upload().bucket(BUCKET).key(key).send().await.unwrap();
        Upload { key, id: created.upload_id.unwrap() }
    }

    fn part(&self, site: &Site) -> UploadPartFluentBuilder {
        let request = without_retries(site).upload_part().bucket(BUCKET).key(self.key).upload_id(&self.id);
        request.part_number(1).body(ByteStream::from_static(self.key.as_bytes()))
    }

    /// Sends the part, and returns the request that completes the upload.
    async fn fill(&self, site: &Site) -> CompleteMultipartUploadFluentBuilder {
        let etag = self.part(site).send().await.unwrap().e_tag;
        let parts =
            CompletedMultipartUpload::builder().parts(CompletedPart::builder().part_number(1).set_e_tag(etag).build());
        let request =
            without_retries(site).complete_multipart_upload().bucket(BUCKET).key(self.key).upload_id(&self.id);
        request.multipart_upload(parts.build())
    }

    async fn until_answered(&self, site: &Site, expected: u16) {
        wait::eventually(async || {
            let sent = self.part(site).send().await;
            let text = format!("{sent:?}");
            ensure!(status(sent) == expected, "expected {expected} at {}: {text}", site.name);
            Ok(())
        })
        .await;
    }
}

/// Starts sites that share everything. The returned upload began at the first one before that.
async fn shared(layouts: &[Layout]) -> (Sites, Upload) {
    let sites = Sites::start_as(layouts).await;
    sites.all[0].create_bucket(BUCKET).await;
    let early = Upload::begin(&sites.all[0], "early").await;
    sites.replicate_all().await;
    for site in &sites.all {
        site.until_bucket(BUCKET, true).await;
        let upload = Upload::begin(site, "probe").await;
        for other in &sites.all {
            upload.until_answered(other, 200).await;
        }
    }
    (sites, early)
}

async fn alternate(layouts: [Layout; 3]) {
    let (sites, early) = shared(&layouts).await;
    let [fra, ams, waw] = sites.first();
    early.fill(ams).await.send().await.unwrap();
    assert!(ams.has(BUCKET, "early").await);

    let statement = json!({"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::media/ann/*",
        "Condition": {"StringEquals": {"s3:x-amz-server-side-encryption": "AES256"}}});
    crate::site_replication::replication_calls::add_user(fra, "ann", json!([statement])).await;
    for site in [ams, waw] {
        site.until_succeeds("user show ann").await;
    }
    let mut python = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/target/clients/bin/python"));
    python.args([concat!(env!("CARGO_MANIFEST_DIR"), "/tests/failover/uploads.py"), SECRET_KEY]);
    let output = python.args(sites.all.iter().map(|site| &site.endpoint)).output().await.expect("run boto3");
    assert!(output.status.success(), "{}", harness::text(&output));

    // The SDK sends a file in signed chunks, with its checksum in a trailer.
    let upload = Upload::begin(fra, "later").await;
    files::write(&fra.dir.join("part"), "x".repeat(1 << 20));
    let body = ByteStream::from_path(fra.dir.join("part")).await.unwrap();
    assert!(upload.part(ams).body(body).send().await.unwrap().checksum_crc32.is_some());

    // ams knows where the upload is, but does not pass on the calls of waw.
    sites.partition(fra, waw);
    assert_eq!(status(upload.part(waw).send().await), 503);
    Upload::begin(ams, "elsewhere").await.fill(waw).await.send().await.unwrap();
    sites.heal();

    fra.kill().await;
    assert_eq!(status(upload.part(ams).send().await), 503);
    // A client would give up its upload after one 404.
    let until_continued = async || {
        let is_stored = async || {
            let status = status(upload.part(ams).send().await);
            assert_ne!(status, 404);
            status == 200
        };
        wait::until("the upload continues", is_stored).await;
    };
    tokio::join!(fra.start(), until_continued());
    ams.kill().await;
    tokio::join!(ams.start(), until_continued());
    fra.share(&["ams", "waw"], json!({"accounts": "Disabled"}));
    upload.until_answered(ams, 404).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs boto3"]
async fn every_call_reaches_the_site_that_began_the_upload_in_one_hop() {
    alternate([OneProcess, SeparateRoles, OneProcess]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: starts four nodes, and needs boto3"]
async fn a_site_on_four_nodes_forwards_and_serves_uploads() {
    alternate([OneProcess, FourNodes, OneProcess]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_upload_that_began_before_a_switch_completes_at_the_new_active_site() {
    let (sites, upload) = shared(&[OneProcess; 2]).await;
    let [fra, ams] = sites.first();
    let delayed = Upload::begin(fra, "delayed").await;
    let free = Upload::begin(fra, "free").await;
    let taken = Upload::begin(fra, "taken").await;
    ams.run("failover allow fra", 0).await;
    sites.switch(fra, "ams").await;
    assert_eq!(status(upload.part(fra).send().await), 503);
    upload.fill(ams).await.send().await.unwrap();
    assert!(ams.has(BUCKET, "early").await);

    // A condition is evaluated on what the active site has written. A client repeats a request after 503.
    ams.put(BUCKET, taken.key).await;
    for (conditional, expected) in [(free, 200), (taken, 412)] {
        let request = conditional.fill(ams).await.if_none_match("*");
        let answer = wait::eventually(async || {
            let answer = status(request.clone().send().await);
            ensure!(answer != 503, "no site decides yet");
            Ok(answer)
        })
        .await;
        assert_eq!(answer, expected, "{}", conditional.key);
    }
    assert!(ams.has(BUCKET, "free").await);

    // The response starts after 5 s, but does not end while only the standby has the object.
    fra.run("rule suspend site:media:ams", 0).await;
    fra.until_status("the link is suspended", |it| it.links.iter().all(|link| link.state == "suspended")).await;
    let mut completion = Box::pin(delayed.fill(ams).await.send());
    assert!(tokio::time::timeout(Duration::from_secs(6), &mut completion).await.is_err());
    fra.run("rule resume site:media:ams", 0).await;
    let completed = completion.await.unwrap();
    fra.kill().await;
    let read = ams.s3.head_object().bucket(BUCKET).key("delayed").send().await.unwrap();
    assert_eq!((read.e_tag, read.version_id), (completed.e_tag, completed.version_id));
}

/// Lists the uploads and folders below `layers/` in pages of one row, or returns the status of the page that failed.
async fn listed(site: &Site) -> Result<String, u16> {
    let mut request =
        without_retries(site).list_multipart_uploads().bucket(BUCKET).prefix("layers/").delimiter("/").max_uploads(1);
    let mut rows = Vec::new();
    loop {
        let page = match request.clone().send().await {
            Ok(page) => page,
            failed => return Err(status(failed)),
        };
        rows.extend(page.uploads().iter().filter_map(|it| it.key.clone()));
        rows.extend(page.common_prefixes().iter().filter_map(|it| it.prefix.clone()));
        if page.is_truncated != Some(true) {
            return Ok(rows.join(" ").replace("layers/", ""));
        }
        request = request.set_key_marker(page.next_key_marker).set_upload_id_marker(page.next_upload_id_marker);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_listing_has_the_uploads_of_every_site_that_answers() {
    let (sites, _) = shared(&[OneProcess, SeparateRoles, OneProcess]).await;
    let [fra, ams, waw] = sites.first();
    assert_eq!(listed(ams).await.as_deref(), Ok(""));
    for (site, key) in
        [(fra, "layers/a"), (ams, "layers/a"), (waw, "layers/b"), (fra, "layers/c/1"), (ams, "layers/c/2")]
    {
        Upload::begin(site, key).await;
    }
    for site in [fra, ams, waw] {
        assert_eq!(listed(site).await.as_deref(), Ok("a a b c/"), "at {}", site.name);
    }

    waw.kill().await;
    assert_eq!(listed(ams).await.as_deref(), Ok("a a c/"));
    let lookup = without_retries(ams).list_multipart_uploads().bucket(BUCKET).prefix("layers/b");
    assert_eq!(status(lookup.send().await), 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_forced_failover_gives_up_the_open_uploads_of_the_lost_site_but_not_its_completed_ones() {
    let (sites, _) = shared(&[OneProcess; 2]).await;
    let [fra, ams] = sites.first();
    ams.run("failover allow fra", 0).await;
    fra.run("failover allow ams", 0).await;
    sites.switch(fra, "fra").await;
    let open = Upload::begin(fra, "layers/open").await;
    let done = Upload::begin(fra, "layers/open").await;
    let completed = done.fill(fra).await.send().await.unwrap();
    ams.until_has(BUCKET, done.key).await;
    assert_eq!(listed(ams).await.as_deref(), Ok("open"));
    ams.s3.list_parts().bucket(BUCKET).key(open.key).upload_id(&open.id).send().await.unwrap();

    // Both uploads have the same key and the same part, so only their IDs tell them apart.
    let etag = open.part(fra).send().await.unwrap().e_tag;
    let part = CompletedPart::builder().part_number(1).set_e_tag(etag).build();
    let parts = CompletedMultipartUpload::builder().parts(part).build();
    let client = without_retries(ams);
    let complete = |upload: &Upload| {
        let request = client.complete_multipart_upload().bucket(BUCKET).key(upload.key).upload_id(&upload.id);
        request.multipart_upload(parts.clone()).send()
    };

    fra.kill().await;
    ams.until_status("fra is down", |report| report.peers.iter().all(|it| !it.is_up)).await;
    ams.run("failover force --lost fra", 0).await;
    open.until_answered(ams, 404).await;
    assert_eq!(status(client.list_parts().bucket(BUCKET).key(open.key).upload_id(&open.id).send().await), 404);
    assert_eq!(
        status(client.abort_multipart_upload().bucket(BUCKET).key(open.key).upload_id(&open.id).send().await),
        404
    );
    assert_eq!(status(complete(&open).await), 404);
    assert_eq!(listed(ams).await.as_deref(), Ok(""));
    let repeated = complete(&done).await.unwrap();
    assert_eq!((repeated.e_tag, repeated.version_id), (completed.e_tag, completed.version_id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_completion_can_be_repeated_at_a_replica_while_its_site_is_unreachable() {
    let (sites, upload) = shared(&[OneProcess; 2]).await;
    let [fra, ams] = sites.first();
    let request = upload.fill(fra).await;
    let parts = request.get_multipart_upload().clone();
    let completed = request.send().await.unwrap();
    ams.until_has(BUCKET, upload.key).await;

    fra.kill().await;
    let request = without_retries(ams).complete_multipart_upload().bucket(BUCKET).key(upload.key);
    let repeated = request.upload_id(&upload.id).set_multipart_upload(parts).send().await.unwrap();
    assert_eq!(repeated.version_id, completed.version_id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: pauses a process"]
async fn a_forwarded_part_outlasts_a_replicator_that_gets_no_cpu() {
    let (sites, upload) = shared(&[OneProcess, SeparateRoles]).await;
    let [fra, ams] = sites.first();
    ams.allow_anybody(BUCKET).await;
    let body = vec![7; 4 << 20];
    let mut part = ams.begin(&format!("PUT /media/early?partNumber=1&uploadId={}", upload.id), body.len()).await;
    ams.signal("-STOP").await;
    // After 3 s without a poll, the store takes its replicator to be gone. After 4 s, the peer closes its connection.
    let resume = async {
        tokio::time::sleep(Duration::from_millis(4_500)).await;
        ams.signal("-CONT").await;
    };
    let (sent, ()) = tokio::join!(part.write_all(&body), resume);
    let mut response = [0; 1024];
    let length = part.read(&mut response).await.unwrap();
    let response = String::from_utf8_lossy(&response[..length]);
    assert!(response.starts_with("HTTP/1.1 200"), "{sent:?}: {response}");

    let listed = fra.s3.list_parts().bucket(BUCKET).key(upload.key).upload_id(&upload.id).send().await.unwrap();
    assert_eq!(Vec::from_iter(listed.parts().iter().map(|part| part.size)), [Some(4 << 20)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn the_time_of_a_forwarded_part_and_of_its_failure_at_100_ms() {
    let (sites, upload) = shared(&[OneProcess; 2]).await;
    let [fra, ams] = sites.first();
    sites.delay(Duration::from_millis(100));
    for site in [fra, ams, ams] {
        let began = Instant::now();
        upload.part(site).body(vec![7; 16 << 20].into()).send().await.unwrap();
        println!("16 MiB through {}: {:?}", site.name, began.elapsed());
    }
    for signal in ["-STOP", "-KILL"] {
        fra.signal(signal).await;
        let began = Instant::now();
        println!("{} after kill {signal}: {:?}", status(upload.part(ams).send().await), began.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn reads_are_proxied_one_hop_only_for_unknown_objects_and_never_for_verification() {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    // The sites form a chain whose rules skip the existing objects, so that only reads cross it.
    let versioning = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    for (site, keys) in [(fra, &["both", "deleted"][..]), (ams, &["near", "deleted"]), (waw, &["far"])] {
        site.create_bucket(BUCKET).await;
        site.s3
            .put_bucket_versioning()
            .bucket(BUCKET)
            .versioning_configuration(versioning.clone())
            .send()
            .await
            .unwrap();
        for key in keys {
            site.put(BUCKET, key).await;
        }
    }
    fra.s3.delete_object().bucket(BUCKET).key("deleted").send().await.unwrap();
    let newer = ams.s3.put_object().bucket(BUCKET).key("both").body(vec![0; 100].into()).send().await.unwrap().e_tag;
    for (site, peer) in [(fra, "ams"), (ams, "fra"), (ams, "waw"), (waw, "ams")] {
        harness::rewrite(
            &site.dir.join(format!("rules/peer-{peer}.yaml")),
            "inbound: []",
            "inbound: [{bucket: media}]",
        );
        let spec = json!({"siteRef": {"name": site.name}, "bucket": BUCKET, "destinations": [{"peer": peer}],
            "readFromPeers": "Enabled", "replicate": {"existingObjects": "Disabled"}});
        site.write_resource("ReplicationRule", &format!("to-{peer}"), spec);
    }
    // The buckets were filled separately, so their links wait for a merge.
    for (site, peer) in [(fra, "ams"), (ams, "fra"), (ams, "waw"), (waw, "ams")] {
        site.until_succeeds(&format!("bucket resolve {BUCKET} --merge-with {peer}")).await;
    }
    fra.until_has(BUCKET, "near").await;
    ams.until_has(BUCKET, "far").await;
    let get = |key: &str| fra.s3.get_object().bucket(BUCKET).key(key);
    for key in ["far", "deleted", "nowhere"] {
        assert_eq!(status(get(key).send().await), 404, "{key}");
    }
    // The peer's version of `both` would meet each of these conditions.
    for key in ["both", "near"] {
        let etag = get(key).send().await.unwrap().e_tag;
        assert_eq!(status(get(key).set_if_none_match(etag).send().await), 304, "{key}");
        assert_eq!(status(get(key).set_if_match(newer.clone()).send().await), 412, "{key}");
        assert_eq!(status(get(key).range("bytes=50-60").send().await), 416, "{key}");
    }
    assert_eq!(fra.keys(BUCKET).await, ["both"]);
    // A repair would send nothing if the comparison counted what fra can fetch.
    ams.until_status("both links run", |it| it.links.iter().filter(|link| link.state == "live").count() == 2).await;
    let (_, verdict) = ams.try_run("rule verify to-fra --existing --repair").await;
    wait::until(&verdict, async || fra.keys(BUCKET).await == ["both", "near"]).await;
}
