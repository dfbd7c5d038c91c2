//! Compares the current objects of a bucket with a peer's, one page of keys at a time. `link/current.rs` judges each key.
//!
//! An equal page costs one digest. Otherwise the peer lists its keys, and those that differ are read again, so that a write in
//! flight is not taken for a difference.
use crate::outbound::walk::{Policy, Records, Step, Walk};
use async_trait::async_trait;
use futures::TryStreamExt;
use isthmus_backend::{self as store, Store};
use isthmus_link::current::{Cause, ComparedPair, Current, KeyState, Mismatch, Sending};
use isthmus_link::expiry::SharedExpiry;
use isthmus_link::hiding::History;
use isthmus_link::reconcile::KeyRange;
use isthmus_peer::channel::{self, CallError};
use isthmus_peer::client::Connection;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_model::version::{Order, Version};
use storage_object::DocumentKind;

pub(crate) const TOPIC: &str = "current";
/// The size of an answer, by an estimate that allows for the worst escaping.
const ANSWER_BYTES_MAX: usize = 4 << 20;
const ANSWER_TIMEOUT: Duration = Duration::from_mins(2);
/// The pauses before a page is read again while changes may be in flight.
pub(crate) const PAUSES_MILLIS: &[u64] = &[100, 400, 1_000, 1_500];

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Question {
    /// The bucket's names at the site that answers, and at the one that asks.
    pub bucket: String,
    pub own_bucket: String,
    prefix: String,
    after: Option<String>,
    upto: Option<String>,
    digest: Option<[u8; 32]>,
    /// The caller's current versions of the keys that differed.
    named: BTreeMap<String, Current>,
    /// Whether to leave out the keys that have no delete marker of the kind that no link sends.
    only_hidden: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Answer {
    /// The last key that the answer covers. It may come before the end of the requested range.
    upto: Option<String>,
    /// The state of each key at the answering site, or `None` if the digests match.
    keys: Option<BTreeMap<String, KeyState>>,
    rules: Vec<Sending>,
}

/// Why a page was not compared.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot read the local store: {0}")]
    Store(#[from] store::Error),
    #[error(transparent)]
    Peer(#[from] CallError),
    #[error("the peer is down")]
    PeerDown,
}

/// Reads the first page of a range, and returns where it ends.
pub(super) async fn read(
    store: &dyn Store,
    bucket: &str,
    prefix: &str,
    range: &KeyRange,
) -> Result<(BTreeMap<String, History>, Option<String>), store::Error> {
    let page = Records { store, bucket, prefix }.read(range).await?;
    Ok((histories(page.versions), page.through))
}

fn histories(versions: Vec<Version>) -> BTreeMap<String, History> {
    let mut keys: BTreeMap<String, Vec<Version>> = BTreeMap::new();
    for version in versions {
        keys.entry(version.key.clone()).or_default().push(version);
    }
    keys.into_iter().map(|(key, versions)| (key, History::new(versions))).collect()
}

/// Hashes the current objects. Returns `None` if the site's own history shows that one of them is deleted.
fn digest(keys: &BTreeMap<String, KeyState>) -> Option<[u8; 32]> {
    let mut hash = Sha256::new();
    for (key, state) in keys {
        if state.hiding.as_ref().is_some_and(|hiding| state.needs(hiding)) {
            return None;
        }
        if let Some(Current { order, .. }) = state.object() {
            hash.update(format!("{} {key} {} {}\n", key.len(), order.hlc.bits(), order.origin));
        }
    }
    Some(hash.finalize().into())
}

/// Answers a peer's request to compare current objects. `may_know` decides which versions the peer may see. Its second
/// argument says whether the peer named the key itself.
pub(crate) async fn answer(
    store: &dyn Store,
    question: &Question,
    rules: Vec<Sending>,
    may_know: &(dyn Fn(&Version, bool) -> bool + Sync),
) -> Result<Answer, store::Error> {
    let range = KeyRange { after: question.after.clone(), upto: question.upto.clone() };
    let records = Records { store, bucket: &question.bucket, prefix: &question.prefix };
    let mut pages = Walk::new(records).within(range).pages();

    // The answer ends early if it would be too large.
    let mut upto = question.upto.clone();
    let mut keys = BTreeMap::new();
    let mut bytes = 0;
    'pages: while let Some(versions) = pages.try_next().await? {
        for (key, history) in histories(versions) {
            let named = question.named.get(&key);
            if !history.versions().iter().any(|version| may_know(version, named.is_some())) {
                continue;
            }
            let state = KeyState::of(&history, named);
            let tags = state.current.iter().flat_map(|it| &it.tags).map(|(name, value)| name.len() + value.len());
            bytes += 1_000 + 6 * (key.len() + tags.sum::<usize>());
            if !question.only_hidden || state.hiding.is_some() {
                keys.insert(key.clone(), state);
            }
            if bytes > ANSWER_BYTES_MAX {
                upto = Some(key);
                break 'pages;
            }
        }
    }

    let is_equal = upto == question.upto && question.digest.is_some() && question.digest == digest(&keys);
    Ok(Answer { upto, keys: (!is_equal).then_some(keys), rules })
}

/// A local bucket and its copy at a peer.
pub(crate) struct Copies {
    pub store: Arc<dyn Store>,
    pub clock: Arc<dyn Clock>,
    pub connection: Arc<Connection>,
    pub bucket: String,
    pub peer_bucket: String,
    /// What is compared, and the rules of both sites. Each answer updates the peer's rules.
    pub terms: ComparedPair,
    /// Whether the bucket is known to have the same expiry rules at both sites.
    pub shares_expiry: bool,
    /// Whether a rule of this site sends the bucket to the peer.
    pub is_sent: bool,
    /// The pauses that give changes in flight time to arrive. The list is emptied after they did not help, so that a
    /// backlog delays only one page.
    pub pauses_millis: &'static [u64],
    /// Whether the peer may learn of the keys that only this site has, as it does if a rule sends them to it.
    pub names_keys: bool,
}

/// What both sites have under the keys of one page.
pub(crate) struct Listing {
    pub upto: Option<String>,
    pub here: BTreeMap<String, History>,
    /// The state of each key at the peer, or `None` if the sites have the same current objects.
    pub there: Option<BTreeMap<String, KeyState>>,
    /// The bucket's expiry rules, if a key may differ and both sites send the bucket.
    pub expiry: Option<SharedExpiry>,
}

/// The result of comparing one page.
pub(crate) struct Compared {
    /// The connection over which the page was compared.
    pub connection: Arc<Connection>,
    /// The number of current objects at this site.
    pub objects: u64,
    pub mismatches: Vec<Mismatch>,
}

/// Returns the connection for the next page, given that of the last one, or `None` if the peer is down.
pub(crate) type Reconnect<'a> = Box<dyn Fn(Arc<Connection>) -> Option<Arc<Connection>> + Send + Sync + 'a>;

/// The policy that finds the keys whose current object differs at a peer site.
pub(crate) struct CurrentObjects<'a> {
    pub copies: Copies,
    /// Supplies the connection for each page, because the comparison of a large bucket outlasts a single connection.
    pub reconnect: Reconnect<'a>,
}

#[async_trait]
impl Policy for CurrentObjects<'_> {
    type Found = Compared;
    type Error = Error;

    async fn page(&mut self, rest: &KeyRange) -> Result<Step<Compared>, Error> {
        self.copies.connection = (self.reconnect)(self.copies.connection.clone()).ok_or(Error::PeerDown)?;
        self.copies.compare(rest).await
    }
}

impl Copies {
    /// Lists the first page of a range, with only those of the peer's keys that have a hiding marker.
    pub async fn hidden(&mut self, range: &KeyRange) -> Result<Listing, Error> {
        self.list(range, None).await
    }

    async fn list(&mut self, range: &KeyRange, suspects: Option<&[String]>) -> Result<Listing, Error> {
        let prefix = self.terms.filter.prefix.clone();
        let (mut here, upto) = read(&*self.store, &self.bucket, &prefix, range).await?;
        let states = BTreeMap::from_iter(here.iter().map(|(key, history)| (key.clone(), KeyState::of(history, None))));
        let name =
            |key: &String| Some((key.clone(), Current { tags: BTreeMap::new(), ..states.get(key)?.current.clone()? }));
        let question = Question {
            bucket: self.peer_bucket.clone(),
            own_bucket: self.bucket.clone(),
            prefix,
            after: range.after.clone(),
            upto,
            digest: suspects.and_then(|_| digest(&states)),
            named: suspects.into_iter().flatten().filter_map(name).collect(),
            only_hidden: suspects.is_none(),
        };
        let answer: Answer = channel::call_on(&self.connection, TOPIC, &question, ANSWER_TIMEOUT).await?;
        let asked = KeyRange { after: question.after, upto: question.upto };
        let is_within = answer.upto == asked.upto || answer.upto.as_ref().is_some_and(|key| asked.contains(key));
        let answered = KeyRange { upto: answer.upto, ..asked };
        let is_asked = |key: &String| answered.contains(key) && key.starts_with(&question.prefix);
        if !is_within || !answer.keys.iter().flat_map(BTreeMap::keys).all(is_asked) {
            return Err(CallError::Refused("the peer has answered for other keys than those requested".into()).into());
        }
        here.retain(|key, _| answered.contains(key));
        self.terms.there.rules = answer.rules;
        let may_differ = answer.keys.as_ref().is_some_and(|keys| !keys.is_empty());
        let expiry = if may_differ { self.read_expiry().await? } else { None };
        Ok(Listing { upto: answered.upto, here, there: answer.keys, expiry })
    }

    /// Reads the bucket's expiry rules, unless only one of the sites sends it.
    async fn read_expiry(&mut self) -> Result<Option<SharedExpiry>, Error> {
        let is_two_way = self.is_sent && !self.terms.there.rules.is_empty();
        if !self.shares_expiry && !is_two_way {
            return Ok(None);
        }
        let documents = self.store.bucket(&self.bucket).await?.documents;
        let document = documents.iter().find(|it| it.kind == DocumentKind::Lifecycle);
        if self.shares_expiry {
            self.terms.expiries_until = document.map(|it| it.stamp.hlc);
        }

        // An external store applies rules that the replicator does not read.
        if self.store.external().is_some() {
            return Ok(None);
        }
        Ok(SharedExpiry::new(&documents, self.clock.now_millis()))
    }

    /// Returns each difference, with the current versions of both sites in ascending order.
    fn find_mismatches(&self, listing: &Listing) -> Vec<(Mismatch, [Option<Order>; 2])> {
        let Some(there) = &listing.there else { return Vec::new() };
        let (no_history, no_state) = (History::default(), KeyState::default());
        let judge = |key: &String| {
            let theirs = there.get(key).unwrap_or(&no_state);
            let history = listing.here.get(key).unwrap_or(&no_history);
            let ours = KeyState::of(history, theirs.current.as_ref());
            let mut orders = [ours.order().cloned(), theirs.order().cloned()];
            orders.sort();
            let mut found = self.terms.compare(key, &ours, theirs)?;
            if let Some(expiry) = &listing.expiry {
                found = expiry.explain(&self.terms, history, [&ours, theirs], found);
            }
            Some((found, orders))
        };
        BTreeSet::from_iter(listing.here.keys().chain(there.keys())).into_iter().filter_map(judge).collect()
    }

    /// Compares the first page of a range.
    async fn compare(&mut self, range: &KeyRange) -> Result<Step<Compared>, Error> {
        let mut listing = self.list(range, Some(&[])).await?;
        let suspects =
            BTreeMap::from_iter(self.find_mismatches(&listing).into_iter().map(|(it, [_, newest])| (it.key, newest)));
        let is_known =
            |key: &&String| self.names_keys || listing.there.as_ref().is_some_and(|it| it.contains_key(*key));
        let named = Vec::from_iter(suspects.keys().filter(is_known).cloned());

        // A key that differs may have a write in flight, so the page is read again.
        let mut mismatches = Vec::new();
        let mut pauses = self.pauses_millis.iter();
        while !suspects.is_empty() {
            listing = self.list(&KeyRange { after: range.after.clone(), upto: listing.upto }, Some(&named)).await?;
            // A key that is written all the time is replicated if both sites have what one of them had at first.
            let remains = |(it, [oldest, _]): (Mismatch, [Option<Order>; 2])| {
                (oldest < *suspects.get(&it.key)? || it.cause == Cause::Revived).then_some(it)
            };
            mismatches = self.find_mismatches(&listing).into_iter().filter_map(remains).collect();

            let may_be_in_flight =
                mismatches.iter().any(|it| matches!(it.cause, Cause::Pending | Cause::NotRelayed | Cause::OneWay));
            if !may_be_in_flight {
                break;
            }
            let Some(millis) = pauses.next() else {
                // The link has a backlog, for which the following pages would wait in vain too.
                self.pauses_millis = &[];
                break;
            };
            tokio::time::sleep(Duration::from_millis(*millis)).await;
        }

        let objects = listing.here.values().filter_map(History::current).filter(|it| !it.is_delete_marker()).count();
        let compared = Compared { connection: self.connection.clone(), objects: objects as u64, mismatches };
        Ok(Step::through(compared, listing.upto))
    }
}
