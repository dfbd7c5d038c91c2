//! Server-side encryption of object data.
//!
//! Each body is encrypted with a random data key, which is stored wrapped by a master key or by the customer's key.
//! `master_keys` decides which master keys may be used, and `sealed` decrypts stored data.
mod master_keys;
mod sealed;

pub(crate) use sealed::{Owner, Sealing, plain_bytes, read_parts};

use super::cluster::Cluster;
use super::system::SystemObjects;
use crate::set::ErasureSet;
use crate::set::blob::{BodyCipher, StoredBody};
use crate::{Body, BodyClaims, Error};
use sealed::customer_place;
use std::sync::Arc;
use storage_core::seal::block::sealed_bytes;
use storage_core::seal::{DataKey, Keyring};
use storage_drive::entropy;
use storage_model::record::{Blob, Record, Seal};
use storage_model::version::{Encryption, EncryptionMethod, PartSeal};
use storage_model::wire::Fields;

/// Holds the store's master keys, and encrypts bodies on their way to an erasure set.
pub struct Encryptor {
    system: Arc<SystemObjects>,
    /// The other nodes of the store, which must have a master key before it is used.
    cluster: Arc<Cluster>,
    /// Stores the fingerprints of the master keys.
    pub(crate) keys: Keyring,
}

impl Encryptor {
    pub(crate) fn new(system: Arc<SystemObjects>, cluster: Arc<Cluster>) -> Self {
        Encryptor { system, cluster, keys: Default::default() }
    }

    /// Returns how the store encrypts data with this encryption setting. It is `None` for unencrypted data and for
    /// SSE-C.
    ///
    /// # Errors
    /// [`Error::Keys`], or [`Error::Invalid`] for a method that only newer releases support.
    pub(crate) async fn sealing<'a>(
        &self,
        encryption: Option<&Encryption>,
        owner: Owner<'a>,
    ) -> Result<Option<Sealing<'a>>, Error> {
        match encryption.map(|encryption| &encryption.method) {
            None | Some(EncryptionMethod::Customer(_)) => Ok(None),
            Some(EncryptionMethod::Store) => {
                self.keys.check()?;
                Ok(Some(Sealing::ByStore(owner, None)))
            }
            Some(EncryptionMethod::Named(name)) => {
                Box::pin(self.admit_master_key(name)).await?;
                Ok(Some(Sealing::ByStore(owner, Some(name.clone()))))
            }
            Some(EncryptionMethod::Later(_)) => Err(Error::Invalid(
                "this release does not support the version's encryption method; upgrade the store".into(),
            )),
        }
    }

    /// Writes a body to the drives, encrypted if `sealing` is set. For a customer-provided key (SSE-C), it also returns
    /// the wrapped data key, which belongs in the version. A data key that the store wraps is kept with the blob.
    ///
    /// # Errors
    /// [`Error::Keys`] if the data cannot be encrypted, and the errors of `Blobs::store_body`.
    pub(crate) async fn store_sealed(
        &self,
        set: &ErasureSet,
        body: Body,
        expect: BodyClaims,
        sealing: Option<Sealing<'_>>,
    ) -> Result<(StoredBody, Option<PartSeal>), Error> {
        if let Some(Sealing::ByStore(..)) = sealing {
            self.keys.check()?;
        }
        let cipher = sealing.as_ref().map(|sealing| BodyCipher {
            key: Arc::new(DataKey::new(entropy::secret())),
            needs_crc: matches!(sealing, Sealing::ByCustomer(..)),
        });
        let mut stored = set.blobs().store_body(body, expect, cipher.as_ref()).await?;
        let size_bytes = stored.size_bytes;
        match sealing.zip(cipher) {
            None => Ok((stored, None)),
            Some((Sealing::ByStore(owner, name), BodyCipher { key, .. })) => {
                for blob in &mut stored.data.blobs {
                    let seal = self.keys.wrap(name.as_deref(), &key, &owner.place(size_bytes))?;
                    blob.seal = Some(Seal { is_of_version: owner.is_version(), ..seal });
                }
                Ok((stored, None))
            }
            Some((Sealing::ByCustomer(customer, name), BodyCipher { key, .. })) => {
                let seal = PartSeal {
                    size_bytes: sealed_bytes(size_bytes),
                    crc64nvme: stored.sealed_crc,
                    data_key: key.wrap(customer.master(), &customer_place(name, size_bytes)),
                    unknown: Fields::default(),
                };
                Ok((stored, Some(seal)))
            }
        }
    }

    /// Unwraps the data key of one of a record's blobs. Returns `None` if the store has not encrypted the blob.
    ///
    /// # Errors
    /// [`Error::Keys`] if the master key is missing.
    pub(crate) fn data_key(&self, record: &Record, blob: &Blob) -> Result<Option<DataKey>, Error> {
        let Some(seal) = &blob.seal else { return Ok(None) };
        let place = Owner::of(record, seal.is_of_version).place(plain_bytes(blob));
        Ok(Some(self.keys.unwrap(seal, &place)?))
    }

    /// Rewraps a blob's data key for the owner `to`, with the master key `name` or the newest one. The encrypted data does
    /// not change.
    ///
    /// # Errors
    /// [`Error::Keys`] if the old or the new master key is missing.
    pub(crate) fn seal_again(
        &self,
        blob: &mut Blob,
        name: Option<&str>,
        from: Owner<'_>,
        to: Owner<'_>,
    ) -> Result<(), Error> {
        let plain = plain_bytes(blob);
        if let Some(seal) = &mut blob.seal {
            let key = self.keys.unwrap(seal, &from.place(plain))?;
            *seal = Seal { is_of_version: to.is_version(), ..self.keys.wrap(name, &key, &to.place(plain))? };
        }
        Ok(())
    }
}
