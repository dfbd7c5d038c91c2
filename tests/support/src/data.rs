//! Object data whose size on the network is known. A link compresses what it can, and does not send what the peer already has.
use bytes::Bytes;
use std::hash::{BuildHasher, RandomState};

/// Returns random numbers (xorshift64*), which differ from call to call.
fn numbers() -> impl FnMut() -> u64 {
    let mut state = RandomState::new().hash_one(0u8) | 1;
    move || {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        state.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }
}

/// Returns bytes that do not compress and resemble no others, so that all of them cross the network.
pub fn noise(size: usize) -> Bytes {
    let (mut next, mut bytes) = (numbers(), Vec::with_capacity(size + 8));
    while bytes.len() < size {
        bytes.extend_from_slice(&next().to_le_bytes());
    }
    bytes.truncate(size);
    bytes.into()
}

/// Returns new lines of a log, which compress to less than a tenth.
pub fn logs(size: usize) -> Bytes {
    let (mut next, mut text) = (numbers(), String::new());
    while text.len() < size {
        text.push_str(
            r#"{"level":"INFO","service":"orders","task":"extract","message":"wrote rows to the partition","rows":"#,
        );
        text.push_str(&(next() % 1000).to_string());
        text.push_str("}\n");
    }
    text.truncate(size);
    text.into()
}
