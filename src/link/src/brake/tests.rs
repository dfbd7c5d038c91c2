//! Tests the mass-delete brake: the peer never receives more deletes than the thresholds allow, and ordinary deletes
//! are not held back.
use super::*;
use crate::order::Mode;
use crate::tests::{applied, changed, cursor, delete, is_count, place, pushes, record, settings, why};
use crate::{Action, Checkpoint, Event, Failure, Machine, Options, Reach, Settings};
use proptest::prelude::*;
use storage_model::version::{Guards, Hlc, Origin, Purges, Stamp};

const TERMS: BrakeThresholds = BrakeThresholds { percent: 10, window_millis: 64_000, versions_min: 20 };
const NOW: Millis = 1_000_000;
/// Ten keys take turns, and one version of each is in flight at a time.
const KEYS: usize = 10;

/// A link with these terms that began at time 0.
fn link() -> Machine {
    let wide = Settings { brake: Some(TERMS), window_versions: 1000, ..settings() };
    let mut link = Machine::new(wide, None, Vec::new(), Options::seeded(1));
    let out = link.step(0, Event::PeerUp(Mode::Serial));
    if let Some((seq, _)) = record(&out) {
        link.step(0, Event::Recorded { seq });
    }
    link
}

fn deletes(places: std::ops::RangeInclusive<u64>) -> Event {
    let cursor = cursor(*places.end());
    Event::Changed { changes: places.map(delete).collect(), cursor, cuts: Vec::new() }
}

/// Answers a `Count` with `versions`; returns all actions.
fn counted(link: &mut Machine, mut out: Vec<Action>, versions: u64) -> Vec<Action> {
    if out.iter().any(is_count) {
        out.extend(link.step(NOW, Event::Counted { versions, objects: None }));
    }
    out
}

#[test]
fn a_mass_of_deletes_is_held_and_other_changes_go_on() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=140));
    assert!(out.iter().any(is_count) && pushes(&out).is_empty(), "nothing flies before it is judged: {out:?}");
    let out = counted(&mut link, out, 200);
    assert!(out.contains(&Action::Rewind(None)), "what was taken in is read again: {out:?}");
    assert_eq!(link.shown(NOW).state, "braked");
    let out = link.step(NOW, deletes(100..=140));
    assert!(pushes(&out).is_empty());
    let shown = link.shown(NOW);
    assert_eq!((shown.braked_versions, shown.pending_versions, shown.oldest_pending), (41, 41, Some(100)));
    let out = link.step(NOW, changed(141..=143));
    let ids = pushes(&out);
    assert_eq!(ids.len(), 3, "puts go on");
    let mut recorded = None;
    for out in ids.into_iter().map(|id| link.step(NOW, applied(id))).collect::<Vec<_>>() {
        recorded = record(&out).map(|(_, record)| record.checkpoint).or(recorded);
    }
    assert_eq!(recorded.map_or(0, |c| place(&c.cursor)), 0, "no cursor passes what is held");
}

#[test]
fn deletes_that_were_sent_before_the_brake_engaged_are_not_held() {
    for commit_order in [false, true] {
        let settings = Settings { brake: Some(TERMS), window_versions: 1000, commit_order, ..settings() };
        let mut link = Machine::new(settings, None, Vec::new(), Options::seeded(1));
        link.step(0, Event::PeerUp(Mode::Serial));
        let sent = pushes(&link.step(NOW, deletes(100..=102))).len();
        assert!(sent > 0);

        // The brake engages before the peer has acknowledged them, so the link reads them again.
        let out = link.step(NOW, deletes(103..=140));
        counted(&mut link, out, 200);
        let out = link.step(NOW, deletes(100..=140));

        assert_eq!(pushes(&out).len(), sent, "commit order: {commit_order}");
        assert_eq!(link.shown(NOW).braked_versions, 41 - sent as u64, "commit order: {commit_order}");
    }
}

#[test]
fn the_removal_of_a_marker_that_was_sent_is_held() {
    let mut brake = Brake::load(Some(BrakeState { engaged_at: Some(NOW), ..BrakeState::default() }));
    let marker = delete(100);
    brake.let_pass(&marker.version);

    let purges = Purges::one(Guards::default(), Stamp::new(Hlc::from_millis(NOW), Origin::new("here")));
    let version = Version { purges, ..Version::clone(&marker.version) };
    let removal = Change { version: version.into(), ..marker.clone() };

    assert!(!brake.holds(&TERMS, &marker));
    assert!(brake.holds(&TERMS, &removal));
}

#[test]
fn a_release_lets_go_what_is_held_and_the_next_mass_is_held_again() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=140));
    counted(&mut link, out, 200);
    link.step(NOW, deletes(100..=140));
    let out = link.step(NOW, Event::Release);
    assert!(out.contains(&Action::Rewind(None)), "{out:?}");
    assert_eq!(pushes(&link.step(NOW, deletes(100..=140))).len(), KEYS);
    assert_eq!(link.shown(NOW).braked_since, None);
    let out = link.step(NOW, deletes(NOW + 1..=NOW + 41));
    let out = counted(&mut link, out, 200);
    assert!(pushes(&out).is_empty(), "{out:?}");
    assert!(link.shown(NOW).braked_since.is_some());
}

#[test]
fn deletes_that_a_backfill_reads_are_held_and_read_again_after_a_release() {
    let wide = Settings { brake: Some(TERMS), window_versions: 1000, ..settings() };
    let at_head = Checkpoint { cursor: Some(cursor(99)), reach: Some(Reach::default()), ..Checkpoint::default() };
    let mut link = Machine::new(wide, Some(at_head), Vec::new(), Options::seeded(1));
    link.step(0, Event::PeerUp(Mode::Serial));
    let last = || Event::Existing { changes: (100..=140).map(delete).collect(), cursor: cursor(140), is_last: true };
    let out = link.step(NOW, last());
    assert!(pushes(&counted(&mut link, out, 200)).is_empty());
    assert_eq!(link.shown(NOW).state, "braked");
    assert!(pushes(&link.step(NOW, last())).is_empty());
    assert!(pushes(&link.step(NOW, deletes(100..=140))).is_empty());
    link.step(NOW, Event::Release);
    assert_eq!((place(&link.place()), link.survey().map(|scan| scan.cursor)), (99, Some(None)));
    assert_eq!(pushes(&link.step(NOW, last())).len(), KEYS);
}

#[test]
fn permanent_deletes_of_versions_that_have_waited_since_before_the_rule_are_held() {
    let purge = |place| {
        let purges = Purges::one(Guards::default(), Stamp::new(Hlc::from_millis(NOW), Origin::new("here")));
        let version = Version { purges, ..Version::clone(&delete(place).version) };
        Change { version: version.into(), pending_since: 0, traceparent: None }
    };
    let purges = || Event::Changed { changes: (100..=140).map(purge).collect(), cursor: cursor(140), cuts: Vec::new() };
    let mut link = link();
    let out = link.step(NOW, purges());
    assert!(pushes(&counted(&mut link, out, 200)).is_empty());
    link.step(NOW, Event::Release);
    assert_eq!(pushes(&link.step(NOW, purges())).len(), KEYS);
}

#[test]
fn an_engaged_brake_outlives_the_process_and_a_raised_number_releases_it() {
    let mut first = link();
    let out = first.step(NOW, deletes(100..=140));
    let recorded = counted(&mut first, out, 200).iter().rev().find_map(|a| match a {
        Action::Record { record, .. } => Some(record.checkpoint.clone()),
        _ => None,
    });
    let recorded = recorded.expect("an engaged brake is news");
    assert_eq!(recorded.brake.and_then(|b| b.engaged_at), Some(NOW));
    let wide = Settings { brake: Some(TERMS), window_versions: 1000, ..settings() };
    let mut again = Machine::new(wide.clone(), Some(recorded.clone()), Vec::new(), Options::seeded(1));
    again.step(NOW, Event::PeerUp(Mode::Serial));
    assert!(pushes(&again.step(NOW, deletes(100..=101))).is_empty(), "two are held too: it is engaged");
    again.step(NOW, Event::RuleAltered(Settings { brake_release: 1, ..wide.clone() }));
    again.step(NOW, Event::Tick);
    assert_eq!(pushes(&again.step(NOW, deletes(100..=101))).len(), 2);
    let mut raised =
        Machine::new(Settings { brake_release: 1, ..wide }, Some(recorded), Vec::new(), Options::seeded(1));
    raised.step(NOW, Event::PeerUp(Mode::Serial));
    assert_eq!(pushes(&raised.step(NOW, deletes(100..=101))).len(), 2, "raised while nobody ran it");
}

#[test]
fn few_deletes_of_a_large_bucket_and_deletes_older_than_the_rule_go() {
    let mut large = link();
    let out = large.step(NOW, deletes(100..=140));
    assert_eq!(pushes(&counted(&mut large, out, 100_000)).len(), KEYS);
    let mut few = link();
    assert_eq!(pushes(&few.step(NOW, deletes(100..=108))).len(), 9, "below half of the minimum nothing is counted");
    assert!(few.step(NOW, deletes(109..=109)).iter().any(is_count), "from half of it on the bucket is");
    let wide = Settings { brake: Some(TERMS), window_versions: 1000, ..settings() };
    let mut new = Machine::new(wide, None, Vec::new(), Options::seeded(1));
    new.step(NOW, Event::PeerUp(Mode::Serial));
    assert_eq!(pushes(&new.step(NOW, deletes(100..=140))).len(), KEYS, "committed before the link began");
}

#[test]
fn a_bucket_that_grew_since_it_was_counted_is_counted_again_before_anything_is_held() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=112));
    assert!(out.iter().any(is_count), "half of the minimum: {out:?}");
    for id in pushes(&counted(&mut link, out, 100)) {
        link.step(NOW, applied(id));
    }
    let later = NOW + TERMS.window_millis / 2;
    let out = link.step(later, deletes(113..=140));
    assert!(out.iter().any(is_count) && pushes(&out).is_empty(), "41 of 100 were a mass: {out:?}");
    assert_eq!(link.shown(later).braked_since, None);
    let out = link.step(later, Event::Counted { versions: 1_000, objects: None });
    assert!(!pushes(&out).is_empty() && !out.iter().any(is_count), "41 of 1,000 are none: {out:?}");
    assert_eq!(link.shown(later).braked_since, None);
}

#[test]
fn a_mass_that_grows_while_it_is_counted_is_held_by_that_count() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=125));
    assert!(out.iter().any(is_count), "{out:?}");
    assert!(!link.step(NOW, deletes(126..=140)).iter().any(is_count), "one count at a time");
    link.step(NOW, Event::Counted { versions: 200, objects: None });
    assert!(link.shown(NOW).braked_since.is_some(), "26 of 200 were one already");
}

#[test]
fn a_delete_that_is_shown_again_and_again_is_one() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=111));
    let mut out = counted(&mut link, out, 100);
    for _ in 0..10 {
        out.extend(link.step(NOW, deletes(100..=111)));
    }
    assert_eq!(link.shown(NOW).braked_since, None, "12 deletes were shown 132 times");
    // The peer refuses the first of them, and the connection breaks, again and again.
    for _ in 0..30 {
        let refused = Event::PushFailed { id: pushes(&out)[0], failure: Failure::Retryable(why("no")) };
        link.step(NOW, refused);
        link.step(NOW, Event::PeerDown);
        link.step(NOW, Event::PeerUp(Mode::Serial));
        out = link.step(NOW, deletes(100..=111));
    }
    assert_eq!(link.shown(NOW).braked_since, None, "12 deletes failed 30 times");
}

#[test]
fn deletes_that_do_not_wait_any_more_are_forgotten_and_the_others_are_not() {
    let mut slots = Slots::default();
    for is_marker in [true, false, true] {
        slots.add(7, is_marker);
    }
    slots.remove(7, true);
    assert_eq!(slots.counts_in_window(7), (2, 1));
    slots.remove(7, true);
    slots.remove(7, false);
    assert!(slots.0.is_empty(), "nothing is kept of what is over");
}

/// The peer takes a delete that was committed at this time.
fn take_delete(brake: &mut Brake, at: Millis) {
    let one = Change { pending_since: at, ..delete(1) };
    assert!(!brake.holds(&TERMS, &one));
    brake.land(&TERMS, &one, true);
}

#[test]
fn a_reader_a_window_behind_finds_what_went_then() {
    let mut brake = Brake::load(Some(BrakeState::default()));
    (1..TERMS.versions_min).for_each(|_| take_delete(&mut brake, NOW));
    take_delete(&mut brake, NOW + 3 * TERMS.window_millis / 2);
    assert_eq!(brake.decide(NOW, &TERMS), Decision::Count { ask: true, wait: false }, "one less than the minimum");
    take_delete(&mut brake, NOW + 1);
    assert_eq!(brake.decide(NOW, &TERMS), Decision::Count { ask: false, wait: true });
}

#[test]
fn other_terms_count_anew() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=111));
    let mut in_flight = pushes(&counted(&mut link, out, 1_000));
    while let Some(id) = in_flight.pop() {
        in_flight.extend(pushes(&link.step(NOW, applied(id))));
    }
    let stricter = BrakeThresholds { percent: 1, ..TERMS };
    link.step(NOW, Event::RuleAltered(Settings { brake: Some(stricter), window_versions: 1000, ..settings() }));
    assert_eq!(link.shown(NOW).braked_since, None);
    assert_eq!(pushes(&link.step(NOW, deletes(112..=120))).len(), 9);
    assert!(!link.step(NOW, Event::Tick).iter().any(is_count), "nine since then");
}

#[test]
fn a_count_serves_for_a_window_and_a_mass_it_has_let_go_is_not_held_against_later_deletes() {
    let mut brake = Brake::load(Some(BrakeState::default()));
    (0..TERMS.versions_min).for_each(|_| take_delete(&mut brake, NOW));
    assert_eq!(brake.decide(NOW, &TERMS), Decision::Count { ask: true, wait: true });
    brake.set_bucket_size(NOW, 1_000, None);
    let end = NOW + TERMS.window_millis;
    assert_eq!(brake.decide(end - 1, &TERMS), Decision::Nothing, "20 of 1,000");
    take_delete(&mut brake, NOW + 10 * TERMS.window_millis);
    assert_eq!(brake.decide(NOW + 10 * TERMS.window_millis, &TERMS), Decision::Nothing, "one");
    let mut brake = Brake::load(Some(BrakeState::default()));
    (0..TERMS.versions_min).for_each(|_| take_delete(&mut brake, NOW));
    brake.set_bucket_size(NOW, 1_000, None);
    assert_eq!(brake.decide(end, &TERMS), Decision::Count { ask: true, wait: true }, "it is a window old");
}

#[test]
fn a_bucket_is_not_counted_for_ever_because_of_a_few_deletes_long_ago() {
    let mut brake = Brake::load(Some(BrakeState::default()));
    (0..TERMS.versions_min / 2).for_each(|_| take_delete(&mut brake, NOW));
    assert_eq!(brake.decide(NOW, &TERMS), Decision::Count { ask: true, wait: false });
    brake.set_bucket_size(NOW, 1_000, None);
    assert_eq!(brake.decide(NOW, &TERMS), Decision::Nothing);
    assert_eq!(brake.decide(NOW + 2 * TERMS.window_millis, &TERMS), Decision::Nothing, "a count has judged it");
}

proptest! {
    /// However the deletes are spread, and however often the feed is read again: what the peer takes within one
    /// window is never a mass delete, and nothing else is held back.
    #[test]
    fn the_peer_never_takes_a_mass(
        steps in prop::collection::vec((0u64..4_000, any::<bool>()), 1..200),
        total in 1u64..2_000,
    ) {
        let mut brake = Brake::load(Some(BrakeState::default()));
        let (mut at, mut sent, mut offered): (Millis, Vec<Millis>, Vec<Millis>) = (NOW, Vec::new(), Vec::new());
        for (pause, again) in steps {
            at += pause;
            offered.push(at);
            let one = Change { pending_since: at, ..delete(1) };
            if again {
                // The connection broke: what waited is read again.
                prop_assume!(brake.engaged_at().is_none());
                brake.holds(&TERMS, &one);
                brake.forget_waiting();
            }
            let is_held = brake.holds(&TERMS, &one);
            let mut decision = brake.decide(at, &TERMS);
            while let Decision::Count { ask: true, .. } = decision {
                brake.set_bucket_size(at, total, None);
                decision = brake.decide(at, &TERMS);
            }
            if decision == Decision::Engaged {
                brake.forget_waiting();
                break;
            }
            prop_assert!(!is_held);
            brake.land(&TERMS, &one, true);
            sent.push(at);
        }
        let most = |times: &[Millis], window: Millis| {
            let within = |end: &Millis| times.iter().filter(|t| **t <= *end && **t + window > *end).count() as u64;
            times.iter().map(within).max().unwrap_or(0)
        };
        let is_mass = |deletes: u64| {
            deletes >= TERMS.versions_min && deletes * 100 >= u64::from(TERMS.percent) * total.saturating_sub(deletes)
        };
        // A window slides in steps of one slot.
        let slot = TERMS.window_millis / SLOTS;
        prop_assert!(!is_mass(most(&sent, TERMS.window_millis - slot)), "{} sent", sent.len());
        if brake.engaged_at().is_some() {
            prop_assert!(is_mass(most(&offered, TERMS.window_millis)), "{offered:?}");
        }
    }
}

#[test]
fn a_mass_delete_that_may_pass_is_reported_and_sent() {
    let mut link = link();
    link.step(NOW, Event::MassDeletes(MassDeletes::Pass));
    let out = link.step(NOW, deletes(100..=140));
    let out = counted(&mut link, out, 200);

    assert!(out.contains(&Action::MassDeletePassed), "{out:?}");
    assert_eq!((pushes(&out).len(), link.held().deletes), (KEYS, false));
}

#[test]
fn a_batch_that_is_read_directly_after_a_raised_release_number_does_not_pass_the_held_deletes() {
    let mut link = link();
    let out = link.step(NOW, deletes(100..=140));
    counted(&mut link, out, 200);
    link.step(NOW, deletes(100..=140));
    assert!(link.held().deletes);

    let raised = Settings { brake: Some(TERMS), window_versions: 1000, brake_release: 1, ..settings() };
    let out = link.step(NOW, Event::RuleAltered(raised));

    // The caller drops the batches that it has read ahead only when it is told to rewind.
    if !out.contains(&Action::Rewind(None)) {
        for id in pushes(&link.step(NOW, changed(141..=141))) {
            link.step(NOW, applied(id));
        }
    }
    assert_eq!((link.place(), link.held().deletes), (None, false));
}
