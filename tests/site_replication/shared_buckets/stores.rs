//! Real stores in this process, whose clocks and messages are in the hands of the test.
use bytes::Bytes;
use futures::StreamExt;
use serde_json::json;
use std::sync::Arc;
use storage_core::clock::{Clock, ManualClock};
use storage_core::shared_buckets::{Binding, BucketState, Message, PeerStatus, Request, Response, Scope};
use storage_core::team_buckets;
use storage_drive::Drive;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::{Bucket, DocumentKind, Error, NewObject, Objects, Versioning};
use storage_services::account::{AccountRequest, GivenKey, Secret};
use storage_services::config::Settings;
use storage_test_support::memory::MemoryDrive;

/// The bucket that the helpers act on.
pub const BUCKET: &str = "media";
const START_MILLIS: u64 = 1_800_000_000_000;

pub struct Store {
    pub name: &'static str,
    pub objects: Objects,
    pub node: StoreNode,
    clock: Arc<ManualClock>,
    settings: Settings,
    dir: tempfile::TempDir,
    /// The drives, if they are simulated.
    drives: Vec<Arc<MemoryDrive>>,
}

/// Returns the scope that shares everything in both directions.
pub fn everything() -> Scope {
    Scope { include: vec!["*".into()], sends: true, receives: true, settings: true, ..Scope::default() }
}

/// Returns two stores that share everything, and have not spoken yet.
pub async fn pair() -> (Store, Store) {
    (Store::open("fra", |_| {}).await, Store::open("ams", |_| {}).await)
}

/// Returns a policy that allows or denies reading the bucket.
pub fn policy(effect: &str, principal: &str) -> String {
    let resource = format!("arn:aws:s3:::{BUCKET}/*");
    let statement =
        json!({"Effect": effect, "Principal": {"AWS": principal}, "Action": "s3:GetObject", "Resource": resource});
    json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
}

/// Exchanges messages until neither store has a change for the other.
pub async fn exchange(one: &Store, other: &Store) {
    for _ in 0..50 {
        let sent = one.message_for(other).await;
        let answer = other.answer(one, &sent).await;
        let is_over = answer.completes(&sent) && sent.notices.is_empty() && answer.notices.is_empty();
        one.ask(Request::Take { peer: other.name.into(), message: answer }).await;
        if is_over {
            return;
        }
    }
    panic!("the stores keep talking: {:#?}", one.status(other).await);
}

impl Store {
    /// Opens a new store that shares everything with the other names.
    pub async fn open(name: &'static str, configure: fn(&mut Settings)) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = Settings::new(vec![dir.path().join("drive")], ([127, 0, 0, 1], 0).into());
        crate::harness::files::write(&dir.path().join("keys"), format!("{name}:{name}{}=\n", "A".repeat(40)));
        settings.encryption_keys_file = Some(dir.path().join("keys"));
        configure(&mut settings);
        Store::start(name, Arc::new(ManualClock::at(START_MILLIS)), settings, dir).await
    }

    async fn start(name: &'static str, clock: Arc<ManualClock>, settings: Settings, dir: tempfile::TempDir) -> Store {
        let node = Box::pin(StoreNode::open(&settings, clock.clone(), Origin::new(name))).await.unwrap();
        let store = Store { name, objects: node.objects(), node, clock, settings, dir, drives: Vec::new() };
        store.share(everything()).await;
        store
    }

    /// Opens a store whose power can be cut.
    pub async fn simulated(name: &'static str) -> Store {
        Store::mirrored(name, 1).await
    }

    /// Opens a store with this many simulated drives, each of which has a full copy.
    pub async fn mirrored(name: &'static str, count: usize) -> Store {
        let drives = (0..count).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        Store::start_on(name, Arc::new(ManualClock::at(START_MILLIS)), drives).await
    }

    async fn start_on(name: &'static str, clock: Arc<ManualClock>, drives: Vec<Arc<MemoryDrive>>) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings::new(vec![dir.path().join("drive")], ([127, 0, 0, 1], 0).into());
        let set = drives.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect();
        let node =
            StoreNode::over(set, drives.len() - 1, &settings, Default::default(), clock.clone(), Origin::new(name));
        let store = Store { name, objects: node.objects(), node, clock, settings, dir, drives };
        store.share(everything()).await;
        store
    }

    /// Starts the store again with only what its drives had synced.
    pub async fn cut_power(&mut self) {
        let drives = self.drives.iter().map(|drive| Arc::new(drive.crash())).collect();
        self.advance(1_000);
        *self = Box::pin(Store::start_on(self.name, self.clock.clone(), drives)).await;
    }

    /// Takes the first simulated drive offline, or brings it back.
    pub fn set_offline(&self, is_offline: bool) {
        self.drives[0].set_offline(is_offline);
    }

    pub async fn restart(self) -> Store {
        self.restart_after("true").await
    }

    /// Runs a shell command in the store's directory while it is stopped.
    pub async fn restart_after(self, command: &str) -> Store {
        let stop = tokio_util::sync::CancellationToken::new();
        stop.cancel();
        drop(self.objects);
        self.node.run(stop).await.unwrap();
        let status = std::process::Command::new("sh").args(["-c", command]).current_dir(self.dir.path()).status();
        assert!(status.unwrap().success(), "{command}");
        Store::start(self.name, self.clock, self.settings, self.dir).await
    }

    pub fn advance(&self, millis: u64) {
        self.clock.set(self.clock.now_millis() + millis);
    }

    pub async fn try_ask(&self, request: Request) -> Result<Response, Error> {
        self.node.provisioner().share_buckets(serde_json::from_value(json!(request)).unwrap()).await
    }

    pub async fn ask(&self, request: Request) -> Response {
        self.try_ask(request).await.unwrap()
    }

    pub async fn teams(&self, request: team_buckets::Request) -> team_buckets::Response {
        self.node.provisioner().team_buckets(serde_json::from_value(json!(request)).unwrap()).await.unwrap()
    }

    pub async fn share(&self, scope: Scope) {
        let peers = ["fra", "ams", "waw"].into_iter().filter(|peer| *peer != self.name);
        self.ask(Request::Configure { peers: peers.map(|peer| (peer.into(), vec![scope.clone()])).collect() }).await;
    }

    async fn message(&self, request: Request) -> Message {
        let Response::Message(message) = self.ask(request).await else { panic!("expected a message") };
        message
    }

    pub async fn message_for(&self, peer: &Store) -> Message {
        self.message(Request::Next { peer: peer.name.into(), wait_millis: 0 }).await
    }

    pub async fn answer(&self, peer: &Store, message: &Message) -> Message {
        self.message(Request::Answer { peer: peer.name.into(), message: message.clone() }).await
    }

    pub async fn status(&self, peer: &Store) -> PeerStatus {
        let response = self.ask(Request::Status { after: None, wait_millis: 0 }).await;
        let Response::Status(status) = response else { panic!("{response:?}") };
        status.peers[peer.name].clone()
    }

    /// Asserts the bucket's state towards a peer, and a part of its explanation.
    pub async fn expect(&self, peer: &Store, state: BucketState, detail: &str) {
        let found = self.status(peer).await.buckets.remove(BUCKET);
        let is_expected = found.as_ref().is_some_and(|it| it.state == state && it.detail.contains(detail));
        assert!(is_expected, "at {}: expected {state:?} with {detail:?}, found {found:?}", self.name);
    }

    /// Returns the binding if the bucket's objects may go to the peer now.
    pub async fn cleared(&self, peer: &Store) -> Option<Binding> {
        let request =
            Request::Clear { peer: peer.name.into(), buckets: vec![BUCKET.into()], is_sending: true, wait_millis: 0 };
        let Response::Cleared(mut cleared) = self.ask(request).await else { panic!("expected bindings") };
        cleared.remove(BUCKET)
    }

    pub async fn resolve(&self, merge_with: Option<&str>) -> Result<Response, Error> {
        self.try_ask(Request::Resolve { bucket: BUCKET.into(), merge_with: merge_with.map(str::to_owned) }).await
    }

    /// Adds a user. Those with the same name and secret are the same user at all stores.
    pub async fn add_user(&self, user: &str, secret: &str) {
        let secret_key = Some(Secret(format!("{secret}-secret-key-of-a-test")));
        let key = GivenKey { access_key: Some(format!("key-of-{user}")), secret_key, ends_millis: None };
        let request = AccountRequest::AddUser { user: user.into(), policies: Vec::new(), groups: Vec::new(), key };
        Box::pin(self.node.accounts().carry_out(request)).await.unwrap();
    }

    pub async fn remove_user(&self, user: &str) {
        Box::pin(self.node.accounts().carry_out(AccountRequest::RemoveUser { user: user.into() })).await.unwrap();
    }

    /// Creates the bucket as a client of a replicated site does, without asking for its versioning.
    pub async fn create(&self) {
        let bucket = self.objects.buckets.new_bucket(BUCKET, Versioning::Enabled);
        self.objects.buckets.insert_bucket(Bucket { is_versioning_requested: false, ..bucket }).await.unwrap();
    }

    pub async fn put(&self) {
        let body = futures::stream::iter([Ok(Bytes::from_static(b"data"))]).boxed();
        Box::pin(self.objects.operations.put(BUCKET, self.name, NewObject::default(), body)).await.unwrap();
    }

    pub async fn count_versions(&self) -> usize {
        self.objects.reader.versions_after(BUCKET, None, 1000).await.unwrap().len()
    }

    pub async fn set(&self, kind: DocumentKind, text: Option<String>) {
        Box::pin(self.objects.buckets.set_bucket_document(BUCKET, kind, text)).await.unwrap();
    }

    /// Returns a configuration of the bucket, or the empty text.
    pub async fn get(&self, kind: DocumentKind) -> String {
        self.objects.buckets.bucket_document(BUCKET, kind).await.unwrap().unwrap_or_default()
    }
}
