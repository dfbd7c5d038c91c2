//! Tests of bucket inventory reports and request metrics.
use crate::client::{Call, PLAIN_KEY, Store, etag};
use crate::s3_conformance::lifecycles::Days;
use serde_json::Value;
use std::sync::atomic::Ordering::Relaxed;
use storage_s3::InventoryWriter;

const INVENTORY: &str = "<InventoryConfiguration><Id>one</Id><IsEnabled>true</IsEnabled><Filter><Prefix>in/</Prefix></Filter>\
    <Destination><S3BucketDestination><Format>CSV</Format><Bucket>arn:aws:s3:::lists</Bucket><Prefix>of</Prefix>\
    </S3BucketDestination></Destination><Schedule><Frequency>Weekly</Frequency></Schedule>\
    <IncludedObjectVersions>All</IncludedObjectVersions>\
    <OptionalFields><Field>ETag</Field><Field>Size</Field></OptionalFields></InventoryConfiguration>";

fn call(method: &str, kind: &str, document: &str) -> Call {
    Call::new(method, "/box").query(kind, "").query("id", "one").body(document.as_bytes())
}

#[tokio::test]
async fn an_inventory_lists_its_bucket_once_a_week() {
    let days = Days::begin().await;
    let (store, writer) = (&days.store, InventoryWriter::new(days.objects.clone()));
    store.put("/box", b"").await;
    store.versioning("Enabled").await;
    store.call(call("PUT", "inventory", INVENTORY)).await.error(400, "InvalidArgument");
    store.put("/lists", b"").await;
    store.call(call("PUT", "inventory", &INVENTORY.replace("CSV", "ORC"))).await.error(501, "NotImplemented");
    store.call(call("PUT", "inventory", INVENTORY)).await.expect(200);
    let shown = store.call(Call::new("GET", "/box").query("inventory", "")).await.expect(200);
    assert_eq!([shown.one("Frequency"), shown.one("Bucket")], ["Weekly", "arn:aws:s3:::lists"]);
    store.put("/box/out", b"").await;
    let written = store.put("/box/in/a,\"b", b"bytes").await;
    let marker = store.call(Call::new("DELETE", "/box/in/a,\"b")).await;
    for (day, files) in [(0, 4), (6, 4), (7, 8)] {
        days.clock.0.store(day, Relaxed);
        writer.write_due().await.unwrap();
        assert_eq!(store.get("/lists").await.all("Key").len(), files, "day {day}");
    }

    let keys = store.get("/lists").await.all("Key");
    let read = async |key: &str| store.get(&format!("/lists/{key}")).await.expect(200);
    assert!(keys[1].starts_with("of/box/one/") && keys[1].ends_with("Z/manifest.json"), "{keys:?}");
    let manifest = read(&keys[1]).await.body;
    assert_eq!(read(&keys[0]).await.text(), etag(&manifest).trim_matches('"'));
    let manifest: Value = serde_json::from_slice(&manifest).unwrap();
    assert_eq!(manifest["fileSchema"], "Bucket, Key, VersionId, IsLatest, IsDeleteMarker, Size, ETag");
    let file = read(manifest["files"][0]["key"].as_str().unwrap()).await.body;
    let lines = std::io::read_to_string(flate2::read::GzDecoder::new(&file[..])).unwrap();
    let [marker, id] = [&marker, &written].map(|answer| answer.header("x-amz-version-id"));
    let wanted = [
        format!(r#""box","in/a%2C%22b","{marker}","true","true","","""#),
        format!(r#""box","in/a%2C%22b","{id}","false","false","5",{}"#, written.header("etag")),
    ];
    assert_eq!(lines.lines().collect::<Vec<_>>(), wanted);
}

#[tokio::test]
async fn an_inventory_is_written_only_where_its_author_could_write() {
    let days = Days::begin().await;
    let (store, writer) = (&days.store, InventoryWriter::new(days.objects.clone()));
    store.put("/box", b"").await;
    store.put("/lists", b"").await;
    store.call(call("PUT", "inventory", INVENTORY)).await.expect(200);
    let denies = br#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::lists/*"}}"#;
    assert!(store.call(Call::new("PUT", "/lists").query("policy", "").body(denies)).await.status < 300);
    store.call(call("PUT", "inventory", INVENTORY).by(PLAIN_KEY)).await.error(403, "AccessDenied");
    store.call(Call::new("DELETE", "/lists")).await.expect(204);
    store.put("/lists", b"").await;
    writer.write_due().await.unwrap();
    assert!(days.objects.store_health().inventory_troubles[0].contains("lists was deleted and created again"));
    store.call(call("DELETE", "inventory", "")).await.expect(204);
    writer.write_due().await.unwrap();
    assert_eq!(
        (days.objects.store_health().inventory_troubles.len(), store.get("/lists").await.all("Key").len()),
        (0, 0)
    );
}

#[tokio::test]
async fn requests_under_a_prefix_are_counted_while_the_bucket_asks_for_it() {
    let store = Store::with_bucket().await;
    let filter = "<MetricsConfiguration><Id>one</Id><Filter><Prefix>in/</Prefix></Filter></MetricsConfiguration>";
    store.call(call("PUT", "metrics", filter)).await.expect(200);
    assert_eq!(store.call(call("GET", "metrics", "")).await.one("Prefix"), "in/");
    for path in ["/box/in/a", "/box/out"] {
        store.put(path, &vec![1; 2_000_000]).await;
        store.get(path).await;
        store.call(Call::new("HEAD", path)).await;
    }
    store.call(Call::new("GET", "/box/in/b")).await;
    let counts = store.metrics.filters.read().remove(&("box".into(), "one".into())).unwrap();
    let requests: Vec<_> =
        counts.requests.iter().map(|((name, status), count)| (name.as_str(), *status, *count)).collect();
    assert_eq!(requests, [("GetObject", 200, 1), ("GetObject", 404, 1), ("HeadObject", 200, 1), ("PutObject", 200, 1)]);
    assert_eq!((counts.uploaded_bytes, counts.downloaded_bytes), (2_000_000, 2_000_000));
    store.call(call("DELETE", "metrics", "")).await.expect(204);
    store.get("/box/in/a").await;
    assert!(store.metrics.filters.read().is_empty());
    store.call(call("GET", "metrics", "")).await.error(404, "NoSuchConfiguration");
}
