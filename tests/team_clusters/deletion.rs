//! Deleting resources revokes their keys, keeps the data, and never waits for a site.
use super::clusters::{CLASS, Clusters, HOME, helm, install_chart};
use super::team::{ACCESS, BUCKET, Secret, Team};
use serde_json::json;

pub async fn pruning_in_one_cluster_leaves_the_bucket_and_key_of_the_other(clusters: &Clusters) {
    let [fra, ams] = clusters.teams("team-moving").await;
    let (old, new) = tokio::join!(fra.deploy(json!({})), ams.deploy(json!({})));
    old.until_reads(ams.site, "fra").await;
    fra.delete(ACCESS, "app").await;
    fra.delete(BUCKET, "data").await;
    old.until_denied(&clusters.sites.all).await;
    assert_eq!(ams.secret("app").await, new);
    new.until_reads(ams.site, "fra").await;
    new.put(ams.site, "moved").await.unwrap();
    new.until_reads(fra.site, "moved").await;
}

pub async fn ends_whatever_has_happened_to_the_bucket(clusters: &Clusters) {
    clusters.class("scratch", json!({"allow": {"deletion": true}})).await;
    let [fra, ams] = clusters.teams("team-scratch").await;
    let lock = json!({"defaultRetention": {"mode": "Governance", "days": 1}});
    let secret = fra.deploy(json!({"className": "scratch", "deletionPolicy": "Delete", "objectLock": lock})).await;
    for name in ["gone", "no-store", "no-peer"] {
        fra.bucket(name, json!({"className": "scratch", "deletionPolicy": "Delete"})).await;
        ams.site.until_bucket(&format!("team-scratch-{name}"), true).await;
    }
    fra.delete(BUCKET, "data").await;
    secret.until_denied(&clusters.sites.all).await;

    fra.site.processes[1].kill().await;
    fra.delete(BUCKET, "no-store").await;
    clusters.revive(0).await;
    fra.site.until_bucket("team-scratch-no-store", false).await;

    // The replicator is killed so that it cannot create the bucket again.
    fra.site.until_succeeds("bucket unassign team-scratch-gone").await;
    fra.site.processes[0].kill().await;
    fra.site.s3.delete_bucket().bucket("team-scratch-gone").send().await.unwrap();
    fra.delete(BUCKET, "gone").await;
    clusters.revive(0).await;

    ams.site.kill().await;
    fra.delete(BUCKET, "no-peer").await;
    clusters.revive(1).await;
    for site in &clusters.sites.all {
        site.until_bucket("team-scratch-no-peer", false).await;
        site.until_has(secret.bucket(), "fra").await;
    }
}

/// Checks that a key has been revoked, and that both sites still have the data.
async fn assert_retained(clusters: &Clusters, secret: &Secret) {
    secret.until_denied(&clusters.sites.all).await;
    for site in &clusters.sites.all {
        assert!(site.has(secret.bucket(), "kept").await, "at {}", site.name);
    }
}

/// Applies the manifest again, and checks that it gets the old data and replicates new data.
async fn bind_again([fra, ams]: &[Team<'_>; 2], step: &str) -> Secret {
    let secret = fra.deploy(json!({})).await;
    secret.until_reads(fra.site, "kept").await;
    secret.put(fra.site, step).await.unwrap();
    secret.until_reads(ams.site, step).await;
    secret
}

pub async fn of_resources_namespaces_crds_and_the_release_keeps_the_data(clusters: &Clusters) {
    let teams = clusters.teams("team-kept").await;
    let ([fra, ams], server) = (&teams, &clusters.servers[0]);
    let secret = fra.deploy(json!({})).await;
    secret.put(fra.site, "kept").await.unwrap();
    secret.until_reads(ams.site, "kept").await;
    fra.delete(BUCKET, "data").await;
    fra.delete(ACCESS, "app").await;
    assert_retained(clusters, &secret).await;
    let secret = bind_again(&teams, "resources").await;

    server.delete("", "Namespace", "team-kept").await;
    assert_retained(clusters, &secret).await;
    let secret = bind_again(&clusters.teams("team-kept").await, "namespace").await;

    // The replicator loses its permissions while it runs, which must not look like an empty list.
    helm(server, HOME, "uninstall isthmus").await;
    fra.site.until_prints("status --workers", &["until this process is the leader"]).await;
    for site in &clusters.sites.all {
        secret.until_reads(site, "kept").await;
    }
    install_chart(server, HOME, "teams.enabled=true").await;
    fra.bucket("later", json!({})).await;
    fra.until(BUCKET, "later", "Ready True").await;
    assert_eq!(bind_again(&teams, "release").await, secret);

    for plural in ["buckets", "bucketaccesses", "bucketclasses"] {
        server.delete("", "CustomResourceDefinition", &format!("{plural}.replication.isthmus.dev")).await;
    }
    assert_retained(clusters, &secret).await;
    server.install_crds().await;
    clusters.class(CLASS, json!({})).await;
    bind_again(&teams, "definitions").await;
}
