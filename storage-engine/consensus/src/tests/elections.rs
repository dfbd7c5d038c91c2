//! Elections, the lease and transfers under network faults and slow disks.

use std::assert_matches;
use std::time::Duration;

use crate::Error;
use futures::FutureExt;
use serde_json::json;
use tokio::time::Instant;

use super::group::Group;

#[tokio::test(start_paused = true)]
async fn an_idle_group_only_sends_heartbeats() {
    let group = Group::founded(4).await;
    let saves = || (0..4).map(|id| group.disk(id).saves).sum::<usize>();
    let before = saves();
    let views = [group.node(0).view(), group.node(1).view()];
    group.node(1).found().await.unwrap();
    group.network().calls = 0;
    group.during(6000, || group.leader() == Some(0)).await;
    assert!(group.network().calls <= 3 * 41);
    assert_eq!(group.node(0).read().await.unwrap(), Some(json!("first")));
    assert_matches!(group.node(1).read().await, Err(Error::NotLeader));
    assert_matches!(group.node(1).write(json!(1)).await, Err(Error::NotLeader));
    assert!(!group.node(0).has_lease(group.view(0).term + 1));
    assert_eq!(saves(), before);
    assert!(views.iter().all(|view| !view.has_changed().unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_dead_or_isolated_leader_is_replaced_within_two_seconds_and_returns_as_a_follower() {
    for nodes in [3, 4] {
        replace_the_leader_six_times(Group::founded(nodes).await).await;
    }
}

async fn replace_the_leader_six_times(group: Group) {
    for round in 0..6 {
        let old = group.leader().unwrap();
        let is_killed = round % 2 == 0;
        if is_killed {
            group.stop(old).await;
        } else {
            group.isolate(old);
        }
        let (new, millis) = group.successor(old, 2000).await;
        assert!(millis >= 1500, "{millis} ms");
        group.node(new).write(json!(round)).await.unwrap();
        group.during(round * 730, || group.leader() == Some(new)).await;
        group.network().cuts.clear();
        if is_killed {
            group.start(old).await.unwrap();
        }
        group.until(300, || group.view(old).leader == Some(new)).await;
        group.during(600, || group.leader() == Some(new)).await;
        assert!(group.all_have(json!(round)), "round {round}: {:?}", group.view(old));
    }
}

#[tokio::test(start_paused = true)]
async fn candidates_that_start_together_need_one_election() {
    let group = Group::founded(4).await;
    let term = group.view(0).term;
    group.stop(0).await;
    group.during(20, || group.leader().is_none()).await;
    tokio::time::advance(Duration::from_millis(1850)).await;
    let (new, _) = group.successor(0, 100).await;
    group.during(2000, || group.leader() == Some(new)).await;
    assert_eq!(group.view(new).term, term + 1);
}

#[tokio::test(start_paused = true)]
async fn elections_succeed_on_slow_disks() {
    for millis in [300, 1000] {
        let group = Group::founded(4).await;
        group.slow_disks(millis);
        group.stop(0).await;
        let (new, _) = group.successor(0, 2000 + 6 * millis).await;
        group.during(3000, || group.leader() == Some(new)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_lease_survives_slow_heartbeats_and_slow_saves() {
    for (one_way_millis, save_millis) in [(275, 0), (0, 4000), (200, 3000)] {
        let group = Group::founded(4).await;
        group.network().one_way_millis = one_way_millis;
        group.slow_disks(save_millis);
        let leader = group.node(0);
        let (written, ()) = tokio::join!(leader.write(json!(1)), group.during(9000, || group.leader() == Some(0)));
        written.unwrap();
        assert!(group.all_have(json!(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_hear_the_leader_does_not_depose_it() {
    let group = Group::founded(4).await;
    group.network().cuts.insert((0, 3));
    group.during(5000, || group.leader() == Some(0)).await;
    assert_eq!(group.view(3).leader, None);
    group.network().cuts.clear();
    group.until(300, || group.view(3).leader == Some(0)).await;
    group.during(2000, || group.leader() == Some(0)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_receive_steps_down() {
    let group = Group::founded(4).await;
    group.during(2000, || group.leader() == Some(0)).await;
    // The write is still being replicated at the cut, so the leader keeps repeating it.
    group.slow_disks(20);
    let old = group.node(0);
    let (written, ()) = tokio::join!(old.write(json!(1)), async {
        group.until(20, || group.disk(1).is_saving).await;
        group.cut_inbound(0);
        group.successor(0, 4200).await;
    });
    assert!(written.is_err());
    assert_matches!(old.read().await, Err(Error::NotLeader));
    assert_eq!(group.view(0).leader, None);
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_the_lease_before_any_task_runs() {
    let group = Group::founded(4).await;
    // The first poll moves the clock, and dropping the future skips its yield.
    tokio::time::advance(Duration::from_millis(1400)).now_or_never();
    assert_eq!(group.view(0).leader, Some(0));
    assert_eq!(group.leader(), None);
}

#[tokio::test(start_paused = true)]
async fn restarted_voters_honour_the_lease() {
    let group = Group::founded(4).await;
    group.network().cuts.insert((0, 3));
    group.during(2000, || group.leader() == Some(0)).await;
    group.isolate(0);
    group.restart(1).await;
    group.restart(2).await;
    assert!(group.successor(0, 2000).await.1 >= 1500);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_needs_an_election() {
    let group = Group::founded(4).await;
    let term = group.view(0).term;
    group.restart(0).await;
    group.during(1400, || group.leader().is_none() && group.view(0).leader.is_none()).await;
    group.until(600, || group.leader().is_some()).await;
    assert!(group.view(0).term > term);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_ends_the_lease_at_once_and_works_after_restarts() {
    let group = Group::founded(4).await;
    for id in 1..4 {
        group.restart(id).await;
    }
    let old = group.node(0);
    let mut transfer = old.transfer(1);
    assert!((&mut transfer).now_or_never().is_none());
    assert_eq!(group.leader(), None);
    transfer.await.unwrap();
    assert_eq!(group.successor(0, 50).await.0, 1);
}

#[tokio::test(start_paused = true)]
async fn the_group_recovers_from_a_transfer_to_a_dead_node() {
    let group = Group::founded(4).await;
    group.stop(3).await;
    let started = Instant::now();
    assert_matches!(group.node(0).transfer(3).await, Err(Error::Timeout));
    assert!(started.elapsed() < Duration::from_millis(1100));
    let (new, _) = group.successor(0, 1000).await;
    group.node(new).write(json!(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_candidates_start_elections() {
    let group = Group::founded(4).await;
    (0..4).for_each(|id| group.node(id).set_candidate(false));
    assert_matches!(group.node(0).transfer(3).await, Err(Error::Timeout));
    group.during(5000, || group.leader().is_none()).await;
    group.node(0).set_candidate(true);
    group.until(300, || group.leader() == Some(0)).await;
}

#[tokio::test(start_paused = true)]
async fn learners_follow_but_do_not_vote() {
    let group = Group::founded(16).await;
    assert!((0..16).all(|id| group.view(id).is_voter == (id < 5)));
    assert_matches!(group.node(0).transfer(5).await, Err(Error::NotVoter(5)));
    group.stop(0).await;
    group.stop(4).await;
    let (new, _) = group.successor(0, 2000).await;
    group.restore(15, None).await;
    group.node(new).write(json!(1)).await.unwrap();
    group.until(500, || group.all_have(json!(1))).await;
    group.stop(new).await;
    group.during(3000, || group.leader().is_none()).await;
}
