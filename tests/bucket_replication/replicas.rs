//! Tests replica semantics between real sites: null versions at both sites, the destination bucket's defaults, removal
//! of delete markers, and rules that exclude tags.
use crate::harness::fleet::s3::Miss;
use crate::harness::fleet::shape::{Shape, Way};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::{Site, rewrite};
use crate::operations::commands::ended;
use crate::wait;
use aws_sdk_s3::operation::head_object::HeadObjectOutput;
use aws_sdk_s3::types::{
    BucketVersioningStatus, DefaultRetention, ObjectLockConfiguration, ObjectLockEnabled, ObjectLockMode,
    ObjectLockRetentionMode, ObjectLockRule, ServerSideEncryption, ServerSideEncryptionByDefault,
    ServerSideEncryptionConfiguration, ServerSideEncryptionRule, VersioningConfiguration,
};
use bytes::Bytes;
use std::assert_matches;
use std::path::Path;
use std::time::Duration;

/// Longer than anything here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

fn one_way() -> Shape {
    Shape { ways: vec![Way { from: 0, to: 1, prefix: "" }], relays: false }
}

/// Two running sites with master keys and a bucket without versioning, which do not know each other yet.
async fn unconnected() -> Fleet {
    let fleet = Fleet::write_as(&["fra", "ams"], 4, Shape::default()).await;
    for site in &fleet.sites {
        std::fs::write(site.dir.join("keys"), format!("first:{}=\n", "A".repeat(43))).expect("write the keys");
        rewrite(&site.dir.join("site.yaml"), "versioning: true}", "versioning: false}\n  encryption_keys_file: keys");
        site.spawn();
    }
    for site in &fleet.sites {
        site.ready().await;
    }
    fleet
}

/// Writes an object, whether or not the bucket has versioning.
async fn write(site: &Site, key: &str, content: impl Into<Bytes>) {
    let put = site.s3().client.put_object().bucket(BUCKET).key(key).body(content.into().into());
    let long = aws_sdk_s3::config::timeout::TimeoutConfig::builder().operation_timeout(TIMEOUT).build();
    let put = put.customize().config_override(aws_sdk_s3::Config::builder().timeout_config(long));
    put.send().await.expect("an acknowledged write");
}

async fn enable_versioning(site: &Site) {
    let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    let request = site.s3().client.put_bucket_versioning().bucket(BUCKET).versioning_configuration(enabled);
    request.send().await.expect("enable versioning");
}

async fn enable_lock(site: &Site, has_default: bool) {
    let retention = DefaultRetention::builder().mode(ObjectLockRetentionMode::Compliance).days(1).build();
    let rule = has_default.then(|| ObjectLockRule::builder().default_retention(retention).build());
    let lock = ObjectLockConfiguration::builder().object_lock_enabled(ObjectLockEnabled::Enabled).set_rule(rule);
    let request = site.s3().client.put_object_lock_configuration().bucket(BUCKET);
    request.object_lock_configuration(lock.build()).send().await.expect("enable Object Lock");
}

async fn enable_encryption(site: &Site) {
    let default = ServerSideEncryptionByDefault::builder().sse_algorithm(ServerSideEncryption::Aes256).build();
    let rule = ServerSideEncryptionRule::builder().apply_server_side_encryption_by_default(default.expect("complete"));
    let rules = ServerSideEncryptionConfiguration::builder().rules(rule.build()).build().expect("complete");
    let request = site.s3().client.put_bucket_encryption().bucket(BUCKET).server_side_encryption_configuration(rules);
    request.send().await.expect("set the default encryption");
}

async fn head(site: &Site, key: &str) -> Option<HeadObjectOutput> {
    site.s3().client.head_object().bucket(BUCKET).key(key).send().await.ok()
}

/// The ID and content of every version of a key, newest first.
async fn versions(site: &Site, key: &str) -> Vec<(String, String)> {
    let client = site.s3().client;
    let listed = client.list_object_versions().bucket(BUCKET).prefix(key).send().await.expect("list versions");
    let mut all = Vec::new();
    for id in listed.versions().iter().filter_map(|version| version.version_id()) {
        let got = client.get_object().bucket(BUCKET).key(key).version_id(id).send().await.expect("read a version");
        let content = got.body.collect().await.expect("its content").to_vec();
        all.push((id.to_owned(), String::from_utf8(content).expect("text")));
    }
    all
}

/// Runs `verify`, which must find no difference, and returns how many versions the rule excludes.
async fn verified(site: &Site) -> u64 {
    verified_as(site, "equal", 0).await
}

async fn verified_as(site: &Site, verdict: &str, code: i32) -> u64 {
    let said = ended(&site.cli(&["rule", "verify", BUCKET, "-o", "json"]).await, code);
    let report: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    assert_eq!(report["links"][0]["verdict"], verdict, "{said}");
    report["links"][0]["excluded"].as_u64().expect("a count")
}

/// Whether any file below a directory contains this text.
fn is_on_disk(dir: &Path, text: &str) -> bool {
    let has_it = |path: &Path| match std::fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).contains(text),
        Err(_) => path.is_dir() && is_on_disk(path, text),
    };
    std::fs::read_dir(dir).expect("a directory").flatten().any(|entry| has_it(&entry.path()))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn objects_that_both_sites_had_before_versioning_survive_and_are_listed_as_conflicts() {
    let mut fleet = unconnected().await;
    let (fra, ams) = (fleet.sites[0].clone(), fleet.sites[1].clone());
    for (key, older, newer) in [("newer-at-ams", &fra, &ams), ("newer-at-fra", &ams, &fra)] {
        write(older, key, "older").await;
        write(newer, key, "newer").await;
    }
    enable_versioning(&fra).await;
    enable_versioning(&ams).await;
    let contents = async |site, key| versions(site, key).await.into_iter().map(|(_, text)| text).collect::<Vec<_>>();

    fleet.reshape(one_way()).await;
    let merge = format!("bucket resolve {BUCKET} --merge-with ams");
    fra.until_prints("status", &["no common past", &merge]).await;
    fra.run(&merge, 0).await;
    fleet.drained(TIMEOUT).await;
    for key in ["newer-at-ams", "newer-at-fra"] {
        assert_eq!(contents(&ams, key).await, ["newer", "older"], "{key}");
        assert_eq!(contents(&fra, key).await.len(), 1, "one-way replication changes nothing at the source");
        let explained = ended(&fra.cli(&["object", "locate", &format!("{BUCKET}/{key}"), "-o", "json"]).await, 0);
        assert!(explained.contains("\"there\""), "{explained}");
    }
    assert_eq!(verified_as(&fra, "different", 1).await, 0);

    fleet.reshape(Shape::mesh(0..2)).await;
    fleet.drained(TIMEOUT).await;
    for site in [&fra, &ams] {
        let conflicts = ended(&site.cli(&["rule", "conflicts"]).await, 0);
        for key in ["newer-at-ams", "newer-at-fra"] {
            assert_eq!(versions(site, key).await, versions(&ams, key).await);
            assert_eq!(contents(site, key).await, ["newer", "older"]);
            assert!(conflicts.contains(key), "{}: {conflicts}", site.name);
        }
        assert_eq!(verified(site).await, 0);
    }

    // A client resolves the conflict by deleting the newer content at the site that did not write it.
    fra.s3().purge("newer-at-ams", "null").await.expect("delete the null version");
    fleet.drained(TIMEOUT).await;
    for site in [&fra, &ams] {
        assert_eq!(contents(site, "newer-at-ams").await, ["older"]);
        assert_eq!(verified(site).await, 0);
    }
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_receiving_buckets_defaults_protect_replicas_by_every_path_and_the_sites_converge() {
    const SECRET: &str = "plain text that no drive of ams may hold. ";
    let mut fleet = unconnected().await;
    let (fra, ams) = (fleet.sites[0].clone(), fleet.sites[1].clone());
    write(&fra, "before-versioning", SECRET.repeat(100)).await;
    for (site, has_default) in [(&fra, false), (&ams, true)] {
        enable_versioning(site).await;
        enable_lock(site, has_default).await;
    }
    enable_encryption(&ams).await;
    write(&fra, "existing", SECRET.repeat(100)).await;
    fleet.reshape(one_way()).await;
    fleet.drained(TIMEOUT).await;
    write(&fra, "live", SECRET.repeat(100)).await;
    write(&fra, "large", SECRET.repeat((17 << 20) / SECRET.len())).await;
    let keys = ["before-versioning", "existing", "live", "large"];
    let are_protected = async || {
        for key in keys {
            let head = head(&ams, key).await.expect("the replica");
            assert_eq!(head.object_lock_mode(), Some(&ObjectLockMode::Compliance), "{key}");
            assert_eq!(head.server_side_encryption(), Some(&ServerSideEncryption::Aes256), "{key}");
            let deleted = ams.s3().purge(key, head.version_id().expect("an ID")).await;
            assert_matches!(deleted, Err(Miss::Refused(403, _)), "{key}: {deleted:?}");
        }
        assert_eq!(versions(&ams, "live").await, versions(&fra, "live").await);
        assert!(!is_on_disk(&ams.dir.join("drives"), SECRET));
        assert_eq!(verified(&fra).await, 0);
    };
    fleet.drained(TIMEOUT).await;
    assert!(is_on_disk(&fra.dir.join("drives"), SECRET), "the search finds unencrypted data");
    are_protected().await;

    // ams loses its drives, and is resynced after its defaults are set again.
    ended(&fra.cli(&["rule", "suspend", BUCKET]).await, 0);
    ams.kill().await;
    std::fs::remove_dir_all(ams.dir.join("drives")).expect("remove the drives");
    ams.start_with("--new-store").await;
    enable_versioning(&ams).await;
    enable_lock(&ams, true).await;
    enable_encryption(&ams).await;
    ended(&fra.cli(&["rule", "resume", BUCKET]).await, 0);
    wait::until_within("the resync ends", TIMEOUT, async || {
        fra.cli(&["rule", "verify", BUCKET, "--repair"]).await.status.success()
    })
    .await;
    are_protected().await;

    // In both directions the retention reaches the source, so that a delete has the same outcome at both sites.
    fleet.reshape(Shape::mesh(0..2)).await;
    fleet.drained(TIMEOUT).await;
    for key in keys {
        let (here, there) = (head(&fra, key).await.expect("it exists"), head(&ams, key).await.expect("it exists"));
        assert_eq!(here.object_lock_retain_until_date(), there.object_lock_retain_until_date(), "{key}");
        assert_eq!(here.server_side_encryption(), None, "encryption stays a matter of each site");
    }
    assert_eq!((verified(&fra).await, verified(&ams).await), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn permanent_deletes_of_markers_and_data_replicate_although_version_deletes_are_disabled() {
    let fleet = Fleet::write(&["fra", "ams"], 4).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    for (site, peer) in [(fra, ams), (ams, fra)] {
        rewrite(&site.dir.join("rules/rule.yaml"), "versionDeletes: Enabled", "versionDeletes: Disabled");
        rewrite(&site.dir.join(format!("rules/peer-{}.yaml", peer.name)), ", versionDeletes: Enabled", "");
        site.start().await;
    }
    let mut markers = Vec::new();
    for key in ["undeleted-at-fra", "undeleted-at-ams"] {
        write(fra, key, "wanted").await;
        markers.push((key, fra.s3().delete(key).await.expect("a marker")));
    }
    let mut unwanted = Vec::new();
    for site in [fra, ams] {
        unwanted.push(site.s3().put("unwanted", "unwanted".into()).await.expect("a version"));
    }
    fleet.drained(TIMEOUT).await;
    for (site, (key, marker)) in [fra, ams].into_iter().zip(&markers) {
        assert!(head(ams, key).await.is_none());
        site.s3().purge(key, marker).await.expect("remove the marker");
    }
    for id in &unwanted {
        fra.s3().purge("unwanted", id).await.expect("delete a version");
    }
    fleet.drained(TIMEOUT).await;
    for (site, (key, _)) in [fra, ams].into_iter().flat_map(|site| markers.iter().map(move |marker| (site, marker))) {
        assert!(head(site, key).await.is_some(), "{key} at {}", site.name);
    }
    for site in [fra, ams] {
        assert_eq!((versions(site, "unwanted").await.len(), verified(site).await), (0, 0), "at {}", site.name);
    }
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn tags_stay_behind_when_the_rule_disables_them() {
    let fleet = Fleet::write_as(&["fra", "ams"], 4, one_way()).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let rule = fra.dir.join("rules/rule.yaml");
    rewrite(&rule, "replicate: {", "filter: {prefix: sent/}\n  replicate: {tags: Disabled, ");
    rewrite(&ams.dir.join("rules/peer-fra.yaml"), "origins:", "prefix: sent/, origins:");
    fra.start().await;
    ams.start().await;
    let put = fra.s3().client.put_object().bucket(BUCKET).key("sent/with-put").tagging("team=red").send().await;
    let with_put = put.expect("a version").version_id.expect("an ID");
    let later = fra.s3().put("sent/later", "content".into()).await.expect("a version");
    write(fra, "outside-the-prefix", "content").await;
    fleet.drained(TIMEOUT).await;
    let tags = [("team".to_owned(), "red".to_owned())].into();
    fra.s3().tag("sent/later", &later, &tags).await.expect("set tags");
    fleet.drained(TIMEOUT).await;
    let at_ams = async || {
        let s3 = ams.s3();
        [s3.tags("sent/with-put", &with_put).await, s3.tags("sent/later", &later).await].map(|t| t.expect("a replica"))
    };
    assert!(at_ams().await.iter().all(|tags| tags.is_empty()));
    assert_eq!(verified(fra).await, 3, "two versions with tags, and one outside the prefix");

    rewrite(&rule, "tags: Disabled", "tags: Enabled");
    wait::until_within("existing tags follow once the rule enables them", TIMEOUT, async || {
        at_ams().await == [tags.clone(), tags.clone()]
    })
    .await;
    assert_eq!(verified(fra).await, 1);
    fleet.no_alarm();
}
