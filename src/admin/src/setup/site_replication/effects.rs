//! Says what a request's windows change in each bucket: versioning, what expires, and the use of its quota.
use super::SiteReplication;
use super::{SiteRequest, edit, window};
use crate::setup::error::Error;
use isthmus_backend::ProvisionRequest;
use isthmus_rule::Resources;
use isthmus_rule::days::window_days;
use isthmus_rule::site_replication::{SiteGroup, recovery_window};
use isthmus_support::words::{bytes, count, some_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use storage_core::bucket_pattern::any_matches;
use storage_core::lifecycle::Amount;
use storage_core::shared_buckets::preview::{OldVersions, ProposedWindows, WindowEffect};
use storage_core::shared_buckets::{Request, Response, Windows};

const EXPIRES_NOW: &str = "will be deleted permanently by midnight (UTC), beginning in five minutes.";

/// What a change of the windows does to one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WindowNote {
    /// Whether versions that the bucket has now may be deleted within a day, or it loses its recovery window.
    pub is_warning: bool,
    pub message: String,
}

impl WindowNote {
    /// Returns the warning that this amount, such as `3 old versions (1.0KiB)`, is about to be deleted.
    pub fn expiring(bucket: &str, amount: &str) -> WindowNote {
        WindowNote { is_warning: true, message: format!("{bucket}: {amount} {EXPIRES_NOW}") }
    }

    /// Returns the warning that the old versions of a bucket could not be counted.
    pub fn unknown(bucket: &str, why: &str) -> WindowNote {
        let message = format!(
            "Cannot tell which old versions will expire: {why}. To check, run: isthmus bucket lifecycle {bucket}"
        );
        WindowNote { is_warning: true, message }
    }
}

impl fmt::Display for WindowNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  {}", if self.is_warning { "WARNING" } else { "BUCKET" }, self.message)
    }
}

impl SiteReplication<'_> {
    /// Returns one note for each bucket whose windows the request changes. Call it before the request is carried out.
    pub(in crate::setup) async fn bucket_notes(self, request: &SiteRequest) -> Vec<WindowNote> {
        // The request itself reports why it is invalid.
        let Ok(groups) = self.groups_after(request).await else { return Vec::new() };
        let mut notes = self.previewed_windows(request, &groups).await;
        if request.spec.contains_key("buckets") {
            notes.extend(self.ending_windows(&groups).await);
        }
        notes
    }

    /// Warns if buckets lose their recovery window because these resources no longer select them.
    async fn ending_windows(self, groups: &[SiteGroup]) -> Option<WindowNote> {
        let before = self.windows();
        let after = recovery_window::windows_with(&self.local.rules.borrow(), &self.local.site, groups);
        let mut buckets = self.local.provision(ProvisionRequest::List).await.ok()??.buckets;
        buckets.retain(|it| before.recovery_days(it, None).is_some() && after.recovery_days(it, None).is_none());

        let first = buckets.first()?;
        let message = format!(
            "The recovery window ends for {}. Only a bucket that was replicated gets the default one instead. To keep it, run: \
             isthmus replicate {first} --recovery-window {}d",
            some_of(&buckets, ", "),
            before.recovery_days(first, None)?
        );
        Some(WindowNote { is_warning: true, message })
    }

    /// Returns what the store expects from the windows of these resources.
    async fn previewed_windows(self, request: &SiteRequest, groups: &[SiteGroup]) -> Vec<WindowNote> {
        let windows = Vec::from_iter(groups.iter().filter_map(proposed));
        let named = recovery_window::windows_with(&self.local.rules.borrow(), &self.local.site, groups).named;
        let is_bundled = self.local.own().is_ok_and(|own| own.external.is_none());
        // The end of a window matters too, because the default one can be shorter.
        let has_windows = !windows.is_empty() || !named.is_empty() || !self.windows().is_empty();
        let Some(store) = self.local.provisioning.as_ref().filter(|_| is_bundled && has_windows) else {
            return Vec::new();
        };

        let why = match store.share_buckets(Request::PreviewWindows { windows, named }).await {
            Ok(Some(Response::Effects(effects))) => {
                let mut notes = describe_limited(request, &effects);
                notes.extend(effects.iter().flat_map(describe).chain(describe_kept(&effects)));
                return notes;
            }
            Ok(_) => "the store gave an unexpected response".to_owned(),
            Err(error) => error.to_string(),
        };
        vec![WindowNote::unknown(request.bucket.as_deref().unwrap_or("BUCKET"), &why)]
    }

    /// Returns the site's resources as they would be after the request.
    async fn groups_after(self, request: &SiteRequest) -> Result<Vec<SiteGroup>, Error> {
        edit::check(request)?;
        let names = Vec::from_iter(request.peers.iter().map(|peer| peer.name.clone()));
        let planned = edit::plan(&self.stored_groups().await?, &self.local.site, request, &names)?;
        self.groups_with(&planned)
    }
}

/// Names the selected buckets for which a window of the site changes nothing, because they have their own setting.
pub(super) fn exceptions(windows: &Windows, selects: &dyn Fn(&str) -> bool) -> Vec<WindowNote> {
    let selected = windows.named.iter().filter(|(bucket, _)| selects(bucket));
    let notes = selected.filter_map(|(bucket, own)| {
        let window = own.recovery.as_ref()?;
        let length = window.days.map_or("none".into(), |days| format!("{days}d"));
        let message = format!("{bucket}: It keeps its own recovery window ({length}), which {} sets.", window.resource);
        Some(WindowNote { is_warning: false, message })
    });
    notes.collect()
}

/// Names the written rules that go on sending the buckets which site replication now excludes.
pub(super) fn remaining_rules(set: &Resources, site: &str, excluded: &[String]) -> Vec<WindowNote> {
    let written = set.rules.values().filter(|rule| rule.site == site && !rule.is_derived());
    let notes = written.filter(|rule| any_matches(excluded, &rule.bucket)).map(|rule| {
        let name = &rule.name;
        let bucket = &rule.bucket;
        let message =
            format!("{bucket}: Rule {name} still replicates it. To end that, run: isthmus rule remove {name}");
        WindowNote { is_warning: false, message }
    });
    notes.collect()
}

/// Returns the windows of a resource, if it has any.
fn proposed(SiteGroup { spec, .. }: &SiteGroup) -> Option<ProposedWindows> {
    let recovery_days = window_days(&spec.recovery_window);
    let history_days = window_days(&spec.history_window);
    recovery_days.or(history_days)?;
    let buckets = spec.buckets.clone();
    Some(ProposedWindows { include: buckets.include, exclude: buckets.exclude, recovery_days, history_days })
}

/// Describes an effect, unless the notes on the whole site say all there is. A note ends with its command, if it has one, so
/// that the CLI can add the site.
fn describe(effect: &WindowEffect) -> Vec<WindowNote> {
    let WindowEffect { bucket, days, .. } = effect;
    let note = |is_warning, sentences: &[String]| WindowNote {
        is_warning,
        message: format!("{bucket}: {}", sentences.join(" ")),
    };

    let mut sentences = Vec::new();
    if effect.enables_versioning {
        sentences.push("Versioning is turned on.".to_owned());
    }
    match &effect.old_versions {
        _ if effect.keeps_versions => {}
        Some(old) => sentences.extend(describe_old_versions(effect, old)),
        None => sentences.push("Its own lifecycle rules decide when old versions expire.".into()),
    }
    let may_expire_now =
        effect.old_versions.is_some_and(|old| old.due.versions > 0 || !old.is_complete && !effect.spares_history);
    let mut notes = Vec::from_iter((!sentences.is_empty()).then(|| note(may_expire_now, &sentences)));

    let limits = [effect.quota_bytes.map(bytes), effect.quota_objects.map(|limit| count(limit, "object"))];
    let limits = Vec::from_iter(limits.into_iter().flatten());
    if !limits.is_empty() && !effect.keeps_versions {
        let period = if effect.old_versions.is_some() { format!("for {days}d") } else { "until it expires".into() };
        let sentence = format!(
            "Whatever is overwritten or deleted counts towards its quota of {} {period}, so writes can be refused. To \
             see how much is used, run: isthmus bucket list",
            limits.join(" and ")
        );
        notes.push(note(false, &[sentence]));
    }
    notes
}

/// Warns of the buckets whose recovery window gets a time limit, with one note for each length.
fn describe_limited(request: &SiteRequest, effects: &[WindowEffect]) -> Vec<WindowNote> {
    let mut by_days = BTreeMap::<u32, Vec<&str>>::new();
    for effect in effects {
        if let Some(days) = effect.limited_to_days {
            by_days.entry(days).or_default().push(effect.bucket.as_str());
        }
    }

    // A history window sets a limit too, which this command would not end.
    let sets_length = request.spec.get(window::FIELD).is_some_and(|it| !it.is_null());
    let selection = request.bucket.as_deref().unwrap_or("--all");
    let undo = format!(" To return to no limit, run: isthmus replicate {selection} --recovery-window auto");
    let remedy = if sets_length { undo.as_str() } else { "" };

    let notes = by_days.into_iter().map(|(days, buckets)| {
        let message = format!(
            "{}: This site is the backup, and has kept everything without a time limit. What was overwritten or deleted \
             more than {days}d ago will be freed permanently.{remedy}",
            some_of(&buckets, ", ")
        );
        WindowNote { is_warning: true, message }
    });
    notes.collect()
}

/// Names the buckets whose old versions no window expires.
fn describe_kept(effects: &[WindowEffect]) -> Option<WindowNote> {
    let buckets = Vec::from_iter(effects.iter().filter(|it| it.keeps_versions).map(|it| it.bucket.as_str()));
    let bucket = match buckets[..] {
        [] => return None,
        [only] => only,
        _ => "BUCKET",
    };
    let message = format!(
        "{}: Versioning was asked for, so only lifecycle rules expire old versions. To add one, run: isthmus bucket expire \
         {bucket} --noncurrent 30d",
        some_of(&buckets, ", ")
    );
    Some(WindowNote { is_warning: false, message })
}

/// Says what happens to the noncurrent versions that a bucket has now.
fn describe_old_versions(effect: &WindowEffect, old: &OldVersions) -> Vec<String> {
    let WindowEffect { bucket, days, .. } = effect;
    let amount = |it: Amount| {
        let bound = if old.is_complete { "" } else { "At least " };
        format!("{bound}{} ({})", count(it.versions, "old version"), bytes(it.bytes))
    };

    let mut sentences = Vec::new();
    if old.due.versions > 0 {
        sentences.push(format!("{} {EXPIRES_NOW}", amount(old.due)));
    }
    if old.later.versions > 0 {
        sentences.push(format!("{} will expire within {days}d.", amount(old.later)));
    }

    let expire = format!("To delete them instead, run: isthmus bucket expire {bucket} --noncurrent {days}d");
    if old.spared.versions > 0 {
        sentences.push(format!("{} will stay. {expire}", amount(old.spared)));
    } else if !old.is_complete && effect.spares_history {
        sentences.push(format!("Any old versions from before the window will stay. {expire}"));
    }
    if !old.is_complete && !effect.spares_history {
        sentences.push(format!("For the full count of what expires now, run: isthmus bucket lifecycle {bucket}"));
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effect(old: OldVersions, spares_history: bool) -> WindowEffect {
        WindowEffect { bucket: "logs".into(), days: 30, spares_history, old_versions: Some(old), ..Default::default() }
    }

    #[test]
    fn a_bucket_in_which_nothing_changes_gets_no_note() {
        assert_eq!(describe(&effect(OldVersions { is_complete: true, ..OldVersions::default() }, true)), []);
    }

    #[test]
    fn the_buckets_that_keep_their_versions_share_one_note() {
        let kept = |name: &str| WindowEffect { bucket: name.into(), keeps_versions: true, ..Default::default() };
        assert_eq!(describe(&kept("logs")), []);
        let note = describe_kept(&[kept("logs"), kept("state")]).unwrap().to_string();
        assert!(note.starts_with("BUCKET  logs, state: Versioning was asked for"), "{note}");
    }

    #[test]
    fn a_time_limit_for_a_backup_is_a_warning() {
        let request = SiteRequest::for_window(None, Some(30));
        let other = WindowEffect { bucket: "logs".into(), ..Default::default() };
        let backup = WindowEffect { bucket: "copy".into(), limited_to_days: Some(30), ..Default::default() };

        let notes = describe_limited(&request, &[other, backup]);
        assert_eq!(notes.len(), 1);
        let note = notes[0].to_string();
        assert!(note.starts_with("WARNING  copy: ") && note.ends_with("--all --recovery-window auto"), "{note}");
    }

    #[test]
    fn an_unfinished_count_is_never_taken_for_nothing() {
        let spared = describe(&effect(OldVersions::default(), true))[0].to_string();
        assert!(spared.starts_with("BUCKET  logs: Any old versions from before the window will stay"), "{spared}");

        let unknown = describe(&effect(OldVersions::default(), false))[0].to_string();
        assert!(unknown.starts_with("WARNING") && unknown.contains("isthmus bucket lifecycle logs"), "{unknown}");

        let due = Amount { versions: 7, bytes: 1024 };
        let partly = describe(&effect(OldVersions { due, ..OldVersions::default() }, false))[0].to_string();
        assert!(partly.contains("At least 7 old versions (1.0KiB) will be deleted"), "{partly}");
    }
}
