//! The managed accounts: users, groups and policies created while the store runs. They contain every secret key, because
//! verifying a signature requires it.
use super::added_keys::AddedKeys;
use super::follow::Followed;
use super::history::History;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
pub use storage_protocol::Secret;

/// The maximum size of accounts that earlier releases store, or accept from a peer.
pub const ACCOUNTS_BYTES_MAX: usize = 384 << 10;
/// The maximum size of a store's managed accounts, enough for about 70,000 users with one key each.
pub const ACCOUNTS_CAPACITY_BYTES: usize = 32 << 20;

/// The users, groups and policies created at run time, by name. Fields written by newer releases are preserved.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedAccounts {
    pub users: BTreeMap<String, ManagedUser>,
    pub groups: BTreeMap<String, ManagedGroup>,
    pub policies: BTreeMap<String, ManagedPolicy>,
    /// The keys that were added to configured users, by user name. They are not exported, because the name may mean
    /// another user elsewhere. A release that does not know this field rejects the keys.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(skip)]
    pub added_keys: BTreeMap<String, AddedKeys>,
    /// A random ID, generated when the accounts are first changed. A new ID tells a peer that this store lost its accounts,
    /// and did not delete them on purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The peers whose accounts are replicated to this store, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(skip)]
    pub followed: BTreeMap<String, Followed>,
    /// The secret from which all temporary credentials are derived. It is generated for the first session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_secret: Option<Secret>,
    /// The history of removed and reused user names. Each store keeps its own history, so it is not exported.
    #[serde(skip_serializing_if = "History::is_empty")]
    #[schemars(skip)]
    pub history: History,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A user created at run time. Without policies or groups, it has no permissions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedUser {
    pub policies: Vec<String>,
    pub groups: Vec<String>,
    pub disabled: bool,
    pub keys: Vec<ManagedKey>,
    /// A random ID that distinguishes users of the same name. Users created from resources or by earlier releases have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The source that manages this user: resources, a peer or an import. `None` if it was created here with the CLI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// An access key of a managed user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedKey {
    pub access_key: String,
    pub secret_key: Secret,
    /// When the key was created, in Unix milliseconds.
    pub made_millis: u64,
    /// When the key expires, in Unix milliseconds. `None` means never.
    pub ends_millis: Option<u64>,
    /// Always true for a key with a `restriction`, so that a release that cannot enforce it rejects the key.
    pub disabled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restriction: Option<KeyRestriction>,
    /// A label for people. It need not be unique.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What the key is for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// Limits an access key to a part of its user's permissions, like the policy of a MinIO service account.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeyRestriction {
    /// The name of the policy that must also allow each request.
    pub policy: String,
    /// Replaces [`ManagedKey::disabled`].
    pub disabled: bool,
}

impl ManagedKey {
    /// Whether the key is disabled.
    pub fn is_disabled(&self) -> bool {
        self.restriction.as_ref().map_or(self.disabled, |restriction| restriction.disabled)
    }

    /// Disables or enables the key.
    pub fn set_disabled(&mut self, disabled: bool) {
        self.disabled = disabled || self.restriction.is_some();
        if let Some(restriction) = &mut self.restriction {
            restriction.disabled = disabled;
        }
    }
}

/// A group of users that was created at run time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedGroup {
    pub policies: Vec<String>,
    /// The source that manages this group: resources, a peer or an import. `None` if it was created here with the CLI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A policy that was created at run time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ManagedPolicy {
    pub document: Value,
    /// Whether the store created the policy to restrict a key or to disable a group. It is removed with its last use.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_generated: bool,
    /// The source that manages this policy: resources, a peer or an import. `None` if it was created here with the CLI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Fields written by a newer release, preserved unchanged.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

impl ManagedAccounts {
    /// Returns how much of [`ACCOUNTS_CAPACITY_BYTES`] these accounts take.
    pub fn size_bytes(&self) -> usize {
        super::table::Table::of(self.clone()).size_bytes
    }

    /// Marks all users, groups and policies as managed by the source `from`.
    pub(super) fn set_source(&mut self, from: &str) {
        self.sources().for_each(|source| *source = Some(from.to_owned()));
    }

    pub(super) fn sources(&mut self) -> impl Iterator<Item = &mut Option<String>> {
        (self.users.values_mut().map(|user| &mut user.from))
            .chain(self.groups.values_mut().map(|group| &mut group.from))
            .chain(self.policies.values_mut().map(|policy| &mut policy.from))
    }
}
