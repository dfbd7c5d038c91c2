//! Starts the comparisons that `isthmus rule verify` and drills request, and keeps the last report of each rule.
//! `compare/verify.rs` performs a comparison.
use super::pull::Fetcher;
use crate::outbound::compare::Comparer;
use crate::outbound::compare::verify::{self, Comparison};
use crate::outbound::links::{ActiveLink, Links};
use crate::state::tasks::Tasks;
use isthmus_report::VerifyReport;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// What a comparison does besides comparing records.
#[derive(Clone, Copy, Default)]
pub(crate) struct Scope {
    /// Resends the missing versions.
    pub repair: bool,
    /// Also covers the existing versions that the rule skips.
    pub existing: bool,
    /// Reads and compares the object data.
    pub content: bool,
    /// Compares only what the links send, which is all that a drill can affect.
    pub only_sent: bool,
}

/// The last comparison of each rule, by rule name.
type Reports = BTreeMap<String, (watch::Receiver<VerifyReport>, Scope)>;

/// The requested comparisons of a site: at most one runs per rule.
pub(crate) struct Verifications {
    links: Arc<Links>,
    comparer: Comparer,
    fetcher: Arc<Fetcher>,
    tasks: Tasks,
    /// Held while a comparison is started, so that two requests cannot both start one.
    reports: Mutex<Reports>,
}

impl Verifications {
    pub fn new(links: Arc<Links>, comparer: Comparer, fetcher: Arc<Fetcher>, tasks: Tasks) -> Self {
        Verifications { links, comparer, fetcher, tasks, reports: Mutex::default() }
    }

    /// Starts comparing a rule's bucket with its peers, or only with `peer` if given.
    ///
    /// If a comparison of the rule is already running, its report is returned. Returns `None` if the rule is not active.
    pub fn start(&self, rule: &str, peer: Option<&str>, scope: Scope) -> Option<VerifyReport> {
        let Scope { repair, existing, content, only_sent } = scope;
        let mut reports = self.reports.lock();
        if let Some(running) = reports.get(rule).map(|(report, _)| report.borrow().clone()).filter(|v| v.is_running()) {
            return Some(running);
        }
        let is_meant =
            |link: &ActiveLink| link.view.rule.name == rule && peer.is_none_or(|peer| link.name.peer == peer);
        let comparison = |link: &ActiveLink| {
            let mut comparison =
                Comparison { content, ..self.comparer.comparison(&link.view, link.watch.clone(), repair) };
            if existing {
                comparison.include_existing();
            }
            comparison
        };
        let active = Vec::from_iter(self.links.active().into_iter().filter(is_meant));
        let links = Vec::from_iter(active.iter().map(comparison));
        if links.is_empty() {
            return None;
        }
        let (progress, report) = watch::channel(verify::begun(rule, repair, &links));
        let first = report.borrow().clone();
        reports.insert(rule.into(), (report, scope));
        let fetcher = self.fetcher.clone();
        self.tasks.spawn(async move {
            if repair {
                for (at, link) in active.iter().enumerate() {
                    let fetched = fetcher.repair(link).await;
                    progress.send_modify(|report| report.links[at].repaired += fetched);
                }
            }
            verify::run_with_retries(links, progress, 0, !only_sent).await;
        });
        Some(first)
    }

    /// Returns the report of a rule's last comparison, or the progress of a running one.
    pub fn report(&self, rule: &str) -> Option<VerifyReport> {
        self.reports.lock().get(rule).map(|(report, _)| report.borrow().clone())
    }

    /// Whether a comparison of the rule is running that reads no object data.
    pub fn runs_without_content(&self, rule: &str) -> bool {
        self.reports.lock().get(rule).is_some_and(|(report, scope)| report.borrow().is_running() && !scope.content)
    }

    /// Drops the report of a rule that no longer exists.
    pub fn forget(&self, rule: &str) {
        self.reports.lock().remove(rule);
    }
}
