//! Tests the encoding and the checks of extensions, and of the requests for held chunks.
use super::*;
use crate::frame::reconcile::Answer;
use crate::frame::{Frame, Message};
use crate::{HeldAsk, RETAINED_MAX};
use isthmus_link::{Reason, Why};
use proptest::collection::vec;
use proptest::prelude::*;

const MIB: u64 = 1 << 20;

fn any_id() -> impl Strategy<Value = VersionId> {
    any::<[u8; 16]>().prop_map(VersionId::from_bytes)
}

fn any_extension() -> impl Strategy<Value = Extension> {
    let segment = (any_id(), any::<u64>(), any::<u64>());
    let segment = segment.prop_map(|(id, size_bytes, piece_bytes)| Segment { id, size_bytes, piece_bytes });
    let range = any::<(u64, u64)>().prop_map(|(start, end)| start..end);
    let delta = (".{0,20}", any_id(), vec(range, 0..4), any::<u64>(), any::<[u8; 32]>());
    let delta = delta.prop_map(|(key, id, ranges, patch_bytes, sha256)| Delta { key, id, ranges, patch_bytes, sha256 });
    (any::<bool>(), any::<bool>(), vec(segment, 0..4), prop::option::of(delta))
        .prop_map(|(of_segment, is_early, segments, delta)| Extension { of_segment, is_early, segments, delta })
}

fn any_held_message() -> impl Strategy<Value = Message> {
    let ask = |retain| HeldAsk { link: "rule/bucket".into(), epoch: 3, bucket: "logs".into(), retain };
    prop_oneof![
        prop::option::of(vec(any_id(), 0..4)).prop_map(move |retain| Message::Held(Box::new(ask(retain)))),
        vec((any_id(), vec(any::<u32>(), 0..4)), 0..4).prop_map(|held| Message::Answer(Answer::Held(Ok(held)))),
        Just(Message::Answer(Answer::Held(Err(Why::new(Reason::Grant, "not granted"))))),
    ]
}

fn decode(bytes: &[u8]) -> Result<Extension, Error> {
    Extension::from_fields(Fields::parse(bytes)?)
}

fn patch(patch_bytes: u64, range: Range<u64>) -> Extension {
    let id = VersionId::from_bytes([1; 16]);
    let delta = Delta { key: "base".into(), id, ranges: vec![range], patch_bytes, sha256: [2; 32] };
    Extension { delta: Some(delta), ..Extension::default() }
}

fn assembly(sizes: &[u64]) -> Extension {
    let segment = |size: &u64| Segment::of_part(VersionId::from_bytes([1; 16]), 1, *size);
    Extension { segments: sizes.iter().map(segment).collect(), ..Extension::default() }
}

#[test]
fn an_extension_has_its_golden_encoding() {
    let extension = Extension { of_segment: true, is_early: true, ..assembly(&[5]) };
    let (id, hash) = ("01".repeat(16), "02".repeat(32));
    assert_eq!(hex::encode(extension.to_fields().to_bytes()), format!("a301f502f503818350{id}051a00800000"));
    let golden = format!("a1045843a50164626173650250{id}03818200090403055820{hash}");
    assert_eq!(hex::encode(patch(3, 0..9).to_fields().to_bytes()), golden);
}

#[test]
fn an_extension_must_fit_its_put() {
    let (whole, assemble) = (Portion::Whole, Portion::Assemble { piece_bytes: 8 * MIB });
    let chunk = |piece_bytes, number| Portion::Piece { piece_bytes, number, crc64nvme: 0 };
    let early = |of_segment| Extension { of_segment, is_early: true, ..Extension::default() };
    for (extension, portion, size_bytes, is_valid) in [
        (early(true), chunk(8 * MIB, 0), 9, true),
        (early(true), whole, 9, false),
        (early(false), chunk(8 * MIB, 0), 9, false),
        (assembly(&[4, 0, 5]), assemble, 9, true),
        (assembly(&[4, 5]), whole, 9, false),
        (assembly(&[4, 4]), assemble, 9, false),
        (assembly(&[u64::MAX, 10]), assemble, 9, false),
        (patch(3, 0..9), whole, 16 * MIB, true),
        (patch(3, 0..9), whole, 16 * MIB + 1, false),
        (patch(3, 0..9), chunk(32 * MIB, 0), 40 * MIB, false),
        (patch(3, 0..9), chunk(32 * MIB, 1), 40 * MIB, true),
        (patch(3, 0..9), assemble, 9, false),
        (patch(3, 9..9), whole, 9, false),
        (patch(0, 0..9), whole, 9, false),
        (patch(16 * MIB + 1, 0..9), whole, 9, false),
    ] {
        let checked = extension.check(portion, &PutBody::Streamed, size_bytes);
        assert_eq!(checked.is_ok(), is_valid, "{extension:?} with {portion:?} of {size_bytes} bytes");
    }

    let bodies = [PutBody::Inline("abc".into()), PutBody::Inline("abcd".into()), PutBody::None];
    assert_eq!(bodies.map(|body| patch(3, 0..9).check(whole, &body, 9).is_ok()), [true, false, false]);
}

#[test]
fn lists_are_bounded() {
    for (count, is_valid) in [(SEGMENTS_MAX, true), (SEGMENTS_MAX + 1, false)] {
        assert_eq!(decode(&assembly(&vec![1; count]).to_fields().to_bytes()).is_ok(), is_valid);
    }
    for (count, is_valid) in [(RETAINED_MAX, true), (RETAINED_MAX + 1, false)] {
        let retain = Some(vec![VersionId::from_bytes([1; 16]); count]);
        let ask = HeldAsk { link: String::new(), epoch: 1, bucket: String::new(), retain };
        let encoded = Frame { stream: 1, message: Message::Held(Box::new(ask)) }.encode().unwrap();
        assert_eq!(Frame::decode(&mut encoded.into()).is_ok(), is_valid);
    }
}

proptest! {
    #[test]
    fn fuzz_an_extension_comes_back_and_damage_causes_no_panic(
        extension in any_extension(), at in any::<prop::sample::Index>(), byte in any::<u8>(),
        (piece_bytes, number, size_bytes) in any::<(u64, u32, u64)>(),
    ) {
        let mut bytes = extension.to_fields().to_bytes();
        prop_assert_eq!(decode(&bytes), Ok(extension));
        *at.get_mut(&mut bytes) = byte;
        if let Ok(damaged) = decode(&bytes) {
            for portion in [Portion::Whole, Portion::Assemble { piece_bytes }, Portion::Piece { piece_bytes, number, crc64nvme: 0 }] {
                let is_accepted = damaged.check(portion, &PutBody::Streamed, size_bytes).is_ok();
                prop_assert!(!is_accepted || damaged.delta.as_ref().is_none_or(|it| it.patch_bytes <= DELTA_BYTES_MAX));
            }
        }
    }

    #[test]
    fn fuzz_held_frames_come_back_and_damage_causes_no_panic(
        message in any_held_message(), at in any::<prop::sample::Index>(), byte in any::<u8>(),
    ) {
        let frame = Frame { stream: 1, message };
        let encoded = frame.encode().unwrap();
        prop_assert_eq!(Frame::decode(&mut encoded.clone().into()).unwrap().unwrap().0, frame);
        let mut bytes = bytes::BytesMut::from(encoded);
        *at.get_mut(&mut bytes[..]) = byte;
        if let Ok(Some((damaged, _))) = Frame::decode(&mut bytes) {
            prop_assert!(damaged.encode().is_ok());
        }
    }
}
