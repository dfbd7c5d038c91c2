//! The Migration resource on a mock API server. The old store is another site, so these tests need no MinIO. Also
//! tests a migration beside replication.
use super::{contents, write};
use crate::fields::add_credentials;
use crate::fields::kubernetes::{until_reason, watch_api_server};
use crate::harness::Site;
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::servers;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_resource_drives_a_migration_and_reports_it_in_its_status() {
    let dir = tempfile::tempdir().unwrap();
    let old_site = Site::with_buckets(dir.path(), "old", "{name: photos, versioning: true}").over_tls();
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let fra = &fleet.sites[0];
    let (api, _) = watch_api_server(fra, json!({})).await;
    tokio::join!(old_site.start(), fra.start());
    let from = old_site.access();
    let old = &from.client().await;
    for key in ["a", "b", "c"] {
        write(old, "photos", key, &key.repeat(4096)).await;
    }
    let expected = contents(old, "photos").await;
    let mut spec = json!({"siteRef": {"name": "absent"}, "buckets": [{"name": "photos"}], "bandwidthLimit": "1k",
        "from": {"endpoint": from.url, "credentialsSecretRef": {"name": "old"},
            "caRef": {"kind": "ConfigMap", "name": "old-ca", "key": "bundle"}}});
    let shows = async |condition, reason| until_reason(fra, &api, ("Migration", "old"), condition, reason).await;
    api.put("Migration", "old", spec.clone());
    shows("Ready", "SiteNotFound").await;
    spec["siteRef"]["name"] = "fra".into();
    api.put("Migration", "old", spec.clone());
    shows("ResolvedRefs", "SecretNotFound").await;
    fra.write("refs/configmaps/old-ca/bundle", &std::fs::read_to_string(from.ca.as_ref().unwrap()).unwrap());
    let began = std::time::Instant::now();
    add_credentials(fra, "old", &from.access_key, &from.secret_key);
    assert_eq!(shows("Ready", "Copying").await["status"], "False");
    assert_eq!(contents(&fra.s3().client, "photos").await, expected, "what is not copied yet is forwarded");
    assert_eq!(shows("Ready", "Synced").await["status"], "True");
    assert!(began.elapsed().as_secs() >= 6, "the bandwidth limit applies");

    let (code, text) = servers::isthmus(&fra.dir, &from, &["migrate", "start"]).await;
    assert_eq!((code, &api.get("Migration", "old")["spec"]["buckets"][0]["attempt"]), (0, &json!(1)), "{text}");
    spec["phase"] = "Abandon".into();
    api.put("Migration", "old", spec.clone());
    assert!(shows("Accepted", "InvalidSpec").await.to_string().contains("acceptDataLoss"));
    spec["phase"] = "Cutover".into();
    api.put("Migration", "old", spec);
    assert_eq!(shows("Complete", "Completed").await["status"], "True");
    api.delete("Migration", "old");
    old_site.kill().await;
    servers::until("the migration is gone", async || fra.status().await.unwrap().migrations.is_empty()).await;
    assert_eq!(contents(&fra.s3().client, "photos").await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_the_crd_or_its_permissions_keeps_working() {
    for status in [404, 403] {
        let fleet = Fleet::write(&["fra", "ams"], 1).await;
        let fra = &fleet.sites[0];
        let (api, _) = watch_api_server(fra, json!({})).await;
        api.fail("Migration", Some(status));
        api.deny("patch", "migrations/status");
        fra.start().await;
        until_reason(fra, &api, ("Site", "fra"), "Accepted", "Accepted").await;
        assert!(std::fs::read_to_string(fra.dir.join("log")).unwrap().contains("Migration resources are ignored"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_replicated_bucket_is_not_migrated_and_leaves_nothing_to_roll_back() {
    let dir = tempfile::tempdir().unwrap();
    let old_site = Site::with_buckets(dir.path(), "old", "{name: orders, versioning: true}");
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let fra = &fleet.sites[0];
    tokio::join!(old_site.start(), fra.start());
    let from = old_site.access();
    let run = async |args: &[&str]| servers::isthmus(&fra.dir, &from, args).await.1;

    let text = run(&["migrate", "plan", "--from", &from.url]).await;
    assert!(text.contains("the site was not checked"), "{text}");
    let text = run(&["migrate", "start", "--no-accounts", "--from", &from.url]).await;
    assert!(text.contains("may write to the bucket") && !text.contains("ONLY AT THIS SITE"), "{text}");
    let text = run(&["migrate", "rollback"]).await;
    assert!(text.contains("ROLLED BACK") && !text.contains("ONLY AT THIS SITE"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_writes_of_a_peer_wait_for_the_cutover() {
    let dir = tempfile::tempdir().unwrap();
    let old_site = Site::with_buckets(dir.path(), "old", "{name: orders, versioning: true}");
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let grant = |from: &str, to: &str| crate::harness::rewrite(&fra.dir.join("rules/peer-ams.yaml"), from, to);
    grant(BUCKET, "another");
    tokio::join!(old_site.start(), fra.start());
    let from = old_site.access();
    let run = async |args: &[&str], expected: &str| {
        let (_, text) = servers::isthmus(&fra.dir, &from, args).await;
        assert!(text.contains(expected), "{text}");
    };
    let is_blocked =
        async || fra.status().await.unwrap().migrations[0].problems().any(|it| it.reason.word() == "BucketInUse");
    run(&["migrate", "start", "--no-accounts", "--from", &from.url], "SYNCED").await;
    run(&["replicate", BUCKET, "--with", "ams"], "is being migrated").await;

    grant("another", BUCKET);
    servers::until("the grant stops the migration", is_blocked).await;
    ams.start().await;
    ams.s3().put("of-peer", "text".into()).await.unwrap();
    let waits = async || {
        ams.status().await.unwrap().links.iter().flat_map(|it| &it.last_error).any(|it| it.contains("migrated"))
    };
    servers::until("the peer is told to wait", waits).await;
    ams.kill().await;
    grant(BUCKET, "another");
    servers::until("the migration resumes", async || !is_blocked().await).await;
    run(&["migrate", "cutover"], "COMPLETED").await;
    fra.kill().await;
    grant("another", BUCKET);
    tokio::join!(fra.start(), ams.start());
    servers::until("the write arrives", async || servers::get(&fra.s3().client, BUCKET, "of-peer").await.is_some())
        .await;
}
