//! Small-object storage for the baseline server. To model 4+4 erasure coding, each of eight logs receives a quarter of
//! the bytes, a write waits for five syncs, and a read uses four logs. Concurrent writes share a sync.
use bytes::Bytes;
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use storage_drive::disk::{Directory, Disk};

const LOGS: usize = 8;
const DATA_LOGS: usize = 4;
const WRITE_QUORUM: usize = 5;
/// A log grows in steps of this size, as that of a drive does.
const RESERVE_BYTES: u64 = 1 << 20;
/// A read waits this long for logs that lag behind. After that, their writers must have failed.
const LAG_MAX: Duration = Duration::from_secs(10);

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

    /// Reads an object. Returns `None` if it is not in the logs.
    pub fn get(&self, object: &str) -> io::Result<Option<Vec<u8>>> {
        let place = |number: usize| {
            let log = &*self.0[number].0;
            log.places.lock().expect("no panic while held").get(object).map(|place| (log, *place))
        };
        let started = Instant::now();
        // Every piece is stored in two logs, but both may be among the three that lag behind.
        let places = loop {
            let places: Vec<_> = (0..DATA_LOGS).filter_map(|n| place(n).or_else(|| place(DATA_LOGS + n))).collect();
            match places.len() {
                0 => return Ok(None),
                DATA_LOGS => break places,
                _ if started.elapsed() > LAG_MAX => return Err(io::Error::other("a piece was never written")),
                _ => std::thread::yield_now(),
            }
        };
        let pieces = places.into_iter().map(|(log, (offset, len))| log.disk.read_at(&log.file, offset, len));
        Ok(Some(pieces.collect::<io::Result<Vec<_>>>()?.concat()))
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
