//! [`Recent`]: a cache of decoded records that all drives of a process share.
//!
//! All drives store identical bytes for a record, so quorum reads and the change feed see each record many times.
//! Identical bytes are decoded only once. The cache is keyed by those bytes, so it can never return a state that a
//! drive does not hold.
use super::{EncodedRecord, Record};
use crate::wire;
use bytes::Bytes;
use std::sync::{Arc, Mutex, PoisonError};

/// The number of records in the cache, enough for a few change feed pages of 256 changes each. A usual record takes
/// about 2 KiB here, and twice that with a copy that is flagged as acked.
const CAPACITY: usize = 1_024;
/// The size of the largest record that is cached. This bounds the memory, and keeps each lock for tens of microseconds
/// at most.
const BYTES_MAX: usize = 4 << 10;

/// A direct-mapped cache of decoded records, indexed by the hash of their bytes.
#[derive(Clone)]
pub struct Recent(Arc<[Mutex<Option<Decoded>>]>);

/// A decoded record together with its encoding.
#[derive(Clone)]
pub struct Decoded {
    pub record: EncodedRecord,
    pub bytes: Bytes,
    /// Whether the record's `acked` flag was set after decoding.
    is_flagged: bool,
}

impl Decoded {
    /// Decodes a record, and sets its `acked` (committed) flag if `acked` is `true`. Setting the flag here avoids the
    /// copy that [`EncodedRecord::flagged`] makes.
    ///
    /// # Errors
    /// [`wire::Error`] if the bytes are malformed.
    pub fn new(bytes: &[u8], acked: bool) -> Result<Decoded, wire::Error> {
        if !acked {
            let record = EncodedRecord::from_bytes(bytes)?;
            return Ok(Decoded { bytes: record.bytes().clone(), record, is_flagged: false });
        }
        let mut record = Record::from_bytes(bytes)?;
        record.acked = true;
        Ok(Decoded { record: record.into(), bytes: Bytes::copy_from_slice(bytes), is_flagged: true })
    }
}

impl Default for Recent {
    fn default() -> Self {
        Recent::with_capacity(CAPACITY)
    }
}

impl Recent {
    fn with_capacity(places: usize) -> Self {
        Recent((0..places).map(|_| Mutex::default()).collect())
    }

    /// Returns the cached record for these bytes, or decodes them like [`Decoded::new`].
    ///
    /// # Errors
    /// [`wire::Error`] if the bytes are malformed.
    pub fn read(&self, bytes: &[u8], acked: bool) -> Result<Decoded, wire::Error> {
        if bytes.len() > BYTES_MAX {
            return Decoded::new(bytes, acked);
        }
        let place = crc_fast::crc32_iscsi(bytes) as usize % self.0.len();
        // The lock is held while decoding: drives read the same pages side by side, and the second one should wait for
        // the first.
        let mut place = self.0[place].lock().unwrap_or_else(PoisonError::into_inner);
        match place.as_ref().filter(|known| known.bytes == bytes) {
            Some(known) if known.is_flagged == acked => Ok(known.clone()),
            Some(known) if acked => {
                Ok(Decoded { record: known.record.flagged(), bytes: known.bytes.clone(), is_flagged: true })
            }
            _ => Ok(place.insert(Decoded::new(bytes, acked)?).clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::BucketId;
    use crate::version::{Ballot, Version, VersionId};

    fn bytes(key: &str) -> Vec<u8> {
        let version = Version::blank(key, VersionId::from_bytes([7; 16]));
        Record::new(BucketId::SYSTEM, version, Ballot::from_millis(5)).to_bytes()
    }

    #[test]
    fn equal_bytes_are_decoded_once_and_flagged_once() {
        let recent = Recent::default();
        let (first, again) =
            (recent.read(&bytes("a"), false).unwrap().record, recent.read(&bytes("a"), false).unwrap().record);
        assert!(first.is_shared_with(&again));
        assert!(first.flagged().is_shared_with(&again.flagged()));
        assert!(!first.acked && first.flagged().acked);
        assert_eq!(Record::from_bytes(first.flagged().bytes()), Ok((*first.flagged()).clone()));
    }

    #[test]
    fn each_drive_gets_the_flag_that_it_has_and_the_bytes_as_they_came() {
        let (recent, came) = (Recent::default(), bytes("a"));
        for acked in [true, true, false, true, false] {
            let read = recent.read(&came, acked).unwrap();
            assert_eq!((read.record.acked, &read.bytes[..]), (acked, &came[..]));
            assert_eq!(Record::from_bytes(read.record.bytes()).unwrap().acked, acked);
        }
    }

    #[test]
    fn who_changes_a_shared_record_changes_only_its_own() {
        let recent = Recent::default();
        let (kept, mut changed) = (
            recent.read(&bytes("a"), false).unwrap().record,
            recent.read(&bytes("a"), false).unwrap().record.flagged(),
        );
        changed.to_mut().missing = 5;
        assert_eq!((kept.missing, kept.flagged().missing), (0, 0));
        assert_eq!(Record::from_bytes(changed.bytes()).unwrap().missing, 5, "coded anew");
        assert_eq!(recent.read(&bytes("a"), false).unwrap().record.bytes(), &bytes("a")[..]);
    }

    #[test]
    fn records_that_meet_in_a_place_stay_themselves() {
        let recent = Recent::with_capacity(1);
        for key in ["a", "b", "a"] {
            assert_eq!(recent.read(&bytes(key), false).unwrap().record.key(), key);
        }
        assert!(recent.read(&bytes("a")[1..], false).is_err());
        let long = "k".repeat(BYTES_MAX);
        assert_eq!(recent.read(&bytes(&long), false).unwrap().record.key(), long);
    }
}
