//! Decrypts wrapped master keys through an external KMS, the trait [`KeyService`].
//!
//! The binary provides the implementation, because the engine has no HTTP client. Keys are decrypted when the key file is
//! read, so no S3 request waits for the KMS.
use super::key_file::{KeyLine, MasterKey};
use async_trait::async_trait;
use futures::{StreamExt, stream};
use std::collections::BTreeMap;

/// Maximum concurrent requests. The start of the store waits for them, so timeouts must not add up key by key.
const REQUESTS_MAX: usize = 32;

/// An external key management service (KMS) that decrypts master keys.
#[async_trait]
pub trait KeyService: Send + Sync {
    /// Decrypts a ciphertext that this KMS produced.
    ///
    /// # Errors
    /// A message that gives the cause and contains no secrets.
    async fn decrypt(&self, text: &str) -> Result<Vec<u8>, String>;
}

/// A master key that could not be decrypted.
pub struct Unopened {
    pub name: String,
    pub why: String,
}

/// Decrypts all lines of the key file.
///
/// # Errors
/// Which keys could not be decrypted, and why.
pub async fn open(lines: Vec<KeyLine>, service: Option<&dyn KeyService>) -> Result<Vec<MasterKey>, String> {
    let keys: Result<_, _> = open_each(lines, service).await.into_iter().collect();
    keys.map_err(|failure| describe(&[failure]).concat())
}

/// Decrypts each line by itself, because a KMS can refuse one key and accept the others. The order is kept.
pub async fn open_each(lines: Vec<KeyLine>, service: Option<&dyn KeyService>) -> Vec<Result<MasterKey, Unopened>> {
    let requests: Vec<_> = lines.into_iter().map(|line| open_line(line, service)).collect();
    stream::iter(requests).buffered(REQUESTS_MAX).collect().await
}

async fn open_line(line: KeyLine, service: Option<&dyn KeyService>) -> Result<MasterKey, Unopened> {
    let (name, text) = match line {
        KeyLine::Plain(key) => return Ok(key),
        KeyLine::Encrypted { name, text } => (name, text),
    };
    let bytes = match service {
        Some(service) => service.decrypt(&text).await,
        None => Err("the key is wrapped by a KMS; set store.encryption_vault".into()),
    };
    match bytes.and_then(|bytes| bytes.try_into().map_err(|_| "the decrypted key is not 32 bytes long".into())) {
        Ok(bytes) => Ok(MasterKey { name, bytes }),
        Err(why) => Err(Unopened { name, why }),
    }
}

/// One message for each distinct cause, so that an unreachable KMS is reported once.
pub fn describe(failures: &[Unopened]) -> Vec<String> {
    let mut keys_by_cause: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for Unopened { name, why } in failures {
        keys_by_cause.entry(why).or_default().push(format!("master key {name}"));
    }
    keys_by_cause.into_iter().map(|(why, keys)| format!("cannot decrypt {}: {why}", keys.join(", "))).collect()
}
