//! Encodes and decodes private API requests.
use super::{ApiCall, ApiRequest, PROTOCOL_VERSION, documents, drill, row, tag};
use crate::{DrillRequest, PieceRequest, RemoteAnswer};
use minicbor::{Decode, Encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::Range;
use storage_core::feed::{Cursor, Interest};
use storage_model::version::{Hlc, Origin, Version, VersionId};
use storage_model::wire::{self, Fields};
use storage_object::{BucketDocument, Completeness};

/// Names, encodes and decodes the variants of [`ApiCall`], given the [`Codec`] of each argument.
macro_rules! calls {
    ($($name:ident $({ $($argument:ident: $codec:expr),* })?,)*) => {
        impl ApiCall {
            /// Returns the operation's name, which is the last part of the URL path and a label in the metrics.
            pub fn operation(&self) -> &'static str {
                match self {
                    ApiCall::Hello => "Hello",
                    ApiCall::Piece { request, .. } => request.operation(),
                    // An earlier release would store the bytes unencrypted, so it must get an operation name that it refuses.
                    ApiCall::Apply { version, .. } if is_encrypted(version) => "ApplyEncrypted",
                    $(ApiCall::$name { .. } => stringify!($name),)*
                }
            }
        }

        impl ApiRequest {
            /// Encodes the request's fields. The operation name is sent separately, in the URL path.
            pub fn to_bytes(&self) -> Vec<u8> {
                let mut f = self.unknown.clone();
                match &self.call {
                    ApiCall::Hello => f.put(tag::PROTOCOL, &PROTOCOL_VERSION),
                    ApiCall::Piece { bucket, request } => {
                        f.put(tag::BUCKET, bucket);
                        request.put(&mut f);
                    }
                    $(ApiCall::$name $({ $($argument),* })? => { $($(($codec.put)(&mut f, $argument);)*)? })*
                }
                f.to_bytes()
            }

            /// Decodes a request for `operation`. Returns `None` if the operation is unknown.
            ///
            /// # Errors
            /// [`wire::Error`] if the fields are invalid for the operation.
            pub fn from_bytes(operation: &str, bytes: &[u8]) -> Result<Option<Self>, wire::Error> {
                let mut f = Fields::parse(bytes)?;
                let operation = if operation == "ApplyEncrypted" { "Apply" } else { operation };
                let call = match operation {
                    "Hello" => f.take::<u32>(tag::PROTOCOL).map(|_| ApiCall::Hello)?,
                    $(stringify!($name) => ApiCall::$name $({ $($argument: ($codec.take)(&mut f)?),* })?,)*
                    other => match PieceRequest::take(other, &mut f)? {
                        Some(request) => ApiCall::Piece { bucket: f.need(tag::BUCKET)?, request },
                        None => return Ok(None),
                    },
                };
                Ok(Some(ApiRequest { call, unknown: f }))
            }
        }
    };
}

calls! {
    Health,
    Bucket { bucket: BUCKET },
    Changes { bucket: BUCKET, cursor: OPTIONAL_CURSOR, limit: LIMIT },
    Head { bucket: BUCKET },
    Stat { bucket: BUCKET, key: KEY, id: ID },
    ReadVersion { bucket: BUCKET, key: KEY, id: ID, knows_encryption: ENCRYPTED },
    ReadRange { bucket: BUCKET, key: KEY, id: ID, range: RANGE, knows_encryption: ENCRYPTED },
    Apply { bucket: BUCKET, version: VERSION, has_body: HAS_BODY, traceparent: TRACEPARENT },
    VersionsOf { bucket: BUCKET, key: KEY, since: BORN_SINCE },
    VersionsAfter { bucket: BUCKET, after: AFTER_VERSION, limit: LIMIT },
    Stretch { bucket: BUCKET, prefix: PREFIX, after: AFTER_KEY, limit: LIMIT },
    Register { bucket: BUCKET, consumer: CONSUMER, keeps_versioning: KEEPS_VERSIONING },
    Commit { bucket: BUCKET, consumer: CONSUMER, cursor: CURSOR, floor: FLOOR },
    CommitProgress { bucket: BUCKET, consumer: CONSUMER, place: CURSOR_AND_FLOOR, progress: json() },
    SetDestinations { destinations: json() },
    Deregister { bucket: BUCKET, consumer: CONSUMER },
    Consumers,
    Backlog { bucket: BUCKET, cursor: OPTIONAL_CURSOR, interest: INTEREST },
    JoinDocument { bucket: BUCKET, document: DOCUMENT },
    Scratch { bucket: BUCKET, request: DRILL },
    Wanted { buckets: BUCKETS, is_incomplete: INCOMPLETE, wait_millis: WAIT_MILLIS },
    Provision { request: json() },
    Accounts { request: json() },
    Lifecycle { question: json() },
    Pools { request: json() },
    Lend { number: QUESTION, found: REMOTE_ANSWER },
    Migration { bucket: BUCKET, request: json() },
    Coordinate { request: json() },
    Migrations,
    NextCommand { replicator: TEXT },
    CommandReply { id: TEXT, status: STATUS },
    Workers,
    Completeness { result: COMPLETENESS },
    LostVersions { after: AFTER_KEY },
    RestoreData { bucket: BUCKET, key: KEY, id: ID },
}

fn is_encrypted(version: &Version) -> bool {
    version.birth.as_ref().is_some_and(|birth| birth.encryption.is_some())
}

/// How one argument is stored in the fields of a request.
struct Codec<T> {
    put: fn(&mut Fields, &T),
    take: fn(&mut Fields) -> Result<T, wire::Error>,
}

const fn required<const TAG: u32, T: Encode<()> + for<'b> Decode<'b, ()>>() -> Codec<T> {
    Codec { put: |f, value| f.put(TAG, value), take: |f| f.need(TAG) }
}

const fn optional<const TAG: u32>() -> Codec<Option<String>> {
    Codec { put: |f, text| f.put_some(TAG, text), take: |f| f.take(TAG) }
}

/// A boolean that is left out if it is false.
const fn flag<const TAG: u32>() -> Codec<bool> {
    Codec { put: |f, is_set| f.put_some(TAG, &is_set.then_some(true)), take: |f| Ok(f.take(TAG)?.unwrap_or_default()) }
}

const fn required_cursor<const TAG: u32>() -> Codec<Cursor> {
    Codec { put: |f, cursor| tag::put_cursor(f, TAG, Some(cursor)), take: |f| tag::need_cursor(f, TAG) }
}

fn json<T: Serialize + DeserializeOwned>() -> Codec<T> {
    Codec { put: tag::put_json, take: tag::take_json }
}

const BUCKET: Codec<String> = required::<{ tag::BUCKET }, _>();
const BUCKETS: Codec<Vec<String>> = required::<{ tag::BUCKETS }, _>();
const CONSUMER: Codec<String> = required::<{ tag::CONSUMER }, _>();
const HAS_BODY: Codec<bool> = required::<{ tag::HAS_BODY }, _>();
const KEEPS_VERSIONING: Codec<bool> = required::<{ tag::KEEPS_VERSIONING }, _>();
const KEY: Codec<String> = required::<{ tag::KEY }, _>();
const LIMIT: Codec<u32> = required::<{ tag::LIMIT }, _>();
const PREFIX: Codec<String> = required::<{ tag::PREFIX }, _>();
const QUESTION: Codec<u64> = required::<{ tag::QUESTION }, _>();
const STATUS: Codec<u16> = required::<{ tag::STATUS }, _>();
const TEXT: Codec<String> = required::<{ tag::TEXT }, _>();
const WAIT_MILLIS: Codec<u64> = required::<{ tag::WAIT_MILLIS }, _>();
const AFTER_KEY: Codec<Option<String>> = optional::<{ tag::KEY }>();
const TRACEPARENT: Codec<Option<String>> = optional::<{ tag::TRACEPARENT }>();
const ENCRYPTED: Codec<bool> = flag::<{ tag::ENCRYPTED }>();
const INCOMPLETE: Codec<bool> = flag::<{ tag::INCOMPLETE }>();
const CURSOR: Codec<Cursor> = required_cursor::<{ tag::CURSOR }>();
const FLOOR: Codec<Cursor> = required_cursor::<{ tag::FLOOR }>();

const ID: Codec<VersionId> = Codec { put: |f, id| f.put_bytes(tag::VERSION_ID, id.as_bytes()), take: tag::need_id };
const DRILL: Codec<DrillRequest> = Codec { put: |f, request| drill::put(request, f), take: drill::take };
const REMOTE_ANSWER: Codec<RemoteAnswer> = Codec { put: |f, answer| answer.put(f), take: RemoteAnswer::take };
const RANGE: Codec<Range<u64>> =
    Codec { put: tag::put_range, take: |f| tag::take_range(f)?.ok_or(wire::Error::Missing(tag::START)) };
const COMPLETENESS: Codec<Option<(Completeness, Cursor)>> =
    Codec { put: |f, result| tag::put_completeness(f, result.as_ref()), take: tag::take_completeness };
const OPTIONAL_CURSOR: Codec<Option<Cursor>> = Codec {
    put: |f, cursor| tag::put_cursor(f, tag::CURSOR, cursor.as_ref()),
    take: |f| tag::take_cursor(f, tag::CURSOR),
};
const CURSOR_AND_FLOOR: Codec<Option<(Cursor, Cursor)>> = Codec {
    put: |f, place| {
        tag::put_cursor(f, tag::CURSOR, place.as_ref().map(|(cursor, _)| cursor));
        tag::put_cursor(f, tag::FLOOR, place.as_ref().map(|(_, floor)| floor));
    },
    take: |f| Ok(tag::take_cursor(f, tag::CURSOR)?.zip(tag::take_cursor(f, tag::FLOOR)?)),
};
const VERSION: Codec<Box<Version>> = Codec {
    put: |f, version| f.put_bytes(tag::VERSION, &version.to_bytes()),
    take: |f| tag::take_version(f)?.map(Box::new).ok_or(wire::Error::Missing(tag::VERSION)),
};
const BORN_SINCE: Codec<Option<Hlc>> = Codec {
    put: |f, since| f.put_some(tag::BORN_SINCE, &since.map(Hlc::bits)),
    take: |f| Ok(f.take(tag::BORN_SINCE)?.map(Hlc::from_bits)),
};
const AFTER_VERSION: Codec<Option<(String, VersionId)>> = Codec {
    put: |f, after| {
        if let Some((key, id)) = after {
            f.put(tag::KEY, key);
            f.put_bytes(tag::VERSION_ID, id.as_bytes());
        }
    },
    take: |f| f.take::<String>(tag::KEY)?.map(|key| tag::need_id(f).map(|id| (key, id))).transpose(),
};
const DOCUMENT: Codec<BucketDocument> = Codec {
    put: |f, document| f.put(tag::DOCUMENTS, &vec![row(document)]),
    take: |f| documents(f.need(tag::DOCUMENTS)?).pop().ok_or(wire::Error::Missing(tag::DOCUMENTS)),
};
const INTEREST: Codec<Interest> = Codec {
    put: |f, interest| {
        f.put(tag::PREFIX, &interest.prefix);
        f.put_some(tag::MADE_AT, &interest.made_at.as_ref().map(Origin::as_str));
        f.put_some(tag::NOT_ONLY_AT, &interest.not_only_at.as_ref().map(Origin::as_str));
    },
    take: |f| {
        Ok(Interest {
            prefix: f.need(tag::PREFIX)?,
            made_at: f.take::<String>(tag::MADE_AT)?.map(|site| Origin::new(&site)),
            not_only_at: f.take::<String>(tag::NOT_ONLY_AT)?.map(|site| Origin::new(&site)),
        })
    },
};
