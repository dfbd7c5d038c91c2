//! Tests a full disk: writes fail with 503 and the documented error code, acknowledged data survives even `kill -9`,
//! and writes resume once space is freed. Incoming replication stays queued at the peers meanwhile.
use crate::faults::mesh::{alike, silent};
use crate::harness::Site;
use crate::harness::fleet::load::body;
use crate::harness::fleet::oracle::Oracle;
use crate::harness::fleet::s3::{Miss, sha256};
use crate::harness::fleet::view::{View, nothing};
use crate::harness::fleet::{Fleet, LOOK};
use crate::operations::pools::{pool, pools};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::time::Instant;

/// The documented code of a full store.
const FULL: &str = "XIsthmusStorageFull";
/// Everything is everywhere within this time after there is room: what failed often is tried again rarely.
const HEAL: Duration = Duration::from_mins(3);

/// A small file system in memory, unmounted at the end.
pub struct Small(PathBuf);

impl Small {
    /// Mounts one where this process may; else why not.
    pub fn mount(at: PathBuf, megabytes: u32) -> Result<Small, String> {
        std::fs::create_dir_all(&at).expect("make a folder");
        let option = format!("size={megabytes}m");
        let said = Command::new("mount").args(["-t", "tmpfs", "-o", &option, "tmpfs"]).arg(&at).output();
        match said {
            Ok(said) if said.status.success() => Ok(Small(at)),
            Ok(said) => Err(String::from_utf8_lossy(&said.stderr).trim().to_owned()),
            Err(e) => Err(e.to_string()),
        }
    }

    /// Mounts one under the drives of a site.
    fn under(site: &Site, megabytes: u32) -> Small {
        Small::mount(site.dir.join("drives"), megabytes).expect("mount a tmpfs, which needs root")
    }

    pub fn resize(&self, megabytes: u32) {
        self.remount(&format!("size={megabytes}m"));
    }

    fn remount(&self, limit: &str) {
        let option = format!("remount,{limit}");
        let said = Command::new("mount").args(["-o", &option]).arg(&self.0).status().expect("run mount");
        assert!(said.success(), "the file system is resized");
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

async fn put(site: &Site, oracle: &Oracle, key: &str, size: usize) -> Result<(), Miss> {
    let body = body(size);
    let hash = sha256(&body);
    let began = oracle.put_begins(key, &hash);
    let said = site.s3().put(key, body).await;
    oracle.put_ends(0, key, &hash, began, &said);
    said.map(|_| ())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: fills a disk under load, and needs root"]
async fn a_full_disk_is_said_and_loses_nothing_that_was_acked() {
    let fleet = Fleet::write(&["fra"], 4).await;
    let (site, oracle) = (&fleet.sites[0], Oracle::default());
    let small = Small::under(site, 400);
    site.start().await;
    let mut refused = None;
    for number in 0..2000 {
        // Large ones fill the drives, small ones take what is left.
        let size = if number % 4 == 0 { 3 << 20 } else { 20 << 10 };
        if let Err(miss) = put(site, &oracle, &format!("full/{}", number % 40), size).await {
            refused = Some(miss);
            break;
        }
    }
    let Some(Miss::Unknown(why)) = refused else { panic!("the disk never filled: {refused:?}") };
    assert!(why.contains(FULL) && why.contains("503"), "a full disk has its own code: {why}");
    nothing("on the full disk", &oracle.judge(&View::read(&site.s3(), &oracle, "").await));

    site.kill().await;
    site.start().await;
    nothing("killed on the full disk", &oracle.judge(&View::read(&site.s3(), &oracle, "").await));

    let usable_bytes = pools(site).await[0].usable_bytes;
    small.resize(800);
    assert!(pools(site).await[0].usable_bytes > usable_bytes, "a larger volume needs no restart");
    let deadline = Instant::now() + Duration::from_secs(20);
    while let Err(miss) = put(site, &oracle, "after", 3 << 20).await {
        assert!(Instant::now() < deadline, "there is room and still: {miss:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    nothing("with room again", &oracle.judge(&View::read(&site.s3(), &oracle, "").await));
    println!("{:?}", oracle.counts());
    site.stop().await;
    drop(small);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: long retry intervals, as root"]
async fn a_site_whose_disk_is_full_takes_what_its_peer_sent_once_there_is_room() {
    let fleet = Fleet::write(&["fra", "ams"], 4).await;
    let (fra, ams, oracle) = (&fleet.sites[0], &fleet.sites[1], Oracle::default());
    let small = Small::under(ams, 300);
    fra.start().await;
    ams.start().await;
    let mut written = 0;
    while !is_held_up(fra).await {
        assert!(written < 400, "the peer's disk never filled");
        put(fra, &oracle, &format!("full/{written}"), 3 << 20).await.expect("the disk here has room");
        written += 1;
    }
    // Neither a death on the full disk nor more to come changes what is owed.
    ams.kill().await;
    for number in 0..10 {
        put(fra, &oracle, &format!("more/{number}"), 10 << 10).await.expect("the disk here has room");
    }
    ams.start().await;
    nothing("here, while the peer is full", &oracle.judge(&View::read(&fra.s3(), &oracle, "").await));

    small.resize(1200);
    fleet.drained(HEAL).await;
    alike(&fleet, &oracle).await;
    silent(&fleet).await;
    println!("{written} large objects, {:?}", oracle.counts());
    fra.stop().await;
    ams.stop().await;
    drop(small);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn a_full_store_takes_a_pool_and_then_writes_the_same_keys() {
    let fleet = Fleet::write(&["fra"], 4).await;
    let (site, oracle) = (&fleet.sites[0], Oracle::default());
    let small = Small::under(site, 120);
    site.start().await;
    let mut written = 0;
    while put(site, &oracle, "key", 3 << 20).await.is_ok() {
        written += 1;
        assert!(written < 40, "the disk never filled");
    }
    pool(site, "add --drives new/{0...3}", 0).await;
    put(site, &oracle, "key", 3 << 20).await.expect("the new pool has room");
    pool(site, "drain 1 --wait", 0).await;
    nothing("after the drain", &oracle.judge(&View::read(&site.s3(), &oracle, "").await));
    site.stop().await;
    drop(small);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn a_store_on_separate_disks_does_not_create_a_pool_on_one_disk_by_mistake() {
    let fleet = Fleet::write(&["fra"], 2).await;
    let site = &fleet.sites[0];
    let _first = Small::under(site, 120);
    let _second = Small::mount(site.dir.join("drives/1"), 120).unwrap();
    assert!(pool(site, "add --drives a b", 64).await.contains("does not exist"));
    ["a", "b"].iter().for_each(|dir| std::fs::create_dir(site.dir.join(dir)).unwrap());
    assert!(pool(site, "add --drives a b", 0).await.contains("they fail together"));
}

/// Whether versions wait for another try because the peer had no room.
async fn is_held_up(site: &Site) -> bool {
    tokio::time::sleep(LOOK).await;
    let report = site.status().await.expect("a running site shows its status");
    report.links.iter().any(|l| l.retry_versions > 0 && l.last_error.as_deref().is_some_and(|why| why.contains("full")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn a_file_system_without_inodes_is_full_and_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let small = Small::mount(dir.path().join("fra"), 1_000).expect("mount a tmpfs, which needs root");
    small.remount("nr_inodes=2000");
    let site = Site::serve(dir.path(), &["fra", "--listen", "127.0.0.1:0", "--bucket", "photos"]).await;
    site.put("photos", "kept").await;
    site.put("photos", "deleted").await;
    let others = site.dir.join("other-files");
    let use_up_inodes = || {
        std::fs::create_dir_all(&others).unwrap();
        assert!((0..2_000).any(|number| std::fs::write(others.join(number.to_string()), "").is_err()));
    };

    use_up_inodes();
    site.until_degraded("no free inodes").await;
    let refused = site.s3.put_object().bucket("photos").key("new").send().await.unwrap_err();
    assert!(format!("{refused:?}").contains(FULL), "{refused:?}");
    site.s3.delete_object().bucket("photos").key("deleted").send().await.expect("a full store takes deletes");
    assert!(site.has("photos", "kept").await);

    site.stop().await;
    use_up_inodes();
    let failed = crate::harness::text(&crate::harness::isthmus(dir.path(), &["serve", "fra"]));
    assert!(failed.contains("has run out of inodes"), "{failed}");

    std::fs::remove_dir_all(&others).unwrap();
    site.spawn();
    site.until_succeeds("status").await;
    site.put("photos", "new").await;
    site.stop().await;
}
