//! Tests the stored formats, and that incremental changes agree with a rebuild of everything.
use super::*;
use crate::account::entry::{Entry, Kind};
use proptest::prelude::*;
use std::assert_matches;
use storage_object::system::document::DocumentContent;

pub async fn write_document(objects: &Objects, text: String) {
    let content = DocumentContent { fields: [("text".to_owned(), text)].into(), ..DocumentContent::default() };
    objects.system.put_document("accounts", &content).await.unwrap();
}

async fn head(accounts: &Accounts) -> String {
    accounts.objects.system.document("accounts").await.unwrap().unwrap().content.fields["text"].clone()
}

async fn earlier_release_reads(accounts: &Accounts) -> Result<usize, String> {
    let parsed = serde_json::from_str::<ManagedAccounts>(&head(accounts).await);
    parsed.map(|all| all.users.len()).map_err(|error| error.to_string())
}

fn whole(accounts: &Accounts) -> ManagedAccounts {
    accounts.snapshot().1.whole()
}

#[tokio::test]
async fn a_released_document_stays_readable_for_that_release_until_it_outgrows_it() {
    let set = Set::new();
    write_document(&set.start(), json!(many("old", 400)).to_string()).await;
    let store = accounts(&set.start()).await;
    store.carry_out(add_user("bob", &[])).await.unwrap();
    assert_eq!(earlier_release_reads(&store).await, Ok(401));
    store.carry_out(import(many("new", 2_000))).await.unwrap();
    assert!(earlier_release_reads(&store).await.unwrap_err().contains("needs release 0.2.0"));
    let restarted = accounts(&set.start()).await;
    assert!(whole(&restarted) == whole(&store) && works(&restarted, "old-399") && works(&restarted, "new-1999"));
}

#[tokio::test]
async fn a_change_touches_only_its_own_entries_and_the_log_is_compacted() {
    let set = Set::new();
    let store = accounts(&set.start()).await;
    create(&store, many("app", 300)).await;
    for request in [add_user("bob", &["app-1"]), remove_user("app-7"), set_policy("app-2", document("s3:*"))] {
        assert!(scope::of_request(&store.snapshot().1, &request).len() <= 4, "{request:?}");
        store.carry_out(request).await.unwrap();
    }
    for round in 0..70 {
        store.carry_out(set_policy("large", padded(9_000 + round))).await.unwrap();
        assert!(head(&store).await.len() < 20 << 10);
    }
    store.clean_up(&mut None).await;
    let pages = store.objects.system.documents("account-pages/").await.unwrap();
    assert!(pages.len() < 10, "{} pages", pages.len());
    let restarted = accounts(&set.start()).await;
    assert!(whole(&restarted) == whole(&store) && !works(&restarted, "app-7"));
}

#[tokio::test]
async fn a_crash_at_any_point_keeps_all_of_a_change_or_none() {
    let mut outcomes = std::collections::BTreeSet::new();
    for calls in 0.. {
        let set = Set::new();
        accounts(&set.start()).await.carry_out(import(many("old", 2))).await.unwrap();
        let mut larger = many("new", 2);
        larger.policies.entry("large".into()).or_default().document = padded(40_000);
        let dying = Accounts::new(set.start_with(calls), Declaration::default());
        let is_acknowledged = dying.carry_out(import(larger)).await.is_ok();
        let restarted = accounts(&set.start()).await;
        restarted.clean_up(&mut None).await;
        let restarted = accounts(&set.start()).await;
        let is_applied = works(&restarted, "new-1");
        assert!(is_applied != works(&restarted, "old-1") && (is_applied || !is_acknowledged), "{calls} calls");
        outcomes.insert(is_applied);
        if is_acknowledged {
            break;
        }
    }
    assert_eq!(outcomes.len(), 2);
}

#[tokio::test]
async fn pages_do_not_depend_on_the_master_key_of_their_time() {
    let set = Set::new();
    let dir = tempfile::tempdir().unwrap();
    let with_keys = async |names: &[&str]| {
        let file = dir.path().join("keys");
        let lines = names.iter().map(|name| format!("{name}:{name}{}=\n", "A".repeat(40)));
        tokio::fs::write(&file, lines.collect::<String>()).await.unwrap();
        let objects = set.start();
        objects.keys().set_file(file);
        objects.encryptor.read_master_keys().await.unwrap();
        accounts(&objects).await
    };
    create(&with_keys(&["old"]).await, many("app", 300)).await;
    with_keys(&["old", "new"]).await.carry_out(add_user("bob", &[])).await.unwrap();
    assert!(works(&with_keys(&["new"]).await, "app-299"));
}

const NAMES: [&str; 5] = ["a", "b", "c", "ann", "team"];

fn request(kind: u8, [x, y]: [&str; 2], flag: bool) -> AccountRequest {
    use AccountRequest::*;
    let key = GivenKey { access_key: Some(y.into()), ..GivenKey::default() };
    let (policies, groups) = if flag { (vec![y.to_owned()], vec![]) } else { (vec![], vec![y.to_owned()]) };
    let theirs = json!({"id": if kind == 13 { "lost" } else { "first" }, "policies": {x: {"document": document("s3:PutObject")}},
        "users": {x: {"policies": policies, "groups": groups, "keys": [{"access_key": y, "secret_key": SECRET}]}}});
    let accounts = serde_json::from_value(theirs).unwrap();
    match kind {
        0 | 1 => AddUser { user: x.into(), policies: vec![], groups: vec![], key },
        2 => remove_user(x),
        3 => DisableUser { user: x.into(), disabled: flag },
        4 => set_policy(x, document(if flag { "s3:*" } else { "s3:GetObject" })),
        5 => RemovePolicy { policy: x.into() },
        6 => AddGroup { group: x.into(), policies },
        7 => Attach { to: Holder::User(x.into()), policies, groups },
        8 => Attach { to: Holder::Group(x.into()), policies, groups },
        9 => AddKey { user: x.into(), key },
        10 => RemoveKey { access_key: x.into() },
        11 => DisableKey { access_key: x.into(), disabled: flag },
        12 | 13 => Follow { peer: "fra".into(), accounts },
        14 => import(accounts),
        _ => Replace { from: RESOURCE_SOURCE.into(), accounts, kept: Some(vec![]) },
    }
}

async fn check_history(steps: Vec<(u8, [usize; 2], bool)>) {
    let objects = Set::new().start();
    let store = accounts(&objects).await;
    let view = |roster: Arc<Roster>| {
        let of =
            |name| (roster.secret(name, 0), roster.users.by_key(name).cloned(), roster.users.by_name(name).cloned());
        (NAMES.map(of), roster.misfits.clone(), roster.recreated.clone())
    };
    for (kind, names, flag) in steps {
        let result = store.carry_out(request(kind, names.map(|index| NAMES[index]), flag)).await;
        assert_matches!(result, Ok(_) | Err(Error::Invalid(_)));
        assert_eq!(view(store.now()), view(accounts(&objects).await.now()));
        let (_, table) = store.snapshot();
        for (id, entry) in table.iter().filter(|(id, _)| id.kind == Kind::User && id.name != "ann") {
            if source::Source::of(Entry::source(entry)) == source::Source::OtherSite {
                let user = store.now().users.by_name(&id.name).cloned().unwrap_or_default();
                assert!(!allows(&user, "s3:GetObject"), "{id} has a local permission");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    #[ignore = "slow"]
    fn the_updated_roster_equals_that_after_a_restart(
        steps in prop::collection::vec((0..16u8, [0..5usize, 0..5usize], any::<bool>()), 80)
    ) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(check_history(steps));
    }
}

#[tokio::test]
async fn cleaning_up_with_an_outdated_head_keeps_the_pages_of_later_changes() {
    let set = Set::new();
    let store = accounts(&set.start()).await;
    store.carry_out(set_policy("first", padded(40_000))).await.unwrap();
    let outdated = store.parts.lock().made.clone().unwrap();
    store.carry_out(set_policy("second", padded(9_000))).await.unwrap();
    outdated.delete_unused_pages(&store.objects).await.unwrap();
    assert!(whole(&accounts(&set.start()).await) == whole(&store));
}
