//! Encodes and decodes private API requests.
use super::{ApiCall, ApiRequest, PROTOCOL_VERSION, documents, row, tag};
use crate::{PieceRequest, RemoteAnswer};
use storage_core::feed::Interest;
use storage_model::version::{Hlc, Origin};
use storage_model::wire::{self, Fields};

impl ApiRequest {
    /// Encodes the request's fields. The operation name is sent separately, in the URL path.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut f = self.unknown.clone();
        match &self.call {
            ApiCall::Hello => f.put(tag::PROTOCOL, &PROTOCOL_VERSION),
            ApiCall::Health | ApiCall::Consumers | ApiCall::Workers => {}
            ApiCall::Bucket { bucket } | ApiCall::Head { bucket } => f.put(tag::BUCKET, bucket),
            ApiCall::Changes { bucket, cursor, limit } => {
                f.put(tag::BUCKET, bucket);
                tag::put_cursor(&mut f, tag::CURSOR, cursor.as_ref());
                f.put(tag::LIMIT, limit);
            }
            ApiCall::LostVersions { after } => f.put_some(tag::KEY, after),
            ApiCall::Stat { bucket, key, id } | ApiCall::RestoreData { bucket, key, id } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::KEY, key);
                f.put_bytes(tag::VERSION_ID, id.as_bytes());
            }
            ApiCall::ReadVersion { bucket, key, id, knows_encryption } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::KEY, key);
                f.put_bytes(tag::VERSION_ID, id.as_bytes());
                f.put_some(tag::ENCRYPTED, &knows_encryption.then_some(true));
            }
            ApiCall::Apply { bucket, version, has_body, traceparent } => {
                f.put(tag::BUCKET, bucket);
                f.put_bytes(tag::VERSION, &version.to_bytes());
                f.put(tag::HAS_BODY, has_body);
                f.put_some(tag::TRACEPARENT, traceparent);
            }
            ApiCall::VersionsOf { bucket, key, since } => {
                f.put_some(tag::BORN_SINCE, &since.map(Hlc::bits));
                f.put(tag::BUCKET, bucket);
                f.put(tag::KEY, key);
            }
            ApiCall::VersionsAfter { bucket, after, limit } => {
                f.put(tag::BUCKET, bucket);
                if let Some((key, id)) = after {
                    f.put(tag::KEY, key);
                    f.put_bytes(tag::VERSION_ID, id.as_bytes());
                }
                f.put(tag::LIMIT, limit);
            }
            ApiCall::Stretch { bucket, prefix, after, limit } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::PREFIX, prefix);
                f.put_some(tag::KEY, after);
                f.put(tag::LIMIT, limit);
            }
            ApiCall::Register { bucket, consumer, keeps_versioning } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::CONSUMER, consumer);
                f.put(tag::KEEPS_VERSIONING, keeps_versioning);
            }
            ApiCall::Commit { bucket, consumer, cursor, floor } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::CONSUMER, consumer);
                tag::put_cursor(&mut f, tag::CURSOR, Some(cursor));
                tag::put_cursor(&mut f, tag::FLOOR, Some(floor));
            }
            ApiCall::CommitProgress { bucket, consumer, place, progress } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::CONSUMER, consumer);
                tag::put_cursor(&mut f, tag::CURSOR, place.as_ref().map(|(cursor, _)| cursor));
                tag::put_cursor(&mut f, tag::FLOOR, place.as_ref().map(|(_, floor)| floor));
                tag::put_json(&mut f, progress);
            }
            ApiCall::SetDestinations { destinations } => tag::put_json(&mut f, destinations),
            ApiCall::Deregister { bucket, consumer } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::CONSUMER, consumer);
            }
            ApiCall::Backlog { bucket, cursor, interest } => {
                f.put(tag::BUCKET, bucket);
                tag::put_cursor(&mut f, tag::CURSOR, cursor.as_ref());
                f.put(tag::PREFIX, &interest.prefix);
                let name = |site: &Option<Origin>| site.as_ref().map(|site| site.as_str().to_owned());
                f.put_some(tag::MADE_AT, &name(&interest.made_at));
                f.put_some(tag::NOT_ONLY_AT, &name(&interest.not_only_at));
            }
            ApiCall::JoinDocument { bucket, document } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::DOCUMENTS, &vec![row(document)]);
            }
            ApiCall::Scratch { bucket, request } => {
                f.put(tag::BUCKET, bucket);
                super::drill::put(request, &mut f);
            }
            ApiCall::ReadRange { bucket, key, id, range, knows_encryption } => {
                f.put(tag::BUCKET, bucket);
                f.put(tag::KEY, key);
                f.put_bytes(tag::VERSION_ID, id.as_bytes());
                tag::put_range(&mut f, range);
                f.put_some(tag::ENCRYPTED, &knows_encryption.then_some(true));
            }
            ApiCall::Piece { bucket, request } => {
                f.put(tag::BUCKET, bucket);
                request.put(&mut f);
            }
            ApiCall::Wanted { buckets, is_incomplete, wait_millis } => {
                f.put(tag::BUCKETS, buckets);
                f.put(tag::WAIT_MILLIS, wait_millis);
                f.put_some(tag::INCOMPLETE, &is_incomplete.then_some(true));
            }
            ApiCall::Completeness { result } => tag::put_completeness(&mut f, result.as_ref()),
            ApiCall::Migration { bucket, request } => {
                f.put(tag::BUCKET, bucket);
                tag::put_json(&mut f, request);
            }
            ApiCall::Coordinate { request } => tag::put_json(&mut f, request),
            ApiCall::Migrations => {}
            ApiCall::NextCommand { replicator } => f.put(tag::TEXT, replicator),
            ApiCall::CommandReply { id, status } => {
                f.put(tag::TEXT, id);
                f.put(tag::STATUS, status);
            }
            ApiCall::Provision { request } => tag::put_json(&mut f, request),
            ApiCall::Accounts { request } => tag::put_json(&mut f, request),
            ApiCall::Pools { request } => tag::put_json(&mut f, request),
            ApiCall::Lifecycle { question } => tag::put_json(&mut f, question),
            ApiCall::Lend { number, found } => {
                f.put(tag::QUESTION, number);
                found.put(&mut f);
            }
        }
        f.to_bytes()
    }

    /// Decodes a request for `operation`. Returns `None` if the operation is unknown.
    ///
    /// # Errors
    /// [`wire::Error`] if the fields are invalid for the operation.
    pub fn from_bytes(operation: &str, bytes: &[u8]) -> Result<Option<Self>, wire::Error> {
        let mut f = Fields::parse(bytes)?;
        let call = match operation {
            "Hello" => {
                let _: Option<u32> = f.take(tag::PROTOCOL)?;
                ApiCall::Hello
            }
            "Health" => ApiCall::Health,
            "Bucket" => ApiCall::Bucket { bucket: f.need(tag::BUCKET)? },
            "Changes" => ApiCall::Changes {
                bucket: f.need(tag::BUCKET)?,
                cursor: tag::take_cursor(&mut f, tag::CURSOR)?,
                limit: f.need(tag::LIMIT)?,
            },
            "Head" => ApiCall::Head { bucket: f.need(tag::BUCKET)? },
            "Stat" => ApiCall::Stat { bucket: f.need(tag::BUCKET)?, key: f.need(tag::KEY)?, id: tag::need_id(&mut f)? },
            "ReadVersion" => ApiCall::ReadVersion {
                bucket: f.need(tag::BUCKET)?,
                key: f.need(tag::KEY)?,
                id: tag::need_id(&mut f)?,
                knows_encryption: f.take(tag::ENCRYPTED)?.unwrap_or_default(),
            },
            "Apply" | "ApplyEncrypted" => ApiCall::Apply {
                bucket: f.need(tag::BUCKET)?,
                version: Box::new(tag::take_version(&mut f)?.ok_or(wire::Error::Missing(tag::VERSION))?),
                has_body: f.need(tag::HAS_BODY)?,
                traceparent: f.take(tag::TRACEPARENT)?,
            },
            "VersionsOf" => ApiCall::VersionsOf {
                bucket: f.need(tag::BUCKET)?,
                key: f.need(tag::KEY)?,
                since: f.take(tag::BORN_SINCE)?.map(Hlc::from_bits),
            },
            "VersionsAfter" => ApiCall::VersionsAfter {
                bucket: f.need(tag::BUCKET)?,
                after: match f.take(tag::KEY)? {
                    Some(key) => Some((key, tag::need_id(&mut f)?)),
                    None => None,
                },
                limit: f.need(tag::LIMIT)?,
            },
            "Stretch" => ApiCall::Stretch {
                bucket: f.need(tag::BUCKET)?,
                prefix: f.need(tag::PREFIX)?,
                after: f.take(tag::KEY)?,
                limit: f.need(tag::LIMIT)?,
            },
            "Register" => ApiCall::Register {
                bucket: f.need(tag::BUCKET)?,
                consumer: f.need(tag::CONSUMER)?,
                keeps_versioning: f.need(tag::KEEPS_VERSIONING)?,
            },
            "Commit" => ApiCall::Commit {
                bucket: f.need(tag::BUCKET)?,
                consumer: f.need(tag::CONSUMER)?,
                cursor: tag::need_cursor(&mut f, tag::CURSOR)?,
                floor: tag::need_cursor(&mut f, tag::FLOOR)?,
            },
            "CommitProgress" => ApiCall::CommitProgress {
                bucket: f.need(tag::BUCKET)?,
                consumer: f.need(tag::CONSUMER)?,
                place: tag::take_cursor(&mut f, tag::CURSOR)?.zip(tag::take_cursor(&mut f, tag::FLOOR)?),
                progress: tag::take_json(&mut f)?,
            },
            "SetDestinations" => ApiCall::SetDestinations { destinations: tag::take_json(&mut f)? },
            "Deregister" => ApiCall::Deregister { bucket: f.need(tag::BUCKET)?, consumer: f.need(tag::CONSUMER)? },
            "Consumers" => ApiCall::Consumers,
            "Completeness" => ApiCall::Completeness { result: tag::take_completeness(&mut f)? },
            "Workers" => ApiCall::Workers,
            "LostVersions" => ApiCall::LostVersions { after: f.take(tag::KEY)? },
            "RestoreData" => {
                ApiCall::RestoreData { bucket: f.need(tag::BUCKET)?, key: f.need(tag::KEY)?, id: tag::need_id(&mut f)? }
            }
            "Backlog" => ApiCall::Backlog {
                bucket: f.need(tag::BUCKET)?,
                cursor: tag::take_cursor(&mut f, tag::CURSOR)?,
                interest: Interest {
                    prefix: f.need(tag::PREFIX)?,
                    made_at: f.take::<String>(tag::MADE_AT)?.map(|site| Origin::new(&site)),
                    not_only_at: f.take::<String>(tag::NOT_ONLY_AT)?.map(|site| Origin::new(&site)),
                },
            },
            "JoinDocument" => ApiCall::JoinDocument {
                bucket: f.need(tag::BUCKET)?,
                document: documents(f.need(tag::DOCUMENTS)?).pop().ok_or(wire::Error::Missing(tag::DOCUMENTS))?,
            },
            "Scratch" => ApiCall::Scratch { bucket: f.need(tag::BUCKET)?, request: super::drill::take(&mut f)? },
            "ReadRange" => ApiCall::ReadRange {
                bucket: f.need(tag::BUCKET)?,
                key: f.need(tag::KEY)?,
                id: tag::need_id(&mut f)?,
                range: tag::take_range(&mut f)?.ok_or(wire::Error::Missing(tag::START))?,
                knows_encryption: f.take(tag::ENCRYPTED)?.unwrap_or_default(),
            },
            "Wanted" => ApiCall::Wanted {
                buckets: f.need(tag::BUCKETS)?,
                is_incomplete: f.take(tag::INCOMPLETE)?.unwrap_or_default(),
                wait_millis: f.need(tag::WAIT_MILLIS)?,
            },
            "Migration" => ApiCall::Migration { bucket: f.need(tag::BUCKET)?, request: tag::take_json(&mut f)? },
            "Coordinate" => ApiCall::Coordinate { request: tag::take_json(&mut f)? },
            "Migrations" => ApiCall::Migrations,
            "NextCommand" => ApiCall::NextCommand { replicator: f.need(tag::TEXT)? },
            "CommandReply" => ApiCall::CommandReply { id: f.need(tag::TEXT)?, status: f.need(tag::STATUS)? },
            "Provision" => ApiCall::Provision { request: tag::take_json(&mut f)? },
            "Accounts" => ApiCall::Accounts { request: tag::take_json(&mut f)? },
            "Pools" => ApiCall::Pools { request: tag::take_json(&mut f)? },
            "Lifecycle" => ApiCall::Lifecycle { question: tag::take_json(&mut f)? },
            "Lend" => ApiCall::Lend { number: f.need(tag::QUESTION)?, found: RemoteAnswer::take(&mut f)? },
            other => match PieceRequest::take(other, &mut f)? {
                Some(request) => ApiCall::Piece { bucket: f.need(tag::BUCKET)?, request },
                None => return Ok(None),
            },
        };
        Ok(Some(ApiRequest { call, unknown: f }))
    }
}
