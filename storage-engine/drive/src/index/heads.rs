//! [`Heads`]: a page of keys from one drive's index, still in encoded form.
//!
//! Drives almost always hold identical bytes for a key, so a listing compares the encoded entries and decodes only one.
use super::{key, rows};
use storage_model::quorum::participant::KeyView;
use storage_model::record::Record;
use storage_model::version::Ballot;

/// A sorted page of keys, each with its newest versions in encoded form.
#[derive(Clone, Debug, Default)]
pub struct Heads {
    /// The row key and the encoded write attempts of each key, one after another.
    bytes: Vec<u8>,
    /// For each key, the offsets in `bytes` at which its row key and its write attempts end.
    ends: Vec<(usize, usize)>,
    /// The drive's garbage collection floor. Write attempts at or below this ballot may have been dropped.
    pub gc_floor: Ballot,
}

/// The encoded head entry of one key, which is the index row with its newest versions. Equal entries describe the same
/// state, even if they come from different drives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head<'a> {
    /// The entry's row key. Row keys sort in the same order as object keys.
    pub name: &'a [u8],
    attempts: &'a [u8],
}

impl Heads {
    /// Creates an empty page with capacity for `keys` typical keys.
    pub(super) fn with_room_for(keys: usize) -> Heads {
        let keys = keys.min(1_000);
        Heads { bytes: Vec::with_capacity(keys * 512), ends: Vec::with_capacity(keys), ..Heads::default() }
    }

    /// Appends the head entry of the next key. Returns `None` if it is corrupt.
    pub(super) fn push(&mut self, name: &[u8], value: &[u8]) -> Option<()> {
        self.push_received(name, key::without_feed(value)?);
        Some(())
    }

    /// Returns the number of keys in the page.
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// Appends an entry that another node has sent, as [`Head::name`] and [`Head::attempts`].
    pub fn push_received(&mut self, name: &[u8], attempts: &[u8]) {
        self.bytes.extend_from_slice(name);
        self.ends.push((self.bytes.len(), self.bytes.len() + attempts.len()));
        self.bytes.extend_from_slice(attempts);
    }

    /// Iterates over the page's entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = Head<'_>> {
        (0..).map_while(|at| self.get(at))
    }

    /// Returns the entry at the given position in the page.
    pub fn get(&self, at: usize) -> Option<Head<'_>> {
        let (name, end) = *self.ends.get(at)?;
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before].1);
        Some(Head { name: &self.bytes[start..name], attempts: &self.bytes[name..end] })
    }
}

impl Head<'_> {
    /// Returns the key's records and aborted attempts in encoded form.
    pub fn attempts(&self) -> &[u8] {
        self.attempts
    }

    /// Decodes the object key. Returns `None` if the entry is corrupt.
    pub fn key(&self) -> Option<String> {
        rows::key_of(self.name)
    }
    /// Decodes the key's state, which for a key with many versions has only the newest and the null version. Returns
    /// `None` if the entry is corrupt.
    pub fn view(&self) -> Option<KeyView> {
        key::read_view(self.attempts)
    }
    /// Returns the key's record, if the drive stores exactly one record and nothing else for it.
    pub fn only_record(&self) -> Option<Record> {
        key::read_only_record(self.attempts)
    }
}
