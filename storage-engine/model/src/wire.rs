//! Tagged fields: the serialization format of records, cursors and protocol frames.
//!
//! [`Fields`] is a CBOR map with small integer keys, similar to Protocol Buffers field numbers. Unknown fields are
//! preserved, so adjacent releases can store each other's data without loss. This module does no I/O.
//!
//! Source of the format: RFC 8949 (CBOR), deterministic encoding (section 4.2): keys ascending,
//! shortest lengths.
mod borrowed;
pub mod plain;

pub use borrowed::Borrowed;

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// The most fields in one map. A record has about thirty. Without a limit, millions of empty fields would take far more
/// memory than their encoding, before any other check could refuse them.
const FIELDS_MAX: usize = 4096;

/// The initial capacity of a map, chosen so that most maps never grow.
const USUAL_FIELDS: usize = 12;
const USUAL_BYTES: usize = 384;

/// An error from decoding tagged fields.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not a map of fields, or end too early.
    #[error("malformed data: {0}")]
    Malformed(String),
    /// A required field is absent.
    #[error("required field {0} is missing")]
    Missing(u32),
}

impl From<minicbor::decode::Error> for Error {
    fn from(e: minicbor::decode::Error) -> Self {
        Error::Malformed(e.to_string())
    }
}

/// A map from field numbers to encoded values. A decoder removes the fields that it knows, and the rest are preserved.
///
/// All values share one buffer, because a record has about thirty fields in nested maps and is encoded for every drive.
/// The buffer is boxed because every part of a record has a map for unknown fields, which is almost always empty.
#[derive(Clone, Default)]
pub struct Fields(Option<Box<Values>>);

#[derive(Clone)]
struct Values {
    /// Encoded values, one after another; a field that was taken or replaced leaves a gap.
    bytes: Vec<u8>,
    /// Each field's number and the byte range of its value, by ascending number. Readers take from the front, and
    /// writers add at the back.
    places: VecDeque<(u32, Range<usize>)>,
}

impl Fields {
    /// Parses a map that takes up all of `bytes`.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the bytes are not a map with integer keys, or have trailing data.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let mut places: Vec<(u32, Range<usize>)> = Vec::with_capacity(USUAL_FIELDS);
        visit_fields(bytes, |key, place| places.push((key, place)))?;
        places.sort_by_key(|(key, _)| *key);
        if let Some(twice) = places.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(Error::Malformed(format!("duplicate field {}", twice[0].0)));
        }
        Ok(Fields((!places.is_empty()).then(|| Box::new(Values { bytes: bytes.to_vec(), places: places.into() }))))
    }

    /// Encodes the map with ascending keys, so equal maps give equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut e = Encoder::new(Vec::with_capacity(8 + self.iter().map(|(_, value)| value.len() + 5).sum::<usize>()));
        e.map(self.0.as_ref().map_or(0, |values| values.places.len() as u64)).expect("a Vec takes every byte");
        for (key, value) in self.iter() {
            e.u32(key).expect("a Vec takes every byte");
            e.writer_mut().extend_from_slice(value);
        }
        e.into_writer()
    }

    /// Fields in order, each with its encoded value.
    fn iter(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.0.iter().flat_map(|values| values.places.iter().map(|(key, place)| (*key, &values.bytes[place.clone()])))
    }

    /// Sets a field, replacing any existing value.
    pub fn put<T: Encode<()>>(&mut self, key: u32, value: &T) {
        self.append(key, |bytes| minicbor::encode(value, bytes).expect("a Vec takes every byte"));
    }

    /// Sets a field if `value` is `Some`.
    pub fn put_some<T: Encode<()>>(&mut self, key: u32, value: &Option<T>) {
        if let Some(value) = value {
            self.put(key, value);
        }
    }

    /// Sets a field to a CBOR byte string.
    pub fn put_bytes(&mut self, key: u32, value: &[u8]) {
        self.append(key, |bytes| _ = Encoder::new(bytes).bytes(value).expect("a Vec takes every byte"));
    }

    /// Sets a field to a nested map, encoded as a byte string.
    pub fn put_fields(&mut self, key: u32, value: &Fields) {
        self.put_bytes(key, &value.to_bytes());
    }

    fn append(&mut self, key: u32, encode: impl FnOnce(&mut Vec<u8>)) {
        let values = self.0.get_or_insert_with(|| {
            Box::new(Values { bytes: Vec::with_capacity(USUAL_BYTES), places: VecDeque::with_capacity(USUAL_FIELDS) })
        });
        let start = values.bytes.len();

        encode(&mut values.bytes);
        let place = start..values.bytes.len();
        // Writers usually put fields in ascending order, so this is the end.
        match values.places.back() {
            Some((last, _)) if *last >= key => match values.find(key) {
                Ok(at) => values.places[at].1 = place,
                Err(at) => values.places.insert(at, (key, place)),
            },
            _ => values.places.push_back((key, place)),
        }
    }

    /// Takes a field out and reads its encoded value.
    fn remove<T>(&mut self, key: u32, read: impl FnOnce(&[u8]) -> Result<T, Error>) -> Result<Option<T>, Error> {
        let Some(values) = &mut self.0 else { return Ok(None) };
        let taken = match values.places.front() {
            Some((first, _)) if *first == key => values.places.pop_front(),
            _ => values.find(key).ok().and_then(|at| values.places.remove(at)),
        };
        let Some((_, place)) = taken else { return Ok(None) };
        let found = read(&values.bytes[place]);
        if values.places.is_empty() {
            // The unknown fields live as long as their record; do not keep a buffer of gaps for them.
            *self = Fields::default();
        }
        found.map(Some)
    }

    /// Removes and decodes a field. Returns `None` if it is absent.
    ///
    /// # Errors
    /// [`Error::Malformed`] when the field is there with another type.
    pub fn take<T: for<'b> Decode<'b, ()>>(&mut self, key: u32) -> Result<Option<T>, Error> {
        self.remove(key, |raw| decode(key, raw))
    }

    /// Removes and decodes a required field.
    ///
    /// # Errors
    /// [`Error::Missing`] when it is absent, [`Error::Malformed`] when it has another type.
    pub fn need<T: for<'b> Decode<'b, ()>>(&mut self, key: u32) -> Result<T, Error> {
        self.take(key)?.ok_or(Error::Missing(key))
    }

    /// Removes and returns a byte string field.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the field is not a byte string.
    pub fn take_bytes(&mut self, key: u32) -> Result<Option<Vec<u8>>, Error> {
        self.remove(key, |raw| Ok(byte_string(key, raw)?.to_vec()))
    }

    /// Removes and parses a nested map.
    ///
    /// # Errors
    /// [`Error::Malformed`] if the field is not a nested map.
    pub fn take_fields(&mut self, key: u32) -> Result<Option<Fields>, Error> {
        self.remove(key, |raw| Fields::parse(byte_string(key, raw)?))
    }

    /// Adds fields to the nested map at `key`, keeping the unknown fields that [`Borrowed::take_within`] left there.
    pub fn put_within(&mut self, key: u32, put: impl FnOnce(&mut Fields)) {
        let left = self.take_fields(key).expect("only nested fields are left under the number of nested fields");
        let mut inner = left.unwrap_or_default();
        put(&mut inner);
        self.put_fields(key, &inner);
    }

    /// Merges the fields of `other` into this map. If both have a field, the bytewise greater value wins.
    pub fn join(&mut self, other: &Fields) {
        for (key, theirs) in other.iter() {
            let ours =
                self.0.as_ref().and_then(|values| Some(&values.bytes[values.places[values.find(key).ok()?].1.clone()]));
            if ours < Some(theirs) {
                self.append(key, |bytes| bytes.extend_from_slice(theirs));
            }
        }
    }

    /// Whether the map has no fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl Values {
    fn find(&self, key: u32) -> Result<usize, usize> {
        self.places.binary_search_by_key(&key, |(known, _)| *known)
    }
}

/// Calls `see` with the number and value range of each field of the map that takes up all of `bytes`.
fn visit_fields(bytes: &[u8], mut see: impl FnMut(u32, Range<usize>)) -> Result<(), Error> {
    let mut d = Decoder::new(bytes);
    let count = d.map()?.ok_or_else(|| Error::Malformed("indefinite-length CBOR maps are not supported".into()))?;
    if count > FIELDS_MAX as u64 {
        return Err(Error::Malformed(format!("too many fields in one map: {count}")));
    }
    for _ in 0..count {
        let key = match bytes.get(d.position()) {
            Some(small @ 0x00..=0x17) => {
                d.set_position(d.position() + 1);
                u32::from(*small)
            }
            _ => d.u32()?,
        };
        let start = d.position();
        skip_value(&mut d)?;
        see(key, start..d.position());
    }
    if d.position() == bytes.len() {
        Ok(())
    } else {
        Err(Error::Malformed("unexpected bytes after the end of the map".into()))
    }
}

fn decode<'b, T: Decode<'b, ()>>(key: u32, raw: &'b [u8]) -> Result<T, Error> {
    minicbor::decode(raw).map_err(|e| Error::Malformed(format!("field {key}: {e}")))
}

/// Skips one CBOR value. The first byte gives the length of most values (RFC 8949, appendix B), which is much faster
/// than the decoder's general method.
fn skip_value(d: &mut Decoder<'_>) -> Result<(), Error> {
    let length = match d.input().get(d.position()) {
        // Small numbers, the empty map, false and true.
        Some(0x00..=0x17 | 0xa0 | 0xf4 | 0xf5) => 1,
        Some(number @ 0x18..=0x1b) => 1 + (1 << (number - 0x18)),
        Some(short @ 0x40..=0x57) => 1 + usize::from(short - 0x40),
        Some(0x58..=0x5b) => return Ok(d.bytes().map(drop)?),
        Some(0x60..=0x7b) => return Ok(d.str().map(drop)?),
        _ => return Ok(d.skip()?),
    };
    match d.position() + length {
        end if end <= d.input().len() => d.set_position(end),
        _ => d.skip()?,
    }
    Ok(())
}

fn byte_string(key: u32, raw: &[u8]) -> Result<&[u8], Error> {
    let mut d = Decoder::new(raw);
    if d.datatype()? != Type::Bytes {
        return Err(Error::Malformed(format!("field {key} is not a byte string")));
    }
    Ok(d.bytes()?)
}

// Equality ignores where the values are in the buffer.
impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}
impl Eq for Fields {}
impl PartialOrd for Fields {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Fields {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}
impl Hash for Fields {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.iter().for_each(|field| field.hash(state));
    }
}
impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_fields_survive_a_reader_that_does_not_know_them() {
        let mut newer = Fields::default();
        newer.put(1, &7u64);
        newer.put(200, &"from a later version".to_string());
        let bytes = newer.to_bytes();
        let mut read = Fields::parse(&bytes).unwrap();
        let known: u64 = read.need(1).unwrap();
        read.put(1, &known);
        assert_eq!(read.to_bytes(), bytes);
    }

    #[test]
    fn truncated_doubled_and_trailing_bytes_are_refused() {
        let mut f = Fields::default();
        f.put_bytes(3, b"abc");
        let bytes = f.to_bytes();
        for cut in 0..bytes.len() {
            assert!(Fields::parse(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        let mut tail = bytes.clone();
        tail.push(0);
        assert!(Fields::parse(&tail).is_err());
        assert!(Fields::parse(&[0xa2, 1, 1, 1, 2]).is_err(), "field 1 twice");
    }

    #[test]
    fn fields_are_equal_however_they_came_to_stand_there() {
        let mut in_order = Fields::default();
        in_order.put(1, &1u8);
        in_order.put(2, &"two".to_string());
        let mut shuffled = Fields::default();
        shuffled.put(3, &3u8);
        shuffled.put(2, &"another".to_string());
        shuffled.put(1, &1u8);
        shuffled.put(2, &"two".to_string());
        assert_ne!(shuffled, in_order);
        assert_eq!(shuffled.take::<u8>(3).unwrap(), Some(3));
        assert_eq!((&shuffled, shuffled.to_bytes()), (&in_order, in_order.to_bytes()));
        assert_eq!(Fields::parse(&[0xa2, 2, 0x63, b't', b'w', b'o', 1, 1]).unwrap(), in_order, "unsorted is read");
        let mut joined = Fields::default();
        joined.put(2, &"abc".to_string());
        joined.join(&in_order);
        assert_eq!(joined, in_order, "the greater bytes of field 2 win");
    }
}
