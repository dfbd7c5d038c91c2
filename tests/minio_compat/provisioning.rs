//! Runs the provisioning jobs of MinIO's and Bitnami's Helm charts, and MinIO's Python admin client.
use super::policy_meaning::guarded;
use super::{Store, request, send};
use crate::harness::servers::Endpoint;
use isthmus_backend::s3::rest::Rest;
use std::time::Duration;
use tokio::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs a script from this directory with the administrator's keys, expects success, and returns its output.
async fn run(store: &Store, interpreter: &str, script: &str) -> String {
    let Endpoint { url, access_key, secret_key, .. } = store.site.access();
    std::fs::write(store.site.dir.join("guarded.json"), guarded("data").to_string()).unwrap();
    let mut command = Command::new(interpreter);
    command.args([format!("{ROOT}/tests/minio_compat/{script}"), url, access_key, secret_key]);
    command.env("PATH", format!("{ROOT}/target/everyday/bin:{}", std::env::var("PATH").unwrap()));
    command.env("MC_CONFIG_DIR", store.site.dir.join("mc")).current_dir(&store.site.dir).kill_on_drop(true);
    let output = tokio::time::timeout(SCRIPT_TIMEOUT, command.output()).await.expect(script).expect(interpreter);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{script}: {text}");
    text
}

/// Asserts that a key has the permissions that [`guarded`] gives at MinIO, and no others.
async fn assert_guarded(store: &Store, key: &str) {
    let keys = Endpoint { access_key: key.into(), secret_key: format!("secret-of-{key}"), ..store.site.access() };
    let client = Rest::new(&keys.settings()).await.unwrap();
    for (head, status) in
        [("GET /data", 200), ("PUT /data/k", 200), ("DELETE /data/k?versionId=null", 403), ("GET /box", 403)]
    {
        assert_eq!(send(request(&client, head, "")).await.0, status, "{key}: {head}");
    }
}

#[tokio::test]
#[ignore = "release: many commands, and needs mc"]
async fn the_job_of_minios_chart_runs_twice() {
    let store = Store::start(&[]).await;
    for _ in 0..2 {
        run(&store, "bash", "minio_chart.sh").await;
        assert_guarded(&store, "ann").await;
        assert_guarded(&store, "app").await;
    }
}

#[tokio::test]
#[ignore = "release: many commands, and needs mc"]
async fn the_job_of_bitnamis_chart_runs_twice() {
    let store = Store::start(&[]).await;
    let mc = store.mc().unwrap();
    for _ in 0..2 {
        assert!(run(&store, "bash", "bitnami_chart.sh").await.contains("not restarted"));
        assert_guarded(&store, "ann").await;
        // The next run must detach this policy.
        mc.expect(&[("admin policy attach s readwrite --user ann", 0, "")]).await;
    }
    mc.expect(&[("admin service stop s", 1, "systemd")]).await;
}

#[tokio::test]
#[ignore = "needs MinIO's Python client"]
async fn the_python_admin_client_manages_accounts_and_quotas() {
    run(&Store::start(&[]).await, &format!("{ROOT}/target/clients/bin/python"), "admin_client.py").await;
}
