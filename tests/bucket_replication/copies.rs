//! Tests that server-side copies replicate as references, by counting the bytes between two sites.
//!
//! `LARGE_MIB=2048 cargo test --workspace --test system bucket_replication::copies -- --include-ignored --nocapture` renames 2 GiB.
use crate::harness::fleet::proxy::Fault;
use crate::harness::fleet::s3::{S3, sha256};
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::{harness, wait};
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use bytes::Bytes;
use std::time::Duration;
use test_support::data::noise;

const MIB: usize = 1 << 20;
/// It is not a multiple of a transfer chunk.
const PART_BYTES: usize = 5 * MIB + 77;
const TIMEOUT: Duration = Duration::from_mins(5);

fn one_way(prefix: &'static str) -> Shape {
    Shape { ways: vec![Way { from: 0, to: 1, prefix }], relays: false }
}

async fn copy(s3: &S3, from: &str, to: &str) -> String {
    let request = s3.client.copy_object().bucket(BUCKET).key(to).copy_source(format!("{BUCKET}/{from}"));
    request.send().await.unwrap().version_id.unwrap()
}

/// Copies the first `size` bytes with UploadPartCopy, and uploads `appended` after them.
async fn copy_parts(s3: &S3, from: &str, to: &str, size: usize, appended: Option<Bytes>) -> String {
    let upload = s3.client.create_multipart_upload().bucket(BUCKET).key(to).send().await.unwrap().upload_id.unwrap();
    let mut etags = Vec::new();
    for (number, start) in (1..).zip((0..size).step_by(PART_BYTES)) {
        let request = s3.client.upload_part_copy().bucket(BUCKET).key(to).upload_id(&upload).part_number(number);
        let request = request.copy_source_range(format!("bytes={start}-{}", size.min(start + PART_BYTES) - 1));
        let copied = request.copy_source(format!("{BUCKET}/{from}")).send().await.unwrap();
        etags.push(copied.copy_part_result.unwrap().e_tag);
    }
    if let Some(data) = appended {
        let request = s3.client.upload_part().bucket(BUCKET).key(to).upload_id(&upload).body(data.into());
        etags.push(request.part_number(etags.len() as i32 + 1).send().await.unwrap().e_tag);
    }
    let part = |(number, etag)| CompletedPart::builder().part_number(number).set_e_tag(etag).build();
    let parts = CompletedMultipartUpload::builder().set_parts(Some((1..).zip(etags).map(part).collect())).build();
    let request = s3.client.complete_multipart_upload().bucket(BUCKET).key(to).upload_id(upload);
    request.multipart_upload(parts).send().await.unwrap().version_id.unwrap()
}

/// Runs a write of `key` at the first site, checks that the second gets `data`, and returns the bytes that were sent to it.
async fn cost(fleet: &Fleet, key: &str, data: &[u8], write: impl Future<Output = String>) -> usize {
    let (before, peer) = (fleet.proxies[0].carried(), fleet.sites[1].s3());
    let id = Box::pin(write).await;
    wait::until_within("the version arrives", TIMEOUT, async || peer.is_listed(key, &id).await).await;
    let sent = fleet.proxies[0].carried() - before;
    assert_eq!(peer.read(key, &id).await.unwrap(), sha256(data));
    sent as usize
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_rename_in_parts_sends_under_one_percent_and_an_append_only_its_last_chunk() {
    let size = MIB * std::env::var("LARGE_MIB").map_or(21, |n| n.parse().expect("LARGE_MIB is a number"));
    let fleet = Fleet::start(&["ams", "fra"], 1).await;
    let (s3, data) = (fleet.sites[0].s3(), noise(size));
    let parts = Vec::from_iter(data.chunks(8 * MIB).map(|part| data.slice_ref(part)));
    let id = s3.complete("old", &s3.upload("old", &parts).await.unwrap()).await.unwrap();
    cost(&fleet, "old", &data, async { id.clone() }).await;
    let rename = async {
        let new = copy_parts(&s3, "old", "new", size, None).await;
        s3.purge("old", &id).await.unwrap();
        new
    };
    let sent = cost(&fleet, "new", &data, rename).await;
    println!("Renaming {size} bytes sent {sent}.");
    assert!(sent < size / 100);

    let longer = [&data[..4 * PART_BYTES], b"more"].concat();
    let append = copy_parts(&s3, "new", "new", 4 * PART_BYTES, Some("more".into()));
    // The last chunk has 4 MiB, unless it is sent as a delta.
    assert!(cost(&fleet, "new", &longer, append).await < 5 * MIB);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_object_that_is_renamed_twice_in_a_backlog_is_sent_once() {
    let fleet = Fleet::start_as(&["ams", "fra"], 1, one_way("")).await;
    fleet.drained(TIMEOUT).await;
    let (s3, data) = (fleet.sites[0].s3(), noise(2 * MIB));
    let job = async {
        fleet.proxies[0].set(Fault::Cut);
        let mut id = s3.put("attempt", data.clone()).await.unwrap();
        for (from, to) in [("attempt", "task"), ("task", "result")] {
            id = copy(&s3, from, to).await;
            s3.delete(from).await.unwrap();
        }
        fleet.heal();
        fleet.drained(TIMEOUT).await;
        id
    };
    assert_eq!(cost(&fleet, "result", &data, job).await / MIB, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_data_is_sent_if_the_peer_forbids_or_lacks_the_source() {
    let mut fleet = Fleet::start_as(&["ams", "fra"], 1, one_way("")).await;
    fleet.drained(TIMEOUT).await;
    let (s3, small, large) = (fleet.sites[0].s3(), noise(2 * MIB), noise(17 * MIB));
    for (key, data) in [("small", &small), ("large", &large)] {
        cost(&fleet, key, data, async { s3.put(key, data.clone()).await.unwrap() }).await;
    }
    fleet.reshape(one_way("public/")).await;
    let [ams, fra] = [&fleet.sites[0], &fleet.sites[1]];
    ams.until_status("the rule is replaced", |it| it.links.len() == 1 && it.links[0].rule != BUCKET).await;
    fra.stop().await;
    fra.edit("rules/peer-ams.yaml", "origins:", "prefix: public/, origins:");
    fra.start().await;
    fleet.drained(TIMEOUT).await;
    let copied_mib = async |from, to, data: &Bytes| cost(&fleet, to, data, copy(&s3, from, to)).await / MIB;
    assert_eq!(copied_mib("large", "public/large", &large).await, 17);
    assert_eq!(copied_mib("small", "public/small", &small).await, 2);
    assert_eq!(copied_mib("public/small", "public/allowed", &small).await, 0);
    for id in fra.s3().ids(BUCKET, "public/small").await {
        fra.s3().purge("public/small", &id).await.unwrap();
    }
    // The recovery window still has the data, until it is freed. The other copies go too, or a delta would use them.
    assert_eq!(copied_mib("public/small", "public/kept", &small).await, 0);
    for key in ["public/allowed", "public/kept"] {
        for id in fra.s3().ids(BUCKET, key).await {
            fra.s3().purge(key, &id).await.unwrap();
        }
    }
    harness::ended(&fra.cli(&["bucket", "free", BUCKET, "--yes"]).await, 0);
    assert_eq!(copied_mib("public/small", "public/purged", &small).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_conditional_copy_reaches_the_deciding_site_as_a_reference() {
    let fleet = Fleet::write(&["ams", "fra"], 1).await;
    for site in &fleet.sites {
        site.edit("rules/rule.yaml", "  mode:", "  conditionalWrites: {decidingSite: fra}\n  mode:");
        site.start().await;
    }
    fleet.drained(TIMEOUT).await;
    let (s3, data) = (fleet.sites[0].s3(), noise(2 * MIB));
    cost(&fleet, "old", &data, async { s3.put("old", data.clone()).await.unwrap() }).await;
    let request = s3.client.copy_object().bucket(BUCKET).key("new").copy_source(format!("{BUCKET}/old"));
    let write = async { request.if_none_match("*").send().await.unwrap().version_id.unwrap() };
    assert_eq!(cost(&fleet, "new", &data, write).await / MIB, 0);
}
