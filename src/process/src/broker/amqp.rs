//! Publishes events to an AMQP 0-9-1 exchange. Messages are persistent, mandatory and confirmed, so an event that reaches
//! no queue is retried.
use super::{Destination, Login};
use amqprs::callbacks::{ChannelCallback, DefaultConnectionCallback};
use amqprs::channel::{BasicPublishArguments, Channel, ConfirmSelectArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::tls::TlsAdaptor;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, Nack, Return};
use anyhow::{Context, anyhow};
use async_trait::async_trait;
use std::sync::Arc;
use storage_services::config::Broker;
use storage_services::event::EventMessage;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::time::timeout;

/// The maximum number of events in flight. Each has its own channel, because a returned message does not identify its event.
const CHANNELS_MAX: usize = 32;

pub struct Exchange {
    pub vhost: String,
    pub name: String,
    pub routing_key: String,
}

/// A connection with its channels.
pub struct Channels {
    idle: Mutex<Vec<(Channel, mpsc::UnboundedReceiver<anyhow::Result<()>>)>>,
    room: Semaphore,
    connection: Connection,
}

impl Exchange {
    async fn open(&self, server: &str, login: &Login<'_>) -> anyhow::Result<Connection> {
        let (host, port) = Broker::host_and_port(server).context("invalid server address: expected host:port")?;
        let (user, password) = login.user.zip(login.password.as_deref()).unwrap_or(("guest", "guest"));
        let mut arguments = OpenConnectionArguments::new(host, port, user, password);
        arguments.virtual_host(&self.vhost).connection_name("isthmus");
        if let Some(tls) = &login.tls {
            arguments
                .tls_adaptor(TlsAdaptor::new(Arc::new(tls.clone()).into(), host.trim_matches(['[', ']']).to_owned()));
        }
        // A server that is silent must leave time for the others.
        let share = super::TIMEOUT / login.servers.len() as u32;
        let opened = timeout(share, Connection::open(&arguments)).await?;
        let connection = opened.map_err(|error| anyhow!("{error}; check servers, tls, user, password and vhost"))?;
        connection.register_callback(DefaultConnectionCallback).await?;
        Ok(connection)
    }
}

#[async_trait]
impl Destination for Exchange {
    type Connection = Channels;

    async fn connect(&self, login: Login<'_>) -> anyhow::Result<Channels> {
        let mut failure = anyhow!("no server is configured; add one to `servers`");
        for server in login.servers {
            match self.open(server, &login).await {
                Ok(connection) => {
                    return Ok(Channels { idle: Mutex::default(), room: Semaphore::new(CHANNELS_MAX), connection });
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn publish(&self, channels: &Channels, event: &EventMessage) -> anyhow::Result<()> {
        let _room = channels.room.acquire().await?;
        let idle = channels.idle.lock().await.pop();
        let (channel, mut outcomes) = match idle {
            Some(idle) => idle,
            None => {
                let channel = channels.connection.open_channel(None).await?;
                let (tell, outcomes) = mpsc::unbounded_channel();
                channel.register_callback(Outcomes(tell)).await?;
                channel.confirm_select(ConfirmSelectArguments::default()).await?;
                (channel, outcomes)
            }
        };
        let properties =
            BasicProperties::default().with_content_type("application/json").with_persistence(true).finish();
        let to = BasicPublishArguments::new(&self.name, &self.routing_key).mandatory(true).finish();
        channel.basic_publish(properties, event.body.to_vec(), to).await?;
        // The broker returns a message before it confirms it, so the first outcome counts.
        outcomes.recv().await.context("the connection was closed before the broker confirmed the event")??;
        channels.idle.lock().await.push((channel, outcomes));
        Ok(())
    }
}

/// Passes on what the broker says about the event of a channel.
struct Outcomes(mpsc::UnboundedSender<anyhow::Result<()>>);

#[async_trait]
impl ChannelCallback for Outcomes {
    async fn publish_ack(&mut self, _: &Channel, _: Ack) {
        drop(self.0.send(Ok(())));
    }
    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        drop(self.0.send(Err(anyhow!("the broker rejected the event; the queue may be full"))));
    }
    async fn publish_return(&mut self, _: &Channel, returned: Return, _: BasicProperties, _: Vec<u8>) {
        drop(self.0.send(Err(anyhow!("no queue is bound to the routing key {}; bind one", returned.routing_key()))));
    }
    async fn close(&mut self, _: &Channel, close: CloseChannel) -> Result<(), Error> {
        drop(self.0.send(Err(anyhow!("{}", close.reply_text()))));
        Ok(())
    }
    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), Error> {
        Ok(())
    }
    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, Error> {
        Ok(active)
    }
}
