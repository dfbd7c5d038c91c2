//! Every object operation acts on the old store, in each way that clients send it.
use super::{Rig, one_part, response, text_of};
use crate::harness::http;
use crate::harness::servers::{put_parts, read};
use aws_sdk_s3::presigning::PresigningConfig;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::{StreamExt, stream};
use isthmus_backend::ObjectOperations;
use std::time::Duration;

#[tokio::test]
#[ignore = "needs MinIO"]
async fn object_operations_act_on_the_old_store() {
    let rig = Rig::start(1).await;
    reads_and_attributes(&rig).await;
    copies(&rig).await;
    checksums(&rig).await;
    forms_and_presigned_urls(&rig).await;
    let client = rig.endpoint.client().await;
    put_parts(&client, "box", "parts", &[5 << 20, 7]).await;
    rig.new.expect("GET /box/parts?partNumber=2", "", 206, "x-amz-mp-parts-count: 2").await;
    assert_eq!(read(&client, "box").await, read(&rig.minio.endpoint.client().await, "old").await);
    assert!(rig.store.list_versions("box", None, 1).await.unwrap().is_empty(), "nothing is written locally");
    assert_eq!(rig.status().await.last_error, None);
}

async fn reads_and_attributes(Rig { new, old, .. }: &Rig) {
    let head = "PUT /old/a%20%2B%C3%BC\ncontent-type: text/html\nx-amz-meta-colour: blue\nx-amz-tagging: k=v";
    old.expect(head, "<html>", 200, "").await;
    new.expect("GET /box/a%20%2B%C3%BC", "", 200, "<html>").await;
    new.expect("HEAD /box/a%20%2B%C3%BC", "", 200, "x-amz-meta-colour: blue").await;
    let put = new
        .expect("PUT /box/k\nif-none-match: *\nx-amz-server-side-encryption: AES256", "0123456789", 200, "AES256")
        .await;
    let (etag, id) = (put.header("etag"), put.header("x-amz-version-id"));
    old.expect("GET /old/k", "", 200, id).await;
    let tags = "<Tagging><TagSet><Tag><Key>a b</Key><Value>c</Value></Tag></TagSet></Tagging>";
    let retention =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>";
    for (head, body, status, part) in [
        ("PUT /box/k\nif-none-match: *", "again", 412, "PreconditionFailed"),
        ("PUT /box/empty/", "", 200, "etag"),
        ("GET /box/empty/", "", 200, "content-length: 0"),
        ("GET /box/k\nrange: bytes=2-4", "", 206, "bytes 2-4/10"),
        ("GET /box/k\nrange: bytes=20-", "", 416, "InvalidRange"),
        ("GET /box/k\nrange: bytes=2-4\nif-range: \"other\"", "", 200, "0123456789"),
        (&format!("GET /box/k\nif-none-match: {etag}"), "", 304, "etag"),
        ("GET /box/k\nif-match: \"other\"", "", 412, "PreconditionFailed"),
        ("GET /box/k?response-content-type=a%2Fb", "", 200, "content-type: a/b"),
        ("HEAD /box/k", "", 200, "content-length: 10"),
        ("HEAD /box/missing", "", 404, ""),
        ("GET /box/missing", "", 404, "NoSuchKey"),
        ("GET /box/k?attributes\nx-amz-object-attributes: ObjectSize", "", 200, "<ObjectSize>10<"),
        ("GET /box/k?acl", "", 200, "FULL_CONTROL"),
        ("GET /box/missing?acl", "", 404, "NoSuchKey"),
        ("PUT /box/k?acl\nx-amz-acl: private", "", 200, ""),
        ("PUT /box/k?acl\nx-amz-acl: public-read", "", 400, "AccessControlListNotSupported"),
        ("PUT /box/k?tagging", tags, 200, ""),
        ("GET /box/k?tagging", "", 200, "<Key>a b<"),
        ("DELETE /box/k?tagging", "", 204, ""),
        ("PUT /box/k?retention", retention, 200, ""),
        ("GET /box/k?retention", "", 200, "2099"),
        ("PUT /box/k?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>", 200, ""),
        ("GET /box/k?legal-hold", "", 200, ">ON<"),
        ("DELETE /box/k", "", 204, "x-amz-delete-marker: true"),
        ("GET /box/k", "", 404, "NoSuchKey"),
        (&format!("GET /box/k?versionId={id}"), "", 200, "0123456789"),
        ("GET /box?list-type=2", "", 200, "<Name>box<"),
        ("HEAD /box", "", 200, ""),
        ("PUT /box?tagging", tags, 409, "being migrated"),
        ("DELETE /box", "", 409, "being migrated"),
    ] {
        new.expect(head, body, status, part).await;
    }
}

async fn copies(Rig { new, .. }: &Rig) {
    let data = text_of(300_000);
    for bucket in ["box", "local"] {
        let head = format!("PUT /{bucket}/s%20%2B\ncontent-type: a/b\nx-amz-meta-colour: red\nx-amz-tagging: k=v%20w");
        new.expect(&head, &data, 200, "").await;
    }
    for (from, to) in [("box", "box"), ("box", "local"), ("local", "box")] {
        let source = format!("x-amz-copy-source: {from}/s%20%2B");
        let path = format!("/{to}/from-{from}");
        new.expect(&format!("PUT {path}\n{source}"), "", 200, "CopyObjectResult").await;
        for part in [data.as_str(), "content-type: a/b", "x-amz-meta-colour: red"] {
            new.expect(&format!("GET {path}"), "", 200, part).await;
        }
        new.expect(&format!("GET {path}?tagging"), "", 200, "v w").await;
        new.expect(&format!("PUT {path}\n{source}\nx-amz-copy-source-if-match: \"other\""), "", 412, "").await;
        new.expect(&format!("PUT {path}\n{source}\nif-none-match: *"), "", 412, "").await;
        let replace = "x-amz-metadata-directive: REPLACE\nx-amz-meta-colour: green";
        new.expect(&format!("PUT {path}\n{source}\n{replace}"), "", 200, "").await;
        new.expect(&format!("HEAD {path}"), "", 200, "x-amz-meta-colour: green").await;

        let id = new.expect(&format!("POST {path}?uploads"), "", 200, "").await.element("UploadId");
        let head = format!("PUT {path}?partNumber=1&uploadId={id}\n{source}\nx-amz-copy-source-range: bytes=2-6");
        let etag = new.expect(&head, "", 200, "CopyPartResult").await.element("ETag");
        new.expect(&format!("GET {path}?uploadId={id}"), "", 200, "<Size>5<").await;
        new.expect(&format!("GET /{to}?uploads&prefix=from-{from}"), "", 200, "<UploadId>").await;
        new.expect(&format!("POST {path}?uploadId={id}"), &one_part(&etag), 200, &format!("{path}</Location>")).await;
        new.expect(&format!("GET {path}"), "", 200, "1,2,3").await;
    }
}

async fn checksums(Rig { new, old, .. }: &Rig) {
    for size in [5, 320 << 10, 400_001] {
        let data = text_of(size);
        let right = BASE64_STANDARD.encode(crc_fast::crc32_iscsi(data.as_bytes()).to_be_bytes());
        for wrong in ["content-md5: XUFAKrxLKna5cZ2REBfFkg==", "x-amz-checksum-crc32c: AAAAAA=="] {
            new.expect(&format!("PUT /box/bad\n{wrong}"), &data, 400, "BadDigest").await;
        }
        for (key, checksum, status) in [("bad", "AAAAAA==", 400), ("good", right.as_str(), 200)] {
            let body = format!("{size:x}\r\n{data}\r\n0\r\nx-amz-checksum-crc32c:{checksum}\r\n\r\n");
            let length = body.len() as u64;
            let request = new.request(&format!(
                "PUT /box/{key}\ncontent-encoding: aws-chunked,br\nx-amz-trailer: x-amz-checksum-crc32c\n\
                 x-amz-decoded-content-length: {size}"
            ));
            let got = response(request.stream(stream::iter([Ok(Bytes::from(body))]).boxed(), length)).await;
            assert_eq!(got.status, status, "{size}: {}", got.text);
        }
        for part in [data.as_str(), right.as_str(), "content-encoding: br"] {
            new.expect("GET /box/good\nx-amz-checksum-mode: ENABLED", "", 200, part).await;
        }
    }
    old.expect("GET /old/bad", "", 404, "").await;
}

async fn forms_and_presigned_urls(rig: &Rig) {
    let put = rig.endpoint.client().await.put_object().bucket("box").key("presigned");
    let url = put.presigned(PresigningConfig::expires_in(Duration::from_mins(10)).unwrap()).await.unwrap();
    let line = format!("PUT {}", url.uri().strip_prefix(rig.endpoint.url.as_str()).unwrap());
    unsigned(rig, &line, "text/plain", "by URL", "200").await;
    rig.old.expect("GET /old/presigned", "", 200, "by URL").await;

    // An empty local bucket can begin a migration, and keeps its policy.
    let policy = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::open/*"}]}"#;
    rig.new.expect("PUT /open", "", 200, "").await;
    rig.new.expect("PUT /open?policy", policy, 204, "").await;
    rig.old.expect("PUT /open", "", 200, "").await;
    rig.begin("open", &rig.minio.endpoint, "open").await.unwrap();
    for size in [10, 7 << 20] {
        let data = text_of(size);
        let field = |name: &str, value: &str| {
            format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        let fields =
            [("key", "form"), ("Content-Type", "a/b"), ("success_action_status", "201"), ("file", data.as_str())];
        let form = fields.map(|(name, value)| field(name, value)).concat() + "--B--\r\n";
        let answer = unsigned(rig, "POST /open", "multipart/form-data; boundary=B", &form, "201").await;
        let stored = rig.old.expect("GET /open/form", "", 200, "content-type: a/b").await;
        assert!(
            stored.text == data && answer.contains(stored.header("etag")) && answer.contains("</PostResponse>"),
            "{answer}"
        );
    }
}

async fn unsigned(rig: &Rig, line: &str, kind: &str, body: &str, status: &str) -> String {
    let answer = http::send(&rig.endpoint.url, &format!("{line}\ncontent-type: {kind}"), body).await.unwrap().text();
    assert_eq!(&answer[9..12], status, "{line}: {answer}");
    answer
}
