//! Stores secret text in the fields of a system object. It is encrypted if the store has master keys.
use crate::Error;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::collections::BTreeMap;
use storage_core::seal::block::{DataKey, SEALED_BYTES};
use storage_core::seal::keyring::Keyring;
use storage_drive::entropy;
use storage_model::record::Seal;

/// The only field of a secret if the store has no master keys, which holds the plaintext.
const TEXT: &str = "text";
/// The fields of a secret if the store has master keys: the text encrypted with a data key, that key wrapped by a
/// master key, and the master key's name.
const SEALED: &str = "sealed";
const DATA_KEY: &str = "data_key";
const MASTER_KEY: &str = "master_key";

/// Returns the fields that store `text`. `name` is the associated data of its encryption.
pub fn fields_of(keys: &Keyring, name: &str, text: String) -> Result<BTreeMap<String, String>, Error> {
    if keys.file().is_none() {
        return Ok(BTreeMap::from([(TEXT.to_owned(), text)]));
    }
    let data_key = DataKey::new(entropy::secret());
    let seal = keys.wrap(None, &data_key, name.as_bytes()).map_err(Error::unavailable)?;
    let encode = |bytes: Vec<u8>| BASE64_STANDARD.encode(bytes);
    Ok(BTreeMap::from([
        (SEALED.to_owned(), encode(data_key.seal(0, text.as_bytes()))),
        (DATA_KEY.to_owned(), encode(seal.data_key)),
        (MASTER_KEY.to_owned(), seal.master_key),
    ]))
}

/// Reads the text that [`fields_of`] has stored under the same `name`.
pub fn text_of(keys: &Keyring, name: &str, fields: &BTreeMap<String, String>) -> Result<String, Error> {
    if let Some(text) = fields.get(TEXT) {
        return Ok(text.clone());
    }
    let broken = || Error::Corrupt(format!("system object {name} (decryption failed)"));
    let decode = |name: &str| BASE64_STANDARD.decode(fields.get(name)?).ok();
    let (sealed, data_key) = decode(SEALED).zip(decode(DATA_KEY)).ok_or_else(broken)?;
    let seal = Seal::new(fields.get(MASTER_KEY).ok_or_else(broken)?, data_key);
    let data_key = keys.unwrap(&seal, name.as_bytes()).map_err(Error::unavailable)?;
    String::from_utf8(decrypt(&data_key, &sealed).ok_or_else(broken)?).map_err(|_| broken())
}

/// Decrypts all blocks that `data_key` has encrypted.
pub fn decrypt(data_key: &DataKey, sealed: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    for (number, block) in (0..).zip(sealed.chunks(SEALED_BYTES)) {
        data_key.open(number, block, &mut plain).ok()?;
    }
    Some(plain)
}
