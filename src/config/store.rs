//! Settings of role `store`, and the section `store` that it shares with role `site`.
mod services;

use super::{Problems, admin_listen};
use crate::rule::accept::parse_bytes;
use crate::rule::resource::shared::Bytes;
use schemars::JsonSchema;
use serde::Deserialize;
use services::{EventReceiverFile, TierFile, WebhookFile};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use storage_engine::access::Ownership;
use storage_engine::api::serve as api;
use storage_engine::config as engine;
use storage_engine::identity::{IdentityFiles, ServerCertificate};

/// Settings of a store. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Settings {
    /// siteID written into every version born here.
    pub origin: String,
    /// The store node.
    pub store: engine::Settings,
    /// Its private API.
    pub api: api::ApiSettings,
    /// Listener for probes and metrics.
    pub admin_listen: SocketAddr,
    /// Where the bound addresses are written as JSON.
    pub ports_file: Option<PathBuf>,
}

/// The file as it is written. Its doc lines are the reference of the keys.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// The siteID of the site it belongs to: every version born here bears it, and it never changes.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$"))]
    origin: String,
    /// The store: drives, S3 listener, users, buckets.
    store: StoreFile,
    /// The private API, which its replicator asks.
    api: ApiFile,
    /// Address of probes and metrics; port 0 takes a free one.
    #[serde(default = "admin_listen")]
    admin_listen: String,
    /// File the bound addresses are written to, as JSON, once all are bound.
    ports_file: Option<PathBuf>,
}

/// The private API: mutual TLS, nobody is let in who is not named.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ApiFile {
    /// Address that the replicator dials; port 0 takes a free one.
    #[serde(default = "api_listen")]
    listen: String,
    /// Folder with tls.crt and tls.key, which the store shows, and ca.crt, which its callers chain to.
    tls_dir: PathBuf,
    /// The URI in the certificate of each caller that is let in, such as spiffe://example.org/site/fra/replicator.
    #[schemars(length(min = 1))]
    clients: Vec<String>,
}

/// A store node.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreFile {
    /// Directories, one a drive; their number belongs to the store and never changes.
    #[schemars(length(min = 1, max = 255))]
    drives: Vec<PathBuf>,
    /// Parity shards: so many drives may be lost. Half of the drives up to 8 drives, else 4.
    parity: Option<u8>,
    /// In how many days everything on the drives is read once, to find and mend damage (30); 0: never.
    scrub_days: Option<u32>,
    /// After how many days a replicated bucket with object lock frees the bytes of what was deleted for good (never). A retention
    /// or legal hold that arrives from another site after that cannot bring the version back here.
    #[schemars(range(min = 1))]
    free_locked_after_days: Option<u32>,
    /// Address of the S3 listener; port 0 takes a free one.
    #[serde(default = "s3_listen")]
    s3_listen: String,
    /// Folder with tls.crt (PEM, the listener's certificate first) and tls.key: S3 is spoken over TLS 1.2 and 1.3 alone.
    /// The files are read again every minute. Left out: plain HTTP.
    s3_tls_dir: Option<PathBuf>,
    /// Folder of the audit log, with a line of JSON for every S3 request (none).
    audit_dir: Option<PathBuf>,
    /// File with the master keys of server-side encryption, a line `name:key` each, the newest last; the key is 32 random
    /// bytes in base64. Keep a copy elsewhere: without it nothing encrypted can be read (nothing can be encrypted).
    encryption_keys_file: Option<PathBuf>,
    /// Where Vault or OpenBao decrypts the keys of that file: `https://vault:8200/v1/transit/decrypt/KEY` (none: they stand
    /// there as they are).
    encryption_vault: Option<WebhookFile>,
    /// Bucket to which the audit log is moved, at the latest an hour after a request, and where nobody can delete it in time
    /// (none: it stays in its folder).
    audit_bucket: Option<AuditBucketFile>,
    /// Address that gets the lines of the audit log as they come (none).
    audit_webhook: Option<WebhookFile>,
    /// Who can be told of events, such as a pipeline that starts when a file arrives. Buckets choose among them by
    /// PutBucketNotificationConfiguration.
    #[serde(default)]
    event_receivers: Vec<EventReceiverFile>,
    /// Buckets at other S3 endpoints to which lifecycle rules may move the bytes of old objects.
    #[serde(default)]
    tiers: Vec<TierFile>,
    /// Whether clients may send encryption keys of their own (SSE-C) over plain HTTP: behind a proxy that ends TLS, and for
    /// tests (false).
    #[serde(default)]
    customer_keys_over_http: bool,
    /// Domains whose host names begin with a bucket, such as s3.example.org for photos.s3.example.org. Buckets in the path
    /// are always understood.
    #[serde(default)]
    s3_domains: Vec<String>,
    /// Region in request signatures.
    #[serde(default = "region")]
    region: String,
    /// Who may sign S3 requests.
    #[serde(default)]
    users: Vec<UserFile>,
    /// Groups of users.
    #[serde(default)]
    groups: Vec<GroupFile>,
    /// Policies for users and groups, besides readonly, readwrite, writeonly, diagnostics and consoleAdmin, which are always there.
    #[serde(default)]
    policies: Vec<PolicyFile>,
    /// Issuers of web identities, such as the API server of a Kubernetes cluster: whom their tokens name gets temporary keys.
    #[serde(default)]
    web_identities: Vec<WebIdentityFile>,
    /// Buckets made at start and never deleted by it.
    #[serde(default)]
    buckets: Vec<BucketFile>,
    /// Object ownership of buckets that clients create without stating one; it decides whether ACLs apply there.
    /// It does not affect the buckets listed under `buckets`. Default: BucketOwnerEnforced, which disables ACLs.
    #[serde(default)]
    object_ownership: OwnershipFile,
    /// What S3 clients may take; what is left out is as the store has it.
    #[serde(default)]
    limits: LimitsFile,
}

/// Where the audit log is kept.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AuditBucketFile {
    /// Its name; it is made with object lock.
    name: String,
    /// For how many days after a file came it cannot be deleted, by whoever.
    keep_days: u32,
}

impl AuditBucketFile {
    fn resolve(self) -> engine::AuditBucket {
        engine::AuditBucket { name: self.name, keep_days: self.keep_days }
    }
}

/// Object ownership, by S3's names.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
enum OwnershipFile {
    #[default]
    BucketOwnerEnforced,
    BucketOwnerPreferred,
    ObjectWriter,
}

/// What the S3 listener lets clients take.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct LimitsFile {
    /// Connections at once; clients beyond it wait (1024).
    connections_max: Option<u32>,
    /// Connections at once from one IPv4 address or IPv6 /64; those beyond it get 503 (512).
    connections_per_address_max: Option<u32>,
    /// Wrong signatures a minute for one access key from one address, before both wait (30).
    failed_logins_per_minute_max: Option<u32>,
}

/// Somebody who may sign S3 requests.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UserFile {
    /// Name in policies (the access key).
    name: Option<String>,
    /// Access key.
    access_key: String,
    /// File that holds the secret key.
    secret_key_file: PathBuf,
    /// When the access key ends, such as 2027-01-31T00:00:00Z (never).
    expires: Option<String>,
    /// Further keys of the same user, to change one without a gap.
    #[serde(default)]
    other_keys: Vec<KeyFile>,
    /// Whether they may bypass governance retention where a request asks for it (false).
    #[serde(default)]
    bypass_governance: bool,
    /// Names of their policies. A user without this and without groups may do everything that no bucket denies.
    policies: Option<Vec<String>>,
    /// Names of their groups, whose policies they have as well.
    #[serde(default)]
    groups: Vec<String>,
    /// Whether they are shut out for now, with all their keys (false).
    #[serde(default)]
    disabled: bool,
}

/// A further access key of a user.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct KeyFile {
    /// Access key.
    access_key: String,
    /// File that holds the secret key.
    secret_key_file: PathBuf,
    /// When it ends, such as 2027-01-31T00:00:00Z (never).
    expires: Option<String>,
}

/// Users with the same policies.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GroupFile {
    /// Name that users are in.
    name: String,
    /// Names of its policies.
    policies: Vec<String>,
}

/// A policy in the language of IAM.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PolicyFile {
    /// Name that users and groups have.
    name: String,
    /// The policy itself: Version and Statement. JSON can be pasted here as it is.
    document: serde_json::Map<String, serde_json::Value>,
}

/// An issuer of tokens that say who somebody is (JWT).
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WebIdentityFile {
    /// Name here; policies know those whom it names as `<name>:<subject>`.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?$"))]
    name: String,
    /// The issuer as its tokens name it (`iss`), such as https://kubernetes.default.svc.cluster.local.
    issuer: String,
    /// For whom its tokens must be (`aud`); one of them is enough.
    #[schemars(length(min = 1))]
    audiences: Vec<String>,
    /// Where the issuer publishes its keys (JWKS): a file, or an address such as
    /// https://kubernetes.default.svc/openid/v1/jwks.
    keys: String,
    /// The CAs of that address, PEM (those of the system).
    ca_file: Option<PathBuf>,
    /// File with the token to ask that address with (none).
    token_file: Option<PathBuf>,
    /// Claim of its tokens that names policies (none).
    policies_claim: Option<String>,
    /// Policies by subject.
    #[serde(default)]
    subjects: Vec<SubjectFile>,
}

/// Whom an issuer names.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct SubjectFile {
    /// As tokens name it (`sub`), such as system:serviceaccount:ml:mlflow; a `*` at its end stands for any characters.
    subject: String,
    /// Names of its policies.
    #[schemars(length(min = 1))]
    policies: Vec<String>,
}

/// A bucket that shall exist.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct BucketFile {
    /// Name, as S3 allows it.
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[a-z0-9][a-z0-9.-]*[a-z0-9]$"))]
    name: String,
    /// Whether versioning is on; only such buckets are replicated.
    #[serde(default)]
    versioning: bool,
    /// Whether object lock is on: retention and legal hold can be set. It needs versioning and stays on for ever.
    #[serde(default)]
    object_lock: bool,
    /// Most bytes that all its versions may have together, such as `100Gi`; more is refused (no limit).
    quota_bytes: Option<Bytes>,
    /// Most versions it may have, without delete markers; more is refused (no limit).
    quota_objects: Option<u64>,
}

impl super::File for File {
    type Settings = Settings;

    fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Settings {
        let settings = Settings {
            origin: self.origin,
            store: self.store.resolve(base, problems),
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
                let message = format!("`{client}` is no identity; write spiffe://<trust domain>/site/<id>/replicator");
                problems.add(&format!("api.clients[{index}]"), message);
            }
        }
        problems.distinct(&[
            ("store.s3_listen", settings.store.s3_listen),
            ("api.listen", settings.api.listen),
            ("admin_listen", settings.admin_listen),
        ]);
        settings
    }

    fn missing(settings: &Settings) -> Vec<(&'static str, String)> {
        let mut missing = missing_files(&settings.store);
        let files = &settings.api.files;
        let authorities = files.authorities.iter().map(|bundle| &bundle.authorities);
        for file in [&files.certificate, &files.key].into_iter().chain(authorities) {
            if !file.is_file() {
                missing.push(("api.tls_dir", format!("there is no file {}; put it there", file.display())));
            }
        }
        missing
    }
}

impl StoreFile {
    /// The store node's settings; mistakes are added to `problems`.
    pub fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> engine::Settings {
        let StoreFile { drives, parity, scrub_days, s3_listen, s3_tls_dir, audit_dir, s3_domains, region, .. } = self;
        let (encryption_keys_file, customer_keys_over_http) = (self.encryption_keys_file, self.customer_keys_over_http);
        let (users, groups, policies, buckets, limits) =
            (self.users, self.groups, self.policies, self.buckets, self.limits);
        let (audit_bucket, audit_webhook) = (self.audit_bucket, self.audit_webhook);
        let object_ownership = self.object_ownership;
        let at = |path: PathBuf| base.join(path);
        let users = users.into_iter().enumerate().map(|(index, user)| user.resolve(index, base, problems)).collect();
        let web_identities = self
            .web_identities
            .into_iter()
            .enumerate()
            .map(|(index, issuer)| issuer.resolve(index, base, problems))
            .collect();
        let policy = |PolicyFile { name, document }| engine::PolicySettings { name, document: document.into() };
        let group = |GroupFile { name, policies }| engine::Group { name, policies };
        let mut quota =
            |index: usize, stated: Option<Bytes>| match stated.map(|stated| parse_bytes(&stated)).transpose() {
                Ok(bytes) => bytes,
                Err(message) => {
                    problems.add(&format!("store.buckets[{index}].quota_bytes"), message);
                    None
                }
            };
        let bucket = |(index, b): (usize, BucketFile)| {
            let BucketFile { name, versioning, object_lock, quota_bytes, quota_objects } = b;
            let quota_bytes = quota(index, quota_bytes);
            engine::BucketSettings { name, versioning, object_lock, quota_bytes, quota_objects }
        };
        let buckets = buckets.into_iter().enumerate().map(bucket).collect();
        let settings = engine::Settings {
            drives: drives.into_iter().map(at).collect(),
            parity,
            scrub_days: scrub_days.unwrap_or_else(engine::scrub_days),
            had_store: false,
            free_locked_after_days: self.free_locked_after_days,
            s3_listen: problems.address("store.s3_listen", &s3_listen),
            s3_tls_dir: s3_tls_dir.map(at),
            audit_dir: audit_dir.map(at),
            audit_bucket: audit_bucket.map(AuditBucketFile::resolve),
            audit_webhook: audit_webhook.map(|webhook| webhook.resolve(base)),
            event_receivers: self.event_receivers.into_iter().filter_map(|to| to.resolve(base, problems)).collect(),
            tiers: self.tiers.into_iter().map(|tier| tier.resolve(base)).collect(),
            encryption_keys_file: encryption_keys_file.map(at),
            encryption_vault: self.encryption_vault.map(|vault| vault.resolve(base)),
            customer_keys_over_http,
            s3_domains,
            region,
            users,
            policies: policies.into_iter().map(policy).collect(),
            groups: groups.into_iter().map(group).collect(),
            web_identities,
            buckets,
            object_ownership: match object_ownership {
                OwnershipFile::BucketOwnerEnforced => Ownership::Enforced,
                OwnershipFile::BucketOwnerPreferred => Ownership::Preferred,
                OwnershipFile::ObjectWriter => Ownership::Writer,
            },
            limits: limits.resolve(),
        };
        add_contradictions(&settings, problems);
        settings
    }
}

impl WebIdentityFile {
    fn resolve(self, index: usize, base: &Path, problems: &mut Problems<'_>) -> engine::WebIdentity {
        let at = |path: Option<PathBuf>| path.map(|path| base.join(path));
        let is_url = self.keys.starts_with("https://");
        if !is_url && (self.keys.contains("://") || self.ca_file.is_some() || self.token_file.is_some()) {
            let message = format!(
                "`{}` is no https address; others could put keys of their own there",
                engine::redact_url(&self.keys)
            );
            problems.add(&format!("store.web_identities[{index}].keys"), message);
        }
        let keys = match is_url {
            true => {
                engine::KeyPlace::Url { url: self.keys, ca_file: at(self.ca_file), token_file: at(self.token_file) }
            }
            false => engine::KeyPlace::File(base.join(self.keys)),
        };
        let subject = |SubjectFile { subject, policies }| engine::SubjectPolicies { subject, policies };
        engine::WebIdentity {
            name: self.name,
            issuer: self.issuer,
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

/// A date with its time in Unix milliseconds.
fn millis(text: &str, user: usize, problems: &mut Problems<'_>) -> Option<u64> {
    let date = text.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok());
    if date.is_none() {
        let message = format!("`{text}` is no time; write it like 2027-01-31T00:00:00Z");
        problems.add(&format!("store.users[{user}].expires"), message);
    }
    date
}

impl LimitsFile {
    fn resolve(self) -> engine::Limits {
        let default = engine::Limits::default();
        engine::Limits {
            connections_max: self.connections_max.unwrap_or(default.connections_max),
            connections_per_address_max: self
                .connections_per_address_max
                .unwrap_or(default.connections_per_address_max),
            failed_logins_per_minute_max: self
                .failed_logins_per_minute_max
                .unwrap_or(default.failed_logins_per_minute_max),
        }
    }
}

/// Adds a problem for each contradiction that the store finds in its settings, and for bucket names that no pattern
/// catches.
fn add_contradictions(settings: &engine::Settings, problems: &mut Problems<'_>) {
    // The store reports mistakes as messages without a key. The first word of a message tells which key it belongs to.
    const KEYS: [(&str, &str); 13] = [
        ("the tier", "store.tiers"),
        ("limits", "store.limits"),
        ("parity", "store.parity"),
        ("region", "store.region"),
        ("the access key", "store.users"),
        ("the user", "store.users"),
        ("the group", "store.groups"),
        ("the policy", "store.policies"),
        ("the web identity", "store.web_identities"),
        ("the receiver", "store.event_receivers"),
        ("the domain", "store.s3_domains"),
        ("the bucket", "store.buckets"),
        ("the drive", "store.drives"),
    ];
    for message in settings.check().err().into_iter().flat_map(|invalid| invalid.0) {
        let key = KEYS.iter().find(|(word, _)| message.starts_with(word)).map_or("store", |(_, key)| *key);
        problems.add(key, message);
    }
    for (index, bucket) in settings.buckets.iter().enumerate() {
        if bucket.name.contains("..") || bucket.name.parse::<std::net::Ipv4Addr>().is_ok() {
            let message = format!("`{}` is no bucket name: no two dots in a row, no IP address", bucket.name);
            problems.add(&format!("store.buckets[{index}].name"), message);
        }
    }
}

/// Secret keys and files of the S3 listener that do not exist.
pub fn missing_files(settings: &engine::Settings) -> Vec<(&'static str, String)> {
    let absent = settings.keys().filter(|key| !key.secret_key_file.is_file());
    let problem = |key: &engine::AccessKey| {
        let (file, key) = (key.secret_key_file.display(), &key.access_key);
        ("store.users", format!("there is no file {file}; write the secret key of {key} into it"))
    };
    let files = settings.s3_tls_dir.iter().flat_map(|dir| ServerCertificate::files_in(dir));
    let of_listener = files
        .filter(|file| !file.is_file())
        .map(|file| ("store.s3_tls_dir", format!("there is no file {}; put it there", file.display())));
    let keys = settings.encryption_keys_file.iter().filter(|file| !file.is_file()).map(|file| {
        let how = "write a line `name:key` into it, the key from `openssl rand -base64 32`, and keep a copy elsewhere";
        ("store.encryption_keys_file", format!("there is no file {}; {how}", file.display()))
    });
    absent.map(problem).chain(of_listener).chain(keys).chain(services::missing_files(settings)).collect()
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
