//! Adds a second pool, and begins and cancels drains, among the faults and takeovers of the other schedules.
use super::{KEYS, REQUESTS_PER_FAULT, Simulation, for_each_seed_with, heal};
use crate::client::{LARGE, SMALL};
use crate::cluster::Server;
use crate::{DEADLINE, Verdict, Violation, within};
use futures::FutureExt;
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;
use storage_object::pools::{PoolId, PoolState};
use storage_test_support::memory::MemoryDisk;
use tokio::time::{sleep, timeout};

const FAULTS_PER_CHANGE: usize = 8;
/// How long a request of this schedule waits for its answer.
const REQUEST_MAX: Duration = Duration::from_secs(2);

impl Simulation {
    /// Injects faults under load. Meanwhile, an operator asks old and new primaries to cancel and repeat the drain of `pool`.
    async fn disturb(&mut self, pool: Option<PoolId>) {
        for _ in 0..FAULTS_PER_CHANGE {
            self.inject_fault().await;
            let mut primaries = self.servers.lock().unwrap().clone();
            primaries.retain(|server| server.drives.term.epoch.is_some());
            if let Some(server) = primaries.iter().nth_back(self.rng.pick(&[0, 0, 0, 1])) {
                let (objects, clients, choice) =
                    (server.objects.clone(), self.cluster.clients.clone(), self.rng.roll(5));
                let request = async move {
                    match (pool, choice) {
                        (Some(pool), 0) => drop(objects.sets.cancel_drain(pool).await),
                        (Some(pool), 1) => drop(objects.pools.drain_pool(pool).await),
                        _ => {
                            let verdict = clients.check_listing(&objects).await;
                            assert_matches!(verdict, Ok(()) | Err(Violation::Unreadable(_)));
                        }
                    }
                };
                self.cluster.spawn(server.node, &server.stop, timeout(REQUEST_MAX, request).map(drop).boxed());
            }
            for _ in 0..REQUESTS_PER_FAULT {
                self.request(&KEYS);
                sleep(Duration::from_millis(self.rng.pick(&[0, 2, 10, 40]))).await;
            }
        }
    }

    /// Ends all faults, checks the invariants on a new primary, and starts its workers.
    async fn calm_down(&mut self) -> Result<Arc<Server>, Violation> {
        self.tasks.drain(..).for_each(|task| task.cancel());
        self.repair(None).await;
        self.leader = self.any_node();
        let primary = self.cluster.take_over(self.leader).await;
        self.servers.lock().unwrap().drain(..).for_each(|server| server.stop.cancel());
        heal(&primary).await;
        self.check(&primary, false).await?;
        self.cluster.clients.check_listing(&primary.objects).await?;
        self.cluster.clients.confirm_feed(&primary.objects).await.unwrap();
        println!("{:?} after {} requests", primary.objects.sets.load_pools().await, self.cluster.clients.successes());
        self.servers.lock().unwrap().push(primary.clone());
        self.cluster.spawn(primary.node, &primary.stop, primary.clone().workers());
        Ok(primary)
    }

    /// Keeps following the change feed until `pool` is in `state`.
    async fn until_state(&self, primary: &Server, pool: PoolId, state: PoolState) {
        let (clients, objects) = (&self.cluster.clients, &primary.objects);
        let is_reached = async || {
            drop(timeout(Duration::from_millis(500), clients.follow(objects)).await);
            drop(clients.confirm_feed(objects).await);
            objects.sets.load_pools().await.is_ok_and(|pools| pools.get(&pool) == Some(&state))
        };
        let drains = || objects.pools.statuses().into_iter().map(|pool| (pool.state, pool.drain)).collect::<Vec<_>>();
        assert!(within(DEADLINE, is_reached).await, "pool {pool} is not {state}: {:?}", drains());
    }

    /// Begins a drain, and returns once it has moved a version or has ended a pass, so that the next faults interrupt it.
    async fn begin_drain(&mut self, primary: &Server, pool: PoolId) {
        primary.objects.pools.drain_pool(pool).await.unwrap();
        let is_moving = async || {
            if self.rng.roll(4) == 0 {
                self.request(&KEYS);
            }
            let drain = primary.objects.pools.statuses().swap_remove(usize::from(pool) - 1).drain;
            drain.is_none_or(|drain| drain.versions_left < drain.total_versions || drain.waiting_for.is_some())
        };
        assert!(within(DEADLINE, is_moving).await, "the drain of pool {pool} does not begin");
    }

    async fn changing_pools(&mut self, primary: Arc<Server>) -> Verdict {
        self.cluster.clients.confirm_feed(&primary.objects).await.unwrap();
        for (index, key) in KEYS.into_iter().cycle().take(40).enumerate() {
            assert!(
                self.cluster.clients.put(&primary.objects, key, if index == 0 { LARGE } else { SMALL }, None).await
            );
        }
        // The first primary keeps serving, and never learns of the new pool.
        self.servers.lock().unwrap().push(primary);
        self.cluster.attached_pools = 2;
        self.add_server(1, true).await;
        self.disturb(None).await;
        let mut primary = self.calm_down().await?;
        self.until_state(&primary, 2, PoolState::Active).await;

        let mut leaving = 1;
        for round in 0..2 {
            // Versions that have just arrived in pool 2 may have to return.
            if round > 0 && primary.objects.sets.cancel_drain(leaving).await.is_ok() {
                leaving = self.rng.pick(&[1, 2]);
            }
            if round > 0 && self.rng.roll(2) == 0 {
                self.empty_follower();
            }
            self.begin_drain(&primary, leaving).await;
            self.disturb(Some(leaving)).await;
            primary = self.calm_down().await?;
        }
        primary.objects.pools.drain_pool(leaving).await.unwrap();
        self.until_state(&primary, leaving, PoolState::Drained).await;
        primary.objects.sets.remove_pool(leaving).await.unwrap();
        primary.objects.sets.settle().await;

        let down = self.leader;
        self.power_cut(down);
        let primary = self.cluster.take_over((down + 1) % self.cluster.layout.nodes).await;
        self.check(&primary, true).await?;
        self.cluster.clients.check_listing(&primary.objects).await
    }

    /// Replaces the disks of a node that is not the primary, so that both pools are healed during a drain.
    fn empty_follower(&mut self) {
        let node = (self.leader + 1) % self.cluster.layout.nodes;
        self.power_cut(node);
        self.cluster.bays_of(node).for_each(|bay| self.cluster.bays[bay].replace(MemoryDisk::default()));
    }
}

#[test]
#[ignore = "slow"]
fn pools_are_added_and_drained_without_a_lost_or_stale_write() -> Verdict {
    for_each_seed_with(2, async |simulation, primary| simulation.changing_pools(primary).await)
}
