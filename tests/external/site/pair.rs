//! Two sites that are set up with the commands of the guide: `fra` on an external store, and `ams` on the bundled one.
use crate::external::rig::{Endpoint, TIMEOUT, get, isthmus, read, unique};
use crate::process::files::{self, Scratch};
use crate::process::{self, Process};
use anyhow::ensure;
use aws_sdk_s3::Client;
use isthmus::cli::status;
use isthmus::report::SiteReport;
use std::path::PathBuf;

/// One `isthmus` process, and a client of its site's store.
pub struct Member {
    pub name: &'static str,
    pub s3: Client,
    store: Endpoint,
    process: Process,
    root: Scratch,
}

impl std::ops::Deref for Member {
    type Target = Process;
    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Member {
    pub async fn new(name: &'static str, store: &Endpoint) -> Member {
        let root = Scratch::create();
        let process = Process::new(&root.path().join(name), &[]).working_in(root.path());
        let process = process.logging_to(root.path().join("log")).with_deadline(TIMEOUT);
        store.environment().iter().for_each(|(name, value)| process.set(name, value));
        process.set("AWS_CA_BUNDLE", "");
        Member { name, s3: store.client().await, store: store.clone(), process, root }
    }

    /// Runs `isthmus serve` with these options.
    pub async fn start(&mut self, options: &str) {
        self.spawn(&format!("site {} {options}", self.name)).await;
    }

    /// Starts a role, and waits until it reports its status.
    pub async fn spawn(&mut self, line: &str) {
        self.spawn_with(&Vec::from_iter(line.split_whitespace()));
        self.shows("a status", |site| !site.site.is_empty()).await;
    }

    /// A file in the site's directory.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    pub fn write(&self, file: &str, text: &str) {
        files::write(&self.path(file), text);
    }

    async fn output(&self, line: &str) -> (i32, String) {
        isthmus(self.root.path(), &self.store, &line.split_whitespace().collect::<Vec<_>>()).await
    }

    /// Runs a command, which must end with this exit code.
    pub async fn run(&self, line: &str, code: i32) -> String {
        let (actual, text) = self.output(line).await;
        assert!(actual == code, "{line} ended with {actual}:\n{text}\n{}", self.describe().await);
        text
    }

    /// Repeats a command until it succeeds.
    pub async fn until_ok(&self, line: &str) -> String {
        self.eventually(async || {
            let (code, text) = self.output(line).await;
            ensure!(code == 0, "{line}: {text}\n{}", self.describe().await);
            Ok(text)
        })
        .await
    }

    /// Waits until the status report satisfies a condition.
    pub async fn shows(&self, what: &str, holds: impl Fn(&SiteReport) -> bool) -> SiteReport {
        self.until_status(what, holds).await
    }

    /// Waits until a key reads as this text, or as absent.
    pub async fn holds(&self, bucket: &str, key: &str, text: Option<&str>) {
        let attempt = async || {
            let found = get(&self.s3, bucket, key).await;
            ensure!(found.as_deref() == text, "{key} is {found:?}, not {text:?}\n{}", self.describe().await);
            Ok(())
        };
        crate::wait::within(TIMEOUT, attempt).await;
    }

    pub async fn report(&self) -> SiteReport {
        self.status().await.unwrap_or_default()
    }

    async fn describe(&self) -> String {
        status::text(&self.report().await)
    }
}

pub struct Pair {
    pub fra: Member,
    pub ams: Member,
}

impl Pair {
    /// Starts both sites, joins them, and allows drills.
    pub async fn start(store: &Endpoint, options: &str) -> Pair {
        let [s3_port, peer_port] = process::free_ports();
        let bundled = Endpoint { url: format!("http://127.0.0.1:{s3_port}"), ca: None, ..store.clone() };
        let mut ams = Member::new("ams", &bundled).await;
        ams.set("ISTHMUS_ACCESS_KEY", &bundled.access_key);
        ams.set("ISTHMUS_SECRET_KEY", &bundled.secret_key);
        ams.start(&format!("--listen 127.0.0.1:{s3_port} --drives ams/drive")).await;
        let mut fra = Member::new("fra", store).await;
        // The admin port is the first free one. On an address of its own, no other test takes it during a restart.
        let [high, low] = peer_port.to_be_bytes();
        fra.start(&format!("--store {} --listen 127.1.{high}.{low}:{peer_port} {options}", store.url)).await;

        let invitation = fra.run("invite ams", 0).await;
        ams.run(invitation.lines().rev().find_map(|line| line.strip_prefix("isthmus ")).unwrap(), 0).await;
        fra.edit("rules/peer-ams.yaml", "    offers:", "    drills: Enabled\n    offers:");
        ams.edit("rules/peer-fra.yaml", "    offers:", "    drills: Enabled\n    offers:");
        Pair { fra, ams }
    }

    /// Creates a bucket with one object in the external store, and replicates it both ways.
    pub async fn replicate(&self, has_lock: bool) -> String {
        let bucket = unique("site");
        let create = self.fra.s3.create_bucket().bucket(&bucket);
        create.set_object_lock_enabled_for_bucket(has_lock.then_some(true)).send().await.unwrap();
        self.fra.s3.put_object().bucket(&bucket).key("existing").body(b"old".to_vec().into()).send().await.unwrap();
        for site in [&self.fra, &self.ams] {
            site.shows("the peer", |site| site.peers.iter().any(|peer| peer.is_up)).await;
        }
        self.fra.run(&format!("replicate {bucket} --with ams --version-deletes"), 0).await;
        assert_eq!(get(&self.ams.s3, &bucket, "existing").await.as_deref(), Some("old"));
        bucket
    }

    /// Waits until `isthmus rule verify` succeeds at both sites.
    pub async fn verify(&self, bucket: &str) {
        self.fra.until_ok(&format!("verify {bucket}-to-ams")).await;
        self.ams.until_ok(&format!("verify {bucket}-to-fra")).await;
    }

    /// Checks that clients see the same history at both sites, apart from version IDs, once `isthmus rule verify` says so.
    pub async fn assert_same(&self, bucket: &str) {
        self.verify(bucket).await;
        let mut both = [read(&self.fra.s3, bucket).await, read(&self.ams.s3, bucket).await];
        for key in both.iter_mut().flat_map(|keys| keys.values_mut()) {
            key.objects.iter_mut().for_each(|object| object.source_id.clear());
        }
        assert!(both[0].keys().eq(both[1].keys()), "{both:?}");
        for (name, key) in &both[0] {
            assert_eq!(*key, both[1][name], "{name}");
        }
    }
}
