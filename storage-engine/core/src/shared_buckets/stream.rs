//! Keeps a copy of each store's notices at the other, over messages that may be lost, repeated or reordered.
//!
//! A store numbers the changes of its notices, and sends those after the number that the peer has acknowledged. The numbers
//! are only in memory. A restarted store begins a new stream, so a wiped or restored one is compared in full.
use super::entry::Generations;
use super::notice::Notice;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::version::Hlc;

/// The most notices in one message. The peer applies them before it answers.
pub const PAGE_NOTICES: usize = 256;
/// The most versions in [`Leftovers`].
pub const PAGE_VERSIONS: usize = 500;
/// A message ends with the notice that exceeds this size.
const PAGE_BYTES: usize = 1 << 20;
/// The most memory that one peer's notices may take, measured as JSON.
const RECEIVED_BYTES_MAX: usize = 256 << 20;

/// A position in one store's stream of notices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    stream: String,
    number: u64,
}

/// Some changes of one store's notices, and its acknowledgement of the other's. Without changes it has about 200 bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    after: u64,
    through: Position,
    has_more: bool,
    acknowledged: Position,
    pub notices: BTreeMap<String, Notice>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leftovers: Option<Leftovers>,
    /// The answer to `leftovers`: the tombstones that the store has for them, as versions in Base64.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub purges: Vec<String>,
    /// For the buckets in `notices` whose recovery window expires old versions, when it began. Earlier releases ignore it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    window_starts: BTreeMap<String, u64>,
}

/// Some versions that a store still has in a bucket that its peer has deleted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Leftovers {
    pub bucket: String,
    pub ids: Generations,
    /// Keys and version IDs. A null version has its derived ID.
    pub versions: Vec<(String, String)>,
}

impl Message {
    /// Whether this answer completes a comparison: each store has every notice that the other had when `sent` was made.
    pub fn completes(&self, sent: &Message) -> bool {
        let has_no_gap = self.after == 0
            || self.through.stream == sent.acknowledged.stream && self.after <= sent.acknowledged.number;
        let is_taken =
            self.acknowledged.stream == sent.through.stream && self.acknowledged.number >= sent.through.number;
        has_no_gap && is_taken && !self.has_more && !sent.has_more
    }
}

/// One store's end of the exchange with one peer.
#[derive(Clone, Debug, Default)]
pub struct Exchange {
    last: Position,
    ours: BTreeMap<String, (u64, Arc<Notice>)>,
    names_by_number: BTreeMap<u64, String>,
    /// How far the peer has acknowledged `ours`, if it knows this stream.
    confirmed: Option<u64>,
    theirs: BTreeMap<String, Arc<Notice>>,
    received: Position,
    received_bytes: usize,
    owes_answer: bool,
    is_known: bool,
    /// When each bucket's recovery window began, as the bits of an HLC.
    our_window_starts: BTreeMap<String, u64>,
    their_window_starts: BTreeMap<String, u64>,
}

fn size_bytes(notice: &Notice) -> usize {
    serde_json::to_vec(notice).map_or(0, |json| json.len())
}

/// Sets or removes an entry, and returns its earlier value.
fn replace(map: &mut BTreeMap<String, u64>, name: &str, value: Option<u64>) -> Option<u64> {
    match value {
        Some(value) => map.insert(name.into(), value),
        None => map.remove(name),
    }
}

impl Exchange {
    /// Begins a stream, whose name must never have been used.
    pub fn new(stream: String) -> Exchange {
        Exchange { last: Position { stream, number: 0 }, ..Exchange::default() }
    }

    /// Returns this store's notice for a name.
    pub fn ours(&self, name: &str) -> Option<&Arc<Notice>> {
        self.ours.get(name).map(|(_, notice)| notice)
    }

    /// Returns the peer's last notice for a name.
    pub fn theirs(&self, name: &str) -> Option<&Arc<Notice>> {
        self.theirs.get(name)
    }

    /// Returns when the recovery window of the peer's bucket began, if it has one and has said so.
    pub fn their_window_start(&self, name: &str) -> Option<Hlc> {
        self.their_window_starts.get(name).copied().map(Hlc::from_bits)
    }

    /// Records when the recovery window of this store's bucket began. The peer learns it with the bucket's notice.
    pub fn publish_window_start(&mut self, name: &str, start: Option<Hlc>) {
        let start = start.map(Hlc::bits);
        let earlier = replace(&mut self.our_window_starts, name, start);
        if earlier != start
            && let Some(notice) = self.ours(name).cloned()
        {
            self.append(name, notice);
        }
    }

    /// Returns the number of this store's notice for a name.
    pub fn number_of(&self, name: &str) -> u64 {
        self.ours.get(name).map_or(u64::MAX, |(number, _)| *number)
    }

    /// Whether the peer has acknowledged the notice with this number. Objects must wait for that, or each site could judge
    /// by an outdated notice of the other, and the two could mean different buckets.
    pub fn has_confirmed(&self, number: u64) -> bool {
        self.confirmed >= Some(number)
    }

    /// Whether all of the peer's notices have arrived once.
    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// Whether a message is due, because a notice or an acknowledgement is outstanding in either direction.
    pub fn has_news(&self) -> bool {
        self.confirmed != Some(self.last.number) || self.owes_answer || !self.is_known
    }

    /// Whether the peer has sent more than a store keeps for it.
    pub fn is_full(&self) -> bool {
        self.received_bytes > RECEIVED_BYTES_MAX
    }

    /// Replaces this store's notice for a name. The peer learns of a bucket that is not sent to it only if it has named the
    /// bucket itself, or `is_bound` to it, or could restore it from this archive.
    pub fn publish(&mut self, name: &str, notice: Notice, is_bound: bool) {
        let is_copy = notice.bucket.as_ref().is_some_and(|bucket| bucket.ids.keys().any(|id| *id != notice.local_id));
        let is_archived = is_copy && notice.consent.receives && notice.class.is_none();
        let is_offered =
            is_archived || notice.consent.sends && (notice.bucket.is_some() || !notice.tombstones.is_empty());
        let is_asked = self.theirs(name).is_some_and(|theirs| theirs.consent.is_given());
        let notice = notice.redacted();
        if self.ours(name).map_or(is_offered || is_asked || is_bound, |earlier| **earlier != notice) {
            self.append(name, Arc::new(notice));
        }
    }

    /// Makes a notice the last change of the stream.
    fn append(&mut self, name: &str, notice: Arc<Notice>) {
        self.last.number += 1;
        if let Some((earlier, _)) = self.ours.insert(name.into(), (self.last.number, notice)) {
            self.names_by_number.remove(&earlier);
        }
        self.names_by_number.insert(self.last.number, name.into());
    }

    /// Returns the next message, with up to `limit` notices.
    pub fn message(&mut self, limit: usize) -> Message {
        self.owes_answer = false;
        let after = self.confirmed.unwrap_or(0);
        let mut message =
            Message { after, through: self.last.clone(), acknowledged: self.received.clone(), ..Message::default() };
        let mut bytes = 0;
        for (number, name) in self.names_by_number.range(after + 1..) {
            if message.notices.len() >= limit || bytes >= PAGE_BYTES {
                (message.through.number, message.has_more) = (number - 1, true);
                break;
            }
            let (_, notice) = &self.ours[name];
            bytes += size_bytes(notice);
            message.notices.insert(name.clone(), Notice::clone(notice));
            if notice.bucket.is_some() {
                replace(&mut message.window_starts, name, self.our_window_starts.get(name).copied());
            }
        }
        message
    }

    /// Applies a message from the peer, and returns the bucket names whose notices have changed.
    pub fn receive(&mut self, message: Message) -> Vec<String> {
        let Message { after, through, has_more, acknowledged, notices, window_starts, .. } = message;
        self.confirmed = (acknowledged.stream == self.last.stream).then(|| acknowledged.number.min(self.last.number));
        let mut changed = Vec::new();
        if through.stream != self.received.stream {
            changed.extend(std::mem::take(&mut self.theirs).into_keys());
            self.their_window_starts.clear();
            self.received = Position { stream: through.stream, number: 0 };
            (self.received_bytes, self.is_known, self.owes_answer) = (0, false, true);
        }
        self.owes_answer |= through.number > self.received.number;
        if after > self.received.number || through.number < self.received.number || self.is_full() {
            return changed;
        }
        self.is_known |= !has_more;
        self.received.number = through.number;
        for (name, notice) in notices {
            replace(&mut self.their_window_starts, &name, window_starts.get(&name).copied());
            if self.theirs(&name).is_none_or(|earlier| **earlier != notice) {
                self.received_bytes += size_bytes(&notice);
                let earlier = self.theirs.insert(name.clone(), Arc::new(notice));
                self.received_bytes -= earlier.map_or(0, |earlier| size_bytes(&earlier));
                changed.push(name);
            }
        }
        changed
    }
}
