//! Publishes bucket events to message brokers: Kafka, NATS and AMQP, one file each.
//!
//! An event counts as delivered only when the broker has acknowledged storing it. The store schedules the retries.
pub mod amqp;
pub mod kafka;
pub mod nats;

use anyhow::{Context, anyhow};
use async_trait::async_trait;
use isthmus_support::https;
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use storage_core::text_file;
use storage_services::config::Broker;
use storage_services::event::{EventMessage, EventReceiver};
use tokio::sync::Mutex;
use tokio::time::timeout;

/// Longest time to connect, and to have an event confirmed.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The servers, credentials and TLS settings of a broker. The files are read for each connection, so they can be rotated
/// without a restart.
pub struct Login<'a> {
    servers: &'a [String],
    tls: Option<ClientConfig>,
    user: Option<&'a str>,
    password: Option<String>,
}

impl Login<'_> {
    fn read(broker: &Broker) -> anyhow::Result<Login<'_>> {
        let ca = match &broker.ca_file {
            Some(file) => Some(text_file::read_pem(file).with_context(|| format!("read {}", file.display()))?),
            None => None,
        };
        let tls = broker.tls.then(|| https::tls(ca.as_deref())).transpose()?;
        let password = broker.password_file.as_deref().map(text_file::load).transpose()?;
        let password = password.map(|text| text.trim_end().to_owned());
        Ok(Login { servers: &broker.servers, tls, user: broker.user.as_deref(), password })
    }
}

/// A Kafka topic, NATS subject or AMQP exchange that events are published to.
#[async_trait]
pub trait Destination: Send + Sync + 'static {
    type Connection: Send + Sync;

    async fn connect(&self, login: Login<'_>) -> anyhow::Result<Self::Connection>;
    /// Publishes an event, and returns once the broker has acknowledged it.
    async fn publish(&self, connection: &Self::Connection, event: &EventMessage) -> anyhow::Result<()>;
}

/// A notification target that publishes events to a broker. It connects on the first event and reconnects after every failure.
pub struct Publisher<D: Destination> {
    broker: Broker,
    destination: D,
    connection: Mutex<Option<Arc<D::Connection>>>,
}

impl<D: Destination> Publisher<D> {
    pub fn new(broker: Broker, destination: D) -> Self {
        Publisher { broker, destination, connection: Mutex::default() }
    }

    async fn connection(&self) -> anyhow::Result<Arc<D::Connection>> {
        let mut held = self.connection.lock().await;
        if let Some(connection) = &*held {
            return Ok(connection.clone());
        }
        let connection = self.destination.connect(Login::read(&self.broker)?).await?;
        Ok(held.insert(Arc::new(connection)).clone())
    }

    async fn publish(&self, event: &EventMessage) -> anyhow::Result<()> {
        let connection = with_timeout(self.connection()).await?;
        let published = with_timeout(self.destination.publish(&connection, event)).await;
        if published.is_err() {
            self.connection.lock().await.take_if(|held| Arc::ptr_eq(held, &connection));
        }
        published
    }
}

#[async_trait]
impl<D: Destination> EventReceiver for Publisher<D> {
    async fn take(&self, event: &EventMessage) -> Result<(), String> {
        // The errors of these libraries repeat their causes, so the chain is not printed.
        self.publish(event).await.map_err(|error| format!("{}: {error}", self.broker.servers.join(", ")))
    }
}

async fn with_timeout<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    timeout(TIMEOUT, work).await.map_err(|_| anyhow!("the broker did not respond within {} s", TIMEOUT.as_secs()))?
}
