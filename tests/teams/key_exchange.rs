//! Teams' keys between stores whose messages and clocks the test controls.
use serde_json::{Value as Json, json};
use std::path::Path;
use std::sync::Arc;
use storage_core::clock::{Clock, ManualClock};
use storage_core::team_buckets::{self, Claim, ClaimId};
use storage_drive::Drive;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_services::account::grants::{Applied, Class, Desired, Level, Login, Refusal, Request, Response, Wanted};
use storage_services::account::{AccountRequest, GivenKey, NewKey, Secret, sharing};
use storage_services::config::Settings;
use storage_test_support::memory::MemoryDrive;
use tokio::time::Instant;

const APP: &str = "ml/app";
const HOUR_MILLIS: u64 = 3_600_000;

struct Store {
    name: &'static str,
    node: StoreNode,
    clock: Arc<ManualClock>,
    desired: Desired,
    drive: Arc<MemoryDrive>,
    dir: tempfile::TempDir,
}

fn start(name: &str, drive: Arc<MemoryDrive>, clock: Arc<ManualClock>, dir: &Path) -> StoreNode {
    let settings = Settings::new(vec![dir.join("drive")], ([127, 0, 0, 1], 0).into());
    StoreNode::over(vec![drive as Arc<dyn Drive>], 0, &settings, Default::default(), clock, Origin::new(name))
}

fn wanted(buckets: &[&str], login: Login) -> Option<Wanted> {
    let buckets = buckets.iter().map(|name| (name.to_string(), Level::ReadWrite)).collect();
    Some(Wanted { uid: "first".into(), buckets, login, overlap_millis: HOUR_MILLIS })
}

fn own(access_key: &str) -> Login {
    Login::Own { access_key: access_key.into(), secret_key: Secret("the secret of a team".into()) }
}

impl Store {
    /// Opens a store with the classes `shared` and `local`, in each of which the namespace `ml` has a bucket.
    async fn open(name: &'static str) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let drive = Arc::new(MemoryDrive::new(0));
        let clock = Arc::new(ManualClock::at(1_800_000_000_000));
        let node = start(name, drive.clone(), clock.clone(), dir.path());
        let local = Class { namespaces: vec!["ml*".into()], ..Class::default() };
        let peers = ["fra", "ams", "waw"].into_iter().filter(|peer| *peer != name).map(String::from).collect();
        let classes = [("shared".into(), Class { peers, ..local.clone() }), ("local".into(), local)].into();
        let store = Store { name, node, clock, desired: Desired { classes, ..Desired::default() }, drive, dir };
        store.bind(&["ml".into()]).await;
        store.apply().await;
        store
    }

    /// Starts the store again with only what its drive had synced, and has it read its accounts.
    async fn cut_power(&mut self) {
        self.drive = Arc::new(self.drive.crash());
        self.advance(1_000);
        self.node = start(self.name, self.drive.clone(), self.clock.clone(), self.dir.path());
        self.node.accounts().carry_out(AccountRequest::List).await.unwrap();
    }

    async fn bind(&self, namespaces: &[String]) {
        let claim = |namespace: &String, class: &str| Claim {
            id: ClaimId { namespace: namespace.clone(), name: class.into() },
            class: class.into(),
            bucket: format!("{namespace}-{class}"),
            may_create: true,
            ..Claim::default()
        };
        let claims = namespaces.iter().flat_map(|it| [claim(it, "shared"), claim(it, "local")]).collect();
        let request = team_buckets::Request::Apply { claims, kept: Default::default(), private: Default::default() };
        let response = self.node.provisioner().team_buckets(request).await.unwrap();
        assert!(response.outcomes.iter().all(Result::is_ok), "{response:?}");
    }

    async fn ask(&self, request: Request) -> Response {
        let response = self.node.accounts().share(sharing::Request::Grants(request)).await.unwrap();
        let sharing::Response::Grants(response) = response else { panic!("{response:?}") };
        response
    }

    async fn apply(&self) -> Applied {
        let Response::Applied(applied) = self.ask(Request::Apply(self.desired.clone())).await else { panic!() };
        applied
    }

    async fn set(&mut self, resource: &str, wanted: Option<Wanted>) -> Result<NewKey, Refusal> {
        self.desired.accesses.insert(resource.into(), wanted);
        let granted = self.apply().await.accesses.remove(resource).unwrap();
        granted.refusal.map_or_else(|| Ok(granted.key.unwrap()), Err)
    }

    async fn issue(&mut self, serial: u64) -> NewKey {
        self.set(APP, wanted(&["ml-shared"], Login::Generated { serial })).await.unwrap()
    }

    async fn message_for(&self, peer: &Store) -> Json {
        let Response::Message(message) = self.ask(Request::Next { peer: peer.name.into() }).await else { panic!() };
        json!(message)
    }

    async fn answer(&self, peer: &str, message: Json) -> Response {
        self.ask(Request::Answer { peer: peer.into(), message: serde_json::from_value(message).unwrap() }).await
    }

    async fn send_to(&self, peer: &Store) {
        for _ in 0..20 {
            let Response::Receipt(receipt) = peer.answer(self.name, self.message_for(peer).await).await else { return };
            self.ask(Request::Take { peer: peer.name.into(), receipt }).await;
        }
        panic!("the exchange does not end: {}", self.message_for(peer).await);
    }

    fn accepts(&self, key: &NewKey) -> bool {
        self.node.accounts().now().secret(&key.access_key, self.clock.now_millis()).as_ref() == Some(&key.secret_key.0)
    }

    fn advance(&self, millis: u64) {
        self.clock.set(self.clock.now_millis() + millis);
    }

    async fn revoke(&self, key: &NewKey) {
        self.node.accounts().carry_out(AccountRequest::RemoveKey { access_key: key.access_key.clone() }).await.unwrap();
    }
}

#[tokio::test]
async fn a_replaced_key_ends_on_time_and_never_returns() {
    let (mut fra, ams) = (Store::open("fra").await, Store::open("ams").await);
    fra.send_to(&ams).await;
    let first = fra.issue(0).await;
    let delayed = fra.message_for(&ams).await;
    ams.answer("fra", delayed.clone()).await;
    assert!(fra.apply().await.accesses[APP].pending_peers.contains_key("ams"), "the receipt was lost");
    let second = fra.issue(1).await;
    fra.send_to(&ams).await;
    let applied = fra.apply().await;
    assert_eq!(Vec::from_iter(applied.accesses[APP].pending_peers.keys()), ["waw"]);
    fra.send_to(&ams).await;
    assert_eq!(fra.apply().await, applied, "a repetition changes neither the key nor the revision");

    ams.answer("fra", delayed).await;
    for store in [&fra, &ams] {
        store.advance(HOUR_MILLIS - 1);
        assert!(store.accepts(&first));
        store.advance(1);
        assert!(!store.accepts(&first) && store.accepts(&second));
    }
    let reverted = fra.issue(0).await;
    let recreated = fra.desired.accesses[APP].clone().map(|it| Wanted { uid: "second".into(), ..it });
    let recreated = fra.set(APP, recreated).await.unwrap();
    fra.send_to(&ams).await;
    for store in [&fra, &ams] {
        assert_eq!([&first, &second, &reverted, &recreated].map(|key| store.accepts(key)), [false, false, false, true]);
    }

    fra.desired = Desired { keeps_other_classes: true, kept_namespaces: ["ml".into()].into(), ..Desired::default() };
    fra.apply().await;
    assert!(fra.accepts(&recreated), "unreadable resources revoke nothing");
    fra.desired = Desired::default();
    assert!(fra.apply().await.peers.contains("ams"), "a former peer must still hear of the revocation");
    fra.send_to(&ams).await;
    assert!(!fra.accepts(&recreated) && !ams.accepts(&recreated));
    assert!(!fra.apply().await.peers.contains("ams"));
}

#[tokio::test]
async fn a_key_outlives_its_class_but_not_the_removal_of_its_namespace() {
    let (mut fra, ams) = (Store::open("fra").await, Store::open("ams").await);
    let key = fra.issue(0).await;
    let classes = std::mem::take(&mut fra.desired.classes);
    assert!(fra.apply().await.accesses[APP].buckets.is_empty());
    fra.cut_power().await;
    fra.desired.classes = classes.clone();
    assert_eq!(fra.issue(0).await, key);
    fra.send_to(&ams).await;
    assert!(ams.accepts(&key));

    fra.desired.classes.values_mut().for_each(|class| class.namespaces.clear());
    fra.apply().await;
    fra.desired.classes = classes;
    assert!(fra.issue(0).await != key && !fra.accepts(&key));
}

#[tokio::test]
async fn a_peer_gets_and_gives_nothing_outside_the_class() {
    let (mut fra, ams) = (Store::open("fra").await, Store::open("ams").await);
    fra.send_to(&ams).await;
    let login = Login::Generated { serial: 0 };
    fra.set("ml/private", wanted(&["ml-local"], login.clone())).await.unwrap();
    assert_eq!(fra.set("ml/both", wanted(&["ml-local", "ml-shared"], login.clone())).await, Err(Refusal::MixedClasses));
    assert_eq!(fra.set("ml2/app", wanted(&["ml-shared"], login.clone())).await, Err(Refusal::BucketNotReady));
    assert_eq!(fra.message_for(&ams).await["changes"], json!([]));

    let key = fra.issue(0).await;
    let message = fra.message_for(&ams).await;
    let before = ams.apply().await;
    for (valid, invalid) in [
        ("\"ml-shared\"", "\"*\""),
        ("\"shared\"", "\"local\""),
        ("\"ml", "\"finance"),
        ("ml/app", "ml2/app"),
        ("ml/app", "ml/app@waw"),
        ("\"ISTB", "\"ISTS"),
        (key.secret_key.0.as_str(), ""),
    ] {
        ams.answer("fra", serde_json::from_str(&message.to_string().replace(valid, invalid)).unwrap()).await;
        assert_eq!(ams.apply().await, before, "{invalid}");
    }
    let Response::Receipt(receipt) = ams.answer("lis", message.clone()).await else { panic!() };
    ams.answer("lis", json!({"base": json!(receipt)["digest"], "changes": message["changes"]})).await;
    assert!(!ams.accepts(&key), "no class lists lis");
    ams.answer("fra", message).await;
    assert!(ams.accepts(&key));
    fra.set(APP, wanted(&["ml-local"], login)).await.unwrap();
    assert!(!fra.accepts(&key), "a key that the peer knows must not move to another class");
}

#[tokio::test]
async fn a_key_of_the_team_displaces_nobody_and_stays_revoked() {
    let (mut fra, mut ams) = (Store::open("fra").await, Store::open("ams").await);
    let key = GivenKey { access_key: Some("ann".into()), ..GivenKey::default() };
    let add = AccountRequest::AddUser { user: "ann".into(), policies: vec![], groups: vec![], key };
    let ann = ams.node.accounts().carry_out(add).await.unwrap().key.unwrap();
    let with = |login| wanted(&["ml-shared"], login);
    assert_eq!(ams.set(APP, with(own("ann"))).await, Err(Refusal::KeyInUse));
    assert_eq!(ams.set(APP, with(own("ISTBCHOSEN"))).await, Err(Refusal::InvalidKey));
    assert_eq!(ams.set(APP, with(Login::ServiceAccount("pod".into()))).await, Err(Refusal::NoWebIdentity));
    fra.set(APP, with(own("ann"))).await.unwrap();
    fra.send_to(&ams).await;
    assert!(ams.accepts(&ann));
    assert!(fra.apply().await.accesses[APP].pending_peers["ams"].contains("another secret"));

    let key = fra.set(APP, with(own("ours"))).await.unwrap();
    fra.send_to(&ams).await;
    ams.set(APP, with(own("ours"))).await.unwrap();
    assert_eq!(ams.set("ml/other", with(own("ours"))).await, Err(Refusal::KeyInUse));
    assert_eq!(fra.set(APP, with(Login::Unchanged)).await, Err(Refusal::KeyNotReadable));
    assert!(fra.accepts(&key) && ams.accepts(&key) && ams.node.accounts().now().misfits.is_empty());
    ams.revoke(&key).await;
    fra.send_to(&ams).await;
    assert_eq!(fra.set(APP, with(own("ours"))).await, Err(Refusal::KeyRevoked));
    assert!(!fra.accepts(&key) && !ams.accepts(&key));
}

#[tokio::test]
async fn the_keys_of_a_lost_site_last_until_they_are_revoked_or_replaced() {
    let (mut fra, ams, waw) = (Store::open("fra").await, Store::open("ams").await, Store::open("waw").await);
    let key = fra.issue(0).await;
    let leaked = fra.set("ml/leaked", wanted(&["ml-shared"], Login::Generated { serial: 0 })).await.unwrap();
    fra.send_to(&ams).await;
    fra.send_to(&waw).await;
    let mut rebuilt = Store::open("fra").await;
    rebuilt.send_to(&ams).await;
    assert!(ams.accepts(&key) && waw.accepts(&leaked));
    ams.revoke(&leaked).await;
    waw.send_to(&ams).await;
    assert!(!waw.accepts(&leaked) && waw.accepts(&key));

    let successor = rebuilt.issue(0).await;
    rebuilt.send_to(&ams).await;
    assert!(ams.accepts(&key));
    ams.advance(24 * HOUR_MILLIS);
    assert!(!ams.accepts(&key) && ams.accepts(&successor));
}

#[tokio::test]
#[ignore = "release: it issues a thousand keys"]
async fn a_thousand_keys_reach_a_peer_and_a_namespace_has_a_limit() {
    let (mut fra, ams) = (Store::open("fra").await, Store::open("ams").await);
    let namespaces = Vec::from_iter((0..5).map(|number| format!("ml{number}")));
    fra.bind(&namespaces).await;
    for namespace in &namespaces {
        let access = wanted(&[format!("{namespace}-shared").as_str()], Login::Generated { serial: 0 });
        fra.desired.accesses.extend((0..201).map(|number| (format!("{namespace}/app{number}"), access.clone())));
    }
    let began = Instant::now();
    let applied = fra.apply().await;
    let issued = began.elapsed();
    fra.send_to(&ams).await;
    let sent = began.elapsed();
    assert_eq!(fra.apply().await.revision, applied.revision);
    eprintln!("issuing took {issued:?}, sending {:?} and repeating {:?}", sent - issued, began.elapsed() - sent);
    assert_eq!(applied.accesses.values().flat_map(|it| &it.key).filter(|key| ams.accepts(key)).count(), 1_000);
    assert_eq!(applied.accesses.values().filter(|it| it.refusal == Some(Refusal::TooManyAccesses)).count(), 5);
}

#[tokio::test]
async fn a_key_and_its_revocation_outlast_a_power_cut_at_both_sites() {
    let (mut fra, mut ams) = (Store::open("fra").await, Store::open("ams").await);
    let key = fra.issue(0).await;
    fra.cut_power().await;
    assert!(fra.accepts(&key));
    assert_eq!(fra.issue(0).await.access_key, key.access_key);
    fra.send_to(&ams).await;
    ams.cut_power().await;
    assert!(ams.accepts(&key));

    ams.apply().await;
    fra.desired.accesses.clear();
    fra.apply().await;
    fra.cut_power().await;
    assert!(!fra.accepts(&key));
    fra.apply().await;
    fra.send_to(&ams).await;
    ams.cut_power().await;
    assert!(!ams.accepts(&key));
}
