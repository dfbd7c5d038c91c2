//! Tests comparisons over real TLS: the differences found, the traffic used, and what a peer is allowed to see.
use crate::wait;
use isthmus_backend::fixture::complete;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{KeyRange, RangeQuestion};
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_replicator::outbound::compare::answer::answer;
use isthmus_replicator::outbound::compare::reconcile::Error;
use isthmus_rule::PeerDoc;
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_model::version::Origin;
use storage_model::wire::Fields;
use test_support::comparison::{self, Numbered, Rig, key, number, peer, projection};

/// Both sites with numbered versions.
async fn rig(here: Numbered, there: Numbered) -> Rig {
    comparison::rig(complete(Arc::new(here)), complete(Arc::new(there))).await
}

/// Ten differences spread over `count` versions: seven missing there, three here.
async fn ten_differences(count: u64) -> Rig {
    let at = |n: u64| n * (count / 10) + 3;
    let here = Numbered { count, missing: (0..3).map(at).collect(), ..Numbered::default() };
    let there = Numbered { count, missing: (3..10).map(at).collect(), ..Numbered::default() };
    let rig = rig(here, there).await;
    let expected: Vec<_> = (0..10).map(|n| (at(n), if n < 3 { "missing here" } else { "missing there" })).collect();
    assert_eq!(rig.differences().await.unwrap(), expected);
    rig
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_sites_cost_a_question_a_page() {
    let all = Numbered { count: 20_000, ..Numbered::default() };
    let rig = rig(all.clone(), all).await;
    assert_eq!(rig.differences().await.unwrap(), []);
    assert_eq!(rig.sides.questions.load(Ordering::Relaxed), 2);
    assert!(rig.wire_bytes() < 20_000, "{} bytes", rig.wire_bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cost_grows_with_the_difference_and_is_counted() {
    let rig = ten_differences(20_000).await;
    let counted = rig.sides.wire_bytes.load(Ordering::Relaxed);
    // The other end counts an answer after writing it, so its count may lag behind for a moment.
    wait::until("both ends count the same bytes", async || rig.wire_bytes() >= counted).await;
    assert!(rig.wire_bytes() < 200_000, "{} bytes", rig.wire_bytes());
    // Apart from questions and answers only Hello and pings cross the line.
    assert!(rig.wire_bytes() < counted + 20_000, "{counted} of {}", rig.wire_bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_that_lacks_everything_is_found_to() {
    let rig = rig(Numbered { count: 2_500, ..Numbered::default() }, Numbered::default()).await;
    assert_eq!(rig.differences().await.unwrap().len(), 2_500);
    let rig = self::rig(Numbered::default(), Numbered { count: 2_500, ..Numbered::default() }).await;
    let differences = rig.differences().await.unwrap();
    assert_eq!(
        (differences.len(), differences[0], differences[2_499]),
        (2_500, (0, "missing here"), (2_499, "missing here"))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_cannot_be_read_is_never_an_empty_one() {
    let all = Numbered { count: 5_000, ..Numbered::default() };
    let broken = Numbered { unreadable: Some(4_321), ..all.clone() };
    let here = rig(broken.clone(), all.clone()).await.differences().await;
    assert_matches!(&here, Err(Error::Store(isthmus_backend::Error::Unavailable(_))));
    let there = rig(all, broken).await.differences().await;
    assert_matches!(&there, Err(Error::NoAnswer(why)) if why.contains("two drives are gone"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_made_is_not_compared() {
    let here = Numbered { count: 100, foreign: [5].into(), ..Numbered::default() };
    let there = Numbered { count: 100, foreign: [5].into(), missing: [5].into(), ..Numbered::default() };
    assert_eq!(rig(here, there).await.differences().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_only_the_peer_holds_is_listed_in_portions() {
    let here = Numbered { count: 2_500, missing: (0..2_400).collect(), ..Numbered::default() };
    let there = Numbered { count: 2_500, missing: [7, 2_450].into(), ..Numbered::default() };
    let rig = rig(here, there).await;
    let page = rig.sides.page(None, 10_000).await.unwrap();
    assert!(!rig.sides.is_alike(&page).await.unwrap());
    let (mut lacking, mut behind, mut portions) = (Vec::new(), None, 0);
    loop {
        let portion = rig.sides.lacking(&page, behind).await.unwrap();
        lacking.extend(portion.versions.iter().map(|(key, _)| number(key)));
        (behind, portions) = (portion.behind, portions + 1);
        if behind.is_none() {
            break;
        }
    }
    assert_eq!((lacking, portions), ((0..2_400).filter(|n| *n != 7).collect(), 3));
}

fn ask_all(projection: Projection, bucket: &str) -> Question {
    let ask = RangeQuestion::Items { range: KeyRange::default(), behind: None };
    Question { bucket: bucket.into(), projection, ask, unknown: Fields::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_is_told_within_its_grant_only() {
    let store = complete(Arc::new(Numbered { count: 4, foreign: [1, 2].into(), ..Numbered::default() }));
    let ask = async |peer: Option<PeerDoc>, question: Question| answer(store.clone(), "fra", peer, question).await;
    let relay = Projection { forward_all: true, ..projection() };
    let Answer::Items { items, is_last: true } = ask(Some(peer("logs", "")), ask_all(relay, "logs")).await else {
        panic!("its own versions are told");
    };
    assert_eq!(items.iter().map(|i| i.key.as_str()).collect::<Vec<_>>(), [key(0), key(3)], "not another site's");
    let impostor = Projection { source: Origin::new("waw"), ..projection() };
    let refused = [
        (Some(peer("other", "")), projection(), "bucket"),
        (Some(peer("logs", "ams/")), projection(), "prefix"),
        (Some(peer("logs", "")), impostor, "another site's source"),
        (None, projection(), "no such peer"),
    ];
    for (peer, projection, why) in refused {
        let answer = ask(peer, ask_all(projection, "logs")).await;
        assert_matches!(answer, Answer::Refused(_), "{why}: {answer:?}");
    }
    let suspended = PeerDoc { suspend: true, ..peer("logs", "") };
    assert_matches!(ask(Some(suspended), ask_all(projection(), "logs")).await, Answer::Unavailable(_));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranges_that_descend_are_refused() {
    let store = complete(Arc::new(Numbered { count: 4, ..Numbered::default() }));
    let ranges = vec![KeyRange { after: Some(key(2)), upto: None }, KeyRange { after: None, upto: Some(key(1)) }];
    let question = Question { ask: RangeQuestion::Digests(ranges), ..ask_all(projection(), "logs") };
    assert_matches!(answer(store, "fra", Some(peer("logs", "")), question).await, Answer::Refused(_));
}
