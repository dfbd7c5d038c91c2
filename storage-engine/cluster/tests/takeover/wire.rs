//! Golden frames of the drive protocol, and a fuzz test that starts from them.
//!
//! Adjacent releases exchange these bytes, so a change to an existing frame needs a new protocol version. Each frame is written
//! as hexadecimal fields and the placeholders of [`expand`]. A round trip cannot notice two fields of one type changing places.
use bytes::Bytes;
use std::collections::BTreeSet;
use storage_cluster::drives::reencode;
use storage_model::wire::plain::put_sized;

const GREETINGS: &[(&str, &str)] = &[("read", "00"), ("lead", "01 ac02 83 01"), ("join", "02 ID")];

const REQUESTS: &[(&str, &str)] = &[
    ("heartbeat", "00 00"),
    ("heartbeat with members", "00 01 EPOCH PLACES"),
    ("open", "01 05 00 ID 09 EPOCH"),
    ("holds", "01 05 01 01 ID"),
    ("check vacancy", "01 05 02"),
    ("make", "01 05 03 ID EPOCH HLC HLC"),
    ("clean", "01 05 04"),
    ("read shard", "02 07 00 ID 10 8020"),
    ("shard bytes", "02 07 01 ID"),
    ("read key", "02 07 02 ID TEXT"),
    ("scan", "02 07 03 ID TEXT 01 TEXT e807"),
    ("newest", "02 07 04 ID TEXT 02 ID ID"),
    ("older", "02 07 05 ID TEXT 01 HLC e807"),
    ("last change", "02 07 06 ID TEXT ID"),
    ("tail", "02 07 07 ID 09 e807"),
    ("needs blob", "02 07 08 ID"),
    ("scan except", "02 07 09 ID TEXT 01 TEXT e807 01 TEXT 01 7a"),
    ("accept", "CALL 00 RECORD 01 ID DATA"),
    ("prepare", "CALL 01 HLC ID"),
    ("fence", "CALL 02 ID HLC"),
    ("forward", "CALL 03 RECORD 00"),
    ("abort", "CALL 04 ID HLC"),
    ("join", "CALL 05 VERSION e807 09 01 TEXT"),
    ("settle", "CALL 06 VERSION"),
    ("ack", "CALL 07 ID HLC"),
    ("insert", "CALL 08 RECORD 01 ID DATA"),
    ("confirm epoch", "CALL 09"),
    ("stand", "04 07 00 MEMBERSHIP"),
    ("mend", "04 07 01 ID 8020 DATA"),
    ("release", "04 07 02 RECORD"),
    ("refuse through", "04 07 03 HLC"),
    ("raise floor", "04 07 04 HLC"),
    ("forget", "04 07 05 HLC 01 ID TEXT ID"),
    ("probe disk", "04 07 06 00"),
    ("probe queue", "04 07 06 01"),
    ("check log", "04 07 07 09 e807"),
    ("compact", "04 07 08 HALF"),
    ("dropped blobs", "04 07 09 09 e807 40"),
    ("dead shard bytes", "04 07 0a ID"),
    ("unnamed blobs", "04 07 0b ff"),
    ("free blobs", "04 07 0c 01 09 ID ID"),
    ("erase from log", "04 07 0d TEXT 09"),
    ("erase traces", "04 07 0e 01 TEXT 00 01 ID 09"),
    ("create shard", "05 06 00 07 ID"),
    ("write shard", "05 06 01 DATA 01 8020"),
    ("seal shard", "05 06 02"),
    ("discard shard", "05 06 03"),
    ("order", "06 07 09 DATA"),
    ("end order", "07 09"),
    ("insert ordered", "08 07 EPOCH ID TEXT 08 RECORD 00 02 09 0a"),
];

const REPLIES: &[(&str, &str)] = &[
    ("done", "00"),
    ("offline", "01 00 05 TEXT"),
    ("full", "01 01 05"),
    ("no shard", "01 02 05 ID"),
    ("corrupt", "01 03 05 TEXT"),
    ("fenced", "02 ac02 83"),
    ("session gone", "03 TEXT"),
    ("begun", "04 ID EPOCH PLACES"),
    ("reports", "05 01 REPORT"),
    ("opened", "06 ID EPOCH HLC MEMBERSHIP 01 ID 02 8020 REPORT"),
    ("vacant", "07 TEXT 01"),
    ("ok", "CALLED 00 AFTER"),
    ("stale", "CALLED 01 HLC AFTER"),
    ("aborted", "CALLED 02 AFTER"),
    ("gone", "CALLED 03 AFTER"),
    ("denied", "CALLED 04 AFTER"),
    ("held", "CALLED 05 01 AFTER"),
    ("tombstoned", "CALLED 06 AFTER"),
    ("guarded", "CALLED 07 AFTER"),
    ("epoch", "CALLED 08 EPOCH AFTER"),
    ("state", "CALLED 09 VIEW AFTER"),
    ("flag", "09 01"),
    ("number", "0a ffffffffffffffffff01"),
    ("position", "0b 01 09"),
    ("bytes", "0c DATA"),
    ("view", "0d VIEW"),
    ("heads", "0e HLC 01 TEXT DATA"),
    ("older", "0f VIEW 01 HLC"),
    ("changes", "10 01 09 RECORD"),
    ("dropped", "11 01 09 ID ID"),
    ("blobs", "12 02 ID ID"),
];

fn expand(fields: &str, out: &mut Vec<u8>) {
    for field in fields.split(' ') {
        match field {
            "ID" => expand("00112233445566778899aabbccddeeff", out),
            "TEXT" => expand("03 6b6579", out),
            "DATA" => expand("04 00ff80fe", out),
            "EPOCH" => expand("8180808820", out),
            "HLC" => expand("8280c0e2d8b5c6d001", out),
            "HALF" => expand("80808080808080f03f", out),
            "PLACES" => expand("02 ID 09 ID e807", out),
            "MEMBERSHIP" => expand("01 HLC 01 PLACES 01 09 PLACES e807 09 d00f", out),
            "REPORT" => expand("07 09 8020 8040 01 TEXT 01 2a 10 01 01 02 03 04 HALF 01 00 01 05 HALF", out),
            "VIEW" => expand("01 RECORD 01 ID HLC HLC 01 HLC 01 HLC TEXT ID", out),
            "CALL" => expand("03 07 EPOCH ID TEXT", out),
            "CALLED" => expand("08 ID EPOCH 01", out),
            "AFTER" => expand("09 HLC 02 8020", out),
            "RECORD" => put_sized(out, include_bytes!("../../../model/tests/golden/record.bin")),
            "VERSION" => put_sized(out, include_bytes!("../../../model/tests/golden/version.bin")),
            hex => out.extend((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())),
        }
    }
}

/// Returns each frame with its name and its position in the result of [`reencode`]. All have the request number 1.
fn golden_frames() -> Vec<(usize, &'static str, Bytes)> {
    let mut frames = Vec::new();
    for (kind, messages) in [GREETINGS, REQUESTS, REPLIES].into_iter().enumerate() {
        for (name, fields) in messages {
            let mut frame = vec![1];
            expand(fields, &mut frame);
            frames.push((kind, *name, frame.into()));
        }
    }
    frames
}

#[test]
fn golden_frames_are_encoded_as_they_were_and_refused_if_truncated() {
    for (kind, name, frame) in golden_frames() {
        assert_eq!(reencode(&frame)[kind].as_deref(), Some(&frame[..]), "{name}");
        for length in 0..frame.len() {
            assert_eq!(reencode(&frame.slice(..length))[kind], None, "{length} bytes of {name}");
        }
    }
}

#[test]
fn only_message_types_with_a_golden_frame_are_accepted() {
    let golden: BTreeSet<_> = golden_frames().iter().map(|(kind, _, frame)| (*kind, frame[1])).collect();
    for tag in 0..=u8::MAX {
        let frame: Bytes = [1, tag].into_iter().chain([0; 200]).collect();
        for (kind, encoded) in reencode(&frame).iter().enumerate() {
            assert!(encoded.is_none() || golden.contains(&(kind, tag)), "type {tag} of kind {kind}");
        }
    }
}

#[test]
fn fuzz_drive_frames() {
    let frames: Vec<_> = golden_frames().into_iter().map(|(_, _, frame)| frame).collect();
    storage_test_support::fuzz("drive-frames", &frames, |input| {
        let results = reencode(&Bytes::copy_from_slice(input));
        for (kind, encoded) in results.iter().enumerate() {
            let Some(encoded) = encoded else { continue };
            assert_eq!(reencode(&encoded.clone().into())[kind].as_ref(), Some(encoded), "the encoding is not stable");
        }
        results.map(|encoded| encoded.map(|encoded| (encoded[1], encoded.len().ilog2())))
    });
}
