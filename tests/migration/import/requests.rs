//! What an import asks of AWS, and what it does about the keys that it may not read.
use super::fixture::{Fixture, LOCAL, SCANS, write};
use crate::harness::servers::{Fault, Proxy, moto, until};

#[tokio::test]
#[ignore = "needs moto"]
async fn only_selected_keys_are_read_and_a_denied_one_affects_no_other() {
    let (_moto, aws) = moto().await;
    let proxy = Proxy::start(&aws).await;
    proxy.set(|request| request.path.ends_with("denied").then_some(Fault::Error(403, "AccessDenied")));
    let fixture = Fixture::start(&aws, true).await;
    for key in ["other/a", "wanted/denied", "wanted/readable"] {
        write(&fixture.source, &fixture.bucket, key, Some("data")).await;
    }
    fixture.peer(&proxy.endpoint, SCANS);
    fixture.rule("filter: {prefix: wanted/}, kmsKey: one");
    fixture.holds("wanted/readable", Some("data")).await;
    let copy = fixture.local.head_object().bucket(LOCAL).key("wanted/readable").send().await.unwrap();
    assert!(copy.ssekms_key_id().is_some_and(|key| key.ends_with("one")), "{copy:?}");
    until("the key is named", async || fixture.run("rule backlog --failed").await.1.contains("wanted/denied")).await;
    assert!(!fixture.site.status().await.unwrap().scans[0].is_failing());
    assert_ne!(fixture.run("rule verify import").await.0, 0);

    proxy.heal();
    fixture.run("rule retry --all").await;
    fixture.holds("wanted/denied", Some("data")).await;
    for request in proxy.seen() {
        let lists_others = request.has("versions") && !request.query.contains("prefix=wanted");
        assert!(!lists_others && !request.path.contains("other/"), "{request:?}");
    }
    assert!(fixture.run("status").await.1.contains(&format!("to {} in the last", proxy.endpoint.url)));
}

#[tokio::test]
#[ignore = "needs moto"]
async fn an_overwrite_with_the_same_data_in_the_same_second_arrives() {
    let (_moto, aws) = moto().await;
    let fixture = Fixture::start(&aws, false).await;
    fixture.peer(&aws, SCANS);
    fixture.rule("");
    for state in ["new", "checked"] {
        let put = fixture.source.put_object().bucket(&fixture.bucket).key("stopped-clock").metadata("state", state);
        put.body(Vec::from("data").into()).send().await.unwrap();
        until(state, async || {
            fixture.run("rule verify import").await;
            let copy = fixture.local.head_object().bucket(LOCAL).key("stopped-clock").send().await;
            copy.is_ok_and(|copy| copy.metadata.unwrap()["state"] == state)
        })
        .await;
    }
}
