//! Tests of temporary credentials and web identity tokens.
use super::*;
use crate::account::issuer::{ReadUrl, TokenError};
use crate::account::{AccountRequest, Declaration, GivenKey};
use crate::config::{self, KeyPlace, SubjectPolicies};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;
use std::assert_matches;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage_core::access::{AccessRequest, AccessSettings, decide, resource};
use storage_object::Objects;
use storage_object::fixture::Set;

const ISSUER: &str = "https://cluster.example";
const HOUR: u64 = 3_600_000;

/// A key that signs tokens, and its public part as the issuer publishes it.
fn signing_key(id: &str) -> (EcdsaKeyPair, Value) {
    let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    let [x, y] = [1..33, 33..65].map(|part| BASE64_URL_SAFE_NO_PAD.encode(&key.public_key().as_ref()[part]));
    let public = json!({"kty": "EC", "crv": "P-256", "kid": id, "use": "sig", "alg": "ES256", "x": x, "y": y});
    (key, public)
}

fn token(key: &EcdsaKeyPair, id: &str, claims: &Value) -> String {
    let parts = [&json!({"alg": "ES256", "kid": id}), claims];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
}

fn declared() -> Declaration {
    let issuer = WebIdentity {
        name: "cluster".into(),
        issuer: ISSUER.into(),
        audiences: vec!["isthmus".into()],
        keys: KeyPlace::Url { url: "https://cluster.example/jwks".into(), ca_file: None, token_file: None },
        policies_claim: Some("policy".into()),
        subjects: vec![SubjectPolicies {
            subject: "system:serviceaccount:ml:*".into(),
            policies: vec!["readonly".into()],
        }],
    };
    Declaration {
        users: vec![config::User::with_key("ann", PathBuf::new())],
        web_identities: vec![issuer],
        secrets: BTreeMap::from([("ann".into(), "secret of ann".into())]),
        ..Declaration::default()
    }
}

async fn accounts(objects: &Objects) -> Accounts {
    let accounts = Accounts::new(objects.clone(), declared());
    accounts.read_made().await.unwrap();
    accounts
}

fn may(user: &User, action: &str) -> bool {
    let request = AccessRequest {
        user: Some(user),
        action,
        resource: resource("b", Some("k")),
        facts: &BTreeMap::<String, Vec<String>>::new(),
    };
    decide(&request, AccessSettings::default()).is_allowed()
}

#[tokio::test]
async fn a_session_holds_on_every_node_until_it_ends_or_its_key_does() {
    let set = Set::new();
    let objects = set.start();
    let (here, there) = (accounts(&objects).await, accounts(&objects).await);
    let keys = here.begin_session("ann", 3_600, None).await.unwrap();
    there.parts.lock().made = None;
    there.read_made().await.unwrap();
    let now = objects.now_millis();
    for accounts in [&here, &there] {
        let roster = accounts.now();
        assert_eq!(roster.secret(&keys.access_key, now).as_ref(), Some(&keys.secret_key.0));
        let signer = |token, at| roster.signer(&keys.access_key, token, at).map(|user| user.name.clone());
        assert_eq!(signer(Some(&*keys.token), now), Ok("ann".into()));
        assert_eq!(signer(None, now), Err(SignerError::Token));
        assert_eq!(signer(Some(&*keys.token), now + 2 * HOUR), Err(SignerError::Expired));
        assert_eq!(roster.signer("ann", Some(&keys.token), now).err(), Some(SignerError::Token));
    }
    let again = here.begin_session(&keys.access_key, 3_600, None).await;
    assert_matches!(again, Err(AssumeError::Denied(_)));
    let mut declared = declared();
    declared.users[0].disabled = true;
    here.declare(declared).unwrap();
    let ended = here.now().signer(&keys.access_key, Some(&keys.token), now).err();
    assert_eq!(ended, Some(SignerError::Ended));
}

#[tokio::test]
async fn a_session_of_an_earlier_release_holds_until_its_user_is_recreated() {
    let set = Set::new();
    let objects = set.start();
    let accounts = accounts(&objects).await;
    let add = || {
        let key = GivenKey { access_key: Some("bob".into()), ..GivenKey::default() };
        AccountRequest::AddUser { user: "bob".into(), policies: Vec::new(), groups: Vec::new(), key }
    };
    accounts.carry_out(add()).await.unwrap();
    let SessionKeys { access_key, ends_millis, .. } = accounts.begin_session("bob", 3_600, None).await.unwrap();
    let session = Session { owner: SessionOwner::Key("bob".into()), ends_millis, policy: None, binding: None };
    let token = accounts.now().mint.as_ref().unwrap().token(&access_key, &session);
    let error = || accounts.now().signer(&access_key, Some(&token), objects.now_millis()).err();
    assert_eq!(error(), None);
    accounts.carry_out(AccountRequest::RemoveUser { user: "bob".into() }).await.unwrap();
    accounts.carry_out(add()).await.unwrap();
    assert_eq!(error(), Some(SignerError::Ended));
}

#[tokio::test]
async fn a_session_never_outlasts_its_key() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let ends_millis = Some(objects.now_millis() + HOUR / 2);
    let key = GivenKey { ends_millis, ..GivenKey::default() };
    let add = AccountRequest::AddUser { user: "bob".into(), policies: Vec::new(), groups: Vec::new(), key };
    let key = accounts.carry_out(add).await.unwrap().key.unwrap().access_key;
    assert_eq!(Some(accounts.begin_session(&key, 3_600, None).await.unwrap().ends_millis), ends_millis);
}

#[tokio::test]
async fn the_policy_of_a_session_narrows_and_never_widens() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let policy = |action: &str| {
        Some(json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}}))
    };
    let add = AccountRequest::AddUser {
        user: "bob".into(),
        policies: vec!["readonly".into()],
        groups: Vec::new(),
        key: GivenKey::default(),
    };
    let bob = accounts.carry_out(add).await.unwrap().key.unwrap().access_key;
    for (key, narrowed_to, gets, puts) in [
        ("ann", "s3:GetObject", true, false),
        ("ann", "s3:*", true, true),
        (&*bob, "s3:*", true, false),
        (&*bob, "s3:PutObject", false, false),
    ] {
        let keys = accounts.begin_session(key, 900, policy(narrowed_to)).await.unwrap();
        let user = accounts.now().signer(&keys.access_key, Some(&keys.token), objects.now_millis()).unwrap();
        assert_eq!([may(&user, "s3:GetObject"), may(&user, "s3:PutObject")], [gets, puts], "{key} {narrowed_to}");
    }
    let wrong = accounts.begin_session("ann", 900, policy("s3:Gte")).await;
    assert_matches!(wrong, Err(AssumeError::Policy(_)));
}

#[tokio::test]
async fn a_web_identity_gets_the_policies_of_its_subject_and_its_claim() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let ((first, first_public), (second, second_public)) = (signing_key("1"), signing_key("2"));
    let published = Arc::new(parking_lot::Mutex::new(vec![first_public]));
    let readings = Arc::new(AtomicUsize::new(0));
    let (shown, count) = (published.clone(), readings.clone());
    let read: ReadUrl = Arc::new(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        let keys = shown.lock().clone();
        Box::pin(async move { Ok(json!({"keys": keys}).to_string().into_bytes()) })
    });
    accounts.read_urls_by(read);
    let now = objects.now_millis() / 1000;
    let claims = |subject: &str| json!({"iss": ISSUER, "aud": ["isthmus"], "sub": subject, "exp": now + 600});
    let with = |name: &str, value: Value| {
        let mut claims = claims("system:serviceaccount:ml:mlflow");
        claims[name] = value;
        claims
    };
    let begin = async |token: String| accounts.begin_web_session(&token, 900, None).await;

    let (keys, ..) = begin(token(&first, "1", &claims("system:serviceaccount:ml:mlflow"))).await.unwrap();
    let user = accounts.now().signer(&keys.access_key, Some(&keys.token), objects.now_millis()).unwrap();
    assert_eq!(user.name, "cluster:system:serviceaccount:ml:mlflow");
    assert_eq!([may(&user, "s3:GetObject"), may(&user, "s3:PutObject")], [true, false]);
    let (keys, ..) = begin(token(&first, "1", &with("policy", json!("writeonly")))).await.unwrap();
    let user = accounts.now().signer(&keys.access_key, Some(&keys.token), objects.now_millis()).unwrap();
    assert_eq!([may(&user, "s3:GetObject"), may(&user, "s3:PutObject")], [true, true]);

    for (claims, said) in [
        (with("aud", json!("another")), "expects isthmus"),
        (with("iss", json!("https://evil.example")), "unknown issuer"),
        (with("exp", json!(now - 60)), "expired"),
        (with("nbf", json!(now + 600)), "not valid yet"),
        (claims("system:serviceaccount:web:shop"), "no policy is assigned"),
    ] {
        let why = begin(token(&first, "1", &claims)).await.unwrap_err().to_string();
        assert!(why.contains(said), "{said}: {why}");
    }
    let forged = begin(token(&second, "1", &claims("system:serviceaccount:ml:mlflow"))).await;
    assert_matches!(forged, Err(AssumeError::Token(TokenError::Invalid(_))));
    assert!(begin("no token".into()).await.is_err());

    // A key that is not known yet is looked for, but not for everybody who asks.
    published.lock().push(second_public);
    for _ in 0..3 {
        begin(token(&second, "2", &claims("system:serviceaccount:ml:mlflow"))).await.unwrap_err();
    }
    assert_eq!(readings.load(Ordering::Relaxed), 1, "the keys were read just before");

    let mut without = declared();
    without.web_identities.clear();
    accounts.declare(without).unwrap();
    let ended = accounts.now().signer(&keys.access_key, Some(&keys.token), objects.now_millis()).err();
    assert_eq!(ended, Some(SignerError::Ended));
}

#[tokio::test]
async fn a_keycloak_access_token_is_accepted_for_its_client_with_the_roles_that_are_policies() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let configure = |issuer: &str, audience: &str| {
        let mut declared = declared();
        let identity = &mut declared.web_identities[0];
        (identity.issuer, identity.audiences) = (issuer.into(), vec![audience.into()]);
        identity.policies_claim = Some("realm_access.roles".into());
        accounts.declare(declared).unwrap();
    };
    let key = EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).unwrap();
    let [x, y] = [1..67, 67..133].map(|part| BASE64_URL_SAFE_NO_PAD.encode(&key.public_key().as_ref()[part]));
    let keys = json!({"keys": [
        {"kid": "e", "kty": "RSA", "alg": "RSA-OAEP", "use": "enc", "n": "AQAB", "e": "AQAB", "x5c": ["MIIC"]},
        {"kid": "s", "kty": "EC", "alg": "ES512", "use": "sig", "crv": "P-521", "x": x, "y": y},
    ]});
    accounts.read_urls_by(Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.to_string().into_bytes())))));
    let begin = async |client: &str, roles: &[&str]| {
        let claims = json!({"iss": ISSUER, "aud": "account", "azp": client, "typ": "Bearer", "sub": "f3b1-77",
            "exp": objects.now_millis() / 1000 + 300, "realm_access": {"roles": roles}});
        let parts = [json!({"alg": "ES512", "typ": "JWT", "kid": "s"}), claims];
        let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = BASE64_URL_SAFE_NO_PAD.encode(key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap());
        let begun = accounts.begin_web_session(&format!("{signed}.{signature}"), 900, None).await;
        begun.map(|(keys, ..)| keys).map_err(|error| error.to_string())
    };
    let roles = ["offline_access", "readonly", "default-roles-main"];

    configure(ISSUER, "analytics");
    assert!(begin("analytics", &roles).await.unwrap_err().contains("azp:analytics"), "azp applies only on request");
    configure(ISSUER, "azp:analytics");
    assert!(begin("shop", &roles).await.unwrap_err().contains("expects azp:analytics"));
    assert!(begin("analytics", &roles[..1]).await.unwrap_err().contains("offline_access"));
    let keys = begin("analytics", &roles).await.unwrap();
    let signer = || accounts.now().signer(&keys.access_key, Some(&keys.token), objects.now_millis());
    let user = signer().unwrap();
    assert_eq!([may(&user, "s3:GetObject"), may(&user, "s3:PutObject")], [true, false]);

    configure("https://another.example", "azp:analytics");
    assert_eq!(signer().err(), Some(SignerError::Ended), "another issuer has taken the name");
}

#[tokio::test]
async fn a_session_has_the_claims_that_its_policies_read_and_ends_if_they_read_another() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let (key, public) = signing_key("one");
    let read: ReadUrl =
        Arc::new(move |_| Box::pin(std::future::ready(Ok(json!({"keys": [public]}).to_string().into_bytes()))));
    accounts.read_urls_by(read);
    let home = |claim: &str| {
        let statement =
            json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::b/${{{claim}}}")});
        let document = json!({"Version": "2012-10-17", "Statement": statement});
        AccountRequest::AddPolicy { policy: "home".into(), document, replace: true }
    };
    accounts.carry_out(home("jwt:name")).await.unwrap();
    let now = objects.now_millis();
    let claims = json!({"iss": ISSUER, "aud": "isthmus", "exp": now / 1000 + 600, "sub": "1", "policy": "home",
        "name": "Lee, Ann", "email": "ann@example.org"});
    let (keys, ..) = accounts.begin_web_session(&token(&key, "one", &claims), 900, None).await.unwrap();
    let signer = || accounts.now().signer(&keys.access_key, Some(&keys.token), now);
    assert_eq!(json!(signer().unwrap().claims), json!({"jwt:name": ["Lee, Ann"]}));
    accounts.carry_out(home("jwt:email")).await.unwrap();
    assert_eq!(signer().err(), Some(SignerError::Ended));
}

#[tokio::test]
async fn a_restricted_key_cannot_escape_its_policy() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let import = |restriction: Value| {
        let key = json!({"access_key": "app", "secret_key": "secret of app", "restriction": restriction});
        let all = json!({"users": {"bob": {"policies": ["readwrite"], "keys": [key]}}});
        AccountRequest::Replace { from: "old".into(), accounts: serde_json::from_value(all).unwrap(), kept: None }
    };
    accounts.carry_out(import(Value::Null)).await.unwrap();
    let everything = json!({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}});
    let earlier = accounts.begin_session("app", 900, Some(everything.clone())).await.unwrap();
    assert!(accounts.carry_out(import(json!({"policy": "missing"}))).await.is_err());
    accounts.carry_out(import(json!({"policy": "readonly"}))).await.unwrap();
    let signer = |key: &str, token: Option<&str>| accounts.now().signer(key, token, objects.now_millis());
    assert_eq!(signer(&earlier.access_key, Some(&earlier.token)).err(), Some(SignerError::Ended));
    assert_matches!(accounts.begin_session("app", 900, Some(everything)).await, Err(AssumeError::Denied(_)));

    accounts.carry_out(AccountRequest::Adopt { from: "old".into() }).await.unwrap();
    for disabled in [true, false] {
        accounts.carry_out(AccountRequest::DisableKey { access_key: "app".into(), disabled }).await.unwrap();
        assert_eq!(signer("app", None).is_err(), disabled);
    }
    let user = signer("app", None).unwrap();
    assert!(may(&user, "s3:GetObject") && !may(&user, "s3:PutObject"));
    let export = accounts.carry_out(AccountRequest::Export).await.unwrap().export.unwrap();
    assert!(export.users["bob"].keys[0].disabled, "a release without restrictions must reject the key");
}
