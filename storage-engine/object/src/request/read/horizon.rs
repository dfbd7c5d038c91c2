//! Holds a view back until this site knows all changes from before its time, so that an answer never changes.
//!
//! A bucket's *horizon* is the time until which the site has the changes of its sources. Only the replicator knows it. The store
//! asks for it as it does for a lifecycle scan, for as long as the bucket's views are in use. Most views need only the horizon of
//! the whole site, which the store always has.
use super::Reader;
use super::past::PastBucket;
use crate::Error;
use crate::metadata::site_roles::{FailoverRoles, Standing};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::access::view::exact_time;
use storage_core::clock::SKEW_MAX_MILLIS;
use storage_core::lifecycle::sources::{OF_VIEW, Receipt, Receipts, Wait, Waits};
use tokio::time::{Instant, sleep};

/// The time that a write needs from getting its date until readers find it.
const COMMIT_MILLIS: u64 = 250;
/// How long a request waits. A horizon is a second or two old, and takes as long again to reach the store.
const HOLD_MAX: Duration = Duration::from_secs(8);
const HOLD_POLL: Duration = Duration::from_millis(50);
/// A request does not wait for a horizon that is further than this from its time.
const DISTANCE_MILLIS_MAX: u64 = 60_000;
/// How long the horizon of a bucket is followed after the last request.
const UNUSED_MAX: Duration = Duration::from_mins(10);

struct Horizon {
    asked_at: Instant,
    /// It is `None` until a replicator has answered, and 0 while that cannot tell.
    until_millis: Option<u64>,
}

/// The horizons of the buckets whose views are in use, by name.
#[derive(Default)]
pub(super) struct Horizons(Mutex<BTreeMap<String, Horizon>>);

impl Horizons {
    fn ask(&self, bucket: &str) -> Option<u64> {
        let (mut all, asked_at) = (self.0.lock(), Instant::now());
        let horizon = all.entry(bucket.to_owned()).or_insert(Horizon { asked_at, until_millis: None });
        horizon.asked_at = asked_at;
        horizon.until_millis
    }

    fn take(&self, receipts: &Receipts, now_millis: u64) -> Waits {
        let mut all = self.0.lock();
        all.retain(|_, horizon| horizon.asked_at.elapsed() < UNUSED_MAX);

        let mut waits = Waits::new();
        for (bucket, horizon) in all.iter_mut() {
            let name = format!("{bucket}{OF_VIEW}");
            let until = receipts.get(&name).map(|receipt| horizon_in(*receipt, now_millis));
            horizon.until_millis = horizon.until_millis.max(until);
            waits.insert(name, Wait::new(now_millis));
        }
        waits
    }
}

fn horizon_in(receipt: Receipt, now_millis: u64) -> u64 {
    match receipt {
        Receipt::NoSources => now_millis,
        Receipt::Until(until) => now_millis.min(until),
    }
}

fn obstacle(until_millis: Option<u64>) -> String {
    let remedy = "see `isthmus status`, and if a peer is lost, force a failover without it or remove it";
    match until_millis {
        None => "its replicator has not said which writes of its peers have arrived".into(),
        Some(0) => format!("it cannot tell which writes of its peers have arrived; {remedy}"),
        Some(until) => format!("it has the writes of its peers only until {}; {remedy}", exact_time(until)),
    }
}

fn not_yet(at_millis: u64, why: &str) -> Error {
    Error::Replication(format!("this site does not know the state at {} yet: {why}", exact_time(at_millis)))
}

impl Reader {
    /// Takes note of the horizons among a replicator's receipts, and returns those that it should send next.
    pub async fn take_horizons(&self, receipts: &Receipts) -> Waits {
        let now_millis = self.sets.clock.history_millis();
        let waits = self.horizons.take(receipts, now_millis);
        if let Some(receipt) = receipts.get(OF_VIEW) {
            // A store that cannot save the horizon still uses it, and must not hold up the lifecycle scans.
            drop(self.buckets.note_site_horizon(horizon_in(*receipt, now_millis)).await);
        }
        waits
    }

    /// Waits briefly until a bucket's horizon has passed a time.
    async fn await_horizon(&self, bucket: &str, at_millis: u64) -> Result<(), Error> {
        let deadline = Instant::now() + HOLD_MAX;
        loop {
            let until = self.horizons.ask(bucket);
            if until > Some(at_millis) || self.buckets.site_horizon().await? > at_millis {
                return Ok(());
            }

            let is_far = until.is_some_and(|until| until > 0 && at_millis - until > DISTANCE_MILLIS_MAX);
            if is_far || Instant::now() >= deadline {
                return Err(not_yet(at_millis, &obstacle(until)));
            }
            sleep(HOLD_POLL).await;
        }
    }
}

impl PastBucket {
    /// Waits briefly until the objects of this time can no longer change.
    ///
    /// # Errors
    /// [`Error::Replication`] or [`Error::Incomplete`] with the reason why they still can.
    pub async fn await_final(&mut self, roles: &FailoverRoles) -> Result<(), Error> {
        self.await_changes(roles).await?;

        // Release 0.4.0 has not noted the dates of its covers. A listing finds them anyway, and a read must agree with it.
        let mut irregular_millis = 0_u64;
        for outage in roles.outages(&self.bucket.name).await?.into_iter().filter(|it| !it.has_successions) {
            let ended = outage.until_millis.min(self.reader.sets.clock.history_millis());
            irregular_millis = irregular_millis.max(ended + SKEW_MAX_MILLIS);
            self.is_final &= !outage.contains(self.at_millis);
        }
        self.reload(irregular_millis).await
    }

    async fn await_changes(&mut self, roles: &FailoverRoles) -> Result<(), Error> {
        let at_millis = self.at_millis;
        let age_millis = self.reader.sets.clock.history_millis().saturating_sub(at_millis);
        if age_millis < COMMIT_MILLIS {
            sleep(Duration::from_millis(COMMIT_MILLIS - age_millis)).await;
        }

        self.reader.require_complete(&self.bucket.name).await?;
        if self.bucket.is_only_here && self.current.as_ref().is_none_or(|it| it.is_only_here) {
            return Ok(());
        }

        match roles.standing_at(&self.bucket.name, at_millis, &self.clocks).await? {
            Standing::OnlyWriter => return Ok(()),
            Standing::Reconciling => {
                return Err(not_yet(at_millis, "it may lack the outcome of a failover; see `isthmus failover status`"));
            }
            Standing::Awaits { site, since_millis, until_millis } => {
                let (since, until) = (exact_time(since_millis), exact_time(until_millis));
                let why = format!(
                    "the lost site {site} has not delivered its last writes; choose a time before {since} or after {until}"
                );
                return Err(not_yet(at_millis, &why));
            }
            Standing::MayAwait => self.is_final = false,
            Standing::Receives => {}
        }
        self.reader.await_horizon(&self.bucket.name, at_millis).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_horizon_is_asked_for_once_a_view_needs_it_and_never_falls() {
        let horizons = Horizons::default();
        let tell = |receipt| horizons.take(&Receipts::from([("data@view".to_owned(), receipt)]), 100);
        assert!(tell(Receipt::Until(10)).is_empty());
        assert_eq!(horizons.ask("data"), None);

        for (receipt, expected) in [(Receipt::Until(20), 20), (Receipt::Until(0), 20), (Receipt::NoSources, 100)] {
            assert_eq!(Vec::from_iter(tell(receipt).into_keys()), ["data@view"]);
            assert_eq!(horizons.ask("data"), Some(expected));
        }
    }
}
