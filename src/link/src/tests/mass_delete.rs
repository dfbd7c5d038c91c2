//! Tests which deletes a link reports as a mass delete, and how it stops for one and continues.
use super::*;
use crate::handover::Unfinished;
use std::ops::RangeInclusive;
use storage_model::version::Stamp;

const POLICY: MassDeletePolicy = MassDeletePolicy { percent: 10, window_millis: 64_000, deletes_min: 20, stops: false };
const STOPPING: MassDeletePolicy = MassDeletePolicy { stops: true, ..POLICY };
const NOW: Millis = 1_000_000;

/// A link with a destination that answers at once.
struct Driven {
    link: Machine,
    /// The versions and the current objects that a count of the bucket finds, or `None` if it does not end.
    size: Option<(u64, u64)>,
    outcome: Outcome,
    actions: Vec<Action>,
    saved: Checkpoint,
}

impl Driven {
    fn start(now: Millis, settings: Settings, policy: MassDeletePolicy, saved: Checkpoint) -> Driven {
        let options = Options { seed: 1, mass_deletes: Some(policy) };
        let link = Machine::new(settings, Some(saved.clone()), Vec::new(), options);
        let mut driven = Driven { link, size: Some((200, 200)), outcome: Outcome::Applied, actions: Vec::new(), saved };
        driven.run(now, Event::PeerUp(Mode::Serial));
        driven
    }

    /// A new link that began at time 0.
    fn new(policy: MassDeletePolicy) -> Driven {
        Driven::start(0, settings(), policy, Checkpoint::default())
    }

    /// Handles an event and all that follow from it.
    fn run(&mut self, now: Millis, event: Event) {
        let mut events = std::collections::VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for action in self.link.step(now, event) {
                match (&action, self.size) {
                    (Action::Push { id, .. }, _) => events.push_back(Event::Pushed { id: *id, outcome: self.outcome }),
                    (Action::Count { .. }, Some((versions, objects))) => {
                        events.push_back(Event::Counted { versions, objects: Some(objects) });
                    }
                    (Action::Record { seq, record }, _) => {
                        self.saved = record.checkpoint.clone();
                        events.push_back(Event::Recorded { seq: *seq });
                    }
                    _ => {}
                }
                self.actions.push(action);
            }
        }
    }

    fn read(&mut self, changes: impl Iterator<Item = Change>) {
        let changes = Vec::from_iter(changes);
        let cursor = cursor(changes.last().map_or(0, |change| change.pending_since));
        self.run(NOW, Event::Changed { changes, cursor, cuts: Vec::new() });
    }

    fn delete(&mut self, places: RangeInclusive<u64>) {
        self.read(places.map(delete));
    }

    fn sent(&self) -> usize {
        pushes(&self.actions).len()
    }

    fn alerts(&self) -> usize {
        self.actions.iter().filter(|action| matches!(action, Action::MassDelete { .. })).count()
    }

    fn counts(&self) -> usize {
        self.actions.iter().filter(|action| matches!(action, Action::Count { .. })).count()
    }
}

fn purge(place: u64) -> Change {
    let mut change = change(place, "here");
    Arc::make_mut(&mut change.version).purges = Stamp::new(Hlc::from_millis(place), Origin::new("here")).into();
    change
}

#[test]
fn a_mass_delete_is_sent_and_reported_once() {
    for commit_order in [false, true] {
        for make in [delete, purge] {
            let mut driven = Driven::start(0, Settings { commit_order, ..settings() }, POLICY, Checkpoint::default());
            driven.size = Some((200, 100));
            driven.read((100..=199).map(make));
            assert_eq!((driven.sent(), driven.alerts(), driven.counts()), (100, 1, 1), "commit order: {commit_order}");
        }
    }
}

#[test]
fn delete_markers_are_compared_with_the_current_objects_too() {
    for (objects, alerts) in [(10, 1), (10_000, 0)] {
        let mut driven = Driven::new(POLICY);
        driven.size = Some((100_000, objects));
        driven.delete(100..=199);
        assert_eq!((driven.alerts(), driven.counts()), (alerts, 1));
    }
}

#[test]
fn deletes_that_are_few_slow_old_repeated_or_without_effect_are_no_mass_delete() {
    let mut few = Driven::new(POLICY);
    few.delete(100..=118);
    assert_eq!(few.link.shown(118).recent_deletes, 19);

    let mut slow = Driven::new(POLICY);
    slow.read((1..=100).map(|number| delete(number * 4_001)));

    let mut old = Driven::start(NOW, settings(), POLICY, Checkpoint::default());
    old.delete(100..=199);

    let mut repeated = Driven::new(POLICY);
    repeated.outcome = Outcome::AlreadyPresent;
    repeated.delete(100..=199);

    let mut without_effect = Driven::new(POLICY);
    without_effect.read((100..=199).map(delete).map(|mut change| {
        Arc::make_mut(&mut change.version).birth.as_mut().unwrap().set_hides_nothing();
        change
    }));

    let mut undone = Driven::new(POLICY);
    undone.read((100..=199).map(delete).map(|mut change| {
        let marker = Arc::make_mut(&mut change.version);
        let order = marker.birth.as_ref().unwrap().order.clone();
        marker.purges = Stamp::new(order.hlc.next(), order.origin).removing(marker).restoring().into();
        change
    }));

    assert_eq!([few, slow, old, repeated, without_effect, undone].map(|driven| driven.counts()), [0; 6]);
}

#[test]
fn a_bucket_that_has_grown_is_counted_again() {
    let mut driven = Driven::new(POLICY);
    driven.size = Some((1_000, 1_000));
    driven.delete(100..=129);
    driven.size = Some((10_000, 10_000));
    driven.delete(130..=299);
    assert_eq!((driven.counts(), driven.alerts()), (2, 0));
}

#[test]
fn only_a_link_that_would_stop_waits_for_the_count() {
    for (policy, is_complete) in [(POLICY, true), (STOPPING, false)] {
        let mut driven = Driven::new(policy);
        driven.size = None;
        driven.delete(100..=199);
        assert_eq!(driven.sent() == 100, is_complete);

        driven.run(NOW, Event::Counted { versions: 100_000, objects: None });
        assert_eq!((driven.sent(), driven.alerts()), (100, 0));
    }
}

#[test]
fn a_link_stops_for_a_mass_delete_and_sends_the_rest_once_it_is_resumed() {
    let mut first = Driven::new(STOPPING);
    first.size = Some((200, 0));
    first.delete(100..=199);
    assert!(first.sent() <= 20 + settings().window_versions, "{} were sent", first.sent());
    assert!(first.actions.contains(&Action::MassDelete { stops: true }) && first.actions.contains(&Action::Stop));
    assert!(first.saved.delete_hold.unwrap().needs_suspension(7));

    let next = place(&first.saved.cursor).max(99) + 1;
    let mut second = Driven::start(NOW, Settings { suspend: true, ..settings() }, STOPPING, first.saved.clone());
    second.delete(next..=199);
    assert_eq!((second.sent(), second.saved.delete_hold), (0, first.saved.delete_hold));

    second.run(NOW, Event::RuleAltered(settings()));
    assert_eq!(second.saved.delete_hold, Some(DeleteHold::released(NOW)));

    // The decision outlasts a restart.
    let mut third = Driven::start(NOW, settings(), STOPPING, second.saved);
    third.size = Some((200, 0));
    third.delete(next..=199);
    assert_eq!((place(&third.saved.cursor), third.alerts()), (199, 0));
}

#[test]
fn a_golden_brake_needs_one_suspension_unless_it_was_released() {
    let brake: DeleteHold = serde_json::from_str(r#"{"engaged_at":8,"released_through":7,"release":1}"#).unwrap();
    assert_eq!([0, 1, 2].map(|brake_release| brake.needs_suspension(brake_release)), [true, true, false]);
    assert!(!DeleteHold { has_suspended: true, ..brake }.needs_suspension(1));
    assert!(!DeleteHold { engaged_at: None, ..brake }.needs_suspension(1));
}

#[test]
fn a_link_that_takes_over_keys_needs_a_suspension_of_its_own() {
    let reach = Some(Reach { covered: Some(settings().scope()), ..Reach::default() });
    let hand_over = |hold, own| {
        let former = Checkpoint { reach: reach.clone(), delete_hold: Some(hold), ..Checkpoint::default() };
        let mut checkpoint = Checkpoint { delete_hold: own, ..Checkpoint::default() };
        Unfinished::at(&former).unwrap().add_to(&mut checkpoint, &settings());
        checkpoint.delete_hold.unwrap()
    };

    for own in [None, Some(DeleteHold::released(9))] {
        assert!(hand_over(DeleteHold { has_suspended: true, ..DeleteHold::engaged(5) }, own).needs_suspension(3));
        assert_eq!(hand_over(DeleteHold::released(5), own), DeleteHold::released(5));
    }
}
