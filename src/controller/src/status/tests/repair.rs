//! Tests the repair of statuses that somebody else has changed.
use super::*;

/// Overwrites the status of rule `a`, as an operator or a former leader would.
async fn overwrite_status(mock: &Mock) {
    let id = ("ReplicationRule", "a".to_string());
    let uid = watched(mock)[&id].uid.clone();
    let edit = WantedStatus { id, uid, status: json!({"peersReady": "0/9"}) };
    apply_status(&Cluster::new(mock.client(), "default"), &edit).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_status_that_somebody_else_has_changed_is_repaired() {
    let mock = Mock::default();
    let objects = at_the_server(&mock);
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    writer.write(&objects, wanted(&objects, true)).await;
    let right = mock.get("ReplicationRule", "a")["status"].take();

    // The second edit is the same as the first, and must not be taken for a stalled watch.
    for _ in 0..2 {
        writer.observe(&watched(&mock));
        overwrite_status(&mock).await;
        tokio::time::sleep(WATCH_DELAY_MAX).await;

        let edited = watched(&mock);
        writer.observe(&edited);
        assert!(!writer.is_written(&("ReplicationRule", "a".to_string())), "an idle rule's status is computed again");
        writer.write(&edited, wanted(&edited, true)).await;
        assert_eq!(mock.get("ReplicationRule", "a")["status"], right);
    }
    assert_eq!(mock.writes("/status").len(), 3 + 2 * 2, "nothing else is written again");
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_peer_is_repaired_only_if_no_other_site_writes_it() {
    for has_other_site in [false, true] {
        let mock = Mock::default();
        let objects = at_the_server(&mock);
        let cluster = Cluster::new(mock.client(), "default");
        let mut writer = Writer::new(cluster.clone(), "me");
        writer.write(&objects, wanted(&objects, true)).await;

        let id = ("Peer", "ams".to_string());
        let edit = WantedStatus { id: id.clone(), uid: objects[&id].uid.clone(), status: json!({"attachedRules": 9}) };
        apply_status(&cluster, &edit).await.unwrap();
        tokio::time::sleep(WATCH_DELAY_MAX).await;

        let mut edited = watched(&mock);
        if has_other_site {
            edited.insert(("Site", "waw".into()), Arc::new(Object { kind: "Site", ..Object::default() }));
        }
        writer.observe(&edited);
        assert_eq!(writer.is_written(&id), has_other_site);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_watch_causes_one_more_write_and_no_loop() {
    let mock = Mock::default();
    let stale = at_the_server(&mock);
    let mut writer = Writer::new(Cluster::new(mock.client(), "default"), "me");
    for _ in 0..5 {
        writer.write(&stale, wanted(&stale, true)).await;
        tokio::time::sleep(WATCH_DELAY_MAX).await;
    }
    assert_eq!(mock.writes("/status").len(), 2 * stale.len());
}

#[test]
fn what_the_server_drops_from_a_status_is_no_change_by_somebody_else() {
    let pruned = Packed::of(&json!({"old": 1}));
    let mut known = KnownStatus::of(&Object { status: pruned.clone(), ..Object::default() });
    known.status = Packed::of(&json!({"old": 1, "new": 2}));
    assert!(!known.observe(&pruned, Instant::now()));
    assert_eq!(known.status.json()["new"], 2);
}
