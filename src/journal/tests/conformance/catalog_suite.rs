//! The conformance suite for the catalogs of all journal backends.
use isthmus_journal::catalog::{CatalogInfo, Catalogs, Change, Counters, Scope, StoredRow, Write};
use std::collections::BTreeMap;
use std::time::Duration;
use storage_model::version::VersionId;

/// Runs the suite.
pub async fn run(db: &dyn Catalogs) {
    rows_change_only_from_the_state_that_was_read(db).await;
    a_lease_excludes_other_holders_until_it_ends(db).await;
    a_reader_skips_no_position_under_concurrent_commits(db).await;
    a_removed_catalog_leaves_nothing_and_accepts_nothing(db).await;
}

async fn create(db: &dyn Catalogs, id: i64, bucket: &str) -> i64 {
    db.create(&CatalogInfo { id, store: "site".into(), bucket: bucket.into(), created_millis: 7 }).await.unwrap().id
}

fn id(number: u8) -> VersionId {
    VersionId::from_bytes([number; 16])
}

fn change(key: &str, expected: &[(u8, u64)], number: u8, moves: bool) -> Change {
    Change {
        scope: Scope { key: key.into(), only: None },
        expected: expected.iter().map(|(number, revision)| (id(*number), *revision)).collect(),
        writes: vec![Write { id: id(number), data: vec![number, moves.into()], moves }],
        removals: Vec::new(),
    }
}

async fn accepted(db: &dyn Catalogs, catalog: i64, changes: Vec<Change>) -> Vec<bool> {
    db.commit(catalog, "me", changes).await.unwrap().iter().map(Option::is_some).collect()
}

async fn rows_change_only_from_the_state_that_was_read(db: &dyn Catalogs) {
    let catalog = create(db, -1, "rows").await;
    assert_eq!(create(db, 99, "rows").await, catalog);
    let changes = ["a", "a", "a\0", "B"].map(|key| change(key, &[], 0, key != "B"));
    assert_eq!(accepted(db, catalog, changes.into()).await, [true, false, true, true]);
    let one = Scope { key: "a".into(), only: Some(id(0)) };
    let changes = vec![
        change("a", &[(0, 1)], 255, true),
        change("a", &[(0, 1)], 0, false),
        Change { scope: one.clone(), ..change("a", &[(0, 1)], 0, false) },
        Change { removals: vec![id(0)], ..change("a\0", &[(0, 2)], 3, true) },
    ];
    assert_eq!(accepted(db, catalog, changes).await, [true, false, true, true]);
    let positions = |rows: Vec<StoredRow>| rows.iter().map(|row| row.sequence).collect::<Vec<_>>();
    assert_eq!(positions(db.rows_from(catalog, "", 9).await.unwrap()), [0, 1, 3, 4]);
    assert_eq!(positions(db.rows_from(catalog, "a\0", 9).await.unwrap()), [4]);
    assert_eq!(positions(db.feed(catalog, 0, 2).await.unwrap()), [1, 3]);
    let found: Vec<_> = db.rows(catalog, &[one]).await.unwrap().into_values().collect();
    assert_eq!(found, [StoredRow { key: "a".into(), id: id(0), sequence: 1, revision: 5, data: vec![0, 0] }]);
    assert_eq!(db.counters(catalog).await.unwrap(), Some(Counters { head: 4, revision: 6 }));
}

async fn a_lease_excludes_other_holders_until_it_ends(db: &dyn Catalogs) {
    let catalog = create(db, 2, "leases").await;
    let lease =
        async |key, holder, seconds| db.lease(catalog, key, holder, Duration::from_secs(seconds)).await.unwrap();
    assert!(lease("a", "other", 600).await && lease("b", "me", 600).await);
    db.end_lease(catalog, "a", "me").await.unwrap();
    assert!(!lease("a", "me", 600).await);
    assert_eq!(accepted(db, catalog, vec![change("a", &[], 1, true), change("b", &[], 1, true)]).await, [false, true]);
    db.end_lease(catalog, "a", "other").await.unwrap();
    assert!(lease("a", "me", 600).await);
    assert!(lease("", "other", 600).await && lease("", "other", 0).await && lease("", "me", 600).await);
}

async fn a_reader_skips_no_position_under_concurrent_commits(db: &dyn Catalogs) {
    let catalog = create(db, 3, "feed").await;
    let write = async |writer: u8| {
        for number in 0..10 {
            assert_eq!(accepted(db, catalog, vec![change(&format!("{writer}/{number}"), &[], 1, true)]).await, [true]);
        }
    };
    let read = async {
        let mut position = 0;
        while position < 30 {
            for row in db.feed(catalog, position, 100).await.unwrap() {
                position += 1;
                assert_eq!(row.sequence, position);
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(write(1), write(2), write(3), read);
}

async fn a_removed_catalog_leaves_nothing_and_accepts_nothing(db: &dyn Catalogs) {
    let catalog = create(db, 4, "removed").await;
    accepted(db, catalog, (0..600).map(|key| change(&key.to_string(), &[], 1, true)).collect()).await;
    assert_eq!(db.feed(catalog, 0, 1000).await.unwrap().len(), 600);
    for (name, value) in [("a", Some("1")), ("a", Some("2")), ("b", Some("3")), ("b", None)] {
        db.set_note(catalog, name, value).await.unwrap();
    }
    assert_eq!(db.notes(catalog).await.unwrap(), BTreeMap::from([("a".into(), "2".into())]));
    db.remove(&[catalog]).await.unwrap();
    assert_eq!(accepted(db, catalog, vec![change("a", &[], 1, true)]).await, [false]);
    assert_eq!(db.counters(catalog).await.unwrap(), None);
    assert!(db.rows_from(catalog, "", 1).await.unwrap().is_empty() && db.notes(catalog).await.unwrap().is_empty());
    assert_eq!(db.list().await.unwrap().len(), 3);
    assert_eq!(create(db, 5, "removed").await, 5);
}
