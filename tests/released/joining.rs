//! Joins two sites that a program has assembled from the released types.
use crate::harness::http;
use crate::wait;
use isthmus_admin::setup::compat::Joining;
use isthmus_backend::bundled::BundledStore;
use isthmus_journal::Journal;
use isthmus_journal::memory::MemoryJournal;
use isthmus_peer::server::{Server, Settings};
use isthmus_rule::compat::snapshot::Snapshot;
use isthmus_rule::refs::Refs;
use std::net::SocketAddr;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_core::identity::{Identity, IdentityFiles};
use test_support::pair::{Folder, claims, document, objects, shared};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Starts a site without peers. Returns the address of its admin routes, and the channel of its resources.
async fn start(folder: &Folder, site: &str) -> (SocketAddr, watch::Receiver<Snapshot>) {
    let (peers, admin) =
        (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let spec = format!(
        "  siteID: {site}\n  trustDomain: test.example\n  \
         store: {{apiEndpoint: \"https://127.0.0.1:1\", apiTlsSecretRef: {{name: {site}}}}}\n  \
         listener: {{advertisedEndpoint: \"https://{}\", tlsSecretRef: {{name: {site}}}}}",
        peers.local_addr().unwrap()
    );
    let (root, dir) = (folder.0.path(), folder.of(site));
    std::fs::create_dir(&dir).unwrap();
    folder.write(site, "site.yaml", &document("Site", site, &spec));
    let (first, written) = (isthmus_rule::compat::snapshot::read(&dir, None), Arc::new(Notify::new()));
    let (sender, rules) = watch::channel(first.snapshot.clone());
    tokio::spawn(isthmus_rule::compat::snapshot::watch(
        dir.clone(),
        None,
        first,
        sender,
        written.clone(),
        CancellationToken::new(),
    ));

    let (store, journal): (_, Arc<dyn Journal>) =
        (Arc::new(BundledStore(objects(site))), Arc::new(MemoryJournal::default()));
    let resources = shared(store.clone(), journal.clone(), claims(site, &journal), Default::default());
    let replicator = folder.replicator(site, resources, rules.clone()).await;
    let receiver = replicator.receiver();
    assert!(receiver.rules.same_channel(&rules));
    let identity = Arc::new(Identity::load(IdentityFiles::in_folder(&root.join("secrets").join(site))).await.unwrap());
    let joining = Arc::new(Joining {
        site: site.into(),
        documents: Arc::new(isthmus_admin::setup::Folder { rules: dir, refs: root.into(), written }),
        invitations: root.join(format!("{site}-invitations")),
        rules: rules.clone(),
        refs: Refs::new(root),
        identity: identity.clone(),
        store,
        accounts: None,
        provisioning: None,
        report: Box::new(move || replicator.report()),
        comparing: Default::default(),
        clock: Arc::new(SystemClock),
        expected: Default::default(),
        turn: Default::default(),
    });
    let server = Server {
        site: site.into(),
        identity,
        resolver: Arc::new(|_| None),
        receiver,
        clock: Arc::new(SystemClock),
        settings: Settings::default(),
        counters: Default::default(),
        reception: Some(joining.clone()),
    };
    tokio::spawn(Arc::new(server).run(peers, TaskTracker::new(), CancellationToken::new()));
    let address = admin.local_addr().unwrap();
    tokio::spawn(axum::serve(admin, isthmus_admin::setup::compat::routes(joining)).into_future());
    (address, rules)
}

/// The inviting site connects back while the join waits, so the routes and the peer listener must share their state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sites_that_are_built_from_released_types_join() {
    let folder = Folder::new();
    let ((fra, at_fra), (ams, at_ams)) = (start(&folder, "fra").await, start(&folder, "ams").await);
    let invited = http::send(fra, "POST /invite?site=ams", "").await.unwrap();
    let invited: isthmus_admin::setup::requests::Invited = serde_json::from_slice(&invited.body).unwrap();
    let joined = http::send(ams, &format!("POST /join?token={}", invited.token), "").await.unwrap();
    assert_eq!(joined.status, 200, "{}", joined.text());
    for (rules, peer) in [(at_fra, "ams"), (at_ams, "fra")] {
        wait::until(peer, async || rules.borrow().rules.peers.contains_key(peer)).await;
    }
}
