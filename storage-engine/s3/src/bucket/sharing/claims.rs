//! Answers the requests about the buckets of teams: finds the claims that need work, and has `bind` do it.
//!
//! One request runs at a time, so a namespace's total holds. Changes are made between the rounds of the exchange with peers,
//! which therefore never see a part of one.
use super::bind;
use super::rounds::{AT_ONCE, Rounds};
use futures::future::{BoxFuture, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::team_buckets::admission::{Admission, Inventory, charge_kept};
use storage_core::team_buckets::{Claim, ClaimId, Outcome, Reason, Request, Response, Team, TeamBucket};
use storage_object::bucket::name;
use storage_object::{Bucket, Error};

pub struct Claims {
    rounds: Arc<Rounds>,
    /// By bucket, the claim that it was found to match. Such a claim needs no read until either changes.
    verified: BTreeMap<String, Claim>,
    /// The buckets that were found to be private, although no verified claim says so.
    private: BTreeSet<String>,
    /// The number of the last change in the activity log that `verified` and `private` reflect.
    cursor: u64,
}

impl Claims {
    pub fn new(rounds: Arc<Rounds>) -> Claims {
        Claims { rounds, verified: BTreeMap::new(), private: BTreeSet::new(), cursor: 0 }
    }

    pub fn answer(&mut self, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            let site = self.rounds.handler.objects.origin().as_str().to_owned();
            let mut outcomes = Vec::new();
            let mut maybe_public = BTreeMap::new();
            match request {
                Request::List => {}
                Request::ListPublic | Request::ListOutOfEntries => return self.select(&request).await,
                Request::SetClasses(all) => return self.rounds.set_classes(all).await.map(|()| Response::default()),
                Request::Apply { claims, kept, private } => {
                    let mut inventory = self.unbind_others(&site, &claims, &kept).await?;
                    charge_kept(&mut inventory, Box::pin(self.rounds.handler.objects.quotas.kept_by_teams()).await?);
                    outcomes = self.bind(Admission::new(&site, inventory), &claims).await;
                    maybe_public = self.make_private(private).await;
                }
                Request::Assign { bucket, class, namespace } => {
                    self.check_name(&bucket).map_err(|refusal| Error::Invalid(refusal.message))?;
                    self.assign(&bucket, Some(Team { class, namespace, site: site.clone(), is_shared: false })).await?;
                }
                Request::Unassign { bucket } => self.assign(&bucket, None).await?,
            }
            let inventory = self.inventory().await?;
            Ok(Response { outcomes, buckets: inventory.into_values().flatten().collect(), site, maybe_public })
        })
    }

    async fn select(&self, request: &Request) -> Result<Response, Error> {
        let (objects, book) = (&self.rounds.handler.objects, &self.rounds.handler.book);
        let mut buckets = Vec::new();
        for (name, held) in self.inventory().await? {
            let is_selected = match request {
                _ if held.is_none() => false,
                Request::ListPublic => Box::pin(book.of(objects, &name)).await?.is_public(),
                _ => Box::pin(objects.operations.is_out_of_entries(&name)).await?,
            };
            buckets.extend(held.filter(|_| is_selected));
        }
        Ok(Response { buckets, ..Response::default() })
    }

    async fn inventory(&self) -> Result<Inventory, Error> {
        let buckets = Box::pin(self.rounds.handler.objects.buckets.list()).await?;
        let mut inventory = Inventory::new();
        for some in buckets.chunks(AT_ONCE) {
            let reads: Vec<_> = some.iter().map(|bucket| self.describe(bucket)).collect();
            let reads = join_all(reads).await;
            for (bucket, read) in some.iter().zip(reads) {
                if !matches!(read, Err(Error::NoSuchBucket(_))) {
                    inventory.insert(bucket.name.clone(), read?);
                }
            }
        }
        Ok(inventory)
    }

    async fn describe(&self, bucket: &Bucket) -> Result<Option<TeamBucket>, Error> {
        let objects = &self.rounds.handler.objects;
        let held = objects.buckets.stored_bucket(&bucket.name).await?;
        let Some(team) = held.team().cloned() else { return Ok(None) };
        let used_bytes = Box::pin(objects.quotas.used_bytes(&held.bucket)).await?;
        let claim = held.claim().map(|claim| claim.name.clone());
        let quota_bytes = held.bucket.quota.bytes;
        Ok(Some(TeamBucket { bucket: bucket.name.clone(), team, claim, quota_bytes, used_bytes }))
    }

    /// Unbinds the buckets whose claims are gone or have lost their right to them, and returns the resulting inventory.
    async fn unbind_others(&self, site: &str, claims: &[Claim], kept: &BTreeSet<ClaimId>) -> Result<Inventory, Error> {
        let inventory = self.inventory().await?;
        let by_id = BTreeMap::from_iter(claims.iter().map(|claim| (&claim.id, claim)));
        let mut ended = Vec::new();
        for held in inventory.values().flatten() {
            let Some(id) = held.claim_id().filter(|id| !kept.contains(id)) else { continue };
            let claim = by_id.get(&id);
            if claim.is_none_or(|claim| !held.team.is_same(&claim.team(site))) {
                ended.push((held.bucket.clone(), claim.is_none()));
            }
        }
        for some in ended.chunks(AT_ONCE) {
            let _turn = self.rounds.turn.lock().await;
            let work: Vec<_> =
                some.iter().map(|(name, is_gone)| bind::unbind(&self.rounds.handler, name, *is_gone)).collect();
            // The response shows such a bucket as still bound, and the other claims need not wait for it.
            for error in join_all(work).await.into_iter().filter_map(Result::err) {
                tracing::warn!(%error, "Cannot unbind a team's bucket; will retry.");
            }
        }
        if ended.is_empty() { Ok(inventory) } else { self.inventory().await }
    }

    async fn bind(&mut self, mut admission: Admission<'_>, claims: &[Claim]) -> Vec<Outcome> {
        self.forget_changed();
        let mut outcomes = Vec::new();
        let mut due = Vec::new();
        for (position, claim) in claims.iter().enumerate() {
            let is_verified = self.verified.get(&claim.bucket) == Some(claim);
            // An invalid claim must take neither a name nor a part of the total from the later ones.
            let outcome = self
                .check_name(&claim.bucket)
                .and_then(|()| if is_verified { Ok(()) } else { bind::check(&self.rounds.handler, claim) })
                .and_then(|()| admission.admit(claim));
            if outcome.is_ok() && !is_verified {
                due.push(position);
            }
            outcomes.push(outcome);
        }
        let rounds = self.rounds.clone();
        for some in due.chunks(AT_ONCE) {
            let _turn = rounds.turn.lock().await;
            let work: Vec<_> = some.iter().map(|position| bind::bind(&rounds.handler, &claims[*position])).collect();
            let done = join_all(work).await;
            for (&position, outcome) in some.iter().zip(done) {
                if outcome.is_ok() {
                    self.verified.insert(claims[position].bucket.clone(), claims[position].clone());
                }
                outcomes[position] = outcome;
            }
        }
        outcomes
    }

    /// Removes the policy with which a claim has made each of these buckets public, and returns the errors by bucket.
    async fn make_private(&mut self, mut names: BTreeSet<String>) -> BTreeMap<String, String> {
        let mut errors = BTreeMap::new();
        names.retain(|name| {
            !self.private.contains(name) && self.verified.get(name).is_none_or(|it| it.settings.public_read)
        });
        let (rounds, due) = (self.rounds.clone(), Vec::from_iter(names));
        for some in due.chunks(AT_ONCE) {
            let _turn = rounds.turn.lock().await;
            let work: Vec<_> = some.iter().map(|name| bind::make_private(&rounds.handler, name)).collect();
            let done = join_all(work).await;
            for (name, result) in some.iter().zip(done) {
                match result {
                    Ok(()) => _ = self.private.insert(name.clone()),
                    Err(error) => {
                        tracing::warn!(bucket = %name, %error, "Cannot make a team's bucket private; will retry.");
                        errors.insert(name.clone(), error.to_string());
                    }
                }
            }
        }
        errors
    }

    /// Forgets the buckets that have changed. That includes the changes of `bind`, so a client's write that raced with one is
    /// found by the next request.
    fn forget_changed(&mut self) {
        let activity = &self.rounds.handler.objects.sets.activity;
        match activity.settings_after(std::mem::replace(&mut self.cursor, activity.last())) {
            Some(changes) => {
                for (_, name) in &changes {
                    self.verified.remove(&**name);
                    self.private.remove(&**name);
                }
            }
            None => {
                self.verified.clear();
                self.private.clear();
            }
        }
    }

    fn check_name(&self, bucket: &str) -> Outcome {
        name::check(bucket).map_err(|error| Reason::InvalidBucketName.because(error))?;
        let is_configured = self.rounds.handler.objects.quotas.is_quota_declared(bucket);
        match self.rounds.purpose(bucket).or(is_configured.then_some("the store's configuration declares its quota")) {
            Some(why) => Err(Reason::InvalidBucketName.because(format!("a team cannot have bucket {bucket}: {why}"))),
            None => Ok(()),
        }
    }

    async fn assign(&self, bucket: &str, team: Option<Team>) -> Result<(), Error> {
        name::check(bucket)?;
        let _turn = self.rounds.turn.lock().await;
        bind::assign(&self.rounds.handler, bucket, team.as_ref()).await
    }
}
