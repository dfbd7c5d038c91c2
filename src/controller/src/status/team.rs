//! Computes the statuses of BucketClass, Bucket and BucketAccess resources, without I/O.
use super::condition::{ConditionDraft, consistent, first_failing, verdict};
use super::kstatus::conditions;
use super::view::View;
use isthmus_report::history::exact_time;
use isthmus_report::teams::{ClaimReport, ClaimState, TeamAccess, TeamBucket};
use isthmus_rule::bucket_class::Class;
use isthmus_rule::watch_kube::Object;
use isthmus_support::words;
use serde_json::{Value as Json, json};

/// The longest message in characters, because the API server limits its size.
const MESSAGE_CHARS_MAX: usize = 2_000;

/// The state of the watches in all namespaces, from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Watches {
    Running,
    Starting,
    Failing(String),
    /// A CRD or the cluster-wide permissions are missing.
    NotEnabled(String),
}

/// Why the Secret of a BucketAccess was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("Secret {0} exists and does not belong to this BucketAccess; delete it, or change spec.secretName")]
    InUse(String),
    #[error("the API server refused the Secret: {0}")]
    Refused(String),
    #[error("cannot write the Secret: {0}")]
    Unavailable(String),
}

/// A status without its times and generation.
#[derive(PartialEq)]
pub(crate) struct Draft {
    conditions: Vec<ConditionDraft>,
    fields: Json,
}

impl Draft {
    /// Returns the status as the API server stores it. `site` is the site that serves the resource.
    pub fn status(&self, object: &Object, site: Option<&str>, now_millis: u64) -> Json {
        let mut status = self.fields.as_object().cloned().unwrap_or_default();
        status.insert("site".into(), json!(site));
        status.insert("observedGeneration".into(), json!(object.generation));
        status.insert("conditions".into(), json!(conditions(self.conditions.clone(), object, now_millis)));
        status.retain(|_, value| !value.is_null());
        status.into()
    }
}

/// Returns the status of a BucketClass, or `None` while that is unknown. An unreachable peer does not affect it.
pub(crate) fn class(view: &View<'_>, object: &Object, watches: &Watches, classes: &[Class]) -> Option<Json> {
    let mut all = Vec::from(view.validity(object));
    all.push(match (first_failing(&all), watches) {
        (Some(failing), _) => failing,
        (None, Watches::Starting) => return None,
        (None, Watches::Running) => verdict("Ready", "True", "Active", ""),
        (None, Watches::Failing(error)) => verdict("Ready", "Unknown", "WatchFailed", error),
        (None, Watches::NotEnabled(error)) => {
            let remedy = "install the CRDs, and set the chart's teams.enabled or apply manifests/components/teams";
            // The status is not False, because the permissions often arrive in the same deployment.
            verdict("Ready", "Unknown", "TeamsNotEnabled", format!("{error}; {remedy}"))
        }
    });
    if let Some(gaps) = classes.iter().find(|class| class.name == object.name).map(Class::gaps) {
        let (status, reason) = if gaps.is_empty() { ("True", "Confined") } else { ("False", "FieldsMissing") };
        all.push(verdict("Confined", status, reason, gaps.join("; ")));
    }
    Some(Draft { conditions: all, fields: Json::Null }.status(object, None, view.now))
}

/// Returns the status of a Bucket. Its replication does not affect Ready, so that a dead peer blocks no deployment.
pub(crate) fn bucket(report: &TeamBucket) -> Draft {
    let ClaimReport { state, reason, message, .. } = &report.claim;
    let mut conditions = readiness(state, reason, message);
    for (kind, it) in
        [("Replicated", &report.replication), ("Writable", &report.writable), ("Restored", &report.restore)]
    {
        let Some(it) = it else { continue };
        conditions.push(verdict(kind, if it.is_healthy { "True" } else { "False" }, &it.reason, bounded(&it.message)));
    }
    conditions.extend(report.writable.is_none().then(|| verdict("Writable", "Unknown", "Unknown", "")));
    conditions.extend(report.consistency.zip(report.consistency_message.clone()).map(consistent));
    let lag = report.lag_seconds.map_or_else(|| "unknown".to_owned(), |seconds| format!("{seconds:.0}s"));
    let fields = json!({
        "bucketName": report.bucket,
        "size": report.size_bytes.map(words::bytes),
        "sizeBytes": report.size_bytes,
        "quota": report.quota_bytes.map(words::bytes),
        "lag": report.replication.is_some().then_some(lag),
        "used": report.used_percent().map(|percent| format!("{percent}%")),
        "restorableSince": report.restorable_since.map(exact_time),
        "keys": Some(&report.keys).filter(|keys| !keys.is_empty()),
    });
    Draft { conditions, fields }
}

/// Returns the status of a BucketAccess whose Secret has been written, unless there is an `error`.
pub(crate) fn access(report: &TeamAccess, error: Option<&SecretError>) -> Draft {
    let ClaimReport { state, reason, message, .. } = &report.claim;
    let conditions = match error {
        None => readiness(state, reason, message),
        Some(error @ SecretError::InUse(_)) => readiness(&ClaimState::Refused, "SecretInUse", &error.to_string()),
        Some(error) => readiness(&ClaimState::Pending, "SecretNotWritten", &error.to_string()),
    };
    let fields = json!({"accessKeyID": report.access_key, "secretName": report.secret_name});
    Draft { conditions, fields: if error.is_none() { fields } else { Json::Null } }
}

/// The condition Ready, with Reconciling or Stalled as kstatus defines them.
fn readiness(state: &ClaimState, reason: &str, message: &str) -> Vec<ConditionDraft> {
    let condition = |kind, status| verdict(kind, status, reason, bounded(message));
    match state {
        ClaimState::Ready => vec![condition("Ready", "True")],
        ClaimState::Refused => vec![condition("Ready", "False"), condition("Stalled", "True")],
        _ => vec![condition("Ready", "False"), condition("Reconciling", "True")],
    }
}

pub(super) fn bounded(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::consistency::ReplicaState::{Consistent, Skipped, Unknown};

    #[test]
    fn a_change_of_writable_is_one_event() {
        let status = |(status, reason): (&str, &str)| json!({"conditions": [{"type": "Writable", "status": status, "reason": reason}]});
        let mut before = status(("True", "Writable"));
        for (condition, expected) in [
            (("True", "NearlyFull"), vec![("NearlyFull", true)]),
            (("False", "Full"), vec![("NotWritable", true)]),
            (("False", "Full"), vec![]),
            (("True", "Writable"), vec![("Writable", false)]),
        ] {
            let events = crate::status::events::between("Bucket", &before, &status(condition));
            assert_eq!(Vec::from_iter(events.iter().map(|it| (it.reason, it.is_warning))), expected);
            before = status(condition);
        }
    }

    #[test]
    fn the_start_of_replication_is_no_event() {
        let status =
            |status, reason| json!({"conditions": [{"type": "Replicated", "status": status, "reason": reason}]});
        for (reason, count) in [("Pending", 0), ("PeerNotReady", 1)] {
            let (failing, healthy) = (status("False", reason), status("True", "Replicating"));
            assert_eq!(crate::status::events::between("Bucket", &Json::Null, &failing).len(), count);
            assert_eq!(crate::status::events::between("Bucket", &failing, &healthy).len(), count);
        }
    }

    #[test]
    fn a_bucket_has_the_state_of_its_replicas_as_a_condition() {
        let mut report = TeamBucket::default();
        let others = bucket(&report).conditions;
        for (state, status, reason) in
            [(Consistent, "True", "Consistent"), (Skipped, "False", "Skipped"), (Unknown, "Unknown", "Unknown")]
        {
            (report.consistency, report.consistency_message) = (Some(state), Some("why".into()));
            let expected = [others.clone(), vec![verdict("Consistent", status, reason, "why")]].concat();
            assert!(bucket(&report).conditions == expected, "{reason}");
        }
    }
}
