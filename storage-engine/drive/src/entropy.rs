//! The engine's only source of randomness. It generates IDs and keys from the operating system's random number
//! generator.
use std::cell::RefCell;
use uuid::Uuid;

/// Random bytes for public ids are fetched this many at a time, which saves a system call for each request.
const POOL_BYTES: usize = 512;

thread_local! {
    /// The bytes, and how many of them are not used yet.
    static POOL: RefCell<([u8; POOL_BYTES], usize)> = const { RefCell::new(([0; POOL_BYTES], 0)) };
}

/// Returns random bytes from the thread's buffer, for values that are not secret. Each byte is used once.
fn pooled<const N: usize>() -> [u8; N] {
    POOL.with_borrow_mut(|(bytes, left)| {
        if *left < N {
            (*bytes, *left) = (secret(), POOL_BYTES);
        }
        *left -= N;
        std::array::from_fn(|at| bytes[*left + at])
    })
}

/// Generates a version 7 UUID with the timestamp `millis`.
pub fn id_at(millis: u64) -> Uuid {
    uuid::Builder::from_unix_timestamp_millis(millis, &pooled()).into_uuid()
}

/// Returns the timestamp of an ID from [`id_at`], even after it was made a version 8 UUID. A random ID has none.
pub fn millis_of(id: Uuid) -> Option<u64> {
    matches!(id.get_version_num(), 7 | 8).then(|| (id.as_u128() >> 80) as u64)
}

/// Generates an access key ID: `prefix` followed by 16 random base32 characters.
pub fn access_key(prefix: &str) -> String {
    const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let random: [u8; 16] = secret();
    prefix.chars().chain(random.iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)]))).collect()
}

/// Generates a secret access key: 256 random bits in hexadecimal.
pub fn secret_key() -> String {
    hex::encode(secret::<32>())
}

/// Generates a random UUID that is unpredictable enough to serve as a secret.
pub fn id() -> Uuid {
    uuid::Builder::from_random_bytes(secret()).into_uuid()
}

/// Generates a random request ID.
pub fn request_id() -> Uuid {
    uuid::Builder::from_random_bytes(pooled()).into_uuid()
}

/// Generates random bytes for use as a cryptographic key.
pub fn secret<const N: usize>() -> [u8; N] {
    let mut random = [0u8; N];
    getrandom::fill(&mut random).expect("the operating system gives random bytes");
    random
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_id_comes_twice_however_often_the_pool_is_filled() {
        let ids: BTreeSet<Uuid> = (0..1_000).flat_map(|_| [request_id(), id_at(5)]).collect();
        assert_eq!(ids.len(), 2_000);
    }
}
