//! Tests a SiteReplication on Kubernetes, with real sites and a mock API server.
use super::kubernetes::{until_reason, watch_api_server};
use crate::harness::Site;
use crate::harness::fleet::Fleet;
use serde_json::json;

const GROUP: (&str, &str) = ("SiteReplication", "sites");

async fn replicate(site: &Site, options: &str, code: i32) -> String {
    site.run(&format!("replicate --all {options}"), code).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_site_replication_is_optional_and_is_ready_only_while_it_works() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let (api, _) = watch_api_server(fra, json!({})).await;
    api.fail(GROUP.0, Some(404));
    tokio::join!(fra.start(), ams.start());
    assert!(replicate(fra, "--with ams", 64).await.contains("CRD or the RBAC permissions"));
    fra.stop().await;
    api.fail(GROUP.0, None);
    fra.start().await;

    replicate(fra, "--with ams --history-window 9d --no-wait", 0).await;
    until_reason(fra, &api, GROUP, "Ready", "MemberNotReady").await;
    replicate(ams, "--with fra --no-wait", 0).await;
    fra.create_bucket("shared").await;
    replicate(fra, "--with ams --history-window none --no-wait", 0).await;
    until_reason(fra, &api, GROUP, "HistoryBounded", "DefaultWindow").await;
    until_reason(fra, &api, GROUP, "Ready", "Replicating").await;
    until_reason(fra, &api, GROUP, "Consistent", "Consistent").await;
    replicate(fra, "--ordering none", 0).await;
    until_reason(fra, &api, GROUP, "Consistent", "Unordered").await;

    api.put(GROUP.0, "twice", json!({"siteRef": {"name": "fra"}, "peers": [{"name": "ams"}]}));
    until_reason(fra, &api, (GROUP.0, "twice"), "Ready", "PeerInUse").await;
    ams.kill().await;
    until_reason(fra, &api, GROUP, "Ready", "MemberNotReady").await;
    replicate(fra, "--stop", 1).await;
    assert!(api.get(GROUP.0, GROUP.1).is_null());
}
