//! `isthmus peer restore` for an external target: fills each bucket from the copy that its rule writes there.
//!
//! An import does the copying (`outbound/import/pull.rs`). This module creates the bucket, waits, compares and reports.
use super::site::Site;
use crate::outbound::import::{Import, Proof};
use anyhow::{Context, bail, ensure};
use futures::{FutureExt, StreamExt, stream};
use isthmus_backend as store;
use isthmus_report::contents::{ContentsReport, Unrestored};
use isthmus_report::{LinkReport, LinkState};
use isthmus_rule::plan::LinkName;
use isthmus_rule::{Destination, Rule, pull};
use isthmus_support::words::count;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_object::gaps::{Cause, Gap};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(100);
/// How long the import may be unable to run before the restore ends.
const OBSTACLE_MAX: Duration = Duration::from_mins(1);
/// How long the import may take to stop.
const END_MAX: Duration = Duration::from_secs(10);
/// How long the store may take to save the gap of a restore.
const GAP_WAIT_MAX: Duration = Duration::from_secs(5);
/// The imports share their memory, so more buckets at a time would only add listings.
const BUCKETS_AT_ONCE: usize = 4;

/// Returns the journal keys for the times when a restore of a rule's keys last began, and last completed. They name no
/// target, because a restore from any one copy is enough.
fn restore_journal_keys(rule: &Rule) -> [String; 2] {
    // A rule that selects by tags has copied only some of the keys, so its copy cannot stand for another one.
    let part = if rule.filter.tags.is_empty() { String::new() } else { format!("-of-{}", rule.name) };
    journal_keys(rule, &part)
}

fn journal_keys(rule: &Rule, part: &str) -> [String; 2] {
    ["restoring-copy", "restored-copy"].map(|mark| format!("{mark}{part}/{}/{}", rule.bucket, rule.filter.prefix))
}

/// Returns when a restore of a rule's keys last began, and last completed. A restore from a copy of all keys also brings
/// back those that the rule selects by their tags.
fn restore_times(rule: &Rule, time_of: impl Fn(&str) -> u64) -> [u64; 2] {
    let [begun, complete] = restore_journal_keys(rule);
    let [_, all_complete] = journal_keys(rule, "");
    [time_of(&begun), time_of(&complete).max(time_of(&all_complete))]
}

impl Site {
    /// Whether a rule writes a copy to an external target.
    pub(super) fn has_copies(&self) -> bool {
        pull::copies(&self.links.applied(), &self.name).next().is_some()
    }

    /// Returns a gap for each copy of a bucket from which a restore has begun and is not complete.
    pub(super) fn restore_gaps(&self) -> Vec<Gap> {
        let set = self.links.applied();
        let mut gaps = Vec::new();
        if set.foreign.is_empty() {
            return gaps;
        }
        for (rule, copy) in pull::copies(&set, &self.name) {
            let [begun, complete] = restore_times(rule, |mark| self.comparer.refill.fetched_after(mark));
            if complete < begun {
                let buckets = BTreeSet::from([rule.bucket.clone()]);
                gaps.push(Gap { cause: Cause::Restore, source: copy.peer.clone(), buckets, since: begun });
            }
        }
        gaps
    }

    /// Waits briefly until the store has, or no longer has, the gap of a restore of the bucket that began at `since`.
    async fn await_gap(&self, bucket: &str, since: u64, should_be_open: bool) {
        let is_of_restore =
            |gap: &Gap| gap.cause == Cause::Restore && gap.since == since && gap.buckets.contains(bucket);
        let deadline = Instant::now() + GAP_WAIT_MAX;
        self.comparer.refill.news.notify_one();
        while Instant::now() < deadline {
            let Ok(Some(saved)) = self.comparer.store.gaps(None).await else { return };
            if saved.gaps.open.iter().any(is_of_restore) == should_be_open {
                return;
            }
            sleep(POLL / 10).await;
        }
    }

    /// Lists the external targets that have the only other copy of a bucket which has not been restored since `loss`.
    pub(super) fn copies_needed_after(&self, loss: u64) -> BTreeSet<String> {
        let links = self.site_links();
        let at_sites = BTreeSet::from_iter(links.iter().map(|link| &link.view.rule.bucket));
        self.targets_where(|rule, [_, complete]| complete < loss && !at_sites.contains(&rule.bucket))
    }

    fn targets_where(&self, selects: impl Fn(&Rule, [u64; 2]) -> bool) -> BTreeSet<String> {
        let set = self.links.applied();
        if set.foreign.is_empty() {
            return BTreeSet::new();
        }
        let times = |rule: &Rule| restore_times(rule, |mark| self.comparer.refill.fetched_after(mark));
        let selected = pull::copies(&set, &self.name).filter(|(rule, _)| selects(rule, times(rule)));
        selected.map(|(_, copy)| copy.peer.clone()).collect()
    }
}

/// One request to restore from an external target.
pub(super) struct CopyPull<'a> {
    pub site: &'a Site,
    pub peer: &'a str,
    pub show: &'a watch::Sender<ContentsReport>,
}

/// What one bucket has added to the report's progress: fetched versions and bytes, and pending versions and bytes.
type Share = [u64; 4];

impl CopyPull<'_> {
    /// Restores all buckets that have a copy at the target, or only one. The report has the errors of single buckets.
    pub async fn run(&self, only: Option<&str>) -> anyhow::Result<()> {
        let (set, peer) = (self.site.links.applied(), self.peer);
        ensure!(
            self.site.comparer.store.external().is_none(),
            "only a site on the bundled store can be restored from {peer}"
        );
        let mut copies = Vec::from_iter(pull::copies(&set, &self.site.name));
        copies.retain(|(rule, copy)| copy.peer == peer && only.is_none_or(|only| only == rule.bucket));
        ensure!(
            !copies.is_empty(),
            "no rule copies {} to {peer}; add the ReplicationRule that wrote the copy, because it says where the copy is",
            only.map_or("a bucket".to_owned(), |bucket| format!("bucket {bucket}"))
        );

        let mut by_bucket = BTreeMap::<&str, Vec<(&Rule, &Destination)>>::new();
        copies.into_iter().for_each(|(rule, copy)| by_bucket.entry(&rule.bucket).or_default().push((rule, copy)));
        self.show.send_modify(|report| report.buckets = by_bucket.len());
        let restores = Vec::from_iter(by_bucket.into_values().map(|copies| self.bucket(copies).boxed()));
        stream::iter(restores).buffer_unordered(BUCKETS_AT_ONCE).collect::<()>().await;
        Ok(())
    }

    /// Restores the copies of one bucket in turn, because the keys of its rules may overlap.
    async fn bucket(&self, copies: Vec<(&Rule, &Destination)>) {
        for (rule, copy) in copies {
            if let Err(error) = self.restore_copy(rule, copy).await {
                self.show.send_modify(|report| report.errors.push(format!("bucket {}: {error:#}", rule.bucket)));
            }
        }
        self.show.send_modify(|report| report.finished_buckets += 1);
    }

    async fn restore_copy(&self, rule: &Rule, copy: &Destination) -> anyhow::Result<()> {
        let (site, refill) = (self.site, &self.site.comparer.refill);
        let target = site.links.applied().foreign.get(self.peer).cloned().context("the Peer was removed")?;
        let has_lock = site.copies.check(&target, &copy.bucket, &rule.filter.prefix).await?;

        // From here on, the site is degraded until a restore is complete, even if this process is killed.
        let [begun, complete] = restore_journal_keys(rule);
        let earlier = [refill.last_loss().load(Ordering::Relaxed), refill.fetched_after(&complete) + 1];
        let since = earlier.into_iter().fold(site.comparer.clock.now_millis(), u64::max);
        let since = since.max(refill.fetched_after(&begun));
        refill.set_fetched(&begun, since).await;
        ensure!(refill.fetched_after(&begun) >= since, "cannot write to the journal; see: isthmus status");
        site.await_gap(&rule.bucket, since, true).await;
        self.create_bucket(&rule.bucket, has_lock && rule.replicate.object_lock).await?;

        let running = site.copies.start(rule, copy);
        let result = self.import(&rule.bucket, &running.link).await;
        if result.is_ok() {
            refill.set_fetched(&complete, since).await;
            site.await_gap(&rule.bucket, since, false).await;
        }

        // The next restore must get a link of its own. This one cleans up in the background.
        let link = running.link.clone();
        drop(running);
        let deadline = Instant::now() + END_MAX;
        while site.links.watch(&link).is_some() && Instant::now() < deadline {
            sleep(POLL / 10).await;
        }
        result
    }

    async fn create_bucket(&self, name: &str, has_lock: bool) -> anyhow::Result<()> {
        let store = &self.site.comparer.store;
        match store.bucket(name).await {
            Ok(bucket) if has_lock && !bucket.object_lock => bail!(
                "the copy has Object Lock, so retention and legal holds would be lost; enable Object Lock on the bucket, or \
                 set replicate.objectLock: Disabled in the rule"
            ),
            Ok(bucket) if bucket.versioned => Ok(()),
            Ok(_) | Err(store::Error::NoSuchBucket(_)) => Ok(store.keep_versions(name, has_lock).await?),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits for the import, and fails unless the bucket then has every version of the copy.
    async fn import(&self, bucket: &str, link: &LinkName) -> anyhow::Result<()> {
        let mut share = Share::default();
        let import = self.wait(link, &mut share).await?;
        let concluded = import.conclude().boxed().await;
        let (versions, bytes) = import.copied();
        self.show_progress(&mut share, [versions, bytes, 0, 0]);
        let (proof, failures) = concluded.context("cannot compare it with the copy")?;

        let notes = notes(&proof, import.suspects().count);
        let reasons = BTreeMap::from_iter(failures.into_iter().map(|(key, error)| (key, error.to_string())));
        let unrestored = Vec::from_iter(proof.differences.into_iter().map(|it| Unrestored {
            bucket: bucket.into(),
            version_id: it.version_id.to_string(),
            reason: reasons.get(&it.key).cloned().unwrap_or(it.what),
            key: it.key,
        }));
        let first = unrestored.first().map(|it| it.reason.clone());
        self.show.send_modify(|report| {
            report.objects += proof.versions;
            report.notes.extend(notes.iter().map(|note| format!("bucket {bucket}: {note}")));
            report.unrestored.extend(unrestored);
        });
        match first {
            Some(reason) => bail!("{} not restored; the first: {reason}", count(proof.count, "version")),
            None => Ok(()),
        }
    }

    /// Shows the import's progress until it has tried every version.
    async fn wait(&self, link: &LinkName, share: &mut Share) -> anyhow::Result<Import> {
        let mut ran_at = Instant::now();
        loop {
            let obstacle = match self.site.links.import(link).zip(self.site.links.report(link)) {
                Some((import, report)) => {
                    let (versions, bytes) = import.copied();
                    let pending = [report.backlog_versions, report.backlog_bytes].map(Option::unwrap_or_default);
                    self.show_progress(share, [versions, bytes, pending[0], pending[1]]);
                    if import.has_settled() {
                        return Ok(import);
                    }
                    import.listing_error().or_else(|| obstacle(report))
                }
                None => Some("its rule or Peer is no longer active; see: isthmus status".to_owned()),
            };
            match obstacle {
                Some(why) if ran_at.elapsed() > OBSTACLE_MAX => bail!(why),
                Some(_) => {}
                None => ran_at = Instant::now(),
            }
            sleep(POLL).await;
        }
    }

    fn show_progress(&self, share: &mut Share, now: Share) {
        let before = std::mem::replace(share, now);
        self.show.send_modify(|it| {
            let totals =
                [&mut it.fetched_versions, &mut it.fetched_bytes, &mut it.pending_versions, &mut it.pending_bytes];
            for (index, total) in totals.into_iter().enumerate() {
                *total = *total + now[index] - before[index];
            }
        });
    }
}

/// Returns why an import is not copying at present, or `None` if it is.
fn obstacle(report: LinkReport) -> Option<String> {
    if matches!(report.state(), LinkState::Live | LinkState::CatchingUp) {
        return None;
    }
    Some(
        report
            .last_error
            .unwrap_or_else(|| format!("the import is in the state {:?}; see: isthmus status", report.state)),
    )
}

/// Returns the caveats for a restore's report: what may be missing even though the comparison found no difference.
fn notes(proof: &Proof, hiding_keys: u64) -> Vec<String> {
    let mut notes = Vec::new();
    if proof.versions == 0 && proof.count == 0 {
        notes.push("the copy is empty".to_owned());
    }
    if proof.excluded > 0 {
        notes.push(format!("{} left out that this site has permanently deleted", count(proof.excluded, "version")));
    }
    if hiding_keys > 0 {
        notes.push(format!(
            "MinIO does not list a key such as a/b while it has the key a, so such keys are not restored; {} could be such a \
             directory; search its drives as the migration guide describes",
            count(hiding_keys, "key")
        ));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_copies_of_the_same_keys_stand_for_each_other() {
        let whole = |name: &str| Rule::mirror(name.into(), name.into(), "fra", "photos", name);
        let tagged = |name: &str| {
            let mut rule = whole(name);
            rule.filter.tags.insert("team".into(), name.into());
            rule
        };
        assert_eq!(restore_journal_keys(&whole("azure")), restore_journal_keys(&whole("google")));
        assert_ne!(restore_journal_keys(&tagged("azure")), restore_journal_keys(&whole("google")));
        assert_ne!(restore_journal_keys(&tagged("azure")), restore_journal_keys(&tagged("google")));

        let complete_after = |restored: Rule, asked: Rule| {
            let marks = restore_journal_keys(&restored);
            restore_times(&asked, |mark| if marks.iter().any(|it| it == mark) { 7 } else { 0 })[1]
        };
        assert_eq!(complete_after(whole("google"), tagged("azure")), 7);
        assert_eq!(complete_after(tagged("azure"), whole("google")), 0);
    }
}
