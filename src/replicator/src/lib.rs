//! The replicator of one site. For each new rule set it starts, updates and stops one link per rule and peer. It also
//! keeps one connection to each peer, and reports the site's status.
//!
//! [`Replicator`] creates the services in the submodules, runs them and assembles their reports. Each service owns its
//! state and knows only the services that it uses. `isthmus_link` makes the decisions about each version. Status reports
//! never wait for a peer. `isthmus_process::replication` creates and runs the replicator.
//!
//! # Lock order
//! Only one task applies rule sets, first to the connections and then to the links. Readers may see the state between
//! two of its steps, so they treat a missing connection or link as not started. Locks that nest are taken in this order:
//! 1. journal access for suspensions, then for jobs (both are held across `await`);
//! 2. the reports of `Verifications`;
//! 3. the state of `Links`, or a borrow of the current resources (never both);
//! 4. the participations in `Drills`.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod commands;
pub mod drill;
pub mod error;
pub mod inbound;
pub mod monitoring;
pub mod operations;
pub mod outbound;
pub mod sharing;
pub mod state;

use commands::explain::Explainer;
use commands::links::Commands;
use drill::{DrillRunner, DrillSite};
use inbound::completeness::CompletenessCheck;
use inbound::lost_data::LostDataFetcher;
use inbound::read::ReadSources;
use inbound::read::neighbour::Neighbours;
use inbound::receive::{SiteReceiver, stale_pieces};
use inbound::verifications::Verifications;
use isthmus_backend::{Cursor, Destinations, Provisioning, Store};
use isthmus_peer::channel::SiteChannel;
use isthmus_peer::client::{Dial, PeerClient};
use isthmus_report::{LinkReport, OtherCertificates, ProblemReport, Problems, SiteReport, Validity, VerifyReport};
use isthmus_rule::refs::Refs;
use isthmus_rule::{Resources, SiteDoc};
use isthmus_telemetry::service_gauges;
use monitoring::link_status::LinkStatus;
use monitoring::received::lifecycle::LifecycleSources;
use operations::consumers::Consumers;
use operations::coordination::Coordination;
use operations::jobs::{JobRunner, Jobs};
use operations::protection::Protection;
use operations::protection::holdings::Holdings;
use outbound::compare::Comparer;
use outbound::connections::Connections;
use outbound::drill_registry::Drills;
use outbound::links::Links;
use outbound::offers::Offers;
use outbound::refill::Refill;
use outbound::resources::SiteResources;
use sharing::endpoints::Endpoints;
use sharing::members::Members;
use state::accepted_documents::AcceptedDocuments;
use state::destinations;
use state::grants::Grants;
use state::health::Health;
use state::readiness::{Phase, Readiness};
use state::suspensions::SuspensionStore;
use state::tasks::Tasks;
use state::upgrade::Upgrade;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::identity::Identity;
use storage_core::with_clones;
use storage_core::worker::{self, Worker};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long closing the connections and releasing the leases in the journal may take once the links have drained.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before saving the accepted resources again after the journal failed.
const SAVE_RETRY: Duration = Duration::from_secs(30);

/// The replicator of one site.
pub struct Replicator {
    /// The name of the Site resource.
    site: String,
    site_id: String,
    shared: SiteResources,
    /// Opens connections to peers.
    dial: Arc<dyn Dial>,
    /// Certificate and trusted CAs of the peer listener.
    listener: Arc<Identity>,
    /// Certificates of the other listeners of this process.
    other_certificates: OtherCertificates,
    rules: watch::Receiver<Resources>,
    tasks: Tasks,
    /// Wakes [`Replicator::run`] to plan the links again: suspensions, drills or migrations have changed.
    replan: Arc<Notify>,
    /// Where the buckets are replicated to; `None` until the rules are known.
    destinations: watch::Sender<Option<Destinations>>,
    readiness: Readiness,
    connections: Arc<Connections>,
    pub channel: Arc<SiteChannel>,
    pub members: Arc<Members>,
    pub teams: Arc<operations::teams::Teams>,
    pub endpoints: Arc<Endpoints>,
    links: Arc<Links>,
    status: LinkStatus,
    elsewhere: Arc<monitoring::elsewhere::Elsewhere>,
    pub(crate) received: Arc<monitoring::received::Receipts>,
    lifecycle_sources: LifecycleSources,
    suspensions: Arc<SuspensionStore>,
    upgrade: Arc<Upgrade>,
    verifications: Arc<Verifications>,
    pub jobs: Arc<Jobs>,
    pub migrations: Arc<operations::migration::Migrations>,
    job_runner: JobRunner,
    restores: Arc<operations::restore::Restores>,
    drills: Arc<Drills>,
    grants: Arc<Grants>,
    pub drill_runner: Arc<DrillRunner>,
    refill: Arc<Refill>,
    fetcher: Arc<inbound::pull::Fetcher>,
    resync: Arc<inbound::pull::Resync>,
    pulls: Arc<inbound::pull::Requests>,
    copies: Arc<outbound::import::pull::CopyPulls>,
    completeness: CompletenessCheck,
    receive: Arc<SiteReceiver>,
    reads: Arc<ReadSources>,
    lost_data: LostDataFetcher,
    pub consumers: Consumers,
    protection: Arc<Protection>,
    coordination: Arc<Coordination>,
    pub failover: Arc<operations::failover::Failover>,
    health: Arc<Health>,
    pub commands: Commands,
    pub explainer: Explainer,
}

impl Replicator {
    /// Creates a replicator without starting any task. Without `provisioning`, it cannot create or list buckets.
    pub fn new(
        doc: &SiteDoc,
        shared: SiteResources,
        refs: Refs,
        listener: Arc<Identity>,
        rules: watch::Receiver<Resources>,
        provisioning: Option<Arc<dyn Provisioning>>,
    ) -> Self {
        let (site, site_id) = (doc.name.clone(), doc.site_id.clone());
        let SiteResources { store, journal, clock, metrics, .. } = shared.clone();
        let (tasks, replan, drills, health): (Tasks, Arc<Notify>, Arc<Drills>, Arc<Health>) = Default::default();
        let refill = Arc::new(with_clones!(Refill::new(store, journal, clock)));
        let outages = refill.outages.clone();
        let comparer = with_clones!(Comparer { store, clock, refill });
        let connections =
            Arc::new(Connections::new(doc, refs.clone(), listener.clone(), journal.clone(), tasks.tracker.clone()));
        let channel = Arc::new(SiteChannel::new(connections.clone()));
        let members = Arc::new(with_clones!(Members::new(store, clock, channel, provisioning)));
        let grants = Arc::new(Grants::new(provisioning));
        let (namespace, changed) = Default::default();
        let endpoints =
            Arc::new(with_clones!(Endpoints { site, rules, members, channel, journal; namespace, changed }));
        let suspensions = Arc::new(with_clones!(SuspensionStore::new(journal, store, replan)));
        let offers = with_clones!(Offers::serving(site, rules, grants, members));
        outbound::namesakes::serve(&offers);
        let links =
            Arc::new(with_clones!(Links::new(site, shared, refs, drills, offers, suspensions, comparer, tasks)));
        let observations = &refill.observations;
        let status = with_clones!(LinkStatus { observations, store, site, rules, links, suspensions, members, clock });
        let elsewhere = Arc::new(with_clones!(monitoring::elsewhere::Elsewhere::new(shared, status, refill)));
        let sender = with_clones!(monitoring::received::sender::Sender::new(status, elsewhere, refill, members));
        let instances = sender.instances.clone();
        let instance = connections.instance.clone();
        let received = monitoring::received::Receipts::new(&shared, sender, instance, channel.clone(), tasks.clone());
        let (name, id) = (&site, &site_id);
        let copies = Arc::new(outbound::import::pull::CopyPulls::new(refs, replan.clone()));
        let upgrade = Arc::new(Upgrade::new(journal.clone(), store.clone()));
        let pulling = with_clones!(inbound::pull::Site {
            name,
            id,
            rules,
            links,
            members,
            connections,
            grants,
            outages,
            comparer,
            upgrade,
            copies
        });
        let pulling = Arc::new(pulling);
        inbound::pull::serve(&pulling, &channel);
        let fetcher = Arc::new(inbound::pull::Fetcher::new(pulling.clone()));
        let pulls = Arc::new(inbound::pull::Requests::new(fetcher.clone(), tasks.clone()));
        let resync = Arc::new(inbound::pull::Resync::new(fetcher.clone(), pulls.clone()));
        let verifications = Arc::new(with_clones!(Verifications::new(links, comparer, fetcher, tasks)));
        let jobs = Arc::new(with_clones!(Jobs::new(journal, clock, links)));
        let migrations = operations::migration::Migrations::new(&shared, &status, replan.clone());
        let holdings = with_clones!(Holdings { site, rules, store, grants, members, channel });
        let protection =
            Arc::new(Protection::new(holdings, links.clone(), health.clone(), clock.clone(), tasks.clone()));
        let reads = Arc::new(with_clones!(ReadSources { site, links, connections, drills, grants, refill, members }));
        let coordination = Arc::new(Coordination::new(
            &status,
            refill.clone(),
            elsewhere.clone(),
            connections.clone(),
            journal.clone(),
        ));
        let groups = Arc::new(operations::failover::Groups::new(&status, refill.clone(), received.clone()));
        outages.is_loading.store(groups.is_needed(), Ordering::SeqCst);
        let votes = with_clones!(operations::failover::Votes::new(groups, elsewhere, status, members));
        let failover = operations::failover::Failover::new(
            votes,
            &channel,
            coordination.clone(),
            received.clone(),
            site_id.clone(),
            journal.clone(),
        );
        let receive = Arc::new(SiteReceiver {
            site_id: site_id.clone(),
            rules: rules.clone(),
            store: store.clone(),
            journal: journal.clone(),
            clock: clock.clone(),
            metrics,
            grants: grants.clone(),
            drills: drills.clone(),
            refill: refill.clone(),
            outages: outages.clone(),
            unsent: failover.late.unsent.clone(),
            channel: channel.clone(),
            members: members.clone(),
            figures: received.figures.clone(),
            instances,
            epochs: Default::default(),
            counts: Default::default(),
        });
        inbound::receive::ordered::serve(&receive, &channel);
        inbound::receive::history::serve(&receive, received.clone(), &channel);
        let restoring = with_clones! {
            operations::restore::Site { status, elsewhere, received, members, connections, channel, comparer }
        };
        let restores = Arc::new(operations::restore::Restores::new(restoring, jobs.clone(), shared.claims.clone()));
        Replicator {
            teams: Arc::new(with_clones!(operations::teams::Teams::new(
                shared, status, elsewhere, members, failover, restores, endpoints
            ))),
            restores,
            job_runner: with_clones!(JobRunner { jobs, comparer, tasks }),
            drill_runner: Arc::new(DrillRunner::new(DrillSite {
                site_id: site_id.clone(),
                shared: shared.clone(),
                listener: listener.clone(),
                rules: rules.clone(),
                drills: drills.clone(),
                connections: connections.clone(),
                links: links.clone(),
                status: status.clone(),
                verifications: verifications.clone(),
                comparer: comparer.clone(),
                coordination: coordination.clone(),
                replan: replan.clone(),
                failover: failover.clone(),
                tasks: tasks.clone(),
            })),
            fetcher,
            pulls,
            copies,
            completeness: CompletenessCheck::new(&shared, pulling, resync.clone(), received.clone(), groups),
            resync,
            receive,
            lost_data: LostDataFetcher::new(store.clone(), reads.clone()),
            reads,
            protection,
            consumers: with_clones!(Consumers { shared, rules, health }),
            commands: Commands { journal, migrations: migrations.clone(), status: status.clone(), outages },
            explainer: Explainer { site_id: site_id.clone(), status: status.clone() },
            elsewhere,
            lifecycle_sources: with_clones!(LifecycleSources::new(received, grants, offers)),
            received,
            site,
            site_id,
            shared,
            dial: Arc::new(PeerClient),
            listener,
            other_certificates: Arc::new(Vec::new),
            rules,
            tasks,
            replan,
            destinations: watch::Sender::default(),
            readiness: Readiness::default(),
            members,
            endpoints,
            channel,
            connections,
            coordination,
            failover,
            links,
            status,
            suspensions,
            upgrade,
            verifications,
            jobs,
            migrations,
            drills,
            grants,
            refill,
            health,
        }
    }

    /// Replaces TCP with another transport for connections to peers.
    pub fn dialling(mut self, dial: Arc<dyn Dial>) -> Self {
        self.dial = dial;
        self
    }

    /// Adds the certificates of the process's other listeners to the site's status report.
    pub fn also_showing(mut self, others: OtherCertificates) -> Self {
        self.other_certificates = others;
        self
    }

    /// Records whether the site was connected to another site before this process started.
    pub fn having_had_peers(mut self, had_peers: bool) -> Self {
        self.completeness.had_peers = had_peers;
        self
    }

    /// Returns the sites whose multipart uploads a forced failover has given up.
    pub fn lost_sites(&self) -> operations::remote_uploads::LostSites {
        operations::remote_uploads::LostSites(self.refill.outages.clone())
    }

    /// Begins a resync at the start, because an operator has said that the site has lost data.
    pub fn declare_loss(&self, loss: outbound::refill::DeclaredLoss) {
        self.refill.declare(loss);
    }

    /// Returns the handler to which the peer listener passes incoming requests.
    pub fn receiver(&self) -> Arc<dyn isthmus_peer::Receiver> {
        self.receive.clone()
    }

    /// Records the position at which the local change feed ended before this process accepted writes. Data loss is detected
    /// from this position, because new writes would move the end forward and hide the loss.
    pub fn store_ended_at(&self, end: Cursor) {
        self.refill.store_ended_at(end);
    }

    /// This site's local store.
    pub fn local_store(&self) -> &Arc<dyn Store> {
        &self.shared.store
    }

    /// Applies each new rule set until `stop` is cancelled, then drains the links while their connections are still open. A
    /// link that has not drained after [`isthmus_support::shutdown::DRAIN`] is logged and aborted. Its in-flight versions are resent after a
    /// restart. Dropping this future aborts the links too.
    pub async fn run(&self, stop: CancellationToken) {
        self.run_boxed(stop).await;
    }

    /// Returns a boxed future, so that this crate compiles it instead of each crate that awaits it.
    fn run_boxed(&self, stop: CancellationToken) -> futures::future::BoxFuture<'_, ()> {
        Box::pin(self.run_services(stop))
    }

    async fn run_services(&self, stop: CancellationToken) {
        let stopping = &self.tasks.stopping;
        let _serving = self.channel.serving();
        // It has its own task, so that applying a large rule set delays no link's news.
        let (activity, shared, refill) = (self.links.activity.clone(), self.shared.clone(), self.refill.clone());
        let following = stopping.child_token();
        self.tasks.spawn_until(following.clone(), async move {
            activity.follow(&*shared.store, &*shared.clock, &refill).await
        });
        let (uploads, shared) = (self.links.uploads.clone(), self.shared.clone());
        self.tasks.spawn_until(following.clone(), async move { uploads.follow(&*shared.store, &*shared.clock).await });
        let _following = following.drop_guard();
        tokio::join!(
            self.replicate(stop),
            stopping.run_until_cancelled(self.job_runner.run()),
            stopping.run_until_cancelled(self.restores.run(|| self.is_ready() && !self.members.is_loading())),
            stopping.run_until_cancelled(destinations::publish(&*self.shared.store, self.destinations.subscribe())),
            stopping.run_until_cancelled(self.coordination.run()),
            stopping.run_until_cancelled(self.failover.run()),
            stopping.run_until_cancelled(self.failover.follow_outages(&self.refill.outages, &*self.fetcher)),
            stopping.run_until_cancelled(self.status.share(&self.shared)),
            stopping.run_until_cancelled(self.resync.run()),
            stopping.run_until_cancelled(self.completeness.run(|| self.is_ready())),
            stopping.run_until_cancelled(self.received.clone().run()),
            stopping.run_until_cancelled(self.lifecycle_sources.run(|| self.is_ready() && !self.members.is_loading())),
            stopping.run_until_cancelled(self.lost_data.run(|| self.is_ready())),
            stopping.run_until_cancelled(self.consumers.drop_orphans(|| self.is_ready() && !self.members.is_loading()))
        );
    }

    async fn replicate(&self, stop: CancellationToken) {
        let mut rules = self.rules.clone();
        // Claims are renewed until the last link has drained and released its own.
        let (drained, claims) = (CancellationToken::new(), self.shared.claims.clone());
        let until_drained = drained.clone();
        let renewals = tokio::spawn(worker::inherit(async move { claims.keep(until_drained).await }));
        let forget_pieces = stale_pieces::run(self.shared.store.clone(), self.rules.clone(), self.shared.clock.clone());
        self.tasks.spawn(forget_pieces);
        let watch_health = self.health.clone().watch(self.shared.store.clone(), self.shared.journal.clone());
        self.tasks.spawn(watch_health);
        let backed_up = self.suspensions.clone();
        self.tasks.spawn(async move { backed_up.keep_backup().await });
        let dial = self.failover.late.unsent.announcing(self.dial.clone());
        let mut documents = AcceptedDocuments::default();
        let planner = Worker::start("link-planner");
        let Replicator { shared, suspensions, jobs, refill, health, replan, .. } = self;
        let worker = Worker::start("journal-reload");
        let observations = &*self.status.observations;
        let reloader =
            operations::reload::Reloader { worker, shared, suspensions, jobs, observations, refill, health, replan };
        stop.run_until_cancelled(reloader.first_suspensions()).await;
        stop.run_until_cancelled(self.load_upgrade(&planner)).await;
        self.refill.evaluate_start().await;
        while !stop.is_cancelled() {
            let (mut set, is_loading) = {
                let snapshot = rules.borrow_and_update();
                (snapshot.clone(), self.members.is_loading())
            };
            let unmet = set.unmet(&self.site);
            // The links keep their resources, and must not keep the much larger saved forms alive.
            let accepted = std::mem::take(&mut set.accepted);
            let knows_deletes = self.upgrade.lay_over(&mut set);
            self.migrations.lay_over(&mut set);
            self.copies.lay_over(&mut set);
            let has_all_suspensions = self.suspensions.is_complete();
            self.suspensions.current().lay_over(&mut set);
            self.drills.lay_over(&mut set, &self.site);
            let applied = self.is_ready().then(|| self.links.applied());
            let saving = Box::pin(state::handovers::save(&*shared.journal, applied.as_deref(), &set, &self.site));
            let warning = "Cannot pass backlogs between rules in the journal; changed rules wait until that succeeds.";
            let Some(successors) = planner.try_pass(warning, saving).await else {
                stop.run_until_cancelled(tokio::time::sleep(state::handovers::RETRY)).await;
                continue;
            };
            drop(applied);
            self.destinations.send_modify(|all| {
                match all {
                    Some(all) => destinations::update(all, &self.links.applied(), &set, &self.site),
                    // The store keeps its list until the derived rules are known.
                    None if is_loading => {}
                    None => destinations::update(all.get_or_insert_default(), &Default::default(), &set, &self.site),
                }
                if let Some(all) = all {
                    destinations::set_placeholders(all, &unmet);
                }
            });
            self.coordination.apply(&set, unmet);
            let apply = async {
                self.connections.apply(&set, &dial).await;
                self.links.apply(set, &successors, &self.connections).await;
                self.coordination.refresh();
                self.links.may_start.send_replace(has_all_suspensions && knows_deletes);
                documents.keep(&*self.shared.journal, &accepted).await
            };
            let warning = "Cannot save the accepted resources in the journal; will retry.";
            let is_saved = planner.try_pass(warning, apply).await.is_some();
            drop(accepted);
            self.readiness.enter(Phase::Ready);
            tokio::select! {
                () = stop.cancelled() => {}
                changed = rules.changed() => if changed.is_err() { break },
                () = reloader.other_suspensions() => {}
                () = tokio::time::sleep(SAVE_RETRY), if !is_saved => {}
            }
        }
        self.readiness.enter(Phase::Stopping);
        self.tasks.stopping.cancel();
        self.links.drain().await;
        self.connections.stop();
        drained.cancel();
        self.tasks.tracker.close();
        let ended = async {
            // It fails only by a panic, which its worker has recorded.
            let _ = renewals.await;
            self.tasks.tracker.wait().await;
        };
        if timeout(CLOSE_TIMEOUT, ended).await.is_err() {
            tracing::warn!("Timed out closing the peer connections or the journal; shutting down anyway.");
        }
    }

    /// Waits until the journal has said since when the links send permanent deletes. A new answer is saved in the background.
    async fn load_upgrade(&self, planner: &Worker) {
        let now = self.shared.clock.now_millis();
        let warning = "Cannot read the time of the upgrade from the journal; links will start once it is readable.";
        while planner.try_pass(warning, self.upgrade.load(&self.rules, now)).await.is_none() {
            tokio::time::sleep(state::handovers::RETRY).await;
        }
        let (upgrade, rules, replan) = (self.upgrade.clone(), self.rules.clone(), self.replan.clone());
        self.tasks.spawn(async move { upgrade.save(rules, now, &replan).await });
    }

    /// Name of the Site resource this process serves.
    pub fn site_name(&self) -> &str {
        &self.site
    }

    /// Returns the current time by this process's clock, in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.shared.clock.now_millis()
    }

    /// Whether any link of this rule is running or still shutting down in this process.
    pub fn runs_links_of(&self, rule_uid: &str) -> bool {
        self.links.runs_links_of(rule_uid)
    }

    /// Whether a deleted rule has been fully cleaned up, with no link running here or recorded in the journal.
    pub async fn has_left(&self, rule_uid: &str) -> bool {
        !self.runs_links_of(rule_uid)
            && self.shared.journal.links(Some(rule_uid)).await.is_ok_and(|links| links.is_empty())
    }

    /// Whether the first rule set has been applied and the process is not shutting down.
    pub fn is_ready(&self) -> bool {
        self.readiness.phase() == Phase::Ready
    }

    /// Returns the full status report of this site, from memory.
    pub fn report(&self) -> SiteReport {
        // This comes first, so that nothing that was read during the start passes for complete.
        let starting = self.readiness.condition(&self.site);
        let now = self.shared.clock.now_millis();
        let mut peers: Vec<_> = self.connections.all().iter().map(|peer| peer.report(now)).collect();
        peers.extend(self.links.external_targets());
        let mut links = self.status.reports();
        self.protection.mark_incomplete(&mut links);
        let (store, store_unknown) = match self.health.store() {
            Ok(store) => (store, None),
            Err(why) => (None, Some(why.to_string())),
        };
        let mut other_certificates = (self.other_certificates)();
        other_certificates.extend(store.iter().flat_map(|store| store.certificates.clone()));
        let of_group = self.members.group_conditions.borrow().clone();
        let consistency = self.status.consistency(&links);
        let passes = [self.health.passes.get().unwrap_or_default(), self.links.turns.passes.list()].concat();
        let journal_failure = self.links.journal_failure().or_else(|| self.health.journal_failure.get());
        let failover_groups = self.failover.reports();
        let conditions = [
            Vec::from_iter(starting),
            self.health.crashes(&self.site),
            self.health.overdue(&self.site, &passes, now),
            self.members.report().conditions(),
            of_group,
            failover_groups.iter().flat_map(|group| group.conditions()).collect(),
            self.protection.conditions(),
            self.completeness.conditions(),
            self.received.conditions(&links),
            self.received.duplicates(),
            self.lifecycle_sources.conditions(),
            isthmus_report::erasure::conditions(&self.site, &self.jobs.erasures()),
            consistency.iter().flat_map(|it| [it.condition(), it.window_condition()]).flatten().collect(),
            journal_failure.iter().map(|failure| failure.condition(&self.site)).collect(),
        ];
        let mut guarantees = self.coordination.reports();
        guarantees.iter_mut().for_each(|it| it.apply_roles(&failover_groups));
        let snapshot = self.rules.borrow();
        let mut unneeded_consumers =
            operations::consumers::unneeded(&snapshot, self.health.consumers.get().unwrap_or_default());
        // The list is up to a minute old, and the consumers of a deleted bucket have gone with it.
        if let Some(store) = store.as_ref().filter(|store| store.usage_error.is_none()) {
            unneeded_consumers.retain(|consumer| store.buckets.iter().any(|it| it.bucket == consumer.bucket));
        }
        SiteReport {
            site: self.site_id.clone(),
            peers,
            links,
            blocked_incoming: self.status.observations.blocked_incoming(now),
            migrations: self.migrations.reports(&snapshot),
            guarantees,
            problems: Problems {
                rejected: snapshot.problems.iter().map(ProblemReport::from).collect(),
                conditions: conditions.concat(),
            },
            conflicts: self.receive.counts.conflicts.load(Ordering::Relaxed),
            frames_refused: self.receive.counts.refused.load(Ordering::Relaxed),
            store_error: self.shared.store.trouble().or_else(|| self.completeness.trouble()),
            refill: self.refill.report(),
            store,
            store_unknown,
            external_store: self.shared.store.external().map(|store| store.rest().endpoint().url.clone()),
            scans: monitoring::scans::reports(&*self.shared.store, &self.links),
            journal: self.health.journal.get(),
            certificate: self.listener.valid_millis().map(Validity::from),
            certificate_uri: self.listener.uri(),
            authorities: self.listener.authorities_valid_millis().map(Validity::from),
            other_certificates,
            unneeded_consumers,
            last_drill: self.drill_runner.last(),
            consistency,
            passes,
            has_store_tls_failed: self.shared.store.has_tls_failed(),
            journal_failure,
        }
    }

    /// All metrics in OpenMetrics text.
    pub fn metrics_text(&self) -> String {
        let report = self.report();
        self.shared.metrics.encode_with(
            &report,
            &monitoring::transport::reports(&self.connections, &self.links, &report.links),
            &self.members.report(),
            |gauges| {
                service_gauges::failover(gauges, &self.failover.shown_reports());
                if let Some(protection) = &*self.protection.published.borrow() {
                    service_gauges::protection(gauges, protection);
                }
                service_gauges::recoverable(gauges, &self.protection.recoverable.lock());
                service_gauges::teams(gauges, &self.teams.report());
                service_gauges::received(gauges, &self.received.all(), self.received.is_catching_up());
            },
        )
    }

    /// Starts comparing a rule's bucket with its peers, and resends missing versions if `repair` is set. If a
    /// comparison is already running, its report is returned. Returns `None` if the rule is not active.
    pub fn verify(&self, rule: &str, repair: bool) -> Option<VerifyReport> {
        self.verifications.start(rule, None, inbound::verifications::Scope { repair, ..Default::default() })
    }

    /// Returns the report of a rule's last comparison with its peers, or the progress of a running one.
    pub fn verified(&self, rule: &str) -> Option<VerifyReport> {
        self.verifications.report(rule)
    }

    /// Reports on the links that other processes own. Links whose state cannot be determined are omitted.
    pub async fn others(&self) -> Vec<LinkReport> {
        self.elsewhere.reports().await
    }

    /// Returns the status report with new measurements of all links, including those that other processes own. Each known
    /// lag and backlog accounts for every change that was committed before the call.
    pub async fn measured_report(&self) -> SiteReport {
        let links = monitoring::measured_links::reports(&self.status, &self.elsewhere).await;
        let mut report = self.report();
        report.consistency = self.status.consistency(&links);
        report.links = links;
        self.protection.mark_incomplete(&mut report.links);
        report
    }
}

impl Neighbours {
    /// Starts proxying reads through `replicator`, once the replicator has checked the local store for data loss.
    pub async fn serve(&self, replicator: Arc<Replicator>) {
        self.attach(&replicator.reads).await;
    }
}
