//! Implements the CLI commands that control or inspect links, independently of HTTP. Names are resolved against the
//! active resources, and the error for an unknown name lists the valid ones.
use crate::error::AdminError;
use crate::monitoring::link_status::LinkStatus;
use crate::operations::migration::Migrations;
use crate::outbound::run::question::LinkQuestion;
use crate::outbound::send::far_end::FarEnd;
use crate::state::names::{check_peer, existing};
use crate::state::outages::Outages;
use crate::state::suspensions::Subject;
use futures::future::join_all;
use isthmus_journal::{Conflict, Journal};
use isthmus_link::{ROWS_MAX, RetryRequest, Row, RowState};
use isthmus_report::LinkReport;
use isthmus_report::answer::{ConflictReport, RowReport, VersionMark};
use isthmus_rule::plan::LinkName;
use isthmus_rule::{Destination, Direction, Resources, Rule};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_model::version::VersionId;

fn not_pushed_here() -> AdminError {
    AdminError::Unavailable("this process does not currently own any matching link; see isthmus status".into())
}

/// One link, with the rule that defines it.
struct NamedLink {
    name: LinkName,
    rule: Rule,
}

/// Whether a link has no failed version. Commands for all links skip it, because a question would wake it.
fn is_drained(link: &LinkReport) -> bool {
    link.is_pushed_here() && link.backlog_versions == Some(0) && link.retry_versions + link.parked_versions == 0
}

impl NamedLink {
    /// Returns the names of the link's rule and peer.
    fn key(&self) -> (String, String) {
        (self.rule.name.clone(), self.name.peer.clone())
    }

    /// Converts one of the link's retry rows into a report, which names the rule and the peer.
    fn row_report(&self, row: Row) -> RowReport {
        RowReport {
            rule: self.rule.name.clone(),
            bucket: self.rule.bucket.clone(),
            peer: self.name.peer.clone(),
            key: row.key,
            version_id: row.version_id.to_string(),
            is_parked: row.state == RowState::Parked,
            pending_since: row.pending_since,
            bytes: row.bytes,
            attempts: row.attempts,
            next_attempt: (row.state == RowState::Pending).then_some(row.next_attempt),
            reason: row.last_error,
        }
    }
}

/// Executes the commands that control or inspect links.
pub struct Commands {
    pub(crate) journal: Arc<dyn Journal>,
    pub(crate) migrations: Arc<Migrations>,
    pub(crate) status: LinkStatus,
    pub(crate) outages: Arc<Outages>,
}

impl Commands {
    /// Suspends the links of a rule, of a peer, or of a rule to one peer. In-flight versions still arrive, and the
    /// suspension survives restarts.
    ///
    /// # Errors
    /// Returns [`AdminError`], in which case nothing was suspended.
    pub async fn suspend(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<LinkReport>, AdminError> {
        let (subject, named) = self.subject(rule, peer)?;
        self.status.suspensions.suspend(subject, self.status.clock.now_millis()).await?;
        Ok(self.reports(&named))
    }

    /// Resumes links paused by [`Commands::suspend`]. A link that is suspended in a resource's spec stays suspended, and
    /// the response says so.
    ///
    /// # Errors
    /// [`AdminError`]; calling again is safe.
    pub async fn resume(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<LinkReport>, AdminError> {
        let (subject, named) = self.subject(rule, peer)?;
        self.status.suspensions.resume(&subject).await?;
        Ok(self.reports(&named))
    }

    /// Immediately retries the failed versions of a rule, or of all rules with `None`. Returns their number.
    ///
    /// # Errors
    /// [`AdminError`]: there is no such rule, or this process owns none of its links.
    pub async fn retry(&self, rule: Option<&str>, which: RetryRequest) -> Result<usize, AdminError> {
        let mut counts = Vec::new();
        let named = self.named(rule, None)?;
        let drained = self.links_where(|link| rule.is_none() && is_drained(link));
        for link in &named {
            if let Some((Some(FarEnd::S3(end)), _)) = self.status.links.destination(&link.name)
                && end.target.is_mirror()
                && !drained.contains(&link.key())
            {
                let parked = self.status.links.ask(&link.name, |reply| LinkQuestion::Parked(ROWS_MAX, reply)).await;
                end.allow_replacing(parked.iter().flatten().filter(|row| which.matches(row)));
            }
            let retry = self.status.links.ask(&link.name, |reply| LinkQuestion::Retry(which.clone(), reply));
            counts.extend(if drained.contains(&link.key()) { Some(0) } else { retry.await });
        }
        if counts.is_empty() && !named.is_empty() { Err(not_pushed_here()) } else { Ok(counts.into_iter().sum()) }
    }

    /// Lets the later changes of an ordered rule overtake some versions. Returns their number.
    ///
    /// # Errors
    /// [`AdminError`]: there is no such rule, or this process owns none of its links.
    pub async fn skip(&self, rule: &str, peer: Option<&str>, which: RetryRequest) -> Result<usize, AdminError> {
        if which.key.is_none() && which.version_id.is_some() {
            return Err(AdminError::Invalid("specify the key of that version too".into()));
        }
        let mut counts = Vec::new();
        for link in self.named(Some(rule), peer)? {
            let route = self.status.links.watch(&link.name).and_then(|it| it.route.borrow().clone());
            let Some(route) = route else { continue };
            let is_ordered = link.rule.orders_to(&link.name.peer);
            counts.extend(if is_ordered { route.limits.order.skip(which.clone()).await } else { Some(0) });
        }
        if counts.is_empty() { Err(not_pushed_here()) } else { Ok(counts.into_iter().sum()) }
    }

    /// Lets a migration delete the versions from its copy that have vanished from the old store. Returns their number.
    ///
    /// # Errors
    /// [`AdminError`]: there is no such migration, or this process does not own its link.
    pub fn release(&self, rule: &str) -> Result<u64, AdminError> {
        let named = self.named(Some(rule), None)?;
        let Some(link) = named.iter().find(|link| link.rule.direction == Direction::Mirror) else {
            let advice = format!("if it is suspended, run: isthmus rule resume {rule}");
            return Err(AdminError::Invalid(format!(
                "rule {rule} is not a migration, and has nothing to release; {advice}"
            )));
        };

        let is_owned = self.status.links.watch(&link.name).is_some_and(|watch| watch.route.borrow().is_some());
        match self.status.links.import(&link.name) {
            Some(import) if is_owned => Ok(import.release_vanished()),
            _ => Err(not_pushed_here()),
        }
    }

    /// Lists up to `limit` failed versions per link, parked ones first.
    pub async fn rows(&self, limit: usize) -> Vec<RowReport> {
        let mut all = Vec::new();
        let Ok(mut named) = self.named(None, None) else { return all };
        let without_rows = self.links_where(|link| is_drained(link) || link.is_standby());
        named.retain(|link| !without_rows.contains(&link.key()));
        for link in named {
            let rows = self.status.links.ask(&link.name, |tell| LinkQuestion::Rows(limit.min(ROWS_MAX), tell)).await;
            all.extend(rows.unwrap_or_default().into_iter().map(|row| link.row_report(row)));
        }
        all.sort_by_key(|row| !row.is_parked);
        all
    }

    /// Lists up to `limit` of the newest parked versions on this process's links, querying at most `limit` links.
    pub async fn parked(&self, limit: usize) -> Vec<RowReport> {
        let Ok(named) = self.named(None, None) else { return Vec::new() };
        let with_parked = self.links_where(|link| link.parked_versions > 0);
        let links = named.iter().filter(|link| with_parked.contains(&link.key())).take(limit);
        let reports = links.map(|link| async move {
            let rows =
                self.status.links.ask(&link.name, |tell| LinkQuestion::Parked(limit, tell)).await.unwrap_or_default();
            rows.into_iter().map(|row| link.row_report(row)).collect::<Vec<_>>()
        });
        let mut all: Vec<_> = join_all(reports).await.into_iter().flatten().collect();
        all.sort_by_key(|row| Reverse(row.pending_since));
        all.truncate(limit);
        all
    }

    /// Lists this site's most recent write conflicts, as recorded in the journal.
    ///
    /// # Errors
    /// [`AdminError::Unavailable`] when the journal cannot be read.
    pub async fn conflict_pairs(&self, limit: usize) -> Result<Vec<Conflict>, AdminError> {
        let mut pairs = Vec::new();
        for pair in self.journal.conflicts(limit).await? {
            if !self.is_late_write(&pair).await {
                pairs.push(pair);
            }
        }
        Ok(pairs)
    }

    /// Whether a recorded conflict is really a late write, which release 0.3 recorded as one.
    async fn is_late_write(&self, Conflict { bucket, key, later, earlier, .. }: &Conflict) -> bool {
        if !self.outages.has_incidents(bucket) {
            return false;
        }
        let mut births = Vec::new();
        for id in [later.parse::<VersionId>(), earlier.parse()].into_iter().flatten() {
            let version = self.status.store.stat(bucket, key, id).await.ok().flatten();
            births.extend(version.and_then(|version| version.birth));
        }
        matches!(births.as_slice(), [later, earlier] if self.outages.explains(bucket, later, earlier))
    }

    /// Lists this site's most recent write conflicts, each with the current state of its two versions.
    ///
    /// # Errors
    /// [`AdminError::Unavailable`] when the journal cannot be read.
    pub async fn conflicts(&self, limit: usize) -> Result<Vec<ConflictReport>, AdminError> {
        let mut all = Vec::new();
        for pair in self.conflict_pairs(limit).await? {
            let later = self.mark(&pair.bucket, &pair.key, pair.later).await;
            let earlier = self.mark(&pair.bucket, &pair.key, pair.earlier).await;
            let seen_millis = pair.seen_millis;
            all.push(ConflictReport { later, earlier, bucket: pair.bucket, key: pair.key, seen_millis });
        }
        Ok(all)
    }

    /// Returns the state of one version in the local store, which is unknown if the store does not answer.
    async fn mark(&self, bucket: &str, key: &str, version_id: String) -> VersionMark {
        let version = match version_id.parse::<VersionId>() {
            Ok(id) => self.status.store.stat(bucket, key, id).await.ok().flatten(),
            Err(_) => None,
        };
        let birth = version.as_ref().and_then(|v| v.birth.as_ref());
        let origin = birth.map(|b| b.order.origin.as_str().to_string());
        let is_purged = version.as_ref().map(|v| v.purged().is_some());
        let is_conditional = birth.is_some_and(|b| b.is_conditional());
        VersionMark { origin, born_millis: birth.map(|b| b.order.hlc.millis()), is_purged, is_conditional, version_id }
    }

    fn subject(&self, rule: Option<&str>, peer: Option<&str>) -> Result<(Subject, Vec<NamedLink>), AdminError> {
        let named = self.named(rule, peer)?;
        let subject = match (rule, peer) {
            (None, None) => return Err(AdminError::Invalid("specify a rule, a peer, or both".into())),
            (None, Some(peer)) => Subject::Peer(peer.into()),
            (Some(rule), peer) => {
                let uid = self.documents().rules.get(rule).map(|r| r.uid.clone()).unwrap_or_default();
                peer.map_or(Subject::Rule(uid.clone()), |peer| Subject::Link(uid, peer.into()))
            }
        };
        Ok((subject, named))
    }

    fn documents(&self) -> Resources {
        let mut set = self.status.rules.borrow().clone();
        self.migrations.lay_over(&mut set);
        set
    }

    /// Finds the active links that match a rule name and a peer name. `None` matches every rule or every peer.
    fn named(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<NamedLink>, AdminError> {
        let set = self.documents();
        let own_rules = || set.rules.values().filter(|r| r.site == self.status.site).map(|r| &r.name).collect();
        if let Some(rule) = rule.filter(|name| set.rules.get(*name).is_none_or(|r| r.site != self.status.site)) {
            return Err(AdminError::NotFound(format!("rule {rule} not found; {}", existing(own_rules()))));
        }
        if let Some(peer) = peer {
            check_peer(&set, peer)?;
        }
        let is_meant = |(r, d): &(&Rule, &Destination)| {
            rule.is_none_or(|name| r.name == name) && peer.is_none_or(|name| d.peer == name)
        };
        let links = set.links_of(&self.status.site).filter(is_meant).map(|(rule, destination)| NamedLink {
            name: LinkName { rule: rule.uid.clone(), peer: destination.peer.clone() },
            rule: rule.clone(),
        });
        let links: Vec<NamedLink> = links.collect();
        if let (Some(rule), Some(peer), true) = (rule, peer, links.is_empty()) {
            let rule_doc = &set.rules[rule];
            let peers = existing(rule_doc.destinations.iter().map(|d| &d.peer).collect());
            return Err(AdminError::NotFound(format!("rule {rule} does not replicate to peer {peer}; {peers}")));
        }
        Ok(links)
    }

    /// Returns the rule and the peer of each link whose report matches.
    fn links_where(&self, matches: impl Fn(&LinkReport) -> bool) -> BTreeSet<(String, String)> {
        self.status.reports().into_iter().filter(matches).map(|link| (link.rule, link.peer)).collect()
    }

    fn reports(&self, named: &[NamedLink]) -> Vec<LinkReport> {
        let named: BTreeSet<_> = named.iter().map(NamedLink::key).collect();
        let is_named = |l: &LinkReport| named.contains(&(l.rule.clone(), l.peer.clone()));
        self.status.reports().into_iter().filter(is_named).collect()
    }
}
