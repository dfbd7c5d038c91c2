//! Lists late writes page by page, and carries out an operator's decisions on them.
use super::key::{LateKey, reads_alike};
use super::search::{Candidate, KEYS_AT_ONCE, Search, decode_cursor};
use super::{Case, Late, Purpose, write_again};
use crate::error::AdminError;
use crate::state::outages::hides_late_writes;
use futures::future::try_join_all;
use isthmus_backend::{Cursor, Error};
use isthmus_report::failover::{LateAction, LateState, LateWrite, LateWrites};
use std::collections::BTreeSet;
use std::time::Duration;
use storage_model::version::Version;
use storage_object::copies::Restored;
use storage_object::site_roles::{Group, Incident, Incidents, Role, Selection};
use tokio::time::{Instant, timeout};

/// A page ends once it has this many writes, or has taken this long.
const PAGE_WRITES: usize = 256;
const PAGE_TIME: Duration = Duration::from_secs(3);

/// Selects a page of late writes.
pub struct Query<'a> {
    pub group: &'a str,
    /// Only this lost site, by its ID or its Peer.
    pub site: Option<&'a str>,
    pub selection: Option<Selection>,
    pub after: Option<&'a str>,
}

/// A decision on the selected late writes.
#[derive(Clone, Copy)]
pub struct Review {
    pub action: LateAction,
    pub is_dry_run: bool,
}

/// Where the next page begins.
struct Position {
    /// When the first page was requested.
    began: u64,
    forced_at: u64,
    site: String,
    bucket: String,
    /// Where the search of the bucket's change feed continues, or `None` before it has begun.
    cursor: Option<Cursor>,
}

impl Position {
    fn encode(&self) -> String {
        let Position { began, forced_at, site, bucket, cursor } = self;
        format!("{began}/{forced_at}/{bucket}/{}/{site}", hex::encode(cursor.clone().unwrap_or_default().0))
    }

    fn decode(text: &str) -> Result<Position, AdminError> {
        let invalid = || AdminError::Invalid("invalid position: pass the one that the previous page returned".into());
        let parts = Vec::from_iter(text.splitn(5, '/'));
        let &[began, forced_at, bucket, cursor, site] = parts.as_slice() else { return Err(invalid()) };
        Ok(Position {
            began: began.parse().map_err(|_| invalid())?,
            forced_at: forced_at.parse().map_err(|_| invalid())?,
            site: site.into(),
            bucket: bucket.into(),
            cursor: decode_cursor(cursor),
        })
    }

    /// Returns the sort key of this position, in the order in which incidents and their buckets are searched.
    fn place(&self) -> (u64, &str, &str) {
        (self.forced_at, &self.site, &self.bucket)
    }
}

/// The work of a request on one incident in one bucket.
struct Task<'a> {
    late: &'a Late,
    case: Case<'a>,
    bucket: &'a str,
    /// The decision to apply, or `None` if the late writes are only listed.
    review: Option<Review>,
    /// Whether a list includes the late writes that took effect by themselves.
    lists_those_in_effect: bool,
}

impl Late {
    /// Lists a page of the pending late writes, and of those that the last loss of each site has made current.
    pub async fn list(&self, query: Query<'_>) -> Result<LateWrites, AdminError> {
        let (own, incidents) = self.read(&query).await?;
        let unforced = self.unforced(query.group);
        let cases = self.all_cases(&query, &own, &incidents, &unforced);
        self.page(&query, &cases, None).await
    }

    /// Applies a decision to a page of late writes, and returns them in their new state.
    pub async fn review(&self, query: Query<'_>, review: Review) -> Result<LateWrites, AdminError> {
        let named = query.selection.as_ref();
        let selection = named.ok_or_else(|| AdminError::Invalid("name a bucket, or BUCKET/PREFIX".into()))?;
        let (own, mut incidents) = self.read(&query).await?;
        let unforced = self.unforced(query.group);
        if !unforced.all.iter().any(|incident| incident.covered_buckets.contains(&selection.bucket)) {
            self.check_selection(&query, &own, &incidents, selection).await?;
        }
        check_role(&own, review.action)?;

        if review.action == LateAction::Undo {
            incidents = self.begin_undo(&query, &own, &incidents, selection, review).await?;
        }
        let mut cases = self.all_cases(&query, &own, &incidents, &unforced);
        cases.retain(|case| !case.incident.is_closed);
        let cases = reviewable(cases, review.action, &selection.bucket)?;

        let page = self.page(&query, &cases, Some(review)).await;
        if review.is_dry_run {
            return page;
        }

        // A dismissal applies after the last page, which would otherwise be empty. One that matches nothing is not worth saving,
        // except that of a whole bucket, which also removes the bucket from the count.
        let is_last = page.as_ref().is_ok_and(|page| page.next.is_none());
        let has_matched = query.after.is_some() || page.as_ref().is_ok_and(|page| !page.writes.is_empty());
        let is_worth_saving = has_matched || selection.is_whole_bucket();
        let dismisses = review.action == LateAction::Dismiss && is_last && is_worth_saving;

        // Even a page that failed may have settled some keys, so the count is due in any case.
        for &case in &cases {
            if dismisses {
                self.amend(case, |incident| _ = incident.dismissed.insert(selection.clone())).await?;
            }
            self.schedule.hurry(case);
        }

        // The status should be current when the command ends. A count that takes longer or fails is repeated in the background.
        if is_last {
            _ = timeout(PAGE_TIME, Box::pin(self.count(query.group))).await;
            _ = timeout(PAGE_TIME, Box::pin(self.count_unforced())).await;
        }
        page
    }

    async fn read(&self, query: &Query<'_>) -> Result<(Group, Incidents), AdminError> {
        if query.selection.as_ref().is_some_and(|it| it.is_exact && it.prefix.is_empty()) {
            return Err(AdminError::Invalid("an exact target must name a key, as in BUCKET/KEY".into()));
        }
        let unforced = self.unforced(query.group);
        let own = match self.groups.current(query.group).await {
            Err(AdminError::NotFound(_)) if !unforced.all.is_empty() => self.unsent.implicit_group(),
            declared => declared?,
        };
        let incidents = self.groups.incidents(query.group);
        if self.all_cases(query, &own, &incidents, &unforced).is_empty() {
            let scope =
                query.site.map_or_else(|| format!("in group {}", query.group), |site| format!("without {site}"));
            return Err(AdminError::NotFound(format!("no failover was forced {scope}")));
        }
        Ok((own, incidents))
    }

    /// Lists the incidents that a query selects. The oldest comes first, so that the newest late write of a key ends up on top.
    fn cases<'a>(&self, query: &Query<'a>, own: &'a Group, incidents: &'a Incidents) -> Vec<Case<'a>> {
        let site = query.site.map(|name| self.groups.site_id(name));
        let selected = incidents.all.iter().filter(|incident| site.as_ref().is_none_or(|site| *site == incident.site));
        selected.map(|incident| Case { group: query.group, own, incidents, incident }).collect()
    }

    /// Lists the forced and the unforced incidents that a query selects, in the order of their pages.
    fn all_cases<'a>(
        &self,
        query: &Query<'a>,
        own: &'a Group,
        forced: &'a Incidents,
        unforced: &'a Incidents,
    ) -> Vec<Case<'a>> {
        let mut cases = self.cases(query, own, forced);
        cases.extend(self.cases(query, own, unforced));
        cases.sort_by_key(|case| (case.incident.forced_at, sites_of(case.incident)));
        cases
    }

    async fn check_selection(
        &self,
        query: &Query<'_>,
        own: &Group,
        incidents: &Incidents,
        Selection { bucket, .. }: &Selection,
    ) -> Result<(), AdminError> {
        // The count of a bucket that this site lacks can still be dismissed.
        if incidents.open().flat_map(|it| &it.tally).any(|tally| tally.buckets.contains_key(bucket)) {
            return Ok(());
        }
        self.store().bucket(bucket).await?;
        if !own.buckets().contains(bucket) {
            return Err(AdminError::Conflict(format!("bucket {bucket} is not in failover group {}", query.group)));
        }
        Ok(())
    }

    /// Returns the incidents with the bucket marked as undone. That is saved before any key is hidden, so that the keys are
    /// counted as pending, and so that what the lost site still sends is covered even without a recovery window.
    async fn begin_undo(
        &self,
        query: &Query<'_>,
        own: &Group,
        incidents: &Incidents,
        selection: &Selection,
        review: Review,
    ) -> Result<Incidents, AdminError> {
        let bucket = &selection.bucket;
        if !selection.is_whole_bucket() {
            return Err(AdminError::Invalid(format!("only a whole bucket can be undone; name {bucket} alone")));
        }

        let mut cases = self.cases(query, own, incidents);
        cases.retain(|case| case.is_awaited() && self.complete_until(case.incident, bucket).is_some());
        if cases.is_empty() {
            return Err(AdminError::Conflict(format!(
                "bucket {bucket} cannot be undone: no lost site is still away, or the bucket was never known to be complete"
            )));
        }

        let mut marked = incidents.clone();
        for case in cases {
            let mut incident = case.incident.clone();
            incident.undone.insert(bucket.clone());
            marked.merge(&Incidents { all: vec![incident], ..Default::default() });
        }
        if !review.is_dry_run {
            self.groups.add_incidents(query.group, &marked).await?;
        }
        Ok(marked)
    }

    /// Returns the time before which a bucket has every write of the lost site.
    fn complete_until(&self, incident: &Incident, bucket: &str) -> Option<u64> {
        self.received.until(&incident.site, |name| name == bucket)
    }

    async fn page(
        &self,
        query: &Query<'_>,
        cases: &[Case<'_>],
        review: Option<Review>,
    ) -> Result<LateWrites, AdminError> {
        let after = query.after.map(Position::decode).transpose()?;
        let began = after.as_ref().map_or_else(|| self.groups.clock.now_millis(), |after| after.began);

        let mut page = Page { writes: Vec::new(), deadline: Instant::now() + PAGE_TIME };
        for &case in cases {
            let mut buckets = self.buckets_of(case).await?;
            buckets.retain(|bucket| query.selection.as_ref().is_none_or(|selection| selection.bucket == *bucket));
            for bucket in &buckets {
                let (forced_at, site) = (case.incident.forced_at, sites_of(case.incident));
                let mut position = Position { began, forced_at, site, bucket: bucket.clone(), cursor: None };
                match &after {
                    Some(after) if position.place() < after.place() => continue,
                    Some(after) if position.place() == after.place() => position.cursor.clone_from(&after.cursor),
                    _ => {}
                }

                let task = Task::new(self, case, bucket, review).await?;
                let filled = Box::pin(task.fill(&mut page, query.selection.as_ref(), &mut position)).await?;
                if filled == Filled::PageFull {
                    return Ok(LateWrites { writes: page.writes, next: Some(position.encode()) });
                }
            }
        }
        Ok(LateWrites { writes: page.writes, next: None })
    }
}

/// Names an incident among those of the same time. Several sites can have covered the deletes from before one start.
fn sites_of(incident: &Incident) -> String {
    match &incident.covered_by {
        Some(covering) => format!("{}/{covering}", incident.site),
        None => incident.site.clone(),
    }
}

struct Page {
    writes: Vec<LateWrite>,
    deadline: Instant,
}

impl Page {
    fn is_full(&self) -> bool {
        self.writes.len() >= PAGE_WRITES || Instant::now() >= self.deadline
    }
}

/// Why a task has stopped adding to a page.
#[derive(PartialEq, Eq)]
enum Filled {
    /// The bucket has no more late writes of the incident.
    BucketDone,
    PageFull,
}

/// Checks that this site may decide on late writes. A standby may not, because only an active site knows for certain
/// which keys clients have changed.
fn check_role(own: &Group, action: LateAction) -> Result<(), AdminError> {
    let why = match &own.term.active {
        Some(active) if *active != own.site => format!("this site is a standby; repeat the command at {active}"),
        _ if own.role(0) != Role::Active || own.is_reconciling() => {
            "this site takes no writes at the moment; see `isthmus failover status`".into()
        }
        None if action == LateAction::Undo => "an undo needs a single active site, but all sites accept writes".into(),
        _ => return Ok(()),
    };
    Err(AdminError::Conflict(why))
}

/// Returns the open incidents to which an action applies, or says why it must wait.
fn reviewable<'a>(mut cases: Vec<Case<'a>>, action: LateAction, bucket: &str) -> Result<Vec<Case<'a>>, AdminError> {
    let awaited = cases.iter().find(|case| case.is_awaited()).map(|case| case.incident.site.clone());
    cases.retain(|case| match action {
        LateAction::Undo => case.is_awaited() && case.incident.undone.contains(bucket),
        // A dismissal would also apply to the writes that nobody has seen yet.
        LateAction::Dismiss => !case.is_awaited(),
        // The site may never return, so what has arrived can be accepted.
        LateAction::Accept | LateAction::Overwrite => {
            !case.is_awaited() || case.incident.pending() > 0 || case.incident.undone.contains(bucket)
        }
    });
    match awaited {
        Some(site) if cases.is_empty() => Err(AdminError::Conflict(format!(
            "{site} has not delivered all its late writes yet; wait for it, or remove it from the group if it is gone permanently"
        ))),
        _ => Ok(cases),
    }
}

impl<'a> Task<'a> {
    async fn new(late: &'a Late, case: Case<'a>, bucket: &'a str, review: Option<Review>) -> Result<Self, Error> {
        // Where late writes are covered, a write that took effect had arrived in time.
        let Case { incidents, incident, .. } = case;
        let is_last_of_site = incidents.all.iter().rfind(|it| it.site == incident.site) == Some(incident);
        let lists_those_in_effect = review.is_none()
            && is_last_of_site
            && !incident.is_unforced()
            && (incident.is_shared || !Box::pin(hides_late_writes(late.store(), Some(incident), bucket)).await?);
        Ok(Task { late, case, bucket, review, lists_those_in_effect })
    }

    /// Adds the bucket's late writes to a page. If the page gets full, it moves `position` to the rest.
    async fn fill(
        &self,
        page: &mut Page,
        selection: Option<&Selection>,
        position: &mut Position,
    ) -> Result<Filled, Error> {
        let Task { late, case, bucket, .. } = *self;
        if !case.incident.may_have_pending(bucket) && !self.lists_those_in_effect {
            return Ok(Filled::BucketDone);
        }

        // One key needs no search.
        if let Some(Selection { prefix: key, .. }) = selection.filter(|selection| selection.is_exact) {
            page.writes.extend(self.visit(&Candidate::read(late.store(), bucket, key).await?).await?);
            return Ok(Filled::BucketDone);
        }
        if page.is_full() {
            return Ok(Filled::PageFull);
        }

        let mut search = match position.cursor.take() {
            Some(cursor) => Search::resume(late, case, bucket, position.began, Some(cursor)),
            None => Search::begin(late, case, bucket, position.began).await?,
        };
        let mut visited = BTreeSet::<String>::new();
        while let Some(candidates) =
            search.next(|key| !visited.contains(key) && selection.is_none_or(|it| it.has(bucket, key))).await?
        {
            for some in candidates.chunks(KEYS_AT_ONCE) {
                let visits = Vec::from_iter(some.iter().map(|candidate| self.visit(candidate)));
                page.writes.extend(try_join_all(visits).await?.into_iter().flatten());
            }
            visited.extend(candidates.into_iter().map(|candidate| candidate.key));

            // A search without a cursor has had to start over, and a new one would start where that failed.
            if page.is_full() && search.cursor.is_some() {
                position.cursor = search.cursor;
                return Ok(Filled::PageFull);
            }
        }
        Ok(Filled::BucketDone)
    }

    /// Lists or decides one key. Returns `None` if the request does not concern it.
    async fn visit(&self, candidate: &Candidate) -> Result<Option<LateWrite>, Error> {
        let incident = self.case.incident;
        let key = candidate.key.as_str();
        let Some(found) = candidate.history(self.case).late_key() else { return Ok(None) };
        let is_pending = found.state == LateState::Pending
            && incident.may_have_pending(self.bucket)
            && !incident.is_dismissed(self.bucket, key);

        let mut write = describe(&incident.site, self.bucket, &found);
        let Some(Review { action, is_dry_run }) = self.review else {
            let is_listed = is_pending || (found.state == LateState::InEffect && self.lists_those_in_effect);
            return Ok(is_listed.then_some(write));
        };

        // The new version must sort above the late write, and count as following the incident.
        let after_millis = incident.returned_at.unwrap_or(0).max(incident.forced_at).max(found.written_at);
        let (wanted, purpose, state) = match action {
            LateAction::Undo => {
                let Some(since) = self.late.complete_until(incident, self.bucket) else { return Ok(None) };
                let earlier = candidate.history(self.case).state_before(since).cloned();

                // An undo hides what arrived after the bucket was last complete, if clients read something else because of it.
                let arrived_out_of_order = found.state == LateState::InEffect && found.written_at >= since;
                let has_effect = !reads_alike(earlier.as_ref(), found.wanted.as_ref());
                if !arrived_out_of_order || !has_effect {
                    return Ok(None);
                }
                (earlier, Purpose::Cover { after_millis }, LateState::Pending)
            }
            _ if !is_pending => return Ok(None),
            LateAction::Dismiss => return Ok(Some(LateWrite { state: LateState::Dismissed, ..write })),
            LateAction::Accept | LateAction::Overwrite => {
                (found.wanted.clone(), Purpose::Accept { after_millis }, LateState::Accepted)
            }
        };

        // What a client has written since the failover is newer than the late write, so it stays unless the operator insists.
        if found.is_changed && action != LateAction::Overwrite {
            return Ok(Some(write));
        }
        if is_dry_run {
            return Ok(Some(LateWrite { state, ..write }));
        }

        let current = found.current.as_ref();
        match Box::pin(write_again(self.late.store(), (self.bucket, key), current, wanted.as_ref(), purpose)).await {
            Ok(Restored::Written) => {
                write.state = state;
                write.is_latest = false;
            }
            Ok(Restored::Changed) => write.is_changed = true,
            Ok(Restored::SourceGone) => write.error = Some("this site no longer has the version".into()),
            // These would fail the other keys too.
            Err(error @ (Error::Unavailable(_) | Error::Replication(_) | Error::Full | Error::QuotaReached(_))) => {
                return Err(error);
            }
            Err(error) => write.error = Some(error.to_string()),
        }
        Ok(Some(write))
    }
}

fn describe(site: &str, bucket: &str, found: &LateKey) -> LateWrite {
    let version = found.wanted.as_ref().unwrap_or(&found.last_changed);
    LateWrite {
        site: site.into(),
        bucket: bucket.into(),
        key: version.key.clone(),
        version_id: version.id.to_string(),
        written_at: found.written_at,
        is_delete: found.wanted.as_ref().is_none_or(Version::is_delete_marker),
        is_latest: found.current.as_ref().is_some_and(|current| current.id == version.id),
        state: found.state,
        is_changed: found.is_changed,
        error: None,
    }
}
