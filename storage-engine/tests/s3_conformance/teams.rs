//! Tests of authorization with several teams in one store: what each user and an anonymous client may do.
use crate::client::{ACCESS_KEY, Call, PLAIN_KEY, Payload, Store, crc32};
use serde_json::{Value, json};
use std::time::Duration;
use storage_services::config::{AuditBucket, Group, PolicySettings, User};

/// A store with users who may do less than everything. All have the same secret.
async fn store() -> Store {
    Store::with(|settings| {
        let secret = settings.users[0].keys[0].secret_key_file.clone();
        let user = |name: &str, policies: &[&str]| User {
            policies: Some(policies.iter().map(|name| (*name).to_owned()).collect()),
            ..User::with_key(name, secret.clone())
        };
        let mut gone = user("gone", &["readwrite"]);
        gone.keys[0].expires_millis = Some(1);
        let grouped = User { groups: vec!["logs".into()], ..User::with_key("airflow", secret.clone()) };
        settings.users.extend([user("reader", &["readonly"]), user("nothing", &[]), gone, grouped]);
        let document = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Action": "s3:*Object", "Resource": "arn:aws:s3:::box/${aws:username}/*"},
            {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box",
             "Condition": {"StringLike": {"s3:prefix": "${aws:username}/*"}}},
        ]});
        settings.policies.push(PolicySettings { name: "own-folder".into(), document });
        settings.groups.push(Group { name: "logs".into(), policies: vec!["own-folder".into()] });
    })
    .await
}

async fn set_policy(store: &Store, statements: Value) {
    let text = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
    store.call(Call::new("PUT", "/box").query("policy", "").body(text.as_bytes())).await.expect(204);
}

#[tokio::test]
async fn users_do_what_their_policies_allow_and_nothing_else() {
    let store = store().await;
    store.put("/box/k", b"x").await;
    let call = async |user: &str, method: &str, path: &str| store.call(Call::new(method, path).by(user)).await;
    call("reader", "GET", "/box/k").await.expect(200);
    let denied = call("reader", "PUT", "/box/k").await.error(403, "AccessDenied");
    assert!(
        denied.one("Message").contains("reader may not do s3:PutObject on arn:aws:s3:::box/k"),
        "{}",
        denied.text()
    );
    call("reader", "GET", "/box").await.error(403, "AccessDenied");
    call("reader", "GET", "/box/absent").await.error(403, "AccessDenied");
    call("reader", "HEAD", "/box/absent").await.expect(403);
    assert!(call("reader", "GET", "/").await.expect(200).all("Name").is_empty(), "he may list none");
    call("nothing", "GET", "/box/k").await.error(403, "AccessDenied");
    call("gone", "GET", "/box/k").await.error(403, "SignatureDoesNotMatch");
    call("airflow", "PUT", "/box/airflow/log").await.expect(200);
    call("airflow", "PUT", "/box/other/log").await.error(403, "AccessDenied");
    let list = |prefix: &str| Call::new("GET", "/box").query("list-type", "2").query("prefix", prefix).by("airflow");
    assert_eq!(store.call(list("airflow/")).await.expect(200).all("Key"), ["airflow/log"]);
    store.call(list("")).await.error(403, "AccessDenied");
    let copy = Call::new("PUT", "/box/airflow/stolen").header("x-amz-copy-source", "/box/k").by("airflow");
    store.call(copy).await.error(403, "AccessDenied");
    store.get("/box/airflow/stolen").await.error(404, "NoSuchKey");
}

#[tokio::test]
async fn every_request_leaves_a_line_in_the_audit_log() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::with(|settings| {
        settings.audit_dir = Some(folder.path().join("audit"));
        let secret = settings.users[0].keys[0].secret_key_file.clone();
        settings.users.push(User { policies: Some(vec!["writeonly".into()]), ..User::with_key("reader", secret) });
    })
    .await;
    store.put("/box/a%20b", b"x").await;
    store.call(Call::new("GET", "/box/k").query("versionId", "null").by("reader")).await.expect(403);
    let xml = "<Delete><Object><Key>k1</Key></Object><Object><Key>k2</Key></Object></Delete>";
    store.call(Call::new("POST", "/box").query("delete", "").body(xml.as_bytes()).with_md5()).await.expect(200);
    store.send(&Call::new("GET", "/box/k").unsigned(store.addr)).await.expect(403);
    let file = std::fs::read_dir(folder.path().join("audit")).unwrap().next().unwrap().unwrap().path();
    let lines = std::fs::read_to_string(file).unwrap();
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let told = |line: &Value| {
        let fields = ["user", "operation", "bucket", "key", "keys", "status", "error"];
        fields.map(|field| line[field].clone()).into_iter().filter(|value| !value.is_null()).collect::<Vec<_>>()
    };
    assert_eq!(told(&lines[0]), [json!(ACCESS_KEY), json!("CreateBucket"), json!("box"), json!(200)]);
    assert_eq!(told(&lines[1]), [json!(ACCESS_KEY), json!("PutObject"), json!("box"), json!("a%20b"), json!(200)]);
    let denied = [json!("reader"), json!("GetObject"), json!("box"), json!("k"), json!(403), json!("AccessDenied")];
    assert_eq!(told(&lines[2]), denied);
    assert!(lines[2]["decided"].as_str().unwrap().contains("s3:GetObjectVersion"), "{}", lines[2]);
    assert_eq!(told(&lines[3])[3], json!(["k1", "k2"]));
    assert_eq!((lines[4]["user"].clone(), lines[4]["status"].clone(), lines.len()), (Value::Null, json!(403), 5));
}

#[tokio::test]
async fn the_audit_log_goes_where_nobody_can_delete_it() {
    let folder = tempfile::tempdir().unwrap();
    let earlier = folder.path().join("audit-20260101T000000.jsonl");
    std::fs::write(&earlier, "{}\n").unwrap();
    let store = Store::with(|settings| {
        settings.audit_dir = Some(folder.path().into());
        settings.audit_bucket = Some(AuditBucket { name: "audit".into(), keep_days: 30 });
    })
    .await;
    while earlier.exists() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let kept = store.get("/audit/audit-20260101T000000.jsonl").await.expect(200);
    assert_eq!(kept.text(), "{}\n");
    let version = kept.header("x-amz-version-id").to_owned();
    let delete = Call::new("DELETE", "/audit/audit-20260101T000000.jsonl").query("versionId", &version);
    store.call(delete.header("x-amz-bypass-governance-retention", "true")).await.error(403, "AccessDenied");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "the file of this start stays until it is full");
}

#[tokio::test]
async fn of_many_keys_each_is_deleted_only_by_who_may() {
    let store = store().await;
    for key in ["/box/airflow/a", "/box/k"] {
        store.put(key, b"x").await;
    }
    let xml = "<Delete><Object><Key>airflow/a</Key></Object><Object><Key>k</Key></Object></Delete>";
    let delete = || Call::new("POST", "/box").query("delete", "").body(xml.as_bytes()).by("airflow");
    let trailers = vec![("x-amz-checksum-crc32".to_owned(), crc32(xml.as_bytes()))];
    let chunked = delete().payload(Payload::UnsignedChunks { bytes: 1 << 16, trailers });
    for call in [delete().with_md5(), chunked] {
        let done = store.call(call).await.expect(200);
        assert_eq!(done.all("Code"), ["AccessDenied"], "{}", done.text());
        store.get("/box/airflow/a").await.error(404, "NoSuchKey");
        store.get("/box/k").await.expect(200);
        store.put("/box/airflow/a", b"again").await;
    }
}

#[tokio::test]
async fn a_policy_of_a_bucket_opens_it_to_strangers_and_shuts_it_for_users() {
    let store = store().await;
    store.put("/box/public/k", b"open").await;
    store.put("/box/k", b"shut").await;
    let stranger = async |method: &str, path: &str| store.send(&Call::new(method, path).unsigned(store.addr)).await;
    stranger("GET", "/box/public/k").await.error(403, "AccessDenied");
    set_policy(
        &store,
        json!([
            {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/public/*"},
            {"Effect": "Deny", "Principal": {"AWS": format!("arn:aws:iam:::user/{PLAIN_KEY}")}, "Action": "s3:*",
             "Resource": ["arn:aws:s3:::box", "arn:aws:s3:::box/*"]},
        ]),
    )
    .await;
    let status = store.call(Call::new("GET", "/box").query("policyStatus", "")).await.expect(200);
    assert_eq!(status.one("IsPublic").to_lowercase(), "true");
    assert_eq!(stranger("GET", "/box/public/k").await.expect(200).body, b"open");
    for (method, path) in [("GET", "/box/k"), ("PUT", "/box/public/k"), ("GET", "/box"), ("DELETE", "/box/public/k")] {
        stranger(method, path).await.error(403, "AccessDenied");
    }
    store.call(Call::new("GET", "/box/public/k").by(PLAIN_KEY)).await.error(403, "AccessDenied");
    // Who has all rights can always mend a policy.
    store.call(Call::new("DELETE", "/box").query("policy", "").by(PLAIN_KEY)).await.expect(204);
    store.call(Call::new("GET", "/box/public/k").by(PLAIN_KEY)).await.expect(200);
    stranger("GET", "/box/public/k").await.error(403, "AccessDenied");
}

#[tokio::test]
async fn a_policy_that_would_not_be_carried_out_is_refused() {
    let store = store().await;
    let statement = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::box/*"});
    for (field, value, named) in [
        ("Principal", json!({"AWS": "arn:aws:iam:::user/nobody"}), "nobody"),
        ("Action", json!("s3:DeletObject"), "DeletObject"),
        ("Condition", json!({"StringEquals": {"aws:SourceVpc": "vpc-1"}}), "aws:sourcevpc"),
    ] {
        let mut wrong = statement.clone();
        wrong[field] = value;
        let text = json!({"Version": "2012-10-17", "Statement": wrong}).to_string();
        let refused = store.call(Call::new("PUT", "/box").query("policy", "").body(text.as_bytes())).await;
        let refused = refused.error(400, "MalformedPolicy");
        assert!(refused.one("Message").contains(named), "{}", refused.text());
    }
}

#[tokio::test]
async fn conditions_see_the_tags_an_object_has_and_is_given() {
    let store = store().await;
    for (key, tags) in [("/box/red", "Team=red"), ("/box/blue", "Team=blue"), ("/box/none", "")] {
        store.call(Call::new("PUT", key).header("x-amz-tagging", tags).body(b"x")).await.expect(200);
    }
    set_policy(
        &store,
        json!([
            {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:GetObjectTagging"], "Resource": "arn:aws:s3:::box/*",
             "Condition": {"StringEquals": {"s3:ExistingObjectTag/team": "red"}}},
            {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam:::user/nothing"}, "Action": ["s3:PutObject", "s3:PutObjectTagging"],
             "Resource": "arn:aws:s3:::box/*", "Condition": {"StringEquals": {"s3:RequestObjectTag/team": "red"},
             "ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": ["Team", "cost"]}}},
        ]),
    )
    .await;
    let stranger = async |path: &str| store.send(&Call::new("GET", path).unsigned(store.addr)).await;
    assert_eq!(stranger("/box/red").await.expect(200).body, b"x");
    for path in ["/box/blue", "/box/none", "/box/absent"] {
        stranger(path).await.error(403, "AccessDenied");
    }
    let put = |tags: &str| Call::new("PUT", "/box/new").header("x-amz-tagging", tags).body(b"x").by("nothing");
    store.call(put("Team=red")).await.expect(200);
    for tags in ["Team=blue", "Team=red&other=1", ""] {
        store.call(put(tags)).await.error(403, "AccessDenied");
    }
    let tag = |key: &str, value: &str| {
        let xml = format!("<Tagging><TagSet><Tag><Key>{key}</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
        let call = Call::new("PUT", "/box/new").query("tagging", "").body(xml.as_bytes()).by("nothing");
        let trailers = vec![("x-amz-checksum-crc32".to_owned(), crc32(xml.as_bytes()))];
        [call.clone(), call.payload(Payload::UnsignedChunks { bytes: 50, trailers })]
    };
    for call in tag("Team", "red") {
        store.call(call).await.expect(200);
    }
    for call in tag("Team", "blue") {
        store.call(call).await.error(403, "AccessDenied");
    }
}

#[tokio::test]
async fn a_public_access_block_keeps_strangers_out() {
    let store = store().await;
    store.put("/box/k", b"x").await;
    let open =
        json!([{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}]);
    set_policy(&store, open.clone()).await;
    let stranger = async || store.send(&Call::new("GET", "/box/k").unsigned(store.addr)).await;
    stranger().await.expect(200);
    let block = |method: &str| Call::new(method, "/box").query("publicAccessBlock", "");
    store.call(block("GET")).await.error(404, "NoSuchPublicAccessBlockConfiguration");
    let xml = "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy>\
               <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    store.call(block("PUT").body(xml.as_bytes())).await.expect(200);
    assert_eq!(store.call(block("GET")).await.expect(200).one("RestrictPublicBuckets"), "true");
    stranger().await.error(403, "AccessDenied");
    let text = json!({"Version": "2012-10-17", "Statement": open}).to_string();
    let refused = store.call(Call::new("PUT", "/box").query("policy", "").body(text.as_bytes())).await;
    refused.error(403, "AccessDenied");
    store.call(block("DELETE")).await.expect(204);
    stranger().await.expect(200);
}

#[tokio::test]
async fn access_control_lists_are_those_of_a_bucket_that_enforces_its_owner() {
    let store = store().await;
    store.put("/box/k", b"x").await;
    for path in ["/box", "/box/k"] {
        let acl = |method: &str| Call::new(method, path).query("acl", "");
        let shown = store.call(acl("GET")).await.expect(200);
        assert_eq!(shown.one("Permission"), "FULL_CONTROL");
        store.call(acl("PUT").body(&shown.body)).await.expect(200);
        store.call(acl("PUT").header("x-amz-acl", "private")).await.expect(200);
        store.call(acl("PUT").header("x-amz-acl", "public-read")).await.error(400, "AccessControlListNotSupported");
    }
    let public = || Call::new("PUT", "/box/public/k").header("x-amz-acl", "public-read").body(b"x");
    store.call(public()).await.error(400, "AccessControlListNotSupported");
    let open =
        json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/public/*"});
    set_policy(&store, open).await;
    store.call(public()).await.expect(200);
    let controls = store.call(Call::new("GET", "/box").query("ownershipControls", "")).await.expect(200);
    assert_eq!(controls.one("ObjectOwnership"), "BucketOwnerEnforced");
}

#[tokio::test]
async fn a_browser_uploads_what_the_signed_policy_of_its_form_allows() {
    let store = store().await;
    let upload = async |key: &str, user: &str, file: &[u8]| {
        store.send(&Call::new("POST", "/box").by(user).body(file).form(store.addr, key)).await
    };
    upload("up/k", ACCESS_KEY, b"a file").await.expect(204);
    let got = store.get("/box/up/k").await.expect(200);
    assert_eq!((got.body.as_slice(), got.header("x-amz-meta-a")), (&b"a file"[..], "1"));
    upload("up/${filename}", ACCESS_KEY, b"another").await.expect(204);
    assert_eq!(store.get("/box/up/a.txt").await.expect(200).body, b"another");
    upload("elsewhere", ACCESS_KEY, b"a file").await.error(403, "AccessDenied");
    upload("up/l", ACCESS_KEY, &[0; 101]).await.error(400, "EntityTooLarge");
    upload("up/l", "reader", b"a file").await.error(403, "AccessDenied");
    let mut forged = Call::new("POST", "/box").body(b"a file").form(store.addr, "up/l");
    let mark = b"x-amz-signature\"\r\n\r\n";
    let at = forged.windows(mark.len()).position(|bytes| bytes == mark).unwrap() + mark.len();
    forged[at] ^= 1;
    store.send(&forged).await.error(403, "SignatureDoesNotMatch");
    store.get("/box/up/l").await.error(404, "NoSuchKey");
}

#[tokio::test]
async fn strangers_upload_large_files_by_form_where_a_policy_lets_them() {
    let store = store().await;
    let open =
        json!({"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::box/up/*"});
    set_policy(&store, open).await;
    let upload = async |key: &str, file: &[u8]| {
        let head = format!(
            "--b\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\n{key}\r\n\
             --b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"x\"\r\n\r\n"
        );
        let body = [head.as_bytes(), file, b"\r\n--b--\r\n"].concat();
        let form = Call::new("POST", "/box").header("content-type", "multipart/form-data; boundary=b").body(&body);
        store.send(&form.unsigned(store.addr)).await
    };
    let file: Vec<u8> = (0..18u32 << 18).flat_map(u32::to_le_bytes).collect();
    upload("up/large", &file).await.expect(204);
    assert!(store.get("/box/up/large").await.expect(200).body == file);
    upload("down/large", &file[..100]).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn urls_presigned_as_boto3_does_hold_for_their_words() {
    let store = store().await;
    store.put("/box/k", b"x").await;
    let get = || Call::new("GET", "/box/k");
    let expires = get().at + 60;
    store.send(&get().presign_old(store.addr, expires, "/box/k")).await.expect(200);
    let link = String::from_utf8(get().presign_old(store.addr, expires, "/box/k")).unwrap();
    assert!(link.contains("%3D"), "{link}");
    store.send(link.replace('%', "%25").as_bytes()).await.expect(200);
    store.send(&get().presign_old(store.addr, expires, "/box/l")).await.error(403, "SignatureDoesNotMatch");
    store.send(&get().presign_old(store.addr, 1, "/box/k")).await.error(403, "AccessDenied");
    let beyond = get().presign_old(store.addr, expires + 700_000, "/box/k");
    store.send(&beyond).await.error(400, "AuthorizationQueryParametersError");
    let unsigned_word = get().query("retention", "").presign_old(store.addr, expires, "/box/k");
    store.send(&unsigned_word).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn a_bucket_in_the_host_is_served_for_configured_domains_and_else_refused() {
    let store = Store::with(|settings| settings.s3_domains = vec!["s3.example.org".into()]).await;
    let at = |method: &str, path: &str, host: &str| Call::new(method, path).header("host", host);
    store.call(at("PUT", "/folder/k", "box.s3.example.org").body(b"x")).await.expect(200);
    store.get("/box/folder/k").await.expect(200);
    let listed = store.call(at("GET", "/", "box.s3.example.org:9000").query("list-type", "2")).await.expect(200);
    assert_eq!(listed.all("Key"), ["folder/k"]);
    assert_eq!(store.call(at("GET", "/", "s3.example.org")).await.expect(200).all("Name"), ["box"]);
    let list = at("GET", "/", "box.elsewhere").query("list-type", "2");
    let refused = store.call(list).await.error(400, "InvalidRequest");
    assert!(refused.one("Message").contains("s3_domains"), "{}", refused.text());
    store.call(at("PUT", "/k", "box.elsewhere")).await.error(400, "InvalidRequest");
    store.call(at("GET", "/box/folder/k", "box.elsewhere")).await.expect(200);
    store.call(at("PUT", "/other", "any.elsewhere")).await.expect(200);
}

#[tokio::test]
async fn clients_that_are_told_no_region_find_theirs() {
    let store = Store::with(|settings| settings.region = "eu-north-1".into()).await;
    store.call(Call::new("GET", "/box").query("location", "")).await.expect(200);
    let mut elsewhere = Call::new("GET", "/box");
    elsewhere.region = "eu-west-1".into();
    let refused = store.call(elsewhere).await.error(400, "AuthorizationHeaderMalformed");
    assert_eq!(refused.one("Region"), "eu-north-1");
}
