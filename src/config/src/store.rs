//! The configuration file of a standalone store. A site's configuration file uses the same `store` section.
pub(super) mod cluster;
mod console;
pub(super) mod pools;
pub(super) mod rates;
mod services;

use super::{Problems, absent, admin_listen};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use isthmus_rule::accept::parse_bytes;
use isthmus_rule::resource::shared::Bytes;
use schemars::JsonSchema;
use serde::Deserialize;
use services::{EventReceiverFile, TierFile, WebhookFile};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use storage_api::serve as api;
use storage_core::access::Ownership;
use storage_core::identity::{IdentityFiles, ServerCertificate};
use storage_core::redact::redact_url;
use storage_core::text_file;
use storage_services::config as engine;

/// Names the node's zone if its file does not, as in pods that share one file.
const ZONE_VARIABLE: &str = "ISTHMUS_ZONE";

/// Settings of a store. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The site ID that is recorded in every version written here.
    pub origin: String,
    /// The settings of the storage engine.
    pub store: engine::Settings,
    /// Whether to accept requests as MinIO does, or `None` to decide for each bucket.
    pub minio_compatibility: Option<bool>,
    /// The directory for the drives' indexes, or `None` if each drive holds its own.
    pub index_dir: Option<PathBuf>,
    /// The settings of the private API, which the replicator uses.
    pub api: api::ApiSettings,
    /// The store's nodes, or `None` if it runs on one machine.
    pub cluster: Option<storage_cluster::ClusterSettings>,
    /// The zone or rack of this node.
    pub zone: Option<String>,
    /// The listen address of the health probes and metrics.
    pub admin_listen: SocketAddr,
    /// The file that the listeners' actual addresses are written to, as JSON.
    pub ports_file: Option<PathBuf>,
}

/// The configuration file as deserialized. The doc comments of its fields become the configuration reference.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// ID of the site that this store belongs to. It is recorded in every version written here and must never change.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$"))]
    origin: String,
    /// The object store: drives, S3 endpoint, users and buckets.
    store: StoreFile,
    /// The private API, through which the replicator reaches the store.
    api: ApiFile,
    /// Makes this process one node of a store that spans several. `store.drives` then lists this node's drives.
    /// `store.parity` refers to the drives of all nodes, and is at least the number of drives on one node. Changes need
    /// a restart. Default: the store runs on one machine.
    cluster: Option<cluster::ClusterFile>,
    /// IP address and port of the health probes and metrics. Port 0 picks a free port. Default: `127.0.0.1:9090`.
    #[serde(default = "admin_listen")]
    admin_listen: String,
    /// File to which the actual address of each listener is written as JSON, once all are listening. Useful with port
    /// 0. Default: none.
    ports_file: Option<PathBuf>,
}

/// The `api` section. The private API uses mutual TLS and accepts only the listed clients.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ApiFile {
    /// IP address and port on which the replicator connects, over mutual TLS. Port 0 picks a free port. Default:
    /// `0.0.0.0:9001`.
    #[serde(default = "api_listen")]
    listen: String,
    /// Directory with the store's certificate (`tls.crt`, `tls.key`) and the CA of client certificates (`ca.crt`).
    tls_dir: PathBuf,
    /// URI SANs of the client certificates to accept, such as `spiffe://example.org/site/fra/replicator`. An empty list
    /// says that the store has no replicator, so that it never waits for one on empty drives.
    clients: Vec<String>,
}

/// The `store` section of a configuration file.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreFile {
    /// One directory per drive of pool 1. More than 16 are split into equal erasure sets. Their number and order cannot
    /// change; add a pool to grow. Required until pool 1 has been removed. Default: none.
    #[serde(default)]
    #[schemars(length(min = 1, max = engine::POOL_DRIVES_MAX))]
    drives: Vec<PathBuf>,
    /// Number of parity shards in each erasure set of pool 1, which is how many of its drives can fail without data loss. It
    /// cannot exceed half of a set's drives, or change later. Default: half of a set's drives, at most 4.
    parity: Option<u8>,
    /// The other pools of a store on one machine, where a new entry takes effect without a restart. On a node, its drives in
    /// each of `cluster.pools` that has `nodes_of_pool`. Default: none.
    #[serde(default)]
    pools: Vec<pools::PoolFile>,
    /// Directory for the indexes of all drives of this machine, such as an SSD beside hard disks. The next start moves them.
    /// A lost index is rebuilt from its drive. Default: each drive holds its own index.
    pub(super) index_dir: Option<PathBuf>,
    /// Number of days in which the scrubber reads all data once, to find and repair bit rot. 0 disables scrubbing.
    /// Default: 30.
    scrub_days: Option<u32>,
    /// Number of days after which a replicated bucket with Object Lock frees the data of permanently deleted versions.
    /// After that, a retention or legal hold that arrives from another site cannot restore the version here. Default:
    /// never.
    #[schemars(range(min = 1))]
    free_locked_after_days: Option<u32>,
    /// IP address and port of the S3 endpoint. Port 0 picks a free port. Default: `0.0.0.0:9000`.
    #[serde(default = "s3_listen")]
    s3_listen: String,
    /// Directory with `tls.crt` (PEM, server certificate first) and `tls.key`. If set, the S3 endpoint accepts only TLS
    /// 1.2 and 1.3. The files are reloaded every minute. Default: plain HTTP.
    s3_tls_dir: Option<PathBuf>,
    /// Directory of the audit log, which has one line of JSON per S3 request. Default: no audit log.
    audit_dir: Option<PathBuf>,
    /// File with the master keys for server-side encryption: one `name:key` per line, newest last, where the key is 32
    /// random bytes in base64. Back it up, because encrypted objects cannot be read without it. Default: none; SSE-S3
    /// and SSE-KMS are unavailable.
    encryption_keys_file: Option<PathBuf>,
    /// Vault or OpenBao Transit endpoint that decrypts the keys in `encryption_keys_file`, such as
    /// `https://vault:8200/v1/transit/decrypt/KEY`. Default: none; the file holds plaintext keys.
    encryption_vault: Option<WebhookFile>,
    /// Bucket to which audit log files are moved within an hour, and where Object Lock protects them. Requires
    /// `audit_dir`. Default: none; files stay in `audit_dir`.
    audit_bucket: Option<AuditBucketFile>,
    /// Webhook that receives audit log entries as they are written. Requires `audit_dir`. Default: none.
    audit_webhook: Option<WebhookFile>,
    /// Targets for event notifications. A bucket selects among them with PutBucketNotificationConfiguration. Default:
    /// none.
    #[serde(default)]
    event_receivers: Vec<EventReceiverFile>,
    /// Remote tiers: buckets at other S3 endpoints to which lifecycle rules can transition object data. Default: none.
    #[serde(default)]
    tiers: Vec<TierFile>,
    /// Accepts SSE-C keys over plain HTTP. Use it only behind a proxy that terminates TLS, or for tests. Default:
    /// false.
    #[serde(default)]
    customer_keys_over_http: bool,
    /// Origins whose web pages may use every bucket that has no CORS configuration, such as `https://*.example.org` or `*`.
    /// Requests are still authorized as usual. Default: none.
    #[serde(default)]
    cors_allowed_origins: Vec<String>,
    /// Accepts requests as MinIO does: any signing region, keys with a leading slash, canned ACLs, and UTF-8 in metadata.
    /// Default: on for the buckets that are migrated from MinIO, and for those that are created afterwards.
    #[serde(default)]
    pub(super) minio_compatibility: Option<bool>,
    /// Serves MinIO's metrics URLs at the S3 port without a bearer token. They show the names and sizes of all buckets.
    /// Default: false.
    #[serde(default)]
    minio_public_metrics: bool,
    /// Uses MinIO's `eventName`, `eventSource` and `eventVersion` in the events for listeners and `arn:minio:` targets. Set
    /// it if their consumers were written for MinIO. Default: false.
    #[serde(default)]
    minio_event_format: bool,
    /// Refuses the admin API and `mc admin` at the S3 port. The console then shows only buckets and objects. Default: false.
    #[serde(default)]
    disable_admin_api: bool,
    /// The web console. Changes need a restart. Default: no console.
    console: Option<console::ConsoleFile>,
    /// Domains for virtual-hosted-style requests, such as `s3.example.org` for `photos.s3.example.org`. Path-style
    /// requests always work. Default: none.
    #[serde(default)]
    s3_domains: Vec<String>,
    /// IP addresses or CIDR networks of the reverse proxies in front of the S3 listener. For requests from them, policies and the
    /// audit log use the client's address from `X-Forwarded-For` and its protocol from `X-Forwarded-Proto`. Default: none.
    #[serde(default)]
    trusted_proxies: Vec<String>,
    /// Region that clients must use in request signatures. Default: `us-east-1`.
    #[serde(default = "region")]
    region: String,
    /// Users and their access keys. Default: none.
    #[serde(default)]
    users: Vec<UserFile>,
    /// Groups, which attach policies to several users. Default: none.
    #[serde(default)]
    groups: Vec<GroupFile>,
    /// Named IAM policies for users and groups, in addition to the built-in `readonly`, `readwrite`, `writeonly`,
    /// `diagnostics` and `consoleAdmin`. Default: none.
    #[serde(default)]
    policies: Vec<PolicyFile>,
    /// OIDC issuers, such as a Kubernetes API server, whose tokens AssumeRoleWithWebIdentity exchanges for temporary
    /// credentials. Default: none.
    #[serde(default)]
    web_identities: Vec<WebIdentityFile>,
    /// Buckets to create at startup. Removing an entry does not delete the bucket. Default: none.
    #[serde(default)]
    buckets: Vec<BucketFile>,
    /// Object ownership of buckets that clients create without specifying it. `BucketOwnerEnforced` disables ACLs. It
    /// does not affect the buckets listed under `buckets`. Default: `BucketOwnerEnforced`.
    #[serde(default)]
    object_ownership: OwnershipFile,
    /// Limits on S3 clients. A key that is omitted keeps its default.
    #[serde(default)]
    limits: LimitsFile,
}

/// The bucket that stores the audit log.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AuditBucketFile {
    /// Name of the bucket. It is created with Object Lock, and must not also be listed under `buckets`.
    name: String,
    /// Retention period of each audit log file, in days (1 to 36500). No user can delete the file earlier.
    keep_days: u32,
}

/// The S3 Object Ownership settings.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
enum OwnershipFile {
    #[default]
    BucketOwnerEnforced,
    BucketOwnerPreferred,
    ObjectWriter,
}

/// The `store.limits` section.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct LimitsFile {
    /// Maximum number of concurrent S3 connections. Further clients wait. Default: 1024.
    connections_max: Option<u32>,
    /// Maximum number of concurrent S3 connections from one IPv4 address or IPv6 /64. Further ones get 503 `SlowDown`.
    /// The `trusted_proxies` are exempt. Default: 512.
    connections_per_address_max: Option<u32>,
    /// Maximum number of invalid signatures per minute for one access key from one address. Further invalid ones are
    /// delayed and get 503 `SlowDown`. Default: 30.
    failed_logins_per_minute_max: Option<u32>,
    /// Memory budget for S3 connections, request bodies and responses, such as `1Gi`; at least `64Mi`. The index
    /// caches may use half as much in addition. Default: a quarter of the cgroup's memory limit, or 384 MiB without one.
    memory_bytes: Option<Bytes>,
    /// Request and bandwidth limits of users. Changes apply without a restart. Default: none.
    users: Vec<rates::RateLimitFile>,
    /// Request and bandwidth limits of buckets. Changes apply without a restart. Default: none.
    buckets: Vec<rates::RateLimitFile>,
    /// Rate at which each new drive is rebuilt, such as `100Mi`; at least `64Ki`. Changes apply without a restart. Default: full
    /// speed, for half of the time while clients are active.
    rebuild_bytes_per_second: Option<Bytes>,
}

/// A user in the configuration file.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UserFile {
    /// User name, as used in policies. Default: the access key.
    name: Option<String>,
    /// Access key ID, 3 to 128 characters.
    access_key: String,
    /// File that contains the secret key.
    secret_key_file: PathBuf,
    /// Time at which the access key expires, such as `2027-01-31T00:00:00Z`. Default: never.
    expires: Option<String>,
    /// Additional access keys of this user, for rotating a key without downtime. Default: none.
    #[serde(default)]
    other_keys: Vec<KeyFile>,
    /// Allows this user to bypass governance retention with `x-amz-bypass-governance-retention`. Default: false.
    #[serde(default)]
    bypass_governance: bool,
    /// Names of the policies attached to this user. A user with neither `policies` nor `groups` may do everything that
    /// no bucket policy denies.
    policies: Option<Vec<String>>,
    /// Names of the groups whose policies also apply to this user. Default: none.
    #[serde(default)]
    groups: Vec<String>,
    /// Rejects all of this user's access keys. Default: false.
    #[serde(default)]
    disabled: bool,
}

/// An additional access key of a user.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct KeyFile {
    /// Access key ID, 3 to 128 characters.
    access_key: String,
    /// File that contains the secret key.
    secret_key_file: PathBuf,
    /// Time at which this key expires, such as `2027-01-31T00:00:00Z`. Default: never.
    expires: Option<String>,
}

/// A group of users that share policies.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GroupFile {
    /// Group name, as listed in a user's `groups`.
    name: String,
    /// Names of the policies to attach.
    policies: Vec<String>,
}

/// A named IAM policy.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PolicyFile {
    /// Policy name, as listed in the `policies` of a user or group.
    name: String,
    /// The IAM policy document, with `Version` and `Statement`. JSON can be pasted unchanged.
    document: serde_json::Map<String, serde_json::Value>,
}

/// An OIDC issuer whose tokens (JWTs) the store accepts.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WebIdentityFile {
    /// Local name of the issuer. In policies, its subjects are named `NAME:SUBJECT`.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$"))]
    name: String,
    /// Required `iss` claim, such as `https://kubernetes.default.svc.cluster.local`. Default: that of the token in
    /// `token_file`.
    issuer: Option<String>,
    /// Accepted audiences. A token's `aud` claim must contain at least one.
    #[schemars(length(min = 1))]
    audiences: Vec<String>,
    /// The issuer's signing keys (JWKS): a file, or an HTTPS URL such as
    /// `https://kubernetes.default.svc/openid/v1/jwks`.
    keys: String,
    /// PEM file with the CAs to trust for the `keys` URL. Default: the system's CAs.
    ca_file: Option<PathBuf>,
    /// File with a bearer token to send when fetching the `keys` URL. Default: none.
    token_file: Option<PathBuf>,
    /// Name of a token claim that lists the policies to attach. Default: none.
    policies_claim: Option<String>,
    /// Policies to attach, by the token's subject. Default: none.
    #[serde(default)]
    subjects: Vec<SubjectFile>,
}

/// The policies of the tokens whose subject matches a pattern.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SubjectFile {
    /// The `sub` claim to match, such as `system:serviceaccount:ml:mlflow`. A trailing `*` matches any suffix.
    subject: String,
    /// Names of the policies to attach.
    #[schemars(length(min = 1))]
    policies: Vec<String>,
}

/// A bucket to create at startup.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BucketFile {
    /// Bucket name, following the S3 naming rules.
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    name: String,
    /// Enables versioning, which a written rule requires. Old versions then stay until a lifecycle rule removes them.
    /// Default: false.
    #[serde(default)]
    versioning: bool,
    /// Enables Object Lock (retention and legal holds). It requires `versioning` and cannot be disabled later. Default:
    /// false.
    #[serde(default)]
    object_lock: bool,
    /// Maximum total size of all versions, in bytes, such as `100Gi`. Writes beyond it are refused. Default: no limit.
    quota_bytes: Option<Bytes>,
    /// Maximum number of versions, not counting delete markers. Writes beyond it are refused. Default: no limit.
    quota_objects: Option<u64>,
}

impl super::File for File {
    type Settings = Settings;

    fn resolve(mut self, base: &Path, problems: &mut Problems<'_>) -> Settings {
        // On several nodes, the parity is checked against the drives of all of them instead of this node's.
        let parity = self.store.parity;
        self.store.parity = parity.filter(|_| self.cluster.is_none());
        let minio_compatibility = self.store.minio_compatibility;
        let index_dir = self.store.index_dir.as_ref().map(|dir| base.join(dir));
        let store = engine::Settings { parity, ..self.store.resolve(base, problems) };
        let zone = self.cluster.as_ref().and_then(|cluster| cluster.zone.clone());
        let settings = Settings {
            origin: self.origin,
            zone: zone.or_else(|| std::env::var(ZONE_VARIABLE).ok()).filter(|zone| !zone.is_empty()),
            minio_compatibility,
            index_dir,
            cluster: self.cluster.map(|cluster| cluster.resolve(&store, problems)),
            store,
            api: api::ApiSettings {
                listen: problems.address("api.listen", &self.api.listen),
                files: IdentityFiles::in_folder(&base.join(self.api.tls_dir)),
                clients: self.api.clients,
            },
            admin_listen: problems.address("admin_listen", &self.admin_listen),
            ports_file: self.ports_file.map(|file| base.join(file)),
        };
        for (index, client) in settings.api.clients.iter().enumerate() {
            if !client.starts_with("spiffe://") {
                let message =
                    format!("invalid identity `{client}`: expected spiffe://<trust domain>/site/<id>/replicator");
                problems.add(&format!("api.clients[{index}]"), message);
            }
        }
        let mut listeners = vec![
            ("store.s3_listen", settings.store.s3_listen),
            ("api.listen", settings.api.listen),
            ("admin_listen", settings.admin_listen),
        ];
        listeners.extend(settings.cluster.as_ref().map(|cluster| ("cluster.listen", cluster.listen)));
        listeners.extend(settings.store.console.as_ref().map(|console| ("store.console.listen", console.listen)));
        problems.distinct(&listeners);
        settings
    }

    fn missing(settings: &Settings) -> Vec<(&'static str, String)> {
        let mut missing = missing_files(&settings.store);
        missing.extend(settings.cluster.as_ref().and_then(cluster::unlisted_host));
        missing.extend(missing_index_dir(settings.index_dir.as_deref()));
        let files = &settings.api.files;
        let authorities = files.authorities.iter().map(|bundle| &bundle.authorities);
        missing.extend(absent("api.tls_dir", [&files.certificate, &files.key].into_iter().chain(authorities)));
        missing
    }
}

impl StoreFile {
    /// Converts the section into the storage engine's settings. Errors are added to `problems`.
    pub fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> engine::Settings {
        let at = |path: PathBuf| base.join(path);
        let users =
            self.users.into_iter().enumerate().map(|(index, user)| user.resolve(index, base, problems)).collect();
        let issuers = self.web_identities.into_iter().enumerate();
        let web_identities: Vec<_> = issuers.map(|(index, issuer)| issuer.resolve(index, base, problems)).collect();
        let policy = |PolicyFile { name, document }| engine::PolicySettings { name, document: document.into() };
        let audit_bucket = |AuditBucketFile { name, keep_days }| engine::AuditBucket { name, keep_days };
        let group = |GroupFile { name, policies }| engine::Group { name, policies };
        let bucket = |(index, b): (usize, BucketFile)| {
            let BucketFile { name, versioning, object_lock, quota_bytes, quota_objects } = b;
            let quota_bytes = size(&format!("store.buckets[{index}].quota_bytes"), quota_bytes, problems);
            engine::BucketSettings { name, versioning, object_lock, quota_bytes, quota_objects }
        };
        let buckets = self.buckets.into_iter().enumerate().map(bucket).collect();
        let settings = engine::Settings {
            drives: self.drives.into_iter().map(at).collect(),
            parity: self.parity,
            scrub_days: self.scrub_days.unwrap_or_else(engine::scrub_days),
            pools: self.pools.into_iter().map(|pool| pool.resolve(base)).collect(),
            had_store: false,
            free_locked_after_days: self.free_locked_after_days,
            s3_listen: problems.address("store.s3_listen", &self.s3_listen),
            s3_tls_dir: self.s3_tls_dir.map(at),
            audit_dir: self.audit_dir.map(at),
            audit_bucket: self.audit_bucket.map(audit_bucket),
            audit_webhook: self.audit_webhook.map(|webhook| webhook.resolve(base)),
            event_receivers: self.event_receivers.into_iter().filter_map(|to| to.resolve(base, problems)).collect(),
            tiers: self.tiers.into_iter().map(|tier| tier.resolve(base)).collect(),
            encryption_keys_file: self.encryption_keys_file.map(at),
            encryption_vault: self.encryption_vault.map(|vault| vault.resolve(base)),
            customer_keys_over_http: self.customer_keys_over_http,
            cors_allowed_origins: self.cors_allowed_origins,
            minio_public_metrics: self.minio_public_metrics,
            minio_event_format: self.minio_event_format,
            disable_admin_api: self.disable_admin_api,
            console: self.console.map(|console| console.resolve(&web_identities, base, problems)),
            s3_domains: self.s3_domains,
            trusted_proxies: self.trusted_proxies,
            region: self.region,
            users,
            policies: self.policies.into_iter().map(policy).collect(),
            groups: self.groups.into_iter().map(group).collect(),
            web_identities,
            buckets,
            object_ownership: match self.object_ownership {
                OwnershipFile::BucketOwnerEnforced => Ownership::Enforced,
                OwnershipFile::BucketOwnerPreferred => Ownership::Preferred,
                OwnershipFile::ObjectWriter => Ownership::Writer,
            },
            limits: self.limits.resolve(problems),
        };
        add_contradictions(&settings, problems);
        settings
    }
}

/// Reads the `iss` claim of the JWT in a file.
fn issuer_of(file: &Path) -> Option<String> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(text_file::read(file).ok()?.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<serde_json::Value>(&claims).ok()?["iss"].as_str().map(str::to_owned)
}

impl WebIdentityFile {
    fn resolve(self, index: usize, base: &Path, problems: &mut Problems<'_>) -> engine::WebIdentity {
        let at = |path: Option<PathBuf>| path.map(|path| base.join(path));
        let is_url = self.keys.starts_with("https://");
        if !is_url && (self.keys.contains("://") || self.ca_file.is_some() || self.token_file.is_some()) {
            let message = format!(
                "`{}` must be an https URL or a file path; ca_file and token_file are allowed only with a URL",
                redact_url(&self.keys)
            );
            problems.add(&format!("store.web_identities[{index}].keys"), message);
        }
        let issuer = self.issuer.or_else(|| issuer_of(&base.join(self.token_file.as_ref()?))).unwrap_or_default();
        let keys = match is_url {
            true => {
                engine::KeyPlace::Url { url: self.keys, ca_file: at(self.ca_file), token_file: at(self.token_file) }
            }
            false => engine::KeyPlace::File(base.join(self.keys)),
        };
        let subject = |SubjectFile { subject, policies }| engine::SubjectPolicies { subject, policies };
        engine::WebIdentity {
            name: self.name,
            issuer,
            audiences: self.audiences,
            keys,
            policies_claim: self.policies_claim,
            subjects: self.subjects.into_iter().map(subject).collect(),
        }
    }
}

impl UserFile {
    fn resolve(self, index: usize, base: &Path, problems: &mut Problems<'_>) -> engine::User {
        let UserFile { name, access_key, secret_key_file, expires, other_keys, .. } = self;
        let name = name.unwrap_or_else(|| access_key.clone());
        let first = KeyFile { access_key, secret_key_file, expires };
        let key = |key: KeyFile| engine::AccessKey {
            access_key: key.access_key,
            secret_key_file: base.join(key.secret_key_file),
            expires_millis: key.expires.and_then(|text| millis(&text, index, problems)),
        };
        let keys = std::iter::once(first).chain(other_keys).map(key).collect();
        let (bypass_governance, policies, groups) = (self.bypass_governance, self.policies, self.groups);
        engine::User { name, keys, bypass_governance, policies, groups, disabled: self.disabled }
    }
}

/// Parses an RFC 3339 timestamp into Unix milliseconds.
fn millis(text: &str, user: usize, problems: &mut Problems<'_>) -> Option<u64> {
    let date = text.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok());
    if date.is_none() {
        let message = format!("invalid timestamp `{text}`: expected a form such as 2027-01-31T00:00:00Z");
        problems.add(&format!("store.users[{user}].expires"), message);
    }
    date
}

fn size(key: &str, stated: Option<Bytes>, problems: &mut Problems<'_>) -> Option<u64> {
    parse_bytes(&stated?).map_err(|message| problems.add(key, message)).ok()
}

impl LimitsFile {
    fn resolve(self, problems: &mut Problems<'_>) -> engine::Limits {
        rates::resolve(&self, problems);
        let default = engine::Limits::default();
        let LimitsFile { connections_per_address_max: per_address, failed_logins_per_minute_max: logins, .. } = self;
        engine::Limits {
            memory_bytes: size("store.limits.memory_bytes", self.memory_bytes, problems),
            connections_max: self.connections_max.unwrap_or(default.connections_max),
            connections_per_address_max: per_address.unwrap_or(default.connections_per_address_max),
            failed_logins_per_minute_max: logins.unwrap_or(default.failed_logins_per_minute_max),
        }
    }
}

/// Adds the problems that the storage engine finds in its settings, and invalid bucket names that the schema's pattern
/// accepts.
fn add_contradictions(settings: &engine::Settings, problems: &mut Problems<'_>) {
    for problem in settings.problems() {
        let key = problem.setting.map_or("store".into(), |setting| format!("store.{setting}"));
        problems.add(&key, problem.message);
    }
    for (index, bucket) in settings.buckets.iter().enumerate() {
        if bucket.name.contains("..") || bucket.name.parse::<std::net::Ipv4Addr>().is_ok() {
            let message =
                format!("invalid bucket name `{}`: it must not contain `..` or be an IP address", bucket.name);
            problems.add(&format!("store.buckets[{index}].name"), message);
        }
    }
}

pub fn missing_index_dir(dir: Option<&Path>) -> Option<(&'static str, String)> {
    let dir = dir.filter(|dir| !dir.is_dir())?.display();
    Some(("store.index_dir", format!("{dir} does not exist; mount its device, or create the directory")))
}

/// Returns the key, certificate and token files that the store needs but that do not exist.
pub fn missing_files(settings: &engine::Settings) -> Vec<(&'static str, String)> {
    let of_users = settings.keys().filter(|key| !key.secret_key_file.is_file());
    let problem = |key: &engine::AccessKey| {
        let (file, key) = (key.secret_key_file.display(), &key.access_key);
        ("store.users", format!("file {file} does not exist; create it with the secret key of {key}"))
    };
    let files = settings.s3_tls_dir.iter().flat_map(|dir| ServerCertificate::files_in(dir));
    let keys = settings.encryption_keys_file.iter().filter(|file| !file.is_file()).map(|file| {
        let how = "create it with a line `name:key`, using a key from `openssl rand -base64 32`, and back it up";
        ("store.encryption_keys_file", format!("file {} does not exist; {how}", file.display()))
    });
    let of_console = settings.console.iter().flat_map(console::missing_files);
    let own = of_users.map(problem).chain(absent("store.s3_tls_dir", files)).chain(keys).chain(of_console);
    own.chain(services::missing_files(settings)).collect()
}

fn api_listen() -> String {
    "0.0.0.0:9001".into()
}
fn s3_listen() -> String {
    "0.0.0.0:9000".into()
}
fn region() -> String {
    "us-east-1".into()
}
