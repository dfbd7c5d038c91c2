//! Data keys and block encryption. Pure.
//!
//! Every blob has its own AES-256-GCM data key. An encrypted block takes 64 KiB on the drive (a blob's last block may be
//! shorter): the ciphertext, then a 16-byte tag. The block number is the nonce, so blocks cannot be reordered. The data key
//! is stored wrapped, with the blob's owner and length as associated data, so a blob cannot be truncated or substituted.
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use std::ops::Range;

/// The size of a full encrypted block, in bytes. It equals the block size of a shard, so that their boundaries align when the
/// number of data shards is a power of two.
pub const SEALED_BYTES: usize = 64 << 10;
/// The size of the authentication tag that ends each encrypted block, in bytes.
const TAG_BYTES: usize = 16;
/// The number of plaintext bytes in a full encrypted block.
pub const PLAIN_BYTES: usize = SEALED_BYTES - TAG_BYTES;
/// The size of a data key or master key, in bytes.
pub const KEY_BYTES: usize = 32;
/// The size of the random salt that is stored with a wrapped data key, so that each is wrapped with a different key.
const SALT_BYTES: usize = 16;
/// The number of random bytes that [`DataKey::new`] needs.
pub const RANDOM_BYTES: usize = KEY_BYTES + SALT_BYTES;

/// The error for a failed decryption: the ciphertext was modified, or the key is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("decryption failed: the key is wrong, or the data was modified or moved")]
pub struct Unopened;

/// Returns the encrypted size of `plain` bytes of plaintext.
pub fn sealed_bytes(plain: u64) -> u64 {
    plain + plain.div_ceil(PLAIN_BYTES as u64) * TAG_BYTES as u64
}

/// Returns the plaintext size of `sealed` encrypted bytes: the inverse of [`sealed_bytes`]. An impossible encrypted size is
/// rounded down.
pub fn plain_bytes(sealed: u64) -> u64 {
    sealed.saturating_sub(sealed.div_ceil(SEALED_BYTES as u64) * TAG_BYTES as u64)
}

/// Maps a plaintext `range` of a blob with `plain` bytes to the encrypted blocks that contain it. Returns their byte range in
/// the ciphertext and the number of the first block.
pub fn blocks_of(range: &Range<u64>, plain: u64) -> (Range<u64>, u64) {
    let (first, end) = (range.start / PLAIN_BYTES as u64, range.end.div_ceil(PLAIN_BYTES as u64));
    let sealed = SEALED_BYTES as u64;
    (first * sealed..(end * sealed).min(sealed_bytes(plain)), first)
}

/// The AES-256-GCM key that encrypts one blob.
pub struct DataKey {
    key: LessSafeKey,
    random: [u8; RANDOM_BYTES],
}

impl DataKey {
    /// Creates a data key from random bytes.
    pub fn new(random: [u8; RANDOM_BYTES]) -> DataKey {
        DataKey { key: cipher(&random[..KEY_BYTES]), random }
    }

    /// Wraps this data key with `master` for storage. Unwrapping requires the same `place` (associated data).
    pub fn wrap(&self, master: &[u8; KEY_BYTES], place: &[u8]) -> Vec<u8> {
        let (key, salt) = self.random.split_at(KEY_BYTES);
        let mut wrapped = key.to_vec();
        cipher(&derive_wrapping_key(master, salt, place))
            .seal_in_place_append_tag(nonce(0), Aad::empty(), &mut wrapped)
            .expect("a key is shorter than what one nonce may seal");
        [salt, &wrapped].concat()
    }

    /// Decrypts a data key that [`DataKey::wrap`] wrapped.
    ///
    /// # Errors
    /// [`Unopened`] if the master key or the associated data `place` differs from the one used for wrapping.
    pub fn unwrap(wrapped: &[u8], master: &[u8; KEY_BYTES], place: &[u8]) -> Result<DataKey, Unopened> {
        let (salt, sealed) = wrapped.split_at_checked(SALT_BYTES).ok_or(Unopened)?;
        let mut sealed = sealed.to_vec();
        let opened =
            cipher(&derive_wrapping_key(master, salt, place)).open_in_place(nonce(0), Aad::empty(), &mut sealed);
        let random = [opened.map_err(|_| Unopened)?, salt].concat();
        Ok(DataKey::new(random.try_into().map_err(|_| Unopened)?))
    }

    /// Encrypts consecutive blocks, starting with block number `first`. Every block must be full, except the last one of the
    /// blob.
    pub fn seal(&self, first: u64, plain: &[u8]) -> Vec<u8> {
        let length = usize::try_from(sealed_bytes(plain.len() as u64)).expect("they are in memory");
        let mut sealed = Vec::with_capacity(length);
        for (number, block) in (first..).zip(plain.chunks(PLAIN_BYTES)) {
            let start = sealed.len();
            sealed.extend_from_slice(block);
            let tag = self.key.seal_in_place_separate_tag(nonce(number), Aad::empty(), &mut sealed[start..]);
            sealed.extend_from_slice(tag.expect("a block is shorter than what one nonce may seal").as_ref());
        }
        sealed
    }

    /// Decrypts block `number` and appends the plaintext to `plain`.
    ///
    /// # Errors
    /// [`Unopened`] if authentication fails. `plain` is then unchanged.
    pub fn open(&self, number: u64, sealed: &[u8], plain: &mut Vec<u8>) -> Result<(), Unopened> {
        let length = sealed.len().checked_sub(TAG_BYTES).filter(|length| *length > 0).ok_or(Unopened)?;
        let (start, (bytes, tag)) = (plain.len(), sealed.split_at(length));
        plain.resize(start + length, 0);
        let opened = self.key.open_separate_gather(nonce(number), Aad::empty(), bytes, tag, &mut plain[start..]);
        opened.map_err(|_| {
            plain.truncate(start);
            Unopened
        })
    }

    /// Returns the bytes from which another node of the store can create the same key.
    pub fn random(&self) -> &[u8; RANDOM_BYTES] {
        &self.random
    }
}

/// Derives the single-use key that wraps one data key, from the master key, a salt and the associated data.
fn derive_wrapping_key(master: &[u8; KEY_BYTES], salt: &[u8], place: &[u8]) -> [u8; KEY_BYTES] {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, master));
    mac.update(b"isthmus data key");
    mac.update(salt);
    mac.update(place);
    mac.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn cipher(key: &[u8]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("a key has 32 bytes"))
}

/// Returns the nonce of a block. It is unique, because a data key never encrypts two blocks with the same number.
fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - 8..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MASTER: [u8; KEY_BYTES] = [7; KEY_BYTES];

    fn key(byte: u8) -> DataKey {
        DataKey::new([byte; RANDOM_BYTES])
    }

    fn open(key: &DataKey, first: u64, sealed: &[u8]) -> Result<Vec<u8>, Unopened> {
        let mut plain = Vec::new();
        for (number, block) in (first..).zip(sealed.chunks(SEALED_BYTES)) {
            key.open(number, block, &mut plain)?;
        }
        Ok(plain)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn every_range_is_in_its_blocks(blocks in 0usize..4, rest in 1usize..PLAIN_BYTES, a in any::<u32>(), b in any::<u32>()) {
            let plain: Vec<u8> = (0..blocks * PLAIN_BYTES + rest).map(|at| (at / 251 + at) as u8).collect();
            let size = plain.len() as u64;
            let sealed = key(1).seal(0, &plain);
            prop_assert_eq!(sealed.len() as u64, sealed_bytes(size));
            prop_assert_eq!(plain_bytes(sealed.len() as u64), size);
            let (a, b) = (u64::from(a) % size, u64::from(b) % size);
            let range = a.min(b)..a.max(b) + 1;
            let (place, first) = blocks_of(&range, size);
            let opened = open(&key(1), first, &sealed[place.start as usize..place.end as usize]).unwrap();
            let from = (range.start - first * PLAIN_BYTES as u64) as usize;
            let wanted = &plain[range.start as usize..range.end as usize];
            prop_assert!(&opened[from..from + wanted.len()] == wanted);
        }

        #[test]
        fn no_bytes_from_outside_are_taken_for_a_key(bytes in prop::collection::vec(any::<u8>(), 0..90)) {
            prop_assert!(DataKey::unwrap(&bytes, &MASTER, b"here").is_err());
        }
    }

    #[test]
    fn what_was_flipped_moved_or_cut_does_not_open() {
        let plain = vec![3; 2 * PLAIN_BYTES + 9];
        let sealed = key(1).seal(0, &plain);
        assert_eq!(open(&key(1), 0, &sealed).as_ref(), Ok(&plain));
        for at in [0, PLAIN_BYTES, SEALED_BYTES + 1, sealed.len() - 1] {
            let mut flipped = sealed.clone();
            flipped[at] ^= 1;
            assert_eq!(open(&key(1), 0, &flipped), Err(Unopened), "at {at}");
        }
        assert_eq!(open(&key(1), 1, &sealed), Err(Unopened), "in the place of the next one");
        assert_eq!(open(&key(2), 0, &sealed), Err(Unopened), "another blob's key");
        for cut in [1, 9, TAG_BYTES + 8] {
            assert_eq!(open(&key(1), 0, &sealed[..sealed.len() - cut]), Err(Unopened), "{cut} bytes less");
        }
        assert!(!sealed.windows(20).any(|bytes| bytes == [3; 20]), "nothing is left plain");
    }

    #[test]
    fn a_data_key_opens_with_its_master_key_at_its_place_only() {
        let wrapped = key(5).wrap(&MASTER, b"here");
        let opened = DataKey::unwrap(&wrapped, &MASTER, b"here").unwrap();
        assert_eq!(opened.seal(0, b"x"), key(5).seal(0, b"x"));
        assert!(DataKey::unwrap(&wrapped, &MASTER, b"there").is_err());
        assert!(DataKey::unwrap(&wrapped, &[8; KEY_BYTES], b"here").is_err());
        assert!(!wrapped.windows(KEY_BYTES).any(|bytes| bytes == [5; KEY_BYTES]), "{wrapped:?}");
    }
}
