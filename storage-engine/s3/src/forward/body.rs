//! Verifies a body on its way to the old store, and frames it as aws-chunked if its checksum is known only at its end.
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use s3s::crypto::{Checksum as _, Md5};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use storage_object::digest::{Checksums, verify};
use storage_object::{Body, BodyClaims, Error};

/// The size of an aws-chunked chunk, as in the AWS SDKs.
const CHUNK_BYTES: u64 = 64 << 10;

/// The checksums or the error with which a verified body has ended. The HTTP client that reads the body reports neither.
#[derive(Default)]
pub struct Outcome {
    /// The checksums that the client asked for, in base64 by algorithm.
    pub checksums: OnceLock<BTreeMap<String, String>>,
    error: Mutex<Option<io::Error>>,
}

impl Outcome {
    pub fn take_error(&self) -> Option<io::Error> {
        self.error.lock().take()
    }
}

struct Verifier {
    body: Body,
    claims: BodyClaims,
    checksums: Checksums,
    md5: Option<Md5>,
    /// The newest bytes, which are passed on when more follow or the body is verified.
    withheld: Option<Bytes>,
    outcome: Arc<Outcome>,
}

/// Passes a body on, but withholds its last bytes until it matches its signatures and checksums. The old store therefore
/// never receives all of an invalid body, whether or not it verifies anything itself.
pub fn verified(body: Body, claims: BodyClaims) -> Result<(Body, Arc<Outcome>), Error> {
    let outcome = Arc::<Outcome>::default();
    let checksums = Checksums::new(&claims)?;
    let md5 = claims.md5.map(|_| Md5::new());
    let verifier = Box::new(Verifier { body, claims, checksums, md5, withheld: None, outcome: outcome.clone() });
    let shared = outcome.clone();
    let body = stream::try_unfold(Some(verifier), next_verified).map_err(move |error: io::Error| {
        let kind = error.kind();
        *shared.error.lock() = Some(error);
        io::Error::from(kind)
    });
    Ok((body.fuse().boxed(), outcome))
}

async fn next_verified(verifier: Option<Box<Verifier>>) -> io::Result<Option<(Bytes, Option<Box<Verifier>>)>> {
    let Some(mut verifier) = verifier else { return Ok(None) };
    while let Some(bytes) = verifier.body.try_next().await? {
        verifier.checksums.update(&bytes);
        if let Some(md5) = &mut verifier.md5 {
            md5.update(&bytes);
        }
        if !bytes.is_empty()
            && let Some(earlier) = verifier.withheld.replace(bytes)
        {
            return Ok(Some((earlier, Some(verifier))));
        }
    }
    let Verifier { claims, checksums, md5, withheld, outcome, .. } = *verifier;
    let (_, found) = checksums.finish();
    verify(claims, md5.map(Md5::finalize), &found).map_err(io::Error::other)?;
    _ = outcome.checksums.set(found);
    Ok(withheld.map(|last| (last, None)))
}

/// Frames a verified body of `size_bytes` as aws-chunked, with its checksum as the trailer. Returns the framed length too.
pub fn with_trailer(body: Body, size_bytes: u64, algorithm: &str, outcome: Arc<Outcome>) -> (Body, u64) {
    let head = |length: u64| format!("{length:x}\r\n");
    let framed = |length: u64| if length == 0 { 0 } else { head(length).len() as u64 + length + 2 };
    let trailer = format!("0\r\nx-amz-checksum-{algorithm}:");
    let base64_bytes = match algorithm {
        "crc64nvme" => 12,
        "sha1" => 28,
        "sha256" => 44,
        _ => 8,
    };
    let data_bytes = size_bytes / CHUNK_BYTES * framed(CHUNK_BYTES) + framed(size_bytes % CHUNK_BYTES);
    let total_bytes = data_bytes + trailer.len() as u64 + base64_bytes + 4;
    let mut offset = 0u64;
    let chunks = body.map_ok(move |mut bytes: Bytes| {
        let mut framed = Vec::with_capacity(bytes.len() + 256);
        while !bytes.is_empty() {
            if offset.is_multiple_of(CHUNK_BYTES) {
                framed.extend_from_slice(head(size_bytes.saturating_sub(offset).min(CHUNK_BYTES)).as_bytes());
            }
            let piece = bytes.split_to(bytes.len().min((CHUNK_BYTES - offset % CHUNK_BYTES) as usize));
            framed.extend_from_slice(&piece);
            offset += piece.len() as u64;
            if offset.is_multiple_of(CHUNK_BYTES) || offset == size_bytes {
                framed.extend_from_slice(b"\r\n");
            }
        }
        Bytes::from(framed)
    });
    let end = stream::once(async move {
        let value = outcome.checksums.get().and_then(|all| all.values().next());
        let end = value.map(|value| Bytes::from(format!("{trailer}{value}\r\n\r\n")));
        end.ok_or_else(|| io::Error::other("the body was not verified"))
    });
    (chunks.chain(end).boxed(), total_bytes)
}
