//! Resources that do not change cause no writes, at the API servers or at the stores.
use super::clusters::Clusters;
use super::team::BUCKET;
use crate::wait;
use anyhow::ensure;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Returns the API servers' counters of write requests about teams, and the times at which the drives' logs were written.
async fn writes(clusters: &Clusters) -> BTreeSet<String> {
    let counter = r#"(?m)^apiserver_request_total.*dry_run="".*resource="(bucket\w+|secrets)".*verb="(APPLY|P\w+)".*$"#;
    let counter = regex::Regex::new(counter).unwrap();
    let mut found = BTreeSet::new();
    for (server, site) in clusters.servers.iter().zip(&clusters.sites.all) {
        let metrics = server.send("GET", "/metrics", &Json::Null).await.unwrap();
        let metrics = metrics.as_str().unwrap();
        assert!(counter.is_match(metrics), "the API server counts no writes");
        found.extend(counter.find_iter(metrics).map(|line| format!("{}: {}", site.name, line.as_str())));
        // A site without a leader writes nothing either, so a change of leadership also ends the period.
        found.insert(format!("{} has mentioned its leader {} times", site.name, site.log().matches("leader").count()));
        for file in std::fs::read_dir(site.dir.join("drives/0/log")).unwrap().flatten() {
            found.insert(format!("{:?}: {:?}", file.path(), file.metadata().and_then(|it| it.modified())));
        }
    }
    found
}

/// Waits for a period without writes. `IDLE_SECONDS` replaces its length.
pub async fn until_idle(clusters: &Clusters, seconds: u64) {
    let period = Duration::from_secs(std::env::var("IDLE_SECONDS").map_or(seconds, |it| it.parse().unwrap()));
    wait::within(period + 3 * wait::DEADLINE, async || {
        let before = writes(clusters).await;
        let began = tokio::time::Instant::now();
        while began.elapsed() < period {
            tokio::time::sleep(Duration::from_secs(5)).await;
            let after = writes(clusters).await;
            ensure!(before == after, "written after {:?}: {:#?}", began.elapsed(), after.difference(&before));
        }
        Ok(())
    })
    .await;
    println!("no writes for {period:?}");
}

pub async fn reordered_and_differing_manifests_cause_no_writes(clusters: &Clusters) {
    let rule = |id: &str, days: i32| json!({"id": id, "prefix": id, "expirationDays": days});
    let [fra, ams] = clusters.teams("team-order").await;
    fra.deploy(json!({"lifecycle": [rule("b", 2), rule("a", 1)]})).await;
    ams.deploy(json!({"lifecycle": [rule("a", 1), rule("b", 2)]})).await;
    let differing = clusters.teams("team-revisions").await;
    for (team, days) in differing.iter().zip([7, 30]) {
        team.deploy(json!({"lifecycle": [rule("tmp", days)]})).await;
    }
    // This is more than twice the longest interval of the controller.
    until_idle(clusters, 25).await;
    for team in [fra, ams] {
        team.until(BUCKET, "data", "Replicated True").await;
    }
    for (team, days) in differing.iter().zip([7, 30]) {
        team.until(BUCKET, "data", "Replicated False SettingsDiffer").await;
        let stored = team.site.s3.get_bucket_lifecycle_configuration().bucket("team-revisions-data").send().await;
        assert_eq!(stored.unwrap().rules()[0].expiration().and_then(|it| it.days()), Some(days));
        for key in ["fra", "ams"] {
            team.site.until_has("team-revisions-data", key).await;
        }
    }
}
