//! Keeps the journal of the site's replicator in system objects, so that it survives the loss of a node.
//!
//! The store does not interpret the journal. It has one *head*, which only its owner may replace, and immutable *segments*.
//! The head is encrypted if the store has master keys.
use super::encryption::Encryptor;
use super::system::SystemObjects;
use super::system::document::{DocumentContent, SystemDocument, is_race};
use super::system::secret::{fields_of, text_of};
use crate::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use storage_model::record::JOURNAL;
pub use storage_protocol::journal::JournalRequest;
use tokio::time::Instant;

/// The name of the operation in the private API.
pub const OPERATION: &str = "Journal";
/// How long a lease lasts without a renewal.
pub const LEASE: Duration = Duration::from_secs(3);
const OWNER: &str = "owner";
const GENERATION: &str = "generation";
const DATA: &str = "data";
/// A listing reads the data of its segments too.
const LISTED_MAX: usize = 32;

fn head_key() -> String {
    format!("{JOURNAL}head")
}

fn segment_key(name: &str) -> String {
    format!("{JOURNAL}segment/{name}")
}

fn owner_of(head: Option<&SystemDocument>) -> &str {
    head.and_then(|head| head.content.fields.get(OWNER)).map_or("", String::as_str)
}

/// Stores the replicator's journal, and grants the lease on it.
pub struct Journal {
    system: Arc<SystemObjects>,
    encryptor: Arc<Encryptor>,
    /// The holder of the lease and its last renewal, or `None` before the first request. Safety does not depend on it.
    lease: Mutex<Option<(String, Instant)>>,
}

impl Journal {
    pub(crate) fn new(system: Arc<SystemObjects>, encryptor: Arc<Encryptor>) -> Self {
        Journal { system, encryptor, lease: Default::default() }
    }

    /// Executes a request for the journal. A change is durable when it returns.
    ///
    /// # Errors
    /// After [`Error::Unavailable`], a change may still take effect.
    pub fn execute(&self, request: JournalRequest) -> futures::future::BoxFuture<'_, Result<Vec<String>, Error>> {
        let system = &self.system;
        Box::pin(async move {
            match request {
                JournalRequest::Take { owner } => {
                    let held = system.document(&head_key()).await?;
                    let text = held.as_ref().map(|held| text_of(&self.encryptor.keys, &held.key, &held.content.fields));
                    let text = text.transpose()?.unwrap_or_default();
                    self.swap_journal_head(held, (owner, 0), text.clone()).await?;
                    return Ok(vec![text]);
                }
                JournalRequest::Commit { owner, generation, head } => {
                    let held = system.document(&head_key()).await?;
                    if owner_of(held.as_ref()) != owner {
                        return Err(Error::Conflict("another replicator has taken the journal over".into()));
                    }
                    let last = held.as_ref().and_then(|held| held.content.fields.get(GENERATION)?.parse().ok());
                    if last > Some(generation) {
                        return Err(Error::Invalid("the journal has a later commit".into()));
                    }
                    self.swap_journal_head(held, (owner, generation), head).await?;
                }
                JournalRequest::Put { segment, data } => {
                    let content = DocumentContent { fields: [(DATA.to_owned(), data)].into(), ..Default::default() };
                    system.put_document(&segment_key(&segment), &content).await?;
                }
                JournalRequest::Get { segment } => {
                    let held = system.document(&segment_key(&segment)).await?;
                    return Ok(Vec::from_iter(held.and_then(|mut held| held.content.fields.remove(DATA))));
                }
                JournalRequest::Delete { segment } => system.delete_key(&segment_key(&segment)).await?,
                JournalRequest::List { after } => return self.journal_segments(&after).await,
                JournalRequest::Lease { owner } => return Ok(vec![self.lease_journal(owner).await?]),
                JournalRequest::Release { owner } => {
                    let mut lease = self.lease.lock();
                    lease.iter_mut().filter(|(holder, _)| *holder == owner).for_each(|(holder, _)| holder.clear());
                }
            }
            Ok(Vec::new())
        })
    }

    async fn swap_journal_head(
        &self,
        held: Option<SystemDocument>,
        (owner, generation): (String, u64),
        text: String,
    ) -> Result<(), Error> {
        let key = head_key();
        let mut content =
            DocumentContent { fields: fields_of(&self.encryptor.keys, &key, text)?, ..Default::default() };
        content.fields.extend([(OWNER.to_owned(), owner), (GENERATION.to_owned(), generation.to_string())]);
        match self.system.swap_document(&key, held.map(|held| held.order).as_ref(), Some(&content)).await {
            Err(error) if is_race(&error) => Err(Error::Unavailable("the journal was changed meanwhile".into())),
            result => result.map(drop),
        }
    }

    async fn journal_segments(&self, after: &str) -> Result<Vec<String>, Error> {
        let (prefix, mut after) = (segment_key(""), segment_key(after));
        loop {
            let (found, next) = self.system.documents_page(&prefix, Some(&after), LISTED_MAX).await?;
            match next {
                Some(next) if found.is_empty() => after = next,
                _ => return Ok(found.iter().map(|segment| segment.key[prefix.len()..].to_owned()).collect()),
            }
        }
    }

    async fn lease_journal(&self, owner: String) -> Result<String, Error> {
        let lease = || self.lease.lock();
        // After a change of the primary, the owner of the journal gets time to reconnect.
        let is_first = lease().is_none();
        let head = if is_first { self.system.document(&head_key()).await? } else { None };
        let mut lease = lease();
        let (holder, renewed_at) = lease.get_or_insert_with(|| (owner_of(head.as_ref()).to_owned(), Instant::now()));
        if holder.is_empty() || *holder == owner || renewed_at.elapsed() > LEASE {
            (*holder, *renewed_at) = (owner, Instant::now());
        }
        Ok(holder.clone())
    }
}
