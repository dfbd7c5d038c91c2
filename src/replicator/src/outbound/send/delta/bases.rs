//! Guesses the bases of a unit, from memory and from bounded listings, and probes a guess with samples.
use super::known::{Base, Clue, Known, Reason, SMALL_BYTES_MAX, Search, Series};
use super::resemblance::{self, Anchor, BLOCK_BYTES, Match};
use super::{Unit, names, read_base};
use crc_fast::{CrcAlgorithm, checksum};
use isthmus_backend::Store;
use isthmus_backend::recovery_window::{Entry, HistoryPage, HistoryQuery, Position, RecoverableData, source_id};
use isthmus_link::includes;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::{Birth, Version, VersionId, VersionKind};
use tokio::time::Instant;

/// A unit's fingerprint covers this many of its first bytes.
pub(super) const BEGINNING_BYTES: usize = 4 << 10;
/// The keys in one page of a listing.
const PAGE_KEYS: usize = 128;
/// The pages of a bucket that are listed to learn what earlier processes have delivered.
const BUCKET_PAGES_MAX: usize = 8;
/// A link lists its bucket again after this time, because other links may have displaced its entries.
const LIST_AGAIN_AFTER: Duration = Duration::from_hours(6);
/// Objects of this size may be sent during their upload, when only their fingerprint can identify them.
const LARGE_BYTES: u64 = 8 << 20;
/// The number of large objects in a listing whose fingerprints are read.
const BEGINNINGS_MAX: usize = 32;
/// The samples that a chunk adds if it is not where it was expected, before and after its base has proven useful.
const WIDE_SAMPLES: [usize; 2] = [8, 32];

/// A version that may resemble a unit.
pub(super) struct Guess {
    pub reason: Reason,
    pub base: Arc<Base>,
    /// Where in the base the unit begins, if the reason says so.
    pub offset: Option<u64>,
}

/// The ranges of a base that a unit is encoded against.
pub(super) struct Plan {
    pub ranges: Vec<Range<u64>>,
    /// Where the unit begins in the base, if it is an unchanged part of it.
    pub start: Option<u64>,
}

impl Plan {
    /// Returns the range of the base that equals `data`, if there is one. `prefix` has the bytes of the plan's ranges.
    pub fn unchanged_range(&self, prefix: &[u8], data: &[u8]) -> Option<Range<u64>> {
        let [range] = self.ranges.as_slice() else { return None };
        let start = self.start?;
        let from_start = prefix.get(start.checked_sub(range.start)? as usize..)?;
        from_start.starts_with(data).then_some(start..start + data.len() as u64)
    }
}

/// Looks for the base of one unit.
pub(super) struct Finder<'a> {
    pub store: &'a dyn Store,
    pub bucket: &'a str,
    pub known: &'a Known,
    pub unit: Unit<'a>,
    pub birth: &'a Birth,
}

fn fingerprint(beginning: &[u8]) -> u64 {
    checksum(CrcAlgorithm::Crc64Nvme, beginning)
}

impl Finder<'_> {
    /// Whether the unit is only a part of its object.
    pub fn is_chunk(&self) -> bool {
        self.unit.is_draft || self.unit.size_bytes < self.birth.size_bytes
    }

    /// Whether the link sends what is older than its rule. If not, a version in the store may be one that the peer must not
    /// learn of, so only acknowledged ones are bases.
    fn sends_existing(&self) -> bool {
        self.unit.settings.existing_objects
    }

    pub fn admit(&self, series: &Series, reason: Reason) -> bool {
        self.known.admit(series, reason, self.unit.size_bytes, Instant::now())
    }

    pub fn record(&self, series: &Series, reason: Reason, is_hit: bool) {
        self.known.record(series, reason, self.unit.size_bytes, is_hit, Instant::now());
    }

    /// Returns the distinct guesses for the unit, the best one first. `pattern` and `series` are those of its key.
    pub async fn guesses(&self, beginning: &[u8], pattern: &str, series: &Series) -> Vec<Guess> {
        let Unit { object, is_draft, offset, size_bytes, .. } = self.unit;
        let may_list = self.sends_existing();
        if may_list && size_bytes > SMALL_BYTES_MAX {
            self.list_bucket().await;
        }
        if may_list && self.known.base(Clue::Pattern(pattern)).is_none() {
            let mut is_listed = series.is_listed.lock().await;
            if !*is_listed {
                *is_listed = self.list_series(pattern).await;
            }
        }
        let previous = self.previous(series).await;

        let content = Clue::Content { size_bytes: self.birth.size_bytes, crc64nvme: self.birth.crc64nvme };
        let same_content = if is_draft { None } else { self.known.base(content) };
        let same_beginning = self.known.swap_beginning(fingerprint(beginning), &object.key, offset);
        let (same_beginning, its_offset) = same_beginning.unzip();
        let all = [
            (Reason::SameContent, same_content, Some(offset)),
            (Reason::SameBeginning, same_beginning, its_offset),
            (Reason::SameKey, previous, None),
            (Reason::SameSeries, self.known.base(Clue::Pattern(pattern)), None),
            (Reason::Proven, series.proven.lock().clone(), None),
        ];

        let own_id = source_id(object);
        let mut guesses: Vec<Guess> = Vec::new();
        for (reason, base, offset) in all {
            let Some(base) = base else { continue };
            let is_new = base.id != own_id && guesses.iter().all(|guess| guess.base.id != base.id);
            if is_new {
                guesses.push(Guess { reason, base, offset });
            }
        }
        guesses
    }

    /// Returns the previous version of the unit's key.
    async fn previous(&self, series: &Series) -> Option<Arc<Base>> {
        let key = &self.unit.object.key;
        if let Some(base) = self.known.base(Clue::Key(key)) {
            return Some(base);
        }
        if !self.sends_existing() {
            return None;
        }

        let base = if self.unit.is_draft {
            let page = self.page(key, None, 1).await?;
            page.entries.iter().filter(|entry| entry.version.key == *key).find_map(|entry| self.earlier(entry))?
        } else {
            let order = self.birth.base.clone()?;
            if !self.is_chunk() && !self.admit(series, Reason::SameKey) {
                return None;
            }

            let blank = Version::blank(key, order.version_id);
            let id = source_id(&Version { birth: Some(Birth::blank(order, VersionKind::Object)), ..blank });
            let found = self.look_up(key, id).await;
            if found.is_none() && !self.is_chunk() {
                self.record(series, Reason::SameKey, false);
            }
            found?
        };
        self.known.add(base.clone());
        Some(Arc::new(base))
    }

    /// Learns the first keys of the bucket, so that content from before a restart is recognized under another key.
    async fn list_bucket(&self) {
        let mut listed_at = self.known.listings.of_bucket.lock().await;
        if listed_at.is_some_and(|at| at.elapsed() < LIST_AGAIN_AFTER) {
            return;
        }
        *listed_at = Some(Instant::now());

        let mut large = Vec::new();
        let mut after = None;
        for _ in 0..BUCKET_PAGES_MAX {
            let Some(page) = self.page(&self.unit.settings.prefix, after.take(), PAGE_KEYS).await else { break };
            for base in page.entries.iter().filter_map(|entry| self.earlier(entry)) {
                if base.size_bytes > LARGE_BYTES {
                    large.push(base.clone());
                }
                self.known.add(base);
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }

        large.sort_unstable_by_key(|base| base.written);
        for base in &large[large.len().saturating_sub(BEGINNINGS_MAX)..] {
            if let Some(beginning) = self.read(base, 0..BEGINNING_BYTES as u64).await {
                self.known.swap_beginning(fingerprint(&beginning), &base.key, 0);
            }
        }
    }

    /// Looks for the newest earlier key of a series. Returns `false` if that was put off.
    async fn list_series(&self, pattern: &str) -> bool {
        let prefixes = names::prefixes(&self.unit.object.key, &self.unit.settings.prefix);
        if prefixes.is_empty() {
            return true;
        }
        let backoff = &self.known.listings.of_series;
        let is_due = self.is_chunk() || backoff.lock().admit(Instant::now());
        if !is_due {
            return false;
        }

        // A listing only goes forward, and the newest keys of a long series come last. A binary search therefore finds the
        // widest prefix that fits into one page. It begins with the widest of all, which usually does.
        let mut untried = 0..prefixes.len();
        let mut next = 0;
        while !untried.is_empty() {
            let Some(page) = self.page(prefixes[next], None, PAGE_KEYS).await else { return false };
            let bases = page.entries.iter().filter_map(|entry| self.earlier(entry));
            let of_series = bases.filter(|base| names::pattern(&base.key) == pattern);
            if let Some(newest) = of_series.max_by_key(|base| base.written) {
                self.known.add(newest);
            }
            untried = if page.next.is_none() { untried.start..next } else { next + 1..untried.end };
            next = untried.start.midpoint(untried.end);
        }

        let is_found = self.known.base(Clue::Pattern(pattern)).is_some();
        backoff.lock().record(is_found, Instant::now());
        true
    }

    async fn page(&self, prefix: &str, after: Option<Position>, limit: usize) -> Option<HistoryPage> {
        let query = HistoryQuery { bucket: self.bucket.into(), prefix: prefix.into(), after, limit };
        RecoverableData(self.store).history(query).await.ok()
    }

    /// Returns a version as a base, if this site has its data and the link sends it.
    fn usable(&self, entry: &Entry) -> Option<Base> {
        let base = Base::of(&entry.version)?;
        (entry.has_data && includes(self.unit.settings, &entry.version)).then_some(base)
    }

    /// Returns a listed version as a base, unless the link gets to it only after the unit.
    fn earlier(&self, entry: &Entry) -> Option<Base> {
        self.usable(entry).filter(|base| self.unit.is_draft || base.written < self.birth.order.hlc)
    }

    async fn look_up(&self, key: &str, id: VersionId) -> Option<Base> {
        let entry = RecoverableData(self.store).entry(self.bucket, key, id).await.ok()??;
        self.usable(&entry)
    }

    /// Whether a remembered base still exists, and the link's rule still covers it.
    pub async fn is_usable(&self, base: &Base) -> bool {
        // Only the patches of encrypted objects are padded, so the size of any other would tell about an encrypted base.
        let would_reveal = base.is_encrypted && self.birth.encryption.is_none();
        let is_sent = base.is_delivered || self.sends_existing();
        is_sent && !would_reveal && self.look_up(&base.key, base.id).await.is_some()
    }

    async fn read(&self, base: &Base, range: Range<u64>) -> Option<Vec<u8>> {
        read_base(self.store, self.bucket, &base.key, base.id, std::slice::from_ref(&range)).await
    }

    /// Samples a base, and returns its ranges that resemble the unit with these anchors, or `None` if there are none.
    pub async fn probe(&self, guess: &Guess, anchors: &[Anchor], search: &mut Search) -> Option<Plan> {
        let Unit { offset, size_bytes, .. } = self.unit;
        let base = &*guess.base;

        // The unit has probably moved as far as the last one that matched.
        let moved = search.last.map_or(offset, |last| (offset + last.in_base).saturating_sub(last.in_unit));
        let expected = guess.offset.unwrap_or(moved);
        search.index.make_room();
        let near = search.index.near(expected, size_bytes, base.size_bytes);
        self.sample(base, near, search).await?;
        let mut matches = search.index.matches(anchors);

        // After an insertion, the base continues at the last match. After a deletion, it continues somewhere behind that.
        if matches.is_empty() && self.is_chunk() {
            let around = search.last.map_or(expected, |last| last.in_base);
            let wide = search.index.wide(around, base.size_bytes, WIDE_SAMPLES[usize::from(search.is_proven)]);
            self.sample(base, wide, search).await?;
            matches = search.index.matches(anchors);
        }

        let last = *matches.last()?;
        search.last = Some(Match { in_unit: offset + last.in_unit, ..last });
        let ranges = resemblance::ranges(&matches, size_bytes, base.size_bytes);
        Some(Plan { ranges, start: last.in_base.checked_sub(last.in_unit) })
    }

    async fn sample(&self, base: &Base, blocks: Vec<u64>, search: &mut Search) -> Option<()> {
        for block in blocks {
            let start = block * BLOCK_BYTES;
            let sample = self.read(base, start..base.size_bytes.min(start + BLOCK_BYTES)).await?;
            search.index.add(block, &sample);
        }
        Some(())
    }
}
