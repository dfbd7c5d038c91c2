mod namesakes;
mod sites;
mod storage;

use super::*;
use crate::config::{Group, User};
use serde_json::{Value, json};
use std::assert_matches;
use storage_core::access;
use storage_object::fixture::Set;

fn document(action: &str) -> Value {
    json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}})
}

fn add_user(user: &str, policies: &[&str]) -> AccountRequest {
    let policies = policies.iter().map(|name| (*name).to_owned()).collect();
    AccountRequest::AddUser { user: user.into(), policies, groups: Vec::new(), key: GivenKey::default() }
}

const SECRET: &str = "the secret of a test";

/// Returns a policy of about this size.
fn padded(bytes: usize) -> Value {
    let mut document = document("s3:GetObject");
    document["Statement"]["Sid"] = "x".repeat(bytes).into();
    document
}

fn set_policy(name: &str, document: Value) -> AccountRequest {
    AccountRequest::AddPolicy { policy: name.into(), document, replace: true }
}

fn remove_user(name: &str) -> AccountRequest {
    AccountRequest::RemoveUser { user: name.into() }
}

fn import(accounts: ManagedAccounts) -> AccountRequest {
    AccountRequest::Replace { from: "site fra".into(), accounts, kept: None }
}

/// Returns users named `PREFIX-N`, each with a key of that name. Every ten share a policy.
fn many(prefix: &str, users: usize) -> ManagedAccounts {
    let mut all = ManagedAccounts::default();
    for number in 0..users {
        let name = format!("{prefix}-{number}");
        let policy = format!("{prefix}-{}", number / 10);
        let key = ManagedKey { access_key: name.clone(), secret_key: Secret(SECRET.into()), ..ManagedKey::default() };
        all.policies.entry(policy.clone()).or_default().document = document("s3:GetObject");
        all.users.insert(name, ManagedUser { policies: vec![policy], keys: vec![key], ..ManagedUser::default() });
    }
    all
}

async fn create(store: &Accounts, accounts: ManagedAccounts) {
    store.carry_out(import(accounts)).await.unwrap();
    store.carry_out(AccountRequest::Adopt { from: "site fra".into() }).await.unwrap();
}

fn works(store: &Accounts, access_key: &str) -> bool {
    store.now().secret(access_key, 0).is_some()
}

fn allows(user: &access::User, action: &str) -> bool {
    let resource = access::resource("bucket", Some("key"));
    let request = access::AccessRequest { user: Some(user), action, resource, facts: &BTreeMap::new() };
    access::decide(&request, access::AccessSettings::default()).is_allowed()
}

/// A store whose configuration has the user ann and the group team.
async fn accounts(objects: &Objects) -> Accounts {
    let declared = Declaration {
        users: vec![User::with_key("ann", PathBuf::new())],
        groups: vec![Group { name: "team".into(), policies: vec!["readonly".into()] }],
        secrets: BTreeMap::from([("ann".into(), "secret of ann".into())]),
        ..Declaration::default()
    };
    let accounts = Accounts::new(objects.clone(), declared);
    accounts.declared_in("site.yaml".into());
    accounts.read_made().await.unwrap();
    accounts
}

async fn refused(accounts: &Accounts, request: AccountRequest) -> String {
    match accounts.carry_out(request.clone()).await {
        Err(Error::Invalid(why)) => why,
        other => panic!("{request:?}: {other:?}"),
    }
}

#[tokio::test]
async fn what_a_verb_makes_counts_at_once_and_after_a_restart() {
    let set = Set::new();
    let objects = set.start();
    let first = accounts(&objects).await;
    let own = AccountRequest::AddPolicy { policy: "own".into(), document: document("s3:GetObject"), replace: false };
    first.carry_out(own).await.unwrap();
    let key = first.carry_out(add_user("bob", &["own"])).await.unwrap().key.expect("it is shown once");
    let again = accounts(&set.start()).await;
    for accounts in [&first, &again] {
        let now = accounts.now();
        assert_eq!(now.secret(&key.access_key, 0), Some(key.secret_key.0.clone()));
        let bob = now.users.by_key(&key.access_key).unwrap();
        assert_eq!((bob.name.as_str(), bob.is_unrestricted, bob.policies.len()), ("bob", false, 1));
    }
    let list = first.carry_out(AccountRequest::List).await.unwrap().accounts.unwrap();
    let listed: Vec<_> = list.users.iter().map(|user| (user.name.as_str(), user.declared_in.as_deref())).collect();
    assert_eq!(listed, [("ann", Some("site.yaml")), ("bob", None)]);
    assert!(!serde_json::to_string(&list).unwrap().contains(&key.secret_key.0));
    // What is shown is enough to judge each of them.
    let judged = |name| list.access_of(name).unwrap().map(|user| (user.is_unrestricted, user.policies.len()));
    assert_eq!((judged("ann"), judged("bob"), judged("eve")), (Some((true, 0)), Some((false, 1)), None));
}

#[tokio::test]
async fn a_key_is_rotated_with_overlap_and_shut_out_with_its_user() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let old = accounts.carry_out(add_user("bob", &[])).await.unwrap().key.unwrap().access_key;
    let rotate = AccountRequest::RotateKey { user: "bob".into(), key: GivenKey::default(), overlap_millis: 3_600_000 };
    let new = accounts.carry_out(rotate).await.unwrap().key.unwrap().access_key;
    let (now, hour) = (objects.now_millis(), 3_600_000);
    let holds = |key: &str, at: u64| accounts.now().secret(key, at).is_some();
    assert_eq!([holds(&old, now), holds(&old, now + 2 * hour)], [true, false]);
    assert_eq!([holds(&new, now), holds(&new, now + 2 * hour)], [true, true]);
    let disable = |disabled| AccountRequest::DisableUser { user: "bob".into(), disabled };
    accounts.carry_out(disable(true)).await.unwrap();
    assert!(!holds(&new, now));
    accounts.carry_out(disable(false)).await.unwrap();
    assert!(holds(&new, now));
    accounts.carry_out(AccountRequest::RemoveKey { access_key: new.clone() }).await.unwrap();
    assert!(!holds(&new, now) && holds(&old, now));
}

#[tokio::test]
async fn a_change_that_does_not_fit_is_refused_with_its_reason() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    accounts.carry_out(add_user("bob", &["readonly"])).await.unwrap();
    let taken = GivenKey { access_key: Some("ann".into()), ..GivenKey::default() };
    let short = GivenKey { secret_key: Some(Secret("short".into())), ..GivenKey::default() };
    let remove = |user: &str| AccountRequest::RemoveUser { user: user.into() };
    for (request, said) in [
        (add_user("bob", &[]), "already"),
        (add_user("eve", &["redaonly"]), "the policy redaonly, which does not exist"),
        (add_user("a b", &[]), "invalid user name"),
        (add_user("ann", &[]), "declared in site.yaml"),
        (remove("ann"), "declared in site.yaml"),
        (remove("eve"), "available: bob"),
        (AccountRequest::AddKey { user: "bob".into(), key: taken }, "already in use"),
        (AccountRequest::AddKey { user: "bob".into(), key: short }, "8 bytes"),
        (AccountRequest::RemoveGroup { group: "team".into() }, "declared in site.yaml"),
        (
            AccountRequest::AddPolicy { policy: "readonly".into(), document: document("s3:*"), replace: true },
            "built in",
        ),
        (AccountRequest::AddPolicy { policy: "p".into(), document: document("s3:Get"), replace: false }, "s3:Get"),
    ] {
        let why = refused(&accounts, request).await;
        assert!(why.contains(said), "{said}: {why}");
    }
    let own = AccountRequest::AddPolicy { policy: "own".into(), document: document("s3:*"), replace: false };
    accounts.carry_out(own).await.unwrap();
    let attach =
        AccountRequest::Attach { to: Holder::User("bob".into()), policies: vec!["own".into()], groups: Vec::new() };
    accounts.carry_out(attach).await.unwrap();
    let why = refused(&accounts, AccountRequest::RemovePolicy { policy: "own".into() }).await;
    assert!(why.contains("the user bob has the policy own"), "{why}");
}

/// Without the policy that it lost, a user might do what that had denied.
#[tokio::test]
async fn a_user_who_lost_a_policy_is_shut_out_and_the_health_says_so() {
    let objects = Set::new().start();
    let accounts = accounts(&objects).await;
    let mut declared = accounts.parts.lock().declared.clone();
    let request = AccountRequest::AddUser {
        user: "bob".into(),
        policies: Vec::new(),
        groups: vec!["team".into()],
        key: GivenKey::default(),
    };
    let key = accounts.carry_out(request).await.unwrap().key.unwrap().access_key;
    let team = std::mem::take(&mut declared.groups);
    assert_eq!(accounts.declare(declared.clone()), Ok(true));
    accounts.record_rejection(None);
    assert_eq!(accounts.now().secret(&key, 0), None);
    assert!(objects.problems.accounts().is_some_and(|why| why.contains("the group team, which does not exist")));
    declared.groups = team;
    assert_eq!(accounts.declare(declared), Ok(true));
    accounts.record_rejection(None);
    assert!(accounts.now().secret(&key, 0).is_some() && objects.problems.accounts().is_none());
}

#[tokio::test]
async fn fields_of_a_later_version_are_carried_along() {
    let objects = Set::new().start();
    let text = json!({"users": {"bob": {"colour": "red", "keys": [{"access_key": "bob", "secret_key": "s3cr3t-of-bob",
        "shape": "round"}]}}, "moons": 2});
    storage::write_document(&objects, text.to_string()).await;
    let accounts = accounts(&objects).await;
    assert!(accounts.now().secret("bob", 0).is_some());
    accounts.carry_out(AccountRequest::DisableUser { user: "bob".into(), disabled: true }).await.unwrap();
    let made = serde_json::to_value(Stored::read(&objects, None).await.unwrap().unwrap().table.whole()).unwrap();
    let bob = &made["users"]["bob"];
    assert_eq!((&made["moons"], &bob["colour"], &bob["keys"][0]["shape"]), (&json!(2), &json!("red"), &json!("round")));
    assert_eq!(bob["disabled"], json!(true));
}

/// What people who fail over need: the same keys count at the other store, and what ended here ends there.
#[tokio::test]
async fn an_export_replaces_the_one_before_at_another_store() {
    let (here, there) = (Set::new().start(), Set::new().start());
    let (here, there) = (accounts(&here).await, accounts(&there).await);
    let key = here.carry_out(add_user("bob", &["readonly"])).await.unwrap().key.unwrap();
    here.carry_out(add_user("eve", &[])).await.unwrap();
    let bring = async || {
        let accounts = here.carry_out(AccountRequest::Export).await.unwrap().export.unwrap();
        there.carry_out(AccountRequest::Replace { from: "site fra".into(), accounts, kept: None }).await
    };
    bring().await.unwrap();
    assert_eq!(there.now().secret(&key.access_key, 0).as_deref(), Some(key.secret_key.0.as_str()));
    let remove = |user: &str| AccountRequest::RemoveUser { user: user.into() };
    assert!(refused(&there, remove("bob")).await.contains("comes from site fra"));
    here.carry_out(remove("bob")).await.unwrap();
    bring().await.unwrap();
    assert_eq!(there.now().secret(&key.access_key, 0), None);
    there.carry_out(add_user("ned", &[])).await.unwrap();
    here.carry_out(add_user("ned", &[])).await.unwrap();
    let twice = bring().await.unwrap_err().to_string();
    assert!(twice.contains("user \"ned\" already exists"), "{twice}");
}

/// Who has a disk and not the key file must not be able to sign requests.
#[tokio::test]
async fn where_the_store_has_master_keys_the_secrets_are_sealed() {
    let (set, dir) = (Set::new(), tempfile::tempdir().unwrap());
    let file = dir.path().join("keys");
    tokio::fs::write(&file, "2027-01:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=\n").await.unwrap();
    let with_keys = async || {
        let objects = set.start();
        objects.keys().set_file(file.clone());
        objects.encryptor.read_master_keys().await.unwrap();
        objects
    };
    let first = accounts(&with_keys().await).await;
    // Base64 has no hyphen, so the ciphertext cannot contain this name by chance.
    let name = "bob-smith";
    let key = first.carry_out(add_user(name, &[])).await.unwrap().key.unwrap();
    let held = first.objects.system.document("accounts").await.unwrap().unwrap().content.fields;
    assert!(held.values().all(|text| !text.contains(name) && !text.contains(&key.secret_key.0)), "{held:?}");
    assert!(accounts(&with_keys().await).await.now().secret(&key.access_key, 0).is_some());
    let without = Accounts::new(set.start(), Declaration::default()).read_made().await;
    assert_matches!(&without, Err(Error::Unavailable(why)) if why.to_string().contains("encryption_keys_file"));
}

#[tokio::test]
async fn an_added_key_follows_its_configured_user_and_never_passes_to_another() {
    let accounts = accounts(&Set::new().start()).await;
    let key = accounts.transact(|steps| steps.add_key("ann", GivenKey::default())).await.unwrap();
    let export = accounts.carry_out(AccountRequest::Export).await.unwrap();
    assert!(!serde_json::to_string(&export).unwrap().contains(&key.access_key));
    let ann = accounts.parts.lock().declared.clone();
    let other = Declaration { secrets: BTreeMap::from([("ann".into(), "another secret".into())]), ..ann.clone() };
    let nobody = Declaration::default();
    for (step, declared, works) in [
        ("rotated", &other, true),
        ("removed", &nobody, false),
        ("returned", &other, true),
        ("removed again", &nobody, false),
        ("name reused", &ann, false),
    ] {
        accounts.declare(declared.clone()).unwrap();
        assert_eq!(accounts.now().secret(&key.access_key, 0).is_some(), works, "{step}");
        accounts.read_made().await.unwrap();
    }
}

#[tokio::test]
async fn a_failed_transaction_changes_nothing_and_a_generated_policy_goes_with_its_key() {
    let accounts = accounts(&Set::new().start()).await;
    let add = async |policy: Value| {
        let change = KeyChange { policy: Some(Some(policy)), ..KeyChange::default() };
        let steps = |steps: &mut Transaction<'_>| {
            let key = steps.add_key("ann", GivenKey::default())?.access_key;
            steps.change_key(&key, change.clone()).map(|()| key)
        };
        accounts.transact(steps).await
    };
    let before = accounts.carry_out(AccountRequest::List).await.unwrap();
    add(json!("not a policy")).await.unwrap_err();
    let access_key = add(document("s3:GetObject")).await.unwrap();
    assert!(accounts.now().users.by_key(&access_key).unwrap().session.is_some());
    accounts.carry_out(AccountRequest::RemoveKey { access_key }).await.unwrap();
    assert_eq!(accounts.carry_out(AccountRequest::List).await.unwrap(), before);
}

#[tokio::test]
async fn no_command_locks_out_the_last_administrator() {
    let store = Accounts::new(Set::new().start(), Declaration::default());
    store.carry_out(set_policy("all", document("admin:*"))).await.unwrap();
    let access_key = store.carry_out(add_user("bob", &["all"])).await.unwrap().key.unwrap().access_key;
    for request in [
        remove_user("bob"),
        AccountRequest::DisableUser { user: "bob".into(), disabled: true },
        AccountRequest::Detach { from: Holder::User("bob".into()), policies: vec!["all".into()], groups: Vec::new() },
        AccountRequest::DisableKey { access_key: access_key.clone(), disabled: true },
        AccountRequest::RemoveKey { access_key },
        set_policy("all", document("s3:*")),
    ] {
        assert!(refused(&store, request).await.contains("last administrator"));
    }
    store.carry_out(add_user("eve", &["consoleAdmin"])).await.unwrap();
    store.carry_out(remove_user("bob")).await.unwrap();
}

#[test]
fn the_audit_log_says_what_changed_and_shows_no_secret() {
    let before = Table::of(many("app", 3));
    let mut after = many("app", 2);
    after.users.get_mut("app-0").unwrap().keys[0].secret_key = Secret("another secret".into());
    after.users.get_mut("app-1").unwrap().keys[0].disabled = true;
    assert_eq!(
        describe::changes(&before, &Table::of(after), &before.ids()),
        [
            "removed user app-2",
            "changed access key app-0 of the user app-0; secret=replaced",
            "changed access key app-1 of the user app-1; status=disabled",
            "removed access key app-2 of the user app-2",
        ]
    );
}
