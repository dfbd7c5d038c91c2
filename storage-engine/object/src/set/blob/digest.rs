//! Computes and verifies the checksums of an object's data: MD5 for the ETag, CRC-64/NVME for integrity checks by
//! readers, and any that the client requested. This module does no I/O.
use crate::{BodyClaims, Error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc_fast::{CrcAlgorithm, Digest as Crc};
use sha1::Sha1;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// A checksum that is being computed. Source of names and encodings: Amazon S3 User Guide, "Checking object
/// integrity".
enum RunningChecksum {
    Crc(Crc, usize),
    Sha1(Sha1),
    Sha256(Sha256),
}

impl RunningChecksum {
    fn new(algorithm: &str) -> Option<RunningChecksum> {
        Some(match algorithm {
            "crc32" => RunningChecksum::Crc(Crc::new(CrcAlgorithm::Crc32IsoHdlc), 4),
            "crc32c" => RunningChecksum::Crc(Crc::new(CrcAlgorithm::Crc32Iscsi), 4),
            "crc64nvme" => RunningChecksum::Crc(Crc::new(CrcAlgorithm::Crc64Nvme), 8),
            "sha1" => RunningChecksum::Sha1(Sha1::new()),
            "sha256" => RunningChecksum::Sha256(Sha256::new()),
            _ => return None,
        })
    }
    fn update(&mut self, bytes: &[u8]) {
        match self {
            RunningChecksum::Crc(crc, _) => crc.update(bytes),
            RunningChecksum::Sha1(sha) => sha.update(bytes),
            RunningChecksum::Sha256(sha) => sha.update(bytes),
        }
    }
    /// The checksum as S3 writes it: base64 of its bytes, big endian.
    fn finish(self) -> String {
        match self {
            RunningChecksum::Crc(crc, width) => STANDARD.encode(&crc.finalize().to_be_bytes()[8 - width..]),
            RunningChecksum::Sha1(sha) => STANDARD.encode(sha.finalize()),
            RunningChecksum::Sha256(sha) => STANDARD.encode(sha.finalize()),
        }
    }
}

/// The running checksums of an object's data, except MD5, which is slow and is computed in parallel.
pub struct Checksums {
    crc64nvme: Crc,
    asked: BTreeMap<String, RunningChecksum>,
}

impl Checksums {
    /// Starts computing CRC-64/NVME and the checksums that `expect` requests.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an algorithm that S3 does not support.
    pub fn new(expect: &BodyClaims) -> Result<Self, Error> {
        let running = |name: &String| match RunningChecksum::new(name) {
            Some(running) => Ok((name.clone(), running)),
            None => Err(Error::Invalid(format!(
                "unsupported checksum algorithm {name}; use crc32, crc32c, crc64nvme, sha1 or sha256"
            ))),
        };
        let asked = expect.checksums.keys().map(running).collect::<Result<_, _>>()?;
        Ok(Checksums { crc64nvme: Crc::new(CrcAlgorithm::Crc64Nvme), asked })
    }
    pub fn update(&mut self, bytes: &[u8]) {
        self.crc64nvme.update(bytes);
        for running in self.asked.values_mut() {
            running.update(bytes);
        }
    }
    /// Returns the CRC-64/NVME of the data, and each requested checksum in base64.
    pub fn finish(self) -> (u64, BTreeMap<String, String>) {
        let asked = self.asked.into_iter().map(|(name, running)| (name, running.finish())).collect();
        (self.crc64nvme.finalize(), asked)
    }
}

/// Compares the computed checksums with those that the client sent in the request's headers and trailers.
///
/// # Errors
/// [`Error::BadDigest`], which names the checksum that does not match.
pub fn verify(expect: BodyClaims, md5: Option<[u8; 16]>, found: &BTreeMap<String, String>) -> Result<(), Error> {
    if expect.md5.is_some_and(|said| Some(said) != md5) {
        return Err(Error::BadDigest("Content-MD5".into()));
    }
    let trailing = expect.trailer.map(|ask| ask()).unwrap_or_default();
    let said = expect.checksums.into_iter().filter_map(|(name, value)| Some((name, value?)));
    for (name, value) in said.chain(trailing) {
        match found.get(&name) {
            Some(found) if *found == value => {}
            Some(_) => return Err(Error::BadDigest(format!("x-amz-checksum-{name}"))),
            // A checksum that was not announced was not computed, and the body is gone.
            None => {
                return Err(Error::BadDigest(format!(
                    "trailer x-amz-checksum-{name}, which the request headers did not declare,"
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asking(name: &str, value: Option<&str>) -> BodyClaims {
        BodyClaims { checksums: [(name.into(), value.map(Into::into))].into(), ..BodyClaims::default() }
    }

    #[test]
    fn checksums_are_those_of_the_published_check_values() {
        // The check value of each algorithm over "123456789" (RFC 3174 and FIPS 180-4 for the hashes).
        for (name, value) in [
            ("crc32", "y/Q5Jg=="),
            ("crc32c", "4waSgw=="),
            ("crc64nvme", "rosUhgp5mIg="),
            ("sha1", "98O8HYCOBHMq32eZZczDTKeuNEE="),
            ("sha256", "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU="),
        ] {
            let mut sums = Checksums::new(&asking(name, None)).unwrap();
            sums.update(b"1234");
            sums.update(b"56789");
            assert_eq!(sums.finish().1[name], value, "{name}");
        }
    }

    #[test]
    fn a_checksum_in_head_or_trailer_must_match() {
        let found = BTreeMap::from([("crc32".to_string(), "AAAAAA==".to_string())]);
        assert!(verify(asking("crc32", Some("AAAAAA==")), Some([0; 16]), &found).is_ok());
        assert!(verify(asking("crc32", Some("AAAAAQ==")), Some([0; 16]), &found).is_err());
        assert!(verify(BodyClaims { md5: Some([1; 16]), ..BodyClaims::default() }, Some([0; 16]), &found).is_err());
        let trailer = |value: &'static str| BodyClaims {
            trailer: Some(Box::new(move || BTreeMap::from([("crc32".into(), value.into())]))),
            ..asking("crc32", None)
        };
        assert!(verify(trailer("AAAAAA=="), Some([0; 16]), &found).is_ok());
        assert!(verify(trailer("AAAAAQ=="), Some([0; 16]), &found).is_err());
        assert!(matches!(Checksums::new(&asking("md4", None)), Err(Error::Invalid(_))));
    }
}
