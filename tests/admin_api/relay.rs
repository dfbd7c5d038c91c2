//! Tests the store's queue of commands, with a simulated clock.
use std::time::Duration;
use storage_s3::admin::relay::{Relay, RelayError, Reply};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

fn send(relay: &Relay) -> JoinHandle<Result<Reply, RelayError>> {
    let relay = relay.clone();
    tokio::spawn(async move { relay.send("POST".into(), "/retry".into(), String::new()).await })
}

/// Answers every command with the replicator's name.
fn replicator(relay: &Relay, name: &'static str) -> JoinHandle<()> {
    let relay = relay.clone();
    tokio::spawn(async move {
        loop {
            if let Some(command) = relay.next(name).await {
                relay.reply(&command.id, Reply { status: 200, body: name.into() });
            }
        }
    })
}

#[tokio::test(start_paused = true)]
async fn one_replicator_gets_all_commands_until_it_is_gone() {
    let relay = Relay::default();
    let [second, first] = ["2", "1"].map(|name| replicator(&relay, name));
    for _ in 0..10 {
        sleep(Duration::from_secs(5)).await;
        assert_eq!(send(&relay).await.unwrap().unwrap().body, "1");
    }
    first.abort();
    assert_eq!(send(&relay).await.unwrap().unwrap().body, "2");
    second.abort();
    assert_eq!(send(&relay).await.unwrap(), Err(RelayError::NoReplicator));
    let began = Instant::now();
    assert_eq!(send(&relay).await.unwrap(), Err(RelayError::NoReplicator));
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert_eq!(relay.next("1").await, None, "a refused command never runs");
}

#[tokio::test(start_paused = true)]
async fn a_command_whose_replicator_disappears_is_not_given_to_another() {
    let relay = Relay::default();
    let sent = send(&relay);
    assert!(relay.next("1").await.is_some());
    assert_eq!(relay.next("2").await, None);
    assert_eq!(sent.await.unwrap(), Err(RelayError::Unanswered));
}

#[tokio::test(start_paused = true)]
async fn the_queue_is_bounded_and_does_not_delay_a_shutdown() {
    let relay = Relay::default();
    let mut sent = Vec::from_iter((0..200).map(|_| send(&relay)));
    assert_eq!(sent.pop().unwrap().await.unwrap(), Err(RelayError::Busy));
    assert!(relay.next("1").await.is_some());
    let began = Instant::now();
    relay.close();
    assert_eq!(sent.remove(0).await.unwrap(), Err(RelayError::Unanswered));
    assert_eq!(sent.remove(0).await.unwrap(), Err(RelayError::NoReplicator));
    assert!(began.elapsed() < Duration::from_secs(1));
}
