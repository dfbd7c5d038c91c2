//! Tests the audit log of four nodes with a separate replicator.
use super::cluster::Cluster;
use super::sites::Sites;
use super::{BUCKET, SECRET};
use crate::admin_api::audit::Audit;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: many nodes"]
async fn changes_through_a_follower_and_a_separate_replicator_are_audited() {
    let sites = Sites::start(false).await;
    let replicator = sites.start_replicator();
    sites.a.until_exits("peer suspend b", 0, "").await;
    assert!(replicator.log().contains("SuspendReplication"));

    let cluster = Cluster::start(&sites.a.dir, sites.api, |node, settings| {
        settings["store"]["audit_dir"] = json!(format!("audit{node}"));
    });
    cluster.until_healthy().await;
    let audit = Audit((0..4).map(|node| sites.a.dir.join(format!("audit{node}"))).collect());
    let waited = json!({"origin": "socket", "operation": "SuspendReplication", "target": "peer=b", "status": 200});
    super::until("the waiting line arrives", &[&replicator], async || !audit.lines(&waited).is_empty()).await;

    cluster.move_primary(0).await;
    sites.a.until_exits("user add ann", 0, "").await;
    let line =
        audit.only(json!({"origin": "socket", "operation": "AddUser", "target": "user=ann", "status": 200})).await;
    assert_eq!(line["changes"][0], "added user ann; status=enabled");
    audit.check_disconnects(&format!("http://127.0.0.1:{}", cluster.s3_port(2)), ["demo", SECRET], BUCKET).await;
    assert!(!audit.lines(&json!({"operation": "MovePrimary", "target": "node=n0", "status": 200})).is_empty());
}
