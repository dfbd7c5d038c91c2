//! The server-side encryption that a version requires at every site, as set by its request or by the bucket's default.
//!
//! The requirement is immutable and is replicated with the version. Master keys are not replicated: each store encrypts
//! the data with its own.
use crate::wire::{self, Fields};

/// The encryption of a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Encryption {
    pub method: EncryptionMethod,
    /// Fields of a later format.
    pub unknown: Fields,
}

/// Who has the key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EncryptionMethod {
    /// The store (SSE-S3).
    Store,
    /// Only the client (SSE-C). The bytes are sealed once and travel so. This tells the key from others
    /// (`CustomerKey::check`).
    Customer(Vec<u8>),
    /// The store, under the master key of this name (SSE-KMS).
    Named(String),
    /// A method of a later version: this one can neither write nor read such bytes.
    Later(u32),
}

impl Encryption {
    /// Encryption under keys of the store.
    pub fn by_store() -> Self {
        Encryption { method: EncryptionMethod::Store, unknown: Fields::default() }
    }
    /// Encryption under the key of a client that this check belongs to.
    pub fn by_customer(check: Vec<u8>) -> Self {
        Encryption { method: EncryptionMethod::Customer(check), unknown: Fields::default() }
    }
    /// Encryption under the master key of this name.
    pub fn by_key(name: &str) -> Self {
        Encryption { method: EncryptionMethod::Named(name.into()), unknown: Fields::default() }
    }
    pub(crate) fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        let number = match &self.method {
            EncryptionMethod::Store => 1,
            EncryptionMethod::Customer(check) => {
                f.put_bytes(2, check);
                2
            }
            EncryptionMethod::Named(name) => {
                f.put(3, name);
                3
            }
            EncryptionMethod::Later(number) => *number,
        };
        f.put(1, &number);
        f
    }
    pub(crate) fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        let method = match f.need(1)? {
            1 => EncryptionMethod::Store,
            2 => EncryptionMethod::Customer(f.take_bytes(2)?.ok_or(wire::Error::Missing(2))?),
            3 => EncryptionMethod::Named(f.need(3)?),
            number => EncryptionMethod::Later(number),
        };
        Ok(Encryption { method, unknown: f })
    }
}
