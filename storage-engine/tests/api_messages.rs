//! Golden tests of private API messages: their encoding is stable, they round-trip, and unknown fields are preserved.
use proptest::prelude::*;
use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use storage_api::message::{
    ApiAnswer, ApiCall, ApiReply, ApiRequest, error_from_bytes, error_to_bytes, event_from_bytes, event_to_bytes,
};
use storage_api::{
    BucketInfo, DeadBytes, DrillRequest, DriveHealth, LostList, PieceRequest, PoolReport, RemoteAnswer, RemoteRead,
    ShownCertificate, StoreHealth,
};
use storage_core::feed::delivery::{Backfill, Progress, Start};
use storage_core::feed::{Backlog, Cursor, FeedEvent, Interest};
use storage_core::metrics::kept::KeptBytes;
use storage_core::worker::{WorkerError, WorkerState, WorkerStatus};
use storage_drive::{Healing, HealingStage};
use storage_model::version::{Birth, Encryption, Hlc, Order, Origin, Stamp, Tags, Version, VersionId, VersionKind};
use storage_model::wire::Fields;
use storage_object::migration::MigrationRequest;
use storage_object::pools::PoolState;
use storage_object::{
    Applied, BucketDocument, Completeness, ConsumerUsage, DocumentKind, Error, LifecycleQuestion, PieceLayout,
};
use storage_s3::provision::settings::ProvisionRequest;
use storage_services::account::{AccountAnswer, AccountRequest, GivenKey, NewKey, Secret};

fn version() -> Version {
    let id = VersionId::from_bytes([7; 16]);
    let stamp =
        Stamp { hlc: Hlc::from_millis(1_700_000_000_000), origin: Origin::new("fra"), unknown: Fields::default() };
    let tags =
        Some(Tags { stamp, set: BTreeMap::from([("colour".into(), "blue".into())]), unknown: Fields::default() });
    Version { tags, ..Version::blank("a/../b", id) }
}

fn document() -> BucketDocument {
    let stamp = Stamp::new(Hlc::from_millis(1_700_000_000_000), Origin::new("fra"));
    BucketDocument { kind: DocumentKind::Cors, stamp, text: Some("<CORSConfiguration/>".into()) }
}

fn cursor(bytes: &'static [u8]) -> Cursor {
    Cursor(bytes.into())
}

fn calls() -> Vec<ApiCall> {
    let (bucket, key, id, consumer) =
        ("orders".to_owned(), "a/../b".to_owned(), VersionId::from_bytes([7; 16]), "rule/bucket/ams".to_owned());
    let version = Box::new(version());
    let layout = PieceLayout::new(40 << 20, 8 << 20).unwrap();
    let piece = |request| ApiCall::Piece { bucket: "orders".into(), request };
    let traceparent = Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned());
    vec![
        ApiCall::Hello,
        ApiCall::Health,
        ApiCall::Bucket { bucket: bucket.clone() },
        ApiCall::Changes { bucket: bucket.clone(), cursor: Some(cursor(b"here")), limit: 256 },
        ApiCall::Head { bucket: bucket.clone() },
        ApiCall::Stat { bucket: bucket.clone(), key: key.clone(), id },
        ApiCall::ReadVersion { bucket: bucket.clone(), key: key.clone(), id, knows_encryption: false },
        ApiCall::Apply { bucket: bucket.clone(), version, has_body: true, traceparent },
        ApiCall::VersionsOf { bucket: bucket.clone(), key: key.clone(), since: None },
        ApiCall::VersionsAfter { bucket: bucket.clone(), after: Some((key, id)), limit: 1000 },
        ApiCall::Stretch { bucket: bucket.clone(), prefix: "a/".into(), after: Some("a/../a".into()), limit: 1000 },
        ApiCall::Register { bucket: bucket.clone(), consumer: consumer.clone(), keeps_versioning: true },
        ApiCall::Commit {
            bucket: bucket.clone(),
            consumer: consumer.clone(),
            cursor: cursor(b"read"),
            floor: cursor(b"durable"),
        },
        ApiCall::CommitProgress {
            bucket: bucket.clone(),
            consumer: consumer.clone(),
            place: Some((cursor(b"read"), cursor(b"durable"))),
            progress: Box::new(Progress {
                destination: "id".into(),
                through: vec![cursor(b"read")],
                pending: [1].into(),
                failed: [u64::MAX].into(),
                backfill: Some(Backfill { until: cursor(b"end"), through: None, sent: Some(Default::default()) }),
                start: Some(Start { millis: 7, position: Some(cursor(b"start")) }),
            }),
        },
        ApiCall::SetDestinations { destinations: [(bucket.clone(), vec![Default::default()])].into() },
        ApiCall::Deregister { bucket: bucket.clone(), consumer },
        ApiCall::Consumers,
        ApiCall::Workers,
        ApiCall::Migrations,
        ApiCall::NextCommand { replicator: "first".into() },
        ApiCall::CommandReply { id: "id".into(), status: 404 },
        ApiCall::Coordinate {
            request: Box::new(storage_object::coordination::Request::Decide {
                bucket: bucket.clone(),
                site: "ams".into(),
                version: Box::new(self::version()),
                terms: Default::default(),
                traceparent: None,
            }),
        },
        ApiCall::Migration {
            bucket: "photos".into(),
            request: Box::new(MigrationRequest::Hold { revision: 3, millis: 20_000, uploads_only: true }),
        },
        ApiCall::Completeness { result: Some((Completeness::Resyncing, Cursor("end".into()))) },
        ApiCall::LostVersions { after: Some("position".into()) },
        ApiCall::RestoreData { bucket: bucket.clone(), key: "a/../b".into(), id },
        ApiCall::JoinDocument { bucket: bucket.clone(), document: document() },
        ApiCall::Scratch {
            bucket: "isthmus-drill-0123456789ab".into(),
            request: DrillRequest::Put { key: "k".into(), bytes: "bytes".into() },
        },
        ApiCall::ReadRange {
            bucket: bucket.clone(),
            key: "a/../b".into(),
            id,
            range: 8..1 << 40,
            knows_encryption: false,
        },
        piece(PieceRequest::Put { id, layout, number: 3, crc64nvme: u64::MAX }),
        piece(PieceRequest::Held { id, layout }),
        piece(PieceRequest::Apply { version: Box::new(self::version()), layout, traceparent: Some("00-1".into()) }),
        piece(PieceRequest::Forget { before_millis: 1_700_000_000_000 }),
        ApiCall::Wanted { buckets: vec![bucket.clone(), "invoices".into()], is_incomplete: false, wait_millis: 5_000 },
        ApiCall::Lend {
            number: 7,
            found: RemoteAnswer::Version { place: "ams".into(), version: Box::new(self::version()) },
        },
        ApiCall::Accounts {
            request: AccountRequest::RotateKey {
                user: "airflow".into(),
                key: GivenKey::default(),
                overlap_millis: 3_600_000,
            },
        },
        ApiCall::Provision { request: ProvisionRequest::Change(Box::default()) },
        ApiCall::Lifecycle { question: LifecycleQuestion { bucket: bucket.clone(), ..LifecycleQuestion::default() } },
        ApiCall::Backlog { bucket, cursor: None, interest: Interest::under("a/") },
    ]
}

fn answers() -> Vec<(&'static str, ApiAnswer)> {
    let filled = Healing { stage: HealingStage::Filled, permille: 333, seconds_left: Some(40) };
    let info = BucketInfo {
        id: "0123456789abcdef0123456789abcdef".into(),
        name: "orders".into(),
        versioned: true,
        ..BucketInfo::default()
    };
    let locked = BucketInfo { object_lock: true, documents: vec![document()], ..info.clone() };
    let backlog = Backlog { versions: 3, bytes: 4096, oldest_pending_since: Some(1_700_000_000_000) };
    vec![
        ("hello", ApiAnswer::Hello { protocol: 1, origin: Origin::new("fra") }),
        ("bucket", ApiAnswer::Bucket(info)),
        ("bucket-with-documents", ApiAnswer::Bucket(locked)),
        ("changes", ApiAnswer::Changes { cursor: cursor(b"there"), bucket: String::new() }),
        ("changes-of", ApiAnswer::Changes { cursor: cursor(b"there"), bucket: "0a".repeat(16) }),
        ("version", ApiAnswer::Version(Some(Box::new(version())))),
        ("bytes", ApiAnswer::Bytes { size_bytes: 1 << 40 }),
        ("applied", ApiAnswer::Applied(Applied::Superseded)),
        ("versions", ApiAnswer::Versions),
        ("cursor", ApiAnswer::Cursor(Some(cursor(b"committed")))),
        ("done", ApiAnswer::Done),
        ("made", ApiAnswer::Made(VersionId::from_bytes([7; 16]))),
        ("backlog", ApiAnswer::Backlog(backlog)),
        ("stretch", ApiAnswer::Stretch { through: Some("a/../b".into()) }),
        ("held", ApiAnswer::Held(vec![0, 3, 9_999])),
        ("forgotten", ApiAnswer::Forgotten(12)),
        (
            "health",
            ApiAnswer::Health(StoreHealth {
                drives: vec![drive(0, None), drive(1, Some("gone".into()))],
                below_target: 3,
                ..StoreHealth::default()
            }),
        ),
        (
            "health-healing",
            ApiAnswer::Health(StoreHealth {
                drives: vec![
                    DriveHealth { healing: Some(Healing::begun(HealingStage::CatchingUp)), ..drive(0, None) },
                    DriveHealth { healing: Some(filled), ..drive(1, Some("it is being filled".into())) },
                ],
                ..StoreHealth::default()
            }),
        ),
        (
            "health-dead",
            ApiAnswer::Health(StoreHealth {
                dead: Some(DeadBytes { in_logs: 1, kept: KeptBytes { for_locks: 2, for_readers: 3 } }),
                ..StoreHealth::default()
            }),
        ),
        (
            "health-clock",
            ApiAnswer::Health(StoreHealth {
                write_quorum: 3,
                clock_doubt: Some("never set".into()),
                ..StoreHealth::default()
            }),
        ),
        (
            "health-certificates",
            ApiAnswer::Health(StoreHealth {
                certificates: vec![ShownCertificate {
                    whose: "the S3 listener's".into(),
                    from_millis: 7,
                    until_millis: u64::MAX,
                }],
                ..StoreHealth::default()
            }),
        ),
        (
            "consumers",
            ApiAnswer::Consumers(vec![
                ConsumerUsage {
                    bucket: "orders".into(),
                    name: "rule/bucket/ams".into(),
                    waits: backlog,
                    moved_millis: 1_700_000_000_000,
                    keeps_versioning: true,
                },
                ConsumerUsage::default(),
            ]),
        ),
        (
            "health-accounts",
            ApiAnswer::Health(StoreHealth {
                accounts_trouble: Some("site.yaml:3: users: is no list".into()),
                ..StoreHealth::default()
            }),
        ),
        (
            "health-events",
            ApiAnswer::Health(StoreHealth {
                event_troubles: vec!["the receiver pipeline refuses events".into()],
                ..StoreHealth::default()
            }),
        ),
        (
            "health-redundancy",
            ApiAnswer::Health(StoreHealth {
                redundancy: Some(storage_object::Redundancy {
                    tolerated_failures: Some(0),
                    parity: 4,
                    lost_versions: 2,
                    damaged_versions: 3,
                    reason: Some("2 versions are lost".into()),
                }),
                ..StoreHealth::default()
            }),
        ),
        (
            "health-redundancy-unknown",
            ApiAnswer::Health(StoreHealth { redundancy: Some(Default::default()), ..StoreHealth::default() }),
        ),
        (
            "health-usage-error",
            ApiAnswer::Health(StoreHealth { usage_error: Some("too few drives".into()), ..StoreHealth::default() }),
        ),
        ("health-pools", ApiAnswer::Health(health_with_pools())),
        (
            "health-pool-configuration",
            ApiAnswer::Health(StoreHealth {
                pool_configuration_error: Some("pool 3 has no drives".into()),
                ..StoreHealth::default()
            }),
        ),
        ("provision", ApiAnswer::Provision(Box::default())),
        ("accounts", ApiAnswer::Accounts(AccountAnswer { key: Some(new_key()), ..AccountAnswer::default() })),
        ("lifecycle", ApiAnswer::Lifecycle(Box::default())),
        ("completeness", ApiAnswer::Completeness(Some((Completeness::Unchecked, Cursor("end".into()))))),
        ("completeness-untracked", ApiAnswer::Completeness(None)),
        ("workers", ApiAnswer::Workers(vec![failing_worker()])),
        (
            "lost-versions",
            ApiAnswer::LostVersions(LostList {
                versions: vec![Default::default()],
                next: Some("position".into()),
                incomplete: None,
            }),
        ),
        ("wanted", ApiAnswer::Wanted(Some(remote_read(Some(8..16))))),
    ]
}

fn health_with_pools() -> StoreHealth {
    let pool = PoolReport {
        id: 2,
        state: PoolState::Draining,
        sets: vec![Default::default()],
        usable_bytes: Some(1 << 40),
        free_bytes: Some(1 << 30),
        drain: Some(Default::default()),
    };
    let pools_problem = Some("pool 1 is missing".into());
    StoreHealth { pools: vec![pool], pools_problem, forecast: Some(Default::default()), ..StoreHealth::default() }
}

fn failing_worker() -> WorkerStatus {
    WorkerStatus {
        name: "heal".into(),
        state: WorkerState::Failing,
        progress: Some("12.5 % copied to drive 2".into()),
        busy_millis: Some(4_000),
        passes: 9,
        last_pass_at: Some(1_700_000_020_000),
        last_success_at: Some(1_700_000_000_000),
        consecutive_failures: 2,
        last_error: Some(WorkerError { message: "drive 1 is offline".into(), at: 1_700_000_020_000 }),
    }
}

fn new_key() -> NewKey {
    NewKey { user: "airflow".into(), access_key: "ISTK1".into(), secret_key: Secret("not-told-again".into()) }
}

fn drive(slot: u32, offline: Option<String>) -> DriveHealth {
    DriveHealth { slot, offline, slow: None, healing: None, free_bytes: 1 << 30, total_bytes: 1 << 40 }
}

fn remote_read(range: Option<Range<u64>>) -> RemoteRead {
    let version = range.as_ref().map(|_| VersionId::from_bytes([7; 16]));
    RemoteRead { number: 7, bucket: "orders".into(), key: "a/../b".into(), version, range }
}

/// Compares with a golden file; `WRITE_GOLDEN=1` writes those that are missing.
fn golden(name: &str, bytes: &[u8]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/api").join(format!("{name}.bin"));
    if !path.exists() && std::env::var_os("WRITE_GOLDEN").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
    }
    let held = std::fs::read(&path).unwrap_or_else(|err| panic!("{}: {err}", path.display()));
    assert_eq!(held, bytes, "{name} is written otherwise than it was: an older end will not read it");
}

#[test]
fn every_request_keeps_its_bytes_and_is_read_back() {
    for call in calls() {
        let operation = call.operation();
        let request = ApiRequest::from(call);
        let bytes = request.to_bytes();
        golden(&format!("ask-{operation}"), &bytes);
        assert_eq!(ApiRequest::from_bytes(operation, &bytes), Ok(Some(request)));
    }
    assert_eq!(ApiRequest::from_bytes("FromTheFuture", &Fields::default().to_bytes()), Ok(None));
}

#[test]
fn every_answer_is_written_as_it_was_and_read_back() {
    for (name, answer) in answers() {
        let reply = ApiReply::from(answer);
        let bytes = reply.to_bytes();
        golden(&format!("answer-{name}"), &bytes);
        assert_eq!(ApiReply::from_bytes(&bytes), Ok(reply));
    }
    let event = FeedEvent { version: version(), pending_since: 1_700_000_000_001, traceparent: Some("00-1".into()) };
    golden("event", &event_to_bytes(&event));
    assert_eq!(event_from_bytes(&event_to_bytes(&event)), Ok(event));
}

#[test]
fn what_readers_want_and_get_is_read_back_in_every_shape() {
    for wanted in [None, Some(remote_read(None)), Some(remote_read(Some(0..0)))] {
        let reply = ApiReply::from(ApiAnswer::Wanted(wanted));
        assert_eq!(ApiReply::from_bytes(&reply.to_bytes()), Ok(reply));
    }
    for found in [RemoteAnswer::Nothing, RemoteAnswer::Incomplete, RemoteAnswer::Bytes] {
        let request = ApiRequest::from(ApiCall::Lend { number: 7, found });
        assert_eq!(ApiRequest::from_bytes("Lend", &request.to_bytes()), Ok(Some(request)));
    }
    let id = VersionId::from_bytes([7; 16]);
    let backwards = ApiCall::ReadRange {
        bucket: "orders".into(),
        key: "k".into(),
        id,
        range: Range { start: 2, end: 1 },
        knows_encryption: false,
    };
    assert!(ApiRequest::from_bytes("ReadRange", &ApiRequest::from(backwards).to_bytes()).is_err());
}

#[test]
fn an_earlier_store_is_not_asked_to_keep_what_must_be_encrypted() {
    let id = VersionId::from_bytes([7; 16]);
    let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("fra"), version_id: id };
    let birth = Birth { encryption: Some(Encryption::by_store()), ..Birth::blank(order, VersionKind::Object) };
    let version = Version { birth: Some(birth), ..Version::blank("k", id) };
    let layout = PieceLayout::new(40 << 20, 8 << 20).unwrap().encrypted(true);
    let piece = PieceRequest::Put { id, layout, number: 3, crc64nvme: 7 };
    let apply = ApiCall::Apply { bucket: "b".into(), version: Box::new(version), has_body: true, traceparent: None };
    let read = ApiCall::ReadVersion { bucket: "b".into(), key: "k".into(), id, knows_encryption: true };
    for (call, name) in [
        (apply, "ApplyEncrypted"),
        (ApiCall::Piece { bucket: "b".into(), request: piece }, "PutEncryptedPiece"),
        (read, "ReadVersion"),
    ] {
        assert_eq!(call.operation(), name, "an earlier store knows Apply and PutPiece, and would keep the bytes plain");
        let request = ApiRequest::from(call);
        assert_eq!(ApiRequest::from_bytes(name, &request.to_bytes()), Ok(Some(request)));
    }
}

#[test]
fn fields_of_a_later_version_are_kept() {
    let mut later = Fields::default();
    later.put(900, &"from a later version".to_owned());
    for call in calls() {
        let operation = call.operation();
        let request = ApiRequest { call, unknown: later.clone() };
        assert_eq!(ApiRequest::from_bytes(operation, &request.to_bytes()), Ok(Some(request)), "{operation}");
    }
    for (name, answer) in answers() {
        let reply = ApiReply { answer, unknown: later.clone() };
        assert_eq!(ApiReply::from_bytes(&reply.to_bytes()), Ok(reply), "{name}");
    }
}

#[test]
fn the_causes_of_errors_have_their_released_messages() {
    for (error, kind, text) in [
        (Error::read_only(2, 3), 6u32, "it is read-only, because a write needs 3 drives and 2 are online"),
        (Error::throttled(), 6, "writes arrive faster than space is freed"),
        (Error::EntityTooLarge, 11, "the object would exceed the maximum size of 5 TiB"),
    ] {
        let mut released = Fields::default();
        released.put(1, &kind);
        released.put(23, &text.to_owned());
        assert_eq!(error_to_bytes(&error), released.to_bytes());
        assert_eq!(format!("{:?}", error_from_bytes(&released.to_bytes())), format!("{error:?}"));
    }
}

#[test]
fn an_error_means_the_same_at_the_other_end() {
    let sent = |error: Error| error_from_bytes(&error_to_bytes(&error));
    for error in [
        Error::NoSuchBucket("b".into()),
        Error::NoSuchKey,
        Error::NoSuchVersion,
        Error::BadDigest("crc64nvme".into()),
        Error::Unavailable("2 of 5".into()),
        Error::Full,
        Error::Conflict("kept".into()),
        Error::Corrupt("blob".into()),
        Error::Expired,
        Error::Invalid("no".into()),
        Error::BucketExists,
    ] {
        let text = format!("{error:?}");
        assert_eq!(format!("{:?}", sent(error)), text);
    }
    assert_matches!(sent(Error::Body(std::io::ErrorKind::UnexpectedEof.into())), Error::Body(_));
    assert_matches!(sent(Error::InvalidPartOrder), Error::Invalid(_));
    let mut newer = Fields::default();
    newer.put(1, &77u32);
    newer.put(23, &"something new".to_owned());
    assert_matches!(error_from_bytes(&newer.to_bytes()), Error::Unavailable(_));
    assert_matches!(error_from_bytes(b"\xff"), Error::Unavailable(_));
}

proptest! {
    #[test]
    fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), which in any::<prop::sample::Index>()) {
        let operation = which.get(&calls()).operation();
        let _ = ApiRequest::from_bytes(operation, &bytes);
        let _ = ApiReply::from_bytes(&bytes);
        let _ = event_from_bytes(&bytes);
        let _ = error_from_bytes(&bytes);
    }
}
