//! The master keys of a running store. `object/master_keys.rs` reads their file and decides which of them may be used.
use super::block::{DataKey, KEY_BYTES};
use super::key_file::MasterKey;
use super::service::KeyService;
use crate::record::Seal;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{OnceLock, PoisonError, RwLock, RwLockReadGuard};

const NOT_LOADED: &str = "the master keys have not been loaded yet";

/// Why bytes are neither sealed nor opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The settings name no keys.
    #[error(
        "this store has no keys for server-side encryption; name a file with keys in the setting store.encryption_keys_file"
    )]
    Unset,
    /// No key has this name.
    #[error("master key {0} not found")]
    Unknown(String),
    /// A key is not there, or not the right one. Nothing is lost as long as somebody has it.
    #[error("{0}")]
    Missing(String),
}

/// The keys that may be used at the moment.
#[derive(Default)]
pub struct Keyring {
    file: OnceLock<PathBuf>,
    service: OnceLock<Box<dyn KeyService>>,
    held: RwLock<HeldKeys>,
}

/// What the last reading of the file gave.
#[derive(Clone, Default)]
pub struct HeldKeys {
    /// Each is the one that always had its name.
    pub keys: Vec<MasterKey>,
    /// Name of the key that seals; `None`: nothing can be sealed.
    pub sealing: Option<String>,
    /// What is wrong with the keys, a sentence each.
    pub troubles: Vec<String>,
    /// Fingerprints by name of the keys that ever were allowed to seal.
    pub known: BTreeMap<String, String>,
}

impl HeldKeys {
    /// Whether `troubles` says why the key of this name is not available.
    fn explains_absence_of(&self, name: &str) -> bool {
        let mention = format!("master key {name}");
        let mentions = |trouble: &String| trouble.split(&mention).skip(1).any(|rest| rest.starts_with([' ', ',', ':']));
        self.keys.is_empty() || self.troubles.iter().any(mentions)
    }
}

impl Keyring {
    /// Names the file. Only the first call counts.
    pub fn set_file(&self, file: PathBuf) {
        let _ = self.file.set(file);
    }
    /// The file; `None`: the store has no keys.
    pub fn file(&self) -> Option<&PathBuf> {
        self.file.get()
    }
    /// Names the KMS that opens the encrypted lines of the file. Only the first call counts.
    pub fn set_service(&self, service: Box<dyn KeyService>) {
        let _ = self.service.set(service);
    }
    /// That KMS.
    pub fn service(&self) -> Option<&dyn KeyService> {
        self.service.get().map(Box::as_ref)
    }
    /// Replaces the keys.
    pub fn hold(&self, held: HeldKeys) {
        *self.held.write().unwrap_or_else(PoisonError::into_inner) = held;
    }
    /// The keys as they are.
    pub fn held(&self) -> RwLockReadGuard<'_, HeldKeys> {
        self.held.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether something could be sealed now.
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

    /// The name of the key that seals what names none.
    ///
    /// # Errors
    /// As [`Keyring::check`].
    pub fn newest(&self) -> Result<String, KeyError> {
        self.check()?;
        self.held().sealing.clone().ok_or_else(|| KeyError::Missing(NOT_LOADED.into()))
    }

    /// Whether something could be sealed under the key of this name.
    ///
    /// # Errors
    /// As [`Keyring::check`]; [`KeyError::Unknown`].
    pub fn check_name(&self, name: &str) -> Result<(), KeyError> {
        self.file.get().ok_or(KeyError::Unset)?;
        let held = self.held();
        match held.keys.iter().any(|key| key.name == name) {
            true => Ok(()),
            // No key could be read yet; or it was there once, or is not the one it was.
            false if held.explains_absence_of(name) => Err(KeyError::Missing(held.troubles.join("; "))),
            false => Err(KeyError::Unknown(name.into())),
        }
    }

    /// Seals a data key under the master key of this name, or the newest one, for this place only.
    ///
    /// # Errors
    /// As [`Keyring::check_name`].
    pub fn wrap(&self, name: Option<&str>, key: &DataKey, place: &[u8]) -> Result<Seal, KeyError> {
        let name = name.map_or_else(|| self.newest(), |name| Ok(name.to_owned()))?;
        let held = self.held();
        let sealing = held.keys.iter().find(|key| key.name == name).ok_or(KeyError::Unknown(name))?;
        Ok(Seal::new(&sealing.name, key.wrap(&sealing.bytes, place)))
    }

    /// Opens a data key that was sealed for this place.
    ///
    /// # Errors
    /// [`KeyError::Missing`] if its master key is not there, or does not open it.
    pub fn unwrap(&self, seal: &Seal, place: &[u8]) -> Result<DataKey, KeyError> {
        let name = &seal.master_key;
        let Some(master) = self.master(name) else {
            let remedy = match self.file.get() {
                Some(_) if self.held().explains_absence_of(name) => self.held().troubles.join("; "),
                Some(file) => format!("put it back into {}", file.display()),
                None => "name the file that has it in the setting store.encryption_keys_file".into(),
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
}
