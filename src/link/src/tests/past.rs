//! Tests backfills of existing versions, and the full comparison that follows an expired change feed cursor.
use super::*;
use crate::handover::Unfinished;
use std::assert_matches;
use storage_core::feed::cursor::{DriveLog, Position, SetLogs};

fn survey(actions: &[Action]) -> Option<Option<(u64, u64)>> {
    actions.iter().find_map(|a| match a {
        Action::Existing(survey) => Some(survey.as_ref().map(|s| (place(&s.cursor), place(&Some(s.until.clone()))))),
        _ => None,
    })
}

/// A link that covers key-1 and has reached position 20; keys are `key-{place % 10}`.
fn narrow() -> (Machine, Settings) {
    let narrow = Settings { prefix: "key-1".into(), ..settings() };
    let mut link = up(narrow.clone());
    let mut all = pushes(&link.step(0, changed(1..=20)));
    while let Some(id) = all.pop() {
        all.extend(pushes(&link.step(0, applied(id))));
    }
    for seq in 0..9 {
        link.step(0, Event::Recorded { seq });
    }
    assert_eq!(link.shown(0).pending_versions, 0);
    (link, narrow)
}

#[test]
fn a_widened_filter_sends_what_was_there_behind_what_changes_now() {
    let (mut link, _) = narrow();
    let out = link.step(1, Event::RuleAltered(settings()));
    assert_eq!(survey(&out), Some(Some((0, 20))), "from the beginning to where the link stands");
    let (seq, recorded) = record(&out).expect("the pass is durable before it begins");
    link.step(1, Event::Recorded { seq });
    assert!(recorded.checkpoint.reach.is_some_and(|r| r.existing.is_some()));
    let first = pushes(&link.step(2, existing(1..=9, false)));
    assert_eq!(first.len(), 2, "half of the window, and key-1 was sent before");
    assert_eq!(link.shown(2).existing_versions, 8);
    let live = link.step(3, changed(28..=30));
    assert_eq!(pushes(&live).len(), 2, "the other half is for what changes now");
    let next = link.step(4, applied(pushes(&live)[0]));
    assert_matches!(&next[1], Action::Push { change, .. } if change.pending_since == 30, "live first: {next:?}");
}

#[test]
fn a_backfill_leaves_bytes_of_the_window_to_live_changes() {
    let (mut link, _) = narrow();
    let Event::Changed { changes, .. } = changed(2..=2) else { unreachable!() };
    let window_bytes = 4 * crate::scope::weight_of(&changes[0].version);
    let out = link.step(1, Event::RuleAltered(Settings { window_versions: 100, window_bytes, ..settings() }));
    link.step(1, Event::Recorded { seq: record(&out).unwrap().0 });
    assert_eq!(pushes(&link.step(2, existing(1..=9, false))).len(), 3);
    assert_eq!(pushes(&link.step(3, changed(30..=30))).len(), 1);
}

#[test]
fn a_pass_survives_a_crash_and_ends_by_itself() {
    let (mut link, _) = narrow();
    let mut todo = link.step(1, Event::RuleAltered(settings()));
    let mut recorded = Checkpoint::default();
    let mut in_flight = Vec::new();
    for event in [existing(1..=5, false), existing(6..=20, true), Event::Tick] {
        todo.extend(link.step(2, event));
        while let Some(action) = todo.pop() {
            match action {
                Action::Push { id, .. } => in_flight.push(id),
                Action::Record { seq, record } => {
                    recorded = record.checkpoint;
                    todo.extend(link.step(2, Event::Recorded { seq }));
                }
                _ => {}
            }
            if todo.is_empty()
                && let Some(id) = in_flight.pop()
            {
                todo.extend(link.step(2, applied(id)));
            }
        }
        if recorded.reach.as_ref().is_some_and(|r| r.existing.as_ref().is_some_and(|e| place(&e.cursor) == 5)) {
            let mut again = Machine::new(settings(), Some(recorded.clone()), Vec::new(), Options::seeded(1));
            assert_eq!(
                survey(&again.step(3, Event::PeerUp(Mode::Serial))),
                Some(Some((5, 20))),
                "goes on where it was"
            );
        }
    }
    let reach = recorded.reach.clone().expect("it was recorded");
    assert_eq!((reach.existing, reach.covered), (None, Some(settings().scope())));
    let mut again = Machine::new(settings(), Some(recorded), Vec::new(), Options::seeded(1));
    assert_eq!(survey(&again.step(3, Event::PeerUp(Mode::Serial))), None, "it is over");
}

#[test]
fn what_was_left_out_at_first_comes_once_it_is_wanted() {
    let late = Settings { existing_objects: false, ..settings() };
    let at_head = Checkpoint { cursor: Some(cursor(20)), reach: Some(Reach::default()), ..Checkpoint::default() };
    let mut link = Machine::new(late.clone(), Some(at_head.clone()), Vec::new(), Options::seeded(1));
    assert_eq!(survey(&link.step(0, Event::PeerUp(Mode::Serial))), None);
    let wider = Settings { prefix: String::new(), ..late };
    assert_eq!(survey(&link.step(1, Event::RuleAltered(wider))), None, "not wanted");
    assert_eq!(survey(&link.step(2, Event::RuleAltered(settings()))), Some(Some((0, 20))));
    let mut meanwhile = Machine::new(settings(), Some(at_head), Vec::new(), Options::seeded(1));
    assert_eq!(
        survey(&meanwhile.step(0, Event::PeerUp(Mode::Serial))),
        Some(Some((0, 20))),
        "the rule changed while nobody ran it"
    );
}

fn at_key(key: &str) -> Cursor {
    Cursor(Bytes::copy_from_slice(key.as_bytes()))
}

/// The survey that the link asks for, if any.
fn comparison(actions: &[Action]) -> Option<BackfillScan> {
    actions.iter().find_map(|a| if let Action::Existing(survey) = a { survey.clone() } else { None })
}

/// Acks every push and makes every record durable until nothing is left; returns the last checkpoint.
fn settle(link: &mut Machine, mut todo: Vec<Action>) -> Option<Checkpoint> {
    let mut recorded = None;
    while let Some(action) = todo.pop() {
        match action {
            Action::Push { id, .. } => todo.extend(link.step(9, applied(id))),
            Action::Record { seq, record } => {
                recorded = Some(record.checkpoint);
                todo.extend(link.step(9, Event::Recorded { seq }));
            }
            _ => {}
        }
    }
    recorded
}

#[test]
fn a_place_the_feed_has_lost_is_made_up_for_by_comparing_every_key() {
    let mut link = up(settings());
    let in_flight = pushes(&link.step(1, changed(1..=2)));
    let out = link.step(2, Event::Expired { head: cursor(50) });
    assert!(out.contains(&Action::Rewind(Some(cursor(50)))), "{out:?}");
    let all = BackfillScan { cursor: None, until: cursor(50), compares: true };
    assert_eq!(comparison(&out), Some(all));
    assert!(pushes(&link.step(3, applied(in_flight[0]))).is_empty(), "an answer from before is not counted");
    let recorded = settle(&mut link, out).expect("durable at once");
    assert_eq!((recorded.cursor, recorded.floor, recorded.committed_through), (Some(cursor(50)), None, 0));

    let found = |n: u64, key: &str, is_last| Event::Existing {
        changes: vec![change(n, "here")],
        cursor: if is_last { cursor(50) } else { at_key(key) },
        is_last,
    };
    let out = link.step(4, found(3, "key-3", false));
    let recorded = settle(&mut link, out).expect("its place is recorded");
    assert_eq!(recorded.floor, None, "a key is no place in the feed");
    let mut again = Machine::new(settings(), Some(recorded), Vec::new(), Options::seeded(1));
    let on = BackfillScan { cursor: Some(at_key("key-3")), until: cursor(50), compares: true };
    assert_eq!(comparison(&again.step(5, Event::PeerUp(Mode::Serial))), Some(on), "a restart goes on behind the key");
    let out = again.step(6, found(9, "", true));
    let recorded = settle(&mut again, out).expect("its end is recorded");
    assert_eq!((recorded.cursor, recorded.floor), (Some(cursor(50)), Some(cursor(50))));
    assert_eq!(recorded.reach.and_then(|r| r.existing), None);
}

#[test]
fn a_comparison_begins_anew_under_a_wider_rule_and_goes_on_under_a_narrower_one() {
    let narrow = Settings { prefix: "key-1".into(), ..settings() };
    let mut link = up(narrow.clone());
    let out = link.step(1, Event::Expired { head: cursor(50) });
    settle(&mut link, out);
    let half = Event::Existing { changes: vec![change(11, "here")], cursor: at_key("key-11"), is_last: false };
    let out = link.step(2, half);
    settle(&mut link, out);
    let narrower = Settings { prefix: "key-11".into(), existing_objects: false, ..narrow };
    let out = link.step(3, Event::RuleAltered(narrower));
    let on = BackfillScan { cursor: Some(at_key("key-11")), until: cursor(50), compares: true };
    assert_eq!(comparison(&out), Some(on), "what the feed lost is not what was there before the rule");
    let out = link.step(4, Event::RuleAltered(settings()));
    assert_eq!(comparison(&out).map(|s| (s.cursor, s.compares)), Some((None, true)));
}

#[test]
fn a_rule_that_leaves_existing_objects_knows_from_when_it_copies() {
    let late = Settings { existing_objects: false, ..settings() };
    let since = Since { at: 30, scope: late.scope(), remade: None };
    let reach = Some(Reach { since: Some(since), ..Reach::default() });
    let recorded = Checkpoint { cursor: Some(cursor(20)), committed_through: 30, reach, ..Checkpoint::default() };
    let mut link = Machine::new(late.clone(), Some(recorded), Vec::new(), Options::seeded(1));
    assert_eq!(link.shown(40).copies_since, Some(30), "a start does not move it");
    link.step(40, Event::PeerUp(Mode::Serial));
    let out = link.step(41, Event::Expired { head: cursor(50) });
    settle(&mut link, out);
    let changes = vec![change(29, "here"), change(31, "here")];
    let sent = pushes(&link.step(42, Event::Existing { changes, cursor: cursor(50), is_last: true }));
    assert_eq!(sent.len(), 1, "born at 29 is left where it is");
    link.step(43, applied(sent[0]));
    link.step(44, Event::RuleAltered(Settings { prefix: "key-1".into(), ..late.clone() }));
    assert_eq!(link.shown(45).copies_since, Some(30), "less is covered");
    link.step(46, Event::RuleAltered(late));
    assert_eq!(link.shown(47).copies_since, Some(46), "what came back was left out meanwhile");
    link.step(48, Event::RuleAltered(settings()));
    assert_eq!(link.shown(49).copies_since, None);
}

#[test]
fn while_a_pass_runs_floor_and_commit_time_are_those_it_has_come_to() {
    let (mut link, _) = narrow();
    let out = link.step(1, Event::RuleAltered(Settings { prefix: "key-4".into(), ..settings() }));
    let recorded = settle(&mut link, out).expect("the pass is durable before it begins");
    assert_eq!((place(&recorded.cursor), place(&recorded.floor), recorded.committed_through), (20, 0, 0));
    let out = link.step(2, existing(2..=4, false));
    let recorded = settle(&mut link, out).expect("its place is recorded");
    assert_eq!((place(&recorded.cursor), place(&recorded.floor), recorded.committed_through), (20, 4, 4));
}

#[test]
fn a_backfill_that_overtakes_live_replication_does_not_move_the_floor_past_what_it_skipped() {
    let (mut link, _) = narrow();
    let out = link.step(1, Event::RuleAltered(settings()));
    let saved = settle(&mut link, out);
    let mut restarted = Machine::new(settings(), saved, Vec::new(), Options::seeded(1));
    let out = restarted.step(1, Event::PeerUp(Mode::Serial));
    settle(&mut restarted, out);
    for mut link in [link, restarted] {
        // The earlier scope covers the key at 21, which live replication has not read yet.
        let out = link.step(2, existing(21..=21, false));
        let recorded = settle(&mut link, out).expect("its place is recorded");
        assert_eq!((place(&recorded.cursor), recorded.floor), (20, None));
    }
}

#[test]
fn the_committed_floor_follows_a_backfill_only_as_far_as_live_replication() {
    let drives = [Some(DriveLog { incarnation: storage_drive::entropy::id(), filled: None })];
    let logs = || SetLogs { epoch: 0, drives: &drives, read_quorum: 1 };
    let at = |lsn| Position::end(logs(), &[lsn]).to_cursor();
    let read = |lsn| Event::Existing { changes: vec![change(lsn, "here")], cursor: at(lsn), is_last: false };
    let step = |link: &mut Machine, event| {
        let out = link.step(9, event);
        settle(link, out)
    };
    let floor =
        |saved: Option<Checkpoint>| Some(Position::resume(&saved?.positions_to_commit()?.1, logs()).unwrap().place(0));

    let mut link = up(Settings { prefix: "key-1".into(), ..settings() });
    let live = Event::Changed { changes: vec![change(11, "here")], cursor: at(20), cuts: Vec::new() };
    assert_eq!(floor(step(&mut link, live)), Some(20));
    assert_eq!(floor(step(&mut link, Event::RuleAltered(settings()))), Some(0));
    assert_eq!(floor(step(&mut link, read(4))), Some(4));
    assert_eq!(floor(step(&mut link, read(21))), Some(0));

    // After this change the journal no longer shows that the backfill has skipped anything.
    let narrowed = Settings { prefix: "key-2".into(), ..settings() };
    let saved = step(&mut link, Event::RuleAltered(narrowed.clone()));
    let mut link = Machine::new(narrowed, saved, Vec::new(), Options::seeded(1));
    step(&mut link, Event::PeerUp(Mode::Serial));
    assert_eq!(floor(step(&mut link, read(22))), Some(0));

    // A comparison may find a version of any age.
    assert_eq!(floor(step(&mut link, Event::Expired { head: at(50) })), Some(0));
    let last = Event::Existing { changes: Vec::new(), cursor: at(50), is_last: true };
    assert_eq!(floor(step(&mut link, last)), Some(50));
}

#[test]
fn what_a_pass_read_after_it_was_told_to_stop_is_read_again() {
    let (mut link, _) = narrow();
    link.step(1, Event::RuleAltered(settings()));
    let out = link.step(2, existing(2..=9, false));
    assert_eq!(survey(&out), Some(None), "a window of it waits: no more for now");
    link.step(3, existing(12..=15, false));
    assert_eq!(link.shown(3).existing_versions, 8);
    assert_eq!(link.survey().map(|s| place(&s.cursor)), Some(9), "it goes on behind what was recorded");
}

#[test]
fn a_rule_that_is_to_leave_existing_objects_from_now_on_knows_what_it_has_brought() {
    let (mut link, narrow) = narrow();
    let late = Settings { existing_objects: false, ..narrow };
    link.step(1, Event::RuleAltered(Settings { prefix: "key-11".into(), ..late.clone() }));
    assert_eq!(link.shown(1).copies_since, None, "all of less was sent already");
    link.step(2, Event::RuleAltered(Settings { prefix: String::new(), ..late }));
    assert_eq!(link.shown(2).copies_since, Some(2), "of more only what changes from now on");
}

#[test]
fn a_comparison_under_a_rule_that_leaves_existing_objects_keeps_to_what_the_rule_covered() {
    let late = Settings { existing_objects: false, ..settings() };
    let since = Since { at: 30, scope: late.scope(), remade: None };
    let reach = Some(Reach { since: Some(since), ..Reach::default() });
    let recorded = Checkpoint { cursor: Some(cursor(20)), committed_through: 30, reach, ..Checkpoint::default() };
    let mut link = Machine::new(late.clone(), Some(recorded), Vec::new(), Options::seeded(1));
    link.step(40, Event::PeerUp(Mode::Serial));
    let out = link.step(41, Event::Expired { head: cursor(50) });
    settle(&mut link, out);
    let mut at = 41;
    let mut alter = |settings: Settings| {
        at += 2;
        let half = Event::Existing { changes: vec![change(31, "here")], cursor: at_key("key-1"), is_last: false };
        let out = link.step(at, half);
        let recorded = settle(&mut link, out);
        assert!(
            recorded.is_none_or(|recorded| recorded.committed_through == 0),
            "what the feed lost may be of any time"
        );
        let out = link.step(at + 1, Event::RuleAltered(settings));
        let from = comparison(&out).expect("it goes on").cursor;
        settle(&mut link, out);
        (from, link.shown(at).copies_since)
    };
    assert_eq!(alter(Settings { prefix: "key-1".into(), ..late.clone() }), (Some(at_key("key-1")), Some(30)));
    assert_eq!(alter(late), (None, Some(30)), "keys it has passed over are covered again");
    assert_eq!(alter(settings()), (None, None), "and now what was there before");
}

#[test]
fn of_a_bucket_made_again_what_it_held_is_copied_once_a_person_wants_it() {
    let withheld = Settings { existing_objects: false, ..settings() };
    let since = Since { at: 30, scope: withheld.scope(), remade: Some(7) };
    let reach = Some(Reach { since: Some(since), ..Reach::default() });
    let recorded = Checkpoint { cursor: Some(cursor(20)), committed_through: 30, reach, ..Checkpoint::default() };
    let begun = || {
        let mut link = Machine::new(withheld.clone(), Some(recorded.clone()), Vec::new(), Options::seeded(1));
        let out = link.step(40, Event::PeerUp(Mode::Serial));
        settle(&mut link, out);
        link
    };
    let mut link = begun();
    assert_eq!(pushes(&link.step(41, changed(21..=22))).len(), 2, "what is written from now on goes");
    // Another rule of higher priority appeared: this rule itself did not change.
    let narrower =
        Settings { yields_to: vec![Filter { prefix: "key-3".into(), ..Filter::default() }], ..withheld.clone() };
    link.step(42, Event::RuleAltered(narrower));
    link.step(43, Event::RuleAltered(withheld.clone()));
    assert_eq!((link.remade(), link.shown(43).copies_since), (Some(7), Some(43)));
    let out = link.step(44, Event::RuleAltered(settings()));
    assert_eq!(survey(&out).map(|s| s.map(|(from, _)| from)), Some(Some(0)), "all of it, from the beginning");
    assert_eq!((link.remade(), link.shown(44).copies_since), (None, None));

    // After a comparison of one part the rest is still withheld; after one of everything nothing is, and nothing is
    // sent twice.
    let mut link = begun();
    let part = Settings { prefix: "key-1".into(), ..withheld.clone() };
    let out = link.step(45, Event::Covered { scope: part.scope() });
    settle(&mut link, out);
    assert_eq!(link.remade(), Some(7));
    let out = link.step(46, Event::Covered { scope: withheld.scope() });
    let recorded = settle(&mut link, out).expect("it is durable");
    assert_eq!(recorded.reach.map(|r| (r.covered.is_some(), r.since)), Some((true, None)));
    let out = link.step(47, Event::RuleAltered(settings()));
    assert_eq!((survey(&out), link.remade()), (None, None));
}

#[test]
fn a_link_that_takes_over_keys_during_a_comparison_compares_them_too() {
    let late = Settings { existing_objects: false, ..settings() };
    let started = |at| {
        let reach = Reach { since: Some(Since { at, scope: late.scope(), remade: None }), ..Reach::default() };
        Checkpoint {
            cursor: Some(cursor(at)),
            floor: Some(cursor(at)),
            committed_through: at,
            reach: Some(reach),
            delete_hold: None,
        }
    };
    let mut former = Machine::new(late.clone(), Some(started(30)), Vec::new(), Options::seeded(1));
    let out = former.step(41, Event::Expired { head: cursor(50) });
    let mut checkpoint = started(60);
    Unfinished::at(&settle(&mut former, out).unwrap()).unwrap().add_to(&mut checkpoint, &late);
    let mut link = Machine::new(late, Some(checkpoint), Vec::new(), Options::seeded(1));
    let all = BackfillScan { cursor: None, until: cursor(60), compares: true };
    assert_eq!((comparison(&link.step(61, Event::PeerUp(Mode::Serial))), link.copies_since()), (Some(all), Some(30)));
}
