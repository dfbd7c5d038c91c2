//! Implements the CLI commands that control or inspect links, independently of HTTP. Names are resolved against the
//! active resources, and the error for an unknown name lists the valid ones.
use super::suspend::{Subject, Suspensions};
use crate::journal::{self, Conflict};
use crate::link::{ROWS_MAX, RetryRequest, Row, RowState, is_delete};
use crate::replicator::Replicator;
use crate::replicator::compare::job::Jobs;
use crate::replicator::run::question::LinkQuestion;
use crate::replicator::run::{Command, feed::BATCH};
use crate::report::LinkReport;
use crate::report::answer::{ConflictReport, DeleteReport, RowReport, VersionMark};
use crate::rule::plan::LinkName;
use crate::rule::{Destination, Rule, RuleSet};
use futures::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_engine::version::VersionId;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long a link may take to answer. It answers between two steps, and a step waits only for the own store.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);

/// Most changes of one link that are searched for deletes its brake holds back.
const DELETES_READ: usize = 16_384;
/// How long a feed may yield nothing before it counts as read to its end.
const FEED_END: Duration = Duration::from_millis(250);

/// Why an admin command was rejected.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The request is invalid, for example because it names something that does not exist.
    #[error("{0}")]
    Unknown(String),
    /// A temporary failure. Nothing was changed, and the command can be retried.
    #[error("{0}")]
    Unavailable(String),
}

impl From<journal::Error> for Refused {
    fn from(e: journal::Error) -> Self {
        Refused::Unavailable(e.to_string())
    }
}

fn not_pushed_here() -> Refused {
    Refused::Unavailable("this process does not currently own any matching link; see isthmus status".into())
}

/// One link, with the rule and the destination that define it.
pub(crate) struct NamedLink {
    pub(crate) name: LinkName,
    pub(crate) rule: Rule,
    pub(crate) destination: Destination,
}

impl NamedLink {
    /// One of its retry rows, under the names people know.
    fn row_report(&self, row: Row) -> RowReport {
        RowReport {
            rule: self.rule.name.clone(),
            bucket: self.rule.bucket.clone(),
            peer: self.destination.peer.clone(),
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

impl Replicator {
    /// Suspends the links of a rule, of a peer, or of a rule to one peer. In-flight versions still arrive, and the
    /// suspension survives restarts.
    ///
    /// # Errors
    /// Returns [`Refused`], in which case nothing was suspended.
    pub async fn suspend(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<LinkReport>, Refused> {
        let (subject, named) = self.subject(rule, peer)?;
        let mut suspensions = self.suspensions.lock().await;
        let now = self.shared.clock.now_millis();
        suspensions.suspend(&*self.shared.journal, subject, now).await?;
        self.apply_suspensions(&suspensions);
        Ok(self.reports(&named))
    }

    /// Resumes links paused by [`Replicator::suspend`]. A link that is suspended in a resource's spec stays suspended, and
    /// the response says so.
    ///
    /// # Errors
    /// [`Refused`]; calling again is safe.
    pub async fn resume(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<LinkReport>, Refused> {
        let (subject, named) = self.subject(rule, peer)?;
        let mut suspensions = self.suspensions.lock().await;
        let resumed = suspensions.resume(&*self.shared.journal, &subject).await;
        self.apply_suspensions(&suspensions);
        resumed?;
        Ok(self.reports(&named))
    }

    /// Immediately retries the failed versions of a rule, or of all rules with `None`. Returns their number.
    ///
    /// # Errors
    /// [`Refused`]: there is no such rule, or this process owns none of its links.
    pub async fn retry(&self, rule: Option<&str>, which: RetryRequest) -> Result<usize, Refused> {
        let (mut count, mut answered) = (0, 0);
        let named = self.named(rule, None)?;
        for link in &named {
            if let Some(versions) = self.ask(&link.name, |reply| LinkQuestion::Retry(which.clone(), reply)).await {
                (count, answered) = (count + versions, answered + 1);
            }
        }
        if answered == 0 && !named.is_empty() {
            return Err(not_pushed_here());
        }
        Ok(count)
    }

    /// Releases the deletes that the brake of a rule holds back; returns how many.
    ///
    /// # Errors
    /// [`Refused`]: there is no such rule, or this process owns none of its links.
    pub async fn release(&self, rule: &str) -> Result<u64, Refused> {
        let (mut released, mut answered) = (0, 0);
        let named = self.named(Some(rule), None)?;
        for link in &named {
            if let Some(deletes) = self.ask(&link.name, LinkQuestion::Release).await {
                (released, answered) = (released + deletes, answered + 1);
            }
        }
        if answered == 0 { Err(not_pushed_here()) } else { Ok(released) }
    }

    /// Lists up to `limit` failed versions per link, parked ones first.
    pub async fn rows(&self, limit: usize) -> Vec<RowReport> {
        let mut all = Vec::new();
        let Ok(named) = self.named(None, None) else { return all };
        for link in named {
            let rows = self.ask(&link.name, |tell| LinkQuestion::Rows(limit.min(ROWS_MAX), tell)).await;
            all.extend(rows.unwrap_or_default().into_iter().map(|row| link.row_report(row)));
        }
        all.sort_by_key(|row| !row.is_parked);
        all
    }

    /// Lists up to `limit` of the newest parked versions on this process's links, querying at most `limit` links.
    pub async fn parked(&self, limit: usize) -> Vec<RowReport> {
        let Ok(named) = self.named(None, None) else { return Vec::new() };
        let report = self.report();
        let with_parked: BTreeSet<_> =
            report.links.iter().filter(|l| l.parked_versions > 0).map(|l| (&*l.rule, &*l.peer)).collect();
        let links = named.iter().filter(|n| with_parked.contains(&(&*n.rule.name, &*n.destination.peer))).take(limit);
        let reports = links.map(|link| async move {
            let rows = self.ask(&link.name, |tell| LinkQuestion::Parked(limit, tell)).await.unwrap_or_default();
            rows.into_iter().map(|row| link.row_report(row)).collect::<Vec<_>>()
        });
        let mut all: Vec<_> = join_all(reports).await.into_iter().flatten().collect();
        all.sort_by_key(|row| Reverse(row.pending_since));
        all.truncate(limit);
        all
    }

    /// Lists up to `limit` deletes per link that the mass-delete brake is holding, oldest first. The deletes are read from
    /// the change feed, so only those among the next [`DELETES_READ`] changes after the link's cursor are found.
    pub async fn deletes(&self, limit: usize) -> Vec<DeleteReport> {
        let mut all = Vec::new();
        let Ok(named) = self.named(None, None) else { return all };
        for link in named {
            let is_braked = self.reports(std::slice::from_ref(&link)).iter().any(|l| l.braked_since.is_some());
            let Some(mut cursor) = (if is_braked { self.ask(&link.name, LinkQuestion::Place).await } else { None })
            else {
                continue;
            };
            let (mut read, mut listed) = (0, 0);
            // At its head a feed waits for the next change: the braked deletes end there.
            while read < DELETES_READ
                && listed < limit
                && let Ok(Ok(batch)) =
                    timeout(FEED_END, self.shared.store.changes(&link.rule.bucket, cursor.as_ref(), BATCH)).await
            {
                read += batch.events.len().max(1);
                let deletes = batch.events.iter().filter(|e| is_delete(&e.version)).take(limit - listed);
                let before = all.len();
                all.extend(deletes.map(|event| DeleteReport {
                    rule: link.rule.name.clone(),
                    bucket: link.rule.bucket.clone(),
                    peer: link.destination.peer.clone(),
                    key: event.version.key.clone(),
                    version_id: event.version.id.to_string(),
                    is_permanent: event.version.purged().is_some(),
                    pending_since: event.pending_since,
                }));
                listed += all.len() - before;
                cursor = Some(batch.cursor);
            }
        }
        all
    }

    /// Lists this site's most recent write conflicts, as recorded in the journal.
    ///
    /// # Errors
    /// [`Refused::Unavailable`] when the journal cannot be read.
    pub async fn conflict_pairs(&self, limit: usize) -> Result<Vec<Conflict>, Refused> {
        Ok(self.shared.journal.conflicts(limit).await?)
    }

    /// Lists this site's most recent write conflicts, each with the current state of its two versions.
    ///
    /// # Errors
    /// [`Refused::Unavailable`] when the journal cannot be read.
    pub async fn conflicts(&self, limit: usize) -> Result<Vec<ConflictReport>, Refused> {
        let mut all = Vec::new();
        for pair in self.conflict_pairs(limit).await? {
            all.push(ConflictReport {
                later: self.mark(&pair.bucket, &pair.key, pair.later).await,
                earlier: self.mark(&pair.bucket, &pair.key, pair.earlier).await,
                bucket: pair.bucket,
                key: pair.key,
                seen_millis: pair.seen_millis,
            });
        }
        Ok(all)
    }

    /// The state of one version in the own store; unknown if the store does not answer.
    async fn mark(&self, bucket: &str, key: &str, version_id: String) -> VersionMark {
        let version = match version_id.parse::<VersionId>() {
            Ok(id) => self.shared.store.stat(bucket, key, id).await.ok().flatten(),
            Err(_) => None,
        };
        let birth = version.as_ref().and_then(|v| v.birth.as_ref());
        VersionMark {
            origin: birth.map(|b| b.order.origin.as_str().to_string()),
            born_millis: birth.map(|b| b.order.hlc.millis()),
            is_purged: version.as_ref().map(|v| v.purged().is_some()),
            version_id,
        }
    }

    /// Reloads suspensions, jobs and data loss state from the journal, because another replicator of the site may have
    /// changed them. Returns whether the suspensions changed.
    pub(crate) async fn read_suspensions(&self) -> Result<bool, journal::Error> {
        let mut suspensions = self.suspensions.lock().await;
        let states = self.shared.journal.verb_states().await?;
        self.refill.learn(&states);
        let jobs = Jobs::of(&states);
        self.jobs.send_if_modified(|known| {
            let is_news = *known != jobs;
            *known = jobs;
            is_news
        });
        let now = Suspensions::of(&states);
        let is_news = now != *suspensions;
        *suspensions = now;
        self.state().suspensions = suspensions.clone();
        Ok(is_news)
    }

    /// Shows changed suspensions at once, and has [`Replicator::run`] carry them out.
    fn apply_suspensions(&self, suspensions: &Suspensions) {
        self.state().suspensions = suspensions.clone();
        self.replan.notify_one();
    }

    fn subject(&self, rule: Option<&str>, peer: Option<&str>) -> Result<(Subject, Vec<NamedLink>), Refused> {
        let named = self.named(rule, peer)?;
        let subject = match (rule, peer) {
            (None, None) => return Err(Refused::Unknown("specify a rule, a peer, or both".into())),
            (None, Some(peer)) => Subject::Peer(peer.into()),
            (Some(rule), peer) => {
                let uid = self.documents().rules.get(rule).map(|r| r.uid.clone()).unwrap_or_default();
                peer.map_or(Subject::Rule(uid.clone()), |peer| Subject::Link(uid, peer.into()))
            }
        };
        Ok((subject, named))
    }

    fn documents(&self) -> RuleSet {
        self.rules.borrow().rules.clone()
    }

    /// Finds the active links that match a rule name and a peer name. `None` matches every rule or every peer.
    pub(crate) fn named(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<NamedLink>, Refused> {
        let set = self.documents();
        let existing = |names: Vec<&String>| match names.len() {
            0 => "none is configured".to_string(),
            _ => format!("available: {}", names.into_iter().cloned().collect::<Vec<_>>().join(", ")),
        };
        let own_rules = || set.rules.values().filter(|r| r.site == self.site).map(|r| &r.name).collect();
        if let Some(rule) = rule.filter(|name| set.rules.get(*name).is_none_or(|r| r.site != self.site)) {
            return Err(Refused::Unknown(format!("rule {rule} not found; {}", existing(own_rules()))));
        }
        if let Some(peer) = peer.filter(|name| set.far(name).is_none()) {
            return Err(Refused::Unknown(format!("peer {peer} not found; {}", existing(set.peer_names().collect()))));
        }
        let is_meant = |(r, d): &(&Rule, &Destination)| {
            rule.is_none_or(|name| r.name == name) && peer.is_none_or(|name| d.peer == name)
        };
        let links = set.links_of(&self.site).filter(is_meant).map(|(rule, destination)| NamedLink {
            name: LinkName { rule: rule.uid.clone(), peer: destination.peer.clone() },
            rule: rule.clone(),
            destination: destination.clone(),
        });
        let links: Vec<NamedLink> = links.collect();
        if let (Some(rule), Some(peer), true) = (rule, peer, links.is_empty()) {
            let rule_doc = &set.rules[rule];
            let peers = existing(rule_doc.destinations.iter().map(|d| &d.peer).collect());
            return Err(Refused::Unknown(format!("rule {rule} does not replicate to peer {peer}; {peers}")));
        }
        Ok(links)
    }

    fn reports(&self, named: &[NamedLink]) -> Vec<LinkReport> {
        let is_named = |l: &LinkReport| named.iter().any(|n| n.rule.name == l.rule && n.destination.peer == l.peer);
        self.report().links.into_iter().filter(is_named).collect()
    }

    /// Sends an admin request to a running link. Returns `None` if this process does not own the link or the request timed
    /// out.
    pub(crate) async fn ask<T>(
        &self,
        name: &LinkName,
        question: impl FnOnce(oneshot::Sender<T>) -> LinkQuestion,
    ) -> Option<T> {
        let commands = self.state().links.get(name).map(|l| l.commands.clone())?;
        let (reply, answer) = oneshot::channel();
        let exchange = async {
            commands.send(Command::Ask(question(reply))).await.ok()?;
            answer.await.ok()
        };
        timeout(LINK_TIMEOUT, exchange).await.ok().flatten()
    }
}
