//! Measures how soon a team can work. Set `ISTHMUS_MEASURED_BINARY` to measure another build.
use super::clusters::{CLASS, Clusters};
use super::idle::until_idle;
use super::team::{ACCESS, BUCKET, Team, has_condition};
use crate::harness::{self, files};
use crate::wait;
use futures::StreamExt;
use serde_json::json;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn time_from_kubectl_apply_to_the_first_put() {
    let clusters = Box::pin(Clusters::measured()).await;
    let (dir, version) = (&clusters.sites.all[0].dir, files::API);
    let manifest = format!(
        "{version}\nkind: {BUCKET}\nmetadata: {{name: data}}\nspec: {{className: {CLASS}}}\n---\n\
         {version}\nkind: {ACCESS}\nmetadata: {{name: app}}\n\
         spec: {{buckets: [{{name: data, access: ReadWrite}}], secretName: app}}\n"
    );
    files::write(&dir.join("team.yaml"), manifest);
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..15 {
        let [team, _] = clusters.teams(&format!("team-{number}")).await;
        let mut kubectl = tokio::process::Command::from(crate::manifests::tool("kubectl"));
        kubectl.args(["apply", "--filename=team.yaml", "--cache-dir=cache", "--namespace"]).arg(&team.namespace);
        kubectl.arg("--kubeconfig").arg(clusters.servers[0].kubeconfig_file()).current_dir(dir);
        let began = Instant::now();
        harness::ended(&kubectl.output().await.unwrap(), 0);
        let secret = team.secret("app").await;
        for (site, times) in clusters.sites.all.iter().zip(&mut times) {
            wait::eventually(async || secret.put(site, "key").await).await;
            times.push(began.elapsed());
        }
    }
    for (place, times) in ["the team's site", "its peer"].iter().zip(&mut times) {
        times.sort();
        println!("from kubectl apply to a PUT at {place}: median {:.2?}, longest {:.2?}", times[7], times[14]);
    }
    assert!(times[0][14] < Duration::from_secs(3));
}

/// Applies ten Buckets, and one BucketAccess for all of them.
async fn apply_ten(team: &Team<'_>) {
    let mut buckets = Vec::new();
    for name in (0..10).map(|number| format!("part-{number}")) {
        team.bucket(&name, json!({})).await;
        buckets.push(json!({"name": name, "access": "ReadWrite"}));
    }
    team.access("app", json!({"buckets": buckets})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn time_until_a_thousand_buckets_are_ready_and_idle() {
    let clusters = Box::pin(Clusters::measured()).await;
    let mut teams = Vec::new();
    for number in 0..100 {
        let [team, _] = clusters.teams(&format!("team-{number}")).await;
        teams.push(team);
    }
    let began = Instant::now();
    futures::stream::iter(&teams).for_each_concurrent(4, apply_ten).await;
    println!("1,000 Buckets in 100 namespaces were applied after {:.1?}", began.elapsed());
    let mut times = Vec::new();
    for (kind, condition) in [(BUCKET, "Ready True"), (ACCESS, "Ready True"), (BUCKET, "Replicated True")] {
        for team in &teams {
            wait::until_within(condition, 5 * wait::DEADLINE, async || {
                let all = team.api.get(&team.namespace, kind, "").await.unwrap();
                all["items"].as_array().unwrap().iter().all(|it| has_condition(it, condition))
            })
            .await;
        }
        times.push(began.elapsed());
        println!("every {kind} was {condition} after {:.1?}", began.elapsed());
    }
    // The size and lag of this many Buckets are written at most every 100 s.
    until_idle(&clusters, 120).await;
    println!("the site uses {} MiB", clusters.sites.all[0].memory_mib("VmRSS"));
    assert!(times[0] < Duration::from_mins(1));
}
