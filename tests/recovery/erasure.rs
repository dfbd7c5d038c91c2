//! Erasure across sites, judged by searching all of their files.
use crate::harness::mesh::Sites;
use crate::harness::{Layout, Site, socket};
use crate::site_replication::membership::assert_says;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart, Tag, Tagging};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::join_all;
use isthmus_report::erasure::ErasureReport;
use serde_json::json;
use std::path::{Path, PathBuf};

/// The text in all data, metadata and tags that must be erased.
const MARK: &str = "Ann-Example-born-1970";
const BUCKET: &str = "people";
const SMALL: usize = 2_000;
/// This many bytes get shard files.
const LARGE: usize = 2_500_000;

fn marked(bytes: usize) -> Vec<u8> {
    MARK.repeat(bytes / MARK.len()).into_bytes()
}

/// Returns the files that have the mark, also in base64 at any offset, as kept records and before-images do.
fn files_with_mark(path: &Path) -> Vec<PathBuf> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flat_map(|entry| files_with_mark(&entry.unwrap().path())).collect();
    }
    // Sockets cannot be read, and a running site deletes files.
    let bytes = std::fs::read(path).unwrap_or_default();
    let encoded = (0..3).map(|skipped| BASE64_STANDARD.encode(&MARK[skipped..skipped + 18]));
    let pattern = Vec::from_iter(encoded.chain([MARK.into()]).map(|text| regex::escape(&text))).join("|");
    Vec::from_iter(regex::bytes::Regex::new(&pattern).unwrap().is_match(&bytes).then(|| path.into()))
}

async fn put(site: &Site, key: &str, bytes: usize) -> Option<String> {
    let put = site.s3.put_object().bucket(BUCKET).key(key).body(marked(bytes).into());
    put.metadata("name", MARK)
        .content_disposition(MARK)
        .tagging(format!("name={MARK}"))
        .send()
        .await
        .expect(key)
        .version_id
}

async fn erasures(site: &Site) -> Vec<ErasureReport> {
    socket::get(&site.socket(), "/erasures").await.expect("list the erasures")
}

async fn until_finished(site: &Site) {
    let have_finished = async || {
        let all = socket::get(&site.socket(), "/erasures").await;
        all.is_ok_and(|all: Vec<ErasureReport>| all.iter().all(ErasureReport::is_finished))
    };
    site.until("the erasures have finished", have_finished).await;
}

/// Uploads one part, and returns the IDs of the upload and the part.
async fn begin_upload(site: &Site, key: &str, bytes: usize) -> (String, CompletedPart) {
    let begun = site.s3.create_multipart_upload().bucket(BUCKET).key(key).metadata("name", MARK);
    let id = begun.tagging(format!("name={MARK}")).send().await.expect(key).upload_id.unwrap();
    let part = site.s3.upload_part().bucket(BUCKET).key(key).upload_id(&id).part_number(1).body(marked(bytes).into());
    (id, CompletedPart::builder().part_number(1).set_e_tag(part.send().await.expect(key).e_tag).build())
}

/// Writes the mark in every way, under keys that begin with `ann/`.
async fn plant(site: &Site) {
    let s3 = &site.s3;
    for bytes in [0, SMALL, LARGE] {
        put(site, "ann/overwritten", bytes).await;
    }
    let refused = s3.put_object().bucket(BUCKET).key("ann/overwritten").if_none_match("*");
    refused.metadata("name", MARK).body(marked(LARGE).into()).send().await.unwrap_err();
    s3.copy_object().bucket(BUCKET).key("ann/copy").copy_source("people/ann/overwritten").send().await.unwrap();

    put(site, "ann/retagged", SMALL).await;
    for value in [MARK, "harmless"] {
        let tags =
            Tagging::builder().tag_set(Tag::builder().key("later").value(value).build().unwrap()).build().unwrap();
        s3.put_object_tagging().bucket(BUCKET).key("ann/retagged").tagging(tags).send().await.unwrap();
    }

    put(site, "ann/deleted", SMALL).await;
    s3.delete_object().bucket(BUCKET).key("ann/deleted").send().await.unwrap();
    let id = put(site, "ann/purged", SMALL).await;
    s3.delete_object().bucket(BUCKET).key("ann/purged").set_version_id(id).send().await.unwrap();

    begin_upload(site, "ann/open", LARGE).await;
    let (id, _) = begin_upload(site, "ann/aborted", SMALL).await;
    s3.abort_multipart_upload().bucket(BUCKET).key("ann/aborted").upload_id(id).send().await.unwrap();
    let (id, part) = begin_upload(site, "ann/parts", SMALL).await;
    let parts = CompletedMultipartUpload::builder().parts(part).build();
    s3.complete_multipart_upload()
        .bucket(BUCKET)
        .key("ann/parts")
        .upload_id(id)
        .multipart_upload(parts)
        .send()
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_file_of_any_site_has_what_was_erased_however_it_was_written() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    // Null versions, of which the first is overwritten without a trace in the index.
    fra.create_bucket(BUCKET).await;
    for bytes in [SMALL, LARGE] {
        put(fra, "ann/null", bytes).await;
    }
    fra.share(&["ams"], json!({"recoveryWindow": "30d"}));
    ams.share(&["fra"], json!({"recoveryWindow": "30d"}));
    join_all([fra, ams].map(Site::until_in_sync)).await;
    plant(fra).await;
    fra.put(BUCKET, "bob").await;
    ams.until_has(BUCKET, "bob").await;
    put(ams, "ann/overwritten", SMALL).await;
    assert!([fra, ams].iter().all(|site| !files_with_mark(&site.dir).is_empty()));

    let folder = fra.run("object erase people/ann/ --yes", 1).await;
    assert_says(&folder, &["ABSENT  fra", "ABSENT  ams", "NO MATCH", "isthmus object erase people/ann/ --prefix"]);
    assert!(!folder.contains("ERASED"), "{folder}");

    // This version and its before-image wait for the peer when they are erased.
    sites.isolate(fra);
    put(fra, "unsent", 0).await;
    let alone = fra.run("object erase people/unsent people/mistyped --yes", 1).await;
    assert_says(&alone, &["ERASED  fra: 1 version", "UNKNOWN  ams", "NO MATCH  people/mistyped", "INCOMPLETE"]);
    sites.heal();
    fra.put(BUCKET, "later").await;
    ams.until_has(BUCKET, "later").await;
    until_finished(fra).await;

    let erased = fra.run("object erase people/ann/ --prefix --yes", 0).await;
    assert_says(&erased, &["ERASED  fra", "1 unfinished upload", "ERASED  ams", "audit logs"]);
    for site in [fra, ams] {
        assert_eq!((files_with_mark(&site.dir), site.keys(BUCKET).await), (vec![], vec!["bob".into(), "later".into()]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_no_longer_replicates_the_bucket_is_named_even_after_its_removal() {
    let sites = Sites::start_as(&[Layout::FourNodes, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    sites.replicate_all().await;
    fra.create_bucket(BUCKET).await;
    put(fra, "ann", SMALL).await;
    ams.until_has(BUCKET, "ann").await;
    // The sites record their partners once a second.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;

    let excluded = json!({"buckets": {"exclude": [BUCKET]}});
    fra.share(&["ams"], excluded.clone());
    ams.share(&["fra"], excluded);
    fra.until_member("ams", |member| member.shared.is_empty()).await;
    ams.until_member("fra", |member| member.shared.is_empty()).await;
    assert_says(&fra.run("object erase people/ann --yes", 1).await, &["ERASED  fra", "REMAINS  ams"]);
    assert!(ams.has(BUCKET, "ann").await);
    for process in &fra.processes {
        assert_eq!(files_with_mark(&process.dir), Vec::<PathBuf>::new());
    }

    ams.remove_resource("SiteReplication", "all");
    std::fs::remove_file(ams.dir.join("rules/peer-fra.yaml")).unwrap();
    ams.restart().await;
    let said = ams.run("object erase people/ann --yes", 1).await;
    assert_says(&said, &["ERASED  ams", "UNKNOWN  fra", "no longer a peer"]);

    let remedy = said.split_once("no longer exist, run: isthmus ").expect(&said).1.lines().next().unwrap();
    assert_says(&ams.run(remedy, 0).await, &["ABSENT  ams", "ASSUMED  fra: it was not checked"]);
    assert_says(&ams.run("object erase people/ann --yes --assume-erased frq", 64).await, &["no site \"frq\""]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_erasure_outlives_its_command_and_its_site() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    for key in ["ann", "bob"] {
        put(fra, key, LARGE).await;
        ams.until_has(BUCKET, key).await;
    }

    // Each step at the peer takes a round trip, so the kills come before the last one.
    sites.delay(std::time::Duration::from_millis(300));
    for (number, (key, kills_site)) in [("ann", false), ("bob", true)].into_iter().enumerate() {
        let path = format!("{BUCKET}/{key}");
        let mut command = fra.command(&["object", "erase", &path, "--yes"]).spawn().expect("start the command");
        fra.until("the erasure is in the journal", async || erasures(fra).await.len() > number).await;
        command.kill().await.expect("kill the command");
        assert!(!erasures(fra).await[number].is_finished());
        if kills_site {
            fra.kill().await;
            fra.start().await;
        }
        until_finished(fra).await;
        assert!(!fra.has(BUCKET, key).await && !ams.has(BUCKET, key).await, "{key}");
    }
    for site in [fra, ams] {
        assert_eq!(files_with_mark(&site.dir), Vec::<PathBuf>::new());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_was_down_is_erased_when_it_returns_unless_the_wait_was_ended() {
    let sites = Sites::replicated(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket(BUCKET).await;
    put(fra, "ann/shared", SMALL).await;
    ams.until_has(BUCKET, "ann/shared").await;

    // The peer goes down with a version that fra has never seen.
    sites.isolate(ams);
    put(ams, "ann/unsent", LARGE).await;
    ams.kill().await;
    sites.heal();
    let erase = "object erase people/ann/ --prefix --yes";
    for _ in 0..2 {
        assert_says(
            &fra.run(erase, 1).await,
            &["ERASED  fra: 1 version", "UNKNOWN  ams", "continues by itself at ams"],
        );
    }
    assert_eq!(erasures(fra).await.len(), 1);
    fra.put(BUCKET, "ann/later").await;

    fra.kill().await;
    fra.start().await;
    let status = fra.until_prints("status -o json", &["1 erasure in people is waiting for ams"]).await;
    assert!(!status.contains("people/ann"), "{status}");

    ams.start().await;
    until_finished(fra).await;
    ams.until_has(BUCKET, "ann/later").await;
    for site in [fra, ams] {
        assert_eq!((files_with_mark(&site.dir), site.keys(BUCKET).await), (vec![], vec!["ann/later".into()]));
    }

    // Ending the wait erases nothing more.
    ams.kill().await;
    let said = fra.run(erase, 1).await;
    fra.put(BUCKET, "ann/last").await;
    let remedy = said.split_once("is gone, run: isthmus ").expect(&said).1.lines().next().unwrap();
    let refusal = fra.run(&format!("{remedy} --assume-erased zrh"), 64).await;
    assert!(refusal.contains("waiting for a site \"zrh\"") && !refusal.contains("ASSUMED"), "{refusal}");
    assert_says(&fra.run(remedy, 0).await, &["ASSUMED  ams"]);
    until_finished(fra).await;
    assert_eq!(fra.keys(BUCKET).await, ["ann/last"]);
    assert_says(&fra.run(remedy, 64).await, &["no erasure is waiting"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_primary_continues_an_erasure() {
    let sites = Sites::start_as(&[Layout::FourNodes, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    sites.replicate_all().await;
    fra.create_bucket(BUCKET).await;
    put(fra, "ann", SMALL).await;
    ams.until_has(BUCKET, "ann").await;

    ams.kill().await;
    assert_says(&fra.run("object erase people/ann --yes", 1).await, &["ERASED  fra", "continues by itself at ams"]);
    for node in ["node1", "node2"] {
        fra.until_succeeds(&format!("storage move-primary {node}")).await;
    }
    fra.until_prints("status -o json", &["1 erasure in people is waiting for ams"]).await;

    ams.start().await;
    until_finished(fra).await;
    assert_eq!(files_with_mark(&ams.dir), Vec::<PathBuf>::new());
}
