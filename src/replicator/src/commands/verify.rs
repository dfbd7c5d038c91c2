//! Starts the verification of a rule, and reports on it.
use crate::Replicator;
use crate::error::AdminError;
use crate::inbound::verifications::Scope;
use isthmus_report::VerifyReport;
use serde::Deserialize;

/// The query parameters of a verify request.
#[derive(Debug, Deserialize)]
pub struct VerifyQuery {
    rule: String,
    /// Sends again what the peers lack.
    #[serde(default)]
    repair: bool,
    /// Includes versions that the rule leaves where they are because they are older than it.
    #[serde(default)]
    existing: bool,
    /// Reads and compares the object data too.
    #[serde(default)]
    content: bool,
}

pub fn start(replicator: &Replicator, query: VerifyQuery) -> Result<VerifyReport, AdminError> {
    let VerifyQuery { rule, repair, existing, content } = query;
    if content && replicator.verifications.runs_without_content(&rule) {
        return Err(AdminError::Conflict(format!(
            "rule {rule} is already being verified without its contents; wait for that"
        )));
    }

    let started = replicator.verifications.start(&rule, None, Scope { repair, existing, content, only_sent: false });
    started.inspect(|report| replicator.protection.start_verifying(report)).ok_or_else(|| no_rule(&rule))
}

pub fn report(replicator: &Replicator, query: &VerifyQuery) -> Result<VerifyReport, AdminError> {
    let report = replicator.verified(&query.rule).map(|report| replicator.protection.complete(report));
    report.ok_or_else(|| no_rule(&query.rule))
}

fn no_rule(name: &str) -> AdminError {
    AdminError::NotFound(format!(
        "rule {name} is not active at this site; run `isthmus status` to list the active rules"
    ))
}
