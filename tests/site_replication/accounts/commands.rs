//! Tests the commands that give a bucket a key, an expiry and a bandwidth limit without any document.
use super::{SECRET, until_reads};
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_key_and_an_expiry_for_one_bucket_hold_at_both_sites() {
    let sites = Sites::replicated(2).await;
    let all @ [fra, ams] = sites.first();
    for bucket in ["data", "data2"] {
        fra.create_bucket(bucket).await;
        fra.put(bucket, "key").await;
        ams.until_has(bucket, "key").await;
    }
    fra.write("secret", SECRET);
    let add = format!("key add --secret-key-file {}", fra.dir.join("secret").display());
    for options in [
        "--access-key full --bucket data --expires 90d",
        "--access-key second --bucket data --name nightly",
        "--access-key reader viewer --bucket data --access read",
        "--access-key folder --bucket s3://data/k",
    ] {
        let output = fra.run(&format!("{add} {options}"), 0).await;
        assert!(!output.contains("WARNING"), "{output}");
    }
    until_reads(&all, &["full", "second", "reader", "folder"], true).await;
    for (access_key, bucket, key, expected) in [
        ("full", "data", "new", [true, true]),
        ("full", "data2", "new", [false, false]),
        ("reader", "data", "new", [false, true]),
        ("folder", "data", "k/new", [true, true]),
        ("folder", "data", "new", [false, false]),
    ] {
        let client = ams.client(access_key, SECRET);
        let writes = client.put_object().bucket(bucket).key(key).send().await.is_ok();
        let lists = client.list_objects_v2().bucket(bucket).prefix(key).send().await.is_ok();
        assert_eq!([writes, lists], expected, "{access_key} in {bucket}/{key}");
        assert!(client.delete_bucket_lifecycle().bucket(bucket).send().await.is_err());
    }
    assert_contains(&fra.run("key add", 0).await, &["works only at this site", "key add --bucket"]);
    assert_contains(&fra.run("key add --bucket dtaa", 0).await, &["bucket dtaa does not exist"]);
    let keys = [("ISTHMUS_ACCESS_KEY", "full"), ("ISTHMUS_SECRET_KEY", SECRET)];
    let create = format!("{add} --access-key child --expires 1d --site {}", ams.endpoint);
    let (code, text) = crate::admin_api::isthmus(&create, &keys);
    assert_eq!(code, 0, "{text}");
    until_reads(&all, &["child"], true).await;
    let remedy = "key revoke full";
    assert_contains(&fra.run("key remove full", 0).await, &["DONE  removed full", remedy]);
    assert_contains(&fra.run(remedy, 0).await, &["DONE  disabled child here", "ams refuses full"]);
    until_reads(&all, &["child"], false).await;
    fra.run("key rotate data-readwrite --overlap 0s", 0).await;
    until_reads(&all, &["full", "second"], false).await;
    assert_contains(&fra.run("key show second", 0).await, &["expired", "nightly"]);

    // A rotation spares a key with its own policy, and says so.
    fra.run("user add gallery --policy readwrite", 0).await;
    fra.run(&format!("{add} --access-key limited gallery --bucket data"), 0).await;
    let remedy = "key remove limited";
    assert_contains(&fra.run("key rotate gallery --overlap 0s", 0).await, &["in 0s, except limited\n", remedy]);
    until_reads(&all, &["limited"], true).await;
    fra.run(remedy, 0).await;
    until_reads(&all, &["limited"], false).await;

    let days = async || {
        let rules =
            ams.s3.get_bucket_lifecycle_configuration().bucket("data").send().await.ok().and_then(|it| it.rules);
        let days = rules.into_iter().flatten().filter_map(|it| {
            let noncurrent = it.noncurrent_version_expiration.and_then(|it| it.noncurrent_days);
            let days = it.expiration.and_then(|it| it.days).or(noncurrent)?;
            Some(format!("{}{days}", it.filter?.prefix.unwrap_or_default()))
        });
        Vec::from_iter(days).join(" ")
    };
    for (options, expected) in [
        ("--after 30d", "30"),
        ("--after 3d --prefix a&b/", "30 a&b/3"),
        ("--after 60d --noncurrent 7d", "a&b/3 60 7"),
        ("--after none --prefix a&b/", "60 7"),
        ("--after none --noncurrent none", ""),
    ] {
        fra.run(&format!("bucket expire data {options}"), 0).await;
        ams.until(options, async || days().await == expected).await;
    }
    fra.until_prints("object locate data/key", &["ams"]).await;

    fra.run("peer set ams --bandwidth-limit 10mb", 64).await;
    fra.run("peer set ams --bandwidth-limit 10MiB/s", 0).await;
    assert_contains(&fra.run("peer show ams", 0).await, &["bandwidthLimit: 10Mi"]);
    fra.run("peer set ams --bandwidth-limit none", 0).await;
    assert!(!fra.run("peer show ams", 0).await.contains("bandwidthLimit"));
}
