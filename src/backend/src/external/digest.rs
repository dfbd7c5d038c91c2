//! Computes the checksums that complete a provisional birth, and checks the data against its size and ETag.
use crate::Error;
use fast_md5::Md5;
use storage_model::version::{Birth, Part};

/// The largest part of an object whose real parts are unknown. S3 accepts parts of up to 5 GiB.
const PART_BYTES_MAX: u64 = 4 << 30;

/// Computes the checksums of an object from its data, which it must receive in order.
pub struct Digester {
    birth: Birth,
    crc: crc_fast::Digest,
    /// The MD5 of the current part so far.
    md5: Md5,
    /// The MD5s of the finished parts.
    digests: Vec<[u8; 16]>,
    part_bytes: u64,
    total_bytes: u64,
}

impl Digester {
    /// Starts with a birth whose parts have their sizes.
    pub fn new(birth: Birth) -> Digester {
        let crc = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
        Digester { birth, crc, md5: Md5::new(), digests: Vec::new(), part_bytes: 0, total_bytes: 0 }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        self.crc.update(bytes);
        self.total_bytes += bytes.len() as u64;
        while let Some(part) = self.birth.parts.get_mut(self.digests.len()) {
            let (taken, rest) = bytes.split_at((part.size_bytes - self.part_bytes).min(bytes.len() as u64) as usize);
            self.md5.update(taken);
            self.part_bytes += taken.len() as u64;
            if self.part_bytes < part.size_bytes {
                return;
            }
            let digest = std::mem::replace(&mut self.md5, Md5::new()).finalize();
            part.etag = hex::encode(digest);
            self.digests.push(digest);
            self.part_bytes = 0;
            bytes = rest;
        }
    }

    /// Returns the final birth.
    ///
    /// # Errors
    /// [`Error::BadDigest`] if the data does not match the size, or an ETag that is an MD5.
    pub fn finish(mut self) -> Result<Birth, Error> {
        self.update(&[]);
        let Digester { birth, digests, .. } = self;
        if self.total_bytes != birth.size_bytes {
            return Err(Error::BadDigest(format!("the size that the S3 endpoint lists ({} bytes)", birth.size_bytes)));
        }
        let computed = match (part_count(&birth.etag), digests.as_slice()) {
            _ if birth.encryption.is_some() => None,
            (None, [only]) => Some(*only),
            // An ETag that ends in -1 is also what MinIO makes up when it has not computed an MD5.
            (Some(count @ 2..), all) if count == all.len() as u64 => Some(fast_md5::digest(all.as_flattened())),
            _ => None,
        };
        let listed = birth.etag.split('-').next().and_then(|text| <[u8; 16]>::try_from(hex::decode(text).ok()?).ok());
        if listed.zip(computed).is_some_and(|(listed, computed)| listed != computed) {
            return Err(Error::BadDigest(format!("the ETag that the S3 endpoint lists ({})", birth.etag)));
        }
        Ok(Birth { crc64nvme: self.crc.finalize(), ..birth })
    }
}

/// Returns the number of parts that the ETag of a multipart upload names.
pub(super) fn part_count(etag: &str) -> Option<u64> {
    etag.split_once('-')?.1.parse().ok().filter(|count| (1..=10_000).contains(count))
}

/// Returns an object's parts without their MD5s. If `sizes` do not add up, the object gets as few parts as S3 allows.
pub(super) fn layout(birth: &Birth, mut sizes: Vec<u64>) -> Vec<Part> {
    let size = birth.size_bytes;
    if sizes.is_empty() || sizes.iter().try_fold(0u64, |sum, part| sum.checked_add(*part)) != Some(size) {
        let count = part_count(&birth.etag).filter(|real| *real > 1).map_or(1, |real| {
            // The count differs from the real one, so that the ETag is not checked against these parts.
            let fewest = size.div_ceil(PART_BYTES_MAX).clamp(1, 9_999);
            fewest + u64::from(fewest == real)
        });
        sizes = (0..count).map(|index| size / count + u64::from(index < size % count)).collect();
    }
    let part = |(number, size_bytes)| Part {
        number,
        size_bytes,
        etag: String::new(),
        checksums: birth.checksums.clone(),
        seal: None,
        unknown: Default::default(),
    };
    (1..).zip(sizes).map(part).collect()
}
