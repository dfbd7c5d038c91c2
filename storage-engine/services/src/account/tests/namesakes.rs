//! Tests users who have the same name at two sites.
use super::*;
use crate::account::sharing::{Request, Response, UserDigests};
use std::assert_matches;
use storage_model::version::{AccessList, Origin, Stamp};

fn managed(id: &str, secret: &str) -> (Declaration, ManagedAccounts) {
    let key = ManagedKey { access_key: "bob".into(), secret_key: Secret(secret.into()), ..ManagedKey::default() };
    let user = ManagedUser { id: Some(id.into()), keys: vec![key], ..ManagedUser::default() };
    (Declaration::default(), ManagedAccounts { users: [("bob".into(), user)].into(), ..ManagedAccounts::default() })
}

fn configured(names: &[&str], policies: Option<Vec<String>>, secret: &str) -> (Declaration, ManagedAccounts) {
    let users = names.iter().map(|name| User { policies: policies.clone(), ..User::with_key(name, PathBuf::new()) });
    let secrets = [("bob".into(), secret.into())].into();
    (Declaration { users: users.collect(), secrets, ..Declaration::default() }, ManagedAccounts::default())
}

#[test]
fn users_are_the_same_if_they_share_an_id_or_a_key_or_administer_their_sites() {
    let restricted = |secret| configured(&["root", "bob"], Some(Vec::new()), secret);
    let administrator = |secret| configured(&["root", "bob"], None, secret);
    let first = |secret| configured(&["bob"], None, secret);
    for (case, a, b, is_namesake) in [
        ("unrelated", managed("1", "a"), managed("2", "b"), true),
        ("shared, during a rotation", managed("1", "a"), managed("1", "b"), false),
        ("created by one script", managed("1", "a"), managed("2", "a"), false),
        ("configured alike", restricted("a"), restricted("a"), false),
        ("configured differently", restricted("a"), restricted("b"), true),
        ("configured at one site", restricted("a"), managed("1", "a"), false),
        ("administrators", administrator("a"), administrator("b"), false),
        ("one administrator", administrator("a"), restricted("b"), true),
        ("first users", first("a"), first("b"), false),
        ("named like a first user", first("a"), managed("1", "b"), true),
    ] {
        for (own, theirs) in [(&a, &b), (&b, &a)] {
            let sent = UserDigests::of("salt", None, &theirs.0, &theirs.1);
            assert_eq!(sent[0].compare(&own.0, &own.1)["bob"], is_namesake, "{case}");
        }
    }
    assert!(!UserDigests::of("salt", None, &first("a").0, &ManagedAccounts::default())[0].has_keys());
}

#[test]
fn the_digests_of_many_users_are_split_into_requests() {
    let all = many(&"x".repeat(120), 4_000);
    let batches = UserDigests::of("salt", None, &Declaration::default(), &all);
    assert!(batches.iter().all(|batch| entry::to_json(batch).len() < 400 << 10));
    assert_eq!(batches.iter().map(|batch| batch.compare(&Declaration::default(), &all).len()).sum::<usize>(), 4_000);
}

/// Returns the owner of an object that `bob` has just written at `site`.
fn owner(store: &Accounts, site: &str) -> String {
    let stamp = Stamp::new(Hlc::from_millis(store.objects.now_millis() + 60_000), Origin::new(site));
    let list = AccessList::new(stamp, json!({"owner": "bob", "grants": []}).to_string());
    store.object_acl(&list).owner.unwrap()
}

#[tokio::test]
async fn a_skipped_user_of_a_peer_stays_separate_until_its_name_passes_on() {
    let set = Set::new();
    let store = accounts(&set.start()).await;
    store.carry_out(add_user("bob", &[])).await.unwrap();
    let follow = |accounts| AccountRequest::Follow { peer: "fra".into(), accounts };
    store.carry_out(follow(managed("1", SECRET).1)).await.unwrap();
    store.carry_out(follow(ManagedAccounts::default())).await.unwrap();
    let store = accounts(&set.start()).await;
    assert_eq!([owner(&store, "fra"), owner(&store, "waw")], ["bob(at fra)", "bob"]);
    store.carry_out(remove_user("bob")).await.unwrap();
    store.carry_out(follow(managed("1", SECRET).1)).await.unwrap();
    assert_eq!(owner(&store, "fra"), "bob");
}

#[tokio::test]
async fn a_later_comparison_joins_namesakes_and_unknown_names_are_not_recorded() {
    let store = accounts(&Set::new().start()).await;
    store.carry_out(add_user("bob", &[])).await.unwrap();
    for (is_namesake, expected) in [(true, "bob(at fra)"), (false, "bob")] {
        let namesakes = [("bob".into(), is_namesake), ("nobody".into(), true)].into();
        let response = store.share(Request::Separate { peer: "fra".into(), namesakes }).await.unwrap();
        assert_matches!(response, Response::Separated(names) if names.len() == usize::from(is_namesake));
        assert_eq!(owner(&store, "fra"), expected);
    }
}
