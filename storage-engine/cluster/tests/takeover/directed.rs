//! Fixed schedules for narrow races. Each must pass as it is, and break an invariant with its injected bug.
//!
//! No healer runs here, so the drives keep the state that a schedule has arranged.
use crate::client::{Found, Key, LARGE, SMALL, UNVERSIONED, VERSIONED};
use crate::cluster::{Cluster, Server};
use crate::low_parity::switch_off;
use crate::network::{Path, Step};
use crate::{DEADLINE, Verdict, Violation, simulate};
use futures::FutureExt;
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use storage_drive::interface::DriveMirror;
use storage_model::quorum::withdrawal::MARK;
use storage_object::{ListQuery, Versioning};
use storage_test_support::memory::Loss;

const KEY: Key = (VERSIONED, "key");
const NULL_KEY: Key = (UNVERSIONED, "key");

/// Leaves a write undecided on the nodes in `holders`, and cuts its primary's power.
pub async fn interrupt_write(
    cluster: &mut Cluster,
    primary: &Server,
    key: Key,
    expected: Option<Found>,
    holders: &[usize],
) {
    primary.objects.sets.settle().await;
    let others: Vec<_> =
        (0..cluster.layout.nodes).filter(|node| cluster.is_running(*node) && !holders.contains(node)).collect();
    cluster.network.stall(primary.node, &others, Step::Accept);
    let (clients, objects) = (cluster.clients.clone(), primary.objects.clone());
    cluster.spawn(
        primary.node,
        &primary.stop,
        async move { _ = clients.put(&objects, key, SMALL, expected).await }.boxed(),
    );
    cluster.network.until_stalled(primary.node, others[0]).await;
    cluster.until_stored(key, holders, |view| view.records.iter().any(|record| !record.acked)).await;
    cluster.power_cut(primary.node, Loss::None);
    cluster.network.repair();
}

/// Starts a store whose primary sends votes without staging them first. For that, node 2 of three nodes is off.
async fn without_staging(nodes: usize) -> (Cluster, Arc<Server>) {
    let (mut cluster, mut primary) = Cluster::on(nodes, 1).await;
    if nodes == 3 {
        primary = cluster.take_over_without(0, 2).await;
    }
    (cluster, primary)
}

/// Checks all invariants on a new primary, while only the node `down` is off.
pub async fn check_without(cluster: &mut Cluster, down: usize, key: Key) -> Verdict {
    let primary = cluster.take_over_without((down + 1) % cluster.layout.nodes, down).await;
    cluster.clients.get(&primary.objects, key).await?;
    cluster.clients.check_histories()?;
    cluster.clients.check_versions(&primary.objects).await?;
    assert!(cluster.clients.put(&primary.objects, (VERSIONED, "later"), SMALL, None).await);
    cluster.clients.check_feed(&primary.objects, DEADLINE).await?;
    primary.objects.sets.settle().await;
    Ok(())
}

/// A write reaches five of eight drives, and then the primary's two are lost.
async fn write_to_five_drives(has_quorum_of_one_machine: bool) -> Verdict {
    let (mut cluster, _) = Cluster::new(2).await;
    if has_quorum_of_one_machine {
        cluster.quorum = cluster.layout.on_one_machine().into();
    }
    cluster.power_cut(3, Loss::All);
    let primary = cluster.take_over(0).await;
    cluster.bays[5].disk().set_fault(Some(std::io::ErrorKind::Other));
    // The small quorum has no drive to spare, so a busy machine can refuse the write. Only an acknowledged one can be lost.
    let is_written = async || {
        for slot in 0..5 {
            primary.attach(slot).await;
        }
        cluster.clients.put(&primary.objects, KEY, SMALL, None).await || !has_quorum_of_one_machine
    };
    assert!(crate::within(DEADLINE, is_written).await, "five drives do not acknowledge the write");
    primary.objects.sets.settle().await;
    cluster.restart(2).await;
    check_without(&mut cluster, 0, KEY).await
}

/// Node 1 recreates a bucket that node 0 has cached. Node 0 then reads, first in its old term and then in a new one.
async fn recreate_a_cached_bucket(nodes: usize, keeps_cache: bool) -> Verdict {
    let (mut cluster, first) = Cluster::on(nodes, 1).await;
    cluster.clients.get(&first.objects, KEY).await?;
    let second = cluster.take_over(1).await;
    second.objects.bucket_admin.delete_bucket(VERSIONED).await.unwrap();
    second.objects.buckets.create_bucket(VERSIONED, Versioning::Enabled).await.unwrap();
    assert!(cluster.clients.put(&second.objects, KEY, SMALL, None).await);
    second.objects.sets.settle().await;
    drop(cluster.clients.get(&first.objects, KEY).await);
    let third = cluster.take_over(0).await;
    let mut objects = &third.objects;
    if keeps_cache {
        first.drives.term.slots.iter().zip(&third.drives.term.slots).for_each(|(old, new)| old.set_state(new.state()));
        objects = &first.objects;
    }
    cluster.clients.get(objects, KEY).await?;
    cluster.clients.check_histories()
}

/// All followers but one restart after they have stored the shard files of a write, and before they get its record.
async fn restart_before_the_record(nodes: usize) -> Verdict {
    let (mut cluster, primary) = Cluster::on(nodes, 1).await;
    cluster.network.stall(0, &Vec::from_iter(1..nodes), Step::Prepare);
    let clients = cluster.clients.clone();
    let restart = async {
        for node in 1..nodes - 1 {
            cluster.network.until_stalled(0, node).await;
            cluster.restart(node).await;
            let is_offline = async || !primary.drives.term.slots[node].takes_writes();
            assert!(crate::within(DEADLINE, is_offline).await);
            primary.attach(node).await;
        }
        cluster.network.repair();
    };
    let (is_acknowledged, ()) = tokio::join!(clients.put(&primary.objects, KEY, LARGE, Some(None)), restart);
    check_without(&mut cluster, 0, KEY).await?;
    assert!(!is_acknowledged || nodes == 3, "only two of four drives have their shard");
    Ok(())
}

/// Two primaries write one null version in the same millisecond, and a drive that has the first write gets the second.
async fn write_in_the_same_millisecond(nodes: usize) -> Verdict {
    let (mut cluster, first) = without_staging(nodes).await;
    let millis = SystemClock.now_millis() + 600_000;
    cluster.clocks[0].least_millis.store(millis, Relaxed);
    interrupt_write(&mut cluster, &first, NULL_KEY, None, &[0]).await;
    cluster.start(2).await;
    let second = cluster.take_over(1).await;
    cluster.start(0).await;
    second.attach(0).await;
    switch_off(&mut cluster, &second, nodes - 1).await;
    cluster.clocks[1].least_millis.store(millis, Relaxed);
    assert!(cluster.clients.put(&second.objects, NULL_KEY, SMALL, None).await);
    // Without the flags, the next primary would adopt the first write, and so make all drives agree on it.
    second.objects.sets.settle().await;
    check_without(&mut cluster, 1, NULL_KEY).await?;
    // On three nodes, one shard is enough to read either write, so only another node shows that they differ.
    check_without(&mut cluster, 0, NULL_KEY).await
}

/// A primary fails when only its own drive has an abort. The next one decides the attempt without that drive.
async fn fail_during_an_abort(nodes: usize) -> Verdict {
    let (mut cluster, first) = without_staging(nodes).await;
    interrupt_write(&mut cluster, &first, KEY, None, &Vec::from_iter(0..nodes - 2)).await;
    cluster.start(2).await;
    cluster.start(0).await;
    let second = cluster.take_over(2).await;
    cluster.network.stall(2, &[0, 1, 3], Step::Abort);
    // A listing reads the local drive and the first one, so it meets the attempt.
    let (objects, query) = (second.objects.clone(), ListQuery { limit: 10, ..ListQuery::default() });
    cluster.spawn(2, &second.stop, async move { drop(objects.reader.list(VERSIONED, query).await) }.boxed());
    cluster.until_stored(KEY, &[2], |view| view.aborts.iter().any(|(version, _)| *version != MARK)).await;
    check_without(&mut cluster, 2, KEY).await?;
    check_without(&mut cluster, 1, KEY).await
}

/// A write is acknowledged by exactly W drives, and its primary fails before another node has the flag.
async fn fail_before_the_flags(nodes: usize, drives_per_node: usize) -> Verdict {
    let (mut cluster, primary) = Cluster::on(nodes, drives_per_node).await;
    cluster.network.stall(0, &[nodes - 1], Step::Accept);
    cluster.network.stall(0, &Vec::from_iter(1..nodes - 1), Step::Ack);
    assert!(cluster.clients.put(&primary.objects, KEY, SMALL, None).await);
    check_without(&mut cluster, 0, KEY).await
}

/// A conditional write is interrupted. A primary with a slower clock misses it, and acknowledges one with the same condition.
async fn overtake_a_conditional_write(key: Key) -> Verdict {
    let (mut cluster, first) = Cluster::new(1).await;
    assert!(cluster.clients.put(&first.objects, key, SMALL, None).await);
    let found = cluster.clients.get(&first.objects, key).await?;
    cluster.clocks[0].ahead_millis.store(30_000, Relaxed);
    interrupt_write(&mut cluster, &first, key, Some(found.clone()), &[0, 1]).await;
    cluster.start(0).await;
    let second = cluster.take_over(2).await;
    cluster.network.set(2, &[0, 1], Path { delay: Duration::from_millis(200), ..Path::default() });
    cluster.clients.put(&second.objects, key, SMALL, Some(found)).await;
    second.objects.sets.settle().await;
    check_without(&mut cluster, 3, key).await
}

#[test]
fn an_overtaken_conditional_write_is_not_adopted() -> Verdict {
    simulate(overtake_a_conditional_write(KEY))
}

#[test]
fn an_overtaken_conditional_write_of_a_null_version_is_not_adopted() -> Verdict {
    simulate(overtake_a_conditional_write(NULL_KEY))
}

#[test]
fn finds_a_write_quorum_of_five() {
    simulate(write_to_five_drives(false)).unwrap();
    let verdict = simulate(write_to_five_drives(true));
    assert_matches!(verdict, Err(Violation::Unreadable(_)));
}

#[test]
fn finds_a_cache_that_is_kept_over_a_takeover() {
    for nodes in [3, 4] {
        simulate(recreate_a_cached_bucket(nodes, false)).unwrap();
        let verdict = simulate(recreate_a_cached_bucket(nodes, true));
        assert_matches!(verdict, Err(Violation::NotLinearizable(_)), "{nodes} nodes: {verdict:?}");
    }
}

macro_rules! finds {
    ($($name:ident: $bug:ident, $schedule:expr => $violation:ident;)*) => {$(
        #[test]
        fn $name() {
            simulate($schedule).unwrap();
            #[cfg(debug_assertions)]
            {
                use storage_drive::planted::{Planted, plant};
                plant(Some(Planted::$bug));
                let verdict = simulate($schedule);
                plant(None);
                assert_matches!(verdict, Err(Violation::$violation(_)), "with the bug: {verdict:?}");
            }
        }
    )*};
}
pub(crate) use finds;

finds! {
    finds_reads_that_are_not_fenced: UnfencedReads, recreate_a_cached_bucket(4, false) => NotLinearizable;
    finds_an_accept_without_its_file: AcceptWithoutFile, restart_before_the_record(4) => Unreadable;
    finds_equal_ballots: EqualBallots, write_in_the_same_millisecond(4) => Unreadable;
    finds_an_abort_without_its_mark: AbortWithoutMark, fail_during_an_abort(4) => NotLinearizable;
    finds_a_write_that_is_never_adopted_on_four_drives: NeverAdopted, fail_before_the_flags(4, 1) => Unreadable;
    finds_a_write_that_is_never_adopted_on_eight_drives: NeverAdopted, fail_before_the_flags(4, 2) => Unreadable;
    finds_reads_that_are_not_fenced_on_three_nodes: UnfencedReads, recreate_a_cached_bucket(3, false) => NotLinearizable;
    finds_an_accept_without_its_file_on_three_nodes: AcceptWithoutFile, restart_before_the_record(3) => Unreadable;
    finds_equal_ballots_on_three_nodes: EqualBallots, write_in_the_same_millisecond(3) => NotLinearizable;
    finds_an_abort_without_its_mark_on_three_nodes: AbortWithoutMark, fail_during_an_abort(3) => NotLinearizable;
    finds_a_write_that_is_never_adopted_on_three_nodes: NeverAdopted, fail_before_the_flags(3, 2) => Unreadable;
}
