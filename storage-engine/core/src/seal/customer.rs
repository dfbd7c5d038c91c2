//! Customer-provided keys (SSE-C). They are never stored or replicated, and their `Debug` output hides them.
use super::block::KEY_BYTES;
use aws_lc_rs::hmac;
use std::fmt;

/// The size of the random salt in an SSE-C key's check value, in bytes.
pub const SALT_BYTES: usize = 16;

/// The key that a client sends with each request (SSE-C).
#[derive(Clone)]
pub struct CustomerKey([u8; KEY_BYTES]);

impl CustomerKey {
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        CustomerKey(bytes)
    }

    /// Returns the check value that is stored to recognize this key later: the salt, followed by the salt's HMAC under this
    /// key.
    pub fn check(&self, salt: [u8; SALT_BYTES]) -> Vec<u8> {
        let code = hmac::sign(&self.mac(), &salt);
        [&salt[..], code.as_ref()].concat()
    }

    /// Whether this key produced the stored check value.
    pub fn is_of(&self, check: &[u8]) -> bool {
        let parts = check.split_at_checked(SALT_BYTES);
        parts.is_some_and(|(salt, code)| hmac::verify(&self.mac(), salt, code).is_ok())
    }

    fn mac(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0)
    }

    /// Returns the key's bytes, which wrap the object's data keys in place of a master key.
    pub fn master(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }
}

impl fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CustomerKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_known_again_and_nothing_of_it_is_kept() {
        let key = CustomerKey::new([200; KEY_BYTES]);
        let check = key.check([1; SALT_BYTES]);
        assert!(key.is_of(&check) && !CustomerKey::new([201; KEY_BYTES]).is_of(&check));
        assert!(!key.is_of(&check[..20]) && !key.is_of(b""));
        assert!(!format!("{key:?}{check:?}").contains("200, 200"), "{key:?} {check:?}");
    }
}
