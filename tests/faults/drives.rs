//! Tests drives that are wiped, corrupted or restored from an older copy, under load and between crashes. Acknowledged
//! writes must survive, and the site must heal automatically.
use crate::harness::cores;
use crate::harness::fleet::Fleet;
use crate::harness::fleet::kills;
use crate::harness::fleet::load::{Load, Settings};
use crate::harness::fleet::oracle::Oracle;
use crate::harness::fleet::view::{View, nothing};
use crate::harness::rng::Rng;
use crate::harness::{self, Site};
use crate::wait;
use anyhow::ensure;
use isthmus_report::DriveReport;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

const LOAD: Settings = Settings { clients: 6, pause: Duration::from_millis(5), prefix: "" };
/// 4+4.
const DRIVES: usize = 8;
const PARITY: usize = 4;
const HEALED: Duration = Duration::from_mins(2);

fn drive(site: &Site, slot: usize) -> PathBuf {
    site.dir.join(format!("drives/{slot}"))
}

fn copy(from: &Path, to: &Path) {
    let done = Command::new("cp").arg("-r").args([from, to]).status().expect("run cp");
    assert!(done.success(), "copy {}", from.display());
}

/// What happens to the folder of a drive.
fn spoil(site: &Site, slot: usize, how: u64) {
    let (dir, old) = (drive(site, slot), site.dir.join(format!("copies/{slot}")));
    match how {
        // Somebody formatted the disk, or a new one is there.
        0 => {
            fs::remove_dir_all(&dir).expect("remove the drive");
            fs::create_dir(&dir).expect("make an empty folder");
        }
        // An older copy. It has to be whole, so it was made while the site was stopped.
        1 if old.exists() => {
            fs::remove_dir_all(&dir).expect("remove the drive");
            copy(&old, &dir);
        }
        // A flipped byte.
        _ => {
            let log = dir.join("log/00000001.seg");
            let mut bytes = fs::read(&log).expect("every drive has a log");
            let at = bytes.len() / 3;
            bytes[at] ^= 0x40;
            fs::write(&log, bytes).expect("write it back");
            // Without its index the log is read from the beginning.
            fs::remove_dir_all(dir.join("index")).expect("every drive has an index");
        }
    }
}

/// Waits until `isthmus storage status` says that every drive is in sync, even with the writes of the last few seconds.
async fn healed(site: &Site) {
    wait::within(HEALED, async || {
        let output = site.cli(&["storage", "status", "-o", "json"]).await;
        let drives: Vec<DriveReport> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_healed = output.status.success() && drives.iter().all(|drive| drive.healing.is_none());
        ensure!(is_healed, "{}", harness::text(&output));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many kills"]
async fn acked_writes_survive_lost_drives_and_kills() {
    let _core = cores::reserve().await;
    let (mut rng, _replay) = Rng::of("acked_writes_survive_lost_drives", 0xd15c);
    let fleet = Fleet::start(&["fra"], DRIVES).await;
    let (site, oracle) = (&fleet.sites[0], Arc::new(Oracle::default()));
    // Each round reads and copies all data so far, so this test takes a tenth of the kills.
    for round in 0..kills(30).div_ceil(10) {
        let mut load = Load::start(0, site, &oracle, LOAD, &mut rng);
        tokio::time::sleep(Duration::from_millis(rng.range(300, 1000))).await;
        let (first, how) = (rng.index(DRIVES), rng.range(0, 3));
        let lost: Vec<usize> = (0..=rng.index(PARITY - 1)).map(|n| (first + n) % DRIVES).collect();
        println!("round {round}: drives {lost:?} in way {how}");
        // A drive that runs is only wiped: nobody puts an old copy under a running process, or writes into its log.
        let is_running = how == 0 && rng.chance(50);
        if !is_running {
            // What was acked last may be on 5 drives when the process dies, of which one may be lost.
            if lost.len() > 1 {
                load.stop().await;
                healed(site).await;
                site.kill().await;
                load = Load::start(0, site, &oracle, LOAD, &mut rng);
            } else {
                site.kill().await;
            }
        }
        lost.iter().for_each(|slot| spoil(site, *slot, how));
        if !is_running {
            site.start().await;
        }
        tokio::time::sleep(Duration::from_millis(rng.range(0, 1500))).await;
        if rng.chance(50) {
            site.kill().await;
            site.start().await;
        }
        load.stop().await;
        healed(site).await;
        nothing("when healed", &oracle.judge(&View::read(&site.s3(), &oracle, "").await));

        assert!(site.stop().await.success());
        let copies = site.dir.join("copies");
        let _ = fs::remove_dir_all(&copies);
        copy(&site.dir.join("drives"), &copies);
        // As many others as may be missing: what was lost is held by the new drives.
        let others: Vec<usize> = (0..DRIVES).filter(|slot| !lost.contains(slot)).take(PARITY).collect();
        let hidden = |slot: &usize| site.dir.join(format!("hidden{slot}"));
        others.iter().for_each(|slot| fs::rename(drive(site, *slot), hidden(slot)).expect("hide a drive"));
        site.start().await;
        nothing("from the new drives", &oracle.judge(&View::read(&site.s3(), &oracle, "").await));
        assert!(site.stop().await.success());
        others.iter().for_each(|slot| fs::rename(hidden(slot), drive(site, *slot)).expect("bring it back"));
        site.start().await;
        healed(site).await;
    }
    println!("{:?}", oracle.counts());
}
