//! Decides a bucket's recovery window and how long its old versions stay, from the settings of its site, its class and the
//! bucket itself. Pure.
use crate::bucket_pattern;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A recovery window, and the buckets that have it whether or not a peer shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Window {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// Selects the buckets of this class's teams, whatever their names are.
    pub class: Option<String>,
    pub days: u32,
    /// The history window in days, if the operator has set one too. Unlike the recovery window, it also
    /// expires earlier history.
    pub history_days: Option<u32>,
}

impl Window {
    fn covers(&self, bucket: &str, class: Option<&str>) -> bool {
        let is_of_class = class.is_some() && self.class.as_deref() == class;
        let is_included = is_of_class || bucket_pattern::any_matches(&self.include, bucket);
        is_included && !bucket_pattern::any_matches(&self.exclude, bucket)
    }

    fn source(&self, bucket: &str) -> Source {
        match &self.class {
            Some(class) => Source::Class(class.clone()),
            None if self.include.iter().any(|name| name == bucket) => Source::Selection,
            None => Source::Site,
        }
    }
}

/// The recovery window that a resource gives one bucket by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedWindow {
    /// The length of the window in days, or `None` if the bucket must have no window.
    pub days: Option<u32>,
    /// The kind and name of the resource that sets the window.
    pub resource: String,
}

/// The settings of one bucket that replace those of its site and its class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overrides {
    pub recovery: Option<NamedWindow>,
    /// The kind and name of the resource that makes the bucket keep its noncurrent versions indefinitely, if there is one.
    pub kept_by: Option<String>,
}

/// All windows of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Windows {
    /// The windows of selections of buckets. Among these, the longest wins.
    pub general: Vec<Window>,
    /// The settings of individual buckets, by bucket name.
    pub named: BTreeMap<String, Overrides>,
}

/// The facts about a bucket that decide its effective settings, apart from the site's windows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subject<'a> {
    pub bucket: &'a str,
    pub class: Option<&'a str>,
    /// The window that the store has saved for the class, which outlives the class.
    pub saved_class_window: Option<&'a Window>,
    /// The history window of the team's claim on the bucket.
    pub claimed_history_days: Option<u32>,
    /// The longest history window of the site replications that share the bucket.
    pub shared_history_days: Option<u32>,
}

/// Where an effective setting comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// No resource sets the value, so its default applies.
    Default,
    Site,
    /// A selection that lists the bucket by name, such as the window that a peer has proposed for it.
    Selection,
    Class(String),
    /// A resource that names the bucket.
    Bucket(String),
    RecoveryWindow,
    LifecycleRule(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => write!(f, "the default"),
            Source::Site => write!(f, "the site's setting"),
            Source::Selection => {
                write!(f, "a SiteReplication that lists the bucket; a longer window of the site would win")
            }
            Source::Class(class) => write!(f, "BucketClass {class}"),
            Source::Bucket(resource) => write!(f, "the bucket's own setting, in {resource}"),
            Source::RecoveryWindow => write!(f, "the recovery window"),
            Source::LifecycleRule(id) => write!(f, "the bucket's lifecycle rule {id}"),
        }
    }
}

/// The settings that apply to one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effective {
    pub recovery_days: Option<u32>,
    pub recovery_source: Source,
    /// For how long a noncurrent version stays, or `None` for ever.
    pub history_days: Option<u32>,
    pub history_source: Source,
    /// Whether the operator has chosen a history window. Otherwise the versions from before the recovery window stay.
    pub expires_earlier_history: bool,
}

impl Windows {
    pub fn is_empty(&self) -> bool {
        self.general.is_empty() && self.named.is_empty()
    }

    /// Returns the settings of a bucket. Those that name the bucket win, and otherwise the longest window does.
    pub fn effective(&self, subject: Subject<'_>) -> Effective {
        let Subject { bucket, class, .. } = subject;
        let own = self.named.get(bucket);
        let covering = || self.general.iter().chain(subject.saved_class_window).filter(|it| it.covers(bucket, class));
        let source_of = |class: Option<&str>| class.map_or(Source::Site, |class| Source::Class(class.into()));

        let (recovery_days, recovery_source) = if let Some(named) = own.and_then(|own| own.recovery.as_ref()) {
            (named.days, Source::Bucket(named.resource.clone()))
        } else if let Some(longest) = covering().max_by_key(|it| it.days) {
            (Some(longest.days), longest.source(bucket))
        } else {
            (None, Source::Default)
        };

        // A team's claim replaces the history window of site replication.
        let claimed = subject.claimed_history_days.map(|days| (days, class));
        let shared = claimed.or(subject.shared_history_days.map(|days| (days, None)));
        let of_windows = covering().filter_map(|it| Some((it.history_days?, it.class.as_deref())));
        let chosen = of_windows.chain(shared).max_by_key(|(days, _)| *days);

        // A version must stay for as long as a restore can need it.
        let (history_days, history_source) = match (own.and_then(|own| own.kept_by.clone()), chosen) {
            (Some(resource), _) => (None, Source::Bucket(resource)),
            (None, Some((days, class))) if Some(days) >= recovery_days => (Some(days), source_of(class)),
            (None, _) if recovery_days.is_some() => (recovery_days, Source::RecoveryWindow),
            (None, _) => (None, Source::Default),
        };
        let expires_earlier_history = chosen.is_some() && history_days.is_some();
        Effective { recovery_days, recovery_source, history_days, history_source, expires_earlier_history }
    }

    /// Returns the days of a bucket's recovery window.
    pub fn recovery_days(&self, bucket: &str, class: Option<&str>) -> Option<u32> {
        self.effective(Subject { bucket, class, ..Subject::default() }).recovery_days
    }

    /// Lists the buckets that must have no recovery window.
    pub fn unprotected(&self) -> impl Iterator<Item = &String> {
        let has_none = |own: &Overrides| own.recovery.as_ref().is_some_and(|window| window.days.is_none());
        self.named.iter().filter(move |(_, own)| has_none(own)).map(|(bucket, _)| bucket)
    }
}

impl From<Vec<Window>> for Windows {
    fn from(general: Vec<Window>) -> Windows {
        Windows { general, named: BTreeMap::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "SiteReplication own";

    fn site(history_days: Option<u32>, own: Overrides) -> Windows {
        let of_site = Window { include: vec!["*".into()], days: 30, history_days, ..Window::default() };
        let of_class = Window { class: Some("gold".into()), days: 60, ..Window::default() };
        Windows { general: vec![of_site, of_class], named: [("named".into(), own)].into() }
    }

    fn window(days: Option<u32>) -> Overrides {
        Overrides { recovery: Some(NamedWindow { days, resource: OWN.into() }), kept_by: None }
    }

    fn of(windows: &Windows, bucket: &str, class: Option<&str>) -> Effective {
        windows.effective(Subject { bucket, class, ..Subject::default() })
    }

    #[test]
    fn a_named_bucket_gets_a_shorter_or_longer_window_or_none_and_no_other_bucket_does() {
        for days in [Some(1), Some(365), None] {
            let windows = site(None, window(days));
            for class in [None, Some("gold")] {
                let named = of(&windows, "named", class);
                assert_eq!((named.recovery_days, named.history_days), (days, days));
                assert_eq!(named.recovery_source, Source::Bucket(OWN.into()));
                assert!(!named.expires_earlier_history);
            }

            let (other, of_team) = (of(&windows, "other", None), of(&windows, "other", Some("gold")));
            assert_eq!((other.recovery_days, other.recovery_source), (Some(30), Source::Site));
            assert_eq!((of_team.recovery_days, of_team.recovery_source), (Some(60), Source::Class("gold".into())));
        }
    }

    #[test]
    fn a_window_that_lists_its_bucket_is_not_taken_for_that_of_the_site() {
        for (days, expected) in [(7, (Some(30), Source::Site)), (90, (Some(90), Source::Selection))] {
            let mut windows = site(None, Overrides::default());
            windows.general.push(Window { include: vec!["photos".into()], days, ..Window::default() });
            let photos = of(&windows, "photos", None);
            assert_eq!((photos.recovery_days, photos.recovery_source), expected);
        }
    }

    #[test]
    fn old_versions_stay_for_the_longer_of_both_windows() {
        for (recovery_days, history_days, source) in
            [(None, 90, Source::Site), (Some(1), 90, Source::Site), (Some(365), 365, Source::RecoveryWindow)]
        {
            let named = of(&site(Some(90), window(recovery_days)), "named", None);
            assert_eq!((named.history_days, named.history_source), (Some(history_days), source));
            assert!(named.expires_earlier_history);
        }
    }

    #[test]
    fn no_history_window_applies_to_a_bucket_that_keeps_its_versions() {
        let windows = site(Some(90), Overrides { kept_by: Some(OWN.into()), recovery: None });
        let (claimed_history_days, shared_history_days) = (Some(3), Some(5));
        let subject = Subject { bucket: "named", claimed_history_days, shared_history_days, ..Subject::default() };
        let named = windows.effective(subject);
        assert_eq!((named.recovery_days, named.history_days), (Some(30), None));
        assert_eq!(named.history_source, Source::Bucket(OWN.into()));
    }

    #[test]
    fn the_golden_overrides_are_read() {
        let golden = r#"{"named": {"recovery": {"days": null, "resource": "SiteReplication own"}, "kept_by": "x"}}"#;
        let read: BTreeMap<String, Overrides> = serde_json::from_str(golden).unwrap();
        assert_eq!(read["named"], Overrides { kept_by: Some("x".into()), ..window(None) });
    }
}
