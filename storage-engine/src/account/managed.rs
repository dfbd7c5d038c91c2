//! The managed accounts: users, groups and policies created while the store runs. They are stored as one system object,
//! so that each change is validated against all of them.
//!
//! The object contains every secret key, because verifying a signature requires it. It is encrypted if the store has
//! master keys.
use super::follow::Followed;
use super::history::History;
use crate::entropy;
use crate::object::document::{DocumentContent, is_race};
use crate::object::{Error, Objects};
use crate::record::Seal;
use crate::seal::block::{DataKey, SEALED_BYTES};
use crate::seal::keyring::Keyring;
use crate::version::Order;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;

/// Where the document is.
const KEY: &str = "accounts";
/// Its field, where the store has no master keys.
const TEXT: &str = "text";
/// Its fields, where it has some: the text sealed under a data key, that key sealed under a master key, and which one.
const SEALED: &str = "sealed";
const DATA_KEY: &str = "data_key";
const MASTER_KEY: &str = "master_key";
/// Most bytes of the text: some thousand users. Every change writes it as a whole.
const TEXT_BYTES_MAX: usize = 384 << 10;

/// A text that logs do not show.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Everything that was made, by name. Fields of later versions are carried along.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedAccounts {
    pub users: BTreeMap<String, ManagedUser>,
    pub groups: BTreeMap<String, ManagedGroup>,
    pub policies: BTreeMap<String, ManagedPolicy>,
    /// Random, made with the first change. By it peers tell accounts that were lost from accounts that were removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The peers whose accounts are among these.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub followed: BTreeMap<String, Followed>,
    /// From which the keys of all sessions follow; made with the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_secret: Option<Secret>,
    /// Removed and reused user names. Each store has its own, so it is not exported.
    #[serde(skip_serializing_if = "History::is_empty")]
    pub history: History,
    /// Fields of a later version.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A user. Without policies and groups it may do nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedUser {
    pub policies: Vec<String>,
    pub groups: Vec<String>,
    pub disabled: bool,
    pub keys: Vec<ManagedKey>,
    /// Random; distinguishes users of the same name. Resources and earlier versions create users without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// What brought it, and replaces it again: documents, a peer, an import. `None`: a verb made it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Fields of a later version.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A key of a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedKey {
    pub access_key: String,
    pub secret_key: Secret,
    /// Unix milliseconds.
    pub made_millis: u64,
    /// Unix milliseconds from which on it is refused; `None`: it never is.
    pub ends_millis: Option<u64>,
    pub disabled: bool,
    /// Fields of a later version.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A group of users.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedGroup {
    pub policies: Vec<String>,
    /// What brought it, and replaces it again: documents, a peer, an import. `None`: a verb made it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Fields of a later version.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// A policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ManagedPolicy {
    pub document: Value,
    /// What brought it, and replaces it again: documents, a peer, an import. `None`: a verb made it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Fields of a later version.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// What the store keeps, and its state for the next change.
#[derive(Clone, Default)]
pub struct Kept {
    pub made: ManagedAccounts,
    order: Option<Order>,
}

impl Kept {
    /// Reads what the store keeps.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Corrupt`].
    pub async fn read(objects: &Objects) -> Result<Kept, Error> {
        let Some(held) = objects.0.document(KEY).await? else { return Ok(Kept::default()) };
        let text = text_of(objects.keys(), &held.content.fields)?;
        let made =
            serde_json::from_str(&text).map_err(|error| Error::Corrupt(format!("system object {KEY} ({error})")))?;
        Ok(Kept { made, order: Some(held.order) })
    }

    /// Replaces what the store keeps, durably. `None`: somebody else was first, read again.
    ///
    /// # Errors
    /// [`Error::Invalid`]: there is no more room; [`Error::Unavailable`]: it may still take effect.
    pub async fn replace(&self, objects: &Objects, mut made: ManagedAccounts) -> Result<Option<Kept>, Error> {
        if made == self.made {
            return Ok(Some(self.clone()));
        }
        made.id.get_or_insert_with(|| entropy::id().to_string());
        let text = serde_json::to_string(&made).expect("its keys are texts");
        // The history does not count, so that it never prevents the removal of a user.
        let history = serde_json::to_string(&made.history).expect("its keys are texts");
        if text.len().saturating_sub(history.len()) > TEXT_BYTES_MAX {
            let most = TEXT_BYTES_MAX >> 10;
            return Err(Error::Invalid(format!(
                "users, groups and policies exceed the limit of {most} KiB; move some to the configuration file"
            )));
        }
        let content = DocumentContent { fields: fields_of(objects.keys(), text)?, ..DocumentContent::default() };
        match objects.0.swap_document(KEY, self.order.as_ref(), Some(&content)).await {
            Ok(order) => Ok(Some(Kept { made, order: Some(order) })),
            Err(error) if is_race(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn fields_of(keys: &Keyring, text: String) -> Result<BTreeMap<String, String>, Error> {
    if keys.file().is_none() {
        return Ok(BTreeMap::from([(TEXT.to_owned(), text)]));
    }
    let data_key = DataKey::new(entropy::secret());
    let seal = keys.wrap(None, &data_key, KEY.as_bytes()).map_err(|why| Error::Unavailable(why.to_string()))?;
    let encode = |bytes: Vec<u8>| BASE64_STANDARD.encode(bytes);
    Ok(BTreeMap::from([
        (SEALED.to_owned(), encode(data_key.seal(0, text.as_bytes()))),
        (DATA_KEY.to_owned(), encode(seal.data_key)),
        (MASTER_KEY.to_owned(), seal.master_key),
    ]))
}

fn text_of(keys: &Keyring, fields: &BTreeMap<String, String>) -> Result<String, Error> {
    if let Some(text) = fields.get(TEXT) {
        return Ok(text.clone());
    }
    let broken = || Error::Corrupt(format!("system object {KEY} (decryption failed)"));
    let decode = |name: &str| BASE64_STANDARD.decode(fields.get(name)?).ok();
    let (sealed, data_key) = decode(SEALED).zip(decode(DATA_KEY)).ok_or_else(broken)?;
    let seal = Seal::new(fields.get(MASTER_KEY).ok_or_else(broken)?, data_key);
    let data_key = keys.unwrap(&seal, KEY.as_bytes()).map_err(|why| Error::Unavailable(why.to_string()))?;
    let mut text = Vec::new();
    for (number, block) in (0..).zip(sealed.chunks(SEALED_BYTES)) {
        data_key.open(number, block, &mut text).map_err(|_| broken())?;
    }
    String::from_utf8(text).map_err(|_| broken())
}
