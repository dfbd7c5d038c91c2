//! Derives the UIDs that no API server assigns.
use sha2::{Digest, Sha256};

/// Derives a UID of 32 hexadecimal digits for a resource that has none. Every process that reads the resource derives the
/// same UID.
pub fn derive_uid(site_id: &str, kind: &str, namespace: &str, name: &str) -> String {
    // None of the parts can contain a zero byte, so different resources never give the same text.
    let digest = Sha256::digest([site_id, kind, namespace, name].join("\0"));
    hex::encode(&digest[..16])
}
