//! Publishes events to a Kafka topic. All events of an object go to one partition, which keeps their order. rskafka waits
//! for all in-sync replicas (`acks=all`).
//!
//! rskafka 0.6 sends a record again whenever the response carries a throttle time, and has no option to prevent that. A
//! produce quota therefore causes duplicates.
use super::{Destination, Login};
use anyhow::Context;
use async_trait::async_trait;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_services::config::SaslMechanism;
use storage_services::event::EventMessage;
use tokio::sync::OnceCell;

/// How long the Kafka client retries before it reports an error.
const RETRIES: Duration = Duration::from_secs(2);

pub struct Topic {
    pub name: String,
    pub mechanism: SaslMechanism,
}

pub struct Producer {
    client: Client,
    /// The client of each partition, by number. It connects for the partition's first event.
    partitions: Vec<OnceCell<PartitionClient>>,
}

#[async_trait]
impl Destination for Topic {
    type Connection = Producer;

    async fn connect(&self, login: Login<'_>) -> anyhow::Result<Producer> {
        let retries = BackoffConfig { deadline: Some(RETRIES), ..BackoffConfig::default() };
        let mut builder = ClientBuilder::new(login.servers.to_vec()).client_id("isthmus").backoff_config(retries);
        if let Some(tls) = login.tls {
            builder = builder.tls_config(Arc::new(tls));
        }
        if let Some((user, password)) = login.user.zip(login.password) {
            let credentials = Credentials::new(user.to_owned(), password);
            builder = builder.sasl_config(match self.mechanism {
                SaslMechanism::Plain => SaslConfig::Plain(credentials),
                SaslMechanism::ScramSha256 => SaslConfig::ScramSha256(credentials),
                SaslMechanism::ScramSha512 => SaslConfig::ScramSha512(credentials),
            });
        }
        let client = builder.build().await?;
        let topics = client.list_topics().await?;
        let topic = topics.into_iter().find(|topic| topic.name == self.name && !topic.partitions.is_empty());
        let topic = topic
            .with_context(|| format!("topic {} not found; create it, or check the user's permissions", self.name))?;
        Ok(Producer { client, partitions: topic.partitions.iter().map(|_| OnceCell::new()).collect() })
    }

    async fn publish(&self, producer: &Producer, event: &EventMessage) -> anyhow::Result<()> {
        let key = format!("{}/{}", event.bucket, event.key).into_bytes();
        // Not a CRC, which puts keys that differ in one digit into the same partition.
        let hash = Sha256::digest(&key);
        let number = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) as usize % producer.partitions.len();
        let connect =
            || producer.client.partition_client(self.name.clone(), number as i32, UnknownTopicHandling::Error);
        let partition = producer.partitions[number].get_or_try_init(connect).await?;
        let timestamp = DateTime::from_timestamp_millis(SystemClock.now_millis().cast_signed()).unwrap_or_default();
        let record =
            Record { key: Some(key), value: Some(event.body.to_vec()), headers: Default::default(), timestamp };
        partition.produce(vec![record], Compression::NoCompression).await?;
        Ok(())
    }
}
