//! Two sites that are set up with the commands of the guide: `fra` on an external store, and `ams` on the bundled one.
use crate::harness::files::Scratch;
use crate::harness::servers::{Endpoint, TIMEOUT, get, read, unique};
use crate::harness::{self, Process, Site};
use anyhow::ensure;

impl Site {
    /// Describes a site that has no files yet, and whose clients use `store`. Each start names its command.
    pub(super) async fn on_store(name: &'static str, store: &Endpoint) -> Site {
        let root = Scratch::create();
        let process = Process::new(&root.path().join(name), &[]).working_in(root.path());
        let process = process.logging_to(root.path().join("log")).with_deadline(TIMEOUT);
        store.environment().iter().for_each(|(name, value)| process.set(name, value));
        process.set("AWS_CA_BUNDLE", "");
        let mut site = Site::new(name, vec![process], [0; 3], [&store.access_key, &store.secret_key]).alone_in(root);
        (site.endpoint, site.ca, site.s3) = (store.url.clone(), store.ca.clone(), store.client().await);
        site
    }

    /// Waits until a key reads as this text, or as absent.
    pub async fn until_reads(&self, bucket: &str, key: &str, text: Option<&str>) {
        self.retry(async || {
            let found = get(&self.s3, bucket, key).await;
            ensure!(found.as_deref() == text, "{key} is {found:?}, not {text:?}");
            Ok(())
        })
        .await;
    }
}

/// Returns a value for `--listen` on a loopback address that no other test uses. A site's other listeners take the first free
/// ports there, which another test could otherwise take while the site restarts.
pub(super) fn own_address() -> String {
    let [port] = harness::free_ports();
    let [high, low] = port.to_be_bytes();
    format!("127.1.{high}.{low}:{port}")
}

pub struct Pair {
    pub fra: Site,
    pub ams: Site,
}

impl Pair {
    /// Starts both sites, joins them, and allows drills.
    pub async fn start(store: &Endpoint, options: &str) -> Pair {
        let (s3_address, peer_address) = (own_address(), own_address());
        let bundled = Endpoint { url: format!("http://{s3_address}"), ca: None, ..store.clone() };
        let ams = Site::on_store("ams", &bundled).await;
        ams.set("ISTHMUS_ACCESS_KEY", &bundled.access_key);
        ams.set("ISTHMUS_SECRET_KEY", &bundled.secret_key);
        ams.start_with(&format!("serve ams --listen {s3_address} --drives ams/drive")).await;
        let fra = Site::on_store("fra", store).await;
        fra.start_with(&format!("serve fra --store {} --listen {peer_address} {options}", store.url)).await;

        let invitation = fra.run("peer invite ams", 0).await;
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
            site.until_status("the peer", |site| site.peers.iter().any(|peer| peer.is_up)).await;
        }
        self.fra.run(&format!("replicate {bucket} --with ams"), 0).await;
        assert_eq!(get(&self.ams.s3, &bucket, "existing").await.as_deref(), Some("old"));
        bucket
    }

    /// Waits until `isthmus rule verify` succeeds at both sites.
    pub async fn verify(&self, bucket: &str) {
        self.fra.until_succeeds(&format!("rule verify {bucket}-to-ams")).await;
        self.ams.until_succeeds(&format!("rule verify {bucket}-to-fra")).await;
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
