//! Tests that both sites refuse what an external store cannot do, and say why.
use super::pair::Pair;
use crate::harness::pair::assert_contains;
use crate::harness::servers::{Minio, put};
use serde_json::json;

fn reason(feature: &str) -> String {
    format!("fra runs on an external store, which does not support {feature}")
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn both_sites_refuse_what_an_external_store_cannot_do() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    for (site, peer) in [(fra, "ams"), (ams, "fra")] {
        for permission in ["take-users", "give-users"] {
            let text = site.run_failing(&format!("peer allow {peer} {permission}")).await;
            assert!(text.contains(&reason("shared accounts")), "{permission} at {}: {text}", site.name);
        }
        let plan = site.until_prints(&format!("failover plan {peer}"), &[&reason("shared accounts")]).await;
        assert!(plan.contains("stop the clients") && !plan.contains("failover allow"), "{plan}");
    }

    let class = json!({"siteRef": {"name": "ams"}, "namespaces": ["web"], "peers": [{"name": "fra"}]});
    ams.write_resource("BucketClass", "standard", class);
    ams.until_degraded(&reason("team buckets")).await;
    let destinations = json!([{"peer": "ams", "bucket": "other"}]);
    let mut rule = json!({"siteRef": {"name": "fra"}, "bucket": bucket, "destinations": destinations});
    rule["synchronous"] = json!({"peers": "All"});
    fra.write_resource("ReplicationRule", "waiting", rule);
    fra.until_exits("status", 1, "this site runs on an external store, and only writes").await;

    // The bundled site remembers the kind of store while its peer is down.
    fra.stop().await;
    ams.kill().await;
    ams.start_with("serve ams").await;
    assert_contains(&ams.run("failover force --lost fra", 0).await, &["clients can also write at fra"]);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_failover_that_was_forced_against_an_external_store_can_be_ended() {
    let minio = Minio::start().await.expect("MinIO is installed");
    let pair = Pair::start(&minio.endpoint, "").await;
    let bucket = &pair.replicate(false).await;
    let Pair { fra, ams } = &pair;
    // Without its journal, the site knows as little about its peer as an earlier release did.
    fra.stop().await;
    ams.lose_journal().await;
    ams.start_with("serve ams").await;
    ams.run("failover force --lost fra", 0).await;

    fra.start_with("serve fra").await;
    ams.until_exits("failover status", 1, "ams is active, but clients can also write at fra").await;
    ams.run("failover active-active --lost fra", 0).await;
    ams.run("failover deny", 0).await;
    ams.until_exits("failover status", 0, "in no failover group").await;
    put(&fra.s3, bucket, "later", "text").await;
    ams.until_reads(bucket, "later", Some("text")).await;

    let health = async || fra.page("/_isthmus/health/write").await;
    fra.until("the health URL passes", async || health().await.contains("200 OK")).await;
    drop(minio);
    fra.until("the health URL fails", async || health().await.contains("503 Service")).await;
}
