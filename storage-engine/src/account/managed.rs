//! The managed accounts: users, groups and policies created while the store runs. They are stored as one system object,
//! so that each change is validated against all of them.
//!
//! The object contains every secret key, because verifying a signature requires it. It is encrypted if the store has
//! master keys.
use super::added_keys::AddedKeys;
use super::follow::Followed;
use super::history::History;
use crate::entropy;
use crate::object::system::document::{DocumentContent, is_race};
use crate::object::system::secret::{fields_of, text_of};
use crate::object::{Error, Objects};
use crate::version::Order;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;

/// Where the document is.
const KEY: &str = "accounts";
/// The maximum size of the stored accounts, enough for a few thousand users. Every change rewrites all of them.
pub const ACCOUNTS_BYTES_MAX: usize = 384 << 10;

/// A secret string that is hidden from logs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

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

/// The managed accounts as read from the drives, with the state needed to replace them by compare-and-swap.
#[derive(Clone, Default)]
pub struct Kept {
    pub made: ManagedAccounts,
    order: Option<Order>,
}

impl Kept {
    /// Reads the managed accounts from the drives.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Corrupt`].
    pub async fn read(objects: &Objects) -> Result<Kept, Error> {
        let Some(held) = objects.0.system.document(KEY).await? else { return Ok(Kept::default()) };
        let text = text_of(objects.keys(), KEY, &held.content.fields)?;
        let made =
            serde_json::from_str(&text).map_err(|error| Error::Corrupt(format!("system object {KEY} ({error})")))?;
        Ok(Kept { made, order: Some(held.order) })
    }

    /// Durably replaces the stored accounts. Returns `None` if they were changed concurrently; read them again and retry.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the accounts exceed their size limit. After [`Error::Unavailable`] the change may still take
    /// effect.
    pub async fn replace(&self, objects: &Objects, mut made: ManagedAccounts) -> Result<Option<Kept>, Error> {
        if made == self.made {
            return Ok(Some(self.clone()));
        }
        made.id.get_or_insert_with(|| entropy::id().to_string());
        let text = serde_json::to_string(&made).expect("its keys are texts");
        // The history does not count, so that it never prevents the removal of a user.
        let history = serde_json::to_string(&made.history).expect("its keys are texts");
        if text.len().saturating_sub(history.len()) > ACCOUNTS_BYTES_MAX {
            let most = ACCOUNTS_BYTES_MAX >> 10;
            return Err(Error::Invalid(format!(
                "users, groups and policies exceed the limit of {most} KiB; move some to the configuration file"
            )));
        }
        let content = DocumentContent { fields: fields_of(objects.keys(), KEY, text)?, ..DocumentContent::default() };
        match objects.0.system.swap_document(KEY, self.order.as_ref(), Some(&content)).await {
            Ok(order) => Ok(Some(Kept { made, order: Some(order) })),
            Err(error) if is_race(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
