//! Encodes and decodes private API replies, and the change feed events that follow them.
use super::{ApiAnswer, ApiReply, documents, row, tag};
use crate::{BucketInfo, DeadBytes, DriveHealth, RemoteRead, ShownCertificate, StoreHealth};
use storage_core::feed::{Backlog, FeedEvent};
use storage_core::metrics::kept::KeptBytes;
use storage_drive::{Healing, HealingStage};
use storage_model::version::Origin;
use storage_model::wire::{self, Fields};
use storage_object::{Applied, BucketUsage, ConsumerUsage, Quota, Redundancy};

/// A drive's health on the wire: its slot, the reason for being offline, and its free and total bytes.
type DriveRow = (u32, Option<String>, u64, u64);
/// A drive's healing on the wire: its slot, the name of the stage, the progress in thousandths, and the seconds left.
type HealingRow = (u32, String, u32, Option<u64>);
/// The unreclaimed space on the wire: dead bytes in logs, bytes kept for Object Lock, and bytes kept for readers.
type DeadRow = (u64, u64, u64);
/// The redundancy on the wire: tolerated drive failures, parity, lost versions, damaged versions and the reason.
type RedundancyRow = (Option<u32>, u32, u64, u64, Option<String>);
/// A certificate on the wire: its owner, and the start and end of its validity.
type CertificateRow = (String, u64, u64);
/// A bucket's usage on the wire: its name, objects and bytes, and its quotas for bytes and for objects.
type UsageRow = (String, u64, u64, Option<u64>, Option<u64>);

/// A change feed consumer on the wire: its bucket and name, the versions and bytes in its backlog, since when they have waited,
/// when it last advanced, and whether it keeps versioning enabled.
type ConsumerRow = (String, String, u64, u64, Option<u64>, u64, bool);

impl ApiReply {
    /// Encodes the reply.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut f = self.unknown.clone();
        let kind: u32 = match &self.answer {
            ApiAnswer::Hello { protocol, origin } => {
                f.put(tag::PROTOCOL, protocol);
                f.put(tag::ORIGIN, &origin.as_str().to_owned());
                1
            }
            ApiAnswer::Bucket(info) => {
                f.put(tag::BUCKET_ID, &info.id);
                f.put(tag::BUCKET, &info.name);
                f.put(tag::VERSIONED, &info.versioned);
                f.put_some(tag::OBJECT_LOCK, &info.object_lock.then_some(true));
                put_list(&mut f, tag::DOCUMENTS, info.documents.iter().map(row));
                2
            }
            ApiAnswer::Changes { cursor, bucket } => {
                tag::put_cursor(&mut f, tag::CURSOR, Some(cursor));
                if !bucket.is_empty() {
                    f.put(tag::BUCKET_ID, bucket);
                }
                3
            }
            ApiAnswer::Version(version) => {
                if let Some(version) = version {
                    f.put_bytes(tag::VERSION, &version.to_bytes());
                }
                4
            }
            ApiAnswer::Bytes { size_bytes } => {
                f.put(tag::SIZE_BYTES, size_bytes);
                5
            }
            ApiAnswer::Applied(applied) => {
                f.put(tag::APPLIED, &applied_number(*applied));
                6
            }
            ApiAnswer::Versions => 7,
            ApiAnswer::Cursor(cursor) => {
                tag::put_cursor(&mut f, tag::CURSOR, cursor.as_ref());
                8
            }
            ApiAnswer::Done => 9,
            ApiAnswer::Backlog(backlog) => {
                f.put(tag::VERSIONS, &backlog.versions);
                f.put(tag::BYTES, &backlog.bytes);
                f.put_some(tag::PENDING_SINCE, &backlog.oldest_pending_since);
                10
            }
            ApiAnswer::Stretch { through } => {
                f.put_some(tag::KEY, through);
                11
            }
            ApiAnswer::Made(id) => {
                f.put_bytes(tag::VERSION_ID, id.as_bytes());
                12
            }
            ApiAnswer::Held(pieces) => {
                f.put(tag::PIECES, pieces);
                13
            }
            ApiAnswer::Forgotten(count) => {
                f.put(tag::VERSIONS, count);
                14
            }
            ApiAnswer::Wanted(question) => {
                if let Some(question) = question {
                    question.put(&mut f);
                }
                15
            }
            ApiAnswer::Health(health) => {
                put_health(&mut f, health);
                16
            }
            ApiAnswer::Consumers(consumers) => {
                f.put(tag::CONSUMERS, &consumers.iter().map(consumer_row).collect::<Vec<_>>());
                17
            }
            ApiAnswer::Provision(answer) => json_reply(&mut f, 30, answer),
            ApiAnswer::Accounts(answer) => json_reply(&mut f, 20, answer),
            ApiAnswer::Pools(list) => json_reply(&mut f, 37, list),
            ApiAnswer::Lifecycle(answer) => json_reply(&mut f, 21, answer),
            ApiAnswer::Workers(workers) => json_reply(&mut f, 31, workers),
            ApiAnswer::LostVersions(list) => json_reply(&mut f, 32, list),
            ApiAnswer::Command(command) => json_reply(&mut f, 36, command),
            ApiAnswer::Coordinated(reply) => json_reply(&mut f, 35, reply),
            ApiAnswer::Migrations(states) => json_reply(&mut f, 34, states),
            ApiAnswer::Completeness(state) => {
                tag::put_completeness(&mut f, state.as_ref());
                33
            }
        };
        f.put(tag::KIND, &kind);
        f.to_bytes()
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// [`wire::Error`] if the reply is malformed or its type is unknown.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let mut f = Fields::parse(bytes)?;
        let answer = match f.need::<u32>(tag::KIND)? {
            1 => ApiAnswer::Hello {
                protocol: f.need(tag::PROTOCOL)?,
                origin: Origin::new(&f.need::<String>(tag::ORIGIN)?),
            },
            2 => ApiAnswer::Bucket(BucketInfo {
                id: f.need(tag::BUCKET_ID)?,
                name: f.need(tag::BUCKET)?,
                versioned: f.need(tag::VERSIONED)?,
                object_lock: f.take(tag::OBJECT_LOCK)?.unwrap_or_default(),
                documents: documents(f.take(tag::DOCUMENTS)?.unwrap_or_default()),
            }),
            3 => ApiAnswer::Changes {
                cursor: tag::need_cursor(&mut f, tag::CURSOR)?,
                bucket: f.take(tag::BUCKET_ID)?.unwrap_or_default(),
            },
            4 => ApiAnswer::Version(tag::take_version(&mut f)?.map(Box::new)),
            5 => ApiAnswer::Bytes { size_bytes: f.need(tag::SIZE_BYTES)? },
            6 => ApiAnswer::Applied(decode_applied(f.need(tag::APPLIED)?)?),
            7 => ApiAnswer::Versions,
            8 => ApiAnswer::Cursor(tag::take_cursor(&mut f, tag::CURSOR)?),
            9 => ApiAnswer::Done,
            10 => ApiAnswer::Backlog(Backlog {
                versions: f.need(tag::VERSIONS)?,
                bytes: f.need(tag::BYTES)?,
                oldest_pending_since: f.take(tag::PENDING_SINCE)?,
            }),
            11 => ApiAnswer::Stretch { through: f.take(tag::KEY)? },
            12 => ApiAnswer::Made(tag::need_id(&mut f)?),
            13 => ApiAnswer::Held(f.need(tag::PIECES)?),
            14 => ApiAnswer::Forgotten(f.need(tag::VERSIONS)?),
            15 => ApiAnswer::Wanted(RemoteRead::take(&mut f)?),
            16 => ApiAnswer::Health(take_health(&mut f)?),
            17 => {
                let rows: Vec<ConsumerRow> = f.need(tag::CONSUMERS)?;
                ApiAnswer::Consumers(rows.into_iter().map(consumer).collect())
            }
            30 => ApiAnswer::Provision(Box::new(tag::take_json(&mut f)?)),
            20 => ApiAnswer::Accounts(tag::take_json(&mut f)?),
            21 => ApiAnswer::Lifecycle(Box::new(tag::take_json(&mut f)?)),
            31 => ApiAnswer::Workers(tag::take_json(&mut f)?),
            32 => ApiAnswer::LostVersions(tag::take_json(&mut f)?),
            37 => ApiAnswer::Pools(Box::new(tag::take_json(&mut f)?)),
            36 => ApiAnswer::Command(tag::take_json(&mut f)?),
            35 => ApiAnswer::Coordinated(tag::take_json(&mut f)?),
            34 => ApiAnswer::Migrations(tag::take_json(&mut f)?),
            33 => ApiAnswer::Completeness(tag::take_completeness(&mut f)?),
            other => return Err(wire::Error::Malformed(format!("unknown private API reply type {other}"))),
        };
        Ok(ApiReply { answer, unknown: f })
    }
}

/// Stores an answer that consists of JSON, and returns its reply type, `kind`.
fn json_reply(f: &mut Fields, kind: u32, answer: &impl serde::Serialize) -> u32 {
    tag::put_json(f, answer);
    kind
}

/// Stores a list, unless it is empty.
fn put_list<T: minicbor::Encode<()>>(f: &mut Fields, number: u32, items: impl IntoIterator<Item = T>) {
    let items = Vec::from_iter(items);
    f.put_some(number, &(!items.is_empty()).then_some(items));
}

fn put_health(f: &mut Fields, health: &StoreHealth) {
    let row = |d: &DriveHealth| (d.slot, d.offline.clone(), d.free_bytes, d.total_bytes);
    f.put(tag::DRIVES, &health.drives.iter().map(row).collect::<Vec<DriveRow>>());
    let row = |d: &DriveHealth| d.healing.map(|h| (d.slot, h.stage.name().to_owned(), h.permille, h.seconds_left));
    put_list::<HealingRow>(f, tag::HEALING, health.drives.iter().filter_map(row));
    put_list(f, tag::SLOW_DRIVES, health.drives.iter().filter_map(|d| Some((d.slot, d.slow.clone()?))));
    let row = |c: &ShownCertificate| (c.whose.clone(), c.from_millis, c.until_millis);
    put_list::<CertificateRow>(f, tag::CERTIFICATES, health.certificates.iter().map(row));
    let row = |b: &BucketUsage| (b.bucket.clone(), b.objects, b.bytes, b.quota.bytes, b.quota.objects);
    put_list::<UsageRow>(f, tag::USAGE, health.buckets.iter().map(row));

    tag::put_some_json(f, tag::CLUSTER, health.cluster.as_ref());
    tag::put_some_json(f, tag::POOLS, (!health.pools.is_empty()).then_some(&health.pools));
    tag::put_some_json(f, tag::FORECAST, health.forecast.as_ref());
    f.put_some(tag::REDUNDANCY, &health.redundancy.as_ref().map(redundancy_row));
    f.put_some::<DeadRow>(tag::DEAD_BYTES, &health.dead.map(|d| (d.in_logs, d.kept.for_locks, d.kept.for_readers)));
    f.put(tag::BELOW_TARGET, &health.below_target);
    f.put_some(tag::WRITE_QUORUM, &Some(health.write_quorum).filter(|n| *n > 0));

    f.put_some(tag::POOLS_PROBLEM, &health.pools_problem);
    f.put_some(tag::POOL_CONFIGURATION_ERROR, &health.pool_configuration_error);
    f.put_some(tag::CLOCK_DOUBT, &health.clock_doubt);
    f.put_some(tag::ACCOUNTS_TROUBLE, &health.accounts_trouble);
    f.put_some(tag::USAGE_ERROR, &health.usage_error);
    put_list(f, tag::KEY_TROUBLES, &health.key_troubles);
    put_list(f, tag::EVENT_TROUBLES, &health.event_troubles);
    put_list(f, tag::TIER_TROUBLES, &health.tier_troubles);
    put_list(f, tag::INVENTORY_TROUBLES, &health.inventory_troubles);
}

fn take_health(f: &mut Fields) -> Result<StoreHealth, wire::Error> {
    let healing: Vec<HealingRow> = f.take(tag::HEALING)?.unwrap_or_default();
    let healing = |slot| {
        let (_, stage, permille, seconds_left) = healing.iter().find(|row| row.0 == slot)?;
        // A later version may know more stages.
        let stage = HealingStage::by_name(stage).unwrap_or_default();
        Some(Healing { stage, permille: *permille, seconds_left: *seconds_left })
    };
    let slow: Vec<(u32, String)> = f.take(tag::SLOW_DRIVES)?.unwrap_or_default();
    let drive = |(slot, offline, free_bytes, total_bytes): DriveRow| DriveHealth {
        slot,
        slow: slow.iter().find(|row| row.0 == slot).map(|row| row.1.clone()),
        healing: healing(slot),
        offline,
        free_bytes,
        total_bytes,
    };
    let rows: Vec<DriveRow> = f.need(tag::DRIVES)?;
    let drives = rows.into_iter().map(drive).collect();
    let shown: Vec<CertificateRow> = f.take(tag::CERTIFICATES)?.unwrap_or_default();
    let certificate = |(whose, from_millis, until_millis)| ShownCertificate { whose, from_millis, until_millis };
    let certificates = shown.into_iter().map(certificate).collect();
    Ok(StoreHealth {
        drives,
        write_quorum: f.take(tag::WRITE_QUORUM)?.unwrap_or_default(),
        below_target: f.need(tag::BELOW_TARGET)?,
        certificates,
        clock_doubt: f.take(tag::CLOCK_DOUBT)?,
        key_troubles: f.take(tag::KEY_TROUBLES)?.unwrap_or_default(),
        accounts_trouble: f.take(tag::ACCOUNTS_TROUBLE)?,
        event_troubles: f.take(tag::EVENT_TROUBLES)?.unwrap_or_default(),
        tier_troubles: f.take(tag::TIER_TROUBLES)?.unwrap_or_default(),
        inventory_troubles: f.take(tag::INVENTORY_TROUBLES)?.unwrap_or_default(),
        buckets: f.take::<Vec<UsageRow>>(tag::USAGE)?.unwrap_or_default().into_iter().map(decode_usage).collect(),
        cluster: tag::take_some_json(f, tag::CLUSTER)?,
        pools: tag::take_some_json(f, tag::POOLS)?.unwrap_or_default(),
        pools_problem: f.take(tag::POOLS_PROBLEM)?,
        pool_configuration_error: f.take(tag::POOL_CONFIGURATION_ERROR)?,
        forecast: tag::take_some_json(f, tag::FORECAST)?,
        usage_error: f.take(tag::USAGE_ERROR)?,
        redundancy: f.take::<RedundancyRow>(tag::REDUNDANCY)?.map(redundancy),
        dead: f
            .take::<DeadRow>(tag::DEAD_BYTES)?
            .map(|(in_logs, for_locks, for_readers)| DeadBytes { in_logs, kept: KeptBytes { for_locks, for_readers } }),
    })
}

fn decode_usage((bucket, objects, bytes, most_bytes, most_objects): UsageRow) -> BucketUsage {
    BucketUsage { bucket, objects, bytes, quota: Quota { bytes: most_bytes, objects: most_objects } }
}

fn redundancy_row(redundancy: &Redundancy) -> RedundancyRow {
    let Redundancy { tolerated_failures, parity, lost_versions, damaged_versions, reason } = redundancy.clone();
    (tolerated_failures, parity, lost_versions, damaged_versions, reason)
}

fn redundancy((tolerated_failures, parity, lost_versions, damaged_versions, reason): RedundancyRow) -> Redundancy {
    Redundancy { tolerated_failures, parity, lost_versions, damaged_versions, reason }
}

fn consumer_row(usage: &ConsumerUsage) -> ConsumerRow {
    let ConsumerUsage { bucket, name, waits, moved_millis, keeps_versioning } = usage.clone();
    (bucket, name, waits.versions, waits.bytes, waits.oldest_pending_since, moved_millis, keeps_versioning)
}

fn consumer(row: ConsumerRow) -> ConsumerUsage {
    let (bucket, name, versions, bytes, oldest_pending_since, moved_millis, keeps_versioning) = row;
    let waits = Backlog { versions, bytes, oldest_pending_since };
    ConsumerUsage { bucket, name, waits, moved_millis, keeps_versioning }
}

/// Encodes one of the change feed events that follow [`ApiAnswer::Changes`].
pub fn event_to_bytes(event: &FeedEvent) -> Vec<u8> {
    let mut f = Fields::default();
    f.put_bytes(tag::VERSION, &event.version.to_bytes());
    f.put(tag::PENDING_SINCE, &event.pending_since);
    f.put_some(tag::TRACEPARENT, &event.traceparent);
    f.to_bytes()
}

/// Decodes a change feed event, dropping unknown fields.
///
/// # Errors
/// [`wire::Error`] if the bytes are malformed.
pub fn event_from_bytes(bytes: &[u8]) -> Result<FeedEvent, wire::Error> {
    let mut f = Fields::parse(bytes)?;
    let version = tag::take_version(&mut f)?.ok_or(wire::Error::Missing(tag::VERSION))?;
    Ok(FeedEvent { version, pending_since: f.need(tag::PENDING_SINCE)?, traceparent: f.take(tag::TRACEPARENT)? })
}

fn applied_number(applied: Applied) -> u32 {
    match applied {
        Applied::Applied => 1,
        Applied::AlreadyPresent => 2,
        Applied::Superseded => 3,
        Applied::NeedsBody => 4,
    }
}
fn decode_applied(number: u32) -> Result<Applied, wire::Error> {
    match number {
        1 => Ok(Applied::Applied),
        2 => Ok(Applied::AlreadyPresent),
        3 => Ok(Applied::Superseded),
        4 => Ok(Applied::NeedsBody),
        other => Err(wire::Error::Malformed(format!("unknown outcome code {other} in a private API reply"))),
    }
}
