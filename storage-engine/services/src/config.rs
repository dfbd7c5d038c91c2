//! The settings of a store node. They are plain values, validated before any port is bound or drive is opened.
mod console;
mod pools;
mod problem;
mod rates;
mod services;
mod url;

pub use console::{ConsoleOidc, ConsoleSettings};
pub use pools::{POOL_DRIVES_MAX, PoolSettings, drives_per_set};
pub use problem::Problem;
pub use rates::{RateLimit, RateLimits, ReadRateLimits};
pub use services::{Broker, EventReceiverSettings, ReceiverKind, SaslMechanism, TierSettings, Webhook};

use problem::Problems;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use storage_core::access::{Declared, DeclaredUser, Ownership, Users};
use storage_core::bucket_pattern;
use storage_core::redact::redact_url;
use url::is_usable;

/// The settings of a store node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// One directory per drive of pool 1. Their number and order are fixed. Empty once that pool has been removed.
    pub drives: Vec<PathBuf>,
    /// The number of parity shards in each erasure set of pool 1. Default: half of a set's drives, at most 4.
    pub parity: Option<u8>,
    /// The other pools of a store on one machine.
    #[serde(default)]
    pub pools: Vec<PoolSettings>,
    /// The address of the S3 listener. Port 0 picks a free port.
    pub s3_listen: SocketAddr,
    /// The directory with `tls.crt` and `tls.key`. If set, the S3 listener accepts only TLS.
    pub s3_tls_dir: Option<PathBuf>,
    /// The directory of the audit log. `None` disables the log.
    pub audit_dir: Option<PathBuf>,
    /// The file with the master keys for server-side encryption. Without it, SSE-S3 and SSE-KMS are unavailable.
    pub encryption_keys_file: Option<PathBuf>,
    /// The Vault Transit endpoint that decrypts the keys in `encryption_keys_file`.
    pub encryption_vault: Option<Webhook>,
    /// The bucket that completed audit log files are moved to. Without it, they stay in `audit_dir`.
    pub audit_bucket: Option<AuditBucket>,
    /// The webhook that receives audit log entries as they are written.
    pub audit_webhook: Option<Webhook>,
    /// The notification targets that buckets can select.
    #[serde(default)]
    pub event_receivers: Vec<EventReceiverSettings>,
    /// The remote tiers that lifecycle rules can transition object data to.
    #[serde(default)]
    pub tiers: Vec<TierSettings>,
    /// Whether SSE-C keys are accepted over plain HTTP.
    #[serde(default)]
    pub customer_keys_over_http: bool,
    /// The origins whose web pages may use buckets that have no CORS configuration.
    #[serde(default)]
    pub cors_allowed_origins: Vec<String>,
    /// Whether MinIO's metrics URLs need no token.
    #[serde(default)]
    pub minio_public_metrics: bool,
    /// Whether the S3 endpoint refuses all admin requests.
    #[serde(default)]
    pub disable_admin_api: bool,
    /// The web console, if there is one.
    pub console: Option<ConsoleSettings>,
    /// Whether listeners and `arn:minio:` targets get MinIO's event names, source and version instead of S3's.
    #[serde(default)]
    pub minio_event_format: bool,
    /// The domains for virtual-hosted-style requests, without ports.
    #[serde(default)]
    pub s3_domains: Vec<String>,
    /// Addresses or CIDR networks of reverse proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers are believed.
    #[serde(default)]
    pub trusted_proxies: Vec<String>,
    /// The number of days in which the scrubber reads all data once. 0 disables scrubbing.
    #[serde(default = "scrub_days")]
    pub scrub_days: u32,
    /// The number of days after which replicated buckets with Object Lock free the data of permanently deleted
    /// versions. `None` keeps it.
    pub free_locked_after_days: Option<u32>,
    /// Whether these drives held a store before. If they did and are now all empty, the disks are probably not mounted.
    #[serde(default)]
    pub had_store: bool,
    /// Region in request signatures.
    #[serde(default = "region")]
    pub region: String,
    /// Users that may sign requests.
    #[serde(default)]
    pub users: Vec<User>,
    /// Policies that users and groups may have.
    #[serde(default)]
    pub policies: Vec<PolicySettings>,
    /// Groups of users.
    #[serde(default)]
    pub groups: Vec<Group>,
    /// The OIDC issuers whose tokens can be exchanged for temporary credentials.
    #[serde(default)]
    pub web_identities: Vec<WebIdentity>,
    /// Buckets created at start. Removing one here does not delete it.
    #[serde(default)]
    pub buckets: Vec<BucketSettings>,
    /// The Object Ownership setting of buckets that are created without one. It decides whether ACLs apply.
    #[serde(default)]
    pub object_ownership: Ownership,
    /// Limits for clients.
    #[serde(default)]
    pub limits: Limits,
}

/// The bucket that stores the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditBucket {
    /// The name of the bucket, which is created with Object Lock.
    pub name: String,
    /// The retention period of each audit log file, in days.
    pub keep_days: u32,
}

/// Limits of the S3 listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// The maximum number of concurrent connections. At the limit, a new client replaces a stalled connection or waits in the
    /// listen queue.
    pub connections_max: u32,
    /// The maximum number of concurrent connections from one IPv4 address or IPv6 /64. Further ones get 503 `SlowDown`. All
    /// clients behind one proxy count as one address, unless it is one of the `trusted_proxies`, which are exempt.
    pub connections_per_address_max: u32,
    /// The maximum number of wrong signatures per minute for one access key from one address. Further wrong signatures are
    /// throttled until the minute is over.
    pub failed_logins_per_minute_max: u32,
    /// The memory budget for connections, request bodies and responses. If absent, it is derived from the cgroup's limit.
    pub memory_bytes: Option<u64>,
}

/// The smallest allowed memory budget. It is enough for one upload to a store with 16 drives.
pub const MEMORY_BYTES_MIN: u64 = 64 << 20;

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections_max: 1024,
            connections_per_address_max: 512,
            failed_logins_per_minute_max: 30,
            memory_bytes: None,
        }
    }
}

/// A user that may sign S3 requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct User {
    /// The user's name, as used in policies.
    pub name: String,
    /// The user's access keys. Having several allows rotation without downtime.
    pub keys: Vec<AccessKey>,
    /// Whether the user may bypass governance retention in requests that ask to.
    pub bypass_governance: bool,
    /// The names of the user's policies. If this is `None` and the user has no groups, the user may do everything.
    pub policies: Option<Vec<String>>,
    /// The names of the groups whose policies also apply to the user.
    pub groups: Vec<String>,
    /// Whether all of the user's keys are rejected.
    pub disabled: bool,
}

impl User {
    /// Creates an unrestricted user with one access key, which is also the user's name.
    pub fn with_key(access_key: &str, secret_key_file: PathBuf) -> User {
        let key = AccessKey { access_key: access_key.into(), secret_key_file, expires_millis: None };
        User { name: access_key.into(), keys: vec![key], ..User::default() }
    }

    fn declared(&self) -> DeclaredUser<'_> {
        DeclaredUser {
            name: &self.name,
            access_keys: self.keys.iter().map(|key| key.access_key.as_str()).collect(),
            policies: self.policies.as_deref(),
            groups: &self.groups,
            may_bypass: self.bypass_governance,
        }
    }
}

/// An access key of a user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessKey {
    /// The access key ID.
    pub access_key: String,
    /// The file that contains the secret key. Trailing whitespace is ignored.
    pub secret_key_file: PathBuf,
    /// When the key expires, in Unix milliseconds. `None` means never.
    pub expires_millis: Option<u64>,
}

/// A named IAM policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicySettings {
    /// The name that users and groups use to refer to the policy.
    pub name: String,
    /// The policy as JSON.
    pub document: serde_json::Value,
}

/// A group of users that share policies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The name that users use to refer to the group.
    pub name: String,
    /// The names of the group's policies.
    pub policies: Vec<String>,
}

/// An OIDC issuer whose tokens the store accepts, such as a Kubernetes API server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebIdentity {
    /// The issuer's local name. Its subjects are named `NAME:SUBJECT`.
    pub name: String,
    /// The required `iss` claim.
    pub issuer: String,
    /// The accepted audiences. A token's `aud` claim must contain at least one.
    pub audiences: Vec<String>,
    /// The location of the issuer's signing keys.
    pub keys: KeyPlace,
    /// The token claim that lists the policies to attach, if any.
    pub policies_claim: Option<String>,
    /// The policies to attach, by the token's subject.
    pub subjects: Vec<SubjectPolicies>,
}

impl WebIdentity {
    /// Returns the policy names of every `subjects` entry that matches this subject.
    pub fn policies_of(&self, subject: &str) -> impl Iterator<Item = &String> {
        self.subjects
            .iter()
            .filter(|rule| bucket_pattern::matches(&rule.subject, subject))
            .flat_map(|rule| &rule.policies)
    }
}

/// Where an issuer publishes its keys (JWKS).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyPlace {
    File(PathBuf),
    Url {
        url: String,
        /// The PEM file with the CAs to trust for the URL. Default: the system's CAs.
        ca_file: Option<PathBuf>,
        /// The file with a bearer token to send when fetching the keys, if any.
        token_file: Option<PathBuf>,
    },
}

/// The policies of the tokens whose subject matches a pattern.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubjectPolicies {
    /// The `sub` claim to match. A trailing `*` matches any suffix.
    pub subject: String,
    pub policies: Vec<String>,
}

/// A bucket to create at start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketSettings {
    /// The bucket's name, following the S3 naming rules.
    pub name: String,
    /// Whether versioning is on.
    #[serde(default)]
    pub versioning: bool,
    /// Whether Object Lock is enabled. It requires versioning and cannot be disabled later.
    #[serde(default)]
    pub object_lock: bool,
    /// The maximum total size of the bucket's versions, in bytes.
    pub quota_bytes: Option<u64>,
    /// The maximum number of versions in the bucket, not counting delete markers.
    pub quota_objects: Option<u64>,
}

/// The minimum length of a secret key, because shorter ones can be guessed.
pub const SECRET_BYTES_MIN: usize = 8;

/// Well-known default access keys; a store that accepts one is open to everybody.
const DEFAULT_ACCESS_KEYS: [&str; 2] = ["minioadmin", "rustfsadmin"];

/// The error for invalid settings, with one message per problem.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid store settings: {}", .0.join("; "))]
pub struct Invalid(pub Vec<String>);

impl Settings {
    /// Creates minimal settings: these drives and this address, and no users.
    pub fn new(drives: Vec<PathBuf>, s3_listen: SocketAddr) -> Settings {
        Settings {
            drives,
            parity: None,
            pools: Vec::new(),
            s3_listen,
            s3_tls_dir: None,
            audit_dir: None,
            encryption_keys_file: None,
            encryption_vault: None,
            audit_bucket: None,
            audit_webhook: None,
            event_receivers: Vec::new(),
            tiers: Vec::new(),
            customer_keys_over_http: false,
            cors_allowed_origins: Vec::new(),
            minio_public_metrics: false,
            disable_admin_api: false,
            console: None,
            minio_event_format: false,
            s3_domains: Vec::new(),
            trusted_proxies: Vec::new(),
            scrub_days: 0,
            free_locked_after_days: None,
            had_store: false,
            region: region(),
            users: Vec::new(),
            policies: Vec::new(),
            groups: Vec::new(),
            web_identities: Vec::new(),
            buckets: Vec::new(),
            object_ownership: Ownership::default(),
            limits: Limits::default(),
        }
    }

    /// Resolves the configured users with their groups and policies.
    ///
    /// # Errors
    /// One message per problem.
    pub fn access(&self) -> Result<Users, Vec<String>> {
        users_of(&self.users, &self.groups, &self.policies)
    }

    /// The access keys of all users.
    pub fn keys(&self) -> impl Iterator<Item = &AccessKey> {
        self.users.iter().flat_map(|user| &user.keys)
    }

    /// Validates the settings without any I/O. Problems with drives and files appear when they are opened.
    ///
    /// # Errors
    /// [`Invalid`], with one message per problem.
    pub fn check(&self) -> Result<(), Invalid> {
        let messages: Vec<String> = self.problems().into_iter().map(|problem| problem.message).collect();
        if messages.is_empty() { Ok(()) } else { Err(Invalid(messages)) }
    }

    /// Returns the problems that [`Settings::check`] reports, each with the setting that has it.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Problems::default();
        self.add_pool_problems(&mut problems);
        if let Some(AuditBucket { name, keep_days }) = &self.audit_bucket {
            if self.audit_dir.is_none() {
                problems.push_general("audit_bucket requires audit_dir, where entries are written first".into());
            }
            if !(1..=36_500).contains(keep_days) {
                problems.push_general(format!("audit_bucket.keep_days is {keep_days}, must be between 1 and 36500"));
            }
            if self.buckets.iter().any(|bucket| bucket.name == *name) {
                problems.push("buckets", format!("the bucket {name} is the audit bucket; remove it from `buckets`"));
            }
        }
        if let Some(Webhook { url, .. }) = &self.audit_webhook {
            if self.audit_dir.is_none() {
                problems.push_general("audit_webhook requires audit_dir, where entries wait for delivery".into());
            }
            if !is_usable(url) {
                let url = redact_url(url);
                problems.push_general(format!(
                    "invalid audit_webhook.url {url:?}: expected a URL such as https://logs.example.org/audit"
                ));
            }
        }
        if let Some(Webhook { url, .. }) = &self.encryption_vault {
            if self.encryption_keys_file.is_none() {
                problems.push_general(
                    "encryption_vault requires encryption_keys_file, which holds the wrapped keys".into(),
                );
            }
            if !is_usable(url) {
                let url = redact_url(url);
                let like = "https://vault:8200/v1/transit/decrypt/KEY";
                problems.push_general(format!("invalid encryption_vault.url {url:?}: expected a URL such as {like}"));
            }
        }
        problems.extend("event_receivers", self.event_receivers.iter().flat_map(EventReceiverSettings::problems));
        problems.extend("tiers", self.tiers.iter().flat_map(TierSettings::problems));
        problems.repeated("tiers", "the tier", self.tiers.iter().map(|tier| &tier.class));
        for proxy in self.trusted_proxies.iter().filter(|proxy| parse_network(proxy).is_none()) {
            let message = format!("trusted proxy {proxy:?} is not an IP address or a network such as 10.0.0.0/24");
            problems.push("trusted_proxies", message);
        }
        for origin in self.cors_allowed_origins.iter().filter(|origin| !is_origin(origin)) {
            let expected = "expected *, or a lower-case origin without a path, such as https://*.example.org";
            problems.push("cors_allowed_origins", format!("the origin {origin:?} is invalid: {expected}"));
        }
        for domain in &self.s3_domains {
            let is_name = |label: &str| {
                !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
            };
            if !domain.split('.').all(is_name) {
                let message = format!(
                    "the domain {domain:?} is invalid: expected a host name without a port, such as s3.example.org"
                );
                problems.push("s3_domains", message);
            }
        }
        if self.region.is_empty() || !self.region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            problems
                .push("region", format!("region {:?} is invalid: use only letters, digits and hyphens", self.region));
        }
        for key in self.keys().map(|key| &key.access_key) {
            problems.extend("users", check_access_key(key).err());
        }
        let Limits { connections_max, connections_per_address_max, failed_logins_per_minute_max, memory_bytes } =
            self.limits;
        if let Some(bytes) = memory_bytes.filter(|bytes| *bytes < MEMORY_BYTES_MIN) {
            problems.push("limits", format!("limits.memory_bytes is {bytes}, which is too small; set at least 64Mi"));
        }
        for (name, value) in [
            ("connections_max", connections_max),
            ("connections_per_address_max", connections_per_address_max),
            ("failed_logins_per_minute_max", failed_logins_per_minute_max),
        ] {
            if value == 0 {
                problems.push("limits", format!("limits.{name} is 0, must be at least 1"));
            }
        }
        problems.repeated("users", "the access key", self.keys().map(|key| &key.access_key));
        problems.repeated("users", "the user", self.users.iter().map(|user| &user.name));
        problems.repeated("groups", "the group", self.groups.iter().map(|group| &group.name));
        match Users::resolve(&declared(&self.users, &self.groups, &self.policies)) {
            Ok(users) => problems.extend("web_identities", self.lacking_policies(&users)),
            Err(more) => problems.0.extend(more.into_iter().map(Problem::in_definition)),
        }
        problems.repeated("web_identities", "the web identity", self.web_identities.iter().map(|it| &it.name));
        problems.repeated("web_identities", "the web identity issuer", self.web_identities.iter().map(|it| &it.issuer));
        problems.repeated("event_receivers", "the notification target", self.event_receivers.iter().map(|it| &it.name));
        problems.repeated("buckets", "the bucket", self.buckets.iter().map(|bucket| &bucket.name));
        for bucket in self.buckets.iter().filter(|b| b.object_lock && !b.versioning) {
            let message = format!("the bucket {} has object_lock, which requires versioning: true", bucket.name);
            problems.push("buckets", message);
        }
        problems.0
    }

    /// Returns a message for each web identity subject that refers to an undefined policy.
    fn lacking_policies(&self, users: &Users) -> Vec<String> {
        let rules =
            self.web_identities.iter().flat_map(|issuer| issuer.subjects.iter().map(move |rule| (issuer, rule)));
        let lacks = rules.filter(|(_, rule)| users.policies(&rule.policies).is_none());
        let said = |(issuer, rule): (&WebIdentity, &SubjectPolicies)| {
            let (name, subject, policies) = (&issuer.name, &rule.subject, rule.policies.join(", "));
            format!(
                "the web identity {name} refers to an undefined policy for subject {subject}; check these names: {policies}"
            )
        };
        lacks.map(said).collect()
    }
}

/// Checks that an access key can be used in a signature and is not a well-known default.
///
/// # Errors
/// A message that says which requirement the key violates.
pub fn check_access_key(key: &str) -> Result<(), String> {
    let is_visible = |b: u8| b.is_ascii_graphic() && b != b'/' && b != b',' && b != b'=';
    if !(3..=128).contains(&key.len()) || !key.bytes().all(is_visible) {
        return Err(format!(
            "the access key {key:?} is invalid: expected 3 to 128 visible ASCII characters other than / , ="
        ));
    }
    match DEFAULT_ACCESS_KEYS.contains(&key) {
        true => Err(format!("the access key {key} is a well-known default; choose another")),
        false => Ok(()),
    }
}

/// Resolves each user's groups and policies.
///
/// # Errors
/// One message per problem.
pub fn users_of(users: &[User], groups: &[Group], policies: &[PolicySettings]) -> Result<Users, Vec<String>> {
    Users::new(&declared(users, groups, policies))
}

fn declared<'a>(users: &'a [User], groups: &'a [Group], policies: &'a [PolicySettings]) -> Declared<'a> {
    Declared {
        policies: policies.iter().map(|policy| (policy.name.as_str(), &policy.document)).collect(),
        groups: groups.iter().map(|group| (group.name.as_str(), group.policies.as_slice())).collect(),
        users: users.iter().map(User::declared).collect(),
    }
}

/// Whether a pattern with at most one `*` can match the Origin header of a browser.
fn is_origin(pattern: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"*+-.:[]_".contains(&b))
    };
    let is_url = pattern.split_once("://").is_some_and(|(scheme, host)| is_part(scheme) && is_part(host));
    pattern == "*" || is_url && pattern.matches('*').count() <= 1
}

/// The default scrub interval, in days.
pub fn scrub_days() -> u32 {
    30
}

fn region() -> String {
    "us-east-1".into()
}

/// Parses an IP address or a CIDR network.
pub fn parse_network(text: &str) -> Option<ipnet::IpNet> {
    let text = text.trim();
    text.parse().ok().or_else(|| text.parse::<std::net::IpAddr>().ok().map(|address| address.to_canonical().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        let photos =
            BucketSettings { name: "photos".into(), versioning: true, object_lock: true, ..BucketSettings::default() };
        let drives = (0..4).map(|i| format!("/d/{i}").into()).collect();
        Settings {
            users: vec![User::with_key("writer", "/k".into())],
            buckets: vec![photos],
            ..Settings::new(drives, ([127, 0, 0, 1], 0).into())
        }
    }

    #[test]
    fn all_problems_are_reported_together() {
        assert_eq!(settings().check(), Ok(()));
        let mut bad = settings();
        bad.drives[1] = bad.drives[0].clone();
        bad.parity = Some(3);
        bad.region = "eu west".into();
        bad.users[0].keys[0].access_key = "minioadmin".into();
        bad.users[0].policies = Some(vec!["readonly".into(), "redaonly".into()]);
        bad.buckets.push(bad.buckets[0].clone());
        bad.buckets[0].versioning = false;
        bad.limits.connections_max = 0;
        assert_eq!(bad.check().unwrap_err().0.len(), 8);
    }

    #[test]
    fn the_url_of_every_webhook_is_validated() {
        let check = |url: &str| {
            let kind = ReceiverKind::Webhook(Webhook::to(url));
            let target = EventReceiverSettings { name: "hook".into(), kind, replicated: false, allowed_buckets: None };
            let settings = Settings {
                audit_dir: Some("/audit".into()),
                audit_webhook: Some(Webhook::to(url)),
                encryption_keys_file: Some("/keys".into()),
                encryption_vault: Some(Webhook::to(url)),
                event_receivers: vec![target],
                ..settings()
            };
            settings.check()
        };
        assert_eq!(check("https://ann:secret@hook:8443/a"), Ok(()));
        let Invalid(problems) = check("https://ann:secret@hook:84433/a").unwrap_err();
        assert_eq!(problems.len(), 3);
        assert!(problems.iter().all(|problem| problem.contains("https://***@hook:84433/a")), "{problems:?}");
    }
}
