//! Pins the JSON of every message and of the saved state. Adjacent releases depend on it, so only add to these samples.

use crate::Error;
use serde_json::{Value, json};
use std::assert_matches;

use super::group::Group;
use crate::format::{Reply, Request};

fn vote(term: u64, committed: bool) -> Value {
    json!({"term": term, "node": 0, "committed": committed})
}

fn id(index: u64) -> Value {
    json!({"term": 1, "node": 0, "index": index})
}

fn state() -> Value {
    let membership = json!({"voters": [[0, 1, 2, 3, 4]], "learners": [5]});
    json!({
        "version": 1,
        "vote": vote(1, true),
        "applied": {"last": id(3), "membership_id": id(2), "membership": membership, "value": {"epoch": 1}},
        "log": [
            {"id": id(4), "payload": "blank"},
            {"id": id(5), "payload": {"membership": membership}},
            {"id": id(6), "payload": {"value": {"epoch": 2}}},
        ],
    })
}

#[tokio::test(start_paused = true)]
async fn messages_and_state_keep_their_format() {
    let leader = vote(1, true);
    let candidacy = |last| json!({"vote": vote(1, false), "last": id(last), "transfer": false});
    let append = |vote: &Value, previous, entries: &Value| json!({"vote": vote, "previous": id(previous), "entries": entries, "committed": id(3)});
    let exchanges = [
        (json!({"pre_vote": candidacy(3)}), json!("refused")),
        (json!({"vote": candidacy(0)}), json!({"vote": {"vote": vote(1, false), "granted": true, "last": null}})),
        (json!({"heartbeat": append(&leader, 3, &json!([]))}), json!("conflict")),
        (json!({"snapshot": {"vote": leader, "snapshot": state()["applied"]}}), json!("accepted")),
        (json!({"append": append(&leader, 3, &state()["log"])}), json!("accepted")),
        (json!({"heartbeat": append(&vote(0, true), 6, &json!([]))}), json!({"higher_vote": leader})),
        (json!({"transfer": {"vote": leader, "to": 2, "last": id(6)}}), json!("accepted")),
    ];
    let group = Group::stopped(6);
    group.start(1).await.unwrap();
    for (request, expected) in exchanges {
        let bytes = request.to_string().into_bytes();
        assert_eq!(json!(Request::decode(&bytes).unwrap()), request);
        let reply = group.node(1).handle(&bytes).await.unwrap();
        assert_eq!(json!(serde_json::from_slice::<Reply>(&reply).unwrap()), expected, "{request}");
    }
    assert_eq!(group.disk(1).saved, Some(state()));

    let mut newer = state();
    newer["added_later"] = json!(true);
    group.restore(1, Some(newer)).await;
    assert_eq!((group.view(1).term, group.view(1).value), (1, Some(json!({"epoch": 1}))));
}

#[tokio::test(start_paused = true)]
async fn invalid_input_is_refused() {
    for nodes in [2, 65] {
        assert_matches!(Group::stopped(nodes).start(0).await, Err(Error::InvalidGroup { .. }));
    }
    let group = Group::stopped(6);
    for (path, value) in [
        ("", json!("text")),
        ("/version", json!(2)),
        ("/vote", json!({})),
        ("/log/0/id/index", json!(9)),
        ("/log/1/payload/membership/learners", json!([5, 6])),
    ] {
        let mut saved = state();
        *saved.pointer_mut(path).unwrap() = value;
        group.disk(0).saved = Some(saved);
        assert_matches!(group.start(0).await, Err(Error::InvalidState(_)), "{path}");
    }
    group.start(5).await.unwrap();
    assert_matches!(group.node(5).found().await, Err(Error::NotVoter(5)));
    let gap = json!({"append": {"vote": vote(1, true), "entries": state()["log"]}}).to_string();
    for request in ["", r#"{"unknown":{}}"#, &gap] {
        assert_matches!(group.node(5).handle(request.as_bytes()).await, Err(Error::InvalidMessage(_)));
    }
    assert_eq!(group.disk(0).saves + group.disk(5).saves, 0);
}
