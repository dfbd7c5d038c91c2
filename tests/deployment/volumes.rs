//! Tests a separate store whose volumes are replaced with empty ones, as Kubernetes does when their claims are deleted.
use super::*;
use crate::harness::socket;
use isthmus_report::SiteReport;
use std::assert_matches;

/// The store's command in a pod.
const IN_POD: &str = "store --create-drive-directories --wait-for-replicator";
const DRIVES: [&str; 4] = ["d0", "d1", "d2", "d3"];

/// Site `a` as two processes, and its peer `b`.
struct Sites {
    /// Its first process is the replicator.
    a: Site,
    b: Site,
    store_admin: u16,
    _root: tempfile::TempDir,
}

impl Sites {
    /// Starts both sites, and replicates three objects under `old/`.
    async fn start(store_command: &'static str) -> Sites {
        let root = tempfile::tempdir().unwrap();
        let [s3_a, api, store_admin, peer_a, admin_a, s3_b, peer_b, admin_b] = free_ports();
        write_certificates(root.path());
        let a = write_site(root.path(), "a", "b", api, peer_a, peer_b);
        let b = write_site(root.path(), "b", "a", 1, peer_b, peer_a);
        let api = serde_json::json!({"listen": format!("127.0.0.1:{api}"), "tls_dir": "../certs/a/store",
            "clients": ["spiffe://roles.example/site/a/replicator"]});
        let store =
            format!("origin: a\n{}api: {api}\nadmin_listen: \"127.0.0.1:{store_admin}\"\n", store_section(s3_a));
        fs::write(a.join("store.yaml"), store).unwrap();
        fs::write(a.join("replicator.yaml"), listens(peer_a, admin_a)).unwrap();
        fs::write(b.join("site.yaml"), store_section(s3_b) + &listens(peer_b, admin_b)).unwrap();
        let user =
            "{apiVersion: replication.isthmus.dev/v1alpha1, kind: StoreUser, metadata: {name: airflow}, spec: {}}";
        fs::write(a.join("rules/user.yaml"), user).unwrap();
        let store = Process::start(store_command, a.join("store.yaml"));
        let replicator = Process::start("replicator", a.join("replicator.yaml"));
        let peer = Process::start("site", b.join("site.yaml"));
        let a = site_of("a", vec![replicator, store], [s3_a, peer_a, admin_a]).await;
        let b = site_of("b", vec![peer], [s3_b, peer_b, admin_b]).await;
        let sites = Sites { a, b, store_admin, _root: root };
        sites.until_readiness(200).await;
        assert_eq!(put(&sites.a.s3, "old", 3).await.len(), 3);
        sites.until_healthy_with(3).await;
        sites
    }

    fn replicator(&self) -> &Process {
        &self.a.processes[0]
    }

    fn store(&self) -> &Process {
        &self.a.processes[1]
    }

    async fn until_readiness(&self, status: u16) {
        let answers = async || get(self.store_admin, "/readyz").is_some_and(|(code, _)| code == status);
        self.a.until(&format!("the store's /readyz answers {status}"), answers).await;
    }

    async fn until_healthy_with(&self, count: usize) {
        self.a
            .until(&format!("site a is healthy, and both sites have the same {count} versions"), async || {
                let (here, there) = (versions(&self.a.s3).await, versions(&self.b.s3).await);
                let report = socket::get::<SiteReport>(&self.a.dir.join("admin.sock"), "/status?fresh=true").await;
                here == there
                    && here.is_some_and(|all| all.len() == count)
                    && report.is_ok_and(|report| report.is_healthy())
            })
            .await;
    }

    /// Restarts the store without these drives. The marker file goes too, because a pod cannot write one.
    async fn restart_store_without(&self, drives: &[&str]) {
        self.store().kill().await;
        drives.iter().for_each(|drive| fs::remove_dir_all(self.a.dir.join(drive)).unwrap());
        fs::remove_file(self.a.dir.join("store.yaml.started")).unwrap();
        self.store().spawn();
    }

    /// Returns the HTTP status of a GET at site `a`.
    async fn read(&self, key: &str) -> u16 {
        let once = aws_sdk_s3::Config::builder().retry_config(RetryConfig::disabled());
        match self.a.s3.get_object().bucket(BUCKET).key(key).customize().config_override(once).send().await {
            Ok(_) => 200,
            Err(error) => error.raw_response().expect("the store answers").status().as_u16(),
        }
    }

    async fn until_readable(&self, key: &str) {
        self.a
            .until("the object is readable", async || {
                let status = self.read(key).await;
                assert_matches!(status, 200 | 503, "{status}");
                status == 200
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_new_volume_is_rebuilt_and_does_not_wait_for_the_replicator() {
    let sites = Sites::start(IN_POD).await;
    sites.replicator().kill().await;
    sites.restart_store_without(&["d2"]).await;
    sites.until_readiness(200).await;
    assert_eq!([sites.read("old/001").await, sites.read("absent").await], [200, 404]);
    sites.replicator().spawn();
    sites.until_healthy_with(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_store_that_lost_all_volumes_never_reports_an_object_as_missing() {
    let sites = Sites::start(IN_POD).await;
    sites.b.kill().await;
    sites.replicator().signal("-STOP").await;
    for lost in [&DRIVES[..], &[]] {
        sites.restart_store_without(lost).await;
        sites.until_readiness(503).await;
        assert_eq!((sites.read("old/001").await, put(&sites.a.s3, "refused", 1).await.len()), (503, 0));
    }
    sites.replicator().signal("-CONT").await;
    sites.until_readiness(200).await;
    assert_eq!((sites.read("old/001").await, put(&sites.a.s3, "new", 2).await.len()), (503, 2));

    sites.replicator().signal("-STOP").await;
    sites.restart_store_without(&[]).await;
    sites.until_readiness(200).await;
    assert_eq!([sites.read("old/001").await, sites.read("new/001").await], [503, 200], "it remembers the resync");
    sites.replicator().signal("-CONT").await;
    sites.b.spawn();
    sites.until_readable("old/001").await;
    sites.until_healthy_with(5).await;
    sites.a.until("a missing key is reported again", async || sites.read("absent").await == 404).await;
    let mut list = crate::harness::command();
    let users = list.args(["user", "list"]).current_dir(&sites.a.dir).output().unwrap();
    assert!(String::from_utf8_lossy(&users.stdout).contains("airflow"), "the StoreUser is back: {users:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several restarts"]
async fn a_site_that_lost_its_journal_too_asks_its_peer_before_it_serves() {
    let sites = Sites::start(IN_POD).await;
    sites.a.lose_journal().await;
    sites.restart_store_without(&DRIVES).await;
    sites.until_readiness(503).await;
    sites.b.kill().await;
    sites.replicator().spawn();
    let waits =
        |report: &SiteReport| report.findings().iter().any(|it| it.code == isthmus_report::Code::MayBeIncomplete);
    sites.a.until_status("the store waits for the peer", waits).await;
    assert_eq!(sites.read("old/001").await, 503);
    sites.b.spawn();
    sites.until_readable("old/001").await;
    sites.until_healthy_with(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several restarts"]
async fn writes_to_a_replaced_store_that_did_not_wait_are_replicated() {
    let sites = Sites::start("store").await;
    sites.replicator().signal("-STOP").await;
    sites.restart_store_without(&DRIVES).await;
    sites.until_readiness(200).await;
    assert_eq!(put(&sites.a.s3, "new", 2).await.len(), 2);
    sites.replicator().signal("-CONT").await;
    sites.until_healthy_with(5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_replaced_store_waits_for_its_replicator_without_an_option() {
    let sites = Sites::start("store --create-drive-directories").await;
    sites.replicator().signal("-STOP").await;
    sites.store().kill().await;
    DRIVES.iter().for_each(|drive| fs::remove_dir_all(sites.a.dir.join(drive)).unwrap());
    sites.store().spawn_with(&["--new-store"]);
    sites.until_readiness(503).await;
    assert_eq!((sites.read("old/001").await, put(&sites.a.s3, "refused", 1).await.len()), (503, 0));

    sites.replicator().signal("-CONT").await;
    sites.until_readable("old/001").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several resyncs"]
async fn a_resync_survives_the_loss_of_the_journal_and_ends_despite_a_restart() {
    let sites = Sites::start(IN_POD).await;
    sites.b.kill().await;
    sites.restart_store_without(&DRIVES).await;
    sites.until_readiness(200).await;
    sites.a.lose_journal().await;
    sites.replicator().spawn();
    sites.a.until_status("the resync continues", |report| report.refill.is_some()).await;
    assert_eq!(sites.read("old/001").await, 503);
    sites.b.spawn();
    sites.a.until_status("the resync ends", |report| report.refill.is_none()).await;
    sites.replicator().kill().await;
    sites.replicator().spawn();
    sites.a.until("a missing key is reported again", async || sites.read("absent").await == 404).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_reveals_the_loss_although_the_new_store_lacks_the_bucket() {
    let sites = Sites::start(IN_POD).await;
    sites.a.lose_journal().await;
    let settings = fs::read_to_string(sites.store().config()).unwrap();
    fs::write(sites.store().config(), settings.replace(BUCKET, "another")).unwrap();
    sites.restart_store_without(&DRIVES).await;
    sites.replicator().spawn();
    sites.a.until_status("the loss is detected", |report| report.refill.is_some()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_store_whose_drives_arrive_late_does_not_wait_for_the_replicator() {
    let sites = Sites::start("store --wait-for-replicator").await;
    sites.replicator().kill().await;
    sites.store().kill().await;
    let moves = ["d1", "d2", "d3"].map(|drive| (sites.a.dir.join(drive), sites.a.dir.join(format!("{drive}.away"))));
    moves.iter().for_each(|(here, away)| fs::rename(here, away).unwrap());
    sites.store().spawn();
    sites.until_readiness(503).await;
    moves.iter().for_each(|(here, away)| fs::rename(away, here).unwrap());
    sites.until_readable("old/001").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_separate_store_changes_pools_through_its_replicator_and_its_endpoint() {
    let sites = Sites::start(IN_POD).await;
    let (dir, file) = (sites.a.dir.clone(), sites.store().config());
    let endpoint = format!("--site http://{}", isthmus_config::store(&file).unwrap().store.s3_listen);
    let pool = async |line: &str, expected: &str| {
        let mut command = crate::harness::async_command();
        command.args(["storage", "pool"]).args(line.split(' ')).current_dir(&dir).kill_on_drop(true);
        command.envs([("ISTHMUS_ACCESS_KEY", "demo"), ("ISTHMUS_SECRET_KEY", SECRET)]);
        let output = tokio::time::timeout(DEADLINE, command.output()).await.expect(line).unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected), "{line}: {text}");
    };
    pool(&format!("add --drives e0 e1 {endpoint}"), "with --config FILE").await;
    pool("add --drives e{0...3}", "ADDED").await;
    pool("drain 1", "DRAINING").await;
    pool(&format!("drain 1 --wait {endpoint}"), "DRAINED").await;
    pool("cancel 1", "REFUSED").await;
    // A file in the working directory may be that of another store than the one at the endpoint.
    pool(&format!("remove 1 {endpoint}"), "Delete store.drives").await;
    sites.restart_store_without(&["d0", "d1", "d2", "d3", "e0"]).await;
    sites.until_readiness(200).await;
    sites.until_healthy_with(3).await;
    pool("remove 1", "no longer lists it").await;
    assert!(isthmus_config::store(&file).unwrap().store.drives.is_empty());
}
