//! Says what a restore does about the settings that have changed since the restored time. Pure.
use storage_object::recovery_window::{Revival, SettingChange};

/// Warns of a peer that cannot give its copy of a revived bucket the settings that sites do not share.
pub(super) fn peer_warning(peer: &str, why: &str) -> String {
    format!(
        "{peer} got only the shared settings, so set its own notifications, transitions and inventories again: {why}"
    )
}

/// Warns of each change, because it may be part of the damage. `is_revived` is whether the restore creates the bucket again.
pub(super) fn warnings(changes: &[SettingChange], is_revived: bool) -> Vec<String> {
    let warning = |change: &SettingChange| {
        let outcome = match change.revival {
            _ if !is_revived => "stays as it is now; check it",
            Revival::Earlier => "returns to its value of that time",
            Revival::Unset => "is left out, because it was not set then",
            Revival::LeftOut => "is left out, because its earlier value is unknown; set it again if you need it",
            Revival::Last => "keeps its last value, because the earlier one is unknown; check it",
        };
        format!("the bucket's {} setting changed after that time, and {outcome}", change.name)
    };
    changes.iter().map(warning).collect()
}

/// Returns an objection if a default retention was set after the restored time. Nobody could remove it from the restored objects.
pub(super) fn objection(changes: &[SettingChange], bucket: &str) -> Option<String> {
    changes.iter().find(|change| change.locks)?;
    Some(format!(
        "a default retention that was set after that time would lock the restored objects; to remove it, run: isthmus \
         bucket set {bucket} --retention none"
    ))
}
