//! Lists the consumers of the local store's change feed and their backlogs, and lets an operator drop one that is
//! permanently gone. After startup, it also drops the consumers of rules that were deleted while no replicator was
//! running.
//!
//! A consumer is never dropped merely because the resources, the journal or the store could not be read.
use crate::error::AdminError;
use crate::outbound::resources::SiteResources;
use crate::outbound::run::link_of_consumer;
use crate::outbound::run::removal::{self, claim_and_forget};
use crate::state::health::Health;
use isthmus_backend::{self as store, ConsumerUsage, LifecycleAnswer, LifecycleQuestion};
use isthmus_drill::is_canary;
use isthmus_journal::LinkId;
use isthmus_report::ConsumerReport;
use isthmus_rule::watch_directory::LoadedFolder;
use isthmus_rule::{Resources, Rule};
use isthmus_support::words::bytes;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::DocumentKind;
use storage_s3::check_document;
use storage_services::event::receiver_of_consumer;
use tokio::sync::watch;
use tokio::time::sleep;

/// Shortest and longest time between two attempts to find consumers that were left behind.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));

/// Rules by their UIDs.
type Rules<'a> = HashMap<&'a str, &'a Rule>;

fn by_uid(set: &Resources) -> Rules<'_> {
    set.rules.values().map(|rule| (rule.uid.as_str(), rule)).collect()
}

/// The rule that sends on this link. Whatever a rule of another Site says counts as well.
fn rule_of<'a>(rules: &Rules<'a>, link: &LinkId) -> Option<&'a Rule> {
    let peer = link.peer.split('@').next();
    rules.get(link.rule.as_str()).copied().filter(|rule| rule.destinations.iter().any(|d| Some(&*d.peer) == peer))
}

fn report(rules: &Rules<'_>, usage: ConsumerUsage) -> ConsumerReport {
    let ConsumerUsage { bucket, name, waits, moved_millis, keeps_versioning } = usage;
    let link = link_of_consumer(&name);
    ConsumerReport {
        bucket,
        rule: link.as_ref().and_then(|link| rule_of(rules, link)).map(|rule| rule.name.clone()),
        peer: link.and_then(|link| link.peer.split('@').next().map(String::from)),
        receiver: receiver_of_consumer(&name).map(String::from),
        consumer: name,
        versions: waits.versions,
        bytes: waits.bytes,
        oldest_pending: waits.oldest_pending_since,
        last_moved: moved_millis,
        keeps_versioning,
    }
}

fn is_of_drill(usage: &ConsumerUsage) -> bool {
    link_of_consumer(&usage.name).is_some_and(|link| is_canary(&link.rule))
}

/// Returns the change feed consumers that are not used by any rule, drill or notification target.
pub(crate) fn unneeded(rules: &Resources, found: Vec<ConsumerUsage>) -> Vec<ConsumerReport> {
    let rules = &by_uid(rules);
    let others = found.into_iter().filter(|usage| !is_of_drill(usage));
    let reports = others.map(|usage| report(rules, usage));
    reports.filter(|report| report.rule.is_none() && report.receiver.is_none()).collect()
}

/// Why consumers that were left behind could not be dropped.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("some resources cannot be read")]
    Documents,
    #[error("another process owns the link")]
    Elsewhere,
    #[error(transparent)]
    Removal(#[from] removal::Error),
    #[error("store: {0}")]
    Store(#[from] store::Error),
    #[error("journal: {0}")]
    Journal(#[from] isthmus_journal::Error),
}

/// Lists and removes the consumers of the local store's change feeds.
pub struct Consumers {
    pub(crate) shared: SiteResources,
    pub(crate) rules: watch::Receiver<Resources>,
    /// Caches the list of consumers for status reports. It is refreshed after a removal.
    pub(crate) health: Arc<Health>,
}

impl Consumers {
    /// Lists the consumers of the local store's change feeds.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn list(&self) -> Result<Vec<ConsumerReport>, AdminError> {
        let found = self.shared.store.consumers().await.map_err(|e| AdminError::Unavailable(e.to_string()))?;
        let snapshot = self.rules.borrow();
        let rules = &by_uid(&snapshot);
        Ok(found.into_iter().map(|usage| report(rules, usage)).collect())
    }

    /// Reports which versions a bucket's lifecycle rules apply to, and which replication rules and peers are delaying them.
    ///
    /// # Errors
    /// The store does not answer, there is no such bucket, or the S3 API would refuse the proposed rules.
    pub async fn lifecycle(&self, question: &LifecycleQuestion) -> Result<LifecycleAnswer, AdminError> {
        if let Some(rules) = &question.rules {
            check_document(DocumentKind::Lifecycle, rules).map_err(AdminError::Invalid)?;
        }

        let mut answer = self.shared.store.lifecycle(question).await.map_err(|e| match e {
            store::Error::NoSuchBucket(_) | store::Error::Invalid(_) => AdminError::from(e),
            e => AdminError::Unavailable(e.to_string()),
        })?;
        let snapshot = self.rules.borrow();
        let rules = &by_uid(&snapshot);
        let named = |(consumer, count): (String, u64)| {
            let link = link_of_consumer(&consumer);
            let rule = link.as_ref().and_then(|link| rule_of(rules, link));
            let peer = link.as_ref().and_then(|link| link.peer.split('@').next());
            let name = rule.zip(peer).map(|(rule, peer)| format!("peer {peer} of rule {}", rule.name));
            (name.unwrap_or(consumer), count)
        };
        let lacking = &mut answer.state.pass.lacking;
        *lacking = std::mem::take(lacking).into_iter().map(named).collect();
        Ok(answer)
    }

    /// Removes a change feed consumer permanently. If the consumer has a backlog, the caller must confirm by passing the
    /// bucket's name as `confirmed`.
    ///
    /// # Errors
    /// [`AdminError`]; nothing is dropped then.
    pub async fn remove(
        &self,
        bucket: &str,
        name: &str,
        confirmed: Option<&str>,
    ) -> Result<ConsumerReport, AdminError> {
        let of_bucket: Vec<_> = self.list().await?.into_iter().filter(|c| c.bucket == bucket).collect();
        let Some(found) = of_bucket.iter().find(|c| c.consumer == name) else {
            let names: Vec<_> = of_bucket.iter().map(|c| c.consumer.as_str()).collect();
            let listed = format!("its consumers are: {}", names.join(", "));
            let there = if names.is_empty() { "it has no consumers" } else { &listed };
            return Err(AdminError::NotFound(format!("bucket {bucket} has no change feed consumer {name}; {there}")));
        };
        let link = link_of_consumer(name);
        if let (Some(rule), Some(peer)) = (&found.rule, &found.peer) {
            let why = format!(
                "rule {rule} uses this consumer to replicate to peer {peer}; remove {peer} from the rule, and the \
                 consumer is removed automatically"
            );
            return Err(AdminError::Conflict(why));
        }
        if let Some(receiver) = &found.receiver {
            let why = format!(
                "this consumer delivers the bucket's events to {receiver}; remove that target from the bucket's \
                 notification configuration, and the consumer is removed automatically"
            );
            return Err(AdminError::Conflict(why));
        }
        if link.as_ref().is_some_and(|link| is_canary(&link.rule)) {
            return Err(AdminError::Conflict(
                "a failover drill is using this consumer and removes it when the drill ends".into(),
            ));
        }
        if found.versions > 0 && confirmed != Some(bucket) {
            let (versions, size) = (found.versions, bytes(found.bytes));
            let why = format!(
                "this consumer has {versions} pending versions ({size}) that it will never receive if you drop it; if \
                 it is permanently gone, add --confirm {bucket}"
            );
            return Err(AdminError::Conflict(why));
        }
        let unavailable = |e: &dyn std::fmt::Display| AdminError::Unavailable(e.to_string());
        match link {
            Some(link) => {
                if !claim_and_forget(&self.shared, bucket, &link).await.map_err(|e| unavailable(&e))? {
                    return Err(unavailable(&Error::Elsewhere));
                }
            }
            None => self.shared.store.deregister(bucket, name).await.map_err(|e| unavailable(&e))?,
        }
        let mut others = self.health.consumers.get();
        others.iter_mut().for_each(|all| all.retain(|other| other.bucket != bucket || other.name != name));
        self.health.consumers.set(others);
        Ok(found.clone())
    }

    /// Drops the consumers of rules that were deleted while no process ran. Starts once `is_ready` says that the
    /// links are planned, and returns when it is done.
    pub async fn drop_orphans(&self, is_ready: impl Fn() -> bool) {
        let worker = Worker::start("consumer-cleanup");
        let mut pause = PAUSE.0;
        loop {
            sleep(pause).await;
            // The links of the active rules are planned first.
            if !is_ready() {
                continue;
            }
            pause = (pause * 2).min(PAUSE.1);
            let attempt = async {
                let dropped = self.try_drop_orphans().await;
                match &dropped {
                    Ok(()) => {}
                    Err(e @ (Error::Documents | Error::Elsewhere)) => worker::postpone(e),
                    Err(e) => worker::fail("Cannot check for change feed consumers of deleted rules; will retry.", e),
                }
                dropped.is_ok()
            };
            if worker.pass(attempt).await {
                return worker.finish();
            }
        }
    }

    async fn try_drop_orphans(&self) -> Result<(), Error> {
        let mut snapshot = self.rules.borrow().clone();
        if !snapshot.is_complete() {
            return Err(Error::Documents);
        }
        let journal = &self.shared.journal;
        crate::outbound::import::pull::add_possible(&mut snapshot);
        crate::outbound::import::drop_unused_catalogs(&**journal, &snapshot).await?;
        // The rules of migrations become active later, once the store has been asked.
        for migration in snapshot.migrations.values() {
            let derived = migration.buckets.keys().map(|bucket| migration.rule(bucket));
            snapshot.rules.extend(derived.map(|rule| (rule.uid.clone(), rule)));
        }
        let links: Vec<LinkId> = journal.links(None).await?.into_iter().map(|(link, _)| link).collect();
        // A link that had nothing to send has no row, but the journal still has the last form of its rule.
        let accepted = journal.accepted_specs().await?.into_iter().map(|(_, generation, spec)| (generation, spec));
        let former = LoadedFolder::of_rows(accepted).snapshot;
        let known = links.iter().map(|link| &link.rule).chain(former.rules.values().map(|rule| &rule.uid));
        let known: BTreeSet<&String> = known.collect();
        let active = by_uid(&snapshot);
        let is_left =
            |link: &LinkId| known.contains(&link.rule) && !is_canary(&link.rule) && rule_of(&active, link).is_none();
        let registered = self.shared.store.consumers().await?;
        let registered = registered.into_iter().filter_map(|c| Some((link_of_consumer(&c.name)?, c.bucket)));
        let registered: Vec<(LinkId, String)> = registered.filter(|(link, _)| is_left(link)).collect();
        // The others were deleted with their buckets.
        let in_store: BTreeSet<&LinkId> = registered.iter().map(|(link, _)| link).collect();
        let others = links.iter().filter(|link| is_left(link) && !in_store.contains(link));
        let others: Vec<(LinkId, String)> = others.map(|link| (link.clone(), String::new())).collect();
        for (link, bucket) in registered.iter().chain(&others) {
            if !claim_and_forget(&self.shared, bucket, link).await? {
                return Err(Error::Elsewhere);
            }
            tracing::info!(
                bucket,
                peer = link.peer,
                "Removed the link of a rule that was deleted while no replicator was running."
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::run::consumer_name;
    use isthmus_rule::Problem;
    use isthmus_rule::cause::ProblemCause::{
        FileUnreadable, FolderUnreadable, InvalidSpec, NotYaml, SecretNotFound, UnknownKind,
    };

    #[test]
    fn a_consumer_names_its_link() {
        let link = LinkId { rule: "0a1b".into(), bucket: "77".into(), peer: "ams@ams/logs".into() };
        assert_eq!(link_of_consumer(&consumer_name(&link)), Some(link));
        for other in ["", "search", "a/b", "a/b/c", "a//c@d/e", "/b/c@d/e"] {
            assert_eq!(link_of_consumer(other), None, "{other}");
        }
    }

    #[test]
    fn a_document_that_cannot_be_read_may_be_a_rule() {
        let with = |cause| {
            let mut snapshot = Resources::default();
            snapshot.problems.push(Problem { document: "d".into(), place: "p".into(), cause, message: "m".into() });
            snapshot
        };
        for cause in [FolderUnreadable, FileUnreadable, NotYaml, InvalidSpec, UnknownKind] {
            assert!(!with(cause).is_complete(), "{cause:?}");
        }
        assert!(Resources::default().is_complete() && with(SecretNotFound).is_complete());
    }
}
