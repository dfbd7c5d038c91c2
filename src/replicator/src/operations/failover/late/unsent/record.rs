//! Tells peers when this site's store has started, and keeps the unforced incidents in the journal.
//!
//! An incident concerns two sites: the one that went down, and the one that has covered its deletes. Those two exchange it.
//! The covering site also exchanges it with every other peer that has all its buckets.
use crate::error::AdminError;
use crate::operations::failover::groups::Groups;
use async_trait::async_trait;
use futures::future::join_all;
use isthmus_journal::Journal;
use isthmus_peer::channel::{CallError, Caller, SiteChannel, call_on};
use isthmus_peer::client::{Connection, Dial, DialError, Target};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::identity::Identity;
use storage_object::site_roles::{Incident, Incidents};
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

const TOPIC: &str = "unsent";
/// The subjects in the journal. The second has the store's session, and when a replicator first saw it.
const INCIDENTS: &str = "unforced-incidents";
const START: &str = "store-start";
/// The subject with the time at which the site first ran a release that announces its starts.
const FIRST_START: &str = "first-announced-start";
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the store or the journal may delay a new connection.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a shared journal is asked for the incidents.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// A request to a peer, which answers with its own copy of the incidents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Message {
    /// When the sender's store last started, in Unix milliseconds. An external store has no such time.
    started_at: Option<u64>,
    /// The sender's deletes before this time are never late, because an earlier release has acknowledged them.
    first_started_at: u64,
    incidents: Incidents,
}

/// What a peer has said about its starts, in Unix milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Start {
    pub first_at: u64,
    pub last_at: u64,
    /// When this process learned of the last start, by its own clock.
    pub heard_at: u64,
}

#[derive(Default)]
struct Known {
    incidents: Incidents,
    is_loaded: bool,
    refreshed_at: Option<Instant>,
    /// The store's session, and when that began.
    session: Option<u64>,
    started_at: Option<u64>,
    /// When the store last failed to answer, unless it has answered since.
    failed_at: Option<u64>,
    first_started_at: Option<u64>,
    /// The starts of each peer, by site ID.
    starts: BTreeMap<String, Start>,
    /// By site ID, the last message that each peer has answered on its present connection.
    told: BTreeMap<String, Message>,
}

/// Returns what a third site with these buckets may know of an incident.
fn for_third_site(incident: &Incident, buckets: &BTreeSet<String>) -> Option<Incident> {
    let shared = BTreeSet::from_iter(incident.covered_buckets.intersection(buckets).cloned());

    // The site may have learned of the incident before that reached a further bucket, and so must learn of its end.
    let may_know = !shared.is_empty() && (shared == incident.covered_buckets || incident.is_closed);
    may_know.then(|| Incident { covered_buckets: shared, ..incident.clone() })
}

/// What this site knows about starts and unforced incidents.
pub(super) struct Record {
    /// This site's ID.
    pub site: String,
    groups: Arc<Groups>,
    journal: Arc<dyn Journal>,
    channel: Arc<SiteChannel>,
    known: Mutex<Known>,
    /// Held while the incidents are read from the journal and written back.
    saving: tokio::sync::Mutex<()>,
}

impl Record {
    pub fn serving(
        site: String,
        groups: Arc<Groups>,
        journal: Arc<dyn Journal>,
        channel: &Arc<SiteChannel>,
    ) -> Arc<Self> {
        // Until the store answers, it counts as having started with this process.
        let started_at = groups.store.external().is_none().then(|| groups.clock.now_millis());
        let known = Mutex::new(Known { started_at, ..Known::default() });
        let saving = Default::default();
        let record = Arc::new(Record { site, groups, journal, channel: channel.clone(), known, saving });

        let serving = record.clone();
        channel.serve(TOPIC, move |caller: Caller, message: Message| {
            let record = serving.clone();
            async move { record.answer(&caller.site, message).await }
        });
        record
    }

    pub fn incidents(&self) -> Incidents {
        self.known.lock().incidents.clone()
    }

    pub fn start_of(&self, site: &str) -> Option<Start> {
        self.known.lock().starts.get(site).copied()
    }

    /// Merges incidents into the saved ones. Only a change costs a request to the journal.
    pub async fn add(&self, incidents: &Incidents) -> Result<(), AdminError> {
        let _turn = self.saving.lock().await;
        let mut merged = self.incidents();
        let before = merged.clone();
        merged.merge(incidents);
        if merged == before {
            return Ok(());
        }

        // Another replicator may have saved something meanwhile.
        merged.merge(&self.read::<Incidents>(INCIDENTS).await?.unwrap_or_default());
        self.write(INCIDENTS, &merged).await?;
        self.known.lock().incidents.merge(&merged);
        Ok(())
    }

    /// Reads what may have changed at this site, and tells it to the peers that do not know it yet.
    pub async fn pass(&self) {
        self.refresh_start().await;
        let refreshed_at = self.known.lock().refreshed_at;
        if refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            self.known.lock().refreshed_at = Some(Instant::now());
            if let Err(error) = self.load().await {
                tracing::debug!(%error, "Cannot read the record of late deletes; will retry.");
            }
        }

        let peers = self.peers();
        join_all(Vec::from_iter(peers.iter().map(|(peer, site)| self.tell(peer, site)))).await;
    }

    /// Lists the name and the site ID of each Peer.
    fn peers(&self) -> Vec<(String, String)> {
        self.groups.rules.borrow().peers.values().map(|it| (it.name.clone(), it.site_id.clone())).collect()
    }

    async fn load(&self) -> Result<(), AdminError> {
        let is_loaded = self.known.lock().is_loaded;
        if is_loaded && !self.journal.catalogs().is_shared() {
            return Ok(());
        }
        let saved = self.read::<Incidents>(INCIDENTS).await?.unwrap_or_default();
        let mut known = self.known.lock();
        known.incidents.merge(&saved);
        known.is_loaded = true;
        Ok(())
    }

    /// Finds out when the store has started. A restart of the replicator alone moves no clients, and so does not count.
    async fn refresh_start(&self) {
        // Until this succeeds, all earlier deletes can be late.
        _ = timeout(PEER_TIMEOUT, self.load_first_start()).await;

        let Ok(Ok(serving)) = timeout(LOCAL_TIMEOUT, self.groups.store.serving(None)).await else {
            self.known.lock().failed_at = Some(self.groups.clock.now_millis());
            return;
        };
        let failed_at = self.known.lock().failed_at.take();
        let Some(session) = serving.map(|serving| serving.verdict.session) else {
            self.known.lock().started_at = None;
            return;
        };
        let last_session = self.known.lock().session;
        if last_session == Some(session) {
            return;
        }

        // Without the journal, the store counts as having just started, which holds back more deletes and never fewer.
        let now = self.groups.clock.now_millis();
        let reading = timeout(LOCAL_TIMEOUT, self.read::<(u64, u64)>(START)).await;
        let saved_at = match reading {
            Ok(Ok(Some((saved_session, at)))) if saved_session == session => Some(at),
            _ => None,
        };

        // The deletes that a store has taken since it answers again are not late.
        let started_at = saved_at.or(failed_at).unwrap_or(now);
        {
            // Several connections can get here at once, and all peers must learn the same time.
            let mut known = self.known.lock();
            if known.session == Some(session) {
                return;
            }
            (known.session, known.started_at) = (Some(session), Some(started_at));
        }
        if saved_at.is_none() {
            _ = timeout(LOCAL_TIMEOUT, self.write(START, &(session, started_at))).await;
        }
    }

    async fn load_first_start(&self) -> Result<(), AdminError> {
        let is_known = self.known.lock().first_started_at.is_some();
        if is_known || self.groups.store.external().is_some() {
            return Ok(());
        }
        let now = self.groups.clock.now_millis();
        let saved = self.read::<u64>(FIRST_START).await?;
        if saved.is_none() {
            self.write(FIRST_START, &now).await?;
        }
        self.known.lock().first_started_at = Some(saved.unwrap_or(now));
        Ok(())
    }

    /// Returns a message that names this site's starts.
    fn message(&self, incidents: Incidents) -> Message {
        let known = self.known.lock();
        Message { started_at: known.started_at, first_started_at: known.first_started_at.unwrap_or(0), incidents }
    }

    async fn read<T: DeserializeOwned>(&self, subject: &str) -> Result<Option<T>, AdminError> {
        let states = self.journal.verb_states().await?;
        Ok(states.iter().find(|(name, _)| name == subject).and_then(|(_, text)| serde_json::from_str(text).ok()))
    }

    async fn write(&self, subject: &str, state: &(impl Serialize + Sync)) -> Result<(), AdminError> {
        let text = serde_json::to_string(state).expect("all map keys are strings");
        Ok(self.journal.set_verb_state(subject, Some(&text)).await?)
    }

    /// Selects the incidents that concern this site and another one. The rest name buckets and keys that it may not know.
    fn shared_with(&self, site: &str, incidents: &Incidents) -> Incidents {
        let is_between =
            |down: &str, covering: &str, it: &Incident| it.site == down && it.covered_by.as_deref() == Some(covering);
        let mut buckets = None;
        let mut all = Vec::new();
        for it in &incidents.all {
            let is_covered_by_either = it.covered_by.as_deref().is_some_and(|by| by == site || by == self.site);
            if is_between(site, &self.site, it) || is_between(&self.site, site, it) {
                all.push(it.clone());
            } else if is_covered_by_either {
                all.extend(for_third_site(it, buckets.get_or_insert_with(|| self.buckets_sent_to(site))));
            }
        }
        Incidents { all, ..Default::default() }
    }

    fn buckets_sent_to(&self, site: &str) -> BTreeSet<String> {
        let set = self.groups.links.applied();
        let is_site = |peer: &str| set.peers.get(peer).is_some_and(|it| it.site_id == site);
        set.links_of(&self.groups.site)
            .filter(|(_, to)| is_site(&to.peer))
            .map(|(rule, _)| rule.bucket.clone())
            .collect()
    }

    async fn hear(&self, site: &str, incidents: &Incidents) -> Result<(), AdminError> {
        let theirs = self.shared_with(site, incidents);
        if theirs.all.is_empty() {
            return Ok(());
        }

        // The limit bounds what a peer can make this site save.
        let mut merged = self.shared_with(site, &self.incidents());
        merged.merge(&theirs);
        if !merged.fits() {
            return Err(AdminError::Conflict("the record of late deletes is too large".into()));
        }
        self.add(&theirs).await
    }

    async fn answer(&self, site: &str, message: Message) -> Result<Incidents, CallError> {
        if let Some(last_at) = message.started_at {
            let same = self.start_of(site).filter(|known| known.last_at == last_at);
            let heard_at = same.map_or_else(|| self.groups.clock.now_millis(), |known| known.heard_at);
            self.known
                .lock()
                .starts
                .insert(site.into(), Start { first_at: message.first_started_at, last_at, heard_at });
        }
        self.hear(site, &message.incidents).await.map_err(|error| CallError::Unavailable(error.to_string()))?;
        Ok(self.shared_with(site, &self.incidents()))
    }

    async fn tell(&self, peer: &str, site: &str) {
        let message = self.message(self.shared_with(site, &self.incidents()));
        let is_told = self.known.lock().told.get(site) == Some(&message);
        if is_told || message == Message::default() {
            return;
        }

        let answer = self.channel.call::<Message, Incidents>(peer, TOPIC, &message, PEER_TIMEOUT).await;
        let is_settled = match answer {
            Ok(theirs) => self.hear(site, &theirs).await.is_ok(),
            Err(error) => error == CallError::Unsupported,
        };
        if is_settled {
            self.known.lock().told.insert(site.into(), message);
        }
    }

    /// Names this site's start on a new connection. A peer that does not answer is told again in the next pass.
    async fn announce(&self, site: &str, connection: &Connection) {
        self.refresh_start().await;
        let message = self.message(Incidents::default());
        if message.started_at.is_some() {
            _ = call_on::<Message, Incidents>(connection, TOPIC, &message, PEER_TIMEOUT).await;
        }
        self.known.lock().told.remove(site);
    }
}

/// A transport that announces this site's start on each new connection.
pub(super) struct Announcing {
    pub inner: Arc<dyn Dial>,
    pub record: Arc<Record>,
}

#[async_trait]
impl Dial for Announcing {
    async fn dial(&self, target: &Target, identity: &Identity, tasks: &TaskTracker) -> Result<Connection, DialError> {
        let connection = self.inner.dial(target, identity, tasks).await?;
        self.record.announce(&target.peer_site, &connection).await;
        Ok(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_third_site_learns_of_no_bucket_that_it_lacks() {
        let names = |all: &[&str]| BTreeSet::from_iter(all.iter().copied().map(String::from));
        let open = Incident { covered_buckets: names(&["a", "b"]), ..Incident::default() };
        assert_eq!(for_third_site(&open, &names(&["a", "b", "c"])).as_ref(), Some(&open));
        assert_eq!(for_third_site(&open, &names(&["a"])), None);

        let closed = Incident { is_closed: true, ..open };
        assert_eq!(for_third_site(&closed, &names(&["a"])).unwrap().covered_buckets, names(&["a"]));
        assert_eq!(for_third_site(&closed, &names(&["c"])), None);
    }

    #[test]
    fn the_golden_message_is_read_and_written() {
        let golden = concat!(
            r#"{"started_at":20,"first_started_at":5,"#,
            r#""incidents":{"all":[{"site":"fra","forced_at":20,"missing_since":9,"returned_at":20,"#,
            r#""is_shared":false,"undone":[],"dismissed":[],"tally":null,"is_closed":false,"#,
            r#""covered_by":"ams","covered_buckets":["photos"]}],"marks_covers_since":{}}}"#
        );
        let message: Message = serde_json::from_str(golden).unwrap();
        assert!(message.incidents.all[0].is_unforced());
        assert_eq!(serde_json::to_string(&message).unwrap(), golden);
    }
}
