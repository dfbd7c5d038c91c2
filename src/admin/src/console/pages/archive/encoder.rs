//! Encodes an uncompressed ZIP archive in chunks, with names that are safe to extract. Pure.
use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::io::{self, Write};
use std::sync::Arc;
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

/// Stands for an empty part of a path, which a key can have and a file name cannot.
const EMPTY_SEGMENT: &str = "%2F";

/// A streaming ZIP encoder. Each method returns the next bytes of the archive. Only [`Encoder::finish`] returns its directory.
pub struct Encoder {
    writer: ZipWriter<StreamWriter<Output>>,
    output: Output,
}

impl Default for Encoder {
    fn default() -> Encoder {
        let output = Output::default();
        Encoder { writer: ZipWriter::new_stream(output.clone()), output }
    }
}

impl Encoder {
    /// Begins an entry. An empty object whose name ends with a slash becomes a directory.
    pub fn begin(&mut self, name: &str, size_bytes: u64, modified: Option<Timestamp>) -> anyhow::Result<Bytes> {
        let options = SimpleFileOptions::default()
            .compression_method(CompressionMethod::Stored)
            .large_file(size_bytes >= u64::from(u32::MAX))
            .last_modified_time(modified.and_then(dos_time).unwrap_or_default());
        if !name.ends_with('/') {
            self.writer.start_file(name, options)?;
        } else if size_bytes == 0 {
            self.writer.add_directory(name, options)?;
        } else {
            self.writer.start_file(format!("{name}{EMPTY_SEGMENT}"), options)?;
        }
        Ok(self.output.take())
    }

    pub fn data(&mut self, data: &[u8]) -> anyhow::Result<Bytes> {
        self.writer.write_all(data)?;
        Ok(self.output.take())
    }

    pub fn finish(self) -> anyhow::Result<Bytes> {
        self.writer.finish()?;
        Ok(self.output.take())
    }
}

/// The bytes that have not been sent yet. They are shared, because the writer has no safe way to borrow its output.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Output {
    fn take(&self) -> Bytes {
        std::mem::take(&mut *self.0.lock()).into()
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn dos_time(timestamp: Timestamp) -> Option<DateTime> {
    let time = jiff::tz::Offset::UTC.to_datetime(timestamp);
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(i8::unsigned_abs);
    DateTime::from_date_and_time(time.year().unsigned_abs(), month, day, hour, minute, second).ok()
}

/// Percent-encodes control characters, and the parts of a path that could lead out of the directory of the extraction.
pub fn entry_name(path: &str) -> String {
    let mut name = String::with_capacity(path.len());
    for segment in path.split_inclusive('/') {
        if segment == "/" {
            name += EMPTY_SEGMENT;
        }
        // Windows ignores spaces at the end of a name.
        let is_dots = segment.trim_matches(['.', ' ', '/']).is_empty();
        for (index, c) in segment.char_indices() {
            if c.is_ascii_control() || c == '\\' || (c == '.' && is_dots) || (c == ':' && index == 1) {
                name += &format!("%{:02X}", u32::from(c));
            } else {
                name.push(c);
            }
        }
    }
    name
}
