//! Tests the decision for one key. The restore goes back to 50, and began at 100.
use super::*;
use crate::operations::restore::key_history::Times;
use storage_model::version::{Birth, Hlc, MadeBy, Origin, Stamp, Tags, VersionId, VersionKind};
use storage_object::recovery_window::Stored;

const TIMES: Times = Times { to: 50, began_at: 100 };
const NOW: u64 = 200;
const CONTEXT: Context = Context { scope: Scope::Current, pass: Pass::First, now: NOW, may_remove_markers: true };

/// Parses `CONTENT@WRITTEN` or `CONTENT@WRITTEN-REMOVED`. The content `x` is a delete marker, and `lost` has no data.
/// The suffix `<TIME` makes it a restored copy of the version that was written then.
fn entry(text: &str) -> Entry {
    if let Some((text, original)) = text.split_once('<') {
        let (mut copy, original) = (entry(text), entry(&format!("a@{original}")));
        let birth = copy.version.birth.as_mut().unwrap();
        birth.made_by = MadeBy::COPY;
        birth.set_restored_from(original.source_id());
        birth.keep_date_of(original.version.birth.as_ref().unwrap());
        return copy;
    }

    let (content, times) = text.split_once('@').unwrap();
    let mut times = times.split('-').map(|time| time.parse::<u64>().unwrap());
    let written = times.next().unwrap();
    let version_id = VersionId::from_bytes(u128::from(written).to_be_bytes());
    let order = Order { hlc: Hlc::from_millis(written).next(), origin: Origin::new("fra"), version_id };
    let kind = if content == "x" { VersionKind::DeleteMarker } else { VersionKind::Object };
    let birth = Some(Birth { etag: content.into(), ..Birth::blank(order, kind) });
    let version = Version { birth, ..Version::blank("key", version_id) };
    Entry {
        version,
        removed_millis: times.next(),
        readable_until_millis: None,
        has_data: content != "lost",
        stored: Some(Stored::At(written)),
        earlier_tags: Vec::new(),
        timing: Default::default(),
    }
}

/// Returns the marker with which a lifecycle rule hid an object at `stored`, although it was due at `due`.
fn expiry(object: &Entry, due: u64, stored: u64) -> Entry {
    let version = Version::expiry_marker("key", object.order().unwrap(), Hlc::from_millis(due));
    Entry { version, ..entry(&format!("x@{stored}")) }
}

/// Returns the object with the tags that a restore sets at `time`, before it removes the markers above it.
fn renewed(text: &str, time: u64) -> Entry {
    let mut object = entry(text);
    let stamp = Stamp::new(Hlc::from_millis(time), Origin::new("fra"));
    object.version.tags = Some(Tags::renewing(stamp, Default::default()));
    object
}

/// Returns the copy that a restore has inserted at 110, at the place of the version that was written at `place`.
fn reinserted(content: &str, place: u64) -> Entry {
    let mut copy = entry(&format!("{content}@110<{place}"));
    let birth = copy.version.birth.as_mut().unwrap();
    birth.order.hlc = Hlc::from_millis(place).next();
    birth.set_reinserted_at(Hlc::from_millis(110));
    birth.set_visible_at(110);
    copy
}

/// Returns a late write, which is hidden from the failover at 45 until the given time.
fn late(text: &str, until: u64) -> Entry {
    let timing = serde_json::from_value(serde_json::json!({"hidden": {"since": 45, "until": until}})).unwrap();
    Entry { timing, stored: Some(Stored::At(until)), ..entry(text) }
}

fn cover(text: &str) -> Entry {
    let mut cover = entry(text);
    cover.version.birth.as_mut().unwrap().set_cover();
    cover
}

fn fold(oldest_first: impl DoubleEndedIterator<Item = Entry>) -> KeyHistory {
    let mut history = KeyHistory::default();
    oldest_first.rev().for_each(|entry| history.add(&entry, TIMES));
    history
}

fn history(text: &str) -> KeyHistory {
    fold(text.split_whitespace().map(entry))
}

fn outcome(history: &KeyHistory, only_undeletes: bool) -> String {
    outcome_of(history, if only_undeletes { Scope::Deleted } else { Scope::Current }, Pass::First)
}

fn outcome_of(history: &KeyHistory, scope: Scope, pass: Pass) -> String {
    let content = |version: Version| version.birth.unwrap().etag;
    match decide(history, history, Context { scope, pass, may_remove_markers: false, ..CONTEXT }).step {
        Step::Write(Write { is_done: true, .. }) => "done".into(),
        Step::Write(Write { earlier, source, is_current_right, .. }) => {
            let current = (!is_current_right).then(|| source.map_or("x".into(), content));
            Vec::from_iter(current.into_iter().chain(earlier.into_iter().map(content))).join(" ")
        }
        other => format!("{other:?}"),
    }
}

/// Returns the write for a key whose markers may be removed.
#[track_caller]
fn write_of(history: &KeyHistory, pass: Pass) -> Write {
    match decide(history, history, Context { pass, ..CONTEXT }).step {
        Step::Write(write) => write,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn check(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(outcome(&history(text), false), *expected, "{text}");
    }
}

#[test]
fn a_key_returns_to_what_a_client_read_at_that_time() {
    check(&[("a@10", "Keep"), ("a@10 b@50 c@51", "b"), ("a@60", "x"), ("a@10 x@60", "a"), ("a@10 b@20-51", "b")]);
}

#[test]
fn what_was_deleted_before_that_time_does_not_come_back() {
    check(&[("a@10 x@20", "Absent"), ("a@10-50", "Absent"), ("a@10 x@20-60", "x"), ("a@10 b@20-30 c@60", "a")]);
}

#[test]
fn a_delete_that_a_peer_dated_back_can_be_undeleted() {
    let arrived_at = |millis| fold([Entry { readable_until_millis: Some(millis), ..entry("a@10-10") }].into_iter());
    assert_eq!(outcome(&arrived_at(51), true), "a");
    assert_eq!(outcome(&arrived_at(50), true), "Absent");
}

#[test]
fn no_older_version_replaces_one_whose_data_is_gone() {
    check(&[("a@10 lost@20-60 c@70", "Skip(Gone)")]);
}

#[test]
fn a_peer_supplies_a_missing_version_but_deletes_no_key_that_it_never_received() {
    for (own, peer, expected) in
        [("a@10 c@70", "a@10 b@20", "b"), ("a@10", "", "Keep"), ("a@10 x@20", "a@10", "Absent")]
    {
        let mut own = history(own);
        own.merge(history(peer));
        assert_eq!(outcome(&own, false), expected);
    }
}

#[test]
fn a_key_with_a_future_date_is_listed_instead_of_deleted() {
    check(&[("a@900", "Skip(Future)"), ("a@10 x@900", "Skip(Future)")]);
}

#[test]
fn a_repeated_run_writes_nothing_twice_and_keeps_later_work() {
    check(&[("a@10 b@60 a@70<10", "Keep"), ("a@10 b@60 a@110<10", "done"), ("a@60 x@110", "done")]);
    check(&[("a@10 b@60 a@110 c@120", "Skip(Changed)"), ("a@110", "Skip(Changed)"), ("a@10-110", "Skip(Changed)")]);
    check(&[("a@10 x@60 a@110 x@120", "Skip(Changed)"), ("a@10-60 a@110-120", "Skip(Changed)")]);
}

#[test]
fn the_same_content_under_another_date_differs() {
    check(&[("a@10 a@70", "a"), ("a@10 a@20 a@70<10", "a"), ("a@10 a@20<10 a@70<10", "Keep")]);

    let mut undated = entry("a@70");
    undated.version.birth.as_mut().unwrap().set_restored_from(entry("a@10").source_id());
    assert_eq!(outcome(&fold([entry("a@10"), undated].into_iter()), false), "Keep");
}

#[test]
fn an_object_keeps_its_id_if_only_markers_hide_it() {
    for (text, method) in [
        ("a@10 x@60", Method::RemoveMarkers),
        ("a@10 x@60 b@65-66 x@70", Method::RemoveMarkers),
        ("a@10 b@60 x@70", Method::Add),
        ("old@5 a@10-70 x@60", Method::Add),
    ] {
        let write = write_of(&history(text), Pass::First);
        assert_eq!((write.method, write.keeps_version_id()), (method, method != Method::Add), "{text}");
    }

    assert_eq!(write_of(&fold([entry("a@10"), cover("x@60")].into_iter()), Pass::First).method, Method::Add);
    assert!(write_of(&history("a@60"), Pass::First).keeps_version_id(), "a delete changes no ID");
}

#[test]
fn a_resumed_restore_knows_the_markers_that_it_has_removed() {
    let state = |above: &str, pass| {
        let entries = [renewed("a@10", 110)].into_iter().chain(above.split_whitespace().map(entry));
        let write = write_of(&fold(entries), pass);
        (write.method, write.effect, write.is_done)
    };
    assert_eq!(state("x@60-111 x@70", Pass::First), (Method::RemoveMarkers, Effect::Undeletes, false));
    assert_eq!(state("x@60-111 x@70-112", Pass::First), (Method::RemoveMarkers, Effect::Undeletes, true));

    // A peer has returned with a write that the removed marker would have hidden.
    let again = Pass::Again { written_at: 120 };
    assert_eq!(state("bad@55 x@60-111", again), (Method::Add, Effect::Undeletes, false));

    let deleted_again = fold([renewed("a@10", 110), entry("x@60-111"), entry("x@120")].into_iter());
    assert_eq!(outcome(&deleted_again, false), "Skip(Changed)");
    let purged_again = fold([renewed("a@10-120", 110), entry("x@60-111")].into_iter());
    assert_eq!(outcome(&purged_again, false), "Skip(Changed)");
}

#[test]
fn no_restore_revives_a_late_write() {
    for written in ["late@40", "late@55"] {
        for only_undeletes in [false, true] {
            let outcome = |entries: Vec<Entry>| outcome(&fold(entries.into_iter()), only_undeletes);
            assert_eq!(outcome(vec![late(written, 90), cover("x@90")]), "Absent", "{written}");
            assert_eq!(outcome(vec![entry("a@10"), late(written, 90), cover("a@90<10")]), "Keep", "{written}");
            assert_eq!(outcome(vec![entry("a@10"), late(written, 90), entry("x@70")]), "a", "{written}");
        }

        let accepted = [entry("a@10"), late(written, 90), cover("a@90<10"), entry("late@95")];
        assert_eq!(outcome(&fold(accepted.into_iter()), false), "a", "{written}");
    }
}

#[test]
fn a_late_write_that_is_covered_during_a_restore_does_not_skip_its_key() {
    let with = |above: &str| {
        let entries = [entry("a@10"), entry("bad@60"), late("late@70", 111), cover("bad@110<60")];
        outcome(&fold(entries.into_iter().chain(above.split_whitespace().map(entry))), false)
    };
    assert_eq!([with(""), with("wanted@120")], ["a", "Skip(Changed)"]);
}

#[test]
fn lifecycle_rules_that_run_during_a_restore_take_nothing_from_it() {
    check(&[("a@10-110 b@60", "a"), ("a@10-110 x@60-110", "a")]);
    let marker = expiry(&entry("b@60"), 110, 110);
    assert_eq!(outcome(&fold([entry("a@10"), entry("b@60"), marker].into_iter()), false), "a");
}

#[test]
fn an_expiry_counts_from_when_it_was_applied() {
    let expired_at = |stored| fold([entry("a@10"), expiry(&entry("a@10"), 20, stored)].into_iter());
    for only_undeletes in [false, true] {
        assert_eq!(outcome(&expired_at(51), only_undeletes), "a");
        assert_eq!(outcome(&expired_at(50), only_undeletes), "Absent");
    }

    let removed_again = Entry { removed_millis: Some(70), ..expiry(&entry("a@10"), 20, 60) };
    assert_eq!(outcome(&fold([entry("a@10"), removed_again].into_iter()), false), "Keep");
}

#[test]
fn a_second_pass_undoes_only_what_arrived_late() {
    let again = |history: &KeyHistory| outcome_of(history, Scope::Current, Pass::Again { written_at: 120 });
    let late = Entry { stored: Some(Stored::At(150)), ..entry("bad@60") };
    assert_eq!(again(&fold([entry("a@10"), late].into_iter())), "a");
    assert_eq!(again(&fold([Entry { readable_until_millis: Some(150), ..entry("a@10-60") }].into_iter())), "a");

    for stored in [110, 150] {
        assert_eq!(again(&fold([entry("a@10"), expiry(&entry("a@10"), stored, stored)].into_iter())), "Absent");
    }
}

#[test]
fn the_comparison_finds_what_is_not_as_it_was_but_accepts_a_later_expiry() {
    let differs = |history: KeyHistory| {
        decide(&history, &history, Context { pass: Pass::Compare { written_at: 120 }, ..CONTEXT })
            .step
            .difference()
            .is_some()
    };
    for text in ["a@10", "a@10 b@60 a@110<10", "a@60 x@110"] {
        assert!(!differs(history(text)), "{text}");
    }
    for text in ["a@10 b@60", "a@10 b@60 a@110", "a@10 b@60 a@110<10 rival@115", "a@10 x@115", "a@60"] {
        assert!(differs(history(text)), "{text}");
    }

    let expired_at = |stored| fold([entry("a@10"), expiry(&entry("a@10"), 20, stored)].into_iter());
    assert!(differs(expired_at(110)) && !differs(expired_at(130)));
}

#[test]
fn earlier_versions_come_back_once_and_below_the_current_one() {
    let outcome = |history: &KeyHistory| outcome_of(history, Scope::Versions, Pass::First);
    let purged = history("old@1-5 a@10-60 b@20 lost@25-60 c@30-60 d@40");
    assert_eq!(outcome(&purged), "a c");
    for (text, expected) in [
        ("a@10-60 b@20-60 c@30-60", "c a b"),
        ("a@10-60 x@20", "a"),
        ("a@10-60 x@20-60", "x a"),
        ("x@5 a@10-60 x@20-60", "x a"),
    ] {
        assert_eq!(outcome(&history(text)), expected, "{text}");
    }
    assert_eq!(outcome(&fold([entry("a@10-60"), expiry(&entry("a@10"), 20, 20)].into_iter())), "x a");

    let left_out = |scope| decide(&purged, &purged, Context { scope, ..CONTEXT }).versions_left_out;
    assert_eq!([Scope::Current, Scope::Versions].map(left_out), [3, 1]);

    // A restore that was interrupted goes on with the versions that are left, wherever its copies sort beside their originals.
    let (original, copy) = (entry("a@10-60"), reinserted("a", 10));
    for pair in [[original.clone(), copy.clone()], [copy, original]] {
        let with = |above: &str| fold(pair.clone().into_iter().chain(above.split_whitespace().map(entry)));
        assert_eq!(outcome(&with("b@20-60 c@30-60 c@105<30")), "b");
        assert_eq!(outcome(&with("b@20")), "Keep");
        assert_eq!(outcome(&with("b@20 late@70")), "b");
    }
}

#[test]
fn an_undelete_keeps_later_writes() {
    for (text, expected) in [
        ("a@10 b@60", "Keep"),
        ("a@10 x@60 b@70", "Keep"),
        ("a@10 b@60 x@70", "b"),
        ("a@60 x@70 x@80", "a"),
        ("a@10 x@20 x@60", "Absent"),
        ("a@10 bad@55-60 x@70", "a"),
        ("a@10-71 b@20-70", "b"),
        ("a@10-60 x@70", "a"),
        ("a@10 x@110", "Absent"),
    ] {
        assert_eq!(outcome(&history(text), true), expected, "{text}");
    }
}

#[test]
fn the_golden_jobs_of_unfinished_restores_keep_every_field() {
    let counts = serde_json::json!({
        "reverted": 1, "undeleted": 2, "deleted": 3, "unchanged": 4, "skipped": 5, "bytes": 6, "samples": {"a": "why"},
    });
    let request = serde_json::json!({
        "bucket": "photos", "to": "2h", "prefix": "album/", "from": "ams", "into": "copy",
        "undelete": true, "force": true, "apply": true,
    });
    for state in ["planning", "restoring", "waiting"] {
        let golden = serde_json::json!({
            "id": "job", "request": request, "state": state, "to": 50, "began_at": 100, "written_at": 150,
            "creates_bucket": true, "peers": ["ams"], "plan": counts, "done": counts, "last_key": "album/cat",
            "objections": ["a"], "doubts": ["b"], "changed_settings": ["c"], "unheard": ["lon"], "behind": ["d"],
            "error": "e",
        });
        let job: isthmus_report::restore::RestoreReport = serde_json::from_value(golden.clone()).unwrap();
        assert!(job.state.is_running());
        assert_eq!(serde_json::json!(job), golden);
    }
}

#[test]
fn the_golden_job_of_a_restore_waits_for_an_operator() {
    let golden = r#"{"id":"job","state":"waiting","needs_action":true,"plan":{"uncertain":3}}"#;
    let job: isthmus_report::restore::RestoreReport = serde_json::from_str(golden).unwrap();
    assert_eq!((job.needs_action, job.plan.uncertain), (true, 3));
}
