//! Moves a link's checkpoint back, so that it sends the backlog of keys that it takes over from another rule's link.
//!
//! `replicator/state/handovers.rs` saves that backlog before the other link gives up the keys.
use super::{Checkpoint, DeleteHold, ExistingPass, Millis, Reach, Scope, Settings, Since};
use serde::{Deserialize, Serialize};
use storage_core::feed::Cursor;

/// What a link had not replicated when another one took over some of its keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Unfinished {
    pub scope: Scope,
    floor: Option<Cursor>,
    committed_through: Millis,
    /// Versions last changed before this time were not to be replicated. It is 0 if all were.
    since: Millis,
    /// Whether only a comparison with the peer can find the backlog.
    compares: bool,
    #[serde(rename = "brake")]
    delete_hold: Option<DeleteHold>,
}

impl Unfinished {
    /// Returns the backlog of a link at this checkpoint, or `None` if the checkpoint does not have the link's scope.
    pub fn at(checkpoint: &Checkpoint) -> Option<Unfinished> {
        let reach = checkpoint.reach.as_ref()?;
        let Reach { since, existing, .. } = reach;
        let is_comparing = existing.as_ref().is_some_and(|pass| pass.compares);
        Some(Unfinished {
            scope: reach.scope()?.clone(),
            floor: checkpoint.floor.clone(),
            committed_through: checkpoint.committed_through,
            since: since.as_ref().map_or(0, |since| since.at),
            // Reading the feed from its beginning would also send what is older than the rule.
            compares: is_comparing || since.is_some() && checkpoint.floor.is_none(),
            delete_hold: checkpoint.delete_hold,
        })
    }

    /// Adds this backlog to the checkpoint of the link that takes over, which has these settings.
    pub fn add_to(&self, checkpoint: &mut Checkpoint, settings: &Settings) {
        if let Some(hold) = self.delete_hold {
            checkpoint.delete_hold = Some(hold.handed_over(checkpoint.delete_hold));
        }
        if settings.existing_objects {
            // The link finds the backlog among the existing objects.
            checkpoint.reach.get_or_insert_with(|| Reach { covered: Some(settings.scope()), ..Reach::default() });
        } else {
            self.rewind(checkpoint, settings.scope());
        }
    }

    fn rewind(&self, checkpoint: &mut Checkpoint, scope: Scope) {
        let own_start = Unfinished::at(checkpoint).map_or(Millis::MAX, |own| own.start_of(&scope));
        let at = self.start_of(&scope).min(own_start);
        let Reach { since, existing, .. } = checkpoint.reach.take().unwrap_or_default();
        let cursor = earlier(&checkpoint.cursor, &self.floor).filter(|_| !self.compares);
        let compares = cursor.is_none() || existing.is_some_and(|pass| pass.compares);
        let until = checkpoint.cursor.clone().filter(|_| compares);
        checkpoint.floor = earlier(&checkpoint.floor, &self.floor).flatten().filter(|_| !compares);
        checkpoint.cursor = cursor.unwrap_or(checkpoint.cursor.take());
        checkpoint.committed_through = checkpoint.committed_through.min(self.committed_through);
        checkpoint.reach = Some(Reach {
            covered: (at == 0).then(|| scope.clone()),
            since: (at > 0).then(|| Since { at, scope, remade: since.and_then(|since| since.remade) }),
            existing: until.map(|until| ExistingPass { cursor: None, until, except: None, compares }),
        });
    }

    /// Returns the time since which every change in `scope` is replicated, once a link with that scope has sent this backlog.
    fn start_of(&self, scope: &Scope) -> Millis {
        if self.floor.is_none() || scope.has_objects_within(&self.scope) {
            self.since
        } else {
            self.since.max(self.committed_through.saturating_add(1))
        }
    }
}

/// Returns the earlier of two feed positions, if they can be ordered. The position `None` is the beginning of the feed.
fn earlier(one: &Option<Cursor>, other: &Option<Cursor>) -> Option<Option<Cursor>> {
    match (one, other) {
        (Some(a), Some(b)) if a == b || a.has_passed(b) => Some(other.clone()),
        (Some(a), Some(b)) => b.has_passed(a).then(|| one.clone()),
        _ => Some(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_backlog_is_read() {
        let golden = r#"{"floor":null,"committed_through":9,"since":5,"compares":true,
            "brake":{"engaged_at":8,"released_through":7,"release":1},
            "scope":{"filter":{"prefix":"logs/","tags":{}},"yields_to":[],"delete_markers":true,"version_deletes":false,
            "object_tags":true,"object_lock":true,"forward_all":false}}"#;
        let read: Unfinished = serde_json::from_str(golden).unwrap();
        assert_eq!(
            (read.scope.filter.prefix.as_str(), read.committed_through, read.since, read.compares),
            ("logs/", 9, 5, true)
        );
        let hold = DeleteHold { engaged_at: Some(8), released_through: 7, release: 1, has_suspended: false };
        assert_eq!(read.delete_hold, Some(hold));
    }
}
