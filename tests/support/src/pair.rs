//! A shared fixture with two sites in one process, where `fra` replicates to `ams` over real TLS. It provides in-memory
//! drives, certificates, resources and replicators.
use bytes::Bytes;
use futures::StreamExt;
use isthmus_backend::Store;
use isthmus_journal::Journal;
use isthmus_peer::server::{Counters, Server, Settings};
use isthmus_peer::{KnownPeer, Receiver};
use isthmus_replicator::Replicator;
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_replicator::outbound::resources::SiteResources;
use isthmus_replicator::outbound::send::claim::{Claims, LeaseTiming};
use isthmus_report::LinkVerify;
use isthmus_report::job::JobRequest;
use isthmus_rule::Resources;
use isthmus_rule::refs::Refs;
use isthmus_support::certificate;
use isthmus_telemetry::metrics::Metrics;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_core::identity::{Identity, IdentityFiles};
use storage_drive::Drive;
use storage_model::version::Origin;
use storage_object::{Body, Objects, Versioning};
use storage_test_support::memory::MemoryDrive;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const TRUST: &str = "test.example";

/// A store on four drives in memory.
pub fn objects(origin: &str) -> Objects {
    objects_by(origin, Arc::new(SystemClock))
}

/// The same with a clock of its own.
pub fn objects_by(origin: &str, clock: Arc<dyn Clock>) -> Objects {
    let drives = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot)) as Arc<dyn Drive>).collect();
    Objects::new(drives, 2, clock, Origin::new(origin))
}

/// The same over these drives.
pub fn objects_over(origin: &str, drives: &[Arc<MemoryDrive>]) -> Objects {
    let drives = drives.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect();
    Objects::new(drives, 2, Arc::new(SystemClock), Origin::new(origin))
}

/// A store on four drives in memory with versioned buckets.
pub async fn objects_with(origin: &str, buckets: &[&str]) -> Objects {
    let objects = objects(origin);
    for bucket in buckets {
        objects.buckets.create_bucket(bucket, Versioning::Enabled).await.unwrap();
    }
    objects
}

/// A body of one piece.
pub fn body(bytes: impl Into<Bytes>) -> Body {
    futures::stream::iter([Ok(bytes.into())]).boxed()
}

/// A document with its spec, which is indented by two.
pub fn document(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: replication.isthmus.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec:\n{spec}\n")
}

/// A journal that nobody else has.
pub fn claims(site: &str, journal: &Arc<dyn Journal>) -> Arc<Claims> {
    Arc::new(Claims::new(journal.clone(), site.into(), LeaseTiming::default()))
}

/// Everything a replicator shares between its links.
pub fn shared(store: Arc<dyn Store>, journal: Arc<dyn Journal>, claims: Arc<Claims>, pace: Pace) -> SiteResources {
    let (clock, metrics) = (Arc::new(SystemClock), Arc::new(Metrics::of("a-site")));
    SiteResources { store, journal, clock, metrics, claims, pace }
}

/// The folder of both sites: their certificates and their documents.
pub struct Folder(pub TempDir);

impl Default for Folder {
    fn default() -> Folder {
        Folder::new()
    }
}

impl Folder {
    /// With certificates of both sites.
    pub fn new() -> Folder {
        Folder::of_sites(tempfile::tempdir().unwrap())
    }

    /// The same in a folder made before.
    pub fn of_sites(dir: TempDir) -> Folder {
        let hosts: &[&str] = &["127.0.0.1"];
        certificate::make(&dir.path().join("secrets"), TRUST, &[("fra", hosts), ("ams", hosts)]).unwrap();
        Folder(dir)
    }

    /// The documents of a site.
    pub fn of(&self, site: &str) -> PathBuf {
        self.0.path().join(site)
    }

    pub fn write(&self, site: &str, file: &str, text: &str) {
        fs::write(self.of(site).join(file), text).unwrap();
    }

    /// The documents of both sites but for rules: themselves, and each other as peers that may write what `inbound`
    /// says, a YAML list in one line; `ams` is reached at `port`.
    pub fn write_sites(&self, port: u16, inbound: &str) {
        for (own, peer, port) in [("fra", "ams", port), ("ams", "fra", 1)] {
            fs::create_dir_all(self.of(own)).unwrap();
            let site = format!(
                "  siteID: {own}\n  trustDomain: {TRUST}\n  store: {{apiEndpoint: \"https://127.0.0.1:1\", apiTlsSecretRef: {{name: {own}}}}}\n  \
                 listener: {{advertisedEndpoint: \"https://127.0.0.1:1\", tlsSecretRef: {{name: {own}}}}}"
            );
            self.write(own, "site.yaml", &document("Site", own, &site));
            let spec = format!(
                "  type: Replicator\n  replicator:\n    siteID: {peer}\n    endpoint: \"https://127.0.0.1:{port}\"\n    tls:\n      \
                 caRef: {{kind: Secret, name: {own}}}\n      identities: [\"{}\"]\n    inbound: {inbound}",
                certificate::spiffe_id(TRUST, peer)
            );
            self.write(own, "peer.yaml", &document("Peer", peer, &spec));
        }
    }

    /// The documents of a site as they are now.
    #[track_caller]
    pub fn read(&self, site: &str) -> watch::Sender<Resources> {
        let snapshot = isthmus_rule::watch_directory::read(&self.of(site), None).snapshot;
        assert!(snapshot.problems.is_empty(), "{:?}", snapshot.problems);
        watch::Sender::new(snapshot)
    }

    pub async fn replicator(
        &self,
        site: &str,
        shared: SiteResources,
        rules: watch::Receiver<Resources>,
    ) -> Arc<Replicator> {
        let own = rules.borrow().sites[site].clone();
        let identity = Identity::load(self.files(site)).await.unwrap();
        Arc::new(Replicator::new(&own, shared, Refs::new(self.0.path()), Arc::new(identity), rules, None))
    }

    /// Site `ams` listens, to `fra` alone.
    pub async fn listen(&self, listener: TcpListener, receiver: Arc<dyn Receiver>) {
        let own = self.files("ams");
        let authority = own.authorities[0].clone();
        let server = Server {
            site: "ams".into(),
            identity: Arc::new(Identity::load(own).await.unwrap()),
            resolver: Arc::new(move |uri| {
                let is_fra = uri == certificate::spiffe_id(TRUST, "fra");
                is_fra.then(|| KnownPeer { site: "fra".into(), peer: "fra".into(), authority: authority.clone() })
            }),
            receiver,
            clock: Arc::new(SystemClock),
            settings: Settings::default(),
            reception: None,
            counters: Arc::new(Counters::default()),
        };
        tokio::spawn(Arc::new(server).run(listener, TaskTracker::new(), CancellationToken::new()));
    }

    fn files(&self, site: &str) -> IdentityFiles {
        IdentityFiles::in_folder(&self.0.path().join("secrets").join(site))
    }
}

/// What a job finds of its one link: asked of one replicator of a site, carried out by whoever pushes the link.
pub async fn job(at: &Replicator, uid: &str, asked: JobRequest) -> LinkVerify {
    at.jobs.submit(uid, asked).await.unwrap();
    let ended = async {
        loop {
            let report = at.jobs.report(uid).expect("it is asked for").expect("there is a link");
            if !report.is_running() {
                return report;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let report = tokio::time::timeout(Duration::from_mins(1), ended).await.expect("the job ends");
    let [link] = report.links.as_slice() else { panic!("one link: {report:?}") };
    link.clone()
}
