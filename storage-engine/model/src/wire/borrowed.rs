//! [`Borrowed`]: a zero-copy decoder for tagged fields. Records use it because one is decoded for every read and for
//! every listed key.
use super::{Error, Fields, byte_string, decode, visit_fields};
use minicbor::Decode;
use minicbor::bytes::ByteSlice;

/// The limit on the field numbers that a decoder can take. Fields from this number on are treated as unknown.
const KNOWN: usize = 14;

/// A map of tagged fields that borrows its input. Its methods behave like those of [`Fields`].
pub struct Borrowed<'a> {
    bytes: &'a [u8],
    /// The start and end offsets of each field's value, indexed by field number.
    places: [(u32, u32); KNOWN],
    /// One bit for each field that is there and was not taken yet.
    left: u16,
    unknown: Fields,
}

impl<'a> Borrowed<'a> {
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Error> {
        u32::try_from(bytes.len()).map_err(|_| Error::Malformed("the map is larger than 4 GiB".into()))?;
        let (mut map, mut is_usual) =
            (Borrowed { bytes, places: [(0, 0); KNOWN], left: 0, unknown: Fields::default() }, true);
        visit_fields(bytes, |key, place| match map.places.get_mut(key as usize) {
            Some(known) if map.left & 1 << key == 0 => {
                *known = (place.start as u32, place.end as u32);
                map.left |= 1 << key;
            }
            _ => is_usual = false,
        })?;
        if !is_usual {
            // The map has fields from a newer format, or a duplicate field, which is an error.
            map.unknown = Fields::parse(bytes)?;
            for key in 0..KNOWN as u32 {
                map.unknown.remove(key, |_| Ok(()))?;
            }
        }
        Ok(map)
    }

    fn remove(&mut self, key: u32) -> Option<&'a [u8]> {
        let ((start, end), is_there) = (self.places[key as usize], self.left & 1 << key != 0);
        self.left &= !(1 << key);
        is_there.then(|| &self.bytes[start as usize..end as usize])
    }

    pub fn take<T: Decode<'a, ()>>(&mut self, key: u32) -> Result<Option<T>, Error> {
        self.remove(key).map(|raw| decode(key, raw)).transpose()
    }

    pub fn need<T: Decode<'a, ()>>(&mut self, key: u32) -> Result<T, Error> {
        self.take(key)?.ok_or(Error::Missing(key))
    }

    pub fn take_bytes(&mut self, key: u32) -> Result<Option<&'a [u8]>, Error> {
        self.remove(key).map(|raw| byte_string(key, raw)).transpose()
    }

    /// Removes and returns a required 16-byte ID.
    pub fn need_id(&mut self, key: u32) -> Result<[u8; 16], Error> {
        let bytes = self.take_bytes(key)?.ok_or(Error::Missing(key))?;
        bytes.try_into().map_err(|_| Error::Malformed(format!("field {key} is not a 16-byte ID")))
    }

    /// Removes a required list of byte strings, and decodes each with `read`.
    pub fn need_list<T>(&mut self, key: u32, read: fn(&[u8]) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut decoder = minicbor::Decoder::new(self.remove(key).ok_or(Error::Missing(key))?);
        let mut list = Vec::with_capacity(1);
        for item in decoder.array_iter::<&ByteSlice>()? {
            list.push(read(item?)?);
        }
        Ok(list)
    }

    pub fn take_fields(&mut self, key: u32) -> Result<Option<Fields>, Error> {
        self.take_bytes(key)?.map(Fields::parse).transpose()
    }

    /// Calls `take` to remove the known fields from the nested map at `key`. Unknown fields stay there, so that
    /// [`Fields::put_within`] preserves them.
    pub fn take_within<T>(
        &mut self,
        key: u32,
        take: impl FnOnce(&mut Borrowed<'a>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let Some(bytes) = self.take_bytes(key)? else { return Ok(None) };
        let mut inner = Borrowed::parse(bytes)?;
        let (taken, rest) = (take(&mut inner)?, inner.rest());
        if !rest.is_empty() {
            self.unknown.put_fields(key, &rest);
        }
        Ok(Some(taken))
    }

    /// Removes and returns all remaining fields.
    pub fn rest(&mut self) -> Fields {
        while self.left != 0 {
            let key = self.left.trailing_zeros();
            let raw = self.remove(key).expect("its bit was set");
            self.unknown.append(key, |bytes| bytes.extend_from_slice(raw));
        }
        std::mem::take(&mut self.unknown)
    }
}
