//! Tests of non-standard input that AWS S3 tolerates and this store therefore accepts: unusual dates, ranges and keys.
use crate::client::{Call, Payload, Store, crc32, md5};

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

    let id = store.call(Call::new("POST", "/box/k").query("uploads", "")).await.one("UploadId");
    let part = store.call(Call::new("PUT", "/box/k").query("partNumber", "1").query("uploadId", &id).body(b"x")).await;
    let part =
        format!("<PartNumber>1</PartNumber><ETag>{}</ETag><ChecksumSHA512>AAAA</ChecksumSHA512>", part.header("etag"));
    let parts = format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
    store
        .call(Call::new("POST", "/box/k").query("uploadId", &id).body(parts.as_bytes()))
        .await
        .error(400, "MalformedXML");
}

#[tokio::test]
async fn a_key_with_a_control_character_is_uploaded_in_parts_and_deleted_in_a_batch() {
    let store = Store::with_bucket().await;
    let (path, shown) = ("/box/a\u{1}b", "a\u{fffd}b");
    let created = store.call(Call::new("POST", path).query("uploads", "")).await.expect(200);
    assert_eq!(created.one("Key"), shown);
    let of_upload = |method| Call::new(method, path).query("uploadId", &created.one("UploadId"));
    let part = store.call(of_upload("PUT").query("partNumber", "1").body(b"x")).await.expect(200);
    assert_eq!(store.call(of_upload("GET")).await.expect(200).one("Key"), shown);
    assert_eq!(store.call(Call::new("GET", "/box").query("uploads", "")).await.expect(200).one("Key"), shown);

    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag"));
    let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    assert_eq!(store.call(of_upload("POST").body(parts.as_bytes())).await.expect(200).one("Key"), shown);
    assert_eq!(store.get(path).await.expect(200).text(), "x");

    let keys =
        "<Delete><Object><Key>a\u{1}b</Key></Object><Object><Key>c</Key><VersionId>\u{1}</VersionId></Object></Delete>";
    let deleted = store.call(Call::new("POST", "/box").query("delete", "").body(keys.as_bytes())).await.expect(200);
    assert_eq!(deleted.all("Key"), [shown, "c"]);
    store.get(path).await.error(404, "NoSuchKey");
}

#[tokio::test]
async fn control_characters_in_queries_and_settings_cause_no_server_error() {
    let store = Store::with_bucket().await;
    for path in ["/", "/box"] {
        let listed = store.call(Call::new("GET", path).query("prefix", "\u{1}")).await.expect(200);
        assert_eq!(listed.one("Prefix"), "\u{fffd}");
    }
    store.call(Call::new("GET", "/box").query("max-keys", "\u{1}")).await.error(400, "InvalidArgument");

    let filter = "<Filter><Prefix>\u{1}</Prefix></Filter>";
    let expiry = format!("<Rule>{filter}<Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>");
    let origin =
        "<CORSRule><ID>\u{1}</ID><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule>";
    let inventory = format!(
        "<Id>m</Id><IsEnabled>false</IsEnabled>{filter}<Destination><S3BucketDestination><Format>CSV</Format>\
         <Bucket>arn:aws:s3:::box</Bucket></S3BucketDestination></Destination>\
         <Schedule><Frequency>Daily</Frequency></Schedule><IncludedObjectVersions>All</IncludedObjectVersions>"
    );
    for (setting, document) in [
        ("inventory", format!("<InventoryConfiguration>{inventory}</InventoryConfiguration>")),
        ("lifecycle", format!("<LifecycleConfiguration>{expiry}</LifecycleConfiguration>")),
        ("cors", format!("<CORSConfiguration>{origin}</CORSConfiguration>")),
        ("metrics", format!("<MetricsConfiguration><Id>m</Id>{filter}</MetricsConfiguration>")),
        ("tagging", "<Tagging><TagSet><Tag><Key>k</Key><Value>a\u{b}b</Value></Tag></TagSet></Tagging>".to_owned()),
    ] {
        let call = |method| Call::new(method, "/box").query(setting, "").query("id", "m");
        let stored = store.call(call("PUT").body(document.as_bytes())).await;
        assert!(stored.status < 300, "{setting}: {}", stored.text());
        assert!(store.call(call("GET")).await.expect(200).text().contains('\u{fffd}'), "{setting}");
    }
}

#[tokio::test]
async fn content_headers_in_utf_8_are_returned_as_stored_or_as_the_query_asks() {
    let store = Store::with_bucket().await;
    let (stored, asked) = ("inline; filename=Müller.pdf", "attachment; filename=\"résumé 1.pdf\"");
    store.call(Call::new("PUT", "/box/k").header("content-disposition", stored).body(b"x")).await.expect(200);
    for method in ["GET", "HEAD"] {
        let read = |path| Call::new(method, path).query("response-content-type", "text/x");
        assert_eq!(store.call(read("/box/k")).await.expect(200).header("content-disposition"), stored);

        let link = |path| read(path).query("response-content-disposition", asked).presign(store.addr, 60);
        let got = store.send(&link("/box/k")).await.expect(200);
        assert_eq!((got.header("content-disposition"), got.header("content-type")), (asked, "text/x"));
        let encoded = String::from_utf8(link("/box/k")).unwrap().replace("response-content-", "response%2Dcontent%2D");
        assert_eq!(store.send(encoded.as_bytes()).await.expect(200).header("content-disposition"), asked);
        assert!(!store.send(&link("/box/absent")).await.expect(404).headers.contains_key("content-disposition"));
    }
}

#[tokio::test]
async fn a_rewritten_upload_may_be_large_and_may_name_another_operation() {
    let store = Store::with_bucket().await;
    let body = vec![7; 3 << 20];
    let put = Call::new("PUT", "/box/k").query("x-id", "CopyObject").header("if-modified-since", "0").body(&body);
    store.call(put).await.expect(200);
    assert!(store.get("/box/k").await.expect(200).body == body);
}

#[tokio::test]
async fn the_first_of_two_expiry_headers_is_stored() {
    let store = Store::with_bucket().await;
    let put = String::from_utf8(Call::new("PUT", "/box/k").body(b"x").sign(store.addr)).unwrap();
    store.send(put.replacen("\r\n", "\r\nexpires: a\r\nexpires: b\r\n", 1).as_bytes()).await.expect(200);
    assert_eq!(store.get("/box/k").await.expect(200).header("expires"), "a");
}

fn expiry_with(filter: &str) -> Call {
    let rule = format!("<Filter>{filter}</Filter><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>");
    let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
    Call::new("PUT", "/box").query("lifecycle", "").body(rules.as_bytes())
}

#[tokio::test]
async fn a_rule_never_loses_its_prefix() {
    let store = Store::with_bucket().await;
    let refused = store.call(expiry_with("logs/")).await.error(400, "MalformedXML");
    assert!(refused.one("Message").contains("Filter cannot contain text"), "{}", refused.text());

    store.call(expiry_with("<Prefix><![CDATA[logs/]]></Prefix>")).await.expect(200);
    for (path, expires) in [("/box/logs/a", true), ("/box/photos/a", false)] {
        store.put(path, b"x").await;
        assert_eq!(store.get(path).await.expect(200).headers.contains_key("x-amz-expiration"), expires, "{path}");
    }
}

#[tokio::test]
async fn the_filter_of_another_setting_cannot_contain_text_either() {
    let store = Store::with_bucket().await;
    let metrics = b"<MetricsConfiguration><Id>logs</Id><Filter>logs/</Filter></MetricsConfiguration>";
    let put = Call::new("PUT", "/box").query("id", "logs").query("metrics", "").body(metrics);
    let refused = store.call(put).await.error(400, "MalformedXML");
    assert!(refused.one("Message").contains("Filter cannot contain text"), "{}", refused.text());
}

#[tokio::test]
async fn a_retention_with_a_unit_is_not_shortened() {
    let store = Store::with_bucket().await;
    store.call(Call::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "true")).await.expect(200);
    let set = |days: &str| {
        let rule =
            format!("<Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>{days}</Days></DefaultRetention></Rule>");
        let xml = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
        );
        Call::new("PUT", "/locked").query("object-lock", "").body(xml.as_bytes()).with_md5()
    };
    store.call(set("30")).await.expect(200);
    store.call(set("7y")).await.error(400, "MalformedXML");
    assert_eq!(store.call(Call::new("GET", "/locked").query("object-lock", "")).await.one("Days"), "30");
}

#[tokio::test]
async fn a_body_that_outgrows_the_limit_when_it_is_escaped_is_refused() {
    let store = Store::with_bucket().await;
    let prefix = format!("<Prefix><![CDATA[{}]]></Prefix>", "&".repeat(500_000));
    let refused = store.call(expiry_with(&prefix)).await.error(400, "MaxMessageLengthExceeded");
    assert!(refused.one("Message").contains("2 MiB"), "{}", refused.text());
}

#[tokio::test]
async fn a_key_in_a_cdata_section_deletes_only_that_object() {
    let store = Store::with_bucket().await;
    for path in ["/box/dir/", "/box/dir/a&b"] {
        store.put(path, b"").await;
    }
    let delete = |comment: &[u8]| {
        let keys = [b"<Delete>", comment, b"<Object><Key>dir/<![CDATA[a&b]]></Key></Object></Delete>"].concat();
        Call::new("POST", "/box").query("delete", "").header("content-md5", &md5(&keys)).body(&keys)
    };
    store.call(delete(b"<!-- f\xfcr Ann -->")).await.error(400, "MalformedXML");
    assert_eq!(store.get("/box").await.all("Key"), ["dir/", "dir/a&b"]);

    store.call(delete("<!-- für Ann -->".as_bytes())).await.expect(200);
    assert_eq!(store.get("/box").await.all("Key"), ["dir/"]);
}

#[tokio::test]
async fn a_policy_is_not_read_as_xml() {
    let store = Store::with_bucket().await;
    let resource = "arn:aws:s3:::box/<![CDATA[a]]>";
    let statement = format!(r#"{{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"{resource}"}}"#);
    let policy = format!(r#"{{"Version":"2012-10-17","Statement":[{statement}]}}"#);
    let call = |method| Call::new(method, "/box").query("policy", "");
    store.call(call("PUT").body(policy.as_bytes())).await.expect(204);
    assert!(store.call(call("GET")).await.expect(200).text().contains(resource));
}
