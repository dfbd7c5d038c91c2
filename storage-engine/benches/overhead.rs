//! Measures the disk space used per object for several object sizes, with eight drives (4+4).
//!
//! Run `cargo bench -p storage-engine --bench overhead -- [--dir DIR]`. Each size gets a separate store, whose disk
//! usage is divided by the number of objects. Results are printed, not asserted.
use futures::{StreamExt, stream};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_drive::interface::DriveMaintenance;
use storage_drive::{Drive, OpenedStore, open_slots};
use storage_model::version::Origin;
use storage_object::{NewObject, Objects, Versioning};

const DRIVES: usize = 8;
/// Sizes, and how many objects of each: so many that what every store has anyway does not count.
const SIZES: [(usize, usize); 6] =
    [(0, 60_000), (1 << 10, 60_000), (16 << 10, 20_000), (256 << 10, 2_000), (4 << 20, 150), (64 << 20, 10)];
const AT_ONCE: usize = 64;

fn taken(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).expect("read a folder").map(|entry| entry.expect("read an entry").path());
    entries
        .map(|path| match path.is_dir() {
            true => taken(&path),
            false => path.metadata().expect("read a file").blocks() * 512,
        })
        .sum()
}

async fn measure(dir: &Path, size: usize, objects: usize) {
    let root = tempfile::tempdir_in(dir).expect("make a directory for the drives");
    let dirs: Vec<PathBuf> = (0..DRIVES).map(|n| root.path().join(n.to_string())).collect();
    let OpenedStore { slots, parity } = open_slots(&dirs, None, false).expect("open new drives");
    let drives: Vec<_> = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
    let store = Objects::new(drives, parity, Arc::new(SystemClock), Origin::new("bench"));
    store.buckets.create_bucket("bench", Versioning::Enabled).await.expect("eight drives answer");
    let written = stream::iter(0..objects).map(async |n| {
        let body = stream::iter([Ok(vec![n as u8; size].into())]).boxed();
        store
            .operations
            .put("bench", &format!("folder/object-{n:06}"), NewObject::default(), body)
            .await
            .expect("eight drives answer");
    });
    written.buffer_unordered(AT_ONCE).collect::<Vec<_>>().await;
    for slot in &slots {
        slot.close().await;
    }
    let each = taken(root.path()) as f64 / objects as f64;
    println!("{size:>9} bytes: {each:>11.0} on disk, {:>8.0} beside twice its bytes", each - 2.0 * size as f64);
}

#[tokio::main]
async fn main() {
    let mut args = std::env::args().skip(1).filter(|arg| arg != "--bench");
    let dir = match args.next().as_deref() {
        None => env!("CARGO_TARGET_TMPDIR").into(),
        Some("--dir") => args.next().expect("--dir needs a value"),
        Some(other) => panic!("unknown argument {other}; known: --dir DIR"),
    };
    for (size, objects) in SIZES {
        measure(Path::new(&dir), size, objects).await;
    }
}
