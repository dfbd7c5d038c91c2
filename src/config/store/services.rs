//! The keys of the section `store` that name services outside: webhooks, message brokers and tiers.
use super::{Problems, region};
use schemars::JsonSchema;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use storage_engine::config::{self as engine, ReceiverKind, SaslMechanism};

/// Who can be told of events: exactly one of webhook, kafka, nats and amqp.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventReceiverFile {
    /// Its name, which buckets say as `arn:isthmus:sqs::NAME:KIND` (or `arn:minio:...`).
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    name: String,
    /// The address that each event is posted to, as JSON.
    webhook: Option<WebhookFile>,
    /// A topic of Kafka.
    kafka: Option<KafkaFile>,
    /// A subject of NATS that a stream of JetStream keeps.
    nats: Option<NatsFile>,
    /// An exchange of RabbitMQ, or of another broker of AMQP 0-9-1.
    amqp: Option<AmqpFile>,
    /// Whether it is also told of what came from other sites (false: each site tells of what was written there, so that there is
    /// one event).
    #[serde(default)]
    replicated: bool,
    /// The buckets that may send events to this target. A trailing `*` matches any characters, as in `team-*`. Changes
    /// apply within 10 s, also to existing notification configurations. Default: every bucket.
    #[schemars(inner(regex(pattern = r"^([a-z0-9][a-z0-9.-]*\*?|\*)$")))]
    allowed_buckets: Option<Vec<String>>,
}

/// The section of a broker: its own keys, and those that all brokers have. Serde's `flatten` would accept unknown keys.
macro_rules! broker_file {
    ($name:ident { $($own:tt)* }) => {
        #[derive(Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        struct $name {
            /// Its servers, each as host:port.
            #[schemars(length(min = 1))]
            servers: Vec<String>,
            /// Whether they are spoken to over TLS (false).
            #[serde(default)]
            tls: bool,
            /// File with the CAs to trust (those of the system).
            ca_file: Option<PathBuf>,
            /// Who logs in (nobody; with AMQP, guest).
            user: Option<String>,
            /// File with the password; for NATS without a user, with a token. It is read for each connection.
            password_file: Option<PathBuf>,
            $($own)*
        }

        impl $name {
            fn broker(&self, base: &Path) -> engine::Broker {
                engine::Broker {
                    servers: self.servers.clone(),
                    tls: self.tls,
                    ca_file: self.ca_file.as_ref().map(|file| base.join(file)),
                    user: self.user.clone(),
                    password_file: self.password_file.as_ref().map(|file| base.join(file)),
                }
            }
        }
    };
}

broker_file!(KafkaFile {
    /// The topic, which must exist.
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[A-Za-z0-9._-]+$"))]
    topic: String,
    /// How the user logs in (PLAIN).
    #[serde(default)]
    mechanism: MechanismFile,
});

broker_file!(NatsFile {
    /// The subject.
    subject: String,
});

broker_file!(AmqpFile {
    /// The virtual host (/).
    vhost: Option<String>,
    /// The exchange, which must exist (the default one, which takes the routing key for the name of a queue).
    #[serde(default)]
    exchange: String,
    /// The routing key of every event.
    routing_key: String,
});

/// Mechanisms of SASL, by Kafka's names.
#[derive(Default, Deserialize, JsonSchema)]
enum MechanismFile {
    #[default]
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

impl EventReceiverFile {
    pub fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Option<engine::EventReceiverSettings> {
        let EventReceiverFile { name, webhook, kafka, nats, amqp, replicated, allowed_buckets } = self;
        let kind = match (webhook, kafka, nats, amqp) {
            (Some(webhook), None, None, None) => ReceiverKind::Webhook(webhook.resolve(base)),
            (None, Some(kafka), None, None) => ReceiverKind::Kafka {
                broker: kafka.broker(base),
                topic: kafka.topic,
                mechanism: match kafka.mechanism {
                    MechanismFile::Plain => SaslMechanism::Plain,
                    MechanismFile::ScramSha256 => SaslMechanism::ScramSha256,
                    MechanismFile::ScramSha512 => SaslMechanism::ScramSha512,
                },
            },
            (None, None, Some(nats), None) => ReceiverKind::Nats { broker: nats.broker(base), subject: nats.subject },
            (None, None, None, Some(amqp)) => ReceiverKind::Amqp {
                broker: amqp.broker(base),
                vhost: amqp.vhost.unwrap_or_else(|| "/".into()),
                exchange: amqp.exchange,
                routing_key: amqp.routing_key,
            },
            _ => {
                let message = format!("the receiver {name} needs exactly one of webhook, kafka, nats and amqp");
                problems.add("store.event_receivers", message);
                return None;
            }
        };
        Some(engine::EventReceiverSettings { name, kind, replicated, allowed_buckets })
    }
}

/// An address outside that something is posted to.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookFile {
    /// The address; http or https. What it answers with 2xx was taken, everything else comes again.
    url: String,
    /// File with a token that is sent as `Authorization: Bearer` (none). It is read for each request.
    token_file: Option<PathBuf>,
    /// File with the CAs to trust (those of the system).
    ca_file: Option<PathBuf>,
}

impl WebhookFile {
    pub fn resolve(self, base: &Path) -> engine::Webhook {
        let at = |file: Option<PathBuf>| file.map(|file| base.join(file));
        engine::Webhook { url: self.url, token_file: at(self.token_file), ca_file: at(self.ca_file) }
    }
}

/// A bucket at an S3 endpoint that takes the bytes of old objects.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TierFile {
    /// The storage class by which lifecycle rules name it, such as COLD. It never changes.
    class: String,
    /// The address of the endpoint; http or https.
    endpoint: String,
    /// Its region (us-east-1).
    #[serde(default = "region")]
    region: String,
    /// Whether the bucket stands in the path instead of the host name (true).
    path_style: Option<bool>,
    /// The bucket, which must exist and should have no versioning.
    #[schemars(length(min = 1))]
    bucket: String,
    /// What the keys there begin with, such as fra/ (nothing). It never changes.
    #[serde(default)]
    prefix: String,
    /// The storage class that objects get there, such as STANDARD_IA (the default of the endpoint).
    storage_class: Option<String>,
    /// Access key (the credentials that the AWS SDK finds in the environment).
    access_key: Option<String>,
    /// File that holds the secret key.
    secret_key_file: Option<PathBuf>,
    /// File with the CAs to trust (those of the system).
    ca_file: Option<PathBuf>,
}

impl TierFile {
    pub fn resolve(self, base: &Path) -> engine::TierSettings {
        engine::TierSettings {
            class: self.class,
            endpoint: self.endpoint,
            region: self.region,
            path_style: self.path_style.unwrap_or(true),
            bucket: self.bucket,
            prefix: self.prefix,
            storage_class: self.storage_class,
            access_key: self.access_key,
            secret_key_file: self.secret_key_file.map(|file| base.join(file)),
            ca_file: self.ca_file.map(|file| base.join(file)),
        }
    }
}

/// The files that these services need and that do not exist, each with its key.
pub fn missing_files(settings: &engine::Settings) -> Vec<(&'static str, String)> {
    let mut missing = Vec::new();
    let mut check = |key, what: &str, secret: &Option<PathBuf>, ca: &Option<PathBuf>| {
        for (file, what) in [(secret, what), (ca, "the CAs (PEM)")] {
            if let Some(file) = file.as_ref().filter(|file| !file.is_file()) {
                missing.push((key, format!("there is no file {}; write {what} into it", file.display())));
            }
        }
    };
    for (key, webhook) in
        [("store.encryption_vault", &settings.encryption_vault), ("store.audit_webhook", &settings.audit_webhook)]
    {
        webhook.iter().for_each(|webhook| check(key, "the token", &webhook.token_file, &webhook.ca_file));
    }
    for receiver in &settings.event_receivers {
        if let ReceiverKind::Webhook(webhook) = &receiver.kind {
            check("store.event_receivers", "the token", &webhook.token_file, &webhook.ca_file);
        }
        if let Some(broker) = receiver.kind.broker() {
            check("store.event_receivers", "the password", &broker.password_file, &broker.ca_file);
        }
    }
    settings.tiers.iter().for_each(|tier| check("store.tiers", "the secret key", &tier.secret_key_file, &tier.ca_file));
    missing
}
