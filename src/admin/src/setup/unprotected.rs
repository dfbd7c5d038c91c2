//! The warning for a site or a bucket that has no explicit recovery window. Pure.

/// What replication lacks without an explicit recovery window.
pub(super) struct Unprotected {
    /// Whether the site runs on an external store, which has no default window either.
    pub is_external: bool,
    pub is_unordered: bool,
    pub withholds_deletes: bool,
}

impl Unprotected {
    /// Returns the warning, if anything is lacking.
    pub fn sentence(&self, subject: &str) -> Option<String> {
        let lacks = [
            (self.is_external, "mistakes cannot be undone"),
            (self.is_unordered, "replicas are unordered"),
            (self.withholds_deletes, "permanent deletes stay at one site"),
            (self.is_external, "overwrites and deletes free no space"),
        ];
        let lacks = Vec::from_iter(lacks.into_iter().filter_map(|(applies, what)| applies.then_some(what)));
        let window = if self.is_external { "recovery window" } else { "explicit recovery window" };
        (!lacks.is_empty()).then(|| format!("{subject} has no {window}: {}.", lacks.join(", ")))
    }
}
