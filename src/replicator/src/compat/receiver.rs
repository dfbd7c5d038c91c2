//! The released `SiteReceiver`. Programs construct it from its fields, so it cannot hold the product's receiver. Instead,
//! each request builds one from those fields.
use crate::Replicator;
use crate::inbound::receive::{self, Counts, Epochs, SiteServices};
use crate::outbound::drill_registry;
use crate::outbound::refill::Refill;
use crate::state::grants::Grants;
use async_trait::async_trait;
use isthmus_backend::compat::{Provisioning, Store, adopt, adopt_provisioning, expose};
use isthmus_journal::Journal;
use isthmus_peer::frame::bucket::BucketAsk;
use isthmus_peer::frame::content::ContentAsk;
use isthmus_peer::frame::drill::DrillAsk;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_peer::frame::roles::RoleNews;
use isthmus_peer::ordered::Slot;
use isthmus_peer::{Ack, Incoming, Receiver};
use isthmus_report::capability::Capability;
use isthmus_rule::channel::Snapshots;
use isthmus_rule::compat::snapshot::Snapshot;
use isthmus_telemetry::metrics::Metrics;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use storage_core::clock::Clock;
use storage_model::wire::Fields;
use storage_object::coordination::WritePreconditions;
use tokio::sync::watch;

/// The receiving side of a site.
pub struct SiteReceiver {
    /// This site's siteID.
    pub site_id: String,
    pub rules: watch::Receiver<Snapshot>,
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    /// The failover drills in which this site takes part.
    pub drills: Arc<Drills>,
    /// The data loss and resync state of this site and its peers.
    pub refill: Arc<Refill>,
    /// For each incoming link: the highest epoch (ownership counter) seen, and the time in Unix milliseconds when the journal
    /// last confirmed that epoch.
    pub epochs: Mutex<BTreeMap<String, (u64, u64)>>,
    /// The number of write conflicts detected since the process started.
    pub conflicts: AtomicU64,
    /// The number of incoming versions rejected since the process started.
    pub refused: AtomicU64,
}

/// Tracks all failover drills in which this site takes part.
// As the only released field that can grow, it also keeps whatever else the product's receiver needs between requests.
#[derive(Default)]
pub struct Drills {
    drills: Arc<drill_registry::Drills>,
    grants: Arc<Grants>,
    /// Replaces `grants` once a program has called `set_provisioning`.
    provisioned_grants: OnceLock<Arc<Grants>>,
    site: Option<SiteServices>,
    epochs: Arc<Epochs>,
    counts: Arc<Counts>,
    /// The replicator's snapshots, and the released channel that stands for them.
    followed: Option<(Snapshots, watch::Receiver<Snapshot>)>,
}

impl Replicator {
    /// The handler to which the peer listener passes incoming versions.
    pub fn receiver(&self) -> Arc<SiteReceiver> {
        self.released_receiver.get_or_init(|| Arc::new(SiteReceiver::around(&self.receive))).clone()
    }
}

impl SiteReceiver {
    /// Lets the receiver ask the store for its audit bucket. Without this, patterns match no bucket with Object Lock.
    pub fn set_provisioning(&self, provisioning: Arc<dyn Provisioning>) {
        self.drills.provisioned_grants.get_or_init(|| Arc::new(Grants::new(Some(adopt_provisioning(provisioning)))));
    }

    fn around(own: &receive::SiteReceiver) -> SiteReceiver {
        let rules = match &own.rules {
            Snapshots::Released(converter) => converter.channel.clone(),
            Snapshots::Own(_) => watch::channel(Snapshot::default()).1,
        };
        let drills = Drills {
            drills: own.drills.clone(),
            grants: own.grants.clone(),
            provisioned_grants: OnceLock::new(),
            site: own.site.clone(),
            epochs: own.epochs.clone(),
            counts: own.counts.clone(),
            followed: Some((own.rules.clone(), rules.clone())),
        };
        SiteReceiver {
            site_id: own.site_id.clone(),
            rules,
            store: expose(own.store.clone()),
            journal: own.journal.clone(),
            clock: own.clock.clone(),
            metrics: own.metrics.clone(),
            drills: Arc::new(drills),
            refill: own.refill.clone(),
            epochs: Mutex::default(),
            conflicts: AtomicU64::default(),
            refused: AtomicU64::default(),
        }
    }

    /// Builds the product's receiver for one request.
    fn own(&self) -> receive::SiteReceiver {
        let Drills { drills, grants, provisioned_grants, site, epochs, counts, followed } = &*self.drills;
        let rules = match followed {
            Some((own, released)) if released.same_channel(&self.rules) => own.clone(),
            _ => self.rules.clone().into(),
        };
        receive::SiteReceiver {
            site_id: self.site_id.clone(),
            rules,
            store: adopt(self.store.clone()),
            journal: self.journal.clone(),
            clock: self.clock.clone(),
            metrics: self.metrics.clone(),
            grants: provisioned_grants.get().unwrap_or(grants).clone(),
            drills: drills.clone(),
            refill: self.refill.clone(),
            outages: self.refill.outages.clone(),
            site: site.clone(),
            epochs: epochs.clone(),
            counts: counts.clone(),
        }
    }

    /// Shows the product's counts in the released fields.
    fn show_counts(&self) {
        let Counts { conflicts, refused } = &*self.drills.counts;
        self.conflicts.fetch_max(conflicts.load(Ordering::Relaxed), Ordering::Relaxed);
        self.refused.fetch_max(refused.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Passes a version on, and then shows what that has changed in the released fields.
    async fn take<F>(&self, incoming: Incoming, pass_on: impl FnOnce(receive::SiteReceiver, Incoming) -> F) -> Ack
    where
        F: Future<Output = Ack>,
    {
        let link = format!("{}/{}", incoming.site, incoming.link);
        let ack = pass_on(self.own(), incoming).await;

        let seen = self.drills.epochs.lock().expect("the lock is not poisoned").get(&link).copied();
        self.epochs.lock().expect("the lock is not poisoned").extend(seen.map(|seen| (link, seen)));
        self.show_counts();
        ack
    }

    /// Waits for the answer to any other request, which may count a conflict or a refusal too.
    async fn counted<T>(&self, answer: impl Future<Output = T>) -> T {
        let answer = answer.await;
        self.show_counts();
        answer
    }
}

#[async_trait]
impl Receiver for SiteReceiver {
    async fn receive(&self, incoming: Incoming) -> Ack {
        self.take(incoming, |own, incoming| async move { own.receive(incoming).await }).await
    }

    async fn stage(&self, incoming: Incoming, slot: Slot) -> Ack {
        self.take(incoming, |own, incoming| async move { own.stage(incoming, slot).await }).await
    }

    async fn decide(&self, incoming: Incoming, terms: WritePreconditions) -> Ack {
        self.take(incoming, |own, incoming| async move { own.decide(incoming, terms).await }).await
    }

    fn publishes(&self) -> bool {
        self.own().publishes()
    }

    fn capabilities(&self) -> &'static [Capability] {
        self.own().capabilities()
    }

    fn takes_pieces(&self) -> bool {
        self.own().takes_pieces()
    }

    async fn highest_epoch(&self, site: &str, link: &str) -> u64 {
        self.own().highest_epoch(site, link).await
    }

    async fn lend(&self, peer: &str, read: ReadRequest) -> ReadAnswer {
        self.counted(self.own().lend(peer, read)).await
    }

    async fn answer(&self, site: &str, peer: &str, question: Question) -> Answer {
        self.counted(self.own().answer(site, peer, question)).await
    }

    async fn bucket(&self, site: &str, peer: &str, ask: BucketAsk) -> Answer {
        self.counted(self.own().bucket(site, peer, ask)).await
    }

    async fn contents(&self, site: &str, peer: &str, ask: ContentAsk) -> Answer {
        self.counted(self.own().contents(site, peer, ask)).await
    }

    async fn roles(&self, site: &str, peer: &str, news: Vec<RoleNews>) -> Answer {
        self.counted(self.own().roles(site, peer, news)).await
    }

    async fn call(&self, site: &str, peer: &str, request: Fields) -> Fields {
        self.counted(self.own().call(site, peer, request)).await
    }

    async fn drill(&self, site: &str, peer: &str, ask: DrillAsk) -> Answer {
        self.counted(self.own().drill(site, peer, ask)).await
    }
}
