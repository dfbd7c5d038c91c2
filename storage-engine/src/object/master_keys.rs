//! Which master keys may be used: those in the key file that are what they were.
//!
//! The store remembers the fingerprint of every key before it first seals something, in a document of its own. So a key that
//! was lost, or exchanged for another one of its name, is noticed before somebody wants to read what it sealed, and nothing
//! is sealed under a key that only looks like the right one.
use super::document::{DocumentContent, is_race};
use super::{Error, Inner, Objects};
use crate::seal::key_file::{self, MasterKey};
use crate::seal::keyring::HeldKeys;
use crate::seal::{KeyError, service};
use std::collections::BTreeMap;

const PREFIX: &str = "master-key/";
/// Field of the document.
const FINGERPRINT: &str = "fingerprint";

impl Objects {
    /// Reads the key file again, if there is one. What is wrong with the keys is kept for `status`; what could be used
    /// before still can, unless its key is gone.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: too few drives answer to know the keys. Nothing can be sealed with a new one until then.
    pub async fn read_master_keys(&self) -> Result<(), Error> {
        let inner = &self.0;
        let Some(file) = inner.keys.file() else { return Ok(()) };
        let before = inner.keys.held().clone();
        let read = async {
            let text = tokio::fs::read_to_string(file).await.map_err(|e| e.to_string())?;
            service::open(key_file::parse(&text)?, inner.keys.service()).await
        };
        let keys = match read.await {
            Ok(keys) => keys,
            Err(why) => {
                let troubles = vec![format!("the master keys in {} cannot be read: {why}", file.display())];
                inner.keys.hold(HeldKeys { troubles, ..before });
                return Ok(());
            }
        };
        let newest = keys.last().expect("a key file has a key at least");
        match inner.remembered_with(newest).await {
            Ok(known) => inner.keys.hold(judge(keys, known, &file.display().to_string())),
            Err(error) => {
                // Old ones open what they sealed, or do not: that needs no document.
                let sealing = before.sealing.filter(|name| keys.iter().any(|key| key.name == *name));
                let troubles = vec![format!("the master keys could not be checked: {error}")];
                inner.keys.hold(HeldKeys { keys, sealing, troubles, known: before.known });
                return Err(error);
            }
        }
        Ok(())
    }
}

impl Inner {
    /// Allows the key of this name to seal: from now on it is remembered.
    ///
    /// # Errors
    /// [`Error::Keys`]: there is none, or it is another one than it was. [`Error::Unavailable`].
    pub(super) async fn admit_master_key(&self, name: &str) -> Result<(), Error> {
        self.keys.check_name(name)?;
        let is_known = || self.keys.held().known.contains_key(name);
        if is_known() {
            return Ok(());
        }
        let _turn = self.turns.take(name).await;
        if is_known() {
            return Ok(());
        }
        let held = self.keys.held().clone();
        let key = held.keys.iter().find(|key| key.name == name);
        let key = key.ok_or_else(|| KeyError::Unknown(name.into()))?;
        let known = self.remembered_with(key).await?;
        if known.get(name) != Some(&key.fingerprint()) {
            return Err(KeyError::Missing(format!("master key {name} is another one than it was")).into());
        }
        self.keys.hold(HeldKeys { known, ..held });
        Ok(())
    }

    /// The fingerprints by name of all keys that ever were allowed to seal, this one now among them.
    async fn remembered_with(&self, key: &MasterKey) -> Result<BTreeMap<String, String>, Error> {
        loop {
            let documents = self.documents(PREFIX).await?;
            let known: BTreeMap<String, String> = documents
                .into_iter()
                .filter_map(|mut held| {
                    let name = held.key.strip_prefix(PREFIX)?.to_owned();
                    Some((name, held.content.fields.remove(FINGERPRINT)?))
                })
                .collect();
            if known.contains_key(&key.name) {
                return Ok(known);
            }
            let fields = BTreeMap::from([(FINGERPRINT.to_owned(), key.fingerprint())]);
            let content = DocumentContent { fields, ..DocumentContent::default() };
            match self.swap_document(&format!("{PREFIX}{}", key.name), None, Some(&content)).await {
                Err(error) if !is_race(&error) => return Err(error),
                // Read again: another process may have been first.
                _ => {}
            }
        }
    }
}

/// Leaves out keys that are not what they were, and says so.
fn judge(mut keys: Vec<MasterKey>, known: BTreeMap<String, String>, file: &str) -> HeldKeys {
    let newest = keys.last().map(|key| key.name.clone());
    let mut troubles = Vec::new();
    for (name, fingerprint) in &known {
        match keys.iter().find(|key| key.name == *name) {
            Some(key) if key.fingerprint() == *fingerprint => {}
            Some(_) => troubles.push(format!(
                "{file} has another master key {name} than the one that sealed objects here; put that one back"
            )),
            None => {
                troubles.push(format!("master key {name}, which sealed objects here, is not in {file}; put it back"));
            }
        }
    }
    keys.retain(|key| known.get(&key.name).is_none_or(|fingerprint| key.fingerprint() == *fingerprint));
    let sealing = newest.filter(|name| keys.iter().any(|key| key.name == *name));
    HeldKeys { keys, sealing, troubles, known }
}
