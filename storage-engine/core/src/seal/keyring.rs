//! The master keys of a running store. `object/src/metadata/encryption/master_keys.rs` reads their file and decides which of them may be used.
use super::block::{DataKey, KEY_BYTES};
use super::key_file::MasterKey;
use super::service::KeyService;
use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use storage_model::record::Seal;

const NOT_LOADED: &str = "the master keys have not been loaded yet";

/// The reason why a master key is not available for encryption or decryption.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// No master key file is configured.
    #[error("this store has no keys for server-side encryption; set store.encryption_keys_file to a master key file")]
    Unset,
    /// No master key has this name.
    #[error("master key {0} not found")]
    Unknown(String),
    /// A required master key is missing or wrong. The data is readable again once the key is restored.
    #[error("{0}")]
    Missing(String),
}

/// The master keys that the store can currently use.
#[derive(Default)]
pub struct Keyring {
    file: OnceLock<PathBuf>,
    service: OnceLock<Arc<dyn KeyService>>,
    held: RwLock<HeldKeys>,
    /// The names of the keys that the last load reported as missing, changed or not decrypted.
    unusable: RwLock<BTreeSet<String>>,
}

/// The result of the last load of the master key file.
#[derive(Clone, Default)]
pub struct HeldKeys {
    /// The usable master keys. A key that differs from an earlier key of the same name is left out.
    pub keys: Vec<MasterKey>,
    /// The name of the default master key for new data, or `None` if the store cannot encrypt.
    pub sealing: Option<String>,
    /// One message for each problem with the master keys.
    pub troubles: Vec<String>,
    /// The fingerprint of every master key that was ever allowed to encrypt, by key name.
    pub known: BTreeMap<String, String>,
}

impl Keyring {
    /// Sets the path of the master key file. Only the first call has an effect.
    pub fn set_file(&self, file: PathBuf) {
        let _ = self.file.set(file);
    }
    /// Returns the path of the master key file, or `None` if none is configured.
    pub fn file(&self) -> Option<&PathBuf> {
        self.file.get()
    }
    /// Sets the KMS that decrypts the wrapped keys in the master key file. Only the first call has an effect.
    pub fn set_service(&self, service: Box<dyn KeyService>) {
        let _ = self.service.set(service.into());
    }
    /// Returns the KMS that decrypts the master keys, if one is set.
    pub fn service(&self) -> Option<&dyn KeyService> {
        self.service.get().map(Arc::as_ref)
    }
    /// Replaces the loaded master keys.
    pub fn hold(&self, held: HeldKeys) {
        *self.held.write() = held;
    }
    /// Whether `held.troubles` says why the key of this name is not available.
    fn explains_absence(&self, held: &HeldKeys, name: &str) -> bool {
        held.keys.is_empty() || self.unusable.read().contains(name)
    }
    /// Returns the currently loaded master keys.
    pub fn held(&self) -> RwLockReadGuard<'_, HeldKeys> {
        self.held.read()
    }

    /// Checks that a master key is available to encrypt new data.
    ///
    /// # Errors
    /// [`KeyError`] says why not.
    pub fn check(&self) -> Result<(), KeyError> {
        self.file.get().ok_or(KeyError::Unset)?;
        let held = self.held();
        match &held.sealing {
            Some(_) => Ok(()),
            None if held.troubles.is_empty() => Err(KeyError::Missing(NOT_LOADED.into())),
            None => Err(KeyError::Missing(held.troubles.join("; "))),
        }
    }

    /// Returns the name of the master key that is used when a request names none.
    ///
    /// # Errors
    /// [`KeyError::Unset`] if no master key file is configured. [`KeyError::Missing`] if no key is available to encrypt.
    pub fn newest(&self) -> Result<String, KeyError> {
        self.check()?;
        self.held().sealing.clone().ok_or_else(|| KeyError::Missing(NOT_LOADED.into()))
    }

    /// Checks that the master key with this name is available to encrypt new data.
    ///
    /// # Errors
    /// [`KeyError::Unset`] if no master key file is configured. [`KeyError::Missing`] if the key could not be loaded.
    /// [`KeyError::Unknown`] if no key has this name.
    pub fn check_name(&self, name: &str) -> Result<(), KeyError> {
        self.file.get().ok_or(KeyError::Unset)?;
        let held = self.held();
        match held.keys.iter().any(|key| key.name == name) {
            true => Ok(()),
            // The key file could not be read yet, or this key has been removed from it or changed.
            false if self.explains_absence(&held, name) => Err(KeyError::Missing(held.troubles.join("; "))),
            false => Err(KeyError::Unknown(name.into())),
        }
    }

    /// Wraps a data key with the named master key, or with the newest one if `name` is `None`. `place` is the associated
    /// data, which unwrapping must repeat.
    ///
    /// # Errors
    /// [`KeyError`] if the master key is not available.
    pub fn wrap(&self, name: Option<&str>, key: &DataKey, place: &[u8]) -> Result<Seal, KeyError> {
        let name = name.map_or_else(|| self.newest(), |name| Ok(name.to_owned()))?;
        let held = self.held();
        let sealing = held.keys.iter().find(|key| key.name == name).ok_or(KeyError::Unknown(name))?;
        Ok(Seal::new(&sealing.name, key.wrap(&sealing.bytes, place)))
    }

    /// Unwraps a data key. `place` is the associated data that it was wrapped with.
    ///
    /// # Errors
    /// [`KeyError::Missing`] if its master key is not available or cannot decrypt it.
    pub fn unwrap(&self, seal: &Seal, place: &[u8]) -> Result<DataKey, KeyError> {
        let name = &seal.master_key;
        let Some(master) = self.master(name) else {
            let remedy = match self.file.get() {
                Some(_) if self.explains_absence(&self.held(), name) => self.held().troubles.join("; "),
                Some(file) => format!("restore the key to {}", file.display()),
                None => "set store.encryption_keys_file to the file that contains the key".into(),
            };
            return Err(KeyError::Missing(format!(
                "it is encrypted under master key {name}, which this store lacks: {remedy}"
            )));
        };
        DataKey::unwrap(&seal.data_key, &master, place)
            .map_err(|_| KeyError::Missing(format!("master key {name} cannot decrypt this data")))
    }

    fn master(&self, name: &str) -> Option<[u8; KEY_BYTES]> {
        self.held().keys.iter().find(|key| key.name == name).map(|key| key.bytes)
    }

    /// Copies the key file's path, the KMS and the loaded master keys from `other`.
    pub fn copy_from(&self, other: &Keyring) {
        if let Some(file) = other.file() {
            self.set_file(file.clone());
        }
        if let Some(service) = other.service.get() {
            let _ = self.service.set(service.clone());
        }
        self.hold(other.held().clone());
    }

    /// Replaces the loaded master keys after a load. `unusable` names the keys that `held.troubles` is about.
    pub fn hold_loaded(&self, held: HeldKeys, unusable: BTreeSet<String>) {
        let mut current = self.held.write();
        *self.unusable.write() = unusable;
        *current = held;
    }
}
