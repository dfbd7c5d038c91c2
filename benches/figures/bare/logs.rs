//! Small-object storage for the baseline server. To model 4+4 erasure coding, each of eight logs receives a quarter of
//! the bytes, a write waits for five syncs, and a read uses four logs. Concurrent writes share a sync.
use bytes::Bytes;
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use storage_engine::drive::disk::{Directory, Disk};

const LOGS: usize = 8;
const DATA_LOGS: usize = 4;
const WRITE_QUORUM: usize = 5;
/// A log grows in steps of this size, as that of a drive does.
const RESERVE_BYTES: u64 = 1 << 20;

pub struct Logs(Vec<(Arc<Log>, Sender<Append>)>);

struct Log {
    disk: Directory,
    file: String,
    /// Offset and length of the piece of each object.
    places: Mutex<HashMap<Arc<str>, (u64, usize)>>,
}

struct Append {
    object: Arc<str>,
    piece: Bytes,
    synced: Sender<()>,
}

impl Logs {
    /// In the working directory, each with a thread.
    pub fn start() -> Logs {
        let start = |number| {
            let (disk, file) = (Directory::new(Path::new(".")), format!("{number}.log"));
            let (log, (sender, appends)) = (Arc::new(Log { disk, file, places: Mutex::default() }), channel());
            let writer = log.clone();
            std::thread::spawn(move || writer.write(&appends));
            (log, sender)
        };
        Logs((0..LOGS).map(start).collect())
    }

    /// The length of `bytes` is a multiple of four.
    pub fn put(&self, object: &str, bytes: Bytes) -> io::Result<()> {
        let (object, len, (synced, syncs)) = (Arc::<str>::from(object), bytes.len() / DATA_LOGS, channel());
        for (number, (_, appends)) in self.0.iter().enumerate() {
            let piece = bytes.slice(number % DATA_LOGS * len..).split_to(len);
            appends.send(Append { object: object.clone(), piece, synced: synced.clone() }).map_err(io::Error::other)?;
        }
        drop(synced);
        syncs.iter().nth(WRITE_QUORUM - 1).ok_or_else(|| io::Error::other("too few logs took it"))
    }

    /// `None`: it is not in the logs.
    pub fn get(&self, object: &str) -> Option<Vec<u8>> {
        let piece = |(log, _): &(Arc<Log>, _)| {
            let (offset, len) = *log.places.lock().expect("no panic while held").get(object)?;
            log.disk.read_at(&log.file, offset, len).ok()
        };
        // Every piece stands in two logs, but both may be among the three that lag behind.
        loop {
            let quarter = |number: usize| piece(&self.0[number]).or_else(|| piece(&self.0[DATA_LOGS + number]));
            let found: Vec<_> = (0..DATA_LOGS).filter_map(quarter).collect();
            match found.len() {
                0 => return None,
                DATA_LOGS => return Some(found.concat()),
                _ => std::thread::yield_now(),
            }
        }
    }
}

impl Log {
    fn write(&self, appends: &Receiver<Append>) -> io::Result<()> {
        let (mut end, mut reserved) = (0, 0);
        while let Ok(first) = appends.recv() {
            let (batch, start): (Vec<Append>, _) = ([first].into_iter().chain(appends.try_iter()).collect(), end);
            let (mut bytes, mut places) = (Vec::new(), Vec::new());
            for Append { object, piece, .. } in &batch {
                places.push((object.clone(), (end, piece.len())));
                bytes.extend_from_slice(piece);
                end += piece.len() as u64;
            }
            if end > reserved {
                reserved = end.next_multiple_of(RESERVE_BYTES);
                self.disk.reserve(&self.file, end..reserved)?;
            }
            self.disk.write_at(&self.file, start, &bytes)?;
            self.places.lock().expect("no panic while held").extend(places);
            self.disk.sync(&self.file)?;
            // After five syncs nobody waits any more.
            batch.iter().for_each(|append| _ = append.synced.send(()));
        }
        Ok(())
    }
}
