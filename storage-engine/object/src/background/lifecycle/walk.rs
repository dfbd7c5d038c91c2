//! Scans the prefixes of a bucket's lifecycle rules, page by page, for versions that are due.
use super::Lifecycles;
use crate::Error;
use crate::metadata::bucket::state::HistoryLimit;
pub use crate::metadata::lifecycle_place::Place;
use crate::set::quiet::{Quiet, Sought, successor};
use crate::set::resolve::newest;
use crate::set::scan::Depth;
use crate::set::union::order;
use storage_core::lifecycle::{Amount, Due, EarlierHistory, History, Lifecycle, Sieve, Transition, midnight_after};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Hlc, VersionKind};

/// Keys read at a time; few where a test needs several pages.
const KEYS: usize = if cfg!(test) { 50 } else { 1_000 };
/// Versions read at a time of a key with many of them.
const VERSIONS: usize = 1_000;
/// The most due versions of one key in a page, which take about 50 MB.
const DUE_OF_KEY_MAX: usize = 50_000;
/// The number of days after which keys are scanned again, even if nothing has changed or become due.
const SKIPPED_DAYS_MAX: u32 = 30;

/// A bucket's own lifecycle rules together with its history window.
#[derive(Default)]
pub(crate) struct BucketRules {
    pub(crate) all: Lifecycle,
    /// The index of the window's rule. There is none if the bucket's own rules expire all noncurrent versions.
    pub(crate) window_rule: Option<usize>,
    earlier: Option<EarlierHistory>,
}

impl BucketRules {
    pub(crate) fn new(mut all: Lifecycle, window: Option<HistoryLimit>) -> BucketRules {
        let Some(window) = window.filter(|_| !all.bounds_history()) else {
            return BucketRules { all, ..BucketRules::default() };
        };

        let rule = all.rules.len();
        all.add_history_window(window.days);
        let earlier = window.spares_until.map(|until| EarlierHistory { rule, until });
        BucketRules { all, window_rule: Some(rule), earlier }
    }
}

/// The lifecycle actions that are due in one page of keys.
#[derive(Default)]
pub(crate) struct DuePage {
    pub(crate) due: Vec<Due>,
    /// The versions that would be due, but belong to the bucket's earlier history.
    pub(crate) spared: Amount,
    /// The versions that are due to move to a storage tier.
    pub(crate) moves: Vec<(Record, Transition)>,
    pub(crate) keys: u64,
    /// Whether some key has more due versions than this page includes.
    pub(crate) is_cut: bool,
    /// Where the next page begins, or `None` if this is the last.
    pub(crate) next: Option<Place>,
}

impl Lifecycles {
    /// Finds the lifecycle actions that are due by `until_millis` in one page of keys, starting at `place` or at the
    /// first key. `sees` is called with the key of every readable object. With `rules_set`, the time at which the bucket got
    /// these rules, it skips the pages in which nothing has changed or become due.
    ///
    /// # Errors
    /// [`Error::Unavailable`]. A partial page is never returned.
    pub(crate) async fn due_page(
        &self,
        bucket: BucketId,
        rules: &BucketRules,
        rules_set: Option<Hlc>,
        place: Option<&Place>,
        until_millis: u64,
        sees: &mut (dyn FnMut(&str) + Send),
    ) -> Result<DuePage, Error> {
        let mut page = DuePage::default();
        let mut prefixes = rules.all.prefixes().into_iter();
        // The rules may have changed since the position was saved.
        let is_ahead = |prefix: &&str| place.is_none_or(|place| *prefix >= place.prefix.as_str());
        let Some(prefix) = prefixes.find(is_ahead) else { return Ok(page) };
        let mut after = place.filter(|place| place.prefix == prefix).and_then(|place| place.after.clone());
        let skip = |set| self.sets.skipped.skip(bucket, Sought::DueUnder(set), prefix, &mut after, until_millis);
        let watch = rules_set.map(skip);
        let scan = self.sets.scan(bucket, prefix, after.as_deref(), KEYS, Depth::Few).await?;
        let late: Vec<&str> = scan.keys.iter().filter(|it| is_late(&it.records)).map(|it| it.key.as_str()).collect();
        let packed = self.packs.expired_markers(bucket, &late).await?;
        let mut next_millis = midnight_after(until_millis, SKIPPED_DAYS_MAX);
        for scanned in scan.keys {
            let mut key = KeyWalk {
                history: History::until(&rules.all, until_millis),
                sieve: Sieve::new(rules.earlier),
                until_millis,
                future: History::new(&rules.all),
                future_sieve: Sieve::new(rules.earlier),
                next_millis: &mut next_millis,
                due: Vec::new(),
                moves: Vec::new(),
                latest: None,
            };
            for marker in packed.iter().filter(|marker| marker.key == scanned.key) {
                key.history.take(marker);
                key.future.take(marker);
            }
            match scanned.has_more {
                false => self.walk_records(&scanned.records, &mut key).await?,
                true => page.is_cut |= !self.walk_all_versions(bucket, &scanned.key, &mut key).await?,
            }
            page.keys += 1;
            if key.latest == Some(VersionKind::Object) {
                sees(&scanned.key);
            }
            page.moves.append(&mut key.moves);
            key.end(&mut page);
        }
        if let (Some(watch), Some(through), [], []) = (watch, &scan.through, &page.due[..], &page.moves[..]) {
            watch.found(Quiet { end: successor(through), keys: KEYS, span_millis: 0..next_millis });
        }
        let next = scan.through.map(|after| Place { prefix: prefix.to_owned(), after: Some(after) });
        page.next = next.or_else(|| Some(Place { prefix: prefixes.next()?.to_owned(), after: None }));
        Ok(page)
    }

    async fn walk_records(&self, records: &[Record], key: &mut KeyWalk<'_>) -> Result<(), Error> {
        for record in records {
            if let Some(transition) = key.take(record)
                && !self.tiers.is_cold(record).await?
            {
                key.moves.push((record.clone(), transition));
            }
        }
        Ok(())
    }

    /// Feeds all versions of a key with many to the walk. Returns `false` if it stopped because too many are due.
    async fn walk_all_versions(&self, bucket: BucketId, name: &str, key: &mut KeyWalk<'_>) -> Result<bool, Error> {
        let mut from = None;
        loop {
            let older = self.sets.older_versions(bucket, name, from, VERSIONS).await?;
            self.walk_records(&older.records, key).await?;
            match older.next {
                Some(_) if key.due.len() + key.moves.len() >= DUE_OF_KEY_MAX => return Ok(false),
                Some(next) => from = Some(next),
                None => return Ok(true),
            }
        }
    }
}

/// Whether the current version was stored after the day of its creation. Only then can lifecycle have removed a newer marker.
fn is_late(records: &[Record]) -> bool {
    let Some(record) = newest(records).filter(|record| !record.version.is_delete_marker()) else { return false };
    order(record).is_some_and(|born| record.ballot.millis() >= midnight_after(born.hlc.millis(), 0))
}

/// The state of the lifecycle evaluation of one key, which takes its versions newest first.
struct KeyWalk<'r> {
    history: History<'r>,
    sieve: Sieve,
    until_millis: u64,
    /// The same history without an end, which tells when the next action is due.
    future: History<'r>,
    future_sieve: Sieve,
    next_millis: &'r mut u64,
    due: Vec<Due>,
    moves: Vec<(Record, Transition)>,
    /// The kind of the latest version.
    latest: Option<VersionKind>,
}

impl KeyWalk<'_> {
    /// Records the version if it is due for removal. If it stays, returns the transition that is due for it.
    fn take(&mut self, record: &Record) -> Option<Transition> {
        let version = &record.version;
        if version.is_live() {
            self.latest = self.latest.or(version.birth.as_ref().map(|birth| birth.kind));
        }
        let transition = self.history.transition(version).filter(|due| due.at.millis() <= self.until_millis);
        let moves_at = self.future.transition(version).filter(|_| transition.is_none()).map(|it| it.at);
        let next = self.future_sieve.take(version, record.pending_since, self.future.take(version));
        for at in moves_at.into_iter().chain(next.map(|it| it.at)) {
            *self.next_millis = at.millis().min(*self.next_millis);
        }

        let due = self.history.take_stored(version, record.pending_since);
        let due = self.sieve.take(version, record.pending_since, due);
        let due = due.filter(|due| due.at.millis() <= self.until_millis);
        let stays = due.as_ref().is_none_or(|due| due.is_held);
        self.due.extend(due);
        transition.filter(|_| stays)
    }

    fn end(self, page: &mut DuePage) {
        let next = self.future_sieve.end(self.future.end()).0;
        *self.next_millis = next.map_or(u64::MAX, |due| due.at.millis()).min(*self.next_millis);

        let (last, spared) = self.sieve.end(self.history.end());
        page.due.extend(self.due);
        page.due.extend(last.filter(|due| due.at.millis() <= self.until_millis));
        page.spared += spared;
    }
}
