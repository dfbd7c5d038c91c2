//! Tests of ACLs in buckets that have them enabled.
use crate::client::{ACCESS_KEY, Answer, Call, PLAIN_KEY, Store};
use storage_services::config::User;

/// A store with a team that may make buckets and nothing else, and `/lists`, a bucket of that team where lists count.
async fn store() -> Store {
    let store = Store::with(|settings| {
        let secret = settings.users[0].keys[0].secret_key_file.clone();
        let user = |name: &str, policy: &str| User {
            policies: Some(vec![policy.into()]),
            ..User::with_key(name, secret.clone())
        };
        settings.users.extend([user("team", "tenant"), user("other", "tenant")]);
        let document = serde_json::json!({"Version": "2012-10-17",
            "Statement": {"Effect": "Allow", "Action": "s3:CreateBucket", "Resource": "*"}});
        settings.policies.push(storage_services::config::PolicySettings { name: "tenant".into(), document });
    })
    .await;
    let make = Call::new("PUT", "/lists").header("x-amz-object-ownership", "ObjectWriter").by("team");
    store.call(make).await.expect(200);
    store
}

async fn stranger(store: &Store, method: &str, path: &str) -> Answer {
    store.send(&Call::new(method, path).unsigned(store.addr)).await
}

async fn set(store: &Store, by: &str, path: &str, list: &str) -> Answer {
    store.call(Call::new("PUT", path).query("acl", "").header("x-amz-acl", list).by(by)).await
}

#[tokio::test]
async fn a_bucket_is_for_the_team_that_made_it() {
    let store = store().await;
    store.call(Call::new("PUT", "/own").by("team")).await.expect(200);
    store.call(Call::new("PUT", "/own/k").body(b"x").by("team")).await.expect(200);
    assert_eq!(store.call(Call::new("GET", "/own").by("team")).await.expect(200).all("ID"), ["team"]);
    for (method, path) in [("GET", "/own"), ("GET", "/own/k"), ("PUT", "/own/l"), ("DELETE", "/own")] {
        store.call(Call::new(method, path).by("other")).await.error(403, "AccessDenied");
    }
    let seen = async |user: &str| store.call(Call::new("GET", "/").by(user)).await.expect(200).all("Name");
    assert_eq!((seen("team").await, seen("other").await), (vec!["lists".to_owned(), "own".to_owned()], Vec::new()));
    store.call(Call::new("PUT", "/own").by("other")).await.error(409, "BucketAlreadyExists");
    store.call(Call::new("PUT", "/own").by("team")).await.expect(200);
    store.call(Call::new("PUT", "/box").by("team")).await.error(409, "BucketAlreadyExists");
    store.call(Call::new("GET", "/own/k").by(PLAIN_KEY)).await.expect(200);
}

#[tokio::test]
async fn lists_open_what_they_name_and_nothing_else() {
    let store = store().await;
    store.call(Call::new("PUT", "/lists/k").header("x-amz-acl", "public-read").body(b"x").by("team")).await.expect(200);
    store.call(Call::new("PUT", "/lists/l").body(b"y").by("team")).await.expect(200);
    assert_eq!(stranger(&store, "GET", "/lists/k").await.expect(200).body, b"x");
    for (method, path) in [("GET", "/lists/l"), ("GET", "/lists"), ("DELETE", "/lists/k"), ("PUT", "/lists/k")] {
        stranger(&store, method, path).await.error(403, "AccessDenied");
    }
    stranger(&store, "GET", "/lists/absent").await.error(403, "AccessDenied");
    set(&store, "other", "/lists", "public-read-write").await.error(403, "AccessDenied");
    set(&store, "team", "/lists", "public-read").await.expect(200);
    assert_eq!(stranger(&store, "GET", "/lists").await.expect(200).all("Key"), ["k", "l"]);
    stranger(&store, "GET", "/lists/absent").await.error(404, "NoSuchKey");
    stranger(&store, "GET", "/lists/l").await.error(403, "AccessDenied");
    // A version written over the open one is closed.
    store.call(Call::new("PUT", "/lists/k").body(b"z").by("team")).await.expect(200);
    stranger(&store, "GET", "/lists/k").await.error(403, "AccessDenied");
    let copy = Call::new("PUT", "/lists/m").header("x-amz-copy-source", "/lists/k").by("team");
    set(&store, "team", "/lists/k", "authenticated-read").await.expect(200);
    stranger(&store, "GET", "/lists/k").await.error(403, "AccessDenied");
    store.call(Call::new("GET", "/lists/k").by("other")).await.expect(200);
    store.call(copy).await.expect(200);
    store.call(Call::new("GET", "/lists/m").by("other")).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn who_writes_into_the_bucket_of_another_owns_the_object_and_may_give_it_away() {
    let store = store().await;
    let grant = Call::new("PUT", "/lists").query("acl", "").header("x-amz-grant-write", "id=\"other\"").by("team");
    store.call(grant).await.expect(200);
    let put = |path: &str| Call::new("PUT", path).body(b"x").by("other");
    store.call(put("/lists/mine")).await.expect(200);
    store.call(put("/lists/ours").header("x-amz-acl", "bucket-owner-full-control")).await.expect(200);
    store.call(Call::new("GET", "/lists/mine").by("other")).await.expect(200);
    store.call(Call::new("GET", "/lists/mine").by("team")).await.error(403, "AccessDenied");
    store.call(Call::new("GET", "/lists/ours").by("team")).await.expect(200);
    let acl = |path: &str, by: &str| Call::new("GET", path).query("acl", "").by(by);
    let shown = store.call(acl("/lists/ours", "team")).await.expect(200);
    assert_eq!(shown.all("ID"), ["other", "team", "other"], "two grants and the owner");
    assert_eq!(shown.all("Permission"), ["FULL_CONTROL"; 2]);
    let listed = store.call(Call::new("GET", "/lists").by(ACCESS_KEY)).await.expect(200);
    assert_eq!(listed.all("ID"), ["other", "other"]);
    let controls = |name: &str| {
        let xml =
            format!("<OwnershipControls><Rule><ObjectOwnership>{name}</ObjectOwnership></Rule></OwnershipControls>");
        Call::new("PUT", "/lists").query("ownershipControls", "").body(xml.as_bytes()).by("team")
    };
    store.call(controls("BucketOwnerEnforced")).await.error(400, "InvalidBucketAclWithObjectOwnership");
    set(&store, "team", "/lists", "private").await.expect(200);
    store.call(controls("BucketOwnerEnforced")).await.expect(200);
    store.call(Call::new("GET", "/lists/mine").by("team")).await.expect(200);
    store.call(Call::new("GET", "/lists/mine").by("other")).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn a_guest_may_tag_and_open_what_he_writes_and_a_policy_can_forbid_it() {
    let store = store().await;
    set(&store, "team", "/lists", "public-read-write").await.expect(200);
    let put = |key: &str| {
        let call = Call::new("PUT", key).header("x-amz-tagging", "a=b").header("x-amz-acl", "public-read");
        call.body(b"x").by("other")
    };
    store.call(put("/lists/k")).await.expect(200);
    stranger(&store, "GET", "/lists/k").await.expect(200);
    let policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectAcl", "Resource": "arn:aws:s3:::lists/*"}}"#;
    let set_policy = Call::new("PUT", "/lists").query("policy", "").body(policy.as_bytes()).by("team");
    store.call(set_policy).await.expect(204);
    store.call(put("/lists/l")).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn the_public_access_block_stops_public_lists() {
    let store = store().await;
    store.call(Call::new("PUT", "/lists/k").header("x-amz-acl", "public-read").body(b"x").by("team")).await.expect(200);
    let block = |name: &str| {
        let xml = format!("<PublicAccessBlockConfiguration><{name}>true</{name}></PublicAccessBlockConfiguration>");
        Call::new("PUT", "/lists").query("publicAccessBlock", "").body(xml.as_bytes()).by("team")
    };
    store.call(block("BlockPublicAcls")).await.expect(200);
    stranger(&store, "GET", "/lists/k").await.expect(200);
    set(&store, "team", "/lists/k", "public-read").await.error(403, "AccessDenied");
    let put = Call::new("PUT", "/lists/l").header("x-amz-acl", "public-read").body(b"x").by("team");
    store.call(put).await.error(403, "AccessDenied");
    store.call(block("IgnorePublicAcls")).await.expect(200);
    stranger(&store, "GET", "/lists/k").await.error(403, "AccessDenied");
    let refused = store.call(Call::new("GET", "/lists/k").by("other")).await.error(403, "AccessDenied");
    assert!(refused.one("Message").contains("IgnorePublicAcls"), "{}", refused.text());
}

#[tokio::test]
async fn a_list_that_cannot_be_is_refused_by_name() {
    let store = store().await;
    store.call(Call::new("PUT", "/lists/k").body(b"x").by("team")).await.expect(200);
    let acl = || Call::new("PUT", "/lists/k").query("acl", "").by("team");
    let all = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";
    for (call, status, code) in [
        (acl().header("x-amz-acl", "public"), 400, "InvalidArgument"),
        (acl().header("x-amz-grant-read", "id=\"nobody\""), 400, "InvalidArgument"),
        (acl().header("x-amz-grant-read", "id=\"team"), 400, "InvalidArgument"),
        (acl().header("x-amz-grant-read", "emailAddress=\"a@b.c\""), 400, "UnresolvableGrantByEmailAddress"),
        (acl().header("x-amz-grant-read", all).header("x-amz-acl", "private"), 400, "InvalidRequest"),
        (
            Call::new("PUT", "/shut").header("x-amz-acl", "public-read").by("team"),
            400,
            "InvalidBucketAclWithObjectOwnership",
        ),
        (Call::new("PUT", "/shut").header("x-amz-object-ownership", "Mine").by("team"), 400, "InvalidArgument"),
    ] {
        store.call(call).await.error(status, code);
    }
    store.call(acl().header("x-amz-grant-read", &format!("id=team, {all}"))).await.expect(200);
    stranger(&store, "GET", "/lists/k").await.expect(200);
}

#[tokio::test]
async fn an_open_upload_shows_who_will_own_its_object() {
    let store = store().await;
    let make = Call::new("PUT", "/given").header("x-amz-object-ownership", "BucketOwnerPreferred").by("team");
    store.call(make).await.expect(200);
    set(&store, "team", "/given", "public-read-write").await.expect(200);
    for (list, owner) in [("private", "other"), ("bucket-owner-full-control", "team")] {
        let path = format!("/given/{list}");
        let begin = Call::new("POST", &path).query("uploads", "").header("x-amz-acl", list).by("other");
        let id = store.call(begin).await.expect(200).all("UploadId").remove(0);
        let uploads = Call::new("GET", "/given").query("prefix", list).query("uploads", "");
        for call in [uploads, Call::new("GET", &path).query("uploadId", &id)] {
            assert_eq!(store.call(call).await.expect(200).all("ID"), ["other", owner], "initiator and owner");
        }
    }
}
