//! Tests of customer-provided keys (SSE-C) on every read and write path, and of the errors for a missing or wrong key.
use crate::client::{Call, Store};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest, Md5};

const OBJECT: &str = "x-amz-server-side-encryption-customer-";
const SOURCE: &str = "x-amz-copy-source-server-side-encryption-customer-";

async fn store() -> Store {
    Store::with(|settings| settings.customer_keys_over_http = true).await
}

/// The request with a key made of this byte.
fn keyed(call: Call, prefix: &str, byte: u8) -> Call {
    let key = [byte; 32];
    call.header(&format!("{prefix}algorithm"), "AES256")
        .header(&format!("{prefix}key"), &BASE64_STANDARD.encode(key))
        .header(&format!("{prefix}key-md5"), &BASE64_STANDARD.encode(Md5::digest(key)))
}

fn with(method: &str, path: &str, byte: u8) -> Call {
    keyed(Call::new(method, path), OBJECT, byte)
}

#[tokio::test]
async fn only_the_key_of_its_client_reads_an_object() {
    let store = store().await;
    let text: Vec<u8> = (0..200_000).map(|at| (at / 251 + at) as u8).collect();
    let put = store.call(with("PUT", "/box/k", 1).body(&text)).await.expect(200);
    assert_eq!(put.header("x-amz-server-side-encryption-customer-algorithm"), "AES256");
    assert_eq!(put.header(&format!("{OBJECT}key-md5")), BASE64_STANDARD.encode(Md5::digest([1; 32])));
    assert!(store.call(with("GET", "/box/k", 1)).await.expect(200).body == text);
    let range = with("GET", "/box/k", 1).header("range", "bytes=65510-131080");
    assert!(store.call(range).await.expect(206).body == text[65_510..=131_080]);
    assert_eq!(store.call(with("HEAD", "/box/k", 1)).await.expect(200).header("content-length"), "200000");
    store.get("/box/k").await.error(400, "InvalidRequest");
    store.call(Call::new("HEAD", "/box/k")).await.expect(400);
    store.call(with("GET", "/box/k", 2)).await.error(403, "AccessDenied");
    store.put("/box/plain", b"x").await;
    store.call(with("GET", "/box/plain", 1)).await.error(400, "InvalidRequest");
    store.call(with("PUT", "/box/empty", 1)).await.expect(200);
    store.get("/box/empty").await.error(400, "InvalidRequest");

    // A copy under another key, and one without.
    let copy = |to: &str| keyed(Call::new("PUT", to).header("x-amz-copy-source", "/box/k"), SOURCE, 1);
    store.call(keyed(copy("/box/other"), OBJECT, 3)).await.expect(200);
    assert!(store.call(with("GET", "/box/other", 3)).await.expect(200).body == text);
    store.call(copy("/box/open")).await.expect(200);
    assert!(store.get("/box/open").await.expect(200).body == text);
    let blind = Call::new("PUT", "/box/blind").header("x-amz-copy-source", "/box/k");
    store.call(blind).await.error(400, "InvalidRequest");
}

#[tokio::test]
async fn every_part_comes_with_the_key_of_its_upload() {
    let store = store().await;
    let begun = store.call(with("POST", "/box/k", 1).query("uploads", "")).await.expect(200);
    let upload = begun.one("UploadId");
    let part = |number: &str, call: Call| call.query("partNumber", number).query("uploadId", &upload);
    let bodies = [vec![7; 5 << 20], vec![8; 70_000]];
    store.call(part("1", Call::new("PUT", "/box/k")).body(b"x")).await.error(400, "InvalidRequest");
    store.call(part("1", with("PUT", "/box/k", 2)).body(b"x")).await.error(400, "InvalidRequest");
    let mut xml = String::new();
    for (number, body) in ["1", "2"].into_iter().zip(&bodies) {
        let done = store.call(part(number, with("PUT", "/box/k", 1)).body(body)).await.expect(200);
        xml += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", done.header("etag"));
    }
    let xml = format!("<CompleteMultipartUpload>{xml}</CompleteMultipartUpload>");
    store.call(Call::new("POST", "/box/k").query("uploadId", &upload).body(xml.as_bytes())).await.expect(200);
    assert!(store.call(with("GET", "/box/k", 1)).await.expect(200).body == bodies.concat());
    let across = with("GET", "/box/k", 1).header("range", "bytes=5242870-5242889");
    assert_eq!(store.call(across).await.expect(206).body, [[7; 10], [8; 10]].concat());
}

#[tokio::test]
async fn half_a_key_and_a_key_in_the_open_are_refused() {
    let store = store().await;
    for (name, value) in
        [("algorithm", "AES128"), ("key", "c2hvcnQ="), ("key-md5", "AAAAAAAAAAAAAAAAAAAAAA=="), ("key-md5", "")]
    {
        let call = with("PUT", "/box/k", 1).header(&format!("{OBJECT}{name}"), value);
        store.call(call).await.error(400, "InvalidArgument");
    }
    let lone = Call::new("PUT", "/box/k").header(&format!("{OBJECT}algorithm"), "AES256");
    store.call(lone).await.error(400, "InvalidArgument");
    let both = with("PUT", "/box/k", 1).header("x-amz-server-side-encryption", "AES256");
    store.call(both).await.error(400, "InvalidArgument");
    let strict = Store::with_bucket().await;
    let refused = strict.call(with("PUT", "/box/k", 1).body(b"x")).await.error(400, "InvalidRequest");
    assert!(refused.one("Message").contains("secure connection"));
    strict.get("/box/k").await.error(404, "NoSuchKey");
}
