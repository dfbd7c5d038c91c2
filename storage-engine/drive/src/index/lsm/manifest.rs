//! The LSM tree's manifest, which lists the SSTables of each sorted run. The valid manifest with the highest number is
//! the current one.
use super::contents::Place;
use super::run::Run;
use super::sstable::{FOLDER, SsTable, SsTables, checksum};
use crate::index::{Error, home};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use storage_model::wire::plain::{Plain, put_number, put_sized};

/// The magic number of a manifest. An index with a different one is rebuilt.
const MAGIC: &[u8] = b"ISTHMIX1";

pub fn name(number: u64) -> String {
    format!("{FOLDER}/{number:08}.runs")
}

/// Durably writes a manifest that lists `runs`. Their files must already be synced.
pub fn store(files: &SsTables, number: u64, runs: &[Run]) -> io::Result<()> {
    let mut bytes = MAGIC.to_vec();
    for run in runs.iter().filter(|run| !run.files.is_empty()) {
        put_sized(&mut bytes, &run.from);
        put_number(&mut bytes, run.files.len() as u64);
        let numbers = run.files.iter().flat_map(|file| [file.number, file.top.offset.into(), file.top.len.into()]);
        numbers.for_each(|number| put_number(&mut bytes, number));
    }
    bytes.extend(checksum(number, 0, &bytes));
    let written = files.disk.write_at(&name(number), 0, &bytes).and_then(|()| files.disk.sync(&name(number)));
    written.and_then(|()| files.disk.sync_folder(FOLDER)).inspect_err(|_| drop(files.disk.remove(&name(number))))
}

/// Loads the current manifest and deletes all files that it does not list. Returns its number and runs, or zero and no
/// runs for an empty directory.
///
/// # Errors
/// Fails if the directory is not empty but has no valid index.
pub fn load(files: &SsTables) -> Result<(u64, Vec<Run>), Error> {
    let mut left: BTreeSet<String> = files.disk.list(FOLDER)?.iter().map(|file| format!("{FOLDER}/{file}")).collect();
    left.remove(home::OWNER);
    if left.is_empty() {
        return Ok((0, Vec::new()));
    }
    // Another release has kept its index here since, and may have freed log records that this index would have to
    // replay.
    if let Some(foreign) = left.iter().find(|name| !name.ends_with(".rows") && !name.ends_with(".runs")) {
        return Err(Error::Damaged(foreign.clone()));
    }
    let number_of = |name: &String| name[FOLDER.len() + 1..].strip_suffix(".runs")?.parse().ok();
    let numbers: BTreeSet<u64> = left.iter().filter_map(number_of).collect();
    // A power loss may have torn the newest manifest. The files of the previous one then still exist.
    let newest = numbers.into_iter().rev().find_map(|number| Some((number, read(files, number)?)));
    let (number, runs) = newest.ok_or_else(|| Error::Damaged("the manifest".into()))?;
    left.remove(&name(number));
    runs.iter().flat_map(|run| &run.files).for_each(|file| _ = left.remove(&file.name));
    left.iter().try_for_each(|name| files.disk.remove(name))?;
    Ok((number, runs))
}

/// Reads the manifest with this number. Returns `None` if it or one of its SSTables cannot be read.
fn read(files: &SsTables, number: u64) -> Option<Vec<Run>> {
    let len = files.disk.len(&name(number)).ok()??.checked_sub(4)?.try_into().ok()?;
    let bytes = files.read(number, &name(number), Place { offset: 0, len }).ok()?;
    let (mut rest, mut runs) = (Plain(bytes.strip_prefix(MAGIC)?), Vec::new());
    while !rest.0.is_empty() {
        let mut run = Run { from: rest.sized()?.to_vec(), files: Vec::new() };
        for _ in 0..rest.number()? {
            let (file, top) = (rest.number()?, Place { offset: rest.narrow()?, len: rest.narrow()? });
            run.files.push(Arc::new(SsTable::open(files, file, top).ok()?));
        }
        runs.push(run);
    }
    Some(runs)
}
