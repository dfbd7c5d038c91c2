//! Tests recovery after a site's drives are restored from an older copy, which loses acknowledged versions and reverts
//! one. The site resyncs by itself, and a ReplicationJob verifies the result. Each site uses its own API server if three
//! are available.
use super::cluster::Api;
use super::mesh::until_alike;
use super::ready;
use super::sites::{BUCKET, Fleet, Installation};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// Runs a job at a site; its status when it has ended.
async fn job(api: &Api, site: &Installation, name: &str, kind: &str) -> Json {
    let spec = json!({"ruleRef": {"name": BUCKET}, "type": kind});
    api.apply(&site.namespace, "ReplicationJob", name, spec).await;
    api.until(&site.namespace, "ReplicationJob", name, |s| s["completionTime"].is_string()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: needs Kubernetes"]
async fn kube_a_site_on_restored_drives_is_resynced_and_a_job_verifies_it() {
    let apis = Api::all_of_environment().await;
    let apis: Vec<&Api> = apis.iter().take(3).collect();
    println!("three sites at {} API servers", apis.len());
    let fleet = Fleet::of(&["a", "b", "c"], &apis).await;
    // The periodic comparison would repair the loss too.
    fleet.sites.iter().for_each(|site| site.configure("proof_pause_seconds: 3600"));
    fleet.sites.iter().for_each(|site| site.spawn());
    fleet.apply_mesh(&apis).await;
    let [a, b, c] = &fleet.sites[..] else { panic!("three sites") };
    let all_ready = async || {
        for (site, api) in fleet.sites.iter().zip(apis.iter().cycle()) {
            site.until_ready().await;
            let is_ready = |s: &Json| ready(s) == "True Replicating" && s["peersReady"] == "2/2";
            api.until(&site.namespace, "ReplicationRule", BUCKET, is_ready).await;
        }
    };
    all_ready().await;
    a.put("kept", 10).await;
    until_alike(&fleet.sites, 10).await;

    b.kill().await;
    b.save_drives();
    b.spawn();
    all_ready().await;
    a.put("lost", 5).await;
    until_alike(&fleet.sites, 15).await;
    a.tag("kept/003").await;
    b.until_tagged("kept/003").await;
    c.until_tagged("kept/003").await;
    // A site notices a loss by the high-water mark that it saves every five seconds.
    tokio::time::sleep(Duration::from_secs(12)).await;
    b.kill().await;
    b.set_drives_back();
    b.spawn();
    b.until_ready().await;
    until_alike(&fleet.sites, 15).await;
    b.until_tagged("kept/003").await;
    all_ready().await;

    let proven = job(apis[0], a, "prove", "Verify").await;
    assert_eq!((&proven["result"], &proven["missing"]), (&json!("Consistent"), &json!(0)), "{proven}");
    fleet.stop().await;
}
