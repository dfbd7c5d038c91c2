//! Tests `isthmus replicate`, `peer remove`, `status` and `failover` between two real sites, with the commands in different
//! orders.
use super::{Site, until};
use crate::harness::pair::{
    Pair, assert_contains, create, has, is_versioned, last_command, put, until_has, write_keys,
};
use aws_sdk_s3::Client;
use aws_sdk_s3::types as s3;
use serde_json::{Value as Json, json};
use std::fs;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_existing_bucket_is_shared_only_after_a_command_at_each_site() {
    let pair = Pair::start().await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    // In one direction, the destination's own object stays a difference, which the source may not read.
    for (bucket, flag, mirrored, verdict) in
        [("one", "--to", "--from", "SENT"), ("both", "--with", "--with", "REPLICATED")]
    {
        create(&fra, bucket, "of-fra").await;
        create(&ams, bucket, "of-ams").await;
        let before = pair.manifests();
        let first = format!("replicate {bucket} {flag} ams");
        let refusal = pair.run("fra", &first, 64);
        let second = last_command(&refusal);
        assert_eq!(second, format!("replicate {bucket} {mirrored} fra"));
        assert_eq!(pair.manifests(), before);
        assert!(!is_versioned(&fra, bucket).await && !is_versioned(&ams, bucket).await);
        assert_contains(&pair.output("fra", "status"), &["CONSENT", second]);

        if flag == "--with" {
            let conflict = pair.run("ams", second, 64);
            assert_contains(&conflict, &["no common past"]);
            assert_eq!(pair.manifests(), before);
            let resolve = "bucket resolve both --merge-with fra";
            assert_contains(&conflict, &[format!("`isthmus {resolve}`").as_str()]);
            assert_contains(&pair.run("ams", resolve, 0), &["allowed to merge"]);
        }
        assert_contains(&pair.run("ams", second, 0), &[verdict]);
        assert!(has(&ams, bucket, "of-fra").await, "it had arrived when the command ended");
        assert_eq!(has(&fra, bucket, "of-ams").await, flag == "--with");
        assert!(!pair.output("fra", "status").contains("CONSENT"), "a consent is used once");
        let after = pair.manifests();
        assert!(pair.run("fra", &first, 0).starts_with("REPLICATED"));
        assert!(pair.run("ams", second, 0).starts_with(verdict));
        assert_eq!(pair.manifests(), after);
    }
    let access = "ACCESS  ams may write both (deletes); may read both, one; may create buckets";
    assert_contains(&pair.output("fra", "status"), &[access]);
    let status: Json = serde_json::from_str(&pair.output("ams", "status -o json")).unwrap();
    assert_eq!(status["peer_access"][0]["writes"][1]["bucket"], "one");

    // The receiving site may go first.
    create(&fra, "pulled", "of-fra").await;
    create(&ams, "pulled", "of-ams").await;
    let waiting = pair.run("ams", "replicate pulled --from fra", 1);
    assert!(waiting.contains("WAITING") && !is_versioned(&fra, "pulled").await, "{waiting}");
    assert_contains(&pair.run("fra", last_command(&waiting), 0), &["REPLICATED"]);
    assert!(has(&ams, "pulled", "of-fra").await);

    // A consent does not extend to a later bucket of the same name.
    fra.create_bucket().bucket("again").send().await.unwrap();
    ams.create_bucket().bucket("again").send().await.unwrap();
    pair.run("fra", "replicate again --with ams", 64);
    fra.delete_bucket().bucket("again").send().await.unwrap();
    create(&fra, "again", "private").await;
    pair.run("ams", "replicate again --with fra", 64);

    // Without offers, the command at the receiving site creates the bucket.
    let no_offers = ("rules/peer-fra.yaml", "offers: Enabled", "drills: Enabled");
    pair.edit("ams", no_offers, "pulled; may run drills").await;
    create(&fra, "fresh", "of-fra").await;
    let refusal = pair.run("fra", "replicate fresh --to ams", 64);
    assert!(ams.head_bucket().bucket("fresh").send().await.is_err());
    assert_contains(&pair.run("ams", last_command(&refusal), 0), &["bucket fresh", "REPLICATED"]);
    assert!(has(&ams, "fresh", "of-fra").await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn widening_needs_the_peer_and_narrowing_says_what_stays() {
    let pair = Pair::start().await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    create(&fra, "photos", "first").await;
    assert_contains(&pair.run("fra", "replicate photos --to ams", 0), &["bucket photos", "REPLICATED"]);
    put(&ams, "photos", "of-ams").await;

    let refusal = pair.run("fra", "replicate photos --with ams", 64);
    // This keeps the consent.
    assert_contains(&pair.run("ams", "replicate photos --from fra", 0), &["SENT", "1 object"]);
    assert_contains(&pair.run("ams", last_command(&refusal), 0), &["REPLICATED"]);
    assert!(has(&fra, "photos", "of-ams").await);
    for (site, rule) in [("fra", "rules/photos-to-ams.yaml"), ("ams", "rules/photos-to-fra.yaml")] {
        assert_contains(&fs::read_to_string(pair.path(site, rule)).unwrap(), &["ActiveActive"]);
    }
    assert_contains(&pair.run("fra", "replicate photos --to ams", 0), &["REPLICATED", "reverse direction stays"]);

    for (key, from, to) in [("a", &fra, &ams), ("b", &ams, &fra)] {
        let id = put(from, "photos", key).await;
        until_has(to, "photos", key, true).await;
        from.delete_object().bucket("photos").key(key).set_version_id(id).send().await.unwrap();
        until_has(to, "photos", key, false).await;
    }

    let prefix = ("rules/peer-fra.yaml", "{bucket: photos}", "{bucket: photos, prefix: a/}");
    pair.edit("ams", prefix, "photos/a/*").await;
    let partial = pair.run("fra", "replicate photos --to ams", 1);
    assert!(partial.starts_with("PARTIAL") && partial.contains("at ams, the inbound entry"), "{partial}");

    let suspend = ("rules/peer-fra.yaml", "  type: Replicator", "  suspend: true\n  type: Replicator");
    pair.edit("ams", suspend, "currently suspended").await;
    create(&fra, "later", "first").await;
    assert_contains(&pair.run("fra", "replicate later --to ams", 64), &["Peer fra is suspended at ams"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn safety_needs_no_option_and_cannot_be_turned_off() {
    let pair = Pair::start().await;
    create(&pair.fra.s3, "photos", "first").await;
    let said = pair.run("fra", "replicate photos --with ams", 0);
    assert!(said.contains("REPLICATED") && !said.contains("WARNING") && !said.contains("-window"), "{said}");
    for (site, peer) in [("fra", "ams"), ("ams", "fra")] {
        for file in [format!("rules/photos-to-{peer}.yaml"), format!("rules/peer-{peer}.yaml")] {
            let text = fs::read_to_string(pair.path(site, &file)).unwrap();
            assert!(["versionDeletes", "ordering", "recoveryWindow"].iter().all(|it| !text.contains(it)), "{text}");
        }
    }

    let before = pair.manifests();
    assert!(pair.run("fra", "replicate photos --with ams --version-deletes", 0).starts_with("REPLICATED"));
    for (options, reason) in [
        ("--all --with ams --no-version-deletes", "can no longer stay at one site"),
        ("--all --recovery-window none", "replicate BUCKET --recovery-window 1d"),
        ("photos --recovery-window none", "bucket photos is replicated"),
        ("photos --with ams --recovery-window none", "needs a recovery window"),
    ] {
        assert_contains(&pair.run("fra", &format!("replicate {options}"), 64), &[reason]);
    }
    assert_eq!(pair.manifests(), before);

    for (length, shown) in [("7d", "7 days"), ("auto", "30 days")] {
        pair.run("fra", &format!("replicate --all --recovery-window {length}"), 0);
        until(shown, async || pair.output("fra", "status").contains(&format!("photos: {shown}"))).await;
    }
    for (ordering, state) in [("none", "photos at ams: unordered"), ("auto", "photos at ams: consistent")] {
        pair.run("fra", &format!("rule set photos-to-ams --ordering {ordering}"), 0);
        until(state, async || pair.output("fra", "status").contains(state)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn sites_with_awkward_names_replicate_again_after_leaving() {
    let long = format!("1e{}", "3".repeat(30));
    let pair = Pair::named(["null", &long]).await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    let bucket = format!("1.{}", "5".repeat(61));
    create(&fra, &bucket, "first").await;
    let replicate = format!("replicate {bucket} --with {long}");
    pair.run("fra", &replicate, 0);
    for client in [&fra, &ams] {
        client.create_bucket().bucket("true").send().await.unwrap();
    }
    pair.run("fra", &format!("replicate true --to {long}"), 64);

    pair.run("fra", &format!("peer remove {long}"), 0);
    put(&fra, &bucket, "of-fra").await;
    put(&ams, &bucket, "of-ams").await;
    pair.join(&long);
    pair.run("ams", "replicate true --from null", 1);
    let refusal = pair.run("fra", &replicate, 64);
    assert_contains(&pair.run("ams", last_command(&refusal), 0), &["REPLICATED"]);
    assert!(has(&ams, &bucket, "of-fra").await && has(&fra, &bucket, "of-ams").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn between_existing_buckets_the_settings_of_the_first_command_win() {
    let pair = Pair::start().await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    for (client, team) in [(&fra, "of-fra"), (&ams, "of-ams")] {
        client.create_bucket().bucket("both").send().await.unwrap();
        tag(client, "both", team).await;
    }
    deny_reads(&ams, "both", "admin").await;
    let refusal = pair.run("fra", "replicate both --with ams --copy-settings", 64);
    assert!(!pair.run("ams", last_command(&refusal), 0).contains("Bucket settings"));
    assert_eq!(ams.get_bucket_tagging().bucket("both").send().await.unwrap().tag_set[0].value, "of-fra");
    assert!(fra.get_bucket_policy().bucket("both").send().await.is_ok(), "what only ams had goes to fra");
    assert!(pair.run("ams", last_command(&refusal), 0).starts_with("REPLICATED"));
}

async fn tag(client: &Client, bucket: &str, team: &str) {
    let tags = s3::Tagging::builder().tag_set(s3::Tag::builder().key("team").value(team).build().unwrap());
    client.put_bucket_tagging().bucket(bucket).tagging(tags.build().unwrap()).send().await.unwrap();
}

/// Adds a user who may create buckets, with the access key `name`.
fn add_user(pair: &Pair, site: &str, name: &str, secret: &str) {
    let policy = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:CreateBucket", "s3:PutBucket*"], "Resource": "arn:aws:s3:::*"}]});
    fs::write(pair.path(site, "policy.json"), policy.to_string()).unwrap();
    fs::write(pair.path(site, "secret"), secret).unwrap();
    pair.run(site, &format!("policy add {name} {site}/site/policy.json"), 0);
    let key = format!("--access-key {name} --secret-key-file {site}/site/secret");
    pair.run(site, &format!("user add {name} --policy {name} {key}"), 0);
}

async fn encrypt_by_default(client: &Client, bucket: &str, key: &str) {
    let default = s3::ServerSideEncryptionByDefault::builder().sse_algorithm("aws:kms".into()).kms_master_key_id(key);
    let rule =
        s3::ServerSideEncryptionRule::builder().apply_server_side_encryption_by_default(default.build().unwrap());
    let configuration = s3::ServerSideEncryptionConfiguration::builder().rules(rule.build()).build().unwrap();
    let request = client.put_bucket_encryption().bucket(bucket);
    request.server_side_encryption_configuration(configuration).send().await.unwrap();
}

async fn deny_reads(client: &Client, bucket: &str, user: &str) {
    let policy = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Action": "s3:GetObject",
        "Principal": {"AWS": format!("arn:aws:iam:::user/{user}")}, "Resource": format!("arn:aws:s3:::{bucket}/private*")}]});
    client.put_bucket_policy().bucket(bucket).policy(policy.to_string()).send().await.unwrap();
}

/// Creates `vault` with Object Lock, default retention and encryption, tags and a policy.
async fn create_vault(owner: &Client, admin: &Client) {
    owner.create_bucket().bucket("vault").object_lock_enabled_for_bucket(true).send().await.unwrap();
    let retention = s3::DefaultRetention::builder().mode("GOVERNANCE".into()).days(3).build();
    let rule = s3::ObjectLockRule::builder().default_retention(retention).build();
    let lock = s3::ObjectLockConfiguration::builder().object_lock_enabled("Enabled".into()).rule(rule).build();
    admin.put_object_lock_configuration().bucket("vault").object_lock_configuration(lock).send().await.unwrap();
    encrypt_by_default(admin, "vault", "shared").await;
    tag(admin, "vault", "red").await;
    deny_reads(admin, "vault", "red").await;
    put(owner, "vault", "private").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: several restarts"]
async fn a_created_bucket_is_ready_for_failover_also_with_the_store_in_its_own_process() {
    let mut pair = Pair::start().await;
    write_keys(&pair.path("fra", "keys"), &["only-fra", "shared"]);
    write_keys(&pair.path("ams", "keys"), &["shared"]);
    pair.restart_fra("  encryption_keys_file: keys\n").await;
    let audit = "  audit_dir: audit\n  audit_bucket: {name: audit, keep_days: 1}\n";
    let _store = pair.split_ams(&format!("  encryption_keys_file: keys\n{audit}")).await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    for (site, name) in [("fra", "red"), ("ams", "red"), ("fra", "blue"), ("ams", "green")] {
        add_user(&pair, site, name, "a shared secret");
    }
    let user = |site: &Site, name| site.client(name, "a shared secret");
    let (red_at_fra, red_at_ams) = (user(&pair.fra, "red"), user(&pair.ams, "red"));

    create_vault(&red_at_fra, &fra).await;
    let output = pair.run("fra", "replicate vault --to ams --copy-settings=tags", 0);
    assert_contains(&output, &["REPLICATED", "Bucket settings missing at ams: policy.\n"]);
    let lock = ams.get_object_lock_configuration().bucket("vault").send().await.unwrap().object_lock_configuration;
    assert_eq!(lock.and_then(|lock| lock.rule?.default_retention?.days), Some(3));
    let written = red_at_ams.put_object().bucket("vault").key("new").send().await.expect("the owner may write");
    assert_eq!(written.ssekms_key_id.as_deref(), Some("shared"));
    assert!(has(&red_at_ams, "vault", "private").await);

    buckets_that_cannot_be_shared_are_refused(&pair, &fra, &ams).await;
    create(&user(&pair.fra, "blue"), "teams", "k").await;
    create(&user(&pair.ams, "green"), "teams", "k").await;
    let refusal = pair.run("fra", "replicate teams --to ams", 64);
    assert_contains(&pair.run("ams", last_command(&refusal), 64), &["\"green\" at ams", "\"blue\" at fra"]);
    create(&user(&pair.fra, "blue"), "of-blue", "k").await;
    assert_contains(&pair.run("fra", "replicate of-blue --to ams", 0), &["\"blue\", is not a user at ams"]);

    pair.run("ams", "user disable red", 0);
    let gaps = pair.run("fra", "failover plan ams", 1);
    assert!(
        gaps.contains("no rule of this site sends") && !gaps.contains("green") && !gaps.contains("key shared"),
        "{gaps}"
    );
    let expected = [
        "policy of bucket vault is missing",
        "user blue is missing",
        "policy blue is missing",
        "access key blue is missing",
        "access key red is disabled",
        "access key admin has a different secret",
        "encryption key only-fra is missing",
        "no rule replicates bucket teams",
    ];
    assert_contains(&gaps, &expected);
    pair.run("ams", "user enable red", 0);

    // A policy enters an existing bucket only with the consent of its site, and applies at once.
    let refusal = pair.run("fra", "replicate vault --to ams --copy-settings", 64);
    assert!(!pair.run("ams", last_command(&refusal), 0).contains("Bucket settings"));
    assert!(!has(&red_at_ams, "vault", "private").await);
    let gaps = pair.run("fra", "failover plan ams", 1);
    assert!(!gaps.contains("of bucket vault") && !gaps.contains("key red"), "{gaps}");

    pair.ams.kill().await;
    until("the gaps are unknown", async || pair.output("fra", "failover plan ams").contains("UNCHECKED")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_different_lifecycle_minimum_size_is_reported_and_can_be_copied() {
    let pair = Pair::start().await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    let set_lifecycle = async |client: &Client, minimum: Option<&str>| {
        let rule = s3::LifecycleRule::builder()
            .status("Enabled".into())
            .filter(s3::LifecycleRuleFilter::builder().prefix("old/").build())
            .expiration(s3::LifecycleExpiration::builder().days(30).build());
        let rules = s3::BucketLifecycleConfiguration::builder().rules(rule.build().unwrap()).build().unwrap();
        let request = client.put_bucket_lifecycle_configuration().bucket("aging").lifecycle_configuration(rules);
        request.set_transition_default_minimum_object_size(minimum.map(Into::into)).send().await.unwrap();
    };
    create(&fra, "aging", "k").await;
    set_lifecycle(&fra, Some("all_storage_classes_128K")).await;
    assert!(!pair.run("fra", "replicate aging --to ams --copy-settings", 0).contains("Bucket settings"));

    set_lifecycle(&ams, None).await;
    assert_contains(&pair.run("fra", "replicate aging --to ams", 0), &["Bucket settings", "lifecycle"]);
    let refusal = pair.run("fra", "replicate aging --to ams --copy-settings", 64);
    assert!(!pair.run("ams", last_command(&refusal), 0).contains("Bucket settings"));
    let copied = ams.get_bucket_lifecycle_configuration().bucket("aging").send().await.unwrap();
    assert_eq!(copied.transition_default_minimum_object_size, Some("all_storage_classes_128K".into()));
}

async fn buckets_that_cannot_be_shared_are_refused(pair: &Pair, fra: &Client, ams: &Client) {
    for bucket in ["audit", "reports", "other-key", "other-user", "isthmus-drill-0123456789ab"] {
        fra.create_bucket().bucket(bucket).send().await.unwrap();
    }
    encrypt_by_default(fra, "other-key", "only-fra").await;
    deny_reads(fra, "other-user", "blue").await;
    let destination = s3::InventoryS3BucketDestination::builder().bucket("arn:aws:s3:::reports").format("CSV".into());
    let inventory = s3::InventoryConfiguration::builder()
        .id("all")
        .is_enabled(false)
        .included_object_versions("All".into())
        .schedule(s3::InventorySchedule::builder().frequency("Daily".into()).build().unwrap())
        .destination(s3::InventoryDestination::builder().s3_bucket_destination(destination.build().unwrap()).build());
    let request = fra.put_bucket_inventory_configuration().bucket("audit").id("all");
    request.inventory_configuration(inventory.build().unwrap()).send().await.unwrap();

    let buckets = async || ams.list_buckets().send().await.unwrap().buckets().len();
    let before = (pair.manifests(), buckets().await);
    for (site, command, reason) in [
        ("fra", "audit --with ams", "reserved for the audit log at ams"),
        ("ams", "audit --from fra", "reserved for the audit log at ams"),
        ("fra", "reports --to ams", "reserved for inventory reports at fra"),
        ("fra", "isthmus-drill-0123456789ab --to ams", "reserved for failover drills"),
        ("fra", "other-key --to ams", "master key only-fra not found"),
        ("fra", "other-user --to ams --copy-settings", "there is no user blue"),
    ] {
        assert_contains(&pair.run(site, &format!("replicate {command}"), 64), &[reason]);
    }
    assert_eq!((pair.manifests(), buckets().await), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn sites_that_start_at_the_same_moment_choose_different_ports() {
    let dirs: [_; 4] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let listen = crate::harness::free_ports::<4>().map(|port| format!("127.0.0.1:{port}"));
    let start = async |index: usize| Site::serve(dirs[index].path(), &["fra", "--listen", &listen[index]]).await;
    let sites = futures::future::join_all((0..4).map(start)).await;
    // A site prints how to reach it only once all of its listeners are bound.
    for (site, address) in sites.iter().zip(&listen) {
        assert_eq!(site.endpoint, format!("http://{address}"));
    }
}
