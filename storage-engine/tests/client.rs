//! The test harness: a store on temporary drives behind a real socket.
pub use storage_test_support::s3::*;

use std::net::SocketAddr;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_core::metrics::Metrics;
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_services::config::{Limits, Settings, User};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// A running store. When it is dropped, its drives are deleted.
pub struct Store {
    pub dir: TempDir,
    pub addr: SocketAddr,
    pub metrics: Arc<Metrics>,
    stop: CancellationToken,
    task: JoinHandle<std::io::Result<()>>,
}

pub fn settings(dir: &TempDir) -> Settings {
    let secret = dir.path().join("secret");
    std::fs::write(&secret, format!("{SECRET_KEY}\n")).unwrap();
    let drives = (0..4).map(|i| dir.path().join(format!("drive{i}"))).collect();
    let user = |(access_key, bypass_governance): (&str, bool)| User {
        bypass_governance,
        ..User::with_key(access_key, secret.clone())
    };
    let users = [(ACCESS_KEY, true), (PLAIN_KEY, false)].map(user).to_vec();
    Settings { users, ..Settings::new(drives, ([127, 0, 0, 1], 0).into()) }
}

impl Store {
    /// A store with one bucket `box`.
    pub async fn with_bucket() -> Store {
        Store::with_limits(Limits::default()).await
    }
    /// The same, with other limits.
    pub async fn with_limits(limits: Limits) -> Store {
        Store::with(|settings| settings.limits = limits).await
    }
    /// The same, with other settings.
    pub async fn with(change: impl FnOnce(&mut Settings)) -> Store {
        let dir = tempfile::tempdir().unwrap();
        for i in 0..4 {
            std::fs::create_dir(dir.path().join(format!("drive{i}"))).unwrap();
        }
        let mut settings = settings(&dir);
        change(&mut settings);
        let store = Store::open(dir, &settings).await;
        store.call(Call::new("PUT", "/box")).await.expect(200);
        store
    }
    async fn open(dir: TempDir, settings: &Settings) -> Store {
        let node = StoreNode::open(settings, Arc::new(SystemClock), Origin::new("here")).await.unwrap();
        Store::serve(dir, node).await
    }
    /// Starts the node on a new socket.
    pub async fn serve(dir: TempDir, mut node: StoreNode) -> Store {
        node.bind().await.unwrap();
        let (addr, metrics) = (node.s3_addr().unwrap(), node.metrics());
        let stop = CancellationToken::new();
        let task = tokio::spawn(node.run(stop.clone()));
        Store { dir, addr, metrics, stop, task }
    }
    pub async fn stop(self) -> TempDir {
        self.stop.cancel();
        self.task.await.unwrap().unwrap();
        self.dir
    }
    pub async fn restart(self) -> Store {
        self.restart_with(|_| {}).await
    }
    /// Restarts the store with changes to the default settings.
    pub async fn restart_with(self, change: impl FnOnce(&mut Settings)) -> Store {
        let dir = self.stop().await;
        let mut settings = settings(&dir);
        change(&mut settings);
        Store::open(dir, &settings).await
    }
    pub async fn call(&self, call: Call) -> Answer {
        self.send(&call.sign(self.addr)).await
    }
    /// Sends the bytes of a whole request unchanged.
    pub async fn send(&self, request: &[u8]) -> Answer {
        self.exchange(request, false).await
    }
    /// Sends the beginning of a request and closes the connection. Status 0: there was no answer.
    pub async fn send_cut(&self, request: &[u8]) -> Answer {
        self.exchange(request, true).await
    }
    async fn exchange(&self, request: &[u8], hang_up: bool) -> Answer {
        let mut stream = TcpStream::connect(self.addr).await.unwrap();
        // The server may answer and close before it has read everything.
        let _ = stream.write_all(request).await;
        if hang_up {
            let _ = stream.shutdown().await;
        }
        let mut bytes = Vec::new();
        let _ = stream.read_to_end(&mut bytes).await;
        Answer::parse(&bytes, request.starts_with(b"HEAD "))
    }
    pub async fn put(&self, path: &str, body: &[u8]) -> Answer {
        self.call(Call::new("PUT", path).body(body)).await.expect(200)
    }
    pub async fn get(&self, path: &str) -> Answer {
        self.call(Call::new("GET", path)).await
    }
    pub async fn versioning(&self, status: &str) {
        let xml = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.call(Call::new("PUT", "/box").query("versioning", "").body(xml.as_bytes())).await.expect(200);
    }
}
