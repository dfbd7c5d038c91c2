//! Every way to write an object gives the same result for the same options, and is authorized alike.
use crate::client::{ACCESS_KEY, Answer, Call, Store, crc32, md5};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use storage_core::access::{CONDITION_KEYS, Ownership};
use storage_services::config::{PolicySettings, Settings, User};

/// Options by header name.
type Options<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    Put,
    PresignedHeaders,
    PresignedQuery,
    Form,
    Copy,
    PresignedCopy,
    Multipart,
    PresignedMultipart,
    MultipartCopy,
}

const PATHS: [Path; 9] = [
    Path::Put,
    Path::PresignedHeaders,
    Path::PresignedQuery,
    Path::Form,
    Path::Copy,
    Path::PresignedCopy,
    Path::Multipart,
    Path::PresignedMultipart,
    Path::MultipartCopy,
];

const BODY: &[u8] = b"the content";
const SSE: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const LOCK: [(&str, &str); 2] =
    [("x-amz-object-lock-mode", "GOVERNANCE"), ("x-amz-object-lock-retain-until-date", "2099-01-01T00:00:00Z")];
/// A key of 32 zero bytes.
const CUSTOMER_KEY: [(&str, &str); 3] = [
    ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
    ("x-amz-server-side-encryption-customer-key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
    ("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ=="),
];

/// Adds master keys, ACLs, and the user `putter`, who may only write objects and read `box/source`.
fn configure(settings: &mut Settings) {
    let file = settings.drives[0].with_file_name("keys");
    std::fs::write(&file, format!("a:{0}\nb:{0}\n", BASE64_STANDARD.encode([3; 32]))).unwrap();
    settings.encryption_keys_file = Some(file);
    settings.customer_keys_over_http = true;
    settings.object_ownership = Ownership::Writer;
    let document = json!({"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::vault/*"},
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/source"},
    ]});
    settings.policies.push(PolicySettings { name: "put".into(), document });
    let secret = settings.users[0].keys[0].secret_key_file.clone();
    settings.users.push(User { policies: Some(vec!["put".into()]), ..User::with_key("putter", secret) });
}

/// A store with the source of copies, and the bucket `vault` with Object Lock.
async fn store() -> Store {
    let store = Store::with(configure).await;
    store.put("/box/source", BODY).await;
    store.call(Call::new("PUT", "/vault").header("x-amz-bucket-object-lock-enabled", "true")).await.expect(200);
    store
}

async fn set_policy(store: &Store, effect: &str, action: &str, condition: Value) {
    let statement = json!({"Effect": effect, "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::vault/*", "Condition": condition});
    let text = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
    store.call(Call::new("PUT", "/vault").query("policy", "").body(text.as_bytes())).await.expect(204);
}

fn with_headers(call: Call, options: Options<'_>) -> Call {
    options.iter().fold(call, |call, (name, value)| call.header(name, value))
}

/// One write of [`BODY`] to `vault`.
struct Write<'a> {
    store: &'a Store,
    path: Path,
    user: &'a str,
    key: String,
}

impl Write<'_> {
    fn call(&self, method: &str) -> Call {
        let call = Call::new(method, &format!("/vault/{}", self.key));
        call.by(self.user).header("user-agent", "tests").header("referer", "https://app.example/")
    }

    async fn send(&self, call: Call, options: Options<'_>) -> Answer {
        let addr = self.store.addr;
        let bytes = match self.path {
            Path::PresignedHeaders => with_headers(call, options).presign(addr, 60),
            Path::PresignedQuery | Path::PresignedCopy | Path::PresignedMultipart => {
                options.iter().fold(call, |call, (name, value)| call.query(name, value)).presign(addr, 60)
            }
            _ => with_headers(call, options).sign(addr),
        };
        self.store.send(&bytes).await
    }

    /// Returns the first error, or the last response.
    async fn run(&self, options: Options<'_>) -> Answer {
        let source = ("x-amz-copy-source", "/box/source");
        match self.path {
            Path::Put | Path::PresignedHeaders | Path::PresignedQuery => {
                self.send(self.call("PUT").body(BODY), options).await
            }
            Path::Form => {
                let fields = [&[("key", self.key.as_str())], options].concat();
                let conditions = fields.iter().chain(&[("bucket", "vault")]).map(|(name, value)| json!({*name: value}));
                let call = Call::new("POST", "/vault").by(self.user).body(BODY);
                let call = call.header("user-agent", "tests").header("referer", "https://app.example/");
                self.store.send(&call.form_with(self.store.addr, &fields, conditions.collect())).await
            }
            Path::Copy | Path::PresignedCopy => {
                let copy = [source, ("x-amz-metadata-directive", "REPLACE"), ("x-amz-tagging-directive", "REPLACE")];
                self.send(self.call("PUT"), &[options, &copy].concat()).await
            }
            Path::Multipart | Path::PresignedMultipart | Path::MultipartCopy => {
                let created = self.send(self.call("POST").query("uploads", ""), options).await;
                if created.status != 200 {
                    return created;
                }
                let id = created.one("UploadId");
                let mut repeated: Vec<_> =
                    options.iter().copied().filter(|option| CUSTOMER_KEY.contains(option)).collect();
                let mut part = self.call("PUT").query("uploadId", &id).query("partNumber", "1");
                if self.path == Path::MultipartCopy {
                    repeated.push(source);
                } else {
                    part = part.body(BODY);
                }
                let part = self.send(part, &repeated).await;
                assert_eq!(
                    part.status,
                    200,
                    "{:?}: an upload that could begin can continue: {}",
                    self.path,
                    part.text()
                );
                let etag = part.headers.get("etag").cloned().unwrap_or_else(|| part.one("ETag"));
                self.send(self.call("POST").query("uploadId", &id).body(completion(&etag).as_bytes()), &[]).await
            }
        }
    }
}

fn completion(etag: &str) -> String {
    format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    )
}

/// Writes by every path. Asserts that all of them fail with `error`, and store nothing, or that all succeed. Returns the keys.
async fn write_all(store: &Store, user: &str, options: Options<'_>, error: Option<&str>) -> Vec<String> {
    let batch = storage_drive::entropy::id();
    let one = async |path| {
        let write = Write { store, path, user, key: format!("{batch}/{path:?}") };
        let answer = write.run(options).await;
        assert_eq!(
            answer.all("Code").first().map(String::as_str),
            error,
            "{path:?} with {options:?}: {}",
            answer.text()
        );
        assert_eq!(answer.status < 300, error.is_none(), "{path:?} with {options:?}");
        if error.is_some() {
            store.get(&format!("/vault/{}", write.key)).await.error(404, "NoSuchKey");
        }
        write.key
    };
    futures::future::join_all(PATHS.map(one)).await
}

#[tokio::test]
async fn every_option_has_the_same_effect_by_every_path() {
    let store = store().await;
    let grant = |name| [(name, "id=\"plain\"")];
    // The options, the subresource to read afterwards, and what its headers or its body must then show.
    let effects: [(Options<'_>, &str, &str); 16] = [
        (&[("x-amz-meta-album", "summer 2026")], "", "x-amz-meta-album: summer 2026"),
        (&[("x-amz-storage-class", "STANDARD_IA")], "", "x-amz-storage-class: STANDARD_IA"),
        (&[(SSE, "AES256")], "", "x-amz-server-side-encryption: AES256"),
        (&[(SSE, "aws:kms"), (KMS_KEY, "a")], "", "x-amz-server-side-encryption-aws-kms-key-id: a"),
        (&CUSTOMER_KEY, "", "x-amz-server-side-encryption-customer-algorithm: AES256"),
        (&LOCK, "retention", "<Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00"),
        (&[("x-amz-object-lock-legal-hold", "ON")], "legal-hold", "<Status>ON</Status>"),
        (&[("x-amz-tagging", "team=a%20b")], "tagging", "<Key>team</Key><Value>a b</Value>"),
        (&[("x-amz-acl", "public-read")], "acl", "global/AllUsers"),
        (&grant("x-amz-grant-read"), "acl", "<Permission>READ</Permission>"),
        (&grant("x-amz-grant-read-acp"), "acl", "<Permission>READ_ACP</Permission>"),
        (&grant("x-amz-grant-write"), "acl", "<Permission>WRITE</Permission>"),
        (&grant("x-amz-grant-write-acp"), "acl", "<Permission>WRITE_ACP</Permission>"),
        (&grant("x-amz-grant-full-control"), "acl", "<ID>plain</ID>"),
        (&[("x-amz-expected-bucket-owner", ACCESS_KEY)], "", "the content"),
        (&[("x-amz-request-payer", "requester")], "", "the content"),
    ];
    for (options, subresource, expected) in effects {
        for key in write_all(&store, ACCESS_KEY, options, None).await {
            let read = Call::new("GET", &format!("/vault/{key}"));
            let read = match subresource {
                "" if options == CUSTOMER_KEY => with_headers(read, options),
                "" => read,
                _ => read.query(subresource, ""),
            };
            let got = store.call(read).await.expect(200);
            let shown: String = got.headers.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
            assert!((shown.clone() + &got.text()).contains(expected), "{key} with {options:?}: {shown}{}", got.text());
        }
    }
    let refusals: [(Options<'_>, &str); 11] = [
        (&[("x-amz-storage-class", "FAST")], "InvalidStorageClass"),
        (&[("x-amz-acl", "everybody")], "InvalidArgument"),
        (&[("x-amz-tagging", "aws:a=1")], "InvalidTag"),
        (&LOCK[..1], "InvalidArgument"),
        (&[("x-amz-expected-bucket-owner", "plain")], "AccessDenied"),
        (&[("x-amz-replication-status", "REPLICA")], "InvalidRequest"),
        (&[("x-amz-website-redirect-location", "/a")], "NotImplemented"),
        (&[("x-amz-server-side-encryption-context", "e30=")], "NotImplemented"),
        (&[("x-amz-server-side-encryption-bucket-key-enabled", "true")], "NotImplemented"),
        (&[("x-amz-write-offset-bytes", "0")], "NotImplemented"),
        (&[("x-amz-checksum-xxhash64", "AAAAAAAAAAA=")], "NotImplemented"),
    ];
    for (options, code) in refusals {
        write_all(&store, ACCESS_KEY, options, Some(code)).await;
    }
}

#[tokio::test]
async fn a_stated_checksum_is_verified_wherever_a_body_is_sent() {
    let store = store().await;
    for path in [Path::Put, Path::PresignedHeaders, Path::PresignedQuery, Path::Form] {
        let write = Write { store: &store, path, user: ACCESS_KEY, key: "k".into() };
        write.run(&[("x-amz-checksum-crc32", &crc32(b"other"))]).await.error(400, "BadDigest");
        let sum = crc32(BODY);
        assert_eq!(write.run(&[("x-amz-checksum-crc32", &sum)]).await.header("x-amz-checksum-crc32"), sum);
        if path != Path::PresignedQuery {
            write.run(&[("content-md5", &md5(b"other"))]).await.error(400, "BadDigest");
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn every_condition_key_has_the_same_value_by_every_path() {
    let store = store().await;
    let grant = |name| [(name, "id=\"plain\"")];
    // A condition, and options that make it true. Without the options it is false.
    let on_options: [(&str, &str, &str, Options<'_>); 16] = [
        ("StringEquals", "s3:x-amz-acl", "public-read", &[("x-amz-acl", "public-read")]),
        ("StringLike", "s3:x-amz-grant-full-control", "*plain*", &grant("x-amz-grant-full-control")),
        ("StringLike", "s3:x-amz-grant-read", "*plain*", &grant("x-amz-grant-read")),
        ("StringLike", "s3:x-amz-grant-read-acp", "*plain*", &grant("x-amz-grant-read-acp")),
        ("StringLike", "s3:x-amz-grant-write", "*plain*", &grant("x-amz-grant-write")),
        ("StringLike", "s3:x-amz-grant-write-acp", "*plain*", &grant("x-amz-grant-write-acp")),
        ("StringEquals", "s3:x-amz-server-side-encryption", "AES256", &[(SSE, "AES256")]),
        ("StringEquals", "s3:x-amz-server-side-encryption-aws-kms-key-id", "a", &[(SSE, "aws:kms"), (KMS_KEY, "a")]),
        ("StringEquals", "s3:x-amz-server-side-encryption-customer-algorithm", "AES256", &CUSTOMER_KEY),
        ("StringEquals", "s3:x-amz-storage-class", "GLACIER", &[("x-amz-storage-class", "GLACIER")]),
        ("StringEquals", "s3:RequestObjectTag/team", "a b", &[("x-amz-tagging", "team=a%20b")]),
        ("StringEquals", "s3:RequestObjectTagKeys", "team", &[("x-amz-tagging", "team=a")]),
        ("StringEquals", "s3:object-lock-legal-hold", "ON", &[("x-amz-object-lock-legal-hold", "ON")]),
        ("StringEquals", "s3:object-lock-mode", "GOVERNANCE", &LOCK),
        ("DateGreaterThan", "s3:object-lock-retain-until-date", "2098-12-31T00:00:00Z", &LOCK),
        ("NumericGreaterThan", "s3:object-lock-remaining-retention-days", "3650", &LOCK),
    ];
    let denied = Some("AccessDenied");
    for (operator, key, value, options) in on_options {
        set_policy(&store, "Deny", "s3:PutObject", json!({operator: {key: value}})).await;
        write_all(&store, ACCESS_KEY, options, denied).await;
        write_all(&store, ACCESS_KEY, &[], None).await;
        set_policy(&store, "Deny", "s3:PutObject", json!({"Null": {key: "true"}})).await;
        write_all(&store, ACCESS_KEY, options, None).await;
        write_all(&store, ACCESS_KEY, &[], denied).await;
    }
    set_policy(&store, "Deny", "s3:PutObject", json!({"Null": {"s3:x-amz-server-side-encryption": "true"}})).await;
    write_all(&store, ACCESS_KEY, &[(SSE, "")], denied).await;
    let last_date = [LOCK[0], (LOCK[1].0, "9999-12-31T23:59:59.999999Z")];
    for key in write_all(&store, ACCESS_KEY, &[last_date[0], last_date[1], (SSE, "AES256")], None).await {
        let got = store.get(&format!("/vault/{key}")).await.expect(200);
        assert_eq!(got.header(LOCK[1].0), "9999-12-31T23:59:59.999Z");
    }
    let too_long = json!({"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "30"}});
    set_policy(&store, "Deny", "s3:PutObject", too_long).await;
    write_all(&store, ACCESS_KEY, &last_date, denied).await;
    // Conditions that are true for every request of this test.
    let on_sender = [
        ("DateGreaterThan", "aws:CurrentTime", "2020-01-01T00:00:00Z"),
        ("NumericGreaterThan", "aws:EpochTime", "1600000000"),
        ("StringLike", "aws:PrincipalArn", "*/writer"),
        ("StringEquals", "aws:PrincipalType", "User"),
        ("StringEquals", "aws:Referer", "https://app.example/"),
        ("Bool", "isthmus:TaggingRequest", "false"),
        ("Bool", "aws:SecureTransport", "false"),
        ("IpAddress", "aws:SourceIp", "127.0.0.1/32"),
        ("StringEquals", "aws:UserAgent", "tests"),
        ("StringEquals", "aws:userid", ACCESS_KEY),
        ("StringEquals", "aws:username", ACCESS_KEY),
        ("StringEquals", "s3:signatureversion", "AWS4-HMAC-SHA256"),
    ];
    for (operator, key, value) in on_sender {
        set_policy(&store, "Deny", "s3:PutObject", json!({operator: {key: value}})).await;
        write_all(&store, ACCESS_KEY, &[], denied).await;
    }
    for (auth_type, path) in
        [("REST-HEADER", Path::Put), ("REST-QUERY-STRING", Path::PresignedQuery), ("POST", Path::Form)]
    {
        set_policy(&store, "Deny", "s3:PutObject", json!({"StringNotEquals": {"s3:authType": auth_type}})).await;
        for other in [Path::Put, Path::PresignedQuery, Path::Form] {
            let write = Write { store: &store, path: other, user: ACCESS_KEY, key: "k".into() };
            assert_eq!(write.run(&[("x-amz-meta-a", "1")]).await.status == 403, other != path, "{auth_type}");
        }
    }
    // A new condition key has to be added to one of the tables. These tell the paths apart, or do not describe a write.
    let others = [
        "s3:authType",
        "s3:signatureAge",
        "s3:x-amz-copy-source",
        "s3:x-amz-metadata-directive",
        "s3:delimiter",
        "s3:max-keys",
        "s3:prefix",
        "s3:versionid",
    ];
    let tested = on_options.iter().map(|row| row.1).chain(on_sender.iter().map(|row| row.1)).chain(others);
    let tested: BTreeSet<String> = tested.filter(|key| !key.contains('/')).map(str::to_lowercase).collect();
    assert_eq!(tested, CONDITION_KEYS.iter().map(|key| (*key).to_owned()).collect());
}

#[tokio::test]
async fn options_that_need_their_own_permission_need_it_by_every_path() {
    let store = store().await;
    write_all(&store, "putter", &[("x-amz-meta-a", "1"), (SSE, "AES256")], None).await;
    let privileged: [Options<'_>; 5] = [
        &LOCK,
        &[("x-amz-object-lock-legal-hold", "ON")],
        &[("x-amz-tagging", "a=1")],
        &[("x-amz-acl", "public-read")],
        &[("x-amz-grant-read", "id=\"plain\"")],
    ];
    for options in privileged {
        write_all(&store, "putter", options, Some("AccessDenied")).await;
    }
}

#[tokio::test]
async fn parts_are_authorized_with_the_options_of_their_upload_also_after_a_restart() {
    let store = store().await;
    let begin = async |options: Options<'_>| {
        store
            .call(with_headers(Call::new("POST", "/vault/k").query("uploads", ""), options))
            .await
            .expect(200)
            .one("UploadId")
    };
    let (plain, encrypted) = (begin(&[]).await, begin(&[(SSE, "AES256")]).await);
    set_policy(
        &store,
        "Deny",
        "s3:PutObject",
        json!({"StringNotEquals": {"s3:x-amz-server-side-encryption": "AES256"}}),
    )
    .await;
    let store = store.restart_with(configure).await;
    let part = |id: &str| Call::new("PUT", "/vault/k").query("uploadId", id).query("partNumber", "1").body(BODY);
    store.call(part(&plain).header(SSE, "AES256")).await.error(403, "AccessDenied");
    let etag = store.call(part(&encrypted)).await.expect(200).header("etag").to_owned();
    let complete = |id: &str| Call::new("POST", "/vault/k").query("uploadId", id).body(completion(&etag).as_bytes());
    store.call(complete(&plain).header(SSE, "AES256")).await.error(403, "AccessDenied");
    for _attempt in 0..2 {
        let done = store.call(complete(&encrypted)).await.expect(200);
        assert_eq!(done.one("Location"), format!("http://{}/vault/k", store.addr));
    }
}

#[tokio::test]
async fn policies_test_the_value_that_the_operation_applies_and_not_a_header_that_it_ignores() {
    let store = store().await;
    let version = store.put("/vault/k", BODY).await.header("x-amz-version-id").to_owned();
    let set = |subresource: &str, xml: &str| {
        Call::new("PUT", "/vault/k").query(subresource, "").body(xml.as_bytes()).with_md5()
    };

    let unless_team_a = || json!({"StringNotEquals": {"s3:RequestObjectTag/team": "a"}});
    set_policy(&store, "Deny", "s3:PutObjectTagging", unless_team_a()).await;
    let tags = |key: &str| format!("<Tagging><TagSet><Tag><Key>{key}</Key><Value>a</Value></Tag></TagSet></Tagging>");
    store.call(set("tagging", &tags("team"))).await.expect(200);
    store.call(set("tagging", &tags("other")).header("x-amz-tagging", "team=a")).await.error(403, "AccessDenied");

    set_policy(&store, "Deny", "s3:PutObjectTagging", json!({"StringEquals": {"s3:RequestObjectTag/team": "a"}})).await;
    let escaped =
        String::from_utf8(set("tagging", &tags("team")).sign(store.addr)).unwrap().replace("?tagging", "?%74agging");
    store.send(escaped.as_bytes()).await.error(403, "AccessDenied");

    set_policy(&store, "Deny", "s3:PutObject", unless_team_a()).await;
    let copy =
        Call::new("PUT", "/vault/copy").header("x-amz-copy-source", "/box/source").header("x-amz-tagging", "team=a");
    store.call(copy).await.error(403, "AccessDenied");

    let longer_than_ten_years = json!({"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "3650"}});
    set_policy(&store, "Deny", "s3:PutObjectRetention", longer_than_ten_years).await;
    let retain = |until: &str| {
        format!("<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>")
    };
    store.call(set("retention", &retain(LOCK[1].1))).await.error(403, "AccessDenied");
    store.call(set("retention", &retain("9999-12-31T00:00:00Z"))).await.error(403, "AccessDenied");
    let latin_1 = [&b"<Retention><!-- \xe9 -->"[..], &retain(LOCK[1].1).as_bytes()[11..]].concat();
    store.call(set("retention", "").body(&latin_1).with_md5()).await.error(400, "MalformedXML");
    let tomorrow = (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24)).strftime("%FT%TZ").to_string();
    store.call(set("retention", &retain(&tomorrow))).await.expect(200);

    set_policy(&store, "Deny", "s3:PutObjectLegalHold", json!({"StringEquals": {"s3:object-lock-legal-hold": "OFF"}}))
        .await;
    let hold = |status: &str| set("legal-hold", &format!("<LegalHold><Status>{status}</Status></LegalHold>"));
    store.call(hold("ON")).await.expect(200);
    store.call(hold("OFF").header("x-amz-object-lock-legal-hold", "ON")).await.error(403, "AccessDenied");

    set_policy(&store, "Deny", "s3:GetObjectVersion", json!({"StringEquals": {"s3:VersionId": version}})).await;
    let copy = Call::new("PUT", "/box/copy").header("x-amz-copy-source", &format!("/vault/k?versionId={version}"));
    store.call(copy).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn a_batch_delete_is_authorized_like_single_deletes() {
    let store = store().await;
    let version = store.put("/vault/k", BODY).await.header("x-amz-version-id").to_owned();
    let delete = async |version: &str| {
        let xml = format!("<Delete><Object><Key>k</Key><VersionId>{version}</VersionId></Object></Delete>");
        store
            .call(Call::new("POST", "/vault").query("delete", "").body(xml.as_bytes()).with_md5())
            .await
            .expect(200)
            .all("Code")
    };
    set_policy(&store, "Deny", "s3:DeleteObjectVersion", json!({"StringEquals": {"s3:VersionId": version}})).await;
    assert_eq!(delete(&version).await, ["AccessDenied"]);
    set_policy(&store, "Deny", "s3:DeleteObject", json!({"Bool": {"aws:SecureTransport": "false"}})).await;
    assert_eq!(delete("").await, ["AccessDenied"], "an empty version ID means the current version");
    store.get("/vault/k").await.expect(200);
}
