//! Fuzz tests for the decoders of data from drives, replicators and peers. Each decoder must return an error or a value
//! that round-trips. The golden files are the seed inputs.

use std::path::Path;
use storage_api::message::{ApiReply, ApiRequest, error_from_bytes, event_from_bytes};
use storage_drive::log::segment;
use storage_drive::superblock::Superblock;
use storage_model::record::Record;
use storage_model::version::Version;
use storage_model::wire;
use storage_test_support::fuzz;
use uuid::Uuid;

/// The golden files of the data model, relative to those of the engine.
const MODEL: &str = "../../model/tests/golden";
/// The golden files of the drive, relative to those of the engine.
const DRIVE: &str = "../../drive/tests/golden";

/// The golden files whose names begin so.
fn golden(folder: &str, beginning: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(folder);
    let mut files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.retain(|path| path.is_file() && path.file_name().unwrap().to_string_lossy().starts_with(beginning));
    files.iter().map(|path| std::fs::read(path).unwrap()).collect()
}

/// The answer of a reader of tagged fields. What it has read it writes, and reads again as the same.
fn again<T: PartialEq + std::fmt::Debug>(
    bytes: &[u8],
    read: impl Fn(&[u8]) -> Result<T, wire::Error>,
    write: impl Fn(&T) -> Vec<u8>,
) -> String {
    match read(bytes) {
        Ok(value) => {
            assert_eq!(read(&write(&value)).as_ref().ok(), Some(&value));
            "read".into()
        }
        Err(why) => why.to_string(),
    }
}

#[test]
fn fuzz_versions() {
    fuzz("version", &golden(MODEL, "version"), |bytes| again(bytes, Version::from_bytes, Version::to_bytes));
}

#[test]
fn fuzz_records() {
    fuzz("record", &golden(MODEL, "record"), |bytes| again(bytes, Record::from_bytes, Record::to_bytes));
}

#[test]
fn fuzz_entries_of_the_log() {
    let log = &golden(DRIVE, "log-v").concat();
    let payloads: Vec<Vec<u8>> = (0..log.len())
        .filter_map(|at| Some((at, segment::RecordHeader::read(&log[at..])?)))
        .filter_map(|(at, header)| {
            let payload = log.get(at + segment::HEADER..)?.get(..header.length)?;
            Some([&[header.kind], payload].concat())
        })
        .collect();
    fuzz("log-entry", &payloads, |bytes| {
        let (kind, payload) = bytes.split_first().unwrap_or((&0, &[]));
        segment::decode(*kind, payload).map(|_| ()).map_err(|why| why.to_string())
    });
}

#[test]
fn fuzz_messages_of_the_private_api() {
    let operations =
        ["Apply", "Backlog", "Changes", "Commit", "JoinDocument", "Lend", "PutPiece", "ReadRange", "Scratch", "Wanted"];
    fuzz("api-call", &golden("api", "ask-"), |bytes| {
        operations.map(|operation| {
            ApiRequest::from_bytes(operation, bytes).map(|call| call.is_some()).map_err(|e| e.to_string())
        })
    });
    fuzz("api-answer", &golden("api", "answer-"), |bytes| {
        let _ = (error_from_bytes(bytes), event_from_bytes(bytes));
        ApiReply::from_bytes(bytes).map(|_| ()).map_err(|why| why.to_string())
    });
}

/// A superblock whose checksum holds, as a later or a broken version could write it.
#[test]
fn fuzz_superblocks() {
    let whole = Superblock::new(Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3), 1, 4, 2);
    fuzz("superblock", &[whole.to_bytes()[16..].to_vec()], |body| {
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, body) as u32;
        let block = [&whole.to_bytes()[..8], &(body.len() as u32).to_le_bytes(), &crc.to_le_bytes(), body].concat();
        Superblock::from_bytes(&block).map(|_| ()).map_err(|why| why.to_string())
    });
}
