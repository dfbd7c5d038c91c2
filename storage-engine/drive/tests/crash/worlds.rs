//! Explores every interleaving of a few writes, shard deletions, a checkpoint and compaction steps, on the real drive
//! code.
//!
//! After each step, the drive must match a reference drive that never frees anything. It must also match after a power
//! loss at that step, whether it recovers from its checkpoint or from its log alone.
use super::*;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use storage_drive::compaction::Compaction;

const KEY: &str = "k";

/// What the writer does.
#[derive(Clone)]
enum Write {
    Ask(&'static str, DriveOp),
    /// Forgets this version, which was deleted a millisecond after its birth.
    Forget(u64),
}

struct World {
    writes: Vec<Write>,
    segment_bytes: u64,
    compactions: usize,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Move {
    Write,
    FreeShards,
    Checkpoint,
    /// The first step of the compaction of this segment.
    Compact(u64),
    /// Its next step.
    GoOn,
}

/// A drive after some moves.
struct Play {
    drive: MemoryDrive,
    writes: usize,
    compactions: usize,
    /// With its segment, and how many steps it has taken.
    compaction: Option<(Compaction, u64, usize)>,
    has_checkpoint: bool,
}

type Held = (Vec<(String, KeyView)>, Vec<(String, VersionId)>);

impl World {
    fn open(&self, disk: MemoryDisk, table: SimulatedTable) -> Result<MemoryDrive, OpenError> {
        MemoryDrive::open_on(disk, SharedByDrives { segment_bytes: self.segment_bytes, ..Default::default() }, table)
    }

    async fn play(&self, moves: &[Move]) -> Play {
        let (disk, id) = (MemoryDisk::default(), Uuid::from_u128(1));
        Superblock::new(id, id, id, 0, 8, 4).store(&disk).unwrap();
        let drive = self.open(disk, SimulatedTable::OnDisk).unwrap();
        let mut play = Play { drive, writes: 0, compactions: 0, compaction: None, has_checkpoint: false };
        for next in moves {
            play.make(*next, self).await;
        }
        play
    }

    /// How many different states it has, or the moves to one that is wrong.
    async fn explore(&self) -> Result<usize, String> {
        let mut expected = Vec::new();
        for writes in 0..=self.writes.len() {
            expected.push(held(&self.play(&vec![Move::Write; writes]).await.drive).await?);
        }
        let (mut seen, mut open) = (HashSet::new(), vec![Vec::new()]);
        while let Some(moves) = open.pop() {
            let play = self.play(&moves).await;
            if seen.insert(play.fingerprint()) {
                self.check(&play, &expected).await.map_err(|what| format!("{what} after {moves:?}"))?;
                open.extend(play.moves(self).await.into_iter().map(|next| [&moves[..], &[next]].concat()));
            }
        }
        Ok(seen.len())
    }

    async fn check(&self, play: &Play, expected: &[Held]) -> Result<(), String> {
        if held(&play.drive).await? != expected[play.writes] {
            return Err("the drive holds something else".into());
        }
        // A flag is answered before it is synced.
        let is_flag = matches!(
            self.writes[..play.writes].last(),
            Some(Write::Ask(_, DriveOp::Ack { .. } | DriveOp::Settle { .. }))
        );
        let allowed = &expected[play.writes - usize::from(is_flag)..=play.writes];
        for table in [SimulatedTable::OnDisk, SimulatedTable::InMemory] {
            let again = self.open(play.drive.disk().power_cut(Loss::All), table).map_err(|error| error.reason())?;
            if !allowed.contains(&held(&again).await?) {
                return Err(format!("a start with its index {table:?} finds something else"));
            }
        }
        Ok(())
    }
}

impl Play {
    async fn moves(&self, world: &World) -> Vec<Move> {
        let mut moves = Vec::new();
        moves.extend((self.writes < world.writes.len()).then_some(Move::Write));
        moves.extend((!self.dropped().await.is_empty()).then_some(Move::FreeShards));
        moves.extend((!self.has_checkpoint).then_some(Move::Checkpoint));
        if self.compaction.is_some() {
            moves.push(Move::GoOn);
        } else if self.compactions < world.compactions {
            moves.extend((1..20).filter(|segment| self.drive.compaction(*segment).is_some()).map(Move::Compact));
        }
        moves
    }

    async fn dropped(&self) -> Vec<DroppedBlob> {
        let head = *self.drive.head().borrow();
        self.drive.dropped_blobs(0, head, 9).await.unwrap()
    }

    async fn make(&mut self, next: Move, world: &World) {
        let drive = &self.drive;
        match next {
            Move::Write => {
                match world.writes[self.writes].clone() {
                    Write::Ask(key, op) => assert_eq!(ask(drive, key, op).await.unwrap(), DriveVerdict::Ok),
                    Write::Forget(n) => {
                        drive.raise_floor(at(n + 1)).await.unwrap();
                        let deleted = DeletedVersion { bucket: BUCKET, key: KEY.into(), id: id(n.into()) };
                        assert_eq!(drive.forget(at(n + 1), vec![deleted]).await.unwrap(), 1);
                    }
                }
                self.writes += 1;
            }
            Move::FreeShards => drive.free_blobs(self.dropped().await).await.unwrap(),
            Move::Checkpoint => {
                drive.checkpoint();
                self.has_checkpoint = true;
            }
            Move::Compact(segment) => {
                self.compactions += 1;
                self.compaction = drive.compaction(segment).unwrap().step().await.unwrap().map(|c| (c, segment, 1));
            }
            Move::GoOn => {
                let (compaction, segment, steps) = self.compaction.take().unwrap();
                self.compaction = compaction.step().await.unwrap().map(|c| (c, segment, steps + 1));
            }
        }
    }

    /// Equal for two plays from which the same can follow.
    fn fingerprint(&self) -> u64 {
        let (mut hasher, disk) = (DefaultHasher::new(), self.drive.disk());
        let compaction = self.compaction.as_ref().map(|(_, segment, steps)| (segment, steps));
        (self.writes, self.compactions, compaction, self.has_checkpoint, *self.drive.head().borrow()).hash(&mut hasher);
        (self.drive.rows(), self.drive.saved()).hash(&mut hasher);
        for file in disk.list("log").unwrap() {
            (disk.read_at(&format!("log/{file}"), 0, usize::MAX).unwrap(), file).hash(&mut hasher);
        }
        hasher.finish()
    }
}

/// Keys and feed of a drive, or what is wrong with a shard that one of its versions needs.
async fn held(drive: &MemoryDrive) -> Result<Held, String> {
    let keys = all(drive).await;
    for (_, view) in &keys {
        for blob in view.records.iter().filter(|record| !view.tombstoned(record.id())).flat_map(|record| &record.blobs)
        {
            match drive.read_shard(blob.id, 0..10).await {
                Ok(bytes) if bytes == vec![blob.id.as_u128() as u8; 10] => {}
                read => return Err(format!("shard {} reads {read:?}", blob.id)),
            }
        }
    }
    let feed = drive.tail(BUCKET, 0, 9).await.unwrap();
    Ok((keys, feed.iter().map(|change| (change.record.key().to_owned(), change.record.id())).collect()))
}

/// A version is written, deleted and forgotten. Each entry has a segment of its own, or all share one.
fn deletion(segment_bytes: u64, compactions: usize) -> World {
    let ask = |op| Write::Ask(KEY, op);
    let other = Write::Ask("other", put("other", 9, 3_000));
    World {
        writes: vec![ask(put(KEY, 1, 10)), ask(purge(KEY, 1, 2)), Write::Forget(1), other],
        segment_bytes,
        compactions,
    }
}

/// A null version is overwritten.
fn overwrite() -> World {
    let write = |n| {
        let DriveOp::Accept { mut record, shards } = put(KEY, n, 10) else { panic!("a put is an accept") };
        let version = &mut record.to_mut().version;
        (version.id, version.birth.as_mut().unwrap().order.version_id) = (VersionId::NULL, VersionId::NULL);
        [DriveOp::Accept { record, shards }, DriveOp::Ack { version: VersionId::NULL, ballot: at(n) }]
    };
    let writes = [1, 2].into_iter().flat_map(write).map(|op| Write::Ask(KEY, op)).collect();
    World { writes, segment_bytes: 1, compactions: 2 }
}

#[tokio::test]
#[ignore = "release: an exhaustive search"]
async fn nothing_is_lost_and_nothing_returns_in_any_order() {
    for world in [deletion(1, 2), deletion(2 << 10, 2), overwrite()] {
        let states = world.explore().await.unwrap();
        println!("{states} states");
        assert!(states > 50);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn bugs_planted_in_compaction_are_found() {
    let bugs = [
        (Planted::NothingRestated, overwrite()),
        (Planted::ShardsNotMoved, overwrite()),
        (Planted::ForgottenReturns, deletion(1, 1)),
        (Planted::NoCheckpoint, deletion(2 << 10, 1)),
    ];
    for (bug, world) in bugs {
        plant(Some(bug));
        assert!(world.explore().await.is_err(), "{bug:?}");
    }
    plant(None);
}
