//! Tests a link in commit order whose peer stages changes.
use super::*;
use crate::order::{Disorder, PollAnswer, Wait};
use std::assert_matches;
use storage_protocol::publication::{Poll, PollProblem, Progress};

const EIGHT_DAYS: Millis = 8 * 86_400_000;

/// A machine, with the actions that it has returned and that no test has taken yet.
struct Driven {
    machine: Machine,
    actions: Vec<Action>,
    /// The run of the last poll.
    run: u64,
}

impl std::ops::Deref for Driven {
    type Target = Machine;

    fn deref(&self) -> &Machine {
        &self.machine
    }
}

impl Driven {
    fn step(&mut self, now: Millis, event: Event) -> Vec<Action> {
        let actions = self.machine.step(now, event);
        self.run = poll(&actions).map_or(self.run, |poll| poll.run);
        self.actions.extend(actions.clone());
        actions
    }

    /// Takes the actions of one kind, and returns their number.
    fn take(&mut self, is_wanted: impl Fn(&Action) -> bool) -> usize {
        let before = self.actions.len();
        self.actions.retain(|action| !is_wanted(action));
        before - self.actions.len()
    }

    fn take_published(&mut self) -> usize {
        self.take(|action| matches!(action, Action::Published { .. }))
    }

    fn has_left_order(&mut self) -> bool {
        self.take(|action| *action == Action::OrderLeft) > 0
    }

    fn answer(&mut self, now: Millis, progress: Progress) -> Vec<Action> {
        self.step(now, Event::Polled { run: self.run, answer: progress.into() })
    }

    /// Returns how many versions an event skips.
    fn skipped_by(&mut self, now: Millis, event: Event) -> usize {
        let versions = |action| if let Action::Skipped { versions, .. } = action { Some(versions) } else { None };
        self.step(now, event).into_iter().find_map(versions).expect("every request to skip is answered")
    }
}

fn poll(actions: &[Action]) -> Option<Poll> {
    actions.iter().rev().find_map(|action| if let Action::Poll(poll) = action { Some(poll.clone()) } else { None })
}

fn skip() -> Event {
    Event::Skip(RetryRequest::default())
}

fn staging(settings: Settings) -> Driven {
    let machine = Machine::new(Settings { commit_order: true, ..settings }, None, Vec::new(), Options::seeded(1));
    let mut link = Driven { machine, actions: Vec::new(), run: 0 };
    acknowledge(&mut link, 0, Event::PeerUp(Mode::Staged), None);
    link
}

/// Stages every push that follows from an event, except that it refuses one number. Returns the staged numbers.
fn acknowledge(link: &mut Driven, now: Millis, event: Event, refuses: Option<u64>) -> Vec<u64> {
    let (mut events, mut staged) = (vec![event], Vec::new());
    while let Some(event) = events.pop() {
        let actions = link.step(now, event);
        events.extend(record(&actions).map(|(seq, _)| Event::Recorded { seq }));
        for id in pushes(&actions) {
            let number = link.placement(id).map(|it| it.slot.number).filter(|it| Some(*it) != refuses);
            events.push(if number.is_some() { applied(id) } else { refused(id) });
            staged.extend(number);
        }
    }
    staged
}

fn publish(link: &mut Driven, now: Millis, published: u64) -> Vec<Action> {
    link.answer(now, Progress { published, ..Progress::default() })
}

fn blocker(link: &Machine) -> (String, Wait) {
    let blocker = link.order_state().unwrap().blocker.unwrap();
    (blocker.key, blocker.cause)
}

#[test]
fn staging_frees_the_window_but_only_publication_delivers() {
    let mut link = staging(settings());
    assert_eq!(acknowledge(&mut link, 10, changed(1..=9), None), Vec::from_iter(0..9));
    let shown = link.shown(5_000);
    assert_eq!((shown.in_flight, shown.pending_versions, shown.oldest_pending), (0, 9, Some(1)));
    assert!(link.delivered(5_000).through.is_empty() && link.take_published() == 0);
    assert!(!link.step(11, Event::Drain).contains(&Action::Stop));
    assert_eq!(record(&publish(&mut link, 12, 4)), None);
    assert_eq!((link.take_published(), link.shown(12).oldest_pending), (4, Some(5)));
    let (seq, saved) = record(&publish(&mut link, 13, 9)).unwrap();
    assert_eq!(place(&saved.checkpoint.floor), 9);
    assert!(link.step(14, Event::Recorded { seq }).contains(&Action::Stop));
}

#[test]
fn a_batch_that_the_peer_applied_in_part_disturbs_the_order() {
    let mut link = staging(settings());
    acknowledge(&mut link, 10, changed(1..=4), None);
    link.has_left_order();

    link.answer(11, Progress { error: Some(PollProblem::Stalled("full".into())), ..Progress::default() });
    assert!(!link.has_left_order());
    link.answer(11, Progress { error: Some(PollProblem::BatchTorn), ..Progress::default() });
    assert!(link.has_left_order());
}

#[test]
fn a_parked_version_blocks_for_days_until_it_is_skipped() {
    let mut link = staging(settings());
    assert_eq!(acknowledge(&mut link, 10, changed(1..=4), Some(1)), [0, 2, 3]);
    for part in 1..=8 {
        assert!(acknowledge(&mut link, part * EIGHT_DAYS / 8, Event::Tick, Some(1)).is_empty());
    }
    let before = poll(&publish(&mut link, EIGHT_DAYS, 0)).unwrap();
    assert_eq!((before.staged, before.skipped.len(), link.shown(EIGHT_DAYS).parked_versions), (1, 0, 1));
    assert_eq!((blocker(&link), link.order_state().unwrap().disorder), (("key-2".into(), Wait::Parked), None));

    acknowledge(&mut link, EIGHT_DAYS, skip(), None);
    assert!(link.actions.contains(&Action::Skipped { versions: 1, cause: SkipCause::Operator }));
    let after = poll(&link.actions).unwrap();
    assert_eq!((after.staged, after.skipped[0].number, link.has_left_order()), (4, 1, true));
    let (_, saved) = record(&publish(&mut link, EIGHT_DAYS, 4)).unwrap();
    assert_eq!((place(&saved.checkpoint.cursor), place(&saved.checkpoint.floor)), (4, 0));
    assert_eq!(link.order_state().unwrap().disorder, Some(Disorder::Skipped));
    let again = pushes(&link.step(2 * EIGHT_DAYS, Event::Tick));
    link.step(2 * EIGHT_DAYS, applied(again[0]));
    assert_eq!((link.order_state().unwrap().disorder, link.has_left_order()), (None, true));
}

#[test]
fn a_corrected_grant_resumes_a_parked_link_within_seconds() {
    let mut link = staging(settings());
    let mut actions = link.step(10, changed(1..=3));
    for now in (1..=20).map(|round| round * 10_000) {
        for id in pushes(&actions) {
            link.step(now - 1, refused(id));
        }
        actions = link.step(now, Event::Tick);
    }
    let probes = pushes(&actions);
    assert_eq!((probes.len(), link.shown(200_000).parked_versions), (1, 3));

    assert!(link.step(200_001, refused(probes[0])).contains(&Action::WakeAt(205_001)));
    assert_eq!(acknowledge(&mut link, 205_001, Event::Tick, None), [0, 1, 2]);
    assert_eq!(link.shown(205_001).parked_versions, 0);
}

#[test]
fn a_delete_that_the_grant_refuses_does_not_hold_back_later_changes() {
    let mut link = staging(settings());
    let sent = pushes(&link.step(10, changed(1..=2)));
    let failure = Failure::Refused(why("the inbound entry for bucket b does not allow deletes"));
    link.step(11, Event::PushFailed { id: sent[0], failure });
    link.step(12, applied(sent[1]));

    publish(&mut link, 13, 2);
    assert_eq!((link.take_published(), link.blocking_error()), (1, None));
    assert_eq!(link.order_state().unwrap().disorder, Some(Disorder::Skipped));
}

#[test]
fn a_transfer_that_was_skipped_on_its_way_does_not_count_as_delivered() {
    let mut link = staging(settings());
    let huge = pushes(&link.step(10, changed(1..=2)))[0];
    let actions = link.step(11, skip());
    assert_eq!(actions[..2], [Action::OrderLeft, Action::Skipped { versions: 1, cause: SkipCause::Operator }]);
    assert!(pushes(&actions).is_empty());
    assert_matches!(&link.step(12, applied(huge))[0], Action::PushRow { key, .. } if key == "key-1");
}

#[test]
fn a_full_peer_gets_more_only_after_it_has_published() {
    let mut link = staging(settings());
    let sent = pushes(&link.step(10, changed(1..=2)));
    assert!(pushes(&link.step(10, Event::StagingFull { id: sent[1], why: why("no room") })).is_empty());
    assert!(pushes(&link.step(11, applied(sent[0]))).is_empty());
    assert_eq!(link.shown(11).retry_versions, 0);
    assert_eq!(pushes(&publish(&mut link, 12, 1)).len(), 1);
}

#[test]
fn a_resync_is_not_consistent_and_its_end_disturbs_the_order() {
    let mut link = staging(settings());
    link.step(10, Event::Expired { head: cursor(5) });
    assert_eq!((link.order_state().unwrap().disorder, link.has_left_order()), (Some(Disorder::Resync), true));
    link.step(11, Event::Existing { changes: Vec::new(), cursor: cursor(5), is_last: true });
    assert_eq!((link.order_state().unwrap().disorder, link.has_left_order()), (None, true));
}

#[test]
fn everything_follows_within_seconds_after_a_long_series_of_failures() {
    let mut link = staging(settings());
    let mut event = Event::Changed {
        changes: [1, 2, 2, 3].map(|it| change(it, "here")).into(),
        cursor: cursor(3),
        cuts: Vec::new(),
    };
    for round in 1..=20 {
        for id in pushes(&link.step(round * 400_000, std::mem::replace(&mut event, Event::Tick))) {
            link.step(round * 400_000, Event::PushFailed { id, failure: Failure::Retryable(why("503")) });
        }
    }
    assert_eq!(Vec::from_iter(link.rows(9).iter().map(|row| row.attempts)), [20; 3]);
    assert_eq!(acknowledge(&mut link, 20 * 400_000 + 5_000, Event::Tick, None).len(), 4);
}

#[test]
fn a_peer_that_is_rolled_back_is_not_consistent_and_gets_its_unconfirmed_batch_again() {
    let mut link = staging(settings());
    acknowledge(&mut link, 10, changed(1..=3), None);
    link.step(11, Event::PeerDown);
    assert!(!link.has_left_order());
    link.step(12, Event::PeerUp(Mode::Serial));
    assert!(link.has_left_order());
    let sent = pushes(&link.step(13, changed(1..=3)));
    assert!(sent.len() == 1 && link.placement(sent[0]).is_none());
    assert_eq!([None, Some(0), Some(12)].map(|at| link.is_out_of_order(at)), [false, false, true]);
}

#[test]
fn a_parked_version_that_was_deleted_is_left_out_and_the_order_is_disturbed() {
    let mut link = staging(settings());
    acknowledge(&mut link, 10, changed(1..=3), Some(0));
    for part in 1..=8 {
        acknowledge(&mut link, part * EIGHT_DAYS / 8, Event::Tick, Some(0));
    }
    assert!(link.obstacle().unwrap().is_parked);
    let ids = Vec::from_iter(link.held_up(false, 9).into_iter().map(|version| (version.key, version.id)));
    assert_eq!((ids.len(), link.skipped_by(EIGHT_DAYS, Event::FoundDeleted(ids))), (1, 1));

    assert_eq!(link.take(|it| matches!(it, Action::PushRow { key, .. } if key == "key-1")), 1);
    assert_eq!((poll(&link.actions).unwrap().staged, link.has_left_order()), (3, true));
    assert!(link.obstacle().is_none());
}

#[test]
fn deletes_go_ahead_of_a_blocked_link_only_after_a_while() {
    let mut link = staging(settings());
    acknowledge(&mut link, 10, changed(1..=1), Some(0));
    assert!(link.blocking_error().is_some());
    assert_eq!([12, 60_000].map(|now| link.is_overdue(now)), [false, true]);
}

#[test]
fn a_push_that_was_staged_is_not_delivered_after_the_peer_has_stopped_staging() {
    for end_of_staging in [Event::StagingEnded, Event::PeerUp(Mode::Serial)] {
        let mut link = staging(settings());
        let sent = pushes(&link.step(10, changed(1..=2)));
        assert!(link.step(11, end_of_staging).contains(&Action::Rewind(None)));

        for id in sent {
            assert_eq!(link.step(12, applied(id)), []);
        }
        assert_eq!((link.place(), link.take_published()), (None, 0));
    }
}

#[test]
fn one_poll_stays_open_and_the_answer_to_an_earlier_run_publishes_nothing() {
    let mut link = staging(settings());
    acknowledge(&mut link, 10, changed(1..=9), None);
    assert_eq!(link.take(|action| matches!(action, Action::Poll(_))), 1);
    assert_eq!(poll(&publish(&mut link, 11, 0)).unwrap().staged, 9);

    let earlier = link.run;
    link.step(12, Event::PeerUp(Mode::Staged));
    acknowledge(&mut link, 13, changed(1..=9), None);
    let late = Event::Polled { run: earlier, answer: PollAnswer { published: 9, ..PollAnswer::default() } };
    assert_eq!(link.step(14, late), []);

    assert_eq!(poll(&publish(&mut link, 15, 9)), None);
    assert_eq!(link.take_published(), 9);
}

#[test]
fn a_version_that_was_parked_before_the_link_had_an_order_counts_as_skipped() {
    let checkpoint = Checkpoint { cursor: Some(cursor(1)), floor: Some(cursor(0)), ..Checkpoint::default() };
    let parked = vec![rows::row("parked", 99, RowState::Parked)];
    let settings = Settings { commit_order: true, ..settings() };
    let machine = Machine::new(settings, Some(checkpoint), parked, Options::seeded(1));
    let mut link = Driven { machine, actions: Vec::new(), run: 0 };
    acknowledge(&mut link, 0, Event::PeerUp(Mode::Staged), None);

    assert_eq!(acknowledge(&mut link, 1, changed(2..=3), None).len(), 2);
    assert_eq!(link.order_state().unwrap().disorder, Some(Disorder::Skipped));
}
