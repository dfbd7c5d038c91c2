//! Settings for the outside services that a store uses: webhooks, message brokers and tiers.
use super::redact_url;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Who can be told of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventReceiverSettings {
    /// The name that buckets know.
    pub name: String,
    /// How it is reached.
    pub kind: ReceiverKind,
    /// Whether it is also told of what came from other sites.
    #[serde(default)]
    pub replicated: bool,
    /// The buckets that may use it, where a trailing `*` matches any characters; absent: every bucket.
    #[serde(default)]
    pub allowed_buckets: Option<Vec<String>>,
}

/// How a receiver of events is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiverKind {
    Webhook(Webhook),
    Kafka { broker: Broker, topic: String, mechanism: SaslMechanism },
    Nats { broker: Broker, subject: String },
    Amqp { broker: Broker, vhost: String, exchange: String, routing_key: String },
}

impl ReceiverKind {
    /// Its name, in ARNs.
    pub fn name(&self) -> &'static str {
        match self {
            ReceiverKind::Webhook(_) => "webhook",
            ReceiverKind::Kafka { .. } => "kafka",
            ReceiverKind::Nats { .. } => "nats",
            ReceiverKind::Amqp { .. } => "amqp",
        }
    }

    /// `None`: it is a webhook.
    pub fn broker(&self) -> Option<&Broker> {
        match self {
            ReceiverKind::Webhook(_) => None,
            ReceiverKind::Kafka { broker, .. }
            | ReceiverKind::Nats { broker, .. }
            | ReceiverKind::Amqp { broker, .. } => Some(broker),
        }
    }
}

/// An address that something is posted to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// It is http or https.
    pub url: String,
    /// File with a bearer token, or with a complete `Authorization` value such as `Basic YW5uOnB3`.
    #[serde(default)]
    pub token_file: Option<PathBuf>,
    /// File with the CAs to trust (PEM); absent: those of the system.
    #[serde(default)]
    pub ca_file: Option<PathBuf>,
}

impl Webhook {
    /// An address that wants no token, of a server that the system's CAs vouch for.
    pub fn to(url: &str) -> Webhook {
        Webhook { url: url.into(), token_file: None, ca_file: None }
    }
}

/// How a message broker is reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// Each is `host:port`.
    pub servers: Vec<String>,
    pub tls: bool,
    /// File with the CAs to trust (PEM); absent: those of the system.
    pub ca_file: Option<PathBuf>,
    pub user: Option<String>,
    /// File with the password; for NATS without a user, with a token.
    pub password_file: Option<PathBuf>,
}

/// How a user logs in to Kafka.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

/// A bucket at an S3 endpoint that takes the bytes of old versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierSettings {
    /// The storage class by which lifecycle rules name it.
    pub class: String,
    pub endpoint: String,
    pub region: String,
    pub path_style: bool,
    pub bucket: String,
    pub prefix: String,
    /// The storage class that objects get at the endpoint; absent: its default.
    pub storage_class: Option<String>,
    /// Absent: the credentials of the environment.
    pub access_key: Option<String>,
    pub secret_key_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
}

impl EventReceiverSettings {
    /// One sentence per problem.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !is_name(&self.name) {
            problems.push(
                "has an invalid name; use only letters, digits, - and _, because the name is part of ARNs".to_owned(),
            );
        }
        match &self.kind {
            ReceiverKind::Webhook(Webhook { url, .. }) if !is_address(url) => {
                let how = "expected a URL such as https://pipeline.example.org/events";
                problems.push(format!("has the invalid url {:?}; {how}", redact_url(url)));
            }
            ReceiverKind::Nats { subject, .. }
                if subject.split('.').any(|word| word.is_empty() || word.contains([' ', '*', '>'])) =>
            {
                problems.push(format!(
                    "cannot publish to the subject {subject:?}; use a subject without wildcards, such as s3.events"
                ));
            }
            ReceiverKind::Amqp { vhost, exchange, routing_key, .. }
                if [vhost, exchange, routing_key].iter().any(|name| name.len() > 255) =>
            {
                problems.push("has a vhost, exchange or routing_key of more than 255 bytes; shorten it".into());
            }
            _ => {}
        }
        if let Some(broker) = self.kind.broker() {
            let wrong = broker.servers.iter().filter(|server| Broker::host_and_port(server).is_none());
            let how = "write host:port, without a scheme or credentials";
            problems.extend(wrong.map(|server| format!("has the invalid server {:?}; {how}", redact_url(server))));
            if broker.ca_file.is_some() && !broker.tls {
                problems.push("has a ca_file, which needs tls: true".into());
            }
            let is_token = broker.user.is_none() && matches!(self.kind, ReceiverKind::Nats { .. });
            if broker.user.is_some() != broker.password_file.is_some() && !is_token {
                problems.push("needs both user and password_file, or neither".into());
            }
        }
        problems.into_iter().map(|problem| format!("notification target {} {problem}", self.name)).collect()
    }
}

impl Broker {
    /// The parts of one of its servers; `None`: it is not `host:port`.
    pub fn host_and_port(server: &str) -> Option<(&str, u16)> {
        let (host, port) = server.rsplit_once(':')?;
        (!host.is_empty() && !host.contains(['/', '@', ',', ' '])).then_some((host, port.parse().ok()?))
    }
}

impl TierSettings {
    /// One sentence per problem.
    pub(super) fn problems(&self) -> Vec<String> {
        let is_archive = matches!(self.storage_class.as_deref(), Some("GLACIER" | "DEEP_ARCHIVE"));
        let checks = [
            (!is_name(&self.class), "needs a class of letters, digits, - and _"),
            (self.class == "STANDARD", "uses the class of the local drives; choose another name, such as COLD"),
            (!is_address(&self.endpoint), "needs an endpoint like https://s3.eu-central-1.amazonaws.com"),
            (is_archive, "has a storage_class that cannot be read without a restore; use GLACIER_IR"),
            (
                self.access_key.is_some() != self.secret_key_file.is_some(),
                "needs both access_key and secret_key_file, or neither",
            ),
        ];
        checks
            .iter()
            .filter(|(is_wrong, _)| *is_wrong)
            .map(|(_, what)| format!("the tier {} {what}", self.class))
            .collect()
    }
}

pub(super) fn is_address(url: &str) -> bool {
    ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}
