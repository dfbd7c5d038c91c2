//! The names and order of audit log files.
use crate::text::date;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// The audit log file that is currently being written.
pub struct AuditFile {
    pub name: FileName,
    pub file: File,
    pub size_bytes: u64,
    pub begun_millis: u64,
}

/// The name of an audit log file: `audit-<time>.jsonl`, or `audit-<time>-<n>.jsonl` for further files in the same second.
/// Names compare in chronological order. The default sorts before all others.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName {
    time: String,
    number: u32,
}

impl AuditFile {
    /// Creates a file whose name sorts after all existing ones, even if the clock was set back. Never appends to an existing file.
    pub fn begin(folder: &Path, now_millis: u64) -> io::Result<AuditFile> {
        let time = date(now_millis).strftime("%Y%m%dT%H%M%S").to_string();
        let newest = files(folder)?.pop();
        let mut name = FileName { time, number: 0 }.max(newest.map(FileName::next).unwrap_or_default());
        loop {
            match OpenOptions::new().append(true).create_new(true).open(name.within(folder)) {
                Err(err) if err.kind() == io::ErrorKind::AlreadyExists => name = name.next(),
                opened => return Ok(AuditFile { name, file: opened?, size_bytes: 0, begun_millis: now_millis }),
            }
        }
    }
}

impl FileName {
    /// Parses a file name. Returns `None` if it is not that of an audit file.
    pub fn read(text: &str) -> Option<FileName> {
        let name = text.strip_prefix("audit-")?.strip_suffix(".jsonl")?;
        let (time, number) = name.split_once('-').unwrap_or((name, "0"));
        let is_time = !time.is_empty() && time.bytes().all(|b| b.is_ascii_alphanumeric());
        Some(FileName { time: is_time.then_some(time)?.into(), number: number.parse().ok()? })
    }

    fn next(self) -> FileName {
        FileName { number: self.number + 1, ..self }
    }

    pub fn within(&self, folder: &Path) -> PathBuf {
        folder.join(self.to_string())
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.number {
            0 => write!(f, "audit-{}.jsonl", self.time),
            n => write!(f, "audit-{}-{n}.jsonl", self.time),
        }
    }
}

/// All files of the log in this directory, oldest first.
pub fn files(folder: &Path) -> io::Result<Vec<FileName>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        files.extend(entry?.file_name().to_str().and_then(FileName::read));
    }
    files.sort();
    Ok(files)
}
