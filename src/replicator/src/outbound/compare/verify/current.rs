//! Completes a link's comparison with that of the current objects, and repairs the differences that no link would.
use super::{Comparison, REPAIRS_AT_ONCE, Update};
use crate::outbound::compare::current::{self, Compared, Copies, CurrentObjects, PAUSES_MILLIS};
use crate::outbound::compare::reconcile::Error;
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::foreign::{self, End};
use crate::outbound::send::order::Passage;
use crate::outbound::send::push::Pushed;
use crate::outbound::walk::{Policy, Step, Walk};
use async_trait::async_trait;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_backend::Applied;
use isthmus_link::Outcome;
use isthmus_link::current::{Cause, ComparedPair, Mismatch, Party, Sending, Side};
use isthmus_link::expiry;
use isthmus_link::hiding::Hiding;
use isthmus_link::reconcile::KeyRange;
use isthmus_peer::channel::CallError;
use isthmus_peer::client::Connection;
use isthmus_report::contents::{Names, Tally};
use isthmus_report::verification::note_unchecked;
use std::sync::Arc;

/// What has started a comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Operator,
    /// Continuous verification, which does not wait for changes in flight.
    Background,
}

/// Whether a difference is left to the sites' own lifecycle scans and comparisons, unless an operator asks.
fn is_left_to_sites(mismatch: &Mismatch, shares_expiry: bool) -> bool {
    match mismatch.cause {
        // The site's scan may be about to run, or to learn that the expiry was cancelled.
        Cause::Unexpired => true,
        // A peer with other rules would add the marker again every night.
        Cause::Cancelled => mismatch.side == Side::There && !shares_expiry,
        _ => false,
    }
}

/// The policy that finds the keys whose current object differs at an external S3 target.
struct TargetObjects<'a> {
    link: &'a Comparison,
    target: &'a End,
    terms: ComparedPair,
}

#[async_trait]
impl Policy for TargetObjects<'_> {
    type Found = Vec<Mismatch>;
    type Error = Error;

    async fn page(&mut self, rest: &KeyRange) -> Result<Step<Vec<Mismatch>>, Error> {
        let Comparison { store, bucket, settings, .. } = self.link;
        let prefix = &settings.prefix;

        // The first read only finds the end of the page. The keys are read again after the target was listed, so that
        // every copy in the listing has its version here.
        let (_, upto) = current::read(&**store, bucket, prefix, rest).await?;
        let range = KeyRange { after: rest.after.clone(), upto };
        let listing = foreign::current::Listing::read(self.target, prefix, &range).await?;
        let (keys, last_key) = current::read(&**store, bucket, prefix, &range).await?;

        let mismatches =
            keys.iter().filter_map(|(key, history)| listing.compare(self.target, &self.terms, key, history));
        Ok(Step::through(mismatches.collect(), last_key))
    }
}

impl Comparison {
    fn terms(&self) -> ComparedPair {
        let (scope, report) = (self.settings.scope(), self.watch.report.borrow().clone());
        let rule = Sending {
            rule: report.rule,
            bucket: self.bucket.clone(),
            destination: self.peer_bucket.clone(),
            filter: scope.filter.clone(),
            delete_markers: scope.delete_markers,
            version_deletes: scope.version_deletes,
            deletes_since: self.settings.deletes_since,
            relays: scope.forward_all,
            since: report.copies_since,
            is_held: false,
        };
        let here = Party { site: self.settings.own_origin.clone(), rules: vec![rule] };
        let there = Party { site: self.settings.peer_origin.clone(), rules: Vec::new() };
        ComparedPair { filter: scope.filter, yields_to: scope.yields_to, here, there, expiries_until: None }
    }

    /// Returns the link's two buckets, for a comparison over this connection.
    pub(crate) fn copies(&self, connection: Arc<Connection>) -> Copies {
        let (bucket, peer_bucket, terms) = (self.bucket.clone(), self.peer_bucket.clone(), self.terms());
        let route = self.watch.route.borrow().clone();
        Copies {
            shares_expiry: route
                .is_some_and(|it| it.limits.clearance.as_ref().is_some_and(|it| it.shares_expiry(&self.bucket))),
            is_sent: true,
            store: self.store.clone(),
            clock: self.clock.clone(),
            connection,
            bucket,
            peer_bucket,
            terms,
            pauses_millis: PAUSES_MILLIS,
            names_keys: true,
        }
    }

    pub(super) fn names(&self) -> Names<'_> {
        let site = self.settings.own_origin.as_str();
        let peer_id = self.settings.peer_origin.as_str();
        Names { site, peer: &self.peer, peer_id, bucket: &self.bucket, peer_bucket: &self.peer_bucket }
    }

    /// Adds the current objects that differ to the report.
    pub(super) async fn verify_current(&self, update: &Update<'_>) -> Result<(), Error> {
        if let Some(importer) = &self.watch.importer {
            return Ok(self.compare_imported_objects(importer, update).await?);
        }

        let destination = self.watch.far_end.borrow().clone();
        let tally = match destination {
            Some(FarEnd::S3(end)) => Some(self.compare_target(&end).await?),
            _ => self.compare_current(KeyRange::default(), Trigger::Operator).await?,
        };
        update(&mut |report| match &tally {
            Some(tally) => tally.add_to(report, self.names()),
            None => note_unchecked(report),
        });
        Ok(())
    }

    async fn compare_target(&self, end: &End) -> Result<Tally, Error> {
        let policy = TargetObjects { link: self, target: end, terms: self.terms() };
        let mut pages = Walk::new(policy).paused_by(self.pause.clone()).pages();

        let mut tally = Tally::default();
        while let Some(mismatches) = pages.try_next().await? {
            mismatches.into_iter().for_each(|mismatch| tally.add(mismatch));
        }
        Ok(tally)
    }

    /// Compares the current objects of a range for continuous verification. Returns `None` if the destination cannot do that.
    pub(crate) async fn compare_current_in_background(&self, range: KeyRange) -> Result<Option<Tally>, Error> {
        self.compare_current(range, Trigger::Background).await
    }

    async fn compare_current(&self, range: KeyRange, trigger: Trigger) -> Result<Option<Tally>, Error> {
        let destination = self.watch.far_end.borrow().clone().ok_or(Error::PeerDown)?;
        let FarEnd::Site(connection) = destination else { return Ok(None) };

        // While the link has no connection, the last one may still answer.
        let reconnect = Box::new(|last: Arc<Connection>| match self.watch.far_end.borrow().clone() {
            Some(FarEnd::Site(connection)) => Some(connection),
            _ => Some(last),
        });
        let mut copies = self.copies(connection);
        if trigger == Trigger::Background {
            copies.pauses_millis = &[];
        }
        let shares_expiry = copies.shares_expiry;
        let policy = CurrentObjects { copies, reconnect };
        let mut pages = Walk::new(policy).within(range).paused_by(self.pause.clone()).pages();

        let mut tally = Tally::default();
        while let Some(page) = pages.next().await {
            let Compared { connection, mut mismatches, .. } = match page {
                Ok(page) => page,
                Err(current::Error::Peer(CallError::Unsupported)) => return Ok(None),
                Err(current::Error::Peer(CallError::Refused(why))) => return Err(Error::Refused(why)),
                Err(current::Error::Peer(error)) => return Err(Error::NoAnswer(error.to_string())),
                Err(current::Error::PeerDown) => return Err(Error::PeerDown),
                Err(current::Error::Store(error)) => return Err(error.into()),
            };
            if trigger == Trigger::Background {
                mismatches.retain(|it| !is_left_to_sites(it, shares_expiry));
            }
            self.repair_or_count(&connection, mismatches, &mut tally).await;
        }
        Ok(Some(tally))
    }

    /// Repairs the keys whose current object differs, if that was requested, and adds the remaining ones to `tally`.
    pub(crate) async fn repair_or_count(&self, connection: &Connection, mismatches: Vec<Mismatch>, tally: &mut Tally) {
        let repair = |it: Mismatch| {
            async move { (self.repair && self.repair_current(connection, &it).await.is_some(), it) }.boxed()
        };
        let mut results = stream::iter(mismatches).map(repair).buffered(REPAIRS_AT_ONCE);
        let mut has_removals = false;
        while let Some((is_repaired, mismatch)) = results.next().await {
            if is_repaired {
                tally.repaired += 1;
                has_removals |= mismatch.cause == Cause::Cancelled;
            } else {
                tally.add(mismatch);
            }
        }
        if has_removals {
            self.wait_until_caught_up().await;
        }
    }

    /// Removes the marker of a cancelled expiry. The removal is stored here, and the links carry it to every site that has the marker.
    async fn take_back(&self, key: &str, side: Side, marker: &Hiding) -> Option<()> {
        let scope = self.settings.scope();
        let sends_removals = scope.delete_markers && scope.filter.tags.is_empty();
        if side == Side::There && !sends_removals {
            return None;
        }
        let removal = expiry::removal(key, marker, &self.settings.own_origin, self.clock.now_millis());
        let applied = self.store.apply_version(&self.bucket, removal, None, None).await;
        matches!(applied, Ok(Applied::Applied)).then_some(())
    }

    /// Tries to repair one key whose current object differs. Returns `None` if the difference remains, and the report
    /// then names a command that repairs it.
    async fn repair_current(&self, connection: &Connection, mismatch: &Mismatch) -> Option<()> {
        let Mismatch { key, side, cause, version, hiding, .. } = mismatch;
        let route = self.watch.route.borrow().clone().filter(|route| !*route.is_held.borrow())?;
        let pushed = match (side, hiding) {
            (_, Some(marker)) if *cause == Cause::Cancelled => return self.take_back(key, *side, marker).await,
            (Side::There, Some(hiding)) if self.is_published(None).await => {
                route.hide(connection, &self.settings, key, hiding.clone(), Passage::BULK).await
            }
            // Only the site's own rules and history count here. What a peer says must pass its grant.
            (Side::Here, Some(hiding))
                if *cause == Cause::Unexpired || route.history(key).await.ok()?.hiding().as_ref() == Some(hiding) =>
            {
                let applied = self.store.apply_version(&self.bucket, hiding.marker(key), None, None).await;
                return matches!(applied, Ok(Applied::Applied | Applied::AlreadyPresent)).then_some(());
            }
            (Side::There, None) if *cause == Cause::Lost && self.settings.forward_all => {
                let version = route.current(key, version.version_id).await.ok().filter(|it| !it.is_expiry_marker())?;
                if let Some(limit) = &self.limit {
                    limit.pass(isthmus_link::weight_of(&version)).await;
                }
                let version = route.prepared(&self.settings, &version).await.ok()??;
                self.is_published(Some(&version)).await.then_some(())?;
                route.push(connection, &self.settings, &version, None).await
            }
            _ => return None,
        };
        matches!(pushed, Pushed::Done(Outcome::Applied | Outcome::AlreadyPresent)).then_some(())
    }
}
