//! The warning for a site or a bucket that has no recovery window. Pure.

/// What replication lacks without a recovery window, apart from the undoing of mistakes.
pub(super) struct Unprotected {
    pub is_unordered: bool,
    pub withholds_deletes: bool,
    pub has_unbounded_history: bool,
}

impl Unprotected {
    pub fn sentence(&self, subject: &str) -> String {
        let lacks = [
            (true, "mistakes cannot be undone"),
            (self.is_unordered, "replicas are unordered"),
            (self.withholds_deletes, "permanent deletes stay at one site"),
            (self.has_unbounded_history, "overwrites and deletes free no space"),
        ];
        let lacks = Vec::from_iter(lacks.into_iter().filter_map(|(applies, what)| applies.then_some(what)));
        format!("{subject} has no recovery window: {}.", lacks.join(", "))
    }
}
