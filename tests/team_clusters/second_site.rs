//! A second site in the first cluster, with TLS and two replicators on PostgreSQL.
use super::clusters::{CLASS, Clusters, configure, install_chart, move_to};
use super::team::{BUCKET, Secret, Team, until_condition};
use crate::harness::mesh::Sites;
use crate::harness::{self, Process, files};
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::{Result, ensure};
use serde_json::json;
use test_support::postgres;

const NAMESPACE: &str = "second";

/// Gives the S3 endpoint a certificate of a new CA, and returns that CA.
fn issue_certificate(site: &Site) -> String {
    let dir = tempfile::tempdir().unwrap();
    isthmus_support::certificate::make(dir.path(), "example", &[("site", &["127.0.0.1", "localhost"][..])]).unwrap();
    let read = |file: &str| std::fs::read_to_string(dir.path().join("site/s3").join(file)).unwrap();
    for file in ["tls.key", "tls.crt", "ca.crt"] {
        files::write(&site.dir.join("s3-tls").join(file), read(file));
    }
    read("ca.crt")
}

/// Runs an application whose whole environment is the Secret.
async fn run_pod(secret: &Secret) -> Result<()> {
    let dir = tempfile::tempdir()?;
    files::write(&dir.path().join("ca.crt"), &secret.0["ca.crt"]);
    let mut pod = tokio::process::Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/target/clients/bin/python"));
    pod.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/team_clusters/pod.py")).env_clear().envs(&secret.0);
    pod.env("AWS_CA_BUNDLE", dir.path().join("ca.crt")).env("HOME", dir.path());
    let output = pod.env("AWS_EC2_METADATA_DISABLED", "true").kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", harness::text(&output));
    Ok(())
}

pub async fn serves_its_own_class_over_tls_and_changes_its_leader(clusters: &Clusters) {
    let server = &clusters.servers[0];
    let database = postgres::Server::start(&[]).await.expect("start PostgreSQL");
    let sites = Sites::write(&[Layout::SeparateRoles]).await;
    let [site] = sites.first();
    install_chart(server, NAMESPACE, "crds.install=false").await;
    move_to(site, server, NAMESPACE).await;
    issue_certificate(site);
    configure(site, "store", json!({"store": {"s3_tls_dir": "s3-tls"}}));
    let journal = json!({"postgres": {"url_file": database.url_file(), "tls": "off"}});
    configure(site, "replicator", json!({"journal": journal}));
    site.processes.iter().for_each(Process::spawn);

    // The first site's class has the same name, and also allows `team-*`.
    let [url, public] = ["127.0.0.1", "localhost"].map(|host| format!("https://{host}:{}", site.s3_port));
    let spec = json!({"siteRef": {"name": site.name}, "namespaces": ["lab", "team-*"],
        "endpoint": {"url": url, "publicURL": public}});
    server.apply(NAMESPACE, "BucketClass", CLASS, json!({"spec": spec})).await;
    until_condition(server, [NAMESPACE, "BucketClass", CLASS], "Reconciling True TeamsNotEnabled").await;
    install_chart(server, NAMESPACE, "crds.install=false,teams.enabled=true").await;
    clusters.teams("lab").await;
    let lab = Team { api: server, site, namespace: "lab".into() };
    lab.apply(json!({})).await;
    let secret = lab.secret("app").await;
    assert_eq!((&secret.0["AWS_ENDPOINT_URL"], &secret.0["S3_PUBLIC_URL"]), (&url, &public));
    run_pod(&secret).await.unwrap();
    let [first, _] = clusters.teams("team-first").await;
    first.deploy(json!({})).await;
    assert_eq!(first.until(BUCKET, "data", "Ready True").await["site"], "isthmus/fra");
    assert_eq!(lab.until(BUCKET, "data", "Ready True").await["site"], "second/fra");
    assert!(!first.site.has_bucket("lab-data").await);
    let listed = site.until_prints("bucket teams", &["lab-data"]).await;
    assert!(!listed.contains("team-first"), "{listed}");

    let any = "127.0.0.1:0";
    configure(site, "replicator", json!({"peer_listen": any, "admin_listen": any, "admin_socket": "standby.sock"}));
    let standby = Process::new(&site.dir, &["serve", "--only", "replicator", "--config", "replicator.yaml"]);
    let _standby = standby.logging_to(site.dir.join("standby.log")).spawned();
    site.processes[0].kill().await;
    let authority = issue_certificate(site);
    let has_authority = async || lab.secret("app").await.0["ca.crt"].contains(authority.trim());
    wait::until_within("the new leader publishes the new CA", 2 * wait::DEADLINE, has_authority).await;
    let renewed = lab.secret("app").await;
    assert_eq!(renewed.0["AWS_SECRET_ACCESS_KEY"], secret.0["AWS_SECRET_ACCESS_KEY"]);
    wait::eventually(async || run_pod(&renewed).await).await;
    server.delete(NAMESPACE, "BucketClass", CLASS).await;
}
