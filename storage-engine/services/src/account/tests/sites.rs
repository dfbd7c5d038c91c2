//! Tests accounts that travel between stores.
use super::*;
use crate::account::sharing::{Request, Response};
use crate::config::PolicySettings;
use std::time::Duration;
use storage_object::Versioning;

async fn two() -> (Accounts, Accounts) {
    let fra = accounts(&Set::new().start()).await;
    let ams = accounts(&Set::new().start()).await;
    fra.share(Request::Expect { takes: vec![], gives: vec!["ams".into()] }).await.unwrap();
    ams.share(Request::Expect { takes: vec!["fra".into()], gives: vec![] }).await.unwrap();
    (fra, ams)
}

async fn poll(fra: &Accounts, ams: &Accounts, round: u32) -> Request {
    let Ok(Response::Poll(poll)) = ams.share(Request::Begin { peer: "fra".into(), round }).await else { panic!() };
    let Ok(Response::Update(update)) = fra.share(Request::Give { peer: "ams".into(), poll }).await else { panic!() };
    Request::Take { peer: "fra".into(), update }
}

/// Returns the number of bytes that `fra` sent.
async fn refresh(fra: &Accounts, ams: &Accounts) -> usize {
    let mut sent_bytes = 0;
    for round in 0.. {
        let text = entry::to_json(&poll(fra, ams, round).await);
        sent_bytes += text.len();
        if matches!(ams.share(serde_json::from_str(&text).unwrap()).await.unwrap(), Response::Done) {
            break;
        }
    }
    ams.share(Request::Refreshed { peer: "fra".into(), error: None }).await.unwrap();
    sent_bytes
}

async fn transfer(fra: &Accounts, ams: &Accounts, by_file: bool) {
    if by_file {
        ams.carry_out(import(fra.export().await.unwrap())).await.unwrap();
    } else {
        refresh(fra, ams).await;
    }
}

fn configure(accounts: &Accounts, policy: &str, action: &str) {
    let mut declared = accounts.parts.lock().declared.clone();
    declared.policies.push(PolicySettings { name: policy.into(), document: document(action) });
    declared.groups[0].policies = vec![policy.into()];
    accounts.declare(declared).unwrap();
}

fn may(accounts: &Accounts, user: &str, action: &str) -> bool {
    accounts.now().users.by_name(user).is_some_and(|user| allows(user, action))
}

fn trouble(accounts: &Accounts) -> String {
    accounts.report_problems();
    accounts.objects.problems.accounts().unwrap_or_default()
}

#[tokio::test]
async fn a_user_has_the_permissions_of_its_home_site_whatever_the_names_mean_here() {
    for by_file in [false, true] {
        let (fra, ams) = two().await;
        for (site, action) in [(&fra, "s3:GetObject"), (&ams, "s3:PutObject")] {
            site.carry_out(set_policy("app", document(action))).await.unwrap();
            site.carry_out(AccountRequest::AddGroup { group: "ops".into(), policies: vec!["app".into()] })
                .await
                .unwrap();
            configure(site, "file", action);
        }
        configure(&ams, "diagnostics", "s3:PutObject");
        for policy in ["app", "file", "diagnostics"] {
            fra.carry_out(add_user(policy, &[policy])).await.unwrap();
        }
        for group in ["ops", "team"] {
            let key = GivenKey::default();
            let add = AccountRequest::AddUser { user: group.into(), policies: vec![], groups: vec![group.into()], key };
            fra.carry_out(add).await.unwrap();
        }
        for _ in 0..2 {
            transfer(&fra, &ams, by_file).await;
            for user in ["app", "file", "diagnostics", "ops", "team"] {
                for action in ["s3:GetObject", "s3:PutObject", "admin:ServerInfo"] {
                    assert_eq!(may(&ams, user, action), may(&fra, user, action), "{user} {action}");
                }
            }
        }
        assert!(may(&ams, "team", "s3:GetObject"));
        assert_eq!(trouble(&ams) + &trouble(&fra), "");
    }
}

#[tokio::test]
async fn a_user_whom_an_earlier_release_gave_a_local_group_is_denied_even_after_adoption() {
    let objects = Set::new().start();
    let stored =
        json!({"users": {"eve": {"groups": ["team"], "from": "peer fra"}}, "followed": {"fra": {"id": "first"}}});
    storage::write_document(&objects, stored.to_string()).await;
    let ams = accounts(&objects).await;
    assert!(!may(&ams, "eve", "s3:GetObject") && trouble(&ams).contains("cannot use this site's group team"));
    ams.carry_out(AccountRequest::Follow { peer: "fra".into(), accounts: ManagedAccounts::default() }).await.unwrap();
    assert!(!may(&ams, "eve", "s3:GetObject") && trouble(&ams).contains("team@fra"));
}

#[tokio::test]
async fn a_new_user_gets_only_the_buckets_that_it_owns_at_home() {
    for by_file in [false, true] {
        let (fra, ams) = two().await;
        for (site, bucket, owner) in [(&fra, "orders", "bob"), (&ams, "orders", "bob"), (&ams, "payroll", "eve")] {
            site.objects
                .buckets
                .make_bucket(bucket, Versioning::Enabled, None, Some(owner.into()), None)
                .await
                .unwrap();
        }
        let created_millis = ams.objects.now_millis();
        while ams.objects.now_millis() == created_millis {
            tokio::task::yield_now().await;
        }
        fra.carry_out(add_user("bob", &[])).await.unwrap();
        fra.carry_out(add_user("eve", &[])).await.unwrap();
        transfer(&fra, &ams, by_file).await;
        assert_eq!(Vec::from_iter(ams.owned_buckets(|_| true).await.unwrap().into_keys()), ["bob", "eve(deleted)"]);
    }
}

#[tokio::test]
async fn a_key_of_a_peer_never_displaces_a_local_one_and_both_sites_report_it() {
    let (fra, ams) = two().await;
    for (site, user) in [(&fra, "abe"), (&ams, "zoe")] {
        let key = GivenKey { access_key: Some("same".into()), ..GivenKey::default() };
        site.carry_out(AccountRequest::AddUser { user: user.into(), policies: vec![], groups: vec![], key })
            .await
            .unwrap();
    }
    for (owner, is_reported) in [("zoe", true), ("abe", false)] {
        refresh(&fra, &ams).await;
        refresh(&fra, &ams).await;
        assert_eq!(ams.now().users.by_key("same").unwrap().name, owner);
        assert_eq!([&fra, &ams].map(|site| trouble(site).contains("access key same")), [is_reported; 2]);
        _ = ams.carry_out(remove_user("zoe")).await;
    }
}

#[tokio::test]
async fn revocations_apply_although_the_update_is_refused() {
    let (fra, ams) = two().await;
    create(&fra, many("app", 3)).await;
    transfer(&fra, &ams, true).await;
    for site in [&fra, &ams] {
        site.carry_out(add_user("twice", &[])).await.unwrap();
    }
    revoke_two(&fra).await;
    assert!(refused(&ams, import(fra.export().await.unwrap())).await.contains("nothing was added"));
    assert_eq!(["app-0", "app-1", "app-2"].map(|key| works(&ams, key)), [false, false, true]);
}

async fn revoke_two(accounts: &Accounts) {
    accounts.carry_out(remove_user("app-0")).await.unwrap();
    accounts.carry_out(AccountRequest::DisableKey { access_key: "app-1".into(), disabled: true }).await.unwrap();
}

#[tokio::test]
#[ignore = "release: 32 MiB of accounts"]
async fn revocations_reach_a_full_store() {
    let (fra, ams) = two().await;
    create(&fra, many("app", 3)).await;
    refresh(&fra, &ams).await;
    ams.carry_out(set_policy("filler", padded(ACCOUNTS_CAPACITY_BYTES - 10_000))).await.unwrap();
    fra.carry_out(set_policy("large", padded(20_000))).await.unwrap();
    revoke_two(&fra).await;
    refresh(&fra, &ams).await;
    poll(&fra, &ams, 0).await;
    assert_eq!(["app-0", "app-1", "app-2"].map(|key| works(&ams, key)), [false, false, true]);
    assert!(trouble(&fra).contains("32 MiB") && trouble(&ams).contains("32 MiB"));
    ams.carry_out(AccountRequest::RemovePolicy { policy: "filler".into() }).await.unwrap();
    refresh(&fra, &ams).await;
    assert!(ams.now().users.policy("large").is_some() && trouble(&ams).is_empty());
}

#[tokio::test]
async fn only_differences_travel_and_a_late_response_revives_nobody() {
    let (fra, ams) = two().await;
    create(&fra, many("app", 1_000)).await;
    let first_bytes = refresh(&fra, &ams).await;
    fra.carry_out(AccountRequest::DisableUser { user: "app-1".into(), disabled: true }).await.unwrap();
    fra.carry_out(add_user("bob", &[])).await.unwrap();
    let late = poll(&fra, &ams, 0).await;
    fra.carry_out(remove_user("bob")).await.unwrap();
    assert!(refresh(&fra, &ams).await < first_bytes / 50);
    ams.share(late).await.unwrap();
    assert!(ams.now().users.by_name("bob").is_none() && !works(&ams, "app-1") && works(&ams, "app-999"));
}

#[tokio::test]
async fn a_stale_copy_is_reported_at_both_sites() {
    let (fra, ams) = two().await;
    refresh(&fra, &ams).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();
    ams.share(Request::Refreshed { peer: "fra".into(), error: Some("no route".into()) }).await.unwrap();
    assert!(trouble(&ams).contains("no route") && trouble(&fra).contains("ams is not fetching"));
    refresh(&fra, &ams).await;
    refresh(&fra, &ams).await;
    assert_eq!(trouble(&ams) + &trouble(&fra), "");
}

#[tokio::test]
async fn a_user_whom_the_configuration_blocks_at_home_is_blocked_at_the_peer() {
    let (fra, ams) = two().await;
    create(&fra, many("app", 2)).await;
    refresh(&fra, &ams).await;
    let mut declared = fra.parts.lock().declared.clone();
    declared.users.push(User { disabled: true, ..User::with_key("app-0", PathBuf::new()) });
    fra.declare(declared).unwrap();
    refresh(&fra, &ams).await;
    assert_eq!(["app-0", "app-1"].map(|key| works(&ams, key)), [false, true]);
}

#[tokio::test]
async fn the_removal_of_every_user_reaches_the_peer() {
    let (fra, ams) = two().await;
    create(&fra, many("app", 3)).await;
    refresh(&fra, &ams).await;
    for name in ["app-0", "app-1", "app-2"] {
        assert!(works(&ams, name));
        fra.carry_out(remove_user(name)).await.unwrap();
        refresh(&fra, &ams).await;
        assert!(!works(&ams, name));
    }
}
