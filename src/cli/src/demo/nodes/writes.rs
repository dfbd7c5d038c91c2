//! Uploads files through all nodes, remembers each acknowledged version, and checks later that it can be read.
use crate::demo::BUCKET;
use crate::demo::files::Input;
use crate::demo::steps::Steps;
use anyhow::Context;
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The number of concurrent requests.
const AT_ONCE: usize = 8;
/// The pause before a failed upload goes to the next node.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long a request may take, and for how long a failed upload is repeated.
const REQUEST_MAX: Duration = Duration::from_mins(1);

/// A version whose upload the store has acknowledged.
#[derive(Clone)]
struct Acknowledged {
    key: String,
    id: String,
    sha256: Vec<u8>,
    bytes: u64,
    at: Instant,
}

/// The demo's uploads.
pub struct Writes<'a> {
    inputs: &'a [Input],
    /// One client per node. They do not retry, so that the SDK's backoff is not measured as an outage.
    clients: Vec<Client>,
    acknowledged: watch::Sender<Vec<Acknowledged>>,
    stop: CancellationToken,
    steps: &'a Steps,
}

impl<'a> Writes<'a> {
    /// Prepares the upload of `inputs` through `clients`.
    pub fn new(inputs: &'a [Input], clients: &[Client], steps: &'a Steps) -> Self {
        let configs = clients.iter().map(|client| client.config().to_builder().retry_config(RetryConfig::disabled()));
        let clients = configs.map(|config| Client::from_conf(config.build())).collect();
        Writes { inputs, clients, acknowledged: watch::Sender::new(Vec::new()), stop: CancellationToken::new(), steps }
    }

    /// Uploads the files in a loop until [`Writes::stop`] is called.
    pub async fn run(&self) -> anyhow::Result<()> {
        let numbers = (0..usize::MAX).take_while(|_| !self.stop.is_cancelled());
        stream::iter(numbers).map(|number| self.upload(number)).buffer_unordered(AT_ONCE).try_collect::<()>().await
    }

    /// Lets the uploads in progress finish, and starts no more.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Uploads one file. After a failure it tries the next node, as a load balancer would.
    async fn upload(&self, number: usize) -> anyhow::Result<()> {
        let Input { key, path } = &self.inputs[number % self.inputs.len()];
        let body = Bytes::from(tokio::fs::read(path).await.with_context(|| format!("cannot read {}", path.display()))?);
        let sha256 = Sha256::digest(&body).to_vec();
        let failed = || format!("cannot upload {key}");
        let started = Instant::now();
        let mut node = number;
        let id = loop {
            let put = self.clients[node % self.clients.len()].put_object().bucket(BUCKET).key(key);
            match timeout(REQUEST_MAX, put.body(body.clone().into()).send()).await.with_context(failed)? {
                Ok(response) => break response.version_id.context("the upload response has no version ID")?,
                Err(error) if started.elapsed() > REQUEST_MAX => return Err(error).with_context(failed),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
            node += 1;
        };
        let version = Acknowledged { key: key.clone(), id, sha256, bytes: body.len() as u64, at: Instant::now() };
        self.acknowledged.send_modify(|all| all.push(version));
        self.steps.advance();
        Ok(())
    }

    /// Waits until `count` more uploads have been acknowledged.
    pub async fn wait_for_more(&self, count: usize) -> anyhow::Result<()> {
        self.steps.expect(count, "uploads");
        let target = self.acknowledged.borrow().len() + count;
        self.acknowledged.subscribe().wait_for(|all| all.len() >= target).await?;
        Ok(())
    }

    /// Returns the number of acknowledged versions, and their size.
    pub fn totals(&self) -> (usize, u64) {
        let all = self.acknowledged.borrow();
        (all.len(), all.iter().map(|version| version.bytes).sum())
    }

    /// Returns the longest time between two acknowledgements.
    pub fn longest_outage(&self) -> Duration {
        self.acknowledged.borrow().windows(2).map(|pair| pair[1].at - pair[0].at).max().unwrap_or_default()
    }

    /// Reads every acknowledged version, and names those that are missing or have other content.
    pub async fn lost(&self, client: &Client) -> anyhow::Result<BTreeSet<String>> {
        let all = self.acknowledged.borrow().clone();
        self.steps.expect(all.len(), "versions read");
        let checks = stream::iter(all).map(|version| async move {
            let name = format!("{} {}", version.key, version.id);
            let failed = || format!("cannot read {name}");
            let read = timeout(REQUEST_MAX, is_intact(client, &version)).await.with_context(failed)?;
            self.steps.advance();
            anyhow::Ok((!read.with_context(failed)?).then(|| format!("{name} is lost")))
        });
        let results: Vec<Option<String>> = checks.buffer_unordered(AT_ONCE).try_collect().await?;
        Ok(results.into_iter().flatten().collect())
    }
}

async fn is_intact(client: &Client, version: &Acknowledged) -> anyhow::Result<bool> {
    match client.get_object().bucket(BUCKET).key(&version.key).version_id(&version.id).send().await {
        Ok(response) => Ok(Sha256::digest(response.body.collect().await?.into_bytes())[..] == version.sha256[..]),
        Err(error) if error.raw_response().is_some_and(|response| response.status().as_u16() == 404) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
