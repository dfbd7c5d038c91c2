//! Revoking access ends listeners and inventories, and a recreated user inherits nothing.
use crate::client::{Call, SECRET_KEY, Store, settings};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::Objects;
use storage_s3::InventoryWriter;
use storage_services::account::{AccountRequest, Accounts, GivenKey, Holder, Secret};
use storage_services::config::{PolicySettings, Settings, User};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(30);

/// The system clock, plus an offset in milliseconds.
#[derive(Default)]
struct OffsetClock(AtomicU64);

impl Clock for OffsetClock {
    fn now_millis(&self) -> u64 {
        SystemClock.now_millis() + self.0.load(Relaxed)
    }
}

/// A running store with the bucket `box`, and the handles that its administrator has.
struct Fixture {
    store: Store,
    accounts: Arc<Accounts>,
    objects: Objects,
    inventories: InventoryWriter,
    clock: Arc<OffsetClock>,
}

impl Fixture {
    async fn start() -> Fixture {
        Fixture::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut Settings)) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        (0..4).for_each(|i| std::fs::create_dir(dir.path().join(format!("drive{i}"))).unwrap());
        let fixture = Fixture::open(dir, change).await;
        fixture.store.put("/box", b"").await;
        fixture
    }

    async fn open(dir: TempDir, change: impl FnOnce(&mut Settings)) -> Fixture {
        let (mut settings, clock) = (settings(&dir), Arc::new(OffsetClock::default()));
        let policy = |(name, action, resource): (&str, &str, &str)| PolicySettings {
            name: name.into(),
            document: json!({"Statement": {"Effect": "Allow", "Action": action, "Resource": format!("arn:aws:s3:::{resource}")}}),
        };
        let policies = [
            ("list", "s3:ListBucket", "box*"),
            ("names", "s3:ListAllMyBuckets", "*"),
            ("create", "s3:CreateBucket", "*"),
        ];
        settings.policies.extend(policies.map(policy));
        change(&mut settings);
        let node = StoreNode::open(&settings, clock.clone(), Origin::new("here")).await.unwrap();
        let (accounts, objects, inventories) = (node.accounts(), node.objects(), node.inventory_writer());
        Fixture { store: Store::serve(dir, node).await, accounts, objects, inventories, clock }
    }

    async fn restart(self, change: impl FnOnce(&mut Settings)) -> Fixture {
        let Fixture { store, .. } = self;
        Fixture::open(store.stop().await, change).await
    }

    async fn administer(&self, request: AccountRequest) {
        self.accounts.carry_out(request).await.unwrap();
    }

    /// Adds a user whose access key is its name.
    async fn add(&self, user: &str, policies: &[&str]) {
        let (policies, key) = (names(policies), key(user, SECRET_KEY));
        self.administer(AccountRequest::AddUser { user: user.into(), policies, groups: Vec::new(), key }).await;
    }

    async fn recreate(&self, user: &str, policies: &[&str]) {
        self.administer(AccountRequest::RemoveUser { user: user.into() }).await;
        self.add(user, policies).await;
    }

    async fn status(&self, user: &str, path: &str) -> u16 {
        self.store.call(Call::new("GET", path).by(user)).await.status
    }

    async fn set_policy(&self, bucket: &str, statement: Value) {
        let text = json!({"Version": "2012-10-17", "Statement": statement}).to_string();
        self.store.call(Call::new("PUT", bucket).query("policy", "").body(text.as_bytes())).await.expect(204);
    }

    /// Signs a request with temporary credentials of `user` that last 15 minutes.
    async fn in_session(&self, user: &str, mut call: Call) -> Call {
        let session = self.accounts.begin_session(user, 900, None).await.unwrap();
        call.secret_key = session.secret_key.0;
        call.by(&session.access_key).header("x-amz-security-token", &session.token)
    }

    async fn listen(&self, call: Call) -> Listener {
        let mut stream = TcpStream::connect(self.store.addr).await.unwrap();
        stream.write_all(&call.sign(self.store.addr)).await.unwrap();
        let mut lines = BufReader::new(stream).lines();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
        Listener(lines)
    }
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn key(access_key: &str, secret: &str) -> GivenKey {
    GivenKey { access_key: Some(access_key.into()), secret_key: Some(Secret(secret.into())), ends_millis: None }
}

fn detach(user: &str, policy: &str) -> AccountRequest {
    AccountRequest::Detach { from: Holder::User(user.into()), policies: names(&[policy]), groups: Vec::new() }
}

fn events(path: &str) -> Call {
    Call::new("GET", path).query("events", "s3:ObjectCreated:*")
}

struct Listener(Lines<BufReader<TcpStream>>);

impl Listener {
    /// `BUCKET/KEY` of the next event, or `None` once the store has closed the connection.
    async fn next(&mut self) -> Option<String> {
        let event = async {
            while let Some(line) = self.0.next_line().await.unwrap() {
                if line.starts_with('{') {
                    let s3 = &serde_json::from_str::<Value>(&line).unwrap()["Records"][0]["s3"];
                    return Some(format!("{}/{}", s3["bucket"]["name"].as_str()?, s3["object"]["key"].as_str()?));
                }
            }
            None
        };
        timeout(DEADLINE, event).await.expect("an event arrives or the connection closes")
    }
}

#[tokio::test]
async fn a_listener_ends_with_its_access_and_receives_nothing_more() {
    let fixture = Fixture::start().await;
    let users = ["disabled", "removed", "recreated", "detached", "keyless", "rekeyed", "denied"];
    let mut revoked = Vec::new();
    for user in users {
        fixture.add(user, &["list"]).await;
        revoked.push((user, fixture.listen(events("/box").by(user)).await));
    }
    fixture.add("kept", &["list"]).await;
    let mut kept = fixture.listen(events("/box").by("kept")).await;
    revoked.push(("expired", fixture.listen(fixture.in_session("kept", events("/box")).await).await));
    revoked.push(("whole store", fixture.listen(events("/").by("disabled")).await));
    // The condition is evaluated although no policy applied to this administrator when the listener started.
    revoked.push(("administrator", fixture.listen(events("/box").by("plain")).await));
    fixture.store.put("/box/before", b"").await;
    for (case, listener) in &mut revoked {
        assert_eq!(listener.next().await.as_deref(), Some("box/before"), "{case}");
    }

    fixture.administer(AccountRequest::DisableUser { user: "disabled".into(), disabled: true }).await;
    fixture.administer(AccountRequest::RemoveUser { user: "removed".into() }).await;
    fixture.recreate("recreated", &["list"]).await;
    fixture.administer(detach("detached", "list")).await;
    for user in ["keyless", "rekeyed"] {
        fixture.administer(AccountRequest::RemoveKey { access_key: user.into() }).await;
    }
    fixture.administer(AccountRequest::AddKey { user: "rekeyed".into(), key: key("rekeyed", "another secret") }).await;
    let deny = json!({"Effect": "Deny", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::box",
        "Principal": {"AWS": ["arn:aws:iam:::user/denied", "arn:aws:iam:::user/plain"]},
        "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}});
    fixture.set_policy("/box", deny).await;
    fixture.clock.0.store(901_000, Relaxed);
    fixture.store.put("/box/after", b"").await;

    assert_eq!([kept.next().await.unwrap(), kept.next().await.unwrap()], ["box/before", "box/after"]);
    for (case, listener) in &mut revoked {
        assert_eq!(listener.next().await, None, "{case}");
    }
}

#[tokio::test]
async fn a_listener_to_the_whole_store_receives_only_buckets_that_it_may_list() {
    let check = async |domains: &[&str]| {
        let fixture = Fixture::with(|settings| settings.s3_domains = names(domains)).await;
        fixture.store.put("/private", b"").await;
        fixture.add("bob", &["names", "list"]).await;
        let mut listener = fixture.listen(events("/").by("bob").header("host", "s3.example")).await;
        for path in ["/private/a", "/box/b"] {
            fixture.store.put(path, b"").await;
        }
        assert_eq!(listener.next().await.as_deref(), Some("box/b"));
        for path in ["/private-too", "/private-too/c", "/box-new", "/box-new/d"] {
            fixture.store.put(path, b"").await;
        }
        assert_eq!(listener.next().await.as_deref(), Some("box-new/d"), "a bucket created later is followed");
        fixture.store.send(&events("/").unsigned(fixture.store.addr)).await.error(403, "AccessDenied");
        fixture.store.call(events("/").header("host", "box.unknown.example")).await.error(400, "InvalidRequest");
    };
    tokio::join!(check(&[]), check(&["s3.example"]));
}

#[tokio::test]
async fn permission_to_list_one_level_does_not_allow_listening() {
    let fixture = Fixture::start().await;
    fixture.add("bob", &[]).await;
    let allow = json!({"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam:::user/bob"}, "Action": "s3:ListBucket",
        "Resource": "arn:aws:s3:::box", "Condition": {"StringEquals": {"s3:delimiter": "/"}}});
    fixture.set_policy("/box", allow).await;
    fixture.store.call(Call::new("GET", "/box").query("delimiter", "/").by("bob")).await.expect(200);
    let refused = fixture.store.call(events("/box").query("delimiter", "/").by("bob"));
    timeout(DEADLINE, refused).await.unwrap().error(403, "AccessDenied");
}

#[tokio::test]
async fn a_listener_receives_plain_keys() {
    let fixture = Fixture::start().await;
    let mut listener = fixture.listen(events("/box")).await;
    for key in ["a b.csv", "dt=1.csv", "ü.txt", "a%2Fb", "a+b/c"] {
        fixture.store.put(&format!("/box/{key}"), b"").await;
        assert_eq!(listener.next().await, Some(format!("box/{key}")));
    }
}

#[tokio::test]
async fn temporary_credentials_end_with_the_key_they_came_from() {
    let fixture = Fixture::start().await;
    fixture.add("bob", &["list"]).await;
    for secret in ["another secret", "another secret"] {
        let list = fixture.in_session("bob", Call::new("GET", "/box")).await;
        fixture.store.call(list.clone()).await.expect(200);
        fixture.administer(AccountRequest::RemoveKey { access_key: "bob".into() }).await;
        fixture.administer(AccountRequest::AddKey { user: "bob".into(), key: key("bob", secret) }).await;
        fixture.store.call(list).await.error(403, "AccessDenied");
    }
    let list = fixture.in_session("plain", Call::new("GET", "/box")).await;
    let fixture = fixture.restart(|_| {}).await;
    fixture.store.call(list.clone()).await.expect(200);
    let fixture = fixture.restart(|settings| replace_secret(&mut settings.users[1])).await;
    fixture.store.call(list).await.error(403, "AccessDenied");
}

const NEW_SECRET: &str = "the secret of somebody else";

fn replace_secret(user: &mut User) {
    let file = &mut user.keys[0].secret_key_file;
    file.set_file_name("new-secret");
    std::fs::write(file, NEW_SECRET).unwrap();
}

#[tokio::test]
async fn a_recreated_user_inherits_nothing_until_an_administrator_says_so() {
    let fixture = Fixture::start().await;
    let store = &fixture.store;
    fixture.add("bob", &["create"]).await;
    store.call(Call::new("PUT", "/owned").by("bob")).await.expect(200);
    let shared = Call::new("PUT", "/shared").header("x-amz-object-ownership", "ObjectWriter");
    store.call(shared.header("x-amz-grant-full-control", "id=bob")).await.expect(200);
    store.call(Call::new("PUT", "/shared/written").by("bob")).await.expect(200);
    let grant = |path: &str| Call::new("PUT", path).header("x-amz-grant-read", "id=bob");
    store.call(grant("/shared/granted")).await.expect(200);
    let allow = json!({"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam:::user/bob"}, "Action": "s3:ListBucket",
        "Resource": "arn:aws:s3:::box"});
    fixture.set_policy("/box", allow.clone()).await;
    let paths = ["/owned", "/shared", "/shared/written", "/shared/granted", "/box"];
    let expect = async |fixture: &Fixture, status: u16| {
        for path in paths {
            assert_eq!(fixture.status("bob", path).await, status, "{path}");
        }
        let listed = fixture.store.call(Call::new("GET", "/").by("bob")).await.all("Name");
        assert_eq!(listed.contains(&"owned".to_owned()), status == 200);
    };
    expect(&fixture, 200).await;

    fixture.recreate("bob", &["create"]).await;
    expect(&fixture, 403).await;
    let fixture = fixture.restart(|_| {}).await;
    expect(&fixture, 403).await;
    let store = &fixture.store;
    let policy = store.call(Call::new("GET", "/box").query("policy", "")).await.text();
    assert!(policy.contains("user/bob(deleted)"), "{policy}");
    assert_eq!(store.call(Call::new("GET", "/owned").query("acl", "")).await.all("ID")[0], "bob(deleted)");

    // What is created for the new user works.
    store.call(Call::new("PUT", "/owned-later").by("bob")).await.expect(200);
    store.call(grant("/shared/granted-later")).await.expect(200);
    fixture.set_policy("/box", allow).await;
    for path in ["/owned-later", "/shared/granted-later", "/box"] {
        assert_eq!(fixture.status("bob", path).await, 200, "{path}");
    }
    fixture.administer(AccountRequest::Inherit { user: "bob".into() }).await;
    expect(&fixture, 200).await;
}

#[tokio::test]
async fn a_configured_user_who_returns_with_another_secret_inherits_nothing() {
    let add_bob = |settings: &mut Settings| {
        let secret = settings.users[0].keys[0].secret_key_file.clone();
        settings.users.push(User { policies: Some(names(&["create"])), ..User::with_key("bob", secret) });
    };
    let add_with_new_secret = |settings: &mut Settings| {
        add_bob(settings);
        replace_secret(&mut settings.users[2]);
    };
    let mut with_new_secret = Call::new("GET", "/owned").by("bob");
    with_new_secret.secret_key = NEW_SECRET.into();
    let fixture = Fixture::with(add_bob).await;
    fixture.store.call(Call::new("PUT", "/owned").by("bob")).await.expect(200);

    let fixture = fixture.restart(|_| {}).await.restart(add_bob).await;
    assert_eq!(fixture.status("bob", "/owned").await, 200, "the same credentials are the same user");
    let fixture = fixture.restart(add_with_new_secret).await;
    fixture.store.call(with_new_secret).await.expect(200);
    let fixture = fixture.restart(|_| {}).await.restart(add_bob).await;
    fixture.store.call(Call::new("GET", "/owned").by("bob")).await.error(403, "AccessDenied");
}

#[tokio::test]
async fn an_inventory_runs_only_while_its_author_could_set_it() {
    const INVENTORY: &[u8] = b"<InventoryConfiguration><Id>one</Id><IsEnabled>true</IsEnabled><Destination>\
        <S3BucketDestination><Format>CSV</Format><Bucket>arn:aws:s3:::lists</Bucket></S3BucketDestination></Destination>\
        <Schedule><Frequency>Daily</Frequency></Schedule><IncludedObjectVersions>All</IncludedObjectVersions>\
        </InventoryConfiguration>";
    let fixture = Fixture::start().await;
    fixture.store.put("/lists", b"").await;
    fixture.add("bob", &["readwrite"]).await;
    let set = Call::new("PUT", "/box").query("inventory", "").query("id", "one").body(INVENTORY);
    fixture.store.call(set.clone().by("bob")).await.expect(200);
    let expect_stopped = async |reason: &str| {
        fixture.inventories.write_due().await.unwrap();
        let troubles = fixture.objects.store_health().inventory_troubles;
        assert!(troubles.len() == 1 && troubles[0].contains(reason), "{reason}: {troubles:?}");
        assert!(fixture.store.get("/lists").await.all("Key").is_empty());
    };
    let disable = |disabled| AccountRequest::DisableUser { user: "bob".into(), disabled };
    fixture.administer(disable(true)).await;
    expect_stopped("disabled or removed").await;
    fixture.administer(disable(false)).await;
    let deny = |operator: &str| {
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::lists/*",
            "Condition": {operator: {"aws:SourceIp": "127.0.0.0/8"}}})
    };
    fixture.set_policy("/lists", deny("IpAddress")).await;
    expect_stopped("s3:PutObject on bucket lists").await;
    fixture.set_policy("/lists", deny("NotIpAddress")).await;
    fixture.administer(detach("bob", "readwrite")).await;
    expect_stopped("s3:PutInventoryConfiguration on bucket box").await;
    fixture.recreate("bob", &["readwrite"]).await;
    expect_stopped("disabled or removed").await;

    // An inventory belongs to the user, so it outlasts the session and the key that set it.
    fixture.store.call(fixture.in_session("bob", set).await).await.expect(200);
    fixture.administer(AccountRequest::RemoveKey { access_key: "bob".into() }).await;
    fixture.inventories.write_due().await.unwrap();
    assert_eq!(fixture.objects.store_health().inventory_troubles, [""; 0]);
    assert_eq!(fixture.store.get("/lists").await.all("Key").len(), 4);
}
