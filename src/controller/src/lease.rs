//! Leader election with a Kubernetes Lease, which the kube crate does not provide. The leader writes status and starts
//! jobs. Link ownership is separate and is decided in the journal.
//!
//! [`decide`] is a pure function. A Lease counts as expired when this process has seen it unchanged for its full
//! duration, so clocks are never compared. Leadership ends immediately if another process updates the Lease (HTTP 409)
//! or a renewal misses its deadline. Replication continues in both cases.
pub mod journal_kind;

use isthmus_report::Leadership;
use isthmus_rule::watch_kube::cluster::{Cluster, chain};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a Lease lasts and how often it is renewed. Source: the defaults of client-go.
#[derive(Clone, Copy, Debug)]
pub struct ElectionTiming {
    /// The time after its last renewal at which the Lease expires.
    pub duration: Duration,
    /// The time after which a leader that cannot renew the Lease steps down. It is shorter than `duration`, so that
    /// there are never two leaders.
    pub renew_deadline: Duration,
    /// The interval between attempts to acquire or renew the Lease.
    pub retry: Duration,
}

impl Default for ElectionTiming {
    fn default() -> Self {
        ElectionTiming {
            duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry: Duration::from_secs(2),
        }
    }
}

/// The next action in leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Acquire the Lease, which is free or has expired.
    Acquire,
    Renew,
    /// Wait, because another process holds the Lease.
    Wait,
}

/// Chooses the next election action. `holder` is the Lease's holder (empty if none), `lasts` is its duration, and
/// `unchanged` is how long this process has seen it unchanged.
pub fn decide(holder: &str, me: &str, lasts: Duration, unchanged: Duration) -> Step {
    match holder {
        "" => Step::Acquire,
        holder if holder == me => Step::Renew,
        _ if unchanged >= lasts => Step::Acquire,
        _ => Step::Wait,
    }
}

/// Takes part in the election among the processes that share a Lease.
pub struct Election {
    api: Api<Lease>,
    name: String,
    /// The name of this process; no other process ever has the same.
    me: String,
    timing: ElectionTiming,
    clock: Arc<dyn Clock>,
    leadership: watch::Sender<Leadership>,
    /// The resource version seen last, and since when.
    seen: Option<(String, Instant)>,
    /// When this process last asked for the Lease and got it.
    renewed: Option<Instant>,
    /// The kind of journal that this process announces while it holds the Lease.
    journal: Option<&'static str>,
}

impl Election {
    /// Creates an election participant without contacting the API server. Changes of leader are sent to `leadership`.
    pub fn new(
        cluster: &Cluster,
        name: &str,
        me: String,
        timing: ElectionTiming,
        clock: Arc<dyn Clock>,
        leadership: watch::Sender<Leadership>,
    ) -> Election {
        assert!(timing.renew_deadline < timing.duration, "a leader must step down before its Lease expires");
        let api = Api::namespaced(cluster.client.clone(), &cluster.namespace);
        Election { api, name: name.into(), me, timing, clock, leadership, seen: None, renewed: None, journal: None }
    }

    /// Returns the Lease as this process writes it.
    fn lease_held_by_us(&self, mut metadata: ObjectMeta, before: &LeaseSpec) -> Lease {
        if let Some(journal) = self.journal {
            journal_kind::announce(&mut metadata, &self.me, journal);
        }
        Lease { metadata, spec: Some(self.spec(before)) }
    }

    /// Takes part in the election until `stop`, then releases the Lease if this process holds it.
    pub async fn run(mut self, stop: CancellationToken) {
        let worker = Worker::start("leader-election");
        loop {
            // Neither an attempt nor the pause after it may outlast the leadership, because another process takes the Lease soon
            // after.
            let attempt = async {
                match timeout(self.cap_to_leadership(self.timing.renew_deadline / 2), self.try_lease()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(e)) => self.renewal_failed(&chain(&e)),
                    Err(_) => self.renewal_failed("the request to the API server timed out"),
                }
            };
            worker.pass(attempt).await;
            let pause = tokio::time::sleep(self.cap_to_leadership(self.timing.retry));
            if stop.run_until_cancelled(pause).await.is_none() {
                break;
            }
        }

        if self.leadership.borrow().is_ours {
            let released = timeout(self.timing.retry, self.release()).await;
            if !matches!(released, Ok(Ok(()))) {
                tracing::warn!("Cannot release the leader Lease; it will expire on its own.");
            }
        }
        self.leadership.send_modify(|l| l.is_ours = false);
    }

    /// Returns `time`, or the remaining time of this process's leadership if that is shorter.
    fn cap_to_leadership(&self, time: Duration) -> Duration {
        if !self.leadership.borrow().is_ours {
            return time;
        }
        let since = self.renewed.map_or(Duration::MAX, |at| at.elapsed());
        time.min(self.timing.renew_deadline.saturating_sub(since))
    }

    fn renewal_failed(&mut self, why: &str) {
        worker::fail("Cannot read or write the leader Lease; will retry.", why);

        let is_leader = self.leadership.borrow().is_ours;
        let has_missed_deadline = is_leader && self.cap_to_leadership(Duration::MAX).is_zero();
        if has_missed_deadline {
            tracing::warn!(
                error = why,
                "Cannot renew the leader Lease; this process stops writing status and starting jobs. Replication \
                 continues."
            );
            self.leadership.send_modify(|l| l.is_ours = false);
        }
    }

    /// Reads the Lease and takes, renews or leaves it.
    async fn try_lease(&mut self) -> kube::Result<()> {
        let asked = Instant::now();
        let Some(lease) = self.api.get_opt(&self.name).await? else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            let lease = self.lease_held_by_us(metadata, &LeaseSpec::default());
            let made = self.api.create(&PostParams::default(), &lease).await;
            return self.apply_result(made, asked);
        };

        // The Lease ages by this process's clock, from the moment at which its current version was first seen.
        let version = lease.metadata.resource_version.clone().unwrap_or_default();
        let since = match &self.seen {
            Some((last, since)) if *last == version => *since,
            _ => self.seen.insert((version, Instant::now())).1,
        };

        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.clone().unwrap_or_default();
        let lasts = spec.lease_duration_seconds.and_then(|s| u64::try_from(s).ok()).map(Duration::from_secs);
        match decide(&holder, &self.me, lasts.unwrap_or(self.timing.duration), since.elapsed()) {
            Step::Wait => {
                let transitions = i64::from(spec.lease_transitions.unwrap_or_default());
                self.show(Leadership { is_ours: false, holder, transitions });
                Ok(())
            }
            Step::Acquire | Step::Renew => {
                let ours = self.lease_held_by_us(lease.metadata, &spec);
                let taken = self.api.replace(&self.name, &PostParams::default(), &ours).await;
                self.apply_result(taken, asked)
            }
        }
    }

    fn apply_result(&mut self, taken: kube::Result<Lease>, asked: Instant) -> kube::Result<()> {
        match taken {
            Ok(lease) => {
                self.renewed = Some(asked);
                self.seen = Some((lease.metadata.resource_version.unwrap_or_default(), Instant::now()));
                let transitions = lease.spec.and_then(|s| s.lease_transitions).unwrap_or_default();
                self.show(Leadership { is_ours: true, holder: self.me.clone(), transitions: transitions.into() });
                Ok(())
            }
            // Another process has written the Lease; it counts as theirs until it was read again.
            Err(kube::Error::Api(status)) if status.code == 409 => {
                self.leadership.send_modify(|l| l.is_ours = false);
                Ok(())
            }
            Err(e) => Err(e),
        }
    }

    fn spec(&self, before: &LeaseSpec) -> LeaseSpec {
        let millis = i64::try_from(self.clock.now_millis()).unwrap_or(i64::MAX);
        let now = Timestamp::from_millisecond(millis).ok().map(MicroTime);
        let is_ours = before.holder_identity.as_ref() == Some(&self.me);
        LeaseSpec {
            holder_identity: Some(self.me.clone()),
            lease_duration_seconds: i32::try_from(self.timing.duration.as_secs()).ok(),
            acquire_time: if is_ours { before.acquire_time.clone() } else { now.clone() },
            renew_time: now,
            lease_transitions: Some(before.lease_transitions.map_or(0, |n| n + i32::from(!is_ours))),
            ..LeaseSpec::default()
        }
    }

    fn show(&self, current: Leadership) {
        self.leadership.send_if_modified(|known| {
            if *known == current {
                return false;
            }
            if known.is_ours != current.is_ours {
                tracing::info!(
                    holder = current.holder,
                    ours = current.is_ours,
                    "The leader changed. The leader writes resource status and starts jobs."
                );
            }
            *known = current;
            true
        });
    }

    /// Marks the Lease as free, so that the next process may take it at once.
    async fn release(&mut self) -> kube::Result<()> {
        let mut lease = self.api.get(&self.name).await?;
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_ref() != Some(&self.me) {
            return Ok(());
        }

        spec.holder_identity = Some(String::new());
        spec.lease_duration_seconds = Some(1);
        self.api.replace(&self.name, &PostParams::default(), &lease).await.map(drop)
    }

    /// Announces this kind of journal on the Lease while this process holds it.
    pub fn announcing(self, journal: &'static str) -> Election {
        Election { journal: Some(journal), ..self }
    }
}

#[cfg(test)]
mod tests;
