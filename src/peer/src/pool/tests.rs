//! Tests the parts of a pool that do no I/O. `peer/tests/distance.rs` tests whole pools.
use super::record::{self, Record};
use super::sizing::{Measurement, RoundTrip, Sizing};
use super::*;
use futures::FutureExt;
use proptest::prelude::*;
use std::collections::VecDeque;

/// A scheduler and a reorder buffer, with the segments and acknowledgements on their way through each member.
struct Model {
    scheduler: Scheduler,
    reorder: Reorder,
    members: [(VecDeque<Segment>, usize); 4],
    now: Instant,
    written: Vec<u8>,
    read: Vec<u8>,
}

impl Model {
    fn step(&mut self, action: u8, member: usize, amount: usize) {
        let id = member as MemberId;
        let (segments, acks) = &mut self.members[member];
        match action {
            0 if self.scheduler.is_writable() => {
                let bytes: Vec<u8> = (self.written.len()..).take(amount).map(|at| (at / 251 + at) as u8).collect();
                self.written.extend_from_slice(&bytes[..self.scheduler.write(&bytes)]);
            }
            1 | 2 => {
                // A member that is woken for a segment and gets none wakes no other.
                let is_offered = self.scheduler.has_segment() && self.scheduler.has_room(id);
                let segment = self.scheduler.take(id, self.now);
                assert_eq!(segment.is_some(), is_offered);
                segments.extend(segment);
            }
            3 if !segments.is_empty() => {
                assert!(self.reorder.insert(segments.pop_front().unwrap()));
                *acks += 1;
            }
            4 if *acks > 0 => {
                assert!(self.scheduler.acknowledge(id, self.now).is_some());
                *acks -= 1;
            }
            5 => self.read.extend_from_slice(&self.reorder.read(amount).unwrap_or_default()),
            6 => {
                self.now += Duration::from_micros(amount as u64 * 20);
                self.scheduler.resend_late(self.now);
            }
            7 => {
                self.members[member] = Default::default();
                self.scheduler.remove_member(id);
                self.scheduler.add_member(id);
            }
            _ => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_stream_arrives_whole_as_long_as_one_member_works(
        steps in prop::collection::vec((0..8u8, 0..4usize, 1..20_000usize), 0..200),
    ) {
        let mut model = Model {
            scheduler: Scheduler::new(FIRST_TARGET_DELAY),
            reorder: Reorder::default(),
            members: Default::default(),
            now: Instant::now(),
            written: Vec::new(),
            read: Vec::new(),
        };
        (0..4).for_each(|id| model.scheduler.add_member(id));
        steps.into_iter().for_each(|(action, member, amount)| model.step(action, member, amount));
        // The other members stall permanently.
        for action in [1, 3, 4, 5, 6].repeat(500) {
            model.step(action, 0, 20_000);
        }
        prop_assert!(model.scheduler.is_drained());
        prop_assert!(model.read == model.written);
        prop_assert_eq!(model.reorder.received_bytes, model.written.len() as u64);
        prop_assert_eq!(model.scheduler.delivered_bytes, model.written.len() as u64);
    }

    #[test]
    fn fuzz_a_record_is_refused_or_encodes_to_what_was_read(
        bytes in prop::collection::vec(prop_oneof![4 => Just(0u8), 1 => any::<u8>()], 0..300),
        kind in 0..4u8,
    ) {
        let bytes = [&[kind][..], &bytes].concat();
        let mut encoded = Vec::new();
        match record::read(&mut &bytes[..]).now_or_never().unwrap() {
            Ok(Record::Segment(segment)) => {
                record::put_segment_header(&mut encoded, &segment);
                encoded.extend_from_slice(&segment.bytes);
            }
            Ok(Record::Ack { segments, status }) => {
                record::put_ack(&mut encoded, segments, status);
                // Unknown flags are ignored.
                encoded.truncate(11);
            }
            Err(_) => {}
        }
        prop_assert!(bytes.starts_with(&encoded));
    }
}

#[test]
fn a_sender_cannot_make_the_receiver_hold_more_than_the_span() {
    let bytes = Bytes::from(vec![0; SEGMENT_BYTES_MAX]);
    let mut reorder = Reorder::default();
    assert!(!reorder.insert(Segment { number: u64::MAX, bytes: bytes.clone() }));
    let accepted = (1..10_000).take_while(|&number| reorder.insert(Segment { number, bytes: bytes.clone() })).count();
    assert_eq!(accepted * SEGMENT_BYTES_MAX, SPAN_BYTES_MAX);
}

#[test]
fn a_late_segment_is_repeated_later_while_it_would_displace_new_data() {
    for (is_link_full, written_bytes, late_delays, is_repeated) in
        [(false, 100_000, 3, true), (true, 100, 3, true), (true, 100_000, 3, false), (true, 100_000, 7, true)]
    {
        let (mut scheduler, began) = (Scheduler::new(FIRST_TARGET_DELAY), Instant::now());
        scheduler.is_link_full = is_link_full;
        (0..2).for_each(|id| scheduler.add_member(id));
        scheduler.write(&vec![0; written_bytes]);
        let first = scheduler.take(0, began);
        let now = began + FIRST_TARGET_DELAY * late_delays;
        scheduler.resend_late(now);
        assert_eq!(scheduler.take(1, now) == first, is_repeated);
    }
}

#[test]
fn twenty_busy_pools_share_the_budget_and_return_it() {
    let budget = Budget::new(1024);
    let mut shares: Vec<_> = (0..20).map(|_| Share::of(budget.clone())).collect();
    shares.iter_mut().for_each(|share| share.set_busy(true));
    assert_eq!((shares[0].members_max(), shares[0].window_bytes()), (51, 10 << 20));
    shares.truncate(2);
    shares[1].set_busy(false);
    assert_eq!((shares[0].members_max(), shares[0].window_bytes()), (256, 128 << 20));
}

/// Returns the size of a backlogged pool in each of 300 seconds, on a link of `link` Mbit/s where one member carries `member`.
/// `has_queue` says whether packets queue, given whether this pool fills the link.
fn sizes(link: f64, member: f64, has_queue: fn(bool) -> bool) -> Vec<usize> {
    let mut sizing = Sizing::new();
    let base = Duration::from_millis(100);
    let second = |_| {
        let offered = sizing.members() as f64 * member;
        sizing.update(Measurement {
            duration: Duration::from_secs(1),
            bytes_per_second: offered.min(link) * 125_000.0,
            is_backlogged: true,
            is_busy: true,
            has_queue: has_queue(offered > link),
            retransmitted_ratio: if offered > link * 100.0 { 0.2 } else { 0.0 },
            round_trip: RoundTrip { base, current: if has_queue(offered > link) { base * 2 } else { base } },
            members_max: 256,
        });
        sizing.members()
    };
    (0..300).map(second).collect()
}

#[test]
fn a_pool_grows_until_the_link_is_full_and_only_probes_beyond() {
    let overshot = sizes(10.0, 2.4, |is_full| is_full);
    assert_eq!(overshot[..3], [16, 5, 5], "so many members would crowd out urgent traffic");
    let overloaded = sizes(10.0, 1000.0, |is_full| is_full);
    assert!(overloaded[1..].iter().all(|members| *members == 2), "{overloaded:?}");
    // A buffer, a policer, and a queue that other traffic causes.
    for has_queue in [|is_full| is_full, |_| false, |_| true] {
        let lossy = sizes(500.0, 5.0, has_queue);
        assert!(lossy[12..].iter().all(|members| *members >= 100), "{lossy:?}");
        assert!(lossy.iter().filter(|members| **members > 128).count() < 30, "{lossy:?}");
        let slow = sizes(10.0, 100.0, has_queue);
        assert!(slow.iter().filter(|members| **members > 4).count() < 30, "{slow:?}");
    }
}
