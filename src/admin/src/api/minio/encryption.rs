//! The encryption that MinIO's clients apply to some bodies, with the caller's secret key as the password.
//!
//! | bytes | content |
//! |---|---|
//! | 32 | The salt of the key derivation |
//! | 1 | The suite: 0 is Argon2id with AES-256-GCM, 1 is Argon2id with ChaCha20-Poly1305, 2 is PBKDF2 with AES-256-GCM |
//! | 8 | The prefix of every nonce, which a little-endian 32-bit counter follows |
//! | rest | Fragments of 16 KiB, each followed by its tag and counted from 1. The last may be shorter |
//!
//! This is the STREAM construction. A fragment's associated data is one byte that marks the last fragment, and then the
//! tag of an empty message with the counter 0.
use super::error::MinioError;
use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{pbkdf2, rand};
use bytes::Bytes;
use hyper::StatusCode;
use std::num::NonZeroU32;
use storage_services::account::Secret;
use tokio::sync::Semaphore;

const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = SALT_BYTES + 1 + 8;
const FRAGMENT_BYTES: usize = 16 << 10;
const TAG_BYTES: usize = 16;
const LAST_FRAGMENT: u8 = 0x80;

const ARGON2_AES: u8 = 0;
const ARGON2_CHACHA: u8 = 1;
const PBKDF2_AES: u8 = 2;
/// The memory cost of Argon2. The protocol fixes the costs, so a request cannot raise them.
const ARGON2_MEMORY_KIB: u32 = 64 << 10;
const ARGON2_PASSES: u32 = 1;
const ARGON2_LANES: u32 = 4;
const PBKDF2_ROUNDS: u32 = 8192;

/// One key derivation runs at a time, which limits Argon2 to 64 MiB and one core per process.
static RUNNING: Semaphore = Semaphore::const_new(1);
/// The requests that may wait for their decryption: a few seconds of work. The clients retry the others.
static WAITING: Semaphore = Semaphore::const_new(32);

/// Decrypts the body of a request.
pub async fn decrypt(password: Secret, message: Bytes) -> Result<Vec<u8>, MinioError> {
    let _place = WAITING.try_acquire().map_err(|_| {
        MinioError::new(StatusCode::SERVICE_UNAVAILABLE, "SlowDown", "too many admin requests are waiting; retry later")
    })?;
    let text = run_one_at_a_time(move || open(&password.0, &message)).await?;
    text.ok_or_else(|| {
        MinioError::invalid("cannot decrypt the body; encrypt it with the secret key that signs the request")
    })
}

/// Encrypts the body of a response. A long queue does not refuse it, because its request may have taken effect.
///
/// PBKDF2 would be cheaper, but MinIO's Python client reads only the Argon2 suites.
pub async fn encrypt(password: Secret, text: String) -> Result<Vec<u8>, MinioError> {
    let message = run_one_at_a_time(move || seal(&password.0, ARGON2_AES, text.as_bytes())).await?;
    message.ok_or_else(|| MinioError::internal("cannot encrypt the response"))
}

async fn run_one_at_a_time<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, MinioError> {
    let turn = RUNNING.acquire().await.map_err(MinioError::internal)?;
    let task = tokio::task::spawn_blocking(move || {
        // The thread holds the permit, because it keeps running if the client disconnects.
        let _turn = turn;
        work()
    });
    task.await.map_err(MinioError::internal)
}

fn open(password: &str, message: &[u8]) -> Option<Vec<u8>> {
    let (header, fragments) = message.split_first_chunk().filter(|(_, rest)| rest.len() >= TAG_BYTES)?;
    let cipher = Cipher::derive(password, header)?;
    let fragments = fragments.chunks(FRAGMENT_BYTES + TAG_BYTES);
    let count = fragments.len();
    let mut text = Vec::new();
    for (number, fragment) in (1..).zip(fragments) {
        let mut fragment = fragment.to_vec();
        let opened = cipher.key.open_in_place(nonce(header, number)?, cipher.context(number == count), &mut fragment);
        text.extend_from_slice(opened.ok()?);
    }
    Some(text)
}

fn seal(password: &str, suite: u8, text: &[u8]) -> Option<Vec<u8>> {
    let mut header = [0; HEADER_BYTES];
    rand::fill(&mut header).ok()?;
    header[SALT_BYTES] = suite;
    let cipher = Cipher::derive(password, &header)?;
    let mut fragments = text.chunks(FRAGMENT_BYTES);
    let count = fragments.len().max(1);
    let mut message = header.to_vec();
    for number in 1..=count {
        let mut fragment = fragments.next().unwrap_or_default().to_vec();
        let context = cipher.context(number == count);
        cipher.key.seal_in_place_append_tag(nonce(&header, number)?, context, &mut fragment).ok()?;
        message.extend(fragment);
    }
    Some(message)
}

fn nonce(header: &[u8; HEADER_BYTES], number: usize) -> Option<Nonce> {
    let counter = u32::try_from(number).ok()?.to_le_bytes();
    Nonce::try_assume_unique_for_key(&[&header[SALT_BYTES + 1..], &counter[..]].concat()).ok()
}

/// The key of one message.
struct Cipher {
    key: LessSafeKey,
    first_tag: Vec<u8>,
}

impl Cipher {
    fn derive(password: &str, header: &[u8; HEADER_BYTES]) -> Option<Cipher> {
        let (salt, suite) = (&header[..SALT_BYTES], header[SALT_BYTES]);
        let mut key = [0; 32];
        match suite {
            ARGON2_AES | ARGON2_CHACHA => {
                let costs = Params::new(ARGON2_MEMORY_KIB, ARGON2_PASSES, ARGON2_LANES, None).ok()?;
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, costs);
                argon2.hash_password_into(password.as_bytes(), salt, &mut key).ok()?;
            }
            PBKDF2_AES => {
                let rounds = NonZeroU32::new(PBKDF2_ROUNDS)?;
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, password.as_bytes(), &mut key);
            }
            _ => return None,
        }
        let algorithm = if suite == ARGON2_CHACHA { &CHACHA20_POLY1305 } else { &AES_256_GCM };
        let key = LessSafeKey::new(UnboundKey::new(algorithm, &key).ok()?);
        let mut first_tag = Vec::new();
        key.seal_in_place_append_tag(nonce(header, 0)?, Aad::empty(), &mut first_tag).ok()?;
        Some(Cipher { key, first_tag })
    }

    /// Returns the associated data of a fragment.
    fn context(&self, is_last: bool) -> Aad<Vec<u8>> {
        let flag = if is_last { LAST_FRAGMENT } else { 0 };
        Aad::from([&[flag][..], &self.first_tag[..]].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn a_message_opens_only_when_complete_and_with_its_password() {
        for (suite, size) in [(ARGON2_AES, 0), (ARGON2_CHACHA, FRAGMENT_BYTES), (PBKDF2_AES, FRAGMENT_BYTES + 1)] {
            let text = vec![7; size];
            assert_eq!(open("secret", &seal("secret", suite, &text).unwrap()), Some(text));
        }
        let message = seal("secret", PBKDF2_AES, &[7; 2 * FRAGMENT_BYTES]).unwrap();
        assert_eq!(open("other", &message), None);
        for length in [0, HEADER_BYTES, HEADER_BYTES + FRAGMENT_BYTES + TAG_BYTES] {
            assert_eq!(open("secret", &message[..length]), None);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        #[ignore = "slow"]
        fn fuzz_a_damaged_message_is_refused(
            size in prop_oneof![0..40_usize, FRAGMENT_BYTES - 2..FRAGMENT_BYTES + 3],
            at in any::<prop::sample::Index>(),
            cut in prop_oneof![0..3_usize, Just(usize::MAX)],
            inserted in prop::collection::vec(any::<u8>(), 0..3),
        ) {
            let message = seal("secret", PBKDF2_AES, &vec![7; size]).unwrap();
            let (start, rest) = message.split_at(at.index(message.len() + 1));
            let damaged = [start, &inserted[..], &rest[cut.min(rest.len())..]].concat();
            prop_assert_eq!(open("secret", &damaged).is_some(), damaged == message);
        }
    }
}
