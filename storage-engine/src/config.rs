//! Settings of a store node: values only, checked before anything is bound or opened.
mod redact;
mod services;

pub use redact::{REDACTED, redact_url};
pub use services::{Broker, EventReceiverSettings, ReceiverKind, SaslMechanism, TierSettings, Webhook};

use crate::access::{Declared, DeclaredUser, Ownership, Users};
use serde::{Deserialize, Serialize};
use services::is_address;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

/// What a store node needs to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Directories, one per drive; their count and order belong to the store.
    pub drives: Vec<PathBuf>,
    /// Parity shards; absent: half of the drives up to 8 drives, else 4.
    #[serde(default)]
    pub parity: Option<u8>,
    /// Address of the S3 listener; port 0: any free port.
    pub s3_listen: SocketAddr,
    /// Folder with `tls.crt` and `tls.key`, which makes the S3 listener accept TLS only; absent: plain HTTP.
    #[serde(default)]
    pub s3_tls_dir: Option<PathBuf>,
    /// Folder of the audit log; absent: there is none.
    #[serde(default)]
    pub audit_dir: Option<PathBuf>,
    /// File with the master keys of server-side encryption; absent: nothing can be encrypted.
    #[serde(default)]
    pub encryption_keys_file: Option<PathBuf>,
    /// Where Vault's Transit engine decrypts the keys of that file.
    #[serde(default)]
    pub encryption_vault: Option<Webhook>,
    /// Where finished files of the audit log go; absent: they stay in their folder.
    #[serde(default)]
    pub audit_bucket: Option<AuditBucket>,
    /// Where the lines of the audit log are sent as they come; absent: nowhere.
    #[serde(default)]
    pub audit_webhook: Option<Webhook>,
    /// Who can be told of events; buckets choose among them.
    #[serde(default)]
    pub event_receivers: Vec<EventReceiverSettings>,
    /// Where lifecycles may move the bytes of old versions.
    #[serde(default)]
    pub tiers: Vec<TierSettings>,
    /// Whether clients may send encryption keys of their own over plain HTTP.
    #[serde(default)]
    pub customer_keys_over_http: bool,
    /// Domains below which host names begin with a bucket, without ports.
    #[serde(default)]
    pub s3_domains: Vec<String>,
    /// In how many days everything on the drives is read once to find damage; 0: never.
    #[serde(default = "scrub_days")]
    pub scrub_days: u32,
    /// After how many days replicated buckets with object lock free what was deleted for good; absent: never.
    #[serde(default)]
    pub free_locked_after_days: Option<u32>,
    /// There was a store on these drives: if all are empty, their disks are most likely not mounted.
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
    /// Issuers whose tokens begin sessions.
    #[serde(default)]
    pub web_identities: Vec<WebIdentity>,
    /// Buckets created at start. Removing one here does not delete it.
    #[serde(default)]
    pub buckets: Vec<BucketSettings>,
    /// Who owns objects, and whether access control lists count, in buckets whose creator does not say it.
    #[serde(default)]
    pub object_ownership: Ownership,
    /// Limits for clients.
    #[serde(default)]
    pub limits: Limits,
}

/// Where the audit log is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditBucket {
    /// The bucket, made with object lock.
    pub name: String,
    /// Nobody can delete a file for so many days after it came.
    pub keep_days: u32,
}

/// Limits of the S3 listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Connections at the same time. Each holds at most two stripes and a small body, so this bounds memory. Clients
    /// beyond it wait in the listen queue.
    pub connections_max: u32,
    /// Connections at the same time from one IPv4 address or IPv6 /64; further ones are answered 503 `SlowDown`. All
    /// clients behind one proxy count as one.
    pub connections_per_address_max: u32,
    /// Wrong signatures per minute with one access key from one address; further requests are refused until the minute
    /// is over.
    pub failed_logins_per_minute_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { connections_max: 1024, connections_per_address_max: 512, failed_logins_per_minute_max: 30 }
    }
}

/// A user that may sign S3 requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct User {
    /// Name in policies.
    pub name: String,
    /// Its access keys. Several let one be changed without a gap.
    pub keys: Vec<AccessKey>,
    /// Whether the user may shorten and lift governance retention, and delete versions under it, if a request asks for
    /// it.
    pub bypass_governance: bool,
    /// Names of its policies; absent: it may do everything, unless it is in a group.
    pub policies: Option<Vec<String>>,
    /// Names of its groups, whose policies it has as well.
    pub groups: Vec<String>,
    /// Whether all its keys are refused.
    pub disabled: bool,
}

impl User {
    /// A user with one key, named after it, who may do everything.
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

/// A key that signs requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessKey {
    /// Its public part.
    pub access_key: String,
    /// File that holds the secret key; its trailing white space is ignored.
    pub secret_key_file: PathBuf,
    /// Unix milliseconds from which on it is refused; absent: it never is.
    #[serde(default)]
    pub expires_millis: Option<u64>,
}

/// A policy with a name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicySettings {
    /// Name by which users and groups have it.
    pub name: String,
    /// The policy as JSON.
    pub document: serde_json::Value,
}

/// Users with the same policies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Name by which users are in it.
    pub name: String,
    /// Names of its policies.
    pub policies: Vec<String>,
}

/// An issuer of tokens that say who somebody is, such as the API server of a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebIdentity {
    /// Its name here; the names of those whom it names begin with it.
    pub name: String,
    /// As its tokens name it (`iss`).
    pub issuer: String,
    /// For whom its tokens must be (`aud`); one of them is enough.
    pub audiences: Vec<String>,
    /// Where the keys are that sign its tokens.
    pub keys: KeyPlace,
    /// The claim that names policies; absent: none does.
    pub policies_claim: Option<String>,
    /// Policies by subject.
    pub subjects: Vec<SubjectPolicies>,
}

impl WebIdentity {
    /// The policies that a subject has by its name.
    pub fn policies_of(&self, subject: &str) -> impl Iterator<Item = &String> {
        self.subjects.iter().filter(|rule| rule.is_about(subject)).flat_map(|rule| &rule.policies)
    }
}

/// Where an issuer publishes its keys (JWKS).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyPlace {
    File(PathBuf),
    Url {
        url: String,
        /// PEM: the CAs of its server; absent: those of the system.
        ca_file: Option<PathBuf>,
        /// File with the token to ask with; absent: it asks without one.
        token_file: Option<PathBuf>,
    },
}

/// The policies of some subjects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubjectPolicies {
    /// As tokens name it (`sub`); a `*` at its end stands for any characters.
    pub subject: String,
    pub policies: Vec<String>,
}

impl SubjectPolicies {
    fn is_about(&self, subject: &str) -> bool {
        match self.subject.strip_suffix('*') {
            Some(start) => subject.starts_with(start),
            None => self.subject == subject,
        }
    }
}

/// A bucket to create at start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BucketSettings {
    /// Name, as S3 allows it.
    pub name: String,
    /// Whether versioning is on.
    #[serde(default)]
    pub versioning: bool,
    /// Whether object lock is on; it needs versioning and is never turned off again.
    #[serde(default)]
    pub object_lock: bool,
    /// Most bytes that its versions may have together.
    #[serde(default)]
    pub quota_bytes: Option<u64>,
    /// Most versions it may have, without delete markers.
    #[serde(default)]
    pub quota_objects: Option<u64>,
}

/// Shorter secrets can be guessed.
pub const SECRET_BYTES_MIN: usize = 8;

/// Well-known default access keys; a store that accepts one is open to everybody.
const DEFAULT_ACCESS_KEYS: [&str; 2] = ["minioadmin", "rustfsadmin"];

/// All problems of the settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("settings of the store: {}", .0.join("; "))]
pub struct Invalid(pub Vec<String>);

impl Settings {
    /// Settings with nothing but drives and an address, which lets nobody in.
    pub fn new(drives: Vec<PathBuf>, s3_listen: SocketAddr) -> Settings {
        Settings {
            drives,
            parity: None,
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
            s3_domains: Vec::new(),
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

    /// The users with their policies.
    ///
    /// # Errors
    /// One sentence per problem.
    pub fn access(&self) -> Result<Users, Vec<String>> {
        users_of(&self.users, &self.groups, &self.policies)
    }

    /// The access keys of all users.
    pub fn keys(&self) -> impl Iterator<Item = &AccessKey> {
        self.users.iter().flat_map(|user| &user.keys)
    }

    /// Checks the settings alone. Problems with drives and files show when they are opened.
    ///
    /// # Errors
    /// [`Invalid`] with one sentence per problem.
    pub fn check(&self) -> Result<(), Invalid> {
        let mut problems = Vec::new();
        if self.drives.is_empty() {
            problems.push("drives is empty".to_owned());
        }
        problems.extend(twice("the drive", self.drives.iter().map(|d| d.display().to_string())));
        if let Some(parity) = self.parity
            && usize::from(parity) * 2 > self.drives.len()
        {
            problems.push(format!("parity {parity} is more than half of {} drives", self.drives.len()));
        }
        if let Some(AuditBucket { name, keep_days }) = &self.audit_bucket {
            if self.audit_dir.is_none() {
                problems.push("audit_bucket needs audit_dir, where the lines are written first".into());
            }
            if !(1..=36_500).contains(keep_days) {
                problems.push(format!("audit_bucket keeps files for {keep_days} days; write 1 to 36500"));
            }
            if self.buckets.iter().any(|bucket| bucket.name == *name) {
                problems.push(format!("the bucket {name} of the audit log stands in buckets too; leave it out there"));
            }
        }
        if let Some(Webhook { url, .. }) = &self.audit_webhook {
            if self.audit_dir.is_none() {
                problems.push("audit_webhook needs audit_dir, where lines wait until they are taken".into());
            }
            if !is_address(url) {
                let url = redact_url(url);
                problems.push(format!(
                    "audit_webhook.url {url:?} is no address; write it like https://logs.example.org/audit"
                ));
            }
        }
        if let Some(Webhook { url, .. }) = &self.encryption_vault {
            if self.encryption_keys_file.is_none() {
                problems
                    .push("encryption_vault needs encryption_keys_file, which has the keys that it decrypts".into());
            }
            if !is_address(url) {
                let url = redact_url(url);
                let like = "https://vault:8200/v1/transit/decrypt/KEY";
                problems.push(format!("encryption_vault.url {url:?} is no address; write it like {like}"));
            }
        }
        problems.extend(self.event_receivers.iter().flat_map(EventReceiverSettings::problems));
        problems.extend(self.tiers.iter().flat_map(TierSettings::problems));
        problems.extend(twice("the tier", self.tiers.iter().map(|tier| tier.class.clone())));
        for domain in &self.s3_domains {
            let is_name =
                |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
            if !domain.split('.').all(is_name) {
                problems.push(format!(
                    "the domain {domain:?} is no host name; write it like s3.example.org, without a port"
                ));
            }
        }
        if self.region.is_empty() || !self.region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            problems.push(format!("region {:?} is no name of letters, digits and hyphens", self.region));
        }
        for key in self.keys().map(|key| &key.access_key) {
            problems.extend(check_access_key(key).err());
        }
        let Limits { connections_max, connections_per_address_max, failed_logins_per_minute_max } = self.limits;
        for (name, value) in [
            ("connections_max", connections_max),
            ("connections_per_address_max", connections_per_address_max),
            ("failed_logins_per_minute_max", failed_logins_per_minute_max),
        ] {
            if value == 0 {
                problems.push(format!("limits.{name} is 0, which lets nobody in"));
            }
        }
        problems.extend(twice("the access key", self.keys().map(|key| key.access_key.clone())));
        problems.extend(twice("the user", self.users.iter().map(|user| user.name.clone())));
        problems.extend(twice("the group", self.groups.iter().map(|group| group.name.clone())));
        match self.access() {
            Ok(users) => problems.extend(self.lacking_policies(&users)),
            Err(more) => problems.extend(more),
        }
        problems.extend(twice("the web identity", self.web_identities.iter().map(|issuer| issuer.name.clone())));
        problems.extend(twice("the web identity of", self.web_identities.iter().map(|issuer| issuer.issuer.clone())));
        problems.extend(twice("the receiver", self.event_receivers.iter().map(|receiver| receiver.name.clone())));
        problems.extend(twice("the bucket", self.buckets.iter().map(|b| b.name.clone())));
        for bucket in self.buckets.iter().filter(|b| b.object_lock && !b.versioning) {
            problems.push(format!("the bucket {} has object_lock, which needs versioning: true", bucket.name));
        }
        if problems.is_empty() { Ok(()) } else { Err(Invalid(problems)) }
    }

    /// A sentence for each subject of a web identity with a policy that does not exist.
    fn lacking_policies(&self, users: &Users) -> Vec<String> {
        let rules =
            self.web_identities.iter().flat_map(|issuer| issuer.subjects.iter().map(move |rule| (issuer, rule)));
        let lacks = rules.filter(|(_, rule)| users.policies(&rule.policies).is_none());
        let said = |(issuer, rule): (&WebIdentity, &SubjectPolicies)| {
            let (name, subject, policies) = (&issuer.name, &rule.subject, rule.policies.join(", "));
            format!("the web identity {name} gives {subject} the policies {policies}, and not all are under policies")
        };
        lacks.map(said).collect()
    }
}

/// Checks whether an access key can stand in a signature and is no default that everybody knows.
///
/// # Errors
/// One sentence.
pub fn check_access_key(key: &str) -> Result<(), String> {
    let is_visible = |b: u8| b.is_ascii_graphic() && b != b'/' && b != b',' && b != b'=';
    if !(3..=128).contains(&key.len()) || !key.bytes().all(is_visible) {
        return Err(format!("the access key {key:?} is not 3 to 128 visible characters without / , ="));
    }
    match DEFAULT_ACCESS_KEYS.contains(&key) {
        true => Err(format!("the access key {key} is a default everybody knows")),
        false => Ok(()),
    }
}

/// Finds the policies of these users.
///
/// # Errors
/// One sentence per problem.
pub fn users_of(users: &[User], groups: &[Group], policies: &[PolicySettings]) -> Result<Users, Vec<String>> {
    Users::new(&Declared {
        policies: policies.iter().map(|policy| (policy.name.as_str(), &policy.document)).collect(),
        groups: groups.iter().map(|group| (group.name.as_str(), group.policies.as_slice())).collect(),
        users: users.iter().map(User::declared).collect(),
    })
}

fn twice(what: &str, names: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(name.clone())).map(|name| format!("{what} {name} stands twice")).collect()
}

/// How often everything is read, unless the configuration says otherwise.
pub fn scrub_days() -> u32 {
    30
}

fn region() -> String {
    "us-east-1".into()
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
}
