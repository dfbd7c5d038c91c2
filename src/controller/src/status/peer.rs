//! Computes the status of a Peer resource, without I/O.
use super::condition::{ConditionDraft, ready, time, verdict};
use super::kstatus::conditions;
use super::reason;
use super::view::View;
use isthmus_report::PeerReport;
use isthmus_rule::resource::peer::PeerStatus;
use isthmus_rule::watch_kube::Object;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// Returns the status of a Peer. It is Ready while the peer is connected and compatible.
pub(crate) fn status(view: &View<'_>, object: &Object) -> PeerStatus {
    let report = view.report.peers.iter().find(|peer| peer.peer == object.name);
    let is_suspended = object.spec["suspend"] == true;

    // Validation sees only whether the TLS files exist. The connection finds out whether they can be used.
    let [accepted, mut resolved_refs] = view.validity(object);
    if let Some(PeerReport { is_up: false, last_error: Some(why), cause, .. }) = report
        && let Some(reason) = reason::of_files(*cause)
    {
        resolved_refs.fail(reason, why);
    }
    let is_s3 = object.spec["type"] == "S3";
    let mut all = vec![accepted, resolved_refs, connected(report, is_suspended, is_s3), compatible(report)];
    all.push(ready(&all, is_suspended, "Ready"));

    let up = report.filter(|peer| peer.is_up);
    let attached = view.resources.links_of(view.site).filter(|(_, to)| to.peer == object.name).count();
    PeerStatus {
        observed_generation: i64::try_from(object.generation).ok(),
        conditions: conditions(all, object, view.now),
        last_seen_time: up.map(|_| time(view.now)).or_else(|| last_seen(object)),
        // Rounded to whole milliseconds: otherwise the last digit would change with every write.
        round_trip: up.and_then(|peer| peer.rtt_ms).map(|ms| format!("{}ms", ms.round())),
        dialect: up.and_then(|peer| peer.dialect.clone()),
        attached_rules: i32::try_from(attached).ok(),
        ..PeerStatus::default()
    }
}

/// Returns the condition Connected. A peer that responds is connected, even if it is incompatible.
fn connected(report: Option<&PeerReport>, is_suspended: bool, is_s3: bool) -> ConditionDraft {
    let kind = "Connected";
    match report {
        _ if is_suspended => verdict(kind, "False", "Suspended", "spec.suspend is true"),
        Some(peer) if peer.is_up => verdict(kind, "True", "Connected", ""),
        Some(PeerReport { last_error: Some(why), cause, .. }) => match reason::of_connection(*cause, is_s3) {
            Some(reason) => verdict(kind, "False", reason, why),
            None => {
                verdict(kind, "True", "Connected", "the peer responds; see the Compatible condition for the problem")
            }
        },
        Some(_) => verdict(kind, "Unknown", "Dialling", "connecting to the peer"),
        None => verdict(kind, "Unknown", "NotDialled", "no active rule uses this Peer, or the Peer was not accepted"),
    }
}

fn compatible(report: Option<&PeerReport>) -> ConditionDraft {
    let kind = "Compatible";
    if let Some((reason, why)) = report.and_then(|peer| reason::of_incompatibility(peer, peer.cause)) {
        verdict(kind, "False", reason, why)
    } else if report.is_some_and(|peer| peer.is_up) {
        verdict(kind, "True", "Compatible", "")
    } else {
        verdict(kind, "Unknown", "NotConnected", "compatibility is checked once the peer is connected")
    }
}

/// Returns when the peer was last seen according to the current status, which outlives a change of leader.
fn last_seen(object: &Object) -> Option<Time> {
    serde_json::from_value(object.status.json()["lastSeenTime"].take()).ok()
}
