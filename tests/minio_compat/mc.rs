//! MinIO's command-line client against the bundled store, and the lifecycle rules that it exports.
use super::{Store, assert_response};
use crate::harness::servers::isthmus;
use std::fs;

#[tokio::test]
#[ignore = "needs mc"]
async fn everyday_commands_work_and_the_others_say_why_not() {
    let store = Store::start(&[]).await;
    let mc = store.mc().expect("mc is installed");
    fs::write(store.site.dir.join("file"), "data").unwrap();
    for (args, code, text) in [
        ("ready s", 0, "is ready"),
        ("ready --cluster-read s", 0, "is ready"),
        ("cp -a --attr team=red --tags kind=log file s/box/dir/tagged", 0, ""),
        ("cp file s/box/plain", 0, ""),
        ("mb --with-versioning s/minio", 0, ""),
        ("mirror -a s/box s/minio", 0, "tagged"),
        ("stat s/minio/dir/tagged", 0, "Mc-Attrs"),
        ("admin user add s someone a-long-secret", 0, "Added user"),
        ("rb --force s/minio", 0, "Removed"),
        ("quota set s/box --size 1GiB", 0, "1.0 GiB"),
        ("version enable s/box --excluded-prefixes tmp/", 1, "ExcludedPrefixes"),
        ("rm --force --purge s/box/plain", 1, "x-minio-force-delete"),
        ("watch --events get s/box", 0, "s3:ObjectAccessed"),
        ("cat --zip s/box/plain/inner", 1, "x-minio-extract"),
        ("ilm rule add s/box --expire-days 9 --expire-all-object-versions", 1, "ExpiredObjectAllVersions"),
        ("ilm rule add s/box --noncurrent-expire-newer 3", 1, "--noncurrent-expire-days"),
        ("ilm rule add s/box --expire-days 9", 0, ""),
        ("ilm rule export --json s/box", 0, "\"updatedAt\":\"2"),
    ] {
        assert_response(mc.run(args).await, code, text);
    }
    for args in ["find s/box --tags kind=log", "find s/box --metadata team=red"] {
        assert_eq!(mc.run(args).await.1.trim(), "s/box/dir/tagged", "{args}");
    }
    let (_, job) = mc.run("admin prometheus generate s").await;
    let token = job.split_whitespace().find(|word| word.starts_with("eyJ")).expect(&job);
    let scrape = format!("GET /minio/v2/metrics/cluster\nauthorization: Bearer {token}");
    assert_response(store.unsigned(&scrape).await, 200, "minio_cluster_bucket_total{server=\"fra\"} 1\n");
}

#[tokio::test]
async fn exported_lifecycle_rules_are_applied_or_refused_by_name() {
    const EXPORT: &str = r#"{"Rules":[{"Expiration":{"Days":30},"ID":"all","Status":"Enabled"},
        {"ID":"three","Filter":{"Prefix":"x"},"NoncurrentVersionExpiration":{"NewerNoncurrentVersions":3},"Status":"Enabled"}]}"#;
    let store = Store::start(&[]).await;
    for (text, is_accepted, message) in [
        (EXPORT.to_owned(), true, "rule 2 has NewerNoncurrentVersions"),
        (format!(r#"{{"status":"success","target":"old/box","config":{EXPORT}}}"#), true, ""),
        (EXPORT.replacen("Expiration", "DelMarkerExpiration", 1), false, "DelMarkerExpiration is not supported"),
        // A misspelled filter must not turn into a rule for the whole bucket.
        (EXPORT.replace("Filter", "filter"), false, "rule 2: invalid field \"filter\""),
    ] {
        fs::write(store.site.dir.join("export.json"), text).unwrap();
        let args = ["bucket", "lifecycle", "box", "--rules", "export.json", "--apply", "--site", "./admin.sock"];
        let (code, output) = isthmus(&store.site.dir, &store.site.access(), &args).await;
        assert!((code == 0) == is_accepted && output.contains(message), "{code}: {output}");
        let rules = store.ok("GET /box?lifecycle", "").await;
        assert!(rules.contains("<Days>30<") && rules.contains("<NoncurrentDays>1<"), "{rules}");
    }
}
