//! The S3 behaviour that Terraform's AWS provider relies on. `tests/integrations/services/opentofu.rs` runs the provider itself.
use crate::client::{Call, Store, md5};
use crate::s3_conformance::tiers::{next_day, with_tier};
use crate::tier::MOVE_ALL;
use serde_json::json;
use storage_object::LifecycleQuestion;
use storage_services::config::{PolicySettings, User};

const MINIMUM: &str = "x-amz-transition-default-minimum-object-size";

fn put_lifecycle(rules: &str, minimum: &str) -> Call {
    let xml = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
    Call::new("PUT", "/box").query("lifecycle", "").header(MINIMUM, minimum).body(xml.as_bytes()).with_md5()
}

#[tokio::test]
async fn the_default_minimum_size_is_returned_and_keeps_small_objects_out_of_the_tier() {
    let (days, _tier) = with_tier().await;
    let get = async || days.call(Call::new("GET", "/box").query("lifecycle", "")).await.expect(200);
    let filtered = MOVE_ALL.replace(">cold<", ">filtered<").replace(
        "<Filter/>",
        "<Filter><And><Prefix>filtered</Prefix><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>",
    );
    days.call(put_lifecycle(MOVE_ALL, "64K")).await.error(400, "InvalidArgument");
    for minimum in ["varies_by_storage_class", "all_storage_classes_128K"] {
        let set = days.call(put_lifecycle(&format!("{MOVE_ALL}{filtered}"), minimum)).await.expect(200);
        assert_eq!([set.header(MINIMUM), get().await.header(MINIMUM)], [minimum; 2]);
    }
    days.look().await;
    for (key, size) in [("filtered", 1), ("large", 128 << 10), ("small", (128 << 10) - 1)] {
        days.store.put(&format!("/box/{key}"), &vec![7; size]).await;
    }
    next_day(&days).await;
    assert_eq!(days.store.get("/box").await.all("StorageClass"), ["COLD", "COLD", "STANDARD"]);

    // Without the header there is no minimum, as in configurations that earlier versions stored.
    days.set(MOVE_ALL).await.expect(200);
    assert!(!get().await.headers.contains_key(MINIMUM));
    days.look().await;
    next_day(&days).await;
    assert_eq!(days.store.get("/box").await.all("StorageClass"), ["COLD"; 3]);
}

#[tokio::test]
async fn a_repeated_tag_key_and_missing_days_are_refused_with_a_reason() {
    let (days, _tier) = with_tier().await;
    let tags = "<Tag><Key>k</Key><Value>a</Value></Tag><Tag><Key>k</Key><Value>b</Value></Tag>";
    let twice = MOVE_ALL.replace("<Filter/>", &format!("<Filter><And>{tags}</And></Filter>"));
    assert!(days.set(&twice).await.error(400, "InvalidRequest").text().contains("Duplicate tag key"));
    let xml = format!("<LifecycleConfiguration>{twice}</LifecycleConfiguration>");
    let by_command =
        LifecycleQuestion { bucket: "box".into(), rules: Some(xml.clone()), sets: true, ..Default::default() };
    assert!(days.objects.lifecycles.lifecycle(&by_command).await.is_err());
    // A configuration that an earlier version stored still loads and replicates.
    assert_eq!(storage_core::lifecycle::Lifecycle::parse(&xml).unwrap().rules[0].covers.tags["k"], "b");
    assert_eq!(storage_s3::check_document(storage_object::DocumentKind::Lifecycle, &xml), Ok(()));

    let no_days = "<Rule><Status>Enabled</Status><Filter/><NoncurrentVersionExpiration>\
        <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule>";
    assert!(days.set(no_days).await.error(400, "MalformedXML").text().contains("needs NoncurrentDays"));
}

#[tokio::test]
async fn a_bucket_gets_the_tags_that_it_is_created_with() {
    let store = Store::with(|settings| {
        let secret = settings.users[0].keys[0].secret_key_file.clone();
        settings.users.push(User { policies: Some(vec!["no-tags".into()]), ..User::with_key("ann", secret) });
        let document = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
            {"Effect": "Deny", "Action": "s3:PutBucketTagging", "Resource": "arn:aws:s3:::tagged"}]});
        settings.policies.push(PolicySettings { name: "no-tags".into(), document });
    })
    .await;
    let create = |key: &str| {
        let xml = format!(
            "<CreateBucketConfiguration><LocationConstraint>us-east-1</LocationConstraint>\
             <Tags><Tag><Key>{key}</Key><Value>a b</Value></Tag></Tags></CreateBucketConfiguration>"
        );
        Call::new("PUT", "/tagged").body(xml.as_bytes())
    };
    store.call(create("team").by("ann")).await.error(403, "AccessDenied");
    store.call(create("aws:team")).await.error(400, "InvalidTag");
    store.call(create("team").header("content-md5", &md5(b"other"))).await.error(400, "BadDigest");
    store.get("/tagged").await.error(404, "NoSuchBucket");
    store.call(create("team")).await.expect(200);
    // Creating an existing bucket succeeds in this region, and changes nothing.
    store.call(create("other")).await.expect(200);
    let tags = store.call(Call::new("GET", "/tagged").query("tagging", "")).await.expect(200);
    assert_eq!([tags.one("Key"), tags.one("Value")], ["team", "a b"]);
}
