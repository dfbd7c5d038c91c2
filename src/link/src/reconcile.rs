//! Range-based set reconciliation (anti-entropy): finds the versions that differ between two sites by comparing digests
//! of key ranges.
//!
//! A [`Descent`] holds one page of local items and produces the next request for the peer. It first asks for range
//! digests, splits the ranges that differ, and asks for the items of small ranges. The cost grows with the number of
//! differences rather than with the page size. This module is pure; `replicator/outbound/compare/reconcile.rs` sends the
//! requests and compares several pages concurrently.
//!
//! Range boundaries fall between keys, so all versions of a key are compared together.
//!
//! Source: Meyer, "Range-Based Set Reconciliation" (2023). Digests are additive, as in Clarke et al., "Incremental
//! Multiset Hash Functions" (2003), so a range's digest is the sum of its subranges' digests.
use super::planted::{self, Planted};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use storage_model::version::{Guards, Purges, Version, VersionId};

/// A range of at most this many items is exchanged item by item: it costs about as many bytes as one more round of
/// digests.
pub const LEAF_ITEMS: usize = 32;
/// The number of subranges into which a differing range is split. Four rounds reduce a page of 65,536 items to single
/// items.
pub const FANOUT: usize = 16;

/// One object version's entry in a comparison between two sites.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Item {
    pub key: String,
    pub version_id: VersionId,
    /// A hash of the version's key, ID and replicated state. `None` means that the version exists but the rule does not
    /// compare it, so it is left out of digests.
    pub hash: Option<u128>,
    /// The version's Object Lock changes and permanent deletes, if any. They are only ever added, so a site that has
    /// all of the other site's entries is up to date.
    pub beside: Option<Box<Beside>>,
    /// When the version was permanently deleted, in Unix milliseconds. It is used only to count tombstones and is
    /// neither compared nor sent.
    pub purged_at: Option<u64>,
    /// The same write under the other version ID that the peer may use for it. A null version that lost a conflict is
    /// kept under a derived ID ([`Version::twin`]). Only the requesting site sets this field, and it is not sent.
    pub twin: Option<Box<Item>>,
}

/// The part of a version that is compared for equality. Object Lock changes and permanent deletes are compared as sets;
/// see [`Beside`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Core {
    /// The version exists but is not compared, because another site deleted it or the rule excludes it.
    Settled,
    /// Only Object Lock changes or permanent deletes of the version are present.
    Absent,
    /// The source site permanently deleted the version.
    Gone,
    /// A hash of the version's creation record and tags, as far as the link replicates them.
    State(u128),
}

/// A version's Object Lock changes and permanent deletes, which are compared as sets, together with the rest of its
/// state ([`Core`]), which is compared for equality.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Beside {
    pub core: Core,
    /// The Object Lock changes and permanent deletes, encoded as an otherwise empty version. They are decoded only if
    /// the two sides differ.
    pub gathered: Box<[u8]>,
}

impl Beside {
    /// Combines a version's state with its Object Lock changes (`guards`) and permanent deletes (`purges`). Returns
    /// `None` if there are neither.
    pub fn of(core: Core, guards: Guards, purges: Purges) -> Option<Box<Beside>> {
        let is_nothing = guards.is_empty() && purges.is_empty();
        (!is_nothing).then(|| Beside::with(core, guards, purges))
    }

    /// Combines a version's state with its Object Lock changes (`guards`) and permanent deletes (`purges`), even if
    /// both are empty.
    pub fn with(core: Core, guards: Guards, purges: Purges) -> Box<Beside> {
        let gathered = Version { later_guards: guards, purges, ..Version::blank("", VersionId::NULL) };
        Box::new(Beside { core, gathered: gathered.to_bytes().into() })
    }
}

/// A range of object keys, from `after` (exclusive) to `upto` (inclusive). A bound that is `None` is open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    pub after: Option<String>,
    pub upto: Option<String>,
}

/// A summary of the items in a range, in 24 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    pub count: u64,
    /// Sum of the items' hashes, modulo 2^128.
    pub sum: u128,
}

/// A comparison request about key ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeQuestion {
    /// Requests the digest of each range.
    Digests(Vec<KeyRange>),
    /// Requests the items of a range, ordered by key and version ID, as many as fit in one response. If `behind` is
    /// set, the list starts after that key and version ID.
    Items { range: KeyRange, behind: Option<(String, VersionId)> },
}

/// A version that differs between the two sides.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// The version is missing at the other side. `state` is its local hash.
    OnlyHere { key: String, version_id: VersionId, state: u128 },
    /// This site lacks the version, or has lost its own changes to it. `is_gone` means that the peer's record shows
    /// that this site permanently deleted the version.
    OnlyThere { key: String, version_id: VersionId, is_gone: bool },
    /// Both sides have the version, in different states. `state` is its local hash.
    Unlike { key: String, version_id: VersionId, state: u128 },
}

/// The peer's response does not match the request, so the page must be compared again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid response from the peer to a comparison request: {0}")]
pub struct Misfit(&'static str);

impl Item {
    /// The part of the item that is compared for equality.
    pub fn core(&self) -> Core {
        let whole = || self.hash.map_or(Core::Settled, Core::State);
        self.beside.as_ref().map_or_else(whole, |beside| beside.core)
    }

    /// The approximate encoded size of the item in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + 40 + self.beside.as_ref().map_or(0, |beside| beside.gathered.len() + 24)
    }

    /// Whether the peer's item `there` contains all of this item's state.
    pub fn is_within(&self, there: &Item) -> bool {
        if self.hash.is_some() && self.hash == there.hash {
            return true;
        }
        let is_core_there = match (self.core(), there.core()) {
            (Core::State(ours), Core::State(theirs)) => ours == theirs,
            (Core::State(_), Core::Absent | Core::Gone) => false,
            // The deleted null version may be an earlier write. If it is this one, the twin has a tombstone too.
            (Core::State(_), Core::Settled) => !self.version_id.is_null(),
            // A purge made here is compared below, with the other purges.
            _ => true,
        };
        is_core_there && self.has_locks_and_deletes_within(there)
    }

    /// Looks for this write among the peer's items `there` under its other version ID (see the `twin` field). Returns
    /// that ID if the peer's item contains all of the local state. `there` must be sorted by key and ID.
    pub fn twin_in(&self, there: &[Item]) -> Option<VersionId> {
        let twin = self.twin.as_deref()?;
        let theirs = twin.same_id_in(there)?;
        // A deleted null version does not say which write it was.
        let is_unknown = twin.version_id.is_null() && theirs.core() == Core::Settled;
        (!is_unknown && twin.is_within(theirs)).then_some(twin.version_id)
    }

    /// The item with this key and ID among `items`, which ascend by both.
    fn same_id_in<'a>(&self, items: &'a [Item]) -> Option<&'a Item> {
        let at = items.binary_search_by(|item| (&item.key, item.version_id).cmp(&(&self.key, self.version_id)));
        items.get(at.ok()?)
    }

    fn has_locks_and_deletes_within(&self, there: &Item) -> bool {
        let Some(ours) = &self.beside else { return true };
        let Some(theirs) = &there.beside else { return false };
        // If either cannot be decoded, the version is sent: the receiver joins it with its own record anyway.
        let (Ok(ours), Ok(theirs)) = (Version::from_bytes(&ours.gathered), Version::from_bytes(&theirs.gathered))
        else {
            return false;
        };
        theirs.later_guards.contains_all(&ours.later_guards) && theirs.purges.contains_all(&ours.purges)
    }

    fn only_here(&self, state: u128) -> Difference {
        Difference::OnlyHere { key: self.key.clone(), version_id: self.version_id, state }
    }
    fn unlike(&self, state: u128) -> Difference {
        Difference::Unlike { key: self.key.clone(), version_id: self.version_id, state }
    }

    /// Whether an item from the peer describes a permanently deleted version.
    pub fn is_deleted(&self) -> bool {
        let Some(beside) = &self.beside else { return false };
        let has_no_state = matches!(beside.core, Core::Settled | Core::Gone);
        has_no_state && Version::from_bytes(&beside.gathered).is_ok_and(|gathered| !gathered.purges.is_empty())
    }

    /// Whether a local version is compared and not deleted, but was permanently deleted at the peer. `there` holds the peer's
    /// items, sorted by key and ID. Such a version is not a difference, because sending it again has no effect.
    pub fn is_deleted_in(&self, there: &[Item]) -> bool {
        let is_compared_and_live = self.hash.is_some() && self.purged_at.is_none();
        if !is_compared_and_live {
            return false;
        }

        // The peer can have the write under both of its IDs, and then must have deleted both.
        let by_id = self.same_id_in(there).filter(|theirs| self.is_within(theirs));
        let by_twin = self.twin_in(there).and(self.twin.as_deref()).and_then(|twin| twin.same_id_in(there));
        let mut copies = by_id.into_iter().chain(by_twin).peekable();
        copies.peek().is_some() && copies.all(Item::is_deleted)
    }
}

impl KeyRange {
    /// Whether the key is in this range.
    pub fn contains(&self, key: &str) -> bool {
        self.after.as_deref().is_none_or(|after| key > after) && self.upto.as_deref().is_none_or(|upto| key <= upto)
    }
}

impl Digest {
    /// The digest of these items.
    pub fn of<'a>(items: impl IntoIterator<Item = &'a Item>) -> Self {
        let mut digest = Digest::default();
        for item in items {
            digest.add(item);
        }
        digest
    }

    /// Adds one item.
    pub fn add(&mut self, item: &Item) {
        let Some(hash) = item.hash else { return };
        self.count += 1;
        self.sum = self.sum.wrapping_add(hash);
    }
}

/// The comparison of one page of local versions with the peer. Send each request from [`Descent::ask`] to the peer and
/// pass in the response, until `ask` returns `None`.
#[derive(Debug)]
pub struct Descent {
    /// This side's items, ascending by key and id.
    here: Vec<Item>,
    /// Ranges whose digests to ask for next, each with its slice of `here`.
    open: Vec<Span>,
    /// The ranges whose items are still to be requested. The last one is requested first.
    leaves: Vec<Span>,
    /// The peer's items that have arrived so far for the last range in `leaves`.
    there: Vec<Item>,
    differences: Vec<Difference>,
    /// The local versions found so far that were permanently deleted at the peer.
    deleted_there: Vec<(String, VersionId)>,
}

#[derive(Clone, Debug)]
struct Span {
    range: KeyRange,
    from: usize,
    to: usize,
}

impl Descent {
    /// Starts comparing the keys in `range`. `here` must contain all local items in that range, in any order.
    pub fn new(range: KeyRange, mut here: Vec<Item>) -> Self {
        debug_assert!(here.iter().all(|item| range.contains(&item.key)), "every item lies in the range");
        here.sort();
        let span = Span { range, from: 0, to: here.len() };
        let (leaves, there, differences, deleted_there) = Default::default();
        Descent { here, open: vec![span], leaves, there, differences, deleted_there }
    }

    /// Returns the next request, or `None` when the comparison is complete.
    pub fn ask(&self) -> Option<RangeQuestion> {
        if !self.open.is_empty() {
            return Some(RangeQuestion::Digests(self.open.iter().map(|span| span.range.clone()).collect()));
        }
        let leaf = self.leaves.last()?;
        let behind = self.there.last().map(|item| (item.key.clone(), item.version_id));
        Some(RangeQuestion::Items { range: leaf.range.clone(), behind })
    }

    /// Handles the peer's digests, which must be in the order of the requested ranges.
    ///
    /// # Errors
    /// [`Misfit`]: the number of digests differs from the number of ranges.
    pub fn digests(&mut self, there: &[Digest]) -> Result<(), Misfit> {
        if there.len() != self.open.len() {
            return Err(Misfit("expected one digest per key range"));
        }
        for (span, theirs) in std::mem::take(&mut self.open).into_iter().zip(there) {
            let ours = &self.here[span.from..span.to];
            let digest = Digest::of(ours);
            if digest == *theirs {
                continue;
            }
            // Each leaf takes a round trip. If the peer lacks so much that most would differ, one list is faster.
            let missing = digest.count.saturating_sub(theirs.count) as usize;
            match self.split(&span) {
                Some(parts) if ours.len() > LEAF_ITEMS * missing.max(1) => self.open.extend(parts),
                _ => self.leaves.push(span),
            }
        }
        Ok(())
    }

    /// Handles a batch of the peer's items. `is_last` means that the range has no more.
    ///
    /// # Errors
    /// [`Misfit`]: items are out of order or out of range, or none came although more are promised.
    pub fn items(&mut self, items: Vec<Item>, is_last: bool) -> Result<(), Misfit> {
        let leaf = self.leaves.last().ok_or(Misfit("received items that were not requested"))?;
        if items.is_empty() && !is_last {
            return Err(Misfit("received an empty page that is not the last"));
        }
        for item in items {
            let place = |item: &Item| (item.key.clone(), item.version_id);
            if self.there.last().is_some_and(|last| place(last) >= place(&item)) {
                return Err(Misfit("items are not sorted by key and version ID"));
            }
            if !leaf.range.contains(&item.key) {
                return Err(Misfit("an item is outside the requested key range"));
            }
            self.there.push(item);
        }
        if is_last {
            let leaf = self.leaves.pop().expect("the leaf range was checked above");
            let there = std::mem::take(&mut self.there);
            let here = &self.here[leaf.from..leaf.to];
            compare(here, &there, &mut self.differences);
            let deleted = here.iter().filter(|item| item.is_deleted_in(&there));
            self.deleted_there.extend(deleted.map(|item| (item.key.clone(), item.version_id)));
        } else if leaf.to - leaf.from > LEAF_ITEMS
            && self.there.len() > 2 * (leaf.to - leaf.from)
            && let Some(parts) = self.split(leaf)
        {
            // The peer has many items that its digest did not count, and all items of a leaf are held in memory.
            self.open = parts;
            self.leaves.pop();
            self.there.clear();
        }
        Ok(())
    }

    /// The differences, ascending by key and id. Complete once [`Descent::ask`] returns `None`.
    pub fn differences(mut self) -> Vec<Difference> {
        self.differences.sort_by(|a, b| a.place().cmp(&b.place()));
        self.differences
    }

    /// Splits a key range into about equal parts, with boundaries between keys. Returns `None` if that gives fewer than
    /// two parts.
    fn split(&self, span: &Span) -> Option<Vec<Span>> {
        let step = (span.to - span.from).div_ceil(FANOUT).max(1);
        let mut parts: Vec<Span> = Vec::with_capacity(FANOUT);
        let (mut from, mut after) = (span.from, span.range.after.clone());
        while from < span.to {
            let key = &self.here[(from + step - 1).min(span.to - 1)].key;
            let to = span.from + self.here[span.from..span.to].partition_point(|item| item.key <= *key);
            let range = KeyRange { after: after.replace(key.clone()), upto: Some(key.clone()) };
            parts.push(Span { range, from, to });
            from = to;
        }
        let last = parts.last_mut()?;
        // Whatever the other side has after the last key belongs to the last part.
        last.range.upto.clone_from(&span.range.upto);
        (parts.len() > 1).then_some(parts)
    }
}

/// The result of comparing one page.
pub struct Findings {
    pub differences: Vec<Difference>,
    /// The keys and IDs of local versions that were permanently deleted at the peer.
    pub deleted_there: Vec<(String, VersionId)>,
}

impl Findings {
    /// Returns the result of a descent that has no more requests.
    pub fn of(mut descent: Descent) -> Findings {
        Findings { deleted_there: std::mem::take(&mut descent.deleted_there), differences: descent.differences() }
    }
}

impl Difference {
    /// Returns the object key and version ID of the differing version.
    pub fn place(&self) -> (&str, VersionId) {
        match self {
            Difference::OnlyHere { key, version_id, .. }
            | Difference::OnlyThere { key, version_id, .. }
            | Difference::Unlike { key, version_id, .. } => (key, *version_id),
        }
    }
}

/// The differences between two complete sets of items for the same keys, both ascending by key and id.
pub fn between(here: &[Item], there: &[Item]) -> Vec<Difference> {
    let mut differences = Vec::new();
    compare(here, there, &mut differences);
    differences
}

fn compare(here: &[Item], there: &[Item], differences: &mut Vec<Difference>) {
    // Each side's IDs are kept apart: `null` may be the twin of one write there, and another write here.
    let (mut matched_here, mut matched_there) = (BTreeSet::new(), BTreeSet::new());
    for item in here {
        let key = item.key.as_str();
        // A null version that is displaced on one side only has another ID there.
        if let Some(id) = item.twin_in(there) {
            matched_here.insert((key, item.version_id));
            matched_there.insert((key, id));
        }
        // A change that arrived before its null version stays under the derived ID. The null version includes it.
        if let Some(twin) = item.twin.as_deref().filter(|_| item.version_id.is_null())
            && twin.same_id_in(here).is_some_and(|early| early.is_within(twin))
        {
            matched_here.insert((key, twin.version_id));
        }
    }
    let mut by_id = Vec::new();
    compare_by_id(here, there, &mut by_id);
    differences.extend(by_id.into_iter().filter(|difference| match difference {
        Difference::OnlyThere { .. } => !matched_there.contains(&difference.place()),
        _ => !matched_here.contains(&difference.place()),
    }));
}

fn compare_by_id(here: &[Item], there: &[Item], differences: &mut Vec<Difference>) {
    let (mut ours, mut theirs) = (here.iter().peekable(), there.iter().peekable());
    loop {
        let order = match (ours.peek(), theirs.peek()) {
            (None, None) => return,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(a), Some(b)) => (&a.key, a.version_id).cmp(&(&b.key, b.version_id)),
        };
        let mine = if order.is_le() { ours.next() } else { None };
        let other = if order.is_ge() { theirs.next() } else { None };
        match (mine, other) {
            (Some(a), b) => match (a.hash, b) {
                (Some(state), None) => differences.push(a.only_here(state)),
                (Some(_), Some(b)) if a.is_within(b) || planted::has(Planted::UnlikeTakenForEqual) => {}
                (Some(state), Some(b)) if b.core() == Core::Absent && a.core() != Core::Absent => {
                    differences.push(a.only_here(state));
                }
                (Some(state), Some(_)) => differences.push(a.unlike(state)),
                (None, _) => {}
            },
            (None, Some(b)) if b.hash.is_some() && matches!(b.core(), Core::State(_) | Core::Gone) => {
                let is_gone = b.core() == Core::Gone;
                differences.push(Difference::OnlyThere { key: b.key.clone(), version_id: b.version_id, is_gone });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::assert_matches;
    use std::collections::BTreeMap;

    /// The versions of one side, each with its hash.
    type Set = BTreeMap<(String, VersionId), Option<u128>>;

    fn id(n: u8) -> VersionId {
        VersionId::from_bytes([n.max(1); 16])
    }

    fn items(set: &Set, range: &KeyRange) -> Vec<Item> {
        let item = |((key, version_id), hash): (&(String, VersionId), &Option<u128>)| Item {
            key: key.clone(),
            version_id: *version_id,
            hash: *hash,
            beside: None,
            purged_at: None,
            twin: None,
        };
        set.iter().map(item).filter(|item| range.contains(&item.key)).collect()
    }

    /// Runs a descent to its end; returns the differences, and how many digests and items were sent.
    fn run(here: &Set, there: &Set, page: usize) -> (Vec<Difference>, usize) {
        let range = KeyRange::default();
        let mut descent = Descent::new(range.clone(), items(here, &range));
        let mut crossed = 0;
        while let Some(ask) = descent.ask() {
            match ask {
                RangeQuestion::Digests(ranges) => {
                    crossed += ranges.len();
                    let digests: Vec<_> = ranges.iter().map(|r| Digest::of(&items(there, r))).collect();
                    descent.digests(&digests).unwrap();
                }
                RangeQuestion::Items { range, behind } => {
                    let mut rest = items(there, &range);
                    rest.retain(|i| behind.as_ref().is_none_or(|b| (&i.key, i.version_id) > (&b.0, b.1)));
                    let is_last = rest.len() <= page;
                    rest.truncate(page);
                    crossed += rest.len();
                    descent.items(rest, is_last).unwrap();
                }
            }
        }
        (descent.differences(), crossed)
    }

    fn expected(here: &Set, there: &Set) -> Vec<Difference> {
        let mut all: Vec<_> = here.keys().chain(there.keys()).cloned().collect();
        all.sort();
        all.dedup();
        let differ = |place: (String, VersionId)| {
            let ((key, version_id), ours, theirs) = (place.clone(), here.get(&place), there.get(&place));
            match (ours, theirs) {
                (Some(Some(a)), Some(Some(b))) if a != b => Some(Difference::Unlike { key, version_id, state: *a }),
                (Some(Some(state)), None) => Some(Difference::OnlyHere { key, version_id, state: *state }),
                (None, Some(Some(_))) => Some(Difference::OnlyThere { key, version_id, is_gone: false }),
                _ => None,
            }
        };
        all.into_iter().filter_map(differ).collect()
    }

    fn set() -> impl Strategy<Value = Set> {
        prop::collection::btree_map(("[a-c]{1,3}", (1u8..5).prop_map(id)), any::<Option<u128>>(), 0..200)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_descent_finds_exactly_what_differs(
            common in set(), mine in set(), theirs in set(), page in 1usize..40,
        ) {
            let (mut here, mut there) = (common.clone(), common);
            here.extend(mine);
            there.extend(theirs);
            prop_assert_eq!(run(&here, &there, page).0, expected(&here, &there));
            let all = |set: &Set| items(set, &KeyRange::default());
            prop_assert_eq!(between(&all(&here), &all(&there)), expected(&here, &there));
        }
    }

    #[test]
    fn equal_pages_cost_one_digest_and_ten_differences_in_65_536_cost_few() {
        let here: Set =
            (0..65_536u128).map(|n| ((format!("key/{n:08}"), id(1)), Some(n * 0x9e37_79b9_7f4a_7c15))).collect();
        assert_eq!(run(&here, &here, 1_000), (Vec::new(), 1));
        let mut there = here.clone();
        for n in 0..10 {
            there.remove(&(format!("key/{:08}", n * 6_000), id(1)));
        }
        let (differences, crossed) = run(&here, &there, 1_000);
        assert_eq!(differences.len(), 10);
        assert!(crossed < 10 * (4 * FANOUT + LEAF_ITEMS), "{crossed} digests and items crossed");
    }

    #[test]
    fn a_small_range_that_differs_is_listed_and_a_larger_one_is_split() {
        for (count, is_listed) in [(LEAF_ITEMS, true), (LEAF_ITEMS + 1, false)] {
            let here: Set = (0..count).map(|n| ((format!("key/{n:08}"), id(1)), Some(7))).collect();
            let mut descent = Descent::new(KeyRange::default(), items(&here, &KeyRange::default()));
            descent.digests(&[Digest { count: count as u64, sum: 0 }]).unwrap();
            assert_eq!(matches!(descent.ask(), Some(RangeQuestion::Items { .. })), is_listed, "{count} items");
        }
    }

    #[test]
    fn a_page_that_the_peer_lacks_takes_two_requests_unless_its_list_is_long() {
        let all = KeyRange::default();
        let here: Set = (0..2_048).map(|n| ((format!("key/{n:08}"), id(1)), Some(7))).collect();
        let listing = || {
            let mut descent = Descent::new(all.clone(), items(&here, &all));
            descent.digests(&[Digest::default()]).unwrap();
            descent
        };
        let mut descent = listing();
        descent.items(Vec::new(), true).unwrap();
        assert_eq!((descent.ask(), descent.differences().len()), (None, 2_048));

        let uncounted: Set = (0..6_000).map(|n| ((format!("key/{n:08}"), id(2)), None)).collect();
        let mut descent = listing();
        descent.items(items(&uncounted, &all), false).unwrap();
        assert_matches!(descent.ask(), Some(RangeQuestion::Digests(_)));
        assert_eq!(run(&here, &uncounted, 1_000).0, expected(&here, &uncounted));
    }

    #[test]
    fn versions_of_one_key_are_listed_however_many_they_are() {
        let here: Set = (0..2 * LEAF_ITEMS as u8).map(|n| (("busy".to_string(), id(n)), Some(7))).collect();
        let mut descent = Descent::new(KeyRange::default(), items(&here, &KeyRange::default()));
        descent.digests(&[Digest::default()]).unwrap();
        assert_matches!(descent.ask(), Some(RangeQuestion::Items { .. }), "a range ends at keys");
    }

    #[test]
    fn an_item_counts_for_its_key_and_all_that_gathered_beside_it() {
        let item = |key: &str, beside: Option<Box<Beside>>| {
            Item { key: key.into(), version_id: id(1), hash: Some(1), beside, purged_at: None, twin: None }.bytes()
        };
        let gathered = vec![0; 500].into_boxed_slice();
        let beside = Box::new(Beside { core: Core::Absent, gathered });
        // Id and hash take 16 bytes each; 8 more are for the item's framing, and 24 for that of `beside`.
        assert_eq!((item("", None), item("key", None), item("key", Some(beside))), (40, 43, 43 + 524));
    }

    #[test]
    fn an_answer_that_does_not_fit_is_refused() {
        let mut descent = Descent::new(KeyRange::default(), Vec::new());
        assert!(descent.digests(&[]).is_err());
        descent.digests(&[Digest { count: 1, sum: 1 }]).unwrap();
        assert!(descent.items(Vec::new(), false).is_err(), "no progress");
        let item = |key: &str| Item {
            key: key.into(),
            version_id: id(1),
            hash: Some(1),
            beside: None,
            purged_at: None,
            twin: None,
        };
        assert!(descent.items(vec![item("b"), item("a")], true).is_err(), "descending");
    }
}
