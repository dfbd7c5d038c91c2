//! Tests that the verdicts are about the data: versions that no rule sends, and the view of all sites.
use crate::harness::mesh::Sites;
use crate::harness::pair::assert_contains;
use crate::harness::{self, files};
use crate::harness::{Layout, Site};
use crate::wait;
use aws_sdk_s3::types::VersioningConfiguration;
use serde_json::{Value as Json, json};

pub(super) async fn versioned(sites: &[&Site], bucket: &str) {
    for site in sites {
        site.create_bucket(bucket).await;
        let enabled = VersioningConfiguration::builder().status("Enabled".into()).build();
        site.s3.put_bucket_versioning().bucket(bucket).versioning_configuration(enabled).send().await.expect(bucket);
    }
}

pub(super) async fn grant(site: &Site, peer: &Site, buckets: &[&str]) {
    let inbound = Json::from_iter(buckets.iter().map(|bucket| json!({"bucket": bucket})));
    let file = site.dir.join(format!("rules/peer-{}.yaml", peer.name));
    harness::rewrite(&file, "inbound: []", &format!("inbound: {inbound}"));
    site.until_prints("peer list", &[&format!("{} may write {}", peer.name, buckets[0])]).await;
}

pub(super) async fn send(from: &Site, bucket: &str, to: &Site, mut spec: Json) {
    let name = format!("{bucket}-to-{}", to.name);
    spec["siteRef"] = json!({"name": from.name});
    spec["bucket"] = json!(bucket);
    spec["destinations"] = json!([{"peer": to.name}]);
    from.write_resource("ReplicationRule", &name, spec);
    from.until_status(&name, |report| report.links.iter().any(|link| link.rule == name && link.state == "live")).await;
}

async fn both_ways(one: &Site, other: &Site, bucket: &str) {
    let spec = json!({"mode": "ActiveActive"});
    tokio::join!(send(one, bucket, other, spec.clone()), send(other, bucket, one, spec));
}

/// Waits until the view of all sites has these parts, whatever the width of its columns.
async fn until_view(site: &Site, parts: &[&str]) {
    wait::eventually(async || {
        let (_, text) = site.try_run("status --all").await;
        let view = Vec::from_iter(text.split_whitespace()).join(" ");
        anyhow::ensure!(parts.iter().all(|part| view.contains(part)), "expected {parts:?} in:\n{text}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn versions_that_a_third_site_will_never_get_are_reported_until_the_mesh_is_complete() {
    let sites = Sites::start(3).await;
    let [fra, ams, waw] = sites.first();
    versioned(&[fra, ams, waw], "media").await;
    versioned(&[ams, waw], "private").await;
    // ams and waw have grants for each other, but no rules.
    let (one, two) = (["media"], ["media", "private"]);
    tokio::join!(grant(fra, ams, &one), grant(ams, fra, &one), grant(waw, fra, &one));
    tokio::join!(grant(fra, waw, &one), grant(ams, waw, &two), grant(waw, ams, &two));
    tokio::join!(both_ways(fra, ams, "media"), both_ways(fra, waw, "media"), both_ways(ams, waw, "private"));
    ams.put("media", "of-ams").await;
    fra.until_has("media", "of-ams").await;

    let never = "waw will never get 1 version (6B) of bucket media that ams wrote";
    fra.until_prints("status", &["DEGRADED", never]).await;
    assert_contains(&fra.run("rule verify media-to-waw", 1).await, &["DIFFERENT", "of-ams", never]);
    fra.run("rule verify media-to-ams", 0).await;
    let plan = fra.until_prints("failover plan waw", &["1 VERSION  (", never]).await;
    assert!(!plan.contains("READY"), "{plan}");
    fra.until_metrics(&[r#"unrelayed_versions{site="fra",peer="waw"} 1"#, r#"reason="NotRelayed""#]).await;

    both_ways(ams, waw, "media").await;
    waw.until_has("media", "of-ams").await;
    fra.run("rule verify media-to-waw", 0).await;
    fra.until_prints("failover plan waw", &["NOTHING", "READY", "isthmus failover switch waw"]).await;
    fra.until_succeeds("status --all").await;
    until_view(fra, &["HEALTHY 3 sites", "fra ams 1", "ams fra 1", "ams waw 1", "waw ams 1"]).await;
    assert!(!fra.try_run("status --all -o json").await.1.contains("private"), "fra does not share that bucket");

    // A version that is only delayed is missing for a failover, but is no fault of this site.
    sites.partition(ams, waw);
    ams.until_status("waw is down", |report| report.peers.iter().any(|peer| !peer.is_up)).await;
    ams.put("media", "late").await;
    fra.until_has("media", "late").await;
    fra.until_prints("failover plan waw", &["1 VERSION  (", "waw still lacks 1 version"]).await;
    assert!(!fra.until_succeeds("status").await.contains("NOT SENT"));

    // The versions of a former peer are found too.
    ams.kill().await;
    until_view(fra, &["ams is unreachable", "ams unreachable unknown", "ams fra 1 unknown unknown"]).await;
    for site in [fra, waw] {
        std::fs::remove_file(site.dir.join("rules/peer-ams.yaml")).unwrap();
    }
    fra.restart().await;
    fra.until_prints("status", &["waw will never get 1 version (4B)"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_plan_counts_unprotected_data_and_waits_for_the_reverse_direction() {
    let sites = Sites::start_as(&[Layout::SeparateRoles, Layout::OneProcess]).await;
    let [fra, ams] = sites.first();
    for bucket in ["media", "inbox", "logs"] {
        versioned(&[fra, ams], bucket).await;
    }
    tokio::join!(grant(fra, ams, &["inbox", "media"]), grant(ams, fra, &["logs", "media"]));
    let filter = json!({"filter": {"prefix": "keep/"}});
    tokio::join!(both_ways(fra, ams, "media"), send(ams, "inbox", fra, json!({})), send(fra, "logs", ams, filter));
    ams.put("inbox", "of-ams").await;
    fra.until_has("inbox", "of-ams").await;
    let plan = fra.until_prints("failover plan ams", &["NOTHING", "ams does not replicate logs back"]).await;
    assert!(!plan.contains("inbox"), "the peer is the source of that bucket: {plan}");

    fra.create_bucket("new").await;
    for (bucket, key) in [("new", "a"), ("inbox", "ab"), ("logs", "abc"), ("logs", "keep/a")] {
        fra.put(bucket, key).await;
    }
    let found = ["new (1 version, 1B)", "inbox (1 version, 2B)", "1 version (3B) of bucket logs will not be sent"];
    let plan = [&found[..], &["3 VERSIONS  (6B)", "isthmus replicate new --with ams"]].concat();
    fra.until_prints("failover plan ams", &plan).await;
    fra.until_prints("status", &[&found[..], &["HEALTHY", "2 buckets not replicated (inbox, new)"]].concat()).await;
    fra.until_metrics(&[r#"unprotected_buckets{site="fra"} 2"#, r#"unprotected_bytes{site="fra"} 3"#]).await;

    ams.run("rule suspend media-to-fra", 0).await;
    fra.until_prints("failover plan ams", &["from ams to this site is stalled", "ams is degraded (Suspended)"]).await;

    assert_contains(&fra.until_succeeds("peer verify ams").await, &["EQUAL"]);
    fra.run("user add blue", 0).await;
    fra.until_prints("peer verify ams", &["DIFFERENT", "user blue is missing at ams; create it"]).await;
    fra.run("peer verify nyc", 64).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_plan_names_each_reason_why_the_peer_would_refuse_the_clients() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    versioned(&[fra, ams], "media").await;
    grant(ams, fra, &["media"]).await;
    send(fra, "media", ams, json!({})).await;
    let own = ["s3.example.test", "a.both.test", "s3.fra.test"];
    for (site, names) in [(fra, &own[..]), (ams, &["*.both.test", "s3.ams.test"][..])] {
        site.kill().await;
        let made = rcgen::generate_simple_self_signed(Vec::from_iter(names.iter().map(|it| it.to_string()))).unwrap();
        files::write(&site.dir.join("tls/tls.crt"), made.cert.pem());
        files::write(&site.dir.join("tls/tls.key"), made.signing_key.serialize_pem());
        files::write(&site.dir.join("jwks.json"), r#"{"keys": []}"#);
        let issuer = |name: &str, audience: &str| {
            let (issuer, keys) = (format!("https://{name}.test"), "jwks.json");
            json!({"name": name, "issuer": issuer, "audiences": [audience], "keys": keys, "policies_claim": "policy"})
        };
        let issuers = json!([issuer("both", "s3"), issuer("other", site.name), issuer(site.name, "s3")]);
        let (region, domain) = (site.name, names[0].replace("*.", ""));
        let lines =
            format!("region: eu-{region}\n  s3_domains: [{domain}]\n  s3_tls_dir: tls\n  web_identities: {issuers}");
        harness::rewrite(&site.dir.join("site.yaml"), "\nstore:\n", &format!("\nstore:\n  {lines}\n"));
        site.spawn();
    }
    let gaps = [
        "region eu-fra is refused at ams; set the same store.region",
        "S3 domain s3.example.test is missing at ams",
        "certificate name s3.example.test is missing at ams",
        "identity provider https://fra.test is missing at ams",
        "identity provider https://other.test is different at ams",
    ];
    let plan = fra.until_prints("failover plan ams", &gaps).await;
    assert!(["READY", "both.test", "s3.fra.test", "ams.test"].iter().all(|text| !plan.contains(text)), "{plan}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn members_show_their_settings_accounts_roles_and_excluded_buckets() {
    let sites = Sites::start(2).await;
    let [fra, ams] = sites.first();
    fra.share(&["ams"], json!({"historyWindow": "30d", "buckets": {"include": ["*"], "exclude": ["scratch"]}}));
    ams.share(&["fra"], json!({}));
    fra.create_bucket("media").await;
    fra.put("media", "a").await;
    fra.run("user add blue", 0).await;
    ams.until_has("media", "a").await;
    fra.until_succeeds("peer verify ams").await;
    fra.until_prints("failover plan ams", &["NOTHING", "READY"]).await;
    fra.create_bucket("scratch").await;
    let view = fra.until_prints("status --all", &["HEALTHY", "scratch (empty)", "everything that ams wrote"]).await;
    assert!(!view.contains("HISTORY"), "{view}");
    fra.run("bucket set media --versioning on", 0).await;
    fra.put("media", "a").await;
    ams.until_prints("status", &["free no space in media", "isthmus bucket expire media --noncurrent"]).await;
    let lags = r#""has_settings":true,"settings_lag_seconds":0.0,"has_accounts":true,"accounts_lag_seconds":0.0"#;
    fra.until_prints("status --all -o json", &[lags]).await;

    ams.run("failover allow fra --exclude scratch", 0).await;
    fra.run("failover allow ams --exclude scratch", 0).await;
    sites.switch(fra, "ams").await;
    until_view(ams, &["HEALTHY", "ROLE group site", "ams (this site) healthy active", "fra healthy standby"]).await;
}
