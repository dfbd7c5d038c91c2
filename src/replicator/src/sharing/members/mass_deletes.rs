//! Decides which mass deletes pass the brake, and remembers them for the alert, which must outlive a deleted bucket's links.
use super::Members;
use isthmus_rule::Rule;
use isthmus_rule::site_replication::recovery_window;

/// How long a mass delete is reported.
const ALERT_MILLIS: u64 = 3_600_000;

impl Members {
    /// Whether a rule's bucket has a recovery window, and the rule does not ask for a brake.
    pub(crate) fn passes_mass_deletes(&self, peer: &str, rule: &Rule) -> bool {
        // A migrating bucket has no window yet.
        if rule.is_import() || self.windows.lock().is_empty() {
            return false;
        }
        let class = self.binding(peer, &rule.bucket).and_then(|binding| binding.class);
        let choice = if rule.is_derived() {
            self.with(peer, |member, _| {
                let of_class = member.is_strict(class.as_deref()).then_some(false);
                of_class.or(member.group.spec.template.hold_recoverable_deletes)
            })
            .flatten()
        } else {
            rule.hold_recoverable_deletes
        };
        let recovers = self.windows.lock().recovery_days(&rule.bucket, class.as_deref()).is_some();
        recovers && !recovery_window::asks_for_brake(rule, choice)
    }

    pub(crate) fn note_mass_delete(&self, bucket: &str) {
        if self.mass_deletes.lock().insert(bucket.into(), self.clock.now_millis()).is_none() {
            tracing::warn!(bucket, "Replicating a mass delete; `isthmus bucket restore` can undo it.");
        }
    }

    /// Returns the buckets with a recent mass delete.
    pub(crate) fn mass_deletes(&self) -> Vec<String> {
        let mut all = self.mass_deletes.lock();
        all.retain(|_, at| self.clock.now_millis().saturating_sub(*at) < ALERT_MILLIS);
        all.keys().cloned().collect()
    }
}
