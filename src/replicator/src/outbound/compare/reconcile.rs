//! Compares the local store with a link's peer, one page of keys at a time. It reads the page, sends the requests
//! produced by `link/reconcile.rs`, and lists the differences.
//!
//! A comparison is read-only. If the store or the peer does not respond, it fails rather than reporting versions as
//! missing.
pub mod items;
pub mod lacking;

use crate::outbound::send::claim::LinkClaim;
use crate::outbound::send::far_end::{Far, FarEnd};
use crate::outbound::send::foreign::{End, compare as foreign};
use crate::outbound::send::import;
use crate::outbound::walk::{Policy, Step, Walk};
use async_trait::async_trait;
use futures::Stream;
use isthmus_backend::external::Depth;
use isthmus_backend::{self as store, Store};
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Descent, Difference, Findings, Item, KeyRange, Misfit, RangeQuestion};
use isthmus_peer::client;
use isthmus_peer::frame::content::{Content, ContentAsk};
use isthmus_peer::frame::reconcile::{Answer, Question};
use items::{ItemReader, Project};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_model::wire::Fields;

/// Items per page. An equal page costs one digest, so larger pages are cheaper; but a few pages are in memory at
/// once, and with keys of 1,024 bytes each takes 20 MB.
pub(crate) const PAGE_ITEMS: usize = 16_384;
/// Most versions of one page that the peer may hold and this site may lack. Above it the comparison stops and says
/// so.
const SURPLUS_MAX: usize = 200_000;
/// The most attempts at one comparison request. The connection may be reopened between them.
const ATTEMPTS: u32 = 5;
/// The pause before a comparison request is retried.
const PAUSE: Duration = Duration::from_secs(1);
/// How long one answer may take: the peer reads the keys of a page from its drives, while others wait too.
const ANSWER_MAX: Duration = Duration::from_mins(2);
/// How long a peer may take to scan its external store. A broken connection ends the wait earlier.
const SCAN_MAX: Duration = Duration::from_hours(6);

/// Why a comparison did not finish.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the local store: {0}")]
    Store(#[from] store::Error),
    #[error("the peer is down")]
    PeerDown,
    /// This process does not own the link, so it cannot know which versions are in flight.
    #[error("this process does not own the link; ask the replicator that does: {0}")]
    NotPushedHere(String),
    #[error("{0}")]
    Peer(#[from] client::Error),
    #[error("no usable response from the peer: {0}")]
    NoAnswer(String),
    /// The peer rejected the request, for example because its `inbound` list does not allow this site to write to the bucket.
    /// This needs manual action.
    #[error("the peer rejected the request: {0}")]
    Refused(String),
    #[error("S3 target error: {0}")]
    Foreign(#[from] foreign::Error),
    #[error(transparent)]
    Import(#[from] import::Error),
    #[error(transparent)]
    Misfit(#[from] Misfit),
    /// The peer has lost data, so it may be missing more than this site can detect.
    #[error("{0}")]
    PeerLostData(String),
    #[error(
        "the peer has more than {SURPLUS_MAX} versions in one key range that this site lacks; check whether this site \
         lost data"
    )]
    Surplus,
}

impl Error {
    /// Whether a store or the peer was unavailable, so that the same comparison may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Error::Store(error) => matches!(error, store::Error::Unavailable(_)),
            Error::Peer(error) => error.is_peer_gone(),
            Error::Foreign(error) => matches!(error, foreign::Error::Failed(_)),
            Error::PeerDown | Error::NoAnswer(_) | Error::Import(_) => true,
            Error::NotPushedHere(_)
            | Error::Refused(_)
            | Error::Misfit(_)
            | Error::PeerLostData(_)
            | Error::Surplus => false,
        }
    }
}

/// The local and remote sides of a comparison, and the connection between them.
pub struct Sides {
    pub store: Arc<dyn Store>,
    /// The name of the local bucket.
    pub bucket: String,
    /// Name of the bucket at the peer.
    pub peer_bucket: String,
    pub projection: Arc<Projection>,
    pub line: Far,
    /// This process's lease on the link, which is required to save the version IDs found at an external S3 target. `None` if
    /// this process does not own the link.
    pub claim: Option<Arc<LinkClaim>>,
    /// The total size of requests and responses so far, in bytes.
    pub wire_bytes: AtomicU64,
    /// The number of requests sent so far.
    pub questions: AtomicU64,
}

/// One page of a comparison: a key range, and one item (key, version ID and state hash) for each local version in it.
pub struct Page {
    pub range: KeyRange,
    pub items: Vec<Item>,
}

/// The policy that finds the local versions which a link compares with its peer. The caller compares each page, so that it
/// can wait for the answers to several pages at once.
struct ComparedVersions {
    reader: ItemReader,
    /// The first item of the next page, which was read to find the end of the last one.
    carried: Option<Item>,
    /// A page has this many items, and the remaining ones of its last key.
    items_max: usize,
}

impl ComparedVersions {
    /// Reads the first page of a range.
    async fn read(&mut self, range: &KeyRange) -> Result<Page, Error> {
        self.reader.seek(range.after.as_deref());
        let mut items = Vec::from_iter(self.carried.take());

        while let Some(item) = self.reader.next(range).await? {
            let is_full = items.len() >= self.items_max;
            if is_full
                && let Some(last) = items.last()
                && last.key != item.key
            {
                let range = KeyRange { after: range.after.clone(), upto: Some(last.key.clone()) };
                self.carried = Some(item);
                return Ok(Page { range, items });
            }
            items.push(item);
        }
        Ok(Page { range: range.clone(), items })
    }
}

#[async_trait]
impl Policy for ComparedVersions {
    type Found = Page;
    type Error = Error;

    async fn page(&mut self, rest: &KeyRange) -> Result<Step<Page>, Error> {
        let page = self.read(rest).await?;
        let last_key = page.range.upto.clone();
        Ok(Step::through(page, last_key))
    }
}

impl Sides {
    /// Streams the local bucket's versions in pages, in key order. Together the pages cover the entire key space.
    pub fn pages(&self) -> impl Stream<Item = Result<Page, Error>> + '_ {
        Walk::new(self.versions(PAGE_ITEMS)).pages()
    }

    /// Reads a page of about `items_max` local versions, starting after the key `after`. With `None`, reads the first page.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn page(&self, after: Option<String>, items_max: usize) -> Result<Page, Error> {
        self.versions(items_max).read(&KeyRange { after, upto: None }).await
    }

    /// Reads the local versions that are now in a key range, as a page to compare with the peer.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub async fn read(&self, range: KeyRange) -> Result<Page, Error> {
        self.versions(usize::MAX).read(&range).await
    }

    fn versions(&self, items_max: usize) -> ComparedVersions {
        let projection = self.projection.clone();
        let project: Project = Arc::new(move |version| projection.item(version));
        let reader = ItemReader::new(self.store.clone(), &self.bucket, &self.projection.prefix, project);
        ComparedVersions { reader, carried: None, items_max }
    }

    /// Compares one page with the peer and returns the differences.
    ///
    /// # Errors
    /// Any [`Error`]; nothing is known about the page then.
    pub async fn compare(&self, page: Page) -> Result<Vec<Difference>, Error> {
        Ok(self.findings(page).await?.differences)
    }

    /// Compares one page with the peer like [`Sides::compare`], and also lists the versions deleted at the peer.
    pub(crate) async fn findings(&self, page: Page) -> Result<Findings, Error> {
        let far = self.line.borrow().clone();
        if let Some(FarEnd::S3(end)) = far {
            return Ok(Findings { differences: self.list(&end, page).await?, deleted_there: Vec::new() });
        }

        // The peer's items of one range are held in memory until the last has arrived, so their number is limited.
        let mut surplus = 0;
        let mut descent = Descent::new(page.range, page.items);
        while let Some(ask) = descent.ask() {
            match (&ask, self.ask(&ask).await?) {
                (RangeQuestion::Digests(_), Answer::Digests(digests)) => {
                    surplus = 0;
                    descent.digests(&digests)?;
                }
                (RangeQuestion::Items { .. }, Answer::Items { items, is_last }) => {
                    surplus = if is_last { 0 } else { surplus + items.len() };
                    if surplus > SURPLUS_MAX {
                        return Err(Error::Surplus);
                    }
                    descent.items(items, is_last)?;
                }
                _ => return Err(Error::NoAnswer("the response type does not match the request".into())),
            }
        }
        Ok(Findings::of(descent))
    }

    /// Compares one page with an external S3 target by listing the target's keys, and returns the differences.
    async fn list(&self, end: &End, mut page: Page) -> Result<Vec<Difference>, Error> {
        let Some(claim) = self.claim.clone() else {
            return Err(Error::NotPushedHere("this process holds no lease on the link".into()));
        };
        self.questions.fetch_add(1, Ordering::Relaxed);
        page.items.sort();
        let (store, bucket, projection) = (&self.store, &*self.bucket, &*self.projection);
        let here = foreign::Here { store, bucket, projection, claim };
        Ok(foreign::page(end, &here, &page.range, &page.items).await?)
    }

    /// Sends a comparison request to the peer, and retries it if the connection breaks or the peer's store does not answer.
    async fn ask(&self, ask: &RangeQuestion) -> Result<Answer, Error> {
        self.ask_repeatedly(|| self.ask_once(ask)).await
    }

    async fn ask_repeatedly<F: Future<Output = Result<Answer, Error>>>(
        &self,
        once: impl Fn() -> F,
    ) -> Result<Answer, Error> {
        let mut attempt = 1;
        loop {
            let failed = match once().await {
                Ok(Answer::Refused(why)) => return Err(Error::Refused(why)),
                Ok(Answer::Unavailable(why)) => Error::NoAnswer(why),
                Ok(answer) => return Ok(answer),
                Err(Error::Peer(err)) if !err.is_peer_gone() => return Err(err.into()),
                Err(err) => err,
            };
            if attempt == ATTEMPTS {
                return Err(failed);
            }
            attempt += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Asks the peer to hash byte ranges of versions, and returns one result per range. The request is retried in the same
    /// way as other comparison requests ([`Sides::ask`]).
    ///
    /// # Errors
    /// Any [`Error`]; no results are available then.
    pub(crate) async fn ask_contents(&self, ask: &ContentAsk) -> Result<Vec<Content>, Error> {
        let once = || async {
            let Some(FarEnd::Site(connection)) = self.line.borrow().clone() else { return Err(Error::PeerDown) };
            self.await_answer(connection.ask_contents(ask.clone())).await
        };
        match self.ask_repeatedly(once).await? {
            Answer::Contents(contents) if contents.len() == ask.spans.len() => Ok(contents),
            _ => Err(Error::NoAnswer("the response type does not match the request".into())),
        }
    }

    async fn ask_once(&self, ask: &RangeQuestion) -> Result<Answer, Error> {
        let Some(FarEnd::Site(connection)) = self.line.borrow().clone() else { return Err(Error::PeerDown) };
        self.await_answer(connection.ask(self.question(ask.clone()))).await
    }

    fn question(&self, ask: RangeQuestion) -> Question {
        let projection = (*self.projection).clone();
        Question { bucket: self.peer_bucket.clone(), projection, ask, unknown: Fields::default() }
    }

    /// Makes each side that runs on an external store scan its bucket, so that the comparison does not rely on events.
    pub(crate) async fn scan(&self) -> Result<(), Error> {
        if let Some(external) = self.store.external() {
            external.scan(&self.bucket, Depth::Attributes).await?;
        }
        let once = || async {
            let destination = self.line.borrow().clone().ok_or(Error::PeerDown)?;
            let FarEnd::Site(connection) = destination else { return Ok(Answer::Digests(Vec::new())) };
            let asking = connection.ask(self.question(RangeQuestion::Digests(Vec::new())).after_scan());
            let answered = tokio::time::timeout(SCAN_MAX, asking).await;
            Ok(answered.map_err(|_| Error::NoAnswer("the scan of its store did not finish".into()))??.0)
        };
        self.ask_repeatedly(once).await.map(drop)
    }

    /// Waits for the peer's answer, with a timeout, and adds the request to the comparison's statistics.
    async fn await_answer(
        &self,
        asking: impl Future<Output = Result<(Answer, u64), client::Error>>,
    ) -> Result<Answer, Error> {
        let answered = tokio::time::timeout(ANSWER_MAX, asking).await;
        let (answer, bytes) =
            answered.map_err(|_| Error::NoAnswer(format!("timed out after {}s", ANSWER_MAX.as_secs())))??;
        self.wire_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.questions.fetch_add(1, Ordering::Relaxed);
        Ok(answer)
    }
}
