//! Applies the teams' Buckets and BucketAccesses to the store, and publishes the result.
//!
//! A source, `files` or the Kubernetes controller, delivers all claims. Each pass turns them into one request for the buckets and
//! one for the keys (`plan`), and the answers into a report (`describe`) and the contents of Secrets (`credentials`). Only the
//! store has lasting state, so a pass can be repeated or cut short at any point.
mod credentials;
mod describe;
mod files;
mod plan;
mod restores;
mod settings;
mod usable;

use super::failover::Failover;
use super::restore::Restores;
use crate::monitoring::elsewhere::Elsewhere;
use crate::monitoring::link_status::LinkStatus;
use crate::outbound::resources::SiteResources;
use crate::sharing::endpoints::Endpoints;
use crate::sharing::members::{Members, Passes};
use crate::sharing::team_keys::TeamKeys;
pub use credentials::Credentials;
pub use files::Directories;
use isthmus_backend as store;
use isthmus_backend::recovery_window::RecoverableData;
use isthmus_report::LinkReport;
use isthmus_report::link::complete_all;
use isthmus_report::teams::{ClaimState, TeamsReport};
use isthmus_rule::ClaimId;
use isthmus_rule::claims::Claims;
use isthmus_rule::watch_directory::teams::TeamFiles;
use plan::{Answers, Input, Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::team_buckets::{Request, Response, TeamBucket};
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// How often unchanged claims are applied again, which also measures their size and lag.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a deleted class still applies, because deployment tools replace a resource by deleting it first.
const CLASS_GRACE: Duration = Duration::from_secs(5);
/// The pause after the store has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a pass waits for the lag of links that another replicator owns.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a pass.
#[derive(Default, PartialEq)]
pub struct Outcome {
    pub report: TeamsReport,
    /// The contents of each BucketAccess's Secret. The Secret of a BucketAccess that is absent here is left as it is.
    pub secrets: BTreeMap<ClaimId, Credentials>,
    /// The peers' endpoints and CAs. They are kept for the next pass, so that a journal outage removes no CA from the Secrets.
    peers: credentials::Peers,
}

/// Why a pass has not reached its end.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("teams' buckets need the bundled store, but the site's store is external")]
    Unsupported,
    #[error("the store has not applied the teams' resources: {0}")]
    Store(#[from] store::Error),
}

/// The service for the teams' resources.
pub struct Teams {
    /// `None` while the claims are not known, or another replicator applies them. Nothing changes then.
    pub claims: watch::Sender<Option<Arc<Claims>>>,
    pub outcome: watch::Sender<Arc<Outcome>>,
    passes: Passes,
    shared: SiteResources,
    status: LinkStatus,
    elsewhere: Arc<Elsewhere>,
    members: Arc<Members>,
    failover: Arc<Failover>,
    restores: Arc<Restores>,
    endpoints: Arc<Endpoints>,
}

/// The input of the last pass, if that succeeded, and the buckets that the store had then.
type Last = Option<(Input, Vec<TeamBucket>)>;

impl Teams {
    pub(crate) fn new(
        shared: SiteResources,
        status: LinkStatus,
        elsewhere: Arc<Elsewhere>,
        members: Arc<Members>,
        failover: Arc<Failover>,
        restores: Arc<Restores>,
        endpoints: Arc<Endpoints>,
    ) -> Self {
        let (claims, outcome, passes) = Default::default();
        Teams { claims, outcome, passes, shared, status, elsewhere, members, failover, restores, endpoints }
    }

    /// Returns the report of the last pass, with the current classes.
    pub fn report(&self) -> TeamsReport {
        let all = self.input().classes;
        let class_gaps = all.values().map(|it| (it.name.clone(), it.gaps())).filter(|it| !it.1.is_empty()).collect();
        let classes = all.into_iter().map(|(name, class)| (name, class.spec.namespaces)).collect();
        let problems = self.status.rules.borrow().problems.clone();
        let of_classes = problems.iter().filter(|it| it.document.starts_with("BucketClass/"));
        let class_problems = of_classes.map(ToString::to_string).collect();
        TeamsReport { classes, class_gaps, class_problems, ..self.outcome.borrow().report.clone() }
    }

    /// Returns the report of a pass that begins after this call.
    pub async fn fresh_report(&self, limit: Duration) -> TeamsReport {
        if timeout(limit, self.passes.next()).await.is_ok() {
            return self.report();
        }
        TeamsReport { error: Some("the store is still applying the teams' resources".into()), ..self.report() }
    }

    /// Runs until the future is dropped. Without `files`, the Kubernetes controller delivers the claims.
    pub async fn run(self: Arc<Self>, keys: Arc<TeamKeys>, files: Option<Directories>) {
        let Some(files) = &files else { return self.follow(&keys, None, None).await };
        let read = Arc::new(TeamFiles::new(&files.rules).into());
        tokio::join!(files.watch(&read, &self.claims), self.follow(&keys, Some(files), Some(&read)));
    }

    async fn follow(&self, keys: &TeamKeys, files: Option<&Directories>, read: Option<&files::SharedFiles>) {
        let (mut rules, mut claims) = (self.status.rules.clone(), self.claims.subscribe());
        let mut last: Last = None;
        let mut worker = None;
        loop {
            // Another replicator may already have applied a change of the files, which older claims would undo.
            if let Some(read) = read.filter(|_| self.shared.journal.catalogs().is_shared()) {
                files::until_published(read).await;
            }
            let begun = self.passes.begin();
            let input = self.input();
            // A site without teams asks its store once, in case it has had some, and then stays idle.
            let is_used = !input.is_empty() || last.as_ref().is_some_and(|(_, buckets)| !buckets.is_empty());
            let (outcome, error) = self.pass(&input, &mut last, keys, files).await;
            let must_retry = matches!(error, Some(Error::Store(_)));
            if is_used {
                worker.get_or_insert_with(|| Worker::start("teams")).sync_pass(|| {
                    if let Some(error) = error.filter(|_| !input.classes.is_empty()) {
                        worker::fail("Cannot apply the teams' resources; will retry.", error);
                    }
                });
            }
            let repeats = is_used || must_retry || !outcome.report.buckets.is_empty();
            let has_changed = **self.outcome.borrow() != outcome;
            if has_changed {
                self.outcome.send_replace(Arc::new(outcome));
            }
            self.passes.end(begun);
            let due = Instant::now() + if is_used && must_retry { RETRY_INTERVAL } else { INTERVAL };
            while self.input() == input {
                tokio::select! {
                    () = sleep_until(due), if repeats => break,
                    () = self.passes.wanted() => break,
                    _ = claims.changed() => {}
                    changed = rules.changed() => if changed.is_err() { return },
                }
            }
            let has_classes = |now: Input| input.classes.keys().all(|name| now.classes.contains_key(name));
            _ = timeout(CLASS_GRACE, async { while !has_classes(self.input()) && rules.changed().await.is_ok() {} })
                .await;
        }
    }

    fn input(&self) -> Input {
        let claims = self.claims.borrow().clone();
        let (snapshot, site) = (self.status.rules.borrow(), &self.status.site);
        let classes = snapshot.classes(site);
        Input {
            is_listed: claims.is_some(),
            claims: claims.unwrap_or_default(),
            classes: classes.into_iter().map(|class| (class.name.clone(), class)).collect(),
            may_lack_classes: plan::may_lack_classes(&snapshot),
            store_host: snapshot.sites.get(site).map(crate::sharing::endpoints::store_host).unwrap_or_default(),
        }
    }

    async fn pass(
        &self,
        input: &Input,
        last: &mut Last,
        keys: &TeamKeys,
        files: Option<&Directories>,
    ) -> (Outcome, Option<Error>) {
        let (before, buckets) = last.take().unzip();
        let failed = |verdict: Verdict| Outcome { report: describe::failure(input, &verdict), ..Outcome::default() };
        if !input.is_listed {
            let why = match files {
                Some(_) => "the directory teams in the rules directory has not been read; check its permissions",
                None => {
                    "this replicator is not the leader, or has not listed the teams' resources; use kubectl get buckets"
                }
            };
            return (failed(Verdict::new(ClaimState::Pending, "NotListed", why)), None);
        }
        let is_repeat = before.as_ref() == Some(input);
        // Another replicator of the site may have newer files, whose additions and rotations this one must not keep undoing.
        let removes = !(is_repeat && files.is_some() && self.shared.claims.has_other_holders());
        let answers = match self.apply(input, buckets, removes, keys).await {
            Ok(answers) => answers,
            Err(error) => {
                let verdict = match &error {
                    Error::Unsupported => Verdict::new(ClaimState::Refused, "Unsupported", &error),
                    Error::Store(_) => Verdict::new(ClaimState::Pending, "StoreUnavailable", &error),
                };
                return (failed(verdict), Some(error));
            }
        };
        let links = self.links(input).await;
        let mut report =
            describe::buckets(input, &answers, &self.members.report(), &links, &self.status.consistency(&links));
        let error = self.serve(input, &answers, keys, removes, &mut report).await.err();
        report.error = error.as_ref().map(Error::to_string);
        let peers = timeout(OTHERS_TIMEOUT, self.endpoints.of_peers()).await.ok().and_then(Result::ok);
        let peers = peers.unwrap_or_else(|| self.outcome.borrow().peers.clone());
        let (accesses, secrets) = credentials::describe(input, &answers, &peers);
        report.accesses = accesses;
        if let Some(files) = files {
            files.publish(&input.claims, &secrets, &mut report.accesses).await;
        }
        *last = Some((input.clone(), answers.buckets));
        (Outcome { report, secrets, peers }, error)
    }

    async fn apply(
        &self,
        input: &Input,
        known: Option<Vec<TeamBucket>>,
        removes: bool,
        keys: &TeamKeys,
    ) -> Result<Answers, Error> {
        let store = self.members.provisioning.as_ref().ok_or(Error::Unsupported)?;
        if !input.classes.is_empty() {
            let terms = input.classes.iter().map(|(name, class)| (name.clone(), class.terms())).collect();
            store.team_buckets(Request::SetClasses(terms)).await?;
        }
        let before = match known.filter(|_| removes && !input.is_empty()) {
            Some(known) => known,
            None => store.team_buckets(Request::List).await?.ok_or(Error::Unsupported)?.buckets,
        };
        let mut held = BTreeSet::from_iter(input.claims.unreadable.keys().cloned());
        if !removes {
            held.extend(before.iter().map(|bucket| bucket.team.namespace.clone()));
        }
        let (request, planned) = plan::buckets(input, &before, &held);
        let response = if input.is_empty() && before.is_empty() {
            Response::default()
        } else {
            store.team_buckets(request).await?.ok_or(Error::Unsupported)?
        };
        let mut desired = plan::keys(input, &response.buckets, held);
        if !removes {
            plan::leave_granted(&mut desired, &self.outcome.borrow().report.accesses);
        }
        let granted = keys.apply(desired).await?.ok_or(Error::Unsupported)?.accesses;
        let endpoint = if input.claims.accesses.is_empty() { None } else { store.endpoint_settings().await? };
        Ok(Answers {
            refusals: planned.refusals(response.outcomes),
            buckets: response.buckets,
            site: response.site,
            maybe_public: response.maybe_public,
            granted,
            endpoint: endpoint.unwrap_or_default(),
        })
    }

    /// Carries out the Buckets' revocations and restores, and reports what their teams can do.
    async fn serve(
        &self,
        input: &Input,
        answers: &Answers,
        keys: &TeamKeys,
        removes: bool,
        report: &mut TeamsReport,
    ) -> Result<(), Error> {
        if answers.buckets.is_empty() {
            return Ok(());
        }
        let mut keys = keys.revoke(plan::revocations(input, &answers.buckets)).await?;
        let usage = RecoverableData(&*self.status.store).usage().await?;
        let obstacle = self.status.store.serving(None).await?.and_then(|it| it.writes);
        let public = self.select(Request::ListPublic).await?;
        let out_of_entries = self.select(Request::ListOutOfEntries).await?;
        let groups = self.failover.reports();
        let mut restores = restores::Declared::new(&self.restores);
        for row in &mut report.buckets {
            let Some(bucket) = row.bucket.clone() else { continue };
            let kept = usage.binary_search_by(|it| it.bucket.cmp(&bucket)).ok().map(|index| &usage[index]);
            let class = input.classes.get(&row.class);
            let is_fenced = class.is_none_or(|it| !it.peers.is_empty()) || row.consistency.is_some();
            let group = groups.iter().find(|it| is_fenced && !it.role.takes_clients() && it.has_bucket(&bucket));
            row.follows_failover = class.is_some_and(|it| it.spec.endpoint.follows_failover);
            row.is_public = public.contains(&bucket);
            row.keys = keys.remove(&bucket).unwrap_or_default();
            row.writable = Some(usable::writable(row, kept, obstacle, group, out_of_entries.contains(&bucket)));
            row.restorable_since = kept.and_then(|it| usable::restorable_since(it, self.status.clock.now_millis()));
            if let Some(spec) = input.bucket(&row.claim.namespace, &row.claim.name).and_then(|it| it.restore.as_ref()) {
                row.restore = Some(restores.follow(row, spec, restores::hold(group.is_some(), kept)).await);
            }
        }
        if removes {
            restores.finish().await;
        }
        Ok(())
    }

    /// Returns the buckets that a request lists.
    async fn select(&self, request: Request) -> Result<BTreeSet<String>, Error> {
        let listed = self.members.provisioning.as_ref().ok_or(Error::Unsupported)?.team_buckets(request).await?;
        Ok(listed.unwrap_or_default().buckets.into_iter().map(|it| it.bucket).collect())
    }

    async fn links(&self, input: &Input) -> Vec<LinkReport> {
        if input.classes.values().all(|class| class.peers.is_empty()) {
            return Vec::new();
        }
        let others = timeout(OTHERS_TIMEOUT, self.elsewhere.reports()).await.unwrap_or_default();
        let mut links = self.status.reports();
        complete_all(&mut links, &others);
        links
    }
}
