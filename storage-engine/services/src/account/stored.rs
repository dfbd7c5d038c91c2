//! Stores the managed accounts in system objects. `storage-engine/README.md` describes the formats.
//!
//! A few accounts are one document, which earlier releases can read. More are a log of changed entries. Its head holds the
//! latest changes and lists immutable pages with the earlier ones. Either way, one compare-and-set commits a change.
//!
//! The head is encrypted if the store has master keys. It holds the key of each page, so no page depends on a master key.
use super::blocking;
use super::entry::{Entry, Id, to_json};
use super::ledger::Slot;
use super::managed::{ACCOUNTS_BYTES_MAX, ManagedAccounts};
use super::table::{Draft, Table};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_core::seal::block::{DataKey, RANDOM_BYTES};
use storage_drive::entropy;
use storage_model::record::{ACCOUNT_PAGES as PAGES, ACCOUNTS as HEAD};
use storage_model::version::Order;
use storage_object::system::document::{DocumentContent, RACES_MAX, is_race};
use storage_object::system::secret::{decrypt, fields_of, text_of};
use storage_object::{Error, Objects};

/// The field of a page's system object.
const DATA: &str = "data";
/// The field of a document that has the ledger. Earlier releases preserve it.
const LEDGER: &str = "ledger";
/// The size at which a document becomes a log.
const DOCUMENT_BYTES_MAX: usize = 32 << 10;
/// The size of the changes in the head at which they move to a page.
const RECENT_BYTES_MAX: usize = 8 << 10;
const PAGE_BYTES_MAX: usize = 256 << 10;
/// How many pages may follow a snapshot before the log is compacted.
const APPENDED_PAGES_MAX: usize = 64;
/// The first line of a head. An earlier release cannot parse it, so it quotes it in its error and overwrites nothing.
const LOG_FORMAT: &str = "\"account log 1, which needs release 0.2.0 or later\"\n";

/// The accounts as they are on the drives.
#[derive(Clone, Default)]
pub(super) struct Stored {
    pub table: Table,
    /// Identifies this state for compare-and-set.
    order: Option<Order>,
    /// The size of the document or the head.
    size_bytes: usize,
    head: Option<Head>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Head {
    /// The number of commits so far, which also identifies the pages that each commit wrote.
    generation: u64,
    pages: Vec<Page>,
    /// How many of the first pages are the snapshot.
    snapshot_pages: usize,
    /// The newest changes of the log, which have not been moved to a page yet.
    recent: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Page {
    name: String,
    data_key: String,
}

impl Stored {
    /// Reads the accounts. Returns `None` if they are still those in `known`.
    pub async fn read(objects: &Objects, known: Option<&Stored>) -> Result<Option<Stored>, Error> {
        for _ in 0..RACES_MAX {
            let held = objects.system.document(HEAD).await?;
            let order = held.as_ref().map(|held| held.order.clone());
            if known.is_some_and(|known| known.order == order) {
                return Ok(None);
            }
            let Some(held) = held else { return Ok(Some(Stored::default())) };
            let text = text_of(objects.keys(), HEAD, &held.content.fields)?;
            let size_bytes = text.len();
            let Some(head) = text.strip_prefix(LOG_FORMAT) else {
                let table = parse_document(&text).map_err(corrupt)?;
                return Ok(Some(Stored { table, order, size_bytes, head: None }));
            };
            let head: Head = serde_json::from_str(head).map_err(corrupt)?;
            if let Some(table) = head.replay(objects).await? {
                return Ok(Some(Stored { table, order, size_bytes, head: Some(head) }));
            }
        }
        Err(corrupt("a page is missing"))
    }

    /// Durably stores a draft of these accounts. Returns `None` if they were changed concurrently.
    ///
    /// # Errors
    /// After [`Error::Unavailable`] the change may still take effect.
    pub async fn write(&self, objects: &Objects, draft: &Draft) -> Result<Option<Stored>, Error> {
        let (text, head) = match self.as_document(&draft.table) {
            Some(text) => (text, None),
            None => {
                let head = self.head.clone().unwrap_or_default().append(objects, draft).await?;
                (format!("{LOG_FORMAT}{}", to_json(&head)), Some(head))
            }
        };
        let size_bytes = text.len();
        let content = DocumentContent { fields: fields_of(objects.keys(), HEAD, text)?, ..DocumentContent::default() };
        match objects.system.swap_document(HEAD, self.order.as_ref(), Some(&content)).await {
            Ok(order) => Ok(Some(Stored { table: draft.table.clone(), order: Some(order), size_bytes, head })),
            Err(error) if is_race(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Encodes `table` as one document, unless it needs the log. A larger document of an earlier release stays one while
    /// that release could have written it, so that an upgrade alone never prevents a rollback.
    fn as_document(&self, table: &Table) -> Option<String> {
        if self.head.is_some() {
            return None;
        }
        let limit = if self.size_bytes > DOCUMENT_BYTES_MAX { ACCOUNTS_BYTES_MAX } else { DOCUMENT_BYTES_MAX };
        if table.ledger.size_bytes > limit {
            return None;
        }
        let mut accounts = table.whole();
        if !table.ledger.is_empty() {
            accounts.unknown.insert(LEDGER.into(), serde_json::json!(Vec::from_iter(table.ledger.iter())));
        }
        Some(to_json(&accounts)).filter(|text| text.len() <= limit.max(self.size_bytes))
    }

    /// Whether earlier releases can read and change these accounts.
    pub fn is_document(&self) -> bool {
        self.head.is_none()
    }

    /// Returns a name that changes with each compaction.
    pub fn snapshot(&self) -> Option<&str> {
        Some(&self.head.as_ref()?.pages.first()?.name)
    }

    /// Deletes the pages of earlier snapshots and of failed writes. Those of a later generation may still be committed.
    pub async fn delete_unused_pages(&self, objects: &Objects) -> Result<(), Error> {
        let Some(head) = &self.head else { return Ok(()) };
        let used: BTreeSet<&String> = head.pages.iter().map(|page| &page.name).collect();
        let later = page_prefix(head.generation + 1);
        for page in objects.system.documents(PAGES).await? {
            if page.key < later && !used.contains(&page.key) {
                objects.system.delete_document(&page).await?;
            }
        }
        Ok(())
    }
}

impl Head {
    /// Reads the log. Returns `None` if a page is gone, as happens when another node compacts the log meanwhile.
    async fn replay(&self, objects: &Objects) -> Result<Option<Table>, Error> {
        let mut log = Vec::new();
        for page in &self.pages {
            let Some(held) = objects.system.document(&page.name).await? else { return Ok(None) };
            log.extend(page.open(&held.content).ok_or_else(|| corrupt(format!("cannot decrypt {}", page.name)))?);
        }
        log.extend(self.recent.as_bytes());
        let mut table = Table::default();
        for change in serde_json::Deserializer::from_slice(&log).into_iter() {
            let (id, entry): (Id, Option<Entry>) = change.map_err(corrupt)?;
            match entry {
                Some(Entry::Shared(slot)) => table.ledger.set(id, *slot),
                entry => table.set(id, entry),
            }
        }
        Ok(Some(table))
    }

    /// Returns the next head, after writing the pages that it needs.
    async fn append(mut self, objects: &Objects, draft: &Draft) -> Result<Head, Error> {
        self.generation += 1;
        self.recent.extend(draft.changed.iter().map(|id| to_json(&(id, draft.table.get(id)))));
        let ledger = &draft.table.ledger;
        blocking::run(draft.changed_slots.len(), || {
            self.recent.extend(draft.changed_slots.iter().filter_map(|id| Some(log_slot(id, ledger.get(id)?))));
        });
        let new_pages =
            if self.recent.len() > RECENT_BYTES_MAX { self.recent.len().div_ceil(PAGE_BYTES_MAX) } else { 0 };
        if self.pages.is_empty() || self.pages.len() + new_pages > self.snapshot_pages + APPENDED_PAGES_MAX {
            self.recent = draft.table.iter().map(|entry| to_json(&entry)).collect();
            blocking::run(ledger.len(), || self.recent.extend(ledger.iter().map(|(id, slot)| log_slot(id, slot))));
            self.pages.clear();
            self.snapshot_pages = self.recent.len().div_ceil(PAGE_BYTES_MAX);
        } else if new_pages == 0 {
            return Ok(self);
        }
        for bytes in std::mem::take(&mut self.recent).as_bytes().chunks(PAGE_BYTES_MAX) {
            self.pages.push(Page::write(objects, self.generation, bytes).await?);
        }
        Ok(self)
    }
}

impl Page {
    async fn write(objects: &Objects, generation: u64, bytes: &[u8]) -> Result<Page, Error> {
        let name = page_prefix(generation) + &hex::encode(entropy::secret::<8>());
        let random: [u8; RANDOM_BYTES] = entropy::secret();
        let data = BASE64_STANDARD.encode(DataKey::new(random).seal(0, bytes));
        let content = DocumentContent { fields: [(DATA.to_owned(), data)].into(), ..DocumentContent::default() };
        objects.system.put_document(&name, &content).await?;
        Ok(Page { name, data_key: BASE64_STANDARD.encode(random) })
    }

    fn open(&self, content: &DocumentContent) -> Option<Vec<u8>> {
        let data_key = DataKey::new(BASE64_STANDARD.decode(&self.data_key).ok()?.try_into().ok()?);
        decrypt(&data_key, &BASE64_STANDARD.decode(content.fields.get(DATA)?).ok()?)
    }
}

fn parse_document(text: &str) -> serde_json::Result<Table> {
    let mut accounts: ManagedAccounts = serde_json::from_str(text)?;
    let slots: Option<Vec<(Id, Slot)>> = serde_json::from_value(accounts.unknown.remove(LEDGER).unwrap_or_default())?;
    let mut table = Table::of(accounts);
    slots.into_iter().flatten().for_each(|(id, slot)| table.ledger.set(id, slot));
    Ok(table)
}

fn log_slot(id: &Id, slot: &Slot) -> String {
    to_json(&(id, Entry::Shared(Box::new(slot.clone()))))
}

fn page_prefix(generation: u64) -> String {
    format!("{PAGES}{generation:016x}-")
}

fn corrupt(why: impl std::fmt::Display) -> Error {
    Error::Corrupt(format!("system object {HEAD} ({why})"))
}
