//! Settings for the outside services that a store uses: webhooks, message brokers and tiers.
use super::url::{has_http_scheme, is_usable};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use storage_core::redact::redact_url;

/// The settings of a notification target for bucket events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventReceiverSettings {
    /// The name by which bucket notification configurations refer to the target.
    pub name: String,
    /// The type of the target and its connection settings.
    pub kind: ReceiverKind,
    /// Whether the target also receives events for changes replicated from other sites.
    #[serde(default)]
    pub replicated: bool,
    /// The buckets that may use the target; a trailing `*` matches any suffix. If absent, every bucket may.
    pub allowed_buckets: Option<Vec<String>>,
}

/// The type of a notification target, with its connection settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReceiverKind {
    Webhook(Webhook),
    Kafka { broker: Broker, topic: String, mechanism: SaslMechanism },
    Nats { broker: Broker, subject: String },
    Amqp { broker: Broker, vhost: String, exchange: String, routing_key: String },
}

impl ReceiverKind {
    /// Returns the name of the target type as it appears in ARNs, such as `webhook`.
    pub fn name(&self) -> &'static str {
        match self {
            ReceiverKind::Webhook(_) => "webhook",
            ReceiverKind::Kafka { .. } => "kafka",
            ReceiverKind::Nats { .. } => "nats",
            ReceiverKind::Amqp { .. } => "amqp",
        }
    }

    /// Returns the connection settings of the message broker, or `None` for a webhook.
    pub fn broker(&self) -> Option<&Broker> {
        match self {
            ReceiverKind::Webhook(_) => None,
            ReceiverKind::Kafka { broker, .. }
            | ReceiverKind::Nats { broker, .. }
            | ReceiverKind::Amqp { broker, .. } => Some(broker),
        }
    }
}

/// An HTTP endpoint that the store sends POST requests to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// The `http` or `https` URL of the endpoint.
    pub url: String,
    /// File with a bearer token, or with a complete `Authorization` value such as `Basic YW5uOnB3`.
    pub token_file: Option<PathBuf>,
    /// The PEM file with the CAs to trust. Default: the system's CAs.
    pub ca_file: Option<PathBuf>,
}

impl Webhook {
    /// Creates a webhook for `url` that sends no token and trusts the system's CAs.
    pub fn to(url: &str) -> Webhook {
        Webhook { url: url.into(), token_file: None, ca_file: None }
    }
}

/// The connection settings of a message broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// The addresses of the broker's servers, each as `host:port`.
    pub servers: Vec<String>,
    pub tls: bool,
    /// The PEM file with the CAs to trust. Default: the system's CAs.
    pub ca_file: Option<PathBuf>,
    pub user: Option<String>,
    /// The file with the password. For NATS without a user, the file holds a token instead.
    pub password_file: Option<PathBuf>,
}

/// The SASL mechanism used to authenticate to Kafka.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

/// A remote storage tier: a bucket at an S3 endpoint that lifecycle rules transition object data to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierSettings {
    /// The storage class name that lifecycle rules use for this tier.
    pub class: String,
    pub endpoint: String,
    pub region: String,
    pub path_style: bool,
    pub bucket: String,
    pub prefix: String,
    /// The storage class that objects get at the remote endpoint. Default: the endpoint's own default.
    pub storage_class: Option<String>,
    /// The access key for the remote endpoint. If absent, credentials come from the environment.
    pub access_key: Option<String>,
    pub secret_key_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
}

impl EventReceiverSettings {
    /// Validates the settings and returns one message per problem.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !is_name(&self.name) {
            problems.push(
                "has an invalid name; use only letters, digits, - and _, because the name is part of ARNs".to_owned(),
            );
        }
        match &self.kind {
            ReceiverKind::Webhook(Webhook { url, .. }) if !is_usable(url) => {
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
    /// Splits a server address into host and port. Returns `None` if it is not `host:port`.
    pub fn host_and_port(server: &str) -> Option<(&str, u16)> {
        let (host, port) = server.rsplit_once(':')?;
        (!host.is_empty() && !host.contains(['/', '@', ',', ' '])).then_some((host, port.parse().ok()?))
    }
}

impl TierSettings {
    /// Validates the settings and returns one message per problem.
    pub(super) fn problems(&self) -> Vec<String> {
        let is_archive = matches!(self.storage_class.as_deref(), Some("GLACIER" | "DEEP_ARCHIVE"));
        let checks = [
            (!is_name(&self.class), "has an invalid class; use only letters, digits, - and _"),
            (self.class == "STANDARD", "uses the class of the local drives; choose another name, such as COLD"),
            (!has_http_scheme(&self.endpoint), "needs an endpoint like https://s3.eu-central-1.amazonaws.com"),
            (is_archive, "has a storage_class that cannot be read without a restore; use GLACIER_IR"),
            (
                self.access_key.is_some() != self.secret_key_file.is_some(),
                "needs both access_key and secret_key_file, or neither",
            ),
        ];
        let failed = checks.iter().filter(|(is_wrong, _)| *is_wrong);
        failed.map(|(_, what)| format!("the tier {} {what}", self.class)).collect()
    }
}

pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}
