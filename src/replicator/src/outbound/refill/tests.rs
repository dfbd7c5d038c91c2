//! Tests that data loss is remembered across restarts, and which reports of data loss a site trusts.
use super::*;
use isthmus_backend::bundled::BundledStore;
use isthmus_backend::fixture::{BUCKET, objects};
use storage_core::clock::SystemClock;
use storage_object::gaps::Gaps;
use test_journal::MemoryJournal;

/// One run of a site over a store; what it learned before is in the journal.
async fn start(store: &Arc<dyn Store>, journal: &MemoryJournal) -> Refill {
    let journal: Arc<dyn Journal> = Arc::new(journal.clone());
    let refill = Refill::new(store.clone(), journal.clone(), Arc::new(SystemClock));
    refill.learn(&journal.verb_states().await.unwrap());
    refill
}

async fn store() -> Arc<dyn Store> {
    Arc::new(BundledStore(objects("fra").await))
}

#[tokio::test]
async fn a_loss_lasts_over_restarts_until_everything_is_back() {
    let (first, second, journal) = (store().await, store().await, MemoryJournal::default());
    let told = start(&first, &journal).await.updates_for("ams", BUCKET).await;
    assert_eq!((told.own.expect("it is known").loss, told.is_refilled), (0, false));
    assert!(!start(&first, &journal).await.updates_for("ams", BUCKET).await.is_refilled, "the same store");

    let site = start(&second, &journal).await;
    let told = site.updates_for("ams", BUCKET).await;
    let loss = told.own.expect("it is known").loss;
    assert_eq!((told.is_refilled, site.open_loss()), (true, Some(loss)));
    let site = start(&second, &journal).await;
    assert_eq!(site.open_loss(), Some(loss), "after a restart");
    site.end(loss + 1).await;
    assert_eq!(site.open_loss(), Some(loss), "the end of another one");
    site.end(loss).await;
    let site = start(&second, &journal).await;
    assert!(!site.updates_for("ams", BUCKET).await.is_refilled);
    assert_eq!((site.open_loss(), site.last_loss().load(Ordering::Relaxed)), (None, loss));
}

#[tokio::test]
async fn a_peer_that_remembers_another_store_is_believed_once() {
    let (first, second) = (store().await, store().await);
    let former = start(&first, &MemoryJournal::default()).await.updates_for("ams", BUCKET).await;
    let remembers = |loss| {
        let remembered = former.own.clone().map(|mark| StoreMark { loss, ..mark });
        StoreNews { remembered, ..StoreNews::default() }
    };
    let site = start(&second, &MemoryJournal::default()).await;
    assert_eq!(site.open_loss(), None, "nobody remembers");
    site.hear("osl", BUCKET, &remembers(u64::MAX)).await;
    assert_eq!(site.open_loss(), None, "a loss in the future");
    site.hear("ams", BUCKET, &remembers(0)).await;
    let loss = site.open_loss().expect("the peer remembers another store");
    site.hear("ams", BUCKET, &remembers(loss + 7)).await;
    assert_eq!(site.open_loss(), Some(loss), "a peer cannot have a site refilled again and again");
}

#[tokio::test]
async fn a_site_may_decide_again_once_an_operator_has_accepted_its_loss() {
    let (first, second) = (store().await, store().await);
    let former = start(&first, &MemoryJournal::default()).await.updates_for("ams", BUCKET).await;
    let site = start(&second, &MemoryJournal::default()).await;
    site.hear("ams", BUCKET, &StoreNews { remembered: former.own, ..StoreNews::default() }).await;
    assert!(site.open_loss().is_some() && !site.is_complete_for("ams"));

    site.note_gaps(&Gaps { accepts_loss: true, ..Gaps::default() });
    assert!(site.is_complete_for("ams"));
    assert!(!site.is_complete_for("osl"), "that peer has not been heard");
}

#[tokio::test]
async fn the_links_of_peers_keep_a_refill_open_until_they_have_compared_everything() {
    let site = start(&store().await, &MemoryJournal::default()).await;
    site.record_incoming_comparison("ams", "rule/bucket", Some(5));
    assert_eq!((site.incoming_behind(6).len(), site.incoming_behind(5).len()), (1, 0));
    site.record_incoming_comparison("ams", "rule/bucket", Some(6));
    assert_eq!(site.incoming_behind(6).len(), 0);
    site.record_incoming_comparison("osl", "rule/bucket", None);
    assert_eq!(site.incoming_behind(6).len(), 1, "an older build compares nothing");
}

#[tokio::test]
async fn a_resync_waits_for_links_that_are_silent_because_thousands_take_turns() {
    let site = start(&store().await, &MemoryJournal::default()).await;
    tokio::time::pause();
    (0..10_000).for_each(|link| site.record_incoming_comparison("ams", &link.to_string(), Some(link.min(1))));
    tokio::time::sleep(LINK_SILENT * 10).await;
    assert_eq!(site.incoming_behind(1), ["ams/0"]);
    tokio::time::sleep(LINK_SILENT * 10).await;
    assert!(site.incoming_behind(1).is_empty());
}

#[tokio::test]
async fn a_slow_comparison_does_not_undo_the_restore_that_overtook_it() {
    let (store, journal) = (store().await, MemoryJournal::default());
    let site = start(&store, &journal).await;

    site.set_fetched("restored/ams", 2_000).await;
    site.set_fetched("restored/ams", 1_000).await;

    assert_eq!(site.fetched_after("restored/ams"), 2_000);
    assert_eq!(start(&store, &journal).await.fetched_after("restored/ams"), 2_000, "after a restart");
}
