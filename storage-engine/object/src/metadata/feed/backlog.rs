//! Measures the backlog after a change feed cursor, without delivering changes or moving the cursor. Replication links
//! compute their lag from it.
//!
//! For a long backlog, the oldest part is counted and the rest is estimated.
use super::Feed;
use super::end::Resumed;
use super::ordered::page::State;
use super::unsent::notes::{Notes, Places};
use crate::Error;
use crate::set::ErasureSet;
use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_core::feed::backlog::QuietSpan;
use storage_core::feed::cursor::Position;
use storage_core::feed::{Backlog, Cursor, Interest};
use storage_model::record::{BucketId, Record};
use tokio::time::Instant;

/// How many entries of each drive's log are counted exactly, which is as many as a link reads at once. The rest is
/// estimated, so that measuring a long backlog does not slow down its replication.
const ENTRIES_MAX: usize = 256;

/// How long an empty backlog is reported from memory before the drives are checked for a read quorum again.
const RECHECK: Duration = Duration::from_secs(5);

impl Feed {
    /// Measures the changes after `cursor` that match `interest`, counting each version once. A short backlog is
    /// counted exactly. For a long one, the oldest part is counted and the rest is estimated from the lengths of the
    /// logs.
    ///
    /// # Errors
    /// Fails if `cursor` has expired ([`Error::Expired`]), too few drives answer, or the bucket does not exist.
    pub async fn backlog(&self, name: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error> {
        let bucket = self.buckets.bucket_to_read(name).await?.id;
        self.sets.activity.watch(bucket, name);
        let Resumed { positions, rest } = Resumed::new(&*self.sets.ready().await?, cursor)?;
        let has_pools = positions.len() > 1 || !rest.retired.is_empty();
        let parts = positions
            .iter()
            .map(|(set, start)| backlog_in(set, bucket, start.clone(), interest, has_pools && rest.first_rounds > 0));
        let backlog = try_join_all(parts.collect::<Vec<_>>()).await?.into_iter().fold(Backlog::default(), Backlog::and);
        let Some(oldest) = backlog.oldest_pending_since else { return Ok(backlog) };
        // The entry of the oldest change may have moved beyond the part that was counted.
        let places: Places = positions.iter().flat_map(|(_, at)| at.places()).collect();
        let since = |state: State| match state {
            State::Committed(record) if !record.is_moved() && interest.covers(&record.version) => {
                Some(record.pending_since)
            }
            _ => None,
        };
        let earliest = |notes: &mut Notes| {
            let times = places.keys().filter_map(|drive| since(notes.replaced(*drive, &places).next()?.state));
            times.fold(oldest, u64::min)
        };
        Ok(Backlog { oldest_pending_since: Some(self.with_notes(bucket, earliest).await?), ..backlog })
    }
}

async fn backlog_in(
    set: &ErasureSet,
    bucket: BucketId,
    start: Position,
    interest: &Interest,
    with_moved: bool,
) -> Result<Backlog, Error> {
    let counts = |record: &Record| {
        !record.version.is_stub() && (with_moved || !record.is_moved()) && interest.covers(&record.version)
    };
    let reader = (bucket, interest.clone());
    // Another reader may have found a span quiet because it skips the versions that have moved there.
    let known = set
        .logs()
        .quiet()
        .covering(&reader, &start)
        .filter(|_| !with_moved)
        .unwrap_or_else(|| QuietSpan::empty(&start));
    let QuietSpan { from, to: begin, asked_at } = known.for_reader_at(&start, &set.logs().heads());
    let mut ask_all = asked_at.is_none_or(|at| at.elapsed() >= RECHECK);
    let asked_at = asked_at.filter(|_| !ask_all).or_else(|| Some(Instant::now()));
    let mut position = begin.clone();
    let (mut backlog, mut counted) = (Backlog::default(), BTreeSet::new());
    loop {
        let tails = set.logs().tails(bucket, &position, &set.logs().heads(), ENTRIES_MAX, ask_all).await?;
        ask_all = false;
        let sightings = set.logs().sightings();
        for logged in tails.iter().flat_map(|t| &t.entries).filter(|l| counts(&l.record)) {
            let record = &logged.record;
            let name = (record.key().to_owned(), record.id());
            if !counted.contains(&name) && !sightings.is_past(bucket, &record.version, &start) {
                counted.insert(name);
                backlog.add(&record.version, record.pending_since);
            }
        }
        drop(sightings);
        tails.iter().for_each(|tail| position.set(tail.slot, tail.through));
        if backlog.versions == 0 {
            let span = QuietSpan { from: from.clone(), to: position.clone(), asked_at };
            set.logs().quiet().insert(reader.clone(), span);
        }
        if tails.iter().all(|t| t.entries.len() < ENTRIES_MAX) {
            return Ok(backlog);
        }
        if backlog.versions > 0 {
            let passed = tails.iter().map(|t| t.through - begin.place(t.slot)).sum();
            let left = tails.iter().map(|t| set.drives[t.slot].head().borrow().saturating_sub(t.through)).sum();
            backlog.extrapolate(passed, left);
            return Ok(backlog);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Set, body};
    use crate::{NewObject, Versioning};
    use storage_drive::Lsn;
    use storage_model::version::{Birth, Hlc, Order, Origin, Version, VersionId, VersionKind};

    /// A marker that another site wrote.
    fn foreign(n: u128) -> Version {
        let id = VersionId::from_bytes(n.to_be_bytes());
        let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("elsewhere"), version_id: id };
        Version {
            birth: Some(Birth::blank(order, VersionKind::DeleteMarker)),
            ..Version::blank(&format!("theirs/{n}"), id)
        }
    }

    #[tokio::test]
    async fn what_others_wrote_is_walked_once_and_hides_nothing() {
        let set = Set::new();
        let objects = set.start();
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("W");
        for n in 1..=3 * ENTRIES_MAX as u128 {
            objects.replicas.apply("bucket", foreign(n), None, None).await.expect("W");
        }
        let own = Interest { made_at: Some(objects.system.origin.clone()), ..Interest::default() };
        let count = async || objects.feed.backlog("bucket", None, &own).await.expect("a read quorum").versions;
        assert_eq!(count().await, 0);
        let walked = objects.sets.first().logs().quiet().spans().next().cloned();
        assert!(walked.expect("remembered").to.place(0) >= 2 * ENTRIES_MAX as Lsn);
        for n in 1..=2 {
            objects.operations.put("bucket", "ours", NewObject::default(), body("bytes")).await.expect("W");
            assert_eq!(count().await, n);
        }
        set.drives.iter().for_each(|drive| drive.set_offline(true));
        assert!(objects.feed.backlog("bucket", None, &own).await.is_err(), "what waits must be counted");
        let read = objects.feed.head("bucket").await.expect("it is known here");
        assert!(objects.feed.backlog("bucket", Some(&read), &own).await.is_ok(), "nobody is asked what is known");
        set.drives.iter().for_each(|drive| drive.set_offline(false));
        assert_eq!(count().await, 2, "what a reader further on has passed waits for others");
        let all = objects.feed.backlog("bucket", None, &Interest::default()).await.expect("a read quorum").versions;
        assert!(all > 2 * ENTRIES_MAX as u64, "{all}");
    }
}
