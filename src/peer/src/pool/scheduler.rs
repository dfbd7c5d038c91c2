//! Cuts a pool's outgoing stream into numbered segments and decides which member connection may take one, without I/O.
//!
//! TCP does the congestion control. A member's window only keeps it from taking more than it delivers within the target delay,
//! because everything behind a late segment waits at the receiver. Segments of a failed or late member go to the others.
use super::{MemberId, SEGMENT_BYTES_MAX, SPAN_BYTES_MAX, SPAN_SEGMENTS_MAX, Segment};
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The most bytes that wait for a member. Frames of a higher priority cannot overtake them.
const QUEUE_BYTES: usize = 512 << 10;
/// Smaller writes are joined while they wait.
const JOIN_BYTES: usize = 32 << 10;
/// The smallest window of a member, which is about twice TCP's initial window.
const WINDOW_BYTES_MIN: usize = 32 << 10;
/// A window holds at least this many segments, so that the member is not idle while it waits for an acknowledgement.
const SEGMENTS_PER_WINDOW: usize = 4;
/// How many times as long a late segment is waited for on a full link.
const FULL_LINK_PATIENCE: u32 = 3;

#[derive(Default)]
pub(super) struct Scheduler {
    queue: VecDeque<BytesMut>,
    queued_bytes: usize,
    /// The size of each segment from the oldest unacknowledged one on, and its data until it is acknowledged.
    span: VecDeque<(usize, Option<Bytes>)>,
    span_bytes: usize,
    /// The number of the first segment in `span`.
    first: u64,
    /// The unacknowledged segments that must be sent again.
    resend: BTreeSet<u64>,
    members: BTreeMap<MemberId, Member>,
    /// How long a segment should take at most until it is acknowledged.
    pub target_delay: Duration,
    /// Whether packets queue on the path, so that whatever is sent twice displaces other data.
    pub is_link_full: bool,
    /// The moving average of the time until a segment is acknowledged.
    delay: Duration,
    pub delivered_bytes: u64,
    pub resent_bytes: u64,
}

struct Member {
    in_flight: VecDeque<Sent>,
    in_flight_bytes: usize,
    window_bytes: usize,
}

struct Sent {
    number: u64,
    bytes: usize,
    at: Instant,
    /// The bytes that the member had in flight with this segment.
    in_flight_bytes: usize,
    is_late: bool,
}

impl Scheduler {
    pub fn new(target_delay: Duration) -> Self {
        Scheduler { target_delay, delay: target_delay, ..Scheduler::default() }
    }

    pub fn add_member(&mut self, id: MemberId) {
        self.members
            .insert(id, Member { in_flight: VecDeque::new(), in_flight_bytes: 0, window_bytes: WINDOW_BYTES_MIN });
    }

    /// Removes a member, and leaves its unacknowledged segments to the others.
    pub fn remove_member(&mut self, id: MemberId) {
        for sent in self.members.remove(&id).into_iter().flat_map(|member| member.in_flight) {
            self.send_again(sent.number);
        }
    }

    pub fn is_writable(&self) -> bool {
        self.queued_bytes < QUEUE_BYTES
    }

    /// Appends the start of `bytes` to the stream, and returns how many it took.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        let bytes = &bytes[..bytes.len().min(QUEUE_BYTES)];
        match self.queue.back_mut() {
            Some(last) if last.len() + bytes.len() <= JOIN_BYTES => last.extend_from_slice(bytes),
            _ if bytes.is_empty() => {}
            _ => self.queue.push_back(bytes.into()),
        }
        self.queued_bytes += bytes.len();
        bytes.len()
    }

    /// Whether data is piling up because the members do not take it.
    pub fn is_backlogged(&self) -> bool {
        self.queued_bytes > JOIN_BYTES
    }

    /// Whether everything that was written has been acknowledged.
    pub fn is_drained(&self) -> bool {
        self.queue.is_empty() && self.span.is_empty()
    }

    pub fn is_member_drained(&self, id: MemberId) -> bool {
        self.members.get(&id).is_none_or(|member| member.in_flight.is_empty())
    }

    /// Whether a member with room would get a segment.
    pub fn has_segment(&self) -> bool {
        let may_grow = self.span_bytes + SEGMENT_BYTES_MAX <= SPAN_BYTES_MAX && self.span.len() < SPAN_SEGMENTS_MAX;
        !self.resend.is_empty() || (may_grow && !self.queue.is_empty())
    }

    pub fn has_room(&self, id: MemberId) -> bool {
        self.members.get(&id).is_some_and(|member| {
            member.in_flight_bytes < member.window_bytes && !member.in_flight.front().is_some_and(|sent| sent.is_late)
        })
    }

    /// Returns the next segment for a member to send.
    pub fn take(&mut self, id: MemberId, now: Instant) -> Option<Segment> {
        if !self.has_segment() || !self.has_room(id) {
            return None;
        }
        let segment = match self.resend.pop_first() {
            Some(number) => {
                let bytes = self.segment_data_mut(number)?.clone()?;
                self.resent_bytes += bytes.len() as u64;
                Segment { number, bytes }
            }
            None => self.cut_segment(self.members.get(&id)?.window_bytes / SEGMENTS_PER_WINDOW)?,
        };
        let member = self.members.get_mut(&id)?;
        member.in_flight_bytes += segment.bytes.len();
        member.in_flight.push_back(Sent {
            number: segment.number,
            bytes: segment.bytes.len(),
            at: now,
            in_flight_bytes: member.in_flight_bytes,
            is_late: false,
        });
        Some(segment)
    }

    fn cut_segment(&mut self, bytes_max: usize) -> Option<Segment> {
        let front = self.queue.front_mut()?;
        // Equal parts leave no tiny rest.
        let parts = front.len().div_ceil(bytes_max.min(SEGMENT_BYTES_MAX));
        let bytes = front.split_to(front.len().div_ceil(parts)).freeze();
        self.queue.pop_front_if(|front| front.is_empty());
        self.queued_bytes -= bytes.len();
        self.span_bytes += bytes.len();
        let number = self.first + self.span.len() as u64;
        self.span.push_back((bytes.len(), Some(bytes.clone())));
        Some(Segment { number, bytes })
    }

    /// Records that a member's oldest segment has arrived, and returns its size. Returns `None` if the member has none in flight.
    pub fn acknowledge(&mut self, id: MemberId, now: Instant) -> Option<usize> {
        let member = self.members.get_mut(&id)?;
        let sent = member.in_flight.pop_front()?;
        member.in_flight_bytes -= sent.bytes;
        let delay = (now - sent.at).max(Duration::from_millis(1));
        // This is the measured rate times the target delay. A member that was on time may just have had little to send.
        let measured = (sent.in_flight_bytes as f64 * self.target_delay.div_duration_f64(delay)) as usize;
        let window = if delay <= self.target_delay { measured.max(member.window_bytes) } else { measured };
        member.window_bytes = window.clamp(WINDOW_BYTES_MIN, SPAN_BYTES_MAX);
        self.delay = (self.delay * 31 + delay.min(self.late_after() * 2)) / 32;
        if self.segment_data_mut(sent.number).and_then(Option::take).is_some() {
            self.delivered_bytes += sent.bytes as u64;
            self.resend.remove(&sent.number);
        }
        while let Some((bytes, _)) = self.span.pop_front_if(|(_, data)| data.is_none()) {
            self.first += 1;
            self.span_bytes -= bytes;
        }
        Some(sent.bytes)
    }

    /// Offers late segments to other members. Their own member takes nothing more until it has delivered them.
    pub fn resend_late(&mut self, now: Instant) {
        // On a full link, a late member has usually lost packets in the queue, and TCP soon delivers all of its segments anyway.
        // As long as new data keeps the other members busy, waiting for that costs no throughput.
        let displaces_new_data = self.is_link_full && self.is_backlogged() && self.span_bytes < SPAN_BYTES_MAX / 2;
        let late_after = self.late_after() * if displaces_new_data { FULL_LINK_PATIENCE } else { 1 };
        let mut late = Vec::new();
        for member in self.members.values_mut() {
            for sent in member.in_flight.iter_mut().take_while(|sent| now - sent.at > late_after) {
                if !std::mem::replace(&mut sent.is_late, true) {
                    late.push(sent.number);
                }
            }
        }
        late.into_iter().for_each(|number| self.send_again(number));
    }

    /// Returns how long a segment may stay unacknowledged before it counts as late. That leaves TCP time to repair a single loss.
    fn late_after(&self) -> Duration {
        self.delay + self.delay.max(self.target_delay)
    }

    fn send_again(&mut self, number: u64) {
        if self.segment_data_mut(number).is_some_and(|data| data.is_some()) {
            self.resend.insert(number);
        }
    }

    fn segment_data_mut(&mut self, number: u64) -> Option<&mut Option<Bytes>> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        self.span.get_mut(index).map(|(_, data)| data)
    }
}
