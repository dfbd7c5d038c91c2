//! Tests of non-standard input that AWS S3 tolerates and this store therefore accepts: unusual dates, ranges and keys.
use crate::client::{Call, Payload, Store, crc32};

#[tokio::test]
async fn expires_is_the_text_of_its_owner() {
    let store = Store::with_bucket().await;
    for text in ["Fri, 01 Sep 2023 01:01:01 GMT", "Fri, 1 Sep 2023 01:01:01 GMT", "0", "-1"] {
        let put = || Call::new("PUT", "/box/k").header("expires", text).body(b"the body");
        let trailers = vec![("x-amz-checksum-crc32".to_owned(), crc32(b"the body"))];
        for call in [put(), put().payload(Payload::UnsignedChunks { bytes: 1 << 16, trailers })] {
            store.call(call).await.expect(200);
            let got = store.get("/box/k").await.expect(200);
            assert_eq!((got.header("expires"), got.body.as_slice()), (text, &b"the body"[..]));
            assert_eq!(store.call(Call::new("HEAD", "/box/k")).await.expect(200).header("expires"), text);
        }
    }
    let trailers = vec![("x-amz-checksum-crc32".to_owned(), crc32(b"another body"))];
    let wrong = Call::new("PUT", "/box/l").header("expires", "0").body(b"the body");
    store.call(wrong.payload(Payload::UnsignedChunks { bytes: 1 << 16, trailers })).await.error(400, "BadDigest");
    store.get("/box/l").await.error(404, "NoSuchKey");
}

#[tokio::test]
async fn conditions_and_ranges_that_are_none_are_ignored() {
    let store = Store::with_bucket().await;
    let etag = store.put("/box/k", b"0123456789").await.header("etag").to_owned();
    for (name, value, status, body) in [
        ("range", "bytes=2-3", 206, "23"),
        ("range", "bytes=0-1,4-5", 200, "0123456789"),
        ("range", "bytes=5-2", 200, "0123456789"),
        ("range", "items=0-1", 200, "0123456789"),
        ("if-modified-since", "Fri, 31 Dec 2094 23:59:59 GMT", 304, ""),
        ("if-modified-since", "Friday, 01-Sep-23 01:01:01 GMT", 200, "0123456789"),
        ("if-modified-since", "0", 200, "0123456789"),
        ("if-none-match", &format!("\"other\", {etag}"), 304, ""),
        ("if-none-match", "\"other\", \"more\"", 200, "0123456789"),
        ("if-match", &format!("\"other\", {etag}"), 200, "0123456789"),
    ] {
        let got = store.call(Call::new("GET", "/box/k").header(name, value)).await;
        assert_eq!((got.status, got.text().as_str()), (status, body), "{name}: {value}");
    }
    let get = || Call::new("GET", "/box/k").header("range", "bytes=0-1,4-5").query("response-content-type", "text/x");
    let got = store.send(&get().presign(store.addr, 60)).await.expect(200);
    assert_eq!((got.header("content-type"), got.text().as_str()), ("text/x", "0123456789"));
    store.call(Call::new("GET", "/box/k").header("range", "bytes=99-")).await.error(416, "InvalidRange");
}

#[tokio::test]
async fn a_copy_onto_itself_with_a_storage_class_is_a_new_version() {
    let store = Store::with_bucket().await;
    store.versioning("Enabled").await;
    store.call(Call::new("PUT", "/box/k").header("x-amz-meta-a", "1").body(b"x")).await.expect(200);
    let copy = || Call::new("PUT", "/box/k").header("x-amz-copy-source", "/box/k");
    store.call(copy()).await.error(400, "InvalidRequest");
    store.call(copy().header("x-amz-storage-class", "STANDARD")).await.expect(200);
    let versions = store.call(Call::new("GET", "/box").query("versions", "")).await;
    assert_eq!(versions.all("VersionId").len(), 2);
    assert_eq!(store.call(Call::new("HEAD", "/box/k")).await.header("x-amz-meta-a"), "1");
}

#[tokio::test]
async fn any_key_can_be_listed_and_read_by_any_parser() {
    let store = Store::with_bucket().await;
    store.put("/box/a\rb", b"x").await;
    let listed = store.get("/box").await.expect(200);
    assert!(listed.text().contains("<Key>a&#13;b</Key>"), "{}", listed.text());
    store.put("/box/a\u{1}b", b"x").await;
    let listed = store.get("/box").await.expect(200);
    assert_eq!((listed.one("EncodingType").as_str(), listed.all("Key")), ("url", vec!["a%01b".into(), "a%0Db".into()]));
}

#[tokio::test]
async fn checksums_that_cannot_be_verified_are_refused() {
    let store = Store::with_bucket().await;
    let put = Call::new("PUT", "/box/k").header("x-amz-checksum-sha512", "AAAA").body(b"x");
    store.call(put).await.error(501, "NotImplemented");
}
