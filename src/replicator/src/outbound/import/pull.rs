//! Runs the import that fills a bucket from its copy at an external target, for as long as somebody asks for it.
//!
//! The import's catalog and checkpoint outlive a crash, so the next pull of the same copy continues from them.
use super::{DIFFERENCES_MAX, Error, Failures, Import, Proof, endpoint, settings};
use anyhow::anyhow;
use futures::TryStreamExt;
use isthmus_backend::external::{Problem, copy};
use isthmus_link::ROWS_MAX;
use isthmus_report::ReasonCode;
use isthmus_rule::plan::LinkName;
use isthmus_rule::refs::Refs;
use isthmus_rule::{Destination, ForeignDoc, Resources, Rule, pull};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// The pulls from copies that this process runs.
pub(crate) struct CopyPulls {
    refs: Refs,
    /// Makes the replicator plan its links again.
    replan: Arc<Notify>,
    /// The links that write the copies which are being restored from, with one entry per restore.
    running: Mutex<Vec<LinkName>>,
}

/// Ends a pull when it is dropped.
pub(crate) struct Running<'a> {
    pulls: &'a CopyPulls,
    sender: LinkName,
    /// The import's link.
    pub link: LinkName,
}

/// Adds the import of one copy to a rule set.
fn add(set: &mut Resources, sender: &Rule, copy: &Destination) {
    let Some(source) = set.foreign.get(&copy.peer).map(pull::source) else { return };
    let rule = pull::rule(sender, copy);
    set.foreign.insert(source.name.clone(), source);
    set.rules.insert(rule.name.clone(), rule);
}

fn selected(set: &Resources, selects: impl Fn(&Rule, &Destination) -> bool) -> Vec<(Rule, Destination)> {
    let copies = set.sites.keys().flat_map(|site| pull::copies(set, site));
    copies.filter(|(rule, to)| selects(rule, to)).map(|(rule, to)| (rule.clone(), to.clone())).collect()
}

/// Adds the import of every copy, so that what an interrupted restore has saved does not count as abandoned.
pub(crate) fn add_possible(set: &mut Resources) {
    selected(set, |_, _| true).iter().for_each(|(sender, copy)| add(set, sender, copy));
}

impl CopyPulls {
    pub fn new(refs: Refs, replan: Arc<Notify>) -> Self {
        CopyPulls { refs, replan, running: Mutex::default() }
    }

    /// Adds the import of each running restore, and suspends the link that writes its copy. That link would look up every
    /// restored version at the target, which can wait.
    pub fn lay_over(&self, set: &mut Resources) {
        let running = self.running.lock().clone();
        if running.is_empty() {
            return;
        }
        let is_running =
            |rule: &Rule, to: &Destination| running.iter().any(|it| it.rule == rule.uid && it.peer == to.peer);
        for (sender, copy) in selected(set, is_running) {
            add(set, &sender, &copy);
            let destinations = set.rules.get_mut(&sender.name).into_iter().flat_map(|rule| &mut rule.destinations);
            destinations.filter(|it| it.peer == copy.peer).for_each(|it| it.suspend = true);
        }
    }

    /// Checks that a copy exists and can be listed, and returns whether it has Object Lock.
    pub async fn check(&self, target: &ForeignDoc, bucket: &str, prefix: &str) -> anyhow::Result<bool> {
        let source = pull::source(target);
        let endpoint =
            endpoint(&self.refs, &source).await.map_err(|why| anyhow!("{}: {why}", ReasonCode::CredentialsMissing))?;
        let settings = settings(&endpoint, &source, &self.refs).await?;
        copy::check(&settings, bucket, prefix).await.map_err(|error| match error {
            isthmus_backend::Error::NoSuchBucket(_) => {
                anyhow!("{} has no bucket {bucket}; correct the rule's destination or the Peer's endpoint", target.name)
            }
            error => Problem::of(&error).into(),
        })
    }

    /// Starts the import of the copy that `sender` writes to `copy`.
    pub fn start(&self, sender: &Rule, copy: &Destination) -> Running<'_> {
        let import = pull::rule(sender, copy);
        let link = LinkName { peer: import.destinations[0].peer.clone(), rule: import.uid };
        let sender = LinkName { rule: sender.uid.clone(), peer: copy.peer.clone() };
        self.running.lock().push(sender.clone());
        self.replan.notify_one();
        Running { pulls: self, sender, link }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut running = self.pulls.running.lock();
        if let Some(index) = running.iter().position(|it| *it == self.sender) {
            running.swap_remove(index);
        }
        self.pulls.replan.notify_one();
    }
}

impl Import {
    /// Returns the number and the size of the versions that this process has copied.
    pub(crate) fn copied(&self) -> (u64, u64) {
        *self.importer.copied.lock()
    }

    /// Whether the source has been listed, and the link has tried every version or holds too many failed ones to continue.
    /// Asks for a new measurement too.
    pub(crate) fn has_settled(&self) -> bool {
        if let Some(route) = self.watch.route.borrow().as_ref() {
            route.measure.notify_one();
        }
        let Some(listed_at) = self.importer.state().and_then(|state| state.scanned_millis) else { return false };
        let report = self.watch.report.borrow();
        let failed = report.retry_versions + report.parked_versions;
        let has_tried_all = report.backlog_versions.is_some_and(|backlog| backlog <= failed);
        report.measured_at > listed_at && (has_tried_all || failed >= ROWS_MAX as u64)
    }

    /// Returns why the source cannot be listed, if it cannot.
    pub(crate) fn listing_error(&self) -> Option<String> {
        self.importer.state()?.error.map(|problem| problem.to_string())
    }

    /// Lists the source again and compares it with the local bucket. Missing versions are tried once more. Returns the
    /// final comparison, and why keys failed.
    pub(crate) async fn conclude(&self) -> Result<(Proof, Failures), Error> {
        let proof = self.prove(None).await?;
        if proof.count == 0 {
            return Ok((proof, Failures::new()));
        }
        let failures = self.fetch_missing().await?;
        Ok((self.prove(None).await?, failures))
    }

    /// Returns the first keys that fail. Any number of archived objects must not keep the others from being restored, so only
    /// the other failures end this early.
    async fn fetch_missing(&self) -> Result<Failures, Error> {
        let mut failures = Failures::new();
        let mut unexpected = 0;
        let mut pages = self.importer.walk(&self.settings).pages();
        while unexpected < DIFFERENCES_MAX
            && let Some(page) = pages.try_next().await?
        {
            let mut failed = self.repair(&[page]).await?;
            let is_refusal = |error: &Error| matches!(error, Error::Source(isthmus_backend::Error::Invalid(_)));
            unexpected += failed.iter().filter(|(_, error)| !is_refusal(error)).count();
            failed.sort_by(|a, b| a.0.cmp(&b.0));
            failures.extend(failed);
            failures.truncate(DIFFERENCES_MAX);
        }
        Ok(failures)
    }
}
