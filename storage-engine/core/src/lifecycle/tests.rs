//! Tests of lifecycle decisions: the cases in S3's documentation, and properties that hold for any version history.
use super::*;
use proptest::prelude::*;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Birth, Guards, MadeBy, Order, Origin, Stamp, Tags, VersionId};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// 2026-01-01, 10:30 UTC.
const BORN: u64 = 1_767_263_400_000;
/// The midnight before.
const MIDNIGHT: u64 = 1_767_225_600_000;

fn version(n: u8, at: u64, kind: VersionKind) -> Version {
    let version_id = VersionId::from_bytes([n; 16]);
    let order = Order { hlc: Hlc::from_millis(at), origin: Origin::new("ams"), version_id };
    let birth = Birth { size_bytes: 100, ..Birth::blank(order, kind) };
    Version { birth: Some(birth), ..Version::blank("logs/a", version_id) }
}
fn object(n: u8, at: u64) -> Version {
    version(n, at, VersionKind::Object)
}
fn marker(n: u8, at: u64) -> Version {
    version(n, at, VersionKind::DeleteMarker)
}
fn purged(version: Version, at: u64, origin: Origin) -> Version {
    Version { purges: Stamp::new(Hlc::from_millis(at), origin).into(), ..version }
}
fn rules(text: &str) -> Lifecycle {
    let of = |rule: &str| format!("<Rule><Status>Enabled</Status>{rule}</Rule>");
    let rules: String = text.split('|').map(of).collect();
    Lifecycle::parse(&format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")).expect("a configuration")
}
/// What is due of a key whose versions are given newest first.
fn due(rules: &Lifecycle, versions: &[Version]) -> Vec<Due> {
    let mut history = History::new(rules);
    let mut due: Vec<Due> = versions.iter().filter_map(|version| history.take(version)).collect();
    due.extend(history.end());
    due
}
/// Fate, version, and at how many days after the first midnight.
fn shown(due: &[Due]) -> Vec<(Fate, u8, u64)> {
    due.iter().map(|due| (due.fate, due.version.id.as_bytes()[0], (due.at.millis() - MIDNIGHT) / DAY)).collect()
}

#[test]
fn an_object_expires_at_the_midnight_after_its_days() {
    let prefix = "<Filter><Prefix>logs/</Prefix></Filter>";
    let days = |days: u32| rules(&format!("{prefix}<Expiration><Days>{days}</Days></Expiration>"));
    // The example of the S3 User Guide: 10:30 on the first, three days, midnight after the fourth.
    assert_eq!(shown(&due(&days(3), &[object(1, BORN)])), [(Fate::Expire, 1, 4)]);
    assert_eq!(shown(&due(&days(1), &[object(1, MIDNIGHT)])), [(Fate::Expire, 1, 2)]);
    let both = rules(&format!(
        "{prefix}<Expiration><Days>9</Days></Expiration>|{prefix}<ID>b</ID><Expiration><Days>3</Days></Expiration>"
    ));
    assert_eq!(due(&both, &[object(1, BORN)])[0].rule, Some(1), "the shorter one wins");
}

#[test]
fn the_days_of_a_restored_version_count_from_the_restore() {
    let restored_at = Hlc::from_millis(BORN + 100 * DAY);
    let tags = Some(Tags::renewing(Stamp::new(restored_at, Origin::new("fra")), Default::default()));
    let renewed = Version { tags, ..object(1, BORN) };
    let expiry = rules("<Filter/><Expiration><Days>3</Days></Expiration>");
    let expired_marker = purged(marker(2, BORN + DAY), BORN + 2 * DAY, Origin::lifecycle());
    assert_eq!(shown(&due(&expiry, &[expired_marker, renewed])), [(Fate::Expire, 1, 104)]);

    let mut reinserted = object(1, BORN);
    let birth = reinserted.birth.as_mut().unwrap();
    birth.made_by = MadeBy::COPY;
    birth.set_reinserted_at(restored_at);
    let noncurrent =
        rules("<Filter/><NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>");
    assert_eq!(shown(&due(&noncurrent, &[object(2, BORN + DAY), reinserted])), [(Fate::Purge, 1, 104)]);
}

#[test]
fn from_its_date_on_everything_expires_and_what_comes_later_at_the_next_midnight() {
    let date = rules("<Prefix/><Expiration><Date>2026-01-05T00:00:00Z</Date></Expiration>");
    assert_eq!(shown(&due(&date, &[object(1, BORN)])), [(Fate::Expire, 1, 4)]);
    assert_eq!(shown(&due(&date, &[object(1, BORN + 9 * DAY)])), [(Fate::Expire, 1, 10)]);
}

#[test]
fn a_rule_covers_what_has_its_prefix_all_its_tags_and_a_size_between() {
    let tagged = |set: &[(&str, &str)]| {
        let set = set.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let stamp = Stamp::new(Hlc::from_millis(BORN), Origin::new("ams"));
        Version { tags: Some(Tags::new(stamp, set)), ..object(1, BORN) }
    };
    let (plain, one, both) = (object(1, BORN), tagged(&[("a", "1")]), tagged(&[("a", "1"), ("b", "2")]));
    let tag = |k, v| format!("<Tag><Key>{k}</Key><Value>{v}</Value></Tag>");
    let and = |inner: &str| format!("<And>{inner}</And>");
    for (filter, covered) in [
        (String::new(), [true, true, true]),
        ("<Prefix>logs/</Prefix>".into(), [true, true, true]),
        ("<Prefix>log/</Prefix>".into(), [false, false, false]),
        (tag("a", "1"), [false, true, true]),
        (tag("a", "2"), [false, false, false]),
        (and(&format!("<Prefix>logs/</Prefix>{}{}", tag("a", "1"), tag("b", "2"))), [false, false, true]),
        ("<ObjectSizeGreaterThan>99</ObjectSizeGreaterThan>".into(), [true, true, true]),
        ("<ObjectSizeGreaterThan>100</ObjectSizeGreaterThan>".into(), [false, false, false]),
        ("<ObjectSizeLessThan>100</ObjectSizeLessThan>".into(), [false, false, false]),
        (
            and("<ObjectSizeGreaterThan>99</ObjectSizeGreaterThan><ObjectSizeLessThan>101</ObjectSizeLessThan>"),
            [true, true, true],
        ),
    ] {
        let rules = rules(&format!("<Filter>{filter}</Filter><Expiration><Days>1</Days></Expiration>"));
        let found = [&plain, &one, &both].map(|version| rules.expiry(version).is_some());
        assert_eq!(found, covered, "{filter}");
    }
}

#[test]
fn noncurrent_versions_go_days_after_a_newer_one_came_and_the_newest_of_them_stay() {
    let versions = [object(4, BORN + 9 * DAY), object(3, BORN + 5 * DAY), marker(2, BORN + 2 * DAY), object(1, BORN)];
    let noncurrent = |more: &str| {
        rules(&format!(
            "<Prefix/><NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays>{more}</NoncurrentVersionExpiration>"
        ))
    };
    let all = [(Fate::Purge, 3, 12), (Fate::Purge, 2, 8), (Fate::Purge, 1, 5)];
    assert_eq!(shown(&due(&noncurrent(""), &versions)), all);
    let one = noncurrent("<NewerNoncurrentVersions>1</NewerNoncurrentVersions>");
    assert_eq!(shown(&due(&one, &versions)), all[1..], "one object stays");
    let two = noncurrent("<NewerNoncurrentVersions>2</NewerNoncurrentVersions>");
    assert_eq!(shown(&due(&two, &versions)), [], "a marker is none of them");
}

#[test]
fn a_delete_marker_goes_when_nothing_is_below_it() {
    let flag = "<Prefix/><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    let days = "<Prefix/><Expiration><Days>3</Days></Expiration>";
    let sized = "<Filter><ObjectSizeLessThan>9</ObjectSizeLessThan></Filter><Expiration><Days>3</Days></Expiration>";
    let gone = purged(object(1, BORN), BORN + DAY, Origin::new("ams"));
    let alone = [marker(2, BORN), gone];
    assert_eq!(shown(&due(&rules(flag), &alone)), [(Fate::RemoveMarker, 2, 1)]);
    assert_eq!(shown(&due(&rules(days), &alone)), [(Fate::RemoveMarker, 2, 4)]);
    assert_eq!(shown(&due(&rules(sized), &alone)), []);
    assert_eq!(shown(&due(&rules(flag), &[marker(2, BORN), object(1, BORN - DAY)])), [], "it hides an object");
}

#[test]
fn a_guarded_version_waits_for_the_end_of_its_guard_and_a_marker_does_not() {
    let rules = rules(
        "<Prefix/><Expiration><Days>1</Days></Expiration>\
         <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>",
    );
    let stamp = Stamp::new(Hlc::from_millis(BORN), Origin::new("ams"));
    let retention = Retention { mode: RetentionMode::Compliance, until_millis: BORN + 30 * DAY };
    let guarded = |n, at, guards: Guards| Version { later_guards: guards, ..object(n, at) };
    let retained = Guards::at_birth(Some(retention), false, &stamp);
    let versions = [guarded(2, BORN + DAY, retained.clone()), guarded(1, BORN, retained)];
    assert_eq!(shown(&due(&rules, &versions)), [(Fate::Expire, 2, 3), (Fate::Purge, 1, 31)]);
    let held = [object(2, BORN + DAY), guarded(1, BORN, Guards::at_birth(None, true, &stamp))];
    assert_eq!(due(&rules, &held).iter().map(|due| due.is_held).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn an_object_that_a_client_brought_back_stays_until_the_next_midnight() {
    let rules = rules("<Prefix/><Expiration><Days>1</Days></Expiration>");
    let one = object(1, BORN);
    let order = one.birth.as_ref().unwrap().order.clone();
    let first = due(&rules, std::slice::from_ref(&one))[0].at;
    let removed = |at, by| purged(Version::expiry_marker("logs/a", &order, at), BORN + 7 * DAY, by);
    let again = due(&rules, &[removed(first, Origin::new("ams")), one.clone()]);
    assert_eq!(shown(&again), [(Fate::Expire, 1, 8)]);
    let (later, earlier) = (removed(again[0].at, Origin::new("ams")), removed(first, Origin::new("ams")));
    assert_eq!(shown(&due(&rules, &[later, earlier, one])), [(Fate::Expire, 1, 9)], "and once more");
}

#[test]
fn what_arrives_late_from_another_site_is_neither_hidden_nor_brought_back_by_mistake() {
    let rules = rules("<Prefix/><Expiration><Days>30</Days></Expiration>");
    let (old, late) = (object(1, BORN), object(2, BORN + 20 * DAY));
    let at = due(&rules, std::slice::from_ref(&old))[0].at;
    let above = Version::expiry_marker("logs/a", &old.birth.as_ref().unwrap().order, at);
    let found = due(&rules, &[above.clone(), late.clone(), old.clone()]);
    assert_eq!((found[0].fate, found[0].version.id), (Fate::Uncover, above.id));
    assert_eq!(due(&rules, &[above, old.clone()]), [], "the marker hides what it was made for");

    // A client deleted the key; the marker went, as nothing was below it; then a version from before arrives.
    let deleted = purged(marker(3, BORN + 25 * DAY), BORN + 60 * DAY, Origin::lifecycle());
    assert_eq!(shown(&due(&rules, &[deleted, late.clone()])), [(Fate::Expire, 2, 25)], "it was deleted");
    let by_client = purged(marker(3, BORN + 25 * DAY), BORN + 60 * DAY, Origin::new("ams"));
    assert_eq!(shown(&due(&rules, &[by_client, late])), [(Fate::Expire, 2, 51)], "a client brought it back");
}

#[test]
fn uploads_end_by_prefix_and_days_and_other_rules_leave_them() {
    let rules = rules(
        "<Prefix>logs/</Prefix><AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation>\
         </AbortIncompleteMultipartUpload>|<Prefix/><Expiration><Days>1</Days></Expiration>",
    );
    assert_eq!(rules.upload_end("logs/a", BORN), Some((Hlc::from_millis(MIDNIGHT + 3 * DAY), 0)));
    assert_eq!(rules.upload_end("data/a", BORN), None);
}

#[test]
fn only_enabled_rules_count() {
    let text = "<LifecycleConfiguration><Rule><ID>a</ID><Status>Disabled</Status><Prefix/><Expiration><Days>1</Days>\
        </Expiration></Rule><Rule><ID>b</ID><Status>Enabled</Status><Prefix>x</Prefix><Transition><Days>3</Days>\
        <StorageClass>GLACIER</StorageClass></Transition><Expiration><Days>9</Days></Expiration></Rule>\
        </LifecycleConfiguration>";
    let read = Lifecycle::parse(text).expect("it can be read");
    assert_eq!(
        read.rules.iter().map(|rule| (&*rule.id, rule.expires)).collect::<Vec<_>>(),
        [("b", Some(Expires::AfterDays(9)))]
    );
    assert!(Lifecycle::parse("<LifecycleConfiguration><Rule>").is_err());
}

#[test]
fn keys_are_looked_for_under_prefixes_that_do_not_overlap() {
    let expire = "<Expiration><Days>1</Days></Expiration>";
    let with = |prefixes: &[&str]| {
        let rules: Vec<_> = prefixes.iter().map(|prefix| format!("<Prefix>{prefix}</Prefix>{expire}")).collect();
        super::tests::rules(&rules.join("|")).prefixes().into_iter().map(String::from).collect::<Vec<_>>()
    };
    assert_eq!(with(&["b/", "a/x/", "a/", "a/y", "b/"]), ["a/", "b/"]);
    assert_eq!(with(&["b/", ""]), [""]);
}

fn histories() -> impl Strategy<Value = Vec<Version>> {
    prop::collection::vec((any::<bool>(), 1u64..5 * DAY, 0u8..4), 0..8).prop_map(|steps| {
        let mut at = BORN;
        let mut versions: Vec<Version> = Vec::new();
        for (number, (is_marker, later, purge)) in steps.into_iter().enumerate() {
            at += later;
            let n = u8::try_from(number).expect("few") + 1;
            let version = if is_marker { marker(n, at) } else { object(n, at) };
            versions.push(if purge == 0 { purged(version, at + 1, Origin::new("ams")) } else { version });
        }
        versions.reverse();
        versions
    })
}

proptest! {
    /// Carries out everything that is due, again and again, as the store does.
    #[test]
    fn the_rules_come_to_an_end_and_take_no_more_than_they_say(mut versions in histories(), days in 0u32..4, kept in 0u32..3) {
        let rules = Lifecycle { rules: vec![LifecycleRule {
            noncurrent: Some(Noncurrent { days, kept }),
            removes_markers: true,
            ..LifecycleRule::default()
        }] };
        let live = |versions: &[Version]| versions.iter().filter(|v| v.is_live()).cloned().collect::<Vec<_>>();
        let before = live(&versions);
        for _ in 0..20 {
            let due = due(&rules, &versions);
            for Due { version: Version { id, .. }, at, fate, .. } in &due {
                prop_assert!(*fate == Fate::Purge || *fate == Fate::RemoveMarker);
                let version = versions.iter_mut().find(|v| v.id == *id).expect("it was given");
                prop_assert!(version.is_live() && *at > version.birth.as_ref().unwrap().order.hlc);
                version.purges = Stamp::new(*at, Origin::lifecycle()).into();
            }
            if due.is_empty() {
                break;
            }
        }
        prop_assert_eq!(due(&rules, &versions), []);
        let (after, is_object) = (live(&versions), |v: &&Version| !v.is_delete_marker());
        // The latest object stays, and so do the newest ones below the latest version.
        let is_hidden = before.first().is_some_and(Version::is_delete_marker);
        let stay = before.iter().filter(is_object).count().min(kept as usize + usize::from(!is_hidden));
        prop_assert_eq!(after.iter().filter(is_object).count(), stay);
        prop_assert!(after.iter().filter(is_object).eq(before.iter().filter(is_object).take(stay)));
        prop_assert!(stay > 0 || kept > 0 || after.is_empty(), "no marker stays alone");
    }
}
