//! Keeps the original of a translated policy, so that a client reads back the document that it sent.
//!
//! The original never affects a request. It is stored with the SHA-256 of its translation, and counts only while that
//! matches, because replacing a policy's document preserves its unknown fields, also in older releases.
use super::entry::{Entry, Id, Kind};
use super::{Accounts, ListedPolicy, ManagedPolicy, Transaction, scope};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use storage_object::Error;

/// The entry in [`ManagedPolicy::unknown`].
const FIELD: &str = "as_sent";

impl ManagedPolicy {
    /// Records the original that the current document was translated from. `None` means that it is not a translation.
    pub fn set_as_sent(&mut self, original: Option<&Value>) {
        self.unknown.remove(FIELD);
        if let Some(original) = original {
            let entry = json!({"document": original, "translation_sha256": digest(&self.document)});
            self.unknown.insert(FIELD.into(), entry);
        }
    }

    fn original_of(&self, translation: &Value) -> Option<&Value> {
        self.unknown.get(FIELD).filter(|entry| entry["translation_sha256"] == digest(translation))?.get("document")
    }
}

impl Accounts {
    /// Returns the original that a listed policy was translated from, if there is one.
    pub fn policy_as_sent(&self, listed: &ListedPolicy) -> Option<Value> {
        self.parts.lock().active.table.policy(&listed.name)?.original_of(&listed.document).cloned()
    }
}

impl Transaction<'_> {
    /// Records the original of a policy that this transaction has saved.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such policy.
    pub fn set_policy_as_sent(&mut self, name: &str, original: Option<&Value>) -> Result<(), Error> {
        let policy = self.draft.table.policy(name).cloned();
        let mut policy = policy.ok_or_else(|| Error::Invalid(format!("policy {name:?} not found")))?;
        policy.set_as_sent(original);
        self.draft.set(Id::new(Kind::Policy, name), Some(Entry::Policy(policy)));
        Ok(())
    }

    /// Records the original of the policy that this transaction has given to an access key.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no such key, or if it has no policy.
    pub fn set_key_policy_as_sent(&mut self, access_key: &str, original: &Value) -> Result<(), Error> {
        let mut part = self.draft.table.part(&scope::of_key(&self.draft.table, access_key));
        let restriction = part.key(access_key).map_err(super::commands::rejected)?.restriction.clone();
        let restriction = restriction.ok_or_else(|| Error::Invalid(format!("the key {access_key} has no policy")))?;
        self.set_policy_as_sent(&restriction.policy, Some(original))
    }
}

fn digest(document: &Value) -> String {
    hex::encode(Sha256::digest(document.to_string()))
}
