//! The grants that a store honours, and the rules that end them. They are stored and sent, so no name may change. Pure.
use super::request::{Class, Level};
use crate::account::entry::to_json;
use crate::account::{Roster, Secret, session};
use crate::config::{SECRET_BYTES_MIN, check_access_key};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::bucket_pattern::any_matches;
use storage_core::team_buckets::Team;

/// The start of a generated access key. A team cannot choose such a key, so it can neither block nor revive one.
pub const KEY_PREFIX: &str = "ISTB";
pub const SECRET_BYTES_MAX: usize = 256;
/// The most grants of one site, and of one namespace there.
pub const GRANTS_MAX: usize = 5_000;
pub const NAMESPACE_GRANTS_MAX: usize = 200;
/// The most keys of a grant. A further rotation ends the oldest at once.
pub const KEYS_MAX: usize = 4;
/// How many revocations by administrators are remembered for each class.
const REVOKED_MAX: usize = 1_024;
pub const DIGEST_CHARS: usize = 24;

/// For each class, the fingerprints of the keys that an administrator has revoked, with the time in Unix milliseconds.
pub type Revoked = BTreeMap<String, BTreeMap<String, u64>>;

/// The grants of this site and of its peers.
#[derive(Clone, Default, PartialEq)]
pub struct Registry {
    pub settings: Settings,
    pub grants: BTreeMap<GrantId, Arc<Grant>>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// A random ID. A new one tells the peers that this store has lost its grants, and has not revoked them.
    pub store: String,
    pub classes: BTreeMap<String, Class>,
    /// The peers that may have grants of this store.
    pub recipients: BTreeSet<String>,
    pub revoked: Revoked,
}

/// Identifies a grant. Those of this site sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GrantId {
    pub peer: Option<String>,
    /// The BucketAccess, as `NAMESPACE/NAME`.
    pub resource: String,
}

/// What one BucketAccess of one site allows, and to whom.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Grant {
    /// The [`Settings::store`] of the issuer.
    pub store: String,
    /// A digest of the grant as it was issued.
    pub version: String,
    pub uid: String,
    pub class: String,
    pub buckets: BTreeMap<String, BucketGrant>,
    /// The newest key comes first.
    pub keys: Vec<Key>,
    pub service_account: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketGrant {
    pub level: Level,
    /// The team that has the bucket at the issuing site.
    pub team: Team,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    pub access_key: String,
    pub secret_key: Secret,
    /// The serial for which the key was generated, or `None` for a team's own key.
    pub serial: Option<u64>,
    pub created_millis: u64,
    pub replaced_millis: Option<u64>,
    pub ends_millis: Option<u64>,
    /// Whether the key is from before its site lost its drives, so that only the peers still know it.
    pub is_orphaned: bool,
}

/// The facts about the store that are needed to change the registry.
pub struct Context<'a> {
    pub now_millis: u64,
    pub is_full: bool,
    /// Whether the store accepts the ServiceAccount tokens of its cluster.
    pub has_issuer: bool,
    /// Whether an access key belongs to a user who is not a grant.
    pub is_taken: &'a dyn Fn(&str) -> bool,
    pub random_key: &'a dyn Fn() -> (String, Secret),
}

pub fn digest(value: &impl Serialize) -> String {
    hex::encode(&Sha256::digest(to_json(value))[..DIGEST_CHARS / 2])
}

pub fn namespace_of(resource: &str) -> &str {
    resource.split_once('/').map_or("", |(namespace, _)| namespace)
}

impl GrantId {
    pub fn new(peer: Option<&str>, resource: &str) -> GrantId {
        GrantId { peer: peer.map(str::to_owned), resource: resource.to_owned() }
    }

    /// Returns the name of the grant's user and policy. No other managed account can have a `~` in its name.
    pub fn user(&self) -> String {
        let suffix = self.peer.as_ref().map(|peer| format!("@{peer}")).unwrap_or_default();
        self.resource.replace('/', "~") + &suffix
    }
}

impl Grant {
    pub fn current_key(&self) -> Option<&Key> {
        self.keys.first().filter(|key| key.ends_millis.is_none())
    }
}

impl Key {
    pub fn fingerprint(&self) -> String {
        digest(&(&self.access_key, &self.secret_key))
    }

    pub fn is_valid(&self) -> bool {
        check_access_key(&self.access_key).is_ok()
            && !self.access_key.starts_with(session::PREFIX)
            && self.access_key.starts_with(KEY_PREFIX) == self.serial.is_some()
            && (SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&self.secret_key.0.len())
    }

    /// Whether the roster accepts this key, apart from its expiry.
    pub fn signs(&self, roster: &Roster) -> bool {
        roster.secret_of_key(&self.access_key, 0) == Some(self.secret_key.0.as_str())
    }
}

impl Settings {
    /// Whether a class allows a grant's namespace, and lists its site.
    pub fn allows(&self, id: &GrantId, class: &str) -> bool {
        self.classes.get(class).is_some_and(|it| any_matches(&it.namespaces, namespace_of(&id.resource)))
            && id.peer.as_ref().is_none_or(|peer| self.shares(class, peer))
    }

    pub fn shares(&self, class: &str, peer: &str) -> bool {
        self.classes.get(class).is_some_and(|class| class.peers.contains(peer))
    }

    pub fn is_revoked(&self, class: &str, key: &Key) -> bool {
        self.revoked.get(class).is_some_and(|revoked| revoked.contains_key(&key.fingerprint()))
    }
}

impl Registry {
    /// Lists the grants of a peer or, for `None`, of this site, each with its resource.
    pub fn of_site(&self, peer: Option<&str>) -> Vec<(&String, &Grant)> {
        let grants = self.grants.range(GrantId::new(peer, "")..).take_while(|(id, _)| id.peer.as_deref() == peer);
        grants.map(|(id, grant)| (&id.resource, &**grant)).collect()
    }

    /// Removes the grants that their classes do not allow, and the keys that have expired or were revoked. The grants of an
    /// absent class stay without permissions, so that their keys work again when it returns.
    pub fn prune(&mut self, now_millis: u64) {
        let settings = &self.settings;
        self.grants
            .retain(|id, grant| settings.allows(id, &grant.class) || !settings.classes.contains_key(&grant.class));
        for grant in self.grants.values_mut() {
            let is_live = |key: &&Key| {
                key.ends_millis.is_none_or(|ends| now_millis < ends) && !settings.is_revoked(&grant.class, key)
            };
            let live: Vec<Key> = grant.keys.iter().filter(is_live).cloned().collect();
            if live.len() < grant.keys.len() {
                Arc::make_mut(grant).keys = live;
            }
        }
        for revoked in self.settings.revoked.values_mut().filter(|revoked| revoked.len() > REVOKED_MAX) {
            let mut by_age = Vec::from_iter(std::mem::take(revoked));
            by_age.sort_by_key(|(_, millis)| *millis);
            revoked.extend(by_age.into_iter().rev().take(REVOKED_MAX));
        }
    }
}
