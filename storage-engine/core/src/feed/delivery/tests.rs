//! Tests of the replication status, on a simplified feed whose positions are single bytes.
use super::ReplicationStatus::{Completed, Failed, Pending};
use super::*;
use storage_model::version::{Birth, Hlc, Order, Origin, Stamp, Tags, VersionKind};

const WRITTEN_MILLIS: u64 = 1_000_000;

fn version(key: &str) -> Version {
    let order = Order { hlc: Hlc::from_millis(WRITTEN_MILLIS), origin: Origin::new("a"), version_id: VersionId::NULL };
    Version { birth: Some(Birth::blank(order, VersionKind::Object)), ..Version::blank(key, VersionId::NULL) }
}

fn at(position: u8) -> Cursor {
    Cursor(vec![position].into())
}

fn through(position: u8) -> Progress {
    Progress { through: vec![at(position)], ..Progress::default() }
}

fn under(prefix: &str) -> ObjectFilter {
    ObjectFilter { prefix: prefix.into(), ..ObjectFilter::default() }
}

/// Locates a version that is logged at position 5.
fn side(position: &Cursor) -> Side {
    if position.0[0] >= 5 { Side::Before } else { Side::After }
}

/// The status of key `k` with one destination for each progress.
fn status_with(all: &[&Progress]) -> Option<ReplicationStatus> {
    let destination = Destination::default();
    status(&version("k"), all.iter().map(|progress| (&destination, Some(*progress))), &side)
}

#[test]
fn a_version_is_completed_only_when_every_destination_has_it() {
    let failed = Progress { failed: [fingerprint("k", VersionId::NULL)].into(), ..through(9) };
    assert_eq!(status_with(&[]), None);
    assert_eq!(status_with(&[&through(5), &through(9)]), Some(Completed));
    assert_eq!(status_with(&[&through(9), &through(4)]), Some(Pending));
    assert_eq!(status_with(&[&through(9), &failed, &through(4)]), Some(Failed));
}

#[test]
fn unknown_is_pending() {
    let destination = Destination::default();
    assert_eq!(status(&version("k"), [(&destination, None)], &side), Some(Pending));
    assert_eq!(status(&version("k"), [(&destination, Some(&through(9)))], &|_| Side::Unknown), Some(Pending));
    assert_eq!(status_with(&[&Progress::default()]), Some(Pending));
    assert_eq!(status_with(&[&Progress { through: vec![at(9), at(4)], ..Progress::default() }]), Some(Pending));
}

#[test]
fn an_exception_concerns_only_its_own_version() {
    let of = |key| BTreeSet::from([fingerprint(key, VersionId::NULL)]);
    assert_eq!(status_with(&[&Progress { pending: of("k"), ..through(9) }]), Some(Pending));
    assert_eq!(status_with(&[&Progress { pending: of("a"), failed: of("b"), ..through(9) }]), Some(Completed));
}

#[test]
fn a_version_that_no_destination_selects_has_no_status() {
    let tags = BTreeMap::from([("copy".to_owned(), "yes".to_owned())]);
    let selection =
        Selection { filter: ObjectFilter { tags: tags.clone(), ..under("a/") }, excluded: vec![under("a/b/")] };
    let destination = Destination { selection, excluded_metadata: vec!["mark".into()], ..Destination::default() };
    let of = |version: &Version| status(version, [(&destination, None)], &side);
    let stamp = Stamp::new(Hlc::ZERO, Origin::new("a"));
    let tagged = |key| Version { tags: Some(Tags::new(stamp.clone(), tags.clone())), ..version(key) };
    let mut marked = tagged("a/k");
    marked.birth.as_mut().unwrap().metadata.insert("mark".into(), String::new());
    assert_eq!(of(&tagged("a/k")), Some(Pending));
    assert_eq!([&version("a/k"), &tagged("b/k"), &tagged("a/b/k"), &marked].map(of), [None; 4]);
}

#[test]
fn an_older_version_is_pending_until_the_backfill_has_passed_it() {
    let during = |backfill| status_with(&[&Progress { backfill: Some(backfill), ..through(9) }]);
    let begun = Backfill { until: at(7), ..Backfill::default() };
    let sent = |prefix| Some(Selection { filter: under(prefix), excluded: Vec::new() });
    assert_eq!(during(Backfill { through: Some(at(4)), sent: sent("other"), ..begun.clone() }), Some(Pending));
    assert_eq!(during(Backfill { through: Some(at(5)), ..begun.clone() }), Some(Completed));
    assert_eq!(during(Backfill { sent: sent("k"), ..begun.clone() }), Some(Completed));
    assert_eq!(during(Backfill { until: at(4), ..begun }), Some(Completed), "it was written later, and sent live");
}

#[test]
fn a_version_from_before_the_start_has_no_status_whatever_the_clocks_say() {
    let from =
        |millis, position| Progress { start: Some(Start { millis, position: Some(at(position)) }), ..through(9) };
    assert_eq!(status_with(&[&from(WRITTEN_MILLIS + 1, 4)]), None);
    assert_eq!(status_with(&[&from(WRITTEN_MILLIS - 500, 5)]), None, "the store's clock is ahead");
    assert_eq!(status_with(&[&from(WRITTEN_MILLIS - 500, 4)]), Some(Completed));
    assert_eq!(status_with(&[&from(WRITTEN_MILLIS - SKEW_MAX_MILLIS, 8)]), Some(Completed));
    let (mut restarted, mut widened) = (from(7, 8), from(9, 8));
    restarted.keep_start_of(&from(7, 4));
    widened.keep_start_of(&from(7, 4));
    assert_eq!((restarted, widened), (from(7, 4), from(9, 8)));
}
