//! [`Ring`]: a ring buffer of lines in system objects. New lines go to its head, which becomes a segment once it is full.
//!
//! Only the worker of the delete log writes, so nothing needs compare-and-set. The storage engine's README has the format.
use crate::Error;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::DocumentContent;
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use futures::future::try_join_all;
use std::io::Read;
use storage_protocol::deletes::{DeleteRecord, Matches};

/// The prefix of all system objects of the delete log.
pub(crate) const PREFIX: &str = "delete-log/";
/// The size at which the head is full, before compression. It holds about 300 records.
pub(super) const SEGMENT_BYTES: usize = 64 << 10;
/// The number of segments, after which the oldest is overwritten. This is part of the format, but tests use a short ring.
pub(super) const SEGMENTS: u64 = if cfg!(test) { 4 } else { 512 };
const READS_AT_ONCE: usize = 16;

const LINES: &str = "lines";
const FIRST: &str = "first";
const NEXT: &str = "next";

pub(super) struct Ring<'a> {
    system: &'a SystemObjects,
    name: &'a str,
}

/// The newest lines, and the numbers of the segments before them.
#[derive(Clone, Default, PartialEq)]
struct Head {
    first: u64,
    next: u64,
    lines: String,
}

fn head_key(name: &str) -> String {
    format!("{PREFIX}head/{name}")
}

/// Returns the names of a page of rings, and where the next page starts.
pub(super) async fn names(system: &SystemObjects, after: Option<&str>) -> Result<(Vec<String>, Option<String>), Error> {
    let prefix = head_key("");
    let (heads, next) = system.documents_page(&prefix, after, READS_AT_ONCE).await?;
    Ok((heads.iter().map(|head| head.key[prefix.len()..].to_owned()).collect(), next))
}

impl<'a> Ring<'a> {
    pub(super) fn new(system: &'a SystemObjects, name: &'a str) -> Self {
        Ring { system, name }
    }

    /// Appends as many of the lines as fill the head, and returns their size.
    pub(super) async fn append(&self, lines: &str) -> Result<usize, Error> {
        let mut head = self.head().await?;
        let mut taken = 0;
        for line in lines.split_inclusive('\n') {
            head.lines.push_str(line);
            taken += line.len();
            if head.lines.len() >= SEGMENT_BYTES {
                break;
            }
        }

        if head.lines.len() >= SEGMENT_BYTES {
            self.write_segment(head.next, &std::mem::take(&mut head.lines)).await?;
            head.next += 1;
            head.first = head.first.max(head.next.saturating_sub(SEGMENTS));
        }
        self.write_head(&head).await?;
        Ok(taken)
    }

    /// Passes the lines to `matches`, the newest first, until that is complete.
    pub(super) async fn search(&self, matches: &mut Matches<'_>) -> Result<(), Error> {
        let head = self.head().await?;
        matches.add(&head.lines);

        let numbers = Vec::from_iter((head.first..head.next).rev());
        for some in numbers.chunks(READS_AT_ONCE) {
            if matches.is_complete() {
                break;
            }
            let reads = Vec::from_iter(some.iter().map(|number| self.segment(*number)));
            for lines in try_join_all(reads).await? {
                matches.add(&lines);
            }
        }
        Ok(())
    }

    /// Removes the records from before a time, and the ring itself once it is empty.
    pub(super) async fn expire(&self, before_millis: u64) -> Result<(), Error> {
        let stored = self.head().await?;
        let mut head = Head { lines: lines_since(&stored.lines, before_millis), ..stored };
        while head.first < head.next {
            let lines = self.segment(head.first).await?;
            let kept = lines_since(&lines, before_millis);
            if !kept.is_empty() {
                if kept.len() < lines.len() {
                    self.write_segment(head.first, &kept).await?;
                }
                break;
            }
            self.system.delete_key(&self.segment_key(head.first)).await?;
            head.first += 1;
        }

        if head.first == head.next && head.lines.is_empty() {
            return self.system.delete_key(&head_key(self.name)).await;
        }
        if head == stored { Ok(()) } else { self.write_head(&head).await }
    }

    fn segment_key(&self, number: u64) -> String {
        format!("{PREFIX}segment/{}/{}", self.name, number % SEGMENTS)
    }

    async fn head(&self) -> Result<Head, Error> {
        let Some(stored) = self.system.document(&head_key(self.name)).await? else { return Ok(Head::default()) };
        let number = |name: &str| stored.content.fields.get(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        Ok(Head { first: number(FIRST), next: number(NEXT), lines: lines_of(&stored.content) })
    }

    async fn segment(&self, number: u64) -> Result<String, Error> {
        let stored = self.system.document(&self.segment_key(number)).await?;
        Ok(stored.map(|stored| lines_of(&stored.content)).unwrap_or_default())
    }

    async fn write_head(&self, head: &Head) -> Result<(), Error> {
        let mut content = content_of(&head.lines);
        content.fields.extend([(FIRST.to_owned(), head.first.to_string()), (NEXT.to_owned(), head.next.to_string())]);
        self.system.put_document(&head_key(self.name), &content).await.map(drop)
    }

    async fn write_segment(&self, number: u64, lines: &str) -> Result<(), Error> {
        self.system.put_document(&self.segment_key(number), &content_of(lines)).await.map(drop)
    }
}

/// Returns the lines whose records are not older than a time.
fn lines_since(lines: &str, millis: u64) -> String {
    let is_kept = |line: &&str| serde_json::from_str::<DeleteRecord>(line).is_ok_and(|it| it.time_millis >= millis);
    lines.split_inclusive('\n').filter(is_kept).collect()
}

fn content_of(lines: &str) -> DocumentContent {
    let mut packed = Vec::new();
    let mut encoder = DeflateEncoder::new(lines.as_bytes(), Compression::new(3));
    encoder.read_to_end(&mut packed).expect("reading from memory cannot fail");
    DocumentContent { fields: [(LINES.to_owned(), BASE64_STANDARD.encode(packed))].into(), ..Default::default() }
}

/// Returns the lines of a system object. One that cannot be decoded has none, so that the ring stays usable.
fn lines_of(content: &DocumentContent) -> String {
    let packed = content.fields.get(LINES).and_then(|text| BASE64_STANDARD.decode(text).ok()).unwrap_or_default();
    std::io::read_to_string(DeflateDecoder::new(packed.as_slice())).unwrap_or_default()
}
