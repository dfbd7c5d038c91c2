//! Tests using one site as another store's remote tier over S3, and setting lifecycle rules with the CLI.
use crate::harness::fleet::{ACCESS_KEY, BUCKET, Fleet};
use crate::harness::rewrite;
use crate::integrations::events::until;
use crate::operations::commands::ended;
use bytes::Bytes;
use std::assert_matches;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_checks_its_tiers_and_sets_rules_that_name_them() {
    let (cold, fleet) = (Fleet::start(&["cold"], 1).await, Fleet::write(&["fra"], 1).await);
    let (site, there) = (&fleet.sites[0], cold.sites[0].s3().client);
    let endpoint = &cold.sites[0].endpoint;
    let login = format!("endpoint: '{endpoint}', access_key: {ACCESS_KEY}, secret_key_file: secret-key");
    let tiers = format!(
        "[{{class: COLD, bucket: {BUCKET}, prefix: fra/, {login}}}, {{class: WRONG, bucket: absent, {login}}}]"
    );
    rewrite(&site.dir.join("site.yaml"), "store:", &format!("store:\n  tiers: {tiers}"));
    site.start().await;
    let troubles = async || site.status().await.ok().and_then(|report| report.store).unwrap_or_default().tier_troubles;
    until("the status names the tier", site, async || !troubles().await.is_empty()).await;
    assert_matches!(&troubles().await[..], [one] if one.contains("WRONG") && one.contains("TargetBucketNotFound"));
    let canaries = there.list_object_versions().bucket(BUCKET).prefix("fra/").send().await.unwrap();
    assert_eq!((canaries.versions().len(), canaries.delete_markers().len()), (1, 1), "written, read and deleted");

    site.s3().put("a", Bytes::from_static(b"bytes")).await.unwrap();
    let file = site.dir.join("rules.json");
    let apply = async |action: &str, more: &[&str]| {
        std::fs::write(
            &file,
            format!(r#"{{"Rules": [{{"ID": "r", "Status": "Enabled", "Filter": {{}}, {action}}}]}}"#),
        )
        .unwrap();
        site.cli(&[&["bucket", "lifecycle", BUCKET, "--rules", file.to_str().unwrap(), "--apply"], more].concat()).await
    };
    let expires = async || {
        let held = site.s3().client.get_bucket_lifecycle_configuration().bucket(BUCKET).send().await;
        held.expect("there are rules").rules()[0].expiration.is_some()
    };
    let moves = r#""Transitions": [{"Days": 0, "StorageClass": "COLD"}]"#;
    assert!(ended(&apply(&moves.replace("COLD", "ICE"), &[]).await, 64).contains("Configured tiers: COLD, WRONG"));
    assert!(ended(&apply(moves, &[]).await, 0).contains("transition 1 versions to its tier"));
    let empties = r#""Expiration": {"Date": "2020-01-01T00:00:00Z"}"#;
    assert!(ended(&apply(empties, &[]).await, 1).contains("add --empty-bucket"));
    assert!(!expires().await);
    ended(&apply(empties, &["--empty-bucket"]).await, 0);
    assert!(expires().await);
}
