//! Tests that the restrictions of a two-way bucket take effect at its other sites, by every way in, and grant nothing there.
use crate::harness::mesh::Sites;
use crate::harness::pair::{assert_contains, has};
use crate::harness::{self, Layout, Site, files, http};
use aws_sdk_s3::Client;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::types::PublicAccessBlockConfiguration;
use serde_json::{Value as Json, json};

const SECRET: &str = "the-secret-of-the-app";

/// Adds the user `app`, who may read and write everything, and has the same key at every site.
async fn app(site: &Site) -> Client {
    let file = site.dir.join("input");
    files::write(&file, SECRET);
    let key = format!("--access-key app --secret-key-file {}", file.display());
    site.run(&format!("user add app --policy readwrite {key}"), 0).await;
    site.client("app", SECRET)
}

fn statement(effect: &str, action: &str, resource: &str) -> Json {
    json!({"Effect": effect, "Principal": "*", "Action": action, "Resource": format!("arn:aws:s3:::{resource}")})
}

/// Sets a policy with these statements, and returns whether the site has accepted it.
async fn set_policy(site: &Site, bucket: &str, statements: &[Json]) -> bool {
    let policy = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    site.s3.put_bucket_policy().bucket(bucket).policy(policy).send().await.is_ok()
}

async fn deny(site: &Site, bucket: &str, keys: &str) {
    assert!(set_policy(site, bucket, &[statement("Deny", "s3:GetObject", &format!("{bucket}/{keys}"))]).await);
}

async fn expires(site: &Site, bucket: &str, key: &str) -> bool {
    site.s3.head_object().bucket(bucket).key(key).send().await.expect(key).expiration.is_some()
}

/// Writes a rule and a grant for a bucket that has another name at the peer.
async fn write_link(site: &Site, bucket: &str, peer: &Site, peer_bucket: &str, prefix: &str) {
    site.run(&format!("bucket add {bucket}"), 0).await;
    let inbound = format!("inbound: {}", json!([{"bucket": bucket, "prefix": prefix}]));
    harness::rewrite(&site.dir.join(format!("rules/peer-{}.yaml", peer.name)), "inbound: []", &inbound);
    let rule = json!({
        "siteRef": {"name": site.name},
        "bucket": bucket,
        "mode": "ActiveActive",
        "filter": {"prefix": prefix},
        "destinations": [{"peer": peer.name, "bucket": peer_bucket}],
    });
    site.write_resource("ReplicationRule", bucket, rule);
    site.until_status(bucket, |report| report.links.iter().any(|link| link.rule == bucket)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn restrictions_precede_later_objects_and_end_where_they_were_set() {
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::SeparateRoles]).await;
    let [fra, ams] = sites.first();
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        let spec =
            json!({"siteRef": {"name": site.name}, "peers": [{"name": peer}], "buckets": {"include": ["whole"]}});
        site.write_resource("SiteReplication", "sites", spec);
    }
    for bucket in ["whole", "single"] {
        fra.create_bucket(bucket).await;
    }
    fra.run("replicate single --with ams", 0).await;
    sites.until_in_sync().await;
    let (at_fra, at_ams) = (app(fra).await, app(ams).await);

    for bucket in ["whole", "single"] {
        let block = PublicAccessBlockConfiguration::builder().block_public_policy(true).build();
        fra.s3.put_public_access_block().bucket(bucket).public_access_block_configuration(block).send().await.unwrap();
        fra.run(&format!("bucket expire {bucket} --prefix hr/ --after 7d"), 0).await;
        deny(fra, bucket, "hr/*").await;
        fra.put(bucket, "hr/salaries").await;

        ams.until_has(bucket, "hr/salaries").await;
        let refusal = at_ams.get_object().bucket(bucket).key("hr/salaries").send().await.unwrap_err();
        assert_contains(refusal.message().unwrap_or_default(), &["the policy of the bucket at site fra"]);
        assert!(expires(ams, bucket, "hr/salaries").await);
        assert!(!set_policy(ams, bucket, &[statement("Allow", "s3:GetObject", &format!("{bucket}/*"))]).await);
        let shown = ams.run(&format!("bucket show {bucket}"), 0).await;
        assert_contains(&shown, &["policy           none", "Deny statements from fra", "expiry rules from fra"]);

        let removed = ams.run(&format!("bucket expire {bucket} --prefix hr/ --after none"), 0).await;
        assert_contains(&removed, &["the expiry rules from fra still apply"]);
        let removed = ams.run(&format!("bucket set {bucket} --policy none"), 0).await;
        assert_contains(&removed, &["the Deny statements from fra still apply"]);
    }
    fra.until_prints("peer verify ams", &["EQUAL"]).await;

    for bucket in ["whole", "single"] {
        // Neither site's policy replaces the other's.
        deny(ams, bucket, "legal/*").await;
        ams.put(bucket, "legal/case").await;
        fra.until_has(bucket, "legal/case").await;
        for client in [&at_fra, &at_ams] {
            assert!(!has(client, bucket, "legal/case").await && !has(client, bucket, "hr/salaries").await);
        }

        fra.run(&format!("bucket set {bucket} --policy none --lifecycle none"), 0).await;
        ams.until("the Deny ends", async || has(&at_ams, bucket, "hr/salaries").await).await;
        ams.until("the expiry ends", async || !expires(ams, bucket, "hr/salaries").await).await;
        assert!(!has(&at_fra, bucket, "legal/case").await);
    }

    // A request for versioning travels over the written rules.
    ams.run("bucket set single --versioning on", 0).await;
    fra.until_prints("bucket show single", &["Enabled", "history days     none"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn written_rules_carry_restrictions_to_another_name_and_only_for_their_prefix() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    write_link(fra, "here", ams, "there", "shared/").await;
    write_link(ams, "there", fra, "here", "shared/").await;
    let at_ams = app(ams).await;
    ams.put("there", "own").await;

    let statements = [statement("Deny", "s3:GetObject", "here/*"), statement("Allow", "s3:PutObject", "here/*")];
    assert!(set_policy(fra, "here", &statements).await);
    fra.run("bucket expire here --after 7d", 0).await;
    fra.put("here", "shared/file").await;
    ams.until_has("there", "shared/file").await;
    assert!(!has(&at_ams, "there", "shared/file").await && expires(ams, "there", "shared/file").await);
    assert!(has(&at_ams, "there", "own").await && !expires(ams, "there", "own").await);

    let anonymous = http::send(&ams.endpoint, "PUT /there/shared/new", "data").await.unwrap();
    assert_eq!(anonymous.status, 403);

    // A public access block cannot be limited to a prefix.
    let block = PublicAccessBlockConfiguration::builder().ignore_public_acls(true).build();
    fra.s3.put_public_access_block().bucket("here").public_access_block_configuration(block).send().await.unwrap();
    fra.until_prints("peer verify ams", &["DIFFERENT", "public access block of bucket here: not all apply"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_relay_passes_restrictions_on_and_they_outlive_their_site_until_an_administrator_ends_them() {
    let sites = Sites::apart(&[Layout::OneProcess; 4]).await;
    let [fra, ams, waw, nyc] = sites.first();
    tokio::join!(sites.connect(fra, ams), sites.connect(ams, waw), sites.connect(fra, nyc));
    let minimal = json!({"settings": "Disabled", "accounts": "Disabled"});
    for (site, peers) in [(fra, &["ams"][..]), (ams, &["fra", "waw"]), (waw, &["ams"])] {
        site.share(peers, minimal.clone());
    }
    fra.create_bucket("media").await;
    waw.until_bucket("media", true).await;
    fra.run("replicate media --to nyc", 0).await;
    let (at_waw, at_archive) = (app(waw).await, app(nyc).await);

    fra.run("bucket expire media --after 7d", 0).await;
    deny(fra, "media", "*").await;
    fra.put("media", "film").await;
    tokio::join!(waw.until_has("media", "film"), nyc.until_has("media", "film"));
    assert!(!has(&at_waw, "media", "film").await && expires(waw, "media", "film").await);
    assert!(has(&at_archive, "media", "film").await && !expires(nyc, "media", "film").await);

    fra.kill().await;
    ams.share(&["waw"], minimal);
    waw.until("the expiry ends", async || !expires(waw, "media", "film").await).await;
    waw.until_prints("bucket show media", &["Deny statements from fra, until this site sets"]).await;
    assert!(!has(&at_waw, "media", "film").await);
    waw.run("bucket set media --policy none", 0).await;
    assert!(has(&at_waw, "media", "film").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn allow_statements_beside_a_received_denial_count_until_they_are_equal() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("media").await;
    fra.run("replicate media --with ams", 0).await;
    let allow = |keys: &str| statement("Allow", "s3:GetObject", &format!("media/{keys}"));

    assert!(set_policy(fra, "media", &[statement("Deny", "s3:GetObject", "media/hr/*"), allow("films/*")]).await);
    assert!(set_policy(ams, "media", &[allow("*")]).await);
    fra.until_prints("peer verify ams", &["DIFFERENT", "GAP  Allow statements of bucket media differ"]).await;

    assert!(set_policy(ams, "media", &[allow("films/*")]).await);
    let verdict = fra.until_prints("peer verify ams", &["bucket settings and accounts that it should get"]).await;
    assert!(!verdict.contains("of bucket media"), "{verdict}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_copied_policy_does_not_return_to_restrict_its_source() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("media").await;
    deny(fra, "media", "*").await;
    fra.run("replicate media --with ams --copy-settings", 0).await;
    let (at_fra, at_ams) = (app(fra).await, app(ams).await);

    fra.run("bucket set media --policy none", 0).await;
    ams.put("media", "film").await;
    fra.until_has("media", "film").await;
    assert!(has(&at_fra, "media", "film").await && !has(&at_ams, "media", "film").await);
    fra.until_prints("peer verify ams", &["DIFFERENT", "Deny statements of bucket media: some apply only at"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_grant_for_a_failback_makes_no_restriction_count_at_an_archive() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    harness::rewrite(&fra.dir.join("rules/peer-ams.yaml"), "inbound: []", "inbound: [{bucket: media}]");
    fra.until_prints("status", &["may write media"]).await;
    fra.create_bucket("media").await;
    fra.run("replicate media --to ams", 0).await;
    deny(fra, "media", "*").await;

    let verdict = fra.until_prints("peer verify ams", &["policy of bucket media is missing"]).await;
    assert!(!verdict.contains("Deny statements"), "{verdict}");
    assert!(!ams.run("bucket show media", 0).await.contains("Deny statements"));
}
