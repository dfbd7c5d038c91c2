//! When the long background passes of a store or a replicator last finished.
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};

/// The names of the variants, in lower case, appear in reports and stored keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassKind {
    Scrub,
    Collection,
    Lifecycle,
    Verification,
}

/// When a background pass last finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PassStatus {
    /// `scrub`, `collection`, `lifecycle` or `verification`.
    pub kind: String,
    /// The drive, erasure set or link that the pass covers. Empty for the whole store.
    pub scope: String,
    /// When it last finished, in Unix milliseconds. Absent before the first time.
    pub finished_at: Option<u64>,
    /// When it is overdue unless it has finished again, in Unix milliseconds.
    pub due_at: u64,
}

/// The passes that run in one store or replicator.
#[derive(Default)]
pub struct Passes(Mutex<Vec<Weak<PassStatus>>>);

impl Passes {
    /// Lists a pass for as long as the returned value lives.
    #[must_use]
    pub fn show(&self, kind: PassKind, scope: &str, finished_at: Option<u64>, due_at: u64) -> Arc<PassStatus> {
        let kind = format!("{kind:?}").to_lowercase();
        let status = Arc::new(PassStatus { kind, scope: scope.into(), finished_at, due_at });
        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&status));
        status
    }

    /// Returns the pass of each kind that is due first.
    pub fn list(&self) -> Vec<PassStatus> {
        let mut all: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        all.sort_by(|a, b| (&a.kind, a.due_at).cmp(&(&b.kind, b.due_at)));
        all.dedup_by(|a, b| a.kind == b.kind);
        all.into_iter().map(Arc::unwrap_or_clone).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_each_kind_the_running_pass_that_is_due_first_is_listed() {
        let passes = Passes::default();
        let scopes = || passes.list().into_iter().map(|pass| pass.scope).collect::<Vec<_>>();
        let _others = [passes.show(PassKind::Scrub, "a", None, 9), passes.show(PassKind::Collection, "b", None, 20)];
        let first = passes.show(PassKind::Scrub, "c", Some(1), 5);
        assert_eq!(scopes(), ["b", "c"]);
        drop(first);
        assert_eq!(scopes(), ["b", "a"]);
    }
}
