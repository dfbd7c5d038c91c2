//! Golden tests of the record encoding, which every future release must be able to read.
use super::*;
use crate::version::tests::{pieces, unknowns};
use crate::version::{Birth, MadeBy, Order, Origin, Part, PartSeal, Stamp, Tags, VersionKind, merge};
use minicbor::bytes::ByteVec;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// A message with nested messages. `below` lists each by field number, with its kind and whether it is a list.
enum Level {
    Record,
    Version,
    Birth,
    Order,
    Tags,
    Stamp,
    Part,
    Blob,
    Seal,
    Guards,
    Encryption,
    PartSeal,
}
impl Level {
    fn below(&self) -> &'static [(u32, Level, bool)] {
        match self {
            Level::Record => &[(2, Level::Version, false), (5, Level::Blob, true)],
            Level::Version => &[
                (3, Level::Birth, false),
                (4, Level::Tags, false),
                (5, Level::Stamp, false),
                (6, Level::Guards, false),
            ],
            Level::Birth => &[
                (1, Level::Order, false),
                (2, Level::Order, false),
                (8, Level::Part, true),
                (11, Level::Guards, false),
                (12, Level::Encryption, false),
            ],
            Level::Blob => &[(7, Level::Seal, false)],
            Level::Tags => &[(1, Level::Stamp, false)],
            Level::Part => &[(5, Level::PartSeal, false)],
            Level::PartSeal | Level::Order | Level::Stamp | Level::Seal | Level::Guards | Level::Encryption => &[],
        }
    }
    /// The same fields as a later version of the program may write them: with unknown ones at every level.
    fn later(&self, bytes: &[u8], news: &mut impl Iterator<Item = Fields>) -> Vec<u8> {
        let mut fields = Fields::parse(bytes).unwrap();
        for (number, level, is_list) in self.below() {
            if *is_list {
                let list: Vec<ByteVec> = fields.need(*number).unwrap();
                let list: Vec<_> = list.iter().map(|one| ByteVec::from(level.later(one, news))).collect();
                fields.put(*number, &list);
            } else if let Some(one) = fields.take_bytes(*number).unwrap() {
                fields.put_bytes(*number, &level.later(&one, news));
            }
        }
        fields.join(&news.next().unwrap());
        fields.to_bytes()
    }
}
fn blob(id: u128) -> Blob {
    let id = Uuid::from_u128(id);
    // Every other blob is sealed.
    let seal = id.as_u128().is_multiple_of(2).then(|| Seal { is_of_version: true, ..Seal::new("2027", vec![1, 2]) });
    Blob { id, size_bytes: 7, k: 4, m: 2, first: 1, stripe_bytes: 8, seal, unknown: Fields::default() }
}

proptest! {
    #[test]
    fn every_record_survives_its_bytes(a in pieces()) {
        let mut record = Record::new(BucketId(Uuid::from_u128(5)), a, Hlc::from_bits(9));
        record.tested = Some(Hlc::ZERO);
        record.traceparent = Some("00-0-0-00".into());
        record.blobs = vec![blob(6)];
        prop_assert_eq!(Record::from_bytes(&record.to_bytes()).unwrap(), record);
    }

    #[test]
    fn fields_of_a_later_version_survive_at_every_level(a in pieces(), news in prop::collection::vec(unknowns(), 1..8)) {
        let mut record = Record::new(BucketId(Uuid::from_u128(5)), a, Hlc::from_bits(9));
        record.blobs = vec![blob(6), blob(7)];
        if let Some(birth) = &mut record.version.birth {
            let part = |number| {
                let seal = PartSeal { size_bytes: 17, crc64nvme: 3, data_key: vec![1, 2], unknown: Fields::default() };
                let (etag, checksums) = (String::new(), BTreeMap::new());
                Part { number, size_bytes: 1, etag, checksums, seal: Some(seal), unknown: Fields::default() }
            };
            birth.parts = vec![part(1), part(2)];
        }
        let bytes = Level::Record.later(&record.to_bytes(), &mut news.iter().cycle().cloned());
        let mut read = Record::from_bytes(&bytes).unwrap();
        prop_assert_eq!(read.to_bytes(), bytes.clone());
        // Changing a known field keeps the unknown ones.
        read.missing = 3;
        let mut expected = Fields::parse(&bytes).unwrap();
        expected.put(7, &3u32);
        prop_assert_eq!(read.to_bytes(), expected.to_bytes());
        let mut alone = Version::blank(read.key(), read.id());
        merge::join(&mut alone, &read.version);
        prop_assert_eq!(alone, read.version);
    }
}

/// An object as a PUT makes it.
fn usual() -> Record {
    let id = VersionId::from_bytes([7; 16]);
    let order = Order { hlc: Hlc::from_millis(1_800_000_000_000), origin: Origin::new("fra"), version_id: id };
    let (etag, unknown) = ("0cc175b9c0f1b6a831c399e269772661".to_owned(), Fields::default());
    let part = Part { number: 1, size_bytes: 7, etag: etag.clone(), checksums: BTreeMap::new(), seal: None, unknown };
    let birth = Birth {
        size_bytes: 7,
        etag,
        crc64nvme: 3,
        parts: vec![part],
        ..Birth::blank(order.clone(), VersionKind::Object)
    };
    let version = Version { birth: Some(birth), ..Version::blank("photos/cat.jpg", id) };
    let blobs = vec![Blob { stripe_bytes: crate::erasure::STRIPE_BYTES, ..blob(5) }];
    Record { blobs, ..Record::new(BucketId(Uuid::from_u128(5)), version, order.hlc) }
}

fn birth(record: &mut Record) -> &mut Birth {
    record.version.birth.as_mut().unwrap()
}

fn pair() -> BTreeMap<String, String> {
    [("näme".into(), "value".into())].into()
}

fn later() -> Fields {
    Fields::parse(&[0xa1, 23, 1]).unwrap()
}

/// Changes that the short form can say.
const SAID: [fn(&mut Record); 13] = [
    |r| r.acked = true,
    |r| r.missing = 0x8001,
    |r| r.tested = Some(Hlc::ZERO),
    |r| r.ballot = r.ballot.next(),
    |r| r.pending_since = 3,
    |r| (r.merged_at, r.traceparent) = (Hlc::ZERO, Some(String::new())),
    |r| (r.merged_at, r.traceparent) = (Hlc::from_bits(9), Some("00-1".into())),
    |r| (r.version.id, birth(r).order.version_id) = (VersionId::NULL, VersionId::NULL),
    |r| birth(r).base = Some(birth(r).order.clone()),
    |r| birth(r).headers = pair(),
    |r| birth(r).metadata = pair(),
    |r| (birth(r).checksums, birth(r).parts[0].checksums) = (pair(), pair()),
    |r| (r.blobs[0].k, r.blobs[0].first) = (200, 131),
];

/// Changes that it cannot say.
const UNSAID: [fn(&mut Record); 21] = [
    |r| r.settled = true,
    |r| r.is_late = true,
    |r| r.unknown = later(),
    |r| r.blobs.push(blob(7)),
    |r| r.blobs[0].size_bytes += 1,
    |r| r.blobs[0].stripe_bytes += 1,
    |r| r.blobs[0].seal = blob(6).seal,
    |r| r.blobs[0].unknown = later(),
    |r| r.version.unknown = later(),
    |r| r.version.tags = Some(Tags::new(Stamp::new(r.ballot, Origin::new("a")), pair())),
    |r| r.version.purges = Stamp::new(r.ballot, Origin::new("a")).into(),
    |r| birth(r).order.version_id = VersionId::from_bytes([8; 16]),
    |r| birth(r).kind = VersionKind::DeleteMarker,
    |r| birth(r).made_by = MadeBy::COPY,
    |r| birth(r).unknown = later(),
    |r| (birth(r).etag, birth(r).parts[0].etag) = ("A".repeat(32), "A".repeat(32)),
    |r| birth(r).parts[0].etag = "a".repeat(32),
    |r| birth(r).parts[0].number = 2,
    |r| birth(r).parts[0].size_bytes += 1,
    |r| birth(r).parts[0].checksums.extend([("crc32".into(), "AAAAAA==".into())]),
    |r| birth(r).parts[0].unknown = later(),
];

#[test]
fn parity_follows_the_data_round_the_drives() {
    let blob = Blob {
        id: Uuid::nil(),
        size_bytes: 1,
        k: 4,
        m: 2,
        first: 3,
        stripe_bytes: 1,
        seal: None,
        unknown: Fields::default(),
    };
    assert_eq!((0..6).filter(|slot| blob.has_parity_on(*slot)).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn a_record_is_short_exactly_if_nothing_of_it_is_lost() {
    assert!(EncodedRecord::from(usual()).bytes().len() <= 112, "{} as fields", usual().to_bytes().len());
    for chosen in 0..1 << SAID.len() {
        let mut record = usual();
        SAID.iter().enumerate().filter(|(n, _)| chosen >> n & 1 == 1).for_each(|(_, change)| change(&mut record));
        let mut other = record.clone();
        UNSAID[chosen % UNSAID.len()](&mut other);
        for (record, is_short) in [(record, true), (other, false)] {
            let coded = EncodedRecord::from(record.clone());
            assert_eq!(RecordSummary::read(coded.bytes()), is_short.then(|| summary_of(&record)));
            assert_eq!((coded.has_short_form(), Record::from_bytes(coded.bytes())), (is_short, Ok(record)));
        }
    }
    let bytes = EncodedRecord::from(usual()).bytes().clone();
    assert!((0..bytes.len()).all(|cut| Record::from_bytes(&bytes[..cut]).is_err()));
    assert!(Record::from_bytes(&[&bytes[..], &[0]].concat()).is_err());
}

fn summary_of(record: &Record) -> RecordSummary<'_> {
    let Record { bucket, ballot, acked, .. } = *record;
    let created = record.version.birth.as_ref().unwrap().order.hlc;
    RecordSummary { bucket, key: record.key(), id: record.id(), created, ballot, acked, blob: record.blobs[0].id }
}

/// Files of the first format, and the same with fields of a later format at the top (`-newer`) and at every level
/// (`-newer-nested`), written by a separate encoder.
#[test]
fn stored_bytes_are_read_and_written_unchanged() {
    for golden in [
        &include_bytes!("../../tests/golden/record.bin")[..],
        include_bytes!("../../tests/golden/record-newer.bin"),
        include_bytes!("../../tests/golden/record-newer-nested.bin"),
        include_bytes!("../../tests/golden/record-settled.bin"),
    ] {
        let record = Record::from_bytes(golden).unwrap();
        assert_eq!((record.blobs[0].first, record.tested, record.acked), (3, Some(Hlc::ZERO), true));
        assert_eq!(record.to_bytes(), golden);
    }
    let settled = Record::from_bytes(include_bytes!("../../tests/golden/record-settled.bin")).unwrap();
    assert!(settled.settled);
}
