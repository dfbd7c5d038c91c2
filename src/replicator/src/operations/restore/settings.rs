//! Says what a restore does about the settings that have changed since the restored time. Pure.
use storage_object::recovery_window::{Revival, SettingChange};

/// Warns of a peer that cannot give its copy of a revived bucket the settings that sites do not share.
pub(super) fn peer_warning(peer: &str, why: &str) -> String {
    format!(
        "{peer} got only the shared settings, so set its own notifications, transitions and inventories again: {why}"
    )
}

/// How the bucket that gets the objects relates to the one of the restored time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Same,
    /// The restore creates the deleted bucket again.
    Revived,
    /// A client has deleted the bucket, and created another one of its name.
    Successor,
}

/// Warns of each change, because it may be part of the damage.
pub(super) fn warnings(changes: &[SettingChange], target: Target) -> Vec<String> {
    let warning = |change: &SettingChange| {
        if target == Target::Successor && change.revival != Revival::Unset {
            return format!(
                "the bucket was deleted and created again, so its {} setting of that time does not come back; set it \
                 again if you need it",
                change.name
            );
        }

        let outcome = match change.revival {
            _ if target != Target::Revived => "stays as it is now; check it",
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
