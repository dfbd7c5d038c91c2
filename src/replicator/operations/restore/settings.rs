//! Says what a restore does about the settings that have changed since the restored time. Pure.
use storage_object::recovery::{Revival, SettingChange};

/// To its peers, a bucket that is created again is a new one.
pub(super) const OF_PEERS: &str =
    "the peers get only the shared settings; set their own notifications, transitions and inventories again";

/// Warns of each change, because it may be part of the damage. `is_revived` is whether the restore creates the bucket again.
pub(super) fn warnings(changes: &[SettingChange], is_revived: bool) -> Vec<String> {
    let warning = |change: &SettingChange| {
        let outcome = match change.revival {
            _ if !is_revived => "stays as it is now; check it",
            Revival::Earlier => "returns to its value of that time",
            Revival::LeftOut => "is left out; set it again if you need it",
            Revival::Last => "keeps its last value, because the earlier one is unknown; check it",
        };
        format!("the bucket's {} setting changed after that time, and {outcome}", change.name)
    };
    changes.iter().map(warning).collect()
}

/// Objects to a default retention that is newer than the restored time. Nobody could remove it from the restored objects.
pub(super) fn objection(changes: &[SettingChange], bucket: &str) -> Option<String> {
    changes.iter().find(|change| change.locks)?;
    Some(format!(
        "a default retention that was set after that time would lock the restored objects; to remove it, run: isthmus \
         bucket set {bucket} --retention none"
    ))
}
