//! Tests that the data of an upload crosses to the peer before the upload is complete, by counting the bytes between two sites
//! and by searching the peer's drives.
use crate::harness::Site;
use crate::harness::fleet::s3::{S3, sha256};
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::wait;
use aws_sdk_s3::presigning::PresigningConfig;
use aws_sdk_s3::types::{
    CompletedMultipartUpload, CompletedPart, DefaultRetention, ObjectLockConfiguration, ObjectLockEnabled,
    ObjectLockMode, ObjectLockRetentionMode, ObjectLockRule, ServerSideEncryption,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::{Duration, Instant};
use test_support::data::logs;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const MIB: usize = 1 << 20;
/// It is not a multiple of a transfer chunk.
const PART_BYTES: usize = 5 * MIB + 77;
/// More than the records and the requests of a completion take, and much less than a part.
const RECORD_BYTES_MAX: usize = MIB / 2;
const TIMEOUT: Duration = Duration::from_mins(5);

/// Returns bytes that neither compress nor resemble those of another mark, and that have the mark every 64 KiB.
fn marked(mark: &str, size: usize) -> Bytes {
    let mut hasher = DefaultHasher::new();
    mark.hash(&mut hasher);
    let mut state = hasher.finish() | 1;
    let mut data = Vec::with_capacity(size + 64);
    for number in 0..size.div_ceil(8) {
        if number.is_multiple_of(8192) {
            data.extend_from_slice(mark.as_bytes());
        }
        // This is Marsaglia's xorshift generator.
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        data.extend_from_slice(&state.to_le_bytes());
    }
    Bytes::from(data).slice(..size)
}

/// Whether a file on the site's drives has the mark.
fn has_mark(site: &Site, mark: &str) -> bool {
    fn search(path: &Path, mark: &regex::bytes::Regex) -> bool {
        match std::fs::read_dir(path) {
            Ok(entries) => entries.flatten().any(|entry| search(&entry.path(), mark)),
            // A running site deletes files.
            Err(_) => mark.is_match(&std::fs::read(path).unwrap_or_default()),
        }
    }
    search(&site.dir.join("drives"), &regex::bytes::Regex::new(&regex::escape(mark)).unwrap())
}

/// A multipart upload in progress.
struct Upload {
    key: &'static str,
    id: String,
    parts: BTreeMap<i32, (CompletedPart, Bytes)>,
}

impl Upload {
    async fn begin(s3: &S3, key: &'static str, encryption: Option<ServerSideEncryption>) -> Upload {
        let request = s3.client.create_multipart_upload().bucket(BUCKET).key(key);
        let id = request.set_server_side_encryption(encryption).send().await.unwrap().upload_id.unwrap();
        Upload { key, id, parts: BTreeMap::new() }
    }

    async fn put(&mut self, s3: &S3, number: i32, mark: &str) {
        self.put_data(s3, number, marked(mark, PART_BYTES)).await;
    }

    async fn put_data(&mut self, s3: &S3, number: i32, data: Bytes) {
        let request = s3.client.upload_part().bucket(BUCKET).key(self.key).upload_id(&self.id).part_number(number);
        let etag = request.body(data.clone().into()).send().await.unwrap().e_tag;
        self.parts.insert(number, (CompletedPart::builder().part_number(number).set_e_tag(etag).build(), data));
    }

    /// Uploads a part at the first site, and waits until as many bytes have gone to the second.
    async fn put_until_crossed(&mut self, fleet: &Fleet, number: i32, mark: &str) {
        let before = carried(fleet);
        self.put(&fleet.sites[0].s3(), number, mark).await;
        wait::until("the part crosses", async || carried(fleet) - before >= PART_BYTES).await;
    }

    /// Completes the upload, and returns the version ID and the hash of the data.
    async fn complete(&self, s3: &S3) -> (String, String) {
        let (parts, data): (Vec<_>, Vec<_>) = self.parts.values().cloned().unzip();
        let request = s3.client.complete_multipart_upload().bucket(BUCKET).key(self.key).upload_id(&self.id);
        let request = request.multipart_upload(CompletedMultipartUpload::builder().set_parts(Some(parts)).build());
        (request.send().await.unwrap().version_id.unwrap(), sha256(&data.concat()))
    }

    /// Completes the upload, checks what the second site then returns, and returns the bytes that this has sent to it.
    async fn complete_and_check(&self, fleet: &Fleet) -> usize {
        let before = carried(fleet);
        let (id, hash) = self.complete(&fleet.sites[0].s3()).await;
        check_arrival(fleet, self.key, &id, &hash).await;
        carried(fleet) - before
    }
}

/// Returns the bytes that the first site has sent to the second.
fn carried(fleet: &Fleet) -> usize {
    fleet.proxies[0].carried() as usize
}

async fn check_arrival(fleet: &Fleet, key: &str, id: &str, hash: &str) {
    let peer = fleet.sites[1].s3();
    wait::until_within("the version arrives", TIMEOUT, async || peer.is_listed(key, id).await).await;
    assert_eq!(peer.read(key, id).await.unwrap(), hash);
}

/// Checks that clients of the second site see nothing of an upload, and that no site has a backlog.
async fn assert_invisible(fleet: &Fleet, key: &str) {
    let peer = fleet.sites[1].s3();
    assert!(peer.ids(BUCKET, key).await.is_empty());
    assert!(peer.client.head_object().bucket(BUCKET).key(key).send().await.is_err());
    assert!(peer.client.list_multipart_uploads().bucket(BUCKET).send().await.unwrap().uploads().is_empty());
    fleet.drained(TIMEOUT).await;
}

/// Starts two sites that replicate to each other, after `edit` has changed the files of each.
async fn start(edit: impl Fn(&Site)) -> Fleet {
    let fleet = Fleet::write(&["ams", "fra"], 1).await;
    for site in &fleet.sites {
        edit(site);
        site.start().await;
    }
    fleet.drained(TIMEOUT).await;
    fleet
}

fn add_to_rule(site: &Site, option: &str) {
    site.edit("rules/rule.yaml", "  mode:", &format!("  {option}\n  mode:"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn parts_cross_invisibly_before_completion_which_sends_only_the_record() {
    for ordering in ["CommitOrder", "PerKey"] {
        let fleet = start(|site| add_to_rule(site, &format!("ordering: {ordering}"))).await;
        let mut upload = Upload::begin(&fleet.sites[0].s3(), "backup", None).await;
        for number in [2, 1, 4, 3] {
            upload.put_until_crossed(&fleet, number, &format!("the part {number}")).await;
        }
        assert_invisible(&fleet, "backup").await;

        let sent = upload.complete_and_check(&fleet).await;
        assert!(sent < RECORD_BYTES_MAX, "{ordering}: the completion sent {sent} bytes");
        fleet.no_alarm();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_single_put_crosses_invisibly_while_its_client_still_writes() {
    let fleet = start(|_| ()).await;
    let (source, data) = (&fleet.sites[0], marked("one request", 21 * MIB));
    let signed_for = PresigningConfig::expires_in(TIMEOUT).unwrap();
    let signed = source.s3().client.put_object().bucket(BUCKET).key("stream").presigned(signed_for).await.unwrap();
    let (host, path) = signed.uri().trim_start_matches("http://").split_once('/').unwrap();
    let mut head = format!("PUT /{path} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {}\r\n", data.len());
    head.extend(signed.headers().map(|(name, value)| format!("{name}: {value}\r\n")));
    head.push_str("connection: close\r\n\r\n");

    let before = carried(&fleet);
    let mut client = TcpStream::connect(("127.0.0.1", source.s3_port)).await.unwrap();
    client.write_all(head.as_bytes()).await.unwrap();
    client.write_all(&data[..20 * MIB]).await.unwrap();
    wait::until("two chunks cross", async || carried(&fleet) - before >= 16 * MIB).await;
    assert_invisible(&fleet, "stream").await;

    client.write_all(&data[20 * MIB..]).await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    let id = response.lines().find_map(|line| line.strip_prefix("x-amz-version-id: ")).expect(&response);
    check_arrival(&fleet, "stream", id, &sha256(&data)).await;

    let sent = carried(&fleet) - before;
    assert!(sent < data.len() + 2 * MIB, "{sent} bytes were sent");
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_abort_a_replaced_part_and_an_erasure_leave_nothing_at_the_peer() {
    const GONE: [&str; 3] = ["the aborted part", "the replaced part", "the erased part"];
    let fleet = start(|_| ()).await;
    let (source, peer) = (&fleet.sites[0], &fleet.sites[1]);
    let s3 = source.s3();
    s3.put("erased", "an earlier version".into()).await.unwrap();
    let mut uploads = Vec::new();
    for (key, mark) in ["aborted", "replaced", "erased"].into_iter().zip(GONE) {
        let mut upload = Upload::begin(&s3, key, None).await;
        upload.put_until_crossed(&fleet, 1, mark).await;
        wait::until("the peer stores the part", async || has_mark(peer, mark)).await;
        uploads.push(upload);
    }

    s3.client.abort_multipart_upload().bucket(BUCKET).key("aborted").upload_id(&uploads[0].id).send().await.unwrap();
    uploads[1].put_until_crossed(&fleet, 1, "the replacing part").await;

    // The peer does not let this site erase its versions, but the chunks of the upload must go all the same.
    let said = source.run(&format!("object erase {BUCKET}/erased --yes"), 1).await;
    assert!(said.contains("1 unfinished upload") && said.contains("REMAINS  fra: 1 version"), "{said}");
    for mark in GONE {
        wait::until_within(mark, TIMEOUT, async || !has_mark(peer, mark)).await;
    }

    // The clean-up has spared the part of the upload that is still open.
    uploads[1].put_until_crossed(&fleet, 2, "the second part").await;
    let sent = uploads[1].complete_and_check(&fleet).await;
    assert!(sent < RECORD_BYTES_MAX, "the completion sent {sent} bytes");
    assert!(peer.s3().ids(BUCKET, "aborted").await.is_empty());
    assert!(!has_mark(peer, "the erased part"));
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nothing_crosses_for_a_key_that_the_rule_leaves_out() {
    let shape = Shape { ways: vec![Way { from: 0, to: 1, prefix: "public/" }], relays: false };
    let fleet = Fleet::start_as(&["ams", "fra"], 1, shape).await;
    fleet.drained(TIMEOUT).await;
    let (s3, before) = (fleet.sites[0].s3(), carried(&fleet));

    // The older write would go first.
    let mut private = Upload::begin(&s3, "private/backup", None).await;
    private.put(&s3, 1, "the private part").await;
    let mut public = Upload::begin(&s3, "public/backup", None).await;
    public.put(&s3, 1, "the public part").await;
    wait::until("the peer stores the public part", async || has_mark(&fleet.sites[1], "the public part")).await;

    private.complete(&s3).await;
    public.complete_and_check(&fleet).await;
    let sent = carried(&fleet) - before;
    assert!(sent < PART_BYTES + MIB, "{sent} bytes were sent");
    assert!(!has_mark(&fleet.sites[1], "the private part"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_suspended_rule_sends_no_part_until_it_resumes() {
    let fleet = start(|_| ()).await;
    let source = &fleet.sites[0];
    add_to_rule(source, "suspend: true");
    source.until_status("the link is suspended", |it| it.links.iter().any(|link| link.state == "suspended")).await;

    let before = carried(&fleet);
    let mut upload = Upload::begin(&source.s3(), "backup", None).await;
    upload.put(&source.s3(), 1, "the held part").await;
    // The other direction takes as long to begin as this one would.
    let mut opposite = Upload::begin(&fleet.sites[1].s3(), "opposite", None).await;
    opposite.put(&fleet.sites[1].s3(), 1, "the opposite part").await;
    wait::until("the opposite part crosses", async || has_mark(source, "the opposite part")).await;
    assert!(carried(&fleet) - before < RECORD_BYTES_MAX);

    source.edit("rules/rule.yaml", "  suspend: true\n", "");
    wait::until("the part crosses", async || has_mark(&fleet.sites[1], "the held part")).await;
    upload.complete_and_check(&fleet).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn encrypted_parts_cross_early_and_are_never_plain_on_the_peers_drives() {
    let fleet = start(|site| {
        site.write("keys", &format!("first:{}=\n", "A".repeat(43)));
        site.edit("site.yaml", "versioning: true}", "versioning: true}\n  encryption_keys_file: keys");
    })
    .await;
    let mut upload = Upload::begin(&fleet.sites[0].s3(), "secret", Some(ServerSideEncryption::Aes256)).await;
    for number in 1..=2 {
        upload.put_until_crossed(&fleet, number, &format!("the secret part {number}")).await;
    }
    assert_invisible(&fleet, "secret").await;
    assert!(!has_mark(&fleet.sites[1], "the secret part"));

    let sent = upload.complete_and_check(&fleet).await;
    assert!(sent < MIB, "the completion sent {sent} bytes");
    let head = fleet.sites[1].s3().client.head_object().bucket(BUCKET).key("secret").send().await.unwrap();
    assert_eq!(head.server_side_encryption(), Some(&ServerSideEncryption::Aes256));
    assert!(!has_mark(&fleet.sites[1], "the secret part"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_upload_keeps_its_early_chunks_if_either_site_is_killed_halfway() {
    let fleet = start(|_| ()).await;
    for (killed, key) in fleet.sites.iter().zip(["source-killed", "peer-killed"]) {
        let mut upload = Upload::begin(&fleet.sites[0].s3(), key, None).await;
        for number in 1..=3 {
            upload.put_until_crossed(&fleet, number, &format!("{key} {number}")).await;
        }
        killed.restart().await;
        assert_invisible(&fleet, key).await;

        let before = carried(&fleet);
        upload.put(&fleet.sites[0].s3(), 4, &format!("{key} 4")).await;
        upload.complete_and_check(&fleet).await;

        // The part that was crossing at the kill may have to be sent again.
        let sent = carried(&fleet) - before;
        assert!(sent < 2 * PART_BYTES + MIB, "{key}: {sent} bytes were sent");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_synchronous_completion_waits_only_for_the_record() {
    let fleet = start(|site| add_to_rule(site, "synchronous: {peers: One, timeout: 10s, onTimeout: Fail}")).await;
    let s3 = fleet.sites[0].s3();
    let mut upload = Upload::begin(&s3, "backup", None).await;
    for number in 1..=4 {
        upload.put_until_crossed(&fleet, number, &format!("the part {number}")).await;
    }
    assert_invisible(&fleet, "backup").await;

    let before = carried(&fleet);
    let (id, hash) = upload.complete(&s3).await;
    let sent = carried(&fleet) - before;
    assert_eq!(fleet.sites[1].s3().read("backup", &id).await.unwrap(), hash);
    assert!(sent < RECORD_BYTES_MAX, "the completion sent {sent} bytes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_of_two_peers_gets_the_parts_once_and_deletes_those_of_an_abort() {
    let fleet = Fleet::start(&["ams", "fra", "waw"], 1).await;
    fleet.drained(TIMEOUT).await;
    let (s3, peers) = (fleet.sites[0].s3(), &fleet.sites[1..]);
    let carried_in_all = || fleet.proxies.iter().map(|proxy| proxy.carried() as usize).sum::<usize>();
    let before = carried_in_all();

    let mut kept = Upload::begin(&s3, "kept", None).await;
    let mut aborted = Upload::begin(&s3, "aborted", None).await;
    for (upload, mark) in [(&mut kept, "the kept part"), (&mut aborted, "the aborted part")] {
        upload.put(&s3, 1, mark).await;
        wait::until(mark, async || peers.iter().all(|peer| has_mark(peer, mark))).await;
    }
    s3.client.abort_multipart_upload().bucket(BUCKET).key("aborted").upload_id(&aborted.id).send().await.unwrap();
    let is_deleted = async || !peers.iter().any(|peer| has_mark(peer, "the aborted part"));
    wait::until_within("both peers delete the aborted part", TIMEOUT, is_deleted).await;

    let (id, hash) = kept.complete(&s3).await;
    fleet.drained(TIMEOUT).await;
    for peer in peers {
        assert_eq!(peer.s3().read("kept", &id).await.unwrap(), hash, "{}", peer.name);
    }
    let sent = carried_in_all() - before;
    assert!(sent < 4 * PART_BYTES + 2 * MIB, "{sent} bytes were sent");
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn object_lock_protects_the_completed_version_but_not_the_parts_of_an_abort() {
    let fleet = start(|_| ()).await;
    // A link is suspended while only its source has Object Lock.
    for site in fleet.sites.iter().rev() {
        let retention = DefaultRetention::builder().mode(ObjectLockRetentionMode::Compliance).days(1).build();
        let rule = ObjectLockRule::builder().default_retention(retention).build();
        let lock = ObjectLockConfiguration::builder().object_lock_enabled(ObjectLockEnabled::Enabled).rule(rule);
        let request = site.s3().client.put_object_lock_configuration().bucket(BUCKET);
        request.object_lock_configuration(lock.build()).send().await.unwrap();
    }
    let (s3, peer) = (fleet.sites[0].s3(), &fleet.sites[1]);

    let mut locked = Upload::begin(&s3, "locked", None).await;
    locked.put_until_crossed(&fleet, 1, "the locked part").await;
    let sent = locked.complete_and_check(&fleet).await;
    assert!(sent < RECORD_BYTES_MAX, "the completion sent {sent} bytes");

    let mut aborted = Upload::begin(&s3, "aborted", None).await;
    aborted.put(&s3, 1, "the aborted part").await;
    wait::until("the peer stores the part", async || has_mark(peer, "the aborted part")).await;
    s3.client.abort_multipart_upload().bucket(BUCKET).key("aborted").upload_id(&aborted.id).send().await.unwrap();
    wait::until_within("the peer deletes the part", TIMEOUT, async || !has_mark(peer, "the aborted part")).await;

    let client = peer.s3().client;
    let head = client.head_object().bucket(BUCKET).key("locked").send().await.unwrap();
    assert_eq!(head.object_lock_mode(), Some(&ObjectLockMode::Compliance));
    let id = head.version_id().unwrap();
    assert!(client.delete_object().bucket(BUCKET).key("locked").version_id(id).send().await.is_err());
    assert_eq!(peer.s3().read("locked", id).await.unwrap(), sha256(&marked("the locked part", PART_BYTES)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_destinations_limit_counts_the_wire_bytes_of_versions_and_of_parts() {
    /// At their full size, the last of the versions and the last of the parts would each wait for at least this long.
    const UNCOMPRESSED: Duration = Duration::from_secs(40);
    let shape = Shape { ways: vec![Way { from: 0, to: 1, prefix: "" }], relays: false };
    let fleet = Fleet::write_as(&["ams", "fra"], 1, shape).await;
    fleet.sites[0].edit("rules/rule.yaml", "{peer: fra}", "{peer: fra, bandwidthLimit: 256Ki}");
    for site in &fleet.sites {
        site.start().await;
    }
    fleet.drained(TIMEOUT).await;
    let s3 = fleet.sites[0].s3();

    let began = Instant::now();
    for number in 0..21 {
        s3.put(&format!("log-{number}"), logs(MIB / 2)).await.unwrap();
    }
    fleet.drained(TIMEOUT).await;
    assert!(began.elapsed() < UNCOMPRESSED / 2, "the versions took {:?}", began.elapsed());

    let began = Instant::now();
    let mut upload = Upload::begin(&s3, "backup", None).await;
    for (number, mark) in [(1, "the first part"), (2, "the second part"), (3, "the last part")] {
        upload.put_data(&s3, number, [mark.as_bytes(), &logs(PART_BYTES)[..]].concat().into()).await;
    }
    wait::until_within("the last part crosses", TIMEOUT, async || has_mark(&fleet.sites[1], "the last part")).await;
    assert!(began.elapsed() < UNCOMPRESSED / 2, "the parts took {:?}", began.elapsed());
    upload.complete_and_check(&fleet).await;
}
