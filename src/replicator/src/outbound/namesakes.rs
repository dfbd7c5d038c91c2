//! Keeps written rules from merging two filled buckets that have no common past. `shared_buckets::past` decides.
//!
//! A link first asks its own store, which is enough if the bucket was empty or is known to be related. Otherwise it asks the peer
//! before it sends anything, because only the peer knows whether it sends the same keys back.
use super::offers::{Ends, Offers, failure_of};
use crate::error::is_unknown_request;
use isthmus_drill::is_canary;
use isthmus_journal::LinkId;
use isthmus_link::Failure;
use isthmus_peer::channel::{CallError, Caller, call_on};
use isthmus_peer::client::Connection;
use isthmus_report::{ConditionReport, ReasonCode};
use isthmus_rule::derived::is_derived;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::restrictions::Prefixes;
use storage_core::shared_buckets::past::{Past, Relation};
use storage_core::shared_buckets::{Request, Response};
use tokio::time::{Instant, sleep};

const TOPIC: &str = "namesakes";
const CALL_MAX: Duration = Duration::from_secs(10);
/// How long a version waits before it goes back to the link's queue. The link's condition soon holds back all others.
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Call {
    /// The bucket's name at the answering site, and at the calling one.
    bucket: String,
    source: String,
    /// The keys that the calling site sends, and either accepts or has declared `ActiveActive`.
    two_way: Prefixes,
    past: Past,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    Related,
    /// The link may send. A peer that only writes learns no more than this about the bucket's contents.
    MaySend,
    Conflict,
    /// The destination bucket is missing, or refuses the link. The versions will report that themselves.
    Unknown,
}

/// Asks this site's store. [`CallError::Unsupported`] lets buckets merge, so only an external store or that of 0.4.0 gives it.
async fn ask_store(offers: &Offers, request: Request) -> Result<Response, CallError> {
    let is_bundled = offers.members.store.external().is_none();
    let Some(store) = offers.members.provisioning.as_ref().filter(|_| is_bundled) else {
        return Err(CallError::Unsupported);
    };
    match store.share_buckets(request).await {
        Ok(response) => response.ok_or(CallError::Unsupported),
        Err(error) if is_unknown_request(&error, "past") => Err(CallError::Unsupported),
        Err(error) => Err(CallError::Unavailable(format!("cannot read or save the bucket's past: {error}"))),
    }
}

/// Returns a bucket's past, or `None` if the bucket is missing. `two_way` narrows the sample if it is a single prefix.
async fn read_past(offers: &Offers, bucket: &str, peer: &str, two_way: &Prefixes) -> Result<Option<Past>, CallError> {
    let prefix = match Vec::from_iter(two_way.iter()).as_slice() {
        [only] => String::from(*only),
        _ => String::new(),
    };
    match ask_store(offers, Request::Past { bucket: bucket.into(), peer: peer.into(), prefix }).await? {
        Response::Past(past) => Ok(Some(past)),
        _ => Ok(None),
    }
}

async fn save(offers: &Offers, bucket: &str, peer: &str, relation: Relation) -> Result<(), CallError> {
    ask_store(offers, Request::Relate { bucket: bucket.into(), peer: peer.into(), relation }).await.map(drop)
}

/// Saves a relation that can be found out again. A store that takes no writes must still send, so a failure is only logged.
async fn relate(offers: &Offers, bucket: &str, peer: &str, relation: Relation) {
    if let Err(error) = save(offers, bucket, peer, relation).await {
        tracing::warn!(bucket, peer, %error, "Cannot save whether a bucket is related to the peer's.");
    }
}

/// Begins to answer the peers' links.
pub(crate) fn serve(offers: &Arc<Offers>) {
    let answering = offers.clone();
    offers.members.channel.serve(TOPIC, move |caller, call: Call| answer(answering.clone(), caller, call));
}

/// Tells a peer's link whether it may send.
async fn answer(offers: Arc<Offers>, caller: Caller, call: Call) -> Result<Verdict, CallError> {
    let (peer, bucket) = (caller.peer.as_str(), call.bucket.as_str());
    let grant = offers.grant(peer, bucket).await?;
    let terms = offers.terms(peer, Ends { bucket, peer_bucket: &call.source }, grant.as_ref())?;
    if !terms.receives {
        return Err(CallError::Refused(format!("the peer has no inbound entry for bucket {bucket}")));
    }

    // This site's rule may be written later than the caller's, so the caller's intent counts until there is one.
    let granted = Prefixes::of(grant.as_ref().map(|grant| grant.prefix.as_str()));
    let own_keys = if terms.sends { terms.prefixes.clone() } else { granted.intersection(&call.two_way) };
    let Some(own) = read_past(&offers, bucket, peer, &own_keys).await? else { return Ok(Verdict::Unknown) };

    let is_two_way = !own_keys.intersection(&call.two_way).is_empty();
    let found = if terms.is_shared { Some(Relation::Related) } else { own.towards_sender(&call.past, is_two_way) };
    let Some(relation) = found else { return Ok(Verdict::Conflict) };
    if own.relation != found {
        relate(&offers, bucket, peer, relation).await;
    }
    Ok(if is_two_way && relation == Relation::Related { Verdict::Related } else { Verdict::MaySend })
}

/// The link that is checked.
#[derive(Clone, Copy)]
pub(crate) struct CheckedLink<'a> {
    pub id: &'a LinkId,
    pub bucket: &'a str,
    pub peer_bucket: &'a str,
    /// Whether the journal knew the link when this process took it.
    pub has_run: bool,
}

/// What a link has found out about one local bucket.
#[derive(Default)]
struct Findings {
    /// The ID of the bucket, which changes if that is recreated.
    bucket_id: String,
    has_started: bool,
    may_send: bool,
    /// The number of the last question to the peer, and its outcome.
    last: Option<(u64, Result<Verdict, CallError>)>,
}

/// Holds back the versions of one link until its two buckets may be connected.
pub(crate) struct NamesakeCheck {
    offers: Arc<Offers>,
    peer: String,
    created_at: Instant,
    /// The number of questions to the peer that have begun. Concurrent versions share one.
    begun: AtomicU64,
    findings: tokio::sync::Mutex<Findings>,
}

impl NamesakeCheck {
    pub fn new(offers: Arc<Offers>, peer: &str) -> Self {
        let (begun, findings) = Default::default();
        NamesakeCheck { offers, peer: peer.into(), created_at: Instant::now(), begun, findings }
    }

    /// Saves how the link begins, which needs no connection. A new link must not get a checkpoint before this has succeeded,
    /// because a checkpoint without a relation marks a link that has replicated under an earlier release.
    pub async fn note_start(&self, link: CheckedLink<'_>) -> Result<(), CallError> {
        let mut findings = self.findings.lock().await;
        self.start(link, &mut findings).await
    }

    /// Returns the condition of a link whose buckets are in conflict.
    pub async fn condition(&self, link: CheckedLink<'_>, connection: &Connection) -> Option<ConditionReport> {
        if !matches!(self.verdict(link, connection).await, Ok(Verdict::Conflict)) {
            return None;
        }
        let (bucket, peer) = (link.bucket, &self.peer);
        let message = format!(
            "bucket {bucket} and its destination at {peer} both hold objects, and have no common past; remove the rule, or merge \
             their objects permanently with `isthmus bucket resolve {bucket} --merge-with {peer}`"
        );
        Some(ReasonCode::BucketsUnrelated.condition(message, true))
    }

    /// Returns once a version may be sent. The failure of a conflict does not count as an attempt.
    pub async fn clear(&self, link: CheckedLink<'_>, connection: &Connection) -> Result<(), Failure> {
        if self.verdict(link, connection).await.map_err(failure_of)? != Verdict::Conflict {
            return Ok(());
        }
        sleep(CONFLICT_PAUSE).await;
        Err(Failure::PeerGone)
    }

    async fn verdict(&self, link: CheckedLink<'_>, connection: &Connection) -> Result<Verdict, CallError> {
        let earlier = self.begun.load(Ordering::SeqCst);
        let mut findings = self.findings.lock().await;
        self.start(link, &mut findings).await?;
        if findings.may_send {
            return Ok(Verdict::MaySend);
        }
        if let Some((_, outcome)) = findings.last.as_ref().filter(|(number, _)| *number > earlier) {
            return outcome.clone();
        }

        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let outcome = Box::pin(self.ask_peer(link, connection)).await;
        findings.may_send = matches!(outcome, Ok(Verdict::Related | Verdict::MaySend));
        findings.last = Some((number, outcome.clone()));
        outcome
    }

    async fn start(&self, link: CheckedLink<'_>, findings: &mut Findings) -> Result<(), CallError> {
        if findings.bucket_id != link.id.bucket {
            *findings = Findings { bucket_id: link.id.bucket.clone(), ..Findings::default() };
        }
        if !findings.has_started {
            findings.may_send = Box::pin(self.needs_no_question(link)).await?;
            findings.has_started = true;
        }
        Ok(())
    }

    async fn needs_no_question(&self, link: CheckedLink<'_>) -> Result<bool, CallError> {
        let (offers, bucket) = (&*self.offers, link.bucket);
        // Site replication compares the buckets of its own links.
        if is_derived(&link.id.rule) || is_canary(bucket) {
            return Ok(true);
        }

        let past = match read_past(offers, bucket, &self.peer, &Prefixes::default()).await {
            Ok(Some(past)) => past,
            Ok(None) => return Err(CallError::Unavailable(format!("bucket {bucket} does not exist at this site"))),
            // This site's store is external or of an earlier release.
            Err(CallError::Unsupported) => return Ok(true),
            Err(error) => return Err(error),
        };
        let age_millis = u64::try_from(self.created_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let relation = past.at_start(link.has_run, age_millis);
        if past.relation.is_none() && !link.has_run {
            save(offers, bucket, &self.peer, relation).await?;
        } else if past.relation != Some(relation) {
            relate(offers, bucket, &self.peer, relation).await;
        }
        Ok(relation == Relation::Related)
    }

    async fn ask_peer(&self, link: CheckedLink<'_>, connection: &Connection) -> Result<Verdict, CallError> {
        let (offers, peer, bucket) = (&*self.offers, self.peer.as_str(), link.bucket);
        // A pattern grants nothing while the bucket is being migrated, but its links go on.
        let grant = offers.grant(peer, bucket).await.unwrap_or_default();
        let ends = Ends { bucket, peer_bucket: link.peer_bucket };
        let terms = offers.terms(peer, ends, grant.as_ref())?;
        let declared = offers.active_active_prefixes(peer, ends);
        let two_way = Prefixes::of(terms.prefixes.iter().chain(declared.iter()));
        let Some(past) = read_past(offers, bucket, peer, &two_way).await? else { return Ok(Verdict::Unknown) };
        if past.relation == Some(Relation::Related) {
            return Ok(Verdict::Related);
        }

        let is_one_way = terms.prefixes.is_empty();
        let call = Call { bucket: link.peer_bucket.into(), source: bucket.into(), two_way, past };
        match call_on::<Call, Verdict>(connection, TOPIC, &call, CALL_MAX).await {
            // A peer on an external store or of an earlier release cannot tell, and sends its own objects without asking.
            Ok(Verdict::Related) | Err(CallError::Unsupported) => {
                relate(offers, bucket, peer, Relation::Related).await;
                Ok(Verdict::Related)
            }
            Err(CallError::Refused(_)) if is_one_way => Ok(Verdict::Unknown),
            outcome => outcome,
        }
    }
}
