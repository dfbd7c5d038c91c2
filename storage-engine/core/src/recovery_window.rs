//! Decides a bucket's recovery window and how long its old versions stay, from the settings of its site, its class and the
//! bucket itself, and from how it is replicated. Pure.
pub mod keep;

use crate::bucket_pattern;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The days of the window that a replicated bucket has if nobody has chosen a length.
pub const DEFAULT_DAYS: u32 = 30;
/// The days of a window without a time limit. No clock reaches its end, and its milliseconds fit a `u64`.
pub const UNLIMITED_DAYS: u32 = u32::MAX;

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
    /// The length of the window in days, or `None` if the bucket must have none unless it is replicated.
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
    /// The history window of the class that shares the bucket.
    pub class_history_days: Option<u32>,
    /// The longest history window of the site replications that share the bucket.
    pub shared_history_days: Option<u32>,
    /// The history of a bucket that is no longer shared, if that was longer than its default window.
    pub former_history_days: Option<u32>,
    /// Whether anybody has asked for versioning or Object Lock.
    pub keeps_versions: bool,
    pub is_replicated: bool,
    /// The default window of the bucket's replication, or of its last one.
    pub default_days: Option<u32>,
    /// The length that another site has given the bucket, and that may shorten its window here.
    pub peer_days: Option<u32>,
    /// The length that another site has given the bucket, and that counts only if it is longer.
    pub minimum_days: Option<u32>,
}

impl Subject<'_> {
    /// Returns the length from other sites, if it replaces a window of `own_days`. No peer can shorten that of a backup.
    fn days_from_peers(&self, own_days: u32) -> Option<u32> {
        let is_backup = self.default_days == Some(UNLIMITED_DAYS);
        let chosen = self.peer_days.filter(|days| !is_backup || *days > own_days);
        self.minimum_days.filter(|days| *days > chosen.unwrap_or(own_days)).or(chosen)
    }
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
    /// The bucket's own length, which has come from a peer.
    Peer,
    /// Somebody has asked for versioning.
    Versioning,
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
            Source::Peer => write!(f, "the bucket's own setting, from another site"),
            Source::Versioning => write!(f, "versioning, which was asked for"),
        }
    }
}

/// The settings that apply to one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effective {
    /// For how long the site keeps what is removed, which may be [`UNLIMITED_DAYS`].
    pub recovery_days: Option<u32>,
    pub recovery_source: Source,
    /// Whether a resource of this site gives the bucket a window. Only such a window turns versioning on.
    pub is_explicit: bool,
    /// The default window, which the bucket keeps when its replication ends.
    pub default_days: Option<u32>,
    /// Whether the old versions stay until a lifecycle rule removes them. A class's history window counts as one.
    pub keeps_versions: bool,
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

    /// Returns what a bucket keeps, and for how long.
    pub fn effective(&self, subject: Subject<'_>) -> Effective {
        let Subject { bucket, class, .. } = subject;
        let own = self.named.get(bucket);
        let named = own.and_then(|own| own.recovery.as_ref());
        let kept_by = own.and_then(|own| own.kept_by.clone());
        let keeps_versions = subject.keeps_versions || kept_by.is_some();
        let covering = || self.general.iter().chain(subject.saved_class_window).filter(|it| it.covers(bucket, class));
        let longest = covering().max_by_key(|it| it.days);
        let is_explicit = named.map_or(longest.is_some(), |named| named.days.is_some());

        // A team's claim replaces the history windows of replication.
        let of_class = subject.claimed_history_days.or(subject.class_history_days).map(|days| (days, class));
        let of_site = subject.shared_history_days.filter(|_| subject.claimed_history_days.is_none());
        let of_site = of_site.map(|days| (days, None));
        let of_windows = covering().filter_map(|it| Some((it.history_days?, it.class.as_deref())));
        let longest_history = of_windows.chain(of_site).chain(of_class).max_by_key(|(days, _)| *days);

        // Only a team's history window expires versions that were asked for, but a longer one of the site still delays that.
        let has_team_history =
            of_class.is_some() || covering().any(|it| it.class.is_some() && it.history_days.is_some());
        let may_expire = kept_by.is_none() && (has_team_history || !keeps_versions);
        let chosen = longest_history.filter(|_| may_expire);

        // An administrator who has limited the history of a backup does not want it kept for ever out of sight.
        let by_default = match (subject.default_days, chosen) {
            (Some(UNLIMITED_DAYS), Some((days, _))) => Some(days.max(DEFAULT_DAYS)),
            (days, _) => days,
        };
        let by_default = by_default.map(|days| (days, Source::Default));
        let general = longest.map(|it| (it.days, it.source(bucket))).or(by_default);

        // A setting that names the bucket wins, except that no replicated bucket can be without a window.
        let named = named.filter(|named| named.days.is_some() || !subject.is_replicated);
        let (recovery_days, recovery_source) = match (named, general) {
            (Some(named), _) => (named.days, Source::Bucket(named.resource.clone())),
            (None, Some((days, source))) => match subject.days_from_peers(days) {
                Some(days) => (Some(days), Source::Peer),
                None => (Some(days), source),
            },
            (None, None) => (None, Source::Default),
        };

        // The default window outlives the peers, and must not then expire what the site's longer history has kept.
        let keeps_former_history = !is_explicit && subject.former_history_days > recovery_days;

        // An explicit window lengthens a shorter history. Under a default one, the expired versions are kept out of sight.
        let (history_days, history_source) = match (kept_by, chosen) {
            (Some(resource), _) => (None, Source::Bucket(resource)),
            (None, Some((days, class))) if !is_explicit || Some(days) >= recovery_days => {
                (Some(days), class.map_or(Source::Site, |class| Source::Class(class.into())))
            }
            (None, None) if keeps_versions => (None, Source::Versioning),
            (None, None) if recovery_days.is_none() => (None, Source::Default),
            (None, None) if keeps_former_history => (subject.former_history_days, Source::Site),
            (None, _) => (recovery_days.filter(|days| *days != UNLIMITED_DAYS), Source::RecoveryWindow),
        };

        Effective {
            recovery_days,
            recovery_source,
            is_explicit,
            default_days: recovery_days.and(subject.default_days),
            keeps_versions,
            history_days,
            history_source,
            expires_earlier_history: chosen.is_some(),
        }
    }

    /// Returns the days of the window that the site's resources give a bucket. A default window does not count.
    pub fn recovery_days(&self, bucket: &str, class: Option<&str>) -> Option<u32> {
        self.effective(Subject { bucket, class, ..Subject::default() }).recovery_days
    }

    /// Returns the days that a resource gives a bucket by name.
    pub fn own_days(&self, bucket: &str) -> Option<u32> {
        self.named.get(bucket)?.recovery.as_ref()?.days
    }

    /// Lists the buckets whose `recoveryWindow` is `none`.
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

    fn replicated(default_days: u32) -> Subject<'static> {
        Subject { bucket: "named", is_replicated: true, default_days: Some(default_days), ..Subject::default() }
    }

    /// Returns the days of the recovery window and of the history.
    fn days(windows: &Windows, subject: Subject<'_>) -> (Option<u32>, Option<u32>) {
        let effective = windows.effective(subject);
        (effective.recovery_days, effective.history_days)
    }

    #[test]
    fn a_replicated_bucket_has_the_default_window_unless_its_site_has_chosen_a_length() {
        let unset = Windows::default();
        assert_eq!(days(&unset, replicated(DEFAULT_DAYS)), (Some(30), Some(30)));
        assert_eq!(days(&unset, replicated(UNLIMITED_DAYS)), (Some(UNLIMITED_DAYS), None));
        assert!(!unset.effective(replicated(DEFAULT_DAYS)).is_explicit);

        assert_eq!(days(&site(None, window(Some(2))), replicated(UNLIMITED_DAYS)), (Some(2), Some(2)));
        assert_eq!(days(&site(None, Overrides::default()), replicated(UNLIMITED_DAYS)), (Some(30), Some(30)));
    }

    #[test]
    fn the_default_window_outlives_replication_and_only_then_can_be_ended() {
        let former = Subject { is_replicated: false, ..replicated(DEFAULT_DAYS) };
        assert_eq!(days(&Windows::default(), former), (Some(30), Some(30)));

        let none = Windows { general: Vec::new(), ..site(None, window(None)) };
        assert_eq!(days(&none, replicated(DEFAULT_DAYS)), (Some(30), Some(30)));
        assert_eq!((none.effective(former).recovery_days, none.effective(former).default_days), (None, None));
    }

    #[test]
    fn a_default_window_does_not_change_a_history_window_which_in_turn_limits_it() {
        for (default_days, history_days, recovery_days) in
            [(DEFAULT_DAYS, 1, 30), (DEFAULT_DAYS, 90, 30), (UNLIMITED_DAYS, 1, 30), (UNLIMITED_DAYS, 90, 90)]
        {
            let subject = Subject { shared_history_days: Some(history_days), ..replicated(default_days) };
            assert_eq!(days(&Windows::default(), subject), (Some(recovery_days), Some(history_days)));
        }
    }

    #[test]
    fn only_the_history_window_of_a_class_expires_versions_that_were_asked_for() {
        let windows = site(Some(90), Overrides::default());
        let asked = Subject { keeps_versions: true, shared_history_days: Some(90), ..replicated(DEFAULT_DAYS) };
        assert_eq!(days(&windows, asked), (Some(30), None));
        assert_eq!(days(&windows, Subject { class: Some("gold"), ..asked }), (Some(60), None));

        let (windows, asked) = (site(None, Overrides::default()), Subject { shared_history_days: None, ..asked });
        assert_eq!(days(&windows, Subject { class_history_days: Some(40), ..asked }), (Some(30), Some(40)));
        assert_eq!(days(&windows, Subject { claimed_history_days: Some(3), ..asked }), (Some(30), Some(30)));
    }

    #[test]
    fn asking_for_versioning_does_not_shorten_the_history_of_a_team() {
        let windows = site(Some(90), Overrides::default());
        for keeps_versions in [false, true] {
            let claimed = Subject { keeps_versions, claimed_history_days: Some(40), ..replicated(DEFAULT_DAYS) };
            assert_eq!(days(&windows, claimed), (Some(30), Some(90)));
        }
    }

    #[test]
    fn the_length_from_a_peer_yields_to_a_local_one_and_never_limits_a_backup() {
        let recovery_days = |windows: &Windows, default_days, peer_days, minimum_days| {
            days(windows, Subject { peer_days, minimum_days, ..replicated(default_days) }).0.unwrap()
        };
        let of_site = site(None, Overrides::default());
        assert_eq!(recovery_days(&of_site, DEFAULT_DAYS, Some(7), None), 7);
        assert_eq!(recovery_days(&of_site, DEFAULT_DAYS, None, Some(7)), 30);
        assert_eq!(recovery_days(&of_site, DEFAULT_DAYS, Some(7), Some(365)), 365);
        assert_eq!(recovery_days(&of_site, UNLIMITED_DAYS, Some(7), None), 30);
        assert_eq!(recovery_days(&Windows::default(), UNLIMITED_DAYS, Some(7), Some(365)), UNLIMITED_DAYS);
        assert_eq!(recovery_days(&site(None, window(Some(2))), DEFAULT_DAYS, Some(7), Some(365)), 2);
    }

    #[test]
    fn the_golden_overrides_are_read() {
        let golden = r#"{"named": {"recovery": {"days": null, "resource": "SiteReplication own"}, "kept_by": "x"}}"#;
        let read: BTreeMap<String, Overrides> = serde_json::from_str(golden).unwrap();
        assert_eq!(read["named"], Overrides { kept_by: Some("x".into()), ..window(None) });
    }
}
