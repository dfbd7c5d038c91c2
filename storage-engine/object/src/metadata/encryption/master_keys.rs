//! Loads the master keys and decides which of them may be used.
//!
//! Before a key first encrypts anything, the store saves its fingerprint in a system object. A key that was lost or replaced
//! is therefore reported before a read needs it, and nothing is encrypted with a different key of the same name.
use super::Encryptor;
use crate::Error;
use crate::metadata::system::document::{DocumentContent, is_race};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::seal::KeyError;
use storage_core::seal::key_file::{self, MasterKey};
use storage_core::seal::keyring::HeldKeys;
use storage_core::seal::service::{self, Unopened};
use storage_core::text_file;

const PREFIX: &str = "master-key/";
/// The field of the system object that holds a master key's fingerprint.
const FINGERPRINT: &str = "fingerprint";

impl Encryptor {
    /// Reloads the master key file, if one is configured. Problems with the keys are saved for `isthmus status`. If the
    /// file cannot be read, the keys that were loaded before stay in use.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if too few drives answer to check the keys' fingerprints. A new key cannot be used for
    /// encryption until that check succeeds.
    pub async fn read_master_keys(&self) -> Result<(), Error> {
        let Some(file) = self.keys.file() else { return Ok(()) };
        let before = self.keys.held().clone();
        let text = text_file::read_async(file).await.map_err(|e| e.to_string());
        let lines = match text.and_then(|text| key_file::parse(&text)) {
            Ok(lines) => lines,
            Err(why) => {
                let troubles = vec![format!("the master keys in {} cannot be read: {why}", file.display())];
                self.keys.hold_loaded(HeldKeys { troubles, ..before }, BTreeSet::new());
                return Ok(());
            }
        };
        let mut read = FileKeys::new(service::open_each(lines, self.keys.service()).await, &before);
        if self.system.sets.drives().is_empty() {
            // A node that waits for its term has no drives on which to check the fingerprints.
            let troubles = service::describe(&read.unopened);
            self.keys.hold(HeldKeys { keys: read.keys, troubles, ..HeldKeys::default() });
            return Ok(());
        }
        let newest = read.keys.iter().find(|key| Some(&key.name) == read.newest.as_ref());
        let unshared = newest.and_then(|key| self.check_shared(key).err());
        if unshared.is_some() {
            // The newest key that is already in use stays in use.
            let known = self.saved_fingerprints().await.unwrap_or_default();
            read.newest = read.keys.iter().rev().map(|key| key.name.clone()).find(|name| known.contains_key(name));
        }
        let known = match read.keys.iter().find(|key| Some(&key.name) == read.newest.as_ref()) {
            Some(newest) => self.save_fingerprint(newest).await,
            None => self.saved_fingerprints().await,
        };
        let mut unusable: BTreeSet<String> = read.unopened.iter().map(|failure| failure.name.clone()).collect();
        match known {
            Ok(known) => {
                let mut held = read.check(known, &file.display().to_string());
                held.troubles.extend(unshared.map(|error| error.to_string()));
                unusable
                    .extend(held.known.keys().filter(|name| held.keys.iter().all(|key| key.name != **name)).cloned());
                self.keys.hold_loaded(held, unusable);
            }
            Err(error) => {
                // Decrypting needs no fingerprint: a wrong key fails authentication.
                let FileKeys { keys, unopened, .. } = read;
                let sealing = before.sealing.filter(|name| keys.iter().any(|key| key.name == *name));
                let mut troubles = service::describe(&unopened);
                troubles.push(format!("the master keys could not be checked: {error}"));
                self.keys.hold_loaded(HeldKeys { keys, sealing, troubles, known: before.known }, unusable);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Approves the named master key for encryption, and saves its fingerprint on first use.
    ///
    /// # Errors
    /// [`Error::Keys`] if there is no such key, or it differs from the key that had this name before. Also
    /// [`Error::Unavailable`].
    pub(crate) async fn admit_master_key(&self, name: &str) -> Result<(), Error> {
        self.keys.check_name(name)?;
        let is_known = || self.keys.held().known.contains_key(name);
        if is_known() {
            return Ok(());
        }
        let _turn = self.system.turns.take(name).await;
        if is_known() {
            return Ok(());
        }
        let held = self.keys.held().clone();
        let key = held.keys.iter().find(|key| key.name == name);
        let key = key.ok_or_else(|| KeyError::Unknown(name.into()))?;
        self.check_shared(key)?;
        let known = self.save_fingerprint(key).await?;
        if known.get(name) != Some(&key.fingerprint()) {
            return Err(KeyError::Missing(format!(
                "master key {name} differs from the key that had this name before; restore the original"
            ))
            .into());
        }
        self.keys.hold(HeldKeys { known, ..held });
        Ok(())
    }

    /// Checks that every running node has a key. Any of them may become the primary, and must then decrypt with it.
    fn check_shared(&self, key: &MasterKey) -> Result<(), KeyError> {
        let Some(cluster) = self.cluster.view.get() else { return Ok(()) };
        let nodes = cluster.nodes_without_key(&key.name, &key.fingerprint());
        if nodes.is_empty() {
            return Ok(());
        }
        let (name, nodes) = (&key.name, nodes.join(", "));
        Err(KeyError::Missing(format!("master key {name} is missing or different on {nodes}; copy it to every node")))
    }

    /// The fingerprints, by name, of all keys that were ever allowed to encrypt.
    async fn saved_fingerprints(&self) -> Result<BTreeMap<String, String>, Error> {
        let known = self.system.documents(PREFIX).await?.into_iter().filter_map(|mut held| {
            let name = held.key.strip_prefix(PREFIX)?.to_owned();
            Some((name, held.content.fields.remove(FINGERPRINT)?))
        });
        Ok(known.collect())
    }

    /// Stores the fingerprint of `key` unless its name has one, and returns all fingerprints.
    async fn save_fingerprint(&self, key: &MasterKey) -> Result<BTreeMap<String, String>, Error> {
        loop {
            let known = self.saved_fingerprints().await?;
            if known.contains_key(&key.name) {
                return Ok(known);
            }
            let fields = BTreeMap::from([(FINGERPRINT.to_owned(), key.fingerprint())]);
            let content = DocumentContent { fields, ..DocumentContent::default() };
            match self.system.swap_document(&format!("{PREFIX}{}", key.name), None, Some(&content)).await {
                Err(error) if !is_race(&error) => return Err(error),
                // The loop reads again, because another process may have been first.
                _ => {}
            }
        }
    }
}

/// The result of reading the key file, before the fingerprints are checked.
struct FileKeys {
    keys: Vec<MasterKey>,
    /// The name of the key for new objects.
    newest: Option<String>,
    unopened: Vec<Unopened>,
}

impl FileKeys {
    /// A key that the KMS does not decrypt now stays usable if it is still in memory. If that key is the newest, a
    /// running store keeps encrypting as before, and a starting store encrypts nothing: an older key may have leaked.
    fn new(lines: Vec<Result<MasterKey, Unopened>>, before: &HeldKeys) -> FileKeys {
        let newest = match lines.last() {
            Some(Ok(key)) => Some(key.name.clone()),
            _ => before.sealing.clone(),
        };
        let mut read = FileKeys { keys: Vec::new(), newest, unopened: Vec::new() };
        for line in lines {
            match line {
                Ok(key) => read.keys.push(key),
                Err(failure) => {
                    read.keys.extend(before.keys.iter().find(|key| key.name == failure.name).cloned());
                    read.unopened.push(failure);
                }
            }
        }
        read
    }

    /// Drops the keys whose fingerprint has changed, and reports those and the missing ones.
    fn check(self, known: BTreeMap<String, String>, file: &str) -> HeldKeys {
        let FileKeys { mut keys, newest, unopened } = self;
        let mut troubles = service::describe(&unopened);
        for (name, fingerprint) in &known {
            match keys.iter().find(|key| key.name == *name) {
                Some(key) if key.fingerprint() == *fingerprint => {}
                Some(_) => troubles.push(format!(
                    "master key {name} in {file} differs from the key that encrypted objects here; restore the original"
                )),
                None if unopened.iter().any(|failure| failure.name == *name) => {}
                None => troubles.push(format!(
                    "master key {name}, which encrypted objects here, is not in {file}; restore it there"
                )),
            }
        }
        keys.retain(|key| known.get(&key.name).is_none_or(|fingerprint| key.fingerprint() == *fingerprint));
        let sealing = newest.filter(|name| keys.iter().any(|key| key.name == *name));
        HeldKeys { keys, sealing, troubles, known }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_core::seal::key_file::KeyLine;

    /// The result of reading the keys `old` and `new` while the KMS refuses those in `refused`.
    fn read(refused: &[&str], before: &HeldKeys) -> HeldKeys {
        let text = format!("old:{0}=\nnew:{0}=", "A".repeat(43));
        let keys = key_file::parse(&text).unwrap().into_iter().map(|line| match line {
            KeyLine::Plain(key) => key,
            KeyLine::Encrypted { .. } => unreachable!("both keys are plain"),
        });
        let keys: Vec<MasterKey> = keys.collect();
        let known = keys.iter().map(|key| (key.name.clone(), key.fingerprint())).collect();
        let open = |key: MasterKey| {
            if refused.contains(&key.name.as_str()) {
                Err(Unopened { name: key.name, why: "refused".into() })
            } else {
                Ok(key)
            }
        };
        FileKeys::new(keys.into_iter().map(open).collect(), before).check(known, "keys")
    }

    #[test]
    fn a_refused_key_does_not_affect_the_others() {
        let (starting, running) = (HeldKeys::default(), read(&[], &HeldKeys::default()));
        for (refused, before, usable, sealing) in [
            (&["old"][..], &starting, &["new"][..], Some("new")),
            (&["new"], &starting, &["old"], None),
            (&["old", "new"], &starting, &[], None),
            (&["old", "new"], &running, &["old", "new"], Some("new")),
        ] {
            let held = read(refused, before);
            assert_eq!(held.keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>(), usable);
            assert_eq!(held.sealing.as_deref(), sealing);
            assert_eq!(
                held.troubles,
                [format!("cannot decrypt master key {}: refused", refused.join(", master key "))]
            );
        }
    }
}
