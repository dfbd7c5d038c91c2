//! Presigned requests for benchmarks. Each is signed once and sent many times, so the client uses almost no CPU.
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use storage_core::clock::{Clock, SystemClock};
use storage_core::percent;

pub const SECRET: &str = "a secret of the benchmark";

fn hmac(key: &[u8], data: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("any length will do");
    mac.update(data.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

/// The head of a request with a body of `length` bytes; it holds for an hour.
pub fn presigned(method: &str, user: &str, host: &str, path: &str, length: usize) -> String {
    let now = jiff::Timestamp::from_millisecond(SystemClock.now_millis() as i64)
        .expect("a date")
        .strftime("%Y%m%dT%H%M%SZ")
        .to_string();
    let scope = format!("{}/us-east-1/s3/aws4_request", &now[..8]);
    let query = format!(
        "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={user}%2F{}&X-Amz-Date={now}&X-Amz-Expires=3600&X-Amz-SignedHeaders=host",
        percent::encode_component(&scope)
    );
    let canonical = format!("{method}\n{path}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD");
    let text = format!("AWS4-HMAC-SHA256\n{now}\n{scope}\n{}", hex::encode(Sha256::digest(canonical)));
    let start = format!("AWS4{SECRET}").into_bytes();
    let key = scope.split('/').fold(start, |key, part| hmac(&key, part));
    let signature = hex::encode(hmac(&key, &text));
    format!(
        "{method} {path}?{query}&X-Amz-Signature={signature} HTTP/1.1\r\nhost: {host}\r\ncontent-length: {length}\r\n\r\n"
    )
}
