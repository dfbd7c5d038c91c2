//! Requests that come through a reverse proxy: its `X-Forwarded-` headers, and bodies that it forwards without a length.
use crate::client::{Call, Store, sha256};
use serde_json::json;

#[tokio::test]
async fn policies_see_the_client_behind_a_trusted_proxy_only() {
    for (trusted, outsider, over_tls) in [("127.0.0.0/8", 403, 200), ("192.0.2.1", 200, 403)] {
        let store = Store::with(|settings| settings.trusted_proxies = vec![trusted.into()]).await;
        store.put("/box/k", b"x").await;
        let read_under = async |condition| {
            let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*", "Condition": condition});
            let policy = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
            store.call(Call::new("PUT", "/box").query("policy", "").body(policy.as_bytes())).await.expect(204);
            let read = Call::new("GET", "/box/k").header("x-forwarded-for", "127.0.0.1, 203.0.113.7");
            store.send(&read.header("x-forwarded-proto", "https").unsigned(store.addr)).await.status
        };
        assert_eq!(read_under(json!({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}})).await, outsider, "{trusted}");
        assert_eq!(read_under(json!({"Bool": {"aws:SecureTransport": "true"}})).await, over_tls, "{trusted}");
    }
}

/// Signs `call`, and sends `body` with `Transfer-Encoding: chunked` in place of a length.
fn chunked(store: &Store, call: Call, signed: &str, body: &str) -> Vec<u8> {
    let head = String::from_utf8(call.header("x-amz-content-sha256", signed).sign(store.addr)).unwrap();
    let head = head.replace("content-length: 0", "transfer-encoding: chunked");
    format!("{head}{:x}\r\n{body}\r\n0\r\n\r\n", body.len()).into_bytes()
}

#[tokio::test]
async fn a_body_without_a_length_is_accepted_and_verified() {
    let store = Store::with_bucket().await;
    let id = store.call(Call::new("POST", "/box/k").query("uploads", "")).await.expect(200).one("UploadId");
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
    let put = || Call::new("PUT", "/box/k");
    for (call, body) in [
        (put(), "hello"),
        (put().query("uploadId", &id).query("partNumber", "1"), "part"),
        (put().query("tagging", ""), tags),
    ] {
        store
            .send(&chunked(&store, call.clone(), &sha256(b"other"), body))
            .await
            .error(400, "XAmzContentSHA256Mismatch");
        store.send(&chunked(&store, call.clone(), "UNSIGNED-PAYLOAD", body)).await.expect(200);
        store.send(&chunked(&store, call, &sha256(body.as_bytes()), body)).await.expect(200);
    }
    let got = store.get("/box/k").await.expect(200);
    assert_eq!((got.text().as_str(), got.header("x-amz-tagging-count")), ("hello", "1"));
    assert_eq!(store.call(Call::new("GET", "/box/k").query("uploadId", &id)).await.one("Size"), "4");
}

/// Replaces a line in the head of a signed request, as a proxy does.
fn altered(signed: Vec<u8>, line: &str, new: &str) -> Vec<u8> {
    let request = String::from_utf8(signed).unwrap();
    assert!(request.contains(line), "{request}");
    request.replace(line, new).into_bytes()
}

#[tokio::test]
async fn a_signed_header_may_be_dropped_only_if_its_value_follows_from_the_request() {
    let store = Store::with_bucket().await;
    let put = |body: &str| Call::new("PUT", "/box/k").body(body.as_bytes());
    let without = async |call: Call, name: &str, value: &str| {
        let signed = call.header(name, value).sign(store.addr);
        store.send(&altered(signed, &format!("{name}: {value}\r\n"), "")).await
    };
    without(put(""), "content-length", "0").await.expect(200);
    without(put("first"), "expect", "100-continue").await.expect(200);
    without(put("hello"), "transfer-encoding", "chunked").await.expect(200);
    let presigned = Call::new("GET", "/box/k").header("content-length", "0").presign(store.addr, 60);
    store.send(&altered(presigned, "content-length: 0\r\n", "")).await.expect(200);

    // A signed length keeps its body from being removed or added.
    let unhashed = || put("").header("x-amz-content-sha256", "UNSIGNED-PAYLOAD");
    without(unhashed(), "content-length", "5").await.error(403, "SignatureDoesNotMatch");
    let empty = unhashed().header("content-length", "0").sign(store.addr);
    let mut filled = altered(empty, "content-length: 0", "transfer-encoding: chunked");
    filled.extend(b"1\r\nx\r\n0\r\n\r\n");
    store.send(&filled).await.error(403, "AccessDenied");
    without(put("other"), "expect", "other").await.error(403, "SignatureDoesNotMatch");
    without(put("other"), "if-none-match", "*").await.error(403, "AccessDenied");

    assert_eq!(without(Call::new("GET", "/box/k"), "content-length", "0").await.expect(200).text(), "hello");
    without(Call::new("DELETE", "/box/k"), "content-length", "0").await.expect(204);
}

#[tokio::test]
async fn an_xml_body_is_not_awaited_before_its_sender_is_authenticated() {
    let store = Store::with_bucket().await;
    // None of these requests ever sends its body, so a store that waits for it does not answer.
    let stalled = |bucket: &str| Call::new("POST", bucket).query("delete", "").header("content-length", "2000000");
    store.send(&stalled("/box").unsigned(store.addr)).await.error(403, "AccessDenied");
    store.send(&stalled("/absent").unsigned(store.addr)).await.error(404, "NoSuchBucket");
    store.call(stalled("/box").by("nobody")).await.error(403, "SignatureDoesNotMatch");

    let creation = Call::new("PUT", "/absent").header("content-length", "2000000");
    store.send(&creation.clone().unsigned(store.addr)).await.error(403, "AccessDenied");
    store.call(creation.by("nobody")).await.error(403, "SignatureDoesNotMatch");
}
