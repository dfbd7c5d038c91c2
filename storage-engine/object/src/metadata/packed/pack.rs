//! A tombstone pack (a sorted archive of deleted versions) and its encoding.
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use storage_model::version::{Version, VersionId, merge};

/// A pack of more than twice this size, before compression, is split into packs of this size. A split that was cut off is
/// repeated and must give the same packs, so this is part of the format.
const SPLIT_BYTES: usize = 48 << 10;
/// A sort key that is greater than the sort key of every tombstone.
pub const END: &str = "z";

/// Returns a sort key just below the sort keys of all versions of the object `key`.
pub fn before_key(key: &str) -> String {
    format!("k{}", key.replace('\0', "\0\x7f"))
}

/// Returns a sort key just above the sort keys of all versions of the object `key`.
pub fn behind_key(key: &str) -> String {
    before_key(key) + "\0\x01"
}

/// Returns the sort key of a version's tombstone.
pub fn place(key: &str, id: VersionId) -> String {
    format!("{}\0\0{id}", before_key(key))
}

/// The tombstones of one pack, by sort key.
#[derive(Debug, Default, PartialEq)]
pub struct Pack(pub BTreeMap<String, Version>);

impl Pack {
    pub fn add(&mut self, version: Version) {
        let held = self.0.entry(place(&version.key, version.id));
        held.and_modify(|held| _ = merge::join(held, &version)).or_insert(version);
    }

    /// Returns the sort keys at which the pack must be split, in ascending order. Empty if it is small enough.
    pub fn cuts(&self) -> Vec<String> {
        let (mut cuts, mut bytes) = (Vec::new(), 0);
        for (place, version) in &self.0 {
            if bytes >= SPLIT_BYTES {
                cuts.push(place.clone());
                bytes = 0;
            }
            bytes += version.to_bytes().len();
        }
        // The rest joins the part before it.
        cuts.pop();
        cuts
    }

    /// Removes and returns the tombstones that sort before `place`.
    pub fn take_before(&mut self, place: &str) -> Pack {
        let rest = self.0.split_off(place);
        Pack(std::mem::replace(&mut self.0, rest))
    }

    pub fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let mut out = DeflateEncoder::new(Vec::new(), Compression::new(3));
        for version in self.0.values() {
            let bytes = version.to_bytes();
            out.write_all(&[&(bytes.len() as u32).to_le_bytes()[..], &bytes].concat())?;
        }
        out.finish()
    }

    /// Decodes a pack. Returns `None` if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<Pack> {
        let (mut plain, mut pack) = (Vec::new(), Pack::default());
        DeflateDecoder::new(bytes).read_to_end(&mut plain).ok()?;
        let mut rest = plain.as_slice();
        while !rest.is_empty() {
            let (length, after) = rest.split_first_chunk()?;
            let (version, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            pack.add(Version::from_bytes(version).ok()?);
            rest = after;
        }
        Some(pack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn places_sort_as_keys_do(a in "[\0\x01a\x7f]{0,4}", b in "[\0\x01a\x7f]{0,4}", id: [u8; 16]) {
            let at = place(&a, VersionId::from_bytes(id));
            prop_assert_eq!(at > before_key(&b), a >= b);
            prop_assert_eq!(at < behind_key(&b), a <= b);
        }

        #[test]
        fn a_pack_reads_back_and_a_changed_one_does_not_panic(keys: Vec<String>, at: usize, byte: u8) {
            let mut pack = Pack::default();
            keys.iter().for_each(|key| pack.add(Version::blank(key, VersionId::from_bytes([byte; 16]))));
            let mut bytes = pack.to_bytes().unwrap();
            prop_assert_eq!(Pack::from_bytes(&bytes), Some(pack));
            let at = at % bytes.len();
            bytes[at] = byte;
            drop(Pack::from_bytes(&bytes));
        }
    }
}
