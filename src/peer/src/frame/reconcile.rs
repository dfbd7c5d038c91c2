//! The Digest and Items frames, which request the contents of key ranges for a comparison, and the Answer frame, which
//! is also the response to bucket, content and drill requests.
//!
//! This file only enforces size limits. `replicator/outbound/compare/answer.rs` checks permissions.
use super::bucket::BucketState;
use super::content::{Content, ContentFields, SPANS_MAX};
use super::drill::DrillState;
use super::{AtMost, Error};
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Beside, Core, Digest, Item, KeyRange, RangeQuestion};
use isthmus_link::{Filter, Why};
use minicbor::bytes::ByteVec;
use std::collections::BTreeMap;
use storage_model::version::{Origin, VersionId};
use storage_model::wire::{self, Fields};
use storage_protocol::coordination::RoleView;
use storage_protocol::early::Held;

/// The maximum number of key ranges in one request. Comparing a page never needs more.
pub const RANGES_MAX: usize = 4096;
/// The maximum number of versions listed in one comparison response. This is enough for the smallest key range that a
/// comparison requests, unless the responder has far more versions in it.
pub const ITEMS_MAX: usize = 1000;
/// The maximum number of higher-priority rule filters in one comparison request.
const YIELDS_TO_MAX: usize = 1000;

/// A comparison request for key ranges of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The bucket name at the responding site.
    pub bucket: String,
    pub projection: Projection,
    pub ask: RangeQuestion,
    /// Unknown fields from a newer release.
    pub unknown: Fields,
}

/// The response to a comparison request ([`Question`]), or to a bucket, content or drill request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// One digest for each range, in the same order.
    Digests(Vec<Digest>),
    /// The items of a range, ordered by key and version ID. `is_last` means that the range has no more.
    Items { items: Vec<Item>, is_last: bool },
    /// The request was rejected, usually because the requesting site lacks permission for the bucket or keys. This
    /// needs manual action.
    Refused(String),
    /// The responding site is temporarily unable to answer.
    Unavailable(String),
    /// The response to a bucket request: the bucket's settings, or `None` if the bucket does not exist.
    Bucket(Option<Box<BucketState>>),
    /// The response to a content request, with one result per byte range in the same order.
    Contents(Vec<Content>),
    /// The response to a drill request: the state after the step was performed.
    Drill(Box<DrillState>),
    /// The response to a Roles frame: the view on each prefix in the same order, or `None` where there is no deciding site.
    Roles(Vec<Option<RoleView>>),
    /// The response to a Held frame.
    Held(Result<Held, Why>),
}

/// Flags of a projection.
mod flag {
    pub const FORWARD_ALL: u8 = 1;
    pub const DELETE_MARKERS: u8 = 2;
    pub const VERSION_DELETES: u8 = 4;
    pub const OBJECT_LOCK: u8 = 8;
    /// The flag in a comparison request that excludes object tags.
    pub const WITHOUT_TAGS: u8 = 16;
}

/// Kinds of answers; never reuse a number for another meaning.
mod answer {
    pub const DIGESTS: u8 = 1;
    pub const ITEMS: u8 = 2;
    pub const REFUSED: u8 = 3;
    pub const UNAVAILABLE: u8 = 4;
    pub const BUCKET: u8 = 10;
    pub const DRILL: u8 = 20;
    pub const CONTENTS: u8 = 30;
    pub const ROLES: u8 = 40;
    pub const HELD: u8 = 50;
}

/// The number of the field that asks for a scan.
const WANTS_SCAN: u32 = 12;
/// The number of the field that limits `flag::VERSION_DELETES` to the deletes since a time. Release 0.4.0 ignores it, and so
/// reports all of them.
const DELETES_SINCE: u32 = 13;

impl Question {
    /// Asks a site on an external store to scan the bucket before it answers. Other sites ignore this.
    #[must_use]
    pub fn after_scan(mut self) -> Self {
        self.unknown.put(WANTS_SCAN, &true);
        self
    }

    /// Whether the sender asks for a scan, and for nothing else.
    pub fn wants_scan(&self) -> bool {
        self.ask == RangeQuestion::Digests(Vec::new())
            && matches!(self.unknown.clone().take(WANTS_SCAN), Ok(Some(true)))
    }

    pub(super) fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        let p = &self.projection;
        let set = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let flags = set(p.forward_all, flag::FORWARD_ALL)
            | set(p.delete_markers, flag::DELETE_MARKERS)
            | set(p.version_deletes || p.deletes_since.is_some(), flag::VERSION_DELETES)
            | set(p.object_lock, flag::OBJECT_LOCK)
            | set(!p.object_tags, flag::WITHOUT_TAGS);
        f.put(1, &self.bucket);
        f.put(2, &p.prefix);
        f.put(3, &p.tags);
        f.put(4, &p.source.as_str().to_owned());
        f.put(5, &p.target.as_str().to_owned());
        f.put(6, &flags);
        let yields_to: Vec<_> = p.yields_to.iter().map(|f| (f.prefix.clone(), f.tags.clone())).collect();
        f.put(10, &yields_to);
        f.put_some(11, &p.since);
        f.put_some(DELETES_SINCE, &p.deletes_since.filter(|_| !p.version_deletes));
        let bounds = |range: &KeyRange| (range.after.clone(), range.upto.clone());
        match &self.ask {
            RangeQuestion::Digests(ranges) => f.put(7, &ranges.iter().map(bounds).collect::<Vec<_>>()),
            RangeQuestion::Items { range, behind } => {
                f.put(7, &vec![bounds(range)]);
                if let Some((key, id)) = behind {
                    f.put(8, key);
                    f.put_bytes(9, id.as_bytes());
                }
            }
        }
        f
    }

    pub(super) fn from_fields(mut f: Fields, is_items: bool) -> Result<Self, Error> {
        let flags: u8 = f.need(6)?;
        let AtMost(yields_to) = f.need::<AtMost<YIELDS_TO_MAX, (String, BTreeMap<String, String>)>>(10)?;
        let deletes_since: Option<u64> = f.take(DELETES_SINCE)?;
        let projection = Projection {
            prefix: f.need(2)?,
            tags: f.need(3)?,
            yields_to: yields_to.into_iter().map(|(prefix, tags)| Filter { prefix, tags }).collect(),
            source: Origin::new(&f.need::<String>(4)?),
            target: Origin::new(&f.need::<String>(5)?),
            forward_all: flags & flag::FORWARD_ALL != 0,
            delete_markers: flags & flag::DELETE_MARKERS != 0,
            version_deletes: flags & flag::VERSION_DELETES != 0 && deletes_since.is_none(),
            deletes_since,
            object_tags: flags & flag::WITHOUT_TAGS == 0,
            object_lock: flags & flag::OBJECT_LOCK != 0,
            since: f.take(11)?,
        };
        let AtMost(ranges) = f.need::<AtMost<RANGES_MAX, (Option<String>, Option<String>)>>(7)?;
        let mut ranges: Vec<_> = ranges.into_iter().map(|(after, upto)| KeyRange { after, upto }).collect();
        let ask = if is_items {
            let range = ranges.pop().filter(|_| ranges.is_empty());
            let range =
                range.ok_or_else(|| Error::Malformed("an Items request must contain exactly one key range".into()))?;
            let behind = match (f.take::<String>(8)?, f.take_bytes(9)?) {
                (Some(key), Some(bytes)) => Some((key, version_id(&bytes)?)),
                _ => None,
            };
            RangeQuestion::Items { range, behind }
        } else {
            RangeQuestion::Digests(ranges)
        };
        Ok(Question { bucket: f.need(1)?, projection, ask, unknown: f })
    }
}

impl Answer {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        let bytes = |of: &[u8]| ByteVec::from(of.to_vec());
        let kind = match self {
            Answer::Digests(digests) => {
                let digests: Vec<_> = digests.iter().map(|d| (d.count, bytes(&d.sum.to_be_bytes()))).collect();
                f.put(2, &digests);
                answer::DIGESTS
            }
            Answer::Items { items, is_last } => {
                let hash = |item: &Item| item.hash.map_or_else(|| bytes(&[]), |hash| bytes(&hash.to_be_bytes()));
                let item = |item: &Item| (item.key.clone(), bytes(item.version_id.as_bytes()), hash(item));
                f.put(3, &items.iter().map(item).collect::<Vec<_>>());
                f.put(4, is_last);
                let beside = items.iter().zip(0u32..).filter_map(|(item, at)| {
                    let beside = item.beside.as_deref()?;
                    Some((at, encode_core(beside.core), bytes(&beside.gathered)))
                });
                let beside: Vec<(u32, ByteVec, ByteVec)> = beside.collect();
                if !beside.is_empty() {
                    f.put(7, &beside);
                }
                answer::ITEMS
            }
            Answer::Refused(reason) => {
                f.put(5, reason);
                answer::REFUSED
            }
            Answer::Unavailable(reason) => {
                f.put(5, reason);
                answer::UNAVAILABLE
            }
            Answer::Bucket(state) => {
                if let Some(state) = state {
                    f.put_fields(6, &state.to_fields());
                }
                answer::BUCKET
            }
            Answer::Contents(contents) => {
                f.put(8, &contents.iter().map(Content::to_wire).collect::<Vec<_>>());
                answer::CONTENTS
            }
            Answer::Roles(views) => {
                super::roles::put_json(&mut f, 9, views);
                answer::ROLES
            }
            Answer::Held(held) => {
                super::held::put_answer(&mut f, held);
                answer::HELD
            }
            Answer::Drill(state) => {
                f.put_fields(7, &state.to_fields());
                answer::DRILL
            }
        };
        f.put(1, &kind);
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        Ok(match f.need::<u8>(1)? {
            answer::DIGESTS => {
                let AtMost(digests) = f.need::<AtMost<RANGES_MAX, (u64, ByteVec)>>(2)?;
                let digest = |(count, sum): (u64, ByteVec)| Ok::<_, Error>(Digest { count, sum: hash(&sum)? });
                Answer::Digests(digests.into_iter().map(digest).collect::<Result<_, _>>()?)
            }
            answer::ITEMS => {
                let AtMost(items) = f.need::<AtMost<ITEMS_MAX, (String, ByteVec, ByteVec)>>(3)?;
                let item = |(key, id, state): (String, ByteVec, ByteVec)| {
                    let hash = if state.is_empty() { None } else { Some(hash(&state)?) };
                    let version_id = version_id(&id)?;
                    Ok::<_, Error>(Item { key, version_id, hash, beside: None, purged_at: None, twin: None })
                };
                let mut items = items.into_iter().map(item).collect::<Result<Vec<_>, _>>()?;
                let beside = f.take::<AtMost<ITEMS_MAX, (u32, ByteVec, ByteVec)>>(7)?;
                for (at, core, gathered) in beside.map(|AtMost(beside)| beside).unwrap_or_default() {
                    let item = items.get_mut(at as usize);
                    let item = item.ok_or_else(|| {
                        Error::Malformed("extra item data refers to an item that does not exist".into())
                    })?;
                    item.beside =
                        Some(Box::new(Beside { core: decode_core(&core)?, gathered: Vec::from(gathered).into() }));
                }
                Answer::Items { items, is_last: f.need(4)? }
            }
            answer::REFUSED => Answer::Refused(f.need(5)?),
            answer::UNAVAILABLE => Answer::Unavailable(f.need(5)?),
            answer::BUCKET => {
                Answer::Bucket(f.take_fields(6)?.map(BucketState::from_fields).transpose()?.map(Box::new))
            }
            answer::CONTENTS => {
                let AtMost(contents) = f.need::<AtMost<SPANS_MAX, ContentFields>>(8)?;
                Answer::Contents(contents.into_iter().map(Content::from_wire).collect::<Result<_, _>>()?)
            }
            answer::ROLES => Answer::Roles(super::roles::need_json(&mut f, 9)?),
            answer::HELD => Answer::Held(super::held::need_answer(&mut f)?),
            answer::DRILL => {
                let state = f.take_fields(7)?.ok_or(wire::Error::Missing(7))?;
                Answer::Drill(Box::new(DrillState::from_fields(state)?))
            }
            other => return Err(Error::Malformed(format!("unknown response type {other}"))),
        })
    }
}

/// Encodes the compared state of a version ([`Core`]) as no byte, one byte, or the 16 bytes of a hash.
fn encode_core(core: Core) -> ByteVec {
    match core {
        Core::Settled => Vec::new(),
        Core::Absent => vec![0],
        Core::Gone => vec![1],
        Core::State(hash) => hash.to_be_bytes().to_vec(),
    }
    .into()
}

fn decode_core(bytes: &[u8]) -> Result<Core, wire::Error> {
    Ok(match bytes {
        [] => Core::Settled,
        [0] => Core::Absent,
        [1] => Core::Gone,
        state => Core::State(hash(state)?),
    })
}

pub(super) fn version_id(bytes: &[u8]) -> Result<VersionId, wire::Error> {
    let id = <[u8; 16]>::try_from(bytes);
    Ok(VersionId::from_bytes(id.map_err(|_| wire::Error::Malformed("a version ID must be 16 bytes long".into()))?))
}

fn hash(bytes: &[u8]) -> Result<u128, wire::Error> {
    let hash = <[u8; 16]>::try_from(bytes);
    Ok(u128::from_be_bytes(hash.map_err(|_| wire::Error::Malformed("a state hash must be 16 bytes long".into()))?))
}
