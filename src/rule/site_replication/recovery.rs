//! The recovery windows of a site, from its SiteReplications and BucketClasses. Pure.
use super::SiteGroup;
use crate::resource::replication_rule::Brake;
use crate::snapshot::Snapshot;
use crate::{Rule, accept};
use storage_core::shared_buckets::Window;

/// Parses a number of days such as `30d`.
pub fn parse_days(text: &str) -> Result<u32, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse().ok());
    days.filter(|days| (1..=99_999).contains(days)).ok_or("expected a number of days such as 30d")
}

/// Parses the field of a window.
pub fn days(window: &Option<String>) -> Option<u32> {
    parse_days(window.as_ref()?).ok()
}

/// Returns the windows of the Site named `site`. None depends on a peer, so that no peer can end one by leaving.
pub fn windows(snapshot: &Snapshot, site: &str) -> Vec<Window> {
    let of_groups = snapshot.site_groups(site).into_iter().filter_map(|SiteGroup { spec, .. }| {
        let (days, history_days) = (days(&spec.recovery_window)?, days(&spec.history_window));
        Some(Window { include: spec.buckets.include, exclude: spec.buckets.exclude, class: None, days, history_days })
    });
    let of_classes = snapshot.classes(site).into_iter().filter_map(|class| class.terms().window);
    let is_bundled = snapshot.rules.sites.get(site).is_some_and(|own| own.external.is_none());
    of_groups.chain(of_classes).filter(|_| is_bundled).collect()
}

/// Whether a rule wants mass deletes held although they can be undone. `choice` is its `holdRecoverableDeletes`.
pub fn asks_for_brake(rule: &Rule, choice: Option<bool>) -> bool {
    choice.unwrap_or_else(|| accept::brake(&Brake::default()).ok() != Some(rule.brake))
}
