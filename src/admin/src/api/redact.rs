//! Removes object keys from status reports, for callers who may see the state of a site but not what it stores.
//!
//! Error messages can quote a key, so they are hidden as on the status page. The site's verdict stays the same.
use super::{ApiError, ErrorCode};
use bytes::Bytes;
use isthmus_report::cause::DestinationCause;
use isthmus_report::contents::ContentsReport;
use isthmus_report::coverage::Coverage;
use isthmus_report::migration::MigrationReport;
use isthmus_report::{Code, LinkReport, PoolReport, ReasonCode, SiteReport, StoreReport, VerifyReport};
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage_api::PoolList;

/// The action that permits seeing the object keys of all buckets.
pub const INSPECT_OBJECTS: &str = storage_core::access::view::READ_HISTORY;
const HIDDEN: &str = "the details need admin:InspectObjects";

/// A report that can mention object keys.
pub trait HideKeys {
    /// Removes the keys, and the messages that may quote one.
    fn hide_keys(&mut self);
}

/// Hides the keys in the JSON of a `T`. Fields of a newer replicator are dropped too, because they might hold keys.
pub fn rewrite<T: HideKeys + Serialize + DeserializeOwned>(json: &[u8]) -> Result<Bytes, ApiError> {
    let failed = |_| ApiError::new(ErrorCode::InternalError, "cannot read the replicator's report; upgrade the store");
    let mut report: T = serde_json::from_slice(json).map_err(failed)?;
    report.hide_keys();
    serde_json::to_vec(&report).map(Bytes::from).map_err(failed)
}

fn hide(message: &mut Option<String>) {
    if let Some(message) = message {
        *message = HIDDEN.into();
    }
}

impl<T: HideKeys> HideKeys for Vec<T> {
    fn hide_keys(&mut self) {
        self.iter_mut().for_each(T::hide_keys);
    }
}

impl HideKeys for SiteReport {
    fn hide_keys(&mut self) {
        self.links.hide_keys();
        self.consistency.iter_mut().flat_map(|it| &mut it.blocker).for_each(|blocker| blocker.key = None);
        self.migrations.hide_keys();
        self.store.iter_mut().for_each(StoreReport::hide_keys);
        self.peers.iter_mut().for_each(|peer| hide(&mut peer.last_error));
        for scan in &mut self.scans {
            hide(&mut scan.error);
            hide(&mut scan.events_error);
        }
        let of_journal = self.problems.conditions.iter_mut().filter(|it| it.code() == Code::JournalUnavailable);
        of_journal.for_each(|condition| condition.message = format!("the journal cannot be used; {HIDDEN}"));
    }
}

impl HideKeys for StoreReport {
    fn hide_keys(&mut self) {
        self.pools.hide_keys();
    }
}

impl HideKeys for PoolList {
    fn hide_keys(&mut self) {
        self.pools.hide_keys();
    }
}

impl HideKeys for PoolReport {
    fn hide_keys(&mut self) {
        if let Some(drain) = &mut self.drain {
            hide(&mut drain.waiting_for);
        }
    }
}

impl HideKeys for LinkReport {
    fn hide_keys(&mut self) {
        // Clients derive the verdict from the cause.
        let message = self.destination_cause().map_or(HIDDEN, DestinationCause::summary);
        self.last_error = self.last_error.as_ref().map(|_| message.into());
        for condition in &mut self.conditions {
            let names_no_key = matches!(
                condition.reason,
                ReasonCode::BucketRecreated | ReasonCode::BucketsUnrelated | ReasonCode::PeerLostData
            );
            if !names_no_key {
                condition.message = HIDDEN.into();
            }
        }
        if let Some(proof) = &mut self.proof {
            proof.behind_key = None;
            hide(&mut proof.last_error);
        }
    }
}

impl HideKeys for MigrationReport {
    fn hide_keys(&mut self) {
        self.buckets.iter_mut().flat_map(|bucket| &mut bucket.problem).for_each(|problem| problem.examples.clear());
    }
}

impl HideKeys for Coverage {
    fn hide_keys(&mut self) {
        self.unchecked.iter_mut().for_each(|problem| problem.examples.clear());
    }
}

impl HideKeys for ContentsReport {
    fn hide_keys(&mut self) {
        self.unrestored.clear();
    }
}

impl HideKeys for VerifyReport {
    fn hide_keys(&mut self) {
        for link in &mut self.links {
            link.samples.clear();
            hide(&mut link.error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::consistency::{Blocker, Consistency};
    use isthmus_report::migration::{BucketMigration, Problem};
    use isthmus_report::{ProblemReport, ProofReport};

    #[test]
    fn conditions_pass_through_among_the_problems_even_if_they_are_unknown() {
        let problems = [("a.yaml:1", "Invalid"), ("status", "Overheated"), ("status", "NotRelayed")]
            .map(|(place, reason)| ProblemReport { place: place.into(), reason: reason.into(), ..Default::default() });
        let mut sent = serde_json::json!(SiteReport::default());
        sent["problems"] = serde_json::json!(problems);
        let json = serde_json::to_vec(&sent).unwrap();
        let passed_on = rewrite::<SiteReport>(&json).unwrap();
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&passed_on).unwrap(), sent);

        let report: SiteReport = serde_json::from_slice(&json).unwrap();
        assert_eq!((report.problems.rejected.len(), report.problems.conditions.len()), (1, 2));
        let codes = Vec::from_iter(report.findings().iter().map(|finding| finding.code));
        assert_eq!(codes, [Code::NotRelayed, Code::ResourceDegraded, Code::DocumentRejected]);
    }

    #[test]
    fn a_blocker_loses_its_key() {
        let blocker = Some(Blocker { key: Some("salaries.csv".into()), bytes: 7, ..Blocker::default() });
        let consistency = vec![Consistency { blocker, ..Consistency::default() }];
        let mut report = SiteReport { consistency, ..SiteReport::default() };
        report.hide_keys();
        assert_eq!(report.consistency[0].blocker, Some(Blocker { bytes: 7, ..Blocker::default() }));
    }

    #[test]
    fn a_report_loses_its_keys_and_keeps_the_causes_of_its_verdict() {
        let link = |error: &str| LinkReport {
            retry_versions: 1,
            last_error: Some(format!("{error}: salaries.csv")),
            proof: Some(ProofReport { behind_key: Some("salaries.csv".into()), ..ProofReport::default() }),
            ..LinkReport::default()
        };
        let problem = Some(Problem { examples: vec!["salaries.csv".into()], ..Problem::default() });
        let buckets = vec![BucketMigration { problem, ..BucketMigration::default() }];
        let report = SiteReport {
            links: ["HTTP 507 Full", "the peer cannot encrypt", "refused"].map(link).into(),
            migrations: vec![MigrationReport { buckets, ..MigrationReport::default() }],
            ..SiteReport::default()
        };
        let json = rewrite::<SiteReport>(&serde_json::to_vec(&report).unwrap()).unwrap();
        let report: SiteReport = serde_json::from_slice(&json).unwrap();
        assert!(!format!("{report:?}").contains("salaries"));
        assert!(report.links[0].waits_for_room() && report.links[1].waits_for_encryption());
    }
}
