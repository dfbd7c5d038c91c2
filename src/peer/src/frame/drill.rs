//! Frames that ask a peer to perform a step of a failover drill, and their responses.
//!
//! `replicator/drill/answer.rs` rejects these requests unless the Peer resource has `drills` enabled.
use super::{AtMost, Error};
use isthmus_drill::Cut;
use isthmus_report::lateness::Judged;
use storage_model::wire::Fields;

/// A request for a peer to perform one step of a drill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrillAsk {
    /// The drill's ID, which is also part of the name of its temporary (canary) bucket.
    pub id: String,
    pub act: Act,
    /// Unknown fields from a newer release.
    pub unknown: Fields,
}

/// A drill step for the responding site. It affects only the drill's canary bucket or the links of a live drill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Run the preflight checks, which determine whether a drill can start.
    Check,
    /// Create the canary bucket, which is removed after `ttl_millis` at the latest.
    Prepare { ttl_millis: u64 },
    /// Inject a fault for at most `ttl_millis`. `cut` selects the replication traffic to block, from the responder's
    /// point of view, and `is_fenced` makes the responder reject client writes. If neither is set, the fault is
    /// removed. A one-way partition requires the feature `super::ONE_WAY_DRILLS`.
    Fault { cut: Cut, is_fenced: bool, ttl_millis: u64 },
    /// Write, read back, list and delete this key.
    Probe { key: String },
    /// Report the state of replication from the responder to the drill's initiator, and the result of any comparison.
    Look,
    /// Compare the two sites, checking that the drill's initiator has everything that the responder replicates to it.
    Verify,
    /// Remove the canary bucket or the test objects of a live drill.
    End,
    /// Join a live drill on these links for at most `ttl_millis`. Requires the feature `super::LIVE_DRILLS`.
    Stage { ttl_millis: u64, links: Vec<LiveLink> },
    /// Force a failover of `bucket` to the responder, which refuses that for any but the canary bucket.
    TakeOver { bucket: String, prefix: String },
    /// A step from a newer release, which is refused.
    Unknown(u8),
}

/// A link used by a live drill, as described by its source site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveLink {
    /// The link's name in the peer protocol.
    pub link: String,
    /// The link's source bucket.
    pub from: String,
    pub to: String,
    /// The key prefix that the link replicates.
    pub prefix: String,
    /// Whether the link replicates delete markers. The drill needs to know this to clean up its test objects.
    pub markers: bool,
    pub purges: bool,
}

type LinkFields = (String, String, String, String, bool, bool);

impl LiveLink {
    fn rows(links: &[LiveLink]) -> Vec<LinkFields> {
        let row = |l: &LiveLink| (l.link.clone(), l.from.clone(), l.to.clone(), l.prefix.clone(), l.markers, l.purges);
        links.iter().map(row).collect()
    }
    fn of(AtMost(rows): AtMost<LINKS_MAX, LinkFields>) -> Vec<LiveLink> {
        let link = |(link, from, to, prefix, markers, purges)| LiveLink { link, from, to, prefix, markers, purges };
        rows.into_iter().map(link).collect()
    }
}

/// The drill's state at the responding site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrillState {
    /// The responding site's clock, in Unix milliseconds.
    pub now_millis: u64,
    /// The remaining lifetime of the responding site's certificate, if it was requested.
    pub certificate_millis: Option<u64>,
    /// The replication lag from the responder to the drill's initiator, measured after the request arrived. `None` if
    /// unknown.
    pub lag_millis: Option<u64>,
    /// The number of versions that the responder has yet to replicate to the drill's initiator, measured after the
    /// request arrived. `None` if unknown.
    pub backlog_versions: Option<u64>,
    /// The result of the drill's comparison of the two sites, or `None` if no comparison was started.
    pub verdict: Option<String>,
    pub differences: u64,
    pub versions: u64,
    /// Whether the canary bucket or the test objects have been removed.
    pub is_gone: bool,
    /// The links that replicate in the opposite direction during a live drill, from the responder to the drill's initiator.
    pub links: Vec<LiveLink>,
    /// The numbers of versions that met and missed the SLO, summed over the links from the responder to the drill's
    /// initiator. `None` if unknown.
    pub judged: Option<Judged>,
    /// The longest replication delay from the responder to the drill's initiator since the drill started. `None` if
    /// unknown.
    pub longest_wait_millis: Option<u64>,
}

/// The most links of one live drill in a frame.
const LINKS_MAX: usize = 256;

/// Acts by number; never reuse one for another meaning.
mod act {
    pub const CHECK: u8 = 1;
    pub const PREPARE: u8 = 2;
    pub const FAULT: u8 = 3;
    pub const PROBE: u8 = 4;
    pub const LOOK: u8 = 5;
    pub const VERIFY: u8 = 6;
    pub const END: u8 = 7;
    pub const STAGE: u8 = 8;
    pub const TAKE_OVER: u8 = 9;
}

/// The direction of a cut by number; absent: both.
mod direction {
    pub const OUTBOUND: u8 = 1;
    pub const INBOUND: u8 = 2;
}

impl DrillAsk {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        let number = match &self.act {
            Act::Check => act::CHECK,
            Act::Prepare { ttl_millis } => {
                f.put(3, ttl_millis);
                act::PREPARE
            }
            Act::Fault { cut, is_fenced, ttl_millis } => {
                f.put(3, ttl_millis);
                f.put(4, &cut.is_some());
                f.put(5, is_fenced);
                f.put_some(
                    7,
                    &cut.is_one_way().then_some(if cut.outbound { direction::OUTBOUND } else { direction::INBOUND }),
                );
                act::FAULT
            }
            Act::Probe { key } => {
                f.put(6, key);
                act::PROBE
            }
            Act::Look => act::LOOK,
            Act::Verify => act::VERIFY,
            Act::End => act::END,
            Act::TakeOver { bucket, prefix } => {
                f.put(9, bucket);
                f.put(10, prefix);
                act::TAKE_OVER
            }
            Act::Stage { ttl_millis, links } => {
                f.put(3, ttl_millis);
                f.put(8, &LiveLink::rows(links));
                act::STAGE
            }
            Act::Unknown(number) => *number,
        };
        f.put(1, &self.id);
        f.put(2, &number);
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let act = match f.need::<u8>(2)? {
            act::CHECK => Act::Check,
            act::PREPARE => Act::Prepare { ttl_millis: f.need(3)? },
            act::FAULT => {
                let cut = match (f.need::<bool>(4)?, f.take::<u8>(7)?) {
                    (false, _) => Cut::NONE,
                    (true, None) => Cut::BOTH,
                    (true, Some(direction::OUTBOUND)) => Cut { outbound: true, inbound: false },
                    (true, Some(direction::INBOUND)) => Cut { outbound: false, inbound: true },
                    (true, Some(other)) => {
                        return Err(Error::Malformed(format!("unknown partition direction {other}")));
                    }
                };
                Act::Fault { ttl_millis: f.need(3)?, cut, is_fenced: f.need(5)? }
            }
            act::PROBE => Act::Probe { key: f.need(6)? },
            act::LOOK => Act::Look,
            act::VERIFY => Act::Verify,
            act::END => Act::End,
            act::TAKE_OVER => Act::TakeOver { bucket: f.need(9)?, prefix: f.need(10)? },
            act::STAGE => Act::Stage { ttl_millis: f.need(3)?, links: LiveLink::of(f.need(8)?) },
            other => Act::Unknown(other),
        };
        Ok(DrillAsk { id: f.need(1)?, act, unknown: f })
    }
}

impl DrillState {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        f.put(1, &self.now_millis);
        f.put_some(2, &self.certificate_millis);
        f.put_some(3, &self.backlog_versions);
        f.put_some(4, &self.verdict);
        f.put(5, &self.differences);
        f.put(6, &self.versions);
        f.put(7, &self.is_gone);
        f.put_some(8, &self.lag_millis);
        if !self.links.is_empty() {
            f.put(9, &LiveLink::rows(&self.links));
        }
        f.put_some(10, &self.judged.map(|j| (j.since, j.in_time, j.late)));
        f.put_some(11, &self.longest_wait_millis);
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        Ok(DrillState {
            now_millis: f.need(1)?,
            certificate_millis: f.take(2)?,
            backlog_versions: f.take(3)?,
            verdict: f.take(4)?,
            differences: f.need(5)?,
            versions: f.need(6)?,
            is_gone: f.need(7)?,
            lag_millis: f.take(8)?,
            links: LiveLink::of(f.take(9)?.unwrap_or_default()),
            judged: f.take(10)?.map(|(since, in_time, late)| Judged { since, in_time, late }),
            longest_wait_millis: f.take(11)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::reconcile::Answer;
    use crate::frame::{Frame, Message};
    use bytes::BytesMut;

    const GOLDEN: &str = include_str!("../../../../tests/golden/peer_frames_drill.txt");

    fn ask(act: Act) -> Message {
        Message::Drill(Box::new(DrillAsk { id: "0123456789ab".into(), act, unknown: Fields::default() }))
    }

    fn answer(state: DrillState) -> Message {
        Message::Answer(Answer::Drill(Box::new(state)))
    }

    fn examples() -> Vec<(&'static str, Message)> {
        let one_way = |cut| ask(Act::Fault { cut, is_fenced: false, ttl_millis: 40_000 });
        let state = DrillState {
            now_millis: 1_700_000_000_000,
            certificate_millis: Some(86_400_000),
            lag_millis: None,
            backlog_versions: Some(7),
            verdict: Some("equal".into()),
            differences: 0,
            versions: 9,
            is_gone: false,
            links: Vec::new(),
            judged: None,
            longest_wait_millis: None,
        };
        let judged = Some(Judged { since: 1_700_000_000_000, in_time: 4_300, late: 12 });
        let link = LiveLink {
            link: "r/b".into(),
            from: "orders".into(),
            to: "orders-ams".into(),
            prefix: "a/".into(),
            markers: true,
            purges: false,
        };
        vec![
            ("check", ask(Act::Check)),
            ("prepare", ask(Act::Prepare { ttl_millis: 150_000 })),
            ("fault", ask(Act::Fault { cut: Cut::BOTH, is_fenced: false, ttl_millis: 40_000 })),
            ("probe", ask(Act::Probe { key: "probes/1".into() })),
            ("look", ask(Act::Look)),
            ("verify", ask(Act::Verify)),
            ("end", ask(Act::End)),
            ("answer_drill", answer(state.clone())),
            ("fault_outbound", one_way(Cut { outbound: true, inbound: false })),
            ("fault_inbound", one_way(Cut { outbound: false, inbound: true })),
            ("answer_lag", answer(DrillState { lag_millis: Some(250), ..state.clone() })),
            ("stage", ask(Act::Stage { ttl_millis: 150_000, links: vec![link.clone()] })),
            ("answer_stage", answer(DrillState { links: vec![link], ..state.clone() })),
            ("answer_cost", answer(DrillState { judged, longest_wait_millis: Some(74_120), ..state })),
        ]
    }

    #[test]
    fn frames_of_drills_have_the_bytes_of_their_first_release_and_are_read_back() {
        let mut now = String::new();
        for (name, message) in examples() {
            let frame = Frame { stream: 3, message };
            let bytes = frame.encode().unwrap();
            now += &format!("{name} {}\n", hex::encode(&bytes));
            assert_eq!(Frame::decode(&mut BytesMut::from(&bytes[..])).unwrap().unwrap().0, frame);
        }
        assert_eq!(now, GOLDEN, "frames changed on the wire");
    }

    #[test]
    fn a_step_of_a_later_version_is_read_as_such_and_not_taken_for_another() {
        let bytes = Frame { stream: 3, message: ask(Act::Unknown(200)) }.encode().unwrap();
        let (frame, _) = Frame::decode(&mut BytesMut::from(&bytes[..])).unwrap().unwrap();
        assert_eq!(frame.message, ask(Act::Unknown(200)));
    }
}
