//! [`OrphanSearch`]: finds the shard files that no record names, because their writers never committed.
//!
//! It looks up each new file, and makes one pass in small steps over the files that were there when the drive was opened.
use super::write::UNCHECKED_MAX;
use super::{ShardFiles, shard_name};
use crate::DriveStartError as Error;
use crate::disk::Disk;
use crate::index::Index;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The old files that one step looks up. Each may cost a hard disk two seeks.
const STEP_FILES: usize = 256;
/// The steps that are made at once for an erasure.
const HURRIED_STEPS: usize = 4;

#[derive(Default)]
pub(crate) struct OrphanSearch {
    /// The directories that the pass has not listed, and the files that it has listed but not looked up.
    folders: Vec<String>,
    listed: Vec<Uuid>,
    /// The files that no record named when they were last looked up.
    unnamed: BTreeSet<Uuid>,
}

impl OrphanSearch {
    /// Makes the first step and deletes what it finds, so the drive must not have writers yet. `turn` selects the first
    /// directory, so that frequent restarts do not always search the same ones.
    pub(crate) fn start(disk: &dyn Disk, index: &Index, turn: u64) -> Result<OrphanSearch, Error> {
        let mut folders = all_folders(disk)?;
        let first = turn as usize % folders.len().max(1);
        folders.rotate_left(first);
        let mut search = OrphanSearch { folders, ..OrphanSearch::default() };
        for blob in search.next_files(disk)? {
            if !index.names_file(blob)? {
                disk.remove(&shard_name(blob))?;
            }
        }
        Ok(search)
    }

    /// Makes a step, and returns the known files in one directory that still no record names.
    pub(crate) fn step(&mut self, files: &ShardFiles, index: &Index, folder: u8) -> Result<Vec<Uuid>, Error> {
        let is_in_folder = |blob: &Uuid| blob.as_bytes()[15] == folder;
        let mut blobs = self.next_files(&*files.disk)?;
        let new = std::mem::take(&mut *files.state.unchecked_shards.lock());
        if new.len() >= UNCHECKED_MAX {
            self.folders = all_folders(&*files.disk)?;
        }
        blobs.extend(new);
        blobs.extend(self.unnamed.iter().copied().filter(is_in_folder));
        // Listed first, so that an error loses none of them.
        self.unnamed.extend(&blobs);
        for blob in blobs {
            if index.names_file(blob)? || files.disk.len(&shard_name(blob))?.is_none() {
                self.unnamed.remove(&blob);
            }
        }
        Ok(self.unnamed.iter().copied().filter(is_in_folder).collect())
    }

    /// Makes a few steps, and returns whether the pass has ended.
    pub(crate) fn hurry(&mut self, files: &ShardFiles, index: &Index) -> Result<bool, Error> {
        for _ in 0..HURRIED_STEPS {
            self.step(files, index, 0)?;
        }
        Ok(self.folders.is_empty() && self.listed.is_empty())
    }

    fn next_files(&mut self, disk: &dyn Disk) -> Result<Vec<Uuid>, Error> {
        while self.listed.len() < STEP_FILES
            && let Some(folder) = self.folders.pop()
        {
            let files = disk.list(&format!("data/{folder}"))?;
            self.listed.extend(files.iter().filter_map(|file| Uuid::try_parse(file.strip_suffix(".shard")?).ok()));
        }
        Ok(self.listed.split_off(self.listed.len().saturating_sub(STEP_FILES)))
    }
}

fn all_folders(disk: &dyn Disk) -> Result<Vec<String>, Error> {
    let mut folders = disk.list("data")?;
    folders.retain(|name| u8::from_str_radix(name, 16).is_ok());
    Ok(folders)
}
