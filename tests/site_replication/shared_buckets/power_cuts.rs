//! What a store has confirmed to a client or a peer survives a power cut: settings, deletions, revocations and roles.
use super::stores::{BUCKET, Store, exchange, policy};
use std::assert_matches;
use std::collections::BTreeSet;
use storage_object::DocumentKind::Policy;
use storage_object::Error;
use storage_object::site_roles::{Consent, Event, Group, Patterns, Plan, Request, Role};
use storage_services::account::{AccountRequest, members, sharing};

async fn stores() -> [Store; 3] {
    [Store::simulated("fra").await, Store::simulated("ams").await, Store::simulated("waw").await]
}

#[tokio::test]
async fn a_setting_and_a_deletion_outlast_the_cut_and_an_outdated_peer() {
    let [mut fra, mut ams, waw] = stores().await;
    fra.create().await;
    fra.set(Policy, Some(policy("Allow", "*"))).await;
    exchange(&fra, &ams).await;
    exchange(&fra, &waw).await;
    fra.set(Policy, Some(policy("Deny", "*"))).await;
    fra.cut_power().await;
    assert!(fra.status(&ams).await.buckets[BUCKET].binding.is_some(), "the link starts without the peer");
    assert!(fra.cleared(&ams).await.is_none(), "objects wait for the policy");
    exchange(&fra, &ams).await;
    assert!(fra.cleared(&ams).await.is_some());
    ams.cut_power().await;
    exchange(&waw, &ams).await;
    for store in [&ams, &waw] {
        assert!(store.get(Policy).await.contains("Deny"), "at {}", store.name);
    }

    fra.objects.bucket_admin.delete_bucket(BUCKET).await.unwrap();
    fra.cut_power().await;
    exchange(&ams, &fra).await;
    ams.cut_power().await;
    exchange(&waw, &ams).await;
    for store in [&fra, &ams, &waw] {
        assert_matches!(
            store.objects.buckets.bucket_to_read(BUCKET).await,
            Err(Error::NoSuchBucket(_)),
            "at {}",
            store.name
        );
    }
}

async fn ask(store: &Store, request: members::Request) -> members::Response {
    let response = Box::pin(store.node.accounts().share(sharing::Request::Members(request))).await.unwrap();
    let sharing::Response::Members(response) = response else { panic!("expected an answer about members") };
    response
}

/// Merges the accounts of one store into the other, and returns whether that then has the key of `ann`.
async fn pull(from: &Store, to: &Store) -> bool {
    use members::Request::{Begin, Give, Take};
    use members::Response::{Done, Poll, Update};
    let begun = ask(to, Begin { member: from.name.into(), round: 0, waits: false }).await;
    let Poll(poll) = begun else { panic!("{begun:?}") };
    let given = ask(from, Give { member: to.name.into(), poll }).await;
    let Update(update) = given else { panic!("{given:?}") };
    assert_matches!(ask(to, Take { member: from.name.into(), update }).await, Done);
    let accounts = Box::pin(to.node.accounts().carry_out(AccountRequest::List)).await.unwrap();
    serde_json::to_string(&accounts).unwrap().contains("key-of-ann")
}

#[tokio::test]
async fn a_revocation_outlasts_the_cut_and_an_outdated_peer() {
    let all = stores().await;
    for store in &all {
        let sources = BTreeSet::from_iter(all.iter().map(|it| it.name.to_owned()).filter(|it| it != store.name));
        ask(store, members::Request::Configure { targets: sources.clone(), sources }).await;
    }
    let [mut fra, mut ams, waw] = all;
    fra.add_user("ann", "first").await;
    fra.cut_power().await;
    assert!(pull(&fra, &ams).await && pull(&fra, &waw).await);
    fra.remove_user("ann").await;
    fra.cut_power().await;
    assert!(!pull(&ams, &fra).await);
    assert!(!pull(&fra, &ams).await);
    ams.cut_power().await;
    assert!(!pull(&waw, &ams).await);
    assert!(!pull(&ams, &waw).await);
}

/// Applies an event, cuts the power, and checks that the store still has the state with which it answered.
async fn step(store: &mut Store, event: Event) -> Group {
    let answered =
        store.objects.coordinator.site_roles.execute(Request::Step { group: "site".into(), event }).await.unwrap();
    store.cut_power().await;
    let (kept, _) =
        store.objects.coordinator.site_roles.execute(Request::List).await.unwrap().remove("site").expect("the group");
    assert_eq!(kept, answered["site"].0, "at {}", store.name);
    kept
}

#[tokio::test]
async fn a_switch_ends_although_the_power_is_cut_after_each_step() {
    let [mut fra, mut ams, _] = stores().await;
    for (store, peer) in [(&mut fra, "ams"), (&mut ams, "fra")] {
        let buckets = Patterns { include: ["*".to_owned()].into(), ..Patterns::default() };
        let consent = Consent { peers: [peer.to_owned()].into(), buckets };
        step(store, Event::Configure { consent, is_new: true, loss: 0 }).await;
    }
    let plan = Plan { to: Some("ams".into()), timeout_millis: 60_000, ..Plan::default() };
    let mut own = step(&mut fra, Event::Start(plan)).await;
    for role in [Role::Leaving, Role::Standby] {
        let theirs = step(&mut ams, Event::Hear(Box::new(own.clone()))).await;
        let ready = [own, theirs].map(|group| (group.site, group.switch.expect("the switch"))).into();
        own = step(&mut fra, Event::Votes { ready, waits_for: None }).await;
        assert_eq!(fra.objects.coordinator.site_roles.role(Some(BUCKET)).await.unwrap(), role);
    }
    assert_eq!(step(&mut ams, Event::Hear(Box::new(own))).await.term.active.as_deref(), Some("ams"));
}
