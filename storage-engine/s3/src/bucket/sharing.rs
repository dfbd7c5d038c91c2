//! Shares this store's buckets with the stores of other sites, as `shared_buckets` decides.
//!
//! It has no task of its own, and works only while a replicator asks. `rounds` finds the names that need work, `local` reads
//! one, `follow` brings it up to date with the peers, and `write` stores the result. It is part of `s3` because settings are
//! validated as a client's are (`form`), and must pass through the cache that authorizes requests.
//! `claims` and `bind` apply the claims of teams through the same reads and writes. `offers` serves the links.
mod bind;
mod bindings;
mod claims;
mod classes;
mod expiry;
mod follow;
mod leftovers;
mod local;
mod namesakes;
mod offers;
mod preview;
mod relations;
mod rounds;
pub(super) mod selection;
mod state;
mod transitions;
pub mod values;
mod write;

use crate::handler::S3Handler;
use claims::Claims;
use rounds::{Input, Rounds};
use state::{Peer, State};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::stream::PAGE_NOTICES;
use storage_core::shared_buckets::{Request, Response, Windows, standing};
use storage_core::team_buckets;
use storage_object::Error;
use tokio::time::{Instant, sleep_until};

/// The longest wait of a request.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// Answers the requests about shared buckets and about the buckets of teams.
pub(crate) struct BucketSharing {
    rounds: Arc<Rounds>,
    /// The state of the teams' claims. Lock it before `Rounds::turn`.
    claims: Arc<tokio::sync::Mutex<Claims>>,
}

impl BucketSharing {
    pub fn new(handler: S3Handler, audit_bucket: Option<String>) -> BucketSharing {
        let rounds = Arc::new(Rounds::new(handler, audit_bucket));
        BucketSharing { claims: Arc::new(Claims::new(rounds.clone()).into()), rounds }
    }

    /// Answers a request about teams. Once begun it finishes even if the caller goes away, so the next one sees all its writes.
    pub async fn answer_teams(&self, request: team_buckets::Request) -> Result<team_buckets::Response, Error> {
        let mut claims = self.claims.clone().lock_owned().await;
        let finished = tokio::spawn(async move { claims.answer(request).await }).await;
        finished.map_err(Error::unavailable)?
    }

    pub async fn answer(&self, request: Request) -> Result<Response, Error> {
        if let Request::Resolve { bucket, merge_with: Some(peer) } = &request
            && let Some(response) = Box::pin(namesakes::allow_merge(&self.rounds, bucket, peer)).await?
        {
            return Ok(response);
        }

        // A replicator of release 0.4.0 would never end the waits that a later one has saved.
        if matches!(
            request,
            Request::Configure { .. } | Request::ConfigureRecovery { .. } | Request::ConfigureWindows { .. }
        ) {
            Box::pin(self.rounds.handler.objects.coordinator.await_peers(BTreeMap::new())).await?;
        }

        match request {
            Request::SetHistory { bucket, days } => expiry::set_history(&self.rounds.handler, &bucket, days).await,
            Request::ClearLengths { bucket } => {
                Box::pin(self.rounds.handler.objects.buckets.clear_lengths(&bucket)).await.map(|()| Response::Done)
            }
            Request::UnboundedHistory => {
                let mut names = self.rounds.handler.objects.lifecycles.unbounded_histories().await?;
                // A bucket that keeps its versions on purpose needs no warning.
                let windows = self.rounds.state.lock().windows.clone();
                names.retain(|name| windows.named.get(name).is_none_or(|own| own.kept_by.is_none()));
                Ok(Response::Buckets(names))
            }
            Request::PreviewWindows { windows, named } => {
                Box::pin(preview::effects(&self.rounds, &windows, named)).await.map(Response::Effects)
            }
            Request::Configure { peers } => self.run(Input::Scopes(peers, Windows::default(), None)).await,
            Request::ConfigureRecovery { peers, windows } => self.run(Input::Scopes(peers, windows.into(), None)).await,
            Request::ConfigureWindows { peers, windows } => self.run(Input::Scopes(peers, windows, None)).await,
            Request::ConfigureDefaults { peers, windows, flows } => {
                self.run(Input::Scopes(peers, windows, Some(flows))).await
            }
            Request::Offer { bucket, terms, unless } => offers::offer(&self.rounds, &bucket, &terms, unless).await,
            Request::MergeOffer { bucket, terms, offer } => {
                Box::pin(offers::merge(&self.rounds, &bucket, &terms, offer)).await
            }
            Request::Past { bucket, peer, prefix } => {
                Box::pin(namesakes::past(&self.rounds.handler, &bucket, &peer, prefix)).await
            }
            Request::Relate { bucket, peer, relation } => {
                let local = local::Local::read(&self.rounds.handler, &bucket).await?;
                Box::pin(relations::raise(&self.rounds.handler.objects, &local, &peer, relation)).await?;
                Ok(Response::Done)
            }
            _ if !self.rounds.state.lock().is_configured => Ok(Response::Unconfigured),
            Request::Settings { bucket } => {
                let local = local::Local::read(&self.rounds.handler, &bucket).await?;
                self.rounds.case(local).settings().map(Response::Settings)
            }
            Request::Resolve { bucket, merge_with } => self.run(Input::Resolve { bucket, merge_with }).await,
            Request::Restore { bucket, peer, origin } => self.run(Input::Restore { bucket, peer, origin }).await,
            Request::Answer { peer, mut message } => {
                let asked = message.leftovers.take();
                let mut response = self.run(Input::Message { peer: peer.clone(), message, answers: true }).await?;
                if let (Some(asked), Response::Message(answer)) = (asked, &mut response) {
                    // One unreadable bucket must not stop the exchange. The peer asks again later.
                    match Box::pin(leftovers::answer(&self.rounds, &peer, asked)).await {
                        Ok(purges) => answer.purges = purges,
                        Err(error) => tracing::warn!(peer, %error, "Cannot read a deleted bucket's tombstones."),
                    }
                }
                Ok(response)
            }
            Request::Take { peer, message } => {
                Box::pin(leftovers::take(&self.rounds, &peer, &message.purges)).await;
                self.run(Input::Message { peer, message, answers: false }).await
            }
            Request::Next { peer, wait_millis } => {
                self.run_rounds_until(wait_millis, &|state| state.peers.get(&peer).is_none_or(Peer::has_news)).await?;
                let leftovers = Box::pin(leftovers::ask(&self.rounds, &peer)).await;
                // A message must not acknowledge what a round in progress has yet to apply.
                let _turn = self.rounds.turn.lock().await;
                let message = self.rounds.state.lock().peers.get_mut(&peer).map(|it| it.exchange.message(PAGE_NOTICES));
                let Some(mut message) = message else { return Ok(Response::Unconfigured) };
                message.leftovers = leftovers;
                Ok(Response::Message(message))
            }
            Request::Status { after, wait_millis } => {
                self.run_rounds_until(wait_millis, &|state| Some(state.revision) != after).await?;
                let state = self.rounds.state.lock();
                Ok(if Some(state.revision) == after { Response::Done } else { Response::Status(state.status()) })
            }
            Request::Clear { peer, buckets, is_sending, wait_millis } => {
                self.clear(&peer, &buckets, is_sending, wait_millis).await
            }
        }
    }

    /// Runs a round. It finishes even if the caller goes away, because it has taken its work from the queues.
    async fn run(&self, input: Input) -> Result<Response, Error> {
        let rounds = self.rounds.clone();
        let finished = tokio::spawn(async move { rounds.run(input).await }).await;
        finished.map_err(Error::unavailable)?
    }

    /// Runs rounds as changes arrive, until `is_reached` returns true or `wait_millis` has passed.
    async fn run_rounds_until(
        &self,
        wait_millis: u64,
        is_reached: &(dyn Fn(&State) -> bool + Sync),
    ) -> Result<(), Error> {
        let deadline = deadline(wait_millis);
        let activity = &self.rounds.handler.objects.sets.activity;
        loop {
            let mut rounds = self.rounds.finished.subscribe();
            let mut accounts = self.rounds.handler.accounts.changes();
            let seen = activity.last();
            if self.rounds.has_work() {
                self.run(Input::Nothing).await?;
            }
            let wake_at = {
                let state = self.rounds.state.lock();
                if is_reached(&state) || Instant::now() >= deadline {
                    return Ok(());
                }
                state.read_at.values().copied().fold(deadline, Instant::min)
            };
            tokio::select! {
                _ = rounds.changed() => {}
                _ = accounts.changed() => {}
                () = activity.wait(seen) => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    async fn clear(
        &self,
        peer: &str,
        buckets: &[String],
        is_sending: bool,
        wait_millis: u64,
    ) -> Result<Response, Error> {
        let deadline = deadline(wait_millis);
        if self.rounds.is_outdated(buckets) {
            self.run(Input::Nothing).await?;
        }
        // Only the changes before this request are awaited, so that a stream of later ones cannot delay
        // replication indefinitely.
        let mut required = BTreeMap::new();
        loop {
            let mut rounds = self.rounds.finished.subscribe();
            {
                let state = self.rounds.state.lock();
                let Some(peer) = state.peers.get(peer) else { return Ok(Response::Unconfigured) };
                let mut cleared = BTreeMap::new();
                for name in buckets.iter().filter(|name| !state.failed.contains(*name)) {
                    let Some((ours, theirs)) = peer.exchange.ours(name).zip(peer.exchange.theirs(name)) else {
                        continue;
                    };
                    let (source, destination) = if is_sending { (ours, theirs) } else { (theirs, ours) };
                    let (number, first) =
                        required.entry(name.clone()).or_insert_with(|| (peer.exchange.number_of(name), source.clone()));
                    let has_settings = destination.is_ready_for(source)
                        || first.local_id == source.local_id && destination.is_ready_for(first);
                    let is_ready = has_settings && (!is_sending || peer.exchange.has_confirmed(*number));
                    cleared.extend(standing::binding(ours, theirs).filter(|_| is_ready).map(|it| (name.clone(), it)));
                }
                if !cleared.is_empty() || Instant::now() >= deadline {
                    return Ok(Response::Cleared(cleared));
                }
            }
            _ = tokio::time::timeout_at(deadline, rounds.changed()).await;
        }
    }
}

fn deadline(wait_millis: u64) -> Instant {
    Instant::now() + Duration::from_millis(wait_millis).min(WAIT_MAX)
}
